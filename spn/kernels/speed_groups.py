"""Virtual time of clocks that advance at a common, variable rate.

A clock stores the attained work of its group at which it expires, so a change of rate touches no
clock. Each group keeps a heap of its members and has one entry in the event queue.
"""

from cython import address, bint, cfunc, double, exceptval, inline, nogil, pointer, void
from cython.cimports.libc.math import fabs
from cython.cimports.spn.kernels.common import Index, Status
from cython.cimports.spn.kernels.state import TIED, GroupState, Heap, Instant, Simulation
from cython.cimports.spn.kernels.tables import Component

from spn.kernels.clock_pool import clocks_of
from spn.kernels.conflicts import clear_ties
from spn.kernels.event_queue import (
    add_ticks,
    coincide,
    elapsed,
    heap_discard,
    heap_set,
    is_due,
    is_nearly_integer,
    snap,
)
from spn.kernels.links import equal_share, share_links
from spn.kernels.propagation import clear_stale, mark_stale
from spn.kernels.rewards import set_integrand


@cfunc
@inline
@nogil
@exceptval(check=False)
def member_heap(sim: pointer[Simulation], g: Index) -> Heap:
    """Return the heap that orders the transitions of a group by virtual finishing time."""
    first = sim.net.groups[g].first_member
    return Heap(
        sim.member_events + first, sim.member_positions + first, address(sim.groups[g].n_queued)
    )


@cfunc
@inline
@nogil
@exceptval(check=False)
def group_member(sim: pointer[Simulation], g: Index, position: Index) -> Index:
    """Return the transition at a position in group ``g``."""
    return sim.net.indices[sim.net.groups[g].members.begin + position]


@cfunc
@inline
@nogil
@exceptval(check=False)
def advance_group(sim: pointer[Simulation], group: pointer[GroupState]) -> void:
    """Add the work attained since the group's last update."""
    ticks = elapsed(group.since, sim.state.now)
    if ticks != 0.0:
        work = group.rate * ticks
        is_integer: bint = fabs(snap(work) - work) <= 2.0**-50 * snap(work)  # PRODUCT_ROUNDING
        group.attained = add_ticks(group.attained, snap(work) if is_integer else work)
    group.since = sim.state.now
    group.changed = True


@cfunc
@inline
@nogil
@exceptval(check=False)
def change_workload(sim: pointer[Simulation], g: Index, change: Index) -> Instant:
    """Add or remove a working clock, and return the group's attained work."""
    group = sim.groups + g
    if sim.network.flows[g].count == 0:
        group.attained = Instant(0.0, 0.0)
        group.since = sim.state.now
        group.busy_since = sim.state.now
        component = sim.net.components + sim.net.groups[g].component
        for other in sim.net.indices[component.members.begin : component.members.end]:
            if sim.network.flows[other].count > 0:
                group.busy_since = sim.groups[other].busy_since
                break
    advance_group(sim, group)
    sim.network.flows[g].count += change
    mark_stale(address(sim.stale_components), sim.net.groups[g].component)
    return group.attained


@cfunc
@inline
@nogil
@exceptval(check=False)
def finish_first_clock(sim: pointer[Simulation], g: Index) -> void:
    """Set the attained work of a group that is due, without rounding."""
    sim.groups[g].attained = member_heap(sim, g).events[0].due
    sim.groups[g].since = sim.state.now


@cfunc
@nogil
@exceptval(check=False)
def update_group_rates(sim: pointer[Simulation]) -> void:
    """Share bandwidth in the stale components, and reschedule the groups that changed."""
    for index in sim.stale_components.items[: sim.state.n_stale_components]:
        component = sim.net.components + index
        if component.uniform_group >= 0:
            update_uniform_group(sim, component.uniform_group)
        else:
            update_competing_groups(sim, component)
    clear_stale(address(sim.stale_components))


@cfunc
@inline
@nogil
@exceptval(check=False)
def update_uniform_group(sim: pointer[Simulation], g: Index) -> void:
    """Reschedule a group that has its links to itself and shares them equally."""
    group = sim.net.groups + g
    count = sim.network.flows[g].count
    bandwidth = equal_share(group, count)
    set_group_rate(sim, g, group.speed.value * bandwidth)
    for link in sim.net.indices[group.links.begin : group.links.end]:
        set_integrand(sim.link_usage + link, count * bandwidth, sim.state.time)


