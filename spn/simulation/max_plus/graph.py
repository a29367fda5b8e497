"""Recognition of nets without races, and their precedence graphs.

An *operation* is a transition, or the corresponding transitions in the branches of a random choice.
Its *width* is its number of firings per cycle: with 8 workers as tokens, a computation has width 8,
and a barrier that takes all 8 tokens has width 1.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter

import numpy as np

from spn.core.distributions.joint import columns_of
from spn.core.expr.nodes import ONE, constant
from spn.core.net.model import INPUT, OUTPUT, Immediate, Net, Timed, Transition
from spn.structural.incidence import constant as multiplicity
from spn.structural.marked_graph import is_strongly_connected

MAX_STORED_TIMES = 2**22  # per run, for the cycles that initial tokens keep apart


class NoRecursionError(Exception):
    """The recursion does not apply; the message says why."""


@dataclass(eq=False, slots=True)
class Operation:
    """Alternative transitions, with the tokens that each takes from and gives to each place."""

    branches: list[Transition]
    inputs: Counter[str]
    outputs: Counter[str]
    choice: Operation | None = None  # selects the branch, if there are several
    width: int = 0
    # The operations that it waits for, each with the cycles by which that one is ahead.
    waits_for: list[tuple[Operation, int]] = field(default_factory=list)

    @property
    def name(self) -> str:
        """The name of its first transition."""
        return self.branches[0].name

    def probabilities(self) -> list[float]:
        """Return the probability of each branch."""
        if self.choice is None:
            return [1.0]
        weights = [float(constant(t.weight) or 0) for t in self.choice.branches]
        return [weight / sum(weights) for weight in weights]


class PrecedenceGraph:
    """The operations of a net in an order in which they can be computed.

    Attributes
    ----------
    operations : list of Operation
        Each follows those that it waits for within a cycle.
    offsets : ndarray, shape (operations + 1,)
        The replicas of operation v have the numbers from ``offsets[v]`` to ``offsets[v + 1]``.
    indptr, sources, lags : ndarray
        What each operation waits for, in compressed sparse rows.
    arrivals : ndarray, shape (operations,)
        The entry of `sources` with which a job arrives, if no job may arrive before all those of
        the previous cycle have left; else -1.
    rows : ndarray, shape (operations,)
        The number of the shared draw that an operation uses, or -1.

    Raises
    ------
    NoRecursionError
        If the net has a race, or is not live and strongly connected.
    """

    def __init__(self, net: Net) -> None:
        if any(place.capacity is not None for place in net.places):
            raise NoRecursionError("a place has a capacity")
        initial = {place.name: place.initial for place in net.places}
        operations = _merge_branches([_read_transition(t) for t in net.transitions], initial)
        _connect(operations, initial)
        same_cycle = {v: [u for u, lag in v.waits_for if not lag] for v in operations}
        try:
            self.operations = list(TopologicalSorter(same_cycle).static_order())
        except CycleError:
            raise NoRecursionError("some transitions wait for each other") from None

        arrivals = np.array([_limit_concurrency(v) for v in self.operations], dtype=np.int64)
        index = {v: k for k, v in enumerate(self.operations)}
        edges = [(index[u], lag) for v in self.operations for u, lag in v.waits_for]
        self.sources, self.lags = np.array(edges, dtype=np.int64).T.copy()
        self.indptr = np.cumsum([0, *(len(v.waits_for) for v in self.operations)], dtype=np.int64)
        self.offsets = np.cumsum([0, *(v.width for v in self.operations)], dtype=np.int64)
        self.arrivals = np.where(arrivals < 0, -1, self.indptr[:-1] + arrivals)
        self.rows = np.fromiter(_number_shared_draws(self.operations), dtype=np.int64)
        if self.lags.max() * self.offsets[-1] > MAX_STORED_TIMES:
            raise NoRecursionError("the net has too many tokens")


def _read_transition(transition: Transition) -> Operation:
    factors = [transition.weight]
    if isinstance(transition, Timed):
        factors += [transition.speed, transition.scale]
        if transition.transfer:
            raise NoRecursionError(f"{transition.name} uses a link")
    is_constant = all(x is ONE or constant(x) for x in factors)
    if not is_constant or transition.guard is not None or transition.resets:
        raise NoRecursionError(f"{transition.name} depends on the marking, or resets a clock")
    operation = Operation([transition], Counter(), Counter())
    sides = {INPUT: operation.inputs, OUTPUT: operation.outputs}
    for arc in transition.arcs:
        tokens = multiplicity(arc)
        if arc.kind not in sides or not tokens:
            raise NoRecursionError(f"{transition.name} has an arc that is no plain input or output")
        sides[arc.kind][arc.place] += tokens
    if not operation.inputs:
        raise NoRecursionError(f"{transition.name} has no input")
    return operation


def _merge_branches(operations: Sequence[Operation], initial: Mapping[str, int]) -> list[Operation]:
    """Merge the branches of each free choice, if they differ only in their delays and rejoin."""
    consumers = defaultdict(list)
    producers = Counter[str]()
    for operation in operations:
        producers.update(operation.outputs.keys())
        for place in operation.inputs:
            consumers[place].append(operation)

    def follow(tokens: Counter[str]) -> Operation:
        """Return the operation that takes the one token which marks a branch."""
        place = next(iter(tokens), "")
        is_private = producers[place] == 1 and len(consumers.get(place, ())) == 1
        if tokens.total() != 1 or not is_private or initial[place]:
            raise NoRecursionError("the branches of a choice differ in more than their delays")
        return consumers[place][0]

    merged: set[Operation] = set()
    for rivals in consumers.values():
        if len(rivals) < 2 or rivals[1] in merged or not _is_free_choice(rivals):
            continue
        stage = rivals
        while True:
            stage[0].branches = [v.branches[0] for v in stage]
            stage[0].choice = rivals[0]
            merged.update(stage[1:])
            common = stage[0].outputs & stage[1].outputs
            if all(v.outputs == common for v in stage):
                break
            own = [v.outputs - common for v in stage]
            has_common = all(common <= v.outputs for v in stage)
            stage = [follow(tokens) for tokens in own]
            shared = stage[0].inputs - own[0]
            is_alike = all(v.inputs == shared + x for v, x in zip(stage, own, strict=True))
            if not (has_common and is_alike) or stage[0].choice:
                raise NoRecursionError("the branches of a choice differ in more than their delays")
    return [v for v in operations if v not in merged]


def _is_free_choice(rivals: Sequence[Operation]) -> bool:
    first = rivals[0]
    return all(
        isinstance(v.branches[0], Immediate)
        and v.branches[0].priority == first.branches[0].priority
        and v.inputs == first.inputs
        for v in rivals
    )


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


def _limit_concurrency(operation: Operation) -> int:
    """Make a single server wait for itself, and return -1; else return the input to check.

    Tokens have no identity, so the recursion holds only while no job overtakes one of an earlier
    cycle. A single server guarantees that, and the kernel checks it for all other operations.
    """
    servers = [float(t.servers) for t in operation.branches if isinstance(t, Timed)]
    if operation.width == 1 and operation.choice is None and servers in ([], [1]):
        operation.waits_for.append((operation, 1))
        return -1
    if min(servers, default=operation.width) < operation.width:
        raise NoRecursionError(f"jobs queue for the servers of {operation.name}")
    if operation.width > 1:
        own = [edge for edge in operation.waits_for if edge[0].width > 1]
    elif operation.choice:
        own = [edge for edge in operation.waits_for if edge[0].choice is operation.choice]
    else:
        own = []
    if len(own) > 1:
        raise NoRecursionError(f"{operation.name} joins tokens that may belong to different jobs")
    if not (own and operation.choice):
        return len(operation.waits_for) - 1
    # A job that waits in one branch could take the tokens of a job that runs in another.
    operation.waits_for.sort(key=lambda edge: edge not in own)
    return 0


def _number_shared_draws(operations: Sequence[Operation]) -> Iterator[int]:
    """Yield the number of the shared draw of each operation, or -1."""
    numbers: dict[str, int] = {}
    used = set()
    for operation in operations:
        timed = (t for t in operation.branches if isinstance(t, Timed))
        columns = [(c.row, c.column) for t in timed for c in columns_of(t.distribution)]
        if not columns:
            yield -1
            continue
        if operation.width > 1 or operation.choice or columns[0] in used:
            raise NoRecursionError(f"{operation.name} does not use its shared draw once per cycle")
        used.add(columns[0])
        yield numbers.setdefault(columns[0][0], len(numbers))
