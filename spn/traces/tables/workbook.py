"""Tables in the workbooks of Excel and LibreOffice."""

import io
import re
import zlib
from collections.abc import Iterable, Sequence
from datetime import date, datetime, time, timedelta
from typing import Any
from zipfile import BadZipFile, ZipFile

lazy from python_calamine import (
    CalamineError,
    CalamineWorkbook,
    CellError,
    SheetTypeEnum,
    SheetVisibleEnum,
)

from spn.core.errors import DataError, make_error
from spn.core.formatting import count
from spn.traces.errors import (
    advise_option,
    make_content_error,
    make_damage_error,
    make_meaning_error,
)
from spn.traces.files import MAX_BUFFER_BYTES, Options, Source
from spn.traces.tables.sheet import TOP_ROWS, Report, Sheet, separate_header
lazy from spn.traces.tables.workbook_xml import Markup, read_ods, read_xlsx

Rows = dict[int, list[Any]]  # those with a filled cell, by their position from 0

# calamine takes 32 bytes for each cell up to the last row and column, even if it is empty.
MAX_CELLS = 20_000_000
MAX_SPARSE_CELLS = 4_000_000  # if less than 1 % are filled
_ARCHIVE_ERRORS = BadZipFile, zlib.error, NotImplementedError, SyntaxError, KeyError, ValueError
_FIRST_YEAR = 1910  # An earlier date is a duration of over a day in a format such as h:mm.


def open_sheet(source: Source, options: Options, report: Report) -> Sheet:
    """Read the sheet that the option ``sheet`` names, or the only one with several rows of values.

    Raises DataError if the workbook is damaged or too large (E0802), is empty (E0803), or has
    several such sheets, or hidden rows (E0806).
    """
    path = source.path
    try:
        book = _Workbook(bytes(source.all()), path)
        sheets = {name: book.read(name) for name in book.list_sheets(options.get("sheet"))}
    except (CalamineError, *_ARCHIVE_ERRORS) as error:
        help = "save it again without a password, or as CSV"
        raise make_damage_error(path, "workbook", error, help) from None
    filled = {name: list(rows.values())[:TOP_ROWS] for name, (rows, _) in sheets.items() if rows}
    names = [name for name in filled if sum(map(_has_value, filled[name])) > 1] or list(filled)
    if not names:
        raise make_error(DataError, "E0803", f"{path} is empty")
    if len(names) > 1:
        message = f"{path} has tables in several sheets: {', '.join(names)}"
        raise make_meaning_error(message, help=f"give {advise_option('sheet', names[0])}")
    rows, markup = sheets[names[0]]
    merged = _fill_merged(rows, markup)
    hidden = sorted(markup.hidden & rows.keys())
    if hidden and options.get("hidden") not in ("read", "skip"):
        message = f"{path} has {count(len(hidden), 'hidden row')}, from line {hidden[0] + 1}"
        raise make_meaning_error(message, help=f"give {advise_option('hidden', 'skip', 'read')}")
    for row in hidden if options.get("hidden") == "skip" else ():
        del rows[row]
    columns = {i: c for i, c in enumerate(zip(*rows.values(), strict=True)) if _is_filled(c)}
    texts = zip(rows, *(book.format_column(cells, rows) for cells in columns.values()), strict=True)
    batch = [(row + 1, cells) for row, *cells in texts if any(cells)]
    titles, grid = separate_header(iter([batch]), path, report)
    grid.merged = {k: merged[i] for k, i in enumerate([*columns][-len(titles) :]) if i in merged}
    return Sheet(path=path, titles=titles, grid=grid, options=options, report=report, is_typed=True)


