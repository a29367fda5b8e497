"""Elaboration in which parameters stay symbols, so that a proof can cover all their values."""
