"""The operation graph of a parameter server's worker, from the dependencies in TensorFlow traces.

In a model with parallel branches, one branch can compute while another waits for its parameters. A
chain of layers cannot express that, but the recorded graph, with hundreds of tensors and thousands
of operations, is too large for a net. It is coarsened in two stages:

1. Tensors that are sent one after another are merged into a few groups of similar size, separately
   for *pulls* of parameters and *pushes* of gradients.
2. The *signature* of an operation is the set of pulls on which it depends, and the set of pushes
   that depend on it. Operations with one signature wait for the same transfers and delay the same
   transfers, so they are merged into one *block*.

Along a dependency, the set of pulls can only grow and the set of pushes only shrink. This partial
order gives the edges between blocks. For example, two branches that need the pulls {0} and {1} run
in parallel, and both precede the block that joins them, which needs {0, 1}.

See "Parallel branches" in docs/theory/prediction.md, and tests/data/traces/tf1_branches.
"""

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial, reduce
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise
from operator import and_, or_

import numpy as np

from spn.core.arrays import Flags, Floats, Ints
from spn.core.immutable import immutable
from spn.sgd.job.profile import OperationGraph
from spn.sgd.job.schedule import MAX_SCALAR_BYTES
from spn.sgd.job.steps import NS, MeasuredStep
from spn.traces.intervals import union
from spn.traces.records import Collective, Kind, Trace

# Both values are judgements.
MAX_TENSORS = 8  # groups in each direction; more are more accurate, but enlarge the net
# A level of concurrency counts if it is reached for this share of the busy time. Brief overlaps
# would give tf1_branches three threads instead of two.
MIN_SHARE = 0.05
Signature = tuple[int, int]  # bit sets of the pulls before an operation and the pushes after it


@immutable()
class _Dependencies:
    """The operations of one step by name, in topological order, and the bytes of its transfers."""

    inputs: dict[str, list[str]]
    pulls: dict[str, int]
    pushes: dict[str, int]

    def find_signatures(
        self, pulls: Sequence[list[str]], pushes: Sequence[list[str]]
    ) -> dict[str, Signature]:
        """Return the signature of each operation, given the groups of transfers that are merged."""
        before = defaultdict(int, {name: 1 << k for k, group in enumerate(pulls) for name in group})
        after = defaultdict(int, {name: 1 << k for k, group in enumerate(pushes) for name in group})
        for name, inputs in self.inputs.items():
            for earlier in inputs:
                before[name] |= before[earlier]
        for name, inputs in reversed(self.inputs.items()):
            for earlier in inputs:
                after[earlier] |= after[name]
        return {name: (before[name], after[name]) for name in self.inputs}


def read_operation_graph(trace: Trace, steps: Sequence[MeasuredStep]) -> OperationGraph | None:
    """Return the graph of one worker's steps, or None if no dependencies are recorded."""
    if trace.origin.format != "TensorFlow RunMetadata":
        return None
    computes = (trace.kind == Kind.COMPUTE) & (trace.rank == steps[0].rank)
    servers = [trace.nodes.index(t.server) for t in steps[0].transfers if t.server]
    computes &= ~np.isin(trace.node(), servers)
    # The worker is the busiest node that is not a server.
    node = np.bincount(trace.node()[computes], trace.duration_ns[computes], 1).argmax()
    on_worker = trace.node() == node
    marks = np.flatnonzero(np.isin(trace.mark_number, [step.number for step in steps]))
    parts = np.intersect1d(trace.mark_part[marks], trace.part[on_worker])
    graph = _read_dependencies(trace, trace.part == parts[-1], on_worker, steps[-1])
    if graph is None:
        return None
    is_work = on_worker & (trace.kind == Kind.COMPUTE) & trace.timed() & np.isin(trace.part, parts)
    # Sums over the steps order the tensors as their mean times do.
    arrival = defaultdict[str, float](float)
    issue = defaultdict[str, float](float)
    for step in steps:
        for transfer in step.transfers:
            arrival[transfer.name] += transfer.end
            issue[transfer.name] += transfer.issued
    remaining = _time_remaining_work(trace, graph, is_work)
    count = min(MAX_TENSORS, len(graph.pulls), len(graph.pushes))
    # The last pull and the first push delay a step most, so they come first and get small groups.
    pushes = _group_tensors(sorted(graph.pushes, key=issue.__getitem__), graph.pushes, count)
    needed = _group_tensors(sorted(graph.pulls, key=remaining.__getitem__), graph.pulls, count)
    by_use = _merge_operations(trace, graph, is_work, steps, needed[::-1], pushes)
    if len(graph.pulls) == count:
        return replace(by_use, position=_find_positions(needed[::-1], steps))
    # Tensors that are needed together need not arrive together, so the recorded order of arrival
    # requires its own grouping.
    arrived = _group_tensors(
        sorted(graph.pulls, key=lambda name: -arrival[name]), graph.pulls, count
    )
    by_arrival = _merge_operations(trace, graph, is_work, steps, arrived[::-1], pushes)
    return replace(by_arrival, position=np.arange(count), by_use=by_use)


