"""What traces tell of the parts of a step, value by value, each with the step that it belongs to:
what distributions and links are fitted to, and what a bootstrap draws again.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

import numpy as np

from spn.core.distributions.base import Floats
from spn.core.errors import DataError, SpnError, make_error
from spn.traces.collectives import collectives
from spn.traces.records import Collective, Flags, Ints, Kind, Problem, Trace
from spn.traces.steps import MARKS, PHASES, Steps, members, steps, unknown_operation
from spn.traces.transfers import Phases, phases, receptions, transfers

NANOSECONDS = 1e9


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Sample:
    """Durations in seconds and the step of each (an index from 0, or -1 where no step is known), in
    order. ``label``: what they are.
    """

    values: Floats
    step: Ints
    label: str

    def __len__(self) -> int:
        return len(self.values)


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Messages:
    """Transfers for a link: bytes and seconds of each, its step as in :class:`Sample`, what they
    are, and ``notes`` on what was left out.
    """

    bytes: Floats
    seconds: Floats
    step: Ints
    label: str
    notes: tuple[str, ...] = ()

    def __len__(self) -> int:
        return len(self.bytes)


@dataclass(frozen=True, slots=True, kw_only=True)
class Direction:
    """The bytes that a step sends from one node to another (an unknown one is ""): the median over
    ``steps`` steps, ``odd`` of which sent something else.
    """

    source: str
    target: str
    bytes: int
    steps: int
    odd: int

    def __str__(self) -> str:
        way = (
            f" from {self.source or '?'} to {self.target or '?'}"
            if self.source or self.target
            else ""
        )
        odd = f" ({self.odd} of {self.steps} steps differ)" if self.odd else ""
        return f"{self.bytes:,} B a step{way}{odd}"


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Observed:
    """What the traces tell: the durations of every distribution by its name, the bytes a step sends
    in each direction, the messages of links (None where there are none), the number of ``steps``
    and how they were told, and what was left out.
    """

    distributions: Mapping[str, Sample]
    directions: tuple[Direction, ...]
    messages: Messages | None
    steps: int
    marked_by: str
    left_out: tuple[Problem, ...]
    notes: tuple[str, ...]


def observe(
    trace: Trace,
    wanted: Mapping[str, str],
    *,
    optional: Sequence[str] = (),
    mark: str | None = None,
    warmup: int | None = None,
) -> Observed:
    """The durations of ``wanted``, operations or phases of a step (:data:`spn.traces.steps.PHASES`)
    by the name of the distribution, and the transfers, of the complete steps of a trace; of files
    without steps (messages only, say) everything.

    An operation comes before a phase of the same name. ``optional`` names distributions that may be
    missing. ``mark`` and ``warmup`` as in :func:`spn.traces.steps.steps`. DataError E0805 where
    nothing tells the steps and an operation of a name wanted is not there either, E0804 where there
    is no such operation or phase.
    """
    found, why = _steps(trace, mark, warmup)
    step = np.full(len(trace), -1, dtype=np.int64) if found is None else members(trace, found, mark)
    used = (step >= 0) | ~_with_steps(trace, found)[trace.part]
    distributions, notes = {}, []
    for distribution, name in wanted.items():
        sample = _sample(trace, found, step, used, name)
        if sample is not None:
            distributions[distribution] = sample
            notes += _repeats(sample, distribution)
        elif distribution not in optional:
            raise _missing(trace, name, why)
    moved = _phases(trace, step, used)
    return Observed(
        distributions=distributions,
        directions=_directions(trace, found, moved),
        messages=_messages(trace, moved, used) or rounds_of_rings(trace, found),
        steps=0 if found is None else len(found),
        marked_by="" if found is None else found.marked_by,
        left_out=() if found is None else found.problems,
        notes=tuple(notes),
    )


# --- steps ----------------------------------------------------------------------------------------


def _steps(
    trace: Trace, mark: str | None, warmup: int | None
) -> tuple[Steps | None, SpnError | None]:
    try:
        return steps(trace, mark, warmup), None
    except DataError as error:
        if mark is not None:
            raise
        return None, error


def _with_steps(trace: Trace, found: Steps | None) -> Flags:
    """Which files have steps, kept or not."""
    has = np.zeros(len(trace.parts), dtype=bool)
    if found is not None:
        has[found.part] = True
        if found.marked_by == MARKS:
            has[trace.mark_part[trace.mark_duration_ns > 0]] = True
    return has


# --- durations ------------------------------------------------------------------------------------


def _sample(trace: Trace, found: Steps | None, step: Ints, used: Flags, name: str) -> Sample | None:
    """The durations of an operation, or else of a phase, None where there are none."""
    chosen = trace.select(name)
    if chosen.any():
        kept_ones = np.flatnonzero(chosen & used)
        if not len(kept_ones):
            return None
        return Sample(
            values=trace.duration_ns[kept_ones] / NANOSECONDS,
            step=step[kept_ones],
            label=f"{name} (operation)",
        )
    if found is None or name not in PHASES or not found.phase(name).any():
        return None
    where = ", on the device" if found.on_device and name != "step" else ""
    label = "step" if name == "step" else f"{name} a step{where}"
    return Sample(values=found.phase(name) / NANOSECONDS, step=np.arange(len(found)), label=label)


def _repeats(sample: Sample, distribution: str) -> list[str]:
    """A word where an operation occurs several times in a step, of which its distribution then is
    only a part.
    """
    counts = np.bincount(sample.step[sample.step >= 0])
    usual = int(np.median(counts[counts > 0])) if (counts > 0).any() else 1
    return (
        [
            f"{distribution}: {usual} records of {sample.label} in a step; the distribution is "
            "that of one of them"
        ]
        if usual > 1
        else []
    )


def _missing(trace: Trace, name: str, why: SpnError | None) -> SpnError:
    path = trace.origin.path
    if why is not None:
        message = f"{path} has neither step marks nor an operation called {name}"
        help = (
            "call profiler.step() once a step when recording, name the operation that begins a "
            "step with --mark, or say which one it is "
        )
        return make_error(
            DataError, "E0805", message, help=f"{help}with --phase, of: {_listed(trace)}"
        )
    if name in PHASES:
        help = f"say which operation it is with --phase, of: {_listed(trace)}"
        return make_error(DataError, "E0804", f"no step of {path} holds any {name}", help=help)
    return unknown_operation(trace, name)


def _listed(trace: Trace) -> str:
    counts = list(trace.counts().items())
    return (
        ", ".join(f"{op} ({n})" for op, n in counts[:8])
        + (f" and {len(counts) - 8} more" if len(counts) > 8 else "")
        or "it has none"
    )


# --- transfers ------------------------------------------------------------------------------------


def _phases(trace: Trace, step: Ints, used: Flags) -> Phases:
    """Of the receptions, or where nobody tells of these of all transfers."""
    told = receptions(trace) & used
    return phases(trace, among=told if told.any() else used, step=step)


def _messages(trace: Trace, moved: Phases, used: Flags) -> Messages | None:
    known = (moved.bytes > 0) & (moved.length_ns > 0)
    if not known.any():
        return None
    received = receptions(trace) & used
    others = transfers(trace) & used & ~received
    notes = []
    if not received.any():
        notes.append(
            "only senders tell of messages, and a sender's call returns once a buffer has taken "
            "them: the capacity is at most this"
        )
    elif others.any():
        names = ", ".join(
            sorted({trace.operations[i] for i in np.unique(trace.operation[others]).tolist()})[:4]
        )
        notes.append(
            f"{int(others.sum())} records of senders ({names}) left out: they end once a buffer "
            "has taken the message"
        )
    unknown = int((moved.bytes < 0).sum())
    if unknown:
        notes.append(f"{unknown} phases of unknown size left out")
    return Messages(
        bytes=moved.bytes[known].astype(float),
        seconds=moved.length_ns[known] / NANOSECONDS,
        step=moved.mark[known],
        label=f"phases of {int(moved.messages[known].sum())} messages",
        notes=tuple(notes),
    )


def rounds_of_rings(trace: Trace, found: Steps | None = None) -> Messages | None:
    """The rounds of all-reduces that all ranks took part in, as a ring does them: 2 (n - 1) rounds
    in which each of n ranks sends an n-th.

    Source: Patarasuk and Yuan, J. Parallel and Distributed Computing 69 (2009) 117-124.
    """
    matched = collectives(trace)
    ranks = len(matched.ranks)
    if not len(matched) or ranks < 2:
        return None
    index = {name: i for i, name in enumerate(trace.operations)}
    reducing = {
        index[trace.operations[i]]
        for i in np.unique(trace.operation[trace.collective == Collective.ALL_REDUCE]).tolist()
    }
    chosen = (
        np.isin(matched.operation, list(reducing)) & (matched.bytes > 0) & (matched.service_ns > 0)
    )
    if not chosen.any():
        return None
    numbers = (
        {} if found is None else {n: i for i, n in reversed(list(enumerate(found.number.tolist())))}
    )
    rounds = 2 * (ranks - 1)
    return Messages(
        bytes=matched.bytes[chosen] / ranks,
        seconds=matched.service_ns[chosen] / NANOSECONDS / rounds,
        step=np.array([numbers.get(n, -1) for n in matched.step[chosen].tolist()], dtype=np.int64),
        label=f"all-reduces of {ranks} ranks, each taken as {rounds} rounds of a ring",
        notes=(
            "waiting inside the all-reduces is left out: the least duration over the ranks counts",
        ),
    )


def _directions(trace: Trace, found: Steps | None, moved: Phases) -> tuple[Direction, ...]:
    """Bytes a step of each direction; without transfers between nodes those of the collectives, and
    without steps those of a message.
    """
    inside = (moved.mark >= 0) & (moved.bytes >= 0)
    if inside.any() and (moved.bytes >= 0).all():
        keys = np.stack([moved.source, moved.target, moved.mark])[:, inside]
        pairs, index = np.unique(keys, axis=1, return_inverse=True)
        sums = np.bincount(index.ravel(), moved.bytes[inside])
        ways = sorted(set(zip(pairs[0].tolist(), pairs[1].tolist(), strict=True)))
        return tuple(
            _direction(trace, way, sums[(pairs[0] == way[0]) & (pairs[1] == way[1])])
            for way in ways
        )
    if found is not None and (found.bytes >= 0).any():
        return (_median_of(found.bytes[found.bytes >= 0], "", ""),)
    sizes = trace.bytes[(trace.kind == Kind.COMMUNICATION) & (trace.bytes >= 0)]
    return (replace(_median_of(sizes, "", ""), steps=0, odd=0),) if len(sizes) else ()


def _direction(trace: Trace, way: tuple[int, int], sums: Floats) -> Direction:
    source, target = ("" if i < 0 else trace.nodes[i] for i in way)
    return _median_of(sums, source, target)


def _median_of(sizes: Ints | Floats, source: str, target: str) -> Direction:
    usual = int(np.median(sizes))
    return Direction(
        source=source, target=target, bytes=usual, steps=len(sizes), odd=int((sizes != usual).sum())
    )
