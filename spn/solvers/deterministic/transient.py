"""Exact transient and first-passage analysis of a schedule."""

import heapq
import math
from collections.abc import Callable, Container, Iterator, Sequence
from fractions import Fraction

from spn.core import budget
from spn.core.graphs import find_reachable
from spn.core.grouping import group_pairs
from spn.core.immutable import immutable
from spn.solvers.deterministic.state_graph import Graph, Weight, stationary_visits
from spn.solvers.deterministic.steps import ONE, TANGIBLE, ZERO

MAX_VISITS = 1_000_000  # of states along the way
NEGLIGIBLE = Fraction(1, 10**18)  # remaining probability at which a first passage is truncated


class TooManyVisitsError(Exception):
    """The requested time is too many steps away. The argument is the time reached."""


@immutable()
class Visit:
    """An entry into `state` at `time`, with its probability."""

    time: Fraction
    state: int
    probability: Fraction


def visits(g: Graph, follow: Callable[[int], bool] = lambda i: True) -> Iterator[Visit]:
    """Yield visits in time order, merging pending duplicates and pruning by `follow`."""
    pending = {(ZERO, 0): ONE}
    queue: list[tuple[Fraction, int]] = [(ZERO, 0)]
    done = 0
    while queue:
        budget.spend(30)
        time, i = heapq.heappop(queue)
        p = pending.pop((time, i))
        yield Visit(time, i, p)
        done += 1
        if done > MAX_VISITS:
            raise TooManyVisitsError(time)
        wait = g.after[i].wait
        if wait is None or not follow(i):
            continue
        for b, j in zip(g.after[i].branches, g.targets[i], strict=True):
            key = time + wait, j
            if key not in pending:
                pending[key] = ZERO
                heapq.heappush(queue, key)
            pending[key] += p * b.probability


def reward_at(g: Graph, time: Fraction, rate: Callable[[int], Fraction]) -> Fraction:
    """Return the expected rate reward at `time`, after the events at that time."""
    total = ZERO
    for v in visits(g):
        if v.time > time:
            break
        wait = g.after[v.state].wait
        if g.states[v.state].kind == TANGIBLE and (wait is None or v.time + wait > time):
            total += v.probability * rate(v.state)
    return total


def accumulated_reward(
    g: Graph,
    start: Fraction,
    end: Fraction,
    rate: Callable[[int], Fraction] | None,
    firing: Callable[[int, int], Fraction] | None,
) -> Fraction:
    """Return the expected reward over (start, end], or over [0, end] if `start` is 0."""
    total = ZERO
    for v in visits(g):
        if v.time > end:
            break
        wait = g.after[v.state].wait
        leaves = end if wait is None else v.time + wait
        if rate is not None and g.states[v.state].kind == TANGIBLE:
            total += (
                v.probability * rate(v.state) * max(ZERO, min(leaves, end) - max(v.time, start))
            )
        if (
            firing is not None
            and wait is not None
            and leaves <= end
            and (leaves > start or not start)
        ):
            for b in g.after[v.state].branches:
                if b.fired is not None:
                    total += v.probability * b.probability * firing(v.state, b.fired)
    return total


@immutable()
class PassageTime:
    """A discrete distribution: ascending (time, probability) pairs and the mass left out."""

    times: tuple[tuple[Fraction, Fraction], ...]
    truncated: Fraction

    def within(self, time: Fraction) -> Fraction:
        """Return P(T <= time)."""
        return sum((p for t, p in self.times if t <= time), ZERO)

    def quantile(self, level: Fraction) -> Fraction | None:
        """Return a quantile, or None if it is infinite."""
        reached = ZERO
        for t, p in self.times:
            reached += p
            if reached >= level:
                return t
        return None


def first_passage(g: Graph, holds: Sequence[bool], until: Fraction | None = None) -> PassageTime:
    """Compute the first-passage distribution, at least up to `until`.

    A remaining probability below 1e-18 is truncated. May raise TooManyVisitsError.
    """
    can_reach = _leading_to(g, holds)
    masses: dict[Fraction, Fraction] = {}
    settled = ZERO
    truncated = ZERO
    for v in visits(g, lambda i: not holds[i] and i in can_reach):
        if until is not None and v.time > until:
            break
        if ONE - settled < NEGLIGIBLE:
            truncated = ONE - settled
            break
        if holds[v.state]:
            masses[v.time] = masses.get(v.time, ZERO) + v.probability
        elif v.state in can_reach:
            continue
        settled += v.probability
    return PassageTime(tuple(sorted(masses.items())), truncated)


def mean_passage(g: Graph, holds: Sequence[bool]) -> Weight:
    """Return the mean first-passage time, as the mean cycle of a chain that then starts again."""
    can_reach = _leading_to(g, holds)
    states = [0]
    index = {0: 0}
    rows: list[dict[int, Fraction]] = []
    for i in states:
        budget.spend(10)
        if i not in can_reach:
            return math.inf
        row = {0: ONE} if holds[i] else {}
        if not holds[i]:
            for b, j in zip(g.after[i].branches, g.targets[i], strict=True):
                if (k := index.setdefault(j, len(states))) == len(states):
                    states.append(j)
                row[k] = row.get(k, ZERO) + b.probability
        rows.append(row)
    visited = list(zip(states, stationary_visits(rows, len(rows)), strict=True))
    time: Weight = sum((v * (g.after[i].wait or ZERO) for i, v in visited if not holds[i]), ZERO)
    cycles: Weight = sum((v for i, v in visited if holds[i]), ZERO)
    return time / cycles if cycles else math.inf


def _leading_to(g: Graph, holds: Sequence[bool]) -> Container[int]:
    """Return the states from which a target state is reachable."""
    before = group_pairs((j, i) for i, row in enumerate(g.targets) for j in row)
    return find_reachable([i for i, h in enumerate(holds) if h], before.__getitem__)
