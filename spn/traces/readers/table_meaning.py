"""Conversion of the rows of a table to one duration each.

The first rows show whether the table is a histogram, has running totals or mixes different things.
"""

from __future__ import annotations

import math
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from decimal import Decimal
from itertools import chain, count, islice, starmap

import numpy as np

from spn.core.distributions.base import Floats
from spn.core.errors import DataError, make_error
from spn.core.formatting import join_names
from spn.traces.classify import by_name
from spn.traces.labels import STEP, UNITS, Role, is_step_time, parse_label, split_words
from spn.traces.readers.csv_rows import Report, Row
from spn.traces.readers.table_columns import (
    TIME_WORD,
    Column,
    Layout,
    get_cell,
    has_operation_column,
    parse_column,
    parse_floats,
    parse_integer,
    parse_time,
    parse_unit,
    scale_of,
    unix_time_scale,
)
from spn.traces.readers.table_roles import (
    GROUP_RATIO,
    MIN_GROUP,
    SHARE,
    WORKER_COLUMNS,
    count_workers,
    find_duration,
    find_roles,
    find_separating_column,
    find_weights,
    is_counter,
)
from spn.traces.records import CENSORING_IGNORED, Flags, Kind
from spn.traces.statistics import CLOCK_TOLERANCE, TIMER_TOLERANCE, find_usual_gap, is_running_total

_CLOCK = re.compile(
    r"(?i)elapsed|cum|since|stamp|wall|clock|total|relative|(run|up)_?time|start|\bend|_end|"
    r"^(t|ts|(train(ing)?[ _])?time|s|seconds)$"
)
_TIME_OF_DAY = re.compile(r"(?<!\d)(\d\d?):(\d\d):(\d\d(?:[.,]\d+)?)")
_BLOCK = re.compile(rf"(?i)(?<![a-z\d])(?:last)?(?:[2-9]|[1-9]\d+|1k|n)[ _-]?{STEP}(?![a-z])")
_STATISTIC = re.compile(
    r"(?i)(?<![a-z])(mean|avg|average|med|median|std|stddev|min|max|p\d\d|ema|smoothed)(?![a-z])"
)
_EPOCH = re.compile(
    rf"(?i)^(?!.*(step|iter|batch)).*(epoch[ _]?{TIME_WORD}|(per[ _]|/)epoch|^epoch)"
)
_CUMULATIVE = re.compile(r"(?i)(?<![a-z])(le|upper|cum(ulative)?)(?![a-z])")
_CENSORED = re.compile(
    r"(?i)(is|was|right)?[ _-]?(censor\w*|timed?[ _]?out|killed|preempted|truncated|aborted)"
)
_PHASE = re.compile(
    r"(t |time )?((?P<forward>forward|fwd)|(?P<backward>backward|bwd)|(?P<compute>compute)|"
    r"data( ?load(er|ing)?| wait)?|load|loss|opt(im(i[sz]er)?)?( step)?|update|zero grad|"
    r"comm(unication)?|all ?reduce|checkpoint|ckpt)( pass)?( time| duration)?"
)
_UNIT_COLUMN = re.compile(r"(?i)((time|duration)[ _]?)?units?")
_PLURAL = re.compile(r"(?i)[a-z](?<![su])s$")
_NOT_A_TIME = re.compile(
    r"(?i)(?<![a-z])(loss|lr|epochs?|acc(uracy)?|norm|ppl|mem(ory)?|[kmg]i?b|size|count|id|index|"
    r"rate|tokens|samples)(?![a-z])"
)
_UNFINISHED = re.compile(
    r"(?i)timed?[ _-]?out|killed|preempted|aborted|cancell?ed|deadline.exceeded"
)
_TRUE = re.compile(r"(?i)1(\.0*)?(e[+-]?0+)?|t|true|y|yes")
_MISSING = frozenset({"", "NA", "N/A", "#N/A", "[N/A]", "null", "NULL", "None"})
EXAMINED_ROWS = 20_000  # enough to reach the second part of most concatenated files
MAX_HISTOGRAM_SIZE = 10**6  # durations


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
    sample = list(islice(rows, EXAMINED_ROWS))
    cells = {c: [get_cell(row, c) for _, row in sample] for c in header}
    try:
        duration, minus = find_duration(cells, path, options)
    except DataError:
        if "column" in options or not (phases := _find_phase_columns(cells)):
            raise
        return _interpret_phases(header, phases, chain(sample, rows), path, options, report)
    _reject_split_duration(cells, duration, path)
    units = next(
        (c for c in header if _UNIT_COLUMN.fullmatch(c.text) and UNITS.keys() & cells[c]), None
    )
    is_stated = units is None or duration.scale is not None or "unit" in options
    has_one_unit = units is None or len(set(cells[units])) == 1
    common = cells[units][0] if units and has_one_unit else "ns"
    scale = scale_of(duration, options if is_stated else {"unit": common}, path)
    layout = replace(
        find_roles(cells, duration, minus, scale), workers=count_workers(cells, report)
    )
    layout = _find_unit_of_start(cells, layout, path) if has_one_unit else layout
    rows = chain(sample, _check_later_rows(cells, rows, report))
    rows = _convert_cells(rows, layout, units, is_stated, path)
    if minus:
        if _has_one_operation(cells, layout):
            seconds = parse_floats(cells[duration]) - parse_floats(cells[minus])
            report_groups(cells, seconds, layout.rank, report)
        _check_spacing(cells, layout, report)
        return layout, rows
    if _STATISTIC.search(duration.base) and options.get("unit") != "min":
        report("column of statistics, which hides the variation between steps", duration.text)
    if _BLOCK.search(duration.text):
        report("column that seems to time several steps, read as one", duration.text)
    if "column" not in options and (
        _EPOCH.search(duration.text) or _has_row_per_epoch(cells, layout)
    ):
        report("column that seems to time whole epochs, not steps", duration.text)
    if "column" not in options:
        _report_doubtful_choice(cells, layout, report)
        _report_other_columns(cells, layout, report)
    if weights := find_weights(cells, layout):
        has_counts = all(map(str.isdecimal, cells[weights])) and not SHARE.fullmatch(weights.text)
        if len(header) == 2 and has_counts:
            _check_counts(duration, weights, parse_floats(cells[weights]), path, report)
            return layout, _expand_histogram(list(rows), weights, path)
        if "column" not in options:
            message = f"{path} seems to be a summary, since it has the column {weights.text!r}"
            help = f"give one duration per row; --column {duration.text!r} counts each row once"
            raise make_error(DataError, "E0806", message, help=help)
        report("column of counts or weights, ignored", weights.text)
    return _check_series(cells, layout, rows, path, report) if has_one_unit else (layout, rows)


