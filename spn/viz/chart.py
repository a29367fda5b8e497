"""Chart descriptions shared by the matplotlib renderer and the HTML report."""

import math
from typing import Any, Literal

from spn.core.formatting import estimate, number
from spn.core.immutable import immutable
from spn.core.table import Align, Column, Table

NO_RESULT = "no result"
NO_INTERVAL = "no interval"

Kind = Literal[
    "line",
    "step",
    "cumulative",
    "curve",
    "points",
    "band",
    "ideal",
    "limit",
    "bars",
    "spans",
    "measured",
    "cells",
    "rings",
    "range",
]


@immutable(kw_only=True)
class Axis:
    """An axis whose ``title`` includes the unit, as in ``steps [1/s]``.

    ``whole`` restricts ticks to integers. The limits ``low`` and ``high`` default to the data
    range. On a map, ``ticks`` names the positions 0, 1, 2 and so on. With a ``focus`` of a centre
    and a width, the axis is linear near that centre and logarithmic further away.
    """

    title: str
    ticks: tuple[str, ...] = ()
    log: bool = False
    whole: bool = False
    low: float | None = None
    high: float | None = None
    focus: tuple[float, float] | None = None


@immutable(kw_only=True)
class Series:
    """A named data series.

    Attributes
    ----------
    low, high : tuple of float
        Interval bounds per point (NaN for exact values, infinite if unknown), or empty.
    gaps : tuple of str
        For each point whose ``y`` is NaN, a word such as "infinite" that says why. May be empty.
    labels, left, right : tuple
        If ``x`` is a measure, the setting of each point and the interval bounds of ``x``.
    kind : str
        "line" (markers and an interval band), "measured" (large markers),
        "curve", "step", "points", "band" (from ``low`` to
        ``high``), "ideal" (dashed reference line), "limit" (such a line with its name on it),
        "bars" (``x`` holds category indices),
        "cumulative" (a distribution function), "cells" (positions on a map, with ``labels``),
        "rings" (around points of other series) or "range" (a thick line between two points).
    colour : int, optional
        Index into the palette; by default the position in the chart.
    unstable : tuple of float
        The values of ``x`` at which the net had no steady state. Their range is shaded.
    """

    name: str
    x: tuple[float, ...]
    y: tuple[float, ...]
    low: tuple[float, ...] = ()
    high: tuple[float, ...] = ()
    gaps: tuple[str, ...] = ()
    labels: tuple[str, ...] = ()
    left: tuple[float, ...] = ()
    right: tuple[float, ...] = ()
    kind: Kind = "line"
    colour: int | None = None
    unstable: tuple[float, ...] = ()

    def marked(self) -> list[int]:
        """Return the indices of the points that have a tooltip."""
        return [
            i
            for i, y in enumerate(self.y)
            if self.kind in ("line", "measured") and math.isfinite(y)
        ]

    def estimated(self, i: int) -> bool:
        """Whether a point has an interval."""
        return bool(self.low) and not math.isnan(self.low[i])

    def is_unbounded(self, i: int) -> bool:
        """Whether a point is an estimate whose error has no bound."""
        return self.estimated(i) and math.isinf(self.high[i] - self.low[i])

    def name_gap(self, i: int) -> str:
        """Return what a table shows instead of a missing value."""
        return self.gaps[i] if self.gaps else NO_RESULT


@immutable(kw_only=True)
class Chart:
    """A single chart; a bar chart if it has ``categories``.

    Bars are grouped unless ``stacked``. ``flat`` makes them horizontal, with the first on top.
    A histogram ``is_binned``. If its bars are ranges, ``edges`` labels their ends.
    If its categories are consecutive integers, ``origin`` is the first.
    """

    title: str
    x: Axis
    y: Axis
    series: tuple[Series, ...]
    categories: tuple[str, ...] = ()
    stacked: bool = False
    flat: bool = False
    is_binned: bool = False
    edges: tuple[str, ...] = ()
    origin: int | None = None
    note: str = ""

    @property
    def colours(self) -> list[int]:
        """The index of each series into the palette."""
        return [i if s.colour is None else s.colour for i, s in enumerate(self.series)]


