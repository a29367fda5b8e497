"""Replays a path of the product with all stamps, to confirm that its gradient is as old as it claims."""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Hashable, Iterator
from typing import Any

import numpy as np

from spn import kernels
from spn.core import budget
from spn.core.arrays import Ints, compute_indptr
from spn.core.compiled import compile_net
from spn.core.compiled.log import encode_firing
from spn.core.grouping import index_items
from spn.core.immutable import immutable
from spn.core.net.model import Timed, initial_marking
from spn.routes.gradients.route import GradientFlow
from spn.routes.gradients.rules import StampRules
from spn.solvers.verification.stamp_product import StampProduct, Step
from spn.statespace.abstraction.graphs import AbstractGraph, Walk
from spn.statespace.properties import COMPILE_WORK

MAX_ROUNDS = 200  # of a cycle, within which the stamps of all tokens must repeat


@immutable(kw_only=True)
class StaleRun:
    """A run of the untimed net that ends by applying an old gradient. Firings are indices.

    Attributes
    ----------
    before, cycle, after : list of int
        Its parts. If there is a cycle, it may be made any number of times.
    read, start : int
        The transition that reads the gradient's parameters, and the firings before it does so.
    updates, cycle_updates : int
        The staleness without the cycle, and what each repetition adds.
    waiting : set of int
        The timed transitions that are enabled throughout the cycle, and do not fire.
    overtaking : set of int
        The transitions of which a later clock may expire before an earlier one.
    """

    before: list[int]
    cycle: list[int]
    after: list[int]
    read: int
    start: int
    updates: int
    cycle_updates: int
    waiting: set[int]
    overtaking: set[int]

    @property
    def staleness(self) -> float:
        """The largest staleness that it can reach."""
        return math.inf if self.cycle else self.updates

    def count_repetitions(self, staleness: int) -> int:
        """Return how often the cycle must be made, to reach at least some staleness."""
        return max(0, -((self.updates - staleness) // self.cycle_updates)) if self.cycle else 0


class Replay:
    """One replay on the net of a route."""

    def __init__(self, flow: GradientFlow, abstract: AbstractGraph, product: StampProduct) -> None:
        self.net = net = flow.graph.net
        budget.spend(COMPILE_WORK * len(net.transitions))
        self.abstract = abstract
        self.product = product
        self.walk = Walk(abstract)
        self.rules = StampRules(flow, compile_net(net), initial_marking(net), self._choose)
        self.updates = 0
        self.read = -1
        self.start = 0  # the number of the last firing whose update the marked read sees
        self.overtaking = set[int]()
        self._picks = deque[int]()

    def confirm(self, marking: int, before: Ints, cycle: Ints, after: Ints) -> StaleRun | None:
        """Return the run of a path whose read begins in a marking, unless the kernel contradicts it."""
        prefix = self.abstract.find_run(np.arange(len(self.abstract.graph.vanishing)) == marking)
        assert prefix is not None
        for arc in prefix:
            self._fire(arc, Step(False))
        self.start = len(self.walk.firings)
        if len(cycle):
            self._follow(before)
            period = self._repeat(cycle)
        else:
            after = before
            period = (self.start, 0, set[int]())
        if period is None:
            return None
        begin, cycle_updates, waiting = period
        end = len(self.walk.firings)
        self._follow(after[:-1])
        marked = {x: len(x.applied_to) for x in self._list_reads() if x.start == self.start}
        self._follow(after[-1:])
        is_applied = any(len(read.applied_to) > n for read, n in marked.items())
        if not is_applied or len(self.rules.kernel.get_counts()) <= self.updates:
            return None
        firings = self.walk.firings
        return StaleRun(
            before=firings[:begin],
            cycle=firings[begin:end],
            after=firings[end:],
            read=self.read,
            start=len(prefix),
            updates=self.updates - cycle_updates,
            cycle_updates=cycle_updates,
            waiting=waiting,
            overtaking=self.overtaking,
        )

    def _repeat(self, cycle: Ints) -> tuple[int, int, set[int]] | None:
        """Make a cycle until all is as it was. Return the period's start, updates and waiting clocks."""
        entry = len(self.walk.firings)
        seen: dict[Hashable, tuple[int, int]] = {}
        waiting = set(range(len(self.net.transitions)))
        graph = self.abstract.graph
        indptr = compute_indptr(graph.source, len(graph.vanishing))
        for _ in range(MAX_ROUNDS):
            now = len(self.walk.firings), self.updates
            begin, updates = seen.setdefault(self._describe_state(entry), now)
            if begin < now[0]:
                return begin, self.updates - updates, waiting.difference(self.walk.firings[entry:])
            for k in range(len(cycle)):
                state = graph.source[self.product.arc[cycle[k]]]
                if not graph.vanishing[state]:
                    enabled = graph.transition[indptr[state] : indptr[state + 1]]
                    waiting &= set(self.walk.transitions[enabled].tolist())
                self._follow(cycle[k : k + 1])
        return None

    def _describe_state(self, entry: int) -> Hashable:
        """Return a key for the stamps of all tokens, in which reads after `entry` have only an order."""
        reads = sorted(dict.fromkeys(self._list_reads()), key=lambda read: read.start)
        numbers = index_items(reads)
        starts = index_items(dict.fromkeys(read.start for read in reads))
        described = tuple(
            (read.start <= entry and read.start, starts[read.start], read.worker, read.applied_to)
            for read in reads
        )

        def describe(stamp: Any) -> Hashable:
            return (
                numbers[stamp]
                if isinstance(stamp, kernels.Read)
                else (numbers[stamp.read], stamp.parameters)
            )

        places = [carrier.get_tokens() for carrier in self.rules.carriers.values()]
        sets = index_items(dict.fromkeys(id(token) for tokens in places for token in tokens))
        budget.spend(20 + 2 * len(places) + 5 * len(sets))
        contents = tuple(
            tuple((sets[id(x)], frozenset(map(describe, x))) for x in tokens) for tokens in places
        )
        return self.walk.transitions.tobytes(), described, contents

    def _list_reads(self) -> Iterator[Any]:
        for carrier in self.rules.carriers.values():
            for stamps in carrier.get_tokens():
                yield from (x if isinstance(x, kernels.Read) else x.read for x in stamps)

    def _follow(self, arcs: Ints) -> None:
        for k in arcs:
            self._fire(self.product.arc[k], self.product.steps[self.product.step[k]])

    def _fire(self, arc: int, step: Step) -> None:
        budget.spend(5)
        # Every other timed read is taken to have just begun, which makes no gradient older.
        origin = self.start if step.is_read else len(self.walk.firings)
        self.walk.follow([arc])
        t = self.walk.firings[-1]
        transition = self.net.transitions[t]
        self._picks = deque(step.picks)
        rank = self._picks.popleft() if self._picks else 0
        if step.is_read:
            self.read = t
            if not isinstance(transition, Timed):
                self.start = len(self.walk.firings)
        if isinstance(transition, Timed) and transition.servers != 1 and (rank or step.is_read):
            self.overtaking.add(t)
        self.rules.follow(encode_firing(t, origin, rank))
        self.updates += step.is_update

    def _choose(self, n_tokens: int) -> int:
        return min(self._picks.popleft(), n_tokens - 1) if self._picks else 0
