// Tooltips and legend toggles for the charts, which matplotlib has already drawn.
"use strict";

function activatePlot(plot) {
  JSON.parse(plot.dataset.series).forEach(({ name, tips }, i) => {
    plot.querySelectorAll(`.targets-${i} use`).forEach((target, k) => {
      const title = document.createElementNS(target.namespaceURI, "title");
      title.textContent = tips[k];
      target.append(title);
    });

    const entry = plot.querySelector(`.legend-${i}`);
    if (!entry) return;
    const attributes = { role: "button", tabindex: 0, "aria-label": name, "aria-pressed": true };
    for (const [key, value] of Object.entries(attributes)) entry.setAttribute(key, value);
    entry.onclick = () => {
      const visible = entry.getAttribute("aria-pressed") === "false";
      entry.setAttribute("aria-pressed", visible);
      for (const part of plot.querySelectorAll(`.series-${i}, .targets-${i}`)) {
        part.style.display = visible ? "" : "none";
      }
    };
    entry.onkeydown = (event) => event.key === "Enter" && entry.onclick();
  });
}

document.querySelectorAll(".chart .plot").forEach(activatePlot);

for (const figure of document.querySelectorAll("figure.net")) {
  if (figure.querySelector("svg").width.baseVal.value <= 1.5 * figure.clientWidth) continue;
  const button = document.createElement("button");
  button.textContent = "Full size";
  button.onclick = () => button.setAttribute("aria-pressed", String(figure.classList.toggle("large")));
  figure.prepend(button);
}
