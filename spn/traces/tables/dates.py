"""Conversion of columns of dates and times to nanoseconds since 1970.

Cells that differ only in their digits have the same form, and are converted together.
"""

import re
from collections.abc import Callable, Sequence
from dataclasses import replace

import numpy as np

from spn.core.arrays import Flags, Ints
from spn.traces.errors import advise_option
from spn.traces.labels import CELL_UNITS, UNITS
from spn.traces.records import NO_TIME
from spn.traces.tables.cells import Series
from spn.traces.tables.notation import MISSING, MONTHS, Content, classify, split_timestamp
from spn.traces.tables.texts import Bytes, Texts, read_digits

DAY = CELL_UNITS["d"]
_MEANINGS = {"dmy": "day/month/year", "mdy": "month/day/year", "ymd": "year/month/day"}
_FIRST_YEAR, _LAST_YEAR = 1824, 2115  # whose differences fit into 64 bits
_FIRST_DAYS = np.arange("1824-01", "2116-02", dtype="M8[M]").astype("M8[D]").astype(np.int32)
_YEARS = np.r_[2000:2069, 1969:2000, 100:10_000].astype(np.int32)  # by their digits, as in POSIX
_NO_CLOCK = -2 * DAY


class _Dates:
    """The fields of a column's cells, before the order of day, month and year is known."""

    def __init__(self, series: Series) -> None:
        self.series = series
        texts = Texts.of(series.texts)
        self.numbers = np.zeros((3, len(texts)), np.int32)
        self.is_open = np.zeros(len(texts), bool)  # The other numbers are in the order ymd.
        self.clocks = np.full(len(texts), _NO_CLOCK)  # nanoseconds since midnight, less the offset
        self.offset = 0  # of one of the cells
        self.zones: dict[str, int] = {}  # the first row in each; offsets count as UTC
        self.orders = set(_MEANINGS)
        forms, codes = texts.forms
        self.is_present = np.array([form not in MISSING for form in forms], bool).take(codes)
        for form, rows, cells in texts.group_by_form(_is_date):
            # With a blank for each byte, the positions in the form are those in the cells.
            self._read_form(re.sub("[^ -~]", lambda c: " " * len(c[0].encode()), form), rows, cells)

    def _read_form(self, form: str, rows: Ints, cells: Bytes) -> None:
        def read(span: tuple[int, int]) -> Ints:
            return read_digits(cells, range(*span), np.int32)

        day, time = split_timestamp(form)
        rest = form.replace(time[0], " " * len(time[0])) if time else form
        spans = [number.span() for number in re.finditer("(?<!0)0000|00?", rest)]
        widths = [end - start for start, end in spans]
        # The year 0001 must not pass for one of two digits.
        numbers = [read(span).clip(100 * (span[1] - span[0] == 4)) for span in spans]
        if name := re.search(MONTHS, day.lower()):
            numbers = [numbers[1], np.full(len(rows), MONTHS.index(name[0]) // 4 + 1), numbers[0]]
        elif widths[0] < 4:
            self.is_open[rows] = True
            self.orders -= {"mdy" * ("." in day), "ymd" * (widths[2] == 4)}  # Points follow days.
        for own, values in zip(self.numbers, numbers, strict=True):
            own[rows] = values
        clocks, zone = np.zeros(len(rows), np.int64), ""
        if time:
            hours, minutes, seconds, ahead, more = (read(time.span(k)) for k in "hmsHM")
            is_valid = (hours <= 24) & (ahead < 24) & (minutes < 60) & (seconds < 60) & (more < 60)
            if time["half"]:
                hours = hours % 12 + 12 * (time["half"] in "pP")
            offsets = (3600 * ahead + 60 * more) * (-1 if time["sign"] == "-" else 1)
            clocks = (3600 * hours + 60 * minutes + seconds - offsets) * np.int64(UNITS["s"])
            clocks += read(time.span("fraction")) * 10 ** (9 - len(time["fraction"] or ""))
            clocks[~is_valid] = _NO_CLOCK
            self.offset = int(offsets[0]) * UNITS["s"]
            zone = "UTC" if time["sign"] or time["zone"] in ("Z", "GMT") else time["zone"] or ""
        self.clocks[rows] = clocks
        self.zones[zone] = min(self.zones.get(zone, rows[0]), rows[0])

    def read(self, order: str) -> tuple[Ints, dict[str, Flags]]:
        """Return the times, and the rows that have each problem."""
        stated, month, day = self.numbers
        if self.is_open.any():
            ordered = self.numbers[[order.index(field) for field in "ymd"]]
            stated, month, day = np.where(self.is_open, ordered, self.numbers)
        year = _YEARS.take(stated)
        position = np.clip(12 * (year - _FIRST_YEAR) + month - 1, 0, len(_FIRST_DAYS) - 2)
        days = _FIRST_DAYS.take(position) + day - 1
        is_date = (month > 0) & (month <= 12) & (day > 0) & (days < _FIRST_DAYS[1:].take(position))
        how = f" in the order {_MEANINGS[order]}" if self.is_open.any() else ""
        problems = {
            f"is not a date{how}": self.is_present & ~(is_date & (self.clocks != _NO_CLOCK)),
            f"is not between the years {_FIRST_YEAR} and {_LAST_YEAR}": (year < _FIRST_YEAR)
            | (year > _LAST_YEAR),
            # Windows takes these years to be in the 20th century, and POSIX in the 21st.
            "has a two-digit year that may be of either century": (stated >= 50) & (stated < 69),
        }
        return np.where(self.is_present, days * np.int64(DAY) + self.clocks, NO_TIME), problems


def _is_date(form: str) -> bool:
    return classify(form) is Content.DATE and not re.search(r"[^\D0]", form)  # only ASCII digits


def derive_from_dates(columns: Sequence[Series], derive: Callable[..., Ints]) -> list[Ints]:
    """Parse columns of dates, with ``NO_TIME`` for missing cells.

    A date such as 03/04/2026 has two readings. Raises DataError (E0806) if the other dates allow
    both, and `derive`, which takes one array per column, gives different results for them.
    """
    sheet, parsed = columns[0].sheet, list(map(_Dates, columns))
    orders = [sheet.options["dates"]] if "dates" in sheet.options else _list_orders(parsed)
    if len(orders) > 1 and sheet.chosen is not None:
        # Every selection of rows must be read in the same order.
        whole = _list_orders([_Dates(series.restore_rows()) for series in columns])
        orders = [order for order in orders if order in whole] or orders
    first, *others = ([_require_dates(dates, order) for dates in parsed] for order in orders)
    if not all(np.array_equal(derive(*first), derive(*other)) for other in others):
        dates = next(dates for dates in parsed if dates.is_open.any())
        problem = f"may be {' or '.join(_MEANINGS[order] for order in orders)}"
        help = f"give {advise_option('dates', *orders)}"
        raise dates.series.make_error(int(dates.is_open.argmax()), problem, help, "E0806")
    zones = [(zone, d.series, row) for d in parsed for zone, row in d.zones.items()]
    for zone, series, row in zones:
        if zone != zones[0][0]:
            problem = f"is in another time zone than {zones[0][1].texts[zones[0][2]]!r}"
            help = "export all times in one zone, or with offsets such as +01:00"
            raise series.make_error(row, problem, help)
    return first


def _list_orders(parsed: Sequence[_Dates]) -> list[str]:
    """Return the orders of day, month and year that fit all dates, or else the closest."""
    first, _, third = np.hstack([dates.numbers[:, dates.is_open] for dates in parsed])
    if not len(first):
        return ["ymd"]
    orders = [order for order in _MEANINGS if all(order in dates.orders for dates in parsed)]
    faults = {o: sum(next(iter(d.read(o)[1].values())).sum() for d in parsed) for o in orders}
    fitting = [order for order in orders if faults[order] == min(faults.values())]
    # With points, the day nearly always comes first. It also changes more often than the year.
    is_day_first = "mdy" not in orders and len(np.unique(first)) > len(np.unique(third))
    return ["dmy"] if is_day_first and "dmy" in fitting else fitting


def _require_dates(dates: _Dates, order: str) -> Ints:
    times, problems = dates.read(order)
    for problem, rows in problems.items():
        if rows.any():
            help = "write it like 2026-03-13 23:31:51, or leave the cell empty"
            raise dates.series.make_error(int(rows.argmax()), problem, help)
    return times


def read_offset(series: Series) -> int:
    """Return the nanoseconds by which the first stated local time is ahead of UTC."""
    text = next((text for text in series.texts if text not in MISSING), "")
    return _Dates(replace(series, texts=[text])).offset
