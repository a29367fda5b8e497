"""Checks that the given and the measured values reach the models as the user intends.

Every parameter of the library has a default, so a model would produce a plausible number even from
a request that lacks the time of a step, or whose values it ignores. A value that is missing, or
that cannot apply at all, is an error. The checks yield a warning for a value that

- only some of the mechanisms have,
- has no effect, as ``spread`` beside a ``step`` that does not mention it,
- a mechanism declares but the trace replaces, or
- differs between mechanisms that are being compared.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

from spn.core.errors import ModelError, suggest
from spn.core.formatting import join_names
from spn.core.grouping import group_pairs
from spn.core.model import Override, describe_overrides, override_warnings
from spn.core.note import Note
from spn.core.provenance import canonical
from spn.lang.overrides import Params
from spn.sgd.caveat import make_caveat
from spn.sgd.errors import make_job_error, make_parameter_error
from spn.sgd.mechanism import Mechanism, Trait, find_mechanism, list_mechanisms, read_bundled
from spn.sgd.model.compute import advise_step_time
from spn.sgd.model.configuration import Configuration, configure
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.scenario import TrainingPlan, list_parameters, read_values
from spn.sgd.model.terms import TERMS
from spn.sgd.model.variants import is_traced_bucket
from spn.sgd.prediction.request.measured import Run
from spn.sgd.prediction.request.read import find_default_mechanism, find_missing_time, list_declared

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


def require_same_device(inputs: Inputs, params: Params) -> None:
    """Ask for the time of a pass if the cluster has another device than the traced job."""
    job = inputs.job
    cluster = inputs.cluster
    if job is None or not cluster.device or params.keys() & {"compute", "step"}:
        return
    is_cpu = job.shows_passes and not job.uses_gpu and job.steps[0].operators
    if not is_cpu and (not job.device_name or cluster.has_device(job.device_name)):
        return
    traced = read_values(
        inputs.with_only({}), TrainingPlan(find_mechanism("all-reduce"), job.devices)
    )
    raise make_job_error(
        f"the job was traced on {job.device_name or 'a CPU'}, so its speed on the {cluster.device} of "
        f"{cluster.name} is unknown",
        help="record it on that device, or give the time of a pass there as -p compute=TIME, or -p "
        f"compute=fit with a --measured run. If both are equally fast, give -p compute={traced['compute']:.4g}s",
    )


def require_step_time(
    inputs: Inputs, mechanisms: Sequence[Mechanism], given_names: Iterable[str]
) -> None:
    """Reject a prediction that would rest on the example time of a library model."""
    if name := find_missing_time(mechanisms, {*given_names, *inputs.params}):
        help = (
            f"give a trace or a log, or the time on one device, as in -p {name}=300ms. For memory "
            "alone, give spn predict a config.json or -p parameters=N, and no length of the run"
        )
        if inputs.terms.shape and name == "compute":
            help = advise_step_time(inputs)
        raise make_job_error("the time of a step is unknown", help=help)


def check_parameters(
    inputs: Inputs, mechanisms: Sequence[Mechanism], params: Params
) -> Iterator[Note]:
    """Reject parameters that cannot apply, and warn about those that apply in part."""
    declared = list_declared(mechanisms)
    job = inputs.job
    for name in params:
        if name not in declared:
            message = f"{name} is not a parameter of {' or '.join(map(str, mechanisms))}"
            help = suggest(_FRAMEWORK_TERMS.get(name, name), sorted({*declared, *TERMS}))
            bundled = map(find_mechanism, list_mechanisms())
            if owners := [m.name for m in bundled if name in m.parameters]:
                help = f"it belongs to other mechanisms, such as {join_names(owners[:3])}"
            raise make_parameter_error(message, help=help)
        if lacking := [m.name for m in mechanisms if name not in list_declared([m])]:
            yield make_caveat(
                f"there is no parameter {name} in {', '.join(lacking)}, so it affects only the "
                "other mechanisms"
            )
        if job and not inputs.coarse and name in ("spread", "step"):
            message = f"{name} has no effect on operations taken from a trace"
            raise make_parameter_error(message, help="add --detail coarse")
        has_nodes = inputs.per_node > 1 or {"per_node", "colocated"} & set(params)
        if name in ("local_bandwidth", "local_delay") and not has_nodes:
            message = f"{name} has no effect with one worker per node"
            raise make_parameter_error(message, help="add -p per_node=N")
    shape = inputs.terms.shape
    if shape and shape.is_quantised and "parameters" in inputs.derived:
        message = (
            "all parameters are assumed to be trained, which quantised weights cannot be: if you "
            "train adapters, give their number as -p parameters=N"
        )
        yield make_caveat(message, "W0802")
    if job:
        yield from map(make_caveat, _check_traced_step(mechanisms))


def _check_traced_step(mechanisms: Sequence[Mechanism]) -> Iterator[str]:
    """Check that a user's mechanisms have parameters that can take the traced times."""
    for mechanism in mechanisms:
        if not {"compute", "step"} & mechanism.parameters:
            message = f"{mechanism} has no parameter compute or step, so it cannot use the trace"
            raise make_parameter_error(message, help='import "library/worker.spn"')
        if "step" not in (names := mechanism.parameters):
            moments = "the mean and the cv" if "spread" in names else "the mean"
            yield (
                f"{mechanism} gets only {moments} of the "
                "traced steps, but the cost of a barrier depends on their distribution: declare "
                "and use `dist step` in it"
            )


