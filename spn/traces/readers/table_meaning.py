"""Conversion of the rows of a table to one duration each."""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import chain, islice

import numpy as np

from spn.core.arrays import Floats
from spn.core.grouping import group_pairs
from spn.core.shell import quote
from spn.traces.errors import make_meaning_error
from spn.traces.files import Options
from spn.traces.labels import UNITS, parse_label
from spn.traces.readers.csv_rows import Report, Row
from spn.traces.readers.table_columns import (
    Cells,
    Column,
    Layout,
    get_cell,
    parse_column,
    parse_floats,
    parse_time,
    scale_of,
)
from spn.traces.readers.table_roles import (
    GROUP_RATIO,
    MIN_GROUP,
    WEIGHT,
    count_workers,
    find_durations,
    find_roles,
    find_work_rates,
    is_clock,
    select_first_rank,
)
from spn.traces.readers.timestamps import check_timestamps, read_timestamp
from spn.traces.records import CENSORING_IGNORED, POOLED_GROUPS
from spn.traces.statistics import differentiate_total, is_running_total

_CENSORED = re.compile(
    r"(?i)(is|was|right)?[ _-]?(censor\w*|timed?[ _]?out|killed|preempted|truncated|aborted)"
)
_SUMMARY = re.compile(r"(?i)\d[ _]?(steps|iters)|(?<![a-z])(epoch|mean|avg|median)(?![a-z])")
_TRUE = re.compile(r"(?i)1(\.0*)?(e[+-]?0+)?|t|true|y|yes")
_MISSING = frozenset({"", "NA", "N/A", "#N/A", "[N/A]", "null", "NULL", "None"})
EXAMINED_ROWS = 20_000


def interpret(
    header: Sequence[Column],
    rows: Iterator[Row],
    path: str,
    options: Options,
    report: Report,
) -> tuple[Layout, Iterator[Row]]:
    """Identify the columns of a table from its first rows, and give each row one duration.

    Raises DataError (E0806) if the table can be read in several ways.
    """
    sample = list(islice(rows, EXAMINED_ROWS))
    cells = {c: [get_cell(row, c) for _, row in sample] for c in header}
    durations, minus = find_durations(cells, path, options)
    scales = {c: scale_of(c, options, path) for c in durations}
    duration = durations[0]
    layout = find_roles(cells, duration, minus, scales[duration])
    source = f"{duration.text} - {minus.text}" if minus else " + ".join(c.text for c in durations)
    rates = find_work_rates({column.text: texts for column, texts in cells.items()})
    layout = replace(layout, workers=count_workers(cells, report), source=source, rates=rates)
    _check_units(cells, layout, path)
    rows = _mark_missing(chain(sample, rows), durations)
    if not (minus or layout.bytes) and is_clock(duration, cells):
        if layout.operation and len(set(cells[layout.operation])) > 1:
            message = f"column {duration.text!r} of {path} keeps rising, like a running total"
            raise make_meaning_error(message, help="give each operation's own duration")
        example = f"{duration.text}; rows that are several steps apart give their mean"
        report("time that keeps rising, read as a running total", example)
        return replace(layout, start=None), iter(sorted(_take_differences(rows, layout)))
    seconds = np.sum([parse_floats(cells[c]) * scales[c] / 1e9 for c in durations], axis=0)
    if minus:
        seconds -= parse_floats(cells[minus]) * layout.scale / 1e9
    if doubt := _check_rows(cells, layout, seconds, report):
        if "column" not in options:
            message = f"a row of {path} may not be one duration: {doubt}"
            help = (
                f"give one duration per row, or confirm that with --column {quote(duration.text)}"
            )
            raise make_meaning_error(message, help=help)
        report("each row is read as one duration", doubt)
    if len(durations) == 1:
        return layout, rows
    layout = replace(
        layout,
        duration=parse_column(len(header), "duration"),
        operation=parse_column(len(header) + 1, "phase"),
        scale=1,
        start=None,
    )
    return layout, _split_phases(rows, header, scales, path)


def _check_units(cells: Cells, layout: Layout, path: str) -> None:
    """Reject start times, or a column of units, that may not have the unit of the durations."""
    if layout.start and layout.duration.scale and not layout.start.scale:
        message = f"the unit of column {layout.start.text!r} of {path} is unclear"
        raise make_meaning_error(message, help=f"name it, as in {layout.start.text}_s")
    for column, texts in cells.items():
        if "unit" in column.text.lower() and set(map(UNITS.get, texts)) - {None, layout.scale}:
            message = f"column {column.text!r} of {path} contradicts the unit of the durations"
            raise make_meaning_error(message, help="convert all rows to one unit")


