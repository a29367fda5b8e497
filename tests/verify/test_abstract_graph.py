"""The abstract graph on 1,000 random mechanisms, and the share of cells that it decides."""

import pytest

from tests.bench.bench_guarantees import count_cells, list_models
from tests.oracles.deciding import check_family

SEEDS = {"pipelines": 400, "workers": 400, "counted": 100, "aged": 100}
BATCH = 50


@pytest.mark.as_written
@pytest.mark.parametrize(
    ("family", "first"), [(x, k) for x, n in SEEDS.items() for k in range(0, n, BATCH)]
)
def test_random_mechanisms(family, first):
    tally = check_family(family, range(first, first + BATCH))
    assert tally["exact"] + tally["unbounded"] >= BATCH // 2


@pytest.mark.parametrize(("workers", "share"), [(4, 0.95), (8, 0.8)])
def test_most_cells_are_decided(workers, share):
    cells, decided = zip(*(count_cells(model) for _, model in list_models(workers)), strict=True)
    assert sum(decided) >= share * sum(cells)
