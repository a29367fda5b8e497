"""The rules that apply to long runs and to replications."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from spn.simulation.engines.protocol import Counter, Floats
from spn.simulation.estimators.activity import Activity
from spn.simulation.estimators.convergence.drift import check_drift
from spn.simulation.estimators.convergence.events import EventCheck, check_replicated_events
from spn.simulation.estimators.convergence.facts import NetFacts, Problem
from spn.simulation.estimators.convergence.start import check_diffusion, check_renewals
from spn.simulation.estimators.convergence.tails import check_moments, check_tails


def check_long_runs(facts: NetFacts, runs: Sequence[Activity]) -> list[Problem]:
    """Return the problems of independent long runs."""
    counters = np.sum([run.counters for run in runs], axis=0)
    duration = sum(run.duration for run in runs)
    running = len(runs) * (1 + counters[Counter.CLOCK_TIME] / duration)
    return [
        *check_moments(facts, counters, running),
        *EventCheck(facts, runs, counters, duration).find_problems(),
        *check_tails(facts, counters, duration),
        *check_drift(facts, runs, counters),
        *check_renewals(facts, counters, duration, len(runs)),
        *check_diffusion(facts, runs, counters, duration),
    ]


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
    if open_ended:
        problems += check_moments(facts, counters, np.zeros(counters.shape[1]))
    return problems
