"""The test of whether durations pile up at their maximum, as they do at a timeout."""

import numpy as np
lazy from scipy.special import bdtrc

from spn.core.arrays import Floats, Ints

BAND = 0.02  # of the range
RATIO = 5  # between the rows in the top band, and those in the next plus one
MIN_LEVELS = 8  # Fewer distinct durations are kinds of jobs, in any proportion.
NEIGHBOURS = 30  # durations below the pile, which show the density there
SIGNIFICANCE = 0.001


def find_limit(durations: Ints | Floats) -> int:
    """Return where the pile of the longest durations begins, or 0 without one. Both are in ns."""
    if len(durations) < RATIO + MIN_LEVELS:
        return 0
    top = durations.max()
    width = BAND * (top - durations.min())
    upper = durations[durations >= top - 2 * width]
    pile = np.sort(upper[upper >= top - width])
    usual = len(upper) - len(pile) + 1
    if len(pile) < RATIO * usual or 2 * len(upper) >= len(durations):
        return 0
    # With a coarse clock, the next band is empty because it lies between two ticks.
    levels, counts = np.unique(durations[durations < pile[0]], return_counts=True)
    beyond = np.cumsum(counts[::-1])
    last = min(int(np.searchsorted(beyond, NEIGHBOURS)), len(levels) - 1)
    if len(levels) < MIN_LEVELS or len(pile) < RATIO * max(counts[-1], counts[-3:].mean()):
        return 0
    # A few durations may be close by chance. At a constant density, their number is binomial.
    tick = np.diff(levels).min()
    share = (top - pile[0] + tick) / (top - levels[-1 - last] + tick)
    if bdtrc(len(pile) - 2, len(pile) - 1 + beyond[last], share) > SIGNIFICANCE:
        return 0
    # The band also has durations that ended shortly before the limit.
    excess = np.arange(len(pile), 0, -1) - RATIO * usual * (top - pile) / width
    step: int = 10 ** max(0, int(np.log10(width)) - 1)
    return int(pile[excess.argmax()]) // step * step
