"""Reduction of folded nets, by counting the replicas in each local state."""
