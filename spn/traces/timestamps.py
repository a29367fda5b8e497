"""Timestamps in logs and tables, and the check of step times against them."""

import math
import re
from contextlib import suppress
from datetime import datetime
from typing import NamedTuple

import numpy as np

from spn.core.arrays import Flags, Floats
from spn.traces.statistics import CLOCK_TOLERANCE, TIMER_TOLERANCE

MIN_SPAN = 10  # seconds, over which timestamps in whole seconds are accurate to 10 %
CLOCK_WINS = "step time taken from the clock"
CONTRADICTED = "step time that disagrees with the timestamps"
# These limits are judgements.
MIN_PAUSE_SPACING = 10  # steps; delays that recur sooner, as those of a data loader, are no pauses
MAX_BACKWARD_SHARE = 0.1  # of the intervals; a time that falls more often is a forecast
MIN_STEADY_SHARE = 0.1  # of the elapsed time that is outside long gaps, unless output is buffered
MAX_FLUSH = 1  # second in which buffered output is written
# Docker and Kubernetes stamp a line when it reaches them.
_RECEIVED = re.compile(r"\d\.\d{9}(?:Z|[+-]\d\d:\d\d) ")
_FORECAST = re.compile(r"(?i)(?:\beta|finish|complet|\bend)[a-z_ ]{0,20}\W{1,3}$")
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
        received = _RECEIVED.match(text, max(0, stamp.end() - 11))
        if received and not math.isnan(own := read_timestamp(text[received.end() :])):
            return own
        if _FORECAST.search(text, endpos=stamp.start()):
            return read_timestamp(text[: stamp.start()])
        with suppress(ValueError):
            return datetime.fromisoformat(f"{stamp[0]}Z").timestamp()
    if stamp := _UNIX_TIME.search(text):
        return float(f"{stamp[1]}.{stamp[2]}")
    stamp = _TIME_OF_DAY.search(text)
    return parse_clock(stamp[1]) if stamp else math.nan


def parse_clock(text: str) -> float:
    """Convert a time such as ``01:14`` or ``09:01:14,250`` to seconds."""
    seconds = 0.0
    for part in text.replace(",", ".").split(":"):
        seconds = 60 * seconds + float(part)
    return seconds


class ClockCheck(NamedTuple):
    """What a clock says about stated step times.

    Attributes
    ----------
    is_confirmed : bool
        Whether it agrees with them over a long enough time.
    seconds : ndarray, shape (lines,), or None
        If it contradicts them, its own time per step for each line, with NaN after a pause.
    stated, elapsed : float
        In that case, the mean seconds per step as stated and by the clock.
    """

    is_confirmed: bool = False
    seconds: Floats | None = None
    stated: float = math.nan
    elapsed: float = math.nan

    def __str__(self) -> str:
        return f"the logged figures imply a mean of {self.stated:.4g} s, but {self.elapsed:.4g} s pass per step"


def find_resolution(clock: Floats) -> float:
    """Return the seconds to which timestamps seem to be rounded."""
    return 1e-3 if (clock % 1 > 0).any() else 1.0


