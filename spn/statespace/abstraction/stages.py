"""Private stages of a worker, which can be passed without a pause.

A worker of the library pulls the parameters, computes each layer and pushes its gradient. The rest of
the net sees only that it has arrived. Any run can therefore be rearranged so that the worker waits in
its computation, and passes the other stages at once (R. J. Lipton, Commun. ACM 18 (1975) 717). These
are *hastened*: they become immediate transitions of the lowest priority. So each run of the new net
is still a run of the untimed net.

The argument needs a single job in each *stretch* of stages, which the caller must check.
"""

from collections.abc import Collection, Iterator, Set
from dataclasses import replace

from spn.core import budget
from spn.core.expr.nodes import ONE, constant, places_of
from spn.core.graphs import find_reachable
from spn.core.grouping import group_pairs
from spn.core.immutable import immutable
from spn.core.net.components import list_expressions
from spn.core.net.model import (
    INPUT,
    OUTPUT,
    ArcKind,
    Immediate,
    Net,
    Order,
    Timed,
    Transition,
    find_arc_places,
    timed_transitions,
)
from spn.core.net.names import get_array, get_arrays
from spn.core.net.timers import group_declared_arms
from spn.routes.arcs import collect_arcs, find_consumers, find_producers


@immutable()
class Stretch:
    """The places inside some private stages, their timed transitions, and those that fill them."""

    places: frozenset[str]
    kept: tuple[str, ...]  # in which the worker still waits
    hastened: tuple[str, ...]
    entries: frozenset[str]


def find_stretches(net: Net, watched: Set[str]) -> list[Stretch]:
    """Return the largest stretches. None contains a `watched` place."""
    finder = _StretchFinder(net, watched)
    stretches = map(finder.describe_stretch, finder.list_parts())
    return [x for x in stretches if x and x.hastened]


def hasten(net: Net, stretches: Collection[Stretch]) -> Net:
    """Return the net in which the stages of some stretches take no time. All keep their indices."""
    # Distinct priorities spare the search the orders in which parallel stages could end.
    priorities = {name: -k for x in stretches for k, name in enumerate(x.hastened)}

    def change(t: Transition) -> Transition:
        if t.name in priorities:
            return Immediate(name=t.name, arcs=t.arcs, priority=priorities[t.name])
        return (
            replace(t, resets=tuple(x for x in t.resets if x not in priorities)) if t.resets else t
        )

    return replace(net, transitions=tuple(map(change, net.transitions)))


