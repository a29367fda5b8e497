"""Independent parts of a net: what shares no place, link, condition, reset or row of works runs as
if the rest were not there.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from spn.core.expr.nodes import Node, places_of
from spn.core.net.joint import correlated_rows
from spn.core.net.model import Immediate, Net, Transition

Name = tuple[str, str]  # what it is, and its name: a place and a transition may have one name


def independent_components(net: Net) -> tuple[Net, ...]:
    """The connected parts of a net, in the order of their first places, links and transitions; the
    net itself where it is one piece.

    A transition belongs to all that its arcs, expressions, links and resets name. Priorities and
    weights bind nobody: they settle who of several transitions fires first at one moment, which is
    the same for each part whoever of another one comes between.
    """
    names = [
        *(("place", p.name) for p in net.places),
        *(("link", link.name) for link in net.links),
        *(("transition", t.name) for t in net.transitions),
    ]
    root = _joined(names, _ties(net))
    found = dict.fromkeys(root[n] for n in names)
    return (
        (net,)
        if len(found) < 2
        else tuple(_part(net, {n for n in names if root[n] == r}) for r in found)
    )


def _ties(net: Net) -> Iterator[tuple[Name, Name]]:
    """Pairs of names that belong to one part."""
    for t in net.transitions:
        yield from ((("transition", t.name), other) for other in _named(t))
    for row in correlated_rows(net):
        first, *others = row.transitions
        yield from ((("transition", first.name), ("transition", t.name)) for t in others)


def expressions(t: Transition) -> list[Node]:
    """Return all marking expressions of a transition."""
    nodes = [a.multiplicity for a in t.arcs] + [t.weight] + ([] if t.guard is None else [t.guard])
    if not isinstance(t, Immediate):
        nodes += [t.speed, t.scale] + ([] if t.transfer is None else [t.transfer.share])
    return nodes


def _named(t: Transition) -> Iterator[Name]:
    """All that a transition touches or reads."""
    yield from (("place", a.place) for a in t.arcs)
    yield from (("transition", r) for r in t.resets)
    if not isinstance(t, Immediate) and t.transfer is not None:
        yield from (("link", link) for link in t.transfer.links)
    yield from (("place", p) for e in expressions(t) for p in sorted(places_of(e)))


def _joined(names: list[Name], ties: Iterator[tuple[Name, Name]]) -> dict[Name, Name]:
    """One name of its part for each name."""
    above = {n: n for n in names}

    def top(n: Name) -> Name:
        while above[n] != n:
            above[n] = n = above[above[n]]
        return n

    for a, b in ties:
        above[top(a)] = top(b)
    return {n: top(n) for n in names}


def _part(net: Net, names: set[Name]) -> Net:
    return replace(
        net,
        places=tuple(p for p in net.places if ("place", p.name) in names),
        links=tuple(link for link in net.links if ("link", link.name) in names),
        transitions=tuple(t for t in net.transitions if ("transition", t.name) in names),
        replicas=tuple(
            r
            for r in net.replicas
            if all(_within(m.places, m.links, m.transitions, names) for m in r.members)
        ),
        instances=tuple(i for i in net.instances if _within((), i.links, i.transitions, names)),
    )


def _within(
    places: tuple[str, ...], links: tuple[str, ...], transitions: tuple[str, ...], names: set[Name]
) -> bool:
    belonging = (
        [("place", p) for p in places]
        + [("link", link) for link in links]
        + [("transition", t) for t in transitions]
    )
    return names.issuperset(belonging)
