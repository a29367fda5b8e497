"""Evaluation and formatting of measures in rational arithmetic."""

from collections.abc import Iterable, Mapping
from fractions import Fraction

from spn.core.errors import Diagnostic
from spn.core.expr.evaluate import UndefinedError, arithmetic
from spn.core.expr.nodes import Atom, Exact, Node, exact
from spn.core.measure import Reward, ratio
from spn.core.net.model import Net

MAX_DENOMINATOR = 10**15  # larger fractions are not displayed


def deduplicate(diagnostics: Iterable[Diagnostic]) -> list[Diagnostic]:
    """Keep one diagnostic per code and source span, since replicas share their source."""
    seen: dict[object, Diagnostic] = {}
    for d in diagnostics:
        seen.setdefault((d.code, d.span) if d.span is not None else d.message, d)
    return list(seen.values())


def rational(x: Exact) -> Fraction:
    """Convert a finite number to a fraction, a float by its decimal digits."""
    value = exact(x)
    if not isinstance(value, Fraction):
        raise ValueError(f"{x} is not finite")
    return value


def exact_value(
    body: Node, net: Net, rewards: Mapping[Reward, Fraction | float]
) -> Fraction | None:
    """Evaluate a measure as a fraction. Return None if it is inexact or not finite."""

    def leaf(atom: Node) -> Exact:
        assert isinstance(atom, Atom)
        r = ratio(atom, net)
        numerator = sum((rewards[p] for p in r.numerators), Fraction(0)) * _factor(r.factor)
        if r.denominators is None:
            return numerator
        denominator = sum((rewards[p] for p in r.denominators), Fraction(0))
        if not denominator:
            raise UndefinedError("a ratio of two values that are 0")
        return numerator / denominator

    try:
        value = arithmetic(body, leaf)
    except UndefinedError, OverflowError:
        return None
    return value if isinstance(value, Fraction) else None


def _factor(f: float) -> Fraction:
    """Recover the exact reciprocal of a server count or a capacity."""
    return 1 / rational(1 / f) if f else Fraction(0)


def fraction_text(x: Fraction) -> str:
    """Format a fraction, or return "" if six decimals represent it exactly."""
    if x.denominator == 1 or x.denominator > MAX_DENOMINATOR or (10**6 * x).denominator == 1:
        return ""
    return f"{x.numerator}/{x.denominator}"
