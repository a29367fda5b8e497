"""Exact phase-type expansion: a net whose distributions are phase-type becomes one whose
distributions are exponential.

The clocks of a transition t with n > 1 phases become tokens; exponential transitions move them from
phase to phase or complete them, and a completion has the arcs, guard and resets of t. After each
firing, once no immediate of the model is enabled, immediates of lower priority put the number of
clocks right: while more run than n(m) = min(servers, degree), one chosen uniformly stops; while
fewer run, a suspended one chosen uniformly goes on, or a new one begins in a phase drawn from
alpha. Each expanded transition has a priority level of its own, so that these adjustments do not
interleave. A reset empties the places of the clocks. The places of the model come first and keep
their names and order, so that a marking of the expanded net begins with the marking of the model.

Clocks that nothing but their own end can end, as only their transition takes from its places, need
no immediate that stops them, and none that starts them either where they all begin in one phase:
then whoever puts tokens into the place puts as many as find a server into that phase too.

With a single server there is one clock at most: the number of its phase is the number of tokens in
one place, and equal steps of a chain of phases are one transition, so that a distribution of 1,000
stages adds a handful of nodes. With several servers one place per phase counts the clocks in it.

Source: M. F. Neuts, Matrix-Geometric Solutions in Stochastic Models (1981), ch. 2, for the
distributions; memory policies as in Ajmone Marsan, Balbo, Bobbio, Chiola, Conte and Cumani, IEEE
Trans. Softw. Eng. 15 (1989) 832.
"""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from fractions import Fraction
from typing import TypeVar

from spn.core.distributions.base import PhaseType
from spn.core.distributions.exponential import Exponential
from spn.core.expr.nodes import (
    ONE,
    Binary,
    BinaryOp,
    Call,
    Conditional,
    Function,
    Node,
    Number,
    Tokens,
    as_node,
    constant,
)
from spn.core.net.model import (
    INFINITE,
    Arc,
    ArcKind,
    Immediate,
    Memory,
    Net,
    Place,
    Servers,
    Timed,
    Transfer,
    Transition,
)

T = TypeVar("T")
AnyTransition = TypeVar("AnyTransition", Timed, Immediate)

Along = Mapping[str, tuple[str, float]]

NEVER = 1e-12  # of a phase's total rate: an exit rate below it is rounding of a row that sums to 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Expansion:
    """``net`` has exponential distributions only. ``completions`` names, for each expanded
    transition, the transitions whose firings are its firings; ``phases`` counts the phases of each
    expanded transition; ``owner`` says of every place and transition that was added which
    transition it belongs to; ``steps`` from which phase to which an added transition leads, counted
    from 0: from -1 where a clock begins, to the number of phases where it ends. Transitions that
    stop clocks or let them go on are not among them.
    """

    net: Net
    completions: Mapping[str, tuple[str, ...]]
    phases: Mapping[str, int]
    owner: Mapping[str, str] = field(default_factory=dict)
    steps: Mapping[str, tuple[int, int]] = field(default_factory=dict)


