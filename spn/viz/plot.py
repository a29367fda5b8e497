"""What is plotted of each kind of result: one function a kind, and the one table of them."""

from __future__ import annotations

import math
import os
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, Final

from spn.core.errors import AnalysisError, make_error
from spn.core.expr.dimensions import NUMBER, TIME
from spn.core.files import write
from spn.core.formatting import common_unit, number, percent, quantity
from spn.core.result_format import Comparison, Point, over_text, unit_text
from spn.experiments.tables.study import at_text
from spn.simulation.estimators.histogram import histogram_grid
from spn.viz.chart import Axis, Chart, Series, thinned
from spn.viz.diagram.draw import chosen_format

if TYPE_CHECKING:
    from spn.core.result import Estimate
    from spn.experiments.cdf import Cumulative
    from spn.experiments.sensitivity import Sensitivities, Sensitivity
    from spn.experiments.study_result import Study
    from spn.experiments.tables.sweep import SweepTable
    from spn.simulation.estimators.histogram import Histogram
    from spn.simulation.history import History

FORMATS: Final = ("svg", "png", "pdf")
WIDE: Final = 20.0  # the largest duration over the least, from which on an axis is logarithmic
SHOWN: Final = 1000  # points of a plot of quantiles
STEPS: Final = 1000  # parts of the time in each of which a trajectory shows its ends and extremes
MOST: Final = 7  # places of a trajectory, and values of a second parameter, that colours tell apart
BARS: Final = 12  # of what a measure depends on
LEAST: Final = 1e-9  # an elasticity below is rounding


@dataclass(frozen=True, slots=True)
class Plot:
    """One or several charts that belong together; shows itself as a picture in notebooks."""

    charts: tuple[Chart, ...]
    title: str = ""

    def render(self, form: str = "svg") -> bytes:
        """The bytes of a file of that format: svg, png or pdf."""
        from spn.viz.render_chart import painted

        return painted(self.charts, form, self.title)

    def save(self, path: str | os.PathLike[str], form: str | None = None) -> None:
        """Write it; the format is ``form`` or the suffix of the path. An unknown one is a
        ModelError, a file that cannot be written a DataError.
        """
        write(self.render(chosen_format(path, form, FORMATS)), path)

    def _repr_svg_(self) -> str:
        return self.render("svg").decode()


def plot(
    found: object,
    path: str | os.PathLike[str] | None = None,
    *,
    form: str | None = None,
    **choice: Any,
) -> Plot:
    """The plot of a result, written to ``path`` if one is given.

    Comparisons are plotted as the measure over the parameter (``of="efficiency"``: per unit of it);
    studies likewise, a chart for each environment (``measure=``; ``of=`` also ``"time"`` of workers
    and ``"staleness"``); sensitivities as a tornado for each measure (or one ``measure=``);
    histograms; trajectories as the tokens of places (``places=``); sweeps as every measure over the
    parameter (``measures=``); distribution functions of times. Several results in a tuple stand
    beside each other. A TypeError for anything else.
    """
    shown = Plot(
        tuple(
            chart
            for one in (found if isinstance(found, tuple) else (found,))
            for chart in _charts(one, choice)
        )
    )
    if not shown.charts:
        raise make_error(
            AnalysisError, "E0705", "there is nothing to plot: no figure differs from 0"
        )
    if path is not None:
        shown.save(path, form)
    return shown


def _charts(found: object, choice: Mapping[str, Any]) -> tuple[Chart, ...]:
    maker = PLOTS.get(type(found).__name__)
    if maker is None:
        raise TypeError(
            f"there is no plot of a {type(found).__name__}; there are plots of {', '.join(PLOTS)}"
        )
    made = maker(found, **choice)
    return made if isinstance(made, tuple) else (made,)


