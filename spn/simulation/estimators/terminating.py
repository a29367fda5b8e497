"""Estimators for terminating simulations: transient and first-passage measures.

These measures depend on the initial marking, so there is no warm-up, and the sample consists of
independent replications. For ``P(#down > 0) at 1 h``, each runs for an hour. For
``E(time until #q >= 8)``, the net is changed so that it stops when this *target* condition holds.

A mean passage time is infinite if the target can be missed at all. Replications would not find a
message that is lost once in 10^9 times, so the reachability graph decides this if it is small.
"""

import math
from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import cached_property, partial
from typing import ClassVar

import numpy as np

from spn.core.arrays import Floats
from spn.core.expr.nodes import ONE, constant
from spn.core.measure import (
    INFINITE_TOTAL,
    FiringRate,
    Horizon,
    Passage,
    Reward,
    accumulated_reward,
    measure_rewards,
    ratio,
)
from spn.core.model import Property
from spn.core.net import semantics
from spn.core.net.absorbing import describe_uncounted_firings, make_absorbing
from spn.core.net.model import initial_marking, timed_transitions
from spn.core.note import Note
from spn.simulation.estimators.base import Estimation
from spn.simulation.estimators.checks import Checks
from spn.simulation.estimators.constants import ConstantRewards
from spn.simulation.estimators.convergence.facts import Problem
from spn.simulation.estimators.groups import SHORT_TRAJECTORY, count_repeats, fill_group
from spn.simulation.estimators.intervals import (
    averages,
    unobserved_probability_bound,
    unobserved_rate_bound,
)
from spn.simulation.estimators.notes import note_unfired
from spn.simulation.estimators.passages import PassageReplicator, passage_horizon
from spn.simulation.estimators.quantiles import evaluate_at_quantile, order_statistic_interval
from spn.simulation.estimators.recurrent_classes import closed_classes, marking_graph
from spn.simulation.estimators.report import note_unused_times
from spn.simulation.estimators.samples import Outcome, Sample
from spn.simulation.estimators.transient import at_times, length, transient_rewards
from spn.simulation.estimators.value_ranges import ValueRanges
from spn.simulation.streams import EngineChoice, Simulator
from spn.statespace.monitors import search_feasible
from spn.statespace.properties import Exploration, check_graph
from spn.statespace.space import Limits

# Short trajectories run in groups that share one set-up. These values are judgements of cost.
TIMES_PER_SET_UP = 4  # Stopping this often counts like setting up one trajectory.
PASSAGE_REPEATS = 64  # An estimate needs two groups, which a low limit on firings must allow.


class TransientConstants(ConstantRewards):
    """Bounds the transient values that were the same in all replications."""

    @cached_property
    def _has_certain_start(self) -> bool:
        """Whether nothing can fire at time 0, so that every run is then in the initial marking."""
        net = self.model.net
        if semantics.is_vanishing(semantics.rules(net), initial_marking(net)):
            return False
        return all(t.scale == ONE and t.distribution.cdf(0.0) == 0 for t in timed_transitions(net))

    def may_vary(self, reward: Reward, value: float) -> bool:
        """Return whether what a value accumulates can vary."""
        assert isinstance(reward, Horizon)
        if reward.end == 0 and self._has_certain_start:
            return False
        scale = length(reward) if reward.total else 1.0
        return any(
            self.value_ranges.may_vary(inner, value / scale)
            for inner in ratio(reward.measure, self.model.net).numerators
        )

    def bound(self, sample: Outcome, reward: Reward) -> float:
        """Use a Poisson bound for firing rates and a binomial bound for other measures."""
        assert isinstance(reward, Horizon)
        inner = ratio(reward.measure, self.model.net).numerators[0]
        scale = length(reward) if reward.total else 1.0
        if isinstance(inner, FiringRate):
            if constant(inner.value) != 1 or reward.start is None:
                return math.inf
            exposure = sample.replications * length(reward)
            return scale * unobserved_rate_bound(
                self.assessment.options.confidence, exposure, streams=1
            )
        low, high = self.value_ranges.range(inner) or (0.0, math.inf)
        return (
            scale
            * (high - low)
            * unobserved_probability_bound(self.assessment.options.confidence, sample.replications)
        )


