"""An extrapolation from the largest run that fits nothing, as a check on the calibration.

A few runs fit several causes. Calibration picks one and extrapolates it, which can be far off. The
*anchored* step instead starts from the largest run, and adds what the net changes with its *nominal*
inputs: the stated rates, the default contention, and no scaling loss. If 8 workers took 517 ms, and
that net needs 416 ms for them and 470 ms for 16 workers, the anchored step of 16 is 571 ms.

The estimate is the geometric mean of the anchored and the calibrated step (`solving.anchoring`).
"""

import math
from collections.abc import Collection, Mapping, Sequence
from dataclasses import field, replace

from spn.core.immutable import immutable
from spn.experiments.runner import Context
from spn.sgd.empirical import MEASUREMENT_ERROR
from spn.sgd.mechanism import Trait
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.scenario import TrainingPlan, list_paces, local_time, read_values, try_plans
from spn.sgd.model.settings import Values
from spn.sgd.prediction.calibration.losses import TOLERANCE, Evidence, apply_known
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
    server_factor : float
        The same for the update of an asynchronous server that only the runs have timed. Its workers
        lose much only to such a shared resource, so this rises from 0 to 1 with their loss.
    times_links : bool
        Whether a timer of the communication has measured the links, so that they keep their rates.
    """

    modelled: Mapping[FittedRun, float] = field(default_factory=dict)
    compute_factor: float = 1.0
    server_factor: float = 0.0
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
        fitted = (p for p in calibrated.extremes if p.name in calibrated.fitted)
        return self._undo_fit({prior: calibrated.values[prior.name] for prior in fitted})

    def make_plan(self, run: FittedRun) -> TrainingPlan:
        """Return the plan of a run with the nominal inputs."""
        values = read_values(run.inputs, run.plan)  # Its pass is scaled to the batch of the run.
        fitted = {p: values[p.name] if p.name == "compute" else x for p, x in run.values.items()}
        return apply_known(run.plan, self._undo_fit(fitted))

    def _undo_fit(self, fitted: Mapping[Prior, float]) -> Values:
        changes = {}
        for prior, value in fitted.items():
            if prior.name == "compute":
                changes[prior.name] = self.compute_factor * value
            elif prior.is_unknown or (prior.is_rate and self.times_links):
                continue  # With -p NAME=fit, the user has named the cause.
            elif prior.is_rate:  # Runs that are too fast for a stated rate disprove it.
                changes[prior.name] = max(value, prior.stated)
            else:
                kept = self.server_factor if prior.tested_workers else 0.0
                changes[prior.name] = prior.stated + kept * (value - prior.stated)
        return changes

    def extend(self, run: FittedRun, nominal: float) -> float:
        """Return the anchored step of a plan for which the nominal net needs so many seconds."""
        measured = run.run.step_time
        modelled = self.modelled[run]
        # What the net has in excess of the run must shrink with the step, or it could exceed it.
        if measured < modelled and nominal < modelled:
            return measured * nominal / modelled
        return measured + nominal - modelled


def find_anchor(evidence: Evidence, context: Context) -> Anchor:
    """Simulate the nominal net for the largest runs."""
    runs = [loss.fitted for loss in evidence.losses]
    # A logged wait for data is left out of its run, and would hide what the rest of the step loses.
    if not runs or any(x.run.plan.overrides.get("loading") == 0 for x in runs):
        return Anchor()
    inputs = runs[0].inputs
    last = evidence.losses[-1]
    excess = last.seconds / last.step_time / TOLERANCE - 1
    anchor = Anchor(server_factor=min(max(excess, 0.0), 1.0), times_links=evidence.times_links)
    if timed := [(x, prior) for x in runs for prior in x.values if prior.name == "compute"]:
        first, prior = timed[0]
        if prior.shape == "measured" and first.run.workers > inputs.tensor:
            factor = min(1.0, prior.stated / first.values[prior])  # A profiler only slows a job.
        else:
            factor = _solve_compute(inputs, anchor.make_plan(first), first.run.step_time, context)
        if not factor > 0:
            return Anchor()
        anchor = replace(anchor, compute_factor=factor)
    largest = [x for x in runs if x.run.workers == last.workers]
    times = _time_plans(inputs, list(map(anchor.make_plan, largest)), context)
    return replace(anchor, modelled={x: t for x, t in zip(largest, times, strict=True) if t > 0})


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


def _time_plans(inputs: Inputs, plans: Sequence[TrainingPlan], context: Context) -> list[float]:
    """Return the seconds per step, or NaN for an invalid plan."""
    paces = list_paces(try_plans(inputs, plans, context)).tolist()
    return [plan.workers / pace for plan, pace in zip(plans, paces, strict=True)]


def _solve_compute(inputs: Inputs, plan: TrainingPlan, seconds: float, context: Context) -> float:
    """Return the factor on a pass with which a step takes so long, or NaN if the transfers forbid it.

    A step is convex in that time, so the secant method converges from a pass that fills the step.
    """
    values = read_values(inputs, plan)
    slope = local_time(values | {"compute": 1, "update": 0})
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
    return compute / values["compute"]
