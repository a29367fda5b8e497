"""Expansion of components, arrays, loops and conditionals.

The result is a list of plain statements in source order, with flat names such as ``w[2].idle``.
Replicas share the span of their source statement, and a note identifies each. Size limits are
checked before a range is expanded.
"""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, fields, is_dataclass, replace
from fractions import Fraction
from itertools import product
from typing import Any, cast

from spn.core import budget
from spn.core.expr.dimensions import NUMBER, Dimension
from spn.core.expr.nodes import BinaryOp, Exact
from spn.core.net.model import FLUSH, OUTPUT, Instance, Member, Replicas
from spn.core.source import Span, position
from spn.lang import ast, joint
from spn.lang.check import kind_of
from spn.lang.compose import arguments_of, kind_of_formal
from spn.lang.constants import MAX_INTEGER, ConstantEvaluator, format_index
from spn.lang.infer import is_constant
from spn.lang.keywords import quoted
from spn.lang.lower import EvaluationError, Values, constant
from spn.lang.parameters import check_value, type_problem
from spn.lang.parse import LONG_CHAIN
from spn.lang.scope import Component, Kind, Module, Report, Scope
from spn.lang.units import UNITS

MAX_STATEMENTS = 500_000  # after expansion, counting empty loop iterations
MAX_TERMS = 200_000  # total over all reductions

Index = tuple[int, ...]
# looking up a member is slow in Python 3.11
PLACE = Kind.PLACE
PARAM = Kind.PARAM
NODES = {Kind.PLACE: "places", Kind.LINK: "links", Kind.TRANSITION: "transitions"}  # of a Member
TARGETS = {
    "throughput": (Kind.TRANSITION,),
    "sojourn": (Kind.PLACE,),
    "utilisation": (Kind.LINK, Kind.TRANSITION),
}


@dataclass(slots=True)
class Frame:
    """The environment in which a statement is expanded.

    ``prefix`` qualifies declared names. ``numbers`` holds values in base units with their
    dimensions, and ``given`` holds the flat names of a component's arguments.
    """

    scope: Scope
    prefix: str = ""
    numbers: dict[str, tuple[Exact, Dimension] | None] = field(default_factory=dict)
    given: dict[tuple[Kind, str], str] = field(default_factory=dict)
    origin: str = ""  # describes the instance of a component
    variables: dict[str, int] = field(default_factory=dict)  # indices

    def __str__(self) -> str:
        """Identify the replica in an error message."""
        indices = (f"for {variable} = {value}" for variable, value in self.variables.items())
        return ", ".join(filter(None, (self.origin, *indices)))

    def at(self, indices: Mapping[str, int]) -> Frame:
        """Return a copy with more index variables bound."""
        variables = {**self.variables, **indices}
        return Frame(self.scope, self.prefix, self.numbers, self.given, self.origin, variables)


@dataclass(slots=True)
class Array:
    """An array, with the flat name of each element and the nodes that it consists of."""

    name: str
    shifted: bool
    has_gaps: bool = False  # whether an `if` decides which elements exist
    members: dict[Index, str] = field(default_factory=dict)
    nodes: list[Member] = field(default_factory=list)
    # Members by pattern, for each arrangement of wildcards in use.
    _lookup: dict[tuple[bool, ...], dict[tuple[int | None, ...], list[Index]]] = field(
        default_factory=dict
    )

    def select(self, pattern: Sequence[int | None]) -> list[Index]:
        """Return the indices that match a pattern, in which None matches any value."""
        wild = tuple(i is None for i in pattern)
        if wild not in self._lookup:
            matches = self._lookup[wild] = {}
            for index in self.members:
                key = tuple(None if w else i for w, i in zip(wild, index, strict=True))
                matches.setdefault(key, []).append(index)
        return self._lookup[wild].get(tuple(pattern), [])


@dataclass(slots=True)
class Deferred:
    """A statement deferred until all names are declared, with its flat name if any."""

    statement: ast.Statement
    frame: Frame
    name: ast.Name | None = None


