"""The causes that could explain the time which measured runs lose.

Each cause is given the value with which it alone would explain the run that loses most. It is left
out if that value contradicts another run, or if a benchmark or a timer has measured it. The values
follow from the utilisation law, so they take only one simulation of each run for each resource.
"""

import math
from collections.abc import Iterator, Sequence

import numpy as np

from spn.core.arrays import Flags, Floats
from spn.core.expr.dimensions import BANDWIDTH
from spn.core.formatting import count, format_quantity, format_time, number
from spn.sgd.empirical import MEASUREMENT_ERROR, SLOW_LINK
from spn.sgd.job.profile import Timers
from spn.sgd.mechanism import Trait
from spn.sgd.model.scenario import list_paces, read_values
from spn.sgd.prediction.calibration.basis import Basis
from spn.sgd.prediction.calibration.bottleneck_fits import OVERLOAD_FACTOR
from spn.sgd.prediction.calibration.losses import (
    MINOR_SHARE,
    TOLERANCE,
    Loss,
    find_timed_rate,
    waits_for_slowest,
)
from spn.sgd.prediction.calibration.priors import Prior
from spn.sgd.prediction.diagnosis.advice import Simulate
from spn.sgd.prediction.report.findings import Cause

RECORD = "spn record on all ranks"
GRID = 100  # values of an unknown that are tried, which resolves a step to about 1 %


def describe_loss(basis: Basis, worst: Loss) -> str:
    """Say how much time is unexplained."""
    first = basis.evidence.losses[0]
    reference = "the known inputs explain"
    if basis.evidence.is_relative and worst is not first:
        reference = f"expected from the run with {count(first.workers, 'worker')}"
    limit = "Step times alone cannot show why."
    if _may_wait_for_others(basis, worst):
        limit = (
            "The timer of communication cannot show why, as it includes the wait for slower ranks."
        )
    return (
        f"With {count(worst.workers, 'worker')}, a step takes {format_time(worst.seconds)} longer "
        f"than {reference}. {limit}"
    )


def _get_timers(basis: Basis, loss: Loss) -> Timers | None:
    return basis.given.job.timers.get(loss.workers) if basis.given.job else None


def _may_wait_for_others(basis: Basis, loss: Loss) -> bool:
    """Return whether the loss may lie in a timer of communication that includes waiting."""
    timers = _get_timers(basis, loss)
    seconds = timers.communication if timers and timers.includes_waiting else None
    return seconds is not None and seconds >= (1 - MINOR_SHARE) * loss.seconds


def list_causes(basis: Basis, worst: Loss, simulate: Simulate) -> tuple[Cause, ...]:
    """Return the causes that fit all runs. `simulate` uses the inputs before the fit."""
    causes: list[Cause] = []
    for prior in worst.fitted.slopes:
        is_server = prior.name == "update" and prior.shape == "guessed"
        is_link = prior.name.endswith("bandwidth") and not find_timed_rate(basis.given, prior)
        is_link &= not basis.evidence.times_links
        if (is_link or is_server) and (demands := _bound_demand(basis, worst, prior, simulate)):
            causes += _describe_resource(worst, prior, *demands)
    causes += _suspect_device(basis, worst)
    causes += _suspect_loader(basis, worst)
    causes += _suspect_computation(basis, worst)
    return tuple(causes) or (Cause("several at once", "no single one fits the runs", RECORD),)


def _bound_demand(
    basis: Basis, worst: Loss, prior: Prior, simulate: Simulate
) -> tuple[float, float] | None:
    """Return the range of a resource's seconds per byte or per update that reproduces all runs."""
    # A run with a link of its own says nothing about this one.
    losses = [
        x
        for x in basis.evidence.losses
        if prior in x.fitted.slopes or prior.name not in x.fitted.run.plan.overrides
    ]
    if any(x.is_major and prior not in x.fitted.slopes for x in losses):
        return None
    usage = _measure_usage(basis, losses, prior, simulate)
    i = losses.index(worst)
    if not usage[i] > 0 or np.isnan(usage).any():
        return None
    known = worst.plan.overrides.get(prior.name)
    known = known if isinstance(known, float) else worst.fitted.values.get(prior, prior.stated)
    base = 1 / known if prior.is_rate else known

    added = np.geomspace(worst.seconds / 2, worst.step_time, GRID) / usage[i]
    fitting = added[_reproduces_runs(basis, losses, worst, np.outer(added, usage))]
    return (float(base + fitting[0]), float(base + fitting[-1])) if len(fitting) else None


