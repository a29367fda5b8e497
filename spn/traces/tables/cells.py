"""Conversion of the cells of one column to numbers or durations.

A single cell can be ambiguous, as 1,500 and 3:59 are. The rest of its column usually settles that.
"""

import math
import re
import unicodedata
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from decimal import Decimal

import numpy as np
from numpy.typing import NDArray

from spn.core.arrays import Floats, Ints
from spn.core.errors import DataError, SpnError, make_error
from spn.core.formatting import shorten
from spn.core.immutable import immutable
from spn.traces.errors import advise_option, make_meaning_error
from spn.traces.labels import CELL_UNITS, UNITS
from spn.traces.records import NO_TIME
from spn.traces.tables.columns import MAX_TIME_NS, Column, make_unit_error
from spn.traces.tables.notation import (
    AMOUNT,
    CLOCK,
    LOWER_BOUND,
    MISSING,
    NUMBER,
    SPACES,
    Content,
    classify,
    is_number,
)
from spn.traces.tables.sheet import Sheet
from spn.traces.tables.texts import Texts, read_digits

MAX_ROUNDING = 0.01  # relative change of a duration that is reported
MAX_PRECISE_NS = 2.0**45  # smaller doubles resolve 0.01 ns
_AMBIGUOUS = re.compile(r"[1-9]\d{0,2}[.,]\d{3}")
_GROUPS = str.maketrans("−", "-", SPACES)
_RANGE = re.compile(r"[\[(]?[\d.]+ ?\w* ?(-|–|to|,) ?\d")
_CUT_SHORT = re.compile(r"(?i)timed?[ _-]?out|\d ?\w*\+$")
_WORKING_TIME = re.compile(r"\d[wd] \d+[dhm]\b")  # as Jira and GitLab write it
_LONGEST_SHIFT = 12  # hours
_ISO_PART = re.compile(r"([\d.,]+)([WDHMS])")
_MARKS = {"point": ".", "comma": ","}
# The forms of the numbers whose digits fit into 64 bits, by their decimal mark
_PLAIN = {m: re.compile(rf"0{{1,19}}|(?=.{{3,20}}$)0+[{m}]0+") for m in ".,"}
_PLAIN[""] = re.compile(r"0{1,19}")
_OTHER_MARK = {".": ",", ",": "."}


@immutable()
class Series:
    """The cells of one column, with their line numbers."""

    sheet: Sheet
    column: Column
    texts: Sequence[str]
    lines: Sequence[int] | Ints

    def restore_rows(self) -> Series:
        """Return the column with the rows that ``where`` has left out."""
        sheet = replace(self.sheet, chosen=self.sheet.data)
        return Series(sheet, self.column, sheet.read_column(self.column.index), sheet.lines)

    def make_error(self, row: int, problem: str, help: str, code: str = "E0807") -> SpnError:
        """Build the error for one cell."""
        where = f"{self.sheet.path}, line {self.lines[row]}"
        cell = f"{shorten(self.texts[row], 60)!r} in column {self.column.text}"
        return make_error(DataError, code, f"{where}: {cell} {problem}", help=help)


def parse_floats(texts: Sequence[str], mark: str = "") -> Floats:
    """Parse numbers, with NaN for any other text. `mark` is the decimal mark, if it is known."""
    if not isinstance(texts, Texts):
        return _parse_each_float(texts, mark)
    values = np.full(len(texts), math.nan)
    for rows, digits, decimals in _read_plain_numbers(texts, mark):
        # The quotient of two exact doubles is rounded correctly.
        values[rows] = np.where(digits < 2**53, digits / 10.0**decimals, math.nan)
    others = np.isnan(values)
    values[others] = _parse_each_float(list(texts[others]), mark)
    return values


def _read_plain_numbers(texts: Texts, mark: str) -> Iterator[tuple[Ints, NDArray[np.uint64], int]]:
    """Yield the rows of each form such as 000.00, their digits as integers, and the decimals."""
    for form, rows, cells in texts.group_by_form(_PLAIN[mark].fullmatch):
        positions = [i for i, character in enumerate(form) if character == "0"]
        yield rows, read_digits(cells, positions, np.uint64), len(form.lstrip("0")[1:])


def _parse_each_float(texts: Sequence[str], mark: str) -> Floats:
    if mark != ",":
        try:
            return np.fromiter(map(float, texts), float, len(texts))
        except ValueError:
            mark = mark or _find_stated_mark(texts) or "."
    plain = (_simplify(text, mark) for text in texts)
    return np.array([float(text) if is_number(text) else math.nan for text in plain])


def parse_integers(texts: Sequence[str]) -> Ints:
    """Parse non-negative integers, with -1 for any other text."""
    values = parse_floats(texts)
    return np.where((values >= 0) & (values < MAX_TIME_NS), values, -1).astype(np.int64)


def _simplify(text: str, mark: str) -> str:
    """Write a number in Python's notation, and leave any other text."""
    if text.isdigit() or not NUMBER.fullmatch(text):
        return text
    mark = _find_own_mark(text) or mark
    return text.translate(_GROUPS).replace(_OTHER_MARK[mark], "").replace(",", ".")


