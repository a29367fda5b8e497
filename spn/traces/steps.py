"""Detection of training steps and their breakdown into phases.

A trace is a table of *records*, each an operation with a start and a duration. Records overlap: an
operator contains others, and communication runs beside computation. A *phase* is therefore measured
as the time that its records cover, and not as the sum of their durations. Suppose that a step of
100 ms computes from 0 to 70 ms, communicates from 50 to 90 ms, and then updates the weights. It has
40 ms of communication, of which 20 ms are *exposed*, since no work hides them. Its *local* time, which
it would take with a free network, is 80 ms.

The same work can be recorded in three *layers*: as a named range, as an operator on the host, and as
a kernel on a device such as a GPU. If the trace has a device, that layer counts. A *part* is one
file of a trace, and a *rank* is one process of the job. All times are in nanoseconds.

`steps` has four stages:

1. `_find_boundaries` finds where steps begin and end. It prefers an operation that the user names,
   then the profiler's marks, then the calls of the optimizer, and last an operation that recurs
   regularly (:mod:`spn.traces.periodicity`).
2. `_select_complete` drops warm-up steps, and a last step that the end of the recording cut off.
   Steps whose kernels the profiler lost are dropped too.
3. `_measure_step` measures the phases and the bytes of each remaining step.
4. `_find_missing_transfers` drops steps that have fewer bytes than nearly all others, or in which TensorFlow
   did not record what a server received.

Steps that are dropped for these reasons are reported in ``Steps.problems``.
"""

from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from spn.core import formatting
from spn.core.arrays import Flags, Ints, split_by_label
from spn.core.errors import DataError, SpnError, closest_match, make_error
from spn.core.formatting import list_first
from spn.core.grouping import index_items
from spn.core.immutable import immutable
from spn.traces.classify import GRADIENT, TIMELINE
from spn.traces.intervals import Intervals, beyond, clip, merge, union, without
from spn.traces.kernels import find_incomplete_steps, launch_times
from spn.traces.periodicity import first_of_period
from spn.traces.records import (
    GRAPH_RUN_FORMATS,
    HOROVOD,
    NO_TIME,
    WARMUP_STEP,
    Collective,
    Kind,
    Layer,
    Problem,
    Trace,
)

PHASES = ("step", "compute", "communication", "exposed", "update", "local", "wait")
# Values of `Steps.marked_by`. The name of the operation follows PERIODIC.
MARKS = "marks"
OPTIMIZER = "optimizer calls"
REDUCTIONS = "the all-reduces of the largest tensor"
PERIODIC = "repeated structure, each beginning with"
# A job may really send different amounts in different steps. Fewer bytes count as lost records only
# if there are this many steps, and this fraction of them transfers the same number of bytes.
MIN_STEPS = 5
MIN_AGREEMENT = 0.8
# An initial step is warm-up if it exceeds this multiple of the median of later steps. A smaller
# excess may be ordinary variation, which a model should keep.
WARMUP_RATIO = 2.0
# A time within this factor of the usual one is neither warm-up nor a pause. The value is a judgement.
MIN_SLOWDOWN = 1.1
MISSING_KERNELS = "step that lacks kernels, left out"
MISSING_TRANSFERS = "step that lacks transfers, left out"
# If no mark ends the last step, it may lack its end. It needs this fraction of the shortest other step.
MIN_LAST_STEP = 0.9


