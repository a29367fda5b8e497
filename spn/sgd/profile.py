"""Detection of a traced job's mechanism, size and network."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import groupby, pairwise
from pathlib import Path
from textwrap import shorten

import numpy as np

from spn.core.distributions.base import Floats
from spn.core.errors import DataError, make_error
from spn.core.formatting import count, join_names
from spn.sgd.network import Link, weighted_rate
from spn.sgd.schedule import Schedule, estimate_costs, find_schedule, is_gradient
from spn.sgd.slow_steps import find_level_change, is_smoothed
from spn.sgd.timeline import NS, POINT_TO_POINT, Step, Transfer, measure_steps, merge_gradients
from spn.traces import steps as find_steps
from spn.traces.classify import GRADIENT
from spn.traces.fitting import durations
from spn.traces.intervals import union
from spn.traces.readers.table_roles import GROUP_RATIO
from spn.traces.records import OVERLAPPING_MARKS, WARMUP_STEP, Collective, Ints, Kind, Trace
from spn.traces.steps import PERIODIC, members
from spn.traces.table_steps import Run, TableSteps, read_table_steps

DEFAULT_BUCKET = 25 * 2**20  # bytes, as in DistributedDataParallel
MIN_WAIT = 1e-3  # seconds; shorter pauses separate any two operators of a Python program
MAX_UNMARKED = 0.05  # time between steps that may be lost, relative to the time within them
MIN_ALIGNMENT = 3.5  # standard errors by which an offset must raise the correlation of two ranks
SERVER_MECHANISMS = ("async-ps", "sync-ps", "ssp")
PIPELINES = ("gpipe", "1f1b")


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Profile:
    """What the traces of one training job show.

    Attributes
    ----------
    steps : list of Step
        Complete steps of all traced workers.
    mechanism : str
        Name of the traced mechanism. A single process counts as ``all-reduce`` with one worker.
    workers : int
        Number of data-parallel workers or pipeline stages, traced or not.
    logged_workers : int
        For a log or table of whole steps, the number of workers in its run, and otherwise 0. Such
        steps do not show their communication, so ``workers`` is 1.
    size : float or None
        Bytes of all gradients, if recorded.
    settings : dict
        Detected values of model parameters, such as ``bucket`` and ``period``, in base units.
    link : Link or None
        The network, if data crossed it.
    schedule : Schedule or None
        The collectives, if there are any.
    overheads : ndarray, shape (collectives,)
        Seconds that each collective took beyond its transfer time.
    source : str
        For a log or table, what was read as a step.
    warnings : tuple of str
        Limits of the recording that affect predictions.
    """

    steps: list[Step]
    mechanism: str = "all-reduce"
    workers: int = 1
    logged_workers: int = 0
    size: float | None = None
    settings: dict[str, float] = field(default_factory=dict)
    link: Link | None = None
    schedule: Schedule | None = None
    overheads: Floats = field(default_factory=lambda: np.zeros(0))
    source: str = ""
    warnings: tuple[str, ...] = ()

    @property
    def step_time(self) -> float:
        """Mean seconds per step, over whole cycles if steps differ periodically."""
        period = self.schedule.period if self.schedule else 1
        return float(np.mean([s.duration for run in self.runs for s in run[len(run) % period :]]))

    @property
    def shows_passes(self) -> bool:
        """Whether the recording shows how many backward passes a step has."""
        return any(step.gradient_times.size for step in self.steps)

    @property
    def has_layers(self) -> bool:
        """Whether the recording shows when gradients are ready or sent."""
        return any(step.gradient_times.size or step.transfers for step in self.steps)

    @property
    def runs(self) -> list[list[Step]]:
        """The steps of each traced worker."""
        return [list(run) for _, run in groupby(self.steps, key=lambda step: step.worker)]


def detect_job(
    trace: Trace, mark: str | None = None, warmup: int | None = None, size: float | None = None
) -> Profile:
    """Analyse the traces of one job.

    Parameters
    ----------
    trace : Trace
        Records of one or more ranks, or a log or table of step times.
    mark : str, optional
        Operation that starts each step, if steps are not detected.
    warmup : int, optional
        Number of initial steps to drop; by default those that are much slower than the rest.
    size : float, optional
        Bytes of all gradients, used only if the trace does not record them.

    Returns
    -------
    Profile

    Raises
    ------
    DataError
        If there is no complete step (E0805), or the files are of different jobs (E0840).
    """
    if any(problem.what == OVERLAPPING_MARKS for problem in trace.problems):
        message = f"the steps in {trace.origin.path} overlap, as if several ranks had been merged"
        raise make_error(DataError, "E0840", message, help="give one file for each rank")
    _check_same_columns(trace)
    table = read_table_steps(trace, warmup) if mark is None else None
    steps, warnings = _convert_table(table, warmup) if table else _read_steps(trace, mark, warmup)
    if not steps:
        help = "record at least three steps, and call profiler.step() after each"
        help = f"lower the warm-up of {warmup} steps, or {help}" if warmup else help
        raise make_error(DataError, "E0805", f"{trace.origin.path} has no complete step", help=help)
    if _is_tensor_parallel(steps[-1]):
        steps = measure_steps(trace, find_steps(trace, mark, warmup), mark, one_replica=True)
        steps = [step for step in steps if step.worker == steps[0].worker]
    learners = {step.worker for step in steps if step.gradient_times.size}
    steps = [s for s in steps if s.worker in learners] or steps  # drops the rank of a server
    typical = select_typical(steps)[0]
    sizes = merge_gradients(step.gradient_sizes for step in steps)
    job = Profile(
        steps=steps,
        workers=_world_size(trace, steps),
        size=float(sizes[sizes > 0].sum()) or None,
        settings={"accumulation": len(typical.backward)},
        source=_describe_source(trace, table) if table else "",
    )
    if len(typical.backward) > 1:
        job.settings["microbatches"] = len(typical.backward)
    patterns = {t.pattern for step in steps for t in step.transfers}
    if not patterns:
        sharded = trace.matching("^FSDP::|^FullyShardedDataParallel").any()
        job = replace(
            job,
            workers=1,
            logged_workers=_count_logged_workers(trace) if table and not table.is_local else 0,
            mechanism="fsdp" if sharded else job.mechanism,
        )
    elif patterns <= set(POINT_TO_POINT) and len(typical.backward) > 1:
        job = _detect_pipeline(job)
    elif patterns <= set(POINT_TO_POINT):
        job = _detect_server(job, trace, size)
    else:
        job = _detect_collectives(job, trace, size)
    _check_one_model(trace, job)
    if job.logged_workers > 1 and size is None:
        warnings.append(
            f"the steps are of a run with {job.logged_workers} workers, so they already contain "
            "communication, which a model adds again: use spn predict with -p size=BYTES and "
            "--bandwidth to subtract it"
        )
    return replace(
        job,
        warnings=(
            *_check_recording(trace, job, table is None and bool(trace.timed().any())),
            *warnings,
            *job.warnings,
        ),
    )


def select_training(steps: Sequence[Step]) -> list[Step]:
    """Return the steps that compute gradients, or all if the recording shows none."""
    return [step for step in steps if step.gradient_times.size] or list(steps)


def select_typical(steps: Sequence[Step]) -> list[Step]:
    """Return the steps with the mean number of passes and the most common number of gradients."""
    shapes = Counter(step.gradient_times.shape for step in select_training(steps))
    mean = np.mean([passes for passes, _ in shapes.elements()])
    shape = min(shapes, key=lambda shape: (abs(shape[0] - mean), -shapes[shape]))
    return [step for step in steps if step.gradient_times.shape == shape]


def _describe_source(trace: Trace, table: TableSteps) -> str:
    steps = count(sum(len(run.number) for run in table.runs), "step")
    return f"{steps} from {trace.parts[0].about.get('matched', ' + '.join(table.operations))}"


def _count_logged_workers(trace: Trace) -> int:
    """Return the workers that a log or table mentions, or 0 for other traces."""
    counts = [len(np.unique(trace.rank)), *(part.about.get("workers", 1) for part in trace.parts)]
    return max(counts) if trace.is_table() else 0


def _check_level(times: Ints, numbers: Ints) -> list[str]:
    """Warn if a worker's step times change. `numbers` also covers the dropped warm-up steps."""
    if not (start := find_level_change(times * NS)):
        return []
    before, after = (np.median(part) * NS for part in np.split(times, [start]))
    start += len(numbers) - len(times)
    return [
        f"the step time changes from about {before:.3g} s to {after:.3g} s at step "
        f"{numbers[start]}, which the model mistakes for random variation: keep only the later "
        f"steps with --warmup {start}, or give a recording of one steady phase"
    ]


