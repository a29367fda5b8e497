"""Reader for step times in training logs.

Each line is matched against the user's pattern or a table of formats, or else split into named
numbers. Lines of one timer and rank form a series. Only one series is read; it is checked against
its timestamps and against the other series.
"""

from __future__ import annotations

import math
import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial
from itertools import pairwise
from statistics import median
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from spn.core.errors import DataError, make_error
from spn.core.formatting import join_names
from spn.traces.classify import by_name
from spn.traces.files import UTF16, Source
from spn.traces.labels import STEP, UNITS, Label, Role
from spn.traces.readers.log_fields import MINUS, MULTIPLIER, UNIT, find_timers
from spn.traces.records import NO_TIME, Kind, Layer, Origin, Trace
from spn.traces.statistics import CLOCK_TOLERANCE, find_usual_gap, is_running_total
from spn.traces.table import Marks, Table, finish

TOLERANCE: Final = 0.1  # relative difference above which two timers are reported to disagree
_MAX_LINE_LENGTH: Final = 2000  # the rest of a line is ignored
_NUMBER: Final = (
    rf"{MINUS}(?<![\d.])(?<!\d,)(?:[1-9]\d{{0,2}}(?:,\d{{3}})+|\d+)(?:\.\d+)?(?:e[+-]?\d+)?"
    rf"(?!\d|[,.:]\d){MULTIPLIER}"
)
_DURATIONS: Final = ("time", "interval", "total")
_USER_FIELDS: Final = (*_DURATIONS, "rate", "samples", "step")
_FIELDS: Final = {
    **dict.fromkeys((*_USER_FIELDS, "backward", "update", "mean"), _NUMBER),
    "unit": UNIT,
    "step": r"\d{1,3}(?:,\d{3}){1,5}\b|\d{1,18}(?:\b|(?=it \[))",
}
_FIELD_OF_ROLE: Final = {Role.TIME: "time", Role.STEP_RATE: "rate", Role.SAMPLE_RATE: "samples"}
_SMOOTHED: Final = "smoothed step time, which understates the variance"
# In "[3/90][10/1251]", the epoch comes first.
_LAST_FRACTION: Final = r"[\[(|] *{step} ?/ *\d+\b(?!.*[\[(] *\d+ ?/ *\d)"
_GENERIC: Final = "generic"
_REPEATING: Final = ("tqdm", "Keras", "DeepSpeed", "tf_cnn_benchmarks")  # redrawn, or by each rank
_USER: Final = "user-defined"
_MAY_BE_SUM: Final = "time logged only every few steps, read as that of one step"
_WHOLE_STEP: Final = Label(Role.TIME, is_whole=True, is_per_step=True)


def _compile(pattern: str) -> re.Pattern[str]:
    """Compile a regular expression in which ``{time}`` and the like stand for named groups."""
    for name, body in _FIELDS.items():
        pattern = pattern.replace(f"{{{name}}}", f"(?P<{name}>{body})")
    return re.compile(pattern, re.IGNORECASE)


class LogFormat(NamedTuple):
    """A pattern for the step lines of a training log, with a caveat about its timings."""

    name: str
    pattern: re.Pattern[str]
    caveat: str = ""


