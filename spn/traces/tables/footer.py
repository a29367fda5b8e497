"""The rows of a table that are data: those of the option ``rows``, without totals and statistics."""

import math
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache

import numpy as np

from spn.core.arrays import Flags, Ints
from spn.core.errors import DataError, SpnError, make_error
from spn.traces.errors import advise_option, make_meaning_error
from spn.traces.labels import UNITS
from spn.traces.tables.cells import Series, parse_durations
from spn.traces.tables.columns import OPERATION_COLUMNS, Column, parse_header
from spn.traces.tables.notation import MISSING, is_value
from spn.traces.tables.sheet import EXAMINED_ROWS, Sheet

MAX_FOOTER = 30  # rows
MAX_PHASES = 8  # So few operations may be the phases of a step, and their total its time.
_TOTAL = re.compile(r"(?i)((grand |sub)?totals?|sum|overall)( time| duration)?:?")
_SUMMARY = re.compile(rf"{_TOTAL.pattern}|(aggregated|mean|average|avg|median)( time| duration)?:?")
# These may also be names, as Max, pump P50 and Average Joe are.
_STATISTIC = re.compile(
    r"(?i)(min(imum)?|max(imum)?|st\.?d\.? ?(d?ev)?|count|\d\d%|p(25|50|75|9\d))( time| duration)?:?|"
    r"((grand )?totals?|sum|mean|average|avg|median)\b.*"
)


def select_data(sheet: Sheet) -> Sheet:
    """Return the sheet with only its rows of data.

    Raises DataError if ``rows`` is invalid (E0806), or it is unclear where the data end (E0807).
    """
    if "rows" in sheet.options:
        sheet = sheet.select(_find_stated_rows(sheet))
    if len(sheet.titles) > 1 and len(sheet.lines):
        subtotals = _find_subtotals(sheet) | _find_computed(sheet)
        sheet = _leave_out(sheet, subtotals)
        if not states_end(sheet):
            sheet = _leave_out(sheet, _find_footer(sheet, has_groups=bool(subtotals.any())))
    return sheet if sheet.chosen is None else replace(sheet, data=sheet.chosen)


def states_end(sheet: Sheet) -> bool:
    """Return whether the option ``rows`` says in which line of the table the data end."""
    last = sheet.options.get("rows", "").partition(":")[2].strip()
    return bool(last) and int(last) <= int(sheet.grid.lines[-1])


def make_end_error(sheet: Sheet, row: int, problem: str, last: int) -> SpnError:
    """Build the error for a row near the end, if the data seem to reach up to the row `last`."""
    rows = advise_option("rows", f"{sheet.lines[0]}:{sheet.lines[last]}")
    help = "delete the rows that are not data"
    help += f", or give the lines that are, as in {rows}" if sheet.takes_options else ""
    message = f"{sheet.path}, line {sheet.lines[row]}: {problem}"
    return make_error(DataError, "E0807", message, help=help)


def _find_stated_rows(sheet: Sheet) -> Flags:
    text = sheet.options["rows"]
    if not (match := re.fullmatch(r"\s*(\d{0,18})\s*:\s*(\d{0,18})\s*", text)):
        help = "give the first and the last line, as in 2:41; either may be left out"
        raise make_meaning_error(f"rows must be a range of lines, got {text!r}", help=help)
    lines = sheet.lines
    is_stated = (lines >= int(match[1] or 0)) & (lines <= int(match[2] or lines.max(initial=0)))
    if len(lines) and not is_stated.any():
        help = f"its rows are in lines {lines[0]}:{lines[-1]}"
        raise make_meaning_error(f"{sheet.path} has no row in lines {text}", help=help)
    return is_stated


def _leave_out(sheet: Sheet, summaries: Flags) -> Sheet:
    if not summaries.any():
        return sheet
    rows = sheet.select(summaries)
    for line, *cells in zip(rows.lines, *rows.sample, strict=False):
        sheet.report("summary row, left out", f"line {line}: {', '.join(filter(None, cells))[:60]}")
    return sheet.select(~summaries)


