"""Analyses that solve many models: sweeps, comparisons, crossovers, ranking and sensitivity."""