def plot_comparison(
    comparison: Comparison,
    path: str | os.PathLike[str],
    *,
    form: str | None = None,
    of: str = "measure",
) -> None:
    """Write the plot of a comparison: one line a mechanism, the ideal of its first point grey and
    dashed, saturation marked.

    The format is ``form`` or the suffix of the path: svg, png or pdf.
    """
    Plot((scaling(comparison, of),)).save(path, form)


# --- comparisons ----------------------------------------------------------------------------------


def scaling(comparison: Comparison, of: str = "measure") -> Chart:
    """The measure of every mechanism over the parameter, with intervals, what scaling in proportion
    would give, and saturation; or, ``of`` ``"efficiency"``, the share of that which is reached.
    """
    if of not in ("measure", "efficiency"):
        raise ValueError(f"of is {of!r}; it is measure or efficiency")
    if of == "efficiency" and not comparison.scaling:
        message = (
            f"more {comparison.over} is not expected to give more {comparison.measure}: there is "
            "no efficiency to plot"
        )
        raise make_error(
            AnalysisError,
            "E0705",
            message,
            help="efficiency is of a rate over an amount of resources",
        )
    mechanisms = tuple(
        dict.fromkeys(
            [*(r.mechanism for r in comparison.rows), *(f.mechanism for f in comparison.failures)]
        )
    )
    lines = tuple(_mechanism(comparison, m) for m in mechanisms)
    unit = unit_text(comparison.unit)
    title = (
        f"{comparison.measure} [{'1' + unit if unit.startswith('/') else unit}]"
        if unit
        else comparison.measure
    )
    whole = all(
        r.at / comparison.over_factor == round(r.at / comparison.over_factor)
        for r in comparison.rows
    )
    start = 0.0 if all(r.at >= 0 for r in comparison.rows) else None
    chart = Chart(
        title=f"{comparison.measure} over {comparison.over}",
        x=Axis(title=over_text(comparison), whole=whole, low=start),
        y=Axis(title=title, low=0.0, high=_top(lines)),
        series=(*lines, *(_ideal(comparison) if comparison.scaling else ())),
        ringed="saturation",
        interval=_interval_label(comparison.rows),
        note=_gaps(comparison),
    )
    return chart if of == "measure" else _efficiency(chart, comparison)


def _gaps(comparison: Comparison) -> str:
    """Where points failed, for the reader of the chart."""
    at: dict[str, list[str]] = {}
    for f in comparison.failures:
        at.setdefault(f.mechanism, []).append(
            number(f.parameters[comparison.over] / comparison.over_factor)
        )
    told = "; ".join(f"{mechanism} at {', '.join(values)}" for mechanism, values in at.items())
    return f"Failed, so not shown: {told}." if told else ""


def _shown(row: Point) -> float:
    return row.value / row.unit_factor


def _mechanism(comparison: Comparison, mechanism: str) -> Series:
    """Its points by rising value; one that failed is a gap."""
    gaps = [
        (f.parameters[comparison.over], math.nan, math.nan)
        for f in comparison.failures
        if f.mechanism == mechanism
    ]
    rows = [r for r in comparison.rows if r.mechanism == mechanism]
    told = [
        (r.at, _shown(r), math.nan if r.half_width is None else r.half_width / r.unit_factor)
        for r in rows
    ]
    points = sorted([*told, *gaps], key=lambda p: p[0])
    saturated = comparison.saturation.get(mechanism)
    return Series(
        name=mechanism,
        x=tuple(at / comparison.over_factor for at, _, _ in points),
        y=tuple(y for _, y, _ in points),
        low=tuple(y - h for _, y, h in points),
        high=tuple(y + h for _, y, h in points),
        rings=tuple(
            i for i, (at, _, _) in enumerate(points) if saturated is not None and at == saturated
        ),
    )


def _ideal(comparison: Comparison) -> tuple[Series, ...]:
    """Scaling in proportion from the best of the first points."""
    ats = sorted({r.at for r in comparison.rows})
    firsts = [_shown(r) for r in comparison.rows if r.at == ats[0] and math.isfinite(r.value)]
    if not firsts or ats[0] <= 0:
        return ()
    ends = (0.0, ats[-1] / comparison.over_factor)
    return (
        Series(name="ideal scaling", kind="ideal", x=ends, y=(0.0, max(firsts) / ats[0] * ats[-1])),
    )


