
// The live page. The server holds the state, and renders the content of each panel with the
// report's templates. This script shows that state, and posts what the user changes.

const ZOOM_STEP = 1.3;
const MAX_ZOOM = 20;
const MAX_ENLARGEMENT = 1.4; // of a small diagram that has room to spare
const SILENCE_MS = 15000; // three heartbeats of the server
const RETRY_MS = 1000;

let state = { version: 0 };
let lastChange = Promise.resolve();
const controlRows = new Map();
const find = (selector, root = document) => root.querySelector(selector);
const findAll = (selector, root = document) => [...root.querySelectorAll(selector)];

// The address is relative, so that the page also works through a forwarded port.
async function post(action, request, signal) {
  const response = await fetch(action, { method: "POST", body: JSON.stringify(request), signal });
  return response.json();
}

// Changes are sent one after another, since a slider's last value must also arrive last.
function change(request) {
  lastChange = lastChange.then(() => post("change", request)).catch(showDisconnected);
}

async function followServer() {
  for (;;) {
    try {
      state = await post("state", { version: state.version }, AbortSignal.timeout(SILENCE_MS));
    } catch {
      showDisconnected();
      state.version = 0;
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
      continue;
    }
    findAll(".panel").forEach(showPanel);
    findAll(".diagram").forEach(showDiagramTools);
    showChecks();
    showControls();
    showPlotTools();
  }
}

// Rewriting an element would discard the focus, a selection, or a value that is being typed.
// So an element is updated only if the data behind it differ from those of its last update.
function updateIfChanged(element, data, update) {
  const key = JSON.stringify(data);
  if (element.shownData === key) return;
  element.shownData = key;
  update();
}

function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

function createButton(text, onclick) {
  return Object.assign(document.createElement("button"), { textContent: text, onclick });
}

// --- panels

function showStatus(text, kind = "") {
  setText(find("#status"), text);
  find("#status").className = kind;
}

function showDisconnected() {
  showStatus("Not connected. Is spn watch still running?", "bad");
  for (const section of findAll(".panel")) {
    section.classList.add("outdated");
    setText(find(".badge", section), "may be out of date");
  }
}

// A terminal points at source text with a line of carets. Here a long line wraps, which would
// move it away from its carets, so the text itself is highlighted.
function showDiagnostic(element, text) {
  element.hidden = !text;
  updateIfChanged(element, text, () => {
    const parts = [];
    let position = 0;
    for (const match of text.matchAll(/^ +\|\n(.*)\n( +\| +)(\^+)(.*)$/gm)) {
      const [excerpt, source, indent, carets, label] = match;
      const end = indent.length + carets.length;
      const mark = document.createElement("mark");
      mark.textContent = source.slice(indent.length, end) || " ";
      parts.push(text.slice(position, match.index), source.slice(0, indent.length), mark, source.slice(end));
      if (label) parts.push(`  ←${label}`);
      position = match.index + excerpt.length;
    }
    element.replaceChildren(...parts, text.slice(position));
  });
}

function showChecks() {
  const errors = new Set(); // Two models may import the same faulty file.
  for (const warnings of findAll(".warnings")) {
    const check = state.panels[warnings.id];
    if (check.error) errors.add(check.error);
    if (check.html !== null) {
      find(".content", warnings).innerHTML = check.html;
      for (const warning of findAll("pre", warnings)) showDiagnostic(warning, warning.textContent);
    }
    warnings.hidden = !check.isCurrent;
  }
  showDiagnostic(find("#errors"), [...errors].join("\n"));
  const panels = Object.values(state.panels);
  // The table of properties is often out of sight.
  const violated = findAll(".properties:not(.outdated, [hidden]) tr:has(.fails) th").map((cell) => cell.textContent);
  if (errors.size) showStatus("Error", "bad");
  else if (violated.length) showStatus(`Fails: ${violated.join(", ")}`, "bad");
  else if (panels.some((panel) => panel.isBusy)) showStatus("Computing…");
  else if (panels.some((panel) => panel.error)) showStatus("Some results are missing", "bad");
  else showStatus("Up to date", "good");
}

