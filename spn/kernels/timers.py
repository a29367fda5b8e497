"""The lines of timers, whose clocks follow their tokens; see :mod:`spn.core.net.timers`.

A token has a ``Ticket`` with its turn in the line. Each arm keeps the tokens whose clocks do not run in
a heap by turn. A firing therefore never visits the rest of a line, not even the tokens of a disabled
arm. Nor does a reset: suspended clocks are marked with the number of the update in which they stopped,
and are checked when they are next needed.

The functions take a timer place, which is called ``arm`` if it must have a transition.
"""

from cython import (
    NULL,
    address,
    bint,
    cast,
    cfunc,
    double,
    exceptval,
    inline,
    nogil,
    p_char,
    p_int,
    pointer,
    sizeof,
    void,
)
from cython.cimports.libc.stdint import int32_t, int64_t
from cython.cimports.libc.string import memcpy, memset
from cython.cimports.spn.kernels.common import UNLIMITED, Index, Status
from cython.cimports.spn.kernels.state import (
    Call,
    Event,
    Heap,
    Instant,
    Simulation,
    Ticket,
    TokenClock,
)
from cython.cimports.spn.kernels.tables import Handover, Timer

from spn.kernels.clock_pool import clocks_of, count_running, reserve_clocks
from spn.kernels.clocks import run_clock, schedule_transition, start_clock, stop_clock
from spn.kernels.event_queue import heap_discard, heap_set, snap
from spn.kernels.memory import append_bytes, resize_buffer
from spn.kernels.net import span_size
from spn.kernels.propagation import clear_stale, mark_stale, sort_indices
from spn.kernels.rewards import set_integrand
from spn.kernels.tokens import token_row

# --- storage


@cfunc
@inline
@nogil
@exceptval(check=False)
def find_arm(sim: pointer[Simulation], t: Index) -> Index:
    """Return the timer place of a transition whose clocks belong to tokens; -1 if it has none."""
    transition = sim.net.transitions + t
    place = sim.net.token_places + transition.token_place
    position: Index = transition.token_column - span_size(place.per_token)
    return -1 if position < 0 else sim.net.indices[place.timer_places.begin + position]


@cfunc
@inline
@nogil
@exceptval(check=False)
def ticket_of(sim: pointer[Simulation], place: Index, token: Index) -> pointer[Ticket]:
    """Return a pointer that is valid until the pool grows."""
    k = sim.net.timer_places[place].token_place
    row = cast(p_char, token_row(sim, sim.token_lists + k, token))
    position = sim.net.timer_places[place].column - span_size(sim.net.token_places[k].per_token)
    return cast(pointer[Ticket], row + sim.token_lists[k].first_ticket) + position


@cfunc
@inline
@nogil
@exceptval(check=False)
def ticket_clock(sim: pointer[Simulation], place: Index, token: Index) -> pointer[TokenClock]:
    """Return the clock that goes with :func:`ticket_of`."""
    row = token_row(sim, sim.token_lists + sim.net.timer_places[place].token_place, token)
    return cast(pointer[TokenClock], row + 1) + sim.net.timer_places[place].column


@cfunc
@inline
@nogil
@exceptval(check=False)
def waiting_of(sim: pointer[Simulation], arm: Index) -> Heap:
    """Return a view of the waiting tokens that is valid until the pool grows."""
    state = sim.arms + arm
    events = cast(pointer[Event], sim.pool.data + state.offset)
    return Heap(events, cast(p_int, events + state.capacity), address(state.n_waiting))


@cfunc
@nogil
@exceptval(check=False)
def reserve_waiting(sim: pointer[Simulation], arm: Index) -> bint:
    """Move the heap of an arm to a region at the end of the pool, with room for all tokens."""
    state = sim.arms + arm
    n_rows = sim.token_lists[sim.net.timer_places[arm].token_place].n_rows
    capacity: Index = n_rows + n_rows % 2  # keeps the pool aligned
    offset = sim.pool.size
    size: Index = capacity * (sizeof(Event) + sizeof(int32_t))
    if not resize_buffer(address(sim.pool), offset + size):
        sim.status = Status.OUT_OF_MEMORY
        return False
    memset(sim.pool.data + offset, 0, size)
    source = waiting_of(sim, arm)
    used = state.capacity
    state.offset = offset
    state.capacity = capacity
    memcpy(waiting_of(sim, arm).events, source.events, used * sizeof(Event))
    memcpy(waiting_of(sim, arm).positions, source.positions, used * sizeof(int32_t))
    return True