def _reject_split_duration(cells: Mapping[Column, list[str]], duration: Column, path: str) -> None:
    """Reject a duration that is divided into two units, such as secs and nanos."""
    bases = {c: "" if c.base.lower() in UNITS else c.base for c in cells if c.scale}
    for other in (
        c for c in bases if bases[c] == bases.get(duration) and c.scale != duration.scale
    ):
        coarse, fine = sorted((duration, other), key=lambda c: -(c.scale or 0))
        whole = parse_floats(cells[coarse])
        ratio = (fine.scale or 0) / (coarse.scale or 1)
        rest = parse_floats(cells[fine]) * ratio
        if (whole >= 1).any() and not ((whole % 1 > 0) | (rest >= 1)).any():
            message = (
                f"{coarse.text!r} and {fine.text!r} in {path} seem to be parts of one duration"
            )
            raise make_error(DataError, "E0806", message, help="add them up in one column")


def _find_phase_columns(cells: Mapping[Column, list[str]]) -> list[Column]:
    """Return the columns of durations if they are clearly the phases of a step, else nothing."""
    times = [
        c
        for c, texts in cells.items()
        if (c.scale or parse_label(c.text).role is Role.TIME) and not _is_clock(c, texts)
    ]
    matches = [_PHASE.fullmatch(" ".join(split_words(c.base))) for c in times]
    # Any other column, such as gpu_ms or attention_ms, may contain a phase or be a part of one.
    if not all(m or is_step_time(c.base) for c, m in zip(times, matches, strict=True)):
        return []
    passes = sorted(kind for m in matches if m for kind, text in m.groupdict().items() if text)
    has_passes = passes in (["backward", "forward"], ["compute"])
    is_labelled = has_operation_column(list(cells)) or any("train" in x for x in cells.values())
    # Otherwise the rows may be layers, epochs or batch sizes.
    has_steps = len(times) == len(cells) or any(is_counter(c, x) for c, x in cells.items())
    return times if has_passes and has_steps and not is_labelled else []


