"""Dependencies from Chrome flow events, and detection of improperly nested records."""

import numpy as np

from spn.core.arrays import Flags, Ints
from spn.traces.table import NO_DEPENDENCIES, Columns, to_rows

_BLOCK = 1 << 16
_MAX_LOOKBACK = 64  # records searched for one that encloses a flow event


def dependencies_of_flows(flows: Ints, columns: Columns) -> Ints:
    """Convert flow events to (record, predecessor) pairs.

    Rows of ``flows`` are (flow, phase 0 to 2, thread, time, enclosing). An event binds to the
    innermost enclosing record of its thread or, if ``enclosing`` is false, to the next one to
    start.
    """
    if not len(flows) or not len(columns.label):
        return NO_DEPENDENCIES
    order = np.lexsort((columns.start_ns, columns.thread))
    bounds = np.searchsorted(columns.thread[order], np.arange(int(columns.thread.max()) + 2))
    starts = columns.start_ns[order]
    ends = starts + columns.duration_ns[order]
    last: dict[int, int] = {}
    pairs = []
    for flow, _, thread, timestamp, enclosing in flows[
        np.lexsort((flows[:, 3], flows[:, 1], flows[:, 0]))
    ].tolist():
        if thread + 1 >= len(bounds):
            continue
        on_thread = slice(bounds[thread], bounds[thread + 1])
        if enclosing:
            record = _enclosing_record(
                order[on_thread], starts[on_thread], ends[on_thread], timestamp
            )
        else:
            record = _next_record(order[on_thread], starts[on_thread], timestamp)
        if record < 0:
            continue
        if flow in last and last[flow] != record:
            pairs.append((record, last[flow]))
        last[flow] = record
    return to_rows(pairs, 2)


def _enclosing_record(records: Ints, starts: Ints, ends: Ints, timestamp: int) -> int:
    at = int(starts.searchsorted(timestamp, side="right")) - 1
    for i in range(at, max(-1, at - _MAX_LOOKBACK), -1):
        if ends[i] >= timestamp:
            return int(records[i])
    return -1


def _next_record(records: Ints, starts: Ints, timestamp: int) -> int:
    at = int(starts.searchsorted(timestamp))
    return int(records[at]) if at < len(records) else -1


def count_partial_overlaps(
    thread: Ints, among: Flags, start: Ints, duration: Ints, slack: int
) -> int:
    """Count records that straddle the end of an earlier one on the same thread.

    A record must extend more than ``slack`` to both sides of that end.
    """
    chosen = np.flatnonzero(among)
    order = chosen[np.lexsort((-duration[chosen], start[chosen], thread[chosen]))]
    count = 0
    current = -1
    stack = [0]
    for block in range(0, len(order), _BLOCK):  # limits the memory used by Python integers
        part = order[block : block + _BLOCK]
        rows = zip(
            thread[part].tolist(),
            start[part].tolist(),
            (start[part] + duration[part]).tolist(),
            strict=True,
        )
        for on, begin, end in rows:
            if on != current:
                current = on
                stack = []
            while stack and stack[-1] <= begin:
                stack.pop()
            if stack and end > stack[-1] + slack and begin < stack[-1] - slack:
                count += 1
            stack.append(end)
    return count
