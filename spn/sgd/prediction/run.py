"""Prediction of training throughput from a trace."""

from __future__ import annotations

import inspect
import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, fields, replace
from functools import partial
from itertools import product, starmap
from typing import TYPE_CHECKING, Any, Literal

import numpy as np

from spn.core import budget
from spn.core.errors import DataError, ModelError, make_error
from spn.core.expr.dimensions import BANDWIDTH
from spn.core.formatting import count
from spn.core.keywords import check_keywords, convert_mapping
from spn.core.result import Estimate, Result
from spn.core.result_table import ResultTable, Row
from spn.experiments.runner import Context
from spn.io.loading import Setting
from spn.sgd.caveat import Caveat, Note
from spn.sgd.empirical import RUN_ERROR
from spn.sgd.hardware.cluster import parse_quantity
from spn.sgd.mechanism import Mechanism, Trait
from spn.sgd.model.configuration import LINK_LOADS, align_means, find_own_means
from spn.sgd.model.inputs import ClusterSource, Inputs, JobSources, read_inputs
from spn.sgd.model.memory import estimate_memory, find_optimizer_ratio
from spn.sgd.model.scenario import Plan, evaluate, parameter_values
from spn.sgd.model.settings import SETTINGS, list_values
from spn.sgd.model.terms import check_terms, parse_request, scale_step, solve_failures
from spn.sgd.prediction import intervals, request
from spn.sgd.prediction.assumptions import list_assumptions
from spn.sgd.prediction.breakdown import explain_prediction, local_time
from spn.sgd.prediction.caveats import find_caveats
from spn.sgd.prediction.fitting import (
    Tuning,
    compare_runs,
    find_logged_run,
    fit_runs,
    list_undetermined,
)
from spn.sgd.prediction.measured import Run, read_runs
from spn.sgd.prediction.patterns import settle_pattern, span_patterns, warn_of_patterns
from spn.sgd.prediction.replay import Replay, configure_traced, replay_job
from spn.sgd.prediction.result import (
    Prediction,
    describe_run,
    find_rate,
    format_bytes,
    format_quantity,
    format_rate,
    format_time,
)
from spn.sgd.prediction.violations import check_plans
from spn.simulation.options import require
from spn.solvers import Simulation

if TYPE_CHECKING:
    from spn.sgd.prediction.measured import Measured

FIT = "fit"  # as a parameter value, marks the parameter as unknown
_READER_OPTIONS = ("layout", "mark", "warmup", "step_time", "column", "unit", "pattern")


