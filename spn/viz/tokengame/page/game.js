"use strict";

/* The token game. `play` renders an interactive net in an element.

   The firing rules are not implemented here. Every state comes from `send`, which maps a request to a promise of a response
   (see spn.viz.tokengame.games.Games). Its backend is a server, a notebook kernel or, in a standalone page, a table of markings. */

const MAX_FRAMES = 4000; // undo history of a live game
const SPEEDS = [0.5, 1, 2, 5, 10, 30, 100, 1000]; // firings per second
const MAX_FRAME_RATE = 20; // redraws per second
const MAX_ANIMATED_SPEED = 5; // highest speed at which tokens are animated
const SECOND_CLICK_MS = 300; // how long a click on a closed box waits for a second one
const MAX_LISTED = 40; // entries in the lists of enabled transitions and firings
const CLOCK_DIGITS = 5;
const TIME_UNITS = { d: 86400, h: 3600, min: 60, s: 1, ms: 1e-3, µs: 1e-6 }; // in seconds, the largest first

/** Untimed backend that uses the table of reachable markings (spn.viz.tokengame.table). */
// biome-ignore lint/correctness/noUnusedVariables: templates/game.html calls it.
function tableBackend(table) {
  const number = new Map(table.markings.map((marking, i) => [String(marking), i]));
  const games = [];
  /** @returns {Frame} */
  const frame = (at, arc, chosen) => ({
    fired: arc ? arc[0] : null, chosen, taken: arc ? arc[3] : [], brought: arc ? arc[4] : [],
    time: null, marking: table.markings[at], able: [...new Set(table.arcs[at].map((a) => a[0]))], end: table.ends[at] || "",
    clocks: [], counts: null, tokens: null, measures: null,
  });
  const sampleArc = (arcs) => {
    let left = Math.random() * arcs.reduce((sum, arc) => sum + arc[2], 0);
    for (const arc of arcs) {
      left -= arc[2];
      if (left < 0) return arc;
    }
    return arcs[arcs.length - 1];
  };
  return async (request) => {
    if ("begin" in request) {
      const at = request.marking ? number.get(String(request.marking)) : 0;
      if (at === undefined) return { error: "this marking is not in the page's table" };
      games.push([at]);
      return { game: games.length - 1, seed: null, frames: [frame(at, null, false)] };
    }
    const path = games[request.game];
    path.length = request.at + 1;
    const frames = [];
    for (let k = 0; k < request.count; k++) {
      const arcs = table.arcs[path[path.length - 1]];
      const chosen = k === 0 && request.fire !== null;
      const arc = chosen ? arcs.find((a) => a[0] === request.fire) : sampleArc(arcs);
      if (!arc) break;
      path.push(arc[1]);
      frames.push(frame(arc[1], arc, chosen));
    }
    return { frames };
  };
}

// --- helpers ------------------------------------------------------------------------------------------------------------------------

function element(tag, attributes = {}, ...children) {
  const node = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (name.startsWith("on")) node.addEventListener(name.slice(2), value);
    else if (value !== null && value !== false) node.setAttribute(name, value === true ? "" : value);
  }
  node.append(...children);
  return node;
}

function drawing(tag, attributes = {}, ...children) {
  const node = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) node.setAttribute(name, value);
  node.append(...children);
  return node;
}

/** Formats a number to a few significant digits. */
function formatNumber(x, digits = 4) {
  if (x === null || x === undefined) return "–";
  if (x === 0) return "0";
  const size = Math.floor(Math.log10(Math.abs(x)));
  if (size < -4 || size > 8) return x.toExponential(digits - 1).replace(/\.?0+e/, "e").replace("e+", "e");
  const text = x.toFixed(Math.max(0, Math.min(20, digits - 1 - size)));
  return text.includes(".") ? text.replace(/\.?0+$/, "") : text;
}

