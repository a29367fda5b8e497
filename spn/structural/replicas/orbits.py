"""Canonical representatives of markings under permutations of replicas.

Full symmetry sorts the replicas' sub-markings, and rotational symmetry takes the lexicographically
smallest rotation. Nested groups are processed from the inside out, so all markings of an orbit get
the same representative.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

import numpy as np
from numpy.typing import NDArray

from spn.core.arrays import Ints
from spn.core.net.model import Net, place_index
from spn.structural.replicas.groups import Group

MAX_KEY = 2**62
BLOCK_BYTES = 2**22  # of the rotations that are copied for comparison at a time


def canonical(net: Net, groups: Sequence[Group]) -> Callable[[Ints], Ints]:
    """Return a function that canonicalises marking rows; list inner groups first."""
    index = place_index(net)
    columns = [
        (np.array([[index[p] for p in part.places] for part in g.parts], dtype=np.int64), g.step)
        for g in groups
    ]
    columns = [(c, step) for c, step in columns if c.size]

    def canonicalise(markings: Ints) -> Ints:
        rows = markings.copy()
        if len(rows):
            for place_columns, step in columns:
                blocks = rows[:, place_columns]
                rank = _ranks(blocks)
                order = (
                    _least_rotation(rank, step) if step else np.argsort(rank, axis=1, kind="stable")
                )
                rows[:, place_columns] = np.take_along_axis(blocks, order[:, :, None], axis=1)
        return rows

    return canonicalise


def _ranks(blocks: Ints) -> Ints:
    """Map sub-markings (rows, members, places) to lexicographic keys (rows, members)."""
    radices = blocks.max(axis=(0, 1)) + 1
    if np.prod(radices.astype(np.float64)) < MAX_KEY and blocks.min() >= 0:
        key = np.zeros(blocks.shape[:2], dtype=np.int64)
        for k, m in enumerate(radices.tolist()):
            key = key * m + blocks[:, :, k]
        return key  # mixed-radix encoding preserves lexicographic order
    _, rank = np.unique(blocks.reshape(-1, blocks.shape[2]), axis=0, return_inverse=True)
    return np.asarray(rank, dtype=np.int64).reshape(blocks.shape[:2])


def _least_rotation(rank: Ints, step: int) -> Ints:
    """Return each row's member order for its smallest rotation by a multiple of ``step``."""
    n = rank.shape[1]
    # As strings of big-endian bytes, the rotations of a row compare in one call of memcmp each.
    digit = np.min_scalar_type(rank.max()).newbyteorder(">")
    doubled = np.ascontiguousarray(np.hstack([rank, rank]), dtype=digit)
    rotations: NDArray[np.bytes_] = np.ndarray(
        (len(rank), len(range(0, n, step))),
        dtype=f"S{n * digit.itemsize}",
        buffer=doubled,
        strides=(doubled.strides[0], step * digit.itemsize),
    )
    blocks = np.array_split(rotations, 1 + rotations.nbytes // BLOCK_BYTES)
    shifts = step * np.concatenate([block.argmin(axis=1) for block in blocks])
    return np.asarray((np.arange(n) + shifts[:, None]) % n)
