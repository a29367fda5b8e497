"""The speed of a measured run: its units, and their usual names in a row."""

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

import numpy as np

from spn.core.errors import DataError, SpnError, make_error
from spn.core.files import StrPath
from spn.sgd.hardware.cluster import parse_quantity
from spn.sgd.model.terms import expand_suffix
from spn.traces.labels import SAMPLES, UNITS, Role, parse_label, split_words
from spn.traces.records import NO_TIME
from spn.traces.tables.cells import Series, parse_durations, parse_numbers
from spn.traces.tables.notation import DIGITS, Content, classify_column

Row = dict[str, Any]

# The names of speeds in a row. A rate is that of all workers, unless its name ends with PER_WORKER.
STEP_TIME = "step_time"  # seconds
WORKER_STEPS = "worker_steps_per_s"
STEPS = "steps_per_s"  # A synchronous job's step may be counted once, or for each worker.
SAMPLE_RATES = ("samples_per_s", "tokens_per_s")
PER_WORKER = "_per_worker"
_BAR = "it_per_s"  # the inverse of the step time
_RATE_NAMES = {
    WORKER_STEPS: "worker steps?",
    _BAR: "it|its|iters?|iterations?",
    STEPS: "steps?|updates|batches",
    SAMPLE_RATES[0]: f"{SAMPLES}|sample|image|sequences|seqs?",
    SAMPLE_RATES[1]: "tok(en)?s?",
}
_EACH = re.compile(r" ?per (gpu|device|worker|rank|chip|card)\b")
_PER_STEP = re.compile(r"(?i) ?(/| per )(it|iter|iteration|step|batch)$")
_UNKNOWN_RATE = re.compile("throughput|speed|rate|value|perf")
_SPEED_WORDS = re.compile(
    r"\b(throughput|speed|rate|value|perf|performance|total|global|overall|aggregate|average|avg|mean|"
    r"train|training|measured|in)\b"
)
AMOUNT = re.compile(rf"(?P<number>{DIGITS})(?: ?(?P<suffix>[kKM])(?![a-z]))?\s*(?P<unit>.*)")
SPEED_HELP = (
    "write 8=910ms or 8=1.1it/s, or the sum of all 8 workers: 8=35samples/s, 8=72000tokens/s"
)


def parse_speed(speed: str) -> Row:
    """Convert "910 ms", "1.1 it/s" or "72,000 tokens/s" to a cell in the column of its unit."""
    plain = re.sub(r"(?:(?<=[1-9])|(?<=\d0)),(?=\d{3}(?!\d))", "", speed.strip())
    if (match := AMOUNT.fullmatch(plain)) and (name := _name_rate(match["unit"])):
        return _convert_rate(name, expand_suffix(match["number"] + (match["suffix"] or "")))
    try:
        return {STEP_TIME: parse_quantity(_PER_STEP.sub("", plain), STEP_TIME, "time")}
    except SpnError:
        problem = "is neither a time nor a rate"
        raise make_run_error(f"the measurement {speed!r}", problem, SPEED_HELP) from None


def _name_rate(title: str) -> str:
    """Return the usual name of a rate such as "Throughput (img/s per GPU)", or ""."""
    words = " ".join(_SPEED_WORDS.sub("", " ".join(split_words(title))).split())
    words, is_each = _EACH.subn("", words)
    for name, nouns in _RATE_NAMES.items():
        # Without "per", step_s is a time. A digit would be a factor.
        per = "(per )?" if name in SAMPLE_RATES else "per "
        if re.fullmatch(rf"({nouns}) {per}(s|secs?|second)", words.strip()) and not re.search(
            r"\d", title
        ):
            if not is_each:
                return name
            return name + PER_WORKER if name in SAMPLE_RATES else _BAR
    return ""


def _is_rate(cell: str) -> bool:
    match = AMOUNT.fullmatch(cell)
    return bool(match and _name_rate(match["unit"]))


def _convert_rate(name: str, value: Any) -> Row:
    if name != _BAR:
        return {name: value}
    try:
        return {STEP_TIME: 1 / float(value)}
    except ValueError, ZeroDivisionError:
        return {STEP_TIME: 0}  # which is reported as not positive


