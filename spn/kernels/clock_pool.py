"""Storage for the clocks of transitions with several servers, memory or a variable speed."""

import cython
from cython import (
    address,
    bint,
    cast,
    cfunc,
    exceptval,
    inline,
    nogil,
    p_int,
    pointer,
    sizeof,
    void,
)
from cython.cimports.libc.stdint import int64_t
from cython.cimports.libc.string import memset
from cython.cimports.spn.kernels.common import MAX_CLOCKS, Index, Status
from cython.cimports.spn.kernels.state import Clock, Clocks, Event, Heap, Simulation

from spn.kernels.event_queue import heap_discard, heap_set, precedes
from spn.kernels.memory import resize_buffer
from spn.kernels.tokens import token_clock


@cfunc
@inline
@nogil
@exceptval(check=False)
def clocks_of(sim: pointer[Simulation], t: Index) -> Clocks:
    """Return a view that is valid until the next call of :func:`reserve_clocks`."""
    state = sim.transitions + t
    capacity: Index = state.capacity
    clocks = cast(pointer[Clock], sim.pool.data + state.clocks_offset)
    events = cast(pointer[Event], sim.pool.data + state.events_offset)
    positions = cast(p_int, sim.pool.data + state.positions_offset)
    working: Heap = Heap(events, positions, address(state.n_working))
    delayed: Heap = Heap(events + capacity, positions + capacity, address(state.n_delayed))
    return Clocks(clocks, clocks + capacity, working, delayed)


@cfunc
@nogil
@exceptval(check=False)
def reserve_clocks(sim: pointer[Simulation], t: Index, count: int64_t) -> bint:
    """Move a transition's clocks to a larger region at the end of the pool."""
    state = sim.transitions + t
    # Clocks of other transitions may be about to stop, but at most MAX_CLOCKS of them.
    others: int64_t = sim.state.n_clocks - count_running(sim, t)
    if count > sim.max_clocks or count + others > 2 * MAX_CLOCKS:
        sim.status = Status.TOO_MANY_CLOCKS
        sim.culprit = t
        sim.requested_clocks = count
        return False
    offset = sim.pool.size
    used = state.capacity
    capacity: Index = max(count, min(2 * used, sim.max_clocks))
    size: Index = 2 * capacity * (sizeof(Clock) + sizeof(Event) + sizeof(cython.int))
    if not resize_buffer(address(sim.pool), offset + size):
        sim.status = Status.OUT_OF_MEMORY
        return False
    memset(sim.pool.data + offset, 0, size)
    source = clocks_of(sim, t)
    state.clocks_offset = offset
    state.capacity = capacity
    state.events_offset = offset + 2 * capacity * sizeof(Clock)
    state.positions_offset = state.events_offset + 2 * capacity * sizeof(Event)
    target = clocks_of(sim, t)
    for i in range(used):
        target.running[i] = source.running[i]
        target.suspended[i] = source.suspended[i]
        target.working.events[i] = source.working.events[i]
        target.delayed.events[i] = source.delayed.events[i]
        target.working.positions[i] = source.working.positions[i]
        target.delayed.positions[i] = source.delayed.positions[i]
    return True


@cfunc
@nogil
@exceptval(check=False)
def report_clocks(sim: pointer[Simulation]) -> void:
    """Stop because too many clocks run, and blame the transition that has most."""
    sim.status = Status.TOO_MANY_CLOCKS
    sim.requested_clocks = 0
    for t in range(sim.net.size.transitions):
        if count_running(sim, t) > sim.requested_clocks:
            sim.culprit = t
            sim.requested_clocks = count_running(sim, t)


@cfunc
@inline
@nogil
@exceptval(check=False)
def count_running(sim: pointer[Simulation], t: Index) -> Index:
    """Count the running clocks of ``t``, including transfers still in their latency."""
    return sim.transitions[t].n_working + sim.transitions[t].n_delayed


@cfunc
@inline
@nogil
@exceptval(check=False)
def insert_clock(sim: pointer[Simulation], t: Index, clock: Clock) -> void:
    """Add a running clock to the heaps of ``t``. The caller ensures capacity."""
    clocks = clocks_of(sim, t)
    slot = count_running(sim, t)
    sim.state.n_clocks += 1
    clocks.running[slot] = clock
    heap_set(clocks.delayed if clock.delayed else clocks.working, slot, clock.due)
    sim.transitions[t].changed = True


@cfunc
@inline
@nogil
@exceptval(check=False)
def remove_clock(sim: pointer[Simulation], t: Index, slot: Index) -> void:
    """Remove a running clock. The last one takes its slot."""
    clocks = clocks_of(sim, t)
    heap_discard(clocks.delayed if clocks.running[slot].delayed else clocks.working, slot)
    last = count_running(sim, t)
    sim.state.n_clocks -= 1
    if clocks.running[slot].token:
        token_clock(sim, t, clocks.running[last].token).slot = slot + 1
        token_clock(sim, t, clocks.running[slot].token).slot = 0
    if slot != last:
        clocks.running[slot] = clocks.running[last]
        heap: Heap = clocks.delayed if clocks.running[slot].delayed else clocks.working
        position: Index = heap.positions[last] - 1
        heap.positions[slot] = position + 1
        heap.positions[last] = 0
        heap.events[position].item = slot
        if position > 0 and precedes(heap.events + position, heap.events + ((position - 1) >> 1)):
            heap_set(heap, slot, clocks.running[slot].due)  # the lower slot wins a tie
    sim.transitions[t].changed = True