def expand(net: Net) -> Expansion:
    """Expand every transition whose distribution has more than one phase; a distribution of one
    phase becomes a plain exponential.

    Raises ValueError where a distribution is not phase-type, a scale is not a positive constant or
    the memory is `repeat`: the caller asks first (:meth:`spn.solvers.CTMCSolver.check` gives all
    refusals with their places in the text).
    """
    distributions = {t.name: phases_of(t) for t in net.transitions if isinstance(t, Timed)}
    chosen = [
        t for t in net.transitions if isinstance(t, Timed) and len(distributions[t.name].alpha) > 1
    ]
    name = _namer(net)
    parts = {
        t.name: _part(t, distributions[t.name], level, net, name)
        for level, t in enumerate(reversed(chosen), start=1)
    }
    along = {p: first for t in chosen for p, first in parts[t.name].along().items()}
    transitions: list[Transition] = []
    owner: dict[str, str] = {p: t.name for t in chosen for p in parts[t.name].places()}
    for t in net.transitions:
        flushes = tuple(
            _arc(ArcKind.FLUSH, p) for u in t.resets if u in parts for p in parts[u].places()
        )
        if t.name in parts:
            made = parts[t.name].transitions(flushes)
            owner.update((u.name, t.name) for u in made)
            transitions.extend(made)
        else:
            transitions.append(_plain(t, distributions, flushes, len(chosen)))
    if along:
        transitions = [replace(t, arcs=(*t.arcs, *_started(t.arcs, along))) for t in transitions]
    for t in chosen:
        adjusting = parts[t.name].adjustments()
        owner.update((u.name, t.name) for u in adjusting)
        transitions.extend(adjusting)
    begun = {
        first: int(min(p.initial, most))
        for p in net.places
        if p.name in along
        for first, most in [along[p.name]]
    }
    added = tuple(
        Place(name=p, initial=begun.get(p, 0), span=t.span)
        for t in chosen
        for p in parts[t.name].places()
    )
    return Expansion(
        net=replace(net, places=net.places + added, transitions=tuple(transitions)),
        completions={t.name: parts[t.name].completions() for t in chosen},
        phases={t.name: parts[t.name].n for t in chosen},
        owner=owner,
        steps={name: step for t in chosen for name, step in parts[t.name].steps.items()},
    )


def skeleton(net: Net) -> Net:
    """The same net with exponential distributions of the same means: it reaches the same markings,
    because a phase-type clock, like an exponential one, may expire at any time.
    """

    def exponential(t: Transition) -> Transition:
        if not isinstance(t, Timed):
            return t
        return replace(
            t,
            distribution=Exponential(rate=1 / t.distribution.mean()),
            scale=as_node(1),
            memory=Memory.RESTART,
            resets=(),
        )

    return replace(net, transitions=tuple(exponential(t) for t in net.transitions))


def phases_of(t: Timed) -> PhaseType:
    """The phase-type representation of a transition's work, its constant scale included; ValueError
    where there is none.
    """
    found, scale = t.distribution.phase_type(), constant(t.scale)
    if found is None or scale is None or not 0 < scale < float("inf") or t.memory is Memory.REPEAT:
        raise ValueError(f"{t.name} has no phase-type expansion")
    if scale == 1:
        return found
    return PhaseType(
        alpha=found.alpha,
        generator=tuple(tuple(x / float(scale) for x in row) for row in found.generator),
    )


def _plain(
    t: Transition, distributions: Mapping[str, PhaseType], flushes: tuple[Arc, ...], levels: int
) -> Transition:
    """A transition that is not expanded: resets become flushes, immediates come before all
    adjustments.
    """
    if isinstance(t, Immediate):
        return replace(t, arcs=_with(t.arcs, flushes), priority=t.priority + levels, resets=())
    rate = -distributions[t.name].generator[0][0]
    return replace(
        t,
        distribution=Exponential(rate=rate),
        scale=as_node(1),
        memory=Memory.RESTART,
        arcs=_with(t.arcs, flushes),
        resets=(),
    )


def _started(arcs: tuple[Arc, ...], along: Along) -> Iterator[Arc]:
    """The clocks that a firing starts, as tokens for their first phase: min(servers, tokens) run
    before it and after it.
    """
    for place, (first, most) in along.items():
        put = [a for a in arcs if a.kind is ArcKind.OUTPUT and a.place == place]
        if most == math.inf:
            yield from (replace(a, place=first) for a in put)
            continue
        ended = any(a.kind is ArcKind.INPUT and a.place == place for a in arcs)
        if put or ended:
            before, servers = Tokens(place), as_node(int(most))
            after = _sum(
                [before, *(a.multiplicity for a in put), *([as_node(-1)] if ended else [])]
            )
            running = (Call(Function.MIN, (n, servers)) for n in (after, before))
            started = Binary(BinaryOp.SUB, next(running), next(running))
            yield Arc(
                kind=ArcKind.OUTPUT, place=first, multiplicity=started + 1 if ended else started
            )


