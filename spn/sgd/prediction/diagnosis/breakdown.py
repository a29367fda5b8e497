"""The parts of a step, and its bottleneck.

Computation and transfers overlap, so their durations do not add up to a step. The parts are found
by ablation instead: a cause is charged the time that a simulation without it saves. If a step takes
500 ms, or 340 ms on an *instant* network, and a worker computes for 300 ms, then the network costs
160 ms. The other 40 ms are *waiting*, for stragglers, a server or a pipeline's bubble.

If measured runs are slower than their known inputs explain (see `losses`), only the step with those
inputs is split. The rest is *unexplained*, and is blamed on no bottleneck.

The median and the 99th percentile of a step come from a further simulation, which records the
firings of every worker.
"""

import math
import time
from collections.abc import Iterable
from dataclasses import replace
from functools import partial

import numpy as np

from spn.core import budget
from spn.core.arrays import Floats
from spn.core.net.model import count_nodes, name_initial_tokens
from spn.core.result import Estimate, Result
from spn.experiments.pool import LocalPool
from spn.experiments.runner import Context
from spn.lang.overrides import Params, Setting
from spn.sgd.job.host import list_launches
from spn.sgd.job.profile import Profile
from spn.sgd.job.variation import list_loader_waits
from spn.sgd.mechanism import Trait
from spn.sgd.model.configuration import Configuration
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.means import find_own_means
from spn.sgd.model.scenario import (
    Results,
    TrainingPlan,
    get_pace,
    list_paces,
    local_time,
    parameter_values,
)
from spn.sgd.model.settings import Values, parse_numbers
from spn.sgd.prediction.calibration.losses import TOLERANCE, apply_known
from spn.sgd.prediction.diagnosis.advice import MIN_GAIN, Simulate
from spn.sgd.prediction.intervals import list_own_times, summarise_result
from spn.sgd.prediction.report.findings import UNKNOWN, Breakdown
from spn.simulation.timeline import record_activities, step_transitions

# A network whose transfers take practically no time.
INSTANT = {
    "bandwidth": 1e18,
    "local_bandwidth": 1e18,
    "connection": 1e18,
    "delay": 0,
    "local_delay": 0,
}

# These limits are judgements.
RESOLUTION = 0.1  # relative difference of two step times that may be partly sampling error
MAX_TAIL_RATIO = 1.05  # of the recorded 99th percentile to the one that the model keeps
SAMPLED_STEPS = 2000  # of all workers, which puts 20 beyond the 99th percentile
MIN_TAIL_STEPS = 200  # With fewer, that percentile would rest on a single step.
MIN_SAMPLED_ROUNDS = 250  # steps of each worker, which leaves MIN_TAIL_STEPS after the warm-up
# Recording each worker needs the unfolded net, so these limit the time that percentiles take.
MAX_SAMPLE_FIRINGS = 2_000_000
MAX_UNFOLDED_WORKERS = 256
MAX_UNFOLDED_NODES = 100_000


def split_known(
    inputs: Inputs, plan: TrainingPlan, result: Result, changes: Params, simulate: Simulate
) -> Breakdown | None:
    """Split the step that the known inputs give, or return None if that is nearly the whole step."""
    known_plan = apply_known(plan, changes)
    (known,) = simulate([known_plan])
    step_time = plan.workers / get_pace(known) if known else math.inf
    unexplained = result["step_time"] - step_time
    if known is None or unexplained <= TOLERANCE * result["step_time"]:
        return None
    measures = {"step_time": Estimate(value=step_time)}
    if load := summarise_result(inputs, plan, known).load:
        measures["link_load"] = Estimate(value=load)
    known = replace(known, measures={**known.measures, **measures})
    instant = plan.workers / list_paces(simulate([_make_instant(known_plan)]))[0]
    known_inputs = inputs.with_params(known_plan.overrides)
    parts, bottleneck = _split_step(known_inputs, known_plan, known, instant, simulate)
    # Computation may hide another cause, whereas a longer wait that is known cannot.
    waits = [seconds for name, seconds in parts.items() if name != "compute"]
    if bottleneck == "compute" or max(waits) < unexplained:
        bottleneck = UNKNOWN
    return Breakdown(
        mechanism=plan.mechanism.name,
        workers=plan.workers,
        median=math.nan,
        p99=math.nan,
        parts=parts | {"unexplained": unexplained},
        bottleneck=bottleneck,
    )


