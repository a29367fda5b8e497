"""Results that were right, but were printed or drawn in a misleading way."""

import pytest

import spn
from spn.viz.chart import table as tabulate
from spn.viz.diagram.schedule import align_schedules
from spn.viz.plot import table_charts

SERVER = """
param crashes : 1/s = 2/year
place up = 1, down
timed crash  : up -> down ~ exp(rate = crashes)
timed reboot : down -> up ~ exp(mean = 5 s)
measure available in % = P(#up == 1)
"""
LOCAL_SGD = """
import "library/worker.spn"
import "library/costs.spn"
param k : count = 4
use Worker worker[i in 1..workers](slowdown[i])
for i in 1..workers {
  place credit[i] = k, done[i], applied[i]
  timed optimize[i] : worker[i].computed, credit[i] -> applied[i], done[i] ~ apply servers 1
  immediate go[i] : applied[i], ?credit[i] -> worker[i].idle
}
timed sync : k*done[*] -> k*credit[*] ~ det(collective_time(all_reduce, size)) servers 1
"""


def test_a_high_availability_is_not_rounded_to_one():
    # It is down for 10 of the 31,536,000 seconds of a year.
    assert str(spn.solve(spn.parse(SERVER)).measures["available"]) == "99.999968 %"


def test_a_plot_of_availability_keeps_its_unit_and_shows_differences():
    table = spn.compare([spn.parse(SERVER)], {"crashes": ["2/year", "400/year"]})
    (chart,) = table_charts(table)
    assert chart.x.title == "crashes [1/year]"
    assert chart.series[0].x == pytest.approx((2, 400))
    assert chart.y.low is None
    assert "99.999968" in str(tabulate(chart)) and "99.999968 %" in table.summary[0]


def test_slow_nets_are_shown_in_years():
    model = spn.parse(SERVER)
    assert ">2/year<" in spn.draw(model, results=spn.solve).svg()
    assert spn.transient(model, 10 * 365 * 86400, points=3).unit("time")[0] == "years"


def test_close_availabilities_do_not_tie():
    models = {"old": spn.parse(SERVER), "new": spn.parse(SERVER, crashes="1.9/year")}
    assert spn.compare(models).details["leaders"][0]["models"] == ["new"]


@pytest.mark.heavy
def test_equivalent_mechanisms_tie():
    models = [spn.parse(LOCAL_SGD), "sgd/local_sgd.spn"]
    assert "tie" in spn.compare(models, guarantees=False).summary[0]


def test_a_parameter_is_not_explained_as_the_index_of_a_hidden_loop():
    assert "k = 1..layers" not in spn.draw(spn.parse(LOCAL_SGD)).svg()


def test_pipelines_share_the_time_axis_of_the_longest_step():
    schedules = [spn.draw(f"sgd/{name}.spn", gantt=True).schedule for name in ("gpipe", "1f1b")]
    assert {s.horizon for s in align_schedules(schedules)} == {max(s.horizon for s in schedules)}