def _top(lines: Sequence[Series]) -> float:
    """Room for the intervals, and for the start of the ideal line without letting it flatten the
    rest.
    """
    highest = max((e for s in lines for e in (*s.y, *s.high) if math.isfinite(e)), default=1.0)
    return 1.25 * highest if highest > 0 else 1.0


def _interval_label(rows: Sequence[Point]) -> str:
    levels = {
        c
        for r in rows
        if r.half_width is not None and (c := getattr(r, "confidence", None)) is not None
    }
    return (
        f"simulated, {percent(levels.pop())} interval"
        if len(levels) == 1
        else "simulated, with interval"
    )


def _efficiency(chart: Chart, comparison: Comparison) -> Chart:
    """The same points relative to scaling in proportion from each mechanism's own first point."""
    known = {(r.mechanism, r.at / comparison.over_factor): r.efficiency for r in comparison.rows}
    lines = []
    for s in (s for s in chart.series if s.kind == "line"):
        kept = [i for i, x in enumerate(s.x) if known.get((s.name, x)) is not None]
        share = [100 * (known[s.name, s.x[i]] or 0.0) for i in kept]
        scale = [e / s.y[i] if s.y[i] else math.nan for i, e in zip(kept, share, strict=True)]
        low, high = (
            tuple(ends[i] * k for i, k in zip(kept, scale, strict=True)) for ends in (s.low, s.high)
        )
        lines.append(
            replace(s, x=tuple(s.x[i] for i in kept), y=tuple(share), low=low, high=high, rings=())
        )
    ats = [x for s in lines for x in s.x] or [0.0]
    ideal = Series(name="ideal scaling", kind="ideal", x=(min(ats), max(ats)), y=(100.0, 100.0))
    title = f"efficiency: {comparison.measure} per {comparison.over}, relative to the first point"
    top = max([100.0, *(v for s in lines for v in (*s.y, *s.high) if math.isfinite(v))])
    return replace(
        chart,
        title=title,
        y=Axis(title="efficiency [%]", low=0.0, high=1.1 * top),
        series=(*lines, ideal),
        ringed="",
    )


def study(found: Study, measure: str = "", of: str = "measure") -> tuple[Chart, ...]:
    """One measure (that of the study, unless named) of all mechanisms over the first parameter: a
    chart for each environment, all to one scale. Or, ``of`` ``"efficiency"``, ``"time"`` (of
    workers) or ``"staleness"`` (of gradients).
    """
    if of in ("time", "staleness"):
        return tuple((time_shares if of == "time" else staleness)(found))
    if of == "efficiency":
        return tuple(
            replace(scaling(s, of), title=", ".join(filter(None, ("efficiency", s.title))))
            for s in found.slices()
            if s.scaling
        )
    charts = [(s, scaling(s)) for s in found.slices(measure) if s.rows]
    top = max((c.y.high for _, c in charts if c.y.high is not None), default=1.0)
    return tuple(replace(c, title=s.title or c.title, y=replace(c.y, high=top)) for s, c in charts)


# --- sweeps ---------------------------------------------------------------------------------------


