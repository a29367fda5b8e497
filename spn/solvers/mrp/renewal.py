"""The embedded chain of a Markov regenerative process, as a matrix-free operator.

The process regenerates whenever a clock starts, and at every firing while none is active. A vector
of *entries* says how often each state is entered so: for a state with an active clock, how often that
clock starts there. :meth:`Renewal.spend` gives the mean time in each state, and the mean number of
expiries in each, until the next such point; :meth:`Renewal.follow` the entries that come next. Both
together are the embedded chain of the Markov regenerative process (Ajmone Marsan and Chiola, LNCS
266 (1987) 132, doi:10.1007/3-540-18086-9_23; Choi, Kulkarni and Trivedi, Perform. Eval. 20 (1994)
337; Ciardo, German and Lindemann, IEEE Trans. Softw. Eng. 20 (1994) 506, doi:10.1109/32.297939;
applied rather than formed as in German, Perform. Eval. 44 (2001) 51).

The clock of a state runs at the speed of the state, so its work, not time, is what the subordinated
chain counts: rates are divided by the speed. States in which the clock is active but does not run
(frozen, or suspended under `resume`) take no work; they are passed over at once, and the time spent
in them is counted.
"""

import math
from dataclasses import replace
from functools import cached_property

import numpy as np

from spn.core.arrays import Flags, Floats, Ints, compute_indptr, number_members, split_by_label
from spn.core.distributions.base import Distribution
from spn.core.errors import AnalysisError, LimitExceededError, SpnError, make_error
from spn.core.immutable import immutable
from spn.solvers.markov.products import UniformisedChain
from spn.solvers.mrp.jump_counts import JumpCounts, counts
from spn.solvers.mrp.preemptive_repeat import ROUNDING, RepeatingClock
from spn.solvers.mrp.random_work import Rule, WorkAverage, average_over_work
from spn.solvers.mrp.state_space import NO_CLOCK, Regenerative, Triplets
from spn.statespace.components import reaching, strong_components
from spn.statespace.space import Rates, compressed
from spn.statespace.vanishing import ranges, reduce_loop

_Entries = tuple[Ints, Ints, Floats]  # rows, columns, values

DENSE = 200  # states of a subordinated chain up to which its matrix may be squared
STEADY_TOLERANCE = 1e-14  # stop once the remaining products change the distribution less
STIFF_JUMPS = 20_000.0  # mean jump count above which small chains use squaring
MAX_STEPS = 1e11  # multiplications per start state
MARGIN = 1.01  # of the uniformisation rate over the largest exit rate: no chain of period 2
BATCH = 64  # frozen states eliminated together
MAX_FROZEN = 3_000  # states of one dense elimination
MAX_ENTRIES = 50_000_000  # stored entries after eliminating frozen states


@immutable(kw_only=True)
class GeneralWork:
    """The work of a general transition: `scale` times a sample of `distribution`.

    `rule` provides quadrature rules. If the clock `repeats` its work after preemption, `lightest`
    is the supremum of s with finite E[e^(s work)].
    """

    distribution: Distribution
    scale: float = 1.0
    rule: Rule | None = None
    repeats: bool = False
    lightest: float = math.inf

    def mean(self) -> float:
        """Return the mean work, including the scale factor."""
        return self.scale * self.distribution.mean()


def drop_dead_clocks(m: Regenerative) -> Regenerative:
    """Remove the clocks that can never run again."""
    frozen = (m.owner != NO_CLOCK) & (m.speed == 0)
    can_run = (m.owner != NO_CLOCK) & ~frozen
    if np.any(frozen):
        backwards = compressed(m.n, m.kept.columns, m.kept.rows, m.kept.values)
        can_run = reachable(backwards, can_run)
    owner = np.where(can_run, m.owner, NO_CLOCK)
    if np.array_equal(owner, m.owner):
        return m
    both = can_run[m.kept.rows] & can_run[m.kept.columns]
    return replace(
        m,
        owner=owner,
        kept=m.kept.where(both),
        events=concatenate_moves(m.events, m.kept.where(~both)),
    )


def reachable(chain: Rates, start: Flags) -> Flags:
    """Mark the states reachable from `start`, including those states."""
    return reaching(chain.columns, chain.sources(), start, np.ones(len(start), dtype=bool))


def concatenate_moves(a: Triplets, b: Triplets) -> Triplets:
    """Concatenate two sparse matrices, keeping the entries sorted by row."""
    rows = np.concatenate([a.rows, b.rows])
    order = np.argsort(rows, kind="stable")
    columns = np.concatenate([a.columns, b.columns])
    values = np.concatenate([a.values, b.values])
    return Triplets(rows=rows[order], columns=columns[order], values=values[order], n=a.n)


