"""Reading the files of one job as a profile.

`read_profile` parses the files with `sources`, and `analyse_records` goes through these stages:

1. `read_groups` collects what the metadata and the user say about the layout.
2. `_read_steps` measures the steps, with the reader that suits the format. One rank is kept of each
   tensor-parallel group.
3. `_count_devices` and `_count_gradients` add the GPUs, the passes of a step and the model's size.
4. `_detect_mechanism` recognises a pipeline, a parameter server or collectives from the transfers,
   and estimates the network.
5. `check_recording` warns about what the trace may misrepresent.
6. `apply_recording` adds what ``spn record`` counted, and removes the profiler's overhead.
"""

import os
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from textwrap import shorten
from typing import Any

import numpy as np

from spn.core.arrays import Floats
from spn.core.files import StrPath
from spn.core.formatting import count
from spn.core.note import Note
from spn.sgd.caveat import doubt_recording
from spn.sgd.errors import make_job_error, make_steps_error
from spn.sgd.job.layout import Layout, parse_degrees
from spn.sgd.job.profile import Profile, Recording, select_typical
from spn.sgd.job.steps import NS, POINT_TO_POINT, MeasuredStep, count_as_work, merge_gradients
from spn.sgd.reading.chakra import read_graph_steps
from spn.sgd.reading.checks import (
    check_kernels,
    check_one_model,
    check_recording,
    check_work,
    lacks_backward,
)
from spn.sgd.reading.collectives import complete_scatters, detect_collectives
from spn.sgd.reading.groups import (
    Groups,
    find_subgroup_collectives,
    find_tensor_collectives,
    find_tensor_degree,
    read_groups,
)
from spn.sgd.reading.horovod import read_horovod
from spn.sgd.reading.measurement import measure_steps
from spn.sgd.reading.pipelines import detect_pipeline, read_named_passes
from spn.sgd.reading.recording import (
    apply_recording,
    divide_among_devices,
    read_recording,
    relate_pauses_to_epochs,
    select_steps,
)
from spn.sgd.reading.servers import detect_server
from spn.sgd.reading.sources import Records, read_records
from spn.sgd.reading.tables import (
    check_level,
    check_same_columns,
    make_step,
    read_logged_job,
    report_warmup,
)
from spn.traces import steps as find_steps
from spn.traces.fitting import durations
from spn.traces.kernels import count_process_devices
from spn.traces.records import (
    GRAPH_RUN_FORMATS,
    OVERLAPPING_MARKS,
    WARMUP_STEP,
    Collective,
    Kind,
    Trace,
)
from spn.traces.steps import MISSING_TRANSFERS, PERIODIC, Steps, members
from spn.traces.table_steps import read_table_steps

Files = StrPath | Sequence[StrPath]
# Slices of a trained weight get no gradient of their own, and so seem to be frozen. Frozen bytes
# below this share of the gradients are therefore ignored. The value is a judgement.
MIN_FROZEN = 0.1


def read_profile(
    files: Files | Trace | Sequence[Trace],
    *,
    layout: Layout | Mapping[str, int] | str | None = None,
    mark: str | None = None,
    warmup: int | None = None,
    step_time: float | None = None,
    size: float | None = None,
    **options: Any,
) -> Profile:
    """Read what the traces of one training job show.

    Parameters
    ----------
    files : path, Trace or sequence of them
        Traces of one or more ranks, their folder, or a log or table of step times. Of logs that
        state different numbers of workers, the profile describes the largest.
    layout : Layout, mapping or str, optional
        Degrees of parallelism of the traced job, as in "tensor=2,data=8". Those that are left out
        are read from the trace.
    mark : str, optional
        Operation that starts each step, if steps are not detected.
    warmup : int, optional
        Number of initial steps to drop; by default those that are much slower than the rest.
    step_time : float, optional
        Seconds per step without the profiler.
    size : float, optional
        Bytes of all gradients, used only if the trace does not record them.
    **options
        As for :func:`spn.read_trace`.

    Returns
    -------
    Profile

    Raises
    ------
    DataError
        If there is no complete step (E0805), the files are of different jobs (E0840), or the layout
        is unknown or contradicts the trace (E0845).

    Examples
    --------
    >>> spn.read_profile("examples/training_trace.json.gz").layout.devices
    2
    """
    sources = [files] if isinstance(files, str | os.PathLike | Trace) else list(files)
    records = read_records(sources, options)
    return analyse_records(
        records, layout=layout, mark=mark, warmup=warmup, step_time=step_time, size=size
    )