def lasting(t: Timed, net: Net) -> bool:
    """Whether nothing but its end or a reset ends a clock of a transition: it has no conditions,
    and only it takes from its places.
    """
    capped = {p.name for p in net.places if p.capacity is not None}
    own = {a.place for a in t.arcs if a.kind is ArcKind.INPUT}
    if t.guard is not None or any(
        a.kind not in (ArcKind.INPUT, ArcKind.OUTPUT)
        or (a.kind is ArcKind.INPUT and constant(a.multiplicity) is None)
        or (a.kind is ArcKind.OUTPUT and a.place in capped)
        for a in t.arcs
    ):
        return False
    others = (a for u in net.transitions if u is not t for a in u.arcs)
    return not any(a.kind in (ArcKind.INPUT, ArcKind.FLUSH) and a.place in own for a in others)


def _with(arcs: tuple[Arc, ...], more: Iterable[Arc]) -> tuple[Arc, ...]:
    return arcs + tuple(dict.fromkeys(more))


def _arc(kind: ArcKind, place: str, multiplicity: int = 1) -> Arc:
    return Arc(kind=kind, place=place, multiplicity=as_node(multiplicity))


def _namer(net: Net) -> Callable[[str], str]:
    """Names for what is added, none of them taken."""
    taken = {x.name for x in (*net.places, *net.transitions, *net.links)}

    def name(wanted: str) -> str:
        while wanted in taken:
            wanted += "'"
        taken.add(wanted)
        return wanted

    return name


def _part(
    t: Timed, distribution: PhaseType, level: int, net: Net, name: Callable[[str], str]
) -> _Part:
    return (_OneClock if t.servers == 1 else _Clocks)(t, distribution, level, net, name)


class _Part(ABC):
    """The pieces that replace one transition."""

    def __init__(
        self, t: Timed, distribution: PhaseType, level: int, net: Net, name: Callable[[str], str]
    ) -> None:
        self.t, self.distribution, self.level, self.name = t, distribution, level, name
        self.n = len(distribution.alpha)
        self.lasting = lasting(t, net)
        self.resumes = t.memory is Memory.RESUME and not self.lasting
        self.reset = any(t.name in u.resets for u in net.transitions)
        self.clocks = running_clocks(t, net)
        self.done: list[str] = []
        self.steps: dict[str, tuple[int, int]] = {}
        self.prepare()

    @abstractmethod
    def prepare(self) -> None:
        """Name the places."""

    @abstractmethod
    def places(self) -> tuple[str, ...]:
        """The places added."""

    @abstractmethod
    def transitions(self, flushes: tuple[Arc, ...]) -> list[Transition]:
        """Completions (with the flushes of the resets) and moves between phases: exponential."""

    @abstractmethod
    def adjustments(self) -> list[Transition]:
        """Immediates that stop surplus clocks and start missing ones."""

    def along(self) -> Along:
        """The place whose tokens have clocks, with the place of the first phase and the servers;
        empty where immediates start clocks.
        """
        return {}

    def completions(self) -> tuple[str, ...]:
        return tuple(self.done)

    def exit(self, i: int) -> float:
        row = self.distribution.generator[i]
        rate = -sum(row)
        return rate if rate > NEVER * -row[i] else 0.0

    def moves(self, i: int) -> dict[int, float]:
        return {
            j: rate for j, rate in enumerate(self.distribution.generator[i]) if j != i and rate > 0
        }

    def ways(self, i: int) -> int:
        """How many transitions compete for a clock in a phase."""
        return len(self.moves(i)) + (self.exit(i) > 0)

    def completion(
        self, text: str, rate: float, ways: int, servers: Servers, arcs: tuple[Arc, ...]
    ) -> Timed:
        name = self.name(f"{self.t.name} {text}")
        self.done.append(name)
        return self.clocked(name, rate, ways, servers, arcs)

    def move(
        self, text: str, rate: float, ways: int, servers: Servers, arcs: tuple[Arc, ...]
    ) -> Timed:
        return replace(
            self.clocked(self.name(f"{self.t.name} {text}"), rate, ways, servers, arcs), guard=None
        )

    def clocked(
        self, name: str, rate: float, ways: int, servers: Servers, arcs: tuple[Arc, ...]
    ) -> Timed:
        """One of the ``ways`` out of a phase. On a link, the ways of one clock together are one
        transfer: each takes its part of share and cap.
        """
        distribution, transfer = Exponential(rate=rate), self.t.transfer
        if transfer is not None and ways > 1:
            distribution, transfer = Exponential(rate=rate * ways), _part_of(transfer, ways)
        return replace(
            self.t,
            name=name,
            distribution=distribution,
            arcs=arcs,
            servers=servers,
            memory=Memory.RESTART,
            scale=as_node(1),
            transfer=transfer,
            resets=(),
        )

    def stepped(self, made: AnyTransition, step: tuple[int, int]) -> AnyTransition:
        """The transition, its step noted; of a run of equal steps the first."""
        self.steps[made.name] = step
        return made

    def adjustment(
        self, text: str, arcs: Iterable[Arc], guard: Node, weight: Node = ONE
    ) -> Immediate:
        name = self.name(f"{self.t.name} {text}")
        return Immediate(
            name=name,
            arcs=tuple(arcs),
            guard=guard,
            weight=weight,
            priority=self.level,
            span=self.t.span,
        )


