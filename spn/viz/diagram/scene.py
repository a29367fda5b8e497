"""Format-independent shapes of a diagram. Colours are roles in :mod:`spn.viz.theme`."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import cycle
from typing import Final

from spn.core.expr.dimensions import TIME
from spn.core.formatting import quantity
from spn.core.net.model import ArcKind
from spn.viz.diagram.dot import (
    ARC,
    DOT_ROWS,
    FLOW,
    GAP,
    HEIGHT,
    MAX_DOTS,
    NAME,
    NOTE,
    RADIUS,
    Frames,
    box_width,
    flow_width,
    frame_title,
    place_fill,
)
from spn.viz.diagram.layout import Layout, Point
from spn.viz.diagram.metrics import LINE, width
from spn.viz.diagram.model import Bar, Diagram, FrameKind, Legend, Line, Look, Node

HEAD: Final = 7.0  # length of an arrow's head
HALF: Final = 2.6  # half its width
RING: Final = 3.0  # radius of an inhibitor arc's circle
HALO: Final = 5.0  # width of the utilisation halo
LANE: Final = 20.0  # height of a row of a Gantt chart
LEGEND: Final = 44.0  # height of the legend
DOT: Final = 3.5  # radius of a token
ASCENT: Final = 0.36  # distance from a text's centre to its baseline, relative to its size


@dataclass(frozen=True, slots=True, kw_only=True)
class Shape:
    """``stroke`` and ``fill`` are roles, "" for none."""

    stroke: str = ""
    fill: str = ""
    line: float = 1.0
    dashed: bool = False
    css: str = ""


@dataclass(frozen=True, slots=True)
class Circle(Shape):
    """A circle with centre (x, y) and radius r."""

    x: float
    y: float
    r: float


@dataclass(frozen=True, slots=True)
class Rectangle(Shape):
    """An axis-aligned rectangle with corner radius r."""

    x: float
    y: float
    width: float
    height: float
    r: float = 0.0


@dataclass(frozen=True, slots=True)
class Spline(Shape):
    """A piecewise cubic Bezier curve, given by its control points."""

    points: tuple[Point, ...]


@dataclass(frozen=True, slots=True)
class Polygon(Shape):
    """A closed polygon, such as an arrowhead."""

    points: tuple[Point, ...]


@dataclass(frozen=True, slots=True)
class Text(Shape):
    """A line of text with baseline ``y``, centred at ``x`` or left-aligned if ``start``."""

    x: float
    y: float
    text: str
    size: float
    start: bool = False


@dataclass(frozen=True, slots=True)
class Group:
    """Related shapes with an ID, data attributes and a tooltip (``title``)."""

    css: str
    items: tuple[Shape | Group, ...]
    id: str = ""
    title: str = ""
    data: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Scene:
    """A complete drawing, with layers ordered from back to front."""

    width: float
    height: float
    title: str
    description: str
    layers: tuple[Group, ...]


def scene(diagram: Diagram, layout: Layout) -> Scene:
    """Convert a diagram and its layout to layers of frames, arcs and nodes."""
    frames = tuple(_frame(key, layout) for key in layout.frames)
    arcs = tuple(
        _arc(diagram, line, layout.curves[n], layout.labels.get(n))
        for n, line in enumerate(diagram.lines)
    )
    nodes = tuple(
        _place(node, at) if node.look is Look.PLACE else _transition(node, at)
        for node, at in zip(diagram.nodes, layout.centres, strict=True)
    )
    glows = tuple(
        g for node, at in zip(diagram.nodes, layout.centres, strict=True) for g in _glow(node, at)
    )
    layers = (Group("frames", (*frames, *glows)), Group("arcs", arcs), Group("nodes", nodes))
    drawing = Scene(layout.width, layout.height, diagram.title, describe_diagram(diagram), layers)
    if diagram.schedule:
        drawing = _with_schedule(drawing, diagram.schedule)
    return drawing if diagram.legend is None else _with_legend(drawing, diagram.legend)


def describe_diagram(diagram: Diagram) -> str:
    """Describe a diagram for screen readers."""
    places = [n for n in diagram.nodes if n.kind == "place"]
    transitions = [n for n in diagram.nodes if n.kind == "transition"]
    lines = [diagram.doc] if diagram.doc else []
    lines.append(
        f"A stochastic Petri net of {_count_text(places, 'place')} and "
        f"{_count_text(transitions, 'transition')}."
    )
    neighbours: dict[int, dict[bool, list[str]]] = {
        n: {True: [], False: []} for n in range(len(diagram.nodes))
    }
    for line in diagram.lines:
        if line.kind in (ArcKind.INPUT, ArcKind.OUTPUT, ArcKind.FLUSH):
            neighbours[line.transition][line.kind is ArcKind.OUTPUT].append(
                diagram.nodes[line.place].full
            )
    for n, node in enumerate(diagram.nodes):
        if node.kind == "transition":
            ends = neighbours[n]
            lines.append(
                f"{node.full}: {', '.join(ends[False]) or 'nothing'} to "
                f"{', '.join(ends[True]) or 'nothing'}."
            )
    return "\n".join(lines)


def _count_text(nodes: Sequence[Node], what: str) -> str:
    n = sum(len(node.members) for node in nodes)
    return f"{n} {what}{'' if n == 1 else 's'}"


def identity(kind: str, name: str) -> str:
    """Build an XML-safe ID, encoding special characters as ``_HEX_``."""
    return f"{kind}-" + "".join(
        c if c.isascii() and (c.isalnum() or c in ".-") else f"_{ord(c):x}_" for c in name
    )


def _with_schedule(drawing: Scene, bars: Sequence[Bar]) -> Scene:
    """Append a Gantt chart below a drawing."""
    lanes = list(dict.fromkeys(bar.lane for bar in bars))
    operations = dict.fromkeys(bar.operation for bar in sorted(bars, key=lambda bar: bar.start))
    fills = dict(zip(operations, cycle(("transfer", "general", "tokens:0.40", "paper"))))
    duration = max(bar.end for bar in bars)
    left = 60.0
    top = drawing.height + 2 * LANE
    scale = (drawing.width - left - 12) / duration
    title = f"One step with mean times: {quantity(duration, TIME, 3)}"
    items: list[Shape] = [Text(left, top - 8, title, NAME, start=True, fill="ink")]
    for k, (operation, fill) in enumerate(fills.items()):
        x = drawing.width - 90 * (len(fills) - k)
        items.append(Rectangle(x, top - 16, 9, 9, stroke="ink", fill=fill, line=0.5))
        items.append(Text(x + 13, top - 8, operation, NOTE, start=True, fill="note"))
    for k, lane in enumerate(lanes):
        items.append(Text(12, top + (k + 0.6) * LANE, lane, NOTE, start=True, fill="note"))
    for bar in bars:
        x = left + scale * bar.start
        y = top + LANE * lanes.index(bar.lane)
        length = scale * (bar.end - bar.start)
        items.append(
            Rectangle(x, y, length, LANE - 3, stroke="ink", fill=fills[bar.operation], line=0.5)
        )
        if bar.label and width(bar.label, NOTE) < length:
            items.append(Text(x + length / 2, y + 0.6 * LANE, bar.label, NOTE, fill="ink"))
    layers = (*drawing.layers, Group("legend", tuple(items)))
    return replace(drawing, height=top + LANE * (len(lanes) + 0.5), layers=layers)


def _with_legend(drawing: Scene, legend: Legend) -> Scene:
    """Append the overlay scales below a drawing."""
    top = drawing.height + 12
    left = 12.0
    step = 14.0
    items: list[Shape] = []
    for title, scale, last in (
        ("mean tokens", "tokens", legend.tokens),
        ("utilisation", "use", "100 %"),
    ):
        items += [
            Rectangle(left + k * step, top, step, 9, fill=f"{scale}:{k / 7:.2f}") for k in range(8)
        ]
        items += _scale(left, left + 8 * step, top, title, last)
        left += 8 * step + 32
    points = [
        (left, top + 4),
        (left + 8 * step, top + 4.5 - FLOW / 2),
        (left + 8 * step, top + 4.5 + FLOW / 2),
        (left, top + 5),
    ]
    items.append(Polygon(tuple(points), fill="ink"))
    items += _scale(left, left + 8 * step, top, "throughput", legend.throughput)
    left += 8 * step + 32
    items.append(Text(left, top + 8, legend.method, NOTE, start=True, fill="note"))
    wide = max(drawing.width, left + 90)
    return replace(
        drawing,
        width=wide,
        height=drawing.height + LEGEND,
        layers=(*drawing.layers, Group("legend", tuple(items))),
    )


def _scale(left: float, right: float, top: float, title: str, last: str) -> list[Shape]:
    below = top + 9 + LINE * NOTE
    ends = [
        Text(left, below, "0", NOTE, start=True, fill="note"),
        Text(right, below, last, NOTE, fill="note"),
    ]
    return [*ends, Text((left + right) / 2, below, title, NOTE, fill="note")]


# --- frames ---------------------------------------------------------------------------------------


def _frame(key: Frames, layout: Layout) -> Group:
    frame = key[-1]
    box = layout.frames[key]
    edge, background, text = FRAME_ROLES[frame.kind]
    x, y = layout.titles[key]
    items: list[Shape] = []
    if frame.kind is FrameKind.PLATE:  # a stacked outline indicates replication
        items.append(
            Rectangle(
                box.left + 3, box.top + 3, box.width, box.height, 8, stroke=edge, fill=background
            )
        )
    if frame.heat is not None:
        items.append(
            Rectangle(
                box.left,
                box.top,
                box.width,
                box.height,
                8,
                stroke=f"use:{frame.heat:.2f}",
                line=HALO,
                css="halo",
            )
        )
    items.append(
        Rectangle(
            box.left, box.top, box.width, box.height, 8, stroke=edge, fill=background, css="shape"
        )
    )
    lines = frame_title(frame)
    items += [
        Text(
            x,
            y + (k - (len(lines) - 1) / 2) * LINE * NOTE + ASCENT * NOTE,
            t,
            NOTE,
            fill=text,
            css="label",
        )
        for k, t in enumerate(lines)
    ]
    data = {"name": frame.title, "count": str(frame.count)}
    if frame.members:
        data["members"] = " ".join(dict.fromkeys(name for names in frame.members for name in names))
    return Group(f"frame {frame.kind}", tuple(items), data=data)


FRAME_ROLES: Final = {
    FrameKind.PLATE: ("plate", "paper", "note"),
    FrameKind.COMPONENT: ("component_edge", "component", "note"),
    FrameKind.LINK: ("link", "link_ground", "link"),
}


# --- nodes ----------------------------------------------------------------------------------------


def _place(node: Node, at: Point) -> Group:
    x, y = at
    items: list[Shape | Group] = [
        Circle(x, y, RADIUS, stroke="ink", fill=place_fill(node), css="shape")
    ]
    items.append(Group("tokens", tuple(_tokens(node.tokens, at))))
    items += _above(node.label, x, y - RADIUS, NAME)
    items += _below(node.notes, x, y + RADIUS)
    return _node(node, items, {"tokens": str(node.tokens)}, at)


def _tokens(n: int, at: Point) -> Iterator[Shape]:
    x, y = at
    if n > MAX_DOTS:
        yield Text(x, y + ASCENT * NAME, str(n), NAME, fill="ink")
        return
    rows = DOT_ROWS.get(n, ())
    for k, row in enumerate(rows):
        dy = (k - (len(rows) - 1) / 2) * (10 if len(rows) < 3 else 9)
        yield from (
            Circle(x + (j - (row - 1) / 2) * (12 if len(rows) < 3 else 16), y + dy, DOT, fill="ink")
            for j in range(row)
        )


def _glow(node: Node, at: Point) -> Iterator[Shape]:
    """Yield a transition's utilisation halo, which is drawn behind the arrowheads."""
    if node.look is not Look.PLACE and node.heat is not None:
        wide = box_width(node.look) + 2 * HALO
        yield Rectangle(
            at[0] - wide / 2,
            at[1] - HEIGHT / 2 - 1,
            wide,
            HEIGHT + 2,
            3,
            fill=f"use:{node.heat:.2f}",
            css="halo",
        )


