"""Proofs about parametric nets with the SMT solver Z3. Import `prover` only on demand."""

import threading

# Terms are built in Z3's global context, which only one thread may use at a time.
Z3_LOCK = threading.RLock()