class _OneClock(_Part):
    """At most one clock: ``stage`` tokens are the number of its phase, counted from 1, none where
    no clock runs; likewise ``suspended``.
    """

    def prepare(self) -> None:
        self.stage = self.name(f"{self.t.name} phase")
        self.suspended = [self.name(f"{self.t.name} suspended phase")] if self.resumes else []

    def places(self) -> tuple[str, ...]:
        return (self.stage, *self.suspended)

    def transitions(self, flushes: tuple[Arc, ...]) -> list[Transition]:
        ends = self._runs(
            (i, (self.exit(i), self.ways(i))) for i in range(self.n) if self.exit(i) > 0
        )
        steps = self._runs(
            (i, (j - i, rate, self.ways(i)))
            for i in range(self.n)
            for j, rate in self.moves(i).items()
        )
        found: list[Transition] = []
        for first, last, (rate, ways) in ends:
            arcs = _with(
                (*self._between(first, last), *self.t.arcs),
                (_arc(ArcKind.FLUSH, self.stage), *flushes),
            )
            found.append(
                self.stepped(
                    self.completion(f"ends in phase {first + 1}", rate, ways, 1, arcs),
                    (first, self.n),
                )
            )
        for first, last, (by, rate, ways) in steps:
            change = _arc(ArcKind.OUTPUT if by > 0 else ArcKind.INPUT, self.stage, abs(by))
            made = self.move(
                f"moves by {by} from phase {first + 1}",
                rate,
                ways,
                1,
                (*self._between(first, last), change),
            )
            found.append(self.stepped(made, (first, first + by)))
        return found

    def _runs(self, items: Iterable[tuple[int, T]]) -> list[tuple[int, int, T]]:
        """Phases that follow one another and do the same: first, last, what."""
        found: dict[T, list[tuple[int, int]]] = {}
        for i, what in items:
            runs = found.setdefault(what, [])
            if runs and runs[-1][1] == i - 1:
                runs[-1] = (runs[-1][0], i)
            else:
                runs.append((i, i))
        return [(first, last, what) for what, runs in found.items() for first, last in runs]

    def _between(self, first: int, last: int) -> tuple[Arc, ...]:
        """The clock is in one of the phases ``first`` to ``last``."""
        return _arc(ArcKind.TEST, self.stage, first + 1), _arc(
            ArcKind.INHIBITOR, self.stage, last + 2
        )

    def adjustments(self) -> list[Transition]:
        wanted, idle = self.clocks > 0, _arc(ArcKind.INHIBITOR, self.stage)
        kept = [
            Arc(kind=ArcKind.OUTPUT, place=p, multiplicity=Tokens(self.stage))
            for p in self.suspended
        ]
        stop = [_arc(ArcKind.TEST, self.stage), _arc(ArcKind.FLUSH, self.stage), *kept]
        found: list[Transition] = [] if self.lasting else [self.adjustment("stops", stop, ~wanted)]
        for p in self.suspended:
            back = Arc(kind=ArcKind.OUTPUT, place=self.stage, multiplicity=Tokens(p))
            found.append(
                self.adjustment(
                    "goes on", [_arc(ArcKind.TEST, p), _arc(ArcKind.FLUSH, p), idle, back], wanted
                )
            )
        for i, alpha in enumerate(self.distribution.alpha):
            if alpha > 0:
                arcs = [
                    idle,
                    *(_arc(ArcKind.INHIBITOR, p) for p in self.suspended),
                    _arc(ArcKind.OUTPUT, self.stage, i + 1),
                ]
                found.append(
                    self.stepped(
                        self.adjustment(f"starts in phase {i + 1}", arcs, wanted, as_node(alpha)),
                        (-1, i),
                    )
                )
        return found


