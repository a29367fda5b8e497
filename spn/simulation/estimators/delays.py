"""Means, probabilities and quantiles of the time that jobs take between two transitions.

An observer follows each job (:mod:`spn.routes.jobs`). Long runs are divided into batches
of equally many finished jobs.
The interval of a quantile inverts the interval of the empirical distribution function there.

That is Woodruff's method (JASA 47, 1952). If 90 % ± 1 % of the tokens take at most the estimated
90th percentile, its interval runs from the 89th to the 91st percentile of the sample. Batch means
give the ± 1 %, because the delays of successive tokens in a queue are strongly correlated.

With a horizon, independent replications take the place of the batches, and the measures are those of the
jobs that finish before the horizon.
"""

from __future__ import annotations

import math
import zlib
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from typing import ClassVar

import numpy as np

from spn.core.arrays import ArrayFunction, Floats
from spn.core.errors import AnalysisError, make_error
from spn.core.expr.nodes import ONE
from spn.core.expr.symbols import UnsupportedError
from spn.core.formatting import join_names
from spn.core.measure import Delay, FiringRate, Measure, Reward, atoms
from spn.core.model import Model
from spn.core.net.names import name_alternatives
from spn.core.note import Note, NoteKind
from spn.core.result import Result
from spn.routes.jobs.delays import explain_ambiguity
from spn.routes.jobs.route import JobRoute, find_job_route
from spn.simulation.control import Control
from spn.simulation.engines.compiled import LOGGED_FIRINGS
from spn.simulation.engines.jobs import JobTracker, needs_clocks
from spn.simulation.engines.protocol import Engine, StopReason
from spn.simulation.estimators.base import Estimation, StoppingRule
from spn.simulation.estimators.batch_means import (
    BATCHES,
    FIRST_BATCH,
    GROUPS,
    STREAMS,
    Batches,
    NotErgodicError,
    Outcome,
    Sample,
)
from spn.simulation.estimators.intervals import Interval, regroup, unobserved_probability_bound
from spn.simulation.estimators.quantiles import (
    QuantileInterval,
    evaluate_at_quantile,
    spanning_interval,
)
from spn.simulation.options import SimulationOptions
from spn.simulation.record import FinalState, observe
from spn.simulation.streams import CHUNK, EngineChoice, Simulator, Stream, generator

# Delays per batch from which quantiles are estimated. Four runs of up to 128 batches then keep at
# most 8 million, in 64 MiB.
MAX_KEPT = 16_384
KEPT_PER_REPLICATION = 128  # likewise; a run can have 100,000 replications
# Relative error of a delay that is a sum of many shares of a link, by judgement. In an M/D/1 queue,
# many tokens take exactly the service time, and rounding must not put them beyond such a limit.
ROUNDING = 1e-10


class TokenStream(Stream):
    """A long run whose rows hold the number of jobs in a batch and their totals."""

    TRACED: ClassVar[bool] = False

    def __init__(
        self,
        simulator: Simulator,
        number: int,
        batch: int,
        route: JobRoute,
        summarise: ArrayFunction,
    ) -> None:
        super().__init__(simulator, number, batch)
        self.first_batch = batch  # about the jobs of FIRST_BATCH firings, or more
        self.summarise = summarise
        own_stream = generator(simulator.seed, number).spawn(1)[0]
        self.tracker = JobTracker(route, simulator.compiled, self.engine, own_stream)
        self.times: list[Floats] = []  # of each batch
        self.pending: Floats = np.zeros(0)  # delays that are not yet in a batch
        self._rng = np.random.default_rng(number)

    def extend(self, count: int, *, simulate: bool = True) -> None:
        """Run until there are ``count`` batches, the net is absorbed or no firings are left."""
        while simulate and self.can_extend(count):
            if len(self.pending) < self.batch:
                self._advance()
                continue
            times, self.pending = np.split(self.pending, [self.batch])
            totals = self.summarise(times)
            self.rows.append(np.array([float(len(times)), *totals]))
            self.times.append(self._thin(times))
            self.log.record(observe(self.engine))

    def _advance(self) -> None:
        """Fire about as often as is needed to fill the batch, and collect the delays."""
        observed = self.engine.firings / ((len(self.rows) + 1) * self.batch)
        per_token = max(FIRST_BATCH / self.first_batch, observed)
        tokens = max(self.first_batch, self.batch - len(self.pending))
        firings = min(CHUNK, math.ceil(per_token * tokens))
        end = self.engine.firings + firings
        delays = [self.pending]
        while self.engine.firings < end and not self.absorbed:
            count = min(LOGGED_FIRINGS, end - self.engine.firings)
            self.absorbed = self.simulator.run(self.engine, count, np.inf) is StopReason.STILL
            delays.append(self.tracker.read_delays())
        self.firings = self.engine.firings
        self.pending = np.concatenate(delays)

    def _thin(self, times: Floats) -> Floats:
        """Bound the memory by a random subset; a regular one could alias with periodic delays."""
        return times if len(times) <= MAX_KEPT else self._rng.choice(times, MAX_KEPT, replace=False)

    def merge(self) -> None:
        """See :meth:`Stream.merge`."""
        super().merge()
        self.times = [
            self._thin(np.concatenate(self.times[2 * i : 2 * i + 2])) for i in range(len(self.rows))
        ]


