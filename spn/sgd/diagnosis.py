"""Where the time of a step goes, and which changes would shorten it."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import NamedTuple

import numpy as np

from spn.core import budget
from spn.core.distributions.base import Floats
from spn.core.expr.dimensions import BANDWIDTH, DATA
from spn.core.result import Result
from spn.experiments.paired import significant_difference
from spn.experiments.pool import LocalPool
from spn.experiments.runner import Context
from spn.io.loading import Setting
from spn.sgd.accuracy import list_own_times
from spn.sgd.configuration import (
    COARSE_LAYERS,
    Configuration,
    configure,
    find_own_means,
    find_unequal_inputs,
)
from spn.sgd.inputs import Inputs
from spn.sgd.mechanism import Trait, find_mechanism
from spn.sgd.plan import MAX_TRIAL_FIRINGS, Plan, list_throughputs, try_plans
from spn.sgd.prediction import Breakdown, Change, Prediction, format_quantity
from spn.sgd.profile import PIPELINES, Profile
from spn.sgd.variation import list_loader_waits
from spn.sgd.workload import has_other_traffic
from spn.simulation.estimators.base import PRECISION, Estimates
from spn.simulation.timeline import record_activities, step_transitions

Simulate = Callable[[Sequence[Plan]], list[Result | None]]  # None if invalid
ADVICE_EFFORT = 16  # firings for a change, relative to a trial or to the longest predicted run
INSTANT = {
    "bandwidth": 1e18,
    "local_bandwidth": 1e18,
    "connection": 1e18,
    "delay": 0,
    "local_delay": 0,
}
RESOLUTION = 0.1  # relative difference of two step times that may be partly sampling error
MIN_GAIN = 0.02
MAX_CHANGES = 4
SAMPLED_STEPS = 2000
MAX_SAMPLE_FIRINGS = 2_000_000
MAX_UNFOLDED = 256
MAX_SHARDED_WORKERS = 64  # With several servers, each worker has links of its own to simulate.


def parameter_values(result: Result) -> dict[str, float]:
    """Return the parameters of the model behind a result, in base units."""
    return dict(result.provenance.parameters) if result.provenance else {}


def local_time(values: Mapping[str, float]) -> float:
    """Return the mean seconds that a worker computes in a step, or NaN if that is unknown."""
    get = values.get
    work = get("compute", math.nan) * get("accumulation", 1) + get("update", 0)
    return work / get("steps_per_cycle", 1) / get("stages", 1)


def explain_prediction(
    inputs: Inputs, prediction: Prediction, results: Mapping[Plan, Result], context: Context
) -> Prediction:
    """Add where the time goes with the most workers, and which changes would help."""
    longest = max(result.details.get("firings", 0) for result in results.values())
    max_firings = ADVICE_EFFORT * max(MAX_TRIAL_FIRINGS, longest)
    predicted = dict(
        zip(results, (row.result for row in prediction.rows if row.result), strict=True)
    )
    last = {plan.mechanism: plan for plan in results}.values()
    precision = context.options.get("precision") or PRECISION
    until = partial(_is_resolved, [results[plan]["steps"] for plan in last], precision)
    trial_context = replace(context, options={"until": until, **context.options})
    simulate = partial(try_plans, inputs, context=trial_context, max_firings=max_firings)
    cases = {p: predicted[p] for p in last if not math.isnan(predicted[p]["efficiency"])}
    try:
        with budget.limit(None):  # turns the deadline into an error here
            prediction = replace(
                prediction, breakdowns=break_down(inputs, cases, simulate, context)
            )
            trials = _try_changes(inputs, prediction, results, simulate)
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


def _is_resolved(baselines: Sequence[float], precision: float, estimates: Estimates) -> bool:
    """Return whether a trial is precise enough. A large change needs to be known only to a tenth."""
    steps = estimates["steps"]
    change = min(abs(steps.value - baseline) for baseline in baselines)
    return (steps.error or 0.0) <= max(precision * steps.value, min(change, steps.value / 2) / 10)


def _try_changes(
    inputs: Inputs, prediction: Prediction, results: Mapping[Plan, Result], simulate: Simulate
) -> Iterator[Trial]:
    job = inputs.job
    focus = prediction.focus
    known = {plan.mechanism: r for plan, r in results.items() if plan.workers == focus.workers}
    result = known[focus.mechanism]
    traits = find_mechanism(focus.mechanism).traits
    lacks_size = job and job.size is None and "size" not in inputs.params
    if focus.workers == 1 or not result.converged or not traits or lacks_size:
        return
    values = parameter_values(result)
    if job and "bucket" in job.settings and Trait.BUCKETS in traits:
        values.setdefault("bucket", job.settings["bucket"])
    parts = next((b.parts for b in prediction.breakdowns if b.mechanism == focus.mechanism), {})
    if parts and parts["network"] + parts["waiting"] < MIN_GAIN * sum(parts.values()):
        values = {"loading": values.get("loading", 0)}  # All other changes shorten those two parts.
    if Trait.SERVER in traits and focus.workers > MAX_SHARDED_WORKERS:
        values.pop("shards", None)
    yield from try_parameters(inputs, focus, values, result, simulate)
    yield from try_mechanisms(inputs, focus, known, simulate)


def break_down(
    inputs: Inputs, cases: Mapping[Plan, Result], simulate: Simulate, context: Context
) -> tuple[Breakdown, ...]:
    """Split the step of each plan by comparison with an instant network and data loader."""
    instant = []
    for plan in cases:
        # A server's workers interact within a step only through transfers.
        has_server = Trait.SERVER in find_mechanism(plan.mechanism).traits
        instant.append(replace(plan.with_params(INSTANT | {"loading": 0}), coarse=has_server))
    sampled = [None if plan.workers > MAX_UNFOLDED else plan.configure(inputs) for plan in cases]
    apply = context.executor.map if isinstance(context.executor, LocalPool) else map
    sample = partial(_sample_in_time, seed=context.seed or 0, seconds=budget.remaining() / 2)
    samples = apply(sample, sampled, [result["step_time"] for result in cases.values()])
    # The model has spread such slow steps over all others, so it lacks their percentiles.
    is_levelled = inputs.job and _has_shared_variation(inputs.job)
    breakdowns = []
    for plan, rate, times in zip(cases, list_throughputs(simulate(instant)), samples, strict=True):
        parts, bottleneck = _split_step(inputs, plan, cases[plan], plan.workers / rate, simulate)
        size = 0 if is_levelled else len(times)
        breakdowns.append(
            Breakdown(
                mechanism=plan.mechanism,
                workers=plan.workers,
                median=float(np.median(times)) if size else math.nan,
                p99=float(np.quantile(times, 0.99)) if size >= 200 else math.nan,
                parts=parts,
                bottleneck=bottleneck,
            )
        )
    return tuple(breakdowns)


def _split_step(
    inputs: Inputs, plan: Plan, result: Result, instant: float, simulate: Simulate
) -> tuple[dict[str, float], str]:
    """Return the parts of a step and its bottleneck, given its time on an `instant` network."""
    step_time = result["step_time"]
    means = find_own_means(inputs, plan.mechanism, plan.workers)
    values = parameter_values(result) | means
    local = min(local_time(values), step_time)

    def time_step(changes: dict[str, Setting]) -> float:
        results = simulate([plan.with_params(changes | {"loading": 0})])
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
    traits = find_mechanism(plan.mechanism).traits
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


def _sample_in_time(
    configuration: Configuration | None, mean: float, seed: int, seconds: float
) -> Floats:
    # A worker process still has the deadline from when it was forked.
    with budget.suspended(), suppress(budget.TimeLimitError), budget.limit(seconds):
        if configuration is not None:
            return sample_step_times(configuration, mean, seed)
    return np.zeros(0)


def sample_step_times(configuration: Configuration, mean: float, seed: int) -> Floats:
    """Simulate the times between a worker's steps; none if the model merges several into a cycle."""
    model = configuration.load()
    if any(p.name in ("period", "steps_per_cycle") and p.value != 1 for p in model.parameters):
        return np.zeros(0)
    counted = step_transitions(model, "steps")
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


