"""Label placement that avoids nodes, arcs, frame borders and other labels.

Graphviz reserves space for labels, but arcs may still cross them. `place_labels` therefore moves
each obstructed label to the cheapest of some positions near its owner. A position costs a fixed
amount for each *obstacle* that it touches, and a little for its distance. For example, a label that
an arc crosses costs 3 where it is. A free position 30 points away costs 0.6, so the label moves.
A reader takes a text beside an arc for its label, so the label of an arc also moves if it is near
another arc or far from its own. Likewise, a node's label moves if another node is about as near.

The lines of one label form a *block*, which moves as a whole. The search is greedy: blocks are placed
one after another, and those that were obstructed get a second turn, in which they may also push
other blocks aside. Some overlaps may remain, and `find_overlaps` lists them, so that the caller can
try another layout.

Read the file in this order:

1. `_index_scene` cuts the obstacles into *pieces* of simple shape: rectangles, discs, and *chords*,
   the straight segments that approximate a curve.
2. `_candidate_offsets` lists the positions to which a block may move.
3. `_SpatialIndex.collisions` tests all these positions at once. It compares bounding boxes first, and
   tests only the remaining pairs exactly.
4. `_place_block` adds up the costs, and chooses.

Lengths are in points, and y grows downwards. An array of n boxes has shape (4, n), with the rows left,
top, right and bottom.
"""

import itertools
import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final, Literal

import numpy as np

from spn.core.arrays import Flags, Floats, Ints, number_within_groups
from spn.core.figure import Point
from spn.core.grouping import group_pairs
from spn.core.immutable import immutable
from spn.viz.diagram.layout import Box, enclose, split_curve
from spn.viz.diagram.metrics import WIDTH_MARGIN, text_width
from spn.viz.diagram.scene import Circle, Polygon, Rectangle, Scene, Shape, ShapeGroup, Spline, Text

# How far a text extends above and below its baseline, relative to the font size.
ASCENDER: Final = 0.72
DESCENDER: Final = 0.16
# Short chords have small bounding boxes, so that few of them need an exact test.
MAX_CHORD: Final = 48.0
MAX_DEVIATION: Final = 0.4  # of a chord from its curve; well below PADDING
LINE_PADDING: Final = 0.25  # gives the box of a horizontal or vertical line an area
PADDING: Final = 1.6  # kept free around a label, so that nothing seems to touch it

Kind = Literal["text", "node", "edge", "arc"]  # of an obstacle; "edge" is the border of a frame
# A label over text or a node is unreadable, whereas a thin line through it is only untidy.
_COST: Final[dict[Kind, float]] = {"text": 20.0, "node": 20.0, "edge": 4.0, "arc": 3.0}
NEAR: Final = 6.0  # distance from an arc within which a text seems to be its label
LEAD: Final = 2 * NEAR  # by which a label should be nearer to its own node than to any other
_COST_OF_DOUBT: Final = 2.0  # for each arc that a text wrongly seems to label, or not to label
_COST_OF_MISLEADING: Final = 10.0  # for a node's label that is nearer to another node
_COST_OF_PUSHING: Final = 1.0  # another label aside
_COST_PER_POINT: Final = 0.02  # of displacement; avoiding an arc is worth a move of 150 points


@immutable()
class Overlap:
    """An overlap between the label ``text`` and an obstacle named ``other``."""

    text: str
    kind: Kind
    other: str


@dataclass(slots=True, eq=False)
class _Block:
    """Lines of text that move together, and the `group` of shapes that they label.

    `owner` is the number of that group as an obstacle. `box` is the padded box at the original
    position.
    """

    texts: list[Text]
    group: ShapeGroup
    owner: int
    box: Box


@immutable()
class _Pieces:
    """Obstacle fragments, one per column.

    Each has a bounding box (left, top, right, bottom), a chord (a point for solid shapes), a radius
    (zero unless it is a disc) and the index of its obstacle.
    """

    boxes: Floats
    chords: Floats
    radii: Floats
    owners: Ints

    def select(self, selected: Ints | Sequence[int]) -> _Pieces:
        """Return the pieces with the given indices, in that order."""
        arrays = self.boxes, self.chords, self.radii, self.owners
        return _Pieces(*(array[..., selected] for array in arrays))


