"""Summary statistics of the durations of an operation or phase."""

from collections.abc import Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray

from spn.core.arrays import Floats
from spn.core.expr.dimensions import TIME
from spn.core.formatting import number, quantity
from spn.core.table import Align, Column, Table

CLOCK_TOLERANCE = 0.03  # relative difference between step times and timestamps that is reported
TIMER_TOLERANCE = 0.1  # relative difference above which two timers are reported to disagree
MIN_RISES = 4  # Five durations are in rising order once in 120 times.
MIN_RESTARTS = 20  # with fewer, independent times can rise twice as often as they fall
NAME_END = 22  # characters kept at each end of a long name; kernel names differ at the end


def duration_statistics(name: str, nanoseconds: NDArray[Any]) -> dict[str, Any]:
    """Return the count, the total and mean in seconds, and the coefficient of variation."""
    n = len(nanoseconds)
    mean = float(nanoseconds.mean()) if n else 0.0
    cv = float(nanoseconds.std()) / mean if mean else 0.0
    return {"name": name, "count": n, "total": n * mean / 1e9, "mean": mean / 1e9, "cv": cv}


def is_running_total(values: Sequence[float]) -> bool:
    """Return whether times are cumulative, possibly starting again every three or more lines."""
    changes = np.diff(values)
    rises = int((changes > 0).sum())
    falls = int((changes < 0).sum())
    # A short rise can be a coincidence, unless the time more than doubles or is a Unix time.
    is_clear = rises > 0 and (max(values) > 2 * values[0] or 1e9 < values[0] < 2e9)
    if rises >= 5 * falls + (3 if is_clear else 20):
        return True
    # After each of many restarts, a total holds one step, which is also what it usually rises by.
    restarts = np.asarray(values)[1:][changes < 0]
    steps = changes[changes > 0]
    is_periodic = falls >= MIN_RESTARTS and rises >= 2 * falls - 1
    return is_periodic and bool(np.median(restarts) < 1.5 * np.quantile(steps, 0.25))


def may_be_either(values: Floats, steps: Floats) -> bool:
    """Return whether times at these step numbers may be a running total as well as rising durations."""
    known = np.isfinite(values) & np.isfinite(steps)
    values, steps = values[known], steps[known]
    changes, gaps = np.diff(values), np.diff(steps)
    rises = (changes > 0) & (gaps > 0)
    if rises.sum() < 2 or values[0] > 1e9:  # a Unix time
        return False
    # The clock of a resumed job starts high, but about where its step number implies.
    expected = steps[0] * np.median(changes[rises] / gaps[rises])
    fits_steps = expected / 2 <= values[0] <= 2 * expected
    if not is_running_total(values.tolist()):
        return bool((changes >= 0).all() and (fits_steps or rises.sum() >= MIN_RISES))
    # A clock falls only when it starts again.
    dips = (changes < 0) & (gaps > 0) & (values[1:] > 0.75 * values[:-1])
    return bool(dips.any() or (values.max() <= 2 * values[0] and values[0] > 2 * expected))


def differentiate_total(totals: Floats, steps: Floats) -> Floats:
    """Convert running totals at the given step numbers to times per step, or NaN at a restart.

    Entries much closer than usual are skipped, so that ten single steps at the start do not
    outweigh later blocks of 100. Entries between two ticks of a coarse clock share their time.
    """
    gaps, counts = np.unique(np.diff(steps), return_counts=True)
    recurring = (counts > 2) & (gaps > 0)
    usual = gaps[np.where(recurring, gaps * counts, 0).argmax()] if recurring.any() else 1
    times = np.full(len(totals), np.nan)
    previous = 0
    waiting = []
    for i in np.flatnonzero(np.isfinite(totals)).tolist():
        gap = steps[i] - steps[previous]
        if 0 <= gap < usual / 2:
            continue
        waiting.append(i)
        if increase := totals[i] - totals[previous]:
            if increase > 0 and gap > 0:
                times[waiting] = increase / gap
            previous = i
            waiting = []
    return times


def statistics_table(records: list[dict[str, Any]], heading: str, title: str) -> Table:
    """Tabulate results of :func:`duration_statistics`."""
    numbers = (Column(name, Align.RIGHT) for name in ("count", "total", "mean"))
    rows = tuple(
        (
            _abbreviate(r["name"]),
            f"{r['count']:,}",
            quantity(r["total"], TIME, 4),
            quantity(r["mean"], TIME, 4),
            number(r["cv"], 3),
            r.get("kind", ""),
        )
        for r in records
    )
    kind = Column("kind" if any(r.get("kind") for r in records) else "")
    return Table((Column(heading), *numbers, Column("cv", Align.POINT), kind), rows, title)


def _abbreviate(name: str) -> str:
    return name if len(name) <= 2 * NAME_END else f"{name[: NAME_END - 1]}…{name[-NAME_END:]}"
