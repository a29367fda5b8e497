"""Who has become who, when a firing is followed by sorting the workers."""

from collections.abc import Iterable, Sequence
from functools import cache

import numpy as np

from spn import kernels
from spn.core import budget
from spn.core.arrays import Int32s, Ints
from spn.core.net.model import Net, place_index, transition_index
from spn.structural.replicas.symmetry import Block, BlockClass


class Symmetry:
    """The classes of interchangeable blocks of a net.

    Attributes
    ----------
    places, transitions : list of ndarray, each of shape (blocks, nodes)
        The indices of these nodes in each class.
    """

    def __init__(self, net: Net, classes: Sequence[BlockClass]) -> None:
        def number(blocks: Sequence[Block], kind: str) -> Ints:
            index = place_index(net) if kind == "place" else transition_index(net)
            return np.array(
                [[index[x] for k, x in block if k == kind] for block in blocks], np.int64
            )

        self.places = [number(x.blocks, "place") for x in classes]
        self.transitions = [number(x.blocks, "transition") for x in classes]
        self.are_rings = [x.is_ring for x in classes]
        self.n_places = len(net.places)
        self.n_transitions = len(net.transitions)

    def label_places(self) -> Ints:
        """Return for each place the first one into which it can be renamed."""
        return _label_orbits(self.n_places, self.places)

    def label_transitions(self) -> Ints:
        """Return for each transition the first one into which it can be renamed."""
        return _label_orbits(self.n_transitions, self.transitions)


def _label_orbits(n: int, classes: Sequence[Ints]) -> Ints:
    labels = np.arange(n)
    while True:
        earlier = labels.copy()
        for blocks in classes:
            labels[blocks] = labels[blocks].min(axis=0)
        if np.array_equal(labels, earlier):
            return labels


class Renamings:
    """The permutations of the nodes that the arcs of a graph make. ``by_arc`` has their numbers."""

    def __init__(self, symmetry: Symmetry, orders: Ints) -> None:
        self.symmetry = symmetry
        self.by_arc, examples = classify_rows(len(orders), orders.T)
        self._orders = orders[examples]
        self.map_places = cache(self._map_places)
        self.map_transitions = cache(self._map_transitions)

    def _map_places(self, number: int) -> Ints:
        """Return the new index of each place."""
        return self._compose(number, self.symmetry.n_places, self.symmetry.places)

    def _map_transitions(self, number: int) -> Ints:
        """Return the new index of each transition."""
        return self._compose(number, self.symmetry.n_transitions, self.symmetry.transitions)

    def _compose(self, number: int, n: int, classes: Sequence[Ints]) -> Ints:
        budget.spend(3 + 3 * len(classes))
        orders = self._orders[number]
        origins = np.arange(n)
        for blocks in classes:
            moved = blocks[orders[: len(blocks)]]
            origins[blocks] = origins[moved]
            orders = orders[len(blocks) :]
        return np.argsort(origins)


def classify_rows(n: int, columns: Iterable[Ints]) -> tuple[Int32s, Ints]:
    """Return for each of n rows the number of its class of equal rows, and a row of each class."""
    numbers = np.zeros(n, np.int32)
    count = min(n, 1)
    for column in columns:
        budget.spend(3 + n // 100)
        count = kernels.refine_numbers(np.ascontiguousarray(column, np.int64), numbers)
    examples = np.zeros(count, np.int64)
    examples[numbers] = np.arange(n)
    return numbers, examples
