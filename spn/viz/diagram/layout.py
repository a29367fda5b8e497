"""Diagram layout by Graphviz.

Graphviz receives only sizes, so layouts do not depend on the installed fonts. Coordinates are in
points (1/72 inch), with the origin at the upper left.
"""

from __future__ import annotations

import json
import math
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import field, replace
from itertools import pairwise
from typing import Final

import numpy as np

from spn.core.errors import AnalysisError, make_error
from spn.core.immutable import immutable
from spn.core.net.model import ArcKind
from spn.viz.diagram.dot import (
    GAP,
    HEIGHT,
    NAME_SIZE,
    NOTE_SIZE,
    Frames,
    list_frames,
    measure_shape,
    measure_text,
    points_left,
    to_dot,
)
from spn.viz.diagram.fold import assign_columns
from spn.viz.diagram.graphviz import render
from spn.viz.diagram.model import Diagram, Line, Look, Node

SEARCHED_SIZES: Final = range(12, 50)  # nodes
SEARCHED_ROOTS: Final = 8
SEARCHED_TURNS: Final = (6, 8, 10, 12)
CROSSING: Final = 200  # points of arc that are as bad as a crossing
PAGE: Final = (1100, 780)  # points; A4 in landscape, at three quarters of the full size
MARGIN: Final = 8.0
ARC_SPACING: Final = 10.0  # points between arcs that end on the same side of a transition
# Places, transitions and arcs. A larger layout takes minutes and is unreadable.
MAX_ELEMENTS: Final = 10_000

Point = tuple[float, float]


@immutable()
class Box:
    """A rectangle from (left, top) to (right, bottom)."""

    left: float
    top: float
    right: float
    bottom: float

    @property
    def width(self) -> float:
        """The width in points."""
        return self.right - self.left

    @property
    def height(self) -> float:
        """The height in points."""
        return self.bottom - self.top

    @property
    def centre(self) -> Point:
        """The point in the middle."""
        return (self.left + self.right) / 2, (self.top + self.bottom) / 2

    def move(self, x: float, y: float) -> Box:
        """Return a translated copy."""
        return Box(self.left + x, self.top + y, self.right + x, self.bottom + y)

    def grow(self, margin: float) -> Box:
        """Return a copy with a margin on all sides."""
        return Box(self.left - margin, self.top - margin, self.right + margin, self.bottom + margin)


def enclose(boxes: Sequence[Box]) -> Box:
    """Return the smallest box around some others."""
    return Box(
        min(b.left for b in boxes),
        min(b.top for b in boxes),
        max(b.right for b in boxes),
        max(b.bottom for b in boxes),
    )


@immutable()
class Layout:
    """Positions of all elements of a diagram.

    ``centres``, ``labels`` and ``titles`` are the centres of nodes, arc labels and frame titles.
    Each of ``curves`` is a cubic spline in the direction of token flow: a start point, then three
    points per segment. An overview also has the width of each node, the top centre of the text
    beside it, and the regions that are reset.
    """

    width: float
    height: float
    centres: tuple[Point, ...]
    curves: tuple[tuple[Point, ...], ...]
    labels: Mapping[int, Point]
    frames: Mapping[Frames, Box]
    titles: Mapping[Frames, Point]
    widths: tuple[float, ...] = ()
    texts: tuple[Point, ...] = ()
    regions: Mapping[tuple[int, ...], Box] = field(default_factory=dict)