def check_size(
    inputs: Inputs, mechanisms: Sequence[Mechanism], counts: Sequence[int]
) -> list[Note]:
    """If the size of the gradients is needed but unknown, allow only a replay, with a warning.

    PyTorch's profiler omits the sizes unless it records shapes. One worker needs none, and nor do
    the stages of a pipeline, which exchange activations.
    """
    job = inputs.job
    if job is None or job.size or all(Trait.PIPELINE in m.traits for m in mechanisms):
        return []
    is_traced = all(map(job.bundled_mechanism.is_equivalent, mechanisms))
    is_changed = not is_traced or (job.workers > 1 and inputs.params)
    if is_changed or set(counts) - {inputs.tensor, job.layout.devices}:
        message = "the trace does not record the size of the gradients"
        help = _SIZE_ADVICE
        if job.stated.parameters:
            message = f"{job.path} states the parameters, but not the precision of their gradients"
            help = "give -p dtype=bf16 if the weights have 16 bits, or -p dtype=fp32, as under autocast"
        elif job.logged_workers:
            message = f"{job.path} does not state the size of the gradients"
            help = "give their bytes, as in -p size=100MB, or -p parameters=7B -p dtype=bf16"
        raise make_job_error(message, help=help)
    return [
        make_caveat(
            f"gradient sizes are unknown, so the job is only replayed: {_SIZE_ADVICE}", "W0802"
        )
    ]


def check_models(
    inputs: Inputs, mechanisms: Sequence[Mechanism], counts: list[int], runs: Sequence[Run]
) -> Iterator[Note]:
    """Warn where the given or measured values do not reach the models as intended."""
    yield from map(make_caveat, _warn_own_nodes(inputs, mechanisms))
    yield from check_effects(inputs, mechanisms, counts, runs)
    yield from map(make_caveat, _warn_unequal(inputs, mechanisms, counts[-1]))


def check_effects(
    inputs: Inputs, mechanisms: Sequence[Mechanism], counts: list[int], runs: Sequence[Run]
) -> Iterator[Note]:
    """Warn about given values without effect, and declared ones that are replaced."""
    yield from _warn_unused(inputs, mechanisms, counts, runs)
    for mechanism in mechanisms:
        if not mechanism.is_standard:
            with suppress(ModelError):  # The table reports an invalid configuration.
                yield from _describe_unused_declarations(configure(inputs, mechanism, counts[-1]))
    yield from map(make_caveat, _warn_replaced(inputs, mechanisms, counts[-1]))


class _Case(NamedTuple):
    """A plan or a measured run, with all values that are given for it."""

    mechanism: Mechanism
    workers: int
    params: Params


def _warn_unused(
    inputs: Inputs, mechanisms: Sequence[Mechanism], counts: list[int], runs: Sequence[Run]
) -> Iterator[Note]:
    """Warn about each given parameter that affects neither a plan nor a measured run."""
    job = inputs.job
    # The search ends at the first effect, which is most likely with the most workers.
    cases = [_Case(m, workers, inputs.params) for workers in reversed(counts) for m in mechanisms]
    for run in runs:
        cases.append(
            _Case(run.plan.mechanism, run.workers, {**run.plan.overrides, **inputs.params})
        )
    names = dict.fromkeys(name for case in cases for name in case.params)
    names.pop("batch", None)  # It also converts steps to samples.
    names.pop("weights", None)  # They also take memory.
    names = {name: None for name in names if name not in inputs.logged}
    if job:
        names.pop("size", None)  # It also scales the recorded collectives.
        if is_traced_bucket(job, inputs.settings):
            names.pop("bucket", None)
        has_own_time = "compute" in names or (job.logged_workers > 1 and not job.link)
        if "accumulation" in names and not (has_own_time or job.shows_passes or job.logged_passes):
            yield make_caveat(
                "the recording does not show its passes, so accumulation multiplies the whole "
                "recorded step: if that step already includes all passes, give its samples as -p "
                "global_batch=N instead"
            )

    # The standard mechanisms share their parameters, so an effect on one of them is enough. A
    # user's mechanism may disable a parameter by mistake, and is checked on its own.
    groups = group_pairs(
        ("the standard mechanisms" if case.mechanism.is_standard else case.mechanism.name, case)
        for case in cases
    )
    overrides = {
        label: [_find_overrides(inputs, group, name) for name in names]
        for label, group in groups.items()
    }
    yield from describe_overrides(overrides)


