"""The choice of the model that represents a traced job, and of its number of layers.

A mechanism is modelled in one of three forms:

chain of layers
    The mechanism's own file. A worker runs forwards and backwards through its layers, and the
    mechanism decides what is sent when. This is the default, and the only form without a trace or
    with ``--detail coarse``.
recorded schedule
    ``sgd/traced.spn``, which repeats the collectives of the trace in their recorded order. It is
    for jobs that do more than a bucketed all-reduce, as FSDP does when it gathers parameters.
graph of operations
    A mechanism with a parameter server, whose worker is replaced by ``library/graph.spn``. It is
    for TensorFlow's RunMetadata, which shows that one branch of a network can compute while another
    waits for its parameters.

The last two are the *variants* of a mechanism. They are closer to the trace, but have fewer
parameters, so a request that they cannot express gets the chain.

Each layer adds places and transitions, and matters only if a transfer can overlap with the
computation of other layers. Neighbouring layers are therefore merged; see :func:`limit_layers`.
"""

from dataclasses import replace
from functools import lru_cache
from pathlib import Path

import numpy as np

from spn.core.errors import ModelError
from spn.lang.bundled import is_from_library
from spn.lang.syntax import ast
from spn.sgd.job.profile import OperationGraph, Profile, reduces_every_pass, select_typical
from spn.sgd.job.schedule import Schedule
from spn.sgd.mechanism import Mechanism, Trait, read_bundled
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.settings import Settings

# The next six limits are judgements. Larger nets take longer to simulate, and smaller ones
# underestimate the overlap of computation and transfers.
MAX_LAYERS = 32
MAX_PIPELINE_LAYERS = 128  # more, because the stages divide these layers among them
MAX_SERVER_LAYERS = 8
MAX_SERVER_SIZE = 512  # layers times workers, since a server's net has places for each pair
FEW_WORKERS = 8  # A server with at most so many workers always gets MAX_SERVER_LAYERS.
OVERLAP_PER_LAYER = 0.02  # the share of a step that overlap must be able to save, for each layer

DEFAULT_BANDWIDTH = 1.25e9  # bytes/s, as in library/network.spn
NEGLIGIBLE = 0.01  # of a step's time or bytes; a prediction is simulated to the same precision
# A judgement. It is wide enough for "25 MB" to stand for the 25 MiB of PyTorch's DDP.
BUCKET_TOLERANCE = 0.05

_TRACED = "sgd/traced.spn"
# Parameters that change a step itself, so that its recorded schedule no longer applies.
_STEP_PARAMETERS = frozenset({"accumulation", "apply", "layers", "run_length"})
# Parameters that apply to a chain of layers, but not to a graph of operations.
_CHAIN_PARAMETERS = frozenset({"accumulation", "layers", "loading", "slow_every"})
# A trace replaces these declarations in every model.
_ALWAYS_MEASURED = frozenset({"workers", "compute", "spread", "step", "update", "apply", "size"})
# With these names, a mechanism can wait for a single layer of the library's worker.
_LAYER_NAMES = frozenset({"layers", "forward", "backward", "activation", "gradient"})


def choose_model(inputs: Inputs, mechanism: Mechanism, workers: int, editable: bool) -> Mechanism:
    """Return the mechanism itself, or its variant for the recorded schedule or graph."""
    job = inputs.job
    if job is None or inputs.coarse:
        return mechanism
    if needs_schedule(inputs, mechanism):
        return _build_schedule_model(mechanism, job.bundled_mechanism)
    if not job.graph or Trait.SERVER not in mechanism.traits:
        return mechanism
    # The graph's tensors were grouped when it was read, so it cannot shrink for many workers.
    is_small = limit_layers(inputs, job, mechanism, workers, editable) == MAX_SERVER_LAYERS
    needs_chain = inputs.params.keys() & _CHAIN_PARAMETERS
    if needs_chain or not is_small or inputs.settings.overlap is False:
        return mechanism
    return _build_graph_model(mechanism)


