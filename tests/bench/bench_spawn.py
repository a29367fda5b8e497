"""Time commands with spawned and with forked workers, as ratios to their time on one core.

Usage: ``python -m tests.bench.bench_spawn [ROUNDS]``, on an idle Linux machine. The variants
alternate, and must print the same results. The cores of a virtual machine may slow each other down.
The *ideal* ratio therefore comes from running one copy of the command on each core at once: it is
their time, divided by their number.
"""

import os
import statistics
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

CORES = sorted(os.sched_getaffinity(0))
SWEEP = "compare sgd/ssp.spn -p workers=8 --over bound=1..8 -O guarantees=false"
TARGET = 0.7  # for the first command with spawned workers
COMMANDS = {
    "eight simulated points, to 0.5 %": f"{SWEEP} --precision 0.5%",
    "eight simulated points, to 1 %": SWEEP,
    "eight small Markov chains": "compare basics/mm1k.spn --over room=1..8",
    "the README's prediction": "predict examples/worker_trace.json.gz --mechanism all-reduce,async-ps "
    "--workers 2,4,6,8 --bandwidth 50Mbit/s",
}


def run_command(command, core=None, spawn="0"):
    """Return the output of a command, which may be confined to one core."""
    words = [sys.executable, "-m", "spn", *command.split(), "--seed", "1"]
    if core is not None:
        words = ["taskset", "--cpu-list", str(core), *words]
    environment = {**os.environ, "PYTHONDONTWRITEBYTECODE": "", "SPN_SPAWN": spawn}
    return subprocess.run(words, env=environment, capture_output=True, check=True).stdout


def run_on_each_core(command):
    with ThreadPoolExecutor(len(CORES)) as threads:
        outputs = list(threads.map(partial(run_command, command), CORES))
    return outputs[0]


VARIANTS = {
    "one core": partial(run_command, core=CORES[0]),
    "spawned": partial(run_command, spawn="1"),
    "forked": run_command,
    "copies": run_on_each_core,
}


def main(rounds):
    print("| work | one core | spawned | forked | ideal |\n| --- | ---: | ---: | ---: | ---: |")
    ratios = []
    for name, command in COMMANDS.items():
        expected = run_command(command)  # This also fills the caches.
        times = {variant: [] for variant in VARIANTS}
        for variant in rounds * list(VARIANTS):
            started = time.perf_counter()
            assert VARIANTS[variant](command) == expected, variant
            times[variant].append(time.perf_counter() - started)
        single, spawned, forked, copies = map(statistics.median, times.values())
        ratios.append(spawned / single)
        cells = [f"{seconds / single:.2f}" for seconds in (spawned, forked, copies / len(CORES))]
        print(f"| {name} | {single:.1f} s | {' | '.join(cells)} |")
    if ratios[0] > TARGET:
        sys.exit(f"the first sweep misses its target of {TARGET}")


if __name__ == "__main__":
    main(int(sys.argv[1]) if sys.argv[1:] else 5)
