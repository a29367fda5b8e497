"""When one worker computed, and when it was blocked by communication.

A profiler records what ran, but not why nothing ran. This module infers the reason from the timing.
The union of a worker's kernels, or without a device its operators, is its *busy* time. A gap in the
busy time is *blocked* while a transfer is in flight whose end lets the work resume::

    work        ########....########........####
    transfers                  ============
    blocked                         -------

The first gap has no transfer. It is local time, in which the device may have waited for its host.

The *host* is the CPU process. It *launches* kernels, which the *device* runs later, in order on
each of its *streams*. A worker is analysed by `build_timeline`, `select_transfers`, `find_work` and
`analyse_communication`, each of which takes the results of the earlier ones.

Times are integer nanoseconds. A set of records is either a mask over the trace (``Flags``) or an
array of indices into it (``Ints``). The recordings named below are in tests/data/traces, or listed
in public_traces.tsv and gpu.py of tests/validation.
"""

from bisect import bisect_left
from typing import NamedTuple

import numpy as np

from spn.core.arrays import Flags, Ints
from spn.traces.intervals import Intervals, covers, length_before, union, without
from spn.traces.records import GRAPH_RUN_FORMATS, NO_TIME, Collective, Kind, Layer, Trace

# These three times are judgements of an order of magnitude. If they are too strict, the traced
# network's delay counts as computation. If they are too lax, a slow host counts as a slow network.
MIN_BLOCKED_NS = 10_000  # Shorter gaps separate any two kernels.
MIN_SILENCE_NS = 1_000_000  # A host that is launching work makes calls more often than this.
MAX_RESUME_NS = 10_000_000  # A host thread may take this long to resume after a transfer.

# These are judgements too. Stricter values leave too few kernels for `_measure_contention`.
# Without the first, its estimate for nanogpt_hook falls from 0.23 to 0. Without the second, that
# for hta_ddp8 rises from 0.34 to 0.49, and without the third, that for liplus_ddp8 from 0.15 to
# 0.20. Without the last, a small part of the overlap in param_dlrm8 would give an estimate of 0.
CONTEXT_KERNELS = 3  # neighbours on each side that identify a kernel's place in a layer
MIN_OVERLAP = 0.25  # share of a kernel; the effect of a briefer overlap is lost in noise
MAX_KERNEL_SPREAD = 1.2  # ratio of the 90th to the 10th percentile of equal kernels' durations
MIN_COMPARED = 0.25  # share of all overlap on which an estimate must rest

INPUT_RANGE = r"(?i)data|input|load|batch"  # names that programs give to reading their input


class Timeline(NamedTuple):
    """The records of one worker, with corrected times. Arrays have one entry for each record."""

    trace: Trace
    host: Flags
    device: Flags
    servers: Flags  # what parameter servers did for this worker
    has_device: bool
    start: Ints
    end: Ints
    launched: Ints  # when the host requested a kernel or a transfer; otherwise the start

    def union(self, records: Flags | Ints) -> Intervals:
        """Return the intervals in which any of the records ran."""
        return union(self.start[records], self.end[records])

    def sort_by_launch(self, mask: Flags) -> Ints:
        """Return the selected records in the order of their launch."""
        records = np.flatnonzero(mask)
        return records[np.argsort(self.launched[records], kind="stable")]

    def select(self, records: Ints, begin: int, end: int) -> Ints:
        """Return those of the records, sorted by launch, that were launched in [begin, end)."""
        # Gathering the launch times of all records for each step would take quadratic time.
        first = bisect_left(records, begin, key=self.launched.item)
        last = bisect_left(records, end, key=self.launched.item)
        return records[first:last]


class Computation(NamedTuple):
    """The work of one worker: its kernels or, without a device, its operators."""

    on_device: bool
    records: Ints  # in order of launch
    launches: Ints  # when each of them was launched
    done: Ints  # entry k is the time by which the first k of them have ended
    main_stream: Ints  # those on the device's busiest stream; none without a device
    busy: Intervals

    def to_device_time(self, host_times: Ints) -> Ints:
        """Return when the device has finished the work launched before each host time.

        For example, the host records a gradient once it has launched the kernels for it, but the
        gradient exists only when those have run.
        """
        if not self.on_device:
            return host_times
        done = self.done[np.searchsorted(self.launches, host_times)]
        return np.maximum(host_times, done)


class Communication(NamedTuple):
    """The transfers of one worker, and their effect on its work."""

    transfers: Ints  # in order of launch
    uses: Ints  # pairs of an operation and a transfer on which it depends, shape (pairs, 2)
    server_of: dict[int, str]  # the other end of each pull and push, if that was traced
    server_updates: Ints  # the records in which servers applied this worker's gradients
    on_device: Intervals  # when a collective's kernel ran
    contention: float | None  # the fraction of that time that concurrent kernels lost
    blocked: Intervals
    waited: Ints  # for each record of the trace, how long it blocked the worker


