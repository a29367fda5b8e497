"""The block of totals and statistics at the end of a table.

Such a block may have any labels, as in Timeouts or SLA. It is found by one row that is a known
summary, and extends over the neighbours of that row that are unlike the data.
"""

import re
from collections import Counter
from collections.abc import Sequence
from enum import Enum, auto
from itertools import pairwise

from spn.core.errors import DataError, make_error
from spn.traces.tables.columns import OPERATION_COLUMNS
from spn.traces.tables.notation import MISSING, is_value

_Rows = Sequence[tuple[int, list[str]]]  # line numbers and cells

MAX_FOOTER = 30  # rows
TOTAL = re.compile(r"(?i)((grand |sub)?totals?|sum|overall|aggregated)( time| duration)?:?")
STATISTIC = re.compile(
    r"(?i)(mean|average|avg|median|min(imum)?|max(imum)?|st\.?d\.? ?(d?ev)?|count|\d\d%|"
    r"p(25|50|75|90|95|99))( time| duration)?:?"
)
_SUMMARY = re.compile(r"(?i)((grand )?totals?|sum|mean|average|avg|median)\b")  # and further words
# Unlike Max or Average Joe, these are nobody's name.
_CLEAR_SUMMARY = re.compile(rf"{_SUMMARY.pattern}( time| duration)?:?")
_DIGITS = re.compile(r"\d+")


class _Kind(Enum):
    """How a row compares with the data above it."""

    DATA = auto()
    SUMMARY = auto()
    NAMESAKE = auto()  # labelled like a summary and like the data, as pump P50 is
    NEW_NAME = auto()  # like the data, but with a label that they do not have
    OTHER = auto()


def find_footer(rows: _Rows, titles: Sequence[str], path: str) -> int:
    """Return the position of the footer among the last rows of a table, or else their number.

    Raises DataError (E0807) if a row beside a total may be either data or a statistic.
    """
    if len(titles) < 2 or not any(_may_be_summary(cells) for _, cells in rows[-MAX_FOOTER:]):
        return len(rows)
    labels = {cells[0] for _, cells in rows}
    is_description = len(labels) == len(rows) and all(map(_names_summary, labels))
    if is_description and titles[0].lower() not in OPERATION_COLUMNS:
        return 0
    layout = _Layout(titles, rows)
    for start, row in enumerate(rows[:-1], 1):
        layout.add(row[1])
        if len(rows) - start <= MAX_FOOTER and _is_footer(rows, start, layout, path):
            return start
    return len(rows)


def _is_footer(rows: _Rows, start: int, layout: _Layout, path: str) -> bool:
    block = [cells for _, cells in rows[start:]]
    kinds = list(map(layout.compare, block))
    if _Kind.DATA in kinds or _Kind.SUMMARY not in kinds:
        return False
    # An empty row means nothing if the data have such gaps too.
    *gaps, gap = (b - a for (a, _), (b, _) in pairwise(rows[: start + 1]))
    is_set_off = gap > max(gaps, default=1)
    position = kinds.index(_Kind.SUMMARY)
    labels = [_find_label(cells)[1] for cells in block]
    if start <= len(block) and not any(map(_names_summary, block[position])):
        return False  # A label may be written only in the first row of its group.
    may_be_operation = block[position][0] not in ("", "Aggregated") and not is_set_off
    if layout.titles[0].lower() in OPERATION_COLUMNS and may_be_operation:
        return False  # An operation may be called sum.
    if _Kind.NAMESAKE in kinds[:position]:
        return False
    if not (is_set_off or all(map(layout.is_sparse, block[:position]))):
        return False
    if _Kind.NEW_NAME not in kinds:
        return True
    # A total that recurs is that of a group, and another group follows it.
    totals = [t for t in labels if _CLEAR_SUMMARY.fullmatch(t) and layout.labels[t] == 1]
    doubtful = kinds.index(_Kind.NEW_NAME)
    if not totals or not (is_set_off or labels.index(totals[0]) < doubtful):
        return False
    if is_set_off and labels.index(totals[0]) < doubtful:
        return True
    message = (
        f"{path}, line {rows[start + doubtful][0]}: {labels[doubtful]!r} may be data, or a "
        f"statistic like {totals[0]!r} in line {rows[start + labels.index(totals[0])][0]}"
    )
    raise make_error(DataError, "E0807", message, help="delete the rows that are not data")


