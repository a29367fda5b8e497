"""How well a distribution describes durations: Kolmogorov-Smirnov and Anderson-Darling, with
p-values that know the parameters were estimated.

The textbook tables of these statistics hold for a distribution known beforehand; with estimated
parameters they are far too kind (Lilliefors 1967, doi:10.1080/01621459.1967.10482916). So samples
are drawn from the fitted distribution, rounded as the durations are, each fitted anew, and their
statistics compared (parametric bootstrap: Stute, Gonzalez Manteiga, Presedo Quindimil, Metrika 40
(1993) 243).
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass, replace

import numpy as np

from spn.core.distributions.base import Distribution, Floats
from spn.core.distributions.coxian import Coxian
from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.erlang import Erlang
from spn.core.distributions.gamma import Gamma
from spn.core.distributions.hyperexponential import HyperExponential
from spn.core.distributions.hypoexponential import HypoExponential
from spn.core.distributions.mixture import Mixture
from spn.core.distributions.shifted import Shifted
from spn.traces.fitting.arrays import Ints
from spn.traces.fitting.density import evaluate_cdf, log_survival

SAMPLES = 200  # of the parametric bootstrap: the least p-value is 1/201
# durations in one of them; beyond it the distance times sqrt(n) has long found its limit
LARGEST = 1000
MIN_VALUES = 8  # distinct, that tell a clock
# samples farther away than the durations, which make a p-value of no concern precise enough
ENOUGH = 20
# sqrt(n) KS and AD of probability below 1e-5 even where nothing was estimated
HOPELESS_KS, HOPELESS_AD = 2.5, 10.0
TINY = float(np.finfo(float).tiny)


@dataclass(frozen=True, slots=True, kw_only=True)
class Goodness:
    """The two statistics, and their p-values: None where there are none."""

    ks: float
    ad: float
    ks_p: float | None = None
    ad_p: float | None = None


Steps = tuple[Floats, Ints]


def steps_of(durations: Floats) -> Steps:
    """The distinct durations, ascending, and how often each occurs: the steps of their distribution
    function.
    """
    return np.unique(durations, return_counts=True)


def distance(distribution: Distribution, durations: Floats, steps: Steps | None = None) -> float:
    """The largest difference between the distribution functions of the durations and of the
    distribution, on either side of every jump.
    """
    if distribution.atoms() is not None:
        return _distance_of_steps(distribution, durations)
    values, counts = steps or steps_of(durations)
    return _gap(evaluate_cdf(distribution, values), counts)


def _gap(fitted: Floats, counts: Ints) -> float:
    after = np.cumsum(counts) / counts.sum()
    before = after - counts / counts.sum()
    return float(max((after - fitted).max(), (fitted - before).max()))


def _distance_of_steps(distribution: Distribution, durations: Floats) -> float:
    """The same where both are step functions."""
    jumps = np.unique(
        np.concatenate((durations, [float(value) for value, _ in distribution.atoms() or ()]))
    )
    ordered = np.sort(durations)

    def gap(at: Floats) -> float:
        return float(
            np.abs(
                np.searchsorted(ordered, at, side="right") / len(ordered) - distribution.cdf(at)
            ).max()
        )

    return max(gap(jumps), gap(np.nextafter(jumps, -np.inf)))


def statistics(distribution: Distribution, steps: Steps) -> tuple[float, float]:
    """The Kolmogorov-Smirnov distance and the Anderson-Darling statistic A^2 of a continuous
    distribution.

    A^2 = -n - mean of (2i - 1) (ln F(x_i) + ln S(x_(n+1-i))) over the sorted durations (Anderson
    and Darling, J. Amer. Statist. Assoc. 49 (1954) 765); a duration outside the support counts as
    one of probability 1e-300.
    """
    values, counts = steps
    survival = log_survival(distribution, values)
    fitted = evaluate_cdf(distribution, values, survival)
    n = int(counts.sum())
    with np.errstate(divide="ignore"):
        below = np.repeat(np.log(np.maximum(fitted, 1e-300)), counts)
        above = np.repeat(np.maximum(survival, math.log(1e-300)), counts)
    rank = 2 * np.arange(1, n + 1) - 1
    return _gap(fitted, counts), float(-n - (rank @ (below + above[::-1])) / n)


def assess(
    distribution: Distribution,
    durations: Floats,
    refit: Callable[[Floats], Distribution],
    rng: np.random.Generator,
    samples: int = SAMPLES,
    grid: float = 0.0,
    steps: Steps | None = None,
) -> Goodness:
    """The statistics with their p-values: the share of samples from the distribution itself that,
    rounded to ``grid`` and fitted anew, lie at least as far away (the durations counted among
    them).

    Of more than :data:`LARGEST` durations with many ties so many are taken at random. The samples
    hold at most :data:`LARGEST` durations; distances are compared in Stephens' scale, sqrt(n) +
    0.12 + 0.11 / sqrt(n), A^2 as it is, for its distribution hardly depends on n. Where both
    statistics are beyond what even a distribution without estimated parameters would leave with
    probability 1e-5, no samples are drawn, and the p-values are the least there can be, 1 /
    (samples + 1). Drawing ends early where :data:`ENOUGH` samples lie as far away, for nothing
    speaks against the distribution then (Besag and Clifford, Sequential Monte Carlo p-values,
    Biometrika 78 (1991) 301). None where the family cannot be fitted to most of the samples.
    """
    steps = steps or steps_of(durations)
    ks, ad = statistics(distribution, steps)
    if samples == 0:
        return Goodness(ks=ks, ad=ad)
    # the statistics of steps grow with n: only samples of one size compare
    if len(durations) > LARGEST and _tied(steps):
        try:
            part = rng.permutation(durations)[:LARGEST]
            found = assess(refit(part), part, refit, rng, samples, grid)
        except ValueError:
            return Goodness(ks=ks, ad=ad)
        return replace(found, ks=ks, ad=ad)
    n, m = len(durations), min(len(durations), LARGEST)
    if _stephens(n) * ks > HOPELESS_KS and ad > HOPELESS_AD and not _tied(steps):
        return Goodness(ks=ks, ad=ad, ks_p=1 / (1 + samples), ad_p=1 / (1 + samples))
    bar = ks * _stephens(n) / _stephens(m)
    farther, worse, tried = _Count(), _Count(), 0
    for _ in range(samples):
        drawn = rounded(draws(distribution, m, rng), grid)
        try:
            other_ks, other_ad = statistics(refit(drawn), steps_of(drawn))
        # the sample's own shape does not admit the family (for instance cv <= 1): no verdict from
        # it
        except ValueError:
            continue
        tried += 1
        farther.add(other_ks >= bar)
        worse.add(other_ad >= ad)
        if farther.done and worse.done:
            break
    else:
        if 2 * tried < samples:
            return Goodness(ks=ks, ad=ad)
    return Goodness(ks=ks, ad=ad, ks_p=farther.p_value(), ad_p=worse.p_value())


class _Count:
    """Samples at least as far away, among those drawn until there are :data:`ENOUGH` of them."""

    def __init__(self) -> None:
        self.beyond, self.tried = 0, 0

    @property
    def done(self) -> bool:
        return self.beyond >= ENOUGH

    def add(self, beyond: bool) -> None:
        if not self.done:
            self.beyond, self.tried = self.beyond + beyond, self.tried + 1

    def p_value(self) -> float:
        return self.beyond / self.tried if self.done else (1 + self.beyond) / (1 + self.tried)


def _tied(steps: Steps) -> bool:
    """Whether one value is so frequent that its step shows in the distance."""
    _, counts = steps
    return float(counts.max()) > max(1.0, 0.2 * math.sqrt(float(counts.sum())))


def draws(distribution: Distribution, n: int, rng: np.random.Generator) -> Floats:
    """Many draws at once: distributions made of others by their parts, sums of exponentials as
    sums, the rest by inversion.
    """
    match distribution:
        case HyperExponential(rates=rates, sums=sums):
            return np.asarray(
                rng.standard_exponential(n)
                / np.array(rates)[np.searchsorted(sums, rng.random(n), side="right")]
            )
        case Gamma(shape=shape, scale=scale):
            found = rng.standard_gamma(shape, n) * scale
        case Erlang(k=k, rate=rate):
            found = rng.standard_gamma(k, n) / rate
        case Deterministic(value=value):
            found = np.full(n, float(value))
        case Shifted(distribution=tail, by=by):
            found = float(by) + draws(tail, n, rng)
        case Mixture(parts=parts):
            counts = rng.multinomial(n, [p for p, _ in parts])
            found = rng.permutation(
                np.concatenate(
                    [draws(part, int(c), rng) for (_, part), c in zip(parts, counts, strict=True)]
                )
            )
        case HypoExponential(rates=rates):
            found = rng.standard_exponential((n, len(rates))) @ (1 / np.array(rates))
        case Coxian(rates=rates, completion=completion):
            going = np.cumprod(rng.random((n, len(rates))) >= np.array(completion), axis=1)[:, :-1]
            found = (
                rng.standard_exponential((n, len(rates)))
                / np.array(rates)
                * np.hstack((np.ones((n, 1)), going))
            ).sum(axis=1)
        case _:
            found = distribution.quantile(rng.random(n))
    return np.maximum(found, TINY)


def rounded(x: Floats, grid: float) -> Floats:
    """To whole multiples of ``grid`` (0: as they are), at least one, for durations that round to 0
    are told apart before a fit.
    """
    return x if grid == 0 else np.maximum(np.round(x / grid), 1.0) * grid


def unrounded(x: Floats, grid: float) -> Floats:
    """Durations that a clock rounded to multiples of ``grid`` (0: none did), those of one value
    spread evenly over the step around it, in order. Likelihoods of densities are for such: of tied
    durations they grow without limit as a floor or a part of a mixture closes in on a value.
    """
    values, counts = np.unique(x, return_counts=True)
    if grid == 0 or len(values) == len(x):
        return x
    place = np.arange(len(x)) - np.repeat(np.cumsum(counts) - counts, counts)
    return np.asarray(
        np.repeat(values, counts) + grid * ((place + 0.5) / np.repeat(counts, counts) - 0.5)
    )


def grid_of(x: Floats) -> float:
    """The step in seconds that all durations are whole multiples of, in whole nanoseconds, 0 where
    there is none or it cannot matter: a step below a millionth of the smallest duration, or fewer
    than :data:`MIN_VALUES` values, which always have a common step.
    """
    ticks = np.unique(np.round(x * 1e9))
    if (
        len(ticks) < MIN_VALUES
        or np.abs(x * 1e9 - np.round(x * 1e9)).max() > 1e-3 + 4e-16 * ticks[-1]
    ):
        return 0.0
    if ticks.max() >= 2**53 or ticks[0] < 1:
        return 0.0
    step = int(np.gcd.reduce(ticks.astype(np.int64)))
    return step / 1e9 if step >= 1e-6 * ticks.min() else 0.0


def _stephens(n: int) -> float:
    return math.sqrt(n) + 0.12 + 0.11 / math.sqrt(n)
