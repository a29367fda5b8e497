"""Step times from the lines of one timer of a log, and the choice among several timers.

Each series is checked against its step numbers and timestamps, and against the other series.
"""

from __future__ import annotations

import math
import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import pairwise
from statistics import mean, median
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from spn.core.errors import DataError, make_error
from spn.core.formatting import join_names
from spn.traces.labels import UNITS, is_step_time
from spn.traces.readers.csv_rows import MAY_BE_THOUSANDS, THOUSANDS, find_dotted_thousands
from spn.traces.readers.log_fields import UNIT
from spn.traces.readers.log_formats import (
    DURATIONS,
    GENERIC,
    STEP_NUMBER,
    USER,
    USER_FIELDS,
    TimerKind,
    compile_pattern,
    find_named_counter,
    parse_number,
)
from spn.traces.statistics import CLOCK_TOLERANCE, TIMER_TOLERANCE, find_usual_gap, is_running_total

_REPEATING: Final = ("tqdm", "Keras", "DeepSpeed", "tf_cnn_benchmarks")  # redrawn, or by each rank
_MAY_BE_SUM: Final = "time logged only every few steps, read as that of one step"
_OTHER_PHASE: Final = re.compile(
    r"\| (?!fwd|forward|bwd|backward|step|optimizer)([a-z][\w -]*): \d"
)
_QUANTITY: Final = compile_pattern(
    rf"\d\.?\w*(?: +(?:{UNIT}|(?:[mhd]|hr|minute)\b))?|\b(?:nan|inf|n/a|none) ?(?:{UNIT})?\b"
)
_EPOCH: Final = compile_pattern(r"""\bepoch["' :=#\[(]*(\d+(?:\.\d+)?)""")


class Line(NamedTuple):
    """A line of a log with the fields of one of its timers."""

    position: int
    text: str
    fields: Mapping[str, str]
    step: int  # -1 if unknown
    clock: float  # seconds; NaN if unknown
    batch: float  # NaN if unknown or ambiguous
    batch_is_global: bool  # whether the log says so


class Pause(NamedTuple):
    """A line that gives the duration of an evaluation or a checkpoint."""

    position: int
    seconds: float
    text: str


