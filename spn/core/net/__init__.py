"""Nets: data structures, construction, reference semantics and transformations."""
