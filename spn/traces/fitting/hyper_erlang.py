"""Maximum-likelihood fitting of Erlang mixtures (G-FIT).

The partitions of up to :data:`STAGES` stages into up to :data:`BRANCHES` branches are screened with
a few EM steps on binned data. The best for each branch count are iterated to convergence. The
winner by the information criterion is then refined on the full sample. A right-censored duration
enters with the mean of each branch beyond it.

References
----------
A. Thuemmler, P. Buchholz, M. Telek, A novel approach for phase-type fitting with the EM algorithm,
IEEE Trans. Dependable Secure Comput. 3 (2006) 245, doi:10.1109/TDSC.2006.27.
"""

import math
from dataclasses import replace
from itertools import product

import numpy as np
lazy from scipy.special import gammaincc, gammaln

from spn.core import budget
from spn.core.arrays import Flags, Floats, Ints
from spn.core.distributions.base import Distribution
from spn.core.distributions.erlang import Erlang
from spn.core.distributions.mixture import Mixture
from spn.traces.fitting.binning import Groups, bin_durations, full_sample, slice_sample
from spn.traces.fitting.em import TOLERANCE, ascend, assign_weights, refit_limits
from spn.traces.fitting.errors import FitError
from spn.traces.fitting.estimate import compute_cv
from spn.traces.fitting.identifiability import find_determined

STAGES = 20  # total over all branches
BRANCHES = 3
# Bin counts for screening, convergence and bootstrap refits.
COARSE = 120
FINE = 2000
REFIT = 250
FIRST_STEPS = 25
FINALISTS = 3  # of each number of branches
POLISH = 6  # accelerated EM cycles on the full sample


def hyper_erlang(
    x: Floats,
    criterion: str = "aicc",
    stages: int = STAGES,
    branches: int = BRANCHES,
    *,
    cut: Flags | None = None,
) -> Distribution:
    """Fit a mixture of at least two Erlang distributions. Requires cv^2 >= 1 / stages.

    ``cut`` marks the right-censored durations.
    """
    mean = float(x.mean())
    cv = compute_cv(x)
    if cv == 0 or 1 / cv**2 > stages:
        raise FitError(f"it would take more than {stages} stages (cv {cv:.4g})")
    fine = _normalise(bin_durations(x, FINE, cut), mean)
    coarse = _normalise(bin_durations(x, COARSE, cut), mean)
    candidates = [
        (k, *_run_em(fine, k, theta)) for k, theta in _finalists(coarse, stages, branches)
    ]
    n = len(x) if cut is None else int((~cut).sum())
    candidates.sort(key=lambda f: penalty(len(f[0]), n, criterion) - f[2])
    best = find_determined((_distribution(k, theta, mean) for k, theta, _ in candidates), x, cut)
    orders, theta, _ = candidates[best]
    if math.exp(float(theta[: len(orders)].min())) * len(x) < 1:
        raise FitError("one of its branches would be empty; use an Erlang distribution")
    theta, _ = _run_em(_normalise(full_sample(x, cut), mean), orders, theta, POLISH)
    return _distribution(orders, theta, mean)


def refit(distribution: Mixture, x: Floats, cut: Flags | None = None) -> Distribution:
    """Fit the same orders to new data, starting from ``distribution``."""
    mean = float(x.mean())
    orders = tuple(part.k for _, part in distribution.parts if isinstance(part, Erlang))
    rates = np.array(
        [part.rate * mean for _, part in distribution.parts if isinstance(part, Erlang)]
    )
    start = np.concatenate((np.log([p for p, _ in distribution.parts]), np.log(rates)))
    groups = _normalise(bin_durations(x, REFIT, cut), mean)
    return _distribution(orders, _run_em(groups, orders, start, *refit_limits(groups))[0], mean)


def parameters(branches: int) -> int:
    """Count the free parameters: orders, rates and all but one probability."""
    return 3 * branches - 1


def penalty(branches: int, n: int, criterion: str) -> float:
    """Return the criterion's penalty on the log-likelihood scale."""
    k = parameters(branches)
    if criterion == "bic":
        return k * math.log(n) / 2
    if n <= k + 1:
        return math.inf
    return k + k * (k + 1) / (n - k - 1)


def _finalists(coarse: Groups, stages: int, branches: int) -> list[tuple[tuple[int, ...], Floats]]:
    chosen: list[tuple[tuple[int, ...], Floats]] = []
    for m in range(2, branches + 1):
        orders = np.array([k for k in product(range(1, stages + 1), repeat=m) if sum(k) <= stages])
        if m > 2:
            orders = orders[np.isin(orders, _candidate_orders(stages)).all(axis=1)]
        log_p, rates, score = _screen_partitions(coarse, orders)
        for i in np.argsort(-score)[:FINALISTS]:
            chosen.append((tuple(orders[i].tolist()), np.concatenate((log_p[i], np.log(rates[i])))))
    return chosen


