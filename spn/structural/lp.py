"""Linear programs solved by HiGHS, with exactly verified certificates.

A floating-point solution is only a candidate. It is rounded to fractions and counts as a proof only
if it can be verified in integer arithmetic.
"""

import math
from collections.abc import Iterable, Mapping, Sequence
from fractions import Fraction
from typing import Any

lazy import numpy as np
lazy from scipy.optimize import linprog
lazy from scipy.sparse import csr_array

from spn.core import budget
from spn.core.grouping import sum_pairs
from spn.core.immutable import immutable
from spn.structural.algebra import StepBudget, product
from spn.structural.incidence import Vector

DENOMINATORS = (1, 60, 2520, 10**6)  # tried in this order when a number is made a fraction
MAX_VARIABLES = 20_000
MAX_WORK = 10_000_000  # of one program
SETUP_WORK = 2_000
ROUNDING = 1e-12  # error of a floating-point sum, relative to the sizes of its terms
CONSTANT = -1  # key of the constant term in a row of the exact simplex method


@immutable()
class Solution:
    """Result of a linear program, with status optimal, infeasible, unbounded or failed.

    ``duals`` and ``prices`` are the multipliers of the inequalities and equations, respectively.
    """

    status: str
    x: tuple[float, ...] | None = None
    value: float = math.nan
    duals: tuple[float, ...] = ()
    prices: tuple[float, ...] = ()


Real = float | Fraction
Rows = Sequence[Mapping[int, Real]]


def solve_program(cost: Any, options: Mapping[str, Any] | None = None, **constraints: Any) -> Any:
    """Call :func:`scipy.optimize.linprog` with a limit on its iterations, and charge for them."""
    budget.spend(SETUP_WORK)  # before the slow import
    matrices = [constraints.get(name) for name in ("A_ub", "A_eq")]
    entries = len(cost) + sum(int((a != 0).sum()) for a in matrices if a is not None)
    budget.spend(3 * entries)
    iteration_work = 10 + entries // 200
    limits = {
        "maxiter": 1 + int(min(MAX_WORK, budget.remaining_work())) // iteration_work,
        "time_limit": budget.remaining(),
    }
    settings: Any = {**limits, **(options or {})}
    solution = linprog(cost, method="highs", options=settings, **constraints)
    budget.spend(solution.nit * iteration_work)
    return solution


def minimum(  # noqa: PLR0913 (one keyword for each option)
    cost: Mapping[int, float],
    n: int,
    *,
    at_most: Rows = (),
    limits: Sequence[Real] = (),
    equal: Rows = (),
    values: Sequence[Real] = (),
    low: float | Sequence[float] = 0.0,
    high: float | Sequence[float] = math.inf,
) -> Solution:
    """Minimise ``cost . x`` subject to sparse linear constraints.

    The constraints are ``at_most x <= limits``, ``equal x = values`` and ``low <= x <= high``.
    """
    if n > MAX_VARIABLES:
        return Solution("failed")
    if n == 0:
        solved = all(v >= 0 for v in limits) and not any(values)
        return Solution("optimal", (), 0.0) if solved else Solution("infeasible")
    objective = np.zeros(n)
    for k, v in cost.items():
        objective[k] = v
    bounds = list(
        zip(np.broadcast_to(low, n).tolist(), np.broadcast_to(high, n).tolist(), strict=True)
    )
    for presolve in (True, False):  # presolve reports some unbounded programs as infeasible
        solution = solve_program(
            objective,
            A_ub=_sparse(at_most, n),
            b_ub=np.asarray(limits, dtype=float) if at_most else None,
            A_eq=_sparse(equal, n),
            b_eq=np.asarray(values, dtype=float) if equal else None,
            bounds=bounds,
            options={"presolve": presolve},
        )
        status = {0: "optimal", 2: "infeasible", 3: "unbounded"}.get(solution.status, "failed")
        if status != "infeasible":
            break
    if status != "optimal":
        return Solution(status)
    duals, prices = (tuple(part.marginals.tolist()) for part in (solution.ineqlin, solution.eqlin))
    return Solution(status, tuple(solution.x.tolist()), float(solution.fun), duals, prices)


def _sparse(rows: Rows, n: int) -> Any:
    if not rows:
        return None
    starts = [0]
    columns = []
    data = []
    for row in rows:
        columns += list(row)
        data += [float(v) for v in row.values()]
        starts.append(len(columns))
    return csr_array((data, columns, starts), shape=(len(rows), n))


def is_optimal(solution: Solution, cost: Mapping[int, float], rows: Rows, ends: list[Real]) -> bool:
    """Check a solution with x >= 0; ``rows`` and ``ends`` list inequalities, then equations.

    HiGHS drops small coefficients and has absolute tolerances. Here each primal constraint, each
    dual constraint and the duality gap must hold relative to its own terms, whatever the scaling.
    """
    if solution.x is None:
        return False
    x = np.maximum(solution.x, 0.0)
    y = np.r_[np.minimum(solution.duals, 0.0), solution.prices]
    a = _sparse(rows, len(x))
    b = np.array(ends, dtype=float)
    c = _sparse([cost], len(x)).toarray()[0]
    excess = np.where(np.arange(len(b)) < len(solution.duals), a @ x - b, abs(a @ x - b))
    return bool(
        np.all(excess <= ROUNDING * (abs(a) @ x))
        and np.all(a.T @ y - c <= ROUNDING * (abs(a.T) @ abs(y)))
        and abs(c @ x - b @ y) <= ROUNDING * abs(c @ x)
    )


