"""Stage 1 of a prediction: read the arguments and the files.

:func:`parse_request` brings the arguments of ``spn.predict`` or ``spn.plan`` into one form, a
:class:`Request`. :func:`read_request` then combines the parsed traces, the benchmarks and a
transformer's ``config.json`` with the given values to :class:`Inputs`. These describe the job and
its hardware for any number of workers. No net is built here.
"""

import inspect
import math
import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import islice
from statistics import median
from typing import Any

from spn.core.errors import ModelError, SpnError, require, suggest
from spn.core.formatting import count
from spn.core.immutable import immutable
from spn.core.keywords import check_keywords, convert_mapping
from spn.core.note import Note
from spn.core.shell import quote
from spn.experiments.runner import Context
from spn.experiments.sweep import MAX_POINTS, check_point_count
from spn.lang.overrides import Params, Setting
from spn.sgd.caveat import make_caveat
from spn.sgd.errors import make_job_error, make_parameter_error
from spn.sgd.hardware.cluster import parse_quantity
from spn.sgd.job.profile import Profile
from spn.sgd.job.transformer import Transformer
from spn.sgd.job.variation import list_loader_waits
from spn.sgd.mechanism import Mechanism, MechanismSource, Trait, find_mechanism, is_zero3
from spn.sgd.model.compute import advise_step_time, estimate_compute
from spn.sgd.model.inputs import ClusterSource, Inputs, read_inputs
from spn.sgd.model.scenario import TrainingPlan, read_values
from spn.sgd.model.settings import CORRECTIONS, SETTINGS, convert_value, split_values
from spn.sgd.model.terms import Dtype, Terms, check_terms, convert_global_batch, parse_params
from spn.sgd.prediction import intervals
from spn.sgd.reading.sources import PARSER_OPTIONS, Sources
from spn.solvers import Simulation

Mechanisms = MechanismSource | Iterable[MechanismSource]

FIT = "fit"  # as a parameter value, marks the parameter as unknown
EXACT = "exact"  # as a parameter name, lists the inputs that are certain
ALL = "all"  # states that every input is exact
# docs/reference/prediction.md discusses the difference.
ZERO3_CAVEAT = make_caveat(
    "zero3 is modelled as PyTorch's FSDP. In two reports on small models, DeepSpeed's ZeRO-3 was up "
    "to 5 times slower: time a run of it, and add that with --measured",
    "W0804",
)
# A logged rate and a logged step time can be averages over different steps. The value is a
# judgement, well below the factor of 2 by which a forgotten pass or worker changes the rate.
RATE_TOLERANCE = 0.2
# Counted as a usual transformer, an unknown architecture has had up to 8 times too many parameters.
# A given number below this share of that count therefore cannot be the whole model.
ADAPTER_SHARE = 0.05
_READER_OPTIONS = ("layout", "mark", "warmup", "step_time", *PARSER_OPTIONS)


@immutable(kw_only=True, eq=False)
class Request:
    """What a user asks for, apart from the files.

    Attributes
    ----------
    mechanisms : list of Mechanism
        Empty if none was named, since the default depends on the trace.
    workers : int, list of int or None
        Numbers of devices, which have not been checked yet.
    rates : list
        The values of ``--bandwidth`` in bytes per second, or else ``[None]`` or ``["fit"]``.
    params : dict
        The values of ``-p`` as written, and those with which all mechanisms were loaded.
    coarse : bool
        Whether to model only the total time and bytes of a step.
    reader_options : dict
        Keywords for :func:`spn.read_profile`.
    warnings : list of Note
        Doubts about the mechanisms, which apply unless there are measured runs.
    """

    mechanisms: list[Mechanism]
    workers: int | list[int] | None
    rates: list[Any]
    params: dict[str, Setting]
    coarse: bool
    reader_options: dict[str, Any]
    warnings: list[Note]

    @property
    def values(self) -> dict[str, Setting]:
        """The parameters, with the first of the rates as ``bandwidth``."""
        return _merge_bandwidth(self.params, self.rates[0])


def split_options(
    function: Callable[..., object], detail: str, options: dict[str, Any]
) -> dict[str, Any]:
    """Check the keywords of a public function, and take out those for reading traces."""
    keywords = *Context.list_keywords(), *Simulation.option_names()
    allowed = {*inspect.signature(function).parameters, *_READER_OPTIONS, *keywords}
    check_keywords(options, allowed - {"options"}, function.__name__)
    require(detail in ("fine", "coarse"), "detail", "fine or coarse", detail)
    level = options.pop("confidence", intervals.CONFIDENCE)
    require(level == intervals.CONFIDENCE, "confidence", "0.9 for prediction intervals", level)
    for name in ("horizon", "replications"):
        value = options.get(name)
        require(value is None, name, "omitted, since predictions are for the long run", value)
    return {name: options.pop(name) for name in _READER_OPTIONS if name in options}


