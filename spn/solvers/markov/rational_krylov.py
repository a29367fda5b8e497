"""Transient analysis of stiff chains by a shift-and-invert Krylov method.

p exp(h Q) and its integral are approximated in the span of p, p S, p S^2, ..., where S = (I - g
Q)^-1 and g is a fraction of h. The dimension does not grow with the fastest rate. Krylov error
estimates are unreliable, so the reported error is the difference between two values of g. The step
is halved if it is too large.

Sources: van den Eshof and Hochbruck, SIAM J. Sci. Comput. 27 (2006) 1438; Moret and Novati, BIT 44
(2004) 595.
"""

import math

import numpy as np

from spn import kernels
from spn.core import budget
from spn.core.arrays import Floats, Ints
from spn.core.immutable import immutable
from spn.solvers.markov.reduction import EliminationPlan, plan_affordable_elimination
from spn.statespace.space import Rates

POLES = (1.0 / 7.0, 1.0 / 11.0)  # g as fractions of h
MAX_DIMENSION = 70
CHECK_INTERVAL = 5  # iterations between convergence checks
HALVINGS = 6
MAX_STATES = 300_000
MAX_FILL = 1.2e8  # entries of factors
MAX_WORK = 1e11  # multiplications of the factorisation
TOLERANCE = 1e-11


class KrylovError(Exception):
    """The chain is too large to factorise, or the method did not converge."""


@immutable()
class KrylovStep:
    """The final distribution, the time spent in each state, and the estimated L1 error."""

    after: Floats
    spent: Floats
    error: float


def elimination_order(rates: Rates, alternative: float = math.inf) -> EliminationPlan:
    """Plan the factorisation for :func:`advance`. Raise KrylovError if it is too costly.

    `alternative` counts the multiplications of another method, which the factorisations must beat.
    """
    if rates.n > MAX_STATES:
        raise KrylovError("too many states to look for an order")
    order = plan_affordable_elimination(rates, min(MAX_WORK, alternative / len(POLES)))
    if order is None or order.start[-1] > MAX_FILL:
        raise KrylovError("the factors are too large")
    return order


def advance(
    order: EliminationPlan, p: Floats, time: float, tolerance: float = TOLERANCE
) -> KrylovStep:
    """Propagate the distribution `p` over `time`. Raise KrylovError on failure."""
    error = math.inf
    for halvings in range(HALVINGS):
        steps = 2**halvings
        one, other = (
            _propagate(order, p, time / steps, steps, pole, tolerance / steps) for pole in POLES
        )
        error = float(np.abs(one[0] - other[0]).sum())
        drift = float(np.abs(one[1] - other[1]).sum()) / time
        if max(error, drift) <= tolerance:
            return _normalise(other, time, max(error, drift))
    raise KrylovError(f"two solutions differ by {error:.1e}")


def _normalise(solution: tuple[Floats, Floats], time: float, error: float) -> KrylovStep:
    """Clip negative rounding errors and restore the known sums."""
    after, spent = (np.maximum(part, 0.0) for part in solution)
    return KrylovStep(after / after.sum(), spent * (time / spent.sum()), error)


class _Resolvent:
    """The operator (I - g Q)^-1 on row vectors, factorised without subtraction.

    Every state gets a rate 1 / g to a sink and is eliminated as in
    :mod:`spn.solvers.markov.reduction`, so slow rates keep their precision.
    """

    def __init__(self, p: EliminationPlan, shift: float) -> None:
        n = len(p.order)
        self.order = p.order
        self.shift = shift
        indptr, columns, values = _with_sink(p, 1.0 / shift)
        parent = np.empty(n + 1, dtype=np.int64)
        size = np.zeros(n + 1, dtype=np.int64)
        kernels.elimination_tree(indptr, columns, parent, size)
        self.start = np.concatenate([[0], np.cumsum(size)])
        fill = int(self.start[-1])
        self.later = np.empty(fill, dtype=np.int64)
        self.lower = np.empty(fill)
        self.upper = np.empty(fill)
        kernels.reduce_states(
            indptr,
            columns,
            values,
            parent,
            self.start,
            self.later,
            self.lower,
            self.upper,
            np.empty(n + 1),
            budget.spend_kernel_interval,
        )
        self.exits = np.add.reduceat(self.upper, self.start[:n])

    def __call__(self, v: Floats) -> Floats:
        b = np.append(v[self.order], 0.0)
        kernels.reduced_solve(self.start, self.later, self.lower, self.upper, self.exits, b)
        x = np.empty_like(v)
        x[self.order] = b[:-1] / self.shift
        return x


