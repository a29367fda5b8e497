"""Namespaces and name lookup.

Parameters, distributions and measures share a namespace and cannot be named after units. Places,
transitions and links each have their own. A link and a transition must still differ, since
``utilisation(...)`` accepts both.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from spn.core.errors import Diagnostic, closest_match
from spn.core.expr.dimensions import Dimension
from spn.core.expr.units import TIME_WORDS, UNITS
from spn.core.grouping import group_pairs
from spn.core.immutable import immutable
from spn.core.net.names import get_array, get_statement, list_indices
from spn.core.source import Span
from spn.lang.syntax import ast
from spn.lang.syntax.keywords import quoted


class Kind(StrEnum):
    """Kinds of declared names, spelled as in error messages."""

    PARAM = "parameter"
    FORMULA = "formula"
    DIST = "distribution"
    MEASURE = "measure"
    PLACE = "place"
    TRANSITION = "transition"
    LINK = "link"
    PROPERTY = "property"
    INSTANCE = "instance"
    INDEX = "index"


INHERITED = (Kind.PARAM, Kind.FORMULA, Kind.DIST)  # what a component sees of its file
VALUES = (*INHERITED, Kind.MEASURE)
FORMALS = {"dist": Kind.DIST, "place": Kind.PLACE, "link": Kind.LINK, "transition": Kind.TRANSITION}


class EvaluationError(Exception):
    """A value that an expression needs could not be computed; the reason is already reported."""


@dataclass(slots=True)
class Report:
    """Error collector; ``patience`` limits the total work spent on spelling suggestions."""

    errors: list[Diagnostic] = field(default_factory=list)
    patience: int = 200_000
    # Its text identifies the current replica. Each error is reported for its first replica only.
    instance: object = ""
    has_skipped: bool = False  # a statement, which an error must explain
    _seen: set[tuple[str, Span]] = field(default_factory=set)

    def nearest(self, name: str, candidates: Collection[str]) -> str | None:
        """Return the candidate most similar to ``name``, or None."""
        self.patience -= len(candidates)
        return closest_match(name, candidates) if self.patience > 0 else None

    def error(
        self,
        code: str,
        message: str,
        span: Span | None,
        *,
        label: str = "",
        help: str = "",
        notes: Iterable[str] = (),
    ) -> None:
        """Record an error. Repetitions in other instances of a component are dropped."""
        if (replica := str(self.instance)) and span is not None:
            notes = [*notes, replica]
            if (code, span) in self._seen:
                return
            self._seen.add((code, span))
        self.errors.append(
            Diagnostic(
                code=code, message=message, span=span, label=label, help=help, notes=tuple(notes)
            )
        )


@immutable()
class Symbol:
    """A declared name; a value can be used only after its ``order`` and ``position``.

    ``order`` numbers the top-level statements, which may come from several files. ``position`` is
    an offset in the text.
    """

    kind: Kind
    name: ast.Name
    position: int
    immediate: bool = False
    rank: int = 0  # how many indices it has
    branches: tuple[tuple[int, int], ...] = ()  # the enclosing `if` branches
    use: ast.Use | None = None  # of an instance
    order: int = -1
    function: ast.Param | None = None
    formula: ast.Param | None = None


@immutable()
class FormulaUse:
    """A reference to a ``let`` that depends on the marking.

    Attributes
    ----------
    definition : ast.Param
        The ``let`` statement.
    arguments : tuple
        The index expressions of an element, or the arguments of a call with None for a default.
    instance : ast.Name or None
        The ``w[2]`` in ``w[2].busy``.
    """

    definition: ast.Param
    arguments: tuple[ast.Expr | None, ...]
    instance: ast.Name | None = None


@dataclass(slots=True)
class Component:
    """A component with its scope and file; it is not expanded if ``broken`` by an error."""

    statement: ast.Component
    scope: Scope
    home: Module
    # Dimensions of its distribution parameters, inferred from the body.
    works: dict[str, Dimension | None] = field(default_factory=dict)
    broken: bool = False
    depth: int = 0  # of the instances nested in it

    @property
    def name(self) -> str:
        """The declared name."""
        return self.statement.name.text

    def inherit[T](self, values: Mapping[str, T]) -> dict[str, T]:
        """Copy values of the file by name, except those that the component's own names hide."""
        own = {name for name in self.scope.values if self.scope.home_of(name)}
        return {name: value for name, value in values.items() if name not in own}


