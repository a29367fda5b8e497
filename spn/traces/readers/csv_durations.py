"""Reader for CSV tables of durations.

Column names carry the unit: ``duration_us``, ``step [ms]``, ``seconds``. The duration is the time
column that is not a timestamp, or the difference of an end and a start column. Optional columns
give the operation (op, operation, name, event), rank (rank, worker), step and bytes. The options
``column`` and ``unit`` resolve ambiguous headers. The first rows show whether the table is a
histogram, has running totals or mixes different things.
"""

from __future__ import annotations

import math
import re
from array import array
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from decimal import Decimal, InvalidOperation
from itertools import chain, count, islice

import numpy as np

from spn.core.distributions.base import Floats
from spn.core.errors import DataError, SpnError, closest_match, make_error
from spn.traces.classify import by_name, collective
from spn.traces.files import UTF16, Source
from spn.traces.labels import UNITS, Role, is_step_time, parse_label, rank_counter
from spn.traces.readers.csv_rows import (
    METRIC_COLUMNS,
    OPERATION_COLUMNS,
    SAMPLE_ROWS,
    THOUSANDS,
    Report,
    Row,
    detect_delimiter,
    is_number,
    numbered_rows,
)
from spn.traces.records import (
    CENSORING_IGNORED,
    NO_TIME,
    ZERO_DURATION,
    Collective,
    Flags,
    Ints,
    Kind,
    Layer,
    Origin,
    Trace,
)
from spn.traces.statistics import CLOCK_TOLERANCE, is_running_total
from spn.traces.table import BLOCK, Columns, Marks, Table, finish

_UNIT = re.compile(
    r"^(?:(?P<base>.*?)(?:[\s_.-]+|\s*(?=[\[(]))|)[\[(]?(?P<unit>[a-zµμ]+)[\])]?$", re.IGNORECASE
)
_PER_STEP = re.compile(r"(?i)(?:/|[ _]per[ _])(?:step|it|iter|iteration|batch)(?=[\])]?$)")
_TIME_WORD = r"(?:time|dur|latency|elapsed)"
RATE = re.compile(
    r"(?i)(?:/ ?|(?:\b|_)per[ _.-]?)(?:[mu]?s|secs?|seconds?|min|minute|h|hour)(?![a-z])|"
    rf"^(?!.*{_TIME_WORD})(?:.*[\W_])?(?:throughput|goodput|bandwidth|[ft]ps|(?:rate|speed|"
    r"samples|examples|images|imgs?|tok(?:ens)?|words|frames|items|steps|its?|iters|iterations|"
    r"batches|updates|req(?:uests)?|ops|[gt]?flops?|[kmgt]?(?:i?b|bits?|bytes))[ _.-]s(?:ec)?)$"
)
# Unless it is in brackets, "min" may be a minimum and "h" a height.
_DOUBTFUL_UNIT = re.compile(rf"(?i)^(?!start|end)(?:(?:.*[\s_.-])?min|(?!.*{_TIME_WORD}).*h)$")
_START = re.compile(r"(?i)^((start|begin)([ _]?(ts|time))?|from|ts|timestamp|time)$")
_END = re.compile(r"(?i)^((end|stop|finish)([ _]?(ts|time))?|until)$")
_CLOCK = re.compile(
    r"(?i)elapsed|cum|since|stamp|wall|clock|total|relative|(run|up)_?time|start|\bend|_end|"
    r"^(t|ts|(train(ing)?[ _])?time|s|seconds)$"
)
_REMAINING = re.compile(r"(?i)(?<![a-z])(eta|remaining|left)(?![a-z])")
_STATISTIC = re.compile(
    r"(?i)(?<![a-z])(mean|avg|average|med|median|std|stddev|min|max|p\d\d|ema|smoothed)(?![a-z])"
)
_EPOCH = re.compile(
    rf"(?i)^(?!.*(step|iter|batch)).*(epoch[ _]?{_TIME_WORD}|(per[ _]|/)epoch|^epoch)"
)
_WEIGHT = re.compile(
    r"(?i)(# of |num[ _]|n_?|cum(ulative)?[ _]?)?(counts?|calls|instances|occurrences|freq(uency)?|"
    r"weight|prob(ability)?)|n"
)
_BIN = re.compile(r"(?i)bucket|(?<![a-z])(bin|le|upper)(?![a-z])")
# Beside bins these are counts; elsewhere they may describe the work of a step.
_BIN_SIZE = re.compile(r"(?i)(num[ _]|n_)?(samples|steps|requests|observations|hits)")
_CUMULATIVE = re.compile(r"(?i)(?<![a-z])(le|upper|cum(ulative)?)(?![a-z])")
_CENSORED = re.compile(r"(?i)(is|was|right)?[ _-]?(censored|censor|timed[ _]?out)")
_MISSING = frozenset({"", "NA", "N/A", "#N/A", "[N/A]", "null", "NULL", "None"})
_RANK = ("rank", "global_rank", "worker", "worker_id", "node", "local_rank", "gpu_id")
_LIKELY_RANK = re.compile(r"(?i)(rank|worker|node|gpu|device|host|proc(ess)?)[ _]?(id|idx|name)?")
_WORKERS = ("world_size", "workers", "num_gpus", "n_gpus", "gpus")
_GROUP = ("group_size", "comm_group_size")
_BARE = ("duration", "dur", "time", "latency", "elapsed", "elapsed_time", "step_time")
# Limits for error messages, since prose may be mistaken for a header.
_MAX_SHOWN_LENGTH, _MAX_SHOWN_COLUMNS = 40, 20
# Format detection: lines inspected, and maximum characters and words per column name.
_SNIFF_LINES, _LONGEST_NAME, _WORDS = 32, 60, 4
MAX_HISTOGRAM_SIZE = 10**6  # durations
# Groups of rows count as different if they have this size and their quartiles are this far apart.
_MIN_GROUP, _GROUP_RATIO = 8, 1.25
_RESTART_PERIODS = 20  # a pause of so many usual steps is no part of one
_OVERLAPPING_STEPS = 3  # of one rank at any time
MAX_TIME_NS = 2.0**62  # nanoseconds
MAX_PRECISE_NS = 2.0**45  # smaller doubles resolve 0.01 ns


