"""The rows of a table whose durations were cut short, and the question about those not marked."""

import re
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from spn.core.arrays import Flags, Ints
from spn.core.errors import SpnError
from spn.core.formatting import count
from spn.core.shell import quote
from spn.traces.errors import advise_option, make_meaning_error
from spn.traces.files import OF_STEPS, Options
from spn.traces.labels import CELL_UNITS, parse_label, split_words
from spn.traces.records import NO_TIME, Origin
from spn.traces.tables.cells import Series, parse_durations
from spn.traces.tables.checks import CENSORED
from spn.traces.tables.columns import Column, find_column, find_scale, match_columns
from spn.traces.tables.limits import find_limit
from spn.traces.tables.meaning import Meaning, Reading
from spn.traces.tables.notation import LOWER_BOUND, MISSING
from spn.traces.tables.roles import Sample
from spn.traces.tables.selection import list_conditions, make_matcher, parse_condition
from spn.traces.tables.texts import Texts
from spn.traces.tables.times import Loaded, Times

MAX_AGE = 10  # of a row without an end, relative to the longest complete duration
_AGREEMENT = 0.9  # between the rows at a limit, and those with the value that is said to mark them
_TRUE = re.compile(r"(?i)1(\.0*)?(e[+-]?0+)?|t|true|y|yes")
_FALSE = re.compile(r"(?i)0(\.0*)?(e[+-]?0+)?|f|false|n|no")
_STATUS = re.compile(r"(?i)(state|status)( name| category)?$")
# Another status, such as that of a caller's account, may be "active" although the call has ended.
_OWN_STATUS = re.compile(
    r"((job|task|ticket|issue|case|incident|run|request) )?(state|status)( name| category)?"
)
_TIMED_OUT = re.compile(r"timed? ?out|deadline exceeded")  # the latter is gRPC's
_RUNNING = r"(still )?running|(work )?in progress|ongoing"
_WAITING = r"pending|queued|waiting( .+)?|new|to do"
_UNFINISHED = re.compile(
    rf"{_WAITING}|{_RUNNING}|(still )?open|opened|reopened|in review|on hold|active|assigned|"
    r"unresolved|suspended"
)
_FINISHED = re.compile(
    r"complete|closed|done|(re)?solved|finished|succe|ok\b|failed|cancel|abandon|time ?d? ?out"
)
# The wait for a job or ticket is over when it starts to run or is answered.
_WAIT = re.compile(r"(?i)wait|queue|first.?(respon|reply)|answer|assign|^start(ed)?(.?(time|at))?$")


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
    return bool(_STATUS.search(column.text) or CENSORED.fullmatch(column.text))


def find_states(sample: Sample, meaning: Meaning, censored: Column | None) -> list[Column]:
    """Return the columns that may show unfinished rows which the user has not accounted for."""
    if meaning.reading not in (Reading.CELLS, Reading.DIFFERENCE):
        return []
    columns = [c for c in sample.header if names_state(c) and c not in meaning.columns]
    if "censored" in sample.sheet.options:
        return [c for c in columns if c == censored and _STATUS.search(c.text)]
    # Beside step numbers, a status is that of the whole job.
    return [c for c in columns if not (sample.counters and _STATUS.search(c.text))]


def _simplify(text: str) -> str:
    return " ".join(split_words(text))


def holds_flags(column: Column, texts: Collection[str]) -> bool:
    """Return whether the distinct cells of a column such as timed_out are yes and no."""
    others = [text for text in texts if not _TRUE.fullmatch(text)]
    is_setting = not others and column.text.lower() == "timeout"  # of 1 s for all rows
    return not is_setting and all(text in MISSING or _FALSE.fullmatch(text) for text in others)


def list_unfinished(column: Column, texts: Collection[str], duration: Column) -> list[str]:
    """Return those of a column's distinct cells that say that a duration had not ended."""
    if CENSORED.fullmatch(column.text):
        return list(filter(_TRUE.fullmatch, texts)) if holds_flags(column, texts) else []
    states = {text: _simplify(text) for text in texts}
    pattern: str | re.Pattern[str] = _UNFINISHED
    if is_wait := _WAIT.search(duration.base):
        pattern = _WAITING
    elif not _OWN_STATUS.fullmatch(_simplify(column.text)):
        pattern = _RUNNING
    unfinished = [text for text, words in states.items() if re.fullmatch(pattern, words)]
    # A machine that alternates between Running and Idle has completed both periods.
    if len(unfinished) < len(states) and not any(map(_FINISHED.match, states.values())):
        return []
    # A timeout ends a job, and not its wait.
    return unfinished + [t for t, w in states.items() if _TIMED_OUT.fullmatch(w) and not is_wait]


def require_finished(series: Series, meaning: Meaning, times: Times, flags: Flags) -> None:
    """Raise DataError (E0806) if a row with a status such as Running has a duration and no mark."""
    texts = Texts.of(series.texts)
    states = list_unfinished(series.column, texts.distinct[0], meaning.columns[0])
    if not (unfinished := _leave_out_selected(series, states)):
        return
    is_timed = (times.durations >= 0).all(axis=1)
    # A row that was cut off has had its time, even if the table does not state it.
    cut = [s for s in unfinished if _TRUE.fullmatch(s) or _TIMED_OUT.fullmatch(_simplify(s))]
    is_unfinished = texts.test(unfinished.__contains__)[times.rows] & is_timed
    is_unfinished |= texts.test(cut.__contains__)[times.rows]
    if not len(rows := times.rows[is_unfinished & ~flags[times.rows]]):
        return
    title = series.column.text
    found = "|".join(texts[rows].distinct[0])
    marked = "|".join(dict.fromkeys([*texts[flags].distinct[0], found]))
    raise _make_question(
        f"{series.sheet.path} has {count(len(rows), 'unfinished row')} ({title} {found}, first in "
        f"line {series.lines[rows[0]]}), so {meaning} may be only the time so far",
        title if CENSORED.fullmatch(title) else f"{title}={marked}",
        f"{title}!={found}",
    )


