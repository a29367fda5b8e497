"""Conversion of the steps of several ranks to independent workers, and checks of the result.

The library's workers draw their times independently from one distribution, and multiply them by a
constant slowdown. Recorded ranks also share variation, such as checkpoints, and can differ in more
than their speed.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import lru_cache

import numpy as np

from spn.core.distributions.base import Floats, largest_supported_group
from spn.sgd.profile import PIPELINES, Profile, find_extra_work
from spn.sgd.timeline import NS, Step
from spn.sgd.variation import (
    MAXIMA_MISFIT,
    RESAMPLES,
    find_slow_steps,
    group_effects,
    remove_shared,
    restore_means,
    spread_periodic_steps,
    spread_steps,
)
from spn.traces.fitting.independence import independence
from spn.traces.fitting.maxima import estimate_maximum
from spn.traces.records import Flags, Ints

MAX_SHARED, MAX_LASTING = 0.05, 0.02  # of a step: variation that the models may omit unreported
MIN_WINDOWS = 8  # disjoint sums of steps from which their variance is estimated
TYPICAL_GROWTH = 8  # predicted workers per traced one, at which two descriptions are compared
SUMS = 20_000  # random sums of steps that stand for their distribution
SHUFFLES = 19  # for a permutation test at the level 1 / 20
MAX_PERMUTED = 200_000  # steps of all ranks in a permutation test


def separate_workers(
    times: Floats, steps: Sequence[Step], *, has_barrier: bool = True
) -> tuple[Floats, Floats]:
    """Remove the variation that is not independent between workers.

    Parameters
    ----------
    times : ndarray, shape (passes, operations)
        Seconds, with equally many passes for each step.
    steps : sequence of Step
        The steps of all workers.
    has_barrier : bool, default True
        Whether workers wait for each other in every step. If they differ in more than their speed,
        the slowdowns then keep their expected maximum, and otherwise their means.

    Returns
    -------
    own : ndarray, shape (passes, operations)
        Seconds of an average worker.
    slowdown : ndarray, shape (workers,)
        Lasting factors of the workers. At a barrier, they include the wait for scheduled work.
    """
    rows, workers = times.reshape(len(steps), -1), _index_workers(steps)
    numbers = np.array([step.number for step in steps])
    paused = _find_shared_pauses(rows.sum(axis=1), workers, numbers)
    usual = ~paused
    extra, is_scheduled = find_extra_work(steps)
    levelled = _spread_extra_work(
        rows[usual], workers[usual], numbers[usual], extra[usual] & is_scheduled
    )
    if has_barrier:
        levelled = _delay_all(rows[usual], levelled, workers[usual], numbers[usual])
    own, slowdown = _separate(levelled, workers[usual], numbers[usual], has_barrier)
    if paused.any():
        pauses, factors = _separate(rows[paused], workers[paused], numbers[paused], has_barrier)
        slowdown += (factors - slowdown) * rows[paused].sum() / rows.sum()
        own = _average_quantiles(own, pauses, paused)
    growth = round(own.sum() / rows.sum(), 9) if own.any() else 1.0
    return own.reshape(times.shape) / growth, slowdown * growth


def separate_phase(times: Floats, steps: Sequence[Step]) -> Floats:
    """Return the seconds of a part of each step, without the variation that workers share.

    Unlike :func:`separate_workers`, this keeps the lasting differences between workers.
    """
    # Whether a step is slow depends on its whole length.
    rest = max(float(np.mean([step.local for step in steps])) - times.mean(), NS)
    own, slowdown = separate_workers(times + rest, steps, has_barrier=False)
    return restore_means(own * slowdown[_index_workers(steps)], times.mean(axis=0))


def find_update_excess(updates: Floats, steps: Sequence[Step]) -> Floats:
    """Return the seconds by which each update exceeds the fastest of its step, if workers differ."""
    means = group_effects(separate_phase(updates, steps), _index_workers(steps)) * updates.mean()
    if np.ptp(means) <= MAX_LASTING * np.mean([step.local for step in steps]):
        return np.zeros(len(updates))
    index = np.unique([step.number for step in steps], return_inverse=True)[1]
    fastest = np.full(index.max() + 1, np.inf)
    np.minimum.at(fastest, index, updates)
    return np.asarray(updates - fastest[index])


def _index_workers(steps: Sequence[Step]) -> Ints:
    return np.unique([step.worker for step in steps], return_inverse=True)[1]


@lru_cache(maxsize=4)
def _separate_job(job: Profile, has_barrier: bool = False) -> tuple[Floats, Floats]:
    local = np.array([step.local for step in job.steps])
    return separate_workers(local, job.steps, has_barrier=has_barrier)


def _find_shared_pauses(totals: Floats, workers: Ints, numbers: Ints) -> Flags:
    """Return the steps in which at least three quarters of several workers are slow."""
    index, count = np.unique(numbers, return_inverse=True)[1], workers.max() + 1
    medians = np.array([np.median(totals[workers == k]) for k in range(count)])
    relative = totals / np.maximum(medians, NS)[workers]
    sizes = np.bincount(index)
    quartiles = relative[np.lexsort((relative, index))][np.cumsum(sizes) - sizes + sizes // 4]
    paused = (find_slow_steps(quartiles) & (sizes > 1))[index]
    has_all = len(set(workers[paused])) == len(set(workers[~paused])) == count > 1
    return np.asarray(paused & (has_all and np.ptp(group_effects(relative, numbers)) > 0))


@lru_cache(maxsize=1)
def list_pause_times(job: Profile) -> Floats:
    """Return the sorted seconds of the steps in shared pauses, varying as they do between workers."""
    times, workers = np.array([step.local for step in job.steps]), _index_workers(job.steps)
    numbers = np.array([step.number for step in job.steps])
    if not (paused := _find_shared_pauses(times, workers, numbers)).any():
        return np.zeros(0)
    own, _ = _separate(times[paused, None], workers[paused], numbers[paused], has_barrier=False)
    return np.sort(own[:, 0])


def _average_quantiles(usual: Floats, pauses: Floats, paused: Flags) -> Floats:
    """Return rows whose quantiles are the weighted mean of those of two kinds of steps.

    An expected maximum is linear in the quantile function. Independent draws from the result
    therefore have the same expected maxima as workers that all take the same kind of step.
    """
    n, rows = len(paused), np.empty((len(paused), usual.shape[1]))
    rng = np.random.default_rng(0)

    def resize(values: Floats, count: int) -> Floats:
        positions = (np.arange(count) + 0.5) * len(values) / count
        return np.asarray(values[np.argsort(values.sum(axis=1))[positions.astype(int)]])

    rows[~paused], rows[paused] = usual, rng.permutation(resize(usual, len(pauses)))
    order = np.lexsort((rng.random(n), rows.sum(axis=1)))
    rows[order] += paused.mean() * (resize(pauses, n) - rows[order])
    return restore_means(rows, (usual.sum(axis=0) + pauses.sum(axis=0)) / n)


def _spread_extra_work(rows: Floats, workers: Ints, numbers: Ints, scheduled: Flags) -> Floats:
    """Average out the scheduled slow steps, and periodic ones that only the first worker has."""
    rows, members = rows.copy(), [workers == k for k in range(workers.max() + 1)]
    for own in members:
        if 0 < scheduled[own].mean() < 1:
            rows[own] = spread_steps(rows[own], scheduled[own], ~scheduled[own])
    results = (spread_periodic_steps(rows[own], numbers[own]) for own in members)
    levelled, periods = next(results)
    if periods and not any(others for _, others in results):
        rows[members[0]] = levelled
    return rows


def _delay_all(rows: Floats, levelled: Floats, workers: Ints, numbers: Ints) -> Floats:
    """Charge every worker for the time by which the extra work of some has delayed the barrier.

    Spread over the steps of only those workers, the work would hide behind other stragglers.
    """
    changes, index = levelled - rows, np.unique(numbers, return_inverse=True)[1]
    shifts = np.array([np.median(changes[workers == k], axis=0) for k in range(workers.max() + 1)])
    if np.ptp(shifts.sum(axis=1)) <= MAX_LASTING * rows.sum(axis=1).mean():
        return levelled
    plain, largest = levelled - shifts[workers], abs(shifts).max(axis=0)
    slowest = np.zeros((index.max() + 1, 2))
    np.maximum.at(slowest, index, np.column_stack([rows.sum(axis=1), plain.sum(axis=1)]))
    recorded, without = slowest.mean(axis=0)
    return np.asarray(np.maximum(plain + (recorded - without) * largest / largest.sum(), 0.0))


def _separate(
    rows: Floats, workers: Ints, numbers: Ints, has_barrier: bool
) -> tuple[Floats, Floats]:
    """Divide times, shape (steps, operations), by the slowdowns and remove what steps share."""
    totals, members = rows.sum(axis=1), [workers == k for k in range(workers.max() + 1)]
    common = group_effects(totals / np.maximum(group_effects(totals, workers), NS), numbers)
    lasting = np.maximum(group_effects(totals / np.maximum(common, NS), workers), NS)
    candidates = [(rows / lasting[:, None], lasting)]
    if np.ptp(common) and np.ptp(lasting):
        # A slow worker takes longer for a shared large batch, but not for a shared pause.
        means = np.array([rows[x].mean(axis=0) for x in members])[workers]
        candidates.append((rows - means + rows.mean(axis=0), means.sum(axis=1) / totals.mean()))
    if np.ptp(common):
        candidates = [(remove_shared(x, numbers), factors) for x, factors in candidates]
    own, lasting = min(candidates, key=lambda pair: pair[0].sum(axis=1).var())
    slowdown = np.array([lasting[x][0] for x in members])
    if not (has_barrier and np.ptp(slowdown)):
        return own, slowdown
    # A worker that is slow only because of stalls is closer to the others than its mean suggests.
    runs = [own[x].sum(axis=1) * lasting[x] for x in members]
    medians = np.maximum([np.median(run) for run in runs], NS)
    medians /= medians.mean()
    errors = [abs(_pooling_error(runs, x, TYPICAL_GROWTH)) for x in (slowdown, medians)]
    if errors[0] < errors[1] + MAXIMA_MISFIT:
        return own, slowdown
    own = rows / medians[workers, None]
    own = remove_shared(own, numbers) if np.ptp(common) else own
    return restore_means(own, rows.mean(axis=0)), medians


def _expected_maximum(samples: Sequence[Floats], copies: float | Floats) -> float:
    """Return the mean of the largest value among `copies` independent draws from each sample."""
    grid = np.linspace(min(x.min() for x in samples), max(x.max() for x in samples), SUMS)
    below = np.ones(len(grid))
    for sample, count in zip(samples, np.broadcast_to(copies, len(samples)), strict=True):
        below *= (np.searchsorted(np.sort(sample), grid, side="right") / len(sample)) ** count
    return float(grid @ np.diff(below, prepend=0))


def _draw_sums(times: Floats, count: int) -> Floats:
    """Return a sample of the sums of `count` independent `times`."""
    if count == 1:
        return times
    rng = np.random.default_rng(count)
    halves = rng.choice(_draw_sums(times, count // 2), (2, SUMS)).sum(axis=0)
    sums = halves + count % 2 * rng.choice(times, SUMS)
    return np.asarray(sums - sums.mean() + count * times.mean())


def _pool(runs: Sequence[Floats], slowdown: Floats, period: int) -> list[Floats]:
    """Return the times of `period` steps on each worker, if they differ only in their slowdown."""
    pooled = np.hstack([run / max(factor, NS) for run, factor in zip(runs, slowdown, strict=True)])
    sums = _draw_sums(pooled, period)
    sums = np.quantile(sums, (np.arange(SUMS) + 0.5) / SUMS) if len(sums) > SUMS else np.sort(sums)
    return [factor * sums for factor in slowdown]


def _pooling_error(
    runs: Sequence[Floats], slowdown: Floats, copies: float, period: int = 1
) -> float:
    """Return the relative error of the slowest worker's time, if all share one distribution."""
    separate = _expected_maximum([_draw_sums(run, period) for run in runs], copies)
    return _expected_maximum(_pool(runs, slowdown, period), copies) / max(separate, NS) - 1


