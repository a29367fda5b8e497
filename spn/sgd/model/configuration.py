"""The parameter values with which a mechanism models a job on some number of workers.

A parameter can get its value from several sources. The first row that has a value wins:

===  =====================================  =========================================
row  source                                 example
===  =====================================  =========================================
1    given by the user, a fit or a search   ``-p bucket=50MB``
2    loaded with the mechanism              ``spn.load("own.spn", bucket="50 MB")``
3    implied by the request                 ``accumulation``, from a global batch
4    the traced workload                    ``step``, ``size``, the table of layers
5    the cluster, as given or measured      ``bandwidth``, ``per_node``
6    declared in the mechanism's own file   ``param bucket : bytes = 50 MB``
7    a realistic default for such a job     ``contention``, ``sharing = tcp``
8    declared in the library                ``compression = 1``
===  =====================================  =========================================

Rows 6 and 8 are the text of the model. :func:`configure` collects the others as overrides, and
drops those for which the model has no parameter. :mod:`spn.sgd.model.variants` chooses the model,
and :mod:`spn.sgd.model.export` writes the result as text.

A *pass* is one forward and backward computation. Its time has the distribution ``step`` and the
mean ``compute``. A training step consists of ``accumulation`` passes and one *update* by the
optimizer, which has the distribution ``apply`` and the mean ``update``. A *worker* of the model is
one device, or one tensor-parallel group of devices.
"""

import math
from collections.abc import Callable, Container, Hashable, Iterator, Sequence
from dataclasses import field, replace
from functools import cached_property, lru_cache, partial
from operator import mul, truediv
from pathlib import Path

import numpy as np

from spn.core.arrays import Floats
from spn.core.distributions.base import Distribution
from spn.core.distributions.families import Deterministic, Scaled
from spn.core.distributions.phases import Phases
from spn.core.errors import ModelError, make_error, require
from spn.core.expr.dimensions import RATE
from spn.core.expr.nodes import Node, exact
from spn.core.files import StrPath
from spn.core.immutable import immutable
from spn.core.measure import Measure
from spn.core.model import Model, Parameter
from spn.core.provenance import canonical
from spn.core.training import STEP_TIME, STEPS, find_size
from spn.experiments.runner import Point
from spn.lang.overrides import Params, Setting
from spn.sgd.empirical import COARSE_LAYERS, CONTENTION, SPREAD
from spn.sgd.errors import make_parameter_error
from spn.sgd.hardware.cluster import CURVE_SIZES
from spn.sgd.job.buckets import DEFAULT_BUCKET, DEFAULT_FIRST_BUCKET, BucketLimits
from spn.sgd.job.profile import OperationGraph, Profile, select_typical
from spn.sgd.job.variation import count_observed_steps, find_batch_time, fit_mixture
from spn.sgd.job.workload import (
    Table,
    Workload,
    build_units,
    build_workload,
    choose_contention,
    follow_graph,
    follow_schedule,
    format_collectives,
)
from spn.sgd.mechanism import Mechanism, Trait, find_mechanism
from spn.sgd.model.export import export_model
from spn.sgd.model.host_update import find_host_share, find_host_slowdown
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.settings import MEANS, Settings
from spn.sgd.model.variants import (
    NEGLIGIBLE,
    choose_graph,
    choose_model,
    is_reordered,
    is_traced_bucket,
    limit_layers,
)
from spn.sgd.model.wrapper import describe_wrapper

Tables = dict[str, Table]  # by the name of the exported file

SIMILAR_WORKERS = 1.25  # ratio of step times within which averaging is accurate to about 1 %
PACE = "pace"  # see find_pace
LINK_LOADS = ("network", "downlink")  # measures of the library that are proportional to steps

# A prediction configures the same job many times.
_build_workload = lru_cache(maxsize=16)(build_workload)
_build_units = lru_cache(maxsize=2)(build_units)
_follow_graph = lru_cache(maxsize=2)(follow_graph)
_follow_schedule = lru_cache(maxsize=2)(follow_schedule)


