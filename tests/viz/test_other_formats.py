"""TikZ and Mermaid output is complete and escapes special characters."""

import re
import shutil
import subprocess
import xml.etree.ElementTree as ET
from pathlib import Path

import pytest

import spn
from spn.core.net.builder import NetBuilder
from spn.core.net.model import Net
from spn.viz.diagram.graphviz import render
from tests.viz.cluster import cluster


def strange() -> Net:
    net = NetBuilder("100 % & more")
    net.place('50 % "of" #1_a', 3)
    net.place("b\\{x}^~<|>", 12)
    net.timed("größe", '50 % "of" #1_a', "b\\{x}^~<|>", rate=1)
    net.immediate("end", "b\\{x}^~<|>", tests='50 % "of" #1_a', flushes=['50 % "of" #1_a'])
    net.immediate("stop", (), "b\\{x}^~<|>", inhibitors={"b\\{x}^~<|>": 13})
    return net.build()


def test_mermaid_has_every_node_and_arc() -> None:
    text = spn.draw(strange()).render("mermaid").decode()
    assert text.startswith("flowchart LR\n")
    assert '(("50 % #quot;of#quot; #35;1_a<br/>●●●"))' in text
    arrows = re.findall(r"^  n\d+ (\S+?)(?:\|.*\|)? n\d+$", text, re.MULTILINE)
    assert sorted(arrows) == sorted(["-->", "-->", "-->", "-.->", "==>", "-->", "--o"])


def test_frames_nest_in_mermaid() -> None:
    text = spn.draw(cluster(), open="all").render("mermaid").decode()
    assert text.count("subgraph ") == len(re.findall(r"^ +end$", text, re.MULTILINE)) == 3


def test_tikz_balances_its_braces_and_escapes_texts() -> None:
    text = spn.draw(strange()).render("tikz").decode()
    bare = re.sub(r"\\[\\{}%]|%.*", "", text)
    assert bare.count("{") == bare.count("}")
    assert r"{50 \% \symbol{34}of\symbol{34} \#1\_a}" in text


@pytest.mark.skipif(not shutil.which("pdflatex"), reason="there is no LaTeX")
def test_latex_takes_the_picture(tmp_path: Path) -> None:
    drawings = [spn.draw(strange()), spn.draw("sgd/k_batch.spn")]
    drawings.append(spn.draw("sgd/backup_workers.spn", gantt=True))
    (tmp_path / "net.tex").write_bytes(b"".join(d.render("tikz") for d in drawings))
    preamble = r"\documentclass{article}\usepackage[T1]{fontenc}\usepackage{tikz}"
    (tmp_path / "paper.tex").write_text(preamble + r"\begin{document}\input{net}\end{document}")
    command = ["pdflatex", "-interaction=nonstopmode", "-halt-on-error", "paper.tex"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, check=False, timeout=120)
    assert done.returncode == 0, done.stdout.decode(errors="replace")[-2000:]


ODD_NAMES = r"\N &lt; <b>", "**bold** _it_ $$x$$", "%%{init}%% fa:fa-car [a](b)"
ODD_NET = "place `{0}` = 1, `{1}` timed `{2}` : `{0}` -> `{1}` ~ det(1 s)".format(*ODD_NAMES)


@pytest.mark.parametrize("describe", [lambda model: model, spn.states])
def test_names_stay_text_in_dot_and_mermaid(describe):
    drawing = spn.draw(describe(spn.parse(ODD_NET)))
    svg = ET.fromstring(render(drawing.dot, "svg"))
    shown = " ".join(text.text for text in svg.iter("{http://www.w3.org/2000/svg}text"))
    assert all(name in shown for name in ODD_NAMES)
    assert not re.search(r"\*|_it|it_|\$|%%|fa:|\]\(|<b>|\\N", drawing.mermaid)
