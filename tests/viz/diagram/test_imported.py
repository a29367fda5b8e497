"""Diagrams of imported nets, and the positions in exported files."""

import re
from xml.etree import ElementTree

import numpy as np
import pytest

import spn

# A cycle on the corners of a rectangle, and a bend above it. No layered layout looks like this.
CENTRES = {"idle": (2, 20), "start": (2, 8), "busy": (20, 8), "finish": (20, 20)}
BEND = (11, 2)
PNPRO = """<project name="p" version="121"><gspn name="g"><nodes>
  <place name="idle" marking="1" x="1" y="19"/>
  <place name="busy" x="19" y="7"/>
  <transition name="start" type="IMM" x="1.85" y="7"/>
  <transition name="finish" type="EXP" x="19.55" y="19"/>
</nodes><edges>
  <arc kind="INPUT" tail="idle" head="start"/>
  <arc kind="OUTPUT" tail="start" head="busy"><point x="11" y="2"/></arc>
  <arc kind="INPUT" tail="busy" head="finish"/>
  <arc kind="OUTPUT" tail="finish" head="idle"/>
</edges></gspn></project>"""
LEGACY = """|0|
|
f 0 2 0 2 1 0 0
idle 1 2 20 0 0 0
busy 0 20 8 0 0 0
G1 0 0 1
start 1 1 1 1 0 2 8 0 0 0 0 0
1 1 0 0
1
1 2 1 0
11 2
0
finish 1 1 0 1 0 20 20 0 0 0 0 0
1 2 0 0
1
1 1 0 0
0
"""
COLOURED = """<project name="p" version="121"><gspn name="g"><nodes>
  <color-class name="C" definition="circular c{1..3}"/>
  <color-var name="x" domain="C"/>
  <place name="idle" domain="C" marking="&lt;All&gt;" x="1" y="19"/>
  <place name="busy" domain="C" x="19" y="7"/>
  <transition name="start" type="EXP" delay="2" x="1.55" y="7"/>
  <transition name="finish" type="EXP" delay="1" x="19.55" y="19"/>
</nodes><edges>
  <arc kind="INPUT" tail="idle" head="start" mult="&lt;x&gt;"/>
  <arc kind="OUTPUT" tail="start" head="busy" mult="&lt;x++&gt;"/>
  <arc kind="INPUT" tail="busy" head="finish" mult="&lt;x&gt;"/>
  <arc kind="OUTPUT" tail="finish" head="idle" mult="&lt;x&gt;"/>
</edges></gspn></project>"""


def write_pnml(centres=CENTRES):
    def locate(point):
        return point and '<graphics><position x="{}" y="{}"/></graphics>'.format(*point)

    kinds = dict(zip(centres, ("place", "transition") * 2, strict=True))
    nodes = [f'<{kind} id="{n}">{locate(centres[n])}</{kind}>' for n, kind in kinds.items()]
    names = list(centres)
    arcs = [
        f'<arc id="a{k}" source="{tail}" target="{names[(k + 1) % 4]}">{locate(BEND) * (k == 1)}</arc>'
        for k, tail in enumerate(names)
    ]
    return f'<pnml><net id="n"><page id="g">{"".join(nodes + arcs)}</page></net></pnml>'


def load(tmp_path, text):
    (path := tmp_path / "net.txt").write_text(text)
    return spn.load(path)


def read_centres(drawing):
    groups = (e for e in ElementTree.fromstring(drawing.svg()).iter() if e.get("data-x"))
    return {e.get("data-name"): (float(e.get("data-x")), float(e.get("data-y"))) for e in groups}


def normalise(centres, names):
    """Remove the origin and the scale of a drawing."""
    points = np.array([centres[name] for name in names], dtype=float)
    points -= points.mean(axis=0)
    return points / np.ptp(points)


