"""Tables of durations with one row per step and one column per operation.

Joint distributions (:mod:`spn.core.distributions.joint`) sample entire rows of such tables.
"""

import warnings
from collections.abc import Callable, Mapping
from pathlib import Path

import numpy as np

from spn.core.arrays import Ints
from spn.core.errors import DataError, make_error
from spn.traces.errors import make_meaning_error
from spn.traces.files import open_sources
from spn.traces.labels import is_index
from spn.traces.readers.registry import choose_reader, read
from spn.traces.records import Trace
from spn.traces.steps import PHASES, members, steps
from spn.traces.tables.buckets import refuse_buckets
from spn.traces.tables.cells import parse_durations
from spn.traces.tables.censoring import (
    names_state,
    require_complete,
    require_finished,
    require_no_limit,
)
from spn.traces.tables.checks import COUNT, WEIGHT, check_counts, report_groups
from spn.traces.tables.columns import RATE, Column, find_column, find_scale, has_operation_column
from spn.traces.tables.footer import select_data
from spn.traces.tables.meaning import Meaning, Reading
from spn.traces.tables.notation import Content
from spn.traces.tables.records import shuffle_counted
from spn.traces.tables.roles import Sample, names_duration
from spn.traces.tables.selection import count_merged_once, load_columns, select_rows
from spn.traces.tables.times import Times


def read_rows(
    path: str | Path,
    mark: str | None = None,
    unit: str | None = None,
    warn: Callable[[str], object] = warnings.warn,
    **options: str,
) -> dict[str, Ints]:
    """Read the duration of every operation in every recorded step.

    Parameters
    ----------
    path : str or Path
        A table with one row per step and one column per operation (steps, ranks, rates, dates and
        text are ignored), or any trace accepted by :func:`spn.traces.read`, which :func:`rows` aggregates.
    mark : str, optional
        Operation that starts each step.
    unit : str, optional
        Time unit for column names without one, such as ``forward`` instead of ``forward_ms``.
    warn : callable, optional
        Receives a message for each row that is left out and each doubtful column.
    **options : str
        The options of :func:`spn.traces.read` for tables, such as ``where`` and ``rows``.
        ``censored=0`` says that durations which seem to be cut short are complete.

    Returns
    -------
    dict of str to ndarray
        Integer nanoseconds of shape (n_steps,) for each operation.

    Raises
    ------
    DataError
        If a column has no unit (E0806), a cell is not a finite non-negative number (E0807) or there
        are no rows (E0803). See also :func:`spn.traces.read` and :func:`spn.traces.steps`.
    """
    if unit is not None:
        options["unit"] = unit
    options = require_complete(options)
    source = next(open_sources(path))
    open_sheet = choose_reader(source, options).open_sheet
    if open_sheet:

        def report(what: str, example: str, column: str = "") -> None:
            warn(f"{what}: {example}")

        sheet = open_sheet(source, options, report)
        refuse_buckets(sheet)
        sample = Sample(select_rows(select_data(sheet)))
        if sample.sheet.titles and not has_operation_column(sample.header):
            if mark is not None:
                message = f"mark has no effect: each line of {source.path} is a step"
                raise make_error(DataError, "E0804", message, help="leave out mark")
            return _read_table(sample)
    trace = read(path, **options)
    for part in trace.parts:
        if unfinished := part.about.get("open"):
            raise unfinished.make_question(part)
    return rows(trace, mark)


def rows(trace: Trace, mark: str | None = None) -> dict[str, Ints]:
    """Sum the nanoseconds spent in each operation during each complete step.

    The phases in :data:`spn.traces.PHASES` are included unless an operation has the same name.
    Raises DataError if steps cannot be detected (E0805) or none is complete (E0803).
    """
    complete_steps = steps(trace, mark)
    if not len(complete_steps):
        raise make_error(
            DataError,
            "E0803",
            f"{trace.path} holds no complete step",
            help="; ".join(str(p) for p in complete_steps.problems),
        )
    step_index = members(trace, complete_steps, mark)
    inside = np.flatnonzero((step_index >= 0) & (trace.duration_ns > 0))
    totals = np.zeros((len(trace.operations), len(complete_steps)), dtype=np.int64)
    np.add.at(totals, (trace.operation[inside], step_index[inside]), trace.duration_ns[inside])
    columns: dict[str, Ints] = {name: complete_steps.phase(name) for name in PHASES}
    return columns | {name: totals[i] for i, name in enumerate(trace.operations) if totals[i].any()}


def _read_table(sample: Sample) -> dict[str, Ints]:
    sheet = sample.sheet
    check_counts(sample, (), None)
    name = sheet.options.get("counts", "1")
    counts = [] if name == "1" else [find_column(sample.header, name, sheet.path)]
    columns = [c for c in sample.header if c not in counts and _holds_durations(sample, c)]
    if len({c.base for c in columns}) < len(columns):
        raise make_meaning_error(f"the columns of {sheet.path} must have distinct names")
    if not (sheet.sample_size and columns):
        help = "a line for each step, a column for each operation"
        raise make_error(DataError, "E0803", f"{sheet.path} holds no recorded step", help=help)
    sheet = count_merged_once(sheet, columns, are_durations=True)
    loaded = load_columns(sheet, columns + counts)
    # The unit is meant for the columns without one. If there are none, it must agree.
    is_mixed = any(c.scale is None for c in columns)
    durations = {}
    for column in columns:
        options = {} if is_mixed and column.scale else sheet.options
        times = parse_durations(loaded[column], find_scale(column, options, sheet.path))
        if (times < 0).any():
            help = "durations must be finite and non-negative"
            raise loaded[column].make_error(
                int(np.argmax(times < 0)), "is not a valid duration", help
            )
        durations[column] = times
        meaning = Meaning(Reading.CELLS, (column,))
        own = Times(np.arange(len(times)), times[:, None])
        require_finished(sample, meaning, own)
        require_no_limit(sample, meaning, own, slice(None))
    _check_columns(sample, durations)
    order = shuffle_counted(loaded[counts[0]]) if counts else slice(None)
    return {column.base: times[order] for column, times in durations.items()}


def _holds_durations(sample: Sample, column: Column) -> bool:
    is_label = column == sample.rank or is_index(column.text) or sample.has_timestamps(column)
    is_text = sample.contents[column] is Content.TEXT and not column.scale
    is_count = sample.sheet.options.get("counts") == "1" and COUNT.fullmatch(column.text)
    # A column such as timeout may also be a duration.
    is_state = names_state(column) and (
        "stat" in column.text.lower() or {*sample.texts[column]} <= {"0", "1", ""}
    )
    return not (is_label or is_text or is_count or is_state or RATE.search(column.text))


def _check_columns(sample: Sample, durations: Mapping[Column, Ints]) -> None:
    """Report columns that make the rows unequal: weights, clocks, and groups that differ."""
    report = sample.sheet.report
    for column in sample.header:
        if WEIGHT.fullmatch(column.text):
            report("column of weights, ignored", column.text)
        elif column in durations and not names_duration(column) and sample.is_rising(column):
            report("column that keeps rising like a running total, read as durations", column.base)
    # Beside columns with units, those without are labels such as a batch size.
    timed = [times for column, times in durations.items() if column.scale]
    labels = [c for c in sample.header if timed or c not in durations]
    seconds = np.sum(timed or list(durations.values()), axis=0) / 1e9
    report_groups(sample, labels, seconds[: sample.sheet.sample_size])
