"""Replications of several models with common random numbers.

Each transition has its own uniform stream, selected by its name, and draws every delay by
inversion from exactly one number. Transitions with the same name in different models therefore
stay synchronised and positively correlated.

References
----------
A. M. Law, Simulation Modeling and Analysis, 5th ed., 2015, section 11.2.
"""

from collections.abc import Callable, Mapping
from functools import cached_property
from hashlib import blake2b
from typing import Any

import numpy as np

from spn.core.arrays import Floats
from spn.core.compiled import CompiledNet
from spn.core.distributions.arithmetic import SAMPLING_TOLERANCE, Combination
from spn.core.distributions.base import Distribution
from spn.core.distributions.capped import Truncated
from spn.core.distributions.histogram import decompose
from spn.core.distributions.random import Words
from spn.core.errors import AnalysisError, make_error
from spn.core.measure import atoms, follows_gradients
from spn.core.model import Model
from spn.core.net.model import Net, cached_by_net, timed_transitions
from spn.routes.jobs.delays import bound_delays
from spn.simulation.determinacy import is_random
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.simulation.engines.protocol import Counter, Engine
from spn.simulation.estimators.base import Estimation
from spn.simulation.estimators.batch_means import fold_replications
from spn.simulation.estimators.checks import Checks
from spn.simulation.estimators.controls.plan import plan_controls
from spn.simulation.estimators.convergence.facts import Problem
from spn.simulation.estimators.horizon_delays import HorizonDelayEstimation
from spn.simulation.estimators.samples import Outcome, Sample
from spn.simulation.estimators.transient import JOBS, LONG_RUN, is_quantile, measure_kinds
from spn.simulation.streams import EngineChoice, Simulator

# Numbers are inverted in growing blocks, which is cheap for short and long runs alike.
FIRST_BLOCK = 128
LARGEST_BLOCK = 4096
# the quantiles at 0 and 1 may be infinite
MIN_UNIFORM = 2.0**-54
MAX_UNIFORM = 1 - 2.0**-53
# A quantile of these families takes up to a thousand times as long as a firing.
SEARCHED = frozenset({"beta", "coxian", "erlang", "gamma", "hyperexp", "hypoexp", "ph"})
MIN_CONTROLLED = 32  # replications from which differences use control variates
MAX_ROWS = 128  # into which they are summed for that; a result stores the controls of each row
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


def tabulate_quantiles(distribution: Distribution) -> Distribution:
    """Return the distribution itself, or a table of it if its quantiles may need a search."""
    if isinstance(distribution, Combination | Truncated):
        return distribution.sampled
    if distribution.family in SEARCHED:
        return decompose(distribution, distribution, SAMPLING_TOLERANCE).distribution()
    return distribution


@cached_by_net
def _get_tables(net: Net) -> dict[Distribution, Distribution]:
    """Return the tables that the replications of a net share."""
    return {}


def synchronised_trajectory(
    compiled: CompiledNet, key: Key, aliases: Mapping[str, str] | None = None
) -> CompiledTrajectory:
    """Create an event-queue trajectory with separate random streams for each transition.

    `aliases` renames shared draws, so that those of different nets can use the same stream.
    """
    aliases = aliases or {}
    names = [t.name for t in compiled.net.transitions]
    sources: dict[str, tuple[Callable[[int], Floats], int]] = {}
    tables = _get_tables(compiled.net)

    def draw_block(t: int, component: int) -> Floats:
        name = f"work {names[t]} {component}" if component else f"work {names[t]}"
        source, size = sources.get(name) or (uniform_source(key, name), FIRST_BLOCK)
        sources[name] = source, min(4 * size, LARGEST_BLOCK)
        distribution = compiled.clockwork.rows[t][component].leaf.distribution
        if distribution not in tables:
            tables[distribution] = tabulate_quantiles(distribution)
        return np.array(tables[distribution].quantile(source(size)), dtype=np.float64)

    streams = ["", *(f"{use} {name}" for use in ("part", "choice") for name in names)]
    streams += [f"row {aliases.get(name, name)}" for name in compiled.clockwork.joint]
    engine = CompiledTrajectory(compiled, np.random.default_rng(0))
    engine.kernel.set_streams([choice_words(key, name) for name in streams])
    engine.kernel.use_tapes(draw_block)
    return engine