class _Workbook:
    """A file whose markup is read before its cells, which may not fit into memory."""

    def __init__(self, data: bytes, path: str) -> None:
        self.path = path
        # An .xls file is no archive, and gets an empty one.
        self.archive = ZipFile(io.BytesIO(data), "r" if data[:2] == b"PK" else "w")
        if sum(member.file_size for member in self.archive.infolist()) > MAX_BUFFER_BYTES:
            message = f"{path} holds more than {MAX_BUFFER_BYTES >> 20} MiB"
            raise make_content_error(message, help="save the table as CSV")
        self.is_xlsx = "xl/workbook.xml" in self.archive.namelist()
        self.ods = read_ods(self.archive) if "content.xml" in self.archive.namelist() else {}
        for name, markup in self.ods.items():
            self._check_size(name, markup)
        stated = self.archive.read("xl/workbook.xml") if self.is_xlsx else b""
        self.is_1904 = re.search(rb'date1904="[1t]', stated) is not None
        self.book = CalamineWorkbook.from_filelike(io.BytesIO(data))

    def list_sheets(self, wanted: str | None) -> list[str]:
        """Return the name of the sheet that is wanted, or else those of the visible ones."""
        sheets = [s for s in self.book.sheets_metadata if s.typ == SheetTypeEnum.WorkSheet]
        if wanted is None:
            return [s.name for s in sheets if s.visible == SheetVisibleEnum.Visible]
        if names := [s.name for s in sheets if s.name.strip().lower() == wanted.strip().lower()]:
            return names
        help = f"sheets: {', '.join(s.name for s in sheets)}"
        raise make_meaning_error(f"{self.path} has no sheet {wanted!r}", help=help)

    def _check_size(self, name: str, markup: Markup) -> None:
        height, width = (position + 1 for position in markup.corner)
        if height * width > (limit := min(max(100 * markup.filled, MAX_SPARSE_CELLS), MAX_CELLS)):
            message = (
                f"the sheet {name} of {self.path} reaches row {height:,} and column {width:,}, "
                f"past the limit of {limit:,} cells"
            )
            raise make_content_error(message, help="delete stray cells, or save the table as CSV")

    def read(self, name: str) -> tuple[Rows, Markup]:
        """Return the cells of a sheet, and its markup."""
        markup = read_xlsx(self.archive, name) if self.is_xlsx else self.ods.get(name, Markup())
        self._check_size(name, markup)
        sheet = self.book.get_sheet_by_name(name, load_merged_cells=not self.ods)
        markup.merged = markup.merged if self.ods else sheet.merged_cell_ranges
        if sheet.start is None:
            return {}, markup
        width = max([sheet.start[1] + sheet.width, *(column + 1 for _, column in markup.texts)])
        left: list[Any] = [""] * sheet.start[1]
        right: list[Any] = [""] * (width - sheet.start[1] - sheet.width)
        numbered: Iterable[tuple[int, Any]] = enumerate(sheet.iter_rows(preserve_errors=True))
        rows = {i: left + cells + right for i, cells in numbered if _is_filled(cells)}
        for (row, column), text in markup.texts.items():
            rows.setdefault(row, [""] * width)[column] = text
        return dict(sorted(rows.items())), markup

    def format_column(self, cells: Sequence[object], rows: Iterable[int]) -> list[str]:
        """Return the text of the cells in some rows."""
        kinds = set(map(type, cells))
        if kinds <= {float, str}:
            return [c.strip() if isinstance(c, str) else repr(c).removesuffix(".0") for c in cells]
        cells = list(map(self._restore_duration, cells, rows, strict=True))
        # Excel stores a typed 3:59 as the time of day, although minutes are often meant. Written
        # back in that form, it is asked about.
        clocks = (cell for cell in cells if isinstance(cell, (time, timedelta)))
        has_seconds = time not in kinds or any(_count_seconds(cell) % 60 for cell in clocks)
        return [_format_cell(cell, has_seconds) for cell in cells]

    def _restore_duration(self, cell: object, row: int) -> object:
        if not isinstance(cell, date) or cell.year >= _FIRST_YEAR:
            return cell
        moment = cell if isinstance(cell, datetime) else datetime.combine(cell, time())
        # Excel counts a 29 February 1900, which calamine cannot tell from the day before.
        is_early = not self.ods and moment < datetime(1900, 3, 1)
        lacks_epoch = not (self.is_xlsx or self.ods) and cell.year >= 1904
        if lacks_epoch or (is_early and moment >= datetime(1900, 2, 28)):
            message = f"{self.path}, line {row + 1}: the format of a duration hides its length"
            raise make_error(DataError, "E0807", message, help="give it the format [h]:mm:ss")
        return moment - (
            datetime(1904, 1, 1) if self.is_1904 else datetime(1899, 12, 30 + is_early)
        )


def _fill_merged(rows: Rows, markup: Markup) -> dict[int, dict[int, int]]:
    """Copy merged cells down, except in a header. Return the origins of the copies, as in `Grid`."""
    merged: dict[int, dict[int, int]] = {}
    for (top, column), (bottom, _) in markup.merged:
        if column < len(rows.get(top, ())):
            for row in filter(rows.__contains__, range(top + 1, min(bottom, 1 << 20) + 1)):
                if _has_value(rows[top] + rows[row]):
                    rows[row][column] = rows[top][column]
                    merged.setdefault(column, {})[row + 1] = top + 1
    return merged


def _is_filled(cells: Sequence[object]) -> bool:
    return cells.count("") < len(cells)


def _has_value(cells: list[Any]) -> bool:
    return any(not isinstance(cell, str) or cell[:1].isdigit() for cell in cells)


def _count_seconds(cell: time | timedelta) -> float:
    if isinstance(cell, timedelta):
        return round(cell.total_seconds(), 3)
    return round(3600 * cell.hour + 60 * cell.minute + cell.second + cell.microsecond / 1e6, 3)


def _format_cell(cell: object, has_seconds: bool) -> str:
    if isinstance(cell, float):
        return repr(cell).removesuffix(".0")
    if isinstance(cell, (time, timedelta)):
        total = _count_seconds(cell)
        minutes, seconds = divmod(abs(total), 60)
        text = f"{'-' * (total < 0)}{minutes // 60:.0f}:{minutes % 60:02.0f}"
        return f"{text}:{seconds:06.3f}".removesuffix(".000") if has_seconds else text
    if isinstance(cell, CellError):
        return cell.value
    return cell.isoformat() if isinstance(cell, date) else str(cell).strip()
