"""Texts where they can be read: not over another text or a node, and struck out by no arc or
frame's edge if there is a place for it.

A layout keeps room for every text, so what is left are arcs on their way past. A text that one
crosses moves to the best of a few places beside its own, the nearest first.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final, Literal

import numpy as np

from spn.statespace.space import Bools, Floats, Ints
from spn.viz.diagram.layout import Box, Point
from spn.viz.diagram.metrics import ROOM, width
from spn.viz.diagram.scene import Circle, Group, Polygon, Rectangle, Scene, Shape, Spline, Text

ASCENDER: Final = 0.72  # of capitals and most small letters, in sizes
DESCENDER: Final = 0.16
CHORD: Final = 48.0  # the longest piece that curves are tested in
FLAT: Final = 0.4  # how far a piece may be from its curve
LINE: Final = 0.25  # half the width of what a line of no width is taken for, so that it has an area

Kind = Literal["text", "node", "edge", "arc"]
_COST: Final[dict[Kind, float]] = {"text": 20.0, "node": 20.0, "edge": 4.0, "arc": 3.0}
_DISTANCE: Final = 0.02  # cost of a point away from the own place: many arcs are worth 30 points


@dataclass(frozen=True, slots=True)
class Clash:
    """``text`` meets something of a ``kind``; ``other`` is the text or the title of that."""

    text: str
    kind: Kind
    other: str


@dataclass(slots=True, eq=False)
class _Block:
    """Lines of text that move together."""

    texts: list[Text]
    group: Group
    box: Floats
    moved: Point = (0.0, 0.0)


@dataclass(frozen=True, slots=True)
class _Pieces:
    """What texts may meet, in small pieces, a column each: the rectangle round it (left, top,
    right, bottom), from where to where a line runs in it (a point for what is no line), the radius
    of a disc that fills it (else infinite), and the index of the thing it is of.
    """

    boxes: Floats
    chords: Floats
    radii: Floats
    owners: Ints

    def some(self, kept: Ints) -> _Pieces:
        return _Pieces(
            self.boxes[:, kept], self.chords[:, kept], self.radii[kept], self.owners[kept]
        )


@dataclass(frozen=True, slots=True)
class _Space:
    """A drawing as texts see it. ``pieces`` begin one after the other along the longer side of the
    drawing (``axis``), none longer than ``longest``. ``things`` are what they belong to, kind and
    name; ``own`` is for each block the arc that it belongs to, or -1.
    """

    axis: int
    longest: float
    pieces: _Pieces
    things: tuple[tuple[Kind, str], ...]
    blocks: tuple[_Block, ...]
    own: Ints
    texts: Floats

    def met(self, block: int, places: Floats) -> tuple[Ints, Ints]:
        """What lies under a text of a block in each of some places (columns), as pairs: indices of
        places and of things, those of other blocks counted on from the last thing.
        """
        region = np.concatenate([places[:2].min(axis=1), places[2:].max(axis=1)])
        first, last = np.searchsorted(
            self.pieces.boxes[self.axis], (region[self.axis] - self.longest, region[self.axis + 2])
        )
        pieces = first + np.flatnonzero(_meet(region, self.pieces.boxes[:, first:last]))
        others = np.flatnonzero(_meet(region, self.texts))
        others = others[others != block]
        if not len(pieces) + len(others):
            return pieces, pieces
        near = self.pieces.some(pieces)
        place, piece = np.nonzero(_meet(places[:, :, None], near.boxes[:, None]))
        found = near.some(piece)
        kept = _under(found, places[:, place]) & (found.owners != self.own[block])
        over, text = np.nonzero(_meet(places[:, :, None], self.texts[:, None, others]))
        return np.concatenate([place[kept], over]), np.concatenate(
            [found.owners[kept], len(self.things) + others[text]]
        )

    def name(self, thing: int) -> tuple[Kind, str]:
        """The kind of a thing, and what it is called."""
        n = thing - len(self.things)
        return self.things[thing] if n < 0 else ("text", self.blocks[n].texts[0].text)


def settled(scene: Scene) -> Scene:
    """The drawing with its texts moved to where they can be read."""
    space = _surveyed(scene)
    costs = np.array(
        [_COST[kind] for kind, _ in space.things] + [_COST["text"]] * len(space.blocks)
    )
    crowded = [n for n in range(len(space.blocks)) if _settle(space, n, costs)]
    for n in crowded:  # now that it is known where the others went
        _settle(space, n, costs)
    moved = {
        id(text): block.moved
        for block in space.blocks
        for text in block.texts
        if block.moved != (0.0, 0.0)
    }
    return (
        replace(scene, layers=tuple(_shifted(layer, moved) for layer in scene.layers))
        if moved
        else scene
    )


def clashes(scene: Scene) -> list[Clash]:
    """Every text and what it lies on."""
    space = _surveyed(scene)
    found: dict[Clash, None] = {}
    for n, block in enumerate(space.blocks):
        lines, things = space.met(n, np.array([_edges(text_box(t)) for t in block.texts]).T)
        for line, thing in zip(lines.tolist(), things.tolist(), strict=True):
            found[Clash(block.texts[line].text, *space.name(thing))] = None
    return list(found)


# --- finding places -------------------------------------------------------------------------------


def _settle(space: _Space, n: int, costs: Floats) -> bool:
    """Leave a text where it is if it lies on nothing, else find the best place for it; whether it
    had to.
    """
    block = space.blocks[n]
    if not len(space.met(n, space.texts[:, n : n + 1])[0]):
        return False
    offsets = np.array([(0.0, 0.0), *_places(block)]).T
    places = block.box[:, None] + np.tile(offsets, (2, 1))
    place, thing = space.met(n, places)
    pairs = np.unique(place * len(costs) + thing)
    cost = np.bincount(
        pairs // len(costs), costs[pairs % len(costs)], offsets.shape[1]
    ) + _DISTANCE * np.hypot(*offsets)
    best = int(np.argmin(cost))
    space.texts[:, n], block.moved = (
        places[:, best],
        (float(offsets[0, best]), float(offsets[1, best])),
    )
    return True


def _places(block: _Block) -> Iterator[Point]:
    """Other places: along the side where the text is, round the corners of its node, and on the
    other side of a place.
    """
    left, top, right, bottom = block.box.tolist()
    half = (right - left) / 2
    kind = block.group.css.split()[0]
    if kind == "frame":
        frame = next(s for s in block.group.items if isinstance(s, Rectangle) and s.css == "shape")
        room = frame.x + frame.width - 6 - right
        yield from ((room * k / 6, 0.0) for k in range(1, 7) if room > 0)
    elif kind == "arc":
        yield from (
            (dx, dy) for dy in (0.0, -5.0, 5.0, -10.0, 10.0) for dx in (0.0, -6.0, 6.0, -12.0, 12.0)
        )
    else:
        above = block.texts[0].css == "label"
        yield from ((dx * half, 0.0) for dx in (-0.4, 0.4, -0.8, 0.8, -1.15, 1.15))
        yield from (
            (side * (half + 13), dy if above else -dy) for dy in (3.0, 8.0) for side in (-1, 1)
        )
        if (
            above
            and kind == "place"
            and not any(isinstance(s, Text) and s.css == "note" for s in block.group.items)
        ):
            other = (
                next(2 * s.r for s in block.group.items if isinstance(s, Circle))
                + (bottom - top)
                + 4
            )
            yield from ((dx * half, other) for dx in (0.0, -0.4, 0.4, -0.8, 0.8, -1.15, 1.15))
            yield from ((side * (half + 13), other - 3) for side in (-1, 1))


def _shifted(group: Group, moved: dict[int, Point]) -> Group:
    def item(shape: Shape | Group) -> Shape | Group:
        if isinstance(shape, Group):
            return _shifted(shape, moved)
        dx, dy = moved.get(id(shape), (0.0, 0.0))
        return (
            replace(shape, x=shape.x + dx, y=shape.y + dy)
            if isinstance(shape, Text) and (dx or dy)
            else shape
        )

    return replace(group, items=tuple(item(s) for s in group.items))


# --- what there is --------------------------------------------------------------------------------


def _surveyed(scene: Scene) -> _Space:
    things: list[tuple[Kind, str]] = []
    blocks: list[_Block] = []
    own: list[int] = []
    solids: list[tuple[float, ...]] = []  # left, top, right, bottom, radius, thing
    lines: list[tuple[int, Sequence[Point]]] = []
    for group in _groups(scene.layers):
        shapes = [s for s in group.items if not isinstance(s, Group | Text)]
        kind = _kind(group)
        for shape in shapes:
            lines += ((len(things), curve) for curve in _lines(shape, kind))
            solids += ((*_edges(box), radius, len(things)) for box, radius in _solids(shape, kind))
        for css in ("label", "note"):
            texts = [s for s in group.items if isinstance(s, Text) and s.css == css and s.text]
            if texts:
                blocks.append(
                    _Block(
                        texts, group, np.array(_edges(_surrounding([text_box(t) for t in texts])))
                    )
                )
                own.append(len(things) if kind == "arc" else -1)
        things.append((kind, group.title or group.data.get("name", "")))
    axis = int(scene.height > scene.width)
    pieces = _pieces(solids, lines)
    pieces = pieces.some(np.argsort(pieces.boxes[axis], kind="stable"))
    longest = float((pieces.boxes[axis + 2] - pieces.boxes[axis]).max(initial=0.0))
    boxes = np.array([b.box for b in blocks]).reshape(-1, 4).T.copy()
    return _Space(
        axis, longest, pieces, tuple(things), tuple(blocks), np.array(own, dtype=np.int64), boxes
    )


def _groups(items: Iterable[Shape | Group]) -> Iterator[Group]:
    for item in items:
        if isinstance(item, Group):
            yield item
            yield from _groups(item.items)


def _kind(group: Group) -> Kind:
    """What the shapes of a group are to a text."""
    css = group.css.split()
    return "edge" if "frame" in css else "arc" if "arc" in css else "node"


def _lines(shape: Shape, kind: Kind) -> Iterator[Sequence[Point]]:
    """The cubic splines that a shape is drawn with, if a text is struck out by them: arcs and the
    edges of frames.
    """
    match shape:
        case Spline(points=points):
            yield points
        case Rectangle(css="shape", x=x, y=y, width=wide, height=high) if kind == "edge":
            corners = ((x, y), (x + wide, y), (x + wide, y + high), (x, y + high), (x, y))
            yield from ((a, a, b, b) for a, b in itertools.pairwise(corners))


def _solids(shape: Shape, kind: Kind) -> Iterator[tuple[Box, float]]:
    """The rectangle that a shape fills, with the radius of a disc."""
    match shape:
        case Polygon(points=points):
            xs, ys = [x for x, _ in points], [y for _, y in points]
            yield Box(min(xs) - LINE, min(ys) - LINE, max(xs) + LINE, max(ys) + LINE), math.inf
        case Circle(x=x, y=y, r=r, css="shape"):
            yield Box(x - r, y - r, x + r, y + r), r
        case Rectangle(css="shape", x=x, y=y, width=wide, height=high) if kind != "edge":
            yield Box(x, y, x + wide, y + high), math.inf


def _pieces(
    solids: Sequence[tuple[float, ...]], lines: Sequence[tuple[int, Sequence[Point]]]
) -> _Pieces:
    solid = np.array(solids, dtype=float).reshape(-1, 6).T
    chords, owners = _chords(lines)
    return _Pieces(
        np.concatenate(
            [
                solid[:4],
                [
                    *(np.minimum(chords[:2], chords[2:]) - LINE),
                    *(np.maximum(chords[:2], chords[2:]) + LINE),
                ],
            ],
            axis=1,
        ),
        np.concatenate([np.zeros((4, solid.shape[1])), chords], axis=1),
        np.concatenate([solid[4], np.full(len(owners), np.inf)]),
        np.concatenate([solid[5].astype(np.int64), owners]),
    )


def _chords(lines: Sequence[tuple[int, Sequence[Point]]]) -> tuple[Floats, Ints]:
    """Cubic splines as chains of chords, close enough for texts: where each begins and ends
    (columns), and whose it is.
    """
    pieces = [
        (thing, curve[n : n + 4]) for thing, curve in lines for n in range(0, len(curve) - 1, 3)
    ]
    owner = np.array([thing for thing, _ in pieces], dtype=np.int64)
    # x and y, the four points, the pieces
    points = np.array([piece for _, piece in pieces], dtype=float).reshape(-1, 4, 2).T
    # a chord of a cubic is off by at most 3/4 of it, over the steps squared
    bend = np.hypot(*np.diff(points, n=2, axis=1)).max(axis=0)
    length = np.hypot(*np.diff(points, axis=1)).sum(axis=0)
    steps = np.maximum(1, np.ceil(np.maximum(length / CHORD, np.sqrt(0.75 * bend / FLAT)))).astype(
        np.int64
    )
    piece = np.repeat(np.arange(len(owner)), steps)
    step = np.arange(len(piece)) - np.repeat(np.cumsum(steps) - steps, steps)
    return np.concatenate(
        [_at(points[:, :, piece], (step + k) / steps[piece]) for k in (0, 1)]
    ), owner[piece]


def _at(points: Floats, t: Floats) -> Floats:
    """The point of each Bézier curve at its t."""
    a, b, c, d = points.swapaxes(0, 1)
    return np.asarray(
        (1 - t) ** 3 * a + 3 * t * (1 - t) ** 2 * b + 3 * t * t * (1 - t) * c + t**3 * d
    )


# --- geometry -------------------------------------------------------------------------------------


def text_box(text: Text) -> Box:
    """The rectangle that holds the letters."""
    wide = width(text.text, text.size) / ROOM
    left = text.x if text.start else text.x - wide / 2
    return Box(left, text.y - ASCENDER * text.size, left + wide, text.y + DESCENDER * text.size)


def _surrounding(boxes: Sequence[Box]) -> Box:
    return Box(
        min(b.left for b in boxes),
        min(b.top for b in boxes),
        max(b.right for b in boxes),
        max(b.bottom for b in boxes),
    )


def _edges(box: Box) -> tuple[float, float, float, float]:
    return box.left, box.top, box.right, box.bottom


def _meet(a: Floats, b: Floats) -> Bools:
    """Whether rectangles overlap; a side of length 0 is a line."""
    return np.asarray((a[0] < b[2]) & (b[0] < a[2]) & (a[1] < b[3]) & (b[1] < a[3]))


def _under(pieces: _Pieces, texts: Floats) -> Bools:
    """Whether each piece lies under the text whose rectangle its own one meets: a line does unless
    all corners are on one side of it, a disc where its middle is less than its radius away.
    """
    x0, y0, x1, y1 = pieces.chords
    left, top, right, bottom = texts
    a, b, c, d = (
        (x1 - x0) * (y - y0) - (y1 - y0) * (x - x0) for x in (left, right) for y in (top, bottom)
    )
    crossed = (np.minimum(np.minimum(a, b), np.minimum(c, d)) <= 0) & (
        np.maximum(np.maximum(a, b), np.maximum(c, d)) >= 0
    )
    x, y = (pieces.boxes[:2] + pieces.boxes[2:]) / 2
    away = np.hypot(
        np.maximum(0.0, np.maximum(left - x, x - right)),
        np.maximum(0.0, np.maximum(top - y, y - bottom)),
    )
    return np.asarray(crossed & (away < pieces.radii))
