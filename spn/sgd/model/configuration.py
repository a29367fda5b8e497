"""Choice of a library model and its parameter values for a mechanism and a number of workers."""

from __future__ import annotations

import math
import os
import re
from collections.abc import Callable, Container, Hashable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import field, replace
from functools import cached_property, lru_cache, partial
from pathlib import Path

import numpy as np

from spn.core.arrays import Floats
from spn.core.distributions.base import Distribution
from spn.core.distributions.families import Deterministic, Scaled
from spn.core.distributions.phases import Phases
from spn.core.errors import ModelError, make_error
from spn.core.expr.nodes import exact
from spn.core.files import write
from spn.core.formatting import quantity
from spn.core.immutable import immutable
from spn.core.measure import Measure
from spn.core.model import Model, Parameter, declare_sample_size
from spn.core.net.model import timed_transitions
from spn.core.provenance import canonical
from spn.core.resources import folder
from spn.core.source import Source
from spn.experiments.runner import Point
from spn.io.loading import Setting, open_source
from spn.lang.file_settings import FileSetting
from spn.lang.source.format import format_source
from spn.lang.syntax import ast
from spn.sgd.caveat import UNKNOWN_PASSES
from spn.sgd.empirical import COARSE_LAYERS, CONTENTION, SPREAD
from spn.sgd.hardware.cluster import CURVE_SIZES
from spn.sgd.job.profile import (
    DEFAULT_BUCKET,
    OperationGraph,
    Profile,
    reduces_every_pass,
    select_typical,
)
from spn.sgd.job.variation import count_observed_steps, find_loader, fit_mixture
from spn.sgd.job.workload import (
    Table,
    Workload,
    build_workload,
    choose_contention,
    follow_graph,
    follow_schedule,
)
from spn.sgd.mechanism import Mechanism, Trait, find_mechanism, is_from_library, read_bundled
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.settings import Settings
from spn.simulation.options import require

MAX_LAYERS = 32
MAX_PIPELINE_LAYERS = 128
MAX_SERVER_LAYERS = 8
MAX_SERVER_SIZE = 512  # layers times workers, since a server's net has places for each pair
FEW_WORKERS = 8  # of a server, which always keep their layers
OVERLAP_PER_LAYER = 0.02  # of a step
SIMILAR_WORKERS = 1.25  # ratio of step times within which averaging is accurate to about 1 %
DEFAULT_BANDWIDTH = 1.25e9  # bytes/s, as in the library
NEGLIGIBLE = 0.01  # of a step's time or bytes
# Parameters that change a step itself, so that its recorded schedule no longer applies.
_STEP_PARAMETERS = frozenset({"accumulation", "apply", "layers", "run_length"})
# Parameters of the workload in which mechanisms can differ without running another job.
_MECHANISM_CHOICES = frozenset({"batch", "compression"})
LINK_LOADS = ("network", "downlink")  # measures of the library that are proportional to steps
_COMMENTS = {"run_length": "  // predict again for another period or accumulation"}
MEANS = {"step": "compute", "apply": "update"}  # the parameter that is each distribution's mean
_COLUMN_UNITS = {"time": "s", "duration": "s", "overhead": "s", "bytes": "B"}  # by last word
_TRACED = "sgd/traced.spn"
# A trace replaces these declarations in every model.
_ALWAYS_MEASURED = frozenset({"workers", "compute", "spread", "step", "update", "apply", "size"})
# With these names, a mechanism can wait for a single layer of the library's worker.
_LAYER_NAMES = frozenset({"layers", "forward", "backward", "activation", "gradient"})