def _read_steps(trace: Trace, mark: str | None, warmup: int | None) -> tuple[list[Step], list[str]]:
    """Return the complete steps of a timeline, and a warning if their duration changes."""
    if not (len(trace) or len(trace.mark_number)):
        durations(trace)  # raises the error that lists the invalid records
    complete = find_steps(trace, mark, warmup)
    if not len(complete):
        return [], []
    backward = trace.matching("^autograd::engine")
    if backward.any() and (members(trace, complete, mark)[backward] < 0).all():
        message = f"no step of {trace.origin.path} contains its backward pass"
        help = "call profiler.step() after each step, or name its first operation with --mark"
        raise make_error(DataError, "E0805", message, help=help)
    own = (complete.rank == complete.rank[0]) & (complete.part == complete.part[0])
    earlier = np.unique(trace.mark_number[trace.mark_number < complete.number[0]])
    numbers = np.append(np.arange(warmup) if warmup else earlier, complete.number[own])
    warnings = _check_level(complete.local[own], numbers)
    has_updates = 2 * (trace.kind == Kind.UPDATE).sum() > len(complete)  # unlike layers
    if complete.marked_by.startswith(PERIODIC) and not has_updates:
        warnings.append(
            f"the trace has no step marks, so its {len(complete)} steps are guessed from "
            f"{shorten(complete.marked_by, 120)}: check that they are not layers, and confirm with --mark"
        )
    if trace.timed().any():
        return measure_steps(trace, complete, mark), warnings
    skipped = sum(problem.count for problem in complete.problems if problem.what == WARMUP_STEP)
    steps = [_make_step(0, i, time * NS, 0.0) for i, time in enumerate(complete.step.tolist())]
    return steps, warnings + _report_warmup(skipped, warmup)