@dataclass
class Series:
    """The lines of one timer, with the step time in seconds that each implies (or NaN)."""

    timer: TimerKind
    training: bool
    lines: list[Line] = field(default_factory=list)
    seconds: list[float] = field(default_factory=list)
    problems: dict[str, str] = field(default_factory=dict)
    is_confirmed: bool = False  # by timestamps

    def evaluate(self) -> None:
        """Fill `seconds` and `problems` from the lines."""
        self._drop_repeated_steps()
        lines = self.lines
        first = self.lines[0]
        name = self.timer.format
        values = [_seconds(line) for line in lines]
        if "samples" in first.fields and first.batch_is_global and not self.timer.label.is_whole:
            values = [math.nan] * len(lines)  # such as a rate per GPU
        if negative := [x.text for x, value in zip(lines, values, strict=True) if value < 0]:
            self.problems["negative time or rate, left out"] = negative[0][:80]
            values = [math.nan if value < 0 else value for value in values]
        cumulative = "total" in first.fields
        may_be_total = name in (GENERIC, USER, "nanoGPT") and "time" in first.fields
        if name == "tf_cnn_benchmarks":  # the rate is the mean since the first step
            values = [v * x.step for v, x in zip(values, lines, strict=True)]
            cumulative = True
        elif may_be_total and is_running_total(values):
            self.problems["time that keeps rising, read as a running total"] = first.text[:80]
            cumulative = True
        if cumulative or not first.fields:
            kept = self._select_even_intervals()
            lines = [lines[i] for i in kept]
            values = [values[i] for i in kept]
            self.lines = lines
        self.seconds = self._per_step(values) if cumulative else values
        if cumulative and first.step == 1 == find_usual_gap(self._gaps()) and values[0] < 1e9:
            self.seconds[0] = values[0]  # unless that is a Unix time
        if "interval" in first.fields:
            self.seconds = self._divide_by_gaps(values)
        if gaps := [gap for gap in self._gaps() if gap > 0]:
            may_be_sum = "time" in first.fields and not (cumulative or self.timer.label.is_per_step)
            self._check_timestamps(may_be_sum)
            self._check_gaps(median(gaps), may_be_sum and not self.is_confirmed)
        self._check_separators()
        self._check_assumptions()
        self._check_counters()
        self._check_kinds()
        # The rounding error of a total is relative to the time since the previous line.
        errors = [
            _rounding_error(line) * (value / (gap * seconds) if cumulative and gap > 0 else 1)
            for line, value, gap, seconds in zip(
                lines, values, self._gaps(), self.seconds, strict=True
            )
            if value > 0 and seconds > 0
        ]
        if errors and name != "tf_cnn_benchmarks" and median(errors) > TIMER_TOLERANCE:
            example = f"rounding errors of up to {median(errors):.0%}; log more digits"
            self.problems["step time printed with too few digits"] = example

    def check_untimed(self, untimed: Mapping[str, Sequence[str]]) -> None:
        """Report lines without a timer, given by their wording, that resemble those of the series.

        Often only the longest or shortest times are printed in another way, so the rest is biased.
        """
        if self.timer.format not in (GENERIC, USER):
            return
        steps = {line.step for line in self.lines}
        # A pattern may select one of the ranks that log each step.
        texts = [
            text
            for wording in dict.fromkeys(extract_wording(line.text) for line in self.lines)
            for text in untimed.get(wording, ())
            if not (
                "rank" in text.lower()
                and (counter := find_named_counter(text))
                and parse_number(counter["step"]) in steps
            )
        ]
        if texts:
            example = f"{len(texts):,} such as {texts[0][:80]!r}"
            self.problems["step lines whose time cannot be read, left out"] = example

    def check_pauses(self, pauses: Sequence[Pause]) -> None:
        """Report other activities that take a noticeable time between the steps."""
        inside = [
            x for x in pauses if self.lines[0].position < x.position < self.lines[-1].position
        ]
        steps = sum(max(gap, 1) for gap in self._gaps())
        share = sum(x.seconds for x in inside) / (steps * mean(self.valid()))
        if share > CLOCK_TOLERANCE and not self.is_confirmed:
            self.problems["evaluation or checkpoint between steps, not counted"] = (
                f"lines such as {inside[0].text[:80]!r} add {share:.0%} to the time"
            )

    def _select_even_intervals(self) -> list[int]:
        """Return the lines to keep so that, say, ten single steps do not outweigh 500 later ones."""
        kept = [0]
        usual = find_usual_gap(self._gaps())
        for i, line in enumerate(self.lines[1:], 1):
            if not 0 < line.step - self.lines[kept[-1]].step < usual / 2:
                kept.append(i)
        return kept

    def _drop_repeated_steps(self) -> None:
        """Keep the first line of a step that several ranks, or a redrawn progress bar, repeat."""
        lines = self.lines
        self.lines = self.lines[:1]
        if len({line.step for line in lines}) == 1:  # such as a batch size
            self.lines = [line._replace(step=-1) for line in lines] if len(lines) > 1 else lines
            return
        for line in lines[1:]:
            if line.step < 0 or line.step != self.lines[-1].step:
                self.lines.append(line)
            elif self.timer.format not in _REPEATING and _differ(line, self.lines[-1]):
                self.problems["line with another time for the same step, left out"] = (
                    f"if these are passes of one step, set -p accumulation=N: {line.text[:80]}"
                )

    def _check_separators(self) -> None:
        """Report numbers such as 3,415 or 1.057, whose meaning depends on the locale."""
        figures = [x for line in self.lines for key, x in line.fields.items() if key in USER_FIELDS]
        if self.is_confirmed or not self.valid():
            return
        grouped = list(filter(THOUSANDS.fullmatch, figures))
        has_hundreds = any(re.fullmatch(r"\d{3}", x) for x in figures)
        if has_hundreds and (dotted := find_dotted_thousands(figures)):
            self.problems[MAY_BE_THOUSANDS] = dotted
        elif grouped and not has_hundreds and "." not in "".join(figures):
            self.problems["comma that may be decimal, read as separating thousands"] = grouped[0]
            if max(self.valid()) >= 1000:  # A decimal comma is then far more plausible.
                self.seconds = [math.nan] * len(self.seconds)

    def _check_assumptions(self) -> None:
        first = self.lines[0]
        timer = self.timer
        # A running mean has the unit of the time itself, so it confirms nothing about that.
        bare = [x for x in self.lines if x.fields.keys() & DURATIONS and "unit" not in x.fields]
        if bare and not (self.is_confirmed and "mean" not in first.fields):
            self.problems["time without a unit, read as seconds"] = bare[0].text[:80]
        if "samples" in first.fields and math.isfinite(first.batch) and not first.batch_is_global:
            self.problems["batch size that may be per device, read as global"] = f"{first.batch:g}"
        is_restricted = not any(is_step_time(x.fields.get("remark", "")) for x in self.lines)
        if (is_restricted or not timer.label.is_whole) and not self.is_confirmed:
            name = f"{timer.name!r} in " if timer.name else ""
            self.problems["timer that may cover only a part of a step"] = name + first.text[:80]
        if timer.format == GENERIC and first.step < 0 and not timer.caveat:
            self.problems["lines without step numbers, each read as one step"] = (
                "sums over several steps would be too long, and means would vary too little"
            )
        elif (
            timer.format == GENERIC
            and not timer.label.is_per_step
            and not find_named_counter(first.text)
        ):
            self.problems["numbered lines that do not say what they count, read as steps"] = (
                first.text[:80]
            )
        epochs = [match[1] for line in self.lines if (match := _EPOCH.search(line.text))]
        if (
            not timer.label.is_per_step
            and 2 * len({*filter(str.isdecimal, epochs)}) > len(self.lines) > 1
        ):
            self.problems["line for each epoch, read as one step"] = first.text[:80]
        if "backward" in first.fields and (names := _OTHER_PHASE.findall(first.text)):
            self.problems["timer beside forward, backward and step, left out"] = join_names(names)
        if timer.caveat:
            self.problems[timer.caveat] = first.text[:80]

    def _check_gaps(self, gap: float, may_be_sum: bool) -> None:
        rows = [(s, n) for s, n in zip(self.seconds, self._gaps(), strict=True) if s > 0 and n > 0]
        if rows and gap > 1:
            seconds, steps = np.transpose(rows)
            weighted = np.average(seconds, weights=steps)
            if not math.isclose(weighted, seconds.mean(), rel_tol=CLOCK_TOLERANCE / 2):
                self.problems["unevenly spaced lines, which count equally"] = (
                    f"weighted by their steps, the mean is {weighted:.4g} s"
                )
        if gap > 1 and may_be_sum:
            self.problems[_MAY_BE_SUM] = (
                f"if it covers all {gap:g} steps since the previous line, give a --pattern with "
                "{step} and {interval}"
            )
        elif gap > 1:
            example = (
                f"lines are {gap:g} steps apart; if their times are means, the variation between "
                "steps is underestimated"
            )
            if (
                self.timer.format in (GENERIC, USER)
                and "time" in self.lines[0].fields
                and not self.is_confirmed
            ):
                example += "; if they are sums, give a --pattern with {step} and {interval}"
            self.problems["step time logged only every few steps"] = example

    def _divide_by_gaps(self, sums: Sequence[float]) -> list[float]:
        return [s / n if n > 0 else math.nan for s, n in zip(sums, self._gaps(), strict=True)]

    def _check_kinds(self) -> None:
        """Report lines with other words whose times differ, such as those of an evaluation."""
        kinds = defaultdict(list)
        for line, seconds in zip(self.lines, self.seconds, strict=True):
            if seconds > 0:
                kinds[extract_wording(line.text)].append((seconds, line.text))
        common = sorted(sorted(k)[len(k) // 2] for k in kinds.values() if len(k) > 2)
        if common and not math.isclose(common[0][0], common[-1][0], rel_tol=2 * TIMER_TOLERANCE):
            self.problems["lines of different kinds, all read as steps"] = " and ".join(
                f"{seconds:.4g} s in {text[:60]!r}" for seconds, text in (common[0], common[-1])
            )

    def _check_counters(self) -> None:
        """Report lines that count iterations, and also optimizer steps that are less frequent."""
        counters = [
            [parse_number(m["step"]) for m in STEP_NUMBER.finditer(x.text)]
            for x in self.lines[:1000]
        ]
        if len(counters) > 2 and {len(row) for row in counters} == {2}:
            fewer, more = sorted(np.maximum(np.diff(counters, axis=0), 0).sum(axis=0))
            if 0 < 1.5 * fewer < more:
                self.problems[
                    "line with two counters, of which the first is taken for the step"
                ] = f"if a step has {more / fewer:.0f} passes, set -p accumulation={more / fewer:.0f}"

    def _gaps(self) -> list[int]:
        """Return the steps since the previous line, assuming 1 if they are not numbered."""
        steps = [line.step for line in self.lines]
        return [0, *(b - a if a >= 0 else 1 for a, b in pairwise(steps))]

    def _per_step(self, totals: Sequence[float]) -> list[float]:
        return [
            (totals[i] - totals[i - 1]) / gap
            if gap > 0 and totals[i] >= totals[i - 1]
            else math.nan
            for i, gap in enumerate(self._gaps())
        ]

    def _check_timestamps(self, may_be_sum: bool) -> None:
        """Compare the step times with the timestamps, which also stand in for missing times."""
        wall = self._per_step([line.clock for line in self.lines])
        if not self.valid() and self.lines[0].step >= 0:
            self.seconds = self._smooth_whole_seconds(np.array(wall))
        table = np.array([self._gaps(), self.seconds, wall])
        gaps, seconds, per_step = table[:, np.isfinite(table).all(axis=0)]
        stated = gaps @ seconds
        elapsed = gaps @ per_step
        # Timestamps may be rounded to seconds.
        agrees = partial(math.isclose, elapsed, rel_tol=CLOCK_TOLERANCE, abs_tol=1)
        if may_be_sum and agrees(seconds.sum()) and not agrees(stated):
            self.seconds = self._divide_by_gaps(self.seconds)
        elif not agrees(stated):
            self.problems["step time that disagrees with the timestamps"] = (
                f"{stated / gaps.sum():.4g} s is logged, but {elapsed / gaps.sum():.4g} s pass per step"
            )
            return
        self.is_confirmed = elapsed > 1 / TIMER_TOLERANCE and self.lines[0].step >= 0

    def _smooth_whole_seconds(self, wall: NDArray[np.float64]) -> list[float]:
        """Average the step times whose differences may be only the rounding of timestamps."""
        gaps = np.array(self._gaps())
        intervals = np.round(wall * gaps, 6)
        known = intervals[np.isfinite(intervals)]
        if not len(known) or (known % 1).any() or np.median(known) >= 1 / TIMER_TOLERANCE:
            return self.seconds if 0 in known and (known % 1).any() else list(wall)
        usual = intervals <= np.median(known) + 1  # longer ones are pauses, and stay visible
        seconds = intervals[usual].sum()
        steps = gaps[usual].sum()
        self.problems["timestamps in whole seconds, which hide the variation of steps"] = (
            f"{steps} steps in {seconds:g} s are given their mean"
        )
        is_too_short = 0 in known and seconds < 1 / TIMER_TOLERANCE
        return self.seconds if is_too_short else list(np.where(usual, seconds / steps, wall))

    def valid(self) -> list[float]:
        """Return the step times that a trace can hold, in seconds."""
        return [s for s in self.seconds if 0 < s < 2**62 / 1e9]

    def preference(self) -> tuple[bool, bool, bool, bool, int, float]:
        """Rank a series. Among timers that may measure anything, the longest activity wins."""
        fields = self.lines[0].fields
        steps_per_line = float(fields["label"]) if "epoch" in fields else 1
        return (
            self.training,
            len(self.valid()) * steps_per_line > 1,
            self.timer.label.is_whole or self.is_confirmed,
            _MAY_BE_SUM not in self.problems,
            -self.timer.order,
            median(self.valid()) * steps_per_line * sum(max(gap, 1) for gap in self._gaps()),
        )


def extract_wording(text: str) -> str:
    """Return the letters of a line without its numbers and their units."""
    return re.sub(r"[\W_]+", "", _QUANTITY.sub(" ", text))


def choose_series(
    candidates: Sequence[Series], path: str, has_pattern: bool
) -> tuple[Series, list[Series]]:
    """Return the series of the training steps, and the others that cast doubt on it."""
    help = "for a training log, give a --pattern such as 'step {step} took {time}{unit}'"
    if not candidates:
        what = "has no line that matches the pattern" if has_pattern else "is of no known format"
        raise make_error(DataError, "E0802", f"{path} {what}", help=help)
    for series in candidates:
        series.evaluate()
    usable = sorted((s for s in candidates if s.valid()), key=Series.preference, reverse=True)
    if not usable or not (usable[0].training or has_pattern):
        line = max(candidates, key=lambda s: s.training).lines[0]
        raise make_error(
            DataError,
            "E0803",
            f"{path} contains no step times",
            notes=[f"line {line.position + 1}: {line.text[:200]}"],
            help="times must be positive and have a decimal point; a rate of samples needs an "
            "earlier line such as 'global batch size: 256' and must be that of all devices, or needs step numbers and timestamps; "
            "lines of evaluation or loading are read only with a pattern",
        )
    best = usable[0]
    if not (best.preference()[1] or has_pattern):
        message = f"{path} has only one line with a step time"
        raise make_error(DataError, "E0803", message, help=help, notes=[best.lines[0].text[:200]])
    rivals = [s for s in usable if s.preference()[:3] == best.preference()[:3]]
    if not best.preference()[2] and len(names := {repr(s.timer.name) for s in rivals}) > 1:
        message = f"{path} times {join_names(sorted(names)[:8])}, but none seems to be a whole step"
        raise make_error(DataError, "E0803", message, help=help)
    # Of timers that agree on the same lines, a later one is usually a running average.
    position = best.lines[0].position
    chosen = min(
        (s for s in rivals if s.lines[0].position == position and _agree(s, best)),
        key=lambda s: (s.timer.label.is_mean, candidates.index(s)),
    )
    # Timestamps show that the step contains the parts that have their own timers.
    others = [s for s in usable if s.timer.label.is_whole or not chosen.is_confirmed]
    return chosen, [s for s in others if not _agree(s, chosen)]


def _differ(a: Line, b: Line) -> bool:
    """Return whether two lines of one step have different times, or seem to be different passes."""
    is_other_pass = a.text != b.text and "micro" in a.text.lower()
    return a.fields != b.fields or abs(a.clock - b.clock) > 1 or is_other_pass


def _agree(a: Series, b: Series) -> bool:
    return math.isclose(median(a.valid()), median(b.valid()), rel_tol=TIMER_TOLERANCE)


def _rounding_error(line: Line) -> float:
    """Return the largest relative error of the most precise time or rate on a line."""
    figures = [text for key, text in line.fields.items() if key in (*USER_FIELDS, "epoch")]
    return 0.5 / max([1, *(float(re.sub(r"[eE].*|\D", "", figure) or 0) for figure in figures)])


def _seconds(line: Line) -> float:
    """Return the time that a line states or that its rate implies, or NaN."""
    fields = line.fields
    if "epoch" in fields:
        # The time of the epoch can be the more precise, unless it includes compilation.
        stated = parse_number(fields["time"])
        unit = UNITS.get(fields["unit"].lower(), math.nan) / 1e9
        mean = float(fields["epoch"]) / float(fields["label"])
        if float(fields["epoch"]) > stated and abs(mean / unit - stated) < 1:
            return mean
    keys = ("total",) if "total" in fields else ("time", "interval", "backward", "update")
    if parts := [parse_number(fields[key]) for key in keys if key in fields]:
        # A negative phase must not hide in a positive sum.
        return (
            (min(parts) if min(parts) < 0 else sum(parts))
            * UNITS.get(fields.get("unit", "s").lower(), math.nan)
            / (1e9 * float(fields.get("count", 1)))
        )
    for key, work in (("rate", 1), ("samples", line.batch)):
        if key in fields:
            return work / rate if (rate := parse_number(fields[key])) else math.inf
    return math.nan
