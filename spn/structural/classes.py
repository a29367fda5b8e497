"""Structural net classes, and the extensions that invalidate their theorems.

Definitions follow Murata 1989 (Proc. IEEE 77, 541, section VII) and Desel and Esparza 1995 (Free
Choice Petri Nets). They consider only input and output arcs, all of weight 1. :func:`obstacles` and
:func:`restrictions` list the other features of a net, so that callers can check a theorem's
assumptions.
"""

from collections.abc import Iterator
from itertools import pairwise

from spn.core.expr.nodes import Number
from spn.core.immutable import immutable
from spn.core.net.model import (
    ArcKind,
    Immediate,
    Memory,
    Net,
    find_capacities,
    place_index,
    timed_transitions,
)
from spn.structural.incidence import constant


@immutable()
class Arcs:
    """Presets and postsets of all transitions and places, by index."""

    inputs: tuple[frozenset[int], ...]
    outputs: tuple[frozenset[int], ...]
    consumers: tuple[frozenset[int], ...]
    producers: tuple[frozenset[int], ...]


def arcs(net: Net) -> Arcs:
    """Return the presets and postsets of all nodes, counting only input and output arcs."""
    index = place_index(net)
    inputs = tuple(
        frozenset(index[a.place] for a in t.arcs if a.kind is ArcKind.INPUT)
        for t in net.transitions
    )
    outputs = tuple(
        frozenset(index[a.place] for a in t.arcs if a.kind is ArcKind.OUTPUT)
        for t in net.transitions
    )
    consumers: list[set[int]] = [set() for _ in net.places]
    producers: list[set[int]] = [set() for _ in net.places]
    for k in range(len(net.transitions)):
        for p in inputs[k]:
            consumers[p].add(k)
        for p in outputs[k]:
            producers[p].add(k)
    return Arcs(inputs, outputs, tuple(map(frozenset, consumers)), tuple(map(frozenset, producers)))


def classes(net: Net) -> tuple[str, ...]:
    """Return the classes of a net, from "ordinary" to the most specific.

    The others are asymmetric choice, extended free choice, free choice, marked graph and state
    machine. The result is empty if the net is not ordinary or has no transitions.
    """
    if not net.transitions or not is_ordinary(net):
        return ()
    a = arcs(net)
    names = ["ordinary"]
    if _asymmetric(a):
        names.append("asymmetric choice")
    if all(
        a.inputs[t] == a.inputs[u]
        for consumers in a.consumers
        for t in consumers
        for u in consumers
    ):
        names.append("extended free choice")
    if all(
        len(consumers) <= 1 or all(len(a.inputs[t]) == 1 for t in consumers)
        for consumers in a.consumers
    ):
        names.append("free choice")
    if all(len(x) == 1 for x in (*a.consumers, *a.producers)):
        names.append("marked graph")
    if all(len(x) == 1 for x in (*a.inputs, *a.outputs)):
        names.append("state machine")
    return tuple(names)


def is_ordinary(net: Net) -> bool:
    """Return whether all input and output arcs have weight 1 and none are parallel."""
    for t in net.transitions:
        moved = [(a.kind, a.place) for a in t.arcs if a.kind in (ArcKind.INPUT, ArcKind.OUTPUT)]
        if len(set(moved)) < len(moved) or any(
            constant(a) != 1 for a in t.arcs if a.kind in (ArcKind.INPUT, ArcKind.OUTPUT)
        ):
            return False
    return True


def _asymmetric(a: Arcs) -> bool:
    """Return whether places with a common consumer always have nested postsets."""
    for inputs in a.inputs:
        ordered = sorted(inputs, key=lambda p: len(a.consumers[p]))
        if any(not a.consumers[p] <= a.consumers[q] for p, q in pairwise(ordered)):
            return False
    return True


def obstacles(net: Net) -> tuple[str, ...]:
    """List the features of a net that place/transition nets lack."""
    kinds = {a.kind for t in net.transitions for a in t.arcs}
    words = (
        (ArcKind.INHIBITOR, "inhibitor arcs"),
        (ArcKind.TEST, "test arcs"),
        (ArcKind.FLUSH, "flush arcs"),
    )
    names = [word for kind, word in words if kind in kinds]
    if any(constant(a) is None for t in net.transitions for a in t.arcs):
        names.append("marking-dependent multiplicities")
    if any(t.guard is not None for t in net.transitions):
        names.append("guards")
    if find_capacities(net):
        names.append("capacities")
    return tuple(names)


def restrictions(net: Net) -> tuple[str, ...]:
    """List the timing and priority features that may exclude firing sequences."""
    return tuple(_restrictions(net))


def _restrictions(net: Net) -> Iterator[str]:
    if any(isinstance(t, Immediate) for t in net.transitions):
        yield "immediate transitions"
    clocks = timed_transitions(net)
    if any(t.distribution.family != "exp" or t.transfer is not None or t.resets for t in clocks):
        yield "non-exponential delays"
    if any(not isinstance(t.speed, Number) for t in clocks):
        yield "speeds that depend on the marking"
    if any(t.memory is Memory.REPEAT for t in clocks):
        yield "repeated work"
    if any(not isinstance(t.scale, Number) for t in clocks):
        yield "scales that depend on the marking"
    if any(isinstance(x, Number) and x.value == 0 for t in clocks for x in (t.speed, t.scale)):
        yield "a speed or scale of 0"
