"""Prediction of training throughput from a trace."""

from __future__ import annotations

import inspect
import math
import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import fields, replace
from functools import partial
from itertools import product, starmap
from typing import Any, Literal

import numpy as np

from spn.core import budget
from spn.core.distributions.base import Floats
from spn.core.errors import DataError, ModelError, make_error
from spn.core.formatting import count
from spn.core.keywords import check_keywords
from spn.core.result import Estimate, Result
from spn.core.result_table import ResultTable, Row
from spn.experiments.runner import Context
from spn.io.loading import Setting
from spn.sgd import accuracy, request
from spn.sgd.assumptions import list_assumptions
from spn.sgd.cluster import Cluster
from spn.sgd.configuration import LINK_LOADS, align_means, find_own_means
from spn.sgd.diagnosis import explain_prediction, local_time, parameter_values
from spn.sgd.inputs import Inputs, read_inputs
from spn.sgd.limits import find_caveats
from spn.sgd.measured import Run, read_runs
from spn.sgd.plan import Plan, evaluate, list_parameters
from spn.sgd.prediction import Assumption, Prediction, format_rate, format_time
from spn.sgd.reading.read import Files
from spn.sgd.replay import Replay, configure_traced, replay_job
from spn.sgd.tuning import Tuning, compare_runs, find_logged_run, fit_runs, list_undetermined
from spn.sgd.violations import check_plans
from spn.simulation.options import require
from spn.solvers import Simulation

FIT = "fit"  # as a parameter value, marks the parameter as unknown
_READER_OPTIONS = ("layout", "mark", "warmup", "step_time", "column", "unit", "pattern")


def predict(  # noqa: PLR0913
    traces: Files = (),
    *,
    mechanism: str | os.PathLike[str] | Sequence[str] | None = None,
    workers: int | Iterable[int] | None = None,
    cluster: Cluster | str | os.PathLike[str] | None = None,
    bandwidth: float | str | None = None,
    params: Mapping[str, Setting] | None = None,
    detail: Literal["fine", "coarse"] = "fine",
    measured: str | os.PathLike[str] | None = None,
    explain: bool = True,
    preview: Callable[[Prediction], None] | None = None,
    **options: Any,
) -> Prediction:
    """Predict the throughput of distributed training from a profiling trace.

    The trace is reduced to a workload, which is combined with a mechanism and a network from the
    model library and simulated. A trace of several workers is replayed first.

    Parameters
    ----------
    traces : path or sequence of paths
        A folder from ``spn record`` or the traces of one job, one per rank, and optionally
        the output of nccl-tests or iperf3.
    mechanism : str or sequence of str, optional
        Names such as "all-reduce", "async-ps", "ssp", "fsdp" or "1f1b", or model files. By default
        the traced mechanism.
    workers : int or iterable of int, optional
        Numbers of devices. By default the traced number and powers of two up to 64.
    cluster : Cluster or path, optional
        The nodes and their network: a TOML file or a preset, as for :func:`spn.read_cluster`.
    bandwidth : float or str, optional
        Payload rate of a node's link, in bytes per second or as text such as "10 Gbit/s".
    params : mapping, optional
        Model parameters, such as ``bucket`` or ``compression``. They replace what the trace shows.
        The value "fit" marks a parameter to be fitted to `measured`.
    detail : {"fine", "coarse"}
        Whether to model the operations of a step or only its total time and bytes.
    measured : path, optional
        CSV file of runs, with the columns ``workers``, ``steps_per_s`` and optionally
        ``mechanism``. Parameters that nothing else determines are fitted to it.
    explain : bool
        Whether to also find out where the time goes and which changes would help.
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
    >>> job = {"compute": "300 ms", "spread": 0, "update": "0 s", "size": "100 MB"}
    >>> table = spn.predict(workers=2, bandwidth="1 GB/s", params=job, explain=False)
    >>> round(table["step_time"][0], 3)
    0.4
    """
    _check_options(detail, options)
    params = _merge_bandwidth(params, bandwidth)
    unknown = [name for name, value in params.items() if isinstance(value, str) and value == FIT]
    require(bool(measured) or not unknown, "measured runs", "given to fit a parameter", "none")
    reading = {name: options.pop(name) for name in _READER_OPTIONS if name in options}
    with Context.from_options("simulate", options).session() as context:
        known = {name: value for name, value in params.items() if name not in unknown}
        inputs = replace(read_inputs(traces, known, cluster, **reading), coarse=detail == "coarse")
        mechanisms = request.resolve_mechanisms(mechanism, inputs.job)
        plans, runs, warnings = _list_plans(inputs, mechanisms, workers, params, measured)
        logged = None
        if "size" in params or inputs.recording.sizes:
            compared = () if "compute" in unknown else runs
            logged, remarks = find_logged_run(inputs, mechanisms[0], compared, context)
            warnings += remarks
        inputs = align_means(inputs, mechanisms[0], plans[0].workers)
        runs = [logged, *runs] if logged else runs
        unknown = unknown or list_undetermined(inputs, runs)
        if logged and "compute" not in unknown:
            unknown.append("compute")
        tuning = fit_runs(inputs, runs, unknown, plans, context)
        replay = replay_job(inputs, context)
        prediction, results = predict_plans(tuning, plans, context, runs, replay)
        prediction = replace(prediction, notes=(*warnings, *prediction.notes))
        if preview is not None:
            preview(prediction)
        out_of_time = any(isinstance(row.error, budget.TimeLimitError) for row in prediction.rows)
        # Parameters that fit equally well can have different bottlenecks.
        if explain and prediction.complete and not tuning.warnings and not out_of_time:
            return explain_prediction(tuning.inputs, prediction, results, context)
        return prediction


