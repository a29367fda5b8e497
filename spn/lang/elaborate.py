"""Elaboration of a syntax tree into a model: checking, expansion and evaluation.

Errors from all passes are raised together. A statement that depends on an invalid value is skipped,
because the cause has already been reported.
"""

from __future__ import annotations

import gc
import math
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from difflib import get_close_matches
from fractions import Fraction
from typing import Self

from spn.core.distributions.base import Distribution
from spn.core.distributions.families import Deterministic, Exponential
from spn.core.errors import Diagnostic, ModelError, Severity
from spn.core.expr.dimensions import NUMBER, Dimension, base_unit
from spn.core.expr.nodes import ONE, Binary, BinaryOp, Exact, Node, Number
from spn.core.measure import (
    Delay,
    Expectation,
    Horizon,
    Measure,
    Passage,
    Quantile,
    Sojourn,
    Utilisation,
    atoms,
)
from spn.core.model import RECORDED_STEPS, Model, Parameter, Property, Sweep
from spn.core.net.check import check as check_net
from spn.core.net.enabling import whenever_enabled
from spn.core.net.model import (
    INFINITE,
    Arc,
    ArcKind,
    Immediate,
    Link,
    Memory,
    Net,
    Order,
    Place,
    Servers,
    Timed,
    Transfer,
    Transition,
)
from spn.core.resources import is_bundled
from spn.core.source import Span
from spn.lang import ast, parameters
from spn.lang.check import display_unit, kind_of
from spn.lang.compose import Composition, kind_of_formal, sort_components
from spn.lang.distributions import Distributions, Resolver
from spn.lang.expand import Expander, ModelTooLargeError
from spn.lang.include import Reader, resolve_includes
from spn.lang.infer import Type
from spn.lang.keywords import TRANSFER_ONLY, quoted
from spn.lang.libraries import Libraries, transitive_imports
from spn.lang.lower import EvaluationError, Values, constant, limit_precision, lower_and_fold
from spn.lang.overrides import Setting, Settings, apply
from spn.lang.scope import Kind, Module, Report, Scope
from spn.lang.studies import SweepEvaluator, check_query
from spn.structural.lint import SourceHints, lint_net

MAX_TOKENS = 2**53
MAX_NODES = 200_000  # per measure, after inlining other measures
MAX_DEPTH = 150
IDENTIFIER = re.compile(r"[^\W\d]\w*")
# A comment that is an arithmetic expression, after a statement.
DIVISION = re.compile(r"\)* *(// ?(\(*\w+\)*(?: *(?:[-+*]|//) *\(*\w+\)*)*)) *\r?$", re.MULTILINE)


def elaborate(
    file: ast.File,
    *,
    name: str,
    given: Mapping[str, Setting],
    resolver: Resolver,
    reader: Reader | None = None,
) -> Model:
    """Build the model that a file defines.

    Parameters
    ----------
    file : ast.File
        The parsed file.
    name : str
        Name of the model.
    given : mapping
        Overrides for parameters and distributions. Numbers are in base units.
    resolver : Resolver
        Loads the data files that distributions refer to.
    reader : Reader, optional
        Loads imported files.

    Returns
    -------
    Model

    Raises
    ------
    ModelError
        With one diagnostic for each problem.
    """
    settings = apply(resolve_includes(file, reader), given)
    collecting = gc.isenabled()
    gc.disable()  # A large model is millions of live objects, which each collection would visit.
    try:
        return _Elaboration(settings, resolver, reader).run().model(name)
    finally:
        if collecting:
            gc.enable()


def flat(
    file: ast.File,
    *,
    name: str,
    given: Mapping[str, Setting],
    resolver: Resolver,
    reader: Reader | None = None,
) -> tuple[list[ast.Statement], Model]:
    """Elaborate a file and return its expanded statements together with the model."""
    work = _RecordingElaboration(apply(resolve_includes(file, reader), given), resolver, reader)
    work.run()
    return work.expanded, work.model(name)


