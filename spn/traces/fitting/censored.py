"""Maximum-likelihood estimation from right-censored durations.

Complete observations contribute their density and censored ones their survival probability
(Kalbfleisch and Prentice, The Statistical Analysis of Failure Time Data, 2nd ed. (2002),
chapter 3). The exponential rate has a closed form, and the mixtures use their EM algorithms. The
other likelihoods are maximised numerically, on binned durations.
"""

import math
from collections.abc import Callable
from functools import partial

import numpy as np
lazy from scipy.optimize import minimize

from spn.core.arrays import Flags, Floats
from spn.core.distributions.base import Distribution
from spn.core.distributions.erlang import Erlang
from spn.core.distributions.exponential import Exponential
from spn.core.distributions.gamma import Gamma
from spn.core.distributions.hyperexponential import HyperExponential
from spn.core.distributions.lognormal import Lognormal
from spn.core.distributions.mixture import Mixture
from spn.core.distributions.weibull import Weibull
from spn.traces.fitting import hyper_erlang, mixtures
from spn.traces.fitting.binning import Groups, bin_durations
from spn.traces.fitting.density import evaluate_cdf, log_density, log_survival
from spn.traces.fitting.errors import FitError

MIXTURES = ("hyper_erlang", "mix_lognormal")
SEARCHED = ("exp", "erlang", "gamma", "lognormal", "weibull", "hyperexp")
CENSORED = (*SEARCHED, *MIXTURES)
BINS = 4000
STAGES = 100  # of an Erlang distribution
TAIL_POINTS = 32  # at least
MAX_WEIGHT = 3.0
FAR_LONGER = 1.25  # ratio to a timeout that its late enforcement does not explain
MIN_LONGER = 30  # complete durations that can represent any number of shorter censored ones


def censored_likelihood(distribution: Distribution, x: Floats, censored: Flags) -> float:
    """Return the log-likelihood, given a mask of the censored observations."""
    return float(
        log_density(distribution, x[~censored]).sum()
        + log_survival(distribution, x[censored]).sum()
    )


def estimate_censored(
    family: str, x: Floats, censored: Flags, criterion: str = "aicc"
) -> Distribution:
    """Fit one of the families in :data:`CENSORED`, or raise FitError."""
    if family == "hyper_erlang":
        return hyper_erlang.hyper_erlang(x, criterion, cut=censored)
    if family == "mix_lognormal":
        return mixtures.mixed_lognormal(x, criterion, cut=censored)
    rate = float((~censored).sum()) / float(x.sum())
    if family == "exp":
        return Exponential(rate=rate)
    groups = bin_durations(x, BINS, censored)
    likelihood = partial(_binned_likelihood, groups=groups)
    return estimate_by_search(family, rate, partial(_maximise, groups), likelihood)


def estimate_by_search(
    family: str,
    rate: float,
    maximise: Callable[..., Distribution],
    likelihood: Callable[[Distribution], float],
    cv: float = 1.0,
) -> Distribution:
    """Fit one of :data:`SEARCHED`, starting from a mean of 1 / `rate` and about this `cv`.

    ``maximise(build, *start)`` finds the best positive arguments of a function that builds it.
    """
    if family == "exp":
        return maximise(lambda rate: Exponential(rate=rate), rate)
    if family == "hyperexp":
        return maximise(_build_hyperexponential, 1, 2 * rate, rate / 2)
    if family == "weibull":
        return maximise(lambda k, scale: Weibull(shape=k, scale=scale), 1 / cv, 1 / rate)
    if family == "lognormal":
        return maximise(lambda sigma, x: Lognormal(mu=math.log(x), sigma=sigma), cv, 1 / rate)
    gamma = maximise(lambda k, mean: Gamma(shape=k, scale=mean / k), cv**-2, 1 / rate)
    assert isinstance(gamma, Gamma)
    if family == "gamma":
        return gamma
    if gamma.shape > STAGES:
        raise FitError(f"it would take {gamma.shape:.4g} stages")

    def fit_rate(k: int) -> Distribution:
        return maximise(lambda rate: Erlang(k=k, rate=rate), k / gamma.mean())

    # The best order is an integer next to the best shape.
    orders = {max(1, math.floor(gamma.shape)), math.ceil(gamma.shape)}
    return max(map(fit_rate, orders), key=likelihood)


