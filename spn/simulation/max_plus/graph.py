"""Recognition of nets without races, and their precedence graphs.

An *operation* is a transition, and its *width* is its number of firings per cycle. With 8 workers,
a computation has width 8 and a barrier has width 1. The workers may be the replicas of a folded net,
or tokens.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter

import numpy as np

from spn.core.distributions.joint import columns_of
from spn.core.distributions.replay import replays_of
from spn.core.expr.nodes import ONE, constant
from spn.core.graphs import is_strongly_connected
from spn.core.grouping import index_items
from spn.core.net.folding import Folding
from spn.core.net.model import (
    INPUT,
    OUTPUT,
    Net,
    Timed,
    Transition,
    find_capacities,
    name_initial_tokens,
)
from spn.simulation.executors import ControlFlowError
from spn.structural.incidence import constant as multiplicity

MAX_STORED_TIMES = 2**26


class NoRecursionError(ControlFlowError):
    """The recursion does not apply; the message says why."""


@dataclass(eq=False, slots=True)
class Operation:
    """A transition, with the tokens that it takes from and gives to each place."""

    transition: Transition
    inputs: Counter[str]
    outputs: Counter[str]
    width: int = 0
    # For each input, its producer and the cycles by which that one is ahead.
    waits_for: list[tuple[Operation, int]] = field(default_factory=list)

    @property
    def name(self) -> str:
        """The name of its transition."""
        return self.transition.name


class PrecedenceGraph:
    """The operations of a net in an order in which they can be computed.

    A folded net must stand for a marked graph.

    Attributes
    ----------
    operations : list of Operation
        Each follows those that it waits for within a cycle.
    indptr, sources, lags : ndarray
        The edges: what each operation waits for, in compressed sparse rows.
    places : dict of str to (int, int)
        The edge of each place, and the tokens that pass it in a cycle.
    widths, depths, offsets : ndarray
        Operation v stores the ends of its last ``depths[v]`` cycles, from ``offsets[v]`` on.
    overtaking : ndarray, shape (operations,)
        Whether the kernel must check that no job starts before the previous cycle has left.
    rows : ndarray, shape (operations,)
        The number of the shared draw that the first replica of an operation uses, or -1.

    Raises
    ------
    NoRecursionError
        If the net has a race, or is not live and strongly connected.
    """

    def __init__(self, net: Net) -> None:
        if find_capacities(net):
            raise NoRecursionError("a place has a capacity")
        operations = [_read_transition(t) for t in net.transitions]
        _connect(operations, name_initial_tokens(net))
        same_cycle = {v: [u for u, lag in v.waits_for if not lag] for v in operations}
        try:
            self.operations = list(TopologicalSorter(same_cycle).static_order())
        except CycleError:
            raise NoRecursionError("some transitions wait for each other") from None

        self.overtaking = np.array([_limit_concurrency(v) for v in self.operations], dtype=np.int64)
        index = index_items(self.operations)
        edges = [(index[u], index[v], lag) for v in self.operations for u, lag in v.waits_for]
        self.sources, targets, self.lags = np.array(edges, dtype=np.int64).T.copy()
        self.indptr = np.cumsum([0, *(len(v.waits_for) for v in self.operations)], dtype=np.int64)
        self.places = {
            place: (edge, tokens * v.width)
            for v, first in zip(self.operations, self.indptr.tolist(), strict=False)
            for edge, (place, tokens) in enumerate(v.inputs.items(), first)
        }
        if net.folding:
            _replicate(operations, net.folding)
        self.rows = np.fromiter(_number_shared_draws(self.operations, net.folding), dtype=np.int64)
        self.widths = np.array([v.width for v in self.operations], dtype=np.int64)
        self.depths = np.ones_like(self.widths)
        np.maximum.at(self.depths, self.sources, self.lags + (self.sources < targets))
        if self.widths.astype(float) @ self.depths > MAX_STORED_TIMES:
            raise NoRecursionError("the net has too many tokens")
        self.offsets = np.append(0, np.cumsum(self.widths * self.depths))


def _read_transition(transition: Transition) -> Operation:
    factors = [transition.weight]
    if isinstance(transition, Timed):
        factors += [transition.speed, transition.scale]
        if transition.transfer:
            raise NoRecursionError(f"{transition.name} uses a link")
        if replays_of(transition.distribution):
            raise NoRecursionError(f"{transition.name} replays recorded values")
        if transition.timer or transition.kept_in:
            raise NoRecursionError(f"the clocks of {transition.name} follow their tokens")
    is_constant = all(x is ONE or constant(x) for x in factors)
    if not is_constant or transition.guard is not None or transition.resets:
        raise NoRecursionError(f"{transition.name} depends on the marking, or resets a clock")
    operation = Operation(transition, Counter(), Counter())
    sides = {INPUT: operation.inputs, OUTPUT: operation.outputs}
    for arc in transition.arcs:
        tokens = multiplicity(arc)
        if arc.kind not in sides or not tokens:
            raise NoRecursionError(f"{transition.name} has an arc that is no plain input or output")
        sides[arc.kind][arc.place] += tokens
    if not operation.inputs:
        raise NoRecursionError(f"{transition.name} has no input")
    return operation


def _connect(operations: Sequence[Operation], initial: Mapping[str, int]) -> None:
    """Set the width of each operation, and what it waits for."""
    producers: dict[str, Operation] = {}
    consumers: dict[str, Operation] = {}
    for operation in operations:
        for places, owners in ((operation.outputs, producers), (operation.inputs, consumers)):
            for place in places:
                if owners.setdefault(place, operation) is not operation:
                    raise NoRecursionError(f"several transitions share the place {place}")
    if not operations or not consumers.keys() <= producers.keys():
        raise NoRecursionError("the net does not repeat a cycle")
    if not is_strongly_connected(
        {v.name: [producers[p].name for p in v.inputs] for v in operations}
    ):
        raise NoRecursionError("the net is not strongly connected")

    barrier = max(operations, key=lambda v: max(v.inputs.values()))
    barrier.width = 1
    reached = [barrier]
    for consumer in reached:  # grows during the loop
        for place, taken in consumer.inputs.items():
            producer = producers[place]
            flow = taken * consumer.width  # tokens per cycle
            if not producer.width:
                producer.width = flow // producer.outputs[place]
                reached.append(producer)
            is_balanced = producer.width * producer.outputs[place] == flow
            if (
                not is_balanced
                or {producer.width, consumer.width} - {1, flow}
                or initial[place] % flow
            ):
                raise NoRecursionError(f"tokens pass {place} neither one by one nor all together")
            consumer.waits_for.append((producer, initial[place] // flow))


def _replicate(operations: Sequence[Operation], folding: Folding) -> None:
    """Give each operation of a folded marked graph the width of its class."""
    if all(v.name in folding.owners for v in operations):
        raise NoRecursionError("the replicas do not wait for each other")
    for v in operations:
        v.width = folding.count(v.name)


def _limit_concurrency(operation: Operation) -> bool:
    """Make a single server wait for itself; for others, return that jobs may overtake.

    Tokens have no identity, so the recursion holds only while no job overtakes one of an earlier
    cycle.
    """
    t = operation.transition
    servers = float(t.servers) if isinstance(t, Timed) else operation.width
    if operation.width == servers == 1:
        if isinstance(t, Timed):
            operation.waits_for.append((operation, 1))
        return False
    if servers < operation.width:
        raise NoRecursionError(f"jobs queue for the servers of {operation.name}")
    if operation.width > 1 and sum(u.width > 1 for u, _ in operation.waits_for) > 1:
        raise NoRecursionError(f"{operation.name} joins tokens that may belong to different jobs")
    return True


def _number_shared_draws(operations: Sequence[Operation], folding: Folding | None) -> Iterator[int]:
    """Yield the number of the first shared draw of each operation, or -1."""
    numbers: dict[str, int] = {}
    total = 0
    used = set()
    for v in operations:
        t = v.transition
        if not (isinstance(t, Timed) and (columns := columns_of(t.distribution))):
            yield -1
            continue
        row = columns[0].row
        draws = folding.count(row) if folding else 1
        if v.width != draws or (row, columns[0].column) in used:
            raise NoRecursionError(f"{v.name} does not use its shared draw once per cycle")
        used.add((row, columns[0].column))
        if row not in numbers:
            numbers[row] = total
            total += draws
        yield numbers[row]
