"""Stationary distributions of irreducible chains: algorithm selection and accuracy checks."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from functools import partial

import numpy as np

from spn.core import budget
from spn.core.errors import LimitExceededError, make_error
from spn.solvers.markov.aggregation import MAX_GROUP_SIZE, solve_aggregation
from spn.solvers.markov.balance import aggregate_imbalance, aggregates, imbalance
from spn.solvers.markov.direct import solve_lu
from spn.solvers.markov.gth import gth
from spn.solvers.markov.jumps import JumpChain, Solution, build_jump_chain, depth, undirected_depth
from spn.statespace.space import Floats, Ints, Rates, available_memory

TOLERANCE = 1e-10
DENSE = 500  # states up to which dense elimination without subtraction is used
QUICK = 3_000  # states up to which sparse LU is tried first
SPARSE = 20_000  # states up to which sparse elimination without subtraction comes before iteration
STIFF = 1e6  # ratio of exit rates from which iteration is not tried first
STIFF_SPARSE = 200_000  # states up to which a stiff chain is eliminated first
THIN = 8  # rates per state up to which a fill-reducing order is found fast
SHORT_WORK = 3e9  # multiplications of an elimination that comes first, some seconds
# The same if slow convergence is expected, half a minute.
MEDIUM_WORK = 4e10
# Breadth-first depth over sqrt(n) above which a chain has small separators.
DEEP = 1.2
PLANE = 2_000_000  # largest such chain for which an elimination order is computed
LONG_WORK = 2e11  # multiplications of a last-resort elimination, a few minutes
BAND_WORK = 2e9  # multiplications of a banded elimination
SHARE = 0.8  # of the available memory that a method may take
ROUNDING = 2.3e-16
AGREEMENT = 100  # tolerances by which the results from two starting vectors may differ

METHODS = ("gth", "lu", "sparse-gth", "aggregation", "idr", "sor", "power")
SHORT_ELIMINATION = "short sparse-gth"  # for tiny probabilities; gives up after SHORT_WORK


@dataclass(frozen=True, slots=True, kw_only=True)
class Stationary:
    """A stationary distribution and its accuracy.

    Attributes
    ----------
    pi : ndarray, shape (n,)
        Probabilities that sum to 1.
    residual : float
        The larger of the relative flow imbalance over states and `balance`.
    balance : float
        The imbalance over aggregates; see :mod:`spn.solvers.markov.balance`.
    error : float
        Estimated L1 error (a bound for GTH). It can be much larger than the residual.
    method, reason : str
        The algorithm, and why it was chosen.
    tried : tuple of str
        The outcome of each algorithm that was tried.
    """

    pi: Floats
    residual: float
    converged: bool
    method: str
    balance: float = 0.0
    error: float = 0.0
    reason: str = ""
    tried: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Step:
    """A method to try: its name, the reason for it, and the call."""

    name: str
    reason: str
    run: Callable[[], Solution]


def stationary(
    rates: Rates,
    tolerance: float = TOLERANCE,
    *,
    solver: str = "auto",
    jumps: JumpChain | None = None,
) -> Stationary:
    """Compute the stationary distribution of an irreducible chain.

    Parameters
    ----------
    rates : Rates
        The transition rates.
    tolerance : float
        Target for both the residual and the estimated error.
    solver : str
        "auto", or the one algorithm of :data:`METHODS` to use.
    jumps : JumpChain, optional
        The jump chain, if it is already built.

    Returns
    -------
    Stationary
        The first solution within the tolerance. Otherwise the one with the smallest residual,
        with ``converged`` False.

    Raises
    ------
    LimitExceededError
        E0640 if a rate is not positive and finite, or the rates span more than double precision.
    """
    _check_rates(rates)
    best: Stationary | None = None
    tried: list[str] = []
    for step in _steps(rates, tolerance, solver, jumps):
        solution = _attempt(step.run)
        if solution is None:
            tried.append(f"{step.name}: too large, or broke down")
            continue
        candidate = _assess(rates, solution, step, tolerance, jumps)
        tried.append(f"{step.name}: residual {candidate.residual:.1e}, error {candidate.error:.1e}")
        candidate = replace(candidate, tried=tuple(tried))
        if candidate.converged:
            return candidate
        if candidate.residual < (math.inf if best is None else best.residual):
            best = candidate
    if best is None:
        flat = np.full(rates.n, 1.0 / rates.n)
        best = Stationary(
            pi=flat,
            residual=residual_of(rates, flat),
            converged=False,
            method="none",
            error=math.inf,
        )
    return replace(best, tried=tuple(tried))


def _check_rates(rates: Rates) -> None:
    """Reject rates that double precision cannot handle."""
    values = rates.values
    if not len(values):
        return
    low = float(values.min())
    high = float(values.max())
    if low > 0 and math.isfinite(high) and low / high > 0 and math.isfinite(high * rates.n):
        return
    wrong = low if not low > 0 else high
    what = (
        f"a rate is {wrong:g}"
        if not (low > 0 and math.isfinite(high))
        else f"rates of {low:g} and {high:g} meet: out of double precision"
    )
    raise make_error(
        LimitExceededError,
        "E0640",
        f"the chain cannot be solved: {what}",
        help="rates must be positive and finite; choose another unit of time",
    )


def _assess(
    rates: Rates, solution: Solution, step: Step, tolerance: float, jumps: JumpChain | None
) -> Stationary:
    plain, balance = residuals(rates, solution.pi, jumps)
    residual = max(plain, balance)
    return Stationary(
        pi=solution.pi,
        residual=residual,
        balance=balance,
        error=solution.error,
        converged=residual <= tolerance
        and (solution.error <= tolerance or step.name in ELIMINATIONS),
        method=step.name,
        reason=f"{step.reason}{f': {solution.work}' if solution.work else ''}",
    )


def residuals(rates: Rates, pi: Floats, jumps: JumpChain | None = None) -> tuple[float, float]:
    """Return the imbalances over states and aggregates, infinite if `pi` is invalid."""
    if not np.all(pi >= 0) or not math.isfinite(float(pi.sum())):
        return math.inf, math.inf
    return imbalance(rates, pi, jumps), aggregate_imbalance(rates, pi)


def residual_of(rates: Rates, pi: Floats) -> float:
    """Return the residual as defined in :class:`Stationary`."""
    return max(residuals(rates, pi))


# --- algorithm selection

GTH = "GTH"
LU = "sparse LU"
SPARSE_GTH = "sparse GTH"
AGGREGATION = "aggregation-disaggregation"
IDR = "IDR(2)"
SOR = "SOR"
POWER = "damped power"
ELIMINATIONS = frozenset({GTH, SPARSE_GTH})  # Their error is a pessimistic bound.


def _steps(rates: Rates, tolerance: float, solver: str, jumps: JumpChain | None) -> Iterator[Step]:
    if solver != "auto":
        yield _requested_step(rates, tolerance, solver, jumps)
        return
    n = rates.n
    if n <= DENSE:
        yield Step(
            GTH,
            f"{_count(n)}, at most {DENSE}: eliminated without subtraction",
            lambda: _with_rounding_bound(n, gth(rates)),
        )
        return
    if n <= QUICK:
        yield Step(LU, f"{_count(n)}, at most {QUICK:,}", lambda: solve_lu(rates))
    yield from _large_chain_steps(rates, tolerance, jumps)


def _large_chain_steps(rates: Rates, tolerance: float, jumps: JumpChain | None) -> Iterator[Step]:
    n = rates.n
    iterate = partial(_iterate, rates, tolerance)
    exits = rates.exits() if jumps is None else jumps.exits
    stiff = exits.max() > STIFF * exits.min()
    groups = _groups(rates) if stiff and n > SPARSE else None
    if groups is not None:
        yield _aggregation_step(rates, tolerance, groups)
    eliminated, work = _elimination(rates, stiff, jumps)
    if eliminated:
        yield Step(
            SPARSE_GTH,
            f"{_count(n)}, {eliminated}: eliminated without subtraction",
            lambda: _sparse_gth(rates, work),
        )
    if fits_in_memory(rates, 12):
        j = jumps or build_jump_chain(rates)
        has_memory = fits_in_memory(rates, 0, vectors=12)
        if has_memory:
            yield Step(IDR, f"{_count(n)}: too many to eliminate", partial(iterate, IDR, j))
        if work < MEDIUM_WORK and len(rates.values) <= THIN * n:
            yield Step(
                SPARSE_GTH,
                f"{_count(n)}, and iteration did not converge",
                lambda: _sparse_gth(rates, MEDIUM_WORK),
            )
        reason = f"{IDR} fell short" if has_memory else f"no memory for the vectors of {IDR}"
        yield Step(SOR, f"{_count(n)}: {reason}", partial(iterate, SOR, j))
    else:
        yield Step(
            POWER,
            f"{_count(n)}: no memory for a second copy of the rates",
            partial(iterate, POWER, None),
        )
    yield Step(
        SPARSE_GTH, f"{_count(n)}, and iteration failed", lambda: _sparse_gth(rates, LONG_WORK)
    )
    if groups is None and (groups := _groups(rates)) is not None:
        yield _aggregation_step(rates, tolerance, groups)


def _requested_step(rates: Rates, tolerance: float, solver: str, jumps: JumpChain | None) -> Step:
    """Return the algorithm requested by name."""
    table: dict[str, tuple[str, Callable[[], Solution]]] = {
        "gth": (GTH, lambda: _with_rounding_bound(rates.n, gth(rates))),
        "lu": (LU, lambda: solve_lu(rates)),
        "sparse-gth": (SPARSE_GTH, lambda: _sparse_gth(rates, math.inf)),
        SHORT_ELIMINATION: (SPARSE_GTH, lambda: _sparse_gth(rates, SHORT_WORK)),
    }
    for key, name in {"aggregation": AGGREGATION, "idr": IDR, "sor": SOR, "power": POWER}.items():
        table[key] = name, partial(_iterate, rates, tolerance, name, jumps)
    name, run = table[solver]
    return Step(name, "requested", run)


def _iterate(
    rates: Rates, tolerance: float, method: str, jumps: JumpChain | None, groups: Ints | None = None
) -> Solution:
    """Run an iteration, and check that it returns to its result after a disturbance.

    If improbable states separate two regimes, as in a server that can thrash, every mixture of them
    has a negligible residual, and an iteration keeps the weights with which it starts. A loose
    tolerance would hide that, so iterations aim at least for the default.
    """
    from spn.solvers.markov.krylov import solve_idr
    from spn.solvers.markov.sor import solve_power, solve_sor

    target = min(tolerance, TOLERANCE)
    if method == AGGREGATION:
        if groups is None and (groups := _groups(rates)) is None:
            raise ZeroDivisionError("no grouping of the states by their rates")
        solve = partial(solve_aggregation, rates, target, groups, _solve_aggregated)
    elif method == POWER:
        solve = partial(solve_power, rates, rates.exits(), target)
    else:
        chain = jumps or build_jump_chain(rates)
        solve = partial(solve_idr if method == IDR else solve_sor, chain, target)
    first = solve(None)
    if not first.error <= tolerance:
        return first
    start = first.pi * np.random.default_rng(0).uniform(0.5, 1.5, len(first.pi))
    distance = float(np.abs(solve(start / start.sum()).pi - first.pi).sum())
    agrees = distance <= AGREEMENT * max(target, first.error)
    return first if agrees else replace(first, error=math.inf)


def _aggregation_step(rates: Rates, tolerance: float, groups: Ints) -> Step:
    reason = f"{_count(rates.n)} in {int(groups.max()) + 1:,} weakly coupled groups"
    return Step(AGGREGATION, reason, partial(_iterate, rates, tolerance, AGGREGATION, None, groups))


def _solve_aggregated(rates: Rates) -> Floats:
    return stationary(rates).pi


def _groups(rates: Rates) -> Ints | None:
    """Return the coarsest partition whose groups are small enough to factorise, if any."""
    fitting = [label for label in aggregates(rates) if np.bincount(label).max() <= MAX_GROUP_SIZE]
    return fitting[-1] if fitting else None


def _with_rounding_bound(n: int, pi: Floats) -> Solution:
    return Solution(pi, 2.0 * n * ROUNDING)


def _sparse_gth(rates: Rates, max_work: float) -> Solution:
    from spn.solvers.markov.reduction import solve_sparse_gth

    return _with_rounding_bound(rates.n, solve_sparse_gth(rates, max_work))


def _elimination(rates: Rates, stiff: bool, jumps: JumpChain | None) -> tuple[str, float]:
    """Return the reason to try elimination first ("" if none) and its work limit."""
    thin = len(rates.values) <= THIN * rates.n
    if thin and rates.n <= (STIFF_SPARSE if stiff else SPARSE):
        return "rates far apart" if stiff else "few rates each", SHORT_WORK
    jumps = jumps or build_jump_chain(rates)
    if (levels := depth(jumps)) >= DEEP * math.sqrt(rates.n):
        # Long backward arcs, as from the last phase of a clock, connect distant levels.
        levels = undirected_depth(jumps)
    if narrow_band(rates, levels):
        return "a narrow band", SHORT_WORK
    if thin and rates.n <= PLANE and levels >= DEEP * math.sqrt(rates.n):
        return f"{levels:,} levels deep, so it has small separators", MEDIUM_WORK
    return "", 0.0


def narrow_band(rates: Rates, levels: int, work: float = BAND_WORK) -> bool:
    """Return whether banded elimination takes at most `work` operations after reordering.

    The bandwidth is at least n / (2 `levels`), which rules out most chains cheaply.
    """
    n = rates.n
    if n * (n / (2.0 * levels)) ** 2 > work:
        return False
    from scipy.sparse import csr_array
    from scipy.sparse.csgraph import reverse_cuthill_mckee

    graph = csr_array((np.ones(len(rates.values)), rates.columns, rates.indptr), shape=(n, n))
    order = np.empty(n, dtype=np.int64)
    order[reverse_cuthill_mckee(graph + graph.T, symmetric_mode=True)] = np.arange(n)
    band = int(np.abs(order[rates.sources()] - order[rates.columns]).max(initial=0))
    return n * float(band) ** 2 <= work


def fits_in_memory(rates: Rates, per_rate: int, vectors: int = 4) -> bool:
    """Return whether `per_rate` bytes per rate and `vectors` float vectors fit in memory."""
    return per_rate * len(rates.values) + 8.0 * vectors * rates.n <= SHARE * available_memory()


def _count(n: int) -> str:
    return f"{n:,} states"


def _attempt(run: Callable[[], Solution]) -> Solution | None:
    """Run an algorithm. Return None if it runs out of memory or breaks down."""
    budget.check()
    try:
        with np.errstate(all="ignore"):
            return run()
    except (MemoryError, RuntimeError, ZeroDivisionError):
        return None
