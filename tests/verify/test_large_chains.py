"""Long checks of the exact solver on large chains; not part of the normal run.

Reference values: Kanban by two public solvers that agree to 9 digits, the closed network by
40-digit convolution.
"""

import pytest

from spn.core.measure import FiringRate
from spn.solvers.markov import long_run
from spn.statespace import explore
from tests.bench.scalable import kanban


@pytest.mark.parametrize(
    ("cards", "states", "throughput"), [(3, 58_400, 0.2330711660098), (4, 454_475, 0.2758897531051)]
)
def test_kanban(cards: int, states: int, throughput: float) -> None:
    space = explore(kanban(cards), [FiringRate("tin"), FiringRate("tout")])
    assert space.n == states
    solved = long_run(space.rates, space.initial)
    assert solved.converged
    for t in ("tin", "tout"):
        assert solved.pi @ space.rewards[FiringRate(t)] == pytest.approx(throughput, rel=1e-11)
