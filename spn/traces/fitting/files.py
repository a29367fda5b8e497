"""Fitting from trace files, used by ``fit(...)`` in models and by ``spn fit``."""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import lru_cache
from pathlib import Path

import numpy as np

from spn.core.distributions.base import Floats
from spn.core.errors import DataError, make_error
from spn.traces.files import open_sources
from spn.traces.fitting.arrays import Flags
from spn.traces.fitting.goodness_of_fit import SAMPLES
from spn.traces.fitting.result import Fit
from spn.traces.fitting.select import fit
from spn.traces.readers.csv_durations import read_flagged
from spn.traces.readers.registry import read
from spn.traces.records import CENSORING_IGNORED, ENTRIES_PER_PART, ZERO_DURATION, Trace
from spn.traces.steps import PHASES, steps, unknown_operation
from spn.traces.table_steps import read_table_steps

# Seconds. A phase accumulates the nanosecond rounding of several records.
RESOLUTION = 4e-9


def fit_file(  # noqa: PLR0913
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
    return _fit_cached(file, _version(file), request, tuple(sorted(options.items())))


@dataclass(frozen=True, slots=True)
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


def durations(trace: Trace, name: str | None = None, mark: str | None = None) -> tuple[Floats, str]:
    """Return the durations of an operation or phase in seconds, and a label for them.

    Values are in recorded order and include zeros. See :func:`fit_file` for ``name`` and ``mark``.
    """
    if len(trace) == 0 and len(trace.mark_number) == 0:
        raise make_error(
            DataError, "E0803", f"{trace.origin.path} holds no durations", help=_problems(trace)
        )
    is_sum = name is None or (name == "step" and name not in trace.operations)
    if (
        is_sum
        and mark is None
        and len(trace.operations) > 1
        and (table := read_table_steps(trace, 0))
    ):
        times = np.concatenate([run.compute + run.update for run in table.runs])
        return times / 1e9, " + ".join(table.operations)
    if name is None:
        name = trace.operations[0] if len(trace.operations) == 1 else "step"
    chosen = trace.select(name)
    if chosen.any():
        if mark is not None:
            raise make_error(
                DataError,
                "E0804",
                f"mark has no effect: {name} is an operation, not a phase of a step",
                help="leave out mark",
            )
        positions = trace.part[chosen].astype(np.int64) * ENTRIES_PER_PART + trace.entry[chosen]
        zeros = np.searchsorted(np.sort(positions), trace.zeros.get(name, []))
        return np.insert(trace.duration_ns[chosen] / 1e9, zeros, 0.0), name
    if name not in PHASES:
        raise unknown_operation(trace, name)
    complete_steps = steps(trace, mark)
    values = complete_steps.phase(name)
    if not values.any():
        raise make_error(
            DataError,
            "E0804",
            f"no step of {trace.origin.path} holds any {name}",
            help=repr(complete_steps),
        )
    return np.asarray(values / 1e9), "step" if name == "step" else f"{name} per step"


def _version(path: Path) -> tuple[int, ...]:
    """Return a cache key for the file; zeros if it is missing, which the reader reports."""
    try:
        status = path.stat()
    except OSError:
        return 0, 0
    return status.st_dev, status.st_ino, status.st_mtime_ns, status.st_size


@lru_cache(maxsize=256)
def _fit_cached(
    path: Path, version: tuple[int, ...], request: _FitRequest, options: tuple[tuple[str, str], ...]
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
    handled = (ZERO_DURATION, CENSORING_IGNORED) if request.censored else ZERO_DURATION
    problems = (
        w
        for w in trace.warnings()
        if not w.startswith(handled) and f"pooled: {request.censored} " not in w
    )
    return replace(fitted, warnings=(*problems, *fitted.warnings))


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
def _read(path: Path, version: tuple[int, ...], options: tuple[tuple[str, str], ...]) -> Trace:
    return read(path, **dict(options))


def _problems(trace: Trace) -> str:
    return "; ".join(str(p) for p in trace.problems)
