"""Merging of traces stored as one file per rank or per step."""

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import replace

import numpy as np

from spn.core.arrays import Ints
from spn.core.grouping import group_pairs
from spn.traces.records import ENTRIES_PER_PART, Origin, Problem, Trace

_COLUMNS = (
    "kind",
    "layer",
    "collective",
    "group",
    "communicator",
    "rank",
    "start_ns",
    "duration_ns",
    "bytes",
    "entry",
)


def combine(traces: Sequence[Trace], path: str) -> Trace:
    """Merge traces, sorting records by start time and storing the file index in ``part``.

    Unnumbered step marks (-1, from files that hold one step each) are numbered chronologically.
    """
    if len(traces) == 1:
        return _number_marks(traces[0])
    traces = _disambiguate_nodes(traces)
    operations, of_operation = _merge_names([t.operations for t in traces])
    threads, of_thread = _merge_names([t.threads for t in traces])
    nodes, of_node = _merge_names([t.nodes for t in traces])
    thread_node = np.zeros(len(threads), dtype=np.int32)
    for i, t in enumerate(traces):
        thread_node[of_thread[i]] = of_node[i][t.thread_node]
    start = np.concatenate([t.start_ns for t in traces])
    order = np.argsort(start, kind="stable")
    position = np.argsort(order)  # the inverse permutation
    first = np.cumsum([0] + [len(t) for t in traces])
    first_mark = np.cumsum([0] + [len(t.mark_number) for t in traces])

    def concatenate(of: Callable[[int, Trace], Ints]) -> Ints:
        return np.concatenate([of(i, t) for i, t in enumerate(traces)])

    zeros = group_pairs(
        (name, i * ENTRIES_PER_PART + entries)
        for i, t in enumerate(traces)
        for name, entries in t.zeros.items()
    )
    return _number_marks(
        Trace(
            operations=operations,
            types=_merge_types(traces, operations),
            threads=threads,
            nodes=nodes,
            thread_node=thread_node,
            operation=concatenate(lambda i, t: of_operation[i][t.operation])[order],
            thread=concatenate(lambda i, t: of_thread[i][t.thread])[order],
            part=concatenate(lambda i, t: np.full(len(t), i, dtype=np.int32))[order],
            step=concatenate(
                lambda i, t: np.where(t.step >= 0, t.step + first_mark[i], -1).astype(np.int32)
            )[order],
            **{
                name: np.concatenate([getattr(t, name) for t in traces])[order] for name in _COLUMNS
            },
            dependencies=position[concatenate(lambda i, t: t.dependencies + first[i])],
            mark_number=concatenate(lambda _, t: t.mark_number),
            mark_start_ns=concatenate(lambda _, t: t.mark_start_ns),
            mark_duration_ns=concatenate(lambda _, t: t.mark_duration_ns),
            mark_part=concatenate(lambda i, t: np.full(len(t.mark_number), i, dtype=np.int32)),
            zeros={name: np.concatenate(positions) for name, positions in zeros.items()},
            problems=_merge_problems(traces),
            origin=_origin(traces, path),
            parts=tuple(t.origin for t in traces),
        )
    )


def _disambiguate_nodes(traces: Sequence[Trace]) -> list[Trace]:
    """Prefix the rank to node names, such as process IDs, that occur on several ranks.

    Names that start with a slash are job-wide TensorFlow devices and are left unchanged.
    """
    ranks = [int(_rank_of_part(t)[0]) for t in traces]
    users: dict[str, set[int]] = {}
    for rank, t in zip(ranks, traces, strict=True):
        for node in t.nodes:
            users.setdefault(node, set()).add(rank)
    return [
        _with_rank(t, rank, {n for n in t.nodes if len(users[n]) > 1 and not n.startswith("/")})
        for rank, t in zip(ranks, traces, strict=True)
    ]


def _with_rank(trace: Trace, rank: int, shared: set[str]) -> Trace:
    prefix = f"rank {rank} " if rank >= 0 else ""
    node_of = [trace.nodes[n] for n in trace.thread_node.tolist()]
    return replace(
        trace,
        nodes=tuple(prefix + n if n in shared else n for n in trace.nodes),
        threads=tuple(
            prefix + t if n in shared else t for n, t in zip(node_of, trace.threads, strict=True)
        ),
    )


def _merge_types(traces: Sequence[Trace], operations: tuple[str, ...]) -> tuple[str, ...]:
    types = dict.fromkeys(operations, "")
    for t in traces:
        types.update(
            {name: type_ for name, type_ in zip(t.operations, t.types, strict=True) if type_}
        )
    return tuple(types.values())


def _number_marks(trace: Trace) -> Trace:
    """Assign chronological numbers to the unnumbered step marks of each rank."""
    unnumbered = np.flatnonzero(trace.mark_number < 0)
    if not len(unnumbered):
        return trace
    number = trace.mark_number.copy()
    ranks = _rank_of_part(trace)[trace.mark_part]
    for rank in np.unique(ranks[unnumbered]):
        own = unnumbered[ranks[unnumbered] == rank]
        number[own[np.argsort(trace.mark_start_ns[own], kind="stable")]] = np.arange(len(own))
    return replace(trace, mark_number=number)


def _rank_of_part(trace: Trace) -> Ints:
    """Return the rank of each file, or -1 if it has none or several."""
    ranks = np.full(len(trace.parts), -1, dtype=np.int64)
    for part in range(len(trace.parts)):
        record_ranks = trace.rank[(trace.part == part) & (trace.rank >= 0)]
        if len(record_ranks) and record_ranks.min() == record_ranks.max():
            ranks[part] = record_ranks[0]
    return ranks


def _merge_names(lists: Sequence[tuple[str, ...]]) -> tuple[tuple[str, ...], list[Ints]]:
    """Return the union of the names and, for each list, its indices into the union."""
    positions: dict[str, int] = {}
    indices = [
        np.array([positions.setdefault(name, len(positions)) for name in names], dtype=np.int32)
        for names in lists
    ]
    return tuple(positions), indices


def _merge_problems(traces: Sequence[Trace]) -> tuple[Problem, ...]:
    counts: Counter[str] = Counter()
    examples: dict[str, str] = {}
    for trace in traces:
        for problem in trace.problems:
            counts[problem.what] += problem.count
            examples.setdefault(
                problem.what,
                f"{problem.example} ({trace.path})" if problem.example else trace.path,
            )
    return tuple(
        Problem(what=what, count=n, example=examples[what]) for what, n in counts.most_common()
    )


def _origin(traces: Sequence[Trace], path: str) -> Origin:
    formats = list(dict.fromkeys(t.origin.format for t in traces))
    return Origin(
        path=path,
        format=", ".join(formats),
        events=sum(t.origin.events for t in traces),
        sha256=traces[0].origin.sha256,
        about={"files": len(traces)},
    )