def _candidate_orders(stages: int) -> Ints:
    """Return roughly geometric orders, which limit the search with three or more branches."""
    return np.array([k for k in (1, 2, 3, 4, 6, 8, 11, 15, 20, 27, 36, 48, 64, 85) if k <= stages])


def _screen_partitions(groups: Groups, orders: Floats) -> tuple[Floats, Floats, Floats]:
    """Run a few EM steps for every row of ``orders``, of shape (partitions, branches).

    Each branch is initialised from an equal share of the sorted sample.
    """
    x = groups.values
    w = groups.weights / groups.n
    share = slice_sample(groups, orders.shape[1])
    means = np.array(
        [
            np.average(x[share == j], weights=w[share == j]) if np.any(share == j) else 1.0
            for j in range(orders.shape[1])
        ]
    )
    log_p = np.full(orders.shape, -math.log(orders.shape[1]))
    rates = orders / means
    log_x = np.log(x)
    constant = gammaln(orders)
    score = np.full(len(orders), -np.inf)
    for _ in range(FIRST_STEPS):
        budget.check()
        log_f = (
            (log_p + orders * np.log(rates) - constant)[..., None]
            + (orders - 1)[..., None] * log_x
            - rates[..., None] * x
        )
        excess = _censor(log_f, groups, log_p, orders, rates)
        top = log_f.max(axis=1, keepdims=True)
        f = np.exp(log_f - top)
        total = f.sum(axis=1)
        score = (top[:, 0] + np.log(total)) @ w
        share_w = f * (w / total)[:, None, :]
        p = np.maximum(share_w.sum(axis=2), 1e-12)
        log_p = np.log(p)
        work = share_w @ x + (share_w[..., groups.n_complete :] * excess).sum(axis=2)
        rates = orders * p / np.maximum(work, 1e-12 * p)
    return log_p, rates, score


def _censor(log_f: Floats, groups: Groups, log_p: Floats, orders: Floats, rates: Floats) -> Floats:
    """Replace the density by the survival function in the censored columns of ``log_f``.

    ``log_f`` (..., branches, bins) holds the logarithms of probability times density, and the
    parameters have the shape (..., branches). Returns the mean residual lives in those columns.
    """
    censored = log_f[..., groups.n_complete :]
    if not groups.n_censored:
        return censored
    bound = groups.values[groups.n_complete :]
    k = orders[..., None]
    rate = rates[..., None]
    with np.errstate(divide="ignore"):
        log_survival = log_p[..., None] + np.log(gammaincc(k, rate * bound))
    # The hazard rises towards the rate, which gives the survival function where it underflows.
    log_survival = np.maximum(log_survival, censored - np.log(rate))
    hazard = np.exp(censored - log_survival)
    censored[...] = log_survival
    return np.asarray((k + bound * hazard) / rate - bound)


def _run_em(
    groups: Groups,
    orders: tuple[int, ...],
    theta: Floats,
    cycles: int = 200,
    tolerance: float = TOLERANCE,
) -> tuple[Floats, float]:
    k = np.array(orders, dtype=float)[:, None]
    log_x = np.log(groups.values)
    m = len(orders)
    constant = np.array([math.lgamma(order) for order in orders])[:, None]
    powers = (k - 1) * log_x - constant
    x = groups.values

    def step(theta: Floats) -> tuple[Floats, float]:
        log_p = theta[:m] - np.logaddexp.reduce(theta[:m])
        log_f = (log_p + k[:, 0] * theta[m:])[:, None] + powers - np.exp(theta[m:])[:, None] * x
        excess = _censor(log_f, groups, log_p, k[:, 0], np.exp(theta[m:]))
        f, likelihood = assign_weights(log_f, groups.weights)
        counts = f.sum(axis=1)
        work = f @ x + (f[:, groups.n_complete :] * excess).sum(axis=1)
        # An empty branch gives non-finite logarithms, which stop the iteration.
        with np.errstate(all="ignore"):
            return np.concatenate(
                (np.log(counts / counts.sum()), np.log(k[:, 0] * counts / work))
            ), likelihood

    theta = ascend(step, theta, cycles, tolerance)
    return theta, step(theta)[1]


def _distribution(orders: tuple[int, ...], theta: Floats, mean: float) -> Mixture:
    m = len(orders)
    probs = np.exp(theta[:m] - np.logaddexp.reduce(theta[:m]))
    branches = sorted(
        zip(orders, np.exp(theta[m:]).tolist(), probs.tolist(), strict=True),
        key=lambda b: b[0] / b[1],
    )
    return Mixture(
        parts=tuple((p, Erlang(k=k, rate=rate / mean)) for k, rate, p in branches if p > 0)
    )


def _normalise(groups: Groups, mean: float) -> Groups:
    return replace(groups, values=groups.values / mean)
