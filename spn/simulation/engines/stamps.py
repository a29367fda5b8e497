"""The rewards that concern single gradients, which are read from the stamps of a trajectory."""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from spn import kernels
from spn.core.arrays import Floats
from spn.core.compiled import CompiledNet
from spn.core.expr.nodes import Node, constant
from spn.core.measure import GradientRate, ReadRate, Reward, StampReward, evaluate_measure
from spn.core.net.model import Order, Timed, Transition, place_index
from spn.structural.gradient_flow import GradientFlow
from spn.structural.gradients import get_worker

FORGET_EVERY = 2_000_000  # firings, after which the updates that no stamp needs are freed


class StampRewards:
    """Adds the rewards of stamps to those of the kernel. All trajectories of a net share it.

    The column of a quantile stays 0; see :mod:`spn.simulation.estimators.staleness`.
    """

    def __init__(self, flow: GradientFlow, rewards: Sequence[Reward]) -> None:
        self.flow = flow
        self.rewards = rewards
        self.is_from_kernel = np.array([not isinstance(p, StampReward) for p in rewards])
        self._earnings = np.zeros((0, len(rewards)))  # of one gradient, by its staleness

    def insert(self, kernel_values: Floats) -> Floats:
        """Return the kernel's values in the order of all rewards, with 0 for the others."""
        values = np.zeros(len(self.rewards))
        values[self.is_from_kernel] = kernel_values
        return values

    def add_up(self, counts: Floats) -> Floats:
        """Return what gradients have earned, given their number for each staleness."""
        earnings = self._earnings
        if len(earnings) < len(counts):
            rows = [self._list_earnings(k) for k in range(len(earnings), len(counts))]
            self._earnings = earnings = np.vstack([earnings, rows])
        # An expression such as 1 / staleness may be undefined for a value that never occurs.
        (occurred,) = np.nonzero(counts)
        totals: Floats = counts[occurred] @ earnings[occurred]
        return totals

    def _list_earnings(self, staleness: int) -> list[float]:
        return [
            evaluate_measure(p.value, lambda _: staleness) if isinstance(p, GradientRate) else 0.0
            for p in self.rewards
        ]


class GradientObserver:
    """Follows the gradients of one trajectory, which must not have fired yet.

    `seed` decides which tokens leave the places with ``order random``.
    """

    def __init__(
        self,
        rewards: StampRewards,
        compiled: CompiledNet,
        trajectory: kernels.Trajectory,
        seed: str,
    ) -> None:
        self.rewards = rewards
        self._flow = flow = rewards.flow
        self._trajectory = trajectory
        self._workers = {x: k for k, x in enumerate(sorted(set(map(get_worker, flow.reads))))}
        shared = kernels.Parameters()
        self._parameters = {  # by gradient place
            place: kernels.Parameters() if flow.net.roles.local_update else shared
            for place in flow.gradient_places
        }
        marking = trajectory.marking()
        carriers = self._create_carriers(marking, random.Random(seed))
        rules = [self._create_rule(t, carriers) for t in flow.net.transitions]
        # With local updates, a token that is given to a random worker could reach the wrong one.
        splits_batches = not flow.net.roles.local_update
        self._kernel = kernels.StampObserver(
            compiled.tables, marking, list(carriers.values()), rules, splits_batches
        )
        self._timed_reads = [
            k
            for k, t in enumerate(flow.net.transitions)
            if isinstance(t, Timed) and t.name in flow.reads
        ]
        self._next_forgetting = FORGET_EVERY
        trajectory.rank_clocks(t for t, rule in enumerate(rules) if rule is not None)
        trajectory.take_log()

    def _create_carriers(self, marking: Sequence[int], rng: random.Random) -> dict[str, Any]:
        flow = self._flow
        # After an all-reduce every token has all stamps, but a worker counts only its own gradient.
        has_own_gradients = bool(flow.net.roles.local_update) and (
            self._workers.keys() == set(map(get_worker, flow.gradient_places))
        )
        carriers = {}
        for name in flow.carriers:
            index = place_index(flow.net)[name]
            worker = -1
            if has_own_gradients and name in flow.gradient_places:
                worker = self._workers[get_worker(name)]
            choose = rng.randrange if flow.net.places[index].order is Order.RANDOM else None
            parameters = self._parameters.get(name)
            carriers[name] = kernels.Carrier(index, marking[index], parameters, worker, choose)
        return carriers

    def _create_rule(self, t: Transition, carriers: Mapping[str, Any]) -> Any:
        flow = self._flow
        arcs = flow.arcs[t.name]
        stamped = set(flow.list_stamped_outputs(t.name))
        moves: tuple[list[Any], ...] = (
            [_create_move(carriers[p], n, True) for p, n in arcs.inputs.items() if p in carriers],
            [
                kernels.Move(carriers[p], 0, (t.name, p) not in flow.cancelling)
                for p in arcs.flushed
                if p in carriers
            ],
            [kernels.Move(carriers[p], 0, True) for p in flow.list_tested(t.name) if p in carriers],
            [
                _create_move(carriers[p], n, p in stamped)
                for p, n in arcs.outputs.items()
                if p in carriers
            ],
        )
        updated = []
        if t.name in flow.updates:
            places = flow.copies.get(t.name) or flow.net.roles.gradient[:1]
            updated = [self._parameters[place] for place in places]
        if not (any(moves) or updated):
            return None
        worker = self._workers[get_worker(t.name)] if t.name in flow.reads else -1
        has_many_servers = isinstance(t, Timed) and t.servers != 1
        return kernels.Rule(moves, updated, worker, isinstance(t, Timed), has_many_servers)

    def catch_up(self) -> None:
        """Follow the firings since the last call."""
        self._kernel.follow(self._trajectory.take_log())
        firings = self._trajectory.firings()
        if firings >= self._next_forgetting:
            self._next_forgetting = firings + FORGET_EVERY
            # A timed read that is still running will refer to the firing at which it started.
            oldest = min(self._trajectory.clock_origins(self._timed_reads), default=firings)
            self._kernel.forget_updates(set(self._parameters.values()), oldest)

    def get_counts(self) -> Floats:
        """Return the number of gradients that have been applied with each staleness, from 0."""
        return np.array(self._kernel.get_counts(), dtype=np.float64)

    def complete_totals(self, kernel_totals: Floats) -> Floats:
        """Return the totals of all rewards since time 0."""
        totals = self.rewards.insert(kernel_totals) + self.rewards.add_up(self.get_counts())
        columns = {p: k for k, p in enumerate(self.rewards.rewards) if isinstance(p, ReadRate)}
        if columns:
            applied, discarded = self._kernel.count_reads()
            for reward, k in columns.items():
                totals[k] = discarded if reward.is_discarded else applied
        return totals


def _create_move(carrier: Any, multiplicity: Node, passes_stamps: bool) -> Any:
    count = constant(multiplicity)
    return kernels.Move(carrier, -1 if count is None else int(count), passes_stamps)
