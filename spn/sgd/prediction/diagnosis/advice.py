"""Faults of a job, and changes that would make it faster.

The advice is a what-if analysis, one factor at a time. It concerns the *focus* of a prediction: the
first mechanism with the most workers. `try_changes` simulates three kinds of change:

- the repair of a *fault*, such as a slow rank or a data loader that cannot keep up;
- a *setting* that leaves the training the same, such as the bucket size;
- a change to the *optimisation*, such as compressed gradients, which may affect convergence.

`select_changes` keeps the largest gains that exceed the simulation error. Each trial costs a
simulation, so changes that cannot gain enough are skipped beforehand.
"""

import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import NamedTuple

import numpy as np

from spn.core.expr.dimensions import BANDWIDTH, DATA
from spn.core.formatting import format_quantity, join_names
from spn.core.result import Result
from spn.experiments.paired import significant_difference
from spn.lang.overrides import Setting
from spn.sgd.empirical import COARSE_LAYERS
from spn.sgd.job.workload import has_other_traffic
from spn.sgd.mechanism import Mechanism, Trait, find_mechanism
from spn.sgd.model.configuration import Configuration, configure
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.memory import estimate_memory
from spn.sgd.model.scenario import Results, TrainingPlan, parameter_values
from spn.sgd.model.settings import Values
from spn.sgd.prediction.report.findings import Change, ChangeKind
from spn.sgd.prediction.report.frameworks import find_framework_name
from spn.sgd.prediction.report.result import Prediction
from spn.sgd.prediction.request.checks import find_unequal_inputs

Simulate = Callable[[Sequence[TrainingPlan]], list[Result | None]]  # None if invalid

# These limits are judgements. MIN_GAIN is close to the difference between two runs of one job
# (`empirical.RUN_ERROR`), so a user could hardly confirm a smaller gain.
MIN_GAIN = 0.02
MAX_CHANGES = {"fault": 3, "setting": 3, "optimisation": 2}
SMALL_DEVICE = 16e9  # bytes of memory that advice relies on if the device is unknown
SLOW_RANK = 1.1  # A rank is named if its local time exceeds that of the median rank by this factor.
MAX_SHARDED_WORKERS = 64  # Each worker has connections to every server to simulate.
NOMINAL_BUCKETS = 64  # where to start for a model without buckets, such as overlap.spn
# The drawback, kind and framework setting of doubling a parameter.
_DOUBLED: dict[str, tuple[str, ChangeKind, str]] = {
    "accumulation": ("twice the global batch", "optimisation", "no_sync()"),
    "period": ("staler parameters", "optimisation", "PeriodicModelAverager(period={})"),
    "bound": ("staler gradients", "optimisation", ""),
    "prefetch": ("memory", "setting", "set_modules_to_forward_prefetch"),
    "microbatches": ("smaller kernels", "setting", "n_microbatches={}"),
    "shards": ("more servers", "setting", ""),
}


class Trial(NamedTuple):
    """A change of one parameter or of the mechanism (`subject`), simulated with its baseline."""

    subject: str
    change: Change
    before: Result | None
    after: Result | None


def try_changes(
    inputs: Inputs,
    prediction: Prediction,
    results: Results,
    simulate: Simulate,
    *,
    only_repairs: bool,
    optimisations: bool,
) -> Iterator[Trial]:
    """Simulate repairs and common changes of the prediction's focus, one at a time."""
    job = inputs.job
    focus = prediction.focus
    by_mechanism = {
        plan.mechanism: r for plan, r in results.items() if plan.workers == focus.workers
    }
    result = by_mechanism[focus.requested]
    traits = focus.requested.traits
    if not result.converged or not traits:
        return  # There is no reliable baseline, or the meaning of the parameters is unknown.
    yield from _try_repairs(inputs, focus, result, simulate)
    if only_repairs:
        return
    if focus.workers == 1 or (job and job.size is None and inputs.settings.size is None):
        return  # The other changes concern communication, which is absent or unknown.
    if job and job.lacks_no_sync and focus.follows_schedule:
        # Given the accumulation, the library's net replaces the recorded collectives.
        once = TrainingPlan(
            focus.requested, focus.workers, (("accumulation", inputs.get_count("accumulation")),)
        )
        change = Change("exchange gradients only in the last pass", 0, setting="no_sync()")
        yield Trial("no_sync", change, result, simulate([once])[0])
    parts = next((b.parts for b in prediction.breakdowns if b.mechanism == focus.mechanism), {})
    min_saving = MIN_GAIN * sum(parts.values())
    if parts and parts["network"] + parts["waiting"] < min_saving:
        return  # All changes shorten those two parts.
    values = parameter_values(result)
    # A job that does not fit in memory needs another mechanism, not other settings.
    if estimate_memory(inputs, focus.requested, values).peak <= inputs.capacity:
        if job and "bucket" in job.settings and Trait.BUCKETS in traits:
            # The net of a recorded schedule lacks this parameter.
            values.setdefault("bucket", job.settings["bucket"])
        candidates = list(_list_doublings(inputs, focus, values))
        if not parts or parts["network"] >= min_saving:
            candidates += _list_network_changes(inputs, values)
        if "downlink" in result.measures and result["downlink"] > 1 - MIN_GAIN:
            # Neither slack nor smaller gradients relieve a link that is full of parameters.
            candidates = [c for c in candidates if c[0] not in ("bound", "compression")]
        candidates = [c for c in candidates if optimisations or c[2].kind != "optimisation"]
        yield from _try_parameters(inputs, focus, candidates, result, simulate)
    yield from _try_mechanisms(inputs, focus, by_mechanism, simulate, optimisations)


