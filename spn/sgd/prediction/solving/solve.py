"""Stage 4 of a prediction: simulate the plans, and give each a 90 % prediction interval.

The net of a plan yields the steps per second of all workers. The interval combines independent
relative errors in quadrature, separately for its two sides; see `width` and
docs/theory/prediction.md. The throughput is then converted to samples, tokens, time and cost.

A time limit or Ctrl-C must not lose the plans that have finished. Only the simulations are
therefore subject to the limit, and the table is built from whatever they return.
"""

import math
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial

from spn.core import budget
from spn.core.errors import ModelError, make_error
from spn.core.expr.dimensions import BANDWIDTH
from spn.core.formatting import count, format_amount, format_memory, format_quantity, format_time
from spn.core.note import Note, NoteKind
from spn.core.result import Estimate, Result
from spn.core.result_table import ResultTable, Row
from spn.experiments.runner import Context
from spn.sgd.caveat import make_caveat
from spn.sgd.mechanism import Trait
from spn.sgd.model.configuration import LINK_LOADS
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.memory import estimate_memory
from spn.sgd.model.scenario import (
    Results,
    TrainingPlan,
    add_scaling_loss,
    evaluate,
    get_pace,
    parameter_values,
)
from spn.sgd.model.settings import Values
from spn.sgd.model.terms import measure_length, solve_failures
from spn.sgd.prediction import intervals
from spn.sgd.prediction.calibration.anchor import extrapolate_runs
from spn.sgd.prediction.calibration.basis import Basis
from spn.sgd.prediction.calibration.bottleneck_fits import MIN_LOAD
from spn.sgd.prediction.calibration.losses import TOLERANCE
from spn.sgd.prediction.calibration.replay import configure_traced
from spn.sgd.prediction.report.result import Prediction, describe_run, find_rate
from spn.sgd.prediction.solving import verdicts
from spn.sgd.prediction.solving.anchoring import apply_anchor, follow_runs, weigh_inputs
from spn.sgd.prediction.solving.assumptions import list_assumptions, mark_undetermined
from spn.sgd.prediction.solving.caveats import find_caveats
from spn.sgd.prediction.solving.extrapolation import MARGIN, Bounds, bound_plans
from spn.sgd.prediction.solving.sensitivity import Effects, measure_effects
from spn.sgd.prediction.solving.violations import check_plans
from spn.sgd.prediction.solving.width import explain_width, find_interval

# The share of the remaining time for the plans themselves. It is a judgement, which leaves some time
# to report on those that finish.
SIMULATION_SHARE = 0.8