def compare_with_clock(
    seconds: Floats, gaps: Floats, clock: Floats, paused: Flags, resolution: float
) -> ClockCheck:
    """Compare step times with a clock, leaving out warm-up, evaluations and checkpoints.

    Parameters
    ----------
    seconds, gaps, clock : ndarray, shape (lines,)
        The stated time per step, the steps since the previous line, and the timestamp, or NaN.
    paused : ndarray of bool, shape (lines,)
        Whether the log mentions a pause since the previous line. Others are found by their length.
    resolution : float
        The seconds to which the clock is rounded.
    """
    intervals = np.diff(clock, prepend=math.nan)
    usable = (gaps > 0) & (intervals >= 0) & (seconds > 0)
    backward = (gaps > 0) & (intervals < 0)
    if not usable.any() or backward.sum() > max(1, MAX_BACKWARD_SHARE * usable.sum()):
        return ClockCheck()
    expected = gaps * seconds
    rows = usable & ~paused if (usable & ~paused).any() else usable
    total = intervals[rows].sum()
    # A timestamp may mark the end or the start of a step.
    for stated in (expected[rows].sum(), gaps[rows] @ np.roll(seconds, 1)[rows]):
        if math.isclose(stated, total, rel_tol=CLOCK_TOLERANCE, abs_tol=resolution):
            return ClockCheck(is_confirmed=bool(total > MIN_SPAN))
    steady = _select_steady(intervals, expected, gaps, rows, resolution)
    stated = expected[steady].sum()
    elapsed = intervals[steady].sum()
    # Each stretch of consecutive intervals has its own rounding error. A clock that restarts, as
    # that of a bar does in each epoch, makes the same error each time.
    restarts = int((intervals < 0).sum())
    rounding = resolution * max(restarts, math.sqrt((steady & ~np.roll(steady, 1)).sum()))
    error = stated * _estimate_sampling_error(seconds[steady], gaps[steady])
    # If the printed steps are too few to give the mean, the clock is the better estimate anyway.
    sampling = min(3 * error, TIMER_TOLERANCE * stated)
    if abs(stated - elapsed) <= max(CLOCK_TOLERANCE * elapsed, rounding + sampling):
        is_long = elapsed > MIN_SPAN * max(1, resolution * restarts)
        return ClockCheck(is_confirmed=bool(is_long and error < 0.1 * stated))
    # A pause explains only a slower clock. Buffered lines get their timestamps in bursts.
    may_be_pause = elapsed > stated and (steady.sum() < 2 or paused[steady].any())
    is_buffered = elapsed < MIN_STEADY_SHARE * min(total, stated) or total < min(MAX_FLUSH, stated)
    is_vague = elapsed <= 2 * rounding and not 0 < 4 * elapsed < stated - 4 * rounding
    if may_be_pause or is_buffered or is_vague:
        return ClockCheck()
    steps = gaps[steady].sum()
    is_precise = np.median(intervals[steady]) >= MIN_SPAN * resolution
    times = np.full(len(seconds), math.nan)
    times[steady] = intervals[steady] / gaps[steady] if is_precise else elapsed / steps
    return ClockCheck(False, times, float(stated / steps), float(elapsed / steps))


def _select_steady(
    intervals: Floats, expected: Floats, gaps: Floats, rows: Flags, resolution: float
) -> Flags:
    """Return those of the `rows` whose intervals contain no pause.

    Pauses only add time, so the usual spread is measured among the shorter half of the intervals.
    """
    ratios = intervals[rows] / expected[rows]
    low, usual = np.quantile(ratios, [0.1, 0.5], method="lower")
    limit = (1 + CLOCK_TOLERANCE) * usual + 4 * (usual - low)
    # The rounding of a coarse clock is no spread, and allows just one more tick.
    is_coarse = np.median(intervals[rows]) < MIN_SPAN * resolution
    limits = (min(limit, 2 * usual) if is_coarse else limit) * expected + resolution
    # Where the printed steps vary, a fast one does not make its interval a pause.
    spread = np.ptp(np.quantile(expected[rows] / gaps[rows], [0.1, 0.9]))
    usual_length = np.quantile(intervals[rows] / gaps[rows], 0.5, method="lower") * gaps
    is_long = rows & (
        intervals > np.maximum(limits, (1 + CLOCK_TOLERANCE) * usual_length + spread * (gaps > 1))
    )
    spacings = np.diff(np.cumsum(np.where(rows, gaps, 0))[is_long])
    steps = gaps[rows].sum()
    is_frequent = len(spacings) > 1 and spacings.sum() > steps / 2
    return rows if is_frequent and np.median(spacings) < MIN_PAUSE_SPACING else rows & ~is_long


def _estimate_sampling_error(seconds: Floats, gaps: Floats) -> float:
    """Return the relative standard error of a total, if each line times only one of its steps."""
    if len(seconds) < 2:
        return 0.0
    # The median difference of two normal values is 0.95 standard deviations.
    deviation = np.median(abs(np.diff(np.log(seconds)))) / 0.95
    return float(deviation * math.sqrt(max(0.0, 1 / len(seconds) - 1 / gaps.sum())))
