"""Conversion of measured runs from text, tables and DataFrames to rows.

A row, such as ``{"workers": 8, "step_time": 0.5}``, has the usual names of the columns and no empty
cells. `measured` turns rows into runs. docs/how-to/runs.md describes the formats.
"""

import difflib
import math
import os
import re
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any
from unicodedata import normalize

import numpy as np
lazy from pandas import DataFrame

from spn.core.errors import DataError, SpnError
from spn.core.files import StrPath
from spn.core.formatting import list_first
from spn.sgd.prediction.request.run_speeds import (
    AMOUNT,
    SPEED_HELP,
    STEP_TIME,
    Row,
    is_speed,
    make_run_error,
    parse_speed,
    read_speeds,
    split_amounts,
)
from spn.traces.files import open_sources
from spn.traces.labels import find_worker_counts, parse_label, split_words
from spn.traces.readers.registry import find_reader
from spn.traces.tables import frames, text
from spn.traces.tables.cells import Series, parse_numbers
from spn.traces.tables.columns import Column, parse_header
from spn.traces.tables.footer import select_data
from spn.traces.tables.notation import MISSING, NUMBER, Content, classify_column
from spn.traces.tables.selection import load_columns
from spn.traces.tables.sheet import Sheet

# With one row for each size, no arithmetic shows that rows which differ in such a column are of
# different jobs, or that a run failed.
_CONSTANT = re.compile(
    r"(.+ )?(model|arch|architecture|workload|benchmark|dataset|precision|status|state)( name)?|"
    r"(gpu|accelerator)( type| name)?|seq(uence)? len(gth)?|(hidden|image) size|zero stage|"
    r"(n |num )?(params|parameters)"
)
_NUMBERED = re.compile(r"(run|job|exp(eriment)?|trial)?[\W_]*\d+")
MAX_REPETITION_RATIO = 1.15  # a judgement: repetitions of one job rarely differ by more
# "8=0.9s" or "fsdp:8=72000tokens/s"
_ASSIGNED = re.compile(r"(?:(?P<mechanism>[^=:]+):)?\s*(?P<workers>\d+)\s*[=:]\s*(?P<value>.+)")
# This distinguishes such text from a file name.
_LISTED = re.compile(r"\d\s*[=:]|/s ")
# A comma between digits, as in 72,000, does not separate runs.
_SEPARATOR = re.compile(r"(?<=\D),|, | and ")
_LAYOUT_HELP = (
    "give one table with one row for each measurement, below a header such as GPUs,step time (ms)"
)
_NODES = re.compile(r"(?i)(n|num|#)?[ _]?(nodes|machines|hosts)")
_PER_NODE = re.compile(r"(?i)(gpus|devices|workers)( ?/ ?|[ _]per[ _])(node|machine|host)")
_GLOBAL_BATCH = re.compile(r"(global|total|effective) batch( size)?|gbs")
_DEVICE_BATCH = re.compile(
    r"(per (gpu|device)( train)?|local|micro) batch( size)?|batch( size)? per (gpu|device)|mbs"
)

# These cells of a row become settings, depending on the request.
NODES = "nodes:count"
DEVICE_BATCH = "batch:device"
GLOBAL_BATCH = "batch:global"


def list_rows(
    source: StrPath | Mapping[int, str | float] | DataFrame,
    parameters: Collection[str],
    warnings: list[str],
) -> Iterator[tuple[str, Row]]:
    """Yield each run of one source, with a description of where it is."""
    if isinstance(source, Mapping):
        for workers, value in source.items():
            row = parse_speed(value) if isinstance(value, str) else {STEP_TIME: value}
            yield f"the run with {workers} workers", row | {"workers": workers}
    elif isinstance(source, str) and _LISTED.search(source) and not os.path.exists(source):
        yield from _parse_runs(source)
    else:
        yield from _read_table(source, parameters, warnings)


def _parse_runs(listed: str) -> Iterator[tuple[str, Row]]:
    """Yield the runs in a text. One without a unit has that of the run before it."""
    unit = ""
    for run in map(str.strip, _SEPARATOR.split(listed)):
        if not (match := _ASSIGNED.fullmatch(run)):
            raise make_run_error(f"the run {run!r}", "cannot be read", SPEED_HELP)
        row = {name: cell for name, cell in match.groupdict().items() if cell}
        number = re.sub(r"[^\d.]+$", "", row["value"])
        unit = row.pop("value").removeprefix(number) or unit
        yield f"the run {run!r}", row | parse_speed(number + unit)


