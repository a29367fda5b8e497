"""Reward vectors of large state spaces, computed on access from packed markings."""

import math
import sys
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property

import numpy as np

from spn.core import budget
from spn.core.arrays import Floats, Ints
from spn.core.compiled import CompiledNet
from spn.core.errors import LimitExceededError, SpnError, make_error
from spn.core.expr.evaluate import UndefinedError, evaluate
from spn.core.expr.nodes import Node, Tokens
from spn.core.grouping import index_items
from spn.core.measure import FiringRate, Reward, TimeAverage
from spn.core.net.model import immediate_transitions, place_index
from spn.kernels import Explorer
from spn.statespace.packing import Markings

BLOCK = 4096  # states


def _overflow_error() -> SpnError:
    # The probability of such a marking usually underflows, so its contribution is unknown.
    message = "an expression in a measure exceeds 1e308 in a reachable marking"
    help = "limit it with min(…), or give its places a smaller capacity"
    return make_error(LimitExceededError, "E0640", message, help=help)


def _reject_overflow(values: Floats) -> Floats:
    if np.isinf(values).any():
        raise _overflow_error()
    return values


def reward_value(node: Node, tokens: Mapping[str, int]) -> float:
    """Evaluate a measured expression; return NaN if it is undefined, and raise E0640 on overflow."""
    try:
        value = evaluate(node, tokens)
    except UndefinedError:
        return math.nan
    if max(value, -value) > sys.float_info.max:
        raise _overflow_error()
    return float(value)


class Rewards(Mapping[Reward, Floats]):
    """Lazy mapping from each reward of a compiled net to its rate per second in each state.

    ``rates`` holds each transition's exponential rate at unit speed. Rewards of immediate
    transitions need a pass over all firings, so they are computed together and cached.
    """

    def __init__(self, compiled: CompiledNet, markings: Markings, rates: Floats) -> None:
        self.compiled = compiled
        self.markings = markings
        self.rates = rates
        self._index = index_items(compiled.rewards)
        names = {t.name for t in immediate_transitions(compiled.net)}
        self._immediate = [
            i for p, i in self._index.items() if isinstance(p, FiringRate) and p.transition in names
        ]

    def __len__(self) -> int:
        return len(self._index)

    def __iter__(self) -> Iterator[Reward]:
        return iter(self._index)

    def __getitem__(self, reward: Reward) -> Floats:
        index = self._index[reward]
        if isinstance(reward, TimeAverage) and isinstance(reward.value, Tokens):
            place = place_index(self.compiled.net)[reward.value.place]
            return self.markings.column(place).astype(np.float64)
        if index in self._immediate:
            return np.ascontiguousarray(self._immediate_rates[:, self._immediate.index(index)])
        values = np.empty(len(self.markings))
        for kernel, words, rows in self._blocks():
            kernel.reward_rates(index, words, values[rows])
        return _reject_overflow(values)

    @cached_property
    def _immediate_rates(self) -> Floats:
        values = np.zeros((len(self.markings), len(self._immediate)))
        for kernel, words, rows in self._blocks():
            kernel.immediate_rates(np.array(self._immediate, dtype=np.int64), words, values[rows])
        return _reject_overflow(values)

    def _blocks(self) -> Iterator[tuple[Explorer, Ints, slice]]:
        """Yield a kernel with blocks of packed markings, checking the time limit in between."""
        kernel = Explorer(self.compiled.tables, self.rates, True)
        fields = self.markings.fields
        assert len(fields.table) >= len(self.compiled.net.places)
        kernel.set_fields(fields.table, fields.width, False)
        for begin in range(0, len(self.markings), BLOCK):
            budget.spend(min(BLOCK, len(self.markings) - begin) // 10)
            rows = slice(begin, begin + BLOCK)
            yield kernel, np.ascontiguousarray(self.markings.words[rows]), rows


class Sums(Mapping[Reward, Floats]):
    """Lazy mapping in which each reward is a sum of entries from another mapping."""

    def __init__(
        self, parts: Mapping[Reward, tuple[Mapping[Reward, Floats], Sequence[Reward]]]
    ) -> None:
        self.parts = parts

    def __len__(self) -> int:
        return len(self.parts)

    def __iter__(self) -> Iterator[Reward]:
        return iter(self.parts)

    def __getitem__(self, p: Reward) -> Floats:
        rates, others = self.parts[p]
        total = rates[others[0]]
        for other in others[1:]:
            total = total + rates[other]
        return total
