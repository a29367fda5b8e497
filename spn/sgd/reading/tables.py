"""The steps of logs and of tables without a timeline.

Such input gives only durations, and what they mean decides how they are used. If a table has the
*local* time of each rank, without waiting, the ranks are kept apart and matched by step number.
That shows slow ranks and shared slow steps. The duration of a whole step, as in a training log,
already contains the wait for the slowest rank, so all rows are pooled as those of one worker.
Logs that state different numbers of workers are different runs, and are not pooled.
"""

from collections.abc import Iterable, Sequence

import numpy as np

from spn.core.arrays import Floats, Ints
from spn.core.formatting import count, join_names
from spn.core.grouping import group_pairs
from spn.core.note import Note
from spn.sgd.caveat import doubt_recording
from spn.sgd.empirical import MEASUREMENT_ERROR, RUN_ERROR
from spn.sgd.errors import make_job_error
from spn.sgd.job.profile import Profile, Timers
from spn.sgd.job.slow_steps import find_level_change, is_smoothed
from spn.sgd.job.steps import NS, MeasuredStep
from spn.sgd.reading.groups import Groups
from spn.sgd.reading.statements import count_passes, read_statements
from spn.traces.readers.log_series import OpenBatch
from spn.traces.records import MIXED_SIZES, Origin, Trace
from spn.traces.steps import MIN_SLOWDOWN
from spn.traces.table_steps import Run, TableSteps, format_sum
from spn.traces.tables.checks import GROUP_RATIO

# Standard errors by which an offset must raise the correlation of two ranks. The value is a
# judgement, and high because a false offset would make shared slow steps seem independent.
MIN_ALIGNMENT = 3.5
MAX_LEVEL_RATIO = 2  # A judgement: speeds that differ by more are of other settings or runs.


