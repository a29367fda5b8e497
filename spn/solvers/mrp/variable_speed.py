"""The course over time where a clock changes its speed, or stops and keeps the work done: by state
and work, in steps of time.

A step is half a step of exponential firings, the work done in a whole one at the speed of each
state with the expiries in it, and the other half of the firings (G. Strang, SIAM J. Numer. Anal. 5
(1968) 506, doi:10.1137/0705041). Half of those that expire within a step go on from its beginning,
half from its end. Values of positive probability lie on the grid of the work: they are met at the
end of a step, when it is whole. What is left is an error of second order, so that halved steps are
extrapolated; :mod:`spn.solvers.mrp.transient` is more exact where every clock runs at one speed.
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
from spn.solvers.mrp.firing_time import Life, life_of
from spn.solvers.mrp.renewal import Clock
from spn.solvers.mrp.state_space import NOBODY, Regenerative
from spn.solvers.mrp.transient import Moment, Moments, dense, exponential, unanswered
from spn.solvers.state_classes.semi_markov_transient import (
    common_measure,
    extrapolated,
    near_fraction,
)
from spn.statespace.space import Bools, Floats, Ints

FEWEST = 64  # steps of the first grid
LEVELS = 7
MAX_STEPS = 40_000
MAX_WORK = 1e10  # multiplications of the last grid
GOAL = 2e-8
LARGEST = 300  # states: the matrices are dense
NONE = 1e-14  # a chance that is rounding
# of what expires at one moment, left when steps are halved: then it is a jump, and no flow
LASTING = 0.75


def needed(p: Regenerative, clocks: Sequence[Clock]) -> bool:
    """Whether some clock runs at several speeds, or may stand still, and none repeats its work
    after that.
    """
    speeds = [np.unique(p.speed[p.owner == k]) for k in range(len(clocks))]
    repeated = any(c.repeats and np.any(p.suspended[p.owner == k]) for k, c in enumerate(clocks))
    return not repeated and any(len(v) > 1 or (len(v) == 1 and v[0] <= 0) for v in speeds)


def moments(p: Regenerative, clocks: Sequence[Clock], times: Sequence[Fraction]) -> Moments:
    """The process at ascending times.

    AnalysisError E0662 where constants, speeds and times have no common measure that is large
    enough, or the net has too many markings.
    """
    if p.n > LARGEST:
        raise unanswered(
            f"the net has {p.n:,} markings, more than {LARGEST}, and a clock changes its speed "
            "or is suspended"
        )
    if not times[-1]:
        none = np.zeros(p.n)
        here = [Moment(at=p.initial, expiries=none, jump=none, spent=none, counted=none)]
        return Moments(fine=here, coarse=here, error=0.0)
    lives = [life_of(c.distribution, Fraction(exact(c.scale))) for c in clocks]
    speeds = sorted(
        {near_fraction(float(v)) for v in p.speed[p.owner != NOBODY].tolist() if v > 0}
    ) or [Fraction(1)]
    unit = common_measure(speeds) or Fraction(1)
    quickest = max(
        [
            float((p.kept.sums() + p.events.sums()).max(initial=0.0)),
            *(float(speeds[-1]) / life.step for life in lives),
        ]
    )
    steps = _steps(lives, speeds, times, max(FEWEST, quickest * float(times[-1])))
    if 4 * steps > MAX_STEPS:
        raise _many(steps, p.n)
    tables: list[Floats] = []
    while len(tables) < LEVELS and steps <= MAX_STEPS:
        budget.check()
        march = _March(p, lives, times[-1] / steps, unit, steps)
        work = float(march.cells) * p.n**2 * steps
        if work > MAX_WORK and len(tables) > 2:
            break
        # of the third, without which there is no estimate of the error
        if work * 4.0 ** (2 - len(tables)) > MAX_WORK:
            raise _many(steps, p.n)
        tables.append(march.run([round(float(t / times[-1] * steps)) for t in times]))
        if len(tables) > 2 and float(extrapolated(tables)[1][[0, 3, 4]].max()) < GOAL:
            break
        steps *= 2
    return _moments(tables)


def _many(steps: int, markings: int) -> SpnError:
    return unanswered(
        f"a clock changes its speed or is suspended, and {steps:,} steps in {markings:,} "
        "markings are too many"
    )


def _moments(tables: Sequence[Floats]) -> Moments:
    found, error = extrapolated(tables)
    last, before = tables[-1][2], tables[-2][2]
    jumps = np.where(last > np.maximum(LASTING * np.abs(before), NONE), last, 0.0)
    fine, coarse = (
        [
            Moment(at=a, expiries=c, jump=j, spent=s, counted=n)
            for a, c, j, s, n in zip(x[0], x[1], jumps, *x[3:], strict=True)
        ]
        for x in (found, found + error)
    )
    counted = error[4].max(axis=1) / np.maximum(1.0, found[4].sum(axis=1))
    return Moments(fine=fine, coarse=coarse, error=max(float(error[0].max()), float(counted.max())))


def _steps(
    lives: Sequence[Life], speeds: Sequence[Fraction], times: Sequence[Fraction], least: float
) -> int:
    """So many steps up to the last time, ``least`` or more, that the times are on the grid, and a
    clock at any one speed meets the values of positive probability there; kinks too if that makes
    not too many.
    """
    atoms = {v / speed for life in lives for v, _ in life.atoms for speed in speeds}
    if Fraction(0) in atoms:
        raise unanswered("a clock may expire at once")
    wanted = [*(t for t in times if t), *(x for x in atoms if x <= times[-1])]
    kinks = [x / speed for life in lives for x in life.edges if x > 0 for speed in speeds]
    step = Fraction(1)
    for points in ([*wanted, *kinks], wanted):
        step = common_measure(points) or step
        count = times[-1] / step
        if count <= MAX_STEPS / 8:
            return int(count) * max(1, math.ceil(least / count))
    raise unanswered(
        f"constants over speeds, and times, are whole multiples of {float(step):g} s only: too "
        "many steps"
    )


@dataclass(frozen=True, slots=True)
class _Runs:
    """The states in which a clock runs at one speed: ``by`` cells of work a step. ``lasts``
    (cells): the chance to be alive a step on.
    """

    states: Ints
    by: int
    lasts: Floats


@dataclass(frozen=True, slots=True)
class _Due:
    """A value of positive probability: whoever gets to its ``cell`` in one of the ``running``
    states expires with this ``chance``.
    """

    running: Ints
    frozen: Ints
    cell: int
    chance: float


class _March:
    """One course over a grid. Rows of the distribution are cells of work done, columns states;
    where no clock is alive all is in row 0.
    """

    def __init__(
        self, p: Regenerative, lives: Sequence[Life], step: Fraction, unit: Fraction, steps: int
    ) -> None:
        self.p, self.step, self.cell, n = p, float(step), step * unit, p.n
        self.by = np.where(p.owner != NOBODY, np.rint(p.speed / float(unit)), 0).astype(np.int64)
        self.runs: list[_Runs] = []
        self.due: list[_Due] = []
        end = max((life.end for life in lives), default=0.0)
        self.fastest, self.still = int(self.by.max(initial=0)), np.flatnonzero(self.by == 0)
        self.cells = (
            max(self.fastest, min(steps * self.fastest, math.ceil(end / float(self.cell)))) + 2
        )
        kept, events = dense(p.kept), dense(p.events)
        exits = np.diag(p.kept.sums() + p.events.sums())
        both = exponential(
            np.block([[kept - exits, events], [np.zeros((n, n)), kept + events - exits]]),
            self.step / 2,
        )
        self.keeps, self.leaves, self.completion = both[:n, :n], both[:n, n:], dense(p.completion)
        for k, life in enumerate(lives):
            self._clock(np.asarray(p.owner == k), life)

    def _clock(self, own: Bools, life: Life) -> None:
        """The tables of one clock: to get to a cell its work must be at least as much, to be alive
        there more.
        """
        number = np.arange(self.cells, dtype=np.float64)
        reached = 1.0 - life.smooth(number * float(self.cell))
        after = reached.copy()
        met = [(value / self.cell, chance) for value, chance in life.atoms]
        for at, chance in met:
            reached = reached - chance * (number > float(at))
            after = after - chance * (number >= float(at))
        running, frozen = (np.flatnonzero(own & part) for part in (self.by > 0, self.by == 0))
        for at, chance in met:
            if at.denominator == 1 and at < self.cells:  # others are beyond the last time
                self.due.append(
                    _Due(running, frozen, int(at), min(1.0, chance / float(reached[int(at)])))
                )
        for m in np.unique(self.by[own & (self.by > 0)]).tolist():
            later = np.concatenate([reached[m:], np.zeros(min(m, self.cells))])[: self.cells]
            lasts = np.divide(later, after, out=np.zeros(self.cells), where=after > NONE)
            self.runs.append(
                _Runs(np.flatnonzero(own & (self.by == m)), m, np.clip(lasts, 0.0, 1.0))
            )

    def run(self, at: Sequence[int]) -> Floats:
        """Distribution, flow of expiries, expiries all at once, time spent and expiries counted (5,
        times, n) after so many steps.
        """
        n = self.p.n
        u = self.p.initial[None, :]
        found = np.zeros((5, len(at), n))
        nothing = np.zeros(n)
        # distribution, expired within the step and at its end, spent, counted
        now = [self.p.initial, nothing, nothing, nothing, nothing]
        for k in range(at[-1] + 1):  # one more than the last, which tells what follows it
            u, within = self._worked(self._fired(u))
            u = self._fired(u)
            left = u.sum(axis=0)
            end = self._met(u)
            for i in (i for i, wanted in enumerate(at) if wanted == k):
                found[:, i] = self._moment(now, within, end, (2 if k else 1) * self.step)
            y, _, _, spent, counted = now
            now = [
                u.sum(axis=0),
                within,
                end,
                spent + self.step / 2 * (y + left),
                counted + within + end,
            ]
        return found

    def _moment(self, now: Sequence[Floats], within: Floats, end: Floats, around: float) -> Floats:
        """The figures at the end of a step, by what expires in the next one. Steady expiries at one
        amount of work fall on the ends of steps on the grid, each of which stands for half a step
        on both sides: what belongs to the later half is taken off.
        """
        y, before, here, spent, counted = now
        late = end / 2
        flow = (before + within) / around + here / self.step
        return np.array(
            [y - late @ self.completion + late, flow, here - end, spent, counted - late]
        )

    def _fired(self, u: Floats) -> Floats:
        """Half a step of exponential firings. Those that end a clock, or start one, lead to the
        first row.
        """
        moved = u @ self.keeps
        moved[0] += u.sum(axis=0) @ self.leaves
        return moved

    def _worked(self, u: Floats) -> tuple[Floats, Floats]:
        """The work of a step, and what expires within it."""
        moved, expired = self._passed(u)
        fresh = expired[None, :] @ self.completion / 2
        more, again = self._passed(fresh)
        moved[: len(more)] += more
        moved[0] += fresh[0] + again @ self.completion
        return moved, expired + again

    def _passed(self, u: Floats) -> tuple[Floats, Floats]:
        """The distribution a step of work on, over so many cells more as it may reach, and what
        expires on the way.
        """
        size = min(len(u) + self.fastest, self.cells)
        moved, expired = np.zeros((size, u.shape[1])), np.zeros(u.shape[1])
        moved[: len(u), self.still] = u[:, self.still]
        for r in self.runs:
            own = u[:, r.states]
            last = own * r.lasts[: len(u), None]
            expired[r.states] = (own - last).sum(axis=0) + last[size - r.by :].sum(axis=0)
            last = last[: size - r.by]
            moved[r.by : r.by + len(last), r.states] = last
        return moved, expired

    def _met(self, u: Floats) -> Floats:
        """Expiries at values of positive probability, in place. Clocks that stopped just before are
        put back by a cell.
        """
        jump = np.zeros(u.shape[1])
        for d in (d for d in self.due if d.cell < len(u)):
            out = u[d.cell, d.running] * d.chance
            u[d.cell, d.running] -= out
            jump[d.running] += out
            if d.cell:
                u[d.cell - 1, d.frozen] += u[d.cell, d.frozen] * d.chance
                u[d.cell, d.frozen] *= 1 - d.chance
        u[0] += jump @ self.completion
        return jump
