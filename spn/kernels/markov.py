"""Matrix-vector operations on Markov chains in compressed sparse rows with sorted columns.

``indptr``, ``columns`` and ``values`` hold the rates. ``starts``, ``sources`` and ``jumps`` hold the
transposed jump matrix T(i, j) = rate(j, i) / exit rate(j), whose fixed point is the flow through the
states. Neither has a diagonal.
"""

from typing import Any

from cython import address, bint, cast, cfunc, double, exceptval, gil, nogil, pointer, sizeof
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


def exit_rates(indptr: Int64Vector, values: Vector, exits: Vector) -> None:
    """Write the sum of each row."""
    with nogil:
        for i in range(len(exits)):
            total: double = 0.0
            for p in range(indptr[i], indptr[i + 1]):
                total += values[p]
            exits[i] = total


def transpose_jumps(
    indptr: Int64Vector,
    columns: Int32Vector,
    values: Vector,
    exits: Vector,
    starts: Int64Vector,
    sources: Int32Vector,
    jumps: Vector,
) -> None:
    """Write T. ``starts`` is zero on entry."""
    n = len(exits)
    with nogil:
        for p in range(len(columns)):
            starts[columns[p] + 1] += 1
        for i in range(n):
            starts[i + 1] += starts[i]
        for i in range(n):
            poll_signals(i)
            for p in range(indptr[i], indptr[i + 1]):
                q = starts[columns[p]]
                starts[columns[p]] = q + 1
                sources[q] = i
                jumps[q] = values[p] / exits[i]
        for i in range(n, 0, -1):
            starts[i] = starts[i - 1]
        starts[0] = 0


def unbalance(
    starts: Int64Vector, sources: Int32Vector, jumps: Vector, x: Vector
) -> tuple[float, float]:
    """Return the L1 norms of T x - x and of x."""
    error = 0.0
    norm = 0.0
    with nogil:
        for i in range(len(x)):
            inflow: double = 0.0
            for p in range(starts[i], starts[i + 1]):
                inflow += jumps[p] * x[sources[p]]
            error += fabs(inflow - x[i])
            norm += fabs(x[i])
    return error, norm


def sweep(
    starts: Int64Vector,
    sources: Int32Vector,
    jumps: Vector,
    x: Vector,
    factor: double,
    backward: bint,
) -> None:
    """Apply one sweep of successive over-relaxation to x = T x, keeping x non-negative."""
    n = len(x)
    with nogil:
        for k in range(n):
            i: Index = n - 1 - k if backward else k
            inflow: double = 0.0
            for p in range(starts[i], starts[i + 1]):
                inflow += jumps[p] * x[sources[p]]
            x[i] = max(x[i] + factor * (inflow - x[i]), 0.0)


def power_step(
    indptr: Int64Vector,
    columns: Int32Vector,
    values: Vector,
    diagonal: Vector,
    rate: double,
    x: Vector,
    y: Vector,
) -> float:
    """Set y = x (I + Q / rate), given that matrix's diagonal. Return the L1 norm of y - x."""
    change = 0.0
    with nogil:
        for i in range(len(x)):
            y[i] = x[i] * diagonal[i]
        for i in range(len(x)):
            scaled = x[i] / rate
            for p in range(indptr[i], indptr[i + 1]):
                y[columns[p]] += scaled * values[p]
        for i in range(len(x)):
            change += fabs(y[i] - x[i])
    return change


@cfunc
@nogil
@exceptval(check=False)
def is_settled(x: pointer[double], y: pointer[double], n: Index, steps: Index) -> bint:
    """Return whether ``steps`` more steps like that from x to y leave six digits of all entries."""
    for i in range(n):
        if fabs(y[i] - x[i]) * steps > 1e-6 * fabs(y[i]) + 1e-100:
            return False
    return True


def uniformise(
    starts: Int64Vector,
    sources: Int32Vector,
    jumps: Vector,
    diagonal: Vector,
    initial: Vector,
    first: Index,
    weights: Vector,
    survival: Vector,
    tolerance: double,
    after: Vector,
    spent: Vector,
    check: Any,
) -> int:
    """Add weights[k] x P^k to ``after`` and survival[k] x P^k to ``spent``, over all k.

    P consists of the transposed ``jumps`` and the ``diagonal``. Both series start at k = ``first``
    and are 0 and 1 before. ``initial`` holds x and is overwritten. Steps never grow, so the iteration
    ends when the remaining ones cannot add up to ``tolerance`` and small entries have settled too. Calls ``check`` regularly and
    returns the number of products.
    """
    n = len(initial)
    arena = Arena()
    x: pointer[double] = address(initial[0])
    y: pointer[double] = cast(pointer[double], arena.allocate(n, sizeof(double)))
    last: Index = first + len(weights) - 1
    products: Index = last
    interval: Index = 1 + CHECK_INTERVAL // (n + len(jumps))
    with nogil:
        for k in range(last + 1):
            if (k + 1) % interval == 0:
                with gil:
                    check()
            weight: double = weights[k - first] if k >= first else 0.0
            tail: double = survival[k - first] if k >= first else 1.0
            change: double = 0.0
            for i in range(n):
                after[i] += weight * x[i]
                spent[i] += tail * x[i]
                inflow: double = diagonal[i] * x[i]
                for p in range(starts[i], starts[i + 1]):
                    inflow += jumps[p] * x[sources[p]]
                y[i] = inflow
                change += fabs(inflow - x[i])
            if k < last and change * (last - k) <= tolerance and is_settled(x, y, n, last - k):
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
