"""Recorded steps as a table: a row a step, a column an operation; what joint distributions draw
whole rows from (:mod:`spn.core.distributions.joint`).
"""

from __future__ import annotations

from itertools import islice
from pathlib import Path

import numpy as np

from spn.core.errors import DataError, make_error
from spn.traces.files import Source, open_sources
from spn.traces.readers import csv_durations
from spn.traces.readers.registry import READERS, read
from spn.traces.records import Ints, Trace
from spn.traces.steps import PHASES, members, steps

# columns of a table that number its rows
COUNTED = frozenset({"step", "rank", "worker", "node", "iteration"})


def read_rows(
    path: str | Path, mark: str | None = None, unit: str | None = None
) -> dict[str, Ints]:
    """Whole nanoseconds of every operation in every recorded step, by the operation's name.

    A CSV file with a column for each operation, named in its first line (``forward_ms``, or
    ``forward`` with the ``unit`` given), has a step in every line; columns that number steps or
    ranks are left out. Any other trace that :func:`spn.traces.read` takes, a CSV of one operation a
    line included, gives what :func:`rows` finds in it; ``mark`` is an operation with which every
    step begins.

    DataError: those of :func:`spn.traces.read` and :func:`spn.traces.steps`; E0806 where a column
    names no unit, E0807 where a cell is no number that is finite and not negative, E0803 where
    there is no row.
    """
    header = _header(path)
    if header is not None and not csv_durations.tells_operations(header):
        return _table(next(open_sources(path)), header, unit)
    return rows(read(path, **({} if unit is None else {"unit": unit})), mark)


def rows(trace: Trace, mark: str | None = None) -> dict[str, Ints]:
    """For every operation the nanoseconds that its records took in each complete step, 0 where
    there were none; and those of each phase of the steps (:data:`spn.traces.PHASES`) whose name no
    operation has. DataError E0805 where nothing tells the steps, E0803 where none is complete.
    """
    found = steps(trace, mark)
    if not len(found):
        raise make_error(
            DataError,
            "E0803",
            f"{trace.origin.path} holds no complete step",
            help="; ".join(str(p) for p in found.problems),
        )
    of = members(trace, found, mark)
    inside = np.flatnonzero((of >= 0) & (trace.duration_ns > 0))
    totals = np.zeros((len(trace.operations), len(found)), dtype=np.int64)
    np.add.at(totals, (trace.operation[inside], of[inside]), trace.duration_ns[inside])
    columns: dict[str, Ints] = {name: found.phase(name) for name in PHASES}
    return columns | {name: totals[i] for i, name in enumerate(trace.operations) if totals[i].any()}


def _header(path: str | Path) -> list[csv_durations.Column] | None:
    """The columns that a CSV file names; None for any other."""
    source = next(open_sources(path))
    plain = csv_durations.recognises(source.head) and not any(
        r.recognises(source.head) for r in READERS if r.read is not csv_durations.read
    )
    return csv_durations.headed(source) if plain else None


def _table(source: Source, header: list[csv_durations.Column], unit: str | None) -> dict[str, Ints]:
    kept = [c for c in header if c.text.lower() not in COUNTED]
    scales = [
        c.scale or csv_durations.scale_of(c, {} if unit is None else {"unit": unit}, source.path)
        for c in kept
    ]
    body = islice(csv_durations.numbered(source), 1, None)
    lines = [
        [
            csv_durations.nanoseconds(row, c, s, line, source.path)
            for c, s in zip(kept, scales, strict=True)
        ]
        for line, row in body
    ]
    if not lines or not kept:
        raise make_error(
            DataError,
            "E0803",
            f"{source.path} holds no recorded step",
            help="a line for each step, a column for each operation",
        )
    return {c.base: np.array([row[i] for row in lines], dtype=np.int64) for i, c in enumerate(kept)}
