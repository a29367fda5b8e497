"""Columns and sentences that are computed from a table of one main measure."""

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import accumulate
from numbers import Real

from spn.core.errors import ModelError, make_error, require, suggest
from spn.core.formatting import count, difference_unit, join_names, percent
from spn.core.note import Note, NoteKind, merge_notes
from spn.core.result import Estimate, Result
from spn.core.result_table import MODEL, ResultTable, Row
from spn.experiments.paired import linear_combination

PLATEAU = 0.05  # a curve has saturated once it stays within this fraction of its maximum
CORRECTED = Note(
    "control variates have removed noise from the differences and ratios; if you compute them from "
    "the table, you get less precise numbers"
)


def is_scaling(table: ResultTable, over: str) -> bool:
    """Return whether the measure is a rate and the coordinate a positive count that varies."""
    return (
        over in table.varying
        and any("/" in row.measures[table.measure].unit for row in table.rows if row.result)
        and all(
            isinstance(x := row.coordinates[over], int) and x > 0
            for row in table.rows
            if row.result
        )
    )


def add_efficiency(table: ResultTable, over: str) -> ResultTable:
    """Add the measure per unit of a coordinate, relative to the smallest point of each curve."""
    columns = {}
    for _, rows in table.along(over):
        curve = [(row.coordinates[over], row.result, id(row)) for row in rows if row.result]
        curve.sort(key=lambda point: point[0])
        for x, result, key in curve:
            ratio = _ratio(result, curve[0][1], table.measure)
            columns[key] = {"efficiency": ratio.scaled(curve[0][0] / x)}
    return _add_columns(table, lambda row: columns[id(row)])


def add_differences(table: ResultTable, along: str) -> ResultTable:
    """Add the difference from, and ratio to, the first row along a coordinate.

    Within each group of rows, the intervals of the differences hold simultaneously.
    """
    columns = {}
    sentences = []
    is_corrected = False
    baseline = table.label({along: table[along][0]})
    for _, (base, *others) in table.along(along):
        for row in others:
            if base.result and row.result:
                gap = linear_combination(
                    [(1, row.result), (-1, base.result)],
                    table.measure,
                    len(others),
                    may_correct=True,
                )
                plain = row.result[table.measure] - base.result[table.measure]
                is_corrected |= abs(gap.value - plain) > 0
                gap = replace(gap, unit=difference_unit(gap.unit))
                ratio = _ratio(row.result, base.result, table.measure, len(others))
                columns[id(row)] = {"difference": gap, "ratio": ratio}
                label = table.label(
                    {
                        name: row.coordinates[name]
                        for name in table.varying
                        if name in row.coordinates
                    }
                )
                sentences.append(f"{describe_gap(table.measure, gap, label, baseline)}.")
    gaps = [column["difference"] for column in columns.values()]
    # The rows already have a note if a value did not converge.
    doubts = [
        Note(gap.note, NoteKind.ROUGH_INTERVAL)
        for gap in gaps
        if gap.note and not gap.is_provisional
    ]
    remarks = [CORRECTED] if is_corrected else []
    table = replace(table, notes=merge_notes([*table.notes, *doubts, *remarks]))
    if len(sentences) != 1:
        sentences = [f"Differences and ratios are relative to {baseline}."]
    return _add_columns(table, lambda row: columns.get(id(row), {})).annotate(*sentences)


def describe_gap(measure: str, gap: Estimate, name: str, baseline: str) -> str:
    """Describe a difference, as in "steps is 3.865/s higher for ring than for async_ps"."""
    gap = replace(gap, digits=4, unit=difference_unit(gap.unit))
    if math.isnan(gap.value):
        return (
            f"{name} cannot be compared with {baseline}, because a value of {measure} is undefined"
        )
    if gap.low <= 0 <= gap.high:
        if gap.confidence:
            return f"{measure} does not differ significantly between {name} and {baseline} (difference: {gap})"
        return f"{measure} is the same for {name} as for {baseline}"
    change = f"{gap} higher" if gap.value > 0 else f"{gap.scaled(-1)} lower"
    return f"{measure} is {change} for {name} than for {baseline}"


def add_cost(table: ResultTable, prices: Mapping[str, float]) -> ResultTable:
    """Add the cost of a million units of a rate, from hourly prices of parameters or measures."""

    def amounts(row: Row) -> dict[str, float]:
        parameters = (
            row.result.provenance.parameters if row.result and row.result.provenance else {}
        )
        return {**parameters, **{name: e.value for name, e in row.measures.items()}}

    def cost(row: Row) -> dict[str, Estimate]:
        rate = row.measures[table.measure]
        require("/" in rate.unit, "a measure with prices", "a rate", table.measure)
        per_second = sum(p * amounts(row).get(name, 0.0) for name, p in prices.items()) / 3600
        estimate = rate.scaled(1e6 * per_second / rate.value**2 if rate.value else math.nan)
        priced = (
            price * (row.measures[n].error or 0) for n, price in prices.items() if n in row.measures
        )
        if spread := sum(priced) / 3600:  # Adding the errors allows for any correlation.
            error = (estimate.error or 0) + 1e6 * spread / abs(rate.value or math.nan)
            inexact = max(row.measures.values(), key=lambda e: e.confidence or 0)
            estimate = replace(
                estimate, error=error, kind=inexact.kind, confidence=inexact.confidence
            )
        return {"cost": replace(estimate, unit=f"per million {table.measure}", unit_factor=1.0)}

    names = dict.fromkeys(name for row in table.rows for name in amounts(row))
    for name, price in prices.items():
        require(isinstance(price, Real) and price >= 0, "a price", "a non-negative number", price)
        if name not in names:
            message = f"{name} has a price but is not a parameter or measure"
            raise make_error(ModelError, "E0201", message, help=suggest(name, names))
        lacking = (r.coordinates[MODEL] for r in table.rows if r.result and name not in amounts(r))
        if models := list(dict.fromkeys(lacking)):
            note = (
                f"there is no {name} in {join_names(models)}, whose cost therefore omits its price"
            )
            table = replace(table, notes=(*table.notes, Note(note)))
    return _add_columns(table, cost)