@immutable(kw_only=True, eq=False)
class Steps:
    """Measurements of complete steps, as arrays of shape (n_steps,) with times in ns.

    Attributes
    ----------
    number, rank, part : ndarray
        The step's number, its rank (-1 if it has none or several), and the index of its file.
    step : ndarray
        Total duration.
    compute : ndarray
        Time with at least one active computation, excluding the update. It is measured from kernels
        if there is a device, otherwise from operators, otherwise from named ranges.
    communication, exposed : ndarray
        Time with active communication, and the part that overlaps neither compute nor update.
    update : ndarray
        Time in the optimizer.
    local : ndarray
        ``step - exposed``: the duration if communication were free.
    wait : ndarray
        Time in waiting ranges while nothing else runs. For waiting inside collectives, see
        :func:`spn.traces.collectives`.
    bytes : ndarray
        Bytes transferred, or -1 if unknown.
    start, device_start, device_end : ndarray
        Start on the host, and extent of the work launched on the device, which may lag behind the
        host. :data:`NO_TIME` if unknown.
    on_device : bool
        Whether compute and communication were measured on a device.
    marked_by : str
        How the step boundaries were determined.
    problems : tuple of Problem
        Steps that were dropped.
    """

    number: Ints
    rank: Ints
    part: Ints
    start: Ints
    step: Ints
    compute: Ints
    communication: Ints
    exposed: Ints
    update: Ints
    local: Ints
    wait: Ints
    bytes: Ints
    device_start: Ints
    device_end: Ints
    on_device: bool
    marked_by: str
    problems: tuple[Problem, ...]

    def __len__(self) -> int:
        return len(self.number)

    def phase(self, name: str) -> Ints:
        """Return the durations of one of :data:`PHASES`."""
        column: Ints = getattr(self, name)
        return column

    def device_periods(self) -> Ints:
        """Return the times between consecutive step completions on the device, per file."""
        indices = np.flatnonzero(self.device_end != NO_TIME)
        same = self.part[indices][1:] == self.part[indices][:-1]
        return np.asarray(np.diff(self.device_end[indices])[same])

    def __repr__(self) -> str:
        if not len(self):
            return "Steps(none complete)"
        means = ", ".join(
            f"{name} {self.phase(name).mean() / 1e6:.6g} ms"
            for name in PHASES
            if self.phase(name).any()
        )
        sent = f", {int(np.median(self.bytes))} bytes" if (self.bytes >= 0).any() else ""
        return (
            f"Steps({len(self)} on the {'device' if self.on_device else 'host'}; means: {means}"
            f"{sent})"
        )


@immutable(kw_only=True)
class Busy:
    """Busy intervals for each kind of activity."""

    compute: Intervals
    communication: Intervals
    update: Intervals
    wait: Intervals

    def exposed(self) -> int:
        """Return the communication time that overlaps neither computation nor the update."""
        return beyond(self.communication, merge(self.compute, self.update))

    def only_waiting(self) -> int:
        """Return the waiting time that overlaps no other activity."""
        return beyond(self.wait, merge(merge(self.compute, self.update), self.communication))


class _Records(NamedTuple):
    """Columns of some timed records."""

    kind: Ints
    layer: Ints
    start: Ints
    end: Ints
    size: Ints
    collective: Ints
    node: Ints


class _Boundaries(NamedTuple):
    """All steps of a trace, before any is dropped.

    `step_of` has the index of each record's step, or -1, and `by` says how the steps were found.
    The other fields have one element per step.
    """

    number: Ints
    start: Ints
    duration: Ints
    part: Ints
    step_of: Ints
    by: str


