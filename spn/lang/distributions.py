"""Type checking and construction of distribution expressions.

Parametric families are driven by :data:`spn.core.distributions.families.FAMILIES`. Only composite
distributions (mix, shift, scale) and those read from files (fit, empirical) are special cases.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any, Protocol

from spn.core.arrays import Floats
from spn.core.distributions.base import ZERO, Distribution
from spn.core.distributions.factory import build_distribution
from spn.core.distributions.families import (
    FAMILIES,
    Deterministic,
    Exponential,
    Mixture,
    Scaled,
    Shifted,
)
from spn.core.distributions.family import Argument, Family, Form, Parameter, Role, Shape
from spn.core.distributions.joint import Column, SharedDraw, columns_of, map_columns
from spn.core.distributions.joint import joint as joint_distributions
from spn.core.distributions.normal import TruncatedNormal
from spn.core.errors import Diagnostic, Severity, SpnError, closest_match, suggest_closest
from spn.core.expr.dimensions import DATA, NUMBER, TIME, Dimension
from spn.core.expr.nodes import Exact, Node, Number
from spn.core.immutable import immutable
from spn.lang import joint
from spn.lang.evaluate import Frame
from spn.lang.infer import Context, Inference, describe_dimension
from spn.lang.lower import Lowering
from spn.lang.scope import EvaluationError, Kind, Report, Scope
from spn.lang.syntax import ast
from spn.lang.syntax.keywords import COMBINATORS, quoted
from spn.lang.syntax.units import suggest_unit
from spn.structural.lint.questions import ask_about_truncation
lazy from spn.core.distributions import arithmetic
lazy from spn.core.distributions.capped import cap_distribution
lazy from spn.core.distributions.phases import Phases, take_part
lazy from spn.lang.distribution_files import check_file, file_arguments, unify_dimensions

DISTRIBUTIONS = (*FAMILIES, *COMBINATORS)
MAX_PARTS = 10_000  # components of a flattened mixture
MAX_NESTING = 40
MAX_DRAWS = 10**7  # in a sum or maximum
_USAGE = {
    "mix": "probabilities and distributions: mix(0.9: d1, 0.1: d2)",
    "total": "counts and distributions: total(4: d1, 1: d2)",
    "shift": "a distribution and a value: shift(distribution, by)",
    "scale": "a distribution and a value: scale(distribution, factor)",
    "maximum": "a distribution and a count: maximum(distribution, n)",
    "min": "a distribution and a constant: min(distribution, cap)",
    "shared": "one distribution",
    "part": "a distribution and two fractions: part(distribution, from, to)",
    "phases": 'a distribution and a table of steps: phases(distribution, "steps.csv")',
}

NO_MARKINGS = (
    "a distribution cannot depend on token counts, except for exp(rate = …); put a factor after "
    "it instead, as in `~ det(1 ms) scaled 40 + 6 * #batch`"
)


@immutable(kw_only=True)
class Fitted:
    """A fitted distribution with a one-line description and any warnings."""

    distribution: Distribution
    description: str
    warnings: tuple[str, ...] = ()


class Resolver(Protocol):
    """Loader of data files; takes paths and options as written and raises SpnError."""

    warnings: list[str]  # about the data just read; the caller removes them

    def fit(self, file: ast.Text, options: Mapping[str, str]) -> Fitted:
        """Fit a distribution to the durations in a file, in seconds."""

    def samples(self, file: ast.Text, options: Mapping[str, str]) -> tuple[Exact, ...]:
        """Return the durations in a file, in seconds."""

    def rows(self, file: ast.Text, options: Mapping[str, str]) -> Mapping[str, tuple[Exact, ...]]:
        """Return each operation's duration in each recorded step, in seconds."""

    def examples(self, file: ast.Text) -> Floats:
        """Return the durations in a table, shape (steps, operations), for their proportions."""


# --- before values --------------------------------------------------------------------------------


def is_distribution(node: ast.Expr, scope: Scope) -> bool:
    """Return whether an expression denotes a distribution rather than a quantity."""
    if isinstance(node, ast.Conditional):
        return is_distribution(node.then, scope) or is_distribution(node.otherwise, scope)
    if isinstance(node, ast.Call) and not scope.function(node):
        if node.function.text == "min":
            return any(is_distribution(a.value, scope) for a in node.arguments)
        return node.function.text in DISTRIBUTIONS or node.function.text not in (
            "abs",
            "floor",
            "ceil",
            "max",
            "sqrt",
            "ln",
        )
    if not isinstance(node, ast.Name):
        return False
    symbol = scope.values.get(node.head)
    return symbol is not None and symbol.kind is Kind.DIST


