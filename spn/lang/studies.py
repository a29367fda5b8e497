"""Evaluation of sweep points and ``where`` clauses, and validation of query arguments."""

import math
from collections.abc import Iterable, Mapping
from dataclasses import replace
from fractions import Fraction

from spn.core.expr.nodes import Exact
from spn.core.immutable import immutable
from spn.core.measure import Delay, Horizon, Passage, Quantile, Special, Staleness
from spn.core.model import Parameter
from spn.lang.arithmetic import LARGEST
from spn.lang.constants import define_constant
from spn.lang.evaluate import Evaluator, Frame
from spn.lang.parameters import check_value
from spn.lang.scope import EvaluationError, Module, Report
from spn.lang.syntax import ast
from spn.lang.syntax.keywords import quoted
from spn.lang.syntax.units import is_reserved_unit

MAX_POINTS = 10_000  # of a sweep
SHORTEST_INTERVAL = 1e-9  # relative to its end; its length then has seven correct digits

Point = tuple[Exact, ...]


@immutable()
class SweepEvaluator:
    """Evaluator of alternative parameter values, given declarations and current values."""

    home: Module
    given: Mapping[str, object]
    parameters: Mapping[str, Parameter]
    report: Report

    @property
    def statements(self) -> list[ast.Param]:
        """The parameter declarations of the main file."""
        return [s for s in self.home.file.statements if isinstance(s, ast.Param)]

    def value(self, name: str, node: ast.Expr, frame: Frame) -> Exact:
        """Evaluate and validate a parameter value, or report and raise EvaluationError."""
        value = self._evaluate(node, frame, f"a value of {quoted(name)}")
        self._validate(name, value, node)
        return value

    def settings(self, where: Iterable[ast.Setting], frame: Frame) -> dict[str, Exact]:
        """Evaluate a ``where`` clause. As in a sweep, a value may depend on earlier ones."""
        given: dict[str, Exact] = {}
        for s in where:
            current = (
                self._apply_overrides(given, frame) if given and _has_names(s.value) else frame
            )
            given[s.name.text] = self.value(s.name.text, s.value, current)
        return given

    def _evaluate(self, node: ast.Expr, frame: Frame, what: str) -> Exact:
        return Evaluator(self.report).number(node, frame, what)

    def _validate(self, name: str, value: Exact, node: ast.Expr) -> None:
        statement = next((p for p in self.statements if p.name.text == name), None)
        parameter = self.parameters.get(name)
        if statement is not None and (statement.index or statement.derived):
            self.report.error(
                "E0222", f"only a scalar `param` can be varied, not {name}", node.span
            )
        if statement is None or parameter is None:
            raise EvaluationError
        # A bound that depends on other parameters is checked when the model is built with them.
        low, high = (
            None if end is None or _has_names(end) else bound
            for end, bound in ((statement.low, parameter.low), (statement.high, parameter.high))
        )
        check_value(value, statement, (low, high), self.report, node.span)

    def points(self, sweep: ast.Sweep, frame: Frame) -> tuple[Point, ...]:
        """Return all sweep points, last axis fastest. An axis may depend on earlier ones."""
        grid: list[Point] = [()]
        for k, axis in enumerate(sweep.axes):
            grid = self._product(sweep, axis, grid, [a.name.text for a in sweep.axes[:k]], frame)
        if not grid:
            self.report.error(
                "E0421",
                "the sweep has no points: a range is empty",
                sweep.span,
                help="the smaller end comes first",
            )
            raise EvaluationError
        return tuple(grid)

    def _product(
        self,
        sweep: ast.Sweep,
        axis: ast.Axis,
        points: list[Point],
        names: list[str],
        frame: Frame,
    ) -> list[Point]:
        longer: list[Point] = []
        parameter = self.parameters.get(axis.name.text)
        depends = names and any(_has_names(end) for end in (axis.low, axis.high) if end)
        fixed = None if depends else self._axis_values(axis, frame)
        for point in points:
            along = (
                self._axis_values(
                    axis, self._apply_overrides(dict(zip(names, point, strict=True)), frame)
                )
                if fixed is None
                else fixed
            )
            if len(longer) + len(along) > MAX_POINTS:
                self.report.error(
                    "E0421",
                    f"the sweep has more than {MAX_POINTS:,} points",
                    sweep.span,
                    help="sweep fewer values",
                )
                raise EvaluationError
            longer.extend((*point, value) for value in along)
        if parameter is None or not parameter.given:
            return longer
        # A range that depends on earlier axes says at which of their points a value makes sense.
        inside = [p for p in longer if axis.high is not None and p[-1] == parameter.value]
        return inside or [(*point, parameter.value) for point in points]

    def _apply_overrides(self, overrides: Mapping[str, Exact], frame: Frame) -> Frame:
        """Apply overrides and re-evaluate the defaults of the other parameters."""
        changed = replace(frame, values={})
        evaluator = Evaluator(self.report)
        for p in self.statements:
            name = p.name.text
            if name in overrides:
                changed.values[name] = overrides[name]
            elif name not in frame.values:
                continue
            elif p.index or p.derived:
                changed.values[name] = define_constant(p, self.given.get(name), changed, evaluator)
            elif name in self.given or p.default is None:
                changed.values[name] = frame.values[name]
            else:
                changed.values[name] = evaluator.compute(
                    p.default, changed, f"parameter {quoted(name)}"
                )
        return changed

    def _axis_values(self, axis: ast.Axis, frame: Frame) -> list[Exact]:
        name = axis.name.text
        if axis.high is None:
            items = axis.low.items if isinstance(axis.low, ast.ListOf) else ()
            return [self.value(name, item, frame) for item in items]
        low, high = (self._integer(name, end, frame) for end in (axis.low, axis.high))
        if high - low >= MAX_POINTS:
            span = axis.low.span.to(axis.high.span)
            self.report.error(
                "E0421",
                f"the range has more than {MAX_POINTS:,} values",
                span,
                help=f"list some: {name} in [1, 10, 100]",
            )
            raise EvaluationError
        if low <= high:
            self._validate(name, Fraction(low), axis.low)
            self._validate(name, Fraction(high), axis.high)
        return [Fraction(v) for v in range(low, high + 1)]

    def _integer(self, name: str, node: ast.Expr, frame: Frame) -> int:
        value = self._evaluate(node, frame, f"the range of {quoted(name)}")
        if value != math.floor(value):
            help = f"list the values: {quoted(name)} in [0.5, 1, 2]"
            self.report.error(
                "E0421",
                f"the bounds of a range must be integers, got {float(value):g}",
                node.span,
                help=help,
            )
            raise EvaluationError
        return int(value)


