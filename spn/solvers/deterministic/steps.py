"""The semantics of nets with discrete delays, in rational arithmetic.

A state is a marking with the remaining work of all clocks, sorted within each transition. Between
tangible states lie zero-time settling states, in which immediate transitions fire and clocks are
then updated. Every random choice is a branch with a probability. The order of events is that of
:mod:`spn.simulation.engines.reference`.
"""

import math
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from fractions import Fraction
from typing import NamedTuple

from spn.core import budget
from spn.core.expr.nodes import Exact, exact
from spn.core.grouping import index_items
from spn.core.immutable import immutable
from spn.core.net import semantics
from spn.core.net.interruptions import find_interruptible
from spn.core.net.model import (
    MAX_TOKENS,
    Marking,
    Memory,
    Net,
    Timed,
    initial_marking,
    transition_index,
)
from spn.solvers.deterministic.sharing import link_rates

ZERO = Fraction(0)
ONE = Fraction(1)
MAX_DENOMINATOR = 10**6  # of a probability that is kept as a double
MAX_CLOCKS = 10_000  # in one state; each state holds a copy of them all
TANGIBLE = 0
SETTLING = 1
BEGINNING = 2


class ExactClock(NamedTuple):
    """A clock with its remaining latency (while `entering`) or work in `left`.

    `total` is the sampled work during the latency and under memory ``repeat``, and otherwise 0.
    """

    entering: bool
    left: Fraction
    total: Fraction


class Clocks(NamedTuple):
    """The clocks of one timed transition, each group sorted."""

    running: tuple[ExactClock, ...] = ()
    suspended: tuple[ExactClock, ...] = ()


class State(NamedTuple):
    """A marking, the clocks of each timed transition, and the resets pending after settling."""

    kind: int
    marking: Marking
    clocks: tuple[Clocks, ...]
    resets: frozenset[int] = frozenset()


@immutable()
class Branch:
    """A successor state, its probability, and the transition fired, if any."""

    probability: Fraction
    state: State
    fired: int | None = None


@immutable()
class Departure:
    """The holding time of a state (None if absorbing), its branches, and link rates `used`."""

    wait: Fraction | None
    branches: tuple[Branch, ...]
    used: Mapping[str, Fraction]


class TooManyStatesError(Exception):
    """The state limit was exceeded. `state` is the last state discovered."""

    def __init__(self, state: State) -> None:
        super().__init__()
        self.state = state


class LargeStateError(TooManyStatesError):
    """One state is too large. `excess` says what it has too much of."""

    def __init__(self, state: State, excess: str) -> None:
        super().__init__(state)
        self.excess = excess


def rational_probability(p: float) -> Fraction:
    """Convert a probability to a fraction, with a small denominator if one rounds to it."""
    near = Fraction(p).limit_denominator(MAX_DENOMINATOR)
    return near if float(near) == p else Fraction(p)