def _is_clock(column: Column, texts: Sequence[str]) -> bool:
    values = parse_floats(texts)
    is_rising = is_running_total(list(dict.fromkeys(values.tolist()))) or np.isnan(values).all()
    return bool(_CLOCK.search(column.base) and is_rising)


def _interpret_phases(
    header: Sequence[Column],
    phases: Sequence[Column],
    rows: Iterator[Row],
    path: str,
    options: Mapping[str, str],
    report: Report,
) -> tuple[Layout, Iterator[Row]]:
    """Convert a table with a column per phase to one with a row per phase.

    The total of each row undergoes the checks of any column of step times.
    """
    scales = {c: scale_of(c, options, path) for c in phases}
    width = len(header)

    def add_total(line: int, row: list[str]) -> Row:
        row = [get_cell(row, c) for c in header]
        for c, scale in scales.items():
            time = None if row[c.index] in _MISSING else parse_time(row, c, scale, line, path)
            row[c.index] = "nan" if time is None else str(time)
        if any(row[c.index] == "nan" and by_name(c.base) is Kind.COMPUTE for c in phases):
            row = ["nan" if c in scales else row[c.index] for c in header]  # not a whole step
        times = {c: float(row[c.index]) for c in phases if row[c.index] != "nan"}
        whole = max((x for c, x in times.items() if is_step_time(c.base)), default=0.0)
        total = sum(times.values()) or math.nan
        return line, [*row, str(whole if 2 * whole > (1 - CLOCK_TOLERANCE) * total else total)]

    step = Column(text="the step time", base="duration", scale=1, index=width)
    columns = [*(c for c in header if c not in phases), step]
    layout, steps = interpret(
        columns, starmap(add_total, rows), path, {"column": step.text}, report
    )
    return replace(layout, start=None, operation=parse_column(width + 1, "phase")), (
        (line, [*row[:width], row[c.index], c.base]) for line, row in steps for c in phases
    )


def _check_later_rows(
    cells: Mapping[Column, list[str]], rows: Iterator[Row], report: Report
) -> Iterator[Row]:
    """Pass on the remaining rows, and report censoring or new numbers of workers in any row."""
    labels = {
        c: set(texts)
        for c, texts in cells.items()
        if _CENSORED.fullmatch(c.text) or c.text.lower() in WORKER_COLUMNS
    }
    for line, row in rows:
        for column, seen in labels.items():
            seen.add(get_cell(row, column))
        yield line, row
    for column, seen in labels.items():
        if _flags_censoring(column, seen):
            report(
                CENSORING_IGNORED,
                f"spn fit --censored {column.text} uses it, as does the argument censored of fit(…)",
            )
        elif column.text.lower() in WORKER_COLUMNS and (
            later := seen - set(cells[column]) - _MISSING
        ):
            example = f"{column.text} becomes {min(later)}; give one run per file"
            report("runs of different sizes, all read as the first", example)


def _flags_censoring(column: Column, texts: Iterable[str]) -> bool:
    """Check the cells too, since a column such as timeout may also hold the limit itself."""
    return bool(_CENSORED.fullmatch(column.text)) and any(map(_TRUE.fullmatch, texts))


def _find_unit_of_start(cells: Mapping[Column, list[str]], layout: Layout, path: str) -> Layout:
    """Give start times without a unit the one in which the phases of steps fill the time."""
    start = layout.start
    if not (start and layout.step) or start.scale or _has_one_operation(cells, layout):
        return layout
    own = _select_first_series(cells, replace(layout, operation=None))
    clock = parse_floats(cells[start])[own]
    busy = parse_floats(cells[layout.duration])[own].sum() * layout.scale
    span = np.nansum(np.maximum(np.diff(clock), 0.0))
    # Units differ by a factor of 1,000, so each is plausible within the root of that.
    for scale in (layout.scale, 10**9, 10**6, 10**3, 1):
        if not span or len(clock) <= MIN_GROUP or 1 / 32 < span * scale / busy < 32:
            return replace(layout, start=replace(start, scale=scale))
    message = f"the unit of column {start.text!r} of {path} is unclear"
    raise make_error(DataError, "E0806", message, help=f"name it, as in {start.text}_s")


