"""The convergence rules that apply to each kind of run.

Long runs must pass the four rules here, and that of ``recovery``. Short runs accept an error of a few
percent, so they skip that rule and the tests for wandering token counts and slowly separating jobs.
Replications are meant to depend on their start, so only the rules for events and tails apply.

Throughout, `counters` has one row per :class:`~spn.simulation.engines.protocol.Counter` and one
column per transition.
"""

from collections.abc import Iterator, Sequence

import numpy as np

from spn.core.arrays import Floats
from spn.core.grouping import group_pairs
from spn.core.net.model import transition_index
from spn.core.net.replays import find_cursors
from spn.core.note import NoteKind
from spn.simulation.engines.protocol import Counter
from spn.simulation.estimators.activity import Activity
from spn.simulation.estimators.convergence.drift import check_drift
from spn.simulation.estimators.convergence.events import EventCheck, check_replicated_events
from spn.simulation.estimators.convergence.facts import (
    MIN_FIRINGS,
    RUN_LONGER,
    NetFacts,
    Problem,
    Severity,
)
from spn.simulation.estimators.convergence.start import check_diffusion, check_renewals
from spn.simulation.estimators.convergence.tails import check_moments, check_tails

# With fewer repetitions of a recording, an unfinished one can bias a mean beyond its interval.
MIN_REPETITIONS = 4


def check_long_runs(facts: NetFacts, runs: Sequence[Activity]) -> list[Problem]:
    """Return the problems of independent long runs."""
    counters = np.sum([run.counters for run in runs], axis=0)
    duration = sum(run.duration for run in runs)
    rare = _check_rare_draws(facts, runs, counters, duration, MIN_FIRINGS)
    renewals = list(check_renewals(facts, counters, duration, len(runs)))
    # A queue that grows during a long outage may shrink after a repair that no run has seen.
    awaits_event = any(p.severity >= Severity.UNSAMPLED for p in (*rare, *renewals))
    drift = list(check_drift(facts, runs, counters, awaits_event=awaits_event))
    problems = [*rare, *drift, *renewals]
    # The transfers that pile up on an overloaded link did not start together.
    if all(problem.kind is not NoteKind.NO_STEADY_STATE for problem in drift):
        problems += check_diffusion(facts, runs, counters, duration)
    return problems


def check_short_runs(facts: NetFacts, runs: Sequence[Activity], min_firings: int) -> list[Problem]:
    """Return the problems of short runs that can make them miss a part of the net's behaviour."""
    counters = np.sum([run.counters for run in runs], axis=0)
    duration = sum(run.duration for run in runs)
    return [
        *_check_rare_draws(facts, runs, counters, duration, min_firings),
        *check_drift(facts, runs, counters, only_trends=True),
        *check_renewals(facts, counters, duration, len(runs)),
    ]


def _check_rare_draws(
    facts: NetFacts, runs: Sequence[Activity], counters: Floats, duration: float, min_firings: int
) -> list[Problem]:
    # Estimate the clocks that are unfinished at the end of each run by their mean number plus 1.
    running = len(runs) * (1 + counters[Counter.CLOCK_TIME] / duration)
    return [
        *check_moments(facts, counters, running),
        *EventCheck(facts, runs, counters, duration, min_firings).find_problems(),
        *check_tails(facts, counters, duration),
        *_check_recordings(facts, runs),
    ]


def _check_recordings(facts: NetFacts, runs: Sequence[Activity]) -> Iterator[Problem]:
    """Report runs that have seen only a part of a recording, which is the same part in all of them."""
    index = transition_index(facts.net)
    starts = np.min([run.counters[Counter.STARTS] for run in runs], axis=0)
    users = group_pairs(
        (cursor, index[name]) for (name, _), cursor in find_cursors(facts.net).items()
    )
    for cursor, own in users.items():
        repetitions = starts[own].sum() / len(cursor.values)
        if 0 < repetitions < MIN_REPETITIONS:
            message = f"the run is too short for the recording that {facts.family_name(own[0])} replays; {RUN_LONGER}"
            affected = facts.affected_by_group(own[0])
            yield Problem(
                Severity.UNSAMPLED, message, affected, growth=MIN_REPETITIONS / repetitions
            )
            return


def check_replications(
    facts: NetFacts, counters: Floats, duration: float, replications: int, *, open_ended: bool
) -> list[Problem]:
    """Return the problems of replications, whose means are `counters` and `duration` in seconds.

    They are `open_ended` if their mean duration is what is measured.
    """
    problems = [
        *check_replicated_events(facts, counters, duration, replications, open_ended=open_ended),
        *check_tails(facts, replications * counters, replications * duration),
    ]
    # A horizon cuts a heavy tail short, but a mean passage time inherits its infinite variance.
    if open_ended:
        problems += check_moments(facts, counters, np.zeros(counters.shape[1]))
    return problems