@dataclass(slots=True)
class Expander:
    """Expander of checked statements; ``complete`` is False if an error skipped any."""

    values: Values
    report: Report
    complete: bool = True
    too_large: bool = False
    left: int = MAX_STATEMENTS
    terms: int = MAX_TERMS
    open_ifs: int = 0  # around the statement that is being declared
    flat: list[tuple[ast.Statement | Deferred, Frame]] = field(default_factory=list)
    nodes: dict[Kind, list[str]] = field(default_factory=lambda: {kind: [] for kind in NODES})
    # The value is true for an immediate transition.
    declared: dict[tuple[Kind, str], bool] = field(default_factory=dict)
    families: dict[tuple[Kind, str], Array] = field(default_factory=dict)
    instances: list[Instance] = field(default_factory=list)  # at the top level
    own_places: dict[str, list[ast.Place]] = field(default_factory=dict)  # by prefix
    pending_joins: list[tuple[ast.Join, Frame]] = field(default_factory=list)
    joins: dict[str, list[Deferred]] = field(default_factory=dict)
    # The frames of the names that must exist, for each place in the text.
    required: dict[tuple[Kind, Span, bool], dict[str, Frame]] = field(default_factory=dict)
    distributions: dict[int, tuple[ast.Expr, str]] = field(default_factory=dict)
    min_sizes: dict[int, int] = field(default_factory=dict)
    constant_tests: dict[int, bool] = field(default_factory=dict)
    expansions: dict[int, tuple[list[str], dict[object, ast.Expr]]] = field(default_factory=dict)
    evaluator: ConstantEvaluator = field(init=False)

    def __post_init__(self) -> None:
        self.evaluator = ConstantEvaluator(self.values)

    # --- entry points

    def statements(
        self, statements: Sequence[ast.Statement], home: Module
    ) -> Iterator[ast.Statement]:
        """Yield each expanded statement, while the report identifies its replica."""
        frame = Frame(scope=home.scope)
        self._walk(statements, frame)
        for join, inner in self.pending_joins:
            try:
                for name in self._refs(Kind.TRANSITION, join.transition, inner):
                    self.joins.setdefault(name.text, []).append(Deferred(join, inner))
            except EvaluationError:
                self.complete = False
        for item, inner in self.flat:
            self.report.instance = inner
            try:
                yield self._expand_deferred(item) if isinstance(item, Deferred) else item
            except EvaluationError:
                self.complete = False
        self.report.instance = ""
        if self.complete:
            self._verify()

    def param(self, p: ast.Param, home: Module) -> ast.Param:
        """Expand the reductions in a parameter declaration."""
        frame = Frame(scope=home.scope)
        expanded: ast.Param = _map_children(p, lambda e: self.expr(e, frame))
        return expanded

    def define(self, p: ast.Param, home: Module, dimension: Dimension) -> None:
        """Evaluate a ``let`` constant, or the elements of an array parameter in order."""
        if p.default is None:
            self.report.error("E0411", f"{quoted(p.name.text)} needs a value", p.name.span)
            raise EvaluationError
        if p.formals:
            home.calls[p.name.text] = {}
            return
        checked = set()
        # After one error, further invalid constants are usually its consequences.
        report = Report() if p.derived and self.report.errors else self.report
        for name, node, frame in self._definitions(p, p.default, Frame(scope=home.scope)):
            budget.check()
            value = self._number(node, frame, name.text)
            low = self._number(p.low, frame, name.text) if p.low else None
            high = self._number(p.high, frame, name.text) if p.high else None
            if (key := (value.as_integer_ratio(), low, high)) not in checked:
                check_value(value, p, (low, high), report, node.span, f"{float(value):g}")
                checked.add(key)
            self.values.constants[name.text] = value, dimension

    def require(self, statement: ast.Require, home: Module) -> None:
        """Report a requirement that fails, with the values of the counts that it names."""
        if self._holds(statement.condition, Frame(scope=home.scope)):
            return
        message = f"invalid configuration: {statement.message.value}"
        numbers = self.values.numbers
        named = [name for name in re.findall(r"\w+", message) if name in numbers]
        if counts := [f"{name} = {numbers[name]}" for name in named if name in self.values.counts]:
            message += f", got {', '.join(counts)}"
        self.report.error("E0401", message, statement.condition.span, label="checked here")
        raise EvaluationError

    def _apply(self, function: ast.Param, call: ast.Call, caller: Frame) -> ast.Value:
        """Evaluate a call of a function, whose arguments are constants."""
        home = caller.scope.file
        name = function.name.text
        assert home is not None and function.default is not None
        if name not in home.calls:  # its definition has an error
            raise EvaluationError
        inner = Frame(scope=home.scope)
        if caller.prefix:
            inner = Frame(scope=home.scope, prefix=".", numbers=home.numbers)
        for formal, argument in arguments_of(call, function, self.report):
            node = argument.value if argument else formal.default
            assert node is not None
            what = f"{quoted(formal.name.text)} of {quoted(name)}"
            value = self._typed(formal.type, node, caller if argument else inner, what)
            inner = inner.at(
                {formal.name.text: cast("int", Fraction(value) if value % 1 else int(value))}
            )
        results = home.calls[name]
        key = tuple(inner.variables.values())
        if key not in results:
            results[key] = self._typed(function.type, function.default, inner, quoted(name))
        return ast.Value(results[key], _dimension_of(function.type, inner), call.span)

    def _typed(self, type_: ast.Expr, node: ast.Expr, frame: Frame, what: str) -> Exact:
        value = self._number(node, frame, what)
        if problem := type_problem(value, "".join(type_.span.text.split())):
            self.report.error("E0401", f"{what} = {float(value):g} is {problem}", node.span)
            raise EvaluationError
        return value

    def _definitions(
        self, s: ast.Param | ast.Dist, node: ast.Expr, frame: Frame
    ) -> Iterator[tuple[ast.Name, ast.Expr, Frame]]:
        """Yield each element's name, definition and frame; a list defines them in order."""
        elements = list(self._frames(s.index, frame, 1))
        nodes = ast.list_items(node) if isinstance(node, ast.ListOf) else [node] * len(elements)
        if len(nodes) != len(elements):
            message = f"{quoted(s.name.text)} must have {len(elements)} values, got {len(nodes)}"
            ranges = ", ".join(slot.span.text for slot in s.index)
            self.report.error("E0430", message, s.name.span, help=f"give one for each {ranges}")
            raise EvaluationError
        if isinstance(node, ast.ListOf) and len(shape := ast.list_shape(node) or (0, 0)) > 1:
            problem = _compare_shape(node, shape, [place for place, _ in elements])
            if problem:
                help = "give one row for each value of the first index"
                self.report.error(
                    "E0430", f"{quoted(s.name.text)} {problem}", s.name.span, help=help
                )
                raise EvaluationError
        for (place, inner), item in zip(elements, nodes, strict=True):
            yield self._qualify(s.name, frame, place), item, inner

    def replicas(self) -> tuple[Replicas, ...]:
        """Return the arrays of the file, as candidates for symmetry."""
        return tuple(
            Replicas(name=f.name, members=tuple(f.nodes), shifted=f.shifted)
            for f in self.families.values()
            if len(f.nodes) > 1
        )

    # --- first pass: declarations

    def _walk(self, statements: Iterable[ast.Statement], frame: Frame) -> None:
        budget.check()
        for statement in statements:
            self.report.instance = frame
            try:
                self._declare(statement, frame)
            except EvaluationError:
                self.complete = False

    def _declare(self, s: ast.Statement, frame: Frame) -> None:  # noqa: PLR0912
        match s:
            case ast.Join():
                self.pending_joins.append((s, frame))
            case ast.Places(items=items):
                self._places(s, items, frame)
            case ast.Link():
                for name, inner in self._elements(Kind.LINK, s.name, s.index, s, frame):
                    arguments = tuple(self._argument(a, inner) for a in s.arguments)
                    self._put(replace(s, name=name, index=(), arguments=arguments), inner)
            case ast.Dist():
                for name, node, inner in self._definitions(s, s.distribution, frame):
                    self._register(Kind.DIST, name, inner)
                    flat = replace(s, name=name, index=(), distribution=self.expr(node, inner))
                    self._put(flat, inner)
            case ast.Transition():
                for name, inner in self._elements(
                    Kind.TRANSITION, s.name, s.index, s, frame, immediate=s.distribution is None
                ):
                    self._put(Deferred(s, inner, name), inner)
            case ast.Use():
                self._use(s, frame)
            case ast.For(range=each, body=body):
                # The outermost loop has already estimated the size of those inside it.
                least = 1 if frame.variables else self._min_block_size(body, frame)
                for i in self._range(each, frame, least):
                    self._walk(body, frame.at({each.variable.text: i}))
            case ast.If(test=test, then=then, otherwise=otherwise):
                branch = then if self._holds(test, frame) else otherwise
                self.open_ifs += 1
                self._walk(branch, frame)
                self.open_ifs -= 1
            case ast.Measure(index=index) if index:
                for place, inner in self._frames(index, frame, 1):
                    name = self._qualify(s.name, frame, place)
                    self._put(Deferred(replace(s, name=name, index=()), inner), inner)
            case (
                ast.Component()
                | ast.Import()
                | ast.Param()
                | ast.Require()
                | ast.Traits()
                | ast.UnitsNone()
            ):
                return
            case _:
                self._put(Deferred(s, frame), frame)

    def _put(self, item: ast.Statement | Deferred, frame: Frame) -> None:
        self.flat.append((item, frame))

    def _places(self, s: ast.Places, items: Iterable[ast.Place], frame: Frame) -> None:
        for item in items:
            for name, inner in self._elements(PLACE, item.name, item.index, item, frame):
                initial = item.initial and self._shared_expr(item.initial, inner)
                capacity = item.capacity and self._shared_expr(item.capacity, inner)
                flat = ast.Place(
                    name=name, initial=initial, capacity=capacity, order=item.order, span=item.span
                )
                self.own_places.setdefault(frame.prefix, []).append(flat)
                self._put(ast.Places(items=(flat,), span=s.span, doc=s.doc), inner)

    def _qualify(self, name: ast.Name, frame: Frame, index: Index = ()) -> ast.Name:
        """Return the flat name of a declaration in this frame."""
        if not frame.prefix and not index:
            return name
        return ast.Name(f"{frame.prefix}{name.text}{format_index(index)}", name.span)

    def _register(self, kind: Kind, name: ast.Name, frame: Frame, immediate: bool = False) -> None:
        """Register a flat name, reporting duplicates."""
        self._charge(1, name.span)
        if (key := (kind, name.text)) in self.declared:
            if self.complete:  # otherwise this may result from an earlier error
                message = f"{kind} {quoted(name.text)} is declared twice"
                self.report.error(
                    "E0202", message, name.span, help="every one needs an index of its own"
                )
            raise EvaluationError
        self.declared[key] = immediate
        if kind in self.nodes:
            self.nodes[kind].append(name.text)

    def _elements(
        self,
        kind: Kind,
        name: ast.Name,
        index: ast.Index,
        node: Any,
        frame: Frame,
        immediate: bool = False,
    ) -> Iterator[tuple[ast.Name, Frame]]:
        """Declare each element of an array and yield its flat name and frame."""
        if not index:
            flat = self._qualify(name, frame)
            self._register(kind, flat, frame, immediate)
            yield flat, frame
            return
        family = None
        for place, inner in self._frames(index, frame, 1):
            flat = self._qualify(name, frame, place)
            self._register(kind, flat, inner, immediate)
            family = family or self._family(kind, name, index, node, frame)
            family.members[place] = flat.text
            family.nodes.append(Member(index=place, **{NODES[kind]: (flat.text,)}))
            yield flat, inner

    def _family(
        self, kind: Kind, name: ast.Name, index: ast.Index, node: Any, frame: Frame
    ) -> Array:
        key = (kind, frame.prefix + name.text)
        family = self.families.get(key)
        if family is None:
            variables = {
                n.text
                for slot in index
                for n in ((slot.variable,) if isinstance(slot, ast.Range) else ast.names(slot))
            }
            family = self.families[key] = Array(key[1], _shifts(node, frozenset(variables)))
        family.has_gaps |= self.open_ifs > 0
        return family

    def _frames(self, index: ast.Index, frame: Frame, each: int) -> Iterator[tuple[Index, Frame]]:
        """Yield each index tuple with a frame that binds its variables."""
        fixed = [slot for slot in index if not isinstance(slot, ast.Range)]
        if len(fixed) == len(index):
            yield tuple([self._integer(slot, frame, "an index") for slot in fixed]), frame
            return
        for k, slot in enumerate(index[:-1]):
            ends = ((s.low, s.high) if isinstance(s, ast.Range) else (s,) for s in index[k + 1 :])
            later = (name.text for own in ends for end in own for name in ast.names(end))
            if isinstance(slot, ast.Range) and slot.variable.text in later:  # as in j in i..n
                for head, outer in self._frames(index[: k + 1], frame, 0):
                    for tail, inner in self._frames(index[k + 1 :], outer, each):
                        yield (*head, *tail), inner
                return
        ranges = [
            self._range(slot, frame, each)
            if isinstance(slot, ast.Range)
            else (self._integer(slot, frame, "an index"),)
            for slot in index
        ]
        variables = [(s.variable.text, k) for k, s in enumerate(index) if isinstance(s, ast.Range)]
        count = math.prod(map(len, ranges))
        if len(ranges) > 1 and count * max(1, each) > self.left:
            self._too_many(count, index[0].span)
        for place in product(*ranges):
            yield place, frame.at({variable: place[k] for variable, k in variables})

    # --- components

    def _use(self, use: ast.Use, frame: Frame) -> None:
        component = frame.scope.component(use)
        if component is None or component.broken:
            raise EvaluationError
        bindings = arguments_of(use, component.statement, self.report)
        line = position(use.span.source, use.span.start).line
        family = None
        size = self._min_size(component) if use.index else 1
        for place, inner in self._frames(use.index, frame, size):
            name = self._qualify(use.name, frame, place)
            self._register(Kind.INSTANCE, name, inner)
            before = {kind: len(names) for kind, names in self.nodes.items()}
            if use.index:
                family = self._family(Kind.INSTANCE, use.name, use.index, use, frame)
            self._instance(component, name.text, bindings, inner, line)
            own = {NODES[kind]: tuple(self.nodes[kind][start:]) for kind, start in before.items()}
            if family:
                family.members[place] = name.text
                family.nodes.append(Member(index=place, **own))
            if not frame.prefix:
                del own["places"]
                self.instances.append(Instance(name=name.text, component=component.name, **own))

    def _instance(
        self,
        component: Component,
        name: str,
        bindings: list[tuple[ast.Formal, ast.Argument | None]],
        caller: Frame,
        line: int,
    ) -> None:
        inner = Frame(
            scope=component.scope,
            prefix=f"{name}.",
            numbers=component.inherit(component.home.numbers),
            origin=f"in {quoted(name)}, used in line {line}",
        )
        for formal, argument in bindings:
            self.report.instance = inner
            node, where = (
                (argument.value, caller) if argument is not None else (formal.default, inner)
            )
            assert node is not None
            kind = kind_of_formal(formal)
            key = formal.name.text
            if kind is Kind.PARAM:
                inner.numbers[key] = None
                inner.numbers[key] = self._value_for(formal, node, where, inner)
            elif kind is Kind.DIST:
                table = joint.declared_columns(component.works, key)
                inner.given[kind, key] = (self._row if table else self._distribution)(
                    node, where, f"{name}.{key}", formal
                )
            else:
                assert isinstance(node, ast.Name)
                inner.given[kind, key] = self._refs(kind, node, where)[0].text
        self._walk(component.statement.body, inner)

    def _value_for(
        self, formal: ast.Formal, node: ast.Expr, where: Frame, inner: Frame
    ) -> tuple[Exact, Dimension]:
        what = f"{quoted(formal.name.text)} of {quoted(inner.prefix.rstrip('.'))}"
        return self._typed(formal.type, node, where, what), _dimension_of(formal.type, inner)

    def _distribution(self, node: ast.Expr, where: Frame, name: str, formal: ast.Formal) -> str:
        """Return the flat name of a distribution argument.

        An anonymous distribution is declared once and shared by replicas for which it is the same.
        """
        distribution = self.expr(node, where)
        if isinstance(distribution, ast.Name) and not (
            distribution.path or distribution.text in UNITS
        ):
            return distribution.text
        if isinstance(distribution, ast.Call) and distribution.function.text == "shared":
            return self._row(node, where, name, formal)
        cached = self.distributions.get(id(distribution))
        if cached is None:
            # the distribution is kept, so that no other gets its id
            cached = self.distributions[id(distribution)] = (distribution, name)
            self._put(
                ast.Dist(
                    name=ast.Name(name, formal.name.span),
                    distribution=distribution,
                    span=distribution.span,
                ),
                where,
            )
        return cached[1]

    def _row(self, node: ast.Expr, where: Frame, name: str, formal: ast.Formal) -> str:
        """Declare an instance's own row of a joint table or shared draw, and return its flat name."""
        distribution = self.expr(node, where)
        self._charge(1, node.span)
        self._put(
            ast.Dist(
                name=ast.Name(name, formal.name.span),
                distribution=distribution,
                span=distribution.span,
            ),
            where,
        )
        return name

    # --- bounds

    def _charge(self, count: int, span: Span) -> None:
        self.left -= count
        if self.left < 0:
            self._too_many(count, span)

    def _too_many(self, count: int, span: Span) -> None:
        if self.too_large:  # already reported
            raise ModelTooLargeError
        self.left = -1
        self.too_large = True
        help = "check the range, or model identical replicas as tokens in one place"
        message = f"written out, this model has more than {MAX_STATEMENTS:,} statements"
        self.report.error(
            "E0431", message, span, help=help, notes=[f"here are {count:,}"] if count > 1 else []
        )
        raise ModelTooLargeError

    def _range(self, each: ast.Range, frame: Frame, least: int) -> range:
        """Evaluate a range, checking the size limit at ``least`` statements per iteration."""
        what = f"the range of {quoted(each.variable.text)}"
        low = self._integer(each.low, frame, what)
        high = self._integer(each.high, frame, what)
        count = max(0, high - low + 1)
        if count * max(1, least) > self.left:
            self._too_many(count * max(1, least), each.span)
        self.left -= count
        return range(low, high + 1)

    def _min_size(self, component: Component) -> int:
        """Return a lower bound on the statements per instance, for any arguments."""
        key = id(component)
        if key not in self.min_sizes:
            self.min_sizes[key] = 1
            frame = Frame(scope=component.scope, prefix=".", numbers=dict(component.home.numbers))
            frame.numbers |= dict.fromkeys(f.name.text for f in component.statement.formals)
            self.min_sizes[key] = 1 + self._min_block_size(component.statement.body, frame)
        return self.min_sizes[key]

    def _min_block_size(self, body: Iterable[ast.Statement], frame: Frame) -> int:
        return min(sum(self._min_statement_size(s, frame) for s in body), 10**30)

    def _min_statement_size(self, s: ast.Statement, frame: Frame) -> int:
        match s:
            case ast.Places(items=items):
                return sum(self._index_count(item.index, frame) for item in items)
            case ast.Link(index=index) | ast.Transition(index=index):
                return self._index_count(index, frame)
            case ast.Use(index=index):
                component = frame.scope.component(s)
                return (
                    0
                    if component is None or component.broken
                    else self._index_count(index, frame) * self._min_size(component)
                )
            case ast.For(range=each, body=body):
                inner = replace(frame, numbers={**frame.numbers, each.variable.text: None})
                return self._index_count((each,), frame) * max(1, self._min_block_size(body, inner))
            case ast.If(then=then, otherwise=otherwise):
                return min(
                    self._min_block_size(then, frame), self._min_block_size(otherwise, frame)
                )
            case ast.Measure() | ast.Expect() | ast.Dist() | ast.Property():
                return 1
        return 0

    def _index_count(self, index: ast.Index, frame: Frame) -> int:
        """Return the size of an index set, or 0 if it depends on unknown values."""
        count = 1
        silent = Expander(self.values, Report())
        for slot in index:
            if isinstance(slot, ast.Range):
                try:
                    low, high = (silent._integer(end, frame, "") for end in (slot.low, slot.high))
                except EvaluationError:
                    return 0
                count *= max(0, high - low + 1)
        return count

    # --- values

    def _number(self, node: ast.Expr, frame: Frame, what: str) -> Exact:
        if (
            not frame.prefix
            and (value := self.evaluator.evaluate(node, frame.variables)) is not None
        ):
            return Fraction(value)
        flat = self.expr(node, frame)
        if isinstance(flat, ast.Number | ast.Value) and -MAX_INTEGER <= flat.value <= MAX_INTEGER:
            return flat.value
        return constant(flat, self.values, self.report, what)

    def _holds(self, test: ast.Expr, frame: Frame) -> bool:
        quick = None if frame.prefix else self.evaluator.evaluate(test, frame.variables)
        return bool(self._number(test, frame, "the condition of `if`") if quick is None else quick)

    def _integer(self, node: ast.Expr, frame: Frame, what: str) -> int:
        quick = None if frame.prefix else self.evaluator.evaluate(node, frame.variables)
        if type(quick) is int and -MAX_INTEGER <= quick <= MAX_INTEGER:
            return quick
        value = self._number(node, frame, what)
        if value != math.floor(value) or not -MAX_INTEGER <= value <= MAX_INTEGER:
            self.report.error("E0402", f"{what} is not an integer: {float(value):g}", node.span)
            raise EvaluationError
        return int(value)

    # --- names

    def _refs(self, kind: Kind, name: ast.Name, frame: Frame) -> list[ast.Name]:
        """Resolve a name or path to flat names; only ``*`` can give several."""
        if kind is Kind.DIST and name.path and not frame.scope.home_of(name.path[0].text):
            (element,) = self._step(kind, name.path[0], frame, "")
            self._require(kind, ast.Name(element, name.span), frame)
            return [ast.Name(element, name.span)]
        if not name.path:
            return [self._plain(kind, name, frame)]
        if len(name.path) == 1 and not frame.prefix:
            (step,) = name.path
            family = self.families.get((kind, step.text))
            # Every analysis looks up names, which is faster if all uses are the same object.
            if family and (text := family.members.get(self.evaluator.index(step, frame.variables))):
                return [ast.Name(text, name.span)]
        paths = [""]
        scope: Scope | None = frame.scope
        for number, step in enumerate(name.path):
            last = number == len(name.path) - 1
            if number and any(isinstance(i, ast.Star) for i in step.indices):
                for f in paths:  # In a missing instance, `*` would silently match nothing.
                    self._require(Kind.INSTANCE, ast.Name(frame.prefix + f[:-1], name.span), frame)
            paths = [
                f + e
                for f in paths
                for e in self._step(kind if last else Kind.INSTANCE, step, frame, frame.prefix + f)
            ]
            if not last:
                paths = [f"{f}." for f in paths]
                symbol = scope.instances.get(step.text) if scope is not None else None
                component = (
                    scope.component(symbol.use)
                    if scope is not None and symbol is not None and symbol.use is not None
                    else None
                )
                scope = component.scope if component is not None else None
        if len(paths) > 1:
            self._charge(len(paths), name.span)
        names = [ast.Name(frame.prefix + f, name.span) for f in paths]
        for flat in names:
            self._require(kind, flat, frame)
        return names

    def _plain(self, kind: Kind, name: ast.Name, frame: Frame) -> ast.Name:
        if kind is Kind.DIST and not frame.scope.home_of(name.text):
            self._require(kind, name, frame)
            return name
        argument = frame.given.get((kind, name.text)) if frame.prefix else None
        flat = (
            name if not frame.prefix else ast.Name(argument or frame.prefix + name.text, name.span)
        )
        symbol = frame.scope.space(kind).get(name.text)
        if symbol is not None and symbol.branches:
            self._require(kind, flat, frame)
        return flat

    def _step(self, kind: Kind, step: ast.Step, frame: Frame, before: str) -> list[str]:
        """Evaluate the indices of a path step, expanding wildcards."""
        if not step.indices:
            return [step.text]
        if not frame.prefix and (index := self.evaluator.index(step, frame.variables)):
            return [step.text + format_index(index)]
        pattern = [
            None if isinstance(i, ast.Star) else self._integer(i, frame, "an index")
            for i in step.indices
        ]
        if None not in pattern:
            return [step.text + format_index(cast("Index", tuple(pattern)))]
        family = self.families.get((kind, before + step.text))
        matches = family.select(pattern) if family else []
        if self.complete and family and not (matches or family.has_gaps):
            indices = ", ".join("*" if i is None else str(i) for i in pattern)
            message = f"no {kind} matches {before}{step.text}[{indices}]"
            help = f"{quoted(family.name)} has {_describe_indices(family)}"
            self.report.error("E0430", message, step.span, help=help)
            raise EvaluationError
        return [step.text + format_index(m) for m in matches]

    def _require(self, kind: Kind, name: ast.Name, frame: Frame, clock: bool = False) -> None:
        """Record that a name must exist and, if ``clock`` is set, be a timed transition."""
        if clock or (kind, name.text) not in self.declared:
            self.required.setdefault((kind, name.span, clock), {}).setdefault(name.text, frame)

    def _verify(self) -> None:
        for (kind, span, clock), frames in self.required.items():
            for name, frame in frames.items():
                self.report.instance = frame
                if (kind, name) not in self.declared:
                    self._missing(kind, name, span)
                    break
                if clock and self.declared[kind, name]:
                    message = f"{quoted(name)} is immediate: it has no clock to reset"
                    self.report.error("E0207", message, span)
                    break
        self.report.instance = ""

    def _missing(self, kind: Kind, name: str, span: Span) -> None:
        stem, bracket, _ = name.rpartition("[")
        family = self.families.get((kind, stem)) if bracket else None
        head = name.rpartition(".")[0]
        owner = self.families.get((Kind.INSTANCE, head.rpartition("[")[0])) if head else None
        if family is not None:
            self.report.error(
                "E0430",
                f"there is no {kind} {quoted(name)}",
                span,
                help=f"{quoted(stem)} has {_describe_indices(family)}",
            )
        elif head and (Kind.INSTANCE, head) not in self.declared and owner is not None:
            self.report.error(
                "E0430",
                f"there is no instance {quoted(head)}",
                span,
                help=f"{quoted(owner.name)} has {_describe_indices(owner)}",
            )
        else:
            help = (
                "with these values of the parameters its range is empty, or its `if` takes the "
                "other branch"
            )
            self.report.error("E0430", f"there is no {kind} {quoted(name)}", span, help=help)

    # --- expressions

    def expr(self, node: ast.Expr, frame: Frame) -> ast.Expr:
        """Expand names, values and reductions; return the same object if nothing changes."""
        match node:
            case ast.Name():
                return self._name(node, frame)
            case ast.Number() | ast.Quantity() | ast.Truth() | ast.Text() | ast.Value():
                return node
            case ast.Marking(place=place):
                flat = self._refs(Kind.PLACE, place, frame)[0]
                return node if flat is place else ast.Marking(flat, node.span)
            case ast.Binary(op=op, left=left, right=right):
                new = self.expr(left, frame), self.expr(right, frame)
                return (
                    node if new[0] is left and new[1] is right else ast.Binary(op, *new, node.span)
                )
            case ast.Conditional(test=test) if self._is_constant(test, frame.scope):
                # The other branch may refer to elements that do not exist.
                return self.expr(node.then if self._holds(test, frame) else node.otherwise, frame)
            case ast.Reduction():
                return self._reduction(node, frame)
            case ast.Call() if defined := frame.scope.function(node):
                return self._apply(defined, node, frame)
            case ast.Call(function=function, arguments=arguments):
                kinds = TARGETS.get(function.text, ())
                expanded = tuple(self._argument(a, frame, kinds) for a in arguments)
                return (
                    node
                    if all(a is b for a, b in zip(expanded, arguments, strict=True))
                    else ast.Call(function, expanded, node.span)
                )
            case ast.FromTo(first=first, second=second, bound=bound):
                ends = [self._refs(Kind.TRANSITION, t, frame)[0] for t in (first, second)]
                return ast.FromTo(
                    ends[0],
                    ends[1],
                    node.op,
                    None if bound is None else self.expr(bound, frame),
                    node.span,
                )
        rebuilt: ast.Expr = _map_children(node, lambda e: self.expr(e, frame))
        return rebuilt

    def _shared_expr(self, node: ast.Expr, frame: Frame) -> ast.Expr:
        """Expand an expression once for all replicas that agree on the indices in it."""
        if type(node) is ast.Number:
            return node
        if frame.prefix:
            return self.expr(node, frame)
        if id(node) not in self.expansions:
            used = [*frame.variables.keys() & {n.text for n in ast.names(node)}]
            self.expansions[id(node)] = used, {}
        used, known = self.expansions[id(node)]
        key = tuple(map(frame.variables.get, used))
        terms = self.terms
        expanded = known.get(key) or self.expr(node, frame)
        if terms == self.terms:  # every copy of a sum counts towards the size limit
            known[key] = expanded
        return expanded

    def _is_constant(self, test: ast.Expr, scope: Scope) -> bool:
        if id(test) not in self.constant_tests:
            self.constant_tests[id(test)] = is_constant(test, scope)
        return self.constant_tests[id(test)]

    def _name(self, name: ast.Name, frame: Frame) -> ast.Expr:
        if name.path:
            return (self._element if frame.scope.is_element(name) else self._column)(name, frame)
        if name.text in frame.variables and (name.in_quotes or name.text not in UNITS):
            return ast.Value(Fraction(frame.variables[name.text]), NUMBER, name.span)
        numbers = (
            frame.numbers if frame.prefix or name.text in frame.numbers else self.values.constants
        )
        if name.text in numbers and not (name.text in UNITS and not name.in_quotes):
            binding = numbers[name.text]
            if binding is None:
                raise EvaluationError
            return ast.Value(binding[0], binding[1], name.span)
        symbol = frame.scope.values.get(name.text)
        if symbol is None or (name.text in UNITS and not name.in_quotes):
            return name
        if symbol.kind is Kind.DIST:
            return self._plain(Kind.DIST, name, frame)
        if symbol.kind is Kind.MEASURE and symbol.branches:
            self._require(Kind.MEASURE, name, frame)
        return name

    def _element(self, name: ast.Name, frame: Frame) -> ast.Expr:
        """Resolve an element of an array of parameters, distributions or measures."""
        step = name.path[0]
        kind = frame.scope.values[step.text].kind
        if kind is not PARAM:
            return self._refs(kind, name, frame)[0]
        (element,) = self._step(kind, step, frame, "")
        binding = (frame.numbers if frame.prefix else self.values.constants).get(element)
        if binding is None:
            if not self.report.errors:  # otherwise its array may have failed
                help = "check the range; in its own array, an element can use only earlier ones"
                self.report.error("E0430", f"there is no value {element}", name.span, help=help)
            raise EvaluationError
        return ast.Value(*binding, name.span)

    def _column(self, name: ast.Name, frame: Frame) -> ast.Name:
        """Qualify a joint column with the flat name of its row."""
        table, *rest = name.path
        flat = self._plain(Kind.DIST, ast.Name(table.text, table.span), frame).text
        return (
            name
            if flat == table.text
            else ast.Name(
                f"{flat}.{rest[0].text}", name.span, path=(replace(table, text=flat), *rest)
            )
        )

    def _argument(
        self, argument: ast.Argument, frame: Frame, kinds: tuple[Kind, ...] = ()
    ) -> ast.Argument:
        value = argument.value
        target = argument.value
        if kinds and isinstance(target, ast.Name):
            kind = next((k for k in kinds if frame.scope.leads_to(k, target)), kinds[-1])
            value = self._refs(kind, target, frame)[0]
        else:
            value = self._shared_expr(value, frame)
        weight = None if argument.weight is None else self.expr(argument.weight, frame)
        transition = (
            None
            if argument.given is None
            else self._refs(Kind.TRANSITION, argument.given, frame)[0]
        )
        if value is argument.value and weight is argument.weight and transition is argument.given:
            return argument
        return ast.Argument(value, argument.span, argument.name, weight, transition)

    def _reduction(self, node: ast.Reduction, frame: Frame) -> ast.Expr:
        terms = [self.expr(node.body, inner) for inner in self._reduction_frames(node, frame)]
        name = node.function.text
        span = node.span
        match name:
            case "sum":
                return (
                    chain(BinaryOp.ADD, terms, span)
                    if terms
                    else ast.Value(Fraction(0), NUMBER, span)
                )
            case "all" | "any":
                op = BinaryOp.AND if name == "all" else BinaryOp.OR
                return chain(op, terms, span) if terms else ast.Truth(name == "all", span)
        if not terms:
            self.report.error(
                "E0432",
                f"{name} over an empty range is undefined",
                span,
                help="if(n > 0, …, 0) chooses another value",
            )
            raise EvaluationError
        if len(terms) == 1:
            return terms[0]
        return ast.Call(node.function, tuple(ast.Argument(t, t.span) for t in terms), span)

    def _reduction_frames(self, node: ast.Reduction, frame: Frame) -> list[Frame]:
        budget.check()
        frames = [frame]
        for r in node.ranges:
            what = f"the range of {quoted(r.variable.text)}"
            grown = []
            for f in frames:
                low, high = (self._integer(end, f, what) for end in (r.low, r.high))
                self.terms -= max(1, high - low + 1)
                if self.terms < 0:
                    help = "check the bounds of the range"
                    self.report.error(
                        "E0431",
                        f"written out, sums over an index have more than {MAX_TERMS:,} terms",
                        r.span,
                        help=help,
                    )
                    raise ModelTooLargeError
                grown += [f.at({r.variable.text: i}) for i in range(low, high + 1)]
            frames = grown
        return frames

    # --- statements, when all names are known

    def _expand_deferred(self, later: Deferred) -> ast.Statement:
        budget.check()
        s = later.statement
        frame = later.frame
        if isinstance(s, ast.Transition) and later.name is not None:
            return self._transition(s, later.name, frame)
        if isinstance(s, ast.Sweep):  # its axes are re-evaluated for each point
            return s
        if isinstance(s, ast.Expect) and s.where:  # its values may depend on each other
            sides = _map_children(replace(s, where=()), lambda e: self.expr(e, frame))
            where = (replace(w, value=_bind_indices(w.value, frame)) for w in s.where)
            return replace(cast("ast.Expect", sides), where=tuple(where))
        if isinstance(s, ast.Property) and s.given:
            arguments = tuple(self.expr(a, frame) for a in s.arguments)
            return replace(
                s, arguments=arguments, given=self._refs(Kind.TRANSITION, s.given, frame)[0]
            )
        if isinstance(s, ast.Measure):
            self.declared.setdefault((Kind.MEASURE, s.name.text), False)
        expanded: ast.Statement = _map_children(s, lambda e: self.expr(e, frame))
        return expanded

    def _transition(self, s: ast.Transition, name: ast.Name, frame: Frame) -> ast.Transition:
        arcs = self._arcs(s.arcs, frame) + self._reset_instances(s.clauses, frame)
        over = [n for link in s.over for n in self._refs(Kind.LINK, link, frame)]
        clauses = self._clauses(s.clauses, frame)
        for later in self.joins.get(name.text, ()):
            join = later.statement
            assert isinstance(join, ast.Join)
            note = self.report.instance
            self.report.instance = later.frame
            arcs += self._arcs(join.arcs, later.frame)
            arcs += self._reset_instances(join.clauses, later.frame)
            over += [n for link in join.over for n in self._refs(Kind.LINK, link, later.frame)]
            self._check_join(join, s)
            if join.clauses:
                clauses = _merge_clauses(clauses, self._clauses(join.clauses, later.frame))
            self.report.instance = note
        if name.text in self.joins or s.clauses:
            arcs.sort(key=lambda a: a.kind is OUTPUT)  # inputs first, as they are written
        distribution = None if s.distribution is None else self._shared_expr(s.distribution, frame)
        if s.over and not over:
            help = "declare the link for all parameter values, or use `if` to give a delay instead"
            message = f"{quoted(name.text)} is a transfer, but `over` matches no link"
            self.report.error("E0430", message, s.over[0].span, help=help)
            raise EvaluationError
        return ast.Transition(
            span=s.span,
            doc=s.doc,
            name=name,
            arcs=tuple(arcs),
            distribution=distribution,
            over=tuple(over),
            clauses=tuple(c for c in clauses if c.names or c.word != "resets"),
        )

    def _check_join(self, join: ast.Join, transition: ast.Transition) -> None:
        name = quoted(transition.name.text)
        if join.over and not transition.over:
            self.report.error("E0236", f"{name} is no transfer, so it cannot use a link", join.span)
        elif transition.distribution is None and any(c.word == "speed" for c in join.clauses):
            self.report.error("E0236", f"{name} is immediate, so it has no speed", join.span)

    def _reset_instances(self, clauses: Iterable[ast.Clause], frame: Frame) -> list[ast.ArcItem]:
        """Return arcs that restore the initial marking of the instances named after ``resets``."""
        arcs = []
        names = (name for c in clauses if c.word == "resets" for name in c.names)
        for name in filter(frame.scope.names_instance, names):
            for instance in self._refs(Kind.INSTANCE, name, frame):
                for place in self.own_places.get(f"{instance.text}.", ()):
                    arc = ast.ArcItem(kind=FLUSH, factors=(), place=place.name, span=name.span)
                    arcs.append(arc)
                    if place.initial and constant(place.initial, self.values, self.report, ""):
                        arcs.append(replace(arc, kind=OUTPUT, factors=(place.initial,)))
        return arcs

    def _arcs(self, arcs: Iterable[ast.ArcItem], frame: Frame) -> list[ast.ArcItem]:
        flat: list[ast.ArcItem] = []
        for arc in arcs:
            factors = arc.factors and tuple([self._shared_expr(f, frame) for f in arc.factors])
            for place in self._refs(PLACE, arc.place, frame):
                flat.append(ast.ArcItem(kind=arc.kind, factors=factors, place=place, span=arc.span))
        return flat

    def _clauses(self, clauses: Iterable[ast.Clause], frame: Frame) -> list[ast.Clause]:
        return [c if type(c.value) is ast.Number else self._clause(c, frame) for c in clauses]

    def _clause(self, c: ast.Clause, frame: Frame) -> ast.Clause:
        if c.word == "resets":
            transitions = (name for name in c.names if not frame.scope.names_instance(name))
            names = tuple(
                n for name in transitions for n in self._refs(Kind.TRANSITION, name, frame)
            )
            for n in names:
                if n is not c.names[0]:
                    self._require(Kind.TRANSITION, n, frame, clock=True)
            return replace(c, names=names)
        value = c.value and self._shared_expr(c.value, frame)
        return c if value is c.value else ast.Clause(word=c.word, value=value, span=c.span)


