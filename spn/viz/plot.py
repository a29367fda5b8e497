"""Standard plots of result tables, simulated trajectories and fitted distributions.

This module decides what a plot shows, and draws nothing itself. Its functions return a
:class:`spn.viz.chart.Chart` for each panel: plain data with two axes and some *series*, such as
lines or bars. :mod:`spn.viz.render_chart` draws them, and matplotlib is imported only then.

Each row of a result table has *coordinates*, the values that were set, and *measures*, the results.
One of them becomes the x axis, and each plotted measure gets a panel. For example, a sweep over
``workers`` and ``bandwidth`` plots ``steps`` against ``workers``, with one line for each bandwidth.
The x axis determines the kind of chart:

- a numeric coordinate gives lines (`_line_chart`);
- another coordinate, such as the name of a model, gives bars (`_bar_charts`);
- a measure gives curves of one measure against another (`_trade_off_chart`).

Start at `plot`, and continue with `table_charts`, which makes this choice. Tables hold values in base
units, and charts in the display units of the printed table. The last two sections are independent
of tables: `trajectory_chart` shows token counts over time, and `fit_charts` compares a fitted
distribution with its sample.
"""

import math
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cached_property
from itertools import compress, pairwise
from typing import Any, Final

import numpy as np
lazy from matplotlib.axes import Axes
lazy from matplotlib.figure import Figure
lazy from scipy.special import betaincinv

from spn.core.arrays import Flags, Floats
from spn.core.errors import AnalysisError, make_error, suggest
from spn.core.expr.dimensions import NUMBER, TIME
from spn.core.files import StrPath
from spn.core.formatting import common_unit, label_with_unit, number, with_unit
from spn.core.immutable import immutable
from spn.core.keywords import list_names
from spn.core.outputs import forcing, write
from spn.core.result import MIN_SHORTFALL, ROUGH_DIGITS, Estimate
from spn.core.result_table import MODEL, ResultTable, Row
from spn.viz.chart import NO_RESULT, Axis, Chart, Series
from spn.viz.comparison import (
    list_limited,
    list_maps,
    list_staleness_charts,
    mark_bar_chart,
    mark_line_chart,
    mark_optima,
)
from spn.viz.diagram.draw import choose_format
from spn.viz.tails import PERCENTILES, list_tail_charts, mark_percentile, tail_chart
lazy from spn.sgd.prediction.report.result import Prediction
lazy from spn.simulation.history import History
lazy from spn.traces.fitting.censored import kaplan_meier
lazy from spn.viz.prediction import list_charts
lazy from spn.viz.render_chart import draw_on_axes, figure_bytes, open_figure, render_charts

Measurements = Mapping[str, Iterable[tuple[float, float]]] | Iterable[tuple[float, float]]
FORMATS: Final = ("svg", "png", "pdf")
# If the largest value exceeds the smallest by more than this factor, a linear axis would crowd the
# small values together, so the axis may be logarithmic.
LOG_SCALE_RATIO: Final = 20.0
# More points could not be told apart in a panel, and would only enlarge the file.
MAX_QUANTILES: Final = 1000  # points in a Q-Q plot
TIME_BINS: Final = 1000  # bins for downsampling a trajectory
MAX_SERIES: Final = 7  # places in a trajectory by default; more colours are hard to tell apart
MAX_CHARTS: Final = 12  # measures that are plotted by default, each in its own panel
MAX_TICK_LABEL: Final = 5  # characters; longer names could collide, so they get horizontal bars
PARTIAL: Final = "Partial results: the analysis did not finish"


type AxesTuple = tuple[Axes, ...]  # keeps the import of Matplotlib lazy


