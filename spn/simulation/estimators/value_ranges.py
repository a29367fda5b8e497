"""Distinguishes impossible events from events that a simulation has merely not observed.

A transition that never fired has throughput 0 in every batch and thus no sample variance. A
half-width of 0 is only justified if the reachability graph shows that the value cannot vary.
"""

import math
from collections.abc import Iterable
from contextlib import suppress

from spn.core.errors import SpnError
from spn.core.expr.nodes import constant, equal
from spn.core.measure import (
    Average,
    FiringRate,
    LinkRate,
    Reward,
    RunningClocks,
    StampReward,
    TimeAverage,
)
from spn.core.net import semantics
from spn.core.net.model import Marking, Net, Timed, transition_index
from spn.simulation.control import Control
from spn.simulation.engines.rewards import evaluate_reward
from spn.simulation.estimators.recurrent_classes import MarkingGraph
from spn.simulation.streams import Simulator
from spn.statespace.untimed import untimed_net

# Firings for which a run waits for an unobserved event, or follows up any other weak doubt. This is
# a judgement of what a user hardly notices. A timeout that can never win costs this much in every
# run.
MIN_EFFORT = 1_000_000
UNTIMED_FIRINGS = 100_000  # They take less time than the set-up of a proof.
CLOSE = 1e-9  # relative rounding error of sums
Range = tuple[float, float]


class ValueRanges:
    """The ranges of rewards over the reachable markings, if those are known.

    With ``closed``, only the markings that matter in the long run are considered.
    """

    def __init__(self, graph: MarkingGraph | None, *, closed: bool) -> None:
        self.has_graph = graph is not None
        self._ranges: dict[Reward, Range | None] = {}
        self._rules = None if graph is None else semantics.rules(graph.net)
        self._markings: tuple[Marking, ...] = ()
        if graph is not None:
            self._markings = graph.lasting if closed else tuple(graph.successors)

    def may_vary(self, reward: Reward, value: float) -> bool:
        """Return whether a reward that was always `value` could have taken other values.

        A time average at an end of its range, such as ``P(#down > 0) = 0``, means that some
        markings were never visited. A constant inside the range is taken to be the mean of a
        regular cycle. If the range is unknown, any integer may be one of its ends.
        """
        if isinstance(reward, StampReward):
            return value == 0
        if isinstance(reward, FiringRate):
            return value == 0 and self.range(reward) != (0, 0)
        limits = self.range(reward)
        if limits is None:
            return math.isclose(value, round(value), rel_tol=CLOSE)
        low, high = limits
        return low < high and any(math.isclose(value, end, rel_tol=CLOSE) for end in limits)

    def varies_at_firings(self, reward: Reward) -> bool:
        """Return whether a reward may earn different amounts at the firings of its transition."""
        if not isinstance(reward, FiringRate) or constant(reward.value) is not None:
            return False
        if (rules := self._rules) is None:
            return True
        t = transition_index(rules.net)[reward.transition]
        with suppress(SpnError):
            values = {
                evaluate_reward(rules, reward.value, m)
                for m in self._markings
                if _can_fire(rules, t, m)
            }
            return len(values) > 1
        return True

    def range(self, reward: Reward) -> Range | None:
        """Return the minimum and maximum of a reward, or None if they are unknown."""
        if reward not in self._ranges:
            try:
                self._ranges[reward] = (
                    None if self._rules is None else _extremes(self._values(self._rules, reward))
                )
            except SpnError:
                self._ranges[reward] = None
        return self._ranges[reward]

    def _values(self, rules: semantics.Rules, reward: Reward) -> Iterable[float]:
        """Return a reward's value in each marking; for a rate, 1 if it is earned there, else 0."""
        index = transition_index(rules.net)
        tangible = (m for m in self._markings if not semantics.is_vanishing(rules, m))
        match reward:
            case FiringRate(transition=name, value=expression):
                fires = (
                    _can_fire(rules, index[name], m) and evaluate_reward(rules, expression, m)
                    for m in self._markings
                )
                return (float(bool(x)) for x in fires)
            case TimeAverage(value=expression):
                return (evaluate_reward(rules, expression, m) for m in tangible)
            case RunningClocks(transition=name):
                return (float(semantics.running_clocks(rules, index[name], m)) for m in tangible)
            case LinkRate(link=link):
                return (float(_is_link_busy(rules, link, m)) for m in tangible)
        raise TypeError(f"{reward} is not a state reward")


def find_other_value(net: Net, average: Average, value: int) -> bool:
    """Return whether a run of the untimed net shows that the x of ``E(x | t)`` can leave `value`.

    A proof that x is constant would hold for any delays, so such a run shows that there is none.
    With their regular delays, the 16 workers of sgd/ssp.spn seldom wait for each other, and the
    staleness looks constant. The search for a proof takes 15 s, but in the untimed net a worker has
    to wait after a few steps.
    """
    assert average.given is not None
    exceptions = FiringRate(average.given, ~equal(average.value, value))
    control = Control(n_jobs=1, max_seconds=math.inf, max_firings=math.inf)
    with suppress(SpnError):  # The delays may be what keeps the net from an invalid marking.
        run = Simulator(untimed_net(net), [exceptions], seed=0, control=control).trajectory(0)
        run.run(UNTIMED_FIRINGS, math.inf)
        return bool(run.totals()[0])
    return False


def _extremes(values: Iterable[float]) -> Range:
    distinct = set(values)
    return min(distinct, default=0.0), max(distinct, default=0.0)


def _can_fire(rules: semantics.Rules, t: int, marking: Marking) -> bool:
    immediates = semantics.enabled_immediates(rules, marking)
    if immediates:
        return any(t == i for i, _ in immediates)
    timed = isinstance(rules.transitions[t].transition, Timed)
    return (
        timed
        and semantics.enabling_degree(rules, t, marking) > 0
        and semantics.speed(rules, t, marking) > 0
    )


def _is_link_busy(rules: semantics.Rules, link: str, marking: Marking) -> bool:
    transitions = ((t, rules.transitions[t].transition) for t in rules.timed)
    return any(
        isinstance(transition, Timed)
        and transition.transfer is not None
        and link in transition.transfer.links
        and semantics.enabling_degree(rules, t, marking) > 0
        for t, transition in transitions
    )
