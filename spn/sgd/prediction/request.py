"""Checks of the mechanisms, workers and parameters that a prediction is asked for."""

from __future__ import annotations

import math
import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

import numpy as np

from spn.core.errors import DataError, ModelError, make_error, suggest
from spn.core.formatting import count, join_names
from spn.core.model import Override, describe_overrides, override_warnings
from spn.core.provenance import canonical
from spn.io.loading import Setting
from spn.lang.file_settings import FileSetting
from spn.sgd.caveat import UNKNOWN_PASSES, Caveat
from spn.sgd.job.profile import Profile
from spn.sgd.job.transformer import Transformer, read_transformer
from spn.sgd.mechanism import (
    Mechanism,
    MechanismSource,
    Trait,
    find_mechanism,
    list_mechanisms,
    read_bundled,
)
from spn.sgd.model.compute import advise_step_time, estimate_compute
from spn.sgd.model.configuration import Configuration, configure
from spn.sgd.model.inputs import Inputs, JobSource, JobSources, list_sources
from spn.sgd.model.scenario import TrainingPlan, list_parameters, read_values
from spn.sgd.model.settings import CORRECTIONS, convert_value, split_values
from spn.sgd.model.terms import LENGTHS, MAX_PASSES, TERMS, Dtype, Terms
from spn.sgd.model.variants import is_traced_bucket
from spn.sgd.prediction.measured import Run
from spn.simulation.options import require

Mechanisms = MechanismSource | Iterable[MechanismSource]
# What Trainer, DeepSpeed, Lightning and Megatron call our terms, where the spelling is no guide.
_FRAMEWORK_TERMS = {
    "per_device_train_batch_size": "batch",
    "train_micro_batch_size_per_gpu": "batch",
    "micro_batch_size": "batch",
    "train_batch_size": "global_batch",
    "gradient_accumulation_steps": "accumulation",
    "accumulate_grad_batches": "accumulation",
    "gradient_checkpointing": "recompute",
    "use_liger_kernel": "fused_loss",
    "num_train_epochs": "epochs",
    "max_length": "sequence",
    "seq_length": "sequence",
}
# Parameters of the workload in which mechanisms can differ without running another job.
_MECHANISM_CHOICES = frozenset({"batch", "compression"})
_SIZE_ADVICE = (
    "give the bytes of all gradients, as in -p size=100MB, or record backward() with "
    "record_shapes=True"
)


def find_missing_time(mechanisms: Sequence[Mechanism], given: set[str]) -> str:
    """Return a parameter for which a model would use the example time of the library, if any."""
    for mechanism in mechanisms:
        names = mechanism.parameters & {"compute", "step", "step_time"}
        declared = mechanism.own_declarations.keys() - {"step_time"}  # an example in checkpoint.spn
        if names and not names & {*given, *declared, *mechanism.presets}:
            return min(names)
    return ""


def complete_inputs(
    inputs: Inputs, mechanisms: Sequence[Mechanism], params: Mapping[str, Setting], measured: object
) -> Inputs:
    """Add the set-up of a given peak of memory and, if nothing was timed, the time of a pass."""
    terms = inputs.given_terms
    if terms.peak_workers:
        require(terms.peak_memory is not None, "peak_memory", "given with peak_workers", "none")
        if not (terms.peak_mechanism or len(mechanisms) == 1):
            message = "the mechanism of the run with peak_memory is unknown"
            help = "give it, as in -p peak_mechanism=fsdp"
            raise make_error(ModelError, "E0212", message, help=help)
        mechanism = find_mechanism(terms.peak_mechanism) if terms.peak_mechanism else mechanisms[0]
        at_peak = inputs.with_terms(batch=terms.peak_batch or terms.batch)
        values = read_values(at_peak, TrainingPlan(mechanism, int(terms.peak_workers)))
        require("weights" in values, "peak_mechanism", "a model of training", mechanism.name)
        inputs = replace(inputs, peak_setup=(mechanism, values))
    is_timed = inputs.job or measured is not None or params.keys() & {"compute", "step"}
    if not is_timed and all(find_missing_time([m], set()) == "compute" for m in mechanisms):
        inputs = estimate_compute(inputs)
    if (terms.mfu or terms.peak_flops) and "compute" not in inputs.derived:
        help = "leave them out, since the job was timed" if is_timed else advise_step_time(inputs)
        raise make_error(ModelError, "E0212", "mfu and peak_flops cannot be used", help=help)
    return inputs


