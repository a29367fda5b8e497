"""Monte Carlo simulation: trajectory engines and estimators with confidence intervals."""

from spn.simulation.run import TrajectorySummary, simulate, trajectory

__all__ = ["TrajectorySummary", "load_kernels", "simulate", "trajectory"]


def load_kernels() -> None:
    """Import the compiled engines, so that even short simulations use them."""
    import spn.simulation.engines.direct.kernels
    import spn.simulation.engines.kernels  # noqa: F401  # importing it is the loading
