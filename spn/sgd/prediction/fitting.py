"""Bayesian calibration: learning the uncertain inputs of a prediction from measured runs.

There are n runs and k uncertain inputs. Each input is a function of a *score* z[j], which is standard
normal before any run (see `priors`); a higher score makes the job slower. For run i, let t[i] be the
measured step time, T[i](z) that of the net, and noise[i] the standard deviation of the logarithm of
their ratio. Up to a constant, minus twice the logarithm of the posterior density is then::

    cost(z) = sum_i (log(T[i](z) / t[i]) / noise[i])**2 + sum_j z[j]**2

There are usually more inputs than runs, and the second sum decides among the values that fit equally
well. `fit_runs` takes four steps:

1. It finds the *posterior mode*, which minimises the cost. Each T needs a simulation, so the search
   uses successive linearisation, as in the Gauss-Newton method. A step time is nearly linear in the
   *demand* of an input: its value, or the inverse of a rate, such as the seconds per byte of a link.
   The cost of this cheap *linear model* is minimised, until a simulation confirms the result.
2. It resets the inputs about which the runs say nothing to their *stated* values, which a prediction
   without runs would use. The other inputs are called *free*.
3. It estimates the covariance of the free scores by the *Laplace approximation*, and finds the ends of
   90 % intervals by *profile likelihood*: they lie where the cost exceeds its minimum by Z² = 1.645².
4. It predicts each run from the others (*leave-one-out cross-validation*), so that the error which is
   printed beside a run is not flattered by the fit.

A few runs can have several explanations. One slow run on four nodes may be due to the network or to
the computation, and the cost has a minimum for each. If the mode needs an implausible input, the
other minima are therefore sought too. The output lists them, and the intervals cover them.

The costs of two such minima can differ by less than their noise. Where the speed of a server or of a
link is only guessed, the costs therefore do not decide. Each resource is fitted from its own start,
and the first in a fixed order that reproduces the runs is used (`_Fit.explain_runs`).

The thresholds below are judgements. "Scaling series" in docs/validation.md measures their result on
published runs, and tests/sgd/prediction/test_fitting.py checks it on jobs with known inputs.
"""

from __future__ import annotations

import math
from collections.abc import Container, Mapping, Sequence
from copy import copy
from dataclasses import replace
from itertools import chain, compress
from operator import attrgetter

import numpy as np

from spn.core.arrays import Flags, Floats
from spn.core.errors import DataError, make_error
from spn.core.formatting import count, format_time
from spn.core.note import Note
from spn.experiments.runner import Context
from spn.sgd.caveat import make_caveat
from spn.sgd.empirical import CONTENTION_ERROR, GUESS_ERROR, MEASUREMENT_ERROR, RUN_ERROR, SLOW_LINK
from spn.sgd.mechanism import Trait
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.scenario import (
    TrainingPlan,
    evaluate,
    list_paces,
    list_parameters,
    read_values,
    try_plans,
)
from spn.sgd.model.settings import Values
from spn.sgd.prediction.explanations import IMPLAUSIBLE_SCORE, MAX_RESIDUAL, measure_excess
from spn.sgd.prediction.intervals import Outcome, Z, estimate_run_error, summarise_result
from spn.sgd.prediction.measured import Run
from spn.sgd.prediction.posterior import FittedRun, ListPriors, Posterior, Scores, convert_scores
from spn.sgd.prediction.priors import MAX_SCORE, Prior

# The search makes discrete choices, and on some runs any threshold is close enough for noise to tip
# it. Its simulations therefore have a seed of their own, so that equal runs give equal inputs.
FIT_SEED = 1
# An iteration takes up to n * k simulations, and a halving n, so both are limited.
MAX_ITERATIONS = 8
MAX_HALVINGS = 2
MAX_INTERPOLATIONS = 3  # in the search for a bottleneck, each of which takes n simulations
# Simulated costs are noisy. A difference of 1 is that of one run that is off by one deviation.
COST_TOLERANCE = 1.0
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
# The runs inform an input if they narrow the deviation of its score from 1 to below the first value,
# or if they move the score by more than the second.
INFORMED_DEVIATION = 0.9
INFORMED_SCORE = 0.25
# The factors on a demand in a finite difference. A simulation is precise to about 3 %, so a smaller
# change would drown in its noise. A larger one would leave the range in which the net is linear.
MIN_DIFFERENCE_FACTOR = 1.25
MAX_DIFFERENCE_FACTOR = 4.0
CONTENTION_DIFFERENCE = 0.05  # See `_choose_second_value`.
# Below these relative changes, a linear estimate replaces a simulation, whose noise would be a large
# part of the change. They apply to a step time in the search, to a step time in the cross-validation,
# and to an input.
SMALL_MOVE = 0.05
SMALL_HELD_OUT_CHANGE = 0.1
SMALL_INPUT_CHANGE = 0.15