def table(chart: Chart) -> Table:
    """Tabulate a chart with one row per x value or category and one column per series."""
    if spans := [
        (s.name, *row)
        for s in chart.series
        if s.kind == "spans"
        for row in zip(s.x, s.low, s.high, strict=True)
    ]:
        listed = tuple(
            (chart.categories[int(x)], name, number(a, 4), number(b, 4)) for name, x, a, b in spans
        )
        return Table(tuple(map(Column, ("", "activity", "from", "to"))), listed, chart.title)
    if chart.x.ticks:
        cells_of_map = tuple(
            (chart.x.ticks[int(x)], chart.y.ticks[int(y)], s.name, label)
            for s in chart.series
            for x, y, label in zip(s.x, s.y, s.labels, strict=True)
        )
        headings = chart.x.title, chart.y.title, "best", "lead"
        return Table(tuple(map(Column, headings)), cells_of_map, chart.title)
    if points := tuple(
        (s.name, label, NO_RESULT if math.isnan(x) else number(x, 4), y)
        for s in chart.series
        if s.labels
        for label, x, y in zip(s.labels, s.x, _cells(s), strict=True)
    ):
        names = "", "setting", chart.x.title, chart.y.title
        return Table(tuple(map(Column, names)), points, chart.title)
    series = [s for s in chart.series if s.kind not in ("ideal", "limit", "rings")]
    keys = list(dict.fromkeys(x for s in series for x in s.x))
    if not chart.categories:
        keys.sort()
    head = Column("") if chart.categories else Column(chart.x.title, Align.RIGHT)
    cells = [dict(zip(s.x, _cells(s), strict=True)) for s in series]
    rows = tuple(
        (
            chart.categories[int(x)] if chart.categories else number(x),
            *(c.get(x, "") for c in cells),
        )
        for x in keys
    )
    titles = [_name_column(chart, s) if series[1:] else chart.y.title for s in series]
    return Table((head, *(Column(title, Align.RIGHT) for title in titles)), rows, chart.title)


def _name_column(chart: Chart, s: Series) -> str:
    return ": ".join(filter(None, (s.name, chart.y.title)))


def tooltips(chart: Chart) -> list[dict[str, Any]]:
    """Return the name of each series and a text for each of its :meth:`~Series.marked` points."""
    result = []
    for s in chart.series:
        cells = _cells(s)
        tips = [
            f"{_name_column(chart, s)} = {cells[i]} at {chart.x.title} = {number(s.x[i])}"
            for i in s.marked()
        ]
        result.append({"name": s.name, "tips": tips})
    return result


def _cells(s: Series) -> list[str]:
    if s.kind == "band":
        return [f"{number(a, 4)} to {number(b, 4)}" for a, b in zip(s.low, s.high, strict=True)]
    return [_format_point(s, i) for i in range(len(s.y))]


def _format_point(s: Series, i: int) -> str:
    if math.isnan(s.y[i]):
        return s.name_gap(i)
    if s.is_unbounded(i):
        return f"{number(s.y[i], 5)} ({NO_INTERVAL})"
    if not s.estimated(i):
        return estimate(s.y[i], None, _count_digits(s.y))[0]
    half_width = (s.high[i] - s.low[i]) / 2
    value, width = estimate(s.y[i], half_width, 5)
    if not math.isclose(s.high[i] - s.y[i], half_width, rel_tol=0.01):
        low, high = (estimate(end[i], half_width, 5)[0] for end in (s.low, s.high))
        return f"{value} ({low} to {high})"
    return f"{value} ± {width}" if width else value


def _count_digits(values: tuple[float, ...]) -> int:
    """Return 5, or more if the ends of a curve, such as 99.9991 and 99.9998, would look alike."""
    first = values[0]
    last = values[-1]
    if math.isclose(first, last, rel_tol=1e-3) and not math.isclose(first, last, rel_tol=1e-9):
        return 3 + math.ceil(math.log10(abs(first / (last - first))))
    return 5