def steps(trace: Trace, mark: str | None = None, warmup: int | None = None) -> Steps:
    """Detect the complete training steps of a trace.

    Parameters
    ----------
    trace : Trace
        Profiler records.
    mark : str, optional
        Operation that starts each step. By default the profiler's marks are used (ProfilerStep#N,
        one file per step, or a step column) or, failing that, the optimizer calls or the
        periodicity of the operations.
    warmup : int, optional
        Number of initial steps to drop per file and rank. By default an initial step is dropped if
        it is longer than all later steps and more than twice their median.

    Returns
    -------
    Steps
        Measurements per step. Dropped steps are reported in ``problems``.

    Raises
    ------
    DataError
        If no step boundaries can be determined (E0805).

    Notes
    -----
    The last step is dropped as truncated if its duration and record count are both below half the
    median. If no mark or optimizer call ends it, it is also dropped if it is below 90 % of the
    shortest other step or above twice the longest. If at least 80 % of steps transfer the same
    number of bytes, steps that transfer fewer are dropped too. Simulated timelines are not filtered
    unless ``warmup`` is given.
    """
    boundaries = _find_boundaries(trace, mark)
    ranks = _find_ranks(trace, boundaries)
    simulated = trace.origin.format == TIMELINE
    keep, problems = (
        (boundaries.duration > 0, ())
        if simulated and warmup is None
        else _select_complete(boundaries, ranks, warmup)
    )
    # If all steps lack kernels, none is dropped for it, since nothing would remain.
    lacking = keep & find_incomplete_steps(trace, boundaries.step_of, len(keep))
    if 0 < lacking.sum() < keep.sum():
        keep &= ~lacking
        example = f"step {boundaries.number[lacking][0]}"
        problems += (Problem(what=MISSING_KERNELS, count=int(lacking.sum()), example=example),)
    on_device = bool(trace.on_device().any())
    kept = np.flatnonzero(keep)
    by_step = _group_by_step(trace, boundaries.step_of, len(boundaries.number))
    rows = np.array(
        [
            _measure_step(
                by_step[i], int(boundaries.start[i]), int(boundaries.duration[i]), on_device
            )
            for i in kept.tolist()
        ],
        dtype=np.int64,
    ).reshape(-1, 8)
    if not simulated:
        is_lacking = _find_missing_transfers(trace, rows[:, 5], [by_step[i] for i in kept])
        if is_lacking.any():
            example = f"step {boundaries.number[kept][is_lacking][0]}"
            problems += (
                Problem(what=MISSING_TRANSFERS, count=int(is_lacking.sum()), example=example),
            )
        kept = kept[~is_lacking]
        rows = rows[~is_lacking]
    compute, communication, exposed, update, wait, sent, device_start, device_end = rows.T
    return Steps(
        number=boundaries.number[kept],
        rank=ranks[kept],
        part=boundaries.part[kept],
        start=boundaries.start[kept],
        step=boundaries.duration[kept],
        compute=compute,
        communication=communication,
        exposed=exposed,
        update=update,
        local=boundaries.duration[kept] - exposed,
        wait=wait,
        bytes=sent,
        device_start=device_start,
        device_end=device_end,
        on_device=on_device,
        marked_by=boundaries.by,
        problems=problems,
    )


def members(trace: Trace, complete_steps: Steps, mark: str | None = None) -> Ints:
    """Return each record's index into ``steps(trace, mark)``, or -1 if it is in no step."""
    boundaries = _find_boundaries(trace, mark)
    # Index -1 selects the appended sentinel.
    return np.asarray(
        np.append(_step_indices(trace, boundaries, complete_steps), -1)[boundaries.step_of]
    )


def retained_marks(trace: Trace, complete_steps: Steps) -> Flags:
    """Return a mask of the profiler's marks that correspond to complete steps."""
    return _step_indices(trace, _profiler_boundaries(trace), complete_steps) >= 0


def _step_indices(trace: Trace, boundaries: _Boundaries, complete_steps: Steps) -> Ints:
    """Map each boundary to its complete step, or to -1 if the step was dropped.

    The start time alone is not a key, because ranks may start simultaneously, and the start may
    be unknown.
    """
    complete = complete_steps.part, complete_steps.rank, complete_steps.start, complete_steps.number
    found = boundaries.part, _find_ranks(trace, boundaries), boundaries.start, boundaries.number
    index = index_items(zip(*(c.tolist() for c in complete), strict=True))
    keys = zip(*(c.tolist() for c in found), strict=True)
    return np.array([index.get(key, -1) for key in keys], dtype=np.int64)


def busy(trace: Trace, among: Flags | None = None) -> Busy:
    """Compute the busy intervals of all records, or of those selected by ``among``."""
    timed = trace.timed()
    chosen = np.flatnonzero(timed if among is None else timed & among)
    return _find_busy(_select_records(trace, chosen), bool(trace.on_device().any()))


def _select_records(trace: Trace, chosen: Ints) -> _Records:
    """Copy the columns of the records with the indices `chosen`."""
    start = trace.start_ns[chosen]
    node = trace.thread_node[trace.thread[chosen]]
    return _Records(
        trace.kind[chosen],
        trace.layer[chosen],
        start,
        start + trace.duration_ns[chosen],
        trace.bytes[chosen],
        trace.collective[chosen],
        node,
    )


