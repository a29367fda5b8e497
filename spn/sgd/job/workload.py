"""Conversion of a traced job to the workload parameters of ``models/library/workload.spn``.

A trace has thousands of operators in a step, but a net can afford only tens of transitions for each
worker. What matters for communication is when a worker needs parameters and when it has gradients
to send. A *workload* therefore divides the local time into a few *operations* between such events.
A *pass* is the forward and backward computation of one micro-batch.

There are three descriptions:

- `build_workload` gives a chain of layers, which any mechanism of the library can run. The layers
  come from the times of the gradients or, for a server's worker without those, from its messages.
- `follow_schedule` keeps the recorded collectives in their order, for ``models/sgd/traced.spn``.
- `follow_graph` keeps the parallel branches of a TensorFlow graph.

For example, a pass computes forwards for 30 ms, and completes gradients 40 ms and 60 ms later. The
backward pass visits the layers in reverse, so layer 2 takes 40 ms and layer 1 takes 20 ms. The
forward time is divided in the same proportion. The four operations take 10, 20, 40 and 20 ms.

All times are seconds on the local clock of :mod:`spn.sgd.job.steps`.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import field
from typing import NamedTuple

import numpy as np

from spn.core.arrays import Flags, Floats, Ints
from spn.core.grouping import sum_pairs
from spn.core.immutable import immutable
from spn.sgd.empirical import CONTENTION, SLOW_LINK
from spn.sgd.errors import make_job_error
from spn.sgd.job.buckets import BucketLimits
from spn.sgd.job.profile import OperationGraph, Profile, select_training, select_typical
from spn.sgd.job.schedule import Schedule, is_gradient, rebucket
from spn.sgd.job.steps import NS, MeasuredStep, Transfer
from spn.sgd.job.units import find_units
from spn.sgd.job.variation import add_to_operation, expected_wait, sample_steps, separate_workers
from spn.sgd.mechanism import Trait
from spn.traces.records import Collective

# These thresholds are judgements. The first three trade the size of the net against the accuracy
# with which transfers are placed within a step.
MAX_CUTS = 100  # operations of a workload that follows a recorded schedule
MIN_OPERATION = 2e-3  # share of a step
# Gradients belong to one layer, as a weight and its bias do, if the time between them is below this
# share of the mean time between gradients.
MIN_LAYER = 0.15
# Other collectives matter beyond this share of the gradients' bytes or, without sizes, of the step.
OTHER_TRAFFIC = 0.1
# A pipeline's replica with less than this share of the slowest one's work seldom delays a step.
SIMILAR_REPLICAS = 0.9
NEGLIGIBLE_OVERLAP = 0.01  # share of the local time in which kernels ran beside a collective
MIN_SLOWDOWN = 0.001  # the lower limit of `slowdown` in models/library/workload.spn

# The columns of a model's table, as numbers in base units or as text in the model language.
Table = dict[str, Sequence[float] | Sequence[str]]


class CollectiveRow(NamedTuple):
    """One row of the table in ``models/sgd/traced.spn``, where operations count from 1."""

    pattern: str
    after: int  # the operation after which the collective is issued
    before: int  # the operation that waits for it
    gradient_share: float  # fraction of all gradients that it carries
    weight_share: float  # parameters that it carries, relative to the bytes of all gradients
    other_bytes: float
    overhead: float  # seconds beyond the transfer time
    calls: float  # recorded collectives that the row stands for


@immutable(kw_only=True, eq=False)
class Workload:
    """The operations of one pass or, for a recorded schedule, of one cycle of steps.

    Attributes
    ----------
    times : ndarray, shape (samples, operations)
        Seconds in equally likely passes.
    reads, writes : ndarray, shape (operations,)
        Relative sizes of the parameters that each operation needs and the gradients it completes.
        Empty for a recorded schedule or graph, whose tables state the sizes.
    updates : ndarray, shape (steps,)
        Seconds in the optimizer.
    slowdown : ndarray, shape (kinds,)
        Lasting differences between the traced workers.
    settings : dict
        Further model parameters that describe the operations.
    collectives : list of CollectiveRow
        The recorded collectives, if the workload follows them.
    """

    times: Floats
    reads: Floats = field(default_factory=lambda: np.zeros(0))
    writes: Floats = field(default_factory=lambda: np.zeros(0))
    updates: Floats
    slowdown: Floats = field(default_factory=lambda: np.ones(1))
    settings: dict[str, float | str] = field(default_factory=dict)
    collectives: list[CollectiveRow] = field(default_factory=list)


def build_workload(
    job: Profile,
    max_layers: int,
    limits: BucketLimits | None = None,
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
    limits : BucketLimits, optional
        The sizes of the buckets. Merging keeps their boundaries if it can.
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
    if Trait.PIPELINE in job.traits:
        stages = job.stages
        stage_passes, stage_sizes = zip(*(_measure_layers(run, job) for run in stages), strict=True)
        times = _sample_microbatches(stages, stage_passes)
        stage_updates = [np.mean([_update_time(step, job) for step in run]) for run in stages]
        updates = np.array([sum(stage_updates)])
        slowdown = np.ones(1)
    else:
        passes, layer_sizes = _measure_layers(select_training(job.steps), job, limits)
        stage_sizes = (layer_sizes,)
        times, updates, slowdown = _sample_passes(job, passes, length, has_barrier)
    column_shares, sizes = _map_to_operations(times.mean(axis=0), stage_sizes, max_layers, limits)
    return Workload(
        times=times @ column_shares.T,  # (samples, columns) @ (columns, operations)
        reads=np.append(sizes, 0 * sizes),
        writes=np.append(0 * sizes, sizes[::-1]),
        updates=updates,
        slowdown=slowdown,
        settings={"layers": len(sizes), **_detect_order(job)},
    )


def build_units(job: Profile, length: float) -> Workload | None:
    """Describe a job with one layer for each of FSDP's units, if these are known.

    `length` is as for `build_workload`.
    """
    if (units := find_units(job.recording)) is None:
        return None
    units = units.merge_blocks()
    forward, by_tensor, sizes = _measure_tensors(select_training(job.steps), job)
    if (counts := units.count_gradients(sizes)) is None:
        return None
    elapsed = np.column_stack([0 * forward, by_tensor.cumsum(axis=1)])
    backward = np.diff(elapsed[:, counts], axis=1, prepend=0.0)
    times, updates, slowdown = _sample_passes(job, np.hstack([forward, backward]), length, True)
    # The forward pass is divided like the backward pass, in which a frozen block leaves no mark.
    work = backward.mean(axis=0)[::-1]
    is_trained = units.gradients[1:-1] > 0
    if is_trained.any():
        work[1:-1] = np.where(is_trained, work[1:-1], work[1:-1][is_trained].mean())
    return Workload(
        times=np.hstack([times[:, :1] * _normalise(work), times[:, 1:]]),
        reads=np.append(units.weights, 0 * work),
        writes=np.append(0 * work, units.gradients[::-1]),
        updates=updates,
        slowdown=slowdown,
        settings={"layers": len(work), "root_unit": "true"},
    )


def _map_to_operations(
    mean_times: Floats, stage_sizes: Sequence[Floats], max_layers: int, limits: BucketLimits | None
) -> tuple[Floats, Floats]:
    """Return the linear map from measured times to the operations of the merged layers.

    Parameters
    ----------
    mean_times : ndarray, shape (columns,)
        Mean of each measured column. Each stage in turn has one column for its whole forward pass,
        and then one for the backward pass of each layer. A job without a pipeline has one stage.
    stage_sizes : sequence of ndarray
        For each stage, the sizes of its layers.
    max_layers, limits
        As for `build_workload`.

    Returns
    -------
    column_shares : ndarray, shape (2 * merged layers, columns)
        The share of each column that goes to each operation. For the example of this module::

                          forward   layer 1   layer 2
            forward 1       1/3        0         0
            forward 2       2/3        0         0
            backward 2       0         0         1
            backward 1       0         1         0

    sizes : ndarray, shape (merged layers,)
        The size of each merged layer.
    """
    # The model divides the layers evenly, so each traced stage must have equally many.
    layers_per_stage = min(max(1, max_layers // len(stage_sizes)), *map(len, stage_sizes))
    selectors = np.eye(len(mean_times))  # Row c selects column c.
    forward_rows = []
    backward_rows = []
    merged_sizes = []
    forward_column = 0
    for sizes in stage_sizes:
        backward_columns = slice(forward_column + 1, forward_column + 1 + len(sizes))
        backward_times = mean_times[backward_columns]
        # Gradients delimit the layers only in the backward pass, so the forward pass is divided
        # in the same proportions. Both matrices have shape (layers, columns).
        forward_shares = np.outer(_normalise(backward_times), selectors[forward_column])
        backward_shares = selectors[backward_columns]
        # This matrix has shape (layers_per_stage, layers).
        membership = _merge_layers(backward_times, sizes, layers_per_stage, limits)
        forward_rows.append(membership @ forward_shares)
        backward_rows.append(membership @ backward_shares)
        merged_sizes.append(membership @ sizes)
        forward_column = backward_columns.stop
    return np.vstack([*forward_rows, np.vstack(backward_rows)[::-1]]), np.hstack(merged_sizes)


def _sample_microbatches(
    stages: Sequence[Sequence[MeasuredStep]], stage_passes: Sequence[Floats]
) -> Floats:
    """Join the recorded passes of all stages, so that each row follows one micro-batch.

    A micro-batch of long sequences is slow on every stage, so the stages must not be sampled
    separately. `stage_passes` has the times of `_measure_layers` for each stage. The result has
    shape (samples, columns), with the columns of the stages side by side.
    """
    stage_tables = []  # for each stage, the passes by (replica, step number)
    for steps, times in zip(stages, stage_passes, strict=True):
        replicas = sorted({step.worker for step in steps})
        # So far, all passes of a step have the same forward time. Restore their differences.
        deviations = np.hstack([step.forward_times - step.forward_times.mean() for step in steps])
        by_step = np.split(add_to_operation(times, 0, deviations), len(steps))
        keys = [(replicas.index(step.worker), step.number) for step in steps]
        stage_tables.append(dict(zip(keys, by_step, strict=True)))
    by_replica = defaultdict(list)
    for replica, number in sorted(set(stage_tables[0]).intersection(*stage_tables)):
        by_replica[replica].append(np.hstack([table[replica, number] for table in stage_tables]))
    if not by_replica:
        message = "the traces of the pipeline's stages have no step in common"
        raise make_job_error(message, help="profile the same steps on all ranks")
    # Replicas wait for each other, so those that are always faster do not matter. Including them
    # would shorten the mean pass of bytedance-AR by 19 %.
    min_work = SIMILAR_REPLICAS * max(np.mean(run) for run in by_replica.values())
    slow_replicas = [np.vstack(run) for run in by_replica.values() if np.mean(run) >= min_work]
    return sample_steps(np.vstack(slow_replicas))


def find_contention(job: Profile) -> float | None:
    """Return the computation lost per second of overlap with a collective, if it was measured."""
    measured = [step.contention for step in job.steps if step.contention is not None]
    return float(np.mean(measured)) if measured else None


def choose_contention(job: Profile) -> float:
    """Return the local time lost per second of overlap with a collective.

    NCCL's kernels compete with the computation for the GPU. Only kernels are slowed, so the loss is
    scaled by the share of the time in which the device is busy. A log does not show that share.
    """
    if job.source and not job.link:
        return CONTENTION
    contention = find_contention(job)
    busy = sum(step.work + step.background for step in job.steps)
    local = sum(step.local - step.loading for step in job.steps)
    if contention is None:
        if sum(step.overlap for step in job.steps) > NEGLIGIBLE_OVERLAP * local:
            # The recorded times already contain a loss, which must not count twice (deepseek_ep64).
            return 0.0
        contention = CONTENTION
    return round(contention * min(1, busy / max(local, NS)), 3)


def _remove_contention(job: Profile, times: Floats, overlap: Floats, affected: Flags) -> Floats:
    """Remove the time lost to contention from recorded steps, since the net adds it again.

    `times` has shape (steps, operations). `overlap`, shape (steps,), is the time spent beside a
    collective. It is spread over the operations that are flagged in `affected`.
    """
    shares = overlap / times[:, affected].sum(axis=1).clip(NS)
    return times * (1 - choose_contention(job) * np.outer(shares.clip(0, 1), affected))


def _sample_passes(
    job: Profile, passes: Floats, length: float, has_barrier: bool
) -> tuple[Floats, Floats, Floats]:
    """Return the `times`, `updates` and `slowdown` of a job without a pipeline.

    `passes` has shape (steps * passes per step, 1 + layers), and `times` has the same columns.
    Workers meet once per step, so the variation is analysed for whole steps, with the update as an
    additional last column. The steps are then divided into equal passes.
    """
    steps = select_training(job.steps)
    passes_per_step = len(passes) // len(steps)
    updates = np.array([step.update for step in steps])
    times = passes.reshape(len(steps), passes_per_step, -1).sum(axis=1)
    overlap = np.array([step.overlap for step in steps])
    is_backward = np.arange(times.shape[1]) > 0
    times = np.column_stack([_remove_contention(job, times, overlap, is_backward), updates])
    times, slowdown = separate_workers(job, times, steps, has_barrier=has_barrier)
    # The net gets a constant update. A slow optimizer delays the next forward pass, so column 0
    # takes over its variation.
    mean_update = times[:, -1].mean()
    times = add_to_operation(times[:, :-1], 0, times[:, -1] - mean_update)
    # The slowdown was measured on whole steps, but the net applies it to the passes alone.
    slowdown = 1 + (slowdown - 1) * (1 + mean_update / max(times.sum(axis=1).mean(), NS))
    server_updates = np.array([step.server_update for step in steps])
    pass_times = sample_steps(times, length) / passes_per_step
    return pass_times, mean_update + server_updates, slowdown.clip(MIN_SLOWDOWN)


def _detect_order(job: Profile) -> dict[str, str]:
    """Return whether a server's worker overlaps transfers, and in which order it pulls."""
    if Trait.SERVER not in job.traits:
        return {}
    step = job.steps[0]
    first_uses = [pull.finished for pull in step.receives]
    first_push = min((push.issued for push in step.sends), default=0.0)
    if len(first_uses) < 2 or first_push >= step.gradient_times.max():
        return {"overlap": "false"}
    # This share is 1 if tensors are pulled in the order of their use, 0 for the reverse order, and
    # about 1/2 for a random one. Choose the nearest.
    ascending = np.mean(np.diff(first_uses) >= 0)
    if ascending >= 0.75:
        return {"order": "first_use"}
    if ascending <= 0.25:
        return {"order": "reverse"}
    return {"order": "random"}


