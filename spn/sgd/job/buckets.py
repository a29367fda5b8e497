"""How PyTorch's DistributedDataParallel (DDP) collects gradients in buckets.

Gradients join a bucket in the order in which the backward pass completes them. The one that reaches
the limit closes it. models/library/buckets.spn applies the same rule to whole layers.
"""

from typing import NamedTuple

import numpy as np

from spn.core.arrays import Floats, Ints

DEFAULT_BUCKET = 25 * 2**20  # bytes
# Unless it is given a size, DDP lowers the limit of the first bucket, to start the transfers early.
DEFAULT_FIRST_BUCKET = 2**20
# A tensor often has exactly the size of a limit, and rounding must not keep its bucket open.
FULL = 0.999999


class BucketLimits(NamedTuple):
    """The shares of all gradients that fill the first bucket, and each of the others."""

    first: float
    others: float

    def find_ends(self, sizes: Floats) -> Ints:
        """Return the index of each bucket's last gradient, given their sizes in order."""
        ends: list[int] = []
        filled = 0.0
        for index, share in enumerate((sizes / sizes.sum()).tolist()):
            filled += share
            if share and filled >= FULL * (self.others if ends else self.first):
                ends.append(index)
                filled = 0.0
        if filled:
            ends.append(len(sizes) - 1)
        return np.array(ends)