@immutable(kw_only=True, slots=False, eq=False)
class Configuration:
    """A model file with parameter values, and tables whose columns are array parameters."""

    requested: Mechanism
    model: Mechanism  # the same, or its variant for the recorded collectives or branches
    workers: int  # devices
    tensor: int = 1  # devices for which each worker of the model stands
    values: dict[str, Setting]
    tables: Tables = field(default_factory=dict)
    recorded_steps: int = 0  # behind the distributions; 0 without a trace
    period: int = 1  # recorded steps between two exchanges
    saved_update: float = 0.0  # seconds by which sharding shortens the optimizer
    omissions: tuple[str, ...] = ()  # measured properties for which the model has no parameter
    # Whether a prediction lengthens the net's steps by a loss for each doubling of the workers.
    has_scaling_loss: bool = False

    @property
    def mechanism(self) -> str:
        """The name of the mechanism."""
        return self.requested.name

    @property
    def file(self) -> Path:
        """The model file."""
        return Path(self.model.source.name)

    @property
    def follows_schedule(self) -> bool:
        """Whether the model keeps the recorded collectives in place of the mechanism's own."""
        return "collectives" in self.tables

    @property
    def follows_graph(self) -> bool:
        """Whether a worker is the recorded graph of operations instead of a chain of layers."""
        return "edges" in self.tables

    @property
    def params(self) -> dict[str, Setting]:
        """All overrides for :func:`spn.load`."""
        arrays = {name: cells for table in self.tables.values() for name, cells in table.items()}
        return {**{name: _as_setting(cells) for name, cells in arrays.items()}, **self.values}

    @property
    def replaced_names(self) -> set[str]:
        """The names whose declared values do not apply."""
        names = set(self.params)
        if "step" in names:
            names.add("spread")  # It acts only through the default of step.
        return names

    @cached_property
    def key(self) -> Hashable:
        """A value that is equal for two configurations only if they give the same model."""
        return self.model, self.tensor, canonical(self.params)

    def load(self) -> Model:
        """Build the model."""
        return self.model.load(self.params)

    def read_parameters(self) -> dict[str, Parameter]:
        """Evaluate the model's parameters, which takes much less time than building its net."""
        return self.model.read_parameters(self.params)

    def point(self) -> Point:
        """Return the experiment that computes the throughput."""
        params = self.params
        size = self.model.size_parameter
        workers = params.pop(size)  # The coordinate counts devices instead.
        return Point(
            {"mechanism": self.mechanism, "workers": self.workers},
            partial(self.model.loader, **{size: workers}),
            params,
            transform=partial(keep_throughput, tensor=self.tensor),
            stream={"workers": self.workers},  # A name must not change the result.
        )

    def export(self, path: StrPath) -> list[Path]:
        """Write an editable model with its tables beside it, and return all files written."""
        description = [f"{self.mechanism}, as configured by spn predict."]
        if self.has_scaling_loss:
            description.append("The prediction is slower than this net by its scaling_loss.")
        if self.tensor > 1:
            description.append(f"Each worker is a tensor-parallel group of {self.tensor} devices.")
        return export_model(
            Path(path),
            self.model,
            self.load().parameters,
            self.values,
            self.tables,
            self.recorded_steps,
            description,
        )


def _as_setting(cells: Sequence[float] | Sequence[str]) -> Setting:
    if isinstance(cells[0], str):
        return f"[{', '.join(map(str, cells))}]"
    return tuple(map(float, cells))


def keep_throughput(model: Model, tensor: int = 1) -> Model:
    """Drop the measures that a prediction does not report, and count the steps of all devices."""
    measures = tuple(m for m in model.measures if m.name in ("steps", *LINK_LOADS))
    if not any(m.name == "steps" for m in measures):
        help = (
            "define the steps of all workers per second, as in measure steps = throughput(update)"
        )
        raise make_error(ModelError, "E0201", f"{model.name} has no measure steps", help=help)
    if pace := find_pace(model):
        measures += (pace,)
    if tensor > 1:
        measures = tuple(
            m if m.name in LINK_LOADS else _derive(m, m.name, partial(mul, tensor))
            for m in measures
        )
    return replace(model, measures=measures)


