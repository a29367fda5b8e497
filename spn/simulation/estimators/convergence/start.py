"""Rule 4: the initial state is forgotten.

All clocks start at time 0, whereas in the steady state their ages differ. The resulting transient
can outlast a run, and the warm-up rule then has no steady part to compare it with. So this rule
derives the necessary length from the delays: each clock must have been renewed several times, and
the phases of concurrent jobs, which move like random walks, must have spread over a whole cycle.
"""

import collections
from collections.abc import Iterator, Sequence

import numpy as np

from spn.core.arrays import Floats
from spn.core.net.model import ArcKind, Net, Transition, place_index, transition_index
from spn.core.net.timers import find_timers
from spn.simulation.engines.protocol import Counter
from spn.simulation.estimators.activity import Activity
from spn.simulation.estimators.barriers import count_inputs
from spn.simulation.estimators.convergence.facts import (
    INDICES,
    MIN_RENEWALS,
    RUN_LONGER,
    NetFacts,
    Problem,
    Severity,
)
from spn.structural.incidence import constant

MIN_GROUPS = 1.5  # between one group and two


def check_renewals(
    facts: NetFacts, counters: Floats, duration: float, runs: int
) -> Iterator[Problem]:
    """Report groups with so many clocks that they fire often before most clocks have ended.

    In a fleet of 4,096 new machines with gamma lifetimes, the first 200 failures satisfy the rule
    for events, although they are only the early ones. The age of an exponential clock is
    irrelevant.
    """
    clocks = facts.pool_clocks(facts.active_time(counters)) / duration
    starts = facts.pool_clocks(counters[Counter.STARTS])
    firings = facts.pool(counters[Counter.FIRINGS])
    is_young = (clocks > 1) & (starts < MIN_RENEWALS * runs * clocks) & ~facts.is_memoryless
    for i in facts.representatives:
        if is_young[i] and firings[i]:
            message = (
                f"the delays of {facts.family_name(i)} are long compared with the run; {RUN_LONGER}"
            )
            yield Problem(Severity.UNSAMPLED, message, facts.affected_by_group(i))


def check_diffusion(
    facts: NetFacts, runs: Sequence[Activity], counters: Floats, duration: float
) -> Iterator[Problem]:
    """Report concurrent jobs that their random delays have not yet shifted by a whole cycle.

    Two workers whose steps vary by 1 % need about 10,000 steps to forget that they began together.
    The cycle is that of the family which runs the most clocks.
    """
    firings = counters[Counter.FIRINGS] / len(runs)
    # The mean number of running clocks is the number of jobs. Clocks that hardly ever fire, such as
    # failures, belong to no cycle.
    clocks = np.where(firings < MIN_RENEWALS, 0.0, counters[Counter.CLOCK_TIME] / duration)
    jobs = round(clocks.sum())
    if jobs < 2:
        return
    family = facts.families == np.bincount(facts.families, clocks).argmax()
    busiest = int(np.argmax(np.where(family, clocks, 0.0)))
    # A job also passes a transition if its clock is cancelled, as the timeouts of most queued
    # requests are. The direct method counts no starts.
    starts = counters[Counter.STARTS, _list_arms(facts.net, busiest)].sum()
    passages = max(firings[busiest], starts / len(runs))
    period = runs[0].duration * _count_cohort(facts, runs, busiest) / passages
    # This is the variance that one job's phase gains in a run. One very long delay shifts a job no
    # better than one of a whole cycle does.
    variance = firings @ np.minimum(facts.variances, period**2) / jobs
    if not 0 < variance < period**2:
        return
    workers = max(2, round(clocks[family].sum()))
    # Workers that meet at a barrier start together in the steady state too.
    per_cycle = np.bincount(facts.families, firings)[facts.families] * period / runs[0].duration
    if not any(
        _is_barrier(t, workers) and not _joins_only_some(t, jobs, per_cycle[i])
        for i, t in enumerate(facts.net.transitions)
    ):
        message = (
            f"the jobs of {facts.family_name(busiest)} start together and drift apart very slowly; "
            "set a horizon, or give the delays more variance"
        )
        yield Problem(Severity.MINOR, message, facts.affected_by_group(busiest), slow_start=True)


def _list_arms(net: Net, i: int) -> list[int]:
    """Return the transitions in which the clocks of a transition can start, since they follow a job."""
    index = transition_index(net)
    timers = ([index[t.name] for t in timer.arms.values()] for timer in find_timers(net))
    return next((arms for arms in timers if i in arms), [i])


def _count_cohort(facts: NetFacts, runs: Sequence[Activity], i: int) -> float:
    """Return the most jobs that were seen at a transition at once."""
    max_tokens = np.max([run.extremes[1, 1] for run in runs], axis=0)
    index = place_index(facts.net)
    inputs = [index[arc.place] for arc in facts.timed[i].arcs if arc.kind is ArcKind.INPUT]
    return max(1.0, float(min(max_tokens[inputs], default=1.0)))


def _joins_only_some(barrier: Transition, jobs: int, per_cycle: float) -> bool:
    """Return whether a barrier forms groups of the jobs, which still drift against each other.

    Its family then fires once for each group in a cycle. With two groups, it takes half of the jobs.
    """
    return per_cycle > MIN_GROUPS and MIN_GROUPS * count_inputs(barrier) < jobs


def _is_barrier(transition: Transition, jobs: int) -> bool:
    """Return whether a transition takes a token for each job from one family of places."""
    if count_inputs(transition) < jobs:
        return False
    taken = collections.Counter[str]()
    for arc in transition.arcs:
        if arc.kind is ArcKind.INPUT:
            taken[INDICES.sub("", arc.place)] += constant(arc) or 0
    return max(taken.values()) >= jobs
