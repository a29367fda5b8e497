"""Exact simulation time, and binary heaps of events ordered by time and then by item.

:mod:`spn.simulation.engines.instants` explains the arithmetic.
"""

from cython import (
    address,
    bint,
    cast,
    cfunc,
    double,
    exceptval,
    inline,
    nogil,
    p_int,
    pointer,
    void,
)
from cython.cimports.libc.math import INFINITY, fabs
from cython.cimports.libc.stdint import int64_t
from cython.cimports.spn.kernels.common import Index, islessgreater
from cython.cimports.spn.kernels.state import Event, Heap, Instant


@cfunc
@inline
@nogil
@exceptval(check=False)
def add_ticks(instant: Instant, ticks: double) -> Instant:
    """Add a duration to an instant in double-double arithmetic (Knuth's two-sum)."""
    total = instant.high + ticks
    if not total < INFINITY:
        return Instant(INFINITY, 0.0)
    absorbed = total - instant.high
    error = (instant.high - (total - absorbed)) + (ticks - absorbed) + instant.low
    rounded = total + error
    return Instant(rounded, error - (rounded - total))


@cfunc
@inline
@nogil
@exceptval(check=False)
def elapsed(start: Instant, end: Instant) -> double:
    """Return ``end - start`` in ticks."""
    return (end.high - start.high) + (end.low - start.low)


@cfunc
@inline
@nogil
@exceptval(check=False)
def coincide(a: Instant, b: Instant) -> bint:
    """Return whether two instants are exactly equal."""
    return a.high == b.high and a.low == b.low


@cfunc
@inline
@nogil
@exceptval(check=False)
def snap(ticks: double) -> double:
    """Return the nearest integer if it differs from ``ticks`` only by rounding."""
    if not is_nearly_integer(ticks) or ticks >= 2.0**52:
        return ticks
    return cast(double, cast(int64_t, ticks + 0.5))


@cfunc
@inline
@nogil
@exceptval(check=False)
def is_nearly_integer(ticks: double) -> bint:
    """Return whether ``ticks`` is within a relative 2^-46 of an integer."""
    nearest = (ticks + 2.0**52) - 2.0**52  # the addition rounds to an integer
    return fabs(ticks - nearest) <= 2.0**-46 * nearest


@cfunc
@inline
@nogil
@exceptval(check=False)
def precedes(a: pointer[Event], b: pointer[Event]) -> bint:
    """Order events by time, and simultaneous events by item number."""
    if islessgreater(a.due.high, b.due.high):  # one branch fewer than !=
        return a.due.high < b.due.high
    return a.due.low < b.due.low if a.due.low != b.due.low else a.item < b.item


@cfunc
@inline
@nogil
@exceptval(check=False)
def heap_set(heap: Heap, item: Index, due: Instant) -> void:
    """Insert an item or change its time."""
    position: Index = heap.positions[item] - 1
    if position < 0:
        position = heap.size[0]
        heap.size[0] += 1
    if heap.size[0] == 1:
        heap.events[0].due = due
        heap.events[0].item = item
        heap.positions[item] = 1
    else:
        sift(heap.events, heap.positions, heap.size[0], position, item, due.high, due.low)


@cfunc
@inline
@nogil
@exceptval(check=False)
def heap_discard(heap: Heap, item: Index) -> void:
    """Remove an item from the heap if it is present."""
    position: Index = heap.positions[item] - 1
    if position >= 0:
        heap.positions[item] = 0
        heap.size[0] -= 1
        if position < heap.size[0]:
            close_hole(heap.events, heap.positions, heap.size[0], position)


@cfunc
@inline
@nogil
@exceptval(check=False)
def heap_rename(heap: Heap, item: Index, new_item: Index) -> void:
    """Give the event of an item to one that is absent."""
    heap.positions[new_item] = heap.positions[item]
    heap.positions[item] = 0
    heap.events[heap.positions[new_item] - 1].item = new_item