def _put_distributions_first(node: ast.Call, scope: Scope) -> tuple[ast.Argument, ...]:
    return tuple(sorted(node.arguments, key=lambda a: not is_distribution(a.value, scope)))


def check_distribution(
    inference: Inference,
    node: ast.Expr,
    expected: Dimension | None,
    where: Context,
    *,
    rates: bool = False,
) -> Dimension | None:
    """Check a distribution and return its dimension, or None if unknown or invalid.

    ``expected`` is the required dimension, if any. ``rates`` allows the rate of an exponential to
    depend on the marking.
    """
    if isinstance(node, ast.Conditional) and is_distribution(node, inference.scope):
        inference.condition(node.test, Context("a choice of distribution", hint=NO_MARKINGS))
        expected = check_distribution(inference, node.then, expected, where) or expected
        return check_distribution(inference, node.otherwise, expected, where)
    if isinstance(node, ast.Name) and is_distribution(node, inference.scope):
        if node.path and not inference.scope.is_element(node):
            return joint.column(inference, node, expected, where)
        return _named_distribution(inference, node, expected, where)
    if not isinstance(node, ast.Call) or not is_distribution(node, inference.scope):
        return _check_bare_quantity(inference, node, expected, where)
    name = node.function.text
    if name == joint.TABLE:
        joint.report_table_call(inference, node)
        return None
    if name in _USAGE:
        return _check_composite(inference, node, expected)
    if name == "fit" or (
        name == "empirical" and node.arguments and isinstance(node.arguments[0].value, ast.Text)
    ):
        return _from_file(inference, node, expected, where)
    family = FAMILIES.get(name)
    if family is None:
        near = _OTHER_NAMES.get(name.casefold()) or closest_match(name, DISTRIBUTIONS)
        available = f"distributions are {', '.join(DISTRIBUTIONS)}"
        inference.report.error(
            "E0201",
            f"there is no distribution {quoted(name)}",
            node.function.span,
            help=f"did you mean {near}?" if near else available,
        )
        return None
    return _family(inference, node, family, expected, rates)


_OTHER_NAMES = {f.distribution.__name__.casefold(): f.name for f in FAMILIES.values()} | {
    "constant": "det",
    "const": "det",
    "gaussian": "normal",
}


def _named_distribution(
    inference: Inference, name: ast.Name, expected: Dimension | None, where: Context
) -> Dimension | None:
    symbol = inference.scope.value(name, inference.report)
    if symbol is None:
        return None
    if joint.is_table(inference, name):
        joint.report_table_name(inference, name)
        return None
    work = unify_dimensions(inference, inference.works.get(symbol.name.text), expected, name, where)
    if work is not None:
        # A distribution parameter takes its dimension from its first use.
        fix_dimension(inference, symbol.name.text, work, name, where)
    return work


def fix_dimension(
    inference: Inference, name: str, work: Dimension, node: ast.Expr, where: Context
) -> None:
    """Give a distribution its dimension, and also the parameters from which it is built."""
    inference.works[name] = work
    for part in inference.parts.pop(name, ()):
        is_known_column = "." in part and part not in inference.works
        if not is_known_column and unify_dimensions(
            inference, inference.works.get(part), work, node, where
        ):
            fix_dimension(inference, part, work, node, where)


def _check_bare_quantity(
    inference: Inference, node: ast.Expr, expected: Dimension | None, where: Context
) -> Dimension | None:
    """Accept a bare quantity as a transfer size; elsewhere report it and suggest ``det``."""
    if expected == DATA or (inference.scope.unitless and where.transfer):
        inside = Context(where.what, hint=NO_MARKINGS)
        return expected if inference.quantity(node, inference.dimension(DATA), inside) else None
    before = len(inference.report.errors)
    inference.infer(node, Context(where.what, markings=True))
    if len(inference.report.errors) == before:
        bare = (
            isinstance(node, ast.Number) and expected is not None and not inference.scope.unitless
        )
        text = (
            suggest_unit(expected, node.span.text)
            if bare and expected is not None
            else node.span.text
        )
        inference.report.error(
            "E0210",
            f"{where.what}: expected a distribution",
            node.span,
            help=f"a constant is det({text})",
        )
    return None


