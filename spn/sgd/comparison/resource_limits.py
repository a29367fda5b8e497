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

from spn.core.expr.nodes import ONE, constant
from spn.core.net.model import FLUSH, INFINITE, INPUT, OUTPUT, Net, Timed, transition_index
from spn.structural.lp import minimum

CYCLE = ""  # the key of the bound from the place invariants
Row = dict[int, float]  # by transition; the variables are about one replica


def find_limits(net: Net, rate: Mapping[str, float]) -> dict[str, float]:
    """Bound a weighted sum of throughputs, by link, shared transition and CYCLE."""
    size = len(net.transitions)
    cost = {transition_index(net)[name]: -weight for name, weight in rate.items()}
    losses = _list_losses(net)
    loads, held = _list_demands(net)
    programs = {name: [(row, 1.0)] for name, row in loads.items()}
    # The mean marking satisfies the state equation, whose firing counts are further variables.
    # Shared places with tokens are resources, and would hide the cycle of a replica.
    programs[CYCLE] = [
        (held.get(p.name, {}) | {size + k: x for k, x in losses[p.name].items()}, p.initial)
        for p in net.places
        if p.name in losses and not (p.initial and net.folding and p.name not in net.folding.owners)
    ]
    limits = {}
    for name, constraints in programs.items():
        rows, ends = zip(
            *constraints, *((row, 0.0) for row in losses.values()), ({}, 0.0), strict=True
        )
        solution = minimum(cost, 2 * size, at_most=rows, limits=ends)
        if solution.x is not None and solution.value < 0:
            limits[name] = -solution.value
    return limits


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


def _list_demands(net: Net) -> tuple[dict[str, Row], dict[str, Row]]:
    """Return the seconds for which a firing occupies each resource, and the tokens of each place."""
    capacities = {link.name: float(link.capacity) for link in net.links}
    loads = defaultdict[str, Row](dict)
    held = {}
    for k, t in _list_unbiased(net):
        time = t.distribution.mean()
        if t.transfer:
            for link in t.transfer.links:
                loads[link][k] = time / capacities[link] * _count_users(net, t.name, link)
            time = time / min(capacities[x] for x in t.transfer.links) + float(t.transfer.latency)
        if t.servers != INFINITE and net.folding and t.name not in net.folding.owners:
            loads[t.name][k] = time / t.servers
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
