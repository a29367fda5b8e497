"""Hyper-Erlang distributions, mixtures of Erlang distributions, by maximum likelihood: the EM
algorithm over the partitions of the number of stages.

A. Thuemmler, P. Buchholz, M. Telek, A novel approach for phase-type fitting with the EM algorithm,
IEEE Trans. Dependable Secure Comput. 3 (2006) 245, doi:10.1109/TDSC.2006.27 (G-FIT): the orders of
the branches are a partition of the stages, each partition has an EM of its own whose steps are
closed forms, and the best wins. Here all partitions up to :data:`STAGES` stages in at most
:data:`BRANCHES` branches go through a few steps at once, on grouped durations; the best of each
number of branches go on to convergence, and the best by the criterion is polished on all durations.
"""

from __future__ import annotations

import math
from itertools import product

import numpy as np

from spn.core.distributions.base import Distribution, Floats
from spn.core.distributions.erlang import Erlang
from spn.core.distributions.mixture import Mixture
from spn.traces.fitting.binning import Groups, everything, grouped
from spn.traces.fitting.em import REFIT_TOLERANCE, TOLERANCE, ascend
from spn.traces.fitting.errors import Unfit

STAGES = 20  # in all branches together: the phases that exact solvers get
BRANCHES = 3
# groups of the first and of the second pass, and of durations drawn again
COARSE, FINE, REFIT = 120, 2000, 250
FIRST_STEPS = 25
FINALISTS = 3  # of each number of branches
POLISH = 6  # steps on all durations, each with its extrapolation


def hyper_erlang(
    x: Floats, criterion: str = "aicc", stages: int = STAGES, branches: int = BRANCHES
) -> Distribution:
    """The best mixture of at least two Erlang distributions by aicc or bic; Unfit where the
    durations vary less than ``stages`` stages do.
    """
    mean, cv = float(x.mean()), float(x.std() / x.mean())
    if cv == 0 or 1 / cv**2 > stages:
        raise Unfit(f"it would take more than {stages} stages (cv {cv:.4g})")
    fine = _scaled(grouped(x, FINE), mean)
    found = [(_ascended(fine, k, theta), k) for k, theta in _finalists(x, mean, stages, branches)]
    (theta, _), orders = max(found, key=lambda f: f[0][1] - penalty(len(f[1]), len(x), criterion))
    if math.exp(float(theta[: len(orders)].min())) * len(x) < 1:
        raise Unfit("one of its branches would hold nothing: an Erlang distribution says as much")
    theta, _ = _ascended(_scaled(everything(x), mean), orders, theta, POLISH)
    return _distribution(orders, theta, mean)


def refit(distribution: Mixture, x: Floats) -> Distribution:
    """The same orders fitted to other durations, from the parameters of ``distribution``."""
    mean = float(x.mean())
    orders = tuple(part.k for _, part in distribution.parts if isinstance(part, Erlang))
    rates = np.array(
        [part.rate * mean for _, part in distribution.parts if isinstance(part, Erlang)]
    )
    start = np.concatenate((np.log([p for p, _ in distribution.parts]), np.log(rates)))
    return _distribution(
        orders,
        _ascended(_scaled(grouped(x, REFIT), mean), orders, start, 40, REFIT_TOLERANCE)[0],
        mean,
    )


def parameters(branches: int) -> int:
    """Orders, rates and all probabilities but one."""
    return 3 * branches - 1


def penalty(branches: int, n: int, criterion: str) -> float:
    """What the criterion takes off the log-likelihood."""
    k = parameters(branches)
    return (
        k * math.log(n) / 2
        if criterion == "bic"
        else k + (k * (k + 1) / (n - k - 1) if n > k + 1 else math.inf)
    )


def _finalists(
    x: Floats, mean: float, stages: int, branches: int
) -> list[tuple[tuple[int, ...], Floats]]:
    coarse = _scaled(grouped(x, COARSE), mean)
    chosen: list[tuple[tuple[int, ...], Floats]] = []
    for m in range(2, branches + 1):
        orders = np.array([k for k in product(range(1, stages + 1), repeat=m) if sum(k) <= stages])
        if m > 2:
            orders = orders[np.isin(orders, _rungs(stages)).all(axis=1)]
        log_p, rates, score = _together(coarse, orders)
        for i in np.argsort(-score)[:FINALISTS]:
            chosen.append((tuple(orders[i].tolist()), np.concatenate((log_p[i], np.log(rates[i])))))
    return chosen


def _rungs(stages: int) -> Floats:
    """Orders that are tried where three branches make many: each about a third above the one
    before.
    """
    return np.array([k for k in (1, 2, 3, 4, 6, 8, 11, 15, 20, 27, 36, 48, 64, 85) if k <= stages])


def _together(groups: Groups, orders: Floats) -> tuple[Floats, Floats, Floats]:
    """A few plain steps of all partitions at once (P, branches); each branch begins at its share of
    the sorted durations.
    """
    from scipy.special import gammaln

    x, w = groups.values, groups.weights / groups.n
    share = np.minimum((np.cumsum(w) - w / 2) * orders.shape[1], orders.shape[1] - 1e-9).astype(int)
    means = np.array(
        [
            np.average(x[share == j], weights=w[share == j]) if np.any(share == j) else 1.0
            for j in range(orders.shape[1])
        ]
    )
    log_p = np.full(orders.shape, -math.log(orders.shape[1]))
    rates = orders / means
    log_x, constant = np.log(x), gammaln(orders)
    score = np.full(len(orders), -np.inf)
    for _ in range(FIRST_STEPS):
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
        log_p, rates = np.log(p), orders * p / np.maximum(share_w @ x, 1e-12 * p)
    return log_p, rates, score


def _ascended(
    groups: Groups,
    orders: tuple[int, ...],
    theta: Floats,
    cycles: int = 200,
    tolerance: float = TOLERANCE,
) -> tuple[Floats, float]:
    k = np.array(orders, dtype=float)[:, None]
    log_x, m = np.log(groups.values), len(orders)
    constant = np.array([math.lgamma(order) for order in orders])[:, None]
    powers = (k - 1) * log_x - constant
    w, x = groups.weights, groups.values

    def step(theta: Floats) -> tuple[Floats, float]:
        log_p = theta[:m] - np.logaddexp.reduce(theta[:m])
        log_f = (log_p + k[:, 0] * theta[m:])[:, None] + powers - np.exp(theta[m:])[:, None] * x
        top = log_f.max(axis=0)
        f = np.exp(log_f - top)
        total = f.sum(axis=0)
        f *= w / total
        counts, work = f.sum(axis=1), f @ x
        # a branch that died out gives logarithms that are not finite, where the ascent stops
        with np.errstate(all="ignore"):
            return np.concatenate(
                (np.log(counts / counts.sum()), np.log(k[:, 0] * counts / work))
            ), float((top + np.log(total)) @ w)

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


def _scaled(groups: Groups, mean: float) -> Groups:
    return Groups(groups.values / mean, groups.weights)
