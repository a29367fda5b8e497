"""Replays of the columns of files and data frames."""

import hashlib
import os
import warnings
from collections.abc import Mapping
from dataclasses import replace
from functools import lru_cache
from pathlib import Path
from typing import Any

import numpy as np

from spn.core.distributions.base import Distribution
from spn.core.distributions.replay import NANOSECONDS, Replay, Series, list_gaps
from spn.core.errors import DataError, make_error
from spn.core.files import FileVersion, read_version, track
from spn.traces.fitting.recorded import Recorded, read_recorded

# Replays that differ in these have different rows.
ROW_OPTIONS = ("name", "sheet", "hidden", "where", "rows")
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
        The options of :func:`spn.fit` that select and read data, such as `column` and `where`, and
        `ties`: "spread" or "together" for the arrivals that a coarse clock gives the same time.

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
        return Replay(series=series, selection=selection, ties=options.get("ties", ""), **fields)
    except ValueError as error:
        raise make_error(DataError, "E0811", str(error)) from None


@lru_cache(maxsize=8)
def _read_file(
    path: Path, version: FileVersion, options: tuple[tuple[str, str], ...]
) -> tuple[Series, tuple[str, ...]]:
    return _read_series(path, dict(options))


def _read_series(data: Any, options: Mapping[str, str]) -> tuple[Series, tuple[str, ...]]:
    reading = dict(options)
    if "counts" in reading:
        message = "a table of counts has no order to replay"
        raise make_error(DataError, "E0811", message, help="use empirical(…) or fit(…)")
    if (ties := reading.pop("ties", "")) not in ("", "spread", "together"):
        raise make_error(DataError, "E0811", f"ties must be spread or together, not {ties}")
    recorded = _read_starts(data, reading) or _read_column(data, reading)
    values, source = recorded.nanoseconds, recorded.source or "the series"
    if not recorded.are_instants:
        problems = recorded.warnings
        changes = (
            np.count_nonzero(x) for x in (values[1:] > values[:-1], values[1:] < values[:-1])
        )
        fewer, more = sorted(changes)
        if not fewer and more >= MIN_SORTED:
            problems += (
                f"{source} is sorted by size; replay the differences if it holds points in time, and "
                "use empirical(…) if its order is lost",
            )
        return Series(values=values / NANOSECONDS, rows=recorded.rows), problems
    if values[0] == values[-1]:
        message = f"{source} has only one point in time, so there is nothing to replay"
        raise make_error(DataError, "E0803", message, help="select more rows")
    if hasattr(data, "dtype") and (np.diff(recorded.rows) < 0).any():
        message = "these timestamps are out of order, so other columns would not stay with them"
        help = "pass the whole DataFrame and name the column, or sort it first"
        raise make_error(DataError, "E0811", message, help=help)
    if ties == "spread":
        # Given their number, Poisson arrivals are uniform within a tick. The seed is fixed, because
        # these times belong to the recording.
        tick = np.gcd.reduce(np.diff(values))
        values = np.sort(values + np.random.default_rng(0).integers(tick, size=len(values)))
    return list_gaps(values, recorded.rows), recorded.warnings


def _read_column(data: Any, options: Mapping[str, str]) -> Recorded:
    reading = dict(options)
    return read_recorded(data, reading.pop("name", None), reading.pop("mark", None), reading)


def _read_starts(data: Any, options: Mapping[str, str]) -> Recorded | None:
    """Return the arrivals for a column such as "time - duration", and None for any other."""
    end, minus, duration = options.get("column", "").partition(" - ")
    if not minus:
        return None
    try:
        ends = _read_column(
            data, {k: v for k, v in options.items() if k != "unit"} | {"column": end}
        )
    except DataError:  # The reader explains the whole difference.
        return None
    if not ends.are_instants:
        return None
    taken = _read_column(data, {**options, "column": duration})
    if taken.are_instants:
        return None
    rows, i, j = np.intersect1d(ends.rows, taken.rows, assume_unique=True, return_indices=True)
    starts = ends.nanoseconds[i] - taken.nanoseconds[j]
    order = np.argsort(starts, kind="stable")
    problems = tuple(dict.fromkeys((*ends.warnings, *taken.warnings)))
    return replace(ends, nanoseconds=starts[order], rows=rows[order], warnings=problems)
