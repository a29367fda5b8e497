"""Throughputs and their intervals from independent runs of the recursion."""

import math
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from typing import Any

import numpy as np

from spn.core.arrays import Floats
from spn.core.expr.linear import linear_form
from spn.core.measure import FiringRate, Reward, RunningClocks, TimeAverage
from spn.core.net.model import transition_index
from spn.core.note import Note
from spn.simulation.common_random_numbers import describe_replications
from spn.simulation.control import Control
from spn.simulation.engines.protocol import Counter
from spn.simulation.estimators.base import Estimation
from spn.simulation.estimators.checks import Checks
from spn.simulation.estimators.constants import ConstantRewards
from spn.simulation.estimators.convergence.facts import Problem, Severity
from spn.simulation.estimators.convergence.tails import check_moments, check_tails
from spn.simulation.estimators.estimands import PRECISION
from spn.simulation.estimators.intervals import Function, averages
from spn.simulation.estimators.recurrent_classes import MarkingGraph
from spn.simulation.estimators.samples import BIAS_PER_DRIFT, Outcome, Sample
from spn.simulation.estimators.stopping import Decision
from spn.simulation.estimators.value_ranges import ValueRanges
from spn.simulation.max_plus.graph import NoRecursionError, PrecedenceGraph
from spn.simulation.max_plus.runs import Runner
from spn.simulation.streams import EngineChoice

RUNS = 16
FIRST_FIRINGS = 2**12  # of a warm-up; fewer would cost about as much time
WARM_UP_PER_LAG = 8  # cycles for each further cycle by which an operation may run ahead
SIGNIFICANT = 4.0  # standard errors; noise exceeds this once in 1,000 tests with 16 runs
ROUNDING = 1e-9  # relative drift that is attributed to rounding
MAX_DRIFT = 0.25  # of the precision; with more, runs are extended if the limits allow it


class Runs:
    """Collects independent runs, whose first quarter is a warm-up.

    Longer runs start anew, so that only one run at a time needs memory.

    Attributes
    ----------
    cycles : int
        The measured cycles of all runs in the last sample.
    drift : float
        The relative difference between the speeds of operations, if it is more than noise.
    bias : float
        The relative error due to that, and to where the measured cycles begin and end.
    """

    def __init__(self, runner: Runner, control: Control) -> None:
        self.runner = runner
        self.control = control
        cheap = FIRST_FIRINGS / runner.firings_per_cycle
        required = WARM_UP_PER_LAG * (int(runner.graph.lags.max()) - 1)
        # With powers of two, similar nets measure the same cycles, which keeps them paired.
        self.warm_up = _round_up(max(1, cheap, required))
        self.cycles = 0
        self.drift = 0.0
        self.bias = 0.0
        self._periods = np.empty((RUNS, 2, 0))  # the rows of the second quarter and the last half
        self._sample: Sample | None = None

    def extend(self) -> None:
        """Simulate runs of the planned length."""
        observed = self.runner.run_all(RUNS, self.warm_up, self.control)
        totals, ends = np.split(observed, [1 + len(self.runner.rewards)], axis=2)
        self._periods = np.diff(totals, axis=1)
        if not self._periods[:, :, 0].all():
            raise NoRecursionError("a run took no time")
        rows = totals[:, -1] - totals[:, 0]
        self._compare_speeds(ends[:, -1] - ends[:, 0], rows[:, 0])
        self.cycles = RUNS * 3 * self.warm_up
        self._sample = Sample(
            rows=rows,
            each=rows,
            streams=RUNS,
            replications=RUNS,
            batches=1,
            warm_up=float(totals[:, 0, 0].mean()),
            exposure=float(rows[:, 0].sum()),
        )

    def _compare_speeds(self, spans: Floats, durations: Floats) -> None:
        """Set the drift and the bias from the seconds that the operations took in each run.

        In the steady state, all take equally long for the same number of cycles. While workers are
        still spreading out, the last one is slower than that and the average one is faster.
        """
        differences = (spans - durations[:, None]) / durations.mean()
        self.drift = _find_significant_mean(differences)
        # What remains is mostly noise, so it is added to the sampling error in quadrature.
        mismatch = abs(differences.mean(axis=0)).max()
        error = float(2 * durations.std(ddof=1) / durations.mean()) / math.sqrt(RUNS)
        self.bias = max(self.drift, math.hypot(mismatch, error) - error)

    def estimate_change(self, measure: Function) -> float:
        """Return by how much a measure still changes during the runs, or 0 if that is noise."""

        def change(periods: Floats) -> float:
            return measure(averages(periods[:, 1])) - measure(averages(periods[:, 0]))

        overall = change(self._periods)
        if not ROUNDING * abs(measure(averages(self._periods[:, 1]))) < abs(overall) < math.inf:
            return 0.0
        without_one = np.array([change(np.delete(self._periods, k, axis=0)) for k in range(RUNS)])
        pseudo_values = RUNS * overall - (RUNS - 1) * without_one
        return _find_significant_mean(pseudo_values[:, None])

    def grow(self, factors: Sequence[float]) -> bool:
        """Plan longer runs; return False if the limit on firings does not allow them."""
        self.warm_up *= _round_up(max(factors))
        planned = RUNS * 4 * self.warm_up * self.runner.firings_per_cycle
        return planned <= self.control.remaining_firings()

    def sample(self) -> Sample | None:
        """Return one row for each of the last complete runs."""
        return self._sample


def _find_significant_mean(values: Floats) -> float:
    """Return the largest absolute mean of a column that differs significantly from 0, or 0."""
    means = abs(values.mean(axis=0))
    errors = values.std(axis=0, ddof=1) / math.sqrt(len(values))
    return float(means[means > SIGNIFICANT * errors].max(initial=0.0))


