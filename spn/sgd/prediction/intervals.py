"""The 90 % prediction interval of a step time, by propagation of uncertainty.

Independent errors of the log step time are added in quadrature, separately for each side:

- the model's error, which remains even with the true inputs (`estimate_run_error`);
- the sampling error from recording only a few steps (`recording_error`);
- the errors that the caller supplies, mainly the effects of uncertain inputs (see `sensitivity`).

Stalls in the trace of one device are not a random error. Whether other workers would stall at the
same time is simply unknown, so the errors are applied to the best and the worst case (`bound_stalls`).
"Intervals" in docs/theory/prediction.md lists all terms, and docs/validation.md gives the coverage.
"""

import math
from functools import lru_cache

import numpy as np
lazy from scipy import special

from spn.core.arrays import Floats
from spn.core.distributions.base import largest_supported_group
from spn.core.immutable import immutable
from spn.core.result import Result
from spn.sgd.empirical import (
    CONTENTION_ERROR,
    COORDINATION_ERROR,
    MEASUREMENT_ERROR,
    RUN_ERROR,
    SINGLE_STEP_ERROR,
)
from spn.sgd.job.profile import Profile
from spn.sgd.job.slow_steps import find_slow_steps
from spn.sgd.job.variation import (
    expected_wait,
    find_host_stalls,
    find_loader,
    has_timed_variation,
    list_loader_waits,
    sample_steps,
    separate_workers,
)
from spn.sgd.mechanism import Trait
from spn.sgd.model.configuration import LINK_LOADS
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.scenario import TrainingPlan, find_efficiency, get_pace, parameter_values
from spn.sgd.model.settings import Values
from spn.traces.fitting.independence import independence
from spn.traces.fitting.maxima import estimate_maximum

CONFIDENCE = 0.9
Z = 1.645  # A standard normal variable lies within ±Z with this confidence.
# A recording shows nothing typical if it has at most so many steps, and their mean is uncertain by
# this share. Both are judgements.
MAX_FEW_STEPS = 4
MAX_SAMPLING_ERROR = 0.3


@immutable(kw_only=True)
class Outcome:
    """A simulated configuration.

    Attributes
    ----------
    step_time : float
        Mean seconds per step.
    efficiency, load : float
        Fractions of a step in which a worker computes, and in which the busiest link is in use.
    synchronised, period : int
        Workers that wait for each other, and the steps after which they do.
    is_contended : bool
        Whether unsynchronised workers use the link in both directions.
    derivatives : dict of str to float
        The derivatives of the step time that are known without a simulation, by input. For example,
        the 4 stages of a pipeline each apply a quarter of ``update`` at the end of a step.
    """

    step_time: float
    efficiency: float
    load: float
    synchronised: int
    period: int
    is_contended: bool
    derivatives: Values


def summarise_result(inputs: Inputs, plan: TrainingPlan, result: Result) -> Outcome:
    """Reduce the simulation of a plan to what its errors depend on."""
    mechanism = plan.mechanism
    workers = plan.workers
    values = parameter_values(result)
    step_time = workers / get_pace(result)
    replicas = workers // inputs.tensor // int(values.get("stages", 1))
    traits = mechanism.traits
    never_waits = Trait.ASYNCHRONOUS in traits and Trait.SLACK not in traits
    efficiency = find_efficiency(inputs, plan, result)
    derivatives = {"scaling_loss": inputs.count_doublings(workers) * efficiency * step_time}
    if Trait.PIPELINE in traits and mechanism.is_standard:
        derivatives["update"] = 1 / values["stages"]
    return Outcome(
        step_time=step_time,
        efficiency=efficiency,
        load=next((result[name] for name in LINK_LOADS if name in result.measures), 0.0),
        synchronised=1 if never_waits else replicas,
        period=plan.configure(inputs).period,
        is_contended="downlink" in result.measures and Trait.BARRIER not in traits and workers > 1,
        derivatives=derivatives,
    )


