"""Version numbers: places that grow for ever, although the net has a steady state.

In Ringmaster ASGD, each update adds a token to ``version``, a read copies that count to ``seen[i]``,
and guards test ``#version - #seen[i]``. Adding one number to all of these places changes nothing, so
their growth is no sign that a simulation has yet to settle.
"""

from collections.abc import Collection, Iterable, Iterator, Set
from dataclasses import replace

from spn.core.expr.linear import linear_form
from spn.core.expr.nodes import (
    COMPARISONS,
    Binary,
    Node,
    Tokens,
    children,
    map_expression,
    places_of,
)
from spn.core.expr.symbols import ZERO
from spn.core.net.components import list_expressions, map_expressions
from spn.core.net.model import (
    FLUSH,
    INPUT,
    OUTPUT,
    Arc,
    Net,
    Transition,
    find_arc_places,
    name_initial_tokens,
)

COUNT_AGES = (
    "a version number may grow only if it is copied as it is, as in `flush seen -> #version*seen`, "
    "and compared with such copies; otherwise count the updates since each read in a place that the "
    "read empties"
)


def are_version_numbers(net: Net, places: Collection[str]) -> bool:
    """Return whether some growing places are counters that transitions read, and not queues."""
    transitions = net.unfold().transitions
    if any(arc.kind is INPUT and arc.place in places for t in transitions for arc in t.arcs):
        return False
    expressions = (x for t in transitions for x in list_expressions(t))
    return any(not places_of(x).isdisjoint(places) for x in expressions)


def find_version_counters(net: Net, measured: Iterable[Node]) -> set[str]:
    """Return the places that only matter through their differences from copies of them.

    `measured` are the marking expressions that the measures read.
    """
    arcs = [arc for t in net.transitions for arc in t.arcs]
    versions = {p.name for p in net.places if p.capacity is None}
    versions -= {arc.place for arc in arcs if arc.kind not in (OUTPUT, FLUSH)}
    copies = versions & {arc.place for arc in arcs if arc.kind is FLUSH}
    measured = list(measured)
    while versions & copies:
        others = {p for t in net.transitions for p in _check_transition(t, versions, copies)}
        others.update(p for x in measured for p in _check_expression(x, versions, copies))
        if not others:
            return versions
        versions -= others
    return set()


def count_ages(net: Net) -> Net:
    """Return a net with the same runs, in which each copy of a version number holds its age.

    The age is ``#version - #seen``, and ``version`` stays empty. A net is returned as it is unless it
    has one such number, which no copy ever exceeds.
    """
    versions = find_version_counters(net, ())
    copies = versions & {p for t in net.transitions for p in find_arc_places(t, FLUSH)}
    if len(versions - copies) != 1:
        return net
    (version,) = versions - copies
    initial = name_initial_tokens(net)
    raised = {
        p for t in net.transitions for p in find_arc_places(t, OUTPUT) - find_arc_places(t, FLUSH)
    }
    if raised & copies or any(initial[p] > initial[version] for p in copies):
        return net

    def subtract_version(count: Tokens) -> Node:
        return -count if count.place in copies else ZERO if count.place == version else count

    def rewrite(original: Transition) -> Transition:
        t = map_expressions(original, lambda x: map_expression(x, subtract_version))
        arcs = []
        for arc in t.arcs:
            if arc.kind is OUTPUT and arc.place in copies:
                arcs.append(replace(arc, multiplicity=0 - arc.multiplicity))
            elif arc.place == version:
                arcs += (
                    Arc(kind=OUTPUT, place=p, multiplicity=arc.multiplicity) for p in sorted(copies)
                )
            else:
                arcs.append(arc)
        return replace(t, arcs=tuple(arcs))

    places = (
        replace(p, initial=initial[version] - p.initial) if p.name in versions else p
        for p in net.places
    )
    return replace(net, places=tuple(places), transitions=tuple(map(rewrite, net.transitions)))


def _check_transition(t: Transition, versions: Set[str], copies: Set[str]) -> Iterator[str]:
    """Yield the places that a transition does not treat as version numbers."""
    copied = []
    for place in (arc.place for arc in t.arcs if arc.kind is FLUSH and arc.place in versions):
        values = [a.multiplicity for a in t.arcs if a.kind is OUTPUT and a.place == place]
        if len(values) == 1 and isinstance(values[0], Tokens) and values[0].place in versions:
            copied += values
        else:
            yield place
    expressions = list_expressions(t)
    for value in copied:
        expressions.remove(value)
    for expression in expressions:
        yield from _check_expression(expression, versions, copies)


def _check_expression(node: Node, versions: Set[str], copies: Set[str]) -> Iterator[str]:
    """Yield the places that an expression reads other than in a difference from a copy."""
    read = places_of(node) & versions
    if not read:
        return
    if isinstance(node, Binary) and node.op in COMPARISONS:
        node = node.left - node.right
    form = linear_form(node)
    if form is None:
        for child in children(node):
            yield from _check_expression(child, versions, copies)
    elif sum(form[0].get(place, 0) for place in read) or read.isdisjoint(copies):
        yield from read
