"""Node annotations: a short form of the distribution and any non-default attributes."""

import math
import re
from collections.abc import Iterable, Mapping
from dataclasses import replace
from fractions import Fraction
from textwrap import wrap

from spn.core.distributions.base import Distribution
from spn.core.distributions.families import Deterministic, Erlang, Exponential, Uniform
from spn.core.distributions.joint import SharedDraw
from spn.core.distributions.scaled import Scaled
from spn.core.expr.dimensions import BANDWIDTH, DATA, NUMBER, RATE, TIME, Dimension
from spn.core.expr.nodes import ONE, Exact, Node, Number
from spn.core.expr.text import to_text
from spn.core.formatting import is_short, number, quantity
from spn.core.immutable import immutable
from spn.core.net.model import (
    INFINITE,
    Link,
    Memory,
    Place,
    Timed,
    Transfer,
    Transition,
    list_fates,
)

Lines = tuple[str, ...]  # of a label


@immutable()
class Units:
    """Dimensions used to format numbers; all dimensionless under ``units none``.

    With `allows_rates`, an exponential delay is given by its rate if that is a round number.
    """

    time: Dimension = TIME
    data: Dimension = DATA
    rate: Dimension = RATE
    bandwidth: Dimension = BANDWIDTH
    allows_rates: bool = True


WITH_UNITS = Units()
UNITLESS = Units(NUMBER, NUMBER, NUMBER, NUMBER)


def choose_form(copies: Iterable[Transition], units: Units) -> Units:
    """Return units that give the delays of all copies of a transition as rates, or all as means."""
    texts = (distribution_text(t.distribution, units) for t in copies if isinstance(t, Timed))
    return replace(units, allows_rates=all(text.endswith("/s") for text in texts))


def wrap_text(text: str, length: int) -> list[str]:
    """Break a text into lines of about `length` characters, keeping units and indices whole."""
    if len(text) <= 1.15 * length:
        return [text] if text else []
    tied = re.sub(r"(?<=\d) (?=[^\W\d])|(?<=\ball) |(?<=\bcv) |(?<=\w) (?==)|(?<==) ", "\xa0", text)
    tied = re.sub(r"(?<=\w)\[(\[.*?\]|[^][])*\]", lambda index: index[0].replace(" ", "\xa0"), tied)
    lines = wrap(tied, length, break_long_words=False, break_on_hyphens=False)
    return [line.replace("\xa0", " ") for line in lines]


def place_lines(place: Place) -> Lines:
    """Return the annotation of a place: its capacity and order, if it has them."""
    lines = () if place.capacity is None else (f"at most {place.capacity}",)
    return lines if place.order is None else (*lines, f"order {place.order}")


def capacity_text(link: Link, units: Units = WITH_UNITS) -> str:
    """Format the capacity of a link with a suitable unit."""
    return quantity(link.capacity, units.bandwidth)


def transition_lines(
    transition: Transition, units: Units = WITH_UNITS, framed: Mapping[str, Link] | None = None
) -> Lines:
    """Describe a transition's distribution and non-default attributes, one per line.

    Links in ``framed`` are already labelled by a frame, so their names and redundant caps are
    omitted.
    """
    timing = timed_lines(transition, units, framed) if isinstance(transition, Timed) else ()
    return timing + common_lines(transition)


def _expression_text(node: Node) -> str:
    """Format an expression with its long decimals rounded, as in ``2.01 * #queue``."""
    return re.sub(r"\d+\.\d{5,}", lambda match: number(float(match[0]), 3), to_text(node))


def timed_lines(t: Timed, units: Units, framed: Mapping[str, Link] | None) -> Lines:
    """Describe the delay of a timed transition, and then its other timing attributes."""
    lines = [_describe_delay(t, units, framed is not None)]
    if t.speed != ONE and not _is_rate(t):
        lines.append(f"speed {_expression_text(t.speed)}")
    if t.transfer:
        lines += _transfer_lines(t.transfer, units, framed or {})
    if t.servers != (INFINITE if t.transfer else 1):  # The default is not shown.
        lines.append(f"servers {'∞' if t.servers == INFINITE else t.servers}")
    if t.kept_in:
        lines.append(f"{t.memory.value} in {', '.join(t.kept_in)}")
    elif t.memory is not Memory.RESTART:
        lines.append(t.memory.value)
    return tuple(lines)


def shared_clock_lines(t: Timed, owner: Timed, name: str, units: Units) -> Lines:
    """Describe the timing of a transition that has the clocks of `owner`, which is called `name`."""
    label = f"clock of {name}"
    if t.speed == owner.speed:
        return (label,)
    if _is_rate(t):
        return label, _describe_delay(t, units, framed=True)
    return label, f"speed {_expression_text(t.speed)}"


