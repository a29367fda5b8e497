"""Labels in the diagrams of shipped models overlap no other element."""

import math
from itertools import combinations
from pathlib import Path

import pytest

import spn
from spn.viz.diagram.layout import ARC_SPACING, Box, compute_layout
from spn.viz.diagram.placement import find_overlaps, place_labels, text_box
from spn.viz.diagram.scene import Circle, Rectangle, Scene, Shape, ShapeGroup, Spline, Text
from tests.models.shipped import FLAT

FLAT = [p for p in FLAT if p.parent.name == "basics" or p.stem in ("async_ps", "sync_ps", "ring")]


@pytest.mark.parametrize("path", FLAT, ids=lambda p: f"{p.parent.name}/{p.stem}")
def test_no_arc_crosses_a_label(path: Path) -> None:
    assert find_overlaps(spn.draw(spn.load(path)).scene) == []


def test_a_moved_label_stays_inside_the_drawing() -> None:
    node = ShapeGroup(
        "place", (Circle(180, 60, 18, css="shape"), Text(180, 38, "name", 10, css="label"))
    )
    arcs = [
        ShapeGroup("arc output", (Spline(((x, 0), (x, 30), (x, 60), (x, 99))),))
        for x in range(120, 190, 5)
    ]
    label = place_labels(drawing(node, *arcs)).layers[0].items[0].items[1]
    assert text_box(label).right <= 200


def test_arcs_reach_a_transition_at_separate_points() -> None:
    model = spn.parse("place a = 1, b = 1, c, d  immediate t : a, b, !c -> d")
    layout = compute_layout(spn.draw(model).diagram)
    ends = [curve[-1] for curve in layout.curves if curve[0][0] < layout.centres[-1][0]]
    assert len(ends) == 3
    assert min(math.dist(a, b) for a, b in combinations(ends, 2)) > ARC_SPACING - 1


def drawing(*items: Shape | ShapeGroup) -> Scene:
    return Scene(200, 100, "", "", (ShapeGroup("nodes", tuple(items)),))


def test_overlap_metric_detects_overlaps() -> None:
    """Each kind of clash, and the same text beside it."""
    text = ShapeGroup("place", (Text(50, 50, "label", 10, css="label"),), title="own")
    others = {
        "text": ShapeGroup("place", (Text(60, 52, "other", 10, css="label"),), title="t"),
        "node": ShapeGroup("place", (Circle(70, 48, 12, css="shape"),), title="c"),
        "edge": ShapeGroup("frame link", (Rectangle(40, 0, 100, 90, css="shape"),), title="f"),
        "arc": ShapeGroup(
            "arc input", (Spline(((50, 0), (50, 30), (50, 60), (50, 99))),), title="a"
        ),
    }
    for kind, other in others.items():
        assert {c.kind for c in find_overlaps(drawing(text, other))} == {kind}
    far = ShapeGroup("arc input", (Spline(((5, 60), (30, 60), (120, 99), (150, 99))),), title="a")
    assert find_overlaps(drawing(text, far)) == []


def test_crossed_label_moves_minimally() -> None:
    node = ShapeGroup(
        "place",
        (Circle(100, 60, 18, css="shape"), Text(100, 38, "name", 10, css="label")),
        title="name",
    )
    arc = ShapeGroup(
        "arc output", (Spline(((100, 0), (100, 10), (100, 30), (100, 42))),), title="arc"
    )
    before = drawing(node, arc)
    after = place_labels(before)
    assert len(find_overlaps(before)) == 1 and find_overlaps(after) == []
    moved = next(
        s
        for g in after.layers[0].items
        if isinstance(g, ShapeGroup)
        for s in g.items
        if isinstance(s, Text)
    )
    assert moved.y == 38 and 0 < abs(moved.x - 100) < 20


def test_box_geometry() -> None:
    box = Box(1, 2, 4, 8)
    assert (box.width, box.height) == (3, 6)
