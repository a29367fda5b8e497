"""Reader for CSV tables of durations, and the conversion of any table to a trace."""

from __future__ import annotations

import math
from array import array
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from decimal import Decimal
from itertools import chain, islice

import numpy as np

from spn.core.arrays import Ints
from spn.core.errors import DataError, make_error
from spn.traces.classify import by_name, find_pattern
from spn.traces.errors import make_meaning_error
from spn.traces.files import Options, Source, decode_head
from spn.traces.ranks import Position
from spn.traces.readers.csv_rows import Report, Row, detect_delimiter, is_number, numbered_rows
from spn.traces.readers.table_columns import (
    MAX_TIME_NS,
    Column,
    Layout,
    find_column,
    get_cell,
    parse_header,
    parse_integer,
    parse_time,
)
from spn.traces.readers.table_meaning import interpret
from spn.traces.readers.table_roles import is_known_column
from spn.traces.records import NO_TIME, ZERO_DURATION, Kind, Layer, Origin, Trace
from spn.traces.table import BLOCK, Columns, Marks, Table, finish, to_rows

# Format detection: lines inspected, and maximum characters and words per column name.
_SNIFF_LINES = 32
_LONGEST_NAME = 60
_WORDS = 4
_RESTART_PERIODS = 20  # a pause of so many usual steps is no part of one
_OVERLAPPING_STEPS = 3  # of one rank at any time
MAX_ROUNDING = 0.01  # relative change of a duration that is reported
MAX_PRECISE_NS = 2.0**45  # smaller doubles resolve 0.01 ns


def recognises(head: bytes) -> bool:
    """Detect a table by a numeric first row, a known column name, or names above numbers."""
    text = decode_head(head) or "\0"
    lines = [
        line
        for line in text.splitlines()[:_SNIFF_LINES]
        if line.strip() and not line.lstrip().startswith(("#", "sep="))
    ]
    if not lines:
        return True  # only comments: read() reports this
    if lines[0].lstrip()[:1] in tuple("{[<") or not lines[0].replace("\t", " ").isprintable():
        return False
    delimiter = detect_delimiter(lines[0])
    first, *rest = ([cell.strip().strip('"') for cell in line.split(delimiter)] for line in lines)
    if any(map(is_number, first)):
        return 2 * sum(map(is_number, first)) >= len(first)
    if not all(len(name) <= _LONGEST_NAME and len(name.split()) <= _WORDS for name in first):
        return False  # prose
    return any(map(is_known_column, first)) or any(
        len(row) == len(first) and any(map(is_number, row)) for row in rest
    )


def read(source: Source, options: Options) -> Trace:
    """Read one record per row.

    Raises DataError for ambiguous columns (E0806) and non-numeric cells (E0807).
    """
    table = Table()
    header, rows = _open_table(source, options, table.problem)
    layout, rows = interpret(header, rows, source.path, options, table.problem)
    return build_trace(table, layout, rows, source.path, "CSV", lambda: source.sha256)


def _open_table(
    source: Source, options: Options, report: Report
) -> tuple[list[Column], Iterator[Row]]:
    rows = numbered_rows(source, report)
    first = next(rows, None)
    if first is None:
        raise make_error(DataError, "E0803", f"{source.path} holds nothing but comments")
    header = _header(first[1], source.path, options)
    return (header, rows) if header else (parse_header(["duration"]), chain([first], rows))


def _header(row: Sequence[str], path: str, options: Options) -> list[Column] | None:
    """Parse the first row as a header, or return None if it is a single duration."""
    if not any(is_number(c) for c in row):
        return parse_header(row)
    if len(row) > 1:
        raise make_meaning_error(
            f"{path} has {len(row)} columns and no header",
            help="add a header line that names them",
        )
    if "unit" not in options:
        raise make_meaning_error(
            f"{path} is one column without a header: in which unit?",
            help='give its unit, as in --unit s or --unit ms, or unit = "ms" in fit(…)',
        )
    return None