def check_barrier(
    job: Profile, workers: int, period: int = 1, has_barrier: bool = True
) -> Iterator[str]:
    """Yield warnings if the model misstates the wait of `workers` after every `period` steps."""
    index = _index_workers(job.steps)
    ranks = int(index.max()) + 1
    if min(ranks, workers) < 2 or job.mechanism in PIPELINES:
        return
    own, slowdown = _separate_job(job, has_barrier)
    copies = max(1, workers / ranks)

    def assign(times: Floats) -> list[Floats]:
        return [times[index == k] * slowdown[k] for k in range(ranks)]

    rng, error = np.random.default_rng(0), _pooling_error(assign(own), slowdown, copies, period)
    if abs(error) > MAX_SHARED and all(
        abs(error) > abs(_pooling_error(assign(rng.permutation(own)), slowdown, copies, period))
        for _ in range(SHUFFLES)
    ):
        yield (
            "some ranks vary more than others, but the model's workers differ only in speed: with "
            f"{workers:,} such workers, the time of the slowest is off by about {error:+.0%}"
        )
    if copies > 1 and np.ptp(slowdown):
        yield from _check_replication(assign(own), workers, period)
    slowest = _expected_maximum(_pool(assign(own), slowdown, period), copies) / period
    pauses = list_pause_times(job)
    if len(pauses) and workers > max(ranks, largest_supported_group(len(pauses))):
        _, error = estimate_maximum(pauses, min(workers, len(pauses)))
        if error * len(pauses) / len(own) > MAX_SHARED * slowest:
            yield (
                f"the ranks pause together, but for different times: the longest pause of {workers:,} "
                f"workers is extrapolated from {len(pauses):,} durations; record more pauses or ranks"
            )
    yield from _check_independence(job.steps, own * slowdown[index], period, slowest)


