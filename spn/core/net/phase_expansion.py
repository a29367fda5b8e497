"""Exact expansion of phase-type transitions into exponential ones.

The clocks of a transition t with several phases become tokens. Exponential transitions move them
between phases or complete them. A completion has the arcs, guard and resets of t, and a reset
empties the clock places. The original places come first, so an expanded marking starts with the
original marking.

After the model's own immediates have fired, lower-priority immediates adjust the clock count to
min(servers, enabling degree). Surplus clocks are stopped uniformly at random. Missing clocks are
resumed uniformly at random or started in a phase sampled from alpha. Each expanded transition has
its own priority level, so adjustments do not interleave. If a clock's tokens can be taken and
replaced in one instant, an immediate above all those of the model stops it as soon as they are gone.

A transition that cannot be preempted needs no immediates to stop clocks. If it also has a single
initial phase, the transitions that feed it start its clocks directly.

With one server, a single place stores the phase number and consecutive identical steps share a
transition, so 1,000 stages add only a few nodes. With several servers, one place per phase counts
the clocks.

References
----------
M. F. Neuts, Matrix-Geometric Solutions in Stochastic Models (1981), ch. 2.

Ajmone Marsan, Balbo, Bobbio, Chiola, Conte and Cumani, IEEE Trans. Softw. Eng. 15 (1989) 832, for
the memory policies.
"""

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import field, replace
from fractions import Fraction
from functools import partial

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
    balanced_tree,
    constant,
)
from spn.core.grouping import group_pairs
from spn.core.immutable import immutable
from spn.core.net.interruptions import express_supplied_clocks, find_interruptible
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
    collect_names,
    find_arc_places,
    find_capacities,
    is_reset,
    reserve_name,
)

DirectStarts = Mapping[str, tuple[str, float]]

EXIT_ROUNDING = 1e-12  # an exit rate below this fraction of the total is rounding error


@immutable(kw_only=True)
class Expansion:
    """An exponential net and its relation to the original phase-type net.

    Attributes
    ----------
    completions : mapping
        For each expanded transition, the transitions that represent its firing.
    phases : mapping
        Number of phases of each expanded transition.
    owner : mapping
        The original transition of each added node.
    steps : mapping
        Zero-based (source, target) phase of each added transition, except stops and resumptions.
        Source -1 is a start, and a target equal to the number of phases is a completion.
    """

    net: Net
    completions: Mapping[str, tuple[str, ...]]
    phases: Mapping[str, int]
    owner: Mapping[str, str] = field(default_factory=dict)
    steps: Mapping[str, tuple[int, int]] = field(default_factory=dict)


def expand(net: Net) -> Expansion:
    """Expand multi-phase transitions and make single-phase ones exponential.

    Raises ValueError if a distribution is not phase-type, a scale is not a positive constant, or
    the policy is ``repeat``. Solvers check this beforehand to report source locations.
    """
    if all(map(_is_plain, net.transitions)):
        return Expansion(net=net, completions={}, phases={})
    distributions = {t.name: phases_of(t) for t in net.transitions if isinstance(t, Timed)}
    multiphase = [
        t for t in net.transitions if isinstance(t, Timed) and len(distributions[t.name].alpha) > 1
    ]
    name = partial(reserve_name, taken=collect_names(net))
    parts = {
        t.name: _make_expander(t, distributions[t.name], level, net, name)
        for level, t in enumerate(reversed(multiphase), start=1)
    }
    direct_starts = {
        p: first for t in multiphase for p, first in parts[t.name].direct_starts().items()
    }
    transitions: list[Transition] = []
    owner: dict[str, str] = {p: t.name for t in multiphase for p in parts[t.name].places()}
    for t in net.transitions:
        flushes = tuple(
            _arc(ArcKind.FLUSH, p) for u in t.resets if u in parts for p in parts[u].places()
        )
        if t.name in parts:
            replacements = parts[t.name].transitions(flushes)
            owner.update((u.name, t.name) for u in replacements)
            transitions.extend(replacements)
        else:
            transitions.append(_adapt_transition(t, distributions, flushes, len(multiphase)))
    if direct_starts:
        transitions = [
            replace(t, arcs=(*t.arcs, *_start_arcs(t.arcs, direct_starts))) for t in transitions
        ]
    for t in multiphase:
        adjusting = parts[t.name].adjustments()
        owner.update((u.name, t.name) for u in adjusting)
        transitions.extend(adjusting)
    initial_clocks = {
        first: int(min(p.initial, max_clocks))
        for p in net.places
        if p.name in direct_starts
        for first, max_clocks in [direct_starts[p.name]]
    }
    added = tuple(
        Place(name=p, initial=initial_clocks.get(p, 0), span=t.span)
        for t in multiphase
        for p in parts[t.name].places()
    )
    return Expansion(
        net=replace(net, places=net.places + added, transitions=tuple(transitions)),
        completions={t.name: parts[t.name].completions() for t in multiphase},
        phases={t.name: parts[t.name].n for t in multiphase},
        owner=owner,
        steps={name: step for t in multiphase for name, step in parts[t.name].steps.items()},
    )