def predict(  # noqa: PLR0913
    traces: JobSources = (),
    *,
    mechanism: request.Mechanisms | None = None,
    workers: int | Iterable[int] | None = None,
    cluster: ClusterSource | None = None,
    bandwidth: float | str | Iterable[float | str] | None = None,
    params: Mapping[str, Any] | None = None,
    detail: Literal["fine", "coarse"] = "fine",
    measured: Measured | None = None,
    explain: bool = True,
    percentiles: bool = True,
    preview: Callable[[Prediction], None] | None = None,
    **options: Any,
) -> Prediction:
    """Predict the throughput of distributed training from a profiling trace.

    The trace is reduced to a workload, which is combined with a mechanism and a network from the
    model library and simulated. A trace of several workers is replayed first.

    Parameters
    ----------
    traces : path, Trace, Profile or sequence of them
        A folder from ``spn record`` or the traces of one job, one per rank, and optionally
        the output of nccl-tests or iperf3.
    mechanism : str, path, Model or sequence of them, optional
        Names such as "all-reduce", "async-ps", "ssp", "fsdp" or "1f1b", or models. By default the
        traced mechanism. A model keeps the values with which it was loaded, unless they are given.
    workers : int or iterable of int, optional
        Numbers of devices. By default the traced number and powers of two up to 64.
    cluster : Cluster or path, optional
        The nodes and their network: a TOML file or a preset, as for :func:`spn.read_cluster`.
    bandwidth : float, str or sequence of them, optional
        Payload rate of a node's link, in bytes per second or as text such as "10 Gbit/s". Of
        several rates, the first applies to `measured` and to the explanation.
    params : mapping, optional
        Model parameters, such as ``bucket`` or ``compression``. They replace what the trace shows.
        Numbers are in seconds and bytes. A ``dist`` also takes a Distribution or a Fit.
        The value "fit" marks a parameter to be fitted to `measured`. Terms such as ``batch``,
        ``samples`` and ``price`` add the time and cost of the run; see docs/how-to/plan.md.
    detail : {"fine", "coarse"}
        Whether to model the operations of a step or only its total time and bytes.
    measured : path or DataFrame, optional
        Table of runs, with the columns ``workers``, ``steps_per_s`` and optionally
        ``mechanism``. Parameters that nothing else determines are fitted to it. With runs of
        servers only, that includes the ``update`` of a traced worker.
    explain : bool
        Whether to also find out where the time goes and which changes would help.
    percentiles : bool
        Whether that includes the median and 99th percentile of a step, which take another run.
    preview : callable, optional
        Receives the prediction as soon as its table is complete, before the explanation.
    **options
        ``seed``, ``precision``, ``max_seconds``, ``n_jobs`` and ``progress`` as for
        :func:`spn.sweep`; and the options, such as ``layout``,
        of :func:`spn.read_profile`. ``step_time`` is the time of a step without the profiler, in
        seconds or as text such as "76 ms".

    Returns
    -------
    Prediction
        A :class:`ResultTable` of worker steps per second with 90 % prediction intervals.

    Raises
    ------
    DataError
        If a file cannot be read, or the trace lacks complete steps or needed sizes.
    ModelError
        If a mechanism or parameter is unknown or a value is invalid.

    References
    ----------
    Z. Li, M. Paolieri, L. Golubchik, S.-H. Lin and W. Yan, "Predicting Throughput of Distributed
    Stochastic Gradient Descent", IEEE TPDS 33(11), 2022.

    Examples
    --------
    >>> job = {"compute": "300 ms", "spread": 0, "layers": 1, "size": "100 MB"}
    >>> table = spn.predict(workers=2, bandwidth="1 GB/s", params=job, explain=False)
    >>> round(table["step_time"][0], 3)
    0.4
    """
    reading = split_options(predict, detail, options)
    rates = list_rates(bandwidth)
    params = merge_bandwidth(params, rates[0])
    mechanisms, presets = request.read_mechanisms(mechanism, params)
    workers = take_workers(presets, workers)
    params = presets | params
    with Context.from_options("simulate", options).session() as context:
        inputs = read_request(traces, mechanisms, params, cluster, detail, reading)
        mechanisms = mechanisms or [request.find_default_mechanism(inputs.job)]
        params = with_unknowns(inputs, params)
        plans, runs, warnings = _list_plans(inputs, mechanisms, workers, params, measured)
        basis = fit_basis(inputs, plans, params, runs, warnings, context)
        prediction, results = predict_plans(basis, plans, context)
        table = _add_bandwidths(prediction, basis, plans, rates, context)
        if preview is not None:
            preview(table)
        out_of_time = any(isinstance(row.error, budget.TimeLimitError) for row in table.rows)
        # Parameters that fit equally well can have different bottlenecks.
        if explain and table.complete and not basis.tuning.warnings and not out_of_time:
            prediction = replace(table, rows=prediction.rows)
            prediction = explain_prediction(
                basis.inputs, prediction, results, context, percentiles=percentiles
            )
            return replace(prediction, rows=table.rows)
        return table


@dataclass(frozen=True, slots=True, eq=False)
class Basis:
    """What predictions rest on: the fitted inputs, and the measurements that check them."""

    tuning: Tuning
    runs: Sequence[Run] = ()
    replay: Replay | None = None
    warnings: Sequence[Note] = ()
    assumes_memory: bool = False  # of a device

    @property
    def inputs(self) -> Inputs:
        """The inputs with their fitted values."""
        return self.tuning.inputs


def list_rates(bandwidth: object) -> list[Any]:
    """Return the rates in bytes per second. An absent or unknown rate is kept as it is."""
    if bandwidth is None or _is_unknown(bandwidth):
        return [bandwidth]
    rates = list_values(bandwidth)
    require(bool(rates), "bandwidth", "at least one rate", rates)
    return [parse_quantity(rate, "bandwidth", SETTINGS["bandwidth"]) for rate in rates]


