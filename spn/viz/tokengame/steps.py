"""Single-stepping of the reference simulator.

Immediate firings are separate steps, and the caller may force any fireable transition. Without
forced firings, a seed gives the same run as :class:`spn.simulation.engines.reference.Trajectory`.
"""

import math
from collections.abc import Sequence

import numpy as np

from spn.core.compiled import CompiledNet
from spn.core.measure import Reward
from spn.core.net import semantics
from spn.core.net.model import Marking
from spn.simulation.engines.instants import elapsed
from spn.simulation.engines.protocol import StopReason
from spn.simulation.engines.reference import Trajectory
from spn.simulation.engines.state import RunningClock, TransitionClocks

MAX_SHOWN_CLOCKS = 3  # per transition
# Remaining seconds (infinite if frozen) and remaining fraction of work.
Due = tuple[float, float]


class Steps(Trajectory):
    """A trajectory advanced by :meth:`step`, optionally from a given ``marking``.

    In a vanishing marking, ``reset`` holds the pending clock resets. Otherwise it is None.
    """

    def __init__(
        self,
        compiled: CompiledNet,
        rewards: Sequence[Reward],
        rng: np.random.Generator,
        marking: Marking | None = None,
    ) -> None:
        super().__init__(compiled, rewards, rng)
        self.marking = self.marking if marking is None else marking
        self.reset: set[int] | None = None
        self.last = -1  # the transition that fired last
        # Firings that resolve a vanishing initial marking are not counted.
        self.counted = False
        self._start()

    def _fire_one(self, t: int, reset: set[int], *, counted: bool) -> None:
        self.last = t
        super()._fire_one(t, reset, counted=counted)

    def _settle(self, reset: set[int], *, counted: bool) -> None:
        """Pause in a vanishing marking, or update the clocks in a tangible one."""
        self.reset = reset
        self.counted = counted
        if not self._immediates():
            self.reset = None
            self._align(reset)

    def step(self, chosen: int | None = None) -> bool:
        """Fire the next transition, or ``chosen`` using its earliest clock.

        Returns False if no transition will ever fire.
        """
        if self.reset is not None:
            t = self._choose(self._immediates()) if chosen is None else chosen
            self._fire_one(t, self.reset, counted=self.counted)
            self._settle(self.reset, counted=self.counted)
            return True
        if chosen is None:
            return self.run(1, math.inf) is not StopReason.STILL
        self._finish(chosen, self._soonest(self.stations[chosen])[0])
        return True

    def _soonest(self, s: TransitionClocks) -> list[int]:
        """Return the indices of a transition's running clocks, earliest first."""
        return sorted(
            range(len(s.running)), key=lambda i: (s.running[i].entering, s.running[i].due)
        )

    def clocks(self) -> dict[int, tuple[int, list[Due]]]:
        """Return each active transition's clock count and earliest clocks; empty if vanishing."""
        if self.reset is not None:
            return {}
        running = ((t, s) for t, s in self.stations.items() if s.running)
        return {
            t: (
                len(s.running),
                [self._remaining(s, s.running[i]) for i in self._soonest(s)[:MAX_SHOWN_CLOCKS]],
            )
            for t, s in running
        }

    def _remaining(self, s: TransitionClocks, clock: RunningClock) -> Due:
        """Return a clock's remaining time at the current speed and its remaining work fraction.

        During a transfer's latency, these are the remaining latency and 1.
        """
        if s.group is None or clock.entering:
            remaining = elapsed(self.now, clock.due) / self.ticks
            return remaining, 1.0 if clock.entering else _fraction(
                remaining, clock.total / self.ticks
            )
        group = self.speed_groups[s.group]
        passed = group.rate * elapsed(group.since, self.now) / self.ticks
        work = max(0.0, elapsed(group.attained, clock.due) / self.ticks - passed)
        return work / group.rate if group.rate else math.inf, _fraction(
            work, clock.total / self.ticks
        )

    def may_fire(self) -> list[int]:
        """Return the transitions that can fire next, without the arms that wait for a server."""
        enabled = semantics.may_fire(self.rules, self.marking)
        return [t for t in enabled if t not in self.stations or self.stations[t].running]


def _fraction(remaining: float, total: float) -> float:
    return remaining / total if total else 0.0