# In order of preference: a stated time comes before one that is derived from a rate.
FORMATS: Final = tuple(
    LogFormat(name, _compile(pattern), *caveat)
    for name, pattern, *caveat in (
        ("Megatron", r"elapsed.time.per.iteration.\(?{unit}\)?[:=] *{time}"),
        ("nanoGPT", r"\biter {step}: loss \S+ time:? {time}{unit}, mfu"),
        ("nanoGPT", r"\bstep:{step}/\d+ .*train_time:{total}{unit}"),
        ("llama2.c", r"^{step} \| loss \S+ \| lr \S+ \| {time}{unit} \| mfu"),
        ("tf_cnn_benchmarks", r"\b{step}\s+images/sec: {samples} \+/-"),
        ("DeepSpeed", r"\bsteps: {step} loss: \S+ iter time \({unit}\): {time}"),
        (
            "DeepSpeed",
            r"time \({unit}\).*\| (?:forward|fwd): {time} .*\| (?:backward|bwd): {backward} "
            r".*\| step: {update}",
        ),
        ("DeepSpeed", r"(?:global_step=|\] \d+/){step},.* (?:Curr)?SamplesPerSec={samples}"),
        ("torchvision", rf"{_LAST_FRACTION}\].* eta: .*\btime: {{time}}", _SMOOTHED),
        (
            "timm",
            _LAST_FRACTION + r"[^]]*\].*?(?<!data )\bTime:? +{time}(?:{unit}, +\S+/s)? +\( *{mean}",
        ),
        # A finished bar also gives the time of its epoch; the others give the time left.
        (
            "Keras",
            r"\b(?P<label>[1-9]\d*)/(?P=label) [-\[━].*? (?P<epoch>[1-9]\d*)s .*?{time}{unit}/step",
            _SMOOTHED,
        ),
        ("Keras", r"\b\d+/(?P<label>\d+) [-\[━].* {time}{unit}/step", _SMOOTHED),
        (
            "tqdm",
            r"\b{step}(?:/(?P<label>\d+|\?)|it) \[(?P<clock>\d+(?::\d\d)+)(?:<[\d:?]+)?, *"
            rf"(?:{{time}}{{unit}}/{STEP}|{{rate}} ?{STEP}/s)",
            _SMOOTHED,
        ),
    )
)
_KEYWORD: Final = re.compile(r"step|iter|time|batch|update|loss|/s|/it|persec", re.IGNORECASE)
_COMPOUND_TIME: Final = re.compile(
    r"\b(?:(\d+) ?h ?)?(\d+) ?m(?:in)? ?(\d+(?:\.\d+)?) ?s(?:ec)?\b|"
    r"(?<![\d:])(\d):(\d\d):(\d\d\.\d+)"  # a timedelta
)
_NUMBER_PATTERN: Final = re.compile(_NUMBER, re.IGNORECASE)
_COLOUR: Final = re.compile(r"\x1b\[[\d;]*[A-Za-z]")
_COUNT: Final = r"""s?["' :=#\[]*{step}(?![.,]\d| ?(?:[mu]?s|k)\b)"""
_STEP_NUMBER: Final = _compile(
    rf"(?<![a-z])(?<!s/)(?<!sec/)(?<!per[ _])(?<!max_)(?<!after_)(?:step|iter(?:ation)?){_COUNT}"
)
_OTHER_NUMBER: Final = _compile(rf"(?<![a-z/])(?<!per[ _])(?:update|batch|it){_COUNT}")
# As in the PyTorch examples, "[640/60000 (1%)]" counts samples.
_UNNAMED_NUMBER: Final = _compile(rf"{_LAST_FRACTION}(?! \()")
_BLOCK: Final = _compile(  # as in "time for the last 100 steps", but not "20/300 batches"
    r"(?: (?:for|per|over|of)(?: the)? |(?<=[a-z]) ?/ ?|(?<![\w./])(?<!/ ))(?:last )?"
    r"([1-9]\d{0,8}) ?(?:train(?:ing)? )?(?:steps|iters|iterations|batches)\b"
)
_ROUNDED_STEP: Final = _compile(r"\b(?:step|iter(?:ation)?)[ :=]*[\d.]+ ?[km]\b")
_EPOCH: Final = _compile(r"""\bepoch["' :=#\[(]*(\d+(?:\.\d+)?)""")
_DATE_AND_TIME: Final = re.compile(r"\d{4}-\d\d-\d\d[ T]\d\d:\d\d:\d\d(?:[.,]\d+)?")
_TIME_OF_DAY: Final = re.compile(
    r"(?:\d\d[-/]\d\d(?:/\d{4})?[ ,]+|^[IWE]\d{4} |^\[?)(\d\d:\d\d:\d\d(?:[.,]\d+)?)"
)
_RANK: Final = _compile(
    r"(?:\[(?:default|gpu ?)|\brank(?<!lora.rank)[ :=]*|^\[\d+,(?=\d+\]<)|^ *(?=\d+: \D))(\d{1,6})\b"
)
_RANK_PREFIX: Final = _compile(r"\[(?:rank ?|default|gpu ?)\d|^\[\d+,\d+\]<")
_WORKERS: Final = _compile(
    r"\b(data.parallel.size|world.?size|num.processes|nproc.per.node|nranks"
    r"|(?:starting with|training on|using)(?= \d+ (?:processes|devices|gpus)))[\"' .:=]+(\d{1,6})\b"
)
_NOT_TRAINING: Final = _compile(
    r"\b(?:eval|valid|val(?![a-z])|dev\b|test|predict|infer|sanity|(?:down)?loading|fetching|"
    r"saving|dataloader|map\b)"
)
_EVALUATION_FIELD: Final = _compile(
    r"(?:[\[(]|\b(?:split|mode|phase|stage)\W+)(?:eval|val|test|dev)[a-z]*\b"
)
_BATCH: Final = _compile(
    r"([a-z_ -]{0,30})batch[ _-]?size(?: \(w\. [^)]*\))?[\"' .:=]+(\d{1,12})\b"
)