@cfunc
@inline
@nogil
@exceptval(check=False)
def touch_timer(sim: pointer[Simulation], place: Index) -> void:
    """Have a timer updated in the next tangible marking, because one of its places has changed."""
    sim.arms[place].is_touched = True
    mark_stale(address(sim.stale_timers), sim.net.timer_places[place].timer)


# --- firings


@cfunc
@inline
@nogil
@exceptval(check=False)
def let_wait(sim: pointer[Simulation], place: Index, token: Index) -> void:
    """Add a token with a turn to those that wait, if its place has an arm."""
    if sim.net.timer_places[place].arm < 0:
        return
    if token < sim.arms[place].capacity or reserve_waiting(sim, place):
        heap_set(waiting_of(sim, place), token, Instant(ticket_of(sim, place, token).turn, 0.0))


@cfunc
@inline
@nogil
@exceptval(check=False)
def pause_ticket(sim: pointer[Simulation], place: Index, token: Index, is_moving: bint) -> void:
    """Suspend the clock of a token if it runs, and else take the token from those that wait."""
    own = ticket_clock(sim, place, token)
    if own.slot:
        stop_clock(sim, sim.net.timer_places[place].arm, own.slot - 1, address(own.suspended))
        own.is_suspended = True
        ticket = ticket_of(sim, place, token)
        ticket.stopped_at = sim.timers[sim.net.timer_places[place].timer].updates
        ticket.is_handed_on = is_moving
    elif token < sim.arms[place].capacity:
        heap_discard(waiting_of(sim, place), token)


@cfunc
@nogil
@exceptval(check=False)
def hand_over(sim: pointer[Simulation], handover: pointer[Handover]) -> void:
    """Let tickets follow the tokens that the last firing has moved."""
    source: Index = handover.source
    target: Index = handover.target
    n_moved: Index = 0
    arrived: Index = 1  # the position of the first token in the target that has no ticket
    if target >= 0:
        touch_timer(sim, target)
        tokens = sim.token_lists + sim.net.timer_places[target].token_place
        arrived = tokens.n_present + 1
        while arrived > 1:
            token = token_row(sim, tokens, arrived - 1).listed
            # A token that its own clock has taken and put back is the first of these.
            if handover.requeues and token == sim.expired_token:
                drop_ticket(sim, source, token, False)
            if ticket_of(sim, target, token).turn != 0:
                break
            arrived -= 1
        if not handover.starts_again:
            n_moved = tokens.n_present + 1 - arrived
    if source >= 0:
        touch_timer(sim, source)
        tokens = sim.token_lists + sim.net.timer_places[source].token_place
        for position in range(tokens.n_present + tokens.n_departed, tokens.n_present, -1):
            token = token_row(sim, tokens, position).listed
            if n_moved > 0:
                move_ticket(sim, handover, token, arrived)
                arrived += 1
                n_moved -= 1
            else:
                drop_ticket(sim, source, token, not handover.starts_again)
    if target >= 0:
        enter_line(sim, target, arrived)


@cfunc
@inline
@nogil
@exceptval(check=False)
def enter_line(sim: pointer[Simulation], place: Index, first: Index) -> void:
    """Give new turns to the tokens of a place, from the one at position ``first``."""
    tokens = sim.token_lists + sim.net.timer_places[place].token_place
    state = sim.timers + sim.net.timer_places[place].timer
    for position in range(first, tokens.n_present + 1):
        token = token_row(sim, tokens, position).listed
        state.turns += 1
        ticket_of(sim, place, token).turn = state.turns
        let_wait(sim, place, token)


@cfunc
@inline
@nogil
@exceptval(check=False)
def drop_ticket(sim: pointer[Simulation], place: Index, token: Index, may_pass_on: bint) -> void:
    """Take a token out of the line. Its clock ends, unless the timer passes it on."""
    member = sim.net.timer_places + place
    own = ticket_clock(sim, place, token)
    passes_on: bint = may_pass_on and sim.net.timers[member.timer].passes_on
    if own.slot and not passes_on:
        stop_clock(sim, member.arm, own.slot - 1, NULL)
    else:
        pause_ticket(sim, place, token, False)
    if passes_on and has_work(sim, place, token):
        clocks_of(sim, member.arm).suspended[sim.transitions[member.arm].n_suspended] = (
            own.suspended
        )
        sim.transitions[member.arm].n_suspended += 1
    own.is_suspended = False
    ticket_of(sim, place, token).turn = 0


