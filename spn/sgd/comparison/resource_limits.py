"""Upper bounds on a rate from each shared resource of a folded net, and from its place invariants.

No place loses more tokens than it gains, no resource is busy more than all the time, and by Little's
law a running transition holds throughput × delay tokens (Campos and Silva 1992). Unlike
:mod:`spn.structural.throughput`, this keeps the bounds apart, and its cost does not grow with the
number of replicas.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from itertools import compress

from spn.core.expr.nodes import ONE, constant
from spn.core.immutable import immutable
from spn.core.net.model import FLUSH, INFINITE, INPUT, OUTPUT, Net, Timed, transition_index
from spn.structural.lp import Solution, minimum

TOLERANCE = 1e-6
Row = dict[int, float]  # by transition; the variables are about one replica


@immutable(slots=False)
class Limit:
    """An upper bound on a rate.

    Attributes
    ----------
    kind, name : str
        A "link", a shared "transition", a shared "place" with tokens, or the replicas' "cycle".
    users, tight : tuple of int
        For a link or transition, the transitions that occupy it, and those that waste none of it.
    places : frozenset of str
        The places whose balance of tokens ties the users to the rate.
    """

    kind: str
    name: str
    value: float
    users: tuple[int, ...] = ()
    tight: tuple[int, ...] = ()
    places: frozenset[str] = frozenset()


def find_limits(net: Net, rate: Mapping[str, float]) -> list[Limit]:
    """Return the bounds on a weighted sum of throughputs."""
    size = len(net.transitions)
    cost = {transition_index(net)[name]: -weight for name, weight in rate.items()}
    losses = _list_losses(net)
    loads, held = _list_demands(net)

    def maximise(rows: list[Row], ends: list[int]) -> Solution:
        ends = ends + [0] * len(losses)
        return minimum(cost, 2 * size, at_most=[*rows, *losses.values()], limits=ends)

    limits = []
    for (kind, name), load in loads.items():
        if (solution := maximise([load], [1])).value < 0:
            tight = _list_tight(cost, [load, *losses.values()], solution)
            places = frozenset(compress(losses, solution.duals[1:]))
            limits.append(Limit(kind, name, -solution.value, tuple(load), tight, places))
    # The mean marking satisfies the state equation, whose firing counts are further variables.
    # Each shared place with tokens is examined alone, since it would hide the cycle of a replica.
    initial = {p.name: p.initial for p in net.places if p.name in losses}
    marked = [p for p, tokens in initial.items() if tokens]
    shared = [p for p in marked if net.folding and p not in net.folding.owners]
    for name in ("", *shared):
        omitted = {*marked} - {name} if name else {*shared}
        kept = [p for p in initial if p not in omitted]
        rows = [held.get(p, {}) | {size + k: x for k, x in losses[p].items()} for p in kept]
        solution = maximise(rows, [initial[p] for p in kept])
        if solution.value == 0 and not name:  # A cycle has no token, so the net stops.
            return []
        # Tokens that only guard a resource, like the slots of a server, repeat its limit.
        is_repeated = name and any(
            x.users and math.isclose(x.value, -solution.value, rel_tol=TOLERANCE) for x in limits
        )
        if solution.value < 0 and not is_repeated:
            limits.append(Limit("place" if name else "cycle", name, -solution.value))
    return limits


def _list_tight(cost: Row, rows: list[Row], solution: Solution) -> tuple[int, ...]:
    """Return the variables whose reduced cost is 0."""
    terms = defaultdict(list, {k: [x] for k, x in cost.items()})
    for row, dual in zip(rows, solution.duals, strict=True):
        for k, x in row.items() if dual else ():
            terms[k].append(-dual * x)
    return tuple(k for k, own in terms.items() if abs(sum(own)) <= TOLERANCE * max(own))


def _count_users(net: Net, transition: str, node: str) -> int:
    """Return how many copies of a transition use one copy of a place or link."""
    return net.folding.count(transition) if net.folding and node not in net.folding.owners else 1


def _list_losses(net: Net) -> dict[str, Row]:
    """Return the least number of tokens that each firing removes, for the places where it is known."""
    losses: dict[str, Row] = {p.name: defaultdict(float) for p in net.places}
    for k, t in enumerate(net.transitions):
        for a in t.arcs:
            weight = constant(a.multiplicity)
            if weight is None:
                losses.pop(a.place, None)
            elif a.place in losses and a.kind in (INPUT, OUTPUT):
                tokens = float(weight) * _count_users(net, t.name, a.place)
                losses[a.place][k] += tokens if a.kind is INPUT else -tokens
    return losses


def _list_demands(net: Net) -> tuple[dict[tuple[str, str], Row], dict[str, Row]]:
    """Return the seconds for which a firing occupies each resource, and the tokens of each place."""
    capacities = {link.name: float(link.capacity) for link in net.links}
    loads = defaultdict[tuple[str, str], Row](dict)
    held = {}
    for k, t in _list_unbiased(net):
        time = t.distribution.mean()
        if t.transfer:
            for link in t.transfer.links:
                loads["link", link][k] = time / capacities[link] * _count_users(net, t.name, link)
            time = time / min(capacities[x] for x in t.transfer.links) + float(t.transfer.latency)
        if t.servers != INFINITE and net.folding and t.name not in net.folding.owners:
            loads["transition", t.name][k] = time / t.servers
        for a in t.arcs:
            if a.kind is INPUT:  # Transitions that race for a token hold it together.
                held[a.place] = {k: time * float(constant(a.multiplicity) or 0)}
    return loads, held


def _list_unbiased(net: Net) -> Iterator[tuple[int, Timed]]:
    """Yield the transitions whose firings take their mean time. The winners of races take less."""
    takers = Counter[str]()
    for t in net.transitions:
        for a in t.arcs:
            if a.kind in (INPUT, FLUSH):
                takers[a.place] += _count_users(net, t.name, a.place)
    reset = {name for t in net.transitions for name in t.resets}
    for k, t in enumerate(net.transitions):
        if (
            isinstance(t, Timed)
            and t.speed == t.scale == ONE
            and math.isfinite(t.distribution.mean())
        ):
            owns_inputs = all(
                a.kind is INPUT and takers[a.place] == 1 and constant(a.multiplicity)
                for a in t.arcs
                if a.kind is not OUTPUT
            )
            if t.distribution.family == "det" or (
                owns_inputs and t.guard is None and t.name not in reset
            ):
                yield k, t
