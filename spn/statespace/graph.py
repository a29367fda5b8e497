"""Breadth-first construction of the reachability graph, including vanishing markings.

Narrow levels use the reference semantics, wide levels use :mod:`spn.statespace.batch`, and large
state spaces use :mod:`spn.statespace.compiled`. All three produce the same states and arcs in the
same order.
"""

from __future__ import annotations

import math
import sys
from collections.abc import Callable, Sequence
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from spn.core import budget
from spn.core.errors import (
    NotApplicableError,
    SpnError,
    make_error,
)
from spn.core.kernel_cache import exploration_is_compiled
from spn.core.net import semantics
from spn.core.net.model import Marking, Net, Timed, initial_marking
from spn.core.net.semantics import Rules
from spn.statespace import batch as many
from spn.statespace.limits import Watch
from spn.statespace.packing import pack_markings
from spn.statespace.space import Bools, Floats, Graph, Ints, Limits
from spn.statespace.unboundedness import DisconnectedPathError, fullest, path_to

NARROW = 12  # states of a level up to which the plain semantics is faster than array arithmetic
BLOCK = 50_000  # states expanded at a time
# bounds states x transitions x places of a block, so that limits are checked in time
BLOCK_CELLS = 500_000_000
# State counts at which the kernel pays off if it is in memory, cached on disk, or uncompiled.
WARM, LOADED, UNCOMPILED = 300, 3_000, 30_000
# Measured peak memory without the kernel, excluding the markings themselves.
BYTES_PER_STATE = 400
BYTES_PER_ARC = 190
MASK = 2**64 - 1
MAX_TOKENS = 2**63 - 1


class _Level(NamedTuple):
    """The arcs and successors of one search level, sorted by source and transition."""

    source: Ints
    transition: Ints
    weight: Floats
    after: Ints
    vanishing: Bools


def distribution_rates(net: Net) -> dict[int, float]:
    """Return each timed transition's exponential rate at unit speed, including its scale.

    Raises ValueError for other distributions. Apply :mod:`spn.core.net.phase_expansion` first.
    """
    rates = {}
    for i, t in enumerate(net.transitions):
        if isinstance(t, Timed):
            phases = t.distribution.phase_type()
            scale = getattr(t.scale, "value", None)
            if phases is None or len(phases.alpha) != 1 or scale is None or not scale > 0:
                raise ValueError(f"{t.name} is not exponential")
            rates[i] = -phases.generator[0][0] / float(scale)
    return rates


Canonical = Callable[[Ints], Ints]


class Covered(Exception):
    """Growth was detected among canonical markings, which give no valid firing sequence."""


def explore_graph(
    net: Net,
    limits: Limits,
    *,
    narrow: int = NARROW,
    compiled: int | None = None,
    canonical: Canonical | None = None,
) -> Graph:
    """Build the reachability graph of an exponential net.

    Parameters
    ----------
    net : Net
        A net whose distributions are all exponential.
    limits : Limits
        Maximum number of states and memory.
    narrow : int, optional
        Levels with at most this many states are expanded one marking at a time.
    compiled : int, optional
        State count above which the kernel is used, except with links or ``canonical``.
    canonical : callable, optional
        Maps an array of markings (rows) to representatives of their symmetry classes.

    Returns
    -------
    Graph

    Raises
    ------
    AnalysisError
        If the net is unbounded or exceeds the limits.
    SemanticsError
        If behaviour is undefined in a reachable marking.
    Covered
        If growth is detected among canonical markings.
    """
    graph = small_graph(net, limits, narrow=narrow, compiled=compiled, canonical=canonical)
    return large_graph(net, limits) if graph is None else graph


def small_graph(
    net: Net,
    limits: Limits,
    *,
    narrow: int = NARROW,
    compiled: int | None = None,
    canonical: Canonical | None = None,
) -> Graph | None:
    """Build the graph without the kernel, or return None if the kernel should be used."""
    return _Search(
        net, limits, narrow, kernel_from() if compiled is None else compiled, canonical
    ).run()


