"""Formatting of numbers and physical quantities.

Values are passed in base units (seconds, bytes). Inputs are shown in the unit that gives the
shortest text (``97.5 MiB`` rather than ``102.23616 MB``). Results are rounded to significant
digits, and estimates to the precision of their interval.
"""

import math
import re
from collections.abc import Iterable, Mapping, Sequence
from fractions import Fraction
from functools import lru_cache
from typing import Final

from spn.core.expr.dimensions import BANDWIDTH, DATA, NUMBER, RATE, TIME, Dimension
from spn.core.expr.nodes import Exact
from spn.core.expr.text import decimal
from spn.core.expr.units import TIME_UNITS
from spn.core.immutable import immutable

DIGITS: Final = 6
PERCENTAGE_POINTS: Final = "percentage points"

_ONE = Fraction(1)
_KILO = Fraction(1000)
_HUGE = Fraction(10**30)


@immutable()
class _Scale:
    """A unit, its size in the base unit, and the range of numbers that read well in it."""

    unit: str
    size: Fraction
    low: Fraction = _ONE
    high: Fraction = _KILO


_TIME: Final = (
    _Scale("s", _ONE, high=Fraction(10**4)),
    *(_Scale(unit, Fraction(1, 1000**k)) for k, unit in enumerate(("ms", "us", "ns"), 1)),
    _Scale("min", Fraction(60), high=Fraction(300)),
    _Scale("h", Fraction(3600)),
    _Scale("d", Fraction(86400)),
    _Scale("years", TIME_UNITS["year"], low=Fraction(2), high=_HUGE),
)
_DATA: Final = (
    *(_Scale(unit, Fraction(1000**k)) for k, unit in enumerate(("B", "kB", "MB", "GB", "TB"))),
    *(_Scale(unit, Fraction(1024**k)) for k, unit in enumerate(("KiB", "MiB", "GiB", "TiB"), 1)),
)
_PER_TIME: Final = (
    _Scale("/s", _ONE, low=Fraction(1, 1000), high=_HUGE),
    *(
        _Scale(f"/{unit}", 1 / Fraction(size), low=Fraction(1, 10))
        for unit, size in (("min", 60), ("h", 3600), ("d", 86400))
    ),
    _Scale("/year", 1 / TIME_UNITS["year"], low=Fraction(1, 1000), high=Fraction(73, 2)),
)
_BANDWIDTH: Final = (
    *(
        _Scale(unit, Fraction(1000**k, 8))
        for k, unit in enumerate(("bit/s", "kbit/s", "Mbit/s", "Gbit/s", "Tbit/s"))
    ),
    *(_Scale(f"{data.unit}/s", data.size) for data in _DATA),
)
_SCALES: Final = {TIME: _TIME, DATA: _DATA, RATE: _PER_TIME, BANDWIDTH: _BANDWIDTH}


def number(value: float, digits: int = DIGITS, *, keep_zeros: bool = False) -> str:
    """Format to ``digits`` significant digits, by default without trailing zeros.

    Magnitudes outside 1e-4 to 1e9 use scientific notation.
    """
    if not math.isfinite(value):
        return str(value)
    if value == 0:
        return "0"
    exponent = math.floor(math.log10(abs(value)))
    if not -5 < exponent < 9:
        return _scientific(value, digits)
    if keep_zeros:  # 9.99996 has one decimal fewer once it is rounded to 10.00.
        exponent = int(f"{value:.{digits - 1}e}".partition("e")[2])
    text = f"{value:.{max(0, digits - 1 - exponent)}f}"
    return text if keep_zeros else _strip_zeros(text)


def _scientific(value: float, digits: int) -> str:
    mantissa, exponent = f"{value:.{digits - 1}e}".split("e")
    return f"{_strip_zeros(mantissa)}e{int(exponent)}"


def _strip_zeros(text: str) -> str:
    return text.rstrip("0").rstrip(".") if "." in text else text


def estimate(value: float, half_width: float | None, digits: int = DIGITS) -> tuple[str, str]:
    """Format a half-width to two significant digits and its value to the same decimals.

    Returns (value, half-width). Without a half-width, the value has ``digits`` significant digits
    and the second string is empty. An infinite half-width, which means that no bound on the error
    is known, becomes "?".
    """
    if half_width is None:
        return number(value, digits), ""
    if not (math.isfinite(half_width) and math.isfinite(value)):
        return number(value, digits), "?"
    if half_width == 0:
        return number(value, digits), "0"
    decimals = 1 - math.floor(math.log10(abs(half_width)))
    largest = max(abs(value), half_width)
    if decimals > 9 or largest >= 1e9:
        width = _scientific(half_width, 2) if half_width >= 100 else number(half_width, 2)
        return number(value, digits), width
    return f"{value:.{max(0, decimals)}f}", f"{half_width:.{max(0, decimals)}f}"


