"""The timeline of a simulated run is written as it happens: its memory does not grow with the
run.
"""

import tracemalloc
from pathlib import Path

from spn.io.loading import parse
from spn.simulation.timeline import write_timeline
from tests.simulation.test_timeline import RING


def test_memory_does_not_grow(tmp_path: Path) -> None:
    model = parse(RING)

    def peak(firings: int) -> int:
        tracemalloc.start()
        write_timeline(model, tmp_path / "run.json", 1e3, seed=1, max_firings=firings)
        actual = tracemalloc.get_traced_memory()[1]
        tracemalloc.stop()
        return actual

    peak(5000)
    assert peak(15_000) < 1.2 * peak(5000)  # a lot of firings is 4096
