"""Maximum-likelihood estimation from right-censored durations.

Complete observations contribute their density and censored ones their survival probability
(Kalbfleisch and Prentice, The Statistical Analysis of Failure Time Data, 2nd ed. (2002),
chapter 3). The exponential rate has a closed form. SciPy fits the other families, except the
hyperexponential, which SciPy does not have.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any

import numpy as np

from spn.core.arrays import Flags, Floats
from spn.core.distributions.base import Distribution
from spn.core.distributions.empirical import Empirical
from spn.core.distributions.erlang import Erlang
from spn.core.distributions.exponential import Exponential
from spn.core.distributions.gamma import Gamma
from spn.core.distributions.hyperexponential import HyperExponential
from spn.core.distributions.lognormal import Lognormal
from spn.core.distributions.weibull import Weibull
from spn.core.expr.nodes import exact
from spn.traces.fitting.density import evaluate_cdf, log_density, log_survival
from spn.traces.fitting.errors import FitError

CENSORED = ("exp", "erlang", "gamma", "lognormal", "weibull", "hyperexp")
STAGES = 100  # of an Erlang distribution
TAIL_POINTS = 32
MAX_WEIGHT = 3.0
FAR_LONGER = 1.25  # ratio to a timeout that its late enforcement does not explain
MIN_LONGER = 30  # complete durations that can represent any number of shorter censored ones


def censored_likelihood(distribution: Distribution, x: Floats, censored: Flags) -> float:
    """Return the log-likelihood, given a mask of the censored observations."""
    return float(
        log_density(distribution, x[~censored]).sum()
        + log_survival(distribution, x[censored]).sum()
    )


def estimate_censored(family: str, x: Floats, censored: Flags) -> Distribution:
    """Fit one of the families in :data:`CENSORED`, or raise FitError."""
    rate = float((~censored).sum()) / float(x.sum())
    if family == "exp":
        return Exponential(rate=rate)
    if family == "hyperexp":
        return _fit_hyperexponential(x, censored, rate)
    if family == "erlang":
        return _fit_erlang(x, censored)
    if family == "gamma":
        shape, scale = _fit_with_scipy("gamma", x, censored)
        return Gamma(shape=shape, scale=scale)
    if family == "weibull":
        shape, scale = _fit_with_scipy("weibull_min", x, censored)
        return Weibull(shape=shape, scale=scale)
    sigma, median = _fit_with_scipy("lognorm", x, censored)
    return Lognormal(mu=math.log(median), sigma=sigma)


def kaplan_meier(x: Floats, censored: Flags) -> tuple[Floats, Floats]:
    """Return the sorted uncensored values and the Kaplan-Meier (1958) CDF at each."""
    values, index = np.unique(x, return_inverse=True)
    ends = np.bincount(index, weights=~censored, minlength=len(values))
    total = np.bincount(index, minlength=len(values))
    at_risk = len(x) - np.cumsum(total) + total
    survival = np.cumprod(1 - ends / at_risk)
    return values[ends > 0], 1 - survival[ends > 0]


def _redistribute(x: Floats, censored: Flags) -> tuple[Floats, Floats, Floats]:
    """Return the distinct values, with the probabilities of ending and of being lost at each.

    Kaplan-Meier shares the probability of a censored duration among the longer ones (Efron 1967).
    That stops before one would count MAX_WEIGHT times, unless many complete ones are far longer:
    the few that just outlast a timeout do not represent all those that it ended.
    """
    values, index = np.unique(x, return_inverse=True)
    total = np.bincount(index)
    n_censored = np.bincount(index, weights=censored)
    n_longer = len(x) - np.cumsum(total)
    growth = np.cumprod(1 + n_censored / np.maximum(n_longer, 1 / MAX_WEIGHT))
    n_far_longer = (~censored).sum() - np.searchsorted(np.sort(x[~censored]), FAR_LONGER * values)
    is_shared = (growth < MAX_WEIGHT) | (n_far_longer >= MIN_LONGER)
    weights = np.maximum.accumulate(np.append(1.0, (growth * is_shared)[:-1])) / len(x)
    return values, (total - n_censored) * weights, n_censored * weights * ~is_shared


def unobserved_share(x: Floats, censored: Flags) -> float:
    """Return the probability of the censored durations that no longer ones represent."""
    return float(_redistribute(x, censored)[2].sum())


def complete_kaplan_meier(x: Floats, censored: Flags, model: Distribution) -> Empirical:
    """Return the Kaplan-Meier distribution, with the tail of `model` for the unobserved share."""
    values, weights, lost = _redistribute(x, censored)
    if lost.any():
        start = np.average(values, weights=lost)
        edges = np.append(np.geomspace(1, 1e-3, TAIL_POINTS), 0.0)
        tail = model.quantile(1 - float(model.survival(start)) * (edges[:-1] + edges[1:]) / 2)
        values = np.append(values, np.where(np.isfinite(tail), np.maximum(tail, start), start))
        weights = np.append(weights, lost.sum() * -np.diff(edges))
    return Empirical(values=tuple(map(exact, values.tolist())), weights=tuple(weights.tolist()))


def censored_distance(distribution: Distribution, x: Floats, censored: Flags) -> float:
    """Return the Kolmogorov-Smirnov distance from the Kaplan-Meier estimate, before large jumps."""
    values, after = kaplan_meier(x, censored)
    fitted = evaluate_cdf(distribution, values)
    before = np.append(0.0, after[:-1])
    ties = np.unique(x[~censored], return_counts=True)[1]
    is_reliable = (after - before) / ties <= MAX_WEIGHT * after[0] / ties[0]
    return float(np.maximum(abs(after - fitted), abs(before - fitted))[is_reliable].max())


def _fit_with_scipy(name: str, x: Floats, censored: Flags, **fixed: float) -> tuple[float, float]:
    """Return the shape and the scale of a family of ``scipy.stats`` that starts at 0."""
    from scipy import stats  # The import takes more than a second, so other fits avoid it.

    def minimise_positive(loss: Callable[..., float], start: Floats, args: Any, **_: Any) -> Floats:
        # On a logarithmic scale, the precision is the same for microseconds as for hours.
        return np.exp(_minimise(lambda logs: loss(np.exp(logs), *args), np.log(start)))

    data = stats.CensoredData.right_censored(x, censored)
    family = getattr(stats, name)
    shape, _, scale = family.fit(
        data, 1.0, floc=0, scale=x.mean(), optimizer=minimise_positive, **fixed
    )
    return float(shape), float(scale)


def _fit_erlang(x: Floats, censored: Flags) -> Distribution:
    """Try the integers on both sides of the best shape of a gamma distribution."""
    shape, _ = _fit_with_scipy("gamma", x, censored)
    if shape > STAGES:
        raise FitError(f"it would take {shape:.4g} stages")
    candidates = []
    for k in {max(1, math.floor(shape)), math.ceil(shape)}:
        _, scale = _fit_with_scipy("gamma", x, censored, fa=k)
        candidates.append(Erlang(k=k, rate=1 / scale))
    return max(candidates, key=lambda erlang: censored_likelihood(erlang, x, censored))


def _fit_hyperexponential(x: Floats, censored: Flags, rate: float) -> Distribution:
    """Fit two branches, starting from equally likely ones with twice and half the `rate`."""

    def build(theta: Floats) -> Distribution:
        p = 1 / (1 + math.exp(-theta[0]))
        return HyperExponential(probs=(p, 1 - p), rates=(math.exp(theta[1]), math.exp(theta[2])))

    def loss(theta: Floats) -> float:
        try:
            value = -censored_likelihood(build(theta), x, censored)
        except ValueError, OverflowError:
            return math.inf
        return value if math.isfinite(value) else math.inf

    return build(_minimise(loss, np.array([0.0, math.log(2 * rate), math.log(rate / 2)])))


def _minimise(loss: Callable[[Floats], float], start: Floats) -> Floats:
    """Minimise a negative log-likelihood, to more digits than SciPy's default of four."""
    from scipy.optimize import minimize

    with np.errstate(all="ignore"):  # densities underflow far from the optimum
        optimum = minimize(
            loss,
            start,
            method="Nelder-Mead",
            options={"xatol": 1e-9, "fatol": 1e-9, "maxiter": 4000, "maxfev": 4000},
        )
    if not math.isfinite(optimum.fun):
        raise FitError("its likelihood of these durations is 0")
    return np.asarray(optimum.x)
