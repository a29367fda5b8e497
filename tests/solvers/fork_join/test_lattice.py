"""Expected maxima of sums against closed forms and quadrature."""

import math
from fractions import Fraction

import pytest

from spn.core.distributions.erlang import Erlang
from spn.core.distributions.families import (
    Deterministic,
    Empirical,
    Exponential,
    Gamma,
    Lognormal,
    Pareto,
    Triangular,
    Uniform,
    Weibull,
)
from spn.core.distributions.order_statistics import expected_maximum
from spn.solvers.fork_join.lattice import Largest, Sum, mean_of_largest_time

ONE = Exponential(rate=1.0)
FLAT = Uniform(low=0.0, high=1.0)
HALF = Gamma(shape=0.5, scale=1.0)


def harmonic(n: int) -> float:
    return math.fsum(1 / k for k in range(1, n + 1))


@pytest.mark.parametrize(
    ("time", "distribution", "n", "within"),
    [
        (Sum(parts=(ONE, ONE)), Erlang(k=2, rate=1.0), 1, 1e-10),
        (Sum(parts=(ONE, ONE, ONE)), Erlang(k=3, rate=1.0), 7, 1e-10),
        (Sum(parts=(ONE, ONE)), Erlang(k=2, rate=1.0), 4096, 1e-8),
        (Sum(parts=(FLAT, FLAT)), Triangular(low=0.0, mode=1.0, high=2.0), 8, 1e-12),
        (Sum(parts=(HALF, Gamma(shape=2.0, scale=1.0))), Gamma(shape=2.5, scale=1.0), 9, 1e-6),
        (Sum(parts=(HALF, HALF)), ONE, 20, 1e-5),
        (Sum(parts=(Lognormal(mu=0.0, sigma=1.2),)), Lognormal(mu=0.0, sigma=1.2), 30, 1e-5),
        (Sum(parts=(Weibull(shape=0.7, scale=1.0),)), Weibull(shape=0.7, scale=1.0), 30, 1e-5),
        (Sum(parts=(Pareto(alpha=2.5, scale=1.0),)), Pareto(alpha=2.5, scale=1.0), 9, 0.1),
    ],
)
def test_sums_that_are_known(time, distribution, n, within):
    value, error = mean_of_largest_time([(time, n)])
    expected, _ = expected_maximum([(distribution, n)])
    assert abs(value - expected) <= error
    assert error <= within * expected


def test_joins_inside_of_joins():
    """The largest of E + max(E, E, E) and another E: by the joint distribution, P(E + M <= t) = 1 -
    4 e^-t ... integrated in closed form below.
    """
    inner = Sum(parts=(Largest(parts=((ONE, 3),)), ONE))
    value, error = mean_of_largest_time([(inner, 1), (ONE, 1)])
    # E[max(X, Y)] = E[X] + E[Y] - E[min(X, Y)], and P(Y > t) = e^-t makes E[min] = 1 - E[e^-X];
    # E[e^-M] = 3 B(2, 3), E[e^-E] = 1/2
    expected = harmonic(3) + 1 + 1 - (1 - (3 * math.gamma(2) * math.gamma(3) / math.gamma(5)) / 2)
    assert abs(value - expected) <= error <= 1e-9


def test_constants_and_discrete_distributions_are_exact():
    dice = Empirical(values=(Fraction(1, 10), Fraction(3, 10)), weights=(1.0, 1.0))
    two = Sum(parts=(dice, dice), shift=Fraction(1, 5))
    value, _ = mean_of_largest_time([(two, 2), (Deterministic(value=Fraction(1, 2)), 1)])
    # 0.4, 0.6 or 0.8, at a quarter, a half and a quarter; the largest of two and a half
    expected = (1 / 16) * 0.5 + (9 / 16 - 1 / 16) * 0.6 + (7 / 16) * 0.8
    assert value == pytest.approx(expected, rel=1e-12)


def test_a_constant_off_the_grid():
    value, error = mean_of_largest_time(
        [
            (Sum(parts=(ONE, ONE), shift=Fraction(1, 7)), 3),
            (Deterministic(value=Fraction(12345, 10007)), 1),
        ]
    )
    expected, _ = expected_maximum(
        [
            (Erlang(k=2, rate=1.0), 3),
            (Deterministic(value=Fraction(12345, 10007) - Fraction(1, 7)), 1),
        ]
    )
    assert abs(value - expected - 1 / 7) <= error <= 1e-6


def test_an_infinite_mean():
    assert mean_of_largest_time([(Sum(parts=(ONE, Pareto(alpha=1.0, scale=1.0))), 2)]) == (
        math.inf,
        0.0,
    )