def needs_schedule(inputs: Inputs, mechanism: Mechanism) -> bool:
    """Return whether the recorded collectives apply to a request, and differ from the library's."""
    job = inputs.job
    if job is None or job.schedule is None or inputs.coarse:
        return False
    if not mechanism.has_net_of(job.bundled_mechanism):
        return False  # Another mechanism has other collectives.
    if "shards" in job.settings:
        return False  # Hybrid sharding uses two groups of workers, and traced.spn has only one.
    schedule = job.schedule
    has_size = job.size or inputs.settings.size is not None
    if has_size and not schedule.payloads[schedule.is_gradient].any():
        return False  # The recorded collectives would never send the gradients.
    if _changes_schedule(inputs, job, schedule, mechanism):
        return False
    if reduces_every_pass(schedule):
        return True  # This is accumulation without no_sync(). The library reduces once per step.
    in_library = schedule.is_gradient if Trait.LOCAL_STEPS in job.traits else schedule.buckets
    has_other_bytes = schedule.payloads[~in_library].sum() >= NEGLIGIBLE * schedule.payloads.sum()
    # An overhead is the time of a collective that neither bandwidth nor latency explains.
    has_overhead = job.overheads.sum() > NEGLIGIBLE * schedule.period * job.step_time
    return bool(has_other_bytes or has_overhead)


def _changes_schedule(
    inputs: Inputs, job: Profile, schedule: Schedule, mechanism: Mechanism
) -> bool:
    """Return whether the user sets a parameter that a recorded schedule cannot follow."""
    unsupported = (mechanism.parameters - read_bundled(_TRACED).parameters) | _STEP_PARAMETERS
    # New buckets can be formed if all steps show the same tensors, and reduce them once.
    tensor_counts = {len(cycle[0].gradient_sizes) for cycle in schedule.cycles}
    shows_tensors = len(tensor_counts) == 1 and 0 not in tensor_counts
    can_rebucket = schedule.buckets.any() and shows_tensors and not reduces_every_pass(schedule)
    if can_rebucket or is_traced_bucket(job, inputs.settings):
        unsupported -= {"bucket"}
    # A declaration in the mechanism's file counts too, unless the trace replaces it.
    declared = mechanism.list_changes(job.bundled_mechanism)
    declared -= {*_ALWAYS_MEASURED, "layers", *job.settings}
    return not unsupported.isdisjoint({*inputs.params, *declared})


def is_traced_bucket(job: Profile, settings: Settings) -> bool:
    """Return whether a given bucket size would produce the buckets that the trace shows.

    Naming the size that the job already uses must not change the prediction, but a trace does not
    record that size. DDP closes a bucket with the tensor that reaches the limit. A bucket of 30 MB
    whose last tensor has 9 MB therefore results from any limit between 21 and 30 MB.
    """
    schedule = job.schedule
    if settings.bucket is None or "bucket" not in job.settings or schedule is None:
        return False
    traced = job.settings["bucket"]
    tensors = select_typical(job.steps)[0].gradient_sizes.clip(0)
    if tensors.any():
        buckets = schedule.payloads[schedule.is_gradient] / job.settings.get("compression", 1)
        last_tensors = abs(np.cumsum(tensors) - np.cumsum(buckets)[:, None]).argmin(axis=1)
        least = min((1 - BUCKET_TOLERANCE) * traced, (buckets - tensors[last_tensors]).max())
    else:
        least = traced / 2  # Assume that the last tensor fills at most half of a bucket.
    return bool(least < settings.bucket <= (1 + BUCKET_TOLERANCE) * traced)


