"""The inner loop of RESTART; :mod:`spn.simulation.splitting.restart` describes the method."""

from typing import Any

from cython import (
    NULL,
    address,
    bint,
    cast,
    cclass,
    cfunc,
    declare,
    double,
    exceptval,
    final,
    nogil,
    pointer,
    sizeof,
    void,
)
from cython.cimports.libc.math import INFINITY
from cython.cimports.libc.stdint import int64_t
from cython.cimports.libc.stdlib import calloc, free
from cython.cimports.spn.kernels.common import Index, Int64Vector, Matrix, Status, wall_time
from cython.cimports.spn.kernels.state import RootSums, Simulation, Split, SplitReward

from spn.kernels.event_loop import importance, simulate
from spn.kernels.memory import Arena, array_data, resize_buffer
from spn.kernels.net import load_table
from spn.kernels.rewards import read_reward
from spn.kernels.sampling import bisect_right
from spn.kernels.simulator import Trajectory, add_counters
from spn.kernels.snapshots import load_state, save_state, state_size


@final
@cclass
class Splitter:
    """Runs a trajectory and its retrials depth first, writing to the arrays of a ``Restart``."""

    trajectory: Trajectory
    arena: Arena
    arrays: Any
    sim: pointer[Simulation]
    thresholds: pointer[double]
    weights: pointer[double]
    factors: pointer[int64_t]
    hits: Int64Vector
    roots: Int64Vector
    counters: Matrix  # of the paths that have ended
    rewards: pointer[SplitReward]
    tally: pointer[RootSums]
    n_rewards: Index
    top: Index  # the highest region
    whole: bint  # the entire run is one root
    splits: pointer[Split]
    depth: Index
    region: Index
    floor: Index  # the current path ends below this region
    reached = declare(Index, visibility="readonly")  # highest region of the current root
    n_roots = declare(int64_t, visibility="readonly")
    main_firings = declare(int64_t, visibility="readonly")
    all_firings = declare(int64_t, visibility="readonly")

    def __init__(
        self, trajectory: Trajectory, levels: Any, tally: Any, sums: Any, whole: bint
    ) -> None:
        self.trajectory = trajectory
        self.sim = address(trajectory.sim)
        self.whole = whole
        self.arena = Arena()
        self.top = len(levels.thresholds)
        self.n_rewards = len(sums)
        load_table(self.arena, levels.thresholds, address(self.thresholds))
        load_table(self.arena, levels.factors, address(self.factors))
        load_table(self.arena, levels.weights(), address(self.weights))
        self.arrays = (sums, tally.sums)
        self.hits = tally.hits
        self.roots = tally.roots
        self.counters = tally.counters
        self.rewards = cast(pointer[SplitReward], array_data(sums, sizeof(SplitReward)))
        self.tally = cast(pointer[RootSums], array_data(tally.sums, sizeof(RootSums)))
        self.splits = cast(pointer[Split], calloc(self.top + 1, sizeof(Split)))
        if self.splits == NULL:
            raise MemoryError

    def __dealloc__(self) -> None:
        if self.splits == NULL:
            return
        for i in range(self.top):
            free(self.splits[i].state.data)
        free(self.splits)

    def run(self, max_main_firings: int64_t, max_firings: int64_t, horizon: double) -> int:
        """Continue a started trajectory.

        Returns PAUSED at ``max_firings`` of all paths, and RUNNING at the end of a time slice.
        """
        sim = self.sim
        sim.has_bounds = True
        sim.slice_start = wall_time()
        status: Index = Status.RUNNING
        with nogil:
            while status == Status.RUNNING:
                remaining: int64_t = max_firings - self.all_firings
                if not self.split():
                    status = Status.OUT_OF_MEMORY
                elif (
                    self.depth == 0 and self.main_firings >= max_main_firings and sim.state.settled
                ):
                    status = Status.DONE
                elif remaining <= 0 and sim.state.settled:
                    status = Status.PAUSED
                else:
                    if self.depth == 0:
                        remaining = min(remaining, max_main_firings - self.main_firings)
                    status = self.follow_path(remaining, horizon)
                    if status == Status.PAUSED:
                        status = Status.RUNNING
                        break
        return status

    @cfunc
    @nogil
    @exceptval(check=False)
    def split(self) -> bint:
        """Split at every threshold that the path has crossed upwards; False without memory."""
        while self.region < self.top and importance(self.sim) >= self.thresholds[self.region]:
            factor = self.factors[self.region]
            self.hits[self.region] += 1
            self.region += 1
            self.reached = max(self.reached, self.region)
            if factor > 1:
                split = self.splits + self.depth
                if not resize_buffer(address(split.state), state_size(self.sim)):
                    return False
                save_state(self.sim, split.state.data)
                split.region = self.region
                split.floor = self.floor
                split.retrials = factor - 2
                self.depth += 1
                self.floor = self.region
        return True

    @cfunc
    @nogil
    @exceptval(check=False)
    def follow_path(self, firings: int64_t, horizon: double) -> Status:
        """Advance the current path until it leaves its region."""
        sim = self.sim
        sim.low = self.thresholds[self.region - 1] if self.region > 0 else -INFINITY
        sim.high = self.thresholds[self.region] if self.region < self.top else INFINITY
        before = sim.state.firings
        status = simulate(sim, before + firings, horizon)
        self.all_firings += sim.state.firings - before
        if self.depth == 0:
            self.main_firings += sim.state.firings - before
        if status == Status.PAUSED:  # the timing of pauses must not affect the rounding of sums
            return status
        self.add_rewards()
        if status == Status.CROSSED and importance(sim) < sim.low:
            self.end_visit()
            self.region = bisect_right(self.thresholds, self.top, importance(sim))
            if self.region < self.floor:
                return self.start_retrial()
            if self.region == 0 and not self.whole:
                self.end_root()
        elif status in (Status.HORIZON, Status.ABSORBED) and horizon < INFINITY:
            self.end_visit()
            self.add_final_rates()
            return self.start_retrial() if self.depth > 0 else status
        return Status.RUNNING if status in (Status.DONE, Status.CROSSED) else status

    @cfunc
    @nogil
    @exceptval(check=False)
    def start_retrial(self) -> Status:
        """Start the next retrial of the last split, or resume the path that was split."""
        split = self.splits + self.depth - 1
        add_counters(self.sim, self.counters, 1.0)
        if not load_state(self.sim, split.state.data, split.state.size):
            return Status.OUT_OF_MEMORY
        add_counters(self.sim, self.counters, -1.0)
        for i in range(self.n_rewards):
            self.rewards[i].before = read_reward(self.sim, i).total
        self.region = split.region
        if split.retrials > 0:
            split.retrials -= 1
        else:
            self.depth -= 1
            self.floor = split.floor
        return Status.RUNNING

    @cfunc
    @nogil
    @exceptval(check=False)
    def add_rewards(self) -> void:
        """Accumulate the rewards earned since the last call, weighted by the current region."""
        weight = self.weights[self.region]
        for i in range(self.n_rewards):
            reward = self.rewards + i
            total = read_reward(self.sim, i).total
            increment = total - reward.before
            reward.before = total
            reward.total += weight * increment
            self.tally[i].total += weight * increment
            if self.region > 0 or self.whole:
                reward.root += weight * increment
            if self.region == self.top:
                reward.visit += increment

    @cfunc
    @nogil
    @exceptval(check=False)
    def add_final_rates(self) -> void:
        """Accumulate the weighted reward rates of a path that has reached the horizon."""
        for i in range(self.n_rewards):
            rate = read_reward(self.sim, i).value
            self.rewards[i].final_rate += self.weights[self.region] * rate
            if self.whole:
                self.tally[i].unsplit_squares += self.weights[self.region] * rate * rate

    @cfunc
    @nogil
    @exceptval(check=False)
    def end_visit(self) -> void:
        """Add a visit to the top region to the variance estimate for plain simulation."""
        if self.region == self.top and not self.whole:
            for i in range(self.n_rewards):
                self.tally[i].unsplit_squares += self.weights[self.top] * self.rewards[i].visit ** 2
                self.rewards[i].visit = 0.0

    @cfunc
    @nogil
    @exceptval(check=False)
    def end_root(self) -> void:
        """Add the contribution of a finished root and its retrials to the tallies."""
        self.n_roots += 1
        for k in range(self.reached):
            self.roots[k] += 1
        self.reached = 0
        for i in range(self.n_rewards):
            sums = self.tally + i
            contribution = self.rewards[i].root
            sums.sum += contribution
            sums.squares += contribution * contribution
            sums.largest = max(sums.largest, contribution)
            if contribution > 0.0:
                sums.positive += 1
            self.rewards[i].root = 0.0
