"""The headings and the rows of data of a table, without its title and notes."""

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import chain, takewhile

import numpy as np

from spn.core.arrays import Flags, Ints
from spn.core.errors import DataError, SpnError, make_error
from spn.traces.errors import make_meaning_error
from spn.traces.files import Options
from spn.traces.labels import CELL_UNITS, is_index
from spn.traces.tables.columns import OPERATION_COLUMNS, is_known_column
from spn.traces.tables.grid import Batch, Block, Grid, Row, pack_rows
from spn.traces.tables.notation import MISSING, is_number, is_value
from spn.traces.tables.texts import Texts

Report = Callable[..., object]  # takes the arguments of `Table.problem`

TOP_ROWS = 100  # in which the header is looked for
EXAMINED_ROWS = 20_000  # from which the meaning of the columns is inferred
TABLE_OPTIONS = (
    *("column", "unit", "where", "rows", "counts", "dates", "decimal", "day"),
    *("sheet", "hidden"),
)
_CHOICES = {"dates": ("dmy", "mdy", "ymd"), "decimal": ("point", "comma")}
_CLEAR_RUN = 3  # rows of data that show that the row above them is a header
_UNIT_CELL = re.compile(r"[\[(]?(?:in )?(.*?)[\])]?")
_CLOCK_UNIT = re.compile(r"h*:?m+(:s+)?")
_LONGEST_UNIT = 10  # characters


@dataclass(kw_only=True)
class Sheet:
    """A table in any format, or some of its rows.

    Attributes
    ----------
    titles : list of str
        The headings. The list is empty for a single column without one.
    grid : Grid
        The cells, as many in each row as there are headings.
    options : mapping
        What the user says about the table; see ``TABLE_OPTIONS``.
    report : callable
        Receives the rows that are left out, and other defects.
    separator : str
        What separates the cells of a text file.
    is_typed : bool
        Whether the file stores numbers as such, so that their notation is Python's.
    takes_options : bool
        Whether an error may advise one of the `options`.
    data, chosen : ndarray or None
        The rows of the grid that are data, and those of them that are selected, if not all are.
    """

    path: str
    titles: list[str]
    grid: Grid
    options: Options
    report: Report
    separator: str = ""
    is_typed: bool = False
    takes_options: bool = True
    data: Ints | None = None
    chosen: Ints | None = None

    def __post_init__(self) -> None:
        for name, choices in _CHOICES.items():
            if self.options.get(name, choices[0]) not in choices:
                message = f"{name} must be {' or '.join(map(repr, choices))}"
                raise make_meaning_error(f"{message}, got {self.options[name]!r}")

    @cached_property
    def lines(self) -> Ints:
        """The line of each row."""
        return self.grid.lines if self.chosen is None else self.grid.lines[self.chosen]

    @cached_property
    def sample_size(self) -> int:
        """The number of rows in the sample."""
        return min(len(self.lines), EXAMINED_ROWS)

    @cached_property
    def sample(self) -> list[list[str]]:
        """The cells of the first rows, by column."""
        columns = range(max(len(self.titles), 1))
        if self.chosen is None:
            return [self.grid.read_head(index, self.sample_size) for index in columns]
        return [list(self.grid.read_column(i, self.chosen[:EXAMINED_ROWS])) for i in columns]

    def read_column(self, index: int) -> Texts:
        """Return the cells of a column."""
        return self.grid.read_column(index, self.chosen)

    def select(self, rows: Flags) -> Sheet:
        """Return the sheet with some of its rows."""
        return replace(
            self, chosen=np.flatnonzero(rows) if self.chosen is None else self.chosen[rows]
        )


