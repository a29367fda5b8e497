"""Prediction of throughput, with its intervals, assumptions and advice."""
