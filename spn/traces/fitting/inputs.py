"""Selection of the durations to fit from a trace, a file or a data frame."""

import os
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import field
from functools import lru_cache
from pathlib import Path
from typing import Any

import numpy as np

from spn.core.arrays import Flags, Floats, Ints
from spn.core.errors import DataError, make_error, suggest
from spn.core.files import FileVersion, read_version, track
from spn.core.formatting import count
from spn.core.immutable import immutable
from spn.traces.classify import by_name
from spn.traces.files import Options
from spn.traces.fitting.clean import validate_durations
from spn.traces.labels import Role, parse_label
from spn.traces.readers.registry import read
from spn.traces.records import ENTRIES_PER_PART, NO_END, ZERO_DURATION, Kind, Trace
from spn.traces.steps import PHASES, steps, unknown_operation
from spn.traces.table import Table
from spn.traces.table_steps import format_sum, read_table_steps
from spn.traces.tables.censoring import holds_states, names_state
from spn.traces.tables.checks import COUNT
from spn.traces.tables.columns import Column, find_scale, match_columns, parse_column, parse_header
from spn.traces.tables.frames import open_frame
from spn.traces.tables.limits import find_limit
from spn.traces.tables.records import build_trace
from spn.traces.tables.roles import is_in_order, names_duration, names_instant
from spn.traces.tables.sheet import EXAMINED_ROWS

# Seconds. A phase accumulates the nanosecond rounding of several records.
RESOLUTION = 4e-9
_FRAME = "the DataFrame"
_MAX_OPERATIONS = 10  # More names, each with a row or two, label the rows.


@immutable()
class Selection:
    """Durations with their origin, their rounding error in seconds, and the defects of their file."""

    durations: Any
    source: str = ""
    resolution: float = 0.0
    warnings: tuple[str, ...] = ()
    censored: Flags | None = None
    hourly_rates: Mapping[int, float] = field(default_factory=dict)
    # The trace, and the entry of each duration if that is a single record
    trace: Trace | None = None
    entries: Ints | None = None
    nanoseconds: Ints | None = None  # A double cannot hold those of over 100 days.


def select_durations(data: Any, name: str | None, mark: str | None, options: Options) -> Selection:
    """Return the durations that the arguments of :func:`spn.fit` stand for."""
    is_complete = options.get("censored") == "0"
    if is_complete and not (isinstance(data, str | os.PathLike) or hasattr(data, "columns")):
        options = {keyword: value for keyword, value in options.items() if keyword != "censored"}
    for keyword, value in options.items():
        if not isinstance(value, str):
            message = f"{keyword} must be a string, got {type(value).__name__}"
            raise make_error(DataError, "E0811", message, help='write it like where="Agent=A1"')
    if isinstance(data, str | os.PathLike):
        trace, name = read_named(Path(data), name, options)
        return _select_records(trace, name, mark)
    if mark is None and hasattr(data, "columns") and not isinstance(data, Trace):
        return _select_from_frame(data, name, options)
    if mark is None and hasattr(data, "to_frame") and (options or _needs_parsing(data)):
        title = str(data.name or "values")
        options = {**options, "censored": "0"} if is_complete else options
        return _select_from_frame(data.to_frame(name=title), name or title, options)
    unused = [*options]
    if not isinstance(data, Trace):
        unused += [keyword for keyword, value in (("name", name), ("mark", mark)) if value]
    if unused:
        message = f"{unused[0]} selects from a file or a DataFrame, got {type(data).__name__}"
        raise make_error(DataError, "E0811", message, help="leave it out")
    if isinstance(data, Trace):
        return _select_records(data, name, mark, is_complete)
    _check_series_name(data)
    return Selection(data)


def _needs_parsing(series: Any) -> bool:
    """Return whether a Series has timestamps, text, or missing time differences."""
    values = np.asarray(series)
    if values.dtype.kind == "m":
        return bool(np.isnat(values).any())
    return series.dtype.kind == "M" or any(isinstance(value, str) for value in values[:100])


def read_named(path: Path, name: str | None, options: Options) -> tuple[Trace, str | None]:
    """Read a file, and return it with the operation to select. The name may be that of a column."""
    track(path)
    version = read_version(path)
    try:
        trace = _read(path, version, tuple(sorted(options.items())))
    except DataError as error:
        if name and "column" not in options and error.diagnostics[0].code == "E0806":
            with suppress(DataError):
                return _read(path, version, (*sorted(options.items()), ("column", name))), None
        raise
    return trace, name


@lru_cache(maxsize=4)
def _read(path: Path, version: FileVersion, options: tuple[tuple[str, str], ...]) -> Trace:
    return read(path, **dict(options))


