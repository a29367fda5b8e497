"""Simulation with common random numbers, and intervals for differences between results."""

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace

import numpy as np

from spn.core import budget
from spn.core.arrays import Floats
from spn.core.errors import Diagnostic, require
from spn.core.expr.dimensions import TIME
from spn.core.formatting import quantity
from spn.core.model import Model
from spn.core.note import Note
from spn.core.result import NOT_CONVERGED, Estimate, Result
from spn.core.special import student
from spn.routes.jobs.delays import bound_delays
from spn.simulation.common_random_numbers import MAX_ROWS, PairedEstimation, check_time_averages
from spn.simulation.control import Control
from spn.simulation.estimators.batch_means import fold_replications
from spn.simulation.estimators.controls.regression import subtract_noise
from spn.simulation.estimators.convergence.facts import MIN_RARE_EVENTS, RULE_OF_THREE
from spn.simulation.estimators.estimands import PRECISION
from spn.simulation.estimators.intervals import Interval, interval, longer_side
from spn.simulation.estimators.samples import Sample
from spn.simulation.options import SimulationOptions, check_options, check_types
from spn.solvers import Simulation, Solver

DEFAULT_SECONDS = 60.0  # per point, as for any simulation
SELDOM_VARIED = "few replications differ, so the interval is conservative; use more replications"
ROUNDING = 1e-9  # relative difference below which values count as equal
# Exact solvers do not report an error beyond the printed digits. Two equivalent nets for local SGD
# differ by 3e-9 of their value.
UNREPORTED_ERROR = 1e-7
# Among 32 replications, a smaller gain from control variates is often chance, and choosing the
# narrower interval would then lower the coverage.
MIN_GAIN = 2.0
# A small sample that misses the tail has too low a mean, variance and skewness at once. With the
# skewness as measured, intervals from 32 values of a queue's length, a lognormal or a gamma
# distribution cover 92 %. With three times as much they cover 95 %, and are 2 % wider for normal data.
SKEWNESS_FACTOR = 3.0


@dataclass(frozen=True, kw_only=True)
class PairedSimulation(Solver):
    """Replications in which transitions of the same name draw the same numbers in every model.

    Measures are averaged from `warmup` to `horizon` seconds. Replications are numbered from
    `first`. The details are those of :class:`PairedEstimation`.
    """

    name = "paired simulation"
    title = "averages over a horizon, with common random numbers"

    seed: int = 0
    horizon: float | None = None
    warmup: float = 0.0
    replications: int = 32
    first: int = 0
    confidence: float = 0.95
    n_jobs: int = 1

    def check(self, model: Model) -> list[Diagnostic]:
        """Accept every net, including those with correlated work."""
        return self._check(model)

    def solve(self, model: Model) -> Result:
        """See :meth:`spn.solvers.Solver.solve`."""
        model.net.unfold()
        return super().solve(bound_delays(model))

    def _check(self, model: Model) -> list[Diagnostic]:
        return Simulation().check(model)

    def _compute(self, model: Model) -> Result:
        require(self.horizon is not None, "horizon", "set for common random numbers", None)
        names = ("seed", "replications", "horizon", "warmup", "confidence")
        values = {name: getattr(self, name) for name in names}
        check_types(
            whole={name: values[name] for name in names[:2]},
            real={name: values[name] for name in names[2:]},
        )
        options = SimulationOptions(**values, precision=PRECISION, default_tolerance=True)
        check_options(options)
        check_time_averages(model)
        seconds = budget.remaining() if math.isfinite(budget.remaining()) else DEFAULT_SECONDS
        control = Control(n_jobs=self.n_jobs, max_seconds=seconds, max_firings=math.inf)
        with budget.suspended():
            estimation = PairedEstimation(model, options, control, None, "auto")
            estimation.simulator.first = self.first
            result = estimation.result()
        start, end = (quantity(x or 0.0, TIME) for x in (self.warmup, self.horizon))
        runs = max(map(len, result.details["observations"].values()), default=self.replications)
        note = f"averages from {start} to {end} over {runs} replications with common random numbers"
        return replace(result, reason=self.title, notes=(Note(note), *result.notes))


def linear_combination(
    terms: Sequence[tuple[float, Result]],
    measure: str,
    comparisons: int = 1,
    *,
    may_correct: bool = False,
) -> Estimate:
    """Estimate a weighted sum of one measure over different points of an experiment.

    Paired results are combined replication by replication. Otherwise sampling errors add in
    quadrature and numerical errors linearly. The interval is widened so that `comparisons` such
    intervals hold simultaneously (Bonferroni). With `may_correct`, the control variates of paired
    results can move the value away from the sum of theirs, and narrow its interval.
    """
    weighted = [(weight, result.measures[measure]) for weight, result in terms]
    total = replace(weighted[0][1], value=sum(w * e.value for w, e in weighted), note="")
    if any(e.is_provisional for _, e in weighted):
        total = replace(total, note=NOT_CONVERGED, is_provisional=True)
    if not math.isfinite(total.value):
        return replace(total, error=None, interval=None)
    numerical = sum(abs(w) * (e.error or 0.0) for w, e in weighted if not e.confidence)
    confidence = next((e.confidence for _, e in weighted if e.confidence), None)
    if confidence is None:
        return replace(total, error=numerical or None)
    level = 1 - (1 - confidence) / comparisons
    samples = [result.details.get("pseudo_values", {}).get(measure) for _, result in terms]
    errors = [w * rescale_error(e, level) for w, e in weighted]
    if not all(samples):
        error = math.hypot(*errors) + numerical
    elif len({len(sample) for sample in samples}) > 1:  # cut short: assume the worst correlation
        error = sum(map(abs, errors))
    else:
        weights = [w for w, _ in terms]
        combined = np.dot(weights, samples)
        error = _half_width(combined.tolist(), level)
        is_correctable = may_correct and 0 < error < math.inf
        if is_correctable and (narrow := _use_controls(terms, measure, combined, level)):
            total = replace(total, value=total.value + narrow.value - float(combined.mean()))
            error = narrow.half_width
        observations = np.array([result.details["observations"][measure] for _, result in terms])
        if variance := unseen_variance(observations, weights):
            n = observations.shape[1]
            allowance = student(level, n - 1) * math.sqrt(variance / n)
            if allowance > error:
                total = replace(total, note=total.note or SELDOM_VARIED)
            error = math.hypot(error, allowance)
        # Pairing cancels the usual noise, so firings that no replication contains can dominate.
        error += sum(abs(w) * result.details["bias"][measure] for w, result in terms)
        error += _bound_tail_bias(terms, measure, combined)
    return replace(
        total, kind="statistical", method=Simulation.name, error=error, confidence=confidence
    )


