"""Charts contain the values of their results."""

import math
from dataclasses import replace
from itertools import pairwise

import numpy as np
import pytest

import spn
from spn.core.errors import AnalysisError
from spn.core.table import format_table
from spn.experiments.running_averages import average_up_to
from spn.viz.chart import Axis, Chart, Series, table
from spn.viz.common_axes import choose_common_bins, share_axes
from spn.viz.plot import Plot, fit_charts
from spn.viz.render_chart import open_figure
from tests.datasets import DATA

QUEUE = """param load : number = 0.5 in 0..10
param room : count  = 2 in 1..100
place queue
place free = room
timed arrive : free -> queue ~ exp(rate = load * 1/s)  servers 1
timed serve  : queue -> free ~ exp(rate = 1/s)         servers 1
measure served = throughput(serve)
measure full   = P(#free == 0)
"""
SWEEP = "sweep load in [0.5, 1, 2]\n"


def served(load: float) -> float:
    """The throughput of M/M/1/2."""
    return load * (1 + load) / (1 + load + load**2)


def test_a_missing_point_is_drawn_at_no_height() -> None:
    curve = Series(name="", x=(1.0, 2.0, 3.0), y=(5.0, math.nan, 6.0))
    chart = Chart(title="y", x=Axis(title="x"), y=Axis(title="y", low=0.0), series=(curve,))
    with open_figure([chart], "") as figure:
        (mark,) = (line for line in figure.axes[0].lines if set(line.get_xdata()) == {2})
    assert (list(mark.get_ydata()), mark.get_marker()) == ([0, 1], "None")
    assert b"no finite value" in Plot((chart,)).render()


def test_sweep_has_one_chart_per_measure() -> None:
    charts = spn.plot(spn.sweep(spn.parse(QUEUE + SWEEP))).charts
    assert [c.y.title for c in charts] == ["served [1/s]", "full"]
    line = charts[0].series[0]
    assert line.x == (0.5, 1.0, 2.0)
    assert line.y == pytest.approx([served(x) for x in line.x])
    assert not line.estimated(0)


def test_a_value_that_is_printed_without_an_error_has_a_filled_marker() -> None:
    desk = DATA / "pictures/desk.spn"
    table = spn.sweep(desk, {"agents": [4, 5, 6]}, measures="in_2_min", n_jobs=1)
    assert "±" not in str(table)
    (line,) = spn.plot(table).charts[0].series
    assert not any(map(line.estimated, range(3)))


def test_plot_on_given_axes_and_edit_the_figure() -> None:
    from matplotlib.figure import Figure

    result = spn.sweep(spn.parse(QUEUE + SWEEP), n_jobs=1)
    figure = Figure()
    ax = figure.subplots()
    ax.plot([0, 2], [0, 2], label="offered")
    with pytest.raises(AnalysisError, match=r"2 panels \(served, full\), but ax has 1"):
        spn.plot(result, ax=ax)
    assert spn.plot(result, y="served", ax=ax).figure is figure
    assert ax.lines[1].get_ydata() == pytest.approx([served(x) for x in (0.5, 1, 2)])
    assert ax.get_legend().get_texts()[0].get_text() == "offered"

    plot = spn.plot(result, y="served")
    plot.figure.axes[0].set_xlabel("edited label")
    assert b"edited label" in plot.render("svg")


def test_a_second_parameter_of_a_sweep_makes_lines() -> None:
    result = spn.sweep(spn.parse(QUEUE + "sweep load in [0.5, 1], room in 1..2\n"), method="ctmc")
    (chart,) = spn.plot(result, y=["served"]).charts
    assert [(s.name, s.x) for s in chart.series] == [
        ("room = 1", (0.5, 1.0)),
        ("room = 2", (0.5, 1.0)),
    ]
    assert chart.series[0].y == pytest.approx([x / (1 + x) for x in (0.5, 1.0)])


def test_a_tornado_has_the_strongest_on_top() -> None:
    model = spn.parse(QUEUE)
    (chart,) = spn.plot(spn.sensitivity(model, ["served"])).charts
    (bars,) = chart.series
    sizes = [abs(v) for v in bars.y]
    assert sizes == sorted(sizes, reverse=True)
    step = 1e-6
    slope = (math.log(served(0.5 * (1 + step))) - math.log(served(0.5 * (1 - step)))) / (2 * step)
    assert dict(zip(chart.categories, bars.y, strict=True))["load"] == pytest.approx(
        slope, rel=1e-6
    )