@immutable()
class _SpatialIndex:
    """The obstacles and labels of a scene, arranged to find those near a box quickly.

    ``pieces`` are sorted along the drawing's longer ``axis`` (0 for x, 1 for y), and extend at most
    ``longest`` along it. A binary search thus finds all that can reach a box. ``obstacles`` has the
    kind and name of each owner of pieces. ``texts`` has the current box of each block, and changes
    as they move. ``nodes`` has the indices of the pieces of each place and transition.
    """

    axis: int
    longest: float
    pieces: _Pieces
    obstacles: tuple[tuple[Kind, str], ...]
    blocks: tuple[_Block, ...]
    texts: Floats
    nodes: Mapping[int, list[int]]

    def find_pieces(self, region: Floats) -> Ints:
        """Return the indices of the pieces whose boxes overlap a box."""
        first, last = np.searchsorted(
            self.pieces.boxes[self.axis], (region[self.axis] - self.longest, region[self.axis + 2])
        )
        return int(first) + np.flatnonzero(_boxes_overlap(region, self.pieces.boxes[:, first:last]))

    def collisions(self, block: int, positions: Floats) -> tuple[Ints, Ints]:
        """Return the (position, obstacle) index pairs that collide for a label block.

        `positions` has shape (4, n). Other blocks count as obstacles and are numbered after the
        fixed ones. A pair occurs once for each piece of the obstacle that is hit.
        """
        region = _enclose_all(positions)
        pieces = self.find_pieces(region)
        others = np.flatnonzero(_boxes_overlap(region, self.texts))
        others = others[others != block]
        if not len(pieces) + len(others):
            return pieces, pieces
        near = self.pieces.select(pieces)
        position, piece = np.nonzero(_boxes_overlap(positions[:, :, None], near.boxes[:, None]))
        candidates = near.select(piece)
        selected = _intersects_text(candidates, positions[:, position])
        over, text = np.nonzero(_boxes_overlap(positions[:, :, None], self.texts[:, None, others]))
        return np.concatenate([position[selected], over]), np.concatenate(
            [candidates.owners[selected], len(self.obstacles) + others[text]]
        )

    def list_touched(self, block: int) -> list[int]:
        """Return the obstacles that a block touches where it now is."""
        return sorted(set(self.collisions(block, self.texts[:, [block]])[1].tolist()))

    def name(self, obstacle: int) -> tuple[Kind, str]:
        """Return an obstacle's kind and name."""
        n = obstacle - len(self.obstacles)
        return self.obstacles[obstacle] if n < 0 else ("text", self.blocks[n].texts[0].text)


def place_labels(scene: Scene) -> Scene:
    """Return the scene with obstructed labels moved."""
    index = _index_scene(scene)
    costs = np.array(
        [_COST[kind] for kind, _ in index.obstacles] + [_COST["text"]] * len(index.blocks)
    )
    crowded = [n for n in range(len(index.blocks)) if _place_block(index, n, costs, scene)]
    for n in crowded:  # second pass, after the other labels have moved
        _place_block(index, n, costs, scene)
        if index.list_touched(n):
            _push_others_aside(index, n, costs, scene)
    moved = {
        id(text): (left - block.box.left, top - block.box.top)
        for block, (left, top) in zip(index.blocks, index.texts[:2].T.tolist(), strict=True)
        for text in block.texts
        if (left, top) != block.box[:2]
    }
    if not moved:
        return scene
    return replace(scene, layers=tuple(_apply_offsets(layer, moved) for layer in scene.layers))


def find_overlaps(scene: Scene) -> list[Overlap]:
    """List all overlaps that involve a label."""
    index = _index_scene(scene)
    overlaps: dict[Overlap, None] = {}
    for n, block in enumerate(index.blocks):
        lines, obstacles = index.collisions(n, np.array([text_box(t) for t in block.texts]).T)
        for line, obstacle in zip(lines.tolist(), obstacles.tolist(), strict=True):
            overlaps[Overlap(block.texts[line].text, *index.name(obstacle))] = None
    return list(overlaps)


