"""Hundreds of random nets: the kernel follows the reference draw for draw. Long; not part of the
fast suite.
"""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from spn.core.net.model import Net
from tests.simulation.engines.test_agreement import compare
from tests.simulation.nets import random_nets


@pytest.mark.usefixtures("short_loops")
@settings(max_examples=500)
@given(random_nets(), st.integers(0, 2**32), st.sampled_from([float("inf"), 3.0, 10.0]))
def test_many_random_nets(net: Net, seed: int, horizon: float) -> None:
    compare(net, seed, horizon)
