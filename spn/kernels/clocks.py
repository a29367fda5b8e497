"""Starting, preempting and expiring clocks, in the order of draws of the reference engine.

While several transitions expire at one instant, the set ``TIED`` is kept up to date between their
firings. It is always either complete or empty.
"""

import cython
from cython import (
    NULL,
    address,
    bint,
    cast,
    cfunc,
    declare,
    double,
    exceptval,
    gil,
    inline,
    nogil,
    pointer,
    void,
)
from cython.cimports.libc.math import isnan, log, rint
from cython.cimports.libc.stdint import int64_t
from cython.cimports.spn.kernels.common import Index, Status, prefetch
from cython.cimports.spn.kernels.state import TIED, Clock, Event, Instant, Simulation
from cython.cimports.spn.kernels.tables import Leaf, Sampler

from spn.kernels.clock_pool import (
    clocks_of,
    count_running,
    insert_clock,
    remove_clock,
    reserve_clocks,
)
from spn.kernels.conflicts import clear_ties, resolve_conflict, select_stream, set_tied
from spn.kernels.controls import record_draw
from spn.kernels.event_queue import (
    add_ticks,
    coincide,
    elapsed,
    heap_discard,
    heap_forward,
    heap_rename,
    heap_set,
    is_crowded,
    is_due,
    list_earliest,
    may_tie,
    precedes,
    snap,
)
from spn.kernels.expressions import evaluate_quantity
from spn.kernels.net import span_size
from spn.kernels.sampling import random_index, random_uniform, random_variate
from spn.kernels.speed_groups import (
    change_workload,
    finish_first_clock,
    group_member,
    member_heap,
    update_group_rates,
)
from spn.kernels.tokens import count_older

RESOLVABLE = declare(double, 2.0**-72)
TIE_TOLERANCE = declare(double, 2.0**-42)
MAX_WINDOW = declare(double, 2.0**-16)


@cfunc
@inline
@nogil
@exceptval(check=False)
def draw_work(sim: pointer[Simulation], t: Index) -> double:
    """Draw the work of a new clock, in ticks."""
    transition = sim.net.transitions + t
    stream = select_stream(sim, t)
    sim.transitions[t].draws += 1
    index: Index = transition.leaves.begin
    if span_size(transition.leaves) > 1:
        u = random_uniform(stream)
        while u >= sim.net.leaves[index].cumulative:
            index += 1
    leaf = sim.net.leaves + index
    parameters = sim.net.parameters + leaf.parameters.begin
    if leaf.column >= 0:
        if leaf.joint < 0:
            value = read_recorded(sim, parameters)
        else:
            leaf = update_joint(sim, leaf)
            joint = sim.joints + leaf.joint
            value = joint.value
            if leaf.sampler == Sampler.COLUMN:
                value = parameters[cast(Index, joint.level * span_size(leaf.parameters))]
    elif sim.tapes != NULL and leaf.sampler != Sampler.DETERMINISTIC:
        value = read_tape(sim, t, index)
    else:
        value = random_variate(stream, leaf.sampler, parameters, span_size(leaf.parameters))
    work = min(max(leaf.shift + leaf.scale * value, leaf.least), leaf.most)
    if sim.state.has_controls:
        record_draw(sim, t, work)
    ticks = work * transition.factor * sim.net.ticks
    if transition.scale.program < 0:
        return rint(ticks) if leaf.discrete else keep_resolvable(sim, leaf, ticks)
    scale = evaluate_quantity(address(sim.context), transition.scale)
    if isnan(scale):
        sim.status = Status.UNDEFINED
    return snap(rint(ticks) * scale) if leaf.discrete else keep_resolvable(sim, leaf, ticks * scale)


@cfunc
@inline
@nogil
@exceptval(check=False)
def keep_resolvable(sim: pointer[Simulation], leaf: pointer[Leaf], ticks: double) -> double:
    """Apply :func:`spn.simulation.engines.instants.keep_resolvable` if a leaf must be positive."""
    threshold: double = sim.state.now.high * RESOLVABLE
    if leaf.least > 0 and 0 < ticks < threshold:
        return threshold / (1 + log(threshold) - log(ticks))
    return ticks


