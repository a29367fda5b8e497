"""JSON-compatible summaries of traces. Times are in seconds."""

from typing import Any

import numpy as np

from spn.core.arrays import Flags, Ints
from spn.core.errors import DataError
from spn.traces.collectives import collectives
from spn.traces.intervals import union
from spn.traces.records import NO_TIME, WARMUP_STEP, Kind, Trace
from spn.traces.steps import PHASES, Steps, busy, steps, transferred_bytes
from spn.traces.table_steps import TableSteps, format_sum, read_table_steps
from spn.traces.transfers import Phases, phases, receptions

Section = dict[str, Any]  # the summary or a part of it, as in its JSON output

NS = 1e9


def summary(trace: Trace, mark: str | None = None) -> Section:
    """Summarise the files, records, steps, collectives, links and problems of a trace.

    Parameters
    ----------
    trace : Trace
        Profiler records.
    mark : str, optional
        Operation that starts each step.

    Returns
    -------
    dict
        Times are in seconds. If no steps are detected, ``["steps"]["why"]`` gives the reason.

    Raises
    ------
    DataError
        If ``mark`` is not a timed operation of the trace (E0804).
    """
    table = complete_steps = None
    reason = ""
    try:
        if trace.is_table() and mark is None:
            table = read_table_steps(trace)
        if table is None:
            complete_steps = steps(trace, mark)
    except DataError as error:
        if mark is not None:
            raise
        reason = error.diagnostics[0].message
    return {
        "format": trace.origin.format,
        "files": [
            {"path": p.path, "format": p.format, "events": p.events, "sha256": p.sha256}
            | ({"matched": p.about["matched"]} if "matched" in p.about else {})
            for p in trace.parts
        ],
        "nodes": list(trace.nodes),
        "ranks": trace.list_ranks().tolist(),
        "records": len(trace),
        "operations": len(trace.operations),
        "dependencies": len(trace.dependencies),
        "span": trace.span_ns() / NS,
        "durations": bool((trace.duration_ns > 0).any()),
        "kinds": _kinds(trace),
        "steps": _steps(complete_steps)
        if complete_steps is not None
        else _row_steps(table, reason),
        "exposed": busy(trace).exposed() / NS,
        "collectives": _collectives(trace),
        "links": _links(trace, complete_steps),
        "problems": [
            {"what": p.what, "count": p.count, "example": p.example} for p in trace.problems
        ],
    }


def _kinds(trace: Trace) -> list[Section]:
    rows = []
    for kind in Kind:
        chosen = trace.kind == kind
        if chosen.any():
            device = chosen & trace.on_device()
            size, unknown = (
                transferred_bytes(trace)
                if kind is Kind.COMMUNICATION
                else _sizes(trace.bytes[chosen])
            )
            rows.append(
                {
                    "kind": kind.name.lower(),
                    "records": int(chosen.sum()),
                    "host": _busy_time(trace, chosen & ~device) / NS,
                    "device": _busy_time(trace, device) / NS,
                    "without_size": unknown,
                    "bytes": None if size < 0 else size,
                }
            )
    return rows


def _sizes(size: Ints) -> tuple[int, int]:
    """Return the sum of the known sizes (-1 if none) and the number of unknown sizes."""
    has_size = size >= 0
    return int(size[has_size].sum()) if has_size.any() else -1, int((~has_size).sum())


def _busy_time(trace: Trace, among: Flags) -> int:
    """Sum the busy nanoseconds over ranks and nodes, counting overlapping records once.

    Records without a start time contribute their full duration.
    """
    timed = among & trace.timed()
    place = (trace.rank.astype(np.int64) + 1) * len(trace.nodes) + trace.node()
    total = int(
        trace.duration_ns[among & (trace.start_ns == NO_TIME) & (trace.duration_ns > 0)].sum()
    )
    for one in np.unique(place[timed]).tolist():
        start = trace.start_ns[timed & (place == one)]
        total += union(start, start + trace.duration_ns[timed & (place == one)]).length()
    return total


