"""CPU time and memory of ``spn solve`` for large clusters, properties included.

Usage: ``python -m tests.bench.bench_mechanisms ["all_reduce workers=16384" ...]``
"""

import json
import os
import subprocess
import sys

from tests.models.shipped import MECHANISMS

PIPELINES = ("gpipe", "1f1b", "interleaved", "zero_bubble")
CASES = [
    *(f"{name} workers=1024" + " stages=8" * (name in PIPELINES) for name in MECHANISMS),
    *(f"{name} workers=16384" for name in ("all_reduce", "zero1", "fsdp", "sync_ps")),
    "1f1b workers=32 microbatches=256 spread=0 update=0s activation=0B",
    "1f1b workers=32 microbatches=256 spread=0 update=0s",
]


def measure(case: str) -> str:
    name, *settings = case.split()
    command = [sys.executable, "-m", "spn.cli", "solve", f"sgd/{name}.spn", "--json", "--seed=1"]
    command.append("--max-seconds=600")  # the default limit depends on the load of the machine
    with subprocess.Popen([*command, *(f"-p{s}" for s in settings)], stdout=subprocess.PIPE) as run:
        result = json.loads(run.stdout.read() or "{}")
        usage = os.wait4(run.pid, 0)[2]
    verdicts = [p["holds"] for p in result.get("properties", {}).values()]
    return (
        f"{case}: {usage.ru_utime + usage.ru_stime:.1f} s, {usage.ru_maxrss // 1024} MB, "
        f"{result.get('method')}, converged {result.get('converged')}, properties {verdicts}"
    )


if __name__ == "__main__":
    for case in sys.argv[1:] or CASES:
        print(measure(case), flush=True)
