"""Conversion of the cells that a table's meaning selects to durations."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from spn.core.arrays import Floats, Ints
from spn.core.errors import DataError, make_error
from spn.core.formatting import duration, list_first
from spn.core.grouping import group_pairs
from spn.traces.errors import advise_option, make_meaning_error
from spn.traces.labels import CELL_UNITS, UNITS
from spn.traces.records import NO_TIME
from spn.traces.statistics import TIMER_TOLERANCE, differentiate_total
from spn.traces.tables.cells import Series, parse_durations, parse_floats
from spn.traces.tables.columns import Column, find_scale
from spn.traces.tables.dates import DAY, derive_from_dates, read_offset
from spn.traces.tables.footer import MAX_FOOTER, MAX_PHASES, make_end_error, states_end
from spn.traces.tables.meaning import Meaning, Reading
from spn.traces.tables.notation import Content
from spn.traces.tables.roles import Roles, Sample
from spn.traces.tables.sheet import Sheet

Loaded = Mapping[Column, Series]

# These limits are judgements.
_DOWNTIME_RATIO = 10  # between the time per step in an interval, and the usual one
_MAX_RESUMPTIONS = 2
_SERIAL_DAYS = (30_000, 60_000)  # the years 1982 to 2064, as a spreadsheet stores them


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
    if not (roles.step and roles.operation) and _ends_with_total(sheet, durations):
        sheet.report("sum of the other rows, left out", f"line {series[0].lines[-1]}")
        return Times(rows[:-1], durations[:-1])
    if roles.start is None or len(series) > 1:
        return Times(rows, durations)
    return Times(
        rows, durations, parse_durations(loaded[roles.start], roles.start.scale or scales[0])
    )


def _ends_with_total(sheet: Sheet, durations: Ints) -> bool:
    """Detect a total by its value, since its label may be missing or in any language.

    Raises DataError (E0807) if further rows follow it.
    """
    first = max(len(durations) - MAX_FOOTER, MAX_PHASES)  # Fewer rows can add up by chance.
    above = durations[:first].sum(where=durations[:first] > 0, dtype=float)
    values = durations[first:].clip(min=0).sum(axis=1, dtype=float)
    is_total = (values > 0) & np.isclose(values, above + values.cumsum() - values, rtol=1e-3)
    if states_end(sheet) or not is_total.any():
        return False
    if (row := first + int(is_total.argmax())) < len(durations) - 1:
        problem = f"a row follows the sum of all others in line {sheet.lines[row]}"
        raise make_end_error(sheet, row + 1, problem, row - 1)
    return True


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
    if not scale and _SERIAL_DAYS[0] < sample.read_numbers(column)[0] < _SERIAL_DAYS[1]:
        help = f"give {advise_option('unit', 'd')} if these are a spreadsheet's dates, which count days"
        raise make_meaning_error(f"column {column.text!r} of {sheet.path} names no unit", help=help)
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
    if sample.sheet.chosen is not sample.sheet.data:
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
    if steps is not None and not roles.rank:
        _check_restarts(sample, steps, times)
        _leave_out_downtime(sample.sheet, times)
    rows = np.flatnonzero(times > 0)
    return Times(rows, np.rint(times[rows, None]).astype(np.int64))


def _check_restarts(sample: Sample, steps: Floats, times: Floats) -> None:
    """Report where the step numbers fall back, or raise DataError (E0806) if the runs differ."""
    sheet = sample.sheet
    starts = np.flatnonzero(np.diff(steps) < 0) + 1
    if not len(starts) or sample.find_named("epoch") or "rows" in sheet.options:
        return
    parts = zip(np.split(sheet.lines, starts), np.split(times / 1e9, starts), strict=True)
    runs = {f"{own[0]}:{own[-1]}": float(np.nanmedian(t)) for own, t in parts if (t > 0).any()}
    if runs and max(runs.values()) > (1 + TIMER_TOLERANCE) * min(runs.values()):
        choices = [f"--rows {rows} ({duration(time)} per step)" for rows, time in runs.items()]
        raise make_meaning_error(
            f"{sheet.path} holds several runs that differ: the steps restart in line {sheet.lines[starts[0]]}",
            help=f"select one: {list_first(choices, 5)}; --rows {sheet.lines[0]}: pools them",
        )
    sheet.report("restart, after which the steps take as long", f"line {sheet.lines[starts[0]]}")


def _leave_out_downtime(sheet: Sheet, times: Floats) -> None:
    """Clear an interval or two in which a job seems to have stopped. Delays that recur are kept."""
    rows = np.flatnonzero(times > 0)[1:]  # The first may be a warm-up.
    if len(rows) > _MAX_RESUMPTIONS:
        pauses = rows[times[rows] > _DOWNTIME_RATIO * np.median(times[rows])]
        for row in pauses if len(pauses) <= _MAX_RESUMPTIONS else ():
            sheet.report("long pause, as before a restart, left out", f"line {sheet.lines[row]}")
            times[row] = np.nan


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
