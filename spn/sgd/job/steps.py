"""Separation of each recorded step into local time and time blocked by communication.

A worker is blocked when it does no work, a transfer is in flight, and work resumes because that
transfer ends. Everything else is local time, including data loading and gaps in which a device
waits for its host. Events are placed on a *local clock*, which stops while the worker is blocked,
so their positions do not depend on the network or on other workers.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import field, replace
from itertools import pairwise

import numpy as np
from numpy.typing import ArrayLike

from spn.core.arrays import Flags, Floats, Ints
from spn.core.immutable import immutable
from spn.recorder import SKIPPED_PASSES
from spn.traces.classify import GRADIENT
from spn.traces.intervals import Intervals, clip, covers, length_before, overlap, union, without
from spn.traces.kernels import launch_times
from spn.traces.records import NO_TIME, Collective, Kind, Layer, Trace
from spn.traces.steps import Steps, members

NS = 1e-9
MIN_BLOCKED_NS = 10_000  # shorter gaps separate any two kernels
MIN_SILENCE_NS = 1_000_000  # a host that is launching work makes calls more often
MAX_RESUME_NS = 10_000_000  # time that a host thread may take to resume after a transfer
MAX_BURST_GAP_NS = 100_000  # between transfers that keep a link busy
MIN_FORWARD_OPERATORS = 0.25  # per gradient; most parameters have an operator of their own
MAX_LAG_CHANGE = 0.05  # of a step; see _Worker.list_windows
POINT_TO_POINT = (Collective.SEND, Collective.RECV)
# The host waits for PyTorch's loader processes, or DALI is preparing a batch.
PREFETCH = r"_MultiProcessingDataLoaderIter.__next__|\[DALI\]\[Executor\] RunCPU"
_INPUT = r"(?i)data|input|load|batch"
_IN_PLACE_UPDATE = r"^aten::(_foreach_)?(add|sub|addcdiv)_$"
_BACKWARD = r"^autograd::engine|Backward\d*$|^backward$"


@immutable(kw_only=True)
class Transfer:
    """A collective or a message, with times in seconds since the start of its step.

    ``start`` and ``end`` are wall-clock times. ``issued`` and ``finished`` are on the local clock;
    for a received tensor, ``finished`` is its first use if that is recorded. ``blocked`` is how
    long the worker then had waited for it. ``size`` (bytes), and the size ``group`` and number
    ``communicator`` of its process group, are -1 if unknown. ``server`` names the other end of a
    pull or a push, if that was traced too.
    """

    name: str
    pattern: Collective
    size: int
    group: int
    communicator: int = -1
    start: float
    end: float
    issued: float
    finished: float
    blocked: float
    server: str = ""


@immutable(kw_only=True, eq=False)
class Step:
    """One optimizer step of one worker, in seconds.

    Attributes
    ----------
    worker, number : int
        Index of the worker in order of rank, and the profiler's step number.
    rank, stage : int
        The recorded rank, or -1, and the index of its pipeline stage.
    start, duration : float
        Wall-clock start, relative to the first record, and length.
    local : float
        Duration without the time blocked by communication.
    idle : float
        Part of ``local``, outside the optimizer, in which the device waited for the host, or
        without a device the host for a prefetching data loader.
    loading : float
        Part of ``local`` in which all work waited for a prefetching data loader.
    work, background : float
        Time of the step's kernels on the main stream, and the device's other busy time, as for
        copying and decoding the next batch. Both are 0 without a device.
    overlap : float
        Part of ``work`` during which a collective ran on the device.
    contention : float or None
        Fraction of such time that the worker's kernels lost, if the trace shows it.
    on_device : bool
        Whether the work ran on an accelerator.
    optimizer : tuple of float
        Start and end of the optimizer on the local clock.
    operators : int
        Number of operators or kernels.
    early_updates : int
        Number of optimizer calls between the first and the last gradient.
    server_update : float
        Time that all parameter servers together spent on the update.
    forward_times : ndarray, shape (passes,)
        Duration of the forward pass of each micro-batch.
    backward : ndarray, shape (passes,)
        Start of each backward pass on the local clock.
    gradient_times : ndarray, shape (passes, tensors)
        Completion of each gradient on the local clock.
    gradient_sizes : ndarray, shape (tensors,)
        Bytes, or -1 if unknown.
    has_unequal_passes : bool
        Whether passes compute different gradients. Their times are then spread over all tensors.
    blocked : tuple of (float, float)
        Wall-clock intervals in which the worker was blocked.
    pauses : ndarray, shape (pauses, 2)
        Intervals on the local clock in which no operation ran, if the step shows neither where its
        gradients are applied nor where they are sent. The worker may have waited for a server.
    """

    worker: int = 0
    rank: int = -1
    stage: int = 0
    number: int
    start: float = 0.0
    duration: float
    local: float
    idle: float = 0.0
    loading: float = 0.0
    work: float = 0.0
    background: float = 0.0
    overlap: float = 0.0
    contention: float | None = None
    on_device: bool = False
    optimizer: tuple[float, float]
    operators: int = 0
    early_updates: int = 0
    server_update: float = 0.0
    forward_times: Floats = field(default_factory=lambda: np.zeros(1))
    backward: Floats = field(default_factory=lambda: np.zeros(1))
    gradient_times: Floats = field(default_factory=lambda: np.zeros((1, 0)))
    gradient_sizes: Ints = field(default_factory=lambda: np.zeros(0, dtype=int))
    has_unequal_passes: bool = False
    transfers: tuple[Transfer, ...] = ()
    blocked: tuple[tuple[float, float], ...] = ()
    pauses: Floats = field(default_factory=lambda: np.zeros((0, 2)))

    @property
    def label(self) -> int:
        """The recorded rank, or else the index of the worker."""
        return self.rank if self.rank >= 0 else self.worker

    @property
    def update(self) -> float:
        """The duration of the optimizer phase."""
        return self.optimizer[1] - self.optimizer[0]

    @property
    def backward_times(self) -> Floats:
        """The duration of the backward pass of each micro-batch."""
        return np.asarray(self.gradient_times.max(axis=1, initial=0.0) - self.backward).clip(0)

    @property
    def receives(self) -> list[Transfer]:
        """The messages that the worker received."""
        return [t for t in self.transfers if t.pattern is Collective.RECV]

    @property
    def sends(self) -> list[Transfer]:
        """The messages that the worker sent."""
        return [t for t in self.transfers if t.pattern is Collective.SEND]


def describe_transfer(
    trace: Trace, record: int, zero: int, issued: float, finished: float
) -> Transfer:
    """Return a record as a transfer of the step that starts at `zero` nanoseconds."""
    start = int(trace.start_ns[record]) - zero
    return Transfer(
        name=trace.operations[trace.operation[record]],
        pattern=Collective(trace.collective[record]),
        size=int(trace.bytes[record]),
        group=int(trace.group[record]),
        communicator=int(trace.communicator[record]),
        start=float(start) * NS,
        end=float(start + int(trace.duration_ns[record])) * NS,
        issued=min(issued, finished),
        finished=finished,
        blocked=0.0,
    )


def count_as_work(step: Step, transfers: Sequence[Transfer]) -> Step:
    """Remove transfers from a step, and let the local clock run while it waits for them."""
    if not transfers:
        return step
    removed = set(transfers)
    # Concurrent transfers share a wait, of which each gets the part after the previous one.
    ordered = sorted(step.transfers, key=lambda t: t.end)
    ends = np.array([t.end for t in ordered])
    waits = np.minimum([t.blocked for t in ordered], np.diff(ends, prepend=0.0).clip(0))
    waits *= [t in removed for t in ordered]
    added = np.minimum(np.append(0.0, np.cumsum(waits)), step.duration - step.local)
    positions = np.maximum.accumulate([t.finished for t in ordered])

    def shift(times: ArrayLike) -> Floats:
        return np.asarray(times + added[np.searchsorted(positions, times, side="right")])

    return replace(
        step,
        local=step.local + float(added[-1]),
        optimizer=tuple(shift(np.array(step.optimizer)).tolist()),
        backward=shift(step.backward),
        gradient_times=shift(step.gradient_times),
        transfers=tuple(
            replace(t, issued=float(shift(t.issued)), finished=float(shift(t.finished)))
            for t in step.transfers
            if t not in removed
        ),
    )


def count_pauses_as_blocked(step: Step) -> Step:
    """Stop the local clock of a step during its pauses."""
    starts, ends = step.pauses.T

    def shift(times: ArrayLike) -> Floats:
        paused = np.clip(np.expand_dims(times, -1), starts, ends) - starts
        return np.asarray(times - paused.sum(axis=-1))

    local = float(shift(step.local))
    return replace(
        step,
        local=local,
        idle=max(step.loading, step.idle + local - step.local),
        optimizer=(local, local),
        backward=shift(step.backward),
        gradient_times=shift(step.gradient_times),
        pauses=step.pauses[:0],
    )


def repeat_pass(step: Step, first: float, start: float, end: float, copies: int) -> Step:
    """Fill the part of a step that the profiler left out with copies of the part before it.

    `first`, `start` and `end` are the wall-clock starts of the first, the second and the last
    backward pass. A copy waits as long as the original, and computes for the rest of its time.
    """
    blocked = np.reshape(step.blocked, (-1, 2))

    def measure_waits(time: float) -> float:
        return float(np.diff(blocked.clip(first, max(first, time))).sum())

    length = (end - start) / copies
    wait = min(measure_waits(start), length)
    local_first, local_end = step.backward.tolist()
    local_start = local_first + start - first - measure_waits(start)
    factor = (length - wait) / (local_start - local_first)
    origins = local_start + (length - wait) * np.arange(copies)
    shift = local_start + copies * (length - wait) - local_end

    def copy_transfer(t: Transfer, copy: int) -> Transfer:
        waited = measure_waits(t.start)
        began = start + copy * length + waited + factor * (t.start - first - waited)
        return replace(
            t,
            start=began,
            end=began + t.end - t.start,
            issued=origins[copy] + factor * (t.issued - local_first),
            finished=origins[copy] + factor * (min(t.finished, local_start) - local_first),
        )

    before = [t for t in step.transfers if t.issued < local_start]
    copied = [copy_transfer(t, k) for k in range(copies) for t in before if t.issued >= local_first]
    after = [
        replace(t, issued=t.issued + shift, finished=t.finished + shift)
        for t in step.transfers
        if t.issued >= local_end
    ]
    earliest, latest = step.gradient_times
    gradients = origins[:, None] + factor * (earliest - local_first)
    return replace(
        step,
        local=step.local + shift,
        optimizer=(step.optimizer[0] + shift, step.optimizer[1] + shift),
        backward=np.array([local_first, *origins, local_end + shift]),
        gradient_times=np.vstack([earliest, gradients, latest + shift]),
        transfers=(*before, *copied, *after),
    )


def merge_gradients(passes: Iterable[Ints]) -> Ints:
    """Return the fewest tensors, as bytes, that contain those of each pass, in the longest's order.

    A trace identifies a tensor only by its size, so the result can lack some that no pass has
    together with all others of that size.
    """
    longest, *others = sorted((sizes.tolist() for sizes in passes), key=len, reverse=True)
    for sizes in others:
        longest[:0] = (Counter(sizes) - Counter(longest)).elements()
    return np.array(longest, dtype=np.int64)


def measure_steps(trace: Trace, steps: Steps, mark: str | None = None) -> list[Step]:
    """Measure the complete steps of every worker in a trace.

    Parameters
    ----------
    trace : Trace
        Records of one job.
    steps : Steps
        The result of ``spn.traces.steps(trace, mark)``.
    mark : str, optional
        Operation that starts each step.

    Returns
    -------
    list of Step
        Ordered by worker, then by time.
    """
    node = trace.node()
    step_of = members(trace, steps, mark)
    launched = launch_times(trace)
    computing = trace.timed() & (trace.kind == Kind.COMPUTE) & (step_of >= 0)
    busy = np.zeros((len(steps), len(trace.nodes)))
    np.add.at(busy, (step_of[computing], node[computing]), trace.duration_ns[computing])
    # A host and its device are two nodes of one worker. Otherwise the other nodes are servers.
    has_servers = trace.origin.format != "Kineto" and bool(
        (trace.collective == Collective.RECV).any()
    )
    # A server that looks up embeddings can be busier than its worker.
    busy[:, [name.startswith("/job:ps/") for name in trace.nodes]] = 0
    hosts = busy.argmax(axis=1) if has_servers else np.full(len(steps), -1)
    file_per_step = len(np.unique(steps.part)) == len(steps) and trace.origin.format != "Kineto"
    parts = np.full(len(steps), -1) if file_per_step else steps.part
    identities = np.stack([steps.rank, parts, hosts], axis=1)
    usable = busy.any(axis=1) | ~busy.any()  # a last mark can be empty
    keys = np.unique(identities[usable], axis=0)
    measured = []
    for index, (rank, part, host) in enumerate(keys.tolist()):
        records = (
            trace.timed()
            & ((trace.part == part) | (part < 0))
            & ((trace.rank == rank) | (rank < 0))
        )
        own = records & ((node == host) | (host < 0))
        # Unless each worker has files of its own, the records of a server are of all workers.
        alone = len(keys) == 1 or file_per_step
        servers = (
            records
            & ~own
            & alone
            & np.isin(trace.part, steps.part[(identities == keys[index]).all(axis=1)])
        )
        if part >= 0 and trace.parts[part].about.get("workers", 1) > 1:
            # One process drives several devices in step. The busiest has lost the fewest kernels.
            kernels = own & (trace.layer == Layer.DEVICE)
            busiest = np.bincount(node[kernels & computing], minlength=1).argmax()
            own &= ~kernels | (node == busiest)
        worker = _Worker(trace, own, servers, launched)
        # Each cycle of the profiler writes a file of its own.
        cycles = trace.origin.format == "Kineto" and (rank >= 0 or not len(worker.transfers))
        identity = int(np.argmax(keys[:, 0] == rank)) if cycles else index
        chosen = np.flatnonzero(usable & (identities == keys[index]).all(axis=1))
        for number, begin, end in worker.list_windows(steps, chosen):
            measured.append(replace(worker.measure(identity, number, begin, end), rank=rank))
    return measured


def _stretch(records: Ints, count: int) -> Ints:
    """Repeat records evenly until there are `count`."""
    return records[np.arange(count) * len(records) // max(1, count)]


class _Worker:
    """The records of one worker. Attributes named after records hold indices into the trace."""

    def __init__(self, trace: Trace, own: Flags, servers: Flags, launched: Ints) -> None:
        self.trace = trace
        self.start = trace.start_ns
        self.end = trace.start_ns + trace.duration_ns
        self.origin = int(self.start[trace.timed()].min())
        device = own & (trace.layer == Layer.DEVICE)
        self.on_device = bool(device.any())
        self.host = own & ~device
        self.launched = self._complete_launches(launched, device)
        self._align_clocks(device)
        self.transfers = self._select_transfers(device, servers)
        work = device & (trace.kind != Kind.COMMUNICATION) if self.on_device else self._host_work()
        self.work = self._by_launch(work)
        self.busy = union(self.start[self.work], self.end[self.work])
        self.work_launches = self.launched[self.work]
        self.work_done = np.append(NO_TIME, np.maximum.accumulate(self.end[self.work]))
        self.gradients = np.flatnonzero(self.host & trace.named(GRADIENT))
        self.updates = np.flatnonzero(self.host & (trace.kind == Kind.UPDATE))
        self.skips = np.flatnonzero(self.host & trace.matching(rf"^{SKIPPED_PASSES}\d+$"))
        self.server_updates = np.flatnonzero(servers & (trace.kind == Kind.UPDATE))
        self.main_stream = self._find_main_stream()
        self.collectives = self._union(self.transfers[device[self.transfers]])
        self.contention = self._measure_contention()
        self.remote = servers
        self.server_of = self._find_servers()
        self.transfer_uses = trace.dependencies[np.isin(trace.dependencies[:, 1], self.transfers)]
        self.backward = self._union(self.host & trace.matching(_BACKWARD))
        # Calls from the hooks of gradients are part of the backward pass.
        calls = self.updates[trace.matching(r"^Optimizer\.step")[self.updates]]
        self.optimizer_calls = calls[~covers(self.backward, self.start[calls])]
        self.between_passes = self._times_between_passes()
        self.blocked, self.waited = self._find_blocking()
        self.starved = self._find_starvation()
        self.accounted = self._find_accounted_time()

    def _union(self, records: Flags | Ints) -> Intervals:
        return union(self.start[records], self.end[records])

    def _by_launch(self, mask: Flags) -> Ints:
        records = np.flatnonzero(mask)
        return records[np.argsort(self.launched[records], kind="stable")]

    def _complete_launches(self, launched: Ints, device: Flags) -> Ints:
        """Give a kernel without a recorded launch the launch of its predecessor on the stream."""
        launched, recorded = launched.copy(), launched != self.start
        if not (device & recorded).any():
            return launched
        for stream in np.unique(self.trace.thread[device]).tolist():
            kernels = device & (self.trace.thread == stream)
            if (kernels & recorded).any():
                launched[kernels] = np.maximum.accumulate(
                    np.where(recorded, launched, NO_TIME)[kernels]
                )
        return launched

    def _align_clocks(self, device: Flags) -> None:
        """Delay the device's clock if its kernels seem to start before their launch."""
        launched = device & (self.launched != NO_TIME)
        lead = (self.launched[launched] - self.start[launched]).max(initial=0)
        if lead > MIN_SILENCE_NS:
            self.start = np.where(device, self.start + lead, self.start)
            self.end = np.where(device, self.end + lead, self.end)

    def _select_transfers(self, device: Flags, servers: Flags) -> Ints:
        """Return the transfers in order of issue."""
        trace = self.trace
        communication = trace.kind == Kind.COMMUNICATION
        on_host = self.host & communication & (trace.collective != Collective.NONE)
        calls = on_host & trace.matching("^c10d::")
        backend = on_host & trace.matching(r"^[a-z]+:[^:]")
        chosen = next(
            (m for m in (device & communication, backend, on_host & ~calls) if m.any()), calls
        )
        if not (chosen & device).any() and calls.sum() == chosen.sum():
            self.launched[chosen] = self.start[calls]  # the backend starts when a thread is free
        uploads = servers & (trace.collective == Collective.RECV)
        if uploads.any():
            # A send ends once the message is buffered, so prefer the receiver's record.
            chosen = chosen & (trace.collective != Collective.SEND)
        return self._by_launch(chosen | uploads)

    def _host_work(self) -> Flags:
        """Select the operators that cannot contain a wait, or else the named ranges."""
        trace = self.trace
        work = (
            self.host & np.isin(trace.kind, (Kind.COMPUTE, Kind.UPDATE)) & ~trace.matching("wait")
        )
        if not (work & (trace.layer == Layer.HOST)).any():
            return np.asarray(work)
        work &= trace.layer == Layer.HOST
        may_wait = self.host & ((trace.kind == Kind.COMMUNICATION) | trace.matching("wait"))
        for thread in np.unique(trace.thread[may_wait]).tolist():
            here = trace.thread == thread
            if not (work & here & ~covers(self._union(may_wait & here), self.start)).any():
                work &= ~here  # a thread of the communication backend
            waits = self.start[may_wait & here]
            work &= ~here | (np.searchsorted(waits, self.start) == np.searchsorted(waits, self.end))
        return np.asarray(work)

    def _times_between_passes(self) -> Ints:
        """Return times that cannot lie within a backward pass."""
        trace = self.trace
        # Old traces do not enclose all operators of the backward pass.
        enclosed = (self.host & trace.matching("^autograd::engine")).any()
        operators = trace.matching("^aten::|^Backward " if enclosed else "^aten::ones_like")
        times = self.start[self.host & (operators | np.isin(trace.collective, POINT_TO_POINT))]
        return np.asarray(times[~covers(self.backward, times)])

    def _find_blocking(self) -> tuple[Intervals, Ints]:
        """Return the intervals blocked by transfers, and the time waited for each record."""
        trace = self.trace
        records = self.transfers
        kernels = bool((trace.layer[records] == Layer.DEVICE).any())
        if len(records) and not self.on_device:
            waits = self.host & (trace.kind == Kind.WAIT) & (trace.layer == Layer.RANGE)
            waits &= ~trace.matching(_INPUT)
            records = np.concatenate([records, np.flatnonzero(waits), self.server_updates])
        by_caller = trace.matching("^gloo:(send|recv)")[records]  # these end when wait() returns
        self._correct_late_ends(records[~by_caller], MIN_BLOCKED_NS if kernels else MAX_RESUME_NS)
        end = self.end[records]
        gap = np.searchsorted(self.busy.start, end)
        began = np.maximum(self.start[records], np.append(NO_TIME, self.busy.end)[gap])
        last_end = np.full(len(self.busy.start) + 1, NO_TIME)
        np.maximum.at(last_end, gap, end)
        released = last_end[gap]
        resumed = np.append(self.busy.start, last_end[-1])[gap]
        blocking = end - began > MIN_BLOCKED_NS
        prompt = resumed - released < np.maximum(MAX_RESUME_NS, (released - began) // 2)
        if kernels:
            # An idle device may wait for its host instead, unless work is queued or the host waits.
            by_start = np.sort(self.work)
            following = np.searchsorted(self.start[by_start], resumed)
            queued = np.append(self.launched[by_start], NO_TIME)[following] < released
            stalls = self._union(self.host & ((trace.kind == Kind.WAIT) | trace.matching("Memcpy")))
            calls = np.searchsorted(self.start[self.host], [began, released])
            silent = prompt & (calls[0] == calls[1]) & (released - began > MIN_SILENCE_NS)
            blocking &= queued | silent | covers(stalls, released - MIN_BLOCKED_NS)
        elif (trace.layer[self.work] != Layer.RANGE).any():
            blocking &= prompt
        waited = np.zeros(len(trace), dtype=np.int64)
        waited[records] = (end - began) * blocking
        return without(union(began[blocking], end[blocking]), self.busy), waited

    def _correct_late_ends(self, records: Ints, tolerance: int) -> None:
        """End a transfer with the pause that it caused, since its thread may log the end later."""
        pause_starts = np.append(NO_TIME, self.busy.end)
        pause_ends = self.busy.start
        for record in records.tolist():
            start = self.start[record]
            end = self.end[record]
            first, last = np.searchsorted(pause_ends, (max(start, end - tolerance), end))
            lengths = pause_ends[first:last] - np.maximum(pause_starts[first:last], start)
            if len(lengths) and lengths.max() > 2 * (end - pause_ends[first + lengths.argmax()]):
                self.end[record] = pause_ends[first + lengths.argmax()]

    def to_device_time(self, host_times: Ints) -> Ints:
        """Return when the device has finished the work launched before each host time."""
        if not self.on_device:
            return host_times
        done = self.work_done[np.searchsorted(self.work_launches, host_times)]
        return np.asarray(np.maximum(host_times, done))

    def list_windows(self, steps: Steps, chosen: Ints) -> list[tuple[int, int, int]]:
        """Return the number, start and end on the host of each optimizer step."""
        chosen = chosen[np.argsort(steps.start[chosen])]
        begins = steps.start[chosen]
        ends = (steps.start + steps.step)[chosen]
        # Time between marks belongs to the step, unless the profiler paused there.
        gaps = begins[1:] - ends[:-1]
        adjacent = (np.diff(steps.number[chosen]) == 1) & (np.diff(steps.part[chosen]) == 0)
        # After each of its runs, TensorFlow takes time to collect the records from all tasks.
        if self.trace.origin.format != "TensorFlow RunMetadata":
            adjacent |= gaps < steps.step[chosen][:-1] / 4
        ends[:-1] = np.where(adjacent, begins[1:], ends[:-1])
        windows = list(
            zip(steps.number[chosen].tolist(), begins.tolist(), ends.tolist(), strict=True)
        )
        if gaps[adjacent].sum() > MAX_LAG_CHANGE * (ends - begins).sum():
            del windows[-1]  # The time after the last mark is unknown.
        updating = [
            i for i, (_, a, b) in enumerate(windows) if len(self._within(self.updates, a, b))
        ]
        # An update without a backward pass of its own continues the one before, as in DeepSpeed.
        learning = {
            i for i, (_, a, b) in enumerate(windows) if len(self._within(self.gradients, a, b))
        }
        continuing = set(updating) - learning
        if learning:
            updating = [i for i in updating if i + 1 not in continuing and i >= min(learning)]
        if updating and adjacent.all():  # marks may separate the passes of an accumulated step
            spans = list(pairwise([-1, *updating]))
            if len(spans) > 1 and updating[0] + 1 != updating[1] - updating[0]:
                del spans[0]
            windows = [
                (windows[last][0], windows[after + 1][1], windows[last][2]) for after, last in spans
            ]
        if len(windows) > 2:
            # Starting the profiler disturbs the lag of the device, and so the first step's length.
            host = np.array([[begin, end] for _, begin, end in windows])
            lag_change = np.diff(self.to_device_time(host) - host).ravel()
            lengths = np.diff(self.to_device_time(host)).ravel()
            deviations = np.array([lag_change[0], lengths[0] - lengths[1:].mean()])
            if max(deviations.min(), -deviations.max()) > MAX_LAG_CHANGE * lengths[1:].mean():
                del windows[0]
        return windows

    def _within(self, records: Ints, begin: int, end: int) -> Ints:
        # Gathering the launch times of all records for each step would take quadratic time.
        first = bisect_left(records, begin, key=self.launched.item)
        last = bisect_left(records, end, key=self.launched.item)
        return records[first:last]

    def measure(self, worker: int, number: int, begin: int, end: int) -> Step:
        """Measure the step whose work was launched between two host times."""
        zero, stop = self.to_device_time(np.array([begin, end]))
        waits = clip(self.blocked, zero, stop)
        busy = clip(self.busy, zero, stop)
        work = self._union(self._within(self.main_stream, begin, end)).length() * NS
        loading = clip(self.starved, zero, stop).length() * NS

        def local(times: Ints) -> Floats:
            times = np.clip(times, zero, stop)
            return np.asarray((times - zero - length_before(waits, times)) * NS)

        passes = self._split_passes(self._within(self.gradients, begin, end))
        sizes = merge_gradients(self.trace.bytes[own] for own in passes)
        gradients = np.array([_stretch(own, len(sizes)) for own in passes])
        pass_ends = self.end[gradients].max(axis=1, initial=begin)
        first, last = self.backward.start.searchsorted([begin, end])
        backward_starts = self.backward.start[first:last]
        following = np.searchsorted(backward_starts, np.append(begin, pass_ends[:-1]))
        backward = np.minimum(
            np.append(backward_starts, end)[following],
            self.start[gradients].min(axis=1, initial=end),
        )
        first_gradient = self.start[gradients].min(initial=end)
        transfers = self._within(self.transfers, begin, end)
        optimizer = self._optimizer_window(self._within(self.updates, pass_ends[-1], end), stop)
        bounds = np.array([zero, *optimizer, stop])
        idle = np.diff(local(bounds) - length_before(busy, bounds) * NS)[::2].sum()
        issued = local(self._issue_times(transfers))
        finished = local(self._first_use(transfers))
        if self.on_device:
            finished = np.maximum(issued, finished)
        blocked = (np.transpose(waits) - zero) * NS
        step = Step(
            worker=worker,
            number=number,
            start=(zero - self.origin) * NS,
            duration=(stop - zero) * NS,
            local=float(local(stop)),
            idle=max(idle, 0.0) if self.on_device else loading,
            loading=loading,
            work=work,
            overlap=overlap(clip(self.collectives, zero, stop), busy) * NS,
            contention=self.contention,
            background=busy.length() * NS - work if self.on_device else 0.0,
            on_device=self.on_device,
            optimizer=tuple(local(optimizer).tolist()),
            operators=len(self._within(self.work, begin, end)),
            early_updates=len(self._within(self.optimizer_calls, first_gradient, pass_ends[-1])),
            server_update=self._time_servers(begin, end),
            backward=local(self.to_device_time(backward)),
            gradient_times=local(self.to_device_time(self.end[gradients])),
            gradient_sizes=sizes,
            has_unequal_passes=any(len(own) < len(sizes) for own in passes),
            transfers=tuple(
                self._transfer(record, zero, *times)
                for record, *times in zip(
                    transfers.tolist(), issued.tolist(), finished.tolist(), strict=True
                )
            ),
            blocked=tuple(map(tuple, blocked[blocked[:, 0] < blocked[:, 1]].tolist())),
            pauses=local(self._find_pauses(zero, stop)),
        )
        skips = self._within(self.skips, begin, end)
        if len(skips) != 1 or len(backward) != 2:
            return step
        name = self.trace.operations[self.trace.operation[skips[0]]]
        starts = (self.to_device_time(np.insert(backward, 1, self.start[skips])) - zero) * NS
        return repeat_pass(
            step, starts[0], starts[1], starts[2], int(name.removeprefix(SKIPPED_PASSES))
        )

    def _find_accounted_time(self) -> Intervals | None:
        """Return when the worker computed or read input, if its gradients leave without a record."""
        trace = self.trace
        if len(self.transfers) or len(self.updates):
            return None
        if not (len(self.backward.start) or trace.matching(":_Send$").any()):
            return None  # The update may be there under another name, as when XLA has fused it.
        is_last = self.host & (self.start > self.backward.end.max(initial=NO_TIME))
        if (is_last & trace.matching(_IN_PLACE_UPDATE)).any():
            return None  # The update is written by hand.
        reads_input = (trace.layer == Layer.RANGE) & trace.matching(_INPUT)
        reads_input |= trace.matching("Iterator")
        on_host = self._host_work() | (self.host & reads_input)
        return self._union(np.union1d(self.work, np.flatnonzero(on_host)))

    def _find_pauses(self, zero: int, stop: int) -> Ints:
        """Return the start and end of each pause in a step, shape (pauses, 2)."""
        if self.accounted is None:
            return np.zeros((0, 2), dtype=np.int64)
        gaps = without(Intervals(np.array([zero]), np.array([stop])), self.accounted)
        return np.asarray(np.transpose(gaps)[gaps.end - gaps.start > MIN_SILENCE_NS])

    def _find_servers(self) -> dict[int, str]:
        """Return the server that received each push, or that read the tensor of each pull."""
        trace = self.trace
        later, earlier = trace.dependencies.T
        at_server = dict(trace.dependencies[self.host[later] & self.remote[earlier]].tolist())
        at_server |= {push: push for push in self.transfers[self.remote[self.transfers]].tolist()}
        node = trace.node()
        return {transfer: trace.nodes[node[record]] for transfer, record in at_server.items()}

    def _time_servers(self, begin: int, end: int) -> float:
        """Return the seconds that all servers together spent on the update of a step."""
        updates = self._within(self.server_updates, begin, end)
        servers = self.trace.thread_node[self.trace.thread[updates]]
        return sum(self._union(updates[servers == x]).length() for x in np.unique(servers)) * NS

    def _find_main_stream(self) -> Ints:
        """Return the work on the device's busiest stream."""
        streams = self.trace.thread[self.work]
        busiest = np.bincount(streams, self.trace.duration_ns[self.work], minlength=1).argmax()
        return np.asarray(self.work[(streams == busiest) & self.on_device])

    def _measure_contention(self) -> float | None:
        """Compare kernels that ran beside a collective with equal ones that did not.

        Kernels count as equal if they and their neighbours have the same names, as in repeated
        layers, and the undisturbed ones have about one duration.
        """
        start = self.start[self.work]
        end = self.end[self.work]
        shared = length_before(self.collectives, end) - length_before(self.collectives, start)
        if not shared.any():
            return None
        names = self.trace.operation[self.work]
        contexts = np.column_stack([np.roll(names, shift) for shift in range(-3, 4)])
        kinds = np.unique(contexts, axis=0, return_inverse=True)[1].ravel()
        durations = end - start
        is_disturbed = 4 * shared > durations  # A briefer overlap drowns in noise.
        lost = compared = 0.0
        for kind in np.intersect1d(kinds[is_disturbed], kinds[shared == 0]):
            low, usual, high = np.quantile(
                durations[(kinds == kind) & (shared == 0)], [0.1, 0.5, 0.9]
            )
            if high < 1.2 * low:
                disturbed = (kinds == kind) & is_disturbed
                lost += (durations[disturbed] - usual).sum()
                compared += shared[disturbed].sum()
        return float(np.clip(lost / compared, 0, 1)) if compared > shared.sum() / 4 else None

    def _find_starvation(self) -> Intervals:
        """Return when all work waited for the data loader."""
        waits = without(self._union(self.host & self.trace.matching(PREFETCH)), self.blocked)
        if self.on_device:
            waits = without(waits, self.busy)
        is_long = waits.end - waits.start > MIN_SILENCE_NS
        return Intervals(waits.start[is_long], waits.end[is_long])

    def _optimizer_window(self, updates: Ints, stop: int) -> Ints:
        if not len(updates):
            return np.array([stop, stop])
        last = self.end[updates].max()
        # A dataflow graph interleaves its updates with the backward pass.
        first = (
            self.start[updates[0]] if len(self.gradients) else last - self._union(updates).length()
        )
        return np.minimum(self.to_device_time(np.array([first, last])), stop)

    def _split_passes(self, gradients: Ints) -> list[Ints]:
        """Return the gradients of each backward pass of a step."""
        outside = np.searchsorted(self.between_passes, self.start[gradients])
        breaks = set((np.flatnonzero(np.diff(outside)) + 1).tolist())
        for tensors in sorted(breaks):
            if len(gradients) % tensors == 0 and breaks >= set(
                range(tensors, len(gradients), tensors)
            ):
                passes = gradients.reshape(-1, tensors)
                if (self.trace.bytes[passes] == self.trace.bytes[passes[0]]).all():
                    return [part for own in passes for part in self._split_passes(own)]
        # Unequal passes, as with LayerDrop, are separated by forward passes and share most tensors.
        operators = np.diff(outside)
        starts = np.flatnonzero(operators > MIN_FORWARD_OPERATORS * operators.max(initial=0)) + 1
        parts = np.split(gradients, starts)
        tensors = len(merge_gradients(self.trace.bytes[part] for part in parts))
        repeated = len(gradients) - tensors
        has_forward = operators[starts - 1].sum() >= MIN_FORWARD_OPERATORS * repeated
        return parts if has_forward and 2 * repeated >= min(map(len, parts)) else [gradients]

    def _issue_times(self, transfers: Ints) -> Ints:
        """Return when each transfer was ready: at its start, unless it queued behind another."""
        start = self.start[transfers]
        link_free = np.append(NO_TIME, np.maximum.accumulate(self.end[transfers]))[:-1]
        queued = start < link_free + MAX_BURST_GAP_NS
        ready = self.to_device_time(self.launched[transfers])
        issued = np.where(queued, np.minimum(ready, start), start)
        # With one rank, NCCL runs no kernel. Its call can be far ahead of the device, and would
        # then seem to be part of the forward pass.
        is_call = self.host[transfers] & ~np.isin(self.trace.collective[transfers], POINT_TO_POINT)
        return np.where(is_call, np.maximum(issued, ready), issued)

    def _first_use(self, transfers: Ints) -> Ints:
        """Return the start of the first operation that depends on each transfer, or its end."""
        times = self.end[transfers]
        if not self.on_device:
            pairs = self.transfer_uses[np.isin(self.transfer_uses[:, 1], transfers)]
            for i, record in enumerate(transfers.tolist()):
                uses = self.start[pairs[pairs[:, 1] == record, 0]]
                times[i] = uses.min() if len(uses) else times[i]
        return np.asarray(times)

    def _transfer(self, record: int, zero: int, issued: float, finished: float) -> Transfer:
        transfer = describe_transfer(self.trace, record, zero, issued, finished)
        return replace(
            transfer,
            pattern=Collective.SEND if self.remote[record] else transfer.pattern,
            server=self.server_of.get(record, ""),
            start=float(self.start[record] - zero) * NS,
            end=float(self.end[record] - zero) * NS,
            blocked=float(self.waited[record]) * NS,
        )
