"""The search for the inputs that explain measured runs, where a resource may be the bottleneck.

The derivatives of a step time jump where a link or a server saturates, so a descent of the
`linear_model` can miss the best fit. :func:`explain_runs` also tries such resources directly. The
functions ``extend_to_*`` widen the interval of a guessed resource for the same reason.

A few runs can have several explanations. One slow run on four nodes may be due to the network or to
the computation, and the cost has a minimum for each. If the mode needs an implausible input, the
other minima are therefore sought too. The output lists them, and the intervals cover them.

The costs of two such minima can differ by less than their noise. Where the speed of a server or of a
link is only guessed, the costs therefore do not decide. Each resource is fitted from its own start,
and the first in a fixed order that reproduces the runs is used.
"""

import math
from collections.abc import Mapping
from itertools import chain, compress
from operator import attrgetter

import numpy as np

from spn.core.arrays import Flags, Floats
from spn.sgd.empirical import CONTENTION_ERROR, GUESS_ERROR, RUN_ERROR, SLOW_LINK
from spn.sgd.model.scenario import list_paces, try_plans
from spn.sgd.prediction.calibration.explanations import (
    IMPLAUSIBLE_SCORE,
    MAX_RESIDUAL,
    measure_excess,
)
from spn.sgd.prediction.calibration.linear_model import LinearModel, to_demand
from spn.sgd.prediction.calibration.priors import MAX_SCORE, Prior
from spn.sgd.prediction.intervals import Z

MAX_INTERPOLATIONS = 3  # in the search for a bottleneck, each of which takes n simulations
# This lies well beyond the plausible scores, so a resource is the bottleneck there if it can be.
RESTART_SCORE = 4.0
# From this score, an input is in doubt if another one could explain the runs. It stands for 1.5 times
# an estimated pass, or for a scaling loss of 8 % beside a link of unknown speed.
SUSPECT_SCORE = 1.0
# In deviations of one run: in 95 % of the cases, noise makes a run slower than another by less.
SIGNIFICANT_SLOWDOWN = Z * math.sqrt(2)
OVERLOAD_FACTOR = 1000  # A resource that is so much slower is the bottleneck, if it ever can be.
# Below the first load, a server's link does not limit its workers, even if they are in lockstep.
# Above the second, more workers hardly raise its throughput.
MIN_LOAD = 0.4
FULL_LOAD = 0.8
# The least deviation of a run that a server's link has to explain. On a link that fits the runs of
# CM-DARE, two workers lose nothing if they take turns, and 10 % if they collide.
PATTERN_ERROR = 0.05
PASS_INPUTS = ("compute", "fixed_share")
MEDIAN_SCORE = 1e-6  # For an input that is not free, exactly 0 would mean its stated value.


def explain_runs(model: LinearModel) -> tuple[LinearModel, dict[Prior, LinearModel]]:
    """Return the fit for the estimate, and the explanations to report, beginning with that fit.

    The search starts at `model`, and may move it.
    """
    explanations = _compare_bottlenecks(model)
    if not explanations:
        mode = _find_mode(model)
        explanations = _suspect_guessed_link(mode) or _list_explanations(mode)
        return next(iter(explanations.values()), mode), explanations
    fit = next(iter(explanations.values()))
    fit.descend()
    if (
        len(explanations) == 1
        and max(map(measure_excess, model.priors, fit.scores, strict=False)) <= 0
    ):
        return fit, {}
    return fit, explanations


def choose_deciding_run(explanations: Mapping[Prior, LinearModel]) -> int:
    """Return the workers of a run that would tell the explanations apart, or 0 if none would."""
    if tested_workers := max(prior.tested_workers for prior in explanations):
        # A slow link keeps gaining from more workers until it is full, unlike a saturated server.
        load = max(outcome.load for fit in explanations.values() for outcome in fit.outcomes)
        return 2 * tested_workers if load < FULL_LOAD else 0
    # In the largest new run that lacks one of the inputs, only the others can have an effect.
    sizes = {prior.min_workers for prior in explanations}
    if len(sizes) == 1:
        return 0
    timed = {run.workers for fit in explanations.values() for run in fit.runs}
    return max(set(range(max(sizes))) - timed)


