"""Rule 1: the transitions that can affect a measure have fired often enough.

Waiting for 200 firings of every transition would make most models with failures impractical. The
rule therefore estimates, by the renewal-reward theorem, which share of the time a rare transition
disturbs. A one-minute repair once a week takes 0.01 % of the time, and only widens the interval by
that much. A slow minute in every hour takes 1.7 %, and the run must sample it.

A transition is *undersampled* if it may still fire, but has not done so often enough. Its firings
are *events*. The *detour* of an event is the undersampled transitions that its tokens pass before
the net returns to its usual behaviour. The detour of a failure is its repair. Families and groups
of transitions are defined in :class:`~spn.simulation.estimators.convergence.facts.NetFacts`.
"""

import math
from collections.abc import Iterator, Sequence, Set

import numpy as np

from spn.core.arrays import Floats
from spn.core.formatting import count
from spn.core.net.model import initial_marking
from spn.core.net.names import list_statements
from spn.simulation.engines.protocol import Counter
from spn.simulation.estimators.activity import Activity
from spn.simulation.estimators.convergence.facts import (
    MIN_RARE_EVENTS,
    MIN_RENEWALS,
    RARE,
    RULE_OF_THREE,
    RUN_LONGER,
    NetFacts,
    Problem,
    Severity,
)

# A transition is common if it fires this often per replication, or is enabled for this share of the
# time. The value is a judgement: the first 64 replications then contain about six firings.
COMMON = 0.1
TIMER_CLOCKS = 0.5  # mean running clocks above which a transition runs for most of the time


def _sum_delays(facts: NetFacts, transitions: Set[int]) -> float:
    """Return the total mean delay of some transitions, counting one of each group."""
    return math.fsum({facts.groups[i]: facts.mean_delays[i] for i in transitions}.values())


