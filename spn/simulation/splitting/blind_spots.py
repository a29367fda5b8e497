"""Checks for routes to a rare event that splitting does not make more likely.

Splitting copies paths whose marking approaches the event. It does not help a path to fire an
improbable transition or to draw a very long delay. The usual convergence checks dismiss these if
they are rare compared with the precision, but they may be far more likely than the event itself.
"""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np

from spn.simulation.engines.protocol import Counter, Floats
from spn.simulation.estimators.convergence.draws import longest_branch_probability
from spn.simulation.estimators.convergence.facts import (
    MIN_RARE_EVENTS,
    RARE,
    NetFacts,
    Problem,
    Severity,
)
from spn.simulation.estimators.convergence.tails import has_heavy_tail

ADVICE = "splitting cannot favour that route to the event, so use an exact method"


def _pool_expected_firings(facts: NetFacts, counters: Floats) -> Floats:
    expected = [facts.expected_firings(i, counters) for i in range(counters.shape[1])]
    return np.bincount(facts.families, expected)[facts.families].astype(np.float64)


def find_blind_spots(
    facts: NetFacts, counters: Floats, duration: float, retrials: Floats
) -> Iterator[Problem]:
    """Report rare firings and draws, given the counters of the main paths and of the retrials.

    The main paths lasted ``duration`` seconds.
    """
    active = facts.active_time(counters)
    busiest = counters[Counter.FIRINGS].max()
    pooled = _pool_expected_firings(facts, counters)
    # A transition that is seldom enabled may fire often enough on the copied paths.
    exposed = (active > RARE * duration) | (counters[Counter.OFFERS] > RARE * busiest)
    missed = exposed & (pooled > 0) & (pooled < MIN_RARE_EVENTS)
    # Near the event, the same holds for all paths together.
    total = counters + retrials
    near = facts.active_time(total)
    everywhere = _pool_expected_firings(facts, total)
    exposed = (near > RARE * near.max()) | (RARE * total[Counter.OFFERS] > everywhere)
    missed |= exposed & (everywhere > 0) & (everywhere < MIN_RARE_EVENTS)
    for i in np.flatnonzero(missed).tolist():
        message = f"{facts.net.transitions[i].name} is often enabled but hardly ever fires"
        yield facts.problem(i, Severity.UNSAMPLED, f"{message}; {ADVICE}")
    for i in {facts.families[i]: i for i in facts.timed if counters[Counter.STARTS, i]}.values():
        distribution = facts.distributions[facts.distribution_index[i]]
        probability = longest_branch_probability(distribution)
        if has_heavy_tail(distribution) or (
            probability < RARE and pooled[i] * probability < MIN_RARE_EVENTS
        ):
            message = f"one very long delay of {facts.timed[i].name} may cause the event"
            yield facts.problem(i, Severity.UNCHECKED, f"{message}; {ADVICE}")
