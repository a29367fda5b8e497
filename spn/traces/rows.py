"""Tables of durations with one row per step and one column per operation.

Joint distributions (:mod:`spn.core.distributions.joint`) sample entire rows of such tables.
"""

from __future__ import annotations

import warnings
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

import numpy as np

from spn.core.arrays import Ints
from spn.core.errors import DataError, make_error
from spn.traces.errors import make_meaning_error
from spn.traces.files import Source, open_sources
from spn.traces.readers import csv_durations, table_columns
from spn.traces.readers.csv_rows import Report, Row, is_index, is_number, numbered_rows
from spn.traces.readers.registry import READERS, read
from spn.traces.readers.table_meaning import report_groups
from spn.traces.readers.table_roles import WEIGHT
from spn.traces.records import Trace
from spn.traces.statistics import is_running_total
from spn.traces.steps import PHASES, members, steps

RANK_COLUMNS = ("rank", "worker", "node")


def read_rows(
    path: str | Path,
    mark: str | None = None,
    unit: str | None = None,
    warn: Callable[[str], object] = warnings.warn,
) -> dict[str, Ints]:
    """Read the duration of every operation in every recorded step.

    Parameters
    ----------
    path : str or Path
        A CSV file with one line per step and one column per operation (steps, ranks and rates are
        ignored), or any trace accepted by :func:`spn.traces.read`, which :func:`rows` aggregates.
    mark : str, optional
        Operation that starts each step.
    unit : str, optional
        Time unit for column names without one, such as ``forward`` instead of ``forward_ms``.
    warn : callable, optional
        Receives a message for each row that is left out and each doubtful column.

    Returns
    -------
    dict of str to ndarray
        Integer nanoseconds of shape (n_steps,) for each operation.

    Raises
    ------
    DataError
        If a column has no unit (E0806), a cell is not a finite non-negative number (E0807) or there
        are no rows (E0803). See also :func:`spn.traces.read` and :func:`spn.traces.steps`.
    """
    source = next(open_sources(path))
    if csv_durations.recognises(source.head) and not any(
        r.recognises(source.head) for r in READERS if r.read is not csv_durations.read
    ):

        def report(what: str, example: str, column: str = "") -> None:
            warn(f"{what}: {example}")

        lines = numbered_rows(source, report)
        names = next(lines, (0, []))[1]
        header = table_columns.parse_header(names)
        if not any(map(is_number, names)) and not table_columns.has_operation_column(header):
            if mark is not None:
                message = f"mark has no effect: each line of {source.path} is a step"
                raise make_error(DataError, "E0804", message, help="leave out mark")
            body = list(lines)
            columns = _read_table(source, header, body, unit)
            _check_labels(header, body, columns, report)
            for name in (n for n, v in columns.items() if is_running_total((v / 1e9).tolist())):
                warn(f"column {name} keeps rising like a running total, but is read as durations")
            return columns
    return rows(read(path, **({} if unit is None else {"unit": unit})), mark)


def rows(trace: Trace, mark: str | None = None) -> dict[str, Ints]:
    """Sum the nanoseconds spent in each operation during each complete step.

    The phases in :data:`spn.traces.PHASES` are included unless an operation has the same name.
    Raises DataError if steps cannot be detected (E0805) or none is complete (E0803).
    """
    complete_steps = steps(trace, mark)
    if not len(complete_steps):
        raise make_error(
            DataError,
            "E0803",
            f"{trace.path} holds no complete step",
            help="; ".join(str(p) for p in complete_steps.problems),
        )
    step_index = members(trace, complete_steps, mark)
    inside = np.flatnonzero((step_index >= 0) & (trace.duration_ns > 0))
    totals = np.zeros((len(trace.operations), len(complete_steps)), dtype=np.int64)
    np.add.at(totals, (trace.operation[inside], step_index[inside]), trace.duration_ns[inside])
    columns: dict[str, Ints] = {name: complete_steps.phase(name) for name in PHASES}
    return columns | {name: totals[i] for i, name in enumerate(trace.operations) if totals[i].any()}


def _check_labels(
    header: Sequence[table_columns.Column],
    body: Sequence[Row],
    columns: Mapping[str, Ints],
    report: Report,
) -> None:
    """Report columns that make the rows unequal: weights, and ranks or groups that differ."""
    for column in (c for c in header if WEIGHT.fullmatch(c.text)):
        report("column of counts or weights, ignored", column.text)
    rank = next((c for c in header if c.text.lower() in RANK_COLUMNS), None)
    # Beside columns with units, those without are labels such as a batch size.
    timed = [columns[c.base] for c in header if c.scale and c.base in columns]
    labels = [c for c in header if c is rank or (timed and c.scale is None)]
    cells = {c: [table_columns.get_cell(row, c) for _, row in body] for c in labels}
    report_groups(cells, np.sum(timed or list(columns.values()), axis=0) / 1e9, rank, report)


def _read_table(
    source: Source, header: list[table_columns.Column], body: Sequence[Row], unit: str | None
) -> dict[str, Ints]:
    columns = [
        c
        for c in header
        if c.text.lower() not in RANK_COLUMNS
        and not (is_index(c.text) or table_columns.RATE.search(c.text))
    ]
    if len({c.base for c in columns}) < len(columns):
        raise make_meaning_error(f"the columns of {source.path} must have distinct names")
    # The unit is meant for the columns without one. If there are none, it must agree.
    mixed = any(c.scale is None for c in columns)
    scales = [
        table_columns.scale_of(
            c, {} if unit is None or (mixed and c.scale) else {"unit": unit}, source.path
        )
        for c in columns
    ]
    lines = [
        [
            table_columns.nanoseconds(row, c, s, line, source.path)
            for c, s in zip(columns, scales, strict=True)
        ]
        for line, row in body
    ]
    if not lines or not columns:
        raise make_error(
            DataError,
            "E0803",
            f"{source.path} holds no recorded step",
            help="a line for each step, a column for each operation",
        )
    return {
        c.base: np.array([row[i] for row in lines], dtype=np.int64) for i, c in enumerate(columns)
    }