class Renewal:
    """The embedded chain of a process, with one entry of `clocks` per general transition.

    `cut` is the largest error from truncating the tail of a distribution.
    """

    def __init__(self, m: Regenerative, clocks: list[GeneralWork]) -> None:
        self.process = m = drop_dead_clocks(m)
        self.exits = m.kept.sums() + m.events.sums()
        self.free = m.owner == NO_CLOCK
        self.chains = [
            self._chain(k, clock) for k, clock in enumerate(clocks) if np.any(m.owner == k)
        ]

    def _chain(self, k: int, clock: GeneralWork) -> _Subordinated | RepeatingClock:
        if clock.repeats and np.any(self.process.suspended & (self.process.owner == k)):
            assert clock.rule is not None
            return RepeatingClock(self.process, k, clock.rule, clock.mean(), clock.lightest)
        return _Subordinated(self.process, k, clock, self.exits)

    @property
    def n(self) -> int:
        """The number of states."""
        return self.process.n

    @property
    def cut(self) -> float:
        """The largest truncation error among the subordinated chains."""
        return max((c.cut for c in self.chains), default=0.0)

    @property
    def work(self) -> float:
        """Multiplications of one application."""
        return float(sum(c.work for c in self.chains))

    def expiry_rates(self) -> Floats:
        """Return the firing rate in each state if clocks were exponential with equal means."""
        rate = np.zeros(self.n)
        for chain in self.chains:
            rate[chain.running] = chain.speed / chain.mean
        return rate

    def spend(self, entries: Floats) -> tuple[Floats, Floats]:
        """Return expected times and expiries until the next regeneration, both (m, n).

        `entries` (m, n) may have either sign. Absorbing states without a clock get time 0.
        """
        times = np.zeros_like(entries)
        expiries = np.zeros_like(entries)
        moving = self.free & (self.exits > 0)
        times[:, moving] = entries[:, moving] / self.exits[moving]
        for chain in self.chains:
            chain.spend(entries, times, expiries)
        return times, expiries

    def follow(self, times: Floats, expiries: Floats) -> Floats:
        """Return the entries (m, n) at the next regeneration."""
        return self.process.events.multiply(times) + self.process.completion.multiply(expiries)


class _Subordinated:
    """The chain subordinated to one clock, with time measured in units of work."""

    def __init__(self, m: Regenerative, k: int, clock: GeneralWork, exits: Floats) -> None:
        owned = m.owner == k
        self.clock = clock
        self.running = np.flatnonzero(owned & (m.speed > 0))
        self.frozen = np.flatnonzero(owned & (m.speed == 0))
        self.speed = m.speed[self.running]
        internal = m.kept.where(owned[m.kept.rows])
        self.bypass = (
            _Frozen(internal, self.running, self.frozen, m.events.sums())
            if len(self.frozen)
            else None
        )
        self.moves = self._moves(internal)
        exit_rates = exits[self.running] / self.speed
        self.q = MARGIN * float(exit_rates.max(initial=0.0))
        self.stay = 1.0 - exit_rates / self.q if self.q else np.ones(len(exit_rates))
        self.mean = clock.mean()
        self.cut = 0.0
        self.stiff = (
            clock.rule is not None
            and len(self.running) <= DENSE
            and self.q * self.mean > STIFF_JUMPS
        )
        self.ending = self._ending(m.events.sums()) if self.stiff else np.zeros(0)
        if (
            not self.stiff
            and self.q * self.mean * (len(self.moves.rows) + len(self.running)) > MAX_STEPS
        ):
            raise _stiffness_error(self.q * self.mean, len(self.running))

    def _moves(self, internal: Triplets) -> Triplets:
        """Return the rates between running states, including paths through frozen ones."""
        number = number_members(self.running, internal.n)
        straight = internal.where((number[internal.rows] >= 0) & (number[internal.columns] >= 0))
        parts = [(number[straight.rows], number[straight.columns], straight.values)]
        if self.bypass is not None:
            parts.append(self.bypass.between())
        rows, columns, values = (np.concatenate(x) for x in zip(*parts, strict=True))
        return Triplets(
            rows=rows, columns=columns, values=values / self.speed[rows], n=len(self.running)
        )

    def _ending(self, events: Floats) -> Floats:
        """Return the preemption rates, including paths through frozen states."""
        rates = events[self.running]
        if self.bypass is not None:
            rates = rates + self.bypass.lost()
        return rates / self.speed

    @cached_property
    def counts(self) -> JumpCounts:
        return counts(self.clock.distribution, self.q, self.clock.scale)

    @property
    def work(self) -> float:
        if self.stiff:
            return float(len(self.running)) ** 2
        return len(self.counts.exactly) * float(len(self.moves.rows) + len(self.running))

    def spend(self, entries: Floats, times: Floats, expiries: Floats) -> None:
        """Fill in the times and expiries of this clock's states."""
        start = entries[:, self.running]
        if self.bypass is not None:
            start = start + self.bypass.out_of(entries[:, self.frozen])
        ends, work = self._advance(start)
        expiries[:, self.running] = ends
        times[:, self.running] = work / self.speed
        if self.bypass is not None:
            times[:, self.frozen] = self.bypass.times(
                entries[:, self.frozen], times[:, self.running]
            )

    def _advance(self, start: Floats) -> tuple[Floats, Floats]:
        """Return the expiry probabilities and the expected work in each state."""
        if not self.q:
            return start, start * self.clock.mean()
        if self.stiff:
            return start @ self._averaged.done, start @ self._averaged.spent
        ends = np.zeros_like(start)
        work = np.zeros_like(start)
        for i, x in enumerate(start):
            self._by_kernel(x, ends[i], work[i])
        return ends, work / self.q

    @cached_property
    def _averaged(self) -> WorkAverage:
        """The solution of a stiff chain by repeated squaring."""
        assert self.clock.rule is not None
        n = len(self.running)
        moves = np.zeros((n, n))
        np.add.at(moves, (self.moves.rows, self.moves.columns), self.moves.values)
        np.fill_diagonal(moves, 0.0)
        average = average_over_work(moves, self.ending, self.clock.rule, self.mean)
        self.cut = average.error if average.error > ROUNDING else 0.0
        return average

    def _weights(self, x: Floats) -> tuple[Floats, Floats]:
        """Return the uniformisation weights for `x`, with the truncated time added to the last."""
        beyond = self.counts.beyond.copy()
        beyond[-1] += self.counts.later
        # Signed vectors come from GMRES, which cannot resolve tiny probabilities anyway.
        end = (
            np.count_nonzero(beyond > 1e-18 * beyond[0]) + 1
            if x.min() < 0 and not self.counts.later
            else None
        )
        return self.counts.exactly[:end], beyond[:end]

    def _cut_off(self) -> None:
        """Record the truncation error of a chain that has not reached steady state."""
        self.cut = max(self.counts.rest, self.counts.later / (self.q * self.clock.mean()))

    @cached_property
    def _chain(self) -> UniformisedChain:
        order = np.lexsort((self.moves.columns, self.moves.rows))
        rates = Rates(
            indptr=compute_indptr(self.moves.rows, len(self.running)),
            columns=self.moves.columns[order],
            values=self.moves.values[order],
        )
        return UniformisedChain(rates, self.q, self.stay, STEADY_TOLERANCE)

    def _by_kernel(self, x: Floats, ends: Floats, work: Floats) -> None:
        if x.any():
            exactly, beyond = self._weights(x)
            ends[:], work[:], done = self._chain.sum_powers(x, exactly, beyond)
            if done >= len(exactly) - 1:
                self._cut_off()


