"""Column assignment that makes the cycles of a closed net look like cycles.

A layered layout draws a closed net as a long strip with one long return arc. The strip is folded
back on itself until its aspect ratio is reasonable. Places get even columns and transitions odd
ones, so every arc changes column and every turn is at a place.
"""

from collections.abc import Mapping
from typing import Final

from spn.viz.diagram.model import Diagram

MAX_WIDTH: Final = 4  # aspect ratio above which another fold is added
# Nets with more nodes per column are folded only once, to limit crossings.
MAX_ROWS: Final = 1.5


def assign_columns(diagram: Diagram) -> dict[int, int]:
    """Map each node index to its column."""
    transitions = [n for n, node in enumerate(diagram.nodes) if node.transitions]
    rank = rank_nodes(_successors(diagram), dict.fromkeys(transitions, 1))
    last = max(rank.values(), default=0)
    width = diagram.turn or _choose_turn(last, len(rank))
    return {node: _fold_rank(r, width) for node, r in rank.items()}


def _successors(diagram: Diagram) -> dict[int, list[int]]:
    """Return each node's successors, listing sources first and marked places next."""
    successors: dict[int, list[int]] = {n: [] for n in range(len(diagram.nodes))}
    for line in diagram.lines:
        tail, head = line.ends
        successors[tail].append(head)
    reached = {line.ends[1] for line in diagram.lines}
    order = sorted(
        successors, key=lambda n: (n != diagram.root, n in reached, not diagram.nodes[n].tokens)
    )
    return {n: successors[n] for n in order}


def rank_nodes(successors: Mapping[int, list[int]], least: Mapping[int, int]) -> dict[int, int]:
    """Rank nodes by their longest path, ignoring the arcs that close a cycle.

    These arcs are found by a depth-first search in the order of `successors`. The ranks start at 0,
    or at the value in `least`.
    """
    finished = []
    seen = set()
    path = [(-1, iter(successors))]  # An imaginary root leads to every node.
    while path:
        head = next(path[-1][1], None)
        if head is None:
            finished.append(path.pop()[0])
        elif head not in seen:
            seen.add(head)
            path.append((head, iter(successors[head])))
    pending = {node: least.get(node, 0) for node in successors}
    rank = {}
    for node in reversed(finished[:-1]):
        rank[node] = pending.pop(node)
        for head in pending.keys() & successors[node]:
            pending[head] = max(pending[head], rank[node] + 1)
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
