"""Conversion of a traced job to the workload parameters of ``models/library/workload.spn``."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import field

import numpy as np

from spn.core.arrays import Flags, Floats, Ints
from spn.core.errors import DataError, make_error
from spn.core.immutable import immutable
from spn.sgd.empirical import CONTENTION, SLOW_LINK
from spn.sgd.job.profile import OperationGraph, Profile, select_training, select_typical
from spn.sgd.job.schedule import Schedule, is_gradient, rebucket
from spn.sgd.job.steps import NS, Step, Transfer
from spn.sgd.job.variation import add_to_operation, expected_wait, sample_steps, separate_workers
from spn.sgd.mechanism import Trait
from spn.traces.records import Collective

MAX_CUTS = 100  # operations of a workload that follows a recorded schedule
MIN_OPERATION = 2e-3  # of a step
OTHER_TRAFFIC = 0.1  # of the gradients' bytes or, without sizes, of the step
SIMILAR_REPLICAS = 0.9  # of the work of the slowest
MIN_LAYER = 0.15  # of the mean time between gradients; closer ones, such as a bias, share a layer
# Columns in base units, or in the model language.
Table = dict[str, Sequence[float] | Sequence[str]]


@immutable(kw_only=True, eq=False)
class Workload:
    """The operations of one pass.

    Attributes
    ----------
    names : list of str
        Labels for the exported table.
    times : ndarray, shape (samples, operations)
        Seconds in equally likely passes.
    reads, writes : ndarray, shape (operations,)
        Relative sizes of the parameters that each operation needs and the gradients it completes.
    updates : ndarray, shape (steps,)
        Seconds in the optimizer.
    slowdown : ndarray, shape (kinds,)
        Lasting differences between the traced workers.
    settings : dict
        Further model parameters that describe the operations.
    collectives : dict
        Table for ``models/sgd/traced.spn``, or empty.
    """

    names: list[str]
    times: Floats
    reads: Floats
    writes: Floats
    updates: Floats
    slowdown: Floats = field(default_factory=lambda: np.ones(1))
    settings: dict[str, float | str] = field(default_factory=dict)
    collectives: Table = field(default_factory=dict)


def build_workload(
    job: Profile,
    max_layers: int,
    bucket: float | None = None,
    *,
    length: float = 1.0,
    has_barrier: bool = True,
    is_reordered: bool = False,
) -> Workload:
    """Describe a job's computation for the mechanisms of the library.

    Parameters
    ----------
    job : Profile
        The traced job.
    max_layers : int
        Neighbouring layers are merged down to this number.
    bucket : float, optional
        Bucket size as a fraction of all gradients. Merging keeps the bucket boundaries if it can.
    length : float, default 1
        Recorded steps that one draw stands for, such as the period of local SGD.
    has_barrier : bool, default True
        Whether the workers wait for each other in every step.
    is_reordered : bool, default False
        Whether parameters are pulled in another order than the recorded one.

    Returns
    -------
    Workload
        Forward operations by layer, then backward operations in reverse.
    """
    if Trait.SERVER in job.traits and job.steps[0].transfers and not job.shows_passes:
        return _build_from_messages(job, max_layers, has_barrier, is_reordered)
    pipeline = Trait.PIPELINE in job.traits
    stages = job.stages if pipeline else [select_training(job.steps)]
    measured = [_measure_layers(steps, job) for steps in stages]
    if pipeline:
        times = _sample_microbatches(stages, [times for times, _ in measured])
        updates = np.array([sum(np.mean([_update_time(s, job) for s in run]) for run in stages)])
        slowdown = np.ones(1)
    else:
        times, updates, slowdown = _sample_passes(job, measured[0][0], length, has_barrier)
    # Each stage has a column for its forward pass and one for the backward pass of each layer. The
    # forward pass is divided among the layers in proportion to their backward times.
    unit = np.eye(times.shape[1])
    mean = times.mean(axis=0)
    # The model divides the layers evenly, so each traced stage must have equally many.
    limit = min(max(1, max_layers // len(stages)), *(len(s) for _, s in measured))
    forward = []
    backward = []
    sizes = np.zeros(0)
    first = 0
    for _, stage_sizes in measured:
        own = slice(first + 1, first + 1 + len(stage_sizes))
        merge = _merge_layers(mean[own], stage_sizes, limit, bucket)
        forward.append(merge @ np.outer(_normalise(mean[own]), unit[first]))
        backward.append(merge @ unit[own])
        sizes = np.append(sizes, merge @ stage_sizes)
        first = own.stop
    weights = np.vstack([*forward, np.vstack(backward)[::-1]])
    layers = range(1, len(sizes) + 1)
    return Workload(
        names=[f"forward {i}" for i in layers] + [f"backward {i}" for i in reversed(layers)],
        times=times @ weights.T,
        reads=np.append(sizes, 0 * sizes),
        writes=np.append(0 * sizes, sizes[::-1]),
        updates=updates,
        slowdown=slowdown,
        settings={"layers": len(layers), **_detect_order(job)},
    )


def _sample_microbatches(stages: Sequence[Sequence[Step]], passes: Sequence[Floats]) -> Floats:
    """Join the recorded passes of all stages, so that each row follows one micro-batch."""
    tables = []
    for steps, times in zip(stages, passes, strict=True):
        replicas = sorted({step.worker for step in steps})
        forward = np.hstack([step.forward_times - step.forward_times.mean() for step in steps])
        by_step = np.split(add_to_operation(times, 0, forward), len(steps))
        keys = [(replicas.index(step.worker), step.number) for step in steps]
        tables.append(dict(zip(keys, by_step, strict=True)))
    runs = defaultdict(list)
    for key in sorted(set(tables[0]).intersection(*tables)):
        runs[key[0]].append(np.hstack([table[key] for table in tables]))
    if not runs:
        message = "the traces of the pipeline's stages have no step in common"
        raise make_error(DataError, "E0840", message, help="profile the same steps on all ranks")
    # Replicas wait for each other, so those that are always faster do not matter.
    least = SIMILAR_REPLICAS * max(np.mean(run) for run in runs.values())
    return sample_steps(
        np.vstack([np.vstack(run) for run in runs.values() if np.mean(run) >= least])
    )


def find_contention(job: Profile) -> float | None:
    """Return the computation lost per second of overlap with a collective, if it was measured."""
    measured = [step.contention for step in job.steps if step.contention is not None]
    return float(np.mean(measured)) if measured else None


def choose_contention(job: Profile) -> float:
    """Return the local time lost per second of overlap. A device that often idles loses less."""
    measured = find_contention(job)
    busy = sum(step.work + step.background for step in job.steps)
    local = sum(step.local - step.loading for step in job.steps)
    if measured is None and sum(step.overlap for step in job.steps) > 0.01 * local:
        return 0.0  # The recorded times contain an unknown loss, and keep it.
    return round((CONTENTION if measured is None else measured) * min(1, busy / max(local, NS)), 3)


def _remove_contention(job: Profile, times: Floats, overlap: Floats, affected: Flags) -> Floats:
    """Shorten the `affected` operations of each step by what the net adds again for `overlap`."""
    shares = overlap / times[:, affected].sum(axis=1).clip(NS)
    return np.asarray(times * (1 - choose_contention(job) * np.outer(shares.clip(0, 1), affected)))


def _sample_passes(
    job: Profile, passes: Floats, length: float, has_barrier: bool
) -> tuple[Floats, Floats, Floats]:
    """Return the `times`, `updates` and `slowdown` of a workload, given its recorded passes."""
    steps = select_training(job.steps)
    count = len(passes) // len(steps)
    updates = np.array([step.update for step in steps])
    times = passes.reshape(len(steps), count, -1).sum(axis=1)
    overlap = np.array([step.overlap for step in steps])
    is_backward = np.arange(times.shape[1]) > 0
    times = np.column_stack([_remove_contention(job, times, overlap, is_backward), updates])
    times, slowdown = separate_workers(job, times, steps, has_barrier=has_barrier)
    # A slow optimizer delays the next forward pass, which takes over its variation.
    update = times[:, -1].mean()
    times = add_to_operation(times[:, :-1], 0, times[:, -1] - update)
    slowdown = 1 + (slowdown - 1) * (1 + update / max(times.sum(axis=1).mean(), NS))
    server_updates = np.array([step.server_update for step in steps])
    return sample_steps(times, length) / count, update + server_updates, slowdown.clip(0.001)


def _detect_order(job: Profile) -> dict[str, str]:
    """Return whether a server's worker overlaps transfers, and in which order it pulls."""
    if Trait.SERVER not in job.traits:
        return {}
    used = [t.finished for t in job.steps[0].receives]
    sent = [t.issued for t in job.steps[0].sends]
    if len(used) < 2 or min(sent, default=0.0) >= job.steps[0].gradient_times.max():
        return {"overlap": "false"}
    ascending = np.mean(np.diff(used) >= 0)
    return {"order": ("reverse", "random", "first_use")[round(2 * ascending)]}


