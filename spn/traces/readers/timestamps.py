"""Timestamps in logs and tables, and the check of step times against them."""

from __future__ import annotations

import math
import re
from contextlib import suppress
from datetime import datetime

import numpy as np

from spn.core.arrays import Floats
from spn.traces.readers.csv_rows import Report
from spn.traces.statistics import CLOCK_TOLERANCE

MIN_SPAN = 10  # seconds, over which timestamps in whole seconds are accurate to 10 %
_DATE_AND_TIME = re.compile(r"\d{4}-\d\d-\d\d[ T]\d\d:\d\d:\d\d(?:[.,]\d+)?")
_TIME_OF_DAY = re.compile(
    # After a date, or before any word that could make it a duration.
    r"(?:\d\d[-/]\d\d(?:/\d{4})?[ ,]+|"
    r"^(?i:(?!eta\b|step|iter|batch|loss|time\b|dur|took|remain|left).){0,60}?)"
    r"(?<!\d)(\d\d:\d\d:\d\d(?:[.,]\d+)?)(?!:)"
)
_UNIX_TIME = re.compile(r"(?:^\W?|\b(?:ts|timestamp)\W{1,3})(1\d{9})\.?((?<=\.)\d+|(?:\d{3})*)\b")


def read_timestamp(text: str) -> float:
    """Return the date, Unix time or time of day in a line or cell, in seconds, or else NaN."""
    if stamp := _DATE_AND_TIME.search(text):
        with suppress(ValueError):
            return datetime.fromisoformat(f"{stamp[0]}Z").timestamp()
    if stamp := _UNIX_TIME.search(text):
        return float(f"{stamp[1]}.{stamp[2]}")
    stamp = _TIME_OF_DAY.search(text)
    return parse_clock(stamp[1]) if stamp else math.nan


def parse_clock(text: str) -> float:
    """Convert a time such as ``01:14`` or ``09:01:14,250`` to seconds."""
    return float(np.polyval([float(part) for part in text.replace(",", ".").split(":")], 60))


def check_timestamps(seconds: Floats, gaps: Floats, clock: Floats, report: Report) -> bool:
    """Return whether timestamps confirm step times, and report it if they contradict them.

    For each line, the arrays hold its time per step, the steps since the previous line and its
    timestamp, with NaN where these are unknown.
    """
    intervals = np.diff(clock, prepend=math.nan)
    usable = (gaps > 0) & (intervals >= 0) & (seconds > 0)
    steps = gaps[usable]
    elapsed = intervals[usable].sum()
    stated = steps @ seconds[usable]
    # Timestamps may be rounded to seconds, and may mark the end or the start of a step.
    for total in (stated, steps @ np.roll(seconds, 1)[usable]):
        if math.isclose(total, elapsed, rel_tol=CLOCK_TOLERANCE, abs_tol=1):
            return bool(elapsed > MIN_SPAN)
    report(
        "step time that disagrees with the timestamps",
        f"{stated / steps.sum():.4g} s is logged, but {elapsed / steps.sum():.4g} s pass per step",
    )
    return False