class TokenBatches(Batches):
    """Collects long runs together with the delays of all their tokens."""

    def __init__(
        self,
        simulator: Simulator,
        route: JobRoute,
        summarise: ArrayFunction,
    ) -> None:
        batch = FIRST_BATCH
        if any(count != ONE for t in route.starts for count in route.arcs[t].outputs.values()):
            # Tokens that arrive together are one observation, so a batch needs many such groups.
            # An example is the crowds of tests/simulation/estimators/test_batch_delays.py.
            pilot = TokenStream(simulator, STREAMS, batch, route, summarise)
            pilot.extend(1)
            batch *= 1 + len(pilot.pending) // max(1, pilot.firings)
        self.token_streams = [
            TokenStream(simulator, k, batch, route, summarise) for k in range(STREAMS)
        ]
        self.pooled: list[list[Floats]] = []
        super().__init__(simulator, None, self.token_streams)

    def sample(self) -> Sample | None:
        """Also store in ``pooled`` the delays of the sample, by run and batch."""
        if (sample := super().sample()) is not None:
            n = min(len(s.rows) for s in self.token_streams)
            self.pooled = [s.times[n - sample.batches : n] for s in self.token_streams]
            # The first column of these rows counts tokens, not seconds.
            start, end = (
                sum(s.log.time_after(k) for s in self.token_streams)
                for k in (n - sample.batches, n)
            )
            sample = replace(sample, exposure=end - start, warm_up=start / STREAMS)
        return sample