def test_a_trajectory_shows_every_change_of_its_places() -> None:
    result = spn.path(spn.parse(QUEUE), 50.0, seed=3)
    (chart,) = spn.plot(result, y=["queue"]).charts
    (line,) = chart.series
    times, tokens = result.tokens("queue")
    at = np.searchsorted(line.x, times, side="right") - 1
    assert [line.y[i] for i in at] == tokens.tolist()


def test_long_trajectories_keep_their_extremes() -> None:
    result = spn.path(spn.parse(QUEUE, room=50, load=1), 20_000.0, seed=1)
    line = spn.plot(result, y=["queue"]).charts[0].series[0]
    tokens = result.tokens("queue")[1]
    assert len(line.x) <= 4000 < len(tokens)
    assert (min(line.y), max(line.y)) == (tokens.min(), tokens.max())


def test_quantiles_of_a_sample_of_the_distribution_itself_lie_on_the_diagonal() -> None:
    from spn.core.distributions.families import Exponential

    distribution = Exponential(rate=10.0)
    levels = (np.arange(100) + 0.5) / 100
    _, quantiles, _ = fit_charts(
        distribution.quantile(levels).tolist(), distribution.cdf, distribution.quantile
    )
    points = next(s for s in quantiles.series if s.kind == "points")
    band = next(s for s in quantiles.series if s.kind == "band")
    assert points.x == pytest.approx(points.y)
    assert all(a < y < b for a, y, b in zip(band.low, points.y, band.high, strict=True))


def test_fit_charts_use_the_kaplan_meier_estimate() -> None:
    from scipy import stats

    x, limit = np.random.default_rng(1).exponential(10, (2, 400))
    cut = x > limit
    x = np.minimum(x, limit)
    truth = stats.expon(scale=10)
    cdfs, quantiles, _ = fit_charts(x, truth.cdf, truth.ppf, cut)
    expected = stats.ecdf(stats.CensoredData.right_censored(x, cut)).cdf
    steps = cdfs.series[0]
    assert steps.y == pytest.approx(expected.evaluate(steps.x))
    _, band, points = quantiles.series
    assert points.y == pytest.approx(np.sort(x[~cut]))
    # In the middle, the band is Greenwood's normal interval up to one step of the estimate.
    middle = points.y[100]
    interval = expected.confidence_interval()
    assert truth.cdf([band.low[100], band.high[100]]) == pytest.approx(
        [float(end.evaluate(middle)) for end in (interval.low, interval.high)],
        abs=steps.y[100] - steps.y[99],
    )


def test_the_table_behind_a_chart() -> None:
    lines = Chart(
        title="both",
        x=Axis(title="n"),
        y=Axis(title="rate"),
        series=(
            Series(name="exact", x=(1.0, 2.0), y=(3.0, 4.5)),
            Series(name="simulated", x=(2.0,), y=(4.4,), low=(4.3,), high=(4.5,)),
            Series(name="ideal", kind="ideal", x=(0.0, 9.0), y=(0.0, 9.0)),
        ),
    )
    assert format_table(table(lines)).split("\n") == [
        "both",
        "n  exact: rate  simulated: rate",
        "-  -----------  ---------------",
        "1            3",
        "2          4.5      4.40 ± 0.10",
    ]


@pytest.mark.filterwarnings("error::UserWarning")
def test_intervals_failures_and_measured_points():
    results = spn.sweep(
        spn.parse(QUEUE), {"room": [2, 0, 1]}, horizon=20, replications=4, engine="python", seed=1
    )
    figure = spn.plot(results, x="room", measured=[(1, 0.3)])
    line, measured = figure.charts[0].series
    assert line.x == (0, 1, 2) and math.isnan(line.y[0]) and line.low[1] < line.y[1] < line.high[1]
    assert measured.y == (0.3,) and figure.render("pdf").startswith(b"%PDF")
    with pytest.raises(AnalysisError, match="did you mean served"):
        spn.plot(results, y="serve")
    with pytest.raises(TypeError):
        spn.plot(3)


def test_one_measure_against_another_for_models_with_different_parameters() -> None:
    models = {
        "a": spn.parse(QUEUE),
        "b": spn.parse(QUEUE.replace("load", "demand")),
        "c": spn.parse(QUEUE.replace("load", "fixed")),
    }
    grid = {"load": [1, 2], "demand": [3, 4]}
    result = spn.compare(models, grid, x="full", n_jobs=1)
    plot = spn.plot(result)
    (chart,) = plot.charts
    for line, loads in zip(chart.series, ([1, 2], [3, 4], [0.5]), strict=True):
        assert line.y == pytest.approx([served(x) for x in loads])
        assert line.x == pytest.approx([1 - served(x) / x for x in loads])
    labels = ["load = 1", "load = 2", "demand = 3", "demand = 4", ""]
    assert [text.get_text() for text in plot.figure.axes[0].texts] == labels
    assert [row[1] for row in table(chart).rows] == labels
    assert result.select(demand=3)["model"] == ["b"]
    with pytest.raises(spn.SpnError, match="has no measure ful"):
        spn.compare(models, grid, x="ful", n_jobs=1)