def _normalise(values: Floats) -> Floats:
    return values / values.sum() if values.sum() > 0 else np.full(len(values), 1 / len(values))


def _update_time(step: MeasuredStep, job: Profile) -> float:
    """Return the seconds of the update. For a stage, that is all work after its last gradient."""
    if Trait.PIPELINE in job.traits:
        return float(step.local - step.gradient_times.max(initial=0.0))
    return step.update


def time_other_collectives(step: MeasuredStep, job: Profile) -> float:
    """Return the seconds blocked by collectives that any mechanism needs, such as all-to-all."""
    return min(sum(t.blocked for t in _other_transfers(step, job)), step.duration - step.local)


def average_other_collectives(job: Profile) -> float:
    """Return the mean of `time_other_collectives` over the steps."""
    return job.average(lambda step: time_other_collectives(step, job))


def has_other_traffic(job: Profile) -> bool:
    """Return whether collectives besides the exchange of gradients load the network noticeably."""
    sizes = [[t.size for t in _other_transfers(step, job)] for step in job.steps]
    if all(size >= 0 for row in sizes for size in row):
        # Traffic that is small even for a slow link never matters.
        reference_bytes = max(job.size or 0, job.step_time * SLOW_LINK)
        return bool(np.mean([*map(sum, sizes)]) > OTHER_TRAFFIC * reference_bytes)
    return average_other_collectives(job) > OTHER_TRAFFIC * job.step_time


