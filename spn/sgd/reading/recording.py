"""What ``spn record`` adds to a trace, and the removal of profiler overhead.

A profiler slows the job that it observes, and sees only a few steps. The recorder therefore also
times many steps without the profiler (``rank0.steps.csv``), and writes facts such as the batch size
and the bytes of the parameters (``rank0.recording.json``).

`read_recording` estimates the step time of a long run from the timed steps. It separates *pauses*,
such as evaluations and checkpoints, and looks for a lasting change of speed. `apply_recording` then
scales the local work of the profiled steps to that time. If a profiled step takes 120 ms, of which
20 ms are blocked by communication, and a timed step takes 100 ms, the factor is 80 / 100.
"""

import csv
import json
import math
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np

from spn.core.arrays import Flags, Floats, Ints
from spn.core.errors import DataError, make_error
from spn.core.files import decode_text, read_input
from spn.core.formatting import count, format_seconds
from spn.core.note import Note
from spn.recorder import FORMAT
from spn.sgd.caveat import doubt_recording, make_caveat
from spn.sgd.errors import make_steps_error
from spn.sgd.job.profile import (
    RECORDED_SIZES,
    Block,
    OperationGraph,
    Profile,
    Recording,
    select_typical,
)
from spn.sgd.job.schedule import find_schedule
from spn.sgd.job.slow_steps import find_level_change
from spn.sgd.job.steps import NS, MeasuredStep
from spn.sgd.job.variation import FEW_STEPS
from spn.sgd.mechanism import ZERO_STAGES, Trait
from spn.traces import Layer, Trace

# The thresholds are judgements, unless they name a source.

# A step contains a pause if it takes this multiple of the 95th percentile. Relative to the median,
# regular waits for the data loader would count as pauses too.
MIN_PAUSE_RATIO = 3
MIN_PAUSE_SHARE = 0.75  # A profiled step has a pause if it is longer by this share of the mean one.
# Rough seconds that the profiler adds to an operator. They only decide whether to warn.
OPERATOR_COST = 2e-6
DETAILED_OPERATOR_COST = 5e-6  # with stacks or memory
MAX_OVERHEAD = 0.05  # share of a step that the profiler may add without a warning
MIN_LEVEL_EFFECT = 0.1  # share of the mean step from which an ignored change of speed is reported
# A new speed is lasting if it covers this share of the timed steps. The value must be below a half,
# because with --stop just under half of the steps follow the profile.
MIN_LASTING_SHARE = 1 / 3
MIN_JUMP = 0.02  # A smaller relative slowdown after the profile is treated as noise.
_STATE_SIZES = ("trainable_bytes", "frozen_bytes", "other_bytes", "optimizer_bytes")
MAX_ROUNDING = 0.02  # relative distance within which a mean batch size is rounded to an integer
_COUNTS = (
    "batch_size",
    "input_size",
    "accumulation",
    "dataset_size",
    "local_world_size",
    "machine_devices",
    "memory_bandwidth",
    "process_devices",
    "process_replicas",
    "steps_before_profile",
)


