"""Training steps: what each spent on compute, communication, update and waiting, and how many bytes
it sent.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import pairwise
from typing import NamedTuple

import numpy as np

from spn.core.errors import DataError, SpnError, closest_match, make_error
from spn.traces.classify import TIMELINE
from spn.traces.intervals import Intervals, beyond, clip, merge, union, without
from spn.traces.periodicity import first_of_period
from spn.traces.records import NO_TIME, Collective, Flags, Ints, Kind, Layer, Problem, Trace

PHASES = ("step", "compute", "communication", "exposed", "update", "local", "wait")
MARKS = "marks"
FEW = 5  # steps: with fewer none is left out for its bytes
ALIKE = 0.8  # share of the steps that send exactly as many bytes, which makes them the usual number
# times the median of the steps that follow: a first step that took longer was a warm-up
SLOW_START = 2.0


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Steps:
    """Per complete step, times in nanoseconds; columns of one length.

    ``step`` the marked duration; ``compute`` the time in which at least one compute operation ran
    (kernels where there is a device, else operators, else ranges named so), update left out;
    ``communication`` likewise for collectives; ``exposed`` the part of it in which neither compute
    nor update ran; ``update`` the time in the optimizer; ``local`` step minus exposed: what the
    step would take with free communication, update included; ``wait`` the time in ranges that wait
    while nothing else ran (inside a collective of one rank waiting and transfer cannot be told
    apart, see :func:`spn.traces.collectives`). ``bytes`` moved by collectives and messages, -1
    where none tells a size. ``start`` is when the host began the step (:data:`NO_TIME` unknown);
    ``device_start`` and ``device_end`` when the first record that it launched began on the device
    and the last one ended (unknown without a device): a host that runs ahead has other steps than
    its device. ``on_device`` whether compute and communication are those of a device. ``marked_by``
    says what told the steps, and
    ``problems`` name the steps left out.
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
        """The column of a phase by name, one of :data:`PHASES`."""
        column: Ints = getattr(self, name)
        return column

    def device_periods(self) -> Ints:
        """From the end of a step on the device to the end of the next one of the same file; empty
        without a device.
        """
        known = np.flatnonzero(self.device_end != NO_TIME)
        same = self.part[known][1:] == self.part[known][:-1]
        return np.asarray(np.diff(self.device_end[known])[same])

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


@dataclass(frozen=True, slots=True, kw_only=True)
class Busy:
    """Unions of time by kind."""

    compute: Intervals
    communication: Intervals
    update: Intervals
    wait: Intervals

    def exposed(self) -> int:
        return beyond(self.communication, merge(self.compute, self.update))

    def only_waiting(self) -> int:
        return beyond(self.wait, merge(merge(self.compute, self.update), self.communication))


class _View(NamedTuple):
    """Columns of some timed records."""

    kind: Ints
    layer: Ints
    start: Ints
    end: Ints
    size: Ints
    collective: Ints
    node: Ints


class _Marked(NamedTuple):
    """Steps before any is left out, and which of them each record belongs to."""

    number: Ints
    start: Ints
    duration: Ints
    part: Ints
    step_of: Ints
    by: str


def steps(trace: Trace, mark: str | None = None, warmup: int | None = None) -> Steps:
    """The complete steps of a trace.

    ``mark`` names an operation each of whose records begins a step (a step then lasts until the
    next one begins); without it the profiler's own marks (ProfilerStep#N, one file a step, a column
    of steps) are used, and where there are none the repetition of the same operations. A last step
    that holds less than half of the usual records and of the usual time was cut off by the end of
    the recording; a first one that took more than twice the usual time, and longer than any other,
    was a warm-up (with ``warmup`` exactly so many of the first of every file and rank are); and
    where at least four fifths of the steps send exactly the same number of bytes, one that sends
    fewer lacks transfers: all these are left out and reported. A simulated run
    (:mod:`spn.simulation.timeline`) has neither: all of its steps are kept.

    DataError E0805 where nothing tells the steps.
    """
    marked = _marks(trace, mark)
    ranks = _ranks(trace, marked)
    simulated = trace.origin.format == TIMELINE
    keep, problems = (
        (marked.duration > 0, ())
        if simulated and warmup is None
        else _complete(marked, ranks, warmup)
    )
    on_device = bool((trace.layer == Layer.DEVICE).any())
    at = np.flatnonzero(keep)
    views = _views(trace, marked.step_of, len(marked.number))
    rows = np.array(
        [
            _step(views[i], int(marked.start[i]), int(marked.duration[i]), on_device)
            for i in at.tolist()
        ],
        dtype=np.int64,
    ).reshape(-1, 8)
    if not simulated:
        whole, short = _whole(rows[:, 5], marked.number[at])
        at, rows, problems = at[whole], rows[whole], problems + short
    compute, communication, exposed, update, wait, sent, device_start, device_end = rows.T
    return Steps(
        number=marked.number[at],
        rank=ranks[at],
        part=marked.part[at],
        start=marked.start[at],
        step=marked.duration[at],
        compute=compute,
        communication=communication,
        exposed=exposed,
        update=update,
        local=marked.duration[at] - exposed,
        wait=wait,
        bytes=sent,
        device_start=device_start,
        device_end=device_end,
        on_device=on_device,
        marked_by=marked.by,
        problems=problems,
    )


