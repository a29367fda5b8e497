"""The order in which a sample is checked for problems, which are reasons to doubt its intervals."""

import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

import numpy as np

from spn.core.compiled.controls import Controls
from spn.core.formatting import join_names
from spn.core.measure import FiringRate, Horizon, Passage
from spn.core.note import NoteKind
from spn.simulation.estimators import diagnosis
from spn.simulation.estimators.activity import Activity
from spn.simulation.estimators.batch_means import NotErgodicError
from spn.simulation.estimators.constants import ConstantRewards
from spn.simulation.estimators.convergence.facts import RULE_OF_THREE, Problem, Severity
from spn.simulation.estimators.convergence.recovery import RecoveryCheck
from spn.simulation.estimators.convergence.rules import check_long_runs, check_replications
from spn.simulation.estimators.heavy_tails import check_heavy_tails
from spn.simulation.estimators.mixture import ClassMixture
from spn.simulation.estimators.recurrent_classes import MarkingGraph
from spn.simulation.estimators.samples import Outcome, get_mean_activity
from spn.simulation.estimators.stopping import has_independent_batches
from spn.simulation.estimators.value_ranges import MIN_EFFORT

# A run continues if its limits allow this share of the length that a rule asks for, since its
# estimate still improves. It gives up on a stall that occurs once in 10^12 steps.
MIN_ATTAINABLE_SHARE = 0.1

# A measure with a long-run quantile, its level, the observations and their upper limit.
type QuantileSample = tuple[str, float, float, float]