class TransientEstimation(Estimation):
    """Estimates transient measures from independent replications."""

    constants_type: ClassVar[type[ConstantRewards]] = TransientConstants

    def _simulator(self, engine: EngineChoice) -> Simulator:
        self.value_ranges = ValueRanges(self.graph, closed=False)
        return Simulator(
            self.model.net,
            transient_rewards(self.rewards, self.model.net),
            self.options.seed,
            self.control,
            engine,
        )

    def _sample(self) -> Outcome | None:
        self.reason = "transient values, by independent replications"
        self._use_controls()
        task = partial(at_times, queries=self.rewards)
        # A single trajectory returns to Python at each time. With the 41 times of a curve, that
        # costs so much that longer trajectories are also worth repeating in the kernel.
        times = {reward.end for reward in self.rewards if isinstance(reward, Horizon)}
        max_firings = SHORT_TRAJECTORY * max(1, len(times) // TIMES_PER_SET_UP)
        end = float(max(times))
        repeats = count_repeats(self.simulator, end, max_firings)
        return self._replicate(task, repeats if repeats > 1 else fill_group(self.simulator, end))

    def _notes(self, sample: Outcome) -> Iterable[Note]:
        yield from super()._notes(sample)
        kind = "transient and first-passage measures"
        yield from note_unused_times(self.options, kind, self.functions)


class _PassageConstants(ConstantRewards):
    def may_vary(self, reward: Reward, value: float) -> bool:
        """Treat an observed probability of 0 or 1 as uncertain, but a constant time as exact."""
        assert isinstance(reward, Passage)
        if reward.reward is not None:
            return value == 0 and self.value_ranges.range(accumulated_reward(reward)) != (0, 0)
        return reward.is_probability

    def bound(self, sample: Outcome, reward: Reward) -> float:
        assert isinstance(reward, Passage)
        if reward.reward is not None:
            return math.inf  # Nothing bounds what a rare run accumulates.
        return unobserved_probability_bound(self.assessment.options.confidence, sample.replications)


class _PassageChecks(Checks):
    def __init__(
        self, constants: ConstantRewards, mean_columns: list[int], *, are_all_infinite: bool
    ) -> None:
        super().__init__(constants)
        self.mean_columns = mean_columns
        self.are_all_infinite = are_all_infinite

    def diagnose_replications(self, sample: Outcome) -> list[Problem]:
        if self.are_all_infinite:
            return []
        return super().diagnose_replications(sample)

    def measure_skewness(self, sample: Outcome, name: str) -> float:
        """Use single passage times, since the sums of a few groups can hide a heavy tail."""
        assert isinstance(sample, Sample)
        terms = self.facts.terms[name]
        times = sample.each[
            :, [1 + k for k in self.mean_columns if self.estimands.rewards[k] in terms]
        ]
        with np.errstate(all="ignore"):  # The times can be infinite or equal.
            centred = times - times.mean(axis=0)
            skewnesses = (centred**3).sum(axis=0) / (centred**2).sum(axis=0) ** 1.5
        return float(np.nanmax([super().measure_skewness(sample, name), *skewnesses]))


class PassageEstimation(TransientEstimation):
    """Estimates first-passage measures that share one target condition."""

    constants_type = _PassageConstants

    @cached_property
    def checks(self) -> Checks:
        """The rules for passage times."""
        return _PassageChecks(
            self.constants, self._mean_columns, are_all_infinite=self._are_all_infinite
        )

    def _simulator(self, engine: EngineChoice) -> Simulator:
        self.passages = [passage for passage in self.rewards if isinstance(passage, Passage)]
        self.condition = self.passages[0].condition
        self.stopped = make_absorbing(self.model.net, self.condition)
        self.value_ranges = ValueRanges(marking_graph(self.stopped), closed=False)
        totals = dict.fromkeys(
            accumulated_reward(passage) for passage in self.passages if passage.reward is not None
        )
        return Simulator(self.stopped, tuple(totals), self.options.seed, self.control, engine)

    def _sample(self) -> Outcome | None:
        self.reason = "first passages, by independent replications"
        self._use_controls()
        # A run that misses the target may never end.
        horizon = 0.0 if self._are_all_infinite else passage_horizon(self.rewards)
        task = partial(PassageReplicator, passages=self.passages, horizon=horizon)
        return self._replicate(task, min(fill_group(self.simulator, horizon), PASSAGE_REPEATS))

    @property
    def _are_all_infinite(self) -> bool:
        """Whether all rewards are means that are known to be infinite."""
        return len(self._mean_columns) == len(self.rewards) and bool(self._can_be_missed)

    @cached_property
    def _can_be_missed(self) -> bool | None:
        """Whether the net may never meet the condition; None if its delays may prevent that.

        However improbable a miss is, it makes the mean time infinite.
        """
        rules = semantics.rules(self.stopped)
        classes = closed_classes(self.stopped)
        if classes is None:
            return False  # With too many markings, only a replication can show a miss.
        if all(
            c.absorbing and semantics.value(rules, self.condition, min(c.markings)) for c in classes
        ):
            return False
        # The untimed net can miss the target. Look for a way to do so that the delays allow.
        home = Property(name="target", claim="home", conditions=(self.condition,))
        exploration = Exploration(self.stopped, Limits())
        for check in (check_graph, search_feasible):
            if any(verdict.holds is False for _, verdict in check(exploration, {0: home})):
                return True
        return None

    @property
    def _mean_columns(self) -> list[int]:
        """The positions of the mean times and totals among the rewards."""
        return [k for k, passage in enumerate(self.passages) if passage.is_mean]

    def _estimate(self, sample: Outcome) -> None:
        """Estimate the measures. A mean is infinite if the target can be missed."""
        assert isinstance(sample, Sample)
        means = averages(sample.rows)
        if self._mean_columns and self._can_be_missed:
            means[self._mean_columns] = math.inf
        infinite = {self.rewards[k] for k in self._mean_columns if math.isinf(means[k])}
        # The jackknife needs finite rows. The measures that this falsifies are overwritten below.
        finite = replace(sample, rows=np.where(np.isfinite(sample.rows), sample.rows, 0.0))
        super()._estimate(finite)
        for measure in self.model.measures:
            if infinite & set(measure_rewards(measure.body, self.model.net)):
                limit = self.functions[measure.name](means)
                self.assessment.unseen.pop(measure.name, None)
                self.assessment.intervals[measure.name] = replace(
                    self.assessment.intervals[measure.name].with_width(0.0), value=limit
                )
        for k, passage in enumerate(self.passages):
            if passage.quantile is not None:
                self._estimate_quantile(passage, sample.each[:, 1 + k])

    def _estimate_quantile(self, passage: Passage, times: Floats) -> None:
        """Set the intervals of the measures that depend on a quantile of the passage `times`."""
        assert passage.quantile is not None
        for measure in self.model.measures:
            if passage in measure_rewards(measure.body, self.model.net):
                function = partial(evaluate_at_quantile, measure)
                estimate = partial(
                    order_statistic_interval, times, float(passage.quantile), function=function
                )
                self.assessment.set_quantile(measure.name, estimate)

    def _notes(self, sample: Outcome) -> Iterable[Note]:
        assert isinstance(sample, Sample)
        yield from super()._notes(sample)
        for message in self._describe_missed_condition(sample):
            yield Note(message, measures=tuple(self.functions))

    def _note_unfired(self, sample: Outcome) -> Iterator[Note]:
        """Leave out what can fire only after the target, such as the repair of a fatal failure."""
        rates = (FiringRate(t.name) for t in self.model.net.transitions)
        late = [i for i, rate in enumerate(rates) if not self.value_ranges.may_vary(rate, 0)]
        return note_unfired(self.facts, sample, late)

    def _describe_missed_condition(self, sample: Sample) -> Iterator[str]:
        if not self._are_all_infinite and (missed := np.isinf(sample.each).any(axis=1).sum()):
            whose = "the mean" if self._mean_columns else "their"
            yield (
                f"the condition could never be met in {missed:,} of {len(sample.each):,} "
                f"replications, so {whose} time is infinite"
            )
        elif self._mean_columns and self._can_be_missed:
            yield (
                "some runs never meet the condition, so the mean time is infinite; measure a "
                "quantile, or the probability of meeting it within a given time"
            )
        elif self._mean_columns and self._can_be_missed is None:
            yield (
                "all replications met the condition, but the untimed net may miss it; if the timed "
                "net can too, the mean time is infinite"
            )
        if self.simulator.rewards and (self._can_be_missed or np.isinf(sample.each).any()):
            yield INFINITE_TOTAL
        yield from describe_uncounted_firings(self.model.net, self.passages)
