"""Searches in graphs whose nodes are Python objects.

State spaces are too large for these, and use :mod:`spn.statespace.components`.
"""

from collections.abc import Callable, Collection, Iterable, KeysView, Mapping

from spn.core.grouping import group_pairs


def find_reachable[T](
    start: Collection[T], follow: Callable[[T], Iterable[T]], ends: Collection[T] = ()
) -> KeysView[T]:
    """Return the nodes that `follow` leads to, the nearest first, but none beyond those in `ends`."""
    reached = dict.fromkeys(start)
    pending = list(start)
    for node in pending:  # The list grows meanwhile.
        for successor in follow(node):
            if successor not in reached:
                reached[successor] = None
                if successor not in ends:
                    pending.append(successor)
    return reached.keys()


def is_on_cycle[T](node: T, follow: Callable[[T], Iterable[T]]) -> bool:
    """Return whether `follow` leads from a node back to it. A short cycle is found in few steps."""
    reached = {node}
    pending = [node]
    for current in pending:  # The list grows meanwhile.
        successors = set(follow(current))
        if node in successors:
            return True
        pending += successors - reached
        reached |= successors
    return False


def is_strongly_connected[T](successors: Mapping[T, Iterable[T]]) -> bool:
    """Return whether paths lead from the first node to every other, and back."""
    first = [next(iter(successors))]
    if len(find_reachable(first, successors.__getitem__)) < len(successors):
        return False
    predecessors = group_pairs((u, t) for t, targets in successors.items() for u in targets)
    return len(find_reachable(first, predecessors.__getitem__)) == len(successors)


def find_components[T](nodes: Collection[T], edges: Iterable[tuple[T, T]]) -> list[list[T]]:
    """Return the connected components of an undirected graph, by union-find.

    The components and their members follow the order of `nodes`.
    """
    parent = {node: node for node in nodes}

    def find_root(node: T) -> T:
        while parent[node] != node:
            parent[node] = parent[parent[node]]
            node = parent[node]
        return node

    for a, b in edges:
        parent[find_root(a)] = find_root(b)
    return list(group_pairs((find_root(node), node) for node in nodes).values())