def _normalise(values: Floats) -> Floats:
    return values / values.sum() if values.sum() > 0 else np.full(len(values), 1 / len(values))


def _update_time(step: Step, job: Profile) -> float:
    if Trait.PIPELINE in job.traits:  # all that a stage does once per step
        return float(step.local - step.gradient_times.max(initial=0.0))
    return step.update


def time_other_collectives(step: Step, job: Profile) -> float:
    """Return the seconds blocked by collectives that any mechanism needs, such as all-to-all."""
    return min(sum(t.blocked for t in _other_transfers(step, job)), step.duration - step.local)


def has_other_traffic(job: Profile) -> bool:
    """Return whether those collectives load the network noticeably beside the gradients."""
    sizes = [[t.size for t in _other_transfers(step, job)] for step in job.steps]
    if all(size >= 0 for row in sizes for size in row):
        # Traffic that is small even for a slow link never matters.
        least = max(job.size or 0, job.step_time * SLOW_LINK)
        return bool(np.mean([*map(sum, sizes)]) > OTHER_TRAFFIC * least)
    blocked = np.mean([time_other_collectives(step, job) for step in job.steps])
    return bool(blocked > OTHER_TRAFFIC * job.step_time)


def _other_transfers(step: Step, job: Profile) -> list[Transfer]:
    if job.schedule is None or job.workers == 1:
        return []
    sharded = Trait.SHARDED_OPTIMIZER in job.traits
    replaced = (Collective.ALL_GATHER, Collective.BROADCAST) if sharded else ()
    return [t for t in step.transfers if not is_gradient(t, step) and t.pattern not in replaced]