def require_step_time(
    inputs: Inputs, mechanisms: Sequence[Mechanism], given: Iterable[str]
) -> None:
    """Reject a prediction that would rest on the example time of a library model."""
    if name := find_missing_time(mechanisms, {*given, *inputs.params}):
        help = (
            f"give a trace or a log, or the time on one device, as in -p {name}=300ms. For memory "
            "alone, give spn predict a config.json or -p parameters=N, and no length of the run"
        )
        if inputs.terms.shape and name == "compute":
            help = advise_step_time(inputs)
        raise make_error(DataError, "E0840", "the time of a step is unknown", help=help)


def asks_only_memory(inputs: Inputs, mechanisms: Sequence[Mechanism]) -> bool:
    """Return whether a request describes a model and neither the time nor the length of its run."""
    terms = inputs.terms
    has_model = terms.parameters or (inputs.settings.size and terms.memory)
    if inputs.job or not has_model or terms.to_dict().keys() & LENGTHS:
        return False
    mechanisms = mechanisms or [find_default_mechanism(None)]
    has_weights = all("weights" in mechanism.parameters for mechanism in mechanisms)
    return has_weights and bool(find_missing_time(mechanisms, set(inputs.params)))


def separate_shape(sources: JobSources) -> tuple[list[JobSource], Transformer | None]:
    """Return the sources without the configuration of a model, and the shape that it describes."""
    others = []
    shapes = []
    for source in list_sources(sources):
        if isinstance(source, str | os.PathLike) and (shape := read_transformer(Path(source))):
            shapes.append(shape)
        else:
            others.append(source)
    require(len(shapes) < 2, "a model's configuration", "given once", [s.path for s in shapes])
    return others, shapes[0] if shapes else None


def describe_weights(shape: Transformer, terms: Terms, has_size: bool) -> dict[str, Setting]:
    """Return the values that a model's shape implies, given whether its gradients are known."""
    dtype = terms.dtype or shape.dtype
    if dtype not in list(Dtype):
        message = f"{shape.path} does not say in which precision the model is trained"
        raise make_error(DataError, "E0840", message, help="give -p dtype=bf16 or -p dtype=fp32")
    values: dict[str, Setting] = {"dtype": str(dtype)}
    if terms.parameters and terms.parameters < shape.parameters / 2:  # These are adapters.
        values["weights"] = (
            (shape.parameters + terms.parameters) * Dtype(dtype).bytes / (terms.tensor or 1)
        )
    elif not has_size:
        values["parameters"] = shape.parameters
    return values


def read_mechanisms(
    sources: Mechanisms | None, params: Mapping[str, Setting]
) -> tuple[list[Mechanism], dict[str, Setting]]:
    """Return the mechanisms, and the values that all of them have but `params` lacks.

    Models that were all loaded with ``size="1 GB"`` describe a job of that size, which also holds
    for the alternatives that the advice tries.
    """
    if sources is None:
        return [], {}
    items = sources.split(",") if isinstance(sources, str) else split_values(sources)
    if isinstance(sources, Mapping):
        raise TypeError(
            "mechanism must be a name, a path, a Model or a list of them, got a mapping"
        )
    require(len(items) > 0, "mechanism", "at least one name", items)
    named: dict[str, Mechanism] = {}
    for mechanism in map(find_mechanism, items):
        name = mechanism.name
        if name in named and mechanism.is_equivalent(named[name]):
            continue
        if name in named:
            name = f"{name} #{len(named) + 1}"
        presets = {n: convert_value(v) for n, v in mechanism.presets.items() if n not in params}
        is_changed = name != mechanism.name or mechanism.presets
        named[name] = replace(mechanism, name=name, presets=presets) if is_changed else mechanism
    first, *others = mechanisms = list(named.values())
    shared = {n: v for n, v in first.presets.items() if all(m.presets.get(n) == v for m in others)}
    for i, mechanism in enumerate(mechanisms):
        if mechanism.presets:
            own = {n: v for n, v in mechanism.presets.items() if n not in {*shared, "workers"}}
            require("batch" not in own, "batch", "equal in all models", own.get("batch"))
            mechanisms[i] = replace(mechanism, presets=own)
    return mechanisms, shared


