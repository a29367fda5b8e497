"""The operation graph of a parameter server's worker, from the dependencies in TensorFlow traces.

A step has thousands of operations. Those that depend on the same parameters, and on which the same
gradients depend, wait for the same transfers and delay the same transfers. They are merged.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import reduce
from graphlib import CycleError, TopologicalSorter
from operator import and_, or_

import numpy as np

from spn.core.distributions.base import Floats
from spn.sgd.job.profile import OperationGraph
from spn.sgd.job.schedule import MAX_SCALAR_BYTES
from spn.sgd.job.steps import NS, Step
from spn.traces.intervals import union
from spn.traces.records import Collective, Flags, Ints, Kind, Trace

MAX_TENSORS = 16  # in each direction; neighbours are merged beyond this number
MIN_SHARE = 0.05  # of the computation, for a branch or a thread to count
Signature = tuple[int, int]  # bit sets of the pulls before an operation and the pushes after it


@dataclass(frozen=True, slots=True)
class _Dependencies:
    """The operations of one step by name, in topological order, and the bytes of its transfers."""

    inputs: dict[str, list[str]]
    pulls: dict[str, int]
    pushes: dict[str, int]

    def sign(self, pulls: Sequence[list[str]], pushes: Sequence[list[str]]) -> dict[str, Signature]:
        """Return the signature of each operation, given the groups of transfers that are merged."""
        before = defaultdict(int, {name: 1 << k for k, own in enumerate(pulls) for name in own})
        after = defaultdict(int, {name: 1 << k for k, own in enumerate(pushes) for name in own})
        for name, inputs in self.inputs.items():
            for earlier in inputs:
                before[name] |= before[earlier]
        for name, inputs in reversed(self.inputs.items()):
            for earlier in inputs:
                after[earlier] |= after[name]
        return {name: (before[name], after[name]) for name in self.inputs}


def read_operation_graph(trace: Trace, steps: Sequence[Step]) -> OperationGraph | None:
    """Return the graph of one worker's steps, or None if no branches are recorded."""
    if trace.origin.format != "TensorFlow RunMetadata":
        return None
    computes = (trace.kind == Kind.COMPUTE) & (trace.rank == steps[0].rank)
    node = np.bincount(trace.node()[computes], trace.duration_ns[computes], 1).argmax()
    own = trace.node() == node
    marks = np.flatnonzero(np.isin(trace.mark_number, [step.number for step in steps]))
    parts = np.intersect1d(trace.mark_part[marks], trace.part[own])
    graph = _read_dependencies(trace, trace.part == parts[-1], own, steps[-1])
    works = own & (trace.kind == Kind.COMPUTE) & trace.timed()
    if graph is None:
        return None
    return _merge_operations(trace, graph, works & np.isin(trace.part, parts), steps)


def _merge_operations(
    trace: Trace, graph: _Dependencies, works: Flags, steps: Sequence[Step]
) -> OperationGraph | None:
    pulls, pushes = _merge_transfers(graph)
    signatures = graph.sign(pulls, pushes)
    # A GPU's kernels are named NAME:TYPE after their operation.
    of_name = [signatures.get(name.partition(":")[0], (0, 0)) for name in trace.operations]
    parts = np.unique(trace.part[works])
    blocks = {of_name[k] for k in np.unique(trace.operation[works])}
    readers = [_find_first(blocks, 0, k) for k in range(len(pulls))]
    writers = [_find_first(blocks, 1, k) for k in range(len(pushes))]
    order = sorted(
        {*blocks, *readers, *writers}, key=lambda s: (s[0].bit_count() - s[1].bit_count(), s)
    )
    block = np.array([order.index(s) if s in blocks else -1 for s in of_name])[trace.operation]
    measured = [_time_blocks(trace, works & (trace.part == p), block, len(order)) for p in parts]
    times = np.array([seconds for seconds, _ in measured])
    precedes = np.array([[_precedes(a, b) for b in order] for a in order])
    mean = times.mean(axis=0)
    # Two operations are in different branches if each needs parameters that the other does not.
    apart = np.array([[bool(a[0] & ~b[0] and b[0] & ~a[0]) for b in order] for a in order])
    if mean @ apart @ mean < (MIN_SHARE * mean.sum()) ** 2:
        return None
    # The time outside all operations overlaps no transfer, like that between the two passes.
    busy = union(trace.start_ns[works], (trace.start_ns + trace.duration_ns)[works]).length()
    rest = np.mean([step.local for step in steps]) - busy * NS / len(parts)
    times[:, np.argmax([s[0].bit_count() + s[1].bit_count() for s in order])] += max(0.0, rest)
    mean = times.mean(axis=0)
    end = _add_longest_paths(mean, precedes)
    remaining = _add_longest_paths(mean[::-1], precedes.T[::-1, ::-1])[::-1]
    threads = round(float(np.median([count for _, count in measured])))
    reader = np.array([order.index(s) for s in readers])
    writer = np.array([order.index(s) for s in writers])
    by_use = np.argsort(-remaining[reader], kind="stable")
    by_completion = np.argsort(-end[writer], kind="stable")
    pulls = [pulls[k] for k in by_use]
    return OperationGraph(
        times=times,
        edges=np.argwhere(precedes & ~(precedes @ precedes)),
        threads=threads,
        parallelism=min(threads, float(mean.sum() / end.max())),
        tensors=[group[0].removeprefix("RecvTensor ") for group in pulls],
        reader=reader[by_use],
        writer=writer[by_completion],
        reads=_add_sizes(pulls, graph.pulls),
        writes=_add_sizes(pushes, graph.pushes)[by_completion],
        position=_find_positions(pulls, steps),
    )


