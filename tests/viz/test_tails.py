"""Charts of the tail of a delay."""

import numpy as np
import pytest
from matplotlib.figure import Figure
from scipy import stats

import spn
from spn.viz.common_axes import share_tails
from spn.viz.plot import fit_charts


def tabulate(delay, **options):
    model = spn.parse(f"place up = 1  timed fail : up -> ~ {delay}")
    return spn.cdf(model, "time until #up == 0", **options)


def list_marks(chart):
    return [s.name for s in chart.series if s.kind == "limit"]


def test_an_exponential_tail_has_its_percentiles():
    _, tail = spn.plot(tabulate("exp(mean = 10 s)", until=50, points=51)).charts
    assert tail.y.log
    assert tail.series[0].y == pytest.approx(np.exp(-np.arange(51) / 10))
    assert list_marks(tail) == ["p50 ≈ 6.9 s", "p90 ≈ 23 s", "p99 ≈ 46 s"]


def test_a_coarse_grid_only_bounds_a_percentile():
    _, tail = spn.plot(tabulate("exp(mean = 10 s)", until=40, points=3)).charts
    assert list_marks(tail) == ["p50 ≤ 20 s", "p90 ≤ 40 s"]


def test_a_constant_time_can_be_drawn():
    plot = spn.plot(tabulate("det(2 s)", until=4, points=5))
    assert list_marks(plot.charts[1])[-1] == "p99.9 ≤ 2 s"
    assert b"<svg" in plot.render()


def test_one_axes_gets_the_distribution_function():
    plot = spn.plot(tabulate("exp(mean = 1 s)"), ax=Figure().subplots())
    assert [chart.title for chart in plot.charts] == ["probability"]


def test_several_models_share_their_axes():
    tables = [tabulate(f"exp(mean = {mean} s)", until=5) for mean in (1, 2)]
    fast, slow = share_tails(tables, ["fast", "slow"])
    assert (fast.x, fast.y) == (slow.x, slow.y)
    assert fast.y.low < np.exp(-5)


def test_a_fit_shows_the_percentiles_of_its_data():
    truth = stats.uniform(0, 200)
    *_, tail = fit_charts(np.arange(1.0, 201) / 4, truth.cdf, truth.ppf)
    assert list_marks(tail) == ["p50 = 25 s", "p90 = 45 s", "p99 = 49.5 s"]