def _other_transfers(step: MeasuredStep, job: Profile) -> list[Transfer]:
    """Return the collectives that would remain if the job used another mechanism.

    A mechanism replaces the reductions of gradients, and the collectives by which ZeRO and FSDP
    distribute their parameters.
    """
    if job.schedule is None or job.workers == 1:
        return []
    sharded = Trait.SHARDED_OPTIMIZER in job.traits
    replaced = (Collective.ALL_GATHER, Collective.BROADCAST) if sharded else ()
    return [t for t in step.transfers if not is_gradient(t, step) and t.pattern not in replaced]


def _measure_layers(
    steps: Sequence[MeasuredStep], job: Profile, limits: BucketLimits | None = None
) -> tuple[Floats, Floats]:
    """Group the tensors into layers, and time each layer in every recorded pass.

    A layer also ends where a bucket with these `limits` does.

    Returns
    -------
    times : ndarray, shape (steps * passes per step, 1 + layers)
        The forward time, and then the backward time of each layer, starting at the model's input.
    sizes : ndarray, shape (layers,)
        Relative sizes of the layers' gradients, in the same order.
    """
    forward, by_tensor, sizes = _measure_tensors(steps, job)
    gaps = np.median(by_tensor, axis=0)
    is_start = np.append(True, gaps[1:] > MIN_LAYER * gaps.mean())
    if limits:
        is_start[limits.find_ends(sizes)[:-1] + 1] = True
    layer_starts = np.flatnonzero(is_start)
    # Gradients are completed from the last layer to the first, hence the reversals.
    by_layer = np.add.reduceat(by_tensor, layer_starts, axis=1)[:, ::-1]
    return np.hstack([forward, by_layer]), np.add.reduceat(sizes, layer_starts)[::-1]


