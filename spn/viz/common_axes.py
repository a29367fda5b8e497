"""Charts of one measure in several models, on equal axes so that they can be compared by eye."""

import math
from collections.abc import Sequence
from dataclasses import replace
from itertools import chain

from spn.core.result_table import ResultTable
from spn.viz.chart import Axis, Chart
from spn.viz.plot import format_edges, table_charts
from spn.viz.tails import list_tail_charts

HEADROOM = 0.05  # of the range of the values, as matplotlib leaves by default


def choose_common_bins(tables: Sequence[ResultTable]) -> list[int]:
    """Return edges that suit several histograms of counts, or none if each value has its own bin."""
    bins = [b for table in tables for b in table.details.get("bins", ())]
    closed = [b for b in bins if math.isfinite(b["high"] - b["low"])]
    if len(tables) == 1 or all(b["single"] for b in closed):
        return []
    end = math.ceil(max(b["high"] for b in closed)) + 1
    width = math.ceil(end / max(len(table) for table in tables))
    return list(range(0, end + width, width))


def share_axes(tables: Sequence[ResultTable], titles: Sequence[str]) -> tuple[Chart, ...]:
    """Chart the only measure of each table, with its summary as the note.

    Histograms must be of counts, in bins of one width. Titles are used only for several charts.
    """
    charts = [
        replace(table_charts(_convert_units(table, tables[0]))[0], note=" ".join(table.summary))
        for table in tables
    ]
    if len(charts) == 1:
        return tuple(charts)
    charts = [
        replace(chart, title=title, note=chart.note and f"{title}: {chart.note}")
        for chart, title in zip(charts, titles, strict=True)
    ]
    if all(chart.is_binned for chart in charts):
        charts = _align_bins(charts, tables)
    series = [s for chart in charts for s in chart.series]
    is_binned = charts[0].is_binned
    heights = [y for s in series for y in chain(s.y, s.low, s.high)]
    if is_binned or all(chart.y.low is not None for chart in charts):
        heights.append(0.0)  # Bars, and curves whose own axes start at zero, keep that baseline.
    y_axis = _span(charts[0].y, heights)
    x_axis = charts[0].x if is_binned else _span(charts[0].x, [x for s in series for x in s.x])
    return tuple(replace(chart, x=x_axis, y=y_axis) for chart in charts)


def share_tails(tables: Sequence[ResultTable], titles: Sequence[str]) -> tuple[Chart, ...]:
    """Chart the tails of those tables that are distributions of a time, on equal axes."""
    charts = [
        replace(chart, title=f"{title}: {chart.title}" if tables[1:] else chart.title)
        for table, title in zip(tables, titles, strict=True)
        for chart in list_tail_charts(_convert_units(table, tables[0]))
    ]
    if not charts:
        return ()
    x_axis = _span(charts[0].x, [x for chart in charts for s in chart.series for x in s.x])
    y_axis = min((chart.y for chart in charts), key=lambda axis: axis.low or 0.0)
    return tuple(replace(chart, x=x_axis, y=y_axis) for chart in charts)


def _convert_units(table: ResultTable, first: ResultTable) -> ResultTable:
    """Show a table in the units of the `first`, although its model may have declared others."""
    (name, shown), *_ = first.measures.items()
    if name not in table.measures or table.measures[name].base_unit != shown.base_unit:
        return table
    rows = tuple(
        replace(
            row, result=replace(row.result, measures={name: row.measures[name].in_unit_of(shown)})
        )
        for row in table
        if row.result
    )
    return replace(table, rows=rows, units={**table.units, **first.units})


def _span(axis: Axis, values: Sequence[float]) -> Axis:
    """Return a linear axis that covers all finite values, with a margin."""
    finite = list(filter(math.isfinite, values)) or [0.0]
    low = min(finite)
    high = max(finite)
    margin = HEADROOM * ((high - low) or abs(high) or 1.0)
    return Axis(title=axis.title, low=low - margin if low else 0.0, high=high + margin)


def _align_bins(charts: Sequence[Chart], tables: Sequence[ResultTable]) -> list[Chart]:
    """Give all histograms the bins from the lowest to the highest of any, and one for open tails."""
    bins = [b for table in tables for b in table.details["bins"]]
    closed = [b for b in bins if math.isfinite(b["high"])] or bins
    is_single = closed[0]["single"]
    width = 1 if is_single else round(closed[0]["high"] - closed[0]["low"])
    lows = range(
        round(min(b["low"] for b in bins)), round(max(b["low"] for b in closed)) + 1, width
    )
    common = [{"low": low, "high": low + width, "single": is_single} for low in lows]
    names = [str(low) if is_single else f"{low} to < {low + width}" for low in lows]
    if closed != bins:
        common.append({"low": lows[-1] + width, "high": math.inf, "single": False})
    aligned = []
    for chart, table in zip(charts, tables, strict=True):
        own = table.details["bins"]
        x = tuple(len(lows) if math.isinf(b["high"]) else (b["low"] - lows[0]) / width for b in own)
        tail = [chart.categories[-1] if x[-1] == len(lows) else "more"] if closed != bins else []
        series = (replace(chart.series[0], x=x),)
        aligned.append(
            replace(chart, series=series, categories=(*names, *tail), edges=format_edges(common))
        )
    return aligned
