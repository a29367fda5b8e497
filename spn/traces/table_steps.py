"""Steps of tables and logs, whose rows give durations but no timeline."""

import re
from collections.abc import Mapping
from itertools import product
from textwrap import shorten
from typing import NamedTuple

import numpy as np

from spn.core.arrays import Flags, Floats, Ints
from spn.core.errors import DataError, make_error
from spn.core.formatting import duration, join_names
from spn.traces.classify import by_name
from spn.traces.labels import is_step_time
from spn.traces.parts import classify_part
from spn.traces.records import Kind, Trace
from spn.traces.statistics import CLOCK_TOLERANCE
from spn.traces.steps import count_warmup

_EVALUATION = re.compile(r"(?i)(?<![a-z])(eval|val|test)")
RARE_PHASE = 2  # times fewer rows than the typical one
_INPUT = re.compile(r"(?i)data|load|input|batch")
# These limits are judgements. A training loop times a few phases besides its passes, such as the
# loss and the logging, whereas a profiler lists dozens of operators that call each other.
MAX_UNKNOWN_PHASES = 10
MAX_EXCESS = 0.1  # share by which the phases may exceed a whole step, as their timers differ
MAX_TIMED_SHARE = 0.999  # of a step, so that timers leave some of it to the passes
MAX_LISTED = 160  # characters of a list of operations in a message


class Run(NamedTuple):
    """The steps of one rank in one file, as arrays of shape (steps,) with times in ns.

    ``number`` is the step number if all are known and rising, and otherwise the position.
    ``skipped`` counts the warm-up steps, which are not in the arrays. ``timers`` has those of
    "loading", "update" and "communication" that were timed. They are parts of the same steps.
    """

    rank: int
    number: Ints
    compute: Ints
    update: Ints
    is_numbered: bool
    skipped: int
    part: int  # the position of the file in the trace
    timers: dict[str, Floats]


class TableSteps(NamedTuple):
    """The runs of a table, and the operations that were added up for each step."""

    operations: list[str]
    runs: list[Run]
    is_local: bool  # whether the operations are known to contain no communication
    warnings: list[str]


def read_table_steps(trace: Trace, warmup: int | None = None) -> TableSteps | None:
    """Return the steps of a table or log, or None if it has a timeline or no recognisable steps.

    A step is one operation that denotes whole steps, or the sum of its local phases. Slow steps
    that recur, as at the start of each epoch, are kept. See :func:`spn.traces.steps` for `warmup`.
    Raises DataError (E0805) if the phases may contain each other.
    """
    sums = np.zeros(len(trace.operations), dtype=np.int64)
    np.add.at(sums, trace.operation, trace.duration_ns.clip(min=0))
    totals = {name: int(total) for name, total in zip(trace.operations, sums, strict=True) if total}
    # A restart may repeat a few steps.
    has_row_per_step = len(totals) == 1 and not 0 < len(trace.mark_number) < 0.9 * len(trace)
    has_timeline = trace.timed().any() or (trace.mark_duration_ns > 0).any()
    if not totals or (has_timeline and not (trace.is_table() and has_row_per_step)):
        return None
    names = _choose_operations(totals)
    if not names:
        return None
    _reject_nesting(totals, names, trace.path)
    is_local = len(names) > 1 or names == ["compute"]
    counts = {name: int(trace.select(name).sum()) for name in names}
    # A rare phase, such as a checkpoint, can take most of the time.
    regular = [name for name in names if RARE_PHASE * counts[name] > np.median([*counts.values()])]
    main = trace.select(max(regular, key=totals.__getitem__))
    runs = [
        _add_up(trace, (trace.part == part) & (trace.rank == rank), main, names, warmup)
        for part, rank in np.unique([trace.part[main], trace.rank[main]], axis=1).T.tolist()
    ]
    steps = sum(len(run.number) + run.skipped for run in runs)
    warnings = []
    unused = [name for name in totals if name not in names]
    is_known = all(is_step_time(name) or by_name(name) is not Kind.OTHER for name in names)
    if len(totals) == 1 and not (names == ["compute"] or is_step_time(names[0])):
        warnings.append(f"{names[0]!r} is taken to be the time of a whole step")
    elif not is_known or (unused and is_local):
        without = f", without {shorten(join_names(unused), MAX_LISTED)}" if unused else ""
        warnings.append(f"a step is taken to be {format_sum(names)}{without}")
    rest = max(filter(is_step_time, totals), key=totals.__getitem__, default="")
    rest_ns = 2 * totals.get(rest, 0) - sum(totals.values())
    if is_local and rest not in names and rest_ns > CLOCK_TOLERANCE * totals.get(rest, np.inf):
        warnings.append(
            f"{duration(rest_ns / steps / 1e9)} of each {rest} are in no other operation"
        )
    workers = max(
        len({run.rank for run in runs}), *(p.about.get("workers", 1) for p in trace.parts)
    )
    if workers > 1 and len(names) > 1 and totals.keys() == {*names} and "compute" not in names:
        warnings.append(
            f"the run had {workers} workers, but no operation is communication: if these times "
            "contain it or the wait for peers, give the time of whole steps instead, so that it is subtracted"
        )
    uneven = [name for name in names if counts[name] != steps]
    if uneven and len(names) > 1 and not len(trace.mark_number):
        warnings.append(
            f"{uneven[0]} has {counts[uneven[0]]} rows for {steps} steps, so its time is spread "
            "over them: number the rows in a column step"
        )
    return TableSteps(names, runs, is_local, warnings)


