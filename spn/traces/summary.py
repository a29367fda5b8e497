"""What a trace holds, as plain figures: for tables on a screen and for JSON. All times are
seconds.
"""

from __future__ import annotations

from typing import Any

import numpy as np

from spn.core.errors import DataError
from spn.traces.collectives import collectives
from spn.traces.intervals import union
from spn.traces.records import NO_TIME, Flags, Ints, Kind, Layer, Trace
from spn.traces.steps import PHASES, Steps, busy, moved, steps
from spn.traces.transfers import Phases, phases, receptions

NS = 1e9


def summary(trace: Trace, mark: str | None = None) -> dict[str, Any]:
    """Files, nodes, ranks, records by kind, steps with their phases, collectives over all ranks,
    phases of links, and problems.

    Steps that nothing tells are an empty table with the reason under ``why``; with ``mark`` that is
    an error (E0804).
    """
    found, why = _found(trace, mark)
    return {
        "format": trace.origin.format,
        "files": [
            {"path": p.path, "format": p.format, "events": p.events, "sha256": p.sha256}
            for p in trace.parts
        ],
        "nodes": list(trace.nodes),
        "ranks": np.unique(trace.rank[trace.rank >= 0]).tolist(),
        "records": len(trace),
        "operations": len(trace.operations),
        "dependencies": len(trace.dependencies),
        "span": trace.span_ns() / NS,
        "durations": bool((trace.duration_ns > 0).any()),
        "kinds": _kinds(trace),
        "steps": _steps(found, why),
        "exposed": busy(trace).exposed() / NS,
        "collectives": _collectives(trace),
        "links": _links(trace, found),
        "problems": [
            {"what": p.what, "count": p.count, "example": p.example} for p in trace.problems
        ],
    }


def _kinds(trace: Trace) -> list[dict[str, Any]]:
    rows = []
    for kind in Kind:
        chosen = trace.kind == kind
        if chosen.any():
            device = chosen & (trace.layer == Layer.DEVICE)
            size, unknown = (
                moved(trace) if kind is Kind.COMMUNICATION else _sizes(trace.bytes[chosen])
            )
            rows.append(
                {
                    "kind": kind.name.lower(),
                    "records": int(chosen.sum()),
                    "host": _covered(trace, chosen & ~device) / NS,
                    "device": _covered(trace, device) / NS,
                    "without_size": unknown,
                    "bytes": None if size < 0 else size,
                }
            )
    return rows


def _sizes(size: Ints) -> tuple[int, int]:
    """The sum of the bytes known, -1 without any, and how many are not."""
    known = size >= 0
    return int(size[known].sum()) if known.any() else -1, int((~known).sum())


def _covered(trace: Trace, among: Flags) -> int:
    """Nanoseconds in which at least one of the records ran, added over ranks and nodes: operators
    hold others, and threads run side by side. Durations without a start are added as they are.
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


def _found(trace: Trace, mark: str | None) -> tuple[Steps | None, str]:
    try:
        return steps(trace, mark), ""
    except DataError as error:
        if mark is not None:
            raise
        return None, error.diagnostics[0].message


def _steps(found: Steps | None, why: str) -> dict[str, Any]:
    if found is None:
        return {
            "count": 0,
            "why": why,
            "phases": [],
            "device_period": None,
            "bytes": None,
            "left_out": [],
        }
    size = found.bytes[found.bytes >= 0]
    return {
        "count": len(found),
        "marked_by": found.marked_by,
        "on_device": found.on_device,
        "numbers": [int(found.number.min()), int(found.number.max())] if len(found) else [],
        "phases": [
            _phase(name, found.phase(name))
            for name in PHASES
            if len(found) and found.phase(name).any()
        ],
        "device_period": _mean(found.device_periods()),
        "bytes": {"mean": float(size.mean()), "least": int(size.min()), "most": int(size.max())}
        if len(size)
        else None,
        "left_out": [
            {"what": p.what, "count": p.count, "example": p.example} for p in found.problems
        ],
    }


def _phase(name: str, values: Ints) -> dict[str, Any]:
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


def _collectives(trace: Trace) -> dict[str, Any]:
    found = collectives(trace)
    return {
        "matched": len(found),
        "ranks": list(found.ranks),
        "service": float(found.service_ns.sum()) / NS,
        "wait": [float(w) / NS for w in found.wait_ns.sum(axis=0)] if len(found) else [],
        "problems": [{"what": p.what, "count": p.count} for p in found.problems],
    }


def _links(trace: Trace, found: Steps | None) -> list[dict[str, Any]]:
    """Per direction: phases, messages, and bytes over time of the phases whose sizes are known. A
    rate is that of the receiver: a sender's call returns once a buffer has taken the message.
    """
    told = receptions(trace)
    received = _directions(trace, phases(trace, found, among=told), True)
    sent = _directions(trace, phases(trace, found, among=~told), False)
    # without a place they are the same messages
    return received + [row for row in sent if row["source"] is not None or not received]


def _directions(trace: Trace, found: Phases, received: bool) -> list[dict[str, Any]]:
    rows = []
    for source, target in sorted(
        set(zip(found.source.tolist(), found.target.tolist(), strict=True))
    ):
        chosen = (found.source == source) & (found.target == target)
        sized = chosen & (found.bytes >= 0)
        length = float(found.length_ns[sized].sum()) / NS
        rows.append(
            {
                "source": trace.nodes[source] if source >= 0 else None,
                "target": trace.nodes[target] if target >= 0 else None,
                "phases": int(chosen.sum()),
                "messages": int(found.messages[chosen].sum()),
                "bytes": int(found.bytes[sized].sum()) if sized.any() else None,
                "rate": float(found.bytes[sized].sum()) / length if length and received else None,
            }
        )
    return rows