class EventCheck:
    """Applies the rule to long runs, whose totals are `counters` and `duration` in seconds.

    A family has fired often enough after `min_firings` firings.

    Attributes
    ----------
    firings, required, expected : ndarray, shape (transitions,)
        The firings of each transition's group: observed, needed, and observed or else predicted.
    offers : ndarray, shape (transitions,)
        The random choices in which the group was an unlikely branch.
    clocks : ndarray, shape (transitions,)
        The mean number of its running clocks.
    is_preempted : ndarray of bool, shape (transitions,)
        Whether its clocks were often cancelled. The mean delay of such a timeout says nothing about
        how often it fires.
    racing : set of int
        The transitions that are preempted, or compete with a sampled one for tokens.
    timers : set of int
        The other transitions whose clocks usually run, such as the time to the next failure. The
        usual behaviour waits for neither kind, so their delays are part of no detour.
    """

    def __init__(
        self,
        facts: NetFacts,
        runs: Sequence[Activity],
        counters: Floats,
        duration: float,
        min_firings: int,
    ) -> None:
        self.facts = facts
        self.duration = duration
        self.firings = facts.pool(counters[Counter.FIRINGS])
        self.offers = facts.pool(counters[Counter.OFFERS])
        self.clocks = facts.pool(facts.active_time(counters)) / duration
        self.required = np.maximum(min_firings / facts.group_counts, MIN_RENEWALS * len(runs))
        ended = counters[Counter.FIRINGS] + len(runs) * facts.active_time(counters) / duration
        cancelled = facts.pool_clocks(counters[Counter.STARTS] - ended)
        self.is_preempted = cancelled >= self.required
        self.expected = facts.expected_firings(counters, facts.is_memoryless | ~self.is_preempted)
        self.sampled = set(np.flatnonzero(self.firings >= self.required).tolist())
        self.undersampled = set(range(len(self.firings))) - self.sampled
        if self.undersampled:
            marking = np.max([run.marking for run in runs], axis=0)
            possible = facts.graph.potentially_firable(marking)
            self.undersampled &= possible.union(np.flatnonzero(self.clocks).tolist())
        self.racing = facts.graph.rivals(self.sampled) if self.undersampled else set()
        self.racing.update(np.flatnonzero(self.is_preempted).tolist())
        self.timers = set(np.flatnonzero(self.clocks > TIMER_CLOCKS).tolist()) - self.racing

    def find_problems(self) -> Iterator[Problem]:
        """Yield the problems of causes, such as a failure, before those of their consequences."""
        families: dict[int, set[int]] = {}
        for i in sorted(self.undersampled, key=lambda i: (-self.offers[i], -self.clocks[i])):
            families.setdefault(self.facts.families[i], set()).add(i)
        blocked: set[str] = set()
        for members in families.values():
            measures = self.facts.affected(*self.facts.graph.elements(members)) - blocked
            if not measures:
                continue
            for problem in self._check_family(members, measures):
                yield problem
                if problem.severity >= Severity.UNSAMPLED:
                    blocked |= problem.measures

    def _check_family(self, members: Set[int], measures: frozenset[str]) -> Iterator[Problem]:
        facts = self.facts
        followers = facts.graph.followers(members, self.undersampled - self.timers - self.racing)
        detour = followers - self.timers - self.racing
        events = math.fsum({facts.groups[i]: self.expected[i] for i in members}.values())
        if not events:
            # This is a timeout that is always preempted, or a transition that was never enabled. It
            # may never fire, so wait only briefly, and only if three detours would matter.
            if RULE_OF_THREE * _sum_delays(facts, detour) > facts.precision * self.duration:
                yield Problem(Severity.INCONCLUSIVE, "", measures)
            return

        rarest = min((i for i in members if self.expected[i]), key=lambda i: self.expected[i])
        seconds = self._estimate_effect(members, detour)
        share = min(1.0, events * seconds / self.duration)
        # Once enough events have occurred, the variance of the sample reflects them.
        bias = share if events < MIN_RARE_EVENTS else 0.0
        # A timeout that rarely wins needs no more firings once its share is known well enough.
        is_known = self.is_preempted[rarest] and events >= MIN_RARE_EVENTS
        if share <= facts.negligible * (math.sqrt(events) if is_known else 1):
            yield Problem(Severity.MINOR, "", measures, bias)
            measures &= self._find_sensitive(rarest, followers, share, seconds)

        fired = round(self.firings[rarest])
        frequency = f"fired only {count(fired, 'time')}" if fired else "never fired"
        name = facts.family_name(rarest)
        message = f"{name} {frequency}, so its effect is uncertain; {RUN_LONGER}"
        growth = self.required[rarest] / self.expected[rarest]
        yield Problem(Severity.UNSAMPLED, message, measures, bias, growth, subjects=(name,))

    def _estimate_effect(self, members: Set[int], detour: Set[int]) -> float:
        """Return the seconds for which one event disturbs the net; infinite if that is unknown."""
        facts = self.facts
        seconds = _sum_delays(facts, detour)
        # A timer without a repair is no failure: it may switch a mode or release a burst.
        is_switch = not seconds and not self.timers.isdisjoint(members)
        # Nor does the effect end if, say, a machine is throttled for good.
        if is_switch or not facts.graph.can_be_undone(members):
            return math.inf
        # A failure also destroys the work in progress, such as the steps since a checkpoint.
        interrupted = facts.graph.rivals(members | detour) & self.sampled
        lost_work = [facts.mean_delays[i] for i in interrupted if not facts.is_memoryless[i]]
        return seconds + float(max(lost_work, default=0.0))

    def _find_sensitive(self, i: int, detour: Set[int], share: float, seconds: float) -> set[str]:
        """Return the measures for which events matter although their share of the time is small.

        An outage of 10,000 s once in 10^8 s hardly changes a throughput. But it is the whole of
        ``P(#down > 0)``, and at 0.5 arrivals per second, its backlog adds 0.5 to the mean queue.
        """
        facts = self.facts
        sensitive: set[str] = set()
        # A transition that is seldom enabled, such as a repair, is judged through its cause.
        if self.clocks[i] < RARE and not self.offers[i]:
            return sensitive
        # An outage also delays all the jobs that arrive during it.
        backlog = seconds * self.firings.max() / self.duration
        if share * backlog > facts.negligible:
            sensitive |= facts.queue_lengths
        if not self.firings[i]:
            sensitive |= facts.measuring(*facts.graph.list_exclusive_elements(detour))
        return sensitive