def _is_plain(t: Transition) -> bool:
    """Return whether expanding a net without phases would leave a transition as it is."""
    if isinstance(t, Immediate):
        return not t.resets
    is_exponential = isinstance(t.distribution, Exponential) and t.scale is ONE
    return is_exponential and t.memory is Memory.RESTART and not t.resets


def skeleton(net: Net) -> Net:
    """Replace each distribution with an exponential of the same mean.

    This preserves the reachable markings, since a phase-type clock can also expire at any time.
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
    """Return the phase-type representation of the scaled work, or raise ValueError."""
    chain = t.distribution.phase_type()
    scale = constant(t.scale)
    if chain is None or scale is None or not 0 < scale < float("inf") or t.memory is Memory.REPEAT:
        raise ValueError(f"{t.name} has no phase-type expansion")
    if scale == 1:
        return chain
    return PhaseType(
        alpha=chain.alpha,
        generator=tuple(tuple(x / float(scale) for x in row) for row in chain.generator),
    )


def _adapt_transition(
    t: Transition, distributions: Mapping[str, PhaseType], flushes: tuple[Arc, ...], levels: int
) -> Transition:
    """Adapt an unexpanded transition: turn resets into flushes and raise priorities."""
    if isinstance(t, Immediate):
        return replace(
            t, arcs=_append_arcs(t.arcs, flushes), priority=t.priority + levels, resets=()
        )
    rate = -distributions[t.name].generator[0][0]
    return replace(
        t,
        distribution=Exponential(rate=rate),
        scale=as_node(1),
        memory=Memory.RESTART,
        arcs=_append_arcs(t.arcs, flushes),
        resets=(),
    )


def _start_arcs(arcs: tuple[Arc, ...], direct_starts: DirectStarts) -> Iterator[Arc]:
    """Yield arcs that start clocks directly, keeping min(servers, tokens) running."""
    for place, (first, max_clocks) in direct_starts.items():
        put = [a for a in arcs if a.kind is ArcKind.OUTPUT and a.place == place]
        if max_clocks == math.inf:
            yield from (replace(a, place=first) for a in put)
            continue
        ended = any(a.kind is ArcKind.INPUT and a.place == place for a in arcs)
        if put or ended:
            before = Tokens(place)
            servers = as_node(int(max_clocks))
            after = _sum(
                [before, *(a.multiplicity for a in put), *([as_node(-1)] if ended else [])]
            )
            running = (Call(Function.MIN, (n, servers)) for n in (after, before))
            started = Binary(BinaryOp.SUB, next(running), next(running))
            yield Arc(
                kind=ArcKind.OUTPUT, place=first, multiplicity=started + 1 if ended else started
            )


def is_persistent(t: Timed, net: Net) -> bool:
    """Return whether a clock can end only by expiry or reset.

    This holds if the transition has no side conditions and is the only consumer of its inputs.
    """
    capped = set(find_capacities(net))
    own = find_arc_places(t, ArcKind.INPUT)
    if t.guard is not None or any(
        a.kind not in (ArcKind.INPUT, ArcKind.OUTPUT)
        or (a.kind is ArcKind.INPUT and constant(a.multiplicity) is None)
        or (a.kind is ArcKind.OUTPUT and a.place in capped)
        for a in t.arcs
    ):
        return False
    others = (a for u in net.transitions if u is not t for a in u.arcs)
    return not any(a.kind in (ArcKind.INPUT, ArcKind.FLUSH) and a.place in own for a in others)


def _append_arcs(arcs: tuple[Arc, ...], more: Iterable[Arc]) -> tuple[Arc, ...]:
    return arcs + tuple(dict.fromkeys(more))


def _arc(kind: ArcKind, place: str, multiplicity: int = 1) -> Arc:
    return Arc(kind=kind, place=place, multiplicity=as_node(multiplicity))


def _make_expander(
    t: Timed, distribution: PhaseType, level: int, net: Net, name: Callable[[str], str]
) -> _Expander:
    return (_SingleServer if t.servers == 1 else _MultiServer)(t, distribution, level, net, name)


class _Expander(ABC):
    """Builder of the subnet that replaces one transition."""

    def __init__(
        self, t: Timed, distribution: PhaseType, level: int, net: Net, name: Callable[[str], str]
    ) -> None:
        self.t = t
        self.distribution = distribution
        self.level = level
        self.name = name
        self.n = len(distribution.alpha)
        self.persistent = is_persistent(t, net)
        self.resumes = t.memory is Memory.RESUME and not self.persistent
        self.reset = is_reset(net, t)
        self.clocks = running_clocks(t, net)
        self.interruption_priority = 0  # stays 0 if the clocks can wait for a tangible marking
        if t.name in find_interruptible(net):
            # The priorities of the model rise by less than its number of transitions.
            highest = max(u.priority for u in net.transitions) + len(net.transitions)
            self.interruption_priority = highest + level
        self.completion_names: list[str] = []
        self.steps: dict[str, tuple[int, int]] = {}
        self.prepare()

    @abstractmethod
    def prepare(self) -> None:
        """Name the places."""

    @abstractmethod
    def places(self) -> tuple[str, ...]:
        """Return the names of the added places."""

    @abstractmethod
    def transitions(self, flushes: tuple[Arc, ...]) -> list[Transition]:
        """Build the exponential phase changes and completions; the latter get ``flushes``."""

    @abstractmethod
    def adjustments(self) -> list[Transition]:
        """Build the immediates that stop surplus clocks and start missing ones."""

    def direct_starts(self) -> DirectStarts:
        """Map the input place to (first phase, servers), unless immediates start the clocks."""
        return {}

    def completions(self) -> tuple[str, ...]:
        return tuple(self.completion_names)

    def exit(self, i: int) -> float:
        row = self.distribution.generator[i]
        rate = -sum(row)
        return rate if rate > EXIT_ROUNDING * -row[i] else 0.0

    def moves(self, i: int) -> dict[int, float]:
        return {
            j: rate for j, rate in enumerate(self.distribution.generator[i]) if j != i and rate > 0
        }

    def branch_count(self, i: int) -> int:
        """Return the number of transitions that leave phase i."""
        exits = 1 if self.exit(i) > 0 else 0
        return len(self.moves(i)) + exits

    def completion(
        self, text: str, rate: float, branches: int, servers: Servers, arcs: tuple[Arc, ...]
    ) -> Timed:
        name = self.name(f"{self.t.name} {text}")
        self.completion_names.append(name)
        return self.branch(name, rate, branches, servers, arcs)

    def move(
        self, text: str, rate: float, branches: int, servers: Servers, arcs: tuple[Arc, ...]
    ) -> Timed:
        return replace(
            self.branch(self.name(f"{self.t.name} {text}"), rate, branches, servers, arcs),
            guard=None,
        )

    def branch(
        self, name: str, rate: float, branches: int, servers: Servers, arcs: tuple[Arc, ...]
    ) -> Timed:
        """Build one of the competing branches out of a phase.

        The branches of a clock form a single transfer, so they divide its share and cap.
        """
        distribution = Exponential(rate=rate)
        transfer = self.t.transfer
        if transfer is not None and branches > 1:
            distribution = Exponential(rate=rate * branches)
            transfer = _split_transfer(transfer, branches)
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

    def record_step[T: (Timed, Immediate)](self, added_transition: T, step: tuple[int, int]) -> T:
        """Record a transition's phase change (the first, for a run) and return it."""
        self.steps[added_transition.name] = step
        return added_transition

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

    def interruptions(self, stop: Immediate, running: Node) -> list[Immediate]:
        """Build a copy of a stop that fires as soon as clocks lack their tokens, if one is needed."""
        if not self.interruption_priority:
            return []
        return [
            replace(
                stop,
                name=self.name(f"{stop.name} at once"),
                guard=running > express_supplied_clocks(self.t),
                priority=self.interruption_priority,
            )
        ]


