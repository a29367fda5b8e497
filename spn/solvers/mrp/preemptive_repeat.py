"""A clock that repeats its drawn work: between its draw and its end, averaged over the work.

Under memory `repeat` a clock that is stopped keeps its drawn work, and begins it again when it goes
on. A *try* runs while the clock is enabled; it completes the work, or is broken off by a firing
that disables the clock, after which the net moves on without it until the clock is enabled again. A
work w that is broken off at rate r takes some e^(r w) tries, so that the mean number of them is
infinite where the distribution's tail falls no faster than e^(-r w), as it does for an exponential
distribution of rate r or less.
"""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np

from spn.core.errors import LimitExceededError, make_error
from spn.solvers.mrp.random_work import Averaged, Rule, averaged
from spn.solvers.mrp.state_space import Moves, Regenerative
from spn.statespace.components import closed, members, strong_components
from spn.statespace.space import Bools, Floats, compressed

MAX_STATES = 600  # their matrices are dense
ROUNDING = 1e-13
NOTHING = 1e-12  # of the fastest rate: slower tries than that are not broken off


class Endless(ValueError):
    """The mean number of tries is infinite: long works are broken off at ``rate`` per unit of
    work.
    """

    def __init__(self, owner: int, rate: float) -> None:
        super().__init__(f"works are broken off at rate {rate:.4g}")
        self.owner, self.rate = owner, rate


@dataclass(frozen=True, slots=True, kw_only=True)
class _Idle:
    """From each state in which no try runs: the time ``spent`` in each of them until one begins or
    the clock ends (idle, idle), and the chance of the state in which it ``begins`` (idle, running).
    """

    spent: Floats
    begins: Floats


class Repeated:
    """What becomes of the clock ``owner`` of a process, whose mean work is ``mean``; ``lightest``
    is the largest s for which the mean of e^(s w) is finite below it. ``running``: the states in
    which it runs, ``speed`` there.
    """

    def __init__(
        self, m: Regenerative, owner: int, rule: Rule, mean: float, lightest: float
    ) -> None:
        self.mean = mean
        owned = m.owner == owner
        self.running = np.flatnonzero(owned & (m.speed > 0))
        self.idle = np.flatnonzero(owned & (m.speed == 0))
        if len(self.running) + len(self.idle) > MAX_STATES:
            raise _too_many(len(self.running) + len(self.idle))
        self.speed = m.speed[self.running]
        held, out = m.kept.where(owned[m.kept.rows]), m.events.sums()
        stopped = m.suspended[self.idle]
        self._idle = _until_begun(held, out, self.idle, self.running)
        self._breaks, self._pauses, moves, ending = self._try(held, out, stopped)
        again = self._breaks @ self._idle.begins
        growth = _growth(moves, ending, again)
        if growth > 0 and lightest <= growth * (1 + 1e-9):
            raise Endless(owner, growth)
        self._life: Averaged = averaged(moves, ending, rule, mean, again, growth)

    @property
    def cut(self) -> float:
        """The error of the quadrature, where it is more than rounding."""
        return self._life.error if self._life.error > ROUNDING else 0.0

    @property
    def work(self) -> float:
        return float(len(self.running) + len(self.idle)) ** 2

    def spend(self, entries: Floats, times: Floats, expiries: Floats) -> None:
        """Add what belongs to this clock's states, as
        :meth:`spn.solvers.mrp.renewal.Renewal.spend`.
        """
        begun = entries[:, self.running] + entries[:, self.idle] @ self._idle.begins
        expiries[:, self.running] = begun @ self._life.done
        worked = begun @ self._life.spent
        times[:, self.running] = worked / self.speed
        times[:, self.idle] = (
            entries[:, self.idle] + worked @ self._breaks
        ) @ self._idle.spent + worked @ self._pauses

    def _try(
        self, held: Moves, out: Floats, stopped: Bools
    ) -> tuple[Floats, Floats, Floats, Floats]:
        """Per unit of work in each running state: the rates at which a try is broken off (running,
        idle), the time in states where it is frozen (running, idle); the rates between running
        states, and those of its end.
        """
        straight, into = (
            _block(held, self.running, self.running),
            _block(held, self.running, self.idle),
        )
        ending, pauses = out[self.running].copy(), np.zeros_like(into)
        breaks = into * stopped
        frozen = np.flatnonzero(~stopped)
        if len(frozen):
            at = self.idle[frozen]
            leaving = [
                _block(held, at, self.running),
                _block(held, at, self.idle) * stopped,
                out[at][:, None],
            ]
            stays = _spent(_block(held, at, at), np.hstack(leaving).sum(axis=1))
            pauses[:, frozen] = into[:, frozen] @ stays
            back, stops, ends = (pauses[:, frozen] @ x for x in leaving)
            straight, breaks, ending = straight + back, breaks + stops, ending + ends[:, 0]
        np.fill_diagonal(straight, 0.0)
        per = self.speed[:, None]
        return (
            breaks / per,
            pauses / per,
            straight / per,
            (ending + breaks.sum(axis=1)) / self.speed,
        )


def _until_begun(held: Moves, out: Floats, idle: np.ndarray, running: np.ndarray) -> _Idle:
    begins = _block(held, idle, running)
    spent = _spent(_block(held, idle, idle), begins.sum(axis=1) + out[idle])
    return _Idle(spent=spent, begins=spent @ begins)


def _spent(inside: Floats, leaving: Floats) -> Floats:
    """The mean time in each state until a set of states is left."""
    np.fill_diagonal(inside, 0.0)
    system = -inside
    np.fill_diagonal(system, inside.sum(axis=1) + leaving)
    return np.asarray(np.linalg.inv(system)) if len(system) else system


def _block(moves: Moves, rows: np.ndarray, columns: np.ndarray) -> Floats:
    """Some of the rates as a dense matrix."""
    row, column = np.full(moves.n, -1), np.full(moves.n, -1)
    row[rows], column[columns] = np.arange(len(rows)), np.arange(len(columns))
    chosen = moves.where((row[moves.rows] >= 0) & (column[moves.columns] >= 0))
    found = np.zeros((len(rows), len(columns)))
    np.add.at(found, (row[chosen.rows], column[chosen.columns]), chosen.values)
    return found


def _growth(moves: Floats, ending: Floats, again: Floats) -> float:
    """The rate at which long works are broken off for ever: the slowest decay of a try, in sets of
    states that the clock leaves by its completion only.
    """
    n, found = len(moves), 0.0
    both = moves + again
    rows, columns = np.nonzero(both)
    chain = compressed(n, rows, columns, both[rows, columns])
    count, label = strong_components(chain.indptr, chain.columns)
    for group, shut in zip(
        members(count, label), closed(count, label, chain.sources(), chain.columns), strict=True
    ):
        lost = ending[group].sum() - again[np.ix_(group, group)].sum()
        if (
            not shut
            or lost > NOTHING * ending[group].sum()
            or not again[np.ix_(group, group)].any()
        ):
            continue
        inside = moves[np.ix_(group, group)]
        inside = inside - np.diag(inside.sum(axis=1) + ending[group])
        found = max(found, -float(np.linalg.eigvals(inside).real.max()))
    return found


def _too_many(states: int) -> Exception:
    return make_error(
        LimitExceededError,
        "E0664",
        f"a clock that repeats its work is alive in {states:,} states, more than {MAX_STATES}",
        help="make the model smaller, use memory restart or resume, or simulate",
    )