class _Clocks(_Part):
    """Several clocks: how many are in each ``phase``, and how many in all (``running``); likewise
    the suspended ones (``held`` in all).
    """

    def prepare(self) -> None:
        t = self.t.name
        self.phase = [self.name(f"{t} in phase {i + 1}") for i in range(self.n)]
        self.running = [] if self.along() else [self.name(f"{t} running")]
        self.suspended = (
            [self.name(f"{t} suspended in phase {i + 1}") for i in range(self.n)]
            if self.resumes
            else []
        )
        self.held = [self.name(f"{t} suspended")] if self.resumes else []

    def places(self) -> tuple[str, ...]:
        return (*self.phase, *self.running, *self.suspended, *self.held)

    def along(self) -> Along:
        inputs = [a for a in self.t.arcs if a.kind is ArcKind.INPUT]
        first = [i for i, alpha in enumerate(self.distribution.alpha) if alpha > 0]
        single = len(inputs) == 1 and constant(inputs[0].multiplicity) == 1 and len(first) == 1
        if not single or not self.lasting or self.reset:
            return {}
        return {
            inputs[0].place: (
                self.phase[first[0]],
                math.inf if self.t.servers == INFINITE else self.t.servers,
            )
        }

    def transitions(self, flushes: tuple[Arc, ...]) -> list[Transition]:
        found: list[Transition] = []
        for i, place in enumerate(self.phase):
            leave = _arc(ArcKind.INPUT, place)
            if self.exit(i) > 0:
                arcs = _with(
                    (leave, *(_arc(ArcKind.INPUT, p) for p in self.running), *self.t.arcs), flushes
                )
                made = self.completion(
                    f"ends in phase {i + 1}", self.exit(i), self.ways(i), INFINITE, arcs
                )
                found.append(self.stepped(made, (i, self.n)))
            for j, rate in self.moves(i).items():
                enter = _arc(ArcKind.OUTPUT, self.phase[j])
                moved = self.move(
                    f"moves from phase {i + 1} to {j + 1}",
                    rate,
                    self.ways(i),
                    INFINITE,
                    (leave, enter),
                )
                found.append(self.stepped(moved, (i, j)))
        return found

    def adjustments(self) -> list[Transition]:
        found: list[Transition] = []
        if not self.running:
            return found
        fewer, more = Tokens(self.running[0]) < self.clocks, Tokens(self.running[0]) > self.clocks
        for i, alpha in enumerate(self.distribution.alpha):
            runs = [self.phase[i], *self.running]
            parks = [*self.suspended[i : i + 1], *self.held]
            if not self.lasting:
                found.append(
                    self.adjustment(
                        f"stops in phase {i + 1}",
                        _between(runs, parks),
                        more,
                        Tokens(self.phase[i]),
                    )
                )
            if parks:
                found.append(
                    self.adjustment(
                        f"goes on in phase {i + 1}", _between(parks, runs), fewer, Tokens(parks[0])
                    )
                )
            if alpha > 0:
                none_suspended = [_arc(ArcKind.INHIBITOR, p) for p in self.held]
                begun = self.adjustment(
                    f"starts in phase {i + 1}",
                    [*none_suspended, *_between([], runs)],
                    fewer,
                    as_node(alpha),
                )
                found.append(self.stepped(begun, (-1, i)))
        return found


