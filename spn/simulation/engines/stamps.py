"""The rewards that concern single gradients, which are read from the stamps of a trajectory."""

from __future__ import annotations

import random
import struct
from collections import deque
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from spn import kernels
from spn.core.arrays import Floats
from spn.core.compiled import CompiledNet
from spn.core.errors import AnalysisError, SpnError, make_error
from spn.core.expr.nodes import Node, constant
from spn.core.grouping import index_items
from spn.core.measure import GradientRate, ReadRate, Reward, StampReward, evaluate_measure
from spn.core.net.model import Order, Timed, Transition, place_index
from spn.core.net.names import get_array, name_arrays
from spn.routes.gradients.flow import GradientFlow
from spn.routes.gradients.roles import get_worker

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

    `seed` decides which token leaves a place, if that is random and the simulator does not choose.
    """

    def __init__(
        self,
        rewards: StampRewards,
        compiled: CompiledNet,
        trajectory: kernels.Trajectory,
        seed: str,
    ) -> None:
        self.rewards = rewards
        self._flow = rewards.flow
        self._graph = graph = rewards.flow.graph
        self._trajectory = trajectory
        self._workers = index_items(sorted(set(map(get_worker, graph.reads))))
        shared = kernels.Parameters()
        self._parameters = {  # by gradient place
            place: kernels.Parameters() if graph.net.roles.local_update else shared
            for place in graph.gradient_places
        }
        self._departures = {  # by place; see kernels.Carrier
            place_index(graph.net)[clocked.place.name]: deque[list[int]]()
            for clocked in compiled.token_places
            if clocked.ageing
        }
        marking = trajectory.marking()
        carriers = self._create_carriers(marking, random.Random(seed))
        rules = [self._create_rule(t, carriers) for t in graph.net.transitions]
        # With local updates, a token that is given to a random worker could reach the wrong one.
        splits_batches = not graph.net.roles.local_update
        self._kernel = kernels.StampObserver(
            compiled.tables, marking, list(carriers.values()), rules, splits_batches
        )
        self._timed_reads = [
            k
            for k, t in enumerate(graph.net.transitions)
            if isinstance(t, Timed) and t.name in graph.reads
        ]
        self._next_forgetting = FORGET_EVERY
        trajectory.rank_clocks(t for t, rule in enumerate(rules) if rule is not None)
        trajectory.take_log()
        trajectory.take_departures()

    def _create_carriers(self, marking: Sequence[int], rng: random.Random) -> dict[str, Any]:
        graph = self._graph
        # After an all-reduce every token has all stamps, but a worker counts only its own gradient.
        has_own_gradients = bool(graph.net.roles.local_update) and (
            self._workers.keys() == set(map(get_worker, graph.gradient_places))
        )
        carriers = {}
        for name in graph.carriers:
            index = place_index(graph.net)[name]
            worker = -1
            if has_own_gradients and name in graph.gradient_places:
                worker = self._workers[get_worker(name)]
            order = graph.net.places[index].order
            is_random = order is Order.RANDOM or (order is None and name in self._flow.pools)
            choose = rng.randrange if is_random else _choose_newest if order is Order.LIFO else None
            parameters = self._parameters.get(name)
            departures = self._departures.get(index)
            carriers[name] = kernels.Carrier(
                index, marking[index], parameters, worker, choose, departures
            )
            carriers[name].splits = name in self._flow.starts.split_places
        return carriers

    def _create_rule(self, t: Transition, carriers: Mapping[str, Any]) -> Any:
        graph = self._graph
        arcs = graph.arcs[t.name]
        stamped = set(graph.list_stamped_outputs(t.name))
        targets = {p: graph.moves.get((t.name, p), []) for p in arcs.flushed if p in carriers}
        moved = {q: kernels.TokenQueue(0) for places in targets.values() for q in places}
        moves: tuple[list[Any], ...] = (
            [_create_move(carriers[p], n, True) for p, n in arcs.inputs.items() if p in carriers],
            [
                kernels.Move(
                    carriers[p], 0, (t.name, p) not in graph.cancelling, map(moved.get, targets[p])
                )
                # Tokens that stay in their place remain its oldest.
                for p in sorted(targets, key=lambda p: p not in targets[p])
            ],
            [
                kernels.Move(carriers[p], 0, True)
                for p in graph.list_tested(t.name)
                if p in carriers
            ],
            [
                _create_move(carriers[p], n, p in stamped, [moved[p]] if p in moved else [])
                for p, n in arcs.outputs.items()
                if p in carriers
            ],
        )
        updated = []
        if t.name in graph.updates:
            places = self._flow.copies.get(t.name) or graph.net.roles.gradient[:1]
            updated = [self._parameters[place] for place in places]
        if not (any(moves) or updated):
            return None
        worker = self._workers[get_worker(t.name)] if t.name in graph.reads else -1
        has_many_servers = isinstance(t, Timed) and t.servers != 1
        rule = kernels.Rule(moves, updated, worker, isinstance(t, Timed), has_many_servers)
        rule.starts_gradient = self._flow.starts.begins_when_firing(t.name, arcs)
        return rule

    def catch_up(self) -> None:
        """Follow the firings since the last call."""
        for place, *departure, _ in struct.iter_unpack("4q", self._trajectory.take_departures()):
            self._departures[place].append(departure)
        try:
            self._kernel.follow(self._trajectory.take_log())
        except kernels.RepeatedGradientError as error:
            raise self._explain_repetition(self._graph.net.transitions[error.args[0]]) from None
        for departures in self._departures.values():
            departures.clear()
        firings = self._trajectory.firings()
        if firings >= self._next_forgetting:
            self._next_forgetting = firings + FORGET_EVERY
            # A timed read that is still running will refer to the firing at which it started.
            oldest = min(self._trajectory.clock_origins(self._timed_reads), default=firings)
            self._kernel.forget_updates(set(self._parameters.values()), oldest)

    def _explain_repetition(self, update: Transition) -> SpnError:
        places = name_arrays(
            p for p in self._graph.list_sources(update.name) if p in self._graph.carriers
        )
        return make_error(
            AnalysisError,
            "E0433",
            f"gradients cannot be followed, because {get_array(update.name)} took a gradient from "
            f"{places} that an earlier update had applied",
            span=update.span,
            help="if some tokens are only flags or waiting workers, give their place `role signal`; "
            "if one read serves several gradients, name the transitions that begin them in "
            "`role start`; if each shard has an update, give `role update` to one shard only",
        )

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


def _choose_newest(n_tokens: int) -> int:
    return n_tokens - 1


def _create_move(carrier: Any, multiplicity: Node, passes_stamps: bool, moved: Any = ()) -> Any:
    count = constant(multiplicity)
    return kernels.Move(carrier, -1 if count is None else int(count), passes_stamps, moved)
