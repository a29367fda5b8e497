"""The Python interface of the simulation kernel."""

from typing import Any

from cython import (
    NULL,
    address,
    bint,
    cast,
    cclass,
    cfunc,
    double,
    exceptval,
    final,
    gil,
    nogil,
    p_char,
    p_void,
    pointer,
    sizeof,
    void,
)
from cython.cimports.libc.math import INFINITY
from cython.cimports.libc.stdint import int64_t
from cython.cimports.libc.stdlib import free
from cython.cimports.libc.string import memcpy
from cython.cimports.spn.kernels.common import (
    UNLIMITED,
    Index,
    Int64Matrix,
    Int64Vector,
    Matrix,
    Status,
    Vector,
    wall_time,
)
from cython.cimports.spn.kernels.state import Simulation, Stream, Tape

from spn.kernels.clock_pool import clocks_of, count_running
from spn.kernels.controls import add_controls
from spn.kernels.event_loop import simulate
from spn.kernels.event_queue import elapsed
from spn.kernels.firing import move_tokens
from spn.kernels.memory import Arena
from spn.kernels.net import NetTables, load_table, new_context
from spn.kernels.rewards import integral_at, read_reward
from spn.kernels.sampling import stream_from_words
from spn.kernels.snapshots import allocate_simulation, load_state, save_state, state_size


@cfunc
@nogil
@exceptval(check=False)
def add_counters(sim: pointer[Simulation], out: Matrix, sign: double) -> void:
    """Add or subtract the counters of all transitions."""
    for t in range(sim.net.size.transitions):
        state = sim.transitions + t
        g = sim.net.transitions[t].group
        grouped: bint = g >= 0 and sim.clock_rates == NULL
        progress = sim.groups[g].progress if grouped else state.progress
        out[0, t] += sign * state.firings
        out[1, t] += sign * integral_at(state.clocks, sim.state.time)
        out[2, t] += sign * integral_at(progress, sim.state.time)
        out[3, t] += sign * state.draws
        out[4, t] += sign * state.offers
        out[5, t] += sign * state.expected


@cfunc
@nogil
@exceptval(-1)
def simulate_checking(
    sim: pointer[Simulation], max_firings: int64_t, horizon: double, check: Any
) -> Index:
    """Simulate, and call ``check`` after each time slice. Return the status."""
    status: Index = simulate(sim, max_firings, horizon)
    while status == Status.PAUSED:
        with gil:
            check()
        sim.slice_start = wall_time()
        status = simulate(sim, max_firings, horizon)
    return status


