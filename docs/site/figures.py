"""Redraw the diagrams in docs/images. Run ``python docs/site/figures.py`` in the repository."""

import re
from pathlib import Path

import spn

FOLDER = Path("docs/images")

for name in ("1f1b", "async_ps", "backup_workers", "fsdp", "local_sgd", "ssp", "sync_ps"):
    spn.draw(f"sgd/{name}.spn", FOLDER / f"{name}.svg")
spn.draw(spn.load("sgd/all_reduce.spn", layers=2), FOLDER / "all_reduce.svg")
spn.draw("sgd/ssp.spn", FOLDER / "ssp_gantt.svg", gantt=True)
for name, page in (("server", "README.md"), ("machines", "docs/tutorials/first-net.md")):
    text = re.findall(r"(?s)```spn.*?\n(.*?)```", Path(page).read_text(encoding="utf-8"))[0]
    spn.draw(spn.parse(text, name=name), FOLDER / f"{name}.svg")
