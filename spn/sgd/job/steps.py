"""A recorded step, divided into local time and time blocked by communication.

A prediction replaces the traced network by another, so it must know what a worker would do without
any network. A worker is *blocked* when it does no work, a transfer is in flight, and work resumes
because that transfer ends. Everything else is *local* time, including data loading and gaps in
which a device waits for its host. Events are placed on a *local clock*, which stops while the
worker is blocked, so their positions do not depend on the network or on other workers.

For example, an all-reduce runs from 60 to 130 ms, and the update has to wait for it::

                 forward   backward   blocked   update
    wall clock  0        30         90       130      140
    local clock 0        30         90        90      100

This step has a ``duration`` of 140 ms, of which 100 ms are ``local``. Its transfer is ``issued`` at
60 ms and ``finished`` at 90 ms, and has ``blocked`` the worker for 40 ms.

:mod:`spn.sgd.reading.measurement` measures such steps in a trace. The functions here revise a step
when more is known about the job.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import field, replace
from itertools import groupby
from typing import NamedTuple

import numpy as np
from numpy.typing import ArrayLike

from spn.core.arrays import Flags, Floats, Ints
from spn.core.immutable import immutable
from spn.traces.records import Collective, Trace

NS = 1e-9  # seconds in a nanosecond, the resolution of a trace; also the floor of divisors
# A transfer that starts this soon after another is taken to have queued behind it. The value is a
# judgement: it must exceed the gap between queued kernels, but not the time to compute a bucket.
# With 0, the bandwidth of ddp-amp would triple.
MAX_BURST_GAP_NS = 100_000
POINT_TO_POINT = (Collective.SEND, Collective.RECV)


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

    @property
    def local_time(self) -> float:
        """The local time at which the worker needs a received message, or issues any other."""
        return self.finished if self.pattern is Collective.RECV else self.issued


class Launches(NamedTuple):
    """The kernels of a step and the host's waits for the device, in the host's order.

    ``host`` has the seconds for which the host works before each, under the profiler, and ``device``
    those for which each occupies the device. ``updates`` marks the ones of the optimizer.
    """

    host: Floats
    device: Floats
    waits: Flags
    updates: Flags


@immutable(kw_only=True, eq=False)
class MeasuredStep:
    """One optimizer step of one worker, in seconds.

    Attributes
    ----------
    worker, number : int
        Index of the worker in order of rank, and the profiler's step number.
    marks : int
        How many of the profiler's steps it spans. With accumulation, these may be single passes.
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
    host_update : float
        Share of that time in which an accelerator waited for an optimizer that runs on its host.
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
    launches : Launches or None
        The kernels of a step on a GPU that exchanges nothing, and has neither DDP nor FSDP.
    """

    worker: int = 0
    rank: int = -1
    stage: int = 0
    number: int
    marks: int = 1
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
    host_update: float = 0.0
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
    launches: Launches | None = None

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

    @property
    def has_gradients(self) -> bool:
        """Whether the recording shows when gradients were computed in this step."""
        return self.gradient_times.size > 0


def count_bytes(transfers: Iterable[Transfer]) -> int:
    """Return the total size of the transfers whose size is known."""
    return sum(max(t.size, 0) for t in transfers)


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


def count_as_work(step: MeasuredStep, transfers: Sequence[Transfer]) -> MeasuredStep:
    """Remove transfers from a step, and let the local clock run while it waits for them.

    This suits collectives whose cost does not change with the number of workers, such as those
    within a tensor-parallel group. Every later event is delayed by the time waited for them.
    """
    if not transfers:
        return step
    removed = set(transfers)
    # Concurrent transfers share a wait, of which each gets the part after the previous one.
    ordered = sorted(step.transfers, key=lambda t: t.end)
    ends = np.array([t.end for t in ordered])
    waits = np.minimum([t.blocked for t in ordered], np.diff(ends, prepend=0.0).clip(0))
    waits = np.where([t in removed for t in ordered], waits, 0.0)
    # Entry k is the delay of an event that follows the first k transfers.
    delays = np.minimum(np.append(0.0, np.cumsum(waits)), step.duration - step.local)
    positions = np.maximum.accumulate([t.finished for t in ordered])

    def shift(times: ArrayLike) -> Floats:
        passed = np.searchsorted(positions, times, side="right")
        return np.asarray(times + delays[passed])

    return replace(
        step,
        local=step.local + float(delays[-1]),
        optimizer=tuple(shift(np.array(step.optimizer)).tolist()),
        backward=shift(step.backward),
        gradient_times=shift(step.gradient_times),
        transfers=tuple(
            replace(t, issued=float(shift(t.issued)), finished=float(shift(t.finished)))
            for t in step.transfers
            if t not in removed
        ),
    )


def count_pauses_as_blocked(step: MeasuredStep) -> MeasuredStep:
    """Stop the local clock during the pauses of a step, once they are known to be a server's."""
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


