"""Infinite means, whose estimates can meet a coarse target."""

import pytest

import spn
from tests.simulation.estimators.test_convergence import assert_covers, parse

DOUBLING = """place count = 1  timed double : -> #count*count ~ exp(rate = 1)
    timed reset : flush count -> count ~ exp(rate = {rate})  measure x = E(#count)"""
# Work w takes about exp(1.05 w) with failures, and has the density exp(-w).
REPEATED = """place waiting = 1, done, up = 1  measure x = E(time until #done == 1)
    timed job : waiting, ?up -> done ~ exp(mean = 1) memory repeat
    timed fail : up -> ~ exp(rate = 1.05)  timed repair : !up -> up ~ det(0.1)"""
# The job outlasts k ticks with a probability of about 0.56 / k.
AGEING = """place waiting = 1, age  measure x = E(time until #waiting == 0)
    timed tick : ?waiting -> age ~ det(1)  timed job : waiting -> ~ exp(rate = 1 / (1 + #age))"""


@pytest.mark.parametrize(
    ("text", "seed"),
    [(DOUBLING.format(rate=1), 1), (DOUBLING.format(rate=1), 7), (REPEATED, 1), (AGEING, 1)],
    ids=["doubling", "doubling without large counts", "repeated", "ageing"],
)
def test_coarse_precision_does_not_accept_an_infinite_mean(text: str, seed: int) -> None:
    result = spn.simulate(parse(text), seed=seed, n_jobs=1, precision=0.2, max_firings=5e6)
    assert not result.converged
    assert any("infinite" in note or "large effect" in note for note in result.notes)


def test_coarse_precision_accepts_a_finite_mean() -> None:
    """The count is 2^k with probability 0.8 * 0.2^k."""
    result = spn.simulate(parse(DOUBLING.format(rate=4)), seed=1, n_jobs=1, precision=0.2)
    assert_covers(result, 0.8 / (1 - 0.4))