def _check_options(detail: str, options: dict[str, Any]) -> None:
    keywords = (x.name for kind in (Context, Simulation) for x in fields(kind))
    allowed = {*inspect.signature(predict).parameters, *_READER_OPTIONS, *keywords}
    check_keywords(options, allowed - {"options"}, "predict")
    require(detail in ("fine", "coarse"), "detail", "fine or coarse", detail)
    level = options.pop("confidence", accuracy.CONFIDENCE)
    require(level == accuracy.CONFIDENCE, "confidence", "0.9 for prediction intervals", level)
    for name, value in ((n, options.get(n)) for n in ("horizon", "replications")):
        require(value is None, name, "omitted, since predictions are for the long run", value)


def _merge_bandwidth(
    params: Mapping[str, Setting] | None, bandwidth: float | str | None
) -> dict[str, Setting]:
    params = dict(params or {})
    require(
        "workers" not in params, "workers", "given as --workers or workers=", params.get("workers")
    )
    if bandwidth is not None:
        both = bandwidth, params.get("bandwidth")
        require("bandwidth" not in params, "bandwidth", "given once", both)
        params["bandwidth"] = bandwidth
    return params


def _list_plans(
    inputs: Inputs,
    mechanisms: list[str],
    workers: int | Iterable[int] | None,
    params: Mapping[str, Setting],
    measured: str | os.PathLike[str] | None,
) -> tuple[list[Plan], list[Run], list[str]]:
    """Check the request, and return the plans to predict, the measured runs and warnings."""
    job = inputs.job
    if job is None and not (measured or params):
        help = "give a profiling trace, or describe the job with --measured or -p"
        raise make_error(DataError, "E0840", "there is nothing to predict from", help=help)
    warnings = list(request.check_parameters(inputs, mechanisms, params))
    runs: list[Run] = []
    if measured:
        runs, remarks = read_runs(measured, mechanisms, request.list_declared(mechanisms))
        warnings += remarks
    is_time_fitted = measured and params.keys() == inputs.params.keys()
    if job is None and not is_time_fitted:
        request.require_step_time(mechanisms, {*params, *(n for r in runs for n, _ in r.params)})
    counts = request.resolve_workers(inputs, mechanisms, workers, runs)
    if job and "size" not in params:
        asked = [job.layout.devices] if workers is None else counts
        if remarks := request.check_size(inputs, mechanisms, asked + [r.workers for r in runs]):
            warnings += remarks
            counts = asked
    warnings += request.check_models(inputs, mechanisms, counts, runs)
    return list(starmap(Plan, product(mechanisms, counts))), runs, warnings


def predict_plans(
    tuning: Tuning,
    plans: Sequence[Plan],
    context: Context,
    runs: Sequence[Run] = (),
    replay: Replay | None = None,
) -> tuple[Prediction, dict[Plan, Result]]:
    """Return the plans with prediction intervals, and the simulations behind them.

    The summary, the assumptions and the warnings describe the last plan of each mechanism.
    """
    inputs = tuning.inputs
    deadlocked, violations = check_plans(inputs, plans)
    plans = [plan for plan in plans if plan not in deadlocked]
    if not plans:
        raise next(row.error for row in deadlocked.values() if row.error)
    with budget.share(0.8):  # leaves time to report the points that finish
        table = evaluate(inputs, plans, context)
    rows = _match_rows(plans, table) | deadlocked
    results = {plan: row.result for plan, row in rows.items() if row.result}
    compared, misfit, warnings = compare_runs(
        inputs, runs if table.complete else (), results, context
    )
    misfit = max(misfit, replay.misfit if replay else 0.0)
    observed = max([inputs.job.layout.devices if inputs.job else 1, *(run.workers for run in runs)])
    with budget.suspended():  # The finished points must not be lost.
        for plan, result in results.items():
            errors = np.hypot(accuracy.Z * misfit, tuning.ambiguity.get(plan, np.zeros(2)))
            rows[plan] = replace(
                rows[plan], result=_add_interval(inputs, plan, result, observed, errors)
            )
        last = list({plan.mechanism: plan for plan in results}.values())
        outcomes = {p.configure(inputs): _summarise_result(inputs, p, results[p]) for p in last}
        assumptions = _collect_assumptions(tuning, last)
        caveats = find_caveats(inputs, assumptions, outcomes)
        prediction = Prediction(
            rows=tuple(rows.values()),
            measure="steps",
            summary=tuple(_summarise(plan, rows[plan], inputs.tensor) for plan in last),
            notes=(*tuning.warnings, *warnings, *caveats, *violations, *table.notes),
            seed=table.seed,
            complete=table.complete,
            interrupted=table.interrupted,
            seconds=table.seconds,
            focus=last[0].configure(inputs, editable=True),
            job=inputs.job,
            replay=replay,
            replayed=configure_traced(inputs, inputs.job) if inputs.job else None,
            assumptions=assumptions,
            runs=compared,
        )
    return prediction, results


