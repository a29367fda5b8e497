// Draws the charts of a report from the data in the page, and lets readers zoom, ask for values and leave series out.
"use strict";
(() => {
  const NS = "http://www.w3.org/2000/svg";
  const COLOURS = 7;
  const MARKERS = [
    "M-4 0a4 4 0 1 0 8 0a4 4 0 1 0-8 0z", "M-3.6-3.6h7.2v7.2h-7.2z", "M0-4.6L4.6 3.4H-4.6z", "M0-5L5 0 0 5-5 0z",
    "M0 4.6L4.6-3.4H-4.6z", "M-1.6-4.6h3.2v3h3v3.2h-3v3h-3.2v-3h-3v-3.2h3z", "M-4-4l8 8M4-4l-8 8",
  ];

  const svg = (name, attributes = {}, ...children) => {
    const made = document.createElementNS(NS, name);
    for (const [key, value] of Object.entries(attributes)) made.setAttribute(key, value);
    made.append(...children);
    return made;
  };
  const html = (name, properties = {}, ...children) => {
    const made = Object.assign(document.createElement(name), properties);
    made.append(...children);
    return made;
  };
  const finite = (values) => values.filter((v) => v !== null);
  const number = (v, digits = 5) => {
    if (v === null || v === undefined) return "–";
    const size = Math.abs(v);
    return size !== 0 && (size < 1e-4 || size >= 1e9) ? v.toExponential(digits - 1).replace(/\.?0+e/, "e") : String(Number(v.toPrecision(digits)));
  };
  const colour = (i) => `var(--series-${i % COLOURS})`;

  /** Round numbers between two ends; powers of ten, and twice and five times these, on a logarithmic axis. */
  function ticks(low, high, axis, most) {
    if (axis.log) {
      const found = [];
      for (let e = Math.floor(Math.log10(low)); e <= Math.ceil(Math.log10(high)); e++)
        for (const m of Math.log10(high / low) > most / 3 ? [1] : [1, 2, 5]) found.push(m * 10 ** e);
      return found.filter((t) => t >= low * 0.999 && t <= high * 1.001);
    }
    const rough = (high - low) / most, power = 10 ** Math.floor(Math.log10(rough));
    let step = [1, 2, 5, 10].map((m) => m * power).find((s) => s >= rough);
    if (axis.whole) step = Math.max(1, Math.round(step));
    const found = [];
    for (let k = Math.ceil(low / step - 1e-9); k * step <= high + 1e-9 * step; k++) found.push(k * step);
    return found;
  }

  /** The ends of an axis: as asked for, else those of the data with some room. */
  function ends(axis, values, room) {
    const known = finite(values).filter((v) => !axis.log || v > 0);
    let low = known.length ? Math.min(...known) : axis.log ? 1 : 0, high = known.length ? Math.max(...known) : 1;
    if (axis.log) return [low / 1.2, high * 1.2];
    const aside = room * (high - low || Math.abs(high) || 1);
    low -= aside;
    high += aside;
    return [axis.low ?? low, axis.high ?? high];
  }

  const scale = (axis, [low, high], start, end) => {
    const f = axis.log ? Math.log : Number;
    const to = (v) => start + ((f(v) - f(low)) / (f(high) - f(low))) * (end - start);
    to.back = (p) => {
      const share = (p - start) / (end - start), v = f(low) + share * (f(high) - f(low));
      return axis.log ? Math.exp(v) : v;
    };
    return to;
  };

  class Plot {
    constructor(figure, chart) {
      Object.assign(this, { figure, chart, hidden: new Set(), view: null, spots: [], at: -1 });
      this.bars = chart.categories.length > 0;
      this.box = figure.querySelector(".plot");
      this.box.tabIndex = 0;
      this.says = html("output", { className: "says" });
      this.says.setAttribute("aria-live", "polite");
      this.tools = html("div", { className: "tools" }, ...this.legend(), ...(this.bars ? [] : this.zooms()));
      if (this.tools.childElementCount) this.box.before(this.tools);
      this.box.after(this.says);
      this.listen();
      new ResizeObserver(() => this.width() !== this.drawn && this.draw()).observe(this.box);
      this.draw();
    }

    width() {
      return Math.max(260, Math.floor(this.box.clientWidth));
    }

    legend() {
      if (this.chart.series.length < 2) return [];
      return this.chart.series.map((s, i) => {
        const line = s.kind === "ideal" ? svg("path", { d: "M1 8h24", class: "ideal" }) : svg("path", { d: this.bars || s.kind === "band" ? "M5 2h12v12H5z" : "M1 8h24", class: this.bars || s.kind === "band" ? "key" : "line" });
        const sign = svg("svg", { width: 26, height: 16, "aria-hidden": "true" }, line);
        if (s.kind === "line") sign.append(svg("path", { d: MARKERS[i % COLOURS], transform: "translate(13 8)", class: "mark" }));
        sign.style.setProperty("--own", colour(i));
        const button = html("button", { type: "button", className: "series" }, sign, s.name);
        button.setAttribute("aria-pressed", "true");
        button.title = `show or hide ${s.name}`;
        button.onclick = () => {
          if (!this.hidden.delete(i)) this.hidden.add(i);
          button.setAttribute("aria-pressed", String(!this.hidden.has(i)));
          this.draw();
        };
        return button;
      });
    }

    zooms() {
      const button = (text, name, act) => {
        const made = html("button", { type: "button", className: "zoom", title: name, onclick: act }, text);
        made.setAttribute("aria-label", name);
        return made;
      };
      this.reset = button("whole", "show the whole chart", () => this.zoom(null));
      this.reset.disabled = true;
      return [html("span", { className: "zooms" }, button("+", "zoom in", () => this.closer(0.5)), button("−", "zoom out", () => this.closer(2)), this.reset)];
    }

    zoom(view) {
      this.view = view;
      this.reset.disabled = view === null;
      this.draw();
    }

    closer(factor) {
      const { x, y, area } = this;
      const part = (to, a, b) => {
        const middle = (a + b) / 2, half = ((b - a) / 2) * factor;
        return [to.back(middle - half), to.back(middle + half)];
      };
      this.zoom({ x: part(x, area.left, area.right), y: part(y, area.bottom, area.top) });
    }

    shown() {
      return this.chart.series.map((s, i) => [s, i]).filter(([, i]) => !this.hidden.has(i));
    }

    draw() {
      const { chart } = this;
      this.drawn = this.width();
      const lines = chart.categories.length * (chart.stacked ? 1 : chart.series.length);
      const height = chart.flat ? 62 + Math.max(20, 24 / (chart.stacked ? 1 : chart.series.length)) * lines : Math.min(420, Math.max(240, 0.55 * this.drawn));
      this.svg = svg("svg", { viewBox: `0 0 ${this.drawn} ${height}`, "aria-hidden": "true" });
      this.spots = [];
      this.at = -1;
      this.says.textContent = "";
      if (this.bars) this.drawBars(height);
      else this.drawLines(height);
      this.cursor = svg("g", { class: "cursor" });
      this.svg.append(this.cursor);
      this.box.replaceChildren(this.svg);
    }

    /** The axes and their grid; scales for what is drawn between them. */
    frame(height, xs, ys, xTicks, yTicks, xTitle, yTitle, xNames = number, yNames = number) {
      const longest = Math.max(...yTicks.map((t) => yNames(t).length), 1);
      const left = Math.min(0.42 * this.drawn, 30 + 6.6 * longest);
      const area = (this.area = { left, right: this.drawn - 14, top: 12, bottom: height - (xTitle ? 46 : 28) });
      const x = (this.x = xs(area.left, area.right)), y = (this.y = ys(area.bottom, area.top));
      const axes = svg("g", { class: "axes" });
      const between = (area.right - area.left) / Math.max(1, xTicks.length);
      const every = Math.max(1, Math.ceil((7 * Math.max(...xTicks.map((t) => xNames(t).length), 1) + 10) / between));
      xTicks.forEach((t, k) => {
        if (!this.bars || this.chart.flat) axes.append(svg("path", { d: `M${x(t)} ${area.top}V${area.bottom}` }));
        if (k % every === 0) axes.append(svg("text", { x: x(t), y: area.bottom + 18, "text-anchor": "middle" }, xNames(t)));
      });
      for (const t of yTicks) {
        if (!this.chart.flat) axes.append(svg("path", { d: `M${area.left} ${y(t)}H${area.right}` }));
        const room = Math.floor((left - 14) / 6.6), name = yNames(t);
        const cut = name.length > room ? name.slice(0, room - 1) + "…" : name;
        axes.append(svg("text", { x: area.left - 8, y: y(t) + 4, "text-anchor": "end" }, cut));
      }
      axes.append(svg("path", { class: "edge", d: `M${area.left} ${area.top}V${area.bottom}H${area.right}` }));
      if (xTitle) axes.append(svg("text", { class: "title", x: (area.left + area.right) / 2, y: height - 8, "text-anchor": "middle" }, xTitle));
      if (yTitle) axes.append(svg("text", { class: "title", transform: `translate(12 ${(area.top + area.bottom) / 2}) rotate(-90)`, "text-anchor": "middle" }, yTitle));
      this.svg.append(axes);
    }

    drawLines(height) {
      const { chart } = this, shown = this.shown(), all = chart.series;
      const real = all.filter((s) => s.kind !== "ideal" || all.length === 1);
      const xs = this.view?.x ?? ends(chart.x, (real.length ? real : all).flatMap((s) => s.x), 0.03);
      const ys = this.view?.y ?? ends(chart.y, (real.length ? real : all).flatMap((s) => [...s.y, ...s.low, ...s.high]), 0.05);
      const across = Math.max(3, Math.floor(this.drawn / 55));
      this.frame(height, (a, b) => scale(chart.x, xs, a, b), (a, b) => scale(chart.y, ys, a, b), ticks(...xs, chart.x, across), ticks(...ys, chart.y, 6), chart.x.title, chart.y.title);
      const { left, right, top, bottom } = this.area;
      const clip = `clip-${all.length}-${Math.random().toString(36).slice(2)}`;
      this.svg.append(svg("clipPath", { id: clip }, svg("rect", { x: left - 6, y: top - 6, width: right - left + 12, height: bottom - top + 12 })));
      const layer = svg("g", { "clip-path": `url(#${clip})` });
      for (const [s, i] of shown) layer.append(this.series(s, i));
      this.svg.append(layer);
    }

    series(s, i) {
      const { x, y } = this, group = svg("g", { class: `data ${s.kind}`, "data-series": i });
      group.style.setProperty("--own", colour(i));
      const usable = (k, v) => v !== null && s.x[k] !== null && (!this.chart.x.log || s.x[k] > 0) && (!this.chart.y.log || v > 0);
      if (s.kind === "band") {
        const kept = s.x.map((_, k) => k).filter((k) => usable(k, s.low[k]) && usable(k, s.high[k]));
        const there = kept.map((k) => `${x(s.x[k])} ${y(s.low[k])}`), back = kept.reverse().map((k) => `${x(s.x[k])} ${y(s.high[k])}`);
        if (there.length) group.append(svg("path", { class: "area", d: `M${[...there, ...back].join("L")}z` }));
        return group;
      }
      let path = "", last = null;
      s.y.forEach((v, k) => {
        if (!usable(k, v)) return void (last = null);
        const px = x(s.x[k]), py = y(v);
        path += last === null ? `M${px} ${py}` : s.kind === "step" ? `H${px}V${py}` : `L${px} ${py}`;
        last = k;
        if (s.kind !== "ideal") this.spots.push({ series: i, px, py, text: this.told(s, k) });
      });
      if (s.kind !== "points") group.append(svg("path", { class: s.kind === "ideal" ? "ideal" : "line", d: path }));
      if (s.kind === "line" || s.kind === "points")
        s.y.forEach((v, k) => {
          if (!usable(k, v)) return;
          const px = x(s.x[k]), estimated = s.low.length > 0 && s.low[k] !== null;
          if (estimated) group.append(svg("path", { class: "bar", d: `M${px} ${y(s.low[k])}V${y(s.high[k])}m-3 0h6M${px - 3} ${y(s.low[k])}h6` }));
          const at = `translate(${px} ${y(v)})${s.kind === "points" ? " scale(.6)" : ""}`;
          group.append(svg("path", { class: estimated ? "mark hollow" : "mark", d: MARKERS[s.kind === "points" ? 0 : i % COLOURS], transform: at }));
          if (s.rings.includes(k)) group.append(svg("circle", { class: "ring", cx: px, cy: y(v), r: 9 }));
        });
      return group;
    }

    told(s, k) {
      const { chart } = this, half = s.low.length && s.low[k] !== null ? ` ± ${number((s.high[k] - s.low[k]) / 2, 2)}` : "";
      const ring = s.rings.includes(k) && chart.ringed ? `, ${chart.ringed}` : "";
      const where = this.bars ? chart.categories[s.x[k]] : `${chart.x.title} = ${number(s.x[k])}`;
      return `${s.name ? `${s.name}, ` : ""}${where}: ${number(s.y[k])}${half}${ring}`;
    }

    drawBars(height) {
      const { chart } = this, shown = this.shown(), names = chart.categories, sums = names.map(() => 0);
      const tops = shown.flatMap(([s]) => s.y.flatMap((v, k) => (chart.stacked ? [(sums[s.x[k]] += v ?? 0)] : [v, s.low[k] ?? null, s.high[k] ?? null])));
      const range = ends(chart.y, [0, ...tops], 0);
      if (!chart.y.high) range[1] += 0.04 * (range[1] - range[0]);
      if (range[0] < 0) range[0] -= 0.04 * (range[1] - range[0]);
      const bands = (a, b) => (k) => a + ((k + 0.5) / names.length) * (b - a);
      const flipped = (a, b) => (k) => b + ((k + 0.5) / names.length) * (a - b);
      const values = (a, b) => scale(chart.y, range, a, b), every = names.map((_, k) => k), name = (k) => names[k];
      if (chart.flat) this.frame(height, values, flipped, ticks(...range, chart.y, Math.max(3, this.drawn / 110)), every, chart.y.title, "", number, name);
      else this.frame(height, bands, values, every, ticks(...range, chart.y, 6), chart.x.title, chart.y.title, name, number);
      const { left, right, top, bottom } = this.area, to = chart.flat ? this.x : this.y, middle = chart.flat ? this.y : this.x;
      const room = (0.8 * (chart.flat ? bottom - top : right - left)) / names.length, wide = chart.stacked ? room : room / Math.max(1, shown.length);
      const base = names.map(() => 0);
      shown.forEach(([s, i], j) => {
        const group = svg("g", { class: "data bars", "data-series": i });
        group.style.setProperty("--own", colour(i));
        s.y.forEach((v, k) => {
          if (v === null) return;
          const from = to(base[s.x[k]]), until = to(base[s.x[k]] + v), start = middle(s.x[k]) - room / 2 + (chart.stacked ? 0 : j * wide);
          const [a, b] = [Math.min(from, until), Math.abs(until - from)];
          group.append(svg("rect", chart.flat ? { x: a, y: start, width: b, height: wide } : { x: start, y: a, width: wide, height: b }));
          if (s.low[k] !== undefined && s.low[k] !== null && !chart.stacked) {
            const [l, h, m] = [to(s.low[k]), to(s.high[k]), start + wide / 2];
            group.append(svg("path", { class: "whisker", d: chart.flat ? `M${l} ${m}H${h}M${l} ${m - 3}v6M${h} ${m - 3}v6` : `M${m} ${l}V${h}M${m - 3} ${l}h6M${m - 3} ${h}h6` }));
          }
          const end = (from + until) / 2;
          this.spots.push({ series: i, px: chart.flat ? end : start + wide / 2, py: chart.flat ? start + wide / 2 : end, text: this.told(s, k) });
          if (chart.stacked) base[s.x[k]] += v;
        });
        this.svg.append(group);
      });
      if (chart.flat) this.svg.append(svg("path", { class: "nought", d: `M${to(0)} ${top}V${bottom}` }));
    }

    /** Say what a point is, and mark it. */
    point(k) {
      this.at = k;
      const spot = this.spots[k];
      this.cursor.replaceChildren();
      this.says.textContent = spot?.text ?? "";
      if (!spot) return;
      const { px, py } = spot, width = 7 * spot.text.length + 12;
      const x = Math.max(2, Math.min(px + 10, this.drawn - width - 2)), y = py > 40 ? py - 30 : py + 12;
      this.cursor.append(svg("circle", { cx: px, cy: py, r: 7 }), svg("rect", { x, y, width, height: 22, rx: 4 }), svg("text", { x: x + width / 2, y: y + 15, "text-anchor": "middle" }, spot.text));
    }

    place(event) {
      const box = this.svg.getBoundingClientRect(), by = this.drawn / box.width;
      return [(event.clientX - box.left) * by, (event.clientY - box.top) * by];
    }

    nearest([px, py]) {
      let best = -1, least = 60 ** 2;
      this.spots.forEach((s, k) => {
        const apart = (s.px - px) ** 2 + (s.py - py) ** 2;
        if (apart < least) [best, least] = [k, apart];
      });
      return best;
    }

    listen() {
      let start = null, frame = null;
      const { box } = this;
      box.onpointermove = (event) => {
        const here = this.place(event);
        if (start === null) return void this.point(this.nearest(here));
        const [[a, b], [c, d]] = [start, here];
        frame ??= this.cursor.appendChild(svg("rect", { class: "drag" }));
        for (const [key, v] of Object.entries({ x: Math.min(a, c), y: Math.min(b, d), width: Math.abs(a - c), height: Math.abs(b - d) })) frame.setAttribute(key, v);
      };
      box.onpointerleave = () => start === null && this.point(-1);
      box.onpointerdown = (event) => {
        if (this.bars || event.pointerType === "touch" || event.button !== 0) return;
        start = this.place(event);
        this.point(-1);
        box.setPointerCapture(event.pointerId);
      };
      box.onpointerup = (event) => {
        if (start === null) return;
        const [[a, b], [c, d]] = [start, this.place(event)], { x, y } = this;
        start = frame = null;
        if (Math.abs(a - c) > 8 && Math.abs(b - d) > 8)
          this.zoom({ x: [x.back(Math.min(a, c)), x.back(Math.max(a, c))], y: [y.back(Math.max(b, d)), y.back(Math.min(b, d))] });
        else this.cursor.replaceChildren();
      };
      box.ondblclick = () => !this.bars && this.zoom(null);
      box.onkeydown = (event) => {
        const own = this.spots[this.at]?.series, count = this.spots.length;
        const go = { ArrowRight: 1, ArrowLeft: -1 }[event.key], leap = { ArrowDown: 1, ArrowUp: -1 }[event.key];
        if (event.key === "Escape") this.point(-1);
        else if (go && count) this.point(this.at < 0 ? 0 : (this.at + go + count) % count);
        else if (leap && count) {
          const order = [...new Set(this.spots.map((s) => s.series))], to = order[(order.indexOf(own) + leap + order.length) % order.length];
          this.point(this.spots.findIndex((s) => s.series === to));
        } else return;
        event.preventDefault();
      };
    }
  }

  const data = JSON.parse(document.getElementById("charts").textContent);
  for (const figure of document.querySelectorAll("figure[data-chart]")) new Plot(figure, data[figure.dataset.chart]);
  for (const figure of document.querySelectorAll("figure.net")) {
    const drawing = figure.querySelector("svg"), own = drawing.width.baseVal.value;
    if (drawing.getBoundingClientRect().width > 0.9 * own) continue;
    const button = html("button", { type: "button", className: "zoom" }, "full size");
    button.setAttribute("aria-pressed", "false");
    button.onclick = () => button.setAttribute("aria-pressed", String(figure.classList.toggle("large")));
    figure.prepend(button);
  }
})();
