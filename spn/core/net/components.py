"""Decomposition of a net into stochastically independent subnets."""

from collections.abc import Callable, Iterator
from dataclasses import replace

from spn.core.expr.nodes import ONE, Node, Number, places_of
from spn.core.graphs import find_components
from spn.core.net.joint import correlated_rows
from spn.core.net.model import Immediate, Instance, Net, Transition, cached_by_net
from spn.core.net.replays import group_by_table, list_replays

Name = tuple[str, str]  # (kind, name), since a place and a transition may share a name


@cached_by_net
def independent_components(net: Net) -> tuple[Net, ...]:
    """Return the connected components of a net, in declaration order.

    Arcs, expressions, links, resets, timers and joint distributions connect nodes. Priorities and
    constant weights do not: interleaving simultaneous firings of other components leaves the choices
    within a component unchanged.
    """
    names = [
        *(("place", p.name) for p in net.places),
        *(("link", link.name) for link in net.links),
        *(("transition", t.name) for t in net.transitions),
    ]
    components = find_components(names, _edges(net))
    if len(components) < 2:
        return (net,)
    return tuple(subnet(net, set(members)) for members in components)


def _edges(net: Net) -> Iterator[tuple[Name, Name]]:
    """Yield pairs of directly connected nodes."""
    for t in net.transitions:
        yield from ((("transition", t.name), other) for other in _neighbours(t))
    tables = ([t for t, _ in table] for table in group_by_table(list_replays(net)))
    for first, *others in (*(row.transitions for row in correlated_rows(net)), *tables):
        yield from ((("transition", first.name), ("transition", t.name)) for t in others)


def list_expressions(t: Transition) -> list[Node]:
    """Return all marking expressions of a transition."""
    nodes = [a.multiplicity for a in t.arcs] + [t.weight] + ([] if t.guard is None else [t.guard])
    if not isinstance(t, Immediate):
        nodes += [t.speed, t.scale] + ([] if t.transfer is None else [t.transfer.share])
    return nodes


def map_expressions(t: Transition, change: Callable[[Node], Node]) -> Transition:
    """Return a transition with `change` applied to the expressions that are not constant."""
    if all(isinstance(node, Number) for node in list_expressions(t)):
        return t
    arcs = tuple(replace(a, multiplicity=change(a.multiplicity)) for a in t.arcs)
    guard = None if t.guard is None else change(t.guard)
    if not isinstance(t, Immediate):
        transfer = t.transfer and replace(t.transfer, share=change(t.transfer.share))
        t = replace(t, speed=change(t.speed), scale=change(t.scale), transfer=transfer)
    return replace(t, arcs=arcs, guard=guard, weight=change(t.weight))


def _neighbours(t: Transition) -> Iterator[Name]:
    """Yield the nodes that a transition changes or reads."""
    yield from (("place", a.place) for a in t.arcs)
    yield from (("transition", r) for r in t.resets)
    if not isinstance(t, Immediate):
        yield from (("link", link) for link in (t.transfer.links if t.transfer else ()))
        yield from (("place", place) for place in t.kept_in)
        if t.timer:
            yield "transition", t.timer
    yield from (
        ("place", p) for e in list_expressions(t) if e is not ONE for p in sorted(places_of(e))
    )


def subnet(net: Net, names: set[Name]) -> Net:
    """Return the net that consists of the named places, links and transitions."""
    return replace(
        net,
        places=tuple(p for p in net.places if ("place", p.name) in names),
        links=tuple(link for link in net.links if ("link", link.name) in names),
        transitions=tuple(t for t in net.transitions if ("transition", t.name) in names),
        instances=tuple(i for i in net.instances if _is_within(i, names)),
    )


def _is_within(instance: Instance, names: set[Name]) -> bool:
    links = {("link", link) for link in instance.links}
    transitions = {("transition", t) for t in instance.transitions}
    return links | transitions <= names
