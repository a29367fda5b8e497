"""Fits from trace files: what ``fit("trace.json.gz", name="compute")`` in a model and ``spn fit
FILE`` call.
"""

from __future__ import annotations

from dataclasses import dataclass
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
from spn.traces.readers.csv_durations import flags
from spn.traces.readers.registry import read
from spn.traces.records import Trace
from spn.traces.steps import PHASES, steps, unknown_operation

# seconds: a record is whole nanoseconds, and a phase is cut at the rounded edges of several
RESOLUTION = 4e-9


def fit_file(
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
    """Fit a distribution, in seconds, to one operation or phase of a trace file.

    ``name``: an operation exactly as the trace calls it, or else a phase of the training steps:
    step, compute, communication, exposed (communication that neither compute nor update hides),
    update, local (step without exposed); see :class:`spn.traces.steps.Steps`. An operation comes
    before a phase of that name. Without a name: the only operation there is, or else the step.
    ``mark``: the operation with which every step begins, where the profiler left no marks.
    ``options`` go to the reader (CSV: column, unit). ``censored``: of a CSV file, the column that
    holds 1 for a duration that was cut short and 0 for a complete one. The rest as in
    :func:`spn.traces.fitting.fit`. The same file is not read or fitted twice in one process.

    Raises DataError: those of :func:`spn.traces.read` and :func:`spn.traces.fitting.fit`;
    E0803 nothing recorded; E0804 no such operation; E0805 no step marks.
    """
    where = Path(path)
    wish = _Wish(name, family, criterion, mark, seed, samples, method, zeros, censored, every)
    return _cached(where, _version(where), wish, tuple(sorted(options.items())))


@dataclass(frozen=True, slots=True)
class _Wish:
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
    """Seconds of an operation or phase of a trace in their order, and what they are called; see
    :func:`fit_file`.
    """
    if len(trace) == 0 and len(trace.mark_number) == 0:
        raise make_error(
            DataError, "E0803", f"{trace.origin.path} holds no durations", help=_problems(trace)
        )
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
        return np.asarray(trace.duration_ns[chosen] / 1e9), name
    if name not in PHASES:
        raise unknown_operation(trace, name)
    found = steps(trace, mark)
    values = found.phase(name)
    if not values.any():
        raise make_error(
            DataError, "E0804", f"no step of {trace.origin.path} holds any {name}", help=repr(found)
        )
    return np.asarray(values / 1e9), "step" if name == "step" else f"{name} per step"


def _version(path: Path) -> tuple[int, int]:
    """What changes when the file does; zeros where there is none (the reader tells)."""
    try:
        status = path.stat()
    except OSError:
        return 0, 0
    return status.st_mtime_ns, status.st_size


@lru_cache(maxsize=256)
def _cached(
    path: Path, version: tuple[int, int], wish: _Wish, options: tuple[tuple[str, str], ...]
) -> Fit:
    trace = _read(path, version, options)
    values, label = durations(trace, wish.name, wish.mark)
    cut = (
        None
        if wish.censored is None
        else _cut_short(path, label, wish.censored, values, dict(options))
    )
    zeros = np.zeros(trace.zeros.get(label, 0))  # the records hold none, the readers count them
    return fit(
        np.append(values, zeros),
        wish.family,
        wish.criterion,
        method=wish.method,
        zeros=wish.zeros,
        censored=None if cut is None else np.append(cut, zeros > 0),
        every=wish.every,
        seed=wish.seed,
        samples=wish.samples,
        resolution=RESOLUTION,
        source=f"{label} in {path.name}",
    )


def _cut_short(
    path: Path, operation: str, column: str, values: Floats, options: dict[str, str]
) -> Flags:
    """Which durations of a CSV file were cut short: those with a 1 in the column."""
    (source,) = open_sources(path)
    cut = np.array(flags(source, column, operation, options), dtype=bool)
    if len(cut) != len(values):
        raise make_error(
            DataError,
            "E0813",
            f"{path} is no table of durations, so that column {column} tells nothing of them",
        )
    return cut


@lru_cache(maxsize=4)
def _read(path: Path, version: tuple[int, int], options: tuple[tuple[str, str], ...]) -> Trace:
    return read(path, **dict(options))


def _problems(trace: Trace) -> str:
    return "; ".join(str(p) for p in trace.problems)
