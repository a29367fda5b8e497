"""Verdicts from the whole reachability graph of a net that is written out, without any invariant."""

from spn.core.net import semantics
from spn.statespace.graph import explore_graph
from spn.statespace.graph_checker import GraphChecker
from spn.statespace.space import Limits
from spn.statespace.untimed import untimed_net
from tests.oracles.training import Training


def explore(model, states=5_000_000):
    net = untimed_net(model.net)
    checker = GraphChecker(semantics.rules(net), explore_graph(net, Limits(states=states)))
    verdicts = {}
    for p in model.properties:
        if p.claim == "max_staleness":
            verdicts[p.name] = Training(model).find_max_staleness() <= p.conditions[0].value
        else:
            verdicts[p.name] = checker.verdict(p).holds
    return verdicts
