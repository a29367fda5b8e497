"""Exact round times of fork-join nets."""
