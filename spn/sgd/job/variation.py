"""Separation of the variation between recorded steps by its cause.

The workers of a model draw their steps independently, and a barrier waits for the slowest. That is
right for device work, such as batches of unequal length. Waits for the data loader become a producer
in the net instead, and time that all workers lose together is spread evenly over the steps.
See docs/theory/prediction.md.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
from scipy import ndimage, special

from spn.core.arrays import Flags, Floats, Ints
from spn.core.distributions.base import Distribution
from spn.core.distributions.factory import distribution
from spn.core.distributions.mixture import Mixture
from spn.sgd.job.profile import Profile
from spn.sgd.job.slow_steps import find_extra_work, find_periodic_steps, find_slow_steps
from spn.sgd.job.steps import NS, Step
from spn.traces.fitting.independence import independence

SIGNIFICANCE = 0.01  # of each test that adds structure to the model
WARM_UP_SIGNIFICANCE = 0.05
MIN_LOADER_WAIT = 0.05  # of a step; even a batch that is ready takes some time to fetch
STRAGGLER_LAG = 5  # median lags behind the fastest rank
SAMPLES = 512  # least rows of a table of steps
FEW_STEPS = 20  # too few to estimate the variance of a step to better than a third
TAIL_STEPS = 5  # slowest steps, whose distances give the scale of the tail
MAX_MISFIT = 0.01  # of a mixture's expected maxima, relative to its mean
MAX_PARTS = 8  # of that mixture
DRIFT_STEPS = 21  # whose median follows a drift, but not single slow steps
MAX_ROWS = 20_000  # of a table of steps
MIN_WINDOWS = 8  # disjoint runs of steps from which their distribution is estimated


class Separated(NamedTuple):
    """Seconds of an average worker, shape (steps, operations), and each traced worker's factor."""

    times: Floats
    slowdown: Floats


class Loader(NamedTuple):
    """A data loader that steps wait for."""

    period: float  # seconds in which it produces the data of one step
    error: float  # relative standard error of the period
    is_steady: bool  # whether steps waited throughout the recording
    has_caught_up: bool = False  # whether the waits ended for good, as when a cache has warmed up


def find_loader(job: Profile) -> Loader | None:
    """Estimate the rate of the data loader, unless it keeps up.

    After a step has waited, the loader's buffer is empty. Between two such steps, it has therefore
    produced exactly what was consumed. A single wait, as at the start of an epoch, shows no rate.
    """
    if job.layout.pipeline > 1:
        return None  # The models of pipelines have no loader, so its waits stay in the first stage.
    run = max(job.runs, key=lambda steps: sum(step.loading for step in steps))
    waits = np.array([step.loading for step in run])
    durations = np.array([step.duration for step in run])
    starved = np.flatnonzero(waits > waits.mean() / 2)
    if len(starved) < 2 or waits.sum() < MIN_LOADER_WAIT * durations.sum():
        return None
    batches = np.diff(starved)
    longest_gap = np.diff([0, *starved, len(run) - 1]).max()
    if longest_gap > max(2 * np.median(batches), len(run) / 4):
        # The chance that waits at random steps would all have come this early.
        chance = ((starved[-1] + 1) / len(run)) ** len(starved)
        has_caught_up = bool(chance < WARM_UP_SIGNIFICANCE)
        return Loader(float(durations.mean()), 0.0, is_steady=False, has_caught_up=has_caught_up)
    seconds = np.diff(np.cumsum(durations)[starved])
    period = float(seconds.sum() / batches.sum())
    error = float(np.linalg.norm(seconds - period * batches) / seconds.sum())
    return Loader(period, error, is_steady=True)


def list_loader_waits(job: Profile, steps: Sequence[Step]) -> Floats:
    """Return the seconds of each step that the net's data loader stands for."""
    if find_loader(job):
        return np.array([step.loading for step in steps])
    return np.zeros(len(steps))


def find_host_stalls(job: Profile, steps: Sequence[Step]) -> Floats:
    """Return the seconds of each step in which the device was idle for unusually long."""
    if len(job.runs) > 1 or has_timed_variation(job):
        return np.zeros(len(steps))  # The ranks or the timed steps tell more.
    idle = np.array([step.local - step.work - step.background for step in steps])
    if not steps[0].work:
        idle = np.array([step.loading for step in steps])
    waits = list_loader_waits(job, steps)
    excess = idle - waits - np.median(idle - waits)
    usual = np.median([step.local for step in steps] - waits)
    return np.where(find_slow_steps(usual + excess), excess, 0.0).clip(0)


