"""Distributions from two statistics, against SciPy and closed forms."""

import math
import re
import subprocess
import sys
from itertools import combinations

import pytest
from scipy import stats

import spn

LEVELS = {"p2_5": 0.025, "p25": 0.25, "median": 0.5, "p90": 0.9, "p99": 0.99, "p999": 0.999}
MEMBERS = [
    ("lognormal", stats.lognorm(0.01, scale=3e6)),
    ("lognormal", stats.lognorm(0.5, scale=0.04)),
    ("gamma", stats.gamma(0.8, scale=2e-6)),
    ("gamma", stats.gamma(40, scale=5)),
    ("weibull", stats.weibull_min(1.8, scale=7)),
    ("pareto", stats.pareto(4, scale=0.3)),
    ("normal", stats.truncnorm(-1, math.inf, loc=2, scale=2)),
    ("uniform", stats.uniform(2, 3)),
    ("uniform", stats.uniform(0, 3)),
]


def build(delay):
    return spn.parse(f"timed t : -> ~ {delay}").net.transitions[0].distribution


@pytest.mark.parametrize(("family", "truth"), MEMBERS)
def test_any_two_statistics_give_back_the_distribution(family, truth):
    values = {"mean": truth.mean()} | {name: truth.ppf(p) for name, p in LEVELS.items()}
    for pair in combinations(values, 2):
        if (family, *pair) in (("uniform", "mean", "median"), ("lognormal", "mean", "p90")):
            continue  # These have several solutions.
        found = spn.distribution(family, **{name: values[name] for name in reversed(pair)})
        assert found.family == family
        assert found.mean() == pytest.approx(truth.mean(), rel=1e-8), pair
        assert found.variance() == pytest.approx(truth.var(), rel=1e-7), pair


@pytest.mark.parametrize("name", ["p999", "p99_9", "p9990", "`p99.9`"])
def test_spellings_of_a_percentile(name):
    found = build(f"lognormal(p50 = 40 ms, {name} = 0.4 s)")
    assert found.sigma == pytest.approx(math.log(10) / stats.norm.ppf(0.999))
    assert found.mu == pytest.approx(math.log(0.04))


@pytest.mark.parametrize("ratio", [2.2, 2.2731])
def test_two_plausible_solutions_are_asked_about(ratio):
    """The ratio of p90 to the mean is exp(z sigma - sigma^2 / 2), which is at most 2.27320."""
    with pytest.raises(spn.ModelError, match="which lognormal is meant") as error:
        spn.distribution("lognormal", mean=1, p90=ratio)
    z = stats.norm.ppf(0.9)
    root = math.sqrt(z * z - 2 * math.log(ratio))
    medians = [float(x) for x in re.findall(r"median = (\S+) \* mean", str(error.value))]
    assert medians == pytest.approx([math.exp(-(s**2) / 2) for s in (z - root, z + root)], rel=1e-3)


def test_a_far_fetched_solution_does_not_count():
    z = stats.norm.ppf(0.99)
    found = build("lognormal(mean = 100 ms, p99 = 800 ms)")
    assert found.sigma == pytest.approx(z - math.sqrt(z * z - 2 * math.log(8)))
    assert build("lognormal(median = 1 ms, p99 = 10 s)").sigma == pytest.approx(math.log(1e4) / z)


@pytest.mark.parametrize(
    ("delay", "text"),
    [
        ("lognormal(mean = 1 s, p99 = 20 s)", "is 20, but must be below 14.97"),  # exp(z^2 / 2)
        ("uniform(median = 1 s, p90 = 2 s)", "must be above 1 and below 1.8"),
        ("gamma(mean = 1 s, median = 2 s)", "must be below 1"),
        ("lognormal(mean = 4 s, p99 = 1 s)", "p99 is not above the mean"),
        ("gamma(p99 = 1 s, p50 = 2 s)", "p99 must not be below p50"),
        ("uniform(mean = 1 s, median = 1 s)", "always equal"),
        ("gamma(median = 1 s, p50 = 1 s)", "are the same"),
        ("gamma(mean = 0 s, p99 = 1 s)", "mean must be positive"),
        ("gamma(median = 1 s)", "takes two statistics, not 1"),
        ("gamma(p50 = 1 s, p90 = 2 s, p99 = 3 s)", "takes two statistics, not 3"),
        ("gamma(p50 = 1 s, p100 = 2 s)", "has no parameter p100"),
        ("gamma(p0 = 1 s, p99 = 2 s)", "has no parameter p0"),
        ("gamma(p50 = 1 s, p99.9 = 2 s)", "write p99_9"),
        ("gamma(p50 = 1 s, p99 = 2)", "the unit is missing"),
        ("exp(median = 1 s)", "percentiles are for uniform, gamma"),
    ],
)
def test_invalid_statistics(delay, text):
    with pytest.raises(spn.ModelError) as error:
        build(delay)
    assert text in " ".join(str(error.value).split())


def test_equal_percentiles_give_a_constant():
    assert build("gamma(median = 2 s, p99 = 2 s)") == build("det(2 s)")


def test_a_given_value_needs_no_scipy(tmp_path):
    (path := tmp_path / "m.spn").write_text("dist work = det(1 s)  timed t : -> ~ work")
    code = (
        "import sys, spn\n"
        f"model = spn.load({str(path)!r}, work='lognormal(median = 1 s, p99 = 9 s)')\n"
        "print(model.net.transitions[0].distribution.quantile(0.99), 'scipy' in sys.modules)"
    )
    output = subprocess.run([sys.executable, "-c", code], capture_output=True, check=True).stdout
    assert (float(output.split()[0]), output.split()[1]) == (pytest.approx(9), b"False")