class _SingleServer(_Expander):
    """Single-server expansion; ``stage`` and ``suspended`` hold the 1-based phase or 0."""

    def prepare(self) -> None:
        self.stage = self.name(f"{self.t.name} phase")
        self.suspended = [self.name(f"{self.t.name} suspended phase")] if self.resumes else []

    def places(self) -> tuple[str, ...]:
        return (self.stage, *self.suspended)

    def transitions(self, flushes: tuple[Arc, ...]) -> list[Transition]:
        ends = self._runs(
            (i, (self.exit(i), self.branch_count(i))) for i in range(self.n) if self.exit(i) > 0
        )
        steps = self._runs(
            (i, (j - i, rate, self.branch_count(i)))
            for i in range(self.n)
            for j, rate in self.moves(i).items()
        )
        transitions: list[Transition] = []
        for first, last, (rate, branches) in ends:
            arcs = _append_arcs(
                (*self._between(first, last), *self.t.arcs),
                (_arc(ArcKind.FLUSH, self.stage), *flushes),
            )
            transitions.append(
                self.record_step(
                    self.completion(f"ends in phase {first + 1}", rate, branches, 1, arcs),
                    (first, self.n),
                )
            )
        for first, last, (by, rate, branches) in steps:
            change = _arc(ArcKind.OUTPUT if by > 0 else ArcKind.INPUT, self.stage, abs(by))
            added_transition = self.move(
                f"moves by {by} from phase {first + 1}",
                rate,
                branches,
                1,
                (*self._between(first, last), change),
            )
            transitions.append(self.record_step(added_transition, (first, first + by)))
        return transitions

    def _runs[T](self, items: Iterable[tuple[int, T]]) -> list[tuple[int, int, T]]:
        """Group consecutive phases with identical steps as (first, last, step)."""
        runs_by_step: dict[T, list[tuple[int, int]]] = {}
        for i, step in items:
            runs = runs_by_step.setdefault(step, [])
            if runs and runs[-1][1] == i - 1:
                runs[-1] = (runs[-1][0], i)
            else:
                runs.append((i, i))
        return [(first, last, step) for step, runs in runs_by_step.items() for first, last in runs]

    def _between(self, first: int, last: int) -> tuple[Arc, ...]:
        """Return arcs that require a phase from ``first`` to ``last``."""
        return _arc(ArcKind.TEST, self.stage, first + 1), _arc(
            ArcKind.INHIBITOR, self.stage, last + 2
        )

    def adjustments(self) -> list[Transition]:
        enabled = self.clocks > 0
        idle = _arc(ArcKind.INHIBITOR, self.stage)
        save_phase = [
            Arc(kind=ArcKind.OUTPUT, place=p, multiplicity=Tokens(self.stage))
            for p in self.suspended
        ]
        transitions: list[Transition] = []
        if not self.persistent:
            arcs = [_arc(ArcKind.TEST, self.stage), _arc(ArcKind.FLUSH, self.stage), *save_phase]
            stop = self.adjustment("stops", arcs, ~enabled)
            transitions += [stop, *self.interruptions(stop, ONE)]
        for p in self.suspended:
            back = Arc(kind=ArcKind.OUTPUT, place=self.stage, multiplicity=Tokens(p))
            transitions.append(
                self.adjustment(
                    "goes on", [_arc(ArcKind.TEST, p), _arc(ArcKind.FLUSH, p), idle, back], enabled
                )
            )
        for i, alpha in enumerate(self.distribution.alpha):
            if alpha > 0:
                arcs = [
                    idle,
                    *(_arc(ArcKind.INHIBITOR, p) for p in self.suspended),
                    _arc(ArcKind.OUTPUT, self.stage, i + 1),
                ]
                transitions.append(
                    self.record_step(
                        self.adjustment(f"starts in phase {i + 1}", arcs, enabled, as_node(alpha)),
                        (-1, i),
                    )
                )
        return transitions