def repeat_pass(
    step: MeasuredStep, first: float, second: float, last: float, copies: int
) -> MeasuredStep:
    """Fill the part of a step that the profiler left out with copies of the part before it.

    To keep its trace small, ``spn record`` skips the middle of a long accumulation. With forward
    passes F and backward passes B, and two copies::

        F  B F  (B F  B F)  B  update
           |     |          |
         first  second     last

    The three arguments are wall-clock seconds since the start of the step. A copy is blocked as
    long as the original, and computes for the rest of its time. Its events are rescaled to that
    time, because the skipped passes ran without the profiler's overhead.
    """
    blocked = np.reshape(step.blocked, (-1, 2))

    def measure_waits(time: float) -> float:
        """Return the blocked seconds between the start of the original and a wall-clock time."""
        return float(np.diff(blocked.clip(first, max(first, time))).sum())

    copy_duration = (last - second) / copies
    wait = min(measure_waits(second), copy_duration)
    local_first, local_last = step.backward.tolist()
    local_second = local_first + second - first - measure_waits(second)
    factor = (copy_duration - wait) / (local_second - local_first)
    copy_starts = local_second + (copy_duration - wait) * np.arange(copies)
    shift = local_second + copies * (copy_duration - wait) - local_last

    def copy_transfer(transfer: Transfer, copy: int) -> Transfer:
        waited = measure_waits(transfer.start)
        began = second + copy * copy_duration + waited + factor * (transfer.start - first - waited)
        return replace(
            transfer,
            start=began,
            end=began + transfer.end - transfer.start,
            issued=copy_starts[copy] + factor * (transfer.issued - local_first),
            finished=copy_starts[copy]
            + factor * (min(transfer.finished, local_second) - local_first),
        )

    before = [transfer for transfer in step.transfers if transfer.issued < local_second]
    copied = [
        copy_transfer(transfer, k)
        for k in range(copies)
        for transfer in before
        if transfer.issued >= local_first
    ]
    after = [
        replace(transfer, issued=transfer.issued + shift, finished=transfer.finished + shift)
        for transfer in step.transfers
        if transfer.issued >= local_last
    ]
    earliest, latest = step.gradient_times
    gradients = copy_starts[:, None] + factor * (earliest - local_first)
    return replace(
        step,
        local=step.local + shift,
        optimizer=(step.optimizer[0] + shift, step.optimizer[1] + shift),
        backward=np.array([local_first, *copy_starts, local_last + shift]),
        gradient_times=np.vstack([earliest, gradients, latest + shift]),
        transfers=(*before, *copied, *after),
    )


def merge_gradients(passes: Iterable[Ints]) -> Ints:
    """Return the sizes of all tensors that get a gradient in any of the passes.

    A trace identifies a tensor only by its size, so this is the union of multisets: (8, 4, 4) and
    (8, 2) give (2, 8, 4, 4). The longest pass keeps its order, after the tensors that it lacks. Two
    tensors of one size count as one if no pass has both.
    """
    longest, *others = sorted((sizes.tolist() for sizes in passes), key=len, reverse=True)
    for sizes in others:
        longest[:0] = (Counter(sizes) - Counter(longest)).elements()
    return np.array(longest, dtype=np.int64)


def split_runs(steps: Iterable[MeasuredStep]) -> list[list[MeasuredStep]]:
    """Split steps that are ordered by worker into those of each worker."""
    return [list(run) for _, run in groupby(steps, key=lambda step: step.worker)]
