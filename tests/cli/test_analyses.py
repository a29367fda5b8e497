"""The modes of solve, simulate, compare and sensitivity."""

import csv
import json
from pathlib import Path

import pytest

from spn.sgd.comparison import guarantees
from tests.cli.conftest import MM1K
from tests.experiments.queues import throughput


def run_json(spn, line):
    done = spn(*line.split(), "--json")
    assert done.code == 0, done.err
    return json.loads(done.out)


@pytest.mark.heavy
def test_compare_writes_every_format(spn):
    Path("busy.spn").write_text(MM1K.replace("= 0.5 in", "= 1.5 in"))
    data = run_json(
        spn,
        "compare mm1k.spn busy.spn --over room=1..2 --difference -o a.csv -o a.json -o a.html -o a.png",
    )
    expected = [
        (name, k, pytest.approx(throughput(load, k)))
        for name, load in (("mm1k", 0.5), ("busy", 1.5))
        for k in (1, 2)
    ]
    assert [(r["mechanism"], r["at"], r["value"]) for r in data["rows"]] == expected
    assert (data["over"], data["measure"], data["rows"][0]["half_width"]) == ("room", "rate", None)
    records = csv.DictReader(Path("a.csv").read_text().splitlines())
    assert [
        (r["model"], int(r["room"]), float(r["value"])) for r in records if r["measure"] == "rate"
    ] == expected
    assert json.loads(Path("a.json").read_text()) == data
    assert data["summary"][0] in Path("a.html").read_text()
    assert Path("a.png").read_bytes().startswith(b"\x89PNG")


def test_a_failed_point_sets_the_exit_code(spn):
    done = spn("compare", "mm1k.spn", "--over", "room=0..2")
    assert done.code == 3 and "failed" in done.out and "0.428571" in done.out


def test_explain_verify_and_sensitivity(spn):
    assert run_json(spn, "solve mm1k.spn --explain")["auto"] == "ctmc"
    assert run_json(spn, "solve mm1k.spn --verify")["verification"]["agrees"] is True
    assert run_json(spn, "sensitivity mm1k.spn --measure rate -o a.svg")["bottleneck"] == {
        "rate": "arrive"
    }


def test_lumping_can_be_switched_off(spn):
    Path("m.spn").write_text("""units none place a[i in 1..3] = 1, b[i in 1..3]
        timed go[i in 1..3] : a[i] -> b[i] ~ exp(rate = 1)
        timed back[i in 1..3] : b[i] -> a[i] ~ exp(rate = 2)
        measure x = throughput(go[2])""")
    command = "solve", "m.spn", "--method", "ctmc"
    assert run_json(spn, " ".join(command))["details"]["states"] == 4
    assert run_json(spn, f"{' '.join(command)} -O lump=off")["details"]["states"] == 8


def test_splitting(spn):
    """The tolerance is 4 standard errors: false-alarm probability 1e-4."""
    Path("rare.spn").write_text(MM1K.partition("measure")[0] + "measure full = P(#queue == 8)")
    data = run_json(
        spn,
        "simulate rare.spn -p room=8 -O splitting=#queue -O levels=2,4,6 --seed 1 --precision 20%",
    )
    assert [level["importance"] for level in data["details"]["levels"]] == [2, 4, 6]
    assert data["measures"]["full"]["value"] == pytest.approx(1 / 511, rel=0.4)


def test_timeline_can_be_read_back(spn):
    run_json(spn, "simulate mm1k.spn --path run.json.gz --horizon 100 --seed 1 -O step=serve")
    data = run_json(spn, "trace run.json.gz")
    assert data["problems"] == [] and data["steps"]["count"] > 10
    assert run_json(spn, "simulate mm1k.spn --path run.svg --horizon 9 --seed 1")["complete"]


def test_measured_durations(spn):
    Path("a.csv").write_text("name,duration_ms\ncompute,10\ncompute,12\ncompute,17\n")
    Path("b.csv").write_text("name,duration_ms\ncompute,41\n")
    Path("loop.spn").write_text(
        'dist step = empirical("a.csv") place p = 1 timed t : p -> p ~ step measure x = throughput(t)'
    )
    assert spn("predict", "a.csv", "b.csv", "--workers", "1", "-o", "job.spn").code == 0
    assert run_json(spn, "solve job.spn")["measures"]["steps"]["value"] == pytest.approx(50)
    assert run_json(spn, "fit a.csv --family gamma")["distribution_mean"] == pytest.approx(0.013)
    x = run_json(spn, "solve loop.spn -O uncertainty=20 --seed 1")["measures"]["x"]
    assert 58 < x["low"] < x["value"] < x["high"] < 101


def test_a_file_without_expectations_does_not_pass(spn):
    Path("bare.spn").write_text("place p")
    assert (spn("test", "mm1k.spn", "bare.spn").code, spn("test", ".").code) == (2, 0)


def test_compare_prints_its_measures_once_and_before_any_proof(spn, monkeypatch):
    derive = guarantees.derive_guarantees

    def announce(*arguments):
        print("proofs begin")
        return derive(*arguments)

    monkeypatch.setattr("spn.sgd.comparison.run.derive_guarantees", announce)
    done = spn("compare", "sgd/ring.spn", "-O", "n_jobs=1", "-o", "all.md")
    before, after = done.out.split("proofs begin")
    assert "steps [1/s]\n" in before and "model  steps" not in after
    assert "guarantees, proved for all N" in after and " yes " in after
    assert "yes (all N)" in Path("all.md").read_text()


@pytest.mark.parametrize(
    ("limit", "code", "sentence"),
    [
        (
            "0.45/s",
            0,
            "The smallest value of room that meets `rate >= 0.45/s` is 3, of the 4 values",
        ),
        ("0.49/s", 1, "The nearest is room = 4, where `rate` is 0.4839/s."),
    ],
)
def test_the_exit_code_says_whether_a_requirement_can_be_met(spn, limit, code, sentence):
    """With room for 1 to 4 jobs, the rates are 1/3, 3/7, 7/15 and 15/31 per second."""
    done = spn("compare", "mm1k.spn", "--over", "room=1..4", "--require", f"rate >= {limit}")
    assert done.code == code
    assert sentence in " ".join(done.out.split())


def test_simulate_writes_the_jobs_behind_a_result(spn):
    options = "mm1k.spn --horizon 100 --seed 1 --replications 5"
    summary = run_json(spn, f"simulate {options} --jobs jobs.csv")
    delays = [float(row["delay"]) for row in csv.DictReader(Path("jobs.csv").read_text().split())]
    reported = run_json(spn, f"simulate {options}")["measures"]["delay"]["value"]
    assert sum(delays) / len(delays) == pytest.approx(reported) == summary["mean"]
    assert "first 5 runs with seed 1" in spn("simulate", *options.split(), "--jobs", "jobs.csv").out


@pytest.mark.parametrize("file", ["own.csv", "4"])
def test_jobs_replace_no_file_of_the_user(spn, file):
    Path(file).write_text("start,end\n")
    assert spn("simulate", "mm1k.spn", "--horizon", "10", "--jobs", file).code != 0
    assert Path(file).read_text() == "start,end\n"
