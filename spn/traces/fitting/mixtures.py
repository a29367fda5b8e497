"""Mixtures of lognormal distributions by maximum likelihood (EM), their number chosen by the
criterion.

Modes that differ in kind (a cache hit and a miss, a warm and a cold start) are what they are for. A
component may not become narrower than a thousandth of the whole spread, nor than the resolution of
the clock: without a bound the likelihood of a mixture has no maximum (Hathaway, Ann. Statist. 13
(1985) 795).
"""

from __future__ import annotations

import math

import numpy as np

from spn.core.distributions.base import Distribution, Floats
from spn.core.distributions.lognormal import Lognormal
from spn.core.distributions.mixture import Mixture
from spn.traces.fitting.binning import Groups, everything, grouped
from spn.traces.fitting.em import REFIT_TOLERANCE, TOLERANCE, ascend
from spn.traces.fitting.errors import Unfit

MOST = 3  # components
FINE = 2000
REFIT = 250  # groups of durations drawn again
POLISH = 6
NARROWEST = 1e-3  # of the deviation of all logarithms
MIN_HELD, MIN_SHARE = 5, 0.002  # durations that a component must hold, and their share


def mixed_lognormal(x: Floats, criterion: str = "aicc", most: int = MOST) -> Distribution:
    """The best mixture of two to ``most`` lognormal distributions."""
    from spn.traces.fitting.hyper_erlang import penalty

    if len(x) < 10 * 2 or np.ptp(x) == 0:
        raise Unfit("a mixture takes at least 20 durations that differ")
    centre, spread = float(np.log(x).mean()), float(np.log(x).std())
    groups = grouped(x, FINE)
    fine = Groups((np.log(groups.values) - centre) / spread, groups.weights)
    found = [_ascended(fine, start) for m in range(2, most + 1) for start in _starts(fine, m)]
    alive = [f for f in found if np.exp(f[0][0]).min() >= max(MIN_HELD / len(x), MIN_SHARE)]
    if not alive:
        raise Unfit("one of its components would hold next to nothing")
    (theta, _) = max(alive, key=lambda f: f[1] - penalty(f[0].shape[1], len(x), criterion))
    whole = everything(x)
    theta, _ = _ascended(
        Groups((np.log(whole.values) - centre) / spread, whole.weights), theta, POLISH
    )
    return _distribution(theta, centre, spread)


def refit(distribution: Mixture, x: Floats) -> Distribution:
    """As many components fitted to other durations, from the parameters of ``distribution``."""
    centre, spread = float(np.log(x).mean()), float(np.log(x).std())
    if np.ptp(x) == 0:
        raise Unfit("all durations are equal")
    parts = [
        (math.log(p), (part.mu - centre) / spread, math.log(part.sigma / spread))
        for p, part in distribution.parts
        if isinstance(part, Lognormal)
    ]
    groups = grouped(x, REFIT)
    fine = Groups((np.log(groups.values) - centre) / spread, groups.weights)
    return _distribution(_ascended(fine, np.array(parts).T, 40, REFIT_TOLERANCE)[0], centre, spread)


def _starts(groups: Groups, m: int) -> list[Floats]:
    """Equal shares of the sorted durations, and all in one mode with a wide one around it: rows of
    ln p, centre, ln deviation.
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


def _ascended(
    groups: Groups, start: Floats, cycles: int = 200, tolerance: float = TOLERANCE
) -> tuple[Floats, float]:
    y, w = groups.values, groups.weights
    m = start.shape[1]

    def step(theta: Floats) -> tuple[Floats, float]:
        log_p, centre, log_width = theta.reshape(3, m)
        log_p = log_p - np.logaddexp.reduce(log_p)
        z = (y - centre[:, None]) / np.exp(log_width)[:, None]
        log_f = (log_p - log_width)[:, None] - z * z / 2
        top = log_f.max(axis=0)
        f = np.exp(log_f - top)
        total = f.sum(axis=0)
        f *= w / total
        counts = f.sum(axis=1)
        # a component that died out gives values that are not finite, where the ascent stops
        with np.errstate(all="ignore"):
            middle = f @ y / counts
            width = np.sqrt(np.maximum(f @ (y * y) / counts - middle**2, NARROWEST**2))
            new = np.concatenate((np.log(counts / counts.sum()), middle, np.log(width)))
        return new, float((top + np.log(total)) @ w)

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