def _try_repairs(
    inputs: Inputs, focus: Configuration, result: Result, simulate: Simulate
) -> Iterator[Trial]:
    """Try the job without its slow ranks, unbalanced servers, slow loader or slow link."""

    def run(name: str, value: Setting) -> Result | None:
        return simulate([TrainingPlan(focus.requested, focus.workers, ((name, value),))])[0]

    fault = partial(Change, gain=0, kind="fault")
    if inputs.job and "workers" in focus.tables:
        times = {run[0].label: np.mean([s.local for s in run]) for run in inputs.job.runs}
        # Of two ranks, the lower median is the faster one.
        median = np.quantile(list(times.values()), 0.5, method="lower")
        if slow := [f"rank {rank}" for rank, time in times.items() if time > SLOW_RANK * median]:
            factors = np.array(focus.tables["workers"]["slowdown"])
            repaired = factors.clip(max=np.quantile(factors, 0.5, method="lower"))
            text = (
                f"computing takes {max(times.values()) / median - 1:.0%} longer on "
                f"{join_names(slow)} than on the others. With equally fast ranks"
            )
            yield Trial("slowdown", fault(text), result, run("slowdown", tuple(repaired.tolist())))
    sizes = focus.values.get("shard_size")
    if isinstance(sizes, tuple) and max(sizes) > (1 + MIN_GAIN) * np.mean(sizes):
        text = (
            f"one of the {len(sizes)} servers holds {100 * max(sizes) / sum(sizes):.4g} % of the "
            f'parameters. With equal parts (-p "shard_size={[1] * len(sizes)}"), for which large '
            "tensors may have to be partitioned"
        )
        yield Trial("shard_size", fault(text), result, run("shard_size", (1.0,) * len(sizes)))
    if parameter_values(result).get("loading"):
        text = f"steps wait for the data loader. {_describe_loader_repair(inputs, focus)}"
        yield Trial("loading", fault(text), result, run("loading", 0))
    if inputs.slow_link:
        name, measured, nominal = inputs.slow_link
        text = (
            f"a measurement of the link shows {format_quantity(measured, BANDWIDTH)}, "
            f"far below the nominal {format_quantity(nominal, BANDWIDTH)}. "
        )
        if inputs.params.get(name) == nominal:
            text += f"The prediction uses the {name} that you gave; leave it out to use the lower rate. "
        text += "From the lower rate to the nominal one"
        yield Trial("link", fault(text), run(name, measured), run(name, nominal))


def _describe_loader_repair(inputs: Inputs, focus: Configuration) -> str:
    """State the conditions for the gain from a faster data loader."""
    job = inputs.job
    if not (job and job.logged_workers) or "loading" in inputs.params:
        return "With enough num_workers to keep up"
    # A log times the host, and does not divide the rest of a step into passes and transfers.
    network = "" if focus.workers == job.logged_workers else ", the network is as assumed,"
    return (
        "The log cannot show whether the device works during that wait. "
        f"If it is idle{network} and enough num_workers keep up"
    )


def _is_affordable(
    inputs: Inputs, current: Mechanism, before: Result, other: Mechanism, after: Result
) -> bool:
    """Return whether a change is known to fit in memory, or needs no more than the job has."""
    old = estimate_memory(inputs, current, parameter_values(before))
    new = estimate_memory(inputs, other, parameter_values(after))
    needs_no_more = new.peak <= min(old.peak, inputs.capacity)
    capacity = SMALL_DEVICE if math.isinf(inputs.capacity) else inputs.capacity
    return needs_no_more or new.has_room(capacity)