def read_logged_job(
    trace: Trace, table: TableSteps, groups: Groups, warmup: int | None
) -> tuple[Profile, Groups]:
    """Return a profile with the steps of the largest run, and what the files say of its layout."""
    has_layout = bool(groups.degrees)
    table, timers = _separate_runs(trace, table, has_layout=has_layout)
    about = trace.parts[table.runs[0].part].about
    for file in (part for part in trace.parts if "open_passes" in part.about):
        raise make_job_error(
            f"{file.path} states {file.about['open_passes']} passes per step: does its timer cover "
            "a whole step, or one pass?",
            help="give --format step-log if it counts the optimizer's steps, or --format pass-log if "
            "it counts the batches of the data loader",
        )
    steps, warnings = _convert_table(table, warmup, about.get("is_averaged", False))
    workers = _count_logged_workers(trace)
    # A log shows no passes of a pipeline, so its stages count like a tensor-parallel group.
    devices = max(part.about.get("devices_per_worker", 1) for part in trace.parts)
    if not has_layout and devices > 1:
        workers = max(1, *(_read_stated_size(part) // devices for part in trace.parts))
        groups = Groups(world=None, degrees={"tensor": devices, "data": workers})
    if groups.degrees:
        workers = groups.complete().devices
    replicas = groups.complete().data if groups.degrees else workers
    if "open_batch" in about and replicas > 1:
        raise OpenBatch(*about["open_batch"]).ask(trace.path, replicas)
    smaller_runs = {size: own.step for size, own in timers.items()}
    files = group_pairs((_read_stated_size(part), part) for part in trace.parts)
    own_files = [file for size in files if size not in smaller_runs for file in files[size]]
    passes = {size: count_passes(files[size], size) for size in smaller_runs}
    passes[workers] = count_passes(own_files, max(1, replicas))
    if steps and not table.is_local:
        timers[workers] = _average_timers(trace, table.runs)
    job = Profile(
        steps=steps,
        logged_workers=0 if table.is_local else workers,
        smaller_runs=smaller_runs,
        lacks_size=not (table.is_local or has_layout or _shows_size(trace)),
        timers=timers,
        logged_rates=about.get("rates", {}),
        logged_batch=about.get("global_batch", 0),
        stated=read_statements(own_files, groups.degrees.get("tensor", 1), passes),
        source=f"{_count_steps(table.runs)} from {about.get('matched', format_sum(table.operations))}",
        notes=tuple(warnings),
    )
    return job, groups


def _count_steps(runs: Sequence[Run]) -> str:
    """Say how many times were read, and whether they may be means, which hide slow steps."""
    total = sum(len(run.number) for run in runs)
    gaps = np.diff(runs[0].number)
    if len(gaps) and (gap := np.median(gaps)) > 1:
        return f"{total:,} times, {gap:g} steps apart,"
    return count(total, "step")


def _shows_size(trace: Trace) -> bool:
    """Return whether a file states the size of the run, or several ranks from 0 on have written."""
    ranks = {rank for part in trace.parts for rank in part.about.get("ranks", ())}
    has_all_ranks = len(ranks) == max(ranks, default=0) + 1 > 1
    has_rank_column = len(np.unique(trace.rank)) > 1
    states_size = any(map(_read_stated_size, trace.parts))
    return not trace.is_table() or states_size or has_all_ranks or has_rank_column


def _average_timers(trace: Trace, runs: Sequence[Run]) -> Timers:
    """Return the mean times of the files of one run. Each timer counts in the files that have it."""
    parts = group_pairs((kind, times) for run in runs for kind, times in run.timers.items())
    means = {kind: float(np.concatenate(own).mean()) * NS for kind, own in parts.items()}
    files = [trace.parts[run.part] for run in runs if "communication" in run.timers]
    includes_waiting = not all(file.about.get("excludes_waiting") for file in files)
    return Timers(
        step=float(_list_seconds(runs).mean()), includes_waiting=includes_waiting, **means
    )


def _separate_runs(
    trace: Trace, table: TableSteps, *, has_layout: bool
) -> tuple[TableSteps, dict[int, Timers]]:
    """Return the steps of the largest run, and the mean times of each other by its workers.

    The logs of one run can disagree about its size, as when only rank 0 prints it. Their steps then
    take equally long, so such files stay together, unless each states the size of its whole run.
    Raises DataError (E0840) if the steps differ and a size is in doubt. It is so if the user gives
    one layout for all files.
    """
    if table.is_local:
        return table, {}
    mixed = next((p for p in trace.problems if p.what == MIXED_SIZES), None)
    is_one_run = all(part.about.get("is_one_run") for part in trace.parts)
    if mixed and not (is_one_run and has_layout):
        help = "give each run in a file of its own, or give a table of the runs to --measured"
        help = "give the size of the logged steps as --layout data=N" if is_one_run else help
        raise make_job_error(
            f"{trace.path} mixes runs of different sizes: {mixed.example}", help=help
        )
    runs = [run for run in table.runs if len(run.number)]
    by_size = group_pairs((_read_stated_size(trace.parts[run.part]), run) for run in runs)
    if by_size.keys() == {0} and all(run.rank < 0 for run in runs):
        _check_unlabelled_files(trace, runs)
    if len(by_size) < 2:
        return table, {}
    seconds = {size: _list_seconds(by_size[size]) for size in sorted(by_size)}
    # A line such as "gpus=8" may describe one machine of a larger run, unlike "world_size=8".
    # The Trainer of Hugging Face prints "n_gpu: 1" in each process of a run.
    is_certain = min(by_size) > 1 and all(x.about.get("states_total", True) for x in trace.parts)
    tolerance = 2 * RUN_ERROR if 0 in by_size else MEASUREMENT_ERROR
    if not is_certain and _measure_difference(seconds.values()) < tolerance:
        return table, {}
    means = {size: float(times.mean()) for size, times in seconds.items()}
    *smaller, largest = means
    has_groups = any(part.about.get("devices_per_worker", 1) > 1 for part in trace.parts)
    if 0 in by_size or has_groups or has_layout:
        paths = {size: trace.parts[own[0].part].path for size, own in by_size.items()}
        steps = ", ".join(f"{means[size]:.3g} s in {paths[size]}" for size in means)
        options = " ".join(f"--measured {size or 'WORKERS'}={means[size]:.4g}s" for size in smaller)
        help = f"give only {paths[largest]}, and add {options}"
        raise make_job_error(f"the files are of different runs, with steps of {steps}", help=help)
    timers = {size: _average_timers(trace, by_size[size]) for size in smaller}
    return table._replace(runs=by_size[largest]), timers


def _check_unlabelled_files(trace: Trace, runs: Sequence[Run]) -> None:
    """Refuse to pool files that name neither their size nor their rank, if their steps differ."""
    by_path = group_pairs((trace.parts[run.part].path, run) for run in runs)
    seconds = {path: _list_seconds(own) for path, own in by_path.items()}
    if _measure_difference(seconds.values()) < 2 * RUN_ERROR:
        return
    steps = ", ".join(f"{times.mean():.3g} s in {path}" for path, times in seconds.items())
    options = " ".join(f"--measured WORKERS={times.mean():.4g}s" for times in seconds.values())
    raise make_job_error(
        f"the files state no sizes or ranks, and their steps differ: {steps}",
        help=f"if they are runs of different sizes, replace them by {options}; if they are ranks of "
        "one run, give only the slowest, with its --measured option and -p compute=fit",
    )


def _list_seconds(runs: Sequence[Run]) -> Floats:
    return np.concatenate([run.compute + run.update for run in runs]) * NS


def _measure_difference(samples: Iterable[Floats]) -> float:
    """Return the logarithm of the ratio between the largest and the smallest median."""
    return float(np.ptp(np.log([np.median(sample) for sample in samples])))


def _read_stated_size(file: Origin) -> int:
    """Return the devices of the run that a file states, or 0 if it shows at most its own rank."""
    devices: int = file.about.get("workers", 1) * file.about.get("devices_per_worker", 1)
    return devices if file.about.get("states_size", devices > 1) else 0


def _convert_table(
    table: TableSteps, warmup: int | None, is_averaged: bool
) -> tuple[list[MeasuredStep], list[Note]]:
    """Return the steps of a table. Those that may contain waiting are pooled as one worker's."""
    runs = table.runs
    first = table.runs[0]
    times = first.compute + first.update
    if warmup is None:
        _require_one_level(times * NS, first.skipped)
    warnings = check_level(times, np.arange(first.skipped + len(times)) + 1) if len(times) else []
    if not (warnings or is_averaged) and is_smoothed(times * NS):
        warnings.append(
            doubt_recording(
                "neighbouring step times are nearly equal: if they are running means, the variation "
                "between steps, and the cost of a barrier, are underestimated"
            )
        )
    # Nearly every job has a slow first step, which is not worth a warning.
    skipped = sum(run.skipped for run in runs) if any(run.skipped > 1 for run in runs) else 0
    warnings += map(doubt_recording, table.warnings + report_warmup(skipped, warmup))
    if table.is_local and 1 < len(runs) == len({run.rank for run in runs}):
        labels, alignment_warnings = _align_ranks(runs)
        warnings += map(doubt_recording, alignment_warnings)
    else:
        labels = [(0, i) for i in range(sum(len(run.number) for run in runs))]
        warnings += map(doubt_recording, _compare_files(runs))
    columns = [(r.compute, r.update, r.timers.get("loading", 0 * r.update)) for r in runs]
    seconds = np.hstack(columns).T * NS
    rows = zip(labels, seconds.tolist(), strict=True)
    return [make_step(*label, *row) for label, row in rows], warnings


def _align_ranks(runs: Sequence[Run]) -> tuple[list[tuple[int, int]], list[str]]:
    """Return the worker of each row and its step number as the first rank counts, and warnings."""
    first = runs[0]
    offsets = [_find_offset(run, first) for run in runs]
    labels = [(i, k - offsets[i]) for i, run in enumerate(runs) for k in run.number.tolist()]
    warnings = []
    if shifted := [(run.rank, k) for run, k in zip(runs, offsets, strict=True) if k]:
        rank, offset = shifted[0]
        warnings.append(
            f"the step numbers of {count(len(shifted), 'rank')} are offset from those of rank "
            f"{first.rank}, by {offset:+} for rank {rank}, and were aligned"
        )
    lengths = {run.skipped + len(run.number) for run in runs}
    if len(lengths) > 1 and not all(run.is_numbered for run in runs):
        warnings.append(
            f"the ranks have {min(lengths)} to {max(lengths)} rows, which are matched by "
            "position: number them in a column step, if rows are missing"
        )
    return labels, warnings


def _count_logged_workers(trace: Trace) -> int:
    """Return the workers that a log or table mentions, or 0 for other traces."""
    counts = [len(np.unique(trace.rank)), *(part.about.get("workers", 1) for part in trace.parts)]
    return max(counts) if trace.is_table() else 0


def _require_one_level(times: Floats, skipped: int) -> None:
    """Raise DataError (E0840) if the steps have two speeds, and their mean is far from both."""
    if not (start := find_level_change(times)):
        return
    before, after = (float(np.median(part)) for part in np.split(times, [start]))
    fast, slow = sorted((before, after))
    if slow > MAX_LEVEL_RATIO * fast and MIN_SLOWDOWN * fast < times.mean() < slow / MIN_SLOWDOWN:
        start += skipped
        raise make_job_error(
            f"the first {start:,} step times are about {before:.3g} s, and the later ones {after:.3g} s: "
            "which are those of the job?",
            help=f"give --warmup {start} for the later ones, a file without them for the earlier "
            "ones, or --warmup 0 for their mixture",
        )


def check_level(times: Ints, numbers: Ints) -> list[Note]:
    """Warn if a worker's step times change. `numbers` also covers the dropped warm-up steps."""
    if not (start := find_level_change(times * NS)):
        return []
    before, after = (np.median(part) * NS for part in np.split(times, [start]))
    start += len(numbers) - len(times)
    message = (
        f"the step time changes from about {before:.3g} s to {after:.3g} s at step "
        f"{numbers[start]}, which the model mistakes for random variation: keep only the later "
        f"steps with --warmup {start}, or give a recording of one steady phase"
    )
    return [doubt_recording(message, abs(after - before) / max(before, after))]


def _find_offset(run: Run, first: Run) -> int:
    """Return how far a rank's step numbers are ahead of those of the first rank.

    Different first or last numbers mean either missing rows or different counters. The counters
    differ if the times are clearly more correlated once an end is aligned.
    """

    def correlate(offset: int) -> float:
        """Return the correlation in standard errors, at most the square root of the steps."""
        _, i, k = np.intersect1d(run.number - offset, first.number, return_indices=True)
        x = (run.compute + run.update)[i]
        y = (first.compute + first.update)[k]
        varies = len(i) and np.ptp(x) and np.ptp(y)
        return float(np.corrcoef(x, y)[0, 1] * np.sqrt(len(i))) if varies else 0.0

    if not (len(run.number) and len(first.number)):
        return 0
    start, end = (run.number[[0, -1]] - first.number[[0, -1]]).tolist()
    best: int = max(start - run.skipped + first.skipped, end, key=correlate)
    return best if correlate(best) > max(correlate(0), 0.0) + MIN_ALIGNMENT else 0


def _compare_files(runs: Sequence[Run]) -> list[str]:
    """Warn if the steps of one rank differ between files."""
    files = [
        run.compute + run.update for run in runs if run.rank == runs[0].rank and len(run.number)
    ]
    if not files:
        return []
    quartiles = [np.quantile(times * NS, [0.5, 0.25, 0.75]).tolist() for times in files]
    fast_median, _, fast_upper_quartile = min(quartiles)
    slow_median, slow_lower_quartile, _ = max(quartiles)
    if slow_lower_quartile <= GROUP_RATIO * fast_upper_quartile:
        return []
    return [
        f"a step takes {fast_median:.3g} s in one file and {slow_median:.3g} s in "
        "another, which the model mistakes for random variation: give one run, and add runs of "
        "other sizes as --measured WORKERS=TIME. For the ranks of one run, give a table with the "
        "columns rank and compute_s"
    ]


def make_step(
    worker: int, number: int, compute: float, update: float, loading: float = 0.0
) -> MeasuredStep:
    """Return a step without communication, from seconds. The `loading` is a part of `compute`."""
    total = compute + update
    return MeasuredStep(
        worker=worker,
        number=number,
        duration=total,
        local=total,
        idle=loading,
        loading=loading,
        optimizer=(compute, total),
    )


def report_warmup(skipped: int, warmup: int | None) -> list[str]:
    """Warn about dropped steps, unless the user chose their number."""
    warning = f"skipped {count(skipped, 'slow step')} at the start as warm-up: --warmup 0 keeps all"
    return [warning] if skipped and warmup is None else []


def check_same_columns(trace: Trace) -> None:
    """Reject tables and logs of different kinds, of which only one would give the steps."""
    if not trace.is_table():
        return
    kinds = []
    for part in np.unique(trace.part):
        in_file = trace.part == part
        has_timestamps = bool(trace.timed()[in_file].any())
        kinds.append({(has_timestamps, column) for column in np.unique(trace.operation[in_file])})
    if kinds and not set.intersection(*kinds):
        names = join_names([part.path for part in trace.parts[:3]])
        message = f"{names} do not record the same durations"
        help = "give logs of one format, or tables with the same columns"
        raise make_job_error(message, help=help)