def analyse_records(
    records: Records,
    *,
    layout: Layout | Mapping[str, int] | str | None = None,
    mark: str | None = None,
    warmup: int | None = None,
    step_time: float | None = None,
    size: float | None = None,
) -> Profile:
    """Build the profile of parsed files. The options are those of `read_profile`."""
    stated = parse_degrees(layout) if layout else {}
    trace = records.trace
    recording = read_recording(records.first_file)
    if step_time is not None:
        if trace.is_table():
            raise make_job_error("--step-time needs a profiler trace, not a log")
        recording = replace(recording, step_time=step_time, source="", jump=0.0, notes=())
    analyse = partial(_analyse, trace, records.unused, recording, mark, warmup, stated)
    job = analyse(size)
    return job if job.size else replace(job, with_size=analyse)


def _analyse(
    trace: Trace,
    unused: Sequence[str],
    recording: Recording,
    mark: str | None,
    warmup: int | None,
    stated: Mapping[str, int],
    size: float | None,
) -> Profile:
    """Build the profile of parsed records. ``Profile.with_size`` repeats this with a `size`."""
    size = size or recording.sizes.get("trainable_bytes")
    job = apply_recording(_detect_job(trace, mark, warmup, size, stated, recording), trace)
    job = divide_among_devices(job)
    job = replace(job, recording=relate_pauses_to_epochs(job.recording, job.replicas))
    warnings = (f"{path} is not used, since there is a profiler trace" for path in unused)
    return job.with_notes(*map(doubt_recording, warnings))


def _detect_job(
    trace: Trace,
    mark: str | None,
    warmup: int | None,
    size: float | None,
    stated: Mapping[str, int],
    recording: Recording,
) -> Profile:
    """Analyse the records of one job, given the degrees of its layout that the user has `stated`."""
    if any(problem.what == OVERLAPPING_MARKS for problem in trace.problems):
        message = f"the steps in {trace.path} overlap, as if several ranks had been merged"
        raise make_job_error(message, help="give one file for each rank")
    check_same_columns(trace)
    groups = read_groups(trace, stated)
    job, groups = _read_steps(trace, groups, mark, warmup, has_times=bool(recording.facts))
    job = replace(job, steps=select_steps(job.steps, recording), recording=recording)
    if not job.steps:
        help = "record at least three steps, and call profiler.step() after each"
        help = f"lower the warm-up of {warmup} steps, or {help}" if warmup else help
        raise make_steps_error(f"{trace.path} has no complete step", help=help)
    warnings = list(job.notes)
    job = _count_gradients(_count_devices(job, trace, groups), trace)
    check_work(trace, job)
    if trace.parts[0].about.get("scatters_parts"):
        job = complete_scatters(job, groups)
    job = _detect_mechanism(job, trace, groups, size)
    check_one_model(trace, job)
    if job.logged_workers > 1 and not (size or job.link):
        warnings.append(
            doubt_recording(
                f"the steps are of a run with {job.logged_workers} workers, so they already contain "
                "communication, which a model adds again: use spn predict with -p size=BYTES and "
                "--bandwidth to subtract it"
            )
        )
    has_timeline = not job.source and bool(trace.timed().any())
    warnings = [*check_recording(trace, job, has_timeline), *warnings, *job.notes]
    return replace(
        job,
        path=trace.path,
        notes=tuple(dict.fromkeys(warnings)),
    )