def _time_remaining_work(trace: Trace, graph: _Dependencies, is_work: Flags) -> dict[str, float]:
    """Return the length of the longest chain of operations that waits for each one."""
    durations = defaultdict[str, float](float)
    totals = np.bincount(
        trace.operation[is_work], trace.duration_ns[is_work], len(trace.operations)
    )
    for name, total in zip(trace.operations, totals.tolist(), strict=True):
        durations[name.partition(":")[0]] += total
    remaining = defaultdict[str, float](float)
    for name, inputs in reversed(graph.inputs.items()):
        for earlier in inputs:
            remaining[earlier] = max(remaining[earlier], remaining[name] + durations[name])
    return remaining


def _group_tensors(names: list[str], sizes: Mapping[str, int], count: int) -> list[list[str]]:
    """Merge neighbours into `count` groups of similar size, except for a smaller first one.

    Nothing overlaps the computation of the first group, so merging there costs the most accuracy.
    """
    starts = np.arange(len(names))
    tensors = np.array([sizes[name] for name in names], dtype=float)
    while len(starts) > count:
        groups = np.add.reduceat(tensors, starts)
        merged = groups[:-1] + groups[1:]
        merged[0] *= 2
        starts = np.delete(starts, merged.argmin() + 1)
    return [names[start:end] for start, end in pairwise([*starts, len(names)])]


def _merge_operations(
    trace: Trace,
    graph: _Dependencies,
    is_work: Flags,
    steps: Sequence[MeasuredStep],
    pulls: list[list[str]],
    pushes: list[list[str]],
) -> OperationGraph:
    """Return the graph for groups of pulls and pushes, which are in their order of sending."""
    signatures = graph.find_signatures(pulls, pushes)
    # A GPU's kernels are named NAME:TYPE after their operation.
    signature_of = [signatures.get(name.partition(":")[0], (0, 0)) for name in trace.operations]
    parts = np.unique(trace.part[is_work])
    blocks = {signature_of[k] for k in np.unique(trace.operation[is_work])}
    readers = [_find_adjacent_block(blocks, 0, k) for k in range(len(pulls))]
    writers = [_find_adjacent_block(blocks, 1, k) for k in range(len(pushes))]
    order = sorted({*blocks, *readers, *writers}, key=partial(_rank_operation, len(pushes)))
    block = np.array([order.index(s) if s in blocks else -1 for s in signature_of])[trace.operation]
    measured = [_time_blocks(trace, is_work & (trace.part == p), block, len(order)) for p in parts]
    times = np.array([seconds for seconds, _ in measured])
    precedes = np.array([[_precedes(a, b) for b in order] for a in order])
    busy = union(trace.start_ns[is_work], trace.end_ns[is_work]).length()
    outside_operations = max(
        0.0, float(np.mean([step.local for step in steps])) - busy * NS / len(parts)
    )
    # The time before the first pull overlaps no transfer. Neither does the block between the two
    # passes, which follows the most pulls and precedes the most pushes, so it gets that time.
    first_pull = float(np.mean([min(t.issued for t in step.receives) for step in steps]))
    launch = min(outside_operations, first_pull)
    middle = np.argmax([before.bit_count() + after.bit_count() for before, after in order])
    times[:, middle] += launch
    # The other time outside all operations is spent in dispatching each of them.
    times += (
        (outside_operations - launch)
        * np.bincount(block[is_work], minlength=len(order))
        / is_work.sum()
    )
    mean = times.mean(axis=0)
    end = _find_earliest_ends(mean, precedes)
    threads = round(float(np.median([count for _, count in measured])))
    return OperationGraph(
        times=times,
        edges=np.argwhere(precedes & ~(precedes @ precedes)),  # the transitive reduction
        threads=threads,
        parallelism=min(threads, float(mean.sum() / end.max())),  # work over critical path
        tensors=[group[-1].removeprefix("RecvTensor ") for group in pulls],
        reader=np.array([order.index(s) for s in readers]),
        writer=np.array([order.index(s) for s in reversed(writers)]),
        reads=_add_sizes(pulls, graph.pulls),
        writes=_add_sizes(pushes[::-1], graph.pushes),
        position=None,
    )


