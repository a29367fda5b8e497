"""Conversion of a net to model source."""

from __future__ import annotations

from functools import singledispatch

from spn.core.distributions.arithmetic import Maximum, Total
from spn.core.distributions.base import Distribution
from spn.core.distributions.capped import Capped
from spn.core.distributions.families import (
    Deterministic,
    Empirical,
    Gamma,
    Lognormal,
    Mixture,
    Scaled,
    Shifted,
)
from spn.core.distributions.joint import SharedDraw
from spn.core.distributions.leaves import leaves
from spn.core.expr import nodes
from spn.core.expr.dimensions import NUMBER
from spn.core.expr.nodes import ONE, Exact
from spn.core.model import declare_sample_size
from spn.core.net.joint import JointDraw, rows
from spn.core.net.model import (
    Arc,
    ArcKind,
    Link,
    Memory,
    Net,
    Place,
    Servers,
    Timed,
    Transition,
    timed_transitions,
)
from spn.core.source import Source, Span
from spn.lang.joint import TABLE
from spn.lang.source.write import decimal, format_file
from spn.lang.syntax import ast
from spn.lang.syntax.parse import parse_constant

_NOWHERE = Source("net", "")
_SPAN = Span(_NOWHERE, 0, 0)


def net_text(net: Net, recorded_steps: int = 0) -> str:
    """Format a net as a model file in base units, with ``units none``.

    Loading the text gives an equal net if every transition lists its output arcs last. The size of
    the smallest sample behind its distributions, or `recorded_steps`, is kept as a parameter.
    """
    statements: list[ast.Statement] = [ast.UnitsNone(span=_SPAN)]
    statements += [statement for row in rows(net) for statement in _declare_row(row)]
    statements += [_link(link) for link in net.links]
    statements += [_place(p) for p in net.places]
    statements += [_transition(t) for t in net.transitions]
    text = format_file(ast.File(source=Source(net.name or "net", ""), statements=tuple(statements)))
    sizes = (
        leaf.distribution.sample_size
        for t in timed_transitions(net)
        for leaf in leaves(t.distribution)
    )
    size = min(filter(None, (recorded_steps, *sizes)), default=0)
    return f"{text}\n{declare_sample_size(size)}\n" if size else text


def _name(text: str) -> ast.Name:
    return ast.Name(text, _SPAN)


def _value(value: Exact) -> ast.Expr:
    return ast.Value(value, NUMBER, _SPAN)


def _declare_row(row: JointDraw) -> list[ast.Dist]:
    """Declare a joint table, or a shared draw and a name for each of its uses."""
    if not isinstance(draw := row.columns[0], SharedDraw):
        return [_table(row)]
    shared = parse_constant(Source("distribution", f"shared({distribution_text(draw.marginal)})"))
    uses = [(distribution_text(c).strip("`"), _name(row.name)) for c in row.columns]
    return [
        ast.Dist(name=_name(name), distribution=value, span=_SPAN)
        for name, value in [(row.name, shared), *uses]
    ]


def _table(row: JointDraw) -> ast.Dist:
    """Declare a joint table with the columns that are in use."""
    listed = (
        ast.Argument(ast.ListOf(tuple(map(_value, c.values)), _SPAN), _SPAN, name=_name(c.column))
        for c in row.columns
    )
    return ast.Dist(
        name=_name(row.name), distribution=ast.Call(_name(TABLE), tuple(listed), _SPAN), span=_SPAN
    )


def _link(link: Link) -> ast.Link:
    capacity = ast.Argument(_value(link.capacity), _SPAN, name=_name("capacity"))
    return ast.Link(name=_name(link.name), arguments=(capacity,), span=_SPAN, doc=link.doc)


def _place(place: Place) -> ast.Places:
    item = ast.Place(
        name=_name(place.name),
        initial=_value(nodes.exact(place.initial)) if place.initial else None,
        capacity=None if place.capacity is None else _value(nodes.exact(place.capacity)),
        order=None if place.order is None else _name(place.order.value),
        span=_SPAN,
    )
    return ast.Places(items=(item,), span=_SPAN, doc=place.doc)


def _transition(t: Transition) -> ast.Transition:
    distribution = (
        parse_constant(Source("distribution", distribution_text(t.distribution)))
        if isinstance(t, Timed)
        else None
    )
    over = tuple(_name(x) for x in t.transfer.links) if isinstance(t, Timed) and t.transfer else ()
    clauses = [*_common(t), *(_of_timed(t) if isinstance(t, Timed) else [])]
    arcs = tuple(_arc(a) for a in t.arcs)
    return ast.Transition(
        name=_name(t.name),
        arcs=arcs,
        distribution=distribution,
        over=over,
        clauses=tuple(clauses),
        span=_SPAN,
        doc=t.doc,
    )


def _arc(arc: Arc) -> ast.ArcItem:
    factors = (
        ()
        if arc.multiplicity == ONE or arc.kind is ArcKind.FLUSH
        else (expression(arc.multiplicity),)
    )
    return ast.ArcItem(kind=arc.kind, factors=factors, place=_name(arc.place), span=_SPAN)


def _clause(word: str, value: ast.Expr | None = None, names: tuple[str, ...] = ()) -> ast.Clause:
    return ast.Clause(word=word, value=value, names=tuple(_name(n) for n in names), span=_SPAN)


