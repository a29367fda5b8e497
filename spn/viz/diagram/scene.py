"""Format-independent shapes of a diagram. Colours are roles in :mod:`spn.viz.theme`."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from spn.core.formatting import count
from spn.core.net.model import ArcKind
from spn.viz.diagram.dot import (
    ARC,
    BOLD,
    BOX_LENGTH,
    DOT_ROWS,
    FLOW,
    GAP,
    MAX_DOTS,
    NAME,
    NOTE,
    RADIUS,
    Frames,
    choose_ink,
    flow_width,
    frame_title,
    measure_shape,
    place_fill,
)
from spn.viz.diagram.labels import wrap_text
from spn.viz.diagram.layout import MARGIN, Box, Layout, Point
from spn.viz.diagram.metrics import LINE, width
from spn.viz.diagram.model import Diagram, Footnote, FrameKind, Legend, Line, Look, Node

HEAD: Final = 7.0  # length of an arrow's head
HALF: Final = 2.6  # half its width
RING: Final = 3.0  # radius of an inhibitor arc's circle
HALO: Final = 5.0  # width of the utilisation halo
FOOTNOTE_WIDTH: Final = 380.0  # to which footnotes may widen a narrow diagram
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
    italic: bool = False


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
    regions = tuple(_region(diagram, region, layout) for region in layout.regions)
    arcs = tuple(
        _arc(diagram, line, layout.curves[n], layout.labels.get(n))
        for n, line in enumerate(diagram.lines)
    )
    nodes = []
    glows: list[Shape] = []
    for n, node in enumerate(diagram.nodes):
        x, y = layout.centres[n]
        wide, high = measure_shape(node, is_arranged=bool(diagram.cycle))
        if diagram.cycle:
            wide = layout.widths[n]
        box = Box(x - wide / 2, y - high / 2, x + wide / 2, y + high / 2)
        nodes.append(_node(node, box, layout.texts[n] if diagram.cycle else None))
        glows += _glow(node, box)
    background = Group("frames", (*frames, *regions, *glows))
    layers = (background, Group("arcs", arcs), Group("nodes", tuple(nodes)))
    drawing = Scene(layout.width, layout.height, diagram.title, describe_diagram(diagram), layers)
    if diagram.footnotes:
        drawing = _with_footnotes(drawing, diagram.footnotes)
    return drawing if diagram.legend is None else _with_legend(drawing, diagram.legend)


def describe_diagram(diagram: Diagram) -> str:
    """Describe a diagram for screen readers."""
    places = sum(len(names) for n in diagram.nodes for names in n.places)
    transitions = sum(len(names) for n in diagram.nodes for names in n.transitions)
    lines = [diagram.doc] if diagram.doc else []
    lines.append(
        f"A stochastic Petri net of {count(places, 'place')} and "
        f"{count(transitions, 'transition')}."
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


def identity(kind: str, name: str) -> str:
    """Build an XML-safe ID, encoding special characters as ``_HEX_``."""
    return f"{kind}-" + "".join(
        c if c.isascii() and (c.isalnum() or c in ".-") else f"_{ord(c):x}_" for c in name
    )


def _with_footnotes(drawing: Scene, footnotes: Sequence[Footnote]) -> Scene:
    """Append the footnotes, with as many in a line as fit."""
    room = max(drawing.width, FOOTNOTE_WIDTH) - 2 * MARGIN
    right = drawing.width
    x = 0.0
    y = drawing.height + NOTE
    items = []
    for footnote in footnotes:
        colour = "added" if footnote.is_added else "note"
        for line in wrap_text(footnote.text, int(room / width("x", NOTE))):
            length = width(line, NOTE)
            if x and x + length > room:
                x = 0.0
                y += 1.4 * NOTE
            items.append(Text(MARGIN + x, y, line, NOTE, start=True, fill=colour))
            right = max(right, x + length + 2 * MARGIN)
            x += length + 3 * NOTE
    layers = (*drawing.layers, Group("footnotes", tuple(items)))
    return replace(drawing, width=right, height=y + MARGIN, layers=layers)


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
    wide = max(drawing.width, left + width(legend.method, NOTE) + MARGIN)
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
                box.left + 3,
                box.top + 3,
                box.width,
                box.height,
                8,
                stroke=edge,
                fill=background,
                css="shadow",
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
    data = {"name": frame.title}
    if frame.members:
        data["members"] = " ".join(dict.fromkeys(name for names in frame.members for name in names))
    return Group(f"frame {frame.kind}", tuple(items), data=data)


def _region(diagram: Diagram, region: tuple[int, ...], layout: Layout) -> Group:
    """Draw the dashed border around the nodes that a transition resets."""
    box = layout.regions[region]
    ink = choose_ink(next(line for line in diagram.lines if line.region == region))
    border = Rectangle(box.left, box.top, box.width, box.height, 6, stroke=ink, dashed=True)
    names = " ".join(diagram.nodes[n].name for n in region)
    return Group("frame region", (replace(border, css="shape"),), data={"nodes": names})


FRAME_ROLES: Final = {
    FrameKind.PLATE: ("plate", "paper", "note"),
    FrameKind.COMPONENT: ("component_edge", "component", "note"),
    FrameKind.LINK: ("link", "link_ground", "link"),
}


# --- nodes ----------------------------------------------------------------------------------------


def _node(node: Node, box: Box, beside: Point | None) -> Group:
    """Draw a node. Its text is above and below it, unless an overview puts that `beside` it."""
    x, y = box.centre
    ink = choose_ink(node)
    thick = BOLD if node.is_added else 1.0
    data = {"name": node.name, "x": f"{x:.2f}", "y": f"{y:.2f}"}
    items: list[Shape | Group] = []
    if node.look is Look.PLACE:
        fill = place_fill(node)
        items.append(Circle(x, y, box.width / 2, stroke=ink, fill=fill, line=thick, css="shape"))
        items.append(Group("tokens", tuple(_tokens(node, box))))
        data["tokens"] = str(node.tokens)
    else:
        fills = {Look.IMMEDIATE: ink, Look.DETERMINISTIC: "ink"}
        if beside:  # These are the background of a text.
            fills |= {Look.GENERAL: "box", Look.DETERMINISTIC: "note"}
        fill = fills.get(node.look, node.look.value)
        shape = Rectangle(box.left, box.top, box.width, box.height, 5 if node.is_closed else 0)
        items.append(replace(shape, stroke=ink, fill=fill, line=thick, css="shape"))
        data["timing"] = node.look.value
    items += _label_node(node, box, beside)
    if len(node.members) > 1:
        data["members"] = " ".join(node.members)
    title = "\n".join(filter(None, [node.full, node.details, node.doc]))
    return Group(node.kind, tuple(items), identity(node.kind, node.name), title, data)


def _label_node(node: Node, box: Box, beside: Point | None) -> Iterator[Text]:
    x, y = box.centre
    ink = choose_ink(node)
    if beside is None:
        gap = 0 if node.look is Look.PLACE else GAP
        yield from _stack([node.label], (x, box.top - gap - LINE * NAME), NAME, ink, "label")
        yield from _stack(node.notes, (x, box.bottom + gap), NOTE, "note", "note")
        return
    if not node.is_box:
        yield from _stack([node.label], beside, NAME, ink, "label")
        beside = beside[0], beside[1] + LINE * NAME
    else:
        names = wrap_text(node.label, BOX_LENGTH)
        colour = "paper" if node.look is Look.DETERMINISTIC else "ink"
        top = y - LINE * (NAME * len(names) + NOTE * len(node.caption)) / 2
        yield from _stack(names, (x, top), NAME, colour, "name")
        caption = _stack(node.caption, (x, top + LINE * NAME * len(names)), NOTE, colour, "caption")
        yield from (replace(text, italic=True) for text in caption)
    for text in _stack(node.notes, beside, NOTE, "note", "label"):
        yield replace(text, fill="added") if text.text in node.added_notes else text


def _stack(lines: Sequence[str], top: Point, size: float, colour: str, css: str) -> Iterator[Text]:
    """Centre lines of text below a point."""
    x, y = top
    for k, line in enumerate(lines):
        yield Text(x, y + ((k + 0.5) * LINE + ASCENT) * size, line, size, fill=colour, css=css)


def _tokens(node: Node, box: Box) -> Iterator[Shape]:
    x, y = box.centre
    ink = choose_ink(node)
    if node.marking or node.tokens > MAX_DOTS:
        text = node.marking or str(node.tokens)
        size = min(NAME, (box.width - 4) / width(text, 1))
        yield Text(x, y + ASCENT * size, text, size, fill=ink)
        return
    scale = box.width / (2 * RADIUS) if node.tokens > 1 else 1.0
    rows = DOT_ROWS.get(node.tokens, ())
    across, down = (12, 10) if len(rows) < 3 else (16, 9)
    for k, row in enumerate(rows):
        for j in range(row):
            dx = (j - (row - 1) / 2) * across
            dy = (k - (len(rows) - 1) / 2) * down
            yield Circle(x + scale * dx, y + scale * dy, scale * DOT, fill=ink)


def _glow(node: Node, box: Box) -> Iterator[Shape]:
    """Yield a transition's utilisation halo, which is drawn behind the arrowheads."""
    if node.look is not Look.PLACE and node.heat is not None:
        area = box.grow(HALO - 1.5)
        halo = Rectangle(area.left, area.top, area.width, area.height, HALO)
        yield replace(halo, fill=f"use:{node.heat:.2f}", css="halo")


