"""Maximum-likelihood fitting of Erlang mixtures (G-FIT).

The partitions of up to :data:`STAGES` stages into up to :data:`BRANCHES` branches are screened with
a few EM steps on binned data. The best for each branch count are iterated to convergence. The
winner by the information criterion is then refined on the full sample.

References
----------
A. Thuemmler, P. Buchholz, M. Telek, A novel approach for phase-type fitting with the EM algorithm,
IEEE Trans. Dependable Secure Comput. 3 (2006) 245, doi:10.1109/TDSC.2006.27.
"""

from __future__ import annotations

import math
from itertools import product

import numpy as np

from spn.core import budget
from spn.core.arrays import Floats, Ints
from spn.core.distributions.base import Distribution
from spn.core.distributions.erlang import Erlang
from spn.core.distributions.mixture import Mixture
from spn.traces.fitting.binning import Groups, bin_durations, full_sample
from spn.traces.fitting.em import REFIT_TOLERANCE, TOLERANCE, ascend, assign_weights
from spn.traces.fitting.errors import FitError
from spn.traces.fitting.estimate import compute_cv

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
    x: Floats, criterion: str = "aicc", stages: int = STAGES, branches: int = BRANCHES
) -> Distribution:
    """Fit a mixture of at least two Erlang distributions. Requires cv^2 >= 1 / stages."""
    mean = float(x.mean())
    cv = compute_cv(x)
    if cv == 0 or 1 / cv**2 > stages:
        raise FitError(f"it would take more than {stages} stages (cv {cv:.4g})")
    fine = _normalise(bin_durations(x, FINE), mean)
    candidates = [
        (_run_em(fine, k, theta), k) for k, theta in _finalists(x, mean, stages, branches)
    ]
    (theta, _), orders = max(
        candidates, key=lambda f: f[0][1] - penalty(len(f[1]), len(x), criterion)
    )
    if math.exp(float(theta[: len(orders)].min())) * len(x) < 1:
        raise FitError("one of its branches would be empty; use an Erlang distribution")
    theta, _ = _run_em(_normalise(full_sample(x), mean), orders, theta, POLISH)
    return _distribution(orders, theta, mean)


def refit(distribution: Mixture, x: Floats) -> Distribution:
    """Fit the same orders to new data, starting from ``distribution``."""
    mean = float(x.mean())
    orders = tuple(part.k for _, part in distribution.parts if isinstance(part, Erlang))
    rates = np.array(
        [part.rate * mean for _, part in distribution.parts if isinstance(part, Erlang)]
    )
    start = np.concatenate((np.log([p for p, _ in distribution.parts]), np.log(rates)))
    return _distribution(
        orders,
        _run_em(_normalise(bin_durations(x, REFIT), mean), orders, start, 40, REFIT_TOLERANCE)[0],
        mean,
    )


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


def _finalists(
    x: Floats, mean: float, stages: int, branches: int
) -> list[tuple[tuple[int, ...], Floats]]:
    coarse = _normalise(bin_durations(x, COARSE), mean)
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
    from scipy.special import gammaln

    x = groups.values
    w = groups.weights / groups.n
    share = np.minimum((np.cumsum(w) - w / 2) * orders.shape[1], orders.shape[1] - 1e-9).astype(int)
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
        top = log_f.max(axis=1, keepdims=True)
        f = np.exp(log_f - top)
        total = f.sum(axis=1)
        score = (top[:, 0] + np.log(total)) @ w
        share_w = f * (w / total)[:, None, :]
        p = np.maximum(share_w.sum(axis=2), 1e-12)
        log_p = np.log(p)
        rates = orders * p / np.maximum(share_w @ x, 1e-12 * p)
    return log_p, rates, score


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
        f, likelihood = assign_weights(log_f, groups.weights)
        counts = f.sum(axis=1)
        work = f @ x
        # An empty branch gives non-finite logarithms, which stop the iteration.
        with np.errstate(all="ignore"):
            return np.concatenate(
                (np.log(counts / counts.sum()), np.log(k[:, 0] * counts / work))
            ), likelihood

    theta = ascend(step, theta, cycles, tolerance)
    return theta, step(theta)[1]


def _distribution(orders: tuple[int, ...], theta: Floats, mean: float) -> Distribution:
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
    return Groups(groups.values / mean, groups.weights)
