"""Shorthand constructors for test models."""

from spn.core.expr.nodes import Node, tokens
from spn.core.measure import Average, Measure, Throughput
from spn.core.model import Model
from spn.core.net.builder import NetBuilder
from spn.core.net.model import Net


def P(condition: Node) -> Average:
    return Average(condition)


def E(place: str) -> Average:
    return Average(tokens(place))


def X(transition: str) -> Throughput:
    return Throughput(transition)


def model(net: Net | NetBuilder, **measures: Node) -> Model:
    """A model with the given measures; names are the keywords."""
    built = net.build() if isinstance(net, NetBuilder) else net
    return Model(
        name=built.name,
        net=built,
        measures=tuple(Measure(name=n, body=b) for n, b in measures.items()),
        unitless=True,
    )