def _reproduces_runs(basis: Basis, losses: Sequence[Loss], worst: Loss, busy: Floats) -> Flags:
    """Return which rows of `busy`, the seconds for which each run occupies a resource, fit the runs.

    Computation may hide any share of that time, and may be shorter than it seems if no pass was timed.
    """
    is_relative = basis.evidence.is_relative
    times, explained = np.transpose([(x.step_time, x.explained) for x in losses])
    work = np.array([_find_known_work(basis, loss) for loss in losses])
    # The axes are the rows, the hidden share, the factor on the computation, and the runs.
    busy = busy[:, None, None, :]
    computing = np.outer(np.linspace(1 / GRID, 1, GRID) if is_relative else [1], work)
    shares = np.linspace(0, 1, GRID)[:, None, None]
    hidden = shares * np.minimum(busy, computing)
    excess = explained - work + computing + busy - hidden - times
    limits = np.array([(-loss.slack, TOLERANCE * loss.step_time) for loss in losses])
    for i in {losses.index(worst), *([0] if is_relative else [])}:  # These determine the value.
        limits[i] = -MEASUREMENT_ERROR * times[i], MEASUREMENT_ERROR * times[i]
    is_fit = (limits[:, 0] <= excess) & (excess <= limits[:, 1])
    if worst.plan.mechanism.updates_on_arrival:  # The more workers, the more they take turns.
        return np.asarray(is_fit.any(axis=1).all(axis=-1).any(axis=1))
    return np.asarray(is_fit.all(axis=-1).any(axis=(1, 2)))


def _measure_usage(
    basis: Basis, losses: Sequence[Loss], prior: Prior, simulate: Simulate
) -> Floats:
    """Return the gradients that a server gets, or the bytes on a link, in a step of each run."""
    usage = np.zeros(len(losses))
    users = [i for i, loss in enumerate(losses) if prior in loss.fitted.slopes]
    plans = [losses[i].plan for i in users]
    usage[users] = [plan.workers for plan in plans]
    if not prior.is_rate:
        usage[users] /= [read_values(basis.given, plan).get("shards", 1) for plan in plans]
        return usage
    # On a link that is far too slow, a step takes as long as its bytes.
    slow = min(x.fitted.values.get(prior, prior.stated) for x in losses) / OVERLOAD_FACTOR
    usage[users] *= slow / list_paces(simulate([x.with_params({prior.name: slow}) for x in plans]))
    return usage


def _describe_resource(worst: Loss, prior: Prior, least: float, most: float) -> Iterator[Cause]:
    if not prior.is_rate:
        need = f"{_format_range(format_time(least), format_time(most))} per gradient"
        yield Cause("a slow server", need, "the server's CPU load", least, most)
        return
    low = 1 / most
    high = 1 / least
    name = "a slow network"
    has_server = Trait.SERVER in worst.plan.mechanism.traits
    if prior.name == "local_bandwidth":
        name = "slow links in a node"
        if high < SLOW_LINK:  # No link within a machine is slower than gigabit Ethernet.
            return
        low = max(low, SLOW_LINK)
    elif has_server:
        name = "a slow server link"
    need = _format_range(*(format_quantity(rate, BANDWIDTH, 2) for rate in (low, high)))
    if prior.shape != "guessed":
        nominal = format_quantity(prior.stated, BANDWIDTH)
        need = f"{need.removesuffix(' ' + nominal.split()[-1])} of {nominal}"
    uses_server = has_server and prior.name == "bandwidth"
    yield Cause(name, need, "iperf3" if uses_server else "nccl-tests", low, high)


