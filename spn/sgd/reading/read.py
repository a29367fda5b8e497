"""Reading the files of one job as a profile.

`read_profile` parses the files with `sources`, and `analyse_records` goes through these stages:

1. `read_steps` measures the steps, with the reader that suits the format.
2. `_merge_tensor_groups` keeps one rank of each tensor-parallel group.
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
from typing import Any

import numpy as np

from spn.core.arrays import Floats
from spn.core.files import StrPath
from spn.sgd.caveat import doubt_recording
from spn.sgd.errors import make_job_error, make_steps_error
from spn.sgd.job.layout import Layout, parse_degrees
from spn.sgd.job.profile import Profile, Recording, select_typical
from spn.sgd.job.steps import NS, POINT_TO_POINT, MeasuredStep, count_as_work, merge_gradients
from spn.sgd.reading.checks import check_one_model, check_recording, check_work
from spn.sgd.reading.collectives import complete_scatters, detect_collectives
from spn.sgd.reading.groups import (
    Groups,
    ask_for_layout,
    find_subgroup_collectives,
    find_tensor_collectives,
    find_tensor_degree,
)
from spn.sgd.reading.pipelines import detect_pipeline
from spn.sgd.reading.recording import (
    apply_recording,
    divide_among_devices,
    read_recording,
    relate_pauses_to_epochs,
)
from spn.sgd.reading.servers import detect_server
from spn.sgd.reading.sources import UNUSED_LOG, Records, read_records
from spn.sgd.reading.steps import read_steps
from spn.traces.kernels import count_process_devices
from spn.traces.records import HOROVOD, Collective, Trace
from spn.traces.steps import Steps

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
    return job.with_notes(*(doubt_recording(UNUSED_LOG.format(path)) for path in unused))


def _detect_job(
    trace: Trace,
    mark: str | None,
    warmup: int | None,
    size: float | None,
    stated: Mapping[str, int],
    recording: Recording,
) -> Profile:
    """Analyse the records of one job, given the degrees of its layout that the user has `stated`."""
    found = read_steps(trace, recording, stated, mark, warmup)
    job, groups = found.job, found.groups
    if trace.origin.format == HOROVOD and groups.world is None:
        raise ask_for_layout("the timeline does not record how many ranks took part", "data=8")
    if found.has_timeline:
        steps, groups = _merge_tensor_groups(job.steps, groups)
        period = _measure_period(found.marks, steps) if found.marks else job.period
        job = replace(job, steps=steps, period=period)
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
    visible: list[str] = trace.about.get("deviceProperties", [])
    # A machine may also have a card for its display, and a job on CPUs may see idle GPUs.
    is_evident = len(set(visible)) == 1 and job.uses_gpu
    return replace(
        job,
        device_name=str(facts.get("device_name", visible[0] if is_evident else "")),
        machine_devices=facts.get("machine_devices", len(visible)),
        process_devices=facts.get("process_devices", devices),
        process_replicas=facts.get("process_replicas", replicas),
    )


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
    steps = job.steps
    size = float(merge_gradients(step.gradient_sizes for step in steps).clip(0).sum())
    passes = len(select_typical(steps)[0].backward)
    settings: dict[str, float] = {"accumulation": passes}
    if passes > 1:
        settings["microbatches"] = passes
    ratio = trace.about.get("frozen_ratio", 0.0)
    frozen = round(ratio * size) if ratio > MIN_FROZEN else 0
    return replace(job, size=size or job.size, frozen=frozen, settings=settings)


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