@final
@cclass
class Trajectory:
    """One trajectory; see :class:`spn.simulation.engines.compiled.CompiledTrajectory`.

    ``clock_rates`` holds the rate of one clock of each timed transition for the direct method, and
    is None for the event queue.
    """

    sim: Simulation
    arena: Arena
    tables: NetTables
    draw_block: Any
    tape_blocks: Any
    tape_error: Any

    def __init__(self, tables: NetTables, clock_rates: Any, max_clocks: int64_t) -> None:
        self.tables = tables
        self.arena = Arena()
        self.sim.net = tables.net
        self.sim.max_clocks = max_clocks
        self.sim.culprit = -1
        allocate_simulation(address(self.sim), self.arena, clock_rates is not None)
        if clock_rates is not None:
            load_table(self.arena, clock_rates, address(self.sim.clock_rates))

    def __dealloc__(self) -> None:
        free(self.sim.pool.data)
        free(self.sim.log.data)
        free(self.sim.departures.data)
        free(self.sim.calls.data)

    def run(self, max_firings: int64_t, horizon: double) -> int:
        """Continue for at most one time slice, and return the status."""
        self.sim.slice_start = wall_time()
        with nogil:
            status: Index = simulate(address(self.sim), max_firings, horizon)
        if self.tape_error is not None:
            raise self.tape_error
        return status

    def replicate(
        self, start: bytes, times: Vector, count: Index, sums: Matrix, controls: Vector, check: Any
    ) -> tuple[int, int]:
        """Run ``count`` times from a saved state, and return the last status and the firings.

        Adds the reward totals at each time to the first ``len(times)`` rows of ``sums``, and the
        rates to the other rows. Adds the final totals of the control variates to ``controls``,
        unless that is empty. Calls ``check`` after each time slice.
        """
        sim = address(self.sim)
        data: p_char = start
        size = len(start)
        n_times = len(times)
        firings: int64_t = 0
        status: Index = Status.HORIZON
        sim.slice_start = wall_time()
        with nogil:
            for step in range(count * n_times):
                k: Index = step % n_times
                if k == 0 and not load_state(sim, data, size):
                    status = Status.OUT_OF_MEMORY
                    break
                status = simulate_checking(sim, UNLIMITED, times[k], check)
                if status not in (Status.HORIZON, Status.ABSORBED):
                    break
                for i in range(sim.net.n_measured):
                    reward = read_reward(sim, i)
                    sums[k, i] += reward.total
                    sums[n_times + k, i] += reward.value
                if k == n_times - 1:
                    firings += sim.state.firings
                    if len(controls):
                        add_controls(sim, address(controls[0]))
        return status, firings

    def absorb(
        self, start: bytes, horizon: double, max_firings: int64_t, ends: Matrix, check: Any
    ) -> tuple[int, int, int]:
        """Run from a saved state until absorption or the horizon, once for each row of ``ends``.

        A row gets the time of the absorption or infinity, the marking, the reward totals, and any
        totals of control variates. Returns the number of complete runs, their firings, and the last
        status. The next run, if any, is left where it reached ``max_firings`` or failed. Calls
        ``check`` after each time slice.
        """
        sim = address(self.sim)
        data: p_char = start
        size = len(start)
        first_reward: Index = 1 + sim.net.size.places
        first_control: Index = first_reward + sim.net.n_measured
        firings: int64_t = 0
        done: Index = 0
        status: Index = Status.HORIZON
        sim.slice_start = wall_time()
        with nogil:
            while done < ends.shape[0]:
                if not load_state(sim, data, size):
                    status = Status.OUT_OF_MEMORY
                    break
                status = simulate_checking(sim, max_firings, horizon, check)
                if status not in (Status.HORIZON, Status.ABSORBED):
                    break
                ends[done, 0] = sim.idle_since if status == Status.ABSORBED else INFINITY
                for p in range(sim.net.size.places):
                    ends[done, 1 + p] = sim.context.marking[p]
                for i in range(sim.net.n_measured):
                    ends[done, first_reward + i] = read_reward(sim, i).total
                if ends.shape[1] > first_control:
                    add_controls(sim, address(ends[done, first_control]))
                firings += sim.state.firings
                done += 1
        return done, firings, status

    def limit_firings_at_instant(self, count: int64_t) -> None:
        """Set how many firings at one instant count as a zero-time loop."""
        self.sim.max_firings_at_instant = count

    def set_bounds(self, low: double, high: double) -> None:
        """Stop with CROSSED when the value of the last reward leaves [low, high)."""
        self.sim.has_bounds = True
        self.sim.low = low
        self.sim.high = high

    # --- observation

    def time(self) -> float:
        """Return the simulated time in seconds."""
        return self.sim.state.time

    def firings(self) -> int:
        """Return the number of firings so far."""
        return self.sim.state.firings

    def marking(self) -> list[int]:
        """Return a copy of the current marking."""
        return [self.sim.context.marking[p] for p in range(self.sim.net.size.places)]

    def read_marking(self, out: Vector) -> None:
        """Write the current marking, shape (places,)."""
        for p in range(self.sim.net.size.places):
            out[p] = self.sim.context.marking[p]

    def failure(self) -> tuple[int, int]:
        """Return the transition that caused an error or -1, and the clocks that it requested."""
        return self.sim.culprit, self.sim.requested_clocks

    def read_rewards(self, out: Matrix) -> None:
        """Write the totals and the current rates, shape (2, rewards)."""
        for i in range(self.sim.net.n_measured):
            reward = read_reward(address(self.sim), i)
            out[0, i] = reward.total
            out[1, i] = reward.value

    def count_controls(self) -> int:
        """Return the number of totals of control variates, which is 0 once they are stopped."""
        return self.sim.net.n_controls if self.sim.state.has_controls else 0

    def read_controls(self, out: Vector) -> None:
        """Write the totals of the control variates."""
        out[:] = 0.0
        add_controls(address(self.sim), address(out[0]))

    def stop_controls(self) -> None:
        """Spend no more time on control variates."""
        self.sim.state.has_controls = False

    def read_counters(self, out: Matrix) -> None:
        """Write each :class:`spn.simulation.engines.protocol.Counter` of each transition."""
        out[:, :] = 0.0
        add_counters(address(self.sim), out, 1.0)

    def take_log(self) -> bytes:
        """Return the ``Firing`` records since the last call. The first call starts the log."""
        size = self.sim.log.size
        self.sim.logging = True
        self.sim.log.size = 0
        return self.sim.log.data[:size] if size else b""

    def rank_clocks(self, transitions: Any) -> None:
        """Log how many older clocks or tokens the expiring clocks of some transitions overtake."""
        t: Index
        for t in transitions:
            self.sim.transitions[t].is_ranked = True

    def take_departures(self) -> bytes:
        """Return the ``Departure`` records since the last call. The first call starts them."""
        size = self.sim.departures.size
        self.sim.logs_departures = True
        self.sim.departures.size = 0
        return self.sim.departures.data[:size] if size else b""

    def log_from_start(self) -> None:
        """Start both logs, and include the firings that resolve the initial marking."""
        self.sim.logging = self.sim.logs_departures = self.sim.logs_start = True

    def clock_origins(self, transitions: Any) -> set[int]:
        """Return the firing numbers that future log entries of some transitions can name."""
        sim = address(self.sim)
        origins = set()
        t: Index
        for t in transitions:
            origins.add(sim.transitions[t].origin)
            for slot in range(count_running(sim, t)):
                origins.add(clocks_of(sim, t).running[slot].origin)
        return origins

    def count_replayed(self, column: Index) -> int:
        """Return the number of values that the cursor of a replay has given."""
        return self.sim.column_draws[column]

    def list_remaining(self, t: Index) -> list[float]:
        """Return the ticks of work or latency that are left of each clock of a timed transition."""
        sim = address(self.sim)
        transition = sim.net.transitions + t
        if transition.single_clock:
            position = sim.queue.positions[t]
            return [elapsed(sim.state.now, sim.queue.events[position - 1].due)] if position else []
        clocks = clocks_of(sim, t)
        remaining = []
        for slot in range(count_running(sim, t)):
            clock = clocks.running + slot
            if transition.group < 0 or clock.delayed:
                remaining.append(elapsed(sim.state.now, clock.due))
            else:
                group = sim.groups + transition.group
                done = group.rate * elapsed(group.since, sim.state.now)
                remaining.append(elapsed(group.attained, clock.due) - done)
        for slot in range(sim.transitions[t].n_suspended):
            remaining.append(clocks.suspended[slot].due.high)
        return remaining

    # --- saved states and random streams

    def save(self) -> bytes:
        """Return the state without the random streams."""
        data = bytearray(state_size(address(self.sim)))
        save_state(address(self.sim), data)
        return bytes(data)

    def load(self, data: bytes) -> None:
        """Restore a state that was saved from the same net."""
        if len(data) < self.sim.fixed_size:
            raise ValueError("the saved state belongs to another net")
        if not load_state(address(self.sim), data, len(data)):
            raise MemoryError

    def get_streams(self) -> list[Any]:
        """Return the state of the common stream, followed by those of any separate streams."""
        size = self.sim.net.size
        words = []
        for i in range(1 if self.sim.streams == NULL else 1 + 2 * size.transitions + size.joints):
            stream: Stream = self.sim.stream if i == 0 else self.sim.streams[i - 1]
            words.append((stream.a, stream.b, stream.c, stream.d))
        return words

    def set_streams(self, words: Any) -> None:
        """Set the common stream alone, or all streams in the order of :meth:`get_streams`."""
        self.sim.stream = stream_from_words(words[0])
        if len(words) > 1:
            count: Index = 2 * self.sim.net.size.transitions + self.sim.net.size.joints
            if self.sim.streams == NULL:
                self.sim.streams = cast(pointer[Stream], self.arena.allocate(count, sizeof(Stream)))
            for i in range(count):
                self.sim.streams[i] = stream_from_words(words[1 + i])

    def use_tapes(self, draw_block: Any) -> None:
        """Take variates from the arrays that ``draw_block(transition, component)`` returns."""
        self.draw_block = draw_block
        self.tape_blocks = {}
        self.sim.owner = cast(p_void, self)
        self.sim.tapes = cast(
            pointer[Tape], self.arena.allocate(self.sim.net.size.leaves, sizeof(Tape))
        )

    def refill_tape(self, t: Index, leaf: Index) -> None:
        """Fetch the next block of pre-drawn samples from Python."""
        try:
            self.tape_blocks[leaf] = self.draw_block(
                t, leaf - self.sim.net.transitions[t].leaves.begin
            )
            values: Vector = self.tape_blocks[leaf]
            self.sim.tapes[leaf] = Tape(address(values[0]), len(values))
        except BaseException as error:  # C functions cannot propagate it, so `run` raises it
            self.tape_error = error


def replay(tables: NetTables, fired: Int64Vector, markings: Int64Matrix) -> None:
    """Fill the later rows of ``markings`` by firing a valid sequence from the first row."""
    arena = Arena()
    context = new_context(arena, address(tables.net))
    places = tables.net.size.places
    if not places:
        return
    for i in range(len(fired)):
        context.marking = address(markings[i + 1, 0])
        memcpy(context.marking, address(markings[i, 0]), places * sizeof(int64_t))
        move_tokens(address(context), tables.net.transitions + fired[i])
