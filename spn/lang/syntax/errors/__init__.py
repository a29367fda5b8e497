"""Diagnostics for common syntax errors. `explain` applies the rules that the other modules hold."""