def members(trace: Trace, found: Steps, mark: str | None = None) -> Ints:
    """For every record the step that it belongs to, an index into ``found``, which :func:`steps`
    gave for the same mark; -1 for none.
    """
    marked = _marks(trace, mark)
    # a step of -1 takes the last
    return np.append(_places(trace, marked, found), -1)[marked.step_of]


def kept(trace: Trace, found: Steps) -> Flags:
    """Which of the trace's own marks are of steps that ``found`` kept."""
    return np.asarray(_places(trace, _own(trace), found) >= 0)


def _places(trace: Trace, marked: _Marked, found: Steps) -> Ints:
    """The index in ``found`` of every step marked, -1 for one that was left out; those of two ranks
    may begin together.
    """
    own = (found.part, found.rank, found.start, found.number)  # the start may be unknown
    index = {key: i for i, key in enumerate(zip(*(c.tolist() for c in own), strict=True))}
    keys = zip(
        *(c.tolist() for c in (marked.part, _ranks(trace, marked), marked.start, marked.number)),
        strict=True,
    )
    return np.array([index.get(key, -1) for key in keys], dtype=np.int64)


def busy(trace: Trace, among: Flags | None = None) -> Busy:
    """Unions of compute, communication, update and waiting over the whole trace, or over some of
    its records.
    """
    timed = trace.timed()
    chosen = np.flatnonzero(timed if among is None else timed & among)
    return _busy(_view(trace, chosen), bool((trace.layer == Layer.DEVICE).any()))


def _view(trace: Trace, chosen: Ints) -> _View:
    start, node = trace.start_ns[chosen], trace.thread_node[trace.thread[chosen]]
    return _View(
        trace.kind[chosen],
        trace.layer[chosen],
        start,
        start + trace.duration_ns[chosen],
        trace.bytes[chosen],
        trace.collective[chosen],
        node,
    )


def _views(trace: Trace, index: Ints, steps: int) -> list[_View]:
    """The records of every step."""
    chosen = np.flatnonzero(trace.timed() & (index >= 0))
    chosen = chosen[np.argsort(index[chosen], kind="stable")]
    bounds = np.searchsorted(index[chosen], np.arange(steps + 1))
    return [_view(trace, chosen[a:b]) for a, b in pairwise(bounds.tolist())]


def _busy(view: _View, on_device: bool) -> Busy:
    def covered(flags: Flags) -> Intervals:
        return union(view.start[flags], view.end[flags])

    update = covered((view.kind == Kind.UPDATE) & ((view.layer == Layer.DEVICE) == on_device))
    compute = covered(_of_layer(view, Kind.COMPUTE, Layer.HOST, on_device))
    communication = covered(_of_layer(view, Kind.COMMUNICATION, Layer.RANGE, on_device))
    wait = covered((view.kind == Kind.WAIT) & (view.layer == Layer.RANGE))
    return Busy(
        compute=without(compute, update), communication=communication, update=update, wait=wait
    )


def _of_layer(view: _View, kind: Kind, layer: Layer, on_device: bool) -> Flags:
    """Records of a kind on the device; without one those of a layer, else of any: operators
    compute, ranges named compute or forward do where there are none; and a collective is its range,
    for what the host's operator shows is the call.
    """
    of_kind = view.kind == kind
    found = np.asarray(of_kind & (view.layer == (Layer.DEVICE if on_device else layer)))
    return found if on_device or found.any() else of_kind


def _step(view: _View, start: int, duration: int, on_device: bool) -> tuple[int, ...]:
    found = _busy(view, on_device)
    if not on_device:
        end = start + duration
        found = Busy(
            **{
                name: clip(getattr(found, name), start, end)
                for name in ("compute", "communication", "update", "wait")
            }
        )
    device = view.layer == Layer.DEVICE
    first, last = (
        (int(view.start[device].min()), int(view.end[device].max()))
        if device.any()
        else (NO_TIME, NO_TIME)
    )
    times = (
        found.compute.length(),
        found.communication.length(),
        found.exposed(),
        found.update.length(),
        found.only_waiting(),
    )
    return (*times, _bytes(view), first, last)