def read_recording(trace: Path) -> Recording:
    """Read what the recorder wrote beside a trace, if anything.

    One rank is enough, because ranks that wait for each other have the same mean step time.
    """
    stem = trace.parent / trace.name.partition(".")[0]
    file = Path(f"{stem}.recording.json")
    if not file.exists():
        return Recording()
    try:
        facts = json.loads(read_input(file))
        _check_format(facts, file)
        sizes = {key: int(facts[key]) for key in RECORDED_SIZES if key in facts}
        facts |= {key: int(facts[key]) for key in _COUNTS if key in facts}
        blocks = tuple(
            Block(*(int(b[key]) for key in Block._fields)) for b in facts.get("blocks", ())
        )
        facts |= _count_local_ranks(file, facts)
        rows = list(csv.DictReader(decode_text(read_input(f"{stem}.steps.csv")).splitlines()))
        times = np.array([float(row["duration_s"]) for row in rows])
        numbers = np.array([int(row.get("step", i)) for i, row in enumerate(rows)])
        counts = np.array([[int(row.get(n, 0)) for n in ("samples", "tokens")] for row in rows])
    except (KeyError, OSError, TypeError, ValueError) as error:
        message = f"the recording in {file.parent} is damaged: {error}"
        raise make_error(DataError, "E0802", message, help="copy or record it again") from None
    # If a script reset its statistics, spn 0.4 recorded a peak that lacks even the gradients.
    if "machine_devices" not in facts and rows and rows[0].get("world_size") == "1":
        min_peak = sum(sizes.get(key, 0) for key in _STATE_SIZES) + sizes.get("trainable_bytes", 0)
        if sizes.get("peak_memory_bytes", min_peak) < min_peak:
            del sizes["peak_memory_bytes"]
    if not rows:
        message = f"the recording in {file.parent} has no steps"
        help = "record a longer run, without the script's own profiler"
        raise make_steps_error(message, help=help)
    is_pause = times > MIN_PAUSE_RATIO * np.quantile(times, 0.95, method="lower")
    usual = times[~is_pause]
    start, jump, doubts = _find_lasting_level(usual, numbers[~is_pause], facts)
    lasting = usual[start:]
    samples, tokens, filling = _count_full_step(counts[~is_pause][start:])
    recording = Recording(
        step_time=float(lasting.mean()) / filling,
        source=f"mean of {count(len(lasting), 'step')} in {format_seconds(lasting.sum())}",
        jump=jump,
        times=usual,
        numbers=numbers[~is_pause],
        samples=samples,
        tokens=tokens,
        batch=facts.get("batch_size"),
        blocks=blocks,
        sizes=sizes,
        facts=facts,
        notes=(*map(doubt_recording, _warn_incomplete(file.parent, facts)), *doubts),
    )
    return _add_pauses(recording, times, numbers, is_pause) if is_pause.any() else recording


def _count_local_ranks(file: Path, facts: Mapping[str, Any]) -> dict[str, int]:
    """Return the ``local_world_size``, if more ranks recorded the same host than it states.

    ``torch.multiprocessing.spawn`` tells its processes nothing, and they may inherit Slurm's count
    of one task per node.
    """
    ranks = 0
    for other in file.parent.glob("rank*.recording.json"):
        with suppress(OSError, ValueError, KeyError, TypeError):  # Only `file` has to be intact.
            ranks += json.loads(read_input(other))["host"] == facts["host"]
    # Containers on several machines can have the same name.
    ranks = min(ranks, facts.get("machine_devices") or ranks)
    return {"local_world_size": ranks} if ranks > facts.get("local_world_size", 1) else {}


def _check_format(facts: Mapping[str, Any], file: Path) -> None:
    if "format" in facts and facts["format"] > FORMAT:
        message = (
            f"the recording in {file.parent} has format {facts['format']}, which is newer than "
            f"this version of spn can read (up to format {FORMAT})"
        )
        raise make_error(DataError, "E0802", message, help="upgrade spn")


def _count_full_step(counts: Ints) -> tuple[float, float, float]:
    """Return the samples and tokens of a full step, and how full the mean step is.

    An epoch of 160 samples in batches of 64 takes as long as 2.5 full steps. If most steps differ
    in their samples, the mean one counts as full.
    """
    counted = counts[counts[:, 0] > 0]
    if not len(counted):
        return 0.0, 0.0, 1.0
    samples, tokens = counted.mean(axis=0).tolist()
    full = float(np.median(counted[:, 0]))
    if np.mean(counted[:, 0] == full) <= 0.5:
        full = samples
    return full, tokens * full / samples, samples / full


def _add_pauses(recording: Recording, times: Floats, numbers: Ints, is_pause: Flags) -> Recording:
    """Describe all pauses by one duration and one interval, keeping their cost per step."""
    excess = np.where(is_pause, times - recording.times.mean(), 0.0)
    interval = _find_period(numbers, is_pause)
    regular = is_pause
    if not interval:  # Short stalls must not hide the period of the long pauses.
        regular = excess > excess.max() / 2
        interval = _find_period(numbers, regular) or len(times) / int(regular.sum())
    pause = float(excess[regular].mean() + excess[~regular].sum() * interval / len(times))
    only_pause = int(numbers[regular][0]) if regular.sum() == 1 else None
    return replace(recording, pause=pause, pause_every=interval, only_pause=only_pause)


def _find_period(numbers: Ints, is_pause: Flags) -> float:
    """Return the steps between pauses, or 0 if they are irregular."""
    paused = numbers[is_pause]
    # A pause after step 100 is part of step 101. A resumed job counts from another step.
    for period in (np.gcd.reduce(paused - 1), np.gcd.reduce(paused - paused[0])):
        if period > 0 and np.array_equal((numbers - paused[0]) % period == 0, is_pause):
            return float(period)
    return 0.0


