"""Learning the uncertain inputs of a prediction from measured runs.

The most probable values minimise the squared errors of the runs' log step times plus the squared
scores of the priors. A step time is nearly linear in the *demand* of each input, which is its value,
or the inverse of a rate. So the net is linearised in the demands, that cheap model is fitted, and
both steps are repeated until the net confirms the fit. See docs/theory/prediction.md.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import field, replace
from itertools import compress

import numpy as np

from spn.core.arrays import Floats
from spn.core.errors import DataError, make_error
from spn.core.formatting import count
from spn.core.immutable import immutable
from spn.experiments.runner import Context
from spn.sgd.caveat import Caveat, Note
from spn.sgd.empirical import GUESS_ERROR, RUN_ERROR, SLOW_LINK
from spn.sgd.mechanism import Mechanism, Trait
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.scenario import (
    Plan,
    evaluate,
    list_parameters,
    list_throughputs,
    read_values,
    try_plans,
)
from spn.sgd.prediction.intervals import Outcome, Z, estimate_run_error, summarise_result
from spn.sgd.prediction.measured import Run
from spn.sgd.prediction.priors import MAX_SCORE, UNKNOWN, Prior
from spn.sgd.prediction.result import format_quantity, format_time

MAX_ROUNDS = 8
MAX_HALVINGS = 2  # of a move that makes the fit worse
IMPLAUSIBLE = 2.5  # as a score
RESTART = 4.0  # the score from which a hidden bottleneck is sought
INSIGNIFICANT = 1.0  # as a difference between sums of squared scores
NARROWED = 0.9  # Runs bear on an input if they leave less of its deviation than this,
MOVED = 0.25  # or if they move its score further than this.
MAX_RESIDUAL = 3.0  # deviations by which an explained run may differ from the model
MIN_RATE_SHARE = 0.01  # of a nominal rate; less suggests that the runs have the wrong unit
STEP = 1.25  # factor on a demand for its slope; a smaller one would drown in the noise
MAX_STEP = 4.0
CONTENTION_STEP = 0.05
SMALL_CHANGE = 0.1  # of a step time, for which the linear model predicts a run that is left out
SMALL_MOVE = 0.05  # of a step time, for which a move of the fit is accepted without a simulation
NARROW = 0.15  # relative change of an input whose effect is estimated without a simulation

Values = dict[str, float]
Scores = Mapping[Prior, float]


@immutable()
class Tuning:
    """Inputs with their fitted values, and what remains uncertain about them.

    Attributes
    ----------
    values : dict
        The value of each uncertain input in the estimate.
    fitted : frozenset of str
        Those on which the runs bear.
    ranges : dict
        The ends of a 90 % interval for each.
    extremes : dict
        For each prior, the changes to `values` at its fast and its slow end. Other inputs move
        along as far as the runs tie them to it.
    """

    inputs: Inputs
    values: Values = field(default_factory=dict)
    fitted: frozenset[str] = frozenset()
    ranges: dict[str, list[float]] = field(default_factory=dict)
    extremes: dict[Prior, list[Values]] = field(default_factory=dict)


@immutable()
class Posterior:
    """What the runs have shown.

    Attributes
    ----------
    list_priors : callable
        Returns the uncertain inputs of a request.
    scores, deviations : mapping
        The most probable score of each input on which the runs bear, and its standard deviation.
    extremes : mapping
        The scores of all these inputs at both ends of the 90 % interval along each.
    runs : tuple of (Run, float)
        Each run with the throughput that is predicted without it, or NaN if there is none.
    misfit : float
        The log error of the worst run, less its expected error if the model explains it.
    """

    list_priors: Callable[[Inputs], list[Prior]]
    scores: Scores = field(default_factory=dict)
    deviations: Scores = field(default_factory=dict)
    extremes: Mapping[Prior, Sequence[Scores]] = field(default_factory=dict)
    runs: tuple[tuple[Run, float], ...] = ()
    misfit: float = 0.0
    warnings: tuple[Note, ...] = ()

    def tune(self, inputs: Inputs) -> Tuning:
        """Apply the results to a request, which may be for another network than the runs."""
        priors = self.list_priors(inputs)
        # A share of another whole, such as the queue of another link, is expected to be the same.
        shares = {p.name: z for p, z in self.scores.items() if p.shape == "share" and not p.is_rate}
        scores = {p: shares[p.name] for p in priors if p.name in shares} | dict(self.scores)
        ranges = {}
        extremes = {}
        for prior in priors:
            ends = self.extremes.get(prior, [{prior: -Z}, {prior: Z}])
            if source := self._find_measured_link(prior):
                ends = self._transfer_link(source, prior, scores)
            limits = [end[prior] for end in ends]
            if prior in self.scores:
                reach = Z * self.deviations.get(prior, 1.0)
                limits = [self.scores[prior] - reach, self.scores[prior] + reach]
            ranges[prior.name] = sorted(map(prior.compute_value, limits))
            extremes[prior] = [_assign(priors, end) for end in ends]
        fitted = _assign(priors, scores)
        values = {prior.name: prior.stated for prior in priors} | fitted
        return Tuning(inputs.with_params(fitted), values, frozenset(fitted), ranges, extremes)

    def _find_measured_link(self, link: Prior) -> Prior | None:
        """Return the nominal link of the runs that is closest to one on which nothing was run."""
        if not link.is_nominal or link in self.extremes:
            return None
        measured = [p for p in self.extremes if p.is_nominal and p.name == link.name]
        return min(measured, key=lambda p: abs(math.log(p.scale / link.scale)), default=None)

    def _transfer_link(
        self, source: Prior, link: Prior, scores: dict[Prior, float]
    ) -> list[Scores]:
        """Add the score of a `link` that follows from runs on the `source`, and return its ends.

        A fast link falls short mostly because the hosts need time for each byte. If 100 Gbit/s
        deliver 20 %, the same hosts reach 71 % of 10 Gbit/s, and at worst 20 %. A faster link is
        expected to deliver the same share, but stays as uncertain as before the runs.
        """
        slower_by = math.log(max(source.scale, SLOW_LINK) / max(link.scale, SLOW_LINK))
        if source in scores:
            scores[link] = link.transfer_score(source, scores[source], max(slower_by, 0.0))
        fast, slow = self.extremes[source]
        best = min(-Z, link.transfer_score(source, fast[source], max(slower_by, 0.0)))
        worst = link.transfer_score(source, slow[source], 0.0)
        if slower_by < 0:
            worst = max(worst, Z)
        return [{**fast, link: best}, {**slow, link: worst}]


def _assign(priors: Sequence[Prior], scores: Scores) -> Values:
    return {p.name: float(f"{p.compute_value(scores[p]):.5g}") for p in priors if p in scores}


def compare_variants(
    inputs: Inputs, trials: Sequence[tuple[Plan, Values]], context: Context
) -> Floats:
    """Return the factor by which each change of values lengthens the step of its plan.

    The factor of an invalid plan is 1.
    """
    plans = [plan for plan, _ in trials]
    variants = [plan.with_params(changes) for plan, changes in trials]
    rates = list_throughputs(try_plans(inputs, plans + variants, context))
    factors = rates[: len(plans)] / rates[len(plans) :]
    return np.where(np.isnan(factors), 1.0, factors)


def fit_runs(
    inputs: Inputs,
    runs: Sequence[Run],
    list_priors: Callable[[Inputs], list[Prior]],
    context: Context,
) -> Posterior:
    """Update the priors with the runs. Raise SpnError if the model cannot describe one of them."""
    if not runs:
        return Posterior(list_priors)
    runs = [replace(run, is_comparable=_has_same_values(inputs, run)) for run in runs]
    fit = _Fit(inputs, runs, list_priors, context)
    fit.search()
    fit.release_unaffected()
    covariance = fit.estimate_covariance()
    errors = np.log(fit.times / fit.measured)
    warnings: list[Note] = []
    worst = int(np.argmax(abs(errors) / fit.noise))
    misfit = max(0.0, abs(errors[worst]) - fit.noise[worst])
    if abs(errors[worst]) > MAX_RESIDUAL * fit.noise[worst]:
        misfit = abs(errors[worst])
        warnings.append(_warn_unexplained(runs[worst], fit.times[worst]))
    warnings += _warn_contradicted(fit.label_scores(fit.scores))
    held_out = [run.workers / time for run, time in zip(runs, fit.hold_out(), strict=True)]
    return Posterior(
        list_priors,
        fit.label_scores(fit.scores),
        dict(zip(fit.list_free(), np.sqrt(np.diag(covariance)).tolist(), strict=True)),
        fit.find_extremes(covariance),
        tuple(zip(runs, held_out, strict=True)),
        misfit,
        tuple(warnings),
    )


def _warn_unexplained(run: Run, modelled: float) -> Caveat:
    message = (
        f"no plausible inputs explain all measured runs, so the intervals are wide: {run.mechanism} "
        f"with {count(run.workers, 'worker')} took {format_time(run.step_time)} per step, and the "
        f"closest model takes {format_time(modelled)}. Check its mechanism and the given values, "
        "or free one of them, as in -p compute=fit"
    )
    return Caveat(message, "W0809", abs(modelled / run.step_time - 1))


def _warn_contradicted(scores: Scores) -> Iterator[Caveat]:
    for prior, score in scores.items():
        if abs(score) <= MAX_RESIDUAL:
            continue
        value = prior.compute_value(score)
        before = format_quantity(prior.stated, prior.parameter.dimension)
        after = format_quantity(value, prior.parameter.dimension)
        if prior.shape == "measured":
            message = (
                f"the runs contradict the traced or benchmarked {prior.name} of {before}, so "
                f"{after} is used. Check their settings, and name their mechanism, as in "
                "--measured ddp:8=910ms"
            )
            yield Caveat(message, "W0809")
        elif prior.is_rate and value < MIN_RATE_SHARE * prior.stated:
            message = (
                f"the runs are so slow that a {prior.name} of {after} is used instead of {before}. "
                "Check their units: a column step_time is in seconds, and step_ms in milliseconds"
            )
            yield Caveat(message, "W0809")


class _Fit:
    """The step times of n runs as a linear function of the demands of k inputs.

    `times` are those of the net at `scores`, and `outcomes` describe its last simulation of each
    run. `slopes` has shape (n, k), and `noise` holds the standard deviation of each run's log step
    time. An input that is not `free` has its stated value at a score of 0.
    """

    def __init__(
        self,
        inputs: Inputs,
        runs: Sequence[Run],
        list_priors: Callable[[Inputs], list[Prior]],
        context: Context,
    ) -> None:
        self.inputs = inputs
        self.runs = runs
        self.context = context
        listed = {p: list_priors(inputs.with_params(dict(p))) for p in {run.params for run in runs}}
        self.own = [[p for p in listed[run.params] if p.affects(run.plan)] for run in runs]
        self.priors = list(dict.fromkeys(prior for own in self.own for prior in own))
        self.measured = np.array([run.step_time for run in runs])
        self.batches = np.array([run.work for run in runs])
        # Where a link becomes the bottleneck, slopes jump, and even small moves need a simulation.
        self.has_overshot = False
        self.all_runs = np.ones(len(runs))
        self.scores = np.array([self._choose_start(prior) for prior in self.priors])
        self.free = np.ones(len(self.priors), dtype=bool)
        self.slopes = np.zeros((len(runs), len(self.priors)))
        self.times, self.noise, self.outcomes = self._simulate(self.scores)

    def _choose_start(self, prior: Prior) -> float:
        """Return the score from which the search begins. A good one saves a round of slopes.

        The prior of an unknown ``compute`` lies near the time of a step. But the 3 stages of a
        pipeline share that work, so it is three times as large, and with 32 passes it is a 32nd.
        Slopes from a start that far away would also distort the intervals.
        """
        if prior.name != "compute" or prior.deviation != UNKNOWN:
            return 0.0
        shortest = min(self.runs, key=lambda run: run.step_time)
        values = read_values(self.inputs, shortest.plan)
        passes = shortest.work * values.get("accumulation", 1) / values.get("stages", 1)
        return -math.log(passes) / prior.deviation

    def label_scores(self, scores: Floats) -> dict[Prior, float]:
        """Return the scores of the inputs that do not have their stated values."""
        entries = zip(self.priors, scores.tolist(), self.free, strict=True)
        return {prior: score for prior, score, is_free in entries if is_free or score}

    def list_free(self) -> list[Prior]:
        return list(compress(self.priors, self.free))

    def search(self) -> None:
        """Move to the most probable scores.

        A bottleneck has no slope until it is reached. So if a run is slower than plausible values
        explain, the search starts again from the slow end of each input that may be one.
        """
        self._converge()
        for k, prior in enumerate(self.priors):
            is_too_fast = (np.log(self.measured / self.times) > MAX_RESIDUAL * self.noise).any()
            is_strained = is_too_fast or self.scores.max() > IMPLAUSIBLE
            can_saturate = prior.is_rate or prior.deviation == GUESS_ERROR
            if is_strained and can_saturate and self.scores[k] < IMPLAUSIBLE:
                best = self.scores, self.times, self.noise, self.outcomes, self.slopes.copy()
                cost = self._compute_cost(self.scores)
                self.scores = np.where(np.arange(len(self.priors)) == k, RESTART, self.scores)
                self.times, self.noise, self.outcomes = self._simulate(self.scores)
                self._converge()
                if self._compute_cost(self.scores) > cost:
                    self.scores, self.times, self.noise, self.outcomes, self.slopes = best

    def release_unaffected(self) -> None:
        """Return the inputs of which the runs say nothing to their stated values, and fit the rest."""
        deviations = np.sqrt(np.diag(self.estimate_covariance()))
        is_unknown = np.array([prior.deviation == UNKNOWN for prior in self.priors], dtype=bool)
        free = is_unknown | (deviations < NARROWED) | (abs(self.scores) > MOVED)
        if free.all():
            return
        before = self._list_demands(self.scores)
        self.free = free
        self.scores = np.where(free, self.scores, 0.0)
        shifts = self.slopes * (self._list_demands(self.scores) - before)
        if self._is_small_move(shifts):
            self.times = self.times + shifts.sum(axis=1)
        else:
            self.times, self.noise, self.outcomes = self._simulate(self.scores)
        self._converge(has_slopes=True)

    def _is_small_move(self, shifts: Floats) -> bool:
        """Return whether the linear model can be trusted for these seconds, by run and input.

        Large shifts that cancel are no small move: trading computation for a slower link leaves
        the linear model's times unchanged, but can saturate the link.
        """
        shares = shifts / self.times[:, None]
        return bool(abs(shares.sum(axis=1)).max() < SMALL_MOVE and abs(shares).max() < SMALL_MOVE)

    def _converge(self, has_slopes: bool = False) -> None:
        for attempt in range(MAX_ROUNDS if self.free.any() else 0):
            if attempt or not has_slopes:
                self._measure_slopes()
            scores = self._minimise(self.all_runs)
            is_small = self._is_small_move(self._list_shifts(scores))
            if is_small and not self.has_overshot:
                self.times = self._extrapolate(scores)
                self.scores = scores
                return
            cost = self._compute_cost(self.scores)
            for halvings in range(MAX_HALVINGS + 1):
                times, noise, outcomes = self._simulate(scores)
                errors = np.log(times / self.measured) / self.noise
                if errors @ errors + scores @ scores < cost + INSIGNIFICANT:
                    break
                self.has_overshot = True
                if halvings == MAX_HALVINGS:
                    return
                scores = (scores + self.scores) / 2
            is_confirmed = (abs(np.log(times / self._extrapolate(scores))) < noise / 2).all()
            is_weighed = np.allclose(noise, self.noise, rtol=0.5)
            self.scores = scores
            self.times = times
            self.noise = noise
            self.outcomes = outcomes
            if is_small or (is_confirmed and is_weighed and not halvings):
                return

    def estimate_covariance(self) -> Floats:
        """Return the covariance matrix of the free scores, by Laplace's approximation."""
        steps = 1e-3 * np.eye(len(self.scores))[self.free]
        base = self._list_residuals(self.scores, self.all_runs)
        changes = [self._list_residuals(self.scores + step, self.all_runs) - base for step in steps]
        jacobian = 1e3 * np.reshape(changes, (len(steps), len(base)))
        return np.asarray(np.linalg.inv(jacobian @ jacobian.T), dtype=float)

    def find_extremes(self, covariance: Floats) -> dict[Prior, list[Scores]]:
        """Go along each independent direction, both ways, as far as the runs and priors allow."""
        variances, vectors = np.linalg.eigh(covariance)
        # Of all square roots, the symmetric one keeps each direction closest to its own input.
        root = vectors * np.sqrt(variances) @ vectors.T
        directions = root @ np.eye(len(self.priors))[self.free]
        ends = {}
        for prior, axis in zip(self.list_free(), np.eye(len(root)), strict=True):
            ends[prior] = [self._find_end(directions, sign * axis) for sign in (-1, 1)]
        for k in np.flatnonzero(~self.free).tolist():
            ends[self.priors[k]] = [self._shift_stated(k, sign * Z) for sign in (-1, 1)]
        return {prior: list(map(self.label_scores, pair)) for prior, pair in ends.items()}

    def _shift_stated(self, k: int, end: float) -> Floats:
        """Move input k towards a score as far as the free inputs can make up for it."""
        limit = self._compute_cost(self.scores) + Z**2 + INSIGNIFICANT
        start = self.scores.copy()
        for part in (1, 0.8, 0.6, 0.4):
            start[k] = part * end
            scores = self._minimise(self.all_runs, start)
            if self._compute_cost(scores) <= limit:
                break
        return scores

    def _find_end(self, directions: Floats, axis: Floats) -> Floats:
        """Return the plausible scores that lie furthest along one of the directions."""
        from scipy.optimize import NonlinearConstraint, minimize

        def compute_cost(position: Floats) -> list[float]:
            return [self._compute_cost(self.scores + position @ directions)]

        limit = NonlinearConstraint(compute_cost, -np.inf, self._compute_cost(self.scores) + Z**2)
        found = minimize(np.dot, axis, args=(-axis,), method="SLSQP", constraints=limit, tol=0.01)
        position = found.x if found.success else Z * axis
        return np.asarray(self.scores + position @ directions)

    def hold_out(self) -> list[float]:
        """Return the step time that the other runs predict for each run."""
        times = []
        trials = {}
        for k, weights in enumerate(1 - np.eye(len(self.runs))):
            learnt = {prior for own in self.own[:k] + self.own[k + 1 :] for prior in own}
            scores = self._minimise(weights) if learnt else self.scores
            times.append(float(self._extrapolate(scores)[k]))
            lacking = set(self.own[k]) - learnt
            if any(prior.deviation == UNKNOWN for prior in lacking):
                times[k] = math.nan
            elif lacking or abs(times[k] / self.times[k] - 1) > SMALL_CHANGE:
                known = {p: score for p, score in self.label_scores(scores).items() if p in learnt}
                trials[k] = self._build_plan(k, known)
        if trials:
            results = try_plans(self.inputs, list(trials.values()), self.context)
            for k, rate in zip(trials, list_throughputs(results), strict=True):
                times[k] = float(self.runs[k].workers / rate)
        return times

    def _build_plan(self, k: int, scores: Scores) -> Plan:
        run = self.runs[k]
        plan = run.plan.with_params(_assign(self.own[k], scores))
        if run.work != 1:
            compute = list_parameters(self.inputs, [plan])["compute"].value
            plan = plan.with_params({"compute": self._compare_passes(scores)[k] * float(compute)})
        return plan

    def _compare_passes(self, scores: Scores) -> Floats:
        """Return the time of a pass in each run, relative to one with the predicted batch.

        If a tenth of the timed pass is fixed, half its batch takes 0.1 + 0.9 / 2 of its time.
        """
        fixed = self.inputs.settings.fixed_share or 0.0
        timed_batch = 1.0
        for prior, score in scores.items():
            if prior.name == "fixed_share":
                fixed = prior.compute_value(score)
            elif prior.name == "compute" and prior.deviation == UNKNOWN:
                timed_batch = self.batches.max()
        constant = fixed * timed_batch
        return (constant + (1 - fixed) * self.batches) / (constant + 1 - fixed)

    def _simulate(self, scores: Floats) -> tuple[Floats, Floats, list[Outcome]]:
        """Return the step time, the noise and the outcome of each run at some scores."""
        plans = [self._build_plan(k, self.label_scores(scores)) for k in range(len(self.runs))]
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
        # The noise is that of the run, so the share of its computation refers to its own time.
        shares = np.minimum(1, efficiency * times / self.measured)
        actual = (replace(o, efficiency=x) for o, x in zip(outcomes, shares, strict=True))
        return times, np.array([estimate_run_error(outcome) for outcome in actual]), outcomes

    def _measure_slopes(self) -> None:
        scores = self.label_scores(self.scores)
        passes = self._compare_passes(scores)
        trials = {}
        distances = {}
        for k, own in enumerate(self.own):
            plan = self._build_plan(k, scores)
            for prior in (prior for prior in own if prior in scores):
                value = prior.compute_value(scores[prior])
                cell = k, self.priors.index(prior)
                if prior.name == "fixed_share":
                    # If `compute` is uncertain too, its demand already contains this one.
                    if all(other.name != "compute" for other in own):
                        outcome = self.outcomes[k]
                        self.slopes[cell] = outcome.efficiency * outcome.step_time / passes[k]
                    continue
                work = passes[k] if prior.name == "compute" else 1.0
                if (slope := _estimate_slope(prior, value, self.outcomes[k])) is not None:
                    self.slopes[cell] = slope / work
                    continue
                step = _choose_step(prior, value, plan, self.outcomes[k])
                other = _choose_neighbour(prior, scores[prior], step)
                trials[cell] = plan, {prior.name: work * other}
                distances[cell] = work * (_to_demand(prior, other) - _to_demand(prior, value))
        factors = compare_variants(self.inputs, list(trials.values()), self.context)
        for (cell, distance), factor in zip(distances.items(), factors, strict=True):
            slope = self.times[cell[0]] * (factor - 1) / distance if distance else 0.0
            if self.priors[cell[1]].deviation != UNKNOWN:
                # A little variation staggers transfers, but more only hurts.
                slope = max(slope, 0.0)
            self.slopes[cell] = slope

    def _list_demands(self, scores: Floats) -> Floats:
        """Return the demand of each input in each run, with shape (n, k)."""
        labelled = self.label_scores(scores)
        passes = self._compare_passes(labelled)
        demands = np.empty_like(self.slopes)
        for k, prior in enumerate(self.priors):
            value = prior.compute_value(scores[k]) if prior in labelled else prior.stated
            if prior.name == "compute":
                demands[:, k] = value * passes
            elif prior.name == "fixed_share":
                demands[:, k] = passes
            else:
                demands[:, k] = _to_demand(prior, value)
        return demands

    def _list_shifts(self, scores: Floats) -> Floats:
        return self.slopes * (self._list_demands(scores) - self._list_demands(self.scores))

    def _extrapolate(self, scores: Floats) -> Floats:
        shifts: Floats = self._list_shifts(scores).sum(axis=1)
        return np.maximum(self.times + shifts, 1e-3 * self.times)

    def _list_residuals(self, scores: Floats, weights: Floats) -> Floats:
        errors = np.log(self._extrapolate(scores) / self.measured)
        return np.concatenate([weights * errors / self.noise, scores])

    def _compute_cost(self, scores: Floats) -> float:
        return float(np.square(self._list_residuals(scores, self.all_runs)).sum())

    def _minimise(self, weights: Floats, start: Floats | None = None) -> Floats:
        from scipy.optimize import least_squares

        scores = (self.scores if start is None else start).copy()

        def list_residuals(free: Floats) -> Floats:
            scores[self.free] = free
            return self._list_residuals(scores, weights)

        if self.free.any():
            bounds = -MAX_SCORE, MAX_SCORE
            scores[self.free] = least_squares(list_residuals, scores[self.free], bounds=bounds).x
        return scores


