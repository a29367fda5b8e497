"""The lines that a training script printed, without what terminals and containers have added."""

import json
import re
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import chain, islice, pairwise
from typing import Final

from spn.traces.errors import make_content_error
from spn.traces.files import Source
from spn.traces.readers.log_formats import TIMESTAMPS, match_line

# These limits are judgements.
MIN_WIDTH: Final = 40  # columns
MIN_BREAKS: Final = 3  # since fewer show no width
SLACK: Final = 10  # columns by which the padding of a number makes the lengths of full lines vary
EXAMINED_LINES: Final = 3000  # more than the settings that Megatron prints before its first step
MAX_LINE_LENGTH: Final = 2000  # the rest of a line is ignored
_DOCKER_RECORD: Final = '{"log":'
# Editors and pagers show the escape character as ^[, and a web page may lose it.
_CONTROL: Final = re.compile(r"(?:\x1b|\^\[|\ufffd)\[[\d;?]*[A-Za-z]|\[[\d;]+m|(?:\x08|\^H)+")
_CONTROL_HINT: Final = re.compile(r"\x1b|\^|\ufffd|\x08|\[[\d;]+m")  # which is faster to search for
# A carriage return as they show it, or the end of a bar that has lost it.
_REDRAW: Final = re.compile(r"\^M|(?<=[\]])(?=[^\[\]]{0,40}\d%\|)")
# A launcher's prefix or a timestamp.
_LINE_START: Final = re.compile(r"$| *\d+: |\[|\W*(?:[\d/-]{5,10}[ T])?\d\d:\d\d:\d\d")


def clean_lines(lines: Iterable[str]) -> Iterator[str]:
    """Yield each line, and each state of a progress bar, as plain text."""
    for line in lines:
        states = _unwrap(line) if line.startswith(_DOCKER_RECORD) else [line]
        if "^M" in line or line.count("%|") > 1:
            states = [piece for state in states for piece in _REDRAW.split(state)]
        for state in states:
            text = state[:MAX_LINE_LENGTH]
            text = _CONTROL.sub("", text) if _CONTROL_HINT.search(text) else text
            yield text.replace("\xa0", " ").rstrip()


def _unwrap(record: str) -> list[str]:
    """Return the lines in a record of Docker's JSON log, with its timestamp."""
    with suppress(ValueError, KeyError, AttributeError):
        fields = json.loads(record)
        return [f"{fields['time']} {line}" for line in fields["log"].splitlines()]
    return [record]


def refuse_wrapped(source: Source, pattern: re.Pattern[str] | None) -> Iterator[str]:
    """Return the lines of a log. Raise DataError (E0802) if they were cut at one width.

    Bars and fixed formats have lines of one length too, so the cuts must also have split timers.
    """
    lines = source.lines()
    head = list(islice(lines, EXAMINED_LINES))
    texts = [line.rstrip().removeprefix("> ") for line in head]
    # A few longer lines may be those of a message around the log.
    width = min(sorted(map(len, texts))[-MIN_BREAKS:], default=0)
    full = [
        (number, line, rest)
        for number, (line, rest) in enumerate(pairwise(texts) if width >= MIN_WIDTH else (), 1)
        if line and len(line) + len(rest.lstrip().partition(" ")[0]) > width - SLACK
    ]
    cuts = [(number, line) for number, line, rest in full if _splits_timer(line, rest, pattern)]
    # A message that follows a long line only now and then is no part of it.
    starts = Counter(_outline_start(line) for _, line, _ in full)
    if len(cuts) >= MIN_BREAKS and 2 * len(cuts) > starts[_outline_start(cuts[-1][1])]:
        raise make_content_error(
            f"the lines of {source.path} are cut at about {width} columns, as in line {cuts[0][0]}",
            help="give the original file, which no terminal or mail program has wrapped. If the "
            "lines are whole, give --format log",
        )
    return chain(head, lines)


def _splits_timer(line: str, rest: str, pattern: re.Pattern[str] | None) -> bool:
    """Return whether two lines give a timer of a step together that they do not give apart."""

    def read(text: str) -> list[dict[str, str]]:
        timers = match_line(text[:MAX_LINE_LENGTH], pattern)
        return [own for timer, own in timers if timer.label.is_whole and timer is not TIMESTAMPS]

    is_own_line = _outline_start(line) == _outline_start(rest) or _LINE_START.match(rest)
    if is_own_line or any("step" in fields for fields in read(rest)):
        return False
    apart = read(line) + read(rest)
    joined = read(line + rest) + read(f"{line} {rest}")
    # A unit that runs into the next word is lost, which shows no cut.
    has_unit = any(fields.get("unit") for fields in read(line))
    return any(fields not in apart and (fields.get("unit") or not has_unit) for fields in joined)


def _outline_start(line: str) -> str:
    return re.sub(r"[\d\s]+", "0", line[:60])[:12]
