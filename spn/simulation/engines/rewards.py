"""Accumulation of rewards and counters in the Python engines."""

import sys
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from spn.core.arrays import Floats
from spn.core.errors import SemanticsError, make_error
from spn.core.expr.evaluate import UndefinedError
from spn.core.expr.nodes import Node
from spn.core.grouping import group_pairs
from spn.core.measure import FiringRate, LinkRate, Reward, RunningClocks, TimeAverage
from spn.core.net import semantics
from spn.core.net.model import Marking, transition_index
from spn.core.net.semantics import Rules
from spn.simulation.engines.protocol import UNLIKELY, Counter


def evaluate_reward(r: Rules, node: Node, m: Marking) -> float:
    """Evaluate a measured expression; raise SemanticsError if it is undefined."""
    try:
        value = semantics.value(r, node, m)
        if max(value, -value) > sys.float_info.max:
            raise UndefinedError("a number beyond 1e308")
        return float(value)
    except UndefinedError as error:
        raise make_error(
            SemanticsError,
            "E0702",
            f"a measure reads an expression that is undefined ({error}) in marking "
            f"{semantics.marking_text(r.net, m)}",
            span=getattr(node, "span", None),
            help="guard the expression with if(...)",
        ) from None


class RewardAccumulator:
    """Accumulates, for each reward, its integral over time or its sum over firings."""

    def __init__(self, rules: Rules, rewards: Sequence[Reward]) -> None:
        self.rules = rules
        self.rewards = tuple(rewards)
        self.sums = [0.0] * len(self.rewards)
        self.rates = [0.0] * len(self.rewards)
        self.counters = [[0.0] * len(rules.transitions) for _ in Counter]
        self._clocks: list[tuple[int, int]] = []  # (transition, running clocks)
        self._progressing: Sequence[int] = ()
        self._index = transition_index(rules.net)
        self._rewards = group_pairs(
            (self._index[p.transition], (i, p.value))
            for i, p in enumerate(self.rewards)
            if isinstance(p, FiringRate)
        )
        self._cache: dict[tuple[int, Marking], float] = {}

    def _read(self, i: int, node: Node, m: Marking) -> float:
        key = (i, m)
        if key not in self._cache:
            self._cache[key] = evaluate_reward(self.rules, node, m)
        return self._cache[key]

    def forget(self, max_size: int) -> None:
        """Clear the cache of evaluated expressions if it exceeds ``max_size``."""
        if len(self._cache) > max_size:
            self._cache.clear()

    def changed(
        self,
        m: Marking,
        running: Mapping[str, int],
        used: Mapping[str, float],
        progressing: Sequence[int],
    ) -> None:
        """Update the reward rates after a change of state."""
        self._clocks = [(self._index[name], n) for name, n in running.items() if n]
        self._progressing = progressing
        for i, p in enumerate(self.rewards):
            match p:
                case TimeAverage(value=v):
                    self.rates[i] = self._read(i, v, m)
                case RunningClocks(transition=t):
                    self.rates[i] = float(running[t])
                case LinkRate(link=name):
                    self.rates[i] = used[name]

    def pass_time(self, seconds: float) -> None:
        """Integrate the reward rates and clock counters over a sojourn in the current marking."""
        for i, rate in enumerate(self.rates):
            self.sums[i] += rate * seconds
        for t, clocks in self._clocks:
            self.counters[Counter.CLOCK_TIME][t] += clocks * seconds
        for t in self._progressing:
            self.counters[Counter.PROGRESS_TIME][t] += seconds

    def record_start(self, t: int) -> None:
        """Count a delay drawn for transition ``t``."""
        self.counters[Counter.STARTS][t] += 1

    def record_choice(self, weighted: Sequence[tuple[int, float]]) -> None:
        """Count the unlikely branches of a choice among (transition, weight) pairs."""
        weights = [weight for _, weight in weighted]
        threshold = UNLIKELY * max(weights)
        total = sum(weights)
        for t, weight in weighted:
            if weight < threshold:
                self.counters[Counter.OFFERS][t] += 1
                self.counters[Counter.EXPECTED][t] += weight / total

    def fired(self, t: int, before: Marking) -> None:
        """Count a firing and add its impulse rewards, evaluated in the marking before it."""
        self.counters[Counter.FIRINGS][t] += 1
        for i, node in self._rewards.get(t, ()):
            self.sums[i] += self._read(i, node, before)

    def totals(self) -> Floats:
        """Return a copy of the accumulated rewards."""
        return np.array(self.sums)

    def get_state(self) -> dict[str, Any]:
        """Return a copy of the state for a snapshot."""
        return {
            "sums": list(self.sums),
            "rates": list(self.rates),
            "counters": [list(row) for row in self.counters],
            "clocks": self._clocks,
            "progressing": self._progressing,
        }

    def set_state(self, state: Mapping[str, Any]) -> None:
        """Restore the state from a snapshot."""
        self.sums = list(state["sums"])
        self.rates = list(state["rates"])
        self.counters = [list(row) for row in state["counters"]]
        self._clocks = state["clocks"]
        self._progressing = state["progressing"]
