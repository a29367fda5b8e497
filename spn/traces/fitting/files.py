"""Fitting from trace files, used by ``fit(...)`` in models and by ``spn fit``."""

from __future__ import annotations

from dataclasses import replace
from functools import lru_cache
from pathlib import Path

import numpy as np

from spn.core.arrays import Flags, Floats
from spn.core.errors import DataError, make_error
from spn.core.files import FileVersion, read_version
from spn.core.immutable import immutable
from spn.traces.files import open_sources
from spn.traces.fitting.goodness_of_fit import SAMPLES
from spn.traces.fitting.inputs import RESOLUTION, durations
from spn.traces.fitting.result import Fit
from spn.traces.fitting.select import fit
from spn.traces.readers.csv_durations import read_flagged
from spn.traces.readers.registry import read
from spn.traces.records import CENSORING_IGNORED, POOLED_GROUPS, ZERO_DURATION, Trace


def fit_file(  # noqa: PLR0913 (one keyword for each option)
    path: str | Path,
    name: str | None = None,
    family: str = "auto",
    criterion: str = "aicc",
    *,
    mark: str | None = None,
    seed: int = 0,
    samples: int = SAMPLES,
    method: str = "likelihood",
    zeros: str = "mass",
    censored: str | None = None,
    every: bool = False,
    **options: str,
) -> Fit:
    """Fit a distribution to one operation or phase of a trace file.

    Results are cached within the process until the file changes.

    Parameters
    ----------
    path : str or Path
        Trace file.
    name : str, optional
        Operation name or, if no operation matches, a phase of :class:`spn.traces.steps.Steps` such
        as "compute". Defaults to the only operation, or to "step" if there are several.
    family, criterion, seed, samples, method, zeros, every : optional
        See :func:`spn.traces.fitting.fit`.
    mark : str, optional
        Operation that starts each step, for traces without step marks.
    censored : str, optional
        CSV column with 1 or true for right-censored durations, and 0 or false for complete ones.
    **options : str
        Reader options, such as ``column`` and ``unit`` for CSV.

    Returns
    -------
    Fit
        The distribution, in seconds, with diagnostics.

    Raises
    ------
    DataError
        If the trace is empty (E0803), lacks the operation (E0804) or has no detectable steps
        (E0805). See also :func:`spn.traces.read` and :func:`spn.traces.fitting.fit`.
    """
    file = Path(path)
    request = _FitRequest(
        name, family, criterion, mark, seed, samples, method, zeros, censored, every
    )
    return _fit_cached(file, read_version(file), request, tuple(sorted(options.items())))


@immutable()
class _FitRequest:
    name: str | None
    family: str
    criterion: str
    mark: str | None
    seed: int
    samples: int
    method: str
    zeros: str
    censored: str | None
    every: bool


@lru_cache(maxsize=256)
def _fit_cached(
    path: Path, version: FileVersion, request: _FitRequest, options: tuple[tuple[str, str], ...]
) -> Fit:
    trace = _read(path, version, options)
    values, label = durations(trace, request.name, request.mark)
    cut = None
    if request.censored is not None:
        values, cut = _read_censoring(path, label, request.censored, len(values), dict(options))
    fitted = fit(
        values,
        request.family,
        request.criterion,
        method=request.method,
        zeros=request.zeros,
        censored=cut,
        every=request.every,
        seed=request.seed,
        samples=request.samples,
        resolution=RESOLUTION,
        source=f"{label} in {path.name}",
    )
    handled = [ZERO_DURATION]
    if request.censored:
        handled.append(CENSORING_IGNORED)
        # Censored durations are expected to differ from the others.
        if any(problem.column == request.censored for problem in trace.problems):
            handled.append(POOLED_GROUPS)
    return replace(fitted, warnings=(*trace.warnings(ignore=handled), *fitted.warnings))


def _read_censoring(
    path: Path, operation: str, column: str, count: int, options: dict[str, str]
) -> tuple[Floats, Flags]:
    """Read durations with their censoring mask, since a trace has sorted its rows by time."""
    (source,) = open_sources(path)
    rows = np.reshape(read_flagged(source, column, operation, options), (-1, 2))
    if len(rows) != count:
        raise make_error(
            DataError,
            "E0813",
            f"{path} must be a table of durations to use the censoring column {column}",
        )
    return rows[:, 0], rows[:, 1] > 0


@lru_cache(maxsize=4)
def _read(path: Path, version: FileVersion, options: tuple[tuple[str, str], ...]) -> Trace:
    return read(path, **dict(options))