def sweeps(table: SweepTable, measures: Iterable[str] | None = None) -> tuple[Chart, ...]:
    """Every measure over the first parameter of a sweep that takes several values, a line for each
    value of the others.
    """
    asked = tuple(measures or dict.fromkeys(n for r in table.rows for n in r.result.measures))
    if not asked or not table.rows:
        raise ValueError("there is no measure to plot" if table.rows else "the sweep has no points")
    over = next(
        (n for n in table.names if len({r.parameters[n] for r in table.rows}) > 1), table.names[0]
    )
    dimensions = {
        p.name: NUMBER if table.model.unitless else p.dimension for p in table.model.parameters
    }
    unit, factor = common_unit([float(r.parameters[over]) for r in table.rows], dimensions[over])
    others = [n for n in table.names if n != over]
    lines: dict[str, list[tuple[float, Mapping[str, Estimate]]]] = {}
    for r in table.rows:
        name = ", ".join(f"{n} = {quantity(r.parameters[n], dimensions[n])}" for n in others)
        lines.setdefault(name, []).append((float(r.parameters[over]) / factor, r.result.measures))
    xs = [x for points in lines.values() for x, _ in points]
    axis = Axis(title=f"{over} [{unit}]" if unit else over, whole=all(x == round(x) for x in xs))
    return tuple(_over(m, axis, lines) for m in asked)


def _over(
    measure: str, axis: Axis, lines: Mapping[str, Sequence[tuple[float, Mapping[str, Estimate]]]]
) -> Chart:
    series = []
    for name, points in lines.items():
        found = sorted((x, values[measure]) for x, values in points if measure in values)
        series.append(estimated(name, [x for x, _ in found], [v for _, v in found]))
    unit = next(
        (
            v.unit
            for points in lines.values()
            for _, values in points
            if (v := values.get(measure)) is not None
        ),
        "",
    )
    return Chart(
        title=measure,
        x=axis,
        y=Axis(title=f"{measure} [{unit}]" if unit else measure),
        series=tuple(series),
    )


def estimated(name: str, x: Sequence[float], values: Sequence[Estimate]) -> Series:
    """A line through values, each in its unit and with its interval if it has one."""
    halves = [math.nan if v.half_width is None else v.half_width / v.unit_factor for v in values]
    y = tuple(v.value / v.unit_factor for v in values)
    low = tuple(a - h for a, h in zip(y, halves, strict=True))
    return Series(
        name=name,
        x=tuple(x),
        y=y,
        low=low,
        high=tuple(a + h for a, h in zip(y, halves, strict=True)),
    )


# --- distributions --------------------------------------------------------------------------------


def histogram(found: Histogram) -> Chart:
    """The share of time, or of firings, that an expression over markings has each value."""
    names = tuple(row[0] for row in histogram_grid(found).rows)
    share, half = ([100 * getattr(b, name) for b in found.bins] for name in ("share", "half_width"))
    bars = Series(
        name="",
        kind="bars",
        x=tuple(map(float, range(len(names)))),
        y=tuple(share),
        low=tuple(max(0.0, s - h) for s, h in zip(share, half, strict=True)),
        high=tuple(s + h for s, h in zip(share, half, strict=True)),
    )
    what = f"share of the firings of {found.given}" if found.given else "share of time"
    return Chart(
        title=f"{found.expression}: {what}, with {percent(found.confidence)} intervals",
        x=Axis(title=found.expression),
        y=Axis(title=f"{what} [%]", low=0.0),
        series=(bars,),
        categories=names,
    )


def cumulative(found: Cumulative) -> Chart:
    """The probability that a time is at most so long, with the band of its intervals where it is
    simulated.
    """
    unit, factor = common_unit(found.times, TIME)
    x = tuple(t / factor for t in found.times)
    series = [Series(name="P(T ≤ t)", kind="curve", x=x, y=found.shares)]
    if found.confidence is not None:
        half = [h or 0.0 for h in found.half_widths]
        low, high = (
            tuple(min(1.0, max(0.0, s + sign * h)) for s, h in zip(found.shares, half, strict=True))
            for sign in (-1, 1)
        )
        series.append(
            Series(
                name=f"{percent(found.confidence)} intervals",
                kind="band",
                x=x,
                y=found.shares,
                low=low,
                high=high,
            )
        )
    axes = Axis(title=f"t [{unit}]", low=0.0), Axis(title="P(T ≤ t)", low=0.0, high=1.02)
    return Chart(title=f"T: {found.of}", x=axes[0], y=axes[1], series=tuple(series))


# --- what measures depend on ----------------------------------------------------------------------


