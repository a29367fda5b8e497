"""Chart descriptions shared by the matplotlib renderer and the HTML report."""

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
    """An axis whose ``title`` includes the unit, as in ``steps [1/s]``.

    ``whole`` restricts ticks to integers. The limits ``low`` and ``high`` default to the data
    range.
    """

    title: str
    log: bool = False
    whole: bool = False
    low: float | None = None
    high: float | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Series:
    """A named data series.

    Attributes
    ----------
    low, high : tuple of float
        Interval bounds per point (NaN for exact values), or empty.
    kind : str
        "line" (with markers), "curve" (without), "step", "points", "band" (from ``low`` to
        ``high``), "ideal" (dashed reference line) or "bars" (``x`` holds category indices).
    rings : tuple of int
        Indices of the points to circle.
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
    """A single chart; a bar chart if it has ``categories``.

    Bars are grouped unless ``stacked``. ``flat`` makes them horizontal, with the first on top.
    ``ringed`` and ``interval`` are the legend labels for circled points and error bars.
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
        """Return JSON-compatible data, with None for non-finite numbers."""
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
    """Round to ten digits and replace non-finite values by None."""
    return [float(f"{v:.10g}") if math.isfinite(v) else None for v in values]


def table(chart: Chart) -> Table:
    """Tabulate a chart with one row per x value or category and one column per series."""
    series = [s for s in chart.series if s.kind != "ideal"]
    keys = list(dict.fromkeys(x for s in series for x in s.x))
    if not chart.categories:
        keys.sort()
    heads = [
        Column(
            chart.x.title if not chart.categories else "",
            Align.LEFT if chart.categories else Align.RIGHT,
        )
    ]
    cells = [dict(zip(s.x, _cells(s), strict=True)) for s in series]
    rows = tuple(
        (
            chart.categories[int(x)] if chart.categories else number(x),
            *(c.get(x, "") for c in cells),
        )
        for x in keys
    )
    return Table(
        (*heads, *(Column(s.name or chart.y.title, Align.RIGHT) for s in series)), rows, chart.title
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


def subsample_indices(count: int, limit: int) -> Sequence[int]:
    """Return up to ``limit`` evenly spaced indices, including the first and last."""
    if count <= limit:
        return range(count)
    return sorted({round(k * (count - 1) / (limit - 1)) for k in range(limit)})