OPEN_QUEUE = """
param arrivals : 1/s = 1/s
dist service = exp(mean = 0.5 s)
place queue
timed arrive : -> queue ~ exp(rate = arrivals)
timed serve : queue -> ~ service servers 1
measure length = E(#queue)
"""


@pytest.mark.slow
def test_the_axis_ignores_an_overloaded_point_and_follows_an_added_curve() -> None:
    table = spn.sweep(spn.parse(OPEN_QUEUE), {"arrivals": [0.5, 1, 3]}, seed=1, n_jobs=1)
    (axes,) = spn.plot(table).figure.axes
    # Matplotlib adds a margin of 5 %.
    assert axes.get_ylim() == pytest.approx((0, 1.05))  # M/M/1 at a load of 0.5
    axes.plot([0.5, 1], [1, 9])
    assert axes.get_ylim() == pytest.approx((0, 9 * 1.05))


@pytest.mark.slow
def test_fitted_distributions_are_plotted_as_bars() -> None:
    fits = [spn.fit([0.3, 0.4, 0.5, 0.6, 0.7], family) for family in ("exp", "det")]
    (chart,) = spn.plot(spn.sweep(spn.parse(OPEN_QUEUE), {"service": fits}, n_jobs=1)).charts
    assert chart.series[0].y == pytest.approx((1, 0.75), rel=1e-4)  # Pollaczek-Khinchine


@pytest.mark.slow
def test_an_overloaded_bar_does_not_look_like_zero() -> None:
    grid = {"service": ["exp(mean = 0.5 s)", "exp(mean = 2 s)"]}
    (axes,) = spn.plot(spn.sweep(spn.parse(OPEN_QUEUE), grid, seed=1, n_jobs=1)).figure.axes
    assert [(x.get_text(), x.get_position()) for x in axes.texts] == [(" infinite", (0, 1))]


def test_two_histograms_on_one_axes_stay_apart():
    first = spn.plot(spn.histogram("sgd/async_ps.spn", "staleness", seed=1))
    (axes,) = first.figure.axes
    spn.plot(spn.histogram("sgd/k_async.spn", "staleness", seed=1), ax=axes)
    *lower, _ = axes.patches[0].get_facecolor()
    *upper, opacity = axes.patches[-1].get_facecolor()
    assert upper != lower
    assert opacity < 1


def test_overlaid_histograms_have_a_legend_and_keep_their_values():
    """With N asynchronous workers, the usual staleness is N - 1."""
    tables = [
        spn.histogram(spn.load("sgd/async_ps.spn", workers=n), "staleness", seed=1) for n in (8, 3)
    ]
    (axes,) = spn.plot(tables[0]).figure.axes
    spn.plot(tables[1], ax=axes)
    names = [text.get_text() for text in axes.get_legend().get_texts()]
    assert names == ["async_ps, workers = 8", "async_ps, workers = 3"]
    bars = axes.get_legend_handles_labels()[0]
    highest = [max(group, key=lambda bar: bar.get_height()) for group in bars]
    assert [bar.get_center()[0] for bar in highest] == pytest.approx([7, 2])
    with pytest.raises(spn.AnalysisError, match="bars for other values"):
        spn.plot(spn.histogram("sgd/async_ps.spn", "staleness", bins=[2, 4], seed=1), ax=axes)


def test_a_map_explains_its_percentages():
    grid = {"workers": [1, 2], "spread": [0, 0.1]}
    table = spn.compare(["sgd/sync_ps.spn", "sgd/ring.spn"], grid, guarantees=False, n_jobs=1)
    (axes,) = spn.plot(table).figure.axes
    assert "percentage is the lead" in axes.get_legend().get_title().get_text()


def test_a_pdf_has_truetype_fonts():
    table = spn.sweep("sgd/async_ps.spn", {"workers": [1, 2]}, n_jobs=1)
    pdf = spn.plot(table, y="steps").render("pdf")
    assert b"/FontFile2" in pdf
    assert b"/Type3" not in pdf