def _find_own_mark(number: str) -> str:
    """Return the decimal mark that a number shows by itself, or ""."""
    last = max(number.rfind("."), number.rfind(","))
    if last < 0 or _AMBIGUOUS.fullmatch(number.lstrip("+-−")):
        return ""
    return _OTHER_MARK[number[last]] if number.count(number[last]) > 1 else number[last]


def _list_numbers(texts: Iterable[str]) -> Iterable[str]:
    """Yield the numbers with a point or a comma, in cells of numbers or of amounts."""
    for text in texts:
        if "." in text or "," in text:
            if NUMBER.fullmatch(text):
                yield text.lstrip("+-−")
            else:
                yield from (number for number, _ in AMOUNT.findall(text) if not number.isdigit())


def _find_stated_mark(texts: Iterable[str]) -> str:
    return next(filter(None, map(_find_own_mark, _list_numbers(texts))), "")


def find_mark(series: Series) -> str:
    """Return the decimal mark of a column, or raise DataError (E0807) if it is ambiguous."""
    sheet = series.sheet
    if mark := _MARKS.get(sheet.options.get("decimal", "")):
        return mark
    joined = "\n".join(Texts.of(series.texts).forms[0])
    # With a fixed number of decimals, 998 would not stand beside 1,057.
    has_hundreds = re.search(r"\n\d{3}\n", f"\n{joined}\n") is not None
    expects_points = sheet.is_typed or not (has_hundreds or sheet.separator == ";")
    has_groups = re.search(r"\.\d{3}\.", joined)  # as in 1.234.567
    if "," not in joined and ("." not in joined or (expects_points and not has_groups)):
        return "."
    if mark := _find_stated_mark(series.texts):
        return mark
    row = next((i for i, text in enumerate(series.texts) if any(_list_numbers([text]))), None)
    if row is None:
        return "."
    number = next(iter(_list_numbers([series.texts[row]])))
    if has_hundreds if "," in number else expects_points:
        return "."
    others = {_find_stated_mark(cells) for cells in zip(*sheet.sample, strict=True)} - {""}
    if len(others) == 1:
        return others.pop()
    decimal = number.replace(",", ".")
    problem = f"is ambiguous: it may mean {decimal}0 or {decimal.replace('.', '')}"
    help = f"write one of those, or give {advise_option('decimal', 'point', 'comma')}"
    raise series.make_error(row, problem, help if sheet.takes_options else "write one of those")


def parse_numbers(series: Series) -> Floats:
    """Parse a column of numbers, with NaN for missing cells. Raise DataError for other text."""
    values = parse_floats(series.texts, find_mark(series))
    for row in np.flatnonzero(np.isnan(values)).tolist():
        if series.texts[row] not in MISSING:
            raise series.make_error(row, "is not a number", "write it like 1234.5")
    return values


def parse_durations(series: Series, scale: int | None) -> Ints:
    """Parse a column as nanoseconds, with ``NO_TIME`` for cells that are missing or not finite.

    `scale` is the nanoseconds per unit, for cells that state none. Raises DataError if a unit is
    unknown (E0806) or a cell is no duration (E0807).
    """
    texts = Texts.of(series.texts)
    series = replace(series, texts=texts)
    mark = find_mark(series)
    units = _find_units(series)
    scale = {CELL_UNITS[name]: units[name] for name in "dw"}.get(scale or 0, scale)
    result = np.full(len(texts), NO_TIME)
    for rows, digits, decimals in _read_plain_numbers(texts, mark):
        factor, remainder = divmod(scale or 0, 10**decimals)
        if factor and not remainder and int(digits.max()) * factor < MAX_TIME_NS:
            result[rows] = digits.astype(np.int64) * factor
    rows = np.flatnonzero(result == NO_TIME)
    with np.errstate(over="ignore", invalid="ignore"):
        exact = parse_floats(texts[rows], mark) * (scale or math.nan)
        times = np.rint(exact)
        # Doubles resolve neither near-ties nor the nanoseconds of a Unix time.
        is_plain = (np.abs(exact) < MAX_PRECISE_NS) & (
            np.abs(times - exact) < np.minimum(0.49, MAX_ROUNDING * np.abs(exact))
        )
    is_plain |= exact == 0
    result[rows[is_plain]] = times[is_plain]
    rows = rows[~is_plain]
    reader = _DurationReader(series, scale, mark, units)
    result[rows] = list(map(reader.read, rows.tolist(), texts[rows], strict=True))
    return result


