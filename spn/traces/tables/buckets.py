"""Tables of cumulative buckets, in which a row counts the durations up to a limit, ``le``.

Such a table has no single durations, so it cannot become a trace. Its reader raises an error that
holds the table, from which :func:`spn.fit` continues.
"""

import math
import re
from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise

import numpy as np

from spn.core.arrays import Floats
from spn.core.distributions.base import Distribution
from spn.core.errors import DataError, Diagnostic, make_error
from spn.core.formatting import count, list_first, number
from spn.core.immutable import immutable
from spn.traces.errors import advise_option, make_meaning_error
from spn.traces.tables.cells import Series, parse_durations, parse_numbers
from spn.traces.tables.columns import (
    Column,
    find_column,
    find_scale,
    match_columns,
    parse_column,
    parse_header,
)
from spn.traces.tables.footer import select_data
from spn.traces.tables.notation import Content, classify_column
from spn.traces.tables.selection import list_conditions, load_columns, select_rows
from spn.traces.tables.sheet import Sheet

METRIC = "__name__"
SUM = "_sum"
ASSUMED_SIZE = 1000  # durations behind rates or shares
ROUNDING = 1e-9  # relative error of a sum of rates
_INFINITY = re.compile(r"(?i)=?\+?(inf(inity)?|∞)")
_LIMIT = re.compile(r"(?i)le|(.*[\W_])?(bucket|bound|limit|upper)([\W_].*)?")
_COUNT = re.compile(r"(?i)(.*[\W_])?(counts?|value|cum(ulative)?|requests)")


@immutable(kw_only=True, eq=False)
class Buckets:
    """A histogram of durations.

    Attributes
    ----------
    limits : ndarray of shape (n,)
        The ascending upper limits in seconds. The first bucket begins at 0, and the last limit is
        infinite.
    counts : ndarray of shape (n,)
        The number of durations in each bucket alone.
    mean : float or None
        The mean of the durations, if their sum was recorded.
    """

    limits: Floats
    counts: Floats
    mean: float | None = None
    metric: str = ""
    warnings: tuple[str, ...] = ()

    @property
    def shares(self) -> Floats:
        """The fraction of the durations in each bucket."""
        return np.asarray(self.counts / self.counts.sum())

    def expect_shares(self, distribution: Distribution) -> Floats:
        """Return the probability of each bucket under a distribution, at least 1e-300."""
        below = np.diff(distribution.cdf(self.limits[:-1]), prepend=0.0, append=1.0)
        above = np.append(1.0, distribution.survival(self.limits[:-1]))
        # Each tail keeps its digits only if it is measured from its own end.
        return np.maximum(np.where(above < 0.5, -np.diff(above, append=0.0), below), 1e-300)

    def bound_mean(self) -> tuple[float, float]:
        """Return the least and the greatest mean that the counts allow."""
        limits = self.limits[:-1]
        high = math.inf if self.counts[-1] else float(self.shares[:-1] @ limits)
        return float(self.shares[1:] @ limits), high


class BucketsError(DataError):
    """Single durations were asked of `sheet`, which holds cumulative buckets."""

    sheet: Sheet


def refuse_buckets(sheet: Sheet) -> None:
    """Raise BucketsError (E0806) if a table has the limits of buckets, and no other column is named."""
    if _find_limits(sheet):
        message = f"{sheet.path} holds cumulative buckets, not single durations"
        help = "fit a distribution to them, with `spn fit` or with fit(…) in a model"
        error = BucketsError(Diagnostic(code="E0806", message=message, help=help))
        error.sheet = sheet
        raise error


def _find_limits(sheet: Sheet) -> Column | None:
    header = parse_header(sheet.titles)
    named = match_columns(header, sheet.options["column"]) if "column" in sheet.options else header
    for column in (c for c in named if len(header) > 1 and _LIMIT.fullmatch(c.base)):
        texts = sheet.sample[column.index]
        is_named = column.base == "le" and classify_column(texts) is not Content.TEXT
        if is_named or any(map(_INFINITY.fullmatch, texts)):
            return column
    return None


