"""Conversion of measured runs from text, tables and DataFrames to rows.

A row, such as ``{"workers": 8, "step_time": 0.5}``, has the usual names of the columns and no empty
cells. `measured` turns rows into runs. docs/how-to/runs.md describes the formats.
"""

from __future__ import annotations

import difflib
import os
import re
from collections.abc import Collection, Iterator, Mapping
from datetime import timedelta
from itertools import filterfalse
from pathlib import Path
from typing import TYPE_CHECKING, Any

from spn.core.errors import DataError, SpnError, make_error
from spn.core.files import StrPath
from spn.sgd.hardware.cluster import parse_quantity
from spn.sgd.model.terms import expand_suffix
from spn.traces.files import open_sources
from spn.traces.readers.csv_rows import numbered_rows

if TYPE_CHECKING:
    from pandas import DataFrame

THROUGHPUT_COLUMNS = ("worker_steps_per_s", "steps_per_s", "throughput", "value", "steps")
TIME_COLUMNS = {
    "step_time": 1.0,
    "step_s": 1.0,
    "step_ms": 1e-3,
    "step_time_s": 1.0,
    "step_time_ms": 1e-3,
}
# Columns that label a run or report another of its results, and so are not settings. They are ignored
# without a warning. Examples are run_id, p99_ms and an unnamed index, but not gpus_per_host.
_DESCRIPTIVE = re.compile(
    r"(?i)(?!.*per[\W_])(.*[\W_])?(run|id|name|label|note|comment|description|date|timestamp|seed|trial|repeat"
    r"|repetition|job|case|host|file|path|url|loss|std)s?|(mean|median|std|p\d\d|run)[\W_].*|"
)
SAMPLE_COLUMNS = ("samples_per_s", "tokens_per_s")
_WORKERS = "workers|gpus|devices|ranks|world_size"
_SAMPLES = "samples|images|examples|sequences"
# "8=0.9s" or "fsdp:8=72000tokens/s", and "72,000 tokens/s on 8 GPUs"
_ASSIGNED = re.compile(r"(?:(?P<mechanism>[^=:]+):)?\s*(?P<workers>\d+)\s*[=:]\s*(?P<value>.+)")
_SPOKEN = re.compile(r"(?P<value>.+) on (?P<workers>\d+)(?i: (?:gpu|worker|device|rank)s?)?")
# This distinguishes such text from a file name.
_LISTED = re.compile(r"\d\s*[=:]| on \d")
# A comma between digits, as in 72,000, does not separate runs.
_SEPARATOR = re.compile(r"(?<=\D),|, | and ")
_HELP = "write 8=910ms, 8=35samples/s or 8=72000tokens/s, summed over all 8 workers"

Row = dict[str, Any]


def list_rows(
    source: StrPath | Mapping[int, str | float] | DataFrame,
    parameters: Collection[str],
    warnings: list[str],
) -> Iterator[tuple[str, Row]]:
    """Yield each run of one source, with a description of where it is."""
    if isinstance(source, Mapping):
        for workers, value in source.items():
            row = _parse_speed(value) if isinstance(value, str) else {"step_time": value}
            yield f"the run with {workers} workers", row | {"workers": workers}
    elif isinstance(source, str) and _LISTED.search(source) and not os.path.exists(source):
        yield from _parse_runs(source)
    else:
        yield from _read_table(source, parameters, warnings)


def _parse_runs(listed: str) -> Iterator[tuple[str, Row]]:
    """Yield the runs in a text. One without a unit has that of the run before it."""
    unit = ""
    for text in map(str.strip, _SEPARATOR.split(listed)):
        if not (match := _ASSIGNED.fullmatch(text) or _SPOKEN.fullmatch(text)):
            raise make_run_error(f"the run {text!r}", "cannot be read", _HELP)
        row = {name: cell for name, cell in match.groupdict().items() if cell}
        number = re.sub(r"[^\d.]+$", "", row["value"])
        unit = row.pop("value").removeprefix(number) or unit
        yield f"the run {text!r}", row | _parse_speed(number + unit)


def _parse_speed(text: str) -> Row:
    """Convert "910 ms" or "72,000 tokens/s" to a cell in the column of its unit."""
    plain = re.sub(r"(?<=\d),(?=\d{3}\b|\d{3}\D)", "", text.strip())
    rate = re.fullmatch(rf"(.+?)\s*((?:tokens|steps|{_SAMPLES})/s)(?:ec)?", plain)
    if rate:
        return {_name_column(rate[2]): expand_suffix(rate[1])}
    try:
        return {"step_time": parse_quantity(plain, "step_time", "time")}
    except SpnError:
        raise make_run_error(
            f"the measurement {text!r}", "is neither a time nor a rate", _HELP
        ) from None