def _select_records(
    trace: Trace, name: str | None, mark: str | None, is_complete: bool = False
) -> Selection:
    values, label, entries = _find_durations(trace, name, mark)
    censored = None
    ignored = [ZERO_DURATION]
    problems = []
    if not is_complete and any(part.about.keys() & {"censored", "open"} for part in trace.parts):
        if entries is None:
            message = f"the censored rows of {trace.path} cannot be matched with {label}"
            help = "fit one operation, or give --censored 0 (censored = 0) to use the complete rows"
            raise make_error(DataError, "E0813", message, help=help)
        censored = look_up(trace, "censored", entries).astype(bool)
        ignored.append(NO_END)
        added, ages = _list_open_rows(trace, label if label in trace.operations else None)
        if len(added):
            places = np.searchsorted(np.sort(entries), added)
            values = np.insert(values, places, ages)
            censored = np.insert(censored, places, True)
            entries = np.insert(entries, places, added)
            problems.append(
                f"{count(len(added), 'unfinished row')} without an end, censored at the last timestamp"
            )
    if name is None and trace.about.get("is_named") and entries is not None:
        label = trace.about["matched"]
    source = label if trace.path == _FRAME else f"{label} in {Path(trace.origin.path).name}"
    problems += trace.warnings(ignore=ignored)
    if any(part.about.get("is_averaged") for part in trace.parts):
        problems.append(
            "the logged times may be means of several steps, which vary less than single ones"
        )
    rates = trace.about.get("hourly_rates", {})
    return Selection(
        values / 1e9, source, RESOLUTION, tuple(problems), censored, rates, trace, entries, values
    )


def look_up(trace: Trace, key: str, entries: Ints) -> Ints:
    """Return what the metadata of their tables say about some entries, or else 0."""
    if len(trace.parts) == 1 and key in trace.about:
        return np.asarray(trace.about[key][entries])
    parts, own = np.divmod(entries, ENTRIES_PER_PART)
    values = np.zeros(len(entries), dtype=np.int64)
    for number, part in enumerate(trace.parts):
        if key in part.about:
            values[parts == number] = part.about[key][own[parts == number]]
    return values


def _list_open_rows(trace: Trace, operation: str | None) -> tuple[Ints, Ints]:
    """Return the entries without an end, of one operation or all, and how long they had lasted."""
    found = [np.zeros((2, 0), dtype=np.int64)]
    for number, part in enumerate(trace.parts):
        if rows := part.about.get("open"):
            chosen = slice(None) if operation is None else rows.operations == operation
            found.append(np.array([number * ENTRIES_PER_PART + rows.entries, rows.ages])[:, chosen])
    entries, ages = np.hstack(found)
    return entries, ages


def _check_series_name(data: Any) -> None:
    """Refuse a Series whose name has another unit than seconds, since ``x_ms / 1000`` keeps its name."""
    name = getattr(data, "name", None)
    if not isinstance(name, str) or np.asarray(data).dtype.kind == "m":
        return
    if name in ("count", "proportion"):
        message = "the Series holds the counts of its index, as from value_counts, and no durations"
        raise make_error(DataError, "E0811", message, help="pass the durations themselves")
    if parse_column(0, name).scale not in (None, 10**9):
        message = (
            f"the Series {name} may have the unit in its name, or have been converted to seconds"
        )
        help = (
            "pass `series.to_frame()` for the unit in its name, or `series.to_numpy()` for seconds"
        )
        raise make_error(DataError, "E0811", message, help=help)


def _select_from_frame(frame: Any, name: str | None, options: Options) -> Selection:
    """Read a DataFrame like a file, except that `name` is a column and numbers are seconds."""
    header = parse_header([str(title) for title in frame.columns])
    if name is not None and "column" not in options:
        if not match_columns(header, name):
            help = suggest(str(name), [column.text for column in header])
            raise make_error(DataError, "E0804", f"{_FRAME} has no column {name!r}", help=help)
        options = {**options, "column": name}
        name = None
    named = match_columns(header, options["column"]) if "column" in options else header
    if len(named) == 1:
        (column,) = named
        values = np.asarray(frame[frame.columns[column.index]])
        scale = find_scale(column, options, _FRAME)
        # Such a column needs no interpretation, and keeps its precision.
        is_plain = values.dtype.kind in "iufm" and not np.isnan(values).any()
        has_doubt = names_instant(column) or any(COUNT.fullmatch(c.text) for c in header)
        others = options.keys() - {"column", "unit"}
        is_complete = options.get("censored") == "0"
        if is_plain and not (
            has_doubt or name or others - ({"censored"} if is_complete else set())
        ):
            factor = scale / 1e9 if scale and values.dtype.kind != "m" else 1
            seconds = validate_durations(values) * factor
            may_be_clock = not names_duration(column) and is_in_order(seconds[:EXAMINED_ROWS])
            if not may_be_clock and (is_complete or not _may_be_unfinished(frame, header, seconds)):
                return Selection(seconds, column.text)
        if scale is None and values.dtype.kind in "iuf":
            options = {**options, "unit": "s"}
    table = Table()
    trace = build_trace(open_frame(frame, _FRAME, options, table.problem), table, "DataFrame", "")
    return _select_records(trace, name, None)