def _has_row_per_epoch(cells: Mapping[Column, list[str]], layout: Layout) -> bool:
    """Check for a column of epochs that have too few rows for these to be their steps."""
    epochs = next(
        (cells[c] for c in cells if re.fullmatch(r"(?i)\W*epochs?\W*(id|idx|no)?", c.text)), []
    )
    count = len({*filter(str.isdecimal, epochs)})
    return (
        count > 1
        and len(epochs) <= MIN_GROUP * count
        and not (layout.step or parse_label(layout.duration.text).is_per_step)
    )


def _report_doubtful_choice(
    cells: Mapping[Column, list[str]], layout: Layout, report: Report
) -> None:
    """Report a column that was chosen only for its unit, if it may be a rate or one of several."""
    duration = layout.duration
    if is_step_time(duration.text):
        return
    if _PLURAL.search(duration.base) and not re.search(f"(?i){TIME_WORD}", duration.base):
        example = f"{duration.text}; confirm it with --column, or add a column of durations"
        report("column that may be a rate, read as durations", example)
    roles = duration, layout.start, layout.step, layout.rank, layout.bytes, layout.group
    rivals = [
        c.text
        for c, texts in cells.items()
        if not (c in roles or _NOT_A_TIME.search(c.text) or _is_clock(c, texts))
        and len({x for x in parse_floats(texts).tolist() if x > 0}) > 1
        and not (np.diff(parse_floats(texts)) == 1).all()  # an index
        and not c.text.startswith(duration.text)  # its statistics
    ]
    if rivals:
        example = f"{duration.text}, but not {join_names(rivals[:4])}; choose with --column"
        report("only the column that ends in a unit is read", example)


def _report_other_columns(
    cells: Mapping[Column, list[str]], layout: Layout, report: Report
) -> None:
    """Report columns that suggest that the chosen one is not the time of one whole step."""
    for column in (c for c in cells if c not in (layout.duration, layout.start, layout.step)):
        values = parse_floats(cells[column])
        if re.fullmatch(r"(?i)((n|num)[ _]?)?(steps|iters|iterations|batches)", column.text):
            if (values > 1).all() and not parse_label(layout.duration.text).is_per_step:
                report("column with a number of steps, but each row is read as one", column.text)
        elif column is not layout.operation and (
            state := next(filter(_UNFINISHED.fullmatch, cells[column]), None)
        ):
            example = f"{column.text} is {state}; `spn fit --censored` takes a column of 0 and 1"
            report("unfinished rows, read as complete", example)
        elif parse_label(column.text).role is Role.STEP_RATE:
            seconds = parse_floats(cells[layout.duration]) * layout.scale / 1e9
            ratios = (values * seconds)[(values > 0) & (seconds > 0)]
            is_total = _is_clock(layout.duration, cells[layout.duration])
            if len(ratios) and not is_total and abs(np.median(ratios) - 1) > TIMER_TOLERANCE:
                example = f"{column.text} times {layout.duration.text} is {np.median(ratios):.3g}"
                report("step time that disagrees with the rate of steps", example)
        elif parse_label(column.text).role is Role.TIME and re.search(
            "(?i)data|load|wait", column.text
        ):
            report(
                "column of times, not added",
                f"{column.text}; add it if {layout.duration.text} excludes it",
            )


def _select_first_series(cells: Mapping[Column, list[str]], layout: Layout) -> Flags:
    """Return a mask of the rows of the first rank and operation that have a duration."""
    keys = [np.array(cells[c]) for c in (layout.rank, layout.operation) if c]
    has_value = np.isfinite(parse_floats(cells[layout.duration]))
    return np.asarray(
        np.all([has_value, *(key == key[has_value][:1] for key in keys if has_value.any())], axis=0)
    )


