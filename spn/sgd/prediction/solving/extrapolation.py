"""Step times that the interval must contain, because a loss of unknown cause cannot be extrapolated.

Causes that give the same runs predict different times for other sizes. A slow device costs the same
with any number of workers. A resource that they share, such as a disk or a bus, allows no more
throughput once it is saturated. And if no run has a single worker, much of the smallest run may be
lost time already. The estimate follows the fitted cause, and the interval covers these others.
"""

import math
from collections.abc import Iterator, Mapping

from spn.core.result_table import Row
from spn.sgd.empirical import RUN_ERROR
from spn.sgd.model.scenario import TrainingPlan, read_values
from spn.sgd.prediction.calibration.basis import Basis
from spn.sgd.prediction.calibration.bottleneck_fits import (
    MIN_LOAD,
    SIGNIFICANT_SLOWDOWN,
    SUSPECT_SCORE,
)
from spn.sgd.prediction.calibration.losses import TOLERANCE, Loss, waits_for_slowest
from spn.sgd.prediction.intervals import Outcome, Z
from spn.sgd.prediction.solving.sensitivity import WIDE_RATIO, Effects

MARGIN = math.exp(Z * RUN_ERROR)  # A real run differs from the time that its cause predicts.

Bounds = dict[TrainingPlan, tuple[float, float]]


def bound_plans(basis: Basis, outcomes: Mapping[TrainingPlan, Outcome]) -> Bounds:
    """Return the shortest and the longest step of each plan for which the causes disagree."""
    bounds = {}
    for plan, outcome in outcomes.items():
        times = [*_extend_nearest_run(basis, plan, outcome), *_keep_turns(basis, plan, outcome)]
        ends = list(_bound_loader(basis, plan, outcome) or ())
        if times and all(time > 0 for time in times):  # A model may lack a computing time.
            ends += min(times) / MARGIN, max(times) * MARGIN
        if ends:
            bounds[plan] = min(ends), max(ends)
    return bounds


def _extend_nearest_run(basis: Basis, plan: TrainingPlan, outcome: Outcome) -> Iterator[float]:
    """Yield the step if the loss of the nearest run stays, and if that run saturates a resource."""
    losses = basis.evidence.losses
    if not losses or any(run.is_comparable and run.plain_plan == plan for run in basis.runs):
        return
    # Between two runs, the loss of the larger may set in at any size.
    nearest = next((x for x in losses if x.workers >= plan.workers), losses[-1])
    smaller = [x for x in losses if x.workers < nearest.workers]
    steady = _scale(nearest, outcome)
    if plan.workers < losses[0].workers and not basis.evidence.shows_compute:
        second = next((x for x in losses if x.workers > nearest.workers), None)
        # Two equally fast runs on one node rule out that either spends much on a shared resource.
        is_level = second and _scale(second, outcome) < (1 + RUN_ERROR) * steady
        if not (second and is_level) or second.workers > basis.inputs.per_node > 1:
            yield steady * plan.workers / nearest.workers
    if not nearest.is_significant:
        return
    # Workers that wait for nobody lose much only to a shared resource, unless even one alone does.
    if waits_for_slowest(nearest.plan) or nearest.fits_one_worker or losses[0].is_major:
        yield steady
    if plan.workers < nearest.workers:
        yield _scale(smaller[-1], outcome) if smaller else outcome.efficiency * outcome.step_time
    sharers = math.inf if _fits_global_resource(basis) else _count_sharers(basis)
    per_sharer = nearest.step_time / nearest.work / min(nearest.workers, sharers)
    is_saturated = all(
        x.agrees_with(per_sharer * x.work * min(x.workers, sharers)) for x in smaller
    )
    if is_saturated and plan.workers > nearest.workers:
        yield steady * min(plan.workers, sharers) / min(nearest.workers, sharers)


def _scale(loss: Loss, outcome: Outcome) -> float:
    """Return the step of a run if it had the work of another plan, such as fewer passes."""
    return loss.step_time * outcome.efficiency * outcome.step_time / loss.work


def _keep_turns(basis: Basis, plan: TrainingPlan, outcome: Outcome) -> Iterator[float]:
    """Yield the step if workers that have not collided on a server's link never do until it is full."""
    runs = [x for x in basis.evidence.losses if x.plan.mechanism == plan.mechanism]
    if not (
        outcome.is_contended
        and outcome.load > MIN_LOAD
        and runs
        and runs[0].workers < runs[-1].workers < plan.workers
    ):
        return
    first = _scale(runs[0], outcome)
    last = _scale(runs[-1], outcome)
    if math.log(last / first) < SIGNIFICANT_SLOWDOWN * RUN_ERROR:
        values = read_values(basis.inputs, plan)
        updating = plan.workers * values.get("update", 0) / values.get("shards", 1)
        yield min(outcome.step_time, max(last, updating, outcome.load * outcome.step_time))


