"""The expected maximum of draws from a sample, by order statistics."""

import numpy as np
from numpy.typing import ArrayLike


def resampled_maximum(sample: ArrayLike, draws: int) -> float:
    """Return the expected maximum of draws with replacement.

    The maximum is among the k smallest of n values with the probability (k / n)^draws.
    """
    values = np.sort(sample)
    return float(values @ np.diff(np.linspace(0, 1, len(values) + 1) ** draws))