def break_down(
    inputs: Inputs, cases: Results, simulate: Simulate, context: Context, percentiles: bool
) -> tuple[Breakdown, ...]:
    """Split the step of each plan by comparison with an instant network and data loader."""
    instant = [_make_instant(plan) for plan in cases]
    samples = _sample_plans(inputs, cases, context, percentiles)
    breakdowns = []
    for plan, rate, times in zip(cases, list_paces(simulate(instant)), samples, strict=True):
        parts, bottleneck = _split_step(inputs, plan, cases[plan], plan.workers / rate, simulate)
        lost = parts.get("scaling loss", 0.0)  # The net's steps lack it.
        breakdowns.append(
            Breakdown(
                mechanism=plan.mechanism.name,
                workers=plan.workers,
                median=lost + float(np.median(times)) if len(times) else math.nan,
                p99=lost + float(np.quantile(times, 0.99))
                if len(times) >= MIN_TAIL_STEPS
                else math.nan,
                parts=parts,
                bottleneck=bottleneck,
            )
        )
    return tuple(breakdowns)


def _make_instant(plan: TrainingPlan) -> TrainingPlan:
    """Return a plan in which workers only compute and wait for each other."""
    changes: dict[str, Setting] = {**INSTANT, "loading": 0, "scaling_loss": 0}
    if "tcp_window" in plan.mechanism.parameters:
        changes["sharing"] = "ideal"  # An instant link has no queue to simulate.
    # A server's workers interact within a step only through transfers, so layers no longer matter.
    return replace(plan.with_params(changes), coarse=Trait.SERVER in plan.mechanism.traits)


def _sample_plans(
    inputs: Inputs, cases: Results, context: Context, percentiles: bool
) -> Iterable[Floats]:
    """Return simulated step times for each plan, or none where percentiles are left out."""
    if percentiles and inputs.job and _has_shared_variation(inputs.job):
        percentiles = False
    configurations = [
        plan.configure(inputs) if percentiles and plan.workers <= MAX_UNFOLDED_WORKERS else None
        for plan in cases
    ]
    pool = context.executor
    apply = pool.map if isinstance(pool, LocalPool) and pool.is_ready else map
    deadline = time.time() + budget.remaining()
    sample = partial(_sample_until, seed=context.seed or 0, deadline=deadline)
    means = [x["step_time"] - _find_lost_time(inputs, plan, x) for plan, x in cases.items()]
    return apply(sample, configurations, means)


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
    values = {**parameter_values(result), **means}
    has_several_servers = Trait.SERVER in plan.mechanism.traits and values.get("shards", 1) > 1
    if has_several_servers and "update" in values:
        # The servers update their parts at the same time, so the largest part decides.
        sizes = parse_numbers(plan.configure(inputs).params.get("shard_size"), "shard_size")
        values["update"] *= max(sizes) / sum(sizes) if sizes else 1 / values["shards"]
    local = min(local_time(values), step_time)

    def time_step(changes: dict[str, Setting]) -> float:
        results = simulate([plan.with_params(changes | {"loading": 0, "scaling_loss": 0})])
        return float(plan.workers / list_paces(results)[0])

    def time_network(compute: float) -> float:
        """Return the step time with hardly any computation, which is that of the transfers."""
        work: dict[str, Setting] = {"compute": compute, "update": 0}
        if means:  # The model's own distributions do not follow these parameters.
            work |= {"step": f"det({compute:.12g} s)", "apply": "det(0 s)"}
        return time_step(work)

    parts = _split_local_time(inputs.job, local, values.get("compute", 0.0))
    wrapped = local + values.get("wrapping", 0) * values.get("accumulation", 1)
    if (added := min(max(wrapped, values.get("launching", 0)), step_time) - local) > 0:
        is_sharded = Trait.SHARDED_PARAMETERS in plan.mechanism.traits
        parts[f"work of {'FSDP' if is_sharded else 'DDP'}"] = added
        local += added
    if lost := min(_find_lost_time(inputs, plan, result), step_time - local):
        parts["scaling loss"] = lost
        step_time -= lost
    if values.get("loading"):
        parts["data loader"] = max(0.0, step_time - time_step({}))
        step_time -= parts["data loader"]
    network = step_time - min(step_time, max(local, instant))
    # The difference of two simulations cannot resolve a transfer that is shorter than their error,
    # but the network adds at most the time that it takes alone.
    difference = abs(step_time - instant)
    if 0 < difference < step_time * RESOLUTION:
        alone = time_network(local * 1e-9)
        if alone < difference:
            network = min(alone, step_time - local)
    parts |= {"waiting": max(0.0, step_time - network - local), "network": network}

    # While steps wait for their data, nothing else can make them faster.
    if parts.get("data loader", 0) > MIN_GAIN * step_time:
        return parts, "data loader"
    # Once transfers outlast the computation that hides them, all of their time counts. The sign of
    # that is an exposed part of over a tenth of the step, which is a judgement.
    demands = dict(parts)
    if network > step_time / 10:
        load = result.measures.get("link_load")
        transfer_time = step_time * load.value if load else time_network(local / 100)
        demands["network"] = max(network, transfer_time)
    if INSTANT.keys().isdisjoint(values):  # What the workers of such a model wait for is unknown.
        return parts, max(parts, key=parts.__getitem__)
    largest = max(demands, key=demands.__getitem__)
    return parts, _name_bottleneck(largest, plan, values, step_time - network)


