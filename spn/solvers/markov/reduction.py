"""The sparse Grassmann-Taksar-Heyman algorithm, in a fill-reducing order.

It is as accurate as :mod:`spn.solvers.markov.gth`. Its cost depends on the fill-in, which is
counted first.
"""

import math
from typing import Any

import numpy as np
lazy from scipy.sparse import coo_array, csc_array, eye_array
lazy from scipy.sparse.linalg import spilu

from spn import kernels
from spn.core import budget
from spn.core.arrays import Floats, Ints
from spn.core.immutable import immutable
from spn.statespace.space import Rates, compressed

MAX_FILL = 1.5e8  # stored entries, 24 bytes each
TRIAL_DIVISORS = (64, 16, 4, 2)  # The first n / 64 states are planned first, and so on.
MIN_TRIAL = 1_000  # states


@immutable()
class EliminationPlan:
    """A symbolic factorisation.

    ``order[k]`` is the k-th state to eliminate. `indptr`, `columns` and `values` hold the permuted
    symmetric pattern, `parent` the elimination tree and `start` the row offsets of the factors.
    `work` counts multiplications.
    """

    order: Ints
    indptr: Ints
    columns: Ints
    values: Floats
    parent: Ints
    start: Ints
    work: float


def solve_sparse_gth(p: EliminationPlan) -> Floats:
    """Compute the stationary distribution. Raise MemoryError if the factors are too large."""
    if p.start[-1] > MAX_FILL:
        raise MemoryError(f"state reduction would store {p.start[-1]:.1e} entries")
    n = len(p.order)
    fill = int(p.start[-1])
    later = np.empty(fill, dtype=np.int64)
    lower = np.empty(fill)
    upper = np.empty(fill)
    reduced = np.zeros(n)
    if not kernels.reduce_states(
        p.indptr,
        p.columns,
        p.values,
        p.parent,
        p.start,
        later,
        lower,
        upper,
        reduced,
        budget.spend_kernel_interval,
    ):
        raise ZeroDivisionError("a rate of the reduced chain underflows")
    budget.spend_kernel_remainder(p.work)
    pi = np.empty(n)
    pi[p.order] = reduced / reduced.sum()
    return pi


def plan_affordable_elimination(rates: Rates, max_work: float) -> EliminationPlan | None:
    """Return the plan, or None if the elimination takes more than `max_work` multiplications.

    For a chain of many dimensions, even the search for an order takes minutes. Growing parts of the
    chain are therefore planned first. The work per state rises with the size, so if a quarter of
    the states needs over a quarter of `max_work`, the whole chain is hopeless.
    """
    sources = rates.sources()
    work = math.inf
    for divisor in TRIAL_DIVISORS:
        size = rates.n // divisor
        if size < MIN_TRIAL:
            continue
        inside = (sources < size) & (rates.columns < size)
        part = compressed(size, sources[inside], rates.columns[inside], rates.values[inside])
        previous = work
        work = plan_elimination(part).work
        growth = float(divisor)
        if divisor == 2:  # The last doubling is likely to raise the work as the previous one did.
            growth = float(np.clip(work / max(previous, 1.0), 2, 2**3))
        if work * growth > max_work:
            return None
        if work * divisor**4 < max_work:  # No chain tested has grown that fast.
            break
    plan = plan_elimination(rates)
    return plan if plan.work <= max_work and plan.start[-1] <= MAX_FILL else None


def plan_elimination(rates: Rates) -> EliminationPlan:
    """Compute the elimination order and its cost."""
    n = rates.n
    order = minimum_degree(rates)
    position = np.empty(n, dtype=np.int64)
    position[order] = np.arange(n)
    rows = position[rates.sources()]
    columns = position[rates.columns]
    both = coo_array(
        (np.r_[rates.values, np.zeros(len(rows))], (np.r_[rows, columns], np.r_[columns, rows])),
        shape=(n, n),
    ).tocsr()
    both.sort_indices()
    indptr = both.indptr.astype(np.int64)
    targets = both.indices.astype(np.int64)
    parent = np.empty(n, dtype=np.int64)
    size = np.zeros(n, dtype=np.int64)
    kernels.elimination_tree(indptr, targets, parent, size)
    start = np.concatenate([[0], np.cumsum(size)])
    return EliminationPlan(
        order, indptr, targets, both.data, parent, start, float((size.astype(float) ** 2).sum())
    )


def minimum_degree(rates: Rates) -> Ints:
    """Return SuperLU's minimum-degree order, through an ILU that drops all entries."""
    n = rates.n
    links: Any = csc_array(
        (np.ones(len(rates.columns)), (rates.columns, rates.sources())), shape=(n, n)
    )
    pattern = links + links.T
    pattern.data[:] = 1e-6
    thin = spilu(
        (pattern + eye_array(n)).tocsc(),
        drop_tol=1.0,
        fill_factor=1.0,
        permc_spec="MMD_AT_PLUS_A",
        diag_pivot_thresh=0.0,
        options={"SymmetricMode": True},
    )
    order = np.empty(n, dtype=np.int64)
    order[thin.perm_c] = np.arange(n)
    return order
