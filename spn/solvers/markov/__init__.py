"""Markov chains: stationary vectors, recurrent classes, absorption."""

from spn.solvers.markov.longrun import ClosedClass, LongRun, long_run
from spn.solvers.markov.stationary import METHODS, Stationary, stationary

__all__ = ["METHODS", "ClosedClass", "LongRun", "Stationary", "long_run", "stationary"]