@immutable(kw_only=True, slots=False, eq=False)
class Configuration:
    """A model file with parameter values, and tables whose columns are array parameters."""

    requested: Mechanism
    model: Mechanism  # the same, or its variant for the recorded collectives or branches
    workers: int  # devices
    tensor: int = 1  # devices for which each worker of the model stands
    values: dict[str, Setting]
    tables: dict[str, Table] = field(default_factory=dict)
    recorded_steps: int = 0  # behind the distributions; 0 without a trace
    period: int = 1  # recorded steps between two exchanges
    saved_update: float = 0.0  # seconds by which sharding shortens the optimizer
    omissions: tuple[str, ...] = ()  # measured properties for which the model has no parameter
    has_scaling_loss: bool = False  # which a prediction adds to the steps of the net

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
            names.add("spread")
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

    def export(self, path: str | os.PathLike[str]) -> list[Path]:
        """Write an editable model with its tables beside it, and return all files written."""
        path = Path(path)
        model = self.load()
        lines, files = self._format_header(path)
        others = dict(self.values)
        for p in model.parameters:
            if others.pop(p.name, None) is not None:
                lines.append(_format_parameter(p))
        sizes = [self.recorded_steps, *(getattr(v, "sample_size", 0) for v in others.values())]
        if any(sizes):
            lines.append(declare_sample_size(min(filter(None, sizes))))
        tables = dict(self.tables)
        for name, value in others.items():
            if isinstance(value, Distribution):
                examples = path.with_suffix(f".{name}s.csv")
                text = value.literal("s")
                if MEANS.get(name) in self.values:
                    text = format_scaled(value, MEANS[name], examples.name)
                lines.append(f"dist {name} = {text}")
                if phases := _find_phases(value):
                    files[examples] = _format_examples(phases)
            elif isinstance(value, tuple):
                tables[name] = {name: value}
            elif str(value).startswith("["):
                tables[name] = {name: str(value).strip("[]").split(",")}
            else:
                lines.append(f"dist {name} = {value}")
        lines.append("")
        for name, table in tables.items():
            file = path.with_suffix(f".{name}.csv")
            files[file] = _format_csv(table)
            lines.append(f'import "{file.name}"')
        files[path] = format_source(Source(path.name, "\n".join(lines)))
        for file, text in files.items():
            write(text.encode(), file)
        return list(files)

    def _format_header(self, path: Path) -> tuple[list[str], dict[Path, str]]:
        """Return the first lines of an export, and a file for a mechanism that has none."""
        files = {}
        source = self.file
        if not source.is_file() or open_source(source)[0].text != self.model.source.text:
            source = path.with_suffix(".mechanism.spn")
            files[source] = self.model.source.text
        lines = [
            f"/// {self.mechanism}, as configured by spn predict.",
            *(_format_import(file, path) for file in (source, *self.model.added_imports)),
            "",
            *(text for n, text in self.model.added_declarations.items() if n not in self.params),
        ]
        if self.tensor > 1:
            lines.insert(1, f"/// Each worker is a tensor-parallel group of {self.tensor} devices.")
        if self.has_scaling_loss:
            lines.insert(1, "/// The prediction is slower than this net by its scaling_loss.")
        return lines, files


def format_scaled(distribution: Distribution, parameter: str, examples: str = "") -> str:
    """Write a distribution whose mean is a `parameter`. `examples` is the file of its phases."""
    if not distribution.variance():
        return f"det({parameter})"
    if isinstance(distribution, Scaled):
        distribution = distribution.distribution
    # Converting the parameters of a family leaves rounding errors, as in 0.060110000000000004.
    text = re.sub(r"\d+\.\d{14,}", lambda x: f"{float(x[0]):.14g}", distribution.literal("s"))
    if isinstance(distribution, Phases):
        text = f'phases({text}, "{examples}")'
    return f"scale({text}, {parameter} / {distribution.mean():.7g} s)"


def _format_parameter(p: Parameter) -> str:
    number = str(p.value) if p.kind == "count" else quantity(p.value, p.dimension, 7)
    return f"param {p.name} : {p.kind} = {p.word or number}{_COMMENTS.get(p.name, '')}"


def _format_import(file: Path, importer: Path) -> str:
    start = folder("models") if file.is_relative_to(folder("models")) else importer.parent
    return f'import "{Path(os.path.relpath(file, start)).as_posix()}"'


def _as_setting(cells: Sequence[float] | Sequence[str]) -> Setting:
    if isinstance(cells[0], str):
        return f"[{', '.join(map(str, cells))}]"
    return tuple(map(float, cells))


def _find_phases(distribution: Distribution) -> Phases | None:
    inner = distribution.distribution if isinstance(distribution, Scaled) else distribution
    return inner if isinstance(inner, Phases) else None


def _format_examples(phases: Phases) -> str:
    columns = enumerate(1e3 * phases.examples.T, start=1)
    return _format_csv({f"part{k}_ms": [f"{x:.4f}" for x in column] for k, column in columns})


def align_means(inputs: Inputs, mechanism: Mechanism, workers: int) -> Inputs:
    """Set ``compute`` and ``update`` to the means of the given distributions ``step`` and ``apply``.

    The efficiency and the explanation of a prediction read and vary only these parameters.
    """
    for name, parameter, distribution in _find_misaligned(
        inputs, mechanism, workers, inputs.params
    ):
        text = inputs.params[name]
        mean = distribution.mean()
        if not isinstance(text, str | FileSetting) or parameter in str(text):
            text = distribution.literal("s")
        scaled = f"scale({text}, {parameter} / {mean:.12g} s)" if mean else text
        if size := distribution.sample_size:
            warning = ("accumulation", UNKNOWN_PASSES) if name == "step" else None
            scaled = FileSetting(str(scaled), size, warn_if_set=warning)
        inputs = inputs.with_params({parameter: float(f"{mean:.12g}"), name: scaled})
    return inputs