class _Frozen:
    """Subtraction-free elimination of the states in which an active clock does not run.

    `reach` (frozen, running) holds the probabilities of resuming in each state, and `sojourn`
    (frozen, frozen) the expected times until then.
    """

    def __init__(self, internal: Triplets, running: Ints, frozen: Ints, ending: Floats) -> None:
        self.into = number_members(running, internal.n)
        self.number = number_members(frozen, internal.n)
        self.running = running
        self.frozen = frozen
        self.kept = internal
        self.ending = ending[frozen]
        self.exits = self.ending + internal.sums()[frozen]
        self.reach, self.sojourn = self._eliminate()

    def _eliminate(self) -> tuple[Triplets, Triplets]:
        """Eliminate the frozen states in batches of disconnected groups."""
        internal = self.kept
        number = self.number
        n = len(self.frozen)
        inner = internal.where((number[internal.rows] >= 0) & (number[internal.columns] >= 0))
        outer = internal.where((number[internal.rows] >= 0) & (number[internal.columns] < 0))
        label = _batches(label_components(number[inner.rows], number[inner.columns], n))
        parts = [_by_label(label, label[number[x.rows]], x) for x in (inner, outer)]
        order = np.argsort(label, kind="stable")
        ends = np.searchsorted(label[order], np.arange(int(label.max()) + 2))
        reach: list[_Entries] = []
        sojourn: list[_Entries] = []
        left = MAX_ENTRIES
        for g in range(len(ends) - 1):
            absorption, stays = self._group(order[ends[g] : ends[g + 1]], parts[0][g], parts[1][g])
            left -= len(absorption[2]) + len(stays[2])
            if left < 0:
                raise _size_error(n)
            reach.append(absorption)
            sojourn.append(stays)
        return _assemble(reach, len(self.running)), _assemble(sojourn, n)

    def _group(self, members: Ints, inner: Triplets, outer: Triplets) -> tuple[_Entries, _Entries]:
        if len(members) > MAX_FROZEN:
            raise _size_error(len(self.frozen))
        size = len(members)
        exits = self.exits[members]
        local = (
            np.searchsorted(members, self.number[inner.rows]),
            np.searchsorted(members, self.number[inner.columns]),
        )
        inside = np.zeros((size, size))
        np.add.at(inside, local, inner.values / exits[local[0]])
        column, inverse = np.unique(self.into[outer.columns], return_inverse=True)
        leaving = np.zeros((size, len(column) + 1))
        row = np.searchsorted(members, self.number[outer.rows])
        np.add.at(leaving, (row, inverse), outer.values / exits[row])
        leaving[:, -1] = self.ending[members] / exits
        absorption, stays = reduce_loop(inside, leaving, np.diag(1.0 / exits))
        at = np.nonzero(absorption[:, :-1])
        spent = np.nonzero(stays)
        return (members[at[0]], column[at[1]], absorption[:, :-1][at]), (
            members[spent[0]],
            members[spent[1]],
            stays[spent],
        )

    def _find_entering(self) -> Triplets:
        """Return the rates from running states to frozen ones."""
        return self.kept.where(
            (self.into[self.kept.rows] >= 0) & (self.number[self.kept.columns] >= 0)
        )

    def lost(self) -> Floats:
        """Return each running state's rate of freezing and then being preempted."""
        entering = self._find_entering()
        ends = 1.0 - np.bincount(self.reach.rows, self.reach.values, len(self.frozen))
        ends[ends < 1e-13] = 0.0
        rate = entering.values * ends[self.number[entering.columns]]
        return np.bincount(self.into[entering.rows], rate, len(self.into[self.into >= 0])).astype(
            np.float64
        )

    def between(self) -> tuple[Ints, Ints, Floats]:
        """Return the rates between running states through frozen ones."""
        entering = self._find_entering()
        start = np.searchsorted(self.reach.rows, np.arange(len(self.frozen) + 1))
        via = self.number[entering.columns]
        arc, at = ranges(start[via], start[via + 1] - start[via])
        return (
            self.into[entering.rows][arc],
            self.reach.columns[at],
            entering.values[arc] * self.reach.values[at],
        )

    def out_of(self, entries: Floats) -> Floats:
        """Map entries into frozen states to the states where the clock starts running."""
        rows = [
            np.bincount(
                self.reach.columns, x[self.reach.rows] * self.reach.values, len(self.running)
            )
            for x in entries
        ]
        return np.array(rows, dtype=np.float64).reshape(len(entries), len(self.running))

    def times(self, entries: Floats, running: Floats) -> Floats:
        """Return the time in frozen states, given direct entries and times in running states."""
        entering = self._find_entering()
        from_ = self.into[entering.rows]
        to = self.number[entering.columns]
        stays = self.sojourn
        return np.array(
            [
                stays.push(x + np.bincount(to, t[from_] * entering.values, len(x)))
                for x, t in zip(entries, running, strict=True)
            ]
        )