def parse_request(
    mechanism: Mechanisms | None,
    workers: int | Iterable[int] | None,
    bandwidth: object,
    params: Mapping[str, Any] | None,
    detail: str,
    reader_options: dict[str, Any],
) -> Request:
    """Convert the arguments that :func:`spn.predict` documents, and look up the mechanisms."""
    rates = _parse_rates(bandwidth)
    params = convert_mapping(params)
    require(
        "workers" not in params, "workers", "given as --workers or workers=", params.get("workers")
    )
    mechanisms, presets = _read_mechanisms(mechanism, _merge_bandwidth(params, rates[0]))
    preset_workers = presets.pop("workers", None)
    if workers is None and preset_workers is not None:
        workers = int(parse_quantity(preset_workers, "workers", "count"))
    if isinstance(workers, Iterable):
        workers = list(islice(workers, MAX_POINTS + 1))
        check_point_count(len(workers))
    names = split_values(mechanism)
    return Request(
        mechanisms=mechanisms,
        workers=workers,
        rates=rates,
        params=presets | params,
        coarse=detail == "coarse",
        reader_options=reader_options,
        warnings=[ZERO3_CAVEAT] if any(map(is_zero3, names)) else [],
    )


def _merge_bandwidth(params: dict[str, Setting], rate: float | str | None) -> dict[str, Setting]:
    """Return the parameters with the bandwidth, which may be given only once."""
    if rate is None:
        return params
    require("bandwidth" not in params, "bandwidth", "given once", (rate, params.get("bandwidth")))
    return params | {"bandwidth": rate}


def _parse_rates(bandwidth: object) -> list[Any]:
    """Return the rates in bytes per second. An absent or unknown rate is kept as it is."""
    if bandwidth is None or _is_unknown(bandwidth):
        return [bandwidth]
    rates = split_values(bandwidth)
    require(bool(rates), "bandwidth", "at least one rate", rates)
    return [_parse_rate(rate) for rate in rates]


def _parse_rate(rate: Any) -> float:
    try:
        return parse_quantity(rate, "bandwidth", SETTINGS["bandwidth"])
    except ModelError:
        if not os.path.isfile(str(rate)):
            raise
    raise make_parameter_error(
        f"bandwidth must be a rate such as 25Gbit/s, but {rate} is a file",
        help=f"give the output of iperf3 or nccl-tests like a trace: spn predict TRACE {quote(str(rate))}",
    )


def _is_unknown(value: object) -> bool:
    return isinstance(value, str) and value == FIT