def extend_to_saturation(model: LinearModel, prior: Prior, end: Floats) -> Floats:
    """Return the slow end of a server's guessed update time, which only the runs can bound.

    Until a server saturates, its update adds the same time to the steps of all runs, and cannot
    be told from computation. The server may thus be unable to do any more than in the fastest
    run, unless ``compute`` is known too well to leave room for such an update.
    """
    scores = _assign_demand(model, prior, _find_saturating_demand(model, prior))
    j = model.priors.index(prior)
    changes = model.list_residuals(scores, _mark_larger_runs(model))
    changes -= model.list_residuals(model.scores, _mark_larger_runs(model))
    changes[len(model.runs) + j] = 0.0  # The guess itself is no evidence.
    return scores if scores[j] > end[j] and abs(changes).max() < MAX_RESIDUAL else end


def extend_to_idle_link(model: LinearModel, prior: Prior, end: Floats) -> Floats:
    """Return the fast end of a guessed link on which the fitted net has its workers take turns.

    Runs that scale linearly rule out a guess that is too slow. The fit then ends at the slowest
    link that lets the workers take turns, but any faster one would explain the runs too.
    """
    is_busy = any(outcome.is_contended and outcome.load > MIN_LOAD for outcome in model.outcomes)
    j = model.priors.index(prior)
    if not is_busy or model.scores[j] >= 0:
        return end
    scores = model.scores.copy()
    scores[j] -= Z
    fit = model.move(_refit_compute(model, scores), model.free)
    return fit.scores if _measure_misfit(fit, prior) < Z else end


def _compare_bottlenecks(model: LinearModel) -> dict[Prior, LinearModel]:
    """Return the resources of a server that can each explain why its runs are slow.

    The result is empty unless one of them is only guessed, and the runs are slower than the
    guess implies. The update comes before the link, for two reasons. It allows the least
    throughput beyond the runs, so the estimate errs on the safe side. And its effect is smooth,
    whereas collisions on a link can match a small slowdown by chance.
    """
    by_name = {p.name: p for p in model.priors if _can_saturate(p)}
    resources = [by_name[name] for name in ("update", "bandwidth") if name in by_name]
    has_server = any(run.plan.mechanism.updates_on_arrival for run in model.runs)
    if not (has_server and any(prior.shape == "guessed" for prior in resources)):
        return {}
    model.measure_jacobian(only={*PASS_INPUTS, *by_name})
    noise = np.maximum(model.noise, RUN_ERROR)
    if (_list_slowdowns(model) < SIGNIFICANT_SLOWDOWN * noise).all():
        return {}
    fits = {prior: _fit_bottleneck(model, prior) for prior in resources}
    misfits = {prior: _measure_misfit(fit, prior) for prior, fit in fits.items()}
    # The sort is stable, so only an explanation that fits poorly loses its place.
    ranked = sorted(resources, key=lambda prior: misfits[prior] > Z)
    return {prior: fits[prior] for prior in ranked if misfits[prior] < MAX_RESIDUAL}


def _suspect_guessed_link(model: LinearModel) -> dict[Prior, LinearModel]:
    """Return the guessed link within a node and the scaling loss, if either explains the runs.

    Two cards that take 4.5 s longer than one have a loss of 33 %, or a slow link between them.
    A guess is no evidence against the link, so it comes first unless the loss is ordinary. An
    ordinary loss is questioned only if the prediction has other settings than the runs: with
    fewer passes per step, a loss would shrink, but an exchange would not. No link within a
    machine is taken to be slower than gigabit Ethernet.
    """
    in_node = [run for run in model.priors_by_run if all(p.name != "bandwidth" for p in run)]
    link = next((p for p in chain(*in_node) if p.is_rate and p.deviation == GUESS_ERROR), None)
    is_loss = np.array([p.name == "scaling_loss" and not p.is_unknown for p in model.priors])
    if link is None or not is_loss.any():
        return {}
    (loss,) = compress(model.priors, is_loss)
    is_large = (model.scores[is_loss] > SUSPECT_SCORE).any()
    is_extrapolated = not all(run.is_comparable for run in model.runs)
    if not (is_large or (is_extrapolated and (model.scores[is_loss] > 0).any())):
        return {}
    # The loss or contention would take the blame back from a link that is so far from its guess.
    is_stated = is_loss | [prior.name == "contention" for prior in model.priors]
    fit = _fit_bottleneck(model.move(np.where(is_stated, 0.0, model.scores), ~is_stated), link)
    rate = link.compute_value(fit.scores[model.priors.index(link)])
    if rate < SLOW_LINK or _measure_misfit(fit, link) >= MAX_RESIDUAL:
        return {}
    if not is_large:
        return {loss: model, link: fit}
    fit.descend()
    return {link: fit, loss: model}