@dataclass(frozen=True, slots=True, kw_only=True)
class Column:
    """A column header. ``base`` omits the unit; ``scale`` is nanoseconds per unit, if any."""

    text: str
    base: str
    scale: int | None = field(compare=False)
    index: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Layout:
    """Roles of the columns. If set, ``minus`` is subtracted from the ``duration`` column."""

    duration: Column
    scale: int
    minus: Column | None
    start: Column | None
    group: Column | None
    operation: Column | None
    rank: Column | None
    step: Column | None
    bytes: Column | None
    device: Column | None = None
    start_is_end: bool = False  # whether the timestamps were taken after the operations
    workers: int = 1  # of the run that the table describes


def recognises(head: bytes) -> bool:
    """Detect a table by a numeric first row, a known column name, or names above numbers."""
    text = head.decode("utf-16" if head[:2] in UTF16 else "utf-8-sig", errors="replace")
    lines = [
        line
        for line in text.splitlines()[:_SNIFF_LINES]
        if line.strip() and not line.lstrip().startswith(("#", "sep="))
    ]
    if not lines:
        return True  # only comments: read() reports this
    if lines[0].lstrip()[:1] in tuple("{[<") or not lines[0].replace("\t", " ").isprintable():
        return False
    delimiter = detect_delimiter(lines[0])
    first, *rest = ([cell.strip().strip('"') for cell in line.split(delimiter)] for line in lines)
    if any(map(is_number, first)):
        return 2 * sum(map(is_number, first)) >= len(first)
    if not all(len(name) <= _LONGEST_NAME and len(name.split()) <= _WORDS for name in first):
        return False  # prose
    return any(map(_is_known_column, first)) or any(
        len(row) == len(first) and any(map(is_number, row)) for row in rest
    )


def _is_known_column(name: str) -> bool:
    """Check whether the reader assigns a role to this column name."""
    column = _column(0, name)
    column_names = (*OPERATION_COLUMNS, *_RANK, *_GROUP, *_BARE, "step")
    return bool(name) and (
        column.scale is not None
        or column.base.lower().strip("_") in column_names
        or _START.match(column.base) is not None
    )


def read(source: Source, options: Mapping[str, str]) -> Trace:
    """Read one record per row.

    Raises DataError for ambiguous columns (E0806) and non-numeric cells (E0807).
    """
    table = Table()
    header, rows = _open_table(source, options, table.problem)
    layout, rows = interpret(header, rows, source.path, options, table.problem)
    return build_trace(table, layout, rows, source.path, "CSV", lambda: source.sha256)


def _open_table(
    source: Source, options: Mapping[str, str], report: Report
) -> tuple[list[Column], Iterator[Row]]:
    rows = numbered_rows(source, report)
    first = next(rows, None)
    if first is None:
        raise make_error(DataError, "E0803", f"{source.path} holds nothing but comments")
    header = _header(first[1], source.path, options)
    return (header, rows) if header else (parse_header(["duration"]), chain([first], rows))


def has_operation_column(header: Sequence[Column]) -> bool:
    """Check whether the table has a column of operation names."""
    return any(c.text.lower() in OPERATION_COLUMNS for c in header)


def scale_of(column: Column, options: Mapping[str, str], path: str) -> int:
    """Return nanoseconds per unit, from the ``unit`` option or the column name.

    Raises DataError (E0806) if neither gives a unit, or if they disagree.
    """
    if RATE.search(column.text):
        message = f"column {column.text!r} of {path} is a rate, not a duration"
        help = "add a column such as duration_s, with the work per step divided by the rate"
        raise make_error(DataError, "E0806", message, help=help)
    scale = _unit(options["unit"], path) if "unit" in options else column.scale
    if column.scale not in (None, scale):
        message = f"the unit {options['unit']} contradicts the column {column.text!r} of {path}"
        raise make_error(DataError, "E0806", message, help="omit the unit, or rename the column")
    if scale is None:
        raise make_error(
            DataError,
            "E0806",
            f"column {column.text!r} of {path} names no unit",
            help='specify --unit ms, or unit = "ms" in fit(…); or name the column like duration_ms',
        )
    return scale


def nanoseconds(row: Sequence[str], column: Column, scale: int, line: int, path: str) -> int:
    """Parse a finite, non-negative duration, or raise DataError (E0807)."""
    duration = _nanoseconds(row, column, scale, line, path)
    if duration is None or duration < 0:
        problem = (
            f"{path}, line {line}: {_cell(row, column)!r} in column {column.text} is not a valid "
            "duration"
        )
        raise make_error(
            DataError, "E0807", problem, help="durations must be finite and non-negative"
        )
    return round(duration)


