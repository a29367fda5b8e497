"""The choice of a table's rows by a condition, and the loading of its columns."""

import operator
import re
from collections.abc import Callable, Iterable, Iterator, Sequence

import numpy as np

from spn.core.arrays import Flags, Ints
from spn.core.errors import DataError, make_error
from spn.core.formatting import list_first
from spn.traces.errors import make_meaning_error
from spn.traces.records import NO_TIME
from spn.traces.tables.cells import Series, parse_durations, parse_numbers
from spn.traces.tables.columns import Column, find_column, parse_header
from spn.traces.tables.dates import derive_from_dates
from spn.traces.tables.notation import MISSING, Content, classify, classify_column, is_number
from spn.traces.tables.sheet import EXAMINED_ROWS, Sheet

_CONDITION = re.compile(r"\s*(.+?)\s*(==?|!=|[<>]=?)\s*(.*?)\s*")
# The word is part of a value, as in "Team=R and D", unless another condition follows.
_AND = re.compile(r"\s+and\s+(?=(?:(?!\sand\s)[^=<>])+[=<>])")
_ORDERS = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}
# sacct adds who cancelled a job, and cuts a state to its width of 10.
_SLURM_STATE = re.compile(r"([A-Z_]{9})(?:\+| by \d*\+?)")
_LISTED_VALUES = 10


def select_rows(sheet: Sheet) -> Sheet:
    """Keep the rows that meet the option ``where``, such as "Agent=A1|A2 and Wait>30 s".

    Raises DataError if the condition is invalid (E0806), or no row meets it (E0803).
    """
    whole = sheet
    for text, column, relation, value in list_conditions(sheet):
        texts = sheet.read_column(column.index)
        if relation in _ORDERS:
            kept = _compare(Series(sheet, column, texts, sheet.lines), relation, value)
        else:
            kept = texts.test(matches := make_matcher(relation, value))
        sheet = sheet.select(kept)
        seen = list_first(texts[:EXAMINED_ROWS].distinct[0], _LISTED_VALUES)
        help = f"the column {column.text} has {seen}"
        if not kept.any():
            raise make_error(DataError, "E0803", f"no row of {sheet.path} has {text}", help=help)
        if relation == "!=" and value and whole.read_column(column.index).test(matches).all():
            sheet.report(f"{text} excludes no row", help)
    return _leave_out_job_steps(whole, sheet)


def list_conditions(sheet: Sheet) -> Iterator[tuple[str, Column, str, str]]:
    """Yield the text, the column, the relation and the value of each condition of ``where``."""
    for text in _AND.split(sheet.options["where"]) if "where" in sheet.options else ():
        name, relation, value = parse_condition(text)
        yield text, find_column(parse_header(sheet.titles), name, sheet.path), relation, value


def _leave_out_job_steps(whole: Sheet, sheet: Sheet) -> Sheet:
    """Keep one row for each job of Slurm, whose sacct also lists its steps, such as 5000.batch."""
    columns = {title: index for index, title in enumerate(sheet.titles)}
    names = sheet.read_column(columns["JobName"]).distinct[0] if "JobName" in columns else None
    may_have_steps = names is None or not {"batch", "extern"}.isdisjoint(names)
    if (index := columns.get("JobID", columns.get("JobIDRaw"))) is None:
        is_sacct = not columns.keys().isdisjoint(("Elapsed", "ElapsedRaw", "End"))
        if is_sacct and names is not None and may_have_steps and len(set(names)) > 1:
            message = f"{sheet.path} lists jobs and their steps, such as batch, without their IDs"
            raise make_meaning_error(message, help="run sacct with -X, or add the column JobID")
        return sheet
    ids = whole.read_column(index)
    is_step = ids.test(lambda text: "." in text)
    is_cut = ids.test(lambda text: text.endswith("+") and "[" not in text) & ~is_step
    if (index := columns.get("Partition", columns.get("User"))) is not None:  # A step has neither.
        is_step |= is_cut & ~whole.read_column(index).test(bool)
    else:
        jobs = np.maximum.accumulate(np.where(is_cut, 0, np.arange(len(ids))))
        for row in np.flatnonzero(is_cut).tolist():
            is_step[row] = not is_cut[jobs[row]] and ids[int(jobs[row])].startswith(ids[row][:-1])
            if not is_step[row] and may_have_steps:
                where = f"{sheet.path}, line {whole.lines[row]}"
                message = f"{where}: the ID {ids[row]} is cut off, so it may be of a job or a step"
                raise make_meaning_error(message, help="run sacct with -P, which cuts nothing off")
    is_job = ~np.isin(sheet.lines, whole.lines[is_step])
    return sheet.select(is_job) if is_job.any() and not is_job.all() else sheet


