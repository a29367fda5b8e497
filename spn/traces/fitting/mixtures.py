"""Maximum-likelihood fitting of lognormal mixtures by the EM algorithm.

Mixtures describe multimodal durations, such as cache hits and misses. Component widths have a
lower bound, without which the likelihood is unbounded (Hathaway, Ann. Statist. 13 (1985) 795).
"""

from __future__ import annotations

import math

import numpy as np

from spn.core.arrays import Floats
from spn.core.distributions.base import Distribution
from spn.core.distributions.lognormal import Lognormal
from spn.core.distributions.mixture import Mixture
from spn.traces.fitting.binning import Groups, bin_durations, full_sample
from spn.traces.fitting.em import REFIT_TOLERANCE, TOLERANCE, ascend, assign_weights
from spn.traces.fitting.errors import FitError

MAX_COMPONENTS = 3
FINE = 2000
REFIT = 250  # bins for bootstrap refits
POLISH = 6
MIN_WIDTH = 1e-3  # relative to the standard deviation of the log-sample
# minimum observations and weight per component
MIN_COUNT = 5
MIN_SHARE = 0.002


def mixed_lognormal(
    x: Floats, criterion: str = "aicc", max_components: int = MAX_COMPONENTS
) -> Distribution:
    """Fit a mixture of two or more lognormals, selecting their number by ``criterion``."""
    from spn.traces.fitting.hyper_erlang import penalty

    if len(x) < 10 * 2 or np.ptp(x) == 0:
        raise FitError("a mixture needs at least 20 durations that differ")
    centre = float(np.log(x).mean())
    spread = float(np.log(x).std())
    fine = _standardise(bin_durations(x, FINE), centre, spread)
    candidates = [
        _run_em(fine, start)
        for m in range(2, max_components + 1)
        for start in _initial_guesses(fine, m)
    ]
    admissible = [
        f for f in candidates if np.exp(f[0][0]).min() >= max(MIN_COUNT / len(x), MIN_SHARE)
    ]
    if not admissible:
        raise FitError("one of its components would be almost empty")
    (theta, _) = max(admissible, key=lambda f: f[1] - penalty(f[0].shape[1], len(x), criterion))
    theta, _ = _run_em(_standardise(full_sample(x), centre, spread), theta, POLISH)
    return _distribution(theta, centre, spread)


def refit(distribution: Mixture, x: Floats) -> Distribution:
    """Fit the same number of components to new data, starting from ``distribution``."""
    centre = float(np.log(x).mean())
    spread = float(np.log(x).std())
    if np.ptp(x) == 0:
        raise FitError("all durations are equal")
    parts = [
        (math.log(p), (part.mu - centre) / spread, math.log(part.sigma / spread))
        for p, part in distribution.parts
        if isinstance(part, Lognormal)
    ]
    fine = _standardise(bin_durations(x, REFIT), centre, spread)
    return _distribution(_run_em(fine, np.array(parts).T, 40, REFIT_TOLERANCE)[0], centre, spread)


def _standardise(groups: Groups, centre: float, spread: float) -> Groups:
    return Groups((np.log(groups.values) - centre) / spread, groups.weights)


def _initial_guesses(groups: Groups, m: int) -> list[Floats]:
    """Return two starting points: equal quantile slices, and nested components.

    Each has rows of log-weights, means and log standard deviations.
    """
    cumulated = (np.cumsum(groups.weights) - groups.weights / 2) / groups.n
    shares = np.minimum((cumulated * m).astype(int), m - 1)
    rows = []
    for j in range(m):
        inside = shares == j
        if not np.any(inside):
            continue
        centre = float(np.average(groups.values[inside], weights=groups.weights[inside]))
        width = math.sqrt(
            float(np.average((groups.values[inside] - centre) ** 2, weights=groups.weights[inside]))
        )
        rows.append((-math.log(m), centre, math.log(max(width, 0.05))))
    nested = [(-math.log(m), 0.3 * j, math.log(0.5 * 2.0**j)) for j in range(m)]
    return [np.array(rows).T, np.array(nested).T]


def _run_em(
    groups: Groups, start: Floats, cycles: int = 200, tolerance: float = TOLERANCE
) -> tuple[Floats, float]:
    y = groups.values
    m = start.shape[1]

    def step(theta: Floats) -> tuple[Floats, float]:
        log_p, centre, log_width = theta.reshape(3, m)
        log_p = log_p - np.logaddexp.reduce(log_p)
        z = (y - centre[:, None]) / np.exp(log_width)[:, None]
        log_f = (log_p - log_width)[:, None] - z * z / 2
        f, likelihood = assign_weights(log_f, groups.weights)
        counts = f.sum(axis=1)
        # An empty component gives non-finite values, which stop the iteration.
        with np.errstate(all="ignore"):
            middle = f @ y / counts
            width = np.sqrt(np.maximum(f @ (y * y) / counts - middle**2, MIN_WIDTH**2))
            new = np.concatenate((np.log(counts / counts.sum()), middle, np.log(width)))
        return new, likelihood

    theta = ascend(step, start.ravel(), cycles, tolerance)
    return theta.reshape(3, m), step(theta)[1]


def _distribution(theta: Floats, centre: float, spread: float) -> Distribution:
    probs = np.exp(theta[0] - np.logaddexp.reduce(theta[0]))
    parts = sorted(
        zip(
            (centre + spread * theta[1]).tolist(),
            (spread * np.exp(theta[2])).tolist(),
            probs.tolist(),
            strict=True,
        )
    )
    return Mixture(parts=tuple((p, Lognormal(mu=mu, sigma=sigma)) for mu, sigma, p in parts))