def _match_rows(plans: Sequence[Plan], table: ResultTable) -> dict[Plan, Row]:
    """Return the row of each finished plan. An interrupted table lacks some."""
    remaining = iter(plans)
    rows = {}
    for row in table.rows:
        key = tuple(row.coordinates.values())
        rows[next(plan for plan in remaining if (plan.mechanism, plan.workers) == key)] = row
    for plan, row in rows.items():
        if row.result and not row.result["steps"] > 0:
            help = "look for a deadlock with spn prove"
            error = make_error(ModelError, "E0404", "the model completes no steps", help=help)
            rows[plan] = Row(row.coordinates, error=error)
    if not any(row.result for row in rows.values()):
        raise next(row.error for row in rows.values() if row.error)
    return rows


def _collect_assumptions(tuning: Tuning, plans: Sequence[Plan]) -> tuple[Assumption, ...]:
    inputs = tuning.inputs
    parameters = list_parameters(inputs, plans)
    means = find_own_means(inputs, plans[0].mechanism, plans[0].workers)
    parameters |= {name: replace(parameters[name], value=mean) for name, mean in means.items()}
    configurations = [plan.configure(inputs) for plan in plans]
    return tuple(
        list_assumptions(inputs.with_params(means), configurations, parameters, tuning.ranges)
    )


def _summarise_result(inputs: Inputs, plan: Plan, result: Result) -> accuracy.Outcome:
    mechanism = plan.mechanism
    workers = plan.workers
    values = parameter_values(result) | find_own_means(inputs, mechanism, workers)
    step_time = workers / result["steps"]
    return accuracy.Outcome(
        step_time=step_time,
        efficiency=min(float(np.nan_to_num(local_time(values))) / step_time, 1.0),
        load=next((result[name] for name in LINK_LOADS if name in result.measures), 0.0),
        synchronised=1
        if mechanism == "async-ps"
        else workers // inputs.tensor // int(values.get("stages", 1)),
        period=plan.configure(inputs).period,
        is_contended="downlink" in result.measures and mechanism != "sync-ps" and workers > 1,
    )


def _add_interval(
    inputs: Inputs, plan: Plan, result: Result, observed: int, errors: Floats
) -> Result:
    """Replace the simulation's confidence interval by a prediction interval."""
    simulated = result.measures["steps"]
    outcome = _summarise_result(inputs, plan, result)
    errors = np.hypot(errors, (simulated.half_width or 0.0) / simulated.value)
    doublings = max(0.0, math.log2(plan.workers / observed))
    shortest, longest = accuracy.bound_step_time(inputs.job, outcome, doublings, errors)
    rates = plan.workers / longest, plan.workers / shortest if shortest else math.inf
    estimate = partial(
        Estimate, kind="statistical", confidence=accuracy.CONFIDENCE, method="predict"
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
    # The other notes concern the simulator.
    notes = tuple(n for n in result.notes if n.startswith("warning[") or not result.converged)
    return replace(result, measures=measures, notes=notes)


def _summarise(plan: Plan, row: Row, tensor: int) -> str:
    workers = plan.workers
    steps = row.measures["steps"]
    summary = (
        f"{plan.mechanism} with {count(workers, 'worker')}: {format_rate(steps.value)} steps/s "
        f"({format_rate(steps.low)} to {format_rate(steps.high)}), "
        f"{format_time(workers / steps.value)} per step."
    )
    # Without this, a pipeline would seem faster than data parallelism by the number of its stages.
    stages = parameter_values(row.result).get("stages", 1) if row.result else 1
    if (group := int(stages * tensor)) > 1:
        summary += (
            f" {group} workers share each batch: {format_rate(steps.value / group)} batches/s."
        )
    return summary
