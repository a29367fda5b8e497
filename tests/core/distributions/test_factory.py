"""Distributions built from Python values."""

import numpy as np
import pytest

import spn
from spn.core.distributions.mixture import Mixture


@pytest.mark.parametrize("dtype", [np.float64, np.float32, np.int64])
def test_numpy_values_are_accepted(dtype: type) -> None:
    assert spn.distribution("exp", mean=dtype(2)).mean() == 2
    assert spn.distribution("empirical", np.array([1, 3], dtype=dtype)).mean() == 2


def test_rounded_mixture_weights_do_not_exceed_probability_one() -> None:
    mixture = Mixture(parts=tuple((p, spn.distribution("det", 1)) for p in (0.33, 0.56, 0.11)))
    assert mixture.survival(0.0) == mixture.cdf(2.0) == 1
