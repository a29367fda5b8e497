"""Charts of the tail of a delay, which a distribution function hides just below 1.

The share of the values above each time, the survival function, is drawn on a logarithmic axis. An
exponential tail is then a straight line. Dashed lines meet the curve at the usual percentiles.
"""

import math
from collections.abc import Iterator, Sequence
from itertools import accumulate

from spn.core.formatting import label_with_unit, number, with_unit
from spn.core.measure import GRADIENT_AGE
from spn.core.result_table import ResultTable
from spn.viz.chart import Axis, Chart, Kind, Series

PERCENTILES = (50, 90, 99, 99.9)
# A percentile is interpolated only between times that differ by less than this share of the later.
MAX_STEP = 0.2
SMALLEST_SHARE = 1e-9  # Smaller ones are rounding errors of 1 - p.
MARGIN = 2.0  # the factor by which the axis extends below the smallest share


def list_tail_charts(table: ResultTable) -> tuple[Chart, ...]:
    """Chart the tail if a table is the distribution of a time, and has at least two points in it."""
    points: list[tuple[float, ...]]  # a time, the share above it, and any interval of that
    if "beyond" in table.details and table.rows:
        name = "time"
        unit, factor = table.unit(name)
        estimates = [row.measures[table.measure] for row in table]
        points = [
            (t / factor, 1 - e.value, *((1 - e.high, 1 - e.low) if e.confidence else ()))
            for t, e in zip(table[name], estimates, strict=True)
        ]
    elif table.details.get("expression") == GRADIENT_AGE:
        name, unit = GRADIENT_AGE, "s"
        bins = table.details["bins"]
        totals = accumulate(b["share"] for b in bins)
        points = [(b["high"], 1 - total) for b, total in zip(bins, totals, strict=True)]
    else:
        return ()
    times, shares, *_ = zip(*points, strict=True)
    visible = [point for point in points if point[1] > SMALLEST_SHARE]
    if len(visible) < 2:
        return ()
    x, y, *ends = zip(*visible, strict=True)
    low, high = ends or ((), ())
    # The markers of a line would call the sums of simulated bins exact.
    kind: Kind = "line" if name == "time" else "curve"
    curve = Series(name="", x=x, y=y, low=low, high=high, kind=kind)
    marks = list(_mark_percentiles(times, shares, unit))
    return (tail_chart([curve, *marks], Axis(title=label_with_unit(name, unit), low=0.0)),)


def tail_chart(series: Sequence[Series], x: Axis) -> Chart:
    """Chart some survival functions and marks, down to the smallest share of the first one."""
    least = min(*series[0].y, *(s.y[0] for s in series if s.kind == "limit"), 1.0)
    y = Axis(title="share above", log=True, low=least / MARGIN, high=1.5)
    return Chart(title="tail", x=x, y=y, series=tuple(series))


def mark_percentile(percentile: float, value: str, start: float, end: float) -> Series:
    """Return the line of a percentile across a chart. `value` is a text such as "= 2 s"."""
    share = 1 - percentile / 100
    return Series(name=f"p{percentile:g} {value}", kind="limit", x=(start, end), y=(share, share))


def _mark_percentiles(
    times: Sequence[float], shares: Sequence[float], unit: str
) -> Iterator[Series]:
    """Yield a line for each percentile that a survival function reaches."""
    end = max(filter(math.isfinite, times))
    for percentile in PERCENTILES:
        level = 1 - percentile / 100
        k = next((k for k, share in enumerate(shares) if share <= level), None)
        if k is None or times[k] > end:
            return
        time = times[k]
        if k and shares[k] > SMALLEST_SHARE and time - times[k - 1] <= MAX_STEP * time:
            part = math.log(level / shares[k]) / math.log(shares[k - 1] / shares[k])
            time -= part * (time - times[k - 1])
            value = f"≈ {number(float(f'{time:.2g}'))}"
        else:
            value = f"{'≤' if time else '='} {number(time)}"
        yield mark_percentile(percentile, with_unit(value, unit), 0.0, end)
