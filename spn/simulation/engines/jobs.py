"""Reads the delays of jobs from the log of a trajectory."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import numpy as np

from spn import kernels
from spn.core.arrays import Floats
from spn.core.compiled import CompiledNet
from spn.core.distributions.random import seeds_of
from spn.core.expr.nodes import Node, constant
from spn.core.expr.symbols import UnsupportedError
from spn.core.net.model import Order, Timed, Transition, place_index, transition_index
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.simulation.engines.protocol import Engine
from spn.structural.job_route import JobRoute
from spn.structural.token_path import has_several_servers


class JobTracker:
    """Follows the jobs of one trajectory, which must not have fired yet.

    `rng` decides between the jobs that are equally likely to leave a place.
    """

    def __init__(
        self, route: JobRoute, compiled: CompiledNet, engine: Engine, rng: np.random.Generator
    ) -> None:
        self._route = route
        net = route.net
        engine.run(0, np.inf)  # The log leaves out the firings that resolve the initial marking.
        engine.take_log()
        indices = map(place_index(net).__getitem__, route.places)
        places = {net.places[k].name: kernels.JobPlace(k) for k in indices}
        rules = [self._create_rule(t, places) for t in net.transitions]
        self._kernel = kernels.JobObserver(
            compiled.tables, engine.marking, list(places.values()), rules, seeds_of(rng)
        )
        self._take_log = lambda: engine.take_log().tobytes()
        if isinstance(engine, CompiledTrajectory):  # The reference engine ranks all clocks.
            self._take_log = engine.kernel.take_log
            ranked = (t for t in net.transitions if self._identify_job(t) == kernels.Pick.RANK)
            engine.kernel.rank_clocks(transition_index(net)[t.name] for t in ranked)

    def _identify_job(self, t: Transition) -> int:
        """Return how the kernel finds the job whose clock has expired."""
        route = self._route
        if not has_several_servers(t):
            return kernels.Pick.OLDEST
        if route.is_undisturbed(t):
            return kernels.Pick.NUMBER if route.needs_ranks(t) else kernels.Pick.UNORDERED
        return kernels.Pick.RANK if route.needs_ranks(t) else kernels.Pick.AT_RANDOM

    def _create_rule(self, t: Transition, places: Mapping[str, Any]) -> Any:
        route = self._route
        arcs = route.arcs[t.name]
        inputs = []
        for name, count in arcs.inputs.items():
            # `q, flush q` takes all tokens, of which there must be one.
            if name in places and name not in arcs.flushed:
                order = route.net.places[place_index(route.net)[name]].order
                is_random = order is Order.RANDOM and not isinstance(t, Timed)
                leaves_clocks = route.leaves_clocks(t, name)
                inputs.append(
                    kernels.JobArc(places[name], _encode(count), is_random, leaves_clocks)
                )
        flushes = [
            kernels.JobArc(places[name], 0, leaves_clocks=route.leaves_clocks(t, name))
            for name in arcs.flushed
            if name in places
        ]
        outputs = [
            kernels.JobArc(places[name], _encode(count))
            for name, count in arcs.outputs.items()
            if name in places
        ]
        if not (inputs or flushes or outputs):
            return None
        return kernels.JobRule(
            (inputs, flushes, outputs),
            is_first=t.name == route.first,
            is_last=t.name == route.second,
            pick=self._identify_job(t),
        )

    def read_delays(self) -> Floats:
        """Return the delays in seconds of the jobs that have finished since the last call.

        Raises UnsupportedError if the run shows that the net does not keep its jobs apart.
        """
        try:
            self._kernel.follow(self._take_log())
        except kernels.MixedJobsError as error:
            join = self._route.net.transitions[error.args[0]].name
            raise UnsupportedError(
                f"{join} joins parts of different jobs, since parts overtake each other or get lost",
                "use one server in each branch, or let only one job at a time into the branches",
            ) from None
        except kernels.RepeatedJobError:
            second = self._route.second
            raise UnsupportedError(
                f"{second} takes the same job twice, since a transition has given it to several "
                "tokens",
                f"join the copies before {second}, or give each kind of job its own last transition",
            ) from None
        return np.frombuffer(self._kernel.take_delays())

    def count_jobs(self) -> tuple[int, int]:
        """Return the numbers of jobs that have finished, and that have left by another exit."""
        return self._kernel.count_jobs()


def _encode(multiplicity: Node) -> int:
    """Return a constant multiplicity, or -1 if it depends on the marking."""
    count = constant(multiplicity)
    return -1 if count is None else int(count)
