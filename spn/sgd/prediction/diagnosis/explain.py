"""Stage 5 of a prediction: where the time of a step goes, why, and which changes would shorten it.

The explanation claims only what the measurements show. Time that the known inputs do not explain (see
`losses`) gets a list of possible causes instead of a bottleneck, and no advice that depends on them.
"""

import math
from dataclasses import replace
from functools import partial

from spn.core import budget
from spn.core.formatting import count
from spn.core.note import Note
from spn.experiments.runner import Context
from spn.sgd.model.scenario import MAX_TRIAL_FIRINGS, Results, TrainingPlan, try_plans
from spn.sgd.prediction.calibration.basis import Basis
from spn.sgd.prediction.calibration.losses import Evidence
from spn.sgd.prediction.diagnosis.advice import Simulate, select_changes, try_changes
from spn.sgd.prediction.diagnosis.breakdown import break_down, split_known
from spn.sgd.prediction.diagnosis.causes import describe_loss, list_causes
from spn.sgd.prediction.intervals import has_unequal_steps
from spn.sgd.prediction.report.findings import UNKNOWN, Breakdown
from spn.sgd.prediction.report.result import Prediction


def explain_prediction(
    basis: Basis,
    prediction: Prediction,
    results: Results,
    context: Context,
    *,
    percentiles: bool,
    optimisations: bool,
) -> Prediction:
    """Add where the time goes with the most workers, and which changes would help."""
    inputs = basis.inputs
    predicted = dict(
        zip(results, (row.result for row in prediction.rows if row.result), strict=True)
    )
    largest = {plan.mechanism: plan for plan in results}.values()
    # Rare events or a given precision can make a row long. The parts of a step need less accuracy
    # than that row, but the variants of the advice may take several times as long to converge.
    longest_row = max(result.details.get("firings", 0) for result in results.values())
    try_within = partial(try_plans, inputs, context=context)
    simulate = partial(try_within, max_firings=max(MAX_TRIAL_FIRINGS, longest_row // 4))
    simulate_change = partial(try_within, max_firings=max(MAX_TRIAL_FIRINGS, 4 * longest_row))
    # A model without `compute` has no efficiency, and its step cannot be divided.
    cases = {p: predicted[p] for p in largest if not math.isnan(predicted[p]["efficiency"])}
    try:
        with budget.limit(None):  # turns the deadline into an error here
            prediction = add_breakdowns(basis, prediction, cases, simulate, context, percentiles)
            # The gain of a change depends on why the time is lost.
            is_open = any(b.bottleneck == UNKNOWN for b in prediction.breakdowns[:1])
            is_open |= bool(prediction.causes)
            trials = try_changes(
                inputs,
                prediction,
                results,
                simulate_change,
                only_repairs=is_open or basis.evidence.doubts_links,
                optimisations=optimisations,
            )
            changes, unconverged = select_changes(trials)
    except budget.TimeLimitError:
        note = Note("no time was left to look for improvements")
        return replace(prediction, notes=(*prediction.notes, note))
    notes = prediction.notes
    if unconverged:
        omitted = "; ".join(unconverged)
        notes += (Note(f"the advice omits changes whose runs did not converge: {omitted}"),)
    return replace(prediction, changes=changes, notes=notes)


def add_breakdowns(
    basis: Basis,
    prediction: Prediction,
    cases: Results,
    simulate: Simulate,
    context: Context,
    percentiles: bool,
) -> Prediction:
    """Add the parts of each step as far as the measurements show them, and the possible causes."""
    evidence = basis.evidence
    # Small losses can add up to a large one only beyond the runs.
    is_beyond = evidence.losses and any(p.workers > evidence.losses[-1].workers for p in cases)
    has_losses = evidence.worst or (is_beyond and not evidence.is_single_step)
    changes = evidence.list_known(basis.given, basis.calibrated) if has_losses else {}
    partial_splits = {
        plan: breakdown
        for plan, result in cases.items()
        if (changes or basis.is_anchored)
        and (breakdown := split_known(basis.inputs, plan, result, changes, simulate))
    }
    others = {plan: result for plan, result in cases.items() if plan not in partial_splits}
    # An estimate that follows the runs contains no fitted scaling loss.
    inputs = basis.inputs.with_params(changes) if basis.is_anchored else basis.inputs
    whole = break_down(inputs, others, simulate, context, percentiles)
    by_plan = partial_splits | dict(zip(others, whole, strict=True))
    doubted = {plan for plan in others if _is_contradicted(evidence, by_plan[plan])}
    guessed = {plan for plan in others if _rests_on_guess(basis, plan, by_plan[plan])}
    if basis.inputs.job and has_unequal_steps(basis.inputs.job):  # One may be a warm-up.
        doubted |= {plan for plan in others if by_plan[plan].bottleneck == "stragglers"}
    by_plan |= {plan: replace(by_plan[plan], bottleneck=UNKNOWN) for plan in doubted | guessed}
    prediction = replace(prediction, breakdowns=tuple(by_plan[plan] for plan in cases))
    is_open = partial_splits or doubted or prediction.alerts or basis.is_anchored
    if (worst := evidence.worst) and is_open:
        causes = list_causes(basis, worst, partial(try_plans, basis.given, context=context))
        return replace(prediction, unexplained=describe_loss(basis, worst), causes=causes)
    if evidence.is_single_step:
        return _doubt_computation(basis, prediction)
    if partial_splits:
        text = "The unexplained time is extrapolated from small losses, whose cause no run shows."
        return replace(prediction, unexplained=text)
    if guessed:
        text = "The time for the network is only a guess. Give its rate to get a bottleneck and advice."
        return replace(prediction, unexplained=text)
    return prediction


def _is_contradicted(evidence: Evidence, breakdown: Breakdown) -> bool:
    """Return whether computation seems to limit a job whose largest run loses time to something else."""
    last = evidence.losses[-1] if evidence.worst else None
    is_slow = last is not None and last.is_significant and last.workers <= breakdown.workers
    return is_slow and breakdown.bottleneck == "compute"


def _rests_on_guess(basis: Basis, plan: TrainingPlan, breakdown: Breakdown) -> bool:
    """Return whether a network of which nothing is known would be named as a bottleneck."""
    names_link = breakdown.describe_bottleneck().endswith(("network", "server link"))
    return (
        names_link
        and not basis.evidence.times_links
        and any(
            prior.name == "bandwidth"
            and prior.shape == "guessed"
            and not prior.is_unknown
            and prior.affects(plan)
            for prior in basis.calibrated.extremes
        )
    )


def _doubt_computation(basis: Basis, prediction: Prediction) -> Prediction:
    """Withdraw the parts and the bottleneck that merely divide one measured step by a guess."""
    priors = basis.evidence.losses[0].fitted.slopes
    is_guessed = any(prior.name == "bandwidth" and prior.shape == "guessed" for prior in priors)
    breakdowns = []
    for b in prediction.breakdowns:
        parts = b.parts
        if is_guessed and b.bottleneck != "data loader":
            timed = {name: x for name, x in parts.items() if name == "data loader"}
            parts = timed | {"unexplained": sum(parts.values()) - sum(timed.values())}
        is_open = b.bottleneck == "compute" or "unexplained" in parts
        breakdowns.append(replace(b, parts=parts, bottleneck=UNKNOWN if is_open else b.bottleneck))
    text = (
        "Runs of one size cannot show how much of a step is computation. To find out, add a run "
        f"with {count(basis.given.tensor, 'worker')}."
    )
    return replace(prediction, breakdowns=tuple(breakdowns), unexplained=text)
