"""The inputs of a prediction, and where each comes from."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

import numpy as np

from spn.core.expr.dimensions import BANDWIDTH, TIME
from spn.core.formatting import count
from spn.core.model import Parameter
from spn.io.loading import list_own_declarations
from spn.sgd.hardware.cluster import parse_quantity
from spn.sgd.hardware.network import Origin
from spn.sgd.job.profile import Profile
from spn.sgd.job.variation import list_loader_waits
from spn.sgd.job.workload import find_contention, other_communication
from spn.sgd.model.configuration import NEGLIGIBLE, Configuration, is_traced_bucket
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.terms import FAILURE_TERMS, solve_failures
from spn.sgd.prediction.result import Assumption, format_quantity, format_time

ONE_LAYER = "the step is one layer; set -p layers=N to overlap it"
_LISTED = (
    "compute", "update", "size", "bandwidth", "delay", "bucket", "bound", "period", "prefetch",
    "microbatches", "activation", "algorithm", "sharing", "order", "overlap", "backups", "needed",
    "neighbours", "chunks", "deferred", "lifetime", "saving", "downtime", "restoring", "interval",
)  # fmt: skip
# These are listed unless they have the value at which they have no effect.
_NEUTRAL = {
    "accumulation": 1, "compression": 1, "slowest": 1, "per_node": 1,
    "unfairness": 0, "interference": 0, "slow_every": 0, "loading": 0,
}  # fmt: skip


def list_assumptions(
    inputs: Inputs,
    configurations: Sequence[Configuration],
    parameters: Mapping[str, Parameter],
    fitted: Mapping[str, str],
) -> Iterator[Assumption]:
    """Yield the inputs of the models with their origins. ``fitted`` maps names to remarks."""
    job = inputs.job
    origins = _find_origins(inputs, configurations)
    if job and job.frozen and "weights" not in inputs.params:
        is_recorded = "frozen_bytes" in job.recording.sizes
        origins["weights"] = "measured" if is_recorded else "estimated", "with frozen parameters"
    for name in origins.keys() & {"size", "per_node"} if inputs.tensor > 1 else ():
        origins[name] = origins[name][0], "for one device of each tensor-parallel group"
    origins |= {name: ("fitted", note) for name, note in fitted.items()}
    noted = [name for name, (_, note) in origins.items() if note]
    listed = {}
    for name in dict.fromkeys([*_LISTED, *_list_unusual(parameters), *noted, *inputs.params]):
        if name in parameters:
            p = parameters[name]
            text = p.word or format_quantity(float(p.value), p.dimension)
            origin, note = origins.get(name, ("assumed", ""))
            listed[name] = Assumption(name, p.word or float(p.value), text, origin, note)
        elif name in inputs.params:
            text = str(inputs.params[name])
            listed[name] = Assumption(name, text, text, "given")
    if _is_one_layer(job, configurations, parameters):
        _remove_overlap(listed)
    if job:
        # A log of several workers is fitted as a run of the first mechanism.
        is_fitted_log = job.logged_workers > 1 and "compute" in fitted
        yield _describe_mechanism(
            job, configurations[0].mechanism if is_fitted_log else job.mechanism
        )
        _restore_traced_values(job, configurations, listed)
        if is_traced_bucket(job, inputs.params):
            given = inputs.params["bucket"]
            bucket = parse_quantity(given, "bucket", "bytes")
            listed["bucket"] = Assumption("bucket", bucket, str(given), "given", "as traced")
    if inputs.tensor > 1:
        _restore_node_values(inputs, listed)
    listed |= {entry.name: entry for entry in _list_terms(inputs, configurations[0].workers)}
    yield from listed.values()
    if job:
        yield from _structural_assumptions(inputs, job, configurations)
    for name, value, text, note in inputs.recording.list_facts():
        is_given = name == "unprofiled step" and not inputs.recording.source
        yield Assumption(name, value, text, "given" if is_given else "measured", note)


def _restore_node_values(inputs: Inputs, listed: dict[str, Assumption]) -> None:
    """Describe a whole node, of which the model holds one device of each tensor-parallel group."""
    if entry := listed.get("per_node"):
        listed["per_node"] = replace(
            entry, value=inputs.per_node, text=str(inputs.per_node), note=""
        )
    if (entry := listed.get("bandwidth")) and entry.origin != "assumed":
        rate = float(entry.value) * min(inputs.tensor, inputs.per_node)
        listed["bandwidth"] = replace(entry, value=rate, text=format_quantity(rate, BANDWIDTH))


def _list_terms(inputs: Inputs, workers: int) -> Iterator[Assumption]:
    terms = inputs.terms
    if "lifetime" in terms and (source := solve_failures(terms, workers).provenance):
        for name in FAILURE_TERMS[:-1]:
            seconds = source.parameters[name]
            yield Assumption(name, seconds, format_quantity(seconds, TIME), "assumed")
    for name, term in inputs.given_terms.items():
        text = term.word or format_quantity(terms[name], term.dimension, 7)
        if name == "batch" and "tokens" in terms and "sequence" not in terms:
            text += " tokens (-p sequence=N makes them samples)"
        yield Assumption(name, term.word or terms[name], text, "given")


def _find_origins(
    inputs: Inputs, configurations: Sequence[Configuration]
) -> dict[str, tuple[Origin, str]]:
    """Return the origin of each parameter that is not simply a default, and a note."""
    job = inputs.job
    origins: dict[str, tuple[Origin, str]] = {}
    if job:
        detected = set(job.settings).union(*(c.values for c in configurations))
        origins |= dict.fromkeys(detected, ("measured", ""))
        origins["compute"] = "measured", "per pass, with host gaps"
        if job.size is None and "bucket" in job.settings:
            origins["bucket"] = "estimated", "from the given size"
        if job.logged_workers and not job.link:
            origins["compute"] = "measured", "the whole step, assumed to contain no communication"
    else:
        origins["update"] = "assumed", "the optimizer; give it unless compute includes it"
        origins["layers"] = (
            "assumed",
            "of equal time and size; communication overlaps them as in DDP",
        )
        if any("step" not in {*c.values, *list_own_declarations(c.file)} for c in configurations):
            origins["spread"] = "assumed", "coefficient of variation of compute"
    if "global_batch" in inputs.terms:
        origins["accumulation"] = "given", "by the global batch"
    origins["sharing"] = "assumed", ""
    origins["backend"] = "assumed", "gloo for a trace without a GPU"
    origins |= _describe_cluster(inputs)
    if inputs.cluster.contention is not None:
        origins["contention"] = "given", inputs.cluster.name
    elif any(c.values.get("contention") for c in configurations):
        origins["contention"] = "assumed", "compute lost per overlap; mean of four GPU traces"
        if job and find_contention(job) is not None:
            origins["contention"] = "measured", "compute lost per overlap"
    for name in inputs.params:
        origins[name] = "given", "taken as the payload rate" if name == "bandwidth" else ""
    return origins


def _describe_cluster(inputs: Inputs) -> dict[str, tuple[Origin, str]]:
    cluster = inputs.cluster
    origins: dict[str, tuple[Origin, str]] = {}
    if cluster.per_node > 1:
        origins["per_node"] = "given" if cluster.name else "measured", ""
    for prefix, level in cluster.levels.items():
        if prefix and inputs.per_node == 1:
            continue
        origins[f"{prefix}bandwidth"] = level.origin, level.source
        if level.latency is not None:
            note = "collectives follow the measured curve" if level.curve else level.source
            origins[f"{prefix}delay"] = level.origin, note
    return origins


def _is_one_layer(
    job: Profile | None,
    configurations: Sequence[Configuration],
    parameters: Mapping[str, Parameter],
) -> bool:
    if (job and job.has_layers) or any(c.mechanism == "gossip" for c in configurations):
        return False  # Gossip overlaps whole steps.
    return "layers" in parameters and parameters["layers"].value == 1


def _remove_overlap(listed: dict[str, Assumption]) -> None:
    """Say that the settings for overlap cannot act on a single layer."""
    for name in sorted(listed.keys() & {"bucket", "overlap", "prefetch"}):
        entry = listed[name]
        if entry.origin not in ("given", "fitted"):
            del listed[name]
            listed.setdefault(
                "overlap", Assumption("overlap", "false", "false", "assumed", ONE_LAYER)
            )
        elif name != "bucket" and entry.value not in (0, "false"):
            listed[name] = replace(entry, note=ONE_LAYER)


def _describe_mechanism(job: Profile, mechanism: str) -> Assumption:
    origin: Origin = "measured" if job.shows_mechanism else "assumed"
    note = f"of the trace, with {count(job.logged_workers or job.layout.devices, 'worker')}"
    return Assumption("mechanism", mechanism, mechanism, origin, note)


def _restore_traced_values(
    job: Profile, configurations: Sequence[Configuration], listed: dict[str, Assumption]
) -> None:
    """Replace the values that a model holds in place of the traced ones."""
    measured = {name for name, entry in listed.items() if entry.origin == "measured"}
    mechanisms = {job.mechanism, *(c.mechanism for c in configurations)}
    if "update" in measured and mechanisms & {"zero1", "zero2", "fsdp", "hsdp"}:
        traced = float(np.mean([step.update + step.server_update for step in job.steps]))
        note = "on a traced worker; sharding divides it"
        listed["update"] = Assumption("update", traced, format_time(traced), "measured", note)
    for values in (c.values for c in configurations if "edges" in c.values):
        order = str(values["order"])
        compute = parse_quantity(values["compute"], "compute", "time")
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
    inputs: Inputs, job: Profile, configurations: Sequence[Configuration]
) -> Iterator[Assumption]:
    if job.layout.devices > max(job.layout.data, job.layout.shard) or job.layout.expert > 1:
        note = "compute includes the tensor-parallel collectives" if inputs.tensor > 1 else ""
        yield Assumption("layout", str(job.layout), str(job.layout), "measured", note)
    if job.schedule and any("collectives" in c.tables for c in configurations):
        n, overhead = len(job.schedule.patterns), job.overheads.sum() / job.schedule.period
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
    other = float(np.mean([other_communication(step, job) for step in job.steps]))
    if other > NEGLIGIBLE * job.step_time and any(
        "collectives" not in c.tables for c in configurations
    ):
        yield Assumption(
            "other collectives",
            other,
            format_time(other),
            "measured",
            "counted in compute; kept constant",
        )
    idle = float(np.mean([step.idle for step in job.steps] - list_loader_waits(job, job.steps)))
    if idle > 5 * NEGLIGIBLE * job.step_time:
        note = "counted in compute; not overlapped with added waiting"
        yield Assumption("host gaps", idle, format_time(idle), "measured", note)
    if job.steps[0].gradient_times.size and not (job.steps[0].gradient_sizes > 0).any():
        yield Assumption(
            "tensor sizes", "equal", "equal", "assumed", "record with record_shapes=True"
        )
    if job.graph and any("edges" in c.values for c in configurations):
        n = job.graph.times.shape[1]
        note = f"in parallel branches; the layers are {', '.join(job.graph.tensors)}"
        yield Assumption("operations", n, str(n), "measured", note)
    tensors = len(job.steps[0].gradient_sizes)
    layers = max(
        (
            len(c.tables["layers"]["parameter_bytes"])
            for c in configurations
            if "layers" in c.tables
        ),
        default=tensors,
    )
    if layers < tensors and "layers" not in inputs.params:
        yield Assumption("layers", layers, str(layers), "assumed", f"merged from {tensors} tensors")
