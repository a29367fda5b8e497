"""Caller-supplied overrides for the parameters and distributions of a file."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import timedelta
from typing import Any

import numpy as np

from spn.core.distributions.base import Distribution, FitLike, to_floats
from spn.core.errors import Diagnostic, ModelError, closest_match
from spn.core.immutable import immutable
from spn.core.source import Source
from spn.lang.infer import Type, kind_of
from spn.lang.parameters import Given
from spn.lang.syntax import ast
from spn.lang.syntax.keywords import quoted
from spn.lang.syntax.parse import parse_constant


@immutable()
class FittedText:
    """The text of a fitted distribution, with the sample size that its literal would lose."""

    text: str
    sample_size: int

    def __str__(self) -> str:
        return self.text


Setting = Given | Distribution | FittedText | FitLike | Sequence[float]
Params = Mapping[str, Setting]  # by parameter name


def names(file: ast.File) -> tuple[str, ...]:
    """Return the names that can be overridden, in source order."""
    return tuple(
        s.name.text
        for s in file.statements
        if isinstance(s, ast.Dist) or (isinstance(s, ast.Param) and not s.derived)
    )


def select_texts(file: ast.File, overrides: Params) -> dict[str, str]:
    """Return the distributions and arrays that are given as text, which must be checked."""
    return {
        s.name.text: str(value)
        for s in file.statements
        if isinstance(s, ast.Dist) or (isinstance(s, ast.Param) and s.index and not s.derived)
        if isinstance(value := overrides.get(s.name.text), str | FittedText)
    }


def substitute_texts(file: ast.File, texts: Mapping[str, str]) -> ast.File:
    """Replace the definitions of distributions and arrays."""

    def substitute(s: ast.Statement) -> ast.Statement:
        if not isinstance(s, ast.Param | ast.Dist) or s.name.text not in texts:
            return s
        node = parse_constant(Source(f"<{s.name.text}>", texts[s.name.text]))
        return (
            replace(s, distribution=node) if isinstance(s, ast.Dist) else replace(s, default=node)
        )

    return replace(file, statements=tuple(map(substitute, file.statements)))


def convert_values(file: ast.File, overrides: Params) -> dict[str, Any]:
    """Return the other overrides; raise ModelError for unknown names or wrong kinds."""
    declared = names(file)
    problems = [_unknown(name, file) for name in overrides if name not in declared]
    remaining = overrides.keys() - select_texts(file, overrides).keys()
    values = {}
    for s in file.statements:
        if isinstance(s, ast.Param | ast.Dist) and s.name.text in remaining:
            try:
                values[s.name.text] = _convert(s, overrides[s.name.text])
            except ModelError as error:
                problems.extend(error.diagnostics)
    if problems:
        raise ModelError(*problems)
    return values


def _convert(s: ast.Param | ast.Dist, value: Any) -> object:
    name = quoted(s.name.text)
    if isinstance(s, ast.Dist):
        if isinstance(value, Distribution):
            return value
        help = 'give a distribution, such as "exp(mean = 3 ms)"'
        raise ModelError(_error(f"{name} is a distribution, given {value!r}", help))
    if isinstance(value, Distribution):
        help = 'give a number, or text such as "10 Gbit/s"'
        raise ModelError(_error(f"{name} is a parameter, not a distribution", help))
    if value is None:
        help = "leave it out to use its default"
        raise ModelError(_error(f"{name} must have a value, got None", help))
    if not s.index:
        is_time = isinstance(value, timedelta | np.timedelta64)
        return f"{float(to_floats(value))!r} s" if is_time else value
    try:
        numbers = to_floats(value)
    except TypeError, ValueError:
        message = f"{name} must be a list of numbers, got {value!r}"
        raise ModelError(_error(message, 'for units use one string: "[1 ms, 2 ms]"')) from None
    if (kind_of(s.type) or Type()).condition and not np.isin(numbers, (0, 1)).all():
        message = f"{name} must be a list of truth values, got {value!r}"
        raise ModelError(_error(message, "give True or False for each element"))
    return np.array(numbers)


def _unknown(name: str, file: ast.File) -> Diagnostic:
    declared = names(file)
    near = closest_match(name, declared)
    listed = f"there are {', '.join(map(quoted, declared))}" if declared else "the model has none"
    return _error(
        f"there is no parameter or distribution {quoted(name)}",
        f"did you mean {quoted(near)}?" if near else listed,
    )


def _error(message: str, help: str) -> Diagnostic:
    return Diagnostic(code="E0212", message=message, help=help)
