"""The reachable markings of a small net as a table, by which a page plays on without an engine."""

from __future__ import annotations

from typing import Any

from spn.core.errors import SpnError
from spn.core.net import semantics
from spn.core.net.model import Marking
from spn.statespace.graph import distribution_rates, explore_graph
from spn.statespace.properties import untimed_net
from spn.statespace.space import Graph, Limits
from spn.viz.tokengame.frames import View

MOST = 2_000  # markings
MAX_ENTRIES = 400_000  # markings times places


def table(view: View, most: int = MOST) -> dict[str, Any] | None:
    """``markings``, the initial one first; ``ends``, why nothing fires in some of them; and for
    each the firings possible in ``arcs``: transition, marking reached, chance, tokens taken and
    brought. None where there are more markings than ``most``, or some mean nothing.

    Times are left out. The chances are those of the model where all its distributions are
    exponential; else each clock is as likely to end first as any other.
    """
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
    markings: list[Marking] = [tuple(m) for m in graph.markings[:].tolist()]
    arcs: list[list[Any]] = [[] for _ in markings]
    for s, to, t, weight in zip(
        *(x.tolist() for x in (graph.source, graph.target, graph.transition, graph.weight)),
        strict=True,
    ):
        taken, brought = semantics.moved(view.rules, t, markings[s])
        arcs[s].append([t, to, float(f"{weight:.4g}"), list(taken.items()), list(brought.items())])
    ends = {
        i: "dead" if semantics.is_dead(view.rules, markings[i]) else "stuck"
        for i, out in enumerate(arcs)
        if not out
    }
    return {"markings": markings, "arcs": arcs, "ends": ends}