@dataclass(slots=True)
class Module:
    """A file with its scope, its imports and the statements that passed their checks."""

    file: ast.File
    scope: Scope
    libraries: Mapping[str, Module] = field(default_factory=dict)
    valid: list[ast.Statement] = field(default_factory=list)


@dataclass(slots=True)
class Scope:
    """All names of a file, and which of them are used."""

    values: dict[str, Symbol] = field(default_factory=dict)
    places: dict[str, Symbol] = field(default_factory=dict)
    transitions: dict[str, Symbol] = field(default_factory=dict)
    links: dict[str, Symbol] = field(default_factory=dict)
    properties: dict[str, Symbol] = field(default_factory=dict)
    instances: dict[str, Symbol] = field(default_factory=dict)
    components: dict[str, Component] = field(default_factory=dict)
    file: Module | None = None
    used_components: set[str] = field(default_factory=set)
    libraries: Mapping[str, Module] = field(default_factory=dict)
    derived_measure: ast.Measure | None = None  # stands for the staleness that roles define
    within: str = ""  # the name of the component, if this is the scope of one
    # the values of the file, for a component
    outer: Mapping[str, Symbol] = field(default_factory=dict)
    check_index: Callable[[ast.Expr], object] = lambda node: None
    unitless: bool = False
    used: set[tuple[Kind, str]] = field(default_factory=set)
    formula_uses: dict[int, FormulaUse] = field(default_factory=dict)  # by id of a name or call
    invalid_formulas: set[int] = field(default_factory=set)  # ids of definitions with errors
    statement: Span | None = None  # the one being read
    in_constant: bool = False  # whether it is evaluated with the parameters, before all others
    orders: dict[int, int] = field(default_factory=dict)  # id of a top-level statement -> number
    order: int = -1  # number of the top-level statement being read
    _flat: dict[tuple[Kind, str], list[str]] | None = None  # quoted names, by their array

    def enter(self, statement: ast.Statement) -> None:
        """Make a statement the one being read."""
        self.statement = statement.span
        self.in_constant = isinstance(statement, ast.Param | ast.Formula | ast.Require)
        self.order = self.orders.get(id(statement), self.order)

    def space(self, kind: Kind) -> dict[str, Symbol]:
        """Return the symbol table that holds names of this kind."""
        match kind:
            case Kind.PLACE:
                return self.places
            case Kind.TRANSITION:
                return self.transitions
            case Kind.LINK:
                return self.links
            case Kind.PROPERTY:
                return self.properties
            case Kind.INSTANCE:
                return self.instances
            case _:
                return self.values

    def use(self, kind: Kind, name: ast.Name, report: Report, *, stars: bool = False) -> bool:
        """Mark a node as used; report an undeclared one and return False."""
        return self.find(kind, name, report, stars=stars) is not None

    def find(
        self, kind: Kind, name: ast.Name, report: Report, *, stars: bool = False
    ) -> Symbol | None:
        """Look up a node and mark it as used, or report an error and return None.

        ``stars`` allows wildcard indices.
        """
        if self.within and self._is_outside(kind, name):
            _report_outside(kind, name, self.within, report)
            return None
        if (flat := self.match_flat(kind, name)) and (stars or len(flat) == 1):
            self.used.update((kind, text) for text in flat)
            return self.space(kind)[flat[0]]
        if name.path:
            return _find_path(kind, name, self, report, stars)
        symbol = self.space(kind).get(name.text)
        if symbol is None:
            report_undeclared(kind, name, self, report)
            return None
        self.used.add((kind, name.text))
        return symbol if _has_rank(symbol, 0, name.text, name.span, report, stars) else None

    def match_flat(self, kind: Kind, name: ast.Name) -> list[str]:
        """Return the nodes of a flat file that a name means as it did before the export.

        There, ``received[*]`` matches the quoted name `received[1]`, and ``quit`` the arm `quit@menu`.
        """
        if self._flat is None:
            nodes = ((k, text) for k in (Kind.PLACE, Kind.TRANSITION) for text in self.space(k))
            self._flat = group_pairs(((k, get_array(x)), x) for k, x in nodes if get_array(x) != x)
        if not self._flat:
            return []
        if not (steps := name.path):
            arms = (
                ()
                if name.text in self.space(kind)
                else self._flat.get((kind, get_array(name.text)), ())
            )
            return [text for text in arms if get_statement(text) == name.text]
        if steps[0].text in (self.instances if steps[1:] else self.space(kind)):
            return []
        indices = [index for step in steps for index in step.indices]
        return [
            text
            for text in self._flat.get((kind, ".".join(step.text for step in steps)), ())
            if len(own := list_indices(text)) == len(indices)
            and all(map(_matches, indices, own, strict=True))
        ]

    def _is_outside(self, kind: Kind, name: ast.Name) -> bool:
        """Return whether a component names a node of its file, which it cannot see."""
        if self.file is None or kind not in FORMALS.values():
            return False
        return self.file.scope.leads_to(kind, name) and not self.leads_to(kind, name)

    def means_unit(self, name: ast.Name) -> bool:
        """Return whether a name in an expression is a unit, as ``hour`` is unless it is declared."""
        if name.text not in UNITS or name.in_quotes:
            return False
        return name.text not in TIME_WORDS or not (name.text in self.values or self.unitless)

    def is_element(self, name: ast.Name) -> bool:
        """Return whether a name is an element of an array of values, such as ``size[2]``."""
        symbol = self.values.get(name.path[0].text) if len(name.path) == 1 else None
        return symbol is not None and symbol.rank > 0

    def function(self, call: ast.Call) -> ast.Param | None:
        """Return the ``let`` that a call refers to, or None for a built-in function."""
        symbol = self.values.get(call.function.text)
        return None if symbol is None else symbol.function

    def home_of(self, name: str) -> bool:
        """Return whether a value is declared in this scope rather than inherited."""
        symbol = self.values[name]
        return self.outer.get(name) is not symbol

    def component(self, use: ast.Use) -> Component | None:
        """Return the component that a ``use`` refers to, or None."""
        if use.library is None:
            return self.components.get(use.component.text)
        library = self.libraries.get(use.library.text)
        return library.scope.components.get(use.component.text) if library is not None else None

    def leads_to(self, kind: Kind, name: ast.Name) -> bool:
        """Return whether a name or path resolves to a symbol of this kind."""
        if self.match_flat(kind, name):
            return True
        scope = self
        steps = name.path or (ast.PathSegment(name.text, (), name.span),)
        for step in steps[:-1]:
            symbol = scope.instances.get(step.text)
            inner = (
                scope.component(symbol.use)
                if symbol is not None and symbol.use is not None
                else None
            )
            if inner is None:
                return False
            scope = inner.scope
        return steps[-1].text in scope.space(kind)

    def names_instance(self, name: ast.Name) -> bool:
        """Return whether a name after ``resets`` is that of an instance, not of a transition."""
        return self.leads_to(Kind.INSTANCE, name) and not self.leads_to(Kind.TRANSITION, name)

    def value(self, name: ast.Name, report: Report) -> Symbol | None:
        """Look up a parameter, distribution or measure, which must be declared before use."""
        step = name.path[0] if name.path else ast.PathSegment(name.text, (), name.span)
        symbol = self.values.get(step.text)
        if symbol is None:
            _unknown_value(name, self, report)
            return None
        self.used.add((symbol.kind, step.text))
        _check_indices(step, self)
        if not _has_rank(symbol, len(step.indices), step.text, name.span, report, step=step):
            return None
        if symbol.kind is Kind.PARAM and symbol.rank and symbol.order == self.order:
            return symbol  # an element may depend on earlier elements of its array
        if symbol.kind in (Kind.PARAM, Kind.FORMULA) and symbol.order > self.order:
            # Imports and redeclarations move statements, but parameters get their values first.
            is_written_below = _is_above(name, symbol.name)
            # A later parameter `day` must not change the meaning of `2/day` in an imported file.
            is_foreign = name.span.source is not symbol.name.span.source
            may_be_unit = is_foreign and name.text in TIME_WORDS
            if not (self.in_constant or is_written_below or may_be_unit):
                return symbol
        # An override has its own source text, so use the position of the statement it replaces.
        inside = self.statement is None or name.span.source is self.statement.source
        at = name.span.start if inside or self.statement is None else self.statement.start
        if (symbol.order, symbol.position) >= (self.order, at):
            report.error(
                "E0205",
                f"{symbol.kind} {quoted(name.text)} is used before it is declared",
                name.span,
                help=self._where_to_declare(name, symbol),
            )
            return None
        return symbol

    def _where_to_declare(self, name: ast.Name, symbol: Symbol) -> str:
        if name.text in TIME_WORDS:
            return f"declare it above; if you mean the unit, write (1 {name.text})"
        if (
            _is_above(symbol.name, name) and symbol.order > self.order
        ):  # only a redeclaration moves a statement up
            return (
                "declare it above the import: a redeclaration takes the position of the imported "
                "declaration that it replaces. If it needs an imported value, write its expression here"
            )
        return "declare it above"


