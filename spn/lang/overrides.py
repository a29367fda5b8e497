"""Caller-supplied overrides for the parameters and distributions of a file."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import timedelta
from typing import Any

import numpy as np

from spn.core.distributions.base import Distribution, to_floats
from spn.core.errors import Diagnostic, ModelError, closest_match
from spn.core.expr.nodes import exact
from spn.core.source import Source
from spn.lang import ast
from spn.lang.check import kind_of
from spn.lang.infer import Type
from spn.lang.keywords import quoted
from spn.lang.parameters import Given
from spn.lang.parse import parse_constant

Setting = Given | Distribution | Sequence[float]


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """Overrides by kind; distributions given as text are already substituted in ``file``."""

    file: ast.File
    numbers: Mapping[str, Given] = field(default_factory=dict)
    distributions: Mapping[str, Distribution] = field(default_factory=dict)


def names(file: ast.File) -> tuple[str, ...]:
    """Return the names that can be overridden, in source order."""
    return tuple(
        s.name.text
        for s in file.statements
        if isinstance(s, ast.Dist) or (isinstance(s, ast.Param) and not s.derived)
    )


def apply(file: ast.File, overrides: Mapping[str, Setting]) -> Settings:
    """Apply overrides to a file; raise ModelError for unknown names or wrong kinds."""
    declared = names(file)
    problems = [_unknown(name, file) for name in overrides if name not in declared]
    distributions: dict[str, Distribution] = {}
    numbers: dict[str, Any] = {}
    statements = list(file.statements)
    for i, s in enumerate(statements):
        if not isinstance(s, ast.Param | ast.Dist) or s.name.text not in overrides:
            continue
        value = overrides[s.name.text]
        try:
            if isinstance(s, ast.Dist):
                statements[i] = _with_distribution(s, value, distributions)
            elif isinstance(value, Distribution):
                message = f"{quoted(s.name.text)} is a parameter, not a distribution"
                problems.append(_error(message, 'give a number, or text such as "10 Gbit/s"'))
            elif value is None:
                message = f"{quoted(s.name.text)} must have a value, got None"
                problems.append(_error(message, "leave it out to use its default"))
            elif s.index:
                statements[i] = replace(s, default=_array_values(s, value))
            elif isinstance(value, timedelta | np.timedelta64):
                numbers[s.name.text] = f"{float(to_floats(value))!r} s"
            else:
                numbers[s.name.text] = value
        except ModelError as error:
            problems.extend(error.diagnostics)
    if problems:
        raise ModelError(*problems)
    return Settings(
        file=replace(file, statements=tuple(statements)),
        numbers=numbers,
        distributions=distributions,
    )


def _array_values(array: ast.Param, value: Given | Sequence[float]) -> ast.Expr:
    """Convert text, a sequence of numbers, or one number for all elements."""
    name = array.name.text
    span = array.name.span
    if isinstance(value, str):
        return parse_constant(Source(f"<{name}>", value))
    try:
        numbers = to_floats(value)
    except (TypeError, ValueError):
        message = f"{quoted(name)} must be a list of numbers, got {value!r}"
        raise ModelError(_error(message, 'for units use one string: "[1 ms, 2 ms]"')) from None
    kind = kind_of(array.type) or Type()
    if kind.condition and not np.isin(numbers, (0, 1)).all():
        message = f"{quoted(name)} must be a list of truth values, got {value!r}"
        raise ModelError(_error(message, "give True or False for each element"))

    def convert(x: Any) -> ast.Expr:
        if isinstance(x, list):
            return ast.ListOf(tuple(map(convert, x)), span)
        return (
            ast.Truth(bool(x), span)
            if kind.condition
            else ast.Value(exact(x), kind.dimension, span)
        )

    return convert(numbers.tolist())


def _with_distribution(
    s: ast.Dist, value: Setting, distributions: dict[str, Distribution]
) -> ast.Dist:
    if isinstance(value, Distribution):
        distributions[s.name.text] = value
        return s
    if isinstance(value, str):
        return replace(s, distribution=parse_constant(Source(f"<{s.name.text}>", value)))
    raise ModelError(
        _error(
            f"{quoted(s.name.text)} is a distribution, given {value!r}",
            'give a distribution, such as "exp(mean = 3 ms)"',
        )
    )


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