def read_buckets(sheet: Sheet, name: str | None, default_unit: str = "") -> Buckets:
    """Return the histogram in a sheet, or that of the metric `name`. Raise DataError if unclear."""
    le = _find_limits(sheet)
    assert le is not None
    sheet, metric = _select_metric(select_data(sheet), name, le)
    conditions = list(list_conditions(sheet))
    pooled = [column for _, column, relation, _ in conditions if relation[0] in "=!"]
    where = " and ".join(
        text for text, _, relation, value in conditions if (relation, value) != ("=", "*")
    )
    others = {key: value for key, value in sheet.options.items() if key != "where"}
    sheet = select_rows(replace(sheet, options=others | ({"where": where} if where else {})))
    header = parse_header(sheet.titles)
    cells = load_columns(sheet, header)
    counted = _find_counts(sheet, [c for c in header if c != le and c.text != SUM], cells)
    limits = _parse_limits(cells[le], metric, default_unit)
    totals = parse_numbers(cells[counted])
    for row in np.flatnonzero(~np.isfinite(totals) | (totals < 0))[:1].tolist():
        raise cells[counted].make_error(row, "is not a count", "give each bucket a number")
    labels = [cells[c] for c in header if c not in (le, counted) and c.text != SUM]
    groups = [sorted(rows, key=limits.__getitem__) for rows in _group_rows(labels, pooled, limits)]
    for rows in groups:
        _check_series(rows, limits, totals, cells[le], cells[counted])
        if not np.array_equal(limits[rows], limits[groups[0]]):
            message = f"the selected histograms of {sheet.path} have different buckets"
            raise make_meaning_error(message, help="select one of them")
    counts = np.diff(np.maximum.accumulate(totals[groups].sum(axis=0)), prepend=0.0)
    if not (total := float(counts.sum())):
        raise make_error(DataError, "E0803", f"the buckets of {sheet.path} hold no durations")
    buckets = Buckets(limits=limits[groups[0]], counts=counts, metric=metric)
    for column in (c for c in header if c.text == SUM):
        size = (_find_unit(cells[le], metric, default_unit) or math.nan) / 1e9
        sums = parse_numbers(cells[column])[[rows[-1] for rows in groups]]
        buckets = _add_mean(buckets, float(sums.sum()) * size / total)
    if total < ASSUMED_SIZE and (counts % 1).any():
        warning = (
            f"the counts seem to be rates or shares, and are weighed as {ASSUMED_SIZE:,} durations"
        )
        counts = counts * ASSUMED_SIZE / total
        buckets = replace(buckets, counts=counts, warnings=(*buckets.warnings, warning))
    return buckets


def _select_metric(sheet: Sheet, name: str | None, le: Column) -> tuple[Sheet, str]:
    """Keep the rows of one metric, and return its name, or "" if the table has none."""
    if METRIC not in sheet.titles:
        if name is not None and not match_columns([le], name):
            message = f"{sheet.path} holds one histogram, which has no name {name!r}"
            raise make_error(DataError, "E0804", message, help="leave out the name")
        return sheet, ""
    names = sheet.read_column(sheet.titles.index(METRIC))
    metrics = dict.fromkeys(text.removesuffix("_bucket") for text in names.distinct[0])
    chosen = next(iter(metrics)) if name is None else name.removesuffix("_bucket")
    if chosen not in metrics or (name is None and len(metrics) > 1):
        problem = count(len(metrics), "histogram") if name is None else f"no histogram {name!r}"
        help = f"give {advise_option('name', 'NAME')}, one of: {list_first(list(metrics), 20)}"
        raise make_error(DataError, "E0804", f"{sheet.path} has {problem}", help=help)
    return sheet.select(names.test(lambda text: text.removesuffix("_bucket") == chosen)), chosen


