"""Reachability and strong components of graphs in compressed sparse rows."""

import cython
from cython import bint, cast, cfunc, exceptval, gil, inline, nogil, p_int, pointer, sizeof
from cython.cimports.cpython.exc import PyErr_CheckSignals
from cython.cimports.libc.stdint import int64_t
from cython.cimports.spn.kernels.common import ByteVector, Index, Int32Vector, Int64Vector

from spn.kernels.memory import Arena


def breadth_first(
    indptr: Int64Vector, columns: Int32Vector, queue: Int32Vector, tail: Index, seen: ByteVector
) -> tuple[int, int]:
    """Search from ``queue[:tail]``, avoiding and then marking the vertices in ``seen``.

    Returns the final length of the queue and the number of levels.
    """
    head: Index = 0
    levels: Index = 0
    with nogil:
        while head < tail:
            levels += 1
            end: Index = tail
            for k in range(head, end):
                poll_signals(k)
                for p in range(indptr[queue[k]], indptr[queue[k] + 1]):
                    if not seen[columns[p]]:
                        seen[columns[p]] = True
                        queue[tail] = columns[p]
                        tail += 1
            head = end
    return tail, levels


def sweep_reachable(indptr: Int64Vector, columns: Int32Vector, marked: ByteVector) -> None:
    """Mark the successors of marked vertices in one ascending sweep."""
    with nogil:
        for v in range(len(marked)):
            if marked[v]:
                for p in range(indptr[v], indptr[v + 1]):
                    marked[columns[p]] = True


def sweep_reaching(
    indptr: Int64Vector, columns: Int32Vector, marked: ByteVector, backward: bint
) -> None:
    """Mark the predecessors of marked vertices in one sweep."""
    n = len(marked)
    with nogil:
        for k in range(n):
            v: Index = n - 1 - k if backward else k
            if not marked[v]:
                for p in range(indptr[v], indptr[v + 1]):
                    if marked[columns[p]]:
                        marked[v] = True
                        break


def group_by_key(
    keys: Int32Vector, values: Int32Vector, starts: Int64Vector, out: Int32Vector
) -> None:
    """Sort by counting. ``starts`` holds the first position of each key and is overwritten."""
    with nogil:
        for i in range(len(keys)):
            poll_signals(i)
            out[starts[keys[i]]] = values[i]
            starts[keys[i]] += 1


def label_components(indptr: Int64Vector, columns: Int32Vector, label: Int64Vector) -> int:
    """Label the strong components in reverse topological order; ``label`` is -1 on entry.

    Tarjan's algorithm with an explicit stack (SIAM J. Comput. 1 (1972) 146).
    """
    n = len(label)
    arena = Arena()
    index = cast(p_int, arena.allocate(n, sizeof(cython.int)))
    low = cast(p_int, arena.allocate(n, sizeof(cython.int)))
    path = cast(p_int, arena.allocate(n, sizeof(cython.int)))
    pending = cast(p_int, arena.allocate(n, sizeof(cython.int)))
    next_arc = cast(pointer[int64_t], arena.allocate(n, sizeof(int64_t)))
    n_pending: Index = 0
    visited: Index = 0
    count: Index = 0
    with nogil:
        for root in range(n):
            depth: Index = 0 if index[root] == 0 else -1
            path[0] = root
            while depth >= 0:
                v = path[depth]
                if index[v] == 0:
                    visited += 1
                    poll_signals(visited)
                    index[v] = low[v] = visited
                    next_arc[depth] = indptr[v]
                    pending[n_pending] = v
                    n_pending += 1
                for p in range(next_arc[depth], indptr[v + 1]):
                    w = columns[p]
                    if index[w] == 0:
                        next_arc[depth] = p  # the arc is read again after the return from w
                        depth += 1
                        path[depth] = w
                        break
                    if label[w] < 0:
                        low[v] = min(low[v], low[w])
                else:
                    if low[v] == index[v]:
                        while label[v] < 0:
                            n_pending -= 1
                            label[pending[n_pending]] = count
                        count += 1
                    depth -= 1
    return count


@cfunc
@inline
@nogil
@exceptval(-1)
def poll_signals(step: Index) -> Index:
    """Let Ctrl-C interrupt a loop of cheap steps."""
    if step & 0x3FFFF == 0x3FFFF:
        with gil:
            PyErr_CheckSignals()
    return 0