def adopt_declared(inputs: Inputs, mechanisms: Sequence[Mechanism]) -> Inputs:
    """Take the batch and the accumulation from the mechanisms, unless they are given or traced.

    These also convert steps to samples, so it is not enough that the nets have them.
    """

    def find_common(name: str) -> float | None:
        values = {m.read_default(name) if m.redeclares(name) else None for m in mechanisms}
        return values.pop() if len(values) == 1 else None

    if inputs.terms.batch is None and (batch := find_common("batch")):
        inputs = inputs.with_terms(batch=batch)
    is_open = inputs.job is None and inputs.terms.global_batch is None
    if is_open and (passes := find_common("accumulation")):
        inputs = inputs.with_defaults({"accumulation": int(passes)})
    return inputs


def find_default_mechanism(job: Profile | None) -> Mechanism:
    """Return the traced mechanism, or all-reduce."""
    return find_mechanism(job.mechanism if job else "all-reduce")


def list_declared(mechanisms: Iterable[Mechanism]) -> set[str]:
    """Return the parameters that any of the mechanisms has, and the corrections to all nets."""
    return {name for m in mechanisms for name in m.parameters}.union(CORRECTIONS)


def check_parameters(
    inputs: Inputs, mechanisms: Sequence[Mechanism], params: Mapping[str, Setting]
) -> Iterator[str]:
    """Reject parameters that cannot apply, and warn about those that apply in part."""
    declared = list_declared(mechanisms)
    job = inputs.job
    for name in params:
        if name not in declared:
            message = f"{name} is not a parameter of {' or '.join(map(str, mechanisms))}"
            help = suggest(_FRAMEWORK_TERMS.get(name, name), sorted({*declared, *TERMS}))
            if owners := [
                m.name for m in map(find_mechanism, list_mechanisms()) if name in m.parameters
            ]:
                help = f"it belongs to other mechanisms, such as {join_names(owners[:3])}"
            raise make_error(ModelError, "E0212", message, help=help)
        if lacking := [m.name for m in mechanisms if name not in list_declared([m])]:
            yield (
                f"there is no parameter {name} in {', '.join(lacking)}, so it affects only the "
                "other mechanisms"
            )
        if job and not inputs.coarse and name in ("spread", "step"):
            message = f"{name} has no effect on operations taken from a trace"
            raise make_error(ModelError, "E0212", message, help="add --detail coarse")
        has_nodes = inputs.per_node > 1 or {"per_node", "colocated"} & set(params)
        if name in ("local_bandwidth", "local_delay") and not has_nodes:
            message = f"{name} has no effect with one worker per node"
            raise make_error(ModelError, "E0212", message, help="add -p per_node=N")
    for mechanism in mechanisms if inputs.job else ():
        if not {"compute", "step"} & mechanism.parameters:
            message = f"{mechanism} has no parameter compute or step, so it cannot use the trace"
            raise make_error(ModelError, "E0212", message, help='import "library/worker.spn"')
        if "step" not in (names := mechanism.parameters):
            moments = "the mean and the cv" if "spread" in names else "the mean"
            yield (
                f"{mechanism} gets only {moments} of the "
                "traced steps, but the cost of a barrier depends on their distribution: declare "
                "and use `dist step` in it"
            )