def _find_overrides(inputs: Inputs, cases: Sequence[_Case], name: str) -> Iterator[Override]:
    """Yield, for each model that is given a parameter, the record of whether it has an effect."""
    for mechanism, workers, params in cases:
        if name not in params or name not in mechanism.parameters:
            continue
        with suppress(ModelError):  # The table reports an invalid configuration.
            configuration = configure(inputs.with_only(params), mechanism, workers)
            for override in configuration.model.read_overrides(configuration.params):
                if override.name != name:
                    continue
                if override.has_effect is False:
                    # The net ignores the value, but others may have been computed from it. For
                    # example, the traced step is rescaled to a given compute.
                    others = {n: value for n, value in params.items() if n != name}
                    without = configure(inputs.with_only(others), mechanism, workers)
                    masked = {name: 0}
                    if canonical(without.params | masked) != canonical(
                        configuration.params | masked
                    ):
                        continue
                yield override


def _describe_unused_declarations(configuration: Configuration) -> list[Note]:
    """Return the warnings about declarations without effect in a model."""
    model = configuration.load()
    replaced = configuration.replaced_names | {"weights"}  # Weights also take memory.
    unused = [w for w in model.warnings if w.code == "W0202"]
    unused = [w for w in unused if w.span and w.span.text not in replaced]
    reported = replaced | {w.span.text for w in unused if w.span}
    unused += override_warnings([o] for o in model.overrides if o.name not in reported)
    return [Note.from_warning(w) for w in unused]


def _warn_replaced(inputs: Inputs, mechanisms: Sequence[Mechanism], workers: int) -> Iterator[str]:
    """Warn about the declarations of a mechanism that measurements take the place of."""
    traced = find_default_mechanism(inputs.job)
    for mechanism in mechanisms:
        # What the traced mechanism declares too, such as the period of local SGD, is only a default
        # that the trace is meant to replace.
        changed = mechanism.list_changes(traced)
        declared = [name for name in mechanism.own_declarations if name in changed]
        if not declared:
            continue
        measured = _list_measured(inputs, mechanism, workers)
        if names := [name for name in declared if name in measured]:
            needs_coarse = not inputs.coarse and not {"spread", "step"}.isdisjoint(names)
            options = "-p and --detail coarse" if needs_coarse else "-p"
            yield (
                f"the recorded values replace {join_names(names)} of {mechanism}: "
                f"to keep a value, give it with {options}"
            )


def _list_measured(inputs: Inputs, mechanism: Mechanism, workers: int) -> set[str]:
    """Return the parameters that the trace or the cluster sets, and not the user."""
    job = inputs.job
    configuration = configure(inputs, mechanism, workers)
    measured = configuration.replaced_names
    if job and configuration.follows_schedule:  # These are implicit in the recorded cycle.
        measured |= {"layers", *job.settings}
    measured -= {mechanism.size_parameter, *inputs.params, *mechanism.presets}
    # Shards that were not traced are set from the declaration itself. And while the nodes are
    # unknown, a declaration such as shards = per_node has no value that could be lost.
    has_traced_shards = job and ("shards" in job.settings or "shard_size" in measured)
    if not has_traced_shards or (inputs.per_node == 1 and "per_node" in mechanism.mentions):
        measured.discard("shards")
    if "step" in inputs.params:
        measured.discard("spread")
    return measured


def _warn_unequal(inputs: Inputs, mechanisms: Sequence[Mechanism], workers: int) -> Iterator[str]:
    """Warn if mechanisms are compared on different workloads or networks."""
    first, *others = mechanisms
    for other in others:
        if names := find_unequal_inputs(inputs, (first, other), workers):
            yield (
                f"{first} and {other} each use their own {join_names(names)}, so they are not "
                "comparable: give common values with -p"
            )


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
    # A value from the trace or from -p is the same in both models.
    names -= (first.replaced_names & second.replaced_names) - presets
    if not names:
        return []
    # Distributions and arrays are compared as they were written.
    values: list[dict[str, object]] = [{**m.own_declarations, **m.presets} for m in pair]
    for declared, configuration in zip(values, (first, second), strict=True):
        with suppress(ModelError):  # The table reports an invalid configuration.
            declared.update({name: p.value for name, p in configuration.read_parameters().items()})
    return sorted(name for name in names if values[0].get(name) != values[1].get(name))


def _warn_own_nodes(inputs: Inputs, mechanisms: Sequence[Mechanism]) -> Iterator[str]:
    """Warn if a model groups its workers into nodes, of which the measurements know nothing."""
    if inputs.settings.per_node is not None or inputs.per_node > 1 or not inputs.cluster.levels:
        return
    for mechanism in mechanisms:
        with suppress(ModelError):  # The table reports an invalid configuration.
            parameters = list_parameters(inputs, TrainingPlan(mechanism, inputs.tensor))
            if "per_node" in parameters and (size := parameters["per_node"].value) > 1:
                yield (
                    f"{mechanism} has {size} workers in a node, but measurements are used for the "
                    f"links within nodes only if you give -p per_node={size}"
                )