def kernel_from() -> int:
    """Return the state count at which the kernel pays off, including its start-up time."""
    if "spn.statespace.kernels" in sys.modules:
        return WARM
    return LOADED if exploration_is_compiled() else UNCOMPILED


def large_graph(net: Net, limits: Limits) -> Graph:
    """Build the graph with the kernel. The net must have no transfers."""
    from spn.statespace.large import search

    r = semantics.rules(net)
    explored = search(r, distribution_array(net), limits, chain=False).run()
    assert explored is not None
    arcs = np.diff(explored.indptr)
    immediate = np.zeros(len(net.transitions), dtype=bool)
    immediate[list(r.immediates)] = True
    vanishing = np.zeros(len(arcs), dtype=bool)
    has_arcs = arcs > 0
    vanishing[has_arcs] = immediate[explored.transition[explored.indptr[:-1][has_arcs]]]
    source = np.repeat(np.arange(len(arcs), dtype=np.int32), arcs)
    return Graph(
        markings=explored.markings,
        vanishing=vanishing,
        parent=explored.parent,
        via=explored.via,
        source=source,
        target=explored.columns,
        transition=explored.transition,
        weight=explored.values,
    )


def distribution_array(net: Net) -> Floats:
    """Return :func:`distribution_rates` as an array, with 0 for immediate transitions."""
    rates = distribution_rates(net)
    return np.array([rates.get(t, 0.0) for t in range(len(net.transitions))])


class _Table:
    """Markings indexed in discovery order, with a 64-bit hash checked for collisions."""

    def __init__(self, first: Marking) -> None:
        self.places = len(first)
        self.rows: Ints = np.zeros((256, max(1, self.places)), dtype=np.int64)
        self.count = 0
        self.seed = 0
        self._rehash()
        self.add_one(first)

    def _rehash(self) -> None:
        rng = np.random.default_rng(self.seed)
        self.seed += 1
        self.multipliers: NDArray[np.uint64] = rng.integers(
            1, MASK, size=max(1, self.places), dtype=np.uint64, endpoint=True
        ) | np.uint64(1)
        self.plain = self.multipliers.tolist()
        self.index: dict[int, int] = {}
        for i, key in enumerate(self._keys(self.rows[: self.count]).tolist()):
            if key in self.index:
                return self._rehash()
            self.index[key] = i

    def _keys(self, rows: Ints) -> NDArray[np.uint64]:
        keys = np.zeros(len(rows), dtype=np.uint64)
        for column, multiplier in enumerate(self.multipliers):
            keys += rows[:, column].astype(np.uint64) * multiplier
        return keys

    def _reserve(self, count: int) -> None:
        if count > len(self.rows):
            grown = np.zeros((max(count, 2 * len(self.rows)), self.rows.shape[1]), dtype=np.int64)
            grown[: self.count] = self.rows[: self.count]
            self.rows = grown

    def add_one(self, marking: Marking) -> int:
        row = marking or (0,)
        key = sum(a * b for a, b in zip(row, self.plain, strict=True)) & MASK
        state = self.index.get(key)
        if state is not None:
            if tuple(self.rows[state].tolist()) == row:
                return state
            self._rehash()
            return self.add_one(marking)
        self._reserve(self.count + 1)
        self.rows[self.count] = row
        self.index[key] = self.count
        self.count += 1
        return self.count - 1

    def add(self, rows: Ints) -> Ints:
        """Return the index of each row, adding new ones in order of first appearance."""
        unique, first, inverse = np.unique(self._keys(rows), return_index=True, return_inverse=True)
        keys = unique.tolist()
        ids = np.array([self.index.get(k, -1) for k in keys], dtype=np.int64)
        new = np.flatnonzero(ids < 0)
        new = new[np.argsort(first[new])]
        ids[new] = np.arange(self.count, self.count + len(new))
        self._reserve(self.count + len(new))
        self.rows[self.count : self.count + len(new)] = rows[first[new]]
        if not np.array_equal(self.rows[ids[inverse]], rows):  # two markings with one hash
            self._rehash()
            return self.add(rows)
        self.index.update((keys[i], self.count + k) for k, i in enumerate(new.tolist()))
        self.count += len(new)
        return ids[inverse]


