"""Proofs about parametric nets with the SMT solver Z3. Import `prover` only on demand."""