class ModelTooLargeError(Exception):
    """The expanded model exceeds a size limit. The error is already reported."""


def _dimension_of(type_: ast.Expr, frame: Frame) -> Dimension:
    kind = kind_of(type_)
    return NUMBER if kind is None or frame.scope.unitless else kind.dimension


def _compare_shape(rows: ast.ListOf, shape: tuple[int, ...], indices: Sequence[Index]) -> str:
    """Say how a nested list differs from the indices of its array; empty if it does not."""
    sizes = [len({*axis}) for axis in zip(*indices, strict=True)]
    if math.prod(sizes) != len(indices):  # A range depends on an earlier index.
        needed = list(Counter(index[0] for index in indices).values())
        given = [len(ast.list_items(row)) for row in rows.items]
        return "" if given == needed else f"must have rows of lengths {needed}, got {given}"
    if [n for n in shape if n != 1] == [n for n in sizes if n != 1]:
        return ""
    actual = " × ".join(map(str, shape)) if all(shape) else "rows of different lengths"
    return f"must have {' × '.join(map(str, sizes))} values, got {actual}"


def _describe_indices(family: Array) -> str:
    """Describe the indices of an array for an error message."""
    indices = sorted(family.members)
    if len(indices) == 1:
        return f"the index {format_index(indices[0])[1:-1]} alone"
    if all(len(i) == 1 for i in indices) and indices[-1][0] - indices[0][0] == len(indices) - 1:
        return f"the indices {indices[0][0]} to {indices[-1][0]}"
    return (
        f"the indices {', '.join(format_index(i)[1:-1] for i in indices[:8])}"
        f"{', …' if len(indices) > 8 else ''}"
    )