def build_timeline(trace: Trace, records: Flags, servers: Flags, launched: Ints) -> Timeline:
    """Divide a worker's records between its host and its device, and put both on one clock."""
    device = records & trace.on_device()
    launched = _complete_launches(trace, launched, device)
    start = trace.start_ns
    # In the Nsight report nsys-unet-4gpu-nobroadcast, kernels seem to start before their launch.
    # Delay the device's clock by the least amount that restores causality.
    has_launch = device & (launched != NO_TIME)
    clock_offset = (launched[has_launch] - start[has_launch]).max(initial=0)
    start = np.where(device, start + clock_offset, start)
    return Timeline(
        trace=trace,
        host=records & ~device,
        device=device,
        servers=servers,
        has_device=bool(device.any()),
        start=start,
        end=start + trace.duration_ns,
        launched=launched,
    )


def _complete_launches(trace: Trace, launched: Ints, device: Flags) -> Ints:
    """Give a kernel without a recorded launch the launch of its predecessor on the stream.

    When PyTorch's profiler or Nsight starts, the device may still be running kernels of an earlier
    step. These have no predecessor, so they get `NO_TIME` and belong to no step.
    """
    is_recorded = launched != trace.start_ns
    completed = launched.copy()
    for stream in np.unique(trace.thread[device & is_recorded]).tolist():
        kernels = device & (trace.thread == stream)
        launches = np.where(is_recorded, launched, NO_TIME)[kernels]
        completed[kernels] = np.maximum.accumulate(launches)
    return completed


def select_transfers(timeline: Timeline) -> tuple[Timeline, Ints]:
    """Return the timeline with the launches of transfers, and one record for each transfer.

    PyTorch's profiler records a collective up to three times: as the call ``c10d::allreduce_``, as
    the backend's ``nccl:all_reduce`` or ``gloo:all_reduce``, and as a kernel. The record nearest to
    the hardware shows best when data moved.
    """
    trace = timeline.trace
    is_communication = trace.kind == Kind.COMMUNICATION
    kernels = timeline.device & is_communication
    on_host = timeline.host & is_communication & (trace.collective != Collective.NONE)
    calls = on_host & trace.matching("^c10d::")
    backend = on_host & trace.matching(r"^[a-z]+:[^:]")
    others = on_host & ~calls  # such as TensorFlow's RecvTensor, or a program's own ranges
    transfers = next((mask for mask in (kernels, backend, others) if mask.any()), calls)
    if not kernels.any() and calls.sum() == transfers.sum():
        # gloo starts a collective only when one of its threads is free, so the call is its launch.
        # In torch_gloo/ddp_small, buckets would seem to be ready 30 ms later on average.
        launched = timeline.launched.copy()
        launched[transfers] = timeline.start[calls]
        timeline = timeline._replace(launched=launched)
    server_receives = timeline.servers & (trace.collective == Collective.RECV)
    if server_receives.any():
        # TensorFlow's send ends once the message is buffered, so use the server's record (tf1_ps).
        transfers = (transfers & (trace.collective != Collective.SEND)) | server_receives
    return timeline, timeline.sort_by_launch(transfers)


def find_work(timeline: Timeline) -> Computation:
    """Return the records during which a worker was certainly not waiting."""
    trace = timeline.trace
    if timeline.has_device:
        records = timeline.sort_by_launch(timeline.device & (trace.kind != Kind.COMMUNICATION))
        streams = trace.thread[records]
        busiest = np.bincount(streams, trace.duration_ns[records], minlength=1).argmax()
        main_stream = records[streams == busiest]
    else:
        records = timeline.sort_by_launch(select_host_work(timeline))
        main_stream = records[:0]
    return Computation(
        on_device=timeline.has_device,
        records=records,
        launches=timeline.launched[records],
        done=np.append(NO_TIME, np.maximum.accumulate(timeline.end[records])),
        main_stream=main_stream,
        busy=timeline.union(records),
    )


