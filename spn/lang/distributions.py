"""Construction of distributions from expressions that have passed the type check."""

from collections import Counter
from collections.abc import Callable, Hashable, Mapping
from dataclasses import dataclass, field, replace
from functools import lru_cache
from typing import Any, Protocol

from spn.core.arrays import Floats
from spn.core.distributions.base import ZERO, Distribution
from spn.core.distributions.factory import build_distribution
from spn.core.distributions.families import FAMILIES, Deterministic, Mixture, Scaled, Shifted
from spn.core.distributions.family import Argument, Family, Parameter, Shape, check_magnitude
from spn.core.distributions.joint import Column, SharedDraw, columns_of, map_columns
from spn.core.distributions.joint import joint as joint_distributions
from spn.core.distributions.normal import TruncatedNormal
from spn.core.distributions.replay import Replay
from spn.core.errors import Diagnostic, Severity, SpnError
from spn.core.expr.nodes import Exact, Node, Number
from spn.core.immutable import immutable
from spn.lang import joint
from spn.lang.distribution_types import bind_arguments, is_distribution, put_distributions_first
from spn.lang.evaluate import Frame
from spn.lang.lower import Lowering
from spn.lang.scope import EvaluationError, Report
from spn.lang.syntax import ast
from spn.lang.syntax.keywords import quoted
from spn.structural.lint.questions import ask_about_truncation
lazy from spn.core.distributions import arithmetic
lazy from spn.core.distributions.capped import cap_distribution
lazy from spn.core.distributions.phases import Phases, take_part
lazy from spn.lang.distribution_files import file_arguments, split_position

MAX_PARTS = 10_000  # components of a flattened mixture
MAX_NESTING = 40
MAX_DRAWS = 10**7  # in a sum or maximum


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

    def empirical(self, file: ast.Text, options: Mapping[str, str]) -> Distribution:
        """Return the empirical distribution of the durations in a file."""

    def replay(self, file: ast.Text, options: Mapping[str, str]) -> Distribution:
        """Return the durations in a file in their order."""

    def rows(self, file: ast.Text, options: Mapping[str, str]) -> Mapping[str, tuple[Exact, ...]]:
        """Return each operation's duration in each recorded step, in seconds."""

    def examples(self, file: ast.Text) -> Floats:
        """Return the durations in a table, shape (steps, operations), for their proportions."""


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
                by = self._magnitude(arguments[1].value, "the shift")
                return self._try_build(
                    node, lambda: Shifted(distribution=distribution, by=by) if by else distribution
                )
            case "scale":
                return self._scale(node, what)
            case "min":
                random, constant = put_distributions_first(node, self.frame.scope)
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
            case "empirical" | "replay" if isinstance(arguments[0].value, ast.Text):
                read = self.resolver.replay if name == "replay" else self.resolver.empirical
                return self._try_build(
                    node, lambda: self._read(node, lambda: read(*file_arguments(node)))
                )
            case "replay":
                listed, position = split_position(node)
                values = self._of_family(listed, FAMILIES[name], what)
                assert isinstance(values, Replay)
                return self._try_build(node, lambda: replace(values, position=position))
        return self._of_family(node, FAMILIES[name], what)

    def _scale(self, node: ast.Call, what: str) -> Distribution:
        distribution = self.build(node.arguments[0].value, what)
        by = self._magnitude(node.arguments[1].value, "the factor")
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
        bound = bind_arguments(family, node, self.report)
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

    def _magnitude(self, node: ast.Expr, what: str) -> Exact:
        value = self._number(node, what)
        self._try_build(node, lambda: check_magnitude(what, value))
        return value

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
