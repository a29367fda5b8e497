"""Steps from repetition: training does the same operations in the same order again and again.

On one thread (a stream of the device, where there is one) an operation that occurs once a step
comes back after always the same number of records. The period is the number that most operations
share; of these the step begins with the one before which the thread is idle longest.
"""

from __future__ import annotations

from collections import Counter

import numpy as np

from spn.traces.records import Ints, Layer, Trace

REGULAR = 0.9  # share of the distances that have to be the usual one
LEAST = 3  # occurrences
ALIKE = 5.0  # times the median length: up to here a period is one of the usual ones
_THREADS = 4  # the busiest are tried


def first_of_period(trace: Trace) -> str | None:
    """The operation with which each repetition begins, or None where nothing repeats regularly."""
    timed = np.flatnonzero(trace.timed())
    device = timed[trace.layer[timed] == Layer.DEVICE]
    for records in (device, timed) if len(device) else (timed,):
        # threads of one name in several runs
        place = trace.part[records].astype(np.int64) * len(trace.threads) + trace.thread[records]
        places, counts = np.unique(place, return_counts=True)
        for thread in places[np.argsort(-counts, kind="stable")[:_THREADS]].tolist():
            own = records[place == thread]
            found = _first(trace, own)
            if found is not None and _steady(trace, own, found):
                return trace.operations[found]
    return None


def _steady(trace: Trace, records: Ints, first: int) -> bool:
    """Whether periods of about the usual length fill most of the time from the first of them to the
    end of the thread. Loops that build a model, or look through it once, repeat their operations
    too, and are soon over.
    """
    start = trace.start_ns[records]
    begins = start[trace.operation[records] == first]
    length = np.diff(np.append(begins, int((start + trace.duration_ns[records]).max())))
    usual = length < ALIKE * np.median(length[:-1])
    return bool(length[usual].sum() >= length.sum() / 2)


def _first(trace: Trace, records: Ints) -> int | None:
    operation = trace.operation[records]
    period = {
        int(op): _distance(np.flatnonzero(operation == op), len(records))
        for op in np.unique(operation)
    }
    usual = Counter(distance for distance in period.values() if distance > 1).most_common(1)
    if not usual:
        return None
    idle = _idle_before(trace, records)
    once = [op for op, distance in period.items() if distance == usual[0][0]]
    return max(once, key=lambda op: float(idle[operation == op][1:].mean()))


def _distance(places: Ints, length: int) -> int:
    """The distance between two occurrences if it is almost always the same and they cover the
    thread, else 0.
    """
    if len(places) < LEAST:
        return 0
    gaps = np.diff(places)
    usual = int(np.median(gaps))
    covers = places[0] < 2 * usual and length - places[-1] <= 2 * usual
    return usual if covers and (gaps == usual).mean() >= REGULAR else 0


def _idle_before(trace: Trace, records: Ints) -> Ints:
    start = trace.start_ns[records]
    reach = np.maximum.accumulate(start + trace.duration_ns[records])
    return np.asarray(np.maximum(start - np.append(start[:1], reach[:-1]), 0))
