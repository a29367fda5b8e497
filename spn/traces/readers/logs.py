"""Reader for step times in training logs.

Each line is matched against a table of formats, or against the user's pattern. Lines of one format,
rank and label form a series. Only one series is read; it is checked against its timestamps and
against the other series.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from itertools import pairwise
from statistics import median
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from spn.core.errors import DataError, make_error
from spn.traces.files import UTF16, Source
from spn.traces.readers.csv_durations import UNITS
from spn.traces.records import NO_TIME, Kind, Layer, Origin, Trace
from spn.traces.statistics import is_running_total
from spn.traces.table import Marks, Table, finish

TOLERANCE: Final = 0.1  # relative difference above which two timers are reported to disagree
_MAX_LINE_LENGTH: Final = 2000  # the rest of a line is ignored
_NUMBER: Final = (
    r"(?:(?<![\w-])[-\u2212])?"  # a minus sign, but not a hyphen or the end of a rule
    r"(?<![\d.])(?<!\d,)(?:\d{1,3}(?:,\d{3})+|\d+)(?:\.\d+)?(?:e[+-]?\d+)?(?!\d|[,.:]\d)"
)
_FIELDS: Final = {
    **dict.fromkeys(("time", "total", "rate", "samples", "backward", "update"), _NUMBER),
    "unit": r"(?:ns|us|µs|ms|s|secs?|seconds?|min|minutes)\b",
    "step": r"\d{1,3}(?:,\d{3}){1,5}\b|\d{1,18}\b",
}
_STEP: Final = r"(?:steps?|iter(?:ation)?s?|it|batch(?:es)?)"
_SAMPLES: Final = r"(?:examples|samples|images|img)"
_SMOOTHED: Final = "smoothed step time, which understates the variance"
_GENERIC: Final = "generic"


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
        ("nanoGPT", r"\biter {step}: loss \S+ time:? {time}{unit}"),
        ("nanoGPT", r"\bstep:{step}/\d+ .*train_time:{total}{unit}"),
        ("llm.c", r"\bstep +{step}/\d+ \| .*loss .*\| {time} {unit} \|"),
        ("torchtitan", r"\bstep: *{step} +loss:.* [tw]ps:"),
        ("tf_cnn_benchmarks", r"\b{step}\s+images/sec: {samples} \+/-"),
        ("DeepSpeed", r"\bsteps: {step} loss: \S+ iter time \({unit}\): {time}"),
        (
            "DeepSpeed",
            r"time \({unit}\).*\| (?:forward|fwd): {time} .*\| (?:backward|bwd): {backward} "
            r".*\| step: {update}",
        ),
        ("DeepSpeed", r"(?:global_step=|\] \d+/){step},.* (?:Curr)?SamplesPerSec={samples}"),
        ("torchvision", r"\[ *{step}/\d+\].* eta: .*\btime: {time}", _SMOOTHED),
        # A finished bar also gives the time of its epoch; the others give the time left.
        (
            "Keras",
            r"\b(?P<label>[1-9]\d*)/(?P=label) [-\[━].*? (?P<epoch>[1-9]\d*)s .*?{time}{unit}/step",
        ),
        ("Keras", r"\b\d+/(?P<label>\d+) [-\[━].* {time}{unit}/step"),
        (
            "tqdm",
            r"\| *{step}/(?P<label>\d+) \[(?P<clock>\d+(?::\d\d)+)<[\d:?]+, *"
            rf"(?:{{time}}{{unit}}/{_STEP}|{{rate}} ?{_STEP}/s)",
            _SMOOTHED,
        ),
        (_GENERIC, rf"{{time}} *{{unit}} *(?:/|per) *{_STEP}\b"),
        (_GENERIC, rf"\b{_STEP}[ _]?time[ :=]*{{time}} *{{unit}}"),
        (
            _GENERIC,
            rf"\b{_STEP}[ :=\[]*{{step}}.*?(?<![a-z] )\b(?:time|took|dt|elapsed)[ :=]*"
            r"{time} *{unit}",
        ),
        (_GENERIC, r"global_step/sec[ :=]+{rate}"),
        (_GENERIC, rf"{{rate}} *{_STEP}/s(?:ec)?\b(?! *[:=\]])"),
        # tf_cnn_benchmarks ends with the total rate of all workers.
        (_GENERIC, rf"(?!(?<=total )images){_SAMPLES}/s(?:ec)? *[:=] *{{samples}}"),
        (_GENERIC, rf"{{samples}} *{_SAMPLES}/s(?:ec)?\b(?! *[:=\]])"),
    )
)
_KEYWORD: Final = re.compile(r"step|iter|time|batch|/s|/it|persec", re.IGNORECASE)
_COMPOUND_TIME: Final = re.compile(r"\b(?:(\d+) ?h ?)?(\d+) ?m(?:in)? ?(\d+(?:\.\d+)?) ?s(?:ec)?\b")
_COLOUR: Final = re.compile(r"\x1b\[[\d;]*[A-Za-z]")
_STEP_NUMBER: Final = _compile(r"\b(?:global_)?(?:step|iter(?:ation)?)s?[ :=#\[]*{step}(?!\.\d)")
_TIMESTAMP: Final = re.compile(r"\d{4}-\d\d-\d\d[ T]\d\d:\d\d:\d\d(?:[.,]\d+)?")
_RANK: Final = _compile(r"(?:\[(?:rank ?|default)|^\[\d+,(?=\d+\]<))(\d{1,6})\]")
_WORKERS: Final = _compile(
    r"\b(data.parallel.size|world.?size|num.processes|nproc.per.node|nranks"
    r"|(?:starting with|training on)(?= \d+ (?:processes|devices|gpus)))[\"' .:=]+(\d{1,6})\b"
)
_NOT_TRAINING: Final = _compile(
    r"\b(?:eval|valid|val\b|test|predict|sanity|(?:down)?loading|fetching|map\b)"
)
_BATCH: Final = _compile(
    r"([a-z_ -]{0,30})batch[ _-]?size(?: \(w\. [^)]*\))?[\"' .:=]+(\d{1,12})\b"
)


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

    format: LogFormat
    training: bool
    lines: list[_Line] = field(default_factory=list)
    seconds: list[float] = field(default_factory=list)
    problems: dict[str, str] = field(default_factory=dict)

    def evaluate(self) -> None:
        lines, first = self.lines, self.lines[0]
        values = [_seconds(line) for line in lines]
        if negative := [x.text for x, value in zip(lines, values, strict=True) if value < 0]:
            self.problems["negative time or rate, left out"] = negative[0][:80]
            values = [math.nan if value < 0 else value for value in values]
        cumulative = "total" in first.fields
        if self.format.name == "tf_cnn_benchmarks":  # the rate is the mean since the first step
            values, cumulative = [v * x.step for v, x in zip(values, lines, strict=True)], True
        elif self.format.name == _GENERIC and "time" in first.fields and is_running_total(values):
            self.problems["time that keeps rising, read as a running total"] = first.text[:80]
            cumulative = True
        self.seconds = self._per_step(values) if cumulative else values
        if cumulative and first.step == 1:
            self.seconds[0] = values[0]
        if "time" in first.fields and "unit" not in first.fields:
            self.problems["time without a unit, read as seconds"] = first.text[:80]
        if "samples" in first.fields and math.isfinite(first.batch) and not first.batch_is_global:
            self.problems["batch size that may be per device, read as global"] = f"{first.batch:g}"
        self._check_counters()
        if self.format.caveat:
            self.problems[self.format.caveat] = first.text[:80]
        if gaps := [gap for gap in self._gaps() if gap > 0]:
            if median(gaps) > 1:
                example = (
                    f"lines are {median(gaps):g} steps apart; if their times are means, the "
                    "variation between steps is underestimated"
                )
                self.problems["step time logged only every few steps"] = example
            self._check_timestamps()
        # The rounding error of a total is relative to the time since the previous line.
        errors = [
            _rounding_error(line) * (value / (gap * seconds) if cumulative and gap > 0 else 1)
            for line, value, gap, seconds in zip(
                lines, values, self._gaps(), self.seconds, strict=True
            )
            if value > 0 and seconds > 0
        ]
        if errors and self.format.name != "tf_cnn_benchmarks" and median(errors) > TOLERANCE:
            example = f"rounding errors of up to {median(errors):.0%}; log more digits"
            self.problems["step time printed with too few digits"] = example

    def _check_counters(self) -> None:
        """Report lines that count iterations, and also optimizer steps that are less frequent."""
        counters = [[_number(m["step"]) for m in _STEP_NUMBER.finditer(x.text)] for x in self.lines]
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

    def _check_timestamps(self) -> None:
        """Compare the step times with the timestamps, which also stand in for missing times."""
        wall = self._per_step([line.clock for line in self.lines])
        if not self.valid() and self.lines[0].step >= 0:
            self.seconds = self._smooth_whole_seconds(np.array(wall))
        rows = [
            r for r in zip(self._gaps(), self.seconds, wall, strict=True) if math.isfinite(sum(r))
        ]
        steps = sum(n for n, _, _ in rows)
        stated, elapsed = sum(n * s for n, s, _ in rows), sum(n * w for n, _, w in rows)
        if not math.isclose(stated, elapsed, rel_tol=TOLERANCE, abs_tol=1):  # 1 s of rounding
            self.problems["step time that disagrees with the timestamps"] = (
                f"{stated / steps:.4g} s is logged, but {elapsed / steps:.4g} s pass per step"
            )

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

    def preference(self) -> tuple[bool, bool, int, float]:
        """Rank a series. Among timers that may measure anything, the longest activity wins."""
        specific = self.format in FORMATS and self.format.name not in ("tqdm", _GENERIC)
        order = (
            FORMATS.index(self.format)
            if specific
            else len(FORMATS) + ("samples" in self.lines[0].fields)
        )
        fields = self.lines[0].fields
        steps_per_line = float(fields["label"]) if "epoch" in fields else 1
        return (
            self.training,
            len(self.valid()) * steps_per_line > 1,
            -order,
            median(self.valid()) * steps_per_line * sum(max(gap, 1) for gap in self._gaps()),
        )


def recognises(head: bytes) -> bool:
    """Detect text with at least two lines of a known format."""
    if b"\0" in head and head[:2] not in UTF16:
        return False
    text = head.decode("utf-16" if head[:2] in UTF16 else "utf-8-sig", errors="replace")
    return (
        sum(len(s.lines) for s in _collect(filter(_KEYWORD.search, text.splitlines()), FORMATS)[0])
        > 1
    )


def read(source: Source, options: Mapping[str, str]) -> Trace:
    """Read one "step" record per line of the preferred series.

    Raises DataError if no line matches (E0802), no step time can be derived (E0803), or the
    pattern is invalid (E0806).
    """
    formats = [_user_format(options["pattern"])] if "pattern" in options else FORMATS
    candidates, n_lines, workers = _collect(source.lines(), formats)
    if not candidates:
        what = "has no line that matches the pattern" if options else "is of no known format"
        help = "for a training log, give a --pattern such as 'step {step} took {time}{unit}'"
        raise make_error(DataError, "E0802", f"{source.path} {what}", help=help)
    for series in candidates:
        series.evaluate()
    usable = sorted((s for s in candidates if s.valid()), key=_Series.preference, reverse=True)
    if not usable or not (usable[0].training or "pattern" in options):
        line = max(candidates, key=lambda s: s.training).lines[0]
        raise make_error(
            DataError,
            "E0803",
            f"{source.path} contains no step times",
            notes=[f"line {line.position + 1}: {line.text[:200]}"],
            help="times must be positive; a rate of samples needs an earlier line such as "
            "'global batch size: 256', or step numbers and timestamps; "
            "lines of evaluation or loading are read only with a pattern",
        )
    # Of timers that agree on the same lines, a later one is usually a running average.
    position = usable[0].lines[0].position
    chosen = next(
        s
        for s in candidates
        if (s.lines[0].position, s.training) == (position, usable[0].training)
        and s.valid()
        and _agree(s, usable[0])
    )
    table, first = Table(), chosen.lines[0]
    for what, example in chosen.problems.items():
        table.problem(what, example)
    for other in usable:
        if not _agree(other, chosen):
            seconds = median(other.valid())
            example = f"{seconds:.4g} s from line {other.lines[0].position + 1}: {other.lines[0].text[:80]}"
            table.problem("line of another timer, left out", example, len(other.lines))
    about = {
        "matched": f"{chosen.format.name} format, line {first.position + 1}: {first.text[:200]}"
    } | ({"workers": workers} if workers > 1 else {})
    origin = Origin(
        path=source.path, format="training log", events=n_lines, sha256=source.sha256, about=about
    )
    return _build_trace(table, chosen, origin)


def _user_format(pattern: str) -> LogFormat:
    fields = ("time", "total", "rate", "samples", "step")
    try:
        compiled = _compile(pattern)
    except (re.error, OverflowError) as error:
        raise make_error(
            DataError, "E0806", f"the pattern is not a regular expression: {error}"
        ) from None
    if not set() < compiled.groupindex.keys() - {"unit"} <= set(fields):
        message = f"the pattern must have fields among {', '.join(f'{{{f}}}' for f in fields)}"
        raise make_error(DataError, "E0806", message, help="for example 'took {time}{unit}'")
    return LogFormat("user-defined", compiled)


def _collect(lines: Iterable[str], formats: Sequence[LogFormat]) -> tuple[list[_Series], int, int]:
    """Group the matching lines into series, and count all lines and the job's workers."""
    groups: dict[tuple[object, ...], _Series] = {}
    batch, position, sizes, in_epoch = _BatchSize(), -1, {"": 1}, False
    for position, raw in enumerate(lines):
        text = _COLOUR.sub("", raw[:_MAX_LINE_LENGTH]).rstrip()
        batch.update(text)
        sizes |= {name[:4].lower(): int(size) for name, size in _WORKERS.findall(text)}
        sizes |= {rank: int(rank) + 1 for rank in _RANK.findall(text)}
        in_epoch = in_epoch or text.startswith("Epoch ")
        if formats is FORMATS and not _KEYWORD.search(text):
            continue
        for occurrence, (kind, match) in enumerate(_find_timers(text, formats)):
            fields = {k: v for k, v in match.groupdict().items() if v}
            number = match if "step" in fields else _STEP_NUMBER.search(match.string)
            step = int(_number(number["step"])) if number else -1
            training = _is_training(kind, match, number or match)
            # In Keras, only the first bar that finishes after the heading of an epoch is training.
            is_fit, in_epoch = (in_epoch, False) if "epoch" in fields else (False, in_epoch)
            key = (kind, occurrence, training, is_fit, fields.get("label"), *_RANK.findall(text))
            series = groups.setdefault(key, _Series(kind, training))
            # Several ranks, or a redrawn progress bar, repeat a step.
            if step < 0 or not series.lines or series.lines[-1].step != step:
                clock, is_global = _clock(text, fields), batch.total > 0
                series.lines.append(
                    _Line(position, text.strip(), fields, step, clock, batch.value(), is_global)
                )
            elif kind.name in (_GENERIC, "user-defined") and fields != series.lines[-1].fields:
                series.problems["line with another time for the same step, left out"] = (
                    f"if these are passes of one step, set -p accumulation=N: {text.strip()[:80]}"
                )
    # Ranks beyond the data-parallel size hold parts of the same replicas.
    return list(groups.values()), position + 1, sizes.get("data") or max(sizes.values())