def percent(share: float, digits: int = 3) -> str:
    """Format a fraction as a percentage, such as ``98.7 %``."""
    return f"{number(100 * share, digits)} %"


def difference_unit(unit: str) -> str:
    """Return the unit of a difference, since "5 % higher" would be read as a relative change."""
    return PERCENTAGE_POINTS if unit == "%" else unit


def count(n: int, noun: str, plural: str = "") -> str:
    """Format a count with its noun, such as ``1 place`` or ``1,771 markings``."""
    return f"{n:,} {noun if n == 1 else plural or noun + 's'}"


def duration(seconds: float) -> str:
    """Format an elapsed time, such as ``3 ms``, ``4.2 s`` or ``2 min 5 s``."""
    if seconds < 0.9995:
        return f"{seconds * 1e3:.0f} ms" if seconds >= 0.0095 else f"{seconds * 1e3:.1f} ms"
    if seconds < 59.95:
        return f"{seconds:.1f} s"
    minutes, rest = divmod(round(seconds), 60)
    return f"{minutes} min {rest} s" if minutes < 60 else f"{minutes // 60} h {minutes % 60} min"


def quantity(value: Exact, dimension: Dimension, digits: int = DIGITS) -> str:
    """Format a quantity in a convenient unit, such as ``180 ms`` or ``10 Gbit/s``.

    The value is rounded to ``digits`` significant digits. Units are ranked by exactness, then
    length of the text, then familiarity.
    """
    scales = _SCALES.get(dimension)
    if scales is None:
        return (
            constant(value, digits)
            if dimension == NUMBER
            else f"{number(float(value), digits)} {dimension}"
        )
    if value == 0 or (isinstance(value, float) and not math.isfinite(value)):
        return _append_unit(number(float(value)), scales[0].unit)
    return _best(Fraction(value), dimension, digits)[-1]


def common_unit(values: Iterable[float], dimension: Dimension) -> tuple[str, float]:
    """Return the name and size in base units of the best unit for the largest value."""
    scales = _SCALES.get(dimension)
    if scales is None:
        return ("" if dimension == NUMBER else str(dimension)), 1.0
    largest = max((abs(v) for v in values if math.isfinite(v)), default=0.0)
    if not largest:
        return ("1" if scales[0].unit.startswith("/") else "") + scales[0].unit, 1.0
    order = min(
        range(len(scales)), key=lambda i: _candidate(Fraction(largest), scales[i], i, DIGITS)
    )
    chosen = scales[order]
    return ("1" if chosen.unit.startswith("/") else "") + chosen.unit, float(chosen.size)


def is_short(value: Exact, dimension: Dimension, digits: int = DIGITS) -> bool:
    """Return whether :func:`quantity` formats the value without visible rounding."""
    scales = _SCALES.get(dimension)
    if scales is None or value == 0 or (isinstance(value, float) and not math.isfinite(value)):
        return True
    return not _best(Fraction(value), dimension, digits)[1]


@lru_cache(maxsize=4096)  # replicas have the same values
def _best(value: Fraction, dimension: Dimension, digits: int) -> tuple[bool, bool, int, int, str]:
    """Return the best-ranked candidate among all units."""
    scales = list(enumerate(_SCALES[dimension]))
    in_range = [(k, s) for k, s in scales if s.low <= abs(value / s.size) < s.high]
    return min(_candidate(value, scale, order, digits) for order, scale in in_range or scales)


def _candidate(
    value: Fraction, scale: _Scale, order: int, digits: int
) -> tuple[bool, bool, int, int, str]:
    """Return the sort key of a unit: (out of range, rounded, length, order, text).

    The length favours the base unit and integer minutes, hours and days.
    """
    scaled = value / scale.size
    text = number(float(scaled), digits)
    natural = scale.unit in ("min", "h", "d", "years") and text.isdecimal()
    rounded = abs(Fraction(text) - scaled) > abs(scaled) * Fraction(1, 10**12)
    penalty = 2 if order > 0 and not natural else 0
    return (
        not scale.low <= abs(scaled) < scale.high,
        rounded,
        len(text) + penalty,
        order,
        _append_unit(text, scale.unit),
    )


def _append_unit(text: str, unit: str) -> str:
    return text + unit if unit.startswith("/") else f"{text} {unit}"


def with_unit(text: str, unit: str) -> str:
    """Append a unit, if any, to a formatted number, as in ``4/s`` or ``12 ms``."""
    if unit.startswith("1/"):
        return text + unit[1:]
    return _append_unit(text, unit) if unit else text


def constant(value: Exact, digits: int = DIGITS) -> str:
    """Format a dimensionless constant exactly if that is short, otherwise rounded."""
    if isinstance(value, float):
        return number(value, digits)
    exact = decimal(value)
    return exact if len(exact) <= digits + 1 else number(float(value), digits)


