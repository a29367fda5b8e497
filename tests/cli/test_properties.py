"""Sweeps, properties, `expect … where` and `--explain` on the command line."""

import json
from pathlib import Path

import pytest

from tests.cli.conftest import Run

MACHINE = """\
param n    : count = 2 in 1..10
param mttr : time  = 1 h
place up = n, down
timed fail   : up -> down ~ exp(mean = 10 h) servers inf
timed repair : down -> up ~ exp(mean = mttr) servers 1
measure mttf in h = E(time until #up == 0)
property safe  : always #up + #down == n
property never : always #down < 2
"""
SWEEP = "sweep n in 1..2, mttr in [30 min, 1 h]\n"


@pytest.fixture
def machine(spn: Run) -> Run:
    Path("machine.spn").write_text(MACHINE)
    Path("swept.spn").write_text(MACHINE + SWEEP)
    return spn


def test_counterexample_is_printed(machine: Run) -> None:
    done = machine("solve", "machine.spn")
    assert (done.code, done.err) == (0, "")
    lines = [line.split() for line in done.out.splitlines()]
    assert ["mttf", "65", "h"] in lines
    assert ["safe", "holds"] in [line[:2] for line in lines]
    assert (
        "note: never does not hold after firing fail, fail, which leaves 2 tokens in down"
        in done.out
    )


def test_properties_as_json(machine: Run) -> None:
    data = json.loads(machine("solve", "machine.spn", "--json").out)
    assert data["properties"]["safe"] == {
        "holds": True,
        "claim": "always #up + #down == n",
        "reason": "by the structure: up + down = 2",
        "obstacle": "",
        "advice": "",
        "is_structural": True,
        "firings": [],
        "marking": None,
        "untimed": True,
        "limit": None,
        "invariants": [],
        "assumptions": [],
        "timeouts": [],
        "story": [],
        "checked": [],
        "size": {},
    }
    assert data["properties"]["never"]["firings"] == ["fail", "fail"]
    assert data["properties"]["never"]["marking"] == {"down": 2}


def test_a_model_of_properties_alone(machine: Run) -> None:
    text = "\n".join(line for line in MACHINE.splitlines() if not line.startswith("measure"))
    Path("claims.spn").write_text(text)
    done = machine("solve", "claims.spn")
    assert done.code == 0 and done.err == "" and "holds" in done.out


def test_a_sweep_is_a_table(machine: Run) -> None:
    done = machine("solve", "swept.spn")
    assert (done.code, done.err) == (0, "")
    rows = [line.split() for line in done.out.splitlines()]
    assert rows[0] == ["n", "mttr", "[min]", "mttf", "[h]", "safe", "never"]
    assert rows[2:6] == [
        ["1", "30", "10", "holds", "holds"],
        ["1", "60", "10", "holds", "holds"],
        ["2", "30", "115", "holds", "FAILS"],
        ["2", "60", "65", "holds", "FAILS"],
    ]


def test_a_sweep_as_json(machine: Run) -> None:
    data = json.loads(machine("solve", "swept.spn", "--json").out)
    (sweep,) = data["sweeps"]
    assert sweep["over"] == ["n", "mttr"] and sweep["complete"]
    assert [(r["parameters"], r["measures"]["mttf"]["value"]) for r in sweep["rows"]][2:] == [
        ({"n": 2.0, "mttr": 1800.0}, pytest.approx(115 * 3600)),
        ({"n": 2.0, "mttr": 3600.0}, pytest.approx(65 * 3600)),
    ]


def test_parameters_that_are_set_are_not_swept(machine: Run) -> None:
    assert [
        line.split()[0] for line in machine("solve", "swept.spn", "-p", "n=2").out.splitlines()[:1]
    ] == ["mttr"]
    assert ["mttf", "40", "h"] in [
        line.split()
        for line in machine("solve", "swept.spn", "-p", "n=2", "-p", "mttr=2 h").out.splitlines()
    ]


def test_unsupported_measure_is_named(machine: Run) -> None:
    Path("delay.spn").write_text(MACHINE + "measure x = E(time from fail to fail)\n")
    for command in ("solve", "simulate"):
        done = machine(command, "delay.spn")
        assert done.code == 3
        assert "error[E0621]: x failed" in done.out and "mttf" in done.out


# --- spn test -------------------------------------------------------------------------------------


POOL = """
    param k : count = 2
    param n : count = k + 1
    let sizes[i in 1..2] : count = n
    let half : count = k div 2
    place idle = n
    timed t : idle -> idle ~ exp(rate = 1/s) servers inf
    measure x = throughput(t) * 1 s
"""


