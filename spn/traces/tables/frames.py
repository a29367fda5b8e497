"""Tables in the DataFrames of pandas and in Parquet files, whose columns have types."""

from collections.abc import Iterable, Iterator, Sequence
from datetime import timedelta
from typing import Any

import numpy as np

from spn.core.files import import_pyarrow
from spn.traces.errors import make_damage_error
from spn.traces.files import PARQUET, Options, Source
from spn.traces.tables.grid import Grid, Row, pack_rows
from spn.traces.tables.sheet import Report, Sheet

_BATCH = 1 << 14  # rows


def open_frame(frame: Any, name: str, options: Options, report: Report) -> Sheet:
    """Return the sheet of a DataFrame. A named index, or one of dates, counts as a column."""
    if hasattr(frame, "index"):
        levels = [level for level in frame.index.names if level and level not in frame.columns]
        if levels or (frame.index.dtype.kind == "M" and not frame.index.name):
            frame = frame.reset_index(levels or None)
        columns = [frame.iloc[:, i] for i in range(len(frame.columns))]
    else:  # that of another library, such as Polars
        columns = [frame[title] for title in frame.columns]
    titles = [str(title).strip() for title in frame.columns]
    grid = Grid(pack_rows(_list_rows([[_list_cells(column) for column in columns]])))
    return Sheet(path=name, titles=titles, grid=grid, options=options, report=report, is_typed=True)


def _list_cells(column: Any) -> list[Any]:
    """Return the values of a column. Local times become text at once, which is ten times faster."""
    if not (isinstance(column.dtype, np.dtype) and column.dtype.kind == "M"):
        return list(column.to_list())
    times = column.to_numpy()
    is_missing = np.isnat(times)
    is_whole = (is_missing | (times == times.astype("datetime64[s]"))).all()
    texts = np.datetime_as_string(times, unit="s" if is_whole else "us")
    return [text.replace("T", " ") for text in np.where(is_missing, "", texts).tolist()]


def is_parquet(head: bytes) -> bool:
    """Return whether a file starts with the Parquet signature."""
    return head.startswith(PARQUET)


def open_parquet(source: Source, options: Options, report: Report) -> Sheet:
    """Return the sheet of a Parquet file.

    Raises DataError for a damaged file (E0802) or missing pyarrow (E0916).
    """
    pyarrow, parquet = import_pyarrow()
    titles: list[str] = []

    def read_batches() -> Iterator[list[list[Any]]]:
        path = source.uncompressed_path
        try:
            file = parquet.ParquetFile(str(path) if path else pyarrow.BufferReader(source.all()))
            titles.extend(file.schema_arrow.names)
            for batch in file.iter_batches(batch_size=_BATCH):
                yield [column.to_pylist() for column in batch.columns]
        except (pyarrow.ArrowException, OSError) as error:
            raise make_damage_error(source.path, "Parquet file", error, "write it again") from None

    grid = Grid(pack_rows(_list_rows(read_batches())))  # This also reads the titles.
    return Sheet(
        path=source.path, titles=titles, grid=grid, options=options, report=report, is_typed=True
    )


def _list_rows(batches: Iterable[Sequence[list[Any]]]) -> Iterator[Row]:
    texts = ([map(_format_cell, column) for column in columns] for columns in batches)
    return enumerate((list(row) for columns in texts for row in zip(*columns, strict=True)), 1)


def _format_cell(cell: object) -> str:
    if isinstance(cell, timedelta):
        return f"{cell / timedelta(seconds=1):.9f} s"
    return "" if cell is None else str(cell).strip()
