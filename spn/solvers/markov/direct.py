"""Stationary vector by sparse LU factors."""

import warnings
from typing import Any

import numpy as np
lazy from scipy.sparse import csc_array
lazy from scipy.sparse.linalg import splu

from spn.core.arrays import Floats
from spn.solvers.markov.jumps import Solution
from spn.statespace.space import Rates

REFINEMENTS = 4
SUPERLU_SPEEDUP = 4  # of a multiplication in a large factorisation, over one in a sparse kernel
ROUNDING = 2.3e-16
MAX_JUMPS = 1e11  # expected until the pinned state; more make the system numerically singular


def flow_matrix(rates: Rates, pinned: int) -> Any:
    """Build I - P^T in CSC format, with an identity row for the pinned state.

    P is the jump matrix. Solving for the unit vector of the pinned state gives all flows relative
    to the flow through that state.
    """
    exits = rates.exits()
    sources = rates.sources()
    keep = rates.columns != pinned
    n = rates.n
    rows = np.concatenate([rates.columns[keep], np.arange(n)])
    columns = np.concatenate([sources[keep], np.arange(n)])
    values = np.concatenate([-(rates.values / exits[sources])[keep], np.ones(n)])
    return csc_array((values, (rows, columns)), shape=(n, n))


def solve_lu(rates: Rates) -> Solution:
    """Compute the stationary distribution by sparse LU with iterative refinement.

    State 0 is pinned. If it has little flow, the system is solved again with the busiest one pinned.
    The error estimate is the last correction. Raises MemoryError if the factors are too large and
    RuntimeError if they are singular.
    """
    flow, error = _solve(rates, 0)
    best = int(np.argmax(flow))
    if flow[best] > 1e4 * flow[0]:
        flow, error = _solve(rates, best)
    pi = np.maximum(flow, 0.0) / rates.exits()
    return Solution(pi / pi.sum(), error)


def is_singular(lu: Any) -> bool:
    """Return whether, by the factors of a flow matrix, some state hardly ever reaches the pinned one.

    Rounding then drains a regime of the chain, which neither residuals nor corrections show.
    """
    return not np.abs(lu.solve(np.ones(lu.shape[0]), trans="T")).max() < MAX_JUMPS


def _solve(rates: Rates, pinned: int) -> tuple[Floats, float]:
    """Return the flows and the relative size of the last correction."""
    matrix = flow_matrix(rates, pinned)
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        lu = splu(
            matrix,
            permc_spec="MMD_AT_PLUS_A",
            diag_pivot_thresh=0.0,
            options={"SymmetricMode": True},
        )
    unit = np.zeros(rates.n)
    unit[pinned] = 1.0
    flow: Floats = lu.solve(unit)
    error = np.inf
    if is_singular(lu):
        return flow, error
    for _ in range(REFINEMENTS):
        correction = lu.solve(unit - matrix @ flow)
        step_size = float(np.abs(correction).sum() / np.abs(flow).sum())
        if not step_size < error:
            break
        flow = flow + correction
        error = step_size
    return flow, max(error, ROUNDING)
