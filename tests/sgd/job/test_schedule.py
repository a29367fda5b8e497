"""The order of transfers in a network with parallel branches."""

import pytest

import spn
from tests.validation.recordings import branch_series


@pytest.mark.parametrize(
    ("position", "threads", "seconds"), [("[1, 2]", 2, 5), ("[2, 1]", 2, 6), ("[1, 2]", 1, 6)]
)
def test_two_branches(position, threads, seconds):
    """Branches of 3 s and 1 s each need a pull of 1 s, and are joined by an operation of 1 s."""
    graph = {"operations": 3, "operation_time": "[3 s, 1 s, 1 s]", "edges": 2, "edge_to": "[3, 3]"}
    layers = {"layers": 2, "read_by": "[1, 2]", "order": "listed", "position": position}
    job = {"workers": 1, "compute": 5, "spread": 0, "apply": "det(1 us)", "threads": threads}
    network = {"weights": "2 MB", "size": "1 B", "bandwidth": "1 MB/s"}
    text = 'import "sgd/async_ps.spn"  import "library/graph.spn"'
    model = spn.parse(text, params=graph | layers | job | network)
    assert spn.simulate(model, seed=1)["steps"] == pytest.approx(1 / seconds, rel=0.005)


@pytest.mark.parametrize("traced", ["slow", "wide"])
@pytest.mark.slow
def test_effect_of_the_order_in_a_recorded_job(traced):
    """Sending the slow branch first gains 19 %. docs/validation.md has the errors."""
    slow, wide = (branch_series(traced, sent).score(workers=[1]) for sent in ("slow", "wide"))
    # The bound is only a regression guard on this recording.
    assert slow.value / wide.value == pytest.approx(slow.measured / wide.measured, rel=0.05)