class Steps:
    """The successor function of a net with discrete delays.

    `rounded` is set once an irrational quantity has been replaced by its decimal value.
    A step with more than `max_states` successors raises TooManyStatesError. With such a limit, a
    state with too many tokens or clocks raises LargeStateError.
    """

    def __init__(self, net: Net, max_states: float = math.inf) -> None:
        self.rules = semantics.rules(net)
        self.max_states = max_states
        self.rounded = False
        self.timed = self.rules.timed
        self.place = index_items(self.timed)
        self.atoms = {t: self._atoms(self._transition(t)) for t in self.timed}
        self.number = transition_index(net)
        self._interruptible = [self.number[name] for name in find_interruptible(net)]
        self._needed: dict[Marking, tuple[int, ...]] = {}

    def first(self) -> State:
        """Return the unsettled initial state, whose immediate firings are not counted."""
        return State(
            BEGINNING, initial_marking(self.rules.net), tuple(Clocks() for _ in self.timed)
        )

    def after(self, s: State) -> Departure:
        """Return the step that leaves a state, with its probabilistic branches."""
        return self._timed_step(s) if s.kind == TANGIBLE else self._settling_step(s)

    # --- numbers ----------------------------------------------------------------------------------

    def _rational(self, x: Exact) -> Fraction:
        if isinstance(x, Fraction):
            return x
        self.rounded = True
        fraction = exact(x)
        assert isinstance(fraction, Fraction)
        return fraction

    def _transition(self, t: int) -> Timed:
        transition = self.rules.transitions[t].transition
        assert isinstance(transition, Timed)
        return transition

    def _atoms(self, t: Timed) -> tuple[tuple[Fraction, Fraction], ...]:
        """Return the (probability, value) pairs of a delay."""
        atoms = t.distribution.atoms()
        assert atoms is not None
        parts = [(rational_probability(p), self._rational(v)) for v, p in atoms if p > 0]
        total = sum(p for p, _ in parts)
        return tuple((p / total, v) for p, v in parts)

    # --- time passes ------------------------------------------------------------------------------

    def rates(self, s: State) -> tuple[list[Fraction], dict[str, Fraction]]:
        """Return the clock speed of each timed transition and the rate used on each link."""
        working = [sum(not c.entering for c in own.running) for own in s.clocks]
        speeds = [
            self._rational(semantics.speed(self.rules, t, s.marking)) if n else ZERO
            for t, n in zip(self.timed, working, strict=True)
        ]
        on = {
            t: n
            for t, n, v in zip(self.timed, working, speeds, strict=True)
            if n and v and self._transition(t).transfer is not None
        }
        used = {link.name: ZERO for link in self.rules.net.links}
        if not on:
            return speeds, used
        shares = link_rates(self.rules, s.marking, on, self._rational)
        for t, n in on.items():
            speeds[self.place[t]] *= shares[t]
            transfer = self._transition(t).transfer
            assert transfer is not None
            for name in transfer.links:
                used[name] += n * shares[t]
        return speeds, used

    def _timed_step(self, s: State) -> Departure:
        rates, used = self.rates(s)
        waits = [
            w
            for own, rate in zip(s.clocks, rates, strict=True)
            for c in own.running
            if (w := _wait(c, rate)) is not None
        ]
        if not waits:
            return Departure(None, (), used)
        wait = min(waits)
        clocks = tuple(
            self._advance(own, rate, wait) for own, rate in zip(s.clocks, rates, strict=True)
        )
        entering = any(c.entering and c.left == 0 for own in clocks for c in own.running)
        if entering:
            inside = tuple(
                self._enter_links(t, own) for t, own in zip(self.timed, clocks, strict=True)
            )
            return Departure(wait, (Branch(ONE, State(TANGIBLE, s.marking, inside)),), used)
        return Departure(wait, tuple(self._expiries(s.marking, clocks, rates)), used)

    def _advance(self, own: Clocks, rate: Fraction, wait: Fraction) -> Clocks:
        if not own.running or not wait:
            return own
        moved = (
            ExactClock(c.entering, c.left - (wait if c.entering else rate * wait), c.total)
            for c in own.running
        )
        return Clocks(tuple(sorted(moved)), own.suspended)

    def _enter_links(self, t: int, own: Clocks) -> Clocks:
        """Start the transfers whose latency has elapsed."""
        keep = self._transition(t).memory is Memory.REPEAT
        moved = []
        for c in own.running:
            if c.entering and c.left == 0:
                moved.append(ExactClock(False, c.total, c.total if keep else ZERO))
            else:
                moved.append(c)
        return Clocks(tuple(sorted(moved)), own.suspended)

    def _expiries(
        self, m: Marking, clocks: tuple[Clocks, ...], rates: Sequence[Fraction]
    ) -> Iterable[Branch]:
        """Yield the firings of expired clocks, choosing by priority and then by weight."""
        ready = [
            t
            for k, t in enumerate(self.timed)
            if rates[k] > 0 and any(not c.entering and c.left == 0 for c in clocks[k].running)
        ]
        top = max(self._transition(t).priority for t in ready)
        best = [t for t in ready if self._transition(t).priority == top]
        weighted = [(t, ONE) for t in best]
        if len(best) > 1:
            weighted = [
                (t, self._rational(w)) for t, w in semantics.positive_weights(self.rules, best, m)
            ]
        total = sum(w for _, w in weighted)
        for t, w in weighted:
            k = self.place[t]
            after = semantics.fire(self.rules, t, m)
            ended = Counter(c for c in clocks[k].running if not c.entering and c.left == 0)
            for c, n in ended.items():
                own = Clocks(_without(clocks[k].running, c), clocks[k].suspended)
                state = State(
                    SETTLING, after, (*clocks[:k], own, *clocks[k + 1 :]), self._resets(t)
                )
                yield Branch(w / total * Fraction(n, ended.total()), state, t)

    def _resets(self, t: int) -> frozenset[int]:
        return frozenset(self.number[name] for name in self.rules.transitions[t].transition.resets)

    # --- settling ---------------------------------------------------------------------------------

    def _settling_step(self, s: State) -> Departure:
        is_limited = self.max_states < math.inf
        if is_limited and max(s.marking, default=0) > MAX_TOKENS:
            raise LargeStateError(s, "2^53 tokens in a place")
        choices = semantics.enabled_immediates(self.rules, s.marking)
        if not choices:
            if is_limited and sum(self.needed(s.marking)) > MAX_CLOCKS:
                raise LargeStateError(s, f"{MAX_CLOCKS:,} running clocks")
            return Departure(ZERO, tuple(self._update_clocks(s)), {})
        if interrupted := self.list_interrupted(s):
            return Departure(ZERO, tuple(self._interrupt(interrupted[0], s)), {})
        weighted = [(t, self._rational(w)) for t, w in choices]
        total = sum(w for _, w in weighted)
        branches = []
        for t, w in weighted:
            state = State(
                s.kind,
                semantics.fire(self.rules, t, s.marking),
                s.clocks,
                s.resets | self._resets(t),
            )
            branches.append(Branch(w / total, state, t if s.kind == SETTLING else None))
        return Departure(ZERO, tuple(branches), {})

    def list_interrupted(self, s: State) -> list[int]:
        """Return the transitions that must stop a clock before the next immediate one fires."""
        return [
            t
            for t in self._interruptible
            if len(s.clocks[self.place[t]].running)
            > semantics.count_supplied_clocks(self.rules, t, s.marking)
        ]

    def _interrupt(self, t: int, s: State) -> Iterable[Branch]:
        """Stop a random clock of a transition."""
        k = self.place[t]
        for p, own in self._stop_clock(t, s.clocks[k]):
            yield Branch(p, s._replace(clocks=(*s.clocks[:k], own, *s.clocks[k + 1 :])))

    def needed(self, m: Marking) -> tuple[int, ...]:
        """Return the number of running clocks of each timed transition."""
        if m not in self._needed:
            self._needed[m] = tuple(semantics.running_clocks(self.rules, t, m) for t in self.timed)
        return self._needed[m]

    def _update_clocks(self, s: State) -> Iterable[Branch]:
        """Stop surplus clocks and start missing ones in a tangible marking."""
        combinations: list[tuple[Fraction, tuple[Clocks, ...]]] = [(ONE, ())]
        for t, own, n in zip(self.timed, s.clocks, self.needed(s.marking), strict=True):
            budget.spend(10)
            outcomes = self._adjust(t, Clocks() if t in s.resets else own, n, s)
            self._check_size(len(combinations) * len(outcomes), s)
            combinations = [
                (p * q, (*before, o)) for p, before in combinations for o, q in outcomes.items()
            ]
        for p, clocks in combinations:
            yield Branch(p, State(TANGIBLE, s.marking, clocks))

    def _adjust(self, t: int, own: Clocks, n: int, s: State) -> dict[Clocks, Fraction]:
        if (missing := n - len(own.running)) > 1 and len(self.atoms[t]) == 1 and not own.suspended:
            # Equal clocks are sorted in together, since one at a time takes quadratic time.
            budget.spend(20 * missing)
            ((_, new),) = self._start_clock(t, Clocks(), s.marking)
            return {Clocks(tuple(sorted(own.running + new.running * missing))): ONE}
        outcomes = {own: ONE}
        for _ in range(len(own.running) - n):
            outcomes = self._spread(outcomes, lambda c: self._stop_clock(t, c), s)
        for _ in range(n - len(own.running)):
            outcomes = self._spread(outcomes, lambda c: self._start_clock(t, c, s.marking), s)
        return outcomes

    def _spread(
        self,
        outcomes: Mapping[Clocks, Fraction],
        step: Callable[[Clocks], Iterable[tuple[Fraction, Clocks]]],
        s: State,
    ) -> dict[Clocks, Fraction]:
        """Apply a random step to a distribution, merging equal outcomes."""
        after: dict[Clocks, Fraction] = {}
        for c, p in outcomes.items():
            budget.spend(20)
            for q, d in step(c):
                after[d] = after.get(d, ZERO) + p * q
            self._check_size(len(after), s)
        return after

    def _check_size(self, successors: int, s: State) -> None:
        # Their number is exponential in that of the clocks which start together.
        if successors > self.max_states:
            raise TooManyStatesError(s)

    def _stop_clock(self, t: int, own: Clocks) -> Iterable[tuple[Fraction, Clocks]]:
        memory = self._transition(t).memory
        for c, k in Counter(own.running).items():
            suspended = own.suspended
            if memory is Memory.RESUME:
                suspended = tuple(sorted((*suspended, c)))
            elif memory is Memory.REPEAT:
                suspended = tuple(sorted((*suspended, ExactClock(False, ZERO, c.total))))
            yield Fraction(k, len(own.running)), Clocks(_without(own.running, c), suspended)

    def _start_clock(self, t: int, own: Clocks, m: Marking) -> Iterable[tuple[Fraction, Clocks]]:
        transition = self._transition(t)
        if not own.suspended:
            scale = self._rational(semantics.scale(self.rules, t, m))
            for p, value in self.atoms[t]:
                yield p, self._running(own, self._new_clock(transition, value * scale))
            return
        for c, k in Counter(own.suspended).items():
            rest = Clocks(own.running, _without(own.suspended, c))
            resumed = (
                self._new_clock(transition, c.total) if transition.memory is Memory.REPEAT else c
            )
            yield Fraction(k, len(own.suspended)), self._running(rest, resumed)

    def _new_clock(self, t: Timed, work: Fraction) -> ExactClock:
        """Create a clock with its full work and latency remaining."""
        if t.transfer is not None and t.transfer.latency > 0:
            return ExactClock(True, self._rational(t.transfer.latency), work)
        return ExactClock(False, work, work if t.memory is Memory.REPEAT else ZERO)

    def _running(self, own: Clocks, c: ExactClock) -> Clocks:
        return Clocks(tuple(sorted((*own.running, c))), own.suspended)


def _wait(c: ExactClock, rate: Fraction) -> Fraction | None:
    if c.entering:
        return c.left
    return c.left / rate if rate > 0 else None


def _without(clocks: tuple[ExactClock, ...], c: ExactClock) -> tuple[ExactClock, ...]:
    i = clocks.index(c)
    return clocks[:i] + clocks[i + 1 :]