function showPanel(section) {
  const panel = state.panels[section.id];
  section.hidden = !panel;
  if (!panel) return;
  const content = find(".content", section);
  if (panel.html !== null) replaceContent(content, panel.html);
  const remarks = [];
  if (!panel.isCurrent && content.hasChildNodes()) remarks.push("out of date");
  if (panel.isBusy) remarks.push(panel.progress || "computing…");
  setText(find(".badge", section), remarks.join(" · "));
  section.classList.toggle("outdated", !panel.isCurrent);
  section.setAttribute("aria-busy", panel.isBusy);
  showDiagnostic(find(".error", section), panel.error);
  setText(find(".command code", section), panel.command);
  find(".command", section).hidden = !panel.command;
  for (const button of findAll("[data-download]", section)) {
    button.disabled = !panel.isCurrent || !find("svg", content);
  }
}

function replaceContent(content, html) {
  const { scrollLeft, scrollTop } = content;
  content.innerHTML = html; // The server has escaped everything that comes from a model.
  findAll(".plot", content).forEach(activatePlot);
  const svg = find(".diagram svg", content);
  if (svg) {
    const { width, height } = svg.viewBox.baseVal;
    content.style.setProperty("--width", `${MAX_ENLARGEMENT * width}pt`);
    content.style.setProperty("--aspect", width / height);
    svg.parentElement.removeAttribute("tabindex"); // The content takes the keys, and outlives it.
  }
  content.scrollTo(scrollLeft, scrollTop);
}

async function download(section, name) {
  const answer = await post("download", { slot: section.id, format: name.split(".").pop() });
  if (answer.error) return showDiagnostic(find(".error", section), answer.error);
  const href = `data:application/octet-stream;base64,${answer.content}`;
  Object.assign(document.createElement("a"), { href, download: name }).click();
}

function activatePanel(section) {
  for (const button of findAll("[data-download]", section)) {
    button.onclick = () => download(section, button.dataset.download).catch(showDisconnected);
  }
  const copy = find(".command button", section);
  copy.onclick = async () => {
    await navigator.clipboard.writeText(find(".command code", section).textContent);
    copy.textContent = "Copied";
    setTimeout(() => (copy.textContent = "Copy"), 1500);
  };
}

// --- diagrams

function changeDiagram(model, options) {
  change({ model, ...Object.assign(state.diagrams[model], options) });
}

function toggleInstance(model, name) {
  const { opened } = state.diagrams[model];
  const others = opened.filter((other) => other !== name && !other.startsWith(`${name}.`));
  changeDiagram(model, { opened: opened.includes(name) ? others : [...opened, name] });
}

function showDiagramTools(section, model) {
  const diagram = state.diagrams[model];
  for (const box of findAll(".tools input", section)) {
    updateIfChanged(box, diagram[box.name], () => (box.checked = diagram[box.name]));
  }
  const list = find(".instances", section);
  updateIfChanged(list, diagram.instances, () => {
    const create = (name) => createButton(name, () => toggleInstance(model, name));
    list.replaceChildren(...diagram.instances.map(create));
  });
  for (const button of list.children) {
    const parent = button.textContent.split(".").slice(0, -1).join(".");
    button.hidden = parent !== "" && !diagram.opened.includes(parent);
    button.setAttribute("aria-pressed", diagram.opened.includes(button.textContent));
  }
  const closed = diagram.instances.filter((name) => !diagram.opened.includes(name));
  for (const node of findAll("svg .transition", section)) {
    const path = node.dataset.name.replace(/\[.*?\]/g, ""); // worker[1].start is in worker.
    const instance = closed.find((name) => path.startsWith(`${name}.`));
    node.classList.toggle("closed", Boolean(instance));
    node.onclick = instance ? () => toggleInstance(model, instance) : null;
  }
}

