"""Splitting of a line of a log into named numbers, such as ``loss 2.3``, ``dt=40ms``, ``2 it/s``."""

import re
from collections.abc import Iterator
from functools import lru_cache

from spn.traces.labels import SAMPLES, STEP, UNIT, Label, Role, parse_label

MINUS = r"(?:(?<![\w-])[-\u2212])?"  # but not a hyphen or the end of a rule
MULTIPLIER = r"(?:(?-i:[kKM])\b)?"
_VALUE = re.compile(
    rf"({MINUS}(?<![\w.])\d+(?:[.,:]\d+)*(?:e[+-]?\d+)?{MULTIPLIER})", re.IGNORECASE
)
_SUFFIX = re.compile(
    rf" *(?:{UNIT}(?: *(?:/|per )\s*\w+)?|(?:{STEP}|{SAMPLES}) ?(?:/|per )s(?:ec(?:ond)?)?\b)"
    r"(?:(?:/| per )[a-z]+)?",
    re.IGNORECASE,
)
_BEFORE_KEY = re.compile(r".*(?:[|,;:=\t{\[\]<]| - |  |\((?![^()]*\)))|^[^(]*\)")


def find_timers(text: str) -> Iterator[tuple[str, Label, str, str]]:
    """Yield the name, meaning, value and unit of each number that is a time or a rate."""
    before, *pieces = _VALUE.split(text)
    key = _extract_key(before)
    names: set[str] = set()
    for i in range(0, len(pieces), 2):
        name, label, key = _split_gap(key, pieces[i + 1], i + 2 < len(pieces))
        if label.role is not Role.OTHER:
            if name in names:
                name += f" #{len(names) + 1}"
            names.add(name)
            # One timer may change its unit from line to line.
            yield name, label._replace(unit=""), pieces[i], label.unit


@lru_cache(maxsize=4096)
def _split_gap(key: str, gap: str, has_next: bool) -> tuple[str, Label, str]:
    """Divide the text after a number; return its name, its meaning and the next key."""
    suffix = _SUFFIX.match(gap)
    rest = gap[suffix.end() :] if suffix else gap
    if suffix and has_next:
        # In "loss 2.3 ms/step 430", the unit belongs to the next number.
        own = parse_label(key)
        is_complete = bool(key) and (own.role is not Role.TIME or bool(own.unit))
        if re.match(r" *[:=]", rest) or (is_complete and not rest.strip()):
            suffix = None
            rest = gap
    words = key
    if suffix:
        if not key and (following := re.match(r"( [a-zA-Z]+)+(?= ?[,|;]|$)", rest)):
            key = following[0].strip()  # as in "122 ms forward"
        words = key + " " + re.sub(r"(?i)\b(min|h)\b", _spell_unit, suffix[0])
    elif re.match(r"[^\W\d]|%|/\D", gap):
        words = ""  # An unknown unit, as in "time 2.05m", must not be read as seconds.
    label = parse_label(words)
    return key or label.role.name.lower(), label, _extract_key(rest)


def _spell_unit(match: re.Match[str]) -> str:
    return "hours" if match[0].lower() == "h" else "minutes"


def _extract_key(text: str) -> str:
    return _BEFORE_KEY.sub("", text.rstrip(" :=\"'([")).strip(" \"'")
