"""Export of studies as data files or plots."""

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
    """Write a study in the format given by the file suffix.

    Parameters
    ----------
    study : Study
        Results to write.
    path : str or path-like
        ``.json`` stores everything, ``.csv`` and ``.parquet`` store one row per point and measure,
        and ``.svg``, ``.png`` and ``.pdf`` store a plot.
    measure : str, optional
        Measure to plot; by default the study's main measure.

    Raises
    ------
    ModelError
        If the suffix is unknown.
    DataError
        If the file cannot be written, or Parquet is requested without pyarrow.
    """
    check_suffix(path)
    suffix = Path(path).suffix.lower().removeprefix(".")
    if suffix in FORMATS:
        plot(study, path, measure=measure)
    else:
        write(DATA[suffix](study), path)


def check_suffix(path: str | os.PathLike[str]) -> None:
    """Validate the output path and format before any expensive work."""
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
    """Format a study as CSV, leaving missing values empty."""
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
            "writing Parquet requires pyarrow, which is not installed",
            help=help,
        ) from None
    return pyarrow, pyarrow.parquet


DATA: Final[dict[str, Callable[[Study], bytes]]] = {
    "json": lambda study: json.dumps(study.to_dict(), indent=1).encode(),
    "csv": lambda study: csv_of(study).encode(),
    "parquet": _parquet,
}