def _measure_layers(steps: Sequence[Step], job: Profile) -> tuple[Floats, Floats]:
    """Return each pass's forward time and backward time by layer, and the bytes of each layer."""
    gradients = [_find_gradients(step, job) for step in steps]
    candidates = select_typical(steps)
    ((shape, _),) = Counter(_find_gradients(step, job)[0].shape for step in candidates).most_common(
        1
    )
    typical = next(step for step in candidates if _find_gradients(step, job)[0].shape == shape)
    ready, sizes = _find_gradients(typical, job)
    usual = np.column_stack([typical.backward, ready])
    rows = []
    for step, (ready, _) in zip(steps, gradients, strict=True):
        if ready.shape == shape:
            marks = np.column_stack([step.backward, ready])
        else:  # Stretch a typical step, since this one's duration matters at a barrier.
            marks = usual * step.optimizer[0] / max(typical.optimizer[0], NS)
        ordered = np.minimum.accumulate(marks[:, ::-1], axis=1)[:, ::-1]
        backward = np.diff(np.minimum(ordered, step.optimizer[0]))
        in_passes = step.local + time_other_collectives(step, job) - _update_time(step, job)
        rest = in_passes - backward.sum()
        rows.append(np.hstack([np.full((len(marks), 1), max(rest, 0.0) / len(marks)), backward]))
    times = np.vstack(rows)
    gaps = np.median(times[:, 1:], axis=0)
    starts = np.flatnonzero(np.append(True, gaps[1:] > MIN_LAYER * gaps.mean()))
    by_layer = np.add.reduceat(times[:, 1:], starts, axis=1)[:, ::-1]
    return np.hstack([times[:, :1], by_layer]), np.add.reduceat(sizes, starts)[::-1]


