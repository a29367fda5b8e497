"""The rows of a table whose durations were cut short, and the question about those not marked."""

import re
from collections import Counter
from collections.abc import Collection
from dataclasses import replace
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from spn.core.arrays import Flags, Ints
from spn.core.errors import SpnError
from spn.core.formatting import count, list_first, shorten
from spn.core.shell import quote
from spn.traces.errors import advise_option, make_meaning_error
from spn.traces.files import OF_STEPS, Options
from spn.traces.labels import CELL_UNITS, parse_label
from spn.traces.records import NO_TIME, Origin
from spn.traces.tables.cells import Series, parse_durations
from spn.traces.tables.columns import Column, find_column, find_scale, match_columns
from spn.traces.tables.limits import find_limit
from spn.traces.tables.meaning import Meaning, Reading
from spn.traces.tables.notation import LOWER_BOUND, MISSING
from spn.traces.tables.roles import Sample
from spn.traces.tables.selection import (
    list_conditions,
    make_matcher,
    parse_condition,
    shorten_state,
)
from spn.traces.tables.texts import Texts
from spn.traces.tables.times import Loaded, Times

MAX_AGE = 10  # of a row without an end, relative to the longest complete duration
_TRUE = re.compile(r"(?i)1(\.0*)?(e[+-]?0+)?|t|true|y|yes")
_FALSE = re.compile(r"(?i)0(\.0*)?(e[+-]?0+)?|f|false|n|no")
_STATUS = re.compile(
    r"(?i)(state|status|statut|stato|estado|état|zustand|статус)( name| category)?$"
)
_FLAG = re.compile(
    r"(?i)(is|was|right)?[ _-]?(censor\w*|timed?[ _]?out|killed|preempted|truncated|aborted)"
)
_RESPONSE_CODE = re.compile(r"[1-5]\d\d(\.0)?")  # of HTTP, whose clients also write 0 for a failure
_LISTED_STATES = 8


class Censoring(NamedTuple):
    """What the option ``censored`` says: a column of flags, a condition on one, or a limit."""

    column: Column | None = None
    relation: str = ""
    value: str = ""


class OpenRows(NamedTuple):
    """The entries that have a start and no end, and are therefore no records of the trace."""

    entries: Ints
    ages: Ints  # nanoseconds up to the last timestamp
    operations: NDArray[np.object_]  # their names
    column: str  # that of the ends

    def make_question(self, table: Origin) -> SpnError:
        """Build the error for a reader that needs complete durations."""
        return make_meaning_error(
            f"{table.path} has {count(len(self.entries), 'unfinished row')} (no {self.column}, "
            f"first in line {table.about['lines'][self.entries[0]]}), and these tend to be the longest",
            help=f'use fit(…), which takes their times so far as lower bounds; where = "{self.column}!=" '
            "leaves the rows out, which favours short durations",
        )


def require_complete(options: Options) -> dict[str, str]:
    """Return the options of a reader that cannot use lower bounds, or raise DataError (E0806)."""
    if (censored := str(options.get("censored", 0))) != "0":
        message = f"only a fit can use the lower bounds that censored = {censored!r} marks"
        help = "use fit(…), or give censored = 0 if the durations are complete"
        raise make_meaning_error(message, help=help)
    return {name: "0" if name == "censored" else value for name, value in options.items()}


def find_censoring(sample: Sample, meaning: Meaning) -> Censoring:
    """Parse the option ``censored``, or raise DataError (E0806)."""
    text = sample.sheet.options.get("censored", "0")
    if text == "0":
        return Censoring()
    is_condition = re.search("[=<>]", text) and not match_columns(sample.header, text)
    name, relation, value = parse_condition(text) if is_condition else (text, "", "")
    if relation[:1] not in ("<", ">"):
        return Censoring(find_column(sample.header, name, sample.sheet.path), relation, value)
    if relation != ">=" or not (name == str(meaning) or match_columns(meaning.columns[:1], name)):
        message = f"censored takes =, != or a limit of the durations, got {text!r}"
        raise make_meaning_error(message, help=f'write a limit like "{meaning}>=30 s"')
    return Censoring(None, relation, value)


def names_state(column: Column) -> bool:
    """Return whether a heading such as status or timed_out may say which rows are unfinished."""
    return bool(_STATUS.search(column.text) or _FLAG.fullmatch(column.text))