def _estimate_slope(prior: Prior, value: float, outcome: Outcome) -> float | None:
    """Return the slope of a run's step time in the demand of an input, if it needs no simulation.

    A rough slope is enough for a computing time or a rate that can move only a little. If a worker
    computes for 70 % of a step, that part is taken to follow ``compute``, and the other 30 % to
    follow the rate.
    """
    if prior.name in outcome.derivatives:
        return outcome.derivatives[prior.name]
    plausible = prior.compute_value(-Z), value, prior.compute_value(Z)
    if max(plausible) > (1 + NARROW) * min(plausible) or not outcome.efficiency:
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


def _choose_step(prior: Prior, value: float, plan: Plan, outcome: Outcome) -> float:
    """Return the factor on a demand from which its slope is measured.

    Two trials of a server do not share their random numbers. If the update takes 2 % of a step, a
    quarter more of it is lost in their noise, and the runs would seem to determine the update. Such
    a demand is therefore raised until it lengthens the step by about 5 %.
    """
    if Trait.SERVER not in plan.mechanism.traits:
        return STEP
    if prior.is_rate:
        share = 1 - outcome.efficiency
    elif prior.name == "update":
        share = value / outcome.step_time
    else:
        return STEP
    if share <= 0:
        return MAX_STEP
    return float(np.clip(1 + SMALL_MOVE / share, STEP, MAX_STEP))


