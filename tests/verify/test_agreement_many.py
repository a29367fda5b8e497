"""Thousands of random nets: the kernel follows the reference draw for draw. Long; not part of the
fast suite.
"""

from __future__ import annotations

from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from spn.core.net.model import Net
from tests.simulation.engines.test_agreement import compare
from tests.simulation.nets import random_nets


@settings(max_examples=1500, deadline=None, suppress_health_check=list(HealthCheck))
@given(random_nets(), st.integers(0, 2**32), st.sampled_from([float("inf"), 3.0, 10.0]))
def test_many_random_nets(net: Net, seed: int, horizon: float) -> None:
    compare(net, seed, horizon)
