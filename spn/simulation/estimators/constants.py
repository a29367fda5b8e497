"""The error of rewards that were constant in a sample, but need not be.

A timeout that never fired has no sample variance. Its throughput is nevertheless uncertain, unless
the net shows that it cannot fire.
"""

import math
from collections.abc import Mapping, Sequence, Set
from contextlib import suppress
from functools import cached_property

import numpy as np

from spn.core import budget
from spn.core.expr.nodes import constant, places_of
from spn.core.measure import (
    Average,
    FiringRate,
    GradientRate,
    Horizon,
    Measure,
    Reward,
    Staleness,
    StampReward,
    TimeAverage,
    measure_rewards,
    ratio,
)
from spn.proofs.constant_measures import prove_fresh, prove_value_at_firings
from spn.simulation.control import Control
from spn.simulation.engines.protocol import Counter
from spn.simulation.estimators.assessment import Assessment
from spn.simulation.estimators.convergence.events import find_unfired
from spn.simulation.estimators.convergence.facts import RULE_OF_THREE
from spn.simulation.estimators.estimands import Estimands
from spn.simulation.estimators.intervals import Interval, unobserved_rate_bound
from spn.simulation.estimators.samples import Outcome, sum_activity
from spn.simulation.estimators.value_ranges import ValueRanges, find_other_value

# The following values are judgements, of which only the order of magnitude matters.
# An attempt to prove that a reward is constant can take seconds, in which time a run makes millions
# of firings. So proofs are few, and wait until the reward has had time to vary.
MAX_PROOFS = 32
FIRINGS_BEFORE_PROOF = 100_000