def _read_table(
    source: StrPath | DataFrame, parameters: Collection[str], warnings: list[str]
) -> Iterator[tuple[str, Row]]:
    """Yield the rows of a file or a DataFrame."""
    is_file = isinstance(source, str | os.PathLike)
    path = os.fspath(source) if is_file else "the table of measured runs"
    try:
        sheet = _open_sheet(source, path, warnings)
        sheet.takes_options = False
        loaded = load_columns(select_data(sheet), parse_header(sheet.titles)).values()
        columns = [replace(series, texts=list(series.texts)) for series in loaded]
        rows = _convert_columns(columns, parameters, warnings, keeps_numbers=not is_file)
    except DataError as error:
        first = error.diagnostics[0]
        if first.code == "E0842":
            raise
        # The reader's advice on a table's meaning names options, which a table of runs lacks.
        help = _LAYOUT_HELP if first.code == "E0806" else first.help
        raise make_run_error(
            "the measured runs", f"cannot be read: {first.message}", help
        ) from None
    for line, row in zip(columns[0].lines, rows, strict=True):
        yield f"line {line} of {path}", row


def _open_sheet(source: StrPath | DataFrame, path: str, warnings: list[str]) -> Sheet:
    def report(what: str, example: str) -> None:
        warnings.append(f"{what}: {example}")

    if isinstance(source, str | os.PathLike):
        file = next(open_sources(Path(path)))
        reader = find_reader(file)
        return ((reader and reader.open_sheet) or text.open_sheet)(file, {}, report)
    if not hasattr(source, "columns"):
        raise TypeError(
            f"measured must be a text, a path, a mapping or a DataFrame, got {type(source).__name__}"
        )
    return frames.open_frame(source, path, {}, report)


def _convert_columns(
    columns: list[Series], parameters: Collection[str], warnings: list[str], keeps_numbers: bool
) -> list[Row]:
    """Return the rows, with the usual names of the columns."""
    rows, used = _read_sizes(columns)
    settings = {*parameters, "mechanism", "tensor", "sequence"} - {"workers"}
    speeds = []
    unused = []
    for series in (s for s in columns if s.column not in used):
        name, unit = _name_setting(series.column, settings)
        if name:
            cells = _list_settings(series, unit, keeps_numbers)
            _add_cells(rows, series, [{name: cell} if cell != "" else {} for cell in cells])
        elif is_speed(series):
            speeds.append(series)
        else:
            unused.append(series)
    # A median or a running mean need not agree with the step time.
    speeds = [s for s in speeds if not parse_label(s.column.text).is_mean] or speeds[:1]
    units = next((s.texts for s in columns if s.column.text.lower() in ("unit", "units")), None)
    if not speeds:
        raise _make_header_error(columns, "no column for the speed")
    measurements = [read_speeds(s, units, is_alone=len(speeds) == 1) for s in speeds]
    unused = [s for s in unused if not _add_batch(rows, s) and s.texts is not units]
    for series in unused:
        _require_one_job(series, rows, measurements[0])
    for series, cells in zip(speeds, measurements, strict=True):
        _add_cells(rows, series, cells)
    warnings += _describe_unused(unused, parameters)
    return rows


def _require_one_job(series: Series, settings: list[Row], speeds: list[Row]) -> None:
    """Raise DataError (E0842) if a column that is no setting may tell different jobs apart."""
    labels = [
        "" if text in MISSING else normalize("NFKC", text).casefold() for text in series.texts
    ]
    names = {label: text for label, text in zip(labels, series.texts, strict=True) if label}
    content = classify_column(series.texts)
    # A fraction is a result, such as the precision of a classifier.
    is_result = all(re.fullmatch(r"[01]?[.,]\d+|[\d.,]+ ?%", name) for name in names)
    if len(names) < 2 or is_result or content is Content.DATE:
        return
    title = series.column.text
    evidence = f"{title} is {list_first(list(names.values()), 3)}"
    # A row with its own computing time describes its job.
    is_mixed = _CONSTANT.fullmatch(" ".join(split_words(title))) and not all(
        "compute" in row for row in settings
    )
    # Labels that never recur are IDs, and such numbers are results.
    recurs = len(names) < sum(map(bool, labels))
    ratios = list(_compare_labels(labels, settings, speeds))
    if max(ratios, default=1) > MAX_REPETITION_RATIO and (recurs or content is Content.TEXT):
        evidence += f", and runs with the same settings differ {max(ratios):.3g}-fold in speed"
    elif not (is_mixed or (content is Content.TEXT and _name_jobs(labels, settings))):
        return
    help = (
        f"keep only the valid runs of the job to predict, or delete the column {title} if all "
        "rows are such runs"
    )
    raise make_run_error(series.sheet.path, f"may have runs of several jobs: {evidence}", help)