def _group_by_step(trace: Trace, index: Ints, steps: int) -> list[_Records]:
    """Return the timed records of each step, given the step `index` of each record or -1."""
    chosen = np.flatnonzero(trace.timed() & (index >= 0))
    return [_select_records(trace, chosen[rows]) for rows in split_by_label(index[chosen], steps)]


def _find_busy(records: _Records, on_device: bool) -> Busy:
    """Find the time that each kind of activity covers.

    The operators within an update are computation too. They are subtracted, so that they count once.
    """

    def covered(flags: Flags) -> Intervals:
        return union(records.start[flags], records.end[flags])

    update = covered((records.kind == Kind.UPDATE) & ((records.layer == Layer.DEVICE) == on_device))
    compute = covered(_select_kind(records, Kind.COMPUTE, Layer.HOST, on_device))
    communication = covered(_select_kind(records, Kind.COMMUNICATION, Layer.RANGE, on_device))
    wait = covered((records.kind == Kind.WAIT) & (records.layer == Layer.RANGE))
    return Busy(
        compute=without(compute, update), communication=communication, update=update, wait=wait
    )


def _select_kind(records: _Records, kind: Kind, layer: Layer, on_device: bool) -> Flags:
    """Select records of one kind from the device or, without a device, from ``layer``.

    If ``layer`` has none, all layers are used. Computation is best measured by operators, but
    communication by ranges, because a host operator covers only the call.
    """
    of_kind = records.kind == kind
    mask = np.asarray(of_kind & (records.layer == (Layer.DEVICE if on_device else layer)))
    return mask if on_device or mask.any() else of_kind


def _measure_step(records: _Records, start: int, duration: int, on_device: bool) -> tuple[int, ...]:
    """Return compute, communication, exposed, update, wait, bytes, device_start and device_end.

    Work on the host is clipped to the step. A device lags behind the host, so its kernels count in
    full, even if they run after the step has ended on the host.
    """
    intervals = _find_busy(records, on_device)
    if not on_device:
        end = start + duration
        intervals = Busy(
            **{
                name: clip(getattr(intervals, name), start, end)
                for name in ("compute", "communication", "update", "wait")
            }
        )
    device = records.layer == Layer.DEVICE
    first, last = (
        (int(records.start[device].min()), int(records.end[device].max()))
        if device.any()
        else (NO_TIME, NO_TIME)
    )
    times = (
        intervals.compute.length(),
        intervals.communication.length(),
        intervals.exposed(),
        intervals.update.length(),
        intervals.only_waiting(),
    )
    return (*times, _count_bytes(records), first, last)


def transferred_bytes(trace: Trace) -> tuple[int, int]:
    """Return the bytes transferred (-1 if unknown) and the number of records without a size."""
    chosen = np.flatnonzero(trace.kind == Kind.COMMUNICATION)
    records = _select_records(trace, chosen)
    sized = _sized_transfers(records)
    if not sized.any():
        return _count_bytes(records), len(chosen)
    sizes = records.size[records.layer == records.layer[sized][0]]
    return _count_bytes(records), int((sizes < 0).sum())


def _sized_transfers(records: _Records) -> Flags:
    """Select transfers of known size from one layer, since the layers duplicate each other."""
    sized = (records.kind == Kind.COMMUNICATION) & (records.size >= 0)
    for layer in (Layer.DEVICE, Layer.RANGE, Layer.HOST):
        at = sized & (records.layer == layer)
        if at.any():
            return np.asarray(at)
    return np.asarray(sized)


def _count_bytes(records: _Records) -> int:
    """Sum the bytes transferred, counting once a message recorded at both ends."""
    sized = _sized_transfers(records)
    if not sized.any():
        return -1
    sent = sized & (records.collective == Collective.SEND)
    received = sized & (records.collective == Collective.RECV)
    total = int(records.size[sized].sum())
    if not sent.any() or not received.any():
        return total
    for size in np.intersect1d(records.size[sent], records.size[received]).tolist():
        same_size = records.size == size
        total -= size * _count_duplicates(
            records.node[sent & same_size], records.node[received & same_size]
        )
    return total


