"""State reduction without subtraction, in a band or on a symmetric pattern with explicit zeros.

In a pattern, state k owns the entries ``start[k]:start[k + 1]`` of the factors. ``later`` holds its
neighbours at the time of its elimination, ``upper`` the rates to them, and ``lower`` the rates from
them divided by its exit rate. See T. A. Davis, Direct Methods for Sparse Linear Systems (2006),
chapter 4.
"""

from typing import Any

import cython
from cython import (
    address,
    cast,
    cfunc,
    declare,
    double,
    exceptval,
    gil,
    inline,
    nogil,
    pointer,
    sizeof,
    void,
)
from cython.cimports.libc.math import frexp, ldexp
from cython.cimports.libc.string import memset
from cython.cimports.spn.kernels.common import CHECK_INTERVAL, Index, Int64Vector, Vector

from spn.kernels.graphs import poll_signals
from spn.kernels.memory import Arena


def reduce_band(matrix: Vector, stride: Index, band: Index, pi: Vector, check: Any) -> None:
    """Write an unnormalised stationary vector, calling ``check`` regularly.

    The rate from i to j is ``matrix[i * stride + j]`` if |i - j| <= ``band``, and is overwritten.
    """
    n = len(pi)
    arena = Arena()
    powers = cast(pointer[Index], arena.allocate(n, sizeof(Index)))
    work: Index = 0
    with nogil:
        for k in range(n - 1, 0, -1):
            low: Index = max(0, k - band)
            onto: Index = low
            while onto < k and matrix[k * stride + onto] == 0.0:
                onto += 1
            total: double = 0.0
            for j in range(onto, k):
                total += matrix[k * stride + j]
            for i in range(low, k):
                if matrix[i * stride + k] > 0.0:
                    factor: double = matrix[i * stride + k] / total
                    matrix[i * stride + k] = factor
                    for j in range(onto, k):
                        matrix[i * stride + j] += factor * matrix[k * stride + j]
                    work += k - onto
            if work > CHECK_INTERVAL:
                work = 0
                with gil:
                    check()
        pi[0] = 1.0
        for k in range(1, n):
            pi[k] = 0.0
            for i in range(max(0, k - band), k):
                add_inflow(pi, powers, k, i, matrix[i * stride + k])
        remove_powers(pi, powers)


@cfunc
@inline
@nogil
@exceptval(check=False)
def add_inflow(pi: Vector, powers: pointer[Index], k: Index, i: Index, factor: double) -> void:
    """Add a multiple of entry i to entry k, where entry k stands for ``pi[k] * 2**powers[k]``.

    Between two likely regimes, the probabilities can fall below the range of a double. With a common
    scale, everything beyond them would be 0.
    """
    term: double = pi[i] * factor
    if term == 0.0:
        return
    top: Index = powers[i] if pi[k] == 0.0 else max(powers[i], powers[k])
    total: double = shift_down(pi[k], top - powers[k]) + shift_down(term, top - powers[i])
    power = declare(cython.int)
    pi[k] = frexp(total, address(power))
    powers[k] = top + power


@cfunc
@nogil
@exceptval(check=False)
def remove_powers(pi: Vector, powers: pointer[Index]) -> void:
    """Bring all entries to the scale of the largest."""
    top: Index = 0
    for k in range(len(pi)):
        top = max(top, powers[k])
    for k in range(len(pi)):
        pi[k] = shift_down(pi[k], top - powers[k])


@cfunc
@inline
@nogil
@exceptval(check=False)
def shift_down(x: double, bits: Index) -> double:
    """Return ``x / 2**bits``. Any double is 0 after 4,096 halvings, and more may not fit an int."""
    return ldexp(x, -cast(cython.int, min(bits, 4096))) if bits > 0 else x


def elimination_tree(
    indptr: Int64Vector, columns: Int64Vector, parent: Int64Vector, size: Int64Vector
) -> None:
    """Write each state's parent (-1 at roots), and add its number of entries to ``size``."""
    n = len(parent)
    arena = Arena()
    seen = cast(pointer[Index], arena.allocate(n, sizeof(Index)))
    steps: Index = 0
    with nogil:
        for i in range(n):
            parent[i] = -1
            seen[i] = i
            for p in range(indptr[i], indptr[i + 1]):
                k: Index = columns[p]
                while k < i and seen[k] != i:
                    if parent[k] < 0:
                        parent[k] = i
                    seen[k] = i
                    size[k] += 1
                    k = parent[k]
                    steps += 1
                    poll_signals(steps)


