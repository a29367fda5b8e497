"""Simulators of the mechanisms in tests/data/published, which know no places or arcs.

Each was written from the description of its mechanism, and tracks version numbers. Its function
``simulate(seed, n_updates)`` returns the measures of the model with the same name.
"""
