"""The example cluster: predictions from traces of one worker against what was measured, and the
script's own refusals.
"""

from __future__ import annotations

import importlib.util
import subprocess
import sys
from pathlib import Path
from types import ModuleType

import pytest

ROOT = Path(__file__).resolve().parents[2]
CLUSTER = ROOT / "examples/cluster"
DATA = ROOT / "tests/data"
TRACES, MEASURED = DATA / "traces/own_cluster", DATA / "own_cluster.csv"


def script(name: str) -> ModuleType:
    spec = importlib.util.spec_from_file_location(f"cluster_{name}", CLUSTER / f"{name}.py")
    assert spec is not None and spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    sys.modules[spec.name] = module  # dataclasses look their module up
    spec.loader.exec_module(module)
    return module


@pytest.mark.parametrize(
    ("mechanism", "workers"),
    [("async-ps", (2, 4, 6)), ("sync-ps", (2, 4, 8)), ("ssp", (2, 4)), ("allreduce", (2, 4, 6))],
)
def test_one_worker_tells_what_many_do(mechanism, workers):
    """Within 5 %, as docs/validation.md says, plus 1 % for the simulation; what is beyond is told
    and explained there.
    """
    predict = script("predict")
    rows = list(
        predict.predict(
            TRACES, MEASURED, workers, precision=0.01, models={mechanism: predict.MODEL[mechanism]}
        )
    )
    assert [r.workers for r in rows] == list(workers)
    assert all(abs(r.error) < 0.06 for r in rows), [(r.workers, r.error) for r in rows]


def test_rates_count_whole_messages_and_the_shares_of_those_cut():
    cluster = script("cluster")
    setting = cluster.setting_of(
        cluster.arguments().parse_args(["link", "-o", "x", "--warmup", "1"]), "link", 2, 1
    )
    # one of 50 bytes/s until 6
    pulls = {"spans": [["pull", 0, float(t), 2.0, 100, t] for t in (0, 2, 4)]}
    pushes = {"spans": [["push", 0, float(t), 1.0, 30, t] for t in range(8)]}
    assert cluster.rates(setting, [pulls, pushes]) == pytest.approx((50, 30))


def test_a_chrome_trace_has_a_process_for_every_node():
    cluster = script("cluster")
    seen = [
        {"node": "ps", "spans": [["send", 3, 10.5, 0.25, 7, 1]]},
        {"node": "w0", "spans": [["pull", 0, 10.0, 1.0, None, 1]]},
    ]
    events = cluster.chrome(seen)["traceEvents"]
    assert events[0] == {
        "name": "send",
        "ph": "X",
        "pid": "ps",
        "tid": 3,
        "ts": 5e5,
        "dur": 2.5e5,
        "args": {"step": 1, "bytes": 7},
    }
    assert events[1]["args"] == {"step": 1}


def test_the_cluster_says_what_it_needs(tmp_path):
    words = [
        sys.executable,
        str(CLUSTER / "cluster.py"),
        "measure",
        "-o",
        str(tmp_path / "out.csv"),
    ]
    done = subprocess.run(
        words, capture_output=True, text=True, env={"PATH": str(tmp_path)}, check=False
    )
    assert done.returncode == 2
    assert "needs" in done.stderr and ("root" in done.stderr or "iproute2 (ip, tc)" in done.stderr)