class Trial(NamedTuple):
    """A change of one parameter or of the mechanism (`subject`), simulated with its baseline."""

    subject: str
    description: str
    cost: str
    before: Result | None
    after: Result | None


def try_parameters(
    inputs: Inputs,
    focus: Configuration,
    values: Mapping[str, float],
    result: Result,
    simulate: Simulate,
) -> Iterator[Trial]:
    """Try common changes one at a time. `focus` has the parameter `values` and the `result`."""
    base = Plan(focus.mechanism, focus.workers)
    candidates = list(_candidates(inputs, values))
    plans = [base.with_params({name: value}) for name, value, _, _ in candidates]
    for (name, _, description, cost), plan, after in zip(
        candidates, plans, simulate(plans), strict=True
    ):
        before: Result | None = result
        # Compare like with like if the change drops the recorded schedule, as an `apply` does.
        if plan.configure(inputs).file != focus.file:
            (before,) = simulate([base.with_params({"apply": "det(update)"})])
        yield Trial(name, description, cost, before, after)


def try_mechanisms(
    inputs: Inputs, focus: Configuration, known: Mapping[str, Result], simulate: Simulate
) -> Iterator[Trial]:
    """Try the mechanisms whose results are `known`, and two common ones."""
    if inputs.job and has_other_traffic(inputs.job):
        return  # Other models would gain by omitting that traffic.
    mechanism = focus.mechanism
    comparable = {}
    for other in dict.fromkeys([*known, "all-reduce", "local-sgd"]):
        # A pipeline's step covers one batch in all, not one per worker.
        same_steps = (Trait.PIPELINE in find_mechanism(other).traits) == (
            Trait.PIPELINE in find_mechanism(mechanism).traits
        )
        if other == mechanism or not same_steps:
            continue
        changed = configure(inputs, other, focus.workers)
        unequal = find_unequal_inputs(inputs, (mechanism, other), focus.workers)
        if changed.omissions == focus.omissions and not unequal:
            comparable[other] = Plan(other, focus.workers)
    missing = {name: changed for name, changed in comparable.items() if name not in known}
    results = dict(zip(missing, simulate([*missing.values()]), strict=True)) | dict(known)
    for other in comparable:
        cost = _drawback(inputs, focus, other)
        yield Trial(other, f"use {other}", cost, known[mechanism], results[other])


