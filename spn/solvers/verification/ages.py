"""The largest staleness in one net, for any delays.

The upper limit is the largest number of updates on any path of the product with one stamp. The lower
limit is that of a path of real arcs and likely moves, and counts only once the simulator's kernel has
replayed it. If such a path has a cycle with an update, the staleness is unbounded.
"""

import math
from collections.abc import Iterator
from dataclasses import replace
from functools import cached_property

import numpy as np

from spn import kernels
from spn.core import budget
from spn.core.arrays import Flags, Ints, compute_indptr
from spn.core.expr.symbols import UnsupportedError
from spn.core.immutable import immutable
from spn.core.net.model import Net
from spn.core.net.names import name_arrays
from spn.routes.gradients.flow import find_obstacle, trace_gradients
from spn.routes.gradients.kinship import Kinship
from spn.routes.gradients.route import GradientFlow
from spn.solvers.verification.backlog import find_backlog
from spn.solvers.verification.stale_run import StaleRun
from spn.solvers.verification.stamp_product import (
    APPLIED,
    BEYOND_CAP,
    IN_SORTED_ORDER,
    StampProduct,
    follow_stamp,
)
from spn.solvers.verification.stamp_replay import PathReplay
from spn.statespace.abstraction.graph import AbstractGraph, Detail, describe_growth
from spn.statespace.abstraction.search import Abstractions
from spn.statespace.abstraction.walks import find_walk
from spn.statespace.components import find_path, reaching, strong_components


@immutable(kw_only=True)
class Ages:
    """Limits on the largest staleness.

    `run` attains `low`, or any value if that is infinite. `obstacle` says why the limits differ.
    """

    low: float = 0
    high: float = math.inf
    run: StaleRun | None = None
    obstacle: str = ""

    def describe_gap(self) -> str:
        """Say what is known if the limits differ, and why no more is."""
        if self.high < math.inf:
            known = (
                f"for arbitrary delays, the largest staleness is between {self.low} and {self.high}"
            )
        else:
            known = f"with some delays, the staleness is {self.low} or more" if self.low else ""
        return "; ".join(filter(None, (known, self.obstacle)))


def narrow_ages(net: Net, abstractions: Abstractions, ages: Ages) -> Iterator[Ages]:
    """Yield ever closer limits, from ever finer graphs. The last are equal, or have an obstacle."""
    detail: Detail | None = Detail()
    try:
        if obstacle := find_obstacle(net):
            raise obstacle
        flow = trace_gradients(net)
        while detail:
            for abstract in abstractions.explore(detail):
                product = follow_stamp(flow, abstract)
                paths = _Paths(product)
                if abstract.is_complete:
                    ages = replace(ages, high=min(ages.high, paths.limit_staleness()))
                    yield ages
                known = ages.low if ages.run else -1
                if ages.high and (
                    run := _find_older(flow, abstract, paths, known, abstract.is_real)
                ):
                    ages = replace(ages, low=run.staleness, run=run)
                    yield ages
                if ages.low < ages.high == math.inf and (run := find_backlog(flow, abstract)):
                    ages = replace(ages, low=run.staleness, run=run)
                    yield ages
                if ages.low >= ages.high:
                    return
            carriers = flow.graph.carriers & abstract.full.keys()
            overflowing = carriers if paths.can_end(BEYOND_CAP) else set[str]()
            detail = abstractions.refine(abstract, overflowing)
            if paths.can_end(IN_SORTED_ORDER):
                detail = replace(abstract.detail, is_lumped=False)
        reason = describe_growth(sorted(overflowing)) if overflowing else abstract.describe_doubt()
        yield replace(ages, obstacle=reason or _describe_hidden_choice(flow))
    except UnsupportedError as error:
        yield replace(ages, obstacle=str(error))


def _describe_hidden_choice(flow: GradientFlow) -> str:
    """Say what one stamp does not show about the others, and what would help."""
    if shuffled := Kinship(flow.graph).shuffled:
        return (
            f"it may depend on which token leaves {name_arrays(sorted(shuffled))}, where tokens have "
            "clocks of their own; give it `order fifo`, and let each firing take a single token"
        )
    return (
        "it depends on which tokens belong to one gradient; let each gradient travel as a single "
        "token, and give `role signal` to the places that only count gradients"
    )


def find_timely_run(net: Net, abstractions: Abstractions, limit: int) -> StaleRun | None:
    """Return a run that the net's own delays allow and that exceeds a limit, if a known graph has one."""
    flow = trace_gradients(net)
    for abstract in abstractions.list_known():
        if not abstract.is_timely.any():
            continue
        if run := find_backlog(flow, abstract, abstract.is_timely):
            return run
        paths = _Paths(follow_stamp(flow, abstract))
        if run := _find_older(flow, abstract, paths, limit, abstract.is_real & abstract.is_timely):
            return run
    return None