def _read_mechanisms(
    sources: Mechanisms | None, params: Params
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
            # One file may have been loaded twice, with different values.
            name = f"{name} #{len(named) + 1}"
        presets = {n: convert_value(v) for n, v in mechanism.presets.items() if n not in params}
        is_changed = name != mechanism.name or mechanism.presets
        named[name] = replace(mechanism, name=name, presets=presets) if is_changed else mechanism
    mechanisms = list(named.values())
    first, *others = mechanisms
    shared = {n: v for n, v in first.presets.items() if all(m.presets.get(n) == v for m in others)}
    for i, mechanism in enumerate(mechanisms):
        if mechanism.presets:
            distinct = {n: v for n, v in mechanism.presets.items() if n not in {*shared, "workers"}}
            # One batch converts the steps of all mechanisms to samples.
            require("batch" not in distinct, "batch", "equal in all models", distinct.get("batch"))
            mechanisms[i] = replace(mechanism, presets=distinct)
    return mechanisms, shared


def read_request(request: Request, sources: Sources, cluster: ClusterSource | None) -> Inputs:
    """Analyse the sources, and add the given values and what follows from them.

    Parameters that are to be fitted get no value.
    """
    mechanisms = request.mechanisms
    values = {name: value for name, value in request.values.items() if not _is_unknown(value)}
    declares_exact = any(EXACT in mechanism.parameters for mechanism in mechanisms)
    exact = () if declares_exact else values.pop(EXACT, ())

    inputs = _read_sources(request, sources, cluster, values)
    inputs = _adopt_declared(inputs, mechanisms)
    check_terms(inputs.given_terms, inputs.terms)
    inputs = inputs.with_terms(global_batch=convert_global_batch(inputs.terms))
    if "compute" not in request.params:
        _require_logged_size(inputs.job)
        _require_recorded_batch(inputs)
        inputs = _match_logged_rate(inputs)
    if not _is_unknown(request.params.get("compute")):
        inputs = _divide_logged_step(inputs)
    tensor = inputs.given_terms.tensor or inputs.tensor
    require(tensor == inputs.tensor, "tensor", f"the traced degree {inputs.tensor}", tensor)
    if exact:
        inputs = _mark_exact(inputs, exact, mechanisms)
    inputs = _add_peak_setup(inputs, mechanisms)
    is_timed = bool(inputs.job or request.params.keys() & {"compute", "step"})
    return _estimate_missing_time(inputs, mechanisms, is_timed)


def _require_logged_size(job: Profile | None) -> None:
    """Ask for the devices of a logged run, since its steps contain their communication."""
    if job and job.lacks_size and not job.recording.facts:
        message = f"{job.path} does not say on how many devices it ran"
        help = (
            "its steps contain the communication and the passes of that run, so give its devices "
            'as --layout data=N, or layout="data=N" in Python. For one device, give --layout data=1'
        )
        raise make_job_error(message, help=help)


def _require_recorded_batch(inputs: Inputs) -> None:
    """Ask for the time of a pass if the given batch is not the recorded one."""
    job = inputs.job
    batch = inputs.given_terms.batch
    if not (job and job.recording.batch and batch) or inputs.terms.counts_tokens:
        return
    if not job.has_batch(batch):
        message = (
            f"the job was recorded with a batch of {job.recording.batch:g} per device and pass, so "
            f"its speed with a batch of {batch:g} is unknown"
        )
        help = (
            "record the job with that batch, or give the time of its forward and backward pass as "
            "-p compute=TIME, or -p compute=fit with a --measured run of that batch. The memory "
            "estimate does not depend on that time"
        )
        raise make_job_error(message, help=help)


def _match_logged_rate(inputs: Inputs) -> Inputs:
    """Check the given batch against the global batch, or the rate of samples, that a log states.

    A log of 524,000 tokens/s and steps of 1 s has 512 samples of 1,024 tokens in a step. With a batch
    of 64, the user has to say whether 8 passes or 8 workers account for them. If the accumulation
    does, the logged step is divided among its passes.
    """
    job = inputs.job
    terms = inputs.terms
    if not (job and terms.batch):
        return inputs
    step_time = median(step.duration for step in job.steps)
    units = {"samples": 1, "tokens": terms.sequence}
    if terms.counts_tokens:
        units = {"tokens": 1}
    logged = [
        (rate * step_time / size, rate, unit)
        for unit, size in units.items()
        if size
        for rate in job.logged_rates.get(unit, [])
    ]
    stated = 0 if terms.counts_tokens or logged else job.logged_batch
    if stated > 0:
        logged = [(stated, stated / step_time, "samples")]

    def is_logged(global_batch: float) -> bool:
        # The rate may be that of the whole job, of a replica or of a device.
        return any(
            math.isclose(samples * parts, global_batch, rel_tol=RATE_TOLERANCE)
            for samples, _, _ in logged
            for parts in (1, job.replicas, job.devices)
        )

    global_batch = terms.global_batch or terms.batch * job.replicas
    passes = inputs.get_count("accumulation")
    # With several workers, `compute` is fitted to the logged run, which then has the given passes.
    is_single = job.logged_workers <= 1
    if not logged or is_logged(global_batch if is_single else global_batch * passes):
        return inputs
    if is_single and is_logged(global_batch * passes):
        return _divide_among_passes(inputs, job, passes)
    samples, rate, unit = max(logged)
    implied = global_batch * passes
    if stated > 0:
        raise _explain_other_batch(job, terms.batch, implied)
    message = (
        f"{job.path} states {rate:,.0f} {unit}/s, or {samples:,.3g} samples per step. That is "
        f"{samples / implied:.2g} times the {implied:,g} that the given batch implies on "
        f"{count(job.devices, 'device')}"
    )
    help = (
        "give the devices of the logged run as --layout data=N, and the passes that each makes in a "
        "step as -p accumulation=N. If the log leaves out padding, give the mean length as -p sequence=N"
    )
    raise make_job_error(message, help=help)


def _explain_other_batch(job: Profile, batch: float, implied: float) -> SpnError:
    """Return the error for a log whose global batch is not the one that the given values imply."""
    message = (
        f"{job.path} states a global batch of {job.logged_batch:,g}, but the given values imply "
        f"{implied:,g} on {count(job.devices, 'device')}"
    )
    passes = job.logged_batch / (batch * job.replicas)
    help = "give the batch of one device and pass, and the devices of the logged run as --layout data=N"
    if passes.is_integer():
        help = (
            f"give -p global_batch={job.logged_batch:.0f} if more workers will share that batch, or "
            f"-p accumulation={passes:.0f} if each will keep its passes"
        )
    return make_job_error(message, help=help)


def _read_sources(
    request: Request, sources: Sources, cluster: ClusterSource | None, values: dict[str, Setting]
) -> Inputs:
    """Parse the values and analyse the job. A config.json supplies the size if nothing else does."""
    terms, settings = parse_params(values, request.mechanisms)
    has_server = any(Trait.SERVER in mechanism.traits for mechanism in request.mechanisms)
    shape = sources.shape
    read = partial(
        read_inputs, sources, cluster=cluster, has_server=has_server, **request.reader_options
    )
    inputs = read(settings=settings)
    if inputs.job and inputs.tensor > 1 and (shape or terms.parameters):
        # Each device of a tensor-parallel group has only its share of the parameters.
        values = {"tensor": inputs.tensor} | values
        terms, settings = parse_params(values, request.mechanisms)
        inputs = read(settings=settings)
    if shape:
        has_size = bool(settings.size or inputs.traced_size)
        if not inputs.traced_size:
            _require_model_size(shape, terms, values)
        derived = _describe_weights(shape, terms, has_size)
        terms, settings = parse_params(derived | values, request.mechanisms)
        if not has_size:
            # With the size, the durations of the traced collectives give the bandwidth.
            inputs = read(settings=settings)
        inputs = replace(
            inputs, settings=settings, derived=frozenset(derived.keys() - values.keys())
        )
    return replace(inputs, given_terms=replace(terms, shape=shape), coarse=request.coarse)


def _require_model_size(shape: Transformer, terms: Terms, values: Params) -> None:
    """Ask for the parameters or the bytes of a model whose configuration does not show them."""
    if not shape.is_understood:
        message = f"the layers or experts of {shape.path} (type {shape.kind!r}) are not understood"
        if values.keys().isdisjoint({"parameters", "size"}):
            help = (
                "give the number of trained parameters, as in -p parameters=7B. For adapters, also "
                "give the bytes of the whole model as -p weights=SIZE"
            )
            raise make_job_error(message, help=help)
        has_adapters = terms.parameters and terms.parameters < ADAPTER_SHARE * shape.parameters
        if has_adapters and "weights" not in values:
            help = "so few parameters seem to be adapters: give the bytes of the whole model as -p weights=SIZE"
            raise make_job_error(message, help=help)
    if shape.is_quantised and "weights" not in values:
        message = f"{shape.path} describes a quantised model, so the size of its weights is unknown"
        help = (
            "give the bytes that the loaded model takes as -p weights=SIZE, which is about the size "
            "of its files unless it is dequantised. If you train adapters, as in QLoRA, also give "
            "their number as -p parameters=N"
        )
        raise make_job_error(message, help=help)


def _describe_weights(shape: Transformer, terms: Terms, has_size: bool) -> dict[str, Setting]:
    """Return the values that a model's shape implies, given whether its gradients are known."""
    dtype = terms.dtype or shape.dtype
    if dtype not in list(Dtype):
        message = f"{shape.path} does not say in which precision the model is trained"
        raise make_job_error(message, help="give -p dtype=bf16 or -p dtype=fp32")
    values: dict[str, Setting] = {"dtype": str(dtype)}
    if not shape.is_understood:
        return values
    # Far fewer trained parameters than the model has are adapters, as in LoRA, which come on top of
    # the frozen weights. The limit of one half is a judgement.
    if terms.parameters and terms.parameters < shape.parameters / 2:
        values["weights"] = (
            (shape.parameters + terms.parameters) * Dtype(dtype).bytes / (terms.tensor or 1)
        )
    elif not has_size:
        values["parameters"] = shape.parameters
    return values


def _adopt_declared(inputs: Inputs, mechanisms: Sequence[Mechanism]) -> Inputs:
    """Take the batch and the accumulation from the mechanisms, unless they are given or traced.

    These also convert steps to samples, so it is not enough that the nets have them.
    """

    def find_common(name: str) -> float | None:
        values = {m.read_default(name) if m.redeclares(name) else None for m in mechanisms}
        return values.pop() if len(values) == 1 else None

    if inputs.terms.batch is None and (batch := find_common("batch")):
        inputs = inputs.with_terms(batch=batch)
    lacks_passes = inputs.job is None and inputs.terms.global_batch is None
    if lacks_passes and (passes := find_common("accumulation")):
        inputs = inputs.with_defaults({"accumulation": int(passes)})
    return inputs


def _divide_logged_step(inputs: Inputs) -> Inputs:
    """Divide a logged step among the passes of the global batch, which it already contains.

    If one device logs 8 s per step with a batch of 4 and a global batch of 32, a pass takes 1 s.
    For a log of several workers, the fit of ``compute`` finds that time instead.
    """
    job = inputs.job
    global_batch = inputs.terms.global_batch
    if (
        not (job and job.logged_workers == 1 and global_batch)
        or inputs.settings.compute is not None
    ):
        return inputs
    passes = global_batch / inputs.batch
    if job.recording.batch:  # Its batch is that of a whole step.
        return inputs
    return _divide_among_passes(inputs, job, passes)


def _divide_among_passes(inputs: Inputs, job: Profile, passes: float) -> Inputs:
    """Give each pass its share of a logged step, apart from the update and the wait for data."""
    others = job.average(lambda step: step.update) + list_loader_waits(job, job.steps).mean()
    timers = {n: replace(run, passes=passes) for n, run in job.timers.items()}
    inputs = replace(inputs, job=replace(job, timers=timers))
    return inputs.with_params({"compute": float(job.step_time - others) / passes})


def _mark_exact(inputs: Inputs, exact: object, mechanisms: Sequence[Mechanism]) -> Inputs:
    """Mark some inputs as certain, or raise ModelError for a name that is no parameter."""
    names = frozenset(map(str, split_values(exact)))
    mechanisms = mechanisms or [find_default_mechanism(inputs.job)]
    allowed = {ALL, *list_declared(mechanisms)}
    for name in sorted(names - allowed):
        message = f"{name} cannot be exact, since it is not a parameter"
        raise make_parameter_error(message, help=suggest(name, sorted(allowed)))
    return replace(inputs, exact=names)


def _add_peak_setup(inputs: Inputs, mechanisms: Sequence[Mechanism]) -> Inputs:
    """Describe the run on ``peak_workers`` devices in which ``peak_memory`` was measured.

    The peak of a sharded run includes only a part of the state, so more of it is activations.
    """
    terms = inputs.given_terms
    if not terms.peak_workers:
        return inputs
    require(terms.peak_memory is not None, "peak_memory", "given with peak_workers", "none")
    if not (terms.peak_mechanism or len(mechanisms) == 1):
        message = "the mechanism of the run with peak_memory is unknown"
        help = "give it, as in -p peak_mechanism=fsdp"
        raise make_parameter_error(message, help=help)
    mechanism = find_mechanism(terms.peak_mechanism) if terms.peak_mechanism else mechanisms[0]
    at_peak = inputs.with_terms(batch=terms.peak_batch or terms.batch)
    values = read_values(at_peak, TrainingPlan(mechanism, int(terms.peak_workers)))
    require("weights" in values, "peak_mechanism", "a model of training", mechanism.name)
    return replace(inputs, peak_setup=(mechanism, values))


def _estimate_missing_time(
    inputs: Inputs, mechanisms: Sequence[Mechanism], is_timed: bool
) -> Inputs:
    """Estimate ``compute`` from the device's peak rate, unless a better source of the time exists."""
    terms = inputs.given_terms
    if not is_timed and all(find_missing_time([m], set()) == "compute" for m in mechanisms):
        inputs = estimate_compute(inputs)
    if (terms.mfu or terms.peak_flops) and "compute" not in inputs.derived:
        help = "leave them out, since the job was timed" if is_timed else advise_step_time(inputs)
        raise make_parameter_error("mfu and peak_flops cannot be used", help=help)
    return inputs


def find_missing_time(mechanisms: Sequence[Mechanism], given_names: set[str]) -> str:
    """Return a parameter for which a model would use the example time of the library, if any."""
    for mechanism in mechanisms:
        names = mechanism.parameters & {"compute", "step", "step_time"}
        declared = mechanism.own_declarations.keys() - {"step_time"}  # an example in checkpoint.spn
        if names and not names & {*given_names, *declared, *mechanism.presets}:
            return min(names)
    return ""


def find_default_mechanism(job: Profile | None) -> Mechanism:
    """Return the traced mechanism, or all-reduce."""
    return find_mechanism(job.mechanism if job else "all-reduce")


def list_declared(mechanisms: Iterable[Mechanism]) -> set[str]:
    """Return the parameters that any of the mechanisms has, and the corrections to all nets."""
    return {name for m in mechanisms for name in m.parameters}.union(CORRECTIONS)


def with_unknowns(inputs: Inputs, requested: Params) -> dict[str, Setting]:
    """Return the values of the inputs, and "fit" for each parameter that is `requested` so."""
    return {
        **inputs.params,
        **{name: FIT for name, value in requested.items() if _is_unknown(value)},
    }