def _check_rows(cells: Cells, layout: Layout, seconds: Floats, report: Report) -> str:
    """Report unequal or censored rows. Return why a row may stand for several steps, or ""."""
    if _SUMMARY.search(layout.duration.text):
        return f"the name {layout.duration.text!r} suggests a summary"
    labels = {c: texts for c, texts in cells.items() if c != layout.duration}
    is_per_step = parse_label(layout.duration.text).is_per_step
    has_events = layout.start or layout.bytes or layout.step
    for column, texts in cells.items():
        if (
            column in labels
            and _CENSORED.fullmatch(column.text)
            and any(map(_TRUE.fullmatch, texts))
        ):
            report(
                CENSORING_IGNORED,
                f"spn fit --censored {quote(column.text)} uses it, as does the argument censored of fit(…)",
            )
            del labels[column]
        counts_epochs = column.text.lower() == "epoch" and len(set(texts)) == len(texts)
        if not has_events and (
            WEIGHT.fullmatch(column.text) or (counts_epochs and not is_per_step)
        ):
            return f"the column {column.text!r} suggests a summary"
    if (
        len(seconds) < 2
        or layout.bytes
        or (layout.operation and len(set(cells[layout.operation])) > 1)
    ):
        return ""
    report_groups(labels, seconds, layout.rank, report)
    own = np.isfinite(seconds) & select_first_rank(cells)
    if is_running_total(seconds[own].tolist()):
        report("sorted column, read as durations", "if it is a running total, name it elapsed")
    if not layout.step or own.sum() <= MIN_GROUP:
        return ""
    gaps = np.diff(parse_floats(cells[layout.step])[own], prepend=math.nan)
    is_confirmed = check_timestamps(seconds[own], gaps, _read_clock(cells)[own], report)
    if 3 * (gaps == 0).sum() > len(gaps):
        report("several rows per step", "name them in a column op or rank")
    elif (gap := np.median(gaps[1:])) > 1:
        spacing = f"rows are {gap:g} steps apart"
        if not (is_confirmed or is_per_step):
            return spacing
        report("step time logged only every few steps", spacing)
    return ""


def _read_clock(cells: Cells) -> Floats:
    """Return the time of each row in seconds, from any column that has it, or else NaN."""
    for column, texts in cells.items():
        if column.scale and is_clock(column, cells):
            return parse_floats(texts) * column.scale / 1e9
        if re.search("(?i)time|date|clock", column.text) and read_timestamp(texts[0]) >= 0:
            return np.array([read_timestamp(text) for text in texts])
    return np.full(len(texts), math.nan)


def _mark_missing(rows: Iterator[Row], columns: Sequence[Column]) -> Iterator[Row]:
    for line, row in rows:
        for column in columns:
            if column.index < len(row) and row[column.index] in _MISSING:
                row[column.index] = "nan"
        yield line, row


def _split_phases(
    rows: Iterator[Row], header: Sequence[Column], scales: Mapping[Column, int], path: str
) -> Iterator[Row]:
    """Repeat each row for each column of a phase, with its nanoseconds and its name appended."""
    for line, row in rows:
        cells = [get_cell(row, column) for column in header]
        for column, scale in scales.items():
            time = parse_time(row, column, scale, line, path)
            yield line, [*cells, "nan" if time is None else str(time), column.base]


def _take_differences(rows: Iterator[Row], layout: Layout) -> Iterator[Row]:
    """Convert each rank's running total to the time per step."""
    ranks = group_pairs((get_cell(row, layout.rank), (line, row)) for line, row in rows)
    for own in ranks.values():
        totals = parse_floats([get_cell(row, layout.duration) for _, row in own])
        steps = np.arange(len(own), dtype=float)
        if layout.step:
            steps = parse_floats([get_cell(row, layout.step) for _, row in own])
        for (line, row), time in zip(own, differentiate_total(totals, steps), strict=True):
            if time > 0:
                row[layout.duration.index] = str(time)
                yield line, row


def report_groups(cells: Cells, values: Floats, rank: Column | None, report: Report) -> None:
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
                "ranks that differ" if column is rank else POOLED_GROUPS,
                f"{column.text} {order[-1]} takes {ratio:.3g} times as long as {order[0]}",
                column=column.text,
            )
