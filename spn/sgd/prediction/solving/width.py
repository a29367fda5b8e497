"""The ends of a plan's interval, and the main reason if they are far apart."""

import math
from collections.abc import Mapping
from typing import NamedTuple

import numpy as np

from spn.core.formatting import count, format_time, join_names
from spn.core.result import Estimate
from spn.core.result_table import Row
from spn.sgd.job.profile import Profile
from spn.sgd.model.scenario import Results, TrainingPlan
from spn.sgd.prediction import intervals
from spn.sgd.prediction.calibration.basis import Basis
from spn.sgd.prediction.calibration.priors import Prior
from spn.sgd.prediction.solving.anchoring import find_misfit, follow_runs
from spn.sgd.prediction.solving.extrapolation import Bounds, explain_bounds
from spn.sgd.prediction.solving.sensitivity import (
    WIDE_RATIO,
    Effects,
    choose_measurement,
    describe_cause,
    describe_measurement,
    estimate_drift,
)


class Width(NamedTuple):
    """Why an interval is wide, and how to narrow it.

    ``usual_remedy`` is the advice alone, if the cause is the same for every job.
    """

    text: str = ""
    usual_remedy: str = ""


def find_interval(
    basis: Basis,
    plan: TrainingPlan,
    simulated: Estimate,
    outcome: intervals.Outcome,
    effects: Effects,
) -> tuple[float, float]:
    """Return the shortest and the longest plausible time of a step, in seconds.

    Three errors apply to both sides: the *misfit* of the model to the replay or the runs, the
    *drift* of the inputs beyond the largest observed job, and the *noise* of the simulation. The
    first two are standard deviations, which Z converts to half-widths. `effects` has an error for
    each side and each uncertain input.
    """
    common = math.hypot(*_list_common_errors(basis, plan, simulated, outcome))
    errors = np.linalg.norm([np.full(2, common), *effects.values()], axis=0)
    # The model's errors cannot raise the capacity of a link, unless a run has exceeded it.
    exceeds_link = any(run.value * outcome.load > simulated.value for run in basis.runs)
    link_error = errors[0] if exceeds_link else math.hypot(*(x[0] for x in effects.values()))
    job = _find_limiting_recording(basis, plan)
    return intervals.bound_step_time(job, outcome, errors, link_error)


def _list_common_errors(
    basis: Basis, plan: TrainingPlan, simulated: Estimate, outcome: intervals.Outcome
) -> tuple[float, float, float]:
    """Return the relative half-widths that result from misfit, drift and noise."""
    inputs = basis.inputs
    misfit = max(find_misfit(basis, plan), basis.replay.misfit if basis.replay else 0.0)
    largest_run = max((run.workers for run in basis.runs), default=0)
    observed = max(largest_run, inputs.job.layout.devices if inputs.job else 1)
    drift = estimate_drift(basis.calibrated, plan, outcome, observed)
    noise = (simulated.half_width or 0.0) / simulated.value
    return intervals.Z * misfit, intervals.Z * drift, noise


def _find_limiting_recording(basis: Basis, plan: TrainingPlan) -> Profile | None:
    """Return the recording, unless a run at least as large as the plan makes up for its limits."""
    if any(run.workers >= plan.workers for run in basis.runs):
        return None
    return basis.inputs.job


def explain_width(
    basis: Basis,
    rows: Mapping[TrainingPlan, Row],
    results: Results,
    effects: Mapping[TrainingPlan, Effects],
    bounds: Bounds,
) -> Width:
    """Explain the widest interval, unless none is wide."""
    if text := _blame_few_steps(basis, results) or explain_bounds(basis, rows, effects, bounds):
        return Width(text)
    if measurement := choose_measurement(basis.calibrated, effects, basis.runs):
        prior, advice = measurement
        remedy = f"To narrow the interval, {advice}." if _is_usual(basis, prior) else ""
        return Width(describe_measurement(basis.calibrated, prior, advice), remedy)
    return _name_largest_error(basis, rows, results, effects)


