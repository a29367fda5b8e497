"""Conversion of the cells that a table's meaning selects to durations."""

import math
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from spn.core.arrays import Ints
from spn.core.errors import DataError, make_error
from spn.core.grouping import group_pairs
from spn.traces.errors import advise_option, make_meaning_error
from spn.traces.labels import CELL_UNITS, UNITS
from spn.traces.records import NO_TIME
from spn.traces.statistics import differentiate_total
from spn.traces.tables.cells import Series, parse_durations, parse_floats
from spn.traces.tables.columns import Column, find_scale
from spn.traces.tables.dates import DAY, derive_from_dates, read_offset
from spn.traces.tables.meaning import Meaning, Reading
from spn.traces.tables.notation import Content
from spn.traces.tables.roles import Roles, Sample

Loaded = Mapping[Column, Series]

_MIN_SUMMED = 8  # Fewer rows can add up to the last by chance.


class Arrivals(NamedTuple):
    """Sorted points in time with their lines. ``offset`` gives local times, if the hours are known."""

    instants: Ints
    lines: Ints
    offset: int | None


class Times(NamedTuple):
    """Durations in nanoseconds, with ``NO_TIME`` where they are unknown.

    ``durations`` has the shape (n, phases), and ``rows`` the row of the table for each of the n.
    ``ages`` has the time from each start without an end to the last timestamp, if there are any.
    """

    rows: Ints
    durations: Ints
    starts: Ints | None = None
    arrivals: Arrivals | None = None
    ages: Ints | None = None

    def list_rows(self) -> Ints:
        """Return the row of each duration."""
        phases = self.durations.shape[1]
        return self.rows if phases == 1 else np.repeat(self.rows, phases)


def read_times(sample: Sample, meaning: Meaning, roles: Roles, loaded: Loaded) -> Times:
    """Return the durations of a table. Raise DataError for invalid or ambiguous cells."""
    series = [loaded[column] for column in meaning.columns]
    if meaning.reading is Reading.ARRIVALS:
        return _read_arrivals(sample, series)
    rows = np.arange(len(series[0].texts))
    if meaning.reading is Reading.TOTAL:
        return _read_total(sample, series[0], roles, loaded)
    if meaning.reading is Reading.DIFFERENCE:
        durations, starts, ages = _read_differences(sample, series)
        # Only numbers and numbered steps form a timeline. Dates may be years apart.
        is_timeline = roles.step or sample.contents[meaning.columns[1]] is Content.NUMBER
        return Times(rows, durations[:, None], starts if is_timeline else None, ages=ages)
    sheet = sample.sheet
    scales = [find_scale(column, sheet.options, sheet.path) for column in meaning.columns]
    _check_units(sample, meaning.columns[0], roles.start, scales[0])
    if roles.unit and scales == [None] and set(sample.texts[roles.unit]) <= CELL_UNITS.keys():
        cells = zip(series[0].texts, loaded[roles.unit].texts, strict=True)
        series = [replace(series[0], texts=[text and f"{text} {unit}" for text, unit in cells])]
    durations = np.column_stack(list(map(parse_durations, series, scales, strict=True)))
    if _ends_with_total(durations) and not roles.operation:
        sheet.report("sum of the other rows, left out", f"line {series[0].lines[-1]}")
        return Times(rows[:-1], durations[:-1])
    if roles.start is None or len(series) > 1:
        return Times(rows, durations)
    return Times(
        rows, durations, parse_durations(loaded[roles.start], roles.start.scale or scales[0])
    )


def _ends_with_total(durations: Ints) -> bool:
    """Detect a total by its value, since its label may be missing or in any language."""
    last, others = (
        rows.sum(where=rows > 0, dtype=float) for rows in (durations[-1:], durations[:-1])
    )
    return len(durations) > _MIN_SUMMED and last > 0 and math.isclose(last, others, rel_tol=1e-3)


def _check_units(sample: Sample, column: Column, start: Column | None, scale: int | None) -> None:
    """Reject start times, or a column of units, that may not have the unit of the durations."""
    path = sample.sheet.path
    if start and not start.scale and (column.scale or not scale):
        message = f"the unit of column {start.text!r} of {path} is unclear"
        raise make_meaning_error(message, help=f"name it, as in {start.text}_s")
    for other, texts in sample.texts.items():
        if scale and "unit" in other.text.lower() and set(map(UNITS.get, texts)) - {None, scale}:
            message = f"column {other.text!r} of {path} contradicts the unit of the durations"
            raise make_meaning_error(message, help="convert all rows to one unit")


def _read_clock(sample: Sample, series: Series) -> Ints:
    """Parse points in time other than dates."""
    column = series.column
    sheet = sample.sheet
    scale = sample.find_unix_scale(column) or find_scale(column, sheet.options, sheet.path)
    if sample.contents[column] is Content.CLOCK and sample.has_timestamps(column):
        scale = scale or UNITS["h"]
    return parse_durations(series, scale)


def _subtract(ends: Ints, starts: Ints) -> Ints:
    return np.where((ends == NO_TIME) | (starts == NO_TIME), NO_TIME, ends - starts)


