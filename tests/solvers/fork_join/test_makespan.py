"""Makespan of a queue against closed forms and seeded simulations."""

import math
from itertools import pairwise

import numpy as np
import pytest
from scipy.integrate import quad

from spn.core.distributions.families import Exponential, Lognormal, Uniform
from spn.core.distributions.order_statistics import breakpoints, expected_maximum, integrate
from spn.solvers.fork_join.makespan import Arrivals, mean_queueing_delay, needs

FLAT = Uniform(low=0.0, high=1.0)


def mean_from(cdf, high):
    """Integrate the survival function up to ``high``, to about six digits."""
    total, _ = integrate(lambda t: 1 - cdf(t)[None, :], np.linspace(0.0, high, 9), 1e-6)
    return float(total[0])


def build_arrivals(kinds, work, servers=1):
    n = sum(k for _, k in kinds)
    arrivals = Arrivals(
        distributions=tuple(distribution.cdf for distribution, _ in kinds),
        counts=tuple(k for _, k in kinds),
        needs=needs(n, lambda j: -(-j // servers) * work),
    )
    return arrivals, n


def test_single_token_makespan():
    arrivals, _ = build_arrivals([(Exponential(rate=1.0), 1)], 0.5)
    assert mean_from(arrivals.through, 60.0) == pytest.approx(1.5, rel=1e-6)


@pytest.mark.parametrize("n", [2, 5, 40])
def test_uniform_times(n):
    """P(U_(k) <= a + (k - 1) w for all k) = a (a + n w)^(n - 1) (Pitman and Stanley 2002, Discrete
    Comput. Geom. 27, 603).
    """
    w = 0.7 / n
    arrivals, _ = build_arrivals([(FLAT, n)], w)
    for t in (0.75, 0.9, 1.0, 1 + w):
        assert arrivals.through(np.array([t]))[0] == pytest.approx(
            (t - n * w) * t ** (n - 1), rel=1e-9
        )


def test_simultaneous_and_widely_spaced_arrivals():
    slow, _ = build_arrivals([(FLAT, 6)], 100.0)
    # from the first on always busy
    assert mean_from(slow.through, 700.0) == pytest.approx(600 + 1 / 7, rel=1e-6)
    quick, _ = build_arrivals([(FLAT, 6)], 0.0)
    assert mean_from(quick.through, 2.0) == pytest.approx(6 / 7, rel=1e-6)  # the last one


@pytest.mark.parametrize(
    ("many", "few", "servers"),
    [(6, 0, 1), (6, 0, 2), (20, 1, 1), (20, 3, 4), pytest.param(150, 0, 1, marks=pytest.mark.slow)],
)
def test_makespan_matches_simulation(many, few, servers):
    """At 99.99 %: false alarms 1 in 2,000 at most."""
    distribution, late = Lognormal(mu=0.0, sigma=0.2), Lognormal(mu=0.4, sigma=0.1)
    work = 0.8 / many * servers
    arrivals, n = build_arrivals(
        [(distribution, many), (late, few)] if few else [(distribution, many)], work, servers
    )
    rng = np.random.default_rng(7)
    times = np.exp(
        np.concatenate(
            [rng.normal(0.0, 0.2, (40_000, many)), rng.normal(0.4, 0.1, (40_000, few))], axis=1
        )
    )
    times.sort(axis=1)
    free = np.zeros((40_000, servers))
    for k in range(n):
        k_th = np.maximum(times[:, k], free[:, k % servers]) + work  # constant times end in order
        free[:, k % servers] = k_th
    last = free.max(axis=1)
    assert mean_from(arrivals.through, 10.0) == pytest.approx(
        last.mean(), abs=3.9 * last.std() / 200
    )


@pytest.mark.parametrize("n", [1, 2, 5])
@pytest.mark.parametrize("w", [0.0, 0.01, 0.3, 4.0])
def test_mean_queueing_delay(n, w):
    arrivals, _ = build_arrivals([(FLAT, n)], w)
    largest, _ = expected_maximum([(FLAT, n)])
    late, error = mean_queueing_delay(arrivals, breakpoints([FLAT]), largest)
    assert abs(largest + w + late - _through_after(n, w)) <= error + 1e-11 * (1 + n * w)
    assert error <= 1e-8


def _through_after(n, w):
    """The mean time until n tokens that come in [0, 1] are through, each with work w: U_(k) <= t -
    (n - k + 1) w for all k has the probability n! det(b_i^(j - i + 1) / (j - i + 1)!) (Steck 1971,
    Ann. Math. Stat. 42, 1).
    """

    def by(t):
        b = [min(1.0, max(0.0, t - (n - k) * w)) for k in range(n)]
        rows = [
            [
                x ** (j - i + 1) / math.factorial(j - i + 1) if j - i + 1 >= 0 else 0.0
                for j in range(n)
            ]
            for i, x in enumerate(b)
        ]
        return math.factorial(n) * float(np.linalg.det(np.array(rows)))

    corners = sorted(
        {
            n * w,
            1 + n * w,
            *(x for k in range(n) for x in ((n - k) * w, 1 + (n - k) * w) if x > n * w),
        }
    )
    return n * w + sum(
        quad(lambda t: 1 - by(t), a, b, epsabs=1e-13)[0] for a, b in pairwise(corners)
    )


@pytest.mark.parametrize(
    ("distribution", "meeting"),
    [(Exponential(rate=1.0), 0.1 - 1 + math.exp(-0.1)), (FLAT, 0.01 - 0.001 / 3)],
)
def test_queueing_delay_of_two_tokens(distribution, meeting):
    """E(w - |A - B|)^+ later than the last one alone."""
    arrivals, _ = build_arrivals([(distribution, 2)], 0.1)
    assert mean_queueing_delay(arrivals, breakpoints([distribution]), 1.0)[0] == pytest.approx(
        meeting, rel=1e-10
    )