def _matches(index: ast.Expr, text: str) -> bool:
    return isinstance(index, ast.Star) or (
        isinstance(index, ast.Number) and str(index.value) == text
    )


def _is_above(first: ast.Name, second: ast.Name) -> bool:
    return first.span.source is second.span.source and first.span.start < second.span.start


def _find_path(
    kind: Kind, name: ast.Name, scope: Scope, report: Report, stars: bool
) -> Symbol | None:
    """Resolve a path such as ``w[2].idle``."""
    inside = scope
    within = ""
    for step in name.path[:-1]:
        symbol = inside.instances.get(step.text)
        if symbol is None or symbol.use is None:
            _no_instance(step, inside, within, report)
            return None
        inside.used.add((Kind.INSTANCE, step.text))
        _check_indices(step, scope)
        component = inside.component(symbol.use)
        if (
            not _has_rank(symbol, len(step.indices), step.text, step.span, report, stars, step)
            or component is None
        ):
            return None
        inside = component.scope
        within = component.name
    last = name.path[-1]
    _check_indices(last, scope)
    member = inside.space(kind).get(last.text)
    if member is None or (inside is not scope and not _is_member(member, kind, inside)):
        plain = ast.Name(last.text, last.span)
        if inside is scope:
            report_undeclared(kind, plain, inside, report)
        else:
            _no_member(kind, plain, inside, within, report)
        return None
    inside.used.add((kind, last.text))
    return (
        member
        if _has_rank(member, len(last.indices), last.text, last.span, report, stars, last)
        else None
    )


