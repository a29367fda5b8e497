"""Replications that follow every job which starts within a horizon until it has ended.

The jobs that are unfinished at the horizon are the slow ones. Without them, an understaffed clinic
would see 90 % of its patients in time instead of 72 %. The net therefore runs on unchanged, with new
arrivals that are not measured, since these can still overtake.
"""

import math
import zlib
from collections.abc import Sequence
from functools import cached_property

import numpy as np
from numpy.typing import NDArray

from spn.core.arrays import Flags, Floats
from spn.core.errors import AnalysisError, SpnError, make_error
from spn.core.expr.symbols import UnsupportedError
from spn.core.grouping import group_pairs
from spn.core.immutable import immutable
from spn.core.measure import Delay, JobCount
from spn.routes.jobs.delays import explain_ambiguity
from spn.routes.jobs.route import find_job_route
from spn.simulation.engines.compiled import LOGGED_FIRINGS
from spn.simulation.engines.jobs import JOB, JobRows, JobTracker, take_records
from spn.simulation.engines.protocol import Engine, StopReason
from spn.simulation.estimators.delay_quantiles import total_delays
from spn.simulation.record import FinalState, read_controls, sum_controls
from spn.simulation.streams import Simulator

# A trajectory gives up on its last jobs after this many times its firings up to the horizon.
OVERTIME = 100
MIN_OVERTIME = 10_000  # firings
FIRST_STEP = 16  # firings of overtime, after which the steps double
TALLIES = 4  # the columns of a cohort between its totals and its kept delays


class Follower:
    """Collects the jobs of one route from the trajectories of a replication.

    Attributes
    ----------
    runs : list of ndarray
        The jobs that start within the horizon, for each trajectory.
    overtimes : list of float
        The seconds for which each trajectory went on after the horizon; infinite if it stood still.
    """

    def __init__(
        self, delays: list[Delay], simulator: Simulator, engine: Engine, seed: int
    ) -> None:
        self.delays = delays
        self.rng = np.random.default_rng(seed)
        route = find_job_route(simulator.net, delays[0])
        self.tracker = JobTracker(route, simulator.compiled, engine, self.rng, keeps_rows=True)
        # Without other exits, a job that has missed all limits is late, however it ends.
        limits = [math.inf if x.within is None else float(x.within) for x in delays]
        self.patience = math.inf if route.list_exits() else max(limits)
        self.runs: list[JobRows] = []
        self.overtimes: list[float] = []

    def read(self, records: tuple[bytes, bytes]) -> None:
        """Follow the next firings."""
        try:
            self.tracker.follow(*records)
        except UnsupportedError as error:
            raise AnalysisError(*(explain_ambiguity(x, error) for x in self.delays)) from None

    @cached_property
    def columns(self) -> tuple[Floats, Floats, Flags, NDArray[np.int32]]:
        """The start, delay, arrival and trajectory of all jobs, once the replication has ended.

        If there are windows, the jobs are in order of their start.
        """
        rows = self.runs[0] if len(self.runs) == 1 else np.frombuffer(b"".join(self.runs), JOB)
        numbers = np.repeat(np.arange(len(self.runs), dtype=np.int32), list(map(len, self.runs)))
        if len(self.runs) > 1 and any(delay.window for delay in self.delays):
            order = np.argsort(rows["start"], kind="stable")
            rows, numbers = rows.take(order), numbers[order]
        return rows["start"].copy(), rows["delay"].copy(), rows["has_arrived"] > 0, numbers