@immutable()
class Positions:
    """Graphviz output in drawing coordinates, with arcs indexed by their numeric ids."""

    bounds: Box
    objects: Mapping[str, Mapping[str, str]]
    edges: Mapping[int, Mapping[str, str]]

    @property
    def width(self) -> float:
        """The width in points, including margins."""
        return self.bounds.width + 2 * MARGIN

    @property
    def height(self) -> float:
        """The height in points, including margins."""
        return self.bounds.height + 2 * MARGIN

    def at(self, name: str, attribute: str = "pos") -> Point:
        """Return the centre of a node, or another position attribute of an object."""
        return self._to_point(self.objects[name][attribute])

    def box(self, name: str) -> Box:
        """Return the bounding box of a cluster."""
        x0, y0, x1, y1 = self.objects[name]["bb"].split(",")
        left, bottom = self._to_point(f"{x0},{y0}")
        right, top = self._to_point(f"{x1},{y1}")
        return Box(left, top, right, bottom)

    def curve(self, n: int) -> tuple[Point, ...]:
        """Return the control points of an arc, starting at its tail."""
        return tuple(map(self._to_point, self.edges[n]["pos"].split()))

    def label(self, n: int) -> Point | None:
        """Return the centre of an arc's label."""
        return self._to_point(self.edges[n]["lp"]) if "lp" in self.edges[n] else None

    def _to_point(self, text: str) -> Point:
        x, y = text.split(",")
        return float(x) - self.bounds.left + MARGIN, self.bounds.bottom - float(y) + MARGIN


def run_graphviz(dot: str, engine: str = "dot") -> Positions:
    """Lay out DOT source. Raises AnalysisError if Graphviz is unavailable."""
    data = json.loads(render(dot, "json", engine))
    left, low, right, high = (float(x) for x in data.get("bb", "0,0,0,0").split(","))
    objects = {o["name"]: o for o in data.get("objects", ())}
    return Positions(
        Box(left, low, right, high), objects, {int(e["id"]): e for e in data.get("edges", ())}
    )


def compute_layout(diagram: Diagram) -> Layout:
    """Lay out a diagram. Raises AnalysisError if it is too large or Graphviz is unavailable.

    Frames constrain a layout in ways that are hard to foresee, so several are tried.
    """
    candidates = [diagram]
    if len(diagram.nodes) in SEARCHED_SIZES and any(node.frames for node in diagram.nodes):
        places = [n for n, node in enumerate(diagram.nodes) if node.kind == "place"]
        roots = [None, *places[:: math.ceil(len(places) / SEARCHED_ROOTS)]]
        candidates += [
            replace(diagram, root=n, turn=turn) for n in roots for turn in SEARCHED_TURNS
        ]
    layouts = [layout for layout in map(_lay_out, candidates) if layout]
    if not layouts:
        help = "write DOT for another layout program: `spn draw MODEL -o net.dot`"
        raise make_error(AnalysisError, "E0911", "Graphviz could not route all arcs", help=help)
    if len(layouts) == 1:
        return layouts[0]
    return min(layouts, key=lambda layout: _measure_clutter(diagram, layout))


def _measure_clutter(diagram: Diagram, layout: Layout) -> float:
    """Return the length of all arcs in points, plus penalties for what hinders reading."""
    chords = [pair for curve in layout.curves for pair in pairwise(curve[::3])]
    points = np.reshape(chords, (-1, 2, 2)) @ np.array([1, 1j])
    starts = points[:, :1]
    directions = points[:, 1:] - starts
    # Two chords cross if each has the ends of the other on opposite sides.
    sides = [((points[:, end] - starts) * directions.conj()).imag for end in (0, 1)]
    separates = sides[0] * sides[1] < -1
    crossings = (separates & separates.T).sum() / 2
    overhang = max(0.0, layout.width - PAGE[0]) + max(0.0, layout.height - PAGE[1])
    # Readers look for the first token on the left.
    first = next((n for n, node in enumerate(diagram.nodes) if node.tokens), 0)
    clutter = abs(directions).sum() + CROSSING * crossings + 4 * overhang + layout.centres[first][0]
    for line, curve in zip(diagram.lines, layout.curves, strict=True):
        gap = min(math.dist(layout.centres[line.place], curve[end]) for end in (0, -1))
        if gap > HEIGHT:  # Graphviz has cut the arc short.
            return math.inf
    return float(clutter)


def _attach_label(at: Point, curve: Sequence[Point]) -> Point:
    """Return the position of an arc's label, which Graphviz sometimes leaves far from the arc."""
    t = np.linspace(0, 1, 9)[:, None]
    weights = np.hstack([(1 - t) ** 3, 3 * t * (1 - t) ** 2, 3 * t**2 * (1 - t), t**3])
    points = np.vstack([weights @ curve[k : k + 4] for k in range(0, len(curve) - 1, 3)])
    x, y = min(points.tolist(), key=lambda point: math.dist(point, at))
    return at if math.dist((x, y), at) < HEIGHT / 2 else (x, y - NAME_SIZE)


