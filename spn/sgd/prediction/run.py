"""Prediction of training throughput from a trace."""

from __future__ import annotations

import inspect
import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import product, starmap
from typing import TYPE_CHECKING, Any, Literal

import numpy as np

from spn.core import budget
from spn.core.errors import DataError, ModelError, make_error, suggest
from spn.core.expr.dimensions import BANDWIDTH
from spn.core.formatting import count, format_memory
from spn.core.immutable import immutable
from spn.core.keywords import check_keywords, convert_mapping
from spn.core.result import Estimate, Result
from spn.core.result_table import ResultTable, Row
from spn.experiments.runner import Context
from spn.io.loading import Setting
from spn.sgd.caveat import Caveat, Note
from spn.sgd.hardware.cluster import parse_quantity
from spn.sgd.mechanism import Mechanism, Trait, find_mechanism
from spn.sgd.model.configuration import LINK_LOADS
from spn.sgd.model.inputs import ClusterSource, Inputs, JobSources, read_inputs
from spn.sgd.model.means import align_means
from spn.sgd.model.memory import estimate_memory
from spn.sgd.model.scenario import (
    TrainingPlan,
    add_scaling_loss,
    evaluate,
    parameter_values,
    read_values,
)
from spn.sgd.model.settings import SETTINGS, split_values
from spn.sgd.model.terms import (
    check_terms,
    convert_global_batch,
    measure_length,
    parse_request,
    solve_failures,
)
from spn.sgd.prediction import intervals, request, verdicts
from spn.sgd.prediction.assumptions import list_assumptions
from spn.sgd.prediction.breakdown import explain_prediction
from spn.sgd.prediction.caveats import find_caveats
from spn.sgd.prediction.fitting import find_logged_run, fit_runs
from spn.sgd.prediction.measured import Run, check_passes, read_runs, separate_recordings
from spn.sgd.prediction.posterior import Posterior, Tuning
from spn.sgd.prediction.priors import ALL, list_priors
from spn.sgd.prediction.replay import Count, Replay, check_count, configure_traced, replay_job
from spn.sgd.prediction.result import (
    Prediction,
    describe_run,
    find_rate,
    format_amount,
    format_quantity,
    format_time,
)
from spn.sgd.prediction.sensitivity import (
    MIN_LOAD,
    Effects,
    estimate_drift,
    measure_effects,
    suggest_measurement,
)
from spn.sgd.prediction.violations import check_plans
from spn.simulation.options import require
from spn.solvers import Simulation

if TYPE_CHECKING:
    from spn.sgd.prediction.measured import Measured

FIT = "fit"  # as a parameter value, marks the parameter as unknown
EXACT = "exact"  # as a parameter name, lists the inputs that are certain
_READER_OPTIONS = ("layout", "mark", "warmup", "step_time", "column", "unit", "pattern")


