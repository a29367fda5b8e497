"""Token delays through several servers. Each comparison has a false-alarm probability of 1e-6."""

import math

import pytest

import spn

ARRIVALS = """units none  timed arrive : -> q ~ exp(rate = 1.5)
    measure x = P(time from arrive to leave > 2)  """
ERLANG_C = 9 / 14  # probability of waiting in M/M/2 at load 0.75; the wait has rate 0.5
MM2 = (1 - ERLANG_C) * math.exp(-2) + ERLANG_C * (2 * math.exp(-1) - math.exp(-2))


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("net", "expected"),
    [
        ("place q = 5  timed leave : q -> ~ exp(rate = 1)  servers 2", MM2),
        (
            """place q = 5, free = 2, busy  immediate start : q, free -> busy
            timed leave : busy -> free ~ exp(rate = 1)  servers inf""",
            MM2,
        ),
        (
            """place q, r  timed pass : q -> r ~ uniform(0, 4)  servers inf
            timed leave : r -> ~ uniform(0, 2)  servers inf""",
            0.75,
        ),
    ],
)
def test_tokens_leave_when_their_own_clock_expires(net, expected):
    result = spn.solve(spn.parse(ARRIVALS + net), seed=1, confidence=1 - 1e-6, precision=0.04)
    assert abs(result["x"] - expected) < result.measures["x"].half_width < 0.04
