"""Reader for Parquet tables with the same columns as CSV tables. Requires pyarrow."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from spn.core.files import import_pyarrow
from spn.traces.errors import make_damage_error
from spn.traces.files import PARQUET, Options, Source, digest_of
from spn.traces.readers.csv_durations import build_trace
from spn.traces.readers.table_columns import parse_header
from spn.traces.readers.table_meaning import interpret
from spn.traces.records import Trace
from spn.traces.table import Table


def recognises(head: bytes) -> bool:
    """Return whether a file starts with the Parquet signature."""
    return head.startswith(PARQUET)


def read(source: Source, options: Options) -> Trace:
    """Read one record per row.

    Raises DataError for a damaged file (E0802), ambiguous columns (E0806) or missing
    pyarrow (E0916).
    """
    pyarrow, parquet = import_pyarrow()
    try:
        stream: Any = (
            str(source.uncompressed_path)
            if source.uncompressed_path is not None
            else pyarrow.BufferReader(source.all())
        )
        file = parquet.ParquetFile(stream)
        table = Table()
        header = parse_header(file.schema_arrow.names)
        layout, rows = interpret(
            header, enumerate(_rows(file), 1), source.path, options, table.problem
        )
        digest = (
            digest_of(source.uncompressed_path).hexdigest()
            if source.uncompressed_path is not None
            else source.sha256
        )
        return build_trace(table, layout, rows, source.path, "Parquet", lambda: digest)
    except (pyarrow.ArrowException, OSError) as error:
        raise make_damage_error(source.path, "Parquet file", error, "write it again") from None


def _rows(file: Any) -> Iterator[list[str]]:
    """Yield 1-based row numbers and cells as text, reading in batches."""
    for batch in file.iter_batches(batch_size=1 << 14):
        for row in zip(*(column.to_pylist() for column in batch.columns), strict=True):
            yield ["" if cell is None else str(cell) for cell in row]
