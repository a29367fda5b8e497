"""Aggregation-disaggregation for nearly decomposable chains.

States form groups with fast internal and slow external rates. Each round solves for the group
weights and then for the distributions within groups. It reduces the error by about the ratio of
slow to fast rates.

Source: Koury, McAllister and Stewart, SIAM J. Alg. Disc. Meth. 5 (1984) 164.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any

import numpy as np

from spn.core import budget
from spn.solvers.markov.jumps import Solution
from spn.statespace.space import Floats, Ints, Rates, compressed

MAX_ROUNDS = 60
GOAL = 0.1  # target error as a fraction of the tolerance
ROUNDING = 2.3e-16
MAX_GROUP_SIZE = 5_000  # largest group that is factorised, in states


StationarySolver = Callable[[Rates], Floats]


def solve_aggregation(
    rates: Rates,
    tolerance: float,
    label: Ints,
    solve: StationarySolver,
    start: Floats | None = None,
) -> Solution:
    """Compute the stationary distribution, given the group `label` of each state.

    `solve` handles the aggregated chain. The error is estimated from the rate of convergence.
    Raises RuntimeError or MemoryError if the blocks cannot be factorised.
    """
    members = _BlockSystem(rates, label)
    pi = np.full(rates.n, 1.0 / rates.n) if start is None else start
    last = math.inf
    error = math.inf
    rounds = 0
    while rounds < MAX_ROUNDS:
        budget.spend_arithmetic(100 * len(rates.values))
        rounds += 1
        updated = members.solve(regroup(rates, pi, label, solve))
        change = float(np.abs(updated - pi).sum())
        pi = updated
        if change == 0 or (last < math.inf and change >= last and error <= tolerance):
            break
        if change < last < math.inf:
            error = max(change * change / (last - change), 4 * ROUNDING)
        if error <= GOAL * tolerance:
            break
        last = change
    # End with aggregation. A group that is rarely left has nearly singular equations, which makes
    # its weight inaccurate but not its conditional distribution.
    return Solution(regroup(rates, pi, label, solve), error, f"{rounds} rounds")


def regroup(rates: Rates, pi: Floats, label: Ints, solve: StationarySolver) -> Floats:
    """Recompute the group weights, keeping the distribution within each group."""
    count = int(label.max()) + 1
    mass = np.bincount(label, pi, count)
    share = np.where(
        mass[label] > 0, pi / np.where(mass > 0, mass, 1.0)[label], 1.0 / np.bincount(label)[label]
    )
    sources = rates.sources()
    coupling = compressed(
        count, label[sources], label[rates.columns], share[sources] * rates.values
    )
    return np.asarray(solve(coupling)[label] * share)


class _BlockSystem:
    """The factorised balance equations within groups, with external inflow as input."""

    def __init__(self, rates: Rates, label: Ints) -> None:
        from scipy.sparse import csc_array
        from scipy.sparse.linalg import splu

        n = rates.n
        sources = rates.sources()
        self.exits = rates.exits()
        inside = label[sources] == label[rates.columns]
        jumps = rates.values / self.exits[sources]
        rows = np.concatenate([rates.columns[inside], np.arange(n)])
        columns = np.concatenate([sources[inside], np.arange(n)])
        own = csc_array(
            (np.concatenate([-jumps[inside], np.ones(n)]), (rows, columns)), shape=(n, n)
        )
        self.factors: Any = splu(
            own, permc_spec="MMD_AT_PLUS_A", diag_pivot_thresh=0.0, options={"SymmetricMode": True}
        )
        self.between: Any = csc_array(
            (jumps[~inside], (rates.columns[~inside], sources[~inside])), shape=(n, n)
        )

    def solve(self, pi: Floats) -> Floats:
        flow: Floats = self.factors.solve(self.between @ (pi * self.exits))
        unnormalised = np.maximum(flow, 0.0) / self.exits
        return np.asarray(unnormalised / unnormalised.sum(), dtype=np.float64)
