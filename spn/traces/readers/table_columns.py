"""Columns of a table of durations: their names, units and cells."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping, Sequence
from dataclasses import field
from decimal import Decimal, InvalidOperation

import numpy as np

from spn.core.arrays import Floats
from spn.core.errors import DataError, SpnError, closest_match, make_error
from spn.core.immutable import immutable
from spn.traces.errors import make_meaning_error
from spn.traces.files import Options
from spn.traces.labels import MULTIPLE_OF_UNIT, UNITS, separate_unit
from spn.traces.readers.csv_rows import OPERATION_COLUMNS, THOUSANDS, is_number

_UNIT = re.compile(
    r"^(?:(?P<base>.*?)(?:[\s_.-]+|\s*(?=[\[(]))|)[\[(]?(?P<unit>[a-zµμ]+)[\])]?$", re.IGNORECASE
)
_PER_STEP = re.compile(r"(?i)(?:/|[ _]per[ _])(?:step|it|iter|iteration|batch)(?=[\])]?$)")
TIME_WORD = r"(?:time|dur|latency|elapsed)"
RATE = re.compile(
    r"(?i)(?:/ ?|(?:\b|_)per[ _.-]?)(?:[mu]?s|secs?|seconds?|min|minute|h|hour)(?![a-z])|"
    rf"^(?!.*{TIME_WORD})(?:.*[\W_])?(?:throughput|goodput|bandwidth|[ft]ps|(?:rate|speed|"
    r"samples|examples|images|imgs?|tok(?:ens)?|words|frames|items|steps|its?|iters|iterations|"
    r"batches|updates|req(?:uests)?|ops|[gt]?flops?|[kmgt]?(?:i?b|bits?|bytes))[ _.-]s(?:ec)?)$"
)
# Unless it is in brackets, "min" may be a minimum and "h" a height.
_DOUBTFUL_UNIT = re.compile(rf"(?i)^(?!start|end)(?:(?:.*[\s_.-])?min|(?!.*{TIME_WORD}).*h)$")
_IN_SECONDS = ("Wall time", "_runtime")  # as TensorBoard and Weights & Biases export them
MAX_TIME_NS = 2.0**62  # nanoseconds


@immutable(kw_only=True)
class Column:
    """A column header. ``base`` omits the unit; ``scale`` is nanoseconds per unit, if any."""

    text: str
    base: str
    scale: int | None = field(compare=False)
    index: int


Cells = Mapping[Column, list[str]]  # the texts of each column, in the examined rows


@immutable(kw_only=True)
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
    position: dict[str, Column] = field(default_factory=dict)  # of a rank, by axis
    source: str = ""  # the columns that are read, for display
    workers: int = 1  # of the run that the table describes
    rates: dict[str, list[float]] = field(default_factory=dict)  # see find_work_rates


def has_operation_column(header: Sequence[Column]) -> bool:
    """Check whether the table has a column of operation names."""
    return any(c.text.lower() in OPERATION_COLUMNS for c in header)


def scale_of(column: Column, options: Options, path: str) -> int:
    """Return nanoseconds per unit, from the ``unit`` option or the column name.

    Raises DataError (E0806) if neither gives a unit, or if they disagree.
    """
    if RATE.search(separate_unit(column.text)):
        message = f"column {column.text!r} of {path} is a rate, not a duration"
        help = "add a column such as duration_s, with the work per step divided by the rate"
        raise make_meaning_error(message, help=help)
    scale = parse_unit(options["unit"], path) if "unit" in options else column.scale
    if column.scale not in (None, scale):
        message = f"the unit {options['unit']} contradicts the column {column.text!r} of {path}"
        raise make_meaning_error(message, help="omit the unit, or rename the column")
    if scale is None:
        raise make_meaning_error(
            f"column {column.text!r} of {path} names no unit",
            help='give its unit, as in --unit s or --unit ms, or unit = "ms" in fit(…); or name the '
            "column like duration_ms",
        )
    return scale


def nanoseconds(row: Sequence[str], column: Column, scale: int, line: int, path: str) -> int:
    """Parse a finite, non-negative duration, or raise DataError (E0807)."""
    duration = parse_time(row, column, scale, line, path)
    if duration is None or duration < 0:
        problem = (
            f"{path}, line {line}: {get_cell(row, column)!r} in column {column.text} is not a valid "
            "duration"
        )
        raise make_error(
            DataError, "E0807", problem, help="durations must be finite and non-negative"
        )
    return round(duration)


def parse_column(index: int, text: str) -> Column:
    """Split a heading into its name and unit."""
    if text in _IN_SECONDS:
        return Column(text=text, base=text, scale=UNITS["s"], index=index)
    match = _UNIT.match(separate_unit(_PER_STEP.sub("", text)))
    is_time = not (
        RATE.search(separate_unit(text))
        or _DOUBTFUL_UNIT.match(text)
        or MULTIPLE_OF_UNIT.search(text)
    )
    scale = UNITS.get(match["unit"].lower()) if match and is_time else None
    base = (match["base"] or "").strip() if match and scale else text
    return Column(text=text, base=base or text, scale=scale, index=index)


def parse_floats(cells: Sequence[str]) -> Floats:
    """Parse cells as numbers, with NaN for any other text."""
    return np.array([float(cell) if is_number(cell) else math.nan for cell in cells])


def unix_time_scale(text: str) -> int | None:
    """Return the nanoseconds per unit of a recent Unix time in s, ms, us or ns, else None."""
    match = re.fullmatch(r"(1\d{9}(?:\d{3}){0,3})(?:\.\d*)?", text)
    return 10 ** (19 - len(match[1])) if match else None


def find_column(header: Sequence[Column], name: str, path: str) -> Column:
    """Return the column of a name, with or without its unit, or raise DataError (E0806)."""
    matches = [c for c in header if c.text == name] or [c for c in header if c.base == name]
    if len(matches) == 1:
        return matches[0]
    column_names = [c.text for c in header]
    suggestion = closest_match(name, column_names)
    advice = ""
    if matches:
        advice = "rename one; "
    elif suggestion:
        advice = f"did you mean {suggestion}? "
    raise make_meaning_error(
        f"{path} has {'more than one' if matches else 'no'} column {name!r}",
        help=f"{advice}columns: {', '.join(column_names)}",
    )


def parse_unit(name: str, path: str) -> int:
    """Return the nanoseconds per unit, or raise DataError (E0806)."""
    if name.lower() not in UNITS:
        raise make_meaning_error(
            f"{name!r} is not a unit of time (for {path})",
            help="ns, us, ms, s, min or h",
        )
    return UNITS[name.lower()]


def parse_header(names: Sequence[str]) -> list[Column]:
    """Parse column headings into names and units."""
    return [parse_column(i, name) for i, name in enumerate(names)]


def parse_time(
    row: Sequence[str], column: Column, scale: int, line: int, path: str
) -> Decimal | None:
    """Parse a cell as nanoseconds, or return None if it is not finite.

    Decimal arithmetic is needed because doubles cannot resolve nanoseconds in Unix timestamps.
    """
    text = get_cell(row, column)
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


def get_cell(row: Sequence[str], column: Column | None) -> str:
    """Return the text of a cell, or "" if the row or the table lacks the column."""
    return row[column.index] if column is not None and column.index < len(row) else ""


def parse_integer(text: str) -> int:
    """Parse a non-negative integer, or return -1."""
    if not is_number(text):
        return -1
    value = float(text)
    return int(value) if math.isfinite(value) and 0 <= value < MAX_TIME_NS else -1
