"""Evaluation and validation of parameter defaults and overrides."""

from collections.abc import Callable
from dataclasses import replace
from fractions import Fraction
from numbers import Integral, Real

from spn.core.errors import ModelError
from spn.core.expr.dimensions import NUMBER, Dimension
from spn.core.expr.nodes import Exact, exact
from spn.core.expr.units import TIME_WORDS
from spn.core.model import Parameter
from spn.core.source import Source, Span
from spn.lang.check import Checker
from spn.lang.evaluate import type_problem
from spn.lang.infer import Context, Type, kind_of
from spn.lang.scope import EvaluationError, Report, Scope
from spn.lang.syntax import ast
from spn.lang.syntax.keywords import quoted
from spn.lang.syntax.parse import parse_constant
from spn.lang.syntax.units import suggest_unit

# A number in base units, or model source such as "10 Gbit/s".
Given = int | float | Fraction | str | bool


Evaluate = Callable[[ast.Expr, str], Exact]  # takes a constant and its description


def bind_parameter(
    p: ast.Param, override: Given | None, evaluate: Evaluate, report: Report, scope: Scope
) -> Parameter:
    """Give a parameter its override or default, or report an error and raise EvaluationError."""
    low, high = _range(p, evaluate, report)
    if p.default is not None:
        value = evaluate(p.default, _what(p))
        text = p.default.span.text
        if override is None:  # Other overrides may have moved the range away from the default.
            check_value(value, p, (low, high), report, p.default.span)
    elif override is None:
        name = quoted(p.name.text)
        message = f"parameter {name} has no default, so it must be given"
        report.error("E0411", message, p.name.span, help=f"give it a value: {name} = …")
        raise EvaluationError
    if override is not None:
        value = _convert_override(override, p, evaluate, report, scope)
        text = str(override)
        check_value(value, p, (low, high), report, None, text)
    return Parameter(
        name=p.name.text,
        kind=_kind(p),
        value=value,
        dimension=NUMBER if scope.unitless else (kind_of(p.type) or Type()).dimension,
        low=low,
        high=high,
        given=override is not None,
        text=text,
        doc=p.doc,
        span=p.span,
    )


def _what(p: ast.Param) -> str:
    return f"parameter {quoted(p.name.text)}"


def _kind(p: ast.Param) -> str:
    return "".join(p.type.span.text.split())


def _range(p: ast.Param, evaluate: Evaluate, report: Report) -> tuple[Exact | None, Exact | None]:
    if p.low is None or p.high is None:
        return None, None
    low, high = (evaluate(end, f"the range of {_what(p)}") for end in (p.low, p.high))
    if low > high:
        report.error(
            "E0401",
            f"the range of {_what(p)} is empty",
            p.low.span.to(p.high.span),
            help="the smaller end comes first",
        )
        raise EvaluationError
    return low, high


def _convert_override(
    override: Given, p: ast.Param, evaluate: Evaluate, report: Report, scope: Scope
) -> Exact:
    """Convert an override to a number in base units."""
    words = [word.text for word in ast.choices(p.type)]
    if words and isinstance(override, str):
        word = override.strip().replace("-", "_")
        if word not in words:
            message = f"{_what(p)} must be one of {', '.join(words)}, got {override}"
            report.error("E0401", message, p.name.span)
            raise EvaluationError
        return Fraction(words.index(word))
    if isinstance(override, str):
        return _from_text(override, p, evaluate, report, scope)
    if isinstance(override, Integral):
        return Fraction(int(override))
    if isinstance(override, Fraction):
        return override
    if isinstance(override, Real):
        return exact(float(override))
    report.error(
        "E0212",
        f"{_what(p)} is given a {type(override).__name__}",
        p.name.span,
        help='give a number, or text such as "10 Gbit/s"',
    )
    raise EvaluationError


def _from_text(text: str, p: ast.Param, evaluate: Evaluate, report: Report, scope: Scope) -> Exact:
    try:
        node = parse_constant(Source(f"<{p.name.text}>", text))
    except ModelError as e:
        errors = list(e.diagnostics)
        if "," in text and "(" not in text:
            help = "give one value, without commas; `spn compare --over` takes a list of values"
            errors = [replace(error, help=error.help or help) for error in errors]
        report.errors.extend(errors)
        raise EvaluationError from None
    if any(isinstance(n, ast.Reduction) for n in ast.walk(node)):
        report.error(
            "E0204", f"{_what(p)} is given a sum over an index", node.span, help="give its value"
        )
        raise EvaluationError
    for name in ast.names(node):
        if name.text in TIME_WORDS and name.text in scope.values:
            message = f"the model declares {name.text}, but a given value cannot refer to that"
            help = f"if you mean the unit, write (1 {name.text})"
            report.error("E0203", message, name.span, help=help)
            raise EvaluationError
    checker = Checker(Scope(unitless=scope.unitless), report)
    kind = kind_of(p.type) or Type()
    if isinstance(node, ast.Name) and not checker.scope.means_unit(node):
        # A given value cannot refer to a declaration, so "not declared" would be no help.
        expected = _describe_values(kind, checker.dimension(kind.dimension))
        report.error("E0401", f"{_what(p)} must be {expected}, got {text}", node.span)
        raise EvaluationError
    where = Context(_what(p))
    valid = (
        checker.condition(node, where)
        if kind.condition
        else checker.quantity(node, kind.dimension, where)
    )
    if not valid:
        raise EvaluationError
    return evaluate(node, _what(p))


def _describe_values(kind: Type, dimension: Dimension) -> str:
    if kind.condition:
        return "true or false"
    if dimension == NUMBER:
        return "a number"
    return f"a number with a unit, such as {suggest_unit(dimension, '10')}"


def check_value(
    value: Exact,
    p: ast.Param,
    limits: tuple[Exact | None, Exact | None],
    report: Report,
    span: Span | None,
    text: str = "",
) -> None:
    """Check a value's type and range, or report an error and raise EvaluationError."""
    value_text = text or (span.text if span is not None else "")
    problem = type_problem(value, _kind(p))
    (low, high) = limits
    if not problem and low is not None and high is not None and not low <= value <= high:
        assert p.low is not None and p.high is not None
        problem = f"outside its range {p.low.span.text}..{p.high.span.text}"
        if _kind(p) == "count" and {type(p.low), type(p.high)} != {ast.Number}:
            problem += f", here {low}..{high}"
    if problem:
        report.error(
            "E0401",
            f"{_what(p)} = {value_text} is {problem}",
            span or p.name.span,
            label="" if span else "declared here",
            help=" ".join(p.doc.split()),
        )
        raise EvaluationError