def parse_condition(text: str) -> tuple[str, str, str]:
    """Return the column, the relation and the value, or raise DataError (E0806)."""
    if not (match := _CONDITION.fullmatch(text)):
        help = 'write it like "Agent=A1", "State!=FAILED" or "Opened>=2026-03-01"'
        raise make_meaning_error(f"{text!r} is not a condition", help=help)
    return match[1].strip("'\""), match[2], match[3].strip("'\"")


def shorten_state(text: str) -> str:
    """Return a state without the user who has cancelled a job of Slurm."""
    return "CANCELLED" if _SLURM_STATE.fullmatch(text) and text.startswith("CANCELLED") else text


def make_matcher(relation: str, value: str) -> Callable[[str], bool]:
    """Return the test of a cell for = or !=, which ignores the case and the notation of numbers."""

    def normalise(text: str) -> str:
        is_short_number = text[:1].isdigit() and len(text) < 16 and is_number(text)
        return repr(float(text)) if is_short_number else text.casefold()

    values = {normalise(part.strip()) for part in (value, *value.split("|"))}
    if not value:
        values |= set(map(normalise, MISSING))

    def is_named(text: str) -> bool:
        state = _SLURM_STATE.fullmatch(text)
        cut = {v[:9] for v in values if state and " " not in v}
        return normalise(text) in values or bool(state and state[1].lower() in cut)

    return lambda text: is_named(text) == (relation != "!=")


def _compare(series: Series, relation: str, value: str) -> Flags:
    """Compare numbers, durations or dates. A missing cell meets no condition."""
    sheet, column = series.sheet, series.column
    kinds = {classify_column(series.texts), classify(value)}
    if Content.TEXT in kinds or (Content.DATE in kinds and len(kinds) > 1):
        message = f"the column {column.text} of {sheet.path} cannot be compared with {value!r}"
        raise make_meaning_error(message, help="compare numbers, durations or dates")
    limit = Series(sheet, column, [value], [0])

    def compare(times: Ints, limit: Ints) -> Ints:
        return np.asarray(_ORDERS[relation](times, limit) & (times != NO_TIME))

    if kinds == {Content.NUMBER}:
        return np.asarray(_ORDERS[relation](parse_numbers(series), parse_numbers(limit)))
    if kinds == {Content.DATE}:
        return compare(*derive_from_dates([series, limit], compare)).astype(bool)
    # Both sides have the same notation, so h:mm and m:ss give the same rows.
    scale = column.scale or column.likely_scale
    if kinds == {Content.CLOCK} and (value + max(series.texts, key=len)).count(":") < 3:
        scale = scale or 1
    return compare(parse_durations(series, scale), parse_durations(limit, scale)).astype(bool)


def load_columns(sheet: Sheet, columns: Iterable[Column]) -> dict[Column, Series]:
    """Return the cells of some columns."""
    return {
        c: Series(sheet, c, sheet.read_column(c.index), sheet.lines) for c in dict.fromkeys(columns)
    }


def count_merged_once(sheet: Sheet, columns: Sequence[Column], *, are_durations: bool) -> Sheet:
    """Leave out the rows whose cells in some columns are all merged with those above."""
    merged = [sheet.grid.merged.get(column.index, {}) for column in columns]
    if not any(merged):
        return sheet
    tops = [[own.get(line, line) for line in sheet.lines.tolist()] for own in merged]
    is_new = np.diff(tops, prepend=0) > 0
    if are_durations and (is_mixed := is_new.any(axis=0) != is_new.all(axis=0)).any():
        where = f"{sheet.path}, line {sheet.lines[is_mixed.argmax()]}"
        message = f"{where}: only some of the durations are merged with those above"
        raise make_meaning_error(message, help="give each row its own durations")
    return sheet.select(is_new.any(axis=0))