def _count_duplicates(senders: Ints, receivers: Ints) -> int:
    """Return the maximum number of equal-sized messages that were recorded at both ends.

    This is a maximum matching of sends to receives on other nodes. By Koenig's theorem its size is
    that of a minimum vertex cover: all sends, all receives, or everything outside one node.
    """
    nodes = np.unique(np.concatenate([senders, receivers]))
    others = min(int((senders != n).sum() + (receivers != n).sum()) for n in nodes.tolist())
    return min(len(senders), len(receivers), others)


# --- where steps begin and end --------------------------------------------------------------------


def _find_boundaries(trace: Trace, mark: str | None) -> _Boundaries:
    """Find the steps from the best evidence that the trace has, or raise DataError E0805."""
    if mark is not None:
        return _from_operation(trace, mark, f"the operation {mark}")
    if (trace.mark_duration_ns > 0).any():
        return _profiler_boundaries(trace)
    if not trace.timed().any():
        help = (
            "add up the rows of each step and call that operation step, or add a column such as "
            "start_ms"
            if trace.is_table()
            else "execution graphs have no timestamps: record a profile"
        )
        raise make_error(
            DataError,
            "E0805",
            f"{trace.path} has no start times, so steps cannot be detected",
            help=help,
        )
    if trace.origin.format == HOROVOD and len(ends := find_reduction_ends(trace)) > 1:
        return _from_edges(trace, [trace.part == 0], [ends], trace.end_ns - 1, REDUCTIONS)
    if (boundaries := _from_optimizer(trace)) is not None:
        return boundaries
    operation = first_of_period(trace)
    if operation is None:
        raise make_error(
            DataError,
            "E0805",
            f"{trace.path} has no step marks (ProfilerStep#N) with a time, and its "
            "operations do not repeat regularly",
            help="call profiler.step() once a step when recording (StepTraceAnnotation in JAX, an "
            'NVTX range "step N" for Nsight), or name the operation that starts each step: --mark OP, or mark = "OP" in fit(…)',
            notes=tuple(trace.warnings()),
        )
    return _from_operation(trace, operation, f"{PERIODIC} {operation}")


def find_reduction_ends(trace: Trace) -> Ints:
    """Return when the all-reduces of the largest tensor in a Horovod timeline end, once a step."""
    reductions = np.flatnonzero(trace.named("ALLREDUCE") & (trace.part == 0))
    tensors = trace.thread[reductions]
    largest = np.bincount(tensors, trace.bytes[reductions].clip(1), minlength=1).argmax()
    return trace.end_ns[reductions[tensors == largest]]


def _profiler_boundaries(trace: Trace) -> _Boundaries:
    """Take the steps from the marks, to which the reader has already assigned the records."""
    return _Boundaries(
        trace.mark_number,
        trace.mark_start_ns,
        trace.mark_duration_ns,
        trace.mark_part,
        trace.step,
        MARKS,
    )


def _from_operation(trace: Trace, mark: str, by: str) -> _Boundaries:
    """Split each process at every record of ``mark``; the last step runs to the end.

    If the operation runs on devices, the first device of each file and rank sets the steps.
    """
    chosen = trace.named(mark) & trace.timed()
    if not chosen.any():
        raise unknown_operation(trace, mark)
    end = trace.end_ns
    timed = trace.timed()
    if (chosen & trace.on_device()).any():
        timed &= trace.on_device()
        chosen &= timed
        for process in _split_processes(trace, np.zeros_like(chosen)):
            chosen &= ~process | (trace.node() == trace.node()[process & chosen].min(initial=2**30))
    processes = [p for p in _split_processes(trace, chosen) if (p & chosen).any()]
    edges = [np.append(trace.start_ns[p & chosen], end[p & timed].max()) for p in processes]
    return _from_edges(trace, processes, edges, trace.start_ns, by)


