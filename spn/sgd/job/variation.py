"""Decomposition of the variation between recorded steps by its cause.

The workers of a net draw their steps independently, and a barrier waits for the slowest. That is
right for batches of unequal length, but not for a checkpoint that all workers write in every 100th
step. If 64 workers drew that step independently, 47 % of the steps would be slow instead of 1 %. A
prediction may therefore draw only the independent part of the recorded variation.

The model
---------
The local time of rank r in step k, which excludes waiting for communication, is ::

    total[r, k] = slowdown[r] * (shared[k] + independent[r, k])
                  + loader_waits[r, k] + stalls[r, k] + background[r, k] + scheduled[r, k]

The first line is a two-way layout with an effect of the rank and an effect of the step. Each effect
is kept only if an analysis of variance finds it significant. `separate_workers` removes the terms
in this order:

============  ====================================  ==========================================
term          example                               what the net gets
============  ====================================  ==========================================
loader_waits  too few loader processes              a producer with a buffer (`find_loader`)
stalls        the GPU idles while its host pauses   their mean, in every step
background    DALI decodes a batch on the GPU       its mean, in every step
scheduled     a checkpoint, logging                 its mean cost at the barrier, in every step
slowdown      an older GPU                          a constant factor for each traced rank
shared        a slow phase of the whole machine     its mean, in every step
independent   sequences of unequal length           a distribution from which each worker draws
============  ====================================  ==========================================

`sample_steps` then turns the few recorded steps into a table of equally likely ones, and
`fit_mixture` smooths the totals of that table. Both aim to preserve the expected maximum of many
draws, because that is the cost of a barrier.

``job.runs`` lists the steps of each traced rank.
Throughout, ``times`` has one row for each step of each rank and one column for each operation, in
seconds, and ``totals`` are its row sums. *Profiled* steps are those in the trace. *Timed* steps are
the many others, of which ``spn record`` measures only the duration. See also "Variation" in
docs/theory/prediction.md, and the examples in tests/sgd/job/test_variation.py.
"""

import math
from collections.abc import Sequence
from itertools import pairwise
from typing import NamedTuple

import numpy as np
lazy from scipy import ndimage, special

from spn.core.arrays import Flags, Floats, Ints
from spn.core.distributions.base import Distribution
from spn.core.distributions.factory import distribution
from spn.core.distributions.mixture import Mixture
from spn.sgd.empirical import RUN_ERROR
from spn.sgd.job.profile import MIN_LOADER_WAIT, Profile
from spn.sgd.job.slow_steps import find_extra_work, find_periodic_steps, find_slow_steps
from spn.sgd.job.steps import NS, MeasuredStep
from spn.traces.fitting.independence import independence

# These thresholds are judgements, unless a derivation is given.

# The level of the tests for `slowdown` and `shared`. It is strict, because a false finding removes
# independent variation, and so understates the cost of a barrier.
SIGNIFICANCE = 0.01
WARM_UP_SIGNIFICANCE = 0.05  # level of the test that waits for the loader have ended
# A rank is a straggler in a step if it lags behind the fastest by this multiple of the median lag.
STRAGGLER_LAG = 5
NEGLIGIBLE_CV = 1e-4  # A smaller coefficient of variation is treated as rounding.
# The variance of n normal values has a relative error of sqrt(2 / (n - 1)), a third for 20 steps.
FEW_STEPS = 20
DRIFT_STEPS = 21  # width of a running median that follows a drift, but not single slow steps

# A table of n rows resolves the slowest of up to about n workers. More rows cost time.
MIN_ROWS = 512
MAX_ROWS = 20_000
MIN_WINDOWS = 8  # disjoint runs of consecutive steps needed to estimate their distribution
TAIL_STEPS = 5  # slowest steps that give the scale of the tail; more would describe the bulk
# If one operation has this share, recombining operations adds no slower steps. For ddp-amp, it
# would give a wait of 2 ms for the slowest of 64 workers, and the exponential tail gives 7 ms.
DOMINANT_VARIANCE = 0.9

BARRIER_SIZES = (2, 8, 32, 128)  # numbers of workers for whose expected maxima a mixture is fitted
MAX_MISFIT = 0.01  # error of those maxima, relative to the mean
MAX_PARTS = 8  # components of the mixture