def build_trace(
    table: Table,
    layout: Layout,
    rows: Iterable[Row],
    path: str,
    format_: str,
    digest: Callable[[], str],
) -> Trace:
    """Build a trace from (line number, cells) rows."""
    ranks_and_steps = array("q")  # rank and step of every record
    thread = table.thread("", "")
    columns = (layout.rank, layout.step, layout.bytes, layout.group)
    labels: dict[str, int] = {}
    hosts: dict[str, int] = {}  # ranks that have names
    positions: dict[int, Position] = {}
    entry = -1
    remaining = iter(rows)
    numbered_line = 0
    if not any((*columns, layout.minus, layout.start, layout.operation)):
        entry, remaining = _add_duration_blocks(layout, remaining, path, table, thread)
        ranks_and_steps.extend([-1] * (2 * (entry + 1)))
    for line, row in remaining:
        entry += 1
        start, duration, name = _parse_row(layout, row, line, path)
        if duration is None or not _is_valid(start, duration):
            _report_invalid(table, duration, name, line, entry)
            continue
        rank, step, size, group = (
            -1 if c is None else parse_integer(get_cell(row, c)) for c in columns
        )
        position = {axis: parse_integer(get_cell(row, c)) for axis, c in layout.position.items()}
        if rank < 0 and not is_number(host := get_cell(row, layout.rank) or str(position or 0)):
            rank = hosts.setdefault(host, len(hosts))
        elif rank >= 0:
            numbered_line = numbered_line or line
        if position:
            positions[rank] = position
        if hosts and numbered_line:
            message = f"the ranks in {path} mix names ({min(hosts)!r}) and numbers"
            notes = [f"line {numbered_line} has a number"]
            raise make_error(DataError, "E0806", message, notes=notes, help="use one of the two")
        if name not in labels:
            labels[name] = _label(table, name, on_device=bool(layout.device))
        if abs(round(duration) - duration) > MAX_ROUNDING * float(duration):
            example = f"{float(duration):.3g} ns in line {line}"
            table.problem("rounded to an integer number of nanoseconds", example)
        start_ns = NO_TIME if start is None else round(start)
        table.add(
            labels[name],
            table.thread(get_cell(row, layout.device), "") if layout.device else thread,
            start_ns,
            max(1, round(duration)),
            size,
            min(group, 2**31 - 1),
            len(ranks_and_steps) // 2,
            entry,
        )
        ranks_and_steps.extend((rank, step))
    about = {
        "workers": layout.workers,
        "matched": layout.source,
        "positions": positions,
        "rates": layout.rates,
    }
    origin = Origin(path=path, format=format_, events=entry + 1, sha256=digest(), about=about)
    return with_ranks_and_steps(table, to_rows(ranks_and_steps, 2), origin)


def _add_duration_blocks(
    layout: Layout, rows: Iterator[Row], path: str, table: Table, thread: int
) -> tuple[int, Iterator[Row]]:
    """Add duration-only rows in vectorised blocks, which is five times faster.

    Stops at the first block that needs row-by-row handling. Returns the index of the last row added
    and the remaining rows.
    """
    entry = -1
    while block := list(islice(rows, BLOCK)):
        durations = _parse_block(layout, block, path)
        if durations is None:
            return entry, chain(block, rows)
        table.extend(_label(table, layout.duration.base), thread, durations, entry + 1)
        entry += len(block)
    return entry, rows


def _parse_block(layout: Layout, block: Sequence[Row], path: str) -> Ints | None:
    """Convert a block to integer nanoseconds; None if any value is invalid, too large or too small."""
    column = layout.duration
    try:
        exact = np.array([float(row[column.index]) for _, row in block]) * layout.scale
    except (ValueError, IndexError):
        return None
    if not np.all((exact > 0) & (exact < MAX_PRECISE_NS)):
        return None
    rounded = np.rint(exact)
    if (np.abs(rounded - exact) > MAX_ROUNDING * exact).any():
        return None
    # Resolve near-ties in decimal arithmetic.
    for i in np.flatnonzero(np.abs(np.abs(exact - rounded) - 0.5) < 0.01).tolist():
        rounded[i] = round(parse_time(block[i][1], column, layout.scale, block[i][0], path) or 0)
    return np.asarray(np.maximum(rounded, 1).astype(np.int64))


def _label(table: Table, name: str, on_device: bool = False) -> int:
    kind = by_name(name)
    if on_device and kind is Kind.OTHER:
        kind = Kind.COMPUTE
    return table.label(name, kind, Layer.RANGE, find_pattern(name, kind))


def read_flagged(
    source: Source, column: str, operation: str, options: Options
) -> list[tuple[float, bool]]:
    """Read the seconds and a 0/1 column of the valid rows of an operation, including zeros.

    Raises DataError for a missing column (E0806) or any other cell value (E0807).
    """
    header, rows = _open_table(source, options, Table().problem)
    layout, rows = interpret(header, rows, source.path, options, Table().problem)
    flag_column = find_column(header, column, source.path)
    values = []
    for line, row in rows:
        start, duration, name = _parse_row(layout, row, line, source.path)
        if duration is None or name != operation or (duration and not _is_valid(start, duration)):
            continue
        cell = get_cell(row, flag_column)
        if cell.lower() not in ("0", "1", "false", "true"):
            text = f"{source.path}, line {line}: {cell!r} in column {column} is neither 0 nor 1"
            raise make_error(
                DataError, "E0807", text, help="1 or true: cut short, 0 or false: complete"
            )
        values.append((round(duration) / 1e9, cell.lower() in ("1", "true")))
    return values


def _parse_row(
    layout: Layout, row: Sequence[str], line: int, path: str
) -> tuple[Decimal | None, Decimal | None, str]:
    """Return a row's start and duration in nanoseconds (None if unknown) and its operation."""
    start = (
        parse_time(row, layout.start, (layout.start.scale or layout.scale), line, path)
        if layout.start
        else None
    )
    duration = parse_time(row, layout.duration, layout.scale, line, path)
    if layout.minus and duration is not None:
        duration = duration - start if start is not None else None
    return (
        start,
        duration,
        get_cell(row, layout.operation) or ("duration" if layout.minus else layout.duration.base),
    )


