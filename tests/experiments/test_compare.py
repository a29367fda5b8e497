"""Comparisons against closed forms. Each simulated check has a false-alarm probability of 1e-4."""

import numpy as np
import pytest

import spn
from spn.experiments.ranking import kim_nelson
from tests.experiments.queues import queue, source

PAIRED = {"horizon": 50.0, "seed": 1, "confidence": 0.9999}


def test_an_interrupted_comparison_draws_no_conclusion():
    def interrupt(done, total):
        if done == 4:
            raise KeyboardInterrupt

    models = [source("square", "x * x", "count"), source("line", "2 * x", "count")]
    table = spn.compare(models, {"x": [1, 3, 4]}, best="max", progress=interrupt, n_jobs=1)
    assert table.interrupted and len(table.rows) == 4
    assert not table.summary
    workers = {"workers": range(1, 7)}
    table = spn.compare(["sgd/ring.spn"], workers, progress=interrupt, n_jobs=1)
    assert table.interrupted and "efficiency" not in table.measures


def test_analyses_combine():
    models = [source("square", "x * x", "count"), source("line", "2 * x", "count")]
    table = spn.compare(
        models, crossing=("x", 1, 4), difference=True, best="max", prices={"x": 3.6}
    )
    assert table.summary[3:6] == (
        "For x = 1, rate is highest in line.",
        "For x = 2, rate is highest in square and line, which tie.",
        "For x = 3 to 4, rate is highest in square.",
    )
    assert "efficiency" not in str(table)  # x is a count, but not of machines
    assert table["difference"][4:] == pytest.approx([1, 0, -3, -8])
    assert table["cost"][4:] == pytest.approx([500] * 4)
    assert table.details["best"] == "square, x = 4"
    assert [(c["low"], c["high"], c["above"]) for c in table.details["crossings"]] == [
        (1, 3, "square")
    ]


def test_efficiency():
    other = source("square", "workers * workers", "count = 1 param workers : count")
    assert "efficiency" not in str(spn.compare(other, {"workers": [2, 3, 4]}))
    model = source(
        "square", "workers * workers", "count = 1 role size : workers param workers : count"
    )
    assert spn.compare(model, {"workers": [2, 3, 4]})["efficiency"] == pytest.approx([1, 1.5, 2])


@pytest.mark.parametrize(
    ("rate", "xs", "knee"),
    [
        ("min(x, 4)", [1, 2, 4, 8], 4),
        ("min(x, 2) + x / 10", [1, 2, 4, 8], None),
        ("x", [1, 99, 100], None),
    ],
)
def test_only_a_flat_curve_saturates(rate, xs, knee):
    assert spn.compare(source("a", rate, "count"), {"x": xs}).details["saturation"] == {"a": knee}


def test_times_are_minimised_and_shown_in_one_unit():
    models = [
        queue("slow", "measure wait = sojourn(queue)"),
        queue("fast", "measure wait in ms = sojourn(queue)", service=0.5),
    ]
    table = spn.compare(models, measure="wait", params={"slots": 1})
    assert table.summary[0] == "wait is lowest in fast (0.500 s), and highest in slow (1.00 s)."
    assert [row["value"] for row in table.to_dict()["rows"]] == pytest.approx([1, 0.5])


def test_no_winner_is_named_where_a_rival_failed():
    table = spn.compare([source("a", "x"), source("b", "2 - x")], {"x": [3, 1.5]}, best="max")
    assert (
        table.summary[1].startswith("For x = 1.5, rate is highest in a.")
        and table.details["best"] is None
    )


@pytest.mark.heavy
def test_exact_crossings():
    table = spn.compare(
        [source("a", "x * x + 1"), source("b", "3 * x")], crossing=("x", 0.1, 5), n_jobs=1
    )
    assert [c["at"] for c in table.details["crossings"]] == pytest.approx(
        [(3 - 5**0.5) / 2, (3 + 5**0.5) / 2], rel=1e-8
    )
    table = spn.compare(
        [source("a", "x * x", "count"), source("b", "417.5 * x", "count")],
        crossing=("x", 1, 1000),
        n_jobs=1,
    )
    assert [(c["low"], c["high"]) for c in table.details["crossings"]] == [(417, 418)]