def _count_devices(job: Profile, trace: Trace, groups: Groups) -> Profile:
    """Add the GPUs of the machine and of a process, as recorded or else as the trace shows them."""
    facts = job.recording.facts
    devices, replicas = count_process_devices(trace)
    if devices > 1 and not groups.world:  # nn.DataParallel calls NCCL within its one process.
        job = replace(job, steps=[count_as_work(step, step.transfers) for step in job.steps])
    visible: int = trace.about.get("deviceProperties") or 0
    return replace(
        job,
        machine_devices=facts.get("machine_devices", visible),
        process_devices=facts.get("process_devices", devices),
        process_replicas=facts.get("process_replicas", replicas),
    )


def _read_steps(
    trace: Trace, groups: Groups, mark: str | None, warmup: int | None, has_times: bool
) -> tuple[Profile, Groups]:
    """Return a profile with the steps alone, and what they reveal of the layout.

    `has_times` says whether unprofiled steps were timed, so that the profiled ones may drift.
    """
    if trace.origin.format == "Horovod timeline":
        return read_horovod(trace, groups, mark, warmup), groups
    if trace.origin.format == "Chakra":
        steps, groups = _merge_tensor_groups(read_graph_steps(trace), groups)
        return Profile(steps=steps), groups
    if steps := read_named_passes(trace, groups, warmup):
        steps, groups = _merge_tensor_groups(steps, groups.with_defaults(tensor=1))
        return Profile(steps=steps, period=float(np.mean([s.duration for s in steps]))), groups
    if mark is None and (table := read_table_steps(trace, warmup)):
        return read_logged_job(trace, table, groups, warmup)
    if not (len(trace) or len(trace.mark_number)):
        durations(trace)  # raises the error that lists the invalid records
    complete = find_steps(trace, mark, warmup)
    if not len(complete):
        return Profile(steps=[]), groups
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
        return Profile(steps=steps, notes=tuple(warnings)), groups
    steps, groups = _merge_tensor_groups(measure_steps(trace, complete, mark), groups)
    period = _measure_period(complete, steps)
    return Profile(steps=steps, period=period, notes=tuple(warnings)), groups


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


def _measure_period(marks: Steps, steps: Sequence[MeasuredStep]) -> float | None:
    """Return the mean time between the ends of steps, from their marks and last kernels alone.

    The replay of a job is compared with this period, so it must not rest on the measured steps' own
    durations. `steps` only selects the marks.
    """
    periods = []
    for rank in {step.rank for step in steps}:
        numbers = np.unique([step.number for step in steps if step.rank == rank])
        of_rank = marks.rank == rank
        marks_per_step = min(step.marks for step in steps if step.rank == rank)
        follows = (np.diff(marks.number[of_rank]) == 1) & (np.diff(marks.part[of_rank]) == 0)
        starts: Floats = marks.start[of_rank]
        ends: Floats = starts + marks.step[of_rank]
        ends[:-1] = np.where(follows, starts[1:], ends[:-1])
        # A host can run far ahead of its device, also when the recording begins. Counted from the
        # first mark, the steps of deepview_cnn would take 244 ms instead of 131 ms.
        lag = np.maximum(ends, marks.device_end[of_rank]) - ends
        ends += lag
        starts = np.clip(marks.device_start[of_rank], starts, starts + lag)
        starts[1:] = np.where(follows, ends[:-1], starts[1:])
        used = np.isin(marks.number[of_rank], numbers[:, None] - np.arange(marks_per_step))
        lengths = ends - starts
        # A copy on another stream can start while the device is still busy with the step before.
        # The first step then seems too long by about the device's lag, and is left out. It would
        # raise the period of hta_ddp16_compile from 215 to 246 ms.
        if used[1:].any() and marks_per_step == 1:
            excess = lengths[0] - lengths[1:].max()
            if abs(excess - lag[0]) < lag[0] / 2:
                used[0] = False
        periods += (lengths[used] * marks_per_step * NS).tolist()
    return float(np.mean(periods)) if periods else None