def _name_jobs(labels: list[str], settings: list[Row]) -> bool:
    """Return whether labels differ in more than a running number, or the settings of their rows.

    "run-1" and "run-2" do not, and neither do "bert_1node" and "bert_2nodes" beside 8 and 16 workers.
    """
    rows = [(label, row) for label, row in zip(labels, settings, strict=True) if label]
    if all(_NUMBERED.fullmatch(label) for label, _ in rows):
        return False
    names, sizes = set(), set()
    for label, row in rows:
        own = {f"{x:g}" if isinstance(x, float) else str(x).casefold() for x in row.values()}
        parts = re.findall(r"\d{1,18}|[^\W\d_]+", label)
        words = tuple(x.removesuffix("s") for x in parts if not (x.isdecimal() or x in own))
        numbers = [int(x) for x in parts if x.isdecimal()]
        names.add((words, *(n for n in numbers if str(n) not in own)))
        sizes.add((words, round(math.prod(map(float, numbers)) / max(1, row["workers"]), 9)))
    return len(names) > 1 and len(sizes) > 1


def _compare_labels(labels: list[str], settings: list[Row], speeds: list[Row]) -> Iterator[float]:
    """Yield the factor by which labels set the speeds apart, for each setting that has several."""
    groups = defaultdict[object, dict[str, list[float]]](dict)
    for label, row, speed in zip(labels, settings, speeds, strict=True):
        for unit, value in speed.items():
            if label and value > 0:
                groups[unit, *row.items()].setdefault(label, []).append(value)
    for group in groups.values():
        if len(group) > 1:
            yield max(map(min, group.values())) / min(map(max, group.values()))


def _read_sizes(columns: list[Series]) -> tuple[list[Row], list[Column]]:
    """Return rows with the workers and the nodes, and the columns that gave them."""
    nodes, per_node = (
        next((s for s in columns if pattern.fullmatch(s.column.text)), None)
        for pattern in (_NODES, _PER_NODE)
    )
    has_total = find_worker_counts([s.column.text for s in columns], has_loader=False)
    if nodes and per_node and not has_total:
        used = [nodes, per_node]
        workers = np.multiply(split_amounts(nodes)[0], split_amounts(per_node)[0]).tolist()
    else:
        used = [_find_workers(columns), *filter(None, [nodes, nodes and per_node])]
        workers = split_amounts(used[0])[0]
    rows: list[Row] = [{"workers": n} for n in workers]
    if nodes:
        _add_cells(rows, nodes, [{NODES: n} if n > 0 else {} for n in split_amounts(nodes)[0]])
    return rows, [series.column for series in used]


def _add_batch(rows: list[Row], series: Series) -> bool:
    """Add the samples of a pass or of a step, if a column such as "Global batch size" has them."""
    words = " ".join(split_words(series.column.text))
    if classify_column(series.texts) is not Content.NUMBER or not re.search("batch|bs$", words):
        return False
    sizes = parse_numbers(series)
    shares = sizes / [row["workers"] * float(row.get("accumulation", 1)) for row in rows]
    # A batch that grows with the workers is that of all.
    grows = np.ptp(sizes) > 0 == np.ptp(shares)
    is_global = _GLOBAL_BATCH.fullmatch(words) or (grows and words == "batch size")
    if not (is_global or _DEVICE_BATCH.fullmatch(words)):
        return False
    name = GLOBAL_BATCH if is_global else DEVICE_BATCH
    _add_cells(rows, series, [{name: size} if size > 0 else {} for size in sizes.tolist()])
    return True


def _make_header_error(columns: list[Series], problem: str) -> SpnError:
    titles = ", ".join(series.column.text for series in columns)
    help = (
        "a table of runs needs a column such as workers or GPUs, and one such as step time (ms), it/s, "
        "samples/s or tokens/s per GPU. Convert a rate per node or in thousands, and a time per epoch "
        "or of several steps. A log counts as a run only if it states its size: otherwise write its "
        "step time, as in 8=910ms"
    )
    return make_run_error(columns[0].sheet.path, f"has {problem} among: {titles:.200}", help)