def moved(trace: Trace, among: Flags | None = None) -> tuple[int, int]:
    """Bytes that the collectives and messages of a trace, or of some of its records, move, each
    counted once (-1 where none tells a size), and how many of these records tell none.
    """
    chosen = np.flatnonzero(
        trace.kind == Kind.COMMUNICATION
        if among is None
        else (trace.kind == Kind.COMMUNICATION) & among
    )
    view = _view(trace, chosen)
    told = _telling(view)
    return _bytes(view), int(
        (view.size[view.layer == view.layer[told][0]] < 0).sum()
    ) if told.any() else len(chosen)


def _telling(view: _View) -> Flags:
    """The communication that tells its bytes, of one layer only, since each tells of the same
    transfers: kernels, ranges or operators.
    """
    told = (view.kind == Kind.COMMUNICATION) & (view.size >= 0)
    for layer in (Layer.DEVICE, Layer.RANGE, Layer.HOST):
        at = told & (view.layer == layer)
        if at.any():
            return np.asarray(at)
    return np.asarray(told)


def _bytes(view: _View) -> int:
    """Bytes of the collectives and messages of a step; a message that both its sender and its
    receiver tell of counts once.
    """
    told = _telling(view)
    if not told.any():
        return -1
    sent, received = (
        told & (view.collective == Collective.SEND),
        told & (view.collective == Collective.RECV),
    )
    total = int(view.size[told].sum())
    if not sent.any() or not received.any():
        return total
    for size in np.intersect1d(view.size[sent], view.size[received]).tolist():
        alike = view.size == size
        total -= size * _twice(view.node[sent & alike], view.node[received & alike])
    return total


def _twice(senders: Ints, receivers: Ints) -> int:
    """How many messages of one size can have been told of by two nodes at most: the largest
    matching of sendings with receptions elsewhere. By the theorem of Koenig it is the least cover:
    all of one side, or all that is not of one node.
    """
    nodes = np.unique(np.concatenate([senders, receivers]))
    others = min(int((senders != n).sum() + (receivers != n).sum()) for n in nodes.tolist())
    return min(len(senders), len(receivers), others)


# --- where steps begin and end --------------------------------------------------------------------


def _marks(trace: Trace, mark: str | None) -> _Marked:
    if mark is not None:
        return _from_operation(trace, mark, f"the operation {mark}")
    if (trace.mark_duration_ns > 0).any():
        return _own(trace)
    if not trace.timed().any():
        help = (
            "a graph of execution tells no times: record a profile; a table takes a column of "
            "starts"
        )
        raise make_error(
            DataError,
            "E0805",
            f"{trace.origin.path} does not tell when anything ran, so that nothing tells its steps",
            help=help,
        )
    found = first_of_period(trace)
    if found is None:
        raise make_error(
            DataError,
            "E0805",
            f"{trace.origin.path} has no step marks (ProfilerStep#N) with a time, and its "
            "operations do not repeat regularly",
            help="call profiler.step() once a step when recording, or give mark=, an operation "
            "with which every step begins",
        )
    return _from_operation(trace, found, f"repeated structure, each beginning with {found}")


def _own(trace: Trace) -> _Marked:
    return _Marked(
        trace.mark_number,
        trace.mark_start_ns,
        trace.mark_duration_ns,
        trace.mark_part,
        trace.step,
        MARKS,
    )


def _from_operation(trace: Trace, mark: str, by: str) -> _Marked:
    """Steps that begin with a record of an operation; per file and rank, and the last lasts to the
    end of it.
    """
    chosen = trace.named(mark) & trace.timed()
    if not chosen.any():
        raise unknown_operation(trace, mark)
    index = np.full(len(trace), -1, dtype=np.int64)
    starts, ends, parts = [], [], []
    count = 0
    for part, own in _processes(trace):
        start = trace.start_ns[own & chosen]
        if not len(start):
            continue
        last = int((trace.start_ns + trace.duration_ns)[own & trace.timed()].max())
        at = np.searchsorted(start, trace.start_ns[own], side="right") - 1
        index[own] = np.where(at >= 0, at + count, -1)
        starts.append(start)
        ends.append(np.append(start[1:], last))
        parts.append(np.full(len(start), part))
        count += len(start)
    start = np.concatenate(starts)
    number = np.concatenate([np.arange(len(s)) for s in starts])
    return _Marked(number, start, np.concatenate(ends) - start, np.concatenate(parts), index, by)


