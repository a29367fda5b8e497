"""Precomputed reachability graphs for playing small nets without a server."""

from typing import Any

from spn.core.errors import SpnError
from spn.core.model import Model
from spn.core.net import semantics
from spn.core.net.queues import has_shared_queue
from spn.statespace.graph import distribution_rates, explore_graph
from spn.statespace.space import Graph, Limits
from spn.statespace.untimed import untimed_net
from spn.structural.replicas.lumping import drop_hidden_order
from spn.structural.token_identity import find_shared_servers
from spn.viz.tokengame.frames import View

MAX_MARKINGS = 2_000  # markings
MAX_ENTRIES = 400_000  # markings times places


def table(view: View, most: int = MAX_MARKINGS) -> dict[str, Any] | None:
    """Tabulate the untimed reachability graph; None if it is too large or exploration fails.

    ``markings`` starts with the initial marking, and ``ends`` labels those without successors.
    ``arcs`` lists [transition, target, weight, tokens consumed, tokens produced] for each marking.
    Weights are exact for exponential nets; otherwise all clocks are equally likely to expire first.
    """
    # A marking does not say whose turn it is, which does not matter among equal replicas.
    if has_shared_queue(drop_hidden_order(Model(name="", net=view.net), view.net.folded).net):
        return None
    if find_shared_servers(view.net):  # Nor does it say which tokens have the servers of a timer.
        return None
    try:
        graph = _graph(view, min(most, MAX_ENTRIES // max(1, len(view.net.places))))
        return _rows(view, graph)
    except SpnError:
        return None


def _graph(view: View, most: int) -> Graph:
    try:
        distribution_rates(view.net)
    except ValueError:
        return explore_graph(untimed_net(view.net), Limits(states=most))
    return explore_graph(view.net, Limits(states=most))


def _rows(view: View, graph: Graph) -> dict[str, Any]:
    markings = list(map(tuple, graph.markings[:].tolist()))
    arcs: list[list[Any]] = [[] for _ in markings]
    for s, to, t, weight in zip(
        *(x.tolist() for x in (graph.source, graph.target, graph.transition, graph.weight)),
        strict=True,
    ):
        taken, brought = semantics.token_flow(view.rules, t, markings[s])
        arcs[s].append([t, to, float(f"{weight:.4g}"), list(taken.items()), list(brought.items())])
    ends = {i: view.classify_end(markings[i]) for i, out in enumerate(arcs) if not out}
    return {"markings": markings, "arcs": arcs, "ends": ends}