class TokenDelayEstimation(Estimation):
    """Estimates the measures of the token delay between one pair of transitions."""

    def __init__(
        self,
        model: Model,
        options: SimulationOptions,
        control: Control,
        until: StoppingRule | None,
        engine: EngineChoice,
    ) -> None:
        super().__init__(model, options, control, until, engine)
        if options.horizon is not None:
            return
        if options.replications is not None or options.warmup is not None:
            raise make_error(
                AnalysisError,
                "E0705",
                "token delays in the long run take no warm-up or number of replications",
                help="leave warmup and replications out, or give a horizon too",
                span=self._first_delay().span,
            )
        if self.graph is not None and not self.graph.one_long_run:
            raise make_error(
                AnalysisError,
                "E0628",
                f"token delays cannot be estimated where {self._describe_endings()}",
                span=self._first_delay().span,
            )

    def result(self) -> Result:
        """Return the estimates, which are undefined if no job finishes before the horizon."""
        with np.errstate(invalid="ignore"):
            return super().result()

    def _first_delay(self) -> Delay:
        return self._delays()[0]

    def _simulator(self, engine: EngineChoice) -> Simulator:
        delay = self._first_delay()
        self.route = find_job_route(self.model.net, delay)
        simulator = Simulator(
            self.model.net,
            tuple(map(FiringRate, (*delay.starts, *delay.ends))),
            self.options.seed,
            self.control,
            engine,
        )
        _enable_log(simulator, self.route)
        return simulator

    def _delays(self) -> list[Delay]:
        return [reward for reward in self.rewards if isinstance(reward, Delay)]

    def _sample(self) -> Outcome | None:
        summarise = partial(_total_delays, self._delays())
        try:
            if self.options.horizon is not None:
                self.reason = "token delays up to the horizon, by independent replications"
                kept = KEPT_PER_REPLICATION if any(self._list_quantiles()) else 0
                task = partial(
                    _follow_jobs,
                    route=self.route,
                    summarise=summarise,
                    options=self.options,
                    kept=kept,
                )
                return self._replicate(task, 1)
            self.reason = (
                "token delays, by equal-sized batches of tokens from independent long runs"
            )
            self.runs = TokenBatches(self.simulator, self.route, summarise)
            return self._collect(self.runs)
        except NotErgodicError as error:
            raise make_error(
                AnalysisError,
                "E0628",
                f"token delays cannot be estimated, since {error.why}",
                span=self._first_delay().span,
            ) from None
        except UnsupportedError as error:
            raise AnalysisError(*(explain_ambiguity(d, error) for d in self._delays())) from None

    def _notes(self, sample: Outcome) -> Iterator[Note]:
        yield from super()._notes(sample)
        names = tuple(m.name for m in self.model.measures)
        if self.terminating:
            if self.unfinished_share:
                message = (
                    f"the time from {self._first_delay().describe_ends()} counts only the jobs that "
                    "finish before the horizon; it leaves out {shares}, which tend to take longer"
                )
                yield Note(message, NoteKind.UNFINISHED_JOBS, shares=(self.unfinished_share,))
            return
        finished, lost = np.sum([s.tracker.count_jobs() for s in self.runs.token_streams], axis=0)
        if not (finished and lost):
            return
        route = self.route
        exits = tuple(route.list_exits())
        message = (
            f"the time from {self._first_delay().describe_ends()} is that of the {{shares}} of the "
            f"jobs that reach {name_alternatives(route.ends)}; the others leave by {join_names(exits)}"
        )
        if route.may_return():
            message += (
                f", and count as new jobs if they return to {name_alternatives(route.starts)}"
            )
        share = float(finished / (finished + lost))
        yield Note(message, NoteKind.OTHER_EXITS, names, exits, shares=(share,))

    def _list_quantiles(self) -> Iterator[tuple[Measure, float]]:
        """Yield the measures that depend on a quantile, each with its level."""
        for measure in self.model.measures:
            for atom in atoms(measure.body):
                if isinstance(atom, Delay) and atom.quantile is not None:
                    yield measure, float(atom.quantile)

    def _assess(self, sample: Outcome) -> None:
        """Set ``pooled`` to the delays of the sample, and assess the totals."""
        assert isinstance(sample, Sample)
        if self.terminating:
            totals = 1 + len(self.rewards)
            finished = sample.each[:, 0]
            unfinished = sample.each[:, totals].sum()
            self.unfinished_share = float(unfinished / max(1, unfinished + finished.sum()))
            self.pooled = [_thin_replications(finished, sample.each[:, totals + 1 :])]
            sample = replace(sample, rows=sample.rows[:, :totals])
        else:
            self.pooled = self.runs.pooled
        super()._assess(sample)

    def _estimate(self, sample: Outcome) -> None:
        super()._estimate(sample)
        if not any(len(times) for run in self.pooled for times in run):
            return  # No job has finished before the horizon, so the quantiles are undefined.
        for measure, level in self._list_quantiles():
            self.assessment.set_quantile(measure.name, partial(self._quantile, measure, level))

    def _quantile_samples(self, sample: Outcome) -> Iterator[tuple[str, float, float, float]]:
        tokens = sum(len(x) for run in self.pooled for x in run)
        for measure, level in self._list_quantiles() if tokens else ():
            yield measure.name, level, tokens, STREAMS * BATCHES * MAX_KEPT

    def _quantile(self, measure: Measure, level: float, confidence: float) -> QuantileInterval:
        """Estimate a measure that depends on one quantile."""
        runs = self.pooled
        ordered = np.sort(np.concatenate([x for run in runs for x in run]))
        quantile = _empirical_quantile(ordered, level)
        rounding = 2 * ROUNDING * quantile
        # At an atom, the distribution function can cross the level on either side.
        share = max(
            (self._share(runs, quantile + side, confidence) for side in (-rounding, rounding)),
            key=lambda share: share.half_width,
        )
        ends = [
            _empirical_quantile(ordered, level - share.half_width),
            _empirical_quantile(ordered, level + share.half_width),
        ]
        inside = ordered[np.searchsorted(ordered, ends[0]) : np.searchsorted(ordered, ends[1]) + 1]
        # Between two adjacent atoms, the interval may never shrink; see `QuantileInterval.share`.
        adjacent = (np.diff(inside) > rounding).sum() == 1
        relative_error = share.half_width / min(level, 1 - level) if adjacent else math.inf
        return spanning_interval(
            evaluate_at_quantile(measure, quantile),
            [evaluate_at_quantile(measure, x) for x in ends],
            confidence=confidence,
            samples=share.samples,
            share=relative_error,
            source=share,
        )

    def _share(self, runs: list[list[Floats]], limit: float, confidence: float) -> Interval:
        """Estimate the fraction of tokens whose delay is at most ``limit``."""
        rows = [np.array([[len(x), (x <= limit).sum()] for x in run], dtype=float) for run in runs]
        grouped = np.concatenate([regroup(run, min(GROUPS, len(run))) for run in rows])
        return Sample(rows=grouped, streams=len(runs), replications=len(runs)).interval(
            lambda a: float(a[0]), confidence
        )

    def _may_vary(self, reward: Reward, value: float) -> bool:
        """Treat an observed probability of 0 or 1 as uncertain, but a constant time as exact."""
        return isinstance(reward, Delay) and reward.within is not None and value in (0.0, 1.0)

    def _bound_constant_reward(self, sample: Outcome, reward: Reward) -> float:
        """Bound an unobserved probability, counting batches rather than tokens as independent."""
        observations = sample.batches * sample.streams or sample.replications
        return unobserved_probability_bound(self.options.confidence, observations)