def _processes(trace: Trace) -> Iterator[tuple[int, Flags]]:
    """Each file, and in it each rank."""
    for part in range(len(trace.parts)):
        in_part = trace.part == part
        for rank in np.unique(trace.rank[in_part]).tolist():
            yield part, np.asarray(in_part & (trace.rank == rank))


def _ranks(trace: Trace, marked: _Marked) -> Ints:
    """The rank whose records a step holds, -1 where it holds those of several or of none."""
    lowest, highest = np.full(len(marked.number), 2**31), np.full(len(marked.number), -1)
    inside = marked.step_of >= 0
    np.minimum.at(lowest, marked.step_of[inside], trace.rank[inside])
    np.maximum.at(highest, marked.step_of[inside], trace.rank[inside])
    return np.where(lowest == highest, highest, -1)


def _complete(
    marked: _Marked, ranks: Ints, warmup: int | None
) -> tuple[Flags, tuple[Problem, ...]]:
    """Which steps are kept: of every file and rank all but a warm-up and a step that was cut
    off.
    """
    keep = marked.duration > 0
    records = np.bincount(marked.step_of[marked.step_of >= 0], minlength=len(marked.number))
    warm: list[int] = []
    cut: list[int] = []
    for run in _runs(marked, ranks):
        duration, held = marked.duration[run], records[run]
        if (
            len(run) > 1
            and held[-1] < np.median(held[:-1]) / 2
            and duration[-1] < np.median(duration[:-1]) / 2
        ):
            cut.append(int(run[-1]))
            duration = duration[:-1]
        warm += run[
            : _slow_start(duration) if warmup is None else min(warmup, len(duration))
        ].tolist()
    keep[warm + cut] = False
    problems = []
    if warm:
        example = f"step {int(marked.number[warm[0]])}, of {marked.duration[warm[0]] / 1000:g} us"
        problems.append(Problem(what="warm-up step, left out", count=len(warm), example=example))
    if cut:
        example = f"the last, of {marked.duration[cut[0]] / 1000:g} us"
        problems.append(
            Problem(
                what="step cut off by the end of the recording, left out",
                count=len(cut),
                example=example,
            )
        )
    return keep, tuple(problems)


def _runs(marked: _Marked, ranks: Ints) -> list[Ints]:
    """Indices of the steps of each recording, in order: those of one file and rank, or of one rank
    where every file is a step.
    """
    several = len(np.unique(marked.part)) < len(marked.part)
    part = marked.part if several else np.zeros(len(marked.part), dtype=np.int64)
    order = np.lexsort((marked.start, ranks, part)) if len(part) else np.zeros(0, dtype=np.int64)
    new = np.flatnonzero((np.diff(part[order]) != 0) | (np.diff(ranks[order]) != 0)) + 1
    return [run for run in np.split(order, new) if len(run)]


def _slow_start(duration: Ints) -> int:
    """How many of the first steps were a warm-up: each took over twice the median of those after
    it, and longer than any of them.
    """
    for i in range(max(0, len(duration) - 3)):
        rest = duration[i + 1 :]
        if not (duration[i] > SLOW_START * np.median(rest) and duration[i] > rest.max()):
            return i
    return max(0, len(duration) - 3)


def _whole(sent: Ints, number: Ints) -> tuple[Flags, tuple[Problem, ...]]:
    """Which steps sent what nearly all send, to the byte, or more; the others lack transfers that
    were under way when recording ended.
    """
    every = np.ones(len(sent), dtype=bool)
    values, counts = np.unique(sent, return_counts=True)
    if len(sent) < FEW or counts.max() < ALIKE * len(sent) or values[counts.argmax()] <= 0:
        return every, ()
    usual = int(values[counts.argmax()])
    less = sent < usual
    if not less.any():
        return every, ()
    example = f"step {int(number[less][0])}, {int(sent[less][0])} of {usual} bytes"
    return ~less, (
        Problem(what="step that lacks transfers, left out", count=int(less.sum()), example=example),
    )


def unknown_operation(trace: Trace, name: str) -> SpnError:
    """The DataError for a name that the trace does not hold: the nearest name, and what there
    is.
    """
    counts = trace.counts()
    if name in counts:
        help = "graphs of execution tell what ran and in which order, not for how long"
        return make_error(
            DataError, "E0804", f"{trace.origin.path} tells no duration of {name!r}", help=help
        )
    near = closest_match(name, counts)
    listed = ", ".join(f"{op} ({n})" for op, n in list(counts.items())[:8]) or "nothing"
    more = f" and {len(counts) - 8} more" if len(counts) > 8 else ""
    help = f"did you mean {near} ({counts[near]})? " if near else ""
    return make_error(
        DataError,
        "E0804",
        f"{trace.origin.path} has no operation {name!r}",
        help=f"{help}operations: {listed}{more}",
    )