def _header(row: Sequence[str], path: str, options: Mapping[str, str]) -> list[Column] | None:
    """Parse the first row as a header, or return None if it is a single duration."""
    if not any(is_number(c) for c in row):
        return parse_header(row)
    if len(row) > 1:
        raise make_error(
            DataError,
            "E0806",
            f"{path} has {len(row)} columns and no header",
            help="add a header line that names them",
        )
    if "unit" not in options:
        raise make_error(
            DataError,
            "E0806",
            f"{path} is one column without a header: in which unit?",
            help='specify --unit ms, or unit = "ms" in fit(…)',
        )
    return None


def _column(index: int, text: str) -> Column:
    match = _UNIT.match(_PER_STEP.sub("", text))
    is_time = not (RATE.search(text) or _DOUBTFUL_UNIT.match(text))
    scale = UNITS.get(match["unit"].lower()) if match and is_time else None
    base = (match["base"] or "").strip() if match and scale else text
    return Column(text=text, base=base or text, scale=scale, index=index)


def interpret(
    header: Sequence[Column],
    rows: Iterator[Row],
    path: str,
    options: Mapping[str, str],
    report: Report,
) -> tuple[Layout, Iterator[Row]]:
    """Identify the columns of a table, and convert its rows to one duration each.

    Raises DataError (E0806) if the meaning of the table is unclear.
    """
    sample = list(islice(rows, SAMPLE_ROWS))
    cells = {c: [_cell(row, c) for _, row in sample] for c in header}
    duration, minus = _duration(cells, path, options)
    units = next(
        (c for c in header if c.text.lower() in ("unit", "units") and UNITS.keys() & cells[c]), None
    )
    is_stated = units is None or duration.scale is not None or "unit" in options
    scale = scale_of(duration, options if is_stated else {"unit": "ns"}, path)
    layout = replace(
        _find_roles(cells, duration, minus, scale), workers=_count_workers(cells, report)
    )
    rows = _convert_cells(chain(sample, rows), layout, units, is_stated, path)
    if minus:
        _check_spacing(cells, layout, report)
        return layout, rows
    if _STATISTIC.search(duration.base) and options.get("unit") != "min":
        report("column of statistics, which hides the variation between steps", duration.text)
    if "column" not in options and (
        _EPOCH.search(duration.text) or _has_row_per_epoch(cells, layout)
    ):
        report("column that seems to time whole epochs, not steps", duration.text)
    if "column" not in options:
        _report_other_columns(cells, layout, report)
    for column in header:
        if _CENSORED.fullmatch(column.text) and set(cells[column]) - {"0", "False", "false"}:
            report(CENSORING_IGNORED, f"pass {column.text} as the option censored of a fit")
    if weights := _find_weights(cells, layout):
        if len(header) == 2 and all(map(str.isdecimal, cells[weights])):
            _check_counts(duration, weights, _parse_floats(cells[weights]), path, report)
            return layout, _expand_histogram(list(rows), weights, path)
        if "column" not in options:
            message = f"{path} seems to be a summary, since it has the column {weights.text!r}"
            help = f"give one duration per row; --column {duration.text!r} counts each row once"
            raise make_error(DataError, "E0806", message, help=help)
        report("column of counts or weights, ignored", weights.text)
    return _check_series(cells, layout, rows, path, report) if units is None else (layout, rows)


def _count_workers(cells: Mapping[Column, list[str]], report: Report) -> int:
    """Return the number in a column such as world_size, or 1 without one."""
    column = next((c for name in _WORKERS for c in cells if c.text.lower() == name), None)
    if column is None:
        return 1
    counts = {n for n in map(_parse_integer, set(cells[column])) if n > 0}
    if len(counts) > 1:
        example = f"{column.text} is {min(counts)} to {max(counts)}; give one run per file"
        report("runs of different sizes, all read as the largest", example)
    return max(counts, default=1)


def _has_row_per_epoch(cells: Mapping[Column, list[str]], layout: Layout) -> bool:
    """Check for a column of epochs that have too few rows for these to be their steps."""
    epochs = next(
        (cells[c] for c in cells if re.fullmatch(r"(?i)\W*epochs?\W*(id|idx|no)?", c.text)), []
    )
    count = len({*filter(str.isdecimal, epochs)})
    return (
        count > 1
        and len(epochs) <= _MIN_GROUP * count
        and not (layout.step or parse_label(layout.duration.text).is_per_step)
    )


def _report_other_columns(
    cells: Mapping[Column, list[str]], layout: Layout, report: Report
) -> None:
    """Report columns that suggest that the chosen one is not the time of one whole step."""
    for column in (c for c in cells if c not in (layout.duration, layout.start, layout.step)):
        values = _parse_floats(cells[column])
        if re.fullmatch(r"(?i)((n|num)[ _]?)?(steps|iters|iterations|batches)", column.text):
            if (values > 1).all() and not parse_label(layout.duration.text).is_per_step:
                report("column with a number of steps, but each row is read as one", column.text)
        elif column.scale and re.search("(?i)data|load|wait", column.text):
            report(
                "column of times, not added",
                f"{column.text}; add it if {layout.duration.text} excludes it",
            )


def _select_first_series(cells: Mapping[Column, list[str]], layout: Layout) -> Flags:
    """Return a mask of the rows of the first rank and operation that have a duration."""
    keys = [np.array(cells[c]) for c in (layout.rank, layout.operation) if c]
    has_value = np.isfinite(_parse_floats(cells[layout.duration]))
    return np.asarray(
        np.all([has_value, *(key == key[has_value][:1] for key in keys if has_value.any())], axis=0)
    )