def compare_variants(
    inputs: Inputs, trials: Sequence[tuple[TrainingPlan, Values]], context: Context
) -> Floats:
    """Return the factor by which each change of values lengthens the step of its plan.

    The factor of an invalid plan is 1.
    """
    plans = [plan for plan, _ in trials]
    variants = [plan.with_params(changes) for plan, changes in trials]
    rates = list_paces(try_plans(inputs, plans + variants, context))
    factors = rates[: len(plans)] / rates[len(plans) :]
    return np.where(np.isnan(factors), 1.0, factors)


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
    fit = _Fit(inputs, runs, list_priors, replace(context, seed=FIT_SEED))
    fit, explanations = fit.explain_runs()
    fit.reset_uninformed_inputs()
    covariance = fit.estimate_covariance()
    extremes = fit.find_interval_ends(covariance)
    held_out_times = fit.cross_validate()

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
        deciding_workers=_choose_deciding_run(explanations) if scores else 0,
        misfit=misfit,
        warnings=tuple(warnings),
        is_missed=bool(warnings),
        is_contradicted=is_contradicted,
    )


def _choose_deciding_run(explanations: Mapping[Prior, _Fit]) -> int:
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


def _warn_unexplained(run: Run, modelled: float) -> Note:
    message = (
        f"no plausible inputs explain all measured runs, so the intervals are wide: {run.plan.label} "
        f"took {format_time(run.step_time)} per step, and the "
        f"closest model takes {format_time(modelled)}. Check its mechanism and the given values, "
        "or let the runs determine one of these with -p NAME=fit"
    )
    return make_caveat(message, "W0809", abs(modelled / run.step_time - 1))