# --- moving labels --------------------------------------------------------------------------------


def _place_block(index: _SpatialIndex, n: int, costs: Floats, scene: Scene) -> bool:
    """Move block `n` to its best position if it is obstructed, and return whether it was.

    `costs` has the cost of touching each obstacle. The original position is the first candidate,
    and positions that reach outside the scene are excluded.
    """
    block = index.blocks[n]
    is_on_arc = _classify_group(block.group) == "arc"
    current = index.texts[:, [n]]
    is_doubtful = (
        _count_doubts(index, n, current) if is_on_arc else _find_lead(index, n, current)[0] < 0
    )
    if not is_doubtful[0] and not index.list_touched(n):
        return False
    offsets = np.array([(0.0, 0.0), *_candidate_offsets(block)]).T
    positions = np.array(block.box)[:, None] + np.tile(offsets, (2, 1))
    position, obstacle = index.collisions(n, positions)
    # Each pair is encoded as one number, so that an arc counts once however many chords are hit.
    pairs = np.unique(position * len(costs) + obstacle)
    cost = np.bincount(
        pairs // len(costs), costs[pairs % len(costs)], offsets.shape[1]
    ) + _COST_PER_POINT * np.hypot(*offsets)
    if is_on_arc or block.texts[0].css == "note":
        cost += _COST_OF_DOUBT * _count_doubts(index, n, positions)
    if is_on_arc:  # A label that has to move anyway should also leave a crossing well behind.
        cost += _COST_OF_DOUBT / 2 * _count_doubts(index, n, positions, 2 * NEAR)
    else:
        lead, gap = _find_lead(index, n, positions)
        cost += _COST_OF_MISLEADING * (lead < 0) + _COST_OF_DOUBT * np.clip(1 - lead / LEAD, 0, 1)
        # A label that leaves its node to avoid an arc is no clearer for that.
        cost += _COST_OF_DOUBT * np.maximum(0, gap / NEAR - 1)
    left, top, right, bottom = positions
    clipped = (left < 0) | (top < 0) | (right > scene.width) | (bottom > scene.height)
    best = int(np.argmin(np.where(clipped, np.inf, cost)))
    index.texts[:, n] = positions[:, best]
    return True


def _push_others_aside(index: _SpatialIndex, n: int, costs: Floats, scene: Scene) -> None:
    """Give block `n` the position of other blocks, provided that all of them are then free."""
    before = index.texts.copy()
    fixed = len(index.obstacles)
    pushing = costs.copy()
    pushing[fixed:] = _COST_OF_PUSHING
    _place_block(index, n, pushing, scene)
    pushed = [obstacle - fixed for obstacle in index.list_touched(n) if obstacle >= fixed]
    for other in pushed:
        _place_block(index, other, costs, scene)
    if any(map(index.list_touched, [n, *pushed])):
        index.texts[:] = before


def _count_doubts(index: _SpatialIndex, n: int, positions: Floats, near: float = NEAR) -> Ints:
    """Count at each position the other arcs that are near block `n`, and its own if that is not."""
    # A label along an arc is taken for that arc's label from further away than one that points at it.
    margins = near * np.array([[-1], [-1.5], [1], [1.5]])
    position, obstacle = index.collisions(n, positions + margins)
    owner = index.blocks[n].owner
    doubts = np.zeros(positions.shape[1], dtype=np.int64)
    for other in {owner, *obstacle.tolist()}:
        if index.name(other)[0] == "arc":
            is_near = np.zeros(len(doubts), dtype=bool)
            is_near[position[obstacle == other]] = True
            doubts += ~is_near if other == owner else is_near
    return doubts