def _find_older(
    flow: GradientFlow, abstract: AbstractGraph, paths: _Paths, limit: float, arcs: Flags
) -> StaleRun | None:
    """Return a confirmed run of some arcs of the graph whose staleness exceeds a limit, if any."""
    product = paths.product
    is_likely = np.array([step.is_likely for step in product.steps], dtype=bool)
    usable = is_likely[product.step] & arcs[product.arc]
    if not (usable.all() and arcs.all()):
        paths = _Paths(product, usable, abstract.find_reached(arcs)[product.starts])
    if paths.longest <= limit:
        return None
    start, *parts = paths.find_longest()
    is_start = np.arange(len(abstract.graph.vanishing)) == product.starts[start[0]]
    prefix = find_walk(abstract.graph, arcs, 0, is_start)
    assert prefix is not None
    return PathReplay(flow, abstract, product).confirm(prefix, *parts)


class _Paths:
    """The paths of a product that begin at some of its `starts`, and use only some of its `arcs`."""

    def __init__(
        self, product: StampProduct, arcs: Flags | None = None, starts: Flags | None = None
    ) -> None:
        budget.spend(200 + len(product.source) // 10)
        self.product = product
        # A root with an arc to each start follows the nodes, and the ends of the paths follow that.
        self.root = product.n_nodes
        self.n = self.root + 1 - min(APPLIED, BEYOND_CAP, IN_SORTED_ORDER)
        self.arcs = (
            np.arange(len(product.source), dtype=np.int32) if arcs is None else np.flatnonzero(arcs)
        )
        firsts = np.arange(len(product.starts)) if starts is None else np.flatnonzero(starts)
        targets = product.target[self.arcs]
        targets = np.where(targets < 0, self.root - targets, targets)
        self.source = np.append(
            product.source[self.arcs], np.full(len(firsts), self.root, np.int32)
        )
        self.target = np.append(targets, firsts.astype(np.int32))
        is_update = np.array([step.is_update for step in product.steps], dtype=bool)
        self.is_update = np.append(
            is_update[product.step[self.arcs]], np.zeros(len(firsts), dtype=bool)
        )

    def _mark(self, node: int) -> Flags:
        flags = np.zeros(self.n, dtype=bool)
        flags[node] = True
        return flags

    def can_end(self, end: int) -> bool:
        """Return whether some arc leads to an end."""
        return bool((self.target == self.root - end).any())

    def limit_staleness(self) -> float:
        """Return the upper limit that the paths give, if they are all that the net has."""
        if self.can_end(BEYOND_CAP) or self.can_end(IN_SORTED_ORDER):
            return math.inf
        return max(0, self.longest)

    @cached_property
    def _analysis(self) -> tuple[Ints, Ints]:
        """The most updates from each node to an application, or -1; and the updates that can recur."""
        budget.spend(len(self.source) // 8)
        count, label = strong_components(compute_indptr(self.source, self.n), self.target)
        sources = label[self.source].astype(np.int32)
        targets = label[self.target].astype(np.int32)
        order = np.empty(len(sources), np.int32)
        kernels.group_by_key(
            sources, np.arange(len(sources), dtype=np.int32), compute_indptr(sources, count), order
        )
        is_inside = sources == targets
        lengths = (self.is_update & ~is_inside).view(np.uint8)
        longest = np.full(count, -1, np.int64)
        longest[label[self.root - APPLIED]] = 0
        kernels.extend_longest_paths(sources[order], targets[order], lengths[order], longest)
        (recurring,) = np.nonzero(is_inside & self.is_update & (longest[sources] >= 0))
        if len(recurring):
            is_reached = reaching(
                self.target, self.source, self._mark(self.root), np.ones(self.n, dtype=bool)
            )
            recurring = recurring[is_reached[self.source[recurring]]]
        return longest[label], recurring

    @cached_property
    def longest(self) -> float:
        """The most updates on a path to an application, or -1 if there is no such path."""
        remaining, recurring = self._analysis
        return math.inf if len(recurring) else int(remaining[self.root])

    def find_longest(self) -> tuple[Ints, Ints, Ints, Ints]:
        """Return the start of a longest path, and its arcs in the product before, in and after a cycle."""
        remaining, recurring = self._analysis
        goal = self.root - APPLIED
        if len(recurring):
            update = recurring[0]
            first = self.source[update]
            before = self._find_path(self.root, first)
            cycle = np.append(update, self._find_path(self.target[update], first))
            after = self._find_path(first, goal)
        else:
            rest = remaining[self.target]
            is_longest = (rest >= 0) & (remaining[self.source] == rest + self.is_update)
            before, after = np.split(self._find_path(self.root, goal, is_longest), [-1])
            cycle = before[:0]
        return self.target[before[:1]], self.arcs[before[1:]], self.arcs[cycle], self.arcs[after]

    def _find_path(self, start: int, end: int, usable: Flags | None = None) -> Ints:
        budget.spend(50 + len(self.source) // 30)
        arcs = np.arange(len(self.source)) if usable is None else np.flatnonzero(usable)
        path = find_path(self.source[arcs], self.target[arcs], start, self._mark(end))
        assert path is not None
        return arcs[path]
