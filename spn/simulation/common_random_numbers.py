"""Replications of several models with common random numbers.

Each transition has its own uniform stream, selected by its name, and draws every delay by
inversion from exactly one number. Transitions with the same name in different models therefore
stay synchronised and positively correlated. Python and the kernel
(:mod:`spn.simulation.recorded`) produce the same trajectories.

References
----------
A. M. Law, Simulation Modeling and Analysis, 5th ed., 2015, section 11.2.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from hashlib import blake2b
from threading import Lock

import numpy as np

from spn.core.compiled import CompiledNet
from spn.core.distributions.joint import Column
from spn.core.distributions.random import Random, Words
from spn.core.errors import AnalysisError, SpnError, make_error
from spn.core.measure import Measure, Primitive
from spn.core.model import Model
from spn.simulation.control import Control, SimulationStoppedError
from spn.simulation.engines.protocol import Floats, StopReason
from spn.simulation.engines.reference import Trajectory, TransitionClocks
from spn.simulation.estimators.intervals import Function, measure_function
from spn.simulation.estimators.transient import LONG_RUN, measure_kinds
from spn.simulation.options import SimulationOptions, check_options, check_types
from spn.simulation.recorded import DrawsExhaustedError, Recorded, Recorder, recordable
from spn.simulation.streams import KERNELS, Simulator

# Numbers are inverted in growing blocks, which is cheap for short and long runs alike.
FIRST_BLOCK, LARGEST_BLOCK = 16, 1024
MIN_UNIFORM, MAX_UNIFORM = 2.0**-54, 1 - 2.0**-53  # the quantiles at 0 and 1 may be infinite
GROUP_SIZE = 16  # replications that threads share
MAX_WORKS = 30_000_000  # draws stored for one run, about 250 MB
CHECK_INTERVAL = 200_000  # firings between checks for exhausted draws
Key = tuple[int, int]  # seed, replication


def uniform_source(key: Key, name: str) -> Callable[[int], Floats]:
    """Return a function that gives the next n uniform numbers in (0, 1) of a named stream."""
    seed, replication = key
    words = np.frombuffer(blake2b(name.encode(), digest_size=16).digest(), dtype=np.uint32)
    generator = np.random.default_rng(
        np.random.SeedSequence(seed, spawn_key=(replication, *words.tolist()))
    )

    def draw(count: int) -> Floats:
        return np.clip(generator.random(count), MIN_UNIFORM, MAX_UNIFORM)

    return draw


def choice_words(key: Key, name: str) -> Words:
    """Return the initial generator state of a named stream of random choices."""
    digest = blake2b(f"{key[0]} {key[1]} {name}".encode(), digest_size=32).digest()
    a, b, c, d = (int.from_bytes(digest[8 * k : 8 * k + 8], "little") for k in range(4))
    return a, b, c, d | 1


def work_name(name: str) -> str:
    return f"work {name}"


def choice_name(name: str) -> str:
    return f"choice {name}"


def row_name(name: str) -> str:
    return f"row {name}"


class InversionStream:
    """An endless stream of delays or sizes drawn by inversion."""

    def __init__(self, key: Key, name: str, quantile: Callable[[Floats], Floats]) -> None:
        self._source, self._quantile = uniform_source(key, name), quantile
        self._block: list[float] = []
        self._used, self._size = 0, FIRST_BLOCK

    def next(self) -> float:
        if self._used == len(self._block):
            self._block = self._quantile(self._source(self._size)).tolist()
            self._used, self._size = 0, min(2 * self._size, LARGEST_BLOCK)
        self._used += 1
        return self._block[self._used - 1]


class Synchronised(Trajectory):
    """The reference engine with separate random streams for each transition."""

    def __init__(self, compiled: CompiledNet, primitives: Sequence[Primitive], key: Key) -> None:
        self._key = key
        self._works: dict[tuple[int, int], InversionStream] = {}
        self._parts: dict[int, Random] = {}
        super().__init__(compiled, primitives, np.random.default_rng(0))
        self.random = Random(choice_words(key, ""))
        self.row_streams = {
            name: Random(choice_words(key, row_name(name))) for name in compiled.clockwork.joint
        }

    def _draw(self, s: TransitionClocks) -> float:
        rows, name = self.compiled.clockwork.rows[s.index], s.transition.name
        which = 0
        if len(rows) > 1:
            if s.index not in self._parts:
                self._parts[s.index] = Random(choice_words(self._key, f"part {name}"))
            u = self._parts[s.index].random()
            which = next(k for k, row in enumerate(rows) if u < row.upto)
        row = rows[which]
        if (s.index, which) not in self._works and not isinstance(row.leaf.distribution, Column):
            own = work_name(f"{name} {which}" if which else name)
            self._works[s.index, which] = InversionStream(
                self._key, own, row.leaf.distribution.quantile
            )
        if isinstance(row.leaf.distribution, Column):
            drawn = self._draw_column(row.leaf, row.leaf.distribution)
        else:
            drawn = (
                float(row.leaf.shift) + float(row.leaf.scale) * self._works[s.index, which].next()
            )
        return self._to_ticks(s, drawn, discrete=row.discrete)

    def _choose(self, weighted: Sequence[tuple[int, float]]) -> int:
        first = weighted[0][0]
        if len(weighted) > 1 and first not in self.choice_streams:
            name = choice_name(self.rules.transitions[first].transition.name)
            self.choice_streams[first] = Random(choice_words(self._key, name))
        return super()._choose(weighted)


@dataclass(frozen=True, slots=True, kw_only=True)
class TimeWindow:
    """The averaging interval of the replications, in seconds, and their common seed."""

    horizon: float
    warmup: float
    seed: int


class PairedRuns:
    """The replications of one model, simulated on demand and cached.

    ``functions`` compute the measures from the averages of the primitives. Compared models share
    one ``control``, so that a limit stops all of them.
    """

    def __init__(
        self,
        model: Model,
        measures: Sequence[Measure],
        primitives: Sequence[Primitive],
        span: TimeWindow,
        control: Control,
    ) -> None:
        self.span = span
        self.simulator = Simulator(model.net, primitives, span.seed, control)
        # Only the event queue reads precomputed draws.
        self.simulator.kernels = KERNELS
        self.primitives = tuple(primitives)
        self.functions: tuple[Function, ...] = tuple(
            measure_function(m.body, model.net, self.primitives) for m in measures
        )
        self.firings = 0
        self._lock = Lock()
        self._rows: dict[int, Floats] = {}
        self._recorder: Recorder | None = None

    @property
    def function(self) -> Function:
        """The function of the first measure."""
        return self.functions[0]

    def row(self, replication: int) -> Floats:
        """Return the averages of the primitives in one replication."""
        if replication not in self._rows:
            self._rows[replication] = self._simulate((self.span.seed, replication))
        return self._rows[replication]

    def has(self, replication: int) -> bool:
        """Return whether a replication is cached."""
        return replication in self._rows

    @property
    def compiled(self) -> bool:
        """Whether further replications use the kernel and so benefit from threads."""
        return self._recorder is not None

    def rows(self, count: int, *, first: int = 0) -> Floats:
        """Return a sample of shape (count, 1 + primitives): a weight of 1, then the averages."""
        return np.array([[1.0, *self.row(first + k)] for k in range(count)])

    def _simulate(self, key: Key) -> Floats:
        simulator = self.simulator
        long = self._recorder is not None and self._recorder.works() > MAX_WORKS
        if long or not (
            recordable(simulator.net, simulator.compiled)
            and simulator.use_kernel(simulator.control.firings)
        ):
            return self._run(Synchronised(simulator.compiled, self.primitives, key))
        if self._recorder is None:
            self._recorder = Recorder(simulator.compiled, self.primitives)
        while True:
            engine = self._recorder.trajectory(
                lambda name: uniform_source(key, work_name(name)),
                lambda name: choice_words(key, choice_name(name) if name else ""),
                lambda name: choice_words(key, row_name(name)),
            )
            try:
                row = self._run(engine)
            except DrawsExhaustedError:
                self._recorder.lengthen(engine)
                if self._recorder.works() > MAX_WORKS:
                    return self._run(Synchronised(simulator.compiled, self.primitives, key))
                continue
            self._recorder.learn(engine)
            return row

    def _run(self, engine: Synchronised | Recorded) -> Floats:
        span = self.span
        before = np.zeros(len(self.primitives))
        if span.warmup > 0:
            self._run_until(engine, span.warmup)
            before = engine.totals()
        self._run_until(engine, span.horizon)
        with self._lock:
            self.firings += engine.firings
        return (engine.totals() - before) / (span.horizon - span.warmup)

    def _run_until(self, engine: Synchronised | Recorded, time: float) -> None:
        try:
            while self.simulator.run(engine, CHECK_INTERVAL, time) is StopReason.FIRINGS:
                _check_draws(engine)
        except SpnError:
            _check_draws(engine)  # an error after the draws ran out is spurious
            raise
        _check_draws(engine)


def _check_draws(engine: Synchronised | Recorded) -> None:
    if isinstance(engine, Recorded):
        engine.check()


def run_replications(
    runs: Sequence[PairedRuns], count: int, *, offsets: Sequence[int] | None = None
) -> int:
    """Run up to ``count`` replications of every model, and return how many all have completed."""
    begins = offsets or [0] * len(runs)
    simulator = runs[0].simulator

    def replicate(k: int) -> None:
        for r, begin in zip(runs, begins, strict=True):
            r.row(begin + k)

    done = 0
    try:
        while done < count:
            threads = all(r.compiled for r in runs)
            group = range(done, min(count, done + (GROUP_SIZE if threads else 1)))
            simulator.each(replicate, group, kernel=threads)
            done = group.stop
    except SimulationStoppedError:
        pass
    except KeyboardInterrupt:
        simulator.control.interrupt()
    return next(
        (
            k
            for k in range(done, count)
            if not all(r.has(b + k) for r, b in zip(runs, begins, strict=True))
        ),
        count,
    )


def find_measure(model: Model, name: str) -> Measure:
    """Return the named measure; raise AnalysisError unless it is a time average."""
    measure = next((m for m in model.measures if m.name == name), None)
    if measure is None:
        names = ", ".join(m.name for m in model.measures) or "none"
        raise make_error(
            AnalysisError, "E0201", f"{model.name} has no measure {name}", help=f"it has {names}"
        )
    if any(sort != LONG_RUN for sort in measure_kinds(measure.body)):
        message = (
            f"measure {name} is no average over time, of which alone differences are estimated"
        )
        raise make_error(AnalysisError, "E0624", message, span=measure.span)
    return measure


def check_span(
    horizon: float,
    warmup: float,
    replications: int,
    confidence: float,
    seed: int,
    max_seconds: float = math.inf,
) -> None:
    """Raise AnalysisError E0705 for invalid options of paired replications."""
    real = {
        "horizon": horizon,
        "warmup": warmup,
        "confidence": confidence,
        "max_seconds": max_seconds,
    }
    check_types(whole={"seed": seed, "replications": replications}, real=real)
    check_options(
        SimulationOptions(
            seed=seed,
            precision=None,
            confidence=confidence,
            replications=replications,
            horizon=horizon,
            warmup=warmup,
        )
    )