@pytest.mark.parametrize(
    "statements",
    [
        "expect x == 8 within 1e-9 where k = 8, n = k",
        "expect x == 4 within 1e-9 where k = 8, n = half",
        "expect x == 18 within 1e-9 where k = 8, n = 2 * n",
        # The first loop shifts the position of each expectation in the second.
        "for i in 1..n { expect x > 0 }  for j in 1..4 { expect x == j within 1e-9 where n = j }",
    ],
)
def test_settings_apply_in_order_and_per_iteration(machine: Run, statements: str) -> None:
    Path("pool.spn").write_text(POOL + statements)
    assert machine("test", "pool.spn").code == 0


@pytest.mark.parametrize(
    "block", ["if k > 4", "if n > 4", "if n < 4", "for i in 5..n", "for i in 1..sizes[1]"]
)
def test_settings_cannot_change_the_block_around_them(machine: Run, block: str) -> None:
    Path("pool.spn").write_text(f"{POOL} expect x > 0  {block} {{ expect x < 0 where k = 8 }}")
    done = machine("test", "pool.spn")
    assert done.code == 2
    assert "cannot set k inside a block" in done.err


def test_varied_values_need_their_units(machine: Run) -> None:
    Path("pool.spn").write_text(
        "param work : time = 1 s" + POOL.replace("rate = 1/s", "mean = work")
    )
    done = machine("compare", "pool.spn", "--over", "work=10,20,50 ms")
    assert done.code != 0
    assert "the unit is missing" in done.out + done.err


def test_expectations_of_other_parameters(machine: Run) -> None:
    Path("where.spn").write_text(
        MACHINE
        + """
        expect mttf == 65 h within 1e-9
        expect mttf == 10 h within 1e-9 where n = 1
        expect mttf == 115 h within 1e-9 where mttr = 30 min, n = 2
        expect mttf == 65 h within 1e-9 where mttr = 30 min
        """
    )
    done = machine("test", "where.spn", "--json")
    (record,) = json.loads(done.out)
    assert [e["outcome"] for e in record["expectations"]] == ["pass", "pass", "pass", "fail"]
    assert (
        record["expectations"][2]["text"] == "mttf == 115 h within 1e-9 where mttr = 30 min, n = 2"
    )
    assert [(p["name"], p["outcome"]) for p in record["properties"]] == [
        ("safe", "pass"),
        ("never", "fail"),
    ]
    assert done.code == 1
    assert (
        machine("test", "where.spn", "-p", "mttr=30 min").out.splitlines()[0]
        == "where.spn: 3 passed, 3 FAILED"
    )


def test_failed_and_undecided_properties_do_not_pass(
    machine: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    done = machine("test", "machine.spn")
    assert done.code == 1 and done.out.splitlines()[0] == "machine.spn: 1 passed, 1 FAILED"
    assert "after firing fail, fail" in done.out
    Path("open.spn").write_text(
        "place q timed t : -> q ~ exp(mean = 1 s) property r : reversible\n"
    )
    monkeypatch.setattr("spn.solvers.verification.verdicts.WORK", 50_000)
    done = machine("test", "open.spn")
    assert done.code == 3 and "1 undecided" in done.out


def test_estimates_at_times_are_judged_by_their_intervals(machine: Run) -> None:
    """det(1 s) races uniform(0 s, 2 s): each wins half of the time. A clock beside them continues,
    so that the net is not semi-Markov.
    """
    Path("race.spn").write_text(
        """
        place a = 1, b, c, d = 1
        timed v : d -> d ~ uniform(0 s, 1 s)  when #a + #b + #c == 1  // always, but not apart
        timed t : a -> b ~ det(1 s)  timed u : a -> c ~ uniform(0 s, 2 s)
        expect P(#b == 1) at 3 s == 0.5 within 10 %
        expect P(time until #c == 1 <= 0.5 s) == 0.25 within 20 %
        expect P(#c == 1) == 0.5 within 10 %
        expect P(#a == 1) at 0.5 s >= 0.8
        """
    )
    done = machine("test", "race.spn", "--json")
    (record,) = json.loads(done.out)
    assert [e["outcome"] for e in record["expectations"]] == ["pass", "pass", "pass", "fail"]
    assert {e["method"] for e in record["expectations"]} == {"simulate"}
    assert all(e["half_width"] > 0 for e in record["expectations"] if e["method"] == "simulate")


# --- the pages on codes ---------------------------------------------------------------------------


@pytest.mark.parametrize("text", ["E0108", "e0108", "[E0108]"])
def test_a_code_is_explained(spn: Run, text: str) -> None:
    done = spn("check", "--explain", text)
    assert done.code == 0 and done.out.startswith("# E0108: ")


@pytest.mark.parametrize(
    ("text", "near"), [("E108", "E0108"), ("0303", "E0303"), ("W303", "W0303"), ("E0109x", "E0109")]
)
def test_an_unknown_code_proposes_the_nearest(spn: Run, text: str, near: str) -> None:
    done = spn("check", "--explain", text)
    assert done.code == 2 and f"did you mean {near}?" in done.err


def test_nothing_to_check_is_an_error(spn: Run) -> None:
    done = spn("check")
    assert done.code == 2 and "--explain" in done.err
