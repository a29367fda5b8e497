"""Steps, workers and gradients of a Horovod timeline, which records no computation.

A timeline (``HOROVOD_TIMELINE``) has one track for each tensor. Every gradient is reduced once in a
step, so the reductions of one tensor delimit the steps. The local time of a step is its duration
less the time in which data was being reduced. This assumes that communication overlaps no
computation, which the timeline cannot show.
"""

from dataclasses import replace

import numpy as np

from spn.core.formatting import count
from spn.sgd.caveat import doubt_recording
from spn.sgd.errors import make_steps_error
from spn.sgd.hardware.network import Level, collective_cost
from spn.sgd.job.profile import Profile
from spn.sgd.job.steps import NS
from spn.sgd.reading.groups import Groups
from spn.sgd.reading.tables import make_step, report_warmup
from spn.traces.intervals import length_before, union
from spn.traces.records import Kind, Trace
from spn.traces.steps import count_warmup, find_reduction_ends


def read_horovod(trace: Trace, groups: Groups, mark: str | None, warmup: int | None) -> Profile:
    """Read the times between the reductions of the largest tensor as steps."""
    end = trace.end_ns
    reductions = np.flatnonzero(trace.named("ALLREDUCE"))
    step_bounds = find_reduction_ends(trace)
    skipped = warmup
    if skipped is None:
        # A broadcast of the initial state follows the first step of each call to Keras's fit().
        # Start after the last such call in the first half, so that enough steps remain.
        broadcasts = np.searchsorted(step_bounds, end[trace.named("BROADCAST")])
        skipped = int(broadcasts[2 * broadcasts < len(step_bounds)].max(initial=0))
        skipped += count_warmup(np.diff(step_bounds[skipped:]))
    step_bounds = step_bounds[skipped:]
    if len(step_bounds) < 2 or len(trace.parts) > 1:
        message = f"{trace.path} does not show the repeated all-reduces of one job"
        help = "give one timeline of several steps and ranks, or instead -p compute=300ms -p size=100MB"
        raise make_steps_error(message, help=help)
    world = groups.world or 1
    # The medians leave out the metrics that are averaged after each epoch.
    sizes, _ = np.histogram(end[reductions], step_bounds, weights=trace.bytes[reductions].clip(0))
    size = float(np.quantile(sizes, 0.5, method="lower"))
    # The transfer itself is named after its backend, as in NCCL_ALLREDUCE or MPI_ALLREDUCE.
    sending = trace.matching("_ALLREDUCE$") & (trace.kind == Kind.COMMUNICATION)
    link = None
    local = periods = np.diff(step_bounds) * NS
    if size and sending.any() and world > 1:
        busy = (
            np.diff(length_before(union(trace.start_ns[sending], end[sending]), step_bounds)) * NS
        )
        local = periods - np.minimum(busy, np.median(busy))
        rate = collective_cost("all_reduce", world)[0] * size / np.median(busy)
        source = "Horovod's all-reduces, which may include waiting"
        link = Level(size=world, bandwidth=float(rate), origin="estimated", source=source)
    warnings = report_warmup(skipped, warmup)
    if mark:
        warnings.append("--mark is not used, since each gradient is reduced once in a step")
    steps = [replace(make_step(0, i, local[i], 0.0), duration=t) for i, t in enumerate(periods)]
    return Profile(
        steps=steps,
        logged_workers=world,
        size=size or None,
        link=link,
        source=(
            f"{count(len(steps), 'step')} of {count(world, 'rank')} from Horovod's all-reduces"
        ),
        notes=tuple(map(doubt_recording, warnings)),
    )