@immutable()
class Cohort:
    """The jobs of one route that start within the horizon or a window, and their statistics.

    Its columns in the row of a replication are the number of observations and the total of each of the
    ``delays``, all per trajectory. Then come the numbers of jobs that have finished, left by another
    exit and never ended, the seconds for which these last were followed at least, and ``n_kept``
    observations in random order.
    """

    count: JobCount
    delays: list[Delay]
    n_kept: int = 0

    @property
    def width(self) -> int:
        """The number of its columns."""
        return 1 + len(self.delays) + TALLIES + self.n_kept

    @property
    def route(self) -> tuple[object, ...]:
        """A key that the cohorts of one route share."""
        return self.count.starts, self.count.ends, self.count.place

    def observe(self, follower: Follower, horizon: float) -> tuple[Floats, list[float]]:
        """Return the observations and the tallies. Unfinished jobs count as infinitely late."""
        starts, times, has_arrived, numbers = follower.columns
        first, last = map(float, self.count.window or (0, horizon))
        if self.count.window:
            chosen = slice(*np.searchsorted(starts, [first or -1, last], side="right"))
            times, has_arrived, numbers = times[chosen], has_arrived[chosen], numbers[chosen]
        n_finished = int(np.count_nonzero(has_arrived))
        tallies: list[float] = [n_finished, 0, 0, math.inf]
        if n_finished < len(times):
            is_left = np.isnan(times)
            tallies[1] = len(times) - n_finished - int(np.count_nonzero(is_left))
            overtimes = np.take(follower.overtimes, numbers[is_left])
            cut = overtimes[(overtimes < follower.patience) | (overtimes == math.inf)]
            tallies[0] += len(overtimes) - len(cut)  # They are known to miss all limits.
            if len(cut):
                tallies[2:] = len(cut), cut.min() + horizon - last
                self._require_known(tallies[3])
            is_counted = has_arrived | is_left | self.count.counts_losses
            times, numbers = np.where(has_arrived, times, np.inf)[is_counted], numbers[is_counted]
        if not self.count.is_longest:
            return times, tallies
        longest = np.zeros(len(follower.runs))
        np.maximum.at(longest, numbers, times)
        return longest, tallies

    def _require_known(self, overtime: float) -> None:
        """Raise an error if a mean or a share depends on jobs that have outlasted the overtime."""
        for delay in self.delays:
            if delay.quantile is None and (delay.within is None or delay.within > overtime):
                raise endless_jobs_error(delay, overtime)


@immutable()
class FollowedRuns:
    """The trajectories of one replication. ``followers`` has the key :attr:`Cohort.route`."""

    followers: dict[tuple[object, ...], Follower]
    averages: Floats
    end: FinalState


