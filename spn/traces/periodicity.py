"""Detection of training steps from periodic sequences of operations.

An operation that runs once per step recurs after a constant number of records on its thread
(device streams are tried first). The period is the most common such spacing. Among the operations
with that period, the one preceded by the longest idle time starts the step.
"""

from collections import Counter

import numpy as np

from spn.core.arrays import Ints
from spn.traces.records import Layer, Trace

MIN_REGULARITY = 0.9  # fraction of gaps that must equal the median gap
MIN_OCCURRENCES = 3
MAX_PERIOD_RATIO = 5.0  # longest typical period, relative to the median
_THREADS = 4  # number of threads to try, busiest first


def first_of_period(trace: Trace) -> str | None:
    """Return the operation that starts each period, or None if there is no periodicity."""
    timed = np.flatnonzero(trace.timed())
    device = timed[trace.layer[timed] == Layer.DEVICE]
    for records in (device, timed) if len(device) else (timed,):
        # Distinguish threads of the same name in different files.
        place = trace.part[records].astype(np.int64) * len(trace.threads) + trace.thread[records]
        places, counts = np.unique(place, return_counts=True)
        for thread in places[np.argsort(-counts, kind="stable")[:_THREADS]].tolist():
            thread_records = records[place == thread]
            candidate = _first_operation(trace, thread_records)
            if candidate is not None and _is_steady(trace, thread_records, candidate):
                return trace.operations[candidate]
    return None


def _is_steady(trace: Trace, records: Ints, first: int) -> bool:
    """Check that typical periods cover at least half of the rest of the thread.

    This rejects short loops during start-up, such as those that build the model.
    """
    start = trace.start_ns[records]
    begins = start[trace.operation[records] == first]
    length = np.diff(np.append(begins, int((start + trace.duration_ns[records]).max())))
    typical = length < MAX_PERIOD_RATIO * np.median(length[:-1])
    return bool(length[typical].sum() >= length.sum() / 2)


def _first_operation(trace: Trace, records: Ints) -> int | None:
    operation = trace.operation[records]
    period = {
        int(op): _regular_spacing(np.flatnonzero(operation == op), len(records))
        for op in np.unique(operation)
    }
    typical = Counter(distance for distance in period.values() if distance > 1).most_common(1)
    if not typical:
        return None
    idle = _idle_before(trace, records)
    once = [op for op, distance in period.items() if distance == typical[0][0]]
    return max(once, key=lambda op: float(idle[operation == op][1:].mean()))


def _regular_spacing(positions: Ints, length: int) -> int:
    """Return the spacing of occurrences if they are regular and span the thread, else 0."""
    if len(positions) < MIN_OCCURRENCES:
        return 0
    gaps = np.diff(positions)
    typical = int(np.median(gaps))
    covers = positions[0] < 2 * typical and length - positions[-1] <= 2 * typical
    return typical if covers and (gaps == typical).mean() >= MIN_REGULARITY else 0


def _idle_before(trace: Trace, records: Ints) -> Ints:
    start = trace.start_ns[records]
    latest_end = np.maximum.accumulate(start + trace.duration_ns[records])
    previous_end: Ints = np.append(start[:1], latest_end[:-1])
    return (start - previous_end).clip(0)