def _round_up(value: float) -> int:
    """Return the next power of two."""
    return 1 << math.ceil(math.log2(value))


class _CycleConstants(ConstantRewards):
    def may_vary(self, reward: object, value: float) -> bool:
        return False  # Every operation runs in every cycle.

    def may_pause(self, reward: object) -> bool:
        return False  # The rule on tails covers the long delays that were not drawn.


class _CycleChecks(Checks):
    def __init__(self, constants: ConstantRewards, runs: Runs, firings: Floats) -> None:
        super().__init__(constants)
        self._runs = runs
        self._firings = firings

    def apply_rules(self, sample: Outcome) -> Iterator[Problem]:
        facts = self.facts
        firings = self._runs.cycles * self._firings
        counters = np.zeros((len(Counter), len(firings)))
        counters[Counter.FIRINGS] = firings
        counters[Counter.STARTS] = np.where(facts.variances > 0, firings, 0.0)
        counters[Counter.CLOCK_TIME] = firings * facts.mean_delays
        yield from check_moments(facts, counters, running=np.ones(len(firings)))
        yield from check_tails(facts, counters, sample.exposure)
        measures = frozenset(
            x for x in self.estimands.functions if not self._is_ratio_of_rates(sample, x)
        )
        yield Problem(Severity.MINOR, "", measures, self._runs.bias)

    def _is_ratio_of_rates(self, sample: Outcome, name: str) -> bool:
        """Return whether the cycle time cancels out of a measure, which is then exact."""
        if not all(isinstance(reward, FiringRate) for reward in self.facts.terms[name]):
            return False
        rates = sample.averages()
        return self.estimands.functions[name](2 * rates) == self.estimands.functions[name](rates)

    def check_ergodicity(self, sample: Outcome, graph: MarkingGraph | None) -> None:
        """Accept all runs: a strongly connected graph has a single cycle time."""


class MaxPlusEstimation(Estimation):
    """Estimates throughputs, utilisations and mean token counts. The net may be folded.

    Any step may raise NoRecursionError.
    """

    constants_type = _CycleConstants
    has_magnitudes = False  # They may need the mean of an absolute value.

    @cached_property
    def checks(self) -> Checks:
        """The rules on the tails of delays; a marked graph needs no others."""
        return _CycleChecks(self.constants, self._runs, self._firings)

    @cached_property
    def _precedence(self) -> PrecedenceGraph:
        return PrecedenceGraph(self.model.net)

    @cached_property
    def _firings(self) -> Floats:
        """The firings of each transition in a cycle, for all its replicas together."""
        widths = {v.name: v.width for v in self._precedence.operations}
        return np.array([widths[t.name] for t in self.model.net.transitions], dtype=np.float64)

    def _set_up(self, engine: EngineChoice) -> None:
        self.graph = None
        self.value_ranges = ValueRanges(None, closed=True)
        rewards = np.zeros((len(self.rewards), 2 + len(self._precedence.sources)))
        for reward, row in zip(self.rewards, rewards, strict=True):
            self._express(reward, row)
        self.reason = "long-run averages, by independent runs of the max-plus recursion"
        runner = Runner(self.model.net, self._precedence, rewards, self.options.seed)
        self._runs = Runs(runner, self.control)
        # Without randomness, the recursion pays only if it avoids writing out the replicas.
        if not (runner.sampler.size or self.model.net.folding):
            raise NoRecursionError("no delay is random")

    def _express(self, reward: Reward, row: Floats) -> None:
        """Fill a row of ``Runner.rewards``. Averages follow from Little's law."""
        places = self._precedence.places
        form = linear_form(reward.value) if isinstance(reward, TimeAverage | FiringRate) else None
        match reward:
            case FiringRate(transition=name) if form and not form[0]:
                row[1] = self._count_own_firings(name) * form[1]
            case RunningClocks(transition=name):
                delay = self.facts.mean_delays[transition_index(self.model.net)[name]]
                row[1] = self._count_own_firings(name) * delay
            case TimeAverage() if form and form[0].keys() <= places.keys():
                row[0] = form[1]
                for place, coefficient in form[0].items():
                    edge, tokens = places[place]
                    row[2 + edge] = coefficient * tokens
            case _:
                raise NoRecursionError(
                    "a measure needs more than throughputs and mean token counts"
                )

    def _count_own_firings(self, transition: str) -> float:
        """Return the firings in a cycle; in a folded net, those of one replica."""
        net = self.model.net
        return 1.0 if net.folding else float(self._firings[transition_index(net)[transition]])

    def _sample(self) -> Outcome | None:
        return self._collect(self._runs)

    def _decide(self, sample: Outcome) -> Decision:
        decision = super()._decide(sample)
        growth = max(decision.growth)
        # The interval allows for the drift, but the value should not lie at its edge.
        if self._runs.drift > MAX_DRIFT * (self.options.precision or PRECISION):
            growth = max(growth, 2.0)
        return Decision([growth], decision.meets_target)

    def _widen_interval(self, sample: Outcome, name: str) -> None:
        super()._widen_interval(sample, name)
        # A buffer can still be filling when the speeds on its two sides nearly agree.
        if any(isinstance(reward, TimeAverage) for reward in self.facts.terms[name]):
            change = self._runs.estimate_change(self.functions[name])
            self.assessment.allow_for_bias(name, BIAS_PER_DRIFT * change)

    def _describe_method(self) -> str:
        return "max-plus recursion"

    def _details(self, sample: Outcome) -> dict[str, Any]:
        return {
            **super()._details(sample),
            **describe_replications(self, sample),
            "simulated_time": sample.exposure + RUNS * sample.warm_up,
        }

    def _note_ties(self) -> Iterable[Note]:
        return ()  # Without races, ties decide nothing.
