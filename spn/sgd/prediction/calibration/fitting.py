"""Bayesian calibration: learning the uncertain inputs of a prediction from measured runs.

There are n runs and k uncertain inputs. Each input is a function of a *score* z[j], which is standard
normal before any run (see `priors`); a higher score makes the job slower. For run i, let t[i] be the
measured step time, T[i](z) that of the net, and noise[i] the standard deviation of the logarithm of
their ratio. Up to a constant, minus twice the logarithm of the posterior density is then::

    cost(z) = sum_i (log(T[i](z) / t[i]) / noise[i])**2 + sum_j z[j]**2

There are usually more inputs than runs, and the second sum decides among the values that fit equally
well. `fit_runs` takes four steps:

1. It finds the *posterior mode*, which minimises the cost. Each T needs a simulation, so the search
   works on a `linear_model` of the net. The cost can have a minimum for each possible bottleneck,
   and `bottleneck_fits` chooses among these.
2. It resets the inputs about which the runs say nothing to their *stated* values, which a prediction
   without runs would use. The other inputs are called *free*.
3. It estimates the covariance of the free scores by the *Laplace approximation*, and finds the ends of
   90 % intervals by *profile likelihood*: they lie where the cost exceeds its minimum by Z² = 1.645².
4. It predicts each run from the others (*leave-one-out cross-validation*), so that the error which is
   printed beside a run is not flattered by the fit.

The thresholds in these three modules are judgements. "Scaling series" in docs/validation.md measures
their result on published runs, and tests/sgd/prediction/test_fitting.py checks it on jobs with known
inputs.
"""

import math
from collections.abc import Sequence
from dataclasses import replace
from itertools import chain

import numpy as np
lazy from scipy.optimize import NonlinearConstraint, minimize

from spn.core.arrays import Floats
from spn.core.formatting import format_time
from spn.core.note import Note
from spn.experiments.runner import Context
from spn.sgd.caveat import make_caveat
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.scenario import list_paces, read_values, try_plans
from spn.sgd.prediction.calibration.bottleneck_fits import (
    choose_deciding_run,
    explain_runs,
    extend_to_idle_link,
    extend_to_saturation,
)
from spn.sgd.prediction.calibration.explanations import MAX_RESIDUAL
from spn.sgd.prediction.calibration.linear_model import COST_TOLERANCE, LinearModel
from spn.sgd.prediction.calibration.posterior import ListPriors, Posterior, Scores
from spn.sgd.prediction.calibration.priors import Prior
from spn.sgd.prediction.intervals import Z
from spn.sgd.prediction.request.measured import Run

# The search makes discrete choices, and on some runs any threshold is close enough for noise to tip
# it. Its simulations therefore have a seed of their own, so that equal runs give equal inputs.
FIT_SEED = 1
# The runs inform an input if they narrow the deviation of its score from 1 to below the first value,
# or if they move the score by more than the second.
INFORMED_DEVIATION = 0.9
INFORMED_SCORE = 0.25
# Below this relative change of a held-out step time, a linear estimate replaces a simulation, whose
# noise would be a large part of the change.
SMALL_HELD_OUT_CHANGE = 0.1