def holds_states(column: Column, texts: Collection[str]) -> bool:
    """Return whether the distinct cells of such a column may show unfinished rows.

    A response has ended, whatever its code. A timeout among responses shows in their durations.
    """
    present = [text for text in texts if text not in MISSING]
    if _STATUS.search(column.text):
        others = {text for text in present if not _RESPONSE_CODE.fullmatch(text)}
        are_codes = len(others) < len(present) and others <= {"0", "0.0"}
        return len({shorten_state(text).casefold() for text in texts}) > 1 and not are_codes
    others = {text for text in present if not _TRUE.fullmatch(text)}
    is_setting = not others and column.text.lower() == "timeout"  # of 1 s for all rows
    return len(others) < len(present) and not is_setting and all(map(_FALSE.fullmatch, others))


def require_finished(sample: Sample, meaning: Meaning, times: Times) -> None:
    """Raise DataError (E0806) if a column of states may mark unfinished rows, and no option says."""
    sheet = sample.sheet
    if "censored" in sheet.options or not meaning.is_measured():
        return
    # To leave out some states says nothing about the others.
    selected = {column for _, column, relation, _ in list_conditions(sheet) if relation != "!="}
    for column in filter(names_state, sample.header):
        is_status = _STATUS.search(column.text)
        # Beside step numbers, a status is that of the whole job.
        if column in {*meaning.columns, *selected} or (is_status and sample.counters):
            continue
        texts = sheet.read_column(column.index)[: len(times.rows)]
        if not holds_states(column, texts.distinct[0]):
            continue
        if not is_status:
            rows = np.flatnonzero(texts.test(_TRUE.fullmatch))
            message = (
                f"{sheet.path} has {count(len(rows), 'unfinished row')} ({column.text}, first in "
                f"line {sheet.lines[rows[0]]}), so {meaning} may be only the time so far"
            )
            raise _make_question(message, column.text, f"{column.text}!={texts[int(rows[0])]}")
        if not _shows_only_ends(sample, meaning, texts, times):
            raise _ask_about_states(Series(sheet, column, texts, sheet.lines), meaning, times)


def _shows_only_ends(sample: Sample, meaning: Meaning, states: Texts, times: Times) -> bool:
    """Return whether a status says no more than which rows have an end.

    A row without one may also have been cancelled. That matters if it seems to outlast all others.
    """
    if "Issue key" in sample.sheet.titles and meaning.columns[0].text == "Resolved":
        return True  # Jira gives this date to every issue that ends, in whichever way.
    if times.ages is None:
        return False
    ended = states[times.durations[:, 0] != NO_TIME].distinct[0]
    return len(ended) == 1 and bool(times.ages.max() <= times.durations.max())


def _ask_about_states(series: Series, meaning: Meaning, times: Times) -> SpnError:
    title = series.column.text
    sizes = Counter(map(shorten_state, series.texts)).most_common()
    listed = [f"{shorten(state, 30) or 'empty'} ({size:,})" for state, size in sizes]
    message = f"which rows of {series.sheet.path} are unfinished? {title} is "
    message += list_first(listed, _LISTED_STATES)
    if times.ages is not None:
        end = meaning.columns[0].text
        message += f"; {end} is missing in {count(int((times.ages != NO_TIME).sum()), 'row')}"
        return _make_question(
            message, f"{end}=", f"{title}!={series.texts[int(times.ages.argmax())]}"
        )
    states = "|".join(state for state, _ in sizes[1:4])
    return _make_question(message, f"{title}={states}", f"{title}={sizes[0][0]}")


def require_no_limit(sample: Sample, meaning: Meaning, times: Times, chosen: Ints | slice) -> None:
    """Raise DataError (E0806) if the chosen durations pile up at their maximum, as at a timeout."""
    sheet = sample.sheet
    # The slowest steps of a training job are alike because they all write a checkpoint.
    are_steps = sample.counters or parse_label(meaning.columns[0].text).is_per_step
    is_single = meaning.is_measured() and times.durations.shape[1] == 1
    if sheet.options.keys() & {"censored", OF_STEPS} or are_steps or not is_single:
        return
    durations = times.durations[chosen, 0]
    if not (limit := find_limit(durations[durations > 0])):
        return
    unit = next(u for u in ("h", "min", "s", "ms", "us", "ns") if limit % CELL_UNITS[u] == 0)
    amount = f"{limit // CELL_UNITS[unit]} {unit}"
    raise _make_question(
        f"{(durations >= limit).sum():,} of {len(durations):,} durations ({meaning} in {sheet.path}) pile up at "
        f"{amount}, so a timeout may have cut them short",
        f"{meaning}>={amount}",
        f"{meaning}<{amount}" if meaning.reading is Reading.CELLS else "",
    )


