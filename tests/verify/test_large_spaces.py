"""State spaces of millions of markings: the published numbers, the rates by their sums, the memory."""

from math import comb

import numpy as np
import pytest

from spn.core.measure import FiringRate
from spn.core.net.model import Net
from spn.statespace import Limits, explore
from tests.bench.scalable import cycle, kanban

LIMITS = Limits(states=20_000_000, memory=1.6e10)


@pytest.mark.parametrize(
    ("net", "markings", "rates"),
    [
        (kanban(3), 58_400, 446_400),  # Ciardo and Tilgner, ICASE report 96-35
        (kanban(4), 454_475, 3_979_850),
        (kanban(5), 2_546_432, 24_460_016),  # and the Model Checking Contest's Kanban-PT-00005
        # a firing at each station that is not empty
        (cycle(123, [1, 1.5, 2, 2.5, 3]), comb(127, 4), 5 * comb(126, 4)),
        (cycle(100, [10, 0.1, 8, 12], (1,)), comb(103, 3), 4 * comb(102, 3)),
    ],
    ids=["kanban3", "kanban4", "kanban5", "ring123", "asgd100"],
)
def test_counts_and_rates(net: Net, markings: int, rates: int) -> None:
    space = explore(net, [FiringRate(t.name) for t in net.transitions], LIMITS)
    assert (space.n, len(space.rates.values), space.arcs) == (markings, rates, rates)
    assert not len(space.dead) and not len(space.stuck)
    total = np.add.reduceat(space.rates.values, space.rates.indptr[:-1])
    np.testing.assert_allclose(sum(space.rewards.values()), total, rtol=1e-12)
    arrays = (space.markings.words, space.rates.indptr, space.rates.columns, space.rates.values)
    assert arrays[0].nbytes <= 8 * space.n and sum(a.nbytes for a in arrays) <= 130 * space.n