def _find_counts(sheet: Sheet, others: Sequence[Column], cells: dict[Column, Series]) -> Column:
    if "counts" in sheet.options:
        return find_column(others, sheet.options["counts"], sheet.path)
    numeric = [c for c in others if c.text and classify_column(cells[c].texts) is Content.NUMBER]
    for columns in (others, numeric, [c for c in numeric if _COUNT.fullmatch(c.text)]):
        if len(columns) == 1:
            return columns[0]
    help = f"give {advise_option('counts', 'NAME')}, one of: {', '.join(c.text for c in others)}"
    raise make_meaning_error(f"which column of {sheet.path} holds the counts?", help=help)


def _find_unit(le: Series, metric: str, default_unit: str) -> int | None:
    """Return the nanoseconds per unit. The name of a metric states it, as a heading does."""
    sheet = le.sheet
    if metric.endswith("_bytes"):
        raise make_meaning_error(f"{metric} of {sheet.path} holds sizes, not durations")
    column = parse_column(0, metric) if metric and not le.column.scale else le.column
    scale = find_scale(column, sheet.options, sheet.path)
    return scale or (find_scale(column, {"unit": default_unit}, "") if default_unit else None)


def _parse_limits(le: Series, metric: str, default_unit: str) -> Floats:
    is_open = [_INFINITY.fullmatch(text) is not None for text in le.texts]
    closed = replace(le, texts=["0" if x else t for x, t in zip(is_open, le.texts, strict=True)])
    times = parse_durations(closed, _find_unit(le, metric, default_unit))
    for row in np.flatnonzero(times < 0)[:1].tolist():
        raise le.make_error(row, "is not the limit of a bucket", "write a duration, or +Inf")
    return np.where(is_open, math.inf, times / 1e9)


def _group_rows(
    labels: Sequence[Series], pooled: Sequence[Column], limits: Floats
) -> list[list[int]]:
    """Return the rows of each histogram. They may differ only in the labels that are `pooled`."""
    if len(set(limits.tolist())) == len(limits):
        return [list(range(len(limits)))]
    for label in labels:
        values = list(dict.fromkeys(label.texts))
        if len(values) > 1 and label.column not in pooled:
            title = label.column.text
            raise make_meaning_error(
                f"{label.sheet.path} has a histogram for each {title}: {list_first(values, 5)}",
                help=f"select one, as in {advise_option('where', f'{title}={values[0]}')}, or add "
                f"up all with {title}=*; join conditions with `and`",
            )
    groups: dict[tuple[str, ...], list[int]] = {}
    for row in range(len(limits)):
        groups.setdefault(tuple(label.texts[row] for label in labels), []).append(row)
    return list(groups.values())


def _check_series(rows: list[int], limits: Floats, totals: Floats, le: Series, of: Series) -> None:
    """Raise DataError unless the sorted rows are one whole cumulative histogram."""
    for before, row in pairwise(rows):
        if limits[row] == limits[before]:
            help = "keep one reading of the histogram"
            raise le.make_error(row, f"repeats the bucket in line {le.lines[before]}", help)
        if totals[row] < totals[before] * (1 - ROUNDING):
            raise of.make_error(
                row,
                f"is below the {of.texts[before]} up to {le.texts[before]}, so the counts are not "
                "cumulative",
                "each row must count all durations up to its limit; write running totals",
            )
    if limits[rows[-1]] < math.inf:
        raise make_meaning_error(
            f"{le.sheet.path} does not say how many durations exceed {le.texts[rows[-1]]}",
            help="add a last bucket, +Inf, with the number of all durations",
        )


def _add_mean(buckets: Buckets, mean: float) -> Buckets:
    low, high = buckets.bound_mean()
    if math.isnan(mean):
        return buckets
    if low < mean <= high * (1 + ROUNDING) and mean < math.inf:
        return replace(buckets, mean=mean)
    warning = (
        f"{SUM} gives a mean of {number(mean, 4)} s, which the buckets rule out, so it is not used"
    )
    return replace(buckets, warnings=(warning,))