def check_subset(job: Profile, workers: int) -> Iterator[str]:
    """Warn if it matters which of the traced ranks a smaller job consists of."""
    if workers >= len(job.runs) or job.mechanism in PIPELINES:
        return
    times = _separate_job(job)[1] * np.mean([step.local for step in job.steps])
    if np.ptp(times) > 2 * MAX_SHARED * times.mean():
        yield (
            f"the traced ranks work {times.min() * 1e3:,.1f} to {times.max() * 1e3:,.1f} ms per step: "
            "one worker is taken to be their average, and any larger job to include the slowest"
        )


def _check_replication(runs: Sequence[Floats], workers: int, period: int) -> Iterator[str]:
    """Warn if it matters whether a larger job has more workers like the slowest traced one."""
    sums, ranks = [_draw_sums(run, period) for run in runs], len(runs)
    copies, slowest = np.full(ranks, (workers - 1) / (ranks - 1)), np.argmax([*map(np.mean, runs)])
    copies[slowest] = 1
    gain = 1 - _expected_maximum(sums, copies) / max(_expected_maximum(sums, workers / ranks), NS)
    if gain > MAX_SHARED:
        yield (
            f"one traced rank is slower than the others, and one in {ranks} workers is assumed to be "
            f"like it: if it stays the only one, as rank 0 does, the slowest of {workers:,} needs "
            f"{gain:.0%} less time"
        )