@cfunc
@nogil
@exceptval(check=False)
def read_recorded(sim: pointer[Simulation], p: pointer[double]) -> double:
    """Return the next value of a replay, as :meth:`spn.core.net.replays.Cursor.read` does.

    ``p`` has its cursor, the number of its values, the starting row and the first value.
    """
    cursor = cast(Index, p[0])
    count: int64_t = sim.column_draws[cursor]
    sim.column_draws[cursor] += 1
    values = sim.net.recorded[cursor] + (cast(int64_t, p[2]) + count) % cast(int64_t, p[1])
    prefetch(values + 16)
    return values[0] if count else p[3]


@cfunc
@nogil
@exceptval(check=False)
def update_joint(sim: pointer[Simulation], leaf: pointer[Leaf]) -> pointer[Leaf]:
    """Draw a new row if this column has used the current one, and return the leaf that applies.

    The components of a shared draw are adjacent leaves. Their parameters begin with the interval of
    levels that selects them.
    """
    joint = sim.joints + leaf.joint
    stream = select_stream(sim, 2 * sim.net.size.transitions + leaf.joint)
    used: bint = sim.column_draws[leaf.column] == joint.draws
    if used:
        joint.level = random_uniform(stream)
        joint.draws += 1
    sim.column_draws[leaf.column] = joint.draws
    if leaf.sampler == Sampler.COLUMN:
        return leaf
    while joint.level < sim.net.parameters[leaf.parameters.begin]:
        leaf -= 1
    while joint.level >= sim.net.parameters[leaf.parameters.begin + 1]:
        leaf += 1
    if used:
        parameters = sim.net.parameters + leaf.parameters.begin + 2
        if leaf.sampler == Sampler.REPLAY:
            joint.value = read_recorded(sim, parameters)
        else:
            count = span_size(leaf.parameters) - 2
            joint.value = random_variate(stream, leaf.sampler, parameters, count)
    return leaf


@cfunc
@nogil
@exceptval(check=False)
def read_tape(sim: pointer[Simulation], t: Index, leaf: Index) -> double:
    """Return the next pre-drawn sample, calling into Python to refill an empty tape."""
    tape = sim.tapes + leaf
    if tape.remaining == 0 and sim.status == Status.RUNNING:
        with gil:
            cast(object, sim.owner).refill_tape(t, leaf)
    if tape.remaining == 0:
        sim.status = Status.UNDEFINED
        return 0.0
    tape.remaining -= 1
    tape.values += 1
    return (tape.values - 1)[0]


@cfunc
@nogil
@exceptval(check=False)
def update_single_clock(sim: pointer[Simulation], t: Index, enabled: bint) -> void:
    """Update a transition whose only clock is its entry in the event queue."""
    state = sim.transitions + t
    spent = sim.state.spent - 1
    if not enabled:
        if t != spent:
            heap_discard(sim.queue, t)
    elif state.reset or sim.queue.positions[t] == 0:
        if spent == t:
            sim.state.spent = 0
        elif spent >= 0 and sim.queue.positions[t] == 0:
            heap_rename(sim.queue, spent, t)
            sim.state.spent = 0
        heap_set(sim.queue, t, add_ticks(sim.state.now, draw_work(sim, t)))
        state.origin = sim.state.firings
    state.reset = False
    if sim.sets[TIED].size > 0:
        set_tied(sim, t, is_due(sim.queue, t, sim.state.now))


@cfunc
@nogil
@exceptval(check=False)
def update_clocks(sim: pointer[Simulation], t: Index, count: int64_t) -> void:
    """Stop or start clocks until ``count`` are running."""
    state = sim.transitions + t
    if count > state.capacity and not reserve_clocks(sim, t, count):
        return
    if state.reset or count == 0:
        while count_running(sim, t) > 0:
            preempt_clock(sim, t, count_running(sim, t) - 1)
    if state.reset:
        state.n_suspended = 0
        state.reset = False
    while count_running(sim, t) > count:
        preempt_clock(sim, t, random_index(address(sim.stream), count_running(sim, t)))
    start_clocks(sim, t, count)


