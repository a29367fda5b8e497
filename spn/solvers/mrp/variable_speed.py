"""Transient analysis for clocks that change speed or resume after preemption.

The joint distribution of state and completed work is advanced by Strang splitting (SIAM J. Numer.
Anal. 5 (1968) 506, doi:10.1137/0705041): half a step of exponential firings, a full step of work,
and another half step. Expiries within a step are split evenly between its ends, and atoms lie on
the work grid. The second-order error is extrapolated. For constant speeds
:mod:`spn.solvers.mrp.transient` is more accurate.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from fractions import Fraction

import numpy as np

from spn.core import budget
from spn.core.errors import SpnError
from spn.core.expr.nodes import exact
from spn.solvers.mrp.firing_time import FiringTime, firing_time
from spn.solvers.mrp.renewal import Clock
from spn.solvers.mrp.state_space import NO_CLOCK, Regenerative
from spn.solvers.mrp.transient import Snapshot, Snapshots, dense, exponential, unsupported_transient
from spn.solvers.state_classes.semi_markov_transient import extrapolate, near_fraction, rational_gcd
from spn.statespace.space import Bools, Floats, Ints

MIN_STEPS = 64  # steps of the first grid
LEVELS = 7
MAX_STEPS = 40_000
MAX_WORK = 1e10  # multiplications of the last grid
GOAL = 2e-8
MAX_STATES = 300  # states: the matrices are dense
NEGLIGIBLE = 1e-14  # probability
# An expiry mass that keeps this share when the step is halved is a jump.
JUMP_RATIO = 0.75


def has_variable_speed(p: Regenerative, clocks: Sequence[Clock]) -> bool:
    """Return whether some clock changes speed or pauses, and none repeats its work."""
    speeds = [np.unique(p.speed[p.owner == k]) for k in range(len(clocks))]
    repeated = any(c.repeats and np.any(p.suspended[p.owner == k]) for k, c in enumerate(clocks))
    return not repeated and any(len(v) > 1 or (len(v) == 1 and v[0] <= 0) for v in speeds)


def solve_transient(
    p: Regenerative, clocks: Sequence[Clock], times: Sequence[Fraction]
) -> Snapshots:
    """Solve at ascending times. Raise NotApplicableError E0662 if the grid is too large."""
    if p.n > MAX_STATES:
        raise unsupported_transient(
            f"the net has {p.n:,} markings, more than {MAX_STATES}, and a clock changes its speed "
            "or is suspended"
        )
    if not times[-1]:
        none = np.zeros(p.n)
        here = [Snapshot(at=p.initial, expiries=none, jump=none, spent=none, counted=none)]
        return Snapshots(fine=here, coarse=here, error=0.0)
    firing_times = [firing_time(c.distribution, Fraction(exact(c.scale))) for c in clocks]
    speeds = sorted(
        {near_fraction(float(v)) for v in p.speed[p.owner != NO_CLOCK].tolist() if v > 0}
    ) or [Fraction(1)]
    unit = rational_gcd(speeds) or Fraction(1)
    quickest = max(
        [
            float((p.kept.sums() + p.events.sums()).max(initial=0.0)),
            *(float(speeds[-1]) / firing.step for firing in firing_times),
        ]
    )
    steps = _steps(firing_times, speeds, times, max(MIN_STEPS, quickest * float(times[-1])))
    if 4 * steps > MAX_STEPS:
        raise _size_error(steps, p.n)
    tables: list[Floats] = []
    while len(tables) < LEVELS and steps <= MAX_STEPS:
        budget.check()
        march = _Integrator(p, firing_times, times[-1] / steps, unit, steps)
        work = float(march.cells) * p.n**2 * steps
        if work > MAX_WORK and len(tables) > 2:
            break
        # of the third, without which there is no estimate of the error
        if work * 4.0 ** (2 - len(tables)) > MAX_WORK:
            raise _size_error(steps, p.n)
        tables.append(march.run([round(float(t / times[-1] * steps)) for t in times]))
        if len(tables) > 2 and float(extrapolate(tables)[1][[0, 3, 4]].max()) < GOAL:
            break
        steps *= 2
    return _snapshots(tables)


def _size_error(steps: int, markings: int) -> SpnError:
    return unsupported_transient(
        f"a clock changes its speed or is suspended, and {steps:,} steps in {markings:,} "
        "markings are too many"
    )


def _snapshots(tables: Sequence[Floats]) -> Snapshots:
    table, error = extrapolate(tables)
    last = tables[-1][2]
    before = tables[-2][2]
    jumps = np.where(last > np.maximum(JUMP_RATIO * np.abs(before), NEGLIGIBLE), last, 0.0)
    fine, coarse = (
        [
            Snapshot(at=a, expiries=c, jump=j, spent=s, counted=n)
            for a, c, j, s, n in zip(x[0], x[1], jumps, *x[3:], strict=True)
        ]
        for x in (table, table + error)
    )
    counted = error[4].max(axis=1) / np.maximum(1.0, table[4].sum(axis=1))
    return Snapshots(
        fine=fine, coarse=coarse, error=max(float(error[0].max()), float(counted.max()))
    )


def _steps(
    firing_times: Sequence[FiringTime],
    speeds: Sequence[Fraction],
    times: Sequence[Fraction],
    least: float,
) -> int:
    """Choose at least `least` steps so that times, atoms and, if cheap, kinks are aligned."""
    atoms = {v / speed for firing in firing_times for v, _ in firing.atoms for speed in speeds}
    if Fraction(0) in atoms:
        raise unsupported_transient("a clock may expire at once")
    required = [*(t for t in times if t), *(x for x in atoms if x <= times[-1])]
    kinks = [
        x / speed for firing in firing_times for x in firing.edges if x > 0 for speed in speeds
    ]
    step = Fraction(1)
    for points in ([*required, *kinks], required):
        step = rational_gcd(points) or step
        count = times[-1] / step
        if count <= MAX_STEPS / 8:
            return int(count) * max(1, math.ceil(least / count))
    raise unsupported_transient(
        f"constants over speeds, and times, are integer multiples of {float(step):g} s only: too "
        "many steps"
    )


@dataclass(frozen=True, slots=True)
class _SpeedGroup:
    """States whose clock advances `by` cells per step, with its survival per cell."""

    states: Ints
    by: int
    survival: Floats


@dataclass(frozen=True, slots=True)
class _Atom:
    """An atom of the work, with its cell and conditional probability of expiry."""

    running: Ints
    frozen: Ints
    cell: int
    probability: float


class _Integrator:
    """Time stepping of a (work cell, state) distribution. Clockless states use row 0."""

    def __init__(
        self,
        p: Regenerative,
        firing_times: Sequence[FiringTime],
        step: Fraction,
        unit: Fraction,
        steps: int,
    ) -> None:
        self.p = p
        self.step = float(step)
        self.cell = step * unit
        n = p.n
        self.by = np.where(p.owner != NO_CLOCK, np.rint(p.speed / float(unit)), 0).astype(np.int64)
        self.runs: list[_SpeedGroup] = []
        self.due: list[_Atom] = []
        end = max((firing.end for firing in firing_times), default=0.0)
        self.fastest, self.still = int(self.by.max(initial=0)), np.flatnonzero(self.by == 0)
        self.cells = (
            max(self.fastest, min(steps * self.fastest, math.ceil(end / float(self.cell)))) + 2
        )
        internal = dense(p.kept)
        events = dense(p.events)
        exits = np.diag(p.kept.sums() + p.events.sums())
        both = exponential(
            np.block([[internal - exits, events], [np.zeros((n, n)), internal + events - exits]]),
            self.step / 2,
        )
        self.keeps = both[:n, :n]
        self.leaves = both[:n, n:]
        self.completion = dense(p.completion)
        for k, firing in enumerate(firing_times):
            self._clock(np.asarray(p.owner == k), firing)

    def _clock(self, own: Bools, firing: FiringTime) -> None:
        """Tabulate the survival probabilities and atoms of one clock."""
        number = np.arange(self.cells, dtype=np.float64)
        reached = 1.0 - firing.smooth(number * float(self.cell))
        after = reached.copy()
        met = [(value / self.cell, probability) for value, probability in firing.atoms]
        for at, probability in met:
            reached = reached - probability * (number > float(at))
            after = after - probability * (number >= float(at))
        running, frozen = (np.flatnonzero(own & part) for part in (self.by > 0, self.by == 0))
        for at, probability in met:
            if at.denominator == 1 and at < self.cells:  # others are beyond the last time
                self.due.append(
                    _Atom(running, frozen, int(at), min(1.0, probability / float(reached[int(at)])))
                )
        for m in np.unique(self.by[own & (self.by > 0)]).tolist():
            later = np.concatenate([reached[m:], np.zeros(min(m, self.cells))])[: self.cells]
            lasts = np.divide(later, after, out=np.zeros(self.cells), where=after > NEGLIGIBLE)
            self.runs.append(
                _SpeedGroup(np.flatnonzero(own & (self.by == m)), m, np.clip(lasts, 0.0, 1.0))
            )

    def run(self, at: Sequence[int]) -> Floats:
        """Return the five fields of a snapshot at the steps `at`, with shape (5, times, n)."""
        n = self.p.n
        u = self.p.initial[None, :]
        table = np.zeros((5, len(at), n))
        nothing = np.zeros(n)
        # distribution, expired within the step and at its end, spent, counted
        now = [self.p.initial, nothing, nothing, nothing, nothing]
        for k in range(at[-1] + 1):  # one more than the last, to obtain its successor
            u, within = self._work(self._fire(u))
            u = self._fire(u)
            left = u.sum(axis=0)
            end = self._expire_atoms(u)
            for i in (i for i, required in enumerate(at) if required == k):
                table[:, i] = self._snapshot(now, within, end, (2 if k else 1) * self.step)
            y, _, _, spent, counted = now
            now = [
                u.sum(axis=0),
                within,
                end,
                spent + self.step / 2 * (y + left),
                counted + within + end,
            ]
        return table

    def _snapshot(
        self, now: Sequence[Floats], within: Floats, end: Floats, around: float
    ) -> Floats:
        """Build the snapshot at the end of a step from the expiries of the next one.

        A steady flow of expiries at an atom is lumped at step ends, so the later half is
        subtracted.
        """
        y, before, here, spent, counted = now
        late = end / 2
        flow = (before + within) / around + here / self.step
        return np.array(
            [y - late @ self.completion + late, flow, here - end, spent, counted - late]
        )

    def _fire(self, u: Floats) -> Floats:
        """Apply half a step of exponential firings. Those that reset the clock go to row 0."""
        moved = u @ self.keeps
        moved[0] += u.sum(axis=0) @ self.leaves
        return moved

    def _work(self, u: Floats) -> tuple[Floats, Floats]:
        """Apply one step of work. Return the new distribution and the expiries."""
        moved, expired = self._advect(u)
        fresh = expired[None, :] @ self.completion / 2
        more, again = self._advect(fresh)
        moved[: len(more)] += more
        moved[0] += fresh[0] + again @ self.completion
        return moved, expired + again

    def _advect(self, u: Floats) -> tuple[Floats, Floats]:
        """Shift the distribution by one step of work, removing and returning the expiries."""
        size = min(len(u) + self.fastest, self.cells)
        moved = np.zeros((size, u.shape[1]))
        expired = np.zeros(u.shape[1])
        moved[: len(u), self.still] = u[:, self.still]
        for r in self.runs:
            own = u[:, r.states]
            last = own * r.survival[: len(u), None]
            expired[r.states] = (own - last).sum(axis=0) + last[size - r.by :].sum(axis=0)
            last = last[: size - r.by]
            moved[r.by : r.by + len(last), r.states] = last
        return moved, expired

    def _expire_atoms(self, u: Floats) -> Floats:
        """Apply expiries at atoms in place. Clocks frozen just before one move back a cell."""
        jump = np.zeros(u.shape[1])
        for d in (d for d in self.due if d.cell < len(u)):
            out = u[d.cell, d.running] * d.probability
            u[d.cell, d.running] -= out
            jump[d.running] += out
            if d.cell:
                u[d.cell - 1, d.frozen] += u[d.cell, d.frozen] * d.probability
                u[d.cell, d.frozen] *= 1 - d.probability
        u[0] += jump @ self.completion
        return jump