@cfunc
@inline
@nogil
@exceptval(check=False)
def move_ticket(
    sim: pointer[Simulation], handover: pointer[Handover], token: Index, position: Index
) -> void:
    """Give the ticket and clock of a departed token to the one at a position of the target."""
    source = sim.net.timer_places + handover.source
    target = sim.net.timer_places + handover.target
    successor = token_row(sim, sim.token_lists + target.token_place, position).listed
    pause_ticket(sim, handover.source, token, True)
    own = ticket_clock(sim, handover.source, token)
    ticket_clock(sim, handover.target, successor)[0] = own[0]
    own.is_suspended = False
    old = ticket_of(sim, handover.source, token)
    ticket = ticket_of(sim, handover.target, successor)
    ticket[0] = old[0]
    old.turn = 0
    if source.arm < 0:  # It returns from a pause, and has to queue again.
        sim.timers[source.timer].turns += 1
        ticket.turn = sim.timers[source.timer].turns
        ticket.is_handed_on = False
    let_wait(sim, handover.target, successor)


@cfunc
@inline
@nogil
@exceptval(check=False)
def has_work(sim: pointer[Simulation], place: Index, token: Index) -> bint:
    """Return whether a token has a suspended clock that no reset has ended."""
    state = sim.timers + sim.net.timer_places[place].timer
    is_suspended = ticket_clock(sim, place, token).is_suspended
    return is_suspended and ticket_of(sim, place, token).stopped_at >= state.valid_from


# --- tangible markings


@cfunc
@nogil
@exceptval(check=False)
def update_timers(sim: pointer[Simulation]) -> void:
    """Update the timers that firings have touched, in the order of the net."""
    if sim.state.n_stale_timers > 1:
        sort_indices(sim.stale_timers.items, sim.state.n_stale_timers)
    for k in sim.stale_timers.items[: sim.state.n_stale_timers]:
        if sim.status == Status.RUNNING:
            update_timer(sim, sim.net.timers + k)
            sim.timers[k].updates += 1
    clear_stale(address(sim.stale_timers))