def predict_plans(
    basis: Basis,
    plans: Sequence[TrainingPlan],
    context: Context,
    simulated: ResultTable | None = None,
) -> tuple[Prediction, Results]:
    """Return the plans with prediction intervals, and the simulations behind them.

    The plans of each mechanism are in ascending order of size. The summary, the assumptions and the
    warnings describe the largest. ``spn plan`` passes the table that its search has `simulated`.
    """
    calibrated = basis.calibrated
    inputs = calibrated.inputs
    deadlocked, violations = check_plans(inputs, plans)
    plans = [plan for plan in plans if plan not in deadlocked]
    if not plans:
        raise next(row.error for row in deadlocked.values() if row.error)
    with budget.share(SIMULATION_SHARE):
        table = simulated or evaluate(inputs, plans, context)
    rows = _match_rows(plans, table) | deadlocked
    results = {p: add_scaling_loss(inputs, p, row.result) for p, row in rows.items() if row.result}

    # Further simulations show how much each uncertain input can change each plan.
    warnings = list(basis.posterior.warnings)
    with budget.suspended():
        summaries = {p: intervals.summarise_result(inputs, p, x) for p, x in results.items()}
    effects: dict[TrainingPlan, Effects] = {}
    bounds: Bounds = {}
    anchored: dict[TrainingPlan, float] = {}
    if table.complete:
        # A nested limit turns the deadline into an error.
        with suppress(budget.TimeLimitError), budget.limit(None):
            anchored = extrapolate_runs(basis.anchor, calibrated, results, context)
            bounds = bound_plans(basis, summaries)
            effects = _find_effects(basis, summaries, context)
    if not effects:
        warnings.append(
            make_caveat("no time was left to widen the intervals for uncertain inputs", effect=1)
        )

    with budget.suspended():
        for plan, result in results.items():
            predicted = add_interval(
                basis, plan, result, anchored.get(plan), effects.get(plan, {}), bounds.get(plan, ())
            )
            rows[plan] = replace(rows[plan], result=predicted)
        largest = list({plan.mechanism: plan for plan in results}.values())
        focus = largest[0]
        outcomes = {p.configure(inputs): summaries[p] for p in largest}
        assumptions = tuple(mark_undetermined(basis, list_assumptions(inputs, largest, calibrated)))
        caveats = find_caveats(inputs, assumptions, outcomes)
        warnings += [_warn_unsettled(p) for p in largest if _is_unsettled(results[p], summaries[p])]
        memory = estimate_memory(inputs, focus.mechanism, parameter_values(results[focus]))
        width = explain_width(basis, rows, results, effects, bounds)
        prediction = Prediction(
            rows=tuple(rows.values()),
            measure="steps",
            summary=tuple(_summarise(plan, rows[plan], inputs) for plan in largest),
            notes=table.notes,
            seed=table.seed,
            complete=table.complete,
            interrupted=table.interrupted,
            seconds=table.seconds,
            focus=focus.configure(inputs, editable=True),
            job=inputs.job,
            replay=basis.replay,
            count=basis.count,
            memory=verdicts.describe_memory(inputs, focus, memory, basis.capacity),
            capacity=inputs.capacity,
            replayed=configure_traced(inputs, inputs.job) if inputs.job else None,
            assumptions=assumptions,
            runs=basis.posterior.runs,
            next_measurement=width.text,
            _usual_remedy=width.usual_remedy,
            _shows_compute=basis.evidence.shows_compute,
            _cluster_name=inputs.cluster.name,
            _memory_matters=verdicts.is_memory_relevant(inputs, rows.values()),
            _asks_memory=verdicts.asks_memory(inputs),
        )
    notes = *basis.warnings, *_check_memory(inputs, rows), *warnings
    return prediction.with_notes(*notes, *caveats, *violations), results


def _find_effects(
    basis: Basis, outcomes: Mapping[TrainingPlan, intervals.Outcome], context: Context
) -> dict[TrainingPlan, Effects]:
    """Return how much each uncertain input can change the estimate of each plan."""
    effects = measure_effects(basis.calibrated, outcomes, context)
    weights = {plan: weigh_inputs(basis, plan, outcomes[plan]) for plan in effects}
    return {plan: {p: weights[plan] * x for p, x in effects[plan].items()} for plan in effects}


def _match_rows(plans: Sequence[TrainingPlan], table: ResultTable) -> dict[TrainingPlan, Row]:
    """Return the row of each finished plan. An interrupted table lacks some."""
    remaining = iter(plans)
    rows = {}
    for row in table.rows:
        key = tuple(row.coordinates.values())
        plan = next(plan for plan in remaining if (plan.mechanism.name, plan.workers) == key)
        rows[plan] = row
    for plan, row in rows.items():
        if row.result and not row.result["steps"] > 0:
            help = "look for a deadlock with spn prove"
            error = make_error(ModelError, "E0404", "the model completes no steps", help=help)
            rows[plan] = Row(row.coordinates, error=error)
    if not any(row.result for row in rows.values()):
        raise next(row.error for row in rows.values() if row.error)
    return rows


