"""The main loop of the simulator.

A function that fails sets ``sim.status``. The loop then stops before the marking changes again, so
that Python can explain the error.
"""

from cython import (
    NULL,
    address,
    bint,
    cfunc,
    double,
    exceptval,
    inline,
    nogil,
    p_int,
    pointer,
    sizeof,
    void,
)
from cython.cimports.libc.math import INFINITY, fabs
from cython.cimports.libc.stdint import int64_t
from cython.cimports.spn.kernels.common import MAX_CLOCKS, TIME_SLICE, Index, Status, wall_time
from cython.cimports.spn.kernels.state import Firing, Simulation
from cython.cimports.spn.kernels.tables import RewardType

from spn.kernels.clock_owners import interrupt_clocks, update_timed
from spn.kernels.clock_pool import report_clocks
from spn.kernels.clocks import expire_clock, next_expired, restore_ties
from spn.kernels.controls import record_firing, record_hazards, update_pools
from spn.kernels.direct_method import choose_by_rate, draw_next_time, update_rate
from spn.kernels.event_queue import heap_discard
from spn.kernels.firing import move_tokens
from spn.kernels.memory import append_bytes
from spn.kernels.net import span_size
from spn.kernels.propagation import (
    clear_stale,
    mark_stale,
    next_immediate,
    notify_transition,
    propagate,
    sort_indices,
    update_gate,
)
from spn.kernels.rewards import add_impulses, update_average
from spn.kernels.speed_groups import update_group_rates
from spn.kernels.timers import enter_line, update_timers
from spn.kernels.tokens import match_tokens


@cfunc
@nogil
@exceptval(check=False)
def simulate(sim: pointer[Simulation], max_firings: int64_t, horizon: double) -> Status:
    """Run until there are ``max_firings`` firings in total, or up to and including the horizon."""
    sim.status = Status.RUNNING
    if not sim.state.initialised:
        initialise(sim)
    while sim.status == Status.RUNNING:
        if not sim.state.settled:
            settle(sim)
        elif sim.state.firings >= max_firings:
            return Status.DONE
        elif should_pause(sim):
            return Status.PAUSED
        else:
            process_event(sim, horizon)
    return sim.status


@cfunc
@inline
@nogil
@exceptval(check=False)
def should_pause(sim: pointer[Simulation]) -> bint:
    """Return whether the time slice is over, reading the clock every 256 calls."""
    sim.steps += 1
    return sim.steps % 256 == 0 and fabs(wall_time() - sim.slice_start) > TIME_SLICE


@cfunc
@nogil
@exceptval(check=False)
def initialise(sim: pointer[Simulation]) -> void:
    """Evaluate all gates and queue all transitions and time averages for their first update."""
    sim.state.initialised = True
    for k in range(sim.net.size.token_places):
        match_tokens(sim, k, sim.context.marking[sim.net.token_places[k].place])
    for k in range(sim.net.size.timer_places):
        enter_line(sim, k, 1)
    for gate in range(sim.net.size.gates):
        update_gate(sim, gate)
    for t in range(sim.net.size.transitions):
        notify_transition(sim, t)
    for reward in range(sim.net.size.rewards):
        if sim.net.rewards[reward].type == RewardType.TIME_AVERAGE:
            mark_stale(address(sim.stale_averages), reward)


@cfunc
@inline
@nogil
@exceptval(check=False)
def process_event(sim: pointer[Simulation], horizon: double) -> void:
    """Advance to the next timed event within the horizon, and process it."""
    if not advance_time(sim, horizon):
        return
    if sim.clock_rates != NULL:
        t = choose_by_rate(sim)
    else:
        sim.state.now = sim.queue.events[0].due
        t = next_expired(sim)
        if t < 0:
            return
        expire_clock(sim, t)
    if not fire(sim, t):
        return
    transition = sim.net.transitions + t
    if transition.local:
        timed = transition.dependents.timed
        averages = transition.dependents.averages
        update_tangible(
            sim,
            sim.net.indices + timed.begin,
            span_size(timed),
            sim.net.indices + averages.begin,
            span_size(averages),
        )
    else:
        propagate(sim, transition)
        if transition.interrupter >= 0:
            interrupt_clocks(sim, transition)
        sim.state.settled = False


