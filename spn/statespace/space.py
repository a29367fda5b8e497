"""The data that state-space exploration produces: reachability graph, and the Markov chain on its
tangible markings.
"""

from __future__ import annotations

import math
import os
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from spn.core.measure import Primitive
from spn.core.net.model import Net
from spn.statespace.packing import Halves, Ints, Markings, Whole

Floats = NDArray[np.float64]
Bools = NDArray[np.bool_]
__all__ = [
    "Bools",
    "Floats",
    "Graph",
    "Halves",
    "Ints",
    "Limits",
    "Rates",
    "StateSpace",
    "Whole",
    "available_memory",
    "compressed",
]

LARGE = 100_000  # entries from which scipy builds compressed rows
SHARE_OF_MEMORY = 0.7
UNKNOWN_MEMORY = 4e9
# By controller ("" is v2): the file with the limit, and the usage that cannot be reclaimed.
CGROUP_FILES = {
    "": ("memory.max", ("anon", "shmem")),
    "memory": ("memory.limit_in_bytes", ("total_rss", "total_shmem")),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Limits:
    """When exploration stops: ``states`` counts the markings stored, vanishing ones included where
    they are; ``memory`` is in bytes, by default most of what is available. ``bounded`` says that
    the net is known to have finitely many markings, as the expansion of a net that was explored
    has: then growth without bound, whose search takes most of the time of small spaces, is not
    sought.
    """

    states: int = 20_000_000
    memory: float = field(default_factory=lambda: SHARE_OF_MEMORY * available_memory())
    bounded: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Rates:
    """Rates q(i, j) > 0 between distinct states in compressed rows (row i = from i): targets
    ``columns[indptr[i]:indptr[i + 1]]``, ascending, without duplicates. The diagonal is implied, so
    that no method ever needs a subtraction to find it. Large chains come with ``indptr`` and
    ``columns`` of 32 bits: 12 bytes a rate.
    """

    indptr: Whole
    columns: Whole
    values: Floats

    @property
    def n(self) -> int:
        return len(self.indptr) - 1

    @property
    def starts(self) -> Ints:
        """``indptr`` as 64-bit numbers, the only ones that the solvers' kernels are compiled
        for.
        """
        return self.indptr.astype(np.int64, copy=False)

    def sources(self) -> Ints:
        """The row of every entry."""
        return np.repeat(np.arange(self.n), np.diff(self.indptr))

    def exits(self) -> Floats:
        """Total rate out of each state."""
        return np.bincount(self.sources(), self.values, self.n).astype(np.float64)


@dataclass(frozen=True, slots=True, kw_only=True)
class Graph:
    """The reachability graph over tangible and vanishing markings, in breadth-first order; state 0
    is the initial marking.

    Arc k is the firing of ``transition[k]`` in state ``source[k]`` leading to ``target[k]``, with
    ``weight[k]`` > 0: the total rate of a timed, the weight of an immediate transition. Sorted by
    source, then transition. ``parent`` and ``via`` are the state and transition that found a state
    first (-1 for the initial one).
    """

    markings: Markings
    vanishing: Bools
    parent: Whole
    via: Whole
    source: Whole
    target: Whole
    transition: Whole
    weight: Floats


@dataclass(frozen=True, slots=True, kw_only=True)
class StateSpace:
    """The Markov chain on the tangible markings of a net with exponential distributions.

    ``markings`` (n, places), packed, in breadth-first order; ``initial`` (n) the distribution over
    them at time 0; ``rates`` the generator without self-loops; ``rewards`` maps each primitive
    asked for to its mean per second in each state (n), in a large space found anew whenever it is
    read: for a firing rate the firings of immediates that a timed firing starts are counted with
    it. ``dead`` and ``stuck`` are the absorbing markings: no transition enabled, or enabled but
    every speed 0. ``arcs`` counts the timed firings; ``vanishing`` the vanishing markings, None
    where they were passed over and not counted.
    """

    net: Net
    markings: Markings
    initial: Floats
    rates: Rates
    rewards: Mapping[Primitive, Floats]
    dead: Ints
    stuck: Ints
    arcs: int
    vanishing: int | None
    details: Mapping[str, float] = field(default_factory=dict)

    @property
    def n(self) -> int:
        return len(self.markings)


def compressed(n: int, rows: Whole, columns: Whole, values: Floats) -> Rates:
    """Rates from triplets: duplicates are added, entries on the diagonal and zeros are dropped."""
    keep = (rows != columns) & (values > 0)
    if len(rows) > LARGE:
        return _compressed_large(n, rows[keep], columns[keep], values[keep])
    unique, inverse = np.unique(
        rows[keep].astype(np.int64) * n + columns[keep], return_inverse=True
    )
    total = np.bincount(inverse, values[keep], len(unique)).astype(np.float64)
    source, target = (unique // n, unique % n) if n else (unique, unique)
    indptr = np.concatenate([[0], np.cumsum(np.bincount(source, minlength=n))])
    return Rates(indptr=indptr.astype(np.int64), columns=target.astype(np.int64), values=total)


def _compressed_large(n: int, rows: Whole, columns: Whole, values: Floats) -> Rates:
    """The same in linear time; scipy is worth its import."""
    from scipy.sparse import coo_array

    matrix = coo_array((values, (rows, columns)), shape=(n, n)).tocsr()
    matrix.sum_duplicates()
    return Rates(
        indptr=matrix.indptr.astype(np.int64),
        columns=matrix.indices.astype(np.int64),
        values=matrix.data,
    )


def available_memory() -> float:
    """Return the bytes that this process can allocate, given the machine and its control groups."""
    return min(_machine_memory(), cgroup_memory())


def cgroup_memory(
    root: Path = Path("/sys/fs/cgroup"), membership: Path = Path("/proc/self/cgroup")
) -> float:
    """Return the bytes left under the tightest cgroup limit (v1 or v2); infinite without one."""
    try:
        groups = [
            line.split(":", 2) for line in membership.read_text(encoding="utf-8").splitlines()
        ]
    except OSError:
        return math.inf
    remaining = math.inf
    for _, controller, path in groups:
        if controller not in CGROUP_FILES:
            continue
        limit_file, usage_keys = CGROUP_FILES[controller]
        group = Path(path.lstrip("/"))
        for folder in (root / controller / ancestor for ancestor in (group, *group.parents)):
            with suppress(OSError, ValueError):  # not mounted here, or the limit is "max"
                limit = int((folder / limit_file).read_bytes())
                remaining = min(remaining, limit)
                usage = dict(
                    line.split()
                    for line in (folder / "memory.stat").read_text(encoding="ascii").splitlines()
                )
                remaining = min(
                    remaining, limit - sum(int(usage.get(key, 0)) for key in usage_keys)
                )
    return max(0, remaining)


def _machine_memory() -> float:
    """Bytes of memory that can be had without swapping, or half of what the machine has where that
    is not known.
    """
    try:
        with open("/proc/meminfo", encoding="ascii") as lines:
            return next(
                float(line.split()[1]) * 1024 for line in lines if line.startswith("MemAvailable")
            )
    except (OSError, StopIteration, ValueError):
        pass
    try:
        return 0.5 * os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    except (AttributeError, OSError, ValueError):
        return UNKNOWN_MEMORY
