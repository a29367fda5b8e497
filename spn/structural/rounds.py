"""Nets that go through rounds: tokens fork, go their ways, and join again.

A *phase* begins with a marking in which no clock runs. Every token goes through transitions that
move it alone, to a place where it waits; when all have come, the one transition that takes all of
them (the *gate*) ends the phase, at once or after a time of its own, and its tokens begin the next.
Phases are followed until one begins as an earlier did: what lies between is the cycle. All times in
it are drawn anew, so that long-run values are ratios of means over one cycle, whatever the
distributions are.

Within a phase tokens may *join* and fork on the way, each join firing once, with all tokens that
ever come to the places it takes from. The whole has to be series-parallel: tokens that one join
puts meet one another, in any order, before they meet others, so that what meets is independent from
some earlier join on, which is found by folding what was put and has met into one path (Valdes,
Tarjan and Lawler 1982, SIAM J. Comput. 11, 298, doi:10.1137/0211023).
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from spn.core.errors import Diagnostic
from spn.core.expr.nodes import constant
from spn.core.net.model import ArcKind, Immediate, Net, Timed, Transition, initial_marking
from spn.core.source import Span
from spn.structural.incidence import constant as multiplicity

CODE = "E0656"
MAX_PHASES = 10_000
BEGINNING = -1  # of a phase, where a join's number stands

Tokens = Mapping[str, int]


@dataclass(frozen=True, slots=True, kw_only=True)
class Stage:
    """One transition on the way of a token; ``timed`` None where it is immediate."""

    place: str
    transition: str
    timed: Timed | None


@dataclass(frozen=True, slots=True, kw_only=True)
class Branch:
    """``tokens`` tokens that go through ``stages`` and wait in ``end``; put by the join ``origin``,
    or there at the beginning.
    """

    tokens: int
    stages: tuple[Stage, ...]
    end: str
    origin: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Through:
    """A path on which ``join`` fires, whose tokens then go on side by side along ``onto`` until all
    have met.
    """

    join: int
    onto: tuple[Path, ...]


Path = int | Through  # a branch, of any number of tokens, or a path through a join


@dataclass(frozen=True, slots=True, kw_only=True)
class Join:
    """A transition that fires once in a phase, when all tokens of ``branches`` (indices) wait;
    ``timed`` None where it is immediate. From the firing of the join ``since`` on, or from the
    beginning, it waits for independent ``paths``.
    """

    transition: str
    timed: Timed | None
    branches: tuple[int, ...]
    since: int
    paths: tuple[Path, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class Phase:
    """Branches, and the joins at their ends, the ``gate`` last, which takes ``waiting``, all
    tokens.
    """

    branches: tuple[Branch, ...]
    joins: tuple[Join, ...]
    waiting: Tokens

    @property
    def gate(self) -> Join:
        """The join that ends the phase."""
        return self.joins[-1]


class _Wrong(Exception):
    """Why a net has no rounds; internal."""

    def __init__(self, message: str, span: Span | None) -> None:
        super().__init__(message)
        self.message = message
        self.span = span


def rounds(net: Net) -> tuple[Phase, ...] | tuple[Diagnostic, ...]:
    """The phases of one cycle, or why there are none; what is refused is told with its place in the
    text.

    Tokens may wait for servers and share links on their ways: then their times are not independent.
    """
    try:
        return _Follower(net).cycle()
    except _Wrong as why:
        help = f"use another method; see `spn check --explain {CODE}`"
        return (
            Diagnostic(
                code=CODE,
                message=f"no rounds of fork and join: {why.message}",
                span=why.span,
                help=help,
            ),
        )


class _Follower:
    def __init__(self, net: Net) -> None:
        self.net = net
        self.takers: dict[str, list[Transition]] = {p.name: [] for p in net.places}
        self.transitions = {t.name: t for t in net.transitions}
        self.takes: dict[str, dict[str, int]] = {}
        for t in net.transitions:
            _plain(t)
            self.takes[t.name] = inputs(t)
            for place in self.takes[t.name]:
                self.takers[place].append(t)

    def cycle(self) -> tuple[Phase, ...]:
        marking: Tokens = {
            p.name: k for p, k in zip(self.net.places, initial_marking(self.net), strict=True) if k
        }
        seen: dict[tuple[tuple[str, int], ...], int] = {}
        phases: list[Phase] = []
        while True:
            key = tuple(sorted(marking.items()))
            if key in seen:
                return tuple(phases[seen[key] :])
            if len(phases) == MAX_PHASES:
                raise _Wrong(
                    f"the first {MAX_PHASES:,} phases begin in different markings", self.net.span
                )
            seen[key] = len(phases)
            phases.append(self._phase(marking))
            marking = outputs(self.transitions[phases[-1].gate.transition])

    def _phase(self, marking: Tokens) -> Phase:
        if not marking:
            raise _Wrong("no token is left", self.net.span)
        lone = sum(marking.values()) == 1  # every transition is a gate to it
        branches, joins = (
            [self._branch(p, n, BEGINNING, lone) for p, n in marking.items()],
            list[Join](),
        )
        paths = _Paths(branches, joins)
        at: dict[str, list[int]] = {}  # where the branches wait
        gates: dict[str, Transition] = {}
        left: set[str] = set()  # places whose tokens were taken
        begun = 0
        while True:
            for k in range(begun, len(branches)):
                end = branches[k].end
                # of every place: whatever else takes a token competes with the gate
                gate = self._gate(end)
                if end in left:
                    raise _Wrong(f"tokens come to {end} again before all have met", gate.span)
                at.setdefault(end, []).append(k)
                gates[gate.name] = gate
            waiting = {p: sum(branches[k].tokens for k in found) for p, found in at.items()}
            t = self._ready(gates, waiting)
            joined = tuple(k for p in self.takes[t.name] for k in at.pop(p))
            since, met = paths.met(t, joined)
            joins.append(
                Join(
                    transition=t.name,
                    timed=t if isinstance(t, Timed) else None,
                    branches=joined,
                    since=since,
                    paths=met,
                )
            )
            if not at:
                break
            del gates[t.name]
            left |= self.takes[t.name].keys()
            begun = len(branches)
            branches += [self._branch(p, n, len(joins) - 1) for p, n in outputs(t).items()]
            paths.put.append(sum(b.tokens for b in branches[begun:]))
            if len(branches) == begun:
                raise _Wrong(f"{t.name} takes tokens that nothing comes of", t.span)
        phase = Phase(branches=tuple(branches), joins=tuple(joins), waiting=waiting)
        self._room(phase)
        return phase

    def _ready(self, gates: Mapping[str, Transition], waiting: Tokens) -> Transition:
        """A transition that takes just the tokens that wait at its places."""
        for t in gates.values():
            if all(waiting.get(p) == n for p, n in self.takes[t.name].items()):
                return t
        t = next(iter(gates.values()))
        raise _Wrong(
            f"{t.name} does not take all tokens at once: there are {_text(waiting)}", t.span
        )

    def _branch(self, place: str, tokens: int, origin: int, lone: bool = False) -> Branch:
        stages: list[Stage] = []
        at = place
        while not lone and len(self.takers[at]) == 1 and _moves_one(t := self.takers[at][0]):
            if any(s.place == at for s in stages):
                raise _Wrong(f"tokens of {at} go round and never wait for others", t.span)
            stages.append(
                Stage(place=at, transition=t.name, timed=t if isinstance(t, Timed) else None)
            )
            at = next(iter(outputs(t)))
        return Branch(tokens=tokens, stages=tuple(stages), end=at, origin=origin)

    def _room(self, phase: Phase) -> None:
        """Raise _Wrong if a place may reach its capacity."""
        passing: dict[str, int] = {}
        for b in phase.branches:
            for place in (*(s.place for s in b.stages), b.end):
                passing[place] = passing.get(place, 0) + b.tokens
        for p in self.net.places:
            if p.capacity is not None and p.capacity < passing.get(p.name, 0):
                raise _Wrong(f"place {p.name} may fill up", p.span)

    def _gate(self, place: str) -> Transition:
        found = self.takers[place]
        if len(found) != 1:
            names = ", ".join(t.name for t in found)
            message = (
                f"{names} compete for the tokens of {place}"
                if found
                else f"tokens come to rest in {place}"
            )
            raise _Wrong(
                message,
                found[0].span
                if found
                else next(p.span for p in self.net.places if p.name == place),
            )
        return found[0]


class _Paths:
    """What the joins of a phase wait for. ``put`` counts, for every join, the paths since it that
    have not met yet.
    """

    def __init__(self, branches: Sequence[Branch], joins: Sequence[Join]) -> None:
        self.branches, self.joins = branches, joins
        self.put: list[int] = []

    def met(self, t: Transition, joined: Sequence[int]) -> tuple[int, tuple[Path, ...]]:
        """The last join that all tokens of the branches ``joined`` go back to, and the paths from
        there.

        _Wrong where paths have a part in common.
        """
        paths: dict[int, list[Path]] = {}
        counts: dict[int, int] = {}

        def add(origin: int, path: Path, tokens: int) -> None:
            paths.setdefault(origin, []).append(path)
            counts[origin] = counts.get(origin, 0) + tokens

        for k in joined:
            add(self.branches[k].origin, k, self.branches[k].tokens)
        while len(paths) > 1:
            whole = max(
                (m for m in paths if m != BEGINNING and counts[m] == self.put[m]), default=None
            )
            if whole is None:
                names = " and ".join(
                    self.joins[m].transition for m in sorted(paths) if m != BEGINNING
                )
                raise _Wrong(
                    f"{t.name} waits for a part of what {names} puts, and for others: their "
                    "times have a part in common",
                    t.span,
                )
            onto = tuple(paths.pop(whole))
            del counts[whole]
            add(self.joins[whole].since, Through(join=whole, onto=onto), 1)
        ((since, found),) = paths.items()
        if since != BEGINNING:
            self.put[since] += 1 - counts[since]
        return since, tuple(found)


def _plain(t: Transition) -> None:
    """_Wrong where a transition is more than constant arcs and a distribution at constant speed."""
    if (
        t.guard is not None
        or t.resets
        or any(
            a.kind not in (ArcKind.INPUT, ArcKind.OUTPUT) or multiplicity(a) is None for a in t.arcs
        )
    ):
        raise _Wrong(
            f"{t.name} has a condition, resets clocks, or other arcs than constant inputs and "
            "outputs",
            t.span,
        )
    if not inputs(t):
        raise _Wrong(f"{t.name} takes no token", t.span)
    if isinstance(t, Immediate):
        if not constant(t.weight):
            raise _Wrong(f"the weight of {t.name} depends on the marking or is 0", t.span)
        return
    if constant(t.speed) is None or constant(t.scale) is None:
        raise _Wrong(f"the time of {t.name} depends on the marking", t.span)
    if t.transfer is not None and constant(t.transfer.share) is None:
        raise _Wrong(f"the share of {t.name} depends on the marking", t.span)
    if not 0 <= t.distribution.mean() < math.inf:
        raise _Wrong(
            f"the mean of {t.name} is {t.distribution.mean():g}", t.distribution_span or t.span
        )


def inputs(t: Transition) -> dict[str, int]:
    """Tokens that a transition takes."""
    return _summed(t, ArcKind.INPUT)


def outputs(t: Transition) -> dict[str, int]:
    """Tokens that a transition puts."""
    return _summed(t, ArcKind.OUTPUT)


def _summed(t: Transition, kind: ArcKind) -> dict[str, int]:
    found: dict[str, int] = {}
    for place, n in _weights(t, kind):
        if n:
            found[place] = found.get(place, 0) + n
    return found


def _weights(t: Transition, kind: ArcKind) -> Iterator[tuple[str, int]]:
    return ((a.place, multiplicity(a) or 0) for a in t.arcs if a.kind is kind)


def _moves_one(t: Transition) -> bool:
    """Whether a transition moves single tokens."""
    return sum(inputs(t).values()) == 1 and sum(outputs(t).values()) == 1


def _text(marking: Tokens) -> str:
    return ", ".join(f"#{p} = {n}" for p, n in marking.items())