def _lay_out(diagram: Diagram) -> Layout | None:
    """Return the layout, or None if Graphviz loses an arc."""
    size = len(diagram.nodes) + len(diagram.lines)
    if size > MAX_ELEMENTS:
        raise make_error(
            AnalysisError,
            "E0911",
            f"the drawing would have {size:,} places, transitions and arcs; up to {MAX_ELEMENTS:,} are "
            "laid out",
            help="draw it for smaller parameter values, without --unfold, or write DOT for "
            "other programs: `spn draw MODEL -o net.dot`",
        )
    positions = run_graphviz(to_dot(diagram, blank=True))
    if any("pos" not in edge for edge in positions.edges.values()):
        return None
    column = assign_columns(diagram)
    frames = list(list_frames(diagram))
    centres = tuple(_centre(node, positions.at(f"n{n}")) for n, node in enumerate(diagram.nodes))
    curves = [_curve(line, positions.curve(n), column) for n, line in enumerate(diagram.lines)]
    return Layout(
        positions.width,
        positions.height,
        centres,
        _spread_arc_ends(diagram, curves, centres),
        {n: _attach_label(at, c) for n, c in enumerate(curves) if (at := positions.label(n))},
        {key: positions.box(f"cluster_{n}") for n, key in enumerate(frames)},
        {key: positions.at(f"cluster_{n}", "lp") for n, key in enumerate(frames)},
    )


def _spread_arc_ends(
    diagram: Diagram, curves: Sequence[Sequence[Point]], centres: Sequence[Point]
) -> tuple[tuple[Point, ...], ...]:
    """Spread the arcs along each side of a transition, which Graphviz joins at a single point."""
    lines = diagram.lines
    steps = [1 if line.kind is ArcKind.OUTPUT else -1 for line in lines]
    outwards = [list(curve[::step]) for curve, step in zip(curves, steps, strict=True)]
    sides: dict[tuple[int, bool], list[list[Point]]] = defaultdict(list)
    for line, points in zip(lines, outwards, strict=True):
        x, y = centres[line.transition]
        if abs(points[0][1] - y) >= ARC_SPACING:  # The top and the bottom are too narrow.
            while len(points) > 4 and math.dist(points[3], (x, y)) < 1.5 * HEIGHT:
                del points[1:4]  # A short segment would leave a kink.
            direction = math.copysign(1, points[3][0] - x)
            side = x + direction * measure_shape(diagram.nodes[line.transition])[0] / 2
            points[:2] = [(side, y), (side + direction * 2 * ARC_SPACING, points[0][1])]
        sides[line.transition, points[0][0] > x].append(points)
    for arcs in sides.values():
        spacing = min(ARC_SPACING, HEIGHT / len(arcs))
        for k, points in enumerate(sorted(arcs, key=_direction)):
            shift = (k - (len(arcs) - 1) / 2) * spacing
            points[:2] = [(x, y + shift) for x, y in points[:2]]
    return tuple(tuple(points[::step]) for points, step in zip(outwards, steps, strict=True))


def _direction(points: Sequence[Point]) -> float:
    """Return the angle below the horizontal at which the first segment of a spline leaves."""
    x, y = points[0]
    next_x, next_y = np.average(points[:4], axis=0, weights=(1, 3, 3, 1))
    return math.atan2(next_y - y, abs(next_x - x))


def _centre(node: Node, at: Point) -> Point:
    """Return the centre of a node's shape, given that of the shape with its labels."""
    if node.look is Look.PLACE:
        return at
    above = measure_text([node.label], NAME_SIZE)[1]
    below = GAP + measure_text(node.notes, NOTE_SIZE)[1] if node.notes else 0
    return at[0], at[1] + (above + GAP - below) / 2


def _curve(line: Line, points: Sequence[Point], column: Mapping[int, int]) -> tuple[Point, ...]:
    return tuple(reversed(points)) if points_left(line, column) else tuple(points)
