"""Checks for routes to a rare event that splitting does not make more likely.

Splitting copies paths whose marking approaches the event. It does not help a path to fire an
improbable transition or to draw a very long delay. The usual convergence checks dismiss these if
they are rare compared with the precision, but they may be far more likely than the event itself.
"""

from collections.abc import Iterator

import numpy as np

from spn.core.arrays import Floats
from spn.core.distributions.base import Distribution
from spn.simulation.engines.protocol import Counter
from spn.simulation.estimators.convergence.facts import (
    MIN_RARE_EVENTS,
    RARE,
    NetFacts,
    Problem,
    Severity,
)

ADVICE = "splitting cannot favour that route to the event, so use an exact method"


def _has_heavy_tail(distribution: Distribution) -> bool:
    """Return whether the far quantiles grow clearly faster than those of an exponential tail."""
    near, middle, far = distribution.quantile(1 - np.array([1e-2, 1e-6, 1e-12]))
    return bool(middle > 6 * near or far > 2.2 * middle)  # Exponential ratios are 3 and 2.


def find_blind_spots(
    facts: NetFacts, counters: Floats, duration: float, retrials: Floats
) -> Iterator[Problem]:
    """Report rare firings and draws, given the counters of the main paths and of the retrials.

    The main paths lasted ``duration`` seconds.
    """
    active = facts.active_time(counters)
    busiest = counters[Counter.FIRINGS].max()
    pooled = facts.expected_firings(counters, facts.is_memoryless)
    # A transition that is seldom enabled may fire often enough on the copied paths.
    exposed = (active > RARE * duration) | (counters[Counter.OFFERS] > RARE * busiest)
    missed = exposed & (pooled > 0) & (pooled < MIN_RARE_EVENTS)
    # Near the event, the same holds for all paths together.
    total = counters + retrials
    near = facts.active_time(total)
    everywhere = facts.expected_firings(total, facts.is_memoryless)
    exposed = (near > RARE * near.max()) | (RARE * total[Counter.OFFERS] > everywhere)
    missed |= exposed & (everywhere > 0) & (everywhere < MIN_RARE_EVENTS)
    for i in np.flatnonzero(missed).tolist():
        message = f"{facts.net.transitions[i].name} is often enabled but hardly ever fires"
        yield Problem(Severity.UNSAMPLED, f"{message}; {ADVICE}", facts.affected_by_group(i))
    for i in facts.representatives:
        if counters[Counter.STARTS, i] and _has_heavy_tail(facts.distribution(i)):
            message = f"one very long delay of {facts.timed[i].name} may cause the event"
            yield Problem(Severity.UNRESOLVABLE, f"{message}; {ADVICE}", facts.affected_by_group(i))