def _has_names(node: ast.Expr) -> bool:
    """Return whether an expression may depend on parameters."""
    return any(not is_reserved_unit(n.text) for n in ast.names(node))


def check_query(atom: Special | Staleness, report: Report) -> None:
    """Check that times are non-negative and ordered, and quantile levels are in (0, 1)."""
    if isinstance(atom, Delay) and atom.window:
        _check_times(atom, *atom.window, report)
    match atom:
        case Horizon(start=start, end=end):
            _check_times(atom, start, end, report)
        case Passage(within=within) | Delay(within=within) if within is not None and not _is_time(
            within
        ):
            report.error(
                "E0420",
                f"invalid time bound {float(within):g} s",
                atom.span,
                help="times must be non-negative",
            )
    level = (
        getattr(atom, "level", None)
        if isinstance(atom, Quantile)
        else getattr(atom, "quantile", None)
    )
    if level is not None and not 0 < level < 1:
        help = "the median is quantile(0.5, …)"
        report.error(
            "E0420",
            f"the level of a quantile must be between 0 and 1, got {float(level):g}",
            atom.span,
            help=help,
        )


def _check_times(atom: Special, start: Exact | None, end: Exact, report: Report) -> None:
    if not _is_time(end) or (start is not None and not _is_time(start)):
        report.error(
            "E0420",
            "times must be finite and non-negative",
            atom.span,
            help="the net starts in its initial marking at time 0",
        )
    elif start is not None and not start < end:
        report.error(
            "E0420",
            "the time to average over is empty",
            atom.span,
            help="the earlier end comes first: over 0 s..10 s",
        )
    elif start is not None and end - start < SHORTEST_INTERVAL * end:
        report.error(
            "E0420",
            f"an interval must be longer than {SHORTEST_INTERVAL:g} times its end, or rounding "
            "changes its length",
            atom.span,
            help="lengthen it, or measure at an instant: at 10 s",
        )


def _is_time(value: Exact) -> bool:
    return 0 <= value <= LARGEST