def test_simulated_crossing():
    table = spn.compare(
        [source("a", "x * x"), source("b", "0.7 * x")],
        crossing=("x", 0.2, 1.1),
        replications=12,
        **PAIRED,
    )
    (crossing,) = table.details["crossings"]
    # The exact crossing is at 0.7. The outer limits are regression guards on the interval's width.
    assert 0.4 < crossing["low"] < 0.7 < crossing["high"] < 1


@pytest.mark.parametrize("paired", [True, False])
def test_difference_between_parameter_values(paired):
    table = spn.compare(
        source("a", "x"),
        {"x": [1, 1.05]},
        difference=True,
        paired=paired,
        replications=32,
        **PAIRED,
    )
    rate, gap, ratio = (table.rows[1].measures[name] for name in ("rate", "difference", "ratio"))
    assert gap.low < 0.05 < gap.high and ratio.low < 1.05 < ratio.high
    assert (gap.error < rate.error / 2) == paired


def test_sequential_selection():
    table = spn.compare(
        source("a", "x"),
        {"x": [1, 0.9, 1.1]},
        best="min",
        indifference=0.1,
        replications=6,
        **PAIRED,
    )
    assert table.converged and table.details["best"] == "a, x = 0.9"


def test_kim_nelson_guarantee():
    """In the least favourable case, P(fewer than 335 of 400 right) < 1e-4 at 90 %."""
    rng, means = np.random.default_rng(1), np.array([0, 0, 0.5, 0])

    def observe(active, _):
        return rng.normal(means[active], size=(10, len(active)))

    assert (
        sum(kim_nelson(observe([0, 1, 2, 3], 0), observe, 0.5, 0.9) == [2] for _ in range(400))
        >= 335
    )
    assert kim_nelson(np.ones((5, 3)), observe, 0.5, 0.9) == [0]


@pytest.mark.heavy
@pytest.mark.parametrize(
    "data",
    ['empirical("d.csv")', pytest.param('fit("d.csv", family = gamma)', marks=pytest.mark.slow)],
)
def test_input_uncertainty_matches_the_standard_error(data, tmp_path):
    """The width from 100 replicates has a relative deviation of 10 %."""
    sample = np.random.default_rng(1).gamma(9, 1 / 9, 60)
    np.savetxt(tmp_path / "d.csv", sample, header="duration_s", comments="")
    model = spn.parse(
        f"place p = 1 timed t : p -> p ~ {data} measure cycle = 1 / throughput(t)", base=tmp_path
    )
    table = spn.compare([model, model], uncertainty=100, difference=True, seed=1, n_jobs=1)
    cycle, gap = table.rows[1].measures["cycle"], table.rows[1].measures["difference"]
    assert cycle.value == pytest.approx(sample.mean()) and cycle.kind == "statistical"
    assert cycle.half_width == pytest.approx(1.96 * sample.std() / 60**0.5, rel=0.4)
    assert gap.error < 1e-8  # Both models see the same resampled data.


@pytest.mark.parametrize(
    "options",
    [
        {"best": "most"},
        {"indifference": 1},
        {"crossing": ("load", 2, 1)},
        {"crossing": ("load", 1, 2)},
        {"prices": {"slots": -1}},
        {"horizon": 9, "method": "ctmc"},
    ],
)
def test_invalid_requests(options):
    with pytest.raises(spn.AnalysisError, match="E0705"):
        spn.compare(queue(), {"slots": [1, 2]}, **options)


def test_an_unconverged_model_is_not_ranked():
    text = "timed t : -> ~ pareto(alpha = {}, scale = 1 s)  measure rate = throughput(t)"
    models = {"heavy": spn.parse(text.format(1.5)), "light": spn.parse(text.format(9))}
    table = spn.compare(models, method="simulate", seed=1, max_firings=1e5, n_jobs=1)
    assert not table.converged and not any("highest" in line for line in table.summary)


def test_shared_parameters_that_differ_are_listed():
    text = "param n : count = {}  param mean : time = 1 s  place p = n  timed t : p -> p ~ exp(mean = mean)  servers 1"
    models = {f"m{n}": spn.parse(text.format(n) + "  measure x = throughput(t)") for n in (1, 2)}
    assert "Note that the models differ in n (1, 2)." in spn.compare(models, n_jobs=1).summary
    assert "differ in" not in " ".join(spn.compare(models, {"n": [3]}, n_jobs=1).summary)