def _warn_incomplete(folder: Path, facts: Mapping[str, object]) -> Iterator[str]:
    if step := facts.get("next_phase"):
        yield (
            f"the job changed its optimizer or its trained parameters after step {step}, and only the "
            f"steps before are modelled: for the others, run `spn record --warmup {step}`"
        )
    if later := sorted({str(file.parent) for file in folder.glob("version_*/rank*.gz")}):
        yield f"this is the first recording in {folder}: for a later one, give {' or '.join(later)}"


def _find_lasting_level(
    times: Floats, numbers: Ints, facts: Mapping[str, Any]
) -> tuple[int, float, list[Note]]:
    """Return the index from which steps stand for a long run, the jump at the profile, and doubts.

    A GPU that has heated up stays slow. On a CPU, levels come and go with other processes.
    """
    is_gpu = facts.get("device") == "cuda"
    latest_start = (1 - MIN_LASTING_SHARE) * len(times) if is_gpu else 0
    change = find_level_change(times)
    profile_index = facts.get("steps_before_profile", 0)
    if change <= profile_index and 0 < profile_index <= latest_start:
        # The position of the profile is known, so a much smaller jump can be detected there. Most
        # of the steps after it must be slower than nine tenths of those before.
        after = np.median(times[profile_index : 2 * profile_index])
        jump = after / np.median(times[:profile_index]) - 1
        if jump > MIN_JUMP and after > np.quantile(times[:profile_index], 0.9):
            return profile_index, float(jump), []
    after = times[change:].mean()
    effect = abs(after / times.mean() - 1)
    if 0 < change <= latest_start:
        start = change
        advice = "the later time is used: to use another, give --step-time"
    elif effect > MIN_LEVEL_EFFECT and (is_gpu or len(times) - change >= FEW_STEPS):
        start = 0
        advice = "their mean is used: if that lasts, give it as --step-time"
    else:
        return 0, 0.0, []
    message = (
        f"steps take {format_seconds(times[:change].mean())} at first and "
        f"{format_seconds(after)} from step {numbers[change]}, and {advice}"
    )
    return start, 0.0, [doubt_recording(message, effect)]


def _explain_jump(job: Profile) -> Recording:
    """Undo a jump at the profile if CUPTI, CUDA's tracing library, can have caused it.

    It stays attached after a profile, and slows only the host.
    """
    recording = job.recording
    if not (recording.jump and recording.step_time):
        return recording
    later = recording.step_time
    earlier = later / (1 + recording.jump)
    # A slower host shows as gaps between kernels. These must explain at least half of the jump.
    if 2 * _measure_host_gaps(job) > later - earlier:
        recording = replace(recording, step_time=earlier, source="as before the profile")
        choice = (
            "earlier time is used, since the profiler's CUPTI stays attached and slows the host"
        )
    else:
        choice = "later time is used, since the profiler is unlikely to be the cause"
    message = (
        f"steps take {format_seconds(earlier)} before the profile and {format_seconds(later)} "
        f"after it. The {choice}: time the job without spn record, and give that as --step-time"
    )
    return replace(recording, notes=(*recording.notes, doubt_recording(message, recording.jump)))


def _measure_host_gaps(job: Profile) -> float:
    """Return the mean seconds per step in which the device waited for its host to launch work."""
    return job.average(lambda step: step.idle - step.loading)


def select_steps(steps: list[MeasuredStep], recording: Recording) -> list[MeasuredStep]:
    """Leave out the profiled steps with a pause, and join passes that share their samples.

    The three backward passes of a GAN are not an accumulation that more workers could divide.
    """
    if recording.pause and steps:
        limit = min(step.duration for step in steps) + MIN_PAUSE_SHARE * recording.pause
        paused = {step.number for step in steps if step.duration > limit}
        steps = [step for step in steps if step.number not in paused] or steps
    if not (recording.facts and steps):
        return steps
    takes_all_samples = recording.facts.get("input_size") == round(recording.samples)
    is_accumulated = recording.facts.get("accumulation", 1) > 1
    if select_typical(steps)[0].early_updates or (takes_all_samples and not is_accumulated):
        return [
            replace(s, backward=s.backward[:1], gradient_times=s.gradient_times[-1:]) for s in steps
        ]
    return steps


