"""The check of a model against the job from which it was built.

The *replay* simulates the traced job from its local work, its bytes and the estimated network, and
compares the result with the recorded step time. It leaves out the *overheads*, which are the times
that collectives took beyond their transfers, since these residuals would make up for any error in
the network. For example, a step of 290 ms contains an all-reduce of 160 ms. If the bandwidth were
estimated 100 times too high, the replay would leave 158 ms unexplained.

The *count* compares the model's samples per second with those that ``spn record`` counted. It also
catches a wrong batch, which no comparison of times can show.

Both checks use the data from which the model was built, so neither tests how it scales.
"""

import math
from dataclasses import replace

import numpy as np

from spn.core.formatting import count, format_seconds, number
from spn.core.immutable import immutable
from spn.experiments.runner import Context
from spn.sgd.hardware.cluster import assemble_cluster
from spn.sgd.job.profile import Profile
from spn.sgd.model.configuration import Configuration
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.scenario import TrainingPlan, evaluate, get_pace, try_plans
from spn.sgd.model.terms import Terms
from spn.sgd.prediction.intervals import sampling_error

# These relative errors are judgements. The first is twice `empirical.RUN_ERROR`, by which two runs
# of one job differ.
TOLERANCE = 0.05
MAX_TOLERANCE = 0.15  # however few and noisy the steps are
COUNT_TOLERANCE = 0.1
_INSTANT = 1e15  # bytes/s
_NETWORK = ("bandwidth", "delay", "per_node", "local_bandwidth", "local_delay")


@immutable(kw_only=True)
class Replay:
    """The traced configuration as measured and as simulated. Times are seconds per step.

    Attributes
    ----------
    measured : float
        The period of the step marks, or the time without the profiler.
    modelled : float
        The result of the local work, the bytes and the network alone.
    overhead : float
        What predictions add to it, because collectives took longer than their bytes explain.
    waiting : float
        Time in which a traced worker was blocked by communication.
    tolerance : float
        The relative sampling error of the measurement, limited to between 5 and 15 %.
    bandwidth : float or None
        The rate that the trace shows, in bytes per second.
    on_given_network : float or None
        What `modelled` would be on the network of the predictions, if that replaces this rate.
    """

    mechanism: str
    workers: int
    steps: int
    measured: float
    modelled: float
    overhead: float
    waiting: float
    tolerance: float
    bandwidth: float | None = None
    on_given_network: float | None = None

    @property
    def unexplained(self) -> float:
        """The measured time for which the model has no cause; negative if it is too slow."""
        return self.measured - self.modelled

    @property
    def error(self) -> float:
        """Relative error of the modelled step time."""
        return self.modelled / self.measured - 1

    @property
    def misfit(self) -> float:
        """The error of the log step time by which prediction intervals are widened.

        This is what remains with the overheads. After a failed replay, they may only conceal a
        wrong network, so the error without them counts too.
        """
        remaining = abs(math.log((self.modelled + self.overhead) / self.measured))
        return remaining if self.ok else max(remaining, abs(math.log1p(self.error)))

    @property
    def ok(self) -> bool:
        """Whether the model explains the measured time."""
        return abs(self.error) <= self.tolerance

    @property
    def is_remarkable(self) -> bool:
        """Whether it failed, or shows that the given network is not that of the trace."""
        error = (self.on_given_network or self.modelled) / self.measured - 1
        return not self.ok or abs(error) > self.tolerance

    def __str__(self) -> str:
        text = self._describe_result()
        if self.on_given_network is None or self.bandwidth is None:
            return text
        error = self.on_given_network / self.measured - 1
        text += (
            f" The replay uses the traced {number(self.bandwidth / 125e6, 3)} Gbit/s. Before any "
            "overhead of collectives, the given network yields "
            f"{format_seconds(self.on_given_network)} ({100 * error:+z.0f} %)"
        )
        if abs(error) > self.tolerance:
            return f"{text}, so it is not the network of the trace."
        return f"{text}."

    def _describe_result(self) -> str:
        text = (
            f"Replay of the traced job{'' if self.ok else ' FAILED'} ({self.mechanism}, "
            f"{count(self.workers, 'worker')}): the model takes {format_seconds(self.modelled)} "
            f"per step, and the real job took {format_seconds(self.measured)} "
            f"(error {100 * self.error:+z.1f} %)."
        )
        if self.ok and self.waiting < self.tolerance * self.measured:
            return (
                f"{text} That job hardly waits for its network, so the network model is untested."
            )
        if self.ok:
            return text
        # Say whether the overheads make up for most of the missing time.
        if self.overhead > self.unexplained / 2 > 0:
            return (
                f"{text} To make up for this, predictions add "
                f"{format_seconds(self.overhead)} to the collectives on any network."
            )
        return f"{text} The intervals are widened to allow for this error."


@immutable(kw_only=True)
class Count:
    """The samples per second of a recorded job, as counted and as modelled, outside pauses.

    ``disagreement`` says why they differ and how to state the right value, if they do.
    """

    counted: float
    modelled: float
    disagreement: str = ""