def predict(  # noqa: PLR0913 (one keyword for each option)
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
        the output of nccl-tests or iperf3. Of recordings with different numbers of workers, the
        largest is modelled, and all count as measured runs. A transformer's ``config.json`` gives
        its parameters and activations. Without any step time, the speed is estimated from the
        peak rate of the `cluster`, or else only memory is predicted.
    mechanism : str, path, Model or sequence of them, optional
        Names such as "all-reduce", "async-ps", "ssp", "fsdp" or "1f1b", or models. By default the
        traced mechanism. A model keeps the values with which it was loaded, unless they are given.
    workers : int or iterable of int, optional
        Numbers of devices. By default the traced number and powers of two up to 64.
    cluster : Cluster or path, optional
        The nodes and their network: a TOML file or a preset, as for :func:`spn.read_cluster`.
    bandwidth : float, str or sequence of them, optional
        Nominal rate of a node's link, in bytes per second or as text such as "10 Gbit/s". Of
        several rates, the first applies to `measured` and to the explanation.
    params : mapping, optional
        Model parameters, such as ``bucket`` or ``compression``. They replace what the trace shows.
        Numbers are in seconds and bytes. A ``dist`` also takes a Distribution or a Fit.
        The value "fit" marks a parameter to be fitted to `measured`, and ``exact`` names inputs
        without uncertainty, such as "bandwidth" or "all". Terms such as ``batch``,
        ``samples`` and ``price`` add the time and cost of the run; see docs/how-to/plan.md.
    detail : {"fine", "coarse"}
        Whether to model the operations of a step or only its total time and bytes.
    measured : str, path, mapping, DataFrame, Profile or sequence of them, optional
        Runs that update the uncertain inputs, such as ``{4: "48000 tokens/s", 8: "0.9 s"}``,
        ``"4=48000 tokens/s"``, a recording, or a table with the columns ``workers`` and
        ``step_time``, ``samples_per_s``, ``tokens_per_s`` or ``steps_per_s``. Further columns give
        the ``mechanism`` and the parameters of each run.
    explain, percentiles : bool
        Whether to also find out where the time goes and which changes would help, and whether that
        includes the median and 99th percentile of a step, which take another run.
    preview : callable, optional
        Receives the prediction as soon as its table is complete, before the explanation.
    **options
        Those of :func:`spn.read_profile`, such as ``layout`` and ``step_time``; and ``seed``,
        ``precision``, ``max_seconds``, ``n_jobs`` and ``progress`` as for :func:`spn.sweep`.
        A ``precision`` replaces the default short simulations by ones with all convergence checks.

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
    rates = parse_rates(bandwidth)
    params = merge_bandwidth(params, rates[0])
    mechanisms, presets = request.read_mechanisms(mechanism, params)
    workers = pop_workers(presets, workers)
    params = presets | params
    with Context.from_options("simulate", options).session() as context:
        traces, measured = separate_recordings(traces, measured, reading)
        inputs = read_request(traces, mechanisms, params, cluster, detail, reading)
        inputs = request.complete_inputs(inputs, mechanisms, params, measured)
        params = with_unknowns(inputs, params)
        if measured is None and request.asks_only_memory(inputs, mechanisms):
            return _predict_memory(inputs, mechanisms, workers)
        if not mechanisms and "compute" in inputs.derived:  # Few such models fit without sharding.
            mechanisms = [find_mechanism("fsdp")]
        mechanisms = mechanisms or [request.find_default_mechanism(inputs.job)]
        plans, runs, warnings = _list_plans(inputs, mechanisms, workers, params, measured)
        basis = fit_basis(inputs, plans, params, runs, warnings, context)
        return _report(basis, plans, rates, context, preview, explain, percentiles)


def _report(
    basis: Basis,
    plans: list[TrainingPlan],
    rates: list[float],
    context: Context,
    preview: Callable[[Prediction], None] | None,
    explain: bool,
    percentiles: bool,
) -> Prediction:
    """Predict the plans at all rates, show that table, and then explain it for the first rate."""
    prediction, results = predict_plans(basis, plans, context)
    table = _add_bandwidths(prediction, basis, plans, rates, context)
    if preview is not None:
        preview(table)
    out_of_time = any(isinstance(row.error, budget.TimeLimitError) for row in table.rows)
    if explain and table.complete and not out_of_time:
        prediction = replace(table, rows=prediction.rows)
        prediction = explain_prediction(
            basis.inputs, prediction, results, context, percentiles=percentiles
        )
        return replace(prediction, rows=table.rows)
    return table


def _predict_memory(
    inputs: Inputs, mechanisms: list[Mechanism], workers: int | list[int] | None
) -> Prediction:
    usual = ("all-reduce",) if workers in (1, [1]) else verdicts.MEMORY_MECHANISMS
    mechanisms = mechanisms or list(map(find_mechanism, usual))
    warnings = list(request.check_parameters(inputs, mechanisms, inputs.params))
    counts = request.resolve_workers(inputs, mechanisms, workers, ())
    counts = request.keep_global_batch(inputs, mechanisms, counts, workers is None)
    return verdicts.predict_memory(
        inputs, list(starmap(TrainingPlan, product(mechanisms, counts))), warnings
    )


@immutable(eq=False)
class Basis:
    """What predictions rest on: the fitted inputs, and the measurements that check them."""

    given: Inputs
    posterior: Posterior
    tuning: Tuning
    replay: Replay | None = None
    warnings: Sequence[Note] = ()
    count: Count | None = None
    assumes_memory: bool = False  # of a device

    @property
    def capacity(self) -> float:
        """The bytes of a device on which a verdict may rest; infinite if they are only assumed."""
        return math.inf if self.assumes_memory else self.inputs.capacity

    @property
    def inputs(self) -> Inputs:
        """The inputs with their fitted values."""
        return self.tuning.inputs

    @property
    def runs(self) -> list[Run]:
        """The measured runs."""
        return [run for run, _ in self.posterior.runs]

    def move(self, given: Inputs) -> Basis:
        """Return the basis for the same job on another network, on which nothing was measured."""
        given = replace(given, timed_workers=self.given.timed_workers)
        posterior = replace(self.posterior, runs=())
        return replace(self, given=given, posterior=posterior, tuning=posterior.tune(given))


def parse_rates(bandwidth: object) -> list[Any]:
    """Return the rates in bytes per second. An absent or unknown rate is kept as it is."""
    if bandwidth is None or _is_unknown(bandwidth):
        return [bandwidth]
    rates = split_values(bandwidth)
    require(bool(rates), "bandwidth", "at least one rate", rates)
    return [parse_quantity(rate, "bandwidth", SETTINGS["bandwidth"]) for rate in rates]


def pop_workers(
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
    keywords = *Context.list_keywords(), *Simulation.option_names()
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
    is_declared = any(EXACT in mechanism.parameters for mechanism in mechanisms)
    exact = () if is_declared else known.pop(EXACT, ())
    terms, settings = parse_request(known, mechanisms)
    has_server = any(Trait.SERVER in mechanism.traits for mechanism in mechanisms)
    traces, shape = request.separate_shape(traces)
    read = partial(read_inputs, traces, cluster=cluster, has_server=has_server, **reading)
    inputs = read(settings=settings)
    if shape:
        has_size = bool(settings.size or (inputs.job and inputs.job.size))
        derived = request.describe_weights(shape, terms, has_size)
        terms, settings = parse_request(derived | known, mechanisms)
        inputs = replace(inputs, settings=settings) if has_size else read(settings=settings)
        inputs = replace(inputs, derived=frozenset(derived.keys() - known.keys()))
    inputs = replace(inputs, given_terms=replace(terms, shape=shape), coarse=detail == "coarse")
    inputs = request.adopt_declared(inputs, mechanisms)
    check_terms(inputs.given_terms, inputs.terms)
    request.check_batch(inputs)
    inputs = inputs.with_terms(global_batch=convert_global_batch(inputs.terms))
    if not _is_unknown(params.get("compute")):
        inputs = request.divide_logged_step(inputs, has_layout=bool(reading.get("layout")))
    tensor = terms.tensor or inputs.tensor
    require(tensor == inputs.tensor, "tensor", f"the traced degree {inputs.tensor}", tensor)
    return _state_exact(inputs, exact, mechanisms) if exact else inputs


def _state_exact(inputs: Inputs, exact: object, mechanisms: Sequence[Mechanism]) -> Inputs:
    """Mark some inputs as certain, or raise ModelError for a name that is no parameter."""
    names = frozenset(map(str, split_values(exact)))
    mechanisms = mechanisms or [request.find_default_mechanism(inputs.job)]
    known = {ALL, *request.list_declared(mechanisms)}
    for name in sorted(names - known):
        message = f"{name} cannot be exact, since it is not a parameter"
        raise make_error(ModelError, "E0212", message, help=suggest(name, sorted(known)))
    return replace(inputs, exact=names)


def with_unknowns(inputs: Inputs, given: Mapping[str, Setting]) -> dict[str, Setting]:
    """Return the parameters of the inputs, and those `given` that are to be fitted."""
    return {**inputs.params, **{name: FIT for name, value in given.items() if _is_unknown(value)}}


def fit_basis(
    inputs: Inputs,
    plans: Sequence[TrainingPlan],
    params: Mapping[str, Setting],
    runs: list[Run],
    warnings: list[Note],
    context: Context,
) -> Basis:
    """Replay the trace, and update the uncertain inputs with the runs."""
    unknown = [name for name in params if name not in inputs.params]
    require(bool(runs) or not unknown, "measured runs", "given to fit a parameter", "none")
    if "fixed_share" in params and all(run.work == 1 for run in runs):
        message = "fixed_share needs a measured run with another batch"
        raise make_error(ModelError, "E0212", message, help="add a column batch to --measured")
    warnings += _warn_impossible_runs(inputs, runs)
    logged = None
    if "size" in params or inputs.recording.sizes:
        compared = () if "compute" in unknown else runs
        logged, remarks = find_logged_run(inputs, plans[0].mechanism, compared, context)
        warnings += remarks
    inputs = align_means(inputs, plans[0].mechanism, plans[0].workers)
    runs = [logged, *runs] if logged else runs
    timed = {*inputs.params, *(name for run in runs for name, _ in run.params)}
    lacks_time = inputs.job is None and timed.isdisjoint({"compute", "step"})
    has_parameter = any("compute" in run.plan.mechanism.parameters for run in runs)
    if (logged or lacks_time) and has_parameter:
        unknown.append("compute")
    timed_workers = inputs.job.devices if inputs.job else inputs.tensor
    if "compute" in unknown:
        timed_workers = min(run.workers for run in runs)
    inputs = replace(inputs, timed_workers=timed_workers)
    inputs, replay = replay_job(inputs, context)
    check = check_count(inputs, replay, context, fits_time="compute" in unknown)
    if check and check.disagreement:
        warnings.append(Caveat(check.disagreement, "W0801"))
    priors = partial(list_priors, plans=plans, runs=runs, unknown=unknown)
    posterior = fit_runs(inputs, runs, priors, context)
    if inputs.job:
        warnings += check_passes(runs, inputs.job, are_explained=not posterior.warnings)
    return Basis(inputs, posterior, posterior.tune(inputs), replay, warnings, check)


def _warn_impossible_runs(inputs: Inputs, runs: Sequence[Run]) -> Iterator[str]:
    for run in runs if inputs.capacity < math.inf else ():
        values = read_values(inputs, run.plan)
        if (peak := estimate_memory(inputs, run.plan.mechanism, values).peak) > inputs.capacity:
            yield (
                f"the run with {count(run.workers, 'worker')} is taken for {run.mechanism}, which "
                f"would need {format_memory(peak)}: if it was sharded, say so, as in --measured "
                f"fsdp:{run.workers}=TIME"
            )


def _add_bandwidths(
    first: Prediction, basis: Basis, plans: list[TrainingPlan], rates: list[float], context: Context
) -> Prediction:
    """Extend the prediction for the first rate by the rows of the others."""
    if len(rates) == 1:
        return first
    rows: list[Row] = []
    summary: list[str] = []
    part = first
    for rate in dict.fromkeys(rates):
        if rows:
            moved = basis.move(basis.given.with_params({"bandwidth": rate}))
            part, _ = predict_plans(moved, plans, context)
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
) -> tuple[list[TrainingPlan], list[Run], list[Note]]:
    """Check the request, and return the plans to predict, the measured runs and warnings."""
    job = inputs.job
    if job is None and measured is None and not (params or any(m.presets for m in mechanisms)):
        help = "give a profiling trace, or describe the job with --measured or -p"
        raise make_error(DataError, "E0840", "there is nothing to predict from", help=help)
    warnings: list[Note] = list(request.check_parameters(inputs, mechanisms, params))
    runs: list[Run] = []
    if measured is not None:
        runs, remarks = read_runs(measured, mechanisms, request.list_declared(mechanisms), inputs)
        warnings += remarks
    if job is None and not runs:
        request.require_step_time(inputs, mechanisms, params)
    counts = request.resolve_workers(inputs, mechanisms, workers, runs)
    counts = request.keep_global_batch(inputs, mechanisms, counts, workers is None)
    if job and "size" not in params:
        asked = [job.layout.devices] if workers is None else counts
        if caveats := request.check_size(inputs, mechanisms, asked + [r.workers for r in runs]):
            warnings += caveats
            counts = asked
    warnings += request.check_models(inputs, mechanisms, counts, runs)
    return list(starmap(TrainingPlan, product(mechanisms, counts))), runs, warnings


def predict_plans(
    basis: Basis,
    plans: Sequence[TrainingPlan],
    context: Context,
    simulated: ResultTable | None = None,
) -> tuple[Prediction, dict[TrainingPlan, Result]]:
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
    results = {p: add_scaling_loss(inputs, p, row.result) for p, row in rows.items() if row.result}
    warnings = list(basis.posterior.warnings)
    with budget.suspended():
        summaries = {p: intervals.summarise_result(inputs, p, x) for p, x in results.items()}
    effects: dict[TrainingPlan, Effects] = {}
    if table.complete:
        # A nested limit turns the deadline into an error.
        with suppress(budget.TimeLimitError), budget.limit(None):
            effects = measure_effects(tuning, summaries, context)
    if not effects:
        warnings.append(
            Caveat("no time was left to widen the intervals for uncertain inputs", effect=1)
        )
    with budget.suspended():  # The finished points must not be lost.
        for plan, result in results.items():
            predicted = add_interval(basis, plan, result, effects.get(plan, {}))
            rows[plan] = replace(rows[plan], result=predicted)
        last = list({plan.mechanism: plan for plan in results}.values())
        outcomes = {p.configure(inputs): summaries[p] for p in last}
        assumptions = tuple(list_assumptions(inputs, last, tuning))
        caveats = find_caveats(inputs, assumptions, outcomes)
        warnings += [_warn_unsettled(p) for p in last if _is_unsettled(results[p], summaries[p])]
        memory = estimate_memory(inputs, last[0].mechanism, parameter_values(results[last[0]]))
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
            count=basis.count,
            memory=verdicts.describe_memory(inputs, last[0], memory, basis.capacity),
            capacity=inputs.capacity,
            replayed=configure_traced(inputs, inputs.job) if inputs.job else None,
            assumptions=assumptions,
            runs=basis.posterior.runs,
            next_measurement=suggest_measurement(tuning, effects, basis.runs),
        )
    notes = *basis.warnings, *_check_memory(inputs, rows), *verdicts.check_shape(inputs), *warnings
    return prediction.with_notes(*notes, *caveats, *violations), results


