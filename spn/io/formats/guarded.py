"""Translation of exponential nets to guarded commands, for PRISM and JANI.

Variable bounds are determined by exploring the reachable markings.
"""

import operator
from collections.abc import Mapping
from dataclasses import replace
from fractions import Fraction
from functools import reduce

import numpy as np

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
from spn.core.expr.symbols import disjoin
from spn.core.immutable import immutable
from spn.core.measure import Average, Passage, Throughput
from spn.core.model import Model
from spn.core.net.enabling import clock_count_expression, enabling_condition
from spn.core.net.model import INFINITE, ArcKind, Immediate, Net, Timed, Transition, find_arc_places
from spn.core.net.names import get_statement
from spn.io.formats.plain import (
    clock_losses,
    export_error,
    export_warning,
    identifiers,
    omission_warnings,
    rational,
    reject_transfers,
    rename_warnings,
    scale_of,
)
from spn.statespace import Limits
from spn.statespace.graph import explore_graph

MAX_INTEGER = 2**31 - 1  # of PRISM


def fits_integers(value: Fraction) -> bool:
    """Return whether a number can be written as a quotient of two integers."""
    return max(abs(value.numerator), value.denominator) <= MAX_INTEGER


@immutable(kw_only=True)
class Command:
    """A guarded command whose ``updates`` map places to their new token counts.

    For immediate transitions ``rate`` is the weight. Timed transitions have ``priority`` 0.
    """

    name: str
    priority: int = 0
    guard: Node
    rate: Node
    updates: Mapping[str, Node]


@immutable(kw_only=True)
class Variable:
    """The integer variable that represents a place, with its upper bound ``most``."""

    place: str
    name: str
    initial: int
    most: int


@immutable(kw_only=True)
class GuardedModel:
    """Variables and commands with state (``averages``) and impulse (``firings``) rewards."""

    variables: tuple[Variable, ...]
    commands: tuple[Command, ...]
    averages: Mapping[str, Node]
    firings: Mapping[str, str]
    passages: Mapping[str, Node]
    warnings: tuple[Diagnostic, ...]
    losses: tuple[Diagnostic, ...]

    @property
    def immediates(self) -> bool:
        """Whether any command represents an immediate transition."""
        return any(c.priority for c in self.commands)

    @property
    def names(self) -> dict[str, str]:
        """The variable name of each place."""
        return {v.place: v.name for v in self.variables}


