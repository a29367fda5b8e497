"""Rule 3: no token count is still moving to new values.

A sender that starts with a large credit runs at full speed until the credit is used up. Its
throughput looks stationary all that time, and only the falling token count shows that it will
change. This rule therefore tests all places, whether they are measured or not.

The test is von Neumann's ratio of the mean squared successive difference to the variance, which is
about 2 (1 - r) for the lag-1 autocorrelation r. It is applied to the mean token counts of
consecutive parts of each run. A place is *saturated* if it holds so many tokens that further ones
change no transition's behaviour, like the queue of an overloaded server. It *runs away* if its tokens
bring further ones ever faster, like a queue whose waiting requests are retried. It
*thrashes* if they only slow down its own servers.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace

import numpy as np
from numpy.typing import NDArray

from spn.core.arrays import Floats
from spn.core.note import NoteKind
from spn.simulation.engines.protocol import Counter
from spn.simulation.estimators.activity import Activity
from spn.simulation.estimators.convergence.facts import (
    LONG_RUN,
    RUN_LONGER,
    NetFacts,
    Problem,
    Severity,
)
from spn.structural.bounds import bounds

# The statistic r is about 0 for a stationary series, 0.83 for a random walk and 0.98 for a trend
# of 16 values. The threshold between them is a judgement.
MAX_TOKEN_CORRELATION = 0.65
# Standard errors by which the mean step of a count must exceed 0 for its growth to be certain. A
# queue at load 1 can rise throughout one run by chance, but is far from this in all runs together.
MIN_GROWTH_SCORE = 6
# Each transfer on an overloaded link takes a few hundred bytes, so a run with more is not extended.
MAX_TRANSFERS = 1_000_000
# Factor by which growth per second must rise from the second to the last quarter of a run. It is 1
# for a constant overload, 1.5 for quadratic and 2.3 for exponential growth.
MIN_ACCELERATION = 1.25
# Tokens that must be gained in each of these quarters, far more than a random walk moves.
MIN_GAIN = 10_000


def check_drift(
    facts: NetFacts,
    runs: Sequence[Activity],
    counters: Floats,
    *,
    awaits_event: bool = True,
    only_trends: bool = False,
) -> Iterator[Problem]:
    """Report token counts that move like a trend or a random walk (von Neumann's ratio).

    With `only_trends`, a count must rise or fall throughout a run, as the steps since the last
    checkpoint do. With `awaits_event`, the runs may have missed a firing that would end a trend.
    """
    # One run at a time, since these arrays are the peak of the memory for a large net.
    statistics = np.stack([_describe_steps(run.tokens) for run in runs], axis=1)
    variance, squared_step, least_step, largest_step, min_tokens = statistics
    variance = variance.mean(axis=0)
    is_correlated = squared_step.mean(axis=0) < 2 * (1 - MAX_TOKEN_CORRELATION) * variance
    if not is_correlated.any():
        return
    # A count grows or shrinks if it does so at every step of at least one run.
    is_growing = least_step.max(axis=0) > 0
    is_shrinking = largest_step.min(axis=0) < 0
    is_moving = is_growing | is_shrinking
    if not only_trends:
        is_moving |= _find_new_extremes(facts, runs)
    is_drifting = is_correlated & is_moving
    is_saturated = min_tokens.min(axis=0) > list(facts.graph.saturation.values())
    is_congested = np.zeros_like(is_growing)
    if is_growing.any():
        is_congested |= _find_congested(facts, counters, sum(run.duration for run in runs))
    is_runaway = is_growing & np.any([_find_accelerating(facts, run) for run in runs], axis=0)
    is_slowing = min_tokens.min(axis=0) > list(facts.graph.slowing_above.values())
    changes_rates = is_runaway | (is_slowing & ~is_saturated)
    is_saturated |= is_congested | changes_rates
    # A trend may end when some place runs empty or reaches a threshold.
    may_end = (is_shrinking | (is_growing & ~is_saturated)).any()
    is_lasting = not may_end and sum(run.firings.sum() for run in runs) >= LONG_RUN

    for p in np.flatnonzero(is_drifting).tolist():
        name = facts.net.places[p].name
        # The version number of a parameter server grows for ever, and that is harmless.
        if name in facts.version_counters:
            continue
        measures = facts.affected(("place", name))
        direct_measures = facts.measuring(("place", name))
        message = (
            f"the token count of {name} still drifts: the run is too short, or there is no steady state; "
            f"{RUN_LONGER}"
        )
        kind = NoteKind.SHORT_RUN
        if (is_growing[p] or is_lasting) and name not in bounds(facts.net).most:
            kind = NoteKind.DRIFT
        if is_growing[p] and is_saturated[p]:
            is_permanent = kind is NoteKind.DRIFT and is_lasting and not awaits_event
            if is_permanent and _rises_clearly(p, runs):
                kind = NoteKind.NO_STEADY_STATE
            # Unless further tokens change a rate, only the measures of this place are undefined.
            undefined = measures if changes_rates[p] else direct_measures
            severity = Severity.UNRESOLVABLE if is_lasting else Severity.UNSAMPLED
            yield Problem(severity, message, undefined, math.inf, kind=kind, subjects=(name,))
            is_large = sum(run.marking[p] for run in runs) > MAX_TRANSFERS
            # A runaway place takes nearly all further firings, so that time hardly advances.
            ends_run = bool(is_lasting and (is_runaway[p] or (is_congested[p] and is_large)))
            yield Problem(
                Severity.MINOR, message, measures, kind=kind, subjects=(name,), ends_run=ends_run
            )
            continue
        problem = Problem(Severity.UNSAMPLED, message, measures, kind=kind, subjects=(name,))
        if is_lasting and kind is NoteKind.DRIFT:
            # An M/M/1 queue at load 1 wanders without a bound, so each run is about one observation
            # of its length. The growth that this implies usually makes the estimator give up.
            tolerance = facts.precision * np.mean([run.tokens[:, p] for run in runs])
            growth = float(variance[p] / tolerance**2)
            yield replace(problem, measures=direct_measures, bias=math.inf, growth=growth)
        if not is_shrinking[p] and _is_balanced(facts, p, runs, counters):
            problem = replace(problem, measures=direct_measures)
        yield problem


def _find_congested(facts: NetFacts, counters: Floats, duration: float) -> list[bool]:
    """Return which places have no bound, and are emptied only by transfers over overloaded links.

    Each further token starts a transfer at once, but the link carries no more bytes for it. A link
    is overloaded if the bytes of the transfers that start on it exceed its capacity.
    """
    routes = {i: t.transfer.links for i, t in facts.timed.items() if t.transfer}
    offered = dict.fromkeys((link.name for link in facts.net.links), 0.0)
    for i, route in routes.items():
        for name in route:
            offered[name] += counters[Counter.STARTS, i] * facts.timed[i].distribution.mean()
    full = {link.name for link in facts.net.links if offered[link.name] > link.capacity * duration}
    congested = {i for i, route in routes.items() if not full.isdisjoint(route)}
    return [
        bool(consumers) and congested.issuperset(consumers) and name not in bounds(facts.net).most
        for name, consumers in facts.graph.consumers.items()
    ]


def _find_accelerating(facts: NetFacts, run: Activity) -> NDArray[np.bool_]:
    """Return which places have no bound, grow ever faster, and have passed all their thresholds."""
    ends = [(len(run.times) - 1) * quarter // 4 for quarter in range(1, 5)]
    early, _, late = np.diff([run.token_changes[k] for k in ends], axis=0)
    early_seconds, _, late_seconds = np.diff([run.times[k] for k in ends])
    is_accelerating: NDArray[np.bool_] = np.minimum(early, late) > MIN_GAIN
    is_accelerating &= late * early_seconds > MIN_ACCELERATION * early * late_seconds
    for p in np.flatnonzero(is_accelerating).tolist():
        name = facts.net.places[p].name
        is_linear = run.tokens[:, p].min() > facts.graph.linear_above[name]
        is_accelerating[p] = is_linear and name not in bounds(facts.net).most
    return is_accelerating


def _rises_clearly(p: int, runs: Sequence[Activity]) -> bool:
    steps = np.concatenate([np.diff(run.tokens[:, p]) for run in runs])
    return bool(steps.mean() * math.sqrt(len(steps)) > MIN_GROWTH_SCORE * steps.std())


def _describe_steps(tokens: Floats) -> list[Floats]:
    """Return five statistics of each column of `tokens`, which has the shape (groups, places).

    They are its variance, its mean squared, least and largest step, and its minimum after the first
    group, in which a growing queue may still have been short.
    """
    steps = np.diff(tokens, axis=0)
    return [
        (tokens - tokens[0]).var(axis=0, ddof=1),
        (steps**2).mean(axis=0),
        steps.min(axis=0),
        steps.max(axis=0),
        tokens[1:].min(axis=0),
    ]


def _find_new_extremes(facts: NetFacts, runs: Sequence[Activity]) -> NDArray[np.bool_]:
    """Return which places, with their replicas, reached new counts after a quarter of the runs.

    A count that wanders within a range that it has covered reveals no new behaviour. Without this
    test, the alternating groups of tests/simulation/estimators/test_batch_delays.py take ten times
    as many firings.
    """
    extremes = np.max([run.extremes for run in runs], axis=0).transpose(2, 0, 1)
    pooled = np.full_like(extremes, -np.inf)
    np.maximum.at(pooled, facts.place_families, extremes)
    early, whole = pooled[facts.place_families].transpose(1, 0, 2)
    return np.asarray((whole > early).any(axis=1))


def _is_balanced(facts: NetFacts, p: int, runs: Sequence[Activity], counters: Floats) -> bool:
    """Return whether a place is a plain buffer whose inflow and outflow differ negligibly.

    If such a buffer runs empty, it slows its consumers by no more than that difference. This lets
    the throughput of an M/M/1 queue at load 1 converge, although its length does not.
    """
    name = facts.net.places[p].name
    outflow = counters[Counter.FIRINGS, facts.graph.consumers[name]].sum()
    change = sum(np.ptp(run.tokens[:, p]) for run in runs)
    return facts.graph.saturation[name] <= 1 and bool(change < facts.negligible * outflow)