def _check_independence(
    steps: Sequence[Step], modelled: Floats, period: int, slowest: float
) -> Iterator[str]:
    """Compare the recorded wait for the slowest rank with that of shuffled `modelled` times.

    The test has the level 1 / 100. A difference is reported if the same relative error of the wait
    would matter in a job whose slowest worker takes `slowest` seconds per step.
    """
    index = _index_workers(steps)
    ranks, rows = index.max() + 1, np.unique([s.number for s in steps], return_inverse=True)[1]
    table = np.full((2, rows.max() + 1, ranks), np.nan)
    table[:, rows, index] = [step.local for step in steps], modelled
    recorded, modelled = table[:, ~np.isnan(table[0]).any(axis=1)][:, : MAX_PERMUTED // ranks]
    if len(recorded) < 2:
        return
    period = max(1, min(period, len(recorded) // MIN_WINDOWS))

    def measure_wait(times: Floats) -> float:
        sums = np.add.reduceat(times, np.arange(0, len(times), period))
        return float(sums.max(axis=1).sum() / len(times) - recorded.mean())

    rng, wait = np.random.default_rng(0), measure_wait(recorded)
    waits = np.array([measure_wait(rng.permuted(modelled, axis=0)) for _ in range(RESAMPLES)])
    growth = max(1, (slowest - recorded.mean()) / max(waits.mean(), NS))
    is_plausible = waits.min() <= wait <= waits.max()
    if not is_plausible and abs(waits.mean() - wait) * growth > MAX_SHARED * slowest:
        cause, effect = (
            ("several ranks are often slow at once, as on a shared node", "low")
            if wait < waits.mean()
            else ("the ranks take turns being slow, or differ most in a few steps", "high")
        )
        yield (
            f"{cause}, but the model's stragglers are independent: the traced ranks wait "
            f"{wait * 1e3:,.1f} ms per step for the slowest, and {waits.mean() * 1e3:,.1f} ms in "
            f"the model, so the throughput at a barrier may be much too {effect}"
        )


def removes_variation(job: Profile) -> bool:
    """Return whether the models lack slow steps that all workers share, and so their percentiles."""
    recorded, (own, slowdown) = [step.local for step in job.steps], _separate_job(job)
    modelled = own * slowdown[_index_workers(job.steps)]
    percentiles = np.quantile([modelled, recorded], [0.5, 0.99], axis=1).T
    return not np.allclose(percentiles[0], percentiles[1], rtol=MAX_SHARED, atol=0)


def _list_own_times(job: Profile) -> Floats:
    """Return the step times of all workers in turn, without the variation that they share."""
    return _separate_job(job)[0][np.argsort(_index_workers(job.steps), kind="stable")]


def has_confounded_variation(job: Profile) -> bool:
    """Return whether both the workers' own variation and the one that they share are large."""
    own = _list_own_times(job)
    return bool(own.std() > 2 * MAX_SHARED * own.mean() and removes_variation(job))


def warn_correlation(job: Profile) -> list[str]:
    """Warn if the workers' slow steps come in runs, since most models draw them independently."""
    # One test of all workers keeps the false-alarm probability independent of their number.
    times = _list_own_times(job)
    runs = np.split(times, np.cumsum([len(run) for run in job.runs])[:-1])
    # With a common distribution, the stalls of one unreliable worker do not look like a run.
    ranks = np.hstack([np.searchsorted(np.sort(x), x) * len(times) // len(x) for x in runs])
    if not ((test := independence(np.sort(times)[ranks])) and test.doubtful):
        return []
    # This much of the deviation of a step remains, unmodelled, in the mean of a few.
    if times.std() * (1 - np.sqrt(test.effective / test.n)) < MAX_LASTING * times.mean():
        return []
    return [
        f"slow steps come in runs (autocorrelation {test.correlations[0]:.2f}), which only "
        "spn predict with local-sgd allows for: other results overstate the throughput if workers "
        "wait only after several steps, as in ssp or gossip"
    ]


def fit_run_length(job: Profile, period: int) -> float:
    """Return the length of runs of equal steps that gives `period` steps their recorded variance.

    It is 1 unless the steps are clearly correlated.
    """
    if period < 2 or not warn_correlation(job):
        return 1.0
    times = _list_own_times(job)
    window = min(period, len(times) // MIN_WINDOWS)
    sums = np.convolve(times - times.mean(), np.ones(window), "valid")
    # Subtracting the sample mean has removed a part of their variance.
    variance = np.mean(sums**2) / (1 - window / len(times)) * period / window / times.var()
    lengths = np.geomspace(1, period, 1000)
    runs, rest = np.divmod(period, lengths)
    return round(float(np.interp(variance, runs * lengths**2 + rest**2, lengths)), 2)