def fit_runs(
    inputs: Inputs,
    runs: Sequence[Run],
    list_priors: ListPriors,
    context: Context,
) -> Posterior:
    """Update the priors with the runs. Raise SpnError if the model cannot describe one of them."""
    if not runs:
        return Posterior(list_priors)
    runs = [replace(run, is_comparable=has_same_values(inputs, run)) for run in runs]
    fit = LinearModel(inputs, runs, list_priors, replace(context, seed=FIT_SEED))
    fit, explanations = explain_runs(fit)
    _reset_uninformed_inputs(fit)
    covariance = _estimate_covariance(fit)
    extremes = _find_interval_ends(fit, covariance)
    held_out_times = _cross_validate(fit)

    errors = abs(np.log(fit.times / fit.measured))
    worst = int(np.argmax(errors / fit.noise))
    warnings: list[Note] = []
    if errors[worst] > MAX_RESIDUAL * fit.noise[worst]:
        misfit = errors[worst]
        warnings.append(_warn_unexplained(runs[worst], fit.times[worst]))
    else:  # The intervals allow for the noise already.
        misfit = max(0.0, errors[worst] - fit.noise[worst])
    mode = fit.label_scores(fit.scores)
    overruled = [p for p, z in mode.items() if p.shape == "measured" and abs(z) > MAX_RESIDUAL]
    is_contradicted = bool(warnings or overruled)
    # The runs may say so little about the first explanation that its input has been reset.
    scores = {}
    if explanations and next(iter(explanations)) in mode:
        scores = {prior: other.label_scores(other.scores) for prior, other in explanations.items()}
        # The input that matters with the fewest workers carries the others into all intervals.
        carrier = min(explanations, key=lambda prior: prior.min_workers)
        extremes[carrier] += list(scores.values())[1:]
    return Posterior(
        list_priors,
        scores=mode,
        deviations=dict(zip(fit.list_free(), np.sqrt(np.diag(covariance)).tolist(), strict=True)),
        extremes=extremes,
        runs=tuple((run, run.workers / t) for run, t in zip(runs, held_out_times, strict=True)),
        fitted_runs=tuple(map(fit.describe_run, range(len(runs)))),
        explanations=scores,
        deciding_workers=choose_deciding_run(explanations) if scores else 0,
        misfit=misfit,
        warnings=tuple(warnings),
        is_missed=bool(warnings),
        is_contradicted=is_contradicted,
    )


def has_same_values(inputs: Inputs, run: Run) -> bool:
    """Return whether a run has the parameter values of the prediction, however written."""
    if not run.params:
        return True
    predicted = run.plain_plan
    measured = predicted.with_params(run.plan.overrides)
    return run.work == 1 and read_values(inputs, predicted) == read_values(inputs, measured)


def _warn_unexplained(run: Run, modelled: float) -> Note:
    message = (
        f"no plausible inputs explain all measured runs, so the intervals are wide: {run.plan.label} "
        f"took {format_time(run.step_time)} per step, and the "
        f"closest model takes {format_time(modelled)}. Check its mechanism and the given values, "
        "or let the runs determine one of these with -p NAME=fit"
    )
    return make_caveat(message, "W0809", abs(modelled / run.step_time - 1))


# --- step 2: inputs about which the runs say nothing ----------------------------------------------


def _reset_uninformed_inputs(model: LinearModel) -> None:
    """Give the inputs about which the runs say nothing their stated values, and refit the rest.

    Otherwise, a run that hardly uses a link would lower the link's rate from the nominal one to
    the median of the prior, and the output would call that value fitted.
    """
    deviations = np.ones(len(model.priors))
    deviations[model.free] = np.sqrt(np.diag(_estimate_covariance(model)))
    is_unknown = np.array([prior.is_unknown for prior in model.priors], dtype=bool)
    free = is_unknown | (deviations < INFORMED_DEVIATION) | (abs(model.scores) > INFORMED_SCORE)
    model.restrict(free)


# --- step 3: the uncertainty that remains ---------------------------------------------------------


def _estimate_covariance(model: LinearModel) -> Floats:
    """Return the covariance matrix of the free scores, by the Laplace approximation.

    This is the inverse of G Gᵀ, where G holds the derivatives of all residuals with respect to
    the free scores. The linear model is smooth, so a small finite difference gives G.
    """
    steps = 1e-3 * np.eye(len(model.scores))[model.free]
    at_mode = model.list_residuals(model.scores)
    changes = [model.list_residuals(model.scores + step) - at_mode for step in steps]
    gradients = 1e3 * np.reshape(changes, (len(steps), len(at_mode)))
    return np.asarray(np.linalg.inv(gradients @ gradients.T), dtype=float)