@immutable(slots=False, repr=False, enforced=True)
class Plot:
    """A figure of one or more charts, as returned by :func:`spn.plot`. Notebooks display it.

    Attributes
    ----------
    charts : tuple of Chart
        The data of each panel, in the units that its axes name. ``Plot(plot.charts[-1:])`` is a
        figure of the last panel alone.
    title : str
        Title of the figure.
    axes : tuple of matplotlib.axes.Axes
        The axes that were passed as ``ax``, if any. ``figure.axes`` lists all.
    """

    charts: tuple[Chart, ...]
    title: str = ""
    axes: AxesTuple = ()

    @cached_property
    def figure(self) -> Figure:
        """The matplotlib figure. Changes to it appear when the plot is saved or displayed."""
        if self.axes:
            return self.axes[0].figure.figure  # The first may be a subfigure.
        with open_figure(self.charts, self.title) as figure:
            return figure

    def render(self, form: str = "svg") -> bytes:
        """Render the figure as SVG, PNG or PDF."""
        # Once the user has had access to the figure, it may differ from what the charts describe.
        may_be_edited = self.axes or "figure" in vars(self)
        if may_be_edited:
            return figure_bytes(self.figure, form)
        return render_charts(self.charts, form, self.title)

    def save(self, path: StrPath, form: str | None = None, *, force: bool = False) -> None:
        """Write the figure in the format ``form``, by default that of the file suffix.

        Raises ModelError for an unknown format and DataError if the file cannot be written.
        ``force`` is as for :func:`spn.plot`.
        """
        with forcing(force):
            write(self.render(choose_format(path, form, FORMATS)), path)

    def __repr__(self) -> str:
        return f"Plot({self.title or ', '.join(chart.title for chart in self.charts)})"

    def _repr_svg_(self) -> str | None:
        if self.axes:  # pyplot displays the user's figure.
            return None
        return self.render("svg").decode()


def plot(  # noqa: PLR0913 (one keyword for each option)
    table: ResultTable | History,
    path: StrPath | None = None,
    *,
    x: str | None = None,
    y: str | Sequence[str] | None = None,
    measured: Measurements = (),
    title: str = "",
    ax: Axes | Iterable[Axes] | None = None,
    force: bool = False,
) -> Plot:
    """Plot measures against a coordinate, with one line per combination of the others.

    Exact values have filled markers, and estimates hollow ones with a band for their interval. The
    range in which the net has no steady state is shaded. Other points that failed or have no finite
    value are dotted vertical lines. A coordinate that is not numeric gives a bar chart.
    Without `x`, `y` and `measured`, a prediction or a plan gives the
    chart that its command writes, a comparison of models over two parameters gives a map of the best
    one, and a comparison with ``staleness=True`` also gives the distributions. The distribution of a
    time also gives its tail on a logarithmic axis, unless `ax` is a single axes. The axes use the
    display units of the printed table.

    Parameters
    ----------
    table : ResultTable or History
        The results, or a simulated trajectory.
    path : str or path-like, optional
        An SVG, PNG or PDF file to write.
    x : str, optional
        The coordinate; by default the first numeric one that varies. A measure, such as
        ``"staleness"``, gives one curve per model, whose points are labelled with their setting.
    y : str or sequence of str, optional
        The measures, one panel each; by default the main one, or else the first twelve. For a
        trajectory, the places.
    measured : iterable of (x, y), or mapping of such, optional
        Observations of the first measure, in base units. A key that names a line takes its colour.
    title : str, optional
        Title of the figure, or of the first of `ax`. If the analysis did not finish, a line is added
        that calls the results partial.
    ax : matplotlib.axes.Axes or array of them, optional
        Where to draw, one for each panel. By default a new figure is made, without pyplot.
    force : bool, default False
        Replace the file even if it is not an earlier output of this kind. An input is never replaced.

    Returns
    -------
    Plot
        Notebooks display it, and its attribute ``figure`` is the matplotlib figure.

    Raises
    ------
    AnalysisError
        If a name is unknown, there is nothing to plot, or `ax` has too few axes.

    Examples
    --------
    >>> table = spn.sweep("sgd/async_ps.spn", {"workers": [1, 2, 4]}, n_jobs=1)
    >>> plot = spn.plot(table, x="workers", y="steps", measured=[(2, 5.1), (4, 8.0)])
    >>> plot.figure.axes[0].get_ylabel()
    'steps [1/s]'
    """
    names = None if y is None else list_names(y)
    if not isinstance(measured, Mapping):
        measured = list(measured)
    if isinstance(table, ResultTable):
        if x or names or measured:
            charts = table_charts(table, x, names, measured)
        else:
            charts = _default_charts(table)
            if isinstance(ax, Axes) and list_tail_charts(table):  # Only the distribution has room.
                charts = charts[:1]
        if not table.details.get("same_job", True):
            title = f"{title}\nThe models run different jobs.".strip()
        if table.interrupted or not table.complete:
            title = f"{title}\n{PARTIAL}".strip()
    elif hasattr(table, "times") and x is None and not measured:
        charts = (trajectory_chart(table, names),)
    else:
        raise TypeError(f"expected a ResultTable, got {type(table).__name__}")
    if not charts:
        raise make_error(AnalysisError, "E0705", "there is no measure to plot")
    figure = Plot(charts, title) if ax is None else _plot_on_axes(charts, title, ax)
    if path is not None:
        figure.save(path, force=force)
    return figure