def _transition(node: Node, at: Point) -> Group:
    x, y = at
    wide = box_width(node.look)
    top = y - HEIGHT / 2
    fill = "ink" if node.look in (Look.IMMEDIATE, Look.DETERMINISTIC) else node.look.value
    items: list[Shape | Group] = []
    items.append(Rectangle(x - wide / 2, top, wide, HEIGHT, stroke="ink", fill=fill, css="shape"))
    items += _above(node.label, x, top - GAP, NAME)
    items += _below(node.notes, x, top + HEIGHT + GAP)
    return _node(node, items, {"timing": node.look.value}, at)


def _node(
    node: Node, items: Sequence[Shape | Group], extra_data: dict[str, str], at: Point
) -> Group:
    data = {"name": node.name, "x": f"{at[0]:.2f}", "y": f"{at[1]:.2f}"} | extra_data
    if len(node.members) > 1:
        data["members"] = " ".join(node.members)
    title = "\n".join(filter(None, [node.full, node.details, node.doc]))
    return Group(node.kind, tuple(items), identity(node.kind, node.name), title, data)


def _above(text: str, x: float, bottom: float, size: float) -> list[Shape]:
    return [Text(x, bottom - (LINE / 2 - ASCENT) * size, text, size, fill="ink", css="label")]


