"""Nets, distributions, measures, results and errors: the data that all other packages share."""