def _convert_table(table: TableSteps, warmup: int | None) -> tuple[list[Step], list[str]]:
    """Return the steps of a table. Those that may contain waiting are pooled as one worker's."""
    runs, first = table.runs, table.runs[0]
    times = first.compute + first.update
    warnings = _check_level(times, np.arange(first.skipped + len(times)) + 1) if len(times) else []
    if not warnings and is_smoothed(times * NS):
        warnings.append(
            "neighbouring step times are nearly equal: if they are running means, the variation "
            "between steps, and the cost of a barrier, are underestimated"
        )
    warnings += table.warnings + _report_warmup(sum(run.skipped for run in runs), warmup)
    if table.is_local and 1 < len(runs) == len({run.rank for run in runs}):
        offsets = [_find_offset(run, first) for run in runs]
        labels = [(i, k - offsets[i]) for i, run in enumerate(runs) for k in run.number.tolist()]
        if shifted := [(run.rank, k) for run, k in zip(runs, offsets, strict=True) if k]:
            warnings.append(
                f"the step numbers of {count(len(shifted), 'rank')} are offset from those of rank "
                f"{first.rank}, by {shifted[0][1]:+} for rank {shifted[0][0]}, and were aligned"
            )
        lengths = {run.skipped + len(run.number) for run in runs}
        if len(lengths) > 1 and not all(run.is_numbered for run in runs):
            warnings.append(
                f"the ranks have {min(lengths)} to {max(lengths)} rows, which are matched by "
                "position: number them in a column step, if rows are missing"
            )
    else:
        labels = [(0, i) for i in range(sum(len(run.number) for run in runs))]
        warnings += _compare_files(runs)
    seconds = np.hstack([(run.compute, run.update) for run in runs]).T * NS
    rows = zip(labels, seconds.tolist(), strict=True)
    return [_make_step(*label, *row) for label, row in rows], warnings


