"""Whether training can continue, decided on markings.

A *goal* is a set of transitions of which one must be able to fire again without a fault: the steps,
or the updates. :mod:`spn.statespace.fair_cycles` shows whether that holds for any delays, and
:mod:`spn.proofs.progress` proves it from invariants.
"""

from collections.abc import Collection, Iterable
from contextlib import suppress
from dataclasses import replace

import numpy as np

from spn.core import budget
from spn.core.arrays import Flags, Ints
from spn.core.distributions.exponential import Exponential
from spn.core.expr.evaluate import UndefinedError
from spn.core.expr.nodes import Node, Tokens, places_of
from spn.core.formatting import join_names
from spn.core.net import semantics
from spn.core.net.enabling import clock_count_expression
from spn.core.net.interruptions import list_interruptions
from spn.core.net.model import (
    FLUSH,
    INPUT,
    OUTPUT,
    Arc,
    Marking,
    Net,
    Place,
    Roles,
    Timed,
    Transition,
    cached_by_net,
    find_arc_places,
    timed_transitions,
)
from spn.core.net.names import get_array
from spn.statespace.components import closed, strong_components
from spn.statespace.space import Graph

PROGRESS = ("progress", "survives")
MAX_NAMED = 3  # transitions in a reason


def list_goals(roles: Roles) -> dict[str, frozenset[str]]:
    """Return the transitions of each declared goal, by the noun for their firing."""
    goals = {"step": roles.step, "update": (*roles.update, *roles.local_update)}
    return {
        noun: frozenset(names).difference(roles.fault) for noun, names in goals.items() if names
    }


def describe_stall(noun: str) -> str:
    """Say that a goal is out of reach."""
    return f"no further {noun} is possible"


@cached_by_net
def find_timeouts(net: Net) -> set[str]:
    """Name the timed transitions that abort other work: by a reset, a flush or an interruption."""
    rivals = {u.name for x in list_interruptions(net) for u in x.list_rivals(net)}
    return {
        t.name
        for t in timed_transitions(net)
        if t.resets or find_arc_places(t, FLUSH) or t.name in rivals
    }


def describe_recurrence(net: Net, recurring: Iterable[Transition], noun: str) -> str:
    """Say what can go on without a goal. Timeouts are the likely cause."""
    timed = [t for t in recurring if isinstance(t, Timed)]
    timeouts = [t for t in timed if t.name in find_timeouts(net)]
    names = list(dict.fromkeys(get_array(t.name) for t in timeouts or timed))[:MAX_NAMED]
    return (
        f"{join_names(names)} may recur without any {noun}, depending on the delays; "
        "declare failures with `role fault`, but not a deadline that is part of the design"
    )


def name_stopped(transition: str) -> str:
    """Return the added place that counts the workers who have stopped in a transition."""
    return f"stopped in {transition}"


def add_stops(net: Net, workers: int) -> Net:
    """Return the net with faults that stop up to this many workers while they compute.

    The new names contain spaces, so they differ from all names in a model file.
    """
    spare = Place(name="may stop", initial=workers)
    places = [*net.places, spare]
    transitions = list(net.transitions)
    stops = []
    for i, t in enumerate(net.transitions):
        if not isinstance(t, Timed) or t.name not in net.roles.compute:
            continue
        stopped = Place(name=name_stopped(t.name))
        is_working = clock_count_expression(t, net) > Tokens(stopped.name)
        places.append(stopped)
        transitions[i] = replace(t, guard=is_working)
        stops.append(
            Timed(
                name=f"stop in {t.name}",
                arcs=(Arc(kind=INPUT, place=spare.name), Arc(kind=OUTPUT, place=stopped.name)),
                guard=is_working,
                distribution=Exponential(rate=1.0),
            )
        )
    roles = replace(net.roles, fault=(*net.roles.fault, *(t.name for t in stops)))
    return replace(net, places=tuple(places), transitions=(*transitions, *stops), roles=roles)


# --- on the graph


def select_arcs(net: Net, graph: Graph, names: Collection[str]) -> Flags:
    """Mark the arcs of some transitions."""
    return np.isin(graph.transition, [i for i, t in enumerate(net.transitions) if t.name in names])


def find_components(graph: Graph, arcs: Flags) -> tuple[int, Ints]:
    """Return the number of strong components under some arcs, and the label of each state."""
    budget.spend(100 + len(arcs) // 20)
    indptr = np.searchsorted(graph.source[arcs], np.arange(len(graph.vanishing) + 1))
    return strong_components(indptr, graph.target[arcs])


def find_cycle_arcs(graph: Graph, usable: Flags) -> Flags:
    """Mark those of some arcs that lie on a cycle of them."""
    _, label = find_components(graph, usable)
    return np.asarray(usable & (label[graph.source] == label[graph.target]))


def find_stalls(net: Net, graph: Graph) -> dict[str, Flags]:
    """Return, for each goal, the states of the components without it that only a fault can leave.

    If a state cannot reach the goal, it reaches one of these, which shows who waits for whom.
    """
    arcs = ~select_arcs(net, graph, net.roles.fault)
    count, label = find_components(graph, arcs)
    is_terminal = closed(count, label, graph.source[arcs], graph.target[arcs])
    stalls = {}
    for noun, goal in list_goals(net.roles).items():
        is_stalled = np.array(is_terminal)
        is_stalled[label[graph.source[select_arcs(net, graph, goal)]]] = False
        stalls[noun] = is_stalled[label]
    return stalls


# --- without the graph


def find_lost_goal(rules: semantics.Rules, marking: Marking) -> str:
    """Name a goal that is certainly out of reach of a marking, or return "".

    A transition is taken to fire as soon as some other one can change each place that blocks it.
    """
    roles = rules.net.roles
    goals = list_goals(roles)
    waiting = [t for t in rules.transitions if t.transition.name not in roles.fault]
    filled = set[int]()
    drained = set[int]()

    def stays_zero(node: Node | None) -> bool:
        if node is None:
            return False
        places = {rules.places[name] for name in places_of(node)}
        with suppress(UndefinedError):
            is_fixed = places.isdisjoint(filled) and places.isdisjoint(drained)
            return is_fixed and semantics.value(rules, node, marking) == 0
        return False

    def is_blocked(t: semantics.TransitionRules) -> bool:
        for a in (*t.inputs, *t.tests):
            if a.constant and marking[a.place] < a.constant and a.place not in filled:
                return True
        for a in t.inhibitors:
            if a.constant and marking[a.place] >= a.constant and a.place not in drained:
                return True
        return stays_zero(t.transition.guard)

    while goals:
        budget.spend(10 + 2 * len(waiting))
        blocked = []
        for t in waiting:
            if is_blocked(t):
                blocked.append(t)
                continue
            filled.update(a.place for a in t.outputs)
            drained.update(t.flushes, (a.place for a in t.inputs))
            goals = {noun: goal for noun, goal in goals.items() if t.transition.name not in goal}
        if len(blocked) == len(waiting):
            break
        waiting = blocked
    return next(iter(goals), "")
