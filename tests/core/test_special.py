"""The distributions of confidence intervals, against SciPy."""

import math

import numpy as np
import pytest
from scipy import special

from spn.core.special import binomial_cdf, f_tail, student


@pytest.mark.parametrize("freedom", [0.5, 1, 1.3, 2, 3, 7.5, 31, 200, 1999, 2000, 1e6, math.inf])
def test_student(freedom):
    for confidence in (0.01, 0.5, 0.9, 0.95, 0.9999, 1 - 1e-9):
        expected = -special.stdtrit(freedom, (1 - confidence) / 2)
        assert student(confidence, freedom) == pytest.approx(expected, rel=1e-9)


def test_student_without_data():
    assert math.isnan(student(0.95, 0)) and math.isnan(student(0.95, math.nan))


@pytest.mark.parametrize("degrees", [(1, 2), (3, 124), (7, 8000), (63, 64), (500, 100_000)])
def test_f_tail(degrees):
    for ratio in (0, 1e-9, 0.3, 1, 1.2, 4, 50, math.inf):
        expected = special.fdtrc(*degrees, ratio)
        assert f_tail(ratio, *degrees) == pytest.approx(expected, rel=1e-8, abs=1e-300)


@pytest.mark.parametrize("n", [0, 1, 10, 3000])
@pytest.mark.parametrize("p", [0, 1e-4, 0.5, 0.99, 1])
def test_binomial(n, p):
    expected = special.bdtr(np.arange(n + 1), n, p)
    assert binomial_cdf(n, p) == pytest.approx(expected, rel=1e-9, abs=1e-200)