def marking_text(marking: Mapping[str, int], limit: int = 5) -> str:
    """Format the first non-empty places of a marking, such as ``2*idle + busy``."""
    terms = [name if n == 1 else f"{n}*{name}" for name, n in marking.items() if n]
    more = [f"{len(terms) - limit} more"] if len(terms) > limit else []
    return " + ".join(terms[:limit] + more) or "(empty)"


def describe_marking(marking: Mapping[str, int], limit: int = 5) -> str:
    """Describe the first non-empty places of a marking, as in ``2 tokens in idle and 1 in busy``."""
    terms = []
    previous_noun = ""
    for place, n in marking.items():
        if not n:
            continue
        noun = "token"
        where = place
        # A place of a lumped net, such as [*]{up[*]}, counts the replicas that are in one state.
        if lumped := re.fullmatch(r".*\*.*?\{(.*)\}", place):
            noun = "replica"
            where = f"state ({lumped[1].replace('[*]', '') or 'empty'})"
        terms.append(f"{n if noun == previous_noun else count(n, noun)} in {where}")
        previous_noun = noun
    if len(terms) > limit:
        terms[limit:] = [f"tokens in {count(len(terms) - limit, 'more place')}"]
    return join_names(terms or ["no tokens"])


def shorten(text: str, limit: int) -> str:
    """Truncate text to ``limit`` characters."""
    return text if len(text) <= limit else f"{text[: limit - 1]}…"


def join_names(names: Iterable[str]) -> str:
    """Join one or more names as in ``a, b and c``."""
    *others, last = names
    return f"{', '.join(others)} and {last}" if others else last


def label_with_unit(name: str, unit: str) -> str:
    """Format the heading of a column or axis, such as ``steps [1/s]``."""
    return f"{name} [{unit}]" if unit else name


def format_fractions(values: Mapping[str, object]) -> dict[str, str]:
    """Format the exact values, except those with more digits than Python converts to text."""
    return {
        name: str(x)
        for name, x in values.items()
        if isinstance(x, Fraction) and max(abs(x.numerator), x.denominator) < 10**4000
    }


def format_memory(size: float) -> str:
    """Format bytes in the binary units in which devices report their memory, such as 79.2 GiB."""
    for unit, length in (("GiB", 2**30), ("MiB", 2**20), ("KiB", 2**10)):
        if size >= length:
            return f"{float(f'{size / length:.3g}'):,g} {unit}"
    return f"{size:.0f} B"


def list_first(names: Sequence[str], limit: int) -> str:
    """Return at most `limit` names and the number of the others, as in ``a, b and 5 more``."""
    listed = ", ".join(names[:limit])
    return f"{listed} and {len(names) - limit} more" if len(names) > limit else listed


def format_seconds(seconds: float) -> str:
    """Format a time to three significant digits in a convenient unit, such as ``180 ms``."""
    return quantity(seconds, TIME, 3)


def format_duration(seconds: float) -> str:
    """Format the length of a run, such as 33.3 h."""
    for unit, length in (("d", 86400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * length:
            return f"{format_amount(seconds / length)} {unit}"
    return format_time(seconds)


def format_time(seconds: float) -> str:
    """Format a time to three digits, or a dash if it is unknown."""
    if math.isnan(seconds):
        return "-"
    if seconds >= 0.9994:  # Just above this, three digits would round to 1000 ms.
        return f"{format_amount(seconds)} s"
    decimals = 1 if seconds > 1e-3 else 2
    return f"{number(round(max(0.0, seconds) * 1e3, decimals), 3)} ms"


def format_quantity(value: float, dimension: Dimension, digits: int = 3) -> str:
    """Format a value in base units, with link rates in bits per second as they are usually sold."""
    if dimension != BANDWIDTH or not 1e3 <= 8 * value < 1e15:
        return quantity(float(f"{value:.12g}"), dimension, digits)
    power = int(math.log10(8 * value) // 3)
    return f"{float(f'{8 * value / 1000**power:.{digits}g}'):g} {' kMGT'[power]}bit/s"


def format_amount(value: float) -> str:
    """Format a number to three significant digits, without an exponent."""
    value = float(f"{value:.3g}")
    decimals = 2 - math.floor(math.log10(value)) if 0 < value < math.inf else 0
    return f"{value:,.{max(0, decimals)}f}"


def format_count(value: float) -> str:
    """Format a number as counts of parameters and tokens are usually written, such as 8.03B."""
    rounded = float(f"{value:.3g}")
    for suffix, unit in (("T", 1e12), ("B", 1e9), ("M", 1e6)):
        if rounded >= unit:
            return f"{rounded / unit:g}{suffix}"
    return f"{value:,g}"