def tornado(found: Sensitivities, measure: str | None = None) -> tuple[Chart, ...]:
    """By how many percent a measure (default: each) changes where a parameter, or the speed of a
    transition, is 1 % larger; the strongest on top. Measures that depend on nothing have no chart.
    """
    rows = (*found.parameters, *found.speeds)
    known = tuple(dict.fromkeys(s.measure for s in rows))
    if measure is not None and measure not in known:
        raise KeyError(
            f"there is no sensitivity of {measure!r}; there are those of {', '.join(known)}"
        )
    asked = known if measure is None else (measure,)
    return tuple(
        chart
        for m in asked
        if (chart := _tornado(m, [s for s in rows if s.measure == m])) is not None
    )


def _tornado(measure: str, rows: Sequence[Sensitivity]) -> Chart | None:
    told = [s for s in rows if math.isfinite(s.elasticity) and abs(s.elasticity) > LEAST]
    own = sorted(told, key=lambda s: -abs(s.elasticity))[:BARS]
    if not own:
        return None
    bars = Series(
        name="",
        kind="bars",
        x=tuple(map(float, range(len(own)))),
        y=tuple(s.elasticity for s in own),
    )
    names = tuple(f"speed of {s.parameter}" if s.kind == "speed" else s.parameter for s in own)
    return Chart(
        title=f"what {measure} depends on",
        x=Axis(title=""),
        y=Axis(title=f"change of {measure} [%] for 1 % more"),
        series=(bars,),
        categories=names,
        flat=True,
    )


# --- shares ---------------------------------------------------------------------------------------


def shares(
    title: str,
    categories: Sequence[str],
    parts: Mapping[str, Sequence[float]],
    axis: str = "share of time [%]",
) -> Chart:
    """Stacked bars: for every category the parts (each as long as ``categories``, as shares of 1)
    that make up the whole.
    """
    at = tuple(map(float, range(len(categories))))
    series = tuple(
        Series(name=name, kind="bars", x=at, y=tuple(100 * v for v in values))
        for name, values in parts.items()
    )
    return Chart(
        title=title,
        x=Axis(title=""),
        y=Axis(title=axis, low=0.0, high=100.0),
        series=series,
        categories=tuple(categories),
        stacked=True,
    )


def time_shares(found: Study) -> Iterator[Chart]:
    """What workers do with their time at the last value of the first parameter, for every mechanism
    that measures it: the shares ``training`` and ``waiting``; what is left of the whole goes into
    transfers and updates.
    """
    names, training, waiting = [], [], []
    for c in found.curves:
        last = found.end(c)
        if last is not None and "training" in last.measures:
            names.append(_named(c.mechanism, c.parameters, found))
            training.append(last.measures["training"].value)
            waiting.append(last.measures["waiting"].value if "waiting" in last.measures else 0.0)
    if names:
        rest = [max(0.0, 1.0 - a - b) for a, b in zip(training, waiting, strict=True)]
        parts = {
            "computing": training,
            "waiting for others": waiting,
            "transfers and updates": rest,
        }
        yield replace(
            shares(f"time of a worker {_last(found)}", names, parts, "share of time [%]"), flat=True
        )


def staleness(found: Study) -> Iterator[Chart]:
    """How many updates gradients are behind, for every mechanism that tells, at the last value of
    the first parameter.
    """
    points = [(c, p.staleness) for c in found.curves if (p := found.end(c)) is not None]
    told = [(c, bins) for c, bins in points if bins]
    if not told:
        return
    first, last = (end(b.updates for _, bins in told for b in bins) for end in (min, max))
    series = []
    for c, bins in told:
        half = [math.nan if b.half_width is None else 100 * b.half_width for b in bins]
        y = tuple(100 * b.share for b in bins)
        low, high = (tuple(v + sign * h for v, h in zip(y, half, strict=True)) for sign in (-1, 1))
        at = tuple(float(b.updates - first) for b in bins)
        series.append(
            Series(
                name=_named(c.mechanism, c.parameters, found),
                kind="bars",
                x=at,
                y=y,
                low=low,
                high=high,
            )
        )
    yield Chart(
        title=f"staleness of gradients {_last(found)}",
        x=Axis(title="updates of others since the worker read the parameters"),
        y=Axis(title="share of gradients [%]", low=0.0),
        series=tuple(series),
        categories=tuple(str(k) for k in range(first, last + 1)),
    )