def _is_unsettled(result: Result, outcome: intervals.Outcome) -> bool:
    """Return whether the workers may yet fall into a slower pattern on a server's link.

    With SSP on a busy link that takes thousands of steps. On an idle link, the leads of the workers
    wander too, but the throughput hardly changes.
    """
    return bool(result.details.get("may_drift")) and outcome.load > MIN_LOAD


def _warn_unsettled(plan: TrainingPlan) -> Caveat:
    message = (
        f"{plan.mechanism} with {count(plan.workers, 'worker')} had not settled when its short "
        "simulation ended, so its throughput may be overestimated by a few percent, and the gains of "
        "changes underestimated: add --precision 1% for a long simulation"
    )
    return Caveat(message)


def _match_rows(plans: Sequence[TrainingPlan], table: ResultTable) -> dict[TrainingPlan, Row]:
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


def add_interval(basis: Basis, plan: TrainingPlan, result: Result, effects: Effects) -> Result:
    """Return a simulation's result in the user's terms, with prediction intervals."""
    inputs = basis.inputs
    misfit = max(basis.posterior.misfit, basis.replay.misfit if basis.replay else 0.0)
    timed = max((run.workers for run in basis.runs), default=0)
    observed = max(timed, inputs.job.layout.devices if inputs.job else 1)
    simulated = result.measures["steps"]
    outcome = intervals.summarise_result(inputs, plan, result)
    drift = estimate_drift(basis.tuning, plan, outcome, observed)
    noise = (simulated.half_width or 0.0) / simulated.value
    common = math.hypot(intervals.Z * misfit, intervals.Z * drift, noise)
    errors = np.linalg.norm([np.full(2, common), *effects.values()], axis=0)
    # Up to the size of a measured run, the limits of the recording no longer matter.
    job = inputs.job if plan.workers > timed else None
    shortest, longest = intervals.bound_step_time(job, outcome, errors)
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
    measures |= _measure_run(inputs, plan.workers, values, measures)
    # The other notes concern the simulator.
    notes = tuple(n for n in result.notes if n.startswith("warning[") or not result.converged)
    memory = estimate_memory(inputs, plan.mechanism, values)
    return verdicts.add_memory(
        replace(result, measures=measures, notes=notes), memory, basis.capacity
    )


