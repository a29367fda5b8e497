"""An extrapolation from the largest run that fits nothing, as a check on the calibration.

A few runs fit several causes. Calibration picks one and extrapolates it, which can be far off. The
*anchored* step instead starts from the largest run, and adds what the net changes with its *nominal*
inputs: the stated rates, the default contention, and no scaling loss. If 8 workers took 517 ms, and
that net needs 416 ms for them and 470 ms for 16 workers, the anchored step of 16 is 571 ms.

The estimate is the geometric mean of the anchored and the calibrated step (`solving.anchoring`).
"""

import math
from collections.abc import Collection, Iterable, Mapping, Sequence

from spn.core.immutable import immutable
from spn.experiments.runner import Context
from spn.sgd.empirical import MEASUREMENT_ERROR
from spn.sgd.mechanism import Trait
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.scenario import TrainingPlan, list_paces, local_time, read_values, try_plans
from spn.sgd.model.settings import Values
from spn.sgd.prediction.calibration.losses import apply_known
from spn.sgd.prediction.calibration.posterior import CalibratedInputs, FittedRun
from spn.sgd.prediction.calibration.priors import Prior

MAX_ITERATIONS = 6  # of the secant method, each of which simulates the smallest run
# Mechanisms that differ in one of these use the network so differently that a run of one says
# little about the other. All others share its correction, which therefore cannot reverse their order.
_FAMILIES = {Trait.SERVER, Trait.PIPELINE, Trait.LOCAL_STEPS}


@immutable(eq=False)
class Anchor:
    """The largest runs, and how the nominal net reproduces them.

    Attributes
    ----------
    modelled : mapping
        For each run, the seconds per step of the nominal net.
    compute_factor : float
        The time of a pass in that net, relative to the calibrated one.
    times_links : bool
        Whether a timer of the communication has measured the links, so that they keep their rates.
    """

    modelled: Mapping[FittedRun, float]
    compute_factor: float = 1.0
    times_links: bool = False

    def find_run(self, plan: TrainingPlan) -> FittedRun | None:
        """Return the run from which a plan is extrapolated, if any."""
        mechanism = plan.mechanism
        alike = [
            x
            for x in self.modelled
            if x.run.workers <= plan.workers
            and _FAMILIES.isdisjoint(x.plan.mechanism.traits ^ mechanism.traits)
        ]
        return max(
            alike,
            key=lambda x: (x.plan.mechanism.is_equivalent(mechanism), x.run.is_comparable),
            default=None,
        )

    def list_nominal(self, calibrated: CalibratedInputs) -> Values:
        """Return the changes that turn the calibrated inputs into the nominal ones."""
        fitted = [p for p in calibrated.extremes if p.name in calibrated.fitted]
        changes = _list_nominal(((p, calibrated.values[p.name]) for p in fitted), self.times_links)
        if "compute" in calibrated.fitted:
            changes["compute"] = self.compute_factor * calibrated.values["compute"]
        return changes

    def extend(self, run: FittedRun, nominal: float) -> float:
        """Return the anchored step of a plan for which the nominal net needs so many seconds."""
        measured = run.run.step_time
        modelled = self.modelled[run]
        # What the net has in excess of the run must shrink with the step, or it could exceed it.
        if measured < modelled and nominal < modelled:
            return measured * nominal / modelled
        return measured + nominal - modelled


def find_anchor(
    calibrated: CalibratedInputs, runs: Sequence[FittedRun], context: Context, *, times_links: bool
) -> Anchor:
    """Simulate the nominal net for the largest of the runs, which are in ascending order of size."""
    # A logged wait for data is left out of its run, and would hide what the rest of the step loses.
    if not runs or any(x.run.plan.overrides.get("loading") == 0 for x in runs):
        return Anchor({})
    inputs = runs[0].inputs

    def make_plan(x: FittedRun, compute: float | None) -> TrainingPlan:
        changes = _list_nominal(x.values.items(), times_links)
        if compute and "compute" not in x.run.plan.overrides:
            changes["compute"] = x.run.work * compute
        return apply_known(x.plan, changes)

    compute = calibrated.inputs.settings.compute
    factor = 1.0
    first = next((x for x in runs if any(p.name == "compute" for p in x.values)), None)
    if first and compute:
        prior = next(p for p in first.values if p.name == "compute")
        seconds = min(compute, prior.stated)
        if prior.shape != "measured" or first.run.workers <= inputs.tensor:
            plan = make_plan(first, None)
            seconds = _solve_compute(inputs, plan, first.run.step_time, context) / first.run.work
        if not seconds > 0:
            return Anchor({})
        factor = seconds / compute
        compute = seconds
    largest = [x for x in runs if x.run.workers == runs[-1].run.workers]
    times = _time_plans(inputs, [make_plan(x, compute) for x in largest], context)
    modelled = {x: time for x, time in zip(largest, times, strict=True) if time > 0}
    return Anchor(modelled, factor, times_links)


def extrapolate_runs(
    anchor: Anchor, calibrated: CalibratedInputs, plans: Collection[TrainingPlan], context: Context
) -> dict[TrainingPlan, float]:
    """Return the anchored seconds per step of those plans that have a run to start from."""
    runs = {plan: run for plan in plans if (run := anchor.find_run(plan))}
    changes = anchor.list_nominal(calibrated)
    times = _time_plans(calibrated.inputs, [apply_known(plan, changes) for plan in runs], context)
    return {
        plan: anchor.extend(runs[plan], time)
        for plan, time in zip(runs, times, strict=True)
        if time > 0
    }


def _list_nominal(fitted: Iterable[tuple[Prior, float]], keeps_links: bool) -> Values:
    """Return the nominal value of each fitted input that has one, except for ``compute``."""
    changes = {}
    for prior, value in fitted:
        if prior.is_unknown or prior.name == "compute" or (prior.is_rate and keeps_links):
            continue  # With -p NAME=fit, the user has named the cause.
        # Runs that are too fast for a stated rate disprove it.
        changes[prior.name] = max(value, prior.stated) if prior.is_rate else prior.stated
    return changes


def _time_plans(inputs: Inputs, plans: Sequence[TrainingPlan], context: Context) -> list[float]:
    """Return the seconds per step, or NaN for an invalid plan."""
    paces = list_paces(try_plans(inputs, plans, context)).tolist()
    return [plan.workers / pace for plan, pace in zip(plans, paces, strict=True)]


def _solve_compute(inputs: Inputs, plan: TrainingPlan, seconds: float, context: Context) -> float:
    """Return the time of a pass with which a step takes so long, or NaN if the transfers forbid it.

    A step is convex in that time, so the secant method converges from a pass that fills the step.
    """
    slope = local_time(read_values(inputs, plan.with_params({"compute": 1.0})) | {"update": 0})
    compute = seconds / slope
    previous = None
    for _ in range(MAX_ITERATIONS):
        (time,) = _time_plans(inputs, [plan.with_params({"compute": compute})], context)
        if previous:
            slope = (time - previous[1]) / (compute - previous[0])
        if abs(time / seconds - 1) < MEASUREMENT_ERROR / 2:
            break
        if not slope * compute > max(0.0, time - seconds):
            return math.nan
        previous = compute, time
        compute -= (time - seconds) / slope
    return compute
