"""Limits of a recording that affect predictions.

A trace can be valid and still misrepresent its job: the profiler lost kernels, or the program does
something that one device cannot show. These checks recognise such cases, mostly by the names of
PyTorch's operators. They raise an error if no step can be measured, and otherwise give a warning
that names the remedy. None of them changes the profile.

``spn record`` counts parameters and passes within the running job (``Recording.is_counted``).
Doubts about what the trace shows of those counts then do not apply.
"""

from collections.abc import Iterator, Sequence

import numpy as np

from spn.core.arrays import Ints
from spn.core.note import Note
from spn.sgd.caveat import doubt_recording
from spn.sgd.errors import make_job_error, make_steps_error
from spn.sgd.job.profile import Profile, select_training, select_typical
from spn.sgd.job.steps import MeasuredStep, merge_gradients
from spn.sgd.mechanism import Trait
from spn.traces.classify import GRADIENT
from spn.traces.kernels import LAUNCH, find_incomplete_steps
from spn.traces.records import INPUT_GRADIENTS, ZERO_DURATION, Trace

# Operators of the host that prove the use of a GPU, even if no CUDA activity was recorded.
_GPU_OPERATORS = "^nccl:|^aten::(cudnn_(?!is_acceptable)|_(flash|efficient|cudnn)_attention_)"
NO_OPTIMIZER = (
    "no optimizer call was recorded, so gradients are taken to be exchanged in every "
    "profiler step: if they are accumulated for longer, set -p accumulation=N"
)


def check_one_model(trace: Trace, job: Profile) -> None:
    """Reject a folder in which a later run of another model has left its traces."""
    if Trait.PIPELINE in job.traits:
        return
    gradients = trace.named(GRADIENT)
    sizes_by_rank: dict[int, set[int]] = {}
    for part in np.unique(trace.part[gradients]).tolist():
        in_file = gradients & (trace.part == part)
        tensors = set(trace.bytes[in_file].tolist())
        if sizes_by_rank.setdefault(int(trace.rank[in_file][0]), tensors) != tensors:
            message = f"{trace.parts[part].path} has other gradients than an earlier trace"
            raise make_job_error(message, help="give the traces of a single run")


def check_work(trace: Trace, job: Profile) -> None:
    """Reject steps in which a worker does nothing."""
    if empty := sum(step.local <= 0 for step in job.steps):
        message = f"{empty} of the {len(job.steps)} steps of {trace.path} contain no work"
        help = (
            "the recording may be shorter than a step: record several whole steps, and mark each "
            'with profiler.step() or an NVTX range "step N"'
        )
        raise make_steps_error(message, help=help)


def check_recording(trace: Trace, job: Profile, has_timeline: bool) -> list[Note]:
    """Return warnings about what the trace may misrepresent."""
    expected = []
    if Trait.PIPELINE in job.traits:
        # A stage computes the gradient of its input for the previous one.
        expected += [INPUT_GRADIENTS, ZERO_DURATION]
    if job.recording.is_counted:
        expected.append(INPUT_GRADIENTS)
    warnings = trace.warnings(ignore=expected)
    timed_files = {
        *np.unique(trace.part[trace.timed()]).tolist(),
        *trace.mark_part[trace.mark_duration_ns > 0].tolist(),
    }
    warnings += [
        f"{part.path} is not used: unlike the other files, it has no timestamps"
        for k, part in enumerate(trace.parts)
        if has_timeline and k not in timed_files
    ]
    steps = max(map(len, job.runs))
    passes = job.passes
    may_use_gpu = job.uses_gpu if job.recording.facts else job.machine_devices
    if has_timeline and may_use_gpu and not job.steps[0].on_device:
        warnings.append(
            "the trace has no GPU kernels, so for a job on a GPU it shows when work was launched, "
            "not when it ran: record CUDA activity, and look for errors of CUPTI in the job's output"
        )
    warnings += _check_optimizer(job)
    warnings += _check_hidden_behaviour(trace, job)
    if Trait.PIPELINE not in job.traits and not job.recording.is_counted:
        warnings += _check_regularity(select_training(job.steps), passes)
    if (
        trace.named("CheckpointFunctionBackward").any()
        and job.schedule is None
        and not job.recording.is_counted
    ):
        warnings.append(
            "with reentrant checkpoints, a shared weight counts once for each use: check the size "
            "of the gradients, and correct it with -p size=BYTES"
        )
    if trace.has_match("^aten::_?embedding(_bag)?_sparse_backward"):
        warnings.append(
            "some gradients are sparse, but the trace records only their dense size: set the "
            "bytes that a step sends with -p size=BYTES"
        )
    marks_per_file = np.bincount(trace.mark_part).max(initial=0)
    has_times = len(job.recording.times) > 0
    # If the profiler's marks are those of passes, a file's only step may lack its first passes.
    if not has_times and len(job.steps) <= len(trace.parts) and 1 < passes <= marks_per_file:
        warnings.append(
            f"the recording may have begun within the accumulation, of which it shows {passes} "
            "passes: set -p accumulation=N, or call profiler.step() once per optimizer step"
        )
    elif not has_times and steps < 3 and not trace.parts[0].about.get("is_averaged"):
        advice = "record ten or more"
        if trace.is_kineto():
            advice += ", with schedule(wait=1, warmup=2, active=10)"
        warnings.append(
            "fewer than three steps were recorded, so warm-up and variation between steps are "
            f"unknown: {advice}"
        )
    if lacks_backward(trace):
        message = "the trace shows no backward pass: record CPU activity of a training loop"
        return [*map(doubt_recording, warnings), doubt_recording(message, 1.0)]
    return list(map(doubt_recording, warnings))


