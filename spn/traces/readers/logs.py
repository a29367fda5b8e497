"""Reader for step times in training logs.

Supported forms include "iter 3: loss 10.8, time 469.40ms", "(0.123 sec/step)", "30ms/step",
"elapsed time per iteration (ms): 834.2", "1.23it/s", "global_step/sec: 12.5" and, if the batch
size is logged, "457.8 examples/sec". Averages over several steps are read unchanged and reported
as a problem, because they understate the variance.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from itertools import pairwise
from typing import Final

import numpy as np

from spn.core.errors import DataError, make_error
from spn.traces.files import UTF16, Source
from spn.traces.readers.csv_durations import UNITS
from spn.traces.records import NO_TIME, Ints, Kind, Layer, Origin, Trace
from spn.traces.table import Marks, Table, finish

_NUMBER: Final = r"(?P<value>\d+(?:\.\d*)?(?:[eE][+-]?\d+)?)"
_UNIT: Final = r"(?P<unit>ns|us|µs|ms|s|secs?|seconds?|min|minutes?)"
_STEP: Final = r"(?:steps?|iter(?:ation)?s?|it|batch(?:es)?)"
_TIMES: Final = tuple(
    re.compile(pattern, re.IGNORECASE)
    for pattern in (
        rf"(?<![\w.]){_NUMBER}\s*{_UNIT}\s*/\s*{_STEP}\b",
        rf"(?<![\w.]){_NUMBER}\s*{_UNIT}\s+per\s+{_STEP}\b",
        rf"time\s+per\s+{_STEP}\s*\(\s*{_UNIT}\s*\)\s*[:=]?\s*{_NUMBER}",
        rf"\b(?:step|iter(?:ation)?|batch)[ _]?time\s*[:=]?\s*{_NUMBER}\s*{_UNIT}\b",
        rf"\b(?:step|iter(?:ation)?)\s*\[?\d+.*?\b(?:time|took|dt|elapsed)\s*[:=]?\s*{_NUMBER}\s*{_UNIT}\b",
    )
)
_RATES: Final = tuple(
    re.compile(pattern, re.IGNORECASE)
    for pattern in (
        rf"global_step/sec\s*[:=]\s*{_NUMBER}",
        rf"(?<![\w.]){_NUMBER}\s*{_STEP}\s*/\s*s(?:ec(?:ond)?)?\b",
    )
)
_EXAMPLES: Final = tuple(
    re.compile(pattern, re.IGNORECASE)
    for pattern in (
        rf"(?<![\w.]){_NUMBER}\s*(?:examples|samples|images)\s*/\s*s(?:ec(?:ond)?)?\b",
        rf"(?:examples|samples|images)(?:/sec|/s|_per_second|PerSec)\s*[:=]\s*{_NUMBER}",
    )
)
_BATCH: Final = re.compile(r"\b(?:global[ _])?batch[ _]?size\s*[:=]?\s*(\d{1,12})\b", re.IGNORECASE)
_STEP_NUMBER: Final = re.compile(
    r"\b(?:global[ _])?(?:step|iter(?:ation)?)s?\s*[:=#\[]?\s*(\d{1,18})\b", re.IGNORECASE
)
_MAX_LINE_LENGTH = 2000  # the rest of a line is ignored
_MIN_MATCHES = 2  # matching lines needed to detect a log
_NUMERIC_CHARACTERS = "0123456789+-.,;eE \t"  # purely numeric lines have no unit


def recognises(head: bytes) -> bool:
    """Detect text with at least two lines that contain a step time or rate."""
    if b"\0" in head and head[:2] not in UTF16:
        return False
    lines = head.decode(
        "utf-16" if head[:2] in UTF16 else "utf-8-sig", errors="replace"
    ).splitlines()
    matches = 0
    for line in lines:
        if not line.strip(_NUMERIC_CHARACTERS):
            continue
        matches += any(
            pattern.search(line[:_MAX_LINE_LENGTH]) for pattern in (*_TIMES, *_RATES, *_EXAMPLES)
        )
        if matches >= _MIN_MATCHES:
            return True
    return False


def read(source: Source, options: Mapping[str, str]) -> Trace:
    """Read one "step" record per matching line. Raise DataError (E0803) if there is none."""
    table, step_numbers = Table(), list[int]()
    thread, label = table.thread("", ""), table.label("step", Kind.OTHER, Layer.RANGE)
    batch, lines = 0, 0
    for line in source.lines():
        lines += 1
        text = line[:_MAX_LINE_LENGTH]
        size = _BATCH.search(text)
        if size:
            batch = int(size[1])
        duration = _duration(text, batch, table)
        if duration is None:
            continue
        if not 0 < duration < 2**62:
            table.problem(
                "duration of 0" if duration == 0 else "duration that is not finite",
                text.strip()[:80],
            )
            table.zeros["step"] += duration == 0
            continue
        step_match = _STEP_NUMBER.search(text)
        table.add(label, thread, NO_TIME, max(1, round(duration)), -1, -1, -1, lines - 1)
        step_numbers.append(int(step_match[1]) if step_match else -1)
    if not step_numbers:
        help = "; ".join(f"{n} x {what}" for what, n in table.problems.items())
        raise make_error(DataError, "E0803", f"{source.path} contains no step times", help=help)
    _report_gaps(table, step_numbers)
    origin = Origin(path=source.path, format="training log", events=lines, sha256=source.sha256)
    return _build_trace(table, np.array(step_numbers, dtype=np.int64), origin)


def _build_trace(table: Table, step_numbers: Ints, origin: Origin) -> Trace:
    """Create one step per record, using the logged step numbers if they are increasing."""
    columns, position = table.columns(), np.arange(len(step_numbers))
    number = (
        step_numbers if step_numbers[0] >= 0 and (np.diff(step_numbers) > 0).all() else position
    )
    marks = Marks(number=number, start_ns=columns.start_ns, duration_ns=columns.duration_ns)
    return finish(table, columns, origin, step=position.astype(np.int32), marks=marks)


def _duration(line: str, batch: int, table: Table) -> float | None:
    """Parse a line's step time in nanoseconds, or return None."""
    for pattern in _TIMES:
        if match := pattern.search(line):
            return float(match["value"]) * UNITS[match["unit"].lower()]
    for pattern in _RATES:
        if match := pattern.search(line):
            return 1e9 / float(match["value"]) if float(match["value"]) else float("inf")
    for pattern in _EXAMPLES:
        if match := pattern.search(line):
            if not batch:
                table.problem("rate of examples without a batch size", line.strip()[:80])
                return None
            return 1e9 * batch / float(match["value"]) if float(match["value"]) else float("inf")
    return None


def _report_gaps(table: Table, step_numbers: list[int]) -> None:
    """Report logs that skip steps, since their times may be averages."""
    numbers = [step for step in step_numbers if step >= 0]
    gaps = [b - a for a, b in pairwise(numbers) if b > a]
    if gaps and min(gaps) > 1:
        table.problem(
            "step time logged only every few steps",
            f"every {min(gaps)}: perhaps a mean, whose spread is smaller",
            len(gaps),
        )


__all__ = ["read", "recognises"]