def label_components(rows: Ints, columns: Ints, n: int) -> Ints:
    """Label the weakly connected components."""
    both = compressed(
        n, np.concatenate([rows, columns]), np.concatenate([columns, rows]), np.ones(2 * len(rows))
    )
    return strong_components(both.indptr, both.columns)[1]


def _batches(label: Ints) -> Ints:
    """Merge small groups into batches for dense elimination."""
    size = np.bincount(label)
    batch = np.zeros(len(size), dtype=np.int64)
    filled = 0
    at = 0
    for g, k in enumerate(size.tolist()):
        if filled and filled + k > BATCH:
            at = at + 1
            filled = 0
        batch[g] = at
        filled += k
    return batch[label]


def _by_label(label: Ints, of: Ints, moves: Triplets) -> list[Triplets]:
    """Split a sparse matrix by the labels of its rows."""
    return [moves.where(rows) for rows in split_by_label(of, int(label.max()) + 1)]


def _assemble(parts: list[tuple[Ints, Ints, Floats]], n: int) -> Triplets:
    rows, columns, values = (np.concatenate(x) for x in zip(*parts, strict=True))
    order = np.argsort(rows, kind="stable")
    return Triplets(
        rows=rows[order].astype(np.int64),
        columns=columns[order].astype(np.int64),
        values=values[order],
        n=n,
    )


def _stiffness_error(jumps: float, states: int) -> SpnError:
    return make_error(
        LimitExceededError,
        "E0664",
        f"in the mean time of a clock that is neither exponential nor phase-type {jumps:.2g} "
        f"others fire, in {states:,} markings: too many"
        " to follow",
        help="make the fastest transitions immediate, make the model smaller, or simulate",
    )


def _size_error(count: int) -> AnalysisError:
    error = make_error(
        LimitExceededError,
        "E0663",
        f"a clock is suspended in {count:,} markings: the paths through them are too many",
        help="use memory restart, make the model smaller, or simulate",
    )
    assert isinstance(error, AnalysisError)
    return error
