"""Matching of one line of a training log: a known format, the user's pattern, or named numbers."""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import datetime
from typing import Final, NamedTuple

import numpy as np

from spn.core.errors import DataError, make_error
from spn.traces.classify import by_name
from spn.traces.labels import STEP, Label, Role
from spn.traces.readers.log_fields import MINUS, MULTIPLIER, UNIT, find_timers
from spn.traces.records import Kind

_NUMBER: Final = (
    rf"{MINUS}(?<![\d.])(?<!\d,)(?:[1-9]\d{{0,2}}(?:,\d{{3}})+|\d+)(?:\.\d+)?(?:e[+-]?\d+)?"
    rf"(?!\d|[,.:]\d){MULTIPLIER}"
)
DURATIONS: Final = ("time", "interval", "total")
USER_FIELDS: Final = (*DURATIONS, "rate", "samples", "step")
_FIELDS: Final = {
    **dict.fromkeys((*USER_FIELDS, "backward", "update", "mean"), _NUMBER),
    "unit": UNIT,
    "step": r"\d{1,3}(?:,\d{3}){1,5}\b|\d{1,18}(?:\b|(?=it \[))",
}
_FIELD_OF_ROLE: Final = {Role.TIME: "time", Role.STEP_RATE: "rate", Role.SAMPLE_RATE: "samples"}
_SMOOTHED: Final = "smoothed step time, which understates the variance"
_SUM_OR_MEAN: Final = "time of several steps, read as their mean and not their sum"
# In "[3/90][10/1251]", the epoch comes first.
_LAST_FRACTION: Final = r"[\[(|] *{step} ?/ *\d+\b(?!.*[\[(] *\d+ ?/ *\d)"
GENERIC: Final = "generic"
USER: Final = "user-defined"
_WHOLE_STEP: Final = Label(Role.TIME, is_whole=True, is_per_step=True)


def compile_pattern(pattern: str) -> re.Pattern[str]:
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
    LogFormat(name, compile_pattern(pattern), *caveat)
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
_COMPOUND_TIME: Final = re.compile(
    r"(?<![\w.,])(?:(?:(\d+) ?h ?)?(\d+) ?m(?:in)? ?)?(\d+(?:\.\d+)?) ?s(?:ec(?:onds?)?)?"
    r"(?:(?: | and )?(\d{1,3}(?:\.\d+)?) ?(?:ms|milliseconds)(?! ?/))?\b|"
    r"(?<![\d:])(\d):(\d\d):(\d\d\.\d+)"  # a timedelta
)
_BARE_FRACTION: Final = re.compile(r"(?<=[ =:])\.(?=\d)")  # as bc prints 0.9
_NUMBER_PATTERN: Final = re.compile(_NUMBER, re.IGNORECASE)
_COUNT: Final = r"""s?["' :=#\[]*{step}(?![.,]\d| ?(?:[mu]?s|k)\b)"""
STEP_NUMBER: Final = compile_pattern(
    rf"(?<![a-z])(?<!s/)(?<!sec/)(?<!per[ _])(?<!max_)(?<!after_)(?:step|iter(?:ation)?){_COUNT}"
)
_OTHER_NUMBER: Final = compile_pattern(rf"(?<![a-z/])(?<!per[ _])(?:update|batch|it){_COUNT}")
# As in the PyTorch examples, "[640/60000 (1%)]" counts samples.
_UNNAMED_NUMBER: Final = compile_pattern(rf"{_LAST_FRACTION}(?! \()")
_BLOCK: Final = compile_pattern(  # as in "time for the last 100 steps", but not "20/300 batches"
    r"(?: (?:for|per|over|of)(?: the)? |(?<=[a-z]) ?/ ?|(?<![\w./])(?<!/ ))(?:last )?"
    r"([1-9]\d{0,8}) ?(?:train(?:ing)? )?(?:steps|iters|iterations|batches)\b"
)
_PER_STEP: Final = compile_pattern(  # says that a time over several steps is their mean
    r"\b(?:avg|average|mean)[ _](?:\w+[ _])?time|s ?/ ?(?:step|it)|\b(?:step|iter\w*|batch)[ _]time"
    r"|\bper[ _](?:step|iter\w*|batch)\b"
)
_DATE_AND_TIME: Final = re.compile(r"\d{4}-\d\d-\d\d[ T]\d\d:\d\d:\d\d(?:[.,]\d+)?")
_TIME_OF_DAY: Final = re.compile(
    # After a date, or before any word that could make it a duration.
    r"(?:\d\d[-/]\d\d(?:/\d{4})?[ ,]+|^(?i:(?!eta\b|step|iter|batch|loss|time\b|dur|took|remain|left).){0,60}?)"
    r"(?<!\d)(\d\d:\d\d:\d\d(?:[.,]\d+)?)(?!:)"
)
_UNIX_TIME: Final = re.compile(
    r"(?:^\W?|\b(?:ts|timestamp)\W{1,3})(1\d{9})\.?((?<=\.)\d+|(?:\d{3})*)\b"
)
_SECONDS_SINCE_START: Final = re.compile(r"\[ *\+?(\d+\.\d+) ?s?\]")
_NOT_TRAINING: Final = compile_pattern(
    r"\b(?:eval|valid|val(?![a-z])|dev\b|test|predict|infer|sanity|(?:down)?loading|fetching|"
    r"saving|dataloader|map\b)"
)
_EVALUATION_FIELD: Final = compile_pattern(
    r"(?:[\[(]|\b(?:split|mode|phase|stage)\W+)(?:eval|val|test|dev)[a-z]*\b"
)


