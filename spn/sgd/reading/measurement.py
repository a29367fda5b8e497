"""Measurement of the steps in a profiler's trace.

`measure_steps` has four stages:

1. `_list_workers` divides the records among the workers.
2. `_analyse_worker` finds when each worker was busy, blocked by communication or waiting for data
   (:mod:`spn.sgd.reading.timeline`).
3. `list_windows` finds its optimizer steps (:mod:`spn.sgd.reading.phases`).
4. `_measure_step` places the events of each step on its local clock (:mod:`spn.sgd.job.steps`).

An event passes through three clocks. Suppose that the host records a gradient 40 ms into a step
(*host time*), and the GPU finishes the kernels launched until then at 70 ms (*device time*). If the
GPU was blocked for 10 ms of those, the gradient is ready at 60 ms of *local time*. The first two
are nanoseconds of the trace, and local times are seconds since the start of the step.

"Kineto" is the format of PyTorch's profiler. For the recordings, see :mod:`spn.sgd.reading`.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from spn.core.arrays import Floats, Ints
from spn.recorder import SKIPPED_PASSES
from spn.sgd.job.steps import (
    MAX_BURST_GAP_NS,
    NS,
    POINT_TO_POINT,
    MeasuredStep,
    Transfer,
    describe_transfer,
    merge_gradients,
    repeat_pass,
)
from spn.sgd.reading.launches import LaunchReader, open_launches
from spn.sgd.reading.phases import (
    Landmarks,
    Window,
    find_backward_starts,
    find_landmarks,
    list_windows,
    split_passes,
)
from spn.sgd.reading.timeline import (
    INPUT_RANGE,
    MIN_SILENCE_NS,
    Communication,
    Computation,
    Timeline,
    analyse_communication,
    build_timeline,
    find_work,
    select_host_work,
    select_transfers,
)
from spn.traces.intervals import Intervals, clip, length_before, overlap, without
from spn.traces.kernels import launch_times
from spn.traces.records import NO_TIME, Collective, Kind, Layer, Trace
from spn.traces.steps import Steps, members

# The host waits for PyTorch's loader processes, or DALI is preparing a batch.
_PREFETCH = r"_MultiProcessingDataLoaderIter.__next__|\[DALI\]\[Executor\] RunCPU"
# An optimizer that only launches kernels leaves shorter gaps between them. The value is a judgement.
MAX_LAUNCH_GAP_NS = 10_000_000
_IN_PLACE_UPDATE = r"^aten::(_foreach_)?(add|sub|addcdiv)_$"


class _Activity(NamedTuple):
    """What one worker did during the whole recording."""

    timeline: Timeline
    work: Computation
    landmarks: Landmarks
    communication: Communication
    kernels: Intervals  # when the device computed
    loader_waits: Intervals
    explained: Intervals | None  # see _find_explained_time
    launches: LaunchReader | None


class _LocalClock(NamedTuple):
    """The start and the end of a step in device time, and the blocked intervals between them."""

    zero: int
    stop: int
    blocked: Intervals

    def read(self, device_times: Ints) -> Floats:
        """Convert device times to local times."""
        times = np.clip(device_times, self.zero, self.stop)
        return np.asarray((times - self.zero - length_before(self.blocked, times)) * NS)


def measure_steps(trace: Trace, marks: Steps, mark: str | None) -> list[MeasuredStep]:
    """Measure the complete steps of every worker in a trace.

    Parameters
    ----------
    trace : Trace
        Records of one job.
    marks : Steps
        The result of ``spn.traces.steps(trace, mark)``.
    mark : str or None
        Operation that starts each step.

    Returns
    -------
    list of MeasuredStep
        Ordered by worker, then by time.
    """
    origin = int(trace.start_ns[trace.timed()].min())
    first_of_rank: dict[int, int] = {}
    steps = []
    for index, (rank, rows, timeline) in enumerate(_list_workers(trace, marks, mark)):
        activity = _analyse_worker(timeline)
        first_of_rank.setdefault(rank, index)
        # With schedule(repeat=N), PyTorch's profiler writes N files for one worker. Files without a
        # rank are different workers only if they communicate.
        is_same_worker = rank >= 0 or not len(activity.communication.transfers)
        worker = index
        if trace.is_kineto() and is_same_worker:
            worker = first_of_rank[rank]
        for window in list_windows(
            activity.timeline, activity.work, activity.landmarks, marks, rows
        ):
            step = _measure_step(activity, window, origin)
            steps.append(replace(step, worker=worker, rank=rank))
    return steps


def _list_workers(
    trace: Trace, marks: Steps, mark: str | None
) -> Iterator[tuple[int, Ints, Timeline]]:
    """Yield the rank of each worker, its rows of `marks`, and its timeline.

    A worker is identified by its rank, its file and its node, which is a process or a device. Each
    of these is -1 if it does not distinguish the workers of this trace.
    """
    is_kineto = trace.is_kineto()
    node_of = trace.node()
    step_of = members(trace, marks, mark)
    launched = launch_times(trace)
    is_computing = trace.timed() & (trace.kind == Kind.COMPUTE) & (step_of >= 0)
    busy = np.zeros((len(marks), len(trace.nodes)))
    np.add.at(busy, (step_of[is_computing], node_of[is_computing]), trace.duration_ns[is_computing])
    # A TensorFlow server that looks up embeddings can be busier than its worker (tf1_variants).
    busy[:, [name.startswith("/job:ps/") for name in trace.nodes]] = 0
    # A profiler that stops right after step() leaves an empty last mark, which would shorten the
    # period of nanogpt_noshapes from 60 to 50 ms. If no mark has any computation, as in a CPU-only
    # trace of HolisticTraceAnalysis, all are kept.
    is_usable = busy.any(axis=1) | ~busy.any()

    # The nodes of a Kineto file are the host and the device of one worker. In other traces with
    # messages, the busiest node of a step is the worker, and the others are its servers.
    has_servers = not is_kineto and (trace.collective == Collective.RECV).any()
    nodes = busy.argmax(axis=1) if has_servers else np.full(len(marks), -1)
    # TensorFlow 1 writes a file for each step (tf1_ps).
    has_file_per_step = not is_kineto and len(np.unique(marks.part)) == len(marks)
    parts = np.full(len(marks), -1) if has_file_per_step else marks.part
    identities = np.stack([marks.rank, parts, nodes], axis=1)
    workers = np.unique(identities[is_usable], axis=0).tolist()

    for rank, part, node in workers:
        is_worker_step = (identities == (rank, part, node)).all(axis=1)
        in_file = (trace.part == part) | (part < 0)
        of_rank = (trace.rank == rank) | (rank < 0)
        on_node = (node_of == node) | (node < 0)
        candidates = trace.timed() & in_file & of_rank
        records = candidates & on_node
        if len(workers) == 1 or has_file_per_step:
            servers = candidates & ~on_node & np.isin(trace.part, marks.part[is_worker_step])
        else:  # In a shared file, a server's records cannot be attributed to one worker.
            servers = np.zeros_like(records)
        if part >= 0 and trace.parts[part].about.get("workers", 1) > 1:
            # One process of JAX or TensorFlow drives several devices in lockstep, as in TraceLens's
            # JAX trace on MI300. A worker is one device, so keep the one with the most kernels.
            kernels = records & trace.on_device()
            busiest = np.bincount(node_of[kernels & is_computing], minlength=1).argmax()
            records &= ~kernels | (node_of == busiest)
        rows = np.flatnonzero(is_usable & is_worker_step)
        yield rank, rows, build_timeline(trace, records, servers, launched)


def _analyse_worker(timeline: Timeline) -> _Activity:
    """Classify the time of one worker, once for all its steps."""
    timeline, transfers = select_transfers(timeline)
    work = find_work(timeline)
    landmarks = find_landmarks(timeline)
    timeline, communication = analyse_communication(timeline, work, transfers)
    loader_waits = _find_loader_waits(timeline, work, communication.blocked)
    explained = None
    if not len(transfers) and _lacks_update(timeline, landmarks):
        explained = _find_explained_time(timeline, work)
    is_transfer = np.isin(timeline.trace.kind, (Kind.MEMORY, Kind.COMMUNICATION))
    kernels = timeline.union(timeline.device & ~is_transfer)
    loading = timeline.union(timeline.host & timeline.trace.matching(_PREFETCH))
    launches = None if len(transfers) else open_launches(timeline, work, loading)
    return _Activity(
        timeline, work, landmarks, communication, kernels, loader_waits, explained, launches
    )


def _find_loader_waits(timeline: Timeline, work: Computation, blocked: Intervals) -> Intervals:
    """Return when all work waited for a prefetching data loader."""
    waits = without(timeline.union(timeline.host & timeline.trace.matching(_PREFETCH)), blocked)
    if work.on_device:
        # The host's wait costs nothing while the device still has work. In nsys-unet-1gpu, 19 of
        # 131 ms per step remain.
        waits = without(waits, work.busy)
    # Fetching a batch that is ready also takes time, which is not a slow loader (wenlu_stock).
    is_long = waits.end - waits.start > MIN_SILENCE_NS
    return Intervals(waits.start[is_long], waits.end[is_long])


def _lacks_update(timeline: Timeline, landmarks: Landmarks) -> bool:
    """Return whether a worker evidently computes gradients without applying them."""
    trace = timeline.trace
    if len(landmarks.updates):
        return False
    if not (len(landmarks.backward.start) or trace.has_match(":_Send$")):
        return False  # The update may be there under another name, as when XLA has fused it.
    # A loop without an optimizer can update its parameters by hand, as in `p -= rate * p.grad`.
    after_backward = timeline.host & (timeline.start > landmarks.backward.end.max(initial=NO_TIME))
    return not (after_backward & trace.matching(_IN_PLACE_UPDATE)).any()


def _find_explained_time(timeline: Timeline, work: Computation) -> Intervals:
    """Return when a worker whose gradients leave without a record computed or read its input.

    Workers of PyTorch's RPC and of TensorFlow's ParameterServerStrategy show neither transfers nor
    an update (hidden_servers). In the remaining time, they may be waiting for their server.
    """
    trace = timeline.trace
    reads_input = (trace.layer == Layer.RANGE) & trace.matching(INPUT_RANGE)
    reads_input |= trace.matching("Iterator")  # of tf.data
    on_host = select_host_work(timeline) | (timeline.host & reads_input)
    return timeline.union(np.union1d(work.records, np.flatnonzero(on_host)))


def _measure_step(activity: _Activity, window: Window, origin: int) -> MeasuredStep:
    """Measure the step whose work was launched in a window. The trace starts at `origin`."""
    timeline, work, landmarks, communication, _, loader_waits, explained, launches = activity
    number, begin, end, marks = window
    zero, stop = work.to_device_time(np.array([begin, end]))
    clock = _LocalClock(zero, stop, clip(communication.blocked, zero, stop))

    passes = split_passes(timeline, landmarks, timeline.select(landmarks.gradients, begin, end))
    sizes = merge_gradients(timeline.trace.bytes[records] for records in passes)
    gradients = np.array([_stretch(records, len(sizes)) for records in passes])  # (passes, tensors)
    backward_starts = work.to_device_time(
        find_backward_starts(timeline, landmarks, window, gradients)
    )
    first_gradient = timeline.start[gradients].min(initial=end)
    last_gradient = timeline.end[gradients[-1]].max(initial=begin)
    updates = timeline.select(landmarks.updates, last_gradient, end)
    optimizer = _locate_update(activity, updates, stop)

    busy = clip(work.busy, zero, stop)
    main_stream_time = timeline.union(timeline.select(work.main_stream, begin, end)).length() * NS
    loading = clip(loader_waits, zero, stop).length() * NS
    blocked = (np.transpose(clock.blocked) - zero) * NS
    transfers = timeline.select(communication.transfers, begin, end)
    server_updates = timeline.select(communication.server_updates, begin, end)
    step = MeasuredStep(
        number=number,
        marks=marks,
        start=(zero - origin) * NS,
        duration=(stop - zero) * NS,
        local=float(clock.read(stop)),
        idle=_measure_idle_time(clock, busy, optimizer) if work.on_device else loading,
        loading=loading,
        work=main_stream_time,
        overlap=overlap(clip(communication.on_device, zero, stop), busy) * NS,
        contention=communication.contention,
        background=busy.length() * NS - main_stream_time if work.on_device else 0.0,
        on_device=work.on_device,
        optimizer=tuple(clock.read(optimizer).tolist()),
        host_update=_measure_host_update(activity, optimizer, clock),
        operators=len(timeline.select(work.records, begin, end)),
        early_updates=len(
            timeline.select(landmarks.optimizer_calls, first_gradient, last_gradient)
        ),
        server_update=_time_servers(timeline, server_updates),
        backward=clock.read(backward_starts),
        gradient_times=clock.read(work.to_device_time(timeline.end[gradients])),
        gradient_sizes=sizes,
        has_unequal_passes=any(len(records) < len(sizes) for records in passes),
        transfers=tuple(_measure_transfers(activity, transfers, clock)),
        blocked=tuple(map(tuple, blocked[blocked[:, 0] < blocked[:, 1]].tolist())),
        pauses=_find_pauses(explained, clock),
        launches=launches.read(begin, end, updates) if launches and len(sizes) else None,
    )

    # Of a long accumulation, spn record profiles two backward passes and marks how many it skipped.
    skips = timeline.select(landmarks.skips, begin, end)
    if len(skips) != 1 or len(passes) != 2:
        return step
    name = timeline.trace.operations[timeline.trace.operation[skips[0]]]
    first, last = (backward_starts - zero) * NS
    (second,) = (work.to_device_time(timeline.start[skips]) - zero) * NS
    return repeat_pass(step, first, second, last, copies=int(name.removeprefix(SKIPPED_PASSES)))


def _stretch(records: Ints, count: int) -> Ints:
    """Repeat records evenly until there are `count`, so that unequal passes fit into one array."""
    return records[np.arange(count) * len(records) // max(1, count)]


def _locate_update(activity: _Activity, updates: Ints, stop: int) -> Ints:
    """Return the device times at which the update begins and ends, in a step that ends at `stop`."""
    if not len(updates):
        return np.array([stop, stop])
    timeline = activity.timeline
    end = timeline.end[updates].max()
    if len(activity.landmarks.gradients):
        start = timeline.start[updates[0]]
    else:  # TensorFlow interleaves its updates with the backward pass, so count only their own time.
        start = end - timeline.union(updates).length()
    return np.minimum(activity.work.to_device_time(np.array([start, end])), stop)


def _measure_host_update(activity: _Activity, optimizer: Ints, clock: _LocalClock) -> float:
    """Return the share of an update that the host of an accelerator computed itself.

    DeepSpeed's CPU Adam leaves no record of an operator, so the evidence is that no kernel runs.
    Copies do not count, since an offloaded optimizer sends its results to the device.
    """
    seconds = float(np.ptp(clock.read(optimizer)))
    if not (activity.work.on_device and seconds):
        return 0.0
    kernels = clip(activity.kernels, *optimizer)
    gaps = without(Intervals(optimizer[:1], optimizer[1:]), kernels)
    is_long = (gaps.end - gaps.start > MAX_LAUNCH_GAP_NS) | (not kernels.length())
    return float((clock.read(gaps.end) - clock.read(gaps.start))[is_long].sum()) / seconds


def _measure_idle_time(clock: _LocalClock, busy: Intervals, optimizer: Ints) -> float:
    """Return the seconds outside the update in which the device was neither busy nor blocked."""
    bounds = np.array([clock.zero, *optimizer, clock.stop])
    before_update, _, after_update = np.diff(clock.read(bounds) - length_before(busy, bounds) * NS)
    idle: float = before_update + after_update
    return max(idle, 0.0)


def _time_servers(timeline: Timeline, updates: Ints) -> float:
    """Return the seconds in which each server ran any of the `updates`, summed over the servers."""
    nodes = timeline.trace.thread_node[timeline.trace.thread[updates]]
    return sum(timeline.union(updates[nodes == node]).length() for node in np.unique(nodes)) * NS


def _find_pauses(explained: Intervals | None, clock: _LocalClock) -> Floats:
    """Return the local start and end of each unexplained pause in a step, shape (pauses, 2)."""
    if explained is None:
        return np.zeros((0, 2))
    gaps = without(Intervals(np.array([clock.zero]), np.array([clock.stop])), explained)
    return clock.read(np.transpose(gaps)[gaps.end - gaps.start > MIN_SILENCE_NS])


def _measure_transfers(
    activity: _Activity, transfers: Ints, clock: _LocalClock
) -> Iterator[Transfer]:
    """Place the transfers of a step on its clock."""
    timeline = activity.timeline
    communication = activity.communication
    issued = clock.read(_find_issue_times(timeline, activity.work, transfers))
    if timeline.has_device:
        # With one rank, NCCL's call on the host can return before the device has reached it.
        finished = np.maximum(issued, clock.read(timeline.end[transfers]))
    else:
        finished = clock.read(_find_first_uses(timeline, communication.uses, transfers))
    for i, record in enumerate(transfers.tolist()):
        transfer = describe_transfer(
            timeline.trace, record, clock.zero, issued.item(i), finished.item(i)
        )
        yield replace(
            transfer,
            # What a server received, the worker has sent.
            pattern=Collective.SEND if timeline.servers[record] else transfer.pattern,
            server=communication.server_of.get(record, ""),
            start=float(timeline.start[record] - clock.zero) * NS,
            end=float(timeline.end[record] - clock.zero) * NS,
            blocked=float(communication.waited[record]) * NS,
        )


def _find_issue_times(timeline: Timeline, work: Computation, transfers: Ints) -> Ints:
    """Return when each transfer could have started on a free link, in device time.

    That is usually its start. On a slow network, however, a bucket of gradients queues behind the
    previous one. It was ready as soon as the work launched before it had ended.
    """
    start = timeline.start[transfers]
    link_free = np.append(NO_TIME, np.maximum.accumulate(timeline.end[transfers]))[:-1]
    is_queued = start < link_free + MAX_BURST_GAP_NS
    ready = work.to_device_time(timeline.launched[transfers])
    issued = np.where(is_queued, np.minimum(ready, start), start)
    # With one rank, NCCL runs no kernel. Its call can be far ahead of the device, and would then
    # seem to be part of the forward pass. HolisticTraceAnalysis's ResNet-50 on one rank would lose
    # all five buckets.
    is_collective = ~np.isin(timeline.trace.collective[transfers], POINT_TO_POINT)
    return np.where(timeline.host[transfers] & is_collective, np.maximum(issued, ready), issued)


def _find_first_uses(timeline: Timeline, uses: Ints, transfers: Ints) -> Ints:
    """Return the start of the first operation that depends on each transfer, or else its end.

    A TensorFlow worker can receive a parameter long before it needs it. Only the use is
    independent of the network.
    """
    times = timeline.end[transfers]
    operations, inputs = uses[np.isin(uses[:, 1], transfers)].T
    for i, record in enumerate(transfers.tolist()):
        starts = timeline.start[operations[inputs == record]]
        if len(starts):
            times[i] = starts.min()
    return times
