"""Reader for step times in training logs.

The lines of one timer and rank form a series. Only the series of the training steps is read.
"""

from __future__ import annotations

import math
import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from statistics import median
from typing import Final

import numpy as np

from spn.core.errors import DataError, make_error
from spn.traces.files import UTF16, Source
from spn.traces.labels import UNITS
from spn.traces.readers.log_formats import (
    DURATIONS,
    TimerKind,
    compile_pattern,
    compile_user_pattern,
    match_line,
    normalise_durations,
    parse_number,
    read_clock,
)
from spn.traces.readers.log_series import Line, Pause, Series, choose_series, extract_wording
from spn.traces.records import NO_TIME, Kind, Layer, Origin, Trace
from spn.traces.table import Marks, Table, finish

_MAX_LINE_LENGTH: Final = 2000  # the rest of a line is ignored
_KEYWORD: Final = re.compile(r"step|iter|time|batch|update|loss|/s|/it|persec", re.IGNORECASE)
_COLOUR: Final = re.compile(r"\x1b\[[\d;]*[A-Za-z]")
_ROUNDED_STEP: Final = compile_pattern(r"\b(?:step|iter(?:ation)?)[ :=]*[\d.]+ ?[km]\b")
_RANK: Final = compile_pattern(
    r"(?:\[(?:default|gpu ?)|\brank(?<!lora.rank)[ :=]*|^\[\d+,(?=\d+\]<)|^ *(?=\d+: \D))(\d{1,6})\b"
)
_RANK_PREFIX: Final = compile_pattern(r"\[(?:rank ?|default|gpu ?)\d|^\[\d+,\d+\]<")
_WORKERS: Final = compile_pattern(
    r"\b(data.parallel.size|(?<!local.)world.?size|nnodes|num.processes|nproc.per.node|nranks"
    r"|num_gpus|n_?gpus?|number of gpus(?=:)|gpu number(?=:)|rank \d+ of|member: \d+(?=/)"
    # As Megatron prints them; inference engines have parallel sizes of their own.
    r"|(?<!expert.)(?:(?:pipe|pipeline|tensor).)?(?:model.)?parallel(?:_size(?= \.{3})| size(?=:))"
    r"|(?:starting with|training on|using)(?= \d+ (?:processes|devices|gpus)))[\"' .:=/]+(\d{1,6})\b"
)
_SETTING: Final = r"[\"']?(?:=|: ?)(\d{1,6})\b(?![,.]\d| ?[x%/])"
_GROUP_SIZES: Final = {
    name: compile_pattern(pattern)
    for name, pattern in {
        "nnod": rf"\bnum_nodes{_SETTING}|\b(?:on|across) (\d{{1,6}}) nodes\b",
        "npro": rf"(?<!available )(?<!visible )(?<!num )\b(?:gpus|devices|gpus_per_node){_SETTING}|"
        r"\b(\d{1,3}) gpus per node\b|\bnodes? [x×] (\d{1,3}) gpus\b",
    }.items()
}
_GPU_LIST: Final = compile_pattern(r"\b(?:using gpus |gpus=')(\d+(?:, ?\d+)+)")
_OTHER_BAR: Final = compile_pattern(r"\b(?:downloading|start evaluation)\b(?!.*%)")
_PAUSE_WORD: Final = compile_pattern(r"\b(?:eval|valid|checkpoint|ckpt|sav(?:ed|ing))")
_PAUSE: Final = compile_pattern(
    rf"{_PAUSE_WORD.pattern}(?:(?!loss|step.time)[^|,;]){{0,100}}?"
    r"(?:took|in|time\W|duration\W) *{time} ?{unit}(?! ?/| per )"
)
_BATCH: Final = compile_pattern(
    r"([a-z_ -]{0,30})batch[ _-]?size(?: \(w\. [^)]*\))?(?:\W+value)?[\"' .:=]+"
    r"(\d{1,3}(?:,\d{3})+|\d{1,12})\b(?!,\d{3}| ?tokens| per )"
)


@dataclass
class BatchSize:
    """Tracks the number of samples per step that a log has stated so far."""

    total: float = 0
    per_device: float = 0
    others: set[float] = field(default_factory=set)

    def update(self, text: str) -> None:
        """Take note of any batch size on a line."""
        for prefix, size in _BATCH.findall(text) if "batch" in text.lower() else ():
            samples = float(size.replace(",", ""))
            if re.search(r"micro|per[ _-]|eval|val|test", prefix.lower()):
                continue
            if re.search(r"global|total|effective|train_$", prefix.lower()):
                self.total = samples
            else:
                self.others.add(samples)
        # tf_cnn_benchmarks prints the rate of one worker, not that of the global batch.
        if "tf_cnn_benchmarks" in text and (match := re.search(r"--batch_size[=\s](\d+)", text)):
            devices = re.search(r"--num_gpus[=\s](\d+)", text)
            self.total = float(match[1]) * (float(devices[1]) if devices else 1)
        if match := re.search(r" (\d+)(?:\.0)? per device$", text):
            self.per_device = float(match[1])
        if self.per_device and (match := re.search(r"Devices: +\[(.*)\]", text)):
            self.total = self.per_device * (1 if "horovod" in text else match[1].count(",") + 1)

    def value(self) -> float:
        """Return the samples per step, or NaN if that is unknown or ambiguous."""
        return self.total or (min(self.others) if len(self.others) == 1 else math.nan)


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
    pattern = compile_user_pattern(options["pattern"]) if "pattern" in options else None
    unit = options.get("unit", "").lower()
    if unit not in (*UNITS, ""):
        message = f"{unit!r} is not a unit of time (for {source.path})"
        raise make_error(DataError, "E0806", message, help="ns, us, ms, s, min or h")
    candidates, n_lines, workers, pauses = _collect(source.lines(), pattern, unit)
    chosen, others = choose_series(candidates, source.path, pattern is not None)
    chosen.check_pauses(pauses)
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