def _is_valid(start: Decimal | None, duration: Decimal) -> bool:
    return 0 < duration < MAX_TIME_NS and (start is None or abs(start) < MAX_TIME_NS)


def _report_invalid(
    table: Table, duration: Decimal | None, name: str, line: int, entry: int
) -> None:
    example = f"{name} in line {line}"
    if duration is None or duration >= MAX_TIME_NS:
        table.problem("duration that is not finite", example)
    elif duration == 0:
        table.problem(ZERO_DURATION, example)
        table.zeros[name].append(entry)
    else:
        table.problem("negative duration", example)


def with_ranks_and_steps(table: Table, ranks_and_steps: Ints, origin: Origin) -> Trace:
    """Build a trace whose record keys index (rank, step number) rows, -1 meaning unknown.

    A step extends from the first start to the last end of its records. Without start times its
    duration is unknown.
    """
    columns = table.columns()
    columns = _chain_steps(columns, ranks_and_steps[columns.key, 1])
    per_record = ranks_and_steps[columns.key]
    visits = _count_visits(per_record, columns)
    keys = np.column_stack([per_record[:, 0], visits, per_record[:, 1]])
    keys, step = np.unique(keys, axis=0, return_inverse=True)
    pairs = keys[:, ::2]
    step = step.reshape(-1)
    start = np.full(len(pairs), 2**62)
    end = np.full(len(pairs), NO_TIME)
    np.minimum.at(start, step, columns.start_ns)
    np.maximum.at(end, step, columns.end_ns)
    numbered = pairs[:, 1] >= 0
    has_start = start > NO_TIME
    place = np.where(numbered, np.cumsum(numbered) - 1, -1)
    marks = Marks(
        number=pairs[numbered, 1],
        start_ns=np.where(has_start, start, NO_TIME)[numbered],
        duration_ns=np.where(has_start, end - np.where(has_start, start, 0), -1)[numbered],
    )
    rank = np.minimum(per_record[:, 0], 2**31 - 1)
    return finish(table, columns, origin, rank=rank, step=place[step].astype(np.int32), marks=marks)


def _chain_steps(columns: Columns, numbers: Ints) -> Columns:
    """Put the steps one after another, if times count from the start of each step."""
    _, first, step = np.unique(numbers, return_index=True, return_inverse=True)
    if not 1 < len(first) < len(numbers) or columns.start_ns[0] == NO_TIME:
        return columns
    if np.ptp(columns.start_ns[first]) > columns.duration_ns.mean() / 2:
        return columns
    lengths = np.zeros(len(first), dtype=np.int64)
    np.maximum.at(lengths, step, columns.start_ns - columns.start_ns[0] + columns.duration_ns)
    columns.start_ns += (np.cumsum(lengths) - lengths)[step]
    return columns.select(np.argsort(columns.start_ns, kind="stable"))


def _count_visits(ranks_and_steps: Ints, columns: Columns) -> Ints:
    """Return how often the step number of each record was used before, as in earlier epochs.

    Neighbouring steps may overlap. So a number counts as used again if it is not among the latest,
    if an operation returns to it, or after a long pause, as that of a restart.
    """
    visits = np.zeros(len(ranks_and_steps), dtype=np.int64)
    for rank in np.unique(ranks_and_steps[ranks_and_steps[:, 1] >= 0, 0]):
        rows = np.flatnonzero((ranks_and_steps[:, 0] == rank) & (ranks_and_steps[:, 1] >= 0))
        if np.ptp(columns.label[rows]) == 0:  # The clock may start again with the numbers.
            rows = rows[np.argsort(columns.entry[rows])]
        numbers = ranks_and_steps[rows, 1]
        starts = columns.start_ns[rows].astype(float)
        periods = np.diff(starts[np.sort(np.unique(numbers, return_index=True)[1])])
        pauses = np.diff(starts, prepend=starts[0]) - np.roll(columns.duration_ns[rows], 1)
        is_restart = pauses > _RESTART_PERIODS * (np.median(periods) if len(periods) else math.inf)
        # by number, and by operation
        counts = Counter[int]()
        last = dict[int, int]()
        latest: dict[int, set[int]] = {}  # the operations of each number
        records = zip(numbers.tolist(), columns.label[rows].tolist(), is_restart, strict=True)
        for row, (number, operation, has_paused) in zip(rows.tolist(), records, strict=True):
            has_returned = operation in latest.get(number, ()) and last[operation] != number
            if has_paused or has_returned:
                latest.clear()
            if number not in latest:
                latest = dict([*latest.items()][1 - _OVERLAPPING_STEPS :]) | {number: set()}
                counts[number] += 1
            latest[number].add(operation)
            last[operation] = number
            visits[row] = counts[number]
    return visits
