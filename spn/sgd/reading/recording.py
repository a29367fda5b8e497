"""What ``spn record`` adds to a trace, and the removal of profiler overhead."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np

from spn.core.errors import DataError, make_error
from spn.core.formatting import count
from spn.sgd.caveat import Caveat
from spn.sgd.job.profile import RECORDED_SIZES, OperationGraph, Profile, Recording
from spn.sgd.job.schedule import find_schedule
from spn.sgd.job.steps import NS, Step
from spn.traces import Layer, Trace

MIN_PAUSE = 3  # relative to the 95th percentile, which still includes regular waits for data
# Rough seconds that the profiler adds to an operator. They only decide whether to warn.
OPERATOR_COST = 2e-6
DETAILED_OPERATOR_COST = 5e-6  # with stacks or memory
MAX_OVERHEAD = 0.05


def read_recording(traces: Sequence[Path]) -> Recording:
    """Read what the recorder wrote beside the first trace, if anything.

    One rank is enough, because ranks that wait for each other have the same mean step time.
    """
    stem = traces[0].parent / traces[0].name.partition(".")[0]
    file = Path(f"{stem}.recording.json")
    if not file.exists():
        return Recording()
    try:
        facts = json.loads(file.read_text())
        sizes = {key: int(facts[key]) for key in RECORDED_SIZES if key in facts}
        rows = Path(f"{stem}.steps.csv").read_text().splitlines()[1:]
        times = np.array([float(row.partition(",")[0]) for row in rows])
    except (OSError, TypeError, ValueError) as error:
        message = f"the recording in {file.parent} is damaged: {error}"
        raise make_error(DataError, "E0802", message, help="copy or record it again") from None
    if not rows:
        message = f"the recording in {file.parent} has no steps"
        help = "record a longer run, without the script's own profiler"
        raise make_error(DataError, "E0805", message, help=help)
    early = times[: facts.get("steps_before_profile")]
    if facts.get("device") == "cuda" and np.median(times) > np.quantile(early, 0.75):
        times = early  # CUDA's tracing library has left the process slower.
    is_pause = times > MIN_PAUSE * np.quantile(times, 0.95, method="lower")
    steps = times[~is_pause]
    source = f"mean of {count(len(steps), 'step')}"
    if is_pause.any():
        source += f", without {times[is_pause].sum():.3g} s of pauses"
    return Recording(step_time=float(steps.mean()), source=source, sizes=sizes)


def apply_recording(job: Profile, trace: Trace, recording: Recording) -> Profile:
    """Return the job as it runs without the profiler."""
    job = replace(job, size=job.size or recording.sizes.get("trainable_bytes"))
    job = replace(job, recording=recording, frozen=recording.sizes.get("frozen_bytes", job.frozen))
    if trace.is_table():
        if recording.sizes:
            warning = (
                "the recording has no trace, so its step times show neither layers nor "
                "communication: record a longer run"
            )
            job = replace(job, notes=(warning, *job.notes))
        return job
    if recording.step_time is None:
        return replace(job, notes=(*_warn_overhead(job, trace), *job.notes))
    job = replace(job, recording=replace(recording, profiled_time=job.step_time))
    return _remove_overhead(job, recording.step_time)


def _remove_overhead(job: Profile, step_time: float) -> Profile:
    """Scale the local work so that steps take `step_time`. The network stays as measured."""
    blocked = float(np.mean([step.duration - step.local for step in job.steps]))
    ratio = step_time / job.step_time
    factor = (step_time - blocked) / (job.step_time - blocked)
    wait_factor = 1.0
    if not 0.5 < factor / ratio < 2:  # Noise of the network can exceed all local work.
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


def _scale_step(step: Step, factor: float, wait_factor: float) -> Step:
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


def _warn_overhead(job: Profile, trace: Trace) -> Iterator[Caveat]:
    starts = trace.start_ns[(trace.part == 0) & (trace.layer == Layer.HOST) & trace.timed()]
    if trace.origin.format != "Kineto" or len(starts) < 2:
        return
    options = [name for name in ("with_stack", "profile_memory") if trace.parts[0].about.get(name)]
    cost = DETAILED_OPERATOR_COST if options else OPERATOR_COST
    effect = min(1.0, cost * len(starts) / max(np.ptp(starts) * NS, NS))
    if job.steps[0].on_device:  # A busy device hides a slow host.
        idle = float(np.mean([step.idle - step.loading for step in job.steps]))
        effect = min(effect, idle / job.step_time)
    if effect > MAX_OVERHEAD:
        causes = ", ".join(["many short operators", *options])
        yield Caveat(
            f"the profiler probably slowed this job ({causes}): give the time of a step without "
            "the profiler as --step-time, or use spn record",
            "W0801",
            effect,
        )
