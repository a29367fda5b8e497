"""Steps of Chakra graphs, which record the order and the durations of operations but no timeline."""

from __future__ import annotations

from dataclasses import replace

import numpy as np

from spn.core.arrays import Ints
from spn.core.errors import DataError, make_error
from spn.sgd.job.steps import NS, Step, describe_transfer
from spn.traces.records import Kind, Layer, Trace


def read_graph_steps(trace: Trace) -> list[Step]:
    """Return one step for each file, in which the device runs its kernels back to back."""
    layer = Layer.DEVICE if (trace.layer == Layer.DEVICE).any() else Layer.HOST
    is_work = (trace.layer == layer) & (trace.kind != Kind.COMMUNICATION)
    work = np.where(is_work, trace.duration_ns.clip(0), 0)
    if not np.bincount(trace.part, work, len(trace.parts)).all():
        message = f"{trace.origin.path} does not record how long its computations take"
        help = "give the profiler's trace, or link it to the graph with chakra_trace_link"
        raise make_error(DataError, "E0805", message, help=help)
    steps = []
    for part in range(len(trace.parts)):
        own = np.flatnonzero(trace.part == part)
        step = _run_in_order(trace, own[np.argsort(trace.entry[own])], work, layer)
        steps.append(replace(step, worker=part, rank=part))
    return steps


def _run_in_order(trace: Trace, records: Ints, work: Ints, layer: Layer) -> Step:
    """Run collectives beside the backward pass, which ends with the last. Earlier ones block."""
    clock = np.cumsum(work[records]) * NS
    is_transfer = (trace.kind[records] == Kind.COMMUNICATION) & (trace.layer[records] == layer)
    backward = clock[trace.matching("(?i)backward|bwd")[records]]
    begin = float(backward[0]) if len(backward) else 0.0
    ready = np.append(backward[-1:], clock[is_transfer & (clock >= begin)])
    end = float(ready.max() if len(ready) else clock[-1])
    transfers = []
    waited = link_free = 0.0
    for record, issued in zip(
        records[is_transfer].tolist(), clock[is_transfer].tolist(), strict=True
    ):
        start = max(link_free, issued + waited)
        link_free = start + max(0, int(trace.duration_ns[record])) * NS
        finished = issued if issued < begin else min(link_free - waited, end)
        blocked = link_free - waited - finished
        waited += blocked
        transfer = describe_transfer(trace, record, 0, issued, finished)
        transfers.append(replace(transfer, start=start, end=link_free, blocked=blocked))
    return Step(
        number=0,
        duration=float(clock[-1]) + waited,
        local=float(clock[-1]),
        on_device=layer is Layer.DEVICE,
        optimizer=(end, float(clock[-1])),
        backward=np.array([begin]),
        transfers=tuple(transfers),
    )