def format_sum(names: list[str]) -> str:
    """Write operations as a sum, which is cut off if it is long."""
    return shorten(" + ".join(names), MAX_LISTED)


def _reject_nesting(totals: dict[str, int], names: list[str], path: str) -> None:
    """Raise DataError if the operations that would be added up may contain each other.

    Without start times, only the names and the total times of the operations can show that.
    """
    unknown = [name for name in names if by_name(name) is Kind.OTHER]
    # Megatron has optimizer and optimizer-inner-step, and DeepSpeed has bwd and bwd_inner.
    nested = [
        (name[: separator.start()], name)
        for name in names
        for separator in re.finditer(r"[\W_]", name)
        if name[: separator.start()] in names and totals[name[: separator.start()]] >= totals[name]
    ]
    # Megatron also has forward-backward beside forward-compute.
    backward = [name for name in names if "backward" in name.lower()]
    both = [name for name in backward if "forward" in name.lower()]
    nested += product(both, [name for name in backward if name not in both])
    whole = max((totals[name] for name in totals if is_step_time(name)), default=0)
    largest = max(totals[name] for name in names)
    if len(unknown) > MAX_UNKNOWN_PHASES:
        reason = (
            f"{len(unknown)} of them are not known phases of a step, such as {unknown[0]!r:.60}"
        )
    elif nested:
        reason = "{!r:.60} seems to contain {!r:.60}".format(*nested[0])
    elif largest < whole < (1 - MAX_EXCESS) * sum(totals[name] for name in names):
        reason = "together they take longer than a whole step"
    else:
        return
    message = f"the operations of {path} may overlap, so they cannot be added up: {reason}"
    help = (
        "keep only the rows of whole steps or of phases that follow each other, or add a column "
        "such as start_ms. For a profiler's operators, give its trace instead of a table"
    )
    raise make_error(DataError, "E0805", message, help=help)


def _choose_operations(totals: dict[str, int]) -> list[str]:
    """Return the operations that add up to a step, given their total times."""
    if len(totals) == 1:
        return [*totals]
    computing = sum(total for name, total in totals.items() if by_name(name) is Kind.COMPUTE)
    # Beside a longer forward and backward pass, "step" is that of the optimizer.
    whole = [
        name
        for name, total in totals.items()
        if is_step_time(name) and total >= (1 - CLOCK_TOLERANCE) * computing
    ]
    remote = [
        name
        for name in totals
        if by_name(name) in (Kind.COMMUNICATION, Kind.WAIT) and not _INPUT.search(name)
    ]
    if whole and "compute" not in totals and not (computing and remote):
        return [max(whole, key=totals.__getitem__)]
    phases = [n for n in totals if n not in whole + remote and not _EVALUATION.search(n)]
    return phases if computing else []


