"""The step times of measured runs as a function of the scores of the uncertain inputs.

`fitting` defines the scores and the cost. A step time needs a simulation, but is nearly linear in
the *demand* of an input: its value, or the inverse of a rate, such as the seconds per byte of a link.
A :class:`LinearModel` holds the times and their derivatives at one point, so the cost of nearby
points is cheap. It descends by successive linearisation, as in the Gauss-Newton method: it minimises
that cost, until a simulation confirms the result.
"""

import math
from collections.abc import Container, Sequence
from copy import copy
from dataclasses import replace
from itertools import chain, compress

import numpy as np
lazy from scipy.optimize import least_squares

from spn.core.arrays import Flags, Floats
from spn.core.errors import DataError, make_error
from spn.core.formatting import count
from spn.experiments.runner import Context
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
from spn.sgd.prediction.calibration.explanations import MAX_RESIDUAL
from spn.sgd.prediction.calibration.posterior import FittedRun, ListPriors, Scores, convert_scores
from spn.sgd.prediction.calibration.priors import MAX_SCORE, Prior
from spn.sgd.prediction.intervals import Outcome, Z, estimate_run_error, summarise_result
from spn.sgd.prediction.request.measured import Run

# An iteration takes up to n * k simulations, and a halving n, so both are limited.
MAX_ITERATIONS = 8
MAX_HALVINGS = 2
# Simulated costs are noisy. A difference of 1 is that of one run that is off by one deviation.
COST_TOLERANCE = 1.0
# The factors on a demand in a finite difference. A simulation is precise to about 3 %, so a smaller
# change would drown in its noise. A larger one would leave the range in which the net is linear.
MIN_DIFFERENCE_FACTOR = 1.25
MAX_DIFFERENCE_FACTOR = 4.0
CONTENTION_DIFFERENCE = 0.05  # See `_choose_second_value`.
# Below these relative changes, a linear estimate replaces a simulation, whose noise would be a large
# part of the change. They apply to a step time and to an input.
SMALL_MOVE = 0.05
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


