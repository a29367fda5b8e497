"""The search for the best value of a parameter, against closed forms."""

import json
import math

import pytest
from scipy.integrate import quad
from scipy.optimize import brentq

import spn
from spn.cli.main import main
from spn.core import budget
from spn.viz.plot import table_charts
from tests.experiments.queues import source

HOUR = 3600
PART = """param age : time = 800 h
place running = 1, old
timed fail : running -> old ~ weibull(shape = 3, scale = 1000 h)
timed retire : running -> old ~ det(age)
immediate swap : old -> running
measure cost = 5 * throughput(fail) + throughput(retire)
measure unplanned = throughput(fail) / throughput(swap)
"""
AGES = {"search": ("age", "100 h", "1000 h"), "best": "min", "n_jobs": 1}


def survival(hours):
    return math.exp(-((hours / 1000) ** 3))


def cost(hours):
    """Return the cost per second of replacing at an age, by the renewal-reward theorem."""
    return (5 - 4 * survival(hours)) / quad(survival, 0, hours)[0] / HOUR


# At the optimum, the cost rate equals the extra cost of a failure times the hazard rate.
BEST_AGE = brentq(lambda t: cost(t) * HOUR - 4 * 3 * t**2 / 1000**3, 100, 1000)


def search(rate, low=0, high=8, best="min", kind="number", **options):
    model = source("curve", rate, kind)
    table = spn.compare(model, search=("x", low, high), best=best, n_jobs=1, **options)
    return next(iter(table.details["optima"]), None), " ".join(table.summary)


def test_age_replacement():
    table = spn.compare(spn.parse(PART), **AGES)
    (optimum,) = table.details["optima"]
    assert optimum["at"] / HOUR == pytest.approx(BEST_AGE, rel=1e-4)
    assert optimum["value"] == pytest.approx(cost(BEST_AGE), rel=1e-7)
    assert 0.999 * BEST_AGE < optimum["low"] / HOUR < BEST_AGE < optimum["high"] / HOUR
    assert table.summary[0].startswith("`cost` is lowest at age = 502.6 h")
    assert table_charts(table)[0].series[-1].name == "best: age = 502.6 h"


def test_a_requirement_moves_the_optimum_to_its_edge():
    table = spn.compare(spn.parse(PART), require="unplanned <= 5 %", **AGES)
    edge = 1000 * (-math.log(0.95)) ** (1 / 3)
    assert edge * (1 - 1e-4) < table.details["optima"][0]["at"] / HOUR <= edge
    assert table.summary[-1] == "A requirement fails just above that."


@pytest.mark.parametrize("options", [{}, {"horizon": 1e6 * HOUR}], ids=["independent", "paired"])
def test_a_simulated_range_holds_the_optimum(options):
    table = spn.compare(spn.parse(PART), method="simulate", seed=1, **AGES, **options)
    (optimum,) = table.details["optima"]
    assert 300 < optimum["low"] / HOUR < BEST_AGE < optimum["high"] / HOUR < 750
    assert optimum["at"] in optimum["tried"]
    assert abs(optimum["value"] - cost(optimum["at"] / HOUR)) < 2 * optimum["half_width"]
    assert "lowest near age" in table.summary[0]
    assert table_charts(table)[0].series[-1].kind == "range"


def test_a_simulated_range_includes_the_undecided_edge_of_a_requirement():
    table = spn.compare(
        spn.parse(PART), method="simulate", seed=1, require="unplanned <= 5 %", **AGES
    )
    (optimum,) = table.details["optima"]
    assert optimum["at"] / HOUR < 1000 * (-math.log(0.95)) ** (1 / 3) < optimum["high"] / HOUR


@pytest.mark.parametrize(
    ("rate", "best", "at"),
    [
        ("1 + (x - 3.25) * (x - 3.25)", "min", 3.25),  # Two values of the scan are equal.
        ("1 + (x - 0.1) * (x - 0.1)", "min", 0.1),  # The best of the scan is its first.
        ("1 + max(x - 2.3, 5 * (2.3 - x))", "min", 2.3),
        ("1 + x / (2 + x * x)", "max", math.sqrt(2)),
        # The scan sees the shallow dip as the deeper one.
        ("min(2 + (x - 2) * (x - 2), 1 + 30 * (x - 6.2) * (x - 6.2))", "min", 6.2),
    ],
)
def test_shapes(rate, best, at):
    optimum, text = search(rate, best=best)
    assert optimum["at"] == pytest.approx(at, rel=5e-4)
    assert optimum["low"] <= at <= optimum["high"]
    assert "end of the search" not in text


@pytest.mark.parametrize(("best", "at", "side"), [("min", 0, "lower"), ("max", 8, "upper")])
def test_an_optimum_at_an_end(best, at, side):
    optimum, text = search("1 + x", best=best)
    assert optimum["at"] == at
    assert f"That is the {side} end of the search" in text