def find_scheduled_steps(totals: Floats, steps: Sequence[Step]) -> Flags:
    """Return the steps with work that the program schedules, such as logging or a checkpoint."""
    numbers, index = np.unique([step.number for step in steps], return_inverse=True)
    scheduled = find_periodic_steps(_group_maxima(totals, index), numbers)
    scheduled |= np.isin(numbers, find_extra_work(steps))
    if _groups_differ(totals, index):  # Steps in which three quarters of the ranks are slow.
        ranks = np.bincount(index)
        quartiles = totals[np.lexsort((totals, index))][np.cumsum(ranks) - ranks + ranks // 4]
        scheduled |= find_slow_steps(quartiles) & (ranks > 1)
    return np.asarray(scheduled[index] & ~scheduled.all())


def separate_workers(
    job: Profile, times: Floats, steps: Sequence[Step], *, has_barrier: bool = True
) -> Separated:
    """Keep only the variation that is independent between workers.

    Parameters
    ----------
    job : Profile
        The traced job.
    times : ndarray, shape (steps, operations)
        Seconds of local time.
    steps : sequence of Step
        The step of each row.
    has_barrier : bool, default True
        Whether workers wait for each other in every step. Scheduled work of one then delays all.

    Returns
    -------
    Separated
        The mean of the times is unchanged, except for waits for the data loader. If unprofiled
        steps were timed, the rows stand for those, and the mean of the slowest rank is unchanged.
    """
    waits = list_loader_waits(job, steps)
    times = add_to_operation(times, int(np.argmax(times.mean(axis=0) >= waits.mean())), -waits)
    means = times.mean(axis=0)
    if job.logged_workers > 1:  # Each logged step is already that of the slowest worker.
        return Separated(np.tile(means, (len(times), 1)), np.ones(1))
    background = np.array([step.background for step in steps])
    times = _spread_evenly(times, find_host_stalls(job, steps) + background)
    totals = times.sum(axis=1)
    numbers = np.array([step.number for step in steps])
    workers = np.array([step.worker for step in steps])
    usual = ~find_scheduled_steps(totals, steps)
    own, slowdown = _separate_ranks(times[usual], workers[usual], numbers[usual], has_barrier)
    extra = totals.mean() - totals[usual].mean()
    if has_barrier:
        extra = _group_maxima(totals, numbers).mean()
        extra -= _group_maxima(totals[usual], numbers[usual]).mean()
        if len(job.runs) > 1 and not usual.all():
            pauses = _separate_ranks(times[~usual], workers[~usual], numbers[~usual], has_barrier)
            delays = _match_quantiles(pauses.times.sum(axis=1) * np.mean(~usual), own.sum(axis=1))
            own = own * (1 + delays / own.sum(axis=1))[:, None]
            extra -= expected_wait(delays, len(job.runs))
    slowdown = (slowdown * own.sum(axis=1).mean() + extra) / max(totals.mean(), NS)
    own = _restore_means(own * _find_own_share(job, own), means)
    if has_timed_variation(job):
        own = _vary_as_timed(job, own, slowdown)
    return Separated(own, slowdown.round(6))


def has_timed_variation(job: Profile) -> bool:
    """Return whether the unprofiled steps of a recording show how much a worker's steps vary."""
    is_periodic = job.schedule and job.schedule.period > 1
    has_other_causes = is_periodic or job.layout.pipeline > 1 or job.source
    return len(job.recording.times) >= FEW_STEPS and not (has_other_causes or find_loader(job))


def count_observed_steps(job: Profile) -> int:
    """Return the steps of single workers on which the distribution of a step rests."""
    if has_timed_variation(job):
        return len(job.recording.times) * job.workers
    return len(job.steps)


def _vary_as_timed(job: Profile, times: Floats, slowdown: Floats) -> Floats:
    """Return one row of the profiled `times` for each timed step, with that step's deviation.

    Scheduled work and slow drift are taken to be common to all workers. What remains is the slowest
    of the job's n workers, so one worker's quantile q is the quantile q^n of the timed steps.
    """
    recording = job.recording
    timed = recording.times[~find_periodic_steps(recording.times, recording.numbers)]
    level = ndimage.median_filter(timed, DRIFT_STEPS, mode="reflect")
    deviations = (timed / level - 1) * np.median(timed) / recording.times.mean() * job.step_time
    rng = np.random.default_rng(0)
    if job.workers > 1:
        rows = min(len(timed) * job.workers, MAX_ROWS)
        levels = (rng.permutation(rows) + 0.5) / rows
        deviations = np.quantile(deviations, levels**job.workers, method="inverted_cdf")
    profiled = times.sum(axis=1)
    draws = rng.random((MAX_ROWS // len(slowdown) + 1, len(slowdown)))

    def find_slowest(totals: Floats) -> float:
        if len(slowdown) == 1:
            return float(totals.mean())
        drawn = np.sort(totals)[(draws * len(totals)).astype(int)]
        return float((slowdown * drawn).max(axis=1).mean())

    # The slowest traced rank must stay as slow, since the recorded step time follows from it.
    totals = (profiled.mean() + deviations - deviations.mean()).clip(NS)
    totals *= find_slowest(profiled) / find_slowest(totals)
    # Ranks also wait for each other within a step, so the operations keep their own variation.
    examples = np.arange(len(totals)) % len(times)
    varied = times[examples] * (totals / profiled[examples].clip(NS))[:, None]
    return _restore_means(varied, times.mean(axis=0) * totals.mean() / profiled.mean())


def _find_own_share(job: Profile, times: Floats) -> float:
    """Return how much of the variation of a lone traced rank can be independent of its peers.

    If they varied independently, it would wait for the slowest. A rank that hardly waits either
    shares its variation with them, or already contains that wait in its local time.
    """
    if len(job.runs) > 1 or job.workers == 1 or not job.schedule or job.schedule.period > 1:
        return 1.0
    return min(1.0, job.blocked_time / max(expected_wait(times.sum(axis=1), job.workers), NS))


def _separate_ranks(times: Floats, workers: Ints, numbers: Ints, has_barrier: bool) -> Separated:
    """Divide the times by each rank's lasting slowdown, and remove what a step's ranks share."""
    labels, rank = np.unique(workers, return_inverse=True)
    index = np.unique(numbers, return_inverse=True)[1]
    totals = times.sum(axis=1).clip(NS)
    relative = totals / _group_means(totals, index)[index]
    slowdown = np.ones(len(labels))
    if _groups_differ(relative, rank):
        slowdown = _group_means(totals, rank)
        if has_barrier:  # A rank's stalls must stay stalls, instead of slowing all of its steps.
            slowdown = np.array([np.median(relative[rank == k]) for k in range(len(labels))])
        slowdown /= slowdown.mean()
    own = times / slowdown[rank, None]
    if _groups_differ(own.sum(axis=1), index):
        own = _remove_shared(own, index)
    return Separated(own, slowdown)


def _remove_shared(times: Floats, index: Ints) -> Floats:
    """Keep the differences between the ranks of each step, and their mean wait for the slowest."""
    totals = times.sum(axis=1)
    slowest = _group_maxima(totals, index)
    wait = np.mean(slowest - _group_means(totals, index))
    lags = totals + _group_maxima(-totals, index)[index]
    usual_lag = np.median(np.sort(lags)[len(slowest) :])  # Each step has one lag of zero.
    # A straggler in the mean of its step would lose a part of its delay.
    is_usual = lags <= STRAGGLER_LAG * usual_lag
    shared = np.column_stack([_group_means(x[is_usual], index[is_usual]) for x in times.T])
    own = times - shared[index]
    independent = expected_wait(own.sum(axis=1), len(totals) / len(slowest))
    return _restore_means(own * wait / max(independent, NS), times.mean(axis=0))


def _match_quantiles(sample: Floats, totals: Floats) -> Floats:
    """Return the deviations of a sample from its mean, at the quantile of each total.

    Adding them to the totals adds the waits for the slowest worker, which are linear in quantiles.
    """
    levels = (totals.argsort().argsort() + 0.5) / len(totals)
    matched = np.quantile(sample, levels, method="inverted_cdf")
    return np.asarray(matched - matched.mean())


def _spread_evenly(times: Floats, seconds: Floats) -> Floats:
    """Move `seconds` of each step from its unusually long operations to all steps."""
    excess = times - times.min(axis=0) + NS
    shares = excess / excess.sum(axis=1, keepdims=True)
    return _restore_means(times - shares * (seconds - seconds.min())[:, None], times.mean(axis=0))


def add_to_operation(times: Floats, operation: int, seconds: Floats) -> Floats:
    """Lengthen one operation of each step. If it would become negative, the others shrink."""
    changed = times.copy()
    changed[:, operation] += seconds
    return _clip_rows(changed)


def _clip_rows(times: Floats) -> Floats:
    positive = times.clip(0)
    factors = times.sum(axis=1).clip(0) / positive.sum(axis=1).clip(NS)
    return np.asarray(positive * factors[:, None])


def _restore_means(times: Floats, means: Floats) -> Floats:
    """Shift each operation to its mean, keeping all times non-negative."""
    shifted = _clip_rows(times + means - times.mean(axis=0))
    return np.asarray(shifted * means / shifted.mean(axis=0).clip(NS))


def _group_means(values: Floats, index: Ints) -> Floats:
    return np.asarray(np.bincount(index, values) / np.bincount(index))


def _group_maxima(values: Floats, groups: Ints) -> Floats:
    labels, index = np.unique(groups, return_inverse=True)
    maxima = np.full(len(labels), -np.inf)
    np.maximum.at(maxima, index, values)
    return maxima


def _groups_differ(values: Floats, index: Ints) -> bool:
    """Compare the means of groups by a one-way analysis of variance."""
    means = _group_means(values, index)[index]
    between = index.max()
    within = len(values) - between - 1
    if not (between and within) or means.std() <= 1e-4 * values.mean():
        return False
    statistic = means.var() / between / max((values - means).var() / within, 1e-300)
    return bool(special.fdtrc(between, within, statistic) < SIGNIFICANCE)


def expected_wait(seconds: Floats, workers: float) -> float:
    """Return by how much the largest of `workers` draws from a sample exceeds its mean."""
    below = np.linspace(0, 1, len(seconds) + 1) ** workers
    return float(np.sort(seconds) @ np.diff(below) - seconds.mean())


def sample_steps(times: Floats, length: float = 1.0) -> Floats:
    """Build the table from which a model's workers draw their steps.

    Parameters
    ----------
    times : ndarray, shape (steps, operations)
        Recorded seconds, in their order.
    length : float, default 1
        Recorded steps for which a draw stands. With 4, a row is the mean of four steps. With 0.25,
        it varies like one of a step's four passes.

    Returns
    -------
    ndarray, shape (rows, operations)
        Equally likely rows with the recorded means.
    """
    means = times.mean(axis=0)
    totals = times.sum(axis=1)
    if totals.std() <= 1e-4 * totals.mean():
        return np.asarray(means[None])
    window = 1
    test = independence(totals)
    if test and test.doubtful:  # Slow steps come in runs, which must stay together.
        window = max(1, min(int(length), len(times) // MIN_WINDOWS))
        times = np.lib.stride_tricks.sliding_window_view(times, window, axis=0).mean(axis=2)
    rows = _extend_sample(times)
    draws = int(np.clip(length // window, 1, SAMPLES))
    rng = np.random.default_rng(0)
    mixed = sum((rng.permutation(rows) for _ in range(draws - 1)), rows)
    deviation = rows.sum(axis=1).std() * np.sqrt(window / length * len(times) / (len(times) - 1))
    return _restore_means(mixed * deviation / max(mixed.sum(axis=1).std(), NS), means)


def _extend_sample(times: Floats) -> Floats:
    """Repeat the recorded steps, and add the slower ones that many workers would meet."""
    n = len(times)
    copies = math.ceil(SAMPLES / n)
    times = times[np.argsort(times.sum(axis=1))]
    totals = times.sum(axis=1)
    rows = times.repeat(copies, axis=0)
    variances = times.var(axis=0)
    if n < FEW_STEPS and variances.max() < 0.9 * variances.sum():
        # Independent operations can be recombined, which tells more than the few totals.
        level = special.chdtr(n - 1, (n - 1) * totals.var() / variances.sum())
        if 0.05 < level < 0.95:
            return np.random.default_rng(0).permuted(rows, axis=0)
    # In an exponential tail, i times the gap below the ith largest value estimates the scale
    # (Renyi 1953, doi:10.1007/BF02127580). The median ignores the gap below a few stalls.
    gaps = np.diff(totals)[::-1][:TAIL_STEPS]
    scale = min(np.median(gaps * np.arange(1, len(gaps) + 1)), totals.std())
    tail = -scale * np.log((np.arange(copies) + 0.5) / copies)
    rows[-copies:] *= 1 + (tail - tail.mean())[:, None] / totals[-1]
    return rows


def fit_mixture(seconds: Floats) -> Distribution:
    """Smooth a sample by a few gamma distributions that keep its expected maxima."""
    ordered = np.sort(seconds)
    levels = np.linspace(0, 1, len(ordered) + 1)
    weights = np.mean([np.diff(levels**workers) for workers in (2, 8, 32, 128)], axis=0)

    def fit_gamma(part: Ints) -> Distribution:
        mean = ordered[part].mean()
        cv = round(ordered[part].std() / (mean or 1), 5)
        return distribution("gamma", mean=float(f"{mean:.6g}"), cv=cv)

    def measure_misfit(part: Ints) -> float:
        quantiles = fit_gamma(part).quantile((np.arange(len(part)) + 0.5) / len(part))
        return float(abs(quantiles - ordered[part]) @ weights[part])

    parts = [np.arange(len(ordered))]
    while len(parts) < MAX_PARTS:
        misfits = [measure_misfit(part) for part in parts]
        if sum(misfits) <= MAX_MISFIT * ordered.mean():
            break
        worst = parts.pop(int(np.argmax(misfits)))
        is_fast = ordered[worst] <= ordered[worst[[0, -1]]].mean()
        parts += [worst[is_fast], worst[~is_fast]]
    if len(parts) == 1:
        return fit_gamma(parts[0])
    return Mixture(parts=tuple((len(part) / len(ordered), fit_gamma(part)) for part in parts))
