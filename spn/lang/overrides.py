"""Caller-supplied overrides for the parameters and distributions of a file."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from spn.core.distributions.base import Distribution
from spn.core.errors import Diagnostic, ModelError, closest_match
from spn.core.source import Source
from spn.lang import ast
from spn.lang.keywords import quoted
from spn.lang.parameters import Given
from spn.lang.parse import parse_constant

Setting = Given | Distribution


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """Overrides by kind; distributions given as text are already substituted in ``file``."""

    file: ast.File
    numbers: Mapping[str, Given] = field(default_factory=dict)
    distributions: Mapping[str, Distribution] = field(default_factory=dict)


def names(file: ast.File) -> tuple[str, ...]:
    """Return the names that can be overridden, in source order."""
    return tuple(s.name.text for s in file.statements if isinstance(s, ast.Param | ast.Dist))


def apply(file: ast.File, overrides: Mapping[str, Setting]) -> Settings:
    """Apply overrides to a file; raise ModelError for unknown names or wrong kinds."""
    problems = [_unknown(name, file) for name in overrides if name not in names(file)]
    distributions: dict[str, Distribution] = {}
    statements: list[ast.Statement] = []
    for s in file.statements:
        try:
            statements.append(
                _with_distribution(s, overrides[s.name.text], distributions)
                if isinstance(s, ast.Dist) and s.name.text in overrides
                else s
            )
        except ModelError as error:
            problems.extend(error.diagnostics)
    numbers = {}
    for name, value in overrides.items():
        if isinstance(value, Distribution):
            if name in names(file) and name not in distributions:
                problems.append(
                    _error(
                        f"{quoted(name)} is a parameter, not a distribution",
                        'give a number, or text such as "10 Gbit/s"',
                    )
                )
        elif not any(isinstance(s, ast.Dist) and s.name.text == name for s in file.statements):
            numbers[name] = value
    if problems:
        raise ModelError(*problems)
    return Settings(
        file=replace(file, statements=tuple(statements)),
        numbers=numbers,
        distributions=distributions,
    )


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