def _find_lead(index: _SpatialIndex, n: int, positions: Floats) -> tuple[Floats, Floats]:
    """Return at each position how much nearer block `n` is to its own node than to any other, up to
    LEAD, and its distance from its own node.

    A long label can touch its node with one end while most of it lies above the next node, so the
    distances for the lead are taken both from its edge and from its middle.
    """
    owner = index.blocks[n].owner
    if owner not in index.nodes:  # the title of a frame
        return np.full(positions.shape[1], LEAD), np.zeros(positions.shape[1])
    middles = np.tile((positions[:2] + positions[2:]) / 2, (2, 1))
    texts = np.stack([positions, middles], axis=1)[..., None]

    def measure(pieces: Sequence[int]) -> Floats:
        return np.asarray(_measure_gaps(index.pieces.select(pieces), texts).min(axis=2))

    gaps = measure(index.nodes[owner])
    # Nodes that are further away than this cannot reduce the lead.
    reach = gaps.max(initial=0) + LEAD
    near = index.find_pieces(_enclose_all(positions) + reach * np.array([-1, -1, 1, 1]))
    rivals = set(index.pieces.owners[near].tolist()) - {owner}
    pieces = [piece for rival in rivals for piece in index.nodes.get(rival, ())]
    leads = measure(pieces) - gaps if pieces else np.full_like(gaps, LEAD)
    return leads.min(axis=0, initial=LEAD), gaps[0]


def _candidate_offsets(block: _Block) -> Iterator[Point]:
    """Yield offsets along a frame's top, along both sides of an arc, or all around a node."""
    label = block.box
    x, y = label.centre
    shapes = (s for s in block.group.items if isinstance(s, Shape))
    shape = next((s for s in shapes if s.css in ("shape", "curve")), None)
    if isinstance(shape, Spline):
        yield from ((u - x, v - y) for u, v in _list_beside_curve(shape, label))
    elif isinstance(shape, Rectangle) and _classify_group(block.group) == "edge":
        free_width = shape.x + shape.width - 6 - label.right
        yield from ((free_width * k / 6, 0.0) for k in range(1, 7) if free_width > 0)
    elif shape:
        node, _ = next(_list_solids(shape, "node"))
        dx = node.centre[0] - x
        dy = node.centre[1] - y
        # The distances between the centres at which the label clears the node by 3 points.
        across = (node.width + label.width) / 2 + 3
        down = (node.height + label.height) / 2 + 3
        shifts = np.linspace(-1, 1, 13).tolist()
        yield from ((dx + shift * across, 0.0) for shift in shifts)
        for side, shift in itertools.product((-1, 1), shifts):
            yield dx + shift * across, dy + side * down
            yield dx + side * across, dy + shift * down
        # Two arcs that fan out below a node leave room for a wide label only further down.
        yield from (
            (dx + shift * across / 2, dy + down + k * NEAR) for shift in shifts for k in range(1, 5)
        )


def _list_beside_curve(curve: Spline, label: Box) -> Iterator[Point]:
    """Yield the centres at which a label almost touches a curve."""
    for x0, y0, x1, y1 in _split_into_chords([(0, curve.points)])[0].T.tolist():
        if length := math.hypot(x1 - x0, y1 - y0):
            # (nx, ny) is the unit normal. Along it, the label keeps 3 points from the chord.
            nx = (y0 - y1) / length
            ny = (x1 - x0) / length
            distance = (abs(nx) * label.width + abs(ny) * label.height) / 2 + 3
            steps = np.linspace(0, 1, 2 + int(length / 5)).tolist()
            for t, side in itertools.product(steps, (-distance, distance)):
                yield x0 + t * (x1 - x0) + side * nx, y0 + t * (y1 - y0) + side * ny


def _apply_offsets(group: ShapeGroup, moved: dict[int, Point]) -> ShapeGroup:
    """Copy a group with its texts moved. `moved` has the offsets by the id of each text."""
    items = list(group.items)
    for k, item in enumerate(items):
        if isinstance(item, ShapeGroup):
            items[k] = _apply_offsets(item, moved)
        elif isinstance(item, Text) and id(item) in moved:
            dx, dy = moved[id(item)]
            items[k] = replace(item, x=item.x + dx, y=item.y + dy)
    return replace(group, items=tuple(items))


