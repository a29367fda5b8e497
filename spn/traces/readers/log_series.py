"""Step times from the lines of one timer of a log, and the choice among several timers."""

import math
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import groupby, pairwise
from typing import NamedTuple

import numpy as np

from spn.core.arrays import Flags, Floats, Ints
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
_TITLED_EPOCHS = re.compile(r"(?i)\bepochs?\W*\d+%\|")  # without the number of one
_PER_DEVICE = "batch size that may be per device, read as global"
_PAUSED = "time that includes an evaluation or a checkpoint, left out"
_RISING = "time that keeps rising, read as a running total"
_REPEATED = "several lines per step, of which the first is read"
_TWO_COUNTERS = "line with two counters, of which the first is taken for the step"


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


@dataclass(eq=False)
class Series:
    """The lines of one timer and rank, as `read_series` has interpreted them.

    Attributes
    ----------
    steps, gaps, seconds : ndarray, shape (lines,)
        The step number, the steps since the previous line, and the step time or NaN.
    paused : ndarray of bool, shape (lines,)
        Whether the log mentions a pause since the previous line.
    clock : ClockCheck
        What the log's clock says about the stated times.
    passes : int
        The counts of the line's counter in one step.
    is_total, may_be_clock : bool
        Whether the times were read as a running total, and whether they might be one or not.
    is_averaged, may_count_epochs : bool
        Whether the times may be means of several steps, and whether they may be those of epochs.
    has_inner_counter : bool
        Whether a second counter numbers the lines of each step, which may be passes or the real steps.
    problems : dict
        Warnings, each with an example.
    """

    timer: Timer
    lines: list[Line]
    positions: Ints
    is_numbered: bool
    steps: Floats
    gaps: Floats
    gap: float  # the usual one
    paused: Flags
    seconds: Floats
    clock: ClockCheck = field(default_factory=ClockCheck)
    passes: int = 1
    is_total: bool = False
    may_be_clock: bool = False
    is_averaged: bool = False
    may_count_epochs: bool = False
    has_inner_counter: bool = False
    problems: dict[str, str] = field(default_factory=dict)

    def __str__(self) -> str:
        return f"{self.timer.name!r} in line {self.first.position + 1}: {self.first.text[:120]}"

    @property
    def first(self) -> Line:
        """The first line."""
        return self.lines[0]

    @property
    def valid(self) -> Flags:
        """Whether each line gives a step time."""
        return (self.seconds > 0) & (self.seconds < MAX_TIME_NS / 1e9)

    @property
    def median(self) -> float:
        """The median step time, or NaN."""
        return float(np.median(self.seconds[self.valid])) if self.valid.any() else math.nan

    @property
    def is_confirmed(self) -> bool:
        """Whether the clock shows that the times are those of whole steps."""
        return self.clock.is_confirmed and self.is_numbered

    @property
    def is_overruled(self) -> bool:
        """Whether the clock contradicts the times, and gives better ones."""
        return self.clock.seconds is not None and (self.is_numbered or self.timer.prints_every_step)

    @property
    def has_open_counter(self) -> bool:
        """Whether it is unknown what the lines count, which no clock can settle."""
        return self.may_count_epochs or self.has_inner_counter

    @property
    def may_time_passes(self) -> bool:
        """Whether the lines show that they may each time only one pass of a step."""
        return _REPEATED in self.problems or _TWO_COUNTERS in self.problems

    def find_open_batch(self) -> OpenBatch | None:
        """Return the batch size on which the times rest, if it may be that of one worker."""
        return OpenBatch(self.first.batch, self.median) if _PER_DEVICE in self.problems else None

    def count_steps(self) -> float:
        """Return the number of steps that the lines cover."""
        if self.timer.times_epochs:
            return len(self.lines) * float(self.first.fields["length"])
        if self.timer.keeps_last_state and not self.is_numbered:
            return self.first.step
        return float(np.fmax(self.gaps, 1).sum())

    def agrees(self, other: Series) -> bool:
        """Return whether two series have about the same step time."""
        return math.isclose(self.median, other.median, rel_tol=TIMER_TOLERANCE)