def _format_range(low: str, high: str) -> str:
    """Join two quantities, naming a common unit once."""
    value, unit = low.split()
    return low if low == high else f"{value if high.endswith(f' {unit}') else low} to {high}"


def _describe_factor(low: float, high: float) -> str:
    text = number(low, 2) + (f" to {number(high, 2)}" if high > (1 + TOLERANCE) * low else "")
    return f"{text} times the computing time"


def _find_known_work(basis: Basis, loss: Loss) -> float:
    return min(loss.explained, loss.work * basis.evidence.compute_factor)


def _fits_slow_worker(basis: Basis, worst: Loss) -> bool:
    """Return whether the losses are those of one worker that all runs from some size on include."""
    losses = basis.evidence.losses
    first = next(loss for loss in losses if loss.is_major or loss is worst)
    pace = worst.step_time / worst.work
    return all(x.agrees_with(pace * x.work) for x in losses if x.workers >= first.workers)


def _suspect_device(basis: Basis, worst: Loss) -> Iterator[Cause]:
    job = basis.given.job
    if job and not job.logged_workers and len(job.runs) >= worst.workers:
        return  # The trace shows the speed of each of them.
    # Its longer computation either adds to the step, or hides the transfers too.
    work = _find_known_work(basis, worst)
    low = 1 + worst.seconds / work
    high = worst.step_time / work
    if not waits_for_slowest(worst.plan):
        if not worst.fits_one_worker or sum(x.is_major for x in basis.evidence.losses) > 1:
            return
        low = high = 1 / (1 - worst.workers * worst.seconds / worst.step_time)
    elif not _fits_slow_worker(basis, worst):
        return
    if worst.workers > basis.given.tensor:
        yield Cause("one slow device", _describe_factor(low, high), RECORD, low, high)


def _suspect_loader(basis: Basis, worst: Loss) -> Iterator[Cause]:
    given = basis.given
    timers = _get_timers(basis, worst)
    # A rank's timer shows only its own loader.
    is_remote = _may_wait_for_others(basis, worst)
    if "loading" in given.params or (timers and timers.loading is not None and not is_remote):
        return

    def fits_shared(sharers: float) -> bool:
        pace = worst.step_time / worst.work / min(worst.workers, sharers)
        losses = basis.evidence.losses
        return all(x.agrees_with(pace * x.work * min(x.workers, sharers)) for x in losses)

    if _fits_slow_worker(basis, worst) or any(map(fits_shared, (given.per_node, math.inf))):
        seconds = worst.step_time
        need = f"{format_time(seconds)} per step"
        name = "another rank's loader" if is_remote else "a slow data loader"
        yield Cause(name, need, "a run on synthetic data", seconds, seconds)


def _suspect_computation(basis: Basis, worst: Loss) -> Iterator[Cause]:
    """Suspect that all devices compute more slowly than estimated, or because they share a host."""
    given = basis.given
    losses = basis.evidence.losses
    work = _find_known_work(basis, worst)
    timers = _get_timers(basis, worst)
    communication = (timers and timers.communication) or 0.0
    if communication and work + (1 - MINOR_SHARE) * worst.seconds > worst.step_time - communication:
        return  # The timed rank has computed for less time than that.
    factor = 1 + worst.seconds / work
    need = _describe_factor(factor, factor)
    is_general = not basis.evidence.is_relative and all(loss.is_major for loss in losses)
    if is_general and _fits_slow_worker(basis, worst):
        can_run_alone = losses[0].workers > given.tensor and not given.derived
        test = f"a run with {count(given.tensor, 'worker')}" if can_run_alone else "spn record"
        yield Cause("slower computation", need, test, factor, factor)
        return
    # Unless the size of a node is known, all workers may be in one.
    per_node = given.per_node if given.per_node > 1 or given.settings.per_node else math.inf
    unslowed = max((x.workers for x in losses if not x.is_major), default=1)
    is_local = per_node < math.inf or not (given.settings.bandwidth or given.cluster.network)
    if is_local and unslowed < min(worst.workers, per_node):
        yield Cause("a shared CPU or bus", need, "single jobs side by side", factor, factor)