def _add_columns(
    table: ResultTable, compute: Callable[[Row], Mapping[str, Estimate]]
) -> ResultTable:
    taken = table.measures
    rows = list(table.rows)
    for i, row in enumerate(rows):
        if row.result:
            derived = {f"derived {n}" if n in taken else n: e for n, e in compute(row).items()}
            rows[i] = row.with_measures(derived)
    return replace(table, rows=tuple(rows))


def _ratio(result: Result, base: Result, measure: str, comparisons: int = 1) -> Estimate:
    """Estimate a ratio, with its error by the delta method."""
    scale = 1 / base[measure] if base[measure] else math.nan
    ratio = result[measure] / base[measure] if base[measure] else math.nan
    linear = linear_combination(
        [(scale, result), (-ratio * scale, base)], measure, comparisons, may_correct=True
    )
    error = None if result is base else linear.error
    if error and linear.confidence:  # The sum is 0, unless control variates have corrected it.
        ratio += linear.value
    return replace(linear, value=ratio, error=error, unit="", unit_factor=1.0, digits=3, note="")


def _is_below(first: Estimate, second: Estimate) -> bool:
    """Return whether one value is lower than another by more than their errors and rounding."""
    return first.high < second.low and not math.isclose(first.value, second.value, rel_tol=1e-9)


def _name_trend(curve: Sequence[Estimate]) -> str:
    """Return "rises" or "falls" if no two points of a curve contradict that, and else "goes"."""
    for verb, ordered in (("rises", curve), ("falls", curve[::-1])):
        highest = accumulate(ordered, partial(max, key=lambda e: e.low))
        if _is_below(ordered[0], ordered[-1]) and not any(
            map(_is_below, ordered, highest, strict=True)
        ):
            return verb
    return "goes"


def describe_curves(table: ResultTable, over: str) -> ResultTable:
    """Describe each curve by its ends, any extreme between them, and where it saturates."""
    sentences = []
    saturation = {}
    scaling = is_scaling(table, over)
    for others, rows in table.along(over):
        points = {r.coordinates[over]: r.measures[table.measure] for r in rows if r.result}
        numeric = sorted(x for x in points if isinstance(x, int | float))
        xs = [x for x in numeric if math.isfinite(points[x].value)]
        if len(xs) < 2:
            continue
        peak = max(xs, key=lambda x: points[x].value)
        named = {x: f"{replace(points[x], digits=4)} at {table.label({over: x})}" for x in xs}
        floor = points[peak].value - PLATEAU * abs(points[peak].value)
        knee = next(
            (x for k, x in enumerate(xs[:-1]) if all(points[z].low >= floor for z in xs[k:])), None
        )
        # Neighbours on a fine grid are close even if the curve is still rising.
        saturated = scaling and knee is not None and xs[-1] >= (1 + 4 * PLATEAU) * knee
        verb = _name_trend([points[x] for x in xs])
        curve = table.label({name: x for name, x in others.items() if name in table.varying})
        subject = f"For {curve}, the measure" if curve else "The measure"
        sentence = f"{subject} `{table.measure}` {verb} from {named[xs[0]]} to {named[xs[-1]]}"
        printed = {str(replace(points[x], digits=4)) for x in xs}
        if verb == "goes" and len(printed) == 1:
            scope = "all these" if xs == numeric else len(xs)
            sentence = (
                f"{subject} `{table.measure}` is {printed.pop()} for {scope} values of {over}"
            )
        elif saturated:
            sentence += (
                f", and is within {percent(PLATEAU)} of its maximum at the values tried from "
                f"{table.label({over: knee})} on"
            )
        ends = points[xs[0]], points[xs[-1]]
        trough = min(xs, key=lambda x: points[x].value)
        extremes = []
        if all(_is_below(points[trough], end) for end in ends):
            extremes.append(f"the lowest is {named[trough]}")
        if all(_is_below(end, points[peak]) for end in ends) and not saturated:
            extremes.append(f"the highest is {named[peak]}")
        if extremes:
            scope = "points tried" if xs == numeric else "finite points"
            sentence += f". Of the {len(xs)} {scope}, {', and '.join(extremes)}"
        if infinite := [x for x in numeric if points[x].value == math.inf]:
            sentence += f". It is infinite at {table.label({over: infinite[0]})}"
            if len(infinite) > 1:
                sentence += f" and at {count(len(infinite) - 1, 'larger value')}"
        sentences.append(f"{sentence}.")
        saturation[table.label(others)] = knee if saturated else None
    return table.annotate(*sentences, saturation=saturation)
