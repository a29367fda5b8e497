"""Studies as files: figures as JSON, CSV or Parquet, plots as SVG, PNG or PDF."""

from __future__ import annotations

import csv
import io
import json
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from spn.core.errors import DataError, ModelError, make_error
from spn.core.files import writable, write
from spn.experiments.study_result import Study
from spn.viz.plot import FORMATS, plot


def write_study(study: Study, path: str | os.PathLike[str], *, measure: str = "") -> None:
    """Write a study to a file, as its suffix says: ``.json`` is all of it (:meth:`Study.to_dict`),
    ``.csv`` and ``.parquet`` have a row a point and measure (:meth:`Study.rows`), ``.svg``,
    ``.png`` and ``.pdf`` plot ``measure`` (default: that of the study).

    ModelError for another suffix, DataError where the file cannot be written, or for Parquet
    without pyarrow.
    """
    check_suffix(path)
    suffix = Path(path).suffix.lower().removeprefix(".")
    if suffix in FORMATS:
        plot(study, path, measure=measure)
    else:
        write(DATA[suffix](study), path)


def check_suffix(path: str | os.PathLike[str]) -> None:
    """Refuse before the work what could not be written after it."""
    suffix = Path(path).suffix.lower().removeprefix(".")
    if suffix not in (*FORMATS, *DATA):
        help = f"formats: {', '.join((*FORMATS, *DATA))}"
        raise make_error(
            ModelError,
            "E0913",
            f"a study is not written as {suffix or 'a file without a suffix'}",
            help=help,
        )
    if suffix == "parquet":
        _pyarrow()
    writable(path)


def csv_of(study: Study) -> str:
    """The rows as CSV; what is unknown, or not there, is an empty cell."""
    buffer = io.StringIO()
    rows = list(study.rows())
    writer = csv.DictWriter(buffer, list(rows[0]), lineterminator="\n")
    writer.writeheader()
    writer.writerows({k: _cell(v) for k, v in row.items()} for row in rows)
    return buffer.getvalue()


def _cell(value: object) -> str:
    if isinstance(value, float):
        return f"{value:.15g}"
    return "" if value is None else str(value).lower() if isinstance(value, bool) else str(value)


def _parquet(study: Study) -> bytes:
    arrow, parquet = _pyarrow()
    buffer = io.BytesIO()
    parquet.write_table(arrow.Table.from_pylist(list(study.rows())), buffer)
    return buffer.getvalue()


def _pyarrow() -> tuple[Any, Any]:
    try:
        import pyarrow
        import pyarrow.parquet
    except ImportError:
        help = "pip install 'spn[parquet]', or name a .csv file"
        raise make_error(
            DataError,
            "E0916",
            "a Parquet file takes the package pyarrow, which is not installed",
            help=help,
        ) from None
    return pyarrow, pyarrow.parquet


DATA: Final[dict[str, Callable[[Study], bytes]]] = {
    "json": lambda study: json.dumps(study.to_dict(), indent=1).encode(),
    "csv": lambda study: csv_of(study).encode(),
    "parquet": _parquet,
}
