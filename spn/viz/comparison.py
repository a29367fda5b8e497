"""Charts that only a comparison has: a map of the best model, and distributions of staleness."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from itertools import count
from typing import Any

import numpy as np

from spn.core.formatting import label_with_unit, number, percent
from spn.core.measure import STALENESS
from spn.core.result_table import MODEL, ResultTable, Row
from spn.viz.chart import Axis, Chart, Series

MAX_CURVES = 8  # with more rows than this, each model shows only its last one
SHOWN_SHARE = 0.999  # The axis ends where every curve has reached this share.


def list_maps(table: ResultTable) -> list[Chart]:
    """Return the map of the best model, if several are compared over exactly two parameters."""
    varied = [name for name in table.varying if name != MODEL]
    if len(varied) != 2 or "leaders" not in table.details or table.x:
        return []
    columns, rows = (_list_values(table, name) for name in varied)
    cells: dict[str, list[tuple[int, int, str]]] = {model: [] for model in table[MODEL]}
    for entry in table.details["leaders"]:
        point = entry["parameters"]
        if point[varied[0]] in columns and point[varied[1]] in rows:
            position = columns.index(point[varied[0]]), rows.index(point[varied[1]])
            for model in entry["models"]:
                cells[model].append((*position, _describe_lead(table, point, entry["models"])))
    series = []
    for colour, (model, own) in enumerate(cells.items()):
        if own:
            x, y, labels = zip(*own, strict=True)
            series.append(Series(name=model, x=x, y=y, labels=labels, kind="cells", colour=colour))
    is_percentage = table.measures[table.measure].unit == "%"
    label = "A number of percentage points (pt)" if is_percentage else "A percentage"
    chart = Chart(
        title=f"best model by {table.measure}",
        x=_create_axis(table, varied[0], columns),
        y=_create_axis(table, varied[1], rows),
        series=tuple(series),
        note=f"{label} is the lead of the best model over the second best. In a tie, the models "
        "cannot be told apart, and ? marks a missing result.",
    )
    return [chart]


def _list_values(table: ResultTable, name: str) -> list[Any]:
    values = list(dict.fromkeys(table[name]))
    is_numeric = all(isinstance(value, int | float) for value in values)
    return sorted(values) if is_numeric else values


def _create_axis(table: ResultTable, name: str, values: Sequence[Any]) -> Axis:
    ticks = tuple(table.format_coordinate(name, value) for value in values)
    return Axis(title=label_with_unit(name, table.unit(name)[0]), ticks=ticks)


def _describe_lead(table: ResultTable, point: Mapping[str, Any], best: Sequence[str]) -> str:
    """Return "tie", or by how much the best model differs from the second, as in "+12 %"."""
    if len(best) > 1:
        return "tie"
    values = {row[MODEL]: row[table.measure] for row in table.select(**point)}
    value = values.pop(best[0])
    second = min(values.values(), key=lambda other: abs(other - value))
    sign = "+" if value > second else "−"
    if table.measures[table.measure].unit == "%":
        return f"{sign}{number(100 * abs(value - second), 2)} pt"
    if not second:
        return ""
    return sign + percent(abs(value / second - 1), 2)


def list_staleness_charts(table: ResultTable) -> list[Chart]:
    """Return the distribution functions of staleness in one chart, if the rows have them."""
    rows = [row for row in table if MODEL in row.coordinates and _get_shares(row)]
    if not rows or STALENESS not in table.measures:
        return []
    if len(rows) > MAX_CURVES:
        rows = list({row.coordinates[MODEL]: row for row in rows}.values())
    distributions = [np.cumsum(_get_shares(row)) for row in rows]
    end = 1 + max(int(np.searchsorted(at_most, SHOWN_SHARE)) for at_most in distributions)
    # Equal curves, such as those of synchronous mechanisms, would hide each other.
    rows_by_curve = defaultdict(list)
    for row, at_most in zip(rows, distributions, strict=True):
        shown = at_most[np.minimum(np.arange(end + 1), len(at_most) - 1)]
        rows_by_curve[tuple(shown.tolist())].append(row)
    x = (0.0, *map(float, range(end + 1)))  # Each curve rises from 0 at the left.
    models = list(dict.fromkeys(table[MODEL]))
    spare_colours = count(len(models))
    series: list[Series] = []
    for curve, own in rows_by_curve.items():
        name = "\n".join(_name_row(table, row) for row in own)
        # The first curve of a model keeps the colour that the model has in the other charts.
        colour = models.index(own[0][MODEL])
        if any(s.colour == colour for s in series):
            colour = next(spare_colours)
        series.append(Series(name=name, x=x, y=(0.0, *curve), kind="cumulative", colour=colour))
    chart = Chart(
        title="distribution of staleness",
        x=Axis(title="staleness [updates]", whole=True),
        y=Axis(title="cumulative share of gradients", low=0.0, high=1.02),
        series=tuple(series),
        note="Only applied gradients count.",
    )
    return [chart]


def _name_row(table: ResultTable, row: Row) -> str:
    named = {MODEL, *table.varying}
    return table.label(row.coordinates, named)


def _get_shares(row: Row) -> list[float]:
    shares: list[float] = row.result.details.get(STALENESS, []) if row.result else []
    return shares
