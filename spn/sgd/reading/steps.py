"""The steps of a job, read in the way that suits the format of its files.

``spn trace`` shows these steps, and a prediction builds its profile on them.
"""

from collections.abc import Mapping
from dataclasses import replace
from textwrap import shorten
from typing import NamedTuple

import numpy as np

from spn.core.formatting import count
from spn.core.note import Note
from spn.sgd.caveat import doubt_recording
from spn.sgd.errors import make_job_error, make_steps_error
from spn.sgd.job.profile import Profile, Recording
from spn.sgd.job.steps import NS
from spn.sgd.reading.chakra import read_graph_steps
from spn.sgd.reading.checks import check_kernels, lacks_backward
from spn.sgd.reading.groups import Groups, read_groups
from spn.sgd.reading.horovod import read_horovod
from spn.sgd.reading.measurement import measure_steps
from spn.sgd.reading.pipelines import read_named_passes
from spn.sgd.reading.recording import select_steps
from spn.sgd.reading.tables import (
    check_level,
    check_same_columns,
    make_step,
    read_logged_job,
    report_warmup,
)
from spn.traces import steps as find_steps
from spn.traces.fitting import durations
from spn.traces.records import (
    GRAPH_RUN_FORMATS,
    HOROVOD,
    OVERLAPPING_MARKS,
    WARMUP_STEP,
    Kind,
    Trace,
)
from spn.traces.steps import MISSING_TRANSFERS, PERIODIC, REDUCTIONS, Steps, members
from spn.traces.table_steps import format_sum, read_table_steps


class JobSteps(NamedTuple):
    """The steps of all traced ranks.

    Attributes
    ----------
    job : Profile
        The steps, without anything that is inferred from them.
    groups : Groups
        What the user and the files state about the layout.
    marked_by : str
        How the steps were found.
    marks : Steps or None
        The intervals between a profiler's marks, if the steps were measured within them.
    has_timeline : bool
        Whether the steps show when each transfer ran.
    """

    job: Profile
    groups: Groups
    marked_by: str
    marks: Steps | None = None
    has_timeline: bool = False


def read_steps(
    trace: Trace,
    recording: Recording,
    stated: Mapping[str, int],
    mark: str | None,
    warmup: int | None,
) -> JobSteps:
    """Return the steps of a job, given the degrees of its layout that the user has `stated`."""
    if any(problem.what == OVERLAPPING_MARKS for problem in trace.problems):
        message = f"the steps in {trace.path} overlap, as if several ranks had been merged"
        raise make_job_error(message, help="give one file for each rank")
    check_same_columns(trace)
    found = _read_format(trace, read_groups(trace, stated), mark, warmup, bool(recording.facts))
    steps = select_steps(found.job.steps, recording)
    if not steps:
        help = "record at least three steps, and call profiler.step() after each"
        help = f"lower the warm-up of {warmup} steps, or {help}" if warmup else help
        raise make_steps_error(f"{trace.path} has no complete step", help=help)
    # The rank of a server computes no gradients, and is dropped.
    training_workers = {step.worker for step in steps if step.has_gradients}
    steps = [step for step in steps if step.worker in training_workers] or steps
    return found._replace(job=replace(found.job, steps=steps, recording=recording))


def _read_format(
    trace: Trace, groups: Groups, mark: str | None, warmup: int | None, has_times: bool
) -> JobSteps:
    """`has_times` says whether unprofiled steps were timed, so that the profiled ones may drift."""
    if trace.origin.format == HOROVOD:
        return JobSteps(read_horovod(trace, groups, mark, warmup), groups, REDUCTIONS)
    if trace.origin.format == "Chakra":
        job = Profile(steps=read_graph_steps(trace))
        return JobSteps(job, groups, "taking each graph as one", has_timeline=True)
    if steps := read_named_passes(trace, groups, warmup):
        job = Profile(steps=steps, period=float(np.mean([s.duration for s in steps])))
        groups = groups.with_defaults(tensor=1)
        return JobSteps(job, groups, "the numbered passes", has_timeline=True)
    if mark is None and (table := read_table_steps(trace, warmup)):
        job, groups = read_logged_job(trace, table, groups, warmup)
        return JobSteps(job, groups, f"the rows of {format_sum(table.operations)}")
    if not (len(trace) or len(trace.mark_number)):
        durations(trace)  # raises the error that lists the invalid records
    complete = find_steps(trace, mark, warmup)
    if not len(complete):
        return JobSteps(Profile(steps=[]), groups, complete.marked_by)
    warnings = _check_marks(trace, complete, mark)
    for problem in complete.problems:
        # Other profilers routinely lose the transfers of their last step, which needs no warning.
        if problem.what == MISSING_TRANSFERS and trace.origin.format in GRAPH_RUN_FORMATS:
            message = (
                f"left out {count(problem.count, 'step')} whose transfers were not all recorded"
            )
            warnings.append(doubt_recording(f"{message}, such as {problem.example}"))
    if not has_times:
        warnings = [*_check_drift(trace, complete, warmup), *warnings]
    if not trace.timed().any():
        skipped = sum(problem.count for problem in complete.problems if problem.what == WARMUP_STEP)
        steps = [make_step(0, i, time * NS, 0.0) for i, time in enumerate(complete.step.tolist())]
        warnings += map(doubt_recording, report_warmup(skipped, warmup))
        return JobSteps(Profile(steps=steps, notes=tuple(warnings)), groups, complete.marked_by)
    job = Profile(steps=measure_steps(trace, complete, mark), notes=tuple(warnings))
    return JobSteps(job, groups, complete.marked_by, complete, has_timeline=True)


def _check_drift(trace: Trace, complete: Steps, warmup: int | None) -> list[Note]:
    """Warn if the local time of the first worker changes its level during the recording."""
    of_first_worker = (complete.rank == complete.rank[0]) & (complete.part == complete.part[0])
    earlier = np.unique(trace.mark_number[trace.mark_number < complete.number[0]])
    numbers = np.append(np.arange(warmup) if warmup else earlier, complete.number[of_first_worker])
    return check_level(complete.local[of_first_worker], numbers)


def _check_marks(trace: Trace, complete: Steps, mark: str | None) -> list[Note]:
    """Reject steps without their kernels or backward pass, and warn if they are guessed."""
    backward = trace.matching("^autograd::engine")
    step_of = members(trace, complete, mark)
    check_kernels(trace, step_of, len(complete))
    if backward.any() and step_of[backward].max() < 0:
        message = f"no step of {trace.path} contains its backward pass"
        help = "call profiler.step() after each step, or name its first operation with --mark"
        raise make_steps_error(message, help=help)
    warnings: list[Note] = []
    # Without marks, steps are guessed from a repeating operation, which may be a layer instead.
    # Optimizer calls for most repetitions confirm that they are steps (own_cluster).
    has_updates = 2 * (trace.kind == Kind.UPDATE).sum() > len(complete)
    if complete.marked_by.startswith(PERIODIC) and not has_updates:
        if lacks_backward(trace):
            message = f"{trace.path} has neither step marks nor a backward pass"
            help = "record several whole steps, or name the first operation of a step with --mark"
            raise make_steps_error(message, help=help)
        warnings.append(
            doubt_recording(
                f"the trace has no step marks, so its {len(complete)} steps are guessed from "
                f"{shorten(complete.marked_by, 120)}: check that they are not layers, and confirm with "
                "--mark"
            )
        )
    return warnings
