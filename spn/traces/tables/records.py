"""Conversion of a table of durations or events to a trace."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import numpy as np

from spn.core.arrays import Flags, Ints
from spn.core.errors import DataError, make_error
from spn.core.formatting import list_first
from spn.traces.arrivals import describe_change, describe_quiet_days, find_hourly_rates
from spn.traces.classify import by_name, find_pattern
from spn.traces.errors import advise_option, make_meaning_error
from spn.traces.files import IN_ORDER
from spn.traces.labels import UNITS, Role, parse_label
from spn.traces.parts import Parts, classify_part, combine_parts
from spn.traces.ranks import Position
from spn.traces.records import (
    CHANGING_RATE,
    NEGATIVE_DURATION,
    NO_END,
    NO_TIME,
    QUIET_DAYS,
    ZERO_DURATION,
    Kind,
    Layer,
    Origin,
    Trace,
)
from spn.traces.table import Table
from spn.traces.tables.buckets import refuse_buckets
from spn.traces.tables.cells import Series, find_mark, parse_floats, parse_integers, parse_numbers
from spn.traces.tables.censoring import (
    OpenRows,
    find_ages,
    find_censoring,
    find_rows_at_limit,
    parse_flags,
    require_bounds,
    require_finished,
    require_no_limit,
    strip_bounds,
)
from spn.traces.tables.checks import check_counts, check_steps, report_groups, require_one_quantity
from spn.traces.tables.columns import Column, find_column
from spn.traces.tables.footer import select_data
from spn.traces.tables.limits import MIN_LEVELS
from spn.traces.tables.meaning import Meaning, Reading, find_meaning
from spn.traces.tables.notation import is_number
from spn.traces.tables.roles import Roles, Sample, find_roles, find_work_rates
from spn.traces.tables.selection import count_merged_once, load_columns, select_rows
from spn.traces.tables.sheet import Report, Sheet
from spn.traces.tables.steps import with_ranks_and_steps
from spn.traces.tables.texts import Texts
from spn.traces.tables.times import Loaded, Times, read_times

MAX_COUNTED = 20_000_000  # durations in a table of frequencies


def build_trace(sheet: Sheet, table: Table, format_: str, digest: str) -> Trace:
    """Build the trace of a sheet that reports its defects to `table`.

    Raises DataError if the table can be read in several ways (E0806) or a cell is invalid (E0807).
    """
    refuse_buckets(sheet)
    sheet = select_data(sheet)
    if not sheet.sample_size:
        raise make_error(
            DataError, "E0803", f"{sheet.path} holds no durations: it has no rows of data"
        )
    sample = Sample(select_rows(sheet))
    meaning = find_meaning(sample)
    if sheet.grid.merged:
        are_cells = meaning.reading is Reading.CELLS
        sample = Sample(count_merged_once(sample.sheet, meaning.columns, are_durations=are_cells))
    roles = find_roles(sample, meaning.columns)
    counts = _find_counts(sample)
    censored, relation, value = find_censoring(sample, meaning)
    if meaning.reading is Reading.CELLS:
        check_counts(sample, meaning.columns, roles)
    used = [*meaning.columns, *roles.list_columns(), *filter(None, (counts, censored))]
    timers = _find_timers(sample, meaning)
    loaded = load_columns(sample.sheet, [*used, *timers])
    flags = np.zeros(len(loaded[used[0]].texts), dtype=bool)
    if censored:
        flags = parse_flags(loaded[censored], relation, value)
        loaded |= {column: strip_bounds(loaded[column], flags) for column in meaning.columns}
    times = read_times(sample, meaning, roles, loaded)
    if relation == ">=":
        flags[find_rows_at_limit(loaded[used[0]], times, value)] = True
    factor = _check_rows(sample, meaning, roles, times, flags) if meaning.is_measured() else 1.0
    require_finished(sample, meaning, times)
    ages = find_ages(sample, meaning, times)
    require_bounds(meaning, loaded, times, flags if ages is None else flags & (ages == NO_TIME))
    about = _describe(sample, meaning, times) | {"clock_factor": factor}
    if counts:
        times = _repeat_rows(times, meaning, loaded[counts])
    rows = times.list_rows()
    about["timers"] = _read_timers(timers, loaded, rows)
    about["lines"] = np.asarray(loaded[used[0]].lines)[rows]
    if flags.any():
        about["censored"] = flags[rows]
    ranks, about["positions"] = _read_ranks(roles, loaded, len(flags))
    names, operations = _name_operations(sample, meaning, roles, loaded, times.rows)
    # The slowest collectives are alike because they have the largest size.
    for chosen in () if roles.group else _list_samples(operations, "column" in sheet.options):
        require_no_limit(sample, meaning, times, chosen)
    if ages is not None:
        entries = np.flatnonzero(ages[rows] != NO_TIME)
        owners = np.array(names, dtype=object)[operations[entries]]
        about["open"] = OpenRows(entries, ages[rows[entries]], owners, used[0].text)
    if IN_ORDER in sheet.options:
        roles = replace(roles, bytes=None, group=None)  # A replay needs no sizes.
    _add_records(table, (names, operations), meaning, roles, loaded, times)
    step = roles.step if meaning.reading is not Reading.ARRIVALS else None
    steps = parse_integers(loaded[step].texts)[rows] if step else None
    origin = Origin(path=sheet.path, format=format_, events=len(rows), sha256=digest, about=about)
    return with_ranks_and_steps(table, None if ranks is None else ranks[rows], steps, origin)


def _list_samples(operations: Ints, is_named: bool) -> Iterator[Ints | slice]:
    """Yield the entries of each operation, and all entries if the names may only label the rows."""
    is_single = not operations.any()
    if is_single or is_named or 2 * (operations.max() + 1) > len(operations):
        yield slice(None)
    if not is_single:
        yield from (own for _, own in _group_entries(operations) if len(own) > MIN_LEVELS)


def _group_entries(operations: Ints) -> Iterator[tuple[int, Ints]]:
    """Yield each operation that occurs, with its positions."""
    ends = np.cumsum(np.bincount(operations))
    groups = np.split(np.argsort(operations, kind="stable"), ends)
    return ((code, own) for code, own in enumerate(groups) if len(own))


def _find_counts(sample: Sample) -> Column | None:
    name = sample.sheet.options.get("counts", "1")
    return None if name == "1" else find_column(sample.header, name, sample.sheet.path)


def _find_timers(sample: Sample, meaning: Meaning) -> dict[Column, tuple[str, int]]:
    """Return the part of a step that each further column times, and its nanoseconds per unit."""
    if len(meaning.columns) > 1 and meaning.reading is not Reading.DIFFERENCE:
        return {}
    # A column without a unit has that of the option, as the step time then does.
    default = UNITS.get(sample.sheet.options.get("unit", ""))
    timers = {}
    for column in sample.header:
        has_time = column.scale or parse_label(column.text).role is Role.TIME
        kind = classify_part(column.base)
        scale = column.scale or default
        if kind and scale and has_time and column not in meaning.columns:
            timers[column] = kind, scale
    return timers


def _read_timers(timers: dict[Column, tuple[str, int]], loaded: Loaded, rows: Ints) -> Parts:
    parts = {
        kind: parse_floats(loaded[column].texts, find_mark(loaded[column]))[rows] * scale / 1e9
        for column, (kind, scale) in timers.items()
    }
    return combine_parts(parts, np.arange(len(rows))) if parts else {}


def _check_rows(
    sample: Sample, meaning: Meaning, roles: Roles, times: Times, censored: Flags
) -> float:
    """Check that the rows are samples of one duration. Return the factor of `check_steps`."""
    first = times.durations[: sample.sheet.sample_size]
    seconds = np.full(sample.sheet.sample_size, np.nan)  # The last row may have been a total.
    seconds[: len(first)] = np.where(first == NO_TIME, np.nan, first / 1e9).sum(axis=1)
    duration = meaning.columns[0]
    if meaning.reading is Reading.CELLS:
        require_one_quantity(sample, duration, roles, seconds)
    if roles.bytes or (roles.operation and len(set(sample.texts[roles.operation])) > 1):
        return 1.0
    if IN_ORDER not in sample.sheet.options:
        # Other columns may mark the censored rows too, as an HTTP code does.
        complete = np.where(censored[: len(seconds)], np.nan, seconds)
        report_groups(sample, (c for c in sample.header if c not in meaning.columns), complete)
    return check_steps(sample, duration, roles.step, seconds)


def _describe(sample: Sample, meaning: Meaning, times: Times) -> dict[str, Any]:
    """Return the metadata of the trace."""
    report = sample.sheet.report
    workers = sample.count_workers()
    about = {
        "workers": workers or 1,
        "states_size": workers is not None,
        "matched": str(meaning),
        "is_named": "column" in sample.sheet.options,
        "rates": find_work_rates({column.text: texts for column, texts in sample.texts.items()}),
    }
    event = sample.find_named("event", "action") if meaning.reading is Reading.ARRIVALS else None
    if event and len(kinds := list(dict.fromkeys(sample.texts[event]))) > 1:
        option = advise_option("where", f"{event.text}={kinds[0]}")
        example = f"{event.text} is {list_first(kinds, 3)}; select one, as in {option}"
        report("events of several kinds, all read as arrivals", example)
    if arrivals := times.arrivals:
        about["arrivals"] = arrivals
        is_pooled = IN_ORDER not in sample.sheet.options
        if is_pooled and arrivals.offset is not None and len(arrivals.instants):
            about["hourly_rates"] = _check_arrivals(arrivals.instants + arrivals.offset, report)
    return about


def _check_arrivals(arrivals: Ints, report: Report) -> dict[int, float]:
    """Report a rate that changes over the day or between days, and return that of each hour."""
    rates = find_hourly_rates(arrivals)
    if rates:
        report(CHANGING_RATE, f"{describe_change(rates)}; `spn fit` prints a schedule instead")
    if days := describe_quiet_days(arrivals):
        advice = "one distribution understates the queues, so use the rate of the busy days"
        report(
            QUIET_DAYS,
            f"{days}; {'the schedule is that of a busy day' if rates else advice}",
        )
    return rates


def _repeat_rows(times: Times, meaning: Meaning, series: Series) -> Times:
    """Repeat each duration as often as a column says."""
    if not meaning.is_measured():
        message = (
            f"{meaning} of {series.sheet.path} gives the times between rows, which have no counts"
        )
        raise make_meaning_error(message, help="give one row for each arrival")
    rows = shuffle_counted(series)
    return Times(rows, times.durations[rows])


def shuffle_counted(series: Series) -> Ints:
    """Return each row as often as a column of counts says. Their order has no meaning."""
    counts = np.nan_to_num(parse_numbers(series), posinf=-1)
    if len(invalid := np.flatnonzero((counts < 0) | (counts % 1 > 0))):
        help = "give how often each duration occurred, not its share"
        raise series.make_error(int(invalid[0]), "is not a count", help)
    if counts.sum() > MAX_COUNTED:
        message = f"the counts of {series.sheet.path} add up to more than {MAX_COUNTED:,}"
        raise make_error(DataError, "E0802", message, help="divide them all by 1,000, and round")
    # Sorted durations would be reported as dependent.
    rows = np.repeat(np.arange(len(counts)), counts.astype(np.int64))
    return np.random.default_rng(0).permutation(rows)


def _read_ranks(
    roles: Roles, loaded: Loaded, count: int
) -> tuple[Ints | None, dict[int, Position]]:
    """Return the rank of each row, and the position of each rank. Names are numbered."""
    if not (roles.rank or roles.position):
        return None, {}
    texts = loaded[roles.rank].texts if roles.rank else [""] * count
    keys = list(zip(texts, *(loaded[c].texts for c in roles.position.values()), strict=True))
    hosts: dict[str, int] = {}
    ranks = {}
    positions = {}
    for key in dict.fromkeys(keys):
        rank, *indices = parse_integers(key).tolist()
        position = dict(zip(roles.position, indices, strict=True))
        if rank < 0 and not is_number(host := key[0] or str(position or 0)):
            rank = hosts.setdefault(host, len(hosts))
        ranks[key] = rank
        if position:
            positions[rank] = position
    if hosts and roles.rank and (numbered := parse_integers(texts) >= 0).any():
        series = loaded[roles.rank]
        message = f"the ranks in {series.sheet.path} mix names ({min(hosts)!r}) and numbers"
        notes = [f"line {series.lines[int(numbered.argmax())]} has a number"]
        raise make_error(DataError, "E0806", message, notes=notes, help="use one of the two")
    return np.array([ranks[key] for key in keys], dtype=np.int64), positions


def _name_operations(
    sample: Sample, meaning: Meaning, roles: Roles, loaded: Loaded, rows: Ints
) -> tuple[list[str], Ints]:
    """Return the operations, and the position of each record's among them."""
    first = meaning.columns[0]
    default = first.base
    if meaning.reading is Reading.CELLS and len(meaning.columns) > 1:
        return [c.base for c in meaning.columns], np.tile(
            np.arange(len(meaning.columns)), len(rows)
        )
    if meaning.reading is Reading.ARRIVALS:
        return [str(meaning)], np.zeros(len(rows), dtype=np.int32)
    if meaning.reading is Reading.DIFFERENCE:
        default = str(meaning) if "column" in sample.sheet.options else "duration"
    elif meaning.reading is Reading.TOTAL and not first.scale and sample.has_timestamps(first):
        default = "step"
    if roles.operation is None:
        return [default], np.zeros(len(rows), dtype=np.int32)
    names, codes = Texts.of(loaded[roles.operation].texts).distinct
    names = [name or ("(no name)" if any(names) else default) for name in names]
    return names, codes[rows]