def _measure_tensors(steps: Sequence[MeasuredStep], job: Profile) -> tuple[Floats, Floats, Floats]:
    """Return the forward time and each tensor's backward time in every pass, and the tensors' sizes.

    The shapes are (passes, 1), (passes, tensors) and (tensors,), in the order of the backward pass.
    """
    candidates = select_typical(steps)
    shapes = [_find_gradients(step, job)[0].shape for step in candidates]
    ((typical_shape, _),) = Counter(shapes).most_common(1)
    typical = candidates[shapes.index(typical_shape)]
    typical_ready, sizes = _find_gradients(typical, job)
    typical_marks = np.column_stack([typical.backward, typical_ready])
    rows = []
    for step in steps:
        ready, _ = _find_gradients(step, job)
        if ready.shape == typical_shape:
            marks = np.column_stack([step.backward, ready])
        else:
            # The step has other passes or tensors, as with LayerDrop. Its duration still matters
            # at a barrier, so stretch the typical step to that duration.
            marks = typical_marks * step.optimizer[0] / max(typical.optimizer[0], NS)
        rows.append(_time_passes(step, job, marks))
    forward, by_tensor = np.hsplit(np.vstack(rows), [1])
    return forward, by_tensor, sizes


def _time_passes(step: MeasuredStep, job: Profile, marks: Floats) -> Floats:
    """Return the forward time and each tensor's backward time, shape (passes, 1 + tensors).

    `marks` has the same shape, with the start of each backward pass and the completion of each
    gradient. All time outside the backward passes and the update counts as forward time. That
    includes waits for the collectives that a chain of layers does not model.
    """
    # A bucket that stands in for a gradient can precede the mark before it (nsys-vit-2gpu).
    ascending_marks = np.minimum.accumulate(marks[:, ::-1], axis=1)[:, ::-1]
    backward = np.diff(np.minimum(ascending_marks, step.optimizer[0]))
    in_passes = step.local + time_other_collectives(step, job) - _update_time(step, job)
    forward = max(in_passes - backward.sum(), 0.0) / len(marks)
    return np.hstack([np.full((len(marks), 1), forward), backward])