def _find_gradients(step: Step, job: Profile) -> tuple[Floats, Floats]:
    """Return completion times of shape (passes, tensors) and relative sizes, as far as recorded."""
    sizes = [t.size for t in step.transfers]
    if job.schedule and job.size is None and len(sizes) == len(job.schedule.payloads):
        sizes = job.schedule.payloads.tolist()  # shares of a given size
    transfers = zip(step.transfers, sizes, strict=True)
    buckets = [(t.issued, size) for t, size in transfers if is_gradient(t, step) and size > 0]
    issued, payloads = np.array(buckets).reshape(-1, 2).T
    if (step.gradient_sizes > 0).any():
        return step.gradient_times, np.maximum(step.gradient_sizes, 0.0)
    if not step.gradient_times.size:
        if buckets:
            return issued[None], payloads
        return np.array([[step.optimizer[0]]]), np.ones(1)
    if not buckets:
        return step.gradient_times, np.ones(len(step.gradient_sizes))
    owner = np.minimum(np.searchsorted(issued, step.gradient_times[-1]), len(buckets) - 1)
    return step.gradient_times, payloads[owner] / np.bincount(owner)[owner]


def _merge_layers(times: Floats, sizes: Floats, limit: int, bucket: float | None) -> Floats:
    """Return a 0/1 matrix that merges neighbours, delaying as few bytes as briefly as possible."""
    closes = np.zeros(len(sizes))
    filled = 0.0
    for layer in reversed(range(len(sizes)) if bucket else ()):
        filled += sizes[layer] / sizes.sum()
        if bucket and filled >= bucket:
            closes[layer] = 1.0
            filled = 0.0
    starts = np.arange(len(sizes))
    while len(starts) > limit:
        time, size = (np.add.reduceat(_normalise(x), starts) for x in (times, sizes))
        loss = (time[:-1] + time[1:]) * (size[:-1] + size[1:]) + closes[starts[1:]]
        starts = np.delete(starts, loss.argmin() + 1)
    owner = np.searchsorted(starts, np.arange(len(sizes)), side="right") - 1
    return np.eye(len(starts))[:, owner]


def _cut_at_events(events: Floats, lengths: Floats, limit: int) -> tuple[Floats, Ints]:
    """Cut steps into operations at events, given as local times of shape (steps, events).

    Returns the durations, and for each event the number of operations before it. Events that are
    close together share a cut.
    """
    marks = np.column_stack([0 * lengths, events, lengths])
    position = marks.mean(axis=0)
    cuts = np.argsort(position, kind="stable")
    while len(cuts) > 2:
        gaps = np.diff(position[cuts])
        if len(gaps) <= limit and gaps.min() >= MIN_OPERATION * lengths.mean():
            break
        cuts = np.delete(cuts, min(int(gaps.argmin()) + 1, len(cuts) - 2))
    nearest = np.abs(position[1:-1, None] - position[cuts]).argmin(axis=1)
    return np.diff(np.sort(marks[:, cuts], axis=1)), nearest


