"""Expectation-maximisation accelerated by squared extrapolation (SQUAREM).

A plain EM step is used whenever extrapolation does not increase the likelihood. See Varadhan and
Roland, Scand. J. Statist. 35 (2008) 335, doi:10.1111/j.1467-9469.2007.00585.x.
"""

import math
from collections.abc import Callable

import numpy as np

from spn.core import budget
from spn.core.arrays import Floats
from spn.traces.fitting.binning import Groups

CYCLES = 300
MAX_EXTRAPOLATION = 3.0  # largest change of a log-parameter
TOLERANCE = 1e-10  # relative gain of the log-likelihood
# Sufficient for bootstrap refits, whose sampling variation is much larger.
REFIT_TOLERANCE = 1e-5

Step = Callable[[Floats], tuple[Floats, float]]


def ascend(step: Step, theta: Floats, cycles: int = CYCLES, tolerance: float = TOLERANCE) -> Floats:
    """Iterate on unconstrained parameters until the likelihood stops increasing.

    ``step`` returns the updated parameters and the log-likelihood of its input (-inf if invalid).
    """
    best = -math.inf
    for _ in range(cycles):
        budget.check()
        once, likelihood = step(theta)
        if not likelihood >= best - abs(best) * tolerance or not np.all(np.isfinite(once)):
            break
        gain = likelihood - best
        best = max(best, likelihood)
        if gain <= tolerance * max(1.0, abs(likelihood)):
            return once
        twice, plain_likelihood = step(once)
        if not np.all(np.isfinite(twice)):
            return once
        extrapolated = _extrapolate(theta, once, twice)
        after, extrapolated_likelihood = (
            step(extrapolated) if extrapolated is not None else (twice, -math.inf)
        )
        theta = (
            after
            if extrapolated_likelihood >= plain_likelihood and np.all(np.isfinite(after))
            else twice
        )
    return theta


def refit_limits(groups: Groups) -> tuple[int, float]:
    """Return the cycles and the tolerance for a bootstrap refit.

    Censoring slows EM down in the parameters of the tail. An early stop would leave them near their
    start, and make the intervals too narrow.
    """
    return (CYCLES, TOLERANCE) if groups.n_censored else (40, REFIT_TOLERANCE)


def _extrapolate(theta: Floats, once: Floats, twice: Floats) -> Floats | None:
    change = once - theta
    curvature = (twice - once) - (once - theta)
    size = float(np.sqrt(curvature @ curvature))
    if size == 0:
        return None
    length = max(1.0, float(np.sqrt(change @ change)) / size)
    extrapolated = theta + 2 * length * change + length**2 * curvature
    return extrapolated if float(np.abs(extrapolated - theta).max()) < MAX_EXTRAPOLATION else None


def assign_weights(log_f: Floats, weights: Floats) -> tuple[Floats, float]:
    """Divide the weights of the values among the components of a mixture (the expectation step).

    `log_f` (components, values) holds the logarithms of probability times density. Returns the
    weights in the same shape, and the log-likelihood.
    """
    top = log_f.max(axis=0)
    f = np.exp(log_f - top)
    total = f.sum(axis=0)
    f *= weights / total
    with np.errstate(all="ignore"):
        return f, float((top + np.log(total)) @ weights)