def _find_interval_ends(model: LinearModel, covariance: Floats) -> dict[Prior, list[Scores]]:
    """Return all scores at the fast and at the slow end of each input's 90 % interval.

    The effects of the inputs are later added in quadrature, so they must be uncorrelated. Each
    free input therefore stands for one row of a square root of the covariance matrix. Of all
    square roots, the symmetric one keeps each row closest to its own input (ZCA whitening).
    """
    variances, vectors = np.linalg.eigh(covariance)
    root = vectors * np.sqrt(variances) @ vectors.T
    directions = root @ np.eye(len(model.priors))[model.free]  # shape (free inputs, k)
    ends = {}
    for prior, axis in zip(model.list_free(), np.eye(len(root)), strict=True):
        ends[prior] = [_profile_direction(model, directions, sign * axis) for sign in (-1, 1)]
    for j in np.flatnonzero(~model.free).tolist():
        ends[model.priors[j]] = [_profile_stated_input(model, j, end) for end in (-Z, Z)]
    for prior in model.priors:
        if prior.tested_workers:
            ends[prior][1] = extend_to_saturation(model, prior, ends[prior][1])
        elif prior.name == "bandwidth" and prior.shape == "guessed":
            ends[prior][0] = extend_to_idle_link(model, prior, ends[prior][0])
    return {prior: list(map(model.label_scores, pair)) for prior, pair in ends.items()}


def _profile_direction(model: LinearModel, directions: Floats, axis: Floats) -> Floats:
    """Return the scores at one end of the profile-likelihood interval along a direction.

    A *position* gives a coefficient for each of the `directions`, and the unit vector `axis`
    selects one coefficient. It is maximised while the cost stays within Z² of its minimum. This
    allows for a skewed posterior: a run may show that a link is not slow, but not how fast it is.
    """

    def compute_cost(position: Floats) -> list[float]:
        return [model.compute_cost(model.scores + position @ directions)]

    limit = NonlinearConstraint(compute_cost, -np.inf, model.cost + Z**2)
    optimum = minimize(np.dot, axis, args=(-axis,), method="SLSQP", constraints=limit, tol=0.01)
    # If the optimiser fails, the end of a normal posterior is used.
    position = optimum.x if optimum.success else Z * axis
    return np.asarray(model.scores + position @ directions)


def _profile_stated_input(model: LinearModel, j: int, end: float) -> Floats:
    """Return the scores at one end of the profile-likelihood interval of the stated input j.

    Fix its score at the `end` of the prior's interval, and refit the free inputs. If the cost
    then exceeds its minimum by more than Z² and the tolerance, the runs contradict that value, so
    try a shorter move. The shortest move is kept in any case, which errs towards a wide interval.
    """
    limit = model.cost + Z**2 + COST_TOLERANCE
    start = model.scores.copy()
    for fraction in (1, 0.8, 0.6, 0.4):
        start[j] = fraction * end
        scores = model.minimise(start)
        if model.compute_cost(scores) <= limit:
            break
    return scores


# --- step 4: leave-one-out cross-validation -------------------------------------------------------


def _cross_validate(model: LinearModel) -> list[float]:
    """Return the step time that the other runs predict for each run, or NaN if they cannot."""
    times = []
    to_simulate = {}
    for i, priors in enumerate(model.priors_by_run):
        informed = set(chain(*model.priors_by_run[:i], *model.priors_by_run[i + 1 :]))
        scores = model.minimise(model.scores, left_out=i) if informed else model.scores
        times.append(float(model.extrapolate(scores)[i]))
        # An input that affects only this run goes back to its stated value, if it has one.
        uninformed = set(priors) - informed
        if any(prior.is_unknown for prior in uninformed):
            times[i] = math.nan
        elif uninformed or abs(times[i] / model.times[i] - 1) > SMALL_HELD_OUT_CHANGE:
            fitted = {p: z for p, z in model.label_scores(scores).items() if p in informed}
            to_simulate[i] = model.build_plan(i, fitted)
    if to_simulate:
        results = try_plans(model.inputs, list(to_simulate.values()), model.context)
        for i, rate in zip(to_simulate, list_paces(results), strict=True):
            times[i] = float(model.runs[i].workers / rate)
    return times