class TimerKind(NamedTuple):
    """A kind of timing in a log. Known formats have a lower `order` than named numbers."""

    format: str
    name: str = ""
    label: Label = _WHOLE_STEP
    caveat: str = ""
    order: int = len(FORMATS)


def compile_user_pattern(pattern: str) -> re.Pattern[str]:
    """Compile the value of ``--pattern``, or raise DataError (E0806)."""
    try:
        compiled = compile_pattern(pattern)
    except (re.error, OverflowError) as error:
        raise make_error(
            DataError, "E0806", f"the pattern is not a regular expression: {error}"
        ) from None
    if not set() < compiled.groupindex.keys() - {"unit"} <= set(USER_FIELDS):
        names = ", ".join(f"{{{name}}}" for name in USER_FIELDS)
        message = f"the pattern must have fields among {names}"
        raise make_error(DataError, "E0806", message, help="for example 'took {time}{unit}'")
    return compiled


def match_line(
    raw: str, pattern: re.Pattern[str] | None
) -> Iterator[tuple[TimerKind, dict[str, str], bool]]:
    """Yield each timer of a line with its fields, and whether it times training."""
    text = normalise_durations(raw)
    if block := None if pattern else _BLOCK.search(text):
        field = next(part for part in (*re.split("[|,;]", text), text) if block[0] in part)
        is_mean = _PER_STEP.search(field.replace(block[0], " "))
        text = text.replace(block[0], " avg" if is_mean else " per interval", 1)
    counter = find_named_counter(text) or _find_unnamed_counter(text)
    numbered = {"step": counter["step"]} if counter else {}
    if pattern:
        if match := pattern.search(text) or pattern.search(raw):
            yield (
                TimerKind(USER),
                numbered | _read_user_fields(match),
                _is_training_match(match, counter),
            )
        return
    for order, kind in enumerate(FORMATS):
        if match := kind.pattern.search(text):
            # A bar may show any activity, so it has no precedence over named numbers.
            timer = TimerKind(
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
    for name, meaning, value, unit, position, remark in timers:
        # Beside a forward pass, "step" may be that of the optimizer.
        is_update = (
            has_phases
            and re.fullmatch(r"(?i)step([ _]time)?", name)
            and any(t.unit == unit and parse_number(t.value) > parse_number(value) for t in timers)
        )
        label = meaning._replace(is_whole=False) if is_update else meaning
        fields = {_FIELD_OF_ROLE[label.role]: value} | ({"unit": unit} if unit else {})
        fields |= {"remark": remark} if remark else {}
        if label.is_sum and label.role is Role.TIME:
            fields |= {"count": block[1]} if block else {"interval": fields.pop("time")}
            label = label._replace(is_per_step=True)
        order = last + (label.role is Role.SAMPLE_RATE)
        # "0.4 s (last 10 steps)" can be a sum or a mean.
        is_unclear = block and "per interval" in remark
        caveat = _SUM_OR_MEAN if is_unclear else _SMOOTHED * label.is_mean
        timer = TimerKind(GENERIC, name, label, caveat, order)
        yield timer, numbered | fields, _is_training(text, start, position)
    is_untimed = counter and "loss" in text.lower() and not any(t.label.is_whole for t in timers)
    if is_untimed and math.isfinite(read_clock(text, {}, -1)):
        timer = TimerKind(GENERIC, "timestamps", Label(Role.TIME, is_whole=True), order=last + 2)
        yield timer, numbered, _is_training(text, start, start)


def normalise_durations(text: str) -> str:
    """Rewrite durations such as ``1m 30s``, ``0:01:30.5`` and ``.9s`` as plain seconds."""
    return _COMPOUND_TIME.sub(_as_seconds, _BARE_FRACTION.sub("0.", text))


def find_named_counter(text: str) -> re.Match[str] | None:
    """Find a number that follows a word such as "step" or "batch"."""
    return STEP_NUMBER.search(text) or _OTHER_NUMBER.search(text)


def _find_unnamed_counter(text: str) -> re.Match[str] | None:
    """Find a fraction such as [10/1251], unless it counts epochs or ranks."""
    match = _UNNAMED_NUMBER.search(text)
    return None if match and re.search(r"(?i)(epoch|rank)\W*$", text[: match.start()]) else match


def _read_user_fields(match: re.Match[str]) -> dict[str, str]:
    """Return the fields of the user's pattern, with a unit that it may contain as literal text."""
    fields = {k: v for k, v in match.groupdict().items() if v}
    if invalid := [v for k, v in fields.items() if k != "unit" and math.isnan(parse_number(v))]:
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
    if not (match[2] or match[5] or (match[4] and match[3].isdecimal())):
        return match[0]
    parts = zip(match.groups("0"), (3600, 60, 1, 1e-3, 3600, 60, 1), strict=True)
    return f"{round(sum(float(part) * seconds for part, seconds in parts), 9)}s"


def _is_training(text: str, counter: int, timer: int) -> bool:
    """Check the words before the step number and the timer; a metric such as val_loss is no label."""
    label = re.split(r"[\d,|]", text[:timer])[-1]
    words = f"{text[:counter]} {label.replace('_', ' ')}"
    return not (_NOT_TRAINING.search(words) or _EVALUATION_FIELD.search(text))


def parse_number(text: str) -> float:
    """Parse a number such as 1,234.5 or 3.4K, or return NaN."""
    if not _NUMBER_PATTERN.fullmatch(text := text.strip()):
        return math.nan
    value = float(text.rstrip("kKM").replace(",", "").replace("\u2212", "-"))
    return max(-(2.0**62), min(value * {"k": 1e3, "K": 1e3, "M": 1e6}.get(text[-1], 1), 2.0**62))


def read_clock(text: str, fields: Mapping[str, str], step: int) -> float:
    """Return a line's timestamp, or the elapsed time that its bar or running mean implies."""
    if stamp := _DATE_AND_TIME.search(text):
        with suppress(ValueError):
            return datetime.fromisoformat(f"{stamp[0]}Z").timestamp()
    if stamp := _UNIX_TIME.search(text):
        return float(f"{stamp[1]}.{stamp[2]}")
    if stamp := _SECONDS_SINCE_START.match(text):
        return float(stamp[1])
    stamp = _TIME_OF_DAY.search(text)
    if clock := fields.get("clock", stamp and stamp[1].replace(",", ".")):
        return float(np.polyval([float(part) for part in clock.split(":")], 60))
    return parse_number(fields["mean"]) * (step + 1) if "mean" in fields else math.nan
