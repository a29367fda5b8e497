"""The names and sizes of units."""

import re
from fractions import Fraction

from spn.core.expr.dimensions import BANDWIDTH, DATA, NUMBER, TIME, Dimension, base_unit

Unit = tuple[Dimension, Fraction]

_DAY = 86400
_SECONDS_IN = {
    "second": 1,
    "minute": 60,
    "hour": 3600,
    "day": _DAY,
    "week": 7 * _DAY,
    "year": 365 * _DAY,  # 8,760 hours, as in reliability engineering
}
# These are also natural names for parameters and measures, so a model may declare them.
TIME_WORDS = {
    word + ending: Fraction(seconds)
    for word, seconds in _SECONDS_IN.items()
    for ending in ("", "s")
}
TIME_UNITS = {
    "ns": Fraction(1, 10**9),
    "us": Fraction(1, 10**6),
    "ms": Fraction(1, 10**3),
    "s": Fraction(1),
    "min": Fraction(60),
    "h": Fraction(3600),
    "d": Fraction(_DAY),
    **TIME_WORDS,
}
_BYTES = {
    "B": Fraction(1),
    "bytes": Fraction(1),
    **{prefix + "B": Fraction(1000**n) for n, prefix in enumerate(("k", "M", "G", "T"), start=1)},
    **{prefix + "iB": Fraction(1024**n) for n, prefix in enumerate(("K", "M", "G", "T"), start=1)},
    **{prefix + "bit": Fraction(1000**n, 8) for n, prefix in enumerate(("", "k", "M", "G", "T"))},
    **{
        prefix + "ibit": Fraction(1024**n, 8)
        for n, prefix in enumerate(("K", "M", "G", "T"), start=1)
    },
}

PERCENT = "%"

UNITS: dict[str, Unit] = {
    **{word: (TIME, factor) for word, factor in TIME_UNITS.items()},
    **{word: (DATA, factor) for word, factor in _BYTES.items()},
    **{f"{prefix}bps": (BANDWIDTH, _BYTES[f"{prefix}bit"]) for prefix in "kMGT"},
    PERCENT: (NUMBER, Fraction(1, 100)),
}

_WORD = re.compile(r"[^\W\d]+|%")
_LITERAL = re.compile(r"[-+]?[\d.]+(?:[eE][-+]?\d+)? *([A-Za-z%]*) *(?:/ *([A-Za-z]+))?")


def read_literal_unit(text: str) -> tuple[str, float] | None:
    """Return the unit of a literal such as ``2/year`` and its size, or None for any other text."""
    literal = _LITERAL.fullmatch(text)
    if literal is None:
        return None
    numerator, denominator = literal.groups("")
    if not {numerator, denominator} <= {"", *UNITS}:
        return None
    size = UNITS[numerator][1] if numerator else Fraction(1)
    if denominator:
        return f"{numerator or 1}/{denominator}", float(size / UNITS[denominator][1])
    return numerator, float(size)


def name_base_unit(unit: str, factor: float) -> str:
    """Name the base unit behind a display unit of size `factor`: ``B/s`` for ``Gbit/h``."""
    if factor == 1:
        return unit
    if unit in UNITS:
        return base_unit(UNITS[unit][0])
    words = _WORD.findall(unit)
    if not words or not UNITS.keys() >= set(words):  # A hand-built measure can have any unit.
        return f"{1 / factor:.15g} {unit}".rstrip()

    def convert(word: re.Match[str]) -> str:
        name = base_unit(UNITS[word[0]][0]) or "1"
        return f"({name})" if "/" in name else name

    return _WORD.sub(convert, unit)
