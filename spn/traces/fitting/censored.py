"""Distributions from durations of which some were cut short (censored to the right): all that is
known of those is that they are longer.

The likelihood is the product of densities of the complete durations and of survival probabilities
of the others (Kalbfleisch and Prentice, The Statistical Analysis of Failure Time Data, 2nd ed.
(2002), chapter 3). The exponential distribution has a closed form, complete durations over the
total time; the others are by simplex search on the logarithms of their parameters.
"""

from __future__ import annotations

import math
from collections.abc import Callable

import numpy as np

from spn.core.distributions.base import Distribution, Floats
from spn.core.distributions.erlang import Erlang
from spn.core.distributions.exponential import Exponential
from spn.core.distributions.gamma import Gamma
from spn.core.distributions.hyperexponential import HyperExponential
from spn.core.distributions.lognormal import Lognormal
from spn.core.distributions.weibull import Weibull
from spn.traces.fitting.arrays import Flags
from spn.traces.fitting.density import evaluate_cdf, log_density, log_survival
from spn.traces.fitting.errors import Unfit

Build = Callable[[Floats], Distribution]
STAGES = 100  # of an Erlang distribution


def censored_likelihood(distribution: Distribution, x: Floats, cut: Flags) -> float:
    """The log-likelihood; ``cut`` (booleans) says which durations were cut short."""
    return float(
        log_density(distribution, x[~cut]).sum() + log_survival(distribution, x[cut]).sum()
    )


def estimate_censored(family: str, x: Floats, cut: Flags) -> Distribution:
    """The distribution of ``family``, one of :data:`CENSORED`; Unfit where it cannot be fitted."""
    rate = float((~cut).sum()) / float(x.sum())
    if family == "exp":
        return Exponential(rate=rate)
    if family == "erlang":
        shape = math.exp(_searched(_gamma, x, cut, np.array([0.0, -math.log(rate)]))[0])
        orders = {max(1, math.floor(shape)), math.ceil(shape)}
        if max(orders) > STAGES:
            raise Unfit(f"it would take {shape:.4g} stages")
        distributions = [
            _erlang(k)(_searched(_erlang(k), x, cut, np.array([-math.log(rate)]))) for k in orders
        ]
        return max(
            distributions, key=lambda distribution: censored_likelihood(distribution, x, cut)
        )
    build, start = {
        "gamma": (_gamma, [0.0, -math.log(rate)]),
        "weibull": (_weibull, [0.0, -math.log(rate)]),
        "lognormal": (_lognormal, [-math.log(rate), 0.0]),
        "hyperexp": (_two_exponentials, [0.0, math.log(2 * rate), math.log(rate / 2)]),
    }[family]
    return build(_searched(build, x, cut, np.array(start)))


def kaplan_meier(x: Floats, cut: Flags) -> tuple[Floats, Floats]:
    """Complete durations in order, and the product-limit estimate of P(X <= x) at each (Kaplan and
    Meier 1958).
    """
    values, index = np.unique(x, return_inverse=True)
    ends = np.bincount(index, weights=~cut, minlength=len(values))
    total = np.bincount(index, minlength=len(values))
    at_risk = len(x) - np.cumsum(total) + total
    left = np.cumprod(1 - ends / at_risk)
    return values[ends > 0], 1 - left[ends > 0]


def censored_distance(distribution: Distribution, x: Floats, cut: Flags) -> float:
    """The largest difference between the product-limit estimate and the distribution at the
    complete durations, on either side of the jumps.
    """
    values, after = kaplan_meier(x, cut)
    fitted = evaluate_cdf(distribution, values)
    before = np.append(0.0, after[:-1])
    return float(max(np.abs(after - fitted).max(), np.abs(before - fitted).max()))


def _searched(build: Build, x: Floats, cut: Flags, start: Floats) -> Floats:
    from scipy.optimize import minimize

    def loss(theta: Floats) -> float:
        try:
            value = -censored_likelihood(build(theta), x, cut)
        except (ValueError, OverflowError):
            return math.inf
        return value if math.isfinite(value) else math.inf

    with np.errstate(all="ignore"):  # parameters far off give densities of 0
        found = minimize(
            loss,
            start,
            method="Nelder-Mead",
            options={"xatol": 1e-9, "fatol": 1e-9, "maxiter": 4000, "maxfev": 4000},
        )
    if not math.isfinite(found.fun):
        raise Unfit("its likelihood of these durations is 0")
    return np.asarray(found.x)


def _gamma(theta: Floats) -> Distribution:
    shape, mean = np.exp(theta)
    return Gamma(shape=float(shape), scale=float(mean / shape))


def _erlang(k: int) -> Build:
    return lambda theta: Erlang(k=k, rate=k * math.exp(-theta[0]))


def _weibull(theta: Floats) -> Distribution:
    shape, scale = np.exp(theta)
    return Weibull(shape=float(shape), scale=float(scale))


def _lognormal(theta: Floats) -> Distribution:
    return Lognormal(mu=float(theta[0]), sigma=math.exp(theta[1]))


def _two_exponentials(theta: Floats) -> Distribution:
    p = 1 / (1 + math.exp(-theta[0]))
    return HyperExponential(probs=(p, 1 - p), rates=(math.exp(theta[1]), math.exp(theta[2])))


CENSORED = ("exp", "erlang", "gamma", "lognormal", "weibull", "hyperexp")
