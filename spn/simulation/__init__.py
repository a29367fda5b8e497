"""Monte Carlo simulation: trajectory engines and estimators with confidence intervals."""

lazy from spn.simulation.run import TrajectorySummary, simulate, trajectory

__all__ = ["TrajectorySummary", "simulate", "trajectory"]
