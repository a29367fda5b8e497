"""Rule 3: no token count is still moving to new values."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence

import numpy as np
from numpy.typing import NDArray

from spn.core.arrays import Floats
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

# about 0 for a stationary series, 0.87 for a random walk, 0.98 for a trend
MAX_TOKEN_CORRELATION = 0.65


def check_drift(
    facts: NetFacts, runs: Sequence[Activity], counters: Floats, *, only_trends: bool = False
) -> Iterator[Problem]:
    """Report token counts that move like a trend or a random walk (von Neumann's ratio).

    With `only_trends`, a count must rise or fall throughout a run, as the steps since the last
    checkpoint do.
    """
    # One run at a time, since these arrays are the peak of the memory for a large net.
    statistics = np.stack([_describe_steps(run.tokens) for run in runs], axis=1)
    variance, squared_step, least_step, largest_step, fewest = statistics
    variance = variance.mean(axis=0)
    is_correlated = squared_step.mean(axis=0) < 2 * (1 - MAX_TOKEN_CORRELATION) * variance
    if not is_correlated.any():
        return
    is_growing = least_step.max(axis=0) > 0
    is_shrinking = largest_step.min(axis=0) < 0
    is_moving = is_growing | is_shrinking
    if not only_trends:
        is_moving |= _find_new_extremes(facts, runs)
    is_drifting = is_correlated & is_moving
    is_saturated = fewest.min(axis=0) > list(facts.graph.saturation.values())
    # A trend may end when some place runs empty or reaches a threshold.
    may_end = (is_shrinking | (is_growing & ~is_saturated)).any()
    is_lasting = not may_end and sum(run.firings.sum() for run in runs) >= LONG_RUN

    for p in np.flatnonzero(is_drifting).tolist():
        name = facts.net.places[p].name
        if name in facts.version_counters:
            continue
        measures = facts.affected(("place", name))
        direct = facts.measuring(("place", name))
        if is_growing[p] and is_saturated[p]:
            # Further tokens change nothing, so only the measures of this place are undefined.
            message = (
                f"the token count of {name} keeps growing, so it has no steady state; lower the "
                "load, or set a horizon"
            )
            severity = Severity.UNRESOLVABLE if is_lasting else Severity.UNSAMPLED
            yield Problem(severity, message, direct, math.inf)
            yield Problem(Severity.MINOR, message, measures)
            continue
        message = (
            f"the token count of {name} still drifts: the run is too short, or there is no steady state; "
            f"{RUN_LONGER}"
        )
        if is_lasting and name not in bounds(facts.net).most:
            # Each run is so far about one observation of a count that wanders without a bound.
            tolerance = facts.precision * np.mean([run.tokens[:, p] for run in runs])
            growth = float(variance[p] / tolerance**2)
            yield Problem(Severity.UNSAMPLED, message, direct, math.inf, growth)
        if not is_shrinking[p] and _is_balanced(facts, p, runs, counters):
            measures = direct
        yield Problem(Severity.UNSAMPLED, message, measures)


def _describe_steps(tokens: Floats) -> list[Floats]:
    """Return each column's variance, mean squared, least and largest step, and later minimum."""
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

    A count that wanders within a range that it has covered reveals no new behaviour.
    """
    own = np.max([run.extremes for run in runs], axis=0).transpose(2, 0, 1)
    pooled = np.full_like(own, -np.inf)
    np.maximum.at(pooled, facts.place_families, own)
    early, whole = pooled[facts.place_families].transpose(1, 0, 2)
    return np.asarray((whole > early).any(axis=1))


def _is_balanced(facts: NetFacts, p: int, runs: Sequence[Activity], counters: Floats) -> bool:
    """Return whether a place is a plain buffer whose inflow and outflow differ negligibly.

    If such a buffer runs empty, it slows its consumers by no more than that difference.
    """
    name = facts.net.places[p].name
    outflow = counters[Counter.FIRINGS, facts.graph.consumers[name]].sum()
    change = sum(np.ptp(run.tokens[:, p]) for run in runs)
    return facts.graph.saturation[name] <= 1 and bool(change < facts.negligible * outflow)