/** Formats seconds in a suitable unit. */
function duration(seconds, unitless, digits = 3) {
  if (seconds === null) return "frozen";
  if (unitless) return formatNumber(seconds, digits);
  const [unit, factor] = Object.entries(TIME_UNITS).find(([, size]) => (seconds || 1) >= size) ?? ["ns", 1e-9];
  return `${formatNumber(seconds / factor, digits)} ${unit}`;
}

/** Formats a rate per second, or per a longer unit if it is below 1. */
function formatRate(rate, unitless) {
  if (unitless || !rate) return formatNumber(rate, 3);
  const unit = ["s", "min", "h"].find((name) => rate * TIME_UNITS[name] >= 1) ?? "d";
  return `${formatNumber(rate * TIME_UNITS[unit], 3)}/${unit}`;
}

/** Returns the places and transitions for which a drawn array or box stands. */
function listMembers(node) {
  const members = node.dataset.members?.match(/`[^`]*`|[^ ]+/g) ?? [];
  return [...new Set([node.dataset.name, ...members.map((name) => name.replaceAll("`", ""))])];
}

const put = (node, text) => { if (node.textContent !== text) node.textContent = text; };
const wait = (milliseconds) => new Promise((done) => setTimeout(done, milliseconds));

// --- the picture --------------------------------------------------------------------------------------------------------------------

/** Tokens, enabled transitions and clocks on a drawing of the net.

   A node of the drawing may stand for several nodes of the net: the copies of an array, or the contents of a closed box. It then shows
   the total of their tokens, and is enabled if one of their transitions is. A box counts only the places that start empty, which hold
   the jobs inside it. With the idle servers added, the total of a station would never change. */
class Picture {
  /** @param {GameData} data */
  constructor(svg, data, fire) {
    this.svg = svg;
    this.data = data;
    this.moving = null;
    svg.classList.add("spn-board");
    svg.setAttribute("role", "group"); // there are buttons in it
    this.nodes = new Map(); // by the name of a place or transition
    for (const node of svg.querySelectorAll(".place, .transition")) {
      for (const name of listMembers(node)) this.nodes.set(name, node);
    }
    // The arms of an `or` have names of their own, but share a box.
    for (const { name, node } of data.transitions) {
      if (this.nodes.has(node)) this.nodes.set(name, this.nodes.get(node));
    }
    this.places = this.group(data.places).map(([node, members]) => {
      const counted = members.filter((i) => node.matches(".place") || !data.places[i].initial);
      return { members: counted, held: null, ...this.holder(node) };
    });
    this.transitions = this.group(data.transitions).map(([node, members]) => this.button(node, members, fire));
    this.arcs = new Map();
    for (const arc of svg.querySelectorAll(".arc")) {
      const key = this.arc(arc.dataset.transition, arc.dataset.place, arc.classList.contains("output"));
      if (!this.arcs.has(key) && !arc.matches(".test, .inhibitor")) this.arcs.set(key, arc.querySelector(".curve"));
    }
    this.travellers = svg.appendChild(drawing("g", { "aria-hidden": "true" }));
  }

  /** Returns the drawn nodes of some places or transitions, each with the indices of those that it stands for. */
  group(entries) {
    const members = new Map();
    entries.forEach(({ name }, i) => {
      const node = this.nodes.get(name);
      if (node) members.set(node, [...(members.get(node) ?? []), i]);
    });
    return [...members];
  }

  arc(transition, place, out) {
    return `${this.nodes.get(transition)?.dataset.name}\n${this.nodes.get(place)?.dataset.name}\n${out}`;
  }

  /** Returns where a node shows its tokens: inside a circle, or in a badge on the corner of a box. */
  holder(node) {
    const { x, y, width, height } = node.querySelector(".shape").getBBox();
    if (node.matches(".place")) return { tokens: node.querySelector(".tokens"), x: x + width / 2, y: y + height / 2, r: width / 2 };
    const badge = node.appendChild(drawing("g", { class: "inside" }, drawing("circle", { cx: x + width, cy: y, r: 9 })));
    badge.append(drawing("title", {}, "Tokens inside, in the places that start empty"));
    return { tokens: badge.appendChild(drawing("g", { class: "tokens" })), x: x + width, y, r: 9 };
  }

