"""Reading of trajectories written by :func:`write_path`."""

import csv
from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import Path
from typing import Any

import numpy as np

from spn.core.errors import DataError, SpnError, closest_match, make_error
from spn.core.escapes import unescape_cell
from spn.core.files import StrPath, import_pyarrow, track
from spn.core.keywords import strict_keywords
from spn.core.model import Model, validate_model
from spn.core.net.model import transition_index
from spn.simulation.engines.protocol import StopReason
from spn.simulation.history import History

LINE = 2  # of the first row of a CSV file


@strict_keywords
def read_path(model: Model, file: StrPath, *, most: int | None = None) -> History:
    """Read a trajectory from a CSV or Parquet file.

    Parameters
    ----------
    model : Model
        The model that produced the trajectory.
    file : path
        A file written by :func:`write_path` or ``spn simulate --path``.
    most : int, optional
        Read only this many firings.

    Returns
    -------
    History
        It ends at the last firing and has no seed.

    Raises
    ------
    DataError
        If the file is missing (E0901) or is not a trajectory of this model (E0930).
    """
    path = Path(file)
    net = validate_model(model).net
    if not path.is_file():
        raise make_error(DataError, "E0901", f"there is no file {path}")
    track(path)
    rows = _read_parquet(path) if path.suffix.lower() == ".parquet" else _read_csv(path)
    _check_header(model, path, next(rows, ()))
    index = transition_index(net)
    times: list[float] = []
    fired: list[int] = []
    markings: list[list[int]] = []
    for k, row in enumerate(islice(rows, None if most is None else most + 1)):
        try:
            time, name, *marking = row
            times.append(float(time))
            fired.append(index[name] if k else -1)
            markings.append([int(n) for n in marking])
        except KeyError, ValueError, TypeError:
            raise _mismatch_error(
                model, path, f"row {k + LINE:,} is not a firing of the model"
            ) from None
        if len(marking) != len(net.places):
            raise _mismatch_error(model, path, f"row {k + LINE:,} has {len(marking)} places")
    if not markings:
        raise _mismatch_error(model, path, "it has no rows")
    return History(
        model=model.name,
        unitless=model.unitless,
        places=tuple(p.name for p in net.places),
        transitions=tuple(t.name for t in net.transitions),
        initial=tuple(markings[0]),
        times=np.array(times[1:], dtype=np.float64),
        fired=np.array(fired[1:], dtype=np.int64),
        markings=np.array(markings[1:], dtype=np.int64).reshape(-1, len(net.places)),
        time=times[-1],
        ending=StopReason.FIRINGS,
        seed=None,
    )


def _check_header(model: Model, path: Path, header: Sequence[Any]) -> None:
    expected = ["time", "transition", *(p.name for p in model.net.places)]
    if list(header) == expected:
        return
    unknown = next((str(name) for name in header if name not in expected), None)
    if unknown is not None:
        suggestion = closest_match(unknown, expected)
        raise _mismatch_error(
            model,
            path,
            f"there is no place {unknown[:80]}" + (f", only {suggestion}" if suggestion else ""),
        )
    raise _mismatch_error(
        model,
        path,
        "its columns are not time, transition and the places of the model in their order",
    )


def _mismatch_error(model: Model, path: Path, what: str) -> SpnError:
    help = "write one with `spn simulate MODEL --path run.csv`"
    return make_error(
        DataError, "E0930", f"{path} is not a trajectory of {model.name}: {what}", help=help
    )


def _read_csv(path: Path) -> Iterator[Sequence[Any]]:
    try:
        with path.open(newline="", encoding="utf-8-sig") as stream:
            for row in csv.reader(stream):
                if "".join(row).strip():
                    yield list(map(unescape_cell, row))
    except UnicodeDecodeError, csv.Error:
        return  # the caller validates the rows read so far


def _read_parquet(path: Path) -> Iterator[Sequence[Any]]:
    arrow, parquet = import_pyarrow()
    try:
        file = parquet.ParquetFile(str(path))
    except arrow.ArrowException, OSError:
        return
    yield file.schema_arrow.names
    for batch in file.iter_batches():
        yield from zip(*(column.to_pylist() for column in batch.columns), strict=True)