def _below(lines: Sequence[str], x: float, top: float) -> list[Shape]:
    return [
        Text(x, top + (k + 0.5) * LINE * NOTE + ASCENT * NOTE, line, NOTE, fill="note", css="note")
        for k, line in enumerate(lines)
    ]


# --- arcs -----------------------------------------------------------------------------------------


def _arc(diagram: Diagram, line: Line, curve: Sequence[Point], label: Point | None) -> Group:
    thick = flow_width(line)
    heads, rest = _heads(line.kind, curve, max(1.0, thick / 2.2))
    items: list[Shape | Group] = [
        Spline(rest, stroke="ink", line=thick, dashed=line.kind is ArcKind.TEST, css="curve"),
        *heads,
    ]
    if label is not None:
        items.append(
            Text(label[0], label[1] + ASCENT * ARC, line.label, ARC, fill="ink", css="label")
        )
    place = diagram.nodes[line.place]
    transition = diagram.nodes[line.transition]
    data = {"place": place.name, "transition": transition.name}
    first, last = (transition, place) if line.kind is ArcKind.OUTPUT else (place, transition)
    title = f"{first.full} → {last.full}" + (f": {line.label}" if line.label else "")
    name = f"{transition.name}-{line.kind}-{place.name}" + (f"-{line.label}" if line.label else "")
    return Group(f"arc {line.kind}", tuple(items), identity("arc", name), title, data)