def _named(mechanism: str, parameters: Mapping[str, float], found: Study) -> str:
    told = at_text(parameters, found.axes)
    return f"{mechanism}, {told}" if told else mechanism


def _last(found: Study) -> str:
    first = found.axes[0]
    return f"at {at_text({first.name: first.values[-1]}, found.axes)}"


# --- trajectories ---------------------------------------------------------------------------------


def trajectory(found: History, places: Sequence[str] | None = None) -> Chart:
    """The tokens of places over time (default: of the seven that change most often). Of long
    trajectories each thousandth of the time shows its ends and extremes.
    """
    import numpy as np

    if places is None:
        changes = (
            np.count_nonzero(np.diff(found.markings, axis=0), axis=0)
            if len(found.markings) > 1
            else np.zeros(len(found.places))
        )
        places = [found.places[i] for i in sorted(np.argsort(-changes, kind="stable")[:MOST])]
    unit, factor = _time_unit(found.time)
    series = []
    for place in places:
        times, tokens = found.tokens(place)
        kept = _extremes(times, tokens)
        series.append(
            Series(
                name=place,
                kind="step",
                x=tuple((times[kept] / factor).tolist()),
                y=tuple(map(float, tokens[kept])),
            )
        )
    title = f"one run of {found.model}, seed {found.seed}"
    return Chart(
        title=title,
        x=Axis(title=f"time [{unit}]", low=0.0),
        y=Axis(title="tokens", whole=True),
        series=tuple(series),
    )


def _time_unit(typical: float) -> tuple[str, float]:
    """The unit of an axis of durations, and its size in seconds."""
    return next(
        ((u, f) for u, f in (("s", 1.0), ("ms", 1e-3), ("us", 1e-6)) if typical >= f), ("ns", 1e-9)
    )


def _extremes(times: Any, values: Any) -> Any:
    """The indices to show of a step function: its changes, or where they are many the first, last,
    least and largest of each part.
    """
    import numpy as np

    changes = np.flatnonzero(np.concatenate([[True], np.diff(values) != 0]))
    kept = np.append(changes, len(values) - 1)
    if len(kept) <= 4 * STEPS:
        return np.unique(kept)
    parts = np.searchsorted(times[kept], np.linspace(0, times[-1], STEPS + 1)[1:-1])
    found = [p for p in np.split(kept, parts) if len(p)]
    return np.unique(
        [i for p in found for i in (p[0], p[-1], p[np.argmin(values[p])], p[np.argmax(values[p])])]
    )


# --- fits -----------------------------------------------------------------------------------------


def plot_fit(
    durations: Sequence[float],
    cdf: Callable[[Any], Any],
    quantile: Callable[[Any], Any],
    path: str | os.PathLike[str],
    *,
    title: str,
    unit: str = "s",
    form: str | None = None,
) -> None:
    """Write how a fitted distribution follows its data (:func:`fit`), as svg, png or pdf."""
    Plot(fit(durations, cdf, quantile, unit), title).save(path, form)