def _is_step_time(title: str) -> bool:
    """Check for a time that mentions steps. Any other may be the length of the run."""
    label = parse_label(title)
    return label.role is Role.TIME and label.is_per_step and label.is_whole


def is_speed(series: Series) -> bool:
    """Return whether a column holds step times or rates, whose unit may be missing."""
    title = series.column.text
    words = " ".join(split_words(title))
    if _name_rate(title) or _is_step_time(title):
        return True
    if parse_label(f"{title} time").is_per_step and _is_step_time(f"{title} time"):
        return classify_column(series.texts) is Content.DURATION
    has_rates = any(_PER_STEP.search(cell) or _is_rate(cell) for cell in series.texts)
    return has_rates or (
        bool(_UNKNOWN_RATE.search(words)) and not _SPEED_WORDS.sub("", words).strip()
    )


def split_amounts(series: Series) -> tuple[list[float], list[str]]:
    """Return the number and the unit of each cell, with NaN for a missing one."""
    matches = [AMOUNT.fullmatch(cell) for cell in series.texts]
    texts = [m["number"] if m else cell for m, cell in zip(matches, series.texts, strict=True)]
    numbers = parse_numbers(replace(series, texts=texts))
    factors = [
        {"K": 1e3, "M": 1e6}.get((m["suffix"] or "").upper(), 1) if m else 1 for m in matches
    ]
    return (numbers * factors).tolist(), [m["unit"] if m else "" for m in matches]


def read_speeds(series: Series, units: Sequence[str] | None, *, is_alone: bool) -> list[Row]:
    """Convert a column of speeds. The unit is that of the cell, the heading or the column `unit`."""
    title = series.column.text
    cells = [_PER_STEP.sub("", cell) for cell in series.texts]
    has_times = _is_step_time(title) or classify_column(cells) is Content.DURATION
    if has_times and not any(map(_is_rate, cells)):
        return _read_times(replace(series, texts=cells), units)
    rows: list[Row] = []
    for k, (number, unit) in enumerate(zip(*split_amounts(series), strict=True)):
        name = (
            _name_rate(unit) if unit else _name_rate(title) or _name_rate(units[k] if units else "")
        )
        if name in SAMPLE_RATES and _EACH.search(" ".join(split_words(title))):
            name += PER_WORKER
        if np.isnan(number) or not (name or unit or is_alone):
            rows.append({})
        elif name:
            rows.append(_convert_rate(name, number))
        elif unit:  # A progress bar changes from it/s to s/it.
            rows.append(parse_speed(series.texts[k]))
        else:
            help = (
                "name the column samples/s or tokens/s for the sum of all workers, samples/s per GPU "
                "for one of them, or it/s for the rate of a progress bar"
            )
            raise make_run_error(
                f"the column {title!r} of {series.sheet.path}", "names no unit", help
            )
    return rows


def _read_times(series: Series, units: Sequence[str] | None) -> list[Row]:
    column = series.column
    unit = parse_label(column.text).unit
    is_bare = split_words(column.text) == ["step", "time"]
    scale = column.scale or UNITS.get(unit) or (UNITS["s"] if is_bare else None)
    for line, cell in zip(series.lines, units or (), strict=False):
        if UNITS.get(cell) not in (None, scale):
            help = "remove that column, and name that of the times step_s or step_ms"
            problem = f"has the unit {cell} for {column.text}"
            raise make_run_error(f"line {line} of {series.sheet.path}", problem, help)
    if scale and classify_column(series.texts) is Content.NUMBER:
        with suppress(DataError):  # unless a later cell has a unit
            seconds = parse_numbers(series) * (scale / 1e9)
            return [{} if np.isnan(x) else {STEP_TIME: x} for x in seconds.tolist()]
    times = parse_durations(series, scale).tolist()
    return [{} if time == NO_TIME else {STEP_TIME: time / 1e9} for time in times]


def make_run_error(path: StrPath, problem: str, help: str = "") -> SpnError:
    """Return the error for a measured run that cannot be used (E0842)."""
    return make_error(DataError, "E0842", f"{path} {problem}", help=help)
