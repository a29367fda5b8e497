"""The stopping rule: whether a sample is large enough, and if not, by how much it should grow.

Convergence problems come first, because a run that has missed a rare failure has a narrow interval
around a wrong value. Without problems, the usual sequential rule applies: continue until each
half-width meets its target. The functions here only read the assessment of the latest sample.

A problem has one of four severities:

- MINOR only widens the intervals.
- INCONCLUSIVE also prolongs a short run.
- UNSAMPLED forces the run to continue.
- UNRESOLVABLE would outlast the limits of the run.

``assessment.blocked(severity)`` gives the measures with a problem at least that severe.

The *effort* is the number of firings so far, plus ten for each replication. Below MIN_EFFORT (a
million), a run is short enough to follow up any doubt. Beyond LONG_RUN (four million), it is no
longer extended as a precaution. MARGIN adds 10 % to a planned sample, so that it does not just miss
its target.
"""

from collections.abc import Sequence

from spn.core.immutable import immutable
from spn.simulation.estimators.assessment import MARGIN, MAX_SKEWED_WIDTH, Assessment
from spn.simulation.estimators.batch_means import GROUPS
from spn.simulation.estimators.convergence.facts import LONG_RUN, Severity
from spn.simulation.estimators.samples import Outcome
from spn.simulation.estimators.value_ranges import MIN_EFFORT

STOP = (1.0,)
# If the required size is unknown, doubling overshoots it by a factor of 2 at most.
DOUBLE = (2.0,)
# The least growth after a missed target, by judgement. With smaller steps, the rule would be tested
# so often that it would tend to stop on a variance that is low by accident.
MIN_PLANNED_GROWTH = 1.2
# Batches are too short above this lag-1 autocorrelation. The value is a judgement: for 64
# independent rows, it is 2.4 standard errors, so a lower one would often prolong a sound run.
MAX_BATCH_CORRELATION = 0.3
# Control variates show their worth once a batch is longer than the memory of the net, and a rare
# event has occurred often. By judgement, both hold at this effort and relative half-width.
MATURE_EFFORT = 200_000
MATURE_WIDTH = 0.05
# A long line of queues forgets more slowly than its sum suggests. Its batches are long enough once the
# run has grown by this factor since its rows, each of several batches, were last correlated.
MATURE_GROWTH = 64


@immutable()
class Decision:
    """What to do after a sample has been assessed.

    Attributes
    ----------
    growth : sequence of float
        The factor by which the sample should grow, or one factor for each of its independent
        sources of variance. Sampling ends if none exceeds 1.
    meets_target : bool
        Whether the sample is precise enough, should it be the last. This does not follow from
        `growth`: a hopeless run stops short of its target, and a cheap run may continue beyond it.
    """

    growth: Sequence[float]
    meets_target: bool = False


def decide_on_problems(assessment: Assessment, sample: Outcome) -> Decision | None:
    """Return the decision that the convergence problems require, or None if they require none."""
    if any(p.ends_run for p in assessment.problems):
        return Decision(STOP, not assessment.has_own_rule and assessment.worst() <= 1)
    if assessment.effort < MIN_EFFORT:
        # Continuing is still cheap, so follow up even weak doubts, and give up on nothing.
        min_severity = Severity.INCONCLUSIVE
        hopeless = set()
    else:
        min_severity = Severity.UNSAMPLED
        hopeless = assessment.blocked(Severity.UNRESOLVABLE)

    if resolvable := assessment.blocked(min_severity) - hopeless:
        problems = [p for p in assessment.problems if p.severity >= min_severity]
        growth = max(p.growth for p in problems if p.measures & resolvable)
        # A fixed number of replications cannot grow, and should not fail for a weak doubt. The
        # result accounts for the severe problems separately.
        is_plain_replications = not (assessment.has_own_rule or sample.batches)
        meets_target = is_plain_replications and assessment.worst() <= 1
        return Decision([MARGIN * max(1.0, growth)], meets_target)

    if hopeless:
        # An overloaded queue has no mean length, but its throughput is still worth estimating.
        others = assessment.relevant().keys() - hopeless - assessment.unseen.keys()
        is_imprecise = any(assessment.excess(name) > 1 for name in others)
        return Decision(DOUBLE if is_imprecise else STOP)
    return None


