"""The writer of flat models, behind ``spn format --unroll`` and ``spn export --to spn``.

A *flat* model has no parameters, components, arrays or loops. It is written from the compiled model,
whose numbers no longer have dimensions, so the text says ``units none`` and is in seconds and bytes.
"""

from __future__ import annotations

from collections.abc import Iterator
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
from spn.core.measure import (
    DISCARDED,
    STALENESS,
    Average,
    Delay,
    Discarded,
    Expectation,
    Horizon,
    Measure,
    Passage,
    Quantile,
    Sojourn,
    Staleness,
    Throughput,
    Utilisation,
)
from spn.core.model import RECORDED_STEPS, Model, Property, declare_sample_size
from spn.core.net.joint import JointDraw, rows
from spn.core.net.model import (
    ROLES,
    Arc,
    ArcKind,
    Link,
    Memory,
    Place,
    Roles,
    Servers,
    Timed,
    Transition,
    timed_transitions,
)
from spn.core.source import Source, Span
from spn.lang.joint import TABLE
from spn.lang.source.write import decimal, format_file
from spn.lang.syntax import ast
from spn.lang.syntax.keywords import COUNT_CLAIMS
from spn.lang.syntax.parse import parse_constant

_NOWHERE = Source("net", "")
_SPAN = Span(_NOWHERE, 0, 0)
_CONDITIONS = {*nodes.COMPARISONS, *nodes.LOGICAL, nodes.UnaryOp.NOT}


def model_text(model: Model) -> str:
    """Format a model as a flat file, with its roles, measures, properties and expectations.

    Loading the text gives an equal net, except that output arcs come last. The size of the smallest
    sample behind its distributions is kept as a parameter.
    """
    net = model.net
    statements: list[ast.Statement] = [ast.UnitsNone(span=_SPAN)]
    statements += [statement for row in rows(net) for statement in _declare_row(row)]
    statements += [_link(link) for link in net.links]
    statements += [_place(p) for p in net.places]
    statements += [_transition(t) for t in net.transitions]
    statements += _roles(net.roles)
    statements += [_measure(m) for m in model.measures]
    statements += [_property(p) for p in model.properties]
    statements += [_expectation(e) for e in model.expectations if not e.where]
    file = ast.File(
        source=Source(net.name or "net", ""), statements=tuple(statements), doc=model.doc
    )
    text = _write_header(model) + format_file(file)
    recorded_steps = (int(p.value) for p in model.parameters if p.name == RECORDED_STEPS)
    sizes = (
        leaf.distribution.sample_size
        for t in timed_transitions(net)
        for leaf in leaves(t.distribution)
    )
    size = min(filter(None, (*recorded_steps, *sizes)), default=0)
    return f"{text}\n{declare_sample_size(size)}\n" if size else text


def _write_header(model: Model) -> str:
    """Return a comment with the values of the parameters and the statements that are left out."""
    lines = [] if model.unitless else ["All values and results are in seconds and bytes."]
    lines += [f"{p.name} = {p.word or p.text or decimal(p.value)}" for p in model.parameters]
    omitted = [s.span for s in model.sweeps] + [e.span for e in model.expectations if e.where]
    lines += [f"left out, since it gives parameters other values: {s.text}" for s in omitted if s]
    comment = "".join(f"// {' '.join(line.split())}\n" for line in lines)
    return f"{comment}\n" if comment else ""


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


# --- roles, measures and properties ---------------------------------------------------------------


def _roles(roles: Roles) -> Iterator[ast.Role]:
    for word in ROLES:
        targets = ("none",) if word in roles.absent else getattr(roles, word)
        if targets and word != "size":  # The size names a parameter.
            yield ast.Role(name=_name(word), targets=tuple(map(_name, targets)), span=_SPAN)


def _measure(m: Measure) -> ast.Measure:
    unit = _name("%") if m.unit == "%" else None
    return ast.Measure(
        name=_name(m.name), unit=unit, body=expression(m.body), span=_SPAN, doc=m.doc
    )


def _property(p: Property) -> ast.Property:
    if p.claim == "invariant":
        arguments = [expression(nodes.equal(*p.conditions))]
    elif p.claim in COUNT_CLAIMS:
        arguments = [expression(count) for count in p.conditions]
    else:
        arguments = [_condition(condition) for condition in p.conditions]
    return ast.Property(
        name=_name(p.name),
        claim=_name(p.claim),
        arguments=tuple(arguments),
        called=bool(arguments) and p.claim not in ("always", "invariant"),
        span=_SPAN,
        doc=p.doc,
    )