def _is_usual(basis: Basis, prior: Prior) -> bool:
    """Return whether an input is as uncertain as for any job."""
    return prior.name == "scaling_loss" and prior.name not in basis.calibrated.fitted


def _blame_few_steps(basis: Basis, results: Results) -> str:
    """Name the recorded steps if they are few and so unequal that no measurement of an input helps."""
    job = _find_limiting_recording(basis, max(results, key=lambda plan: plan.workers))
    if job is None or not intervals.has_unequal_steps(job):
        return ""
    first, *later = times = [step.duration for step in job.runs[0]]
    text = (
        f"The interval is wide because the only {count(len(times), 'recorded step')} take "
        f"{join_names(map(format_time, times))}."
    )
    if first > max(later):
        text += " The first is probably a warm-up, which --warmup 1 leaves out."
    return f"{text} To narrow it, record ten or more steps."


def _name_largest_error(
    basis: Basis,
    rows: Mapping[TrainingPlan, Row],
    results: Results,
    effects: Mapping[TrainingPlan, Effects],
) -> Width:
    """Name the largest source of error in the widest interval, unless none is wide."""
    rates = {plan: rows[plan].measures["steps"] for plan in results}
    plan = min(rates, key=lambda plan: rates[plan].low / rates[plan].high)
    is_run = any(run.workers == plan.workers for run in basis.runs)
    if not rates[plan].high > WIDE_RATIO * rates[plan].low or (is_run and basis.evidence.worst):
        return Width()
    _, outcome = follow_runs(basis, plan, results[plan])
    simulated = results[plan].measures["steps"]
    misfit, drift, noise = _list_common_errors(basis, plan, simulated, outcome)
    add_run = "To narrow it, time a run near that size and add it with --measured"
    real_run = "Only a real run of that size gives a firmer number"
    if is_run:
        real_run = "Where you have measured a run, rely on that instead"
        add_run = "To narrow it, add runs of other sizes with --measured"
    model_limit = "much of a step is communication or waiting, which the model only approximates"
    if outcome.is_contended:
        model_limit = "transfers collide on the server's link in patterns that are hard to predict"
    extrapolated = "it is extrapolated from smaller jobs"
    # Each source has its half-width, its cause and a remedy.
    sources = [
        (misfit, "the model does not match what was measured", "Check the mechanism and inputs"),
        (drift, extrapolated, add_run),
        (noise, "the simulation was short", "To narrow it, add --precision 1%"),
        (intervals.Z * intervals.estimate_run_error(outcome), model_limit, real_run),
    ]
    usual = {extrapolated} if outcome.is_contended else {extrapolated, model_limit}
    for prior, effect in effects.get(plan, {}).items():
        cause = describe_cause(basis.calibrated, prior)
        sources.append((effect.mean(), cause, add_run))
        if _is_usual(basis, prior):
            usual.add(cause)
    if job := _find_limiting_recording(basis, plan):
        cause = "few steps were recorded, given how much they vary"
        error = intervals.recording_error(job, outcome)
        sources.append((error, cause, "To narrow it, record more steps"))
        shortest, longest = intervals.bound_stalls(job, outcome)
        cause = "the recording does not show whether all workers are slow in the same steps"
        sources.append((math.log(longest / shortest) / 2, cause, "To narrow it, trace two ranks"))
        cause = "the device often waits for its host, which may catch up during communication"
        sources.append((intervals.hidden_host_time(job, outcome) / 2, cause, add_run))
    _, cause, remedy = max(sources)
    text = f"The interval of {plan.label} is wide mainly because {cause}. {remedy}."
    advice = f"To narrow the interval, time a run near {count(plan.workers, 'worker')} and add it with --measured."
    return Width(text, advice if cause in usual and not is_run else "")
