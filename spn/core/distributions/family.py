"""Parametrisations of distribution families, with validation and formatting helpers.

A :class:`Family` has one or more forms, and the argument names select one. Names are validated here
and values in the distribution's constructor. Both raise ValueError with a message for the user.
"""

import math
import re
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import field
from enum import StrEnum
from fractions import Fraction

from spn.core.distributions.base import FULL, Distribution, Style
from spn.core.distributions.percentiles import USUAL, Shapes, is_statistic, match_statistics
from spn.core.expr.nodes import Exact
from spn.core.immutable import immutable

MAX_MAGNITUDE = 1e100  # third moments and ratios of such numbers still fit into a float
SUPPORTED_RANGE = "between 1e-100 and 1e100 in magnitude"

Argument = Exact | tuple[Exact, ...] | tuple[tuple[Exact, ...], ...]
Arguments = Mapping[str, Argument]


class Role(StrEnum):
    """Dimension of a parameter relative to the unit of work (seconds or bytes)."""

    WORK = "work"  # a time or a size
    RATE = "rate"  # 1 / work
    NUMBER = "number"
    LOG = "log"  # the logarithm of a work in base units; written as a bare number


class Shape(StrEnum):
    """Whether a distribution parameter is a number, a list or a list of rows."""

    SCALAR = "scalar"
    LIST = "list"
    MATRIX = "matrix"


@immutable(kw_only=True, enforced=True)
class Parameter:
    """A parameter of a form; ``whole`` means that it must be an integer."""

    name: str
    role: Role = Role.NUMBER
    shape: Shape = Shape.SCALAR
    positional: bool = False
    required: bool = True
    whole: bool = False


@immutable(kw_only=True, enforced=True)
class Form:
    """One parametrisation of a family.

    ``build`` takes arguments by name, in base units, and raises ValueError for invalid values.
    """

    parameters: tuple[Parameter, ...]
    build: Callable[[Arguments], Distribution]

    def signature(self) -> str:
        """Format the parameter list, as in ``k, mean=``."""
        return ", ".join(p.name if p.positional else f"{p.name}=" for p in self.parameters)

    def takes(self, names: frozenset[str]) -> bool:
        accepted = {p.name for p in self.parameters}
        return names <= accepted and {p.name for p in self.parameters if p.required} <= names


@immutable(kw_only=True)
class Family:
    """A named family of distributions, with a one-line summary for the documentation.

    If it has ``shapes``, any two of the mean, the median and percentiles are a further form.
    """

    name: str
    distribution: type[Distribution]
    forms: tuple[Form, ...]
    summary: str
    shapes: Shapes | None = field(default=None, compare=False)

    def signatures(self) -> str:
        texts = [form.signature() for form in self.forms]
        if self.shapes:
            texts.append(f"two of {', '.join(f'{name}=' for name in USUAL)}, …")
        return " or ".join(f"{self.name}({text})" for text in texts)

    def list_forms(self, names: Collection[str]) -> tuple[Form, ...]:
        """Return the fixed forms, and that of these argument names if they are two statistics."""
        shapes = self.shapes
        if shapes is None or len(names) != 2 or not all(map(is_statistic, names)):
            return self.forms

        def build(arguments: Arguments) -> Distribution:
            values = {name: positive(name, scalar(arguments, name)) for name in names}
            return match_statistics(self.name, shapes, values)

        parameters = tuple(Parameter(name=name, role=Role.WORK) for name in names)
        return (*self.forms, Form(parameters=parameters, build=build))

    def parameter(self, name: str) -> Parameter | None:
        """Look up a parameter by name in all forms."""
        return next((p for form in self.forms for p in form.parameters if p.name == name), None)

    def form(self, names: Sequence[str]) -> Form:
        """Return the form that accepts these argument names, or raise ValueError."""
        arguments = frozenset(names)
        for form in self.list_forms(names):
            if form.takes(arguments):
                return form
        listed = ", ".join(sorted(arguments)) or "nothing"
        raise ValueError(f"{self.name} takes {self.signatures()}; given {listed}")


def is_extreme(value: Exact) -> bool:
    """Whether a finite, non-zero number is outside the supported range of magnitudes."""
    if not isinstance(value, float) and abs(value.numerator) + value.denominator < MAX_MAGNITUDE:
        return False  # Comparing fractions with floats is slow.
    size = max(value, -value)
    # Allow for rounding.
    return 0 < size < 0.999 / MAX_MAGNITUDE or 1.001 * MAX_MAGNITUDE < size < math.inf


def check_magnitude(name: str, value: Argument) -> None:
    """Raise ValueError if a number, or any in a list, is outside the supported range."""
    if isinstance(value, tuple):
        for item in value:
            check_magnitude(name, item)
    elif is_extreme(value):
        raise ValueError(f"{name} must be {SUPPORTED_RANGE}, got {finite(name, value):g}")


