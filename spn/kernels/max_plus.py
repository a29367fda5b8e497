"""The max-plus recursion of a net without races; see spn.simulation.max_plus."""

from typing import Any

from cython import address, cfunc, double, exceptval, inline, nogil, p_double, void
from cython.cimports.spn.kernels.common import Index, Int64Vector, Matrix


@cfunc
@inline
@nogil
@exceptval(check=False)
def wait_for(times: p_double, width: Index, ends: p_double, stride: Index) -> void:
    """Delay each of ``times`` until its own end or, with a stride of 0, until the first."""
    for k in range(width):
        times[k] = max(times[k], ends[k * stride])


def advance_cycles(
    graph: Any, delays: Matrix, ends: Matrix, latest: Matrix, row_starts: Matrix, first: Index
) -> int:
    """Compute the firing times of one cycle for each row of ``delays``, from cycle ``first`` on.

    The other matrices are ring buffers with one row per cycle. They hold the end of each replica,
    the latest end of each operation, and the latest start that used each shared draw. Returns -1,
    or an operation whose cycles have overlapped, in which case the times are not those of the net.
    """
    offsets: Int64Vector = graph.offsets
    indptr: Int64Vector = graph.indptr
    sources: Int64Vector = graph.sources
    lags: Int64Vector = graph.lags
    arrivals: Int64Vector = graph.arrivals
    rows: Int64Vector = graph.rows
    depth: Index = ends.shape[0]
    for cycle in range(delays.shape[0]):
        now: Index = (first + cycle) % depth
        before: Index = (now + depth - 1) % depth
        for v in range(latest.shape[1]):
            width: Index = offsets[v + 1] - offsets[v]
            times: p_double = address(ends[now, offsets[v]])
            for k in range(width):
                times[k] = 0.0
            for edge in range(indptr[v], indptr[v + 1]):
                u: Index = sources[edge]
                then: Index = (now + depth - lags[edge]) % depth
                if offsets[u + 1] - offsets[u] == width:
                    wait_for(times, width, address(ends[then, offsets[u]]), 1)
                else:
                    wait_for(times, width, address(latest[then, u]), 0)
                if edge == arrivals[v]:
                    for k in range(width):
                        if times[k] < latest[before, v]:
                            return v
            if rows[v] >= 0:
                if times[0] < row_starts[before, rows[v]]:
                    return v
                row_starts[now, rows[v]] = max(row_starts[now, rows[v]], times[0])
            last: double = 0.0
            for k in range(width):
                times[k] += delays[cycle, offsets[v] + k]
                last = max(last, times[k])
            latest[now, v] = last
    return -1
