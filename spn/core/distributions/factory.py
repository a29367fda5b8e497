"""Construction of distributions by the names used in the model language."""

import math
from collections.abc import Iterable, Mapping
from datetime import timedelta
from fractions import Fraction
from typing import Any

import numpy as np

from spn.core.distributions.base import Distribution, to_floats, unwrap_fit
from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.families import FAMILIES
from spn.core.distributions.family import (
    Argument,
    Arguments,
    Family,
    Form,
    Role,
    Shape,
    check_magnitude,
    not_negative,
    scalar,
)
from spn.core.distributions.percentiles import find_level
from spn.core.errors import ModelError, make_error, suggest_closest
from spn.core.expr.nodes import Exact, exact
lazy from spn.core.distributions.capped import cap_distribution


def distribution(family: str, *positional: Any, **named: Any) -> Distribution:
    """Create a distribution from a family name and parameters.

    Parameters
    ----------
    family : str
        Name in the model language, such as "exp", "det", "erlang" or "lognormal".
        "min" takes a distribution and a constant at which to cap it.
    *positional, **named : number or sequence of numbers
        Parameters as in the model language, in base units (seconds or bytes). A family with two
        parameters also takes any two of ``mean``, ``median`` and percentiles such as ``p99``.

    Returns
    -------
    Distribution
        Degenerate parameters, such as ``cv=0``, give a deterministic distribution.

    Raises
    ------
    ModelError
        If the family is unknown or the parameters are invalid.

    Examples
    --------
    >>> spn.distribution("erlang", 4, mean=2).variance()
    1.0
    >>> round(spn.distribution("lognormal", median=0.04, p99=0.4).mean(), 4)
    0.0653
    >>> spn.distribution("hyperexp", probs=[0.5, 0.5], rates=[1, 2]).mean()
    0.75
    >>> round(spn.distribution("min", spn.distribution("uniform", 0, 2), 1).mean(), 6)
    0.75
    """
    if not isinstance(family, str):
        raise TypeError(f"family must be a name, as in distribution('exp', mean=1), got {family!r}")
    if family == "min":
        return _build_capped(positional, named)
    definition = FAMILIES.get(family)
    if definition is None:
        hint = suggest_closest(family, FAMILIES) or f"there are {', '.join(sorted(FAMILIES))}"
        raise make_error(ModelError, "E0203", f"unknown distribution family {family}", help=hint)
    try:
        arguments = {
            name: _argument(v) for name, v in _bind_arguments(definition, positional, named).items()
        }
        return build_distribution(definition, arguments)
    except (TypeError, ValueError) as error:
        raise make_error(
            ModelError, "E0401", f"{family}: {error}", help=f"write {definition.signatures()}"
        ) from None


def _build_capped(positional: tuple[Any, ...], named: dict[str, Any]) -> Distribution:
    try:
        match [unwrap_fit(x) for x in positional]:
            case [Distribution() as whole, cap] | [cap, Distribution() as whole] if not named:
                return cap_distribution(whole, scalar({"cap": _argument(cap)}, "cap"))
        raise TypeError("expected a distribution and a number")
    except (TypeError, ValueError) as error:
        help = 'write spn.distribution("min", distribution, cap)'
        raise make_error(ModelError, "E0401", f"min: {error}", help=help) from None


def build_distribution(family: Family, parameters: Arguments) -> Distribution:
    """Build the distribution from parameters in base units; a degenerate one is a constant."""

    form = family.form(tuple(parameters))
    for p in form.parameters:
        if p.name in parameters and (p.role is not Role.NUMBER or p.shape is Shape.SCALAR):
            check_magnitude(p.name, parameters[p.name])
    value = _constant_limit(form, parameters)
    return form.build(parameters) if value is None else Deterministic(value=value)


def _constant_limit(form: Form, arguments: Arguments) -> Exact | None:
    """Return the constant that a distribution without spread or with mean 0 is, else None."""
    if levels := {level for name in arguments if (level := find_level(name))}:
        name, other = arguments
        if arguments[name] != arguments[other] or (len(levels) == 1 and arguments[name] != 0):
            return None
        not_negative(name, scalar(arguments, name))
        return scalar(arguments, name)
    if arguments.get("cv") == 0 or arguments.get("sd") == 0:
        centre = "location" if "location" in arguments else "mean"
        not_negative(centre, scalar(arguments, centre))
        return scalar(arguments, centre)
    # In the other cases, building a regular neighbour validates the remaining parameters.
    if arguments.get("sigma") == 0:
        form.build({**arguments, "sigma": Fraction(1)})
        return exact(math.exp(scalar(arguments, "mu")))
    if "high" in arguments and arguments["high"] == arguments.get("low", 0) == arguments.get(
        "mode", arguments["high"]
    ):
        form.build({**arguments, "high": 2 * scalar(arguments, "high") + 1})
        return scalar(arguments, "high")
    for name in ("mean", "scale"):
        # a truncated normal at 0 is half-normal
        if arguments.get(name) == 0 and "sd" not in arguments:
            form.build({**arguments, name: Fraction(1)})
            return Fraction(0)
    return None


def _bind_arguments(
    family: Family, positional: tuple[Any, ...], named: dict[str, Any]
) -> dict[str, Any]:
    """Name the positional arguments after the first parametrisation that matches."""
    for form in family.list_forms(named):
        names = [p.name for p in form.parameters if p.positional][: len(positional)]
        if (
            len(names) == len(positional)
            and not set(names) & set(named)
            and form.takes(frozenset([*names, *named]))
        ):
            return {**dict(zip(names, positional, strict=True)), **named}
    arguments = [*(repr(v) for v in positional), *(f"{k}=" for k in named)]
    raise ValueError(f"no parametrisation accepts ({', '.join(arguments)})")


def _argument(value: Any) -> Argument:
    if isinstance(value, timedelta | np.timedelta64 | np.datetime64 | np.ma.MaskedArray):
        value = to_floats(value).tolist()
    if isinstance(value, np.generic):
        value = value.item()
    if isinstance(value, bool | int | float | Fraction):
        return exact(value)
    if isinstance(value, str | Mapping) or not isinstance(value, Iterable):
        raise TypeError(f"a parameter must be a number or a list of numbers, got {value!r}")
    return tuple(_argument(v) for v in value)  # type: ignore[return-value]  # lists of lists are matrices
