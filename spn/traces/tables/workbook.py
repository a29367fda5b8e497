"""Tables in the workbooks of Excel and LibreOffice."""

import io
import zipfile
from collections.abc import Iterator
from datetime import date, datetime, time, timedelta
from typing import Any

lazy from python_calamine import (
    CalamineError,
    CalamineWorkbook,
    MergedCellsNotSupported,
    SheetTypeEnum,
    SheetVisibleEnum,
)

from spn.core.errors import DataError, make_error
from spn.traces.errors import (
    advise_option,
    make_content_error,
    make_damage_error,
    make_meaning_error,
)
from spn.traces.files import MAX_BUFFER_BYTES, Options, Source
from spn.traces.tables.grid import Row
from spn.traces.tables.sheet import TOP_ROWS, Report, Sheet, separate_header

_EPOCH = datetime(1899, 12, 31)
_LAST_DURATION = datetime(1900, 2, 28)


def open_sheet(source: Source, options: Options, report: Report) -> Sheet:
    """Read the sheet that the option ``sheet`` names, or the only one with several rows of values.

    Raises DataError if the workbook is damaged or too large (E0802), is empty (E0803), or has
    several such sheets (E0806).
    """
    stream = io.BytesIO(source.all())
    try:
        if source.head.startswith(b"PK"):
            _check_size(zipfile.ZipFile(stream), source.path)
        stream.seek(0)
        book = CalamineWorkbook.from_filelike(stream)
        sheets = [s for s in book.sheets_metadata if s.typ == SheetTypeEnum.WorkSheet]
        names = [s.name for s in sheets if s.visible == SheetVisibleEnum.Visible]
        if "sheet" in options:
            names = [_find_sheet([s.name for s in sheets], options["sheet"], source.path)]
        grids = {n: _read_grid(book, n) for n in names}
    except (CalamineError, zipfile.BadZipFile) as error:
        help = "save it again without a password, or as CSV"
        raise make_damage_error(source.path, "workbook", error, help) from None
    names = [n for n in names if _is_table(grids[n])] or [n for n in names if grids[n]]
    if not names:
        raise make_error(DataError, "E0803", f"{source.path} is empty")
    if len(names) > 1:
        message = f"{source.path} has tables in several sheets: {', '.join(names)}"
        raise make_meaning_error(message, help=f"give {advise_option('sheet', names[0])}")
    titles, grid = separate_header(iter([list(_list_rows(grids[names[0]]))]), source.path, report)
    return Sheet(
        path=source.path, titles=titles, grid=grid, options=options, report=report, is_typed=True
    )


def _read_grid(book: Any, name: str) -> list[list[Any]]:
    """Return the cells of a sheet. A label that is merged over rows of data belongs to each."""
    try:
        sheet = book.get_sheet_by_name(name, load_merged_cells=True)
        merged = sheet.merged_cell_ranges
    except MergedCellsNotSupported:  # in LibreOffice's format
        sheet = book.get_sheet_by_name(name, load_merged_cells=False)
        merged = []
    grid: list[list[Any]] = sheet.to_python(skip_empty_area=False)
    for (top, column), (bottom, _) in merged:
        for cells in grid[top + 1 : bottom + 1]:
            if column < len(cells) and _has_value(cells):
                cells[column] = grid[top][column]
    return grid


def _check_size(archive: zipfile.ZipFile, path: str) -> None:
    if sum(member.file_size for member in archive.infolist()) > MAX_BUFFER_BYTES:
        message = f"{path} holds more than {MAX_BUFFER_BYTES >> 20} MiB"
        raise make_content_error(message, help="save the table as CSV")


def _find_sheet(names: list[str], wanted: str, path: str) -> str:
    for name in names:
        if name.strip().casefold() == wanted.strip().casefold():
            return name
    raise make_meaning_error(f"{path} has no sheet {wanted!r}", help=f"sheets: {', '.join(names)}")


def _has_value(cells: list[Any]) -> bool:
    return any(not isinstance(cell, str) or cell[:1].isdigit() for cell in cells)


def _is_table(grid: list[list[Any]]) -> bool:
    """Tell a table from a sheet of notes."""
    return sum(map(_has_value, grid[:TOP_ROWS])) > 1


def _list_rows(grid: list[list[Any]]) -> Iterator[Row]:
    # Excel stores a typed 3:59 as the time of day, although minutes are often meant. Written back in
    # that form, it is asked about.
    clocks = [
        (i, c) for cells in grid for i, c in enumerate(cells) if isinstance(c, time | timedelta)
    ]
    is_short = {i for i, cell in clocks if isinstance(cell, time)}
    is_short -= {i for i, cell in clocks if _count_seconds(cell) % 60}
    for line, cells in enumerate(grid, 1):
        texts = [_format_cell(cell, i not in is_short) for i, cell in enumerate(cells)]
        if any(texts):
            yield line, texts


def _count_seconds(cell: time | timedelta) -> float:
    if isinstance(cell, timedelta):
        return round(cell.total_seconds(), 3)
    return round(3600 * cell.hour + 60 * cell.minute + cell.second + cell.microsecond / 1e6, 3)


def _format_cell(cell: object, has_seconds: bool) -> str:
    if isinstance(cell, float):
        return repr(cell).removesuffix(".0")
    if isinstance(cell, datetime) and cell < _LAST_DURATION:  # 30 hours in the format h:mm
        cell = cell - _EPOCH
    if isinstance(cell, time | timedelta):
        total = _count_seconds(cell)
        minutes, seconds = divmod(abs(total), 60)
        text = f"{'-' * (total < 0)}{minutes // 60:.0f}:{minutes % 60:02.0f}"
        return f"{text}:{seconds:06.3f}".removesuffix(".000") if has_seconds else text
    return cell.isoformat() if isinstance(cell, date) else str(cell).strip()