def _try_parameters(
    inputs: Inputs,
    focus: Configuration,
    candidates: Sequence[tuple[str, Setting, Change]],
    result: Result,
    simulate: Simulate,
) -> Iterator[Trial]:
    """Try each candidate, which is a parameter's name, its new value and a description."""
    base = TrainingPlan(focus.requested, focus.workers)
    plans = [base.with_params({name: value}) for name, value, _ in candidates]
    baselines: dict[object, Result | None] = {base.configure(inputs).model: result}
    for (name, _, change), plan, after in zip(candidates, plans, simulate(plans), strict=True):
        if not (after and _is_affordable(inputs, base.mechanism, result, base.mechanism, after)):
            continue
        # Some changes replace the recorded schedule by the library's net, which lacks the recorded
        # overheads. That must not count as a gain, so the baseline needs the same net. Giving
        # `apply` selects that net without changing the mean times.
        if (model := plan.configure(inputs).model) not in baselines:
            (baselines[model],) = simulate([base.with_params({"apply": "det(update)"})])
        if name == "accumulation":  # A step then has twice the samples.
            doubled = {"steps": after.measures["steps"].scaled(2)}
            yield Trial(
                name, change, baselines[model], replace(after, measures=doubled, details={})
            )
        else:
            yield Trial(name, change, baselines[model], after)


def _try_mechanisms(
    inputs: Inputs,
    focus: Configuration,
    predicted: Mapping[Mechanism, Result],
    simulate: Simulate,
    optimisations: bool,
) -> Iterator[Trial]:
    """Try the mechanisms that are already `predicted`, and the common alternatives."""
    if inputs.job and has_other_traffic(inputs.job):
        return  # Other models would gain by omitting that traffic.
    mechanism = focus.requested
    traits = mechanism.traits
    before = predicted[mechanism]
    common = ["all-reduce", "local-sgd"]
    if Trait.SHARDED_PARAMETERS in traits:
        common = ["all-reduce", "zero1"]
        if inputs.tensor < inputs.per_node < focus.workers:
            # Sharding within each node needs several workers per node, and several nodes.
            common.append("hsdp")
    untried = [m for m in map(find_mechanism, common) if not any(map(m.is_equivalent, predicted))]
    for other in [*predicted, *untried]:
        other_traits = other.traits
        # A pipeline's step covers one batch in all, not one per worker.
        if other.is_equivalent(mechanism) or Trait.PIPELINE in traits ^ other_traits:
            continue
        is_optimisation = Trait.SYNCHRONOUS not in traits & other_traits
        if is_optimisation and not optimisations:
            continue
        # A model must not win because it declares a faster link or ignores a part of the job.
        unequal = find_unequal_inputs(inputs, (mechanism, other), focus.workers)
        if unequal or configure(inputs, other, focus.workers).omissions != focus.omissions:
            continue
        after = predicted.get(other) or simulate([TrainingPlan(other, focus.workers)])[0]
        if after and _is_affordable(inputs, mechanism, before, other, after):
            change = Change(f"use {other}", 0, setting=find_framework_name(inputs, other))
            if is_optimisation:
                change = replace(change, kind="optimisation", cost=_name_drawback(other, after))
            elif Trait.SHARDED_OPTIMIZER in traits and not _is_fully_sharded(other, after):
                change = replace(change, cost="memory")
            yield Trial(change.description, change, before, after)


def _is_fully_sharded(mechanism: Mechanism, result: Result) -> bool:
    """Return whether all workers together hold one copy of the model, which needs least memory."""
    values = parameter_values(result)
    has_one_copy = values.get("shards", values["workers"]) == values["workers"]
    frees_parameters = bool(values.get("reshard", True))
    return Trait.SHARDED_PARAMETERS in mechanism.traits and has_one_copy and frees_parameters


def _name_drawback(mechanism: Mechanism, result: Result) -> str:
    if Trait.LOCAL_STEPS in mechanism.traits and (period := parameter_values(result).get("period")):
        return f"averages only every {period:g} steps"
    if mechanism.updates_on_arrival:
        return "stale gradients"
    return "may change convergence"


