"""What DDP and FSDP add to the step of a job that was recorded without them.

A host launches kernels, and its device runs them in order. A kernel starts when it has been launched
and its predecessor has ended, so either side can limit a part of the step. The host gets ahead of the
device until it *synchronises*, as ``loss.item()`` does.

A *wrapper*, which is DDP or FSDP, gives the host more to do for each tensor, and the device copies
the parameters and gradients. That costs little while the host is ahead, and all of its time where
the device already waits. `wrap_job` therefore repeats the recorded launches with the added work.
"""

import math
from functools import lru_cache
from statistics import fmean
from typing import NamedTuple

import numpy as np
lazy from scipy.optimize import brentq

from spn.sgd import empirical
from spn.sgd.empirical import WrapperCost
from spn.sgd.job.profile import Profile
from spn.sgd.job.steps import NS, Launches
from spn.sgd.job.variation import find_loader

# Within this share of a step, the usual overhead of the profiler counts as confirmed. A busy device
# hides the host, so matching the step exactly would turn noise into any speed of the host.
STEP_TOLERANCE = 0.05
MIN_HOST_FACTOR = 0.1  # a judgement: even with stacks, a profiler slows the host less than tenfold
# A gap between launches that exceeds the median by this factor holds other work of the script.
MAX_GAP_RATIO = 10


class Wrapped(NamedTuple):
    """The seconds of a recorded step, alone and with a wrapper.

    Attributes
    ----------
    gaps : float
        The waits of the device that its host can close while the device waits for the network. They
        are no part of a pass.
    added : float
        The time that the wrapper adds to the passes.
    host, added_host : float
        The time that the host needs, alone and for the wrapper.
    """

    gaps: float = 0.0
    added: float = 0.0
    host: float = 0.0
    added_host: float = 0.0


def time_step(launches: Launches) -> float:
    """Return the seconds of a step that repeats, if its host waits for the device at some point."""
    first = int(launches.waits.argmax()) + 1
    host, device, waits = (
        np.roll(x, -first) for x in (launches.host, launches.device, launches.waits)
    )
    launched = np.cumsum(host)
    busy = np.cumsum(device)
    # After a wait, both start together. The last kernel then ends after the longest path that changes
    # from the host to the device at some launch.
    starts = np.append(0, np.flatnonzero(waits)[:-1] + 1)
    lead = np.maximum.reduceat(launched - (busy - device), starts)
    ends = np.flatnonzero(waits)
    return float((lead + busy[ends] - np.append(0.0, launched[ends[:-1]])).sum())


def _time_alone(launches: Launches) -> float:
    """Return the seconds of a step that waits for no network."""
    if launches.waits.any():
        return time_step(launches)
    return float(max(launches.device.sum(), launches.host.sum()))


def _time_device(launches: Launches) -> float:
    """Return the seconds of a step without the gaps that the host closes during the transfers.

    A host that never synchronises closes all. Any other starts each step together with its device,
    and can only launch the update while the last gradients are being sent.
    """
    if not launches.waits.any():
        return float(launches.device.sum())
    seconds = time_step(launches)
    passes = time_step(launches._replace(host=launches.host * ~launches.updates))
    # The net bounds a step by the time of the host, so only gaps within that bound can be left out.
    return min(seconds, passes + seconds - float(launches.host.sum()))


def _scale(steps: list[Launches], host: float, device: float) -> list[Launches]:
    return [x._replace(host=host * x.host, device=device * x.device) for x in steps]


def _time_all(steps: list[Launches]) -> float:
    return fmean(map(_time_alone, steps))


@lru_cache(maxsize=2)
def list_launches(job: Profile) -> list[Launches]:
    """Return the launches of each step as they are without the profiler, or none if unknown."""
    steps = [step.launches for step in job.steps if step.launches]
    if not steps or job.devices > 1 or find_loader(job) or "zero_stage" in job.recording.facts:
        return []
    seconds = job.average(lambda step: step.local)

    def compare(factor: float) -> float:
        return _time_all(_scale(steps, factor, 1.0)) / seconds - 1

    factor = 1 / empirical.PROFILER_SLOWDOWN
    if abs(error := compare(factor)) > STEP_TOLERANCE:
        limit = MIN_HOST_FACTOR if error > 0 else 1.0
        if compare(limit) * error < 0:
            factor = brentq(compare, limit, factor, xtol=1e-3)
        elif error < 0:
            factor = limit
    correction = 1 / (1 + compare(factor))
    return _scale(steps, correction * factor, correction)


def _retime(steps: list[Launches], seconds: float, keeps_host: bool) -> list[Launches]:
    """Give the steps another duration.

    Another batch changes the kernels, but not their launches, and so `keeps_host`. Otherwise the
    machine has changed, and its host is taken to have done so by the square root of the factor.
    """
    if not keeps_host:
        steps = _scale(steps, math.sqrt(seconds / _time_all(steps)), 1.0)
    if (least := _time_all(_scale(steps, 1.0, 0.0))) >= seconds:
        return _scale(steps, seconds / least, 0.0)
    most = 2 * seconds / fmean(x.device.sum() for x in steps)
    factor = brentq(lambda x: _time_all(_scale(steps, 1.0, x)) - seconds, 0.0, most, rtol=1e-4)
    return _scale(steps, 1.0, factor)


@lru_cache(maxsize=64)
def wrap_job(
    job: Profile,
    cost: WrapperCost,
    units: int,
    update_share: float,
    *,
    compute: float | None,
    has_other_batch: bool,
    work: float,
) -> Wrapped:
    """Return what a wrapper with so many `units` changes, if it leaves that share of the update.

    `compute` replaces the recorded time of a pass, and `work` multiplies the wrapper's launches.
    """
    steps = list_launches(job)
    update = job.average(lambda step: step.update)
    seconds = job.average(lambda step: step.local)
    if compute is not None:
        seconds = max(NS, job.passes * compute + update)
        steps = _retime(steps, seconds, has_other_batch)
    gaps = np.concatenate([x.host[(x.host > 0) & ~x.waits] for x in steps])
    launch = work * gaps[gaps <= MAX_GAP_RATIO * np.median(gaps)].mean()
    tensors = max(len(step.gradient_sizes) for step in job.steps)
    repeats = job.passes if cost.is_per_pass else 1
    in_passes = repeats * launch * (cost.tensor * tensors + cost.unit * units)
    in_update = launch * cost.updated_tensor * tensors
    copied = cost.gradient_copies * (job.size or 0) + cost.weight_copies * (job.weights or 0)
    rate = job.recording.facts.get("memory_bandwidth") or empirical.MEMORY_BANDWIDTH
    copying = repeats * 2 * copied / rate  # A copy reads and writes.

    def wrap(x: Launches) -> Launches:
        of_passes, of_update = (flags / max(1, flags.sum()) for flags in (~x.updates, x.updates))
        return x._replace(
            host=x.host + in_passes * of_passes + in_update * of_update,
            device=x.device * np.where(x.updates, update_share, 1) + copying * of_passes,
        )

    device = fmean(map(_time_device, steps))
    added = fmean(_time_device(wrap(x)) for x in steps) - device
    # The net shortens the whole recorded update, including its waits for the host.
    saved = (1 - update_share) * update
    host = fmean(x.host.sum() for x in steps)
    return Wrapped(seconds - device, added + saved, host, in_passes + in_update)