def _merge_clauses(clauses: list[ast.Clause], more: Iterable[ast.Clause]) -> list[ast.Clause]:
    """Merge the clauses of a ``join``, so that all its guards, speeds and resets apply."""
    merged = {c.word: c for c in clauses}
    for c in more:
        own = merged.get(c.word)
        if own is None:
            merged[c.word] = c
        elif own.value is not None and c.value is not None:
            op = BinaryOp.MUL if c.word == "speed" else BinaryOp.AND
            merged[c.word] = replace(own, value=ast.Binary(op, own.value, c.value, own.value.span))
        else:
            merged[c.word] = replace(own, names=own.names + c.names)
    return list(merged.values())


def chain(op: BinaryOp, nodes: Sequence[ast.Expr], span: Span) -> ast.Expr:
    """Combine operands as the parser does: from the left, or balanced if there are many."""
    if len(nodes) > LONG_CHAIN:
        half = len(nodes) // 2
        return ast.Binary(
            op, _balanced_tree(op, nodes[:half], span), _balanced_tree(op, nodes[half:], span), span
        )
    node = nodes[0]
    for right in nodes[1:]:
        node = ast.Binary(op, node, right, span)
    return node


def _balanced_tree(op: BinaryOp, nodes: Sequence[ast.Expr], span: Span) -> ast.Expr:
    if len(nodes) == 1:
        return nodes[0]
    half = len(nodes) // 2
    return ast.Binary(
        op, _balanced_tree(op, nodes[:half], span), _balanced_tree(op, nodes[half:], span), span
    )


