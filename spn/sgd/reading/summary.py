"""What ``spn trace`` shows of the files of a job, as JSON data. Times are in seconds."""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any

import numpy as np

from spn.core.arrays import Flags, Floats, Ints
from spn.core.errors import DataError
from spn.sgd.job.profile import Recording
from spn.sgd.job.steps import MeasuredStep, count_bytes
from spn.sgd.reading.read import analyse_records
from spn.sgd.reading.recording import read_recording
from spn.sgd.reading.sources import Records
from spn.sgd.reading.steps import JobSteps, read_steps
from spn.traces.collectives import collectives
from spn.traces.intervals import union
from spn.traces.records import NO_TIME, Kind, Problem, Trace
from spn.traces.steps import Steps, busy, transferred_bytes
from spn.traces.transfers import Phases, phases, receptions

Section = dict[str, Any]  # the summary or a part of it, as in its JSON output

NS = 1e9
_NO_STEPS: Section = {
    "count": 0,
    "phases": [],
    "device_period": None,
    "bytes": None,
    "left_out": [],
    "warnings": [],
}


def summarise(
    records: Records, stated: Mapping[str, int], mark: str | None, warmup: int | None
) -> tuple[Section, Recording]:
    """Return the files, records, steps, collectives, links and problems of a job, and its recording.

    The steps are those of a prediction. If that would refuse them, ``["steps"]["why"]`` gives the
    reason, and the records are still described.
    """
    trace = records.trace
    recording = read_recording(records.first_file)
    try:
        found = read_steps(trace, recording, stated, mark, warmup)
    except DataError as error:
        if mark is not None:
            raise
        (refusal, *_) = error.diagnostics
        steps = _NO_STEPS | {"why": refusal.message, "help": refusal.help}
        return _describe(trace, steps, None), recording
    if recording.facts and not trace.is_table():
        recording = replace(recording, profiled_time=found.job.step_time)
        with suppress(DataError):  # The recorder's own figures remain if the layout is in doubt.
            recording = analyse_records(records, layout=stated, mark=mark, warmup=warmup).recording
    return _describe(trace, _steps(found), found.marks), recording


def _describe(trace: Trace, steps: Section, marks: Steps | None) -> Section:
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
        "steps": steps,
        "exposed": busy(trace).exposed() / NS,
        "collectives": _collectives(trace),
        "links": _links(trace, marks),
        "problems": [_problem(p) for p in trace.problems],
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


def _problem(problem: Problem) -> Section:
    return {"what": problem.what, "count": problem.count, "example": problem.example}


def _steps(found: JobSteps) -> Section:
    steps, marks = found.job.steps, found.marks
    # Without a timeline, the size of the gradients stands for the transfers.
    sizes = [
        count_bytes(step.transfers) if found.has_timeline else found.job.size or 0 for step in steps
    ]
    numbers = [step.number for step in steps]
    return {
        "count": len(steps),
        "marked_by": found.marked_by,
        "on_device": steps[0].on_device,
        "numbers": [min(numbers), max(numbers)] if marks else [],
        "phases": [_phase(name, times) for name, times in _divide(found).items() if times.any()],
        "device_period": _mean(marks.device_periods()) if marks and steps[0].marks == 1 else None,
        "bytes": {"mean": float(np.mean(sizes)), "least": int(min(sizes)), "most": int(max(sizes))}
        if any(sizes)
        else None,
        "left_out": [_problem(p) for p in marks.problems] if marks else [],
        "warnings": list(found.job.warnings),
    }


def _divide(found: JobSteps) -> dict[str, Floats]:
    """Return the seconds of each phase in each step."""
    rows = [(s.duration, s.local, s.update, s.idle) for s in found.job.steps]
    step, local, update, wait = np.transpose(rows)
    if found.job.logged_workers or not (found.has_timeline or found.job.source):
        # The rest of a logged step may be computation or communication.
        return {"step": step, "exposed": step - local, "update": update, "wait": wait}
    times = {
        "step": step,
        "compute": local - update - wait,
        "communication": np.array([_time_transfers(s) for s in found.job.steps]),
        "exposed": step - local,
        "update": update,
        "local": local,
        "wait": wait,
    }
    return {name: np.round(values, 9).clip(0) for name, values in times.items()}


def _time_transfers(step: MeasuredStep) -> float:
    """Return the seconds in which at least one transfer of a step was active."""
    start, end = np.reshape([(t.start, t.end) for t in step.transfers], (-1, 2)).T * NS
    return union(start.round().astype(np.int64), end.round().astype(np.int64)).length() / NS


def _phase(name: str, times: Floats) -> Section:
    mean = float(times.mean())
    return {
        "name": name,
        "mean": mean,
        "cv": float(times.std()) / mean if np.ptp(times) else 0.0,
        "least": float(times.min()),
        "most": float(times.max()),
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