def _check_composite(
    inference: Inference, node: ast.Call, expected: Dimension | None
) -> Dimension | None:
    name = node.function.text
    arguments = node.arguments
    if name == "min":
        arguments = _put_distributions_first(node, inference.scope)
    weighted = name in ("mix", "total")
    count = {"shared": 1, "part": 3}.get(name, 2)
    if weighted:
        count = max(1, len(arguments))
    if len(arguments) != count or any(
        a.name or a.given or bool(a.weight) != weighted for a in arguments
    ):
        inference.report.error("E0207", f"{name}(…) takes {_USAGE[name]}", node.span)
        return None
    inside = Context(f"a part of {name}" if weighted else f"the distribution in {name}(…)")
    for a in arguments if weighted else arguments[:1]:
        if a.weight is not None:
            what = "a probability of mix" if name == "mix" else "a count of total"
            inference.quantity(a.weight, NUMBER, Context(what))
        expected = check_distribution(inference, a.value, expected, inside) or expected
    if name in ("shift", "min"):
        what = "the shift of shift(…)" if name == "shift" else "the cap of min(…)"
        return _work(inference, arguments[1].value, expected, Context(what))
    if name in ("scale", "maximum"):
        what = "the factor of scale(…)" if name == "scale" else "the count of maximum(…)"
        inference.quantity(arguments[1].value, NUMBER, Context(what))
    if name == "part":
        for a in arguments[1:]:
            inference.quantity(a.value, NUMBER, Context("a fraction of part(…)"))
    if name == "phases" and not isinstance(arguments[1].value, ast.Text):
        inference.report.error("E0207", f"phases(…) takes {_USAGE[name]}", node.span)
    return expected


def _from_file(
    inference: Inference, node: ast.Call, expected: Dimension | None, where: Context
) -> Dimension | None:
    check_file(inference, node)
    return unify_dimensions(inference, inference.dimension(TIME), expected, node, where)


def _family(
    inference: Inference, node: ast.Call, family: Family, expected: Dimension | None, rates: bool
) -> Dimension | None:
    bound = _bind_arguments(family, node, inference.report)
    if bound is None:
        return None
    for parameter, argument in bound:
        place = f"{parameter.name} of {family.name}(…)"
        reads = rates and parameter.role is Role.RATE and family.distribution is Exponential
        inside = Context(place, markings=reads, hint=NO_MARKINGS)
        for value in _elements(argument.value, parameter, inference.report):
            expected = _parameter(inference, value, parameter, expected, inside)
    return expected


def _bind_arguments(
    family: Family, node: ast.Call, report: Report
) -> list[tuple[Parameter, ast.Argument]] | None:
    """Bind arguments to a form of the family; report a mismatch and return None."""
    positional = [a for a in node.arguments if a.name is None]
    named = {a.name.text: a for a in node.arguments if a.name is not None}
    if any(a.weight or a.given for a in node.arguments) or len(positional) + len(named) != len(
        node.arguments
    ):
        report.error("E0207", f"{family.name}(…) takes {family.signatures()}, each once", node.span)
        return None
    form = _form(family, len(positional), frozenset(named))
    if form is None:
        _report_no_form(family, node, positional, named, report)
        return None
    by_position = [p for p in form.parameters if p.positional and p.name not in named]
    by_name = {p.name: p for p in form.parameters}
    return [
        *zip(by_position, positional, strict=False),
        *((by_name[n], a) for n, a in named.items()),
    ]


def _form(family: Family, positional: int, named: frozenset[str]) -> Form | None:
    for form in family.forms:
        by_position = [p.name for p in form.parameters if p.positional and p.name not in named]
        if positional <= len(by_position) and form.takes(
            named | frozenset(by_position[:positional])
        ):
            return form
    return None


