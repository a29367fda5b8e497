"""Exact elimination of vanishing markings.

The *passage* of a vanishing marking is the distribution of the next tangible marking, together with
the expected reward collected until then. Passages are computed per strongly connected component, in
reverse topological order. Loops are solved by subtraction-free state reduction (Grassmann, Taksar
and Heyman, Oper. Res. 33 (1985) 1107), which is accurate however small the exit probability. A loop
without exit is a timeless trap.
"""

import math
from collections.abc import Iterator, Sequence

import numpy as np

from spn.core.arrays import Flags, Floats, Ints, number_within_groups
from spn.core.errors import (
    LimitExceededError,
    NotApplicableError,
    SemanticsError,
    SpnError,
    make_error,
)
from spn.core.immutable import immutable
from spn.core.net import semantics
from spn.core.net.semantics import Rules
from spn.statespace.components import strong_components
from spn.statespace.space import Graph, compressed
lazy from spn.statespace.unboundedness import path_to, sequence

ENTRY = 32  # bytes per passage entry, including spare capacity
LARGEST_LOOP = 4_000  # vanishing markings of one loop; it is solved as a dense system


@immutable()
class Passages:
    """Exit distributions and expected rewards of the vanishing states.

    State v owns the slice ``first[v] : first[v] + count[v]`` of ``targets`` and ``probabilities``,
    which is empty for a tangible state. ``rewards`` has shape (states, rewards).
    """

    first: Ints
    count: Ints
    targets: Ints
    probabilities: Floats
    rewards: Floats

    def list_outcomes(self, states: Ints) -> tuple[Ints, Ints, Floats]:
        """Return the position in ``states``, the tangible end and the probability of each outcome.

        A tangible state is its own only outcome. Those outcomes come first.
        """
        if not len(self.targets):
            return np.arange(len(states)), states, np.ones(len(states))
        direct = np.flatnonzero(self.count[states] == 0)
        via, at = ranges(self.first[states], self.count[states])
        return (
            np.concatenate([direct, via]),
            np.concatenate([states[direct], self.targets[at]]),
            np.concatenate([np.ones(len(direct)), self.probabilities[at]]),
        )


def ranges(first: Ints, count: Ints) -> tuple[Ints, Ints]:
    """Concatenate ``range(first[i], first[i] + count[i])``; return each i and value."""
    count = count.astype(np.int64, copy=False)
    position = np.repeat(np.arange(len(first)), count)
    return position, first[position] + number_within_groups(count)


def passages(r: Rules, graph: Graph, values: Floats, memory: float = math.inf) -> Passages:
    """Compute all passages, given impulse rewards of shape (arcs, rewards).

    Raises SemanticsError for a timeless trap, and AnalysisError if the passages need more than
    ``memory`` bytes.
    """
    solver = _PassageBuilder(graph, values, memory)
    for loops, singles in _leaves_first(graph):
        for loop in loops:
            solver.loop(r, loop)
        solver.singles(singles)
    return solver.result()


def _leaves_first(graph: Graph) -> Iterator[tuple[list[Ints], Ints]]:
    """Yield (loops, loop-free states) of the vanishing graph in reverse topological layers."""
    states = np.flatnonzero(graph.vanishing)
    if not len(states):
        return
    number = np.cumsum(graph.vanishing) - 1
    inner = np.flatnonzero(graph.vanishing[graph.source] & graph.vanishing[graph.target])
    source = number[graph.source[inner]]
    target = number[graph.target[inner]]
    structure = compressed(len(states), source, target, np.ones(len(inner)))
    count, label = strong_components(structure.indptr, structure.columns)
    looping = np.bincount(label, minlength=count) > 1
    looping[label[source[source == target]]] = True
    # from each component to those that lead to it
    order = compressed(count, label[target], label[source], np.ones(len(inner)))
    waiting = np.bincount(order.columns, minlength=count)
    by_label = np.argsort(label, kind="stable")
    ordered = states[by_label]
    ends = np.searchsorted(label[by_label], np.arange(count + 1))
    wave = np.flatnonzero(waiting == 0)
    while len(wave):
        is_loop = looping[wave]
        loops, firsts = wave[is_loop].tolist(), ends[wave[~is_loop]]
        yield [ordered[ends[c] : ends[c + 1]] for c in loops], ordered[firsts]
        _, at = ranges(order.indptr[wave], order.indptr[wave + 1] - order.indptr[wave])
        before, times = np.unique(order.columns[at], return_counts=True)
        waiting[before] -= times
        wave = before[waiting[before] == 0]