class _Elaboration:
    """The state of one elaboration, with values in base units."""

    def __init__(self, settings: Settings, resolver: Resolver, reader: Reader | None) -> None:
        self.file = settings.file
        self.given = settings.numbers
        self.distribution_overrides = settings.distributions
        self.report = Report()
        self.home = Libraries(reader, self.report).home(self.file)
        self.scope: Scope = self.home.scope
        self.checker = Composition(self.scope, self.report)
        self.values = Values()
        self.expansion = Expander(self.values, self.report)
        self.distributions = Distributions(self.values, self.report, resolver)
        self.parameters: list[Parameter] = []
        self.places: list[Place] = []
        self.links: list[Link] = []
        self.transitions: list[Transition] = []
        self.measures: list[Measure] = []
        self.expectations: list[Expectation] = []
        self.properties: list[Property] = []
        self.restricted: dict[str, str] = {}  # property -> the transition after its `|`
        # Replicas share expressions. Each is kept so that no other gets its id.
        self.lowered: dict[int, tuple[ast.Expr, Node]] = {}
        self.sweeps: list[Sweep] = []
        self.sizes: dict[str, tuple[int, int]] = {}
        self.explicit_servers: set[str] = set()  # transitions with an explicit server count
        self.has_skipped = False  # a statement, which an error must explain
        self.varying: set[str] = set()  # places whose initial tokens are computed

    def run(self) -> Self:
        """Check all statements in dependency order, then expand and evaluate them."""
        for library in transitive_imports(self.home):
            self.library(library)
        valid = self.check(self.checker, self.home)
        for p in self.file.statements:
            if isinstance(p, ast.Require) and id(p) in valid:
                try:
                    self.expansion.require(p, self.home)
                except (EvaluationError, ModelTooLargeError):
                    raise ModelError(
                        *self.report.errors
                    ) from None  # later errors would follow from it
            if isinstance(p, ast.Param):
                self.home.numbers[p.name.text] = None
                if id(p) in valid:
                    with suppress(EvaluationError, ModelTooLargeError):
                        if p.index or p.derived:
                            self.expansion.define(p, self.home, self.dimension(p))
                        else:
                            self.statement(self.expansion.param(p, self.home))
        self.home.numbers.update(self.values.constants)
        dimensions = {
            name: kind.dimension for name, kind in self.checker.types.items() if kind is not None
        }
        self.home.numbers.update(
            {n: (v, dimensions.get(n, NUMBER)) for n, v in self.values.numbers.items()}
        )
        statements = [s for s in self.file.statements if id(s) in valid]
        self.expansion.complete = not self.report.errors
        try:
            for statement in self.expansion.statements(statements, self.home):
                self.statement(statement)
        except ModelTooLargeError:
            self.expansion.complete = False
        self.report.instance = ""
        if (self.has_skipped or not self.expansion.complete) and not self.report.errors:
            raise RuntimeError("a statement could not be evaluated, but no error was reported")
        return self

    def check(self, checker: Composition, home: Module) -> set[int]:
        """Check a file and return the ids of its valid statements."""
        components = [c.statement for c in sort_components(home, self.report)]
        statements = home.file.statements
        params = [s for s in statements if isinstance(s, ast.Param)]
        dists = [s for s in statements if isinstance(s, ast.Dist)]
        others = [s for s in statements if not isinstance(s, ast.Param | ast.Dist | ast.Component)]
        return {id(s) for s in [*params, *dists, *components, *others] if checker.statement(s)}

    def library(self, home: Module) -> None:
        """Check the parameters and components of an import, using its default values."""
        checker = Composition(home.scope, self.report)
        params = [s for s in home.file.statements if isinstance(s, ast.Param)]
        expander = Expander(Values(constants=home.numbers), self.report)
        for p in params:
            home.numbers[p.name.text] = None
            if checker.statement(p):
                with suppress(EvaluationError, ModelTooLargeError):
                    expander.define(p, home, self.dimension(p))
        for component in sort_components(home, self.report):
            checker.statement(component.statement)

    def statement(self, statement: ast.Statement) -> None:
        """Compute a statement that passed its checks."""
        try:
            match statement:  # the most frequent first
                case ast.Places():
                    for item in statement.items:
                        self.place(item, statement.doc)
                case ast.Transition():
                    (self.immediate if statement.distribution is None else self.timed)(statement)
                case ast.Param():
                    self.param(statement)
                case ast.Dist(name=name, distribution=distribution):
                    self.distributions.declare(
                        name.text,
                        distribution,
                        self.distribution_overrides.get(self.declared_name(name)),
                    )
                case ast.Link():
                    self.link(statement)
                case ast.Measure():
                    self.measure(statement)
                case ast.Expect():
                    self.expect(statement)
                case ast.Property():
                    self.property(statement)
                case ast.Sweep():
                    self.sweep(statement)
        except EvaluationError:
            self.has_skipped = True

    def declared_name(self, name: ast.Name) -> str:
        """Return the name of the array that a flat name belongs to, or else the name itself."""
        return name.text if name.text in self.scope.values else re.sub(r"\[[^.]*\]$", "", name.text)

    # --- values

    def number(self, node: ast.Expr, what: str) -> Exact:
        if isinstance(tree := self.expression(node, what), Number):
            return limit_precision(tree.value)
        return constant(node, self.values, self.report, what)

    def expression(self, node: ast.Expr, what: str) -> Node:
        if id(node) not in self.lowered:
            self.lowered[id(node)] = node, lower_and_fold(node, self.values, self.report, what)
        return self.lowered[id(node)][1]

    def positive(self, node: ast.Expr, what: str, *, zero: bool = False) -> Exact:
        value = self.number(node, what)
        if value < 0 or (value == 0 and not zero):
            self.report.error(
                "E0404",
                f"{what} is {float(value):g}; it must "
                f"{'not be negative' if zero else 'be positive'}",
                node.span,
            )
            raise EvaluationError
        return value

    def integer(self, node: ast.Expr, what: str, *, least: int | None = None) -> int:
        value = self.number(node, what)
        integral = value == (rounded := math.floor(value))
        if not integral or abs(rounded) > MAX_TOKENS:
            problem = "is out of range" if integral else "is not an integer"
            self.report.error("E0402", f"{what} {problem}: {float(value):g}", node.span)
            raise EvaluationError
        if least is not None and rounded < least:
            self.report.error(
                "E0402", f"{what} is {int(value)}; it must be at least {least}", node.span
            )
            raise EvaluationError
        return rounded

    # --- statements

    def dimension(self, p: ast.Param) -> Dimension:
        return self.checker.dimension((kind_of(p.type) or Type()).dimension)

    def param(self, p: ast.Param) -> None:
        d = parameters.evaluate_declaration(p, self.values, self.report, self.dimension(p))
        parameter = parameters.bind_value(
            d, p, self.given.get(d.name), self.report, self.scope.unitless
        )
        self.values.numbers[d.name] = parameter.value
        if d.kind == "count":
            self.values.counts.add(d.name)
        self.parameters.append(parameter)

    def link(self, statement: ast.Link) -> None:
        name = statement.name.text
        capacity = self.positive(
            statement.arguments[0].value, f"the capacity of link {quoted(name)}"
        )
        self.links.append(
            Link(name=name, capacity=capacity, doc=statement.doc, span=statement.span)
        )

    def place(self, place: ast.Place, doc: str) -> None:
        name = quoted(place.name.text) if place.initial or place.capacity else ""
        initial = (
            self.integer(place.initial, f"the initial marking of {name}", least=0)
            if place.initial is not None
            else 0
        )
        capacity = (
            self.integer(place.capacity, f"the capacity of {name}", least=1)
            if place.capacity is not None
            else None
        )
        if place.initial is not None and not isinstance(place.initial, ast.Number):
            self.varying.add(place.name.text)
        self.places.append(
            Place(
                name=place.name.text,
                initial=initial,
                capacity=capacity,
                order=Order(place.order.text) if place.order else None,
                doc=doc,
                span=place.span,
            )
        )

    def measure(self, m: ast.Measure) -> None:
        body = self.result(m.body, f"measure {quoted(m.name.text)}")
        self.sizes[m.name.text] = self.extent(m.body)
        self.values.bodies[m.name.text] = body
        unit = display_unit(m.unit) if m.unit is not None else None
        kind = self.checker.types.get(self.declared_name(m.name))
        dimension = kind.dimension if kind is not None else NUMBER
        base = "" if self.scope.unitless else base_unit(dimension)
        self.measures.append(
            Measure(
                name=m.name.text,
                body=body,
                dimension=dimension,
                unit="".join(m.unit.span.text.split()) if m.unit is not None else base,
                unit_factor=unit[1] if unit is not None else Fraction(1),
                doc=m.doc,
                span=m.span,
            )
        )

    def expect(self, e: ast.Expect) -> None:
        left, right = (self.result(side, "an expectation") for side in (e.left, e.right))
        tolerance: Exact = Fraction(0)
        if e.tolerance is not None:
            tolerance = self.number(e.tolerance, "a tolerance")
            self.tolerance(e, tolerance, right)
        named = next(
            (m for m in self.measures if isinstance(e.left, ast.Name) and m.name == e.left.text),
            None,
        )
        self.expectations.append(
            Expectation(
                left=left,
                op=str(e.op),
                right=right,
                tolerance=tolerance,
                absolute=e.absolute,
                where=tuple(self.study().settings(e.where, self.values).items()),
                unit=named.unit if named is not None else "",
                unit_factor=named.unit_factor if named is not None else Fraction(1),
                span=e.span,
            )
        )

    def sweep(self, s: ast.Sweep) -> None:
        self.sweeps.append(
            Sweep(
                names=tuple(a.name.text for a in s.axes),
                points=self.study().points(s, self.values),
                doc=s.doc,
                span=s.span,
            )
        )

    def study(self) -> SweepEvaluator:
        return SweepEvaluator(
            self.home,
            {p.name: p for p in self.parameters},
            self.report,
        )

    def property(self, p: ast.Property) -> None:
        what = f"property {quoted(p.name.text)}"
        if p.given:
            self.restricted[p.name.text] = p.given.text
        parts = p.arguments
        if p.claim.text == "invariant" and isinstance(parts[0], ast.Binary):
            parts = (parts[0].left, parts[0].right)
        conditions = tuple(self.expression(part, what) for part in parts)
        text = " ".join(p.span.text.split()).partition(":")[2].strip()
        self.properties.append(
            Property(
                name=p.name.text,
                claim=p.claim.text,
                conditions=conditions,
                text=text,
                doc=p.doc,
                span=p.span,
            )
        )

    def tolerance(self, e: ast.Expect, tolerance: Exact, right: Node) -> None:
        """Reject a negative tolerance, or a relative one around 0.

        The latter is allowed if parameters are overridden, so that the model remains usable.
        """
        assert e.tolerance is not None
        if tolerance < 0:
            self.report.error("E0414", "a tolerance must be non-negative", e.tolerance.span)
        elif (
            isinstance(right, Number)
            and right.value == 0
            and not e.absolute
            and not any(p.given for p in self.parameters)
        ):
            help = "give an absolute tolerance: within abs …"
            self.report.error(
                "E0414",
                "a relative tolerance cannot be used with an expected value of 0",
                e.tolerance.span,
                help=help,
            )

    def result(self, node: ast.Expr, what: str) -> Node:
        """Lower the body of a measure, unless inlining makes it too large."""
        nodes, depth = self.extent(node)
        if nodes > MAX_NODES or depth > MAX_DEPTH:
            self.report.error(
                "E0409", f"{what} is too large once the measures it uses are written out", node.span
            )
            raise EvaluationError
        return self.expression(node, what)

    def extent(self, node: ast.Expr) -> tuple[int, int]:
        """Return the node count and depth of an expression after inlining measures."""
        if isinstance(node, ast.Name):
            return self.sizes.get(node.text, (1, 1))
        below = [self.extent(c) for c in ast.children(node)]
        return 1 + sum(n for n, _ in below), 1 + max((d for _, d in below), default=0)

    # --- transitions

    def immediate(self, t: ast.Transition) -> None:
        clauses = {c.word: c for c in t.clauses}
        self.transitions.append(
            Immediate(
                name=t.name.text,
                arcs=self.arcs(t),
                guard=self.guard(t, clauses),
                priority=self.priority(t, clauses),
                weight=self.factor(t, clauses, "weight"),
                resets=_resets(clauses),
                doc=t.doc,
                span=t.span,
            )
        )

    def timed(self, t: ast.Transition) -> None:
        assert t.distribution is not None
        clauses = {c.word: c for c in t.clauses}
        distribution, speed = self.distribution(t.distribution, t, self.factor(t, clauses, "speed"))
        if (scale := self.factor(t, clauses, "scaled")) == Number(Fraction(0)):
            distribution = Deterministic(value=Fraction(0))
            scale = ONE
        self.transitions.append(
            Timed(
                name=t.name.text,
                distribution=distribution,
                arcs=self.arcs(t),
                guard=self.guard(t, clauses),
                servers=self.servers(t, clauses),
                memory=Memory(clauses["memory"].names[0].text)
                if "memory" in clauses
                else Memory.RESTART,
                speed=speed,
                scale=scale,
                transfer=self.transfer(t, clauses) if t.over else None,
                priority=self.priority(t, clauses),
                weight=self.factor(t, clauses, "weight"),
                resets=_resets(clauses),
                doc=t.doc,
                span=t.span,
                distribution_span=t.distribution.span,
            )
        )

    def distribution(
        self, node: ast.Expr, t: ast.Transition, speed: Node
    ) -> tuple[Distribution, Node]:
        """Return the distribution and speed, moving a marking-dependent rate into the speed."""
        what = quoted(t.name.text)
        rate = self.distributions.rate(node, what)
        if rate is None:
            distribution = self.distributions.build(node, f"the distribution of {what}")
            return self.distributions.count_use(distribution), speed
        return Exponential(rate=1.0), rate if speed == ONE else Binary(
            BinaryOp.MUL, rate, speed, span=node.span
        )

    def arcs(self, t: ast.Transition) -> tuple[Arc, ...]:
        return tuple(
            Arc(kind=a.kind, place=a.place.text, multiplicity=self.multiplicity(a, t), span=a.span)
            for a in t.arcs
        )

    def multiplicity(self, arc: ast.ArcItem, t: ast.Transition) -> Node:
        if not arc.factors:
            return ONE
        product = arc.factors[0]
        for factor in arc.factors[1:]:
            product = ast.Binary(BinaryOp.MUL, product, factor, product.span.to(factor.span))
        return self.expression(product, f"a multiplicity of {quoted(t.name.text)}")

    def guard(self, t: ast.Transition, clauses: Clauses) -> Node | None:
        return (
            self.expression(_value(clauses["when"]), f"the guard of {quoted(t.name.text)}")
            if "when" in clauses
            else None
        )

    def factor(self, t: ast.Transition, clauses: Clauses, word: str) -> Node:
        """Return the expression of a clause, which defaults to 1."""
        return (
            self.expression(_value(clauses[word]), f"`{word}` of {quoted(t.name.text)}")
            if word in clauses
            else ONE
        )

    def priority(self, t: ast.Transition, clauses: Clauses) -> int:
        return (
            self.integer(
                _value(clauses["priority"]), f"the priority of {quoted(t.name.text)}", least=1
            )
            if "priority" in clauses
            else 1
        )

    def servers(self, t: ast.Transition, clauses: Clauses) -> Servers:
        clause = clauses.get("servers")
        if clause is None:
            return INFINITE if t.over else 1
        self.explicit_servers.add(t.name.text)
        if isinstance(clause.value, ast.Number) and clause.value.value == 1:
            return 1
        return (
            INFINITE
            if clause.value is None
            else self.integer(
                clause.value, f"the number of servers of {quoted(t.name.text)}", least=1
            )
        )

    def transfer(self, t: ast.Transition, clauses: Clauses) -> Transfer:
        spans = [name.span for name in t.over] + [
            clauses[w].span for w in TRANSFER_ONLY if w in clauses
        ]
        name = quoted(t.name.text)
        return Transfer(
            links=tuple(link.text for link in t.over),
            share=self.factor(t, clauses, "share"),
            cap=self.positive(_value(clauses["cap"]), f"the cap of {name}")
            if "cap" in clauses
            else None,
            latency=self.positive(_value(clauses["latency"]), f"the latency of {name}", zero=True)
            if "latency" in clauses
            else Fraction(0),
            span=Span(t.span.source, min(s.start for s in spans), max(s.end for s in spans)),
        )

    # --- the model

    def model(self, name: str) -> Model:
        """Return the model, or raise ModelError with all collected errors."""
        net = Net(
            name=name,
            places=tuple(self.places),
            links=tuple(self.links),
            transitions=tuple(self.transitions),
            replicas=self.expansion.replicas() if self.expansion.complete else (),
            instances=tuple(self.expansion.instances) if self.expansion.complete else (),
        )
        self.report.errors.extend(
            deduplicate(d for d in check_net(net) if d.code.startswith("E04"))
        )
        self.atoms(net)
        if self.report.errors:
            raise ModelError(*sorted(self.report.errors, key=self.position))
        return Model(
            name=name,
            net=net,
            parameters=tuple(self.parameters),
            measures=tuple(self.measures),
            expectations=tuple(self.expectations),
            properties=tuple(
                replace(
                    p, conditions=(whenever_enabled(p.conditions[0], self.restricted[p.name], net),)
                )
                if p.name in self.restricted
                else p
                for p in self.properties
            ),
            sweeps=tuple(self.sweeps),
            unitless=self.scope.unitless,
            doc=self.file.doc,
            fits=tuple(dict.fromkeys(self.distributions.fits)),
            warnings=(
                *deduplicate(warnings(self.file, self.scope, net)),
                *deduplicate(
                    lint_net(net, SourceHints(servers=self.explicit_servers, varying=self.varying))
                ),
                *deduplicate(self.distributions.warnings),
            ),
            source=self.file.source,
        )

    def position(self, d: Diagnostic) -> tuple[bool, int]:
        """Return a sort key that lists diagnostics in source order, with imports last."""
        inside = (
            d.span is None
            or d.span.source is self.file.source
            or d.span.source.name.startswith("<")
        )
        return not inside, d.span.start if d.span else -1

    def atoms(self, net: Net) -> None:
        """Check that each measure atom is defined for the net."""
        bodies = [m.body for m in self.measures] + [
            side for e in self.expectations for side in (e.left, e.right)
        ]
        for atom in dict.fromkeys(a for body in bodies for a in atoms(body)):
            match atom:
                case Utilisation(target=target, span=span):
                    self.utilisation(target, span, net)
                case Sojourn(place=place, span=span):
                    self.sojourn(place, span, net)
                case Horizon() | Passage() | Delay() | Quantile():
                    check_query(atom, self.report)

    def utilisation(self, target: str, span: Span | None, net: Net) -> None:
        t = next((t for t in net.transitions if t.name == target), None)
        help = f"E of its tokens or throughput({quoted(target)}) may be meant"
        if isinstance(t, Immediate):
            self.report.error(
                "E0413", f"{quoted(target)} is immediate: it has no servers to use", span, help=help
            )
        elif isinstance(t, Timed) and t.servers == INFINITE:
            self.report.error(
                "E0413",
                f"{quoted(target)} has no finite number of servers, so no utilisation",
                span,
                help=help,
            )

    def sojourn(self, place: str, span: Span | None, net: Net) -> None:
        into = any(
            a.kind is ArcKind.OUTPUT and a.place == place for t in net.transitions for a in t.arcs
        )
        if (
            not into
            and self.expansion.complete
            and len(net.transitions) == len(self.expansion.nodes[Kind.TRANSITION])
        ):
            self.report.error(
                "E0412",
                f"no transition puts tokens into {quoted(place)}, so none stays there",
                span,
            )


