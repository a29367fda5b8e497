"""The use of a table's total to tell whether the rows directly above it are data."""

import math
import re
from collections import Counter
from collections.abc import Iterable, Sequence
from functools import reduce
from itertools import accumulate, chain, takewhile

from spn.core.errors import DataError, make_error
from spn.traces.tables.footer import MAX_FOOTER, TOTAL, find_form
from spn.traces.tables.grid import Block
from spn.traces.tables.notation import MISSING, is_value
from spn.traces.tables.texts import Texts

_Rows = Sequence[tuple[int, list[str]]]  # line numbers and cells

MAX_WIDTH = 3  # In a wider table, the empty cells of a statistic set it apart.
_MIN_OPERATIONS = 8  # Fewer rows may be the phases of a step, and the total its time.


class Tally:
    """The cells of a table's numeric columns, which are added up only if it ends with a total."""

    def __init__(self, columns: Iterable[int], *, may_name_operations: bool) -> None:
        self.may_name_operations = may_name_operations
        self.texts: dict[int, list[Texts]] = {column: [] for column in columns}

    def add(self, block: Block) -> None:
        """Take rows of data that precede the last ones."""
        for column, texts in self.texts.items():
            texts.append(block.get_column(column))

    def find_uncounted(self, rows: _Rows) -> range | None:
        """Return the positions of the last rows that the total omits, or None if it fits no rows.

        An operation may be called total. If it proves to be the sum, it is among these rows too.
        """
        end = _find_total(rows)
        if end is None or not self.texts:
            return range(0)
        forms = Counter(find_form(_find_word(cells)) for _, cells in rows[:end])
        words = (_find_word(cells) for _, cells in rows[end - 1 : 0 : -1][:MAX_FOOTER])
        unknown = len(list(takewhile(lambda word: word and forms[find_form(word)] == 1, words)))
        if not (end > _MIN_OPERATIONS if self.may_name_operations else unknown):
            return range(0)
        data = [cells for _, cells in rows[:end] if not TOTAL.fullmatch(_find_word(cells))]
        # The number of omitted rows, by each column and decimal mark for which the sum works out
        found = {
            _count_omitted([*chain(*texts), *(c[i] for c in data)], rows[end][1][i], mark, unknown)
            for i, texts in self.texts.items()
            for mark in ".,"
            if is_value(rows[end][1][i]) and any(c[i] for c in data[-max(unknown, 1) :])
        } - {None}
        if not found:
            return range(0) if self.may_name_operations else None
        return range(end - min(n or 0 for n in found), end + self.may_name_operations)


def refuse_stray_row(rows: _Rows, footer: int, path: str) -> None:
    """Raise DataError (E0807) if only the row above a total that fits no rows has a new label."""
    end = _find_total(rows)
    if end is None or end > footer:
        return
    line, cells = rows[end - 1]
    *forms, form = (find_form(_find_word(cells)) for _, cells in rows[:end])
    if form and form not in forms and min(Counter(forms).values(), default=0) > 1:
        message = (
            f"{path}, line {line}: {_find_word(cells)!r} may be data, or a statistic like "
            f"{_find_word(rows[end][1])!r} in line {rows[end][0]}, which is not the sum with or without it"
        )
        help = "delete that row if it is not data, and otherwise the total"
        raise make_error(DataError, "E0807", message, help=help)


def _find_total(rows: _Rows) -> int | None:
    """Return the position of the total among the last rows, unless there is one for each group."""
    totals = [k for k, (_, cells) in enumerate(rows) if TOTAL.fullmatch(_find_word(cells))]
    is_one_block = bool(totals) and totals[-1] - totals[0] < len(totals)
    return totals[0] if is_one_block and totals[0] >= max(2, len(rows) - MAX_FOOTER) else None


def _find_word(cells: Sequence[str]) -> str:
    return next((text for text in cells if text not in MISSING and not is_value(text)), "")


def _count_omitted(texts: Sequence[str], total: str, mark: str, most: int) -> int | None:
    """Return how many of the last cells must be left out for the others to add up to the total."""
    values = [_read_amount(text, mark) for text in texts]
    excess = math.fsum(values) - _read_amount(total, mark)
    errors = [abs(excess - omitted) for omitted in accumulate(values[: -most - 1 : -1], initial=0)]
    best = errors.index(min(errors))
    # A spreadsheet adds up its cells before it rounds them.
    unit = 10.0 ** -max(_count_decimals(text, mark) for text in texts[-MAX_FOOTER:])
    rounding = unit * math.sqrt(len(values)) + 10.0 ** -_count_decimals(total, mark) / 2
    if errors[best] < unit / 100:
        return best
    return next((n for n, error in enumerate(errors) if error <= rounding), None)


def _read_amount(text: str, mark: str) -> float:
    """Return a number or a clock without its unit, or 0. A wrong reading only fails to add up."""
    try:
        parts = re.sub(rf"[eE](?![+-]?\d)|[^\d:{mark}eE-]", "", text).replace(",", ".").split(":")
        return reduce(lambda high, low: 60 * high + low, map(float, parts))
    except ValueError:
        return 0.0


def _count_decimals(text: str, mark: str) -> int:
    return sum(map(str.isdecimal, text.partition(mark)[2]))