def fit(
    durations: Sequence[float],
    cdf: Callable[[Any], Any],
    quantile: Callable[[Any], Any],
    unit: str = "s",
) -> tuple[Chart, Chart]:
    """How a fitted distribution follows its data: the distribution functions, and quantiles against
    quantiles.

    The band round the diagonal holds each quantile of a sample from the distribution with
    probability 95 % (order statistics of a uniform sample have beta distributions). Axes of
    durations are logarithmic where the largest is more than :data:`WIDE` times the least above 0.
    Of more than a thousand durations the quantile panel shows a thousand, the least and the largest
    ones all. ``durations`` in base units, at least one; ``cdf`` and ``quantile`` those of the
    distribution, elementwise.
    """
    import numpy as np

    data = np.sort(np.asarray(durations, dtype=float))
    name, factor = _time_unit(float(np.median(data))) if unit == "s" else (unit, 1.0)
    positive = data[data > 0]
    log = bool(len(positive) and data[-1] > WIDE * positive[0])
    return _distribution(data, cdf, name, factor, log), _quantiles(
        data, quantile, name, factor, log
    )


def _distribution(
    data: Any, cdf: Callable[[Any], Any], unit: str, factor: float, log: bool
) -> Chart:
    import numpy as np

    ends = data[0] - 0.05 * (data[-1] - data[0]), data[-1] + 0.05 * (data[-1] - data[0])
    grid = np.linspace(*ends, 400)
    if log:
        grid = np.geomspace(data[data > 0][0] / 1.2, data[-1] * 1.2, 400)
    grid = grid[grid >= 0]
    shown = np.array(thinned(len(data), 2 * SHOWN))
    steps = Series(
        name=f"data, n = {number(len(data))}",
        kind="step",
        x=_tuple(data[shown] / factor),
        y=_tuple((shown + 1) / len(data)),
    )
    distribution = Series(name="fitted", kind="curve", x=_tuple(grid / factor), y=_tuple(cdf(grid)))
    axis = Axis(title=f"duration [{unit}]", log=log)
    return Chart(
        title="distribution",
        x=axis,
        y=Axis(title="P(X ≤ x)", low=0.0, high=1.02),
        series=(steps, distribution),
    )


def _quantiles(
    data: Any, quantile: Callable[[Any], Any], unit: str, factor: float, log: bool
) -> Chart:
    import numpy as np

    shown = _few(len(data))
    fitted = np.asarray(quantile((shown + 0.5) / len(data))) / factor
    low, high = (
        np.asarray(quantile(np.concatenate(_band(shown, len(data))))).reshape(2, -1) / factor
    )
    ends = min(data[0] / factor, fitted[0]), max(data[-1] / factor, fitted[-1])
    x = _tuple(fitted)
    series = (
        Series(name="as fitted", kind="ideal", x=ends, y=ends),
        Series(name="95 % of samples", kind="band", x=x, y=x, low=_tuple(low), high=_tuple(high)),
        Series(name="data", kind="points", x=x, y=_tuple(data[shown] / factor)),
    )
    axes = (
        Axis(title=f"{what} [{unit}]", log=log)
        for what in ("fitted quantile", "quantile of the data")
    )
    return Chart(title="quantiles", x=next(axes), y=next(axes), series=series)


def _tuple(values: Any) -> tuple[float, ...]:
    import numpy as np

    return tuple(np.asarray(values, dtype=float).tolist())


def _few(n: int) -> Any:
    """Indices of the sorted durations to show: the first and the last fifty all."""
    import numpy as np

    if n <= SHOWN:
        return np.arange(n)
    return np.unique(
        np.concatenate(
            (np.arange(50), np.linspace(0, n - 1, SHOWN - 100).astype(int), np.arange(n - 50, n))
        )
    )


def _band(index: Any, n: int) -> tuple[Any, Any]:
    """Probabilities at which the order statistics of a uniform sample have their 2.5 % and 97.5 %
    quantiles.
    """
    from scipy.special import betaincinv

    return betaincinv(index + 1, n - index, 0.025), betaincinv(index + 1, n - index, 0.975)


# by the name of the class: those of solvers are not known here
PLOTS: Final[Mapping[str, Callable[..., Chart | tuple[Chart, ...]]]] = {
    "Comparison": scaling,
    "Cumulative": cumulative,
    "Sensitivities": tornado,
    "Histogram": histogram,
    "History": trajectory,
    "Study": study,
    "SweepTable": sweeps,
}
