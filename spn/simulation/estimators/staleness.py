"""Long-run quantiles of the staleness and the age of gradients.

The *staleness* of a gradient is the number of updates between reading the parameters and applying
the gradient. An observer finds it by giving each read a *stamp* that follows the gradient.

Means and probabilities of staleness are ratios of rewards, like any other average. A quantile needs
the whole distribution, so here each batch also keeps a histogram. As for token delays, the interval
of a quantile inverts the interval of the empirical distribution function (Woodruff, JASA 47, 1952).
A quantile of the age, or of one worker's staleness, uses a record of each gradient instead.
"""

import math
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from fractions import Fraction
from functools import cached_property, partial
from typing import Any

import numpy as np

from spn.core.arrays import Floats
from spn.core.errors import AnalysisError, make_error
from spn.core.expr.dimensions import TIME
from spn.core.expr.nodes import Node, Tokens
from spn.core.expr.symbols import ZERO
from spn.core.measure import (
    DISCARDED,
    GRADIENT_AGE,
    STALENESS,
    STALENESS_P99,
    Discarded,
    GradientRate,
    Measure,
    Staleness,
    atoms,
    evaluate_measure,
    reads_age,
)
from spn.core.net.model import Net
from spn.core.result import Result
from spn.routes.gradients.flow import trace_gradients
from spn.simulation.control import Control, SimulationStoppedError
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.simulation.engines.stamps import needs_records
from spn.simulation.estimators.averages import AverageEstimation
from spn.simulation.estimators.batch_means import FIRST_BATCH, GROUPS, STREAMS, Batches
from spn.simulation.estimators.delay_quantiles import Pooled, estimate_quantile
from spn.simulation.estimators.intervals import regroup
from spn.simulation.estimators.quantiles import (
    SLACK,
    QuantileInterval,
    evaluate_at_quantile,
    spanning_interval,
)
from spn.simulation.estimators.samples import Outcome, Sample
from spn.simulation.estimators.value_ranges import MIN_EFFORT
from spn.simulation.streams import Simulator, Stream

# Staleness is an integer. If the level lies near a jump of the distribution function, telling
# two neighbours apart can take any number of gradients, as for SSP with 16 workers. After MIN_EFFORT
# firings, an interval such as "16 to 17" is therefore accepted if the share beyond the quantile is
# known to this many times the requested precision: by default, to 1 % ± 0.5 %.
NEIGHBOUR_TOLERANCE = 50
# A pilot run has this many firings, plus enough for every worker to send about 100 gradients.
PILOT_FIRINGS = 50_000
PILOT_ROUNDS = 100


def list_staleness_measures(net: Net, *, with_quantile: bool = True) -> tuple[Measure, ...]:
    """Return the mean staleness, its 99th percentile and the discarded share, all from stamps.

    Raises UnsupportedError if the gradients of the net cannot be followed.
    """
    discarded = Discarded() if trace_gradients(net.compact).discards.are_possible else ZERO
    measures = (
        Measure(name=STALENESS, body=Staleness(), doc="Mean staleness"),
        Measure(
            name=STALENESS_P99, body=Staleness(quantile=Fraction(99, 100)), doc="99th percentile"
        ),
        Measure(
            name=DISCARDED, body=discarded, unit="%", unit_factor=0.01, doc="Discarded gradients"
        ),
    )
    return tuple(m for m in measures if with_quantile or m.name != STALENESS_P99)


def list_age_measures(*, with_quantile: bool) -> tuple[Measure, ...]:
    """Return the mean age of the applied gradients, and its 99th percentile."""
    age = Staleness(Tokens(GRADIENT_AGE))
    mean = Measure(name=GRADIENT_AGE, body=age, dimension=TIME, unit="s", doc="Mean age")
    tail = replace(age, quantile=Fraction(99, 100))
    percentile = replace(mean, name=f"{GRADIENT_AGE}_p99", body=tail, doc="99th percentile")
    return (mean, percentile) if with_quantile else (mean,)


def sample_staleness(net: Net, atom: Staleness, seed: int, control: Control) -> Floats:
    """Return the value of an expression of staleness for each gradient of a short pilot run."""
    reward = GradientRate(atom.value, atom.given)
    simulator = Simulator(net, [reward], seed, control)
    engine = simulator.trajectory(STREAMS)  # The runs of the estimate have lower numbers.
    assert isinstance(engine, CompiledTrajectory) and engine.observer
    engine.observer.keeps_records = True
    with suppress(SimulationStoppedError):  # The estimate will report the limit.
        simulator.run(engine, PILOT_FIRINGS + PILOT_ROUNDS * len(net.transitions), np.inf)
    if needs_records(reward):
        sample = engine.observer.rewards.select(engine.observer.get_records(), atom)
    else:
        counts = engine.observer.get_counts().astype(int)
        values = [
            evaluate_measure(atom.value, partial(_get_constant, k)) for k in range(len(counts))
        ]
        sample = np.repeat(values, counts)
    return np.compress(np.isfinite(sample), sample)


