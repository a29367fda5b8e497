"""The Python interface of the compiled event-queue engine, and the layout of its state."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

import numpy as np
from numpy.typing import NDArray

from spn.core.compiled import CompiledNet, layout
from spn.core.compiled.net import LINE, aligned
from spn.core.distributions.random import Words as Stream
from spn.core.distributions.random import seeds_of
from spn.core.expr.nodes import constant
from spn.core.measure import FiringRate, LinkRate, Primitive, RunningClocks, TimeAverage
from spn.core.net.model import INFINITE, Immediate, Marking
from spn.simulation.engines import layout as z
from spn.simulation.engines.errors import explain
from spn.simulation.engines.memory import MIN_CLOCK_LIMIT, max_clocks, too_many_clocks_error
from spn.simulation.engines.protocol import Floats, StopReason, zero_time_limit
from spn.simulation.engines.snapshot import Snapshot, kind
from spn.simulation.engines.zero_time import zero_time_loop

Words = NDArray[np.int64]
ENDINGS = {
    z.DONE: StopReason.FIRINGS,
    z.HORIZON: StopReason.HORIZON,
    z.STILL: StopReason.STILL,
    z.CROSSED: StopReason.CROSSED,
}
SHORT_RUN = 10_000  # firings that may pass without a check of the limits
MAX_STORED_WORDS = 2**22
LOOP_FIRINGS = 1000  # firings observed to identify a zero-time loop
FIRST_ROOM = 4  # initial clock capacity of a multi-server transition


@dataclass(slots=True)
class _Block:
    """A growing block of words."""

    words: list[int] = field(default_factory=list)

    def reserve(self, count: int, fill: int = 0) -> int:
        offset = len(self.words)
        self.words.extend([fill] * max(1, count))
        return offset


@dataclass(frozen=True, slots=True)
class _RewardLocation:
    """The location of a primitive's total in the state block."""

    kind: str
    offset: int

    def total(self, words: Words) -> Any:
        """Read the total from a state block, or from each column of an array of them."""
        floats, at = words.view(np.float64), self.offset
        match self.kind:
            case "track":
                return floats[at + z.X_INTEGRAL] + floats[at + z.X_VALUE] * (
                    floats[z.Z_TIME] - floats[at + z.X_SINCE]
                )
            case "clocks":
                return floats[at + z.S_INTEGRAL] + words[at + z.S_RUNNING] * (
                    floats[z.Z_TIME] - floats[at + z.S_SINCE]
                )
        return words[at] if self.kind == "count" else floats[at]

    def rate(self, words: Words) -> Any:
        """Read the growth per second of the total, like :meth:`total`."""
        if self.kind == "track":
            return words.view(np.float64)[self.offset + z.X_VALUE]
        return words[self.offset + z.S_RUNNING] if self.kind == "clocks" else 0.0


@dataclass(frozen=True, slots=True, eq=False)
class Start:
    """The initial state block and the locations of the totals in it."""

    state: Words
    places: tuple[_RewardLocation, ...]


def initial_state(compiled: CompiledNet, primitives: Sequence[Primitive]) -> Start:
    block, places = _build_state(compiled, primitives)
    return Start(np.array(block.words, dtype=np.int64), tuple(places))


