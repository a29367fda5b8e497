"""Charts as data: what a plot shows, apart from who draws it: matplotlib into files
(:mod:`spn.viz.render_chart`), a script into pages.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal

from spn.core.formatting import estimate, number
from spn.core.result import value_to_json
from spn.core.table import Align, Column, Table

Kind = Literal["line", "step", "curve", "points", "band", "ideal", "bars"]


@dataclass(frozen=True, slots=True, kw_only=True)
class Axis:
    """``title`` with the unit in brackets: ``steps [1/s]``. ``whole``: only integers are labelled.
    ``low`` and ``high`` fix the ends, None leaves them to the data.
    """

    title: str
    log: bool = False
    whole: bool = False
    low: float | None = None
    high: float | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Series:
    """Points of one name. ``low`` and ``high`` (empty, or as long as ``y``) are the ends of
    intervals, nan where a value is exact.

    ``kind``: line (with markers), step (each value holds until the next point), curve (without
    markers), points, band (from ``low`` to ``high``), ideal (a reference, grey and dashed), or
    bars, whose ``x`` count the categories of the chart from 0. ``rings`` are the numbers of points
    to be ringed.
    """

    name: str
    x: tuple[float, ...]
    y: tuple[float, ...]
    low: tuple[float, ...] = ()
    high: tuple[float, ...] = ()
    kind: Kind = "line"
    rings: tuple[int, ...] = ()

    def estimated(self, i: int) -> bool:
        """Whether a point has an interval."""
        return bool(self.low) and not math.isnan(self.low[i])


@dataclass(frozen=True, slots=True, kw_only=True)
class Chart:
    """A plot. With ``categories`` it is one of bars: side by side, or ``stacked``; ``flat`` lays
    them on their side (the axis ``y`` is then the horizontal one, and the first category on top).
    ``ringed`` says what a ring means, ``interval`` what the bars of points do, and ``note`` is for
    those who read the chart.
    """

    title: str
    x: Axis
    y: Axis
    series: tuple[Series, ...]
    categories: tuple[str, ...] = ()
    stacked: bool = False
    flat: bool = False
    ringed: str = ""
    interval: str = "interval"
    note: str = field(default="")

    def to_dict(self) -> dict[str, Any]:
        """Plain data for JSON; what is no finite number is null."""
        data = {
            name: getattr(self, name)
            for name in ("title", "categories", "stacked", "flat", "ringed", "interval", "note")
        }
        axes = {
            name: {k: value_to_json(getattr(a, k)) for k in a.__slots__}
            for name, a in (("x", self.x), ("y", self.y))
        }
        return {
            **data,
            "categories": list(self.categories),
            **axes,
            "series": [_series(s) for s in self.series],
        }


def _series(s: Series) -> dict[str, Any]:
    numbers = {name: _finite(getattr(s, name)) for name in ("x", "y", "low", "high")}
    return {"name": s.name, "kind": s.kind, "rings": list(s.rings), **numbers}


def _finite(values: Iterable[float]) -> list[float | None]:
    """Ten digits are more than any screen has points."""
    return [float(f"{v:.10g}") if math.isfinite(v) else None for v in values]


def table(chart: Chart) -> Table:
    """The figures behind a chart: a row a point of the horizontal axis or a category, a column a
    series.
    """
    shown = [s for s in chart.series if s.kind != "ideal"]
    keys = list(dict.fromkeys(x for s in shown for x in s.x))
    if not chart.categories:
        keys.sort()
    heads = [
        Column(
            chart.x.title if not chart.categories else "",
            Align.LEFT if chart.categories else Align.RIGHT,
        )
    ]
    cells = [dict(zip(s.x, _cells(s), strict=True)) for s in shown]
    rows = tuple(
        (
            chart.categories[int(x)] if chart.categories else number(x),
            *(c.get(x, "") for c in cells),
        )
        for x in keys
    )
    return Table(
        (*heads, *(Column(s.name or chart.y.title, Align.RIGHT) for s in shown)), rows, chart.title
    )


def _cells(s: Series) -> list[str]:
    if s.kind == "band":
        return [f"{number(a, 4)} to {number(b, 4)}" for a, b in zip(s.low, s.high, strict=True)]
    return [
        _cell(y, (s.high[i] - s.low[i]) / 2 if s.estimated(i) else None) for i, y in enumerate(s.y)
    ]


def _cell(y: float, half_width: float | None) -> str:
    shown, width = estimate(y, half_width, 5)
    return f"{shown} ± {width}" if width else shown


def thinned(count: int, most: int) -> Sequence[int]:
    """At most about ``most`` of so many indices, evenly, the first and the last among them."""
    if count <= most:
        return range(count)
    return sorted({round(k * (count - 1) / (most - 1)) for k in range(most)})