class _PassageBuilder:
    """Incremental builder of :class:`Passages`."""

    def __init__(self, graph: Graph, values: Floats, memory: float) -> None:
        n = len(graph.markings)
        self.memory = memory
        self.graph = graph
        self.values = values
        self.start = np.searchsorted(graph.source, np.arange(n + 1))
        self.rewards = np.zeros((n, values.shape[1]))
        self.first = np.zeros(n, dtype=np.int64)
        self.count = np.zeros(n, dtype=np.int64)
        self.targets = np.zeros(64, dtype=np.int64)
        self.probabilities = np.zeros(64)
        self.used = 0

    def singles(self, states: Ints) -> None:
        """Compute the passages of loop-free states by mixing those of their successors."""
        rows, targets, probabilities, gain = self._outside(
            states, np.zeros(len(self.graph.markings), dtype=bool)
        )
        self.rewards[states] = gain
        self._store(states, rows, targets, probabilities)

    def _list_firings(self, states: Ints) -> tuple[Ints, Ints, Floats]:
        """Return the position in ``states``, the arc and the probability of each of their firings."""
        row, arc = ranges(self.start[states], self.start[states + 1] - self.start[states])
        weight = self.graph.weight[arc]
        return row, arc, weight / np.bincount(row, weight, len(states))[row]

    def _outside(self, states: Ints, inside: Flags) -> tuple[Ints, Ints, Floats, Floats]:
        """Follow firings from ``states`` to tangible states without entering ``inside``.

        Returns (position in ``states``, target, probability) per exit, and each state's expected
        reward from its own firing and those that follow outside.
        """
        row, arc, share = self._list_firings(states)
        target = self.graph.target[arc]
        collected = share[:, None] * (
            self.values[arc] + np.where(inside[target][:, None], 0.0, self.rewards[target])
        )
        gain = np.zeros((len(states), self.values.shape[1]))
        np.add.at(gain, row, collected)
        # The passages of the targets outside are complete, since successors come first.
        leaving = np.flatnonzero(~inside[target])
        via, ends, probabilities = self.result().list_outcomes(target[leaving])
        exits = leaving[via]
        return row[exits], ends, share[exits] * probabilities, gain

    def _store(self, states: Ints, rows: Ints, targets: Ints, probabilities: Floats) -> None:
        """Store passages, summing entries with the same target."""
        n = len(self.graph.markings)
        unique, inverse = np.unique(rows * n + targets, return_inverse=True)
        row = unique // n
        size = len(unique)
        if (self.used + size) * ENTRY > self.memory:
            raise _too_much(self.memory, self.graph)
        while self.used + size > len(self.targets):
            self.targets = np.concatenate([self.targets, np.zeros_like(self.targets)])
            self.probabilities = np.concatenate(
                [self.probabilities, np.zeros_like(self.probabilities)]
            )
        self.targets[self.used : self.used + size] = unique % n
        self.probabilities[self.used : self.used + size] = np.bincount(inverse, probabilities, size)
        self.count[states] = np.bincount(row, minlength=len(states))
        self.first[states] = self.used + np.searchsorted(row, np.arange(len(states)))
        self.used += size

    def loop(self, r: Rules, states: Ints) -> None:
        """Compute the passages of a strongly connected component by state reduction."""
        if len(states) > LARGEST_LOOP:
            raise _too_large(r, self.graph, states)
        inside = np.zeros(len(self.graph.markings), dtype=bool)
        inside[states] = True
        rows, targets, probabilities, gain = self._outside(states, inside)
        if len(rows) == 0:
            raise _trap(r, self.graph, states)
        column, inverse = np.unique(targets, return_inverse=True)
        exits = np.zeros((len(states), len(column)))
        np.add.at(exits, (rows, inverse), probabilities)
        within = np.zeros((len(states), len(states)))
        row, arc, share = self._list_firings(states)
        stays = inside[self.graph.target[arc]]
        np.add.at(
            within,
            (row[stays], np.searchsorted(states, self.graph.target[arc[stays]])),
            share[stays],
        )
        reduced, self.rewards[states] = reduce_loop(within, exits, gain)
        at = np.nonzero(reduced)
        self._store(states, at[0], column[at[1]], reduced[at])

    def result(self) -> Passages:
        return Passages(
            self.first,
            self.count,
            self.targets[: self.used],
            self.probabilities[: self.used],
            self.rewards,
        )


