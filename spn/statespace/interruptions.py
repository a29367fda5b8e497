"""Where in a graph of markings a clock loses its tokens, and where it outlasts an instant."""

import numpy as np

from spn.core import budget
from spn.core.arrays import Flags
from spn.core.net.interruptions import count_inputs
from spn.core.net.model import Net, Timed, place_index
from spn.statespace.components import reaching
from spn.statespace.space import Graph


def find_shortages(net: Net, graph: Graph, t: Timed) -> Flags:
    """Mark the states whose marking has too few input tokens for any clock of a transition."""
    inputs = count_inputs(t)
    columns = [place_index(net)[place] for place in inputs]
    needed = list(inputs.values())
    budget.spend(10 + len(graph.vanishing) // 100)
    return np.asarray((graph.markings.columns(columns) < needed).any(axis=1))


def find_survivals(net: Net, graph: Graph, t: Timed, running: Flags) -> Flags:
    """Mark the states from which a clock of `t` may last until the next tangible marking.

    `running` marks the tangible states in which the transition has a clock. Resets are ignored.
    """
    if not graph.vanishing.any():
        return running
    budget.spend(10 + len(graph.source) // 20)
    passable = graph.vanishing & ~find_shortages(net, graph, t)
    return reaching(graph.source, graph.target, running, passable)