def select_changes(trials: Iterable[Trial]) -> tuple[tuple[Change, ...], list[str]]:
    """Return the best changes whose gains exceed their errors, and those that did not converge."""
    best: dict[str, Change] = {}
    unconverged = []
    for subject, change, before, after in trials:
        if before is None or after is None:
            continue
        if not (before.converged and after.converged):
            unconverged.append(change.description)
            continue
        gain = significant_difference(before, after, "steps") / before["steps"]
        # Of several bucket sizes, a later one replaces an earlier one only if it is clearly better.
        if subject not in best or gain > best[subject].gain + MIN_GAIN / 2:
            best[subject] = replace(change, gain=gain)
    ranked = sorted(best.values(), key=lambda change: -change.gain)
    changes = []
    for kind, limit in MAX_CHANGES.items():
        changes += [c for c in ranked if c.kind == kind and c.gain > MIN_GAIN][:limit]
    return tuple(changes), unconverged


def _list_network_changes(inputs: Inputs, values: Values) -> Iterator[tuple[str, Setting, Change]]:
    """Yield changes that shorten the transfers, or hide more of them behind computation."""
    if "bandwidth" in values:
        # The net has one tensor-parallel device's share of the link, but users give the whole rate.
        doubled = 2 * values["bandwidth"] * inputs.groups_per_link
        text = f"double the bandwidth to {format_quantity(doubled, BANDWIDTH)}"
        yield "bandwidth", doubled, Change(text, 0)
    # A single pipeline holds each parameter once, and so exchanges no gradients.
    is_single_pipeline = "stages" in values and values["stages"] == values.get("workers")
    if values.get("compression") == 1 and not (is_single_pipeline or inputs.has_half_precision):
        hook = "bf16_compress_hook" if "bucket" in values else ""
        text = "compress gradients to half their size"
        yield "compression", 0.5, Change(text, 0, "rounding error", "optimisation", hook)
    if "bucket" not in values:
        return
    if inputs.job and not inputs.job.has_layers and values.get("layers") == 1:
        text = f"overlap the backward pass (-p layers={COARSE_LAYERS})"
        yield "layers", COARSE_LAYERS, Change(text, 0, "none; the job may do so already")
    for bucket in list_other_buckets(find_bucket_size(values)):
        text = f"use buckets of {format_quantity(bucket, DATA)}"
        yield "bucket", bucket, Change(text, 0, setting=f"bucket_cap_mb={bucket / 2**20:g}")


def find_bucket_size(values: Values) -> float:
    """Return the positive number of bytes from which the search for a better bucket starts."""
    return min(values["bucket"], values["size"]) or values["size"] / NOMINAL_BUCKETS


def list_other_buckets(current: float) -> list[int]:
    """Return the bucket sizes that are worth trying, as powers of two in bytes.

    Smaller buckets start their transfers earlier, and larger ones pay the latency less often. The
    factors are a judgement. For DDP's default of 25 MiB, they give 8, 2 and 128 MiB.
    """
    return [2 ** round(math.log2(current * factor)) for factor in (1 / 4, 1 / 16, 4)]


def _list_doublings(
    inputs: Inputs, focus: Configuration, values: Values
) -> Iterator[tuple[str, Setting, Change]]:
    """Yield twice the value of each parameter of `_DOUBLED` that may help this job."""
    traits = focus.requested.traits
    current = dict(values)
    # FSDP has `shards` too, but only more servers add links.
    if Trait.SERVER not in traits or focus.workers > MAX_SHARDED_WORKERS:
        current.pop("shards", None)
    if "steps_per_cycle" in values:
        # The net of a recorded schedule has the passes merged into its cycle.
        current["accumulation"] = inputs.get_count("accumulation")
    # More passes help if only the last one communicates, as in DDP, and if the batch may grow.
    if Trait.BUCKETS not in traits or inputs.terms.global_batch is not None:
        current.pop("accumulation", None)
    if "microbatches" in values and "stages" in values:
        # Twice the micro-batches halve the bubble, but make the largest net of all trials.
        bubble = (values["stages"] - 1) / (values["microbatches"] + values["stages"] - 1)
        if bubble / 2 < MIN_GAIN:
            del current["microbatches"]
    for name, (cost, kind, setting) in _DOUBLED.items():
        if name in current:
            doubled = max(1, 2 * round(current[name]))
            text = f"raise {name} to {doubled}"
            if name == "shards":
                text = f"use {doubled} parameter servers (shards)"
            if name == "shards" and "shard_size" in focus.values:
                text += ", with equal parts"
            # The settings are PyTorch's, and do not apply to a DeepSpeed job.
            spelled = "" if "zero_stage" in inputs.recording.facts else setting.format(doubled)
            yield name, doubled, Change(text, 0, cost, kind, spelled)