  /** Makes a transition a button, outlined while enabled, with a bar for the remaining time of its first clock. */
  button(node, members, fire) {
    const { x, y, width, height } = node.querySelector(".shape").getBBox();
    const outline = drawing("rect", { class: "outline", x: x - 4, y: y - 2, width: width + 6, height: height + 4, rx: 3 });
    const clock = drawing("rect", { class: "clock", x: x - 3, width: 2, y, height: 0 });
    node.querySelector(".shape").after(outline, clock);
    const button = { node, members, clock, y, height, next: undefined, isAlwaysButton: node.hasAttribute("tabindex") };
    let pending;
    const press = (event) => {
      clearTimeout(pending);
      if (button.next === undefined) return;
      event.preventDefault();
      event.stopPropagation();
      // On the live page, a double click opens a closed box, and should fire nothing.
      if (!node.ondblclick || !event.detail) fire(button.next);
      else if (event.detail === 1) pending = setTimeout(fire, SECOND_CLICK_MS, button.next);
    };
    node.addEventListener("click", press);
    node.addEventListener("keydown", (event) => { if (event.key === "Enter" || event.key === " ") press(event); });
    return button;
  }

  /** Shows a state: tokens, enabled transitions and clocks.
      @param {Frame} frame */
  show(frame) {
    this.finish();
    this.mark(frame.marking);
    const clocks = new Map(frame.clocks.map(([t, , some]) => [t, some]));
    const able = sortByClock(frame);
    for (const button of this.transitions) {
      const { node, members, clock, y, height } = button;
      button.next = able.find((t) => members.includes(t));
      const isAble = button.next !== undefined;
      node.classList.toggle("able", isAble);
      node.classList.toggle("last", members.includes(frame.fired));
      node.setAttribute("aria-label", isAble ? `fire ${this.data.transitions[button.next].name}` : node.dataset.name);
      for (const [name, value] of [["tabindex", "0"], ["role", "button"]]) {
        if (isAble || button.isAlwaysButton) node.setAttribute(name, value);
        else node.removeAttribute(name);
      }
      const left = clocks.has(button.next) ? clocks.get(button.next)[0][1] : 0;
      clock.setAttribute("height", height * left);
      clock.setAttribute("y", y + height * (1 - left));
    }
  }

  mark(marking) {
    for (const place of this.places) {
      const held = place.members.reduce((sum, i) => sum + marking[i], 0);
      if (place.held === held) continue;
      place.held = held;
      place.tokens.replaceChildren(...tokens(place, held));
    }
  }

  /** Animates a firing: tokens move along the input arcs, then along the output arcs.
      @param {Frame} before
      @param {Frame} frame
      @param {number} milliseconds */
  async move(before, frame, milliseconds) {
    if (frame.fired === null || matchMedia("(prefers-reduced-motion: reduce)").matches) return;
    const between = before.marking.slice();
    for (const [p, n] of frame.taken) between[p] -= n;
    this.finish();
    this.mark(between);
    this.skipped = false;
    await this.travel(frame.taken, frame.fired, false, milliseconds / 2);
    if (!this.skipped) await this.travel(frame.brought, frame.fired, true, milliseconds / 2);
  }

  travel(moved, t, out, milliseconds) {
    const name = this.data.transitions[t].name;
    const travellers = moved.flatMap(([p, n]) => {
      const path = this.arcs.get(this.arc(name, this.data.places[p].name, out));
      if (!path) return [];
      const dot = drawing("g", { class: "traveller" }, drawing("circle", { r: n > 1 ? 6 : 4 }));
      if (n > 1) dot.append(drawing("text", { y: 2.8 }, String(n)));
      this.travellers.append(dot);
      return [{ dot, path, length: path.getTotalLength() }];
    });
    if (!travellers.length) return Promise.resolve();
    return new Promise((done) => {
      const began = performance.now();
      const end = () => {
        for (const { dot } of travellers) dot.remove();
        this.moving = null;
        done(undefined);
      };
      const step = (now) => {
        const part = Math.min(1, Math.max(0, (now - began) / milliseconds));
        for (const { dot, path, length } of travellers) {
          const at = path.getPointAtLength(length * part);
          dot.setAttribute("transform", `translate(${at.x} ${at.y})`);
        }
        if (part < 1) this.moving.request = requestAnimationFrame(step);
        else end();
      };
      this.moving = { end, request: 0 };
      step(began);
    });
  }