def take_workers(
    presets: dict[str, Setting], workers: int | Iterable[int] | None
) -> int | list[int] | None:
    """Remove the workers with which models were loaded, and return them unless some are given."""
    preset = presets.pop("workers", None)
    if workers is None and preset is not None:
        return int(parse_quantity(preset, "workers", "count"))
    return list(workers) if isinstance(workers, Iterable) else workers


def _is_unknown(value: object) -> bool:
    return isinstance(value, str) and value == FIT


def split_options(
    function: Callable[..., object], detail: str, options: dict[str, Any]
) -> dict[str, Any]:
    """Check the keywords of a public function, and take out those for reading traces."""
    keywords = (x.name for kind in (Context, Simulation) for x in fields(kind))
    allowed = {*inspect.signature(function).parameters, *_READER_OPTIONS, *keywords}
    check_keywords(options, allowed - {"options"}, function.__name__)
    require(detail in ("fine", "coarse"), "detail", "fine or coarse", detail)
    level = options.pop("confidence", intervals.CONFIDENCE)
    require(level == intervals.CONFIDENCE, "confidence", "0.9 for prediction intervals", level)
    for name, value in ((n, options.get(n)) for n in ("horizon", "replications")):
        require(value is None, name, "omitted, since predictions are for the long run", value)
    return {name: options.pop(name) for name in _READER_OPTIONS if name in options}


def merge_bandwidth(
    params: Mapping[str, Setting] | None, bandwidth: float | str | None
) -> dict[str, Setting]:
    """Return the parameters with the bandwidth, which may be given only once."""
    params = convert_mapping(params)
    require(
        "workers" not in params, "workers", "given as --workers or workers=", params.get("workers")
    )
    if bandwidth is not None:
        both = bandwidth, params.get("bandwidth")
        require("bandwidth" not in params, "bandwidth", "given once", both)
        params["bandwidth"] = bandwidth
    return params


def read_request(
    traces: JobSources,
    mechanisms: Sequence[Mechanism],
    params: Mapping[str, Setting],
    cluster: ClusterSource | None,
    detail: str,
    reading: Mapping[str, Any],
) -> Inputs:
    """Read the files and the values, except those that are to be fitted."""
    known = {name: value for name, value in params.items() if not _is_unknown(value)}
    terms, settings = parse_request(known, mechanisms)
    has_server = any(Trait.SERVER in mechanism.traits for mechanism in mechanisms)
    inputs = read_inputs(traces, settings, cluster, has_server=has_server, **reading)
    inputs = replace(inputs, given_terms=terms, coarse=detail == "coarse")
    inputs = request.adopt_declared(inputs, mechanisms)
    check_terms(inputs.terms)
    request.check_batch(inputs)
    tensor = terms.tensor or inputs.tensor
    require(tensor == inputs.tensor, "tensor", f"the traced degree {inputs.tensor}", tensor)
    return inputs


def with_unknowns(inputs: Inputs, given: Mapping[str, Setting]) -> dict[str, Setting]:
    """Return the parameters of the inputs, and those `given` that are to be fitted."""
    return {**inputs.params, **{name: FIT for name, value in given.items() if _is_unknown(value)}}


def fit_basis(
    inputs: Inputs,
    plans: Sequence[Plan],
    params: Mapping[str, Setting],
    runs: list[Run],
    warnings: list[Note],
    context: Context,
) -> Basis:
    """Fit the unknown values to the runs, and replay the trace."""
    unknown = [name for name in params if name not in inputs.params]
    require(bool(runs) or not unknown, "measured runs", "given to fit a parameter", "none")
    logged = None
    if "size" in params or inputs.recording.sizes:
        compared = () if "compute" in unknown else runs
        logged, remarks = find_logged_run(inputs, plans[0].mechanism, compared, context)
        warnings += remarks
    inputs = align_means(inputs, plans[0].mechanism, plans[0].workers)
    runs = [logged, *runs] if logged else runs
    unknown = unknown or list_undetermined(inputs, runs)
    if logged and "compute" not in unknown:
        unknown.append("compute")
    tuning = settle_pattern(fit_runs(inputs, runs, unknown, plans, context), runs, context)
    return Basis(tuning, runs, replay_job(inputs, context), warnings)