def test_sweeps_and_missing_properties_are_mentioned():
    model = spn.parse("""param n : count = 1  place p = n  sweep n in 1..3
        timed t : p -> p ~ exp(rate = 1/s) servers inf  measure x = throughput(t)""")
    text = " ".join(str(spn.compare(model, {"n": [4, 5]}, properties=True)).split())
    assert "sweep statements of text are not evaluated" in text
    assert "no model declares a property" in text


def test_cost_allows_for_priced_measures_and_missing_names():
    text = """place q  timed arrive : -> q ~ det(1 s)
        timed job : q -> ~ lognormal(mean = 20 s, cv = 1) servers inf
        measure rate = throughput(arrive)  measure busy = E(#q)"""
    models = {"one": spn.parse(text), "other": spn.parse(f"param hosts : count = 0  {text}")}
    prices = {"busy": 3.6, "hosts": 1}
    table = spn.compare(models, {}, "simulate", prices=prices, confidence=0.999, seed=1, n_jobs=1)
    cost = table.rows[0].measures["cost"]
    assert cost.low < 20_000 < cost.high  # by Little's law
    assert any("no hosts in one" in str(note) for note in table.notes)


@pytest.mark.slow
def test_equal_models_have_no_winner_on_a_fine_grid():
    """False alarm: 5 %. Without a correction for the 30 points, it would be 79 %."""
    models, grid = [source("a", "x"), source("b", "x")], {"x": list(range(1, 31))}
    table = spn.compare(models, grid, "simulate", seed=1, precision=0.05, n_jobs=1)
    assert [len(point["models"]) for point in table.details["leaders"]] == [2] * 30


def test_a_leader_is_named_only_for_the_values_tried():
    """The hill is ahead from x = 52.5 to 53.5, between two values of the scan."""
    models = [source("hill", "max(0.5, 1.5 - abs(x - 53))"), source("flat", "1 + 0 * x")]
    summary = spn.compare(models, crossing=("x", 1, 100), n_jobs=1).summary
    assert "For the 17 values of x tried from 1 to 100, rate is highest in flat." in summary
    summary = spn.compare(models, {"x": [1, 50, 100]}, n_jobs=1).summary
    assert "For x = 1, 50 or 100, rate is highest in flat." in summary


@pytest.mark.parametrize(
    ("rate", "verb", "ending"),
    [
        ("1 + (x - 4)^2", "goes", "Of the 5 points tried, the lowest is 1/s at x = 4."),
        ("1000 + (x - 4)^2", "goes", "the lowest is 1000/s at x = 4."),
        ("1000 - (x - 2)^2", "goes", "the highest is 1000/s at x = 2."),
        ("9 + (x - 1) * (x - 3) * (x - 5)", "goes", "at x = 4, and the highest is 12/s at x = 2."),
        ("if(x == 3, 1.5, x)", "goes", "from 1/s at x = 1 to 5/s at x = 5."),
        ("max(3, 6 - x)", "falls", "from 5/s at x = 1 to 3/s at x = 5."),
    ],
)
def test_a_curve_that_turns_is_not_said_to_rise_or_fall(rate, verb, ending):
    (sentence,) = spn.compare(source("net", rate), {"x": range(1, 6)}, n_jobs=1).summary
    assert sentence.startswith(f"The measure `rate` {verb} from") and sentence.endswith(ending)


@pytest.mark.parametrize("grid", [{"x": range(10**9)}, {"x": range(10**4), "y": range(10**4)}])
def test_too_many_points_are_refused_at_once(grid):
    model = spn.parse("param x : count = 1  param y : count = 1  timed t : -> ~ det((x + y) * 1 s)")
    with pytest.raises(spn.ModelError, match="limit of 100,000"):
        spn.sweep(model, grid)


def test_a_default_that_follows_the_grid_is_listed_if_it_differs():
    text = """param n : count = 2  param k : count = {}  place p = n
        timed t : p -> p ~ exp(mean = 1 s) servers k  measure x = throughput(t)"""
    models = {"fixed": spn.parse(text.format(2)), "half": spn.parse(text.format("n div 2"))}
    summary = spn.compare(models, {"n": [4, 16]}, n_jobs=1).summary
    assert "Note that the models differ in k (2, 2 to 8)." in summary
