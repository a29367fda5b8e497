"""From the records of a trace to the operation graph of a step.

Dependencies are the recorded ones where the format tells them (RunMetadata, timelines of
TensorFlow, Chakra). Besides these, and where there are none, an operation follows the last one that
had ended before it began, if that was so in every step: one executor keeps its order. A received
tensor without recorded use is waited for by the first operation that begins after it has arrived, a
sent one was made by the last operation that ended before it was sent. The result of collectives is
waited for by what begins after the last of them.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

import numpy as np

from spn.core.errors import DataError, make_error
from spn.sgd.opgraph import Floats, Job, Message, Operation, StepGraph
from spn.traces import NO_TIME, Collective, Kind, Layer, Trace, steps
from spn.traces.records import Flags, Ints

# formats that record dependencies
GRAPHS = ("TensorFlow RunMetadata", "TensorFlow timeline", "Chakra", "PyTorch Execution Trace")
GRADIENTS = (Collective.ALL_REDUCE, Collective.REDUCE_SCATTER)
USUAL = 0.5  # share of the steps in which something must occur to belong to a step
TRIED = 4  # operations that ended before, of which the last that did so in every step is followed
# seconds by which an end may seem to lie after what it set off: starts are rounded, ends are their
# sums
CLOCK = 2e-6

Key = tuple[str, str, int]  # role, name, and which of that name in the step


@dataclass(slots=True)
class _Part:
    """Something that occurs in a step: when, for each step (nan where it does not), and its
    bytes.
    """

    key: Key
    start: Floats
    end: Floats
    sizes: list[int] = field(default_factory=list)
    waits: Counter[Key] = field(default_factory=Counter)

    @property
    def name(self) -> str:
        _, name, number = self.key
        return name if number == 0 else f"{name} #{number + 1}"

    def size(self) -> int:
        """The usual bytes, -1 where they are unknown."""
        known = [s for s in self.sizes if s >= 0]
        return int(np.median(known)) if known else -1


@dataclass(slots=True)
class _Steps:
    """The steps of one worker in seconds from their own begin, and what occurred in them."""

    length: Floats
    parts: dict[Key, _Part]

    def of(self, role: str) -> list[_Part]:
        """What has a role and occurs in the steps usually, by its mean start."""
        usual = [
            p
            for key, p in self.parts.items()
            if key[0] == role and np.isfinite(p.end).mean() >= USUAL
        ]
        return sorted(usual, key=lambda p: (float(np.nanmean(p.start)), float(np.nanmean(p.end))))


def step_graph(
    trace: Trace, *, sizes: Mapping[str, int] | None = None, free: bool = False
) -> StepGraph:
    """The operation graph of the steps of a trace of one worker; of several ranks, of the first
    one.

    ``sizes``: bytes of tensors by name, where the trace does not tell them. ``free``: the
    operations of a graph that was recorded do not keep the order in which they ran, as on an
    executor with as many threads as they need. DataError E0805 without steps, E0840 where nothing
    is sent between nodes or no operation computes, E0841 where a size is unknown.
    """
    found = _observed(trace)
    work, down, up = found.of("work"), found.of("down"), found.of("up")
    exchanges = found.of("exchange") if not up else []
    if not work or not (down or up or exchanges):
        what = "sends anything to another node" if work else "computes"
        raise make_error(
            DataError,
            "E0840",
            f"nothing in the steps of {trace.origin.path} {what}",
            help="record a worker that exchanges gradients, with its transfers; `spn trace` "
            "lists what a trace holds",
        )
    if exchanges:
        return _with_exchanges(trace, found, work, exchanges, sizes or {}, free)
    return _with_server(trace, found, work, down, up, sizes or {}, free)


def _with_server(
    trace: Trace,
    found: _Steps,
    work: list[_Part],
    down: list[_Part],
    up: list[_Part],
    sizes: Mapping[str, int],
    free: bool,
) -> StepGraph:
    down = sorted(down, key=lambda p: float(np.nanmean(p.end)))
    waits = _waits(trace, work, down, free)
    made = _made(up, work)
    up = sorted(
        up,
        key=lambda p: (
            max((float(np.nanmean(work[i].end)) for i in made[p.key]), default=0.0),
            float(np.nanmean(p.start)),
        ),
    )
    downloads = tuple(Message(name=p.name, size=_size(trace, p, sizes)) for p in down)
    uploads = tuple(Message(name=p.name, size=_size(trace, p, sizes), made=made[p.key]) for p in up)
    updates = found.of("update")
    first = _first(found, work, waits, down)
    last = np.nanmax(np.stack([p.end for p in (*work, *down, *up, *updates)]), axis=0)
    return StepGraph(
        operations=_operations(work, waits, down, first),
        downloads=downloads,
        uploads=uploads,
        jobs=_jobs(updates, up, len(found.length)),
        begin=first + np.maximum(found.length - last, 0.0),
        steps=found.length,
        varied=_varied(down),
        notes=_notes(trace, found),
    )


def _with_exchanges(
    trace: Trace,
    found: _Steps,
    work: list[_Part],
    exchanges: list[_Part],
    sizes: Mapping[str, int],
    free: bool,
) -> StepGraph:
    """What begins after the last collective has begun and one has ended is the update (buckets are
    taken over one by one); the rest of the step's end is the begin of the next one.
    """
    done = np.nanmax(np.stack([p.end for p in exchanges]), axis=0)
    known = np.maximum(
        np.max([p.start for p in exchanges], axis=0), np.min([p.end for p in exchanges], axis=0)
    )
    after = [p for p in work if np.mean(p.start >= known) >= USUAL]
    work = [p for p in work if np.mean(p.start >= known) < USUAL]
    if not work:
        raise make_error(
            DataError,
            "E0840",
            f"nothing in the steps of {trace.origin.path} computes before its collectives",
        )
    waits = _waits(trace, work, [], free)
    made = _made(exchanges, work)
    own = (
        np.nansum(np.stack([p.end - p.start for p in after]), axis=0)
        if after
        else np.zeros(len(found.length))
    )
    first = _first(found, work, waits, [])
    last = np.fmax(done, np.nanmax(np.stack([p.end for p in work]), axis=0))
    job = Job(name="update", samples=own, uploads=tuple(range(len(exchanges))))
    return StepGraph(
        operations=_operations(work, waits, [], first),
        downloads=(),
        uploads=tuple(
            Message(name=p.name, size=_size(trace, p, sizes), made=made[p.key], least=_least(p))
            for p in exchanges
        ),
        jobs=(job,) if after else (),
        begin=first + np.maximum(found.length - last - own, 0.0),
        steps=found.length,
        exchange=True,
        notes=_notes(trace, found),
    )


# --- dependencies ---------------------------------------------------------------------------------


def _waits(
    trace: Trace, work: list[_Part], down: list[_Part], free: bool
) -> list[tuple[tuple[int, ...], tuple[int, ...]]]:
    """For each operation the operations and downloads that it waits for."""
    place = {p.key: i for i, p in enumerate(work)}
    tensor = {p.key: k for k, p in enumerate(down)}
    used = {key for p in work for key in p.waits if key in tensor}
    arrivals = _first_users(
        work, [(k, p) for p, k in ((p, tensor[p.key]) for p in down) if p.key not in used]
    )
    previous = _Previous(work)
    found = []
    for i, p in enumerate(work):
        after = {place[key] for key in p.waits if key in place and place[key] < i}
        if not free or not p.waits:
            after |= previous.of(i)
        needs = {tensor[key] for key in p.waits if key in tensor} | arrivals.get(i, set())
        found.append((tuple(sorted(after)), tuple(sorted(needs))))
    return found


class _Previous:
    """Which operation ended last before another began, and did so in every step."""

    def __init__(self, work: list[_Part]) -> None:
        self.work = work
        ends = [float(p.end.mean()) for p in work]
        self.order = sorted(range(len(work)), key=ends.__getitem__)
        self.ends = [ends[j] for j in self.order]

    def of(self, i: int) -> set[int]:
        """That operation, if there is one among the last few."""
        at = bisect_right(self.ends, float(self.work[i].start.mean()) + CLOCK)
        before = [j for j in self.order[max(0, at - TRIED - 1) : at] if j < i]
        return next(({j} for j in reversed(before) if _precedes(self.work[j], self.work[i])), set())


def _first_users(work: list[_Part], messages: list[tuple[int, _Part]]) -> dict[int, set[int]]:
    users: dict[int, set[int]] = {}
    for k, message in messages:
        later = next((i for i, p in enumerate(work) if _precedes(message, p)), None)
        if later is not None:
            users.setdefault(later, set()).add(k)
    return users


def _made(messages: list[_Part], work: list[_Part]) -> dict[Key, tuple[int, ...]]:
    """For each message the operations that must have ended before it is sent: those recorded, else
    the last that ended before.
    """
    place = {p.key: i for i, p in enumerate(work)}
    found = {}
    for m in messages:
        made = tuple(sorted(place[key] for key in m.waits if key in place))
        if not made:
            before = [(float(np.nanmean(p.end)), i) for i, p in enumerate(work) if _precedes(p, m)]
            made = (max(before)[1],) if before else ()
        found[m.key] = made
    return found


def _precedes(first: _Part, second: _Part) -> bool:
    """Whether the first had ended when the second began, in every step."""
    return bool(np.all(first.end <= second.start + CLOCK))


def _operations(
    work: list[_Part],
    waits: Sequence[tuple[tuple[int, ...], tuple[int, ...]]],
    down: list[_Part],
    first: Floats,
) -> tuple[Operation, ...]:
    return tuple(
        Operation(
            name=p.name,
            samples=_released(p, [work[j] for j in after] + [down[k] for k in needs], first),
            after=after,
            needs=needs,
        )
        for p, (after, needs) in zip(work, waits, strict=True)
    )


def _released(part: _Part, before: Sequence[_Part], first: Floats) -> Floats:
    """Seconds from when all that is waited for was there to the end, at least the recorded
    duration; 0 in steps that lack it.
    """
    ready = first.copy()
    for p in before:
        ready = np.fmax(ready, p.end)
    return np.nan_to_num(np.fmax(part.end - ready, part.end - part.start), nan=0.0)


def _first(
    found: _Steps,
    work: list[_Part],
    waits: Sequence[tuple[tuple[int, ...], tuple[int, ...]]],
    down: list[_Part],
) -> Floats:
    """When the first thing of each step begins that waits for nothing."""
    free = [
        p.start for p, (after, needs) in zip(work, waits, strict=True) if not after and not needs
    ]
    starts = np.stack([*free, *(p.start for p in down), found.length])
    return np.asarray(np.maximum(np.nanmin(starts, axis=0), 0.0))


def _varied(down: list[_Part]) -> bool:
    """Whether the downloads arrived in different orders in different steps."""
    if len(down) < 2:
        return False
    order = np.argsort(np.stack([p.end for p in down]), axis=0, kind="stable")
    return bool((order != order[:, :1]).any())


def _jobs(updates: list[_Part], up: list[_Part], n: int) -> tuple[Job, ...]:
    """The updates with the uploads that they wait for: recorded, or one for one in order, else all
    together after all uploads.
    """
    if not updates or not up:
        return ()
    tensor = {p.key: k for k, p in enumerate(up)}
    own = [tuple(sorted(tensor[key] for key in u.waits if key in tensor)) for u in updates]
    if not all(own) and len(updates) == len(up):
        own = [(k,) for k in range(len(up))]
    samples = [np.nan_to_num(u.end - u.start, nan=0.0) for u in updates]
    if not all(own):
        return (
            Job(
                name=updates[0].name, samples=np.sum(samples, axis=0), uploads=tuple(range(len(up)))
            ),
        )
    jobs = [
        Job(name=u.name, samples=s, uploads=k)
        for u, s, k in zip(updates, samples, own, strict=True)
    ]
    return tuple(sorted(jobs, key=lambda j: max(j.uploads)))


def _size(trace: Trace, part: _Part, sizes: Mapping[str, int]) -> int:
    size = sizes.get(part.name, part.size())
    if size <= 0:
        raise make_error(
            DataError,
            "E0841",
            f"{trace.origin.path} does not tell the bytes of {part.name!r}",
            help="RunMetadata does; or give the sizes of tensors by name",
        )
    return size


def _least(part: _Part) -> float:
    durations = part.end - part.start
    return float(durations[durations > 0].min(initial=np.inf)) if (durations > 0).any() else 0.0


def _notes(trace: Trace, found: _Steps) -> tuple[str, ...]:
    notes = [str(p) for p in trace.problems]
    rare = [p for p in found.parts.values() if np.isfinite(p.end).mean() < USUAL]
    if rare:
        spent = sum(float(np.nansum(p.end - p.start)) for p in rare) / float(found.length.sum())
        notes.append(
            f"{len(rare)} operations occur in fewer than half of the steps and are left out, "
            f"{100 * spent:.2g} % of the time"
        )
    return tuple(notes)


# --- records by step ------------------------------------------------------------------------------


def _observed(trace: Trace) -> _Steps:
    """What occurred in each complete step of the first rank."""
    roles = _roles(trace)
    spans = list(_spans(trace))
    parts: dict[Key, _Part] = {}
    waited = _waited(trace)
    for s, (begin, _, records) in enumerate(spans):
        keys = _keys(trace, roles, records)
        for i, key in keys.items():
            part = parts.get(key)
            if part is None:
                part = parts[key] = _Part(
                    key, np.full(len(spans), np.nan), np.full(len(spans), np.nan)
                )
            part.start[s] = (int(trace.start_ns[i]) - begin) / 1e9
            part.end[s] = part.start[s] + int(trace.duration_ns[i]) / 1e9
            part.sizes.append(int(trace.bytes[i]))
            part.waits.update(keys[j] for j in waited.get(i, ()) if j in keys)
    length = np.array([(end - begin) / 1e9 for begin, end, _ in spans])
    return _complete(_Steps(length, parts))


def _complete(found: _Steps) -> _Steps:
    """Where something that occurs usually is missing from a step, it takes its mean place there
    with no duration.
    """
    for p in found.parts.values():
        there = np.isfinite(p.end)
        if USUAL <= there.mean() < 1:
            middle = float(p.start[there].mean())
            p.start[~there], p.end[~there] = middle, middle
    return found


def _waited(trace: Trace) -> dict[int, list[int]]:
    found: dict[int, list[int]] = {}
    for after, before in trace.dependencies.tolist():
        found.setdefault(after, []).append(before)
    return found


def _keys(trace: Trace, roles: Sequence[str], records: Ints) -> dict[int, Key]:
    count: Counter[tuple[str, str]] = Counter()
    keys: dict[int, Key] = {}
    for i in records.tolist():
        role, name = roles[i], trace.operations[trace.operation[i]].removeprefix("RecvTensor ")
        if role:
            keys[i] = (role, name, count[role, name])
            count[role, name] += 1
    return keys


def _spans(trace: Trace) -> Iterator[tuple[int, int, Ints]]:
    """Begin, end and records of each complete step of the first rank: on the device from the end of
    the step before.
    """
    if not trace.timed().any():
        help = (
            "graphs of execution tell what ran and in which order, not for how long; record a "
            "profile"
        )
        raise make_error(DataError, "E0805", f"{trace.origin.path} tells no times", help=help)
    found = steps(trace)
    rank = found.rank.min(initial=2**31)
    previous: tuple[int, int, int] | None = None
    for i in np.flatnonzero(found.rank == rank).tolist():
        start, end = int(found.start[i]), int(found.start[i] + found.step[i])
        if found.on_device:
            records = _launched(trace, int(found.part[i]), start)
            if found.device_end[i] == NO_TIME:
                continue
            follows = previous is not None and previous[:2] == (
                int(found.part[i]),
                int(found.number[i]) - 1,
            )
            begin = previous[2] if previous is not None and follows else int(found.device_start[i])
            previous = (int(found.part[i]), int(found.number[i]), int(found.device_end[i]))
            yield begin, int(found.device_end[i]), records
        else:
            inside = (
                (trace.part == found.part[i])
                & (trace.start_ns >= start)
                & (trace.start_ns < end)
                & trace.timed()
            )
            yield start, end, np.flatnonzero(inside)
    if not len(found):
        raise make_error(
            DataError,
            "E0805",
            f"{trace.origin.path} has no complete step",
            help="record more steps",
        )


def _launched(trace: Trace, part: int, start: int) -> Ints:
    marks = np.flatnonzero((trace.mark_part == part) & (trace.mark_start_ns == start))
    return np.flatnonzero(
        np.isin(trace.step, marks) & (trace.layer == Layer.DEVICE) & trace.timed()
    )


# --- what a record is to the worker ---------------------------------------------------------------


def _roles(trace: Trace) -> list[str]:
    """For every record: work, down, up, exchange or update, or nothing."""
    device = bool((trace.layer == Layer.DEVICE).any())
    node = trace.node()
    at_worker = node == worker_node(trace)
    message = (trace.kind == Kind.COMMUNICATION) & trace.timed()
    incoming, outgoing = trace.collective == Collective.RECV, trace.collective == Collective.SEND
    down = _either(message & incoming & at_worker, message & outgoing & ~at_worker)
    up = _either(message & incoming & ~at_worker, message & outgoing & at_worker)
    layer = Layer.DEVICE if device else _collective_layer(trace)
    exchange = message & np.isin(trace.collective, GRADIENTS) & (trace.layer == layer)
    update = (trace.kind == Kind.UPDATE) & ~at_worker & trace.timed() & ~message
    work = _work(trace, device) & at_worker & ~message
    roles = [""] * len(trace)
    for name, flags in (
        ("work", work),
        ("update", update),
        ("down", down),
        ("up", up),
        ("exchange", exchange),
    ):
        for i in np.flatnonzero(flags).tolist():
            roles[i] = name
    return roles


def _either(first: Flags, second: Flags) -> Flags:
    """A direction is told by its receiver, else by its sender: never by both, which would count it
    twice.
    """
    return first if first.any() else second


def _collective_layer(trace: Trace) -> Layer:
    of_kind = trace.kind == Kind.COMMUNICATION
    return Layer.RANGE if (of_kind & (trace.layer == Layer.RANGE)).any() else Layer.HOST


def worker_node(trace: Trace) -> int:
    """The node that computes longest, of several ranks that of the first one, an index into the
    trace's nodes; -1 where none computes.
    """
    chosen = (trace.kind == Kind.COMPUTE) & trace.timed()
    if (trace.rank[chosen] >= 0).all():
        chosen &= trace.rank == trace.rank[chosen].min(initial=2**31 - 1)
    if (trace.layer == Layer.DEVICE).any():
        chosen &= trace.layer == Layer.DEVICE
    spent = np.bincount(
        trace.node()[chosen], weights=trace.duration_ns[chosen], minlength=len(trace.nodes)
    )
    return int(spent.argmax()) if chosen.any() else -1


def _work(trace: Trace, device: bool) -> Flags:
    """Records that are operations: kernels and copies on a device; else operators that no other
    contains; else ranges that compute.
    """
    timed = trace.timed()
    computing = np.isin(trace.kind, (Kind.COMPUTE, Kind.UPDATE, Kind.MEMORY)) & timed
    if device:
        return np.asarray(computing & (trace.layer == Layer.DEVICE))
    if trace.parts[0].format in GRAPHS:
        linked = np.zeros(len(trace), dtype=bool)
        linked[trace.dependencies.ravel()] = True
        return np.asarray(
            (computing | ((trace.kind == Kind.OTHER) & linked & timed))
            & (trace.layer != Layer.DEVICE)
        )
    hosted = computing & (trace.layer == Layer.HOST)
    return _outermost(trace, hosted if hosted.any() else computing)


def _outermost(trace: Trace, among: Flags) -> Flags:
    """Of nested records of one thread the outer ones."""
    found = np.zeros(len(trace), dtype=bool)
    reach: dict[tuple[int, int], int] = {}
    chosen = np.flatnonzero(among)
    for i in chosen[np.lexsort((-trace.duration_ns[chosen], trace.start_ns[chosen]))].tolist():
        thread, end = (
            (int(trace.part[i]), int(trace.thread[i])),
            int(trace.start_ns[i] + trace.duration_ns[i]),
        )
        if end > reach.get(thread, -(2**63)):
            found[i] = int(trace.start_ns[i]) >= reach.get(thread, -(2**63))
            reach[thread] = max(end, reach.get(thread, end))
    return found
