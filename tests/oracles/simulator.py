"""A naive simulator that shares no code and no time representation with the package.

Every clock stores its remaining work, and every event decrements all clocks. There is no event
queue, no virtual time and no tick: expiries closer than a tolerance are ties.
"""

import random
from dataclasses import dataclass

TIE = 1e-11  # seconds


@dataclass(frozen=True)
class Transition:
    """Moves one token from place ``source`` to place ``target``."""

    source: int
    target: int
    family: str  # det, empirical, uniform or exp
    values: tuple[float, ...]
    servers: int
    link: int | None = None
    resume: bool = False
    priority: int = 1

    def draw(self, rng: random.Random) -> float:
        if self.family == "exp":
            return rng.expovariate(1 / self.values[0])
        return rng.uniform(*self.values) if self.family == "uniform" else rng.choice(self.values)


@dataclass(frozen=True)
class Net:
    tokens: tuple[int, ...]
    capacities: tuple[float, ...]
    transitions: tuple[Transition, ...]


def simulate(net: Net, horizon: float, rng: random.Random) -> list[float]:
    """Return the throughput of each transition and then the mean tokens of each place."""
    marking, time = list(net.tokens), 0.0
    running: list[list[float]] = [[] for _ in net.transitions]
    suspended: list[list[float]] = [[] for _ in net.transitions]
    firings, areas = [0] * len(net.transitions), [0.0] * len(marking)
    while True:
        transfers = [0] * len(net.capacities)
        for t, clocks, waiting in zip(net.transitions, running, suspended, strict=True):
            required = min(t.servers, marking[t.source])
            while len(clocks) > required:
                work = clocks.pop(rng.randrange(len(clocks)))
                waiting.extend([work] if t.resume else [])
            while len(clocks) < required:
                clocks.append(waiting.pop(rng.randrange(len(waiting))) if waiting else t.draw(rng))
            if t.link is not None:
                transfers[t.link] += len(clocks)
        speeds = [
            1.0 if t.link is None else net.capacities[t.link] / max(1, transfers[t.link])
            for t in net.transitions
        ]
        delays = {i: min(clocks) / speeds[i] for i, clocks in enumerate(running) if clocks}
        step = min(delays.values())
        areas = [
            area + tokens * min(step, horizon - time)
            for area, tokens in zip(areas, marking, strict=True)
        ]
        time += step
        if time > horizon:
            return [total / horizon for total in firings + areas]
        running = [
            [work - speed * step for work in clocks]
            for clocks, speed in zip(running, speeds, strict=True)
        ]
        expired = [i for i, delay in delays.items() if delay <= step + TIE]
        winner = max(expired, key=lambda i: (net.transitions[i].priority, rng.random()))
        running[winner].remove(min(running[winner]))
        marking[net.transitions[winner].source] -= 1
        marking[net.transitions[winner].target] += 1
        firings[winner] += 1