class _Fit:
    """The current point of the search, and the linear model of the net around it.

    Attributes
    ----------
    priors : list of Prior, length k
        The inputs that affect any run.
    priors_by_run : list of list of Prior, length n
        The inputs that affect each run. A run on one node does not use the link between nodes.
    measured, batches : ndarray, shape (n,)
        The measured seconds per step, and the batch of each run relative to the predicted one.
    scores, free : ndarray, shape (k,)
        The current point, and which of its entries the search may change.
    times, noise : ndarray, shape (n,)
        The net's seconds per step at the current point, and the deviations of the log residuals.
    outcomes : list of Outcome, length n
        The last simulation of each run.
    jacobian : ndarray, shape (n, k)
        The derivatives of the step times with respect to the demands.
    has_overshot : bool
        Whether a move has ever raised the cost. That happens where a link becomes the bottleneck
        and the derivatives jump, so from then on even small moves are simulated.
    is_close : bool
        Whether the point results from the search for a bottleneck. A descent then ends after two
        iterations if it reproduces the runs, since more would only follow the noise of collisions.
    """

    def __init__(
        self,
        inputs: Inputs,
        runs: Sequence[Run],
        list_priors: ListPriors,
        context: Context,
    ) -> None:
        self.inputs = inputs
        self.runs = runs
        self.context = context
        # A run may have values of its own, such as another bandwidth, and thus other priors.
        priors_by_params = {
            params: list_priors(inputs.with_params(dict(params)))
            for params in {run.params for run in runs}
        }
        self.priors_by_run = [
            [prior for prior in priors_by_params[run.params] if prior.affects(run.plan)]
            for run in runs
        ]
        self.priors = list(dict.fromkeys(chain(*self.priors_by_run)))
        self.measured = np.array([run.step_time for run in runs])
        self.batches = np.array([run.work for run in runs])
        self.has_overshot = False
        self.is_close = False
        self.free = np.ones(len(self.priors), dtype=bool)
        self.jacobian = np.zeros((len(runs), len(self.priors)))
        self.scores = np.array([self._choose_start(prior) for prior in self.priors])
        self.times, self.noise, self.outcomes = self._simulate(self.scores)

    def _choose_start(self, prior: Prior) -> float:
        """Return the score from which the search begins. A good start saves an iteration.

        The prior of an unknown ``compute`` lies near the time of a step. But if the 3 stages of a
        pipeline share that work, ``compute`` is three times as large, and with 32 passes per step it
        is a 32nd. Derivatives from a start that far away would also distort the intervals.
        """
        if prior.name != "compute" or not prior.is_unknown:
            return 0.0
        shortest = min(self.runs, key=lambda run: run.step_time)
        values = read_values(self.inputs, shortest.plan)
        passes = shortest.work * values.get("accumulation", 1) / values.get("stages", 1)
        return -math.log(passes) / prior.deviation

    def label_scores(self, scores: Floats) -> dict[Prior, float]:
        """Return the scores by input, leaving out the inputs that have their stated values.

        For a free input, a score of 0 means the median of its prior. For any other input, it means
        the stated value. These differ: a link's stated rate is the nominal one, above the median.
        """
        entries = zip(self.priors, scores.tolist(), self.free, strict=True)
        return {prior: score for prior, score, is_free in entries if is_free or score != 0}

    @property
    def cost(self) -> float:
        """The cost at the current point."""
        return self._compute_cost(self.scores)

    def list_free(self) -> list[Prior]:
        return list(compress(self.priors, self.free))

    # --- step 1: the posterior mode ---------------------------------------------------------------

    def explain_runs(self) -> tuple[_Fit, dict[Prior, _Fit]]:
        """Return the fit for the estimate, and the explanations to report, beginning with that fit."""
        explanations = self._compare_bottlenecks()
        if not explanations:
            mode = self._find_mode()
            explanations = mode._suspect_guessed_link() or mode._list_explanations()
            return next(iter(explanations.values()), mode), explanations
        fit = next(iter(explanations.values()))
        fit._descend()
        if (
            len(explanations) == 1
            and max(map(measure_excess, self.priors, fit.scores, strict=False)) <= 0
        ):
            return fit, {}
        return fit, explanations

    def _compare_bottlenecks(self) -> dict[Prior, _Fit]:
        """Return the resources of a server that can each explain why its runs are slow.

        The result is empty unless one of them is only guessed, and the runs are slower than the
        guess implies. The update comes before the link, for two reasons. It allows the least
        throughput beyond the runs, so the estimate errs on the safe side. And its effect is smooth,
        whereas collisions on a link can match a small slowdown by chance.
        """
        by_name = {p.name: p for p in self.priors if _can_saturate(p)}
        resources = [by_name[name] for name in ("update", "bandwidth") if name in by_name]
        has_server = any(run.plan.mechanism.updates_on_arrival for run in self.runs)
        if not (has_server and any(prior.shape == "guessed" for prior in resources)):
            return {}
        self._measure_jacobian(only={*PASS_INPUTS, *by_name})
        noise = np.maximum(self.noise, RUN_ERROR)
        if (self._list_slowdowns() < SIGNIFICANT_SLOWDOWN * noise).all():
            return {}
        fits = {prior: self._fit_bottleneck(prior) for prior in resources}
        misfits = {prior: fit._measure_misfit(prior) for prior, fit in fits.items()}
        # The sort is stable, so only an explanation that fits poorly loses its place.
        ranked = sorted(resources, key=lambda prior: misfits[prior] > Z)
        return {prior: fits[prior] for prior in ranked if misfits[prior] < MAX_RESIDUAL}

    def _suspect_guessed_link(self) -> dict[Prior, _Fit]:
        """Return the guessed link within a node and the scaling loss, if either explains the runs.

        Two cards that take 4.5 s longer than one have a loss of 33 %, or a slow link between them.
        A guess is no evidence against the link, so it comes first unless the loss is ordinary. An
        ordinary loss is questioned only if the prediction has other settings than the runs: with
        fewer passes per step, a loss would shrink, but an exchange would not. No link within a
        machine is taken to be slower than gigabit Ethernet.
        """
        in_node = [run for run in self.priors_by_run if all(p.name != "bandwidth" for p in run)]
        link = next((p for p in chain(*in_node) if p.is_rate and p.deviation == GUESS_ERROR), None)
        is_loss = np.array([p.name == "scaling_loss" and not p.is_unknown for p in self.priors])
        if link is None or not is_loss.any():
            return {}
        (loss,) = compress(self.priors, is_loss)
        is_large = (self.scores[is_loss] > SUSPECT_SCORE).any()
        is_extrapolated = not all(run.is_comparable for run in self.runs)
        if not (is_large or (is_extrapolated and (self.scores[is_loss] > 0).any())):
            return {}
        # The loss or contention would take the blame back from a link that is so far from its guess.
        is_stated = is_loss | [prior.name == "contention" for prior in self.priors]
        fit = self._move(np.where(is_stated, 0.0, self.scores), ~is_stated)._fit_bottleneck(link)
        rate = link.compute_value(fit.scores[self.priors.index(link)])
        if rate < SLOW_LINK or fit._measure_misfit(link) >= MAX_RESIDUAL:
            return {}
        if not is_large:
            return {loss: self, link: fit}
        fit._descend()
        return {link: fit, loss: self}

    def _fit_bottleneck(self, prior: Prior) -> _Fit:
        """Return a copy in which one resource alone accounts for the run that is slowed most.

        Derivatives jump where a resource saturates, so this search uses none. The demand lies
        between the current one and that at which the runs saturate the resource, and is found by
        linear interpolation (regula falsi).
        """
        slowdowns = self._list_slowdowns()
        i = int(np.argmax(slowdowns))
        # Each end of the bracket is a demand, and the error of run i with it.
        j = self.priors.index(prior)
        fast = self._list_demands(self.scores)[i, j], -slowdowns[i]
        demand = self._find_saturating_demand(prior)
        slow = demand, 0.0
        fits = []
        for _ in range(MAX_INTERPOLATIONS):
            fit = self._move(self._assign_demand(prior, demand), self.free)
            fit.is_close = True
            fits.append(fit)
            error = math.log(fit.times[i] / self.measured[i])
            if error > 0:
                slow = demand, error
            else:
                fast = demand, error
            if abs(error) < self.noise[i] or fast[0] >= slow[0]:
                break
            demand = float(np.interp(0.0, (fast[1], slow[1]), (fast[0], slow[0])))
        return min(fits, key=lambda fit: abs(math.log(fit.times[i] / self.measured[i])))

    def _find_saturating_demand(self, prior: Prior) -> float:
        """Return the demand at which a resource is always busy in the run that loads it most.

        If a resource is far too slow, step times are proportional to its demand. Suppose that an
        update of 400 ms makes a run 16 times slower than measured. Then the result is 25 ms.
        """
        scores = self.label_scores(self.scores)
        factor = 1 / OVERLOAD_FACTOR if prior.is_rate else OVERLOAD_FACTOR
        value = prior.clip(factor * prior.compute_value(scores.get(prior, 0.0)))
        affected = [i for i, priors in enumerate(self.priors_by_run) if prior in priors]
        plans = [self._build_plan(i, scores).with_params({prior.name: value}) for i in affected]
        rates = list_paces(try_plans(self.inputs, plans, self.context))
        slowdowns = [self.runs[i].value for i in affected] / rates
        return _to_demand(prior, value) / max(1.0, float(np.nan_to_num(slowdowns).max()))

    def _assign_demand(self, prior: Prior, demand: float) -> Floats:
        """Return the scores at which an input has this demand, and ``compute`` makes room for it."""
        scores = self.scores.copy()
        scores[self.priors.index(prior)] = prior.find_score(_to_demand(prior, demand))
        return self._refit_compute(scores)

    def _refit_compute(self, scores: Floats) -> Floats:
        """Return the scores with the time of a pass fitted to the smallest runs alone."""
        is_pass = np.array([prior.name in PASS_INPUTS for prior in self.priors])
        return self._minimise(scores, left_out=self._mark_larger_runs(), free=is_pass)

    def _mark_larger_runs(self) -> Flags:
        workers = np.array([run.workers for run in self.runs])
        return np.asarray(workers > workers.min())

    def _list_slowdowns(self) -> Floats:
        """Return the logarithm of the factor by which each run is slower than ``compute`` explains."""
        return np.log(self.measured / self._extrapolate(self._refit_compute(self.scores)))

    def _measure_misfit(self, bottleneck: Prior) -> float:
        """Return the largest error of a run or of an input that is not guessed, in deviations.

        This has to show whether a resource can be ruled out, so it allows generously for noise. A
        real server also begins to slow its workers a little before it saturates, unlike the net's.
        """
        noise = np.hypot(self.noise, RUN_ERROR)
        if bottleneck.tested_workers:
            rates = np.array([run.value for run in self.runs])
            noise = np.maximum(noise, CONTENTION_ERROR * (rates / rates.max()) ** 2)
        elif any(outcome.is_contended for outcome in self.outcomes):
            noise = np.maximum(noise, PATTERN_ERROR)
        errors = np.log(self.times / self.measured) / noise
        scores = [z for p, z in zip(self.priors, self.scores, strict=True) if p.shape != "guessed"]
        return float(np.abs([*errors, *scores]).max())

    def _find_mode(self) -> _Fit:
        """Return the fit of least cost, after restarts that look for a hidden bottleneck.

        While computation hides the transfers, the bandwidth has no effect, so no derivative leads
        to a link that is slow enough to limit the step. The same holds for the guessed update time
        of a server. If the runs remain unexplained, each such input is tried from its slow end.
        """
        self._descend()
        best = self
        for j, prior in enumerate(self.priors):
            if (
                _can_saturate(prior)
                and best.scores[j] < IMPLAUSIBLE_SCORE
                and best._lacks_bottleneck()
            ):
                best = min(best._restart(best.scores, j, self.free), best, key=attrgetter("cost"))
        return best

    def _lacks_bottleneck(self) -> bool:
        """Return whether the net is too fast, or is slow enough only with an implausible input."""
        is_too_fast = np.log(self.measured / self.times) > MAX_RESIDUAL * self.noise
        # An input with a tail explains any run, and `_list_explanations` tries its alternatives.
        is_implausible = (self.scores > IMPLAUSIBLE_SCORE) & [not p.has_tail for p in self.priors]
        return bool(is_too_fast.any() or is_implausible.any())

    def _restart(self, scores: Floats, j: int, free: Flags) -> _Fit:
        """Return a copy whose `free` inputs have descended from a very slow value of input j."""
        start = scores.copy()
        start[j] = min(RESTART_SCORE, self.priors[j].tail + 1)
        fit = self._move(start, free)
        fit._descend()
        fit.free = self.free
        return fit

    def _move(self, scores: Floats, free: Flags) -> _Fit:
        """Return a copy that has been simulated at other scores."""
        fit = copy(self)
        fit.free = free
        fit.jacobian = self.jacobian.copy()
        fit.scores = scores
        fit.times, fit.noise, fit.outcomes = fit._simulate(scores)
        return fit

    def _descend(self, has_jacobian: bool = False) -> None:
        """Move to a local minimum of the cost by successive linearisation."""
        if not self.free.any():
            return
        for iteration in range(MAX_ITERATIONS):
            if iteration > 0 or not has_jacobian:
                self._measure_jacobian()
            proposal = self._minimise(self.scores)
            is_small = self._is_small_move(self._list_shifts(proposal))
            if is_small and not self.has_overshot:
                self.times = self._extrapolate(proposal)
                self.scores = proposal
                return
            is_finished = self._move_towards(proposal)
            errors = abs(np.log(self.times / self.measured)) / self.noise
            is_close_enough = self.is_close and iteration > 0 and errors.max() < MAX_RESIDUAL
            if is_finished or is_small or is_close_enough:
                return

    def _move_towards(self, proposal: Floats) -> bool:
        """Make a backtracking line search, and return whether another iteration would be useless.

        That is so if no move lowers the cost, or if the simulation confirms the whole move.
        """
        for halvings in range(MAX_HALVINGS + 1):
            times, noise, outcomes = self._simulate(proposal)
            residuals = np.log(times / self.measured) / self.noise
            if residuals @ residuals + proposal @ proposal < self.cost + COST_TOLERANCE:
                was_linear = (abs(np.log(times / self._extrapolate(proposal))) < noise / 2).all()
                # The noise weighs the runs, so the minimum has moved if it changed by over a half.
                has_same_weights = np.allclose(noise, self.noise, rtol=0.5)
                self.scores = proposal
                self.times = times
                self.noise = noise
                self.outcomes = outcomes
                return bool(halvings == 0 and was_linear and has_same_weights)
            self.has_overshot = True
            proposal = (proposal + self.scores) / 2
        return True

    def _is_small_move(self, shifts: Floats) -> bool:
        """Return whether the linear model can be trusted for the result of `_list_shifts`.

        Large shifts that cancel are no small move: trading computation for a slower link leaves
        the linear model's times unchanged, but can saturate the link.
        """
        shares = shifts / self.times[:, None]
        return bool(abs(shares.sum(axis=1)).max() < SMALL_MOVE and abs(shares).max() < SMALL_MOVE)

    def _list_explanations(self) -> dict[Prior, _Fit]:
        """Return the implausible input of the mode, if any, and those that could take its place.

        Each comes with its fit, and the one for the estimate comes first. To save simulations, a
        substitute is fitted while the other inputs keep their values.
        """
        excess = np.array(list(map(measure_excess, self.priors, self.scores, strict=False)))
        is_implausible = (excess > 0).any()
        has_tail = any(prior.has_tail for prior in self.priors)
        if not is_implausible:
            # Wide priors can absorb a run that a broken link would explain as well.
            limits = {"scaling_loss": Z}
            if has_tail:
                limits["compute"] = SUSPECT_SCORE
            excess = self.scores - [limits.get(p.name, math.inf) for p in self.priors]
        if not (excess > 0).any():
            return {}
        suspect = self.priors[np.argmax(excess)]
        start = self.scores.copy()
        start[np.argmax(excess)] = MEDIAN_SCORE
        fits = {suspect: self}
        affected_runs = [priors for priors in self.priors_by_run if suspect in priors]
        for j, prior in enumerate(self.priors):
            is_unlimited = _can_saturate(prior) or prior.name in ("compute", "scaling_loss")
            if is_unlimited and prior != suspect and all(prior in run for run in affected_runs):
                fits[prior] = self._restart(start, j, np.arange(len(start)) == j)
        # A plausible scaling loss of a timed job remains the estimate. For nanotron's published runs,
        # another explanation costs less, but predicts the larger runs worse.
        ranked = sorted(fits, key=lambda prior: fits[prior].cost)
        best = ranked[0] if is_implausible or has_tail else suspect
        if best != suspect:
            fits[best]._descend()
        # If even the best fit is poor, the others are no explanations either.
        limit = min(fits[best].cost + MAX_RESIDUAL**2, MAX_SCORE**2)
        remaining = {best: fits[best]} | {p: fits[p] for p in ranked if fits[p].cost < limit}
        return remaining if is_implausible or list(remaining) != [suspect] else {}

    # --- step 2: inputs about which the runs say nothing ------------------------------------------

    def reset_uninformed_inputs(self) -> None:
        """Give the inputs about which the runs say nothing their stated values, and refit the rest.

        Otherwise, a run that hardly uses a link would lower the link's rate from the nominal one to
        the median of the prior, and the output would call that value fitted.
        """
        deviations = np.ones(len(self.priors))
        deviations[self.free] = np.sqrt(np.diag(self.estimate_covariance()))
        is_unknown = np.array([prior.is_unknown for prior in self.priors], dtype=bool)
        free = is_unknown | (deviations < INFORMED_DEVIATION) | (abs(self.scores) > INFORMED_SCORE)
        if (free == self.free).all():
            return
        previous_demands = self._list_demands(self.scores)
        self.free = free
        self.scores = np.where(free, self.scores, 0.0)
        shifts = self.jacobian * (self._list_demands(self.scores) - previous_demands)
        if self._is_small_move(shifts):
            self.times = self.times + shifts.sum(axis=1)
        else:
            self.times, self.noise, self.outcomes = self._simulate(self.scores)
        self._descend(has_jacobian=True)

    # --- step 3: the uncertainty that remains -----------------------------------------------------

    def estimate_covariance(self) -> Floats:
        """Return the covariance matrix of the free scores, by the Laplace approximation.

        This is the inverse of G Gᵀ, where G holds the derivatives of all residuals with respect to
        the free scores. The linear model is smooth, so a small finite difference gives G.
        """
        steps = 1e-3 * np.eye(len(self.scores))[self.free]
        at_mode = self._list_residuals(self.scores)
        changes = [self._list_residuals(self.scores + step) - at_mode for step in steps]
        gradients = 1e3 * np.reshape(changes, (len(steps), len(at_mode)))
        return np.asarray(np.linalg.inv(gradients @ gradients.T), dtype=float)

    def find_interval_ends(self, covariance: Floats) -> dict[Prior, list[Scores]]:
        """Return all scores at the fast and at the slow end of each input's 90 % interval.

        The effects of the inputs are later added in quadrature, so they must be uncorrelated. Each
        free input therefore stands for one row of a square root of the covariance matrix. Of all
        square roots, the symmetric one keeps each row closest to its own input (ZCA whitening).
        """
        variances, vectors = np.linalg.eigh(covariance)
        root = vectors * np.sqrt(variances) @ vectors.T
        directions = root @ np.eye(len(self.priors))[self.free]  # shape (free inputs, k)
        ends = {}
        for prior, axis in zip(self.list_free(), np.eye(len(root)), strict=True):
            ends[prior] = [self._profile_direction(directions, sign * axis) for sign in (-1, 1)]
        for j in np.flatnonzero(~self.free).tolist():
            ends[self.priors[j]] = [self._profile_stated_input(j, end) for end in (-Z, Z)]
        for prior in self.priors:
            if prior.tested_workers:
                ends[prior][1] = self._extend_to_saturation(prior, ends[prior][1])
            elif prior.name == "bandwidth" and prior.shape == "guessed":
                ends[prior][0] = self._extend_to_idle_link(prior, ends[prior][0])
        return {prior: list(map(self.label_scores, pair)) for prior, pair in ends.items()}

    def _extend_to_saturation(self, prior: Prior, end: Floats) -> Floats:
        """Return the slow end of a server's guessed update time, which only the runs can bound.

        Until a server saturates, its update adds the same time to the steps of all runs, and cannot
        be told from computation. The server may thus be unable to do any more than in the fastest
        run, unless ``compute`` is known too well to leave room for such an update.
        """
        scores = self._assign_demand(prior, self._find_saturating_demand(prior))
        j = self.priors.index(prior)
        changes = self._list_residuals(scores, self._mark_larger_runs())
        changes -= self._list_residuals(self.scores, self._mark_larger_runs())
        changes[len(self.runs) + j] = 0.0  # The guess itself is no evidence.
        return scores if scores[j] > end[j] and abs(changes).max() < MAX_RESIDUAL else end

    def _extend_to_idle_link(self, prior: Prior, end: Floats) -> Floats:
        """Return the fast end of a guessed link on which the fitted net has its workers take turns.

        Runs that scale linearly rule out a guess that is too slow. The fit then ends at the slowest
        link that lets the workers take turns, but any faster one would explain the runs too.
        """
        is_busy = any(outcome.is_contended and outcome.load > MIN_LOAD for outcome in self.outcomes)
        j = self.priors.index(prior)
        if not is_busy or self.scores[j] >= 0:
            return end
        scores = self.scores.copy()
        scores[j] -= Z
        fit = self._move(self._refit_compute(scores), self.free)
        return fit.scores if fit._measure_misfit(prior) < Z else end

    def _profile_direction(self, directions: Floats, axis: Floats) -> Floats:
        """Return the scores at one end of the profile-likelihood interval along a direction.

        A *position* gives a coefficient for each of the `directions`, and the unit vector `axis`
        selects one coefficient. It is maximised while the cost stays within Z² of its minimum. This
        allows for a skewed posterior: a run may show that a link is not slow, but not how fast it is.
        """
        from scipy.optimize import NonlinearConstraint, minimize

        def compute_cost(position: Floats) -> list[float]:
            return [self._compute_cost(self.scores + position @ directions)]

        limit = NonlinearConstraint(compute_cost, -np.inf, self.cost + Z**2)
        optimum = minimize(np.dot, axis, args=(-axis,), method="SLSQP", constraints=limit, tol=0.01)
        # If the optimiser fails, the end of a normal posterior is used.
        position = optimum.x if optimum.success else Z * axis
        return np.asarray(self.scores + position @ directions)

    def _profile_stated_input(self, j: int, end: float) -> Floats:
        """Return the scores at one end of the profile-likelihood interval of the stated input j.

        Fix its score at the `end` of the prior's interval, and refit the free inputs. If the cost
        then exceeds its minimum by more than Z² and the tolerance, the runs contradict that value, so
        try a shorter move. The shortest move is kept in any case, which errs towards a wide interval.
        """
        limit = self.cost + Z**2 + COST_TOLERANCE
        start = self.scores.copy()
        for fraction in (1, 0.8, 0.6, 0.4):
            start[j] = fraction * end
            scores = self._minimise(start)
            if self._compute_cost(scores) <= limit:
                break
        return scores

    # --- step 4: leave-one-out cross-validation ---------------------------------------------------

    def cross_validate(self) -> list[float]:
        """Return the step time that the other runs predict for each run, or NaN if they cannot."""
        times = []
        to_simulate = {}
        for i, priors in enumerate(self.priors_by_run):
            informed = set(chain(*self.priors_by_run[:i], *self.priors_by_run[i + 1 :]))
            scores = self._minimise(self.scores, left_out=i) if informed else self.scores
            times.append(float(self._extrapolate(scores)[i]))
            # An input that affects only this run goes back to its stated value, if it has one.
            uninformed = set(priors) - informed
            if any(prior.is_unknown for prior in uninformed):
                times[i] = math.nan
            elif uninformed or abs(times[i] / self.times[i] - 1) > SMALL_HELD_OUT_CHANGE:
                fitted = {p: z for p, z in self.label_scores(scores).items() if p in informed}
                to_simulate[i] = self._build_plan(i, fitted)
        if to_simulate:
            results = try_plans(self.inputs, list(to_simulate.values()), self.context)
            for i, rate in zip(to_simulate, list_paces(results), strict=True):
                times[i] = float(self.runs[i].workers / rate)
        return times

    # --- the net ----------------------------------------------------------------------------------

    def _build_plan(self, i: int, scores: Scores) -> TrainingPlan:
        """Return the configuration of run i, with ``compute`` scaled to the batch of that run."""
        run = self.runs[i]
        plan = run.plan.with_params(convert_scores(self.priors_by_run[i], scores))
        if run.work != 1:
            compute = list_parameters(self.inputs, plan)["compute"].value
            plan = plan.with_params({"compute": self._compare_passes(scores)[i] * float(compute)})
        return plan

    def describe_run(self, i: int) -> FittedRun:
        """Return run i at the current point."""
        scores = self.label_scores(self.scores)
        priors = self.priors_by_run[i]
        plan = self._build_plan(i, scores)
        values = {prior: prior.compute_value(scores[prior]) for prior in priors if prior in scores}
        slopes = {prior: float(self.jacobian[i, self.priors.index(prior)]) for prior in priors}
        return FittedRun(self.inputs, self.runs[i], plan, values, float(self.times[i]), slopes)

    def _compare_passes(self, scores: Scores) -> Floats:
        """Return the time of a pass in each run, relative to one with the predicted batch."""
        fixed = self.inputs.settings.fixed_share or 0.0
        timed_batch = 1.0
        for prior, score in scores.items():
            if prior.name == "fixed_share":
                fixed = prior.compute_value(score)
            elif prior.name == "compute" and prior.is_unknown:
                # No pass was timed, so the share refers to the largest measured batch.
                timed_batch = self.batches.max()
        return np.array([scale_pass(batch, fixed, timed_batch) for batch in self.batches])

    def _simulate(self, scores: Floats) -> tuple[Floats, Floats, list[Outcome]]:
        """Return the step time, the noise and the outcome of each run at some scores."""
        plans = [self._build_plan(i, self.label_scores(scores)) for i in range(len(self.runs))]
        results = try_plans(self.inputs, plans, self.context)
        outcomes = []
        for plan, result in zip(plans, results, strict=True):
            if result is None:
                evaluate(self.inputs, [plan], self.context)  # raises the reason, if there is one
                message = f"the model completes no steps with {count(plan.workers, 'worker')}"
                raise make_error(DataError, "E0842", message, help="leave out that measured run")
            outcomes.append(summarise_result(self.inputs, plan, result))
        times = np.array([outcome.step_time for outcome in outcomes])
        efficiency = np.array([outcome.efficiency for outcome in outcomes])
        # The noise grows with the share of a step that is not computation. The net may still be far
        # from the run, so that share is taken of the measured time.
        shares = np.minimum(1, efficiency * times / self.measured)
        actual = (replace(o, efficiency=x) for o, x in zip(outcomes, shares, strict=True))
        noise = np.array([estimate_run_error(outcome) for outcome in actual])
        # The net reproduces the log from which it is built, as it does a trace. If the other runs
        # disagree with that log, they bear its model error besides their own.
        is_modelled = np.array([run.is_modelled for run in self.runs])
        if is_modelled.any() and not is_modelled.all():
            noise = np.where(is_modelled, MEASUREMENT_ERROR, np.hypot(noise, noise[is_modelled]))
        return times, noise, outcomes

    def _measure_jacobian(self, only: Container[str] | None = None) -> None:
        """Find each derivative by a formula if there is one, and else by a finite difference."""
        scores = self.label_scores(self.scores)
        passes = self._compare_passes(scores)
        variants = {}
        demand_changes = {}
        for i, priors in enumerate(self.priors_by_run):
            plan = self._build_plan(i, scores)
            outcome = self.outcomes[i]
            for prior in priors:
                j = self.priors.index(prior)
                if not self.free[j] or (only and prior.name not in only):
                    continue
                if prior.name == "fixed_share":
                    # If `compute` is uncertain too, its demand already contains this one.
                    if all(other.name != "compute" for other in priors):
                        self.jacobian[i, j] = outcome.efficiency * outcome.step_time / passes[i]
                    continue
                value = prior.compute_value(scores[prior])
                scale = passes[i] if prior.name == "compute" else 1.0
                derivative = _estimate_derivative(prior, value, outcome)
                if derivative is not None:
                    self.jacobian[i, j] = derivative / scale
                    continue
                factor = _choose_difference_factor(prior, value, plan, outcome)
                second = _choose_second_value(prior, scores[prior], factor)
                variants[i, j] = plan, {prior.name: scale * second}
                demand_changes[i, j] = scale * (
                    _to_demand(prior, second) - _to_demand(prior, value)
                )
        slowdowns = compare_variants(self.inputs, list(variants.values()), self.context)
        for ((i, j), change), slowdown in zip(demand_changes.items(), slowdowns, strict=True):
            derivative = self.times[i] * (slowdown - 1) / change if change else 0.0
            if not self.priors[j].is_unknown:
                # A little `spread` staggers transfers and can shorten a step, but more only hurts.
                # An unknown input may be any parameter of the user's, so its sign is left open.
                derivative = max(derivative, 0.0)
            self.jacobian[i, j] = derivative

    # --- the linear model -------------------------------------------------------------------------

    def _list_demands(self, scores: Floats) -> Floats:
        """Return the demand of each input in each run, with shape (n, k).

        Only the two inputs that depend on the batch differ between runs.
        """
        labelled = self.label_scores(scores)
        passes = self._compare_passes(labelled)
        demands = np.empty_like(self.jacobian)
        for j, prior in enumerate(self.priors):
            value = prior.compute_value(scores[j]) if prior in labelled else prior.stated
            if prior.name == "compute":
                demands[:, j] = value * passes
            elif prior.name == "fixed_share":
                demands[:, j] = passes
            else:
                demands[:, j] = _to_demand(prior, value)
        return demands

    def _list_shifts(self, scores: Floats) -> Floats:
        """Return the seconds that a move to `scores` adds, by run and input, with shape (n, k)."""
        return self.jacobian * (self._list_demands(scores) - self._list_demands(self.scores))

    def _extrapolate(self, scores: Floats) -> Floats:
        """Return the step times, which are kept positive because the cost takes their logarithms."""
        shifts: Floats = self._list_shifts(scores).sum(axis=1)
        return np.maximum(self.times + shifts, 1e-3 * self.times)

    def _list_residuals(self, scores: Floats, left_out: int | Flags | None = None) -> Floats:
        """Return the n + k terms whose squares add up to the cost. Runs may be `left_out`."""
        errors = np.log(self._extrapolate(scores) / self.measured)
        if left_out is not None:
            errors[left_out] = 0.0
        return np.concatenate([errors / self.noise, scores])

    def _compute_cost(self, scores: Floats) -> float:
        return float(np.square(self._list_residuals(scores)).sum())

    def _minimise(
        self, start: Floats, left_out: int | Flags | None = None, free: Flags | None = None
    ) -> Floats:
        """Return the scores of least cost. Those that are not free keep their values in `start`."""
        from scipy.optimize import least_squares

        scores = start.copy()
        free = self.free if free is None else free

        def list_residuals(free_scores: Floats) -> Floats:
            scores[free] = free_scores
            return self._list_residuals(scores, left_out)

        if free.any():
            bounds = -MAX_SCORE, MAX_SCORE
            scores[free] = least_squares(list_residuals, scores[free], bounds=bounds).x
        return scores


