"""The choice of a table's rows by a condition, and the loading of its columns."""

from __future__ import annotations

import operator
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import compress, islice

import numpy as np

from spn.core.arrays import Flags, Ints
from spn.core.errors import DataError, make_error
from spn.core.formatting import list_first
from spn.traces.errors import make_meaning_error
from spn.traces.records import NO_TIME
from spn.traces.tables.cells import Series, parse_durations, parse_numbers
from spn.traces.tables.columns import Column, find_column, parse_header
from spn.traces.tables.dates import derive_from_dates
from spn.traces.tables.notation import Content, classify, classify_column, is_number
from spn.traces.tables.sheet import Row, Sheet

_CONDITION = re.compile(r"\s*(.+?)\s*(==?|!=|[<>]=?)\s*(.*?)\s*")
# The word is part of a value, as in "Team=R and D", unless another condition follows.
_AND = re.compile(r"\s+and\s+(?=(?:(?!\sand\s)[^=<>])+[=<>])")
_ORDERS = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}
_LISTED_VALUES = 10
_BLOCK = 500  # rows; more would give the garbage collector work


def select_rows(sheet: Sheet) -> Sheet:
    """Keep the rows that meet the option ``where``, such as "Agent=A1|A2 and Wait>30 s".

    Raises DataError if the condition is invalid (E0806), or no row meets it (E0803).
    """
    if "where" not in sheet.options:
        return sheet
    header = parse_header(sheet.titles)
    for text in _AND.split(sheet.options["where"]):
        if not (match := _CONDITION.fullmatch(text)):
            help = 'write it like "Agent=A1", "State!=FAILED" or "Opened>=2026-03-01"'
            raise make_meaning_error(f"{text!r} is not a condition", help=help)
        name, relation, value = (part.strip("'\"") for part in match.groups())
        column = find_column(header, name, sheet.path)
        seen = list(dict.fromkeys(cells[column.index] for _, cells in sheet.sample))
        if relation in _ORDERS:
            rows = list(sheet.rows)
            kept: Iterator[Row] = compress(rows, _compare(sheet, rows, column, relation, value))
        else:
            kept = _match(sheet.rows, column, value, relation != "!=")
        sheet = replace(sheet, rows=kept)
        if not sheet.sample:
            help = f"the column {column.text} has {list_first(seen, _LISTED_VALUES)}"
            raise make_error(DataError, "E0803", f"no row of {sheet.path} has {text}", help=help)
    return sheet


def _match(rows: Iterable[Row], column: Column, value: str, is_wanted: bool) -> Iterator[Row]:
    def normalise(text: str) -> str:
        return (
            repr(float(text))
            if text[:1].isdigit() and len(text) < 16 and is_number(text)
            else text.casefold()
        )

    values = {normalise(part.strip()) for part in (value, *value.split("|"))}
    return (row for row in rows if (normalise(row[1][column.index]) in values) == is_wanted)


def _compare(sheet: Sheet, rows: Sequence[Row], column: Column, relation: str, value: str) -> Flags:
    """Compare numbers, durations or dates. A missing cell meets no condition."""
    series = Series(sheet, column, [c[column.index] for _, c in rows], [line for line, _ in rows])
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
    """Read all rows, and keep the cells of some columns."""
    lines: list[int] = []
    texts: dict[Column, list[str]] = {column: [] for column in columns}
    while block := list(islice(sheet.rows, _BLOCK)):
        lines += [line for line, _ in block]
        for column, cells in texts.items():
            index = column.index
            cells.extend([row[index] for _, row in block])
    return {column: Series(sheet, column, cells, lines) for column, cells in texts.items()}
