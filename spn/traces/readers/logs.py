"""Reader for step times in training logs.

The lines of one timer and rank form a series. Only the series of the training steps is read.
"""

from __future__ import annotations

import math
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Final

import numpy as np

from spn.core.errors import DataError, make_error
from spn.core.files import TRY_CP1252, UTF16, decode_text
from spn.traces.errors import make_content_error, make_meaning_error
from spn.traces.files import Options, Source
from spn.traces.labels import UNITS, WORK_RATE
from spn.traces.readers.log_formats import (
    TIMESTAMPS,
    Timer,
    compile_pattern,
    compile_user_pattern,
    match_line,
    parse_number,
)
from spn.traces.readers.log_series import PATTERN_HELP, Line, Series, choose_series
from spn.traces.readers.table_columns import parse_unit
from spn.traces.readers.table_meaning import EXAMINED_ROWS
from spn.traces.readers.table_roles import find_work_rates
from spn.traces.records import NO_TIME, Kind, Layer, Origin, Trace
from spn.traces.table import Marks, Table, finish

_MAX_LINE_LENGTH: Final = 2000  # the rest of a line is ignored
_KEYWORD: Final = re.compile(r"step|iter|time|batch|update|loss|/s|/it|persec", re.IGNORECASE)
_COLOUR: Final = re.compile(r"\x1b\[[\d;]*[A-Za-z]")
_RANK: Final = compile_pattern(
    r"(?:\[(?:default|gpu ?)|\brank(?<!lora.rank)[ :=]*|^\[\d+,(?=\d+\]<)|^ *(?=\d+: \D))(\d{1,6})\b"
)
# The words before the size of a group of processes.
_GROUP_SIZE: Final = compile_pattern(
    r"\b(?:(?P<data>data.parallel.size)|(?P<nodes>nnodes|num_nodes)|"
    r"(?P<per_node>(?:nproc|gpus).per.node|(?<![a-z] )(?:gpus|devices)(?==\d|: \d))|"
    r"(?P<world>(?<!local.)world.?size|num.processes|nranks|num_gpus|n_?gpus?|rank \d+ of|"
    r"(?:number of gpus|gpu number)(?=:)|member: \d+(?=/)|"
    r"(?:starting with|training on|using)(?= \d+ (?:processes|devices|gpus)))|"
    # As Megatron prints them; inference engines have parallel sizes of their own.
    r"(?<!expert.)(?:(?P<pipeline>pipe(?:line)?(?:.model)?)|(?P<tensor>(?:tensor.)?model))"
    r".parallel(?:_size(?= \.{3})| size(?=:)))"
    r"[\"' .:=/]+([1-9]\d{0,5})\b(?![,.]\d)"
)
_GPU_LIST: Final = compile_pattern(r"\b(?:using gpus |gpus=')(\d+(?:, ?\d+)+)")
_BATCH: Final = compile_pattern(
    r"([a-z_ -]{0,30})batch[ _-]?size(?: \(w\. [^)]*\))?(?:\W+value)?[\"' .:=]+"
    r"(\d{1,3}(?:,\d{3})+|\d{1,12})\b(?!,\d{3}| ?tokens| per )"
)
# A rate can follow its name, as in "tok/sec: 524,131", or precede it, as in "5.2e5 tokens/s".
_NUMBER = r"(?P<value>\d[\d,.]*(?:e[+-]?\d+)?[kM]?)"
_WORK_RATES = (
    re.compile(rf"(?P<name>{WORK_RATE}[\w/]*)[\"' :=]+{_NUMBER}", re.IGNORECASE),
    re.compile(rf"{_NUMBER} ?(?P<name>{WORK_RATE}[\w/]*)(?![\w/]*[\"' ]*[:=])", re.IGNORECASE),
)


@dataclass
class BatchSize:
    """Tracks the number of samples per step that a log has stated so far."""

    total: float = 0
    per_device: float = 0
    others: set[float] = field(default_factory=set)

    def update(self, text: str) -> None:
        """Take note of any batch size on a line."""
        if "batch" in text.lower():
            for prefix, size in _BATCH.findall(text):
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
    text = decode_text(head, TRY_CP1252)
    groups, _, _ = _collect(text.splitlines(), None)
    return any(len(lines) > 1 and timer is not TIMESTAMPS for (timer, *_), lines in groups.items())