def _enable_log(simulator: Simulator, route: JobRoute) -> None:
    """Make the trajectories of a simulator record what the observer of jobs needs."""
    compiled = simulator.compiled = replace(simulator.compiled, has_stamps=True)
    if any(needs_clocks(route, compiled, t) for t in simulator.net.transitions):
        simulator.clock_rates = None  # the direct method has no clocks to follow
        simulator.method = "event queue (jobs are followed through several servers)"


def _total_delays(delays: list[Delay], times: Floats) -> Floats:
    """Total some times for each measure. Quantiles use their sum, to find the warm-up."""
    totals = []
    for delay in delays:
        if delay.within is None:
            totals.append(times.sum())
        else:
            totals.append((times <= float(delay.within) * (1 + ROUNDING)).sum())
    return np.array(totals, dtype=np.float64)


def _follow_jobs(
    simulator: Simulator,
    route: JobRoute,
    summarise: ArrayFunction,
    options: SimulationOptions,
    kept: int,
    repeats: int,
) -> Callable[[Engine], tuple[Floats, FinalState]]:
    """Return a task that follows the jobs of one replication, from the warm-up to the horizon.

    Its row has the number of finished jobs, their totals, the number of unfinished jobs, and `kept`
    of the delays in random order.
    """
    _enable_log(simulator, route)  # Another process has a simulator of its own.

    def replicate(engine: Engine) -> tuple[Floats, FinalState]:
        # The state of the replication's random numbers seeds those of the observer.
        rng = np.random.default_rng(zlib.crc32(repr(engine.snapshot().rest).encode()))
        tracker = JobTracker(route, simulator.compiled, engine, rng)
        for end in (options.warmup or 0.0, options.horizon or 0.0):
            delays = []
            while simulator.run(engine, LOGGED_FIRINGS, end) is StopReason.FIRINGS:
                delays.append(tracker.read_delays())
            times = np.concatenate([*delays, tracker.read_delays()])
        sampled = np.resize(rng.permutation(times), kept)
        row = [len(times), *summarise(times), tracker.count_unfinished(), *sampled]
        return np.array(row), FinalState(key=None, marking=engine.marking, absorbed=False, size=0)

    return replicate


def _thin_replications(counts: Floats, delays: Floats) -> list[Floats]:
    """Return the kept delays of each replication, in which all jobs are equally likely to occur."""
    share = min(1, delays.shape[1] / max(1, counts.max()))
    return [row[: round(share * count)] for row, count in zip(delays, counts, strict=True)]


def _empirical_quantile(ordered: Floats, level: float) -> float:
    """Return the empirical quantile, clamped to the range of the sample."""
    # The tolerance keeps 0.07 * 100, which is rounded to just above 7, from giving the rank 8.
    rank = math.ceil(level * len(ordered) - 1e-9)
    return float(ordered[min(len(ordered), max(1, rank)) - 1])
