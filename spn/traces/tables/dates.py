"""Conversion of columns of dates and times to nanoseconds since 1970."""

import re
from collections.abc import Callable, Sequence
from datetime import UTC, date, datetime, timedelta
from functools import lru_cache

import numpy as np
lazy from dateutil.parser import parse

from spn.core.arrays import Ints
from spn.traces.errors import advise_option
from spn.traces.labels import CELL_UNITS, UNITS
from spn.traces.records import NO_TIME
from spn.traces.tables.cells import Series, read_clock
from spn.traces.tables.columns import MAX_TIME_NS
from spn.traces.tables.notation import (
    CLOCK,
    MISSING,
    NUMERIC_DATE,
    Content,
    classify,
    split_timestamp,
)
from spn.traces.tables.texts import Texts, read_digits

DAY = CELL_UNITS["d"]
_EPOCH = datetime(1970, 1, 1)
_EPOCH_IN_UTC = _EPOCH.replace(tzinfo=UTC)
_MICROSECOND = timedelta(microseconds=1)
_MEANINGS = {"dmy": "day/month/year", "mdy": "month/day/year", "ymd": "year/month/day"}
_OFFSET = re.compile(r"([+-])(\d\d?):?(\d\d)?")
_UTC_NAMES = ("Z", "UTC", "GMT")
_ISO_FORM = re.compile(
    r"(?P<local>0000-00-00(?:[ T]00:00(?::00(?:[.,]0{1,6})?)?)?)"
    r"(?:(?<=[.,]0{6})0{1,3})?(?P<zone>(?<=.{16})(?:Z|[+-]00:?00))?"
)
_MAX_CLOCKS = 1 << 17  # more than the seconds of a day


def derive_from_dates(columns: Sequence[Series], derive: Callable[..., Ints]) -> list[Ints]:
    """Parse columns of dates, with ``NO_TIME`` for missing cells.

    A date such as 03/04/2026 has two readings. Raises DataError (E0806) if the other dates allow
    both, and `derive`, which takes one array per column, gives different results for them.
    """
    orders, example = _list_orders(columns)
    if len(orders) > 1 and columns[0].sheet.chosen is not None:
        # Every selection of rows must be read in the same order.
        whole, _ = _list_orders([series.restore_rows() for series in columns])
        orders = [order for order in orders if order in whole] or orders
    readings = []
    for order in orders:
        reader = _DateReader(order)
        readings.append([reader.read(series) for series in columns])
    if example and not all(np.array_equal(derive(*r), derive(*readings[0])) for r in readings[1:]):
        series, row = example
        problem = f"may be {' or '.join(_MEANINGS[order] for order in orders)}"
        raise series.make_error(row, problem, f"give {advise_option('dates', *orders)}", "E0806")
    return readings[0]


def _list_orders(columns: Sequence[Series]) -> tuple[list[str], tuple[Series, int] | None]:
    """Return the orders of day, month and year that fit all dates, and a cell that needs one."""
    if order := columns[0].sheet.options.get("dates"):
        return [order], None
    dates: dict[tuple[str, ...], tuple[Series, int]] = {}
    known = set()
    for series in columns:
        texts = Texts.of(series.texts)
        forms, codes = texts.forms
        rows = np.flatnonzero(np.array([form[:5] != "0000-" for form in forms], dtype=bool)[codes])
        for row, text in zip(rows.tolist(), texts[rows], strict=True):
            if text.partition(" ")[0] not in known:
                match = NUMERIC_DATE.search(text)
                if match and len(match[1]) < 4:
                    dates.setdefault(match.groups(), (series, row))
                    known.add(match[0])
    if not dates:
        return ["ymd"], None
    first, marks, second, third = (set(fields) for fields in zip(*dates, strict=True))
    possible = {
        "dmy": max(map(int, second)) <= 12,
        "mdy": max(map(int, first)) <= 12 and marks != {"."},  # Points follow the day.
        # A year of two digits changes less often than the day.
        "ymd": max(map(len, third)) <= 2
        and max(map(int, second)) <= 12
        and len(first) < len(third),
    }
    return [order for order in possible if possible[order]] or ["dmy"], next(iter(dates.values()))


def read_offset(series: Series) -> int:
    """Return the nanoseconds by which the first stated local time is ahead of UTC."""
    text = next((text for text in series.texts if text not in MISSING), "")
    _, time = split_timestamp(text)
    return _parse_offset(time["offset"]) if time and time["offset"] else 0


def _parse_offset(text: str) -> int:
    match = _OFFSET.match(text)
    assert match
    return (60 * int(match[2]) + int(match[3] or 0)) * UNITS["min"] * (-1 if match[1] == "-" else 1)