def _find_units(series: Series) -> Mapping[str, int]:
    """Return the units. A day has 24 hours, unless the option ``day`` or a cell suggests fewer."""
    sheet = series.sheet
    if "day" in sheet.options:
        match = re.fullmatch(r"(\d+(?:\.\d+)?) ?h", sheet.options["day"])
        day = round(float(match[1]) * UNITS["h"]) if match else 0
        if not 0 < day <= CELL_UNITS["d"]:
            raise make_meaning_error(f"day must be such as 8h or 24h, got {sheet.options['day']!r}")
        lengths = {CELL_UNITS["d"]: day, CELL_UNITS["w"]: day * (5 if day < CELL_UNITS["d"] else 7)}
        return {name: lengths.get(length, length) for name, length in CELL_UNITS.items()}
    forms, codes = Texts.of(series.texts).forms
    if doubtful := [code for code, form in enumerate(forms) if _WORKING_TIME.search(form)]:
        hours = re.findall(r"\dd (\d+)h", "\n".join(series.restore_rows().texts))
        if max(map(int, hours), default=0) < _LONGEST_SHIFT:
            help = f"give {advise_option('day', '8h', '24h')}"
            help = help if sheet.takes_options else "write it in hours"
            row = int(np.argmax(codes == doubtful[0]))
            raise series.make_error(row, "may count working days or calendar days", help, "E0806")
    return CELL_UNITS


@dataclass
class _DurationReader:
    """Reader of single cells, in decimal arithmetic."""

    series: Series
    scale: int | None
    mark: str
    units: Mapping[str, int]
    known: dict[str, int] = field(default_factory=lambda: dict.fromkeys(MISSING, NO_TIME))
    first_field: int = 0  # nanoseconds of the 3 in 3:59, once that is needed

    def read(self, row: int, text: str) -> int:
        if text in self.known:
            return self.known[text]
        exact = self._parse(row, unicodedata.normalize("NFKC", text))  # as of full-width digits
        if not exact.is_finite():
            return NO_TIME
        if abs(exact) >= MAX_TIME_NS:
            help = "check its unit; the limit is 146 years"
            raise self.series.make_error(row, "is too long for a duration", help)
        time = round(exact)
        if abs(time - exact) > MAX_ROUNDING * abs(float(exact)):
            example = f"{float(exact):.3g} ns in line {self.series.lines[row]}"
            self.series.sheet.report("rounded to an integer number of nanoseconds", example)
            return time or int(exact > 0)
        if len(self.known) < 100_000:  # Whole seconds and minutes recur.
            self.known[text] = time
        return time

    def _parse(self, row: int, text: str) -> Decimal:
        plain = text if self.mark == "." and is_number(text) else _simplify(text, self.mark)
        if is_number(plain):
            if not math.isfinite(value := float(plain)) or not value:
                return Decimal(value)
            if self.scale is None:
                raise make_unit_error(self.series.column, self.series.sheet.path)
            return Decimal(plain) * self.scale
        if clock := CLOCK.fullmatch(text):
            is_short = not (clock["third"] or clock["days"] or clock["half"])
            return read_clock(clock, self._find_first_field(row) if is_short else UNITS["h"])
        if classify(text) is Content.DURATION:
            is_iso = text.lstrip("-")[0] in "pP"
            parts = _ISO_PART.findall(text.upper()) if is_iso else AMOUNT.findall(text)
            numbers = [_simplify(number, "." if is_iso else self.mark) for number, _ in parts]
            if all(map(is_number, numbers)):
                units = (self.units[unit.lower()] for _, unit in parts)
                total = sum(Decimal(n) * unit for n, unit in zip(numbers, units, strict=True))
                return Decimal(-total if text[0] == "-" else total)
        help = "write a number, or a duration such as 594 ms or 00:03:59, or leave the cell empty"
        if LOWER_BOUND.fullmatch(text) or _CUT_SHORT.search(text):
            # Without the longest durations, the rest would give too short a fit.
            help = (
                "if it was cut short, write how long it had lasted, and mark such rows with "
                f"{advise_option('censored', 'COLUMN=VALUE')}"
            )
        elif text.startswith("="):
            help = "the formula has no value: open the file in a spreadsheet program, and save it"
        elif _RANGE.match(text):
            help = "for a histogram, write the middle of each bin"
        raise self.series.make_error(row, "is not a duration", help)

    def _find_first_field(self, row: int) -> int:
        """Return whether 3:59 begins with hours or with minutes."""
        if not self.first_field:
            # As Slurm does, a writer leaves out the hours only if they are 0.
            shows_seconds = any(t.count(":") > 1 or "." in t for t in self.series.texts if ":" in t)
            if not (self.scale or shows_seconds):
                help = (
                    f"give {advise_option('unit', 'min')} for minutes and seconds, or "
                    f"{advise_option('unit', 'h')} for hours and minutes"
                )
                raise self.series.make_error(row, "may be m:ss or h:mm", help, "E0806")
            self.first_field = UNITS["h" if (self.scale or 0) >= UNITS["h"] else "min"]
        return self.first_field


def read_clock(clock: re.Match[str], first_field: int = UNITS["h"]) -> Decimal:
    """Convert a match of ``CLOCK`` to nanoseconds, given those of its first field."""
    first = int(clock["first"])
    if clock["half"]:
        first = first % 12 + 12 * (clock["half"] in "pP")
    time = Decimal(int(clock["days"] or 0) * CELL_UNITS["d"] + first * first_field)
    last_field = first_field // 60
    time += int(clock["second"]) * last_field
    if clock["third"]:
        last_field //= 60
        time += int(clock["third"]) * last_field
    if clock["fraction"]:
        time += Decimal(f".{clock['fraction'][1:]}") * last_field
    return -time if clock["sign"] else time
