"""Step times that the interval must contain, because a loss of unknown cause cannot be extrapolated.

Causes that give the same runs predict different times for other sizes. A slow device costs the same
with any number of workers. A resource that they share, such as a disk or a bus, allows no more
throughput once it is saturated. And if no run has a single worker, much of the smallest run may be
lost time already. The estimate follows the fitted cause, and the interval covers these others.
"""

import math
from collections.abc import Iterator, Mapping
from itertools import groupby

from spn.core.result_table import Row
from spn.experiments.runner import Context
from spn.sgd.empirical import MEASUREMENT_ERROR, RUN_ERROR
from spn.sgd.mechanism import Trait
from spn.sgd.model.scenario import TrainingPlan, list_paces, read_values, try_plans
from spn.sgd.prediction.calibration.basis import Basis
from spn.sgd.prediction.calibration.bottleneck_fits import (
    MIN_LOAD,
    SIGNIFICANT_SLOWDOWN,
    SUSPECT_SCORE,
)
from spn.sgd.prediction.calibration.losses import TOLERANCE, Loss, apply_known, waits_for_slowest
from spn.sgd.prediction.intervals import Outcome, Z
from spn.sgd.prediction.solving.sensitivity import WIDE_RATIO, Effects

MARGIN = math.exp(Z * RUN_ERROR)  # A real run differs from the time that its cause predicts.

Bounds = dict[TrainingPlan, tuple[float, float]]


def bound_plans(basis: Basis, outcomes: Mapping[TrainingPlan, Outcome], context: Context) -> Bounds:
    """Return the shortest and the longest step of each plan for which the causes disagree."""
    losses = basis.evidence.losses
    waiting = {p: ends for p in outcomes if (ends := _bound_loader(basis, p, outcomes[p]))}
    if not losses:
        return waiting
    beyond = [p for p in outcomes if losses[-1].is_significant and _is_beyond(basis, p)]
    known_shares = _find_known_shares(basis, {p: outcomes[p] for p in beyond}, context)
    below = [p for p in outcomes if basis.given.tensor < p.workers < losses[0].workers]
    below = below if losses[0].is_significant else []
    known_shares |= _find_known_shares(basis, {p: outcomes[p] for p in below}, context)
    bounds = {}
    for plan, outcome in outcomes.items():
        if plan in beyond:
            times = list(_extend_upwards(basis, plan, outcome, known_shares[plan]))
        elif plan in below:
            times = list(_shrink_loss(basis, plan, outcome, known_shares[plan]))
        elif plan.workers < losses[0].workers:
            times = list(_extend_downwards(basis, plan, outcome))
        else:
            times = list(_interpolate(basis, plan, outcome))
        times += _keep_turns(basis, plan, outcome)
        if times and all(time > 0 for time in times):  # A model may lack a computing time.
            bounds[plan] = min(times) / MARGIN, max(times) * MARGIN
    for plan, own in waiting.items():
        bounds[plan] = min(own + bounds.get(plan, own)), max(own + bounds.get(plan, own))
    return bounds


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


def _is_beyond(basis: Basis, plan: TrainingPlan) -> bool:
    """Return whether a plan is larger than all runs, or as large and set up differently."""
    largest = basis.evidence.losses[-1].workers
    is_run = any(run.is_comparable and run.plain_plan == plan for run in basis.runs)
    return plan.workers > largest or (plan.workers == largest and not is_run)


def _find_known_shares(
    basis: Basis, outcomes: Mapping[TrainingPlan, Outcome], context: Context
) -> dict[TrainingPlan, float]:
    """Return the share of each step that the known inputs explain.

    It falls as a job grows, so the largest plan within a node and across nodes stands for the others.
    """
    inputs = basis.inputs
    changes = basis.evidence.list_known(basis.given, basis.calibrated)
    groups = groupby(outcomes, lambda plan: (plan.mechanism, plan.workers > inputs.per_node))
    series = [list(plans) for _, plans in groups]
    results = try_plans(inputs, [apply_known(plans[-1], changes) for plans in series], context)
    return {
        plan: min(1.0, plans[-1].workers / pace / outcomes[plans[-1]].step_time)
        for plans, pace in zip(series, list_paces(results), strict=True)
        for plan in plans
    }


def _scale(loss: Loss, outcome: Outcome) -> float:
    """Return the step of a run if it had the work of another plan, such as fewer passes."""
    return loss.step_time * outcome.efficiency * outcome.step_time / loss.work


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


