"""Stage 1 of a prediction: read the arguments and the files.

:func:`parse_request` brings the arguments of ``spn.predict`` or ``spn.plan`` into one form, a
:class:`Request`. :func:`read_request` then combines the parsed traces, the benchmarks and a
transformer's ``config.json`` with the given values to :class:`Inputs`. These describe the job and
its hardware for any number of workers. No net is built here.
"""

import inspect
import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import Any

from spn.core.errors import ModelError, require, suggest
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
from spn.sgd.mechanism import Mechanism, MechanismSource, Trait, find_mechanism, is_zero3
from spn.sgd.model.compute import advise_step_time, estimate_compute
from spn.sgd.model.host_update import find_host_share
from spn.sgd.model.inputs import ClusterSource, Inputs, read_inputs
from spn.sgd.model.scenario import TrainingPlan, read_values
from spn.sgd.model.settings import CORRECTIONS, SETTINGS, convert_value, split_values
from spn.sgd.model.terms import Dtype, Terms, check_terms, convert_global_batch, parse_params
from spn.sgd.prediction import intervals
from spn.sgd.prediction.request.logged import (
    check_logged_memory,
    divide_logged_step,
    forget_passes,
    list_logged_values,
    match_logged_rate,
    require_logged_size,
)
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
    if not all("accumulation" in mechanism.parameters for mechanism in mechanisms):
        inputs = forget_passes(inputs)
    _require_recorded_offload(inputs)
    if "compute" not in request.params:
        require_logged_size(inputs.job)
        _require_recorded_batch(inputs)
        inputs = match_logged_rate(inputs)
    if not _is_unknown(request.params.get("compute")):
        inputs = divide_logged_step(inputs, bool(inputs.settings.size) or "size" in request.params)
    tensor = inputs.given_terms.tensor or inputs.tensor
    require(tensor == inputs.tensor, "tensor", f"the traced degree {inputs.tensor}", tensor)
    if exact:
        inputs = _mark_exact(inputs, exact, mechanisms)
    inputs = _add_peak_setup(inputs, mechanisms)
    inputs = check_logged_memory(inputs, (mechanisms or [find_default_mechanism(inputs.job)])[0])
    is_timed = bool(inputs.job or request.params.keys() & {"compute", "step"})
    return _estimate_missing_time(inputs, mechanisms, is_timed)


def _require_recorded_offload(inputs: Inputs) -> None:
    """Refuse to move the parameters of a traced job between its device and its host."""
    job = inputs.job
    given = inputs.given_terms.offload
    if job is None or given is None or not job.steps[0].on_device:
        return
    # An optimizer on the device needs the parameters there.
    if job.recording.facts.get("offload", given and bool(find_host_share(job))) != given:
        message = "offload differs from the recording, whose times and memory depend on it"
        raise make_job_error(message, help="record the job with that setting")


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


def _read_sources(
    request: Request, sources: Sources, cluster: ClusterSource | None, values: dict[str, Setting]
) -> Inputs:
    """Parse the values and analyse the job. A log or a config.json may supply the size."""
    terms, settings = parse_params(values, request.mechanisms)
    has_server = any(Trait.SERVER in mechanism.traits for mechanism in request.mechanisms)
    shape = sources.shape
    read = partial(
        read_inputs, sources, cluster=cluster, has_server=has_server, **request.reader_options
    )
    inputs = read(settings=settings)
    taken = {*request.params, *list_declared(request.mechanisms) & {"parameters", "dtype"}}
    implied = logged = list_logged_values(inputs.job, taken, bool(shape))
    if inputs.job and inputs.tensor > 1 and (shape or terms.parameters or "parameters" in logged):
        # Each device of a tensor-parallel group has only its share of the parameters.
        implied = logged | {"tensor": inputs.tensor}
    if implied:
        values = implied | values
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
    names = frozenset([*logged, "size"] if "parameters" in logged else logged)
    return replace(
        inputs, given_terms=replace(terms, shape=shape), coarse=request.coarse, logged=names
    )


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
    """Return the traced mechanism, the one that a log states, or all-reduce."""
    return find_mechanism((job.stated.mechanism or job.mechanism) if job else "all-reduce")


def list_declared(mechanisms: Iterable[Mechanism]) -> set[str]:
    """Return the parameters that any of the mechanisms has, and the corrections to all nets."""
    return {name for m in mechanisms for name in m.parameters}.union(CORRECTIONS)


def with_unknowns(inputs: Inputs, requested: Params) -> dict[str, Setting]:
    """Return the values of the inputs, and "fit" for each parameter that is `requested` so."""
    return {
        **inputs.params,
        **{name: FIT for name, value in requested.items() if _is_unknown(value)},
    }
