"""Histograms: closed forms, binning and invalid input."""

import json
import math
from pathlib import Path

import pytest

import spn
from spn.cli.main import main
from spn.core.errors import SpnError

POOL = """
units none
place up = 3, down
timed fail : up -> down ~ exp(rate = 1) servers inf
timed fix : down -> up ~ exp(rate = 2) servers inf
"""
QUEUE = """
units none
place q
timed arrive : -> q ~ exp(rate = 0.5)
timed serve : q -> ~ exp(rate = 1) servers 1
"""


def test_a_binomial_pool() -> None:
    """Three independent machines, each up 2/3 of the time; and of the failures, those that leave k
    up: in proportion to k P(k).
    """
    model = spn.parse(POOL)
    expected = [math.comb(3, k) * 2**k / 27 for k in range(4)]
    for of, weights in (
        ("#up", expected),
        ("#up | fail", [k * p / 2 for k, p in enumerate(expected)]),
    ):
        table = spn.histogram(model, of, method="simulate", seed=1, precision=0.005)
        assert table.converged and math.fsum(
            b["share"] for b in table.details["bins"]
        ) == pytest.approx(1)
        for b in table.details["bins"]:
            assert b["single"] and b["low"] == b["high"]
            # false alarms below 1e-4 a bin
            assert abs(b["share"] - weights[int(b["low"])]) < 2 * b["half_width"] <= 0.01
        assert [b["low"] for b in table.details["bins"]] == (
            [0, 1, 2, 3] if of == "#up" else [1, 2, 3]
        )


def test_an_unbounded_queue_in_bins() -> None:
    """P(q >= k) = 2^-k; edges that are given, and a bin for what is beyond."""
    table = spn.histogram(
        spn.parse(QUEUE), "#q", method="simulate", seed=2, bins=[0, 2, 5], precision=0.005
    )
    assert [(b["low"], b["high"]) for b in table.details["bins"]] == [(0, 2), (2, 5), (5, math.inf)]
    for b, expected in zip(table.details["bins"], (3 / 4, 1 / 4 - 1 / 32, 1 / 32), strict=True):
        assert abs(b["share"] - expected) < 2 * b["half_width"]
    wide = spn.histogram(spn.parse(QUEUE), "#q", method="simulate", seed=2, bins=3, precision=0.01)
    assert (
        math.fsum(b["share"] for b in wide.details["bins"]) == pytest.approx(1)
        and math.isinf(wide.details["bins"][-1]["high"])
        and wide.details["bins"][0]["low"] == 0
    )


def test_trees_and_a_horizon() -> None:
    """det(3) of a horizon of 10: 0.3 of the time 2 tokens, then none."""
    net = spn.NetBuilder()
    net.place("a", 2)
    net.timed("t", inputs={"a": 2}, distribution=spn.distribution("det", 3.0))
    model = spn.Model(name="fall", net=net.build())
    table = spn.histogram(model, spn.tokens("a") * 0.5, horizon=10.0, seed=1)
    assert [(b["low"], b["share"], b["half_width"]) for b in table.details["bins"]] == [
        (0, pytest.approx(0.7), 0),
        (1, pytest.approx(0.3), 0),
    ]
    with pytest.raises(SpnError) as e:
        spn.histogram(model, "#a")
    assert e.value.diagnostics[0].code == "E0705"


@pytest.mark.parametrize(
    ("of", "code"),
    [
        ("#qq", "E0201"),
        ("#q +", "E0101"),
        ("#q) measure z = E(#q", "E0101"),
        ("#q) + E(#q", "E0705"),
        ("#q | nix", "E0201"),
    ],
)
def test_non_expression_is_rejected(of: str, code: str) -> None:
    with pytest.raises(SpnError) as e:
        spn.histogram(spn.parse(QUEUE), of)
    assert e.value.diagnostics[0].code == code


@pytest.mark.parametrize("bins", [0, [], [1, 1], "ab", [math.inf]])
def test_bins_are_edges_or_a_number(bins: object) -> None:
    with pytest.raises(SpnError) as e:
        spn.histogram(spn.parse(QUEUE), "#q", bins=bins)  # type: ignore[arg-type]
    assert e.value.diagnostics[0].code == "E0705"


