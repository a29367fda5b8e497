"""Paths in an abstract graph, and the runs of the net for which they stand."""

from collections.abc import Iterable

import numpy as np

from spn.core import budget
from spn.core.arrays import Flags, Ints
from spn.statespace.abstraction.graph import AbstractGraph
from spn.statespace.components import find_path
from spn.statespace.space import Graph


def find_walk(graph: Graph, usable: Flags, start: int, goal: Flags) -> Ints | None:
    """Return a shortest path of some arcs from a state to a goal, or None."""
    budget.spend(50 + len(graph.source) // 20)
    (arcs,) = np.nonzero(usable)
    path = find_path(graph.source[arcs], graph.target[arcs], start, goal)
    return None if path is None else arcs[path]


class Walk:
    """Follows a path of the graph, and undoes the sorting of the workers."""

    def __init__(self, abstract: AbstractGraph) -> None:
        self.abstract = abstract
        self.transitions = np.arange(len(abstract.net.transitions))  # for which each one stands

    def follow(self, arcs: Iterable[int]) -> list[int]:
        """Go along some arcs, and return their firings in the net."""
        renamings = self.abstract.renamings
        firings = []
        for arc in arcs:
            budget.spend(5)
            firings.append(int(self.transitions[self.abstract.graph.transition[arc]]))
            new_indices = renamings.map_transitions(renamings.by_arc[arc])
            self.transitions[new_indices] = self.transitions.copy()
        return firings

    def repeat(self, cycle: Ints) -> list[int]:
        """Go round a cycle until each worker is back in its place, and return the firings."""
        first = self.transitions.copy()
        firings = self.follow(cycle)
        while not np.array_equal(self.transitions, first):
            firings += self.follow(cycle)
        return firings

    def list_enabled(self, cycle: Ints) -> set[int]:
        """Return the timed transitions that stay enabled if the walk goes on round a cycle."""
        graph = self.abstract.graph
        ahead = Walk(self.abstract)
        ahead.transitions = self.transitions.copy()
        enabled = []
        for arc in cycle:
            state = graph.source[arc]
            if not graph.vanishing[state]:
                begin, end = np.searchsorted(
                    graph.source, np.array([state, state + 1], graph.source.dtype)
                )
                enabled.append(set(ahead.transitions[graph.transition[begin:end]].tolist()))
            ahead.follow([arc])
        return set.intersection(*enabled) if enabled else set()
