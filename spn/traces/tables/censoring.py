"""The rows of a table whose durations were cut short, as the option ``censored`` or a status shows."""

import re
from collections.abc import Iterable
from dataclasses import replace

import numpy as np

from spn.core.arrays import Flags
from spn.core.formatting import count
from spn.core.shell import quote
from spn.traces.errors import advise_option, make_meaning_error
from spn.traces.labels import split_words
from spn.traces.records import CENSORING_IGNORED
from spn.traces.tables.cells import Series
from spn.traces.tables.checks import TRUE
from spn.traces.tables.columns import Column, find_column
from spn.traces.tables.meaning import Meaning, Reading
from spn.traces.tables.notation import LOWER_BOUND, MISSING
from spn.traces.tables.roles import Sample
from spn.traces.tables.selection import list_conditions, make_matcher, parse_condition
from spn.traces.tables.times import Loaded, Times

_FALSE = ("0", "0.0", "f", "false", "n", "no")
_STATUS = re.compile(r"(?i)(state|status)( name| category)?$")
# Another status, such as that of a caller's account, may be "active" although the call has ended.
_OWN_STATUS = re.compile(
    r"((job|task|ticket|issue|case|incident|run|request) )?(state|status)( name| category)?"
)
_RUNNING = r"(still )?running|(work )?in progress|ongoing"
_TIMED_OUT = re.compile(r"(?i)timed?[ _-]?out")
_WAITING = r"pending|queued|waiting( .+)?|new|to do"
_UNFINISHED = re.compile(
    rf"{_WAITING}|{_RUNNING}|(still )?open|opened|reopened|in review|on hold|active|assigned|"
    r"unresolved|suspended"
)
_FINISHED = re.compile(
    r"complete|closed|done|(re)?solved|finished|succe|ok\b|failed|cancel|time ?d? ?out"
)
# The wait for a job or ticket is over when it starts to run or is answered.
_WAIT = re.compile(r"(?i)wait|queue|first.?(respon|reply)|answer|assign|^start(ed)?(.?(time|at))?$")


def find_censoring(sample: Sample) -> tuple[Column | None, str, str]:
    """Return the column of censored rows, and the relation and value if a condition marks them."""
    text = sample.sheet.options.get("censored", "0")
    if text == "0":
        return None, "", ""
    name, relation, value = parse_condition(text) if "=" in text else (text, "", "")
    if relation in ("<=", ">="):
        help = f"durations that a timeout has cut off equal its limit, so write {name}={value}"
        raise make_meaning_error(f"censored takes = or !=, got {text!r}", help=help)
    return find_column(sample.header, name, sample.sheet.path), relation, value


def find_statuses(sample: Sample, meaning: Meaning, censored: Column | None) -> list[Column]:
    """Return the columns that may show unfinished rows which the user has not accounted for."""
    if meaning.reading not in (Reading.CELLS, Reading.DIFFERENCE) or sample.counters:
        return []  # Beside step numbers, a status is that of the whole job.
    statuses = [c for c in sample.header if _STATUS.search(c.text)]
    return [c for c in statuses if c == censored or "censored" not in sample.sheet.options]


def require_finished(series: Series, meaning: Meaning, times: Times, flags: Flags) -> None:
    """Raise DataError (E0806) if a row with a status such as Running has a duration and no mark."""
    states = {text: " ".join(split_words(text)) for text in dict.fromkeys(series.texts)}
    pattern: str | re.Pattern[str] = _UNFINISHED
    if _WAIT.search(meaning.columns[0].base):
        pattern = _WAITING
    elif not _OWN_STATUS.fullmatch(" ".join(split_words(series.column.text))):
        pattern = _RUNNING
    unfinished = [text for text, words in states.items() if re.fullmatch(pattern, words)]
    # A machine that alternates between Running and Idle has completed both periods.
    if len(unfinished) < len(states) and not any(map(_FINISHED.match, states.values())):
        return
    unfinished = _leave_out_selected(series, unfinished)
    if not unfinished:
        return
    timed = times.rows[(times.durations >= 0).all(axis=1)].tolist()
    rows = [row for row in timed if series.texts[row] in unfinished and not flags[row]]
    if not rows:
        return
    title = series.column.text
    found = "|".join(dict.fromkeys(series.texts[row] for row in rows))
    flagged = (series.texts[row] for row in np.flatnonzero(flags).tolist())
    marked = "|".join(dict.fromkeys([*flagged, found, *_list_timeouts(series, meaning)]))
    raise make_meaning_error(
        f"{series.sheet.path} has {count(len(rows), 'unfinished row')} ({title} {found}, first in "
        f"line {series.lines[rows[0]]}), so {meaning} may be only the time so far",
        help=f"in a fit, give {advise_option('censored', f'{title}={marked}')} to take such times as lower "
        f"bounds, or --censored 0 if they are final; --where {quote(f'{title}!={found}')} leaves "
        "the rows out, which favours short durations",
    )


def report_timeouts(series: Series, meaning: Meaning) -> None:
    """Report rows with a status such as Timeout, unless the user has said which are censored."""
    if "censored" not in series.sheet.options and (states := _list_timeouts(series, meaning)):
        advice = advise_option("censored", f"{series.column.text}={'|'.join(states)}")
        series.sheet.report(CENSORING_IGNORED, f"{advice} uses it")


def _list_timeouts(series: Series, meaning: Meaning) -> list[str]:
    """Return the states that say that a timeout ended the duration. It does not end a job's wait."""
    if _WAIT.search(meaning.columns[0].base):
        return []
    return _leave_out_selected(series, filter(_TIMED_OUT.fullmatch, dict.fromkeys(series.texts)))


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
    if relation:
        marked = np.array(list(map(make_matcher(relation, value), series.texts)))
        if not marked.any():
            problem = f"no row of {series.sheet.path} has {series.column.text}{relation}{value}"
            raise make_meaning_error(
                problem, help="name a value that marks a duration as cut short"
            )
        return marked
    flags = {text: bool(TRUE.fullmatch(text)) for text in set(series.texts)}
    for row, text in enumerate(series.texts):
        if not (flags[text] or text.lower() in _FALSE):
            help = f"mark durations that were cut short with 1, or name their value, as in {series.column.text}=VALUE"
            raise series.make_error(row, "is neither 0 nor 1", help)
    return np.array([flags[text] for text in series.texts], dtype=bool)


def strip_bounds(series: Series, flags: Flags) -> Series:
    """Read a cell such as >1000 as 1000, in the rows that are censored."""
    texts = list(series.texts)
    for row in np.flatnonzero(flags).tolist():
        if bound := LOWER_BOUND.fullmatch(texts[row]):
            texts[row] = bound[1]
    return replace(series, texts=texts)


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