def _find_subtotals(sheet: Sheet) -> Flags:
    """Return the summaries of groups in the first column, without the footer of the whole table."""
    labels = sheet.read_column(0)
    selects_total = "=total" in sheet.options.get("where", "").lower()
    if selects_total or sheet.titles[0].lower() in OPERATION_COLUMNS:  # A timer may be called so.
        return np.zeros(len(labels), dtype=bool)
    # Among numbers or dates, Mean and Max are no names.
    patterns = (_SUMMARY, _STATISTIC) if is_value(labels[0]) else (_TOTAL,)
    found: Flags = labels.read_bytes(1)[:, 0] >= ord("A")
    forms, codes = labels[found].forms
    found[found] = np.array([any(p.fullmatch(t) for p in patterns) for t in forms], bool)[codes]
    rows = np.flatnonzero(found)
    for label, row in dict(zip(labels[rows], rows.tolist(), strict=True)).items():  # the last rows
        is_footer = row >= len(labels) - MAX_FOOTER and not label.lower().startswith("sub")
        found[row] = states_end(sheet) or not is_footer
    return found


def _find_computed(sheet: Sheet) -> Flags:
    """Return the sums and means with any label. They leave a cell empty that the data fill.

    Raises DataError (E0807) if another such row follows the last of them.
    """
    found = np.zeros(len(sheet.lines), dtype=bool)
    columns = sheet.sample if len(found) <= EXAMINED_ROWS else []
    gapped = [cells for cells in columns if 0 < cells.count("") <= len(cells) / 3]
    rows = list(zip(*columns, strict=True)) if gapped else []
    list_amounts = cache(lambda: list(_list_amounts(sheet, np.arange(len(rows)))))
    for cells in gapped:
        is_data = np.array(list(map(bool, cells)))
        end = range(-min(MAX_FOOTER, len(rows)), 0)
        labelled = [k % len(rows) for k in end if not is_data[k] and _find_label(sheet, rows, k)]
        others = np.setdiff1d(np.flatnonzero(~is_data), labelled)
        last = int(np.flatnonzero(is_data)[-1])
        for _, amounts in list_amounts() if len(others) else ():
            is_computed = _are_computed(amounts, is_data, others)
            if is_computed[0] and is_computed[others < last].all():
                if not (is_computed.all() or states_end(sheet)):
                    problem = f"a row follows the summary in line {sheet.lines[last + 1]}"
                    raise make_end_error(sheet, others[is_computed.argmin()], problem, last)
                found[others[is_computed]] = True
    return found


def _are_computed(amounts: Ints, is_data: Flags, rows: Ints) -> Flags:
    """Return which rows hold the sum of the data since the previous one, or end with that of all."""
    data = np.where(is_data, amounts, 0)
    sums = np.cumsum(data, dtype=float)[rows]
    is_last = (rows > np.flatnonzero(is_data)[-1]) & (is_data.sum() > MAX_PHASES)
    is_mean = (
        abs(amounts[rows] - sums / is_data.sum())
        <= np.gcd.reduce(amounts) / 2 + sums / is_data.sum() / 1e6
    )
    is_sum, is_part = (
        np.isclose(amounts[rows], x, rtol=1e-3) for x in (sums, np.diff(sums, prepend=0))
    )
    # A column of counts may also have the mean in any row, or equal its first row in the second.
    is_varied = (is_last & is_mean).any() and len(np.unique(amounts[is_data])) > MAX_PHASES
    is_computed: Flags = (is_part & (len(rows) > 1)) | (is_last & (is_sum | (is_mean & is_varied)))
    return is_computed & (amounts[rows] > 0)


def _list_amounts(sheet: Sheet, rows: Ints) -> Iterator[tuple[Column, Ints]]:
    """Yield each column that holds amounts, with those of some rows."""
    silent = replace(sheet, report=lambda *_: None)
    for column in parse_header(sheet.titles):
        with suppress(DataError):
            series = Series(silent, column, sheet.read_column(column.index)[rows], sheet.lines)
            yield column, parse_durations(series, column.scale or UNITS["s"]).clip(min=0)


