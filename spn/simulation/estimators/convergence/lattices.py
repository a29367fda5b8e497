"""Durations that are almost multiples of one step, such as those of a source that drops frames.

However large their variance, they keep the phase of that step.
"""

from __future__ import annotations

import math

import numpy as np

from spn.core.distributions.base import Distribution
from spn.core.distributions.leaves import leaves
from spn.simulation.engines.protocol import Floats

TOLERANCE = 0.01  # root mean square of the distances from a lattice, in steps
MAX_PERIODS = 250_000  # of a filled series, which limits its memory
MAX_DIVISOR = 32  # steps in the shortest duration; the phase of a finer step has little effect
LEVELS = (np.arange(256) + 0.5) / 256


def find_step(durations: Floats) -> float:
    """Return the longest step of which all durations are almost multiples, or 0."""
    positive = durations[durations > TOLERANCE * durations.mean()]
    for divisor in range(1, MAX_DIVISOR + 1) if positive.size else ():
        counts = np.rint(durations / positive.min() * divisor)
        step = durations.sum() / counts.sum()
        if np.std(durations / step - counts) < TOLERANCE:
            return float(step)
    return 0.0


def fill_skipped(times: Floats) -> Floats:
    """Insert the periods that an otherwise periodic series of times skips."""
    gaps = np.diff(times)
    if not (gaps.size and (step := find_step(gaps))):
        return times
    cycles = np.append(0, np.cumsum(np.rint(gaps / step)))
    return np.asarray(np.interp(np.arange(min(cycles[-1] + 1, MAX_PERIODS)), cycles, times))


def residual_variance(distribution: Distribution) -> float | None:
    """Return the mean squared distance of a delay from its lattice, or None if it has none."""
    rows = []  # probability, mean and variance of each value or continuous component
    for leaf in leaves(distribution):
        d, scale, shift = leaf.distribution, float(leaf.scale), float(leaf.shift)
        atoms = d.atoms()
        spread = 0.0 if atoms else d.variance() * scale * scale
        values = atoms or [(d.mean(), 1.0)]
        rows += [(leaf.prob * p, shift + scale * float(x), spread) for x, p in values]
    weights, means, variances = np.array(rows, dtype=np.float64).T
    typical = means[np.searchsorted(np.cumsum(weights), LEVELS)]
    if not (math.isfinite(means.sum()) and (step := find_step(typical))):
        return None

    def measure_distance(origin: float, step: float) -> float:
        positions = (means - origin) / step
        offsets = np.round(positions - np.rint(positions), 12)  # without rounding errors
        return float(weights @ np.minimum(offsets**2 + variances / step / step, 1 / 12)) * step**2

    if (variance := measure_distance(0.0, step)) >= (TOLERANCE * step) ** 2:
        return None
    # Common values such as 1, 3 and 5 keep a parity too, which a rare 2 changes.
    spacing = int(np.gcd.reduce(np.rint((typical - typical[0]) / step).astype(np.int64)))
    return max(variance, measure_distance(typical[0], spacing * step)) if spacing > 1 else variance
