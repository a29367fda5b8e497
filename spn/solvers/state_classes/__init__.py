"""Exact analysis of nets with several concurrent general transitions."""
