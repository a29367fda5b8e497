"""Propagation of a firing to whatever depends on the places that it changes.

Immediate transitions are updated at once. Everything else is marked as stale until the marking is
tangible. Three devices keep the cost independent of the size of the net:

- A transition with many conditions, such as a barrier, first retries the one that last failed.
- A transition is on the watch list of a shared place only while its other conditions hold. Both
  ideas come from the watched literals of SAT solvers (Moskewicz et al., DAC 2001).
- Immediate transitions that wait for the same lock are enabled together by opening a gate.
"""

from cython import NULL, address, bint, cfunc, exceptval, inline, nogil, p_int, pointer, void
from cython.cimports.libc.stdint import int64_t
from cython.cimports.spn.kernels.common import Index
from cython.cimports.spn.kernels.state import UNGATED, Simulation, Watcher, WorkList
from cython.cimports.spn.kernels.tables import Dependents, Transition

from spn.kernels.conflicts import resolve_conflict, set_candidate
from spn.kernels.expressions import invalidate
from spn.kernels.firing import enabling_degree, satisfies
from spn.kernels.net import span_size
from spn.kernels.tokens import follow_tokens


@cfunc
@inline
@nogil
@exceptval(check=False)
def mark_stale(stale: pointer[WorkList], item: Index) -> void:
    """Add an item to a work list unless it is already there."""
    if not stale.contains[item]:
        stale.contains[item] = True
        stale.items[stale.size[0]] = item
        stale.size[0] += 1


@cfunc
@inline
@nogil
@exceptval(check=False)
def clear_stale(stale: pointer[WorkList]) -> void:
    """Empty a work list in time proportional to its length."""
    for item in stale.items[: stale.size[0]]:
        stale.contains[item] = False
    stale.size[0] = 0


@cfunc
@nogil
@exceptval(check=False)
def sort_indices(items: p_int, count: Index) -> void:
    """Shell sort, which is fast on the short and nearly sorted lists that firings produce."""
    gap: Index = 1
    while 9 * gap < count:
        gap = 3 * gap + 1
    while gap > 0:
        for i in range(gap, count):
            item = items[i]
            hole: Index = i
            while hole >= gap and items[hole - gap] > item:
                items[hole] = items[hole - gap]
                hole -= gap
            items[hole] = item
        gap //= 3


@cfunc
@nogil
@exceptval(check=False)
def propagate(sim: pointer[Simulation], transition: pointer[Transition]) -> void:
    """Invalidate or update everything that a firing of the transition can affect."""
    net = address(sim.net)
    if span_size(transition.moved_tokens) > 0:
        follow_tokens(sim, transition)
    # Guards of immediate transitions must not see outdated subexpressions.
    if span_size(transition.dependents.subexpressions) > 0:
        invalidate(address(sim.context), transition.dependents.subexpressions)
    for shared in net.indices[transition.changed_shared.begin : transition.changed_shared.end]:
        if span_size(net.shared_places[shared].dependents.subexpressions) > 0:
            invalidate(address(sim.context), net.shared_places[shared].dependents.subexpressions)
    for t in net.indices[transition.resets.begin : transition.resets.end]:
        sim.transitions[t].reset = True
    notify_dependents(sim, address(transition.dependents))
    for shared in net.indices[transition.changed_shared.begin : transition.changed_shared.end]:
        place = net.shared_places + shared
        notify_dependents(sim, address(place.dependents))
        for gate in range(place.gates.begin, place.gates.end):
            update_gate(sim, gate)
        # Backwards, because the last watcher replaces one that leaves.
        for i in range(sim.n_watchers[shared] - 1, -1, -1):
            notify_transition(sim, sim.watchers[place.first_watcher + i].transition)


@cfunc
@inline
@nogil
@exceptval(check=False)
def notify_dependents(sim: pointer[Simulation], dependents: pointer[Dependents]) -> void:
    """Update dependent immediate transitions, and mark the other dependents as stale."""
    net = address(sim.net)
    for t in net.indices[dependents.timed.begin : dependents.timed.end]:
        mark_stale(address(sim.stale_timed), t)
    for reward in net.indices[dependents.averages.begin : dependents.averages.end]:
        mark_stale(address(sim.stale_averages), reward)
    for t in net.indices[dependents.immediates.begin : dependents.immediates.end]:
        update_immediate(sim, t)
    for g in net.indices[dependents.speeds.begin : dependents.speeds.end]:
        if sim.clock_rates != NULL:
            for t in net.indices[net.groups[g].members.begin : net.groups[g].members.end]:
                mark_stale(address(sim.stale_timed), t)
        elif sim.network.flows[g].count > 0:
            mark_stale(address(sim.stale_components), net.groups[g].component)


@cfunc
@inline
@nogil
@exceptval(check=False)
def notify_transition(sim: pointer[Simulation], t: Index) -> void:
    """Mark a timed transition as stale, or update an immediate one at once."""
    if sim.net.transitions[t].ordinal >= 0:
        mark_stale(address(sim.stale_timed), t)
    else:
        update_immediate(sim, t)