def read_series(timer: Timer, lines: list[Line], facts: Facts) -> Series:
    """Derive the step times from the lines of one timer and rank, and compare them with the clock."""
    advance = 0.0 if timer.is_known_format or timer.is_pattern else _measure_inner_counter(lines)
    if advance > 1:  # Nobody logs every tenth pass of a step, so the first counter is of epochs.
        lines = [_count_by_last(line) for line in lines]
    series = _list_steps(timer, lines, facts.pauses)
    series.has_inner_counter = advance == 1
    clock, resolution = _read_clock(series)
    if np.isnan(series.seconds).all():
        series.seconds = _time_by_clock(series, clock) if series.is_numbered else series.seconds
    elif "clock" in series.first.fields:  # A bar's rate includes an evaluation that has just ended.
        series.seconds = _drop_pauses(series.seconds, series.paused)
        # Buffered messages can lag behind a bar, so half as many epochs as steps suffice.
        keeps_pace = series.is_numbered and len(facts.epochs) > max(2, series.count_steps() / 2)
        series.may_count_epochs = keeps_pace or bool(_TITLED_EPOCHS.search(series.first.text))
    else:
        _divide_sums(series)
        _drop_stated_pauses(series)
    _check_clock(series, clock, resolution, facts.accumulation)
    _check_batch(series)
    if not advance:
        _check_counters(series)
    return series


def _measure_inner_counter(lines: Sequence[Line]) -> float:
    """Return by how much a later counter usually advances while the first stands still, or 0."""
    pairs = [pair for pair in pairwise(lines) if pair[0].step == pair[1].step]
    if 2 * len(pairs) < len(lines) or not pairs:
        return 0.0
    return float(np.median([_count_by_last(b).step - _count_by_last(a).step for a, b in pairs]))


def _count_by_last(line: Line) -> Line:
    """Return the line with its last counter as the step, as in "iteration:1 step:200/1044"."""
    if not (numbers := STEP_NUMBER.findall(line.text)):
        return line
    return line._replace(
        step=parse_number(numbers[-1]), fields={**line.fields, "step": numbers[-1]}
    )


def _list_steps(timer: Timer, lines: list[Line], pauses: Sequence[int]) -> Series:
    """Return one line for each step, since several ranks or a redrawn progress bar repeat it."""
    is_numbered = len({line.fields.get("step") for line in lines}) > 1
    distinct = [next(g) for _, g in groupby(lines, lambda x: x.step)] if is_numbered else lines
    steps = np.array([x.step for x in distinct] if is_numbered else range(len(lines)), dtype=float)
    gaps = np.diff(steps, prepend=math.nan)
    gap = float(np.median(np.fmax(gaps, 1)))
    positions = np.array([line.position for line in distinct])
    paused = np.diff(np.searchsorted(pauses, positions, "right"), prepend=0) > 0
    seconds = np.array([line.read_seconds() for line in distinct])
    series = Series(timer, distinct, positions, is_numbered, steps, gaps, gap, paused, seconds)
    series.is_averaged = timer.label.is_mean or series.gap > 1
    if 2 * len(distinct) <= len(lines) and not timer.is_known_format:
        series.problems[_REPEATED] = "if these are passes of one step, set -p accumulation=N"
    return series


def _read_clock(series: Series) -> tuple[Floats, float]:
    """Return the timestamps, or the elapsed times of a bar or a running mean, and their tick."""
    lines = series.lines
    if "clock" in series.first.fields:
        return np.array([parse_clock(line.fields["clock"]) for line in lines]), 1.0
    if series.timer.times_epochs:
        return np.full(len(lines), math.nan), 1.0
    clock = np.array([read_timestamp(line.text) for line in lines])
    if "mean" in series.first.fields and np.isnan(clock).all():
        means = np.array([parse_number(line.fields["mean"]) for line in lines])
        return means * (series.steps + 1), _MEAN_ROUNDING * (series.steps.max() + 1)
    return clock, find_resolution(clock)


def _time_by_clock(series: Series, clock: Floats) -> Floats:
    """Return the step times that the timestamps give. Too coarse ones give only their mean."""
    seconds = _drop_pauses(differentiate_total(clock, series.steps), series.paused)
    known = seconds >= 0
    if not known.any() or (clock % 1).any() or np.median(seconds[known]) * series.gap >= MIN_SPAN:
        return seconds
    series.is_averaged = True
    rows = np.flatnonzero(known & (np.ptp(clock) >= MIN_SPAN))
    # The warm-up keeps its times, so that it can still be recognised.
    steady = rows[count_warmup((1e9 * seconds[rows]).astype(np.int64)) :]
    times = np.full(len(seconds), math.nan)
    times[rows] = seconds[rows]
    times[steady] = seconds[steady].mean() if len(steady) else math.nan
    return times


