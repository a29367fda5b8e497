"""The use of what a training log states, and its checks against the given values.

A given value prevails. The passes that a log states remain those of its own steps, so a given
``accumulation`` or ``global_batch`` describes the predicted job, as it does with a trace.
"""

import math
from collections.abc import Collection
from contextlib import suppress
from dataclasses import replace
from statistics import median

from spn.core.errors import ModelError, SpnError
from spn.core.formatting import count, format_memory
from spn.lang.overrides import Setting
from spn.sgd.caveat import doubt_recording
from spn.sgd.errors import make_job_error
from spn.sgd.job.profile import Profile
from spn.sgd.job.variation import list_loader_waits
from spn.sgd.mechanism import Mechanism, find_mechanism
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.memory import estimate_memory
from spn.sgd.model.scenario import TrainingPlan, read_values

# A logged rate and a logged step time can be averages over different steps. The value is a
# judgement, well below the factor of 2 by which a forgotten pass or worker changes the rate.
RATE_TOLERANCE = 0.2


def list_logged_values(
    job: Profile | None, given: Collection[str], has_shape: bool
) -> dict[str, Setting]:
    """Return the terms that a log states, as far as the `given` ones need them."""
    if job is None:
        return {}
    stated = job.stated
    values: dict[str, Setting] = {}
    has_parameters = stated.parameters or has_shape or "parameters" in given
    if "size" not in given and has_parameters:
        if stated.dtype:
            values["dtype"] = stated.dtype
        if stated.parameters and (stated.dtype or has_shape or "dtype" in given):
            values["parameters"] = round(stated.parameters)
    if "global_batch" in given and job.logged_batch and job.logged_passes:
        values["batch"] = job.logged_batch / (job.logged_passes * job.replicas)
    return {name: value for name, value in values.items() if name not in given}


def forget_passes(inputs: Inputs) -> Inputs:
    """Return the inputs as if no log stated its passes."""
    job = inputs.job
    return replace(inputs, job=job and replace(job, stated=replace(job.stated, passes={})))


def adopt_logged_passes(inputs: Inputs, workers: int | list[int] | None, has_runs: bool) -> Inputs:
    """Give the prediction the logged passes, or ask whether other workers would share them."""
    job = inputs.job
    if (
        not (job and job.logged_passes)
        or inputs.terms.global_batch
        or "accumulation" in inputs.params
    ):
        return inputs
    passes = job.stated.passes
    sizes = {*(workers if isinstance(workers, list) else [workers])}
    others = sizes - {job.devices}
    is_kept = len(passes) > 1 and len(set(passes.values())) == 1  # as logs of several sizes show
    # Without the size of the gradients, no other number of workers can be predicted.
    if max(passes.values()) > 1 and (others or has_runs) and inputs.settings.size and not is_kept:
        raise _ask_about_batch(job, set(filter(None, sizes)))
    if job.logged_passes == 1:
        return inputs
    inputs = inputs.with_params({"accumulation": job.logged_passes})
    return replace(inputs, logged=inputs.logged | {"accumulation"})


def _ask_about_batch(job: Profile, sizes: set[int]) -> SpnError:
    total = job.logged_passes * job.devices
    fixed = f"give -p batch=SAMPLES, and {job.logged_passes * job.replicas} times that as -p global_batch=N"
    if uneven := [workers for workers in sorted(sizes) if total % workers]:
        fixed = f"{uneven[0]} workers cannot share its {total} passes, so log a run with a smaller batch"
    elif job.logged_batch:
        fixed = f"give -p global_batch={job.logged_batch:.0f}"
    elif len(sizes) == 1:
        fixed = f"give -p accumulation={total // min(sizes)}"
    message = (
        f"{job.path} states {count(job.logged_passes, 'pass', 'passes')} per step on "
        f"{count(job.devices, 'device')}: does the global batch stay fixed on other numbers?"
    )
    help = (
        f"if it does, {fixed}. If each worker keeps its accumulation, give "
        f"-p accumulation={job.logged_passes}"
    )
    return make_job_error(message, help=help)


def check_logged_memory(inputs: Inputs, default: Mechanism) -> Inputs:
    """Withhold the estimate of memory if the logged run has held less than its lower end."""
    job = inputs.job
    if not (job and job.stated.peak_memory) or inputs.terms.peak_memory:
        return inputs
    mechanism = find_mechanism(job.stated.mechanism) if job.stated.mechanism else default
    least = 0.0
    with suppress(ModelError):  # The table reports an invalid configuration.
        values = read_values(inputs, TrainingPlan(mechanism, job.devices))
        least = estimate_memory(inputs, mechanism, values).low
    if least <= job.stated.peak_memory:
        return inputs
    note = doubt_recording(
        f"memory is not estimated, since the log shows at most {format_memory(job.stated.peak_memory)}, "
        f"but {mechanism} would need {format_memory(least)}: if the run was sharded, give its "
        "--mechanism; for a smaller optimizer, give -p optimizer_memory=SIZE and -p update_memory=SIZE"
    )
    return replace(inputs, job=job.with_notes(note), has_unknown_state=True)