def _find_offset(run: Run, first: Run) -> int:
    """Return how far a rank's step numbers are ahead of those of the first rank.

    Different first or last numbers mean either missing rows or different counters. The counters
    differ if the times are clearly more correlated once an end is aligned.
    """

    def correlate(offset: int) -> float:
        """Return the correlation in standard errors, at most the square root of the steps."""
        _, i, k = np.intersect1d(run.number - offset, first.number, return_indices=True)
        x, y = (run.compute + run.update)[i], (first.compute + first.update)[k]
        varies = len(i) and np.ptp(x) and np.ptp(y)
        return float(np.corrcoef(x, y)[0, 1] * np.sqrt(len(i))) if varies else 0.0

    if not (len(run.number) and len(first.number)):
        return 0
    start, end = (run.number[[0, -1]] - first.number[[0, -1]]).tolist()
    best: int = max(start - run.skipped + first.skipped, end, key=correlate)
    return best if correlate(best) > max(correlate(0), 0.0) + MIN_ALIGNMENT else 0


def _compare_files(runs: Sequence[Run]) -> list[str]:
    """Warn if the steps of one rank differ between files."""
    own = [run.compute + run.update for run in runs if run.rank == runs[0].rank and len(run.number)]
    quartiles = [np.quantile(times * NS, [0.5, 0.25, 0.75]).tolist() for times in own]
    if not own or max(quartiles)[1] <= GROUP_RATIO * min(quartiles)[2]:
        return []
    return [
        f"a step takes {min(quartiles)[0]:.3g} s in one file and {max(quartiles)[0]:.3g} s in "
        "another, which the model mistakes for random variation: give one run, or a table with "
        "the columns rank and compute"
    ]


def _make_step(worker: int, number: int, compute: float, update: float) -> Step:
    total = compute + update
    return Step(
        worker=worker, number=number, duration=total, local=total, optimizer=(compute, total)
    )


def _report_warmup(skipped: int, warmup: int | None) -> list[str]:
    warning = f"skipped {count(skipped, 'slow step')} at the start as warm-up: --warmup 0 keeps all"
    return [warning] if skipped and warmup is None else []


def _is_tensor_parallel(step: Step) -> bool:
    """Return whether the forward pass all-reduces about as much as the backward pass."""
    reductions = [t for t in step.transfers if t.pattern is Collective.ALL_REDUCE]
    later = [t.size for t in step.transfers if is_gradient(t, step)]
    forward = [t.size for t in reductions if t.issued < step.backward[0] and t.size in later]
    return len(forward) > 1 and 2 * sum(forward) * len(step.backward) >= sum(later) > 0


def _check_same_columns(trace: Trace) -> None:
    """Reject tables and logs of different kinds, of which only one would give the steps."""
    rows = [trace.part == k for k in np.unique(trace.part)] if trace.is_table() else []
    kinds = [
        {(bool(trace.timed()[own].any()), x) for x in np.unique(trace.operation[own])}
        for own in rows
    ]
    if kinds and not set.intersection(*kinds):
        names = join_names([part.path for part in trace.parts[:3]])
        message = f"{names} do not record the same durations"
        help = "give logs of one format, or tables with the same columns"
        raise make_error(DataError, "E0840", message, help=help)


def _check_one_model(trace: Trace, job: Profile) -> None:
    """Reject a folder in which a later run of another model has left its traces."""
    gradients, sizes = trace.named(GRADIENT), dict[int, set[int]]()
    for part in np.unique(trace.part[gradients]).tolist() if job.mechanism not in PIPELINES else ():
        own = gradients & (trace.part == part)
        tensors = set(trace.bytes[own].tolist())
        if sizes.setdefault(int(trace.rank[own][0]), tensors) != tensors:
            message = f"{trace.parts[part].path} has other gradients than an earlier trace"
            raise make_error(DataError, "E0840", message, help="give the traces of a single run")


def _declared_world(trace: Trace) -> int:
    infos = [part.about.get("distributedInfo") for part in trace.parts]
    declared = [info.get("world_size") if isinstance(info, dict) else 1 for info in infos]
    worlds = sorted({n if isinstance(n, int) and n > 0 else 1 for n in declared})
    if len(worlds) > 1:
        message = f"the traces must be of one job, got world sizes {worlds[0]} and {worlds[-1]}"
        raise make_error(DataError, "E0840", message, help="give the ranks of a single run")
    return worlds[0]


