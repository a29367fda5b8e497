"""Kolmogorov-Smirnov and Anderson-Darling tests with estimated parameters.

Tabulated p-values are too large when the parameters come from the same data (Lilliefors 1967,
doi:10.1080/01621459.1967.10482916). A parametric bootstrap is used instead: each replicate is
drawn from the fit, rounded like the data and refitted (Stute, Gonzalez Manteiga, Presedo
Quindimil, Metrika 40 (1993) 243).
"""

import math
from dataclasses import replace

import numpy as np

from spn.core import budget
from spn.core.arrays import Floats, Ints, number_within_groups
from spn.core.distributions.base import Distribution
from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.erlang import Erlang
from spn.core.distributions.gamma import Gamma
from spn.core.distributions.hyperexponential import HyperExponential
from spn.core.distributions.mixture import Mixture
from spn.core.distributions.shifted import Shifted
from spn.core.immutable import immutable
from spn.traces.fitting.density import evaluate_cdf, log_survival
from spn.traces.fitting.estimate import FitFunction

SAMPLES = 200  # bootstrap replicates; the smallest p-value is 1/201
# At this size, sqrt(n) times the KS distance is close to its limiting distribution.
MAX_REPLICATE_SIZE = 1000
MIN_VALUES = 8  # distinct values needed to infer the clock resolution
# The bootstrap stops after this many replicates exceed the observed statistic.
MAX_EXCEEDANCES = 20
# Values of sqrt(n) KS and AD with p < 1e-5 even for a fully specified distribution.
CRITICAL_KS = 2.5
CRITICAL_AD = 10.0
TINY = float(np.finfo(float).tiny)


@immutable(kw_only=True)
class Goodness:
    """Test statistics and, if available, their p-values."""

    ks: float
    ad: float
    ks_p: float | None = None
    ad_p: float | None = None


Steps = tuple[Floats, Ints]


def steps_of(durations: Floats) -> Steps:
    """Return the jumps of the empirical CDF as sorted distinct values and counts."""
    return np.unique(durations, return_counts=True)


def distance(distribution: Distribution, durations: Floats, steps: Steps | None = None) -> float:
    """Return the Kolmogorov-Smirnov distance between a distribution and a sample."""
    if distribution.atoms() is not None:
        return _distance_of_steps(distribution, durations)
    values, counts = steps or steps_of(durations)
    return _gap(evaluate_cdf(distribution, values), counts)


def _gap(fitted: Floats, counts: Ints) -> float:
    after = np.cumsum(counts) / counts.sum()
    before = after - counts / counts.sum()
    return float(max((after - fitted).max(), (fitted - before).max()))


