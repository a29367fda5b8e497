"""The mechanisms of distributed training with exponential distributions: exact chain and simulation
agree for 1 to 16 workers.

Intervals at 99.9 %, for 47 comparisons with a fixed seed: half as much again as a half-width is
allowed, a false alarm in 1e5 runs or so.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from spn.io.loading import load
from spn.simulation import simulate
from spn.solvers import solve

SGD = Path(__file__).resolve().parents[2] / "models/sgd"
DISTRIBUTIONS = {"step": "exp(mean = 180 ms)", "message": "exp(mean = 97.5 MiB)"}
LARGE = (1, 2, 4, 8, 16)  # equal workers are counted, not named
CASES = [
    *(
        (name, n, {})
        for name in ("async_ps", "sync_ps", "backup_workers", "k_async")
        for n in LARGE
    ),
    # one worker exchanges nothing, in a constant 0 s
    *((name, n, {}) for name in ("ring", "tree", "halving_doubling") for n in LARGE[1:]),
    *(("stale_sync", n, {"bound": 1}) for n in (1, 2, 3, 4)),
    *(("k_batch", n, {}) for n in (1, 2, 4, 8)),
    *(("gossip", n, {"overlap": "true"}) for n in (2, 4)),
    *(("async_shards", n, {"shards": 2}) for n in (1, 2)),
    *(("sync_shards", n, {"shards": 2}) for n in (1, 2)),
    *((name, n, {}) for name in ("ring_rounds", "local_sgd", "overlap") for n in (2,)),
]


@pytest.mark.parametrize(("name", "workers", "more"), CASES)
def test_chain_and_simulation_agree(name: str, workers: int, more: dict[str, object]) -> None:
    model = load(SGD / f"{name}.spn", params={**DISTRIBUTIONS, "workers": workers, **more})
    steps = replace(
        model, properties=(), measures=tuple(m for m in model.measures if m.name == "steps")
    )
    right = solve(steps, method="ctmc").measures["steps"].value
    found = simulate(steps, seed=8, precision=0.02, confidence=0.999).measures["steps"]
    assert found.half_width is not None
    assert abs(found.value - right) < 1.5 * found.half_width