class CompiledTrajectory:
    """The compiled event-queue engine.

    ``compiled`` must come from :func:`spn.simulation.engines.setup.prepare` with the same
    primitives. Trajectories can share one ``start`` from :func:`initial_state`.
    """

    def __init__(
        self,
        compiled: CompiledNet,
        primitives: Sequence[Primitive],
        rng: np.random.Generator,
        start: Start | None = None,
    ) -> None:
        self.compiled = compiled
        self.primitives = tuple(primitives)
        self.rng = rng
        start = start or initial_state(compiled, self.primitives)
        self._places = start.places
        self.state: Words = aligned(start.state)
        self._generator = int(self.state[z.Z_STREAM])
        self.begun: Words
        self.reseed(rng)

    def reseed(self, rng: np.random.Generator) -> None:
        """Use another generator for future draws."""
        self.rng = rng
        self.begun = stream_words(seeds_of(rng))
        self.state[self._generator : self._generator + 4] = self.begun

    @property
    def words(self) -> tuple[int, ...]:
        """The state of the stream."""
        return tuple(self.state[self._generator : self._generator + 4].view(np.uint64).tolist())

    @property
    def drew(self) -> bool:
        """Whether anything was drawn."""
        return bool((self.state[self._generator : self._generator + 4] != self.begun).any())

    def separate(
        self, works: Sequence[Stream], choices: Sequence[Stream], rows: Sequence[Stream] = ()
    ) -> None:
        """Assign separate random streams before the first event.

        Each transition gets one for its delays and one for the choices in which it is the first
        candidate. Each joint distribution gets one from ``rows``. Choices among clocks keep the
        common stream, which is the only one that ``drew`` and ``words`` describe.
        """
        begin = len(self.state)
        self.state[z.Z_SEPARATE] = 1
        self.state = aligned(
            np.concatenate([self.state, *map(stream_words, (*works, *choices, *rows))])
        )
        for k, (row, _) in enumerate(
            zip(self.compiled.clockwork.joint.values(), rows, strict=False)
        ):
            self.state[int(self.state[z.Z_JOINT]) + row.offset + layout.J_STREAM] = begin + 4 * (
                len(works) + len(choices) + k
            )
        for word, first in ((z.S_STREAM, begin), (z.S_CHOICES, begin + 4 * len(works))):
            for t in range(len(self.compiled.net.transitions)):
                self.state[int(self.state[z.Z_STATIONS]) + t * z.S_SIZE + word] = first + 4 * t

    @property
    def time(self) -> float:
        return float(self.state[z.Z_TIME : z.Z_TIME + 1].view(np.float64)[0])

    @property
    def firings(self) -> int:
        return int(self.state[z.Z_FIRINGS])

    @property
    def marking(self) -> Marking:
        begin = int(self.state[z.Z_MARKING])
        return tuple(self.state[begin : begin + len(self.compiled.initial)].tolist())

    def run(self, firings: int, horizon: float) -> StopReason:
        """See :meth:`spn.simulation.engines.protocol.Engine.run`."""
        until = self.firings + firings
        while (status := self._call(until, horizon)) == z.GROW:
            self._grow(int(self.state[z.Z_PROBLEM]))
        return self.ending(status, until, horizon)

    def sum_short_runs(self, times: Sequence[float], count: int) -> tuple[Floats, int] | None:
        """Run ``count`` times from the current state, with minimal work in Python between runs.

        Returns the sums of the totals and rates, shape (2, times, primitives), and the firings.
        Returns None, leaving the state undefined, if a run is long, fails or needs more memory.
        """
        state, start = self.state, self.state.copy()
        if count * len(times) * len(state) > MAX_STORED_WORDS:
            return None
        stream, next_stream = (block[self._generator :][:4] for block in (state, start))
        states = np.empty((len(times), count, len(state)), dtype=np.int64)
        for run in range(count):
            next_stream[:] = stream
            state[:] = start
            for k, time in enumerate(times):
                if self._call(SHORT_RUN, time) not in (z.HORIZON, z.STILL):
                    return None
                states[k, run] = state
        totals = [[np.sum(p.total(block.T)) for p in self._places] for block in states]
        rates = [[np.sum(p.rate(block.T)) for p in self._places] for block in states]
        return np.array([totals, rates], dtype=np.float64), int(states[-1, :, z.Z_FIRINGS].sum())

    def ending(self, status: int, until: int, horizon: float) -> StopReason:
        """Translate a kernel status into a stop reason, or raise the error that it stands for."""
        if status == z.LOOP:
            raise self._loop(until, horizon)
        if status < 0:
            raise explain(
                self.compiled.net, self.marking, int(self.state[z.Z_PROBLEM]), self.primitives
            )
        return ENDINGS[status]

    @cached_property
    def _kernel(self) -> Callable[..., int]:
        from spn.simulation.engines.kernels import run

        return run

    def _call(self, until: int, horizon: float) -> int:
        return self._kernel(self.compiled.image, self.state, until, horizon)

    def _loop(self, until: int, horizon: float) -> Exception:
        """Continue a zero-time loop briefly to identify its transitions, and return the error."""
        begin = int(self.state[z.Z_COUNTS])
        counts = self.state[begin : begin + len(self.compiled.net.transitions)]
        before = counts.copy()
        self.state[z.Z_LIMIT] += LOOP_FIRINGS
        self._call(until + 2 * LOOP_FIRINGS, horizon)
        fired = np.flatnonzero(counts != before).tolist()
        return zero_time_loop(self.compiled.net, self.marking, fired, self.time)

    def counts(self) -> Words:
        """Return the firings of each transition, as a view that is valid until the next run."""
        begin = int(self.state[z.Z_COUNTS])
        return self.state[begin : begin + len(self.compiled.net.transitions)]

    def totals(self) -> Floats:
        """See :meth:`spn.simulation.engines.protocol.Engine.totals`."""
        return np.array([p.total(self.state) for p in self._places], dtype=np.float64)

    def place(self, k: int) -> tuple[str, int]:
        """Return the kind and the offset of the total of primitive ``k``."""
        return self._places[k].kind, self._places[k].offset

    def counters(self) -> Floats:
        """See :meth:`spn.simulation.engines.protocol.Engine.counters`."""
        count, time = len(self.compiled.net.transitions), self.time
        stations = (
            self.state[self.state[z.Z_STATIONS] :][: count * z.S_SIZE].reshape(count, z.S_SIZE).T
        )
        activity = (
            self.state[self.state[z.Z_ACTIVITY] :][: count * z.A_SIZE]
            .view(np.float64)
            .reshape(count, z.A_SIZE)
            .T
        )
        doubles = stations.view(np.float64)
        clock_time = doubles[z.S_INTEGRAL] + stations[z.S_RUNNING] * (time - doubles[z.S_SINCE])
        progress_time = activity[z.X_INTEGRAL] + activity[z.X_VALUE] * (time - activity[z.X_SINCE])
        if not self.state[z.Z_DIRECT]:
            progress_time = progress_time[self._group_leaders]
        return np.array(
            [
                self.counts(),
                clock_time,
                progress_time,
                stations[z.S_STARTS],
                activity[z.A_OFFERS],
                activity[z.A_EXPECTED],
            ]
        )

    @cached_property
    def _group_leaders(self) -> Words:
        """For each transition, the first member of its speed group, or itself."""
        leaders = np.arange(len(self.compiled.net.transitions), dtype=np.int64)
        for group in self.compiled.groups:
            leaders[list(group.members)] = group.members[0]
        return leaders

    def rates(self) -> Floats:
        """See :meth:`spn.simulation.engines.protocol.Engine.rates`."""
        return np.array([p.rate(self.state) for p in self._places], dtype=np.float64)

    def snapshot(self) -> Snapshot:
        """See :meth:`spn.simulation.engines.protocol.Engine.snapshot`."""
        arrays = {"state": self.state.copy(), "begun": self.begun.copy()}
        return Snapshot(kind(self), self.firings, arrays, {})

    def restore(self, snapshot: Snapshot, *, draws: bool = True) -> None:
        """See :meth:`spn.simulation.engines.protocol.Engine.restore`."""
        arrays = snapshot.of(self).arrays
        stream = self.state[self._generator : self._generator + 4].copy()
        if len(self.state) == len(arrays["state"]):
            self.state[:] = arrays["state"]
        else:
            self.state = aligned(arrays["state"])
        if draws:
            self.begun = arrays["begun"].copy()
        else:
            self.state[self._generator : self._generator + 4] = stream

    def _grow(self, t: int) -> None:
        """Move a transition's clocks to larger regions at the end of the state block."""
        s = int(self.state[z.Z_STATIONS]) + t * z.S_SIZE
        room = int(self.state[s + z.S_ROOM])
        target = int(self.state[z.Z_TARGET])
        if target > MIN_CLOCK_LIMIT and target > max_clocks():
            raise too_many_clocks_error(self.compiled.net.transitions[t], target)
        capacity = max(2 * room, target)
        sizes = _region_sizes(capacity)
        begin = len(self.state)
        state = aligned(np.concatenate([self.state, np.zeros(sum(sizes), dtype=np.int64)]))
        for word, size, old_size in zip(
            (z.S_CLOCKS, z.S_PARK, z.S_WORKING, z.S_ENTERING),
            sizes,
            _region_sizes(room),
            strict=True,
        ):
            old = int(state[s + word])
            state[begin : begin + old_size] = state[old : old + old_size]
            state[s + word] = begin
            begin += size
        state[s + z.S_ROOM] = capacity
        self.state = state