def check_replicated_events(
    facts: NetFacts, counters: Floats, duration: float, replications: int, *, open_ended: bool
) -> Iterator[Problem]:
    """Apply the rule to replications, whose means are `counters` and `duration` in seconds.

    An event changes a result by its probability times the share of a replication that its detour
    takes. If the result is the length of the replication (`open_ended`), that share can exceed 1.

    For example, a job of 1 s that hangs for 20 s once in 200 runs takes 10 % longer on average.
    """
    firings = facts.pool(counters[Counter.FIRINGS])
    expected = facts.expected_firings(counters, facts.is_memoryless)
    active = facts.pool(facts.active_time(counters))
    rare = set(np.flatnonzero(firings < COMMON).tolist())
    seldom_enabled = set(np.flatnonzero(active < COMMON * duration).tolist())
    for i in sorted(rare.intersection(facts.representatives)):
        if not (expected[i] or active[i]) or replications * expected[i] >= MIN_RARE_EVENTS:
            continue
        detour = facts.graph.followers({i}, rare & seldom_enabled) - {i}
        detour_share = _sum_delays(facts, detour) / duration
        share = expected[i] or RULE_OF_THREE / replications
        if open_ended:
            share *= max(1.0, detour_share)
        elif detour_share and facts.graph.can_be_undone({i}):
            share *= min(1.0, detour_share)
        measures = facts.affected_by_group(i)
        if not expected[i]:  # Only a bound on its probability is known.
            if share > facts.precision:
                yield Problem(Severity.INCONCLUSIVE, "", measures)
            continue
        if share <= facts.negligible:
            yield Problem(Severity.MINOR, "", measures, share)
            continue
        required = MIN_RARE_EVENTS / expected[i]
        message = (
            f"{facts.family_name(i)} fires only about once in {1 / expected[i]:.3g} replications; "
            f"run more than {required:,.0f}"
        )
        growth = required / replications
        subjects = (facts.family_name(i),)
        yield Problem(Severity.UNSAMPLED, message, measures, share, growth, subjects=subjects)


def extrapolate_firings(facts: NetFacts, counters: Floats, replications: int) -> Floats:
    """Estimate the firings of all replications from the mean `counters` of the first few.

    A failure with the probability 0.001 is usually absent from the first few, but not from 100,000.
    It and its repair then get one firing each, so that no note claims that they never fired.
    """
    firings = replications * counters[Counter.FIRINGS]
    expected = replications * facts.expected_firings(counters, facts.is_memoryless)
    unseen = set(np.flatnonzero(facts.pool(firings) == 0).tolist())
    likely = {i for i in unseen if expected[i] > RULE_OF_THREE}
    firings[list(facts.graph.followers(likely, unseen))] = 1.0
    return np.asarray(firings)


def find_unfired(facts: NetFacts, firings: Floats) -> list[int]:
    """Return the transitions that never fired, although their arcs may allow it."""
    unfired = set(np.flatnonzero(facts.pool(firings) == 0).tolist())
    if unfired:
        unfired &= facts.graph.potentially_firable(initial_marking(facts.net))
        # The engines do not count the immediate firings that lead to the first tangible marking.
        unfired &= facts.graph.find_firable_after_start()
    return sorted(unfired)


def list_unfired(facts: NetFacts, firings: Floats) -> list[str]:
    """Name the transitions that never fired, although they may be able to affect a measure."""
    family_firings = np.bincount(facts.families, firings)
    names = []
    for i in find_unfired(facts, firings):
        name = facts.net.transitions[i].name
        if facts.affected(("transition", name)):
            names.append(name if family_firings[facts.families[i]] else facts.family_name(i))
    return list_statements(names)
