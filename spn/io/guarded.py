"""A net as guarded commands: variables with bounds, and for each transition when it fires, at which
rate, and what follows.

Only nets with exponential distributions are of this kind, and without immediate transitions where
the format has none; the bounds of the variables are those of the reachable markings, so that the
net is explored first.
"""

from __future__ import annotations

import operator
from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import reduce

from spn.core.distributions.exponential import Exponential
from spn.core.errors import Diagnostic
from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import (
    ONE,
    Binary,
    BinaryOp,
    Conditional,
    Node,
    Number,
    Tokens,
    call,
    exact,
)
from spn.core.measure import Average, Passage, Throughput
from spn.core.model import Model
from spn.core.net.enabling import clock_count_expression, enabling_condition
from spn.core.net.model import INFINITE, ArcKind, Immediate, Net, Timed, Transition
from spn.io.plain import cannot, identifiers, lost, no_links, rational, renamed, scale_of, unwritten
from spn.statespace import Limits
from spn.statespace.graph import explore_graph


@dataclass(frozen=True, slots=True, kw_only=True)
class Command:
    """``rate`` in the marking where ``guard`` holds, of an immediate transition its weight;
    ``updates`` of places to their tokens afterwards. ``priority`` is that of an immediate, 0 of a
    timed one.
    """

    name: str
    priority: int = 0
    guard: Node
    rate: Node
    updates: Mapping[str, Node]


@dataclass(frozen=True, slots=True, kw_only=True)
class Variable:
    place: str
    name: str
    initial: int
    most: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Guarded:
    """``averages`` and ``firings`` are the measures that are rewards, by identifier: of a marking,
    and of the firings of a command.
    """

    variables: tuple[Variable, ...]
    commands: tuple[Command, ...]
    averages: Mapping[str, Node]
    firings: Mapping[str, str]
    passages: Mapping[str, Node]
    warnings: tuple[Diagnostic, ...]

    @property
    def immediates(self) -> bool:
        return any(c.priority for c in self.commands)

    @property
    def names(self) -> dict[str, str]:
        return {v.place: v.name for v in self.variables}


def guarded(
    model: Model, to: str, reserved: frozenset[str], *, immediates: bool = False
) -> Guarded:
    """The model as commands. E0851 for immediates (unless the format takes them), distributions
    that are not exponential, and transfers; the errors of exploration for a net that is unbounded.
    """
    net = model.net
    no_links(net, to)
    for t in net.transitions:
        if isinstance(t, Immediate):
            if immediates:
                continue
            raise cannot(
                to,
                f"immediate transitions, such as {t.name}",
                t.span,
                "export the chain (--to tra, --to drn), which is without them",
            )
        if not isinstance(t.distribution, Exponential):
            raise cannot(
                to,
                f"the distribution of {t.name}, {t.distribution.describe()}",
                t.distribution_span or t.span,
                "export the chain, where it is phase-type",
            )
    places = identifiers((p.name for p in net.places), reserved)
    names = identifiers((t.name for t in net.transitions), reserved | set(places.values()))
    most = explore_graph(net, Limits()).markings.most().tolist()
    variables = [
        Variable(place=p.name, name=places[p.name], initial=p.initial, most=max(1, k))
        for p, k in zip(net.places, most, strict=True)
    ]
    commands = _waiting([_command(t, names[t.name], net, to) for t in net.transitions])
    titles = identifiers(
        (m.name for m in model.measures), reserved | set(places.values()) | set(names.values())
    )
    bodies = {titles[m.name]: m.body for m in model.measures}
    averages = {n: b.value for n, b in bodies.items() if isinstance(b, Average) and b.given is None}
    firings = {n: names[b.transition] for n, b in bodies.items() if isinstance(b, Throughput)}
    passages = {
        n: b.condition
        for n, b in bodies.items()
        if isinstance(b, Passage) and b.within is None and b.quantile is None
    }
    other = [
        m.name for m in model.measures if not {titles[m.name]} & {*averages, *firings, *passages}
    ]
    left = (
        [
            lost(
                f"{to}: measures that are no average, throughput or mean time are left out: "
                f"{', '.join(other)}"
            )
        ]
        if other
        else []
    )
    changed = [r for table in (places, names, titles) for r in renamed(table, to)]
    return Guarded(
        variables=tuple(variables),
        commands=tuple(commands),
        averages=averages,
        firings=firings,
        passages=passages,
        warnings=(*unwritten(model, to, measures=True), *left, *changed),
    )