def stream_words(stream: Stream) -> Words:
    return np.array(stream, dtype=np.uint64).view(np.int64)


def _region_sizes(room: int) -> tuple[int, int, int, int]:
    return z.C_SIZE * room, z.Q_SIZE * room, _heap(room), _heap(room)


def _heap(items: int) -> int:
    return 1 + 2 * items


def _build_state(
    compiled: CompiledNet, primitives: Sequence[Primitive]
) -> tuple[_Block, list[_RewardLocation]]:
    """Build the initial state block."""
    net = compiled.net
    count, groups = len(net.transitions), len(compiled.groups)
    block = _Block()
    block.reserve(z.Z_SIZE)
    words = block.words

    def region(word: int, size: int, fill: int = 0) -> int:
        words[word] = block.reserve(size, fill)
        return words[word]

    marking = region(z.Z_MARKING, len(net.places))
    words[marking : marking + len(net.places)] = compiled.initial.tolist()
    block.reserve(LINE - len(words) % LINE)
    stations = region(z.Z_STATIONS, count * z.S_SIZE)
    entities = 2 * count + groups
    keys = region(z.Z_KEYS, entities * z.K_SIZE)
    paces = region(z.Z_PACES, groups * z.P_SIZE)
    for i in range(entities):
        words[keys + i * z.K_SIZE + z.K_AT] = -1
    region(z.Z_HEAP, _heap(entities))
    region(z.Z_STACK, compiled.scratch)
    region(z.Z_OUT, 2 * count + 2)
    region(z.Z_COUNTS, count)
    used = count // z.BITS + 1
    words[z.Z_DIRTY_WORDS] = used // z.BITS + 1
    region(z.Z_DIRTY, words[z.Z_DIRTY_WORDS] + used)
    region(z.Z_ENABLED, 1 + used)
    region(z.Z_LOOK, count)
    region(z.Z_STREAM, 4)
    region(z.Z_BAD, count)
    region(z.Z_TRACKS, z.X_SIZE * len(compiled.expressions))
    region(z.Z_DIRTY_EXPRESSIONS, 1 + 2 * len(compiled.expressions))
    region(z.Z_DIRTY_PACES, 1 + groups)
    region(z.Z_TIES, entities + count + 8)
    if any(isinstance(p, FiringRate) and constant(p.value) != 1 for p in primitives):
        region(z.Z_REWARDS, count)
    region(z.Z_LINK_TRACKS, z.X_SIZE * len(net.links))
    region(z.Z_LINK_WORK, 2 * len(net.links))
    region(z.Z_JOINT, max((row.end for row in compiled.clockwork.joint.values()), default=0))
    for row in compiled.clockwork.joint.values():
        words[words[z.Z_JOINT] + row.offset + layout.J_STREAM] = words[z.Z_STREAM]
    for t in range(count):
        s = stations + t * z.S_SIZE
        words[s + z.S_STREAM] = words[s + z.S_CHOICES] = words[z.Z_STREAM]
        words[s + z.S_ACTIVE] = 1
    _init_watch_lists(compiled, block)
    region(z.Z_ACTIVITY, count * z.A_SIZE)
    words[z.Z_PHASE] = z.START
    words[z.Z_LIMIT] = zero_time_limit(len(net.places), count, int(compiled.initial.sum()))
    _init_clocks(compiled, block, stations)
    _init_speed_groups(compiled, block, paces, stations)
    return block, _locate_rewards(compiled, primitives, block)