def require_no_limit(sample: Sample, meaning: Meaning, times: Times, chosen: Ints | slice) -> None:
    """Raise DataError (E0806) if the chosen durations pile up at their maximum, as at a timeout."""
    sheet = sample.sheet
    # The slowest steps of a training job are alike because they all write a checkpoint.
    are_steps = sample.counters or parse_label(meaning.columns[0].text).is_per_step
    is_measured = meaning.reading in (Reading.CELLS, Reading.DIFFERENCE)
    if (
        sheet.options.keys() & {"censored", OF_STEPS}
        or are_steps
        or not is_measured
        or times.durations.shape[1] > 1
    ):
        return
    durations = times.durations[chosen, 0]
    if not (limit := find_limit(durations[durations > 0])):
        return
    rows = times.rows[chosen][durations >= limit]
    unit = next(u for u in ("h", "min", "s", "ms", "us", "ns") if limit % CELL_UNITS[u] == 0)
    amount = f"{limit // CELL_UNITS[unit]} {unit}"
    condition = f"{meaning}>={amount}"
    rest = f"{meaning}<{amount}" if meaning.reading is Reading.CELLS else ""
    labels = {c: texts for c, texts in sample.texts.items() if c not in meaning.columns}
    if marker := _find_marker(labels, rows[rows < sheet.sample_size].tolist()):
        column, value = marker
        if not _leave_out_selected(Series(sheet, column, [], []), [value]):
            return
        condition, rest = f"{column.text}={value}", f"{column.text}!={value}"
    raise _make_question(
        f"{len(rows):,} of {len(durations):,} durations ({meaning} in {sheet.path}) pile up at "
        f"{amount}, so a timeout may have cut them short",
        condition,
        rest,
    )


def _find_marker(
    labels: Mapping[Column, Sequence[str]], rows: list[int]
) -> tuple[Column, str] | None:
    """Return a column and a value, such as the status 504, that tell some rows from the others."""
    for column, texts in labels.items():
        for value, hits in Counter(texts[row] for row in rows).most_common(1):
            if hits >= _AGREEMENT * max(len(rows), texts.count(value)):
                return column, value
    return None


def _make_question(message: str, marked: str, others: str) -> SpnError:
    """Build the error for unfinished rows, given the conditions that select them and the others."""
    help = (
        f"in a fit, give {advise_option('censored', marked)} to take such times as lower bounds; "
        "--censored 0 (censored = 0) says that they are final"
    )
    if others:
        help += f"; --where {quote(others)} leaves the rows out, which favours short durations"
    return make_meaning_error(message, help=help)


def _leave_out_selected(series: Series, states: Iterable[str]) -> list[str]:
    """Drop the states that the option ``where`` names, since the user has asked for those rows."""
    matchers = [
        make_matcher(relation, value)
        for _, column, relation, value in list_conditions(series.sheet)
        if column == series.column and relation in ("=", "==")
    ]
    return [state for state in states if not any(matches(state) for matches in matchers)]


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


def find_ages(sample: Sample, meaning: Meaning, loaded: Loaded, times: Times) -> Ints | None:
    """Return how long each row without an end had lasted, with ``NO_TIME`` for the other rows.

    Raises DataError (E0806) if such a row seems to have ended otherwise, or to have lost its end.
    To count it up to the last timestamp could then make the mean many times too long.
    """
    censored = sample.sheet.options.get("censored")
    if times.ages is None or censored == "0" or sample.counters:
        return None
    end = meaning.columns[0]
    if find_censoring(sample, meaning).column == end:
        return times.ages
    rows = np.flatnonzero(times.ages != NO_TIME)
    is_stale = times.ages[rows] / MAX_AGE > times.durations.max()
    reason = f"would have lasted over {MAX_AGE} times as long as any complete row"
    doubts = dict.fromkeys(rows[is_stale][:1].tolist(), reason)
    for column in (c for c in loaded if _OWN_STATUS.fullmatch(_simplify(c.text))):
        texts = loaded[column].texts
        ended = (r for r in rows.tolist() if _FINISHED.match(_simplify(texts[r])))
        if (row := next(ended, None)) is not None:
            doubts[row] = f"has the {column.text} {texts[row]}"
    if not doubts:
        return times.ages
    row = min(doubts)
    raise make_meaning_error(
        f"{sample.sheet.path} has {count(len(rows), 'row')} without {end.text}, which may not be "
        f"unfinished: line {loaded[end].lines[row]} {doubts[row]}",
        help=f"--where {quote(f'{end.text}!=')} leaves such rows out; in a fit, give "
        f"{advise_option('censored', f'{end.text}=')} if they lasted beyond the last timestamp, or "
        f"write in {end.text} when their observation ended",
    )


def require_bounds(meaning: Meaning, loaded: Loaded, times: Times, flags: Flags) -> None:
    """Raise DataError (E0807) if a censored row has no duration.

    These rows tend to be the longest, so a fit without them would be too short.
    """
    if meaning.reading not in (Reading.CELLS, Reading.DIFFERENCE):
        return
    rows = times.rows[flags[times.rows] & (times.durations < 0).any(axis=1)]
    if not len(rows):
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