def _command(t: Transition, name: str, net: Net, to: str) -> Command:
    if isinstance(t, Immediate):
        return Command(
            name=name,
            priority=t.priority,
            guard=fold(enabling_condition(t, net)),
            rate=t.weight,
            updates=_updates(t),
        )
    assert isinstance(t.distribution, Exponential)
    rate = _times(Number(rational(t.distribution.rate) / scale_of(t, to)), t.speed)
    clocks = (
        ONE
        if t.servers == 1 or not any(a.kind is ArcKind.INPUT for a in t.arcs)
        else _clocks(t, net)
    )
    return Command(
        name=name,
        guard=fold(enabling_condition(t, net)),
        rate=_times(rate, clocks),
        updates=_updates(t),
    )


def _waiting(commands: list[Command]) -> list[Command]:
    """Timed commands wait for immediate ones: said in their guards, since not every reader takes it
    for granted.
    """
    now = [c.guard for c in commands if c.priority]
    if not now:
        return commands
    none = ~reduce(operator.or_, now)
    return [c if c.priority else replace(c, guard=fold(c.guard & none)) for c in commands]


def _clocks(t: Timed, net: Net) -> Node:
    """The number of running clocks where the transition is enabled."""
    inputs = [a for a in t.arcs if a.kind is ArcKind.INPUT]
    if len({a.place for a in inputs}) < len(inputs) or any(
        not isinstance(a.multiplicity, Number) for a in inputs
    ):
        found = clock_count_expression(t, net)
        return fold(found.then if isinstance(found, Conditional) else found)
    limits: list[Node] = [
        Tokens(a.place) if a.multiplicity == ONE else Tokens(a.place) // a.multiplicity
        for a in inputs
    ]
    limits += [] if t.servers == INFINITE else [Number(exact(t.servers))]
    return limits[0] if len(limits) == 1 else call("min", *limits)


def _times(a: Node, b: Node) -> Node:
    return fold(b if a == ONE else a if b == ONE else Binary(BinaryOp.MUL, a, b))


def _updates(t: Transition) -> dict[str, Node]:
    """Flushed places are emptied, inputs taken, outputs added."""
    flushed = {a.place for a in t.arcs if a.kind is ArcKind.FLUSH}
    found: dict[str, Node] = {p: Number(exact(0)) for p in flushed}
    for arc in t.arcs:
        before = found.get(arc.place, Tokens(arc.place))
        if arc.kind is ArcKind.INPUT and arc.place not in flushed:
            found[arc.place] = before - arc.multiplicity
    for arc in t.arcs:
        if arc.kind is ArcKind.OUTPUT:
            found[arc.place] = found.get(arc.place, Tokens(arc.place)) + arc.multiplicity
    return {
        p: fold(_net_effect(p, n)) for p, n in found.items() if fold(_net_effect(p, n)) != Tokens(p)
    }


def _net_effect(place: str, node: Node) -> Node:
    """``#p - 1 + 2`` as ``#p + 1``."""
    change, at = exact(0), node
    while (
        isinstance(at, Binary)
        and isinstance(at.right, Number)
        and at.op in (BinaryOp.ADD, BinaryOp.SUB)
    ):
        change += at.right.value if at.op is BinaryOp.ADD else -at.right.value
        at = at.left
    if at != Tokens(place):
        return node
    return at if change == 0 else at + change if change > 0 else at - -change
