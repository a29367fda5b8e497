"""Trajectories that stop at importance thresholds and can restart from saved states."""

from spn.simulation.engines.compiled import CompiledTrajectory
from spn.simulation.engines.protocol import StopReason

SavedState = bytes


class Path:
    """A trajectory whose last reward is the time average of the importance."""

    def __init__(self, engine: CompiledTrajectory) -> None:
        self.engine = engine

    @property
    def value(self) -> float:
        """The importance of the current marking."""
        return float(self.engine.rates()[-1])

    def advance(self, low: float, high: float, firings: int, horizon: float) -> StopReason:
        """Run until the importance of a tangible marking leaves [low, high), or to a limit."""
        self.engine.kernel.set_bounds(low, high)
        return self.engine.run(firings, horizon)

    def keep(self) -> SavedState:
        """Save the simulator state, so that retrials can start from it."""
        return self.engine.kernel.save()

    def back(self, state: SavedState) -> None:
        """Return to a saved state, keeping its clocks but using new random numbers."""
        self.engine.kernel.load(state)
