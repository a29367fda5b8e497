"""Allocation, saving and restoring of the state of a trajectory."""

import cython
from cython import (
    address,
    bint,
    cast,
    cfunc,
    double,
    exceptval,
    nogil,
    p_char,
    p_int,
    p_void,
    pointer,
    sizeof,
    void,
)
from cython.cimports.libc.stdint import int64_t
from cython.cimports.libc.string import memcpy
from cython.cimports.spn.kernels.common import Index
from cython.cimports.spn.kernels.state import (
    TIED,
    UNGATED,
    ArmState,
    Buffer,
    Event,
    Flag,
    GroupState,
    Integral,
    JointState,
    Progress,
    RankSet,
    RankWord,
    Simulation,
    SourceState,
    TimerState,
    TokenList,
    TransitionState,
    Watcher,
    WorkList,
)
from cython.cimports.spn.kernels.tables import CachedValue, Choice, Flow

from spn.kernels.links import new_network
from spn.kernels.memory import Arena, append_bytes
from spn.kernels.net import new_context, span_size


@cfunc
@exceptval(check=True)
def allocate_simulation(sim: pointer[Simulation], arena: Arena, direct: bint) -> void:
    """Allocate the state of a simulation and register the regions that snapshots copy."""
    size = sim.net.size
    state = address(sim.state)
    n_latencies: Index = size.transitions if size.links else 0
    n_items: Index = 0 if direct else size.transitions + size.groups + n_latencies
    n_members: Index = 0 if direct or size.groups == 0 else span_size(sim.net.timed)
    sim.context = new_context(arena, address(sim.net))
    sim.network = new_network(arena, address(sim.net))
    sim.choices = cast(pointer[Choice], arena.allocate(size.transitions, sizeof(Choice)))
    sim.ties = cast(p_int, arena.allocate(n_items + n_members, sizeof(cython.int)))

    add_region(sim, state, sizeof(Progress))
    add_region(sim, sim.context.marking, size.places * sizeof(int64_t))
    add_region(sim, sim.network.flows, size.groups * sizeof(Flow))
    sim.context.cache = cast(
        pointer[CachedValue], new_region(sim, arena, size.programs, sizeof(CachedValue))
    )
    sim.transitions = cast(
        pointer[TransitionState], new_region(sim, arena, size.transitions, sizeof(TransitionState))
    )
    sim.rewards = cast(pointer[Integral], new_region(sim, arena, size.rewards, sizeof(Integral)))
    state.has_controls = sim.net.n_controls > 0
    n_sources: Index = size.transitions if state.has_controls else 0
    sim.controls = cast(pointer[double], new_region(sim, arena, sim.net.n_controls, sizeof(double)))
    sim.sources = cast(pointer[SourceState], new_region(sim, arena, n_sources, sizeof(SourceState)))
    sim.stale_timed = new_work_list(sim, arena, size.transitions, address(state.n_stale_timed))
    sim.stale_averages = new_work_list(sim, arena, size.rewards, address(state.n_stale_averages))
    sim.stale_components = new_work_list(
        sim, arena, size.components, address(state.n_stale_components)
    )
    sim.watchers = cast(pointer[Watcher], new_region(sim, arena, size.watchers, sizeof(Watcher)))
    sim.n_watchers = cast(p_int, new_region(sim, arena, size.shared_places, sizeof(cython.int)))
    sim.watcher_positions = cast(
        p_int, new_region(sim, arena, size.conditions if size.watchers else 0, sizeof(cython.int))
    )

    n_sets: Index = UNGATED + 1 + size.gates
    n_words: Index = 0
    sim.sets = cast(pointer[RankSet], new_region(sim, arena, n_sets, sizeof(RankSet)))
    sim.enabled_sets = cast(p_int, new_region(sim, arena, n_sets, sizeof(cython.int)))
    for i in range(n_sets):
        ranks = span_size(sim.net.ranked_timed if i == TIED else sim.net.ranked_immediates)
        sim.sets[i].first_word = n_words
        sim.sets[i].n_words = next_power_of_two((ranks + 63) // 64)
        n_words += sim.sets[i].n_words
    sim.words = cast(pointer[RankWord], new_region(sim, arena, n_words, sizeof(RankWord)))

    sim.queue.events = cast(pointer[Event], new_region(sim, arena, n_items, sizeof(Event)))
    sim.queue.positions = cast(p_int, new_region(sim, arena, n_items, sizeof(cython.int)))
    sim.queue.size = address(state.n_events)
    sim.token_lists = cast(
        pointer[TokenList], new_region(sim, arena, size.token_places, sizeof(TokenList))
    )
    sim.timers = cast(pointer[TimerState], new_region(sim, arena, size.timers, sizeof(TimerState)))
    sim.arms = cast(pointer[ArmState], new_region(sim, arena, size.timer_places, sizeof(ArmState)))
    sim.stale_timers = new_work_list(sim, arena, size.timers, address(state.n_stale_timers))
    sim.heads.events = cast(pointer[Event], new_region(sim, arena, size.queues, sizeof(Event)))
    sim.heads.positions = cast(p_int, new_region(sim, arena, size.token_places, sizeof(cython.int)))
    sim.heads.size = address(state.n_heads)
    sim.groups = cast(pointer[GroupState], new_region(sim, arena, size.groups, sizeof(GroupState)))
    sim.member_events = cast(pointer[Event], new_region(sim, arena, n_members, sizeof(Event)))
    sim.member_positions = cast(p_int, new_region(sim, arena, n_members, sizeof(cython.int)))
    sim.link_usage = cast(pointer[Integral], new_region(sim, arena, size.links, sizeof(Integral)))
    sim.joints = cast(pointer[JointState], new_region(sim, arena, size.joints, sizeof(JointState)))
    sim.column_draws = cast(pointer[int64_t], new_region(sim, arena, size.columns, sizeof(int64_t)))
    sim.first_leaf = next_power_of_two(span_size(sim.net.timed)) if direct else 0
    sim.rate_tree = cast(
        pointer[double], new_region(sim, arena, 2 * sim.first_leaf, sizeof(double))
    )


@cfunc
@nogil
@exceptval(check=False)
def next_power_of_two(count: Index) -> Index:
    """Return the smallest power of two that is at least ``count``."""
    power: Index = 1
    while power < count:
        power *= 2
    return power


@cfunc
@nogil
@exceptval(check=False)
def add_region(sim: pointer[Simulation], data: p_void, size: Index) -> void:
    """Register existing memory as part of every snapshot."""
    if size > 0:
        sim.regions[sim.n_regions] = Buffer(cast(p_char, data), size, size)
        sim.n_regions += 1
        sim.fixed_size += size


@cfunc
@exceptval(check=True)
def new_region(sim: pointer[Simulation], arena: Arena, count: Index, item_size: Index) -> p_void:
    """Allocate an array that is part of every snapshot."""
    data = arena.allocate(count, item_size)
    add_region(sim, data, count * item_size)
    return data


@cfunc
@exceptval(check=True)
def new_work_list(sim: pointer[Simulation], arena: Arena, capacity: Index, size: p_int) -> WorkList:
    """Allocate a work list whose contents are part of every snapshot."""
    items = cast(p_int, new_region(sim, arena, capacity, sizeof(cython.int)))
    contains = cast(pointer[Flag], new_region(sim, arena, capacity, sizeof(Flag)))
    return WorkList(items, contains, size)


@cfunc
@nogil
@exceptval(check=False)
def state_size(sim: pointer[Simulation]) -> Index:
    """Return the size of a snapshot in bytes."""
    return sim.fixed_size + sim.pool.size


@cfunc
@nogil
@exceptval(check=False)
def save_state(sim: pointer[Simulation], data: p_char) -> void:
    """Copy everything except the random streams to :func:`state_size` bytes."""
    for i in range(sim.n_regions):
        memcpy(data, sim.regions[i].data, sim.regions[i].size)
        data += sim.regions[i].size
    if sim.pool.size > 0:
        memcpy(data, sim.pool.data, sim.pool.size)


@cfunc
@nogil
@exceptval(check=False)
def load_state(sim: pointer[Simulation], data: p_char, size: Index) -> bint:
    """Restore a saved state. Return False if memory runs out."""
    for i in range(sim.n_regions):
        memcpy(sim.regions[i].data, data, sim.regions[i].size)
        data += sim.regions[i].size
    sim.pool.size = 0
    return append_bytes(address(sim.pool), data, size - sim.fixed_size)