def select_host_work(timeline: Timeline) -> Flags:
    """Select the host's operators that cannot contain a wait.

    Records on a host are nested. On CPUs, an operator of PyTorch's backward pass can enclose a call
    of gloo and the wait for it (torch_gloo). Such an operator is left out, and the operators within
    it remain. Otherwise, layouts/tensor_shard would be blocked for 11 ms per step instead of 41 ms.
    """
    trace = timeline.trace
    is_wait = trace.matching("wait")
    work: Flags = timeline.host & np.isin(trace.kind, (Kind.COMPUTE, Kind.UPDATE)) & ~is_wait
    operators: Flags = work & (trace.layer == Layer.HOST)
    if not operators.any():
        return work  # A program that writes its own trace has only named ranges (own_cluster).
    may_wait = timeline.host & ((trace.kind == Kind.COMMUNICATION) | is_wait)
    for thread in np.unique(trace.thread[may_wait]).tolist():
        on_thread = trace.thread == thread
        waits = may_wait & on_thread
        is_within_wait = covers(timeline.union(waits), timeline.start)
        if is_within_wait[operators & on_thread].all():
            # This is a thread of gloo, whose operators are part of the transfer (layouts/*_shard).
            operators &= ~on_thread
        else:
            waits_before_start = np.searchsorted(timeline.start[waits], timeline.start)
            waits_before_end = np.searchsorted(timeline.start[waits], timeline.end)
            encloses_wait = on_thread & (waits_before_start != waits_before_end)
            operators &= ~encloses_wait
    return operators


def analyse_communication(
    timeline: Timeline, work: Computation, transfers: Ints
) -> tuple[Timeline, Communication]:
    """Return the timeline with corrected ends of transfers, and how transfers delayed the work."""
    trace = timeline.trace
    server_updates = np.flatnonzero(timeline.servers & (trace.kind == Kind.UPDATE))
    causes = transfers  # the records for whose end the worker may have waited
    if len(transfers) and not timeline.has_device:
        # A server's worker also waits for the update (tf1_ps), or marks its waits (own_cluster).
        marked_waits = timeline.host & (trace.kind == Kind.WAIT) & (trace.layer == Layer.RANGE)
        marked_waits &= ~trace.matching(INPUT_RANGE)
        causes = np.concatenate([transfers, np.flatnonzero(marked_waits), server_updates])
    are_kernels = bool((trace.layer[transfers] == Layer.DEVICE).any())
    max_delay = MIN_BLOCKED_NS if are_kernels else MAX_RESUME_NS
    corrected = _correct_late_ends(timeline, work.busy, causes, max_delay)
    blocked, waited = _find_blocking(corrected, work, causes, are_kernels)
    on_device = timeline.union(transfers[timeline.device[transfers]])
    return corrected, Communication(
        transfers=transfers,
        uses=trace.dependencies[np.isin(trace.dependencies[:, 1], transfers)],
        server_of=_find_servers(timeline, transfers),
        server_updates=server_updates,
        on_device=on_device,
        contention=_measure_contention(timeline, work.records, on_device),
        blocked=blocked,
        waited=waited,
    )


def _correct_late_ends(
    timeline: Timeline, busy: Intervals, causes: Ints, max_delay: int
) -> Timeline:
    """Move the end of each transfer back to the end of the gap that it caused.

    On CPUs, the thread of a transfer can wake the worker first and log its own end afterwards, as
    with gloo and TensorFlow. If work resumes after a gap of 50 ms and the transfer ends 1 ms later,
    the gap would seem to have another cause. The longest gap that ends within `max_delay` before
    the transfer is attributed to it, provided that the gap is more than twice as long as the delay.
    This finds 43 of the 428 ms for which a step of torch_gloo/zero1 is blocked.

    The factor is a judgement. Without it, short gaps between operators would cut off the transfers
    of layouts/jax_data, and nearly triple its bandwidth.
    """
    # The worker's own thread ends these records, when wait() returns, so they are never late.
    # Moving them took a tenth of the work from a 1F1B pipeline with passes of a few milliseconds.
    is_exact = timeline.trace.matching("^gloo:(send|recv)")[causes]
    gap_starts = np.append(NO_TIME, busy.end)
    gap_ends = busy.start
    ends = timeline.end.copy()
    for record in causes[~is_exact].tolist():
        start = timeline.start[record]
        end = ends[record]
        first, last = np.searchsorted(gap_ends, (max(start, end - max_delay), end))
        lengths = gap_ends[first:last] - np.maximum(gap_starts[first:last], start)
        if len(lengths):
            resumed = gap_ends[first + lengths.argmax()]
            if lengths.max() > 2 * (end - resumed):
                ends[record] = resumed
    return timeline._replace(end=ends)