def _build_from_messages(
    job: Profile, max_layers: int, has_barrier: bool, is_reordered: bool
) -> Workload:
    """Cut the steps of a server's worker where it uses a received tensor or sends one."""
    messages = [sorted(step.transfers, key=lambda t: (t.pattern, t.name)) for step in job.steps]
    ((names, _),) = Counter(tuple(t.name for t in row) for row in messages).most_common(1)
    chosen = [i for i, row in enumerate(messages) if tuple(t.name for t in row) == names]
    steps = [job.steps[i] for i in chosen]
    messages = [messages[i] for i in chosen]
    pulled = np.array([t.pattern is Collective.RECV for t in messages[0]])
    sizes = np.array([abs(t.size) for t in messages[0]], dtype=float)
    events = np.array(
        [
            [t.finished if t.pattern is Collective.RECV else t.issued for t in row]
            for row in messages
        ]
    )
    arrivals = np.array([[t.end for t in row] for row in messages])[:, pulled]
    settings: dict[str, float | str] = {}
    if job.graph and job.graph.position is not None and not is_reordered:
        # A tensor is needed as soon as any that arrives after it is.
        last_first = np.flatnonzero(pulled)[np.argsort(-arrivals.mean(axis=0))]
        events[:, last_first] = np.minimum.accumulate(events[:, last_first], axis=1)
        settings["order"] = "listed"
    elif len(np.unique(np.argsort(arrivals), axis=0)) > 2:
        settings["order"] = "random"
    # Time before the first request and after the last reply overlaps nothing. It is moved to where
    # no transfer is in flight either, after the last parameter has arrived.
    lengths = np.array([step.local for step in steps])
    events[:, pulled] -= events[:, pulled].min(axis=1, keepdims=True)
    events[:, ~pulled] += (lengths - events[:, ~pulled].max(axis=1, initial=0.0))[:, None]
    times, cuts = _cut_at_events(events, lengths, 2 * max_layers)
    times, slowdown = separate_workers(job, times, steps, has_barrier=has_barrier)
    count = times.shape[1]
    reads = np.bincount(np.minimum(cuts, count - 1), sizes * pulled, count)
    writes = np.bincount(np.maximum(cuts - 1, 0), sizes * ~pulled, count)
    # The forward pass ends with the last use of parameters. Empty operations fill the shorter pass.
    forward = int(np.flatnonzero(reads).max(initial=0)) + 1
    layers = max(forward, count - forward)
    gap = [forward] * (2 * layers - count)
    reads = np.insert(reads, gap, 0)
    writes = np.insert(writes, gap, 0)
    writes[layers] += writes[:layers].sum()
    return Workload(
        names=[f"operation {k + 1}" for k in range(2 * layers)],
        times=np.insert(sample_steps(times), gap, 0, axis=1),
        reads=reads.astype(float) if reads.any() else np.eye(2 * layers)[0],
        writes=writes.astype(float) if writes.any() else np.eye(2 * layers)[-1],
        updates=np.array([step.server_update for step in steps]),
        slowdown=slowdown,
        settings=settings,
    )


def _rescale_updates(times: Floats, cycles: Sequence[Sequence[Step]], factor: float) -> Floats:
    """Return local times, shape (cycles, events), as if the optimizer took `factor` times as long."""
    rescaled = times.copy()
    for row, cycle in enumerate(cycles):
        start = 0.0
        for step in cycle:
            updating = np.clip(times[row] - start - step.optimizer[0], 0.0, step.update)
            rescaled[row] += (factor - 1) * updating
            start += step.local
    return rescaled