def _count_steps_between(cells: Mapping[Column, list[str]], layout: Layout, rows: Flags) -> Floats:
    """Return the steps from the previous of the selected rows, which is NaN for the first."""
    numbers = _parse_floats(cells[layout.step])[rows] if layout.step else np.arange(rows.sum())
    return np.diff(numbers, prepend=math.nan)


def _has_one_operation(cells: Mapping[Column, list[str]], layout: Layout) -> bool:
    return not layout.operation or len(set(cells[layout.operation])) == 1


def _check_series(
    cells: Mapping[Column, list[str]],
    layout: Layout,
    rows: Iterator[Row],
    path: str,
    report: Report,
) -> tuple[Layout, Iterator[Row]]:
    """Convert a running total, and report other signs that a row is not one duration."""
    duration, values = layout.duration, _parse_floats(cells[layout.duration])
    selected = _select_first_series(cells, layout)
    gaps = _count_steps_between(cells, layout, selected)
    series = values[selected][gaps != 0].tolist()
    # Sorted durations and benchmarks of growing messages rise too, but have no step numbers.
    if (
        is_running_total(series)
        and _CLOCK.search(duration.base)
        and not layout.bytes
        and (layout.step or max(series) > 10 * series[0] or series[0] > 1e9)
    ):
        if not _has_one_operation(cells, layout):
            message = f"column {duration.text!r} of {path} keeps rising, like a running total"
            raise make_error(DataError, "E0806", message, help="give each operation's own duration")
        example = f"{duration.text}; if it holds durations, name it duration"
        if not layout.step:
            example += "; each row is taken for one step"
        elif (gap := np.median(gaps[1:])) > 1:
            example += f"; rows are {gap:g} steps apart, so their variation is underestimated"
        report("time that keeps rising, read as a running total", example)
        return replace(layout, start=None), _take_differences(rows, layout, path)
    if is_running_total(series) or is_running_total(series[::-1]):
        example = f"{duration.text}; if it is a running total, name it elapsed and sort it upwards"
        report("sorted column, read as durations", example)
    elif _has_one_operation(cells, layout):
        _report_groups(cells, values, layout, report)
    _check_spacing(cells, layout, report)
    return _interpret_timestamps(cells, layout), rows


def _check_spacing(cells: Mapping[Column, list[str]], layout: Layout, report: Report) -> None:
    """Report rows of one operation that do not follow each other step by step, or in time."""
    selected = _select_first_series(cells, layout)
    gaps = _count_steps_between(cells, layout, selected)
    if len(gaps) <= _MIN_GROUP or layout.bytes:
        return
    if not _has_one_operation(cells, layout):
        if column := _find_separating_column(cells, layout, cells):
            example = (
                f"they differ in {column.text}; if it tells workers or runs apart, name it rank"
            )
            report("several rows per step and operation, read as its parts", example)
    elif (gap := np.median(gaps[1:])) > 1:
        example = (
            f"rows are {gap:g} steps apart, but each is read as one step; divide sums by {gap:g}, "
            "and note that means vary less than single steps"
        )
        report("step time logged only every few steps", example)
    elif 3 * (gaps == 0).sum() > len(gaps):
        what = "read as its parts" if layout.start else "not added up"
        report(f"several rows per step, {what}", "name them in a column op or rank")
    elif layout.step or parse_label(layout.duration.text).is_per_step:
        clock = _read_clock(cells, layout)[selected]
        seconds = _parse_floats(cells[layout.duration])[selected] * layout.scale / 1e9
        seconds -= clock if layout.minus else 0
        usable = (gaps == 1) & (np.diff(clock, prepend=math.nan) >= 0)
        elapsed = np.diff(clock, prepend=math.nan)[usable].sum()
        # Timestamps may be rounded to seconds, and may mark the start or the end of a step.
        stated = [seconds[usable].sum(), np.roll(seconds, 1)[usable].sum()]
        if not any(math.isclose(s, elapsed, rel_tol=CLOCK_TOLERANCE, abs_tol=1) for s in stated):
            n = usable.sum()
            example = f"{stated[0] / n:.4g} s is logged, but {elapsed / n:.4g} s pass per step"
            report("step time that disagrees with the timestamps", example)


def _find_separating_column(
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
            and _MIN_GROUP * len(set(cells[c])) < len(cells[c])
            and len(set(zip(cells[c], *keys, strict=True))) > 1.5 * distinct
        ),
        None,
    )


def _read_clock(cells: Mapping[Column, list[str]], layout: Layout) -> Floats:
    """Return the time of each row in seconds, from any column that has it, or else NaN."""
    if layout.start:
        return _parse_floats(cells[layout.start]) * (layout.start.scale or layout.scale) / 1e9
    for column, texts in cells.items():
        scale = column.scale or _epoch_scale(texts[0])
        if column is not layout.duration and scale and _CLOCK.search(column.base):
            if is_running_total((values := _parse_floats(texts)).tolist()):
                return values * scale / 1e9
        elif re.match(r"\d{4}-\d\d-\d\d[ T]", texts[0]):
            with suppress(ValueError):
                dates = [datetime.fromisoformat(text) for text in texts]
                return np.array([date.replace(tzinfo=UTC).timestamp() for date in dates])
    return np.full(len(cells[layout.duration]), math.nan)


