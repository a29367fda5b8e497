"""Step times from the lines of one timer of a log, and the choice among several timers."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from itertools import groupby
from typing import NamedTuple

import numpy as np

from spn.core.arrays import Floats
from spn.core.errors import DataError, make_error
from spn.traces.labels import UNITS
from spn.traces.readers.log_formats import DURATIONS, STEP_NUMBER, Timer, parse_number
from spn.traces.readers.table_columns import MAX_TIME_NS
from spn.traces.readers.timestamps import MIN_SPAN, check_timestamps, parse_clock, read_timestamp
from spn.traces.statistics import TIMER_TOLERANCE, differentiate_total, is_running_total

PATTERN_HELP = 'give a --pattern such as "step {step} took {time}{unit}"'
MAX_LISTED = 8


class Line(NamedTuple):
    """A line of a log with the fields of one of its timers."""

    position: int
    text: str
    fields: Mapping[str, str]
    step: float  # NaN if unknown
    batch: float  # NaN if unknown or ambiguous
    batch_is_global: bool  # whether the log says so

    def read_seconds(self) -> float:
        """Return the time that the line states or that its rate implies, or NaN."""
        numbers = {name: parse_number(text) for name, text in self.fields.items()}
        for name, work in (("rate", 1), ("samples", self.batch)):
            if numbers.get(name):
                return work / numbers[name]
        unit = UNITS.get(self.fields["unit"].lower() or "s", math.nan) / 1e9
        seconds = unit * sum(numbers.get(name, 0) for name in (*DURATIONS, "backward", "update"))
        if "epoch" in numbers and numbers["epoch"] > numbers["time"]:
            mean = numbers["epoch"] / numbers["length"]
            if abs(mean - seconds) < unit:  # Otherwise the epoch includes compilation.
                return mean
        return seconds if numbers.keys() & DURATIONS else math.nan

    def read_clock(self) -> float:
        """Return the timestamp, or the elapsed time that a bar or a running mean implies."""
        if "clock" in self.fields:
            return parse_clock(self.fields["clock"])
        timestamp = read_timestamp(self.text)
        if math.isnan(timestamp) and "mean" in self.fields:
            return parse_number(self.fields["mean"]) * (self.step + 1)
        return timestamp


class Series:
    """The lines of one timer and rank.

    Attributes
    ----------
    seconds : ndarray, shape (lines,)
        The step time that each line implies, or NaN.
    problems : dict
        Warnings, each with an example.
    question : str
        What the user has to state before the times can be used, or "".
    """

    def __init__(self, timer: Timer, lines: list[Line]) -> None:
        self.timer = timer
        self.first = lines[0]
        self.problems: dict[str, str] = {}
        self.is_numbered = len({line.fields.get("step") for line in lines}) > 1
        self.steps = np.arange(len(lines), dtype=float)
        if self.is_numbered:
            # Several ranks, or a redrawn progress bar, repeat a step.
            distinct = [next(group) for _, group in groupby(lines, lambda line: line.step)]
            if 2 * len(distinct) <= len(lines) and not timer.is_known_format:
                self._report(
                    "several lines per step, of which the first is read",
                    "if these are passes of one step, set -p accumulation=N",
                )
            lines = distinct
            self.steps = np.array([line.step for line in lines])
        self.lines = lines
        self.gaps = np.diff(self.steps, prepend=math.nan)
        self.gap = np.median(np.fmax(self.gaps, 1))
        self.is_per_step = timer.label.is_per_step or (self.is_numbered and self.gap == 1)
        clock = np.array([line.read_clock() for line in lines])
        self.seconds = self._read_seconds(clock)
        self.valid = (self.seconds > 0) & (self.seconds < MAX_TIME_NS / 1e9)
        self.median = np.median(self.seconds[self.valid]) if self.valid.any() else math.nan
        agrees = check_timestamps(self.seconds, self.gaps, clock, self._report)
        self.is_confirmed = agrees and self.is_numbered
        self.question = "" if self.is_confirmed or timer.is_known_format else self._find_question()
        self._check_counters()
        if timer.label.is_mean:
            self._report("smoothed step time, which understates the variance")
        elif not (self.is_numbered or timer.is_known_format or agrees):
            self._report("lines without step numbers, each read as one step")
        elif (self.gaps > 1).any():
            self._report(
                "step time logged only every few steps",
                f"lines are up to {np.nanmax(self.gaps):g} steps apart, and means vary less than "
                "single steps",
            )

    def __str__(self) -> str:
        return f"{self.timer.name!r} in line {self.first.position + 1}: {self.first.text[:120]}"

    def _report(self, what: str, example: str = "") -> None:
        self.problems[what] = example or self.first.text[:80]

    def _check_counters(self) -> None:
        """Report lines that count both passes and optimizer steps, as those of LitGPT do."""
        earlier, later = (STEP_NUMBER.findall(line.text) for line in (self.first, self.lines[-1]))
        rises = {parse_number(b) - parse_number(a) for a, b in zip(earlier, later, strict=False)}
        if rises and 0 < 1.5 * min(rises) < max(rises) and not self.timer.is_known_format:
            self._report(
                "line with two counters, of which the first is taken for the step",
                f"if it counts passes, set -p accumulation={max(rises) / min(rises):.0f}",
            )

    def _read_seconds(self, clock: Floats) -> Floats:
        fields = self.first.fields
        # Users edit the training loop of nanoGPT, unlike that of a framework.
        may_be_total = not self.timer.is_known_format or self.timer.name == "nanoGPT"
        values = np.array([line.read_seconds() for line in self.lines])
        if np.isnan(values).all():
            return self._time_by_clock(clock) if self.is_numbered else values
        if "samples" in fields and not self.first.batch_is_global:
            self._report(
                "batch size that may be per device, read as global", f"{self.first.batch:g}"
            )
        if "interval" in fields:
            return values / np.where(self.gaps > 0, self.gaps, math.nan)
        if self.timer.name == "tf_cnn_benchmarks":  # The rate is the mean since the first step.
            values *= self.steps
        elif "time" in fields and may_be_total and is_running_total(list(values)):
            self._report("time that keeps rising, read as a running total")
            self.is_per_step = self.is_numbered
        elif "total" not in fields:
            return values
        return differentiate_total(values, self.steps)

    def _time_by_clock(self, clock: Floats) -> Floats:
        seconds = differentiate_total(clock, self.steps)
        known = seconds >= 0
        if not known.any() or (clock % 1).any() or np.median(seconds[known]) * self.gap >= MIN_SPAN:
            return seconds
        self._report("timestamps in whole seconds, so all steps are given their mean")
        return np.where(known & (np.ptp(clock) >= MIN_SPAN), seconds[known].mean(), math.nan)

    def _find_question(self) -> str:
        if not self.is_per_step:
            return (
                "give a --pattern with {step} and {time} if that is the time of one step, or with "
                "{step} and {interval} if it is that of all steps since the previous line"
            )
        if self.first.fields.keys() & DURATIONS and not self.first.fields["unit"]:
            return "give its unit, as in --unit s or --unit ms"
        return ""

    def count_steps(self) -> float:
        """Return the number of steps that the lines cover."""
        if "epoch" in self.first.fields:
            return len(self.lines) * float(self.first.fields["length"])
        return float(np.fmax(self.gaps, 1).sum())

    def agrees(self, other: Series) -> bool:
        """Return whether two series have about the same step time."""
        return math.isclose(self.median, other.median, rel_tol=TIMER_TOLERANCE)


def choose_series(candidates: Sequence[Series], path: str, name: str | None) -> Series:
    """Return the series of the training steps, or that of the timer with the given name.

    Raises DataError (E0806) with a list of the readings unless exactly one is plausible.
    """
    # Within a timer, the longest activity is that of the slowest rank, or the training bar.
    by_duration = sorted(candidates, key=lambda s: s.median * s.count_steps())
    readings = list({s.timer: s for s in by_duration}.values())
    best = [s for s in readings if s.timer.name == name] if name else _select_plausible(readings)
    if best and all(s.agrees(best[0]) for s in best):
        # Of timers that agree, a later one is usually a running average.
        chosen = min(best, key=lambda s: (s.timer.label.is_mean, candidates.index(s)))
        if not chosen.question:
            return chosen
        message = f"the time in {path} can be read in several ways"
        raise make_error(DataError, "E0806", message, notes=[str(chosen)], help=chosen.question)
    raise make_error(
        DataError,
        "E0806",
        f"which timer of {path} is that of a whole step?",
        notes=[f"{s.median:.4g} s from {s}" for s in readings[:MAX_LISTED]],
        help=f"name it with --column, or {PATTERN_HELP}",
    )


def _select_plausible(readings: Sequence[Series]) -> list[Series]:
    """Return the equally good readings of whole steps."""
    parts = [s for s in readings if not (s.timer.label.is_whole or s.is_confirmed)]

    def is_whole(series: Series) -> bool:
        # In "fwd 60 ms | bwd 120 ms | step 5 ms", the step is that of the optimizer.
        return series not in parts and all(
            part.median < series.median or part.agrees(series) or part.question
            for part in parts
            if part.first.position == series.first.position
        )

    ranks = {
        s: (bool(s.question), s.timer.order, not s.is_confirmed) for s in readings if is_whole(s)
    }
    best = min(ranks.values(), default=None)
    return [s for s in ranks if ranks[s] == best]
