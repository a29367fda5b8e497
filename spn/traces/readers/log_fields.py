"""Splitting of a line of a log into named numbers, such as ``loss 2.3``, ``dt=40ms``, ``2 it/s``."""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import lru_cache
from itertools import pairwise
from typing import NamedTuple

from spn.traces.labels import SAMPLES, STEP, UNITS, Label, Role, parse_label

MINUS = r"(?:(?<![\w-])[-\u2212])?"  # but not a hyphen or the end of a rule
MULTIPLIER = r"(?:(?-i:[kKM])\b)?"
UNIT = rf"(?:{'|'.join(name for name in UNITS if name != 'h')})\b"
_VALUE = re.compile(rf"{MINUS}(?<![\w.])\d+(?:[.,:]\d+)*(?:e[+-]?\d+)?{MULTIPLIER}", re.IGNORECASE)
_SUFFIX = re.compile(
    rf" *(?:{UNIT}(?: *(?:/|per )\s*\w+)?|(?:{STEP}|{SAMPLES}) ?(?:/|per )s(?:ec(?:ond)?)?\b)"
    r"(?:(?:/| per )[a-z]+)?",
    re.IGNORECASE,
)
_TRAILING_WORDS = re.compile(r" *[\[(] ?[a-zA-Z][a-zA-Z ./+-]*[\])]|( [a-zA-Z]+)+ *(?:[,|;]|$)")
_BEFORE_KEY = re.compile(r".*(?:[|,;:=\t{\[\]<]| - |  |\((?![^()]*\)))|^[^(]*\)")


class Timer(NamedTuple):
    """A time or rate on a line. ``start`` is the position of its value.

    ``remark`` holds the words that follow it, as in "12 ms (per sample)".
    """

    name: str
    label: Label
    value: str
    unit: str
    start: int
    remark: str


def find_timers(text: str) -> Iterator[Timer]:
    """Yield the numbers whose preceding name or following unit makes them a time or a rate."""
    values = list(_VALUE.finditer(text))
    key = _extract_key(text[: values[0].start()]) if values else ""
    for value, following in pairwise([*values, None]):
        assert value is not None
        gap = text[value.end() : following.start() if following else None]
        label, unit, remark, next_key = _split_gap(key, gap, following is not None)
        if label.role is not Role.OTHER:
            yield Timer(key, label, value[0], unit, value.start(), remark)
        key = next_key


@lru_cache(maxsize=4096)
def _split_gap(key: str, gap: str, has_next: bool) -> tuple[Label, str, str, str]:
    """Divide the text after a number; return its meaning, its unit, a remark and the next key."""
    suffix = _SUFFIX.match(gap)
    rest = gap[suffix.end() :] if suffix else gap
    if suffix and has_next:
        # In "loss 2.3 ms/step 430", the unit belongs to the next number.
        own = parse_label(key)
        is_complete = bool(key) and (own.role is not Role.TIME or bool(own.unit))
        if re.match(r" *[:=]", rest) or (is_complete and not rest.strip()):
            suffix = None
            rest = gap
    trailing = _TRAILING_WORDS.match(rest + "0" * has_next)
    remark = trailing[0].strip(" ,|;") if trailing else ""
    if suffix:
        key = key or remark  # In "122 ms forward", the name follows.
        key = key + " " + re.sub(r"(?i)min\b", "minutes", suffix[0])
    elif re.match(r"[^\W\d]|%|/\D", gap):
        key = ""  # An unknown unit, as in "time 2.05m", must not be read as seconds.
    label = parse_label(key)
    # One timer may change its unit from line to line.
    return label._replace(unit=""), label.unit, remark, _extract_key(rest)


def _extract_key(text: str) -> str:
    return _BEFORE_KEY.sub("", text.rstrip(" :=\"'([")).strip(" \"'")
