"""Busy periods ("phases") of network links.

The recorded duration of a transfer is not a service time: tensors share a connection, and the
receiver posts its request before the data is ready. Overlapping transfers are therefore merged,
and link capacity is fitted to the size and length of the resulting busy periods.
"""

from dataclasses import fields

import numpy as np

from spn.core.arrays import Flags, Ints
from spn.core.immutable import immutable
from spn.traces.records import Collective, Kind, Trace
from spn.traces.steps import MARKS, Steps, retained_marks


@immutable(kw_only=True, eq=False)
class Phases:
    """Busy periods per direction and step, as arrays of shape (n,) sorted by start time.

    Attributes
    ----------
    source, target : ndarray
        Indices into ``Trace.nodes``, or -1 if unknown. Send records do not identify the receiver.
    mark : ndarray
        Index of the step mark, or -1 outside any step.
    start_ns, length_ns : ndarray
        Time of the first request, and time from then to the last completion.
    bytes : ndarray
        Total size, or -1 if any size is unknown.
    messages : ndarray
        Number of transfers.
    """

    source: Ints
    target: Ints
    mark: Ints
    start_ns: Ints
    length_ns: Ints
    bytes: Ints
    messages: Ints

    def __len__(self) -> int:
        return len(self.start_ns)


def transfers(trace: Trace) -> Flags:
    """Return a mask of the timed point-to-point messages."""
    between = (trace.collective == Collective.SEND) | (trace.collective == Collective.RECV)
    return np.asarray((trace.kind == Kind.COMMUNICATION) & between & trace.timed())


def receptions(trace: Trace) -> Flags:
    """Return a mask of the transfers recorded by the receiver.

    These end with the last byte, whereas a send returns as soon as the message is buffered.
    """
    return np.asarray(transfers(trace) & (trace.collective == Collective.RECV))


def phases(
    trace: Trace,
    complete_steps: Steps | None = None,
    *,
    among: Flags | None = None,
    step: Ints | None = None,
) -> Phases:
    """Merge overlapping transfers of the same direction and step into busy periods.

    Parameters
    ----------
    trace : Trace
        Profiler records.
    complete_steps : Steps, optional
        If derived from the profiler's marks, only transfers in these steps are used.
    among : ndarray of bool, shape (len(trace),), optional
        Records to include.
    step : ndarray of int, shape (len(trace),), optional
        Step of each record (-1 for none), overriding ``trace.step``.

    Returns
    -------
    Phases
        One entry per busy period.
    """
    chosen_flags = transfers(trace) if among is None else transfers(trace) & among
    if complete_steps is not None and complete_steps.marked_by == MARKS:
        chosen_flags = (
            chosen_flags & np.append(retained_marks(trace, complete_steps), False)[trace.step]
        )
    chosen = np.flatnonzero(chosen_flags)
    if not len(chosen):
        empty = np.zeros(0, dtype=np.int64)
        return Phases(**{f.name: empty for f in fields(Phases)})
    node = trace.node()[chosen].astype(np.int64)
    source = _sources(trace)[chosen]
    # A record with a remote source runs on a link or at the receiver.
    sender = (trace.collective[chosen] == Collective.SEND) & (source < 0)
    source = np.where(sender, node, source)
    target = np.where(sender, -1, node)
    mark = (trace.step if step is None else step)[chosen].astype(np.int64)
    start = trace.start_ns[chosen]
    end = start + trace.duration_ns[chosen]
    size = trace.bytes[chosen]
    keys = np.stack([source, target, mark, trace.part[chosen]])
    order = np.lexsort((start, *keys))
    keys = keys[:, order]
    start = start[order]
    end = end[order]
    size = size[order]
    new = _phase_starts(np.append(True, (keys[:, 1:] != keys[:, :-1]).any(axis=0)), start, end)
    first = np.flatnonzero(new)
    unknown = np.logical_or.reduceat(size < 0, first)
    joined = Phases(
        source=keys[0, first],
        target=keys[1, first],
        mark=keys[2, first],
        start_ns=start[first],
        length_ns=np.maximum.reduceat(end, first) - start[first],
        bytes=np.where(unknown, -1, np.add.reduceat(np.maximum(size, 0), first)),
        messages=np.diff(np.append(first, len(order))),
    )
    by_start = np.argsort(joined.start_ns, kind="stable")
    return Phases(**{f.name: getattr(joined, f.name)[by_start] for f in fields(Phases)})


def _phase_starts(first: Flags, start: Ints, end: Ints) -> Flags:
    """Mark transfers that are first in their group or start after all earlier ones end."""
    new = first.copy()
    latest_end = 0
    for i, (begins, at, until) in enumerate(
        zip(first.tolist(), start.tolist(), end.tolist(), strict=True)
    ):
        new[i] = begins or at > latest_end
        latest_end = until if new[i] else max(latest_end, until)
    return new


def _sources(trace: Trace) -> Ints:
    """Return the node of each record's remote predecessor, or -1."""
    node = trace.node()
    source = np.full(len(trace), -1, dtype=np.int64)
    after, before = trace.dependencies.T
    other = node[after] != node[before]
    source[after[other]] = node[before[other]]
    return source