def arrow(curve: Sequence[Point]) -> tuple[tuple[Point, ...], list[Shape]]:
    """Return the trimmed curve and the head of a plain arrow."""
    heads, rest = _heads(ArcKind.INPUT, curve, 1.0)
    return rest, heads


def _heads(
    kind: ArcKind, curve: Sequence[Point], scale: float
) -> tuple[list[Shape], tuple[Point, ...]]:
    """Return an arc's head shapes and its trimmed curve."""
    if kind is ArcKind.INHIBITOR:
        rest = trim_spline(curve, 2 * RING)
        end = curve[-1]
        back = rest[-1]
        return [
            Circle((end[0] + back[0]) / 2, (end[1] + back[1]) / 2, RING, stroke="ink", fill="paper")
        ], rest
    heads: list[Shape] = []
    rest = tuple(curve)
    for _ in range(2 if kind is ArcKind.FLUSH else 1):
        end = rest[-1]
        rest = trim_spline(rest, HEAD * scale)
        heads.append(_head(rest[-1], end, HALF * scale))
    return heads, rest


def _head(back: Point, tip: Point, half: float) -> Shape:
    dx = tip[0] - back[0]
    dy = tip[1] - back[1]
    length = math.hypot(dx, dy) or 1.0
    nx = -dy / length * half
    ny = dx / length * half
    return Polygon(
        ((back[0] + nx, back[1] + ny), tip, (back[0] - nx, back[1] - ny)),
        stroke="ink",
        fill="ink",
        css="head",
    )


def trim_spline(curve: Sequence[Point], length: float) -> tuple[Point, ...]:
    """Shorten a spline by a straight-line distance, keeping a tenth of its last segment."""
    end = curve[-1]
    points = list(curve)
    while len(points) > 4 and math.dist(points[-4], end) < length:
        del points[-3:]
    low = 0.1
    high = 1.0
    for _ in range(20):
        t = (low + high) / 2
        low, high = (t, high) if math.dist(_split(points[-4:], t)[-1], end) > length else (low, t)
    return (*points[:-4], *_split(points[-4:], low))


def _split(piece: Sequence[Point], t: float) -> tuple[Point, Point, Point, Point]:
    """Return the part of a cubic Bézier curve from 0 to t, by de Casteljau's algorithm."""

    def between(a: Point, b: Point) -> Point:
        return a[0] + (b[0] - a[0]) * t, a[1] + (b[1] - a[1]) * t

    a, b, c, d = piece
    ab = between(a, b)
    bc = between(b, c)
    cd = between(c, d)
    abc = between(ab, bc)
    bcd = between(bc, cd)
    return a, ab, abc, between(abc, bcd)
