"""Stations that are written as "take a server, then finish".

Such a station has an immediate transition ``waiting, free -> busy``, and timed ones
``busy -> free, onward``. With k servers and n jobs, min(n, k) of the jobs are busy in every tangible
marking. The three places can therefore be merged into one, which transitions with k servers empty.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import field, replace

from spn.core.expr.nodes import ONE, Node, call, constant, map_expression, places_of, tokens
from spn.core.grouping import group_pairs
from spn.core.immutable import immutable
from spn.core.net.components import list_expressions
from spn.core.net.model import (
    INFINITE,
    INPUT,
    OUTPUT,
    ArcKind,
    Immediate,
    Net,
    Timed,
    Transition,
    find_capacities,
    immediate_transitions,
    name_initial_tokens,
)


@immutable(kw_only=True)
class MergedPools:
    """A net without its pools of servers.

    Attributes
    ----------
    contents : mapping
        The tokens in each of the three places of a station, as a function of the merged place.
    ends : mapping
        For each removed transition that takes a server, those that return it. Their rates add up to
        its rate.
    """

    net: Net
    contents: Mapping[str, Node] = field(default_factory=dict)
    ends: Mapping[str, Sequence[str]] = field(default_factory=dict)

    def translate(self, node: Node) -> Node:
        """Return the expression of the merged net that has the same value in tangible markings."""
        if self.contents.keys().isdisjoint(places_of(node)):
            return node
        return map_expression(node, lambda count: self.contents.get(count.place, count))


@immutable(kw_only=True)
class _Pool:
    start: str
    waiting: str
    free: str
    busy: str
    ends: Sequence[Timed]


def merge_pools(net: Net) -> MergedPools:
    """Merge the places of each station with servers of its own into its waiting place."""
    initial = dict(name_initial_tokens(net))
    transitions: dict[str, Transition] = {t.name: t for t in net.transitions}
    contents: dict[str, Node] = {}
    ends: dict[str, list[str]] = {}
    for pool in _find_pools(net):
        servers = initial[pool.free] + initial[pool.busy]
        if not servers:
            continue
        del initial[pool.free], transitions[pool.start]
        initial[pool.waiting] += initial.pop(pool.busy)
        jobs = tokens(pool.waiting)
        contents[pool.waiting] = call("max", jobs - servers, 0)
        contents[pool.busy] = call("min", jobs, servers)
        contents[pool.free] = call("max", servers - jobs, 0)
        ends[pool.start] = [t.name for t in pool.ends]
        for t in pool.ends:
            arcs = tuple(
                replace(arc, place=pool.waiting) if arc.kind is INPUT else arc
                for arc in t.arcs
                if arc.place != pool.free
            )
            clocks = servers if t.servers == INFINITE else min(servers, t.servers)
            transitions[t.name] = replace(t, arcs=arcs, servers=clocks)
    if not ends:
        return MergedPools(net=net)
    places = tuple(replace(p, initial=initial[p.name]) for p in net.places if p.name in initial)
    merged = replace(net, places=places, transitions=tuple(transitions.values()))
    return MergedPools(net=merged, contents=contents, ends=ends)


def _find_pools(net: Net) -> Iterator[_Pool]:
    """Yield the stations whose places no other transition reads, and only fills by arrivals."""
    starts = [t for t in immediate_transitions(net) if _is_start(t)]
    if not starts:
        return
    arcs = [(t, arc) for t in net.transitions for arc in t.arcs]
    givers = group_pairs((arc.place, t.name) for t, arc in arcs if arc.kind is OUTPUT)
    takers = group_pairs((arc.place, t) for t, arc in arcs if arc.kind is not OUTPUT)
    read = {p for t in net.transitions for e in list_expressions(t) for p in places_of(e)}
    read.update(find_capacities(net))
    for start in starts:
        first, second = _list_places(start, INPUT)
        (busy,) = _list_places(start, OUTPUT)
        ends = [t for t in takers[busy] if isinstance(t, Timed) and _is_end(t)]
        is_private = len(takers[first]) == len(takers[second]) == len(givers[busy]) == 1
        if not (is_private and 0 < len(ends) == len(takers[busy])):
            continue
        if not read.isdisjoint([first, second, busy]):
            continue
        for waiting, free in ((first, second), (second, first)):
            if givers[free] == [t.name for t in ends]:
                yield _Pool(start=start.name, waiting=waiting, free=free, busy=busy, ends=ends)
                break


def _is_start(t: Immediate) -> bool:
    is_unconditional = t.guard is None and not t.resets and bool(constant(t.weight))
    return is_unconditional and _moves_single_tokens(t, [INPUT, INPUT, OUTPUT])


def _is_end(t: Timed) -> bool:
    return not t.timer and _moves_single_tokens(t, [INPUT, OUTPUT, OUTPUT])


def _moves_single_tokens(t: Transition, kinds: list[ArcKind]) -> bool:
    """Return whether a transition has ordinary arcs of these kinds, each at another place."""
    places = {arc.place for arc in t.arcs if arc.multiplicity == ONE}
    return len(places) == len(kinds) and sorted(arc.kind for arc in t.arcs) == kinds


def _list_places(t: Transition, kind: ArcKind) -> list[str]:
    return [arc.place for arc in t.arcs if arc.kind is kind]