def _expectation(e: Expectation) -> ast.Expect:
    return ast.Expect(
        left=expression(e.left),
        op=nodes.BinaryOp(e.op),
        right=expression(e.right),
        tolerance=_value(e.tolerance) if e.op == "==" else None,
        absolute=e.absolute,
        span=_SPAN,
    )


def _call(function: str, argument: ast.Expr, transition: str | None = None) -> ast.Call:
    given = _name(transition) if transition else None
    return ast.Call(_name(function), (ast.Argument(argument, _SPAN, given=given),), _SPAN)


def _statistic(level: Exact | None, argument: ast.Expr, transition: str | None = None) -> ast.Call:
    """Write the quantile at a level, or else the probability of a condition or the mean."""
    is_condition = getattr(argument, "op", None) in _CONDITIONS
    mean = _call("P" if is_condition else "E", argument, transition)
    if level is None:
        return mean
    return ast.Call(_name("quantile"), (ast.Argument(_value(level), _SPAN), *mean.arguments), _SPAN)


def _long_run_measure(atom: nodes.Node) -> ast.Call:
    match atom:
        case Average():
            return _statistic(None, expression(atom.value), atom.given)
        case Quantile():
            return _statistic(atom.level, expression(atom.value), atom.given)
        case Throughput():
            return _call("throughput", _name(atom.transition))
        case Utilisation():
            return _call("utilisation", _name(atom.target))
        case Sojourn():
            return _call("sojourn", _name(atom.place))
        case Staleness():
            value = nodes.map_expression(atom.value, lambda _: _StalenessVariable())
            return _statistic(atom.quantile, expression(value))
        case Discarded():
            return _call("P", _name(DISCARDED))
    raise TypeError(f"not a marking expression or a measure: {atom!r}")


class _StalenessVariable(nodes.Atom):
    """The ``staleness`` in ``P(staleness > 3)``, which a compiled measure stores like a place."""


def _passage(atom: Passage | Delay) -> ast.Expr:
    op = None if atom.within is None else nodes.BinaryOp.LE
    bound = None if atom.within is None else _value(atom.within)
    if isinstance(atom, Delay):
        delay = ast.FromTo(_name(atom.first), _name(atom.second), span=_SPAN, op=op, bound=bound)
        return _statistic(atom.quantile, delay)
    end = _condition(atom.condition)
    if atom.reward is not None:
        return ast.TotalUntil(_long_run_measure(atom.reward), end, _SPAN)
    if atom.outcome is None:
        return _statistic(atom.quantile, ast.Until(end, span=_SPAN, op=op, bound=bound))
    match atom.condition:
        case nodes.Binary(op=nodes.BinaryOp.OR, left=first, right=second) if (
            atom.outcome == ~second
        ):
            return _call("P", ast.Before(_condition(first), _condition(second), _SPAN))
    return _call("P", ast.Before(end, _condition(atom.condition & ~atom.outcome), _SPAN))


# --- expressions ----------------------------------------------------------------------------------


def expression(node: nodes.Node) -> ast.Expr:
    """Convert a marking expression or a measure to a syntax tree."""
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
        case _StalenessVariable():
            return _name(STALENESS)
        case Passage() | Delay():
            return _passage(node)
        case Horizon():
            start = None if node.start is None else _value(node.start)
            measure = _long_run_measure(node.measure)
            return ast.Timed(
                measure=measure, start=start, end=_value(node.end), total=node.total, span=_SPAN
            )
    return _long_run_measure(node)


def _condition(node: nodes.Node) -> ast.Expr:
    """Convert to a Boolean syntax tree, comparing numeric expressions with 0."""
    if isinstance(node, nodes.Number):
        return ast.Truth(node.value != 0, _SPAN)
    if isinstance(node, nodes.Conditional):
        return ast.Conditional(
            _condition(node.test), _condition(node.then), _condition(node.otherwise), _SPAN
        )
    tree = expression(node)
    if isinstance(node, nodes.Binary | nodes.Unary) and node.op in _CONDITIONS:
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