# --- any node -------------------------------------------------------------------------------------

_NO_EXPRESSIONS = frozenset(
    {"span", "name", "unit", "function", "claim", "doc", "op", "index", "type"}
)


_PARTS: dict[type, tuple[str, ...]] = {}


def _parts(node: Any) -> tuple[str, ...]:
    """Return the fields of a node that may contain value expressions."""
    cached = _PARTS.get(type(node))
    if cached is None:
        cached = _PARTS[type(node)] = tuple(
            f.name for f in fields(node) if f.name not in _NO_EXPRESSIONS
        )
    return cached


def _map_children(node: Any, change: Callable[[ast.Expr], ast.Expr]) -> Any:
    """Apply ``change`` to a node's direct subexpressions, copying only if one changes."""
    changed = {}
    for name in _parts(node):
        before = getattr(node, name)
        after = _map_field(before, change)
        if after is not before:
            changed[name] = after
    return replace(node, **changed) if changed else node


def _map_field(part: Any, change: Callable[[ast.Expr], ast.Expr]) -> Any:
    if isinstance(part, tuple):
        new = tuple(_map_field(p, change) for p in part)
        return part if all(a is b for a, b in zip(new, part, strict=True)) else new
    if isinstance(part, ast.Expr):
        return change(part)
    return (
        _map_children(part, change) if is_dataclass(part) and not isinstance(part, type) else part
    )


def _bind_indices(node: ast.Expr, frame: Frame) -> ast.Expr:
    """Replace only the index variables in an expression by their values."""
    if isinstance(node, ast.Name) and node.text in frame.variables:
        return ast.Value(Fraction(frame.variables[node.text]), NUMBER, node.span)
    bound: ast.Expr = _map_children(node, lambda e: _bind_indices(e, frame))
    return bound


def _shifts(node: Any, variables: frozenset[str]) -> bool:
    """Return whether a declaration uses a computed index such as ``i mod n + 1``."""
    stack = [node]
    while stack:
        top = stack.pop()
        if isinstance(top, ast.Step):
            for index in top.indices:
                bare = isinstance(index, ast.Name | ast.Star)
                if not bare and any(n.text in variables for n in ast.names(index)):
                    return True
        elif isinstance(top, tuple):
            stack.extend(top)
        elif is_dataclass(top) and not isinstance(top, type | Span):
            stack.extend(getattr(top, f.name) for f in fields(top) if f.name != "span")
    return False