class _Timer(NamedTuple):
    """A kind of timing in a log. Known formats have a lower `order` than named numbers."""

    format: str
    name: str = ""
    label: Label = _WHOLE_STEP
    caveat: str = ""
    order: int = len(FORMATS)


class _Line(NamedTuple):
    position: int
    text: str
    fields: Mapping[str, str]
    step: int  # -1 if unknown
    clock: float  # seconds; NaN if unknown
    batch: float  # NaN if unknown or ambiguous
    batch_is_global: bool  # whether the log says so


@dataclass
class _BatchSize:
    """Tracks the number of samples per step that a log has stated so far."""

    total: float = 0
    per_device: float = 0
    others: set[float] = field(default_factory=set)

    def update(self, text: str) -> None:
        for prefix, size in _BATCH.findall(text) if "batch" in text.lower() else ():
            if re.search(r"micro|per[ _-]|eval|val|test", prefix.lower()):
                continue
            if re.search(r"global|total|effective|train_$", prefix.lower()):
                self.total = float(size)
            else:
                self.others.add(float(size))
        # tf_cnn_benchmarks prints the rate of one worker, not that of the global batch.
        if "tf_cnn_benchmarks" in text and (match := re.search(r"--batch_size[=\s](\d+)", text)):
            devices = re.search(r"--num_gpus[=\s](\d+)", text)
            self.total = float(match[1]) * (float(devices[1]) if devices else 1)
        if match := re.search(r" (\d+)(?:\.0)? per device$", text):
            self.per_device = float(match[1])
        if self.per_device and (match := re.search(r"Devices: +\[(.*)\]", text)):
            self.total = self.per_device * (1 if "horovod" in text else match[1].count(",") + 1)

    def value(self) -> float:
        return self.total or (min(self.others) if len(self.others) == 1 else math.nan)


