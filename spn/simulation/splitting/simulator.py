"""A simulator whose trajectories use RESTART."""

from collections.abc import Callable, Sequence

from spn.core.measure import Reward, TimeAverage
from spn.core.net.model import Net
from spn.simulation.control import Control, SimulationStoppedError
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.simulation.engines.protocol import Engine, StopReason
from spn.simulation.splitting.importance import Importance
from spn.simulation.splitting.path import Path
from spn.simulation.splitting.restart import Levels, Restart, Tally
from spn.simulation.streams import EngineChoice, Simulator


class SplittingSimulator(Simulator):
    """Creates split trajectories for the current ``levels`` and counts their roots in ``tally``.

    If ``whole`` is set, each trajectory is one root. Trajectories run sequentially.
    """

    def __init__(
        self,
        net: Net,
        rewards: Sequence[Reward],
        importance: Importance,
        seed: int,
        control: Control,
        engine: EngineChoice,
        *,
        whole: bool = False,
    ) -> None:
        super().__init__(net, (*rewards, TimeAverage(importance.node)), seed, control, engine)
        self.width = len(rewards)
        self.whole = whole
        self.set_levels(Levels())

    def set_levels(self, levels: Levels) -> None:
        """Change the levels and reset the tally."""
        self.levels = levels
        self.tally = Tally(levels, self.width, len(self.net.transitions))

    def path(self, stream: int) -> Path:
        """Create the path for a random stream, without splitting."""
        engine = super().trajectory(stream)
        assert isinstance(engine, CompiledTrajectory)
        return Path(engine)

    def trajectory(self, stream: int) -> Engine:
        """See :meth:`spn.simulation.streams.Simulator.trajectory`."""
        return self.restart(stream, self.count_firings)

    def restart(self, stream: int, count_firings: Callable[[int], None]) -> Restart:
        """Create a split trajectory that reports its firings to ``count_firings``."""
        return Restart(self.path(stream), self.levels, self.tally, count_firings, whole=self.whole)

    def count_firings(self, firings: int) -> None:
        """Count firings; :class:`spn.simulation.control.SimulationStoppedError` at a limit."""
        self.control.count(firings)
        self.control.check()
        if not self.control.remaining_firings():
            raise SimulationStoppedError

    def drew(self, engine: Engine, stream: int) -> bool:
        """Return True, because splitting only makes sense for random nets."""
        return True

    def run(self, engine: Engine, firings: int, horizon: float) -> StopReason:
        """Run an engine, which checks the limits by itself."""
        return engine.run(firings, horizon)