@cfunc
@nogil
@exceptval(check=False)
def start_clocks(sim: pointer[Simulation], t: Index, count: int64_t) -> void:
    """Start clocks until ``count`` are running, and schedule the earliest."""
    for _ in range(count - count_running(sim, t)):
        start_clock(sim, t, 0)
    if sim.transitions[t].changed:
        schedule_transition(sim, t)


@cfunc
@inline
@nogil
@exceptval(check=False)
def start_clock(sim: pointer[Simulation], t: Index, token: Index) -> void:
    """Resume a random suspended clock, or else start a new one."""
    transition = sim.net.transitions + t
    state = sim.transitions + t
    clock = declare(Clock)
    resumes: bint = state.n_suspended > 0 and not transition.repeats_work
    if state.n_suspended > 0:
        suspended = clocks_of(sim, t).suspended
        slot = random_index(address(sim.stream), state.n_suspended)
        state.n_suspended -= 1
        clock = suspended[slot]
        suspended[slot] = suspended[state.n_suspended]
    else:
        clock.work = draw_work(sim, t)
        clock.number = state.draws
    clock.token = token
    run_clock(sim, t, address(clock), resumes)


@cfunc
@inline
@nogil
@exceptval(check=False)
def run_clock(sim: pointer[Simulation], t: Index, clock: pointer[Clock], resumes: bint) -> void:
    """Let a clock run from where it was suspended, or from the start of its latency and work."""
    transition = sim.net.transitions + t
    if not resumes:
        clock.started = sim.state.now
        clock.delayed = transition.latency > 0.0
    start: Instant = sim.state.now
    if transition.group >= 0 and not clock.delayed:
        start = change_workload(sim, transition.group, 1)
    if resumes:
        clock.due = add_ticks(add_ticks(start, clock.due.high), clock.due.low)
    else:
        clock.due = add_ticks(start, transition.latency if clock.delayed else clock.work)
    clock.origin = sim.state.firings
    insert_clock(sim, t, clock[0])


@cfunc
@nogil
@exceptval(check=False)
def preempt_clock(sim: pointer[Simulation], t: Index, slot: Index) -> void:
    """Stop a running clock, and suspend it if the memory policy keeps its work."""
    rest: pointer[Clock] = NULL
    if sim.net.transitions[t].keeps_work:
        rest = clocks_of(sim, t).suspended + sim.transitions[t].n_suspended
        sim.transitions[t].n_suspended += 1
    stop_clock(sim, t, slot, rest)


@cfunc
@inline
@nogil
@exceptval(check=False)
def stop_clock(sim: pointer[Simulation], t: Index, slot: Index, rest: pointer[Clock]) -> void:
    """Stop a running clock, and store what is left of it in ``rest`` unless that is NULL."""
    transition = sim.net.transitions + t
    clock = clocks_of(sim, t).running + slot
    reached: Instant = sim.state.now
    if transition.group >= 0 and not clock.delayed:
        reached = change_workload(sim, transition.group, -1)
    if rest != NULL:
        rest[0] = clock[0]
        rest.due = add_ticks(add_ticks(clock.due, -reached.high), -reached.low)
    remove_clock(sim, t, slot)