def _bound_loader(basis: Basis, plan: TrainingPlan, outcome: Outcome) -> tuple[float, float] | None:
    """Return the range of a step if a larger logged run waits for its loader, which may be shared.

    With fewer devices, that loader may keep up, unless it fails to with even fewer.
    """
    timers = basis.inputs.job.timers if basis.inputs.job else {}
    larger = timers.get(min((n for n in timers if n >= plan.workers), default=0))
    if not (larger and larger.wait) or plan.workers in timers or "loading" in basis.inputs.params:
        return None
    smaller = timers.get(max((n for n in timers if n < plan.workers), default=0))
    shortest = smaller.step if smaller and smaller.wait else outcome.step_time * outcome.efficiency
    return min(shortest, outcome.step_time), max(larger.step, outcome.step_time)


def explain_bounds(
    basis: Basis,
    rows: Mapping[TrainingPlan, Row],
    effects: Mapping[TrainingPlan, Effects],
    bounds: Bounds,
) -> str:
    """Explain the widest interval if it is due to the unknown cause of a loss, or else return ""."""
    steps = {plan: rows[plan].measures["step_time"] for plan in effects}
    plan = max(steps, key=lambda plan: steps[plan].high / steps[plan].low, default=None)
    if plan not in bounds or not steps[plan].high > WIDE_RATIO * steps[plan].low:
        return ""
    shortest, longest = bounds[plan]
    reach = math.log(max(longest, steps[plan].value) / min(shortest, steps[plan].value))
    # The effect of a fitted input presumes that it is the cause.
    others = [x.sum() for p, x in effects[plan].items() if p.name not in basis.calibrated.fitted]
    is_main = basis.evidence.worst or reach > math.log(steps[plan].high / steps[plan].low) / 2
    return _describe_doubt(basis, plan) if is_main and reach > max(others, default=0) else ""


def _describe_doubt(basis: Basis, plan: TrainingPlan) -> str:
    """Say why the interval of a plan is wide, and which run would narrow it."""
    timers = basis.inputs.job.timers if basis.inputs.job else {}
    if any(run.wait and plan.workers < n for n, run in timers.items()):
        return (
            f"The interval of {plan.label} is wide because the data loader may keep up with fewer "
            "devices. To narrow it, add the log of such a run."
        )
    smallest = basis.evidence.losses[0].workers
    if plan.workers < smallest and not basis.evidence.shows_compute:
        cause = f"the runs do not show how much of a step with {smallest} workers is computation"
    elif basis.evidence.worst:
        cause = "the runs do not show why the job loses time, and so how that loss grows"
    else:
        cause = "the workers may keep taking turns on the server's link, or collide on it"
    return (
        f"The interval of {plan.label} is wide because {cause}. To narrow it, time such a run and "
        f"add --measured {plan.mechanism}:{plan.workers}=TIME."
    )


def _count_sharers(basis: Basis) -> float:
    """Return the most workers that are taken to share a saturated resource.

    These are the devices of a node. The published jobs from which the priors were learnt rarely
    saturate anything that all nodes share, so that is suspected only of a job that is unlike them.
    """
    given = basis.given
    for prior, score in basis.posterior.scores.items():
        is_guessed_link = prior.is_rate and prior.shape == "guessed"
        if score > SUSPECT_SCORE and (is_guessed_link or prior.name == "scaling_loss"):
            return math.inf
        if is_guessed_link and given.per_node == 1 and not given.settings.per_node:
            return math.inf  # Nothing says that the workers are on different machines.
    return given.per_node


def _fits_global_resource(basis: Basis) -> bool:
    """Return whether the largest run may have saturated a resource that all workers share.

    Nearly any slow run across nodes fits that, and is far more often due to the network. So the
    throughput must have stopped rising, or no input may explain the loss.
    """
    *others, last = basis.evidence.losses
    pace = last.step_time / last.work / last.workers
    limits = [(x, pace * x.work * x.workers) for x in others]
    is_flat = any(x.workers < last.workers and x.step_time - t < TOLERANCE * t for x, t in limits)
    return (is_flat or basis.is_anchored) and all(x.agrees_with(seconds) for x, seconds in limits)