def to_guarded_commands(
    model: Model, to: str, reserved: frozenset[str], *, immediates: bool = False
) -> GuardedModel:
    """Translate a bounded model to guarded commands.

    Raises ModelError (E0851) for non-exponential distributions, transfers and, unless
    ``immediates`` is true, immediate transitions. Exploration errors propagate.
    """
    net = model.net
    reject_transfers(net, to)
    for t in net.transitions:
        if isinstance(t, Immediate):
            if immediates:
                continue
            raise export_error(
                to,
                f"immediate transitions, such as {t.name}",
                t.span,
                "use --format jani, or export the Markov chain with --format tra or --format drn",
            )
        scale_of(t, to)
        if not isinstance(t.distribution, Exponential):
            raise export_error(
                to,
                f"the distribution of {get_statement(t.name)}, {t.distribution.describe()}",
                t.delay_span,
                "export the chain, where it is phase-type",
            )
    places = identifiers((p.name for p in net.places), reserved)
    names = identifiers((t.name for t in net.transitions), reserved | set(places.values()))
    graph = explore_graph(net, Limits())
    bounds = graph.markings.most().tolist()
    for p, most in zip(net.places, bounds, strict=True):
        if most > MAX_INTEGER:
            raise export_error(to, f"more than {MAX_INTEGER:,} tokens in {p.name}", p.span)
    variables = [
        Variable(place=p.name, name=places[p.name], initial=p.initial, most=max(1, k))
        for p, k in zip(net.places, bounds, strict=True)
    ]
    commands = _prioritise_immediates(
        [_command(t, names[t.name], net, to) for t in net.transitions]
    )
    titles = identifiers(
        (m.name for m in model.measures), reserved | set(places.values()) | set(names.values())
    )
    bodies = {titles[m.name]: m.body for m in model.measures}
    averages = {n: b.value for n, b in bodies.items() if isinstance(b, Average) and b.given is None}
    firings = {n: names[b.transition] for n, b in bodies.items() if isinstance(b, Throughput)}
    passages = {
        n: _when_tangible(b.condition, commands)
        for n, b in bodies.items()
        if isinstance(b, Passage) and b.is_mean and b.is_about_time
    }
    other = [
        m.name for m in model.measures if not {titles[m.name]} & {*averages, *firings, *passages}
    ]
    omissions = (
        [
            export_warning(
                f"{to}: measures other than an average, throughput or mean time are left out: "
                f"{', '.join(other)}"
            )
        ]
        if other
        else []
    )
    if averages and len(np.unique(graph.source)) < len(graph.vanishing):
        # Storm counts no reward in a deadlock, so its long-run averages would be wrong.
        (name,) = identifiers(
            ["stay"], [*places.values(), *names.values(), *titles.values()]
        ).values()
        is_dead = fold(~disjoin(c.guard for c in commands))
        commands.append(Command(name=name, guard=is_dead, rate=ONE, updates={}))
        message = f"{to}: dead markings get the self-loop {name}, so they do not count as deadlocks"
        omissions.append(export_warning(message))
    changed = [r for table in (places, names, titles) for r in rename_warnings(table, to)]
    return GuardedModel(
        variables=tuple(variables),
        commands=tuple(commands),
        averages=averages,
        firings=firings,
        passages=passages,
        warnings=(*omission_warnings(model, to, measures=True), *omissions, *changed),
        losses=tuple(clock_losses(net, to)),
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
    rate = _multiply(Number(rational(t.distribution.rate) / scale_of(t, to)), t.speed)
    clocks = (
        ONE
        if t.servers == 1 or not any(a.kind is ArcKind.INPUT for a in t.arcs)
        else _clocks(t, net)
    )
    return Command(
        name=name,
        guard=fold(enabling_condition(t, net)),
        rate=_multiply(rate, clocks),
        updates=_updates(t),
    )


def _prioritise_immediates(commands: list[Command]) -> list[Command]:
    """Disable timed commands in vanishing markings, which not every tool does implicitly."""
    return [
        c if c.priority else replace(c, guard=_when_tangible(c.guard, commands)) for c in commands
    ]


def _when_tangible(condition: Node, commands: list[Command]) -> Node:
    """Restrict a condition to the markings in which no immediate command is enabled."""
    guards = [c.guard for c in commands if c.priority]
    return fold(condition & ~reduce(operator.or_, guards)) if guards else condition


def _clocks(t: Timed, net: Net) -> Node:
    """Return an expression for the number of active clocks of an enabled transition."""
    inputs = [a for a in t.arcs if a.kind is ArcKind.INPUT]
    if len({a.place for a in inputs}) < len(inputs) or any(
        not isinstance(a.multiplicity, Number) for a in inputs
    ):
        count = clock_count_expression(t, net)
        return fold(count.then if isinstance(count, Conditional) else count)
    limits: list[Node] = [
        Tokens(a.place) if a.multiplicity == ONE else Tokens(a.place) // a.multiplicity
        for a in inputs
    ]
    limits += [] if t.servers == INFINITE else [Number(exact(t.servers))]
    return limits[0] if len(limits) == 1 else call("min", *limits)


def _multiply(a: Node, b: Node) -> Node:
    if a == ONE:
        return fold(b)
    return fold(a if b == ONE else Binary(BinaryOp.MUL, a, b))


def _updates(t: Transition) -> dict[str, Node]:
    """Compute the new token counts by applying flush, input and output arcs in order."""
    flushed = find_arc_places(t, ArcKind.FLUSH)
    updates: dict[str, Node] = {p: Number(exact(0)) for p in flushed}
    for arc in t.arcs:
        before = updates.get(arc.place, Tokens(arc.place))
        if arc.kind is ArcKind.INPUT and arc.place not in flushed:
            updates[arc.place] = before - arc.multiplicity
    for arc in t.arcs:
        if arc.kind is ArcKind.OUTPUT:
            updates[arc.place] = updates.get(arc.place, Tokens(arc.place)) + arc.multiplicity
    return {
        p: fold(_net_effect(p, n))
        for p, n in updates.items()
        if fold(_net_effect(p, n)) != Tokens(p)
    }


def _net_effect(place: str, node: Node) -> Node:
    """Simplify ``#p - 1 + 2`` to ``#p + 1``."""
    change = exact(0)
    at = node
    while (
        isinstance(at, Binary)
        and isinstance(at.right, Number)
        and at.op in (BinaryOp.ADD, BinaryOp.SUB)
    ):
        change += at.right.value if at.op is BinaryOp.ADD else -at.right.value
        at = at.left
    if at != Tokens(place):
        return node
    if change == 0:
        return at
    return at + change if change > 0 else at - -change
