"""Evaluation of functions and clock counts over arrays of markings."""

from collections.abc import Callable, Sequence

import numpy as np

from spn.core import budget
from spn.core.arrays import Floats, Ints
from spn.core.compiled import compile_net
from spn.core.net import semantics
from spn.core.net.model import Marking, Net
from spn.kernels import Explorer
from spn.statespace.packing import Markings

MAX_KEY = 2**62


class ClockCounter:
    """Counts the running clocks of a net's transitions in many markings."""

    def __init__(self, net: Net) -> None:
        self.net = net
        self._kernel = Explorer(compile_net(net).tables, [0.0] * len(net.transitions), False)

    def running(self, t: int, markings: Ints) -> Ints:
        """Return the clocks of transition ``t`` in tangible markings of shape (n, places)."""
        budget.spend(5 + markings.size // 500)
        assert markings.shape[1] >= len(self.net.places)
        counts = np.empty(len(markings), dtype=np.int64)
        self._kernel.count_clocks(t, np.ascontiguousarray(markings), counts)
        for i in np.flatnonzero(counts < 0):  # the reference semantics raises the error
            counts[i] = semantics.running_clocks(
                semantics.rules(self.net), t, tuple(markings[i].tolist())
            )
        return counts


def distinct(rows: Ints) -> tuple[Ints, Ints]:
    """Return the first index of each unique row and the inverse map, as ``np.unique``."""
    if not len(rows):
        nothing = np.zeros(0, dtype=np.int64)
        return nothing, nothing
    low = rows.min(axis=0)
    spans = (rows.max(axis=0) - low + 1).astype(object)
    total = 1
    for span in spans.tolist():
        total *= span
    if total >= MAX_KEY:
        _, first, inverse = np.unique(rows, axis=0, return_index=True, return_inverse=True)
        return first, inverse.reshape(-1)
    key = np.zeros(len(rows), dtype=np.int64)
    for column, span in enumerate(spans.tolist()):
        key = key * span + (rows[:, column] - low[column])
    _, first, inverse = np.unique(key, return_index=True, return_inverse=True)
    return first, inverse


def tabulate(
    markings: Ints | Markings, places: Sequence[int], f: Callable[[Marking], float]
) -> Floats:
    """Apply ``f`` to each marking, calling it once per distinct projection on ``places``."""
    if len(markings) == 0:
        return np.zeros(0)
    if not places:
        return np.full(len(markings), f(tuple(markings[0].tolist())))
    first, inverse = distinct(
        markings.columns(places) if isinstance(markings, Markings) else markings[:, list(places)]
    )
    values = np.array([f(tuple(row)) for row in markings[first].tolist()], dtype=np.float64)
    return values[inverse]
