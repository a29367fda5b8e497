"""Breadth-first construction of the reachability graph, including vanishing markings."""

import numpy as np

from spn.core.arrays import Floats
from spn.core.compiled import compile_net
from spn.core.net.model import Net, Timed
from spn.statespace.search import Search
from spn.statespace.space import Graph, Limits


def distribution_rates(net: Net) -> dict[int, float]:
    """Return each timed transition's exponential rate at unit speed, including its scale.

    Raises ValueError for other distributions. Apply :mod:`spn.core.net.phase_expansion` first.
    """
    rates = {}
    for i, t in enumerate(net.transitions):
        if isinstance(t, Timed):
            phases = t.distribution.phase_type()
            scale = getattr(t.scale, "value", None)
            if phases is None or len(phases.alpha) != 1 or scale is None or not scale > 0:
                raise ValueError(f"{t.name} is not exponential")
            rates[i] = -phases.generator[0][0] / float(scale)
    return rates


def explore_graph(net: Net, limits: Limits) -> Graph:
    """Build the reachability graph of an exponential net.

    Parameters
    ----------
    net : Net
        A net whose distributions are all exponential.
    limits : Limits
        Maximum number of states and memory.

    Returns
    -------
    Graph

    Raises
    ------
    AnalysisError
        If the net is unbounded or exceeds the limits.
    SemanticsError
        If behaviour is undefined in a reachable marking.
    """
    search = Search(net, compile_net(net), distribution_array(net), limits, eliminate=False)
    search.run()
    return graph_of(search)


def graph_of(search: Search) -> Graph:
    """Return the graph of a search that keeps vanishing markings. If that is unfinished, so is this."""
    arrays = search.arrays
    states = search.count
    arcs = search.arcs
    lengths = arrays["row_lengths"][:states]
    lengths[search.kernel.progress()["expanded"] :] = 0
    immediate = np.array([not isinstance(t, Timed) for t in search.net.transitions], dtype=bool)
    vanishing = lengths > 0
    first_arcs = search.indptr()[:-1][vanishing]
    first_labels = arrays["labels"][first_arcs]
    vanishing[lengths > 0] = immediate[first_labels]
    return Graph(
        markings=search.markings,
        vanishing=vanishing,
        parent=arrays["parents"][:states],
        via=arrays["discovered_by"][:states],
        source=np.repeat(np.arange(states, dtype=np.int32), lengths),
        target=arrays["targets"][:arcs],
        transition=arrays["labels"][:arcs],
        weight=arrays["weights"][:arcs],
    )


def distribution_array(net: Net) -> Floats:
    """Return :func:`distribution_rates` as an array, with 0 for immediate transitions."""
    rates = distribution_rates(net)
    return np.array([rates.get(t, 0.0) for t in range(len(net.transitions))])
