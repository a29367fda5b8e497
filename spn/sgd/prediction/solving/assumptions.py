"""The inputs of a prediction, and where each comes from.

A user can judge a prediction only by knowing what it rests on. Each input therefore has an
*origin*: measured in a trace or benchmark, estimated from other values, given by the user, fitted
to measured runs, taken from a log, or assumed. Nothing here changes a prediction.

The values are read back from the configured models, so the list shows what was simulated. Some are
then converted to the user's terms. For example, with tensor-parallel groups of 4, the net has 2
workers and 25 Gbit/s for a node that the user described as 8 devices and 100 Gbit/s.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

import numpy as np

from spn.core.expr.dimensions import BANDWIDTH, DATA, NUMBER, TIME
from spn.core.formatting import count, format_count, format_quantity, format_time
from spn.core.model import Parameter
from spn.sgd.hardware.network import Origin
from spn.sgd.job.buckets import DEFAULT_FIRST_BUCKET
from spn.sgd.job.profile import Profile
from spn.sgd.job.variation import list_loader_waits
from spn.sgd.job.workload import average_other_collectives, find_contention
from spn.sgd.mechanism import Mechanism, Trait
from spn.sgd.model.configuration import Configuration
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.means import find_own_means
from spn.sgd.model.memory import find_optimizer_ratio
from spn.sgd.model.scenario import TrainingPlan, list_parameters
from spn.sgd.model.settings import CORRECTIONS
from spn.sgd.model.terms import FAILURE_TERMS, TERMS, solve_failures
from spn.sgd.model.variants import NEGLIGIBLE, choose_graph, is_traced_bucket
from spn.sgd.prediction.calibration.basis import Basis
from spn.sgd.prediction.calibration.posterior import CalibratedInputs
from spn.sgd.prediction.calibration.priors import Prior
from spn.sgd.prediction.input_text import Assumption
from spn.sgd.prediction.solving.sensitivity import describe_range

Origins = dict[str, tuple[Origin, str]]  # by parameter name, with a note
Entries = dict[str, Assumption]  # by name

ONE_LAYER = "the step is one layer; set -p layers=N to overlap it"
# These are listed in this order whenever a model has them.
_LISTED = (
    "compute", "update", "size", "bandwidth", "delay", "bucket", "bound", "period", "prefetch",
    "microbatches", "activation", "algorithm", "sharing", "order", "overlap", "backups", "needed",
    "neighbours", "chunks", "deferred", "lifetime", "saving", "downtime", "restoring", "interval",
)  # fmt: skip
_WRAPPER = {
    "wrapping": "what DDP or FSDP adds to a pass, less any gaps that launching replaces",
    "launching": "the host's time for a step, during which the device can wait for the network",
}
MIN_HOST_GAPS = 5 * NEGLIGIBLE  # share of a step that is worth listing; a judgement
VAGUE_RATIO = 2  # between the ends of a fitted value that is not worth listing; a judgement
_DIMENSIONS = {"time": TIME, "bytes": DATA}
# These are listed unless they have the value at which they have no effect.
_NEUTRAL = {
    "accumulation": 1, "compression": 1, "slowest": 1, "per_node": 1,
    "round_trips": 1, "slow_every": 0, "loading": 0,
}  # fmt: skip


def list_assumptions(
    inputs: Inputs, plans: Sequence[TrainingPlan], calibrated: CalibratedInputs
) -> Iterator[Assumption]:
    """Yield the inputs of the models with their origins and uncertainties.

    An input that differs between the mechanisms has one entry for each of its values.
    """
    job = inputs.job
    priors = {prior.name: prior for prior in calibrated.extremes}
    fitted = {
        name: _describe_fit(prior) for name, prior in priors.items() if name in calibrated.fitted
    }
    if job:
        # A log of several workers is fitted as a run of the first mechanism.
        is_fitted_log = job.logged_workers > 1 and "compute" in fitted
        logged = job.stated.mechanism or job.mechanism
        yield _describe_mechanism(job, plans[0].mechanism.name if is_fitted_log else logged)
    is_sharded = any(Trait.SHARDED_OPTIMIZER in plan.mechanism.traits for plan in plans)
    listed = {plan.mechanism: _list_values(inputs, plan, fitted, is_sharded) for plan in plans}
    for name in dict.fromkeys(name for entries in listed.values() for name in entries):
        for entry in _merge_entries(name, listed):
            yield _add_uncertainty(entry, priors[name], calibrated) if name in priors else entry
    # Corrections such as the scaling loss are applied outside the nets, so no model lists them.
    for name, note in CORRECTIONS.items():
        share = calibrated.values.get(name, getattr(inputs.settings, name) or 0.0)
        entry = Assumption(name, share, format_quantity(share, NUMBER), "given", note)
        if name in priors:
            entry = replace(entry, origin="fitted" if name in fitted else "assumed")
            yield _add_uncertainty(entry, priors[name], calibrated)
        elif name in inputs.params:
            yield entry
    for name, value, text, note in inputs.recording.list_facts():
        is_given = name == "unprofiled step" and not inputs.recording.source
        yield Assumption(name, value, text, "given" if is_given else "measured", note)


def mark_undetermined(basis: Basis, entries: Iterable[Assumption]) -> Iterator[Assumption]:
    """Mark the fitted values that stand for an unknown cause, or that the runs hardly narrow."""
    evidence = basis.evidence
    open_names = (
        set(evidence.list_known(basis.given, basis.calibrated)) if evidence.worst else set()
    )
    if not evidence.shows_compute:
        open_names.add("compute")
    asked = {p.name for p in basis.calibrated.extremes if p.is_unknown and p.name != "compute"}
    for entry in entries:
        is_vague = (
            entry.low is not None
            and entry.high is not None
            and entry.high > VAGUE_RATIO * entry.low
        )
        is_open = entry.name in open_names or (is_vague and entry.name not in asked)
        yield replace(entry, is_determined=False) if entry.origin == "fitted" and is_open else entry


def _add_uncertainty(entry: Assumption, prior: Prior, calibrated: CalibratedInputs) -> Assumption:
    """Add the 90 % interval and, for a fitted link, the share of its nominal rate."""
    text = entry.text
    if prior.name in calibrated.fitted and prior.is_rate and prior.shape == "share":
        share = calibrated.values[prior.name] / prior.stated
        text += f" ({100 * share:.0f} % of {format_quantity(prior.stated, BANDWIDTH)})"
    low, high = calibrated.ranges[prior.name]
    return replace(entry, text=text, low=low, high=high, interval=describe_range(calibrated, prior))


def _describe_fit(prior: Prior) -> str:
    if prior.is_unknown:
        return "from the measured runs alone"
    return f"{format_quantity(prior.stated, prior.parameter.dimension)} before the measured runs"


def _merge_entries(name: str, listed: Mapping[Mechanism, Entries]) -> Iterator[Assumption]:
    """Yield each value of an input once, and name its mechanisms if any other differs."""
    groups: dict[str | None, list[Mechanism]] = {}
    for mechanism, entries in listed.items():
        if name in entries:
            groups.setdefault(entries[name].text, []).append(mechanism)
        elif name in mechanism.parameters:  # It has a neutral value, or does not use it.
            groups.setdefault(None, [])
    for mechanisms in filter(None, groups.values()):
        names = tuple(m.name for m in mechanisms) if len(groups) > 1 else ()
        yield replace(listed[mechanisms[0]][name], mechanisms=names)


def _list_values(
    inputs: Inputs, plan: TrainingPlan, fitted: Mapping[str, str], is_sharded: bool
) -> Entries:
    """Return the inputs of one plan. `is_sharded` says whether any plan shards its optimizer."""
    job = inputs.job
    mechanism = plan.mechanism
    configuration = plan.configure(inputs, editable=bool(inputs.graph))
    parameters = list_parameters(inputs, plan)
    means = find_own_means(inputs, mechanism, plan.workers)
    parameters |= {name: replace(parameters[name], value=mean) for name, mean in means.items()}
    inputs = inputs.with_defaults(mechanism.presets).with_params(means)
    origins = _find_origins(inputs, configuration)
    origins |= {name: ("fitted", note) for name, note in fitted.items()}
    listed = _describe_parameters(inputs, mechanism, parameters, origins)
    if _has_default_buffer(plan, listed):
        note = "holds all that TCP has in flight"
        listed["switch_buffer"] = Assumption("switch_buffer", "deep", "deep", "assumed", note)
    if _is_one_layer(job, mechanism, parameters):
        _remove_overlap(listed, "logged" if job and job.stated.lacks_overlap else "assumed")
    if job:
        _restore_traced_values(job, configuration, listed, is_sharded)
        if "bucket" in listed and is_traced_bucket(job, inputs.settings):
            bucket = inputs.settings.bucket or 0.0
            text = format_quantity(bucket, DATA)
            listed["bucket"] = Assumption("bucket", bucket, text, "given", "as traced")
    if inputs.tensor > 1:
        _restore_node_values(inputs, listed)
    listed |= {entry.name: entry for entry in list_terms(inputs, plan.workers)}
    if "compute" in fitted:  # The assumed share of the peak rate was only its starting point.
        listed.pop("mfu", None)
    for name in listed.keys() & inputs.logged - fitted.keys():
        listed[name] = replace(listed[name], origin="logged")
    if job:
        listed |= {a.name: a for a in _structural_assumptions(inputs, job, configuration)}
    return listed


def _describe_parameters(
    inputs: Inputs,
    mechanism: Mechanism,
    parameters: Mapping[str, Parameter],
    origins: Origins,
) -> Entries:
    """Return entries for the main parameters, and for any that is in use, has a note or is given."""
    noted = [name for name, (_, note) in origins.items() if note]
    listed = {}
    for name in dict.fromkeys([*_LISTED, *_list_unusual(parameters), *noted, *inputs.params]):
        if name in parameters:
            parameter = parameters[name]
            number = float(parameter.value)
            text = parameter.word or format_quantity(number, parameter.dimension)
            origin, note = origins.get(name, ("assumed", ""))
            listed[name] = Assumption(name, parameter.word or number, text, origin, note)
        elif name in inputs.params and name in mechanism.parameters:  # a distribution or a list
            value = inputs.params[name]
            text = str(list(value) if isinstance(value, tuple) else value)
            listed[name] = Assumption(name, text, text, "given")
    return listed


def _has_default_buffer(plan: TrainingPlan, listed: Entries) -> bool:
    """Return whether the result depends on the buffer of a switch, whose size nobody stated."""
    uses_tcp = "sharing" in listed and listed["sharing"].value == "tcp"
    is_stated = "switch_buffer" in {*listed, *plan.mechanism.own_declarations}
    return plan.is_contended and uses_tcp and not is_stated


def _restore_node_values(inputs: Inputs, listed: Entries) -> None:
    """Describe a whole node, of which the model holds one device of each tensor-parallel group."""
    if entry := listed.get("per_node"):
        listed["per_node"] = replace(
            entry, value=inputs.per_node, text=str(inputs.per_node), note=""
        )
    network = inputs.cluster.network
    is_divided = inputs.settings.bandwidth or (network and network.is_capacity)
    if (entry := listed.get("bandwidth")) and is_divided:
        rate = float(entry.value) * inputs.groups_per_link
        listed["bandwidth"] = replace(entry, value=rate, text=format_quantity(rate, BANDWIDTH))


def list_terms(inputs: Inputs, workers: int) -> Iterator[Assumption]:
    """Yield the given terms, and the defaults that matter with them. A later entry prevails."""
    terms = inputs.terms
    if terms.lifetime is not None and (source := solve_failures(terms, workers).provenance):
        for name in FAILURE_TERMS[:-1]:  # The checkpoint interval is reported as a result.
            seconds = source.parameters[name]
            yield Assumption(name, seconds, format_quantity(seconds, TIME), "assumed")
    if inputs.has_half_precision and find_optimizer_ratio(inputs, 1.0) is None:
        yield Assumption("master_weights", "true", "true", "assumed", "32-bit weights and moments")
    if terms.estimates_activations:
        if terms.recompute is None:
            yield Assumption("recompute", "false", "false", "assumed", "activation checkpointing")
        yield Assumption("flash_attention", "true", "true", "assumed", "keeps no attention scores")
        yield Assumption("fused_loss", "false", "false", "assumed", "the loss holds all logits")
    if terms.peak_memory and not inputs.job:
        yield Assumption("peak_workers", 1, "1", "assumed", "of the run with peak_memory")
    for name, value in inputs.given_terms.to_dict().items():
        if isinstance(value, str | bool):
            yield Assumption(name, str(value).lower(), str(value).lower(), "given")
            continue
        kind = TERMS[name].split()[0]
        text = format_quantity(value, _DIMENSIONS.get(kind, NUMBER), 7)
        if name == "batch" and terms.counts_tokens:
            text += " tokens (-p sequence=N makes them samples)"
        if name in ("mfu", "peak_flops"):
            text = f"{value:.3g}"
        yield Assumption(name, value, text, "assumed" if name in inputs.derived else "given")
    shape = terms.shape
    if shape and shape.is_understood:
        # With adapters, the given `parameters` are only the trained ones.
        name = "parameters" if terms.parameters in (None, shape.parameters) else "all parameters"
        text = f"{format_count(shape.parameters)} in {shape.layers} layers"
        if not (shape.logits or shape.patches):
            text += " without a language-model head"
        yield Assumption(name, shape.parameters, text, "estimated", shape.path)


def _find_traced_origins(job: Profile, configuration: Configuration) -> Origins:
    """Return the origins and notes of the parameters that come from a recording."""
    detected = {*job.settings, *configuration.values}
    origins: Origins = dict.fromkeys(detected, ("measured", ""))
    origins["compute"] = "measured", "per pass, with host gaps"
    origins |= {name: ("estimated", note) for name, note in _WRAPPER.items() if name in detected}
    if job.size is None and "bucket" in job.settings:
        origins["bucket"] = "estimated", "from the given size"
    if job.logged_workers and not job.link:
        origins["compute"] = "measured", "the whole step, assumed to contain no communication"
    return origins


def _annotate_partitions(inputs: Inputs, configuration: Configuration, origins: Origins) -> None:
    """Note how the model is divided: among servers, into frozen parts, or by tensor parallelism."""
    job = inputs.job
    if job and job.servers and "shard_size" in configuration.values and not inputs.settings.shards:
        parts = (f"{name} {format_quantity(size, DATA)}" for name, size in job.servers.items())
        origins["shards"] = "measured", f"traced servers: {', '.join(parts)}"
    if job and job.frozen and "weights" not in inputs.params:
        is_recorded = "frozen_bytes" in job.recording.sizes or job.servers
        origins["weights"] = "measured" if is_recorded else "estimated", "with frozen parameters"
    if inputs.tensor > 1:
        for name in origins.keys() & {"size", "per_node"}:
            origins[name] = origins[name][0], "for one device of each tensor-parallel group"


def _find_origins(inputs: Inputs, configuration: Configuration) -> Origins:
    """Return the origin of each parameter that is not simply a default, and a note.

    Later entries replace earlier ones, just as the cluster overrides the trace, and the user both.
    """
    job = inputs.job
    if job:
        origins = _find_traced_origins(job, configuration)
    else:
        origins = {
            "update": ("assumed", "the optimizer; give it unless compute includes it"),
            "layers": ("assumed", "of equal time and size; communication overlaps them as in DDP"),
        }
        if shape := inputs.terms.shape:
            note = f"equal blocks in the net, which stand for the model's {shape.layers} layers"
            origins["layers"] = "assumed", note
        if "step" not in {*configuration.values, *configuration.requested.own_declarations}:
            origins["spread"] = "assumed", "coefficient of variation of compute"
    if inputs.terms.global_batch is not None:
        origins["accumulation"] = "given", "by the global batch"
    origins["sharing"] = "assumed", ""
    if inputs.per_node > 1:
        origins["node_sum"] = "assumed", "with false, each worker sends its own gradients"
    origins["backend"] = "assumed", "gloo for a trace without a GPU"
    origins |= _describe_cluster(inputs)
    if inputs.cluster.contention is not None:
        origins["contention"] = "given", inputs.cluster.name
    elif configuration.values.get("contention"):
        origins["contention"] = "assumed", "compute lost per overlap; mean of four GPU traces"
        if job and find_contention(job) is not None:
            origins["contention"] = "measured", "compute lost per overlap"
    for name in inputs.params:
        note = "the estimate takes it as the payload rate" if name == "bandwidth" else ""
        origins[name] = "given", note
    if "compute" in inputs.derived:
        origins["compute"] = "estimated", "from the model's operations, peak_flops and mfu"
    _annotate_partitions(inputs, configuration, origins)
    return origins


def _describe_cluster(inputs: Inputs) -> Origins:
    cluster = inputs.cluster
    origins: Origins = {}
    if cluster.per_node > 1:
        origins["per_node"] = "given" if cluster.name else "measured", ""
    for prefix, level in cluster.levels.items():
        if prefix and inputs.per_node == 1:
            continue  # The links within a node are not used.
        origins[f"{prefix}bandwidth"] = level.origin, level.source
        if level.latency is not None:
            note = "collectives follow the measured curve" if level.curve else level.source
            origins[f"{prefix}delay"] = level.origin, note
    return origins


def _is_one_layer(
    job: Profile | None,
    mechanism: Mechanism,
    parameters: Mapping[str, Parameter],
) -> bool:
    """Return whether a mechanism could overlap transfers layer by layer, but has only one layer."""
    by_layer = {Trait.SERVER, Trait.COLLECTIVES}  # Others, such as gossip, overlap whole steps.
    if (job and job.has_layers) or mechanism.traits.isdisjoint(by_layer):
        return False
    return "layers" in parameters and parameters["layers"].value == 1


def _remove_overlap(listed: Entries, origin: Origin) -> None:
    """Say that the settings for overlap cannot act on a single layer."""
    for name in sorted(listed.keys() & {"bucket", "overlap", "prefetch"}):
        entry = listed[name]
        if entry.origin not in ("given", "fitted"):
            del listed[name]
            listed.setdefault("overlap", Assumption("overlap", "false", "false", origin, ONE_LAYER))
        elif name != "bucket" and entry.value not in (0, "false"):
            listed[name] = replace(entry, note=ONE_LAYER, has_effect=False)


def _describe_mechanism(job: Profile, name: str) -> Assumption:
    origin: Origin = "measured" if job.shows_mechanism else "assumed"
    origin = "logged" if name == job.stated.mechanism else origin
    note = f"of the trace, with {count(job.devices, 'worker')}"
    return Assumption("mechanism", name, name, origin, note)


def _restore_traced_values(
    job: Profile, configuration: Configuration, listed: Entries, is_sharded: bool
) -> None:
    """Replace the values that a model holds in place of the traced ones."""
    measured = {name for name, entry in listed.items() if entry.origin == "measured"}
    if "update" in measured and (is_sharded or Trait.SHARDED_OPTIMIZER in job.traits):
        traced = job.average(lambda step: step.update + step.server_update)
        note = "on a traced worker; sharding divides it"
        listed["update"] = Assumption("update", traced, format_time(traced), "measured", note)
    if configuration.follows_graph:
        graph = configuration.read_parameters()
        order = graph["order"].word
        compute = float(graph["compute"].value)
        listed["order"] = replace(listed["order"], value=order, text=order)
        listed["compute"] = replace(listed["compute"], value=compute, text=format_time(compute))
    if {"compute", "accumulation"} <= listed.keys():
        listed["compute"] = replace(listed["compute"], text=f"{listed['compute'].text} per pass")
    if "size" in measured and job.size is None:
        listed["size"] = Assumption("size", "unknown", "unknown", "assumed", "not recorded")


def _list_unusual(parameters: Mapping[str, Parameter]) -> list[str]:
    """Return the parameters of the optional features that are in use."""
    names = [n for n in _NEUTRAL if n in parameters and parameters[n].value != _NEUTRAL[n]]
    if "per_node" in names:
        names.append("local_bandwidth")
    if "slow_every" in names:
        names += ["slow_for", "slow_factor"]
    return names


def _structural_assumptions(
    inputs: Inputs, job: Profile, configuration: Configuration
) -> Iterator[Assumption]:
    """Yield what the model takes from the trace other than through a listed parameter."""
    has_several_dimensions = job.layout.devices > max(job.layout.data, job.layout.shard)
    if has_several_dimensions or job.layout.expert > 1:
        note = "compute includes the tensor-parallel collectives" if inputs.tensor > 1 else ""
        yield Assumption("layout", str(job.layout), str(job.layout), "measured", note)
    if job.schedule and configuration.follows_schedule:
        n = len(job.schedule.patterns)
        overhead = job.overheads.sum() / job.schedule.period
        yield Assumption(
            "collectives", n, str(n), "measured", f"{job.mechanism} keeps their recorded order"
        )
        yield Assumption(
            "overhead",
            overhead,
            format_time(overhead),
            "measured",
            "of collectives beyond transfer time; kept constant",
        )
    is_chosen = job.logged_passes and "accumulation" in inputs.params.keys() - inputs.logged
    if (job.logged_batch or job.logged_passes) and not (inputs.terms.global_batch or is_chosen):
        # Megatron and DeepSpeed are configured by their global batch, so users may expect it to stay.
        note = "with the workers; give -p global_batch=N to keep it"
        yield Assumption("global_batch", "grows", "grows", "assumed", note)
    accumulates = inputs.get_count("accumulation") > 1 or inputs.terms.global_batch
    if accumulates and job.workers == 1 and Trait.BUCKETS in configuration.requested.traits:
        note = "only the last pass exchanges gradients; a recording of two workers would show it"
        yield Assumption("no_sync()", "true", "true", "assumed", note)
    is_stated = "bucket" in job.settings or "first_bucket" in inputs.params
    if not is_stated and configuration.values.get("first_bucket") == DEFAULT_FIRST_BUCKET:
        text = f"{format_quantity(DEFAULT_FIRST_BUCKET, DATA)} (unless the job sets bucket_cap_mb)"
        note = "give such a size as -p bucket=SIZE, which applies to all buckets"
        yield Assumption("first_bucket", DEFAULT_FIRST_BUCKET, text, "assumed", note)
    other = average_other_collectives(job)
    if other > NEGLIGIBLE * job.step_time and not configuration.follows_schedule:
        yield Assumption(
            "other collectives",
            other,
            format_time(other),
            "measured",
            "counted in compute; kept constant",
        )
    idle = float(np.mean([step.idle for step in job.steps] - list_loader_waits(job, job.steps)))
    if idle > MIN_HOST_GAPS * job.step_time:
        note = "counted in compute"
        yield Assumption("host gaps", idle, format_time(idle), "measured", note)
    yield from _describe_layers(inputs, job, configuration)


def _describe_layers(
    inputs: Inputs, job: Profile, configuration: Configuration
) -> Iterator[Assumption]:
    """Yield how the traced tensors and operations became the layers of the net."""
    if job.steps[0].has_gradients and not (job.steps[0].gradient_sizes > 0).any():
        yield Assumption(
            "tensor sizes", "equal", "equal", "assumed", "record with record_shapes=True"
        )
    if configuration.follows_graph and (graph := choose_graph(inputs)):
        n = graph.times.shape[1]
        note = f"with their dependencies; the layers begin with {', '.join(graph.tensors)}"
        yield Assumption("operations", n, str(n), "measured", note)
    tensors = len(job.steps[0].gradient_sizes)
    layers = configuration.values.get("layers")
    if not isinstance(layers, int) or inputs.settings.layers is not None:
        return
    if configuration.values.get("root_unit") == "true":
        note = "all other parameters form the root unit; -p layers=N ignores the blocks"
        yield Assumption("units", "blocks", "blocks", "assumed", note)
    elif not job.has_layers:
        yield Assumption("layers", layers, str(layers), "assumed", "the recording shows none")
    elif layers < tensors:
        yield Assumption("layers", layers, str(layers), "assumed", f"merged from {tensors} tensors")
    else:
        yield Assumption("layers", layers, str(layers), "assumed" if inputs.coarse else "measured")