def find_pace(model: Model) -> Measure | None:
    """Return the measure ``workers / step_time``, unless it is just ``steps``.

    The two differ if gradients are discarded, because such steps take time but do not count.
    """
    measures = {m.name: m for m in model.measures}
    size = find_size(model)
    if size is None or not measures.keys() >= {STEPS, STEP_TIME}:
        return None
    if measures[STEP_TIME].compact.body == size.value / measures[STEPS].compact.body:
        return None
    return _derive(measures[STEP_TIME], PACE, partial(truediv, size.value))


def _derive(measure: Measure, name: str, change: Callable[[Node], Node]) -> Measure:
    """Compute a rate from a measure without writing out the replicas of its net."""

    def derive(original: Measure) -> Measure:
        return Measure(name=name, body=change(original.body), dimension=RATE, span=original.span)

    def build(is_explicit: bool) -> Measure:
        return derive(measure.unfold() if is_explicit else measure)

    if measure.folded is None:
        return derive(measure)
    return derive(measure.folded).defer_unfolding(build, "body")


def configure(
    inputs: Inputs, mechanism: Mechanism, workers: int, *, editable: bool = False
) -> Configuration:
    """Choose the model of a mechanism on `workers` devices, and fill in its values.

    Unless the result has to be `editable`, layers that make no difference are merged to save time.
    """
    tensor = inputs.tensor
    require(workers % tensor == 0, "workers", f"a multiple of the tensor degree {tensor}", workers)
    inputs = _resolve_given(inputs, mechanism, workers)
    workers //= tensor
    job = inputs.job
    model = choose_model(inputs, mechanism, workers, editable)
    traced = _describe_job(inputs, job, mechanism, model, workers, editable) if job else _Traced()

    # Later values replace earlier ones. The defaults already leave out what rows 5 and 6 set.
    values = _describe_cluster(inputs) | _choose_defaults(inputs, model) | traced.values
    tables = traced.tables | _tabulate_slowdowns(inputs, model, traced.workload, workers)
    # A curve holds the times of an all-reduce that a benchmark measured for several sizes.
    takes_curves = "curve_points" in model.parameters and Trait.COLLECTIVES in model.traits
    if takes_curves and (curves := inputs.cluster.tabulate_startup(inputs.params)):
        tables["network"] = dict(curves)
        values["curve_points"] = len(CURVE_SIZES)
    if Trait.SERVER in model.traits:
        values.pop("shards", None)  # Here the name means servers, and not the shards of FSDP.
        values |= _describe_servers(inputs)
    omissions = tuple(_list_omissions(inputs, values, traced.workload, model, workers))
    if "spread" in inputs.params:
        values.pop("step", None)  # The traced distribution would ignore the given spread.
    values |= {**inputs.params, **traced.converted}
    if job and inputs.coarse and inputs.settings.layers is None:
        values.pop("position", None)  # It refers to the traced layers.

    accepted = {name: value for name, value in values.items() if name in model.parameters}
    return Configuration(
        requested=mechanism,
        model=model,
        workers=workers * tensor,
        tensor=tensor,
        values={model.size_parameter: workers} | accepted,
        tables=tables,
        recorded_steps=count_observed_steps(job) if job else 0,
        period=max(1, int(traced.period)),
        saved_update=_find_saved_update(inputs, mechanism, workers),
        omissions=omissions,
        has_scaling_loss=bool(inputs.settings.scaling_loss),
    )


def _resolve_given(inputs: Inputs, mechanism: Mechanism, devices: int) -> Inputs:
    """Return inputs whose ``params`` hold rows 1 to 3 of the table, for one worker of the model."""
    inputs = inputs.specialise(mechanism, devices)
    job = inputs.job
    if job and _hides_overlap(job) and _overlaps_by_layer(mechanism):
        inputs = inputs.with_defaults({"layers": COARSE_LAYERS})
    if inputs.settings.layers is not None and not (job and job.has_layers):
        inputs = replace(inputs, coarse=True)  # A log has no layers to merge, so use equal ones.
    if job and is_traced_bucket(job, inputs.settings):
        inputs = inputs.with_params({"bucket": job.settings["bucket"]})
    return inputs.group_devices()


