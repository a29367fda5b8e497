"""The corrections that keep an estimate near the measured runs.

From the largest run on, the estimate is the geometric mean of the calibrated step and the *anchored*
one, which fits nothing (see `calibration.anchor`).

The calibrated step itself follows the runs if no inputs of the model reproduce what these lose.
A slow device or a loader that a node shares is no input, so the closest fit misses such runs by far.
The *residual* of a run is the time by which it exceeds the net. It then takes the place of the fitted
scaling loss: it is interpolated between the runs, and stays the same beyond them. Like that loss, it
is proportional to the computing time. How it might grow is left to the interval (see `extrapolation`).
"""

import math
from collections import defaultdict
from dataclasses import replace
from statistics import fmean, median

import numpy as np

from spn.core.result import Result
from spn.sgd.empirical import MEASUREMENT_ERROR
from spn.sgd.model.scenario import TrainingPlan, read_values
from spn.sgd.prediction.calibration.basis import Basis
from spn.sgd.prediction.calibration.losses import Loss, waits_for_slowest
from spn.sgd.prediction.intervals import Outcome, summarise_result


def follow_runs(basis: Basis, plan: TrainingPlan, result: Result) -> tuple[Result, Outcome]:
    """Return a simulation and its outcome, with any time that the fit misses."""
    outcome = summarise_result(basis.inputs, plan, result)
    if not basis.is_anchored:
        return result, outcome
    work = 1.0
    if basis.evidence.is_relative:  # The fit has distorted the time that the smallest run gives.
        first = basis.evidence.losses[0]
        work = first.step_time / first.fitted.modelled
    return _move_step(result, outcome, _estimate_step(basis, plan, outcome), work)


def average_steps(calibrated: float, anchored: float) -> float:
    """Return the estimate of a step that has been extrapolated in both ways."""
    return math.sqrt(calibrated * anchored)


def apply_anchor(result: Result, outcome: Outcome, anchored: float) -> tuple[Result, Outcome]:
    """Return a calibrated simulation and its outcome, moved halfway to the `anchored` step."""
    return _move_step(result, outcome, average_steps(outcome.step_time, anchored))


def _move_step(
    result: Result, outcome: Outcome, seconds: float, work: float = 1.0
) -> tuple[Result, Outcome]:
    """Give a simulation another step time, and multiply its computing time by `work`."""
    speed = outcome.step_time / seconds
    measures = {name: x.scaled(speed) for name, x in result.measures.items()}
    efficiency = outcome.efficiency * speed * work
    load = min(1.0, outcome.load * speed)
    outcome = replace(outcome, step_time=seconds, efficiency=min(1.0, efficiency), load=load)
    return replace(result, measures=measures), outcome


def _estimate_step(basis: Basis, plan: TrainingPlan, outcome: Outcome) -> float:
    """Return the estimated seconds per step of a plan whose simulation had this outcome."""
    work = outcome.efficiency * outcome.step_time
    if not (basis.is_anchored and work > 0):
        return outcome.step_time
    alike = _list_alike(basis, plan)
    if measured := [x.step_time for x in alike if x.workers == plan.workers]:
        return fmean(measured)
    share = _interpolate_residual(basis, plan) - _find_fitted_loss(basis, plan.workers)
    seconds = outcome.step_time + share * work
    # The fitted links must not carry a step past the runs on either side.
    alike = [x for x in alike if math.isclose(x.work, work, rel_tol=MEASUREMENT_ERROR)]
    smaller = [x.step_time for x in alike if x.workers < plan.workers][-1:]
    larger = [x.step_time for x in alike if x.workers > plan.workers][:1]
    if smaller and larger:
        return median([seconds, *smaller, *larger])
    if smaller and waits_for_slowest(plan):
        return max(seconds, *smaller)
    return min([seconds, *larger]) if seconds > 0 else outcome.step_time


def find_misfit(basis: Basis, plan: TrainingPlan) -> float:
    """Return the error of the fit, unless the runs or the bounds of `extrapolation` replace it."""
    alike = _list_alike(basis, plan) if basis.is_anchored else []
    is_covered = (
        alike
        and alike[0].workers <= plan.workers
        and (plan.workers <= alike[-1].workers or basis.evidence.losses[-1].is_significant)
    )
    return 0.0 if is_covered else basis.posterior.misfit


def weigh_inputs(basis: Basis, plan: TrainingPlan, outcome: Outcome) -> float:
    """Return the share of an estimate that depends on the uncertain inputs."""
    if basis.is_anchored and any(x.workers == plan.workers for x in _list_alike(basis, plan)):
        return 0.0
    return min(1.0, outcome.step_time / _estimate_step(basis, plan, outcome))


def _list_alike(basis: Basis, plan: TrainingPlan) -> list[Loss]:
    """Return the runs that differ from a plan only in their size."""
    plain = TrainingPlan(plan.mechanism, plan.workers)
    is_changed = plan.params and read_values(basis.inputs, plan) != read_values(basis.inputs, plain)
    if is_changed or not basis.runs:  # A basis for another network has no runs.
        return []
    losses = basis.evidence.losses
    return [x for x in losses if x.fitted.run.is_comparable and x.plan.mechanism == plan.mechanism]


def _find_fitted_loss(basis: Basis, workers: int) -> float:
    """Return the share of the computing time that the fitted scaling loss adds."""
    if "scaling_loss" not in basis.calibrated.fitted:
        return 0.0
    return basis.calibrated.values["scaling_loss"] * basis.inputs.count_doublings(workers)


def _interpolate_residual(basis: Basis, plan: TrainingPlan) -> float:
    """Return the residual at the size of a plan, as a share of the computing time."""
    by_size = defaultdict(list)
    for loss in basis.evidence.losses:
        by_size[loss.workers].append(loss)
    # A timed pass is what a single worker needs.
    shares = {} if basis.evidence.is_relative else {basis.given.tensor: 0.0}
    for workers, losses in by_size.items():
        own = [x for x in losses if x.plan.mechanism == plan.mechanism] or losses
        missed = fmean((x.step_time - x.fitted.modelled) / x.work for x in own)
        shares[workers] = missed + _find_fitted_loss(basis, workers)
    return float(np.interp(plan.workers, *np.transpose(sorted(shares.items()))))
