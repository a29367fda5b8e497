"""In a rendered figure, no legend covers anything, and no two of its entries look alike."""

import re
from itertools import combinations

import numpy as np
import pytest
from matplotlib.backends.backend_agg import FigureCanvasAgg
from matplotlib.figure import Figure

import spn
from spn.viz.chart import Axis, Chart, Series
from spn.viz.plot import Plot, fit_charts
from spn.viz.prediction import list_charts, list_sections
from tests.viz.test_plan_report import JOB
from tests.viz.test_plot import QUEUE

pytestmark = pytest.mark.heavy


def describe_style(handle):
    if hasattr(handle, "get_hatch"):
        return handle.get_facecolor(), handle.get_hatch()
    # The public `get_linestyle` returns "--" for every pattern of dashes.
    return handle.get_color(), handle.get_marker(), str(handle._unscaled_dash_pattern)


def check_figure(figure):
    """Check the geometry and the styles, and return the number of entries in each legend."""
    FigureCanvasAgg(figure).draw()
    legends = [*figure.legends, *(axes.get_legend() for axes in figure.axes if axes.get_legend())]
    boxes = [legend.get_window_extent() for legend in legends]
    assert boxes and not any(a.overlaps(b) for a, b in combinations(boxes, 2))
    for legend, box in zip(legends, boxes, strict=True):
        assert all(figure.bbox.contains(*corner) for corner in box.corners())
        for axes in figure.axes:
            assert axes.bbox.width > 1.5 * figure.dpi and axes.bbox.height > figure.dpi
            texts = [axes.title, axes.xaxis.label, axes.yaxis.label, *axes.texts]
            taken = [axes.bbox, *(text.get_window_extent() for text in texts if text.get_text())]
            assert not box.padded(-1).count_overlaps(taken)
        styles = list(map(describe_style, legend.legend_handles))
        assert len(set(styles)) == len(styles)
    return [len(legend.get_texts()) for legend in legends]


def sweep_queue(curves):
    grid = {"load": [0.5, 1, 2], "room": range(1, curves + 1)}
    return spn.sweep(spn.parse(QUEUE), grid, n_jobs=1)


@pytest.mark.parametrize("curves", [8, 20, 50])
def test_many_curves(curves):
    assert check_figure(spn.plot(sweep_queue(curves)).figure) == [curves]


def test_measurements_with_long_names_in_two_rows_of_panels():
    measured = {f"run {k} on " + "a very large cluster, " * 3: [(1, k / 9)] for k in range(9)}
    check_figure(spn.plot(sweep_queue(2), y=["served", "full"] * 2, measured=measured).figure)


@pytest.mark.parametrize("layout", [None, "constrained", "tight"])
def test_repeated_plots_on_given_axes(layout):
    figure = Figure(figsize=(9, 4.8), layout=layout)
    left, right = figure.subplots(1, 2)
    for _ in range(2):
        spn.plot(sweep_queue(5), y="served", ax=left)
        spn.plot(spn.cdf(spn.parse(QUEUE), "time from arrive to serve"), ax=right)  # has no name
    assert check_figure(figure) == [10]
    assert len({line.get_color() for line in right.lines if line.get_linestyle() == "-"}) == 2


def test_distributions_of_staleness_and_their_trade_off():
    models = ["sgd/ssp.spn", "sgd/async_ps.spn"]
    options = {"staleness": True, "precision": 0.2, "seed": 1, "n_jobs": 1}
    table = spn.compare(models, {"bound": range(6)}, x="staleness", **options)
    assert check_figure(spn.plot(table).figure)[-1] >= 6


def test_a_trajectory_of_many_places():
    model = spn.parse("""place p[i in 1..16] = i
    timed t[i in 1..16] : p[i] -> p[i mod 16 + 1] ~ exp(rate = 1/s) servers 1""")
    path = spn.path(model, 3.0, seed=1)
    assert check_figure(spn.plot(path, y=path.places).figure) == [16]


def test_a_plan_with_its_prediction_and_timeline():
    plans = spn.plan(deadline="2 h", workers=[2, 8], params=JOB, n_jobs=1)
    for chart in (*list_charts(plans), list_sections(plans)[0].blocks[1]):
        check_figure(Plot((chart,)).figure)


def test_two_limits_share_one_short_legend_and_no_point_is_cut_off():
    limits = ["served >= 0.3/s", "full <= 0.001"]
    table = spn.compare([spn.parse(QUEUE)], {"room": range(1, 12)}, require=limits, n_jobs=1)
    figure = spn.plot(table).figure
    assert check_figure(figure) == [2]
    entries = [text.get_text() for text in figure.legends[0].get_texts()]
    assert entries == ["meets the requirements", "answer: room = 9"]  # 2^-9 / (2 - 2^-9) < 0.001
    labels = [text.get_text() for axes in figure.axes for text in axes.texts]
    assert labels == ["served ≥ 0.3/s", "full ≤ 0.001"]
    low, high = figure.axes[1].get_ylim()
    assert low == 0 and high > 1 / 3
    limit = figure.axes[1].transLimits.transform(figure.axes[1].transScale.transform((1, 0.001)))
    assert limit[1] > 0.1  # of the height, against 0.003 on a linear axis


@pytest.mark.parametrize("kind", ["line", "bars"])
@pytest.mark.parametrize("name", ["_hidden", "$\\frac{$ or $x$", "a" * 70 + "$" * 70])
def test_any_name_is_shown_in_the_legend(name, kind):
    series = (Series(name=name, x=(0,), y=(1,), kind=kind),)
    categories = (name,) if kind == "bars" else ()
    axis = Axis(title=name[:20])
    figure = Plot((Chart(title=name, x=axis, y=axis, series=series, categories=categories),)).figure
    assert check_figure(figure) == [1]
    (text,) = figure.axes[0].get_legend().get_texts()
    assert re.sub(r"\n|\u200b|\\(?=\$)", "", text.get_text()) == name


def test_a_fit():
    levels = np.linspace(0.01, 0.99, 50)
    check_figure(Plot(fit_charts(levels**2, np.sqrt, np.square)).figure)
