"""The sparse Grassmann-Taksar-Heyman algorithm, in a fill-reducing order.

It is as accurate as :mod:`spn.solvers.markov.gth`. Its cost depends on the fill-in, which is
counted first.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import numpy as np

from spn import kernels
from spn.core import budget
from spn.statespace.space import Floats, Ints, Rates

MAX_FILL = 1.5e8  # stored entries, 24 bytes each


@dataclass(frozen=True, slots=True)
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


def plan_elimination(rates: Rates) -> EliminationPlan:
    """Compute the elimination order and its cost."""
    from scipy.sparse import coo_array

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
    from scipy.sparse import csc_array, eye_array
    from scipy.sparse.linalg import spilu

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