def check_count(
    inputs: Inputs, replay: Replay | None, context: Context, *, fits_time: bool
) -> Count | None:
    """Compare the model of the recorded set-up with the samples that the recorder counted.

    `fits_time` says whether ``compute`` is fitted to measured runs. Without a count, return None.
    """
    job = inputs.job
    recording = inputs.recording
    if not (job and recording.batch and recording.step_time):
        return None
    if replay:
        step_time = replay.modelled + replay.overhead
    else:
        traced, plan = _as_traced(inputs, job)
        step_time = _time_step(traced, plan, context)
    # Another batch comes with a time of its own, and describes another job.
    batch = inputs.batch if job.has_batch(inputs.batch) else recording.batch
    is_restated = batch == inputs.batch and inputs.settings.compute is None
    passes = job.passes
    samples = recording.samples or recording.batch * passes
    replicas = job.replicas
    check = Count(
        counted=replicas * samples / recording.step_time,
        modelled=replicas * batch * passes / step_time,
    )
    if abs(check.modelled / check.counted - 1) <= COUNT_TOLERANCE:
        # The samples agree, but a given sequence length may still misstate the tokens.
        tokens = batch * passes * (inputs.terms.sequence or 0)
        if (
            is_restated
            and recording.tokens
            and abs(tokens / recording.tokens - 1) > COUNT_TOLERANCE
        ):
            message = (
                f"a recorded sample had {recording.tokens / samples:.4g} tokens, but the given "
                "sequence is used with the recorded times: leave it out, or give its time as -p "
                "compute=TIME"
            )
            return replace(check, disagreement=message)
        return check
    # The cause is the framework's batch or the step time. If the error is split between batch and
    # time, one of them has at least about half of it.
    if abs(batch * passes / samples - 1) > COUNT_TOLERANCE / 2:
        reason = (
            f"a worker consumed {samples:.4g} samples in a step of {passes:g} × {batch:g} by the "
            f"framework's settings: if the count is right, give -p batch={samples / passes:.4g}"
        )
    elif fits_time:  # The user has already followed the advice below.
        return check
    else:
        reason = (
            f"a step took {format_seconds(recording.step_time)}, but "
            f"{format_seconds(step_time)} in the model: fit it with --measured "
            f"{job.layout.devices}={recording.step_time:.4g}s -p compute=fit"
        )
    return replace(
        check, disagreement=f"the model does not reproduce the counted samples/s, since {reason}"
    )


def _as_traced(inputs: Inputs, job: Profile) -> tuple[Inputs, TrainingPlan]:
    """Drop the user's changes, but keep the given values that the trace does not determine."""
    missing = {"activation"} - job.settings.keys()
    if job.schedule and not job.shows_mechanism:  # No gradients were sent, whatever their size.
        inputs = replace(inputs, job=replace(job, size=None))
    elif job.size is None:
        missing.add("size")
    if job.link is None:
        missing |= {"bandwidth", "delay"}
    params = {name: value for name, value in inputs.params.items() if name in missing}
    cluster = assemble_cluster(None, job.link, (), 1) if job.link else inputs.cluster
    traced = replace(inputs.with_only(params), cluster=cluster, given_terms=Terms())
    return traced, TrainingPlan(job.bundled_mechanism, job.layout.devices)


def configure_traced(inputs: Inputs, job: Profile) -> Configuration:
    """Return the model of the job as it was traced."""
    inputs, plan = _as_traced(inputs, job)
    return plan.configure(inputs)


def replay_job(inputs: Inputs, context: Context) -> tuple[Inputs, Replay | None]:
    """Return the inputs and their replay, with the overheads reduced if they prove too large.

    If only some ranks are traced, an overhead may be a wait for the others that overlapped work and
    so cost nothing. The overheads are then scaled to the time that the replay leaves unexplained.
    """
    replay = _replay(inputs, context)
    job = inputs.job
    if job is None or replay is None or len(job.runs) >= job.workers:
        return inputs, replay
    needed = max(0.0, replay.unexplained)
    if replay.overhead - needed <= TOLERANCE * replay.measured:
        return inputs, replay
    inputs = replace(inputs, job=replace(job, overheads=job.overheads * needed / replay.overhead))
    return inputs, _replay(inputs, context)


def _replay(inputs: Inputs, context: Context) -> Replay | None:
    """Simulate the traced job. Return None if the result could only repeat the model's inputs."""
    job = inputs.job
    if job is None or job.period is None or (job.workers == 1 and job.link is None):
        return None
    requested = inputs
    inputs, plan = _as_traced(requested, job)
    # The library's example values say nothing about this job, so unknown transfers take no time.
    if inputs.cluster.network is None and inputs.settings.bandwidth is None:
        plan = plan.with_params({"bandwidth": _INSTANT})
    if "activation" not in {*job.settings, *inputs.params}:
        plan = plan.with_params({"activation": 1})

    predicted = _time_step(inputs, plan, context)
    modelled = predicted
    if collectives := plan.configure(inputs).tables.get("collectives"):
        plan = plan.with_params({"overhead": (0.0,) * len(collectives["overhead"])})
        modelled = _time_step(inputs, plan, context)
    return Replay(
        mechanism=job.mechanism,
        workers=plan.workers,
        steps=max(map(len, job.runs)),
        measured=job.period,
        modelled=modelled,
        overhead=predicted - modelled,
        waiting=job.blocked_time,
        tolerance=min(float(np.fmax(TOLERANCE, sampling_error(job, "duration"))), MAX_TOLERANCE),
        bandwidth=job.link.bandwidth if job.link else None,
        on_given_network=_try_network(inputs, requested, plan, context) if job.link else None,
    )


def _try_network(
    traced: Inputs, requested: Inputs, plan: TrainingPlan, context: Context
) -> float | None:
    """Return the step time of the traced job on the given network, if that is another one."""
    params = {name: requested.params[name] for name in _NETWORK if name in requested.params}
    if not params and requested.cluster.network == traced.cluster.network:
        return None
    inputs = replace(traced.with_params(params), cluster=requested.cluster)
    (result,) = try_plans(inputs, [plan], context)
    return plan.workers / get_pace(result) if result else None


def _time_step(inputs: Inputs, plan: TrainingPlan, context: Context) -> float:
    result = evaluate(inputs, [plan], context).rows[0].result
    assert result is not None  # A single point that fails raises its error.
    return plan.workers / get_pace(result)
