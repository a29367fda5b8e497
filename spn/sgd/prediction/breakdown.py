"""Where the time of a step goes, and which changes would shorten it."""

from __future__ import annotations

import math
import time
from collections.abc import Mapping
from dataclasses import replace
from functools import partial

import numpy as np

from spn.core import budget
from spn.core.arrays import Floats
from spn.core.net.model import count_nodes
from spn.core.result import Result
from spn.experiments.pool import LocalPool
from spn.experiments.runner import Context
from spn.io.loading import Setting
from spn.sgd.job.profile import Profile
from spn.sgd.job.variation import list_loader_waits
from spn.sgd.mechanism import Trait
from spn.sgd.model.configuration import Configuration
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.means import find_own_means
from spn.sgd.model.scenario import (
    MAX_TRIAL_FIRINGS,
    TrainingPlan,
    list_throughputs,
    local_time,
    parameter_values,
    try_plans,
)
from spn.sgd.prediction.advice import MIN_GAIN, Simulate, select_changes, try_changes
from spn.sgd.prediction.intervals import list_own_times, summarise_result
from spn.sgd.prediction.result import Breakdown, Prediction
from spn.simulation.timeline import record_activities, step_transitions

INSTANT = {
    "bandwidth": 1e18,
    "local_bandwidth": 1e18,
    "connection": 1e18,
    "delay": 0,
    "local_delay": 0,
}
RESOLUTION = 0.1  # relative difference of two step times that may be partly sampling error
SAMPLED_STEPS = 2000
MAX_SAMPLE_FIRINGS = 2_000_000
MAX_UNFOLDED = 256
MAX_UNFOLDED_NODES = 100_000


