"""The steps of a table, from its step numbers and start times."""

import math
from collections import Counter

import numpy as np

from spn.core.arrays import Ints
from spn.traces.records import NO_TIME, Origin, Trace
from spn.traces.table import Columns, Marks, Table, finish

_RESTART_PERIODS = 20  # a pause of so many usual steps is no part of one
_OVERLAPPING_STEPS = 3  # of one rank at any time


def with_ranks_and_steps(
    table: Table, ranks: Ints | None, steps: Ints | None, origin: Origin
) -> Trace:
    """Build a trace whose record keys index the ranks and step numbers, -1 or None meaning unknown.

    A step extends from the first start to the last end of its records. Without start times its
    duration is unknown.
    """
    columns = table.columns()
    if steps is None or steps.max(initial=-1) < 0:
        return finish(
            table,
            columns,
            origin,
            rank=-1 if ranks is None else np.minimum(ranks[columns.key], 2**31 - 1),
        )
    columns = _chain_steps(columns, steps[columns.key])
    ranks = np.full(len(steps), -1) if ranks is None else ranks
    per_record = np.column_stack([ranks, steps])[columns.key]
    visits = _count_visits(per_record, columns)
    keys = np.column_stack([per_record[:, 0], visits, per_record[:, 1]])
    order = np.lexsort(keys.T[::-1])  # np.unique is much slower for rows.
    is_first = np.diff(keys[order], axis=0, prepend=-2).any(axis=1)
    pairs = per_record[order[is_first]]
    step = np.empty(len(keys), dtype=np.int64)
    step[order] = np.cumsum(is_first) - 1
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
        if (np.diff(numbers) > 0).all():
            visits[rows] = 1
            continue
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