def reduce_loop(inside: Floats, exits: Floats, gain: Floats) -> tuple[Floats, Floats]:
    """Solve (I - inside) X = exits and (I - inside) G = gain without subtraction.

    The rows of [inside | exits] are probability vectors. Each pivot is the sum of outgoing
    probabilities, so accuracy holds even for an exit probability of 1e-300.
    """
    a = inside.copy()
    x = exits.copy()
    g = gain.copy()
    n = len(a)
    for k in range(n - 1, -1, -1):
        out = a[k, :k].sum() + x[k].sum()
        a[k, :k] /= out
        x[k] /= out
        g[k] /= out
        into = a[:k, k].copy()
        a[:k, :k] += np.outer(into, a[k, :k])
        x[:k] += np.outer(into, x[k])
        g[:k] += np.outer(into, g[k])
    for k in range(n):
        x[k] += a[k, :k] @ x[:k]
        g[k] += a[k, :k] @ g[:k]
    return x, g


def _too_large(r: Rules, graph: Graph, states: Ints) -> SpnError:
    first = semantics.marking_text(r.net, tuple(graph.markings[states[0]].tolist()))
    return make_error(
        NotApplicableError,
        "E0605",
        f"a zero-time loop runs through {len(states):,} vanishing markings, {first} among them; "
        f"at most {LARGEST_LOOP:,} are solved",
        help="give the immediate transitions priorities to reduce their interleavings, or simulate",
    )


def _too_much(memory: float, graph: Graph) -> SpnError:
    return make_error(
        LimitExceededError,
        "E0602",
        f"the paths through {int(graph.vanishing.sum()):,} vanishing markings take more than "
        f"{memory / 1e9:.2g} GB of memory",
        help="give the immediate transitions priorities to reduce their interleavings, or simulate",
    )


def _trap(r: Rules, graph: Graph, states: Ints) -> SpnError:
    loop = np.isin(graph.source, states)
    names = list(dict.fromkeys(r.net.transitions[t].name for t in graph.transition[loop].tolist()))
    first = int(states.min())
    path = path_to(first, graph.parent)
    firings: Sequence[int] = [int(graph.via[s]) for s in path[1:]]
    entered = semantics.marking_text(r.net, tuple(graph.markings[first].tolist()))
    reached = f"entered in marking {entered}, " + (
        f"reached by {sequence(r, firings)}" if firings else "the initial one"
    )
    return make_error(
        SemanticsError,
        "E0604",
        f"zero-time loop without exit: {', '.join(names)}",
        span=next((t.span for t in r.net.transitions if t.name == names[0]), None),
        label="immediate transitions that enable each other for ever",
        help="let time pass in the loop, or give it an exit",
        notes=(reached,),
    )