class Separated(NamedTuple):
    """The two terms of the model in which the workers of a net differ."""

    times: Floats  # seconds of an average worker, shape (steps, operations), varying independently
    slowdown: Floats  # factor on those times for each traced rank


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

    For example, waits that end 1.6 s and four steps apart give a period of 0.4 s. The estimate uses
    the rank that waited longest.
    """
    if job.layout.pipeline > 1:
        return None  # The models of pipelines have no loader, so its waits stay in the first stage.
    run = max(job.runs, key=lambda steps: sum(step.loading for step in steps))
    waits = np.array([step.loading for step in run])
    durations = np.array([step.duration for step in run])
    # Short waits only fetch a batch that was ready, and do not show that the buffer was empty.
    starved = np.flatnonzero(waits > waits.mean() / 2)
    if len(starved) < 2 or waits.sum() < MIN_LOADER_WAIT * durations.sum():
        return None
    batches = np.diff(starved)
    longest_gap = np.diff([0, *starved, len(run) - 1]).max()
    if longest_gap > max(2 * np.median(batches), len(run) / 4):
        # The loader kept up for a long stretch, so its buffer may have filled and its rate is
        # unknown. The p-value is the probability that waits at random steps would all have come
        # this early. "Long" is a judgement: a wait was skipped, for a quarter of the recording. The
        # waits of nsys-unet-1gpu end for good, while those of param_resnet do not.
        p_value = ((starved[-1] + 1) / len(run)) ** len(starved)
        has_caught_up = bool(p_value < WARM_UP_SIGNIFICANCE)
        return Loader(float(durations.mean()), 0.0, is_steady=False, has_caught_up=has_caught_up)
    seconds = np.diff(np.cumsum(durations)[starved])
    # This is the ratio estimator, with its standard error.
    period = float(seconds.sum() / batches.sum())
    error = float(np.linalg.norm(seconds - period * batches) / seconds.sum())
    # The lines of a log may be means or samples, which do not show when the buffer was empty.
    return Loader(job.step_time if job.timers else period, error, is_steady=True)


def find_batch_time(job: Profile, devices: int, per_node: int) -> float:
    """Return the seconds in which a worker's loader prepares a pass, or 0 if it keeps up.

    Each worker gets a loader like the recorded one, unless logs of several sizes show that it slows
    down with more devices. These then share the processors or the disk of their node, so the time
    is interpolated between the logged runs, and beyond them grows until a node is full.
    """
    loader = find_loader(job)
    # A data loader that has caught up was only slow while it warmed up.
    period = loader.period if loader and not loader.has_caught_up else 0.0
    runs = {n: run for n, run in sorted(job.timers.items()) if run.loading is not None}
    if job.devices not in runs:
        return period / job.passes
    times = {n: run.step / run.passes if run.wait else 0.0 for n, run in runs.items()}
    largest = times[job.devices] = period / runs[job.devices].passes
    if devices in times or not any(times.values()):
        return times.get(devices, 0.0)
    for n, above in reversed(list(pairwise(runs))):  # A loader that kept up has no measured time.
        times[n] = times[n] or min(runs[n].step / runs[n].passes, times[above] * n / above)
    if devices > job.devices and times[min(times)] < (1 - 2 * RUN_ERROR) * largest:
        return largest * max(1.0, min(devices, per_node) / job.devices)
    return float(np.interp(devices, list(times), list(times.values())))


def list_loader_waits(job: Profile, steps: Sequence[MeasuredStep]) -> Floats:
    """Return the term `loader_waits` in seconds for each step, or zeros if the loader keeps up."""
    if find_loader(job):
        return np.array([step.loading for step in steps])
    return np.zeros(len(steps))


def find_host_stalls(job: Profile, steps: Sequence[MeasuredStep]) -> Floats:
    """Return the term `stalls`: the seconds by which each step's idle time is unusually long.

    The profile of one rank cannot show whether other ranks would stall at the same time, or whether
    the profiler caused the stall. Several ranks or timed steps do show that, so the term is then
    zero.
    """
    if len(job.runs) > 1 or has_timed_variation(job):
        return np.zeros(len(steps))
    if steps[0].work:
        idle = np.array([step.local - step.work - step.background for step in steps])
    else:  # Without kernels, only waits for the loader can be distinguished from work.
        idle = np.array([step.loading for step in steps])
    loader_waits = list_loader_waits(job, steps)
    excess = idle - loader_waits - np.median(idle - loader_waits)
    usual_total = np.median([step.local for step in steps] - loader_waits)
    return np.where(find_slow_steps(usual_total + excess), excess, 0.0).clip(0)


def find_scheduled_steps(totals: Floats, steps: Sequence[MeasuredStep]) -> Flags:
    """Return which rows contain work that the program schedules, such as a checkpoint.

    Such a step is periodically slow, runs additional operators, or is slow on three quarters of the
    ranks at once. It is flagged on all ranks, even if only rank 0 writes the checkpoint. Three
    quarters is a judgement: too many for independent stalls, but it lets a few ranks skip the work.
    """
    numbers, step_index = np.unique([step.number for step in steps], return_inverse=True)
    is_scheduled = find_periodic_steps(_group_maxima(totals, step_index), numbers)
    is_scheduled |= np.isin(numbers, find_extra_work(steps))
    if _groups_differ(totals, step_index):
        rank_counts = np.bincount(step_index)
        sorted_within_steps = totals[np.lexsort((totals, step_index))]
        first_rows = np.cumsum(rank_counts) - rank_counts
        lower_quartiles = sorted_within_steps[first_rows + rank_counts // 4]
        is_scheduled |= find_slow_steps(lower_quartiles) & (rank_counts > 1)
    # Work that occurs in every step is ordinary work.
    return is_scheduled[step_index] & ~is_scheduled.all()


def separate_workers(
    job: Profile, times: Floats, steps: Sequence[MeasuredStep], *, has_barrier: bool = True
) -> Separated:
    """Keep only the variation that is independent between workers.

    Parameters
    ----------
    job : Profile
        The traced job.
    times : ndarray, shape (steps, operations)
        Seconds of local time.
    steps : sequence of MeasuredStep
        The step of each row.
    has_barrier : bool, default True
        Whether workers wait for each other in every step. Scheduled work of one then delays all.

    Returns
    -------
    Separated
        The mean of the times is unchanged, except for waits for the data loader. If unprofiled
        steps were timed, the rows stand for those, and the mean of the slowest rank is unchanged.
    """
    loader_waits = list_loader_waits(job, steps)
    # A batch is fetched early in a step, so take the first operation that can contain the wait.
    loading_operation = int(np.argmax(times.mean(axis=0) >= loader_waits.mean()))
    times = add_to_operation(times, loading_operation, -loader_waits)
    means = times.mean(axis=0)
    if job.logged_workers > 1:  # Each logged step is already that of the slowest worker.
        return Separated(np.tile(means, (len(times), 1)), np.ones(1))

    # If drawn independently, stalls would raise the wait for the slowest of 64 workers from 6 to
    # 62 ms in kineto_resnet50_w4, and background work from 1 to 43 ms in nsys-unet-1gpu.
    stalls = find_host_stalls(job, steps)
    background = np.array([step.background for step in steps])
    times = _spread_evenly(times, stalls + background)

    independent, slowdown = _separate_scheduled(job, times, steps, has_barrier)
    independent = _restore_means(independent * _find_independent_share(job, independent), means)
    if has_timed_variation(job):
        independent = _vary_as_timed(job, independent, slowdown)
    return Separated(independent, slowdown.round(6))


def _separate_scheduled(
    job: Profile, times: Floats, steps: Sequence[MeasuredStep], has_barrier: bool
) -> Separated:
    """Decompose the steps without scheduled work, and add the cost of that work to `slowdown`.

    If rank 0 alone writes a checkpoint of 2 s in every 100th step, a barrier makes every rank lose
    20 ms per step. The returned factors apply to the mean of all `times`, so they can average more
    than 1.
    """
    totals = times.sum(axis=1)
    numbers = np.array([step.number for step in steps])
    workers = np.array([step.worker for step in steps])
    is_scheduled = find_scheduled_steps(totals, steps)
    is_usual = ~is_scheduled

    def separate(rows: Flags) -> Separated:
        return _separate_ranks(times[rows], workers[rows], numbers[rows], has_barrier)

    independent, slowdown = separate(is_usual)
    if has_barrier:
        scheduled = _group_maxima(totals, numbers).mean()
        scheduled -= _group_maxima(totals[is_usual], numbers[is_usual]).mean()
    else:
        scheduled = totals.mean() - totals[is_usual].mean()

    if has_barrier and len(job.runs) > 1 and is_scheduled.any():
        # If all ranks pause together but for random times, the wait for the longest pause grows
        # with the workers. Move that wait from the constant cost to the independent variation.
        pauses = separate(is_scheduled).times.sum(axis=1)
        usual_totals = independent.sum(axis=1)
        delays = _match_quantiles(pauses * np.mean(is_scheduled), usual_totals)
        independent = independent * (1 + delays / usual_totals)[:, None]
        scheduled -= expected_wait(delays, len(job.runs))

    rank_means = slowdown * independent.sum(axis=1).mean() + scheduled
    return Separated(independent, rank_means / max(totals.mean(), NS))


def has_timed_variation(job: Profile) -> bool:
    """Return whether the unprofiled steps of a recording show how much a worker's steps vary.

    They do not if their durations also vary with the cycle of local SGD, the stages of a pipeline
    or a slow loader, all of which the net generates itself. A log (``job.source``) has no profiled
    steps to replace.
    """
    is_periodic = job.schedule and job.schedule.period > 1
    has_other_causes = is_periodic or job.layout.pipeline > 1 or job.source
    return len(job.recording.times) >= FEW_STEPS and not (has_other_causes or find_loader(job))


def count_observed_steps(job: Profile) -> int:
    """Return the sample size behind the distribution of a step, counting each worker's steps."""
    if has_timed_variation(job):
        return len(job.recording.times) * job.workers
    return len(job.steps)


