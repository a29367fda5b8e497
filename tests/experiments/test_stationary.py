"""Probabilities of markings and exact histograms, against closed forms."""

import json
import math

import pytest

import spn
from spn.cli.main import main

# Erlang's loss formula holds for any service distribution. Arrivals pass a vanishing marking.
LOSS = """units none  dist service = exp(mean = 1)  place door, busy
timed arrive : -> door ~ exp(rate = 1) when #busy < 3  immediate enter : door -> busy
timed serve : busy -> ~ service servers inf"""
ERLANG = [6 / 16, 6 / 16, 3 / 16, 1 / 16]
QUEUE = """units none  place q
timed arrive : -> q ~ exp(rate = 1)  timed serve : q -> ~ exp(rate = 2) servers 1"""


def by_tokens(table, place):
    pairs = zip(table.details["markings"], table, strict=True)
    return {marking.get(place, 0): row.measures["probability"] for marking, row in pairs}


@pytest.mark.parametrize(
    "service", ["exp(mean = 1)", "erlang(3, mean = 1)", "hyperexp(mean = 1, cv = 2)"]
)
def test_phases_are_summed_and_vanishing_markings_left_out(service):
    model = spn.parse(LOSS, service=service)
    table = spn.stationary(model)
    assert len(table) == 4 and table.details["unlisted"] == 0
    assert [by_tokens(table, "busy")[k].value for k in range(4)] == pytest.approx(ERLANG, rel=1e-9)
    assert spn.histogram(model, "#busy")["probability"] == pytest.approx(ERLANG, rel=1e-9)


@pytest.mark.heavy
def test_simulated_time_shares():
    """Twice the half-width has a false-alarm probability of 1e-4 per marking."""
    model = spn.parse(LOSS, service="lognormal(mean = 1, cv = 1)")
    table = spn.stationary(model, method="simulate", precision=0.002, seed=1)
    assert table.converged and len(table) == 4
    for k, estimate in by_tokens(table, "busy").items():
        assert abs(estimate.value - ERLANG[k]) < 2 * estimate.error <= 0.004


def test_replicas_are_told_apart():
    model = spn.parse("""units none  for i in 1..3 { place up[i] = 1
        timed fail[i] : up[i] -> ~ exp(rate = 1)  timed fix[i] : !up[i] -> up[i] ~ exp(rate = 2) }""")
    table = spn.stationary(model)
    assert len(table) == 8
    assert table["probability"] == pytest.approx(
        [2 ** len(m) / 27 for m in table.details["markings"]]
    )
    counts = spn.histogram(model, "sum(#up[i] for i in 1..3)")
    assert counts["probability"] == pytest.approx([math.comb(3, k) * 2**k / 27 for k in range(4)])


def test_recurrent_classes_are_weighted():
    model = spn.parse("""units none  place start = 1, dead, a, b
        timed die : start -> dead ~ exp(rate = 2)  timed go : start -> a ~ exp(rate = 3)
        timed ab : a -> b ~ exp(rate = 1)  timed ba : b -> a ~ exp(rate = 5)""")
    table = spn.stationary(model)
    assert table["marking"] == ["a", "dead", "b", "start"] and list(table.warnings())
    assert table["probability"] == pytest.approx([0.5, 0.4, 0.1, 0])


@pytest.mark.heavy
def test_open_queue():
    table = spn.stationary(spn.parse(QUEUE), top=3)
    assert [*table["probability"], table.details["unlisted"]] == pytest.approx(
        [1 / 2, 1 / 4, 1 / 8, 1 / 8]
    )
    bins = spn.histogram(spn.parse(QUEUE), "#q | serve", bins=[1, 3])
    assert bins["probability"] == pytest.approx([3 / 4, 1 / 4])


def test_commands(tmp_path, capsys):
    file = tmp_path / "loss.spn"
    file.write_text(LOSS)
    for command, option in (("states", "--probabilities"), ("solve", "--histogram=#busy")):
        assert main([command, str(file), option, "--json"]) == 0
        rows = json.loads(capsys.readouterr().out)["rows"]
        assert [row["value"] for row in rows] == pytest.approx(ERLANG)
    assert main(["states", str(file), "--probabilities", "--list", "2"]) == 0
    assert "others together have about 0.25" in capsys.readouterr().out