class ExactSimplex:
    """The simplex method in fractions for ``rows x <= ends``, x >= 0, with ``n`` variables.

    Least-index pivoting prevents cycling (Bland 1977, Math. Oper. Res. 2, 103). Each call of
    :meth:`minimum` starts from the last basis, and all calls share one budget of steps.
    """

    def __init__(self, rows: Rows, ends: Sequence[Real], n: int) -> None:
        self.slacks = range(n, n + len(rows))
        self.clock = StepBudget(MAX_WORK / 2 / budget.WORK_PER_SECOND)
        # Each basic variable as an affine function of the others.
        self.basic = {
            k: {j: -Fraction(v) for j, v in {**row, CONSTANT: -end}.items() if v}
            for k, row, end in zip(self.slacks, rows, ends, strict=True)
        }

    def minimum(self, cost: Mapping[int, float]) -> Solution:
        """Return the minimum and the duals. Raise StepLimitError if that takes too long."""
        objective = {j: Fraction(v) for j, v in cost.items()}
        while True:
            # Once the budget has interrupted a pivot, the rows are invalid and must not be read.
            self.clock.spend(len(self.basic))
            self._substitute(objective, objective.keys() & self.basic.keys())
            # Negative variables are first raised to 0, one by one, keeping the others feasible.
            negative = [k for k, row in self.basic.items() if row.get(CONSTANT, 0) < 0]
            goal = {j: -v for j, v in self.basic[min(negative)].items()} if negative else objective
            j = min((j for j, v in goal.items() if v < 0 and j != CONSTANT), default=None)
            if j is None:
                duals = tuple(-float(goal.get(k, 0)) for k in self.slacks)
                return Solution(
                    "infeasible" if negative else "optimal",
                    None,
                    float(goal.get(CONSTANT, 0)),
                    duals,
                )
            ratios = [
                (row.get(CONSTANT, 0) / -row[j], k)
                for k, row in self.basic.items()
                if j in row and (row[j] < 0) != (k in negative)
            ]
            if not ratios:
                return Solution("unbounded")
            self._pivot(min(ratios)[1], j)

    def _pivot(self, leaving: int, entering: int) -> None:
        row = self.basic.pop(leaving) | {leaving: Fraction(-1)}
        self.basic[entering] = {j: -v / row[entering] for j, v in row.items() if j != entering}
        for other in [r for r in self.basic.values() if entering in r]:
            self._substitute(other, (entering,))

    def _substitute(self, row: dict[int, Fraction], variables: Iterable[int]) -> None:
        """Replace basic variables in a row by their affine functions."""
        for k in variables:
            factor = row.pop(k)
            self.clock.spend(len(self.basic[k]) * (30 + factor.denominator.bit_length() // 8))
            for j, v in self.basic[k].items():
                if total := row.pop(j, 0) + factor * v:
                    row[j] = total


def integer_candidates(x: Iterable[float]) -> Iterable[dict[int, int]]:
    """Yield integer vectors nearly parallel to ``x``, simplest first, for verification."""
    entries = list(x)
    for denominator in DENOMINATORS:
        fractions = {
            k: f
            for k, v in enumerate(entries)
            if v and (f := Fraction(v).limit_denominator(denominator))
        }
        scale = math.lcm(*(f.denominator for f in fractions.values()))
        divisor = math.gcd(*(int(f * scale) for f in fractions.values())) or 1
        yield {k: int(f * scale) // divisor for k, f in fractions.items()}


def positive_certificate(
    equations: Sequence[Vector], n: int, *, rising: int = 0
) -> dict[int, int] | None:
    """Find a verified integer vector v >= 1 that satisfies the rows, or return None.

    Each product with v must be = 0, >= 0 or <= 0 for ``rising`` = 0, 1 or -1, respectively.
    """
    if n == 0:
        return {}
    if rising:
        solution = minimum(
            dict.fromkeys(range(n), 1.0),
            n,
            at_most=[_times(e, -rising) for e in equations],
            limits=[0.0] * len(equations),
            low=1.0,
        )
    else:
        solution = minimum(
            dict.fromkeys(range(n), 1.0),
            n,
            equal=[dict(e) for e in equations],
            values=[0.0] * len(equations),
            low=1.0,
        )
    if solution.x is None:
        return None
    for v in integer_candidates(solution.x):
        values = [product(e, v) for e in equations]
        valid = all(x == 0 for x in values) if rising == 0 else all(rising * x >= 0 for x in values)
        if valid and len(v) == n and min(v.values()) > 0:
            return v
    return None


def alternative_certificate(
    equations: Sequence[Vector], n: int, *, rising: int, signed: bool
) -> dict[int, int] | None:
    """Find a verified integer v with ``rising * A v >= 0`` and ``A v != 0``, or None.

    v is non-negative unless ``signed``. By the theorems of Stiemke and Gale, it rules out a
    :func:`positive_certificate` of the transposed system.
    """
    total = sum_pairs((k, -rising * x) for e in equations for k, x in e.items())
    solution = minimum(
        total,
        n,
        at_most=[_times(e, -rising) for e in equations],
        limits=[0.0] * len(equations),
        low=-1.0 if signed else 0.0,
        high=1.0,
    )
    if solution.x is None or solution.value >= -1e-9:
        return None
    for v in integer_candidates(solution.x):
        values = [rising * product(e, v) for e in equations]
        if (
            all(x >= 0 for x in values)
            and any(values)
            and (signed or all(x > 0 for x in v.values()))
        ):
            return v
    return None


def _times(e: Vector, factor: int) -> dict[int, float]:
    return {k: float(factor * v) for k, v in e.items()}