function activateDiagram(section, model) {
  const content = find(".content", section);
  let zoom = 1;

  // The point in the middle of the view stays there.
  function setZoom(value) {
    const x = (content.scrollLeft + content.clientWidth / 2) / content.scrollWidth;
    const y = (content.scrollTop + content.clientHeight / 2) / content.scrollHeight;
    zoom = Math.min(MAX_ZOOM, Math.max(1 / ZOOM_STEP ** 2, value));
    content.style.setProperty("--zoom", zoom);
    content.scrollLeft = x * content.scrollWidth - content.clientWidth / 2;
    content.scrollTop = y * content.scrollHeight - content.clientHeight / 2;
  }

  function zoomByKey(key) {
    if (key === "+" || key === "=") setZoom(zoom * ZOOM_STEP);
    if (key === "-") setZoom(zoom / ZOOM_STEP);
    if (key === "0") setZoom(1);
  }

  for (const button of findAll("[data-zoom]", section)) {
    button.onclick = () => zoomByKey(button.dataset.zoom);
  }
  for (const box of findAll(".tools input", section)) {
    box.onchange = () => changeDiagram(model, { [box.name]: box.checked });
  }
  content.tabIndex = 0;
  content.onkeydown = (event) => {
    if (!event.ctrlKey && !event.metaKey) zoomByKey(event.key);
  };
  content.onwheel = (event) => {
    if (!event.ctrlKey) return; // Browsers report a pinch on a touchpad as Ctrl and the wheel.
    event.preventDefault();
    setZoom(zoom * ZOOM_STEP ** (-event.deltaY / 60));
  };
  content.onmousemove = (event) => {
    const isDragging = event.buttons === 1 && event.target !== content;
    if (isDragging) content.scrollBy(-event.movementX, -event.movementY);
  };
}

// --- parameters

const isNumeric = (control) => control.kind === "count" || control.kind === "number";

function createControlRow({ name, kind }) {
  const row = find("#control").content.firstElementChild.cloneNode(true);
  if (kind === "choice") {
    const menu = Object.assign(document.createElement("select"), { className: "field" });
    find(".field", row).replaceWith(menu);
  } else {
    find(".field", row).type = { text: "text", bool: "checkbox" }[kind] ?? "number";
  }
  find(".name", row).textContent = name;

  const field = find(".field", row);
  field.onchange = () => {
    if (!field.checkValidity()) {
      // The field must not keep a value for which the results were not computed.
      const refusal = `${field.value || "That"} was not applied. ${field.validationMessage}`;
      fillControlRow(row, row.control, new Map(state.settings).get(name));
      find("small", row).replaceChildren(Object.assign(document.createElement("strong"), { textContent: refusal, role: "alert" }));
      return;
    }
    let value = field.value;
    if (kind === "bool") value = String(field.checked);
    else if (value && isNumeric(row.control)) value = Number(value) + row.control.suffix;
    if (!value) field.value = row.control.value;
    change({ name, value });
  };

  const slider = find("[type=range]", row);
  slider.hidden = !isNumeric({ kind });
  slider.setAttribute("aria-label", `Slider for ${name}`);
  slider.oninput = () => (field.value = row.choices[slider.value]);
  slider.onchange = field.onchange;

  const plot = find("button", row);
  plot.hidden = kind === "text";
  plot.setAttribute("aria-label", `Plot over ${name}`);
  plot.onclick = () => {
    const values = row.choices.map((choice) => choice + row.control.suffix).join(",");
    const parameter = state.plot.parameter === name ? "" : name;
    change({ ...state.plot, parameter, values });
  };
  return row;
}