def _find_gradients(step: MeasuredStep, job: Profile) -> tuple[Floats, Floats]:
    """Return when gradients are ready, shape (passes, tensors), and their relative sizes.

    PyTorch's profiler records both with ``record_shapes=True``, and otherwise only the times. A
    trace of kernels alone has neither. The reduced buckets then stand in for what is missing.
    """
    if (step.gradient_sizes > 0).any():
        return step.gradient_times, np.maximum(step.gradient_sizes, 0.0)
    sizes = [t.size for t in step.transfers]
    if job.schedule and job.size is None and len(sizes) == len(job.schedule.payloads):
        sizes = job.schedule.payloads.tolist()  # estimated from the total that the user gave
    transfers = zip(step.transfers, sizes, strict=True)
    buckets = [(t.issued, size) for t, size in transfers if is_gradient(t, step) and size > 0]
    issued, payloads = np.array(buckets).reshape(-1, 2).T
    if not step.has_gradients:
        if buckets:
            return issued[None], payloads
        return np.array([[step.optimizer[0]]]), np.ones(1)  # one tensor, ready before the update
    if not buckets:
        return step.gradient_times, np.ones(len(step.gradient_sizes))
    # A gradient travels in the next bucket, whose bytes are divided equally among its gradients.
    bucket_of = np.minimum(np.searchsorted(issued, step.gradient_times[-1]), len(buckets) - 1)
    return step.gradient_times, payloads[bucket_of] / np.bincount(bucket_of)[bucket_of]


