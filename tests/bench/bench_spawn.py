"""Time commands with spawned and with forked workers, as ratios to their time on one core.

Usage: ``python -m tests.bench.bench_spawn [ROUNDS]``, on an idle Linux machine. The three variants
alternate, and must print the same results.
"""

import os
import statistics
import subprocess
import sys
import time

SWEEP = "compare sgd/ssp.spn -p workers=8 --over bound=1..8 -O guarantees=false"
TARGET = 0.7  # for the first command with spawned workers
COMMANDS = {
    "eight simulated points, to 0.5 %": f"{SWEEP} --precision 0.5%",
    "eight simulated points, to 1 %": SWEEP,
    "eight small Markov chains": "compare basics/mm1k.spn --over room=1..8",
    "the README's prediction": "predict examples/worker_trace.json.gz --mechanism all-reduce,async-ps "
    "--workers 2,4,6,8 --bandwidth 50Mbit/s",
}


def time_command(command, variant):
    """Return the seconds and the output of a command."""
    words = [sys.executable, "-m", "spn", *command.split(), "--seed", "1"]
    environment = {**os.environ, "PYTHONDONTWRITEBYTECODE": "", "SPN_SPAWN": "0"}
    if variant == "spawn":
        environment["SPN_SPAWN"] = "1"
    elif variant == "one core":
        words = ["taskset", "--cpu-list", str(min(os.sched_getaffinity(0))), *words]
    started = time.perf_counter()
    done = subprocess.run(words, env=environment, capture_output=True, check=True)
    return time.perf_counter() - started, done.stdout


def main(rounds):
    print("| work | one core | spawned | forked |\n| --- | ---: | ---: | ---: |")
    ratios = []
    for name, command in COMMANDS.items():
        _, expected = time_command(command, "fork")  # This also fills the caches.
        times = {"one core": [], "spawn": [], "fork": []}
        for variant in rounds * list(times):
            seconds, output = time_command(command, variant)
            assert output == expected, variant
            times[variant].append(seconds)
        single, spawned, forked = map(statistics.median, times.values())
        ratios.append(spawned / single)
        print(f"| {name} | {single:.1f} s | {spawned / single:.2f} | {forked / single:.2f} |")
    if ratios[0] > TARGET:
        sys.exit(f"the first sweep misses its target of {TARGET}")


if __name__ == "__main__":
    main(int(sys.argv[1]) if sys.argv[1:] else 5)