def _read_dependencies(
    trace: Trace, in_step: Flags, on_worker: Flags, step: MeasuredStep
) -> _Dependencies | None:
    """Return None if the step lacks pulls or pushes, or has a loop."""
    tensors = [t for t in step.transfers if t.size > MAX_SCALAR_BYTES]
    pulls = {t.name: t.size for t in tensors if t.pattern is Collective.RECV}
    pushes = {t.name: t.size for t in tensors if t.pattern is Collective.SEND}
    inputs: dict[str, list[str]] = defaultdict(list, {name: [] for name in pulls | pushes})
    later, earlier = trace.dependencies.T
    for operation, predecessor in trace.operation[
        trace.dependencies[in_step[later] & on_worker[earlier]]
    ].tolist():
        inputs[trace.operations[operation]].append(trace.operations[predecessor])
    try:
        ordered = {name: inputs[name] for name in TopologicalSorter(inputs).static_order()}
    except CycleError:
        return None
    return _Dependencies(ordered, pulls, pushes) if pulls and pushes else None


def _rank_operation(pushes: int, signature: Signature) -> tuple[list[bool], int]:
    """Return a key for a topological order that completes the gradients in their recorded order."""
    before, after = signature
    return [not after >> k & 1 for k in range(pushes)], before


def _find_adjacent_block(blocks: set[Signature], side: int, k: int) -> Signature:
    """Return the block that waits for pull k (side 0), or for which push k waits (side 1).

    For a pull, this is the greatest lower bound of all blocks that depend on it. For a push, it is
    the least upper bound of those on which it depends. If no operation has that signature, the
    block is a new one without work.
    """
    related = [s for s in blocks if s[side] >> k & 1]
    common = reduce(and_, (s[side] for s in related)) if related else 1 << k
    opposite = reduce(or_, (s[1 - side] for s in related), 0)
    return (opposite, common) if side else (common, opposite)


def _find_earliest_ends(times: Floats, precedes: Flags) -> Floats:
    """Return the earliest end of each operation, given them in topological order."""
    end = times.copy()
    for n in range(len(end)):
        end[n] += end[precedes[:, n]].max(initial=0.0)
    return end


def _precedes(a: Signature, b: Signature) -> bool:
    """Return whether block b needs all pulls of block a, and a leads to all pushes of b."""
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
    time_by_concurrency = np.cumsum(np.bincount(running[:-1], np.diff(times))[1:])
    threads = 1 + int(
        np.searchsorted(time_by_concurrency, (1 - MIN_SHARE) * time_by_concurrency[-1])
    )
    return np.array([intervals.length() * NS for intervals in busy]), threads


def _add_sizes(groups: Sequence[list[str]], sizes: Mapping[str, int]) -> Floats:
    return np.array([sum(sizes[name] for name in group) for group in groups], dtype=float)


def _find_positions(pulls: Sequence[list[str]], steps: Sequence[MeasuredStep]) -> Ints | None:
    """Return the position of each pull in the order of arrival, unless most steps differ in it."""
    orders = Counter[tuple[int, ...]]()
    for step in steps:
        arrivals = {t.name: t.end for t in step.receives}
        orders[tuple(np.argsort([arrivals.get(group[0], 0.0) for group in pulls]))] += 1
    ((order, count),) = orders.most_common(1)
    return np.argsort(order) if 2 * count > len(steps) else None