def _hides_overlap(job: Profile) -> bool:
    """Return whether a log or table leaves open if transfers overlap the computation.

    Its job is taken to overlap them as DDP does, like one whose step time the user types. A timer
    of the communication shows transfers that were not hidden. A profiler's trace without gradients
    keeps one layer, which predicts the jobs under "GPU jobs" in docs/validation.md better.
    """
    is_timed = any(timers.communication for timers in job.timers.values())
    return bool(job.source) and not (
        job.has_layers or job.link or is_timed or job.stated.lacks_overlap
    )


def _overlaps_by_layer(mechanism: Mechanism) -> bool:
    """Return whether a mechanism needs several layers to hide any transfer, and states no number."""
    can_overlap = mechanism.traits & {Trait.BUCKETS, Trait.SHARDED_PARAMETERS}
    return bool(can_overlap) and "layers" not in mechanism.own_declarations


def _describe_cluster(inputs: Inputs) -> dict[str, Setting]:
    """Return what is known about the links and the nodes (row 5)."""
    cluster = inputs.cluster
    values: dict[str, Setting] = {**cluster.list_rates()}
    if cluster.name or cluster.per_node > 1:
        values["per_node"] = cluster.per_node
    if cluster.contention is not None:
        values["contention"] = cluster.contention
    return values


def _choose_defaults(inputs: Inputs, model: Mechanism) -> dict[str, Setting]:
    """Return realistic values (row 7) for what neither the cluster nor the mechanism states.

    The library's own defaults describe an ideal system and an example job.
    """
    job = inputs.job
    defaults: dict[str, Setting] = {}
    # Contention is the computation that a device loses to a collective which runs beside it.
    overlaps_collectives = model.traits.isdisjoint({Trait.PIPELINE, Trait.LOCAL_STEPS})
    if inputs.cluster.contention is None and overlaps_collectives:
        if job:
            defaults["contention"] = choose_contention(job)
        elif inputs.settings.spread != 0:  # spread=0 asks for an ideal job, to be checked by hand.
            defaults["contention"] = CONTENTION
    # PyTorch uses gloo on CPUs. With --cluster, the job is predicted for other hardware.
    if job and job.shows_passes and not job.uses_gpu and not inputs.cluster.name:
        defaults["backend"] = "gloo"
    if Trait.SERVER in model.traits:
        defaults["sharing"] = "tcp"  # See docs/theory/server-links.md.
        if Trait.BARRIER in model.traits and inputs.per_node > 1:
            defaults["node_sum"] = True  # The devices of a node push one summed gradient.
    if job is None:
        # The library's example time of an update must not be added to the user's step.
        defaults |= {"update": 0, "apply": "det(update)", "spread": SPREAD}
        if _overlaps_by_layer(model):
            defaults["layers"] = COARSE_LAYERS
        if "microbatches" in model.parameters and inputs.terms.hidden_bytes:
            # A stage of a pipeline sends the hidden state of one micro-batch to the next stage.
            passes = inputs.get_count("accumulation")
            parts = inputs.get_count("microbatches", int(model.read_default("microbatches")))
            defaults["activation"] = inputs.terms.hidden_bytes * passes / parts / inputs.tensor
    return {name: value for name, value in defaults.items() if name not in model.own_declarations}


@immutable()
class _Traced:
    """What a trace contributes to a configuration (row 4)."""

    workload: Workload | None = None
    values: dict[str, Setting] = field(default_factory=dict)
    tables: Tables = field(default_factory=dict)
    period: float = 1.0  # recorded steps between two exchanges
    converted: dict[str, Setting] = field(default_factory=dict)  # given times, per recorded cycle