def _is_member(symbol: Symbol, kind: Kind, component: Scope) -> bool:
    """Return whether a component declares a name itself, instead of receiving or inheriting it."""
    is_inherited = component.outer.get(symbol.name.text) is symbol
    return symbol.kind is kind and symbol.position >= 0 and not is_inherited


def _check_indices(step: ast.PathSegment, scope: Scope) -> None:
    for index in step.indices:
        if not isinstance(index, ast.Star):
            scope.check_index(index)


def _has_rank(
    symbol: Symbol,
    index_count: int,
    text: str,
    span: Span,
    report: Report,
    stars: bool = False,
    step: ast.PathSegment | None = None,
) -> bool:
    """Check the number of indices and the use of wildcards."""
    if index_count != symbol.rank:
        if not index_count:
            example = f"{quoted(text)}[{', '.join('1' for _ in range(symbol.rank))}]"
            also = f", or {quoted(text)}[*] for all of them" if stars and symbol.rank == 1 else ""
            report.error(
                "E0231",
                f"{quoted(text)} has {_indices(symbol.rank)}",
                span,
                help=f"write {example}{also}",
            )
        else:
            has = f"{_indices(symbol.rank)}, here are {index_count}" if symbol.rank else "no index"
            report.error("E0231", f"{symbol.kind} {quoted(text)} has {has}", span)
        return False
    star = (
        next((i for i in step.indices if isinstance(i, ast.Star)), None)
        if step is not None
        else None
    )
    if star is not None and not stars:
        help = (
            "it is allowed in lists of arcs, after `resets` and after `over`; sum(… for i in 1..n) "
            "goes over an index elsewhere, and `time from` needs single transitions that all jobs pass"
        )
        report.error(
            "E0231",
            "`*` as an index means all elements, but only one is allowed here",
            star.span,
            help=help,
        )
        return False
    return True