def add_interval(
    basis: Basis,
    plan: TrainingPlan,
    result: Result,
    anchored: float | None,
    effects: Effects,
    bounds: Sequence[float] = (),
) -> Result:
    """Return a result in the user's terms, with intervals that contain the step times `bounds`.

    `anchored` is the step that the largest run gives without the fit, if the plan is beyond it.
    """
    inputs = basis.inputs
    result, outcome = follow_runs(basis, plan, result)
    ends = [*find_interval(basis, plan, result.measures["steps"], outcome, effects), *bounds]
    if anchored:
        steps = {"calibrated_step": outcome.step_time, "anchored_step": anchored}
        result, outcome = apply_anchor(
            replace(result, details={**result.details, **steps}), outcome, anchored
        )
        is_run = any(run.is_comparable and run.workers == plan.workers for run in basis.runs)
        margin = 1.0 if is_run else MARGIN
        ends += anchored / margin, anchored * margin
    simulated = result.measures["steps"]
    shortest = min(ends)
    longest = max(ends)
    applied_share = simulated.value / get_pace(result)
    paces = plan.workers / longest, plan.workers / shortest if shortest else math.inf
    rates = applied_share * paces[0], applied_share * paces[1]
    estimate = partial(
        Estimate, kind="statistical", confidence=intervals.CONFIDENCE, method="predict"
    )
    approximate = partial(Estimate, kind="approximate", method="predict")
    # The baseline is a single worker, whose optimizer is not sharded.
    efficiency = outcome.efficiency + plan.configure(inputs).saved_update / outcome.step_time
    measures = {
        "steps": estimate(value=simulated.value, interval=rates, unit="1/s"),
        "step_time": estimate(value=outcome.step_time, interval=(shortest, longest), unit="s"),
        "efficiency": approximate(value=efficiency or math.nan),
    }
    if Trait.ASYNCHRONOUS not in plan.mechanism.traits:
        measures["iterations_per_second"] = measures["steps"].scaled(
            1 / applied_share / plan.workers
        )
    if result.measures.keys() & LINK_LOADS:
        measures["link_load"] = approximate(value=outcome.load)
    values = parameter_values(result)
    measures |= _measure_run(inputs, plan.workers, values, measures, applied_share)
    # The other notes concern the simulator.
    notes = tuple(
        n for n in result.notes if n.kind is NoteKind.MODEL_WARNING or not result.converged
    )
    memory = estimate_memory(inputs, plan.mechanism, values)
    return verdicts.add_memory(
        replace(result, measures=measures, notes=notes), memory, basis.capacity
    )


def _measure_run(
    inputs: Inputs, workers: int, values: Values, step: Mapping[str, Estimate], applied_share: float
) -> dict[str, Estimate]:
    """Convert the measures of a `step` to samples, tokens, time and money."""
    terms = inputs.terms
    measures = {}
    samples_per_step = 1.0
    if terms.batch is not None:
        samples_per_step = inputs.count_samples(values)
        rate = step["steps"].scaled(samples_per_step)
        measures["global_batch"] = Estimate(value=round(samples_per_step * workers * applied_share))
        if not terms.counts_tokens:
            measures["samples_per_second"] = rate
        if terms.sequence or terms.tokens:
            measures["tokens_per_second"] = rate.scaled(terms.sequence or 1)
    length = measure_length(terms, workers, samples_per_step * workers * applied_share)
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
        measures["steps_per_pause"] = Estimate(value=length.steps_per_pause)
    if terms.lifetime is not None:
        failures = solve_failures(terms, workers)
        measures["goodput"] = failures.measures["goodput"]
        measures["checkpoint_interval"] = Estimate(
            value=parameter_values(failures)["interval"], unit="s"
        )
    return measures


def add_bandwidths(
    first: Prediction, basis: Basis, plans: list[TrainingPlan], rates: list[float], context: Context
) -> Prediction:
    """Extend the prediction for the first rate by the rows of the others."""
    if len(rates) == 1:
        return first
    rows: list[Row] = []
    summary: list[str] = []
    for rate in dict.fromkeys(rates):
        part = first
        if rate != rates[0]:
            moved = basis.move(basis.given.with_params({"bandwidth": rate}))
            part, _ = predict_plans(moved, plans, context)
        rows += [replace(r, coordinates={**r.coordinates, "bandwidth": rate}) for r in part.rows]
        summary.append(f"At {format_quantity(rate, BANDWIDTH)}, {part.summary[0]}")
        if part.next_measurement and not first.next_measurement:
            advice = " For a run on that network, put its rate first in --bandwidth."
            part = part.extend_advice(f"At {format_quantity(rate, BANDWIDTH)}: ", advice)
            first = replace(
                first, next_measurement=part.next_measurement, _usual_remedy=part._usual_remedy
            )
        if part.interrupted:
            first = replace(first, complete=False, interrupted=True)
            break
    units = {"bandwidth": ("Gbit/s", 1.25e8)}
    return replace(first, rows=tuple(rows), summary=tuple(summary), units=units)