def _describe_job(
    inputs: Inputs,
    job: Profile,
    mechanism: Mechanism,
    model: Mechanism,
    workers: int,
    editable: bool,
) -> _Traced:
    """Express a traced job in the parameters of `model`, which is `mechanism` or its variant."""
    values: dict[str, Setting] = {}
    if seconds := find_batch_time(job, workers * inputs.tensor, inputs.per_node * inputs.tensor):
        passes = job.passes if "steps_per_cycle" in model.parameters else 1
        values["loading"] = float(f"{seconds * passes:.6g}")
    size = job.size or inputs.gradient_bytes
    values["size"] = size
    if job.frozen:
        values["weights"] = inputs.gradient_bytes + job.frozen
    values |= job.settings

    update_share = _find_update_share(inputs, job, mechanism, workers)
    is_variant = model is not mechanism
    if is_variant and Trait.SERVER not in model.traits:
        traced = _describe_schedule(inputs, job, size, update_share)
        inputs = inputs.with_params(traced.converted)
        values.pop("weights", None)  # The recorded collectives include frozen parameters.
    elif is_variant and (graph := choose_graph(inputs)):
        workload = _follow_graph(job, graph)
        traced = _Traced(workload, {**workload.settings}, _tabulate_graph(graph, inputs.params))
    else:
        traced = _describe_chain(inputs, job, model, size, workers, editable)
    step = _describe_step(inputs, model, traced, update_share)
    if not is_variant and workers > 1:
        step |= describe_wrapper(inputs, job, mechanism, update_share)
    return replace(traced, values=values | traced.values | step)


def _describe_schedule(inputs: Inputs, job: Profile, size: float, update_share: float) -> _Traced:
    """Describe the recorded cycle: the steps after which the pattern of collectives repeats.

    The updates are operations of the cycle, so a given ``update`` stretches those operations.
    """
    settings = inputs.settings
    if settings.update is not None and (recorded := _build_workload(job, 1).updates.mean()):
        update_share = settings.update / float(recorded)
    bucket = None
    if settings.bucket is not None and not is_traced_bucket(job, settings):
        bucket = settings.bucket / inputs.gradient_bytes
    cycle = _follow_schedule(job, size, bucket, update_share)
    durations = _round(cycle.times.mean(axis=0))
    return _Traced(
        cycle,
        values={**cycle.settings, "operations": cycle.times.shape[1]},
        tables={
            "operations": {"duration": durations},
            "collectives": format_collectives(cycle.collectives),
        },
        period=float(cycle.settings["steps_per_cycle"]),
        converted=_rescale_cycle(job, cycle, settings, update_share),
    )


def _rescale_cycle(
    job: Profile, cycle: Workload, settings: Settings, update_share: float
) -> dict[str, Setting]:
    """Convert given times of a pass and an update to that of a whole recorded cycle.

    In traced.spn, ``compute`` is the time of the cycle, including its updates. If a cycle has 2
    steps of 4 passes, a pass that is 10 ms longer than recorded adds 80 ms.
    """
    if settings.compute is None and settings.update is None:
        return {}
    recorded = _build_workload(job, 1)
    change = 0.0
    if settings.compute is not None:
        change += job.passes * (settings.compute - recorded.times.sum(axis=1).mean())
    if settings.update is not None:
        change += settings.update - update_share * float(recorded.updates.mean())
    seconds = cycle.times.sum(axis=1).mean() + change * float(cycle.settings["steps_per_cycle"])
    return {"compute": max(float(seconds), 1e-9), "update": 0.0}


def _tabulate_graph(graph: OperationGraph, given_names: Container[str]) -> Tables:
    """Return the arrays of library/graph.spn, whose indices start at 1."""
    layers: Table = {
        "parameter_bytes": graph.reads.tolist(),
        "gradient_bytes": graph.writes.tolist(),
        "read_by": (graph.reader + 1).tolist(),
        "written_by": (graph.writer + 1).tolist(),
    }
    if graph.position is not None and "position" not in given_names:
        layers["position"] = (graph.position + 1).tolist()
    edge_from, edge_to = (graph.edges.T + 1).tolist()
    return {
        "layers": layers,
        "operations": {"operation_time": _round(graph.times.mean(axis=0))},
        "edges": {"edge_from": edge_from, "edge_to": edge_to},
    }