def _indices(rank: int) -> str:
    return "an index" if rank == 1 else f"{rank} indices"


def _no_instance(step: ast.PathSegment, scope: Scope, within: str, report: Report) -> None:
    near = report.nearest(step.text, scope.instances)
    of = f" in component {quoted(within)}" if within else ""
    if near:
        help = f"did you mean {quoted(near)}?"
    else:  # The measures of library/worker.spn, for one, need an instance from the importing file.
        index = "[i in 1..n]" if step.indices else ""
        help = f"declare it in your model, as in `use COMPONENT {quoted(step.text)}{index}(…)`"
    report.error("E0201", f"there is no instance {quoted(step.text)}{of}", step.span, help=help)


def _no_member(kind: Kind, name: ast.Name, scope: Scope, within: str, report: Report) -> None:
    own = [n for n, s in scope.space(kind).items() if _is_member(s, kind, scope)]
    near = report.nearest(name.text, own)
    if name.text in scope.space(kind) and kind is not Kind.FORMULA:
        help = f"{quoted(name.text)} is a parameter of it: name what it is given"
    elif near:
        help = f"did you mean {quoted(near)}?"
    elif own:
        help = f"it has {', '.join(map(quoted, own))}"
    else:
        help = ""
    report.error(
        "E0201",
        f"component {quoted(within)} has no {kind} {quoted(name.text)}",
        name.span,
        help=help,
    )


def report_undeclared(kind: Kind, name: ast.Name, scope: Scope, report: Report) -> None:
    """Report an undeclared name and suggest a similar one."""
    near = report.nearest(name.text, scope.space(kind))
    other = _elsewhere(name.text, scope)
    if name.in_quotes and quoted(name.text) == name.text and not name.text.isidentifier():
        message = f"{kind} `{name.text}` is not declared"
        report.error(
            "E0201",
            message,
            name.span,
            help=f"an element of an array, or of an instance, has no backquotes: {name.text}",
        )
        return
    if near:
        help = f"did you mean {quoted(near)}?"
    elif other:
        help = f"there is a {other} of that name"
    else:
        help = _how_to_declare(kind, name.text)
    report.error("E0201", f"{kind} {quoted(name.text)} is not declared", name.span, help=help)


def _report_outside(kind: Kind, name: ast.Name, component: str, report: Report) -> None:
    """Advise an argument. A declaration in the component would give each instance its own node."""
    given = name.span.text
    formal = quoted(name.path[-1].text if name.path else name.text)
    help = (
        f"pass it as an argument: add `{formal} : {kind}` to the parameters of {component}, and "
        f"`{formal} = {given}` to each `use {component}`"
    )
    if name.path:
        help += f". An argument is a single {kind}, so write `{formal}` here"
    message = f"{kind} {given} is declared outside component {component}, which cannot see it"
    report.error("E0201", message, name.span, help=help)


def _elsewhere(name: str, scope: Scope) -> Kind | None:
    spaces = (scope.values, scope.places, scope.transitions, scope.links)
    return next((space[name].kind for space in spaces if name in space), None)


def _how_to_declare(kind: Kind, name: str) -> str:
    how = {Kind.PLACE: f"place {quoted(name)}", Kind.LINK: f"link {quoted(name)}(capacity = …)"}
    return f"declare it: `{how[kind]}`" if kind in how else ""


def _unknown_value(name: ast.Name, scope: Scope, report: Report) -> None:
    text = name.text
    if text in scope.places:
        help = f"for the marking of the place write #{quoted(text)}"
    elif text in scope.transitions:
        help = f"{quoted(text)} is a transition: throughput({quoted(text)}) is its firing rate"
    elif text in scope.links:
        help = f"{quoted(text)} is a link: utilisation({quoted(text)}) is its load"
    elif text.casefold() in ("infinite", "infinity", "infty"):
        help = "infinitely many servers are written servers inf"
    else:
        near = report.nearest(text, [*scope.values, *UNITS])
        marking = None if near else report.nearest(text, scope.places)
        if near:
            help = f"did you mean {quoted(near)}?"
        elif marking:
            help = f"did you mean #{quoted(marking)}?"
        else:
            help = ""
    report.error("E0201", f"{quoted(text)} is not declared", name.span, help=help)
