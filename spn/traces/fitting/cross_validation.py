"""The cross-validated log-likelihood: how well a family predicts durations that it was not fitted
to.
"""

from __future__ import annotations

from collections.abc import Callable

import numpy as np

from spn.core.distributions.base import Distribution, Floats
from spn.traces.fitting.density import log_density

FOLDS = 5
MOST = 5000  # durations taken for it, drawn at random from more


def cross_validated(
    estimate: Callable[[Floats], Distribution],
    x: Floats,
    rng: np.random.Generator,
    folds: int = FOLDS,
) -> float:
    """Mean log-density per duration, each under the distribution fitted to the other folds.

    -inf where a duration lies outside the support of such a distribution; nan where a fold cannot
    be fitted. Of more than :data:`MOST` durations so many, drawn without replacement. Source:
    Stone, J. Roy. Statist. Soc. B 36 (1974) 111; Smyth, Statistics and Computing 10 (2000) 63.
    """
    order = rng.permutation(len(x))[:MOST]
    total, folds = 0.0, min(folds, len(order))
    for i in range(folds):
        held, rest = x[order[i::folds]], x[np.delete(order, np.s_[i::folds])]
        try:
            total += float(log_density(estimate(rest), held).sum())
        except ValueError:
            return float("nan")
    return total / len(order)
