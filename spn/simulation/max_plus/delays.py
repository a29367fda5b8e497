"""The delays of many cycles at once, drawn with common random numbers.

Each random stream is selected by the seed, the run and the name of a transition. Two nets that differ
only in their bandwidth therefore see the same slow steps.
"""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from fractions import Fraction
from functools import lru_cache

import numpy as np
from numpy.typing import NDArray

from spn import kernels
from spn.core.arrays import Floats
from spn.core.distributions.base import Distribution
from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.joint import Column, ColumnValues, SharedDraw, columns_of
from spn.core.distributions.leaves import leaves
from spn.core.distributions.random import Words
from spn.core.distributions.uniform import Uniform
from spn.core.expr.nodes import constant
from spn.core.immutable import immutable
from spn.core.net.model import Timed, Transition
from spn.simulation.common_random_numbers import Key, choice_words
from spn.simulation.estimators.convergence.facts import INDICES
from spn.simulation.max_plus.graph import NoRecursionError, PrecedenceGraph

UNIFORM = Uniform(low=0.0, high=1.0)
INSTANT = Deterministic(value=Fraction(0))
Positions = NDArray[np.intp]


@lru_cache(maxsize=256)
def _encode(distribution: Distribution) -> tuple[int, Floats]:
    """Return a distribution's sampler and its table, which is long for recorded values."""
    sampler, parameters = distribution.encoded()
    return sampler, np.array(parameters, dtype=np.float64)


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
            sampler, table = _encode(distribution)
            state = self._states.get(name) or choice_words(self._key, name)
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


@immutable()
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


@dataclass(slots=True)
class Pool:
    """The `size` draws that one stream provides in a cycle. With `rows`, each selects a table row."""

    name: str
    distribution: Distribution
    rows: int
    size: int = 0
    offsets: dict[str, int] = field(default_factory=dict)  # by transition or shared draw

    def reserve(self, user: str, width: int) -> int:
        """Return the position of the first draw of a transition or shared draw."""
        if user not in self.offsets:
            self.offsets[user] = self.size
            self.size += width
        return self.offsets[user]

    def draw(self, streams: Streams, cycles: int) -> Floats:
        """Return the draws of the next cycles, shape (cycles, size)."""
        values = streams.draw(self.name, self.distribution, cycles * self.size)
        if self.rows:
            values = np.minimum(values * self.rows, self.rows - 1)
        return values.reshape(cycles, -1)


class DelaySampler:
    """Draws the random numbers of each cycle.

    Replica k of operation v takes ``shifts[v] + scales[v] * x`` seconds, where x is the draw number
    ``draw_offsets[v] + k``. In a joint distribution, that draw selects x from the column that
    starts at ``tables[table_offsets[v]]``. Offsets that do not apply are -1.
    """

    def __init__(self, graph: PrecedenceGraph) -> None:
        delays = [_read_delay(v.transition) for v in graph.operations]
        self.scales = np.array([delay.scale for delay in delays])
        self.shifts = np.array([delay.shift for delay in delays])
        self.draw_offsets = np.full(len(delays), -1, dtype=np.int64)
        self.table_offsets = self.draw_offsets.copy()
        self._pools: dict[tuple[str, Distribution, int], Pool] = {}
        members = defaultdict(list)
        # Unlike the order of computation, that of the names is the same in similar nets.
        for k, operation in sorted(enumerate(graph.operations), key=lambda item: item[1].name):
            source = delays[k].distribution
            if isinstance(source, Deterministic):
                self.shifts[k] += self.scales[k] * source.mean()
                continue
            user = f"row {source.row}" if isinstance(source, Column) else operation.name
            pool = self._find_pool(user, source)
            self.draw_offsets[k] = pool.reserve(user, operation.width)
            members[pool.name].append(k)
        self.size = 0
        for pool in self._pools.values():
            self.draw_offsets[members[pool.name]] += self.size
            self.size += pool.size
        self.tables = self._join_columns(delays)

    def _find_pool(self, user: str, source: Distribution) -> Pool:
        rows = 0
        if isinstance(source, SharedDraw):
            source = source.marginal
        elif isinstance(source, Column):
            rows = len(source.values)
            source = UNIFORM
        key = INDICES.sub("", user), source, rows
        return self._pools.setdefault(key, Pool(user, source, rows))

    def _join_columns(self, delays: Sequence[Delay]) -> Floats:
        """Set the table offsets, and return the values of all distinct columns."""
        columns = [np.zeros(0)]
        offsets: dict[int, int] = {}
        size = 0
        for k, delay in enumerate(delays):
            column = delay.distribution
            if isinstance(column, Column) and isinstance(values := column.values, ColumnValues):
                if id(values) not in offsets:
                    offsets[id(values)] = size
                    columns.append(values.floats)
                    size += len(values)
                self.table_offsets[k] = offsets[id(values)]
        return np.concatenate(columns)

    def draw(self, streams: Streams, cycles: int) -> Floats:
        """Return the draws of the next cycles, shape (cycles, size)."""
        draws = [pool.draw(streams, cycles) for pool in self._pools.values()]
        return np.hstack(draws) if draws else np.zeros((cycles, 0))
