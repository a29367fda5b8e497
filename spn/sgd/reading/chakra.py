"""Steps of Chakra graphs, which record the order and the durations of operations but no timeline.

A timeline is reconstructed by list scheduling on two resources. The device runs its kernels back to
back, and the link runs one collective at a time. For example, an all-reduce of 30 ms that is issued
10 ms before the end of the backward pass blocks the worker for 20 ms. Gaps in which the device
waited for its host are not recorded, and so are missing from the step.
"""

from dataclasses import replace

import numpy as np

from spn.core.arrays import Ints
from spn.sgd.errors import make_steps_error
from spn.sgd.job.steps import NS, MeasuredStep, describe_transfer
from spn.traces.records import Kind, Layer, Trace


def read_graph_steps(trace: Trace) -> list[MeasuredStep]:
    """Return one step for each file, in which the device runs its kernels back to back."""
    layer = Layer.DEVICE if trace.on_device().any() else Layer.HOST
    is_work = (trace.layer == layer) & (trace.kind != Kind.COMMUNICATION)
    work = np.where(is_work, trace.duration_ns.clip(0), 0)
    if not np.bincount(trace.part, work, len(trace.parts)).all():
        message = f"{trace.path} does not record how long its computations take"
        help = "give the profiler's trace, or link it to the graph with chakra_trace_link"
        raise make_steps_error(message, help=help)
    steps = []
    for part in range(len(trace.parts)):
        records = np.flatnonzero(trace.part == part)
        step = _run_in_order(trace, records[np.argsort(trace.entry[records])], work, layer)
        steps.append(replace(step, worker=part, rank=part))
    return steps


def _run_in_order(trace: Trace, records: Ints, work: Ints, layer: Layer) -> MeasuredStep:
    """Schedule the records of one rank, given the nanoseconds of `work` in each record.

    As in DistributedDataParallel, collectives before the backward pass block, and the others
    overlap it. The backward pass lasts at least until the last collective is issued. What follows
    is the update, which waits for all of them. chakra-resnet50 has collectives of both kinds.
    """
    local_clock = np.cumsum(work[records]) * NS
    is_transfer = (trace.kind[records] == Kind.COMMUNICATION) & (trace.layer[records] == layer)
    backward = local_clock[trace.matching("(?i)backward|bwd")[records]]
    backward_start = float(backward[0]) if len(backward) else 0.0
    ready = np.append(backward[-1:], local_clock[is_transfer & (local_clock >= backward_start)])
    backward_end = float(ready.max() if len(ready) else local_clock[-1])
    transfers = []
    # Wall-clock time, such as `link_free`, is local time plus the time waited so far.
    waited = link_free = 0.0
    for record, issued in zip(
        records[is_transfer].tolist(), local_clock[is_transfer].tolist(), strict=True
    ):
        start = max(link_free, issued + waited)
        link_free = start + max(0, int(trace.duration_ns[record])) * NS
        finished = issued if issued < backward_start else min(link_free - waited, backward_end)
        blocked = link_free - waited - finished
        waited += blocked
        transfer = describe_transfer(trace, record, 0, issued, finished)
        transfers.append(replace(transfer, start=start, end=link_free, blocked=blocked))
    return MeasuredStep(
        number=0,
        duration=float(local_clock[-1]) + waited,
        local=float(local_clock[-1]),
        on_device=layer is Layer.DEVICE,
        optimizer=(backward_end, float(local_clock[-1])),
        backward=np.array([backward_start]),
        transfers=tuple(transfers),
    )
