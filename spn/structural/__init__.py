"""Structural analysis: invariants, bounds, siphons, traps, conflicts and net classes."""
