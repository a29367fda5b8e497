"""Maximum-likelihood fitting of lognormal mixtures by the EM algorithm.

Mixtures describe multimodal durations, such as cache hits and misses. Component widths have a
lower bound, without which the likelihood is unbounded (Hathaway, Ann. Statist. 13 (1985) 795).
A right-censored duration enters with the moments of each component beyond it (Dempster, Laird and
Rubin, J. Roy. Statist. Soc. B 39 (1977) 1).
"""

import math
from dataclasses import replace

import numpy as np
lazy from scipy.special import log_ndtr

from spn.core.arrays import Flags, Floats
from spn.core.distributions.base import Distribution
from spn.core.distributions.lognormal import Lognormal
from spn.core.distributions.mixture import Mixture
from spn.traces.fitting.binning import Groups, bin_durations, full_sample, slice_sample
from spn.traces.fitting.em import TOLERANCE, ascend, assign_weights, refit_limits
from spn.traces.fitting.errors import FitError
from spn.traces.fitting.identifiability import MIN_COUNT, find_determined
lazy from spn.traces.fitting.hyper_erlang import penalty

MAX_COMPONENTS = 3
FINE = 2000
REFIT = 250  # bins for bootstrap refits
POLISH = 6
MIN_WIDTH = 1e-3  # relative to the standard deviation of the log-sample
MIN_SHARE = 0.002  # weight of a component


def mixed_lognormal(
    x: Floats,
    criterion: str = "aicc",
    max_components: int = MAX_COMPONENTS,
    *,
    cut: Flags | None = None,
) -> Distribution:
    """Fit a mixture of two or more lognormals, selecting their number by ``criterion``.

    ``cut`` marks the right-censored durations.
    """
    complete = x if cut is None else x[~cut]
    if len(complete) < 10 * 2 or np.ptp(complete) == 0:
        raise FitError("a mixture needs at least 20 complete durations that differ")
    centre = float(np.log(x).mean())
    spread = float(np.log(x).std())
    fine = _standardise(bin_durations(x, FINE, cut), centre, spread)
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
    admissible.sort(key=lambda f: penalty(f[0].shape[1], len(complete), criterion) - f[1])
    best = find_determined((_distribution(f[0], centre, spread) for f in admissible), x, cut)
    theta, _ = _run_em(
        _standardise(full_sample(x, cut), centre, spread), admissible[best][0], POLISH
    )
    return _distribution(theta, centre, spread)


def refit(distribution: Mixture, x: Floats, cut: Flags | None = None) -> Distribution:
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
    fine = _standardise(bin_durations(x, REFIT, cut), centre, spread)
    theta, _ = _run_em(fine, np.array(parts).T, *refit_limits(fine))
    return _distribution(theta, centre, spread)


def _standardise(groups: Groups, centre: float, spread: float) -> Groups:
    return replace(groups, values=(np.log(groups.values) - centre) / spread)


def _initial_guesses(groups: Groups, m: int) -> list[Floats]:
    """Return two starting points: equal quantile slices, and nested components.

    Each has rows of log-weights, means and log standard deviations.
    """
    shares = slice_sample(groups, m)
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
    censored = np.s_[:, groups.n_complete :]
    m = start.shape[1]

    def step(theta: Floats) -> tuple[Floats, float]:
        log_p, centre, log_width = theta.reshape(3, m)
        log_p = log_p - np.logaddexp.reduce(log_p)
        z = (y - centre[:, None]) / np.exp(log_width)[:, None]
        log_f = (log_p - log_width)[:, None] - z * z / 2
        if groups.n_censored:
            log_survival = log_ndtr(-z[censored])
            log_f[censored] = log_p[:, None] + log_survival
        f, likelihood = assign_weights(log_f, groups.weights)
        counts = f.sum(axis=1)
        # An empty component gives non-finite values, which stop the iteration.
        with np.errstate(all="ignore"):
            first = f @ y
            second = f @ (y * y)
            if groups.n_censored:
                # Replace the bounds by the moments of a normal distribution that is truncated there.
                bound = y[groups.n_complete :]
                sigma = np.exp(log_width)[:, None]
                hazard = np.exp(-(z[censored] ** 2) / 2 - log_survival) / math.sqrt(2 * math.pi)
                excess = sigma * (hazard - z[censored])
                first += (f[censored] * excess).sum(axis=1)
                square_excess = sigma**2 + (centre[:, None] + bound) * excess
                second += (f[censored] * square_excess).sum(axis=1)
            middle = first / counts
            width = np.sqrt(np.maximum(second / counts - middle**2, MIN_WIDTH**2))
            new = np.concatenate((np.log(counts / counts.sum()), middle, np.log(width)))
        return new, likelihood

    theta = ascend(step, start.ravel(), cycles, tolerance)
    return theta.reshape(3, m), step(theta)[1]


def _distribution(theta: Floats, centre: float, spread: float) -> Mixture:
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