@cfunc
@inline
@nogil
@exceptval(check=False)
def update_timer(sim: pointer[Simulation], timer: pointer[Timer]) -> void:
    """Run the clocks of the first tokens whose arms have room, one for each server."""
    if sim.timers[timer - sim.net.timers].reset:
        reset_timer(sim, timer)
    n_free: int64_t = timer.servers
    n_waiting: Index = 0
    for arm in range(timer.arms.begin, timer.arms.end):
        state = sim.arms + arm
        if state.is_touched:
            t = sim.net.timer_places[arm].arm
            if count_running(sim, t) > state.room:
                limit_arm(sim, arm, state.room)
            state.n_running = count_running(sim, t)
        n_free -= state.n_running
        n_waiting += state.n_waiting
    # All clocks stop before any starts, so that the order of the clocks is that of the reference.
    sim.calls.size = 0
    while n_waiting > 0 and sim.status == Status.RUNNING:
        n_waiting -= 1  # A token that is preempted now is not called again.
        first = find_first_waiting(sim, timer)
        if first < 0:
            break
        head: Event = waiting_of(sim, first).events[0]
        if is_full(sim, first):
            preempt_last(sim, first)
        elif n_free > 0:
            n_free -= 1
        elif not displace(sim, timer, head.due.high):
            break
        heap_discard(waiting_of(sim, first), head.item)
        sim.arms[first].n_called += 1
        sim.arms[first].is_touched = True
        call: Call = Call(first, head.item)
        if not append_bytes(address(sim.calls), address(call), sizeof(Call)):
            sim.status = Status.OUT_OF_MEMORY
    for call in cast(pointer[Call], sim.calls.data)[: sim.calls.size // sizeof(Call)]:
        run_ticket(sim, timer, call.place, call.token)
    for arm in range(timer.arms.begin, timer.arms.end):
        if sim.arms[arm].is_touched:
            sim.arms[arm].is_touched = False
            t = sim.net.timer_places[arm].arm
            sim.arms[arm].n_running = count_running(sim, t)
            set_integrand(address(sim.transitions[t].clocks), count_running(sim, t), sim.state.time)
            if sim.transitions[t].changed:
                schedule_transition(sim, t)


@cfunc
@nogil
@exceptval(check=False)
def reset_timer(sim: pointer[Simulation], timer: pointer[Timer]) -> void:
    """End all clocks of a timer. Its tokens keep their turns."""
    for arm in range(timer.arms.begin, timer.arms.end):
        limit_arm(sim, arm, 0)
        sim.arms[arm].is_touched = True
        sim.transitions[sim.net.timer_places[arm].arm].n_suspended = 0
    state = sim.timers + (timer - sim.net.timers)
    state.reset = False
    state.valid_from = state.updates + 1


@cfunc
@nogil
@exceptval(check=False)
def limit_arm(sim: pointer[Simulation], arm: Index, count: int64_t) -> void:
    """Let the last tokens of an arm wait, until at most ``count`` of its clocks run."""
    t = sim.net.timer_places[arm].arm
    while count_running(sim, t) > count:
        if count > 0:
            preempt_last(sim, arm)
        else:  # The order does not matter if all clocks stop.
            token = clocks_of(sim, t).running[count_running(sim, t) - 1].token
            pause_ticket(sim, arm, token, False)
            let_wait(sim, arm, token)


@cfunc
@inline
@nogil
@exceptval(check=False)
def is_full(sim: pointer[Simulation], arm: Index) -> bint:
    """Return whether an arm has no room for another clock."""
    state = sim.arms + arm
    return count_running(sim, sim.net.timer_places[arm].arm) + state.n_called >= state.room


@cfunc
@inline
@nogil
@exceptval(check=False)
def find_first_waiting(sim: pointer[Simulation], timer: pointer[Timer]) -> Index:
    """Return the arm of the first waiting token for which that arm has or can make room, or -1."""
    first: Index = -1
    earliest: double = UNLIMITED
    for arm in range(timer.arms.begin, timer.arms.end):
        if sim.arms[arm].n_waiting > 0:
            turn = waiting_of(sim, arm).events[0].due.high
            if turn < earliest and (not is_full(sim, arm) or runs_later(sim, arm, turn)):
                first = arm
                earliest = turn
    return first


@cfunc
@inline
@nogil
@exceptval(check=False)
def runs_later(sim: pointer[Simulation], arm: Index, turn: double) -> bint:
    """Return whether an arm runs the clock of a token with a later turn. That is rare."""
    if sim.arms[arm].last_turn > turn:
        find_last_running(sim, arm)
    return sim.arms[arm].last_turn > turn


@cfunc
@nogil
@exceptval(check=False)
def find_last_running(sim: pointer[Simulation], arm: Index) -> Index:
    """Return the last token whose clock runs in an arm, or 0, and make ``last_turn`` exact."""
    t = sim.net.timer_places[arm].arm
    last: Index = 0
    sim.arms[arm].last_turn = 0
    for slot in range(count_running(sim, t)):
        token = clocks_of(sim, t).running[slot].token
        if ticket_of(sim, arm, token).turn > sim.arms[arm].last_turn:
            sim.arms[arm].last_turn = ticket_of(sim, arm, token).turn
            last = token
    return last


@cfunc
@nogil
@exceptval(check=False)
def preempt_last(sim: pointer[Simulation], arm: Index) -> void:
    """Let the last token whose clock runs in an arm wait."""
    token = find_last_running(sim, arm)
    sim.arms[arm].is_touched = True
    pause_ticket(sim, arm, token, False)
    let_wait(sim, arm, token)


@cfunc
@inline
@nogil
@exceptval(check=False)
def displace(sim: pointer[Simulation], timer: pointer[Timer], turn: double) -> bint:
    """Take the server from the last token that has one, if that comes after a turn."""
    last: Index = -1
    for arm in range(timer.arms.begin, timer.arms.end):
        if runs_later(sim, arm, turn):
            last = arm
            turn = sim.arms[arm].last_turn
    if last >= 0:
        preempt_last(sim, last)
    return last >= 0


@cfunc
@inline
@nogil
@exceptval(check=False)
def run_ticket(sim: pointer[Simulation], timer: pointer[Timer], arm: Index, token: Index) -> void:
    """Continue the clock of a token that has been called, or give it another."""
    t = sim.net.timer_places[arm].arm
    transition = sim.net.transitions + t
    state = sim.arms + arm
    count: int64_t = count_running(sim, t) + state.n_called
    state.n_called -= 1
    if count > sim.transitions[t].capacity and not reserve_clocks(sim, t, count):
        return
    own = ticket_clock(sim, arm, token)
    ticket = ticket_of(sim, arm, token)
    is_recent: bint = ticket.stopped_at == sim.timers[timer - sim.net.timers].updates
    goes_on: bint = ticket.is_handed_on and is_recent
    if (goes_on or timer.keeps_work) and has_work(sim, arm, token):
        clock = address(own.suspended)
        if ticket.factor != transition.factor:  # A constant speed is part of the work.
            ratio = transition.factor / ticket.factor
            clock.due = Instant(snap((clock.due.high + clock.due.low) * ratio), 0.0)
            clock.work *= ratio
        clock.token = token
        run_clock(sim, t, clock, goes_on or not transition.repeats_work)
    else:
        start_clock(sim, t, token)
    own.is_suspended = False
    own.slot = count_running(sim, t)
    ticket.factor = transition.factor
    state.last_turn = max(state.last_turn, ticket.turn)
