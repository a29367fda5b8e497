"""The writer of flat models, behind ``spn format --unroll`` and ``spn export --format spn``.

A *flat* model has no parameters, components, arrays or loops. It is written from the compiled model,
so its values are in seconds and bytes, and fitted distributions and samples are written out.
"""

from collections.abc import Iterator
from contextlib import suppress
from fractions import Fraction
from functools import partial
from itertools import pairwise
from typing import NamedTuple

from spn.core.distributions.arithmetic import Maximum, Total
from spn.core.distributions.base import Distribution
from spn.core.distributions.capped import Capped
from spn.core.distributions.factory import build_distribution
from spn.core.distributions.families import (
    FAMILIES,
    Deterministic,
    Empirical,
    Gamma,
    Lognormal,
    Mixture,
    Scaled,
    Shifted,
)
from spn.core.distributions.histogram import Histogram
from spn.core.distributions.joint import SharedDraw
from spn.core.distributions.leaves import leaves
from spn.core.distributions.phases import Phases
from spn.core.errors import ModelError, make_error
from spn.core.expr import nodes
from spn.core.expr.dimensions import DATA, NUMBER, TIME, Dimension, base_unit
from spn.core.expr.nodes import ONE, Exact
from spn.core.expr.units import TIME_WORDS, UNITS
from spn.core.grouping import group_pairs
from spn.core.immutable import immutable
from spn.core.measure import (
    DISCARDED,
    AppliedShare,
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
from spn.core.net.joint import column_uses, rows
from spn.core.net.model import (
    ROLES,
    Arc,
    ArcKind,
    Immediate,
    Link,
    Memory,
    Net,
    Place,
    Roles,
    Servers,
    Timed,
    Transition,
    list_fates,
    timed_transitions,
    transition_index,
)
from spn.core.source import Source, Span
from spn.lang.joint import TABLE
from spn.lang.source.dimensions import Quantity, infer_dimension, restore_units
from spn.lang.source.write import decimal, format_file, write
from spn.lang.syntax import ast
from spn.lang.syntax.keywords import COUNT_CLAIMS
from spn.lang.syntax.parse import parse_constant
from spn.routes.gradients.flow import find_question

_NOWHERE = Source("net", "")
_SPAN = Span(_NOWHERE, 0, 0)
_CONDITIONS = {*nodes.COMPARISONS, *nodes.LOGICAL, nodes.UnaryOp.NOT}


class _Units(NamedTuple):
    time: Dimension
    data: Dimension


_BASE_UNITS = _Units(TIME, DATA)


def model_text(model: Model) -> str:
    """Format a model as a flat file, with its roles, measures, properties and expectations.

    Loading the text gives an equal net, except that output arcs come last. The size of the smallest
    sample behind its distributions is kept as a parameter.
    """
    _check_inherited_roles(model)
    net = model.net.unfold()
    statements: list[ast.Statement] = []
    units = _BASE_UNITS
    if (
        model.unitless or model.text_definition is None
    ):  # A net from Python has no checked dimensions.
        units = _Units(NUMBER, NUMBER)
        statements.append(ast.UnitsNone(span=_SPAN))
    statements += _declare_rows(net, units)
    statements += [_link(link, units) for link in net.links]
    statements += [_place(p) for p in net.places]
    statements += [_transition(t, net, units) for t in net.transitions]
    statements += _roles(net.roles)
    statements += _acceptances(net)
    statements += [_measure(m, units) for m in model.measures]
    statements += [_property(p) for p in model.properties]
    statements += [_expectation(e, units) for e in model.expectations if not e.where]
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


def _check_inherited_roles(model: Model) -> None:
    """Raise ModelError if a flat file would answer an open question, by stating a default role."""
    net = model.net.compact
    if not (net.roles.inherited and net.roles.gradient) or model.has_bundled_net:
        return
    question = find_question(net)
    if question and (role := question.answers[0].word) in net.roles.inherited & {"read", "update"}:
        message = f"a flat file would state the inherited role {role}, but {question.doubt}"
        raise make_error(ModelError, "E0851", message, help="add the line that `spn check` offers")


def _write_header(model: Model) -> str:
    """Return a comment with the values of the parameters and the statements that are left out."""
    lines = [f"{p.name} = {p.word or p.text or decimal(p.value)}" for p in model.parameters]
    omitted = [s.span for s in model.sweeps] + [e.span for e in model.expectations if e.where]
    lines += [f"left out, since it gives parameters other values: {s.text}" for s in omitted if s]
    comment = "".join(f"// {' '.join(line.split())}\n" for line in lines)
    return f"{comment}\n" if comment else ""


def _name(text: str) -> ast.Name:
    return ast.Name(text, _SPAN)


def _value(value: Exact, dimension: Dimension = NUMBER) -> ast.Expr:
    return ast.Value(value, dimension, _SPAN)


def _parse(text: str) -> ast.Expr:
    return parse_constant(Source("net", text))


def _declare_rows(net: Net, units: _Units) -> Iterator[ast.Dist]:
    """Declare each joint table, and each shared draw with a name for each of its uses."""
    unit_of = {(c.row, c.column): _get_work_unit(t, units) for t, c in column_uses(net)}
    for row in rows(net):
        first = row.columns[0]
        if isinstance(first, SharedDraw):
            marginal = distribution_text(first.marginal, unit_of[row.name, first.column])
            definitions = {row.name: _parse(f"shared({marginal})")}
            definitions |= {f"{c.row} {c.column}": _name(row.name) for c in row.columns}
        else:
            columns = []
            for c in row.columns:
                values = tuple(_value(x, unit_of[row.name, c.column]) for x in c.values)
                columns.append(ast.Argument(ast.ListOf(values, _SPAN), _SPAN, name=_name(c.column)))
            definitions = {row.name: ast.Call(_name(TABLE), tuple(columns), _SPAN)}
        for name, definition in definitions.items():
            yield ast.Dist(name=_name(name), distribution=definition, span=_SPAN)


def _link(link: Link, units: _Units) -> ast.Link:
    rate = _value(link.capacity, units.data / units.time)
    capacity = ast.Argument(rate, _SPAN, name=_name("capacity"))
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


def _transition(t: Transition, net: Net, units: _Units) -> ast.Transition:
    distribution: ast.Expr | None = None
    over: tuple[ast.Name, ...] = ()
    clauses = _common(t)
    if isinstance(t, Timed) and t.timer not in ("", t.name):
        distribution = ast.ClockOf(_name(t.timer), _SPAN)
        clauses += _of_arm(t, net.transitions[transition_index(net)[t.timer]], clauses)
    elif isinstance(t, Timed):
        distribution = _parse(distribution_text(t.distribution, _get_work_unit(t, units)))
        clauses += _of_timed(t, units)
        over = tuple(map(_name, t.transfer.links if t.transfer else ()))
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
    if t.weight != ONE or (isinstance(t, Immediate) and t.states_weight):
        clauses.append(_clause("weight", expression(t.weight)))
    if t.resets:
        clauses.append(_clause("resets", names=t.resets))
    clauses += (_clause(fate.value, names=tuple(places)) for fate, places in list_fates(t).items())
    return clauses


def _of_arm(t: Timed, owner: Transition, written: list[ast.Clause]) -> list[ast.Clause]:
    """Return the further clauses without which an arm would take the values of its `owner`."""
    assert isinstance(owner, Timed)
    clauses = [] if t.speed == owner.speed == ONE else [_clause("speed", expression(t.speed))]
    words = {clause.word for clause in written}
    for word, is_default in (("priority", owner.priority == 1), ("weight", owner.weight == ONE)):
        if not (is_default or word in words):
            clauses.append(_clause(word, _value(ONE.value)))
    return clauses


def _of_timed(t: Timed, units: _Units) -> list[ast.Clause]:
    is_default = t.servers == "inf" if t.transfer else t.has_default_servers
    clauses = [] if is_default else [_servers(t.servers)]
    if t.states_memory or t.memory is not Memory.RESTART:
        clauses.append(_clause("memory", names=(t.memory.value, *t.kept_in)))
    clauses += [
        _clause(word, expression(x))
        for word, x in (("speed", t.speed), ("scaled", t.scale))
        if x != ONE
    ]
    if t.transfer is not None:
        if t.transfer.share != ONE:
            clauses.append(_clause("share", expression(t.transfer.share)))
        if t.transfer.cap is not None:
            clauses.append(_clause("cap", _value(t.transfer.cap, units.data / units.time)))
        if t.transfer.latency:
            clauses.append(_clause("latency", _value(t.transfer.latency, units.time)))
    return clauses


def _servers(servers: Servers) -> ast.Clause:
    return _clause("servers", None if servers == "inf" else _value(nodes.exact(servers)))


# --- roles, measures and properties ---------------------------------------------------------------


def _acceptances(net: Net) -> Iterator[ast.Accept]:
    accepted = group_pairs((x.code, node) for x in net.acceptances for node in x.nodes)
    for code, targets in accepted.items():
        yield ast.Accept(code=_name(code), targets=tuple(map(_name, targets)), span=_SPAN)


def _roles(roles: Roles) -> Iterator[ast.Role]:
    for word in ROLES:
        targets = ("none",) if word in roles.absent else getattr(roles, word)
        if targets and word != "size":  # The size names a parameter.
            yield ast.Role(name=_name(word), targets=tuple(map(_name, targets)), span=_SPAN)


def _measure(m: Measure, units: _Units) -> ast.Measure:
    unit: ast.Expr | None = None
    if m.unit == "%":
        unit = _name("%")
    elif units is _BASE_UNITS and m.unit_factor != 1:
        unit = _parse(m.unit)
    # Other tools allow a measure to have the name of a unit, such as B.
    name = f"{m.name}_" if m.name in UNITS.keys() - TIME_WORDS.keys() else m.name
    body = _measured(m.body, m.dimension, units)
    return ast.Measure(name=_name(name), unit=unit, body=body, span=_SPAN, doc=m.doc)


def _measured(body: nodes.Node, dimension: Dimension, units: _Units) -> ast.Expr:
    if units is _BASE_UNITS:
        body = restore_units(body, dimension)
    return expression(body, units.time)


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


def _expectation(e: Expectation, units: _Units) -> ast.Expect:
    dimension = infer_dimension(e.left, e.right) if units is _BASE_UNITS else NUMBER
    tolerance = _value(e.tolerance, dimension if e.absolute else NUMBER)
    return ast.Expect(
        left=_measured(e.left, dimension, units),
        op=nodes.BinaryOp(e.op),
        right=_measured(e.right, dimension, units),
        tolerance=tolerance if e.op == "==" else None,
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
            value = nodes.map_expression(atom.value, lambda x: _GradientVariable(x.place))
            return _statistic(atom.quantile, expression(value), atom.given)
        case Discarded():
            return _call("P", _name(DISCARDED), atom.given)
        case AppliedShare():
            return _call("applied_share", _name(atom.given))
    raise TypeError(f"not a marking expression or a measure: {atom!r}")


@immutable()
class _GradientVariable(nodes.Atom):
    """The ``staleness`` in ``P(staleness > 3)``, which a compiled measure stores like a place."""

    name: str


def _passage(atom: Passage | Delay, time: Dimension) -> ast.Expr:
    op = None if atom.within is None else nodes.BinaryOp.LE
    bound = None if atom.within is None else _value(atom.within, time)
    if isinstance(atom, Delay):
        starts, ends, given = (
            tuple(map(_name, names)) for names in (atom.starts, atom.ends, atom.list_given())
        )
        delay = ast.FromTo(starts, ends, op, bound, _SPAN, atom.is_longest, given)
        call = (
            _call("sojourn", _name(atom.place)) if atom.place else _statistic(atom.quantile, delay)
        )
        if atom.window is None:
            return call
        begin, finish = (_value(x, time) for x in atom.window)
        return ast.Timed(call, begin, finish, False, _SPAN)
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


def expression(node: nodes.Node, time: Dimension = NUMBER) -> ast.Expr:
    """Convert a marking expression or a measure, whose horizons get the dimension `time`."""
    match node:
        case nodes.Number(value=value):
            return _value(value)
        case Quantity():
            return _value(node.value, node.dimension)
        case nodes.Tokens(place=place):
            return ast.Marking(_name(place), _SPAN)
        case nodes.Unary(op=nodes.UnaryOp.NOT, operand=x):
            return ast.Unary(nodes.UnaryOp.NOT, _condition(x, time), _SPAN)
        case nodes.Unary(op=op, operand=x):
            return ast.Unary(op, expression(x, time), _SPAN)
        case nodes.Binary(op=op, left=a, right=b) if op in nodes.LOGICAL:
            return ast.Binary(op, _condition(a, time), _condition(b, time), _SPAN)
        case nodes.Binary(op=op, left=a, right=b):
            return ast.Binary(op, expression(a, time), expression(b, time), _SPAN)
        case nodes.Conditional(test=c, then=a, otherwise=b):
            return ast.Conditional(
                _condition(c, time), expression(a, time), expression(b, time), _SPAN
            )
        case nodes.Call(function=f, arguments=arguments):
            return ast.Call(
                _name(f.value),
                tuple(ast.Argument(expression(a, time), _SPAN) for a in arguments),
                _SPAN,
            )
        case _GradientVariable():
            return _name(node.name)
        case Passage() | Delay():
            return _passage(node, time)
        case Horizon():
            start = None if node.start is None else _value(node.start, time)
            measure = _long_run_measure(node.measure)
            return ast.Timed(
                measure=measure,
                start=start,
                end=_value(node.end, time),
                total=node.total,
                span=_SPAN,
            )
    return _long_run_measure(node)


def _condition(node: nodes.Node, time: Dimension = NUMBER) -> ast.Expr:
    """Convert to a Boolean syntax tree, comparing numeric expressions with 0."""
    if isinstance(node, nodes.Number | Quantity):
        return ast.Truth(node.value != 0, _SPAN)
    if isinstance(node, nodes.Conditional):
        return ast.Conditional(
            _condition(node.test, time),
            _condition(node.then, time),
            _condition(node.otherwise, time),
            _SPAN,
        )
    tree = expression(node, time)
    if isinstance(node, nodes.Binary | nodes.Unary) and node.op in _CONDITIONS:
        return tree
    return ast.Binary(nodes.BinaryOp.NE, tree, _value(nodes.exact(0)), _SPAN)


# --- distributions --------------------------------------------------------------------------------


def _get_work_unit(t: Timed, units: _Units) -> Dimension:
    return units.data if t.transfer else units.time


def distribution_text(d: Distribution, unit: Dimension) -> str:  # noqa: PLR0912 (a case per family)
    """Format a distribution of times, bytes or plain numbers, so that it parses back exactly."""

    def amount(value: Exact) -> str:
        return write(_value(value, unit))

    inner = partial(distribution_text, unit=unit)
    match d:
        case Gamma() | Lognormal() if moments := _find_round_moments(d):
            return f"{d.family}(mean = {amount(moments['mean'])}, cv = {decimal(moments['cv'])})"
        case Gamma():
            return f"gamma(shape = {d.shape!r}, scale = {d.scale!r} {base_unit(unit)})"
        case Lognormal():
            return f"lognormal(mu = {d.mu!r}, sigma = {d.sigma!r})"
        case Deterministic():
            return f"det({amount(d.value)})"
        case Empirical():
            values = ", ".join(map(amount, d.values))
            if len(set(d.weights)) == 1:
                return f"empirical([{values}])"
            return f"empirical([{values}], weights = [{', '.join(map(decimal, d.weights))}])"
        case Capped():  # before Mixture, which is its base
            return f"min({inner(d.whole)}, {amount(d.cap)})"
        case Mixture():
            return f"mix({', '.join(f'{decimal(p)}: {inner(part)}' for p, part in d.parts)})"
        case Phases():
            return inner(d.total)
        case Histogram():
            bins = zip(d.masses.tolist(), pairwise(d.edges.tolist()), strict=True)
            parts = (f"{p!r}: uniform({amount(a)}, {amount(b)})" for p, (a, b) in bins if p)
            return f"mix({', '.join(parts)})"
        case Scaled():
            return f"scale({inner(d.distribution)}, {decimal(d.by)})"
        case Shifted():
            return f"shift({inner(d.distribution)}, {amount(d.by)})"
        case Maximum(terms=[(n, part)]):
            return f"maximum({inner(part)}, {n})"
        case Total():
            return f"total({', '.join(f'{n}: {inner(part)}' for n, part in d.terms)})"
        case SharedDraw():
            return f"`{d.row} {d.column}`"
    return d.literal(base_unit(unit))


def _find_round_moments(d: Distribution) -> dict[str, Fraction] | None:
    """Return the mean and the cv as the user probably wrote them, if they give exactly `d`."""
    with suppress(ValueError):  # The variance may overflow.
        moments = {"mean": Fraction(f"{d.mean():.12g}"), "cv": Fraction(f"{d.cv():.12g}")}
        if build_distribution(FAMILIES[d.family], moments) == d:
            return moments
    return None
