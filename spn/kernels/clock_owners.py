"""Which clocks run after a firing, given whether they belong to tokens or to their transition."""

from cython import NULL, address, cfunc, exceptval, inline, nogil, pointer, void
from cython.cimports.libc.stdint import int64_t
from cython.cimports.spn.kernels.common import Index, Status
from cython.cimports.spn.kernels.state import Simulation
from cython.cimports.spn.kernels.tables import Transition

from spn.kernels.clock_pool import clocks_of, count_running, reserve_clocks
from spn.kernels.clocks import (
    preempt_clock,
    run_clock,
    schedule_transition,
    start_clock,
    start_clocks,
    update_clocks,
    update_single_clock,
)
from spn.kernels.controls import record_rate
from spn.kernels.propagation import mark_stale, tracked_degree
from spn.kernels.rewards import set_integrand
from spn.kernels.sampling import random_index
from spn.kernels.timers import find_arm, hand_over, limit_arm, touch_timer
from spn.kernels.tokens import token_clock, token_row


@cfunc
@inline
@nogil
@exceptval(check=False)
def update_timed(sim: pointer[Simulation], t: Index) -> void:
    """Match the clocks of a timed transition to its enabling degree in a new tangible marking."""
    transition = sim.net.transitions + t
    state = sim.transitions + t
    count: int64_t = min(tracked_degree(sim, t), transition.servers)
    if count < 0:
        sim.status = Status.UNDEFINED
        return
    set_integrand(address(state.clocks), count, sim.state.time)
    if sim.state.has_controls:
        record_rate(sim, t, count * sim.net.sources[t].rate)
    if transition.single_clock:
        update_single_clock(sim, t, count > 0)
    elif transition.token_place >= 0:
        update_token_clocks(sim, t, count)
    elif state.reset or count < count_running(sim, t) or count > state.capacity:
        update_clocks(sim, t, count)
    elif count > count_running(sim, t):
        start_clocks(sim, t, count)
    elif state.changed:
        schedule_transition(sim, t)


@cfunc
@nogil
@exceptval(check=False)
def update_token_clocks(sim: pointer[Simulation], t: Index, count: int64_t) -> void:
    """Run one clock for each of ``count`` tokens, which are all tokens of the place or none."""
    arm = find_arm(sim, t)
    if arm >= 0:  # The timer is updated once all its arms know their room.
        sim.arms[arm].room = count
        if sim.transitions[t].reset:
            sim.transitions[t].reset = False
            sim.timers[sim.net.timer_places[arm].timer].reset = True
        touch_timer(sim, arm)
        return
    state = sim.transitions + t
    tokens = sim.token_lists + sim.net.transitions[t].token_place
    if count > state.capacity and not reserve_clocks(sim, t, count):
        return
    if state.reset:
        for position in range(tokens.n_present, 0, -1):
            release_token_clock(sim, t, token_row(sim, tokens, position).listed)
        state.n_suspended = 0
        state.reset = False
    while count_running(sim, t) > count:
        suspend_token_clock(sim, t, count_running(sim, t) - 1)
    position = tokens.n_present  # new tokens are usually last
    while count_running(sim, t) < count:
        start_token_clock(sim, t, token_row(sim, tokens, position).listed)
        position -= 1
    if state.changed:
        schedule_transition(sim, t)


@cfunc
@nogil
@exceptval(check=False)
def interrupt_clocks(sim: pointer[Simulation], fired: pointer[Transition]) -> void:
    """Stop the clocks whose tokens a firing has taken, before other tokens can replace these."""
    if sim.clock_rates != NULL:  # The direct method has no clocks.
        return
    net = address(sim.net)
    interrupter = net.interrupters + fired.interrupter
    for k in range(interrupter.handovers.begin, interrupter.handovers.end):
        hand_over(sim, net.handovers + k)
    for k in net.indices[fired.moved_tokens.begin : fired.moved_tokens.end]:
        release_departed_tokens(sim, k)
    for t in net.indices[interrupter.renewals.begin : interrupter.renewals.end]:
        n_suspended = sim.transitions[t].n_suspended
        release_token_clock(sim, t, sim.expired_token)
        sim.transitions[t].n_suspended = n_suspended  # A reset discards the work.
    for k in net.indices[interrupter.contested.begin : interrupter.contested.end]:
        contested = net.contested_places + k
        tokens = sim.context.marking[contested.place]
        for i in range(contested.demands.begin, contested.demands.end):
            limit_clocks(sim, net.demands[i].transition, tokens // net.demands[i].tokens)


@cfunc
@inline
@nogil
@exceptval(check=False)
def release_departed_tokens(sim: pointer[Simulation], k: Index) -> void:
    """Stop the clocks of the tokens that have left token place ``k``."""
    tokens = sim.token_lists + k
    per_token = sim.net.token_places[k].per_token
    for position in range(tokens.n_present + tokens.n_departed, tokens.n_present, -1):
        token = token_row(sim, tokens, position).listed
        for t in sim.net.indices[per_token.begin : per_token.end]:
            release_token_clock(sim, t, token)
    tokens.n_departed = 0


@cfunc
@nogil
@exceptval(check=False)
def limit_clocks(sim: pointer[Simulation], t: Index, count: int64_t) -> void:
    """Stop clocks until at most ``count`` are running."""
    if sim.net.transitions[t].single_clock:
        if count == 0:
            sim.transitions[t].reset = True
            mark_stale(address(sim.stale_timed), t)
        return
    if sim.net.transitions[t].token_place >= 0:  # An arm has lost the server that it borrows.
        limit_arm(sim, find_arm(sim, t), count)
        touch_timer(sim, find_arm(sim, t))
        return
    while count_running(sim, t) > count:
        slot: Index = count_running(sim, t) - 1
        if count > 0:  # No number is drawn if all clocks have to stop.
            slot = random_index(address(sim.stream), count_running(sim, t))
        preempt_clock(sim, t, slot)
        mark_stale(address(sim.stale_timed), t)


@cfunc
@nogil
@exceptval(check=False)
def release_token_clock(sim: pointer[Simulation], t: Index, token: Index) -> void:
    """Take a token's clock from it. Work that the memory policy keeps can go to any token."""
    own = token_clock(sim, t, token)
    if own.slot:
        preempt_clock(sim, t, own.slot - 1)
    elif own.is_suspended:
        own.is_suspended = False
        clocks_of(sim, t).suspended[sim.transitions[t].n_suspended] = own.suspended
        sim.transitions[t].n_suspended += 1


@cfunc
@nogil
@exceptval(check=False)
def suspend_token_clock(sim: pointer[Simulation], t: Index, slot: Index) -> void:
    """Stop a running clock. Work that the memory policy keeps stays with its token."""
    clocks = clocks_of(sim, t)
    own = token_clock(sim, t, clocks.running[slot].token)
    preempt_clock(sim, t, slot)
    if sim.net.transitions[t].keeps_work:
        sim.transitions[t].n_suspended -= 1
        own.suspended = clocks.suspended[sim.transitions[t].n_suspended]
        own.is_suspended = True


@cfunc
@nogil
@exceptval(check=False)
def start_token_clock(sim: pointer[Simulation], t: Index, token: Index) -> void:
    """Give a token a running clock, unless it has one."""
    own = token_clock(sim, t, token)
    if own.slot:
        return
    if own.is_suspended:
        own.is_suspended = False
        run_clock(sim, t, address(own.suspended), not sim.net.transitions[t].repeats_work)
    else:
        start_clock(sim, t, token)
    own.slot = count_running(sim, t)
