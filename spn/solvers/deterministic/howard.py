"""The maximum cycle ratio of a graph, exactly: policy iteration in rational arithmetic.

Every edge has a weight w and a number of tokens m; the ratio of a cycle is the sum of its w over
the sum of its m. Howard's algorithm keeps one edge out of every node (the policy). The best cycle
among those edges gives a ratio and potentials; edges that promise more replace those of the policy,
until none does. Then no cycle of the whole graph has a larger ratio, which is the proof of
optimality.

Sources: J. Cochet-Terrasson, G. Cohen, S. Gaubert, M. McGettrick and J.-P. Quadrat, IFAC Proc. Vol.
31(18) (1998) 667, doi:10.1016/S1474-6670(17)42067-2; A. Dasdan, ACM Trans. Des. Autom. Electron.
Syst. 9 (2004) 385, doi:10.1145/1027084.1027085.
"""

from collections.abc import Sequence
from fractions import Fraction
from math import lcm
from typing import NamedTuple

from spn.core import budget
from spn.core.immutable import immutable


class Edge(NamedTuple):
    """An edge with a `weight` (time), a number of `tokens` and a display `label`."""

    tail: int
    head: int
    weight: Fraction
    tokens: int
    label: str = ""


NONE = Edge(-1, -1, Fraction(0), 0)


@immutable()
class Cycle:
    """A cycle of largest ratio, as its edges in order."""

    ratio: Fraction
    edges: tuple[Edge, ...]


def tokenless_cycle(n: int, edges: Sequence[Edge]) -> tuple[Edge, ...]:
    """Return a cycle without tokens, or () if there is none."""
    return _search_tokenless(n, edges)[1]


def _search_tokenless(n: int, edges: Sequence[Edge]) -> tuple[list[int], tuple[Edge, ...]]:
    """Order the nodes so that edges without tokens lead to earlier ones, or find such a cycle."""
    out: list[list[Edge]] = [[] for _ in range(n)]
    for e in edges:
        if not e.tokens:
            out[e.tail].append(e)
    state: list[int] = [0] * n
    path: list[Edge] = []
    order: list[int] = []
    for root in (v for v in range(n) if not state[v]):
        work = [(root, iter(out[root]))]
        state[root] = 1
        while work:
            e = next(work[-1][1], NONE)
            if e is NONE:
                order.append(work.pop()[0])
                state[order[-1]] = 2
                if path:
                    path.pop()
            elif state[e.head] == 1:
                path.append(e)
                first = [x.tail for x in path].index(e.head)
                return order, tuple(path[first:])
            elif not state[e.head]:
                state[e.head] = 1
                path.append(e)
                work.append((e.head, iter(out[e.head])))
    return order, ()


def maximum_cycle_ratio(n: int, edges: Sequence[Edge]) -> Cycle:
    """Return a critical cycle of a strongly connected graph whose cycles all have tokens."""
    distinct = {id(e.weight): e.weight for e in edges}  # fractions are slow, even to hash
    unit = lcm(*{w.denominator for w in distinct.values()})
    scaled = {key: int(w * unit) for key, w in distinct.items()}
    out: list[list[int]] = [[] for _ in range(n)]
    into: list[list[int]] = [[] for _ in range(n)]
    for k, e in enumerate(edges):
        out[e.tail].append(k)
        into[e.head].append(k)
    weight = [scaled[id(e.weight)] for e in edges]
    policy = [max(out[v], key=weight.__getitem__) for v in range(n)]
    order = _search_tokenless(n, edges)[0]
    best: list[int] = []
    while True:
        budget.spend(len(edges))
        cycle, ratio = _best_cycle(edges, weight, policy)
        if best and ratio == _ratio(edges, weight, best):
            cycle = best  # the same cycle as before: potentials go on growing
        best = cycle
        p = ratio.numerator
        q = ratio.denominator
        gain = [q * w - p * e.tokens for w, e in zip(weight, edges, strict=True)]
        potential = _potentials(edges, gain, policy, cycle, into)
        better = _improve_policy(edges, gain, policy, potential, out, order)
        if better == policy:
            return Cycle(ratio / unit, tuple(edges[k] for k in cycle))
        policy = better


def _ratio(edges: Sequence[Edge], weight: Sequence[int], cycle: Sequence[int]) -> Fraction:
    return Fraction(sum(weight[k] for k in cycle), sum(edges[k].tokens for k in cycle))


def _best_cycle(
    edges: Sequence[Edge], weight: Sequence[int], policy: Sequence[int]
) -> tuple[list[int], Fraction]:
    """Return the policy cycle with the largest ratio, and that ratio."""
    seen = [-1] * len(policy)
    best: list[int] = []
    ratio = Fraction(-1)
    for root in range(len(policy)):
        v = root
        path = []
        while seen[v] < 0:
            seen[v] = root
            path.append(policy[v])
            v = edges[policy[v]].head
        if seen[v] == root and path:
            cycle = path[next(k for k, e in enumerate(path) if edges[e].tail == v) :]
            candidate = _ratio(edges, weight, cycle)
            if candidate > ratio:
                best = cycle
                ratio = candidate
    return best, ratio


def _potentials(
    edges: Sequence[Edge],
    gain: Sequence[int],
    policy: list[int],
    cycle: Sequence[int],
    into: Sequence[Sequence[int]],
) -> list[int]:
    """Return each node's gain up to `cycle`, redirecting `policy` in place to reach it."""
    root = edges[cycle[0]].tail
    for k in cycle:
        policy[edges[k].tail] = k
    value: list[int | None] = [None] * len(policy)
    value[root] = 0
    for along_policy in (True, False):
        work = [v for v, x in enumerate(value) if x is not None]
        while work:
            v = work.pop()
            for k in into[v]:
                u = edges[k].tail
                if value[u] is None and (not along_policy or policy[u] == k):
                    policy[u] = k
                    value[u] = gain[k] + (value[v] or 0)
                    work.append(u)
    return [x or 0 for x in value]


def _improve_policy(
    edges: Sequence[Edge],
    gain: Sequence[int],
    policy: Sequence[int],
    potential: list[int],
    out: Sequence[Sequence[int]],
    order: Sequence[int],
) -> list[int]:
    """Choose the best outgoing edge of each node, keeping the current one on ties.

    Potentials are raised in place and in ``order``, so that an improvement travels along a whole
    path without tokens in one iteration, not one edge per iteration.
    """
    improved = list(policy)
    for v in order:
        k = policy[v]
        best_gain = gain[k] + potential[edges[k].head]
        for j in out[v]:
            if gain[j] + potential[edges[j].head] > best_gain:
                k = j
                best_gain = gain[j] + potential[edges[j].head]
        improved[v] = k
        potential[v] = best_gain
    return improved
