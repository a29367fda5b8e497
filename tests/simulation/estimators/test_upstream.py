"""Slow behaviour is found although a much faster transition makes almost all firings."""

from __future__ import annotations

import pytest

import spn
from tests.simulation.estimators.test_convergence import parse

# Each net has a count q, which slows the requests.
REQUESTS = """place client = 1  measure x = throughput(request)
    timed request : client -> client ~ exp(rate = 100) speed 1 / (1 + #q)"""


@pytest.mark.parametrize(
    ("slow", "cause"),
    [
        (  # Service is slower than the arrivals beyond 200 tokens, so x is 0.
            """place q  timed arrive : -> q ~ exp(rate = 0.2)
            timed serve : q -> ~ det(1) speed 1 / (1 + #q / 50)""",
            "q rises to",
        ),
        (  # The two timers start together, but rare waits slowly move them apart.
            """place q
            for i in 1..2 {
              place up[i] = 1, due[i], snap[i], busy[i]
              timed timer[i] : up[i] -> due[i] ~ det(5)
              immediate begin[i] : due[i], !busy[i] -> snap[i], q
              timed restart[i] : snap[i] -> up[i], done ~ det(1)
              timed arrive[i] : !busy[i], !snap[i] -> busy[i] ~ exp(rate = 2)
              timed write[i] : busy[i] -> ~ exp(mean = 0.002)
            }
            place done  immediate release : done, q ->""",
            "timer",
        ),
    ],
    ids=["collapse", "phases"],
)
def test_slow_part_that_is_not_sampled(slow: str, cause: str) -> None:
    requests = REQUESTS.replace("rate = 100", "rate = 1000")
    result = spn.simulate(parse(f"{slow}  {requests}"), seed=1, n_jobs=1, max_firings=2e7)
    assert not result.converged
    assert any(cause in note for note in result.notes)


def test_stable_slow_part() -> None:
    """In a processor-sharing queue at load 1/2, E(1 / (1 + q)) is log(2)."""
    slow = """place q  timed arrive : -> q ~ exp(rate = 0.5)
        timed serve : q -> ~ uniform(0.5, 1.5) servers inf speed 1 / #q"""
    result = spn.simulate(parse(f"{slow}  {REQUESTS}"), seed=1, n_jobs=1, confidence=0.9999)
    assert result.converged
    assert abs(result["x"] - 69.3147) < result.measures["x"].half_width