def _add_bandwidths(
    first: Prediction, basis: Basis, plans: list[Plan], rates: list[float], context: Context
) -> Prediction:
    """Extend the prediction for the first rate by the rows of the others."""
    if len(rates) == 1:
        return first
    rows: list[Row] = []
    summary: list[str] = []
    part = first
    for rate in dict.fromkeys(rates):
        if rows:
            tuning = replace(basis.tuning, inputs=basis.inputs.with_params({"bandwidth": rate}))
            part, _ = predict_plans(Basis(tuning, replay=basis.replay), plans, context)
        rows += [replace(r, coordinates={**r.coordinates, "bandwidth": rate}) for r in part.rows]
        summary.append(f"At {format_quantity(rate, BANDWIDTH)}, {part.summary[0]}")
        if part.interrupted:
            first = replace(first, complete=False, interrupted=True)
            break
    units = {"bandwidth": ("Gbit/s", 1.25e8)}
    return replace(first, rows=tuple(rows), summary=tuple(summary), units=units)


def _list_plans(
    inputs: Inputs,
    mechanisms: list[Mechanism],
    workers: int | Iterable[int] | None,
    params: Mapping[str, Setting],
    measured: Measured | None,
) -> tuple[list[Plan], list[Run], list[Note]]:
    """Check the request, and return the plans to predict, the measured runs and warnings."""
    job = inputs.job
    if job is None and measured is None and not (params or any(m.presets for m in mechanisms)):
        help = "give a profiling trace, or describe the job with --measured or -p"
        raise make_error(DataError, "E0840", "there is nothing to predict from", help=help)
    warnings: list[Note] = list(request.check_parameters(inputs, mechanisms, params))
    runs: list[Run] = []
    if measured is not None:
        runs, remarks = read_runs(measured, mechanisms, request.list_declared(mechanisms))
        warnings += remarks
    is_time_fitted = measured is not None and params.keys() == inputs.params.keys()
    if job is None and not is_time_fitted:
        request.require_step_time(mechanisms, {*params, *(n for r in runs for n, _ in r.params)})
    counts = request.resolve_workers(inputs, mechanisms, workers, runs)
    counts = request.keep_global_batch(inputs, mechanisms, counts, workers is None)
    if job and "size" not in params:
        asked = [job.layout.devices] if workers is None else counts
        if caveats := request.check_size(inputs, mechanisms, asked + [r.workers for r in runs]):
            warnings += caveats
            counts = asked
    warnings += request.check_models(inputs, mechanisms, counts, runs)
    return list(starmap(Plan, product(mechanisms, counts))), runs, warnings


def predict_plans(
    basis: Basis, plans: Sequence[Plan], context: Context, simulated: ResultTable | None = None
) -> tuple[Prediction, dict[Plan, Result]]:
    """Return the plans with prediction intervals, and the simulations behind them.

    The summary, the assumptions and the warnings describe the last plan of each mechanism.
    """
    tuning = basis.tuning
    inputs = tuning.inputs
    deadlocked, violations = check_plans(inputs, plans)
    plans = [plan for plan in plans if plan not in deadlocked]
    if not plans:
        raise next(row.error for row in deadlocked.values() if row.error)
    with budget.share(0.8):  # leaves time to report the points that finish
        table = simulated or evaluate(inputs, plans, context)
    rows = _match_rows(plans, table) | deadlocked
    results = {plan: row.result for plan, row in rows.items() if row.result}
    compared, misfit, warnings = compare_runs(
        inputs, basis.runs if table.complete else (), results, context
    )
    spans = {}
    if table.complete:
        try:
            with budget.limit(None):  # turns the deadline into an error here
                spans = span_patterns(tuning, results, context)
        except budget.TimeLimitError:
            warnings.append(
                "no time was left to widen the intervals for the server's unknown queue"
            )
    warnings += warn_of_patterns(spans)
    with budget.suspended():  # The finished points must not be lost.
        for plan, result in results.items():
            predicted = add_interval(basis, plan, result, misfit, spans.get(plan, ()))
            rows[plan] = replace(rows[plan], result=predicted)
        last = list({plan.mechanism: plan for plan in results}.values())
        outcomes = {p.configure(inputs): _summarise_result(inputs, p, results[p]) for p in last}
        assumptions = tuple(list_assumptions(inputs, last, tuning.ranges))
        caveats = find_caveats(inputs, assumptions, outcomes)
        prediction = Prediction(
            rows=tuple(rows.values()),
            measure="steps",
            summary=tuple(_summarise(plan, rows[plan], inputs) for plan in last),
            notes=table.notes,
            seed=table.seed,
            complete=table.complete,
            interrupted=table.interrupted,
            seconds=table.seconds,
            focus=last[0].configure(inputs, editable=True),
            job=inputs.job,
            replay=basis.replay,
            memory=_describe_memory(inputs, last[0], results[last[0]]),
            capacity=inputs.capacity,
            replayed=configure_traced(inputs, inputs.job) if inputs.job else None,
            assumptions=assumptions,
            runs=compared,
        )
    notes = *basis.warnings, *_check_memory(inputs, rows), *tuning.warnings, *warnings
    return prediction.with_notes(*notes, *caveats, *violations), results