def _get_constant(value: float, _: Node) -> float:
    return value


def find_quantile_levels(measures: Sequence[Measure]) -> dict[str, float]:
    """Return the level of each measure that is a quantile of staleness, by its name."""
    return {
        m.name: float(atom.quantile)
        for m in measures
        for atom in atoms(m.body)
        if isinstance(atom, Staleness) and atom.quantile is not None
    }


class HistogramStream(Stream):
    """A long run that keeps, at the end of each batch, the gradients so far by their staleness."""

    def __init__(self, simulator: Simulator, number: int, batch: int) -> None:
        super().__init__(simulator, number, batch)
        self.counts: list[Floats] = [np.zeros(0)]

    def extend(self, count: int, *, simulate: bool = True) -> None:
        """See :meth:`Stream.extend`."""
        assert isinstance(self.engine, CompiledTrajectory) and self.engine.observer
        while simulate and self.can_extend(count):
            super().extend(len(self.rows) + 1)
            if len(self.rows) == len(self.counts):
                self.counts.append(self.engine.observer.get_counts())

    def merge(self) -> None:
        """See :meth:`Stream.merge`."""
        super().merge()
        self.counts = self.counts[::2]


class StalenessEstimation(AverageEstimation):
    """Estimates quantiles of staleness, together with any long-run averages.

    ``details["staleness"]`` of the result lists the share of the gradients with each staleness.
    """

    _streams: Sequence[HistogramStream] = ()

    @cached_property
    def _levels(self) -> dict[str, float]:
        return find_quantile_levels(self.model.measures)

    @cached_property
    def _atoms(self) -> dict[str, Staleness]:
        """The quantile of each measure that has one, by name."""
        pairs = ((m.name, atom) for m in self.model.measures for atom in atoms(m.body))
        return {name: x for name, x in pairs if name in self._levels and isinstance(x, Staleness)}

    def _list_extra_terms(self) -> list[Node]:
        means = (replace(atom, quantile=None) for atom in self._atoms.values())
        return [*super()._list_extra_terms(), *dict.fromkeys(means)]

    def _watched(self) -> list[list[int]]:
        """Let the means show the end of the warm-up for the quantiles."""
        rewards = dict.fromkeys(GradientRate(x.value, x.given) for x in self._atoms.values())
        return [*super()._watched(), *([self.rewards.index(reward)] for reward in rewards)]

    def _sample(self) -> Outcome | None:
        if self.options.horizon is not None or self.options.replications is not None:
            raise make_error(
                AnalysisError,
                "E0705",
                "a quantile over gradients is a long-run measure, and takes no horizon or number "
                "of replications",
                help="leave them out, or measure a probability such as P(staleness > 10)",
            )
        return super()._sample()

    def _one_long_run(self) -> Outcome | None:
        self.reason = "long-run averages and staleness, by batches of independent long runs"
        self._use_controls()
        batch = max(FIRST_BATCH, len(self.model.net.transitions) // GROUPS)
        self._streams = [HistogramStream(self.simulator, k, batch) for k in range(STREAMS)]
        batches = Batches(self.simulator, self.options.warmup, self._streams, self._watched)
        return self._collect(batches)

    def _count_gradients(self, sample: Outcome) -> Floats:
        """Return the gradients in each row of a sample by their staleness, shape (rows, values)."""
        if not (self._streams and sample.batches):  # The net ends in a deadlock.
            return np.zeros((0, 0))
        end = min(len(s.rows) for s in self._streams)
        n_values = max(len(s.counts[end]) for s in self._streams)
        groups = []
        for stream in self._streams:
            totals = np.zeros((sample.batches + 1, n_values))
            for row, counts in zip(totals, stream.counts[end - sample.batches :], strict=False):
                row[: len(counts)] = counts
            groups.append(regroup(np.diff(totals, axis=0), GROUPS))
        return np.concatenate(groups)

    def _estimate(self, sample: Outcome) -> None:
        super()._estimate(sample)
        self._counts = self._count_gradients(sample)
        self._sizes = {}  # of the samples, by measure
        for m in self.model.measures:
            if m.name not in self._atoms:
                continue
            atom = self._atoms[m.name]
            runs = self._list_values(sample, atom) if needs_records(atom) else None
            size = self._counts.sum() if runs is None else sum(len(x) for run in runs for x in run)
            self._sizes[m.name] = float(size)
            if runs and size and reads_age(atom.value):
                estimate = partial(estimate_quantile, runs, m, self._levels[m.name])
            else:
                counts = self._counts if runs is None else _count_values(runs if size else [])
                estimate = partial(self._estimate_quantile, m, sample, counts)
            self.assessment.set_quantile(m.name, estimate)

    def _list_values(self, sample: Outcome, atom: Staleness) -> Pooled:
        """Return the values of the gradients that a quantile concerns, by run and batch."""
        if not (self._streams and sample.batches):
            return []
        end = min(len(s.rows) for s in self._streams)
        runs = []
        for stream in self._streams:
            assert isinstance(stream.engine, CompiledTrajectory) and stream.engine.observer
            observer = stream.engine.observer
            cuts = [int(counts.sum()) for counts in stream.counts[end - sample.batches : end + 1]]
            batches = np.split(observer.get_records(), cuts)[1:-1]
            runs.append([observer.rewards.select(records, atom) for records in batches])
        return runs

    def _estimate_quantile(
        self, measure: Measure, sample: Outcome, counts: Floats, confidence: float
    ) -> QuantileInterval:
        """Invert the distribution function at the level, plus and minus its half-width there."""
        if not counts.any():
            return spanning_interval(math.nan, [], confidence=confidence, samples=0)
        level = self._levels[measure.name]
        at_most = counts.cumsum(axis=1)
        distribution = at_most.sum(axis=0) / counts.sum()

        def invert(share: float) -> int:
            return int(np.searchsorted(distribution, np.clip(share - SLACK, SLACK, 1 - SLACK)))

        quantile = invert(level)
        # The distribution function can cross the level on either side of its jump.
        shares = []
        for value in range(max(0, quantile - 1), quantile + 1):
            rows = np.column_stack([np.ones(len(at_most)), at_most[:, value], at_most[:, -1]])
            gradients = Sample(
                rows=rows,
                streams=STREAMS,
                replications=STREAMS,
                forgets_slowly=sample.forgets_slowly,
            )
            shares.append(gradients.interval(_divide, confidence))
        share = max(shares, key=lambda interval: interval.half_width)
        low = invert(level - share.half_width)
        high = invert(level + share.half_width)
        relative_error = math.inf
        # If the interval holds just two neighbouring values, NEIGHBOUR_TOLERANCE applies.
        if np.count_nonzero(counts[:, low : high + 1].sum(axis=0)) == 2:
            relative_error = share.half_width / min(level, 1 - level) / NEIGHBOUR_TOLERANCE
            # This term meets the target at MIN_EFFORT, and so plans a run of that length.
            too_short = (self.options.precision or 0) * math.sqrt(
                MIN_EFFORT / self.assessment.effort
            )
            relative_error = max(relative_error, too_short)
        return spanning_interval(
            evaluate_at_quantile(measure, quantile),
            [evaluate_at_quantile(measure, low), evaluate_at_quantile(measure, high)],
            confidence=confidence,
            samples=share.samples,
            share=relative_error,
            source=share,
        )

    def _quantile_samples(self, sample: Outcome) -> Iterator[tuple[str, float, float, float]]:
        for name, level in self._levels.items():
            if observed := self._sizes[name]:
                possible = observed * self.control.max_firings / self.control.firings
                yield name, level, observed, possible

    def result(self) -> Result:
        """Give each quantile the two ends of its interval, since "13 ± 1" would include 12."""
        result = super().result()
        measures = dict(result.measures)
        for name in self._levels:
            interval = self.assessment.intervals[name]
            assert isinstance(interval, QuantileInterval)
            is_unwidened = interval.half_width <= interval.high - interval.low
            if interval.low < interval.high and is_unwidened and not measures[name].is_provisional:
                ends = interval.low, interval.high
                measures[name] = replace(measures[name], interval=ends, note="")
        return replace(result, measures=measures)

    def _details(self, sample: Outcome) -> dict[str, Any]:
        counts = np.trim_zeros(self._counts.sum(axis=0), "b")
        return {**super()._details(sample), STALENESS: (counts / counts.sum()).tolist()}


def _count_values(runs: Pooled) -> Floats:
    """Return the gradients in each group of batches by their staleness, shape (rows, values)."""
    if not runs:
        return np.zeros((0, 0))
    n_values = 1 + int(max(x.max(initial=0) for run in runs for x in run))
    tables = ([np.bincount(x.astype(int), minlength=n_values) for x in run] for run in runs)
    return np.concatenate([regroup(np.array(table, dtype=float), GROUPS) for table in tables])


def _divide(means: Floats) -> float:
    return float(means[0] / means[1]) if means[1] else math.nan
