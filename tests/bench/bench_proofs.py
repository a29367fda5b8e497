"""CPU time for the guarantees of all mechanisms, and for the constructed cases.

Usage: ``python -m tests.bench.bench_proofs``"""

import json
import os
import subprocess
import sys
import time

import spn
from spn.sgd.comparison.guarantees import derive_guarantees
from tests.models.test_guarantees import SYMMETRIC
from tests.verify.test_mechanism_cases import CASES, FOLDER

if __name__ == "__main__":
    for name in SYMMETRIC:
        start = time.process_time()
        cells = derive_guarantees({name: spn.load(f"sgd/{name}.spn")}).cells[name]
        print(f"{name}: {'; '.join(cells.values())} ({time.process_time() - start:.2f} s)")
    print(f"{len(SYMMETRIC)} mechanisms in {time.process_time():.1f} CPU seconds")
    for name in CASES:
        command = json.loads((FOLDER / name / "case.json").read_text())["command"]
        start = sum(os.times()[2:4])
        run = subprocess.run(
            [sys.executable, "-m", "spn", *command],
            cwd=FOLDER / name,
            capture_output=True,
            check=False,
        )
        print(f"{name}: exit code {run.returncode} ({sum(os.times()[2:4]) - start:.1f} CPU s)")
