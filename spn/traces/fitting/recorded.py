"""The complete durations or the timestamps of a file, for ``empirical`` and ``replay``."""

import os
from typing import Any

import numpy as np

from spn.core.arrays import Ints
from spn.core.immutable import immutable
from spn.traces.errors import make_meaning_error
from spn.traces.files import IN_ORDER, Options
from spn.traces.fitting.clean import validate_durations
from spn.traces.fitting.inputs import Selection, has_one_duration, look_up, select_durations
from spn.traces.records import (
    CHANGING_RATE,
    ENTRIES_PER_PART,
    POOLED_GROUPS,
    QUIET_DAYS,
    ZERO_DURATION,
    Trace,
)
from spn.traces.tables.censoring import require_complete

_MAX_SECONDS = 1e9  # the Unix time of 2001
_POOLING = (CHANGING_RATE, QUIET_DAYS, POOLED_GROUPS)


@immutable(kw_only=True, eq=False)
class Recorded:
    """Durations in recorded order, or points in time in ascending order.

    Attributes
    ----------
    nanoseconds : ndarray of int64, shape (n,)
        The values. Points in time have the same origin for every selection of rows.
    rows : ndarray of int64, shape (n,)
        The row of each value, which is the same for every column. In a table, it is the line.
    are_instants : bool
        Whether the values are points in time.
    warnings : tuple of str
        The defects of the file.
    pooling : tuple of str
        Further warnings, which apply only if the values are drawn independently.
    """

    nanoseconds: Ints
    rows: Ints
    are_instants: bool = False
    source: str
    warnings: tuple[str, ...] = ()
    pooling: tuple[str, ...] = ()

    @property
    def durations(self) -> Ints:
        """The durations, or the n - 1 times between the points in time."""
        return np.diff(self.nanoseconds) if self.are_instants else self.nanoseconds


def read_recorded(
    data: Any, name: str | None, mark: str | None, options: Options, *, is_pooled: bool = False
) -> Recorded:
    """Read a path, a Trace or a DataFrame, with the arguments of :func:`select_durations`.

    Only if `is_pooled` is the result's ``pooling`` complete, since its tests take time.
    Raises DataError (E0806) if some durations are unfinished, or seem to be.
    """
    options = require_complete(options)
    if isinstance(data, str | os.PathLike) and not is_pooled:
        options[IN_ORDER] = ""
    selected = select_durations(data, name, mark, options)
    trace, values, entries = selected.trace, selected.nanoseconds, selected.entries
    if trace is None or values is None:
        seconds = validate_durations(selected.durations)
        if seconds.max(initial=0.0) > _MAX_SECONDS:
            message = f"{seconds.max():.4g} s is too long for a duration, and may be a Unix time"
            raise make_meaning_error(message, help="convert timestamps with pandas.to_datetime")
        values = np.rint(seconds * 1e9).astype(np.int64)
        return Recorded(nanoseconds=values, rows=np.arange(len(values)) + 1, source=selected.source)
    _refuse_censored(selected, trace)
    warnings = trace.warnings(ignore=(*_POOLING, ZERO_DURATION))
    pooling = [text for text in trace.warnings(ignore=[ZERO_DURATION]) if text not in warnings]
    are_instants = all("arrivals" in part.about for part in trace.parts)
    if are_instants:
        values, rows = _merge_arrivals(trace)
    elif entries is None:
        rows = np.arange(len(values))
        if name is None and not (selected.source.startswith("step ") or has_one_duration(trace)):
            warnings.insert(0, f'a step is {selected.source}; choose with name = "…"')
    elif all("lines" in part.about for part in trace.parts):
        entries, values = _sort(entries, values)  # A trace is sorted by start time.
        rows = look_up(trace, "lines", entries)
        if len(trace.parts) > 1:
            rows += entries - entries % ENTRIES_PER_PART
    else:
        rows = entries
    return Recorded(
        nanoseconds=np.rint(values).astype(np.int64) if values.dtype.kind == "f" else values,
        rows=rows,
        are_instants=are_instants,
        source=selected.source,
        warnings=tuple(warnings),
        pooling=tuple(pooling),
    )


def _refuse_censored(selected: Selection, trace: Trace) -> None:
    if selected.censored is None or not selected.censored.any():
        return
    for part in trace.parts:
        if rows := part.about.get("open"):
            raise rows.make_question(part)
    message = f"{selected.source} has censored durations, which only a fit can use"
    raise make_meaning_error(message, help="use fit(…), or give censored = 0 if they are complete")


def _merge_arrivals(trace: Trace) -> tuple[Ints, Ints]:
    """Return the sorted points in time of all files, and their rows."""
    parts = [part.about["arrivals"] for part in trace.parts]
    if len(parts) == 1:
        return parts[0].instants, parts[0].lines
    rows = np.concatenate([k * ENTRIES_PER_PART + part.lines for k, part in enumerate(parts)])
    return _sort(np.concatenate([part.instants for part in parts]), rows)


def _sort(keys: Ints, values: Ints) -> tuple[Ints, Ints]:
    """Sort two arrays stably by the first."""
    order = np.argsort(keys, kind="stable") if (keys[1:] < keys[:-1]).any() else slice(None)
    return keys[order], values[order]
