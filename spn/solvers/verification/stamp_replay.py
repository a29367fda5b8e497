"""Replays a run with all its stamps, to confirm that a gradient gets as old as a path claims."""

from collections import deque
from collections.abc import Hashable, Iterable, Iterator, Sequence
from typing import Any

from spn import kernels
from spn.core import budget
from spn.core.arrays import Ints
from spn.core.compiled import compile_net
from spn.core.compiled.log import encode_firing
from spn.core.grouping import index_items
from spn.core.net.model import Timed, initial_marking
from spn.routes.gradients.route import GradientFlow
from spn.routes.gradients.rules import StampRules
from spn.solvers.verification.stale_run import Part, StaleRun, select_waiting
from spn.solvers.verification.stamp_product import StampProduct
from spn.statespace.abstraction.graph import AbstractGraph
from spn.statespace.abstraction.walks import Walk
from spn.statespace.properties import COMPILE_WORK

MAX_ROUNDS = 200  # of a cycle, within which the stamps of all tokens must repeat


class Replay:
    """Gives some firings to the simulator's kernel for stamps."""

    def __init__(self, flow: GradientFlow) -> None:
        self.net = net = flow.graph.net
        budget.spend(COMPILE_WORK * len(net.transitions))
        self.rules = StampRules(flow, compile_net(net), initial_marking(net), self._choose)
        self.firings: list[int] = []
        self._picks = deque[int]()

    def fire(self, t: int, picks: Sequence[int] = (), origin: int | None = None) -> None:
        """Make a firing with the free choices of a :class:`spn.routes.gradients.moves.Move`.

        `origin` counts the firings before its clock began. By default it has just begun, which makes
        no gradient older than it is.
        """
        budget.spend(5)
        self._picks = deque(picks)
        rank = self._picks.popleft() if picks else 0
        self.rules.follow(encode_firing(t, len(self.firings) if origin is None else origin, rank))
        self.firings.append(t)

    def fire_all(self, firings: Iterable[int]) -> None:
        """Make some firings, each with the first of its choices."""
        for t in firings:
            self.fire(t)

    def _choose(self, n_tokens: int) -> int:
        return min(self._picks.popleft(), n_tokens - 1) if self._picks else 0

    def count_applied(self) -> int:
        """Return the number of gradients that have been applied."""
        return sum(self.rules.kernel.get_counts())

    def list_reads(self) -> Iterator[Any]:
        """Yield the read of each stamp on each token."""
        for carrier in self.rules.carriers.values():
            for stamps in carrier.get_tokens():
                yield from (x if isinstance(x, kernels.Read) else x.read for x in stamps)

    def describe_stamps(self, since: int) -> Hashable:
        """Return a key for the stamps of all tokens. Of the reads after some firings, it has the order."""
        reads = sorted(dict.fromkeys(self.list_reads()), key=lambda read: read.start)
        numbers = index_items(reads)
        ranks = index_items(dict.fromkeys(x.start for x in reads))
        described = tuple(
            (min(x.start, since + 1), ranks[x.start], x.worker, x.applied_to) for x in reads
        )

        def describe(stamp: Any) -> Hashable:
            if isinstance(stamp, kernels.Read):
                return numbers[stamp]
            return numbers[stamp.read], stamp.parameters

        places = [carrier.get_tokens() for carrier in self.rules.carriers.values()]
        sets = index_items(dict.fromkeys(id(token) for tokens in places for token in tokens))
        budget.spend(20 + 2 * len(places) + 5 * len(sets))
        contents = (
            tuple((sets[id(x)], frozenset(map(describe, x))) for x in tokens) for tokens in places
        )
        return described, tuple(contents)


class PathReplay(Replay):
    """Replays one path of the product with a stamp."""

    def __init__(self, flow: GradientFlow, abstract: AbstractGraph, product: StampProduct) -> None:
        super().__init__(flow)
        self.product = product
        self.walk = Walk(abstract)
        self.updates = 0
        self.read = ""
        self.start = 0  # the last firing whose update the marked read sees
        self.overtaking = set[int]()

    def confirm(self, prefix: Ints, before: Ints, cycle: Ints, after: Ints) -> StaleRun | None:
        """Return the run of some arcs of the graph and then of the product, if the kernel agrees."""
        self.fire_all(self.walk.follow(prefix))
        self.start = len(prefix)
        self._follow(before)
        enabled = self.walk.list_enabled(self.product.arc[cycle])
        if (period := self._repeat(cycle)) is None:
            return None
        begin, cycle_updates = period
        end = len(self.firings)
        self._follow(after[:-1])
        marked = {x: len(x.applied_to) for x in self.list_reads() if x.start == self.start}
        self._follow(after[-1:])
        is_applied = any(len(read.applied_to) > n for read, n in marked.items())
        if not is_applied or len(self.rules.kernel.get_counts()) <= self.updates:
            return None
        firings = self.firings
        parts = [
            Part("First", firings[: len(prefix)]),
            Part(
                f"From the read by {self.read} on",
                firings[len(prefix) : begin if len(cycle) else None],
            ),
            Part("This can be repeated at will", firings[begin:end], 0, 1),
            Part("Finally", firings[end:] if len(cycle) else []),
        ]
        return StaleRun(
            parts=parts,
            updates=self.updates - cycle_updates,
            further_updates=cycle_updates,
            waiting=select_waiting(self.net, enabled, firings[begin:end]),
            overtaking=self.overtaking,
        )

    def _repeat(self, cycle: Ints) -> tuple[int, int] | None:
        """Make a cycle until all is as it was, and return the start and the updates of that period."""
        entry = len(self.firings)
        seen: dict[Hashable, tuple[int, int]] = {}
        for _ in range(MAX_ROUNDS):
            state = self.walk.transitions.tobytes(), self.describe_stamps(entry)
            if state in seen:
                begin, updates = seen[state]
                return begin, self.updates - updates
            seen[state] = len(self.firings), self.updates
            self._follow(cycle)
        return None

    def _follow(self, arcs: Ints) -> None:
        for k in arcs:
            step = self.product.steps[self.product.step[k]]
            (t,) = self.walk.follow([self.product.arc[k]])
            transition = self.net.transitions[t]
            self.fire(t, step.picks, self.start if step.is_read else None)
            self.updates += step.is_update
            if step.is_read:
                self.read = transition.name
                if not isinstance(transition, Timed):
                    self.start = len(self.firings)
            has_clocks = isinstance(transition, Timed) and transition.servers != 1
            if has_clocks and (step.is_read or any(step.picks[:1])):
                self.overtaking.add(t)