class _RecordingElaboration(_Elaboration):
    """An elaboration that keeps the statements it has computed."""

    def __init__(self, settings: Settings, resolver: Resolver, reader: Reader | None) -> None:
        super().__init__(settings, resolver, reader)
        self.expanded: list[ast.Statement] = []

    def statement(self, statement: ast.Statement) -> None:
        super().statement(statement)
        self.expanded.append(statement)


Clauses = Mapping[str, ast.Clause]


def _value(clause: ast.Clause) -> ast.Expr:
    assert clause.value is not None
    return clause.value


def _resets(clauses: Clauses) -> tuple[str, ...]:
    return (
        tuple(dict.fromkeys(n.text for n in clauses["resets"].names)) if "resets" in clauses else ()
    )


def deduplicate(diagnostics: Iterable[Diagnostic]) -> list[Diagnostic]:
    """Drop the diagnostics that repeat across replicas of one statement."""
    seen: set[tuple[str, Span | None, str]] = set()
    unique = []
    for d in diagnostics:
        key = (d.code, d.span, _mask_replica(d.message) if d.span else d.message)
        if key not in seen:
            unique.append(d)
        seen.add(key)
    return unique


def _mask_replica(message: str) -> str:
    """Remove the names and numbers in which the messages about replicas differ, if it names one."""
    masked, names = re.subn(r"\S*(\[.*?\]|[^\W\d]\w*\.[^\W\d])\S*", "", message)
    return re.sub(r"-?\d\S*", "", masked) if names else message


