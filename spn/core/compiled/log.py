"""The log of firings that the kernel writes."""

import numpy as np

# The struct Firing of spn/kernels/state.pxd. Differences of instants, which are sums of two
# numbers of ticks, stay accurate however long the run is.
FIRING = np.dtype(
    [
        ("time", "f8"),
        ("instant", "f8", 2),
        ("transition", "i8"),
        ("origin", "i8"),
        ("work", "f8"),
        ("clock", "i8"),
        ("rank", "i8"),
    ]
)


def encode_firing(transition: int, origin: int, rank: int) -> bytes:
    """Return the record of a firing without a time."""
    return np.array((0.0, 0.0, transition, origin, 0.0, 0, rank), FIRING).tobytes()