def _find_footer(sheet: Sheet, *, has_groups: bool) -> Flags:
    """Return the summaries at the end of a table, after checking that the data end above them."""
    positions = np.arange(-len(sheet.lines), 0)  # All positions count from the end.
    rows = list(zip(*sheet.select(positions >= -4 * MAX_FOOTER).sample, strict=True))
    labels = {k: _find_label(sheet, rows, k) for k in positions[-MAX_FOOTER:].tolist()}
    summaries = {k: label for k, label in labels.items() if label is not None}
    last = max(labels.keys() - summaries.keys(), default=-MAX_FOOTER - 1)
    for k, label in summaries.items():
        if k < last and (_SUMMARY.fullmatch(label) or rows[k].count("") > 1):
            problem = f"a row follows the summary in line {sheet.lines[k]}"
            above = max((j for j in labels if j < k and j not in summaries), default=-1)
            raise make_end_error(sheet, last, problem, above)
    if -len(rows) <= last < -1:
        totals = [k for k, label in summaries.items() if _TOTAL.fullmatch(label)]
        if has_groups or not (totals and _check_total(sheet, last, totals[0])):
            _check_last_label(sheet, rows[: last + 1], last)
    return positions > last


def _find_label(sheet: Sheet, rows: Sequence[Sequence[str]], k: int) -> str | None:
    """Return the label of a row that looks like a summary, "" if it has none, or else None."""
    cells = rows[k]
    index = next((i for i, t in enumerate(cells) if t not in MISSING and not is_value(t)), None)
    if index is None:  # A formula below a column leaves the first cell empty.
        above = [row[0] for row in rows[:k]]
        return "" if not cells[0] and len(above) > 2 and all(above[:-3] or above[:2]) else None
    label = cells[index]
    may_be_statistic = not any(cells[:index]) or sum(map(bool, cells)) == 2
    if not (_SUMMARY.fullmatch(label) or (may_be_statistic and _STATISTIC.fullmatch(label))):
        return None
    column = [row[index] for row in rows]
    is_series = 2 * sum(_find_form(t) == _find_form(label) for t in column) > max(len(rows), 2)
    is_phase = sheet.titles[index].lower() in OPERATION_COLUMNS and len(rows) <= MAX_PHASES
    return None if column.count(label) > 1 or is_series or (is_phase and cells[0]) else label


def _find_form(text: str) -> str:
    """Return what the labels of a series, such as R-17 and R-18, have in common."""
    return "0" if is_value(text) else re.sub(r"\d+", "0", text.casefold())


def _check_total(sheet: Sheet, last: int, row: int) -> bool:
    """Return whether a row has a value to check. Raise DataError if none is the sum up to `last`."""
    error = None
    for column, amounts in _list_amounts(sheet, np.r_[: len(sheet.lines) + last + 1, row]):
        if not (amounts[-1] and amounts[:-1].any()):
            continue
        misses = np.abs(np.cumsum(amounts[:-1], dtype=float) - amounts[-1])[-MAX_FOOTER:]
        # A spreadsheet adds up its cells before it rounds them, and may round the total more.
        rounding = np.gcd.reduce(amounts) * math.sqrt(len(amounts))
        if not misses[-1] or (misses.all() and misses[-1] <= rounding + amounts[-1] / 1e4):
            return True
        summed = last if misses.all() else last - int(misses[::-1].argmin())
        problem = (
            f"the total {sheet.read_column(column.index)[row]} is not the sum of the rows above it"
        )
        error = make_end_error(sheet, row, problem, summed)
    if error:
        raise error
    return False


def _check_last_label(sheet: Sheet, data: Sequence[Sequence[str]], last: int) -> None:
    """Raise DataError if the labels of the data recur, but not that of the row above the footer."""
    for labels in zip(*data, strict=True):
        forms = Counter(map(_find_form, labels))
        if forms[_find_form(labels[-1])] == 1 and len(forms) <= max(
            len(data) / MAX_PHASES, min(len(data) - 1, 2)
        ):
            problem = f"{labels[-1]!r} may be data, or belong to the summary below it"
            raise make_end_error(sheet, last, problem, last - 1)
