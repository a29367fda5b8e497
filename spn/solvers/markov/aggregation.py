"""Aggregation-disaggregation for nearly decomposable chains.

States form groups with fast internal and slow external rates. Each round solves for the group
weights and then for the distributions within groups. It reduces the error by about the ratio of
slow to fast rates.

Source: Koury, McAllister and Stewart, SIAM J. Alg. Disc. Meth. 5 (1984) 164.
"""

import math
from collections.abc import Callable
from typing import Any

import numpy as np
lazy from scipy.sparse import csc_array
lazy from scipy.sparse.linalg import splu

from spn.core import budget
from spn.core.arrays import Floats, Ints
from spn.solvers.markov.balance import NEGLIGIBLE
from spn.solvers.markov.direct import SUPERLU_SPEEDUP
from spn.solvers.markov.jumps import Solution
from spn.solvers.markov.reduction import plan_affordable_elimination
from spn.statespace.space import Rates, compressed

MAX_ROUNDS = 60
MAX_WORK = 2e11  # multiplications of the factorisation of all groups
GOAL = 0.1  # target error as a fraction of the tolerance
ROUNDING = 2.3e-16


StationarySolver = Callable[[Rates], Floats]


def solve_aggregation(
    blocks: BlockSystem, tolerance: float, solve: StationarySolver, start: Floats | None = None
) -> Solution:
    """Compute the stationary distribution.

    `solve` handles the aggregated chain. The error is estimated from the rate of convergence.
    """
    rates = blocks.rates
    label = blocks.label
    pi = np.full(rates.n, 1.0 / rates.n) if start is None else start
    pi = regroup(rates, pi, label, solve)
    last = math.inf
    last_relative = math.inf
    error = math.inf
    rounds = 0
    while rounds < MAX_ROUNDS:
        budget.spend_arithmetic(100 * len(rates.values))
        rounds += 1
        # A round ends with aggregation. A group that is rarely left has nearly singular equations,
        # which makes its weight inaccurate but not its conditional distribution.
        updated = regroup(rates, blocks.solve(pi), label, solve)
        changes = np.abs(updated - pi)
        change = float(changes.sum())
        pi = updated
        if change == 0:
            error = 4 * ROUNDING
        elif change < last < math.inf:
            error = max(change * change / (last - change), 4 * ROUNDING)
        is_accurate = error <= GOAL * tolerance or (change >= last and error <= tolerance)
        # Improbable groups settle later than the total, and their flows must balance too.
        relative = float((changes / (pi + NEGLIGIBLE)).max())
        if is_accurate and not tolerance < relative < last_relative:
            break
        last = change
        last_relative = relative
    return Solution(pi, error, f"{rounds} rounds")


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
    return solve(coupling)[label] * share


class BlockSystem:
    """The factorised balance equations within groups, with external inflow as input.

    `label` gives the group of each state. Raises RuntimeError or MemoryError if the blocks cannot be
    factorised.
    """

    def __init__(self, rates: Rates, label: Ints) -> None:
        self.rates = rates
        self.label = label
        n = rates.n
        sources = rates.sources()
        self.exits = rates.exits()
        inside = label[sources] == label[rates.columns]
        jumps = rates.values / self.exits[sources]
        internal = compressed(n, sources[inside], rates.columns[inside], rates.values[inside])
        plan = plan_affordable_elimination(internal, MAX_WORK)
        if plan is None:
            raise MemoryError("the factors of the groups are too large")
        # SuperLU cannot be interrupted, so it is charged in advance.
        budget.spend_arithmetic(plan.work / SUPERLU_SPEEDUP)
        self.order = plan.order
        position = np.argsort(plan.order)
        rows = np.concatenate([position[rates.columns[inside]], np.arange(n)])
        columns = np.concatenate([position[sources[inside]], np.arange(n)])
        own = csc_array(
            (np.concatenate([-jumps[inside], np.ones(n)]), (rows, columns)), shape=(n, n)
        )
        self.factors: Any = splu(
            own, permc_spec="NATURAL", diag_pivot_thresh=0.0, options={"SymmetricMode": True}
        )
        self.between: Any = csc_array(
            (jumps[~inside], (rates.columns[~inside], sources[~inside])), shape=(n, n)
        )

    def solve(self, pi: Floats) -> Floats:
        """Return the distribution that balances the flows into the groups under `pi`."""
        inflow = self.between @ (pi * self.exits)
        flow = np.empty(len(pi))
        flow[self.order] = self.factors.solve(inflow[self.order])
        unnormalised = np.maximum(flow, 0.0) / self.exits
        return np.asarray(unnormalised / unnormalised.sum(), dtype=np.float64)