def _may_be_unfinished(frame: Any, header: list[Column], seconds: Floats) -> bool:
    """Return whether the table reader may have a question about the durations in a DataFrame."""
    states = {c: frame[frame.columns[c.index]].unique() for c in header if names_state(c)}
    return find_limit(seconds[seconds > 0] * 1e9) > 0 or any(
        holds_states(c, [str(cell).strip() for cell in cells]) for c, cells in states.items()
    )


def require_durations(trace: Trace) -> None:
    """Raise DataError (E0803) if a trace has neither records nor steps."""
    if len(trace) == 0 and len(trace.mark_number) == 0:
        raise make_error(
            DataError, "E0803", f"{trace.path} holds no durations", help=_problems(trace)
        )


def durations(trace: Trace, name: str | None = None, mark: str | None = None) -> tuple[Floats, str]:
    """Return the durations of an operation or phase in seconds, and a label for them.

    Values are in recorded order and include zeros. See :func:`spn.fit` for ``name`` and ``mark``.
    """
    values, label, _ = _find_durations(trace, name, mark)
    return values / 1e9, label


def _find_durations(
    trace: Trace, name: str | None, mark: str | None
) -> tuple[Ints, str, Ints | None]:
    """Return the nanoseconds, their label, and their entries if each is a single record."""
    require_durations(trace)
    operations = trace.operations
    is_whole = name is None and (len(operations) == 1 or (mark is None and has_one_duration(trace)))
    is_sum = (name is None and not is_whole) or (name == "step" and name not in operations)
    if is_sum and mark is None and len(operations) > 1 and (table := read_table_steps(trace, 0)):
        times = np.concatenate([run.compute + run.update for run in table.runs])
        return times, format_sum(table.operations), None
    column = trace.about.get("matched", "")
    if name is not None:
        is_whole = name not in operations and bool(match_columns(parse_header([column]), name))
    if is_whole or trace.select(name or "step").any():
        label = (operations[0] if len(operations) == 1 else column) if is_whole else name or "step"
        if mark is not None:
            message = f"mark has no effect: {label} is an operation, not a phase of a step"
            raise make_error(DataError, "E0804", message, help="leave out mark")
        is_pooled = is_whole and len(operations) > 1
        chosen = trace.duration_ns > 0 if is_pooled else trace.select(label)
        values, positions = trace.duration_ns[chosen], trace.entry[chosen].astype(np.int64)
        if len(trace.parts) > 1:
            positions += trace.part[chosen].astype(np.int64) * ENTRIES_PER_PART
        if zeros := [z for own, z in trace.zeros.items() if is_pooled or own == label]:
            entries = np.sort(np.concatenate(zeros))
            places = np.searchsorted(np.sort(positions, stable=True), entries)
            values, positions = np.insert(values, places, 0), np.insert(positions, places, entries)
        return values, label, positions
    name = name or "step"
    if name not in PHASES:
        raise unknown_operation(trace, name)
    complete_steps = steps(trace, mark)
    values = complete_steps.phase(name)
    if not values.any():
        raise make_error(
            DataError,
            "E0804",
            f"no step of {trace.path} holds any {name}",
            help=repr(complete_steps),
        )
    return values, "step" if name == "step" else f"{name} per step", None


def has_one_duration(trace: Trace) -> bool:
    """Return whether there is one operation, or the names in a table only label its rows.

    They do if most names have a single row, as those of customers do, or if the user has named the
    column of durations. The phases and timers of a training step remain operations.
    """
    names = trace.operations
    if len(names) == 1:
        return True
    are_phases = 2 * sum(by_name(name) is not Kind.OTHER for name in names) >= len(names)
    if not trace.is_table() or len(trace.mark_number) or are_phases:
        return False
    if len(names) > _MAX_OPERATIONS and 2 * len(names) > len(trace):
        return True
    has_timer = any(name == "step" or parse_label(name).role is Role.TIME for name in names)
    return trace.about.get("is_named", False) and not has_timer


def _problems(trace: Trace) -> str:
    return "; ".join(str(p) for p in trace.problems)