@cfunc
@inline
@nogil
@exceptval(check=False)
def tracked_degree(sim: pointer[Simulation], t: Index) -> int64_t:
    """Return the enabling degree, and keep the transition's watch lists up to date."""
    transition = sim.net.transitions + t
    if transition.sole_input >= 0:
        return sim.context.marking[transition.sole_input]
    return general_degree(sim, t)


@cfunc
@nogil
@exceptval(check=False)
def general_degree(sim: pointer[Simulation], t: Index) -> int64_t:
    """Evaluate all conditions of a transition; kept out of line to save its callers' registers."""
    transition = sim.net.transitions + t
    if transition.tracked and not check_private_conditions(sim, t):
        return 0
    return enabling_degree(address(sim.context), transition)


@cfunc
@nogil
@exceptval(check=False)
def check_private_conditions(sim: pointer[Simulation], t: Index) -> bint:
    """Test the conditions on unshared places, and watch the shared ones only if they hold."""
    transition = sim.net.transitions + t
    state = sim.transitions + t
    first: Index = transition.conditions.begin
    end: Index = transition.conditions.end
    if transition.gate >= 0:  # the gate stands for the last condition
        end -= 1
    count: Index = transition.n_private
    satisfied: bint = True
    for _ in range(count):
        if not satisfies(sim.context.marking, sim.net.conditions + first + state.blocker):
            satisfied = False
            break
        state.blocker = state.blocker + 1 if state.blocker + 1 < count else 0
    if satisfied != state.watching:
        state.watching = satisfied
        for condition in range(first + count, end):
            set_watcher(sim, Watcher(t, condition), satisfied)
    return satisfied


@cfunc
@inline
@nogil
@exceptval(check=False)
def set_watcher(sim: pointer[Simulation], watcher: Watcher, present: bint) -> void:
    """Subscribe a condition to changes of its shared place, or unsubscribe it."""
    shared = sim.net.conditions[watcher.condition].shared
    watchers = sim.watchers + sim.net.shared_places[shared].first_watcher
    if present:
        position = sim.n_watchers[shared]
        sim.n_watchers[shared] += 1
    else:
        position = sim.watcher_positions[watcher.condition]
        sim.n_watchers[shared] -= 1
        watcher = watchers[sim.n_watchers[shared]]
    watchers[position] = watcher
    sim.watcher_positions[watcher.condition] = position


@cfunc
@inline
@nogil
@exceptval(check=False)
def next_immediate(sim: pointer[Simulation]) -> Index:
    """Choose an enabled immediate transition. Return -1 if the choice is undefined."""
    state = address(sim.state)
    ranked = sim.net.ranked_immediates
    first = sim.sets + sim.enabled_sets[0]
    if state.n_enabled_sets == 1 and first.size == 1 and first.n_weighted + state.n_undefined == 0:
        return sim.net.indices[ranked.begin + first.checksum]
    return resolve_conflict(sim, sim.enabled_sets, state.n_enabled_sets, ranked)


@cfunc
@inline
@nogil
@exceptval(check=False)
def update_immediate(sim: pointer[Simulation], t: Index) -> void:
    """Re-evaluate the enabling of an immediate transition and update its candidate set."""
    transition = sim.net.transitions + t
    enabled: bint
    if transition.gate >= 0:
        enabled = check_private_conditions(sim, t)
        for i in range(
            transition.conditions.begin + transition.n_private, transition.conditions.end - 1
        ):
            enabled = enabled and satisfies(sim.context.marking, sim.net.conditions + i)
    else:
        # An undefined degree is an error only if no higher priority is enabled.
        degree = tracked_degree(sim, t)
        enabled = degree != 0
        if degree < 0 or sim.state.n_undefined:
            if sim.transitions[t].undefined:
                sim.state.n_undefined -= 1
            if degree < 0:
                sim.state.n_undefined += 1
            sim.transitions[t].undefined = degree < 0
    index: Index = UNGATED + 1 + transition.gate
    if set_candidate(sim, sim.sets + index, transition, enabled):
        update_enabled_sets(sim, index)


@cfunc
@inline
@nogil
@exceptval(check=False)
def update_gate(sim: pointer[Simulation], g: Index) -> void:
    """Open or close a gate according to the token count of its place."""
    gate = sim.net.gates + g
    tokens = sim.context.marking[gate.place]
    sim.sets[UNGATED + 1 + g].closed = not gate.minimum <= tokens <= gate.maximum
    update_enabled_sets(sim, UNGATED + 1 + g)


@cfunc
@inline
@nogil
@exceptval(check=False)
def update_enabled_sets(sim: pointer[Simulation], index: Index) -> void:
    """List a candidate set as enabled exactly if it is non-empty and its gate is open."""
    candidates = sim.sets + index
    enabled: bint = candidates.size > 0 and not candidates.closed
    if enabled and candidates.position == 0:
        sim.enabled_sets[sim.state.n_enabled_sets] = index
        sim.state.n_enabled_sets += 1
        candidates.position = sim.state.n_enabled_sets
    elif not enabled and candidates.position > 0:
        sim.state.n_enabled_sets -= 1
        last = sim.enabled_sets[sim.state.n_enabled_sets]
        sim.enabled_sets[candidates.position - 1] = last
        sim.sets[last].position = candidates.position
        candidates.position = 0