def _describe_chain(
    inputs: Inputs, job: Profile, model: Mechanism, size: float, workers: int, editable: bool
) -> _Traced:
    """Describe a pass as a chain of layers, in which neighbouring recorded layers are merged."""
    period = _count_steps_per_exchange(inputs, job, model)
    limits = _find_bucket_limits(inputs, job, model)
    requested_layers = None if inputs.coarse else inputs.settings.layers
    max_layers = limit_layers(inputs, job, model, workers, editable)
    if requested_layers is not None:
        max_layers = max(1, requested_layers)
    elif limits and limits.others and not (editable or inputs.coarse):
        # A bucket is sent as a whole, so one layer for each bucket is enough. Besides the full
        # buckets, there is a layer for the small first one and one for the remainder.
        max_layers = min(max_layers, int(1 / limits.others) + 2)
    workload = _describe_units(inputs, job, model, period) or _build_workload(
        job,
        max_layers,
        limits=limits,
        length=period,
        has_barrier=period < 2 and Trait.BARRIER in model.traits,  # after every recorded step
        is_reordered=is_reordered(inputs),
    )
    layers = workload.times.shape[1] // 2  # Each has a forward and a backward operation.
    if requested_layers not in (None, layers):
        message = f"the recorded layers cannot be merged to {requested_layers}"
        help = f"give -p layers={layers}, or add --detail coarse for layers of equal size"
        raise make_parameter_error(message, help=help)

    gradients = workload.writes[layers:]
    tables: Tables = {}
    if inputs.coarse:  # Without a table, the model's layers are equal.
        most = COARSE_LAYERS if Trait.COLLECTIVES in model.traits else 1
        layers = min(most, max(1, int(np.count_nonzero(gradients))))
        gradients = np.ones(layers)
    elif "forward_time" in model.parameters:
        tables["layers"] = _tabulate_layers(workload, layers, size)
    values: dict[str, Setting] = {
        **workload.settings,
        # One draw from the workload stands for all passes between two exchanges.
        "run_length": max(1, period * job.passes),
        "layers": layers,
    }
    if limits and limits.first != limits.others:
        values["first_bucket"] = round(limits.first * inputs.gradient_bytes)
    if limits and not (inputs.coarse and inputs.settings.layers is not None):
        values |= _describe_buckets(job, gradients, limits)
    return _Traced(workload, values, tables, period)


def _describe_units(
    inputs: Inputs, job: Profile, model: Mechanism, period: float
) -> Workload | None:
    """Return the layers of a sharded model, if the recorder has listed its blocks."""
    is_free = inputs.settings.layers is None and not inputs.coarse
    if not (is_free and "root_unit" in model.parameters and job.layout.pipeline == 1):
        return None
    return _build_units(job, period)


def _tabulate_layers(workload: Workload, layers: int, size: float) -> Table:
    """Return the mean seconds and the bytes of each layer. The backward pass runs in reverse."""
    times = workload.times.mean(axis=0)
    parameters = workload.reads[:layers]
    gradients = workload.writes[layers:]
    return {
        "forward_time": _round(times[:layers]),
        "backward_time": _round(times[layers:][::-1]),
        "parameter_bytes": _round(size * parameters / parameters.sum()),
        "gradient_bytes": _round(size * gradients[::-1] / gradients.sum()),
    }


def _find_bucket_limits(inputs: Inputs, job: Profile, model: Mechanism) -> BucketLimits | None:
    """Return the shares of the gradients that fill the buckets, or None if these play no part."""
    if Trait.BUCKETS not in model.traits or Trait.PIPELINE in model.traits:
        return None
    size = inputs.gradient_bytes
    traced = job.settings.get("bucket")
    if inputs.settings.bucket not in (None, traced):
        first = bucket = inputs.settings.bucket or 0.0
    elif traced is not None:
        first, bucket = job.first_bucket or traced, traced
    elif "bucket" in model.own_declarations:
        first = bucket = model.read_default("bucket", size=size)
    else:
        first, bucket = DEFAULT_FIRST_BUCKET, DEFAULT_BUCKET
    if inputs.coarse or not job.shows_passes:
        first = bucket  # The layers are made up, and far larger than a small first bucket.
    if inputs.settings.first_bucket is not None:
        first = inputs.settings.first_bucket
    elif "first_bucket" in model.own_declarations:
        first = model.read_default("first_bucket", size=size)
    return BucketLimits(first / size, bucket / size)


