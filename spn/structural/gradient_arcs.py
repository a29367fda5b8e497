"""What the arcs of a training mechanism say about gradients, before any gradient is followed.

The routes of :mod:`spn.structural.gradients` and the stamps of :mod:`spn.structural.gradient_flow`
both start from these facts, so that proofs and simulations read a mechanism in the same way.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import permutations

from spn.core.expr.evaluate import fold
from spn.core.expr.linear import linear_form
from spn.core.expr.nodes import ONE, Node, Tokens, as_node
from spn.core.expr.symbols import ZERO, UnsupportedError, find_places
from spn.core.formatting import join_names
from spn.core.graphs import find_reachable
from spn.core.grouping import group_pairs
from spn.core.immutable import immutable
from spn.core.net.model import FLUSH, INPUT, OUTPUT, ArcKind, Net, Roles, cached_by_net

_INDEX = re.compile(r"\[.*?\]")


@immutable()
class Arcs:
    """The arcs of one transition. Parallel inputs and outputs are added up, and ``#p*p`` is a flush."""

    inputs: dict[str, Node]
    flushed: list[str]
    tested: list[str]
    outputs: dict[str, Node]

    @property
    def taken(self) -> dict[str, Node]:
        """The number of tokens that a firing removes from each place."""
        return self.inputs | {place: Tokens(place) for place in self.flushed}


@cached_by_net
def collect_arcs(net: Net) -> dict[str, Arcs]:
    """Return the arcs of each transition."""
    collected = {}
    for t in net.transitions:
        collected[t.name] = arcs = Arcs({}, [], [], {})
        for arc in t.arcs:
            if arc.kind is FLUSH or (arc.kind is INPUT and arc.multiplicity == Tokens(arc.place)):
                arcs.flushed.append(arc.place)
            elif arc.kind is INPUT or arc.kind is OUTPUT:
                counts = arcs.inputs if arc.kind is INPUT else arcs.outputs
                if arc.place in counts:
                    counts[arc.place] = fold(counts[arc.place] + arc.multiplicity)
                else:
                    counts[arc.place] = arc.multiplicity
            elif arc.kind is ArcKind.TEST:
                arcs.tested.append(arc.place)
    return collected


def find_counted_outputs(arcs: Arcs) -> Iterator[tuple[str, str]]:
    """Yield each flushed place with each output that gets a token for each flushed token.

    Examples are ``flush p -> #p*q``, ``flush p, flush q -> (#p + #q)*q`` and
    ``p, flush p -> (#p - 1)*q``.
    """
    for target, count in arcs.outputs.items():
        weights, offset = linear_form(count) or ({}, 0)
        for place, weight in weights.items():
            takes_rest = as_node(max(-offset, 0)) == arcs.inputs.get(place, ZERO)
            if weight == 1 and takes_rest and place in arcs.flushed:
                yield place, target


def check_roles(roles: Roles) -> None:
    """Raise UnsupportedError unless the roles say where gradients start, end and are applied."""
    if missing := roles.list_missing("max_staleness"):
        raise UnsupportedError(
            name_missing_roles(roles), f"add a statement such as `role {missing[0]} : …`"
        )
    if roles.update and roles.local_update:
        raise UnsupportedError(
            "the model has the roles update and local_update", "declare only one"
        )


def name_missing_roles(roles: Roles) -> str:
    """Say which of the roles that staleness needs are not declared."""
    missing = roles.list_missing("max_staleness")
    names = ["update (or local_update)" if role == "update" else role for role in missing]
    if len(names) == 1:
        return f"the role {names[0]} is not declared"
    return f"the roles {join_names(names)} are not declared"


def assign_local_updates(net: Net) -> dict[str, list[str]]:
    """Assign each to the gradient places that it takes from, or else to that with its index."""
    by_worker = group_pairs((get_worker(place), place) for place in net.roles.gradient)
    copies = {}
    for t in net.roles.local_update:
        copies[t] = [p for p in collect_arcs(net)[t].taken if p in by_worker[get_worker(p)]]
        if not copies[t]:
            copies[t] = by_worker[get_worker(t)]
            if len(copies[t]) != 1:
                raise UnsupportedError(
                    f"the index of {t} does not identify one gradient place",
                    "give each local update the index of its worker's gradient place",
                )
    return copies


