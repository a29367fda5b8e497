"""Proofs about parametric nets with the SMT solver Z3. Import this package only on demand."""