def decide_on_precision(assessment: Assessment, sample: Outcome, *, is_steady: bool) -> Decision:
    """Compare the half-widths with their targets. `is_steady` says if the start is forgotten."""
    # A timer that fires once in 2,000 s has the throughput 0 in all early batches.
    has_unseen = not assessment.unseen.keys().isdisjoint(assessment.relevant())
    awaits_first_event = has_unseen and assessment.effort < MIN_EFFORT
    # If --for selects only measures of other runs, no target keeps this one from ending at once. A
    # busy queue would then be reported before it has filled.
    is_unchecked = sample.batches and not assessment.relevant() and assessment.effort < MIN_EFFORT
    is_reliable = is_steady and not (awaits_first_event or is_unchecked)

    if is_reliable and assessment.worst() <= 1:
        goes_on = is_worth_extending(assessment, sample) or may_be_lucky(assessment, sample)
        return Decision(DOUBLE if goes_on else STOP, meets_target=True)

    # Unreliable intervals cannot predict the required size, so the sample then at least doubles.
    growth = assessment.plan_growth(MIN_PLANNED_GROWTH if is_reliable else 2.0)
    # The interval includes a bias of the warm-up, which a doubling may remove altogether.
    # Without this limit, round robin with 256 workers can run twice as long as needed.
    is_biased = sample.forgets_slowly and assessment.effort >= LONG_RUN
    # The gain from control variates rises with the length of the batches, so a plan overshoots too.
    is_controlled = any(interval.gain > 1 for interval in assessment.relevant().values())
    if is_biased or (is_controlled and assessment.effort >= MATURE_EFFORT):
        growth = [min(factor, 2.0) for factor in growth]
    return Decision(growth)


def is_worth_extending(assessment: Assessment, sample: Outcome) -> bool:
    """Return whether a long warm-up may have left a bias that is still cheap to reduce.

    An example is a machine that is throttled for good after 2,000 steps ("pending clock" in
    tests/simulation/estimators/test_convergence.py). One doubling narrows its interval fivefold.
    """
    return sample.forgets_slowly and assessment.effort < LONG_RUN


def may_be_lucky(assessment: Assessment, sample: Outcome) -> bool:
    """Return whether a run may have met a coarse target only by missing the long busy periods.

    Such a run has a low estimate, and an even lower variance and skewness. It is therefore the first
    to meet the target, and stopping would select the intervals that miss. Any visible skewness
    counts, since that of the estimate can be several times as large.
    """
    return (
        sample.batches > GROUPS  # Fewer batches are independent rounds, without busy periods.
        and assessment.effort < LONG_RUN
        and any(
            interval.skewness
            and interval.relative() > MAX_SKEWED_WIDTH
            and assessment.options.excess(interval) <= 1
            for interval in assessment.relevant().values()
        )
    )


def has_independent_batches(assessment: Assessment) -> bool:
    """Return whether batches are nearly uncorrelated in each measure whose error matters."""
    return all(
        interval.correlation < MAX_BATCH_CORRELATION
        or interval.half_width == 0
        or assessment.is_negligible(name)
        for name, interval in assessment.relevant().items()
    )


def may_gain_by_controls(assessment: Assessment, correlated_until: int) -> bool:
    """Return whether control variates narrow the interval that would be furthest from its target.

    `correlated_until` is the last effort at which the rows of the sample were not independent.
    """
    if assessment.effort < MATURE_GROWTH * correlated_until:
        return True
    intervals = assessment.relevant()
    varying = sorted(intervals.keys() - assessment.unseen.keys())
    if assessment.effort < MATURE_EFFORT or not varying:
        return assessment.effort < MIN_EFFORT
    worst = intervals[max(varying, key=lambda x: assessment.excess(x) ** 2 * intervals[x].gain)]
    return worst.gain > 1 or worst.relative() > MATURE_WIDTH