# --- obstacles ------------------------------------------------------------------------------------


def _index_scene(scene: Scene) -> _SpatialIndex:
    """Make each group of shapes one obstacle, and its label and its note one block each."""
    obstacles: list[tuple[Kind, str]] = []
    blocks: list[_Block] = []
    solids: list[tuple[float, ...]] = []  # left, top, right, bottom, radius, obstacle
    lines: list[tuple[int, Sequence[Point]]] = []
    for group in _walk_groups(scene.layers):
        shapes = [s for s in group.items if not isinstance(s, ShapeGroup | Text)]
        kind = _classify_group(group)
        for shape in shapes:
            lines += ((len(obstacles), curve) for curve in _list_curves(shape, kind))
            solids += ((*box, radius, len(obstacles)) for box, radius in _list_solids(shape, kind))
        for css in ("label", "note"):
            texts = [s for s in group.items if isinstance(s, Text) and s.css == css and s.text]
            if texts:
                box = enclose(map(text_box, texts)).grow(PADDING)
                blocks.append(_Block(texts, group, len(obstacles), box))
        obstacles.append((kind, group.title or group.data.get("name", "")))
    axis = int(scene.height > scene.width)
    pieces = _build_pieces(solids, lines)
    pieces = pieces.select(np.argsort(pieces.boxes[axis], kind="stable"))
    longest = float((pieces.boxes[axis + 2] - pieces.boxes[axis]).max(initial=0.0))
    boxes = np.array([b.box for b in blocks]).reshape(-1, 4).T.copy()
    owners = enumerate(pieces.owners.tolist())
    nodes = group_pairs((owner, k) for k, owner in owners if obstacles[owner][0] == "node")
    return _SpatialIndex(axis, longest, pieces, tuple(obstacles), tuple(blocks), boxes, nodes)


def _walk_groups(items: Iterable[Shape | ShapeGroup]) -> Iterator[ShapeGroup]:
    """Yield all groups, including nested ones."""
    for item in items:
        if isinstance(item, ShapeGroup):
            yield item
            yield from _walk_groups(item.items)


def _classify_group(group: ShapeGroup) -> Kind:
    """Classify a group as an obstacle."""
    css = group.css.split()
    if "frame" in css:
        return "edge"
    return "arc" if "arc" in css else "node"


def _list_curves(shape: Shape, kind: Kind) -> Iterator[Sequence[Point]]:
    """Yield the cubic splines of an arc or frame border."""
    match shape:
        case Spline(points=points):
            yield points
        case Rectangle(css="shape" | "shadow", x=x, y=y, width=width, height=height) if (
            kind == "edge"
        ):
            corners = ((x, y), (x + width, y), (x + width, y + height), (x, y + height), (x, y))
            yield from ((a, a, b, b) for a, b in itertools.pairwise(corners))


def _list_solids(shape: Shape, kind: Kind) -> Iterator[tuple[Box, float]]:
    """Yield a filled shape's bounding box and radius, which is zero except for discs."""
    match shape:
        case Polygon(points=points):
            yield enclose(points).grow(LINE_PADDING), 0
        case Circle(x=x, y=y, r=r, css="shape" | "badge"):
            yield Box(x, y, x, y).grow(r), r
        case Rectangle(css="shape", x=x, y=y, width=width, height=height) if kind != "edge":
            yield Box(x, y, x + width, y + height), 0


def _build_pieces(
    solids: Sequence[tuple[float, ...]], lines: Sequence[tuple[int, Sequence[Point]]]
) -> _Pieces:
    """Combine solid shapes and the chords of curves into one table of pieces."""
    solid = np.array(solids, dtype=float).reshape(-1, 6).T
    chords, owners = _split_into_chords(lines)
    upper_left = np.minimum(chords[:2], chords[2:]) - LINE_PADDING
    lower_right = np.maximum(chords[:2], chords[2:]) + LINE_PADDING
    return _Pieces(
        np.concatenate([solid[:4], np.vstack([upper_left, lower_right])], axis=1),
        np.concatenate([np.zeros((4, solid.shape[1])), chords], axis=1),
        np.concatenate([solid[4], np.zeros(len(owners))]),
        np.concatenate([solid[5].astype(np.int64), owners]),
    )