@cfunc
@inline
@nogil
@exceptval(check=False)
def advance_time(sim: pointer[Simulation], horizon: double) -> bint:
    """Move to the next event, or set the status and return False."""
    time: double = INFINITY
    absorbed: bint = False
    if sim.clock_rates != NULL and sim.rate_tree[1] != 0.0:
        time = draw_next_time(sim)
    elif sim.state.n_events > 0:
        if sim.net.tolerance > 0.0:
            restore_ties(sim)
        time = sim.queue.events[0].due.high / sim.net.ticks
        if sim.net.n_hazards > 0 and sim.state.has_controls and sim.state.time < horizon:
            record_hazards(sim, min(time, horizon))
        if sim.net.n_pools > 0 and sim.state.has_controls:
            update_pools(sim)
    else:
        absorbed = True
    if absorbed or time > horizon:
        sim.status = Status.ABSORBED if absorbed else Status.HORIZON
        sim.idle_since = sim.state.time
        if sim.state.time < horizon < INFINITY:
            sim.state.time = horizon
    elif not time < INFINITY:
        sim.status = Status.UNDEFINED
    elif time > sim.state.time:
        sim.state.time = time
        sim.state.firings_at_instant = 0
    elif sim.state.firings_at_instant > sim.max_firings_at_instant:
        sim.status = Status.ZERO_TIME_LOOP
    return sim.status == Status.RUNNING


@cfunc
@inline
@nogil
@exceptval(check=False)
def fire(sim: pointer[Simulation], t: Index) -> bint:
    """Fire ``t`` and update rewards, counters and the log. Return False if it is undefined."""
    transition = sim.net.transitions + t
    counted = sim.state.started
    if (counted and not add_impulses(sim, transition)) or not move_tokens(
        address(sim.context), transition
    ):
        sim.status = Status.UNDEFINED
        sim.culprit = t
        return False
    if sim.state.has_controls:
        record_firing(sim, t)
    if counted:
        sim.state.firings += 1
    sim.state.firings_at_instant += 1
    sim.transitions[t].firings += 1
    if sim.logging and (counted or sim.logs_start):
        if not counted:
            sim.state.logged_at_start += 1
        sim.expired.time = sim.state.time
        sim.expired.transition = t
        sim.expired.instant = sim.state.now
        if not append_bytes(address(sim.log), address(sim.expired), sizeof(Firing)):
            sim.status = Status.OUT_OF_MEMORY
    return True


@cfunc
@nogil
@exceptval(check=False)
def settle(sim: pointer[Simulation]) -> void:
    """Fire immediate transitions until the marking is tangible, then update what is stale."""
    state = address(sim.state)
    while state.n_enabled_sets > 0:
        if state.firings_at_instant > sim.max_firings_at_instant:
            sim.status = Status.ZERO_TIME_LOOP
        elif should_pause(sim):
            sim.status = Status.PAUSED
        else:
            t = next_immediate(sim)
            if t < 0:
                sim.status = Status.UNDEFINED
            elif fire(sim, t):
                transition = sim.net.transitions + t
                propagate(sim, transition)
                if transition.interrupter >= 0:
                    interrupt_clocks(sim, transition)
        if sim.status != Status.RUNNING:
            return
    if sim.clock_rates == NULL and state.n_stale_timed > 1:  # clocks draw in the order of the net
        sort_indices(sim.stale_timed.items, state.n_stale_timed)
    update_tangible(
        sim,
        sim.stale_timed.items,
        state.n_stale_timed,
        sim.stale_averages.items,
        state.n_stale_averages,
    )
    clear_stale(address(sim.stale_timed))
    clear_stale(address(sim.stale_averages))
    if not state.started:  # firings that resolve the initial marking do not count
        for t in range(sim.net.size.transitions):
            sim.transitions[t].firings = 0
    state.started = state.settled = True


@cfunc
@inline
@nogil
@exceptval(check=False)
def update_tangible(
    sim: pointer[Simulation], timed: p_int, n_timed: Index, averages: p_int, n_averages: Index
) -> void:
    """Update the given transitions and rewards in a new tangible marking."""
    for reward in averages[:n_averages]:  # first, since they weight the draws of the new clocks
        if reward < sim.net.n_measured or sim.state.has_controls:
            update_average(sim, reward)
    if sim.clock_rates != NULL:
        for t in timed[:n_timed]:
            update_rate(sim, t)
    else:
        for t in timed[:n_timed]:
            update_timed(sim, t)
        if sim.state.spent:
            heap_discard(sim.queue, sim.state.spent - 1)
            sim.state.spent = 0
        if sim.state.n_stale_timers > 0:
            update_timers(sim)
        if sim.state.n_stale_components > 0 and sim.status == Status.RUNNING:
            update_group_rates(sim)
        if sim.state.n_clocks > MAX_CLOCKS and sim.status == Status.RUNNING:
            report_clocks(sim)
    bounded: bint = sim.has_bounds and sim.state.started and sim.status == Status.RUNNING
    if bounded and not sim.low <= importance(sim) < sim.high:
        sim.status = Status.CROSSED


@cfunc
@inline
@nogil
@exceptval(check=False)
def importance(sim: pointer[Simulation]) -> double:
    """Return the value of the last reward, which guides rare-event splitting."""
    return sim.rewards[sim.net.size.rewards - 1].value