@pytest.mark.parametrize("text", [PNPRO, LEGACY, write_pnml()], ids=["pnpro", "net", "pnml"])
def test_stored_positions_are_kept(tmp_path, text):
    model = load(tmp_path, text)
    drawing = spn.draw(model)
    centres = read_centres(drawing)
    expected = normalise(CENTRES, CENTRES)
    assert normalise(centres, CENTRES) == pytest.approx(expected, abs=1e-3)
    # The bend lies half as far above the upper nodes as those lie above the lower ones.
    assert centres["start"][1] > (centres["idle"][1] - centres["start"][1]) / 2
    computed = read_centres(spn.draw(model, positions=False))
    assert normalise(computed, CENTRES) != pytest.approx(expected, abs=0.05)


@pytest.mark.parametrize(
    "changes",
    [{"busy": ""}, {"busy": ("nan", 1)}, {"busy": ("left", 1)}, {"busy": (2.1, 8)}],
    ids=["missing", "not a number", "text", "hidden"],
)
def test_unusable_positions_are_replaced(tmp_path, changes):
    model = load(tmp_path, write_pnml(CENTRES | changes))
    assert spn.draw(model).svg() == spn.draw(model, positions=False).svg()


def test_transitions_at_one_position_are_spread_out(tmp_path):
    """WoPeD stores the branches of a choice like this."""
    centres = read_centres(spn.draw(load(tmp_path, write_pnml(CENTRES | {"finish": (2, 8)}))))
    assert centres["finish"][0] == centres["start"][0] == centres["idle"][0]
    assert centres["finish"][1] - centres["start"][1] >= 40


def test_a_coloured_net_has_the_nodes_of_its_author(tmp_path):
    model = load(tmp_path, COLOURED)
    drawing = spn.draw(model, results=spn.solve)
    nodes = {node.label: node for node in drawing.diagram.nodes}
    assert nodes.keys() == CENTRES.keys()
    assert (nodes["idle"].tokens, nodes["idle"].members) == (3, ("idle.c1", "idle.c2", "idle.c3"))
    assert [line.label for line in drawing.diagram.lines] == ["<x>", "<x++>", "<x>", "<x>"]
    # Each of the three tokens is idle for 0.5 and busy for 1 time unit.
    assert nodes["busy"].notes == ("C", "mean 2")
    assert nodes["finish"].notes[-1] == "2"
    assert len(spn.draw(model, unfold=True).diagram.nodes) == 12


@pytest.mark.parametrize("suffix", ["pnml", "pnpro"])
@pytest.mark.parametrize("source", ["basics/rework.spn", PNPRO], ids=["ours", "imported"])
def test_exported_files_have_the_layout(tmp_path, source, suffix):
    model = load(tmp_path, source) if source == PNPRO else spn.load(source)
    spn.export(model, path := tmp_path / f"exported.{suffix}")
    before = read_centres(spn.draw(model, unfold=True))
    after = read_centres(spn.draw(path))
    assert normalise(after, before) == pytest.approx(normalise(before, before), abs=0.005)
    if source == PNPRO:
        assert (
            len(re.findall("<point |<position ", path.read_text()))
            == {"pnml": 5, "pnpro": 1}[suffix]
        )


def test_exported_arcs_do_not_zigzag(tmp_path):
    model = spn.parse("""place queue, scanning, free_lanes = 3
    timed arrive : -> queue ~ exp(rate = 3/min)
    immediate enter : queue, free_lanes -> scanning
    timed scan : scanning -> free_lanes ~ exp(mean = 40 s) servers inf""")
    spn.export(model, path := tmp_path / "exported.pnpro")
    lines = spn.draw(path).diagram.lines
    assert max(len(line.bends) for line in lines) <= 1


@pytest.mark.parametrize("suffix", ["pnml", "pnpro"])
def test_a_net_that_is_too_large_for_a_layout_is_still_exported(tmp_path, suffix):
    model = spn.parse(
        "place p[i in 1..400] = 1\nfor i in 1..400 { timed t[i] : p[i] -> p[i] ~ exp(mean = 1 s) }"
    )
    spn.export(model, path := tmp_path / f"exported.{suffix}")
    assert len(spn.load(path).net.transitions) == 400