def _complete_old_recording(job: Profile, recording: Recording, trace: Trace) -> Recording:
    """Count in the trace what the recorder of spn 0.3 did not."""
    gaps = np.diff([step.number for step in job.runs[0]])
    calls = int(np.median(gaps)) if len(gaps) else 1  # It ended a step with each optimizer call.
    if calls > 1 and recording.step_time and recording.source:
        step_time = calls * recording.step_time
        pause_every = recording.pause_every / calls
        recording = replace(
            recording, step_time=step_time, pause_every=pause_every, times=np.zeros(0)
        )
    is_load = trace.matching(r"^enumerate\(DataLoader\)") & (trace.part == 0) & (trace.step >= 0)
    if recording.batch and is_load.any():
        loads = np.median(np.unique(trace.step[is_load], return_counts=True)[1])
        recording = replace(recording, samples=recording.batch * loads, batch=None)
    sizes = dict(recording.sizes)
    # It took a second copy of the weights for frozen parameters.
    if (
        job.size
        and not job.frozen
        and math.isclose(sizes.get("frozen_bytes", 0), job.size, rel_tol=0.01)
    ):
        copy = sizes.pop("frozen_bytes")
        if calls > 1:  # DeepSpeed trains a shard of master weights.
            shard = sizes.get("trainable_bytes", 0) + sizes.get("optimizer_bytes", 0)
            sizes |= {"trainable_bytes": copy, "optimizer_bytes": shard * job.workers}
        else:
            sizes["other_bytes"] = copy
    return replace(recording, sizes=sizes)


def _find_batch(recording: Recording, passes: float) -> float | None:
    """Return the samples of a pass: the framework's setting, or else the count.

    If the loader and the model's input agree, the setting is a placeholder, as DeepSpeed allows.
    """
    counted = recording.samples / passes
    if math.isclose(counted, round(counted), rel_tol=MAX_ROUNDING):
        counted = round(counted)
    if recording.batch and counted != recording.facts.get("input_size"):
        return float(recording.batch * recording.facts.get("accumulation", passes) / passes)
    return counted or None


def relate_pauses_to_epochs(recording: Recording, replicas: int) -> Recording:
    """Count the epochs between two pauses, if the pauses came after whole epochs.

    An evaluation after each epoch comes after fewer steps with more workers. The steps around the
    profile are not timed, so with epochs of 40 steps, the first pause seen may follow step 80.
    Unless an epoch was seen to end without a pause, each epoch is therefore taken to have one.
    """
    epoch = recording.facts.get("dataset_size", 0)
    per_step = recording.samples * replicas
    if not (recording.pause and 0 < per_step <= epoch):
        return recording
    # The last batch of an epoch may be short, or be dropped.
    for steps in (math.ceil(epoch / per_step), math.floor(epoch / per_step)):
        if recording.pause_every % steps:
            continue
        if np.any((recording.numbers - 1) % steps == 0):
            return replace(recording, pause_epochs=round(recording.pause_every / steps))
        return replace(recording, pause_every=float(steps), pause_epochs=1)
    return recording


def apply_recording(job: Profile, trace: Trace) -> Profile:
    """Return the job with what was counted, as it runs without the profiler."""
    recording = _explain_jump(job)
    if recording.facts and not recording.is_counted:
        recording = _complete_old_recording(job, recording, trace)
    recording = replace(recording, batch=_find_batch(recording, job.passes))
    job = replace(job, recording=recording, notes=(*recording.notes, *job.notes))
    # For one unsharded worker, the recorder's count is better than the trace's, in which the
    # gradient of an input looks like that of a parameter.
    is_plain = job.workers == 1 and Trait.SHARDED_PARAMETERS not in job.traits
    if not job.size or (recording.is_counted and is_plain):
        job = replace(job, size=recording.sizes.get("trainable_bytes") or job.size)
    if job.workers == 1 and (declared := ZERO_STAGES.get(recording.facts.get("zero_stage", 0))):
        job = replace(job, mechanism=declared, schedule=None)  # One rank omits some collectives.
    if "frozen_bytes" in recording.sizes:
        job = replace(job, frozen=recording.sizes["frozen_bytes"] / job.storage_ratio)
    if trace.is_table():
        if recording.sizes:
            warning = (
                "the recording has no trace, so its step times show neither layers nor "
                "communication: record a longer run"
            )
            job = job.with_notes(doubt_recording(warning))
        return job
    if recording.step_time is None:
        return job.with_notes(*_warn_overhead(job, trace))
    job = replace(job, recording=replace(recording, profiled_time=job.step_time))
    return _remove_overhead(job, recording.step_time)


