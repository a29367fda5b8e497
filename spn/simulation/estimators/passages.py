"""The replications of first-passage measures; see :mod:`spn.simulation.estimators.transient`."""

import math
from collections.abc import Sequence
from functools import lru_cache

import numpy as np

from spn.core.arrays import Floats
from spn.core.measure import Passage, Reward, accumulated_reward
from spn.core.net import semantics
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.simulation.engines.protocol import Engine, StopReason
from spn.simulation.engines.snapshot import Snapshot
from spn.simulation.estimators.recurrent_classes import closed_classes
from spn.simulation.record import FinalState, read_controls
from spn.simulation.streams import CHUNK, Simulator

# Firings before a passage is first checked for being trapped in a closed class without the target.
# The number doubles after each check, so its value matters little.
FIRST_CHECK = 100


def passage_horizon(queries: tuple[Reward, ...]) -> float:
    """Return the seconds after which a passage can no longer change any of the measures."""
    return max(
        math.inf if q.within is None else float(q.within) for q in queries if isinstance(q, Passage)
    )


class PassageReplicator:
    """Runs `repeats` trajectories until `condition` holds, with one row each.

    The net of the simulator must stop when the condition holds.

    The time is infinite if the condition can no longer hold, or not within `horizon` seconds.
    So are the accumulated rewards, and such a trajectory has no outcome.
    """

    def __init__(
        self,
        simulator: Simulator,
        passages: Sequence[Passage],
        horizon: float,
        repeats: int,
    ) -> None:
        self.simulator = simulator
        self.passages = passages
        self.horizon = horizon
        self.repeats = repeats
        self._traps = [c for c in closed_classes(simulator.net) or () if not c.absorbing]
        self._outcomes = [query.outcome for query in passages if query.outcome is not None]
        rules = semantics.rules(simulator.net)
        conditions = passages[0].condition, *self._outcomes
        self._evaluate = lru_cache(
            lambda marking: [
                semantics.value(rules, x, tuple(map(int, marking))) != 0 for x in conditions
            ]
        )

    def __call__(self, engine: Engine) -> tuple[Floats, FinalState]:
        """Run one replication."""
        ends, firings = self._run_all(engine)
        cuts = np.cumsum([1, len(self.simulator.net.places), len(self.simulator.rewards)])
        times, markings, totals, controls = np.split(ends, cuts, axis=1)
        truths = np.zeros((len(ends), 1 + len(self._outcomes)))
        if (is_absorbed := np.isfinite(times[:, 0])).any():
            truths[is_absorbed] = [self._evaluate(tuple(x)) for x in markings[is_absorbed].tolist()]
        is_reached = truths[:, :1] > 0
        times, totals = (np.where(is_reached, x, math.inf) for x in (times, totals))
        endings = truths[:, 1:] * is_reached
        columns = [self._read(query, times[:, 0], totals, endings) for query in self.passages]
        return np.column_stack([np.ones(len(ends)), *columns]), FinalState(
            key=None,
            marking=engine.marking,
            absorbed=False,
            size=0,
            earlier_firings=firings - engine.firings,
            controls=controls.copy() if controls.size else None,
        )

    def _run_all(self, engine: Engine) -> tuple[Floats, int]:
        """Return the ends of all trajectories, as ``CompiledTrajectory.absorb``, and their firings."""
        start = engine.snapshot()
        parts: list[Floats] = []
        firings = 0
        while missing := self.repeats - sum(map(len, parts)):
            if isinstance(engine, CompiledTrajectory):
                ends, fired = self._run_short(engine, start, missing)
                parts.append(ends)
                firings += fired
                if len(ends) == missing:
                    break
            else:
                engine.restore(start, draws=False)
            parts.append(self._finish(engine)[None])
            firings += engine.firings
        return np.concatenate(parts), firings

    def _run_short(
        self, engine: CompiledTrajectory, start: Snapshot, count: int
    ) -> tuple[Floats, int]:
        """Run trajectories in the kernel, until one is so long that it needs checks."""
        control = self.simulator.control
        control.check()
        limit = FIRST_CHECK if self._traps else CHUNK // self.repeats
        ends, firings = engine.absorb(start, count, self.horizon, limit)
        control.count(firings + (engine.firings if len(ends) < count else 0))
        return ends, firings

    def _finish(self, engine: Engine) -> Floats:
        """Continue a trajectory until it is absorbed, trapped or too late, and return its end."""
        firings = max(FIRST_CHECK, engine.firings)
        while (stop := self.simulator.run(engine, firings, np.inf)) is not StopReason.STILL:
            if engine.time > self.horizon or any(engine.marking in c.markings for c in self._traps):
                break
            firings *= 2
        time = engine.time if stop is StopReason.STILL else math.inf
        controls = read_controls(engine)
        return np.hstack(
            [time, engine.marking, engine.totals(), () if controls is None else controls]
        )

    def _read(self, query: Passage, times: Floats, totals: Floats, endings: Floats) -> Floats:
        if query.outcome is not None:
            return endings[:, self._outcomes.index(query.outcome)]
        if query.reward is not None:
            return totals[:, self.simulator.rewards.index(accumulated_reward(query))]
        return times if query.within is None else (times <= float(query.within)).astype(float)