def _distance_of_steps(distribution: Distribution, durations: Floats) -> float:
    """Return the Kolmogorov-Smirnov distance for a discrete distribution."""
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
    """Return the KS distance and Anderson-Darling statistic for a continuous distribution.

    A^2 = -n - mean((2i - 1) (ln F(x_i) + ln S(x_(n+1-i)))) over the sorted sample (Anderson and
    Darling, J. Amer. Statist. Assoc. 49 (1954) 765). Probabilities are clipped at 1e-300.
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
    refit: FitFunction,
    rng: np.random.Generator,
    samples: int = SAMPLES,
    grid: float = 0.0,
    steps: Steps | None = None,
) -> Goodness:
    """Compute both test statistics and their parametric bootstrap p-values.

    Replicates are rounded to ``grid`` and hold at most :data:`MAX_REPLICATE_SIZE` values. KS
    distances are compared after multiplying by Stephens' factor sqrt(n) + 0.12 + 0.11 / sqrt(n);
    A^2 barely depends on n. Large samples with heavy ties are subsampled to the replicate size.

    If both statistics exceed their 1e-5 critical values, the p-values are set to 1 / (samples + 1)
    without sampling. Sampling stops after :data:`MAX_EXCEEDANCES` exceedances (Besag and Clifford,
    Sequential Monte Carlo p-values, Biometrika 78 (1991) 301). The p-values are None if most refits
    fail.
    """
    steps = steps or steps_of(durations)
    ks, ad = statistics(distribution, steps)
    if samples == 0:
        return Goodness(ks=ks, ad=ad)
    # With ties the statistics grow with n, so the sample sizes must be equal.
    if len(durations) > MAX_REPLICATE_SIZE and _has_heavy_ties(steps):
        try:
            subsample = rng.permutation(durations)[:MAX_REPLICATE_SIZE]
            goodness = assess(refit(subsample), subsample, refit, rng, samples, grid)
        except ValueError:
            return Goodness(ks=ks, ad=ad)
        return replace(goodness, ks=ks, ad=ad)
    n = len(durations)
    m = min(len(durations), MAX_REPLICATE_SIZE)
    if _stephens(n) * ks > CRITICAL_KS and ad > CRITICAL_AD and not _has_heavy_ties(steps):
        return Goodness(ks=ks, ad=ad, ks_p=1 / (1 + samples), ad_p=1 / (1 + samples))
    threshold = ks * _stephens(n) / _stephens(m)
    ks_count = _ExceedanceCounter()
    ad_count = _ExceedanceCounter()
    tried = 0
    for _ in range(samples):
        budget.check()
        replicate = round_to_grid(draws(distribution, m, rng), grid)
        try:
            other_ks, other_ad = statistics(refit(replicate), steps_of(replicate))
        # Skip replicates that the family cannot fit, for example because cv <= 1.
        except ValueError:
            continue
        tried += 1
        ks_count.add(other_ks >= threshold)
        ad_count.add(other_ad >= ad)
        if ks_count.done and ad_count.done:
            break
    else:
        if 2 * tried < samples:
            return Goodness(ks=ks, ad=ad)
    return Goodness(ks=ks, ad=ad, ks_p=ks_count.p_value(), ad_p=ad_count.p_value())


class _ExceedanceCounter:
    """Counter for a sequential Monte Carlo p-value."""

    def __init__(self) -> None:
        self.beyond = 0
        self.tried = 0

    @property
    def done(self) -> bool:
        return self.beyond >= MAX_EXCEEDANCES

    def add(self, beyond: bool) -> None:
        if not self.done:
            self.tried += 1
            if beyond:
                self.beyond += 1

    def p_value(self) -> float:
        return self.beyond / self.tried if self.done else (1 + self.beyond) / (1 + self.tried)


def _has_heavy_ties(steps: Steps) -> bool:
    """Check whether any value is frequent enough to affect the KS distance."""
    _, counts = steps
    return float(counts.max()) > max(1.0, 0.2 * math.sqrt(float(counts.sum())))


def draws(distribution: Distribution, n: int, rng: np.random.Generator) -> Floats:
    """Draw ``n`` variates, using inversion if the family has no direct method."""
    match distribution:
        case HyperExponential(rates=rates, sums=sums):
            return np.asarray(
                rng.standard_exponential(n)
                / np.array(rates)[np.searchsorted(sums, rng.random(n), side="right")]
            )
        case Gamma(shape=shape, scale=scale):
            values = rng.standard_gamma(shape, n) * scale
        case Erlang(k=k, rate=rate):
            values = rng.standard_gamma(k, n) / rate
        case Deterministic(value=value):
            values = np.full(n, float(value))
        case Shifted(distribution=tail, by=by):
            values = float(by) + draws(tail, n, rng)
        case Mixture(parts=parts):
            counts = rng.multinomial(n, [p for p, _ in parts])
            values = rng.permutation(
                np.concatenate(
                    [draws(part, int(c), rng) for (_, part), c in zip(parts, counts, strict=True)]
                )
            )
        case _:
            values = distribution.quantile(rng.random(n))
    return np.maximum(values, TINY)


def round_to_grid(x: Floats, grid: float) -> Floats:
    """Round to positive multiples of ``grid``, or do nothing if it is 0.

    Zero is excluded because zeros are separated from the data before fitting.
    """
    return x if grid == 0 else np.maximum(np.round(x / grid), 1.0) * grid


def spread_ties(x: Floats, grid: float) -> Floats:
    """Spread tied values evenly over their rounding interval of width ``grid``.

    With ties, the likelihood is unbounded as a shift or mixture component approaches a tied value.
    The result is sorted, unless ``grid`` is 0 or there are no ties; then ``x`` is returned.
    """
    values, counts = np.unique(x, return_counts=True)
    if grid == 0 or len(values) == len(x):
        return x
    tie_rank = number_within_groups(counts)
    return np.asarray(
        np.repeat(values, counts) + grid * ((tie_rank + 0.5) / np.repeat(counts, counts) - 0.5)
    )


def grid_of(x: Floats) -> float:
    """Infer the clock resolution in seconds from the GCD of the nanosecond values.

    Returns 0 if there is no grid, if it is below a millionth of the smallest duration, or if there
    are fewer than :data:`MIN_VALUES` distinct values.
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
