"""Choice of a library model and its parameter values for a mechanism and a number of workers."""

from __future__ import annotations

import math
import os
from collections.abc import Callable, Container, Hashable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import lru_cache, partial
from pathlib import Path

import numpy as np

from spn.core.distributions.base import Distribution, Floats
from spn.core.distributions.families import Deterministic, Scaled
from spn.core.distributions.phases import Phases
from spn.core.errors import ModelError, make_error
from spn.core.expr.nodes import exact
from spn.core.files import write
from spn.core.formatting import quantity
from spn.core.measure import Measure
from spn.core.model import FileSetting, Model, declare_sample_size
from spn.core.net.model import timed_transitions
from spn.core.resources import folder
from spn.core.source import Source
from spn.experiments.runner import Point
from spn.io.loading import Setting, load, overridable_names, parse
from spn.lang.source.format import format_source
from spn.sgd.hardware.cluster import CURVE_SIZES, parse_quantity
from spn.sgd.job.profile import (
    DEFAULT_BUCKET,
    SERVER_MECHANISMS,
    OperationGraph,
    Profile,
    reduces_every_pass,
    select_typical,
)
from spn.sgd.job.variation import find_loader, fit_mixture
from spn.sgd.job.workload import (
    CONTENTION,
    Table,
    Workload,
    build_workload,
    choose_contention,
    follow_graph,
    follow_schedule,
)
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.mechanism import Mechanism, Trait, find_mechanism
from spn.simulation.options import require

MAX_LAYERS = 32
MAX_PIPELINE_LAYERS = 128
COARSE_LAYERS = 12
MAX_SERVER_LAYERS = 8
MAX_SERVER_SIZE = 512  # layers times workers, since a server's net has places for each pair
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
_MEANS = {"step": "compute", "apply": "update"}  # the parameter that is each distribution's mean
_COLUMN_UNITS = {"time": "s", "duration": "s", "overhead": "s", "bytes": "B"}  # by last word
_TRACED = "sgd/traced.spn"


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Configuration:
    """A model file with parameter values, and tables whose columns are array parameters."""

    mechanism: str
    workers: int  # devices
    tensor: int = 1  # devices for which each worker of the model stands
    file: Path
    values: dict[str, Setting]
    tables: dict[str, Table] = field(default_factory=dict)
    recorded_steps: int = 0  # behind the distributions; 0 without a trace
    period: int = 1  # recorded steps between two exchanges
    saved_update: float = 0.0  # seconds by which sharding shortens the optimizer
    omissions: tuple[str, ...] = ()  # measured properties for which the model has no parameter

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

    def load(self) -> Model:
        """Build the model."""
        return _load_model(self.file, **self.params)

    def point(self) -> Point:
        """Return the experiment that computes the throughput."""
        params = self.params
        workers = params.pop("workers")  # The coordinate counts devices instead.
        return Point(
            {"mechanism": self.mechanism, "workers": self.workers},
            partial(_load_model, self.file, workers=workers),
            params,
            transform=partial(keep_throughput, tensor=self.tensor),
        )

    def export(self, path: str | os.PathLike[str]) -> list[Path]:
        """Write an editable model with its tables beside it, and return all files written."""
        path, model = Path(path), self.load()
        shipped = self.file.is_relative_to(folder("models"))
        source = os.path.relpath(self.file, folder("models") if shipped else path.parent)
        lines = [
            f"/// {self.mechanism}, as configured by spn predict.",
            f'import "{Path(source).as_posix()}"',
            "",
        ]
        if self.tensor > 1:
            lines.insert(1, f"/// Each worker is a tensor-parallel group of {self.tensor} devices.")
        others = dict(self.values)
        for p in model.parameters:
            if others.pop(p.name, None) is not None:
                text = p.word or (
                    str(p.value) if p.kind == "count" else quantity(p.value, p.dimension, 7)
                )
                lines.append(f"param {p.name} : {p.kind} = {text}{_COMMENTS.get(p.name, '')}")
        sizes = [self.recorded_steps, *(getattr(v, "sample_size", 0) for v in others.values())]
        if any(sizes):
            lines.append(declare_sample_size(min(filter(None, sizes))))
        tables = dict(self.tables)
        files = {}
        for name, value in others.items():
            if isinstance(value, Distribution):
                examples = path.with_suffix(f".{name}s.csv")
                lines.append(
                    f"dist {name} = {self._format_distribution(name, value, examples.name)}"
                )
                if phases := _find_phases(value):
                    files[examples] = _format_examples(phases)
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

    def _format_distribution(self, name: str, distribution: Distribution, examples: str) -> str:
        """Write a distribution so that it follows the parameter for its mean."""
        parameter = _MEANS.get(name)
        if parameter not in self.values:
            return distribution.literal("s")
        if not distribution.variance():
            return f"det({parameter})"
        if isinstance(distribution, Scaled):
            distribution = distribution.distribution
        text = distribution.literal("s")
        if isinstance(distribution, Phases):
            text = f'phases({text}, "{examples}")'
        return f"scale({text}, {parameter} / {distribution.mean():.7g} s)"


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


