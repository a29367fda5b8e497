"""Rule 2: the long delays of each distribution have been drawn often enough.

If one training step in 1,000 stalls, a run of 500 steps probably has no stall. Its mean step time
is then too low, and so is its variance. The distribution is known, however, so the rule can compute
the probability of its *tail*: the largest values that carry half of the variance. By Cochran's
rule, 25 draws from the tail must be expected, which here takes 25,000 steps.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from functools import lru_cache

import numpy as np

from spn.core.arrays import Floats
from spn.core.distributions.base import Distribution
from spn.core.distributions.joint import Column
from spn.core.distributions.leaves import leaves
from spn.core.distributions.scaled import Scaled
from spn.core.net.model import Memory
from spn.simulation.engines.protocol import Counter
from spn.simulation.estimators.convergence.facts import (
    MIN_RARE_EVENTS,
    MIN_RENEWALS,
    RARE,
    NetFacts,
    Problem,
    Severity,
)

# Survival probabilities that delimit the cells of a discretised continuous distribution: deciles,
# and then three cells per decade, down to where 1 - p is about to be rounded to 1.
CELL_EDGES = np.concatenate([np.linspace(1.0, 0.2, 9), np.geomspace(0.1, 1e-14, 40)])


def check_moments(facts: NetFacts, counters: Floats, running: Floats) -> Iterator[Problem]:
    """Report delays for which the central limit theorem may not hold.

    `running` estimates the clocks of each transition that had not ended when the runs did.
    """
    starts = facts.pool(counters[Counter.STARTS])
    # Many more starts than firings mean that something cuts the delay short. A Pareto delay with
    # the shape 1.5 has a finite variance if a timeout ends it.
    is_preempted = starts > facts.pool(counters[Counter.FIRINGS] + MIN_RENEWALS * running)
    for i in facts.representatives:
        if not starts[i]:
            continue
        if math.isinf(facts.variances[i]) and not is_preempted[i]:
            moment = "mean" if math.isinf(facts.mean_delays[i]) else "variance"
            message = (
                f"the delay of {facts.family_name(i)} has an infinite {moment}, so there is no "
                "confidence interval; bound the delay, or set a horizon"
            )
            yield Problem(Severity.UNRESOLVABLE, message, facts.affected_by_group(i), math.inf)
        elif facts.timed[i].memory is Memory.REPEAT and np.isinf(facts.distribution(i).quantile(1)):
            # With failures at rate 1, work w takes about e^w attempts: no mean for a lognormal w.
            message = (
                f"{facts.family_name(i)} repeats unbounded work, which can make its mean time "
                "infinite; bound the work, or use memory restart"
            )
            yield Problem(Severity.MINOR, message, facts.affected_by_group(i))


def check_tails(facts: NetFacts, counters: Floats, duration: float) -> Iterator[Problem]:
    """Report tails from which too few draws are expected, given the totals of all runs."""
    draws = facts.pool(counters[Counter.STARTS])
    firings = facts.pool(counters[Counter.FIRINGS])
    clocks = facts.pool(counters[Counter.CLOCK_TIME]) / duration
    for i in facts.representatives:
        is_random = 0 < facts.variances[i] < math.inf
        if not (is_random and firings[i] and clocks[i]) or facts.is_memoryless[i]:
            continue
        # At a barrier, one long delay holds up all the other clocks. In an open queue, the waiting
        # time grows with the variance, so no share of the mean is too small to matter.
        negligible = 0.0 if facts.queue_lengths else facts.negligible / clocks[i]
        probability, share = _find_tail(facts.distribution(i), negligible)
        expected = max(draws[i], firings[i]) * probability
        if probability < RARE and expected < MIN_RARE_EVENTS:
            message = (
                f"{facts.family_name(i)} has long delays with a probability of {probability:.2g}, "
                "too few of which were drawn; allow a longer run, or bound the delay"
            )
            bias = min(1.0, share * clocks[i])
            growth = MIN_RARE_EVENTS / expected
            yield Problem(Severity.UNSAMPLED, message, facts.affected_by_group(i), bias, growth)


def _find_tail(distribution: Distribution, negligible: float) -> tuple[float, float]:
    """Return the probability of the tail of a distribution, and the share it adds to the mean.

    The tail is the largest values that together carry half of the variance and add more than the
    share `negligible`. A sample without them is biased and underestimates its own error.
    """
    # The tail does not depend on the scale, so all uses of one shared draw have the same.
    while isinstance(distribution, Scaled):
        distribution = distribution.distribution
    if isinstance(distribution, Column):
        distribution = distribution.marginal
    probability, mean_share, variance = _accumulate_from_top(distribution)
    cells = np.flatnonzero((variance >= variance[-1] / 2) & (mean_share > negligible))
    if not cells.size:
        return 1.0, 0.0
    return float(probability[cells[0]]), float(mean_share[cells[0]])


@lru_cache(maxsize=256)
def _accumulate_from_top(distribution: Distribution) -> Floats:
    """Return the partial moments 0, 1 and 2 of x / mean - 1, from the largest x downwards."""
    cells = []
    for leaf in leaves(distribution):
        if (atoms := leaf.distribution.atoms()) is None:
            values = leaf.distribution.quantile(1 - (CELL_EDGES[1:] + CELL_EDGES[:-1]) / 2)
            probabilities = -np.diff(CELL_EDGES)
        else:
            values, probabilities = np.array(atoms, dtype=np.float64).T
        cells.append([float(leaf.shift) + float(leaf.scale) * values, leaf.prob * probabilities])
    table = np.concatenate(cells, axis=1)
    values, probabilities = table[:, np.argsort(-table[0])]
    with np.errstate(all="ignore"):  # An overflow gives nan, which selects no cell.
        excess = values / (probabilities @ values) - 1
        return np.cumsum([probabilities * excess**k for k in range(3)], axis=1)