def _interpret_timestamps(cells: Mapping[Column, list[str]], layout: Layout) -> Layout:
    """Decide whether a column such as timestamp marks starts or ends, or is too coarse for both."""
    if not layout.start or re.match("(?i)start|begin|from", layout.start.text):
        return layout
    own = _select_first_series(cells, replace(layout, operation=None))
    clock = _read_clock(cells, layout)[own]
    seconds = _parse_floats(cells[layout.duration])[own] * layout.scale / 1e9
    if len(clock) <= _MIN_GROUP or not np.isfinite(clock).all():
        return layout
    if not (clock % 1).any() and (seconds % 1).any() and np.median(seconds) < 100:
        return replace(layout, start=None)
    pauses = np.diff(clock) - [seconds[:-1], seconds[1:]]  # if they are starts, and if ends
    as_start, as_end = np.median(abs(pauses - np.median(pauses, axis=1, keepdims=True)), axis=1)
    return replace(layout, start_is_end=bool(as_end < as_start))


def _parse_floats(cells: Sequence[str]) -> Floats:
    return np.array([float(cell) if is_number(cell) else math.nan for cell in cells])


def _convert_cells(
    rows: Iterator[Row], layout: Layout, units: Column | None, is_stated: bool, path: str
) -> Iterator[Row]:
    """Replace missing durations by NaN, and apply a column of units."""
    column = layout.duration
    for line, row in rows:
        if column.index < len(row) and row[column.index] in _MISSING:
            row[column.index] = "nan"
        elif units:
            scale = _unit(_cell(row, units), f"{path}, line {line}")
            if scale != layout.scale and (is_stated or layout.minus):
                message = f"{path}, line {line}: the unit {_cell(row, units)} contradicts that of {column.text!r}"
                raise make_error(DataError, "E0806", message, help="give the unit only once")
            value = _nanoseconds(row, column, scale, line, path)
            row[column.index] = "nan" if value is None else str(value / layout.scale)
        yield line, row


def _find_weights(cells: Mapping[Column, list[str]], layout: Layout) -> Column | None:
    """Find a column that says how often each row occurred, unless rows are single events."""
    if layout.start or layout.bytes or layout.step:
        return None
    has_bins = len(cells) == 2 and _BIN.search(layout.duration.base)
    return next(
        (
            column
            for column, texts in cells.items()
            if (_WEIGHT.fullmatch(column.text) or (has_bins and _BIN_SIZE.fullmatch(column.text)))
            and set(texts) - {"1"}
            and not (len(texts) > 2 and (np.diff(_parse_floats(texts)) == 1).all())  # an index
        ),
        None,
    )


def _check_counts(bins: Column, weights: Column, counts: Floats, path: str, report: Report) -> None:
    """Reject or report a histogram whose counts seem to be cumulative, as those of Prometheus."""
    if len(counts) > 1 and counts[0] < counts[-1] and (np.diff(counts) >= 0).all():
        if _CUMULATIVE.search(f"{bins.base} {weights.text}"):
            message = f"the counts in {path} are cumulative"
            help = "give the midpoint of each bin and the number of durations in that bin alone"
            raise make_error(DataError, "E0806", message, help=help)
        report("counts that keep rising, not read as cumulative", weights.text)


def _expand_histogram(rows: Sequence[Row], weights: Column, path: str) -> Iterator[Row]:
    counts = [_parse_integer(_cell(row, weights)) for _, row in rows]
    if min(counts) < 0 or sum(counts) > MAX_HISTOGRAM_SIZE:
        message = (
            f"the counts in {path} must be integers with a sum of at most {MAX_HISTOGRAM_SIZE:,}"
        )
        raise make_error(DataError, "E0807", message, help="divide them by a common factor")
    # The order of the bins must not be mistaken for a trend or a warm-up.
    order = np.random.default_rng(0).permutation(np.repeat(np.arange(len(rows)), counts))
    return (rows[i] for i in order.tolist())


def _take_differences(rows: Iterator[Row], layout: Layout, path: str) -> Iterator[Row]:
    """Convert each rank's running total to the time per step. The total may start again."""
    previous: dict[str, tuple[Decimal, int]] = {}
    waiting: defaultdict[str, dict[int, Row]] = defaultdict(dict)
    positions: defaultdict[str, Iterator[int]] = defaultdict(count)
    for line, row in rows:
        clock, rank = _nanoseconds(row, layout.duration, 1, line, path), _cell(row, layout.rank)
        number = _parse_integer(_cell(row, layout.step)) if layout.step else next(positions[rank])
        if clock is None:
            continue
        before, earlier = previous.setdefault(rank, (clock, number))
        if number == earlier:  # A step may have several rows.
            continue
        # A coarse clock shows the same time for several steps, which share its next increase.
        waiting[rank].setdefault(number, (line, row))
        if clock != before or number < earlier:
            previous[rank] = clock, number
            for line_and_row in waiting.pop(rank).values():
                if clock > before and number > earlier:
                    line_and_row[1][layout.duration.index] = str(
                        (clock - before) / (number - earlier)
                    )
                    yield line_and_row


def _report_groups(
    cells: Mapping[Column, list[str]], values: Floats, layout: Layout, report: Report
) -> None:
    """Report a column, such as a batch size, that splits the durations into distinct groups."""
    for column in (c for c in cells if c.scale is None and c is not layout.duration):
        labels = np.array(cells[column])[values > 0]
        quartiles = {
            str(label): np.quantile(values[values > 0][labels == label], [0.25, 0.5, 0.75])
            for label, size in zip(*np.unique(labels, return_counts=True), strict=True)
            if size >= _MIN_GROUP
        }
        order = sorted(quartiles, key=lambda label: quartiles[label][1])
        if order and quartiles[order[-1]][0] > _GROUP_RATIO * quartiles[order[0]][2]:
            ratio = quartiles[order[-1]][1] / quartiles[order[0]][1]
            report(
                "ranks that differ"
                if column is layout.rank
                else "column whose groups differ but are pooled",
                f"{column.text} {order[-1]} takes {ratio:.3g} times as long as {order[0]}",
            )