def _divide_sums(series: Series) -> None:
    """Find the time of one step, where the lines state sums of several."""
    timer, fields, values = series.timer, series.first.fields, series.seconds
    if "interval" in fields:
        series.seconds = values / np.where(series.gaps > 0, series.gaps, math.nan)
        return
    may_be_total = "time" in fields and timer.may_be_total
    rises = may_be_total and is_running_total(list(values))
    if may_be_total and may_be_either(values, series.steps):
        if timer.label.is_per_step and not timer.is_known_format:
            return  # A name such as step_time, or the user's pattern, settles it.
        series.may_be_clock = rises or not timer.is_known_format
    if rises:
        series.problems[_RISING] = series.first.text[:80]
    series.is_total = rises or timer.is_cumulative_rate or "total" in fields
    if series.is_total:
        totals = values * series.steps if timer.is_cumulative_rate else values
        series.seconds = differentiate_total(totals, series.steps)
        # The rounding of a total such as 0.07h would otherwise pass for variation between steps.
        tick = _find_tick(series)
        if series.is_numbered and series.median * series.gap < MIN_SPAN * tick:
            series.seconds = tick * _time_by_clock(series, np.round(totals / tick))


def _find_tick(series: Series) -> float:
    """Return the seconds to which the lines round their time, or 0 if they state a rate."""
    texts = [line.fields.get("total") or line.fields.get("time", "") for line in series.lines]
    if not all(re.fullmatch(r"[\d,.]+", text) for text in texts):
        return 0.0
    decimals = max(len(text.partition(".")[2]) for text in texts)
    return 10.0**-decimals * UNITS.get(series.first.fields["unit"].lower() or "s", 0) / 1e9


def _drop_pauses(seconds: Floats, paused: Flags) -> Floats:
    """Leave out the times that are prolonged by a pause that the log mentions."""
    others = seconds[~paused & (seconds > 0)]
    if not len(others):
        return seconds
    return np.where(paused & (seconds > np.quantile(others, 0.9)), math.nan, seconds)


def _drop_stated_pauses(series: Series) -> None:
    """Leave out and report the times that are far longer than usual after a mentioned pause.

    Unlike a clock, a timer may exclude the pause, so a time that is merely long stays.
    """
    seconds = series.seconds
    others = seconds[~series.paused & (seconds > 0)]
    if len(others) < 2:  # The first line may be the only one that follows no such message.
        return
    # The upper decile allows for slow steps that recur without a pause.
    usual, slow = np.quantile(others, [0.5, 0.9], method="lower")
    ratio = MIN_SLOWDOWN if len(others) >= 10 else WARMUP_RATIO  # Fewer show no decile.
    is_pause = series.paused & (seconds > max(ratio * slow, slow + 3 * (slow - usual)))
    is_pause[0] = False  # The settings above it mention evaluations, and it counts as warm-up.
    if is_pause.any():
        lines = count(int(is_pause.sum()), "line")
        typical = format_time(float(np.median(seconds[is_pause])))
        series.problems[_PAUSED] = f"{typical} in {lines}, and {format_time(usual)} in the others"
        series.seconds = np.where(is_pause, math.nan, seconds)


def _check_clock(series: Series, clock: Floats, resolution: float, accumulation: int) -> None:
    check = compare_with_clock(series.seconds, series.gaps, clock, series.paused, resolution)
    # ESPnet and older versions of DeepSpeed count passes, but time whole steps.
    ratio = check.stated / check.elapsed
    if accumulation not in (1, series.gap) and abs(ratio / accumulation - 1) < CLOCK_TOLERANCE:
        series.passes = accumulation
        check = ClockCheck(is_confirmed=True)
    series.clock = check


def _check_batch(series: Series) -> None:
    """Report times that rest on a batch of unknown scope, unless the clock confirms them."""
    first = series.first
    is_known = first.batch_is_global or series.timer.is_cumulative_rate or series.clock.is_confirmed
    if "samples" in first.fields and first.batch > 0 and not is_known:
        series.problems[_PER_DEVICE] = f"{first.batch:g}"


def _check_counters(series: Series) -> None:
    """Report lines that count both passes and optimizer steps, as those of LitGPT do."""
    earlier, later = (STEP_NUMBER.findall(line.text) for line in (series.first, series.lines[-1]))
    rises = {parse_number(b) - parse_number(a) for a, b in zip(earlier, later, strict=False)}
    if rises and 0 < 1.5 * min(rises) < max(rises) and not series.timer.is_known_format:
        passes = max(rises) / min(rises)
        series.problems[_TWO_COUNTERS] = f"if it counts passes, set -p accumulation={passes:.0f}"