def _split_into_chords(lines: Sequence[tuple[int, Sequence[Point]]]) -> tuple[Floats, Ints]:
    """Approximate splines by segments; return endpoints of shape (4, n) and their owners."""
    pieces = [
        (obstacle, curve[n : n + 4])
        for obstacle, curve in lines
        for n in range(0, len(curve) - 1, 3)
    ]
    owner = np.array([obstacle for obstacle, _ in pieces], dtype=np.int64)
    # Shape (2 coordinates, 4 control points, pieces).
    points = np.array([piece for _, piece in pieces], dtype=float).reshape(-1, 4, 2).T
    # Each cubic is cut into `steps` chords, enough for both MAX_CHORD and MAX_DEVIATION. A chord
    # deviates by at most 0.75 * bend / steps^2, where the bend is the largest second difference.
    bend = np.hypot(*np.diff(points, n=2, axis=1)).max(axis=0)
    length = np.hypot(*np.diff(points, axis=1)).sum(axis=0)
    needed = np.maximum(length / MAX_CHORD, np.sqrt(0.75 * bend / MAX_DEVIATION))
    steps = np.ceil(needed).clip(1).astype(np.int64)
    piece = np.repeat(np.arange(len(owner)), steps)
    step = number_within_groups(steps)
    controls = list(points[:, :, piece].swapaxes(0, 1))
    ends = [split_curve(controls, (step + k) / steps[piece])[-1] for k in (0, 1)]
    return np.concatenate(ends), owner[piece]


# --- geometry -------------------------------------------------------------------------------------


def text_box(text: Text) -> Box:
    """Return the bounding box of a text."""
    width = text_width(text.text, text.size) / WIDTH_MARGIN
    left = text.x if text.start else text.x - width / 2
    return Box(left, text.y - ASCENDER * text.size, left + width, text.y + DESCENDER * text.size)


def _enclose_all(boxes: Floats) -> Floats:
    return np.concatenate([boxes[:2].min(axis=1), boxes[2:].max(axis=1)])


def _boxes_overlap(a: Floats, b: Floats) -> Flags:
    """Return whether boxes overlap, with broadcasting. Boxes that only touch do not."""
    return np.asarray((a[0] < b[2]) & (b[0] < a[2]) & (a[1] < b[3]) & (b[1] < a[3]))


def _intersects_text(pieces: _Pieces, texts: Floats) -> Flags:
    """Test exactly whether pieces intersect the labels whose boxes they overlap.

    A chord does unless all corners of the label lie on one side of it, and a disc does if no gap is
    left. Each piece takes both tests: a solid passes the first, since its chord is a point, and all
    but discs pass the second, since their boxes overlap the label.
    """
    x0, y0, x1, y1 = pieces.chords
    left, top, right, bottom = texts
    # The sign of each cross product says on which side of the chord a corner lies.
    a, b, c, d = (
        (x1 - x0) * (y - y0) - (y1 - y0) * (x - x0) for x in (left, right) for y in (top, bottom)
    )
    sides = np.array([a, b, c, d])
    crossed = (sides.min(axis=0) <= 0) & (sides.max(axis=0) >= 0)
    return np.asarray(crossed & (_measure_gaps(pieces, texts) <= 0))


def _measure_gaps(pieces: _Pieces, texts: Floats) -> Floats:
    """Return the distances from labels to the discs or boxes of pieces, with broadcasting."""
    left, top, right, bottom = pieces.boxes
    # A disc consists of the points within its radius of a box that has shrunk to the centre.
    across = np.maximum(left - texts[2], texts[0] - right) + pieces.radii
    down = np.maximum(top - texts[3], texts[1] - bottom) + pieces.radii
    return np.asarray(np.hypot(across.clip(0), down.clip(0)) - pieces.radii)