def _find_roles(
    cells: Mapping[Column, list[str]], duration: Column, minus: Column | None, scale: int
) -> Layout:
    header = list(cells)

    def find_column(*names: str) -> Column | None:
        return next(
            (c for n in names for c in header if c.text.lower() == n and c is not duration), None
        )

    sizes = (
        c
        for c in header
        if "bytes" in c.text.lower() or c.text.lower() in ("size", "msg_size", "message_size")
    )
    starts = (
        replace(c, scale=c.scale or _epoch_scale(cells[c][0]))
        for c in header
        if c is not duration
        and _START.match(c.base)
        and (c.scale is not None or c.text.lower() != "time")
        and any(map(is_number, cells[c]))  # not dates
        and not any(other.text.lower() in METRIC_COLUMNS for other in header)  # not events
    )
    counters = [c for c in header if c is not duration and _is_counter(c, cells[c])]
    layout = Layout(
        duration=duration,
        scale=scale,
        minus=minus,
        start=minus or next(starts, None),
        group=find_column(*_GROUP),
        operation=find_column(*OPERATION_COLUMNS) or _find_phases(cells, duration),
        rank=find_column(*_RANK),
        step=max(counters, key=lambda c: rank_counter(c.text), default=None),
        bytes=next(sizes, None),
        device=find_column("device"),
    )
    # A column such as gpu may also hold a model name or a utilisation.
    likely_ranks = (c for c in header if _LIKELY_RANK.fullmatch(c.text))
    return replace(layout, rank=layout.rank or _find_separating_column(cells, layout, likely_ranks))


def _find_phases(cells: Mapping[Column, list[str]], duration: Column) -> Column | None:
    """Find a column of any name whose values are phases, such as train or forward."""
    columns = cells if is_step_time(duration.text) else ()
    return next((c for c in columns if {*cells[c]} & {"train", "forward", "fwd"}), None)


def _is_counter(column: Column, cells: Sequence[str]) -> bool:
    """Tell step numbers from a batch size or a number of steps, which do not keep rising."""
    changes = np.diff(_parse_floats(cells))
    return column.text.lower() == "step" or (
        rank_counter(column.text) > 0 and (changes > 0).sum() > 3 * (changes < 0).sum()
    )


def _epoch_scale(text: str) -> int | None:
    """Return the nanoseconds per unit of a recent Unix time in s, ms, us or ns, else None."""
    match = re.fullmatch(r"(1\d{9}(?:\d{3}){0,3})(?:\.\d*)?", text)
    return 10 ** (19 - len(match[1])) if match else None


def _duration(
    cells: Mapping[Column, list[str]], path: str, options: Mapping[str, str]
) -> tuple[Column, Column | None]:
    header = list(cells)
    if "column" in options:
        return _find_column(header, options["column"], path), None
    timed = [c for c in header if c.scale is not None and not _REMAINING.search(c.text)]
    spans = [c for c in timed if not _START.match(c.base) and not _END.match(c.base)]
    # Beside a column such as data_ms, the step may be in `duration`, or in `time_s` if that is no
    # clock.
    whole = [
        c
        for c in header
        if parse_label(c.text).role is Role.TIME
        and is_step_time(c.text)
        and 4 * (np.diff(_parse_floats(cells[c])) < 0).sum() > len(cells[c])
    ]
    if not spans or not any(is_step_time(c.text) for c in spans):
        spans += [c for c in whole if spans or (c.scale is None and not timed)]
    elif len(per_step := [c for c in whole if parse_label(c.text).is_per_step]) == 1:
        # A column such as step_ms may also time the optimizer, but then it is not the longest.
        medians = {c: np.nanmedian(_parse_floats(cells[c])) * (c.scale or 0) for c in spans}
        spans = (
            per_step
            if max(medians, key=medians.__getitem__) in per_step
            else list(dict.fromkeys(spans + per_step))
        )
    if len(spans) == 1:
        return spans[0], None
    starts, ends = (
        [c for c in timed if _START.match(c.base)],
        [c for c in timed if _END.match(c.base)],
    )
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


def _find_column(header: Sequence[Column], name: str, path: str) -> Column:
    matches = [c for c in header if c.text == name] or [c for c in header if c.base == name]
    if len(matches) == 1:
        return matches[0]
    column_names = [c.text for c in header]
    suggestion = closest_match(name, column_names)
    raise make_error(
        DataError,
        "E0806",
        f"{path} has {'more than one' if matches else 'no'} column {name!r}",
        help=f"{f'did you mean {suggestion}? ' if suggestion and not matches else ''}columns: "
        f"{', '.join(column_names)}",
    )


def _unit(name: str, path: str) -> int:
    if name.lower() not in UNITS:
        raise make_error(
            DataError,
            "E0806",
            f"{name!r} is not a unit of time (for {path})",
            help="ns, us, ms, s, min or h",
        )
    return UNITS[name.lower()]


def parse_header(names: Sequence[str]) -> list[Column]:
    """Parse column headings into names and units."""
    return [_column(i, name) for i, name in enumerate(names)]


