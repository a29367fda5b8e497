"""In which order tensors are sent, and which server holds which of them."""

from __future__ import annotations

import csv
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from spn.core.errors import DataError, closest_match, make_error
from spn.sgd.opgraph import Message, StepGraph, received

ORDERS = ("recorded", "random", "layer", "tic")
PLACEMENTS = ("round-robin", "balanced")


def one_of(what: str, value: str, known: Sequence[str], more: str = "") -> None:
    """DataError E0842 where a word is none of those known; ``more`` is what else the message
    offers.
    """
    if value not in known:
        near = closest_match(value, known)
        help = f"did you mean {near}?" if near else f"it is one of {', '.join(known)}{more}"
        raise make_error(DataError, "E0842", f"there is no {what} {value!r}", help=help)


def ordered(graph: StepGraph, order: str) -> StepGraph:
    """The graph with its downloads in another order of transmission.

    ``recorded``: as they arrived (in the mean over steps); ``layer``: as they are used, a download
    of an earlier operation first; ``tic``: by :func:`tic`; ``random`` leaves the order, since the
    net draws it anew in every step. Uploads go as they are made, in every order. DataError E0842
    for another word.
    """
    one_of("order of transmission", order, ORDERS)
    if order in ("recorded", "random"):
        return graph
    key = _uses(graph) if order == "layer" else tic(graph)
    return _permuted(graph, sorted(range(len(graph.downloads)), key=lambda k: (key[k], k)))


def _permuted(graph: StepGraph, order: Sequence[int]) -> StepGraph:
    place = {k: i for i, k in enumerate(order)}
    operations = tuple(
        replace(o, needs=tuple(sorted(place[k] for k in o.needs))) for o in graph.operations
    )
    return replace(graph, operations=operations, downloads=tuple(graph.downloads[k] for k in order))


def bucketed(graph: StepGraph, size: float) -> StepGraph:
    """The graph with its uploads joined, in the order in which they are made, until each has at
    least ``size`` bytes; the rest is the last.

    As buckets are filled by PyTorch (Li et al. 2020, doi:10.14778/3415478.3415530). ValueError for
    a size that is not positive.
    """
    if not size > 0:
        raise ValueError("a bucket has a positive size")
    groups: list[list[int]] = [[]]
    for k in range(len(graph.uploads)):
        if groups[-1] and sum(graph.uploads[i].size for i in groups[-1]) >= size:
            groups.append([])
        groups[-1].append(k)
    bucket = {k: b for b, group in enumerate(groups) for k in group}
    uploads = tuple(_joined([graph.uploads[k] for k in group]) for group in groups if group)
    jobs = tuple(
        replace(j, uploads=tuple(sorted({bucket[k] for k in j.uploads}))) for j in graph.jobs
    )
    return replace(graph, uploads=uploads, jobs=jobs)


def _joined(messages: Sequence[Message]) -> Message:
    """Some uploads as one, called as the largest."""
    made = {i for m in messages for i in m.made}
    return replace(
        max(messages, key=lambda m: m.size),
        size=sum(m.size for m in messages),
        made=tuple(sorted(made)),
    )


def _uses(graph: StepGraph) -> list[float]:
    """For each download the first operation that waits for it."""
    first = [float(len(graph.operations))] * len(graph.downloads)
    for i, o in reversed(list(enumerate(graph.operations))):
        for k in o.needs:
            first[k] = i
    return first


def tic(graph: StepGraph) -> list[float]:
    """Priorities of the downloads, least first, from the structure of the graph alone (every
    message costs 1, every operation nothing).

    A download's priority is the least number of downloads that any operation needs which needs this
    and at least one other, the "impending communication load"; one that no operation shares has the
    number of downloads of the operations that wait for it alone, which is 1. Ties go to the earlier
    use. Source: Timing-Independent Communication scheduling of Hashemi, Jyothi and Campbell,
    "TicTac: Accelerating Distributed Deep Learning with Communication Scheduling", MLSys 2019
    (arXiv 1803.03288), algorithms 1 and 3; there a download that none shares comes last, though
    nothing but it holds its operation back.
    """
    n, found = len(graph.downloads), received(graph)
    load = [float("inf")] * n
    alone = [False] * n
    for bits in set(found):
        count = bits.bit_count()
        for k in (k for k in range(n) if bits >> k & 1):
            if count > 1:
                load[k] = min(load[k], count)
            else:
                alone[k] = True
    uses = _uses(graph)
    scale = 1.0 + len(graph.operations)
    return [
        (1.0 if alone[k] else load[k] if load[k] < float("inf") else n + 1.0) + uses[k] / scale
        for k in range(n)
    ]


