"""Distributions by name, for Python users: the same families and parameters as in the model
language.
"""

from __future__ import annotations

from collections.abc import Iterable
from fractions import Fraction
from typing import Any

from spn.core.distributions.base import Distribution
from spn.core.distributions.families import FAMILIES
from spn.core.distributions.family import Argument, Family
from spn.core.errors import ModelError, closest_match, make_error
from spn.core.expr.nodes import exact


def distribution(family: str, *positional: Any, **named: Any) -> Distribution:
    """A distribution of a family of the language, in base units: ``distribution("erlang", 4,
    mean=0.012)``, ``distribution("lognormal", mean=0.18, cv=0.08)``, ``distribution("hyperexp",
    probs=[0.3, 0.7], rates=[1, 5])``. A :class:`ModelError` says what is wrong and lists the
    parameters.
    """
    if not isinstance(family, str):
        raise TypeError(
            "the family of a distribution is given by its name, as in distribution('exp', "
            f"mean=1), not by {family!r}"
        )
    known = FAMILIES.get(family)
    if known is None:
        near = closest_match(family, FAMILIES)
        hint = f"did you mean {near}?" if near else f"there are {', '.join(sorted(FAMILIES))}"
        raise make_error(
            ModelError, "E0203", f"no family of distributions is called {family}", help=hint
        )
    try:
        given = {name: _argument(v) for name, v in _named(known, positional, named).items()}
        return known.build(given)
    except (TypeError, ValueError) as error:
        raise make_error(
            ModelError, "E0401", f"{family}: {error}", help=f"write {known.signatures()}"
        ) from None


def _named(family: Family, positional: tuple[Any, ...], named: dict[str, Any]) -> dict[str, Any]:
    """All arguments by name: the positional ones take the names of the first form that has them and
    the named ones.
    """
    for form in family.forms:
        names = [p.name for p in form.parameters if p.positional][: len(positional)]
        if (
            len(names) == len(positional)
            and not set(names) & set(named)
            and form.takes(frozenset([*names, *named]))
        ):
            return {**dict(zip(names, positional, strict=True)), **named}
    given = [*(repr(v) for v in positional), *(f"{k}=" for k in named)]
    raise ValueError(f"none of its forms takes ({', '.join(given)})")


def _argument(value: Any) -> Argument:
    if isinstance(value, bool | int | float | Fraction):
        return exact(value)
    if isinstance(value, str) or not isinstance(value, Iterable):
        raise TypeError(f"a parameter is a number or a list of numbers, not {value!r}")
    return tuple(_argument(v) for v in value)  # type: ignore[return-value]  # lists of lists are matrices