def follow_schedule(
    job: Profile, size: float, bucket: float | None = None, update_share: float = 1.0
) -> Workload:
    """Describe a job as it ran, in cycles of steps cut where collectives start or are awaited.

    `size` is the traced bytes of all gradients, and `bucket` a new bucket size relative to it.
    `update_share` is the size of a worker's shard of the optimizer, relative to the traced one.
    """
    schedule = job.schedule
    overheads = job.overheads
    assert schedule is not None
    if bucket is not None:
        schedule, overheads = rebucket(schedule, overheads, bucket)
    lengths = [sum(step.local for step in cycle) for cycle in schedule.cycles]
    marks = np.column_stack([schedule.issued, schedule.awaited, lengths])
    marks = _rescale_updates(marks, schedule.cycles, update_share)
    times, cuts = _cut_at_events(marks[:, :-1], marks[:, -1], MAX_CUTS)
    after, awaited = cuts.reshape(2, -1)
    after = np.maximum.accumulate(after)
    operations = np.arange(times.shape[1])[:, None]
    overlapped = ((after <= operations) & (operations < awaited)).sum(axis=1) > 0
    overlap = np.array([sum(step.overlap for step in cycle) for cycle in schedule.cycles])
    times = _remove_contention(job, times, overlap, overlapped)
    times, slowdown = separate_workers(job, times, [cycle[0] for cycle in schedule.cycles])
    if len(job.runs) < job.workers and overheads.any():
        # The overheads include the wait for untraced ranks, which the net generates itself.
        wait = expected_wait(times.sum(axis=1), job.workers / len(job.runs))
        overheads = overheads * max(0.0, 1 - wait / overheads.sum())
    table = _tabulate_collectives(job, schedule, size, overheads, after, awaited)
    count = times.shape[1]
    return Workload(
        names=[f"operation {k + 1}" for k in range(count)],
        times=sample_steps(times),
        reads=np.zeros(count),
        writes=np.zeros(count),
        updates=np.zeros(1),
        slowdown=slowdown,
        settings={
            "collectives": len(table["after"]),
            "accumulation": 1,
            "steps_per_cycle": schedule.period,
        },
        collectives=table,
    )


def _tabulate_collectives(
    job: Profile, schedule: Schedule, size: float, overheads: Floats, after: Ints, awaited: Ints
) -> Table:
    """Return the table of traced.spn. Collectives between the same operations share a row."""
    reduced = schedule.payloads * schedule.is_gradient
    weights = np.zeros_like(reduced)
    if Trait.SHARDED_OPTIMIZER in job.traits:
        # A reduction to one rank has the pattern of a broadcast, but carries gradients.
        weights = np.where(schedule.spreads & ~schedule.is_gradient, schedule.payloads, 0.0)
    columns = np.column_stack(
        [
            reduced / size / job.settings.get("compression", 1),
            weights / size,
            schedule.payloads - reduced - weights,
            overheads,
            np.ones(len(after)),
        ]
    )
    merged: dict[tuple[str, int, int], Floats] = defaultdict(lambda: np.zeros(5))
    for j, pattern in enumerate(schedule.patterns):
        merged[pattern, after[j], max(after[j], awaited[j]) + 1] += columns[j]
    rows = [
        (
            *map(str, key),
            *(f"{share:.6g}" for share in shares),
            f"{other:.0f} B",
            f"{overhead * 1e3:.4f} ms",
            f"{calls:.0f}",
        )
        for key, (*shares, other, overhead, calls) in merged.items()
    ]
    titles = (
        "pattern",
        "after",
        "before",
        "gradient_share",
        "weight_share",
        "other_bytes",
        "overhead",
        "calls",
    )
    return dict(zip(titles, map(list, zip(*rows, strict=True)), strict=True))


def follow_graph(job: Profile, graph: OperationGraph) -> Workload:
    """Describe the operations of a server's worker, for ``models/library/graph.spn``."""
    count = graph.times.shape[1]
    return Workload(
        names=[f"operation {k + 1}" for k in range(count)],
        times=graph.times / graph.parallelism,
        reads=np.bincount(graph.reader, graph.reads, count).astype(float),
        writes=np.bincount(graph.writer, graph.writes, count).astype(float),
        updates=np.array([step.server_update for step in job.steps]),
        settings={
            "layers": len(graph.tensors),
            "operations": count,
            "edges": len(graph.edges),
            "threads": graph.threads,
            "parallelism": max(1.0, round(graph.parallelism, 5)),
            "order": "random" if graph.position is None else "listed",
        },
    )
