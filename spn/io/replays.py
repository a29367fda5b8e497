"""Replays of the columns of files and data frames."""

import hashlib
import os
import warnings
from collections.abc import Mapping
from functools import lru_cache
from pathlib import Path
from typing import Any

import numpy as np

from spn.core.distributions.base import Distribution
from spn.core.distributions.replay import NANOSECONDS, Replay, Series, list_gaps
from spn.core.errors import DataError, make_error
from spn.core.files import FileVersion, read_version, track
from spn.traces.fitting.recorded import read_recorded

ROW_OPTIONS = ("name", "sheet", "where")  # Replays that differ in these have different rows.
MIN_SORTED = 20  # distinct values that are hardly sorted by chance


def replay(
    data: Any, name: str | None = None, *, position: str = "", **options: str
) -> Distribution:
    """Return a distribution that gives recorded durations in their order, as ``replay(…)`` does.

    Parameters
    ----------
    data : path, Trace, DataFrame, or array_like
        The recording. Plain numbers are seconds. A column of timestamps gives the times between
        them. The replays of several columns of one file or DataFrame keep its rows together.
    name : str, optional
        The operation or column; see :func:`spn.fit`.
    position : {"own", "shared", "spread"}, optional
        How several transitions that replay these values divide them.
    **options : str
        The options of :func:`spn.fit` that select and read data, such as `column` and `where`.

    Returns
    -------
    Distribution
        For :meth:`spn.NetBuilder.timed`, or as the value of a ``dist`` in :func:`spn.load`.

    Raises
    ------
    DataError
        If the data cannot be read, or some durations are unfinished.

    Examples
    --------
    >>> spn.replay([1.0, 1.0, 4.0]).mean()
    2.0
    """
    if name is not None:
        options["column" if hasattr(data, "columns") else "name"] = name
    if isinstance(data, str | os.PathLike):
        found, problems = replay_file(Path(data), Path(data).as_posix(), options, position)
    else:
        series, problems = _read_series(data, options)
        label = getattr(data, "path", "the DataFrame" if hasattr(data, "columns") else "")
        origin = label and hashlib.sha256(repr(data).encode()).hexdigest()
        found = _create(series, options, file=label, origin=origin, position=position)
    for problem in problems:
        warnings.warn(problem, stacklevel=2)
    return found


def replay_file(
    path: Path, file: str, options: Mapping[str, str], position: str
) -> tuple[Replay, tuple[str, ...]]:
    """Return the replay of a file that a model calls `file`, and the warnings about it."""
    track(path)
    series, problems = _read_file(path, read_version(path), tuple(sorted(options.items())))
    texts = [f'"{file}"', *(f'{key} = "{value}"' for key, value in options.items())]
    origin = os.path.normpath(file).replace(os.sep, "/")
    fields = {"file": file, "origin": origin, "position": position, "arguments": ", ".join(texts)}
    return _create(series, options, **fields), problems


def _create(series: Series, options: Mapping[str, str], **fields: str) -> Replay:
    selection = repr([options.get(key) for key in ROW_OPTIONS])
    try:
        return Replay(series=series, selection=selection, **fields)
    except ValueError as error:
        raise make_error(DataError, "E0811", str(error)) from None


@lru_cache(maxsize=8)
def _read_file(
    path: Path, version: FileVersion, options: tuple[tuple[str, str], ...]
) -> tuple[Series, tuple[str, ...]]:
    return _read_series(path, dict(options))


def _read_series(data: Any, options: Mapping[str, str]) -> tuple[Series, tuple[str, ...]]:
    if "counts" in options:
        message = "a table of counts has no order to replay"
        raise make_error(DataError, "E0811", message, help="use empirical(…) or fit(…)")
    reading = dict(options)
    recorded = read_recorded(data, reading.pop("name", None), reading.pop("mark", None), reading)
    values = recorded.nanoseconds
    if recorded.are_instants:
        if values[0] == values[-1]:
            message = f"{recorded.source} has only one point in time, so there is nothing to replay"
            raise make_error(DataError, "E0803", message, help="select more rows")
        return list_gaps(values, recorded.rows), recorded.warnings
    problems = recorded.warnings
    rises, falls = (
        np.count_nonzero(x) for x in (values[1:] > values[:-1], values[1:] < values[:-1])
    )
    if not min(rises, falls) and max(rises, falls) >= MIN_SORTED:
        problems += (
            f"{recorded.source} is sorted by size, which is hardly its recorded order; use empirical(…)",
        )
    return Series(values=values / NANOSECONDS, rows=recorded.rows), problems
