"""Column assignment that makes the cycles of a net look like cycles.

A layered layout draws a closed net as a long strip with one long return arc. The strip is folded
back on itself until its aspect ratio is reasonable. Places get even columns and transitions odd
ones, so every arc changes column and every turn is at a place.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from spn.viz.diagram.model import Diagram

MAX_WIDTH: Final = 4  # aspect ratio above which another fold is added
# Nets with more nodes per column are folded only once, to limit crossings.
MAX_ROWS: Final = 1.5


def assign_columns(diagram: Diagram) -> dict[int, int]:
    """Map each node index to its column."""
    successors = _successors(diagram)
    rank = _ranks(
        successors,
        _back_edges(successors),
        [n for n, node in enumerate(diagram.nodes) if node.kind == "transition"],
    )
    last = max(rank.values(), default=0)
    width = diagram.turn or _choose_turn(last, len(rank))
    return {node: _fold_rank(r, width) for node, r in rank.items()}


def _successors(diagram: Diagram) -> dict[int, list[int]]:
    """Return each node's successors, listing sources first and marked places next."""
    successors: dict[int, list[int]] = {n: [] for n in range(len(diagram.nodes))}
    for line in diagram.lines:
        tail, head = line.ends
        successors[tail].append(head)
    reached = {head for ends in successors.values() for head in ends}
    return dict(
        sorted(
            successors.items(),
            key=lambda item: (
                item[0] != diagram.root,
                item[0] in reached,
                not diagram.nodes[item[0]].tokens,
            ),
        )
    )


def _back_edges(successors: Mapping[int, list[int]]) -> set[tuple[int, int]]:
    """Find the back edges of a depth-first search."""
    back_edges: set[tuple[int, int]] = set()
    open_: set[int] = set()
    seen: set[int] = set()
    for root in successors:
        if root in seen:
            continue
        path: list[tuple[int, Iterator[int]]] = [(root, iter(successors[root]))]
        open_.add(root)
        seen.add(root)
        while path:
            node, rest = path[-1]
            head = next(rest, None)
            if head is None:
                path.pop()
                open_.discard(node)
            elif head in open_:
                back_edges.add((node, head))
            elif head not in seen:
                seen.add(head)
                open_.add(head)
                path.append((head, iter(successors[head])))
    return back_edges


def _ranks(
    successors: Mapping[int, list[int]], backward: set[tuple[int, int]], transitions: Iterable[int]
) -> dict[int, int]:
    """Rank nodes by longest path, ignoring back edges; places even, transitions odd."""
    rank = dict.fromkeys(successors, 0) | dict.fromkeys(transitions, 1)
    forward = {
        node: [h for h in ends if (node, h) not in backward] for node, ends in successors.items()
    }
    in_degree = dict.fromkeys(successors, 0)
    for ends in forward.values():
        for head in ends:
            in_degree[head] += 1
    ready = [node for node, n in in_degree.items() if not n]
    for node in ready:
        for head in forward[node]:
            rank[head] = max(rank[head], rank[node] + 1)
            in_degree[head] -= 1
            if not in_degree[head]:
                ready.append(head)
    return rank


def _choose_turn(last: int, nodes: int) -> int:
    """Choose the turning column: halfway, or earlier for long, thin nets."""
    rows = nodes / (last + 1)
    turns = 2
    while rows <= MAX_ROWS and last / turns > MAX_WIDTH * turns * rows:
        turns += 2
    return max(2, 2 * -(-last // (2 * turns)))


def _fold_rank(rank: int, width: int) -> int:
    """0, 1, …, width, width - 1, …, 0, 1, …"""
    return width - abs(width - rank % (2 * width))