def _row_steps(table: TableSteps | None, reason: str) -> Section:
    """Summarise the rows of a table that a prediction reads as steps, or say why there are none."""
    empty = {"count": 0, "phases": [], "device_period": None, "bytes": None, "left_out": []}
    if table is None:
        return empty | {"why": reason}
    compute, update = np.hstack([(run.compute, run.update) for run in table.runs])
    times = {"compute": compute, "update": update} if table.is_local else {"step": compute}
    skipped = sum(run.skipped for run in table.runs)
    return empty | {
        "count": len(compute),
        "marked_by": f"the rows of {format_sum(table.operations)}",
        "on_device": False,
        "numbers": [],
        "phases": [_phase(name, values) for name, values in times.items() if values.any()],
        "left_out": [{"what": WARMUP_STEP, "count": skipped, "example": ""}] if skipped else [],
    }


def _steps(complete_steps: Steps) -> Section:
    size = complete_steps.bytes[complete_steps.bytes >= 0]
    return {
        "count": len(complete_steps),
        "marked_by": complete_steps.marked_by,
        "on_device": complete_steps.on_device,
        "numbers": [int(complete_steps.number.min()), int(complete_steps.number.max())]
        if len(complete_steps)
        else [],
        "phases": [
            _phase(name, complete_steps.phase(name))
            for name in PHASES
            if len(complete_steps) and complete_steps.phase(name).any()
        ],
        "device_period": _mean(complete_steps.device_periods()),
        "bytes": {"mean": float(size.mean()), "least": int(size.min()), "most": int(size.max())}
        if len(size)
        else None,
        "left_out": [
            {"what": p.what, "count": p.count, "example": p.example}
            for p in complete_steps.problems
        ],
    }


def _phase(name: str, values: Ints) -> Section:
    mean = float(values.mean())
    return {
        "name": name,
        "mean": mean / NS,
        "cv": float(values.std()) / mean,
        "least": int(values.min()) / NS,
        "most": int(values.max()) / NS,
    }


def _mean(values: Ints) -> float | None:
    return float(values.mean()) / NS if len(values) else None


def _collectives(trace: Trace) -> Section:
    matched = collectives(trace)
    return {
        "matched": len(matched),
        "ranks": list(matched.ranks),
        "service": float(matched.service_ns.sum()) / NS,
        "wait": [float(w) / NS for w in matched.wait_ns.sum(axis=0)] if len(matched) else [],
        "problems": [{"what": p.what, "count": p.count} for p in matched.problems],
    }


def _links(trace: Trace, complete_steps: Steps | None) -> list[Section]:
    """Summarise the traffic in each direction.

    Rates are measured at the receiver, because a send returns as soon as the message is buffered.
    """
    is_reception = receptions(trace)
    received = _directions(trace, phases(trace, complete_steps, among=is_reception), True)
    sent = _directions(trace, phases(trace, complete_steps, among=~is_reception), False)
    # Sends without a source node duplicate the receptions.
    return received + [row for row in sent if row["source"] is not None or not received]


def _directions(trace: Trace, link_phases: Phases, received: bool) -> list[Section]:
    rows = []
    for source, target in sorted(
        set(zip(link_phases.source.tolist(), link_phases.target.tolist(), strict=True))
    ):
        chosen = (link_phases.source == source) & (link_phases.target == target)
        sized = chosen & (link_phases.bytes >= 0)
        length = float(link_phases.length_ns[sized].sum()) / NS
        rows.append(
            {
                "source": trace.nodes[source] if source >= 0 else None,
                "target": trace.nodes[target] if target >= 0 else None,
                "phases": int(chosen.sum()),
                "messages": int(link_phases.messages[chosen].sum()),
                "bytes": int(link_phases.bytes[sized].sum()) if sized.any() else None,
                "rate": float(link_phases.bytes[sized].sum()) / length
                if length and received
                else None,
            }
        )
    return rows