def _read_instants(sample: Sample, series: Sequence[Series]) -> Sequence[Ints]:
    """Parse a column of ends and one of starts."""
    end, start = (s.column for s in series)
    contents = {sample.contents[end], sample.contents[start]}
    if Content.DATE not in contents:
        return [_read_clock(sample, s) for s in series]
    if contents <= {Content.DATE, Content.TEXT}:
        return derive_from_dates(series, _subtract)
    message = f"only one of {end.text!r} and {start.text!r} in {sample.sheet.path} has dates"
    raise make_meaning_error(message, help="subtract two columns of the same kind")


def _read_differences(sample: Sample, series: Sequence[Series]) -> tuple[Ints, Ints, Ints | None]:
    """Return the durations, the starts and the ages."""
    end, start = (s.column for s in series)
    contents = {sample.contents[end], sample.contents[start]}
    ends, starts = _read_instants(sample, series)
    durations = _subtract(ends, starts)
    known = durations != NO_TIME
    are_times_of_day = contents == {Content.CLOCK} and max(ends.max(), starts.max()) <= DAY
    # Night shifts all end before they start, but their columns are in order.
    is_reversed = 2 * (known & (durations < 0)).sum() > known.sum()
    if is_reversed and not (are_times_of_day and start.index < end.index):
        message = f"{end.text} is before {start.text} in most rows of {sample.sheet.path}"
        help = f"give {advise_option('column', f'{start.text} - {end.text}')}"
        raise make_meaning_error(message, help=help)
    if are_times_of_day:  # A few minutes too early is a mistake, rather than nearly a day.
        durations[known & (durations < -UNITS["h"])] += DAY
    is_open = (ends == NO_TIME) & (starts != NO_TIME)
    if not is_open.any():
        return durations, starts, None
    last = max(ends.max(), starts.max())
    if sample.sheet.chosen is not None:
        with suppress(DataError):  # The rows that are left out need not be valid.
            last = max(last, np.max(_read_instants(sample, [s.restore_rows() for s in series])))
    return durations, starts, np.where(is_open, last - starts, NO_TIME)


def _read_total(sample: Sample, series: Series, roles: Roles, loaded: Loaded) -> Times:
    """Convert each rank's running total to the time per step."""
    if sample.contents[series.column] is Content.DATE:
        (clock,) = derive_from_dates([series], np.diff)
    else:
        clock = _read_clock(sample, series)
    known = clock != NO_TIME
    totals = np.where(known, clock - clock[known.argmax()], np.nan)
    steps = parse_floats(loaded[roles.step].texts) if roles.step else None
    ranks = loaded[roles.rank].texts if roles.rank else [""] * len(totals)
    times = np.full(len(totals), np.nan)
    for own in group_pairs(zip(ranks, range(len(ranks)), strict=True)).values():
        numbers = np.arange(len(own), dtype=float) if steps is None else steps[own]
        times[own] = differentiate_total(totals[own], numbers)
    rows = np.flatnonzero(times > 0)
    return Times(rows, np.rint(times[rows, None]).astype(np.int64))


def _list_gaps(times: Ints) -> Ints:
    return np.diff(np.sort(times[times != NO_TIME]))


def _read_arrivals(sample: Sample, series: Sequence[Series]) -> Times:
    first = series[0]
    content = sample.contents[first.column]
    offset = 0
    if content is Content.DATE:
        (times,) = derive_from_dates(series, _list_gaps)
        offset = read_offset(first)
    elif len(series) == 2:
        pairs = zip(series[1].texts, first.texts, strict=True)
        joined = replace(
            first, texts=[f"{day} {time}" if day and time else "" for day, time in pairs]
        )
        (times,) = derive_from_dates([joined], _list_gaps)
    else:
        times = _read_clock(sample, first)
    rows = np.flatnonzero(times != NO_TIME)
    for row in np.flatnonzero(times == NO_TIME).tolist():
        sample.sheet.report("row without a time, left out", f"line {first.lines[row]}")
    if content is Content.CLOCK and len(series) == 1:
        _require_one_day(first, times, rows)
    instants, lines = times, np.asarray(first.lines)
    if len(rows) < len(times) or (times[1:] < times[:-1]).any():
        rows = rows[np.argsort(times[rows], kind="stable")]
        instants, lines = times[rows], lines[rows]
    has_hours = content is not Content.NUMBER or sample.find_unix_scale(first.column)
    arrivals = Arrivals(instants, lines, offset if has_hours else None)
    return Times(rows[1:], np.diff(arrivals.instants)[:, None], None, arrivals)


def _require_one_day(series: Series, times: Ints, rows: Ints) -> None:
    """Refuse times of day that are out of order, since pooling days would multiply the rate."""
    changes = np.sign(np.diff(times[rows]))
    if (changes > 0).any() and (changes < 0).any():
        row = rows[1 + np.argmax(changes == -np.sign(changes.sum() + 0.5))]
        where = f"{series.sheet.path}, line {series.lines[row]}"
        message = f"{where}: {series.texts[row]} is out of order, so it may be of another day"
        help = "add a column with the dates, or sort the rows if they are all of one day"
        raise make_error(DataError, "E0806", message, help=help)