def test_histogram_command(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file = tmp_path / "pool.spn"
    file.write_text(POOL)
    arguments = ["simulate", str(file), "--seed", "1", "--histogram", "#up", "-O", "absolute=0.01"]
    assert main(arguments) == 0
    assert "over time" in capsys.readouterr().out
    assert main([*arguments, "--json"]) == 0
    data = json.loads(capsys.readouterr().out)
    assert [b["low"] for b in data["bins"]] == [0, 1, 2, 3] and data["seed"] == 1


@pytest.mark.parametrize("of", ["#q", "#q | arrive"])
def test_the_bins_cover_the_whole_horizon(of: str) -> None:
    """After 20,000 regular arrivals, each count has lasted equally long."""
    model = spn.parse("units none  place q  timed arrive : -> q ~ det(1)")
    table = spn.histogram(model, of, bins=10, horizon=20_000, method="simulate", seed=1)
    assert list(table["probability"][:9]) == pytest.approx([0.1] * 9, abs=0.005)


def test_the_bins_cover_values_that_few_runs_reach() -> None:
    """One run in five holds 9 tokens. The survey misses them with probability 0.8^100."""
    model = spn.parse("""units none  place start = 1, q
        immediate few : start -> q weight 4  immediate many : start -> 9*q
        place ticks  timed tick : -> ticks ~ exp(rate = 1)""")
    for seed in range(3):
        table = spn.histogram(model, "#q", horizon=5, method="simulate", seed=seed, precision=0.02)
        last = table.details["bins"][-1]
        assert (last["low"], last["single"]) == (9, True)
        assert last["share"] == pytest.approx(0.2, abs=0.05)  # 5 standard errors


def list_bins(table):
    return [
        (b["low"], b["low"] + 1 if b["single"] else b["high"], b["share"])
        for b in table.details["bins"]
    ]


def test_bins_cover_the_values_that_the_trial_run_missed() -> None:
    """In an M/M/12 queue with a load of 10, P(at least k wait) is Erlang's C times (10/12)^k."""
    model = spn.parse(
        """place waiting order fifo, free = 12, talking
        timed call       :               -> waiting ~ exp(rate = 200/h)
        immediate answer : waiting, free -> talking
        timed hang_up    : talking       -> free    ~ exp(mean = 3 min) servers inf"""
    )
    all_busy = 10**12 / math.factorial(12) * 6
    erlang_c = all_busy / (all_busy + sum(10**k / math.factorial(k) for k in range(12)))
    table = spn.histogram(model, "#waiting")
    assert sum(table["probability"]) == pytest.approx(1)
    for low, high, share in list_bins(table)[1:]:
        assert share == pytest.approx(erlang_c * ((5 / 6) ** low - (5 / 6) ** high), rel=1e-4)


@pytest.mark.parametrize("of", ["#q * #q", "100 * #q", "-7 * #q", "#q * #q | serve", "#q / 3"])
@pytest.mark.parametrize("options", [{}, {"method": "simulate", "seed": 1, "precision": 0.02}])
def test_scattered_values_sum_to_one(of, options) -> None:
    table = spn.histogram(spn.parse(QUEUE), of, **options)
    assert sum(table["probability"]) == pytest.approx(1)


def test_empty_bins_between_scattered_values_are_left_out() -> None:
    table = spn.histogram(spn.parse(QUEUE), "100 * #q")
    assert list_bins(table)[:2] == [(0, 1, pytest.approx(0.5)), (100, 101, pytest.approx(0.25))]


def test_values_that_differ_by_rounding_share_a_bin() -> None:
    table = spn.histogram(spn.parse(POOL), "0.1 * #up + 0.1 * #down + 0.7 * #up - #up * 0.7")
    assert table["probability"] == pytest.approx([1])


def test_a_distribution_with_a_hole_is_never_returned(monkeypatch) -> None:
    monkeypatch.setattr("spn.experiments.histogram._drop_rounding_errors", lambda x: x[1:])
    with pytest.raises(AssertionError, match=r"sum to 0\.96"):
        spn.histogram(spn.parse(POOL), "#up / 2")


@pytest.mark.parametrize("seed", range(3))
def test_shares_sum_to_one_although_only_some_are_controlled(seed):
    """M/M/1/14 at the load 0.7. False-alarm probability below 1e-3."""
    model = spn.parse("""units none  place q, free = 14
        timed arrive : free -> q ~ exp(rate = 0.7) servers 1
        timed serve : q -> free ~ exp(mean = 1) servers 1""")
    expected = [0.3 * 0.7**k / (1 - 0.7**15) for k in range(15)]
    options = {"method": "simulate", "seed": seed, "n_jobs": 1}
    for table in spn.histogram(model, "#q", **options), spn.stationary(model, **options):
        assert math.fsum(table["probability"]) == pytest.approx(1, abs=1e-9)
        for row, share in zip(table.rows, expected, strict=True):
            assert abs(row["probability"] - share) <= 2.5 * row.measures["probability"].error