def _make_question(message: str, marked: str, others: str) -> SpnError:
    """Build the error for unfinished rows, given the conditions that select them and the others."""
    help = (
        f"in a fit, name them as in {advise_option('censored', marked)} to take their times as lower "
        "bounds; --censored 0 (censored = 0) says that all times are final"
    )
    if others:
        help += f"; --where {quote(others)} leaves them out, which favours short durations"
    return make_meaning_error(message, help=help)


def parse_flags(series: Series, relation: str, value: str) -> Flags:
    """Return which rows meet the condition, or without one, which have 1 or yes."""
    texts = Texts.of(series.texts)
    if relation:
        marked = texts.test(make_matcher(relation, value))
        if not marked.any():
            problem = f"no row of {series.sheet.path} has {series.column.text}{relation}{value}"
            raise make_meaning_error(
                problem, help="name a value that marks a duration as cut short"
            )
        return marked
    flags = texts.test(_TRUE.fullmatch)
    if not (is_valid := flags | texts.test(_FALSE.fullmatch)).all():
        help = f"mark durations that were cut short with 1, or name their value, as in {series.column.text}=VALUE"
        raise series.make_error(int(is_valid.argmin()), "is neither 0 nor 1", help)
    return flags


def find_rows_at_limit(series: Series, times: Times, value: str) -> Ints:
    """Return the rows whose duration reaches a limit. Raise DataError (E0806) if there are none."""
    sheet = series.sheet
    scale = find_scale(series.column, sheet.options, sheet.path)
    (limit,) = parse_durations(replace(series, texts=[value], lines=[0]), scale)
    rows: Ints = times.rows[(times.durations >= limit).any(axis=1)]
    if limit <= 0 or not len(rows):
        message = f"{value!r} is not a limit that any duration of {sheet.path} reaches"
        raise make_meaning_error(message, help="give the timeout with its unit, such as 30 s")
    return rows


def strip_bounds(series: Series, flags: Flags) -> Series:
    """Read a cell such as >1000 as 1000, in the rows that are censored."""
    if not Texts.of(series.texts)[flags].test(LOWER_BOUND.fullmatch).any():
        return series
    texts = list(series.texts)
    for row in np.flatnonzero(flags).tolist():
        if bound := LOWER_BOUND.fullmatch(texts[row]):
            texts[row] = bound[1]
    return replace(series, texts=texts)


def find_ages(sample: Sample, meaning: Meaning, times: Times) -> Ints | None:
    """Return how long each row without an end had lasted, with ``NO_TIME`` for the other rows.

    Raises DataError (E0806) if such a row is so old that it seems to have lost its end.
    To count it up to the last timestamp could then make the mean many times too long.
    """
    censored = sample.sheet.options.get("censored")
    if times.ages is None or censored == "0" or sample.counters:
        return None
    end = meaning.columns[0]
    is_stale = times.ages / MAX_AGE > times.durations.max()
    if not is_stale.any() or find_censoring(sample, meaning).column == end:
        return times.ages
    raise make_meaning_error(
        f"{sample.sheet.path} has {count(int((times.ages != NO_TIME).sum()), 'row')} without {end.text}, "
        f"which may not be unfinished: line {sample.sheet.lines[is_stale.argmax()]} would have lasted "
        f"over {MAX_AGE} times as long as any complete row",
        help=f"--where {quote(f'{end.text}!=')} leaves such rows out; in a fit, give "
        f"{advise_option('censored', f'{end.text}=')} if they lasted beyond the last timestamp, or "
        f"write in {end.text} when their observation ended",
    )


def require_bounds(meaning: Meaning, loaded: Loaded, times: Times, flags: Flags) -> None:
    """Raise DataError (E0807) if a censored row has no duration.

    These rows tend to be the longest, so a fit without them would be too short.
    """
    rows = times.rows[flags[times.rows] & (times.durations < 0).any(axis=1)]
    if not (len(rows) and meaning.is_measured()):
        return
    row = int(rows[0])
    columns = [loaded[column] for column in meaning.columns]
    series = next((s for s in columns if s.texts[row] in MISSING), columns[0])
    value = (
        "the time at which the observation ended"
        if meaning.reading is Reading.DIFFERENCE
        else "the value of the timeout, or how long it had lasted,"
    )
    cells = "that cell" if len(rows) == 1 else f"all {len(rows):,} such cells"
    problem = "gives no duration for a censored row"
    raise series.make_error(row, problem, f"write {value} in {cells}")
