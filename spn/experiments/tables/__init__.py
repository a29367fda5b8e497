"""Text tables for the results of experiments."""
