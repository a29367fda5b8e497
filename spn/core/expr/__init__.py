"""Marking expressions: syntax trees, evaluation, dimensions and formatting."""