def _init_watch_lists(compiled: CompiledNet, block: _Block) -> None:
    """Initialise the watch lists of heavily shared places with all their dependent transitions."""
    words, crowds = block.words, compiled.dependencies.crowds
    words[z.Z_CROWDS] = block.reserve(len(crowds))
    words[z.Z_MEMBER_AT] = block.reserve(sum(len(c.members) for c in crowds))
    first = 0
    for k, crowd in enumerate(crowds):
        count = len(crowd.members)
        at = words[z.Z_MEMBER_AT] + first
        words[at : at + count] = range(count)
        record = int(compiled.image[layout.H_CROWD]) + k * layout.W_SIZE
        place, gated, fewest, most = compiled.image[record : record + layout.W_SIZE].tolist()
        if gated:
            words[words[z.Z_CROWDS] + k] = begin = block.reserve(
                2 + len(compiled.net.transitions) // z.BITS + 1
            )
            words[begin] = int(fewest <= compiled.initial[place] <= most)
            for t in crowd.members:
                words[words[z.Z_STATIONS] + t * z.S_SIZE + z.S_ACTIVE] = 0
        else:
            words[words[z.Z_CROWDS] + k] = begin = block.reserve(1 + count)
            words[begin : begin + 1 + count] = [count, *range(first, first + count)]
        first += count