class _DateReader:
    """Reader of dates whose time zones must be comparable."""

    def __init__(self, order: str) -> None:
        self.order = order
        self.zones: dict[str, str] = {}  # the first cell in each; offsets count as UTC
        # A day and a time of day recur much more often than the two together.
        self.days: dict[str, int] = {}
        self.clocks: dict[str, tuple[int, str]] = {}

    def read(self, series: Series) -> Ints:
        if (plain := self._read_iso(Texts.of(series.texts))) is not None:
            return plain
        times = []
        for row, text in enumerate(series.texts):
            if text in MISSING:
                times.append(NO_TIME)
                continue
            try:
                time, zone = self._parse(text)
            except ValueError, OverflowError:
                help = "write it like 2026-03-13 23:31:51, or leave the cell empty"
                is_numeric = NUMERIC_DATE.match(text) and not text[:4].isdigit()
                order = f" in the order {_MEANINGS[self.order]}" if is_numeric else ""
                raise series.make_error(row, f"is not a date{order}", help) from None
            if abs(time) >= MAX_TIME_NS:
                help = "leave the cell empty if the time is unknown"
                raise series.make_error(row, "is not between the years 1824 and 2115", help)
            if zone not in self.zones:
                self.zones[zone] = text
                if len(self.zones) > 1:
                    problem = f"is in another time zone than {next(iter(self.zones.values()))!r}"
                    help = "export all times in one zone, or with offsets such as +01:00"
                    raise series.make_error(row, problem, help)
            times.append(time)
        return np.array(times, dtype=np.int64)

    def _read_iso(self, texts: Texts) -> Ints | None:
        """Convert a whole column at once, if it has only valid, comparable times in ISO 8601."""
        forms, _ = texts.forms
        if not all(_ISO_FORM.fullmatch(form) or form in MISSING - {"#DIV/0!"} for form in forms):
            return None
        times = np.full(len(texts), NO_TIME)
        zones = dict(self.zones)
        for form, rows, cells in texts.group_by_form(_ISO_FORM):
            zones.setdefault("UTC" if form["zone"] else "", texts[rows[0]])
            if "," in form[0]:
                cells[:, form[0].index(",")] = ord(".")
            local = cells[:, : form.end("local")].view(f"S{form.end('local')}")[:, 0]
            try:
                microseconds = local.astype("datetime64[us]").view(np.int64)
            except ValueError:
                return None
            if len(zones) > 1 or np.abs(microseconds).max() >= (MAX_TIME_NS - DAY) / 1000:
                return None
            times[rows] = microseconds * 1000
            if form["zone"] not in (None, "Z"):
                sign = form.start("zone")
                hours, minutes = (read_digits(cells, (i, i + 1)) for i in (sign + 1, -2))
                if hours.max() >= 24 or minutes.max() >= 60:
                    return None
                offsets = (60 * hours + minutes).astype(np.int64) * UNITS["min"]
                times[rows] += offsets if form[0][sign] == "-" else -offsets
        self.zones = zones
        return times

    def _parse(self, text: str) -> tuple[int, str]:
        day, _, clock = text.partition(" ")
        if day in self.days and (known := self.clocks.get(clock)):
            return self.days[day] + known[0], known[1]
        try:
            moment = datetime.fromisoformat(text)
        except ValueError:
            time, zone = self._parse_freely(text)
            if len(self.clocks) < _MAX_CLOCKS and NUMERIC_DATE.fullmatch(day):
                self.days[day] = _parse_day(day, self.order)
                self.clocks[clock] = time - self.days[day], zone
            return time, zone
        epoch, zone = (_EPOCH_IN_UTC, "UTC") if moment.tzinfo else (_EPOCH, "")
        return (moment - epoch) // _MICROSECOND * 1000, zone

    def _parse_freely(self, text: str) -> tuple[int, str]:
        day, time = split_timestamp(text)
        start = _parse_day(day, self.order)
        if time is None:
            return start, ""
        start += _parse_time_of_day(time["clock"])
        if time["offset"]:
            return start - _parse_offset(time["offset"]), "UTC"
        return start, "UTC" if time["zone"] in _UTC_NAMES else time["zone"] or ""


@lru_cache(maxsize=_MAX_CLOCKS)
def _parse_time_of_day(text: str) -> int:
    clock = CLOCK.fullmatch(text)
    if clock is None or int(clock["first"]) > 24:
        raise ValueError(text)
    return round(read_clock(clock))


@lru_cache(maxsize=1 << 14)
def _parse_day(text: str, order: str) -> int:
    if match := NUMERIC_DATE.fullmatch(text):
        keys = "ymd" if len(match[1]) == 4 else order
        fields = dict(zip(keys, map(int, match.group(1, 3, 4)), strict=True))
        year = fields["y"]
        if year < 100:
            year += 1900 if year >= 69 else 2000  # as POSIX says
        day = date(year, fields["m"], fields["d"])
    elif classify(text) is Content.DATE:
        day = parse(text, dayfirst=True).date()
    else:
        raise ValueError(text)
    return (day - _EPOCH.date()).days * DAY
