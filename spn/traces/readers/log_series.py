"""Step times from the lines of one timer of a log, and the choice among several timers."""

import math
from collections.abc import Mapping, Sequence
from itertools import groupby
from typing import NamedTuple

import numpy as np

from spn.core.arrays import Flags, Floats
from spn.core.errors import DataError, SpnError, make_error
from spn.core.formatting import count, format_time
from spn.traces.labels import UNITS
from spn.traces.readers.log_facts import Facts
from spn.traces.readers.log_formats import DURATIONS, STEP_NUMBER, Timer, parse_number
from spn.traces.statistics import (
    CLOCK_TOLERANCE,
    TIMER_TOLERANCE,
    differentiate_total,
    is_running_total,
    may_be_either,
)
from spn.traces.steps import MIN_SLOWDOWN, WARMUP_RATIO, count_warmup
from spn.traces.tables.columns import MAX_TIME_NS
from spn.traces.timestamps import (
    CLOCK_WINS,
    CONTRADICTED,
    MIN_SPAN,
    ClockCheck,
    compare_with_clock,
    find_resolution,
    parse_clock,
    read_timestamp,
)

PATTERN_HELP = 'give a --pattern such as "step {step} took {time}{unit}"'
MAX_LISTED = 8
_MEAN_ROUNDING = 1e-3  # seconds, to which timm and PyTorch's examples print a running mean
_PER_DEVICE = "batch size that may be per device, read as global"
_PAUSED = "time that includes an evaluation or a checkpoint, left out"
_SMOOTHED = "smoothed step time, which understates the variance"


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
        if "clock" in self.fields and self.step and numbers.get("rate", 1) < 0.5:
            # A slow rate has few digits, so the elapsed time is more precise if the two agree.
            mean = parse_clock(self.fields["clock"]) / self.step
            if mean and abs(1 / mean - numbers["rate"]) <= 0.005:
                return mean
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


class OpenBatch(NamedTuple):
    """A batch size of unknown scope, and the step time that it gives with the logged rate."""

    size: float
    seconds: float

    def ask(self, path: str, workers: int) -> SpnError:
        """Return the error (E0806) for a run with several workers, in which the scope matters."""
        total = self.size * workers
        return make_error(
            DataError,
            "E0806",
            f"is the batch size {self.size:.0f} in {path} that of one worker or of all {workers}?",
            notes=[
                f"a step takes {format_time(self.seconds * workers)} if the batch is of one worker "
                f"and the rate of all, and {format_time(self.seconds)} if both are of all or of one"
            ],
            help=f"begin the log with the line 'global batch size: {total:.0f}' or 'global batch "
            f"size: {self.size:.0f}'; if the rate is that of one worker, give --measured "
            f"{workers}={self.seconds:.4g}s instead of the log",
        )


