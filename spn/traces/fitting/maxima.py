"""The rule for automatically chosen distributions: keep the mean and the expected maxima.

Throughput depends on the mean duration, and a barrier of k workers on the expected maximum of k
durations. Maximum likelihood preserves neither.
"""

import math
from dataclasses import replace
from typing import Any

import numpy as np

from spn.core import budget
from spn.core.arrays import Floats
from spn.core.distributions.base import Distribution, largest_supported_group
from spn.core.distributions.lognormal import Lognormal
from spn.core.distributions.mixture import Mixture
from spn.core.distributions.order_statistics import expected_maximum
from spn.core.distributions.shifted import Shifted

STANDARD_ERRORS = 2.0
MODEL_ERRORS = 3.0  # wider, because estimates of maxima are skewed to the right
NEGLIGIBLE = 1e-3  # relative difference; a tenth of the default precision of a simulation
MAX_DIFFERENCE = 0.1  # relative, however noisy the sample is
_TIME_FIELDS = ("scale", "low", "mode", "high", "mu", "sigma")


def estimate_maximum(x: Floats, k: int) -> tuple[float, float]:
    """Estimate the expected maximum of ``k`` independent durations.

    Parameters
    ----------
    x : ndarray of shape (n,)
        Durations in ascending order.
    k : int
        Size of the group, from 1 to n.

    Returns
    -------
    estimate : float
        The average maximum over all subsets of size k, which is unbiased.
    error : float
        Standard error of the estimate's excess over the sample mean, from the influence function
        of an L-statistic (Serfling, Approximation Theorems of Mathematical Statistics, chapter 8).
    """
    n = len(x)
    gaps = np.diff(x)
    rank = np.arange(1, n)
    all_below = np.cumprod(np.maximum(1 - k / (rank[::-1] + 1), 0))[::-1]  # C(rank, k) / C(n, k)
    influence = np.append(0.0, np.cumsum(gaps * (k * (rank / n) ** (k - 1) - 1)))
    return float(x[-1] - gaps @ all_below), float(influence.std(ddof=1)) / math.sqrt(n)


def find_mismatch(
    distribution: Distribution, x: Floats, negligible: float = NEGLIGIBLE
) -> str | None:
    """Describe the first expected maximum in which ``distribution`` differs from the durations
    ``x``.

    Group sizes double from 2 to the largest that the sample supports. Returns None if all agree
    within sampling error or the relative difference ``negligible``, and the longest duration is
    possible under ``distribution``. Sampling error excuses at most ``MAX_DIFFERENCE``.
    """
    x = np.sort(x)
    largest = largest_supported_group(len(x))
    if (upper := float(distribution.quantile(1.0))) < x[-1] * (1 - NEGLIGIBLE):
        return f"it ends at {upper:.4g} s, before the longest duration, {x[-1]:.4g} s"
    for k in sorted({largest, *(2**i for i in range(largest.bit_length()))} - {1}):
        budget.check()
        estimate, error = estimate_maximum(x, k)
        expected = expected_maximum([(distribution, k)])[0]
        # One straggler inflates the sample's error enough to excuse a distribution that could never
        # produce it, so the difference must also be plausible under the distribution.
        tolerance = min(
            STANDARD_ERRORS * error,
            MODEL_ERRORS * _influence_deviation(distribution, k) / math.sqrt(len(x)),
            MAX_DIFFERENCE * estimate,
        )
        if not abs(expected - estimate) <= max(tolerance, negligible * estimate):
            return (
                f"its expected maximum of {k} draws is {expected:.4g} s, the sample's "
                f"{estimate:.4g} s"
            )
    return None


def _influence_deviation(distribution: Distribution, k: int) -> float:
    """Return sqrt(n) times the standard error of :func:`estimate_maximum` for a distribution."""
    edges = 1 - np.geomspace(1, 1e-3 / k, 65)
    gaps = np.diff(distribution.quantile((edges[:-1] + edges[1:]) / 2))
    influence = np.append(0.0, np.cumsum(gaps * (k * edges[1:-1] ** (k - 1) - 1)))
    return math.sqrt(np.cov(influence, aweights=np.diff(edges), ddof=0))


def match_mean(distribution: Distribution, mean: float) -> Distribution:
    """Rescale a fitted distribution to ``mean`` within its family; ValueError if it has no mean."""
    if not math.isfinite(distribution.mean()):
        raise ValueError("its mean is infinite")
    factor = mean / distribution.mean()
    return (
        distribution if math.isclose(factor, 1, rel_tol=1e-12) else _rescale(distribution, factor)
    )


def _rescale(distribution: Any, factor: float) -> Distribution:
    match distribution:
        case Lognormal():
            return replace(distribution, mu=distribution.mu + math.log(factor))
        case Mixture():
            return Mixture(
                parts=tuple((p, _rescale(part, factor)) for p, part in distribution.parts)
            )
        case Shifted():
            # Moving the floor would make the shortest durations impossible.
            return Shifted(
                distribution=match_mean(
                    distribution.distribution, factor * distribution.mean() - float(distribution.by)
                ),
                by=distribution.by,
            )
    changes = {
        name: getattr(distribution, name) * factor
        for name in _TIME_FIELDS
        if hasattr(distribution, name)
    }
    if hasattr(distribution, "rates"):
        changes["rates"] = tuple(rate / factor for rate in distribution.rates)
    elif not changes:
        changes["rate"] = distribution.rate / factor
    rescaled: Distribution = replace(distribution, **changes)
    return rescaled