def _can_saturate(prior: Prior) -> bool:
    """Return whether an input is the speed of a link, or of a server that was never timed."""
    return prior.is_rate or prior.deviation == GUESS_ERROR or prior.tested_workers > 0


def scale_pass(batch: float, fixed_share: float, timed_batch: float) -> float:
    """Return the time of a pass with some batch, relative to a pass with the predicted batch.

    Both `batch` and `timed_batch` are multiples of the predicted batch. If a tenth of the timed pass
    is fixed, half its batch takes 0.1 + 0.9 / 2 of its time.
    """
    constant = fixed_share * timed_batch
    return (constant + (1 - fixed_share) * batch) / (constant + 1 - fixed_share)


def _estimate_derivative(prior: Prior, value: float, outcome: Outcome) -> float | None:
    """Return the derivative of a step time with respect to a demand, if it needs no simulation.

    A rough derivative is enough for a computing time or a rate that can move only a little. If a worker
    computes for 70 % of a step, that part is taken to follow ``compute``, and the other 30 % to
    follow the rate.
    """
    if prior.name in outcome.derivatives:
        return outcome.derivatives[prior.name]
    plausible = prior.compute_value(-Z), value, prior.compute_value(Z)
    if max(plausible) > (1 + SMALL_INPUT_CHANGE) * min(plausible) or not outcome.efficiency:
        return None
    if prior.name == "compute":
        share = outcome.efficiency
    elif prior.is_rate:
        share = 1 - outcome.efficiency
    else:
        return None
    return share * outcome.step_time / _to_demand(prior, value)


