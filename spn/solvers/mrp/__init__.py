"""Markov regenerative analysis of nets with at most one active general transition."""