def _merge_layers(times: Floats, sizes: Floats, most: int, limits: BucketLimits | None) -> Floats:
    """Merge neighbouring layers into `most` groups, by greedy agglomeration.

    A group sends its gradients only when all are ready. The cost of a merge is therefore the
    group's share of the time multiplied by its share of the bytes, which is at most 1. A merge
    across the end of a bucket would delay the whole bucket, so it costs 1 more and comes last.

    Returns a matrix of shape (groups, layers), which is 1 where a group contains a layer.
    """
    boundary_costs = np.zeros(len(sizes))
    if limits:  # The backward pass fills the buckets, from the last layer.
        boundary_costs[len(sizes) - 1 - limits.find_ends(sizes[::-1])] = 1.0
    starts = np.arange(len(sizes))  # the first layer of each group
    while len(starts) > most:
        time = np.add.reduceat(_normalise(times), starts)
        size = np.add.reduceat(_normalise(sizes), starts)
        costs = (time[:-1] + time[1:]) * (size[:-1] + size[1:]) + boundary_costs[starts[1:]]
        starts = np.delete(starts, costs.argmin() + 1)
    group_of = np.searchsorted(starts, np.arange(len(sizes)), side="right") - 1
    return np.eye(len(starts))[:, group_of]


def _cut_at_events(events: Floats, lengths: Floats, limit: int) -> tuple[Floats, Ints]:
    """Cut steps into at most `limit` operations. Events that are close together share a cut.

    `events`, shape (steps, events), are local times within steps of the given `lengths`. Returns
    the durations, shape (steps, operations), and for each event the number of operations before it.
    """
    marks = np.column_stack([0 * lengths, events, lengths])
    position = marks.mean(axis=0)
    cuts = np.argsort(position, kind="stable")
    while len(cuts) > 2:
        gaps = np.diff(position[cuts])
        if len(gaps) <= limit and gaps.min() >= MIN_OPERATION * lengths.mean():
            break
        # Drop the later of the two closest cuts, unless it is the end of the step.
        cuts = np.delete(cuts, min(int(gaps.argmin()) + 1, len(cuts) - 2))
    nearest = np.abs(position[1:-1, None] - position[cuts]).argmin(axis=1)
    return np.diff(np.sort(marks[:, cuts], axis=1)), nearest