def _init_clocks(compiled: CompiledNet, block: _Block, begin: int) -> None:
    for i, t in enumerate(compiled.net.transitions):
        if isinstance(t, Immediate):
            continue
        s = begin + i * z.S_SIZE
        room = FIRST_ROOM if t.servers == INFINITE else min(FIRST_ROOM, t.servers)
        regions = [block.reserve(size) for size in _region_sizes(room)]
        block.words[s + z.S_ROOM] = room
        (
            block.words[s + z.S_CLOCKS],
            block.words[s + z.S_PARK],
            block.words[s + z.S_WORKING],
            block.words[s + z.S_ENTERING],
        ) = regions


def _init_speed_groups(compiled: CompiledNet, block: _Block, begin: int, stations: int) -> None:
    for k, g in enumerate(compiled.groups):
        p = begin + k * z.P_SIZE
        keys = block.reserve(z.K_SIZE * len(g.members))
        block.words[p + z.P_KEYS] = keys
        block.words[p + z.P_HEAP] = block.reserve(_heap(len(g.members)))
        for i, t in enumerate(g.members):
            block.words[keys + i * z.K_SIZE + z.K_AT] = -1
            block.words[stations + t * z.S_SIZE + z.S_MEMBER] = i


def _locate_rewards(
    compiled: CompiledNet, primitives: Sequence[Primitive], block: _Block
) -> list[_RewardLocation]:
    """Locate the total of each primitive, relying on the order of the compiled expressions."""
    names = {t.name: i for i, t in enumerate(compiled.net.transitions)}
    links = {link.name: i for i, link in enumerate(compiled.net.links)}
    words = block.words
    programs = iter(range(len(compiled.expressions)))
    rewards: dict[int, list[int]] = {}
    places: list[_RewardLocation] = []
    pending: list[tuple[int, int, int]] = []
    for p in primitives:
        match p:
            case TimeAverage():
                places.append(
                    _RewardLocation("track", words[z.Z_TRACKS] + z.X_SIZE * next(programs))
                )
            case RunningClocks(transition=name):
                s = words[z.Z_STATIONS] + names[name] * z.S_SIZE
                places.append(_RewardLocation("clocks", s))
            case LinkRate(link=name):
                places.append(
                    _RewardLocation("track", words[z.Z_LINK_TRACKS] + z.X_SIZE * links[name])
                )
            case FiringRate(transition=name, value=v) if constant(v) == 1:
                places.append(_RewardLocation("count", words[z.Z_COUNTS] + names[name]))
            case FiringRate(transition=name):
                t = names[name]
                rewards.setdefault(t, []).append(compiled.expressions[next(programs)])
                pending.append((len(places), t, len(rewards[t]) - 1))
                places.append(_RewardLocation("sum", 0))
    blocks = {t: _reward_block(block, t, programs_of) for t, programs_of in rewards.items()}
    for i, t, k in pending:
        places[i] = _RewardLocation("sum", blocks[t] + 2 + 2 * k)
    return places


def _reward_block(block: _Block, t: int, programs: Sequence[int]) -> int:
    offset = block.reserve(1 + 2 * len(programs))
    block.words[offset] = len(programs)
    for k, program in enumerate(programs):
        block.words[offset + 1 + 2 * k] = program
    block.words[block.words[z.Z_REWARDS] + t] = offset
    return offset