def read(source: Source, options: Options) -> Trace:
    """Read one "step" record per line of the preferred series.

    Raises DataError if no line matches (E0802), no step time can be derived (E0803), or an option
    is needed or invalid (E0806).
    """
    pattern = compile_user_pattern(options["pattern"]) if "pattern" in options else None
    unit = options.get("unit", "")
    scale = parse_unit(unit, source.path) if unit else None
    groups, n_lines, layout = _collect(source.lines(), pattern, unit)
    if not groups:
        what = "has no line that matches the pattern" if pattern else "is of no known format"
        help = f"for a training log, {PATTERN_HELP}"
        raise make_content_error(f"{source.path} {what}", help=help)
    candidates = [Series(timer, lines) for (timer, *_), lines in groups.items()]
    usable = [s for s in candidates if s.valid.any() and (pattern or s.count_steps() > 1)]
    if not usable:
        raise make_error(
            DataError,
            "E0803",
            f"{source.path} contains no step times",
            notes=[candidates[0].first.text[:200]],
            help="at least two lines need a positive time, step numbers and timestamps, or a rate "
            "of samples after a line such as 'global batch size: 256'",
        )
    chosen = choose_series(usable, source.path, options.get("column"))
    if scale and UNITS.get(chosen.first.fields["unit"].lower()) != scale:
        message = f"the unit {unit} contradicts {chosen}"
        raise make_meaning_error(message, help="omit it")
    table = Table()
    for what, example in chosen.problems.items():
        table.problem(what, example)
    for other in usable:
        is_rival = other.timer.label.is_whole and other.timer is not TIMESTAMPS
        if is_rival and not (other.question or other.agrees(chosen)):
            example = f"{other.median:.4g} s from {other}"
            table.problem("line of another timer, left out", example, len(other.lines))
    about = {"matched": str(chosen), "rates": _read_rates(chosen), **layout}
    origin = Origin(
        path=source.path, format="training log", events=n_lines, sha256=source.sha256, about=about
    )
    return _build_trace(table, chosen, origin)


def _read_rates(series: Series) -> dict[str, list[float]]:
    """Return the tokens and samples per second that the lines of a timer state.

    In "loss 2.3 tok/s 5000", either number could be the rate, so both are returned.
    """
    cells = defaultdict(list)
    for line in series.lines[:EXAMINED_ROWS]:
        for side, pattern in enumerate(_WORK_RATES):
            for match in pattern.finditer(line.text):
                value = parse_number(match["value"].rstrip(",."))
                cells[f"{match['name']} {side}"].append(str(value))
    return find_work_rates(cells)


def _collect(
    lines: Iterable[str], pattern: re.Pattern[str] | None, unit: str = ""
) -> tuple[dict[tuple[Timer, int, str], list[Line]], int, dict[str, int]]:
    """Group lines by timer, rank and length of a bar. Also count all lines, and the run's
    ``workers`` and the ``devices_per_worker``. ``states_size`` is false if only the ranks show them,
    and ``states_total`` also if the log gives only the devices of its machine.
    """
    groups = defaultdict(list)
    sizes: dict[str, int] = defaultdict(lambda: 1)
    batch = BatchSize()
    position = -1
    for position, raw in enumerate(lines):
        text = _COLOUR.sub("", raw[:_MAX_LINE_LENGTH]).rstrip()
        batch.update(text)
        for name, size in _find_group_sizes(text):
            sizes[name] = max(sizes[name], size)
        if not (pattern or _KEYWORD.search(text)):
            continue
        rank = int(match[1]) if (match := _RANK.search(text)) else 0
        for timer, fields in match_line(text, pattern):
            fields["unit"] = fields.get("unit") or unit
            step = parse_number(fields.get("step", ""))
            # A rate such as samples/s/GPU is not that of the whole batch.
            samples = batch.value() if timer.label.is_whole else math.nan
            line = Line(position, text.strip(), fields, step, samples, batch.total > 0)
            groups[timer, rank, fields.get("length", "")].append(line)
            sizes["ranks"] = max(sizes["ranks"], rank + 1)
    states_total = not sizes.keys().isdisjoint({"world", "data", "nodes"})
    states = {"states_size": states_total or "per_node" in sizes, "states_total": states_total}
    world = max(sizes["world"], sizes["ranks"], sizes["nodes"] * sizes["per_node"])
    devices = sizes["tensor"] * sizes["pipeline"]
    workers = max(1, sizes.get("data", world // devices))
    layout = {"workers": workers, "devices_per_worker": devices, **states}
    return groups, position + 1, layout


def _find_group_sizes(text: str) -> Iterator[tuple[str, int]]:
    for match in _GROUP_SIZE.finditer(text):
        name = next(name for name, words in match.groupdict().items() if words)
        yield name, int(match.groups()[-1])
    for devices in _GPU_LIST.findall(text):
        yield "per_node", devices.count(",") + 1
    for rank in re.findall(r"(?i)\[(?:rank ?|default)(\d{1,6})\]", text):
        yield "ranks", int(rank) + 1


def _build_trace(table: Table, series: Series, origin: Origin) -> Trace:
    """Create one step per line, using the logged step numbers if they are increasing."""
    thread = table.thread("", "")
    label = table.label("step", Kind.OTHER, Layer.RANGE)
    for line, seconds, is_valid in zip(series.lines, series.seconds, series.valid, strict=True):
        if is_valid:
            nanoseconds = max(1, round(seconds * 1e9))
            table.add(label, thread, NO_TIME, nanoseconds, entry=line.position)
        elif seconds == 0:
            table.problem("duration of 0", line.text[:80])
            table.zeros["step"].append(line.position)
        elif line is not series.first:  # A difference needs an earlier line.
            table.problem("line without a usable step time", line.text[:80])
    columns = table.columns()
    steps = series.steps[series.valid]
    position = np.arange(len(steps))
    number = steps.astype(np.int64) if (np.diff(steps, prepend=-1) > 0).all() else position
    marks = Marks(number=number, start_ns=columns.start_ns, duration_ns=columns.duration_ns)
    return finish(table, columns, origin, step=position.astype(np.int32), marks=marks)
