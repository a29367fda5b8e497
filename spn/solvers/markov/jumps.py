"""The jump chain of a Markov chain, transposed once for all the sparse solvers."""

import numpy as np

from spn import kernels
from spn.core.arrays import Floats, Int32s, Ints
from spn.core.immutable import immutable
from spn.statespace.space import Rates


@immutable()
class JumpChain:
    """The transposed jump matrix T of a chain without absorbing states.

    T(i, j) = rate(j, i) / exits[j] is stored in CSR form as `starts`, `sources` and `values`. Its
    fixed point is the flow, probability times exit rate. `columns` holds the targets of `rates` as
    32-bit integers.
    """

    rates: Rates
    columns: Int32s
    exits: Floats
    starts: Ints
    sources: Int32s
    values: Floats

    @property
    def n(self) -> int:
        """The number of states."""
        return len(self.exits)

    @property
    def rows(self) -> tuple[Ints, Int32s, Floats]:
        """The arrays of T, as the kernels take them."""
        return self.starts, self.sources, self.values


@immutable()
class Solution:
    """A stationary distribution, its estimated L1 error (inf on failure) and the work done."""

    pi: Floats
    error: float
    work: str = ""


def build_jump_chain(rates: Rates) -> JumpChain:
    """Build the jump chain in linear time, using 12 bytes per rate."""
    n = rates.n
    count = len(rates.values)
    columns = rates.columns.astype(np.int32, copy=False)
    exits = np.empty(n)
    kernels.exit_rates(rates.starts, rates.values, exits)
    starts = np.zeros(n + 1, dtype=np.int64)
    sources = np.empty(count, dtype=np.int32)
    values = np.empty(count)
    kernels.transpose_jumps(rates.starts, columns, rates.values, exits, starts, sources, values)
    return JumpChain(rates, columns, exits, starts, sources, values)


def _search(indptr: Ints, columns: Int32s) -> tuple[int, int]:
    """Return the number of states reachable from state 0, and their breadth-first levels."""
    queue = np.zeros(len(indptr) - 1, np.int32)
    seen = np.zeros(len(indptr) - 1, np.uint8)
    seen[0] = 1
    return kernels.breadth_first(indptr, columns, queue, 1, seen)


def is_irreducible(jumps: JumpChain) -> bool:
    """Return whether all states communicate."""
    directions = ((jumps.rates.starts, jumps.columns), (jumps.starts, jumps.sources))
    return all(_search(indptr, columns)[0] == jumps.n for indptr, columns in directions)


def depth(jumps: JumpChain) -> int:
    """Count the levels of a breadth-first search from state 0."""
    return _search(jumps.rates.starts, jumps.columns)[1]


def undirected_depth(jumps: JumpChain) -> int:
    """Count the breadth-first levels of the undirected graph. Each level is a separator."""
    rows = np.diff(jumps.rates.starts), np.diff(jumps.starts)
    along = np.arange(len(jumps.columns)) + np.repeat(jumps.starts[:-1], rows[0])
    against = np.arange(len(jumps.sources)) + np.repeat(jumps.rates.starts[1:], rows[1])
    both = np.empty(len(along) + len(against), dtype=np.int32)
    both[along] = jumps.columns
    both[against] = jumps.sources
    return _search(jumps.rates.starts + jumps.starts, both)[1]


def count_levels(jumps: JumpChain, enough: float) -> int:
    """Return the undirected depth, or the cheaper directed depth if that is below `enough`.

    Long backward arcs, as from the last phase of a clock, can make the directed depth much larger.
    """
    levels = depth(jumps)
    return levels if levels < enough else undirected_depth(jumps)


def unbalance(jumps: JumpChain, flow: Floats) -> float:
    """Return the sum of |inflow - outflow| over the states, relative to the total flow."""
    error, total = kernels.unbalance(*jumps.rows, flow)
    return float(error / total) if total > 0 else float("inf")


def flow_to_probabilities(jumps: JumpChain, flow: Floats) -> Floats:
    """Convert flows to probabilities, clipping negative rounding errors."""
    pi = np.maximum(flow, 0.0) / jumps.exits
    total = pi.sum()
    return pi / total if total > 0 else pi
