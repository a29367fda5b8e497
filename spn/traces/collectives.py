"""Separation of transfer time from waiting time in collective operations.

A collective kernel runs from the arrival of its rank until all ranks have finished. The last rank
to arrive waits least, so the minimum duration over ranks is taken as the service time.
"""

import numpy as np

from spn.core.arrays import Flags, Ints
from spn.core.immutable import immutable
from spn.traces.records import Collective, Kind, Layer, Problem, Trace


@immutable(kw_only=True, eq=False)
class Collectives:
    """Collective operations matched across all ranks, in execution order.

    Attributes
    ----------
    ranks : tuple of int
        Participating ranks.
    operation : ndarray, shape (n,)
        Index into ``Trace.operations``.
    step, bytes : ndarray, shape (n,)
        Step number and message size, or -1 if unknown.
    service_ns : ndarray, shape (n,)
        Minimum duration over ranks.
    duration_ns, wait_ns : ndarray, shape (n, len(ranks))
        Duration on each rank, and its excess over the service time.
    problems : tuple of Problem
        Records that could not be matched.
    """

    ranks: tuple[int, ...]
    operation: Ints
    step: Ints
    bytes: Ints
    service_ns: Ints
    duration_ns: Ints
    problems: tuple[Problem, ...]

    def __len__(self) -> int:
        return len(self.service_ns)

    @property
    def wait_ns(self) -> Ints:
        """The duration beyond the service time, per collective and rank, in nanoseconds."""
        return self.duration_ns - self.service_ns[:, None]


def collectives(trace: Trace) -> Collectives:
    """Match collectives across ranks by pattern, size and position in the step.

    Parameters
    ----------
    trace : Trace
        Trace read from the files of all ranks.

    Returns
    -------
    Collectives
        Empty if there are fewer than two ranks. Steps whose order of collectives differs between
        ranks are omitted. Both cases are reported in ``problems``.
    """
    ranks = tuple(trace.list_ranks().tolist())
    chosen = np.flatnonzero(_collective_mask(trace))
    number = np.append(trace.mark_number, -1)[trace.step]  # Step -1 selects the appended value.
    if len(ranks) < 2 or not len(chosen):
        return _empty_result(
            ranks,
            "collective recorded on one rank only, so its waiting time is unknown",
            len(chosen),
        )
    rows: list[list[int]] = []
    unmatched = 0
    for step in np.unique(number[chosen]).tolist():
        inside = chosen[number[chosen] == step]
        lists = [inside[trace.rank[inside] == rank] for rank in ranks]
        if (
            len(
                {
                    tuple(zip(trace.collective[i].tolist(), trace.bytes[i].tolist(), strict=True))
                    for i in lists
                }
            )
            == 1
        ):
            rows += np.column_stack(lists).tolist()
        else:
            unmatched += len(inside)
    if not rows:
        return _empty_result(
            ranks, "collective whose order differs between the ranks, left out", unmatched
        )
    records = np.array(rows, dtype=np.int64)
    duration = trace.duration_ns[records]
    problem = Problem(
        what="collective whose order differs between the ranks, left out", count=unmatched
    )
    return Collectives(
        ranks=ranks,
        operation=trace.operation[records[:, 0]],
        step=number[records[:, 0]],
        bytes=trace.bytes[records[:, 0]],
        service_ns=duration.min(axis=1),
        duration_ns=duration,
        problems=(problem,) if unmatched else (),
    )


def _collective_mask(trace: Trace) -> Flags:
    """Select each collective once: as a kernel if there is a device, otherwise as a range."""
    mask = (
        (trace.kind == Kind.COMMUNICATION) & (trace.collective != Collective.NONE) & trace.timed()
    )
    mask &= (trace.collective != Collective.SEND) & (trace.collective != Collective.RECV)
    on_device = trace.on_device().any()
    return np.asarray(mask & (trace.layer == (Layer.DEVICE if on_device else Layer.RANGE)))


def _empty_result(ranks: tuple[int, ...], reason: str, count: int) -> Collectives:
    empty = np.zeros(0, dtype=np.int64)
    table = np.zeros((0, len(ranks)), dtype=np.int64)
    problems = (Problem(what=reason, count=count),) if count else ()
    return Collectives(
        ranks=ranks,
        operation=empty,
        step=empty,
        bytes=empty,
        service_ns=empty,
        duration_ns=table,
        problems=problems,
    )