@cfunc
@nogil
@exceptval(check=False)
def update_competing_groups(sim: pointer[Simulation], component: pointer[Component]) -> void:
    """Share bandwidth among the groups of a component, and reschedule those that changed."""
    if not share_links(address(sim.context), address(sim.network), component):
        sim.status = Status.UNDEFINED
        return
    for g in sim.net.indices[component.members.begin : component.members.end]:
        set_group_rate(sim, g, sim.network.flows[g].speed * sim.network.flows[g].bandwidth)
    for link in sim.net.indices[component.links.begin : component.links.end]:
        set_integrand(sim.link_usage + link, sim.network.loads[link].used, sim.state.time)


@cfunc
@inline
@nogil
@exceptval(check=False)
def set_group_rate(sim: pointer[Simulation], g: Index, rate: double) -> void:
    """Set the rate of each clock in a group, and reschedule the group if anything changed."""
    group = sim.groups + g
    if not group.changed:  # otherwise it has been advanced already
        if sim.network.flows[g].count == 0 or rate == group.rate:
            return
        advance_group(sim, group)
    group.rate = rate
    schedule_group(sim, g)


@cfunc
@inline
@nogil
@exceptval(check=False)
def schedule_group(sim: pointer[Simulation], g: Index) -> void:
    """Queue the next expiry of a group, or dequeue the group if it makes no progress."""
    group = sim.groups + g
    item = sim.net.size.transitions + g
    group.changed = False
    progressing: bint = sim.network.flows[g].count > 0 and group.rate > 0.0
    set_integrand(address(group.progress), progressing, sim.state.time)
    if progressing:
        heap_set(sim.queue, item, next_expiry(sim, g))
    else:
        heap_discard(sim.queue, item)
    if sim.sets[TIED].size > 0 and not ties_are_current(sim, g):
        clear_ties(sim)


@cfunc
@nogil
@exceptval(check=False)
def ties_are_current(sim: pointer[Simulation], g: Index) -> bint:
    """Return whether the recorded ties of a group still match its schedule."""
    group = sim.groups + g
    if not is_due(sim.queue, sim.net.size.transitions + g, sim.state.now):
        return group.n_tied == 0
    first = member_heap(sim, g).events[0].due
    return group.n_tied > 0 and coincide(first, group.tied_at) and coincide(first, group.attained)


@cfunc
@inline
@nogil
@exceptval(check=False)
def next_expiry(sim: pointer[Simulation], g: Index) -> Instant:
    """Return the instant at which the first clock of a group expires at the current rate."""
    group = sim.groups + g
    now = sim.state.now
    t = group_member(sim, g, member_heap(sim, g).events[0].item)
    clocks = clocks_of(sim, t)
    clock = clocks.running + clocks.working.events[0].item
    work = elapsed(group.attained, clock.due)
    if work <= 0.0:
        return now
    if not sim.net.transitions[t].can_tie:  # Moving its end would shift the group against others.
        return add_ticks(now, work / group.rate)
    due = add_ticks(now, snap(work / group.rate))
    # Every change of rate rounds. If the clock's lifetime is an integer up to that rounding, make
    # it exact, so that it ties with discrete delays that started with it.
    lifetime = elapsed(clock.started, due)
    if is_nearly_integer(lifetime) and snap(lifetime) > elapsed(clock.started, now):
        return add_ticks(clock.started, snap(lifetime))
    # A busy period lasts as long as all its work, whenever the later clocks have joined. The
    # rounding of a much longer period would disturb this clock.
    busy = elapsed(group.busy_since, due)
    is_exact: bint = busy < 256 * lifetime and is_nearly_integer(busy)
    is_exact = is_exact and fabs(snap(busy) - busy) <= 2.0**-45 * lifetime
    if is_exact and snap(busy) > elapsed(group.busy_since, now):
        return add_ticks(group.busy_since, snap(busy))
    return due