def find_question(series: Series) -> str:
    """Return what the user has to state before the times can be used, or ""."""
    timer, fields, clock = series.timer, series.first.fields, series.clock
    if "validated" in fields:
        return (
            "each epoch's time includes its validation: give a log with the progress bar or without "
            'validation, or, if the validation is short, --pattern "{time}{unit}/step"'
        )
    if series.may_count_epochs:
        return (
            f"the bar seems to count epochs of {format_time(series.median)}: divide that by the steps "
            "of an epoch, and give it as --measured WORKERS=TIME. If it counts steps, give "
            f'--pattern "{"{rate}it/s" if "rate" in fields else "{time}{unit}/it"}"'
        )
    if series.has_inner_counter:
        return (
            "the lines have two counters: give a --pattern with {step} at the one that counts the "
            'steps of the optimizer, and with any time, as in "iter {step}.*time {time}{unit}"'
        )
    if series.may_be_clock and not series.is_confirmed:
        return (
            "the time keeps rising: give a --pattern with {total} if it is a running clock, or "
            "with {time} if the steps get slower"
        )
    if series.is_confirmed or timer.is_known_format:
        return ""
    if clock.seconds is not None and not (series.is_overruled or timer.is_pattern):
        return (
            f"the logged figures imply {clock.stated:.4g} s per step, but the lines are "
            f"{clock.elapsed:.4g} s apart, and the steps between them are unknown: give "
            "a --pattern with {step} to use the timestamps, or one with {time} or {rate} to "
            "use the logged value"
        )
    rises = _RISING in series.problems
    is_counted = series.is_numbered and (rises or series.gap == 1)
    if not (is_counted or (timer.label.is_per_step and not rises)):
        return (
            "give a --pattern with {step} and {time} if that is the time of one step, or with "
            "{step} and {interval} if it is that of all steps since the previous line"
        )
    if fields.keys() & DURATIONS and not fields["unit"]:
        return "give its unit, as in --unit s or --unit ms"
    return ""


def _settle_clock(series: Series, is_named: bool) -> None:
    """Replace times that the clock contradicts. A timer that the user has named stands."""
    if series.clock.seconds is None:
        return
    if is_named or not series.is_overruled:
        series.problems[CONTRADICTED] = str(series.clock)
        return
    series.seconds = series.clock.seconds
    series.problems.pop(_PER_DEVICE, None)
    series.problems[CLOCK_WINS] = str(series.clock)


def choose_series(candidates: Sequence[Series], path: str, name: str | None) -> Series:
    """Return the series of the training steps, or that of the timer with the given name.

    Raises DataError (E0806) with a list of the readings unless exactly one is plausible.
    """
    # Within a timer, the longest activity is that of the slowest rank, or the training bar.
    by_duration = sorted(candidates, key=lambda s: s.median * s.count_steps())
    readings = list({s.timer: s for s in by_duration}.values())
    best = [s for s in readings if s.timer.name == name] if name else _select_plausible(readings)
    is_named = bool(name) or any(s.timer.is_pattern for s in best)
    if best and not is_named and all(s.is_overruled and not s.has_open_counter for s in best):
        # The clock answers every question, so the timers need not agree.
        chosen = min(best, key=lambda s: abs(math.log(s.clock.stated / s.clock.elapsed)))
    elif best and all(s.agrees(best[0]) for s in best):
        # Of timers that agree, a later one is usually a running average.
        chosen = min(best, key=lambda s: (s.timer.label.is_mean, candidates.index(s)))
        if question := find_question(chosen):
            message = f"the time in {path} can be read in several ways"
            raise make_error(DataError, "E0806", message, notes=[str(chosen)], help=question)
    else:
        raise make_error(
            DataError,
            "E0806",
            f"which timer of {path} is that of a whole step?",
            notes=[f"{s.median:.4g} s from {s}" for s in readings[:MAX_LISTED]],
            help=f"name it with --column, or {PATTERN_HELP}",
        )
    _settle_clock(chosen, is_named)
    return chosen


def _select_plausible(readings: Sequence[Series]) -> list[Series]:
    """Return the equally good readings of whole steps."""
    parts = [s for s in readings if not (s.timer.label.is_whole or s.is_confirmed)]

    def is_whole(series: Series) -> bool:
        if series.is_overruled and series not in parts:  # The clock shows the whole step.
            return True
        # In "fwd 60 ms | bwd 120 ms | step 5 ms", the step is that of the optimizer.
        return series not in parts and all(
            part.median < series.median or part.agrees(series) or find_question(part)
            for part in parts
            if part.first.position == series.first.position
        )

    def rank(s: Series) -> tuple[bool, int, bool, bool]:
        is_open = s.has_open_counter or (bool(find_question(s)) and not s.is_overruled)
        return is_open, s.timer.order, not s.is_confirmed, s.is_overruled

    ranks = {s: rank(s) for s in readings if is_whole(s)}
    best = min(ranks.values(), default=None)
    return [s for s in ranks if ranks[s] == best]
