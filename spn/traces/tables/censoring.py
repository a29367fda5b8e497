"""The rows of a table whose durations were cut short, as the option ``censored`` marks them."""

from __future__ import annotations

from dataclasses import replace

import numpy as np

from spn.core.arrays import Flags
from spn.traces.errors import make_meaning_error
from spn.traces.tables.cells import Series
from spn.traces.tables.checks import TRUE
from spn.traces.tables.columns import Column, find_column
from spn.traces.tables.meaning import Meaning, Reading
from spn.traces.tables.notation import LOWER_BOUND, MISSING
from spn.traces.tables.roles import Sample
from spn.traces.tables.selection import make_matcher, parse_condition
from spn.traces.tables.times import Loaded, Times

_FALSE = ("0", "0.0", "f", "false", "n", "no")


def find_censoring(sample: Sample) -> tuple[Column | None, str, str]:
    """Return the column of censored rows, and the relation and value if a condition marks them."""
    text = sample.sheet.options.get("censored")
    if text is None:
        return None, "", ""
    name, relation, value = parse_condition(text) if "=" in text else (text, "", "")
    if relation in ("<=", ">="):
        raise make_meaning_error(f"censored takes = or !=, got {text!r}")
    return find_column(sample.header, name, sample.sheet.path), relation, value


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
