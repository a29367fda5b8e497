"""The number of tokens that each firing in a log has moved.

Following tokens through a bulk service, such as a train that takes the first ten people, needs the
size of each departure. A *batch* here is such a set of tokens, not a part of a run.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache

import numpy as np
from numpy.typing import NDArray

from spn.core.expr.evaluate import evaluate
from spn.core.expr.nodes import Node, constant, places_of
from spn.core.net.model import Marking, Net, place_index
from spn.structural.incidence import express_changes

# Pairs of a marking and a transition. A queue keeps returning to the same lengths, so few are
# needed. The limit only bounds the memory.
MAX_CACHED = 2**14


class BatchSizes:
    """Evaluates ``batches[t]``, a marking expression, just before each firing of transition t.

    The log holds no markings, so the firings are replayed from `marking` on the places that matter.
    For ``min(#queue, 10)`` these are the queue, and any place on which its changes depend.
    """

    def __init__(self, net: Net, batches: Mapping[int, Node], marking: Marking) -> None:
        self._batches = batches
        self._constants = np.zeros(len(net.transitions), dtype=np.int64)
        for t, batch in batches.items():
            self._constants[t] = round(constant(batch) or 0)
        self._changes: dict[str, dict[int, Node]] = {}  # by place and transition
        waiting = [place for batch in batches.values() for place in places_of(batch)]
        while waiting:
            place = waiting.pop()
            if place not in self._changes:
                self._changes[place] = express_changes(net, {place})
                waiting += [
                    p for change in self._changes[place].values() for p in places_of(change)
                ]
        self._counts = tuple(marking[place_index(net)[place]] for place in self._changes)
        self._fire_cached = lru_cache(MAX_CACHED)(self._fire)

    def read(self, transitions: NDArray[np.int64]) -> NDArray[np.int64]:
        """Return the batch size of each of the next firings; 0 for a transition without one."""
        if not self._changes:
            return self._constants[transitions]
        sizes = []
        for t in transitions.tolist():
            size, self._counts = self._fire_cached(t, self._counts)
            sizes.append(size)
        return np.array(sizes, dtype=np.int64)

    def _fire(self, t: int, counts: Marking) -> tuple[int, Marking]:
        """Return the batch size of a firing, and the token counts after it."""
        marking = dict(zip(self._changes, counts, strict=True))

        def count(expressions: Mapping[int, Node]) -> int:
            return round(evaluate(expressions[t], marking)) if t in expressions else 0

        after = tuple(marking[place] + count(changes) for place, changes in self._changes.items())
        return count(self._batches), after