@cfunc
@inline
@nogil
@exceptval(check=False)
def expire_clock(sim: pointer[Simulation], t: Index) -> void:
    """Consume the earliest clock of ``t`` and record it in ``sim.expired``."""
    transition = sim.net.transitions + t
    if transition.single_clock:
        # Its event stays in the queue for the next clock that starts, because replacing is cheaper
        # than removing and inserting. During a tie, only its own next clock can take it.
        sim.state.spent = t + 1 if sim.sets[TIED].size == 0 else 0
        sim.transitions[t].reset = True
        sim.expired.origin = sim.transitions[t].origin
        return
    clocks = clocks_of(sim, t)
    slot = clocks.working.events[0].item
    sim.expired.origin = clocks.running[slot].origin
    sim.expired.work = clocks.running[slot].work
    sim.expired.clock = clocks.running[slot].number
    sim.expired_token = clocks.running[slot].token
    if sim.transitions[t].is_ranked:
        sim.expired.rank = rank_expired_clock(sim, t)
    if transition.group >= 0:
        change_workload(sim, transition.group, -1)
    remove_clock(sim, t, slot)
    if clocks.working.size[0] > 0:  # thousands of clocks do not fit into the cache
        prefetch(clocks.running + clocks.working.events[0].item)


@cfunc
@nogil
@exceptval(check=False)
def rank_expired_clock(sim: pointer[Simulation], t: Index) -> int64_t:
    """Count the tokens that are older than that of the expired clock, or else the older clocks."""
    token_place = sim.net.transitions[t].token_place
    if token_place >= 0:
        return count_older(sim, sim.token_lists + token_place, sim.expired_token)
    rank: int64_t = 0
    for other in range(count_running(sim, t)):
        rank += clocks_of(sim, t).running[other].number < sim.expired.clock
    return rank


@cfunc
@nogil
@exceptval(check=False)
def schedule_transition(sim: pointer[Simulation], t: Index) -> void:
    """Enter a transition's earliest clocks in the event queue or in its group."""
    transition = sim.net.transitions + t
    clocks = clocks_of(sim, t)
    sim.transitions[t].changed = False
    if transition.group < 0:
        heap_forward(clocks.working, sim.queue, t)
        if sim.sets[TIED].size > 0:
            set_tied(sim, t, is_due(sim.queue, t, sim.state.now))
        return
    group = sim.groups + transition.group
    members = member_heap(sim, transition.group)
    heap_forward(clocks.working, members, transition.member)
    if group.n_tied > 0:
        set_tied(sim, t, is_due(members, transition.member, group.tied_at))
    if transition.latency > 0.0:
        item = sim.net.size.transitions + sim.net.size.groups + t
        heap_forward(clocks.delayed, sim.queue, item)
        if is_due(sim.queue, item, sim.state.now):
            clear_ties(sim)


@cfunc
@nogil
@exceptval(check=False)
def end_latencies(sim: pointer[Simulation], t: Index) -> void:
    """Start the transfers of ``t`` whose latency ends now."""
    clocks = clocks_of(sim, t)
    while clocks.delayed.size[0] > 0 and coincide(clocks.delayed.events[0].due, sim.state.now):
        slot = clocks.delayed.events[0].item
        clock = clocks.running + slot
        heap_discard(clocks.delayed, slot)
        clock.due = add_ticks(change_workload(sim, sim.net.transitions[t].group, 1), clock.work)
        clock.delayed = False
        heap_set(clocks.working, slot, clock.due)
    schedule_transition(sim, t)


@cfunc
@inline
@nogil
@exceptval(check=False)
def next_expired(sim: pointer[Simulation]) -> Index:
    """Return the transition that fires now, or -1 after an error or the end of a latency."""
    if sim.sets[TIED].size == 0:
        if not may_tie(sim.queue):
            g = sim.queue.events[0].item - sim.net.size.transitions
            if g < 0:
                return sim.queue.events[0].item
            if g < sim.net.size.groups and not may_tie(member_heap(sim, g)):
                finish_first_clock(sim, g)
                return group_member(sim, g, member_heap(sim, g).events[0].item)
        if not collect_ties(sim):
            return -1
    tied: cython.int = TIED
    t = resolve_conflict(sim, address(tied), 1, sim.net.ranked_timed)
    if t < 0:
        sim.status = Status.UNDEFINED
    return t


