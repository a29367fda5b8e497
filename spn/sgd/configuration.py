"""Choice of a library model and its parameter values for a mechanism and a number of workers."""

from __future__ import annotations

import math
import os
from collections.abc import Container, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cache, lru_cache, partial
from pathlib import Path

import numpy as np

from spn.core.distributions.base import Distribution, Floats
from spn.core.errors import ModelError, make_error, suggest
from spn.core.files import write
from spn.core.formatting import quantity
from spn.core.model import FileSetting, Model, declare_sample_size
from spn.core.net.model import timed_transitions
from spn.core.resources import folder
from spn.core.source import Source
from spn.experiments.runner import Point
from spn.io.loading import Setting, find, list_own_declarations, load, overridable_names, parse
from spn.lang.format import format_source
from spn.sgd.inputs import Inputs, evaluate
from spn.sgd.profile import DEFAULT_BUCKET, Profile, reduces_every_pass, select_typical
from spn.sgd.variants import Variation, fit_variation
from spn.sgd.workload import Table, Workload, build_workload, follow_schedule

MAX_LAYERS = 32
MAX_CACHED_WORKERS = 64
MAX_PIPELINE_LAYERS = 128
COARSE_LAYERS = 12
# Layers, and layers times workers, in a net that has places for every worker.
MAX_NAMED_LAYERS, MAX_NAMED_SIZE = 10, 256
OVERLAP_PER_LAYER = 0.02  # of a step
SIMILAR_WORKERS = 1.25  # ratio of step times within which averaging is accurate to about 1 %
DEFAULT_BANDWIDTH = 1.25e9  # bytes/s, as in the library
NEGLIGIBLE = 0.01  # of a step's time or bytes
# Parameters that change a step itself, so that its recorded schedule no longer applies.
_STEP_PARAMETERS = frozenset({"accumulation", "apply", "run_length"})
# Parameters of the workload in which mechanisms can differ without running another job.
_MECHANISM_CHOICES = frozenset({"batch", "compression", "unfold"})
LINK_LOADS = ("network", "downlink")  # measures of the library that are proportional to steps
_COMMENTS = {"run_length": "  // predict again for another period or accumulation"}
_TRACED = "sgd/traced.spn"
_FILES = {"async-ps": "async_server", "sync-ps": "sync_server"}
_SYNONYMS = {
    "ddp": "all-reduce",
    "allreduce": "all-reduce",
    "ring": "all-reduce",
    "stale-sync": "ssp",
    "zero-1": "zero1",
}
_SYNONYMS |= {stem.replace("_", "-"): name for name, stem in _FILES.items()}


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Configuration:
    """A model file with parameter values, and tables whose columns are array parameters."""

    mechanism: str
    workers: int
    file: Path
    values: dict[str, Setting]
    tables: dict[str, Table] = field(default_factory=dict)
    recorded_steps: int = 0  # behind the distributions; 0 without a trace
    period: int = 1  # recorded steps between two exchanges
    omissions: tuple[str, ...] = ()  # measured properties for which the model has no parameter

    @property
    def params(self) -> dict[str, Setting]:
        """All overrides for :func:`spn.load`."""
        arrays: dict[str, list[list[str]]] = {}
        for table in self.tables.values():
            for title, cells in table.items():
                arrays.setdefault(title.partition("[")[0], []).append(cells)
        arrays.pop("name", None)
        return {
            n: f"[{', '.join(np.ravel(c, order='F'))}]" for n, c in arrays.items()
        } | self.values

    @property
    def replaced_names(self) -> set[str]:
        """The names whose declared values do not apply."""
        return {*self.params, *["spread"] * ("step" in self.values)}

    def load(self) -> Model:
        """Build the model."""
        return _load_model(self.file, **self.params)

    def point(self) -> Point:
        """Return the experiment that computes the throughput."""
        return Point(
            {"mechanism": self.mechanism, "workers": self.workers},
            partial(_load_model, self.file),
            self.params,
            transform=keep_throughput,
        )

    def outline(self) -> Configuration:
        """Return the mechanism with a net small enough to draw."""
        small = {"workers": min(2, self.workers), "layers": 1, "microbatches": 2, "unfairness": 0}
        values: dict[str, Setting] = {
            n: self.values[n]
            for n in ("compute", "update", "size", "bandwidth", "step", "apply")
            if n in self.values
        }
        declared = parameter_names(self.mechanism)
        values |= {name: value for name, value in small.items() if name in declared}
        return replace(
            self,
            workers=small["workers"],
            file=mechanism_file(self.mechanism),
            values=values,
            tables={},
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
        others = dict(self.values)
        if any(o.name == "layers" and not o.has_effect for o in model.overrides) and self.tables:
            del others["layers"]
        for p in model.parameters:
            if others.pop(p.name, None) is not None:
                text = p.word or (
                    str(p.value) if p.kind == "count" else quantity(p.value, p.dimension, 7)
                )
                lines.append(f"param {p.name} : {p.kind} = {text}{_COMMENTS.get(p.name, '')}")
        sizes = [self.recorded_steps, *(getattr(v, "sample_size", 0) for v in others.values())]
        if any(sizes):
            lines.append(declare_sample_size(min(filter(None, sizes))))
        if "operations" in self.tables and "step" not in list_own_declarations(self.file):
            others.pop("step", None)  # The library derives it from the table of operations.
            if "spread" not in self.values:
                lines.append("param spread : number = 0  // the table gives the variation")
        tables = dict(self.tables)
        for name, value in others.items():
            text = value.literal("s") if isinstance(value, Distribution) else str(value)
            if text.startswith("["):
                tables[name] = {name: text.strip("[]").split(",")}
            else:
                lines.append(f"dist {name} = {text}")
        files = {
            path.with_suffix(f".{name}.csv"): _format_csv(table) for name, table in tables.items()
        }
        lines += ["", *(f'import "{file.name}"' for file in files)]
        files[path] = format_source(Source(path.name, "\n".join(lines)))
        for file, text in files.items():
            write(text.encode(), file)
        return list(files)


def _load_model(file: Path, /, **params: Setting) -> Model:
    """Build a model. A prediction needs the same one several times, so small ones are kept."""
    # Text in quotes names a data file, which may change like a user's model.
    is_plain = all(
        type(x) in (bool, int, float, str) and '"' not in str(x) for x in params.values()
    )
    is_small = int(str(params.get("workers", 1))) <= MAX_CACHED_WORKERS
    if is_plain and is_small and file.is_relative_to(folder("models")):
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
    own = () if inputs.job else tuple(list_own_declarations(mechanism_file(mechanism)))
    # Such a distribution was aligned for only one number of workers.
    own += tuple(name for name, value in inputs.params.items() if "workers" in str(value))
    return {p: d.mean() for _, p, d in _find_misaligned(inputs, mechanism, workers, own)}


def _find_misaligned(
    inputs: Inputs, mechanism: str, workers: int, names: Container[str]
) -> Iterator[tuple[str, str, Distribution]]:
    """Yield each named distribution that differs from the parameter that stands for its mean."""
    for name, parameter in (("step", "compute"), ("apply", "update")):
        if name not in names or not {name, parameter} <= parameter_names(mechanism):
            continue
        coarse = configure(replace(inputs, coarse=True), mechanism, workers)
        probe = f'import "{coarse.file.resolve().as_posix()}"\ntimed `<probe>` : -> ~ {name}'
        model = parse(probe, params=coarse.params)
        (timed,) = (t for t in timed_transitions(model.net) if t.name == "<probe>")
        mean = timed.distribution.mean()
        (declared_mean,) = (float(p.value) for p in model.parameters if p.name == parameter)
        if math.isfinite(mean) and not math.isclose(mean, declared_mean, rel_tol=1e-3):
            yield name, parameter, timed.distribution


def find_unequal_inputs(inputs: Inputs, pair: tuple[str, str], workers: int) -> list[str]:
    """Return the values of the workload and the network that users' files set differently."""
    declarations = [list_own_declarations(mechanism_file(m)) for m in pair]
    if pair[0] == pair[1] or not any(declarations):
        return []
    library = (folder("models") / "library" / file for file in ("workers.spn", "network.spn"))
    names = {name for file in library for name in overridable_names(file)} - _MECHANISM_CHOICES
    names &= parameter_names(pair[0]) & parameter_names(pair[1])
    first, second = (configure(inputs, mechanism, workers) for mechanism in pair)
    names &= {*declarations[0], *declarations[1]} - (first.replaced_names & second.replaced_names)
    # Distributions and arrays are compared by their text.
    values: list[dict[str, object]] = [{**own} for own in declarations]
    for own, configuration in zip(values, (first, second), strict=True) if names else ():
        with suppress(ModelError):  # The table reports an invalid configuration.
            own.update({p.name: p.value for p in configuration.load().parameters})
    return sorted(name for name in names if values[0].get(name) != values[1].get(name))


def keep_throughput(model: Model) -> Model:
    """Drop the measures that a prediction does not report."""
    measures = tuple(m for m in model.measures if m.name in ("steps", *LINK_LOADS))
    if not any(m.name == "steps" for m in measures):
        help = (
            "define the steps of all workers per second, as in measure steps = throughput(update)"
        )
        raise make_error(ModelError, "E0201", f"{model.name} has no measure steps", help=help)
    return replace(model, measures=measures)


def _format_csv(table: Table) -> str:
    columns = [[title, *cells] for title, cells in table.items()]
    padded = [[cell.rjust(max(map(len, column))) for cell in column] for column in columns]
    return "".join(", ".join(row) + "\n" for row in zip(*padded, strict=True))


def canonical_name(mechanism: str) -> str:
    """Return the standard spelling of a mechanism's name; a file name is unchanged."""
    name = mechanism.strip().lower().replace("_", "-")
    return mechanism if name.endswith(".spn") else _SYNONYMS.get(name, name)


@cache
def list_mechanisms() -> tuple[str, ...]:
    """Return the names of the mechanisms in the library."""
    files = (folder("models") / "sgd").glob("*.spn")
    return tuple(sorted({canonical_name(file.stem) for file in files} - {"traced"}))


def mechanism_file(mechanism: str) -> Path:
    """Return the model file of a library mechanism or of the user's own."""
    if mechanism.endswith(".spn"):
        return find(mechanism)
    shipped = folder("models") / "sgd"
    if mechanism not in (names := list_mechanisms()):
        notes = [f"give a .spn file or one of {', '.join(names)}"]
        raise make_error(
            ModelError,
            "E0201",
            f"there is no mechanism {mechanism}",
            help=suggest(mechanism, names),
            notes=notes,
        )
    return shipped / f"{_FILES.get(mechanism, mechanism.replace('-', '_'))}.spn"


def parameter_names(mechanism: str) -> frozenset[str]:
    """Return the names that can be set in a mechanism's model."""
    if mechanism.endswith(".spn"):  # A user's file may change between two calls.
        return frozenset(overridable_names(mechanism_file(mechanism)))
    return _list_bundled_parameters(mechanism)


@cache
def _list_bundled_parameters(mechanism: str) -> frozenset[str]:
    return frozenset(overridable_names(mechanism_file(mechanism)))


def configure(
    inputs: Inputs, mechanism: str, workers: int, *, editable: bool = False
) -> Configuration:
    """Combine the traced workload, a mechanism and the network; given values take precedence.

    Unless the result has to be `editable`, layers that share a bucket are merged to save time.
    """
    inputs = replace(inputs, coarse=inputs.coarse or "layers" in inputs.params)
    job, traced = inputs.job, follows_schedule(inputs, mechanism)
    file, declared = (
        mechanism_file(_TRACED if traced else mechanism),
        parameter_names(_TRACED if traced else mechanism),
    )
    values = _choose_defaults(inputs, file)
    tables: dict[str, Table] = {}
    period, slowest = job.schedule.period if job and job.schedule else 1.0, 1.0
    if job is not None:
        size = job.size or evaluate(inputs.params.get("size", 1), "size", "bytes")
        values |= {"size": size, **job.settings}
        layers, bucket = _choose_resolution(job, declared, workers, values | dict(inputs.params))
        if bucket and mechanism in ("all-reduce", "zero1") and not (editable or inputs.coarse):
            layers = min(layers, int(1 / bucket) + 2)
        share = _update_share(inputs, job, mechanism, workers)
        if traced:
            if "update" in inputs.params and (recorded := _build_workload(job, 1).updates.mean()):
                share = evaluate(inputs.params["update"], "update", "time") / float(recorded)
            new_bucket = bucket if "bucket" in inputs.params else None
            workload = _follow_schedule(job, size, new_bucket, share)
            inputs = inputs.with_params(_rescale_cycle(job, workload, inputs.params, share))
        else:
            period = _count_steps_per_exchange(job, file, declared, values | dict(inputs.params))
            values["run_length"] = max(1, period * job.settings["accumulation"])
            workload = _build_workload(
                job,
                max(1, layers),
                bucket,
                length=period,
                has_barrier=period < 2 and has_barrier(mechanism),
            )
            workload = replace(workload, updates=workload.updates * share)
        passes = 1 if "accumulation" in declared else job.settings["accumulation"]
        values |= _describe_step(workload, passes, declared) | workload.settings
        if layers and "fine" in declared and not inputs.coarse:
            values |= {
                "fine": True,
                "operations": len(workload.names),
                "variants": len(fit_variation(workload.times).frequency),
            }
            tables = _describe_operations(workload, size)
            if not {"prefetch", "stages"} & declared and not mechanism.endswith(".spn"):
                values.pop("layers", None)  # the table replaces it
        else:
            most = COARSE_LAYERS if layers >= MAX_LAYERS else 1
            values["layers"] = min(most, max(1, int(np.count_nonzero(workload.writes))))
        if bucket is not None and "calls_per_bucket" in declared and "layers" not in inputs.params:
            writes = workload.writes if tables else np.ones(int(str(values["layers"])))
            values |= _describe_buckets(job, writes, bucket)
        slowest = float(workload.slowdown.max()) if workers > 1 else 1.0
        if (
            (workload.slowdown != 1).any()
            and "kinds" in declared
            and not {"slowest", "kinds"} & set(inputs.params)
        ):
            tables["workers"] = _describe_workers(workload.slowdown, workers)
            values["kinds"] = len(tables["workers"]["members"])
    if _is_measured_ring(inputs, declared) and workers > inputs.per_node > 1:
        inputs = inputs.with_params({"per_node": 1})  # its rate includes the links within nodes
    if "spread" in inputs.params:
        values.pop("step", None)
    omissions = tuple(_list_omissions(inputs, values, slowest, declared))
    values = {"workers": workers} | {
        n: v for n, v in (values | dict(inputs.params)).items() if n in declared
    }
    return Configuration(
        mechanism=mechanism,
        workers=workers,
        file=file,
        values=values,
        tables=tables,
        recorded_steps=len(job.steps) if job else 0,
        period=max(1, int(period)),
        omissions=omissions,
    )


def _choose_defaults(inputs: Inputs, file: Path) -> dict[str, Setting]:
    """Return the measured network and, without a trace, an optimizer that takes no time."""
    values: dict[str, Setting] = {name: value for name, (value, _) in inputs.network().items()}
    if inputs.job is None:
        # The library's random optimizer time is an example, which must not enter a prediction.
        optimizer = {"update": "0 s", "apply": "det(update)"}
        own = list_own_declarations(file)
        values |= {name: value for name, value in optimizer.items() if name not in own}
    return values


def _is_measured_ring(inputs: Inputs, declared: frozenset[str]) -> bool:
    """Return whether the bandwidth is that of a ring over all devices, and the model has one too."""
    link = inputs.links().get("")
    has_blocks = "stages" in declared or "shards" in declared & inputs.params.keys()
    is_flat = "algorithm" in declared and not has_blocks
    return bool(is_flat and link and link.of_ring and "bandwidth" not in inputs.params)


def _list_omissions(
    inputs: Inputs, values: Mapping[str, Setting], slowest: float, declared: frozenset[str]
) -> Iterator[str]:
    """Describe the measured `values` that matter for any mechanism, but that a model lacks."""
    job = inputs.job
    if slowest > 1 + 2 * NEGLIGIBLE and "kinds" not in declared:
        yield f"a rank that is {slowest - 1:.0%} slower than the average"
    is_relevant = {
        "update": job
        and "apply" not in declared
        and float(str(values["update"])) > NEGLIGIBLE * job.step_time,
        "size": job and job.size,
        "compression": values.get("compression", 1) != 1,
        "bandwidth": values.get("bandwidth"),
        "delay": values.get("delay"),
    }
    for name, matters in is_relevant.items():
        if matters and name not in declared:
            yield f"the measured {name}"


_build_workload = lru_cache(maxsize=16)(build_workload)
_follow_schedule = lru_cache(maxsize=2)(follow_schedule)


def follows_schedule(inputs: Inputs, mechanism: str) -> bool:
    """Return whether to keep the recorded collectives, because the library's would differ."""
    job = inputs.job
    if job is None or job.schedule is None or mechanism != job.mechanism or inputs.coarse:
        return False
    schedule, repeated = job.schedule, reduces_every_pass(job.schedule)
    has_size = job.size or "size" in inputs.params
    if has_size and not schedule.payloads[schedule.is_gradient].any():
        return False  # The recorded collectives would never send the gradients.
    unsupported = parameter_names(mechanism) - parameter_names(_TRACED) | _STEP_PARAMETERS
    tensors = {len(cycle[0].gradient_sizes) for cycle in schedule.cycles}
    if schedule.buckets.any() and len(tensors) == 1 and 0 not in tensors and not repeated:
        unsupported -= {"bucket"}
    if unsupported & set(inputs.params):
        return False
    standard = schedule.is_gradient if mechanism == "local-sgd" else schedule.buckets
    return bool(
        repeated
        or schedule.payloads[~standard].sum() >= NEGLIGIBLE * schedule.payloads.sum()
        or job.overheads.sum() > NEGLIGIBLE * schedule.period * job.step_time
    )


def _update_share(inputs: Inputs, job: Profile, mechanism: str, workers: int) -> float:
    """Return the parameters that a worker updates, relative to a traced worker."""
    shards = {
        "zero1": workers,
        "fsdp": evaluate(inputs.params.get("shards", workers), "shards", "count"),
    }
    return (job.workers if job.mechanism in shards else 1) / max(1, shards.get(mechanism, 1))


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
    change = sum(counts[n] * (evaluate(params[n], n, "time") - means[n]) for n in names)
    seconds = cycle.times.sum(axis=1).mean() + change * float(cycle.settings["steps_per_cycle"])
    return {"compute": max(seconds, 1e-9), "update": 0}


def _choose_resolution(
    job: Profile, declared: frozenset[str], workers: int, values: Mapping[str, Setting]
) -> tuple[int, float | None]:
    """Return how many layers a model needs (0 for none), and the relative size of its buckets."""
    size = max(1.0, evaluate(values["size"], "size", "bytes"))
    if "microbatches" in declared:
        return MAX_PIPELINE_LAYERS, None
    if "period" in declared:
        return 1, None
    if "algorithm" in declared:
        return MAX_LAYERS, evaluate(values.get("bucket", DEFAULT_BUCKET), "bucket", "bytes") / size
    layers = min(MAX_NAMED_LAYERS, MAX_NAMED_SIZE // workers)
    if "sharing" in declared:
        # Layers let computation and transfers overlap, which saves at most the shorter of the two.
        rate = evaluate(values.get("bandwidth", DEFAULT_BANDWIDTH), "bandwidth", "bytes/s")
        rate *= evaluate(values.get("shards", 1), "shards", "count")
        times = job.steps[0].local, 2 * workers * size / max(rate, 1.0)
        layers = min(layers, int(min(times) / sum(times) / OVERLAP_PER_LAYER))
    return layers if layers > 1 else 0, None


def _describe_step(
    workload: Workload, passes: float, declared: frozenset[str]
) -> dict[str, Setting]:
    """Return the distributions of a pass and an update, in terms of their means if possible."""
    times = fit_variation(workload.times).combine(np.full((1, len(workload.names)), passes))
    (mean, deviation), update = times.total(), float(workload.updates.mean())
    compute = "compute" if "compute" in declared else f"{mean:.7g} s"
    update_mean = "update" if "update" in declared else f"{update:.7g} s"
    apply = f"gamma(mean = {update_mean}, cv = {workload.updates.std() / (update or 1):.3f})"
    if workload.updates.std() > NEGLIGIBLE * mean:  # Only then can its shape decide a barrier.
        apply = _format_variants(fit_variation(workload.updates[:, None]), update_mean)
    values: dict[str, Setting] = {
        "compute": float(f"{mean:.6g}"),
        "update": float(f"{update:.4g}"),
        "step": _format_variants(times, compute),
        "apply": apply,
    }
    return values if "step" in declared else values | {"spread": deviation / mean}


def has_barrier(mechanism: str) -> bool:
    """Return whether all workers wait for the slowest in each exchange, as far as is known."""
    return mechanism in ("sync-ps", "checkpoint") or "algorithm" in parameter_names(mechanism)


def _count_steps_per_exchange(
    job: Profile, file: Path, declared: frozenset[str], values: Mapping[str, Setting]
) -> float:
    """Return the work between two exchanges, in recorded steps."""
    steps = 1.0
    if "accumulation" in declared and "prefetch" not in declared:
        steps = (
            evaluate(values["accumulation"], "accumulation", "count") / job.settings["accumulation"]
        )
    if "period" in declared and file.is_relative_to(folder("models")):
        period = values.get("period") or {p.name: p.text for p in load(file).parameters}["period"]
        steps *= evaluate(period, "period", "count")
    return steps


def _format_variants(times: Variation, mean_text: str) -> str:
    """Write the variants of one operation as a distribution whose mean is `mean_text`."""
    mean, deviation = times.total()
    parts = [
        f"{p:.12g}: gamma(mean = {m / mean:.6g} * {mean_text}, cv = {np.sqrt(v) / (m or 1):.3g})"
        for p, m, v in zip(times.frequency, times.mean[0].clip(0), times.variance[0], strict=True)
    ]
    single = f"gamma(mean = {mean_text}, cv = {deviation / mean:.3g})"
    return single if len(parts) == 1 else f"mix({', '.join(parts)})"


def _describe_operations(workload: Workload, size: float) -> dict[str, Table]:
    times, operations = fit_variation(workload.times), {"name": workload.names}
    cv = np.sqrt(times.variance) / np.maximum(times.mean, 1e-9)
    for v in range(len(times.frequency)):
        index = f"[{v + 1}]" if len(times.frequency) > 1 else ""
        operations[f"duration{index}"] = [f"{max(t, 0.0) * 1e3:.4f} ms" for t in times.mean[:, v]]
        operations[f"cv{index}"] = [f"{c:.3f}" for c in cv[:, v]]
    for title, amounts in (("reads", workload.reads), ("writes", workload.writes)):
        if amounts.any():
            operations[title] = [f"{b:.8g} B" for b in amounts / amounts.sum() * size]
    tables = {"operations": operations}
    if len(times.frequency) > 1:
        tables["variants"] = {"frequency": [f"{p:.6g}" for p in times.frequency]}
    return tables | ({"collectives": workload.collectives} if workload.collectives else {})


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


def _describe_workers(slowdown: Floats, workers: int) -> Table:
    """Group similar workers in the traced proportions. The slowest stays apart, for barriers."""
    ordered = np.sort(slowdown)
    levels = np.log(ordered / ordered[0]) // math.log(SIMILAR_WORKERS)
    starts = np.union1d(np.flatnonzero(np.diff(levels)) + 1, [len(ordered) - 1])
    faster = np.clip(np.round(starts * workers / len(ordered)), 1, workers - 1).astype(int)
    groups = zip(np.diff([0, *faster, workers]), np.split(ordered, starts), strict=True)
    kinds = [(n, group.mean()) for n, group in groups if n] if workers > 1 else [(1, 1.0)]
    return {"members": [str(n) for n, _ in kinds], "slowdown": [f"{s:.4f}" for _, s in kinds]}


def as_traced(inputs: Inputs, job: Profile) -> Inputs:
    """Drop the user's changes, but keep the given values that the trace does not determine."""
    missing = {"size"} if job.size is None else set()
    if job.link is None:
        missing |= {"bandwidth", "delay"} if job.size or "size" in inputs.params else set()
    params = {name: value for name, value in inputs.params.items() if name in missing}
    return replace(inputs, params=params, benchmarks=() if job.link else inputs.benchmarks)