def estimate_run_error(outcome: Outcome, least: float = MEASUREMENT_ERROR) -> float:
    """Return the standard deviation of a real log step time from that of a net with true inputs.

    Computation is measured, whereas communication and waiting are modelled, so the error grows with
    their share. Unsynchronised workers add more, since the pattern of their collisions is uncertain.
    """
    return math.hypot(
        least,
        COORDINATION_ERROR * (1 - outcome.efficiency),
        CONTENTION_ERROR * outcome.load**2 if outcome.is_contended else 0.0,
    )


def bound_step_time(
    job: Profile | None, outcome: Outcome, errors: Floats, link_error: float
) -> tuple[float, float]:
    """Return the ends of a 90 % interval for the step time, in seconds.

    `errors` holds further half-widths on a logarithmic scale, towards shorter and longer steps.
    `link_error` is the part of the first that can raise the capacity of a server's link.
    """
    run_error = estimate_run_error(outcome, RUN_ERROR if job else MEASUREMENT_ERROR)
    shortest = longest = outcome.step_time
    widths = np.hypot(Z * run_error, errors)
    if job:
        widths = np.hypot(widths, recording_error(job, outcome))
        widths[0] = math.hypot(widths[0], hidden_host_time(job, outcome))
        shortest, longest = bound_stalls(job, outcome)
    if outcome.is_contended and outcome.load:  # Even the best pattern only fills the link.
        to_capacity = max(0.0, -math.log(outcome.load))
        widths[0] = min(widths[0], to_capacity + math.hypot(Z * RUN_ERROR, link_error))
    return shortest * math.exp(-widths[0]), longest * math.exp(widths[1])


def sampling_error(job: Profile, attribute: str) -> float:
    """Return the relative half-width of a 90 % interval for the mean of a step attribute.

    This is Student's t interval, with an effective sample size if the steps are autocorrelated. The
    result is NaN for a single step.
    """
    # Local SGD communicates only in every k-th step, so durations are averaged over whole periods.
    period = job.schedule.period if job.schedule and attribute == "duration" else 1
    steps = min(map(len, job.runs))
    seconds = np.array([[getattr(step, attribute) for step in run[:steps]] for run in job.runs])
    if find_loader(job):  # The data loader has an error of its own.
        seconds = seconds - np.array([[step.loading for step in run[:steps]] for run in job.runs])
    # Workers wait for each other, so only different steps count as independent.
    times = np.mean(seconds, axis=0)
    times = times[: steps - steps % period].reshape(-1, period).mean(axis=1)
    if has_timed_variation(job):  # `spn record` times many more steps than it traces.
        times = job.recording.times
    if len(times) < 2:
        return math.nan
    test = independence(times)
    size = max(2.0, test.effective) if test and test.doubtful else len(times)
    quantile = special.stdtrit(size - 1, (1 + CONFIDENCE) / 2)
    return float(quantile * times.std(ddof=1) / math.sqrt(size) / times.mean())


def has_unequal_steps(job: Profile) -> bool:
    """Return whether the recorded steps are too few and too different to show a typical one."""
    is_short = len(job.runs[0]) <= MAX_FEW_STEPS and not has_timed_variation(job)
    return is_short and sampling_error(job, "local") > MAX_SAMPLING_ERROR


@lru_cache(maxsize=2)
def list_own_times(job: Profile) -> Floats:
    """Return the seconds of the recorded steps, with only their independent variation."""
    local = np.array([[step.local] for step in job.steps])
    return separate_workers(job, local, job.steps).times[:, 0]