class ConstantRewards:
    """Widens intervals for rewards that never varied. Each kind of measure has its own bounds."""

    def __init__(
        self,
        estimands: Estimands,
        assessment: Assessment,
        control: Control,
        value_ranges: ValueRanges,
    ) -> None:
        self.model = estimands.model
        self.estimands = estimands
        self.assessment = assessment
        self.control = control
        self.value_ranges = value_ranges
        self._is_constant: dict[Reward, bool] = {}

    def widen_intervals(self, sample: Outcome) -> None:
        """Widen the intervals of the assessment, and set its measures that were never seen to vary."""
        assessment = self.assessment
        assessment.unseen = {}
        constants = {
            reward: value
            for column, reward in enumerate(self.estimands.rewards)
            if (value := sample.constant(column)) is not None
        }
        for measure in self.model.measures:
            if sample.random:  # Without random draws, no event is missed by bad luck.
                self._allow_for_unseen(sample, measure, constants)
            interval = assessment.intervals[measure.name]
            if math.isnan(interval.value) and measure.name not in assessment.unseen:
                # No longer run would define this measure, so it must not hold up the others.
                assessment.intervals[measure.name] = interval.with_width(0.0)

    def _allow_for_unseen(
        self, sample: Outcome, measure: Measure, constants: Mapping[Reward, float]
    ) -> None:
        """Widen an interval for variation that is possible, but that the sample does not show.

        `constants` holds the rewards that had the same value in all rows of the sample.
        """
        name = measure.name
        interval = self.assessment.intervals[name]
        if interval.half_width == 0 or math.isnan(interval.value):
            # The whole measure never varied, like the throughput of a timeout that never fired.
            unseen = tuple(
                reward
                for reward in measure_rewards(measure.body, self.model.net)
                if self.may_hide_variation(reward, constants.get(reward), interval)
                and not self._is_proved_constant(sample, reward)
            )
            if unseen:
                self.assessment.unseen[name] = unseen
                error = self._bound_unseen_error(sample, name, unseen)
                self.assessment.intervals[name] = interval.with_width(error)
            elif interval.half_width == 0 and interval.magnitude > 0:
                self._allow_for_imbalance(sample, measure, constants)
        elif sample.exposure and constants:
            # One term may be missing, as in throughput(serve) - 1e8 * throughput(drop).
            missing = {
                reward
                for reward in measure_rewards(measure.body, self.model.net)
                if constants.get(reward) == 0
                and isinstance(reward, FiringRate | TimeAverage)
                and self.may_vary(reward, 0)
            }
            if missing:
                error = self._estimate_missing_effect(sample, name, missing)
                self.assessment.allow_for_bias(name, error)

    def _allow_for_imbalance(
        self, sample: Outcome, measure: Measure, constants: Mapping[Reward, float]
    ) -> None:
        """Widen the interval of throughputs that cancel exactly, if a transition has yet to fire.

        ``1 - throughput(accept) / throughput(start)`` is 0 until the first job is dropped.
        """
        rewards = measure_rewards(measure.body, self.model.net)
        rates = tuple(x for x in rewards if isinstance(x, FiringRate) and x not in constants)
        if not (sample.batches and len(rates) == len(rewards)):
            return
        facts = self.estimands.facts
        firings = sum_activity(sample)[0][Counter.FIRINGS]
        unfired = (facts.net.transitions[i].name for i in find_unfired(facts, firings))
        if any(
            measure.name in facts.affected(("transition", t)) and self.may_vary(FiringRate(t), 0)
            for t in unfired
        ):
            error = max(self._bound_unseen_error(sample, measure.name, [x]) for x in rates)
            interval = self.assessment.intervals[measure.name]
            self.assessment.intervals[measure.name] = interval.with_width(error)
            self.assessment.unseen[measure.name] = rates

    def may_hide_variation(self, reward: Reward, value: float | None, interval: Interval) -> bool:
        """Return whether a reward may yet change a measure that looks exact or undefined.

        `value` is the constant value of the reward in the sample, or None if it varied.
        """
        looks_exact = interval.half_width == 0
        if value is None:
            # E(#q | t) is a ratio of two rates that vary, even if #q was 3 at every firing.
            return looks_exact and self.value_ranges.varies_at_firings(reward)
        if self.may_vary(reward, value):
            return True
        return looks_exact and value != 0 and self.may_pause(reward)

    def may_vary(self, reward: Reward, value: float) -> bool:
        """Return whether a reward that was constant in the sample can take other values."""
        return self.value_ranges.may_vary(reward, value)

    def may_pause(self, reward: Reward) -> bool:
        """Return whether a transition that fired at constant intervals may have to wait.

        The server of an M/D/1/22 queue at load 1.15 fires regularly until, rarely, it runs idle.
        """
        counted: Sequence[Reward] = (reward,)
        if isinstance(reward, Horizon):
            counted = ratio(reward.measure, self.model.net).numerators
        return any(
            isinstance(x, FiringRate) and self.estimands.facts.depends_on_draws(x.transition)
            for x in counted
        )

    def _is_proved_constant(self, sample: Outcome, reward: Reward) -> bool:
        """Return whether invariants show that a reward is the same at all firings.

        The staleness of synchronous SGD is always 0. If the net is too large for a reachability
        graph, only such a proof can spare it an infinite half-width.
        """
        if isinstance(reward, GradientRate) and reward.value == Staleness().value:
            return sample.averages()[self.estimands.rewards.index(reward)] == 0 and self._is_fresh
        if self.value_ranges.has_graph:
            return False
        if not (isinstance(reward, FiringRate) and places_of(reward.value)):
            return False
        will_continue = (
            sample.batches and not self.assessment.has_own_rule and not self.control.exhausted()
        )
        if will_continue and self.assessment.effort < FIRINGS_BEFORE_PROOF:
            return False
        means = dict(zip(self.estimands.rewards, sample.averages(), strict=True))
        if reward not in self._is_constant and (rate := means.get(FiringRate(reward.transition))):
            average = Average(reward.value, reward.transition)
            self._is_constant[reward] = False
            seconds = self.control.max_seconds - self.control.seconds()
            if len(self._is_constant) <= MAX_PROOFS and seconds > 0:
                with suppress(budget.TimeLimitError), budget.limit(seconds):
                    value = round(means[reward] / rate)
                    if not find_other_value(self.model.net, average, value):
                        is_proved = prove_value_at_firings(self.model, average, value)
                        self._is_constant[reward] = is_proved
        return self._is_constant.get(reward, False)

    @cached_property
    def _is_fresh(self) -> bool:
        """Whether the staleness of every gradient is proved to be 0."""
        seconds = max(0, self.control.max_seconds - self.control.seconds())
        with suppress(budget.TimeLimitError), budget.limit(seconds):
            return prove_fresh(self.model)
        return False

    def _bound_unseen_error(self, sample: Outcome, name: str, unseen: Sequence[Reward]) -> float:
        """Return the change of a measure if its `unseen` rewards are at their upper bounds."""
        shift = [self.bound(sample, r) if r in unseen else 0.0 for r in self.estimands.rewards]
        if not np.isfinite(shift).all():
            return math.inf
        means = sample.averages()
        error = abs(
            self.estimands.functions[name](means + shift) - self.estimands.functions[name](means)
        )
        return error if math.isfinite(error) else math.inf

    def bound(self, sample: Outcome, reward: Reward) -> float:
        """Bound the error of a reward that was constant in the sample.

        Only a count of events has a bound. A marking that was never seen may last for any time.
        """
        counts_firings = isinstance(reward, FiringRate) and constant(reward.value) == 1
        if counts_firings or isinstance(reward, StampReward):
            return unobserved_rate_bound(
                self.assessment.options.confidence, sample.exposure, sample.streams
            )
        return math.inf

    def _estimate_missing_effect(self, sample: Outcome, name: str, missing: Set[Reward]) -> float:
        """Return how much a few brief occurrences of the `missing` rewards would change a measure.

        By the rule of three, these rewards share three occurrences. For a time average, each is
        assumed to last for the mean time between two firings.
        """
        bounds = {
            FiringRate: RULE_OF_THREE / sample.exposure,
            TimeAverage: RULE_OF_THREE / max(1, self.assessment.effort),
        }
        means = sample.averages()
        function = self.estimands.functions[name]
        shift = [
            bounds[type(r)] / len(missing) if r in missing else 0.0 for r in self.estimands.rewards
        ]
        return float(np.nan_to_num(abs(function(means + shift) - function(means)), posinf=math.inf))