def _choose_neighbour(prior: Prior, score: float, step: float) -> float:
    """Return the second value for a slope. Shares have small effects, and so take long steps."""
    value = prior.compute_value(score)
    if prior.name == "contention":
        # It has no effect while a link limits the step, and a long step would cross that point.
        return value + CONTENTION_STEP if value < 0.5 else value - CONTENTION_STEP
    if prior.shape == "share" and not prior.is_rate:
        return prior.compute_value(score + 1 if value <= prior.scale / 2 else score - 1)
    factor = 1 / step if prior.is_rate else step
    slower = prior.clip(value * factor)
    return slower if slower != value else prior.clip(value / factor)


def find_logged_run(
    inputs: Inputs, mechanism: Mechanism, runs: Sequence[Run], context: Context
) -> tuple[Run | None, list[str]]:
    """Return a log of several workers as a run, if `compute` can be fitted to it, and warnings."""
    job = inputs.job
    if job is None or not job.logged_workers or {"compute", "step"} & {*inputs.params}:
        return None, []
    if job.link:  # The communication was recorded, and has been subtracted.
        return None, []
    workers = job.logged_workers
    seconds = job.step_time
    if workers == 1:
        return None, [
            f"the run with {r.workers} workers is no slower than the recorded steps: if these "
            "already contain communication, give --bandwidth and -p compute=fit"
            for r in runs
            if r.workers > 1 and r.workers / r.value < (1 + RUN_ERROR) * seconds and not r.params
        ][:1]
    facts = f"the steps are of a run with {workers} workers and already contain communication"
    if inputs.settings.bandwidth is not None or inputs.cluster.network:
        idle = Plan(mechanism, workers).with_params({"compute": 1e-6 * seconds})
        network = workers / list_throughputs(try_plans(inputs, [idle], context))[0]
        if network > (1 + RUN_ERROR) * seconds:
            return None, [
                f"{facts}, but this network alone needs {format_time(network)} for a step of "
                f"{format_time(seconds)}, so nothing is subtracted and predictions are too "
                "slow: give the size, --bandwidth and -p per_node of that run, or -p compute=TIME"
            ]
    return Run(Plan(mechanism, workers), workers / seconds), [
        f"{facts}, so compute is fitted as if that run had used {mechanism} with the inputs "
        "below: to predict a change of these, also give the fitted value as -p compute=TIME"
    ]


def _has_same_values(inputs: Inputs, run: Run) -> bool:
    """Return whether a run has the parameter values of the prediction, however written."""
    if not run.params:
        return True
    predicted = Plan(run.plan.mechanism, run.workers)
    measured = predicted.with_params(dict(run.params))
    return run.work == 1 and read_values(inputs, predicted) == read_values(inputs, measured)