@cached_by_net
def find_waiting_workers(net: Net) -> set[str]:
    """Return the places before an update that hold waiting workers, and not their gradients.

    In the following net, `optimize` takes tokens from two places. It turns those of `waiting` into
    idle workers, so the gradients are those in `buffer`, and `reject` discards its gradient::

        accept   : received -> waiting, buffer
        reject   : received -> waiting
        optimize : flush buffer, flush waiting -> #waiting*idle

    Raises UnsupportedError if rival transitions feed an update through different places, and
    nothing shows which of these hold gradients.
    """
    roles = net.roles
    takes = defaultdict[str, dict[str, Node]](dict)  # Each array counts as one node.
    gives = defaultdict[str, dict[str, Node]](dict)
    for t, arcs in collect_arcs(net).items():
        takes[get_array(t)] |= {get_array(p): n for p, n in arcs.taken.items()}
        gives[get_array(t)] |= {get_array(p): n for p, n in arcs.outputs.items()}
    updates = get_arrays(roles.update + roles.local_update)
    relays = takes.keys() - updates - get_arrays(roles.read)
    ends = get_arrays(roles.gradient)
    empty = get_arrays(p.name for p in net.places if as_node(p.initial) == ZERO) - ends

    def follow(place: str) -> set[str]:
        # In `computed, flush fresh -> #fresh*old`, nothing leads from `computed` to `old`.
        return empty & {
            q
            for t in relays
            if place in takes[t]
            for q, n in gives[t].items()
            if place in (_list_counted(n) & takes[t].keys() or takes[t])
        }

    later = find_reachable(ends, follow)
    # A transition with an output such as `(#age < 3)*buffer` is a rival of itself without it.
    ways = [
        (t, find_reachable(empty.intersection(outputs), follow))
        for t in sorted(relays)
        if later & takes[t].keys()
        for outputs in (
            gives[t],
            [p for p, n in gives[t].items() if _list_counted(n) <= takes[t].keys()],
        )
    ]
    feeders = updates | {t for t, places in ways for u in updates if places & takes[u].keys()}
    needed = {place for t in feeders for place in takes[t]}
    found = set()
    for merger in sorted(feeders):
        taken = takes[merger]
        # It returns workers as in `flush waiting -> #waiting*idle`, or in `waiting[*] -> idle[*]`.
        workers = {
            p
            for q, n in gives[merger].items()
            for p in (later - ends) & taken.keys()
            if q not in needed and (p in _list_counted(n) or (taken[p] == n and q not in empty))
        }
        fed = [(t, places & taken.keys()) for t, places in ways]
        # A single token may be a signal instead, such as one that starts a timer.
        if any(x & workers and any(taken[p] != ONE for p in x - workers) for _, x in fed):
            found |= workers
        for (t, own), (rival, other) in permutations(((t, x - found) for t, x in fed), 2):
            is_unclear = own <= workers or any(find_places(taken[p]) for p in own ^ other)
            if own and other - own and is_unclear and later & takes[t].keys() & takes[rival].keys():
                raise UnsupportedError(
                    f"tokens reach {merger} through different places, so {t} may either apply or "
                    "discard its gradient",
                    f"among {join_names(sorted(own | other))}, give `role gradient` to the places "
                    "whose tokens are applied",
                )
    return {p.name for p in net.places if get_array(p.name) in found}


def _list_counted(multiplicity: Node) -> set[str]:
    return get_arrays(find_places(multiplicity))


def get_worker(name: str) -> str:
    """Return the last index in a name, which says to which worker a node belongs."""
    return name[name.rfind("[") : name.rfind("]")]


def get_array(name: str) -> str:
    """Return a name without its indices, such as ``worker.idle`` for ``worker[3].idle``."""
    return _INDEX.sub("", name)


def name_arrays(names: Iterable[str]) -> str:
    """Format names such as ``drop[1]``, ``drop[2]`` and ``fail`` as "drop and fail"."""
    return join_names(dict.fromkeys(map(get_array, names)))


def get_arrays(names: Iterable[str]) -> set[str]:
    """Return some names without their indices."""
    return set(map(get_array, names))
