"""Staleness in comparisons, and the map of the best model."""

from pathlib import Path

import pytest

import spn
from spn.cli.main import main

ROUND_ROBIN = Path(__file__).parents[1] / "data/mechanisms/round_robin.spn"
FAST = {"seed": 1, "n_jobs": 1, "precision": 0.05, "guarantees": False}
LOOP = """param n : count = 1  param work : time = 1 s  place p = n
timed t : p -> p ~ exp(mean = work) servers {}  measure rate = throughput(t)"""


@pytest.fixture(scope="module")
def table():
    models = [ROUND_ROBIN, "sgd/k_batch_sync.spn", "sgd/all_reduce.spn", "sgd/ad_psgd.spn"]
    return spn.compare(models, staleness=True, **FAST)


@pytest.mark.heavy
def test_columns(table):
    """When the fourth gradient of K-batch-sync arrives, those of the three others are cancelled."""
    assert table["staleness"][:3] == [3, 0, 0]
    assert table["staleness_p99"][:3] == [3, 0, 0]
    assert table["discarded"][:3] == pytest.approx([0, 3 / 7, 0], abs=0.005)
    assert "staleness" not in table[3].measures
    assert any("ad_psgd" in str(note) and "role gradient" in str(note) for note in table.notes)


@pytest.mark.heavy
def test_the_distributions_share_a_chart(table):
    turns, synchronous = spn.plot(table).charts[-1].series
    assert dict(zip(turns.x, turns.y, strict=True)) == {0: 0, 1: 0, 2: 0, 3: 1, 4: 1}
    assert synchronous.name.split() == ["k_batch_sync", "all_reduce"]


def test_a_synchronous_mechanism_needs_no_simulation():
    table = spn.compare(["sgd/all_reduce.spn"], params={"workers": 4096}, staleness=True, **FAST)
    assert not any(e.confidence for e in table[0].measures.values())


@pytest.mark.parametrize("x", ["staleness_p99", "quantile(0.5, staleness)"])
def test_the_trade_off_can_use_a_quantile(x):
    table = spn.compare([ROUND_ROBIN], {"workers": [2, 3]}, x=x, **FAST)
    assert spn.plot(table).charts[0].series[0].x == (1, 2)


@pytest.mark.heavy
def test_a_report_always_has_staleness(tmp_path):
    path = tmp_path / "report.html"
    main(["compare", "sgd/sync_ps.spn", "sgd/all_reduce.spn", "-Oguarantees=false", f"-o{path}"])
    assert "staleness_p99" in path.read_text() and "distribution of staleness" in path.read_text()


def test_map_of_the_best_model():
    """With n tokens, k servers give the rate min(n, k) / work."""
    models = {f"k{k}": spn.parse(LOOP.format(k)) for k in (1, 2)}
    table = spn.compare(models, {"n": [1, 2], "work": [1, 2]}, n_jobs=1)
    plot = spn.plot(table)
    (chart,) = plot.charts
    assert (chart.x.ticks, chart.y.title) == (("1", "2"), "work [s]")
    cells = {s.name: set(zip(s.x, s.y, s.labels, strict=True)) for s in chart.series}
    ties = {(0, 0, "tie"), (0, 1, "tie")}
    assert cells == {"k1": ties, "k2": ties | {(1, 0, "+100 %"), (1, 1, "+100 %")}}
    assert plot.render("svg")


@pytest.mark.heavy
def test_accumulated_gradients_can_get_arbitrarily_stale():
    """The other workers go on updating for as long as one computes."""
    model = spn.parse("""import "library/worker.spn"
    use Worker worker[i in 1..workers](slowdown[i])
    place inbox
    for i in 1..workers {
      place summed[i]
      immediate add[i]  : worker[i].computed -> summed[i], worker[i].idle
      immediate send[i] : 3*summed[i] -> inbox  priority 2
    }
    timed optimize : inbox -> ~ apply  servers 1
    role gradient : inbox  role update : optimize""")
    table = spn.compare([model], seed=1, n_jobs=1, precision=0.05)
    assert table[0].guarantees["max staleness"] == "unbounded (all N > 1)"
