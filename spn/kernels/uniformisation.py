"""Repeated products of a distribution with the matrix P = I + Q / q of a uniformised chain.

The rows of the transposed matrix are short and differ in length, so a loop over one row mostly waits
for its own sum or for a mispredicted branch. Four rows are therefore interleaved in one *slice*, and
padded with zeros to equal length. Entry j of row i is at ``starts[i // 4] + 4 j + i % 4``.
"""

from typing import Any

from cython import address, bint, cast, cfunc, double, exceptval, gil, nogil, pointer, sizeof, void
from cython.cimports.libc.math import fabs
from cython.cimports.spn.kernels.common import (
    CHECK_INTERVAL,
    Index,
    Int32Vector,
    Int64Vector,
    Vector,
)

from spn.kernels.graphs import poll_signals
from spn.kernels.memory import Arena


def fill_slices(
    indptr: Int64Vector,
    columns: Int32Vector,
    values: Vector,
    rate: double,
    starts: Int64Vector,
    sources: Int32Vector,
    moves: Vector,
) -> None:
    """Write the transpose of ``values / rate`` in slices. The outputs are zero on entry."""
    n = len(indptr) - 1
    arena = Arena()
    filled = cast(pointer[Index], arena.allocate(n, sizeof(Index)))
    with nogil:
        for i in range(n):
            poll_signals(i)
            for p in range(indptr[i], indptr[i + 1]):
                row: Index = columns[p]
                at: Index = starts[row // 4] + 4 * filled[row] + row % 4
                filled[row] += 1
                sources[at] = i
                moves[at] = values[p] / rate


@cfunc
@nogil
@exceptval(check=False)
def multiply_slices(
    starts: Int64Vector,
    sources: Int32Vector,
    moves: Vector,
    diagonal: Vector,
    x: pointer[double],
    y: pointer[double],
) -> void:
    """Set y = x P."""
    for k in range(len(starts) - 1):
        i: Index = 4 * k
        a: double = diagonal[i] * x[i]
        b: double = diagonal[i + 1] * x[i + 1]
        c: double = diagonal[i + 2] * x[i + 2]
        d: double = diagonal[i + 3] * x[i + 3]
        p: Index = starts[k]
        end: Index = starts[k + 1]
        while p < end:
            a += moves[p] * x[sources[p]]
            b += moves[p + 1] * x[sources[p + 1]]
            c += moves[p + 2] * x[sources[p + 2]]
            d += moves[p + 3] * x[sources[p + 3]]
            p += 4
        y[i] = a
        y[i + 1] = b
        y[i + 2] = c
        y[i + 3] = d


@cfunc
@nogil
@exceptval(check=False)
def is_settled(
    x: pointer[double], y: pointer[double], n: Index, steps: Index, tolerance: double
) -> bint:
    """Return whether ``steps`` more steps like that from x to y are negligible.

    They must add up to at most ``tolerance``, and leave six digits of all entries.
    """
    change: double = 0.0
    for i in range(n):
        distance = fabs(y[i] - x[i]) * steps
        change += distance
        if change > tolerance or distance > 1e-6 * fabs(y[i]) + 1e-100:
            return False
    return True


@cfunc
@nogil
@exceptval(check=False)
def exceeds_everywhere(values: Vector, bound: double) -> bint:
    """Return whether all values are above a bound."""
    for i in range(len(values)):
        if not values[i] > bound:
            return False
    return True


def uniformise(
    starts: Int64Vector,
    sources: Int32Vector,
    moves: Vector,
    diagonal: Vector,
    initial: Vector,
    first: Index,
    weights: Vector,
    survival: Vector,
    tolerance: double,
    floors: Vector,
    after: Vector,
    spent: Vector,
    check: Any,
) -> int:
    """Add weights[k] x P^k to ``after`` and survival[k] x P^k to ``spent``, over all k.

    P consists of the slices and the padded ``diagonal``, and x is ``initial``. Both series start at
    k = ``first`` and are 0 and 1 before. Steps never grow, so the iteration ends when the remaining
    ones cannot add up to ``tolerance`` and small entries have settled too. It also ends when all sums
    exceed ``floors[k]``, above which the later terms do not matter. Calls ``check`` regularly and
    returns the number of products.
    """
    n = len(initial)
    arena = Arena()
    x: pointer[double] = cast(pointer[double], arena.allocate(len(diagonal), sizeof(double)))
    y: pointer[double] = cast(pointer[double], arena.allocate(len(diagonal), sizeof(double)))
    last: Index = first + len(weights) - 1
    products: Index = last
    interval: Index = 1 + CHECK_INTERVAL // (n + len(moves))
    with nogil:
        for i in range(n):
            x[i] = initial[i]
        for k in range(last + 1):
            if (k + 1) % interval == 0:
                with gil:
                    check()
            if k < first:
                for i in range(n):
                    spent[i] += x[i]
            else:
                weight: double = weights[k - first]
                tail: double = survival[k - first]
                for i in range(n):
                    after[i] += weight * x[i]
                    spent[i] += tail * x[i]
                least: double = floors[k - first]
                if k == last or (
                    exceeds_everywhere(after, least) and exceeds_everywhere(spent, least)
                ):
                    products = k
                    break
            multiply_slices(starts, sources, moves, diagonal, x, y)
            if is_settled(x, y, n, last - k, tolerance):
                weight = 0.0
                tail = max(0, first - (k + 1))
                for j in range(max(0, k + 1 - first), len(weights)):
                    weight += weights[j]
                    tail += survival[j]
                for i in range(n):
                    after[i] += weight * y[i]
                    spent[i] += tail * y[i]
                products = k + 1
                break
            x, y = y, x
    return products


def absorb(
    starts: Int64Vector,
    sources: Int32Vector,
    moves: Vector,
    diagonal: Vector,
    x: Vector,
    target: Index,
    absorbed: Vector,
) -> None:
    """Multiply the padded ``x`` by P in place, and after each product move its ``target`` entry out.

    These entries fill ``absorbed``, whose length must be even.
    """
    arena = Arena()
    other: pointer[double] = cast(pointer[double], arena.allocate(len(x), sizeof(double)))
    current: pointer[double] = address(x[0])
    with nogil:
        for k in range(len(absorbed)):
            multiply_slices(starts, sources, moves, diagonal, current, other)
            absorbed[k] = other[target]
            other[target] = 0.0
            current, other = other, current