def _fit_bottleneck(model: LinearModel, prior: Prior) -> LinearModel:
    """Return a copy in which one resource alone accounts for the run that is slowed most.

    Derivatives jump where a resource saturates, so this search uses none. The demand lies
    between the current one and that at which the runs saturate the resource, and is found by
    linear interpolation (regula falsi).
    """
    slowdowns = _list_slowdowns(model)
    i = int(np.argmax(slowdowns))
    # Each end of the bracket is a demand, and the error of run i with it.
    j = model.priors.index(prior)
    fast = model.list_demands(model.scores)[i, j], -slowdowns[i]
    demand = _find_saturating_demand(model, prior)
    slow = demand, 0.0
    fits = []
    for _ in range(MAX_INTERPOLATIONS):
        fit = model.move(_assign_demand(model, prior, demand), model.free, is_close=True)
        fits.append(fit)
        error = math.log(fit.times[i] / model.measured[i])
        if error > 0:
            slow = demand, error
        else:
            fast = demand, error
        if abs(error) < model.noise[i] or fast[0] >= slow[0]:
            break
        demand = float(np.interp(0.0, (fast[1], slow[1]), (fast[0], slow[0])))
    return min(fits, key=lambda fit: abs(math.log(fit.times[i] / model.measured[i])))


def _find_saturating_demand(model: LinearModel, prior: Prior) -> float:
    """Return the demand at which a resource is always busy in the run that loads it most.

    If a resource is far too slow, step times are proportional to its demand. Suppose that an
    update of 400 ms makes a run 16 times slower than measured. Then the result is 25 ms.
    """
    scores = model.label_scores(model.scores)
    factor = 1 / OVERLOAD_FACTOR if prior.is_rate else OVERLOAD_FACTOR
    value = prior.clip(factor * prior.compute_value(scores.get(prior, 0.0)))
    affected = [i for i, priors in enumerate(model.priors_by_run) if prior in priors]
    plans = [model.build_plan(i, scores).with_params({prior.name: value}) for i in affected]
    rates = list_paces(try_plans(model.inputs, plans, model.context))
    slowdowns = [model.runs[i].value for i in affected] / rates
    return to_demand(prior, value) / max(1.0, float(np.nan_to_num(slowdowns).max()))


def _assign_demand(model: LinearModel, prior: Prior, demand: float) -> Floats:
    """Return the scores at which an input has this demand, and ``compute`` makes room for it."""
    scores = model.scores.copy()
    scores[model.priors.index(prior)] = prior.find_score(to_demand(prior, demand))
    return _refit_compute(model, scores)


def _refit_compute(model: LinearModel, scores: Floats) -> Floats:
    """Return the scores with the time of a pass fitted to the smallest runs alone."""
    is_pass = np.array([prior.name in PASS_INPUTS for prior in model.priors])
    return model.minimise(scores, left_out=_mark_larger_runs(model), free=is_pass)


def _mark_larger_runs(model: LinearModel) -> Flags:
    workers = np.array([run.workers for run in model.runs])
    return np.asarray(workers > workers.min())


def _list_slowdowns(model: LinearModel) -> Floats:
    """Return the logarithm of the factor by which each run is slower than ``compute`` explains."""
    return np.log(model.measured / model.extrapolate(_refit_compute(model, model.scores)))