def find_own_means(inputs: Inputs, mechanism: Mechanism, workers: int) -> dict[str, float]:
    """Return ``compute`` and ``update`` in seconds if a user's model does not follow its own."""
    own = () if inputs.job else tuple(mechanism.own_declarations)
    own += tuple(mechanism.presets)
    # Such a distribution was aligned for only one number of workers.
    own += tuple(name for name, value in inputs.params.items() if "workers" in str(value))
    return {p: d.mean() for _, p, d in _find_misaligned(inputs, mechanism, workers, own)}


def _find_misaligned(
    inputs: Inputs, mechanism: Mechanism, workers: int, names: Container[str]
) -> Iterator[tuple[str, str, Distribution]]:
    """Yield each named distribution that differs from the parameter that stands for its mean."""
    for name, parameter in MEANS.items():
        if name not in names or not {name, parameter} <= mechanism.parameters:
            continue
        coarse = configure(replace(inputs, coarse=True), mechanism, workers)
        probe = {"<probe>": f"timed `<probe>` : -> ~ {name}"}
        model = replace(mechanism, added_declarations=probe).load(coarse.params)
        (timed,) = (
            t for t in timed_transitions(model.net.folded or model.net) if t.name == "<probe>"
        )
        mean = timed.distribution.mean()
        (declared_mean,) = (float(p.value) for p in model.parameters if p.name == parameter)
        if math.isfinite(mean) and not math.isclose(mean, declared_mean, rel_tol=1e-3):
            yield name, parameter, timed.distribution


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


def keep_throughput(model: Model, tensor: int = 1) -> Model:
    """Drop the measures that a prediction does not report, and count the steps of all devices."""
    measures = tuple(m for m in model.measures if m.name in ("steps", *LINK_LOADS))
    if not any(m.name == "steps" for m in measures):
        help = (
            "define the steps of all workers per second, as in measure steps = throughput(update)"
        )
        raise make_error(ModelError, "E0201", f"{model.name} has no measure steps", help=help)
    if tensor > 1:
        measures = tuple(_scale_measure(m, tensor) if m.name == "steps" else m for m in measures)
    return replace(model, measures=measures)


def _scale_measure(measure: Measure, factor: int) -> Measure:
    """Multiply a measure without writing out the replicas of its net."""

    def scale(original: Measure) -> Measure:
        return replace(original, body=factor * original.body)

    if measure.folded is None:
        return scale(measure)
    return scale(measure.folded).defer_unfolding(partial(scale, measure), "body")


def _format_csv(table: Table) -> str:
    columns = []
    for title, cells in table.items():
        unit = _COLUMN_UNITS.get(title.rpartition("_")[2], "")
        texts = (x if isinstance(x, str) else f"{x:.8g} {unit}".rstrip() for x in cells)
        columns.append([title, *texts])
    padded = [[cell.rjust(max(map(len, column))) for cell in column] for column in columns]
    return "".join(", ".join(row) + "\n" for row in zip(*padded, strict=True))