def reestimate_censored(
    family: str, start: Distribution, x: Floats, censored: Flags
) -> Distribution:
    """Fit a family to other durations. A mixture keeps the structure of `start`."""
    if family not in MIXTURES:
        return estimate_censored(family, x, censored)
    assert isinstance(start, Mixture)
    refit = hyper_erlang.refit if family == "hyper_erlang" else mixtures.refit
    return refit(start, x, censored)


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


def censor_late(x: Floats, censored: Flags) -> tuple[Floats, Flags]:
    """Censor the durations that ended just after a timeout, at that timeout.

    Otherwise the likelihood is highest if all that timed out were about to end like them.
    """
    values, _, lost = _redistribute(x, censored)
    timeout = values[np.argmax(lost > 0)]
    is_near = (x >= timeout) & (x <= FAR_LONGER * timeout)
    is_late = is_near & ~censored & (x > timeout)
    # Unlike censoring at scattered times, a timeout ends nearly all the durations that reach it.
    is_timeout = (
        lost.any() and (is_near & censored).sum() > MAX_WEIGHT * (~censored & (x > timeout)).sum()
    )
    if not is_timeout or (censored | is_late).all():
        return x, censored
    return np.where(is_late, timeout, x), censored | is_late


def complete_kaplan_meier(x: Floats, censored: Flags, model: Distribution) -> Groups:
    """Return the Kaplan-Meier distribution, with the tail of `model` for the unobserved share."""
    values, weights, lost = _redistribute(x, censored)
    if lost.any():
        start = np.average(values, weights=lost)
        # The steps of the tail must stay below the sampling error, or they count as a misfit.
        n_points = max(TAIL_POINTS, math.isqrt(len(x)))
        edges = np.append(np.geomspace(1, min(1e-3, 1 / len(x)), n_points), 0.0)
        tail = model.quantile(1 - float(model.survival(start)) * (edges[:-1] + edges[1:]) / 2)
        values = np.append(values, np.where(np.isfinite(tail), np.maximum(tail, start), start))
        weights = np.append(weights, lost.sum() * -np.diff(edges))
    return Groups(values[weights > 0], weights[weights > 0])


def censored_distance(distribution: Distribution, x: Floats, censored: Flags) -> float:
    """Return the Kolmogorov-Smirnov distance from the Kaplan-Meier estimate, before large jumps."""
    values, after = kaplan_meier(x, censored)
    fitted = evaluate_cdf(distribution, values)
    before = np.append(0.0, after[:-1])
    ties = np.unique(x[~censored], return_counts=True)[1]
    is_reliable = (after - before) / ties <= MAX_WEIGHT * after[0] / ties[0]
    return float(np.maximum(abs(after - fitted), abs(before - fitted))[is_reliable].max())


def _build_hyperexponential(odds: float, first: float, second: float) -> Distribution:
    p = odds / (1 + odds)
    return HyperExponential(probs=(p, 1 - p), rates=(first, second))


def _binned_likelihood(distribution: Distribution, groups: Groups) -> float:
    """Return the mean log-likelihood of a duration."""
    n = groups.n_complete
    complete = log_density(distribution, groups.values[:n]) @ groups.weights[:n]
    censored = log_survival(distribution, groups.values[n:]) @ groups.weights[n:]
    return float(complete + censored) / groups.n


def _maximise(groups: Groups, build: Callable[..., Distribution], *start: float) -> Distribution:
    """Maximise the likelihood over the positive arguments of `build`."""

    # Logarithms of ratios make the search the same for microseconds as for hours.
    def build_at(logs: Floats) -> Distribution:
        return build(*(start * np.exp(logs)).tolist())

    def loss(logs: Floats) -> float:
        try:
            value = -_binned_likelihood(build_at(logs), groups)
        except ValueError, OverflowError:
            return math.inf
        return value if math.isfinite(value) else math.inf

    simplex = np.eye(len(start) + 1, len(start), -1) / 2
    with np.errstate(all="ignore"):  # densities underflow far from the optimum
        optimum = minimize(
            loss,
            simplex[0],
            method="Nelder-Mead",
            options={"initial_simplex": simplex, "xatol": 1e-7, "fatol": 1e-12, "maxfev": 2000},
        )
    if not math.isfinite(optimum.fun):
        raise FitError("its likelihood of these durations is 0")
    return build_at(optimum.x)
