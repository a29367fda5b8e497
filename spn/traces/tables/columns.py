"""The headings of a table: their names and units."""

import re
from collections.abc import Sequence
from dataclasses import field, replace

from spn.core.errors import SpnError, closest_match
from spn.core.immutable import immutable
from spn.traces.errors import advise_option, make_meaning_error
from spn.traces.files import Options
from spn.traces.labels import (
    CELL_UNITS,
    MULTIPLE_OF_UNIT,
    UNITS,
    find_worker_counts,
    rank_counter,
    separate_unit,
)

MAX_TIME_NS = 2.0**62  # nanoseconds
# In order of preference. The last three are those of TensorBoard and MLflow.
OPERATION_COLUMNS = (
    *("op", "operation", "name", "event", "optype", "comm_type", "phase"),
    *("tag", "metric", "key"),
)
RANK_COLUMNS = (
    *("rank", "global_rank", "worker", "worker_id", "node", "local_rank", "gpu_id", "rank_id"),
)
GROUP_COLUMNS = ("group_size", "comm_group_size")
_BARE = ("duration", "dur", "time", "latency", "elapsed", "elapsed_time", "step_time", "step")
START = re.compile(r"(?i)^((start|begin)([ _]?(ts|time))?|from|ts)$")
END = re.compile(r"(?i)^((end|stop|finish)([ _]?(ts|time))?|until)$")

_UNIT = re.compile(
    r"^(?:(?P<base>.*?)(?:[\s_.,:/-]+|\s*(?=[\[(]))|)[\[(]?(?:in )?(?P<unit>[a-zµμ]+)\.?[\])]?$",
    re.IGNORECASE,
)
_PER_STEP = re.compile(r"(?i)(?:/|[ _]per[ _])(?:step|it|iter|iteration|batch)(?=[\])]?$)")
# As in "Hours to repair".
_LEADING_UNIT = re.compile(r"(?i)((?:milli)?seconds|minutes|hours|days|weeks|years)[ _][a-z]")
_CLOCK_FORMAT = re.compile(r"(?i)[\s_]*[\[(]?(?:(?P<hours>h+:mm(:ss)?)|m+(in)?:s+(ec)?)[\])]?$")
TIME_WORD = r"(?:time|dur|latency|elapsed)"
RATE = re.compile(
    rf"(?i)^(?!.*{TIME_WORD} ?/).*(?:/ ?|(?:\b|_)per[ _.-]?)"
    r"(?:[mu]?s|secs?|seconds?|min|minute|h|hr|hour|d|day|week|year)(?![a-z])|"
    rf"^(?!.*{TIME_WORD})(?:.*[\W_])?(?:throughput|goodput|bandwidth|[ft]ps|(?:rate|speed|"
    r"samples|examples|images|imgs?|tok(?:ens)?|words|frames|items|steps|its?|iters|iterations|"
    r"batches|updates|req(?:uests)?|ops|[gt]?flops?|[kmgt]?(?:i?b|bits?|bytes))[ _.-]s(?:ec)?)$"
)
# Outside brackets, "min" may be a minimum, "h" a height and "d" a dimension.
_DOUBTFUL_UNIT = re.compile(
    rf"(?i)^(?!start|end)(?:(?:.*[\s_.-])?min|(?!.*{TIME_WORD})(?:.*[\s_.-])?[hd])$"
)
# These name metres, watts, a coordinate, or a part of a date such as the hour of the day.
_NO_UNIT = re.compile(r"(?i)[mwy]|(second|minute|hour|day|week|year)")
_STATISTIC = re.compile(r"(?i)(?<![a-z])(max|mean|avg|median|w)(?![a-z])")
_IN_SECONDS = ("Wall time", "_runtime")  # as TensorBoard and Weights & Biases export them


@immutable(kw_only=True)
class Column:
    """A heading. ``base`` omits the unit, and ``scale`` is the nanoseconds per unit, if any.

    ``likely_scale`` is that of a unit with another meaning, as in ``service_min``. It applies to a
    column that is known to hold durations, unless the user gives another unit.
    """

    text: str
    base: str
    scale: int | None = field(compare=False)
    index: int
    likely_scale: int | None = field(default=None, compare=False)