def _is_unsettled(result: Result, outcome: intervals.Outcome) -> bool:
    """Return whether the workers may yet fall into a slower pattern on a server's link.

    With SSP on a busy link that takes thousands of steps. On an idle link, the leads of the workers
    wander too, but the throughput hardly changes.
    """
    return bool(result.details.get("may_drift")) and outcome.load > MIN_LOAD


def _warn_unsettled(plan: TrainingPlan) -> Note:
    message = (
        f"{plan.label} had not settled when its short "
        "simulation ended, so its throughput may be overestimated by a few percent, and the gains of "
        "changes underestimated: add --precision 1% for a long simulation"
    )
    return make_caveat(message)


def _check_memory(inputs: Inputs, rows: Mapping[TrainingPlan, Row]) -> list[Note]:
    """Warn about the largest plan of each mechanism whose peak exceeds the memory of a device."""
    peaks = {plan: row.measures["memory"] for plan, row in rows.items() if "memory" in row.measures}
    largest = {plan.mechanism: plan for plan, size in peaks.items() if size.value > inputs.capacity}
    return [
        make_caveat(
            f"{mechanism} with {count(plan.workers, 'worker')} {_describe_excess(peaks[plan], inputs)}: it "
            f"needs {format_memory(peaks[plan].value)} of {format_memory(inputs.capacity)}",
            "W0808",
        )
        for mechanism, plan in largest.items()
    ]


def _describe_excess(peak: Estimate, inputs: Inputs) -> str:
    return "does not fit in memory" if peak.low > inputs.capacity else "may not fit in memory"


def _summarise(plan: TrainingPlan, row: Row, inputs: Inputs) -> str:
    """Return the sentences about one plan with which the output begins."""
    steps = row.measures["steps"]
    name, _ = find_rate(row.measures)
    summary = f"{plan.label}: {_describe_speed(row.measures)}."
    details = row.result.details if row.result else {}
    fitted, anchored = (details.get(f"{name}_step", 1.0) for name in ("calibrated", "anchored"))
    if max(fitted, anchored) > (1 + TOLERANCE) * min(fitted, anchored):
        summary += (
            f" The fitted inputs give {format_time(fitted)} per step; the largest run and the "
            f"nominal links give {format_time(anchored)}."
        )
    memory = row.measures.get("memory")
    if memory is not None and memory.value > inputs.capacity:
        return f"{summary} It {_describe_excess(memory, inputs)}."
    if "duration" in row.measures:
        summary += f" {describe_run(row.measures)}"
    # Without this, a pipeline would seem faster than data parallelism by the number of its stages.
    stages = parameter_values(row.result).get("stages", 1) if row.result else 1
    if (group := int(stages * inputs.tensor)) > 1 and name == "steps":
        summary += (
            f" {group} workers share each batch: {format_amount(steps.value / group)} batches/s."
        )
    return summary


def _describe_speed(measures: Mapping[str, Estimate]) -> str:
    """Lead with the step time if the workers share their steps, and else with their throughput."""
    name, unit = find_rate(measures)
    rate = measures[name]
    step = measures["step_time"]
    total = f"{format_amount(rate.value)} {unit} in total"
    per_step = f"{format_time(step.value)} per step"
    if not (iterations := measures.get("iterations_per_second")):
        interval = f"{format_amount(rate.low)} to {format_amount(rate.high)}"
        return f"{total} (90 % interval {interval}), {per_step}"
    if name == "steps":
        total = f"{format_amount(iterations.value)} it/s"
    return (
        f"{per_step} (90 % interval {format_time(step.low)} to {format_time(step.high)}), {total}"
    )
