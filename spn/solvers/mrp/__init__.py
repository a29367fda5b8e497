"""Markov regenerative analysis of nets with one general clock at a time, or semi-Markov races."""
