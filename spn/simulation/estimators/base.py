"""The sequential procedure shared by all estimators: sample, estimate, check, continue."""

from __future__ import annotations

import math
import re
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import replace
from functools import cached_property, partial
from itertools import islice
from typing import Any

import numpy as np

from spn.core.compiled.clocks import find_rounded_races
from spn.core.errors import AnalysisError, RunInterruptedError, make_error
from spn.core.expr.deficit import deficit
from spn.core.expr.nodes import Node, constant, places_of
from spn.core.formatting import join_names
from spn.core.measure import (
    Delay,
    FiringRate,
    Horizon,
    Measure,
    Passage,
    Reward,
    TimeAverage,
    atoms,
    measure_rewards,
    ratio,
)
from spn.core.model import Model
from spn.core.provenance import provenance
from spn.core.result import Estimate, RecurrentClass, Result
from spn.simulation.control import Control, Progress, SimulationStoppedError
from spn.simulation.engines.protocol import Counter, StopReason
from spn.simulation.estimators.assessment import MARGIN, NEAR_ZERO, Assessment
from spn.simulation.estimators.batch_means import (
    REPLICATIONS,
    Collector,
    NotErgodicError,
    Outcome,
    Replications,
    Sample,
    collect,
)
from spn.simulation.estimators.convergence.checker import ConvergenceChecker
from spn.simulation.estimators.convergence.facts import (
    CHECK_FIRINGS,
    MIN_FIRINGS,
    MIN_RARE_EVENTS,
    RULE_OF_THREE,
    NetFacts,
    Problem,
    Severity,
)
from spn.simulation.estimators.convergence.observations import LONGEST, count_observations
from spn.simulation.estimators.convergence.scenarios import Scenario
from spn.simulation.estimators.intervals import measure_function, unobserved_rate_bound
from spn.simulation.estimators.magnitude import count_candidates, find_jumps, magnitude
from spn.simulation.estimators.mixture import ClassMixture
from spn.simulation.estimators.rare_effects import Effects, RareEffectCheck
from spn.simulation.estimators.recurrent_classes import marking_graph
from spn.simulation.estimators.transient import is_quantile
from spn.simulation.estimators.value_ranges import MIN_EFFORT, ValueRanges
from spn.simulation.options import SimulationOptions
from spn.simulation.remote import Replicator
from spn.simulation.streams import EngineChoice, Simulator

PRECISION = 0.01  # default relative half-width
MAX_SKEWNESS = MIN_RARE_EVENTS**-0.5  # of an estimate, by Cochran's rule
MAX_REPORTED = 3  # convergence problems listed in a result
INDICES_AND_NUMBERS = re.compile(r"\[.*?\]|\b\d[\d.,e+-]*")
MAX_BATCH_CORRELATION = 0.3  # lag-1 autocorrelation above which batches are too short
MAX_INITIAL_BIAS = 6  # half-widths; a transient that lasts and is larger shows as a drift
MAX_STEPS = 16  # rounding to finer steps within an interval counts as continuous
SHORT_TRAJECTORY = 50  # firings below which setting up a replication costs more than running it
REPEATS = 64  # short trajectories that share one set-up; more if they are very short
MIN_GROUPS = 256

Estimates = Mapping[str, Estimate]


def no_estimate_error(control: Control, help: str = "") -> Exception:
    """Create the error for a run that stopped before its first estimate."""
    message = f"{control.exhausted() or 'stopped'} before any estimate was available"
    return make_error(
        RunInterruptedError if control.interrupted else AnalysisError,
        "E0706",
        message,
        help=help or "allow more seconds or firings, or a shorter horizon",
    )


def collect_rewards(bodies: Iterable[Node], model: Model) -> tuple[Reward, ...]:
    """Return the distinct rewards of some measure bodies, in order of appearance."""
    return tuple(dict.fromkeys(p for body in bodies for p in measure_rewards(body, model.net)))


def _count_own_firings(sample: Outcome) -> float:
    """Return the firings of the long runs in a sample, without pilots and abandoned runs."""
    return sum(run.total_firings for runs in sample.activity for run in runs)


def _summarise(problems: Iterable[Problem]) -> Iterator[str]:
    """Yield the most severe messages; one replica stands for all, so that other causes show."""
    reported = (p for p in problems if p.severity >= Severity.NOTE)
    messages = dict.fromkeys(p.message for p in sorted(reported, key=lambda p: -p.severity))
    kinds = dict[str, str]()
    for message in messages:
        kinds.setdefault(INDICES_AND_NUMBERS.sub("", message), message)
    yield from islice(kinds.values(), MAX_REPORTED)
    if hidden := len(messages) - min(len(kinds), MAX_REPORTED):
        yield f"further convergence warnings about places or transitions: {hidden:,}"