def _add_up(trace: Trace, own: Flags, main: Flags, names: list[str], warmup: int | None) -> Run:
    """Add the operations of one run. The rows of `main` determine its steps."""
    marks = trace.step[own & main]
    if len(names) > 1 and marks.min() >= 0:  # a step may have several rows, as of micro-batches
        marks = marks[np.diff(marks, prepend=-1) != 0]
    times = np.zeros((2, len(marks)), dtype=np.int64)
    timers: dict[str, Floats] = {}
    for name in names:
        rows = trace.duration_ns[own & trace.select(name)]
        is_update = len(names) > 1 and (by_name(name) is Kind.UPDATE or name == "step")
        per_step = _distribute(rows, trace.step[own & trace.select(name)], marks)
        times[int(is_update)] += per_step
        if len(names) > 1 and classify_part(name) == "loading":
            timers["loading"] = per_step + timers.get("loading", 0.0)
    numbers = np.append(trace.mark_number, -1)[marks]
    is_numbered = bool(numbers.min() >= 0 and (np.diff(numbers) > 0).all())
    numbers = numbers if is_numbered else np.arange(len(marks))
    interval = float(np.median(np.diff(numbers))) if len(numbers) > 1 else 1
    first = count_warmup(times.sum(axis=0), interval) if warmup is None else min(warmup, len(marks))
    rank = int(trace.rank[own][0])
    part = int(trace.part[own][0])
    compute, update = times[:, first:]
    timers = {kind: values[first:] for kind, values in timers.items()}
    if len(names) == 1 and names != ["compute"] and len(compute):
        about = trace.parts[part].about
        if (factor := about.get("clock_factor", 1)) != 1:
            compute = (factor * compute).astype(np.int64)
        timers = _select_timers(about.get("timers", {}), trace.entry[own & main][first:], compute)
        update = timers.get("update", update).astype(np.int64)
        compute = compute - update
    return Run(rank, numbers[first:], compute, update, is_numbered, first, part, timers)


def _select_timers(logged: Mapping[str, Floats], entries: Ints, steps: Ints) -> dict[str, Floats]:
    """Return the nanoseconds that a file's timers give to the steps at these entries.

    A step without a value gets the mean share. A timer that does not fit into what the others have
    left of the steps measures something else, such as work in the background.
    """
    if not logged:
        return {}
    rows = np.searchsorted(logged["entry"], entries).clip(max=len(logged["entry"]) - 1)
    left = MAX_TIMED_SHARE * steps
    timers = {}
    for kind in ("loading", "update", "communication"):
        if kind in logged:
            times = np.where(logged["entry"][rows] == entries, 1e9 * logged[kind][rows], np.nan)
            known = times >= 0
            if known.any() and times[known].sum() < left[known].sum():
                share = times[known].sum() / steps[known].sum()
                timers[kind] = np.minimum(np.where(known, times, share * steps), left)
                left = left - timers[kind]
    return timers


def _distribute(rows: Ints, marks: Ints, steps: Ints) -> Ints:
    """Add rows to the steps with their marks, or else in order, or else spread them evenly."""
    has_marks = steps.min() >= 0 and len(np.unique(steps)) == len(steps)
    if len(rows) != len(steps) and has_marks and marks.min(initial=0) >= 0:
        totals = np.bincount(marks, rows, steps.max() + 1).astype(np.int64)
        # The run may have ended within a step.
        between = (
            totals[: steps.max() + 1].sum() + totals[steps.max() + 2 :].sum() - totals[steps].sum()
        )
        return np.asarray(totals[steps] + between // len(steps))
    if len(rows) % len(steps) == 0:
        return np.asarray(rows.reshape(len(steps), -1).sum(axis=1))
    return np.full(len(steps), rows.sum() // len(steps))