def resolve_workers(
    inputs: Inputs,
    mechanisms: Sequence[Mechanism],
    workers: int | Iterable[int] | None,
    runs: Sequence[Run],
) -> list[int]:
    """Return the numbers of workers, by default the traced one and powers of two."""
    job = inputs.job
    traced = job.devices if job else 1
    node = inputs.per_node
    replica = _count_replica(inputs, mechanisms)
    if workers is None and (listed := inputs.settings.slowdown):
        workers = len(listed) * inputs.tensor
    if workers is None:
        grows_pipeline = "stages" in list_declared(mechanisms) and replica == inputs.tensor
        most = max(8 * replica if grows_pipeline else 64, 4 * traced)
        powers = {n for i in range(20) if traced // 16 < (n := replica * 2**i) <= most}
        whole = math.lcm(node, replica)
        return sorted({n - n % whole or n for n in (traced, *powers)} | {r.workers for r in runs})
    counts = list(dict.fromkeys(workers)) if isinstance(workers, Iterable) else [workers]
    valid = all(isinstance(n, int | float | np.number) and n > 0 and n % 1 == 0 for n in counts)
    require(valid and bool(counts), "workers", "positive integers", workers)
    broken = [n for n in counts if n % replica]
    uneven = [n for n in counts if n > node and n % node]
    # A range stands for its whole nodes and replicas.
    is_range = len(counts) == max(counts) - min(counts) + 1 > len({*uneven, *broken})
    require(
        is_range or not broken,
        "workers",
        f"multiples of {replica}, the devices that hold one copy of the model",
        broken,
    )
    require(
        is_range or not uneven, "workers beyond one node", f"multiples of per_node ({node})", uneven
    )
    return sorted(map(int, set(counts) - {*uneven, *broken}))


def keep_global_batch(
    inputs: Inputs, mechanisms: Sequence[Mechanism], counts: list[int], is_default: bool
) -> list[int]:
    """Return the numbers of workers that divide the global batch, as all listed ones must."""
    global_batch = inputs.terms.global_batch
    if global_batch is None:
        return counts
    for m in mechanisms:
        can_accumulate = "accumulation" in m.parameters
        require(can_accumulate, "with global_batch, a mechanism", "able to accumulate", m.name)
    passes = partial(inputs.count_passes, global_batch=global_batch)
    uneven = [n for n in counts if any(round(passes(m, n), 9) % 1 for m in mechanisms)]
    is_range = is_default or len(counts) == counts[-1] - counts[0] + 1
    if uneven == counts or (uneven and not is_range):
        message = (
            f"{uneven[0]} workers cannot divide the global batch of {global_batch:,.0f} into whole "
            f"passes of {inputs.batch:g}"
        )
        help = "global_batch must be a multiple of batch times the data-parallel workers"
        raise make_error(ModelError, "E0212", message, help=help)
    too_few = [n for n in counts if n not in uneven and passes(mechanisms[0], n) > MAX_PASSES]
    uneven += too_few
    if too_few and (len(uneven) == len(counts) or not is_range):
        message = (
            f"a global_batch of {global_batch:,.0f} samples needs over {MAX_PASSES:,} passes on "
            f"{count(too_few[0], 'worker')}"
        )
        help = "use more workers or, if it counts tokens, add the unit, as in global_batch=4Mtokens"
        raise make_error(ModelError, "E0212", message, help=help)
    return [n for n in counts if n not in uneven]


def check_batch(inputs: Inputs) -> None:
    """Reject a length in tokens if the recorded batch counts samples of unknown length."""
    if inputs.terms.counts_tokens and inputs.given_terms.batch is None:
        help = "give the tokens in a sample, as in -p sequence=2048"
        raise make_error(ModelError, "E0212", "tokens needs sequence", help=help)


def divide_logged_step(inputs: Inputs, has_layout: bool) -> Inputs:
    """Divide a logged step among the passes of the global batch, which it already contains.

    For a log of several workers, the fit of ``compute`` does that.
    """
    job = inputs.job
    global_batch = inputs.terms.global_batch
    if (
        not (job and job.logged_workers == 1 and global_batch)
        or inputs.settings.compute is not None
    ):
        return inputs
    passes = global_batch / inputs.batch
    if passes > 1 and not (has_layout or job.recording.facts):
        message = (
            f"{job.path} does not show its workers, so the passes that a logged step accumulates "
            "are unknown"
        )
        help = (
            "give the workers of the logged run, as in --layout data=8, or the time of one pass "
            "as -p compute=TIME"
        )
        raise make_error(DataError, "E0840", message, help=help)
    if job.recording.batch:  # Its batch is that of a whole step.
        return inputs
    return inputs.with_params({"compute": job.step_time / passes})


def _count_replica(inputs: Inputs, mechanisms: Sequence[Mechanism]) -> int:
    """Return the number of devices by which the job grows, keeping its traced layout."""
    kept = list_declared(mechanisms) & {"stages", "shards"} - inputs.params.keys()
    settings = inputs.job.settings if inputs.job else {}
    return inputs.tensor * math.prod(int(settings.get(name, 1)) for name in kept)


def check_size(
    inputs: Inputs, mechanisms: Sequence[Mechanism], counts: Sequence[int]
) -> list[Caveat]:
    """If the size of the gradients is needed but unknown, allow only a replay, with a warning."""
    job = inputs.job
    if job is None or job.size or all(Trait.PIPELINE in m.traits for m in mechanisms):
        return []
    is_traced = all(map(find_mechanism(job.mechanism).is_equivalent, mechanisms))
    is_changed = not is_traced or (job.workers > 1 and inputs.params)
    if is_changed or set(counts) - {inputs.tensor, job.layout.devices}:
        message = "the trace does not record the size of the gradients"
        raise make_error(DataError, "E0840", message, help=_SIZE_ADVICE)
    return [
        Caveat(f"gradient sizes are unknown, so the job is only replayed: {_SIZE_ADVICE}", "W0802")
    ]


def check_models(
    inputs: Inputs, mechanisms: Sequence[Mechanism], counts: list[int], runs: Sequence[Run]
) -> Iterator[str]:
    """Warn where the given or measured values do not reach the models as intended."""
    yield from _warn_own_nodes(inputs, mechanisms)
    yield from check_effects(inputs, mechanisms, counts, runs)
    yield from _warn_unequal(inputs, mechanisms, counts[-1])


def check_effects(
    inputs: Inputs, mechanisms: Sequence[Mechanism], counts: list[int], runs: Sequence[Run]
) -> Iterator[str]:
    """Warn about given values without effect, and declared ones that are replaced."""
    yield from _warn_unused(inputs, mechanisms, counts, runs)
    yield from _warn_replaced(inputs, mechanisms, counts[-1])


def _warn_unused(
    inputs: Inputs, mechanisms: Sequence[Mechanism], counts: list[int], runs: Sequence[Run]
) -> Iterator[str]:
    """Warn about each given parameter that has no effect on the predicted models."""
    given = inputs.params
    job = inputs.job
    cases = [(m, n, given) for n in reversed(counts) for m in mechanisms]
    cases += [(r.plan.mechanism, r.workers, {**dict(r.params), **given}) for r in runs]
    names = dict.fromkeys(name for *_, params in cases for name in params)
    names.pop("batch", None)  # It also converts steps to samples.
    names.pop("weights", None)  # They also take memory.
    if job and is_traced_bucket(job, inputs.settings):
        names.pop("bucket", None)
    if job and "accumulation" in names and not job.shows_passes:
        yield f"{UNKNOWN_PASSES.message}: {UNKNOWN_PASSES.help}"

    def family(mechanism: Mechanism) -> str:
        # Standard mechanisms share their parameters, but another one may override some.
        return "the standard mechanisms" if mechanism.is_standard else mechanism.name

    def find_override(
        name: str, mechanism: Mechanism, workers: int, params: Mapping[str, Setting]
    ) -> Iterator[Override]:
        configuration = configure(inputs.with_only(params), mechanism, workers)
        for override in configuration.model.read_overrides(configuration.params):
            if override.name != name:
                continue
            if override.has_effect is False:  # Other values may have been computed from it.
                others = {n: value for n, value in params.items() if n != name}
                without = configure(inputs.with_only(others), mechanism, workers)
                if canonical({**without.params, name: 0}) != canonical(
                    {**configuration.params, name: 0}
                ):
                    continue
            yield override

    def overrides(group: str, name: str) -> Iterator[Override]:
        for m, n, params in (case for case in cases if family(case[0]) == group):
            with suppress(ModelError):  # The table reports an invalid configuration.
                is_given = name in params and not isinstance(params[name], FileSetting)
                # A size also scales the recorded collectives, before any model is built.
                if is_given and name in m.parameters and not (job and name == "size"):
                    yield from find_override(name, m, n, params)

    families = dict.fromkeys(family(m) for m, *_ in cases)
    yield from describe_overrides({m: map(partial(overrides, m), names) for m in families})
    for m in (m for m in mechanisms if not m.is_standard):
        with suppress(ModelError):
            yield from _describe_unused_declarations(configure(inputs, m, counts[-1]))


def _warn_replaced(inputs: Inputs, mechanisms: Sequence[Mechanism], workers: int) -> Iterator[str]:
    """Warn about the declarations of a mechanism that measurements take the place of."""
    # The period of local SGD is there to be read from a trace of local SGD.
    traced = find_default_mechanism(inputs.job)
    for mechanism in mechanisms:
        changed = mechanism.list_changes(traced)
        if own := [name for name in mechanism.own_declarations if name in changed]:
            configuration = configure(inputs, mechanism, workers)
            measured = configuration.replaced_names
            if inputs.job and configuration.follows_schedule:
                measured |= {"layers", *inputs.job.settings}
            measured -= {mechanism.size_parameter, *inputs.params, *mechanism.presets}
            # Shards follow their declaration unless they were traced. That may need known nodes.
            is_traced = inputs.job and ("shards" in inputs.job.settings or "shard_size" in measured)
            if not is_traced or (inputs.per_node == 1 and "per_node" in mechanism.mentions):
                measured.discard("shards")
            if "step" in inputs.params:
                measured.discard("spread")
            if names := [name for name in own if name in measured]:
                needs_coarse = not inputs.coarse and not {"spread", "step"}.isdisjoint(names)
                options = "-p and --detail coarse" if needs_coarse else "-p"
                yield (
                    f"the recorded values replace {join_names(names)} of {mechanism}: "
                    f"to keep a value, give it with {options}"
                )


def _warn_unequal(inputs: Inputs, mechanisms: Sequence[Mechanism], workers: int) -> Iterator[str]:
    """Warn if mechanisms are compared on different workloads or networks."""
    first, *others = mechanisms
    for other in others:
        if names := find_unequal_inputs(inputs, (first, other), workers):
            yield (
                f"{first} and {other} each use their own {join_names(names)}, so they are not "
                "comparable: give common values with -p"
            )


def _warn_own_nodes(inputs: Inputs, mechanisms: Sequence[Mechanism]) -> Iterator[str]:
    """Warn if a model groups its workers into nodes, of which the measurements know nothing."""
    if inputs.settings.per_node is not None or inputs.per_node > 1 or not inputs.cluster.levels:
        return
    for mechanism in mechanisms:
        with suppress(ModelError):  # The table reports an invalid configuration.
            parameters = list_parameters(inputs, [TrainingPlan(mechanism, inputs.tensor)])
            yield from [
                f"{mechanism} has {p.value} workers in a node, but measurements are used for the "
                f"links within nodes only if you give -p per_node={p.value}"
                for p in parameters.values()
                if p.name == "per_node" and p.value > 1
            ]


def _describe_unused_declarations(configuration: Configuration) -> list[str]:
    """Return the warnings about declarations without effect in a model."""
    model = configuration.load()
    replaced = configuration.replaced_names | {"weights"}
    unused = [w for w in model.warnings if w.code == "W0202"]
    unused = [w for w in unused if w.span and w.span.text not in replaced]
    reported = replaced | {w.span.text for w in unused if w.span}
    unused += override_warnings([o] for o in model.overrides if o.name not in reported)
    return [w.headline() for w in unused]


def find_unequal_inputs(
    inputs: Inputs, pair: tuple[Mechanism, Mechanism], workers: int
) -> list[str]:
    """Return the values of the workload and the network that two mechanisms set differently."""
    names = pair[0].list_changes(pair[1]) & pair[0].parameters & pair[1].parameters
    if names:
        library = map(read_bundled, ("library/worker.spn", "library/network.spn"))
        names &= {name for file in library for name in file.parameters} - _MECHANISM_CHOICES
    if not names:
        return []
    first, second = (configure(inputs, mechanism, workers) for mechanism in pair)
    presets = {*pair[0].presets, *pair[1].presets}
    names -= (first.replaced_names & second.replaced_names) - presets
    # Distributions and arrays are compared as they were written.
    values: list[dict[str, object]] = [{**m.own_declarations, **m.presets} for m in pair]
    for own, configuration in zip(values, (first, second), strict=True) if names else ():
        with suppress(ModelError):  # The table reports an invalid configuration.
            own.update({name: p.value for name, p in configuration.read_parameters().items()})
    return sorted(name for name in names if values[0].get(name) != values[1].get(name))
