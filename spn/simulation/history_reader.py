"""Trajectories that :func:`spn.simulation.history.write_path` wrote, read back."""

from __future__ import annotations

import csv
import os
from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import Path
from typing import Any

import numpy as np

from spn.core.errors import DataError, SpnError, closest_match, make_error
from spn.core.keywords import strict_keywords
from spn.core.model import Model, validate_model
from spn.core.net.model import transition_index
from spn.simulation.engines.protocol import StopReason
from spn.simulation.history import History, pyarrow_of

LINE = 2  # of the first row of a CSV file


@strict_keywords
def read_path(model: Model, file: str | os.PathLike[str], *, most: int | None = None) -> History:
    """The trajectory of a model in a CSV or Parquet file as ``spn simulate --path`` writes them, or
    its first ``most`` firings.

    The file does not tell the seed, nor what happened after the last firing. DataError E0901 where
    there is no such file, E0930 where it holds no trajectory of this model.
    """
    path, net = Path(file), validate_model(model).net
    if not path.is_file():
        raise make_error(DataError, "E0901", f"there is no file {path}")
    rows = _parquet(path) if path.suffix.lower() == ".parquet" else _csv(path)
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
        except (KeyError, ValueError, TypeError):
            raise _strange(model, path, f"row {k + LINE:,} is no firing of it") from None
        if len(marking) != len(net.places):
            raise _strange(model, path, f"row {k + LINE:,} has {len(marking)} places")
    if not markings:
        raise _strange(model, path, "it has no rows")
    return History(
        model=model.name,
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
    wanted = ["time", "transition", *(p.name for p in model.net.places)]
    if list(header) == wanted:
        return
    strange = next((str(name) for name in header if name not in wanted), None)
    if strange is not None:
        near = closest_match(strange, wanted)
        raise _strange(
            model, path, f"there is no place {strange[:80]}" + (f", only {near}" if near else "")
        )
    raise _strange(
        model,
        path,
        "its columns are not time, transition and the places of the model in their order",
    )


def _strange(model: Model, path: Path, what: str) -> SpnError:
    help = "write one with `spn simulate MODEL --path run.csv`"
    return make_error(
        DataError, "E0930", f"{path} holds no trajectory of {model.name}: {what}", help=help
    )


def _csv(path: Path) -> Iterator[Sequence[Any]]:
    try:
        with path.open(newline="", encoding="utf-8") as stream:
            yield from csv.reader(stream)
    except (UnicodeDecodeError, csv.Error):
        return  # what was read so far is checked, and told


def _parquet(path: Path) -> Iterator[Sequence[Any]]:
    arrow, parquet = pyarrow_of()
    try:
        file = parquet.ParquetFile(str(path))
    except (arrow.ArrowException, OSError):
        return
    yield file.schema_arrow.names
    for batch in file.iter_batches():
        yield from zip(*(column.to_pylist() for column in batch.columns), strict=True)