class JobReplicator:
    """Runs `repeats` trajectories for a row with their averages and the columns of the `cohorts`.

    The windows of the cohorts must lie between `start` and `horizon`.
    """

    def __init__(
        self,
        simulator: Simulator,
        cohorts: Sequence[Cohort],
        start: float,
        horizon: float,
        repeats: int = 1,
    ) -> None:
        self.routes = group_pairs((x.route, delay) for x in cohorts for delay in x.delays)
        # Another process has a simulator of its own.
        simulator.follow_jobs(find_job_route(simulator.net, x[0]) for x in self.routes.values())
        self.simulator = simulator
        self.cohorts = cohorts
        self.start = start
        self.horizon = horizon
        self.repeats = repeats

    def __call__(self, engine: Engine) -> tuple[Floats, FinalState]:
        """Run one replication."""
        runs = self.follow(engine)
        return self.summarise(runs, self.observe(runs)), runs.end

    def follow(self, engine: Engine) -> FollowedRuns:
        """Run the trajectories of one replication."""
        initial = engine.snapshot()
        # The state of the replication's random numbers seeds those of the observers. Each route has
        # its own, so that its jobs do not depend on which others are followed.
        by_route = {
            key: Follower(x, self.simulator, engine, zlib.crc32(repr((initial.rest, key)).encode()))
            for key, x in self.routes.items()
        }
        followers = list(by_route.values())
        totals = self._run_trajectory(engine, followers)
        controls = [read_controls(engine)]
        firings = 0
        for _ in range(self.repeats - 1):
            firings += engine.firings
            engine.restore(initial, draws=False)
            for follower in followers:
                follower.tracker.restart()
            totals += self._run_trajectory(engine, followers)
            controls.append(read_controls(engine))
        end = FinalState(
            key=None,
            marking=engine.marking,
            absorbed=False,
            size=0,
            earlier_firings=firings,
            controls=sum_controls(controls),
        )
        return FollowedRuns(by_route, totals / (self.horizon - self.start) / self.repeats, end)

    def observe(self, runs: FollowedRuns) -> list[tuple[Floats, list[float]]]:
        """Return the observations and the tallies of each cohort."""
        return [x.observe(runs.followers[x.route], self.horizon) for x in self.cohorts]

    def summarise(
        self, runs: FollowedRuns, observed: Sequence[tuple[Floats, list[float]]]
    ) -> Floats:
        """Return the row of a replication."""
        row = np.zeros(1 + len(runs.averages) + sum(x.width for x in self.cohorts))
        begin = 1 + len(runs.averages)
        row[:begin] = 1.0, *runs.averages
        for cohort, (times, tallies) in zip(self.cohorts, observed, strict=True):
            totals = len(times), *total_delays(cohort.delays, times).tolist()
            head = [*(total / self.repeats for total in totals), *tallies]
            row[begin : begin + len(head)] = head
            if n_kept := min(cohort.n_kept, len(times)):
                kept = runs.followers[cohort.route].rng.choice(len(times), n_kept, replace=False)
                row[begin + len(head) : begin + len(head) + n_kept] = times[kept]
            begin += cohort.width
        return row

    def _run_trajectory(self, engine: Engine, followers: Sequence[Follower]) -> Floats:
        """Return what the rewards of the simulator have earned within the horizon."""

        def advance(firings: int, end: float, *, is_measuring: bool = False) -> StopReason:
            stop = self.simulator.run(engine, firings, end)
            records = take_records(engine)
            for follower in followers:
                follower.tracker.set_measuring(is_measuring)
                follower.read(records)
            return stop

        while self.start and advance(LOGGED_FIRINGS, self.start) is StopReason.FIRINGS:
            pass
        before = engine.totals() if self.start else 0.0
        while advance(LOGGED_FIRINGS, self.horizon, is_measuring=True) is StopReason.FIRINGS:
            pass
        totals = engine.totals() - before
        limit = engine.firings + max(MIN_OVERTIME, OVERTIME * engine.firings)
        step = FIRST_STEP
        overtime = 0.0
        while overtime < math.inf and engine.firings < limit:
            waiting = (x.patience for x in followers if x.tracker.count_unfinished())
            if (patience := max(waiting, default=0.0)) <= overtime:
                break
            stop = advance(step, self.horizon + patience)
            reached = {StopReason.STILL: math.inf, StopReason.HORIZON: patience}
            overtime = reached.get(stop, engine.time - self.horizon)
            step = min(2 * step, LOGGED_FIRINGS)
        for follower in followers:
            follower.runs.append(follower.tracker.take_rows())
            follower.overtimes.append(overtime)
        return totals


def endless_jobs_error(delay: Delay, overtime: float) -> SpnError:
    """Create the error for a measure that depends on jobs which have outlasted the `overtime`."""
    what = "tokens" if delay.place else "jobs"
    period = "window" if delay.window else "horizon"
    fate = f"have not ended {overtime:.3g} s after it" if overtime < math.inf else "never end"
    if delay.quantile is not None:
        message = f"the {float(delay.quantile):g} quantile of {delay.describe()}"
    else:
        message = (
            delay.describe() if delay.within is not None else f"the mean of {delay.describe()}"
        )
    return make_error(
        AnalysisError,
        "E0628",
        f"{message} cannot be estimated, since some {what} that start within the {period} {fate}",
        help="add a transition by which they leave, or measure the share that takes at most some "
        "time, as in P(time from a to b <= 1 h)",
        span=delay.span,
    )
