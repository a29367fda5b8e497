"""Warnings about places that are never marked, and transitions that never fire."""

from collections.abc import Iterator, Set

from spn.core.errors import Diagnostic, Severity
from spn.core.expr.nodes import ONE, Number
from spn.core.grouping import group_pairs
from spn.core.net.interruptions import count_inputs
from spn.core.net.model import NEEDS, ArcKind, Net, Place, Transition, transition_index
from spn.structural.bounds import Bounds, bounds
from spn.structural.marked_graph import (
    describe_circuit,
    empty_circuit,
    is_live_marked_graph,
    precedence_graph,
)


def check_dead_nodes(net: Net, varying: Set[str]) -> Iterator[Diagnostic]:
    """Yield the warnings. The initial tokens of the places `varying` depend on a parameter."""
    if is_live_marked_graph(net):
        return
    marked = {p.name for p in net.places if p.initial > 0 or p.name in varying}
    fireable = _fireable(net, marked)
    if graph := precedence_graph(net):  # all dead transitions have a common cause
        dead = {
            t: [e for e in graph[t] if e[0] not in fireable] for t in graph if t not in fireable
        }
        if circuit := empty_circuit(dead):
            yield _warning(
                "W0302",
                f"{circuit[0]} can never fire, so the net deadlocks",
                net.transitions[transition_index(net)[circuit[0]]],
                "put a token on this circuit, or change the order of its transitions",
                *circuit,
                notes=(describe_circuit(circuit),),
            )
        return
    touched = {a.place for t in net.transitions for a in t.arcs}
    filled = {a.place for t in net.transitions for a in t.arcs if a.kind is ArcKind.OUTPUT}
    for p in net.places:
        if p.name in touched and p.name not in marked and p.name not in filled:
            yield _warning(
                "W0301",
                f"place {p.name} can never hold a token: it begins empty and nothing puts one "
                "there",
                p,
                f"give it tokens, place {p.name} = 1, or an output arc to it",
            )
    # Bounds are costly, and a place that tokens can reach is not short of a single one.
    ordinary = all(k == 1 for t in net.transitions for k in count_inputs(t).values())
    for t in net.transitions:
        if t.name not in fireable:
            why = _why_not(t, marked)
        elif varying or ordinary:
            why = ""
        else:
            why = _token_shortage(t, bounds(net))
        if why:
            yield _warning(
                "W0302",
                f"{t.name} can never fire: {why}",
                t,
                "check its arcs, its guard and the initial tokens",
            )


def _fireable(net: Net, marked: set[str]) -> set[str]:
    """Return the transitions that tokens can reach, adding reachable places to ``marked``."""
    waiting = {t.name: t for t in net.transitions if not _is_false(t)}
    lacks = {
        t.name: {a.place for a in t.arcs if a.kind in NEEDS and _positive(a.multiplicity)} - marked
        for t in waiting.values()
    }
    users = group_pairs((place, name) for name, places in lacks.items() for place in places)
    ready = [name for name, places in lacks.items() if not places]
    fireable: set[str] = set()
    while ready:
        name = ready.pop()
        fireable.add(name)
        for arc in waiting[name].arcs:
            if arc.kind is ArcKind.OUTPUT and arc.place not in marked:
                marked.add(arc.place)
                for user in users.get(arc.place, ()):
                    lacks[user].discard(arc.place)
                    if not lacks[user]:
                        ready.append(user)
    return fireable


def _positive(multiplicity: object) -> bool:
    return multiplicity is ONE or (isinstance(multiplicity, Number) and multiplicity.value >= 1)


def _is_false(t: Transition) -> bool:
    return isinstance(t.guard, Number) and t.guard.value == 0


def _why_not(t: Transition, marked: Set[str]) -> str:
    if _is_false(t):
        return "its guard is false"
    empty = next(
        (
            a.place
            for a in t.arcs
            if a.kind in NEEDS and _positive(a.multiplicity) and a.place not in marked
        ),
        None,
    )
    return f"no token ever gets to {empty}" if empty is not None else ""


def _token_shortage(t: Transition, token_bounds: Bounds) -> str:
    """Describe an input whose bound is below its multiplicity, or return ""."""
    for place, k in count_inputs(t).items():
        most = token_bounds.most.get(place)
        if most is not None and most < k:
            return f"it needs {k} tokens in {place}, which never holds more than {most}"
    return ""


def _warning(
    code: str,
    message: str,
    node: Place | Transition,
    help: str,
    *others: str,
    notes: tuple[str, ...] = (),
) -> Diagnostic:
    """Create a warning at one node, which may also be about `others`."""
    return Diagnostic(
        code=code,
        message=message,
        span=node.span,
        help=help,
        notes=notes,
        severity=Severity.WARNING,
        nodes=(node.name, *others),
    )
