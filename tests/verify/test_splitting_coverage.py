"""Coverage of the intervals of splitting: seeds 0, 1, 2, … against closed forms and the exact
solver.

Nominal 95 % intervals; of ``RUNS`` the number that cover is at least ``LEAST``, which one that
truly covers with 0.93 misses with probability below 1e-3 (binomial).
"""

import pytest
from scipy.stats import binom

import spn
from spn.simulation.splitting import splitting
from tests.simulation.splitting.test_splitting import MACHINES, QUEUE

RUNS = 30
LEAST = binom.ppf(1e-3, RUNS, 0.93)


@pytest.mark.parametrize(
    ("text", "exact", "options"),
    [
        (
            QUEUE + "measure x = P(#q >= 12)",
            0.5**12 * (1 - 0.5**19) / (1 - 0.5**31),
            {"precision": 0.15},
        ),
        (QUEUE + "measure x = P(time until #q >= 9 <= 40)", None, {"precision": 0.15}),
        (MACHINES + "measure x = P(#upa <= 1)", None, {"precision": 0.15}),
        (
            QUEUE + "measure x = throughput(serve)",
            None,
            {"importance": "#q", "levels": [2, 4, 5, 7], "precision": 0.03},
        ),
    ],
    ids=["queue", "passage", "machines", "not rare"],
)
def test_intervals_of_splitting_cover(
    text: str, exact: float | None, options: dict[str, object]
) -> None:
    model = spn.parse(text)
    expected = spn.solve(model, method="ctmc")["x"] if exact is None else exact
    covered = 0
    for seed in range(RUNS):
        v = splitting(model, seed=seed, **options).measures["x"]  # type: ignore[arg-type]
        assert v.half_width is not None
        covered += abs(v.value - expected) <= v.half_width
    assert covered >= LEAST
