"""CPU time of ``spn draw``, including the start of Python.

Usage: ``python -m tests.bench.bench_draw [FORMAT]`` times each mechanism, and
``python -m tests.bench.bench_draw shapes`` times large nets that are written out node by node.
"""

import math
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.models.shipped import FOLDER

WORKERS = (4, 16, 1024, 65_536)
TRANSITIONS = (100, 250, 500, 1000)


def measure(*arguments: str) -> float:
    """Return the CPU seconds of a command, or NaN if it refuses the net."""
    before = os.times()
    command = [sys.executable, "-m", "spn", "draw", *arguments, "-o", "-"]
    run = subprocess.run(command, stdout=subprocess.DEVNULL, check=False)
    after = os.times()
    return math.nan if run.returncode else sum(after[2:4]) - sum(before[2:4])


def list_grid_moves(n):
    side = math.isqrt(n // 2)
    right = [(k, k + 1) for k in range(side**2) if (k + 1) % side]
    down = [(k, k + side) for k in range(side**2 - side)]
    return [(None, 0), *right, *down, (side**2 - 1, None)]


# For about n transitions, the numbers of the input place and of the output place of each.
SHAPES = {
    "ring": lambda n: [(k, (k + 1) % n) for k in range(n)],
    "chain": lambda n: [(None, 0), *((k, k + 1) for k in range(n - 2)), (n - 2, None)],
    "star": lambda n: [move for k in range(1, n // 2 + 1) for move in ((0, k), (k, 0))],
    "grid": list_grid_moves,
    "closed parts": lambda n: [(k, k ^ 1) for k in range(n)],
    "open parts": lambda n: [move for k in range(n // 2) for move in ((None, k), (k, None))],
}


def write_net(moves):
    places = sorted({p for move in moves for p in move} - {None})
    is_open = any(source is None for source, _ in moves)
    lines = [f"place p{p} = {int(p % 10 == 0 and not is_open)}" for p in places]
    for k, move in enumerate(moves):
        source, target = ("" if p is None else f"p{p}" for p in move)
        delay = f"exp(mean = {1 + k % 7} s) servers 1" if source else "exp(mean = 20 s)"
        lines.append(f"timed t{k} : {source} -> {target} ~ {delay}")
    return "\n".join(lines)


def time_shapes():
    print(f"{'transitions':24}", *(f"{n:6}" for n in TRANSITIONS))
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "net.spn")
        for name, list_moves in SHAPES.items():
            for flags in ([], ["--results"]):
                seconds = []
                for n in TRANSITIONS:
                    path.write_text(write_net(list_moves(n)))
                    seconds.append(measure(str(path), "--format=svg", *flags))
                print(f"{' '.join([name, *flags]):24}", *(f"{s:6.1f}" for s in seconds), flush=True)


def time_mechanisms(form):
    print(f"{'workers':20}", *(f"{n:6}" for n in WORKERS))
    for path in sorted(FOLDER.glob("sgd/*.spn")):
        seconds = [measure(str(path), f"-pworkers={n}", f"--format={form}") for n in WORKERS]
        print(f"{path.stem:20}", *(f"{s:6.1f}" for s in seconds), flush=True)


if __name__ == "__main__":
    if sys.argv[1:] == ["shapes"]:
        time_shapes()
    else:
        time_mechanisms(sys.argv[1] if sys.argv[1:] else "svg")