class SynchronisedSimulator(Simulator):
    """Creates trajectories with common random numbers. Stream k is replication ``first`` + k."""

    first = 0

    @property
    def can_repeat(self) -> bool:
        """False, because differences pair single trajectories."""
        return False

    def _create_compiled(self, stream: int) -> CompiledTrajectory:
        engine = synchronised_trajectory(self.compiled, (self.seed, self.first + stream))
        engine.check = self.control.check
        return engine

    def drew(self, engine: Engine, stream: int) -> bool:
        """Return whether a delay is random, or the trajectory has passed an unlikely branch."""
        return self._has_random_delay or bool(engine.counters()[Counter.OFFERS].any())

    @cached_property
    def _has_random_delay(self) -> bool:
        return any(t.distribution.variance() and is_random(t) for t in timed_transitions(self.net))


def describe_replications(estimation: Estimation, sample: Outcome) -> dict[str, Any]:
    """Return what a paired difference needs to know about each measure.

    That is the ``observations`` of the replications, their jackknife ``pseudo_values``, the
    ``tail_bias`` from delays too long to have been drawn, and any other possible ``bias``.
    """
    assert isinstance(sample, Sample)
    rows = sample.each
    n = len(rows)
    others = rows.sum(axis=0) - rows
    details: dict[str, Any] = {"observations": {}, "pseudo_values": {}, "bias": {}, "tail_bias": {}}
    for name, function in estimation.functions.items():
        value = estimation.assessment.intervals[name].value
        leave_one_out = (function(row[1:] / row[0]) for row in others)
        details["observations"][name] = [function(row[1:] / row[0]) for row in rows]
        details["pseudo_values"][name] = [n * value - (n - 1) * x for x in leave_one_out]
        details["bias"][name] = estimation.assessment.find_bias(name, heavy_tail=False)
        details["tail_bias"][name] = estimation.assessment.find_bias(name, heavy_tail=True)
    return details


class _LaterChecks(Checks):
    def diagnose_replications(self, sample: Outcome) -> list[Problem]:
        return []  # Later stages of a sequential procedure rely on the checks of the first.


class PairedEstimation(HorizonDelayEstimation):
    """Estimates averages over a horizon, and keeps what differences between models need."""

    simulator: SynchronisedSimulator

    @cached_property
    def checks(self) -> Checks:
        """The rules for this stage."""
        return (_LaterChecks if self.simulator.first else Checks)(self.constants)

    def _simulator(self, engine: EngineChoice) -> Simulator:
        return SynchronisedSimulator(
            self.model.net, self._averages, self.options.seed, self.control
        )

    def _use_controls(self) -> None:
        """Accumulate control variates for differences, but do not adjust the values themselves.

        The errors of separate fits would not cancel, and can exceed a small difference.
        """
        if not self.simulator.first and (self.options.replications or 0) >= MIN_CONTROLLED:
            self.simulator.use_controls(plan_controls(self.simulator.compiled, self.model.measures))

    def _details(self, sample: Outcome) -> dict[str, Any]:
        assert isinstance(sample, Sample)
        details = describe_replications(self, self._select_rewards(sample))
        controls = self.simulator.controls
        if (
            controls is not None
            and sample.noise is not None
            and len(sample.noise) >= MIN_CONTROLLED
        ):
            details["controls"] = (
                fold_replications(sample.noise, MAX_ROWS) @ controls.matrix
            ).tolist()
        return {
            **details,
            "firings": self.control.firings,
            "interrupted": self.control.interrupted,
        }


def check_time_averages(model: Model) -> None:
    """Raise AnalysisError E0624 unless all measures are averages over time or jobs."""
    # One log cannot follow both gradients and jobs.
    kinds = {LONG_RUN} if any(map(follows_gradients, model.measures)) else {LONG_RUN, JOBS}
    for m in bound_delays(model).measures:
        has_quantile = any(map(is_quantile, atoms(m.body)))
        if has_quantile or not kinds.issuperset(measure_kinds(m.body)):
            message = f"common random numbers apply only to averages, which {m.name} is not"
            help = "leave out --horizon, or add -O paired=false to compare independent runs"
            raise make_error(AnalysisError, "E0624", message, span=m.span, help=help)