def _world_size(trace: Trace, steps: list[Step]) -> int:
    stated = (part.about.get("workers", 1) for part in trace.parts)
    ranks = np.unique(trace.rank[trace.rank >= 0])
    # Without a 0, several numbers are labels of workers rather than a sample of the ranks.
    count = len(ranks) if len(ranks) > 1 and ranks[0] else int(ranks.max(initial=0)) + 1
    declared = max(_declared_world(trace), count, *stated)
    groups = [
        t.group for t in steps[-1].transfers if t.group > 0 and t.pattern not in POINT_TO_POINT
    ]
    return max(groups, default=declared)


def _check_regularity(steps: Sequence[Step], passes: float) -> Iterator[str]:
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
    passes = job.settings["accumulation"]
    if passes > 1 and trace.matching(r"^Optimizer\.step#(LBFGS|\w*SAM)").any():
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


def _check_recording(trace: Trace, job: Profile, has_timeline: bool) -> list[str]:
    warnings = trace.warnings()
    timed = {
        *np.unique(trace.part[trace.timed()]).tolist(),
        *trace.mark_part[trace.mark_duration_ns > 0].tolist(),
    }
    warnings += [
        f"{part.path} is not used: unlike the other files, it has no timestamps"
        for k, part in enumerate(trace.parts)
        if has_timeline and k not in timed
    ]
    steps, passes = max(map(len, job.runs)), job.settings["accumulation"]
    has_gradients = job.steps[0].gradient_times.size > 0
    if has_gradients and not job.steps[0].transfers and not any(s.update for s in job.steps):
        warnings.append(
            "no optimizer call was recorded, so gradients are taken to be exchanged in every "
            "profiler step: if they are accumulated for longer, set -p accumulation=N"
        )
    if select_typical(job.steps)[0].early_updates:
        warnings.append(
            "the optimizer runs between the backward passes of a profiler step, but they are "
            "modelled with one exchange and one update: call profiler.step() after each optimizer "
            "step"
        )
    warnings += _check_hidden_behaviour(trace, job)
    if job.mechanism not in PIPELINES:
        warnings += _check_regularity(select_training(job.steps), passes)
    gaps = [
        b.start - a.start - a.duration
        for run in job.runs
        for a, b in pairwise(run)
        if b.number == a.number + 1
    ]
    # Between files, the profiler itself takes time.
    if gaps and len(trace.parts) <= len(job.runs) and np.mean(gaps) > MAX_UNMARKED * job.step_time:
        warnings.append(
            f"{np.mean(gaps) * 1e3:,.1f} ms per step pass between the step marks and are not "
            "counted: unless the profiler caused them, mark the whole iteration, or name its first "
            "operation with --mark"
        )
    if trace.named("CheckpointFunctionBackward").any() and job.schedule is None:
        warnings.append(
            "with reentrant checkpoints, a shared weight counts once for each use: check the size "
            "of the gradients, and correct it with -p size=BYTES"
        )
    if trace.matching("^aten::_?embedding(_bag)?_sparse_backward").any():
        warnings.append(
            "some gradients are sparse, but the trace records only their dense size: set the "
            "bytes that a step sends with -p size=BYTES"
        )
    marks_per_file = np.bincount(trace.mark_part).max(initial=0)
    if len(job.steps) <= len(trace.parts) and 1 < passes <= marks_per_file:
        warnings.append(
            f"the recording may have begun within the accumulation, of which it shows {passes} "
            "passes: set -p accumulation=N, or call profiler.step() once per optimizer step"
        )
    elif steps < 3:
        warnings.append(
            "fewer than three steps were recorded, so warm-up and variation between steps are "
            "unknown: record ten or more, with schedule(wait=1, warmup=2, active=10)"
        )
    if trace.origin.format == "Kineto" and not trace.matching("(?i)backward|optimizer|grad").any():
        warnings.append("the trace shows no backward pass: record CPU activity of a training loop")
    world = _declared_world(trace)
    if world > job.workers + (job.mechanism in SERVER_MECHANISMS):
        warnings.append(
            f"the job had {world} ranks, modelled as {count(job.workers, 'worker')}; communication between "
            "the ranks of one worker keeps its recorded duration"
        )
    return warnings


# --- collectives