@dataclass
class _Series:
    """The lines of one timer, with the step time in seconds that each implies (or NaN)."""

    timer: _Timer
    training: bool
    lines: list[_Line] = field(default_factory=list)
    seconds: list[float] = field(default_factory=list)
    problems: dict[str, str] = field(default_factory=dict)
    is_confirmed: bool = False  # by timestamps

    def evaluate(self) -> None:
        self._drop_repeated_steps()
        lines, first, name = self.lines, self.lines[0], self.timer.format
        values = [_seconds(line) for line in lines]
        if "samples" in first.fields and first.batch_is_global and not self.timer.label.is_whole:
            values = [math.nan] * len(lines)  # such as a rate per GPU
        if negative := [x.text for x, value in zip(lines, values, strict=True) if value < 0]:
            self.problems["negative time or rate, left out"] = negative[0][:80]
            values = [math.nan if value < 0 else value for value in values]
        cumulative = "total" in first.fields
        may_be_total = name in (_GENERIC, _USER, "nanoGPT") and "time" in first.fields
        if name == "tf_cnn_benchmarks":  # the rate is the mean since the first step
            values, cumulative = [v * x.step for v, x in zip(values, lines, strict=True)], True
        elif may_be_total and is_running_total(values):
            self.problems["time that keeps rising, read as a running total"] = first.text[:80]
            cumulative = True
        if cumulative or not first.fields:
            kept = self._select_even_intervals()
            lines, values = [lines[i] for i in kept], [values[i] for i in kept]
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
        if errors and name != "tf_cnn_benchmarks" and median(errors) > TOLERANCE:
            example = f"rounding errors of up to {median(errors):.0%}; log more digits"
            self.problems["step time printed with too few digits"] = example

    def _select_even_intervals(self) -> list[int]:
        """Return the lines to keep so that, say, ten single steps do not outweigh 500 later ones."""
        kept, usual = [0], find_usual_gap(self._gaps())
        for i, line in enumerate(self.lines[1:], 1):
            if not 0 < line.step - self.lines[kept[-1]].step < usual / 2:
                kept.append(i)
        return kept

    def _drop_repeated_steps(self) -> None:
        """Keep the first line of a step that several ranks, or a redrawn progress bar, repeat."""
        lines, self.lines = self.lines, self.lines[:1]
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

    def _check_assumptions(self) -> None:
        first, timer = self.lines[0], self.timer
        # A running mean has the unit of the time itself, so it confirms nothing about that.
        has_unit = "unit" in first.fields or (self.is_confirmed and "mean" not in first.fields)
        if first.fields.keys() & _DURATIONS and not has_unit:
            self.problems["time without a unit, read as seconds"] = first.text[:80]
        if "samples" in first.fields and math.isfinite(first.batch) and not first.batch_is_global:
            self.problems["batch size that may be per device, read as global"] = f"{first.batch:g}"
        if not (timer.label.is_whole or self.is_confirmed):
            name = f"{timer.name!r} in " if timer.name else ""
            self.problems["timer that may cover only a part of a step"] = name + first.text[:80]
        if timer.format == _GENERIC and first.step < 0 and not timer.caveat:
            self.problems["lines without step numbers, each read as one step"] = (
                "sums over several steps would be too long, and means would vary too little"
            )
        elif (
            timer.format == _GENERIC
            and not timer.label.is_per_step
            and not _find_named_counter(first.text)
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
            self.problems["step time logged only every few steps"] = (
                f"lines are {gap:g} steps apart; if their times are means, the variation between "
                "steps is underestimated"
            )

    def _divide_by_gaps(self, sums: Sequence[float]) -> list[float]:
        return [s / n if n > 0 else math.nan for s, n in zip(sums, self._gaps(), strict=True)]

    def _check_kinds(self) -> None:
        """Report lines with other words whose times differ, such as those of an evaluation."""
        kinds = defaultdict(list)
        for line, seconds in zip(self.lines, self.seconds, strict=True):
            if seconds > 0:
                kinds[re.sub(r"[\W\d]+|(?<=\d) ?[mu]?s\b|(?<=\d)[kK]\b", "", line.text)].append(
                    (seconds, line.text)
                )
        common = sorted(sorted(k)[len(k) // 2] for k in kinds.values() if len(k) > 2)
        if common and not math.isclose(common[0][0], common[-1][0], rel_tol=2 * TOLERANCE):
            self.problems["lines of different kinds, all read as steps"] = " and ".join(
                f"{seconds:.4g} s in {text[:60]!r}" for seconds, text in (common[0], common[-1])
            )

    def _check_counters(self) -> None:
        """Report lines that count iterations, and also optimizer steps that are less frequent."""
        counters = [
            [_number(m["step"]) for m in _STEP_NUMBER.finditer(x.text)] for x in self.lines[:1000]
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
        stated, elapsed = gaps @ seconds, gaps @ per_step
        # Timestamps may be rounded to seconds.
        agrees = partial(math.isclose, elapsed, rel_tol=CLOCK_TOLERANCE, abs_tol=1)
        if may_be_sum and agrees(seconds.sum()) and not agrees(stated):
            self.seconds = self._divide_by_gaps(self.seconds)
        elif not agrees(stated):
            self.problems["step time that disagrees with the timestamps"] = (
                f"{stated / gaps.sum():.4g} s is logged, but {elapsed / gaps.sum():.4g} s pass per step"
            )
            return
        self.is_confirmed = elapsed > 1 / TOLERANCE and self.lines[0].step >= 0

    def _smooth_whole_seconds(self, wall: NDArray[np.float64]) -> list[float]:
        """Average the step times whose differences may be only the rounding of timestamps."""
        gaps = np.array(self._gaps())
        intervals = np.round(wall * gaps, 6)
        known = intervals[np.isfinite(intervals)]
        if not len(known) or (known % 1).any() or np.median(known) >= 1 / TOLERANCE:
            return self.seconds if 0 in known and (known % 1).any() else list(wall)
        usual = intervals <= np.median(known) + 1  # longer ones are pauses, and stay visible
        seconds, steps = intervals[usual].sum(), gaps[usual].sum()
        self.problems["timestamps in whole seconds, which hide the variation of steps"] = (
            f"{steps} steps in {seconds:g} s are given their mean"
        )
        is_too_short = 0 in known and seconds < 1 / TOLERANCE
        return self.seconds if is_too_short else list(np.where(usual, seconds / steps, wall))

    def valid(self) -> list[float]:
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


def recognises(head: bytes) -> bool:
    """Detect text with at least two lines that have a timer."""
    if b"\0" in head and head[:2] not in UTF16:
        return False
    text = head.decode("utf-16" if head[:2] in UTF16 else "utf-8-sig", errors="replace")
    return any(len(series.lines) > 1 for series in _collect(text.splitlines(), None)[0])


def read(source: Source, options: Mapping[str, str]) -> Trace:
    """Read one "step" record per line of the preferred series.

    Raises DataError if no line matches (E0802), no step time can be derived (E0803), or the
    pattern or unit is invalid (E0806).
    """
    pattern = _compile_user_pattern(options["pattern"]) if "pattern" in options else None
    unit = options.get("unit", "").lower()
    if unit not in (*UNITS, ""):
        message = f"{unit!r} is not a unit of time (for {source.path})"
        raise make_error(DataError, "E0806", message, help="ns, us, ms, s, min or h")
    candidates, n_lines, workers = _collect(source.lines(), pattern, unit)
    chosen, others = _choose_series(candidates, source.path, pattern is not None)
    table, first = Table(), chosen.lines[0]
    if unit and UNITS.get(first.fields.get("unit", "").lower()) != UNITS[unit]:
        message = f"the unit {unit} does not apply to line {first.position + 1} of {source.path}"
        raise make_error(DataError, "E0806", message, help="omit it", notes=[first.text[:200]])
    for what, example in chosen.problems.items():
        table.problem(what, example)
    for other in others:
        name, line = f"{other.timer.name!r} in " if other.timer.name else "", other.lines[0]
        example = (
            f"{median(other.valid()):.4g} s from {name}line {line.position + 1}: {line.text[:80]}"
        )
        table.problem("line of another timer, left out", example, len(other.lines))
    name = f"{chosen.timer.name!r} in" if chosen.timer.name else f"{chosen.timer.format} format,"
    about: dict[str, object] = {"matched": f"{name} line {first.position + 1}: {first.text[:120]}"}
    about |= {"workers": workers} if workers > 1 else {}
    origin = Origin(
        path=source.path, format="training log", events=n_lines, sha256=source.sha256, about=about
    )
    return _build_trace(table, chosen, origin)


def _choose_series(
    candidates: Sequence[_Series], path: str, has_pattern: bool
) -> tuple[_Series, list[_Series]]:
    """Return the series of the training steps, and the others that cast doubt on it."""
    help = "for a training log, give a --pattern such as 'step {step} took {time}{unit}'"
    if not candidates:
        what = "has no line that matches the pattern" if has_pattern else "is of no known format"
        raise make_error(DataError, "E0802", f"{path} {what}", help=help)
    for series in candidates:
        series.evaluate()
    usable = sorted((s for s in candidates if s.valid()), key=_Series.preference, reverse=True)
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


def _compile_user_pattern(pattern: str) -> re.Pattern[str]:
    try:
        compiled = _compile(pattern)
    except (re.error, OverflowError) as error:
        raise make_error(
            DataError, "E0806", f"the pattern is not a regular expression: {error}"
        ) from None
    if not set() < compiled.groupindex.keys() - {"unit"} <= set(_USER_FIELDS):
        names = ", ".join(f"{{{name}}}" for name in _USER_FIELDS)
        message = f"the pattern must have fields among {names}"
        raise make_error(DataError, "E0806", message, help="for example 'took {time}{unit}'")
    return compiled


def _collect(
    lines: Iterable[str], pattern: re.Pattern[str] | None, unit: str = ""
) -> tuple[list[_Series], int, int]:
    """Group the timers into series, and count all lines and the job's workers."""
    groups: dict[tuple[object, ...], _Series] = {}
    timed_ranks, rounded = set[int](), ""
    batch, position, sizes, in_epoch = _BatchSize(), -1, {"": 1}, False
    for position, raw in enumerate(lines):
        text = _COLOUR.sub("", raw[:_MAX_LINE_LENGTH]).rstrip()
        batch.update(text)
        ranks = _RANK.findall(text)[:1]
        sizes |= {name[:4].lower(): int(size) for name, size in _WORKERS.findall(text)}
        sizes |= {rank: int(rank) + 1 for rank in ranks if _RANK_PREFIX.search(text)}
        in_epoch = in_epoch or text.startswith("Epoch ")
        if pattern is None and not _KEYWORD.search(text):
            continue
        if pattern is None and _ROUNDED_STEP.search(text):
            rounded = rounded or f"from line {position + 1}: {text[:80]}"
            continue
        occurrences: Counter[_Timer] = Counter()
        for timer, fields, training in _match_line(text, pattern):
            if unit and fields.keys() & _DURATIONS:
                fields.setdefault("unit", unit)
            # In Keras, only the first bar that finishes after the heading of an epoch is training.
            is_fit, in_epoch = (in_epoch, False) if "epoch" in fields else (False, in_epoch)
            occurrences[timer] += 1
            timed_ranks.update(map(int, ranks))
            key = (timer, occurrences[timer], training, is_fit, fields.get("label"), *ranks)
            step = int(_number(fields.pop("step", "-1")))
            clock, is_global = _clock(text, fields, step), batch.total > 0
            groups.setdefault(key, _Series(timer, training)).lines.append(
                _Line(position, text.strip(), fields, step, clock, batch.value(), is_global)
            )
    for series in groups.values() if rounded else ():
        series.problems["lines with rounded step numbers, left out"] = rounded
    if len(timed_ranks) > 1:  # A single one may be that of a LoRA adapter.
        sizes["timed"] = max(timed_ranks) + 1
    # Ranks beyond the data-parallel size hold parts of the same replicas.
    return list(groups.values()), position + 1, sizes.get("data") or max(sizes.values())


def _match_line(
    raw: str, pattern: re.Pattern[str] | None
) -> Iterator[tuple[_Timer, dict[str, str], bool]]:
    """Yield each timer of a line with its fields, and whether it times training."""
    text = _COMPOUND_TIME.sub(_as_seconds, raw)
    text = re.sub(r"\b(\d+) ?s (\d{1,3}) ?ms\b(?!/)", lambda m: f"{m[1]}.{m[2]:0>3}s", text)
    if block := None if pattern else _BLOCK.search(text):
        text = text.replace(block[0], " per interval", 1)
    counter = _find_named_counter(text) or _find_unnamed_counter(text)
    numbered = {"step": counter["step"]} if counter else {}
    if pattern:
        if match := pattern.search(text) or pattern.search(raw):
            yield (
                _Timer(_USER),
                numbered | _read_user_fields(match),
                _is_training_match(match, counter),
            )
        return
    for order, kind in enumerate(FORMATS):
        if match := kind.pattern.search(text):
            # A bar may show any activity, so it has no precedence over named numbers.
            timer = _Timer(
                kind.name, caveat=kind.caveat, order=len(FORMATS) if kind.name == "tqdm" else order
            )
            is_general = kind.name in ("tqdm", "torchvision", "timm")
            fields = {k: v for k, v in match.groupdict().items() if v}
            yield timer, numbered | fields, not is_general or _is_training_match(match, counter)
            return
    if text.startswith("total images/sec"):  # tf_cnn_benchmarks ends with the rate of all workers.
        return
    start = counter.start() if counter else 0
    timers = [t for t in find_timers(text) if counter or t.label.is_per_step or t.label.is_sum]
    losses = re.findall(r"(?i)([a-z]*)[ _/]?loss", text)
    # Lines with only a validation loss are probably those of an evaluation.
    last = len(FORMATS) + 3 * bool(losses and all(map(_NOT_TRAINING.search, losses)))
    has_phases = any(by_name(t.name) is Kind.COMPUTE for t in timers)
    for name, meaning, value, unit, position in timers:
        # Beside a forward pass, "step" may be that of the optimizer.
        is_update = (
            has_phases
            and re.fullmatch(r"(?i)step([ _]time)?", name)
            and any(t.unit == unit and _number(t.value) > _number(value) for t in timers)
        )
        label = meaning._replace(is_whole=False) if is_update else meaning
        fields = {_FIELD_OF_ROLE[label.role]: value} | ({"unit": unit} if unit else {})
        if label.is_sum and label.role is Role.TIME:
            fields |= {"count": block[1]} if block else {"interval": fields.pop("time")}
            label = label._replace(is_per_step=True)
        order = last + (label.role is Role.SAMPLE_RATE)
        timer = _Timer(_GENERIC, name, label, _SMOOTHED * label.is_mean, order)
        yield timer, numbered | fields, _is_training(text, start, position)
    is_untimed = counter and "loss" in text.lower() and not any(t.label.is_whole for t in timers)
    if is_untimed and math.isfinite(_clock(text, {}, -1)):
        timer = _Timer(_GENERIC, "timestamps", Label(Role.TIME, is_whole=True), order=last + 2)
        yield timer, numbered, _is_training(text, start, start)


def _find_named_counter(text: str) -> re.Match[str] | None:
    return _STEP_NUMBER.search(text) or _OTHER_NUMBER.search(text)


def _find_unnamed_counter(text: str) -> re.Match[str] | None:
    """Find a fraction such as [10/1251], unless it counts epochs or ranks."""
    match = _UNNAMED_NUMBER.search(text)
    return None if match and re.search(r"(?i)(epoch|rank)\W*$", text[: match.start()]) else match


def _read_user_fields(match: re.Match[str]) -> dict[str, str]:
    """Return the fields of the user's pattern, with a unit that it may contain as literal text."""
    fields = {k: v for k, v in match.groupdict().items() if v}
    if invalid := [v for k, v in fields.items() if k != "unit" and math.isnan(_number(v))]:
        message = f"the pattern matches {invalid[0]!r}, which is not a number"
        raise make_error(DataError, "E0807", message)
    starts = set(map(match.start, fields))
    units = [t.unit for t in find_timers(match.string) if t.start in starts and t.unit]
    return {"unit": units[0]} | fields if units else fields


def _is_training_match(match: re.Match[str], counter: re.Match[str] | None) -> bool:
    number = match if "step" in match.re.groupindex else counter or match
    start = min((number.start(k) for k, text in number.groupdict().items() if text), default=0)
    return _is_training(match.string, start, match.start())


def _as_seconds(match: re.Match[str]) -> str:
    hours, minutes, seconds = map(float, match.groups("0")[3 if match[4] else 0 :][:3])
    return f"{3600 * hours + 60 * minutes + seconds}s"


def _is_training(text: str, counter: int, timer: int) -> bool:
    """Check the words before the step number and the timer; a metric such as val_loss is no label."""
    label = re.split(r"[\d,|]", text[:timer])[-1]
    words = f"{text[:counter]} {label.replace('_', ' ')}"
    return not (_NOT_TRAINING.search(words) or _EVALUATION_FIELD.search(text))


def _differ(a: _Line, b: _Line) -> bool:
    """Return whether two lines of one step have different times, or are seconds apart."""
    return a.fields != b.fields or abs(a.clock - b.clock) > 1


def _agree(a: _Series, b: _Series) -> bool:
    return math.isclose(median(a.valid()), median(b.valid()), rel_tol=TOLERANCE)


def _number(text: str) -> float:
    """Parse a number such as 1,234.5 or 3.4K, or return NaN."""
    if not _NUMBER_PATTERN.fullmatch(text := text.strip()):
        return math.nan
    value = float(text.rstrip("kKM").replace(",", "").replace("\u2212", "-"))
    return max(-(2.0**62), min(value * {"k": 1e3, "K": 1e3, "M": 1e6}.get(text[-1], 1), 2.0**62))


def _clock(text: str, fields: Mapping[str, str], step: int) -> float:
    """Return a line's timestamp, or the elapsed time that its bar or running mean implies."""
    if stamp := _DATE_AND_TIME.search(text):
        with suppress(ValueError):
            return datetime.fromisoformat(f"{stamp[0]}Z").timestamp()
    stamp = _TIME_OF_DAY.search(text)
    if clock := fields.get("clock", stamp and stamp[1].replace(",", ".")):
        return float(np.polyval([float(part) for part in clock.split(":")], 60))
    return _number(fields["mean"]) * (step + 1) if "mean" in fields else math.nan


def _rounding_error(line: _Line) -> float:
    """Return the largest relative error of the most precise time or rate on a line."""
    figures = [text for key, text in line.fields.items() if key in (*_USER_FIELDS, "epoch")]
    return 0.5 / max([1, *(float(re.sub(r"[eE].*|\D", "", figure) or 0) for figure in figures)])


def _seconds(line: _Line) -> float:
    """Return the time that a line states or that its rate implies, or NaN."""
    fields = line.fields
    if "epoch" in fields:
        # The time of the epoch can be the more precise, unless it includes compilation.
        stated, unit = _number(fields["time"]), UNITS.get(fields["unit"].lower(), math.nan) / 1e9
        mean = float(fields["epoch"]) / float(fields["label"])
        if float(fields["epoch"]) > stated and abs(mean / unit - stated) < 1:
            return mean
    keys = ("total",) if "total" in fields else ("time", "interval", "backward", "update")
    if parts := [_number(fields[key]) for key in keys if key in fields]:
        # A negative phase must not hide in a positive sum.
        return (
            (min(parts) if min(parts) < 0 else sum(parts))
            * UNITS.get(fields.get("unit", "s").lower(), math.nan)
            / (1e9 * float(fields.get("count", 1)))
        )
    for key, work in (("rate", 1), ("samples", line.batch)):
        if key in fields:
            return work / rate if (rate := _number(fields[key])) else math.inf
    return math.nan


def _build_trace(table: Table, series: _Series, origin: Origin) -> Trace:
    """Create one step per line, using the logged step numbers if they are increasing."""
    thread, label = table.thread("", ""), table.label("step", Kind.OTHER, Layer.RANGE)
    steps = []
    for line, seconds in zip(series.lines, series.seconds, strict=True):
        if 0 < seconds < 2**62 / 1e9:
            table.add(
                label, thread, NO_TIME, max(1, round(seconds * 1e9)), -1, -1, -1, line.position
            )
            steps.append(line.step)
        elif seconds == 0:
            table.problem("duration of 0", line.text[:80])
            table.zeros["step"] += 1
        elif steps:
            table.problem("line without a usable step time", line.text[:80])
    columns, position = table.columns(), np.arange(len(steps))
    number = np.array(steps) if steps[0] >= 0 and (np.diff(steps) > 0).all() else position
    marks = Marks(number=number, start_ns=columns.start_ns, duration_ns=columns.duration_ns)
    return finish(table, columns, origin, step=position.astype(np.int32), marks=marks)
