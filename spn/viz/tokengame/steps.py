"""The reference trajectory, one firing at a time.

Immediate transitions, which :class:`spn.simulation.engines.reference.Trajectory` fires in one go
with what comes before them, are steps of their own, and any transition that may fire can be told
to. Left alone it draws the same numbers in the same order, so that equal seeds give equal runs.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from spn.core.compiled import CompiledNet
from spn.core.measure import Primitive
from spn.core.net import semantics
from spn.core.net.model import Marking
from spn.simulation.engines.instants import elapsed
from spn.simulation.engines.protocol import StopReason
from spn.simulation.engines.reference import Clock, Trajectory, TransitionClocks
from spn.simulation.engines.snapshot import Snapshot

SOONEST = 3  # clocks of a transition that are told one by one
# seconds until a clock ends, infinite for a frozen one, and the part of its work that is left
Due = tuple[float, float]


class Steps(Trajectory):
    """Goes on by :meth:`step`. ``reset`` holds the transitions whose clocks end once the marking is
    tangible again; None while it is. With ``marking`` it begins there instead of in the initial
    one.
    """

    def __init__(
        self,
        compiled: CompiledNet,
        primitives: Sequence[Primitive],
        rng: np.random.Generator,
        marking: Marking | None = None,
    ) -> None:
        super().__init__(compiled, primitives, rng)
        self.marking = self.marking if marking is None else marking
        self.reset: set[int] | None = None
        self.last = -1  # the transition that fired last
        # whether the immediates that fire now are: not those that resolve a vanishing initial
        # marking
        self.counted = False
        self._start()

    def _fire_one(self, t: int, reset: set[int], *, counted: bool) -> None:
        self.last = t
        super()._fire_one(t, reset, counted=counted)

    def _settle(self, reset: set[int], *, counted: bool) -> None:
        """Stop where immediates are to fire; else bring the clocks in line."""
        self.reset, self.counted = reset, counted
        if not self._immediates():
            self.reset = None
            self._align(reset)

    def step(self, chosen: int | None = None) -> bool:
        """One firing: the next by chance and clocks, or that of a transition which may fire now, a
        timed one by its clock that would end first. False where nothing will ever fire.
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
        """The running clocks of a transition by their places in the list, those that end first at
        its present speed before the others.
        """
        return sorted(
            range(len(s.running)), key=lambda i: (s.running[i].entering, s.running[i].due)
        )

    def clocks(self) -> dict[int, tuple[int, list[Due]]]:
        """For each timed transition whose clocks run: how many, and those that end soonest. None in
        a vanishing marking.
        """
        if self.reset is not None:
            return {}
        running = ((t, s) for t, s in self.stations.items() if s.running)
        return {
            t: (len(s.running), [self._left(s, s.running[i]) for i in self._soonest(s)[:SOONEST]])
            for t, s in running
        }

    def _left(self, s: TransitionClocks, clock: Clock) -> Due:
        """What is left to a clock at its present speed. A transfer that waits to enter its links
        has its latency left, and all its work.
        """
        if s.group is None or clock.entering:
            left = elapsed(self.now, clock.due) / self.ticks
            return left, 1.0 if clock.entering else _part(left, clock.total / self.ticks)
        pace = self.speed_groups[s.group]
        passed = pace.rate * elapsed(pace.since, self.now) / self.ticks
        work = max(0.0, elapsed(pace.attained, clock.due) / self.ticks - passed)
        return work / pace.rate if pace.rate else math.inf, _part(work, clock.total / self.ticks)

    def snapshot(self) -> Snapshot:
        """See :meth:`spn.simulation.engines.protocol.Engine.snapshot`."""
        held = super().snapshot()
        between = None if self.reset is None else sorted(self.reset)
        return replace(held, rest={**held.rest, "reset": between, "counted": self.counted})

    def restore(self, snapshot: Snapshot, *, draws: bool = True) -> None:
        """See :meth:`spn.simulation.engines.protocol.Engine.restore`."""
        super().restore(snapshot, draws=draws)
        between = snapshot.rest["reset"]
        self.reset, self.counted = (
            None if between is None else set(between),
            snapshot.rest["counted"],
        )

    def may_fire(self) -> list[int]:
        """See :func:`spn.core.net.semantics.may_fire`."""
        return semantics.may_fire(self.rules, self.marking)


def _part(left: float, total: float) -> float:
    return left / total if total else 0.0
