"""Wrapping of a long layout into rows that each read from left to right, like lines of text.

The layout is cut between two columns. An arc that is cut leaves its row on the right, returns
through the gap below that row, and enters the next row on the left.
"""

from __future__ import annotations

import math
from bisect import bisect
from collections.abc import Sequence
from dataclasses import replace
from itertools import chain, pairwise
from typing import Final

from spn.core.figure import Point
from spn.viz.diagram.dot import GAP
from spn.viz.diagram.layout import MARGIN, MAX_WIDTH, Layout, enclose, sample_spline, to_spline
from spn.viz.diagram.model import Diagram

# Distances in points.
LANE: Final = 6.0  # between arcs that return side by side
INDENT: Final = 26.0  # before, after and below each row, for these arcs
MIN_ROW: Final = 100.0  # on either side of a cut, for each arc that it crosses
# A row costs the square of its length, which makes the rows equally long, and in addition:
OVERHANG: Final = 150.0**2  # for each point by which it is too long
CUT: Final = 450.0**2  # for each unit of the badness of the cut at its end
# The badness of a cut across 0, 1, 2 or 3 arcs. A reader cannot follow more to the next row.
# A second arc is as bad as a row that is so long that names shrink from 7 to about 6.3 points.
BADNESS: Final = (1, 2, 10, 12)
DETOUR: Final = 4  # more badness for each of these arcs that points left

Path = list[Point]


def wrap_layout(diagram: Diagram, layout: Layout) -> Layout:
    """Return the layout in as many rows as it needs to fit the width of a page."""
    if layout.width <= MAX_WIDTH:
        return layout
    paths = [sample_spline(curve) for curve in layout.curves]
    cuts = _choose_cuts(diagram, layout, paths)
    if not cuts:
        return layout
    layout = _split_frames(layout, cuts)
    contents = [*layout.extents, *layout.frames.values(), *chain(*paths), *layout.labels.values()]
    rows = []
    shifts = []
    top = MARGIN
    for k in range(len(cuts) + 1):
        row = enclose(item for item in contents if bisect(cuts, item[0]) == k)
        shifts.append((INDENT - row.left, top - row.top))
        rows.append(row.move(*shifts[k]))
        top += row.height + INDENT

    def move(point: Point) -> Point:
        x, y = shifts[bisect(cuts, point[0])]
        return point[0] + x, point[1] + y

    lanes = [_list_cut_arcs(paths, cut) for cut in cuts]
    wrapped = layout.move(move, enclose(rows).right + INDENT, rows[-1].bottom + MARGIN)
    curves = list(wrapped.curves)
    for n, path in enumerate(paths):
        corners = [move(path[0])]
        for start, end in pairwise(path):
            upper, lower = sorted((start, end))
            for k in range(bisect(cuts, upper[0]), bisect(cuts, lower[0])):
                offset = LANE * (1 + lanes[k].index(path))
                way = rows[k].grow(offset)
                turn = [
                    (way.right, move(upper)[1]),
                    (way.right, way.bottom),
                    (offset, way.bottom),
                    (offset, move(lower)[1]),
                ]
                corners += turn if start is upper else reversed(turn)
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


def _list_cut_arcs(paths: Sequence[Path], cut: float) -> list[Path]:
    """Return the paths that cross a vertical line, the lowest first."""
    crossing = [path for path in paths if min(path)[0] < cut <= max(path)[0]]
    return sorted(crossing, key=lambda path: -min(path, key=lambda at: abs(at[0] - cut))[1])


def _choose_cuts(diagram: Diagram, layout: Layout, paths: Sequence[Path]) -> list[float]:
    """Return the x at which each further row begins, by dynamic programming.

    A row preferably begins with a place, a closed box or a frame, so that a queue stays with its
    server. An arc that points left, as those of a resource do, makes a cut worse, because it has to
    go around both rows. A frame is only cut if it is longer than a row.
    """
    # A net that is higher than a page would not be printed any larger in narrower rows.
    limit = max(MAX_WIDTH, math.sqrt(layout.width * layout.height / 2))
    starts = [box for box, node in zip(layout.extents, diagram.nodes, strict=True) if node.places]
    starts += layout.frames.values()
    boxes = [*layout.extents, *starts]
    obstacles = [box.grow(GAP) for box in boxes if box.width < limit]
    best: dict[float, tuple[float, list[float]]] = {0: (0, [])}  # cost and cuts, up to each cut
    candidates = {box.left - 2 * GAP: box not in starts for box in boxes if box.left > MIN_ROW}
    for cut, splits_station in [*sorted(candidates.items()), (layout.width, False)]:
        crossing = _list_cut_arcs(paths, cut)
        arcs = len(crossing)
        is_worthwhile = arcs < len(BADNESS) and min(cut, layout.width - cut) >= MIN_ROW * arcs
        if is_worthwhile and not any(box.left < cut < box.right for box in obstacles):
            badness = BADNESS[arcs] + DETOUR * sum(path[-1] < path[0] for path in crossing)
            if splits_station:
                badness += 1
            options = []
            for start, (cost, cuts) in best.items():
                overhang = max(0, cut - start + 2 * INDENT - limit)
                total = cost + (cut - start) ** 2 + CUT * badness + OVERHANG * overhang
                options.append((total, [*cuts, cut]))
            best[cut] = min(options)
    return best[layout.width][1][:-1]
