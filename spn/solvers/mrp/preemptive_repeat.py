"""Clocks with the preemptive repeat identical policy (memory ``repeat``).

A preempted clock restarts with the same sampled work. Work w that is preempted at rate r needs
about e^(r w) attempts. The mean completion time is therefore infinite unless the tail of the work
decays faster than e^(-r w).
"""

import numpy as np

from spn.core.arrays import Flags, Floats, number_members, split_by_label
from spn.core.errors import LimitExceededError, make_error
from spn.core.immutable import immutable
from spn.solvers.mrp.state_space import Regenerative, Triplets
from spn.statespace.components import closed, strong_components
from spn.statespace.space import compressed
lazy from spn.solvers.mrp.random_work import Rule, WorkAverage, average_over_work

MAX_STATES = 600  # their matrices are dense
ROUNDING = 1e-13
NOTHING = 1e-12  # relative outflow that counts as 0


class InfiniteMeanError(ValueError):
    """The mean number of attempts is infinite at the preemption `rate` per unit of work."""

    def __init__(self, owner: int, rate: float) -> None:
        super().__init__(f"work is preempted at rate {rate:.4g}")
        self.owner = owner
        self.rate = rate


@immutable(kw_only=True)
class _Idle:
    """Sojourn times (idle, idle) and restart probabilities (idle, running) between attempts."""

    spent: Floats
    begins: Floats


class RepeatingClock:
    """The subordinated process of a clock that repeats its work.

    `mean` is the mean work, and `lightest` the supremum of s with finite E[e^(s w)].
    """

    def __init__(
        self, m: Regenerative, owner: int, rule: Rule, mean: float, lightest: float
    ) -> None:
        self.mean = mean
        owned = m.owner == owner
        self.running = np.flatnonzero(owned & (m.speed > 0))
        self.idle = np.flatnonzero(owned & (m.speed == 0))
        if len(self.running) + len(self.idle) > MAX_STATES:
            raise _size_error(len(self.running) + len(self.idle))
        self.speed = m.speed[self.running]
        held = m.kept.where(owned[m.kept.rows])
        out = m.events.sums()
        stopped = m.suspended[self.idle]
        self._idle = _until_begun(held, out, self.idle, self.running)
        self._breaks, self._pauses, moves, ending = self._attempt_rates(held, out, stopped)
        restarts = self._breaks @ self._idle.begins
        growth = _growth(moves, ending, restarts)
        if growth > 0 and lightest <= growth * (1 + 1e-9):
            raise InfiniteMeanError(owner, growth)
        self._average: WorkAverage = average_over_work(moves, ending, rule, mean, restarts, growth)

    @property
    def cut(self) -> float:
        """The quadrature error, or 0 if it is within rounding."""
        return self._average.error if self._average.error > ROUNDING else 0.0

    @property
    def work(self) -> float:
        """A cost estimate: the squared number of states in which the clock is active."""
        return float(len(self.running) + len(self.idle)) ** 2

    def spend(self, entries: Floats, times: Floats, expiries: Floats) -> None:
        """Fill in the times and expiries of this clock's states."""
        begun = entries[:, self.running] + entries[:, self.idle] @ self._idle.begins
        expiries[:, self.running] = begun @ self._average.done
        worked = begun @ self._average.spent
        times[:, self.running] = worked / self.speed
        times[:, self.idle] = (
            entries[:, self.idle] + worked @ self._breaks
        ) @ self._idle.spent + worked @ self._pauses

    def _attempt_rates(
        self, held: Triplets, out: Floats, stopped: Flags
    ) -> tuple[Floats, Floats, Floats, Floats]:
        """Return preemption rates, frozen times, internal rates and exit rates per unit work."""
        straight = _block(held, self.running, self.running)
        into = _block(held, self.running, self.idle)
        ending = out[self.running].copy()
        pauses = np.zeros_like(into)
        breaks = into * stopped
        frozen = np.flatnonzero(~stopped)
        if len(frozen):
            at = self.idle[frozen]
            leaving = [
                _block(held, at, self.running),
                _block(held, at, self.idle) * stopped,
                out[at][:, None],
            ]
            stays = _sojourn_times(_block(held, at, at), np.hstack(leaving).sum(axis=1))
            pauses[:, frozen] = into[:, frozen] @ stays
            back, stops, ends = (pauses[:, frozen] @ x for x in leaving)
            straight = straight + back
            breaks = breaks + stops
            ending = ending + ends[:, 0]
        np.fill_diagonal(straight, 0.0)
        per = self.speed[:, None]
        return (
            breaks / per,
            pauses / per,
            straight / per,
            (ending + breaks.sum(axis=1)) / self.speed,
        )


def _until_begun(held: Triplets, out: Floats, idle: np.ndarray, running: np.ndarray) -> _Idle:
    begins = _block(held, idle, running)
    spent = _sojourn_times(_block(held, idle, idle), begins.sum(axis=1) + out[idle])
    return _Idle(spent=spent, begins=spent @ begins)


def _sojourn_times(inside: Floats, leaving: Floats) -> Floats:
    """Return the expected time in each state until a set of states is left."""
    np.fill_diagonal(inside, 0.0)
    system = -inside
    np.fill_diagonal(system, inside.sum(axis=1) + leaving)
    return np.asarray(np.linalg.inv(system)) if len(system) else system


def _block(moves: Triplets, rows: np.ndarray, columns: np.ndarray) -> Floats:
    """Extract a dense submatrix of the rates."""
    row = number_members(rows, moves.n)
    column = number_members(columns, moves.n)
    chosen = moves.where((row[moves.rows] >= 0) & (column[moves.columns] >= 0))
    matrix = np.zeros((len(rows), len(columns)))
    np.add.at(matrix, (row[chosen.rows], column[chosen.columns]), chosen.values)
    return matrix


def _growth(moves: Floats, ending: Floats, restarts: Floats) -> float:
    """Return the asymptotic preemption rate in sets that only a completion can leave."""
    n = len(moves)
    rate = 0.0
    both = moves + restarts
    rows, columns = np.nonzero(both)
    chain = compressed(n, rows, columns, both[rows, columns])
    count, label = strong_components(chain.indptr, chain.columns)
    for group, is_closed in zip(
        split_by_label(label, count),
        closed(count, label, chain.sources(), chain.columns),
        strict=True,
    ):
        lost = ending[group].sum() - restarts[np.ix_(group, group)].sum()
        if (
            not is_closed
            or lost > NOTHING * ending[group].sum()
            or not restarts[np.ix_(group, group)].any()
        ):
            continue
        inside = moves[np.ix_(group, group)]
        inside = inside - np.diag(inside.sum(axis=1) + ending[group])
        rate = max(rate, -float(np.linalg.eigvals(inside).real.max()))
    return rate


def _size_error(states: int) -> Exception:
    return make_error(
        LimitExceededError,
        "E0664",
        f"a clock that repeats its work is active in {states:,} states, more than {MAX_STATES}",
        help="make the model smaller, use memory restart or resume, or simulate",
    )
