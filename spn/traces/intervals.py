"""Set operations on sorted, disjoint time intervals with integer endpoints."""

from typing import NamedTuple

import numpy as np

from spn.core.arrays import Flags, Ints


class Intervals(NamedTuple):
    """Disjoint intervals [start, end) in order."""

    start: Ints
    end: Ints

    def length(self) -> int:
        """Return the total time covered."""
        return int((self.end - self.start).sum())


def union(start: Ints, end: Ints) -> Intervals:
    """Return the union of the intervals [start, end)."""
    if len(start) == 0:
        return Intervals(start, end)
    order = np.argsort(start, kind="stable")
    start = start[order]
    latest_end = np.maximum.accumulate(end[order])
    first = np.concatenate(([True], start[1:] > latest_end[:-1]))
    last = np.concatenate((first[1:], [True]))
    return Intervals(start[first], latest_end[last])


def length_before(a: Intervals, times: Ints) -> Ints:
    """Return the length of the part of ``a`` that precedes each time."""
    index = np.searchsorted(a.start, times, side="right")
    remaining = np.maximum(np.append(0, a.end)[index] - times, 0) * (index > 0)
    return np.asarray(np.append(0, np.cumsum(a.end - a.start))[index] - remaining)


def overlap(a: Intervals, b: Intervals) -> int:
    """Return the length of the intersection of ``a`` and ``b``."""
    return a.length() + b.length() - merge(a, b).length()


def beyond(a: Intervals, b: Intervals) -> int:
    """Return the length of the part of ``a`` outside ``b``."""
    return a.length() - overlap(a, b)


def merge(a: Intervals, b: Intervals) -> Intervals:
    """Return the union of two sets of intervals."""
    return union(np.concatenate((a.start, b.start)), np.concatenate((a.end, b.end)))


def clip(a: Intervals, start: int, end: int) -> Intervals:
    """Intersect ``a`` with [start, end)."""
    inside = slice(a.end.searchsorted(start, side="right"), a.start.searchsorted(end))
    return Intervals(np.maximum(a.start[inside], start), np.minimum(a.end[inside], end))


def without(a: Intervals, b: Intervals) -> Intervals:
    """Return the set difference of ``a`` and ``b``."""
    if len(b.start) == 0 or len(a.start) == 0:
        return a
    edges = np.unique(np.concatenate((a.start, a.end, b.start, b.end)))
    start = edges[:-1]
    end = edges[1:]
    keep = covers(a, start) & ~covers(b, start)
    return union(start[keep], end[keep])


def covers(a: Intervals, at: Ints) -> Flags:
    """Whether each time lies in ``a``."""
    index = np.searchsorted(a.start, at, side="right") - 1
    return np.asarray((index >= 0) & (at < np.append(a.end, 0)[index]))
