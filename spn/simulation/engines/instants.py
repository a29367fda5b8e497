"""Arithmetic on simulation time, which :mod:`spn.kernels.event_queue` repeats in C.

Time is counted in ticks (:mod:`spn.core.compiled.clocks`), so that discrete delays are integers. An
instant is a double-double number: the nearest double and its rounding error. With 106 bits of
precision, adding a delay is exact in practice, and equal sums of delays give equal pairs in any
order of addition. The second part never exceeds half a unit in the last place of the first, so
pairs compare lexicographically.

References
----------
M. Joldes, J.-M. Muller and V. Popescu, "Tight and rigorous error bounds for basic building blocks
of double-word arithmetic", ACM TOMS 44(2), 2017, algorithm 4.
"""

import math

Instant = tuple[float, float]
ZERO: Instant = (0.0, 0.0)
ROUNDING = 2.0**-46  # relative error of a hundred floating-point operations
PRODUCT_ROUNDING = 2.0**-50  # of a rate times a duration; more would separate tied groups
MAX_WINDOW = 2.0**-16  # fraction of the time to the next event within which ties are restored
RESOLVABLE = 2.0**-72  # fraction of the current time to which an instant gives 34 bits


def add(instant: Instant, ticks: float) -> Instant:
    """Return the instant that is ``ticks`` later."""
    high, low = instant
    total = high + ticks
    if not total < math.inf:
        return math.inf, 0.0
    absorbed = total - high
    error = (high - (total - absorbed)) + (ticks - absorbed) + low
    rounded = total + error
    return rounded, error - (rounded - total)


def elapsed(start: Instant, end: Instant) -> float:
    """Return the ticks from ``start`` to ``end``, rounded to a double."""
    return (end[0] - start[0]) + (end[1] - start[1])


def keep_resolvable(now: Instant, ticks: float) -> float:
    """Return a delay that does not vanish when it is added to ``now``.

    A gamma distribution with a large variance often gives values such as 1e-50 of its mean. These are
    raised on a logarithmic scale, so that they keep their order and races between them stay fair.
    """
    threshold = now[0] * RESOLVABLE
    if 0 < ticks < threshold:
        return threshold / (1 + math.log(threshold) - math.log(ticks))
    return ticks


def snap(ticks: float, rounding: float = ROUNDING) -> float:
    """Return the nearest integer if it differs from ``ticks`` only by rounding, else ``ticks``.

    This restores exact ties after a multiplication or division by a speed.
    """
    if not ticks < 2.0**52:
        return ticks
    nearest = float(math.floor(ticks + 0.5))
    return nearest if abs(ticks - nearest) <= rounding * nearest else ticks
