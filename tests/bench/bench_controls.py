"""Time simulations to a given precision, against a C++ program and without control variates.

Run ``python -m tests.bench.bench_controls``, which needs g++. Times are CPU seconds on one core.
"""

import json
import resource
import subprocess
import sys
import time
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from unittest.mock import patch

import spn
from spn.simulation.estimators.base import Estimation

HERE = Path(__file__).parent
SEEDS = range(1, 6)
PRECISION = 0.002
# Nets whose measure the control variates do not help.
UNHELPED = {
    "the slowest of 200 delays": """place working = 200, done
        timed work : working -> done ~ uniform(0 s, 1 s) servers inf
        immediate all : 200*done -> 200*working  measure x = P(#working == 1)""",
    "a short gap between arrivals": """place early  timed arrive : -> early ~ uniform(0 s, 2 s)
        timed forget : early -> ~ det(0.02 s) servers inf  measure x = P(#early == 2)""",
}
FIRINGS = (1_000_000, 20_000_000)


def run(*command):
    """Return the CPU seconds of a whole process, and its output."""
    before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    output = subprocess.check_output([*map(str, command)], text=True)
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before, output


def compare_with_program(program, name):
    """Return the median seconds of the C++ program and of the spn command."""
    pairs = []
    for seed in SEEDS:
        theirs, output = run(program, name, seed, PRECISION)
        expected, half_width, _ = map(float, output.split())
        options = f"--precision {PRECISION} --seed {seed} -O n_jobs=1 --json".split()
        ours, output = run(
            sys.executable, "-m", "spn", "solve", HERE / f"nets/{name}.spn", *options
        )
        estimate = json.loads(output)["measures"]["response"]
        assert abs(estimate["value"] - expected) < 2 * (half_width + estimate["half_width"])
        pairs.append((theirs, ours))
    return map(median, zip(*pairs, strict=True))


def time_simulation(model, **options):
    started = time.process_time()
    result = spn.simulate(model, n_jobs=1, engine="compiled", max_seconds=600, **options)
    return time.process_time() - started, result


def measure_overhead(text, firings):
    """Return the median ratio of the times with and without control variates, for equal firings."""
    model = spn.parse(text)
    options = {"precision": 1e-6, "max_firings": firings}
    ratios = []
    for seed in range(15):
        seconds, result = time_simulation(model, seed=seed, **options)
        with patch.object(Estimation, "_use_controls"):
            plain, _ = time_simulation(model, seed=seed, **options)
        ratios.append(seconds / plain)
    return median(ratios), result.details.get("variance_reduction")


def main():
    with TemporaryDirectory() as folder:
        program = Path(folder, "plain")
        subprocess.run(["g++", "-O2", "-o", program, HERE / "plain_simulator.cpp"], check=True)
        for name in ("mg3", "series"):
            theirs, ours = compare_with_program(program, name)
            print(f"{name}: C++ {theirs:.2f} s, spn {ours:.2f} s, ratio {ours / theirs:.2f}")
    model = spn.load(HERE / "nets/raid.spn")
    seconds, _ = time_simulation(model, seed=1)
    with patch.object(Estimation, "_use_controls"):
        plain, _ = time_simulation(model, seed=1)
    print(f"raid: {plain:.2f} s without control variates, {seconds:.2f} s with them")
    for name, text in UNHELPED.items():
        for firings in FIRINGS:
            ratio, gain = measure_overhead(text, firings)
            print(f"{name}, {firings:,} firings: {ratio:.2f} times as long; gain {gain}")


if __name__ == "__main__":
    main()