def _describe_buckets(job: Profile, gradients: Floats, limits: BucketLimits) -> dict[str, Setting]:
    """Keep the latency of the buckets that merging layers has removed.

    The net closes at most one bucket per layer. If the recorded tensors fill 96 buckets and the
    `gradients` of the merged layers only 32, each of these pays the latency of 3 calls.
    """
    tensors = np.maximum(select_typical(job.steps)[0].gradient_sizes, 0.0)
    if not tensors.any():
        return {}
    ratio = len(limits.find_ends(tensors)) / len(limits.find_ends(gradients))
    return {"calls_per_bucket": round(ratio, 4)} if ratio > 1 else {}


def _count_steps_per_exchange(inputs: Inputs, job: Profile, mechanism: Mechanism) -> float:
    """Return the work between two exchanges, in recorded steps.

    If the trace has 2 passes per step, local SGD with 4 passes and a period of 8 gives 16.
    """
    steps = 1.0
    if mechanism.traits & {Trait.SHARDED_PARAMETERS, Trait.PIPELINE}:
        return 1 / job.passes  # Every pass communicates.
    if "accumulation" in mechanism.parameters:
        steps = inputs.get_count("accumulation") / job.passes
    if Trait.LOCAL_STEPS in mechanism.traits and "period" in mechanism.parameters:
        steps *= inputs.get_count("period", int(mechanism.read_default("period")))
    return steps


def _describe_step(
    inputs: Inputs, model: Mechanism, traced: _Traced, update_share: float
) -> dict[str, Setting]:
    """Return the distributions of a pass and an update, rescaled to any given means."""
    workload = traced.workload
    assert inputs.job is not None and workload is not None
    step, apply = _fit_distributions(workload)
    # A model without accumulation computes all passes of a step at once.
    passes = 1 if "accumulation" in model.parameters else inputs.job.passes
    means = {
        "compute": float(f"{passes * workload.times.sum(axis=1).mean():.10g}"),
        "update": float(f"{update_share * workload.updates.mean():.10g}"),
    }
    values: dict[str, Setting] = {**means}
    if "step" not in model.parameters:
        values["spread"] = step.cv()
    if isinstance(step, Phases) and not traced.tables:
        step = step.total  # The model has no operations to which the phases belong.
    for name, distribution in (("step", step), ("apply", apply)):
        given_mean = getattr(inputs.settings, MEANS[name])
        mean = means[MEANS[name]] if given_mean is None else given_mean
        if mean > 0 and distribution.variance() > 0:
            values[name] = Scaled(distribution=distribution, by=mean / distribution.mean())
        else:
            values[name] = Deterministic(value=exact(max(mean, 0.0)))
    return values


@lru_cache(maxsize=16)
def _fit_distributions(workload: Workload) -> tuple[Distribution, Distribution]:
    """Return the distributions of a pass, with its phases, and of an update.

    The phases divide the time of a pass among its operations as the recorded passes did.
    """
    totals = workload.times.sum(axis=1)
    step = fit_mixture(totals)
    if step.variance():
        step = Phases(total=step, examples=workload.times[totals > 0].clip(0))
    return step, fit_mixture(workload.updates)


def _find_update_share(inputs: Inputs, job: Profile, mechanism: Mechanism, workers: int) -> float:
    """Return the time of a worker's update, relative to that of a traced worker."""
    share = _find_updated_part(inputs, job, mechanism, workers)
    if Trait.SERVER in mechanism.traits:
        return share
    return share * find_host_slowdown(inputs, job, workers)