def _count_steps_between(cells: Mapping[Column, list[str]], layout: Layout, rows: Flags) -> Floats:
    """Return the steps from the previous of the selected rows, which is NaN for the first."""
    numbers = parse_floats(cells[layout.step])[rows] if layout.step else np.arange(rows.sum())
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
    duration = layout.duration
    values = parse_floats(cells[layout.duration])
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
        return replace(layout, start=None), _take_differences(
            rows, layout, find_usual_gap(gaps.tolist()), path
        )
    other = next((c for c in cells if c is not duration), None)
    roles = layout.step, layout.rank, layout.bytes, layout.operation, layout.start, layout.group
    is_ascending = len(series) > 2 and bool((np.diff(series) > 0).all())
    if other and len(cells) == 2 and is_ascending and other not in roles:
        example = f"{duration.text}; if {other.text} says how often each occurred, name it count"
        report("sorted column, read as durations", example)
    elif is_running_total(series) or is_running_total(series[::-1]):
        example = f"{duration.text}; if it is a running total, name it elapsed and sort it upwards"
        report("sorted column, read as durations", example)
    elif _has_one_operation(cells, layout):
        others = {c: texts for c, texts in cells.items() if not _flags_censoring(c, texts)}
        del others[duration]
        report_groups(others, values, layout.rank, report)
    _check_spacing(cells, layout, report)
    return _interpret_timestamps(cells, layout), rows


def _check_spacing(cells: Mapping[Column, list[str]], layout: Layout, report: Report) -> None:
    """Report rows of one operation that do not follow each other step by step, or in time."""
    selected = _select_first_series(cells, layout)
    gaps = _count_steps_between(cells, layout, selected)
    if len(gaps) <= MIN_GROUP or layout.bytes:
        return
    if not _has_one_operation(cells, layout):
        if column := find_separating_column(cells, layout, cells):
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
        seconds = parse_floats(cells[layout.duration])[selected] * layout.scale / 1e9
        seconds -= clock if layout.minus else 0
        usable = (gaps == 1) & (np.diff(clock, prepend=math.nan) >= 0)
        elapsed = np.diff(clock, prepend=math.nan)[usable].sum()
        # Timestamps may be rounded to seconds, and may mark the start or the end of a step.
        stated = [seconds[usable].sum(), np.roll(seconds, 1)[usable].sum()]
        if not any(math.isclose(s, elapsed, rel_tol=CLOCK_TOLERANCE, abs_tol=1) for s in stated):
            n = usable.sum()
            example = f"{stated[0] / n:.4g} s is logged, but {elapsed / n:.4g} s pass per step"
            report("step time that disagrees with the timestamps", example)


def _read_clock(cells: Mapping[Column, list[str]], layout: Layout) -> Floats:
    """Return the time of each row in seconds, from any column that has it, or else NaN."""
    if layout.start:
        return parse_floats(cells[layout.start]) * (layout.start.scale or layout.scale) / 1e9
    for column, texts in cells.items():
        scale = column.scale or unix_time_scale(texts[0])
        if column is not layout.duration and scale and _CLOCK.search(column.base):
            if is_running_total((values := parse_floats(texts)).tolist()):
                return values * scale / 1e9
        elif re.match(r"\d{4}-\d\d-\d\d[ T]", texts[0]):
            with suppress(ValueError):
                dates = [datetime.fromisoformat(text) for text in texts]
                return np.array([date.replace(tzinfo=UTC).timestamp() for date in dates])
        # The order of day and month is unknown, but differences within a day need neither.
        if (first := _TIME_OF_DAY.search(texts[0])) and (
            first.start() or _CLOCK.search(column.base)
        ):
            matches = map(_TIME_OF_DAY.search, texts)
            parts = [m.groups() if m else ("nan",) * 3 for m in matches]
            return np.array(
                [np.polyval([float(x.replace(",", ".")) for x in p], 60) for p in parts]
            )
    return np.full(len(cells[layout.duration]), math.nan)


def _interpret_timestamps(cells: Mapping[Column, list[str]], layout: Layout) -> Layout:
    """Decide whether a column such as timestamp marks starts or ends, or is too coarse for both."""
    if not layout.start or re.match("(?i)start|begin|from", layout.start.text):
        return layout
    own = _select_first_series(cells, replace(layout, operation=None))
    clock = _read_clock(cells, layout)[own]
    seconds = parse_floats(cells[layout.duration])[own] * layout.scale / 1e9
    if len(clock) <= MIN_GROUP or not np.isfinite(clock).all():
        return layout
    if not (clock % 1).any() and (seconds % 1).any() and np.median(seconds) < 100:
        return replace(layout, start=None)
    pauses = np.diff(clock) - [seconds[:-1], seconds[1:]]  # if they are starts, and if ends
    as_start, as_end = np.median(abs(pauses - np.median(pauses, axis=1, keepdims=True)), axis=1)
    return replace(layout, start_is_end=bool(as_end < as_start))