@cfunc
@nogil
@exceptval(check=False)
def collect_ties(sim: pointer[Simulation]) -> bint:
    """Fill the set of tied transitions, unless latencies end now, which comes first."""
    first_group = sim.net.size.transitions
    first_latency = first_group + sim.net.size.groups
    count = list_earliest(sim.queue, sim.ties, 0.0)
    for item in sim.ties[:count]:
        if first_group <= item < first_latency:
            finish_first_clock(sim, item - first_group)
    for item in sim.ties[:count]:
        if item >= first_latency:
            end_latencies(sim, item - first_latency)
    if sim.state.n_stale_components > 0:
        update_group_rates(sim)
        return False
    members = sim.ties + count
    for item in sim.ties[:count]:
        if item < first_group:
            set_tied(sim, item, True)
            continue
        g = item - first_group
        sim.groups[g].tied_at = sim.groups[g].attained
        for i in range(list_earliest(member_heap(sim, g), members, 0.0)):
            set_tied(sim, group_member(sim, g, members[i]), True)
    return True


@cfunc
@inline
@nogil
@exceptval(check=False)
def restore_ties(sim: pointer[Simulation]) -> void:
    """Make the next expiries coincide if only rounding separates them, as the reference does."""
    first = sim.queue.events
    g = first.item - sim.net.size.transitions
    is_group: bint = 0 <= g < sim.net.size.groups
    window = sim.net.tolerance
    if is_group or (g < 0 and sim.net.transitions[first.item].scale.program >= 0):
        t = group_member(sim, g, member_heap(sim, g).events[0].item) if is_group else first.item
        clocks = clocks_of(sim, t)
        clock = clocks.running + clocks.working.events[0].item
        rate: double = sim.groups[g].rate if is_group else 1.0
        window = max(
            window, TIE_TOLERANCE * max(elapsed(clock.started, first.due), clock.work / rate)
        )
    window = min(window, sim.net.max_tolerance, MAX_WINDOW * elapsed(sim.state.now, first.due))
    if window > 0.0 and (
        is_crowded(sim.queue, window)
        or (is_group and is_crowded(member_heap(sim, g), window * sim.groups[g].rate))
    ):
        merge_events(sim, window)


@cfunc
@nogil
@exceptval(check=False)
def merge_events(sim: pointer[Simulation], window: double) -> void:
    """Give all events within ``window`` ticks of the first the time of the first exact one."""
    count = list_earliest(sim.queue, sim.ties, window)
    first_group = sim.net.size.transitions
    exact: pointer[Event] = NULL
    for item in sim.ties[:count]:
        event = sim.queue.events + sim.queue.positions[item] - 1
        is_exact: bint = item < first_group and sim.net.transitions[item].scale.program < 0
        if is_exact and (exact == NULL or precedes(event, exact)):
            exact = event
    target: Instant = sim.queue.events[0].due if exact == NULL else exact.due
    members = sim.ties + count
    for item in sim.ties[:count]:
        g = item - first_group
        if g >= sim.net.size.groups:
            move_clocks(sim, g - sim.net.size.groups, True, target, window)
        elif g >= 0:
            attained: Instant = member_heap(sim, g).events[0].due
            work = window * sim.groups[g].rate
            for i in range(list_earliest(member_heap(sim, g), members, work)):
                move_clocks(sim, group_member(sim, g, members[i]), False, attained, work)
        elif not sim.net.transitions[item].single_clock:
            move_clocks(sim, item, False, target, window)
        if not is_due(sim.queue, item, target):
            heap_set(sim.queue, item, target)


@cfunc
@nogil
@exceptval(check=False)
def move_clocks(
    sim: pointer[Simulation], t: Index, delayed: bint, target: Instant, window: double
) -> void:
    """Move the first latencies or expiries of ``t`` to ``target``, unless one is there already."""
    clocks = clocks_of(sim, t)
    heap = clocks.delayed if delayed else clocks.working
    if coincide(heap.events[0].due, target):
        return
    for slot in range(count_running(sim, t)):
        clock = clocks.running + slot
        if clock.delayed == delayed and elapsed(target, clock.due) <= window:
            clock.due = target
            heap_set(heap, slot, target)
    schedule_transition(sim, t)