def parse_column(index: int, text: str) -> Column:
    """Split a heading into its name and unit."""
    column = Column(text=text, base=text, scale=None, index=index)
    if text in _IN_SECONDS:
        return replace(column, scale=UNITS["s"])
    if clock := _CLOCK_FORMAT.search(text):
        scale = UNITS["h" if clock["hours"] else "min"]
        return replace(column, base=text[: clock.start()] or text, likely_scale=scale)
    if RATE.search(separate_unit(text)) or MULTIPLE_OF_UNIT.search(text):
        return column
    match = _UNIT.match(separate_unit(_PER_STEP.sub("", text)))
    unit = match["unit"].lower() if match else ""
    if not match or unit not in CELL_UNITS or (unit not in UNITS and _NO_UNIT.fullmatch(unit)):
        leading = _LEADING_UNIT.match(text)
        return replace(column, scale=CELL_UNITS[leading[1].lower()]) if leading else column
    base = re.sub(r"(?i)[ _]in$", "", (match["base"] or "").strip())
    if _DOUBTFUL_UNIT.match(text):
        return replace(column, likely_scale=CELL_UNITS[unit] if base else None)
    return replace(column, base=base or text, scale=CELL_UNITS[unit])


def parse_header(titles: Sequence[str]) -> list[Column]:
    """Parse headings into names and units. Without any, the table is one column of times."""
    if not titles:
        return [Column(text="time", base="duration", scale=None, index=0)]
    header = [parse_column(i, title) for i, title in enumerate(titles)]
    # Beside a maximum, "min" is a minimum. Nobody times the steps of a training job in minutes.
    if any(_STATISTIC.search(title) or rank_counter(title) for title in titles):
        return [replace(c, likely_scale=None) if c.base == c.text else c for c in header]
    return header


def is_known_column(name: str) -> bool:
    """Check whether a heading has a meaning for any reader of tables."""
    column = parse_column(0, name)
    names = (*OPERATION_COLUMNS, *RANK_COLUMNS, *GROUP_COLUMNS, *_BARE)
    return bool(
        column.scale
        or column.likely_scale
        or column.base.lower().strip("_") in names
        or START.match(column.base)
        or find_worker_counts([name], has_loader=False)
    )


def has_operation_column(header: Sequence[Column]) -> bool:
    """Check whether the table has a column of operation names."""
    return any(c.text.lower() in OPERATION_COLUMNS for c in header)


def match_columns(header: Sequence[Column], name: str) -> list[Column]:
    """Return the columns of a name, with or without the unit, and else in any case or spacing."""

    def simplify(text: str) -> str:
        return re.sub(r"[\s_()\[\]]+", " ", text).strip().casefold()

    return (
        [c for c in header if c.text == name]
        or [c for c in header if c.base == name]
        or [c for c in header if simplify(c.text) == simplify(name)]
        or [c for c in header if simplify(c.base) == simplify(name)]
    )


def find_column(header: Sequence[Column], name: str, path: str) -> Column:
    """Return the column of a name, or raise DataError (E0806)."""
    matches = match_columns(header, name)
    if len(matches) == 1:
        return matches[0]
    titles = [c.text for c in header]
    advice = ""
    if matches:
        advice = "rename one; "
    elif suggestion := closest_match(name, titles):
        advice = f"did you mean {suggestion}? "
    raise make_meaning_error(
        f"{path} has {'more than one' if matches else 'no'} column {name!r}",
        help=f"{advice}columns: {', '.join(titles)}",
    )


def parse_unit(name: str, path: str) -> int:
    """Return the nanoseconds per unit, or raise DataError (E0806)."""
    if name.lower() not in CELL_UNITS:
        raise make_meaning_error(
            f"{name!r} is not a unit of time (for {path})", help="ns, us, ms, s, min, h or d"
        )
    return CELL_UNITS[name.lower()]


def find_scale(column: Column, options: Options, path: str) -> int | None:
    """Return the nanoseconds per unit, from the option ``unit`` or the heading, if either has one.

    Raises DataError (E0806) if they disagree, or if the column is a rate.
    """
    if RATE.search(separate_unit(column.text)):
        message = f"column {column.text!r} of {path} is a rate, not a duration"
        help = "add a column such as duration_s, with the work per step divided by the rate"
        raise make_meaning_error(message, help=help)
    if "unit" not in options:
        return column.scale or column.likely_scale
    scale = parse_unit(options["unit"], path)
    if column.scale not in (None, scale):
        message = f"the unit {options['unit']} contradicts the column {column.text!r} of {path}"
        raise make_meaning_error(message, help="omit the unit, or rename the column")
    return scale


def make_unit_error(column: Column, path: str) -> SpnError:
    """Build the error for numbers whose unit is unknown."""
    help = f"give its unit, as in {advise_option('unit', 'ms', 's')}"
    if column.base == "duration" and column.text == "time":
        return make_meaning_error(f"{path} is one column without a header: in which unit?", help)
    message = f"column {column.text!r} of {path} names no unit"
    return make_meaning_error(message, help=f"{help}, or name the column like duration_ms")