def _from_optimizer(trace: Trace) -> _Boundaries | None:
    """End a step with the last optimizer call that follows each backward pass.

    A job with two optimizers makes two calls per step, with no gradient between them. A kernel
    belongs to the step that launched it. Returns None if no process has both calls and gradients.
    """
    calls = trace.matching(r"^Optimizer\.step") & trace.timed()
    gradients = trace.named(GRADIENT)
    processes = [
        p for p in _split_processes(trace, calls) if (p & calls).any() and (p & gradients).any()
    ]
    edges = []
    for process in processes:
        ends = np.sort(trace.end_ns[process & calls])
        gradients_before = np.searchsorted(trace.start_ns[process & gradients], ends)
        ends = ends[np.append(np.diff(gradients_before) > 0, True)]
        # The time before the first call includes start-up, so it counts only if it is all there is.
        start = trace.start_ns[process & trace.timed() & (trace.kind == Kind.COMPUTE)].min()
        edges.append(ends if len(ends) > 1 else np.append(start, ends))
    return _from_edges(trace, processes, edges, launch_times(trace), OPTIMIZER) if edges else None


def _from_edges(
    trace: Trace, processes: list[Flags], edges: list[Ints], times: Ints, by: str
) -> _Boundaries:
    """Assign each record of a process to the interval between edges that contains its time."""
    index = np.full(len(trace), -1, dtype=np.int64)
    counts = [len(e) - 1 for e in edges]
    for i, process in enumerate(processes):
        at = np.searchsorted(edges[i], times[process], side="right") - 1
        index[process] = np.where((at >= 0) & (at < counts[i]), at + sum(counts[:i]), -1)
    return _Boundaries(
        number=np.concatenate([np.arange(n) for n in counts]),
        start=np.concatenate([e[:-1] for e in edges]),
        duration=np.concatenate([np.diff(e) for e in edges]),
        part=np.repeat([trace.part[p][0] for p in processes], counts),
        step_of=index,
        by=by,
    )


def _split_processes(trace: Trace, marks: Flags) -> Iterator[Flags]:
    """Yield the records of each file and rank, or of each node if several have ``marks``."""
    node = trace.node()
    for part in range(len(trace.parts)):
        in_part = trace.part == part
        for rank in np.unique(trace.rank[in_part]).tolist():
            records = in_part & (trace.rank == rank)
            workers = np.unique(node[records & marks])
            yield from [records & (node == n) for n in workers] if len(workers) > 1 else [records]


def _find_ranks(trace: Trace, boundaries: _Boundaries) -> Ints:
    """Return the rank of each step, or -1 if it has none or several."""
    lowest = np.full(len(boundaries.number), 2**31)
    highest = np.full(len(boundaries.number), -1)
    inside = boundaries.step_of >= 0
    np.minimum.at(lowest, boundaries.step_of[inside], trace.rank[inside])
    np.maximum.at(highest, boundaries.step_of[inside], trace.rank[inside])
    return np.where(lowest == highest, highest, -1)


def _select_complete(
    boundaries: _Boundaries, ranks: Ints, warmup: int | None
) -> tuple[Flags, tuple[Problem, ...]]:
    """Return which steps to keep, and the problems that describe the others.

    Each recording has its own warm-up and its own last step. The Notes of `steps` give the rules.
    """
    keep = boundaries.duration > 0
    records = np.bincount(
        boundaries.step_of[boundaries.step_of >= 0], minlength=len(boundaries.number)
    )
    warm: list[int] = []
    truncated: list[int] = []
    for run in _list_recordings(boundaries, ranks):
        duration = boundaries.duration[run]
        record_counts = records[run]
        # Without a mark to end it, the last step can lack a pause or contain the program's exit.
        is_open = len(run) > 3 and boundaries.by not in (MARKS, OPTIMIZER, REDUCTIONS)
        is_fragment = (
            len(run) > 1
            and record_counts[-1] < np.median(record_counts[:-1]) / 2
            and duration[-1] < np.median(duration[:-1]) / 2
        )
        if is_fragment or (is_open and not _is_usual(duration[-1], duration[:-1])):
            truncated.append(int(run[-1]))
            duration = duration[:-1]
        dropped = count_warmup(duration) if warmup is None else min(warmup, len(duration))
        warm += run[:dropped].tolist()
    keep[warm + truncated] = False
    problems = []
    if warm:
        example = f"step {int(boundaries.number[warm[0]])}, of {formatting.duration(boundaries.duration[warm[0]] / 1e9)}"
        problems.append(Problem(what=WARMUP_STEP, count=len(warm), example=example))
    if truncated:
        example = f"the last, of {formatting.duration(boundaries.duration[truncated[0]] / 1e9)}"
        problems.append(
            Problem(
                what="step cut off by the end of the recording, left out",
                count=len(truncated),
                example=example,
            )
        )
    return keep, tuple(problems)