  /** Skips the rest of the animation. */
  finish() {
    this.skipped = true;
    if (!this.moving) return;
    cancelAnimationFrame(this.moving.request);
    this.moving.end();
  }

  /** Marks the nodes that a search has found. */
  highlight(names) {
    const found = new Set(names.map((name) => this.nodes.get(name)));
    for (const node of this.nodes.values()) node.classList.toggle("found", found.has(node));
  }
}

/** Zooms and moves a drawing that fills a box. The live page has its own means for that. */
class Viewport {
  constructor(box, isEmbedded) {
    this.box = box;
    this.isEmbedded = isEmbedded;
    this.svg = box.querySelector("svg");
    this.svg.removeAttribute("width");
    this.svg.removeAttribute("height");
    const { x, y, width, height } = this.svg.viewBox.baseVal;
    this.whole = { x, y, width, height };
    this.fit();
    this.listen();
  }

  look({ x, y, width, height }) {
    this.view = { x, y, width, height };
    this.svg.setAttribute("viewBox", `${x} ${y} ${width} ${height}`);
  }

  /** Fits the net into the viewport, limiting the magnification. */
  fit() {
    const { x, y, width, height } = this.whole;
    const most = 2.2;
    const grow = Math.max(1, Math.min(this.box.clientWidth / (most * width), this.box.clientHeight / (most * height)));
    this.look({ x: x - (width * (grow - 1)) / 2, y: y - (height * (grow - 1)) / 2, width: width * grow, height: height * grow });
  }

  zoom(factor, at = { x: this.view.x + this.view.width / 2, y: this.view.y + this.view.height / 2 }) {
    const width = Math.min(4 * this.whole.width, Math.max(60, this.view.width / factor));
    const by = width / this.view.width;
    this.look({ x: at.x - (at.x - this.view.x) * by, y: at.y - (at.y - this.view.y) * by, width, height: this.view.height * by });
  }

  point(event) {
    return new DOMPoint(event.clientX, event.clientY).matrixTransform(this.svg.getScreenCTM().inverse());
  }

  listen() {
    this.svg.addEventListener("wheel", (event) => {
      if (this.isEmbedded && !event.ctrlKey && !event.metaKey) return; // the wheel scrolls the notebook
      event.preventDefault();
      this.zoom(Math.exp(-event.deltaY / 400), this.point(event));
    }, { passive: false });
    let from = null;
    this.svg.addEventListener("pointerdown", (event) => { from = { at: this.point(event), x: event.clientX, y: event.clientY }; this.dragged = false; });
    this.svg.addEventListener("pointermove", (event) => {
      if (!from || !event.buttons) return;
      if (!this.dragged && Math.hypot(event.clientX - from.x, event.clientY - from.y) < 4) return;
      this.dragged = true;
      const now = this.point(event);
      this.look({ ...this.view, x: this.view.x + from.at.x - now.x, y: this.view.y + from.at.y - now.y });
    });
    this.svg.addEventListener("pointerup", () => { from = null; });
    this.svg.addEventListener("click", (event) => { if (this.dragged) event.stopPropagation(); }, { capture: true });
  }

  centre(at) {
    const width = Math.min(this.view.width, 500, (350 * this.view.width) / this.view.height), height = (this.view.height * width) / this.view.width;
    this.look({ x: at.dataset.x - width / 2, y: at.dataset.y - height / 2, width, height });
  }
}