def find_header(rows: Sequence[Sequence[str]]) -> int | None:
    """Return the position of the header among the first rows, or None if they have none.

    The header has words where most later rows have values. Of several such rows, the others are
    titles, or rows with a faulty cell.
    """
    body = rows[len(rows) // 2 :]
    filled = [sum(map(bool, cells)) for cells in rows]
    columns = [
        i
        for i in range(max(map(len, body)))
        if 2 * sum(is_value(t) for t in _list_present(body, i)) > len(_list_present(body, i))
    ]
    if not columns:
        return filled.index(max(filled))
    # A title may be a year or a date.
    has_names = any(is_known_column(t) and not is_value(t) for cells in rows[1:2] for t in cells)
    if all(map(is_value, rows[0])) and len(rows[0]) > max(columns) and not has_names:
        return None
    values = [[cells[i] for i in columns if i < len(cells)] for cells in rows]
    is_data = [any(map(is_value, texts)) for texts in values]
    # An index column may lack its heading.
    usual = sorted(filled[len(rows) // 2 :])[len(body) // 2]
    ranks = {}
    for k, cells in enumerate(rows):
        if is_data[k] or MISSING.issuperset(values[k]) or _is_unit_row(rows, k):
            continue
        start = k + 1 + _is_unit_row(rows, k + 1)
        run = sum(takewhile(bool, is_data[start : start + _CLEAR_RUN]))
        width = min(filled[k] + (not cells[0]), usual)
        ranks[k] = width, any(map(is_known_column, cells)), run
    return max(ranks, key=ranks.__getitem__, default=None)


def _list_present(rows: Iterable[Sequence[str]], index: int) -> list[str]:
    return [cells[index] for cells in rows if index < len(cells) and cells[index] not in MISSING]


def _parse_unit_cell(text: str) -> str:
    match = _UNIT_CELL.fullmatch(text)
    return match[1] if match else text


def _is_unit_row(rows: Sequence[Sequence[str]], position: int) -> bool:
    """Check whether a row has only short words, with units of time such as ``[ms]`` below names."""
    if not 0 < position < len(rows):
        return False
    names = rows[position - 1]
    units = [_parse_unit_cell(text).lower() for text in rows[position]]
    known = [i for i, unit in enumerate(units) if _is_known_unit(unit)]
    has_names = all(i < len(names) and names[i] and not is_value(names[i]) for i in known)
    are_words = all(
        len(unit) <= _LONGEST_UNIT and not re.match(r"[-+.]?\d(?!/)", unit) for unit in units
    )
    # A header such as "ms,latency_s" has a name with its own unit.
    has_header = any("_" in unit or "(" in unit for unit in units)
    return bool(known) and has_names and are_words and not has_header


def _is_known_unit(unit: str) -> bool:
    return unit in CELL_UNITS or unit.endswith(("/s", "/it")) or bool(_CLOCK_UNIT.fullmatch(unit))


def separate_header(batches: Iterator[Batch], path: str, report: Report) -> tuple[list[str], Grid]:
    """Return the headings of a table as people lay it out, and its rows of data.

    A row of units becomes part of the headings. Raises DataError if the table is empty (E0803) or
    has several columns and no header (E0806).
    """
    top: list[Row] = []
    while len(top) < TOP_ROWS and (batch := next(batches, None)) is not None:
        top += batch
    top, rest = top[:TOP_ROWS], top[TOP_ROWS:]
    if not top:
        raise make_error(DataError, "E0803", f"{path} holds nothing but comments")
    first_rows = [cells for _, cells in top]
    position = find_header(first_rows)
    if position is None:
        if (width := max(sum(map(bool, cells)) for _, cells in top)) > 1:
            message = f"{path} has {width} columns and no header"
            help = "add a header line that names them, and write one row for each measurement"
            raise make_meaning_error(message, help=help)
        return [], Grid(
            pack_rows(
                (line, [max(cells)])
                for line, cells in chain(top, rest, chain.from_iterable(batches))
            )
        )
    header = top[position]
    titles = [" ".join(title.split()) for title in header[1]]
    for line, cells in top[:position]:
        if len(cells) == len(titles) and all(map(is_number, cells)):
            report("row above the header, left out", f"line {line}")
    body = top[position + 1 :]
    if _is_unit_row(first_rows, position + 1):
        for i, unit in enumerate(map(_parse_unit_cell, body.pop(0)[1][: len(titles)])):
            if _is_known_unit(unit.lower()):
                titles[i] = f"{titles[i]} ({unit})"
    above = [cells for _, cells in top[: len(top) - len(body)]]
    cleaner = _RowCleaner(path, header, above, [cells for _, cells in body], report)
    return titles[cleaner.margin :], Grid(cleaner.clean(chain([body + rest], batches)))


class _RowCleaner:
    """Filter for the rows below a header that hold no data."""

    def __init__(
        self, path: str, header: Row, above: list[list[str]], body: list[list[str]], report: Report
    ) -> None:
        self.path = path
        self.header_line, self.titles = header
        self.above = above  # These rows recur if files were joined, or printed in pages.
        self.report = report
        self.width = len(self.titles)
        self.least = min([self.width, *map(len, body[: len(body) // 2 + 1])])
        # A table in a spreadsheet may begin in any column.
        self.margin = min(next(i for i, t in enumerate(c) if t) for c in (self.titles, *body))
        labels = [cells[self.margin] for cells in body]
        # Among numbered steps, a label in any language marks a summary.
        self.is_numbered = (
            self.width - self.margin > 1
            and (is_index(self.titles[self.margin]) or "".join(labels[:3]) in ("012", "123"))
            and {name.lower() for name in self.titles}.isdisjoint(OPERATION_COLUMNS)
            and 2 * sum(map(is_value, labels)) > len(labels)
        )

    def clean(self, batches: Iterable[Batch]) -> Iterator[Block]:
        for batch in batches:
            if isinstance(batch, Block) and batch.starts.shape[1] == self.width and not self.margin:
                yield self._filter_block(batch)
            else:
                yield from pack_rows(self._filter(batch))

    def _filter_block(self, block: Block) -> Block:
        """Leave to `_filter` only the rows whose first cell does not show that they are data."""
        labels = block.get_column(0)
        initials = labels.read_padded(1)[:, 0]
        is_data = initials - np.uint8(ord("0")) < 10
        if not (self.is_numbered or is_data.all()):  # A name alone may be a line of text.
            is_data |= (block.starts[:, 1:] < block.ends[:, 1:]).any(axis=1) | (self.width == 1)
        for label in {cells[0].encode(errors="surrogatepass") for cells in self.above}:
            is_data &= (labels.ends - labels.starts != len(label)) | (
                initials != (label or b"\0")[0]
            )
        if is_data.all():
            return block
        kept = [line for line, _ in self._filter(block.select(~is_data))]
        return block.select(is_data | np.isin(block.lines, kept))

    def _filter(self, rows: Iterable[Row]) -> Iterator[Row]:
        width = 0 if self.margin else self.width
        doubtful = {cells[0] for cells in self.above}
        for row in rows:
            line, cells = row
            label = cells[0]
            # Nearly all rows are plainly data, and skip the slower checks.
            is_plain = label[:1].isdigit() or (
                not self.is_numbered and (cells[-1] or " " not in label)
            )
            if is_plain and len(cells) == width and label not in doubtful:
                yield row
            elif self._keeps(line, cells):
                yield line, (cells + [""] * self.width)[self.margin : self.width]

    def _keeps(self, line: int, cells: list[str]) -> bool:
        if cells in self.above:
            return False
        label, *others = cells[self.margin :] or [""]
        if label == self.titles[self.margin] and any(others) and not any(map(is_value, others)):
            problem = f"the header differs from that in line {self.header_line}"
            raise self._make_error(line, problem, "put each table in its own file")
        is_word = label not in MISSING and not label[0].isdigit()
        if self.width - self.margin > 1 and is_word and " " in label and not any(others):
            return self._leave_out("line of text", line, cells)
        if any(cells[self.width :]):
            problem = (
                f"{len(cells)} cells, but the header in line {self.header_line} has {self.width}"
            )
            help = "name every column, and put a cell that contains the separator in double quotes"
            raise self._make_error(line, problem, help)
        if is_word and self.is_numbered:
            return self._leave_out("summary row", line, cells)
        return len(cells) >= self.least or self._leave_out("incomplete row", line, cells)

    def _leave_out(self, what: str, line: int, cells: list[str]) -> bool:
        self.report(f"{what}, left out", f"line {line}: {', '.join(filter(None, cells))[:60]}")
        return False

    def _make_error(self, line: int, problem: str, help: str) -> SpnError:
        return make_error(DataError, "E0807", f"{self.path}, line {line}: {problem}", help=help)