def _split_local_time(job: Profile | None, local: float, compute: float) -> dict[str, float]:
    """Divide a worker's local seconds between its device and its host, in the traced proportion."""
    if job:
        waits = list_loader_waits(job, job.steps).sum()  # The net models the loader separately.
        idle = (sum(s.idle for s in job.steps) - waits) / (sum(s.local for s in job.steps) - waits)
        recorded = job.average(lambda step: step.local - step.update) / job.passes
        if list_launches(job) and compute > recorded:  # Longer kernels fill the gaps first.
            idle = (idle * recorded - (compute - recorded)) / compute
        if idle > 1e-6:  # more than rounding
            return {"compute": local * (1 - idle), "host and input": local * idle}
    return {"compute": local}


def _name_bottleneck(
    part: str, plan: TrainingPlan, values: Values, time_without_network: float
) -> str:
    """Return the cause behind a part of the step."""
    traits = plan.mechanism.traits
    if part == "network" and Trait.SERVER in traits:
        return "server link"
    if part != "waiting":
        return part
    # Without a barrier, a server applies one update for each worker. It is taken for the cause if
    # that keeps it busy for most of the time.
    if (
        plan.mechanism.updates_on_arrival
        and plan.workers * values["update"] > time_without_network / 2
    ):
        return "server update"
    return "pipeline bubble" if Trait.PIPELINE in traits else "stragglers"


def _has_shared_variation(job: Profile) -> bool:
    """Return whether the slowest recorded steps are common to all workers, as checkpoints are.

    The model spreads their time over all steps, so its 99th percentile would be too low.
    """
    runs = [np.array([step.local for step in run]) for run in job.runs]
    recorded = np.hstack([run / run.mean() for run in runs])
    independent = list_own_times(job)
    modelled = independent / independent.mean()
    return bool(np.quantile(recorded, 0.99) > MAX_TAIL_RATIO * np.quantile(modelled, 0.99))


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
    horizon = mean * max(SAMPLED_STEPS / max(1, len(groups)), MIN_SAMPLED_ROUNDS)
    fired, _, ends = record_activities(model, horizon, seed, MAX_SAMPLE_FIRINGS)
    tokens = name_initial_tokens(model.net)
    samples = [np.zeros(0)]
    for index in groups:
        # If n workers are tokens that share a transition, every n-th firing ends a round.
        size = max(1, tokens[model.net.transitions[index].arcs[0].place])
        times = np.diff(ends[fired == index][size - 1 :: size])
        samples.append(times[len(times) // 10 :])  # The first tenth is a warm-up.
    pooled = np.concatenate(samples)
    # A user's model may count steps in a way that these intervals do not represent.
    return pooled if len(pooled) and abs(pooled.mean() / mean - 1) < RESOLUTION else np.zeros(0)
