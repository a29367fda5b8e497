"""Transient analysis of a semi-Markov process by its Markov renewal equations.

With the kernel K, the expected number of entries into state k satisfies::

    M_k(t) = a_k + sum over j of the integral of M_j(t - u) dK_jk(u) over [0, t]

See E. Cinlar, Introduction to Stochastic Processes, 1975, ch. 10. In each cell of width h, K is
exact and M is the mean of its end values. Atoms lie on the grid. Values are extrapolated where the
error behaves like h^2; elsewhere the reported error is twice the last change.

A grid blurs each continuous delay by about h. Grids coarser than the narrowest distribution all damp
the oscillation of a nearly periodic net, and agree on a wrong value, so they are never used.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from fractions import Fraction

import numpy as np

from spn.core import budget
from spn.core.errors import AnalysisError, NotApplicableError, make_error
from spn.solvers.state_classes.semi_markov_space import CODE, SemiMarkov
from spn.statespace.space import Floats

MIN_CELLS = 64  # cells of the first grid
MAX_WORK = 4e9  # multiplications of the last
MAX_CELLS = 40_000
LEVELS = 7
GOAL = 1e-9
MAX_STATES = 300  # states: the equations of a step are dense
SQUARES = (3.6, 4.4)  # successive differences that shrink so show an error in h^2


@dataclass(frozen=True, slots=True, kw_only=True)
class Snapshot:
    """The distribution `at` a time and the time `spent` in each state, with their errors."""

    at: Floats
    spent: Floats
    at_error: Floats
    spent_error: Floats


def solve_transient(p: SemiMarkov, times: Sequence[Fraction]) -> list[Snapshot]:
    """Solve at ascending times. Raise NotApplicableError E0683 if the grid is too large."""
    if p.space.n > MAX_STATES:
        raise _unsupported_error(f"the net has {p.space.n:,} markings, more than {MAX_STATES}")
    if any(c and not t for r in p.races for x in r.runners for t, c in x.atoms()):
        raise _unsupported_error("a clock may take no time")
    if not times[-1]:
        none = np.zeros(p.space.n)
        return [Snapshot(at=p.space.initial, spent=none, at_error=none, spent_error=none)]
    cells = _grid(p, times)
    end = float(times[-1])
    rows = sum(len(r.runners) + 1 for r in p.races)
    width = min(r.narrowest(end) for r in set(p.races))
    if cells * width < end:
        # An error estimate needs three grids.
        affordable = min(MAX_CELLS, math.sqrt(MAX_WORK / rows)) // (4 * cells)
        if affordable * cells * width < end:
            raise _unsupported_error(
                f"a delay with an interquartile range of {width:.2g} needs too many steps up to "
                f"time {end:g}"
            )
        cells *= math.ceil(end / (cells * width))
    tables: list[Floats] = []
    while (
        len(tables) < LEVELS
        and cells <= MAX_CELLS
        and (float(cells) ** 2 * rows <= MAX_WORK or len(tables) < 3)
    ):
        budget.check()
        at = [round(float(t / times[-1] * cells)) for t in times]
        tables.append(_solve_on_grid(p, end, cells, at))
        table, error = extrapolate(tables)
        if len(tables) > 2 and float(error.max()) < GOAL:
            break
        cells *= 2
    return [
        Snapshot(at=table[0, k], spent=table[1, k], at_error=error[0, k], spent_error=error[1, k])
        for k in range(len(times))
    ]


def _unsupported_error(reason: str) -> AnalysisError:
    error = make_error(
        NotApplicableError,
        CODE,
        f"transient analysis is not supported: {reason}",
        help="use a steady-state measure, or simulate",
    )
    assert isinstance(error, AnalysisError)
    return error


def _grid(p: SemiMarkov, times: Sequence[Fraction]) -> int:
    """Choose a number of cells that aligns times, atoms and, if cheap, kinks."""
    atoms = {
        near_fraction(t)
        for r in p.races
        for x in r.runners
        for t, c in x.atoms()
        if c and t <= float(times[-1])
    }
    needed = [*(t for t in times if t), *atoms]
    kinks = [
        near_fraction(t)
        for r in p.races
        for x in r.runners
        for t in x.kinks()
        if 0 < t < float(times[-1])
    ]
    step = Fraction(1)
    for points in ([*needed, *kinks], needed):
        step = rational_gcd(points) or step
        count = times[-1] / step
        if count <= MAX_CELLS / 8:
            return int(count) * max(1, math.ceil(MIN_CELLS / count))
    raise _unsupported_error(
        f"constants and times are integer multiples of {float(step):g} only: too many steps"
    )


def rational_gcd(values: Sequence[Fraction]) -> Fraction | None:
    """Return the greatest common divisor of fractions, or None if there are none."""
    divisor: Fraction | None = None
    for v in values:
        if divisor is None:
            divisor = v
        else:
            both = math.gcd(divisor.numerator * v.denominator, v.numerator * divisor.denominator)
            divisor = Fraction(both, divisor.denominator * v.denominator)
    return divisor


def near_fraction(t: float) -> Fraction:
    """Return a simple fraction within a relative 1e-12 of ``t``, or else its exact value."""
    near = Fraction(t).limit_denominator(1_000_000)
    return near if math.isclose(float(near), t, rel_tol=1e-12) else Fraction(t)


def _solve_on_grid(p: SemiMarkov, end: float, cells: int, at: Sequence[int]) -> Floats:
    """Return probabilities and accumulated times on one grid, with shape (2, times, n)."""
    n = p.space.n
    h = end / cells
    grid = np.linspace(0.0, end, cells + 1)
    parts = {r: r.steps(grid) for r in dict.fromkeys(p.races)}
    owner = []
    smooth = []
    jumps = []
    routes = []
    for j, (race, branches) in enumerate(zip(p.races, p.branches, strict=True)):
        for branch in branches:
            owner.append(j)
            smooth.append(parts[race][0][branch.runner])
            jumps.append(parts[race][1][branch.runner])
            route = np.zeros(n)
            np.add.at(route, branch.targets, branch.probabilities)
            if branch.runner < 0 and race.rate:
                share = float(branch.probabilities.sum())
                smooth[-1] = smooth[-1] * share
                route = route / share
            routes.append(route)
    entered = _RenewalEquations(
        n,
        np.array(owner, dtype=np.int64),
        _rows(smooth, cells),
        _rows(jumps, cells + 1),
        _rows(routes, n),
    )
    left, right = entered.solve(p.space.initial, cells)
    spent = np.vstack([np.zeros(n), np.cumsum((right[:-1] + left[1:]) * (h / 2), axis=0)])
    return np.array([right[list(at)], spent[list(at)]])


def _rows(rows: list[Floats], width: int) -> Floats:
    return np.array(rows, dtype=np.float64).reshape(len(rows), width)


class _RenewalEquations:
    """The discretised equations for r branches.

    A branch has a source `owner`, a kernel (`smooth` per cell, `jumps` per point) and a row of
    target probabilities in `routes`.
    """

    def __init__(
        self,
        n: int,
        owner: np.ndarray[tuple[int], np.dtype[np.int64]],
        smooth: Floats,
        jumps: Floats,
        routes: Floats,
    ) -> None:
        self.n = n
        self.owner = owner
        self.smooth = smooth
        self.routes = routes
        self.atom, self.late = np.nonzero(jumps)  # way out, points later
        self.probability, self.start = jumps[self.atom, self.late], owner[self.atom]
        own = np.zeros((len(owner), n))
        own[np.arange(len(owner)), owner] = 1.0
        self.own = own
        first = smooth[:, :1] / 2 if smooth.shape[1] else np.zeros((len(owner), 1))
        self.inverse = np.linalg.inv(np.eye(n) - (own * first).T @ routes)  # rows times it

    def solve(self, initial: Floats, cells: int) -> tuple[Floats, Floats]:
        """Return the left and right limits of the distribution at each grid point."""
        before = np.zeros((cells + 1, self.n))
        after = np.zeros((cells + 1, self.n))
        left = np.zeros((cells + 1, self.n))
        right = np.zeros((cells + 1, self.n))
        after[0] = right[0] = left[0] = initial
        # of the entries in each cell, by way out; reversed in time by the slices below
        mean = np.zeros((len(self.owner), cells + 1))
        backwards = np.ascontiguousarray(self.smooth[:, ::-1])
        for k in range(1, cells + 1):
            done = self.smooth[:, 0] * after[k - 1, self.owner] / 2
            if k > 1:
                done = done + np.einsum(
                    "rk,rk->r", backwards[:, cells - k : cells - 1], mean[:, : k - 1]
                )
            late = self._delayed(before, k)
            jumped = self._delayed(after, k)
            jumped = jumped - late
            before[k] = (initial + (done + late) @ self.routes) @ self.inverse
            after[k] = before[k] + jumped @ self.routes
            mean[:, k - 1] = (after[k - 1, self.owner] + before[k, self.owner]) / 2
            out = done + late + self.smooth[:, 0] * before[k, self.owner] / 2
            left[k] = before[k] - out @ self.own
            right[k] = after[k] - (out + jumped) @ self.own
        return left, right

    def _delayed(self, entered: Floats, k: int) -> Floats:
        """Return the firings of each branch that are due to atoms."""
        due = self.late <= k
        then = self.probability[due] * entered[k - self.late[due], self.start[due]]
        return np.bincount(self.atom[due], then, len(self.owner)).astype(np.float64)


def extrapolate(tables: Sequence[Floats]) -> tuple[Floats, Floats]:
    """Return values and errors, extrapolating the entries that converge quadratically."""
    last = tables[-1]
    if len(tables) < 3:
        return last, np.full_like(last, np.inf)
    a = tables[-2] - tables[-3]
    b = last - tables[-2]
    with np.errstate(divide="ignore", invalid="ignore"):
        ratio = a / b
    square = (ratio > SQUARES[0]) & (ratio < SQUARES[1])
    once = last + b / 3
    earlier = tables[-2] + a / 3
    better = np.where(square, once + (once - earlier) / 15, last)
    error = np.where(square, np.abs(once - earlier), 2 * np.maximum(np.abs(b), np.abs(a) / 4))
    return better, error + 1e-14
