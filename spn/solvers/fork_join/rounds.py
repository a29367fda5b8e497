"""Recognition of cyclic series-parallel fork-join nets.

A *phase* starts with no clock in progress. Each token passes through single-token transitions until
it has to wait. A final join, the *gate*, consumes all tokens, and its outputs start the next phase.
The cycle ends when a starting marking repeats. Cycles are regenerative, so long-run measures are
ratios of cycle means for any distributions.

A phase may contain inner joins and forks. Each join fires once and consumes all tokens that ever
reach its inputs. The structure must be series-parallel: the outputs of a join synchronise with each
other before they meet other tokens. Independent paths are identified by series-parallel reduction
(Valdes, Tarjan and Lawler 1982, SIAM J. Comput. 11, 298, doi:10.1137/0211023).
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence

from spn.core.errors import Diagnostic
from spn.core.expr.nodes import constant
from spn.core.immutable import immutable
from spn.core.net.model import (
    ArcKind,
    Immediate,
    Net,
    Timed,
    Transition,
    cached_by_net,
    initial_marking,
)
from spn.core.source import Span
from spn.structural.incidence import constant as multiplicity

CODE = "E0656"
MAX_PHASES = 10_000
BEGINNING = -1  # stands for the start of the phase, in place of a join index

Tokens = Mapping[str, int]


@immutable(kw_only=True)
class BranchTask:
    """One transition on a branch; ``timed`` is None if it is immediate."""

    place: str
    transition: str
    timed: Timed | None


@immutable(kw_only=True)
class Branch:
    """Tokens from the join ``origin`` that pass through ``stages`` and wait in ``end``."""

    tokens: int
    stages: tuple[BranchTask, ...]
    end: str
    origin: int


@immutable(kw_only=True)
class Through:
    """A path through ``join``, followed by the parallel paths ``onto``."""

    join: int
    onto: tuple[Path, ...]


Path = int | Through  # a branch, of any number of tokens, or a path through a join


@immutable(kw_only=True)
class Join:
    """A transition that fires once per phase, when all its ``branches`` have arrived.

    It waits for independent ``paths`` that start at the join ``since`` or at ``BEGINNING``.
    ``timed`` is None if it is immediate.
    """

    transition: str
    timed: Timed | None
    branches: tuple[int, ...]
    since: int
    paths: tuple[Path, ...]


@immutable(kw_only=True)
class Phase:
    """The branches and joins of a phase; the last join consumes the marking ``waiting``."""

    branches: tuple[Branch, ...]
    joins: tuple[Join, ...]
    waiting: Tokens

    @property
    def gate(self) -> Join:
        """The join that ends the phase."""
        return self.joins[-1]


class _NotForkJoinError(Exception):
    """The net does not have a cyclic fork-join structure."""

    def __init__(self, message: str, span: Span | None) -> None:
        super().__init__(message)
        self.message = message
        self.span = span


@cached_by_net
def rounds(net: Net) -> tuple[Phase, ...] | tuple[Diagnostic, ...]:
    """Return the phases of one cycle, or diagnostics if the net is not of this form.

    Tokens may still contend for servers or links, which makes their times dependent.
    """
    try:
        return _CycleFinder(net).cycle()
    except _NotForkJoinError as why:
        help = f"use another method; see `spn check --explain {CODE}`"
        return (
            Diagnostic(
                code=CODE,
                message=f"no fork-join rounds: {why.message}",
                span=why.span,
                help=help,
            ),
        )


class _CycleFinder:
    def __init__(self, net: Net) -> None:
        self.net = net
        self.consumers: dict[str, list[Transition]] = {p.name: [] for p in net.places}
        self.transitions = {t.name: t for t in net.transitions}
        self.takes: dict[str, dict[str, int]] = {}
        for t in net.transitions:
            _check_transition(t)
            self.takes[t.name] = inputs(t)
            for place in self.takes[t.name]:
                self.consumers[place].append(t)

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
                raise _NotForkJoinError(
                    f"the first {MAX_PHASES:,} phases begin in different markings", self.net.span
                )
            seen[key] = len(phases)
            phases.append(self._phase(marking))
            marking = outputs(self.transitions[phases[-1].gate.transition])

    def _phase(self, marking: Tokens) -> Phase:
        if not marking:
            raise _NotForkJoinError("no token is left", self.net.span)
        lone = sum(marking.values()) == 1  # with a single token, every transition is a gate
        branches = [self._branch(p, n, BEGINNING, lone) for p, n in marking.items()]
        joins = list[Join]()
        paths = _Paths(branches, joins)
        at: dict[str, list[int]] = {}  # where the branches wait
        gates: dict[str, Transition] = {}
        left: set[str] = set()  # places whose tokens were taken
        processed = 0
        while True:
            for k in range(processed, len(branches)):
                end = branches[k].end
                # Check every place, since any other consumer would compete with the gate.
                gate = self._gate(end)
                if end in left:
                    raise _NotForkJoinError(
                        f"tokens return to {end} before all have joined", gate.span
                    )
                at.setdefault(end, []).append(k)
                gates[gate.name] = gate
            waiting = {p: sum(branches[k].tokens for k in arrivals) for p, arrivals in at.items()}
            t = self._ready(gates, waiting)
            joined = tuple(k for p in self.takes[t.name] for k in at.pop(p))
            since, met = paths.merge(t, joined)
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
            processed = len(branches)
            branches += [self._branch(p, n, len(joins) - 1) for p, n in outputs(t).items()]
            paths.put.append(sum(b.tokens for b in branches[processed:]))
            if len(branches) == processed:
                raise _NotForkJoinError(f"{t.name} consumes tokens but produces none", t.span)
        phase = Phase(branches=tuple(branches), joins=tuple(joins), waiting=waiting)
        self._check_capacities(phase)
        return phase

    def _ready(self, gates: Mapping[str, Transition], waiting: Tokens) -> Transition:
        """Return a join whose inputs exactly match the tokens waiting at its places."""
        for t in gates.values():
            if all(waiting.get(p) == n for p, n in self.takes[t.name].items()):
                return t
        t = next(iter(gates.values()))
        raise _NotForkJoinError(
            f"{t.name} does not take all tokens at once: there are {_text(waiting)}", t.span
        )

    def _branch(self, place: str, tokens: int, origin: int, lone: bool = False) -> Branch:
        stages: list[BranchTask] = []
        at = place
        while not lone and len(self.consumers[at]) == 1 and _moves_one(t := self.consumers[at][0]):
            if any(s.place == at for s in stages):
                raise _NotForkJoinError(
                    f"tokens of {at} circulate and never wait for others", t.span
                )
            stages.append(
                BranchTask(place=at, transition=t.name, timed=t if isinstance(t, Timed) else None)
            )
            at = next(iter(outputs(t)))
        return Branch(tokens=tokens, stages=tuple(stages), end=at, origin=origin)

    def _check_capacities(self, phase: Phase) -> None:
        """Reject the phase if a place capacity could block it."""
        passing: dict[str, int] = {}
        for b in phase.branches:
            for place in (*(s.place for s in b.stages), b.end):
                passing[place] = passing.get(place, 0) + b.tokens
        for p in self.net.places:
            if p.capacity is not None and p.capacity < passing.get(p.name, 0):
                raise _NotForkJoinError(f"place {p.name} may fill up", p.span)

    def _gate(self, place: str) -> Transition:
        consumers = self.consumers[place]
        if len(consumers) != 1:
            names = ", ".join(t.name for t in consumers)
            message = (
                f"{names} compete for the tokens of {place}"
                if consumers
                else f"tokens are absorbed in {place}"
            )
            raise _NotForkJoinError(
                message,
                consumers[0].span
                if consumers
                else next(p.span for p in self.net.places if p.name == place),
            )
        return consumers[0]


class _Paths:
    """Series-parallel reduction of a phase; ``put`` counts each join's unmerged paths."""

    def __init__(self, branches: Sequence[Branch], joins: Sequence[Join]) -> None:
        self.branches = branches
        self.joins = joins
        self.put: list[int] = []

    def merge(self, t: Transition, joined: Sequence[int]) -> tuple[int, tuple[Path, ...]]:
        """Return the latest common join of some branches and the paths from it.

        Raises :class:`_NotForkJoinError` if the paths overlap.
        """
        paths: dict[int, list[Path]] = {}
        counts: dict[int, int] = {}

        def add(origin: int, path: Path, tokens: int) -> None:
            paths.setdefault(origin, []).append(path)
            counts[origin] = counts.get(origin, 0) + tokens

        for k in joined:
            add(self.branches[k].origin, k, self.branches[k].tokens)
        while len(paths) > 1:
            complete = max(
                (m for m in paths if m != BEGINNING and counts[m] == self.put[m]), default=None
            )
            if complete is None:
                names = " and ".join(
                    self.joins[m].transition for m in sorted(paths) if m != BEGINNING
                )
                raise _NotForkJoinError(
                    f"{t.name} waits for a part of what {names} puts, and for others: their "
                    "times have a part in common",
                    t.span,
                )
            onto = tuple(paths.pop(complete))
            del counts[complete]
            add(self.joins[complete].since, Through(join=complete, onto=onto), 1)
        ((since, merged),) = paths.items()
        if since != BEGINNING:
            self.put[since] += 1 - counts[since]
        return since, tuple(merged)