def _find_updated_part(inputs: Inputs, job: Profile, mechanism: Mechanism, workers: int) -> float:
    """Return the parameters that a worker updates, relative to a traced worker.

    The optimizer's time is taken to be proportional to this share. For ZeRO-1, traced on 2 workers
    and predicted for 8, it is 1/4. For plain all-reduce from the same trace, it is 2.
    """
    was_sharded = Trait.SHARDED_OPTIMIZER in job.traits
    traced_shards: float = job.layout.shard if was_sharded else 1
    if job.devices in job.timers:
        traced_shards = job.timers[job.devices].shards
    if Trait.SHARDED_OPTIMIZER not in mechanism.traits:
        return traced_shards
    if "shards" in mechanism.parameters and inputs.settings.shards:
        return traced_shards / inputs.settings.shards
    if "shards" in mechanism.parameters & job.settings.keys():
        # Hybrid sharding keeps its traced groups, however many workers there are.
        return 1.0
    return traced_shards / workers


def _find_saved_update(inputs: Inputs, mechanism: Mechanism, workers: int) -> float:
    """Return how many seconds longer the optimizer takes on a single worker.

    The efficiency is relative to a single worker, which neither shards its optimizer nor shares a host.
    """
    job = inputs.job
    is_changed = Trait.SHARDED_OPTIMIZER in mechanism.traits or find_host_share(job)
    if job is None or inputs.settings.update is not None or not is_changed:
        return 0.0
    whole = _find_update_share(inputs, job, find_mechanism("all-reduce"), 1)
    share = _find_update_share(inputs, job, mechanism, workers)
    return (whole - share) * float(_build_workload(job, 1).updates.mean())


def _describe_servers(inputs: Inputs) -> dict[str, Setting]:
    """Return the traced servers and their bytes. Another number of servers gets equal parts."""
    sizes = tuple(inputs.job.servers.values()) if inputs.job else ()
    if len(sizes) < 2 or inputs.settings.shards not in (None, len(sizes)):
        return {}
    return {"shards": len(sizes), "shard_size": sizes}


def _tabulate_slowdowns(
    inputs: Inputs, model: Mechanism, workload: Workload | None, workers: int
) -> Tables:
    """Give the workers the lasting differences in speed of the traced ranks, in proportion.

    If 1 of 4 ranks was slow, so are 16 of 64 workers. Similar ranks get their mean, because equal
    workers keep the net small. The slowest rank stays apart, since a barrier waits for it.
    """
    if workload is None or workers <= 1 or (workload.slowdown == 1).all():
        return {}
    if "slowdown" not in model.parameters or inputs.params.keys() & {"slowest", "slowdown"}:
        return {}
    ordered = np.sort(workload.slowdown)
    levels = np.log(ordered / ordered[0]) // math.log(SIMILAR_WORKERS)
    first_ranks = np.union1d(np.flatnonzero(np.diff(levels)) + 1, [len(ordered) - 1])
    # The fastest and the slowest group each keep at least one worker.
    first_workers = np.clip(np.round(first_ranks * workers / len(ordered)), 1, workers - 1)
    group_sizes = np.diff([0, *first_workers.astype(int), workers])
    means = [round(group.mean(), 4) for group in np.split(ordered, first_ranks)]
    return {"workers": {"slowdown": _round(np.repeat(means, group_sizes))}}


def _list_omissions(
    inputs: Inputs,
    values: Params,
    workload: Workload | None,
    model: Mechanism,
    workers: int,
) -> Iterator[str]:
    """Describe the measured `values` that matter for any mechanism, but that a model lacks."""
    job = inputs.job
    declared = model.parameters
    slowest = float(workload.slowdown.max()) if workload and workers > 1 else 1.0
    # The threshold is a judgement. It decides only whether the user is warned.
    if slowest > 1 + 2 * NEGLIGIBLE and "slowdown" not in declared:
        yield f"a rank that is {slowest - 1:.0%} slower than the average"
    is_relevant = {
        "update": job
        and "apply" not in declared
        and float(str(values["update"])) > NEGLIGIBLE * job.step_time,
        "size": inputs.traced_size,
        "compression": values.get("compression", 1) != 1,
        "loading": values.get("loading"),
        "bandwidth": values.get("bandwidth"),
        "delay": values.get("delay"),
    }
    for name, matters in is_relevant.items():
        if matters and name not in declared:
            yield f"the measured {name}"


def _round(values: Floats) -> list[float]:
    """Return non-negative numbers with the 8 digits that an exported table has."""
    return [float(f"{max(value, 0.0):.8g}") for value in values.tolist()]