def scalar(arguments: Arguments, name: str) -> Exact:
    """Return the named argument, or raise ValueError if it is a list."""
    value = arguments[name]
    if isinstance(value, tuple):
        raise ValueError(f"{name} must be a number, not a list")
    return value


def vector(arguments: Arguments, name: str) -> tuple[Exact, ...]:
    """Return the named argument, or raise ValueError unless it is a flat list."""
    value = arguments[name]
    if not isinstance(value, tuple) or any(isinstance(v, tuple) for v in value):
        raise ValueError(f"{name} must be a list of numbers")
    return tuple(v for v in value if not isinstance(v, tuple))


def matrix(arguments: Arguments, name: str) -> tuple[tuple[Exact, ...], ...]:
    """Return the named argument, or raise ValueError unless it is a list of rows."""
    value = arguments[name]
    if not isinstance(value, tuple) or not all(isinstance(row, tuple) for row in value):
        raise ValueError(f"{name} must be a list of rows, each a list of numbers")
    return tuple(row for row in value if isinstance(row, tuple))


def finite(name: str, value: Exact) -> float:
    """Convert a parameter to float, or raise ValueError if it is not finite."""
    try:
        number = float(value)
    except OverflowError:
        number = math.inf
    if not math.isfinite(number):
        raise ValueError(f"{name} must be finite, not {number:g}")
    return number


def positive(name: str, value: Exact) -> float:
    """Convert a parameter to float, or raise ValueError unless it is finite and positive."""
    number = finite(name, value)
    if number <= 0:
        raise ValueError(f"{name} must be positive, not {number:g}")
    return number


def not_negative(name: str, value: Exact) -> float:
    """Convert a parameter to float, or raise ValueError unless it is finite and at least 0."""
    number = finite(name, value)
    if number < 0:
        raise ValueError(f"{name} must not be negative, but is {number:g}")
    return number


def spread(name: str, value: Exact) -> float:
    """Validate a coefficient of variation or standard deviation, which must be positive."""
    if value == 0:
        raise ValueError(f"{name} is 0: a constant is det(value)")
    return positive(name, value)


def probabilities(name: str, values: Sequence[Exact]) -> tuple[float, ...]:
    """Check that probabilities sum to 1 within 1e-9, and normalise them."""
    if not values:
        raise ValueError(f"{name} is empty")
    for value in values:
        not_negative(name, value)
    total = math.fsum(float(v) for v in values)
    if abs(total - 1) > 1e-9:
        raise ValueError(f"{name} must sum to 1, but sum to {total:.12g}")
    return tuple(float(v) / total for v in values)


def cumulative(probs: Sequence[float]) -> tuple[float, ...]:
    """Return cumulative probabilities, with the last set to exactly 1."""
    total = 0.0
    sums = []
    for p in probs:
        total += p
        sums.append(total)
    sums[-1] = 1.0
    return tuple(sums)


def assign(distribution: Distribution, **values: object) -> None:
    """Set fields of a frozen distribution during construction."""
    for name, value in values.items():
        object.__setattr__(distribution, name, value)


def format_call(family: str, style: Style, *terms: tuple[str, object, Role]) -> str:
    """Format ``family(name=value, ...)``; terms with an empty name are positional."""
    texts = (
        (f"{name}=" if name else "") + format_argument(value, role, style)
        for name, value, role in terms
    )
    return f"{family}({', '.join(texts)})"


def format_argument(value: object, role: Role, style: Style) -> str:
    """Format a number, list or matrix as model source, with the unit of its role."""
    if isinstance(value, tuple | list):
        return "[" + ", ".join(format_argument(v, role, style) for v in value) + "]"
    assert isinstance(value, int | float | Fraction)
    units = {Role.WORK: f" {style.unit}", Role.RATE: f"/{style.unit}"} if style.unit else {}
    return digits(value, style.digits) + units.get(role, "")


def format_probabilities(values: Sequence[Exact], style: Style) -> list[str]:
    """Format probabilities. In model source, the largest absorbs the rounding, so they sum to 1."""
    texts = [digits(p, style.digits) for p in values]
    if style.is_source:
        largest = values.index(max(values))
        others = sum(Fraction(text) for k, text in enumerate(texts) if k != largest)
        texts[largest] = digits(1 - others, FULL)
    return texts


def digits(value: Exact | int, count: int) -> str:
    """Format a number; ``count=FULL`` gives the shortest text that round-trips."""
    text = repr(float(value)) if count >= FULL else format(float(value), f".{count}g")
    if "e" in text:
        text = re.sub(r"e\+?(-?)0*(\d)", r"e\1\2", text)
    return text.removesuffix(".0")