class _StretchFinder:
    def __init__(self, net: Net, watched: Set[str]) -> None:
        budget.spend(30 * len(net.transitions))
        self.net = net
        self.arcs = collect_arcs(net)
        self.transitions = {t.name: t for t in net.transitions}
        self.timed = {t.name for t in timed_transitions(net)}
        self.consumers = group_pairs((p, t) for t, arcs in self.arcs.items() for p in arcs.inputs)
        self.producers = find_producers(net)
        seen = {*watched, *(p.name for p in net.places if p.capacity or p.order is Order.FIFO)}
        for t in net.transitions:
            seen.update(*map(places_of, list_expressions(t)), self.arcs[t.name].fates)
            seen |= find_arc_places(t, ArcKind.TEST, ArcKind.INHIBITOR)
        # Whole arrays are excluded, so that equal workers stay equal whichever of them has the turn.
        arrays = get_arrays(seen)
        unseen = [p for p in net.places if get_array(p.name) not in arrays]
        arrays = get_arrays(p.name for p in unseen if p.initial or not self._is_series(p.name))
        self.private = {p.name for p in unseen if get_array(p.name) not in arrays}
        self.locks = {p.name for p in unseen if p.initial == 1 and self._is_lock(p.name)}
        roles = net.roles
        visible = {*roles.read, *roles.update, *roles.local_update, *roles.fault}
        visible.update(t.name for arms in group_declared_arms(net).values() for t in arms)
        self.capacities = {p.name for p in net.places if p.capacity}
        self.plain = {
            t.name for t in net.transitions if t.name not in visible and self._is_plain(t)
        }

    def _is_series(self, place: str) -> bool:
        return len(self.consumers[place]) == len(self.producers[place]) == 1

    def _is_lock(self, place: str) -> bool:
        """Return whether each taker of a token hands it to one stage, which only gives it back.

        A connection sends its tensors one at a time in this way. A cancellation may renew the token.
        """
        budget.spend(5 * len(self.consumers[place]))
        givers = [t for t in self.producers[place] if place not in self.arcs[t].flushed]
        if any(self.arcs[t].outputs[place] != ONE for t in self.producers[place]):
            return False
        held = [
            p for t in self.consumers[place] for p, n in self.arcs[t].outputs.items() if n == ONE
        ]
        needed = [p for t in givers for p in self.arcs[t].inputs]
        renewers = {t for t in find_consumers(self.net)[place] if place in self.arcs[t].flushed}
        return (
            all(len(self.arcs[t].outputs) == 1 for t in self.consumers[place])
            and len(givers) == len(self.consumers[place]) == len(held) == len(needed)
            and set(held) == set(needed) <= self.private
            and renewers <= set(self.producers[place])
        )

    def _list_inputs(self, t: str) -> list[str]:
        return [p for p in self.arcs[t].inputs if p not in self.locks]

    def _list_outputs(self, t: str) -> list[str]:
        return [p for p in self.arcs[t].outputs if p not in self.locks]

    def _is_plain(self, t: Transition) -> bool:
        """Return whether a transition is bound to fire once its private inputs are marked."""
        arcs = self.arcs[t.name]
        if t.guard is not None or t.resets or any(a.kind not in (INPUT, OUTPUT) for a in t.arcs):
            return False
        inputs = self._list_inputs(t.name)
        if not (
            inputs
            and self.private.issuperset(inputs)
            and all(n == ONE for n in arcs.inputs.values())
        ):
            return False
        if arcs.flushed or not self.capacities.isdisjoint(arcs.outputs):
            return False
        factors = [t.weight]
        if isinstance(t, Timed):
            factors = [t.speed, t.transfer.share if t.transfer else ONE]
        return all(map(constant, (*factors, *arcs.outputs.values())))

    def list_parts(self) -> Iterator[set[str]]:
        """Return each largest set of stages whose tokens all lead to the last of them."""
        parts: list[set[str]] = []
        for t in reversed(self.net.transitions):  # Most stages follow those that feed them.
            if t.name in self.plain and not any(t.name in x for x in parts):
                members = self._find_members(t.name)
                parts = [x for x in parts if x.isdisjoint(members)] + [members]
        return reversed(parts)

    def describe_stretch(self, members: Set[str]) -> Stretch | None:
        """Choose the stages in which a worker still waits, or return None if none may be hastened."""
        places = frozenset(p for t in members for p in self.arcs[t].inputs)
        users = (t for p in places & self.locks for t in (*self.consumers[p], *self.producers[p]))
        if not all(t in members or not places.isdisjoint(self.arcs[t].flushed) for t in users):
            return None
        timed = [t for t in self.transitions if t in members and t in self.timed]
        kept = [t for t in timed if t in self.net.roles.compute] or timed[:1]
        # A step must not be hastened to before the wait, where it would survive a cancellation.
        steps = members & set(self.net.roles.step)
        if not steps <= find_reachable(kept, self._list_next_stages):
            return None
        if not self._is_cancelled_whole(places, frozenset(timed)):
            return None
        entries = frozenset(t for p in places - self.locks for t in self.producers[p]) - members
        return Stretch(places, tuple(kept), tuple(t for t in timed if t not in kept), entries)

    def _list_next_stages(self, t: str) -> list[str]:
        private = (p for p in self.arcs[t].outputs if p in self.private)
        return [u for p in private for u in self.consumers[p] if u in self.plain]

    def _find_members(self, last: str) -> set[str]:
        members = {last}
        pending = [last]
        for t in pending:  # The list grows meanwhile.
            budget.spend(3)
            for (u,) in (self.producers[p] for p in self._list_inputs(t)):
                outputs = self._list_outputs(u)
                stays_inside = all(
                    p in self.private and self.consumers[p][0] in members for p in outputs
                )
                if u in self.plain and u not in members and stays_inside:
                    members.add(u)
                    pending.append(u)
        return members

    def _is_cancelled_whole(self, places: frozenset[str], timed: frozenset[str]) -> bool:
        """Return whether each transition that disturbs a stretch empties it."""
        for t in self.net.transitions:
            flushed = places.intersection(self.arcs[t.name].flushed)
            if (flushed or timed.intersection(t.resets)) and flushed != places:
                return False
        return True