def warnings(file: ast.File, scope: Scope, net: Net) -> Iterator[Diagnostic]:
    """Warn about an empty file, unused declarations and isolated places."""
    if not file.statements:
        yield _warning(
            "W0203",
            "there is no statement in this text, so the model is empty",
            Span(file.source, 0, 0),
        )
    included = {s.span.source for s in file.statements} - {file.source}
    touched = {a.place for t in net.transitions for a in t.arcs}
    for place in net.places:
        if place.name not in touched and place.span and place.span.source not in included:
            yield _warning("W0201", f"no arc touches place {quoted(place.name)}", place.span)
    # An overridden distribution may have been a parameter's only use, so do not warn then.
    replaced = any(
        isinstance(s, ast.Dist) and s.distribution.span.source is not s.span.source
        for s in file.statements
    )
    words = {word.text for s in file.statements for _, word in ast.number_choices(s)}
    values = (Kind.PARAM, scope.values), (Kind.DIST, scope.values)
    for kind, space in (*values, (Kind.LINK, scope.links)):
        own_source = file.source if kind is Kind.LINK or not replaced else None
        for symbol in space.values():
            if (
                symbol.kind is kind
                and (kind, symbol.name.text) not in scope.used
                and symbol.name.text != RECORDED_STEPS
                and symbol.name.text not in words
                and (symbol.name.span.source is own_source or _is_misspelt(symbol.name, scope))
            ):
                yield _warning(
                    "W0202", f"{kind} {quoted(symbol.name.text)} is not used", symbol.name.span
                )
    yield from _unused_parts(file, scope)
    yield from _find_divisions_in_comments(file.statements, scope)