def require_logged_size(job: Profile | None) -> None:
    """Ask for the devices of a logged run, since its steps contain their communication."""
    if job and job.lacks_size and not job.recording.facts:
        message = f"{job.path} does not say on how many devices it ran"
        help = (
            "its steps contain the communication and the passes of that run, so give its devices "
            'as --layout data=N, or layout="data=N" in Python. For one device, give --layout data=1'
        )
        raise make_job_error(message, help=help)


def match_logged_rate(inputs: Inputs) -> Inputs:
    """Check the given batch against the global batch, or the rate of samples, that a log states.

    A log of 524,000 tokens/s and steps of 1 s has 512 samples of 1,024 tokens in a step. With a batch
    of 64, the user has to say whether 8 passes or 8 workers account for them. If the accumulation
    does, the logged step is divided among its passes.
    """
    job = inputs.job
    terms = inputs.terms
    if not (job and terms.batch):
        return inputs
    step_time = median(step.duration for step in job.steps)
    units = {"samples": 1, "tokens": terms.sequence}
    if terms.counts_tokens:
        units = {"tokens": 1}
    logged = [
        (rate * step_time / size, rate, unit)
        for unit, size in units.items()
        if size
        for rate in job.logged_rates.get(unit, [])
    ]
    stated = 0 if terms.counts_tokens or logged else job.logged_batch
    if stated > 0:
        logged = [(stated, stated / step_time, "samples")]

    shares = 1, job.replicas, job.devices

    def is_logged(global_batch: float) -> bool:
        # The rate may be that of the whole job, of a replica or of a device.
        return any(
            math.isclose(samples * parts, global_batch, rel_tol=RATE_TOLERANCE)
            for samples, _, _ in logged
            for parts in shares
        )

    if job.logged_passes:
        if not logged or is_logged(terms.batch * job.replicas * job.logged_passes):
            return inputs
        inputs = forget_passes(inputs)  # The given values have to explain the log by themselves.
        job = inputs.job or job
    global_batch = terms.global_batch or terms.batch * job.replicas
    passes = inputs.get_count("accumulation")
    # With several workers, `compute` is fitted to the logged run, which then has the given passes.
    is_single = job.logged_workers <= 1
    if not logged or is_logged(global_batch if is_single else global_batch * passes):
        return inputs
    if is_single and is_logged(global_batch * passes):
        return _divide_among_passes(inputs, job, passes)
    samples, rate, unit = max(logged)
    implied = global_batch * passes
    if stated > 0:
        raise _explain_other_batch(job, terms.batch, implied)
    message = (
        f"{job.path} states {rate:,.0f} {unit}/s, or {samples:,.3g} samples per step. That is "
        f"{samples / implied:.2g} times the {implied:,g} that the given batch implies on "
        f"{count(job.devices, 'device')}"
    )
    help = (
        "give the devices of the logged run as --layout data=N, and the passes that each makes in a "
        "step as -p accumulation=N. If the log leaves out padding, give the mean length as -p sequence=N"
    )
    raise make_job_error(message, help=help)


def _explain_other_batch(job: Profile, batch: float, implied: float) -> SpnError:
    """Return the error for a log whose global batch is not the one that the given values imply."""
    message = (
        f"{job.path} states a global batch of {job.logged_batch:,g}, but the given values imply "
        f"{implied:,g} on {count(job.devices, 'device')}"
    )
    passes = job.logged_batch / (batch * job.replicas)
    help = "give the batch of one device and pass, and the devices of the logged run as --layout data=N"
    if passes.is_integer():
        help = (
            f"give -p global_batch={job.logged_batch:.0f} if more workers will share that batch, or "
            f"-p accumulation={passes:.0f} if each will keep its passes"
        )
    return make_job_error(message, help=help)


def divide_logged_step(inputs: Inputs, has_size: bool) -> Inputs:
    """Divide a logged step among the stated passes, or else those of the global batch.

    If one device logs 8 s per step with a batch of 4 and a global batch of 32, a pass takes 1 s.
    For a log of several workers whose gradients have a size, the fit of ``compute`` finds that time.
    """
    job = inputs.job
    if job is None or inputs.settings.compute is not None:
        return inputs
    is_single = job.logged_workers == 1
    if job.logged_passes > 1 and (is_single or not has_size):
        inputs = replace(inputs, logged=inputs.logged | {"compute"})
        return _divide_among_passes(inputs, job, job.logged_passes)
    global_batch = inputs.terms.global_batch
    # A recorded batch is that of a whole step.
    if is_single and global_batch and not (job.logged_passes or job.recording.batch):
        return _divide_among_passes(inputs, job, global_batch / inputs.batch)
    return inputs


def _divide_among_passes(inputs: Inputs, job: Profile, passes: float) -> Inputs:
    """Give each pass its share of a logged step, apart from the update and the wait for data."""
    others = job.average(lambda step: step.update) + list_loader_waits(job, job.steps).mean()
    timers = {n: replace(run, passes=passes) for n, run in job.timers.items()}
    inputs = replace(inputs, job=replace(job, timers=timers))
    return inputs.with_params({"compute": float(job.step_time - others) / passes})
