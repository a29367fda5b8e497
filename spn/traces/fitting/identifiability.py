"""Whether censored durations determine the tail of a mixture.

Beyond a timeout, the data give only the number of durations. A component that lies there has the
same likelihood wherever it is placed, so its estimate is arbitrary.
"""

from collections.abc import Iterable

import numpy as np

from spn.core.arrays import Flags, Floats
from spn.core.distributions.base import Distribution
from spn.core.distributions.mixture import Mixture

MIN_COUNT = 5  # durations per component
MIN_OBSERVED = 0.25  # probability of a component up to the longest complete duration


def find_mean_beyond(distribution: Distribution, longest: float) -> float:
    """Return the share of the mean that comes from the time beyond `longest`."""
    times = longest * np.append(0.0, np.geomspace(1e-9, 1, 1000))
    return 1 - float(np.trapezoid(distribution.survival(times), times)) / distribution.mean()


def is_mean_extrapolated(distribution: Distribution, longest: float) -> bool:
    """Return whether more than half of the mean comes from the time beyond `longest`."""
    return find_mean_beyond(distribution, longest) > 0.5


def find_undetermined(mixture: Mixture, x: Floats, cut: Flags) -> str:
    """Describe the part of a mixture that censored durations leave open, or return ""."""
    longest = float(x[~cut].max())
    for p, part in mixture.parts:
        observed = float(part.cdf(longest))
        if observed < MIN_OBSERVED or p * observed * len(x) < MIN_COUNT:
            return "one of its components holds too few complete durations"
    if is_mean_extrapolated(mixture, float(x.max())):
        return "most of its mean lies beyond all durations"
    return ""


def find_determined(mixtures: Iterable[Mixture], x: Floats, cut: Flags | None) -> int:
    """Return the index of the first mixture that the durations determine, or 0 if there is none."""
    if cut is None:
        return 0
    return next((i for i, m in enumerate(mixtures) if not find_undetermined(m, x, cut)), 0)
