"""Detection of the columns that hold durations, times, operations, ranks and step numbers.

Column names carry the unit: ``duration_us``, ``step [ms]``, ``seconds``. The duration is the time
column that is not a timestamp, or the difference of an end and a start column. The options
``column`` and ``unit`` resolve ambiguous headers.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

import numpy as np

from spn.core.errors import DataError, make_error
from spn.traces.labels import Role, is_step_time, parse_label, rank_counter
from spn.traces.readers.csv_rows import METRIC_COLUMNS, OPERATION_COLUMNS, Report, is_number
from spn.traces.readers.table_columns import (
    RATE,
    Column,
    Layout,
    find_column,
    parse_column,
    parse_floats,
    parse_integer,
    unix_time_scale,
)

_START = re.compile(r"(?i)^((start|begin)([ _]?(ts|time))?|from|ts|timestamp|time)$")
_END = re.compile(r"(?i)^((end|stop|finish)([ _]?(ts|time))?|until)$")
_REMAINING = re.compile(r"(?i)(?<![a-z])(eta|remaining|left)(?![a-z])")
WEIGHT = re.compile(
    r"(?i)(# of |num[ _]|n_?|cum(ulative)?[ _]?)?(counts?|calls|instances|occurrences|freq(uency)?|"
    r"weight|prob(ability)?)|n"
)
# In a table of two columns these describe a distribution, though not by counts.
SHARE = re.compile(
    r"(?i)%|pct|percent(age|ile)?|quantile|fraction|share|proportion|cdf|pdf|density"
)
_BIN = re.compile(r"(?i)bucket|(?<![a-z])(bin|le|upper)(?![a-z])")
# Beside bins these are counts; elsewhere they may describe the work of a step.
_BIN_SIZE = re.compile(r"(?i)(num[ _]|n_)?(samples|steps|requests|observations|hits)")
_RANK = ("rank", "global_rank", "worker", "worker_id", "node", "local_rank", "gpu_id")
_LIKELY_RANK = re.compile(r"(?i)(rank|worker|node|gpu|device|host|proc(ess)?)[ _]?(id|idx|name)?")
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


def count_workers(cells: Mapping[Column, list[str]], report: Report) -> int:
    """Return the number in a column such as world_size, or 1 without one."""
    column = next((c for name in WORKER_COLUMNS for c in cells if c.text.lower() == name), None)
    if column is None:
        return 1
    counts = {n for n in map(parse_integer, set(cells[column])) if n > 0}
    if len(counts) > 1:
        example = f"{column.text} is {min(counts)} to {max(counts)}; give one run per file"
        report("runs of different sizes, all read as the largest", example)
    return max(counts, default=1)


def find_separating_column(
    cells: Mapping[Column, list[str]], layout: Layout, candidates: Iterable[Column]
) -> Column | None:
    """Find a column of few labels that tells apart the rows of one step, operation and rank."""
    if layout.step is None:
        return None
    epochs = [c for c in cells if "epoch" in c.text.lower()]
    keys = [cells[c] for c in (layout.step, layout.operation, layout.rank, *epochs) if c]
    distinct = len(set(zip(*keys, strict=True)))
    return next(
        (
            c
            for c in candidates
            if c.scale is None
            and c != layout.duration
            and MIN_GROUP * len(set(cells[c])) < len(cells[c])
            and len(set(zip(cells[c], *keys, strict=True))) > 1.5 * distinct
        ),
        None,
    )


def find_weights(cells: Mapping[Column, list[str]], layout: Layout) -> Column | None:
    """Find a column that says how often each row occurred, unless rows are single events."""
    if layout.start or layout.bytes or layout.step:
        return None
    has_bins = len(cells) == 2 and _BIN.search(layout.duration.base)
    return next(
        (
            column
            for column, texts in cells.items()
            if (
                WEIGHT.fullmatch(column.text)
                or (has_bins and _BIN_SIZE.fullmatch(column.text))
                or (len(cells) == 2 and SHARE.fullmatch(column.text))
            )
            and set(texts) - {"1"}
            and not (len(texts) > 2 and (np.diff(parse_floats(texts)) == 1).all())  # an index
        ),
        None,
    )


def find_roles(
    cells: Mapping[Column, list[str]], duration: Column, minus: Column | None, scale: int
) -> Layout:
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
        if c is not duration
        and _START.match(c.base)
        and (c.scale is not None or c.text.lower() != "time")
        and any(map(is_number, cells[c]))  # not dates
        and not any(other.text.lower() in METRIC_COLUMNS for other in header)  # not events
    )
    counters = [c for c in header if c is not duration and is_counter(c, cells[c])]
    layout = Layout(
        duration=duration,
        scale=scale,
        minus=minus,
        start=minus or next(starts, None),
        group=find_named(*_GROUP),
        operation=find_named(*OPERATION_COLUMNS) or _find_phases(cells, duration),
        rank=find_named(*_RANK),
        step=max(counters, key=lambda c: rank_counter(c.text), default=None),
        bytes=next(sizes, None),
        device=find_named("device"),
    )
    # A column such as gpu may also hold a model name or a utilisation.
    likely_ranks = (c for c in header if _LIKELY_RANK.fullmatch(c.text))
    return replace(layout, rank=layout.rank or find_separating_column(cells, layout, likely_ranks))


def _find_phases(cells: Mapping[Column, list[str]], duration: Column) -> Column | None:
    """Find a column of any name whose values are phases, such as train or forward."""
    columns = cells if is_step_time(duration.text) else ()
    return next((c for c in columns if {*cells[c]} & {"train", "forward", "fwd"}), None)


def is_counter(column: Column, cells: Sequence[str]) -> bool:
    """Tell step numbers from a batch size or a number of steps, which do not keep rising."""
    changes = np.diff(parse_floats(cells))
    return column.text.lower() == "step" or (
        rank_counter(column.text) > 0 and (changes > 0).sum() > 3 * (changes < 0).sum()
    )


def find_duration(
    cells: Mapping[Column, list[str]], path: str, options: Mapping[str, str]
) -> tuple[Column, Column | None]:
    """Return the column of durations, or those of ends and starts.

    Raises DataError (E0806) if several columns, or none, could be meant.
    """
    header = list(cells)
    if "column" in options:
        return find_column(header, options["column"], path), None
    timed = [c for c in header if c.scale is not None and not _REMAINING.search(c.text)]
    spans = [c for c in timed if not _START.match(c.base) and not _END.match(c.base)]
    for column in spans:
        find_column(header, column.text, path)  # rejects a repeated name
    # Beside a column such as data_ms, the step may be in `duration`, or in `time_s` if that is no
    # clock.
    whole = [
        c
        for c in header
        if parse_label(c.text).role is Role.TIME
        and is_step_time(c.text)
        and 4 * (np.diff(parse_floats(cells[c])) < 0).sum() > len(cells[c])
    ]
    if not spans or not any(is_step_time(c.text) for c in spans):
        spans += [c for c in whole if spans or (c.scale is None and not timed)]
    elif len(per_step := [c for c in whole if parse_label(c.text).is_per_step]) == 1:
        # A column such as step_ms may also time the optimizer, but then it is not the longest.
        medians = {c: np.nanmedian(parse_floats(cells[c])) * (c.scale or 0) for c in spans}
        spans = (
            per_step
            if max(medians, key=medians.__getitem__) in per_step
            else list(dict.fromkeys(spans + per_step))
        )
    if len(spans) == 1:
        return spans[0], None
    starts = [c for c in timed if _START.match(c.base)]
    ends = [c for c in timed if _END.match(c.base)]
    if not spans and len(starts) == len(ends) == 1 and starts[0].scale == ends[0].scale:
        return ends[0], starts[0]
    if not spans and len(timed) == 1 and timed[0].base.lower() == "time":
        return timed[0], None
    bare = [c for c in header if c.base.lower().strip("_") in _BARE] or (
        header
        if len(header) == 1
        else [c for c in header if RATE.search(c.text) or re.search("(?i)[^_][ _]min$", c.text)]
    )
    if not timed and len(bare) == 1:
        return bare[0], None
    choice = ", ".join(
        c.text if len(c.text) <= _MAX_SHOWN_LENGTH else f"{c.text[:_MAX_SHOWN_LENGTH]}…"
        for c in (spans or header)[:_MAX_SHOWN_COLUMNS]
    )
    raise make_error(
        DataError,
        "E0806",
        f"which column of {path} holds the durations?",
        help=f'specify --column NAME, or column = "NAME" in fit(…), one of: {choice}',
    )
