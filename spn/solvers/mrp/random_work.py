"""The evolution of a small chain, averaged over a random amount of work.

W = exp(w Q) is computed by uniformisation and squaring (C. Moler and C. Van Loan, SIAM Rev. 45
(2003) 3, method 3). Rows are renormalised after each squaring to keep slow rates accurate. The
quadrature over w is refined until two rules agree.

Under memory ``repeat`` the last attempt ends according to (I - L C)^-1 W, where L is the integral
of W and C holds the restart rates: V. G. Kulkarni, V. F. Nicola and K. S. Trivedi, J. Appl. Probab.
23 (1986) 1038, doi:10.2307/3214469; A. Bobbio, V. G. Kulkarni, A. Puliafito, M. Telek and K. S.
Trivedi, Proc. Int. Computer Performance and Dependability Symp. (1995) 124,
doi:10.1109/IPDS.1995.395818.
"""

import math
from collections.abc import Callable

import numpy as np

from spn.core.arrays import Floats
from spn.core.immutable import immutable

TERMS = 24  # of an exponential series at arguments up to 1
BATCH_ENTRIES = 4_000_000  # entries of the matrices that are treated at once

LEVELS = 5  # of finer rules
TOLERANCE = 1e-12  # between successive rules

Rule = Callable[[float, float, int], tuple[Floats, Floats]]
"""Maps (growth, rate, level) to nodes and weights; see :mod:`spn.solvers.mrp.quadrature`."""


@immutable(kw_only=True)
class WorkAverage:
    """Completion probabilities `done` and expected work `spent`, both (start, state).

    `error` is the quadrature error of a probability, or relative to the mean work.
    """

    done: Floats
    spent: Floats
    error: float


def average_over_work(
    moves: Floats,
    ending: Floats,
    rule: Rule,
    mean: float,
    again: Floats | None = None,
    growth: float = 0.0,
) -> WorkAverage:
    """Average the evolution of a chain over the work distribution.

    `moves` (n, n) and `ending` (n,) are internal and exit rates per unit of work. `again` (n, n) is
    the part of the exits that restarts the same work. The number of attempts grows like e^(growth
    w).
    """
    rate = float((moves.sum(axis=1) + ending).max(initial=0.0))
    done = np.zeros_like(moves)
    spent = np.zeros_like(moves)
    error = math.inf
    works = np.zeros(0)
    for level in range(LEVELS):
        before = works
        works, weights = rule(growth, rate, level)
        if np.array_equal(before, works):  # a distribution of finitely many values
            return WorkAverage(done=done, spent=spent, error=0.0)
        old = done, spent
        done, spent = _mean(moves, ending, works, weights, again, mean)
        sizes = 1.0, max(mean, float(spent.sum(axis=1).max(initial=0.0)))
        differences = (
            float(np.abs(a - b).sum(axis=1).max(initial=0.0)) / size
            for a, b, size in zip(old, (done, spent), sizes, strict=True)
        )
        error = max(differences)
        if level and error <= TOLERANCE:
            break
    return WorkAverage(done=done, spent=spent, error=error)


def _mean(
    moves: Floats, ending: Floats, works: Floats, weights: Floats, again: Floats | None, mean: float
) -> tuple[Floats, Floats]:
    """Apply one rule, assigning the truncated tail to the distribution at the last node."""
    n = len(moves)
    order = np.argsort(works)
    works = works[order]
    weights = weights[order]
    size = max(1, BATCH_ENTRIES // (n + 1) ** 2)
    done = np.zeros((n, n))
    spent = np.zeros((n, n))
    last = np.eye(n)
    for k in range(0, len(works), size):
        transition, integral = exponential_and_integral(moves, ending, works[k : k + size])
        last = transition[-1]
        if again is not None:
            solved = np.linalg.solve(
                np.eye(n) - integral @ again, np.concatenate([transition, integral], axis=2)
            )
            transition = solved[:, :, :n]
            integral = solved[:, :, n:]
        done += np.tensordot(weights[k : k + size], transition, axes=1)
        spent += np.tensordot(weights[k : k + size], integral, axes=1)
    missing = mean - float(weights @ works)
    return done, spent + missing * last if again is None and missing > 1e-14 * mean else spent


def exponential_and_integral(moves: Floats, ending: Floats, works: Floats) -> tuple[Floats, Floats]:
    """Return exp(w Q) and its integral from 0 to w, each of shape (works, n, n)."""
    n = len(moves)
    rates = np.zeros((n + 1, n + 1))
    rates[:n, :n] = moves
    rates[:n, n] = ending
    np.fill_diagonal(rates, 0.0)
    out = rates.sum(axis=1)
    rate = float(out.max()) or 1.0
    jumps = np.maximum(rate * works, 1.0)
    doublings = np.ceil(np.log2(jumps)).astype(np.int64)
    x = rate * works / 2.0**doublings
    jump = rates / rate
    jump[np.diag_indices(n + 1)] = 1.0 - out / rate
    powers = np.empty((TERMS, n + 1, n + 1))
    powers[0] = np.eye(n + 1)
    for m in range(1, TERMS):
        powers[m] = powers[m - 1] @ jump
    probabilities = np.exp(-x)[:, None] * np.cumprod(
        np.hstack([np.ones((len(x), 1)), x[:, None] / np.arange(1, TERMS + 1)]), axis=1
    )
    # of m events and more; the integral takes m + 1 and more
    later = np.cumsum(probabilities[:, ::-1], axis=1)[:, ::-1]
    transition = _normalise_rows(np.tensordot(probabilities[:, :TERMS], powers, axes=1))
    integral = np.tensordot(later[:, 1:] / rate, powers[:, :n, :n], axes=1)
    for k in range(int(doublings.max(initial=0))):
        on = doublings > k
        integral[on] += transition[on, :n, :n] @ integral[on]
        transition[on] = _normalise_rows(transition[on] @ transition[on])
    return transition[:, :n, :n], integral


def _normalise_rows(probabilities: Floats) -> Floats:
    """Make rows sum to 1, by correcting a dominant diagonal or else by scaling."""
    total = probabilities.sum(axis=2)
    at = np.arange(probabilities.shape[1])
    stays = probabilities[:, at, at] - (total - 1.0)
    mostly = probabilities[:, at, at] > 0.5
    normalised = np.where(mostly[:, :, None], probabilities, probabilities / total[:, :, None])
    normalised[:, at, at] = np.where(mostly, stays, normalised[:, at, at])
    return normalised