def _default_charts(table: ResultTable) -> tuple[Chart, ...]:
    """Choose the charts of a table for which the user has named no axis.

    A prediction gets the first chart of its command, unless it varies the bandwidth and not the
    workers. Other tables get their maps of the best model or else `table_charts`, followed by any
    tail of a time and distributions of staleness.
    """
    if "bins" in table.details and table.rows:
        return _histogram_chart(table), *list_tail_charts(table)
    is_over_bandwidth = "bandwidth" in table.varying and "workers" not in table.varying
    if isinstance(table, Prediction) and not is_over_bandwidth:
        return tuple(list_charts(table) or table_charts(table, "mechanism", ["steps"]))[:1]
    main = list_maps(table) or table_charts(table)
    return (*main, *list_tail_charts(table), *list_staleness_charts(table))


def _plot_on_axes(charts: tuple[Chart, ...], title: str, ax: Axes | Iterable[Axes]) -> Plot:
    """Draw each chart on one of the user's matplotlib axes. Further axes are left alone."""
    panels = tuple(np.asarray(ax, dtype=object).flat)
    if not all(isinstance(axes, Axes) for axes in panels):
        raise TypeError(f"ax must be matplotlib axes, got {type(ax).__name__}")
    if len(panels) < len(charts):
        titles = ", ".join(chart.title for chart in charts)
        message = f"the plot has {len(charts)} panels ({titles}), but ax has {len(panels)}"
        help = "pass more axes, or choose a measure with y or rows with select"
        raise make_error(AnalysisError, "E0705", message, help=help)
    for axes, chart in zip(panels, charts, strict=False):
        heading = chart.title if len(charts) > 1 else ""
        if title and axes is panels[0]:
            heading = title
        draw_on_axes(axes, chart, heading)
    return Plot(charts, title, panels)


def table_charts(
    table: ResultTable,
    x: str | None = None,
    y: Sequence[str] | None = None,
    measured: Measurements = (),
) -> tuple[Chart, ...]:
    """Describe the panels of :func:`plot`, which explains the arguments.

    Without `x`, the axis is the one that the table names. Failing that, it is the first numeric
    coordinate that varies, or else the last one that varies. If none varies, all are candidates.
    """
    numeric = [
        n
        for n in table.coordinates
        if all(isinstance(r.coordinates.get(n), int | float | None) for r in table.rows if r.result)
    ]
    candidates = table.varying or table.coordinates or [""]
    axis = x or table.x or next((name for name in candidates if name in numeric), candidates[-1])
    measures = y or ([table.measure] if table.measure else [*table.measures][:MAX_CHARTS])
    if not y:
        measures = list(dict.fromkeys([*measures, *list_limited(table)]))
    for name, columns in (
        (axis, [*table.coordinates, *table.measures]),
        *((name, [*table.measures]) for name in measures),
    ):
        if name not in columns:
            raise make_error(
                AnalysisError, "E0201", f"cannot plot {name!r}", help=suggest(name, columns)
            )
    if axis not in numeric:
        if measured:
            message = "measured points require a numeric x that is not a measure"
            raise make_error(AnalysisError, "E0705", message)
        if axis not in table.coordinates:
            return tuple(_trade_off_chart(table, axis, name) for name in measures if name != axis)
        return tuple(chart for name in measures for chart in _bar_charts(table, axis, name))
    charts = tuple(
        _line_chart(table, axis, name, () if k else measured) for k, name in enumerate(measures)
    )
    # Rows from another sweep statement have other coordinates, and get their own panels.
    rest = tuple(row for row in table.rows if axis not in row.coordinates)
    return charts + (table_charts(replace(table, rows=rest), y=y) if rest and not x else ())


def _list_series_rows(table: ResultTable, x: str) -> Iterator[tuple[str, list[Row]]]:
    """Yield the name and the rows of each series, whose rows differ only in `x`.

    The name lists the other coordinates that vary. If at most one coordinate varies, there is room
    for constant texts too, such as the name of the model.
    """
    varying = table.varying
    for others, rows in table.along(x):
        shown = {
            name: value
            for name, value in others.items()
            if name in varying or (isinstance(value, str) and len(varying) < 2)
        }
        yield table.label(shown), rows