def _to_demand(prior: Prior, value: float) -> float:
    return 1 / value if prior.is_rate else value


def _choose_difference_factor(
    prior: Prior, value: float, plan: TrainingPlan, outcome: Outcome
) -> float:
    """Return the factor on a demand from which its derivative is measured.

    Two simulations of a server do not share random numbers. If the update takes 2 % of a step, a
    quarter more of it is lost in their noise, and the runs would seem to determine the update. Such
    a demand is therefore raised until it lengthens the step by about 5 %.
    """
    if Trait.SERVER not in plan.mechanism.traits:
        return MIN_DIFFERENCE_FACTOR
    if prior.is_rate:
        share = 1 - outcome.efficiency
    elif prior.name == "update":
        share = value / outcome.step_time
    else:
        return MIN_DIFFERENCE_FACTOR
    if share <= 0:
        return MAX_DIFFERENCE_FACTOR
    return float(np.clip(1 + SMALL_MOVE / share, MIN_DIFFERENCE_FACTOR, MAX_DIFFERENCE_FACTOR))


def _choose_second_value(prior: Prior, score: float, factor: float) -> float:
    """Return the value with which a finite difference compares the input's current one."""
    value = prior.compute_value(score)
    if prior.name == "contention":
        # It has no effect while a link limits the step, and a large change would cross that point.
        return value + CONTENTION_DIFFERENCE if value < 0.5 else value - CONTENTION_DIFFERENCE
    if prior.shape == "share" and not prior.is_rate:
        # A quarter more than a `spread` of 2 % has no visible effect. So a share moves by a whole
        # deviation of its prior, towards the middle of its range.
        return prior.compute_value(score + 1 if value <= prior.scale / 2 else score - 1)
    if prior.is_rate:
        factor = 1 / factor
    slower = prior.clip(value * factor)
    if slower == value:  # The model allows no slower value.
        return prior.clip(value / factor)
    return slower


def has_same_values(inputs: Inputs, run: Run) -> bool:
    """Return whether a run has the parameter values of the prediction, however written."""
    if not run.params:
        return True
    predicted = run.plain_plan
    measured = predicted.with_params(run.plan.overrides)
    return run.work == 1 and read_values(inputs, predicted) == read_values(inputs, measured)
