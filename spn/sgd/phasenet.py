"""The coarse-grained graph of a step: a few phases, and what of the transfers overlaps with which
of them.

Corrections for overlap, read off the graph and the course of one undisturbed step with mean times:

- ``head``: the downloads until the first operation that waits for some can begin: nothing is
  computed before; ``rest``: all others, which come beside the ``early`` work, what is computed
  before an operation that needs the last of them;
- ``last``: the uploads that are made only when all is computed; ``first``: all others, which leave
  beside the ``late`` work, what is computed after the moment at which they would have to begin,
  sent without a pause, to end when they do;
- ``middle``: what is computed after early and before late; the updates of first and of last follow
  each on its own.

The step is then head, early beside rest, middle, late beside first and its update, last, its
update. With one worker it is as long as the fine graph's while times are near their means. With
several, each transfer is stretched by the load of the links, while which work it may overlap with
stays as it was: that is the heuristic.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

import numpy as np

from spn.sgd.opgraph import Course, Floats, Job, Message, Operation, StepGraph, received

PHASES = ("early", "middle", "late")
SAME = 1e-9  # seconds

Span = tuple[float, float]


def phases_of(
    graph: StepGraph, alone: Course, server: Mapping[str, int], shards: int
) -> tuple[StepGraph, dict[str, int]]:
    """The graph in phases, and the server of each of its messages: every phase of a transfer is
    spread over the servers as the tensors are.

    ``alone`` is the course of ``graph`` undisturbed; ``server`` tells the server (from 0) of every
    tensor.
    """
    computing = _union(
        [
            (float(end) - o.mean, float(end))
            for o, end in zip(graph.operations, alone.operations, strict=True)
        ]
    )
    joined_at = _last_needed(graph, alone)
    made_last = [t >= alone.computed - SAME for t in _made(graph, alone)]
    sending_from = min(max(joined_at, _without_pauses(alone, made_last)), alone.computed)
    early, after = (
        _both(computing, [(0.0, joined_at)]),
        _both(computing, [(joined_at, alone.computed)]),
    )
    middle, late = (
        _both(after, [(0.0, sending_from)]),
        _both(after, [(sending_from, alone.computed)]),
    )
    samples = [_samples(graph, alone, spans) for spans in (early, middle, late)]
    needed = _needed_first(graph)
    where: dict[str, int] = {}
    head = _spread("head", graph.downloads[:needed], server, shards, where)
    rest = _spread("rest", graph.downloads[needed:], server, shards, where)
    first = _spread(
        "first",
        [m for m, end in zip(graph.uploads, made_last, strict=True) if not end],
        server,
        shards,
        where,
    )
    last = _spread(
        "last",
        [m for m, end in zip(graph.uploads, made_last, strict=True) if end],
        server,
        shards,
        where,
    )
    operations = _chain(samples, len(head), len(rest))
    at_split = (max(len(operations) - 2, 0),)
    uploads = [
        *(replace(m, made=at_split) for m in first),
        *(replace(m, made=(len(operations) - 1,)) for m in last),
    ]
    phased = replace(
        graph,
        operations=operations,
        downloads=(*head, *rest),
        uploads=tuple(uploads),
        jobs=_jobs(graph.jobs, made_last, len(first), len(last)),
        varied=False,
    )
    return phased, where


def _chain(samples: Sequence[Floats], head: int, rest: int) -> tuple[Operation, ...]:
    """Early, middle and late, one after another: the first waits for the head of the downloads,
    what follows it for the rest.
    """
    found: list[Operation] = []
    for name, own in zip(PHASES, samples, strict=True):
        needs = (
            range(head) if name == "early" else range(head, head + rest) if name == "middle" else ()
        )
        found.append(
            Operation(
                name=name, samples=own, after=(len(found) - 1,) if found else (), needs=tuple(needs)
            )
        )
    return tuple(found)


def _made(graph: StepGraph, alone: Course) -> list[float]:
    """When every upload is made."""
    return [max((float(alone.operations[i]) for i in m.made), default=0.0) for m in graph.uploads]


def _without_pauses(alone: Course, made_last: Sequence[bool]) -> float:
    """From when the uploads that are not made last would be sent in one go, to end when they do;
    the end of all work if there are none.
    """
    first = [k for k, end in enumerate(made_last) if not end]
    taken = float((alone.uploads - alone.sending)[first].sum())
    return float(alone.uploads[first].max(initial=0.0)) - taken if first else alone.computed


def _last_needed(graph: StepGraph, alone: Course) -> float:
    """When the first operation begins that waits for the last download; when that arrives if none
    does.
    """
    last = len(graph.downloads) - 1
    begins = [
        float(end) - o.mean
        for o, end in zip(graph.operations, alone.operations, strict=True)
        if last in o.needs
    ]
    return min(begins) if begins else float(alone.downloads.max(initial=0.0))


def _needed_first(graph: StepGraph) -> int:
    """How many downloads, in order, must be there before an operation that waits for any can
    begin.
    """
    waits = [
        bits.bit_length()
        for bits, o in zip(received(graph), graph.operations, strict=True)
        if o.needs
    ]
    return min(waits, default=0)


def _spread(
    name: str,
    messages: Sequence[Message],
    server: Mapping[str, int],
    shards: int,
    where: dict[str, int],
) -> list[Message]:
    """Some messages as one from or to each server."""
    found = []
    for s in range(shards):
        size = sum(m.size for m in messages if server[m.name] == s)
        if size > 0:
            label = name if shards == 1 else f"{name} {s + 1}"
            where[label] = s
            found.append(Message(name=label, size=size))
    return found


def _jobs(jobs: Sequence[Job], made_last: Sequence[bool], first: int, last: int) -> tuple[Job, ...]:
    """The updates as two: those that wait for no upload made last, and all others. ``first`` and
    ``last`` count the messages of the two.
    """
    found = []
    for name, own, uploads in (
        ("update", [j for j in jobs if not any(made_last[k] for k in j.uploads)], range(first)),
        (
            "last update",
            [j for j in jobs if any(made_last[k] for k in j.uploads)],
            range(first, first + last),
        ),
    ):
        if own:
            found.append(
                Job(
                    name=name,
                    samples=np.sum([j.samples for j in own], axis=0),
                    uploads=tuple(uploads),
                )
            )
    return tuple(found)


def _samples(graph: StepGraph, alone: Course, spans: Sequence[Span]) -> Floats:
    """Seconds of computing in some spans of the step, one a step: of every operation the part of it
    that lies in them, scaled to the time that passes there where operations run side by side.
    """
    total = np.zeros(len(graph.steps))
    for o, end in zip(graph.operations, alone.operations.tolist(), strict=True):
        own = [(end - o.mean, end)]
        if o.mean > 0:
            total = total + o.samples * (_length(_both(own, spans)) / o.mean)
    mean = float(total.mean())
    return total * (_length(spans) / mean) if mean > 0 else total


# --- spans of time, in order and apart ------------------------------------------------------------


def _union(spans: Sequence[Span]) -> list[Span]:
    found: list[Span] = []
    for begin, end in sorted(spans):
        if found and begin <= found[-1][1]:
            found[-1] = (found[-1][0], max(end, found[-1][1]))
        elif end > begin:
            found.append((begin, end))
    return found


def _both(a: Sequence[Span], b: Sequence[Span]) -> list[Span]:
    pairs = ((max(x[0], y[0]), min(x[1], y[1])) for x in a for y in b)
    return sorted((begin, end) for begin, end in pairs if end > begin)


def _length(spans: Sequence[Span]) -> float:
    return sum(end - begin for begin, end in spans)
