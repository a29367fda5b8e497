"""Links as TCP connections share them: rates in closed form, and both ends of the size of a
segment.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from spn.io.loading import load, parse
from spn.simulation import simulate

SGD = Path(__file__).resolve().parents[2] / "models/sgd"

CROSSING = """
import "library/tcp.spn" as T
place down = 1, up = 1, pulls, pushes
place a[i in 1..{down}] = 1, b[i in 1..{up}] = 1
use T.stream pull[i in 1..{down}](a[i], a[i], down, pulls, pushes, 3, det(1 s))
use T.stream push[i in 1..{up}](b[i], b[i], up, pushes, pulls, 3, det(1 s))
measure pulled = 3 s * sum(throughput(pull[i].whole) for i in 1..{down})
measure pushed = 3 s * sum(throughput(push[i].whole) for i in 1..{up})
"""


@pytest.mark.parametrize(("down", "up"), [(1, 1), (1, 4), (3, 2), (4, 1)])
def test_the_direction_with_fewer_connections_gets_their_share_of_the_other(down, up):
    result = simulate(parse(CROSSING.format(down=down, up=up)), seed=1, precision=0.005)
    assert result["pulled"] == pytest.approx(min(1, down / up), rel=0.01)
    assert result["pushed"] == pytest.approx(min(1, up / down), rel=0.01)


def steps(name: str, **params: float | str) -> float:
    """With constant times, three workers, and 1 s for a message: computing 2 s, updating 1 ms."""
    given = {
        "workers": 3,
        "size": 1e6,
        "bandwidth": 1e6,
        "step": "det(2 s)",
        "apply": "det(1 ms)",
        **params,
    }
    return simulate(
        load(SGD / f"{name}.spn", params=given), seed=1, precision=0.005, precise_for=["steps"]
    )["steps"]


def test_small_segments_are_ideal_sharing_and_whole_messages_are_served_one_after_another():
    # ideal: all pulls end at 3 s, all computing at 5 s, all pushes at 8 s
    assert steps("sync_ps") == pytest.approx(3 / 8.001, rel=0.01)
    assert steps("sync_ps_tcp", segment=1e6 / 200) == pytest.approx(3 / 8.001, rel=0.05)
    # in turn: pulls end at 1, 2, 3 s, pushes at 4, 5, 6 s; while one pulls and one pushes both have
    # all of their direction
    assert steps("sync_ps_tcp", segment=1e6) == pytest.approx(3 / 6.001, rel=0.01)