# --- arcs -----------------------------------------------------------------------------------------


def _arc(diagram: Diagram, line: Line, curve: Sequence[Point], label: Point | None) -> Group:
    thick = flow_width(line)
    ink = choose_ink(line)
    heads, rest = _heads(line.kind, curve, max(1.0, thick / 2.2), ink)
    items: list[Shape | Group] = [
        Spline(rest, stroke=ink, line=thick, dashed=line.kind is ArcKind.TEST, css="curve"),
        *heads,
    ]
    if label is not None:
        size = NOTE if diagram.cycle else ARC
        texts = line.label.splitlines()
        items += _stack(
            texts, (label[0], label[1] - LINE * size * len(texts) / 2), size, ink, "label"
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
    heads, rest = _heads(ArcKind.INPUT, curve, 1.0, "ink")
    return rest, heads


def _heads(
    kind: ArcKind, curve: Sequence[Point], scale: float, ink: str
) -> tuple[list[Shape], tuple[Point, ...]]:
    """Return an arc's head shapes and its trimmed curve."""
    if kind is ArcKind.INHIBITOR:
        rest = trim_spline(curve, 2 * RING)
        end = curve[-1]
        back = rest[-1]
        return [
            Circle((end[0] + back[0]) / 2, (end[1] + back[1]) / 2, RING, stroke=ink, fill="paper")
        ], rest
    heads: list[Shape] = []
    rest = tuple(curve)
    for _ in range(2 if kind is ArcKind.FLUSH else 1):
        end = rest[-1]
        rest = trim_spline(rest, HEAD * scale)
        heads.append(_head(rest[-1], end, HALF * scale, ink))
    return heads, rest


def _head(back: Point, tip: Point, half: float, ink: str) -> Shape:
    dx = tip[0] - back[0]
    dy = tip[1] - back[1]
    length = math.hypot(dx, dy) or 1.0
    nx = -dy / length * half
    ny = dx / length * half
    return Polygon(
        ((back[0] + nx, back[1] + ny), tip, (back[0] - nx, back[1] - ny)),
        stroke=ink,
        fill=ink,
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