def _with_sink(p: EliminationPlan, rate: float) -> tuple[Ints, Ints, Floats]:
    """Extend the symmetric pattern by an absorbing state that all others enter at `rate`."""
    n = len(p.order)
    ends = p.indptr[1:]
    columns = np.concatenate([np.insert(p.columns, ends, n), np.arange(n)])
    values = np.concatenate([np.insert(p.values, ends, rate), np.zeros(n)])
    indptr = np.concatenate([p.indptr + np.arange(n + 1), [len(columns)]])
    return indptr, columns, values


def _propagate(
    p: EliminationPlan, start: Floats, h: float, steps: int, pole: float, tolerance: float
) -> tuple[Floats, Floats]:
    resolvent = _Resolvent(p, pole * h)
    after = start
    spent = np.zeros_like(start)
    for _ in range(steps):
        after, more = _step(resolvent, after, h, pole, tolerance)
        spent = spent + more
    return after, spent


def _step(
    resolvent: _Resolvent, p: Floats, h: float, pole: float, tolerance: float
) -> tuple[Floats, Floats]:
    """Compute p exp(h Q) and its integral, growing the subspace until both converge."""
    size = float(np.sqrt(np.einsum("i,i", p, p)))
    basis = np.empty((MAX_DIMENSION + 1, len(p)))
    basis[0] = p / size
    hessenberg = np.zeros((MAX_DIMENSION + 1, MAX_DIMENSION))
    last: tuple[Floats, Floats] | None = None
    for k in range(MAX_DIMENSION):
        budget.spend_arithmetic(4 * len(resolvent.lower) + (20 + 2 * k) * len(p))
        w = resolvent(basis[k])
        for _ in range(2):  # twice, so that the vectors stay orthogonal
            along = np.einsum("ij,j->i", basis[: k + 1], w)
            w = w - np.einsum("i,ij->j", along, basis[: k + 1])
            hessenberg[: k + 1, k] += along
        hessenberg[k + 1, k] = np.sqrt(np.einsum("i,i", w, w))
        closed = hessenberg[k + 1, k] <= 1e-14
        if closed or (k + 1) % CHECK_INTERVAL == 0 or k == MAX_DIMENSION - 1:
            coefficients = _projected_exponential(hessenberg[: k + 1, : k + 1], h, pole)
            now = tuple(size * np.einsum("i,ij->j", c, basis[: k + 1]) for c in coefficients)
            change = (
                math.inf
                if last is None
                else float(np.abs(now[0] - last[0]).sum() + np.abs(now[1] - last[1]).sum() / h)
            )
            last = now[0], now[1]
            if closed or change <= 0.1 * tolerance:
                break
        basis[k + 1] = w / hessenberg[k + 1, k]
    assert last is not None
    return last


def _projected_exponential(hessenberg: Floats, h: float, pole: float) -> tuple[Floats, Floats]:
    """Return the first columns of exp(h B) and of its integral over (0, h).

    The input is (I - g B)^-1 with g = `pole` h. B is never formed, because its fast rates would
    swamp the slow ones.
    """
    budget.spend_arithmetic(10 * len(hessenberg) ** 3)
    values, vectors = np.linalg.eig(hessenberg)
    along = np.linalg.solve(vectors, np.eye(len(hessenberg))[0])
    with np.errstate(all="ignore"):
        x = (1.0 - 1.0 / values) / pole
        exponential = np.where(x.real > -700, np.exp(x), 0.0)
        # (e^x - 1) / x, by its series near 0, where the difference would lose digits
        mean = np.where(np.abs(x) > 1e-5, (exponential - 1.0) / x, 1.0 + x / 2.0 + x * x / 6.0)
    if (
        not (np.all(np.isfinite(exponential)) and np.all(np.isfinite(mean)))
        or float(x.real.max()) > 1.0
    ):
        raise KrylovError("the projected matrix has a growing mode")
    after, spent = (vectors @ (f * along) for f in (exponential, h * mean))
    return np.ascontiguousarray(after.real), np.ascontiguousarray(spent.real)