def _match_rows(plans: Sequence[Plan], table: ResultTable) -> dict[Plan, Row]:
    """Return the row of each finished plan. An interrupted table lacks some."""
    remaining = iter(plans)
    rows = {}
    for row in table.rows:
        key = tuple(row.coordinates.values())
        rows[next(plan for plan in remaining if (plan.mechanism.name, plan.workers) == key)] = row
    for plan, row in rows.items():
        if row.result and not row.result["steps"] > 0:
            help = "look for a deadlock with spn prove"
            error = make_error(ModelError, "E0404", "the model completes no steps", help=help)
            rows[plan] = Row(row.coordinates, error=error)
    if not any(row.result for row in rows.values()):
        raise next(row.error for row in rows.values() if row.error)
    return rows


def _summarise_result(inputs: Inputs, plan: Plan, result: Result) -> intervals.Outcome:
    mechanism = plan.mechanism
    workers = plan.workers
    values = parameter_values(result) | find_own_means(inputs, mechanism, workers)
    step_time = workers / result["steps"]
    replicas = workers // inputs.tensor // int(values.get("stages", 1))
    traits = mechanism.traits
    never_waits = Trait.ASYNCHRONOUS in traits and Trait.SLACK not in traits
    return intervals.Outcome(
        step_time=step_time,
        efficiency=min(float(np.nan_to_num(local_time(values))) / step_time, 1.0),
        load=next((result[name] for name in LINK_LOADS if name in result.measures), 0.0),
        synchronised=1 if never_waits else replicas,
        period=plan.configure(inputs).period,
        is_contended="downlink" in result.measures and Trait.BARRIER not in traits and workers > 1,
    )


def add_interval(
    basis: Basis, plan: Plan, result: Result, misfit: float, possible: Iterable[float] = ()
) -> Result:
    """Return a simulation's result in the user's terms, with prediction intervals.

    They include the `possible` seconds per step.
    """
    inputs = basis.inputs
    misfit = max(misfit, basis.replay.misfit if basis.replay else 0.0)
    observed = max(
        [inputs.job.layout.devices if inputs.job else 1, *(r.workers for r in basis.runs)]
    )
    ambiguity = basis.tuning.ambiguity.get(Plan(plan.mechanism, plan.workers), np.zeros(2))
    errors = np.hypot(intervals.Z * misfit, ambiguity)
    simulated = result.measures["steps"]
    outcome = _summarise_result(inputs, plan, result)
    errors = np.hypot(errors, (simulated.half_width or 0.0) / simulated.value)
    doublings = max(0.0, math.log2(plan.workers / observed))
    shortest, longest = intervals.bound_step_time(inputs.job, outcome, doublings, errors)
    margin = 1 + intervals.Z * RUN_ERROR
    for seconds in map(float, possible):
        shortest = min(shortest, seconds / margin)
        longest = max(longest, seconds * margin)
    rates = plan.workers / longest, plan.workers / shortest if shortest else math.inf
    estimate = partial(
        Estimate, kind="statistical", confidence=intervals.CONFIDENCE, method="predict"
    )
    approximate = partial(Estimate, kind="approximate", method="predict")
    efficiency = outcome.efficiency + plan.configure(inputs).saved_update / outcome.step_time
    measures = {
        "steps": estimate(value=simulated.value, interval=rates, unit="1/s"),
        "step_time": estimate(value=outcome.step_time, interval=(shortest, longest), unit="s"),
        "efficiency": approximate(value=efficiency or math.nan),
    }
    if result.measures.keys() & LINK_LOADS:
        measures["link_load"] = approximate(value=outcome.load)
    values = parameter_values(result)
    if memory := estimate_memory(inputs, plan.mechanism, values):
        note = "" if "activations" in memory else "lower bound"
        measures["memory"] = approximate(value=sum(memory.values()), unit="B", note=note)
    if inputs.terms.batch is not None:
        measures |= _measure_run(inputs, plan.workers, values, measures)
    # The other notes concern the simulator.
    notes = tuple(n for n in result.notes if n.startswith("warning[") or not result.converged)
    return replace(result, measures=measures, notes=notes)