/** Returns the transitions that may fire, the one whose clock expires first at the front.
    @param {Frame} frame */
function sortByClock(frame) {
  const seconds = new Map(frame.clocks.map(([t, , some]) => [t, some[0][0] ?? Infinity]));
  return frame.able.slice().sort((a, b) => (seconds.get(a) ?? 0) - (seconds.get(b) ?? 0));
}

/** Up to five tokens as dots, more as a number. */
function tokens({ x, y, r }, count) {
  if (count > 5) {
    const text = String(count);
    return [drawing("text", { x, y: y + 4, "font-size": text.length > 4 ? 7 : text.length > 3 ? 9 : 11 }, text)];
  }
  const far = r * 0.42, [w, h] = [[-far, far], [-far, far]];
  const spots = [[], [[0, 0]], [[w[0], 0], [w[1], 0]], [[0, h[0]], [w[0], h[1] * 0.8], [w[1], h[1] * 0.8]],
    [[w[0], h[0]], [w[1], h[0]], [w[0], h[1]], [w[1], h[1]]], [[w[0], h[0]], [w[1], h[0]], [0, 0], [w[0], h[1]], [w[1], h[1]]]];
  return spots[count].map(([dx, dy]) => drawing("circle", { cx: x + dx, cy: y + dy, r: r * 0.2 }));
}

// --- the page -----------------------------------------------------------------------------------------------------------------------

/** A table with a row for each entry, whose last cells change. */
function rows(heads, entries) {
  const body = element("tbody");
  const cells = entries.map(({ name, hint }) => {
    const changing = heads.slice(1).map(() => element("td"));
    body.append(element("tr", { "data-name": name, title: hint || null }, element("th", { scope: "row" }, name), ...changing));
    return changing;
  });
  const table = element("table", {}, element("thead", {}, element("tr", {}, ...heads.map((head) => element("th", { scope: "col" }, head)))), body);
  const set = (i, ...texts) => {
    for (const [k, cell] of cells[i].entries()) put(cell, texts[k]);
  };
  return { table, body, set };
}

function part(title, ...content) {
  return element("details", { open: true }, element("summary", {}, title), ...content);
}

/** Starts a game with its controls in `root`. It is played on `data.svg`, or on `board` if the page already has a drawing of the net.

   Returns the functions `moveTo`, which continues the game on another drawing of the same net, `restart` and `stop`.
   @param {HTMLElement} root
   @param {GameData} data */
