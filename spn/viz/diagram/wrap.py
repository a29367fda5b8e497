"""Wrapping of a long layout into rows that each read from left to right, like lines of text.

The layout is cut between two columns. The arc that is cut leaves its row on the right, returns
through the gap below that row, and enters the next row on the left. A reader can follow only one
such arc, so a net that has several arcs side by side along its whole length stays in one row.
"""

from bisect import bisect
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import chain, pairwise
from typing import Final

import numpy as np

from spn.core.figure import Point
from spn.core.grouping import group_pairs
from spn.viz.diagram.dot import GAP
from spn.viz.diagram.layout import MARGIN, MAX_WIDTH, Layout, enclose, sample_spline, to_spline
from spn.viz.diagram.model import Diagram

INDENT: Final = 26.0  # points before and below each row, for the arc that returns
TURN: Final = 10.0  # points between that arc and the row that it leaves
# Each row has at least this many nodes, and this share of the length of the longest row.
MIN_NODES: Final = 4
MIN_SHARE: Final = 0.5
MIN_GAIN: Final = 1.1  # factor by which a further row must shorten the longest one
MAX_ASPECT: Final = 2.0  # of height to width; a higher picture is not printed any larger

Path = list[Point]


def list_wrappings(diagram: Diagram, layout: Layout) -> Iterator[Layout]:
    """Yield the layout in one row, and then in more and shorter rows as far as that is possible."""
    yield layout
    if not diagram.arrivals:
        return
    paths = [sample_spline(curve) for curve in layout.curves]
    longest = layout.width
    for cuts in _list_divisions(layout, _find_cuts(diagram, layout, paths)):
        lengths = [end - start for start, end in pairwise([0, *cuts, layout.width])]
        if MIN_GAIN * max(lengths) <= longest and min(lengths) >= MIN_SHARE * max(lengths):
            longest = max(lengths)
            wrapped = _wrap(layout, paths, cuts)
            if wrapped.height > MAX_ASPECT * wrapped.width:
                return
            yield wrapped


def _find_cuts(diagram: Diagram, layout: Layout, paths: Sequence[Path]) -> list[float]:
    """Return each x at which a row may begin.

    The only arc there must point right and must not come from a place, so that a queue stays with
    its server and a choice with its branches. A frame is only cut if it is longer than a page.
    """
    boxes = [*layout.extents, *layout.frames.values()]
    obstacles = np.reshape([box.grow(GAP) for box in boxes if box.width < MAX_WIDTH], (-1, 4)).T
    lefts, rights = np.reshape([(min(path)[0], max(path)[0]) for path in paths], (-1, 2)).T
    cuts = []
    for cut in sorted({box.left - 2 * GAP for box in boxes}):
        crossing = np.flatnonzero((lefts < cut) & (cut <= rights))
        if len(crossing) > 1 or np.any((obstacles[0] < cut) & (cut < obstacles[2])):
            continue
        ends = [diagram.lines[n].ends for n in crossing]
        if all(
            not diagram.nodes[tail].is_place
            and layout.centres[tail][0] < cut < layout.centres[head][0]
            for tail, head in ends
        ):
            cuts.append(cut)
    return cuts


def _list_divisions(layout: Layout, cuts: Sequence[float]) -> Iterator[list[float]]:
    """Yield the cuts that give the most equal rows, for two rows, for three, and so on.

    A row costs the square of its length. Dynamic programming adds one row in each round.
    """
    ends = np.array([0, *cuts, layout.width])
    nodes = np.searchsorted(sorted(x for x, _ in layout.centres), ends, side="right")
    # The cost of a row, by its end and its start.
    row_costs = np.where(nodes[:, None] - nodes >= MIN_NODES, (ends[:, None] - ends) ** 2, np.inf)
    costs = row_costs[:, 0]  # of the best rows up to each end
    starts = []  # of the last of these rows, in each round
    # With more rows, one would be too short beside that which holds the longest indivisible part.
    for _ in range(int(layout.width / (MIN_SHARE * np.diff(ends).max())) - 1):
        totals = costs + row_costs
        starts.append(totals.argmin(axis=1))
        costs = totals[np.arange(len(ends)), starts[-1]]
        if np.isinf(costs[-1]):
            return
        chosen = [-1]
        for start in reversed(starts):
            chosen.append(start[chosen[-1]])
        yield ends[chosen[:0:-1]].tolist()


def _wrap(layout: Layout, paths: Sequence[Path], cuts: Sequence[float]) -> Layout:
    """Begin a new row at each cut. `paths` has points along each arc."""
    layout = _split_frames(layout, cuts)
    contents = [*layout.extents, *layout.frames.values(), *chain(*paths), *layout.labels.values()]
    by_row = group_pairs((bisect(cuts, item[0]), item) for item in contents)
    rows = []
    shifts = []
    top = MARGIN
    for k in range(len(cuts) + 1):
        row = enclose(by_row[k])
        shifts.append((INDENT - row.left, top - row.top))
        rows.append(row.move(*shifts[k]))
        top += row.height + INDENT

    def move(point: Point) -> Point:
        x, y = shifts[bisect(cuts, point[0])]
        return point[0] + x, point[1] + y

    wrapped = layout.move(move, enclose(rows).right + INDENT, rows[-1].bottom + MARGIN)
    curves = list(wrapped.curves)
    for n, path in enumerate(paths):
        corners = [move(path[0])]
        for start, end in pairwise(path):
            for k in range(bisect(cuts, start[0]), bisect(cuts, end[0])):
                way = rows[k].grow(TURN)
                corners += [
                    (way.right, move(start)[1]),
                    (way.right, way.bottom),
                    (TURN, way.bottom),
                    (TURN, move(end)[1]),
                ]
            corners.append(move(end))
        if len(corners) > len(path):
            curves[n] = tuple(to_spline(corners))
    return replace(wrapped, curves=tuple(curves))


def _split_frames(layout: Layout, cuts: Sequence[float]) -> Layout:
    """Replace each frame by one piece for each row that it reaches."""
    frames = {}
    titles = {}
    for key, box in layout.frames.items():
        x, y = layout.titles[key]
        sides = [box.left, *(cut for cut in cuts if box.left < cut < box.right), box.right]
        for part, (left, right) in enumerate(pairwise(sides)):
            piece = (*key[:-1], replace(key[-1], part=part))
            frames[piece] = box._replace(left=left, right=right - 1)  # A cut is in the next row.
            titles[piece] = x + left - box.left, y
    return replace(layout, frames=frames, titles=titles)
