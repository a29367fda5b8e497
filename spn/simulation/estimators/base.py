"""The sequential procedure shared by all estimators: sample, estimate, check, continue."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Set
from contextlib import suppress
from dataclasses import replace
from functools import cached_property, partial
from itertools import islice
from typing import Any

import numpy as np

from spn.core import budget
from spn.core.arrays import Floats
from spn.core.compiled.clocks import find_rounded_races
from spn.core.errors import AnalysisError, RunInterruptedError, make_error
from spn.core.expr.nodes import Node, constant, places_of
from spn.core.formatting import join_names
from spn.core.measure import (
    Average,
    FiringRate,
    Horizon,
    Measure,
    Passage,
    Reward,
    StampReward,
    TimeAverage,
    atoms,
    measure_rewards,
    ratio,
)
from spn.core.model import Model
from spn.core.provenance import provenance
from spn.core.result import Estimate, RecurrentClass, Result
from spn.proofs.constant_measures import prove_value_at_firings
from spn.simulation.control import Control, Progress
from spn.simulation.engines.protocol import Counter, StopReason
from spn.simulation.estimators.assessment import MARGIN, Assessment
from spn.simulation.estimators.batch_means import (
    REPLICATIONS,
    Collector,
    NotErgodicError,
    Outcome,
    Replications,
    Sample,
    collect,
)
from spn.simulation.estimators.convergence.events import extrapolate_firings, list_unfired
from spn.simulation.estimators.convergence.facts import (
    LONG_RUN,
    MIN_RARE_EVENTS,
    RULE_OF_THREE,
    RUN_LONGER,
    NetFacts,
    Problem,
    Severity,
)
from spn.simulation.estimators.convergence.rules import check_long_runs, check_replications
from spn.simulation.estimators.intervals import measure_function, unobserved_rate_bound
from spn.simulation.estimators.magnitude import count_candidates, find_jumps, magnitude
from spn.simulation.estimators.mixture import ClassMixture
from spn.simulation.estimators.recurrent_classes import marking_graph
from spn.simulation.estimators.transient import is_quantile
from spn.simulation.estimators.value_ranges import MIN_EFFORT, ValueRanges
from spn.simulation.options import SimulationOptions
from spn.simulation.remote import OBSERVED, Replicator
from spn.simulation.streams import EngineChoice, Simulator

PRECISION = 0.01  # default relative half-width
MAX_PROOFS = 32  # that rewards are constant, in one run
# A failed proof takes about a second, in which time a run makes millions of firings. The workers of
# ssp.spn start in step, so their staleness looks constant for the first tens of thousands.
FIRINGS_BEFORE_PROOF = 100_000
MAX_SKEWNESS = MIN_RARE_EVENTS**-0.5  # of an estimate, by Cochran's rule
MAX_REPORTED = 2  # convergence problems listed in a result
MAX_NAMES = 5  # transitions listed in a note
# A run that can meet this part of a rule within its limits continues, since its estimate improves.
WORTHWHILE = 0.1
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
    """Return the firings of the long runs in a sample, without abandoned runs."""
    return float(sum(run.firings.sum() for runs in sample.activity for run in runs))


def _list_names(names: Sequence[str]) -> str:
    if len(names) > MAX_NAMES:
        names = [*names[:MAX_NAMES], f"{len(names) - MAX_NAMES:,} more"]
    return join_names(names)


def get_mean_activity(sample: Outcome) -> tuple[Floats, float] | None:
    """Return the mean counters and seconds of the first replications, or None for long runs."""
    if not isinstance(sample, Sample) or sample.mean_activity is None:
        return None
    counters = np.array(np.split(sample.mean_activity[1:], len(Counter)))
    return counters, float(sample.mean_activity[0])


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
        terms = self._list_magnitudes()
        self.rewards = collect_rewards(
            [*(m.body for m in model.measures), *terms.values(), *self._list_extra_terms()], model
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
        self.terminating = False  # whether replications end at a time or an event
        self.min_replications = 0
        self.settled = False
        self.reason = ""
        self._is_constant: dict[Reward, bool] = {}
        self._set_up(engine)

    def _set_up(self, engine: EngineChoice) -> None:
        """Explore the net if it is small, and compile it."""
        self.graph = marking_graph(self.model.net)
        self.proofs = ValueRanges(self.graph, closed=self.options.horizon is None)
        self.simulator = self._simulator(engine)

    def _simulator(self, engine: EngineChoice) -> Simulator:
        return Simulator(self.model.net, self.rewards, self.options.seed, self.control, engine)

    def _list_magnitudes(self) -> dict[str, Node]:
        """Return the size of the terms in each measure that has a sum, in which they may cancel."""
        sizes = {m.name: magnitude(m.body) for m in self.model.measures}
        return {name: size for name, size in sizes.items() if size is not None}

    def _list_extra_terms(self) -> Iterable[Node]:
        """Return what the run must observe besides the measures."""
        return ()

    @cached_property
    def facts(self) -> NetFacts:
        """What the convergence rules need to know about the net."""
        precision = self.options.precision or PRECISION
        return NetFacts(self.model.net, self.model.measures, precision)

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
            and not self.assessment.blocked(Severity.UNSAMPLED),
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

    def _count_repeats(self, max_firings: int = SHORT_TRAJECTORY) -> int:
        """Return how many trajectories up to the end of a replication should share one set-up."""
        if self.simulator.stamps is not None:  # They cannot be restored with the trajectory.
            return 1
        trial = self.simulator.trajectory(0)
        if trial.run(max_firings, self._replication_end()) is StopReason.FIRINGS:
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
        is_short = state.effort < MIN_EFFORT
        threshold = Severity.INCONCLUSIVE if is_short else Severity.UNSAMPLED
        hopeless = set() if is_short else state.blocked(Severity.UNRESOLVABLE)
        if waiting := state.blocked(threshold) - hopeless:
            self.settled = self.until is None and not sample.batches and state.worst() <= 1
            problems = [p for p in state.problems if p.severity >= threshold]
            growth = max(p.growth for p in problems if p.measures & waiting)
            return [MARGIN * max(1.0, growth)]
        if hopeless:
            self.settled = False
            others = state.relevant().keys() - hopeless - state.unseen.keys()
            return [2.0 if any(state.excess(name) > 1 for name in others) else 1.0]
        self._check_ergodicity(sample)
        steady = self._has_forgotten_start(sample)
        is_worth_extending = sample.forgets_slowly and state.effort < LONG_RUN
        if self.until is not None:
            self.settled = steady and self.until(state.estimates())
            return [1.0 if self.settled and not is_worth_extending else self._plan_own_growth()]
        enough = not state.unseen.keys() & set(state.relevant()) or state.effort >= MIN_EFFORT
        self.settled = state.worst() <= 1 and steady and enough
        if self.settled:
            return [2.0 if is_worth_extending else 1.0]
        min_growth = 1.2 if steady and enough else 2.0
        factors = state.plan_growth(min_growth)
        if sample.forgets_slowly and state.effort >= LONG_RUN:
            # The interval includes a bias of the warm-up, which a doubling may remove altogether.
            # Without this limit, round robin with 256 workers often runs twice as long as needed.
            return [min(factor, 2.0) for factor in factors]
        return factors

    def _plan_own_growth(self) -> float:
        """Return the factor by which a sample grows while the caller's rule is not satisfied."""
        return 1.6

    def _has_forgotten_start(self, sample: Outcome) -> bool:
        """Return whether the warm-up has ended, and the batches are nearly independent."""
        state = self.assessment
        independent = all(
            i.correlation < MAX_BATCH_CORRELATION or i.half_width == 0 or state.is_negligible(name)
            for name, i in state.relevant().items()
        )
        return independent and sample.warmed

    def _check_ergodicity(self, sample: Outcome) -> None:
        """Raise NotErgodicError if runs may end in different recurrent classes, which a few long runs
        cannot weight.
        """
        if self.graph is None and sample.random and self._made_irreversible_choice(sample):
            self.min_replications = self._rule_of_three()
            raise NotErgodicError("runs make an irreversible choice")
        if sample.disagree and not (self.graph is not None and self.graph.ergodic):
            raise NotErgodicError("independent runs settle at different values")

    def _made_irreversible_choice(self, sample: Outcome) -> bool:
        """Return whether a run has disabled for good a relevant transition that had a rival."""
        graph = self.facts.graph
        disabled: set[int] = set()
        for runs in sample.activity if graph.conflicting else ():
            for run in runs:
                disabled |= graph.conflicting - graph.potentially_firable(run.marking)
        return bool(disabled and self.facts.affected(*graph.elements(disabled)))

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
            *self._diagnose_long_runs(sample, must_forget_start=sample.disagree),
            *self._diagnose_replications(sample),
            *self._diagnose_jumps(sample),
            *self._diagnose_denominators(sample),
            *self._diagnose_quantiles(sample),
            *self._diagnose_episodes(sample),
        ]
        for name in self.functions:
            self._widen_interval(sample, name)

    def _widen_interval(self, sample: Outcome, name: str) -> None:
        """Allow for a start that is not forgotten, and for events that were not sampled."""
        state = self.assessment
        interval = state.intervals[name]
        starts_slowly = any(p.slow_start and name in p.measures for p in state.problems)
        if isinstance(sample, Sample) and starts_slowly:
            bias = sample.estimate_initial_bias(self.functions[name])
            bias = min(bias, MAX_INITIAL_BIAS * interval.half_width)
            # If correlations fall as 1 / sqrt(t), 16 batches show half of the standard error.
            state.allow_for_bias(name, interval.half_width + bias)
        state.allow_for_bias(name, state.find_bias(name))

    def _diagnose_episodes(self, sample: Outcome) -> Iterator[Problem]:
        """Report estimates that rest on a few episodes, and widen those of time averages.

        Such a sample usually lacks the long episodes, and its variance can be far too small. The
        skewness approaches 1 if there is a single one, which says nothing about their size. It stays
        large if the mean is infinite.
        """
        state = self.assessment
        has_window = any(isinstance(p, Horizon) and p.start is not None for p in self.rewards)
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
                yield Problem(
                    Severity.INCONCLUSIVE,
                    f"{name} varied in only a few episodes, so its interval is rough; set a "
                    "smaller precision or more replications",
                    frozenset([name]),
                )
            elif skewness > 2 * MAX_SKEWNESS and name not in state.probabilities:
                yield Problem(Severity.MINOR, unreliable, frozenset([name]))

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
                yield Problem(Severity.UNSAMPLED, message, frozenset([name]), math.inf)

    def _diagnose_denominators(self, sample: Outcome) -> Iterator[Problem]:
        """Report measures that are undefined only until a transition has fired."""
        means = dict(zip(self.rewards, sample.averages(), strict=True))
        for name in (name for name, i in self.assessment.intervals.items() if math.isnan(i.value)):
            rates = (p for p in self.facts.terms[name] if isinstance(p, FiringRate))
            missing = {p.transition for p in rates if not means[p] and self._may_vary(p, 0)}
            if missing and sample.random:
                yield Problem(
                    Severity.INCONCLUSIVE,
                    f"{name} needs firings of {join_names(sorted(missing))}, but none has occurred",
                    frozenset([name]),
                )

    def _diagnose_quantiles(self, sample: Outcome) -> Iterator[Problem]:
        """Report quantiles beyond which too few observations are expected to show an error."""
        for name, level, observed, possible in (
            self._quantile_samples(sample) if sample.random else ()
        ):
            if observed < (required := MIN_RARE_EVENTS / min(level, 1 - level)):
                yield Problem(
                    Severity.UNSAMPLED if required < possible else Severity.UNRESOLVABLE,
                    f"the quantile in {name} needs at least {required:,.0f} observations; allow a "
                    "longer run, or use an exact method",
                    frozenset([name]),
                )

    def _quantile_samples(self, sample: Outcome) -> Iterable[tuple[str, float, float, float]]:
        """Yield each long-run quantile's measure, level, observations and their upper limit."""
        return ()

    def _diagnose_long_runs(self, sample: Outcome, *, must_forget_start: bool) -> Iterator[Problem]:
        """Apply the convergence rules. A slow start only widens the intervals, unless it must end."""
        max_growth = self.control.max_growth(_count_own_firings(sample) or self.control.firings)
        for problem in self._apply_rules(sample):
            if problem.slow_start and must_forget_start:
                yield replace(problem, severity=Severity.UNSAMPLED)
            elif WORTHWHILE * problem.growth > max_growth:
                yield replace(problem, severity=Severity.UNRESOLVABLE)
            else:
                yield problem

    def _apply_rules(self, sample: Outcome) -> Iterator[Problem]:
        for runs in sample.activity:
            yield from check_long_runs(self.facts, runs)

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
        activity = get_mean_activity(sample)
        if activity is None or not activity[1] or not sample.random:
            return []
        open_ended = any(isinstance(p, Passage) and p.is_mean for p in self.rewards)
        return check_replications(self.facts, *activity, sample.replications, open_ended=open_ended)

    def _replication_end(self) -> float:
        """Return the seconds after which a replication ends at the latest."""
        return self.options.horizon or math.inf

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
                unobserved = tuple(p for p in unobserved if not self._is_proved_constant(sample, p))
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

    def _is_proved_constant(self, sample: Outcome, p: Reward) -> bool:
        """Return whether invariants show that a transition earns the same at all its firings."""
        if self.graph is not None or not isinstance(p, FiringRate) or not places_of(p.value):
            return False
        will_continue = sample.batches and self.until is None and not self.control.exhausted()
        if will_continue and self.assessment.effort < FIRINGS_BEFORE_PROOF:
            return False
        means = dict(zip(self.rewards, sample.averages(), strict=True))
        if p not in self._is_constant and (rate := means.get(FiringRate(p.transition))):
            average = Average(p.value, p.transition)
            self._is_constant[p] = False
            seconds = self.control.max_seconds - self.control.seconds()
            if len(self._is_constant) <= MAX_PROOFS and seconds > 0:
                with suppress(budget.TimeLimitError), budget.limit(seconds):
                    self._is_constant[p] = prove_value_at_firings(
                        self.model, average, round(means[p] / rate)
                    )
        return self._is_constant.get(p, False)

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
            isinstance(x, FiringRate) and self.facts.depends_on_draws(x.transition) for x in counted
        )

    def _unseen_rate(self, sample: Outcome, p: Reward) -> float:
        """Bound the error of a reward that was constant in the sample."""
        counts = isinstance(p, StampReward) or (
            isinstance(p, FiringRate) and constant(p.value) == 1
        )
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

    def _describe_method(self) -> str:
        return self.simulator.method

    def _details(self, sample: Outcome) -> dict[str, Any]:
        simulated_time = sum(run.end for runs in sample.activity for run in runs)
        if activity := get_mean_activity(sample):
            simulated_time = sample.replications * activity[1]
        return {
            "simulated_time": simulated_time,
            "firings": self.control.firings,
            "replications": sample.replications,
            "batches": sample.batches,
            "warm_up": sample.warm_up,
            "halves": sample.halves,
            "n_jobs": self.control.n_jobs,
            "method": self._describe_method(),
            "interrupted": self.control.interrupted,
        }

    def _explain_stop(self, sample: Outcome) -> str:
        """Advise on a run that ended before its target although it broke no rule."""
        for problem in self.assessment.problems:
            if problem.slow_start:
                return problem.message
        intervals = self.assessment.relevant().values()
        is_correlated = any(
            i.correlation >= MAX_BATCH_CORRELATION and i.half_width > 0 for i in intervals
        )
        if sample.batches and (is_correlated or not sample.warmed):
            return (
                "the estimates still drift: the run is too short, or there is no steady state; "
                f"{RUN_LONGER}"
            )
        planned = min(REPLICATIONS, self.options.replications or REPLICATIONS)
        if not sample.batches and sample.replications < planned:
            return (
                f"only {sample.replications} replications finished, too few to show unusual "
                f"outcomes; allow time for {planned}, or set their number"
            )
        return "the intervals are still too wide; allow a longer run, or ask for less precision"

    def _note_unfired(self, sample: Outcome) -> Iterator[str]:
        """Name the transitions whose effect the intervals cannot contain."""
        firings = [run.firings for runs in sample.activity for run in runs]
        where = "the simulated time"
        if activity := get_mean_activity(sample):
            firings = [activity[0][Counter.FIRINGS]]
            if sample.replications > OBSERVED:
                firings = [extrapolate_firings(self.facts, activity[0], sample.replications)]
                where = f"a sample of {OBSERVED} replications"
        if firings and (names := list_unfired(self.facts, np.sum(firings, axis=0))):
            yield f"{_list_names(names)} never fired in {where}"

    def _notes(self, sample: Outcome) -> Iterable[str]:
        state = self.assessment
        if stopped := self.control.exhausted():
            yield stopped
        yield from dict.fromkeys(p.message for p in islice(state.find_causes(), MAX_REPORTED))
        if not (self.settled or state.blocked(Severity.UNSAMPLED) or self.control.interrupted):
            yield self._explain_stop(sample)
        yield from self._note_unfired(sample)
        if undefined := [name for name, i in state.intervals.items() if math.isnan(i.value)]:
            yield f"{', '.join(undefined)}: undefined (for example, division by zero or overflow)"
        if state.unseen:
            yield (
                f"{', '.join(state.unseen)}: never seen to vary in {self.control.firings:,} "
                "firings, though it may be possible; the interval assumes Poisson events, and is "
                "infinite if no bound is known"
            )
        yield from self._note_ties()
        if len(self._classes(sample)) > 1:
            yield (
                "runs end in different classes; the values are weighted by their absorption "
                "probabilities"
            )

    def _note_ties(self) -> Iterable[str]:
        """Name the transitions whose ties rounding may decide."""
        if self.simulator.compiled.inexact:
            names = _list_names(self.simulator.compiled.inexact)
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
        }
        return {name: value for name, value in recorded.items() if value is not None}
