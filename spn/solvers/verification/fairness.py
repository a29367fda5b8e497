"""A proof of liveness for nets whose delays exclude some firing orders.

From any state, arrivals can be fast and all other delays slow for arbitrarily long. If such a run
never fired a transition, it would stay in a strong component of the untimed graph without that
transition's arcs. This is impossible if the component keeps a clock running for ever, or if its
transitions cannot keep up with the arrivals. For example, if jobs arrive every 4 s and service can
take 5 s, a finite buffer can always overflow again.
"""

import math

import numpy as np

from spn.core import budget
from spn.core.arrays import Flags
from spn.core.expr.nodes import ONE
from spn.core.net.interruptions import find_interruptible
from spn.core.net.model import OUTPUT, Net, Timed, timed_transitions
from spn.core.net.replays import has_dependent_delays
from spn.statespace.components import strong_components
from spn.statespace.interruptions import find_shortages
from spn.statespace.space import Graph
from spn.structural.incidence import incidence
from spn.structural.lp import solve_program
from spn.structural.token_identity import list_essential_timers

TAIL = 0.001  # probability of a fast, and of a slow, delay
MAX_WORK = 20_000_000  # arcs times transitions


def preserves_liveness(net: Net, graph: Graph) -> bool:
    """Return whether a net with a live untimed `graph` is live. False proves nothing."""
    is_plain = all(
        t.speed == t.scale == ONE and t.transfer is None and t.distribution.cdf(0.0) == 0
        for t in timed_transitions(net)
    )
    if not is_plain or has_dependent_delays(net) or any(t.resets for t in net.transitions):
        return False
    if list_essential_timers(net):  # An arm can stay enabled while each of its clocks leaves.
        return False
    size = len(net.transitions)
    if size * len(graph.source) > MAX_WORK:
        return False
    return not any(_may_avoid(net, graph, t) for t in range(size))


def _may_avoid(net: Net, graph: Graph, avoided: int) -> bool:
    """Return whether a run might go on for ever without one transition."""
    budget.spend(200 + len(graph.source) // 10)
    kept = graph.transition != avoided
    indptr = np.searchsorted(graph.source[kept], np.arange(len(graph.vanishing) + 1))
    count, label = strong_components(indptr, graph.target[kept])
    component = label[graph.source]
    inside = kept & (component == label[graph.target])
    fires = np.zeros((count, len(net.transitions)), dtype=bool)
    fires[component[inside], graph.transition[inside]] = True
    tangible = np.bincount(label[~graph.vanishing], minlength=count)
    can_stay = (tangible > 0) & fires.any(axis=1)
    for i, t in enumerate(net.transitions):
        if isinstance(t, Timed) and t.servers == 1:
            enabled = np.bincount(component[graph.transition == i], minlength=count)
            may_stop = enabled < tangible
            if t.name in find_interruptible(net):
                may_stop[label[find_shortages(net, graph, t)]] = True
            can_stay &= fires[:, i] | may_stop
    return any(_may_keep_up(net, row) for row in np.unique(fires[can_stay], axis=0))


def _may_keep_up(net: Net, fires: Flags) -> bool:
    """Return whether some rates of the transitions that fire balance the flow of every place."""
    matrix = incidence(net)
    if matrix.varying:
        return True
    uncapped = {p.name for p in net.places if p.capacity is None}
    changes = np.zeros((len(net.places), len(net.transitions)))
    rates = np.zeros((len(net.transitions), 2))  # lower and upper bounds
    for i in np.flatnonzero(fires):
        t = net.transitions[i]
        for place, change in matrix.columns[i].changes.items():
            changes[place, i] = change
        rates[i, 1] = math.inf
        if not isinstance(t, Timed):
            continue
        fast, slow = t.distribution.quantile(np.array([TAIL, 1 - TAIL]))
        if not fast > 0:
            return True
        if t.guard is None and all(a.kind is OUTPUT and a.place in uncapped for a in t.arcs):
            rates[i, 0] = 1 / fast
        else:
            rates[i, 1] = float(t.servers) / slow
    rates /= rates[:, 0].max() or 1.0
    solution = solve_program(
        np.zeros(len(rates)),
        A_eq=changes,
        b_eq=np.zeros(len(changes)),
        bounds=list(map(tuple, rates)),
    )
    infeasible = 2
    return bool(solution.status != infeasible)