def _measure_run(
    inputs: Inputs, workers: int, values: Mapping[str, float], step: Mapping[str, Estimate]
) -> dict[str, Estimate]:
    """Convert the measures of a `step` to samples, tokens, time and money."""
    terms = inputs.terms
    passes = values.get("accumulation")
    if passes is None or "steps_per_cycle" in values:  # One pass of the net is a recorded step.
        passes = inputs.job.settings["accumulation"] if inputs.job else 1
    per_worker = inputs.batch * passes / (inputs.tensor * values.get("stages", 1))
    rate = step["steps"].scaled(per_worker)
    measures = {"global_batch": Estimate(value=round(per_worker * workers))}
    if not terms.counts_tokens:
        measures["samples_per_second"] = rate
    if terms.sequence or terms.tokens:
        measures["tokens_per_second"] = rate.scaled(terms.sequence or 1)
    for name, factor in scale_step(terms, workers, per_worker * workers).items():
        unit = "s" if name == "duration" else ""
        measures[name] = replace(step["step_time"].scaled(factor), unit=unit)
    if terms.lifetime is not None:
        failures = solve_failures(terms, workers)
        interval = parameter_values(failures)["interval"]
        measures["goodput"] = failures.measures["goodput"]
        measures["checkpoint_interval"] = Estimate(value=interval, unit="s")
    return measures


def _describe_memory(inputs: Inputs, plan: Plan, result: Result) -> str:
    parts = estimate_memory(inputs, plan.mechanism, parameter_values(result))
    if not parts:
        return ""
    texts = {name: f"{name} {format_bytes(size)}" for name, size in parts.items() if size}
    if "optimizer" in texts and find_optimizer_ratio(inputs, 1.0) is None:
        texts["optimizer"] += " if Adam"
    total = f"Memory per device: {format_bytes(sum(parts.values()))} ({', '.join(texts.values())})"
    return f"{total}." if "activations" in parts else f"{total}, a lower bound without activations."


def _check_memory(inputs: Inputs, rows: Mapping[Plan, Row]) -> list[Caveat]:
    needs = {plan: r.measures["memory"].value for plan, r in rows.items() if "memory" in r.measures}
    largest = {plan.mechanism: plan for plan, size in needs.items() if size > inputs.capacity}
    return [
        Caveat(
            f"{name} with {count(plan.workers, 'worker')} does not fit in memory: it needs "
            f"{format_bytes(needs[plan])} of {format_bytes(inputs.capacity)}",
            "W0808",
        )
        for name, plan in largest.items()
    ]


def _summarise(plan: Plan, row: Row, inputs: Inputs) -> str:
    workers = plan.workers
    steps = row.measures["steps"]
    name, unit = find_rate(row.measures)
    rate = row.measures[name]
    summary = (
        f"{plan.mechanism} with {count(workers, 'worker')}: {format_rate(rate.value)} {unit} "
        f"({format_rate(rate.low)} to {format_rate(rate.high)}), "
        f"{format_time(workers / steps.value)} per step."
    )
    if "memory" in row.measures and row.measures["memory"].value > inputs.capacity:
        return f"{summary} It does not fit in memory."
    if "duration" in row.measures:
        summary += f" {describe_run(row.measures)}"
    # Without this, a pipeline would seem faster than data parallelism by the number of its stages.
    stages = parameter_values(row.result).get("stages", 1) if row.result else 1
    if (group := int(stages * inputs.tensor)) > 1 and name == "steps":
        summary += (
            f" {group} workers share each batch: {format_rate(steps.value / group)} batches/s."
        )
    return summary
