"""Markov chains: stationary vectors, recurrent classes, absorption."""

from spn.solvers.markov.longrun import Class, LongRun, long_run
from spn.solvers.markov.stationary import METHODS, Stationary, stationary

__all__ = ["METHODS", "Class", "LongRun", "Stationary", "long_run", "stationary"]