def configure(
    inputs: Inputs, mechanism: Mechanism, workers: int, *, editable: bool = False
) -> Configuration:
    """Combine the traced workload, a mechanism and the network; given values take precedence.

    Unless the result has to be `editable`, layers that make no difference are merged to save time.
    """
    tensor = inputs.tensor
    require(workers % tensor == 0, "workers", f"a multiple of the tensor degree {tensor}", workers)
    inputs = inputs.specialise(mechanism, workers)
    if inputs.settings.layers is not None and not (inputs.job and inputs.job.has_layers):
        inputs = replace(inputs, coarse=True)
    job = inputs.job
    if job and is_traced_bucket(job, inputs.settings):
        inputs = inputs.with_params({"bucket": job.settings["bucket"]})
    workers //= tensor
    inputs = inputs.group_devices()
    model = _choose_model(inputs, mechanism, workers, editable)
    values = _choose_defaults(inputs, model)
    tables: dict[str, Table] = {}
    period = slowest = 1.0
    saved_update = _find_saved_update(inputs, mechanism, workers)
    if job is not None:
        inputs, workload, tables, period = _add_workload(
            values, inputs, mechanism, model, workers, editable
        )
        if workers > 1 and (workload.slowdown != 1).any():
            slowest = float(workload.slowdown.max())
            if "slowdown" in model.parameters and not {"slowest", "slowdown"} & set(inputs.params):
                tables["workers"] = {"slowdown": _assign_slowdowns(workload.slowdown, workers)}
    if (
        "curve_points" in model.parameters
        and Trait.COLLECTIVES in model.traits
        and (curves := inputs.cluster.tabulate_startup(inputs.params))
    ):
        tables["network"] = dict(curves)
        values["curve_points"] = len(CURVE_SIZES)
    if "spread" in inputs.params:
        values.pop("step", None)
    omissions = tuple(_list_omissions(inputs, values, slowest, model.parameters))
    if Trait.SERVER in model.traits:
        values.pop("shards", None)  # These would be servers.
        values |= _describe_servers(inputs)
    values |= inputs.params
    if job and inputs.coarse and inputs.settings.layers is None:
        values.pop("position", None)  # It refers to the traced layers.
    return Configuration(
        requested=mechanism,
        model=model,
        workers=workers * tensor,
        tensor=tensor,
        values={model.size_parameter: workers}
        | {n: v for n, v in values.items() if n in model.parameters},
        tables=tables,
        recorded_steps=count_observed_steps(job) if job else 0,
        period=max(1, int(period)),
        saved_update=saved_update,
        omissions=omissions,
        has_scaling_loss=bool(inputs.settings.scaling_loss),
    )


def _add_workload(
    values: dict[str, Setting],
    inputs: Inputs,
    mechanism: Mechanism,
    model: Mechanism,
    workers: int,
    editable: bool,
) -> tuple[Inputs, Workload, dict[str, Table], float]:
    """Add the traced job to `values`.

    Returns the inputs in the model's terms, the workload, its tables, and the recorded steps
    between two exchanges.
    """
    job = inputs.job
    assert job is not None
    period = 1.0
    values |= _describe_sizes(inputs, job) | job.settings
    size = job.size or inputs.settings.size or 1.0
    share = _update_share(inputs, job, mechanism, workers)
    is_variant = model is not mechanism
    if is_variant and Trait.SERVER not in model.traits:
        workload, inputs = _follow_recording(inputs, job, size, share)
        period = float(workload.settings["steps_per_cycle"])
        tables = _describe_schedule(workload)
        values |= {**workload.settings, "operations": len(workload.names)}
        values.pop("weights", None)  # The recorded collectives include frozen parameters.
    elif is_variant and (graph := choose_graph(inputs)):
        workload = _follow_graph(job, graph)
        tables = _describe_graph(graph, inputs.params)
        values |= workload.settings
    else:
        period = _count_steps_per_exchange(inputs, job, model)
        layers, bucket = _choose_resolution(inputs, job, model, workers, editable)
        if bucket and not (editable or inputs.coarse):
            layers = min(layers, int(1 / bucket) + 2)
        has_barrier = period < 2 and Trait.BARRIER in model.traits
        build = partial(
            _build_workload,
            job,
            bucket=bucket,
            length=period,
            has_barrier=has_barrier,
            is_reordered=_is_reordered(inputs),
        )
        if inputs.settings.layers is not None and not inputs.coarse:
            workload = _merge_to_given(build, inputs.settings.layers)
        else:
            workload = build(layers)
        values |= workload.settings
        values["run_length"] = max(1, period * job.settings["accumulation"])
        tables, settings = _describe_layers(inputs, model, workload, size, bucket)
        values |= settings
    values |= _describe_step(inputs, model, workload, share, has_phases=bool(tables))
    return inputs, workload, tables, period


