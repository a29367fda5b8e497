"""CPU time of ``spn draw`` for each mechanism, including the start of Python.

Usage: ``python -m tests.bench.bench_draw [FORMAT]``
"""

import os
import subprocess
import sys

from tests.models.shipped import FOLDER

WORKERS = (4, 16, 1024, 65_536)


def measure(*arguments: str) -> float:
    before = os.times()
    command = [sys.executable, "-m", "spn", "draw", *arguments, "-o", "-"]
    subprocess.run(command, stdout=subprocess.DEVNULL, check=True)
    after = os.times()
    return sum(after[2:4]) - sum(before[2:4])


if __name__ == "__main__":
    form = sys.argv[1] if sys.argv[1:] else "svg"
    print(f"{'workers':20}", *(f"{n:6}" for n in WORKERS))
    for path in sorted(FOLDER.glob("sgd/*.spn")):
        seconds = [measure(str(path), f"-pworkers={n}", f"--format={form}") for n in WORKERS]
        print(f"{path.stem:20}", *(f"{s:6.1f}" for s in seconds), flush=True)
