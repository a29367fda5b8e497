"""Names for the values of a parameter at which an experiment was solved.

Nothing is known between two such values, so a range is named only if it holds no others.
"""

from collections.abc import Sequence
from itertools import pairwise
from typing import Any

from spn.core.formatting import with_unit
from spn.core.result_table import ResultTable

MAX_NAMED = 5  # points in a sentence


def is_gapless(values: Sequence[Any]) -> bool:
    """Return whether sorted values are consecutive counts."""
    return all(isinstance(x, int) for x in values) and all(b == a + 1 for a, b in pairwise(values))


def is_counted(values: Sequence[Any]) -> bool:
    """Return whether sorted values are no range, and too many to list."""
    is_numeric = all(isinstance(x, int | float) for x in values)
    return is_numeric and len(values) > MAX_NAMED and not is_gapless(values)


def name_span(table: ResultTable, name: str, values: Sequence[Any]) -> str:
    """Return the ends of sorted values, as in "1 to 20 Gbit/s"."""
    ends = (table.format_coordinate(name, x) for x in (values[0], values[-1]))
    return with_unit(" to ".join(dict.fromkeys(ends)), table.unit(name)[0])


def name_tried(table: ResultTable, name: str, values: Sequence[Any], conjunction: str) -> str:
    """Name sorted values, as in "3 to 5", "1, 2 or 4", or "the 17 tried from 1 to 100"."""
    if is_gapless(values):
        return name_span(table, name, values)
    if is_counted(values):
        return f"the {len(values)} tried from {name_span(table, name, values)}"
    texts = [table.format_coordinate(name, x) for x in values]
    return with_unit(join_words(texts, conjunction), table.unit(name)[0])


def join_words(words: Sequence[str], conjunction: str) -> str:
    """Return a list such as "a, b or c"."""
    *others, last = words
    return f"{', '.join(others)} {conjunction} {last}" if others else last