def _needs_no_files(file: Path, params: Mapping[str, Setting]) -> bool:
    """Return whether a model depends only on the package. Text in quotes names a data file."""
    return file.is_relative_to(folder("models")) and all(
        isinstance(x, Hashable)
        and not (isinstance(x, str) and '"' in x)
        and not isinstance(x, FileSetting)
        for x in params.values()
    )


def _load_model(file: Path, /, **params: Setting) -> Model:
    """Build a model. A prediction needs the same one several times, so the last few are kept."""
    if _needs_no_files(file, params):
        return _load_cached(file, **params)
    return load(file, params=params)


@lru_cache(maxsize=8, typed=True)
def _load_cached(file: Path, /, **params: Setting) -> Model:
    return load(file, params=params)


def align_means(inputs: Inputs, mechanism: str, workers: int) -> Inputs:
    """Set ``compute`` and ``update`` to the means of the given distributions ``step`` and ``apply``.

    The efficiency and the explanation of a prediction read and vary only these parameters.
    """
    for name, parameter, distribution in _find_misaligned(
        inputs, mechanism, workers, inputs.params
    ):
        text, mean = inputs.params[name], distribution.mean()
        if not isinstance(text, str) or parameter in text:
            text = distribution.literal("s")
        scaled = f"scale({text}, {parameter} / {mean:.12g} s)" if mean else text
        if size := distribution.sample_size:
            scaled = FileSetting(scaled)
            scaled.sample_size = size
        inputs = inputs.with_params({parameter: f"{mean:.12g} s", name: scaled})
    return inputs


def find_own_means(inputs: Inputs, mechanism: str, workers: int) -> dict[str, float]:
    """Return ``compute`` and ``update`` in seconds if a user's model does not follow its own."""
    own = () if inputs.job else tuple(find_mechanism(mechanism).own_declarations)
    # Such a distribution was aligned for only one number of workers.
    own += tuple(name for name, value in inputs.params.items() if "workers" in str(value))
    return {p: d.mean() for _, p, d in _find_misaligned(inputs, mechanism, workers, own)}


def _find_misaligned(
    inputs: Inputs, mechanism: str, workers: int, names: Container[str]
) -> Iterator[tuple[str, str, Distribution]]:
    """Yield each named distribution that differs from the parameter that stands for its mean."""
    for name, parameter in _MEANS.items():
        if name not in names or not {name, parameter} <= find_mechanism(mechanism).parameters:
            continue
        coarse = configure(replace(inputs, coarse=True), mechanism, workers)
        probe = f'import "{coarse.file.resolve().as_posix()}"\ntimed `<probe>` : -> ~ {name}'
        model = parse(probe, params=coarse.params)
        (timed,) = (
            t for t in timed_transitions(model.net.folded or model.net) if t.name == "<probe>"
        )
        mean = timed.distribution.mean()
        (declared_mean,) = (float(p.value) for p in model.parameters if p.name == parameter)
        if math.isfinite(mean) and not math.isclose(mean, declared_mean, rel_tol=1e-3):
            yield name, parameter, timed.distribution


