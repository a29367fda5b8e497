"""Selection of the simulation engine."""

import pytest

import spn
from spn.core.expr.nodes import tokens
from spn.core.measure import Average, Measure
from spn.core.net.model import Net, Place, Timed
from tests.simulation.nets import exp, gives, takes


def test_exponential_nets_use_the_direct_method() -> None:
    result = spn.simulate(spn.load("basics/mm1k.spn"), seed=1, precision=0.2)
    assert result.details["method"] == "direct method (all distributions are exponential)"


def test_other_distributions_need_clocks() -> None:
    result = spn.simulate(spn.load("basics/md1k.spn"), seed=1, precision=0.2)
    assert result.details["method"] == "event queue (the distribution of serve is not exponential)"


@pytest.mark.parametrize(
    ("transitions", "method"),
    [(40, "direct method"), (70, "event queue (70 transitions of one clock each")],
)
def test_many_single_exponential_clocks_are_queued(transitions: int, method: str) -> None:
    """A ring with one token in it, whose places it visits equally often by either method."""
    ring = range(transitions)
    places = tuple(Place(name=f"p{i}", initial=int(i == 0)) for i in ring)
    moves = tuple(
        Timed(
            name=f"t{i}",
            distribution=exp(1),
            arcs=(takes(f"p{i}"), gives(f"p{(i + 1) % transitions}")),
        )
        for i in ring
    )
    body = Average(tokens("p0") * transitions)
    model = spn.Model(
        name="ring",
        net=Net(places=places, transitions=moves),
        measures=(Measure(name="x", body=body),),
    )
    result = spn.simulate(model, seed=1, precision=0.05, confidence=0.9999)
    assert result.details["method"].startswith(method)
    assert abs(result["x"] - 1) < (result.measures["x"].half_width or 0)
