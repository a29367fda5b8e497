"""Probability distributions of firing times and transfer sizes."""