def _detect_collectives(job: Profile, trace: Trace, given_size: float | None) -> Profile:
    schedule = find_schedule(job.steps, job.workers)
    if not schedule.patterns:
        return job
    warnings = []
    _, service = estimate_costs(replace(schedule, payloads=0 * schedule.payloads), 2)
    is_declared = any(
        "world_size" in str(part.about.get("distributedInfo")) for part in trace.parts
    )
    if (
        job.workers == 1
        and not is_declared
        and service.sum() > job.step_time * schedule.period / 10
    ):
        workers = max(2, len(job.runs))
        warnings.append(f"the trace does not record its world size, which is taken to be {workers}")
        job, schedule = replace(job, workers=workers), find_schedule(job.steps, workers)
    gradient, reduced = schedule.is_gradient, _reduced_bytes(schedule)
    if not reduced and (size := job.size or given_size):
        schedule = _distribute_size(schedule, size, service)
    mechanism = _name_collective_mechanism(schedule)
    if reduces_every_pass(schedule):
        reduced /= job.settings["accumulation"]
        warnings += [
            f"gradients are reduced in every pass; -p accumulation={job.settings['accumulation']} "
            "predicts the job with no_sync(), which reduces them once"
        ] * (mechanism == "all-reduce" and job.settings["accumulation"] > 1)
    settings, size = dict(job.settings), reduced or job.size
    if job.size and min(abs(reduced / job.size / ratio - 1) for ratio in (0.5, 0.25)) < 0.02:
        settings["compression"], size = reduced / job.size, job.size
    if mechanism == "local-sgd":
        settings["period"] = schedule.period
        if sum(any(is_gradient(t, s) for t in s.transfers) for s in job.runs[0]) < 2:
            warnings.append(
                f"one average was recorded, so the period is at least {schedule.period}: set it "
                "with -p period=N"
            )
    elif schedule.payloads[gradient].any() and mechanism != "fsdp":
        # A bucket is sent when it reaches the limit. The first has a lower one, the last is a rest.
        buckets = schedule.payloads[gradient] / settings.get("compression", 1)
        buckets = buckets[buckets > buckets.max() / 100]
        settings["bucket"] = min(buckets[1:-1], default=max(buckets.max(), DEFAULT_BUCKET))
        if len(buckets) == 2 and buckets[0] >= buckets[1]:
            settings["bucket"] = buckets[0]
    link, overheads = estimate_costs(schedule, job.workers)
    return replace(
        job,
        mechanism=mechanism,
        size=size,
        settings=settings,
        link=link and replace(link, of_ring=True),
        schedule=schedule,
        overheads=overheads,
        warnings=tuple(warnings),
    )


def reduces_every_pass(schedule: Schedule) -> bool:
    """Return whether a job that accumulates gradients already reduces them in its first pass."""
    step = schedule.cycles[0][0]
    early = [t for t in step.transfers if is_gradient(t, step) and t.issued < step.backward[-1]]
    return bool(early) and 3 * sum(max(t.size, 0) for t in early) >= _reduced_bytes(schedule)


def _reduced_bytes(schedule: Schedule) -> float:
    """Return the bytes of gradients in the step that reduces most."""
    return float(
        max(
            sum(max(t.size, 0) for t in s.transfers if is_gradient(t, s))
            for s in schedule.cycles[0]
        )
    )


def _distribute_size(schedule: Schedule, size: float, service: Floats) -> Schedule:
    """Divide the gradient bytes among unsized collectives in proportion to their durations."""
    steps = np.repeat(range(schedule.period), [len(step.transfers) for step in schedule.cycles[0]])
    service = np.maximum(service, NS)
    reducing = np.bincount(steps, service * schedule.is_gradient).max()
    gathers = np.isin(schedule.patterns, "all_gather")
    if not reducing:
        return schedule
    scalable = schedule.is_gradient | gathers
    payloads = np.where(scalable, size * service / reducing, schedule.payloads)
    if gathers.any():  # What is scattered must be gathered again, however short that seems.
        scattered = payloads[np.isin(schedule.patterns, "reduce_scatter")].sum()
        payloads[gathers] *= max(1.0, scattered / payloads[gathers].sum())
    return replace(schedule, payloads=payloads)