def find_unequal_inputs(inputs: Inputs, pair: tuple[str, str], workers: int) -> list[str]:
    """Return the values of the workload and the network that users' files set differently."""
    declarations = [find_mechanism(m).own_declarations for m in pair]
    if pair[0] == pair[1] or not any(declarations):
        return []
    library = (folder("models") / "library" / file for file in ("worker.spn", "network.spn"))
    names = {name for file in library for name in overridable_names(file)} - _MECHANISM_CHOICES
    names &= find_mechanism(pair[0]).parameters & find_mechanism(pair[1]).parameters
    first, second = (configure(inputs, mechanism, workers) for mechanism in pair)
    names &= {*declarations[0], *declarations[1]} - (first.replaced_names & second.replaced_names)
    # Distributions and arrays are compared by their text.
    values: list[dict[str, object]] = [{**own} for own in declarations]
    for own, configuration in zip(values, (first, second), strict=True) if names else ():
        with suppress(ModelError):  # The table reports an invalid configuration.
            own.update({p.name: p.value for p in configuration.load().parameters})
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
    inputs: Inputs, mechanism: str, workers: int, *, editable: bool = False
) -> Configuration:
    """Combine the traced workload, a mechanism and the network; given values take precedence.

    Unless the result has to be `editable`, layers that share a bucket are merged to save time.
    """
    if "layers" in inputs.params and not (inputs.job and inputs.job.has_layers):
        inputs = replace(inputs, coarse=True)
    inputs = inputs.specialise(mechanism, workers)
    job = inputs.job
    if job and is_traced_bucket(job, inputs.params):
        inputs = inputs.with_params({"bucket": job.settings["bucket"]})
    tensor = inputs.tensor
    require(workers % tensor == 0, "workers", f"a multiple of the tensor degree {tensor}", workers)
    workers //= tensor
    inputs = inputs.group_devices()
    model = _choose_model(inputs, mechanism, workers)
    values = _choose_defaults(inputs, model)
    tables: dict[str, Table] = {}
    period = slowest = 1.0
    saved_update = _find_saved_update(inputs, find_mechanism(mechanism), workers)
    if job is not None:
        inputs, tables, period, slowest = _add_workload(
            values, inputs, mechanism, model, workers, editable
        )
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
    values |= inputs.params
    if job and inputs.coarse and "layers" not in inputs.params:
        values.pop("position", None)  # It refers to the traced layers.
    return Configuration(
        mechanism=mechanism,
        workers=workers * tensor,
        tensor=tensor,
        file=model.file,
        values={"workers": workers} | {n: v for n, v in values.items() if n in model.parameters},
        tables=tables,
        recorded_steps=len(job.steps) if job else 0,
        period=max(1, int(period)),
        saved_update=saved_update,
        omissions=omissions,
    )


def _add_workload(
    values: dict[str, Setting],
    inputs: Inputs,
    mechanism: str,
    model: Mechanism,
    workers: int,
    editable: bool,
) -> tuple[Inputs, dict[str, Table], float, float]:
    """Add the traced job to `values`.

    Returns the inputs in the model's terms, its tables, the recorded steps between two exchanges,
    and the slowdown of the slowest worker.
    """
    job = inputs.job
    assert job is not None
    period = slowest = 1.0
    values |= _describe_sizes(inputs, job) | job.settings
    size = float(str(values["size"]))
    share = _update_share(inputs, job, find_mechanism(mechanism), workers)
    if model.name == _TRACED:
        workload, inputs = _follow_recording(inputs, job, size, share)
        period = float(workload.settings["steps_per_cycle"])
        tables = _describe_schedule(workload)
        values |= {**workload.settings, "operations": len(workload.names)}
        values.pop("weights", None)  # The recorded collectives include frozen parameters.
    elif job.graph and model.name != mechanism:
        workload = _follow_graph(job)
        tables = _describe_graph(job.graph, inputs.params)
        values |= workload.settings
    else:
        chosen = values | dict(inputs.params)
        period = _count_steps_per_exchange(job, model, chosen)
        layers, bucket = _choose_resolution(job, model, workers, chosen)
        if bucket and not (editable or inputs.coarse):
            layers = min(layers, int(1 / bucket) + 2)
        has_barrier = period < 2 and Trait.BARRIER in model.traits
        build = partial(_build_workload, job, bucket=bucket, length=period, has_barrier=has_barrier)
        if "layers" in inputs.params and not inputs.coarse:
            workload = _merge_to_given(build, inputs.params["layers"])
        else:
            workload = build(layers)
        values |= workload.settings
        values["run_length"] = max(1, period * job.settings["accumulation"])
        tables, settings = _describe_layers(inputs, model, workload, size, bucket)
        values |= settings
    values |= _describe_step(inputs, model, workload, share, has_phases=bool(tables))
    if workers > 1 and (workload.slowdown != 1).any():
        slowest = float(workload.slowdown.max())
        if "slowdown" in model.parameters and not {"slowest", "slowdown"} & set(inputs.params):
            tables["workers"] = {"slowdown": _assign_slowdowns(workload.slowdown, workers)}
    return inputs, tables, period, slowest