def reduce_states(
    indptr: Int64Vector,
    columns: Int64Vector,
    values: Vector,
    parent: Int64Vector,
    start: Int64Vector,
    later: Int64Vector,
    lower: Vector,
    upper: Vector,
    pi: Vector,
    check: Any,
) -> bool:
    """Write the factors and an unnormalised stationary vector, calling ``check`` regularly.

    Returns False if an exit rate underflows.
    """
    n = len(pi)
    arena = Arena()
    filled = cast(pointer[Index], arena.allocate(n, sizeof(Index)))
    seen = cast(pointer[Index], arena.allocate(n, sizeof(Index)))
    stack = cast(pointer[Index], arena.allocate(n, sizeof(Index)))
    exits = cast(pointer[double], arena.allocate(n, sizeof(double)))
    row = cast(pointer[double], arena.allocate(n, sizeof(double)))
    powers = cast(pointer[Index], arena.allocate(n, sizeof(Index)))
    work: Index = 0
    with nogil:
        for i in range(n):
            for position in range(row_pattern(indptr, columns, parent, i, seen, stack), n):
                k: Index = stack[position]
                later[start[k] + filled[k]] = i
                filled[k] += 1
                work += 1
                poll_signals(work)
        memset(filled, 0, n * sizeof(Index))
        for i in range(n):
            for p in range(indptr[i], indptr[i + 1]):
                row[columns[p]] += values[p]
            for position in range(row_pattern(indptr, columns, parent, i, seen, stack), n):
                k = stack[position]
                factor = row[k] / exits[k]
                row[k] = 0.0
                lower[start[k] + filled[k]] = factor
                filled[k] += 1
                work += start[k + 1] - start[k]
                if factor > 0.0:
                    for p in range(start[k], start[k + 1]):
                        row[later[p]] += factor * upper[p]
            row[i] = 0.0
            for p in range(start[i], start[i + 1]):
                upper[p] = row[later[p]]
                row[later[p]] = 0.0
                exits[i] += upper[p]
            if not exits[i] > 0.0 and i < n - 1:
                with gil:
                    return False
            if work > CHECK_INTERVAL:
                work = 0
                with gil:
                    check()
        pi[n - 1] = 1.0
        for k in range(n - 2, -1, -1):
            pi[k] = 0.0
            for p in range(start[k], start[k + 1]):
                add_inflow(pi, powers, k, later[p], lower[p])
        remove_powers(pi, powers)
    return True


@cfunc
@nogil
@exceptval(check=False)
def row_pattern(
    indptr: Int64Vector,
    columns: Int64Vector,
    parent: Int64Vector,
    i: Index,
    seen: pointer[Index],
    stack: pointer[Index],
) -> Index:
    """List the earlier neighbours of state i in ``stack[top:]``, children first. Return top."""
    top: Index = len(parent)
    seen[i] = i
    for p in range(indptr[i], indptr[i + 1]):
        k: Index = columns[p]
        length: Index = 0
        while k < i and seen[k] != i:
            seen[k] = i
            stack[length] = k
            length += 1
            k = parent[k]
        while length > 0:
            length -= 1
            top -= 1
            stack[top] = stack[length]
    return top


def reduced_solve(
    start: Int64Vector, later: Int64Vector, lower: Vector, upper: Vector, exits: Vector, b: Vector
) -> None:
    """Replace b by the solution of -x Q = b, where the last state is an omitted sink."""
    sink = len(b) - 1
    with nogil:
        for k in range(sink):
            scaled = b[k] / exits[k]
            for p in range(start[k], start[k + 1]):
                b[later[p]] += scaled * upper[p]
        b[sink] = 0.0
        for k in range(sink - 1, -1, -1):
            total: double = b[k] / exits[k]
            for p in range(start[k], start[k + 1]):
                total += lower[p] * b[later[p]]
            b[k] = total
