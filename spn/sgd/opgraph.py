"""The operations of one worker's step with what they wait for: received tensors release operations,
operations release tensors to send.

The graph is what the fine-grained nets of :mod:`spn.sgd.opnet` are made of. Times are samples, one
a step of the trace, so that operations that are merged keep the spread of their sum. Source of the
approach: Li, Yan, Paolieri, Golubchik, "Throughput Prediction of Asynchronous SGD in TensorFlow",
ICPE 2020 (arXiv 1911.04650).
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

import numpy as np
from numpy.typing import NDArray

Floats = NDArray[np.float64]


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Operation:
    """Something that the worker computes. ``samples``: seconds from when all it waits for was there
    to its end, one a step.

    ``after`` are the operations and ``needs`` the downloads it waits for (indices); with neither it
    starts with the step. ``members``: the recorded operations that were merged into it, in order,
    itself alone if none.
    """

    name: str
    samples: Floats
    after: tuple[int, ...] = ()
    needs: tuple[int, ...] = ()
    members: tuple[str, ...] = ()

    @property
    def mean(self) -> float:
        return float(self.samples.mean())


@dataclass(frozen=True, slots=True, kw_only=True)
class Message:
    """A tensor sent: ``size`` in bytes; of an upload, ``made`` are the operations that must have
    ended before. ``least``: the least of its recorded durations in seconds, 0 unknown.
    """

    name: str
    size: int
    made: tuple[int, ...] = ()
    least: float = 0.0


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Job:
    """An update of parameters, which waits for some of the uploads (indices). ``samples``: seconds
    of service, one a step.
    """

    name: str
    samples: Floats
    uploads: tuple[int, ...]

    @property
    def mean(self) -> float:
        return float(self.samples.mean())


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class StepGraph:
    """One step of one worker.

    ``operations`` are in an order in which each follows all it waits for. ``downloads`` and
    ``uploads`` are in the order of transmission recorded: of the downloads by when they arrived, of
    the uploads by when they were made. ``begin``: seconds of each step that pass before anything of
    it, and after all of it. ``steps``: seconds of the steps of the trace. ``exchange``: the uploads
    are collectives, which bring the result back; there are no downloads then. ``varied``: the
    downloads came in different orders in different steps.
    """

    operations: tuple[Operation, ...]
    downloads: tuple[Message, ...]
    uploads: tuple[Message, ...]
    jobs: tuple[Job, ...]
    begin: Floats
    steps: Floats
    exchange: bool = False
    varied: bool = False
    notes: tuple[str, ...] = ()

    @property
    def work(self) -> float:
        """Seconds of all operations together, in the mean."""
        return float(sum(o.mean for o in self.operations))

    def size(self, up: bool) -> int:
        """Bytes of one direction in a step."""
        return sum(m.size for m in (self.uploads if up else self.downloads))


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Course:
    """When things of one undisturbed step are done, in seconds from its begin: ends of the
    ``operations``, arrivals of ``downloads`` and ``uploads``, and from when these are ``receiving``
    and ``sending``; the end of all operations (``computed``) and of the step.
    """

    operations: Floats
    downloads: Floats
    uploads: Floats
    receiving: Floats
    sending: Floats
    computed: float
    end: float


def course(
    graph: StepGraph, down: float, up: float, *, delay: float = 0.0, step: int | None = None
) -> Course:
    """The course of one step of a worker that is alone, on one connection to one server, with mean
    times or those of one step.

    ``down`` and ``up``: bytes/s of the two directions; messages go one after another in the order
    of the graph, each after ``delay``. The updates are done one by one as their uploads are in. A
    longest path, since nothing is shared with others.
    """
    time = _times(graph, step)
    begin = float(graph.begin.mean() if step is None else graph.begin[step])
    taken = np.array([delay + m.size / down for m in graph.downloads])
    arrived = begin + np.cumsum(taken)
    ends = np.zeros(len(graph.operations))
    for i, o in enumerate(graph.operations):
        ends[i] = time[i] + max(
            begin, *(ends[j] for j in o.after), *(arrived[k] for k in o.needs), begin
        )
    sent, begun, last = np.zeros(len(graph.uploads)), np.zeros(len(graph.uploads)), begin
    for k, m in enumerate(graph.uploads):
        begun[k] = max(last, *(ends[i] for i in m.made), begin)
        last = sent[k] = begun[k] + delay + m.size / up
    computed = float(ends.max(initial=begin))
    return Course(
        operations=ends,
        downloads=arrived,
        uploads=sent,
        receiving=arrived - taken,
        sending=begun,
        computed=computed,
        end=max(computed, float(arrived.max(initial=begin)), _served(graph, sent, step)),
    )


def least(graph: StepGraph, down: float, up: float) -> float:
    """Seconds that no order of transmission can do without, in the mean: for all downloads, and
    then at least what follows one of them; or until a first upload can be made, and then for all of
    them.
    """
    begin, time = float(graph.begin.mean()), _times(graph, None)
    # from the begin of an operation to the end of all that follows
    after = [0.0] * len(graph.operations)
    for i in reversed(range(len(after))):
        after[i] += time[i]
        for j in graph.operations[i].after:
            after[j] = max(after[j], after[i])
    silent = course(
        replace(
            graph,
            jobs=(),
            uploads=(),
            downloads=(),
            operations=tuple(replace(o, needs=()) for o in graph.operations),
        ),
        down,
        up,
    )
    used = [
        max((after[i] for i, o in enumerate(graph.operations) if k in o.needs), default=0.0)
        for k in range(len(graph.downloads))
    ]
    made = [
        max((float(silent.operations[i]) for i in m.made), default=begin) for m in graph.uploads
    ]
    arrived = begin + graph.size(up=False) / down + min(used, default=0.0)
    return max(arrived, min(made, default=begin) + graph.size(up=True) / up, silent.end)


def _times(graph: StepGraph, step: int | None) -> list[float]:
    return [o.mean if step is None else float(o.samples[step]) for o in graph.operations]


def _served(graph: StepGraph, sent: Floats, step: int | None) -> float:
    """When the last update is done; the arrival of the last upload where there are none."""
    free, end = 0.0, float(sent.max(initial=0.0))
    for ready, job in sorted(
        ((max(sent[k] for k in j.uploads), j) for j in graph.jobs), key=lambda pair: pair[0]
    ):
        free = max(free, float(ready)) + (job.mean if step is None else float(job.samples[step]))
        end = max(end, free)
    return end


# --- operations too small to matter ---------------------------------------------------------------


class _Shrinking:
    """A graph under contraction. Nodes are operations (by their index) and downloads (below zero);
    an operation that releases an upload has it among its successors, under a number from
    ``first_upload`` on.
    """

    def __init__(self, graph: StepGraph, small: float) -> None:
        self.graph, self.small = graph, small
        n = len(graph.operations)
        self.first_upload = n
        self.samples = {i: o.samples for i, o in enumerate(graph.operations)}
        self.members = {i: list(o.members or (o.name,)) for i, o in enumerate(graph.operations)}
        self.longest = {i: (o.mean, o.name) for i, o in enumerate(graph.operations)}
        self.before: dict[int, set[int]] = {
            i: {*o.after, *(-1 - k for k in o.needs)} for i, o in enumerate(graph.operations)
        }
        self.next: dict[int, set[int]] = {i: set() for i in range(n)}
        for i, o in enumerate(graph.operations):
            for j in o.after:
                self.next[j].add(i)
        for k, m in enumerate(graph.uploads):
            for i in m.made:
                self.next[i].add(n + k)
        # seconds taken in before the operation's own inputs were all needed
        self.early = dict.fromkeys(self.samples, 0.0)
        self.late = dict.fromkeys(self.samples, 0.0)  # and after its outputs were there

    def mean(self, i: int) -> float:
        return float(self.samples[i].mean())

    def join(self, first: int, second: int, into: int) -> None:
        """Make one operation of two of which one follows the other."""
        gone = second if into == first else first
        before = (self.before[first] | self.before[second]) - {first}
        after = (self.next[first] | self.next[second]) - {second}
        self.samples[into] = self.samples[first] + self.samples[second]
        self.members[into] = self.members[first] + self.members[second]
        self.longest[into] = max(
            self.longest[first], self.longest[second], key=lambda pair: pair[0]
        )
        self.early[into], self.late[into] = (
            max(self.early[first], self.early[second]),
            max(self.late[first], self.late[second]),
        )
        for i in after:
            if i < self.first_upload:
                self.before[i] = (self.before[i] - {first, second}) | {into}
        for i in before:
            if i >= 0:
                self.next[i] = (self.next[i] - {first, second}) | {into}
        self.before[into], self.next[into] = before, after
        for table in (
            self.samples,
            self.members,
            self.longest,
            self.before,
            self.next,
            self.early,
            self.late,
        ):
            del table[gone]

    def chain(self, i: int) -> bool:
        """Join an operation with the only one that follows it, where it is also the only thing that
        one waits for: exact.
        """
        if len(self.next[i]) != 1:
            return False
        (j,) = self.next[i]
        if (
            j >= self.first_upload
            or self.before[j] != {i}
            or min(self.mean(i), self.mean(j)) >= self.small
        ):
            return False
        self.join(i, j, i)
        return True

    def onwards(self, i: int) -> bool:
        """Put a small operation into the only one that follows it, which then has less time of its
        own for its other inputs.
        """
        if len(self.next[i]) != 1:
            return False
        (j,) = self.next[i]
        if j >= self.first_upload or self.early[j] + self.mean(i) >= self.small:
            return False
        taken = self.early[j] + self.mean(i)
        self.join(i, j, j)
        self.early[j] = max(self.early[j], taken)
        return True

    def backwards(self, i: int) -> bool:
        """Put a small operation into the only thing it waits for, whose other outputs then come
        that much later.
        """
        if len(self.before[i]) != 1:
            return False
        (j,) = self.before[i]
        if j < 0 or self.late[j] + self.mean(i) >= self.small:
            return False
        taken = self.late[j] + self.mean(i)
        self.join(j, i, j)
        self.late[j] = max(self.late[j], taken)
        return True


def contract(graph: StepGraph, threshold: float) -> StepGraph:
    """The graph with operations shorter than ``threshold`` (a share of the mean step) merged into
    their neighbours.

    In turn, until nothing changes: (1) two operations in a chain, of which one is small, become
    one, which is exact; (2) a small operation goes into the only one that follows it, or (3) into
    the only one it waits for, as long as what one operation took in so stays below the threshold:
    by so much an input may be asked for too early, or an output come too late. The sum of the mean
    times is preserved, and the samples of a merged operation are the sums step by step. A threshold
    of 0 merges nothing.
    """
    work = _Shrinking(reduced(graph), threshold * float(graph.steps.mean()))
    changed = threshold > 0
    while changed:
        changed = False
        for i in range(len(graph.operations)):
            while i in work.samples and work.chain(i):
                changed = True
        for i in range(len(graph.operations)):
            if (
                i in work.samples
                and work.mean(i) < work.small
                and (work.onwards(i) or work.backwards(i))
            ):
                changed = True
    return _rebuilt(graph, work)


def _rebuilt(graph: StepGraph, work: _Shrinking) -> StepGraph:
    order = _topological(work)
    place = {i: k for k, i in enumerate(order)}
    operations = tuple(
        Operation(
            name=work.longest[i][1],
            samples=work.samples[i],
            after=tuple(sorted(place[j] for j in work.before[i] if j >= 0)),
            needs=tuple(sorted(-1 - j for j in work.before[i] if j < 0)),
            members=tuple(work.members[i]),
        )
        for i in order
    )
    made: dict[int, list[int]] = {k: [] for k in range(len(graph.uploads))}
    for i in order:
        for j in work.next[i]:
            if j >= work.first_upload:
                made[j - work.first_upload].append(place[i])
    uploads = tuple(replace(m, made=tuple(sorted(made[k]))) for k, m in enumerate(graph.uploads))
    return reduced(replace(graph, operations=operations, uploads=uploads))


def _topological(work: _Shrinking) -> list[int]:
    """The operations that are left, each after all it waits for, else in the order recorded."""
    waiting = {i: sum(j >= 0 for j in work.before[i]) for i in work.samples}
    ready = sorted((i for i, n in waiting.items() if n == 0), reverse=True)
    order: list[int] = []
    while ready:
        i = ready.pop()
        order.append(i)
        for j in work.next[i]:
            if j < work.first_upload:
                waiting[j] -= 1
                if waiting[j] == 0:
                    ready.append(j)
        ready.sort(reverse=True)
    return order


def ancestors(graph: StepGraph) -> list[int]:
    """For each operation those it waits for, directly or not, as bits of an integer."""
    found: list[int] = []
    for o in graph.operations:
        bits = 0
        for j in o.after:
            bits |= found[j] | 1 << j
        found.append(bits)
    return found


def received(graph: StepGraph) -> list[int]:
    """For each operation the downloads it waits for, directly or not, as bits."""
    found: list[int] = []
    for o in graph.operations:
        bits = sum(1 << k for k in set(o.needs))
        for j in o.after:
            bits |= found[j]
        found.append(bits)
    return found


def reduced(graph: StepGraph) -> StepGraph:
    """The graph without dependencies that follow from others (the transitive reduction of Aho,
    Garey and Ullman, 1972).
    """
    above, got = ancestors(graph), received(graph)
    operations = []
    for o in graph.operations:
        indirect = _together(above[j] for j in o.after)
        arrived = _together(got[j] for j in o.after)
        after = tuple(sorted({j for j in o.after if not indirect >> j & 1}))
        operations.append(
            replace(
                o, after=after, needs=tuple(sorted({k for k in o.needs if not arrived >> k & 1}))
            )
        )
    uploads = []
    for m in graph.uploads:
        indirect = _together(above[j] for j in m.made)
        uploads.append(replace(m, made=tuple(sorted({j for j in m.made if not indirect >> j & 1}))))
    return replace(graph, operations=tuple(operations), uploads=tuple(uploads))


def _together(bits: Iterable[int]) -> int:
    found = 0
    for b in bits:
        found |= b
    return found


def merged_jobs(jobs: Sequence[Job], least: float) -> tuple[Job, ...]:
    """Updates put together, in order, until each takes at least ``least`` seconds in the mean; the
    rest goes into the last one.
    """
    found: list[Job] = []
    open_: Job | None = None
    for job in jobs:
        open_ = job if open_ is None else _one_job(open_, job)
        if open_.mean >= least:
            found.append(open_)
            open_ = None
    if open_ is not None:
        found = [*found[:-1], _one_job(found[-1], open_)] if found else [open_]
    return tuple(found)


def _one_job(a: Job, b: Job) -> Job:
    name = a.name if a.mean >= b.mean else b.name
    return Job(
        name=name, samples=a.samples + b.samples, uploads=tuple(sorted({*a.uploads, *b.uploads}))
    )