def _name_column(title: str) -> str:
    """Return the usual name for titles such as ``GPUs`` and ``tokens/s``."""
    if re.fullmatch(_WORKERS, title, re.IGNORECASE):
        return "workers"
    name = re.sub(r"(?:/|_per_)s(?:ec(?:ond)?)?$", "_per_s", title)
    return re.sub(rf"^(?:{_SAMPLES})_per_s$", "samples_per_s", name)


def _read_table(
    source: StrPath | DataFrame, parameters: Collection[str], warnings: list[str]
) -> Iterator[tuple[str, Row]]:
    """Yield the rows of a CSV file or a DataFrame, with the usual column names and no empty cells."""
    if isinstance(source, str | os.PathLike):
        path = os.fspath(source)
        titles, rows, remarks = _read_rows(path)
        warnings += remarks
    else:
        path = "the table of measured runs"
        titles, rows = _convert_frame(source)
    header = [title if _name_column(title) in titles else _name_column(title) for title in titles]
    names = [*TIME_COLUMNS, *SAMPLE_COLUMNS, *THROUGHPUT_COLUMNS]
    has_columns = "workers" in header and set(names) & set(header)
    if not (rows and has_columns) or len(set(header)) < len(header):
        problem = f"must have rows with distinct columns: workers and one of {', '.join(names)}"
        help = "a log counts as a run only if it states its size: otherwise write its step time, as in 8=910ms"
        raise make_run_error(path, problem, help)
    used = (*parameters, *names, "workers", "mechanism", "tensor", "sequence")
    unused = [name for name in header if name not in used]
    warnings += _describe_unused(unused, parameters)
    # Beside another column, `steps` is the length of the run.
    ignored = "steps" if set(names[:-1]) & set(header) else ""
    for line, cells in rows:
        pairs = zip(header, cells, strict=False)
        yield (
            f"line {line} of {path}",
            {n: cell for n, cell in pairs if cell != "" and n != ignored},
        )


def _convert_frame(frame: DataFrame) -> tuple[list[str], list[tuple[int, list[Any]]]]:
    """Return the header and the numbered rows. A named index counts as a column."""
    if not hasattr(frame, "itertuples"):
        raise TypeError(
            f"measured must be a text, a path, a mapping or a DataFrame, got {type(frame).__name__}"
        )
    if levels := [name for name in frame.index.names if name and name not in frame.columns]:
        frame = frame.reset_index(levels)
    header = [str(name) for name in frame.columns]
    cells = frame.astype(object).where(frame.notna(), "")
    rows = [list(map(_convert_cell, header, row)) for row in cells.itertuples(index=False)]
    return header, list(enumerate(rows, start=1))


def _convert_cell(column: str, cell: object) -> object:
    if isinstance(cell, timedelta):
        return cell.total_seconds() / TIME_COLUMNS.get(column, 1.0)
    return cell


def _read_rows(
    path: StrPath,
) -> tuple[list[str], list[tuple[int, list[Any]]], list[str]]:
    """Return the header, the numbered rows, and warnings about the file."""
    warnings: list[str] = []
    try:
        source = next(open_sources(Path(path)))
        lines = list(numbered_rows(source, lambda *texts: warnings.append(": ".join(texts))))
    except DataError as error:
        first = error.diagnostics[0]
        raise make_run_error(path, f"cannot be read: {first.message}", first.help) from None
    (_, header), *rows = lines or [(0, [])]
    return header, rows, warnings


def _describe_unused(columns: list[str], parameters: Collection[str]) -> Iterator[str]:
    """Warn about ignored columns that may be settings, such as bucket_mb for bucket."""
    others = []
    for column in filterfalse(_DESCRIPTIVE.fullmatch, columns):
        if name := _match_parameter(column, parameters):
            yield (
                f"column {column} of the measured runs is ignored: if it holds the parameter "
                f"{name}, name it {name}"
            )
        else:
            others.append(column)
    if others:
        yield (
            "the measured runs have columns that are not parameters and are ignored: "
            f"{', '.join(others)}"
        )


def _match_parameter(column: str, parameters: Collection[str]) -> str | None:
    """Return the parameter that a word of the column names or abbreviates, or a similar one."""
    names = sorted(set(parameters) - {"step", "workers"})
    for word in re.findall(r"[a-z]{4,}", column.lower()):
        for name in names:
            if name.startswith(word) and "_" not in name:
                return name
    # A looser match would advise renaming `nodes` to `per_node`, or `model` to `delay`.
    similar = difflib.get_close_matches(column.lower(), names, n=1, cutoff=0.75)
    return similar[0] if similar else None


def make_run_error(path: StrPath, problem: str, help: str = "") -> SpnError:
    """Return the error for a measured run that cannot be used (E0842)."""
    return make_error(DataError, "E0842", f"{path} {problem}", help=help)