class _Search:
    def __init__(
        self, net: Net, limits: Limits, narrow: int, compiled: int, canonical: Canonical | None
    ) -> None:
        self.net, self.limits, self.narrow, self.compiled, self.canonical = (
            net,
            limits,
            narrow,
            compiled,
            canonical,
        )
        self.rules: Rules = semantics.rules(net)
        self.batch = many.batch(self.rules)
        self.distribution = distribution_rates(net)
        self.per_timed = np.array([self.distribution[t] for t in self.rules.timed])
        self.table = _Table(initial_marking(net))
        self.parent, self.via = [np.array([-1])], [np.array([-1])]
        nothing = np.zeros(0, dtype=np.int64)
        self.levels: list[tuple[Ints, Ints, Ints, Floats]] = [
            (nothing, nothing, nothing, np.zeros(0))
        ]
        self.vanishing: list[Bools] = [np.zeros(0, dtype=bool)]
        self.arcs = 0
        self.watch = Watch(self.rules, limits)

    def run(self) -> Graph | None:
        start = 0
        successors = min(self.limits.states, BLOCK_CELLS // max(1, self.table.places))
        block = min(BLOCK, max(1, int(successors) // max(1, len(self.net.transitions))))
        while start < self.table.count:
            budget.check()
            if self.table.count > self.compiled and self._kernel_applies():
                return None
            end = min(self.table.count, start + block)
            self._expand_level(start, end)
            if self.watch.due(self.table.count, self._bytes()):
                self._look()
            start = end
        return self._graph()

    def _kernel_applies(self) -> bool:
        return self.canonical is None and not self.batch.transfers and self.table.places > 0

    def _look(self) -> None:
        if self.canonical is None:
            return self.watch.look(self, self._bytes(), self.arcs)
        try:
            self.watch.look(self, self._bytes(), self.arcs)
        except DisconnectedPathError:
            raise Covered from None
        except SpnError as error:
            if error.diagnostics[0].code == "E0600":
                raise Covered from None
            raise

    def _bytes(self) -> float:
        return (
            self.table.count * (8.0 * self.table.places + BYTES_PER_STATE)
            + self.arcs * BYTES_PER_ARC
        )

    # --- the History protocol

    @property
    def count(self) -> int:
        return self.table.count

    def _rows(self) -> Ints:
        return self.table.rows[: self.table.count, : self.table.places]

    def most(self) -> Ints:
        most: Ints = self._rows().max(axis=0)
        return most

    def ends(self) -> list[int]:
        rows = self._rows()
        return list(
            dict.fromkeys(
                [
                    len(rows) - 1,
                    *(rows[:, fullest(self.most())].argmax(axis=0).tolist() if rows.size else []),
                ]
            )
        )

    def path(self, state: int, max_length: int) -> list[Marking]:
        self.parent = [np.concatenate(self.parent)]
        return [
            tuple(m) for m in self._rows()[path_to(state, self.parent[0])[-max_length:]].tolist()
        ]

    def _graph(self) -> Graph:
        source, target, transition, weight = (
            np.concatenate(x) for x in zip(*self.levels, strict=True)
        )
        return Graph(
            markings=pack_markings(self._rows()),
            vanishing=np.concatenate(self.vanishing),
            parent=np.concatenate(self.parent),
            via=np.concatenate(self.via),
            source=source,
            target=target,
            transition=transition,
            weight=weight,
        )

    def _expand_level(self, start: int, end: int) -> None:
        wide = end - start > self.narrow
        rows = self.table.rows[start:end, : self.table.places]
        level = self._expand_batch(rows) if wide else self._expand_each(rows)
        before = self.table.count
        after = level.after if self.canonical is None else self.canonical(level.after)
        if wide and self.table.places:
            target = self.table.add(after)
        else:
            target = np.array(
                [self.table.add_one(tuple(m)) for m in after.tolist()], dtype=np.int64
            )
        new = np.flatnonzero(target >= before)
        _, first = np.unique(target[new], return_index=True)
        self.parent.append(level.source[new[first]] + start)
        self.via.append(level.transition[new[first]])
        self.levels.append((level.source + start, target, level.transition, level.weight))
        self.vanishing.append(level.vanishing)
        self.arcs += len(target)

    def _expand_each(self, rows: Ints) -> _Level:
        arcs: list[tuple[int, int, float]] = []
        after: list[Marking] = []
        vanishing = np.zeros(len(rows), dtype=bool)
        for i, row in enumerate(rows.tolist()):
            m = tuple(row)
            firings = [(t, float(w)) for t, w in semantics.enabled_immediates(self.rules, m)]
            vanishing[i] = bool(firings)
            for t, w in firings or self._timed_rates(m):
                arcs.append((i, t, w))
                after.append(semantics.fire(self.rules, t, m))
        source, transition, weight = zip(*arcs, strict=True) if arcs else ((), (), ())
        return _Level(
            _ints(source),
            _ints(transition),
            np.array(weight, dtype=np.float64),
            self._array(after),
            vanishing,
        )

    def _timed_rates(self, m: Marking) -> list[tuple[int, float]]:
        rates = semantics.clock_rates(self.rules, m)
        total = [
            (t, self.distribution[t] * x * semantics.running_clocks(self.rules, t, m))
            for t, x in rates.items()
            if x > 0
        ]
        return [(t, _finite(self.net, t, w)) for t, w in total]

    def _array(self, markings: list[Marking]) -> Ints:
        try:
            return np.array(markings, dtype=np.int64).reshape(len(markings), len(self.net.places))
        except OverflowError:
            place = next(p for m in markings for p, k in enumerate(m) if k > MAX_TOKENS)
            raise _overflow(self.net, place) from None

    def _expand_batch(self, rows: Ints) -> _Level:
        row, transition, weight, vanishing = many.choices(self.batch, rows)
        tangible = np.flatnonzero(~vanishing)
        clocks = many.clocks(self.batch, rows[tangible])
        with np.errstate(over="ignore"):  # reported with the transition's name below
            rate = self.per_timed * clocks.rate * clocks.run
        at, column = np.nonzero(rate > 0)
        timed = np.array(self.rules.timed, dtype=np.int64)
        source = np.concatenate([row, tangible[at]])
        transition = np.concatenate([transition, timed[column]])
        weight = np.concatenate([weight, rate[at, column]])
        for k in np.flatnonzero(~np.isfinite(weight)).tolist():
            _finite(self.net, int(transition[k]), float(weight[k]))
        order = np.lexsort((transition, source))
        source, transition, weight = source[order], transition[order], weight[order]
        return _Level(source, transition, weight, self._fire(rows, source, transition), vanishing)

    def _fire(self, rows: Ints, source: Ints, transition: Ints) -> Ints:
        after = np.empty((len(source), rows.shape[1]), dtype=np.int64)
        for t in np.unique(transition).tolist():
            at = np.flatnonzero(transition == t)
            before = rows[source[at]]
            try:
                after[at] = many.fire(self.batch, t, before)
            # A marking-dependent multiplicity can exceed int64.
            except OverflowError:
                return self._array(
                    [semantics.fire(self.rules, t, tuple(m)) for m in before.tolist()]
                )
        # A negative count can only come from int64 overflow.
        if len(after) and after.min() < 0:
            raise _overflow(self.net, int(np.argmin(after.min(axis=0))))
        return after


def _overflow(net: Net, index: int) -> SpnError:
    place = net.places[index]
    return make_error(
        NotApplicableError,
        "E0603",
        f"place {place.name} gets more than {MAX_TOKENS:,} tokens",
        span=place.span,
        help="the net may be unbounded, or a multiplicity grows without limit",
    )


def _finite(net: Net, t: int, weight: float) -> float:
    if not math.isfinite(weight):
        transition = net.transitions[t]
        raise make_error(
            NotApplicableError,
            "E0603",
            f"the rate of {transition.name} overflows",
            span=transition.span,
            help="scale the model's units",
        )
    return weight


def _ints(values: Sequence[int]) -> Ints:
    return np.array(values, dtype=np.int64)