class Estimation:
    """Collects a sample, estimates the measures and decides when to stop.

    There is a subclass for each kind of measure. It overrides ``_replications`` or ``_sample``, and
    may override ``_simulator`` and ``_estimate``.
    """

    def __init__(
        self,
        model: Model,
        options: SimulationOptions,
        control: Control,
        until: Callable[[Estimates], bool] | None,
        engine: EngineChoice,
    ) -> None:
        self.model = model
        self.options = options
        self.control = control
        self.until = until
        terms = {m.name: size for m in model.measures if (size := magnitude(m.body)) is not None}
        self.rewards = collect_rewards(
            [m.body for m in model.measures] + list(terms.values()), model
        )
        self.functions = {
            m.name: measure_function(m.body, model.net, self.rewards) for m in model.measures
        }
        self.magnitudes = {
            name: measure_function(body, model.net, self.rewards) for name, body in terms.items()
        }
        self.jumps = [
            (m.name, measure_function(term, model.net, self.rewards), step)
            for m in model.measures
            for term, step in find_jumps(m.body)
            if not any(map(is_quantile, atoms(term)))  # Their intervals are mapped end by end.
        ]
        self.candidates = {m.name: max(1, count_candidates(m.body)) for m in model.measures}
        self.assessment = Assessment(model.measures, options, has_own_rule=until is not None)
        # why replications are too short for long-run averages
        self.settling_problems: list[Problem] = []
        self._diagnosed: tuple[Outcome | None, object, list[Problem]] = None, None, []
        self.terminating = False  # whether replications end at a time or an event
        self.min_replications = 0
        self.is_rerun = False  # of replications whose convergence has been checked
        self.settled = False
        self.reason = ""
        self.graph = marking_graph(model.net)
        self.proofs = ValueRanges(self.graph, closed=options.horizon is None)
        self.simulator = self._simulator(engine)

    def _simulator(self, engine: EngineChoice) -> Simulator:
        return Simulator(self.model.net, self.rewards, self.options.seed, self.control, engine)

    @cached_property
    def checker(self) -> ConvergenceChecker:
        """The convergence checks for this net and precision."""
        return ConvergenceChecker(
            NetFacts(
                self.simulator.compiled,
                self.model.measures,
                self.options.precision or PRECISION,
                self.control,
            )
        )

    def result(self) -> Result:
        """Simulate until the stopping rule or a limit applies, and return the estimates."""
        started = time.monotonic()
        sample = self._sample()
        if sample is None:
            raise no_estimate_error(self.control, self._explain_no_sample())
        self._assess(sample)
        # A limit can end the run with a larger sample than the one that was last judged.
        self.settled &= self.until is not None or self.assessment.worst() <= 1
        # Without another target, a fixed number of replications is the target.
        self.settled |= (
            self.options.default_tolerance
            and self.until is None
            and not sample.batches
            and sample.replications == self.options.replications
        )
        return Result(
            method="simulate",
            reason=self.reason,
            measures=self.assessment.estimates(),
            converged=self.settled
            and not self.control.interrupted
            and not self.assessment.blocked(Severity.UNCHECKED),
            classes=self._classes(sample),
            details=self._details(sample),
            notes=tuple(self._notes(sample)),
            seconds=time.monotonic() - started,
            provenance=provenance(self.model, self._recorded_options(), self.options.seed),
        )

    # --- the sample -------------------------------------------------------------------------------

    def _sample(self) -> Outcome | None:
        """Simulate, and return the last sample; None if a limit applied before the first."""
        collector = self._replications()
        self.terminating = True
        assert collector is not None
        return self._collect(collector)

    def _replications(self) -> Replications | None:
        """Return the replications if they end at a time or an event; None for the long run."""
        return None

    def _replicate(
        self, task: Callable[..., Replicator], repeats: int, span: float = 0.0
    ) -> Replications:
        """Return replications in groups of at most ``repeats``, which the task takes as keyword."""
        if (fixed := self.options.replications) is not None:
            # Groups have equal sizes, and there must be many of them.
            repeats = max(
                (k for k in range(2, min(repeats, fixed // MIN_GROUPS) + 1) if fixed % k == 0),
                default=1,
            )
            fixed //= repeats
        return Replications(
            self.simulator,
            partial(task, repeats=repeats),
            fixed,
            span=span * repeats,
            repeats=repeats,
        )

    def _count_repeats(self) -> int:
        """Return how many trajectories up to the end of a replication should share one set-up."""
        trial = self.simulator.trajectory(0)
        if trial.run(SHORT_TRAJECTORY, self._replication_end()[0]) is StopReason.FIRINGS:
            return 1
        return max(REPEATS, 16 * REPEATS // (2 + trial.firings))

    def _explain_no_sample(self) -> str:
        """Describe a dead marking if the long run ends in one, but the runs have not yet."""
        if self.terminating or self.graph is None or self.graph.evadable:
            return ""
        if not all(c.absorbing for c in self.graph.closed):
            return ""
        marking = zip(self.model.net.places, min(self.graph.closed[0].markings), strict=True)
        tokens = ", ".join(f"{place.name}={k}" for place, k in marking if k) or "no tokens"
        return (
            f"the net ends in a deadlock, such as ({tokens}), that takes long to reach; remove it, "
            "or set a horizon"
        )

    def _ends(self) -> str:
        return (
            "runs may end in different recurrent classes"
            if self.graph is None or len(self.graph.closed) > 1
            else "every run is absorbed"
        )

    def _collect(self, collector: Collector) -> Outcome | None:
        return collect(collector, self._judge, self.control)

    def _judge(self, sample: Outcome) -> Sequence[float]:
        """Return the growth factor for each source of variance; at most 1 means stop."""
        state = self.assessment
        self._assess(sample)
        if self.control.progress is not None:
            self.control.reporter.update(self._progress())
        unresolvable = state.blocked(Severity.UNRESOLVABLE) if state.effort >= MIN_EFFORT else set()
        if (
            state.blocked(
                Severity.INCONCLUSIVE if state.effort < CHECK_FIRINGS else Severity.UNSAMPLED
            )
            - unresolvable
        ):
            self.settled = (
                not state.blocked(Severity.UNSAMPLED)
                and self.until is None
                and not sample.batches
                and state.worst() <= 1
            )
            return [2.0]
        if unresolvable:
            self.settled = False
            return [
                2.0
                if any(
                    state.excess(name) > 1
                    for name in state.relevant().keys() - unresolvable - state.unseen.keys()
                )
                else 1.0
            ]
        self._check_ergodicity(sample)
        independent = all(
            i.correlation < MAX_BATCH_CORRELATION or i.half_width == 0 or state.is_negligible(name)
            for name, i in state.relevant().items()
        )
        steady = independent and sample.warmed
        is_worth_extending = sample.forgets_slowly and state.effort < CHECK_FIRINGS
        if self.until is not None:
            self.settled = steady and self.until(state.estimates())
            return [1.0 if self.settled and not is_worth_extending else 1.6]
        enough = not state.unseen.keys() & set(state.relevant()) or state.effort >= MIN_EFFORT
        self.settled = state.worst() <= 1 and steady and enough
        if self.settled:
            return [2.0 if is_worth_extending else 1.0]
        min_growth = 1.2 if steady and enough else 2.0
        return state.plan_growth(min_growth)

    def _check_ergodicity(self, sample: Outcome) -> None:
        """Raise NotErgodicError if runs may end in different recurrent classes, which a few long runs
        cannot weight.
        """
        if (
            self.graph is None
            and sample.random
            and any(map(self.checker.made_irreversible_choice, sample.activity))
        ):
            self.min_replications = self._rule_of_three()
            raise NotErgodicError("runs make an irreversible choice")
        if any(map(self.checker.phases.are_drawn_once, sample.activity)):
            self.min_replications = self._rule_of_three()
            raise NotErgodicError(
                "a random delay that occurs once fixes the phases of periodic ones"
            )
        if sample.disagree and not (self.graph is not None and self.graph.ergodic):
            raise NotErgodicError("independent runs settle at different values")

    def _rule_of_three(self) -> int:
        """Return the replications after which an unobserved outcome is well below the precision."""
        return math.ceil(3 * RULE_OF_THREE / (self.options.precision or PRECISION))

    def _assess(self, sample: Outcome) -> None:
        """Update the intervals and the convergence problems."""
        state = self.assessment
        state.effort = self.control.firings + 10 * sample.replications
        self._estimate(sample)
        state.problems = [
            *self.settling_problems,
            *self._diagnose_long_runs(sample),
            *self._diagnose_jumps(sample),
            *self._diagnose_denominators(sample),
            *self._diagnose_unseen(sample),
            *self._diagnose_tails(sample),
            *self.checker.rounded_races,
        ]
        # Runs that disagree while their phases still drift are not in different recurrent classes.
        state.problems += [
            replace(p, severity=Severity.UNSAMPLED)
            for p in state.problems
            if p.slow_start and sample.disagree
        ]
        # Behaviour that a long run has not sampled can move its averages by any amount.
        for name in {
            name for p in state.problems if p.severity >= Severity.UNSAMPLED for name in p.measures
        }:
            state.intervals[name] = state.intervals[name].with_width(math.inf)
        self._allow_for_drift(sample)
        state.problems += self._diagnose_episodes(sample)
        state.problems += self._diagnose_replications(sample)
        state.problems += self._diagnose_outbreaks(sample)
        state.problems += [
            Problem(Severity.UNSAMPLED, p.message, frozenset(filter(state.is_rough, p.measures)))
            for p in state.problems
            if p.severity is Severity.HEAVY_TAIL
        ]
        state.problems += [
            Problem(Severity.NOTE, note, frozenset(self.functions))
            for note in sorted(self.checker.search.notes)
        ]
        rare_effects = RareEffectCheck(
            state, self.checker.facts, "replications" if self.terminating else "s"
        )
        state.problems += rare_effects.check(list(self._scenario_effects(sample)))
        for problem in (p for p in state.problems if p.severity is Severity.UNRESOLVABLE):
            for name in problem.measures:
                state.allow_for_bias(name, math.inf)

    def _allow_for_drift(self, sample: Outcome) -> None:
        """Widen the intervals for a start that is not forgotten, and by the largest relative bias."""
        state = self.assessment
        for name in {name for p in state.problems if p.slow_start for name in p.measures}:
            interval = state.intervals[name]
            function = self.functions[name]
            bias = sample.estimate_initial_bias(function) if isinstance(sample, Sample) else 0.0
            bias = min(bias, MAX_INITIAL_BIAS * interval.half_width)
            # If correlations fall as 1 / sqrt(t), 16 batches show half of the standard error.
            state.intervals[name] = interval.with_width(2 * interval.half_width + bias)
        biased = [p for p in state.problems if p.bias]
        for name in {name for p in biased for name in p.measures}:
            terms = self.magnitudes.get(name)
            size = abs(terms(sample.averages()) if terms else state.intervals[name].value)
            state.allow_for_bias(name, size * max(p.bias for p in biased if name in p.measures))

    def _diagnose_episodes(self, sample: Outcome) -> Iterator[Problem]:
        """Report estimates that rest on a few episodes, and widen those of time averages.

        Such a sample usually lacks the long episodes, and its variance can be far too small. The
        skewness approaches 1 if there is a single one, which says nothing about their size. It stays
        large if the mean is infinite.
        """
        state = self.assessment
        has_window = any(isinstance(p, Horizon) and p.start is not None for p in self.rewards)
        effort = _count_own_firings(sample) or state.effort
        for name, interval in state.intervals.items() if sample.random else ():
            # The margin keeps a widened interval within its target.
            skewness = min(1.0, self._skewness(sample, name))
            excess = MARGIN * state.excess(name)
            if not (skewness > MAX_SKEWNESS and 0 < excess < math.inf):
                continue
            unreliable = (
                f"a few episodes dominate {name}, so its interval is unreliable; simulate longer "
                "or, if its mean may be infinite, measure a quantile"
            )
            if state.is_rough(name):
                yield Problem(Severity.UNSAMPLED, unreliable, frozenset([name]))
            elif sample.exposure or has_window:
                reliability = ((1 - skewness) / (1 - MAX_SKEWNESS)) ** 2
                width = interval.half_width / min(1.0, max(reliability, excess))
                state.intervals[name] = replace(interval, half_width=width)
                is_enough = effort >= MIN_EFFORT and excess < reliability
                yield Problem(
                    Severity.NOTE if is_enough else Severity.INCONCLUSIVE,
                    f"{name} varied in only a few episodes, so its interval is rough; set a "
                    "smaller precision or more replications",
                    frozenset([name]),
                )
            elif skewness > 2 * MAX_SKEWNESS and name not in state.probabilities:
                yield Problem(Severity.NOTE, unreliable, frozenset([name]))

    def _skewness(self, sample: Outcome, name: str) -> float:
        """Return the absolute skewness of an estimate."""
        return abs(self.assessment.intervals[name].skewness)

    def _diagnose_jumps(self, sample: Outcome) -> Iterator[Problem]:
        """Report rounding and comparisons that may go either way; the jackknife cannot see them."""
        for name, term, step in self.jumps:
            with np.errstate(invalid="ignore"):  # Passage times can be infinite.
                i = sample.interval(term, self.options.confidence)
            # Twice the half-width allows for the repeated tests of a sequential procedure.
            low = step(i.value - 2 * i.half_width)
            high = step(i.value + 2 * i.half_width)
            if 0 < high - low <= MAX_STEPS:
                message = f"{name} rounds or compares an estimate that is too close to a threshold"
                yield Problem(Severity.UNSAMPLED, message, frozenset([name]))

    def _diagnose_denominators(self, sample: Outcome) -> Iterator[Problem]:
        """Report measures that are undefined only until a transition has fired."""
        means = dict(zip(self.rewards, sample.averages(), strict=True))
        for name in (name for name, i in self.assessment.intervals.items() if math.isnan(i.value)):
            rates = (p for p in self.checker.facts.terms[name] if isinstance(p, FiringRate))
            missing = {p.transition for p in rates if not means[p] and self._may_vary(p, 0)}
            missing -= {  # such as a timeout that always loses its race
                self.model.net.transitions[s.transition].name
                for s in self.checker.search.scenarios.values()
                if s.transition is not None and s.is_firing and not s.rate
            }
            if missing and (sample.random or not self.terminating):
                yield Problem(
                    Severity.UNSAMPLED
                    if self.assessment.effort < 4 * CHECK_FIRINGS
                    else Severity.UNRESOLVABLE,
                    f"{name} needs firings of {join_names(sorted(missing))}, but none has occurred",
                    frozenset([name]),
                )

    def _diagnose_unseen(self, sample: Outcome) -> Iterator[Problem]:
        """Report measures that magnify a probability which was always 0 or 1, as 1 / P(…) does."""
        state = self.assessment
        means = sample.averages()
        for name, unseen in state.unseen.items():
            events = [
                isinstance(p, TimeAverage) and p in unseen and deficit(p.value) is not None
                for p in self.rewards
            ]
            if not any(events):
                continue
            shift = (
                np.where(events, 1 - 2 * means, 0) * RULE_OF_THREE / max(MIN_EFFORT, state.effort)
            )
            usual, changed = (self.functions[name](x) for x in (means, means + shift))
            tolerance = max(NEAR_ZERO, self.checker.facts.precision * abs(usual))
            if math.isfinite(changed) and not abs(changed - usual) < tolerance:
                yield Problem(
                    Severity.UNSAMPLED
                    if state.effort < 4 * CHECK_FIRINGS
                    else Severity.UNRESOLVABLE,
                    f"{name} depends strongly on a condition that never changed; use an exact "
                    "method, or measure its probability by splitting",
                    frozenset([name]),
                )

    def _diagnose_tails(self, sample: Outcome) -> Iterator[Problem]:
        """Report quantiles beyond which too few observations are expected to show an error."""
        for name, level, observed, possible in (
            self._quantile_samples(sample) if sample.random else ()
        ):
            if observed < (required := MIN_RARE_EVENTS / min(level, 1 - level)):
                yield Problem(
                    Severity.UNSAMPLED if required < possible else Severity.UNRESOLVABLE,
                    f"the quantile in {name} needs at least {required:,.0f} observations",
                    frozenset([name]),
                )

    def _quantile_samples(self, sample: Outcome) -> Iterable[tuple[str, float, float, float]]:
        """Yield each long-run quantile's measure, level, observations and their upper limit."""
        return ()

    def _diagnose_long_runs(self, sample: Outcome) -> list[Problem]:
        max_growth = self.control.max_growth(_count_own_firings(sample))
        # With several recurrent classes, no single run should agree with the estimates.
        estimates = {
            k: i.value for k, i in self.assessment.intervals.items() if len(sample.activity) == 1
        }
        # The last sample is assessed again for the result, and the checks visit the whole net.
        if self._diagnosed[0] is not sample or self._diagnosed[1] != (max_growth, estimates):
            problems = [
                problem
                for runs in sample.activity
                for problem in self.checker.check_long_runs(runs, max_growth, estimates)
            ]
            self._diagnosed = sample, (max_growth, estimates), problems
        return list(self._diagnosed[2])

    def _diagnose_replications(self, sample: Outcome) -> list[Problem]:
        missed_class = (
            isinstance(sample, ClassMixture) and sample.ends is not None and not sample.ends.all()
        )
        if sample.random and sample.replications < (
            self._rule_of_three() if missed_class else self.min_replications
        ):
            message = (
                f"{sample.replications} replications are too few to find the unlikely recurrent "
                "classes"
            )
            return [Problem(Severity.UNSAMPLED, message, frozenset(self.functions))]
        if not isinstance(sample, Sample) or sample.mean_activity is None or not sample.random:
            return []
        duration = float(sample.mean_activity[0])
        counters = sample.mean_activity[1:].reshape(
            len(Counter), len(self.simulator.net.transitions)
        )
        mean_times = frozenset(
            name
            for name, terms in self.checker.facts.terms.items()
            if any(isinstance(p, Passage) and p.within is p.quantile is None for p in terms)
        )
        search = self.checker.search
        problems = list[Problem]()
        if self.terminating and duration and not self.is_rerun:
            try:
                end = self._replication_end()
                n = sample.replications
                if mean_times and (
                    endless := self.checker.check_passage_start(counters, mean_times)
                ):
                    return endless  # Other pilots would wait for such a run to end.
                search.search_replications(counters, duration, *end)
                if mean_times:
                    problems += self.checker.masking.check(n * counters, n * duration, end)
            except SimulationStoppedError:
                message = "the check for rare events did not finish; allow more seconds"
                problems.append(Problem(Severity.UNCHECKED, message, frozenset(self.functions)))
        for s in search.scenarios.values() if mean_times else ():
            if not (s.reached or s.rate) and s.seconds > duration:
                message = (
                    f"no run shows that {s.description}, so its delay is assumed not to matter"
                )
                problems.append(Problem(Severity.NOTE, message, s.measures))
        equal = frozenset(
            name
            for name, i in self.assessment.intervals.items()
            if i.half_width == 0 and i.value < math.inf
        )
        if mean_times and equal and sample.replications < 3 * self._rule_of_three():
            message = f"all {sample.replications:,} replications agree, but may miss a rare outcome"
            problems.append(Problem(Severity.INCONCLUSIVE, message, equal))
        piloted = [s.transition for s in search.scenarios.values() if s.transition is not None]
        return problems + self.checker.check_replications(
            counters, duration, sample.replications, piloted, open_ended=bool(mean_times)
        )

    def _diagnose_outbreaks(self, sample: Outcome) -> Iterator[Problem]:
        """Report means up to a horizon if a few replications have made most of the firings.

        Tokens that reproduce mostly die out soon, but the mean comes from the lineages that do not.
        """
        if not (self.terminating and isinstance(sample, Sample)) or self.is_rerun:
            return
        firings = np.sort(sample.firings)
        is_skewed = len(firings) >= REPLICATIONS and 2 * firings[-LONGEST:].sum() > firings.sum()
        means = sorted(self.functions.keys() - self.assessment.probabilities)
        if is_skewed and means and self._replication_end()[1] is None:
            message = (
                f"a few replications made most of the firings, so {join_names(means)} may depend "
                "on still rarer ones; simulate longer, or use an exact method"
            )
            yield Problem(Severity.UNSAMPLED, message, frozenset(means))

    def _replication_end(self) -> tuple[float, Node | None]:
        """Return the seconds after which a replication ends, and a condition that ends it."""
        return self.options.horizon or math.inf, None

    def _excess_rewards(self, scenario: Scenario) -> list[float]:
        """Return the change of each reward due to one scenario per replication, or per second."""
        span = (self.options.horizon or 1.0) - ((self.terminating and self.options.warmup) or 0.0)
        return [
            # The probability of a delay changes by at most the share of the tokens involved.
            scenario.extent.get(count_observations(reward), 0.0)
            if isinstance(reward, Delay) and reward.within is not None
            else scenario.excess.get(reward, 0.0) / span
            for reward in self.rewards
        ]

    def _scenario_effects(self, sample: Outcome) -> Iterator[Effects]:
        """Yield the effects of each scenario that the sample has hardly seen."""
        exposure = sample.replications if self.terminating else sample.exposure
        for search, measures in self.checker.list_searches() if exposure else ():
            for scenario in search.scenarios.values():
                if not scenario.rate or search.count_observed(scenario) >= MIN_RARE_EVENTS:
                    continue
                expected = scenario.rate * exposure
                means = sample.averages()
                rate = 1 / exposure if expected >= MIN_RARE_EVENTS else scenario.rate
                shifted = means + rate * np.array(self._excess_rewards(scenario))
                functions = ((x, self.functions[x]) for x in sorted(scenario.measures & measures))
                yield Effects(
                    scenario, expected, {x: abs(f(shifted) - f(means)) for x, f in functions}
                )

    def _estimate(self, sample: Outcome) -> None:
        state = self.assessment
        confidence = self.options.confidence
        state.intervals = {}
        for name, f in self.functions.items():
            # The largest of many estimates is biased, but not beyond their simultaneous intervals.
            # The square allows for a range or ratio, which selects a pair.
            level = confidence + (1 - confidence) * (1 - 1 / self.candidates[name] ** 2)
            simultaneous = sample.interval(f, level, self.magnitudes.get(name))
            state.intervals[name] = replace(simultaneous, confidence=confidence)
        constants = {
            p: v for k, p in enumerate(self.rewards) if (v := sample.constant(k)) is not None
        }
        state.unseen = {}
        for m in self.model.measures:
            i = state.intervals[m.name]
            if sample.random and (i.half_width == 0 or math.isnan(i.value)):
                unobserved = tuple(
                    p
                    for p in measure_rewards(m.body, self.model.net)
                    if (
                        self._may_vary(p, constants[p])
                        or (i.half_width == 0 and constants[p] and self._may_pause(p))
                        if p in constants
                        else i.half_width == 0 and self.proofs.varies_at_firings(p)
                    )
                )
                if unobserved:
                    state.unseen[m.name] = unobserved
                    state.intervals[m.name] = i.with_width(
                        self._unseen_width(sample, m.name, unobserved)
                    )
            elif (
                sample.random
                and sample.exposure
                and (missing := self._missing_rewards(m, constants))
            ):
                state.intervals[m.name] = i.with_width(
                    i.half_width + self._missing_weight(sample, m.name, missing)
                )
            if math.isnan(i.value) and m.name not in state.unseen:
                state.intervals[m.name] = i.with_width(0.0)

    def _missing_rewards(self, measure: Measure, constants: Mapping[Reward, float]) -> set[Reward]:
        """Return the rewards of a measure that were never earned, though they may be."""
        zero = (
            (p for p in measure_rewards(measure.body, self.model.net) if constants.get(p) == 0)
            if constants
            else ()
        )
        return {p for p in zero if isinstance(p, FiringRate | TimeAverage) and self._may_vary(p, 0)}

    def _missing_weight(self, sample: Outcome, name: str, missing: Set[Reward]) -> float:
        """Return how much a few brief occurrences of the missing rewards would change a measure."""
        bounds = {
            FiringRate: RULE_OF_THREE / sample.exposure,
            TimeAverage: RULE_OF_THREE / max(1, self.assessment.effort),
        }
        means = sample.averages()
        function = self.functions[name]
        shift = [bounds[type(p)] / len(missing) if p in missing else 0.0 for p in self.rewards]
        return float(np.nan_to_num(abs(function(means + shift) - function(means)), posinf=math.inf))

    def _unseen_width(self, sample: Outcome, name: str, unobserved: Sequence[Reward]) -> float:
        """Bound the error due to firings that were never observed; infinite if there is no
        bound.
        """
        rates = np.array(
            [self._unseen_rate(sample, p) if p in unobserved else 0.0 for p in self.rewards]
        )
        if not np.isfinite(rates).all():
            return math.inf
        means = sample.averages()
        error = abs(self.functions[name](means + rates) - self.functions[name](means))
        return error if math.isfinite(error) else math.inf

    def _may_vary(self, p: Reward, value: float) -> bool:
        """Return whether a reward that was constant in the sample can take other values."""
        return self.proofs.unseen(p, value)

    def _may_pause(self, p: Reward) -> bool:
        """Return whether a transition that fired like a clock may have to wait for a random event."""
        counted = ratio(p.measure, self.model.net).numerators if isinstance(p, Horizon) else (p,)
        return any(
            isinstance(x, FiringRate) and self.checker.facts.depends_on_draws(x.transition)
            for x in counted
        )

    def _unseen_rate(self, sample: Outcome, p: Reward) -> float:
        """Bound the error of a reward that was constant in the sample."""
        counts = isinstance(p, FiringRate) and constant(p.value) == 1
        return (
            unobserved_rate_bound(self.options.confidence, sample.exposure, sample.streams)
            if counts
            else math.inf
        )

    def _progress(self) -> Progress:
        state = self.assessment
        return Progress(
            firings=self.control.firings,
            seconds=self.control.seconds(),
            measures=state.estimates(),
            worst=state.worst() * (self.options.precision or 1.0),
            precision=self.options.precision or 1.0,
            relative=self.options.precision is not None,
            measure=max(
                (name for name in state.relevant() if name not in state.unseen),
                key=state.excess,
                default="",
            ),
        )

    # --- the result -------------------------------------------------------------------------------

    def _classes(self, sample: Outcome) -> tuple[RecurrentClass, ...]:
        """Return the recurrent classes to report."""
        return ()

    def _details(self, sample: Outcome) -> dict[str, Any]:
        return {
            "firings": self.control.firings,
            "replications": sample.replications,
            "batches": sample.batches,
            "warm_up": sample.warm_up,
            "halves": sample.halves,
            "n_jobs": self.control.n_jobs,
            "method": self.simulator.method,
            "interrupted": self.control.interrupted,
        }

    def _notes(self, sample: Outcome) -> Iterable[str]:
        state = self.assessment
        if stopped := self.control.exhausted():
            yield stopped
            if not (self.settled or sample.batches) and sample.replications < REPLICATIONS:
                yield (
                    f"only {sample.replications} replications finished, too few to show unusual "
                    f"outcomes; allow time for {REPLICATIONS}, or set their number"
                )
        problems = state.problems
        enough = max(MIN_EFFORT / 10, MIN_FIRINGS * len(self.model.net.transitions))
        is_short = 0 < _count_own_firings(sample) < enough
        if (
            is_short
            and state.blocked(Severity.UNSAMPLED)
            and self.checker.facts.remaining_seconds() < 0
        ):
            # Almost everything is rare in such a run, so naming single transitions would mislead.
            problems = [p for p in problems if p.severity is Severity.UNRESOLVABLE]
            yield "the run was too short to sample all transitions; allow more seconds"
        yield from _summarise(problems)
        if (
            not self.settled
            and sample.batches
            and not any(p.severity >= Severity.NOTE for p in state.problems)
        ):
            correlated = any(
                i.correlation >= MAX_BATCH_CORRELATION and i.half_width > 0
                for i in state.intervals.values()
            )
            if correlated or not sample.warmed:
                yield (
                    "the estimates still drift: there is no steady state, or reaching it takes "
                    "a longer run"
                )
            elif not stopped:
                yield "the limit on firings allows no run that reaches the precision"
        if undefined := [name for name, i in state.intervals.items() if math.isnan(i.value)]:
            yield f"{', '.join(undefined)}: undefined (for example, division by zero or overflow)"
        if state.unseen:
            yield (
                f"{', '.join(state.unseen)}: never seen to vary in {self.control.firings:,} "
                "firings, though it may be possible; the interval assumes Poisson events, and is "
                "infinite if no bound is known"
            )
        if self.simulator.compiled.inexact:
            inexact = self.simulator.compiled.inexact
            names = ", ".join(inexact[:3]) + (
                f" and {len(inexact) - 3} more" if inexact[3:] else ""
            )
            yield (
                f"the discrete delays of {names} have no common tick with the others; ties "
                "between them are decided by rounding"
            )
        observed = {
            p.transition for p in self.rewards if isinstance(p, FiringRate) and places_of(p.value)
        }
        if rivals := find_rounded_races(
            self.model.net, self.simulator.compiled.clockwork, observed
        ):
            yield (
                f"a tie of {join_names(rivals[:3])} can be decided by rounding, not by priority, "
                "because the net also has delays that can be extremely short or close together"
            )
        if len(self._classes(sample)) > 1:
            yield (
                "runs end in different classes; the values are weighted by their absorption "
                "probabilities"
            )

    def _recorded_options(self) -> dict[str, Any]:
        options = self.options
        recorded = {
            "precision": options.precision,
            "absolute": options.absolute,
            "precise_for": options.precise_for,
            "confidence": options.confidence,
            "replications": options.replications,
            "horizon": options.horizon,
            "warmup": options.warmup,
            "estimator": None if options.estimator == "auto" else options.estimator,
        }
        return {name: value for name, value in recorded.items() if value is not None}
