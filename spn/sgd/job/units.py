"""The units in which FSDP gathers a model's parameters and scatters its gradients.

The usual policy makes each repeated *block*, such as a transformer's layer, a unit. All other
parameters, such as the embeddings and the head, form the *root* unit. It is gathered before the
first block, and its gradients leave after the last, although the head computes at the other end::

    layer        1           2 ... n + 1   n + 2
    computes     embeddings  the n blocks  head and loss
    parameters   the root's  their own     none

``spn record`` lists the blocks. A trace alone does not show them.
"""

import math
from typing import NamedTuple

import numpy as np

from spn.core.arrays import Floats, Ints
from spn.sgd.job.profile import Recording

# A net with more blocks takes long to simulate. The value is a judgement, which keeps models of up to
# about 30 billion parameters whole.
MAX_BLOCKS = 48
SAME_SHARE = 1e-9  # of all gradients; sums of bytes differ by less only through rounding


class Units(NamedTuple):
    """The shares of all parameters and of all gradients in each of the n + 2 layers."""

    weights: Floats
    gradients: Floats

    def merge_blocks(self) -> Units:
        """Join equally many neighbouring blocks, so that at most `MAX_BLOCKS` remain."""
        blocks = len(self.weights) - 2
        starts = [0, *range(1, blocks + 1, math.ceil(blocks / MAX_BLOCKS)), blocks + 1]
        return Units(*(np.add.reduceat(shares, starts) for shares in self))

    def count_gradients(self, sizes: Floats) -> Ints | None:
        """Return how many gradients are complete after each layer of the backward pass.

        `sizes` are their bytes in the order of completion. Those of the head come first, then those
        of each block, and then those of the embeddings. The result is None if no such division fits.
        """
        done = np.append(0.0, np.cumsum(sizes / sizes.sum()))
        blocks = np.append(0.0, np.cumsum(self.gradients[-2:0:-1]))
        # A final normalisation looks like that of a block, so the longest head that fits is taken.
        for head in done[done + blocks[-1] < 1 + SAME_SHARE][::-1]:
            counts = np.searchsorted(done, head + blocks - SAME_SHARE)
            if (done[counts] < head + blocks + SAME_SHARE).all():
                return np.append(counts, len(sizes))
        return None


def find_units(recording: Recording) -> Units | None:
    """Return the units of a recorded model, or None if it has no repeated blocks."""
    if not (recording.blocks and recording.sizes.get("trainable_bytes")):
        return None
    trained, frozen = np.transpose(recording.blocks)
    all_trained = recording.sizes["trainable_bytes"]
    all_weights = all_trained + recording.sizes.get("frozen_bytes", 0)

    def add_ends(shares: Floats) -> Floats:
        return np.array([max(0.0, 1 - shares.sum()), *shares, 0.0])

    return Units(add_ends((trained + frozen) / all_weights), add_ends(trained / all_trained))