def _extend_upwards(
    basis: Basis, plan: TrainingPlan, outcome: Outcome, known_share: float
) -> Iterator[float]:
    """Yield the step if the largest run's loss stays as it is, and if it grows as fast as it can."""
    *others, last = basis.evidence.losses
    steady = _scale(last, outcome)
    # Workers that wait for nobody lose much only to a shared resource, unless even one alone does.
    if waits_for_slowest(last.plan) or last.fits_one_worker or basis.evidence.losses[0].is_major:
        yield max(steady, known_share * outcome.step_time)
    if _fits_global_resource(basis):
        yield steady * plan.workers / last.workers
    sharers = _count_sharers(basis)
    before = min(last.workers, sharers)
    after = min(plan.workers, sharers)
    if after == before:
        return
    per_sharer = last.step_time / last.work / before
    if all(x.agrees_with(per_sharer * x.work * min(x.workers, sharers)) for x in others):
        yield _saturate(basis, last, plan, outcome)
    elif smaller := [x for x in others if x.workers < before]:
        # The throughput still rose while time was being lost, so the loss is extended linearly.
        growth = (steady - _scale(smaller[-1], outcome)) / (before - smaller[-1].workers)
        yield steady + max(0.0, growth) * (after - before)


def _interpolate(basis: Basis, plan: TrainingPlan, outcome: Outcome) -> Iterator[float]:
    """Yield the step between two runs if the loss of the larger sets in early, and if it does late."""
    losses = basis.evidence.losses
    smaller = [loss for loss in losses if loss.workers <= plan.workers][-1]
    larger = next((loss for loss in losses if loss.workers > plan.workers), None)
    if larger is None or smaller.workers == plan.workers or not larger.is_significant:
        return
    is_same = smaller.plan.mechanism == larger.plan.mechanism == plan.mechanism
    sharers = _count_sharers(basis)
    if is_same and smaller.workers < sharers:
        yield max(_scale(smaller, outcome), _saturate(basis, larger, plan, outcome))
    if basis.is_anchored:  # A slow device may be the first or the last of the added ones.
        yield from (_scale(smaller, outcome), _scale(larger, outcome))
    elif is_same and larger.workers <= sharers:
        yield _scale(larger, outcome)


def _shrink_loss(
    basis: Basis, plan: TrainingPlan, outcome: Outcome, known_share: float
) -> Iterator[float]:
    """Yield the step if the smallest run's loss has not set in yet, and if a shared resource causes it."""
    first = basis.evidence.losses[0]
    known = max(known_share, outcome.efficiency * basis.evidence.compute_factor) * outcome.step_time
    yield known
    yield max(known, _saturate(basis, first, plan, outcome))


def _saturate(basis: Basis, loss: Loss, plan: TrainingPlan, outcome: Outcome) -> float:
    """Return the step that a shared resource allows if a run has saturated it."""
    sharers = _count_sharers(basis)
    return _scale(loss, outcome) * min(plan.workers, sharers) / min(loss.workers, sharers)


def _extend_downwards(basis: Basis, plan: TrainingPlan, outcome: Outcome) -> Iterator[float]:
    """Yield the step if the smallest run saturates a resource, and if it exchanges without overlap."""
    evidence = basis.evidence
    if evidence.shows_compute:
        return
    first = evidence.losses[0]
    second = next((loss for loss in evidence.losses if loss.workers > first.workers), None)
    per_node = basis.inputs.per_node
    shares_same_link = second and (second.workers <= per_node or per_node == 1)
    if second is None or second.is_significant or not shares_same_link:
        yield _scale(first, outcome) * plan.workers / first.workers
    if second is None:
        return

    def count_traffic(workers: int) -> float:
        if Trait.SERVER in plan.mechanism.traits:
            return workers
        return 1 - 1 / (workers if shares_same_link else math.ceil(workers / per_node))  # of a ring

    # Each step is a multiple of its work plus one of its traffic. Two runs give both factors.
    traffic = count_traffic(first.workers) / first.work, count_traffic(second.workers) / second.work
    if traffic[1] <= traffic[0]:
        return
    noise = math.exp(SIGNIFICANT_SLOWDOWN * MEASUREMENT_ERROR)
    slowdown = noise * second.step_time / second.work - first.step_time / first.work
    exchange = max(0.0, slowdown) / (traffic[1] - traffic[0])
    if exchange * count_traffic(first.workers) > first.step_time:
        return  # No exchange grows that fast.
    computing = first.step_time - exchange * count_traffic(first.workers)
    computing = max(computing, MEASUREMENT_ERROR * first.step_time)
    yield _scale(first, outcome) * computing / first.step_time + exchange * count_traffic(
        plan.workers
    )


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