def _measure_run(
    inputs: Inputs, workers: int, values: Mapping[str, float], step: Mapping[str, Estimate]
) -> dict[str, Estimate]:
    """Convert the measures of a `step` to samples, tokens, time and money."""
    terms = inputs.terms
    measures = {}
    per_worker = 1.0
    if terms.batch is not None:
        per_worker = inputs.count_samples(values)
        rate = step["steps"].scaled(per_worker)
        measures["global_batch"] = Estimate(value=round(per_worker * workers))
        if not terms.counts_tokens:
            measures["samples_per_second"] = rate
        if terms.sequence or terms.tokens:
            measures["tokens_per_second"] = rate.scaled(terms.sequence or 1)
    length = measure_length(terms, workers, per_worker * workers)
    if not length.steps:
        return measures
    seconds = step["step_time"]
    interval = length.time(seconds.low), length.time(seconds.high)
    measures["duration"] = replace(seconds, value=length.time(seconds.value), interval=interval)
    measures["device_hours"] = replace(measures["duration"].scaled(workers / 3600), unit="")
    if terms.price is not None:
        measures["cost"] = measures["device_hours"].scaled(terms.price)
    if length.pauses:
        measures["pauses"] = Estimate(value=length.pauses, unit="s")
    if terms.lifetime is not None:
        failures = solve_failures(terms, workers)
        measures["goodput"] = failures.measures["goodput"]
        measures["checkpoint_interval"] = Estimate(
            value=parameter_values(failures)["interval"], unit="s"
        )
    return measures