def lacks_backward(trace: Trace) -> bool:
    """Return whether a trace of PyTorch shows nothing but forward passes."""
    is_pytorch = trace.is_kineto() or trace.has_match("^aten::|at::native::")
    # FSDP calls RegisterPostBackwardFunction in the forward pass.
    has_backward = trace.has_match("(?i)(?<!RegisterPost)backward|optimizer|grad")
    return bool(is_pytorch and not has_backward)


def _check_regularity(steps: Sequence[MeasuredStep], passes: float) -> Iterator[str]:
    """Yield warnings if steps differ in their passes or gradients."""
    counts = [len(step.backward) for step in steps]
    if min(counts) < max(counts):
        yield (
            f"steps have {min(counts)} to {max(counts)} passes, {np.mean(counts):.3g} on average, "
            f"but are modelled with {passes}, of varying duration"
        )
    tensors = len(merge_gradients(step.gradient_sizes for step in steps))
    if any(step.has_unequal_passes or len(step.gradient_sizes) < tensors for step in steps):
        yield (
            "passes compute different gradients, but every step is taken to exchange all that "
            "were seen, and workers to skip layers independently: check the size of the gradients, "
            "and correct it with -p size=BYTES"
        )


def _check_hidden_behaviour(trace: Trace, job: Profile) -> Iterator[str]:
    """Yield warnings about exchanges and overlap that a larger job has, but the trace cannot show."""
    passes = job.passes
    if passes > 1 and trace.has_match(r"^Optimizer\.step#(LBFGS|\w*SAM)"):
        yield (
            f"the optimizer evaluates its closure {passes} times, which is modelled as accumulation "
            "with one exchange, although DistributedDataParallel would exchange each time"
        )
    compiled = trace.duration_ns[trace.named("CompiledFunctionBackward")].sum()
    backward = trace.duration_ns[trace.matching("^autograd::engine")].sum()
    if 2 * compiled > backward and not job.steps[0].transfers:
        yield (
            "torch.compile delivers the gradients of a graph together, so communication can hardly "
            "overlap: record the model in DistributedDataParallel, which splits the graph"
        )


def check_kernels(trace: Trace, step_of: Ints, steps: int) -> None:
    """Reject a trace of a GPU job in which even the best steps lack kernels."""
    if trace.on_device().any():
        is_lacking = bool(find_incomplete_steps(trace, step_of, steps).any())
    else:
        is_lacking = trace.has_match(f"{LAUNCH}|{_GPU_OPERATORS}")
    if is_lacking:
        message = f"no step of {trace.path} has all its GPU kernels"
        help = (
            "if the file was cut off, copy it again; otherwise record CUDA activity too, "
            "profile fewer steps, and synchronise the device before the profiler stops"
        )
        raise make_steps_error(message, help=help)


def _check_optimizer(job: Profile) -> Iterator[str]:
    """Yield warnings if a step does not have exactly one update, after all its passes."""
    lacks_update = job.steps[0].has_gradients and not any(s.update for s in job.steps)
    if lacks_update and not job.steps[0].transfers:
        yield NO_OPTIMIZER
    elif lacks_update and job.schedule:
        yield (
            "no step runs the optimizer, so its time and any sharding are unknown: record later "
            "steps, or give -p update=TIME, and --layout shard=N if it is sharded"
        )
    if not select_typical(job.steps)[0].early_updates:
        return
    if job.recording.facts:
        if job.workers == 1:
            yield (
                "a step updates its parameters several times, as in a GAN, but added workers are taken "
                "to exchange all gradients once: record two workers"
            )
    else:
        yield (
            "the optimizer runs between the backward passes of a profiler step, but they are "
            "modelled with one exchange and one update: call profiler.step() after each optimizer "
            "step"
        )