def _common(t: Transition) -> list[ast.Clause]:
    clauses = []
    if t.guard is not None:
        clauses.append(_clause("when", _condition(t.guard)))
    if t.priority != 1:
        clauses.append(_clause("priority", _value(nodes.exact(t.priority))))
    if t.weight != ONE:
        clauses.append(_clause("weight", expression(t.weight)))
    if t.resets:
        clauses.append(_clause("resets", names=t.resets))
    return clauses


def _of_timed(t: Timed) -> list[ast.Clause]:
    clauses = [_servers(t.servers)] if t.transfer is None or t.servers != "inf" else []
    if t.memory is not Memory.RESTART:
        clauses.append(_clause("memory", names=(t.memory.value,)))
    clauses += [
        _clause(word, expression(x))
        for word, x in (("speed", t.speed), ("scaled", t.scale))
        if x != ONE
    ]
    if t.transfer is not None:
        if t.transfer.share != ONE:
            clauses.append(_clause("share", expression(t.transfer.share)))
        clauses += [_clause("cap", _value(t.transfer.cap))] if t.transfer.cap is not None else []
        clauses += [_clause("latency", _value(t.transfer.latency))] if t.transfer.latency else []
    return clauses


def _servers(servers: Servers) -> ast.Clause:
    return _clause("servers", None if servers == "inf" else _value(nodes.exact(servers)))


# --- expressions ----------------------------------------------------------------------------------


def expression(node: nodes.Node) -> ast.Expr:
    """Convert a marking expression to a syntax tree."""
    match node:
        case nodes.Number(value=value):
            return _value(value)
        case nodes.Tokens(place=place):
            return ast.Marking(_name(place), _SPAN)
        case nodes.Unary(op=nodes.UnaryOp.NOT, operand=x):
            return ast.Unary(nodes.UnaryOp.NOT, _condition(x), _SPAN)
        case nodes.Unary(op=op, operand=x):
            return ast.Unary(op, expression(x), _SPAN)
        case nodes.Binary(op=op, left=a, right=b) if op in nodes.LOGICAL:
            return ast.Binary(op, _condition(a), _condition(b), _SPAN)
        case nodes.Binary(op=op, left=a, right=b):
            return ast.Binary(op, expression(a), expression(b), _SPAN)
        case nodes.Conditional(test=c, then=a, otherwise=b):
            return ast.Conditional(_condition(c), expression(a), expression(b), _SPAN)
        case nodes.Call(function=f, arguments=arguments):
            return ast.Call(
                _name(f.value), tuple(ast.Argument(expression(a), _SPAN) for a in arguments), _SPAN
            )
    raise TypeError(f"not a marking expression: {node!r}")


def _condition(node: nodes.Node) -> ast.Expr:
    """Convert to a Boolean syntax tree, comparing numeric expressions with 0."""
    if isinstance(node, nodes.Number):
        return ast.Truth(node.value != 0, _SPAN)
    if isinstance(node, nodes.Conditional):
        return ast.Conditional(
            _condition(node.test), _condition(node.then), _condition(node.otherwise), _SPAN
        )
    tree = expression(node)
    conditions = nodes.COMPARISONS | nodes.LOGICAL
    if (isinstance(node, nodes.Binary) and node.op in conditions) or (
        isinstance(node, nodes.Unary) and node.op is nodes.UnaryOp.NOT
    ):
        return tree
    return ast.Binary(nodes.BinaryOp.NE, tree, _value(nodes.exact(0)), _SPAN)


# --- distributions --------------------------------------------------------------------------------


@singledispatch
def distribution_text(distribution: Distribution) -> str:
    """Format a distribution without units, so that it parses back exactly."""
    return distribution.literal()


@distribution_text.register
def _(distribution: Gamma) -> str:
    return f"gamma(shape = {decimal(distribution.shape)}, scale = {decimal(distribution.scale)})"


@distribution_text.register
def _(distribution: Lognormal) -> str:
    return f"lognormal(mu = {decimal(distribution.mu)}, sigma = {decimal(distribution.sigma)})"


@distribution_text.register
def _(distribution: Deterministic) -> str:
    return f"det({decimal(distribution.value)})"


@distribution_text.register
def _(distribution: Empirical) -> str:
    same = len(set(distribution.weights)) == 1
    weights = "" if same else f", weights = [{', '.join(decimal(w) for w in distribution.weights)}]"
    return f"empirical([{', '.join(decimal(v) for v in distribution.values)}]{weights})"


@distribution_text.register
def _(distribution: Mixture) -> str:
    return f"mix({', '.join(f'{decimal(p)}: {distribution_text(part)}' for p, part in distribution.parts)})"


@distribution_text.register
def _(distribution: Capped) -> str:
    return f"min({distribution_text(distribution.whole)}, {decimal(distribution.cap)})"


@distribution_text.register
def _(distribution: Scaled) -> str:
    return f"scale({distribution_text(distribution.distribution)}, {decimal(distribution.by)})"


@distribution_text.register
def _(distribution: Shifted) -> str:
    return f"shift({distribution_text(distribution.distribution)}, {decimal(distribution.by)})"


@distribution_text.register
def _(distribution: Maximum) -> str:
    ((n, part),) = distribution.terms
    return f"maximum({distribution_text(part)}, {n})"


@distribution_text.register
def _(distribution: Total) -> str:
    return f"total({', '.join(f'{n}: {distribution_text(d)}' for n, d in distribution.terms)})"


@distribution_text.register
def _(distribution: SharedDraw) -> str:
    return f"`{distribution.row} {distribution.column}`"
