"""Upper bounds on a rate from each shared resource of a folded net, and from its place invariants.

This is bottleneck analysis by linear programming (Campos and Silva 1992). The variables are the
throughputs of the transitions of one replica. In the long run they obey three laws:

- Flow balance: no place loses more tokens than it gains.
- The utilisation law: no resource is busy more than all the time. If each step sends 100 MB over a
  shared link of 1 GB/s, there are at most 10 steps per second.
- Little's law: a transition holds throughput × delay tokens on average. If each of N workers needs
  0.5 s per step without any waiting, there are at most 2 N steps per second.

Each bound maximises the rate under flow balance and the constraints of one resource. Dropping a
constraint can only raise a maximum, so whatever is not known is safely left out. Unlike
:mod:`spn.structural.throughput`, this keeps the bounds apart, and its cost does not grow with the
number of replicas.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from itertools import compress

from spn.core.expr.nodes import ONE, constant
from spn.core.immutable import immutable
from spn.core.net.model import FLUSH, INFINITE, INPUT, OUTPUT, Net, Timed, transition_index
from spn.structural.lp import Solution, minimum

# Relative difference below which results of linear programs are equal. A judgement: it must exceed
# their rounding errors, or ties between resources are missed.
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
    n_transitions = len(net.transitions)
    cost = {transition_index(net)[name]: -weight for name, weight in rate.items()}
    losses = _list_losses(net)
    loads, held = _list_demands(net)

    def maximise(rows: list[Row], right_sides: list[int]) -> Solution:
        """Minimise the negated rate. The bound is minus the value of the solution."""
        right_sides = right_sides + [0] * len(losses)
        return minimum(
            cost, 2 * n_transitions, at_most=[*rows, *losses.values()], limits=right_sides
        )

    limits = []
    for (kind, name), load in loads.items():
        if (solution := maximise([load], [1])).value < 0:
            tight = _list_tight(cost, [load, *losses.values()], solution)
            # A place matters if its constraint has a dual value other than 0.
            places = frozenset(compress(losses, solution.duals[1:]))
            limits.append(Limit(kind, name, -solution.value, tuple(load), tight, places))
    # The mean marking satisfies the state equation, whose firing counts are further variables.
    # Each shared place with tokens is examined alone, since it would hide the cycle of a replica.
    initial = {p.name: p.initial for p in net.places if p.name in losses}
    marked = [p for p, tokens in initial.items() if tokens]
    shared = [p for p in marked if net.folding and p not in net.folding.owners]
    for name in ("", *shared):  # The empty name stands for the cycle of a replica.
        omitted = {*marked} - {name} if name else {*shared}
        included = [p for p in initial if p not in omitted]
        rows = [
            held.get(p, {}) | {n_transitions + k: x for k, x in losses[p].items()} for p in included
        ]
        solution = maximise(rows, [initial[p] for p in included])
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
    """Return the variables whose reduced cost is 0. Only these can be positive in an optimum."""
    terms = defaultdict(list, {k: [weight] for k, weight in cost.items()})
    for row, dual in zip(rows, solution.duals, strict=True):
        if dual:
            for k, coefficient in row.items():
                terms[k].append(-dual * coefficient)
    return tuple(k for k, parts in terms.items() if abs(sum(parts)) <= TOLERANCE * max(parts))


def _count_users(net: Net, transition: str, node: str) -> int:
    """Return how many copies of a transition use one copy of a place or link."""
    return net.folding.count(transition) if net.folding and node not in net.folding.owners else 1


def _list_losses(net: Net) -> dict[str, Row]:
    """Return the least number of tokens that each firing removes, for the places where it is known."""
    losses: dict[str, Row] = {p.name: defaultdict(float) for p in net.places}
    for k, t in enumerate(net.transitions):
        for arc in t.arcs:
            weight = constant(arc.multiplicity)
            if weight is None:
                losses.pop(arc.place, None)
            elif arc.place in losses and arc.kind in (INPUT, OUTPUT):
                tokens = float(weight) * _count_users(net, t.name, arc.place)
                losses[arc.place][k] += tokens if arc.kind is INPUT else -tokens
    return losses


def _list_demands(net: Net) -> tuple[dict[tuple[str, str], Row], dict[str, Row]]:
    """Return the service demands of one firing: seconds by resource, and token-seconds by place."""
    capacities = {link.name: float(link.capacity) for link in net.links}
    loads = defaultdict[tuple[str, str], Row](dict)
    held = {}
    for k, t in _list_unbiased(net):
        demand = t.distribution.mean()  # a time, or the size of a transfer
        if t.transfer:
            for link in t.transfer.links:
                loads["link", link][k] = demand / capacities[link] * _count_users(net, t.name, link)
            # At best, a transfer has its slowest link to itself.
            bandwidth = min(capacities[link] for link in t.transfer.links)
            demand = demand / bandwidth + float(t.transfer.latency)
        if t.servers != INFINITE and net.folding and t.name not in net.folding.owners:
            loads["transition", t.name][k] = demand / t.servers
        for arc in t.arcs:
            # Transitions that race for a token hold it at the same time, so only one may be
            # counted.
            if arc.kind is INPUT:
                held[arc.place] = {k: demand * float(constant(arc.multiplicity) or 0)}
    return loads, held


def _list_unbiased(net: Net) -> Iterator[tuple[int, Timed]]:
    """Yield the transitions whose completed firings take their mean time on average.

    Where slow work is cancelled, as in sgd/backup_workers.spn, the firings that complete are the
    short ones. Charging them the mean would give a bound below the true rate.
    """
    takers = Counter[str]()
    for t in net.transitions:
        for a in t.arcs:
            if a.kind in (INPUT, FLUSH):
                takers[a.place] += _count_users(net, t.name, a.place)
    reset = {name for t in net.transitions for name in t.resets}
    for k, t in enumerate(net.transitions):
        if not isinstance(t, Timed) or t.timer or t.kept_in:  # An arm may finish another's work.
            continue
        if t.speed != ONE or t.scale != ONE or not math.isfinite(t.distribution.mean()):
            continue
        owns_inputs = all(
            a.kind is INPUT and takers[a.place] == 1 and constant(a.multiplicity)
            for a in t.arcs
            if a.kind is not OUTPUT
        )
        always_completes = owns_inputs and t.guard is None and t.name not in reset
        if always_completes or t.distribution.family == "det":
            yield k, t