class _MultiServer(_Expander):
    """Multi-server expansion that counts running and suspended clocks per phase.

    The places ``running`` and ``held`` store the respective totals.
    """

    def prepare(self) -> None:
        t = self.t.name
        self.phase = [self.name(f"{t} in phase {i + 1}") for i in range(self.n)]
        self.running = [] if self.direct_starts() else [self.name(f"{t} running")]
        self.suspended = (
            [self.name(f"{t} suspended in phase {i + 1}") for i in range(self.n)]
            if self.resumes
            else []
        )
        self.held = [self.name(f"{t} suspended")] if self.resumes else []

    def places(self) -> tuple[str, ...]:
        return (*self.phase, *self.running, *self.suspended, *self.held)

    def direct_starts(self) -> DirectStarts:
        inputs = [a for a in self.t.arcs if a.kind is ArcKind.INPUT]
        first = [i for i, alpha in enumerate(self.distribution.alpha) if alpha > 0]
        single = len(inputs) == 1 and constant(inputs[0].multiplicity) == 1 and len(first) == 1
        if not single or not self.persistent or self.reset:
            return {}
        return {
            inputs[0].place: (
                self.phase[first[0]],
                math.inf if self.t.servers == INFINITE else self.t.servers,
            )
        }

    def transitions(self, flushes: tuple[Arc, ...]) -> list[Transition]:
        transitions: list[Transition] = []
        for i, place in enumerate(self.phase):
            leave = _arc(ArcKind.INPUT, place)
            if self.exit(i) > 0:
                arcs = _append_arcs(
                    (leave, *(_arc(ArcKind.INPUT, p) for p in self.running), *self.t.arcs), flushes
                )
                added_transition = self.completion(
                    f"ends in phase {i + 1}", self.exit(i), self.branch_count(i), INFINITE, arcs
                )
                transitions.append(self.record_step(added_transition, (i, self.n)))
            for j, rate in self.moves(i).items():
                enter = _arc(ArcKind.OUTPUT, self.phase[j])
                moved = self.move(
                    f"moves from phase {i + 1} to {j + 1}",
                    rate,
                    self.branch_count(i),
                    INFINITE,
                    (leave, enter),
                )
                transitions.append(self.record_step(moved, (i, j)))
        return transitions

    def adjustments(self) -> list[Transition]:
        transitions: list[Transition] = []
        if not self.running:
            return transitions
        fewer = Tokens(self.running[0]) < self.clocks
        more = Tokens(self.running[0]) > self.clocks
        for i, alpha in enumerate(self.distribution.alpha):
            runs = [self.phase[i], *self.running]
            suspended = [*self.suspended[i : i + 1], *self.held]
            if not self.persistent:
                arcs = _between(runs, suspended)
                stop = self.adjustment(f"stops in phase {i + 1}", arcs, more, Tokens(self.phase[i]))
                transitions += [stop, *self.interruptions(stop, Tokens(self.running[0]))]
            if suspended:
                transitions.append(
                    self.adjustment(
                        f"resumes in phase {i + 1}",
                        _between(suspended, runs),
                        fewer,
                        Tokens(suspended[0]),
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
                transitions.append(self.record_step(begun, (-1, i)))
        return transitions


def _between(sources: list[str], targets: list[str]) -> list[Arc]:
    return [*(_arc(ArcKind.INPUT, p) for p in sources), *(_arc(ArcKind.OUTPUT, p) for p in targets)]


def _split_transfer(transfer: Transfer, branches: int) -> Transfer:
    cap = None if transfer.cap is None else transfer.cap / branches
    return replace(transfer, share=Binary(BinaryOp.DIV, transfer.share, as_node(branches)), cap=cap)


# --- n(m) as an expression ------------------------------------------------------------------------


def running_clocks(t: Timed, net: Net) -> Node:
    """Return min(servers, enabling degree) as a marking expression."""
    degree = _input_degree(t)
    if t.servers != INFINITE:
        degree = Call(Function.MIN, (degree, as_node(t.servers)))
    if conditions := [*_test_conditions(t), *_capacity_conditions(t, net)]:
        degree = Conditional(balanced_tree(BinaryOp.AND, conditions), degree, as_node(0))
    return degree if t.guard is None else Conditional(t.guard, degree, as_node(0))


def _multiplicities(t: Timed, kind: ArcKind) -> dict[str, list[Node]]:
    return group_pairs((arc.place, arc.multiplicity) for arc in t.arcs if arc.kind is kind)


def _sum(nodes: list[Node]) -> Node:
    total = nodes[0]
    for node in nodes[1:]:
        total = Binary(BinaryOp.ADD, total, node)
    return total


def _input_degree(t: Timed) -> Node:
    """Return the minimum of tokens // multiplicity over non-zero inputs, or 1 if none."""
    quotients: list[Node] = []
    absent: list[Node] = []
    for place, multiplicities in _multiplicities(t, ArcKind.INPUT).items():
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
    for place, multiplicities in _multiplicities(t, ArcKind.TEST).items():
        for a in multiplicities:
            yield Tokens(place) >= a
    for place, multiplicities in _multiplicities(t, ArcKind.INHIBITOR).items():
        for h in multiplicities:
            below: Node = Tokens(place) < h
            yield below if isinstance(h, Number) else below | Binary(BinaryOp.EQ, h, as_node(0))


def _capacity_conditions(t: Timed, net: Net) -> Iterable[Node]:
    """Yield the conditions that no output place exceeds its capacity after firing."""
    capacity = find_capacities(net)
    taken = _multiplicities(t, ArcKind.INPUT)
    flushed = _multiplicities(t, ArcKind.FLUSH)
    for place, multiplicities in _multiplicities(t, ArcKind.OUTPUT).items():
        if place in capacity:
            left: Node = as_node(0) if place in flushed else Tokens(place)
            if place in taken and place not in flushed:
                left = Binary(BinaryOp.SUB, left, _sum(taken[place]))
            yield Binary(BinaryOp.ADD, left, _sum(multiplicities)) <= as_node(capacity[place])
