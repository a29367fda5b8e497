"""Distinguishes impossible events from events that a simulation has merely not observed.

A transition that never fired has throughput 0 in every batch and thus no sample variance. A
half-width of 0 is only justified if the reachability graph shows that the value cannot vary.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from contextlib import suppress

from spn.core.errors import SpnError
from spn.core.expr.nodes import constant
from spn.core.measure import FiringRate, LinkRate, Reward, RunningClocks, StampReward, TimeAverage
from spn.core.net import semantics
from spn.core.net.model import Marking, Timed, transition_index
from spn.simulation.engines.rewards import evaluate_reward
from spn.simulation.estimators.recurrent_classes import MarkingGraph

MIN_EFFORT = 1_000_000  # firings to wait for an unobserved event
CLOSE = 1e-9  # relative rounding error of sums
Range = tuple[float, float]


class ValueRanges:
    """The ranges of rewards over the reachable markings, if those are known.

    With ``closed``, only the markings that matter in the long run are considered.
    """

    def __init__(self, graph: MarkingGraph | None, *, closed: bool) -> None:
        self._ranges: dict[Reward, Range | None] = {}
        self._rules = None if graph is None else semantics.rules(graph.net)
        self._markings: tuple[Marking, ...] = ()
        if graph is not None:
            self._markings = graph.lasting if closed else tuple(graph.successors)

    def may_vary(self, p: Reward, value: float) -> bool:
        """Return whether a reward that was always ``value`` could have taken other values."""
        if isinstance(p, StampReward):
            return value == 0
        if isinstance(p, FiringRate):
            return value == 0 and self.range(p) != (0, 0)
        limits = self.range(p)
        if limits is None:
            return math.isclose(value, round(value), rel_tol=CLOSE)
        low, high = limits
        return low < high and any(math.isclose(value, end, rel_tol=CLOSE) for end in limits)

    def varies_at_firings(self, p: Reward) -> bool:
        """Return whether a reward may earn different amounts at the firings of its transition."""
        if not isinstance(p, FiringRate) or constant(p.value) is not None:
            return False
        if (r := self._rules) is None:
            return True
        t = transition_index(r.net)[p.transition]
        with suppress(SpnError):
            values = {evaluate_reward(r, p.value, m) for m in self._markings if _fires(r, t, m)}
            return len(values) > 1
        return True

    def range(self, p: Reward) -> Range | None:
        """Return the minimum and maximum of a reward, or None if they are unknown."""
        if p not in self._ranges:
            try:
                self._ranges[p] = (
                    None if self._rules is None else _extremes(self._values(self._rules, p))
                )
            except SpnError:
                self._ranges[p] = None
        return self._ranges[p]

    def _values(self, r: semantics.Rules, p: Reward) -> Iterable[float]:
        index = transition_index(r.net)
        tangible = (m for m in self._markings if not semantics.is_vanishing(r, m))
        match p:
            case FiringRate(transition=name, value=v):
                fires = (
                    _fires(r, index[name], m) and evaluate_reward(r, v, m) for m in self._markings
                )
                return (float(bool(x)) for x in fires)
            case TimeAverage(value=v):
                return (evaluate_reward(r, v, m) for m in tangible)
            case RunningClocks(transition=name):
                return (float(semantics.running_clocks(r, index[name], m)) for m in tangible)
            case LinkRate(link=link):
                return (float(_carries(r, link, m)) for m in tangible)
        raise TypeError(f"{p} is not a state reward")


def _extremes(values: Iterable[float]) -> Range:
    distinct = set(values)
    return min(distinct, default=0.0), max(distinct, default=0.0)


def _fires(r: semantics.Rules, t: int, m: Marking) -> bool:
    chosen = semantics.enabled_immediates(r, m)
    if chosen:
        return any(t == i for i, _ in chosen)
    timed = isinstance(r.transitions[t].transition, Timed)
    return timed and semantics.enabling_degree(r, t, m) > 0 and semantics.speed(r, t, m) > 0


def _carries(r: semantics.Rules, link: str, m: Marking) -> bool:
    transitions = ((t, r.transitions[t].transition) for t in r.timed)
    return any(
        isinstance(x, Timed)
        and x.transfer is not None
        and link in x.transfer.links
        and semantics.enabling_degree(r, t, m) > 0
        for t, x in transitions
    )