def recording_error(job: Profile, outcome: Outcome) -> float:
    """Return the relative half-width that results from recording only some steps.

    Both the mean of a step and the wait for the slowest worker are estimated from the same sample.
    The wait is an expected maximum, and 20 steps say little about the slowest of 64. Its relative
    error is therefore taken from the largest group that the sample supports.
    """
    error = sampling_error(job, "local")
    if math.isnan(error):
        return Z * SINGLE_STEP_ERROR * outcome.efficiency
    if Trait.PIPELINE not in job.traits:  # A bubble grows with the work, unlike a transfer.
        error *= outcome.efficiency
    times = np.sort(list_own_times(job))
    times /= times.mean()
    group = min(outcome.synchronised, max(2, largest_supported_group(len(times))), len(times))
    if group > 1 and times.std() > 1e-6:
        maximum, deviation = estimate_maximum(times, group)
        wait = expected_wait(times, outcome.synchronised) * outcome.efficiency
        # The estimate rests on about one duration in each group.
        quantile = special.stdtrit(max(2, len(times) / group - 1), (1 + CONFIDENCE) / 2)
        wait_error = quantile * deviation / (maximum - 1) * min(1 - outcome.efficiency, wait)
        # The mean and the spread of a sample are correlated to the extent that it is skewed.
        correlation = np.clip(np.mean((times - 1) ** 3) / times.std() ** 3 / math.sqrt(2), 0, 1)
        error = math.sqrt(error**2 + wait_error**2 + 2 * correlation * error * wait_error)
    loader = find_loader(job)
    return max(error, Z * loader.error) if loader else error


def bound_stalls(job: Profile, outcome: Outcome) -> tuple[float, float]:
    """Return the step times under the best and the worst explanation of one device's stalls.

    At worst, every worker stalls at other times. At best, slow work coincides on all workers, and
    the host's stalls belong to the recording: to the profiler, or to a loader with a cold cache.
    """
    step_time = outcome.step_time
    if len(job.runs) > 1 or Trait.PIPELINE in job.traits:  # Several devices show what coincides.
        return step_time, step_time

    def wait(seconds: Floats, workers: float = outcome.synchronised) -> float:
        return expected_wait(sample_steps(seconds[:, None], outcome.period)[:, 0], workers)

    # The gains below are extrapolated from few stalls, so none may halve the step or its computation.
    if job.logged_workers > 1:  # A logged step is already the slowest of that many workers.
        logged = np.array([step.local for step in job.steps])
        change = wait(logged, outcome.synchronised / job.logged_workers)
        return max(step_time + min(change, 0), step_time / 2), step_time + max(change, 0)
    own_times = list_own_times(job)
    # If slow steps coincide, nobody waits for them. That saves at most the time not spent computing.
    gain = max(0.0, wait(own_times) - wait(own_times[~find_slow_steps(own_times)]))
    gain = min(gain, step_time * (1 - outcome.efficiency))
    stalls = find_host_stalls(job, job.steps)
    gain += step_time * outcome.efficiency * stalls.mean() / own_times.mean()
    loader = find_loader(job)
    longest = step_time
    if loader and not loader.is_steady:
        # The trace does not show whether the loader limits the job in the long run.
        waits = list_loader_waits(job, job.steps)
        stalls = stalls + waits
        longest = max(step_time, loader.period)
        if not loader.has_caught_up:
            gain += np.clip(loader.period + waits.mean() - step_time, 0, waits.mean())
    shortest = max(step_time - gain, step_time * outcome.load, step_time * outcome.efficiency / 2)
    return min(shortest, step_time), longest + wait(stalls)


def hidden_host_time(job: Profile, outcome: Outcome) -> float:
    """Return the largest gain in log throughput if the host works during added communication.

    The models keep the gaps in which the device waited for the host. A host that never waits for
    its device can close them while the device is blocked.
    """
    waits = list_loader_waits(job, job.steps).mean()
    idle = np.mean([step.idle for step in job.steps]) - waits
    blocked = job.blocked_time + waits
    added = 1 - max(outcome.efficiency, outcome.load) - blocked / outcome.step_time
    return -math.log1p(-max(0.0, min(added, idle / outcome.step_time)))