def _add_records(
    table: Table,
    named: tuple[list[str], Ints],
    meaning: Meaning,
    roles: Roles,
    loaded: Loaded,
    times: Times,
) -> None:
    """Add the positive durations to the table, and report the others."""
    names, operations = named
    rows = times.list_rows()
    durations = times.durations.ravel()
    lines = loaded[meaning.columns[0]].lines
    unknown = np.flatnonzero(durations == NO_TIME)
    is_open = (
        np.zeros(len(unknown), dtype=bool)
        if times.ages is None
        else times.ages[rows[unknown]] != NO_TIME
    )
    defects = {
        ZERO_DURATION: np.flatnonzero(durations == 0),
        NEGATIVE_DURATION: np.flatnonzero((durations < 0) & (durations != NO_TIME)),
        NO_END: unknown[is_open],
        "cell without a duration, left out": unknown[~is_open],
    }
    if roles.step and parse_label(meaning.columns[0].text).is_per_step:
        defects.popitem()  # Loggers write other metrics, as of a validation, in rows of their own.
    for first, problem in sorted((found[0], what) for what, found in defects.items() if len(found)):
        example = f"{names[operations[first]]} in line {lines[rows[first]]}"
        table.problem(problem, example, len(defects[problem]))
    zeros = defects[ZERO_DURATION]
    for code, own in _group_entries(operations[zeros]):
        table.zeros[names[code]] = zeros[own].tolist()
    entries = np.flatnonzero(durations > 0)
    labels = np.array(
        [_add_label(table, name, bool(roles.device)) for name in names], dtype=np.int32
    )
    devices, threads = (
        Texts.of(loaded[roles.device].texts).distinct if roles.device else ([""], None)
    )
    for device in devices:
        table.thread(device, "")
    sizes, groups = (
        parse_integers(loaded[column].texts)[rows[entries]] if column else -1
        for column in (roles.bytes, roles.group)
    )
    table.extend(
        len(entries),
        label=labels[operations[entries]] if len(labels) > 1 else int(labels[0]),
        thread=0 if threads is None else threads[rows[entries]],
        start_ns=NO_TIME if times.starts is None else times.starts[entries],
        duration_ns=durations[entries],
        bytes=sizes,
        group=np.minimum(groups, 2**31 - 1),
        key=entries,
        entry=entries,
    )


def _add_label(table: Table, name: str, is_on_device: bool) -> int:
    kind = by_name(name)
    if is_on_device and kind is Kind.OTHER:
        kind = Kind.COMPUTE
    return table.label(name, kind, Layer.RANGE, find_pattern(name, kind))
