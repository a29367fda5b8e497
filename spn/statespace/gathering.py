"""Whether a net has stopped because a transition waits for jobs that were lost on the way.

A transition *gathers* if it needs as many tokens as can ever arrive before it fires, as in
``10*done -> report`` or ``when #done == 10`` for ten jobs. An input arc that needs fewer, such as a
quorum, counts too while more tokens wait than a firing could have left over.
"""

from collections.abc import Mapping, Set
from dataclasses import replace
from functools import cached_property

from spn.core.expr.nodes import Tokens, as_node, places_of
from spn.core.expr.symbols import add_all
from spn.core.grouping import group_pairs, sum_pairs
from spn.core.net.enabling import enabling_condition
from spn.core.net.model import INPUT, Net, Transition, find_arc_places, place_index, with_marking
from spn.core.net.names import get_array
from spn.structural.proof import AtLeast, System, negate, prove


class Gatherings:
    """Finds the transitions of a net that have gathered some of their jobs, but lack the others."""

    def __init__(self, net: Net) -> None:
        self._net = net
        self._names = [place.name for place in net.places]
        self._systems: dict[str, list[System]] = {}
        self._nets_without: dict[str, Net] = {}

    @cached_property
    def _readers(self) -> Mapping[str, list[Transition]]:
        net = self._net
        conditions = ((t, enabling_condition(t, net)) for t in net.transitions)
        return group_pairs((p, t) for t, condition in conditions for p in places_of(condition))

    def is_waiting(self, marking: Mapping[str, int], gained: Set[str]) -> bool:
        """Return whether any transition gathers in a marking, where the places `gained` have grown."""
        readers = {t.name: t for place in sorted(gained) for t in self._readers.get(place, ())}
        for t in readers.values():
            for system in self._list_systems(t):
                unmet = _merge_arrays(system, self._names, marking)
                if unmet and all(self._gathers(t, need, marking, gained) for need in unmet):
                    return True
        return False

    def _list_systems(self, t: Transition) -> list[System]:
        """Return the ways in which a transition can be enabled, as far as they are linear."""
        if t.name not in self._systems:
            disabled = ~enabling_condition(t, self._net)
            self._systems[t.name] = list(negate(disabled, place_index(self._net)) or ())
        return self._systems[t.name]

    def _gathers(
        self, t: Transition, need: AtLeast, marking: Mapping[str, int], gained: Set[str]
    ) -> bool:
        weights = {self._names[p]: weight for p, weight in need.weights.items()}
        if gained.isdisjoint(weights) or min(weights.values()) < 0:
            return False
        arrived = add_all(weight * Tokens(place) for place, weight in weights.items())
        most = need.total
        if weights.keys() <= find_arc_places(t, INPUT):
            most += _count(need, self._names, marking) - 1
        net = self._disable(get_array(t.name))
        # Three parts for a box of four are an incomplete batch, of which nothing was lost.
        if not prove(net, arrived <= most) or prove(net, arrived < need.total):
            return False
        # What is missing may be left in a supply instead, like the attempts of a job that succeeded.
        tokens = tuple(marking.get(name, 0) for name in self._names)
        if any(0 < n < place.initial for n, place in zip(tokens, net.places, strict=True)):
            return bool(prove(with_marking(net, tokens), arrived < need.total))
        return True

    def _disable(self, array: str) -> Net:
        """Return the net in which an array of transitions never fires, and so begins no new round."""
        if array not in self._nets_without:
            transitions = (
                replace(t, arcs=(), guard=as_node(0)) if get_array(t.name) == array else t
                for t in self._net.transitions
            )
            self._nets_without[array] = replace(self._net, transitions=tuple(transitions))
        return self._nets_without[array]


def _count(need: AtLeast, names: list[str], marking: Mapping[str, int]) -> int:
    return sum(weight * marking.get(names[p], 0) for p, weight in need.weights.items())


def _merge_arrays(system: System, names: list[str], marking: Mapping[str, int]) -> list[AtLeast]:
    """Return the unmet conditions. Those on one array, as in ``all(#done[i] > 0)``, are added up."""
    groups = group_pairs(
        (frozenset((get_array(names[p]), weight) for p, weight in need.weights.items()), need)
        for need in system
    )
    return [
        AtLeast(
            sum_pairs(item for need in group for item in need.weights.items()),
            sum(need.total for need in group),
        )
        for group in groups.values()
        if any(_count(need, names, marking) < need.total for need in group)
    ]