@lru_cache(maxsize=16)
def _build_schedule_model(mechanism: Mechanism, traced: Mechanism) -> Mechanism:
    """Return traced.spn with the values in which a mechanism differs from the `traced` one.

    For example, a user's copy of the traced mechanism may declare another ``compression``. If such
    a declaration refers to a name that traced.spn lacks, the mechanism itself is returned.
    """
    model = read_bundled(_TRACED)
    names = (mechanism.list_changes(traced) & model.parameters) - _ALWAYS_MEASURED
    names -= {"accumulation"}  # The recorded cycle contains all its passes.
    added = {name: text for name, text in mechanism.own_declarations.items() if name in names}
    if not added:
        return model
    model = replace(model, added_declarations=added)
    return model if _is_valid(model) else mechanism


@lru_cache(maxsize=16)
def _build_graph_model(mechanism: Mechanism) -> Mechanism:
    """Replace the library's worker by a graph of operations, if the mechanism works with that.

    It does not if it defines a worker of its own, or uses one of the graph's names for another
    purpose. The graph is taken from the worker's folder, which may be a copy of the library.
    """
    components = (s for s in mechanism.syntax.statements if isinstance(s, ast.Component))
    worker = next((s for s in components if s.name.text == "Worker"), None)
    graph = read_bundled("library/graph.spn")
    server = read_bundled("library/server.spn")
    clashes = mechanism.parameters & (graph.parameters - server.parameters)
    if worker is None or not is_from_library(worker.span) or clashes:
        return mechanism
    file = Path(worker.span.source.name).absolute().with_name("graph.spn")
    model = replace(mechanism, added_imports=(file,))
    return model if _is_valid(model) else mechanism


def _is_valid(model: Mechanism) -> bool:
    try:
        model.load({})
    except ModelError:
        return False
    return True


def choose_graph(inputs: Inputs) -> OperationGraph | None:
    """Return the recorded graph, with its tensors grouped for the order in which they are pulled."""
    graph = inputs.graph
    if graph and graph.by_use and is_reordered(inputs):
        return graph.by_use
    return graph


def is_reordered(inputs: Inputs) -> bool:
    """Return whether the user changes the order in which parameters are pulled from a server."""
    return "position" in inputs.params or inputs.params.get("order", "listed") != "listed"


def limit_layers(
    inputs: Inputs, job: Profile, mechanism: Mechanism, workers: int, editable: bool
) -> int:
    """Return the most layers that a model should have.

    An `editable` model keeps layers that would matter only after a change of its values.
    """
    traits = mechanism.traits
    if Trait.PIPELINE in traits:
        return MAX_PIPELINE_LAYERS
    if Trait.BUCKETS in traits or (Trait.COLLECTIVES in traits and Trait.LOCAL_STEPS not in traits):
        return MAX_LAYERS
    if Trait.SERVER not in traits and mechanism.mentions.isdisjoint(_LAYER_NAMES):
        return 1  # Nothing waits for a single layer, as in local SGD.
    # Without a barrier, the workers of a server need many simulated steps to settle.
    is_slow = mechanism.updates_on_arrival and workers > FEW_WORKERS
    needs_layers = editable or not inputs.params.keys().isdisjoint({"order", "position", "overlap"})
    if workers * MAX_SERVER_LAYERS <= MAX_SERVER_SIZE and (needs_layers or not is_slow):
        return MAX_SERVER_LAYERS
    # Overlap saves at most the shorter of computation and transfers. With 0.1 s of the one and
    # 1.9 s of the other, that is 5 % of the step, which is worth 2 layers.
    settings = inputs.settings
    rate = settings.bandwidth or inputs.cluster.list_rates().get("bandwidth", DEFAULT_BANDWIDTH)
    rate *= settings.shards or len(job.servers) or 1
    computation = job.steps[0].local
    transfers = 2 * workers * inputs.gradient_bytes / max(rate, 1.0)  # Each pulls and pushes.
    useful = int(min(computation, transfers) / (computation + transfers) / OVERLAP_PER_LAYER)
    return max(1, min(useful, MAX_SERVER_LAYERS, MAX_SERVER_SIZE // workers))
