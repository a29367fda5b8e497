"""The direct method in Python, against which its kernel is tested draw for draw.

In a tangible marking, one exponential draw divided by the total rate gives the time to the next
firing. It is kept if the run is paused. One uniform draw then selects the transition, and one more
resolves each choice among immediate transitions. Rates are summed in a binary tree, as in the
kernel.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence

import numpy as np

from spn.core.compiled import CompiledNet
from spn.core.distributions.random import Random, seeds_of
from spn.core.measure import Primitive
from spn.core.net import semantics
from spn.core.net.model import Marking, initial_marking
from spn.simulation.engines.direct.plan import DirectPlan
from spn.simulation.engines.errors import check_token_counts, explain
from spn.simulation.engines.protocol import Floats, StopReason, zero_time_limit
from spn.simulation.engines.rewards import RewardAccumulator
from spn.simulation.engines.snapshot import Snapshot, kind, set_source, source_state
from spn.simulation.engines.zero_time import zero_time_loop

ROOM = 2_000_000  # numbers in the cache by marking
LAST = 1000  # firings inspected to identify a zero-time loop


class DirectTrajectory:
    """The direct method in Python, for purely exponential nets. ``rng`` only supplies the seed."""

    def __init__(
        self,
        compiled: CompiledNet,
        primitives: Sequence[Primitive],
        plan: DirectPlan,
        rng: np.random.Generator,
    ) -> None:
        self.compiled = compiled
        self.plan = plan
        self.rules = plan.rules
        self.reseed(rng)
        self.time = 0.0
        self.firings = 0
        self.marking: Marking = initial_marking(compiled.net)
        self.meter = RewardAccumulator(self.rules, primitives)
        # Receives the transition, the new marking and the time of each counted firing.
        self.on_firing: Callable[[int, Marking, float], None] | None = None
        self._due: float | None = None
        self._known: dict[Marking, tuple[list[float], dict[str, int]]] = {}
        self._choices: dict[Marking, list[tuple[int, float]]] = {}
        self.sums: list[float] = []  # of the rates, see spn.simulation.engines.direct.layout
        self._at_instant: list[int] = []
        self._limit = 0

    @property
    def words(self) -> tuple[int, ...]:
        """The state of the generator."""
        return self.random.words

    @property
    def drew(self) -> bool:
        """Whether anything was drawn."""
        return self.random.drew

    def run(self, firings: int, horizon: float) -> StopReason:
        """See :meth:`spn.simulation.engines.protocol.Engine.run`."""
        if not self.sums:
            self._limit = zero_time_limit(
                len(self.marking), len(self.rules.transitions), sum(self.marking)
            )
            self._settle(counted=False)
        until = self.firings + firings
        while self.firings < until:
            if self._due is None and not self._draw():
                self._hold(horizon)
                return StopReason.STILL
            assert self._due is not None
            if self._due > horizon:
                self._hold(horizon)
                return StopReason.HORIZON
            self._step(self._due)
        return StopReason.FIRINGS

    def totals(self) -> Floats:
        """See :meth:`spn.simulation.engines.protocol.Engine.totals`."""
        return self.meter.totals()

    def counters(self) -> Floats:
        """See :meth:`spn.simulation.engines.protocol.Engine.counters`."""
        return np.array(self.meter.counters)

    def rates(self) -> Floats:
        """See :meth:`spn.simulation.engines.protocol.Engine.rates`."""
        return np.array(self.meter.rates)

    def snapshot(self) -> Snapshot:
        """See :meth:`spn.simulation.engines.protocol.Engine.snapshot`."""
        rest = {
            "source": source_state(self.random),
            "time": self.time,
            "firings": self.firings,
            "marking": list(self.marking),
            "due": self._due,
            "begun": bool(self.sums),
            "limit": self._limit,
            "at_instant": list(self._at_instant),
            "meter": self.meter.get_state(),
        }
        return Snapshot(kind(self), self.firings, {}, rest)

    def restore(self, snapshot: Snapshot, *, draws: bool = True) -> None:
        """See :meth:`spn.simulation.engines.protocol.Engine.restore`."""
        rest = snapshot.of(self).rest
        if draws:
            set_source(self.random, rest["source"])
        self.time, self.firings, self._due, self._limit = (
            rest["time"],
            rest["firings"],
            rest["due"],
            rest["limit"],
        )
        self.marking = tuple(rest["marking"])
        self.sums = self._sums()[0] if rest["begun"] else []
        self._at_instant = list(rest["at_instant"])
        self.meter.set_state(rest["meter"])

    def reseed(self, rng: np.random.Generator) -> None:
        """See :meth:`spn.simulation.engines.protocol.Engine.reseed`."""
        self.rng = rng
        self.random = Random(seeds_of(rng))

    def forget(self, max_size: int) -> None:
        """Clear the caches by marking that exceed ``max_size``."""
        for cache in (self._known, self._choices):
            if len(cache) > max_size:
                cache.clear()

    def _hold(self, horizon: float) -> None:
        if math.isfinite(horizon) and horizon > self.time:
            self.meter.pass_time(horizon - self.time)
            self.time = horizon

    def _draw(self) -> bool:
        """Draw the time of the next firing; return False if the total rate is 0."""
        total = self.sums[1]
        if total == 0:
            return False
        if not total < math.inf:
            raise explain(self.compiled.net, self.marking, -1, self.meter.primitives)
        self._due = self.time + self.random.standard_exponential() / total
        return True

    def _step(self, due: float) -> None:
        if due > self.time:
            self.meter.pass_time(due - self.time)
            self.time = due
            self._at_instant.clear()
        self._due = None
        self._fire(self.plan.slots[self._slot()], counted=True)
        self._settle(counted=True)

    def _slot(self) -> int:
        """Choose a slot with probability proportional to its rate, and never one with rate 0."""
        r = self.random.random() * self.sums[1]
        node = 1
        while node < self.plan.leaves:
            node *= 2
            if r >= self.sums[node] and self.sums[node + 1] > 0:
                r -= self.sums[node]
                node += 1
        return node - self.plan.leaves

    def _fire(self, t: int, *, counted: bool) -> None:
        if len(self._at_instant) > self._limit:
            raise zero_time_loop(
                self.compiled.net, self.marking, self._at_instant[-LAST:], self.time
            )
        if counted:
            self.meter.fired(t, self.marking)
            self.firings += 1
        self.marking = semantics.fire(self.rules, t, self.marking)
        check_token_counts(self.compiled.net, self.marking)
        self._at_instant.append(t)
        if counted and self.on_firing is not None:
            self.on_firing(t, self.marking, self.time)

    def _settle(self, *, counted: bool) -> None:
        """Fire immediates until the marking is tangible, then read the rates."""
        while choices := self._immediates():
            self._fire(self._choose(choices), counted=counted)
        self.sums, running = self._sums()
        progressing = [
            t
            for k, t in enumerate(self.plan.slots)
            if self.plan.moving[k] and self.sums[self.plan.leaves + k] > 0
        ]
        self.meter.changed(self.marking, running, dict.fromkeys(self.rules.links, 0.0), progressing)

    def _sums(self) -> tuple[list[float], dict[str, int]]:
        """Return the cached result of :meth:`_read` for the current marking."""
        if self.marking not in self._known:
            self.forget(ROOM // self.plan.leaves)
            self._known[self.marking] = self._read()
        return self._known[self.marking]

    def _immediates(self) -> list[tuple[int, float]]:
        choices = self._choices.get(self.marking)
        if choices is None:
            choices = [
                (t, float(w)) for t, w in semantics.enabled_immediates(self.rules, self.marking)
            ]
            self._choices[self.marking] = choices
        return choices

    def _choose(self, weighted: Sequence[tuple[int, float]]) -> int:
        """Choose a transition with probability proportional to its weight."""
        if len(weighted) == 1:
            return weighted[0][0]
        self.meter.record_choice(weighted)
        total = 0.0
        for _, w in weighted:
            total += w
        u = self.random.random() * total
        reached = 0.0
        for t, w in weighted:
            reached += w
            if u < reached:
                return t
        return weighted[-1][0]

    def _read(self) -> tuple[list[float], dict[str, int]]:
        """Compute the tree of rate sums and the running clocks in the current marking."""
        plan, m = self.plan, self.marking
        sums = [0.0] * (2 * plan.leaves)
        running = {}
        for k, (t, rate, moves) in enumerate(zip(plan.slots, plan.rates, plan.moving, strict=True)):
            n = semantics.running_clocks(self.rules, t, m)
            running[self.rules.transitions[t].transition.name] = n
            speed = float(semantics.speed(self.rules, t, m)) if moves and n > 0 else 1.0
            sums[plan.leaves + k] = n * rate * speed
        for node in range(plan.leaves - 1, 0, -1):
            sums[node] = sums[2 * node] + sums[2 * node + 1]
        return sums, running