def _name_collective_mechanism(schedule: Schedule) -> str:
    cycle, gradient = schedule.cycles[0], schedule.is_gradient
    reducing = [any(is_gradient(t, step) for t in step.transfers) for step in cycle]
    if sum(reducing) == 1 < len(cycle):
        return "local-sgd"
    # A broadcast before the gradients is of buffers, such as the statistics of batch norms.
    is_early = np.arange(len(gradient)) < gradient.argmax()
    spreading = schedule.spreads & (~is_early | np.isin(schedule.patterns, "all_gather"))
    weights = schedule.payloads if schedule.payloads.any() else np.ones(len(gradient))
    if not gradient.any() or weights[spreading].sum() < weights[gradient].sum() / 3:
        return "all-reduce"
    return "fsdp" if spreading[: gradient.argmax()].sum() > spreading.sum() / 3 else "zero1"


# --- point-to-point messages


def _detect_pipeline(job: Profile) -> Profile:
    runs = [select_typical(run) for run in job.runs]
    orders = [tuple(t.pattern for t in run[0].transfers) for run in runs]
    warnings = []
    if orders.count(orders[0]) > 1:  # only replicas of the first stage have its order
        runs = [runs[orders.index(order)] for order in dict.fromkeys(orders)]
    elif len(runs) < job.workers:
        message = (
            f"the job is a pipeline, whose ranks differ, but only {len(runs)} of {job.workers} "
            "were given"
        )
        raise make_error(DataError, "E0840", message, help="give the traces of all ranks")
    steps, last = [step for run in runs for step in run], runs[-1][0]
    # The last stage of GPipe receives all micro-batches before its first backward pass.
    received = sum(t.issued <= last.backward[0] for t in last.transfers)
    settings = dict(job.settings)
    if (activation := max(t.size for t in last.transfers)) > 0:
        settings["activation"] = activation
    else:
        warnings.append("activation sizes were not recorded: set them with -p activation=SIZE")
    return replace(
        job,
        steps=steps,
        mechanism="gpipe" if received >= len(last.backward) else "1f1b",
        workers=len(runs),
        size=float(sum(np.maximum(run[0].gradient_sizes, 0).sum() for run in runs)) or None,
        settings=settings,
        link=_measure_stage_link(steps),
        warnings=tuple(warnings),
    )


def _measure_stage_link(steps: list[Step]) -> Link | None:
    """Return the rate of the faster receiving kernels; the others also wait for their peer."""
    kernels = [t for s in steps for t in _receives(s) if t.size > 0 and "Kernel" in t.name]
    if not kernels:
        return None
    sizes, seconds = np.transpose([(t.size, t.end - t.start) for t in kernels])
    return Link(bandwidth=weighted_rate(sizes, seconds, 0.9), source="messages between stages")


def _detect_server(job: Profile, trace: Trace, given_size: float | None) -> Profile:
    if len({t.pattern for step in job.steps for t in step.transfers}) < 2:
        message = f"{trace.origin.path} shows messages in one direction only"
        help = "record both the worker's receives and its sends, or the worker and the server"
        raise make_error(DataError, "E0840", message, help=help)
    in_process_group, warnings = trace.origin.format == "Kineto", []
    workers = max(job.workers - in_process_group, len(job.runs))  # the server is a rank too
    received = float(np.median([sum(max(t.size, 0) for t in _receives(s)) for s in job.steps]))
    job = replace(job, workers=workers, size=received or job.size)
    size = job.size or given_size
    if not size:
        message = (
            f"{Path(trace.origin.path).name} does not record the bytes that its worker receives"
        )
        raise make_error(DataError, "E0840", message, help="give them, as in -p size=100MB")
    rate = _rate_while_receiving(job, size)
    if any(t.name.startswith("gloo:") for t in job.steps[0].transfers):
        awaited = [r for step in job.steps if (r := _rate_while_blocked(step))]
        if 2 * len(awaited) >= len(job.steps):
            rate = max(rate, float(np.quantile(awaited, 0.5 if workers == 1 else 0.95)))
        else:
            warnings.append(
                "parameters arrived before they were needed, so the trace gives only a lower bound "
                "on the bandwidth: set --bandwidth"
            )
    if len(job.runs) < workers:
        warnings.append(
            f"{len(job.runs)} of {workers} workers were traced (assuming one server), so the "
            "mechanism and bandwidth are uncertain: give all their traces, or profile one worker alone"
        )
    mechanism, settings = _name_server_mechanism(job.runs)
    return replace(
        job,
        steps=_add_server_updates(job, trace, rate, size),
        mechanism=mechanism,
        settings=job.settings | settings,
        link=Link(bandwidth=rate, source="transfers from the server"),
        warnings=tuple(warnings),
    )