def _find_label(cells: Sequence[str]) -> tuple[int, str]:
    """Return the position and the text of the first cell that is not empty."""
    return next(((i, text) for i, text in enumerate(cells) if text), (0, ""))


def _names_summary(label: str) -> bool:
    return bool(_SUMMARY.match(label) or TOTAL.fullmatch(label) or STATISTIC.fullmatch(label))


def _may_be_summary(cells: Sequence[str]) -> bool:
    return not cells[0] or any(map(_names_summary, cells))


def find_form(text: str) -> str:
    """Return what the labels of a series, such as R-17 and R-18, have in common."""
    return "0" if is_value(text) else _DIGITS.sub("0", text.casefold())


class _Layout:
    """The columns that all rows of data fill, and the forms of their first cells."""

    def __init__(self, titles: Sequence[str], rows: _Rows) -> None:
        self.titles = titles
        self.labels = Counter(text for _, cells in rows for text in cells)
        self.filled = set(range(len(titles)))
        self.forms: set[str] = set()

    def add(self, cells: Sequence[str]) -> None:
        """Take a further row as data, unless it is a note or the total of a group."""
        label = _find_label(cells)[1]
        is_note = sum(map(bool, cells)) == 1 and not is_value(label)
        if not (is_note or TOTAL.fullmatch(label) or _CLEAR_SUMMARY.fullmatch(label)):
            self.filled &= {i for i, text in enumerate(cells) if text}
            self.forms.add(find_form(cells[0]))

    def is_sparse(self, cells: Sequence[str]) -> bool:
        """Check whether a row lacks more than a row of data may by accident."""
        return self._count_gaps(cells) > 1 or (not cells[0] and sum(map(bool, cells)) <= 2)

    def _count_gaps(self, cells: Sequence[str]) -> int:
        return sum(not cells[i] for i in self.filled)

    def compare(self, cells: Sequence[str]) -> _Kind:
        """Return the kind of a row."""
        column, label = _find_label(cells)
        words = [text for text in cells if text not in MISSING and not is_value(text)]
        gaps = self._count_gaps(cells)
        # The label may stand to the right of its value.
        if is_value(label) and len(words) == 1 and self.labels[word := words[0]] == 1:
            if gaps > 1:
                return _Kind.SUMMARY if _names_summary(word) else _Kind.OTHER
            is_operation = self.titles[cells.index(word)].lower() in OPERATION_COLUMNS
            if _CLEAR_SUMMARY.fullmatch(word) and not is_operation:
                return _Kind.SUMMARY
        if column:
            if self.filled.isdisjoint(range(column)):
                return _Kind.DATA
            if _names_summary(label) or all(map(_names_summary, words)):
                return _Kind.SUMMARY
            return _Kind.OTHER if gaps > 1 or words == [label] else _Kind.DATA
        form = find_form(label)
        if _names_summary(label):
            is_known = form in self.forms or self.labels[label] > 1
            is_clear = TOTAL.fullmatch(label) or _CLEAR_SUMMARY.fullmatch(label)
            return _Kind.NAMESAKE if is_known and gaps < 2 and not is_clear else _Kind.SUMMARY
        if form in self.forms or label == self.titles[0]:
            return _Kind.DATA
        has_peers = any(("0" in form) == ("0" in known) for known in self.forms - {"0"})
        if gaps > 1 or not any(map(is_value, cells)):
            return _Kind.OTHER
        if words[1:]:
            return _Kind.DATA
        return _Kind.NEW_NAME if has_peers else _Kind.OTHER