def _merge_tensor_groups(
    steps: list[MeasuredStep], groups: Groups
) -> tuple[list[MeasuredStep], Groups]:
    """Let one rank stand for each tensor-parallel group, whose collectives become part of its work."""
    if not steps:
        return steps, groups
    sample = select_typical(steps)[-1]
    if "tensor" not in groups.degrees:
        collectives = find_tensor_collectives(sample, groups)
        groups = groups.with_defaults(
            tensor=find_tensor_degree(sample, collectives, groups) if collectives else 1
        )
    exchanges = [t.group for t in sample.transfers if t.pattern is Collective.ALL_TO_ALL]
    groups = groups.with_defaults(expert=max([1, *exchanges]))
    leaders: dict[tuple[int, ...], int] = {}
    merged = []
    for step in steps:
        if leaders.setdefault(groups.locate(step.rank), step.rank) == step.rank:
            without_tensor = count_as_work(step, find_tensor_collectives(step, groups))
            merged.append(
                count_as_work(without_tensor, find_subgroup_collectives(without_tensor, groups))
            )
    return merged, groups


def _count_gradients(job: Profile, trace: Trace) -> Profile:
    """Add the passes of a step, and the bytes of gradients and of frozen parameters."""
    # The rank of a server computes no gradients, and is dropped.
    training_workers = {step.worker for step in job.steps if step.has_gradients}
    steps = [s for s in job.steps if s.worker in training_workers] or job.steps
    size = float(merge_gradients(step.gradient_sizes for step in steps).clip(0).sum())
    passes = len(select_typical(steps)[0].backward)
    settings: dict[str, float] = {"accumulation": passes}
    if passes > 1:
        settings["microbatches"] = passes
    ratio = trace.about.get("frozen_ratio", 0.0)
    frozen = round(ratio * size) if ratio > MIN_FROZEN else 0
    return replace(job, steps=steps, size=size or job.size, frozen=frozen, settings=settings)


def _detect_mechanism(job: Profile, trace: Trace, groups: Groups, size: float | None) -> Profile:
    """Choose among a pipeline, a parameter server, collectives and a single worker.

    Both pipelines and servers use point-to-point messages. Unless the layout is known, several
    passes in a step are taken to be a pipeline's micro-batches.
    """
    patterns = {t.pattern for step in job.steps for t in step.transfers}
    has_messages = bool(patterns & set(POINT_TO_POINT))
    has_stages = groups.degrees.get("pipeline", 1) > 1
    if has_stages and not job.shows_passes:
        message = f"{trace.path} does not show the passes of the pipeline's micro-batches"
        help = "record CPU activity with PyTorch's profiler, or give a table of the passes"
        raise make_job_error(message, help=help)
    if has_stages or (has_messages and job.passes > 1):
        return detect_pipeline(job, groups)
    if has_messages and (job.shows_passes or patterns <= set(POINT_TO_POINT)):
        return detect_server(job, trace, groups.world or 1, size)
    if patterns:
        # A step that ZeRO skips after an overflow gathers nothing, but its stack names the
        # optimizer (deepspeed-zero1-v100).
        if trace.has_match("deepspeed/runtime/zero/stage") and "data" not in groups.degrees:
            groups = groups.with_defaults(shard=groups.complete().data)
        return detect_collectives(job, groups, size)
    # TensorFlow's all-reduce occurs in the trace, but in none of its steps (xprof-multi-worker).
    if trace.has_match("CollectiveReduce"):
        message = (
            f"no step of {trace.path} contains the exchange of gradients, so the recording "
            "ended within a step"
        )
        help = (
            "record at least three whole steps, or describe the job without a trace, as in -p "
            "compute=300ms -p size=100MB"
        )
        raise make_steps_error(message, help=help)
    layout = Layout(tensor=groups.degrees.get("tensor", 1))
    if not job.source and (world := groups.world or 1) > layout.devices:
        warning = (
            f"the job had {world} ranks, but the trace shows no exchange of gradients, so its "
            "steps are taken as the work of one worker"
        )
        job = replace(job, notes=(doubt_recording(warning),))
    # With one rank, FSDP runs no collectives, and only its ranges reveal it (torch_gloo/fsdp2_w1).
    is_sharded = trace.has_match("^FSDP::|^FullyShardedDataParallel")
    return replace(job, layout=layout, mechanism="fsdp" if is_sharded else job.mechanism)