def _read_dependencies(
    trace: Trace, in_step: Flags, own: Flags, step: Step
) -> _Dependencies | None:
    """Return None if the step lacks pulls or pushes, or has a loop."""
    tensors = [t for t in step.transfers if t.size > MAX_SCALAR_BYTES]
    pulls = {t.name: t.size for t in tensors if t.pattern is Collective.RECV}
    pushes = {t.name: t.size for t in tensors if t.pattern is Collective.SEND}
    inputs: dict[str, list[str]] = defaultdict(list, {name: [] for name in pulls | pushes})
    later, earlier = trace.dependencies.T
    for a, b in trace.operation[trace.dependencies[in_step[later] & own[earlier]]].tolist():
        inputs[trace.operations[a]].append(trace.operations[b])
    try:
        ordered = {name: inputs[name] for name in TopologicalSorter(inputs).static_order()}
    except CycleError:
        return None
    return _Dependencies(ordered, pulls, pushes) if pulls and pushes else None


def _merge_transfers(graph: _Dependencies) -> tuple[list[list[str]], list[list[str]]]:
    """Group the pulls, and the pushes, that share most of the operations after or before them."""
    count = min(MAX_TENSORS, len(graph.pulls), len(graph.pushes))
    groups = [[name] for name in sorted(graph.pulls)], [[name] for name in sorted(graph.pushes)]
    signatures = set(graph.sign(*groups).values())
    merged: list[list[list[str]]] = []
    for side, own in enumerate(groups):
        if len(own) > count:
            from scipy.cluster.hierarchy import cut_tree, ward

            related = [[s[side] >> k & 1 for s in signatures] for k in range(len(own))]
            labels = cut_tree(ward(np.array(related, dtype=float)), [count]).ravel()
            merged.append([[own[k][0] for k in np.flatnonzero(labels == c)] for c in range(count)])
        else:
            merged.append(own)
    return merged[0], merged[1]


def _find_first(blocks: set[Signature], side: int, k: int) -> Signature:
    """Return the signature next to pull k (side 0) or push k (side 1), which may be a new one."""
    related = [s for s in blocks if s[side] >> k & 1]
    common = reduce(and_, (s[side] for s in related)) if related else 1 << k
    opposite = reduce(or_, (s[1 - side] for s in related), 0)
    return (opposite, common) if side else (common, opposite)


def _add_longest_paths(times: Floats, precedes: Flags) -> Floats:
    """Return the earliest end of each operation, given them in topological order."""
    end = times.copy()
    for n in range(len(end)):
        end[n] += end[precedes[:, n]].max(initial=0.0)
    return end


def _precedes(a: Signature, b: Signature) -> bool:
    return a != b and not a[0] & ~b[0] and not b[1] & ~a[1]


def _time_blocks(trace: Trace, records: Flags, block: Ints, count: int) -> tuple[Floats, int]:
    """Return the seconds of each merged operation in a step, and how many ran at the same time."""
    kernels = records & trace.matching(":")
    chosen = np.flatnonzero(kernels if kernels.any() else records)
    start = trace.start_ns[chosen]
    end = start + trace.duration_ns[chosen]
    busy = [union(start[block[chosen] == n], end[block[chosen] == n]) for n in range(count)]
    starts, ends = np.sort(np.hstack(busy), axis=1)
    times = np.union1d(starts, ends)
    running = starts.searchsorted(times, "right") - ends.searchsorted(times, "right")
    spent = np.cumsum(np.bincount(running[:-1], np.diff(times))[1:])
    threads = 1 + int(np.searchsorted(spent, (1 - MIN_SHARE) * spent[-1]))
    return np.array([own.length() * NS for own in busy]), threads


def _add_sizes(groups: Sequence[list[str]], sizes: Mapping[str, int]) -> Floats:
    return np.array([sum(sizes[name] for name in group) for group in groups], dtype=float)


def _find_positions(pulls: Sequence[list[str]], steps: Sequence[Step]) -> Ints | None:
    """Return the position of each pull in the order of arrival, unless most steps differ in it."""
    orders = Counter[tuple[int, ...]]()
    for step in steps:
        arrivals = {t.name: t.end for t in step.receives}
        orders[tuple(np.argsort([arrivals.get(group[0], 0.0) for group in pulls]))] += 1
    ((order, count),) = orders.most_common(1)
    return np.argsort(order) if 2 * count > len(steps) else None
