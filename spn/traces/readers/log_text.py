"""The lines that a training script printed, without what terminals and containers have added."""

import json
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Final

MAX_LINE_LENGTH: Final = 2000  # the rest of a line is ignored
_DOCKER_RECORD: Final = '{"log":'
# Editors and pagers show the escape character as ^[, and a web page may lose it.
_CONTROL: Final = re.compile(r"(?:\x1b|\^\[|\ufffd)\[[\d;?]*[A-Za-z]|\[[\d;]+m|(?:\x08|\^H)+")
_CONTROL_HINT: Final = re.compile(r"\x1b|\^|\ufffd|\x08|\[[\d;]+m")  # which is faster to search for
# A carriage return as they show it, or the end of a bar that has lost it.
_REDRAW: Final = re.compile(r"\^M|(?<=[\]])(?=[^\[\]]{0,40}\d%\|)")


def resembles_json(head: bytes) -> bool:
    """Detect a log that begins with a record of Docker or with the rest of a colour code."""
    return head.startswith(_DOCKER_RECORD.encode()) or re.match(rb"\[[\d;]+m", head) is not None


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
