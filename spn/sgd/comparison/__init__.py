"""Comparison of mechanisms by their measures and their guarantees."""