function fillControlRow(row, control, setting) {
  const before = row.control ?? control;
  row.control = control;
  // The stops of a slider stay where they are while it is used, although the value moves.
  const keepsStops = setting && row.choices?.includes(control.value) && before.suffix === control.suffix;
  if (!keepsStops) row.choices = control.choices;

  // The setting is newer than the control, which changes only when the model has loaded again.
  let value = control.value;
  if (setting && !isNumeric(control)) value = setting;
  if (setting === parseFloat(setting) + control.suffix) value = String(parseFloat(setting));

  const field = find(".field", row);
  if (control.kind === "choice") field.replaceChildren(...row.choices.map((word) => new Option(word)));
  Object.assign(field, { value, checked: value === "true", indeterminate: value === "" });
  field.placeholder = control.default ? "differs" : "needs a value";
  if (isNumeric(control)) {
    const step = control.kind === "count" ? 1 : "any";
    Object.assign(field, { min: control.low ?? "", max: control.high ?? "", step });
    const slider = find("[type=range]", row);
    slider.max = row.choices.length - 1;
    slider.value = row.choices.filter((choice) => Number(choice) < Number(value)).length;
    slider.setAttribute("aria-valuetext", value + control.suffix);
  }
  setText(find(".unit", row), control.suffix);
  find(".unit", row).hidden = !control.suffix;
  row.classList.toggle("set", Boolean(setting));

  const remarks = [control.description];
  if (setting && control.default) remarks.push(`the file has ${control.default}`);
  else if (before.value && before.value + before.suffix !== control.value + control.suffix) {
    remarks.push(`was ${before.value}${before.suffix}`);
  }
  setText(find("small", row), remarks.filter(Boolean).join(" · "));
}

function showControls() {
  const settings = new Map(state.settings);
  const rows = state.controls.map((control) => {
    if (controlRows.get(control.name)?.control.kind !== control.kind) {
      controlRows.set(control.name, createControlRow(control));
    }
    const row = controlRows.get(control.name);
    const setting = settings.get(control.name);
    updateIfChanged(row, [control, setting], () => fillControlRow(row, control, setting));
    find("button", row).setAttribute("aria-pressed", state.plot.parameter === control.name);
    return row;
  });
  const arrangement = state.controls.map(({ name, kind, is_inherited }) => [name, kind, is_inherited]);
  updateIfChanged(find("#parameters"), arrangement, () => {
    find("#own").replaceChildren(...rows.filter((row) => !row.control.is_inherited));
    find("#inherited").replaceChildren(...rows.filter((row) => row.control.is_inherited));
    find("#parameters").hidden = !rows.length;
    find("#parameters details").hidden = !find("#inherited").hasChildNodes();
  });
  updateIfChanged(find("#settings"), [state.settings, arrangement], () => {
    find("#settings").replaceChildren(...state.settings.map(createResetButton));
  });
}

function createResetButton([name, value]) {
  const isDeclared = state.controls.some((control) => control.name === name);
  const remark = isDeclared ? "" : " (not used)";
  const button = createButton(`${name} = ${value}${remark} ×`, () => change({ name, value: "" }));
  button.title = "Use the value in the file again";
  button.setAttribute("aria-label", `Reset ${name}`);
  return button;
}

// --- the plot

function showPlotTools() {
  const { measure, parameter, values } = state.plot;
  for (const menu of findAll("[name=measure]")) {
    updateIfChanged(menu, [state.measures, measure], () => {
      const options = state.measures.map((name) => new Option(name, name, false, name === measure));
      menu.replaceChildren(new Option("automatic", ""), ...options);
    });
  }
  updateIfChanged(find("#plotted"), [parameter, values], () => {
    setText(find("#plotted"), `over ${parameter} =`);
    find("[name=over]").value = values;
    find("#plot").scrollIntoView({ block: "nearest" });
  });
}

for (const menu of findAll("[name=measure]")) {
  menu.onchange = () => change({ ...state.plot, measure: menu.value });
}
find("[name=over]").onchange = (event) => change({ ...state.plot, values: event.target.value });
find("#close-plot").onclick = () => change({ ...state.plot, parameter: "" });
findAll(".panel").forEach(activatePanel);
findAll(".diagram").forEach(activateDiagram);
followServer();