def _match_messages(
    steps: Sequence[MeasuredStep],
) -> tuple[list[MeasuredStep], list[list[Transfer]]]:
    """Return the steps with the most common set of messages, and their messages in one order."""
    messages = [sorted(step.transfers, key=lambda t: (t.pattern, t.name)) for step in steps]
    names = [tuple(t.name for t in row) for row in messages]
    ((usual_names, _),) = Counter(names).most_common(1)
    matching = [i for i, row in enumerate(names) if row == usual_names]
    return [steps[i] for i in matching], [messages[i] for i in matching]


def _build_from_messages(
    job: Profile, max_layers: int, has_barrier: bool, is_reordered: bool
) -> Workload:
    """Cut the steps of a server's worker where it uses a received tensor or sends one.

    TensorFlow 1 records these messages, but does not mark the passes or the gradients.
    """
    steps, messages = _match_messages(job.steps)
    is_pull = np.array([t.pattern is Collective.RECV for t in messages[0]])
    # Messages without a size get equal weights.
    sizes = np.array([max(t.size, 1) for t in messages[0]], dtype=float)
    events = np.array([[t.local_time for t in row] for row in messages])  # (steps, messages)
    arrivals = np.array([[t.end for t in row] for row in messages])[:, is_pull]  # (steps, pulls)
    settings: dict[str, float | str] = {}
    if job.graph and job.graph.position is not None and not is_reordered:
        # The chain pulls tensors in the order of their use. To keep the recorded order of arrival,
        # treat a tensor as needed as soon as any that arrives after it is.
        last_first = np.flatnonzero(is_pull)[np.argsort(-arrivals.mean(axis=0))]
        events[:, last_first] = np.minimum.accumulate(events[:, last_first], axis=1)
        settings["order"] = "listed"
    elif len(np.unique(np.argsort(arrivals), axis=0)) > 2:
        # Two orders of arrival can result from one near tie. More suggest that none is enforced.
        settings["order"] = "random"
    # Time before the first request and after the last reply overlaps nothing. It is moved to where
    # no transfer is in flight either, after the last parameter has arrived.
    lengths = np.array([step.local for step in steps])
    events[:, is_pull] -= events[:, is_pull].min(axis=1, keepdims=True)
    events[:, ~is_pull] += (lengths - events[:, ~is_pull].max(axis=1, initial=0.0))[:, None]
    times, cuts = _cut_at_events(events, lengths, 2 * max_layers)
    times, slowdown = separate_workers(job, times, steps, has_barrier=has_barrier)
    count = times.shape[1]
    # The operation after a cut reads what was pulled, and the one before it writes what is pushed.
    reads = np.bincount(np.minimum(cuts, count - 1), sizes * is_pull, count)
    writes = np.bincount(np.maximum(cuts - 1, 0), sizes * ~is_pull, count)
    # The library expects equally many forward and backward operations, of which only the backward
    # ones write. The forward pass ends with the last use of parameters, and empty operations pad
    # the shorter pass.
    forward = int(np.flatnonzero(reads).max(initial=0)) + 1
    layers = max(forward, count - forward)
    padding = [forward] * (2 * layers - count)
    reads = np.insert(reads, padding, 0)
    writes = np.insert(writes, padding, 0)
    writes[layers] += writes[:layers].sum()
    return Workload(
        times=np.insert(sample_steps(times), padding, 0, axis=1),
        reads=reads.astype(float),
        writes=writes.astype(float),
        updates=np.array([step.server_update for step in steps]),
        slowdown=slowdown,
        settings=settings,
    )