def _find_workers(columns: list[Series]) -> Series:
    by_title = {series.column.text: series for series in columns}
    names = find_worker_counts(by_title, has_loader=False)
    # A column such as devices may also name their type.
    names = [n for n in names if all(map(AMOUNT.fullmatch, by_title[n].texts))] or names
    if not (names and columns[0].texts) or len(by_title) < len(columns):
        problem = "no column for the number of workers" if not names else "repeated columns"
        raise _make_header_error(columns, problem if columns[0].texts else "no rows")
    workers = by_title["workers" if "workers" in names else names[0]]
    path = workers.sheet.path
    title = workers.column.text
    help = "give the number of all devices in a column named workers"
    for name in names:
        if title != "workers" and by_title[name].texts != workers.texts:
            raise make_run_error(path, f"has different numbers in {title} and {name}", help)
    is_constant = title != "workers" and len(set(workers.texts)) == 1
    for name in filter(_NODES.fullmatch, by_title):
        if is_constant and len(set(by_title[name].texts)) > 1:
            raise make_run_error(path, f"has the same {title} for different {name}", help)
    return workers


def _name_setting(column: Column, settings: Collection[str]) -> tuple[str, str]:
    """Return the parameter that a heading such as "Bandwidth (Gbit/s)" names, and its unit."""
    if column.text in settings:
        return column.text, ""
    title, _, unit = re.sub(r"\s*[\[(](.+)[\])]$", r"\n\1", column.text).partition("\n")
    name = "_".join(title.lower().split())
    name = (
        "accumulation" if re.fullmatch(r"(grad(ient)?_)?accum(ulation)?(_steps)?", name) else name
    )
    # The time of a whole step is a measurement, also for a model with a parameter `step`.
    return (name, unit) if name in settings and name != "step" else ("", "")


def _list_settings(series: Series, unit: str, keeps_numbers: bool) -> list[Any]:
    texts = ["" if cell in MISSING - {"None"} else cell for cell in series.texts]
    if not all(cell == "" or NUMBER.fullmatch(cell) for cell in texts):
        return [cell.lower() if cell.lower() in ("true", "false") else cell for cell in texts]
    numbers = [
        "" if np.isnan(x) else int(x) if x % 1 == 0 else x for x in parse_numbers(series).tolist()
    ]
    if keeps_numbers and not unit:
        return numbers
    return [f"{number} {unit}".strip() if number != "" else "" for number in numbers]


def _add_cells(rows: list[Row], series: Series, additions: list[Row]) -> None:
    """Add a column. A name that a row already has is kept apart, since the two must agree."""
    for row, cells in zip(rows, additions, strict=True):
        for name, cell in cells.items():
            row[f"{name}:{series.column.text}" if name in row else name] = cell


def _describe_unused(columns: list[Series], parameters: Collection[str]) -> Iterator[str]:
    """Warn about ignored columns that may be settings, such as bucket_mb for bucket."""
    others = []
    for series in columns:
        column = series.column.text
        if (name := _match_parameter(column, parameters)) == "batch":
            yield (
                f"column {column} of the measured runs is ignored: name it batch if it holds the "
                "samples per device and pass, or global_batch if it holds those of a whole step"
            )
        elif name:
            yield (
                f"column {column} of the measured runs is ignored: if it holds the parameter "
                f"{name}, name it {name}"
            )
        elif (
            column
            and len(set(series.texts)) > 1
            and classify_column(series.texts) is Content.NUMBER
        ):
            others.append(column)
    if others:
        yield (
            "the measured runs differ in columns that are not parameters and are ignored: "
            f"{', '.join(others)}"
        )


def _match_parameter(column: str, parameters: Collection[str]) -> str | None:
    """Return the parameter that a word of the column names or abbreviates, or a similar one."""
    names = sorted(set(parameters) - {"step", "workers"})
    if "per_node" in names and _PER_NODE.fullmatch(column):
        return "per_node"
    for word in re.findall(r"[a-z]{4,}", column.lower()):
        for name in names:
            if name.startswith(word) and "_" not in name:
                return name
    # A looser match would advise renaming `nodes` to `per_node`, or `model` to `delay`.
    similar = difflib.get_close_matches(column.lower(), names, n=1, cutoff=0.75)
    return similar[0] if similar else None