def _vary_as_timed(job: Profile, times: Floats, slowdown: Floats) -> Floats:
    """Resample the rows of the profiled `times`, so that their totals vary as the timed steps do.

    Scheduled work and slow drift are taken to be common to all workers. What remains is the slowest
    of the job's n workers, so one worker's quantile q is the quantile q^n of the timed steps.
    """
    recording = job.recording
    timed = recording.times[~find_periodic_steps(recording.times, recording.numbers)]
    drift = ndimage.median_filter(timed, DRIFT_STEPS, mode="reflect")
    # Take the deviations from the running median, and rescale them to the job's step time.
    deviations = (timed / drift - 1) * np.median(timed) / recording.times.mean() * job.step_time
    rng = np.random.default_rng(0)
    if job.workers > 1:
        rows = min(len(timed) * job.workers, MAX_ROWS)
        probabilities = (rng.permutation(rows) + 0.5) / rows
        deviations = np.quantile(deviations, probabilities**job.workers, method="inverted_cdf")
    profiled = times.sum(axis=1)
    uniforms = rng.random((MAX_ROWS // len(slowdown) + 1, len(slowdown)))

    def estimate_slowest(totals: Floats) -> float:
        """Estimate the mean time of the slowest traced rank, with common random numbers."""
        if len(slowdown) == 1:
            return float(totals.mean())
        drawn = np.sort(totals)[(uniforms * len(totals)).astype(int)]
        return float((slowdown * drawn).max(axis=1).mean())

    # The slowest traced rank must stay as slow, since the recorded step time follows from it.
    totals = (profiled.mean() + deviations - deviations.mean()).clip(NS)
    totals *= estimate_slowest(profiled) / estimate_slowest(totals)
    # Ranks also wait for each other within a step, so the operations keep their own variation.
    examples = np.arange(len(totals)) % len(times)
    varied = times[examples] * (totals / profiled[examples].clip(NS))[:, None]
    return _restore_means(varied, times.mean(axis=0) * totals.mean() / profiled.mean())


def _find_independent_share(job: Profile, times: Floats) -> float:
    """Return how much of the variation of a lone traced rank can be independent of its peers.

    If they varied independently, it would wait for the slowest. A rank that hardly waits either
    shares its variation with them, or already contains that wait in its local time. The share is
    about a fifth for nsys-unet-4gpu.
    """
    if len(job.runs) > 1 or job.workers == 1 or not job.schedule or job.schedule.period > 1:
        return 1.0
    return min(1.0, job.blocked_time / max(expected_wait(times.sum(axis=1), job.workers), NS))


def _separate_ranks(times: Floats, workers: Ints, numbers: Ints, has_barrier: bool) -> Separated:
    """Fit ``times = slowdown[rank] * (shared[step] + independent)``.

    `workers` and `numbers` identify the rank and the step of each row. The slowdowns have mean 1.
    """
    ranks, rank_index = np.unique(workers, return_inverse=True)
    step_index = np.unique(numbers, return_inverse=True)[1]
    totals = times.sum(axis=1).clip(NS)
    # Ranks are compared within each step, so that shared variation does not hide a slow rank.
    relative = totals / _group_means(totals, step_index)[step_index]
    if not _groups_differ(relative, rank_index):
        slowdown = np.ones(len(ranks))
    elif has_barrier:
        # The mean would turn the rare delays of an unreliable rank into a slowdown of all its
        # steps.
        slowdown = np.array([np.median(relative[rank_index == k]) for k in range(len(ranks))])
    else:  # Without a barrier, the throughput of a rank depends on its mean.
        slowdown = _group_means(totals, rank_index)
    slowdown /= slowdown.mean()
    independent = times / slowdown[rank_index, None]
    if _groups_differ(independent.sum(axis=1), step_index):
        independent = _remove_shared(independent, step_index)
    return Separated(independent, slowdown)


def _remove_shared(times: Floats, step_index: Ints) -> Floats:
    """Replace the term `shared`, estimated by the mean over the ranks of a step, by a constant.

    Residuals from an estimated mean are too small, and may still be correlated, as when the ranks
    of one node stall together. They are therefore scaled so that independent draws reproduce the
    recorded wait for the slowest rank.
    """
    totals = times.sum(axis=1)
    slowest = _group_maxima(totals, step_index)
    fastest = -_group_maxima(-totals, step_index)
    step_count = len(slowest)
    lags = totals - fastest[step_index]
    usual_lag = np.median(np.sort(lags)[step_count:])  # Each step has one lag of zero.
    # If a straggler counted in the mean of its step, a part of its delay would seem to be shared.
    is_usual = lags <= STRAGGLER_LAG * usual_lag
    shared = np.column_stack(
        [_group_means(operation[is_usual], step_index[is_usual]) for operation in times.T]
    )
    independent = times - shared[step_index]
    recorded_wait = np.mean(slowest - _group_means(totals, step_index))
    modelled_wait = expected_wait(independent.sum(axis=1), len(totals) / step_count)
    return _restore_means(independent * recorded_wait / max(modelled_wait, NS), times.mean(axis=0))


def _match_quantiles(sample: Floats, totals: Floats) -> Floats:
    """Return the deviations of a sample from its mean, at the quantile of each total.

    This is the comonotonic coupling: the largest deviation goes with the largest total. An expected
    maximum is linear in the quantiles, so `expected_wait` of the sum is the sum of the two waits.
    """
    levels = (totals.argsort().argsort() + 0.5) / len(totals)
    matched = np.quantile(sample, levels, method="inverted_cdf")
    return np.asarray(matched - matched.mean())


def _spread_evenly(times: Floats, seconds: Floats) -> Floats:
    """Replace a term of the model, given as `seconds` for each step, by its mean.

    Which operation contains the term is unknown. Each operation therefore gives up a share in
    proportion to its excess over its shortest recorded time.
    """
    excess = times - times.min(axis=0) + NS
    shares = excess / excess.sum(axis=1, keepdims=True)
    return _restore_means(times - shares * (seconds - seconds.min())[:, None], times.mean(axis=0))


def add_to_operation(times: Floats, operation: int, seconds: Floats) -> Floats:
    """Lengthen one operation of each step. If it would become negative, the others shrink."""
    changed = times.copy()
    changed[:, operation] += seconds
    return _clip_rows(changed)


def _clip_rows(times: Floats) -> Floats:
    """Set negative times to zero, and shrink the rest of each row so that its total is kept."""
    positive = times.clip(0)
    factors = times.sum(axis=1).clip(0) / positive.sum(axis=1).clip(NS)
    return np.asarray(positive * factors[:, None])


def _restore_means(times: Floats, means: Floats) -> Floats:
    """Shift each operation to its mean, keeping all times non-negative."""
    shifted = _clip_rows(times + means - times.mean(axis=0))
    return np.asarray(shifted * means / shifted.mean(axis=0).clip(NS))


def _group_means(values: Floats, index: Ints) -> Floats:
    return np.bincount(index, values) / np.bincount(index)


def _group_maxima(values: Floats, groups: Ints) -> Floats:
    labels, index = np.unique(groups, return_inverse=True)
    maxima = np.full(len(labels), -np.inf)
    np.maximum.at(maxima, index, values)
    return maxima


def _groups_differ(values: Floats, index: Ints) -> bool:
    """Test whether groups have different means, by the F test of a one-way analysis of variance.

    `index` gives the group of each value, numbered from 0 without gaps.
    """
    means = _group_means(values, index)[index]
    df_between = index.max()
    df_within = len(values) - df_between - 1
    if not (df_between and df_within) or means.std() <= NEGLIGIBLE_CV * values.mean():
        return False
    f_statistic = means.var() / df_between / max((values - means).var() / df_within, 1e-300)
    return bool(special.fdtrc(df_between, df_within, f_statistic) < SIGNIFICANCE)


def expected_wait(seconds: Floats, workers: float) -> float:
    """Return by how much the largest of `workers` draws from a sample exceeds its mean.

    The maximum of n independent draws from a distribution function F has the distribution function
    F^n. For the sample (1, 3) and two workers, the mean maximum is 2.5, so the wait is 0.5.
    """
    maximum_cdf = np.linspace(0, 1, len(seconds) + 1) ** workers
    return float(np.sort(seconds) @ np.diff(maximum_cdf) - seconds.mean())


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
    if totals.std() <= NEGLIGIBLE_CV * totals.mean():
        return np.asarray(means[None])
    window = 1
    test = independence(totals)
    if test and test.doubtful:
        # Slow steps come in runs, which must stay together, as in the moving-block bootstrap.
        window = max(1, min(int(length), len(times) // MIN_WINDOWS))
        times = np.lib.stride_tricks.sliding_window_view(times, window, axis=0).mean(axis=2)
    rows = _extend_sample(times)
    # A sum of shuffled copies has the shape of the distribution of several independent windows.
    draws = int(np.clip(length // window, 1, MIN_ROWS))
    rng = np.random.default_rng(0)
    sums = sum((rng.permutation(rows) for _ in range(draws - 1)), rows)
    # Scale it to the variance of a mean of length / window of them, with Bessel's correction.
    target_std = rows.sum(axis=1).std() * np.sqrt(window / length * len(times) / (len(times) - 1))
    return _restore_means(sums * target_std / max(sums.sum(axis=1).std(), NS), means)


def _extend_sample(times: Floats) -> Floats:
    """Repeat the steps to fill `MIN_ROWS` rows, and add the slower ones that many workers meet.

    The slowest of 64 workers is usually slower than any of ten recorded steps, so resampling alone
    would understate the cost of a barrier. New steps come from recombining the operations or,
    failing that, from spreading the copies of the slowest step into an exponential tail with the
    same mean.
    """
    n = len(times)
    copies = math.ceil(MIN_ROWS / n)
    times = times[np.argsort(times.sum(axis=1))]
    totals = times.sum(axis=1)
    rows = times.repeat(copies, axis=0)
    variances = times.var(axis=0)
    if n < FEW_STEPS and variances.max() < DOMINANT_VARIANCE * variances.sum():
        # Only independent operations can be recombined. The variance of their total is the sum of
        # their variances, which a two-sided chi-squared test checks at the 10 % level.
        probability = special.chdtr(n - 1, (n - 1) * totals.var() / variances.sum())
        if 0.05 < probability < 0.95:
            return np.random.default_rng(0).permuted(rows, axis=0)
    # In an exponential tail, i times the gap below the ith largest value estimates the scale
    # (Renyi 1953, doi:10.1007/BF02127580). The median ignores the gap below a few stalls.
    gaps = np.diff(totals)[::-1][:TAIL_STEPS]
    scale = min(np.median(gaps * np.arange(1, len(gaps) + 1)), totals.std())
    tail = -scale * np.log((np.arange(copies) + 0.5) / copies)
    rows[-copies:] *= 1 + (tail - tail.mean())[:, None] / totals[-1]
    return np.asarray(rows)


def fit_mixture(seconds: Floats) -> Distribution:
    """Smooth a sample by a few gamma distributions that keep its expected maxima.

    One gamma distribution would miss a second mode or a few stragglers. The sorted sample is
    therefore divided into parts, each fitted by its mean and variance. The part that fits worst is
    split at the middle of its range, until the expected maxima are within `MAX_MISFIT`.
    """
    ordered = np.sort(seconds)
    levels = np.linspace(0, 1, len(ordered) + 1)
    # The weight of a value is the probability that it is the slowest at a barrier.
    weights = np.mean([np.diff(levels**workers) for workers in BARRIER_SIZES], axis=0)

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
