"""CPU time of the distribution of staleness, relative to that of the throughput alone.

Usage: ``python -m tests.bench.bench_staleness``. Each pair runs both commands with the same seed.
"""

import os
import statistics
import subprocess
import sys

SEEDS = range(1, 11)
OPTIONS = ["sgd/ssp.spn", "-pworkers=16", "-On_jobs=1"]
THROUGHPUT = ["compare", *OPTIONS, "-Oguarantees=false"]  # It solves for `steps` and nothing else.
DISTRIBUTIONS = {
    "histogram": ["simulate", *OPTIONS, "--histogram=staleness"],
    "throughput, mean, 99th percentile and discards": [*THROUGHPUT, "--staleness"],
}


def measure(arguments):
    command = [sys.executable, "-m", "spn.cli", *arguments]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as run:
        _, status, usage = os.wait4(run.pid, 0)
    assert status == 0, arguments
    return usage.ru_utime + usage.ru_stime


if __name__ == "__main__":
    for spread in (0.08, 1):
        for label, arguments in DISTRIBUTIONS.items():
            ratios = []
            for seed in SEEDS:
                settings = [f"-pspread={spread}", f"--seed={seed}"]
                ratios.append(measure(arguments + settings) / measure(THROUGHPUT + settings))
            print(
                f"spread {spread}, {label}: median {statistics.median(ratios):.2f}, "
                f"from {min(ratios):.2f} to {max(ratios):.2f}",
                flush=True,
            )