def _report_no_form(
    family: Family,
    node: ast.Call,
    positional: Sequence[ast.Argument],
    named: dict[str, ast.Argument],
    report: Report,
) -> None:
    available = {p.name for form in family.forms for p in form.parameters}
    for name, a in named.items():
        if name not in available:
            help = (
                suggest_closest(name, available - named.keys()) or f"it takes {family.signatures()}"
            )
            report.error(
                "E0207",
                f"{family.name}(…) has no parameter {quoted(name)}",
                a.name.span if a.name else a.span,
                help=help,
            )
            return
    if positional and not any(p.positional for form in family.forms for p in form.parameters):
        suggestions = " or ".join(
            f"{family.name}({form.parameters[0].name} = {_example(positional[0].value, form)})"
            for form in family.forms
        )
        report.error(
            "E0211",
            f"the parameters of {family.name}(…) must be named",
            positional[0].span,
            help=f"write {suggestions}",
        )
        return
    fitting = [f for f in family.forms if named.keys() <= {p.name for p in f.parameters}]
    one = fitting[0] if len(fitting) == 1 else None
    missing = (
        [p.name for p in one.parameters if p.required and p.name not in named][len(positional) :]
        if one
        else []
    )
    what = (
        f"also needs {', '.join(missing)}"
        if missing
        else "does not accept this combination of parameters"
    )
    report.error(
        "E0207", f"{family.name}(…) {what}", node.span, help=f"it takes {family.signatures()}"
    )


def _example(node: ast.Expr, form: Form) -> str:
    """Format an argument as a form's first parameter, adding a unit if one is needed."""
    if isinstance(node, ast.Number) and form.parameters[0].role in (Role.WORK, Role.RATE):
        return suggest_unit(
            TIME if form.parameters[0].role is Role.WORK else NUMBER / TIME, node.span.text
        )
    return (
        "…"
        if isinstance(node, ast.Quantity) and form.parameters[0].role is Role.RATE
        else node.span.text
    )


def _elements(node: ast.Expr, parameter: Parameter, report: Report) -> Sequence[ast.Expr]:
    """Flatten an argument to scalars; report a wrong shape and return none."""
    if parameter.shape is Shape.SCALAR:
        return [node]
    if not isinstance(node, ast.ListOf):
        report.error("E0204", f"{parameter.name} must be a list: [a, b, …]", node.span)
        return []
    if parameter.shape is Shape.LIST:
        return node.items
    if not all(isinstance(row, ast.ListOf) for row in node.items):
        report.error(
            "E0204", f"{parameter.name} must be a list of rows: [[a, b], [c, d]]", node.span
        )
        return []
    return [value for row in node.items if isinstance(row, ast.ListOf) for value in row.items]


def _parameter(
    inference: Inference,
    node: ast.Expr,
    parameter: Parameter,
    expected: Dimension | None,
    where: Context,
) -> Dimension | None:
    zero = parameter.shape is not Shape.SCALAR and isinstance(node, ast.Number) and node.value == 0
    match parameter.role:
        case Role.WORK:
            return expected if zero else _work(inference, node, expected, where)
        case Role.RATE:
            return expected if zero else _work(inference, node, expected, where, inverse=True)
        case _:
            inference.quantity(node, NUMBER, where)
            return expected


def _work(
    inference: Inference,
    node: ast.Expr,
    expected: Dimension | None,
    where: Context,
    *,
    inverse: bool = False,
) -> Dimension | None:
    """Check a time or size parameter (or its inverse); the first fixes the dimension."""
    if expected is not None:
        inference.quantity(node, NUMBER / expected if inverse else expected, where)
        return expected
    inferred = inference.infer(node, where)
    if inferred is None:
        return None
    work = NUMBER / inferred.dimension if inverse else inferred.dimension
    if work in (TIME, DATA) or inference.scope.unitless:
        return work
    if work == NUMBER:
        unit = NUMBER / TIME if inverse else TIME
        help = f"write {suggest_unit(unit, node.span.text)}" if isinstance(node, ast.Number) else ""
        inference.report.error("E0301", f"{where.what}: the unit is missing", node.span, help=help)
    else:
        what = "1 over a time or a size" if inverse else "a time or a size"
        inference.report.error(
            "E0303",
            f"{where.what}: expected {what}, got {describe_dimension(inferred.dimension)}",
            node.span,
        )
    return None


# --- after values ---------------------------------------------------------------------------------


@lru_cache(maxsize=256, typed=True)
def _build_cached(family: str, /, **arguments: Argument) -> Distribution:
    return build_distribution(FAMILIES[family], arguments)