def _convert_cells(
    rows: Iterator[Row], layout: Layout, units: Column | None, is_stated: bool, path: str
) -> Iterator[Row]:
    """Replace missing durations by NaN, and apply a column of units."""
    column = layout.duration
    for line, row in rows:
        if column.index < len(row) and row[column.index] in _MISSING:
            row[column.index] = "nan"
        elif units:
            scale = parse_unit(get_cell(row, units), f"{path}, line {line}")
            if scale != layout.scale and (is_stated or layout.minus):
                message = f"{path}, line {line}: the unit {get_cell(row, units)} contradicts that of {column.text!r}"
                raise make_error(DataError, "E0806", message, help="give the unit only once")
            value = parse_time(row, column, scale, line, path)
            row[column.index] = "nan" if value is None else str(value / layout.scale)
        yield line, row


def _check_counts(bins: Column, weights: Column, counts: Floats, path: str, report: Report) -> None:
    """Reject or report a histogram whose counts seem to be cumulative, as those of Prometheus."""
    if len(counts) > 1 and counts[0] < counts[-1] and (np.diff(counts) >= 0).all():
        if _CUMULATIVE.search(f"{bins.base} {weights.text}"):
            message = f"the counts in {path} are cumulative"
            help = "give the midpoint of each bin and the number of durations in that bin alone"
            raise make_error(DataError, "E0806", message, help=help)
        report("counts that keep rising, not read as cumulative", weights.text)


def _expand_histogram(rows: Sequence[Row], weights: Column, path: str) -> Iterator[Row]:
    counts = [parse_integer(get_cell(row, weights)) for _, row in rows]
    if min(counts) < 0 or sum(counts) > MAX_HISTOGRAM_SIZE:
        message = (
            f"the counts in {path} must be integers with a sum of at most {MAX_HISTOGRAM_SIZE:,}"
        )
        raise make_error(DataError, "E0807", message, help="divide them by a common factor")
    # The order of the bins must not be mistaken for a trend or a warm-up.
    order = np.random.default_rng(0).permutation(np.repeat(np.arange(len(rows)), counts))
    return (rows[i] for i in order.tolist())


def _take_differences(rows: Iterator[Row], layout: Layout, gap: float, path: str) -> Iterator[Row]:
    """Convert each rank's running total to the time per step. The total may start again.

    Rows much closer than the usual `gap` of steps are skipped, since they would count too much.
    """
    previous: dict[str, tuple[Decimal, int]] = {}
    waiting: defaultdict[str, dict[int, Row]] = defaultdict(dict)
    positions: defaultdict[str, Iterator[int]] = defaultdict(count)
    for line, row in rows:
        clock = parse_time(row, layout.duration, 1, line, path)
        rank = get_cell(row, layout.rank)
        number = parse_integer(get_cell(row, layout.step)) if layout.step else next(positions[rank])
        if clock is None:
            continue
        before, earlier = previous.setdefault(rank, (clock, number))
        if 0 <= number - earlier < gap / 2:  # A step may also have several rows.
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


def report_groups(
    cells: Mapping[Column, list[str]], values: Floats, rank: Column | None, report: Report
) -> None:
    """Report a column, such as a batch size, that splits the durations into distinct groups."""
    for column in (c for c in cells if c.scale is None):
        labels = np.array(cells[column])[values > 0]
        quartiles = {
            str(label): np.quantile(values[values > 0][labels == label], [0.25, 0.5, 0.75])
            for label, size in zip(*np.unique(labels, return_counts=True), strict=True)
            if size >= MIN_GROUP
        }
        order = sorted(quartiles, key=lambda label: quartiles[label][1])
        if order and quartiles[order[-1]][0] > GROUP_RATIO * quartiles[order[0]][2]:
            ratio = quartiles[order[-1]][1] / quartiles[order[0]][1]
            report(
                "ranks that differ"
                if column is rank
                else "column whose groups differ but are pooled",
                f"{column.text} {order[-1]} takes {ratio:.3g} times as long as {order[0]}",
            )