// biome-ignore lint/correctness/noUnusedVariables: each page and the notebook widget call it.
function play(root, data, send, board = null) {
  const recording = data.recording;
  let frames = recording ? recording.frames.slice() : [];
  let at = 0, dropped = 0, playing = false;
  let game = null, offset = 0; // the frame at which the present game began
  let seed = data.seed;
  let queue = Promise.resolve();

  // controls

  const button = (text, hint, action) => element("button", { type: "button", title: hint, onclick: action }, text);
  const undo = button("Undo", "one firing back (left arrow)", () => back());
  const run = button("Play", "play or pause (space)", () => toggle());
  const next = button("Step", "the next firing (right arrow)", () => { halt(); step(); });
  const start = button("Restart", "back to the beginning (home)", () => restart());
  const again = button("New run", "restart with a new seed", () => restart(true));
  const speed = element("select", { "aria-label": "speed", title: "firings per second", onchange: () => {} },
    ...SPEEDS.map((s) => element("option", { value: s, selected: s === 2 }, `${s} / s`)));
  const search = element("input", { type: "search", placeholder: "Find a place or transition", "aria-label": "find a place or transition" });
  const slider = element("input", { type: "range", min: 0, value: 0, "aria-label": "firing", oninput: () => { halt(); jump(+slider.value); } });
  const clock = element("output", { class: "time" });
  const message = element("p", { class: "message", role: "status" });
  const spoken = element("p", { class: "spoken", "aria-live": "polite" });
  const box = element("div", { class: "picture" });
  box.innerHTML = data.svg ?? "";
  const able = element("ol", { class: "able" });
  const history = element("ol", { class: "history" });
  const measures = rows(["measure", "so far"], data.measures.map((m) => ({ name: m.name, hint: m.doc })));
  const isTimed = !data.questions.length;
  // The live page lists the questions itself.
  const questions = isTimed || board ? "" : part("Open questions", ...data.questions.map((text) => element("pre", {}, text)));
  const places = rows(["place", "tokens", ...(isTimed ? ["mean"] : [])], data.places.map((p) => ({ name: p.name, hint: p.doc })));
  const transitions = rows(["transition", "fired", ...(isTimed ? ["rate"] : [])], data.transitions.map((t) => ({ name: t.name, hint: t.text })));
  const zooms = element("div", { class: "zooms", role: "group", "aria-label": "zoom" },
    button("+", "zoom in (+)", () => viewport.zoom(1.3)), button("−", "zoom out (−)", () => viewport.zoom(1 / 1.3)),
    button("Fit", "the whole net (0)", () => viewport.fit()));
  root.classList.add("spn-game");
  if (data.embedded) {
    root.classList.add("embedded");
    root.tabIndex = 0;
    root.dataset.lmSuppressShortcuts = "true"; // JupyterLab leaves the keys to us
  }
  root.replaceChildren(
    element("header", {}, board ? "" : element("h1", {}, data.name), clock,
      element("div", { class: "controls", role: "toolbar", "aria-label": "the game" }, start, undo, run, next, speed, send && !data.table ? again : ""),
      search),
    element("div", { class: "stage" }, ...(board ? [] : [box, zooms]), message, slider),
    element("aside", {}, part("May fire next", able), questions, data.measures.length ? part("Measures", measures.table) : "",
      part("Places", places.table), part("Transitions", transitions.table), part("Last firings", history)),
    spoken);
  const viewport = board ? null : new Viewport(box, data.embedded);
  let picture = new Picture(board ?? viewport.svg, data, choose);

  // rendering

  const frame = () => frames[at];
  const formatTime = (time) => duration(time, data.unitless, CLOCK_DIGITS);

  function show() {
    const f = frame();
    picture.show(f);
    const chosen = frames.slice(0, at + 1).filter((x) => x.chosen).length;
    put(clock, `${f.time === null ? "times left out" : `${data.unitless ? "time " : ""}${formatTime(f.time)}`} · firing ${(dropped + at).toLocaleString("en")}`);
    slider.max = frames.length - 1;
    slider.value = at;
    slider.disabled = frames.length < 2;
    undo.disabled = at === 0;
    next.disabled = run.disabled = f.end !== "" || (at === frames.length - 1 && !send);
    put(message, statusText(f, chosen));
    listEnabled(f);
    listHistory();
    for (const [i, { unit }] of data.measures.entries()) measures.set(i, `${formatNumber(f.measures?.[i])} ${unit}`.trim());
    for (const i of data.places.keys()) places.set(i, f.marking[i].toLocaleString("en"), formatNumber(f.tokens?.[i], 3));
    for (const i of data.transitions.keys()) {
      const rate = f.counts && f.time ? f.counts[i] / f.time : null;
      transitions.set(i, f.counts?.[i].toLocaleString("en") ?? "–", formatRate(rate, data.unitless));
    }
  }

  /** @param {Frame} f */
  function statusText(f, chosen) {
    const ends = {
      final: "The net has stopped in a final marking.",
      dead: "Deadlock: no transition is enabled.",
      stuck: "Stuck marking: transitions are enabled, but every speed is 0.",
    };
    const lines = [];
    if (recording && game === null) lines.push(recording.title, at === frames.length - 1 ? recording.ending : "");
    else if (f.end) lines.push(ends[f.end]);
    if (!isTimed) lines.push("Times and estimates are left out until the questions about this model are answered.");
    if (chosen && f.time !== null) lines.push(`${chosen === 1 ? "One firing was" : `${chosen} firings were`} chosen by hand: the estimates are those of this game.`);
    return lines.join(" ").trim();
  }

  /** @param {Frame} f */
  function listEnabled(f) {
    const clocks = new Map(f.clocks.map(([t, n, some]) => [t, { n, some }]));
    const sorted = sortByClock(f);
    const items = sorted.slice(0, MAX_LISTED).map((t, k) => {
      const own = clocks.get(t);
      const left = own ? own.some.map(([seconds]) => duration(seconds, data.unitless)).join(", ") + (own.n > own.some.length ? `, … (${own.n} clocks)` : "") : "";
      const fires = element("button", { type: "button", disabled: !canChoose(t), title: k < 9 ? `fire it now (${k + 1})` : "fire it now", onclick: () => choose(t) },
        element("b", {}, data.transitions[t].name), element("span", {}, data.transitions[t].timed ? left && `in ${left}` : "immediate"));
      if (own) fires.append(element("div", {}, ...own.some.map(([, rest]) => element("i", { style: `width: ${(100 * rest).toFixed(1)}%` }))));
      return element("li", {}, fires);
    });
    if (sorted.length > MAX_LISTED) items.push(element("li", {}, `and ${sorted.length - MAX_LISTED} more`));
    able.replaceChildren(...(items.length ? items : [element("li", {}, "nothing")]));
  }

  function listHistory() {
    const first = Math.max(0, at - MAX_LISTED);
    const items = frames.slice(first + 1, at + 1).map((f, k) => element("li", {}, element("button", {
      type: "button", title: "go back there", onclick: () => { halt(); jump(first + 1 + k); },
    }, element("span", {}, (dropped + first + 1 + k).toLocaleString("en")), element("b", {}, data.transitions[f.fired].name),
    element("span", {}, f.time === null ? "" : formatTime(f.time)), f.chosen ? " by hand" : "")));
    history.replaceChildren(...items.reverse());
  }

  /** @param {Frame} f */
  function speak(f) {
    const held = data.places.flatMap((p, i) => (f.marking[i] ? [`${p.name} ${f.marking[i]}`] : []));
    const most = 12;
    put(spoken, `${f.fired === null ? "" : `${data.transitions[f.fired].name} fired. `}${held.slice(0, most).join(", ")}${held.length > most ? " and others" : ""}`);
  }

  // playing

  /** Queues an action, so that input during an animation is handled in order. */
  function enqueue(action) {
    picture.finish();
    queue = queue.then(action).catch((error) => put(message, String(error.message || error)));
    return queue;
  }

  async function sendOrThrow(request) {
    const response = await send(request);
    if (response.error) throw new Error(response.error);
    return response;
  }

  const following = () => game === null && at < frames.length - 1;
  const canChoose = (t) => send !== null || (following() && frames[at + 1].fired === t);

  /** Replaces the frames after the current one with new ones from the backend. */
  async function extend(fire, count) {
    if (game === null || at < offset) {
      const { game: started, frames: [first] } = await sendOrThrow({ begin: seed, marking: frame().marking, time: frame().time });
      const { fired, chosen, taken, brought } = frame();
      frames[at] = { ...first, fired, chosen, taken, brought };
      [game, offset] = [started, at];
    }
    const { frames: more } = await sendOrThrow({ game, at: at - offset, fire, count });
    frames.length = at + 1;
    frames.push(...more);
  }

  /** Advances by up to `count` firings and returns whether any occurred. */
  async function forwards(count, milliseconds) {
    if (at === frames.length - 1 && send && !frame().end) await extend(null, count);
    const before = frame(), reached = Math.min(at + count, frames.length - 1);
    if (reached === at) return false;
    at = reached;
    if (milliseconds) await picture.move(before, frame(), milliseconds);
    trim();
    show();
    return true;
  }

  function trim() {
    const many = at - MAX_FRAMES;
    if (game === null || many < MAX_FRAMES / 4) return;
    frames.splice(0, many);
    [at, offset, dropped] = [at - many, offset - many, dropped + many];
  }

  const step = () => enqueue(async () => { if (await forwards(1, 500)) speak(frame()); });

  function choose(t) {
    halt();
    return enqueue(async () => {
      if (!frame().able.includes(t)) return;
      const before = frame();
      if (!(following() && frames[at + 1].fired === t)) {
        if (!send) return;
        await extend(t, 1);
      }
      at += 1;
      await picture.move(before, frame(), 500);
      show();
      speak(frame());
    });
  }

  function jump(to) {
    return enqueue(() => { at = Math.max(0, Math.min(to, frames.length - 1)); show(); speak(frame()); });
  }

  function back() {
    halt();
    return enqueue(() => { at = Math.max(0, at - 1); show(); speak(frame()); });
  }

  function restart(fresh = false) {
    halt();
    return enqueue(async () => {
      if (recording && !fresh) frames = recording.frames.slice();
      else {
        const started = await sendOrThrow({ begin: fresh ? null : seed });
        ({ game, seed, frames } = started);
      }
      if (recording && !fresh) game = null;
      [at, offset, dropped] = [0, 0, 0];
      show();
    });
  }

  function halt() {
    playing = false;
    put(run, "Play");
  }

  async function toggle() {
    if (playing) return halt();
    playing = true;
    put(run, "Pause");
    while (playing) {
      const rate = +speed.value, count = Math.max(1, Math.round(rate / MAX_FRAME_RATE)), began = performance.now();
      let moved = false;
      await enqueue(async () => { moved = playing && (await forwards(count, rate <= MAX_ANIMATED_SPEED ? 600 / rate : 0)); });
      if (!moved) return halt();
      await wait(Math.max(0, (1000 * count) / rate - (performance.now() - began)));
    }
  }

  // search and keyboard

  let last = "";
  function find(advance) {
    const query = search.value.trim().toLowerCase();
    const names = [...data.places, ...data.transitions].map((x) => x.name).filter((name) => query && name.toLowerCase().includes(query));
    for (const row of [...places.body.rows, ...transitions.body.rows]) row.hidden = Boolean(query) && !names.includes(row.dataset.name);
    last = advance && names.length ? names[(names.indexOf(last) + 1) % names.length] : "";
    picture.highlight(names);
    const node = picture.nodes.get(last);
    if (node && viewport) viewport.centre(node);
    else node?.scrollIntoView({ block: "nearest", inline: "center" });
  }
  search.addEventListener("input", () => find(false));
  search.addEventListener("keydown", (event) => {
    if (event.key === "Enter") find(true);
    if (event.key === "Escape") { search.value = ""; find(false); search.blur(); }
  });

  const keys = { " ": toggle, ArrowRight: () => { halt(); step(); }, ArrowLeft: back, Home: () => restart(), "/": () => search.focus() };
  if (viewport) {
    Object.assign(keys, { "+": () => viewport.zoom(1.3), "=": () => viewport.zoom(1.3), "-": () => viewport.zoom(1 / 1.3), 0: () => viewport.fit() });
  }
  const stopped = new AbortController();
  (data.embedded ? root : document).addEventListener("keydown", (/** @type {KeyboardEvent & { target: Element }} */ event) => {
    const typing = event.target.closest("input, select"), pressing = event.target.closest("button, summary, [role=button]");
    if (typing || event.ctrlKey || event.metaKey || event.altKey || (pressing && event.key === " ")) return;
    const nth = able.querySelectorAll("button")[+event.key - 1];
    const action = keys[event.key] || (/^[1-9]$/.test(event.key) && nth && !nth.disabled ? () => nth.click() : null);
    if (!action) return;
    event.preventDefault();
    action();
  }, { signal: stopped.signal });

  if (recording) enqueue(show);
  else restart();
  return {
    moveTo: (svg) => enqueue(() => { picture = new Picture(svg, data, choose); show(); }),
    restart,
    stop() { halt(); stopped.abort(); },
  };
}
