"""CPU time and memory of ``spn solve`` for the mechanisms of the library, properties included.

Usage for large clusters: ``python -m tests.bench.bench_mechanisms ["all_reduce workers=16384" ...]``.
``python -m tests.bench --mechanisms`` writes the table for 32 workers into docs/benchmarks.md.
"""

import json
import math
import os
import resource
import statistics
import subprocess
import sys
from collections.abc import Iterator

from tests.models.shipped import FOLDER, MECHANISMS

PIPELINES = ("gpipe", "1f1b", "interleaved", "zero_bubble")
CASES = [
    *(f"{name} workers=1024" + " stages=8" * (name in PIPELINES) for name in MECHANISMS),
    *(f"{name} workers=16384" for name in ("all_reduce", "zero1", "fsdp", "sync_ps")),
    "1f1b workers=32 microbatches=256 spread=0 update=0s activation=0B",
    "1f1b workers=32 microbatches=256 spread=0 update=0s",
]
# The unit of time is the CPU time of this command, because the speed of a machine drifts.
UNIT = ("-c", "import scipy.stats")
GOAL = 3.5  # units, with 32 workers
LIMIT = 30  # units, after which a command is stopped


def run_python(*arguments: str, max_seconds: float | None = None) -> tuple[int, bytes, float, int]:
    """Return the exit status, output, CPU seconds and peak MB of a process on one core."""
    environment = dict(os.environ)
    environment.pop("PYTHONDONTWRITEBYTECODE", None)  # an installed package has its bytecode
    command = [sys.executable, *arguments]
    with subprocess.Popen(command, stdout=subprocess.PIPE, env=environment) as process:
        os.sched_setaffinity(
            process.pid, [min(os.sched_getaffinity(0))]
        )  # so that no worker starts
        if max_seconds is not None:
            resource.prlimit(process.pid, resource.RLIMIT_CPU, (math.ceil(max_seconds),) * 2)
        output = process.stdout.read()
        _, status, usage = os.wait4(process.pid, 0)
    seconds = usage.ru_utime + usage.ru_stime
    return os.waitstatus_to_exitcode(status), output, seconds, usage.ru_maxrss // 1024


def build_command(case: str) -> list[str]:
    name, *settings = case.split()
    command = ["-m", "spn.cli", "solve", f"sgd/{name}.spn", "--json", "--seed=1"]
    return [*command, *(f"-p{s}" for s in settings)]


def measure(case: str) -> str:
    # The default time limit would make the result depend on the load of the machine.
    _, output, seconds, megabytes = run_python(*build_command(case), "--max-seconds=600")
    result = json.loads(output or "{}")
    verdicts = [p["holds"] for p in result.get("properties", {}).values()]
    return (
        f"{case}: {seconds:.1f} s, {megabytes} MB, "
        f"{result.get('method')}, converged {result.get('converged')}, properties {verdicts}"
    )


def measure_library() -> Iterator[tuple[list[str], bool]]:
    """Yield a table row for each file in models/sgd with 32 workers, and whether it meets GOAL."""
    run_python(*build_command("ssp"))  # Write the bytecode, and the cache of the parser.
    after = run_python(*UNIT)[2]
    for path in sorted(FOLDER.glob("sgd/*.spn")):
        before = after
        command = build_command(f"{path.stem} workers=32")
        status, output, seconds, _ = run_python(*command, max_seconds=LIMIT * before)
        after = run_python(*UNIT)[2]
        units = seconds / statistics.mean([before, after])
        if status < 0 and seconds >= 0.95 * LIMIT * before:
            cells = ["stopped", f"over {seconds:.0f}", f"over {LIMIT}"]
        elif status:
            cells = [f"exit code {status}", f"{seconds:.2f}", f"{units:.1f}"]
        else:
            cells = [json.loads(output)["method"], f"{seconds:.2f}", f"{units:.1f}"]
        yield [f"`{path.stem}`", *cells], status == 0 and round(units, 1) <= GOAL


if __name__ == "__main__":
    for case in sys.argv[1:] or CASES:
        print(measure(case), flush=True)