def select_changes(trials: Iterable[Trial]) -> tuple[tuple[Change, ...], list[str]]:
    """Return the best changes whose gains exceed their errors, and those that did not converge."""
    best: dict[str, Change] = {}
    unconverged = []
    for subject, description, cost, before, after in trials:
        if before is None or after is None:
            continue
        if not (before.converged and after.converged):
            unconverged.append(description)
            continue
        gain = significant_difference(before, after, "steps") / before["steps"]
        if subject not in best or gain > best[subject].gain + MIN_GAIN / 2:
            best[subject] = Change(description, gain, cost)
    useful = [change for change in best.values() if change.gain > MIN_GAIN]
    return tuple(sorted(useful, key=lambda change: -change.gain)[:MAX_CHANGES]), unconverged


def _candidates(
    inputs: Inputs, values: Mapping[str, float]
) -> Iterator[tuple[str, Setting, str, str]]:
    if values.get("loading"):
        yield "loading", 0, "speed up the data loader until it keeps up", ""
    if "bandwidth" in values:
        doubled = 2 * values["bandwidth"]
        yield (
            "bandwidth",
            doubled,
            f"double the bandwidth to {format_quantity(doubled, BANDWIDTH)}",
            "",
        )
    if values.get("compression") == 1:
        yield "compression", 0.5, "compress gradients to half their size", "rounding error"
    if (
        inputs.job
        and not inputs.job.has_layers
        and values.get("layers") == 1
        and "bucket" in values
    ):
        yield (
            "layers",
            COARSE_LAYERS,
            f"overlap the backward pass (-p layers={COARSE_LAYERS})",
            "none; the job may do so already",
        )
    if "bucket" in values:
        current = min(values["bucket"], values["size"]) or values["size"] / 64
        for bucket in (2 ** round(math.log2(current * factor)) for factor in (0.25, 0.0625, 4)):
            yield "bucket", bucket, f"use buckets of {format_quantity(bucket, DATA)}", ""
    drawbacks = {
        "period": "staler parameters",
        "bound": "staler gradients",
        "prefetch": "memory",
        "microbatches": "smaller kernels",
        "shards": "more servers",
    }
    for name in (name for name in drawbacks if name in values):
        doubled = max(1, 2 * round(values[name]))
        yield name, doubled, f"raise {name} to {doubled}", drawbacks[name]


def _drawback(inputs: Inputs, focus: Configuration, other: str) -> str:
    costs = {
        "local-sgd": f"parameters averaged only every {inputs.params.get('period', 4)} steps",
        "async-ps": f"gradients {focus.workers - 1} updates stale on average",
        "ssp": f"gradients up to {focus.workers - 1} updates stale on average",
        "gossip": "parameters differ between workers",
    }
    synchronous = other in ("all-reduce", "overlap", "sync-ps", "zero1", "fsdp", *PIPELINES)
    cost = "" if synchronous else costs.get(other, "may change convergence")
    unsharded = focus.mechanism in ("fsdp", "zero1") and other != "fsdp"
    return "; ".join(filter(None, [cost, "more memory" * unsharded]))