@cfunc
@inline
@nogil
@exceptval(check=False)
def heap_forward(source: Heap, target: Heap, item: Index) -> void:
    """Let ``item`` represent the first event of ``source`` in ``target``."""
    if source.size[0] == 0:
        heap_discard(target, item)
    elif not is_due(target, item, source.events[0].due):
        heap_set(target, item, source.events[0].due)


@cfunc
@inline
@nogil
@exceptval(check=False)
def is_due(heap: Heap, item: Index, instant: Instant) -> bint:
    """Return whether an item is scheduled at exactly this instant."""
    return heap.positions[item] > 0 and coincide(heap.events[heap.positions[item] - 1].due, instant)


@cfunc
@nogil
@exceptval(check=False)
def sift(
    events: pointer[Event],
    positions: p_int,
    size: Index,
    hole: Index,
    item: Index,
    high: double,
    low: double,
) -> void:
    """Move a hole up or down to where an event belongs, and put the event there."""
    event: Event = Event(Instant(high, low), item)
    while 2 * hole + 1 < size:
        child: Index = 2 * hole + 1
        if child + 1 < size:
            child += precedes(events + child + 1, events + child)
        if not precedes(events + child, address(event)):
            break
        hole = fill_hole(events, positions, hole, child)
    sift_up(events, positions, hole, address(event))


@cfunc
@nogil
@exceptval(check=False)
def close_hole(events: pointer[Event], positions: p_int, size: Index, hole: Index) -> void:
    """Close a hole with the event just beyond the heap.

    That event probably belongs near the bottom. Moving the hole all the way down first therefore
    saves half the comparisons (Wegener, Theor. Comput. Sci. 118 (1993) 81).
    """
    child: Index = 2 * hole + 1
    while child + 1 < size:
        child += precedes(events + child + 1, events + child)
        hole = fill_hole(events, positions, hole, child)
        child = 2 * hole + 1
    if child < size:
        hole = fill_hole(events, positions, hole, child)
    sift_up(events, positions, hole, events + size)


@cfunc
@inline
@nogil
@exceptval(check=False)
def sift_up(events: pointer[Event], positions: p_int, hole: Index, event: pointer[Event]) -> void:
    """Put an event into a hole, or above it if it precedes the events there."""
    while hole > 0 and precedes(event, events + ((hole - 1) >> 1)):
        hole = fill_hole(events, positions, hole, (hole - 1) >> 1)
    positions[event.item] = hole + 1
    events[hole] = event[0]


@cfunc
@inline
@nogil
@exceptval(check=False)
def fill_hole(events: pointer[Event], positions: p_int, hole: Index, source: Index) -> Index:
    """Move an event into a hole, and return the hole that it leaves."""
    positions[events[source].item] = hole + 1
    events[hole] = events[source]
    return source


@cfunc
@inline
@nogil
@exceptval(check=False)
def may_tie(heap: Heap) -> bint:
    """Return False if the first event is certainly earlier than all others."""
    first = heap.events[0].due.high
    size = heap.size[0]
    return (size > 1 and heap.events[1].due.high == first) or (
        size > 2 and heap.events[2].due.high == first
    )


@cfunc
@inline
@nogil
@exceptval(check=False)
def is_crowded(heap: Heap, window: double) -> bint:
    """Return whether another event follows the first within ``window`` ticks."""
    first = heap.events[0].due
    size = heap.size[0]
    return (size > 1 and elapsed(first, heap.events[1].due) <= window) or (
        size > 2 and elapsed(first, heap.events[2].due) <= window
    )


@cfunc
@nogil
@exceptval(check=False)
def list_earliest(heap: Heap, items: p_int, window: double) -> Index:
    """List the items within ``window`` ticks of the first event, and return their number."""
    items[0] = 0  # holds a position until it is visited
    count: Index = 1
    visited: Index = 0
    while visited < count:
        position: Index = items[visited]
        for child in range(2 * position + 1, min(2 * position + 3, heap.size[0])):
            if elapsed(heap.events[0].due, heap.events[child].due) <= window:
                items[count] = child
                count += 1
        items[visited] = heap.events[position].item
        visited += 1
    return count