def _receives(step: Step) -> list[Transfer]:
    return [t for t in step.transfers if t.pattern is Collective.RECV]


def _rate_while_receiving(job: Profile, size: float) -> float:
    """Return the rate of the server's link, which concurrent pulls share."""
    starts, ends, sizes = np.transpose(
        [
            (s.start + t.start, s.start + t.end, max(t.size, 0))
            for s in job.steps
            for t in _receives(s)
        ]
    )
    if not sizes.any():
        sizes[:] = size * len(job.steps) / len(sizes)
    busy = union(starts, ends)
    volumes = np.bincount(np.searchsorted(busy.start, starts, side="right") - 1, sizes)
    # With several workers, the link is at capacity only when no push disturbs it.
    level = 0.5 if job.workers == 1 else 0.95
    return weighted_rate(volumes.astype(float), busy.end - busy.start, level)


def _rate_while_blocked(step: Step) -> float | None:
    """Return the rate between pulls that were waited for, since gloo times no other arrivals."""
    pulls = _receives(step)
    arrived = np.cumsum([max(t.size, 0) for t in pulls])
    points = [
        (t.end, total) for t, total in zip(pulls, arrived, strict=True) if t.blocked > MIN_WAIT
    ]
    # The first wait includes the server's update, so it is used only if the others are too few.
    for start, earlier in [points[0], (min(t.start for t in pulls), 0)] if points else ():
        if points[-1][1] - earlier > arrived[-1] / 4:
            return float((points[-1][1] - earlier) / (points[-1][0] - start))
    return None


def _add_server_updates(job: Profile, trace: Trace, rate: float, size: float) -> list[Step]:
    """Infer the server's time for each step, unless it was recorded."""
    if any(step.server_update for step in job.steps):
        return job.steps
    times = np.array([_time_after_push(step, rate, size) for step in job.steps])
    if job.workers > 1:  # most of that time is then spent in queues
        updates = trace.duration_ns[trace.timed() & (trace.kind == Kind.UPDATE)] * NS
        times[:] = updates.mean() if len(updates) else np.quantile(times, 0.05)
    return [replace(s, server_update=t) for s, t in zip(job.steps, times.tolist(), strict=True)]


def _time_after_push(step: Step, rate: float, size: float) -> float:
    """Return how long a worker was blocked between its gradients and new parameters."""
    pushes, pulls = [t for t in step.transfers if t.pattern is Collective.SEND], _receives(step)
    if not (pushes and pulls and step.blocked):
        return 0.0
    arrival = 0.0
    for push in pushes:
        sent = push.size if push.size > 0 else size / len(pushes)
        arrival = max(arrival, push.start) + sent / rate
    if step.blocked[-1][1] > arrival or pulls[0].size < 0:
        return max(0.0, step.blocked[-1][1] - arrival)
    # Without an acknowledgement, the worker waits in its next pull, which resembles this step's.
    head_start = max(0.0, arrival - step.duration - pulls[0].start)
    first = int(np.argmin([t.end for t in pulls]))
    transfer_time = sum(t.size for t in pulls[: first + 1]) / rate
    return max(0.0, pulls[first].blocked - transfer_time - head_start)


def _name_server_mechanism(runs: list[list[Step]]) -> tuple[str, dict[str, float]]:
    """Tell the mechanisms apart by how far one worker gets ahead of another."""
    if len(runs) == 1:
        return "async-ps", {}  # with one worker they are all the same
    ends = [np.array([step.start + step.duration for step in run]) for run in runs]
    times = np.linspace(max(e[0] for e in ends), min(e[-1] for e in ends), 2000)
    counts = [run[0].number + np.searchsorted(e, times) for run, e in zip(runs, ends, strict=True)]
    lead = np.ptp(counts, axis=0)
    if np.mean(lead == 0) > 0.75 and lead.max() <= 1:
        return "sync-ps", {}
    # An unbounded lead is at its maximum in one stretch of the run, a bounded one all along.
    if all(part.max() == lead.max() for part in np.array_split(lead, 5)):
        return "ssp", {"bound": int(lead.max()) - 1}
    return "async-ps", {}