def placed(
    graph: StepGraph, shards: int, placement: str | Mapping[str, int] = "round-robin"
) -> dict[str, int]:
    """The server, from 0, of every tensor by name.

    ``round-robin`` deals the tensors out in the order of the graph; ``balanced`` gives the largest
    first, each to the server of fewest bytes (the greedy rule of longest processing time, at most
    4/3 of the best balance: Graham 1969); a mapping tells it. A download and an upload of the same
    bytes are of one parameter, on one server, where the name of one is in the other's, else the
    k-th in the order of use with the k-th last one made.
    DataError E0842 for a placement that is none, and for servers that are not there.
    """
    names = [m.name for m in (*graph.downloads, *graph.uploads)]
    pairs = _pairs(graph)
    if not isinstance(placement, str):
        return _given(names, pairs, shards, placement)
    one_of("placement", placement, PLACEMENTS, ", or a file of names and numbers")
    groups = _groups(graph, pairs)
    found: dict[str, int] = {}
    loads = [0] * shards
    order = (
        groups
        if placement == "round-robin"
        else sorted(groups, key=lambda g: -sum(m.size for m in g))
    )
    for i, group in enumerate(order):
        server = i % shards if placement == "round-robin" else loads.index(min(loads))
        loads[server] += sum(m.size for m in group)
        found.update({m.name: server for m in group})
    return found


def table(path: str | Path) -> dict[str, int]:
    """Names and integers from a CSV file of two columns, a first line of words left out. DataError
    E0801, E0807.
    """
    try:
        rows = [
            row for row in csv.reader(Path(path).read_text(encoding="utf-8").splitlines()) if row
        ]
    except (OSError, UnicodeDecodeError) as e:
        raise make_error(DataError, "E0801", f"{path} cannot be read: {e}") from None
    found: dict[str, int] = {}
    for i, row in enumerate(rows):
        if len(row) == 2 and row[1].strip().isdecimal():
            found[row[0].strip()] = int(row[1])
        elif i > 0:
            raise make_error(
                DataError,
                "E0807",
                f"{path}: line {i + 1} is no name and integer: {','.join(row)}",
                help="write: name,number",
            )
    return found


def _given(
    names: Sequence[str], pairs: Mapping[str, str], shards: int, placement: Mapping[str, int]
) -> dict[str, int]:
    found: dict[str, int] = {}
    partner = {**pairs, **{b: a for a, b in pairs.items()}}
    for name in names:
        server = placement.get(name, placement.get(partner.get(name, "")))
        if server is None:
            raise make_error(
                DataError,
                "E0842",
                f"the placement does not tell the server of {name!r}",
                help="name every tensor",
            )
        if not 0 <= server < shards:
            raise make_error(
                DataError,
                "E0842",
                f"the placement puts {name!r} on server {server + 1} of {shards}",
                help="servers count from 1",
            )
        found[name] = server
    return found


def _groups(graph: StepGraph, pairs: Mapping[str, str]) -> list[list[Message]]:
    """What belongs to one parameter: a download with its upload, else one alone."""
    uploads = {m.name: m for m in graph.uploads}
    groups = [[m, uploads[pairs[m.name]]] if m.name in pairs else [m] for m in graph.downloads]
    taken = set(pairs.values())
    return groups + [[m] for m in graph.uploads if m.name not in taken]


def _pairs(graph: StepGraph) -> dict[str, str]:
    """Download -> upload of the same parameter."""
    uploads = list(graph.uploads)
    pairs: dict[str, str] = {}
    for m in graph.downloads:
        alike = [u for u in uploads if u.size == m.size and (m.name in u.name or u.name in m.name)]
        if alike:
            pairs[m.name] = alike[0].name
            uploads.remove(alike[0])
    rest = [m for m in graph.downloads if m.name not in pairs]
    used = _uses(graph)
    rest.sort(key=lambda m: used[graph.downloads.index(m)])
    for m in rest:  # the gradients of the first layers are made last
        like = next((u for u in reversed(uploads) if u.size == m.size), None)
        if like is not None:
            pairs[m.name] = like.name
            uploads.remove(like)
    return pairs
