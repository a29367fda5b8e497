"""The delays of many cycles at once, drawn with common random numbers.

Each random stream is selected by the seed, the run and the name of a transition. Two nets that differ
only in their bandwidth therefore see the same slow steps.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from fractions import Fraction

import numpy as np
from numpy.typing import NDArray

from spn import kernels
from spn.core.distributions.base import Distribution, Floats
from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.joint import Column, SharedDraw, columns_of
from spn.core.distributions.leaves import leaves
from spn.core.distributions.random import Words
from spn.core.distributions.uniform import Uniform
from spn.core.expr.nodes import constant
from spn.core.net.model import Timed, Transition
from spn.simulation.common_random_numbers import Key, choice_words
from spn.simulation.estimators.convergence.facts import INDICES
from spn.simulation.max_plus.graph import NoRecursionError, Operation, PrecedenceGraph

UNIFORM = Uniform(low=0.0, high=1.0)
INSTANT = Deterministic(value=Fraction(0))
Positions = NDArray[np.intp]


class Streams:
    """The named random streams of one run."""

    def __init__(self, key: Key) -> None:
        self._key = key
        self._states: dict[str, Words] = {}

    def draw(self, name: str, distribution: Distribution, count: int) -> Floats:
        """Return the next values of a stream, shape (count,)."""
        values = np.empty(count)
        if isinstance(distribution, Deterministic):
            values[:] = float(distribution.value)
        elif distribution.components() is None:
            sampler, parameters = distribution.encoded()
            state = self._states.get(name) or choice_words(self._key, name)
            table = np.array(parameters, dtype=np.float64)
            self._states[name] = kernels.sample(sampler, table, state, values)
        else:
            parts = leaves(distribution)
            chosen = self.choose(name, [part.prob for part in parts], count)
            for k, (part, positions) in enumerate(zip(parts, chosen, strict=True)):
                draws = self.draw(f"{name} {k}", part.distribution, len(positions))
                values[positions] = float(part.shift) + float(part.scale) * draws
        return values

    def choose(self, name: str, probabilities: Sequence[float], count: int) -> list[Positions]:
        """Make `count` random choices, and return the positions of each alternative among them."""
        uniform = self.draw(f"{name} choice", UNIFORM, count)
        chosen = np.searchsorted(np.cumsum(probabilities[:-1]), uniform, side="right")
        return [np.flatnonzero(chosen == k) for k in range(len(probabilities))]


@dataclass(frozen=True, slots=True)
class Delay:
    """The seconds ``shift + scale * X`` of a transition, where X has the `distribution`."""

    distribution: Distribution
    scale: float = 1.0
    shift: float = 0.0


def _read_delay(transition: Transition) -> Delay:
    if not isinstance(transition, Timed):
        return Delay(INSTANT)
    distribution = transition.distribution
    scale = float(constant(transition.scale) or 1) / float(constant(transition.speed) or 1)
    shift = 0.0
    while not isinstance(distribution, Column) and (parts := distribution.components()):
        if len(parts) > 1:
            if columns_of(distribution):
                raise NoRecursionError(f"{transition.name} mixes a shared draw with other delays")
            break
        _, inner_scale, inner_shift, distribution = parts[0]
        shift += scale * float(inner_shift)
        scale *= float(inner_scale)
    return Delay(distribution, scale, shift)


class Pool:
    """Operations of width 1 that draw from one distribution, each in one of some named draws."""

    def __init__(self, distribution: Distribution, uses: Sequence[tuple[str, int, Delay]]) -> None:
        names, replicas, delays = zip(*uses, strict=True)
        self.distribution = distribution
        self.names, self.draws = np.unique(names, return_inverse=True)
        self.replicas = np.array(replicas)
        self.scales = np.array([delay.scale for delay in delays])
        self.shifts = np.array([delay.shift for delay in delays])
        self.tables = [
            (k, np.array(delay.distribution.values, dtype=np.float64))
            for k, delay in enumerate(delays)
            if type(delay.distribution) is Column
        ]

    def draw(self, streams: Streams, cycles: int) -> Floats:
        """Return the delays of the operations in seconds, shape (cycles, operations)."""
        draws = streams.draw(f"pool {self.names[0]}", self.distribution, cycles * len(self.names))
        values = draws.reshape(cycles, -1)[:, self.draws]
        for k, table in self.tables:  # The draw selects a row of a joint distribution.
            values[:, k] = table[(values[:, k] * len(table)).astype(np.intp)]
        return np.asarray(self.shifts + self.scales * values)


class DelaySampler:
    """Draws the delay of every replica of every operation."""

    def __init__(self, graph: PrecedenceGraph) -> None:
        self._constants = np.zeros(graph.offsets[-1])
        self._separate: list[tuple[Operation, int, list[Delay]]] = []
        pools = defaultdict(list)
        for operation, offset in zip(graph.operations, graph.offsets.tolist(), strict=False):
            delays = [_read_delay(t) for t in operation.branches]
            delay = delays[0]
            source = delay.distribution
            if isinstance(source, Deterministic) and all(x == delay for x in delays):
                seconds = delay.shift + delay.scale * source.mean()
                self._constants[offset : offset + operation.width] = seconds
            elif operation.width > 1 or operation.choice:
                self._separate.append((operation, offset, delays))
            elif isinstance(source, Column):
                marginal = source.marginal if isinstance(source, SharedDraw) else UNIFORM
                pools["", marginal].append((f"row {source.row}", offset, delay))
            else:
                family = INDICES.sub("", operation.name)
                pools[family, source].append((operation.name, offset, delay))
        self._pools = [Pool(distribution, uses) for (_, distribution), uses in pools.items()]
        if not (self._pools or self._separate):
            raise NoRecursionError("no delay is random")

    def draw(self, streams: Streams, cycles: int) -> Floats:
        """Return the delays of the next cycles in seconds, shape (cycles, replicas)."""
        seconds = np.tile(self._constants, (cycles, 1))
        for pool in self._pools:
            seconds[:, pool.replicas] = pool.draw(streams, cycles)
        choices: dict[Operation, list[Positions]] = {}
        for operation, offset, delays in self._separate:
            count = cycles * operation.width
            if (choice := operation.choice) is None:
                values = _draw_delay(streams, operation.name, delays[0], count)
            else:
                if choice not in choices:
                    choices[choice] = streams.choose(choice.name, choice.probabilities(), count)
                values = np.empty(count)
                for k, positions in enumerate(choices[choice]):
                    name = operation.branches[k].name
                    values[positions] = _draw_delay(streams, name, delays[k], len(positions))
            seconds[:, offset : offset + operation.width] = values.reshape(cycles, -1)
        return seconds


def _draw_delay(streams: Streams, name: str, delay: Delay, count: int) -> Floats:
    return delay.shift + delay.scale * streams.draw(name, delay.distribution, count)