def _between(sources: list[str], targets: list[str]) -> list[Arc]:
    return [*(_arc(ArcKind.INPUT, p) for p in sources), *(_arc(ArcKind.OUTPUT, p) for p in targets)]


def _part_of(transfer: Transfer, ways: int) -> Transfer:
    cap = None if transfer.cap is None else transfer.cap / ways
    return replace(transfer, share=Binary(BinaryOp.DIV, transfer.share, as_node(ways)), cap=cap)


# --- n(m) as an expression ------------------------------------------------------------------------


def running_clocks(t: Timed, net: Net) -> Node:
    """min(servers, enabling degree) as a marking expression, by the same reading of arcs as
    :mod:`spn.core.net.semantics`.
    """
    degree = _input_degree(t)
    if t.servers != INFINITE:
        degree = Call(Function.MIN, (degree, as_node(t.servers)))
    conditions = [*_test_conditions(t), *_capacity_conditions(t, net)]
    for condition in reversed(conditions):
        degree = Conditional(condition, degree, as_node(0))
    return degree if t.guard is None else Conditional(t.guard, degree, as_node(0))


def _combined(t: Timed, kind: ArcKind) -> dict[str, list[Node]]:
    found: dict[str, list[Node]] = {}
    for arc in t.arcs:
        if arc.kind is kind:
            found.setdefault(arc.place, []).append(arc.multiplicity)
    return found


def _sum(nodes: list[Node]) -> Node:
    total = nodes[0]
    for node in nodes[1:]:
        total = Binary(BinaryOp.ADD, total, node)
    return total


def _input_degree(t: Timed) -> Node:
    """The least quotient over the input arcs that are present; 1 where none is."""
    quotients: list[Node] = []
    absent: list[Node] = []
    for place, multiplicities in _combined(t, ArcKind.INPUT).items():
        a = _sum(multiplicities)
        quotient: Node = Binary(BinaryOp.IDIV, Tokens(place), a)
        if not isinstance(a, Number):
            quotient = Conditional(a > 0, quotient, Number(Fraction(10**15)))
            absent.append(a)
        quotients.append(quotient)
    if not quotients:
        return as_node(1)
    least: Node = quotients[0] if len(quotients) == 1 else Call(Function.MIN, tuple(quotients))
    return (
        Conditional(_sum(absent) > 0, least, as_node(1)) if len(absent) == len(quotients) else least
    )


def _test_conditions(t: Timed) -> Iterable[Node]:
    for place, multiplicities in _combined(t, ArcKind.TEST).items():
        for a in multiplicities:
            yield Tokens(place) >= a
    for place, multiplicities in _combined(t, ArcKind.INHIBITOR).items():
        for h in multiplicities:
            below: Node = Tokens(place) < h
            yield below if isinstance(h, Number) else below | Binary(BinaryOp.EQ, h, as_node(0))


def _capacity_conditions(t: Timed, net: Net) -> Iterable[Node]:
    """Firing leaves at most the capacity in every place it puts tokens into."""
    capacity = {p.name: p.capacity for p in net.places if p.capacity is not None}
    taken, flushed = _combined(t, ArcKind.INPUT), _combined(t, ArcKind.FLUSH)
    for place, multiplicities in _combined(t, ArcKind.OUTPUT).items():
        if place in capacity:
            left: Node = as_node(0) if place in flushed else Tokens(place)
            if place in taken and place not in flushed:
                left = Binary(BinaryOp.SUB, left, _sum(taken[place]))
            yield Binary(BinaryOp.ADD, left, _sum(multiplicities)) <= as_node(capacity[place])
