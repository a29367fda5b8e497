"""Matching of device records with the host calls that launched them, by correlation ID."""

from typing import Final

import numpy as np

from spn.core.arrays import Ints
from spn.traces.records import EARLY_KERNEL, INCOMPLETE, NO_TIME, Collective, Kind, Layer
from spn.traces.table import NO_DEPENDENCIES, Columns, Table, by_label

# A trace is reported as incomplete if more of its events or launches are missing.
MAX_MISSING_FRACTION: Final = 0.5


def launches_of(columns: Columns, layer: Ints, pairs: Ints, table: Table) -> tuple[Ints, Ints]:
    """Return each record's launch time and the (device record, launching call) pairs.

    ``pairs`` holds (correlation ID, call start). Records without a launch keep their own start,
    unless they were launched before the recording began.
    """
    launched = columns.start_ns.copy()
    device = np.flatnonzero(layer == Layer.DEVICE)
    if len(device):
        matched, index = look_up(columns.key[device], pairs[:, 0])
        launched[device[matched]] = pairs[index, 1]
        missing = len(device) - int(matched.sum())
        if missing > MAX_MISSING_FRACTION * len(device):
            table.problem(
                INCOMPLETE,
                f"{missing} of {len(device)} device records have no launch",
            )
        elif missing:
            before = columns.start_ns[device] < columns.start_ns[device[matched]].min()
            before |= (columns.key[device] >= 0) & (columns.key[device] < pairs[:, 0].min())
            if len(early := device[before & ~matched]):
                launched[early] = NO_TIME
                table.problem(EARLY_KERNEL, "", len(early))
    calls = np.flatnonzero((layer == Layer.HOST) & (columns.key >= 0))
    if not len(device) or not len(calls):
        return launched, NO_DEPENDENCIES
    matched, index = look_up(columns.key[device], columns.key[calls])
    return launched, np.stack([device[matched], calls[index]], axis=1).astype(np.int64)


def look_up(queries: Ints, keys: Ints) -> tuple[Ints, Ints]:
    """Return a mask of the queries present in ``keys`` and their last positions there."""
    if not len(keys):
        return np.zeros(len(queries), dtype=bool), np.zeros(0, dtype=np.int64)
    order = np.argsort(keys, kind="stable")
    at = np.searchsorted(keys[order], queries, side="right") - 1
    matched = (at >= 0) & (keys[order][at] == queries) & (queries >= 0)
    return matched, order[at[matched]]


def describe_collectives(columns: Columns, table: Table, layer: Ints, launches: Ints) -> None:
    """Copy pattern, size and group from host ranges to the collective kernels they launch.

    Before PyTorch 2.3 only the range (``nccl:all_reduce``) records these, and a kernel named
    Generic or SendRecv can be any collective.
    """
    labels = list(table.labels)
    kind, pattern = (by_label(table, columns, field) for field in (1, 3))
    ranges = np.flatnonzero((layer != Layer.DEVICE) & (pattern != Collective.NONE))
    kernels = launches[:, 0]
    unsized = launches[(kind[kernels] == Kind.COMMUNICATION) & (columns.bytes[kernels] < 0)]
    end = columns.end_ns
    for thread in np.unique(columns.thread[unsized[:, 1]]).tolist():
        candidates = ranges[columns.thread[ranges] == thread]
        pairs = unsized[columns.thread[unsized[:, 1]] == thread]
        latest = (
            np.searchsorted(
                columns.start_ns[candidates], columns.start_ns[pairs[:, 1]], side="right"
            )
            - 1
        )
        for (kernel, call), source in zip(
            pairs[latest >= 0], candidates[latest[latest >= 0]], strict=True
        ):
            # Batched sends and receives are launched together, after their ranges have ended.
            batched = pattern[kernel] == Collective.ALL_TO_ALL and pattern[source] in (
                Collective.SEND,
                Collective.RECV,
            )
            # So are the calls between ncclGroupStart and ncclGroupEnd.
            batched |= (
                pattern[kernel] == pattern[source] and columns.entry[source] in table.communicators
            )
            if columns.start_ns[call] < end[source] or batched:
                columns.bytes[kernel] = columns.bytes[source]
                columns.group[kernel] = max(columns.group[kernel], columns.group[source])
                if group := table.communicators.get(int(columns.entry[source])):
                    table.communicators[int(columns.entry[kernel])] = group
                name, kind, level = labels[columns.label[kernel]][:3]
                columns.label[kernel] = table.label(name, kind, level, Collective(pattern[source]))