def _find_timers(text: str, formats: Sequence[LogFormat]) -> list[tuple[LogFormat, re.Match[str]]]:
    """Match the first format that applies. A generic one may match several timers on a line."""
    if formats is FORMATS:
        text = _COMPOUND_TIME.sub(_as_seconds, text)
    for kind in formats:
        if matches := [(kind, match) for match in kind.pattern.finditer(text)]:
            return matches if kind.name == _GENERIC else matches[:1]
    return []


def _as_seconds(match: re.Match[str]) -> str:
    hours, minutes, seconds = map(float, match.groups("0"))
    return f"{3600 * hours + 60 * minutes + seconds} s"


def _is_training(kind: LogFormat, timer: re.Match[str], step: re.Match[str]) -> bool:
    """Check the words before the step number and the timer; a metric such as val_loss is no label."""
    if kind in FORMATS and kind.name not in (_GENERIC, "tqdm", "torchvision", "torchtitan"):
        return True
    label = re.split(r"[\d,|]", timer.string[: timer.start()])[-1]
    first_field = min((step.start(n) for n, text in step.groupdict().items() if text), default=0)
    return not _NOT_TRAINING.search(f"{step.string[:first_field]} {label}")


def _agree(a: _Series, b: _Series) -> bool:
    return math.isclose(median(a.valid()), median(b.valid()), rel_tol=TOLERANCE)