def _merge_to_given(build: Callable[[int], Workload], layers: int) -> Workload:
    workload = build(max(1, layers))
    if (possible := len(workload.names) // 2) != layers:
        message = f"the recorded layers cannot be merged to {layers}"
        help = f"give -p layers={possible}, or add --detail coarse for layers of equal size"
        raise make_error(ModelError, "E0212", message, help=help)
    return workload


def _choose_model(inputs: Inputs, mechanism: Mechanism, workers: int, editable: bool) -> Mechanism:
    """Return the mechanism, or its variant that follows the recorded collectives or branches."""
    job = inputs.job
    if job is None or inputs.coarse:
        return mechanism
    if needs_schedule(inputs, mechanism):
        return _build_schedule_model(mechanism, find_mechanism(job.mechanism))
    if not job.graph or Trait.SERVER not in mechanism.traits:
        return mechanism
    is_small = _choose_resolution(inputs, job, mechanism, workers, editable)[0] == MAX_SERVER_LAYERS
    needs_chain = inputs.params.keys() & {"accumulation", "layers", "loading", "slow_every"}
    if needs_chain or not is_small or inputs.settings.overlap is False:
        return mechanism
    return _build_graph_model(mechanism)


@lru_cache(maxsize=16)
def _build_schedule_model(mechanism: Mechanism, traced: Mechanism) -> Mechanism:
    """Return traced.spn with the values in which a mechanism differs from the `traced` one."""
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
    """Replace the library's worker by a graph of operations, if the mechanism works with that."""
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


def _describe_sizes(inputs: Inputs, job: Profile) -> dict[str, Setting]:
    """Return the traced bytes of the gradients, and those of all parameters if some are frozen."""
    given = inputs.settings.size or job.size or 1.0
    sizes: dict[str, Setting] = {"size": job.size or given}
    if job.frozen:
        sizes["weights"] = given + job.frozen
    return sizes


def choose_graph(inputs: Inputs) -> OperationGraph | None:
    """Return the recorded graph, with its tensors grouped for the order in which they are pulled."""
    graph = inputs.job.graph if inputs.job else None
    if graph and graph.by_use and _is_reordered(inputs):
        return graph.by_use
    return graph


def _is_reordered(inputs: Inputs) -> bool:
    return "position" in inputs.params or inputs.params.get("order", "listed") != "listed"


def _describe_servers(inputs: Inputs) -> dict[str, Setting]:
    """Return the traced servers and their bytes. Another number of servers gets equal parts."""
    sizes = tuple(inputs.job.servers.values()) if inputs.job else ()
    if len(sizes) < 2 or inputs.settings.shards not in (None, len(sizes)):
        return {}
    return {"shards": len(sizes), "shard_size": sizes}


def _describe_graph(graph: OperationGraph, given: Container[str]) -> dict[str, Table]:
    layers: Table = {
        "parameter_bytes": graph.reads.tolist(),
        "gradient_bytes": graph.writes.tolist(),
        "read_by": (graph.reader + 1).tolist(),
        "written_by": (graph.writer + 1).tolist(),
    }
    if graph.position is not None and "position" not in given:
        layers["position"] = (graph.position + 1).tolist()
    edge_from, edge_to = (graph.edges.T + 1).tolist()
    return {
        "layers": layers,
        "operations": {"operation_time": _round(graph.times.mean(axis=0))},
        "edges": {"edge_from": edge_from, "edge_to": edge_to},
    }


def _follow_recording(
    inputs: Inputs, job: Profile, size: float, update_share: float
) -> tuple[Workload, Inputs]:
    """Return the recorded cycle, and the inputs with any given times converted to that cycle."""
    given = inputs.settings
    if given.update is not None and (recorded := _build_workload(job, 1).updates.mean()):
        update_share = given.update / float(recorded)
    bucket = None
    if given.bucket is not None and not is_traced_bucket(job, given):
        bucket = given.bucket / (given.size or size)
    workload = _follow_schedule(job, size, bucket, update_share)
    return workload, inputs.with_params(_rescale_cycle(job, workload, given, update_share))


def _choose_defaults(inputs: Inputs, mechanism: Mechanism) -> dict[str, Setting]:
    """Return the measured network, and replacements for the library's textbook defaults."""
    job = inputs.job
    cluster = inputs.cluster
    values: dict[str, Setting] = {**cluster.list_rates()}
    defaults: dict[str, Setting] = {}
    if cluster.name or cluster.per_node > 1:
        values["per_node"] = cluster.per_node
    if cluster.contention is not None:
        values["contention"] = cluster.contention
    elif mechanism.traits.isdisjoint({Trait.PIPELINE, Trait.LOCAL_STEPS}):
        if job:
            defaults["contention"] = choose_contention(job)
        elif inputs.settings.spread != 0:  # That describes an ideal job, to be checked by hand.
            defaults["contention"] = CONTENTION
    if job and job.shows_passes and not job.uses_gpu and not cluster.name:
        defaults["backend"] = "gloo"
    if job and (loader := find_loader(job)) and not loader.has_caught_up:
        passes = 1 if "steps_per_cycle" in mechanism.parameters else job.settings["accumulation"]
        values["loading"] = float(f"{loader.period / passes:.6g}")
    if Trait.SERVER in mechanism.traits:
        defaults["sharing"] = "tcp"
        if Trait.BARRIER in mechanism.traits and inputs.per_node > 1:
            defaults["node_sum"] = True
    if inputs.job is None:
        defaults |= {"update": 0, "apply": "det(update)", "spread": SPREAD}
        can_overlap = mechanism.traits & {Trait.BUCKETS, Trait.SHARDED_PARAMETERS}
        if can_overlap:
            defaults["layers"] = COARSE_LAYERS
        if "microbatches" in mechanism.parameters and inputs.terms.hidden_bytes:
            passes = inputs.get_count("accumulation")
            parts = inputs.get_count("microbatches", int(mechanism.read_default("microbatches")))
            defaults["activation"] = inputs.terms.hidden_bytes * passes / parts / inputs.tensor
    return values | {n: v for n, v in defaults.items() if n not in mechanism.own_declarations}


def is_traced_bucket(job: Profile, given: Settings) -> bool:
    """Return whether a given bucket size would produce the buckets that the trace shows.

    A trace shows their bytes, which exceed the limit by a part of their last tensor.
    """
    if given.bucket is None or "bucket" not in job.settings or job.schedule is None:
        return False
    traced = job.settings["bucket"]
    tensors = select_typical(job.steps)[0].gradient_sizes.clip(0)
    least = traced / 2
    if tensors.any():
        buckets = job.schedule.payloads[job.schedule.is_gradient] / job.settings.get(
            "compression", 1
        )
        last = abs(np.cumsum(tensors) - np.cumsum(buckets)[:, None]).argmin(axis=1)
        least = min(0.95 * traced, (buckets - tensors[last]).max())
    return bool(least < given.bucket <= 1.05 * traced)


def _list_omissions(
    inputs: Inputs, values: Mapping[str, Setting], slowest: float, declared: frozenset[str]
) -> Iterator[str]:
    """Describe the measured `values` that matter for any mechanism, but that a model lacks."""
    job = inputs.job
    if slowest > 1 + 2 * NEGLIGIBLE and "slowdown" not in declared:
        yield f"a rank that is {slowest - 1:.0%} slower than the average"
    is_relevant = {
        "update": job
        and "apply" not in declared
        and float(str(values["update"])) > NEGLIGIBLE * job.step_time,
        "size": job and job.size,
        "compression": values.get("compression", 1) != 1,
        "loading": values.get("loading"),
        "bandwidth": values.get("bandwidth"),
        "delay": values.get("delay"),
    }
    for name, matters in is_relevant.items():
        if matters and name not in declared:
            yield f"the measured {name}"


_build_workload = lru_cache(maxsize=16)(build_workload)
_follow_graph = lru_cache(maxsize=2)(follow_graph)
_follow_schedule = lru_cache(maxsize=2)(follow_schedule)


def needs_schedule(inputs: Inputs, mechanism: Mechanism) -> bool:
    """Return whether to keep the recorded collectives, because the library's would differ."""
    job = inputs.job
    if job is None or job.schedule is None or inputs.coarse:
        return False
    traced = find_mechanism(job.mechanism)
    if not mechanism.has_net_of(traced):
        return False
    if "shards" in job.settings:
        return False  # The recorded collectives are of two groups.
    schedule = job.schedule
    repeated = reduces_every_pass(job.schedule)
    has_size = job.size or inputs.settings.size is not None
    if has_size and not schedule.payloads[schedule.is_gradient].any():
        return False  # The recorded collectives would never send the gradients.
    unsupported = mechanism.parameters - read_bundled(_TRACED).parameters | _STEP_PARAMETERS
    tensors = {len(cycle[0].gradient_sizes) for cycle in schedule.cycles}
    if schedule.buckets.any() and len(tensors) == 1 and 0 not in tensors and not repeated:
        unsupported -= {"bucket"}
    if is_traced_bucket(job, inputs.settings):
        unsupported -= {"bucket"}
    # A declaration counts as a given value, unless the trace replaces it.
    declared = mechanism.list_changes(traced) - {*_ALWAYS_MEASURED, "layers", *job.settings}
    if unsupported & {*inputs.params, *declared}:
        return False
    standard = schedule.is_gradient if Trait.LOCAL_STEPS in job.traits else schedule.buckets
    return bool(
        repeated
        or schedule.payloads[~standard].sum() >= NEGLIGIBLE * schedule.payloads.sum()
        or job.overheads.sum() > NEGLIGIBLE * schedule.period * job.step_time
    )


def _update_share(inputs: Inputs, job: Profile, mechanism: Mechanism, workers: int) -> float:
    """Return the parameters that a worker updates, relative to a traced worker."""
    was_sharded = Trait.SHARDED_OPTIMIZER in job.traits
    traced_shards = job.layout.shard if was_sharded else 1
    if Trait.SHARDED_OPTIMIZER not in mechanism.traits:
        return traced_shards
    if "shards" in mechanism.parameters and inputs.settings.shards:
        return traced_shards / inputs.settings.shards
    if "shards" in mechanism.parameters & job.settings.keys():
        return 1.0
    return traced_shards / workers


def _find_saved_update(inputs: Inputs, mechanism: Mechanism, workers: int) -> float:
    """Return how many seconds longer the optimizer takes on a single worker."""
    job = inputs.job
    if (
        job is None
        or inputs.settings.update is not None
        or Trait.SHARDED_OPTIMIZER not in mechanism.traits
    ):
        return 0.0
    whole = _update_share(inputs, job, find_mechanism("all-reduce"), 1)
    share = _update_share(inputs, job, mechanism, workers)
    return (whole - share) * float(_build_workload(job, 1).updates.mean())


def _rescale_cycle(
    job: Profile, cycle: Workload, given: Settings, update_share: float
) -> dict[str, Setting]:
    """Convert given times of a pass and an update to that of a whole recorded cycle."""
    if given.compute is None and given.update is None:
        return {}
    recorded = _build_workload(job, 1)
    change = 0.0
    if given.compute is not None:
        change += job.settings["accumulation"] * (given.compute - recorded.times.sum(axis=1).mean())
    if given.update is not None:
        change += given.update - update_share * float(recorded.updates.mean())
    seconds = cycle.times.sum(axis=1).mean() + change * float(cycle.settings["steps_per_cycle"])
    return {"compute": max(seconds, 1e-9), "update": 0}


def _choose_resolution(
    inputs: Inputs, job: Profile, mechanism: Mechanism, workers: int, editable: bool
) -> tuple[int, float | None]:
    """Return the most layers that a model should have, and the relative size of its buckets."""
    traits = mechanism.traits
    given = inputs.settings
    size = given.size or job.size or 1.0
    if Trait.PIPELINE in traits:
        return MAX_PIPELINE_LAYERS, None
    if Trait.BUCKETS in traits:
        if given.bucket is not None:
            bucket = given.bucket
        elif "bucket" in mechanism.own_declarations and "bucket" not in job.settings:
            bucket = mechanism.read_default("bucket", size=size)
        else:
            bucket = job.settings.get("bucket", DEFAULT_BUCKET)
        return MAX_LAYERS, bucket / size
    if Trait.COLLECTIVES in traits and Trait.LOCAL_STEPS not in traits:
        return MAX_LAYERS, None
    if Trait.SERVER not in traits and mechanism.mentions.isdisjoint(_LAYER_NAMES):
        return 1, None  # Nothing waits for a single layer.
    # Without a barrier, the workers of a server need many steps to settle.
    is_slow = Trait.SERVER in traits and Trait.BARRIER not in traits and workers > FEW_WORKERS
    needs_layers = editable or not inputs.params.keys().isdisjoint({"order", "position", "overlap"})
    if workers * MAX_SERVER_LAYERS <= MAX_SERVER_SIZE and (needs_layers or not is_slow):
        return MAX_SERVER_LAYERS, None
    # Layers let computation and transfers overlap, which saves at most the shorter of the two.
    rate = given.bandwidth or inputs.cluster.list_rates().get("bandwidth", DEFAULT_BANDWIDTH)
    rate *= given.shards or len(job.servers) or 1
    times = job.steps[0].local, 2 * workers * size / max(rate, 1.0)
    useful = int(min(times) / sum(times) / OVERLAP_PER_LAYER)
    return max(1, min(useful, MAX_SERVER_LAYERS, MAX_SERVER_SIZE // workers)), None


def _describe_step(
    inputs: Inputs, mechanism: Mechanism, workload: Workload, update_share: float, has_phases: bool
) -> dict[str, Setting]:
    """Return the distributions of a pass and an update, rescaled to any given means."""
    assert inputs.job is not None
    step, apply = _fit_distributions(workload)
    passes = 1 if "accumulation" in mechanism.parameters else inputs.job.settings["accumulation"]
    means = {
        "compute": float(f"{passes * workload.times.sum(axis=1).mean():.10g}"),
        "update": float(f"{update_share * workload.updates.mean():.10g}"),
    }
    values: dict[str, Setting] = {**means}
    if "step" not in mechanism.parameters:
        values["spread"] = step.cv()
    if isinstance(step, Phases) and not has_phases:
        step = step.total
    for name, distribution in (("step", step), ("apply", apply)):
        given = getattr(inputs.settings, MEANS[name])
        mean = means[MEANS[name]] if given is None else given
        if mean > 0 and distribution.variance() > 0:
            values[name] = Scaled(distribution=distribution, by=mean / distribution.mean())
        else:
            values[name] = Deterministic(value=exact(max(mean, 0.0)))
    return values


@lru_cache(maxsize=16)
def _fit_distributions(workload: Workload) -> tuple[Distribution, Distribution]:
    """Return the distributions of a pass, with its phases, and of an update."""
    totals = workload.times.sum(axis=1)
    step = fit_mixture(totals)
    if step.variance():
        step = Phases(total=step, examples=workload.times[totals > 0].clip(0))
    return step, fit_mixture(workload.updates)


def _describe_schedule(workload: Workload) -> dict[str, Table]:
    durations = _round(workload.times.mean(axis=0))
    return {"operations": {"duration": durations}, "collectives": workload.collectives}


def _describe_layers(
    inputs: Inputs, mechanism: Mechanism, workload: Workload, size: float, bucket: float | None
) -> tuple[dict[str, Table], dict[str, Setting]]:
    """Return the table of layers, unless the prediction is coarse, and the values that go with it."""
    assert inputs.job is not None
    layers = len(workload.names) // 2
    writes = workload.writes[layers:]
    tables: dict[str, Table] = {}
    if inputs.coarse:
        most = COARSE_LAYERS if Trait.COLLECTIVES in mechanism.traits else 1
        layers = min(most, max(1, int(np.count_nonzero(writes))))
        writes = np.ones(layers)
    elif "forward_time" in mechanism.parameters:
        times = workload.times.mean(axis=0)
        reads = workload.reads[:layers]
        tables["layers"] = {
            "forward_time": _round(times[:layers]),
            "backward_time": _round(times[layers:][::-1]),
            "parameter_bytes": _round(size * reads / reads.sum()),
            "gradient_bytes": _round(size * writes[::-1] / writes.sum()),
        }
    values: dict[str, Setting] = {"layers": layers}
    if bucket is not None and not (inputs.coarse and inputs.settings.layers is not None):
        values |= _describe_buckets(inputs.job, writes, bucket)
    return tables, values


def _round(values: Floats) -> list[float]:
    return [float(f"{max(value, 0.0):.8g}") for value in values.tolist()]


def _assign_slowdowns(traced: Floats, workers: int) -> list[float]:
    """Group similar workers in the traced proportions. The slowest stays apart, for barriers."""
    ordered = np.sort(traced)
    levels = np.log(ordered / ordered[0]) // math.log(SIMILAR_WORKERS)
    starts = np.union1d(np.flatnonzero(np.diff(levels)) + 1, [len(ordered) - 1])
    faster = np.clip(np.round(starts * workers / len(ordered)), 1, workers - 1).astype(int)
    means = [round(group.mean(), 4) for group in np.split(ordered, starts)]
    return _round(np.repeat(means, np.diff([0, *faster, workers])))


def _count_steps_per_exchange(inputs: Inputs, job: Profile, mechanism: Mechanism) -> float:
    """Return the work between two exchanges, in recorded steps."""
    steps = 1.0
    if mechanism.traits & {Trait.SHARDED_PARAMETERS, Trait.PIPELINE}:
        return 1 / job.settings["accumulation"]  # Every pass communicates.
    if "accumulation" in mechanism.parameters:
        steps = inputs.get_count("accumulation") / job.settings["accumulation"]
    if Trait.LOCAL_STEPS in mechanism.traits and "period" in mechanism.parameters:
        steps *= inputs.get_count("period", int(mechanism.read_default("period")))
    return steps


def _describe_buckets(job: Profile, writes: Floats, bucket: float) -> dict[str, Setting]:
    """Keep the latency of the buckets that merging layers has removed; `bucket` is relative."""

    def count_buckets(sizes: Floats) -> int:
        closed = 0
        filled = 0.0
        limit = bucket * sizes.sum()
        for size in sizes[sizes > 0].tolist():
            filled += size
            if filled >= limit:
                closed = closed + 1
                filled = 0.0
        return closed + 1 if filled or not closed else closed

    tensors = np.maximum(select_typical(job.steps)[0].gradient_sizes, 0.0)
    ratio = count_buckets(tensors) / count_buckets(writes)
    return {"calls_per_bucket": round(ratio, 4)} if ratio > 1 else {}
