"""CPU time for the guarantees of all mechanisms. Usage: ``python -m tests.bench.bench_proofs``"""

import time

import spn
from spn.sgd.comparison.guarantees import derive_guarantees
from tests.models.test_guarantees import SYMMETRIC

if __name__ == "__main__":
    for name in SYMMETRIC:
        start = time.process_time()
        cells = derive_guarantees({name: spn.load(f"sgd/{name}.spn")}).cells[name]
        print(f"{name}: {'; '.join(cells.values())} ({time.process_time() - start:.2f} s)")
    print(f"{len(SYMMETRIC)} mechanisms in {time.process_time():.1f} CPU seconds")