def _check_memory(inputs: Inputs, rows: Mapping[TrainingPlan, Row]) -> list[Caveat]:
    needs = {plan: r.measures["memory"] for plan, r in rows.items() if "memory" in r.measures}
    largest = {plan.mechanism: plan for plan, size in needs.items() if size.value > inputs.capacity}
    return [
        Caveat(
            f"{name} with {count(plan.workers, 'worker')} {_describe_excess(needs[plan], inputs)}: it "
            f"needs {format_memory(needs[plan].value)} of {format_memory(inputs.capacity)}",
            "W0808",
        )
        for name, plan in largest.items()
    ]


def _describe_excess(peak: Estimate, inputs: Inputs) -> str:
    return "does not fit in memory" if peak.low > inputs.capacity else "may not fit in memory"


def _summarise(plan: TrainingPlan, row: Row, inputs: Inputs) -> str:
    workers = plan.workers
    steps = row.measures["steps"]
    name, unit = find_rate(row.measures)
    rate = row.measures[name]
    summary = (
        f"{plan.mechanism} with {count(workers, 'worker')}: {format_amount(rate.value)} {unit} "
        f"({format_amount(rate.low)} to {format_amount(rate.high)}), "
        f"{format_time(workers / steps.value)} per step."
    )
    if "memory" in row.measures and row.measures["memory"].value > inputs.capacity:
        return f"{summary} It {_describe_excess(row.measures['memory'], inputs)}."
    if "duration" in row.measures:
        summary += f" {describe_run(row.measures)}"
    # Without this, a pipeline would seem faster than data parallelism by the number of its stages.
    stages = parameter_values(row.result).get("stages", 1) if row.result else 1
    if (group := int(stages * inputs.tensor)) > 1 and name == "steps":
        summary += (
            f" {group} workers share each batch: {format_amount(steps.value / group)} batches/s."
        )
    return summary
