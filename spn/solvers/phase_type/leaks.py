"""Detection of long-run values that phases get wrong at every order.

With phases, any running clock can expire first. If the delays exclude such a firing, its probability
vanishes as the order grows, which is harmless over a finite time. In the long run the firing still
happens. If it leaves a set of markings in which the timed net stays, all orders agree on a wrong
value.

The check is conservative. On the untimed graph, an opponent decides every race whose outcome the
delays may fix. The values are trusted if the opponent cannot change where the net ends up. This is
a reachability game, solved by attractors (W. Thomas, LNCS 900 (1995) 1).
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from functools import cache

import numpy as np

from spn.core import budget
from spn.core.distributions.leaves import leaves
from spn.core.expr.nodes import constant
from spn.core.net.model import ArcKind, Memory, Net, Timed
from spn.statespace.components import closed, members, strong_components
from spn.statespace.graph import explore_graph
from spn.statespace.properties import is_bounded, untimed_net
from spn.statespace.space import Limits

# Whether the delay of the second transition may always keep the first from firing.
Blocks = Callable[[Timed, Timed], bool]


def find_leak(net: Net, limits: Limits, *, infinite_mean: bool = False) -> list[str]:
    """Return the transitions of a race that may invalidate long-run values, or an empty list.

    A mean passage time is infinite as soon as one excluded firing misses the target. If
    `infinite_mean` is true, it therefore suffices that the opponent can avoid all such firings.
    """
    if sum(isinstance(t, Timed) and is_bounded(t) for t in net.transitions) < 2:
        return []
    graph = explore_graph(untimed_net(net), limits)
    n, order = len(graph.vanishing), np.argsort(graph.source, kind="stable")
    source, target = graph.source[order], graph.target[order]
    arcs = list(
        zip(source.tolist(), target.tolist(), graph.transition[order].tolist(), strict=True)
    )
    count, label = strong_components(np.searchsorted(source, np.arange(n + 1)), target)
    is_closed = closed(count, label, source, target)
    classes = [c.tolist() for c, end in zip(members(count, label), is_closed, strict=True) if end]
    game = _Game(net, n, arcs, _may_block)
    if trap := game.avoiding({m for c in classes for m in c}):
        return game.racing(trap)
    if infinite_mean and (racing := game.racing(set(range(n)))):
        return racing
    # Within a class, concurrent clocks interleave in many ways, all of which are harmless.
    game = _Game(net, n, arcs, lambda t, u: bool(_inputs(t) & _inputs(u)) and _may_block(t, u))
    for markings in classes:
        # The timed net has one class here if some marking cannot be avoided.
        candidates = set(markings)
        while trap := game.avoiding({min(candidates)}, markings):
            if not (candidates := candidates & trap):
                return game.racing(set(markings))
    return []


def find_narrow_cycle(net: Net, general: Sequence[Timed], order: int) -> list[str]:
    """Return the `general` transitions that may keep firing through narrow delays alone.

    A delay is narrow if it varies less than the phases of this order add. Successive orders then
    all damp the oscillation of the net, and agree on a wrong transient value.
    """

    def factor(t: Timed) -> float:
        return float(constant(t.scale) or 1) / float(constant(t.speed) or 1)

    def variance(t: Timed) -> float:
        # A mixture of narrow parts, or a discrete distribution, can be periodic too.
        return factor(t) ** 2 * min(
            0.0 if x.distribution.atoms() else float(x.scale) ** 2 * x.distribution.variance()
            for x in leaves(t.distribution)
        )

    added = sum((factor(t) * t.distribution.mean()) ** 2 for t in general) / order
    narrow = [t for t in net.transitions if not isinstance(t, Timed) or variance(t) < added]
    while True:
        budget.check()
        refilled = {a.place for t in narrow for a in t.arcs if a.kind is ArcKind.OUTPUT}
        repeating = [
            t for t in narrow if all(a.place in refilled for a in t.arcs if a.kind is ArcKind.INPUT)
        ]
        if len(repeating) == len(narrow):
            return [t.name for t in narrow if t in general]
        narrow = repeating


class _Game:
    """The untimed graph, in which an opponent picks among the firings that may be blocked."""

    def __init__(self, net: Net, n: int, arcs: list[tuple[int, int, int]], blocks: Blocks) -> None:
        self.net = net
        clocks = {
            i: t for i, t in enumerate(net.transitions) if isinstance(t, Timed) and is_bounded(t)
        }
        self.running: list[set[int]] = [set() for _ in range(n)]
        for source, _, fired in arcs:
            if fired in clocks:
                self.running[source].add(fired)
        is_blocked = cache(lambda i, j: i != j and blocks(clocks[i], clocks[j]))
        self.doubtful: list[set[int]] = [set() for _ in range(n)]
        self.incoming: list[list[tuple[int, int]]] = [[] for _ in range(n)]
        for source, target, fired in arcs:
            if fired in clocks and any(is_blocked(fired, j) for j in self.running[source]):
                self.doubtful[source].add(fired)
            self.incoming[target].append((source, fired))

    def avoiding(self, goal: set[int], among: list[int] | None = None) -> set[int]:
        """Return the markings from which the opponent can avoid `goal` for ever."""
        rest = set(among or range(len(self.running))) - goal
        lost: dict[int, set[int]] = {}
        work = list(goal)
        while work:
            budget.check()
            for source, fired in self.incoming[work.pop()]:
                if source not in rest:
                    continue
                lost.setdefault(source, set()).add(fired)
                # Some clock must expire, so the opponent needs one that avoids the goal.
                if fired not in self.doubtful[source] or lost[source] >= self.running[source]:
                    rest.remove(source)
                    work.append(source)
        return rest

    def racing(self, markings: set[int]) -> list[str]:
        """Name the transitions in the first of `markings` where the opponent has a choice."""
        first = min((m for m in markings if self.doubtful[m]), default=None)
        indices = () if first is None else sorted(self.running[first])
        return [self.net.transitions[i].name for i in indices]


def _inputs(t: Timed) -> set[str]:
    return {a.place for a in t.arcs if a.kind is not ArcKind.OUTPUT}


def _may_block(t: Timed, rival: Timed) -> bool:
    """Return whether `rival` may always expire before `t` when both run."""
    shortest, longest = _time_range(t)[0], _time_range(rival)[1]
    return (
        shortest > 0
        and longest < math.inf
        and not (_start_together(t, rival) and shortest < longest)
    )


def _time_range(t: Timed) -> tuple[float, float]:
    """Return an upper bound on the shortest delay, and a lower bound on the longest."""
    if t.memory is Memory.REPEAT:  # the drawn work acts like a constant
        return math.inf, 0.0
    low, high = t.distribution.quantile(np.array([0.0, 1.0])).tolist()
    scale, speed = constant(t.scale), constant(t.speed)
    if t.transfer is None and scale and speed:
        return low * float(scale / speed), high * float(scale / speed)
    return (math.inf if low else 0.0), (math.inf if high == math.inf else 0.0)


def _start_together(a: Timed, b: Timed) -> bool:
    """Return whether two transitions are enabled by the same condition and keep no work."""
    first, second = ({x for x in t.arcs if x.kind is not ArcKind.OUTPUT} for t in (a, b))
    return first == second and a.guard == b.guard and a.memory is b.memory is Memory.RESTART
