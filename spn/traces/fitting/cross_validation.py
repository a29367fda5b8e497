"""Cross-validated log-likelihood of a distribution family."""

import numpy as np

from spn.core import budget
from spn.core.arrays import Floats
from spn.traces.fitting.density import log_density
from spn.traces.fitting.estimate import FitFunction

FOLDS = 5
MAX_SAMPLE_SIZE = 5000


def cross_validate(
    estimate: FitFunction,
    x: Floats,
    rng: np.random.Generator,
) -> float:
    """Return the mean held-out log-density over k folds.

    The result is -inf if a held-out value is outside the fitted support, and NaN if a fit fails.
    Large samples are reduced to :data:`MAX_SAMPLE_SIZE` values, drawn without replacement.

    References
    ----------
    Stone, J. Roy. Statist. Soc. B 36 (1974) 111; Smyth, Statistics and Computing 10 (2000) 63.
    """
    order = rng.permutation(len(x))[:MAX_SAMPLE_SIZE]
    total = 0.0
    folds = min(FOLDS, len(order))
    for i in range(folds):
        budget.check()
        test = x[order[i::folds]]
        train = x[np.delete(order, np.s_[i::folds])]
        try:
            total += float(log_density(estimate(train), test).sum())
        except ValueError:
            return float("nan")
    return total / len(order)
