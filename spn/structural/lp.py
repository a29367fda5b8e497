"""Linear programs solved by HiGHS, with exactly verified certificates.

A floating-point solution is only a candidate. It is rounded to fractions and counts as a proof only
if it can be verified in integer arithmetic.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from fractions import Fraction
from typing import Any

from spn.core import budget
from spn.structural.algebra import product
from spn.structural.incidence import Vector

DENOMINATORS = (1, 60, 2520, 10**6)  # tried in this order when a number is made a fraction
MAX_VARIABLES = 20_000
SECONDS = 10.0


@dataclass(frozen=True, slots=True)
class Solution:
    """Result of a linear program, with status optimal, infeasible, unbounded or failed.

    ``duals`` and ``prices`` are the multipliers of the inequalities and equations, respectively.
    """

    status: str
    x: tuple[float, ...] | None = None
    value: float = math.nan
    duals: tuple[float, ...] = ()
    prices: tuple[float, ...] = ()


Rows = Sequence[Mapping[int, float]]


def minimum(  # noqa: PLR0913
    cost: Mapping[int, float],
    n: int,
    *,
    at_most: Rows = (),
    limits: Sequence[float] = (),
    equal: Rows = (),
    values: Sequence[float] = (),
    low: float | Sequence[float] = 0.0,
    high: float | Sequence[float] = math.inf,
) -> Solution:
    """Minimise ``cost . x`` subject to sparse linear constraints.

    The constraints are ``at_most x <= limits``, ``equal x = values`` and ``low <= x <= high``.
    """
    import numpy as np
    from scipy.optimize import linprog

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
        solution: Any = linprog(
            objective,
            A_ub=_sparse(at_most, n),
            b_ub=np.asarray(limits, dtype=float) if at_most else None,
            A_eq=_sparse(equal, n),
            b_eq=np.asarray(values, dtype=float) if equal else None,
            bounds=bounds,
            method="highs",
            options={
                "time_limit": min(SECONDS, max(1.0, budget.remaining())),
                "presolve": presolve,
            },
        )
        status = {0: "optimal", 2: "infeasible", 3: "unbounded"}.get(solution.status, "failed")
        if status != "infeasible":
            break
    if status != "optimal":
        return Solution(status)
    duals, prices = (tuple(part.marginals.tolist()) for part in (solution.ineqlin, solution.eqlin))
    return Solution(status, tuple(solution.x.tolist()), float(solution.fun), duals, prices)


def _sparse(rows: Rows, n: int) -> Any:
    from scipy.sparse import csr_array

    if not rows:
        return None
    starts, columns, data = [0], [], []
    for row in rows:
        columns += list(row)
        data += [float(v) for v in row.values()]
        starts.append(len(columns))
    return csr_array((data, columns, starts), shape=(len(rows), n))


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
    for v in integer_candidates(solution.x) if solution.x is not None else ():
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
    total: dict[int, float] = {}
    for e in equations:
        for k, x in e.items():
            total[k] = total.get(k, 0.0) - rising * x
    solution = minimum(
        total,
        n,
        at_most=[_times(e, -rising) for e in equations],
        limits=[0.0] * len(equations),
        low=-1.0 if signed else 0.0,
        high=1.0,
    )
    for v in (
        integer_candidates(solution.x) if solution.x is not None and solution.value < -1e-9 else ()
    ):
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