class Series:
    """The lines of one timer and rank.

    Attributes
    ----------
    seconds : ndarray, shape (lines,)
        The step time that each line implies, or NaN.
    clock : ClockCheck
        What the log's clock says about the stated times.
    passes : int
        The counts of the line's counter in one step.
    problems : dict
        Warnings, each with an example.
    question : str
        What the user has to state before the times can be used, or "".
    """

    def __init__(self, timer: Timer, lines: list[Line], facts: Facts) -> None:
        self.timer = timer
        self.first = lines[0]
        self._may_be_clock = False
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
        self.positions = np.array([line.position for line in lines])
        self.gaps = np.diff(self.steps, prepend=math.nan)
        self.gap = np.median(np.fmax(self.gaps, 1))
        self.is_per_step = timer.label.is_per_step or (self.is_numbered and self.gap == 1)
        self.paused = np.diff(np.searchsorted(facts.pauses, self.positions, "right"), prepend=0) > 0
        self.is_total = False
        clock, resolution = self._read_clock()
        self._set_seconds(self._read_seconds(clock))
        self.passes = 1
        self.clock = self._check_clock(clock, resolution, facts.accumulation)
        # DeepSpeed prints its timers in every step.
        self.has_steps = self.is_numbered or timer.name == "DeepSpeed timers"
        self.is_confirmed = self.clock.is_confirmed and self.is_numbered
        self.is_overruled = self.clock.seconds is not None and self.has_steps
        self.question = self._find_question()
        if self.clock.is_confirmed:
            self.problems.pop(_PER_DEVICE, None)
        self._check_counters()
        self._check_spacing()

    def __str__(self) -> str:
        return f"{self.timer.name!r} in line {self.first.position + 1}: {self.first.text[:120]}"

    def _report(self, what: str, example: str = "") -> None:
        self.problems[what] = example or self.first.text[:80]

    def _set_seconds(self, seconds: Floats) -> None:
        self.seconds = seconds
        self.valid: Flags = (seconds > 0) & (seconds < MAX_TIME_NS / 1e9)
        self.median = np.median(seconds[self.valid]) if self.valid.any() else math.nan

    def _read_clock(self) -> tuple[Floats, float]:
        """Return the timestamps, or the elapsed times of a bar or a running mean, and their tick."""
        fields = self.first.fields
        if "clock" in fields:
            return np.array([parse_clock(line.fields["clock"]) for line in self.lines]), 1.0
        if self.timer.name == "Keras":  # Its lines are whole epochs, with all that lies between.
            return np.full(len(self.lines), math.nan), 1.0
        clock = np.array([read_timestamp(line.text) for line in self.lines])
        if "mean" in fields and np.isnan(clock).all():
            means = np.array([parse_number(line.fields["mean"]) for line in self.lines])
            return means * (self.steps + 1), _MEAN_ROUNDING * (self.steps.max() + 1)
        return clock, find_resolution(clock)

    def _check_clock(self, clock: Floats, resolution: float, accumulation: int) -> ClockCheck:
        check = compare_with_clock(self.seconds, self.gaps, clock, self.paused, resolution)
        # ESPnet and older versions of DeepSpeed count passes, but time whole steps.
        ratio = check.stated / check.elapsed
        if accumulation not in (1, self.gap) and abs(ratio / accumulation - 1) < CLOCK_TOLERANCE:
            self.passes = accumulation
            return ClockCheck(is_confirmed=True)
        return check

    def settle_clock(self, is_named: bool) -> None:
        """Replace times that the clock contradicts. A timer that the user has named stands."""
        if self.clock.seconds is None:
            return
        if is_named or not self.is_overruled:
            self._report(CONTRADICTED, str(self.clock))
            return
        self._set_seconds(self.clock.seconds)
        self.paused = np.isnan(self.seconds)
        self.problems.pop(_PER_DEVICE, None)
        self._report(CLOCK_WINS, str(self.clock))

    def find_open_batch(self) -> OpenBatch | None:
        """Return the batch size on which the times rest, if it may be that of one worker."""
        if _PER_DEVICE not in self.problems:
            return None
        return OpenBatch(self.first.batch, float(self.median))

    def _check_spacing(self) -> None:
        if self.timer.label.is_mean:
            self._report(_SMOOTHED)
        elif not (self.is_numbered or self.timer.is_known_format or self.clock.is_confirmed):
            self._report("lines without step numbers, each read as one step")
        elif (self.gaps > 1).any():
            self._report(
                "step time logged only every few steps",
                f"lines are up to {np.nanmax(self.gaps):g} steps apart, and means vary less than "
                "single steps",
            )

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
        values = np.array([line.read_seconds() for line in self.lines])
        if np.isnan(values).all():
            return self._time_by_clock(clock) if self.is_numbered else values
        # The rate of tf_cnn_benchmarks is that of one worker, like its batch size.
        is_open = not self.first.batch_is_global and self.timer.name != "tf_cnn_benchmarks"
        if "samples" in fields and is_open:
            self._report(_PER_DEVICE, f"{self.first.batch:g}")
        if "clock" in fields:  # A bar's rate includes an evaluation that has just ended.
            return self._drop_pauses(values)
        return self._drop_stated_pauses(self._convert_to_steps(values))

    def _convert_to_steps(self, values: Floats) -> Floats:
        """Return the time of one step, where the lines state sums of several."""
        fields = self.first.fields
        # Users edit the training loop of nanoGPT, unlike that of a framework.
        may_be_total = not self.timer.is_known_format or self.timer.name == "nanoGPT"
        if "interval" in fields:
            return values / np.where(self.gaps > 0, self.gaps, math.nan)
        if "time" in fields and may_be_total and may_be_either(values, self.steps):
            if self.timer.label.is_per_step and not self.timer.is_known_format:
                return values  # A name such as step_time, or the user's pattern, settles it.
            self._may_be_clock = not self.timer.is_known_format or is_running_total(list(values))
        if self.timer.name == "tf_cnn_benchmarks":  # The rate is the mean since the first step.
            values *= self.steps
        elif "time" in fields and may_be_total and is_running_total(list(values)):
            self._report("time that keeps rising, read as a running total")
            self.is_per_step = self.is_numbered
        elif "total" not in fields:
            return values
        self.is_total = True
        return differentiate_total(values, self.steps)

    def _time_by_clock(self, clock: Floats) -> Floats:
        seconds = self._drop_pauses(differentiate_total(clock, self.steps))
        known = seconds >= 0
        if not known.any() or (clock % 1).any() or np.median(seconds[known]) * self.gap >= MIN_SPAN:
            return seconds
        self._report("timestamps in whole seconds, so all steps are given their mean")
        rows = np.flatnonzero(known & (np.ptp(clock) >= MIN_SPAN))
        # The warm-up keeps its times, so that it can still be recognised.
        steady = rows[count_warmup((1e9 * seconds[rows]).astype(np.int64)) :]
        times = np.full(len(seconds), math.nan)
        times[rows] = seconds[rows]
        times[steady] = seconds[steady].mean() if len(steady) else math.nan
        return times

    def _drop_pauses(self, seconds: Floats) -> Floats:
        """Leave out the times that are prolonged by a pause that the log mentions."""
        others = seconds[~self.paused & (seconds > 0)]
        if not len(others):
            return seconds
        return np.where(self.paused & (seconds > np.quantile(others, 0.9)), math.nan, seconds)

    def _drop_stated_pauses(self, seconds: Floats) -> Floats:
        """Leave out and report the times that are far longer than usual after a mentioned pause.

        Unlike a clock, a timer may exclude the pause, so a time that is merely long stays.
        """
        others = seconds[~self.paused & (seconds > 0)]
        if len(others) < 2:  # The first line may be the only one that follows no such message.
            return seconds
        # The upper decile allows for slow steps that recur without a pause.
        usual, slow = np.quantile(others, [0.5, 0.9], method="lower")
        ratio = MIN_SLOWDOWN if len(others) >= 10 else WARMUP_RATIO  # Fewer show no decile.
        is_pause = self.paused & (seconds > max(ratio * slow, slow + 3 * (slow - usual)))
        is_pause[0] = False  # The settings above it mention evaluations, and it counts as warm-up.
        if is_pause.any():
            lines = count(int(is_pause.sum()), "line")
            typical = format_time(float(np.median(seconds[is_pause])))
            self._report(_PAUSED, f"{typical} in {lines}, and {format_time(usual)} in the others")
        return np.where(is_pause, math.nan, seconds)

    def _find_question(self) -> str:
        if "validated" in self.first.fields:
            return (
                "each epoch's time includes its validation: give a log with the progress bar or without "
                'validation, or, if the validation is short, --pattern "{time}{unit}/step"'
            )
        if self._may_be_clock and not self.is_confirmed:
            return (
                "the time keeps rising: give a --pattern with {total} if it is a running clock, or "
                "with {time} if the steps get slower"
            )
        if self.is_confirmed or self.timer.is_known_format:
            return ""
        if self.clock.seconds is not None and not self.has_steps and self.timer.name != "pattern":
            return (
                f"the logged figures imply {self.clock.stated:.4g} s per step, but the lines are "
                f"{self.clock.elapsed:.4g} s apart, and the steps between them are unknown: give "
                "a --pattern with {step} to use the timestamps, or one with {time} or {rate} to "
                "use the logged value"
            )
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
        if self.timer.name == "Rich" and not self.is_numbered:  # A file gets only its last state.
            return self.first.step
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
    is_named = bool(name) or any(s.timer.name.startswith("pattern") for s in best)
    if best and not is_named and all(s.is_overruled for s in best):
        # The clock answers every question, so the timers need not agree.
        chosen = min(best, key=lambda s: abs(math.log(s.clock.stated / s.clock.elapsed)))
    elif best and all(s.agrees(best[0]) for s in best):
        # Of timers that agree, a later one is usually a running average.
        chosen = min(best, key=lambda s: (s.timer.label.is_mean, candidates.index(s)))
        if chosen.question:
            message = f"the time in {path} can be read in several ways"
            raise make_error(DataError, "E0806", message, notes=[str(chosen)], help=chosen.question)
    else:
        raise make_error(
            DataError,
            "E0806",
            f"which timer of {path} is that of a whole step?",
            notes=[f"{s.median:.4g} s from {s}" for s in readings[:MAX_LISTED]],
            help=f"name it with --column, or {PATTERN_HELP}",
        )
    chosen.settle_clock(is_named)
    return chosen


def _select_plausible(readings: Sequence[Series]) -> list[Series]:
    """Return the equally good readings of whole steps."""
    parts = [s for s in readings if not (s.timer.label.is_whole or s.is_confirmed)]

    def is_whole(series: Series) -> bool:
        if series.is_overruled and series not in parts:  # The clock shows the whole step.
            return True
        # In "fwd 60 ms | bwd 120 ms | step 5 ms", the step is that of the optimizer.
        return series not in parts and all(
            part.median < series.median or part.agrees(series) or part.question
            for part in parts
            if part.first.position == series.first.position
        )

    def rank(s: Series) -> tuple[bool, int, bool, bool]:
        is_open = bool(s.question) and not s.is_overruled
        return is_open, s.timer.order, not s.is_confirmed, s.is_overruled

    ranks = {s: rank(s) for s in readings if is_whole(s)}
    best = min(ranks.values(), default=None)
    return [s for s in ranks if ranks[s] == best]
