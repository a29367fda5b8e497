"""The max-plus recursion of a net without races; see spn.simulation.max_plus."""

from typing import Any

from cython import address, bint, cast, cclass, cfunc, double, exceptval, final, p_double, void
from cython.cimports.spn.kernels.common import Index, Int64Vector, Matrix, Vector


@cfunc
@exceptval(check=False)
def find_latest(times: p_double, width: Index) -> double:
    """Return the largest of some times."""
    latest: double = 0.0
    for k in range(width):
        latest = max(latest, times[k])
    return latest


@cfunc
@exceptval(check=False)
def average_times(times: p_double, width: Index) -> double:
    """Return the mean of some times."""
    total: double = 0.0
    for k in range(width):
        total += times[k]
    return total / width


@cfunc
@exceptval(check=False)
def wait_for(times: p_double, width: Index, ends: p_double, count: Index) -> void:
    """Delay each of ``times`` until its own end or, if their numbers differ, until all ends."""
    if count == width:
        for k in range(width):
            times[k] = max(times[k], ends[k])
    else:
        latest: double = find_latest(ends, count)
        for k in range(width):
            times[k] = max(times[k], latest)


@cfunc
@exceptval(check=False)
def is_any_earlier(times: p_double, width: Index, limits: p_double) -> bint:
    """Return whether a time is before its own limit."""
    count: Index = 0
    for k in range(width):
        count += times[k] < limits[k]
    return count > 0


@final
@cclass
class Recursion:
    """Computes cycles with the arrays of a PrecedenceGraph and a DelaySampler.

    It updates the arrays of a State. ``times`` holds those of the current operation.
    """

    widths: Int64Vector
    offsets: Int64Vector
    depths: Int64Vector
    indptr: Int64Vector
    sources: Int64Vector
    lags: Int64Vector
    overtaking: Int64Vector
    rows: Int64Vector
    draw_offsets: Int64Vector
    table_offsets: Int64Vector
    tables: Vector
    scales: Vector
    shifts: Vector
    is_measured: Int64Vector
    ends: Vector
    row_starts: Matrix
    waits: Vector
    times: Vector

    def __init__(self, graph: Any, sampler: Any, state: Any) -> None:
        self.widths = graph.widths
        self.offsets = graph.offsets
        self.depths = graph.depths
        self.indptr = graph.indptr
        self.sources = graph.sources
        self.lags = graph.lags
        self.overtaking = graph.overtaking
        self.rows = graph.rows
        self.draw_offsets = sampler.draw_offsets
        self.table_offsets = sampler.table_offsets
        self.tables = sampler.tables
        self.scales = sampler.scales
        self.shifts = sampler.shifts
        self.is_measured = state.is_measured
        self.ends = state.ends
        self.row_starts = state.row_starts
        self.waits = state.waits
        self.times = state.ends[: graph.widths.max()].copy()

    def advance(self, draws: Matrix, first: Index) -> int:
        """Compute one cycle for each row of ``draws``, from cycle ``first`` on.

        Returns -1, or an operation whose cycles have overlapped, in which case the times are not
        those of the net.
        """
        for row in range(draws.shape[0]):
            for v in range(self.widths.shape[0]):
                self.start(v, first + row)
                if self.overlaps(v, first + row):
                    return v
                self.add_delays(v, address(draws[row, 0]))
                self.finish(v, first + row)
        return -1

    @cfunc
    @exceptval(check=False)
    def get_ends(self, v: Index, cycle: Index) -> p_double:
        """Return the ends of the replicas of an operation in a recent cycle."""
        depth: Index = self.depths[v]
        slot: Index = (cycle + depth) % depth if depth > 1 else 0
        return address(self.ends[self.offsets[v] + slot * self.widths[v]])

    @cfunc
    @exceptval(check=False)
    def start(self, v: Index, cycle: Index) -> void:
        """Set the times at which the replicas of an operation have all their inputs."""
        times: p_double = address(self.times[0])
        width: Index = self.widths[v]
        for k in range(width):
            times[k] = 0.0
        for edge in range(self.indptr[v], self.indptr[v + 1]):
            u: Index = self.sources[edge]
            wait_for(times, width, self.get_ends(u, cycle - self.lags[edge]), self.widths[u])

    @cfunc
    @exceptval(check=False)
    def overlaps(self, v: Index, cycle: Index) -> bint:
        """Return whether a job starts while the previous cycle uses its servers or its draw."""
        times: p_double = address(self.times[0])
        width: Index = self.widths[v]
        if self.overtaking[v]:
            previous: double = find_latest(self.get_ends(v, cycle - 1), width)
            for k in range(width):
                if times[k] < previous:
                    return True
        if self.rows[v] < 0:
            return False
        wait_for(address(self.row_starts[cycle % 2, self.rows[v]]), width, times, width)
        return is_any_earlier(times, width, address(self.row_starts[1 - cycle % 2, self.rows[v]]))

    @cfunc
    @exceptval(check=False)
    def add_delays(self, v: Index, draws: p_double) -> void:
        """Turn the starts of an operation into its ends."""
        times: p_double = address(self.times[0])
        width: Index = self.widths[v]
        scale: double = self.scales[v]
        shift: double = self.shifts[v]
        first: Index = self.draw_offsets[v]
        if first < 0:
            for k in range(width):
                times[k] += shift
        elif self.table_offsets[v] < 0:
            for k in range(width):
                times[k] += shift + scale * draws[first + k]
        else:
            table: p_double = address(self.tables[self.table_offsets[v]])
            for k in range(width):
                times[k] += shift + scale * table[cast(Index, draws[first + k])]

    @cfunc
    @exceptval(check=False)
    def finish(self, v: Index, cycle: Index) -> void:
        """Record how long the tokens of an operation have stayed, and store its ends."""
        times: p_double = address(self.times[0])
        width: Index = self.widths[v]
        for edge in range(self.indptr[v], self.indptr[v + 1]):
            if self.is_measured[edge]:
                u: Index = self.sources[edge]
                arrivals: p_double = self.get_ends(u, cycle - self.lags[edge])
                arrival: double = average_times(arrivals, self.widths[u])
                self.waits[edge] += average_times(times, width) - arrival
        ends: p_double = self.get_ends(v, cycle)
        for k in range(width):
            ends[k] = times[k]
