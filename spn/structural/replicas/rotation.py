"""Nodes that are equal because the net is a ring.

Workers that talk to their neighbours are no replicas, since two of them cannot change places. But if
adding 1 to every worker's index maps the net onto itself, they all have the same measures. In
sgd/ad_psgd.spn, odd and even workers differ, and adding 2 does so.
"""

import re
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from spn.core.distributions.joint import map_columns
from spn.core.expr.nodes import Tokens, map_expression
from spn.core.graphs import find_reachable
from spn.core.net.components import map_expressions
from spn.core.net.model import Net, Timed, Transition, collect_names
from spn.core.net.names import get_array

SHIFTS = (1, 2)
_FIRST_INDEX = re.compile(r"(?<=\[)\d+")


def find_orbits(net: Net) -> dict[str, list[str]]:
    """Return for each node the nodes to which repeated rotation moves it, beginning with itself.

    The result is empty if no rotation of the first indices leaves the net unchanged.
    """
    names = collect_names(net)
    indices = {int(match[0]) for name in names if (match := _FIRST_INDEX.search(name))}
    if not indices:
        return {}
    ring = range(min(indices), max(indices) + 1)
    for shift in SHIFTS:
        # An array with another range, such as that of the layers, stays as it is.
        fixed = {get_array(x) for x in names if _rotate(x, ring, shift, set()) not in names}
        rotate = partial(_rotate, ring=ring, shift=shift, fixed=fixed)
        if _is_symmetry(net, rotate):
            images = {name: [rotate(name)] for name in names}
            return {name: list(find_reachable([name], images.__getitem__)) for name in names}
    return {}


def _rotate(name: str, ring: range, shift: int, fixed: set[str]) -> str:
    match = _FIRST_INDEX.search(name)
    if not match or int(match[0]) not in ring or get_array(name) in fixed:
        return name
    index = ring[(ring.index(int(match[0])) + shift) % len(ring)]
    return _FIRST_INDEX.sub(str(index), name, count=1)


def _is_symmetry(net: Net, rotate: Callable[[str], str]) -> bool:
    for nodes in (net.places, net.links):
        if {replace(x, name=rotate(x.name)) for x in nodes} != set(nodes):
            return False
    transitions = {t.name: t for t in net.transitions}
    for t in net.transitions:
        moved = _rename(t, rotate)
        other = transitions[moved.name]
        if Counter(moved.arcs) != Counter(other.arcs) or replace(moved, arcs=other.arcs) != other:
            return False
    return True


def _rename(t: Transition, rotate: Callable[[str], str]) -> Transition:
    t = map_expressions(t, lambda node: map_expression(node, lambda x: Tokens(rotate(x.place))))
    arcs = tuple(replace(arc, place=rotate(arc.place)) for arc in t.arcs)
    t = replace(t, name=rotate(t.name), arcs=arcs, resets=tuple(map(rotate, t.resets)))
    if not isinstance(t, Timed):
        return t
    transfer = t.transfer and replace(t.transfer, links=tuple(map(rotate, t.transfer.links)))
    draws = map_columns(t.distribution, lambda column: column.of(rotate(column.row)))
    return replace(t, transfer=transfer, distribution=draws)