def _measure_misfit(model: LinearModel, bottleneck: Prior) -> float:
    """Return the largest error of a run or of an input that is not guessed, in deviations.

    This has to show whether a resource can be ruled out, so it allows generously for noise. A
    real server also begins to slow its workers a little before it saturates, unlike the net's.
    """
    noise = np.hypot(model.noise, RUN_ERROR)
    if bottleneck.tested_workers:
        rates = np.array([run.value for run in model.runs])
        noise = np.maximum(noise, CONTENTION_ERROR * (rates / rates.max()) ** 2)
    elif any(outcome.is_contended for outcome in model.outcomes):
        noise = np.maximum(noise, PATTERN_ERROR)
    errors = np.log(model.times / model.measured) / noise
    scores = [z for p, z in zip(model.priors, model.scores, strict=True) if p.shape != "guessed"]
    return float(np.abs([*errors, *scores]).max())


def _find_mode(model: LinearModel) -> LinearModel:
    """Return the fit of least cost, after restarts that look for a hidden bottleneck.

    While computation hides the transfers, the bandwidth has no effect, so no derivative leads
    to a link that is slow enough to limit the step. The same holds for the guessed update time
    of a server. If the runs remain unexplained, each such input is tried from its slow end.
    """
    model.descend()
    best = model
    for j, prior in enumerate(model.priors):
        if _can_saturate(prior) and best.scores[j] < IMPLAUSIBLE_SCORE and _lacks_bottleneck(best):
            best = min(_restart(best, best.scores, j, model.free), best, key=attrgetter("cost"))
    return best


def _lacks_bottleneck(model: LinearModel) -> bool:
    """Return whether the net is too fast, or is slow enough only with an implausible input."""
    is_too_fast = np.log(model.measured / model.times) > MAX_RESIDUAL * model.noise
    # An input with a tail explains any run, and `_list_explanations` tries its alternatives.
    is_implausible = (model.scores > IMPLAUSIBLE_SCORE) & [not p.has_tail for p in model.priors]
    return bool(is_too_fast.any() or is_implausible.any())


def _restart(model: LinearModel, scores: Floats, j: int, free: Flags) -> LinearModel:
    """Return a copy whose `free` inputs have descended from a very slow value of input j."""
    start = scores.copy()
    start[j] = min(RESTART_SCORE, model.priors[j].tail + 1)
    return model.descend_from(start, free)


def _list_explanations(model: LinearModel) -> dict[Prior, LinearModel]:
    """Return the implausible input of the mode, if any, and those that could take its place.

    Each comes with its fit, and the one for the estimate comes first. To save simulations, a
    substitute is fitted while the other inputs keep their values.
    """
    excess = np.array(list(map(measure_excess, model.priors, model.scores, strict=False)))
    is_implausible = (excess > 0).any()
    has_tail = any(prior.has_tail for prior in model.priors)
    if not is_implausible:
        # Wide priors can absorb a run that a broken link would explain as well.
        limits = {"scaling_loss": Z}
        if has_tail:
            limits["compute"] = SUSPECT_SCORE
        excess = model.scores - [limits.get(p.name, math.inf) for p in model.priors]
    if not (excess > 0).any():
        return {}
    suspect = model.priors[np.argmax(excess)]
    start = model.scores.copy()
    start[np.argmax(excess)] = MEDIAN_SCORE
    fits = {suspect: model}
    affected_runs = [priors for priors in model.priors_by_run if suspect in priors]
    for j, prior in enumerate(model.priors):
        is_unlimited = _can_saturate(prior) or prior.name in ("compute", "scaling_loss")
        if is_unlimited and prior != suspect and all(prior in run for run in affected_runs):
            fits[prior] = _restart(model, start, j, np.arange(len(start)) == j)
    # A plausible scaling loss of a timed job remains the estimate. For nanotron's published runs,
    # another explanation costs less, but predicts the larger runs worse.
    ranked = sorted(fits, key=lambda prior: fits[prior].cost)
    best = ranked[0] if is_implausible or has_tail else suspect
    if best != suspect:
        fits[best].descend()
    # If even the best fit is poor, the others are no explanations either.
    limit = min(fits[best].cost + MAX_RESIDUAL**2, MAX_SCORE**2)
    remaining = {best: fits[best]} | {p: fits[p] for p in ranked if fits[p].cost < limit}
    return remaining if is_implausible or list(remaining) != [suspect] else {}


def _can_saturate(prior: Prior) -> bool:
    """Return whether an input is the speed of a link, or of a server that was never timed."""
    return prior.is_rate or prior.deviation == GUESS_ERROR or prior.tested_workers > 0
