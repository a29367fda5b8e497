"""Calibration of p-values, and phase-type fits against independent optimisers."""

import math

import numpy as np
import pytest
import scipy.stats

from spn.core.arrays import Floats
from spn.core.distributions.base import Distribution
from spn.core.distributions.families import (
    Erlang,
    Gamma,
    HyperExponential,
    HypoExponential,
    Lognormal,
    Mixture,
    Shifted,
    Weibull,
)
from spn.traces.fitting import fit
from spn.traces.fitting.density import log_density
from spn.traces.fitting.goodness_of_fit import draws

SETS, DRAWN = 50, 39  # recordings of a distribution, and samples drawn from each fit
CASES: list[tuple[str, Distribution, int]] = [
    ("gamma", Gamma(shape=2.5, scale=0.1), 80),
    ("weibull", Weibull(shape=0.8, scale=1), 80),
    ("lognormal", Lognormal(mu=0, sigma=0.3), 80),
    ("hyperexp", HyperExponential(probs=(0.8, 0.2), rates=(2, 0.2)), 200),
    ("shifted_gamma", Shifted(distribution=Gamma(shape=2, scale=0.05), by=0.3), 200),
    (
        "mix_lognormal",
        Mixture(parts=((0.6, Lognormal(mu=0, sigma=0.1)), (0.4, Lognormal(mu=1.5, sigma=0.2)))),
        200,
    ),
    (
        "hyper_erlang",
        Mixture(parts=((0.4, Erlang(k=8, rate=16)), (0.6, Erlang(k=6, rate=1.5)))),
        200,
    ),
]


@pytest.mark.parametrize(("family", "distribution", "n"), CASES, ids=[c[0] for c in CASES])
def test_p_values_under_the_distribution_itself(
    family: str, distribution: Distribution, n: int
) -> None:
    """P-values are neither too small nor, except for hyper-Erlang fits, too large.

    If they are uniform, each binomial bound has a false-alarm probability below 4e-4.
    """
    rng = np.random.default_rng(21)
    actual = [fit(draws(distribution, n, rng), family, samples=DRAWN, seed=k) for k in range(SETS)]
    for values in ([f.p_value for f in actual], [f.ad_p_value for f in actual]):
        p = np.array([math.nan if v is None else v for v in values])
        p = p[np.isfinite(p)]
        assert len(p) > 0.9 * SETS
        assert (p <= 0.1).sum() <= scipy.stats.binom.isf(4e-4, SETS, 0.1)
        if family != "hyper_erlang":
            assert (p <= 0.5).sum() >= scipy.stats.binom.ppf(1e-5, SETS, 0.5)


def test_p_values_see_another_distribution() -> None:
    """Lognormal durations fitted as gamma: of samples of 1,000 with cv 0.5 nearly all p-values are
    small.
    """
    rng = np.random.default_rng(22)
    actual = [
        fit(draws(Lognormal(mu=0, sigma=0.5), 1000, rng), "gamma", samples=60, seed=k).ad_p_value
        for k in range(20)
    ]
    assert sum(p is not None and p < 0.05 for p in actual) >= 18


def _plain_em(x: Floats, orders: tuple[int, ...], steps: int) -> float:
    """Expectation-maximisation for given orders on every duration, written from the paper's
    equations with scipy's densities.
    """
    share = np.array_split(np.sort(x), len(orders))
    p, rates = (
        np.full(len(orders), 1 / len(orders)),
        np.array([k / part.mean() for k, part in zip(orders, share, strict=True)]),
    )
    for _ in range(steps):
        f = np.array(
            [
                w * scipy.stats.gamma.pdf(x, k, scale=1 / r)
                for w, k, r in zip(p, orders, rates, strict=True)
            ]
        )
        q = f / f.sum(axis=0)
        p, rates = q.mean(axis=1), np.array(orders) * q.sum(axis=1) / (q @ x)
    f = np.array(
        [
            w * scipy.stats.gamma.pdf(x, k, scale=1 / r)
            for w, k, r in zip(p, orders, rates, strict=True)
        ]
    )
    return float(np.log(f.sum(axis=0)).sum())


# the benchmark distributions of Bobbio and Telek (Stochastic Models 10 (1994) 661), on which G-FIT
# was measured
TRUE: list[Distribution] = [
    Weibull(shape=1.5, scale=1),
    Weibull(shape=0.5, scale=1),
    Lognormal(mu=-0.32, sigma=0.8),
    Shifted(distribution=HypoExponential(rates=(2, 4)), by=0.25),
]


@pytest.mark.parametrize("distribution", TRUE, ids=lambda v: v.describe())
def test_no_partition_of_few_stages_is_better(distribution: Distribution) -> None:
    """All partitions of up to ten stages into two branches by a plain EM: the distribution chosen
    is as likely as the best of them.
    """
    x = draws(distribution, 1000, np.random.default_rng(23))
    orders = [(a, b) for a in range(1, 6) for b in range(a, 11 - a)]
    best = max(_plain_em(x, o, 150) for o in orders)
    fitted = fit(x, "hyper_erlang", samples=0).distribution
    assert float(log_density(fitted, x).sum()) > best - 0.5
    # equation 11 of the paper: each step keeps the mean
    assert fitted.mean() == pytest.approx(x.mean(), rel=1e-3)