def _estimate_series(
    name: str, x: Iterable[float], rows: Sequence[Row], y: str, factor: float
) -> Series:
    """Collect the measure `y` of some rows, in a display unit of the size `factor`.

    A missing or infinite value becomes NaN. A point has an interval only if the printed table shows
    an error for it.
    """
    missing = Estimate(value=math.nan)
    computed = [row.measures.get(y, missing) for row in rows]
    # A provisional value without a bound on its error may be far off, and would dwarf the others.
    is_unknown = [e.is_provisional and not math.isfinite(e.high) for e in computed]
    estimates = [
        missing if math.isinf(e.value) or (unknown and not all(is_unknown)) else e
        for e, unknown in zip(computed, is_unknown, strict=True)
    ]
    gaps = tuple(
        "infinite" if math.isinf(e.value) else "unknown" if unknown else NO_RESULT
        for e, unknown in zip(computed, is_unknown, strict=True)
    )
    ends = [(e.low, e.high) if e.cells()[1] else (math.nan, math.nan) for e in estimates]
    low, high = (tuple(end / factor for end in side) for side in zip(*ends, strict=True))
    values = tuple(e.value / factor for e in estimates)
    return Series(name=name, x=tuple(x), y=values, low=low, high=high, gaps=gaps)


def _line_chart(table: ResultTable, x: str, y: str, measured: Measurements) -> Chart:
    """Chart a measure against a numeric coordinate, and add any measured points."""
    unit, factor = table.unit(x)
    first = table.measures[y]
    series = []
    for name, group in _list_series_rows(table, x):
        rows = [
            r
            for r in group
            if isinstance(r.coordinates.get(x), int | float) and (y in r.measures or r.error)
        ]
        rows.sort(key=lambda row: row.coordinates[x])
        if rows:
            at = [row.coordinates[x] / factor for row in rows]
            line = _estimate_series(name, at, rows, y, first.unit_factor)
            unstable = tuple(compress(at, (row.is_unstable for row in rows)))
            series.append(replace(line, unstable=unstable))
    colours = {s.name: i for i, s in enumerate(series)}
    for name, points in measured.items() if isinstance(measured, Mapping) else [("", measured)]:
        if pairs := [(a / factor, b / first.unit_factor) for a, b in points]:
            positions, values = zip(*pairs, strict=True)
            series.append(
                Series(
                    name=f"{name} measured".strip(),
                    x=positions,
                    y=values,
                    kind="measured",
                    colour=colours.get(name),
                )
            )
    xs = sorted({v for s in series for v in s.x}) or [0.0]
    ys = [v for s in series for v in s.y if math.isfinite(v)] or [0.0]
    # 1, 2, 4, ..., 64 gets a logarithmic axis, but 1, 2, 3, ..., 64 does not: its median is too high.
    is_geometric = 0 < LOG_SCALE_RATIO * xs[0] < xs[-1] and xs[len(xs) // 2] <= xs[-1] / 4
    # On such an axis, proportional growth is a straight line only if y is logarithmic too.
    log_y = is_geometric and 0 < LOG_SCALE_RATIO * min(ys) < 2 * max(ys)
    # An availability is read by its distance from 1, which an axis from 0 would hide.
    shortfalls = [1 - v * first.unit_factor for v in ys]
    is_near_one = min(shortfalls) > -MIN_SHORTFALL and MIN_SHORTFALL < max(shortfalls) < 0.1
    is_availability = first.unit in ("", "%") and is_near_one
    chart = Chart(
        title=y,
        x=Axis(
            title=label_with_unit(x, unit), whole=all(v.is_integer() for v in xs), log=is_geometric
        ),
        y=Axis(
            title=label_with_unit(y, first.unit),
            log=log_y,
            low=None if log_y or is_availability or min(ys) < 0 else 0.0,
        ),
        series=tuple(series),
    )
    return mark_optima(table, mark_line_chart(table, chart, x, y), x, y)


def _trade_off_chart(table: ResultTable, x: str, y: str) -> Chart:
    """Chart one measure against another. A curve follows the last parameter that is varied."""
    varied = [name for name in table.varying if name != MODEL]
    solved = [row for row in table if x in row.measures and y in row.measures]
    curves: dict[str, dict[str, Row]] = {}
    for row in solved:
        others = {n: v for n, v in row.coordinates.items() if n == MODEL or n in varied}
        last = [name for name in others if name != MODEL][-1:]
        setting = table.label({name: others.pop(name) for name in last})
        curves.setdefault(table.label(others), {})[setting] = row
    first = table.measures
    series = []
    for name, curve in curves.items():
        rows = list(curve.values())
        across = _estimate_series(name, (), rows, x, first[x].unit_factor)
        line = _estimate_series(name, across.y, rows, y, first[y].unit_factor)
        series.append(replace(line, labels=tuple(curve), left=across.low, right=across.high))
    return Chart(
        title=f"{y} against {x}",
        x=Axis(title=label_with_unit(x, first[x].unit)),
        y=Axis(title=label_with_unit(y, first[y].unit)),
        series=tuple(series),
        note="Points without a result are left out." if len(solved) < len(table) else "",
    )


def _bar_charts(table: ResultTable, x: str, y: str) -> Iterator[Chart]:
    """Yield a chart with one bar per value of `x`, for each combination of other coordinates."""
    first = table.measures[y]
    bins = table.details.get("bins", ())
    for name, rows in _list_series_rows(table, x):
        labels = tuple(table.format_coordinate(x, row.coordinates.get(x)) for row in rows)
        bars = _estimate_series("", range(len(rows)), rows, y, first.unit_factor)
        chart = Chart(
            title=name or y,
            x=Axis(title=x),
            y=Axis(title=label_with_unit(y, first.unit)),
            series=(replace(bars, kind="bars"),),
            categories=labels,
            flat=max(map(len, labels)) > MAX_TICK_LABEL and not bins,
            is_binned=bool(bins),
            edges=format_edges(bins),
        )
        yield mark_bar_chart(table, chart, rows, y)


def format_edges(bins: Sequence[Mapping[str, Any]]) -> tuple[str, ...]:
    """Return the ends of a histogram's bins in few digits, or nothing if its bars are single values."""
    if any(b["single"] for b in bins) or not bins:
        return ()
    edges = [bins[0]["low"], *(b["high"] for b in bins)]
    for digits in range(ROUGH_DIGITS, sys.float_info.dig):
        texts = tuple(number(edge, digits) if math.isfinite(edge) else "" for edge in edges)
        if all(a != b for a, b in pairwise(texts)):
            break
    if math.isinf(edges[-1]):  # The bar of a whole tail must not pass for that of a short range.
        return *texts[:-2], f"≥ {texts[-2]}"
    return texts


def _histogram_chart(table: ResultTable) -> Chart:
    """Chart a histogram so that it can share its axes: with a name, and each bar at its value."""
    (chart,) = table_charts(table)
    result = table[0].result
    assert result and result.provenance
    name = ", ".join([result.provenance.model, *result.provenance.given])
    chart = replace(chart, series=(replace(chart.series[0], name=name),))
    # The first and the last bin may be open, as ">= 5" is.
    origins = {int(x) - k for k, x in enumerate(chart.categories) if x.isdecimal()}
    if len(origins) == 1 and "." not in "".join(chart.categories):
        return replace(chart, origin=origins.pop())
    return chart


# --- trajectories ---------------------------------------------------------------------------------


def trajectory_chart(history: History, places: Sequence[str] | None = None) -> Chart:
    """Chart token counts over time, by default for the seven most active places.

    Long trajectories are downsampled, preserving their extremes.
    """
    if places is None:
        changes = np.count_nonzero(np.diff(history.markings, axis=0), axis=0)
        places = [
            history.places[i] for i in sorted(np.argsort(-changes, kind="stable")[:MAX_SERIES])
        ]
    unit, factor = common_unit([history.time], NUMBER if history.unitless else TIME)
    series = []
    for place in places:
        times, tokens = history.tokens(place)
        indices = _downsample(times, tokens)
        series.append(
            Series(
                name=place,
                kind="step",
                x=tuple((times[indices] / factor).tolist()),
                y=tuple(map(float, tokens[indices])),
            )
        )
    title = f"one run of {history.model}, seed {history.seed}"
    return Chart(
        title=title,
        x=Axis(title=label_with_unit("time", unit), low=0.0),
        y=Axis(title="tokens", whole=True),
        series=tuple(series),
    )


def _downsample(times: Any, values: Any) -> Any:
    """Return the indices of the points that are needed to draw a step function.

    These are its jumps and its end. If there are too many, each time bin keeps four points: its
    first, last, lowest and highest. A short peak thus stays visible.
    """
    changes = np.flatnonzero(np.concatenate([[True], np.diff(values) != 0]))
    indices = np.append(changes, len(values) - 1)
    if len(indices) <= 4 * TIME_BINS:
        return np.unique(indices)
    parts = np.searchsorted(times[indices], np.linspace(0, times[-1], TIME_BINS + 1)[1:-1])
    bins = [p for p in np.split(indices, parts) if len(p)]
    return np.unique(
        [i for p in bins for i in (p[0], p[-1], p[np.argmin(values[p])], p[np.argmax(values[p])])]
    )


# --- fits -----------------------------------------------------------------------------------------


def fit_charts(
    durations: Sequence[float] | Floats,
    cdf: Callable[[Any], Any],
    quantile: Callable[[Any], Any],
    censored: Flags | None = None,
) -> tuple[Chart, ...]:
    """Build a CDF plot and a Q-Q plot of a fitted distribution, and a plot of its tail.

    ``durations`` is a non-empty sample in seconds; ``cdf`` and ``quantile`` are vectorised. The
    Q-Q plot has a pointwise 95 % band and at most 1000 points, including both tails. Axes are
    logarithmic if the positive data span a ratio above :data:`LOG_SCALE_RATIO`.

    ``censored`` marks right-censored durations. They are not drawn, but set the probabilities of
    the others through the Kaplan-Meier estimate.
    """
    data = np.asarray(durations, dtype=float)
    cut = np.zeros(len(data), dtype=bool) if censored is None else censored
    order = np.lexsort((cut, data))
    data, cut = data[order], cut[order]
    # Ranks have no ties, so that each complete duration gets its own probability.
    _, levels = kaplan_meier(np.arange(len(data), dtype=float), cut)
    name, factor = common_unit([np.median(data)], TIME)
    positive = data[data > 0]
    log = bool(len(positive) and data[-1] > LOG_SCALE_RATIO * positive[0])
    distribution = _cdf_chart(data, cut, levels, cdf, name, factor, log)
    return (
        distribution,
        _quantile_chart(data[~cut], levels, quantile, name, factor, log),
        _fit_tail_chart(distribution, data[~cut] / factor, levels, name),
    )


def bucket_charts(
    limits: Floats, shares: Floats, survival: Callable[[Any], Any]
) -> tuple[Chart, ...]:
    """Chart the CDF and the tail of a fit, with those of a histogram at its finite `limits`."""
    is_shown = (limits > 0) & np.isfinite(limits)
    x, above = limits[is_shown], (np.cumsum(shares[::-1])[::-1] - shares)[is_shown]
    unit, factor = common_unit([np.median(x)], TIME)
    axis = Axis(title=f"duration [{unit}]", log=bool(x[-1] > LOG_SCALE_RATIO * x[0]))

    def compare(title: str, y: Axis, x: Floats, above: Floats) -> Chart:
        grid = np.geomspace(x[0] / 1.2, x[-1] * 1.2, 400)
        data, fitted = (p if y.log else 1 - p for p in (above, survival(grid)))
        series = (
            Series(name="buckets", kind="points", x=_to_floats(x / factor), y=_to_floats(data)),
            Series(name="fitted", kind="curve", x=_to_floats(grid / factor), y=_to_floats(fitted)),
        )
        return Chart(title=title, x=axis, y=y, series=series)

    return (
        compare("distribution", Axis(title="P(X ≤ x)", low=0.0, high=1.02), x, above),
        compare("tail", Axis(title="P(X > x)", log=True), x[above > 0], above[above > 0]),
    )


def _fit_tail_chart(distribution: Chart, data: Floats, levels: Floats, unit: str) -> Chart:
    """Chart the complement of a CDF plot, with the percentiles that have any `data` above them."""
    steps, fitted = (replace(s, y=tuple(1 - y for y in s.y)) for s in distribution.series)
    # The last step falls to 0, for which the axis has no room.
    heights = (y if y > 0 else previous for previous, y in pairwise((1.0, *steps.y)))
    ends = fitted.x[0], fitted.x[-1]
    marks = (
        mark_percentile(p, with_unit(f"= {number(data[k], ROUGH_DIGITS)}", unit), *ends)
        for p in PERCENTILES
        if (k := np.searchsorted(levels, p / 100 - 1e-12)) < len(data) - 1
    )
    return tail_chart([replace(steps, y=tuple(heights)), fitted, *marks], distribution.x)


def _cdf_chart(
    data: Floats,
    cut: Flags,
    levels: Floats,
    cdf: Callable[[Any], Any],
    unit: str,
    factor: float,
    log: bool,
) -> Chart:
    """Chart the estimated CDF of sorted `data`, and the fitted one over a slightly wider range."""
    ends = data[0] - 0.05 * (data[-1] - data[0]), data[-1] + 0.05 * (data[-1] - data[0])
    grid = np.linspace(*ends, 400)
    if log:
        grid = np.geomspace(data[data > 0][0] / 1.2, data[-1] * 1.2, 400)
    grid = grid[grid >= 0]
    indices = _quantile_indices(len(levels))
    x, y = data[~cut][indices], levels[indices]
    if cut[-1]:
        x, y = np.append(x, data[-1]), np.append(y, y[-1])
    steps = Series(
        name=f"{'Kaplan-Meier' if cut.any() else 'data'}, n = {number(len(data))}",
        kind="step",
        x=_to_floats(x / factor),
        y=_to_floats(y),
    )
    distribution = Series(
        name="fitted", kind="curve", x=_to_floats(grid / factor), y=_to_floats(cdf(grid))
    )
    axis = Axis(title=f"duration [{unit}]", log=log)
    return Chart(
        title="distribution",
        x=axis,
        y=Axis(title="P(X ≤ x)", low=0.0, high=1.02),
        series=(steps, distribution),
    )


def _quantile_chart(
    data: Floats,
    levels: Floats,
    quantile: Callable[[Any], Any],
    unit: str,
    factor: float,
    log: bool,
) -> Chart:
    """Chart sorted `data`, whose estimated CDF is `levels`, against the fitted quantiles.

    If the fit is right, the points lie near the diagonal, and each is within the band with a
    probability of about 95 %. Unlike the CDF, this chart shows a wrong tail clearly.
    """
    indices = _quantile_indices(len(data))
    middles = (levels + np.append(0.0, levels[:-1])) / 2
    fitted = np.asarray(quantile(middles[indices])) / factor
    low, high = (np.asarray(quantile(p)) / factor for p in _order_statistic_band(levels, indices))
    ends = min(data[0] / factor, fitted[0]), max(data[-1] / factor, fitted[-1])
    x = _to_floats(fitted)
    series = (
        Series(name="as fitted", kind="ideal", x=ends, y=ends),
        Series(
            name="95 % of samples",
            kind="band",
            x=x,
            y=x,
            low=_to_floats(low),
            high=_to_floats(high),
        ),
        Series(name="data", kind="points", x=x, y=_to_floats(data[indices] / factor)),
    )
    return Chart(
        title="quantiles",
        x=Axis(title=f"fitted quantile [{unit}]", log=log),
        y=Axis(title=f"quantile of the data [{unit}]", log=log),
        series=series,
    )


def _to_floats(values: Any) -> tuple[float, ...]:
    """Convert an array to the tuple of Python floats that a series holds."""
    return tuple(np.asarray(values, dtype=float).tolist())


def _quantile_indices(n: int) -> Any:
    """Select order statistics to plot. The tails matter most, so fifty at each end are kept."""
    if n <= MAX_QUANTILES:
        return np.arange(n)
    spread = np.linspace(0, n - 1, MAX_QUANTILES - 100, dtype=int)
    return np.unique([*range(50), *spread, *range(n - 50, n)])


def _order_statistic_band(levels: Floats, indices: Any) -> tuple[Any, Any]:
    """Return the 2.5 % and 97.5 % quantiles of the true CDF at some of its estimates, `levels`.

    The k-th smallest of n uniform values has the distribution Beta(k, n + 1 - k). With censoring,
    n is the size of a complete sample that has the variance of Greenwood's formula.
    """
    after = 1 - levels
    before = np.append(1.0, after[:-1])
    with np.errstate(divide="ignore", invalid="ignore"):
        greenwood = np.cumsum((before - after) ** 2 / (before * after))
        n = np.where(after > 0, levels / (after * greenwood), 1 / before)[indices]
    k = n * levels[indices]
    return betaincinv(k, n + 1 - k, 0.025), betaincinv(k, n + 1 - k, 0.975)