def _collect(
    lines: Iterable[str], pattern: re.Pattern[str] | None, unit: str = ""
) -> tuple[list[Series], int, int, list[Pause]]:
    """Group the timers into series, count all lines and the job's workers, and list pauses."""
    pauses: list[Pause] = []
    groups: dict[tuple[object, ...], Series] = {}
    timed_ranks, rounded, heading, epochs = set[int](), "", "", 0
    untimed = defaultdict[str, list[str]](list)  # by their wording
    batch, position, sizes, in_epoch = BatchSize(), -1, {"": 1}, False
    for position, raw in enumerate(lines):
        text = _COLOUR.sub("", raw[:_MAX_LINE_LENGTH]).rstrip()
        batch.update(text)
        ranks = _RANK.findall(text)[:1]
        _update_sizes(sizes, text)
        is_after_other = bool(_OTHER_BAR.search(heading))
        if text and ("%|" not in text or "100%|" in text):  # the last line before a running bar
            heading = text
        epochs += '"epoch_start"' in text
        sizes |= {rank: int(rank) + 1 for rank in ranks if _RANK_PREFIX.search(text)}
        in_epoch = in_epoch or text.startswith("Epoch ")
        if pause := _PAUSE_WORD.search(text) and _PAUSE.search(normalise_durations(text)):
            seconds = parse_number(pause["time"]) * UNITS.get(pause["unit"].lower(), 0) / 1e9
            pauses.append(Pause(position, seconds, text.strip()))
        if pattern is None and (not _KEYWORD.search(text) or "Callback method" in text):
            continue  # The latter is a warning of Keras, with the time of one batch.
        if pattern is None and _ROUNDED_STEP.search(text):
            rounded = rounded or f"from line {position + 1}: {text[:80]}"
            continue
        occurrences: Counter[TimerKind] = Counter()
        for timer, fields, training in match_line(text, pattern):
            if unit and fields.keys() & DURATIONS:
                fields.setdefault("unit", unit)
            # In Keras, only the first bar that finishes after the heading of an epoch is training.
            is_fit, in_epoch = (in_epoch, False) if "epoch" in fields else (False, in_epoch)
            occurrences[timer] += 1
            timed_ranks.update(map(int, ranks))
            key = (timer, occurrences[timer], training, is_fit, fields.get("label"), *ranks)
            step = int(parse_number(fields.pop("step", "-1")))
            clock, is_global = read_clock(text, fields, step), batch.total > 0
            is_other = timer.format == "tqdm" and "loss" not in text and is_after_other
            groups.setdefault(key, Series(timer, training and not is_other)).lines.append(
                Line(position, text.strip(), fields, step, clock, batch.value(), is_global)
            )
        if not occurrences and re.search(r"\d", text):
            untimed[extract_wording(text)].append(text.strip())
    for series in groups.values() if untimed else ():
        series.check_untimed(untimed)
    for series in groups.values():  # In MLPerf's events, "step" may count the epochs.
        series.training &= ":::MLL" not in series.lines[0].text or len(series.lines) > 2 * epochs
    for series in groups.values() if rounded else ():
        series.problems["lines with rounded step numbers, left out"] = rounded
    if len(timed_ranks) > 1:  # A single one may be that of a LoRA adapter.
        sizes["timed"] = max(timed_ranks) + 1
    sizes["launched"] = sizes.pop("nnod", 1) * sizes.get("npro", 1)
    # Ranks beyond the data-parallel size hold parts of the same replicas.
    sizes.pop("para", 1)  # of another kind
    parts = max(*(sizes.pop(key, 1) for key in ("tens", "mode")), 1) * max(sizes.pop("pipe", 1), 1)
    workers = sizes.get("data") or max(sizes.values()) // parts
    return list(groups.values()), position + 1, workers, pauses


def _update_sizes(sizes: dict[str, int], text: str) -> None:
    """Keep the largest number that a log gives for each kind of group, by four letters of its name."""
    stated = [(name[:4].lower(), int(size)) for name, size in _WORKERS.findall(text)]
    stated += [("list", devices.count(",") + 1) for devices in _GPU_LIST.findall(text)]
    for name, pattern in _GROUP_SIZES.items():
        stated += [(name, int("".join(match.groups("")))) for match in pattern.finditer(text)]
    for name, size in stated:
        sizes[name] = max(size, sizes.get(name, 0))


def _build_trace(table: Table, series: Series, origin: Origin) -> Trace:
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
            table.zeros["step"].append(line.position)
        elif steps:
            table.problem("line without a usable step time", line.text[:80])
    columns, position = table.columns(), np.arange(len(steps))
    number = np.array(steps) if steps[0] >= 0 and (np.diff(steps) > 0).all() else position
    marks = Marks(number=number, start_ns=columns.start_ns, duration_ns=columns.duration_ns)
    return finish(table, columns, origin, step=position.astype(np.int32), marks=marks)