@pytest.mark.parametrize("room", [12, 200])
def test_a_histogram_is_upright_and_its_ticks_do_not_collide(room):
    table = spn.histogram(spn.load("basics/mm1k.spn", room=room), "#queue")
    plot = spn.plot(table)
    plot.figure.set_figwidth(4.2)  # as on the live page
    plot.figure.draw_without_rendering()
    boxes = [label.get_window_extent() for label in plot.figure.axes[0].get_xticklabels()]
    assert not plot.charts[0].flat and len(boxes) > 2
    assert all(box.count_overlaps(boxes) == 1 for box in boxes)


@pytest.mark.parametrize("scale", [0.6, 1])
@pytest.mark.parametrize("expression", ["#q", "#q / 7", "1000 * #q + 123456", "#q / 30000"])
def test_the_labels_of_a_histogram_do_not_collide(expression, scale):
    model = spn.parse("""place q
        timed arrive : -> q ~ exp(rate = 0.9/s) when #q < 90
        timed serve : q -> ~ exp(rate = 1/s)  servers 1""")
    with open_figure(spn.plot(spn.histogram(model, expression)).charts, scale=scale) as figure:
        figure.draw_without_rendering()
        boxes = [label.get_window_extent() for label in figure.axes[0].get_xticklabels()]
    assert len(boxes) >= 3
    assert all(left.x1 < right.x0 for left, right in pairwise(boxes))


def test_the_plot_of_an_interrupted_sweep_is_called_partial():
    table = spn.sweep("sgd/async_ps.spn", {"workers": [1, 2]}, n_jobs=1)
    assert spn.plot(table).figure.get_suptitle() == ""
    assert "Partial" in spn.plot(replace(table, interrupted=True)).figure.get_suptitle()


def test_a_value_that_never_varied_is_shown_without_an_interval() -> None:
    """Both servers are busy until 19 of the jobs are done, which takes far longer than 2 minutes."""
    model = spn.parse("""place todo = 20, done
    timed work : todo -> done ~ exp(mean = 2 min) servers 2
    measure busy = utilisation(work)""")
    figure = spn.plot(average_up_to(model, model.measures, 120, 2, seed=1))
    assert figure.charts[0].series[0].y == (1, 1)
    assert [row[1] for row in table(figure.charts[0]).rows] == ["1 (no interval)"] * 2
    assert [x.get_text() for x in figure.figure.axes[0].get_legend().get_texts()] == ["no interval"]


def test_the_data_of_a_chart_name_the_measure_and_an_infinite_value() -> None:
    model = spn.parse("""param load : number = 0.5
    place queue
    timed arrive : -> queue ~ exp(rate = load / 1 s)
    timed serve : queue -> ~ exp(mean = 1 s) servers 1
    measure stay in ms = sojourn(queue)""")
    data = table(spn.plot(spn.compare([model], {"load": [0.5, 2]}, seed=1, n_jobs=1)).charts[0])
    assert [column.name for column in data.columns] == ["load", "stay [ms]"]
    assert data.rows == (("0.5", "2000"), ("2", "infinite"))


def test_curves_of_several_models_have_the_same_axes_and_units() -> None:
    text = "place up = {} timed fail : up -> ~ exp(mean = {}) servers inf measure left {} = E(#up)"
    models = spn.parse(text.format(1, "1 s", "in %")), spn.parse(text.format(3, "1 h", ""))
    tables = [spn.transient(model, until) for model, until in zip(models, (2, 7200), strict=True)]
    first, second = share_axes(tables, ["a", "b"])
    assert (first.x, first.y) == (second.x, second.y)
    assert (second.series[0].x[-1], second.series[0].y[0]) == pytest.approx((7200, 300))
    assert first.x.high > 7200 and first.y.high > 300


@pytest.mark.parametrize("size", [6, 90])
def test_histograms_of_several_models_have_the_same_bins(size: int) -> None:
    text = """place up = {}, down
    timed fail : up -> down ~ exp(mean = 1 s) servers inf
    timed mend : down -> up ~ exp(mean = 1 s) servers inf"""
    models = [spn.parse(text.format(n)) for n in (2, size)]
    tables = [spn.histogram(model, "#up") for model in models]
    if bins := choose_common_bins(tables):
        tables = [spn.histogram(model, "#up", bins=bins) for model in models]
    charts = share_axes(tables, ["a", "b"])
    assert bool(bins) == (size > 40)
    for chart, source in zip(charts, tables, strict=True):
        assert list(dict(table(chart).rows)) == list(source["#up"])
    left, right = Plot(charts).figure.axes
    assert (left.get_xlim(), left.get_ylim()) == (right.get_xlim(), right.get_ylim())