def divide_among_devices(job: Profile) -> Profile:
    """Divide the batch, or else the model, among the GPUs that one process drove."""
    devices = job.process_devices
    recording = job.recording
    if devices <= 1:
        return job
    if job.process_replicas > 1:
        recording = replace(
            recording,
            batch=recording.batch and recording.batch / devices,
            samples=recording.samples / devices,
            tokens=recording.tokens / devices,
        )
        note = (
            f"one process drove {devices} GPUs, as nn.DataParallel does, so a worker is one GPU with "
            "its part of the batch. A process for each GPU is usually faster: record with torchrun"
        )
    else:
        shares = {key: n // devices for key, n in recording.sizes.items() if key in _STATE_SIZES}
        recording = replace(recording, sizes=recording.sizes | shares)
        size = job.size and job.size / devices
        layout = replace(job.layout, tensor=devices)
        job = replace(job, layout=layout, size=size, frozen=job.frozen / devices, logged_workers=0)
        note = (
            f"one process spread its model over {devices} GPUs, which are modelled as a "
            "tensor-parallel group with equal shares: launch one process for each such group"
        )
    return replace(job, recording=recording, notes=(doubt_recording(note), *job.notes))


def _remove_overhead(job: Profile, step_time: float) -> Profile:
    """Scale the local work so that steps take `step_time`. The network stays as measured."""
    blocked = job.blocked_time
    ratio = step_time / job.step_time
    factor = (step_time - blocked) / (job.step_time - blocked)
    wait_factor = 1.0
    # On a slow network, the profiled steps can be blocked for longer than a whole timed step takes,
    # which would make the local work negative. If the factor is that far from the ratio of the
    # steps, the network has changed, so scale the whole step. The limits are judgements.
    if not 0.5 < factor / ratio < 2:
        factor = wait_factor = ratio
    steps = [_scale_step(step, factor, wait_factor) for step in job.steps]
    schedule = job.schedule
    if schedule:
        schedule = replace(find_schedule(steps, job.workers), payloads=schedule.payloads)
    graph = _scale_graph(job.graph, factor)
    return replace(job, steps=steps, schedule=schedule, graph=graph, period=step_time)


def _scale_graph(graph: OperationGraph | None, factor: float) -> OperationGraph | None:
    if graph is None:
        return None
    return replace(graph, times=factor * graph.times, by_use=_scale_graph(graph.by_use, factor))


def _scale_step(step: MeasuredStep, factor: float, wait_factor: float) -> MeasuredStep:
    """Multiply the local times of a step by `factor`, and its blocked time by `wait_factor`."""
    local = factor * step.local
    return replace(
        step,
        duration=local + wait_factor * (step.duration - step.local),
        local=local,
        # The profiler slows the host, so the device's waits for it shrink first.
        idle=max(0.0, step.idle + local - step.local) if step.on_device else factor * step.idle,
        loading=factor * step.loading,
        overlap=factor * step.overlap,
        work=factor * step.work,
        background=factor * step.background,
        optimizer=(factor * step.optimizer[0], factor * step.optimizer[1]),
        forward_times=factor * step.forward_times,
        backward=factor * step.backward,
        gradient_times=factor * step.gradient_times,
        pauses=factor * step.pauses,
        transfers=tuple(
            replace(t, issued=factor * t.issued, finished=factor * t.finished)
            for t in step.transfers
        ),
    )


def _warn_overhead(job: Profile, trace: Trace) -> Iterator[Note]:
    """Warn if operators are so frequent that PyTorch's profiler probably slowed the job."""
    starts = trace.start_ns[(trace.part == 0) & (trace.layer == Layer.HOST) & trace.timed()]
    if not trace.is_kineto() or len(starts) < 2:
        return
    options = [name for name in ("with_stack", "profile_memory") if trace.about.get(name)]
    cost = DETAILED_OPERATOR_COST if options else OPERATOR_COST
    effect = min(1.0, cost * len(starts) / max(np.ptp(starts) * NS, NS))
    if job.steps[0].on_device:  # A busy device hides a slow host (nanogpt_hook).
        effect = min(effect, _measure_host_gaps(job) / job.step_time)
    if effect > MAX_OVERHEAD:
        causes = ", ".join(["many short operators", *options])
        yield make_caveat(
            f"the profiler probably slowed this job ({causes}): give the time of a step without "
            "the profiler as --step-time, or use spn record",
            "W0801",
            effect,
        )