@dataclass(slots=True)
class Distributions:
    """Builder of checked distributions, which records declarations, fits and warnings."""

    evaluator: Lowering
    frame: Frame  # of the statement that is being built
    report: Report
    resolver: Resolver
    data: dict[int, Any]  # what each call has read from a file, with its warnings
    declared: dict[str, Distribution] = field(default_factory=dict)
    fits: list[str] = field(default_factory=list)
    warnings: list[Diagnostic] = field(default_factory=list)
    # Joint tables by row name.
    tables: dict[str, Mapping[str, Column]] = field(default_factory=dict)
    draws: dict[str, Distribution] = field(default_factory=dict)  # the shared ones
    _draws_named: int = 0
    _uses: Counter[str] = field(default_factory=Counter)  # transitions by shared draw
    _built: dict[Hashable, Distribution] = field(default_factory=dict)
    # The leaves and the depth of each composite. It is kept so that no other gets its id.
    _sizes: dict[int, tuple[int, int, Distribution]] = field(default_factory=dict)
    _scaled: dict[tuple[int, tuple[int, int]], Distribution] = field(default_factory=dict)
    _read_tables: dict[Hashable, Mapping[str, Column]] = field(default_factory=dict)

    def build(self, node: ast.Expr, what: str) -> Distribution:
        """Evaluate a distribution, or report an error and raise EvaluationError."""
        node = self.evaluator.choose(node, self.frame)
        key = self.evaluator.identify(node, self.frame)
        if key in self._built:
            return self._built[key]
        draws_named = self._draws_named
        distribution = self._build(node, what)
        if draws_named == self._draws_named:  # Each use of a shared draw is a new column.
            self._built[key] = distribution
        return distribution

    def _build(self, node: ast.Expr, what: str) -> Distribution:
        if isinstance(node, ast.Name) and node.path[1:]:
            return self._column(node, what)
        if name := self.evaluator.names.find_distribution(node, self.frame):
            if name in self.draws:
                self._draws_named += 1
                column = f"use{self._uses[name] + 1}"
                return SharedDraw(row=name, column=column, marginal=self.draws[name])
            if name not in self.declared:
                raise EvaluationError
            return self.declared[name]
        if not isinstance(node, ast.Call) or not is_distribution(node, self.frame.scope):
            return self._try_build(
                node,
                lambda: build_distribution(FAMILIES["det"], {"value": self._number(node, what)}),
            )
        return self._limit_size(self._call(node, what), node, what)

    def count_use(self, distribution: Distribution) -> Distribution:
        """Make a transition's distribution one use of each shared draw, however often it names it."""
        columns = columns_of(distribution) if self.draws else ()
        if not (rows := {c.row for c in columns if c.row in self.draws}):
            return distribution
        self._uses.update(rows)
        if all(c.column == f"use{self._uses[c.row]}" for c in columns):
            return distribution

        def rename(column: Column) -> Column:
            if column.row not in rows:
                return column
            return column.of(column.row, f"use{self._uses[column.row]}")

        return map_columns(distribution, rename)

    def declare(self, name: str, node: ast.Expr, override: Distribution | None) -> None:
        """Evaluate a ``dist`` declaration, unless the caller supplies an ``override``."""
        node = self.evaluator.choose(node, self.frame)
        alias = self.evaluator.names.find_distribution(node, self.frame)
        if override is None and isinstance(node, ast.Call) and node.function.text == joint.TABLE:
            self.tables[name] = {
                c: distribution.of(name) for c, distribution in self._table(node).items()
            }
        elif override is None and alias is not None and alias in self.tables:
            self.tables[name] = {
                c: distribution.of(name) for c, distribution in self.tables[alias].items()
            }
        elif override is None and isinstance(node, ast.Call) and node.function.text == "shared":
            distribution = self._independent(node.arguments[0].value, quoted(name))
            if arithmetic.constant_value(distribution) is not None:
                self.declared[name] = distribution
            else:
                self.draws[name] = distribution
        else:
            self.declared[name] = override or self.build(node, quoted(name))

    def _table(self, node: ast.Call) -> Mapping[str, Column]:
        """Load the columns of a joint table, once per expression."""
        if (key := self.evaluator.identify(node, self.frame)) not in self._read_tables:
            if joint.from_file(node):
                file, options = file_arguments(node)
                columns = self._read(node, lambda: self.resolver.rows(file, options))
            else:
                columns = {
                    a.name.text: self._evaluate_list(a.value)
                    for a in node.arguments
                    if a.name is not None
                }
            self._read_tables[key] = self._try_build(node, lambda: joint_distributions("", columns))
        return self._read_tables[key]

    def _evaluate_list(self, node: ast.Expr) -> tuple[Exact, ...]:
        return (
            tuple(self._number(v, "a recorded value") for v in node.items)
            if isinstance(node, ast.ListOf)
            else ()
        )

    def _column(self, node: ast.Name, what: str) -> Distribution:
        table = self.evaluator.names.find_table(node, self.frame)
        name = node.path[1].text
        if table in self.declared:
            self.report.error(
                "E0416",
                f"{what}: {quoted(table)} is one distribution, it has no columns",
                node.span,
            )
        if table not in self.tables:
            raise EvaluationError
        if name not in self.tables[table]:
            has = list(self.tables[table])
            message = f"{what}: {quoted(table)} has no column {quoted(name)}"
            self.report.error("E0416", message, node.span, help=joint.column_help(name, has))
            raise EvaluationError
        return self.tables[table][name]

    def rate(self, node: ast.Expr, what: str) -> Node | None:
        """Return the rate of ``exp(rate = ...)`` if it depends on the marking, else None."""
        node = self.evaluator.choose(node, self.frame)
        if (
            not isinstance(node, ast.Call)
            or FAMILIES.get(node.function.text) is not FAMILIES["exp"]
        ):
            return None
        argument = next(
            (a for a in node.arguments if a.name is not None and a.name.text == "rate"), None
        )
        tree = (
            self.evaluator.expression(argument.value, self.frame, f"the rate of {what}")
            if argument
            else None
        )
        return None if isinstance(tree, Number) else tree

    def _limit_size(self, d: Distribution, node: ast.Expr, what: str) -> Distribution:
        """Return a distribution unless it has too many components, or nests them too deeply."""
        if isinstance(d, Mixture | Scaled | Shifted):
            parts = [part for _, part in d.parts] if isinstance(d, Mixture) else [d.distribution]
            counts, depths, _ = zip(
                *(self._sizes.get(id(x), (1, 1, x)) for x in parts), strict=True
            )
            self._sizes[id(d)] = sum(counts), 1 + max(depths), d
            if sum(counts) > MAX_PARTS or max(depths) >= MAX_NESTING:
                message = f"{what}: too many distributions inside distributions"
                self.report.error("E0409", message, node.span)
                raise EvaluationError
        return d

    def _call(self, node: ast.Call, what: str) -> Distribution:
        name = node.function.text
        arguments = node.arguments
        match name:
            case "mix":
                parts = tuple(
                    (float(self._number(a.weight, "a probability")), self.build(a.value, what))
                    for a in arguments
                    if a.weight
                )
                return self._try_build(node, lambda: Mixture(parts=parts))
            case "shift":
                distribution = self.build(arguments[0].value, what)
                by = self._number(arguments[1].value, "the shift")
                return self._try_build(
                    node, lambda: Shifted(distribution=distribution, by=by) if by else distribution
                )
            case "scale":
                return self._scale(node, what)
            case "min":
                random, constant = _put_distributions_first(node, self.frame.scope)
                whole = self._independent(random.value, what)
                cap = self._number(constant.value, "the cap")
                return self._try_build(node, lambda: cap_distribution(whole, cap))
            case "maximum":
                part = self._independent(arguments[0].value, what)
                n = self._count(arguments[1].value)
                return self._try_build(node, lambda: arithmetic.maximum(part, n))
            case "part":
                whole = self.build(arguments[0].value, what)
                start, end = (self._number(a.value, "a fraction of part(…)") for a in arguments[1:])
                return self._try_build(node, lambda: take_part(whole, start, end))
            case "phases":
                return self._load_phases(node, what)
            case "total":
                terms = tuple(
                    (self._count(a.weight), self._independent(a.value, what))
                    for a in arguments
                    if a.weight
                )
                return self._try_build(node, lambda: arithmetic.total(terms))
            case "shared":
                message = "shared(…) needs a name of its own"
                self.report.error("E0416", message, node.span, help="write dist x = shared(…)")
                raise EvaluationError
            case "fit":
                return self._fit_file(node)
            case "empirical" if isinstance(arguments[0].value, ast.Text):
                return self._load_empirical(node)
        return self._of_family(node, FAMILIES[name], what)

    def _scale(self, node: ast.Call, what: str) -> Distribution:
        distribution = self.build(node.arguments[0].value, what)
        by = self._number(node.arguments[1].value, "the factor")
        if by == 1:
            return distribution
        # Scaling by 0 gives the constant 0, as in an all-reduce with one worker.
        if by == 0:
            return Deterministic(value=ZERO)
        key = id(distribution), by.as_integer_ratio()  # a fraction hashes slowly
        if (scaled := self._scaled.get(key)) is None:
            scaled = self._scaled[key] = self._try_build(
                node, lambda: Scaled(distribution=distribution, by=by)
            )
        return scaled

    def _independent(self, node: ast.Expr, what: str) -> Distribution:
        """Build a distribution that must not be correlated with any other."""
        distribution = self.build(node, what)
        if columns_of(distribution):
            message = f"{what}: a joint or shared draw would lose its correlation here"
            self.report.error("E0416", message, node.span)
            raise EvaluationError
        return distribution

    def _count(self, node: ast.Expr) -> int:
        value = self._number(node, "a number of draws")
        if value != int(value) or not 0 <= value <= MAX_DRAWS:
            message = f"a number of draws must be an integer from 0 to {MAX_DRAWS:,}, got {float(value):g}"
            self.report.error("E0402", message, node.span)
            raise EvaluationError
        return int(value)

    def _of_family(self, node: ast.Call, family: Family, what: str) -> Distribution:
        bound = _bind_arguments(family, node, self.report)
        if bound is None:
            raise EvaluationError
        arguments = {p.name: self._argument(a.value, p, f"{p.name} of {what}") for p, a in bound}
        distribution = self._try_build(node, lambda: _build_cached(family.name, **arguments))
        if isinstance(distribution, TruncatedNormal) and distribution.misses_stated_mean:
            self.warnings.append(ask_about_truncation(distribution, node.span))
        return distribution

    def _argument(self, node: ast.Expr, parameter: Parameter, what: str) -> Argument:
        if isinstance(node, ast.ListOf):
            if parameter.shape is Shape.MATRIX:
                return tuple(
                    tuple(self._number(v, what) for v in row.items)
                    for row in node.items
                    if isinstance(row, ast.ListOf)
                )
            return tuple(self._number(v, what) for v in node.items)
        value = self._number(node, what)
        if parameter.whole and value != int(value):
            self.report.error(
                "E0401", f"{what} must be an integer, not {float(value):g}", node.span
            )
            raise EvaluationError
        return value

    def _number(self, node: ast.Expr, what: str) -> Exact:
        return self.evaluator.number(node, self.frame, what)

    def _try_build[T](self, node: ast.Expr, build: Callable[[], T]) -> T:
        try:
            return build()
        except (ValueError, ArithmeticError) as e:
            self.report.error("E0410", str(e), node.span)
            raise EvaluationError from None

    def _fit_file(self, node: ast.Call) -> Distribution:
        file, options = file_arguments(node)
        fit = self._read(node, lambda: self.resolver.fit(file, options))
        self.fits.append(fit.description)
        return fit.distribution

    def _load_phases(self, node: ast.Call, what: str) -> Distribution:
        total = self._independent(node.arguments[0].value, what)
        file = node.arguments[1].value
        assert isinstance(file, ast.Text)
        examples = self._read(node, lambda: self.resolver.examples(file))
        return self._try_build(node, lambda: Phases(total=total, examples=examples))

    def _load_empirical(self, node: ast.Call) -> Distribution:
        file, options = file_arguments(node)
        numbers = self._read(node, lambda: self.resolver.samples(file, options))
        return self._try_build(
            node, lambda: build_distribution(FAMILIES["empirical"], {"values": numbers})
        )

    def _read[T](self, node: ast.Call, read: Callable[[], T]) -> T:
        try:
            if id(node) not in self.data:
                self.data[id(node)] = read(), list(self.resolver.warnings)
        except SpnError as e:
            for d in e.diagnostics:
                self.report.error(d.code, d.message, node.span, help=d.help, notes=d.notes)
            raise EvaluationError from None
        data: T
        data, warnings = self.data[id(node)]
        self.warnings += [
            Diagnostic(code="W0402", message=w, span=node.span, severity=Severity.WARNING)
            for w in (data.warnings if isinstance(data, Fitted) else warnings)
        ]
        self.resolver.warnings.clear()
        return data