def _check_transition(t: Transition) -> None:
    """Reject a transition unless it has plain constant arcs and constant timing."""
    if (
        t.guard is not None
        or t.resets
        or any(
            a.kind not in (ArcKind.INPUT, ArcKind.OUTPUT) or multiplicity(a) is None for a in t.arcs
        )
    ):
        raise _NotForkJoinError(
            f"{t.name} has a condition, resets clocks, or other arcs than constant inputs and "
            "outputs",
            t.span,
        )
    if not inputs(t):
        raise _NotForkJoinError(f"{t.name} takes no token", t.span)
    if isinstance(t, Immediate):
        if not constant(t.weight):
            raise _NotForkJoinError(
                f"the weight of {t.name} depends on the marking or is 0", t.span
            )
        return
    if constant(t.speed) is None or constant(t.scale) is None:
        raise _NotForkJoinError(f"the time of {t.name} depends on the marking", t.span)
    if t.transfer is not None and constant(t.transfer.share) is None:
        raise _NotForkJoinError(f"the share of {t.name} depends on the marking", t.span)
    if not 0 <= t.distribution.mean() < math.inf:
        raise _NotForkJoinError(
            f"the mean of {t.name} is {t.distribution.mean():g}", t.distribution_span or t.span
        )


def inputs(t: Transition) -> dict[str, int]:
    """Return the tokens that a transition consumes, by place."""
    return _total_multiplicities(t, ArcKind.INPUT)


def outputs(t: Transition) -> dict[str, int]:
    """Return the tokens that a transition produces, by place."""
    return _total_multiplicities(t, ArcKind.OUTPUT)


def _total_multiplicities(t: Transition, kind: ArcKind) -> dict[str, int]:
    totals: dict[str, int] = {}
    for place, n in _weights(t, kind):
        if n:
            totals[place] = totals.get(place, 0) + n
    return totals


def _weights(t: Transition, kind: ArcKind) -> Iterator[tuple[str, int]]:
    return ((a.place, multiplicity(a) or 0) for a in t.arcs if a.kind is kind)


def _moves_one(t: Transition) -> bool:
    """Return whether a transition consumes and produces exactly one token."""
    return sum(inputs(t).values()) == 1 and sum(outputs(t).values()) == 1


def _text(marking: Tokens) -> str:
    return ", ".join(f"#{p} = {n}" for p, n in marking.items())