class Checks:
    """Applies the rules of ``convergence``, ``diagnosis`` and ``heavy_tails`` to samples.

    Attributes
    ----------
    settling_problems : list of Problem
        Why replications are too short for long-run averages.
    min_replications : int
        The replications that are needed to find the outcomes of an irreversible choice.
    controls : Controls or None
        The control variates, while the runs accumulate any.
    """

    def __init__(self, constants: ConstantRewards) -> None:
        self.constants = constants
        self.estimands = constants.estimands
        self.assessment = constants.assessment
        self.control = constants.control
        self.facts = self.estimands.facts
        self.settling_problems: list[Problem] = []
        self.min_replications = 0
        self.controls: Controls | None = None
        self.recovery = RecoveryCheck(constants)

    def diagnose(self, sample: Outcome, quantiles: Iterable[QuantileSample]) -> Iterator[Problem]:
        """Yield all problems. Among equally severe ones, the result reports the first."""
        yield from diagnosis.check_lost_delays(self.assessment, self.facts, sample)
        yield from self.settling_problems
        yield from self.diagnose_long_runs(sample, must_forget_start=sample.disagree)
        yield from self.diagnose_replications(sample)
        for name, term, step in self.estimands.jumps:
            with np.errstate(invalid="ignore"):  # Passage times can be infinite.
                interval = sample.interval(term, self.assessment.options.confidence)
            yield from diagnosis.check_jump(name, interval, step)
        if not sample.random:  # The other checks concern unlucky draws.
            return
        yield from self._diagnose_denominators(sample)
        for quantile in quantiles:
            yield from diagnosis.check_quantile(*quantile)
        heavy_tails = list(
            check_heavy_tails(self.estimands, self.assessment, sample, self.controls)
        )
        yield from heavy_tails
        # A heavy tail explains a skewed estimate, and a longer run would hardly reduce that skew.
        explained = {name for problem in heavy_tails for name in problem.measures}
        yield from self.diagnose_episodes(
            sample, [name for name in self.assessment.intervals if name not in explained]
        )

    def diagnose_long_runs(self, sample: Outcome, *, must_forget_start: bool) -> Iterator[Problem]:
        """Apply the convergence rules, and mark the problems that the limits leave unresolvable.

        Workers with very regular steps stay near their initial phases for long. This *slow start*
        normally only widens the intervals. With `must_forget_start`, the run continues. Runs that
        disagree need that, or they would be mistaken for different recurrent classes.
        """
        # The count in `control` also includes runs that were abandoned.
        firings = float(sum(run.firings.sum() for runs in sample.activity for run in runs))
        max_growth = self.control.max_growth(firings or self.control.firings)
        if sample.activity:
            groups, restart = self._group_runs(sample, may_differ=must_forget_start)
            yield from self.recovery.find_problems(groups, restart=restart)
        for problem in self.apply_rules(sample):
            if problem.slow_start and must_forget_start:
                yield replace(problem, severity=Severity.UNSAMPLED)
            elif MIN_ATTAINABLE_SHARE * problem.growth > max_growth:
                yield replace(problem, severity=Severity.UNRESOLVABLE)
            else:
                yield problem

    def apply_rules(self, sample: Outcome) -> Iterator[Problem]:
        """Apply the convergence rules to the long runs of each recurrent class."""
        for runs in sample.activity:
            yield from check_long_runs(self.facts, runs)

    def make_trials(self, sample: Outcome, *, may_differ: bool) -> bool:
        """Try whether the net comes back from far away; return whether that adds a problem.

        Long runs that `may_differ` need not belong to one recurrent class.
        """
        if not (sample.activity and sample.random) or self.control.interrupted:
            return False
        # Trials add nothing for a measure that another rule already holds back.
        problems = (p for p in self.assessment.problems if p.severity >= Severity.UNSAMPLED)
        measures = self.estimands.functions.keys() - {x for p in problems for x in p.measures}
        groups, restart = self._group_runs(sample, may_differ=may_differ)
        return bool(measures) and self.recovery.search(groups, measures, restart=restart)

    def _group_runs(
        self, sample: Outcome, *, may_differ: bool
    ) -> tuple[Sequence[Sequence[Activity]], bool]:
        """Return the long runs by recurrent class, and whether the net may have several."""
        if may_differ or diagnosis.made_irreversible_choice(self.facts, sample):
            return [[run] for runs in sample.activity for run in runs], True
        return sample.activity, isinstance(sample, ClassMixture)

    def diagnose_replications(self, sample: Outcome) -> list[Problem]:
        """Report recurrent classes, events and long delays that replications may have missed."""
        if not sample.random:
            return []
        required = self.min_replications
        if isinstance(sample, ClassMixture) and sample.ends is not None and not sample.ends.all():
            required = self._count_required_replications()  # No run has reached some known class.
        if sample.replications < required:
            message = (
                f"{sample.replications} replications are too few to find the unlikely recurrent "
                "classes"
            )
            return [Problem(Severity.UNSAMPLED, message, frozenset(self.estimands.functions))]
        activity = get_mean_activity(sample)
        if activity is None:
            return []
        counters, duration = activity
        if not duration:
            return []
        open_ended = any(isinstance(r, Passage) and r.is_mean for r in self.estimands.rewards)
        return check_replications(
            self.facts, counters, duration, sample.replications, open_ended=open_ended
        )

    def _count_required_replications(self) -> int:
        """Return the replications after which an outcome that none has shown can be ignored.

        Its probability is then below a third of the precision. For 1 %, that takes 900.
        """
        return math.ceil(3 * RULE_OF_THREE / self.estimands.precision)

    def _diagnose_denominators(self, sample: Outcome) -> Iterator[Problem]:
        """Report measures such as ``E(#q | t)`` that are undefined only until t has fired."""
        means = dict(zip(self.estimands.rewards, sample.averages(), strict=True))
        for name, interval in self.assessment.intervals.items():
            if not math.isnan(interval.value):
                continue
            rates = (r for r in self.facts.terms[name] if isinstance(r, FiringRate))
            if unfired := {
                r.transition for r in rates if not means[r] and self.constants.may_vary(r, 0)
            }:
                yield Problem(
                    Severity.INCONCLUSIVE,
                    f"{name} needs firings of {join_names(sorted(unfired))}, but none has occurred",
                    frozenset([name]),
                    kind=NoteKind.UNDEFINED,
                )

    def diagnose_episodes(self, sample: Outcome, names: Iterable[str]) -> Iterator[Problem]:
        """Report estimates that rest on a few episodes, and widen those of time averages."""
        has_window = any(
            isinstance(r, Horizon) and r.start is not None for r in self.estimands.rewards
        )
        is_time_average = bool(sample.exposure) or has_window
        for name in names:
            yield from diagnosis.check_episodes(
                self.assessment,
                name,
                self.measure_skewness(sample, name),
                is_time_average=is_time_average,
            )

    def measure_skewness(self, sample: Outcome, name: str) -> float:
        """Return the absolute skewness of an estimate."""
        return abs(self.assessment.intervals[name].skewness)

    def check_ergodicity(self, sample: Outcome, graph: MarkingGraph | None) -> None:
        """Raise NotErgodicError if runs may end in different recurrent classes.

        A few long runs cannot estimate the probabilities of the classes. The estimator catches the
        error, and either starts again with replications or reports it.
        """
        # The classes of a net with a reachability graph were known before the run.
        may_have_classes = graph is None and sample.random
        if may_have_classes and diagnosis.made_irreversible_choice(self.facts, sample):
            self.min_replications = self._count_required_replications()
            raise NotErgodicError("runs make an irreversible choice")
        # Short runs of a net with a long memory also disagree, and replications would be far slower.
        is_early = self.assessment.effort < MIN_EFFORT and not has_independent_batches(
            self.assessment
        )
        if sample.disagree and not is_early and (graph is None or not graph.ergodic):
            raise NotErgodicError("independent runs settle at different values")
