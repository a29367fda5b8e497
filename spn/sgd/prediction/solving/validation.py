"""Comparison of a prediction with held-out runs, which are not used for calibration.

Held-out runs must not change the prediction. A run that matches a row of the prediction is compared
with that row. Any other run is predicted separately, from the same calibrated inputs.
"""

import math
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace

from spn.core import budget
from spn.core.errors import DataError, make_error
from spn.core.note import Note, NoteKind
from spn.core.result_table import Row
from spn.experiments.runner import Context
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.scenario import TrainingPlan, list_parameters
from spn.sgd.model.settings import Values
from spn.sgd.prediction.calibration.basis import Basis
from spn.sgd.prediction.calibration.fitting import has_same_values
from spn.sgd.prediction.calibration.linear_model import scale_pass
from spn.sgd.prediction.report.result import Prediction
from spn.sgd.prediction.report.run_text import HeldOutRun
from spn.sgd.prediction.request.checks import check_size
from spn.sgd.prediction.request.measured import Run, check_passes, read_runs
from spn.sgd.prediction.request.plans import keep_global_batch, resolve_workers
from spn.sgd.prediction.request.read import list_declared
from spn.sgd.prediction.solving.solve import predict_plans
lazy from spn.sgd.prediction.request.measured import Measured


def read_held_out(
    source: Measured | None,
    inputs: Inputs,
    plans: Sequence[TrainingPlan],
    calibration_runs: Sequence[Run],
) -> tuple[list[Run], list[str]]:
    """Return the held-out runs and warnings. Raise SpnError for a run that cannot be compared."""
    if source is None:
        return [], []
    mechanisms = list(dict.fromkeys(plan.mechanism for plan in plans))
    runs, warnings = read_runs(source, mechanisms, list_declared(mechanisms), inputs, held_out=True)
    for run in runs:
        plain = replace(run, plan=run.plain_plan) if has_same_values(inputs, run) else run
        if run in calibration_runs or plain in calibration_runs:
            message = (
                f"the run of {run.plan.label} is used for "
                "calibration, so it cannot also validate the prediction"
            )
            help = "give each run to either --measured or --validate"
            raise make_error(DataError, "E0842", message, help=help)
        if not run.params:
            resolve_workers(inputs, [run.plan.mechanism], run.workers, ())
            keep_global_batch(inputs, [run.plan.mechanism], [run.workers], is_default=False)
        if "size" not in {*inputs.params, *run.plan.overrides} and not calibration_runs:
            check_size(inputs, [run.plan.mechanism], [run.workers])
    warnings += check_passes(runs, inputs.job, are_explained=True)
    return runs, warnings


def add_validation(
    prediction: Prediction, basis: Basis, runs: Sequence[Run], context: Context
) -> Prediction:
    """Return the prediction with the predicted throughput of each held-out run."""
    runs = [replace(run, is_comparable=has_same_values(basis.given, run)) for run in runs]
    rows: dict[Run, Row | None] = {}
    missing = defaultdict(list)
    for run in runs:
        if run.is_comparable and (row := _find_row(prediction, run)):
            rows[run] = row
        else:
            missing[run.params].append(run)

    # The advice reuses earlier simulations, so it must not see those of the held-out runs.
    context = replace(context, solved=dict(context.solved))
    for group in missing.values():
        if not prediction.complete:
            break
        group.sort(key=lambda run: run.workers)
        plans = [run.plain_plan for run in group]
        try:
            with budget.limit(None):  # turns the deadline into an error here
                extra, _ = predict_plans(_apply_settings(basis, group[0]), plans, context)
        except budget.TimeLimitError:
            break
        rows |= {run: _find_row(extra, run) for run in group}
        # Another mechanism may need assumptions of its own, such as the size of a pipeline's messages.
        assumed = [caveat for caveat in extra.caveats if caveat.code in ("W0802", "W0804")]
        prediction = prediction.with_notes(*assumed)
        if extra.interrupted:
            prediction = replace(prediction, complete=False, interrupted=True)

    validation = []
    for run in runs:
        row = rows.get(run)
        if row and row.result and row.result.converged:
            steps = row.measures["steps"]
            steps = steps.scaled(run.workers / row.result["step_time"] / steps.value)  # as in a Run
            validation.append(HeldOutRun(run, steps.value, steps.low, steps.high))
            continue
        validation.append(HeldOutRun(run, math.nan, math.nan, math.nan))
        reason = row.error if row and row.error else "its simulation did not finish"
        setup = run.plan.label
        prediction = prediction.with_notes(
            Note(f"failed to predict the held-out run of {setup}: {reason}", NoteKind.MISSING_POINT)
        )
    return replace(prediction, validation=tuple(validation))


def _find_row(prediction: Prediction, run: Run) -> Row | None:
    """Return the row with the run's mechanism and workers, at the first of several bandwidths."""
    for row in prediction.rows:
        if (row["mechanism"], row["workers"]) == (run.mechanism, run.workers):
            return row
    return None


def _apply_settings(basis: Basis, run: Run) -> Basis:
    """Return the basis for a run that may have settings of its own, such as another bucket size."""
    if run.is_comparable:
        return basis
    settings = run.plan.overrides
    moved = basis.move(basis.given.with_params(settings))
    if "bandwidth" not in settings:  # The calibration runs were made on this network.
        moved = replace(moved, posterior=basis.posterior)
    if run.work == 1:
        return moved

    # As in the calibration, a pass grows with the batch, apart from its fixed share.
    calibrated = moved.calibrated
    fixed = calibrated.inputs.settings.fixed_share or 0.0
    timed_batch = 1.0
    if any(prior.name == "compute" and prior.is_unknown for prior in calibrated.extremes):
        timed_batch = max(other.work for other in basis.runs)
    factor = scale_pass(run.work, fixed, timed_batch)

    def scale(values: Values) -> Values:
        return {name: factor * x if name == "compute" else x for name, x in values.items()}

    compute = float(list_parameters(calibrated.inputs, run.plan)["compute"].value)
    compute_range = [factor * x for x in calibrated.ranges.get("compute", ())]
    calibrated = replace(
        calibrated,
        inputs=calibrated.inputs.with_params({"compute": factor * compute}),
        values=scale(calibrated.values),
        ranges=calibrated.ranges | {"compute": compute_range},
        extremes={prior: list(map(scale, ends)) for prior, ends in calibrated.extremes.items()},
    )
    return replace(moved, calibrated=calibrated)