def common_lines(t: Transition) -> Lines:
    """Describe the attributes that immediate transitions can have too."""
    lines = []
    if t.guard is not None:
        lines.append(f"[{_expression_text(t.guard)}]")
    if t.priority != 1:
        lines.append(f"priority {t.priority}")
    if t.weight != ONE:
        lines.append(f"weight {_expression_text(t.weight)}")
    if t.resets:
        lines.append(f"resets {', '.join(t.resets)}")
    lines += (f"{fate} {', '.join(places)}" for fate, places in list_fates(t).items())
    return tuple(lines)


def _describe_delay(t: Timed, units: Units, framed: bool) -> str:
    if t.transfer is not None:
        over = "" if framed else f" over {', '.join(t.transfer.links)}"
        return size_text(t.distribution, units) + _scale_suffix(t) + over
    if _is_rate(t):
        return f"exp {_rate(t.speed, units)}{_scale_suffix(t)}"
    return distribution_text(t.distribution, units) + _scale_suffix(t)


def _is_rate(t: Timed) -> bool:
    """Detect ``exp(rate = f(marking))``, which is stored as Exp(1) with speed f."""
    return (
        t.speed != ONE
        and t.distribution.family == "exp"
        and getattr(t.distribution, "rate", None) == 1
        and t.transfer is None
    )


def _rate(speed: Node, units: Units) -> str:
    text = _expression_text(speed)
    if units.rate == NUMBER:
        return f"rate {text}"
    return f"{text}/s" if text.replace("#", "").replace(".", "").isalnum() else f"({text})/s"


def _scale_suffix(t: Timed) -> str:
    if t.scale == ONE:
        return ""
    text = _expression_text(t.scale)
    return f" × {text}" if isinstance(t.scale, Number) else f" × ({text})"


def _transfer_lines(transfer: Transfer, units: Units, framed: Mapping[str, Link]) -> Lines:
    lines = []
    if transfer.share != ONE:
        lines.append(f"share {_expression_text(transfer.share)}")
    if transfer.cap is not None and not any(
        framed[name].capacity <= transfer.cap for name in transfer.links if name in framed
    ):
        lines.append(f"cap {quantity(transfer.cap, units.bandwidth)}")
    if transfer.latency:
        lines.append(f"latency {quantity(transfer.latency, units.time)}")
    return tuple(lines)


def distribution_text(distribution: Distribution, units: Units = WITH_UNITS) -> str:
    """Abbreviate a delay distribution, as in ``exp 4/s`` or ``lognormal 180 ms cv 0.08``."""
    rate: Exact | None = getattr(distribution, "rate", None)
    if distribution.family == "exp" and rate is not None:
        text = quantity(rate, units.rate)
        if units.rate == NUMBER:  # no unit shows whether it is a rate or a mean
            return f"exp rate {text}"
        if units.allows_rates and text.endswith("/s") and is_short(rate, units.rate):
            return f"exp {text}"
    return _describe(distribution, units.time)


def size_text(distribution: Distribution, units: Units = WITH_UNITS) -> str:
    """Abbreviate a size distribution, showing only the value of a constant."""
    if distribution.cv() == 0:
        return _mean_text(distribution, units.data)
    return _describe(distribution, units.data)


def _describe(distribution: Distribution, dimension: Dimension) -> str:
    inner, factor = unwrap_scaled(distribution)
    match inner:
        case Exponential() | Deterministic():
            return f"{inner.family} {_mean_text(distribution, dimension)}"
        case Uniform(low=low, high=high):
            return (
                f"uniform {quantity(factor * low, dimension)} to "
                f"{quantity(factor * high, dimension)}"
            )
        case Erlang(k=k):
            return f"erlang({k}) {_mean_text(distribution, dimension)}"
        case _:
            return f"{inner.family} {_mean_text(distribution, dimension)}{_cv_suffix(distribution)}"


def unwrap_scaled(distribution: Distribution) -> tuple[Distribution, Exact]:
    """Return the underlying distribution and its total scale factor."""
    factor: Exact = Fraction(1)
    inner = distribution
    while isinstance(inner, Scaled | SharedDraw):
        if isinstance(inner, SharedDraw):
            inner = inner.marginal
        else:
            factor = factor * inner.by
            inner = inner.distribution
    return inner, factor


def _cv_suffix(distribution: Distribution) -> str:
    cv = distribution.cv()
    return f" cv {number(cv, 3)}" if math.isfinite(cv) else " cv ∞"


def _mean_text(distribution: Distribution, dimension: Dimension) -> str:
    """Format a constant or a mean with four digits."""
    atoms = distribution.atoms()
    if atoms is not None and len(atoms) == 1:
        return quantity(atoms[0][0], dimension, 4)
    mean = distribution.mean()
    return quantity(mean, dimension, 4) if math.isfinite(mean) else "mean ∞"
