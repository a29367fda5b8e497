"""Approximation of general distributions by phase-type distributions."""