def _bound_tail_bias(
    terms: Sequence[tuple[float, Result]], measure: str, combined: Floats
) -> float:
    """Return the effect on a paired sum of the delays that are too long to have been drawn.

    All models lack the same draws, so their biases partly cancel. They are taken to cancel no better
    than the noise, which comes mostly from the longest delays that were drawn.
    """
    biases = [w * r.details.get("tail_bias", {}).get(measure, 0.0) for w, r in terms]
    total = sum(map(abs, biases))
    noise = sum(abs(w) * np.std(r.details["pseudo_values"][measure]) for w, r in terms)
    if not (0 < total < math.inf and 0 < noise < math.inf):
        return total
    return min(total, abs(sum(biases)) + total * float(combined.std() / noise))


def _use_controls(
    terms: Sequence[tuple[float, Result]], measure: str, combined: Floats, confidence: float
) -> Interval | None:
    """Regress the `combined` pseudo-values on the controls of all terms; None if that gains nothing."""
    controls = [np.array(r.details["controls"]) for _, r in terms if "controls" in r.details]
    if not controls:
        return None
    # A small sample uses only the first controls, so the models take turns.
    ranks = np.concatenate([np.arange(x.shape[2]) for x in controls])
    rows = fold_replications(np.column_stack([np.ones_like(combined), combined]), MAX_ROWS)
    adjusted, _ = subtract_noise(rows, np.dstack(controls)[..., np.argsort(ranks, kind="stable")])
    plain = Sample(rows=np.concatenate(rows), streams=1, replications=len(combined))
    sample = replace(plain, controlled=replace(plain, rows=np.concatenate(adjusted)))
    size = sum(abs(weight * result[measure]) for weight, result in terms)
    narrow = sample.interval(lambda means: float(means[0]), confidence, lambda _: size)
    return narrow.with_width(_allow_for_tail(narrow)) if narrow.gain > MIN_GAIN else None


def unseen_variance(observations: Floats, weights: Sequence[float]) -> float:
    """Return the variance that a weighted sum of paired observations may have beyond the sample's.

    `observations` has shape (models, replications). Models that differ only in a rare situation,
    such as a full buffer, agree in most replications. By the rule of three, up to three more
    replications could then have differed, and by as much as independent ones.
    """
    if not np.isfinite(observations).all():
        return 0.0
    differences = observations - observations[0]
    n = observations.shape[1]
    deviations = np.abs(differences - np.median(differences, axis=1, keepdims=True)).max(axis=0)
    if (deviations > ROUNDING * np.abs(observations).max()).sum() >= min(MIN_RARE_EVENTS, n // 2):
        return 0.0
    return float(RULE_OF_THREE / n * (np.square(weights) @ observations.var(axis=1)))


def significant_difference(
    first: Result,
    second: Result,
    measure: str,
    comparisons: int = 1,
    noise: float = UNREPORTED_ERROR,
) -> float:
    """Return `second` minus `first`, or 0 if their errors could explain the difference."""
    gap = linear_combination([(1, second), (-1, first)], measure, comparisons, may_correct=True)
    if gap.is_provisional:
        return 0.0
    size = min(abs(first[measure]), abs(second[measure]))
    # Availabilities differ in their distance from 1, so that distance sets their scale.
    rounding = max(ROUNDING * size, noise * min(size, abs(1 - size)))
    return gap.value if abs(gap.value) > (gap.error or 0.0) + rounding else 0.0


def rescale_error(estimate: Estimate, confidence: float) -> float:
    """Return the sampling error at another confidence level."""
    if not estimate.confidence or estimate.error is None:
        return 0.0
    freedom = max(1, (estimate.samples or math.inf) - 1)
    return estimate.error * student(confidence, freedom) / student(estimate.confidence, freedom)


def _half_width(sample: Sequence[float], confidence: float) -> float:
    if not np.isfinite(sample).all():
        return math.inf
    rows = np.column_stack([np.ones(len(sample)), sample])
    return _allow_for_tail(interval(rows, lambda means: float(means[0]), confidence))


def _allow_for_tail(mean: Interval) -> float:
    """Return the half-width for a skewness that is ``SKEWNESS_FACTOR`` times that of the sample."""
    quantile = student(mean.confidence, max(1, mean.samples - 1))
    seen, assumed = (longer_side(quantile, k * mean.skewness) for k in (1, SKEWNESS_FACTOR))
    return mean.half_width * assumed / seen