def _find_blocking(
    timeline: Timeline, work: Computation, causes: Ints, are_kernels: bool
) -> tuple[Intervals, Ints]:
    """Return the blocked intervals, and the time waited for each record of the trace.

    A cause can block only the gap in which it ends. Its wait `began` when both had started. The
    worker was `released` by the last cause that ends in the gap, and `resumed` when the gap ended.
    """
    trace = timeline.trace
    busy = work.busy
    end = timeline.end[causes]
    gap = np.searchsorted(busy.start, end)  # Gap k precedes busy interval k.
    began = np.maximum(timeline.start[causes], np.append(NO_TIME, busy.end)[gap])
    last_end_in_gap = np.full(len(busy.start) + 1, NO_TIME)
    np.maximum.at(last_end_in_gap, gap, end)
    released = last_end_in_gap[gap]
    resumed = np.append(busy.start, last_end_in_gap[-1])[gap]
    if trace.origin.format in GRAPH_RUN_FORMATS:
        # The work that follows a push belongs to the next step, which is usually not traced
        # (tf1_variants/mobilenet-every-second-step). The end of the step stands in for it.
        step_ends = trace.mark_start_ns + trace.mark_duration_ns
        own_ends = step_ends[trace.step[causes]]
        resumed = np.minimum(resumed, own_ends)

    is_blocking = end - began > MIN_BLOCKED_NS
    # If work resumes much later than its release, it was waiting for something else. After a long
    # wait, up to half its length is tolerated, since the transfer still explains most of the gap
    # (30 of 160 ms in layouts/data_pipeline).
    is_prompt = resumed - released < np.maximum(MAX_RESUME_NS, (released - began) // 2)
    if are_kernels:
        # A GPU also idles beside NCCL's kernels if its host is slow (param_dlrm8), so one of three
        # signs is needed.
        # 1. The next kernel had already been launched, as with DDP (liplus_ddp8).
        by_start = np.sort(work.records)
        next_kernel = np.searchsorted(timeline.start[by_start], resumed)
        is_queued = np.append(timeline.launched[by_start], NO_TIME)[next_kernel] < released
        # 2. The host was itself waiting for the device (8 of 46 ms in deepspeed-zero1).
        host_waits = timeline.host & (trace.kind == Kind.WAIT)
        is_host_waiting = covers(timeline.union(host_waits), released - MIN_BLOCKED_NS)
        # 3. The host made no call, so its wait has no record (tests/data/field/sharded-exchange).
        calls_before, calls_after = np.searchsorted(
            timeline.start[timeline.host], [began, released]
        )
        is_host_silent = (calls_before == calls_after) & (released - began > MIN_SILENCE_NS)
        is_blocking &= is_queued | is_host_waiting | (is_host_silent & is_prompt)
    elif (trace.layer[work.records] != Layer.RANGE).any():
        # Only operators show when work resumes. Named ranges need not cover all work.
        is_blocking &= is_prompt

    waited = np.zeros(len(trace), dtype=np.int64)
    waited[causes] = np.where(is_blocking, end - began, 0)
    return without(union(began[is_blocking], end[is_blocking]), busy), waited


def _find_servers(timeline: Timeline, transfers: Ints) -> dict[int, str]:
    """Return the server that received each push, or that read the tensor of each pull."""
    trace = timeline.trace
    later, earlier = trace.dependencies.T
    at_server = dict(trace.dependencies[timeline.host[later] & timeline.servers[earlier]].tolist())
    at_server |= {push: push for push in transfers[timeline.servers[transfers]].tolist()}
    node = trace.node()
    return {transfer: trace.nodes[node[record]] for transfer, record in at_server.items()}


def _measure_contention(timeline: Timeline, kernels: Ints, collectives: Intervals) -> float | None:
    """Return the time that kernels lose per unit of overlap with a collective, if that can be seen.

    NCCL's kernels occupy a part of the GPU (nsys-vit-2gpu, deepspeed-zero2-overlap). This is a
    matched comparison: if a kernel takes 100 us alone and 125 us beside a collective, it loses
    25 / 125. One kernel name can serve many shapes. Kernels therefore match only if their
    neighbours have the same names too, as in repeated layers, and the undisturbed ones take about
    equally long.
    """
    start = timeline.start[kernels]
    end = timeline.end[kernels]
    overlaps = length_before(collectives, end) - length_before(collectives, start)
    if not overlaps.any():
        return None
    names = timeline.trace.operation[kernels]
    shifts = range(-CONTEXT_KERNELS, CONTEXT_KERNELS + 1)
    contexts = np.column_stack([np.roll(names, shift) for shift in shifts])
    kinds = np.unique(contexts, axis=0, return_inverse=True)[1].ravel()
    durations = end - start
    is_alone = overlaps == 0
    is_disturbed = overlaps > MIN_OVERLAP * durations
    lost = compared = 0.0
    for kind in np.intersect1d(kinds[is_disturbed], kinds[is_alone]):
        low, median, high = np.quantile(durations[(kinds == kind) & is_alone], [0.1, 0.5, 0.9])
        if high < MAX_KERNEL_SPREAD * low:
            disturbed = (kinds == kind) & is_disturbed
            lost += (durations[disturbed] - median).sum()
            compared += overlaps[disturbed].sum()
    if compared <= MIN_COMPARED * overlaps.sum():
        return None
    return float(np.clip(lost / compared, 0, 1))
