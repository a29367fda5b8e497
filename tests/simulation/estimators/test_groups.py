"""Trajectories of some hundred firings share a set-up, which costs more than they do."""

import pytest

import spn
from spn.simulation.streams import Simulator

QUEUE = """units none  place q capacity 12
    timed arrive : -> q ~ exp(rate = 0.7)  timed serve : q -> ~ exp(rate = 1) servers 1"""
# The mean time from k to k + 1 customers is (1 + the time from k - 1 to k) / 0.7.
MEAN_PASSAGE = sum(0.7**-j for k in range(10) for j in range(1, k + 2))
# By the time 300, the queue is in its steady state.
IDLE = 0.3 / (1 - 0.7**13)


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize(
    ("measure", "expected"), [("E(time until #q >= 10)", MEAN_PASSAGE), ("P(#q == 0) at 300", IDLE)]
)
def test_trajectories_share_their_set_up(measure, expected, seed, monkeypatch):
    """False-alarm probability 1e-4 for each case."""
    streams = []
    create = Simulator.trajectory

    def record_stream(simulator, stream):
        streams.append(stream)
        return create(simulator, stream)

    monkeypatch.setattr(Simulator, "trajectory", record_stream)
    model = spn.parse(f"{QUEUE}  measure x = {measure}")
    result = spn.simulate(model, precision=0.1, confidence=0.9999, seed=seed)
    assert result.measures["x"].low < expected < result.measures["x"].high
    assert len(streams) < result.details["replications"] / 5