def test_flat_curves():
    optimum, text = search("2 + 0 * x")
    assert optimum["ranges"] == [[0, 8]]
    assert text.startswith("None of the 17 values of x tried from 0 to 8 can be told from the best")
    optimum, text = search("1 + max(0, 2.3 - x, x - 5.1)")
    assert optimum["ranges"] == [pytest.approx([2.3, 5.1], rel=1e-4)]
    assert "x = 2.3 to 5.1 may be as good" in text


def test_equal_dips_are_both_named():
    optimum, _ = search("1 + min((x - 1.7) * (x - 1.7), (x - 6.1) * (x - 6.1))")
    assert optimum["ranges"] == [pytest.approx([x, x], abs=1e-3) for x in (1.7, 6.1)]


def test_counts():
    optimum, text = search("x + 151321 / x", 1, 1000, kind="count")
    assert (optimum["at"], optimum["ranges"]) == (389, [[389, 389]])
    assert "may be as good" not in text


def test_refused_values_are_named_and_never_chosen():
    optimum, text = search("(x - 3.2) * (x - 4.8)")  # A negative rate is an error.
    assert min(abs(optimum["at"] - x) for x in (3.2, 4.8)) < 1e-3
    assert "no reliable result for" in text


def test_requirements_that_no_value_of_the_scan_meets():
    rate = "1 + (x - 3.2) * (x - 3.2)"
    optimum, _ = search(
        rate, best="max", measure="2 * throughput(t) + x * 1/s", require="rate <= 1.01/s"
    )
    assert optimum["at"] == pytest.approx(3.3, rel=1e-4)
    optimum, text = search(rate, require="rate <= 0.9/s")
    assert optimum is None
    assert "meets `rate <= 0.9/s`. The nearest is x = 3.2" in text


def test_each_model_has_its_own_optimum():
    models = [source("a", "2 + (x - 1) * (x - 1)"), source("b", "1 + (x - 6) * (x - 6)")]
    table = spn.compare(models, search=("x", 0, 8), best="min", n_jobs=1)
    assert [(o["model"], o["at"]) for o in table.details["optima"]] == [("a", 1), ("b", 6)]
    assert table.details["best"] == "b, x = 6"
    assert table.summary[1].startswith("In a, `rate` is lowest at x = 1 ")


def test_the_time_limit_leaves_the_best_so_far(monkeypatch):
    def run_out(*_):
        raise budget.time_limit_error()

    monkeypatch.setattr("spn.experiments.optimum.run_step", run_out)
    table = spn.compare(spn.parse(PART), **AGES)
    (optimum,) = table.details["optima"]
    assert not table.complete
    assert [optimum[key] / HOUR for key in ("low", "at", "high")] == [437.5, 493.75, 550]


@pytest.mark.parametrize(
    "options",
    [{"best": None}, {"indifference": 1}, {"search": ("age", "2 h", "1 h")}, {"search": "age"}],
)
def test_invalid_requests(options):
    with pytest.raises(spn.AnalysisError, match="E0705"):
        spn.compare(spn.parse(PART), **AGES | options)


def test_command_line(tmp_path, capsys):
    path = tmp_path / "part.spn"
    path.write_text(PART + "param x : number = 1")
    command = ["compare", str(path), "-O", "n_jobs=1", "--over"]
    assert main([*command, "age=100h..1000h", "-O", "best=min", "--json"]) == 0
    (optimum,) = json.loads(capsys.readouterr().out)["optima"]
    assert optimum["at"] / HOUR == pytest.approx(BEST_AGE, rel=1e-4)
    assert main([*command, "age=100h..1000h"]) == 2
    assert "add -O best=min" in capsys.readouterr().err
    assert main([*command, "age=1h..2h", "--over", "x=0.5..2", "-O", "best=min"]) == 2
    assert "only one range" in capsys.readouterr().err
    assert main([*command, "x=1..2", "-O", "best=min"]) == 0
    assert "write x=1.0..2.0" in capsys.readouterr().err


def test_overloaded_part_of_the_range_is_no_failure(tmp_path, capsys):
    """The cost mu + 10 / (mu - 10) of an M/M/1 queue is least at 10 + sqrt(10)."""
    path = tmp_path / "speed.spn"
    path.write_text("""param mu : 1/s = 15/s  place q  timed a : -> q ~ exp(rate = 10/s)
        timed s : q -> ~ exp(rate = mu) servers 1  measure cost = mu * 1 s + E(#q)""")
    assert main(["compare", str(path), "--over", "mu=8/s..56/s", "-O", "best=min"]) == 0
    assert "mu = 13.16/s" in capsys.readouterr().out
