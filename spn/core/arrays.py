"""Type aliases for NumPy arrays, and common operations on them. Docstrings give the shapes."""

from collections.abc import Callable, Sequence
from itertools import pairwise
from typing import Any

import numpy as np
from numpy.typing import NDArray

Floats = NDArray[np.float64]
# Large tables use 8 or 32 bits. With a generic integer type, the type checker would not know that a
# quotient of two such arrays is `Floats`.
Ints = NDArray[Any]
Int32s = NDArray[np.int32]  # where a kernel requires this width, as for the numbers of states
Flags = NDArray[np.bool_]
ArrayFunction = Callable[[Floats], Floats]


def number_members(members: Ints, n: int) -> Ints:
    """Return the position of each of 0, ..., n - 1 in `members`, or -1 if it is not a member."""
    number = np.full(n, -1, dtype=np.int64)
    number[members] = np.arange(len(members))
    return number


def split_by_label(label: Ints, count: int) -> list[Ints]:
    """Return the sorted positions of each of the labels 0, ..., count - 1."""
    order = np.argsort(label, kind="stable")
    ends = np.searchsorted(label[order], np.arange(count + 1))
    return [order[a:b] for a, b in pairwise(ends.tolist())]


def number_within_groups(sizes: Ints) -> Ints:
    """Count from 0 in each of some consecutive groups: the sizes [2, 3] give [0, 1, 0, 1, 2]."""
    positions: Ints = np.arange(sizes.sum()) - np.repeat(np.cumsum(sizes) - sizes, sizes)
    return positions


def compute_indptr(rows: Ints, n: int) -> Ints:
    """Return the row pointers of a compressed sparse row matrix with `n` rows, with shape (n + 1,).

    `rows` holds the row of each entry, in any order. With three rows, [0, 2, 0] gives [0, 2, 2, 3].
    """
    return np.concatenate([[0], np.cumsum(np.bincount(rows, minlength=n))])


def sum_tails(values: Floats | Sequence[float]) -> Floats:
    """Return the sum of ``values[i:]`` for each i, adding from the end."""
    return np.cumsum(values[::-1])[::-1]


def sum_rows(values: Floats, weights: Floats, groups: Ints, size: int) -> Floats:
    """Return the weighted sum of the rows in each of `size` groups, with shape (size, columns)."""
    totals = [np.bincount(groups, weights * column, size) for column in values.T]
    return np.array(totals, dtype=np.float64).reshape(len(totals), size).T