def _number(text: str) -> float:
    if not re.fullmatch(_NUMBER, text.strip(), re.IGNORECASE):
        raise make_error(DataError, "E0807", f"the pattern matches {text!r}, which is not a number")
    return max(-(2.0**62), min(float(text.replace(",", "").replace("\u2212", "-")), 2.0**62))


def _clock(text: str, fields: Mapping[str, str]) -> float:
    """Return a line's timestamp, or the elapsed time of its progress bar, in seconds."""
    if "clock" in fields:
        return float(np.polyval([float(part) for part in fields["clock"].split(":")], 60))
    stamp = _TIMESTAMP.search(text)
    try:
        return datetime.fromisoformat(f"{stamp[0]}Z").timestamp() if stamp else math.nan
    except ValueError:
        return math.nan


def _rounding_error(line: _Line) -> float:
    """Return the largest relative error of the most precise time or rate on a line."""
    figures = [line.fields.get(key, "") for key in ("total", "time", "rate", "samples", "epoch")]
    return 0.5 / max(1, *(float(re.sub(r"[eE].*|\D", "", figure) or 0) for figure in figures))


def _seconds(line: _Line) -> float:
    """Return the time that a line states or that its rate implies, or NaN."""
    fields = line.fields
    if "epoch" in fields:
        # The time of the epoch can be the more precise, unless it includes compilation.
        stated, unit = _number(fields["time"]), UNITS.get(fields["unit"].lower(), math.nan) / 1e9
        mean = float(fields["epoch"]) / float(fields["label"])
        if float(fields["epoch"]) > stated and abs(mean / unit - stated) < 1:
            return mean
    keys = ("total",) if "total" in fields else ("time", "backward", "update")
    if parts := [_number(fields[key]) for key in keys if key in fields]:
        # A negative phase must not hide in a positive sum.
        return (
            (min(parts) if min(parts) < 0 else sum(parts))
            * UNITS.get(fields.get("unit", "s").lower(), math.nan)
            / 1e9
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


__all__ = ["read", "recognises"]
