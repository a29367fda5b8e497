"""Exact analysis of closed product-form queueing networks."""