def build_trace(
    table: Table,
    layout: Layout,
    rows: Iterable[tuple[int, Sequence[str]]],
    path: str,
    format_: str,
    digest: Callable[[], str],
) -> Trace:
    """Build a trace from (line number, cells) rows."""
    ranks_and_steps = array("q")  # rank and step of every record
    thread = table.thread("", "")
    columns = (layout.rank, layout.step, layout.bytes, layout.group)
    labels: dict[str, int] = {}
    hosts: dict[str, int] = {}  # ranks that have names
    entry, remaining = -1, iter(rows)
    if not any((*columns, layout.minus, layout.start, layout.operation)):
        entry, remaining = _add_duration_blocks(layout, remaining, path, table, thread)
        ranks_and_steps.extend([-1] * (2 * (entry + 1)))
    for line, row in remaining:
        entry += 1
        start, duration, name = _parse_row(layout, row, line, path)
        if duration is None or not _is_valid(start, duration):
            _report_invalid(table, duration, name, line)
            continue
        rank, step, size, group = (
            -1 if c is None else _parse_integer(_cell(row, c)) for c in columns
        )
        if rank < 0 and not is_number(host := _cell(row, layout.rank) or "0"):
            rank = hosts.setdefault(host, len(hosts))
        if name not in labels:
            labels[name] = _label(table, name, on_device=bool(layout.device))
        start_ns = NO_TIME if start is None else round(start)
        table.add(
            labels[name],
            table.thread(_cell(row, layout.device), "") if layout.device else thread,
            start_ns,
            max(1, round(duration)),
            size,
            min(group, 2**31 - 1),
            len(ranks_and_steps) // 2,
            entry,
        )
        ranks_and_steps.extend((rank, step))
    about = {"workers": layout.workers} if layout.workers > 1 else {}
    origin = Origin(path=path, format=format_, events=entry + 1, sha256=digest(), about=about)
    return with_ranks_and_steps(
        table, np.array(ranks_and_steps, dtype=np.int64).reshape(-1, 2), origin
    )


def _add_duration_blocks(
    layout: Layout, rows: Iterator[tuple[int, Sequence[str]]], path: str, table: Table, thread: int
) -> tuple[int, Iterator[tuple[int, Sequence[str]]]]:
    """Add duration-only rows in vectorised blocks, which is five times faster.

    Stops at the first block that needs row-by-row handling. Returns the index of the last row added
    and the remaining rows.
    """
    entry = -1
    while block := list(islice(rows, BLOCK)):
        durations = _parse_block(layout, block, path)
        if durations is None:
            return entry, chain(block, rows)
        table.extend(_label(table, layout.duration.base), thread, durations, entry + 1)
        entry += len(block)
    return entry, rows


def _parse_block(
    layout: Layout, block: Sequence[tuple[int, Sequence[str]]], path: str
) -> Ints | None:
    """Convert a block to integer nanoseconds; None if any value is invalid or too large."""
    column = layout.duration
    try:
        exact = np.array([float(row[column.index]) for _, row in block]) * layout.scale
    except (ValueError, IndexError):
        return None
    if not np.all((exact > 0) & (exact < MAX_PRECISE_NS)):
        return None
    rounded = np.rint(exact)
    # Resolve near-ties in decimal arithmetic.
    for i in np.flatnonzero(np.abs(np.abs(exact - rounded) - 0.5) < 0.01).tolist():
        rounded[i] = round(_nanoseconds(block[i][1], column, layout.scale, block[i][0], path) or 0)
    return np.asarray(np.maximum(rounded, 1).astype(np.int64))


def _label(table: Table, name: str, on_device: bool = False) -> int:
    kind = by_name(name)
    if on_device and kind is Kind.OTHER:
        kind = Kind.COMPUTE
    return table.label(
        name, kind, Layer.RANGE, collective(name) if kind is Kind.COMMUNICATION else Collective.NONE
    )


def flags(source: Source, column: str, operation: str, options: Mapping[str, str]) -> list[bool]:
    """Read a 0/1 column for the rows that :func:`read` keeps for an operation.

    Raises DataError for a missing column (E0806) or any other cell value (E0807).
    """
    header, rows = _open_table(source, options, Table().problem)
    layout, rows = interpret(header, rows, source.path, options, Table().problem)
    flag_column, values = _find_column(header, column, source.path), []
    for line, row in rows:
        start, duration, name = _parse_row(layout, row, line, source.path)
        if duration is None or not _is_valid(start, duration) or name != operation:
            continue
        cell = _cell(row, flag_column)
        if cell not in ("0", "1"):
            text = f"{source.path}, line {line}: {cell!r} in column {column} is neither 0 nor 1"
            raise make_error(DataError, "E0807", text, help="1: cut short, 0: complete")
        values.append(cell == "1")
    return values


def _parse_row(
    layout: Layout, row: Sequence[str], line: int, path: str
) -> tuple[Decimal | None, Decimal | None, str]:
    """Return a row's start and duration in nanoseconds (None if unknown) and its operation."""
    start = (
        _nanoseconds(row, layout.start, (layout.start.scale or layout.scale), line, path)
        if layout.start
        else None
    )
    duration = _nanoseconds(row, layout.duration, layout.scale, line, path)
    if layout.minus and duration is not None:
        duration = duration - start if start is not None else None
    if layout.start_is_end and start is not None and duration is not None:
        start -= duration
    return (
        start,
        duration,
        _cell(row, layout.operation) or ("duration" if layout.minus else layout.duration.base),
    )