def _is_misspelt(name: ast.Name, scope: Scope) -> bool:
    """Return whether a user's declaration nearly has the name of one in another file.

    It is then reported even in an imported file, whose other declarations may serve other models.
    """
    if is_bundled(name.span.source):
        return False
    others = (x.name for x in scope.values.values() if x.name.span.source is not name.span.source)
    # Names such as rate_a and rate_b belong to a series.
    candidates = [other.text for other in others if other.text[:-1] != name.text[:-1]]
    return bool(get_close_matches(name.text, candidates, cutoff=0.8))


def _find_divisions_in_comments(
    statements: Iterable[ast.Statement], scope: Scope
) -> Iterator[Diagnostic]:
    """Warn about Python's integer division, as in ``256 // workers``, which starts a comment."""
    for s in statements:
        yield from _find_divisions_in_comments(ast.child_statements(s), scope)
        if (match := DIVISION.match(s.span.source.text, s.span.end)) is None:
            continue
        numbers = (e for e in ast.expressions(s) if e is not getattr(s, "distribution", None))
        if all(s.span.source.text[e.span.end : s.span.end].strip(") ") for e in numbers):
            continue
        names = IDENTIFIER.findall(match[2])
        is_label = match[2] in IDENTIFIER.findall(s.span.text)  # repeats a name
        is_remark = not names and not match[2].isdecimal()  # such as a range, or a worked sum
        if not (is_label or is_remark) and all(
            n in scope.values and scope.values[n].kind is Kind.PARAM for n in names
        ):
            span = Span(s.span.source, *match.span(1))
            warning = _warning("W0204", f"`{match[1]}` is a comment, not a division", span)
            yield replace(warning, help="for integer division write div; else reword the comment")


def _unused_parts(file: ast.File, scope: Scope) -> Iterator[Diagnostic]:
    """Warn about unused component parameters, imports and (if any is used) components."""
    used = scope.used_components.union(
        *(c.scope.used_components for c in scope.components.values())
    )
    for component in scope.components.values():
        if component.statement.span.source is not file.source:
            continue
        if used and component.name not in used:
            yield _warning(
                "W0202",
                f"component {quoted(component.name)} is not used",
                component.statement.name.span,
            )
        for formal in component.statement.formals:
            if (kind_of_formal(formal), formal.name.text) not in component.scope.used:
                message = (
                    f"parameter {quoted(formal.name.text)} of component {quoted(component.name)} "
                    "is not used"
                )
                yield _warning("W0202", message, formal.name.span)
    for s in file.statements:
        if isinstance(s, ast.Import) and not any(
            u.partition(".")[0] == s.name.text for u in used if "." in u
        ):
            yield _warning("W0202", f"import {quoted(s.name.text)} is not used", s.name.span)


def _warning(code: str, message: str, span: Span | None) -> Diagnostic:
    return Diagnostic(code=code, message=message, span=span, severity=Severity.WARNING)
