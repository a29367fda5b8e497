"""Detection of the columns that hold durations, times, operations, ranks and step numbers.

Column names carry the unit: ``duration_us``, ``step [ms]``, ``seconds``. The duration is the time
column that is not a timestamp, or the difference of an end and a start column. The options
``column`` and ``unit`` resolve ambiguous headers.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace

import numpy as np

from spn.core.arrays import Flags
from spn.traces.errors import make_meaning_error
from spn.traces.files import Options
from spn.traces.labels import WORK_RATE, Role, is_step_time, parse_label, rank_counter, split_words
from spn.traces.ranks import AXES
from spn.traces.readers.csv_rows import OPERATION_COLUMNS, Report, is_number
from spn.traces.readers.table_columns import (
    RATE,
    Cells,
    Column,
    Layout,
    find_column,
    has_operation_column,
    parse_column,
    parse_floats,
    parse_integer,
    unix_time_scale,
)
from spn.traces.records import MIXED_SIZES
from spn.traces.statistics import is_running_total

_START = re.compile(r"(?i)^((start|begin)([ _]?(ts|time))?|from|ts)$")
_END = re.compile(r"(?i)^((end|stop|finish)([ _]?(ts|time))?|until)$")
_CLOCK = re.compile(
    r"(?i)elapsed|cum|since|stamp|wall|clock|total|relative|(run|up)_?time|start|\bend|_end|"
    r"^(t|ts|(train(ing)?[ _])?time|s|seconds)$"
)
_PHASE = re.compile(
    r"(t |time )?((?P<forward>forward|fwd)|(?P<backward>backward|bwd)|(?P<compute>compute)|"
    r"data( ?load(er|ing)?| wait)?|load|loss|opt(im(i[sz]er)?)?( step)?|update|zero grad|"
    r"comm(unication)?|all ?reduce|checkpoint|ckpt)( pass)?( time| duration)?"
)
_NOT_A_DURATION = re.compile(r"(?i)(?<![a-z])(eta|remaining|left|timestamp)(?![a-z])|__(min|max)$")
WEIGHT = re.compile(
    r"(?i)(# of |num[ _]|n_?|cum(ulative)?[ _]?)?(counts?|calls|instances|occurrences|freq(uency)?|"
    r"weight|prob(ability)?)|n|percent(ile)?|quantile|(n|num)_(steps|iters)"
)
_RANK = ("rank", "global_rank", "worker", "worker_id", "node", "local_rank", "gpu_id", "rank_id")
_FIRST_DEVICE = re.compile(r"(cuda:|gpu)?0")
WORKER_COLUMNS = (
    "world_size",
    "worldsize",
    "workers",
    *(
        n + kind
        for kind in ("gpus", "gpu", "processes", "devices", "ranks", "replicas")
        for n in ("num_", "n_", "n")
    ),
    "gpus",
    "gpu_count",
)
_BYTES = re.compile(r"(?i)(?<![kmg])(?<![kmg]i)(?<![kmg]_)bytes|(?<=[a-z]{2}_)bytes")
_MEMORY = re.compile(r"(?i)mem|alloc|peak|rss|reserved|free|used|disk|cache")
_GROUP = ("group_size", "comm_group_size")
_BARE = ("duration", "dur", "time", "latency", "elapsed", "elapsed_time", "step_time")
# Limits for error messages, since prose may be mistaken for a header.
_MAX_SHOWN_LENGTH = 40
_MAX_SHOWN_COLUMNS = 20
# Groups of rows count as different if they have this size and their quartiles are this far apart.
MIN_GROUP = 8
GROUP_RATIO = 1.25


def is_known_column(name: str) -> bool:
    """Check whether the reader assigns a role to this column name."""
    column = parse_column(0, name)
    column_names = (*OPERATION_COLUMNS, *_RANK, *_GROUP, *_BARE, "step")
    return bool(name) and (
        column.scale is not None
        or column.base.lower().strip("_") in column_names
        or _START.match(column.base) is not None
    )


def count_workers(cells: Cells, report: Report) -> int:
    """Return the number in a column such as world_size, or 1 without one."""
    column = next((c for name in WORKER_COLUMNS for c in cells if c.text.lower() == name), None)
    if column is None:
        return 1
    counts = {n for n in map(parse_integer, set(cells[column])) if n > 0}
    if len(counts) > 1:
        example = f"{column.text} is {min(counts)} to {max(counts)}; give one run per file"
        report(MIXED_SIZES, example)
    return max(counts, default=1)


def find_work_rates(cells: Mapping[str, list[str]]) -> dict[str, list[float]]:
    """Return the median of each column of tokens or samples per second, by that unit."""
    rates: dict[str, list[float]] = {}
    for name, texts in cells.items():
        if match := re.search(WORK_RATE, name, re.IGNORECASE):
            values = parse_floats(texts)
            if (values > 0).any():
                unit = "samples" if match["samples"] else "tokens"
                rates.setdefault(unit, []).append(float(np.median(values[values > 0])))
    return rates


def find_roles(cells: Cells, duration: Column, minus: Column | None, scale: int) -> Layout:
    """Identify the other columns from their names and first cells."""
    header = list(cells)

    def find_named(*names: str) -> Column | None:
        return next(
            (c for n in names for c in header if c.text.lower() == n and c is not duration), None
        )

    sizes = (
        c
        for c in header
        if (_BYTES.search(c.text) and not _MEMORY.search(c.text))
        or c.text.lower() in ("size", "msg_size", "message_size")
    )
    starts = (
        replace(c, scale=c.scale or unix_time_scale(cells[c][0]))
        for c in header
        if c is not duration and _START.match(c.base) and any(map(is_number, cells[c]))  # not dates
    )
    counters = [c for c in header if c is not duration and is_counter(c, cells[c])]
    position = {
        axis: c
        for axis, words in AXES.items()
        for c in header
        if re.fullmatch(words, c.text.lower()) and all(map(str.isdecimal, cells[c]))
    }
    return Layout(
        duration=duration,
        scale=scale,
        minus=minus,
        start=minus or next(starts, None),
        group=find_named(*_GROUP),
        operation=find_named(*OPERATION_COLUMNS) or _find_phases(cells, duration),
        rank=_find_rank(cells),
        step=max(counters, key=lambda c: rank_counter(c.text), default=None),
        bytes=next(sizes, None),
        device=find_named("device"),
        position=position,
    )


def _find_phases(cells: Cells, duration: Column) -> Column | None:
    """Find a column of any name whose values are phases, such as train or forward."""
    columns = cells if is_step_time(duration.text) else ()
    return next((c for c in columns if {*cells[c]} & {"train", "forward", "fwd"}), None)


def is_counter(column: Column, cells: Sequence[str]) -> bool:
    """Tell step numbers from a batch size or a number of steps, which do not keep rising."""
    changes = np.diff(parse_floats(cells))
    return column.text.lower() == "step" or (
        rank_counter(column.text) > 0 and (changes > 0).sum() > 3 * (changes < 0).sum()
    )


def is_clock(column: Column, cells: Cells) -> bool:
    """Return whether a column has a name such as elapsed, and keeps rising on the first rank."""
    if not _CLOCK.search(column.base):
        return False
    values = parse_floats(cells[column])
    values = values[np.isfinite(values) & select_first_rank(cells)]
    # Sorted durations rise too, but have no step numbers and rarely rise by as much.
    return is_running_total(values.tolist()) and (
        any(is_counter(c, cells[c]) for c in cells) or values.max() > min(10 * values[0], 1e9)
    )


def _find_rank(cells: Cells) -> Column | None:
    columns = {c.text.lower(): c for c in cells}
    for name in _RANK:
        if name in columns:
            return columns[name]
    # A column such as gpu may also hold a model name or a utilisation.
    devices = (columns[name] for name in ("gpu", "device") if name in columns)
    return next((c for c in devices if cells[c] and _FIRST_DEVICE.fullmatch(min(cells[c]))), None)


def select_first_rank(cells: Cells) -> Flags:
    """Return a mask of the rows of the first rank, which is a scalar if there are no ranks."""
    rank = _find_rank(cells)
    return np.isin(cells[rank], cells[rank][:1]) if rank else np.array(True)


def _are_phases(columns: Sequence[Column]) -> bool:
    """Return whether columns add up to a step. Any other, such as gpu_ms, may overlap a phase."""
    matches = [_PHASE.fullmatch(" ".join(split_words(c.base))) for c in columns]
    passes = sorted(kind for m in matches if m for kind, text in m.groupdict().items() if text)
    return all(matches) and passes in (["backward", "forward"], ["compute"])


def find_durations(cells: Cells, path: str, options: Options) -> tuple[list[Column], Column | None]:
    """Return the column of durations or those of phases, or else the columns of ends and starts.

    Raises DataError (E0806) if several columns, or none, could be meant.
    """
    header = list(cells)
    if "column" in options:
        return [find_column(header, options["column"], path)], None
    times = [
        c
        for c in header
        if (c.scale or (parse_label(c.text).role is Role.TIME and any(map(is_number, cells[c]))))
        and not (_NOT_A_DURATION.search(c.text) or RATE.search(c.text))
    ]
    starts = [c for c in times if _START.match(c.base)]
    ends = [c for c in times if _END.match(c.base)]
    spans = [c for c in times if c not in starts + ends]
    if not spans and len(starts) == len(ends) == 1 and starts[0].scale == ends[0].scale:
        return ends, starts[0]
    spans = [c for c in spans if not is_clock(c, cells)] or spans
    spans = spans or [c for c in header if RATE.search(c.text)] or header
    # Otherwise the rows may be layers, epochs or batch sizes.
    has_steps = spans == header or any(is_counter(c, cells[c]) for c in header)
    if len(spans) == 1 or (_are_phases(spans) and has_steps and not has_operation_column(header)):
        return spans, None
    choice = ", ".join(
        c.text if len(c.text) <= _MAX_SHOWN_LENGTH else f"{c.text[:_MAX_SHOWN_LENGTH]}…"
        for c in spans[:_MAX_SHOWN_COLUMNS]
    )
    raise make_meaning_error(
        f"which column of {path} holds the durations?",
        help=f'specify --column NAME, or column = "NAME" in fit(…), one of: {choice}',
    )