def _rescale_updates(
    times: Floats, cycles: Sequence[Sequence[MeasuredStep]], factor: float
) -> Floats:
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
    # For m collectives, the shape is (cycles, 2 m + 1).
    marks = np.column_stack([schedule.issued, schedule.awaited, lengths])
    marks = _rescale_updates(marks, schedule.cycles, update_share)
    times, cuts = _cut_at_events(marks[:, :-1], marks[:, -1], MAX_CUTS)
    # These count the operations that precede the issue of each collective, and the wait for it.
    after, awaited = cuts.reshape(2, -1)
    after = np.maximum.accumulate(after)  # The net runs the collectives in their recorded order.
    operations = np.arange(times.shape[1])[:, None]
    is_in_flight = (after <= operations) & (operations < awaited)  # (operations, collectives)
    overlapped = np.asarray(is_in_flight.any(axis=1))
    overlap = np.array([sum(step.overlap for step in cycle) for cycle in schedule.cycles])
    times = _remove_contention(job, times, overlap, overlapped)
    times, slowdown = separate_workers(job, times, [cycle[0] for cycle in schedule.cycles])
    if len(job.runs) < job.workers and overheads.any():
        # The overheads include the wait for untraced ranks, which the net generates itself. That
        # wait explains all 8 ms of overhead in examples/training_trace.json.gz.
        wait = expected_wait(times.sum(axis=1), job.workers / len(job.runs))
        overheads = overheads * max(0.0, 1 - wait / overheads.sum())
    table = _tabulate_collectives(job, schedule, size, overheads, after, awaited)
    return Workload(
        times=sample_steps(times),
        updates=np.zeros(1),
        slowdown=slowdown,
        settings={
            "collectives": len(table),
            "accumulation": 1,
            "steps_per_cycle": schedule.period,
        },
        collectives=table,
    )


def _tabulate_collectives(
    job: Profile, schedule: Schedule, size: float, overheads: Floats, after: Ints, awaited: Ints
) -> list[CollectiveRow]:
    """Return the table of traced.spn. Like collectives between the same operations share a row.

    Gradients and parameters are given as shares of `size`, so that they follow a change of the
    model's size or compression.
    """
    gradient_bytes = np.where(schedule.is_gradient, schedule.payloads, 0.0)
    weight_bytes = np.zeros_like(gradient_bytes)
    if Trait.SHARDED_OPTIMIZER in job.traits:
        # `spreads` marks all-gathers and broadcasts, by which a sharded job sends its weights.
        # A reduction to one rank has the pattern of a broadcast, but carries gradients.
        weight_bytes = np.where(schedule.spreads & ~schedule.is_gradient, schedule.payloads, 0.0)
    gradient_share = gradient_bytes / size / job.settings.get("compression", 1)
    other_bytes = schedule.payloads - gradient_bytes - weight_bytes
    calls = np.ones(len(after))
    amounts = np.column_stack([gradient_share, weight_bytes / size, other_bytes, overheads, calls])
    before = np.maximum(after, awaited) + 1
    keys = zip(schedule.patterns, after, before, strict=True)
    totals = sum_pairs(zip(keys, amounts, strict=True))
    return [CollectiveRow(*key, *total) for key, total in totals.items()]


def format_collectives(rows: Sequence[CollectiveRow]) -> Table:
    """Write the table of traced.spn in the model language, rounded for reading."""
    return {
        "pattern": [row.pattern for row in rows],
        "after": [str(row.after) for row in rows],
        "before": [str(row.before) for row in rows],
        "gradient_share": [f"{row.gradient_share:.6g}" for row in rows],
        "weight_share": [f"{row.weight_share:.6g}" for row in rows],
        "other_bytes": [f"{row.other_bytes:.0f} B" for row in rows],
        "overhead": [f"{row.overhead * 1e3:.4f} ms" for row in rows],
        "calls": [f"{row.calls:.0f}" for row in rows],
    }


def follow_graph(job: Profile, graph: OperationGraph) -> Workload:
    """Describe the operations of a server's worker, for ``models/library/graph.spn``.

    The rows are the recorded steps of the first worker. Unlike those of a chain, they do not pass
    through `separate_workers` and `sample_steps`, so no step is slower than the slowest recorded
    one. For tf1_branches/wide, the largest total of 64 draws exceeds the mean by 53 ms, and would
    exceed it by 80 ms with those functions.
    """
    return Workload(
        times=graph.times / graph.parallelism,
        updates=np.array([step.server_update for step in job.steps]),
        settings={
            "layers": len(graph.tensors),
            "operations": graph.times.shape[1],
            "edges": len(graph.edges),
            "threads": graph.threads,
            "parallelism": max(1.0, round(graph.parallelism, 5)),
            "order": "random" if graph.position is None else "listed",
        },
    )