class LinearModel:
    """The current point of the search, and the linear model of the net around it.

    There are n runs and k inputs. Only the methods of this class change the attributes.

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
        # A move raises the cost where a link becomes the bottleneck and the derivatives jump. Once
        # that has happened, even small moves are simulated.
        self._has_overshot = False
        self._is_close = False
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
        return self.compute_cost(self.scores)

    def list_free(self) -> list[Prior]:
        """Return the inputs that the search may change."""
        return list(compress(self.priors, self.free))

    # --- moves of the point -----------------------------------------------------------------------

    def move(self, scores: Floats, free: Flags, *, is_close: bool = False) -> LinearModel:
        """Return a copy that has been simulated at other scores.

        Set `is_close` if they result from the search for a bottleneck. A descent then ends after two
        iterations if it reproduces the runs, since more would only follow the noise of collisions.
        """
        fit = copy(self)
        fit.free = free
        fit.jacobian = self.jacobian.copy()
        fit.scores = scores
        fit._is_close = self._is_close or is_close
        fit.times, fit.noise, fit.outcomes = fit._simulate(scores)
        return fit

    def descend_from(self, start: Floats, free: Flags) -> LinearModel:
        """Return a copy that has descended from `start`, changing only the `free` inputs on the way."""
        fit = self.move(start, free)
        fit.descend()
        fit.free = self.free
        return fit

    def restrict(self, free: Flags) -> None:
        """Give all but the `free` inputs their stated values, and refit the free ones."""
        if (free == self.free).all():
            return
        previous_demands = self.list_demands(self.scores)
        self.free = free
        self.scores = np.where(free, self.scores, 0.0)
        shifts = self.jacobian * (self.list_demands(self.scores) - previous_demands)
        if self._is_small_move(shifts):
            self.times = self.times + shifts.sum(axis=1)
        else:
            self.times, self.noise, self.outcomes = self._simulate(self.scores)
        self.descend(has_jacobian=True)

    def descend(self, has_jacobian: bool = False) -> None:
        """Move to a local minimum of the cost by successive linearisation."""
        if not self.free.any():
            return
        for iteration in range(MAX_ITERATIONS):
            if iteration > 0 or not has_jacobian:
                self.measure_jacobian()
            proposal = self.minimise(self.scores)
            is_small = self._is_small_move(self._list_shifts(proposal))
            if is_small and not self._has_overshot:
                self.times = self.extrapolate(proposal)
                self.scores = proposal
                return
            is_finished = self._move_towards(proposal)
            errors = abs(np.log(self.times / self.measured)) / self.noise
            is_close_enough = self._is_close and iteration > 0 and errors.max() < MAX_RESIDUAL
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
                was_linear = (abs(np.log(times / self.extrapolate(proposal))) < noise / 2).all()
                # The noise weighs the runs, so the minimum has moved if it changed by over a half.
                has_same_weights = np.allclose(noise, self.noise, rtol=0.5)
                self.scores = proposal
                self.times = times
                self.noise = noise
                self.outcomes = outcomes
                return bool(halvings == 0 and was_linear and has_same_weights)
            self._has_overshot = True
            proposal = (proposal + self.scores) / 2
        return True

    def _is_small_move(self, shifts: Floats) -> bool:
        """Return whether the linear model can be trusted for the result of `_list_shifts`.

        Large shifts that cancel are no small move: trading computation for a slower link leaves
        the linear model's times unchanged, but can saturate the link.
        """
        shares = shifts / self.times[:, None]
        return bool(abs(shares.sum(axis=1)).max() < SMALL_MOVE and abs(shares).max() < SMALL_MOVE)

    # --- the net ----------------------------------------------------------------------------------

    def build_plan(self, i: int, scores: Scores) -> TrainingPlan:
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
        plan = self.build_plan(i, scores)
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
        plans = [self.build_plan(i, self.label_scores(scores)) for i in range(len(self.runs))]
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
        return times, noise, outcomes

    def measure_jacobian(self, only: Container[str] | None = None) -> None:
        """Find each derivative by a formula if there is one, and else by a finite difference."""
        scores = self.label_scores(self.scores)
        passes = self._compare_passes(scores)
        variants = {}
        demand_changes = {}
        for i, priors in enumerate(self.priors_by_run):
            plan = self.build_plan(i, scores)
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
                demand_changes[i, j] = scale * (to_demand(prior, second) - to_demand(prior, value))
        slowdowns = compare_variants(self.inputs, list(variants.values()), self.context)
        for ((i, j), change), slowdown in zip(demand_changes.items(), slowdowns, strict=True):
            derivative = self.times[i] * (slowdown - 1) / change if change else 0.0
            if not self.priors[j].is_unknown:
                # A little `spread` staggers transfers and can shorten a step, but more only hurts.
                # An unknown input may be any parameter of the user's, so its sign is left open.
                derivative = max(derivative, 0.0)
            self.jacobian[i, j] = derivative

    # --- the linear model -------------------------------------------------------------------------

    def list_demands(self, scores: Floats) -> Floats:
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
                demands[:, j] = to_demand(prior, value)
        return demands

    def _list_shifts(self, scores: Floats) -> Floats:
        """Return the seconds that a move to `scores` adds, by run and input, with shape (n, k)."""
        return self.jacobian * (self.list_demands(scores) - self.list_demands(self.scores))

    def extrapolate(self, scores: Floats) -> Floats:
        """Return the step times, which are kept positive because the cost takes their logarithms."""
        shifts: Floats = self._list_shifts(scores).sum(axis=1)
        return np.maximum(self.times + shifts, 1e-3 * self.times)

    def list_residuals(self, scores: Floats, left_out: int | Flags | None = None) -> Floats:
        """Return the n + k terms whose squares add up to the cost. Runs may be `left_out`."""
        errors = np.log(self.extrapolate(scores) / self.measured)
        if left_out is not None:
            errors[left_out] = 0.0
        return np.concatenate([errors / self.noise, scores])

    def compute_cost(self, scores: Floats) -> float:
        """Return the cost at some scores, without a simulation."""
        return float(np.square(self.list_residuals(scores)).sum())

    def minimise(
        self, start: Floats, left_out: int | Flags | None = None, free: Flags | None = None
    ) -> Floats:
        """Return the scores of least cost. Those that are not free keep their values in `start`."""
        scores = start.copy()
        free = self.free if free is None else free

        def list_residuals(free_scores: Floats) -> Floats:
            scores[free] = free_scores
            return self.list_residuals(scores, left_out)

        if free.any():
            bounds = -MAX_SCORE, MAX_SCORE
            scores[free] = least_squares(list_residuals, scores[free], bounds=bounds).x
        return scores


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
    return share * outcome.step_time / to_demand(prior, value)


def to_demand(prior: Prior, value: float) -> float:
    """Convert the value of an input to its demand, or a demand back to the value."""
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