def _is_usual(duration: int, others: Ints) -> bool:
    """Return whether a last step is neither too short nor too long beside the other steps."""
    return bool(MIN_LAST_STEP * others.min() <= duration <= WARMUP_RATIO * others.max())


def _list_recordings(boundaries: _Boundaries, ranks: Ints) -> list[Ints]:
    """Group step indices by file and rank, or by rank alone if each file is one step."""
    has_several_steps = len(np.unique(boundaries.part)) < len(boundaries.part)
    part = boundaries.part if has_several_steps else np.zeros(len(boundaries.part), dtype=np.int64)
    order = np.lexsort((boundaries.start, ranks, part))
    new = np.flatnonzero((np.diff(part[order]) != 0) | (np.diff(ranks[order]) != 0)) + 1
    return [run for run in np.split(order, new) if len(run)]


def count_warmup(duration: Ints, interval: float = 1) -> int:
    """Count initial steps longer than all later steps and than twice their median.

    Of the durations 9, 3, 1, 1, 1, the first two are warm-up. Of 3, 1, 1, 3, 1, none is, since a
    slow step that recurs belongs to the job. If each duration stands for an `interval` of several
    steps, their mean dilutes a slow one, so a smaller excess suffices.
    """
    ratio = max(MIN_SLOWDOWN, 1 + (WARMUP_RATIO - 1) / interval)
    # Three steps remain, but of only three, a slow first one would dominate the mean.
    limit = 1 if len(duration) == 3 else max(0, len(duration) - 3)
    for i in range(limit):
        rest = duration[i + 1 :]
        if not (duration[i] > ratio * np.median(rest) and duration[i] > rest.max()):
            return i
    return limit


def _find_missing_transfers(trace: Trace, sent: Ints, records: list[_Records]) -> Flags:
    """Return which steps lack transfers, given the bytes and the records of each.

    A step lacks transfers if the recording stopped before they ended. See `MIN_AGREEMENT`.
    """
    is_lacking = np.zeros(len(sent), dtype=bool)
    if trace.origin.format in GRAPH_RUN_FORMATS:
        # TensorFlow can lose all that a server received in a step, and the step still takes as long
        # as the others (tf1_variants/inceptionv3-step-without-pushes).
        receivers = np.array([len(set(r.node[r.collective == Collective.RECV])) for r in records])
        is_lacking = receivers < receivers.max(initial=0)
    values, counts = np.unique(sent, return_counts=True)
    if len(sent) >= MIN_STEPS and counts.max() >= MIN_AGREEMENT * len(sent):
        is_lacking |= sent < values[counts.argmax()]
    return is_lacking


def unknown_operation(trace: Trace, name: str) -> SpnError:
    """Build the error for a missing or untimed operation, with suggestions."""
    counts = trace.counts()
    if name in counts:
        help = "execution graphs record the order of operations, not their durations"
        return make_error(
            DataError, "E0804", f"{trace.path} has no durations for {name!r}", help=help
        )
    suggestion = closest_match(name, counts)
    listed = list_first([f"{op} ({n})" for op, n in counts.items()], 8) or "nothing"
    help = f"did you mean {suggestion} ({counts[suggestion]})? " if suggestion else ""
    return make_error(
        DataError,
        "E0804",
        f"{trace.path} has no operation {name!r}",
        help=f"{help}operations: {listed}",
    )
