"""Where the nodes of a net go from left to right, so that its cycles look like cycles.

Laid out by direction alone, a closed net is a long strip with an arc all the way back. Here the
strip is folded: from the middle on, nodes go back from right to left, as often as keeps the picture
from being much wider than high. Places have even columns and transitions odd ones, so that every
arc leads from one column to another, and a turn is always at a place.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from spn.core.net.model import ArcKind
from spn.viz.diagram.model import Diagram

MAX_WIDTH: Final = 4  # columns to a row of nodes, from which on a net is folded once more
# nodes a column of the strip, up to which it is folded more than once: others are tangled enough
MAX_ROWS: Final = 1.5


def columns(diagram: Diagram) -> dict[int, int]:
    """The column of every node, by its number. An arc between two nodes leads to the right if the
    column of its end is the higher one.
    """
    heads = _heads(diagram)
    rank = _ranks(
        heads,
        _backward(heads),
        [n for n, node in enumerate(diagram.nodes) if node.kind == "transition"],
    )
    last = max(rank.values(), default=0)
    width = _width(last, len(rank))
    return {node: _folded(r, width) for node, r in rank.items()}


def _heads(diagram: Diagram) -> dict[int, list[int]]:
    """Where the arcs of each node lead to; nodes that no arc leads to come first."""
    heads: dict[int, list[int]] = {n: [] for n in range(len(diagram.nodes))}
    for line in diagram.lines:
        tail, head = (
            (line.transition, line.place)
            if line.kind is ArcKind.OUTPUT
            else (line.place, line.transition)
        )
        heads[tail].append(head)
    reached = {head for ends in heads.values() for head in ends}
    return dict(sorted(heads.items(), key=lambda item: item[0] in reached))


def _backward(heads: Mapping[int, list[int]]) -> set[tuple[int, int]]:
    """The arcs that close a cycle, going from the first node on along the arcs."""
    found: set[tuple[int, int]] = set()
    open_: set[int] = set()
    seen: set[int] = set()
    for root in heads:
        if root in seen:
            continue
        path: list[tuple[int, Iterator[int]]] = [(root, iter(heads[root]))]
        open_.add(root)
        seen.add(root)
        while path:
            node, rest = path[-1]
            head = next(rest, None)
            if head is None:
                path.pop()
                open_.discard(node)
            elif head in open_:
                found.add((node, head))
            elif head not in seen:
                seen.add(head)
                open_.add(head)
                path.append((head, iter(heads[head])))
    return found


def _ranks(
    heads: Mapping[int, list[int]], backward: set[tuple[int, int]], transitions: Iterable[int]
) -> dict[int, int]:
    """The length of the longest way to each node along the arcs that close no cycle; even for
    places, odd for transitions.
    """
    rank = dict.fromkeys(heads, 0) | dict.fromkeys(transitions, 1)
    forward = {node: [h for h in ends if (node, h) not in backward] for node, ends in heads.items()}
    waiting = dict.fromkeys(heads, 0)
    for ends in forward.values():
        for head in ends:
            waiting[head] += 1
    ready = [node for node, n in waiting.items() if not n]
    for node in ready:
        for head in forward[node]:
            rank[head] = max(rank[head], rank[node] + 1)
            waiting[head] -= 1
            if not waiting[head]:
                ready.append(head)
    return rank


def _width(last: int, nodes: int) -> int:
    """The column at which to turn: half of the way, less where the picture would still be a
    strip.
    """
    rows = nodes / (last + 1)
    turns = 2
    while rows <= MAX_ROWS and last / turns > MAX_WIDTH * turns * rows:
        turns += 2
    return max(2, 2 * -(-last // (2 * turns)))


def _folded(rank: int, width: int) -> int:
    """0, 1, …, width, width - 1, …, 0, 1, …"""
    return width - abs(width - rank % (2 * width))