def _merge_to_given(build: Callable[[int], Workload], given: Setting) -> Workload:
    layers = int(parse_quantity(given, "layers", "count"))
    workload = build(max(1, layers))
    if (possible := len(workload.names) // 2) != layers:
        message = f"the recorded layers cannot be merged to {layers}"
        help = f"give -p layers={possible}, or add --detail coarse for layers of equal size"
        raise make_error(ModelError, "E0212", message, help=help)
    return workload


def _choose_model(inputs: Inputs, mechanism: str, workers: int) -> Mechanism:
    """Return the mechanism, or its variant that follows the recorded collectives or branches."""
    if follows_schedule(inputs, mechanism):
        return find_mechanism(_TRACED)
    graph = inputs.job and inputs.job.graph
    if not graph or mechanism not in SERVER_MECHANISMS or inputs.coarse:
        return find_mechanism(mechanism)
    is_small = workers * MAX_SERVER_LAYERS <= MAX_SERVER_SIZE
    needs_chain = inputs.params.keys() & {"accumulation", "layers", "loading", "slow_every"}
    if needs_chain or not is_small or str(inputs.params.get("overlap")).lower() == "false":
        return find_mechanism(mechanism)
    return find_mechanism(f"sgd/traced_{find_mechanism(mechanism).file.name}")


def _describe_sizes(inputs: Inputs, job: Profile) -> dict[str, Setting]:
    """Return the traced bytes of the gradients, and those of all parameters if some are frozen."""
    given = parse_quantity(inputs.params.get("size", job.size or 1), "size", "bytes")
    sizes: dict[str, Setting] = {"size": job.size or given}
    if job.frozen:
        sizes["weights"] = given + job.frozen
    return sizes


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
    given = inputs.params
    if "update" in given and (recorded := _build_workload(job, 1).updates.mean()):
        update_share = parse_quantity(given["update"], "update", "time") / float(recorded)
    bucket = None
    if "bucket" in given and not is_traced_bucket(job, given):
        all_gradients = parse_quantity(given.get("size", size), "size", "bytes")
        bucket = parse_quantity(given["bucket"], "bucket", "bytes") / all_gradients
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
        # A measurement over all devices already includes the links within nodes.
        values["pipelined"] = bool(cluster.network and cluster.network.size)
    if cluster.contention is not None:
        values["contention"] = cluster.contention
    elif mechanism.traits.isdisjoint({Trait.PIPELINE, Trait.LOCAL_STEPS}) and (job or cluster.name):
        defaults["contention"] = choose_contention(job) if job else CONTENTION
    if job and job.shows_passes and not job.steps[0].on_device and not cluster.name:
        defaults["backend"] = "gloo"
    if job and (loader := find_loader(job)) and not loader.has_caught_up:
        passes = 1 if mechanism.name == _TRACED else job.settings["accumulation"]
        values["loading"] = float(f"{loader.period / passes:.6g}")
    if Trait.SERVER in mechanism.traits:
        defaults["sharing"] = "tcp"
    if inputs.job is None:
        defaults |= {"update": "0 s", "apply": "det(update)"}
        can_overlap = mechanism.traits & {Trait.BUCKETS, Trait.SHARDED_PARAMETERS}
        if can_overlap and mechanism.is_bundled and mechanism.name != "overlap":
            defaults["layers"] = COARSE_LAYERS
    return values | {n: v for n, v in defaults.items() if n not in mechanism.own_declarations}


def is_traced_bucket(job: Profile, given: Mapping[str, Setting]) -> bool:
    """Return whether a given bucket size would produce the buckets that the trace shows.

    A trace shows their bytes, which exceed the limit by a part of their last tensor.
    """
    if "bucket" not in given or "bucket" not in job.settings or job.schedule is None:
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
    return bool(least < parse_quantity(given["bucket"], "bucket", "bytes") <= 1.05 * traced)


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


def follows_schedule(inputs: Inputs, mechanism: str) -> bool:
    """Return whether to keep the recorded collectives, because the library's would differ."""
    job = inputs.job
    if job is None or job.schedule is None or mechanism != job.mechanism or inputs.coarse:
        return False
    if "shards" in job.settings:
        return False  # The recorded collectives are of two groups.
    schedule, repeated = job.schedule, reduces_every_pass(job.schedule)
    has_size = job.size or "size" in inputs.params
    if has_size and not schedule.payloads[schedule.is_gradient].any():
        return False  # The recorded collectives would never send the gradients.
    unsupported = (
        find_mechanism(mechanism).parameters - find_mechanism(_TRACED).parameters | _STEP_PARAMETERS
    )
    tensors = {len(cycle[0].gradient_sizes) for cycle in schedule.cycles}
    if schedule.buckets.any() and len(tensors) == 1 and 0 not in tensors and not repeated:
        unsupported -= {"bucket"}
    if is_traced_bucket(job, inputs.params):
        unsupported -= {"bucket"}
    if unsupported & set(inputs.params):
        return False
    standard = schedule.is_gradient if mechanism == "local-sgd" else schedule.buckets
    return bool(
        repeated
        or schedule.payloads[~standard].sum() >= NEGLIGIBLE * schedule.payloads.sum()
        or job.overheads.sum() > NEGLIGIBLE * schedule.period * job.step_time
    )


def _update_share(inputs: Inputs, job: Profile, mechanism: Mechanism, workers: int) -> float:
    """Return the parameters that a worker updates, relative to a traced worker."""
    was_sharded = Trait.SHARDED_OPTIMIZER in find_mechanism(job.mechanism).traits
    traced_shards = job.layout.shard if was_sharded else 1
    if Trait.SHARDED_OPTIMIZER not in mechanism.traits:
        return traced_shards
    if "shards" in mechanism.parameters & inputs.params.keys():
        return traced_shards / max(1, parse_quantity(inputs.params["shards"], "shards", "count"))
    if "shards" in mechanism.parameters & job.settings.keys():
        return 1.0
    return traced_shards / workers


def _find_saved_update(inputs: Inputs, mechanism: Mechanism, workers: int) -> float:
    """Return how many seconds longer the optimizer takes on a single worker."""
    job = inputs.job
    if job is None or "update" in inputs.params or Trait.SHARDED_OPTIMIZER not in mechanism.traits:
        return 0.0
    whole = _update_share(inputs, job, find_mechanism("all-reduce"), 1)
    share = _update_share(inputs, job, mechanism, workers)
    return (whole - share) * float(_build_workload(job, 1).updates.mean())


def _rescale_cycle(
    job: Profile, cycle: Workload, params: Mapping[str, Setting], update_share: float
) -> dict[str, Setting]:
    """Convert given times of a pass and an update to that of a whole recorded cycle."""
    names = {"compute", "update"} & set(params)
    if not names:
        return {}
    recorded = _build_workload(job, 1)
    means = {
        "compute": recorded.times.sum(axis=1).mean(),
        "update": update_share * float(recorded.updates.mean()),
    }
    counts = {"compute": job.settings["accumulation"], "update": 1}
    change = sum(counts[n] * (parse_quantity(params[n], n, "time") - means[n]) for n in names)
    seconds = cycle.times.sum(axis=1).mean() + change * float(cycle.settings["steps_per_cycle"])
    return {"compute": max(seconds, 1e-9), "update": 0}


def _choose_resolution(
    job: Profile, mechanism: Mechanism, workers: int, values: Mapping[str, Setting]
) -> tuple[int, float | None]:
    """Return the most layers that a model should have, and the relative size of its buckets."""
    traits = mechanism.traits
    size = max(1.0, parse_quantity(values["size"], "size", "bytes"))
    if Trait.PIPELINE in traits:
        return MAX_PIPELINE_LAYERS, None
    if Trait.BUCKETS in traits:
        bucket = parse_quantity(values.get("bucket", DEFAULT_BUCKET), "bucket", "bytes")
        return MAX_LAYERS, bucket / size
    if Trait.COLLECTIVES in traits and Trait.LOCAL_STEPS not in traits:
        return MAX_LAYERS, None
    if Trait.SERVER not in traits and mechanism.is_bundled:
        return 1, None  # Nothing waits for a single layer.
    if workers * MAX_SERVER_LAYERS <= MAX_SERVER_SIZE:
        return MAX_SERVER_LAYERS, None
    # Layers let computation and transfers overlap, which saves at most the shorter of the two.
    rate = parse_quantity(values.get("bandwidth", DEFAULT_BANDWIDTH), "bandwidth", "bytes/s")
    rate *= parse_quantity(values.get("shards", 1), "shards", "count")
    times = job.steps[0].local, 2 * workers * size / max(rate, 1.0)
    useful = int(min(times) / sum(times) / OVERLAP_PER_LAYER)
    return max(1, min(useful, MAX_SERVER_SIZE // workers)), None


def _describe_step(
    inputs: Inputs, mechanism: Mechanism, workload: Workload, update_share: float, has_phases: bool
) -> dict[str, Setting]:
    """Return the distributions of a pass and an update, rescaled to any given means."""
    assert inputs.job is not None
    step, apply = _fit_distributions(workload)
    passes = 1 if "accumulation" in mechanism.parameters else inputs.job.settings["accumulation"]
    values: dict[str, Setting] = {
        "compute": float(f"{passes * step.mean():.6g}"),
        "update": float(f"{update_share * apply.mean():.4g}"),
    }
    if "step" not in mechanism.parameters:
        values["spread"] = step.cv()
    if isinstance(step, Phases) and not has_phases:
        step = step.total
    for name, distribution in (("step", step), ("apply", apply)):
        parameter = _MEANS[name]
        mean = parse_quantity(inputs.params.get(parameter, values[parameter]), parameter, "time")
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
    if bucket is not None and not (inputs.coarse and "layers" in inputs.params):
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


def _count_steps_per_exchange(
    job: Profile, mechanism: Mechanism, values: Mapping[str, Setting]
) -> float:
    """Return the work between two exchanges, in recorded steps."""
    steps = 1.0
    if mechanism.traits & {Trait.SHARDED_PARAMETERS, Trait.PIPELINE}:
        return 1 / job.settings["accumulation"]  # Every pass communicates.
    if "accumulation" in mechanism.parameters:
        steps = (
            parse_quantity(values["accumulation"], "accumulation", "count")
            / job.settings["accumulation"]
        )
    if Trait.LOCAL_STEPS in mechanism.traits and "period" in mechanism.parameters:
        defaults = {p.name: float(p.value) for p in _load_model(mechanism.file).parameters}
        period = values.get("period", defaults["period"])
        steps *= parse_quantity(period, "period", "count")
    return steps


def _describe_buckets(job: Profile, writes: Floats, bucket: float) -> dict[str, Setting]:
    """Keep the latency of the buckets that merging layers has removed; `bucket` is relative."""

    def count_buckets(sizes: Floats) -> int:
        closed, filled, limit = 0, 0.0, bucket * sizes.sum()
        for size in sizes[sizes > 0].tolist():
            filled += size
            if filled >= limit:
                closed, filled = closed + 1, 0.0
        return max(1, closed + (filled > 0))

    tensors = np.maximum(select_typical(job.steps)[0].gradient_sizes, 0.0)
    ratio = count_buckets(tensors) / count_buckets(writes)
    return {"calls_per_bucket": round(ratio, 4)} if ratio > 1 else {}