def _is_valid(start: Decimal | None, duration: Decimal) -> bool:
    return 0 < duration < MAX_TIME_NS and (start is None or abs(start) < MAX_TIME_NS)


def _report_invalid(table: Table, duration: Decimal | None, name: str, line: int) -> None:
    example = f"{name} in line {line}"
    if duration is None or duration >= MAX_TIME_NS:
        table.problem("duration that is not finite", example)
    elif duration == 0:
        table.problem(ZERO_DURATION, example)
        table.zeros[name] += 1
    else:
        table.problem("negative duration", example)


def with_ranks_and_steps(table: Table, ranks_and_steps: Ints, origin: Origin) -> Trace:
    """Build a trace whose record keys index (rank, step number) rows, -1 meaning unknown.

    A step extends from the first start to the last end of its records. Without start times its
    duration is unknown.
    """
    columns = table.columns()
    per_record = ranks_and_steps[columns.key]
    visits = _count_visits(per_record, columns)
    keys = np.column_stack([per_record[:, 0], visits, per_record[:, 1]])
    keys, step = np.unique(keys, axis=0, return_inverse=True)
    pairs, step = keys[:, ::2], step.reshape(-1)
    start, end = np.full(len(pairs), 2**62), np.full(len(pairs), NO_TIME)
    np.minimum.at(start, step, columns.start_ns)
    np.maximum.at(end, step, columns.start_ns + columns.duration_ns)
    numbered, has_start = pairs[:, 1] >= 0, start > NO_TIME
    place = np.where(numbered, np.cumsum(numbered) - 1, -1)
    marks = Marks(
        number=pairs[numbered, 1],
        start_ns=np.where(has_start, start, NO_TIME)[numbered],
        duration_ns=np.where(has_start, end - np.where(has_start, start, 0), -1)[numbered],
    )
    rank = np.minimum(per_record[:, 0], 2**31 - 1)
    return finish(table, columns, origin, rank=rank, step=place[step].astype(np.int32), marks=marks)


def _count_visits(ranks_and_steps: Ints, columns: Columns) -> Ints:
    """Return how often the step number of each record was used before, as in earlier epochs.

    Neighbouring steps may overlap. So a number counts as used again if it is not among the latest,
    if an operation returns to it, or after a long pause, as that of a restart.
    """
    visits = np.zeros(len(ranks_and_steps), dtype=np.int64)
    for rank in np.unique(ranks_and_steps[ranks_and_steps[:, 1] >= 0, 0]):
        rows = np.flatnonzero((ranks_and_steps[:, 0] == rank) & (ranks_and_steps[:, 1] >= 0))
        if np.ptp(columns.label[rows]) == 0:  # The clock may start again with the numbers.
            rows = rows[np.argsort(columns.entry[rows])]
        numbers, starts = ranks_and_steps[rows, 1], columns.start_ns[rows].astype(float)
        periods = np.diff(starts[np.sort(np.unique(numbers, return_index=True)[1])])
        pauses = np.diff(starts, prepend=starts[0]) - np.roll(columns.duration_ns[rows], 1)
        is_restart = pauses > _RESTART_PERIODS * (np.median(periods) if len(periods) else math.inf)
        counts, last = Counter[int](), dict[int, int]()  # by number, and by operation
        latest: dict[int, set[int]] = {}  # the operations of each number
        records = zip(numbers.tolist(), columns.label[rows].tolist(), is_restart, strict=True)
        for row, (number, operation, has_paused) in zip(rows.tolist(), records, strict=True):
            has_returned = operation in latest.get(number, ()) and last[operation] != number
            if has_paused or has_returned:
                latest.clear()
            if number not in latest:
                latest = dict([*latest.items()][1 - _OVERLAPPING_STEPS :]) | {number: set()}
                counts[number] += 1
            latest[number].add(operation)
            last[operation], visits[row] = number, counts[number]
    return visits


def _nanoseconds(
    row: Sequence[str], column: Column, scale: int, line: int, path: str
) -> Decimal | None:
    """Parse a cell as nanoseconds, or return None if it is not finite.

    Decimal arithmetic is needed because doubles cannot resolve nanoseconds in Unix timestamps.
    """
    text = _cell(row, column)
    if not is_number(text):
        raise _bad_cell(text, column, line, path)
    try:
        value = Decimal(text.replace("_", ""))
    except InvalidOperation:
        value = Decimal(float(text))
    return value * scale if value.is_finite() and abs(value) < MAX_TIME_NS else None


def _bad_cell(text: str, column: Column, line: int, path: str) -> SpnError:
    if THOUSANDS.fullmatch(text):
        message = f"{path}, line {line}: the comma in {text!r} in column {column.text} is ambiguous"
        help = f"write {text.replace(',', '.')} for a decimal comma, or {text.replace(',', '')} if it separates thousands"
        return make_error(DataError, "E0807", message, help=help)
    hint = (
        "write numbers with a decimal point and no thousands separator"
        if "," in text
        else "every row needs a number there"
    )
    return make_error(
        DataError,
        "E0807",
        f"{path}, line {line}: {text!r} in column {column.text} is not a number",
        help=hint,
    )


def _cell(row: Sequence[str], column: Column | None) -> str:
    return row[column.index] if column is not None and column.index < len(row) else ""


def _parse_integer(text: str) -> int:
    if not is_number(text):
        return -1
    value = float(text)
    return int(value) if math.isfinite(value) and 0 <= value < MAX_TIME_NS else -1