def explain_prediction(
    inputs: Inputs,
    prediction: Prediction,
    results: Mapping[TrainingPlan, Result],
    context: Context,
    *,
    percentiles: bool,
) -> Prediction:
    """Add where the time goes with the most workers, and which changes would help."""
    predicted = dict(
        zip(results, (row.result for row in prediction.rows if row.result), strict=True)
    )
    last = {plan.mechanism: plan for plan in results}.values()
    # Rare events or a given precision can make a row long. The parts of a step need less accuracy
    # than that row, but the variants of the advice may take several times as long to converge.
    longest_row = max(result.details.get("firings", 0) for result in results.values())
    try_within = partial(try_plans, inputs, context=context)
    simulate = partial(try_within, max_firings=max(MAX_TRIAL_FIRINGS, longest_row // 4))
    simulate_change = partial(try_within, max_firings=max(MAX_TRIAL_FIRINGS, 4 * longest_row))
    cases = {p: predicted[p] for p in last if not math.isnan(predicted[p]["efficiency"])}
    try:
        with budget.limit(None):  # turns the deadline into an error here
            prediction = replace(
                prediction,
                breakdowns=break_down(inputs, cases, simulate, context, percentiles=percentiles),
            )
            trials = try_changes(inputs, prediction, results, simulate_change)
            changes, unconverged = select_changes(trials)
    except budget.TimeLimitError:
        return replace(
            prediction, notes=(*prediction.notes, "no time was left to look for improvements")
        )
    notes = prediction.notes
    if unconverged:
        notes += (
            f"the advice omits changes whose runs did not converge: {'; '.join(unconverged)}",
        )
    return replace(prediction, changes=changes, notes=notes)


def break_down(
    inputs: Inputs,
    cases: Mapping[TrainingPlan, Result],
    simulate: Simulate,
    context: Context,
    *,
    percentiles: bool = True,
) -> tuple[Breakdown, ...]:
    """Split the step of each plan by comparison with an instant network and data loader."""
    instant = []
    for plan in cases:
        # A server's workers interact within a step only through transfers.
        has_server = Trait.SERVER in plan.mechanism.traits
        changes: dict[str, Setting] = {**INSTANT, "loading": 0, "scaling_loss": 0}
        if "tcp_window" in plan.mechanism.parameters:
            changes["sharing"] = "ideal"  # An instant link has no queue to simulate.
        instant.append(replace(plan.with_params(changes), coarse=has_server))
    # The model has spread such slow steps over all others, so it lacks their percentiles.
    if percentiles and inputs.job and _has_shared_variation(inputs.job):
        percentiles = False
    sampled = [
        plan.configure(inputs) if percentiles and plan.workers <= MAX_UNFOLDED else None
        for plan in cases
    ]
    apply = context.executor.map if isinstance(context.executor, LocalPool) else map
    deadline = time.time() + budget.remaining()
    sample = partial(_sample_until, seed=context.seed or 0, deadline=deadline)
    means = [x["step_time"] - _find_lost_time(inputs, plan, x) for plan, x in cases.items()]
    samples = apply(sample, sampled, means)
    breakdowns = []
    for plan, rate, times in zip(cases, list_throughputs(simulate(instant)), samples, strict=True):
        parts, bottleneck = _split_step(inputs, plan, cases[plan], plan.workers / rate, simulate)
        lost = parts.get("scaling loss", 0.0)  # The net's steps lack it.
        breakdowns.append(
            Breakdown(
                mechanism=plan.mechanism.name,
                workers=plan.workers,
                median=lost + float(np.median(times)) if len(times) else math.nan,
                p99=lost + float(np.quantile(times, 0.99)) if len(times) >= 200 else math.nan,
                parts=parts,
                bottleneck=bottleneck,
            )
        )
    return tuple(breakdowns)


def _find_lost_time(inputs: Inputs, plan: TrainingPlan, result: Result) -> float:
    """Return the seconds that the scaling loss has added to a predicted step."""
    if not (loss := inputs.settings.scaling_loss):
        return 0.0
    return loss * summarise_result(inputs, plan, result).derivatives["scaling_loss"]


def _split_step(
    inputs: Inputs, plan: TrainingPlan, result: Result, instant: float, simulate: Simulate
) -> tuple[dict[str, float], str]:
    """Return the parts of a step and its bottleneck, given its time on an `instant` network."""
    step_time = result["step_time"]
    means = find_own_means(inputs, plan.mechanism, plan.workers)
    values = parameter_values(result) | means
    local = min(local_time(values), step_time)

    def time_step(changes: dict[str, Setting]) -> float:
        results = simulate([plan.with_params(changes | {"loading": 0, "scaling_loss": 0})])
        return float(plan.workers / list_throughputs(results)[0])

    def time_network(compute: float) -> float:
        work: dict[str, Setting] = {"compute": compute, "update": 0}
        work |= {"step": f"det({compute:.12g} s)", "apply": "det(0 s)"} if means else {}
        return time_step(work)

    parts = {"compute": local}
    if job := inputs.job:
        waits = list_loader_waits(job, job.steps).sum()
        idle = (sum(s.idle for s in job.steps) - waits) / (sum(s.local for s in job.steps) - waits)
        if idle > 1e-6:
            parts = {"compute": local * (1 - idle), "host and input": local * idle}
    if lost := _find_lost_time(inputs, plan, result):
        parts["scaling loss"] = lost
        step_time -= lost
    if values.get("loading"):
        parts["data loader"] = max(0.0, step_time - time_step({}))
        step_time -= parts["data loader"]
    network = step_time - min(step_time, max(local, instant))
    # The difference of two simulations cannot resolve a transfer that is shorter than their error,
    # but the network adds at most the time that it takes alone.
    difference = abs(step_time - instant)
    if (
        0 < difference < step_time * RESOLUTION
        and (alone := time_network(local * 1e-9)) < difference
    ):
        network = min(alone, step_time - local)
    parts |= {"waiting": max(0.0, step_time - network - local), "network": network}
    if parts.get("data loader", 0) > MIN_GAIN * step_time:
        return parts, "data loader"
    # Once transfers outlast the computation that hides them, all of their time counts.
    demands = dict(parts)
    if network > step_time / 10:
        load = result.measures.get("link_load")
        demands["network"] = max(
            network, step_time * load.value if load else time_network(local / 100)
        )
    traits = plan.mechanism.traits
    if INSTANT.keys().isdisjoint(values):  # What the workers of such a model wait for is unknown.
        return parts, max(parts, key=parts.__getitem__)
    names = {"waiting": "pipeline bubble" if Trait.PIPELINE in traits else "stragglers"}
    if Trait.SERVER in traits:
        names["network"] = "server link"
        if (
            Trait.BARRIER not in traits
            and plan.workers * values["update"] > (step_time - network) / 2
        ):
            names["waiting"] = "server update"
    bottleneck = max(demands, key=demands.__getitem__)
    return parts, names.get(bottleneck, bottleneck)


def _has_shared_variation(job: Profile) -> bool:
    runs = [np.array([step.local for step in run]) for run in job.runs]
    recorded = np.hstack([run / run.mean() for run in runs])
    own = list_own_times(job)
    return bool(np.quantile(recorded, 0.99) > 1.05 * np.quantile(own / own.mean(), 0.99))


def can_unfold(configuration: Configuration) -> bool:
    """Return whether a net is small enough to record the events of all its workers."""
    return sum(count_nodes(configuration.load().net)) <= MAX_UNFOLDED_NODES


def _sample_until(
    configuration: Configuration | None, mean: float, seed: int, deadline: float
) -> Floats:
    """Sample step times under the user's time limit, which a worker process does not inherit."""
    with budget.resume(deadline - time.time(), math.inf):
        if configuration is not None and can_unfold(configuration):
            return sample_step_times(configuration, mean, seed)
    return np.zeros(0)


def sample_step_times(configuration: Configuration, mean: float, seed: int) -> Floats:
    """Simulate the times between a worker's steps; none if the model merges several into a cycle."""
    model = configuration.load()
    if any(p.name in ("period", "steps_per_cycle") and p.value != 1 for p in model.parameters):
        return np.zeros(0)
    steps = tuple(m for m in model.measures if m.name == "steps")
    counted = step_transitions(replace(model, measures=steps), None)
    groups = [i for i, t in enumerate(model.net.transitions) if t.name in counted]
    horizon = mean * max(SAMPLED_STEPS / max(1, len(groups)), 250)
    fired, _, ends = record_activities(model, horizon, seed, MAX_SAMPLE_FIRINGS)
    tokens = {place.name: place.initial for place in model.net.places}
    samples = [np.zeros(0)]
    for index in groups:
        size = max(1, tokens[model.net.transitions[index].arcs[0].place])
        times = np.diff(ends[fired == index][size - 1 :: size])
        samples.append(times[len(times) // 10 :])
    pooled = np.concatenate(samples)
    # A user's model may count steps in a way that these intervals do not represent.
    return pooled if len(pooled) and abs(pooled.mean() / mean - 1) < 0.1 else np.zeros(0)
