"""Studies on the command line: what is said, what files hold, and points and claims that fail."""

from __future__ import annotations

import csv
import json
import re
from importlib.util import find_spec
from pathlib import Path

import pytest

from tests.cli.conftest import MM1K, Run
from tests.cli.test_compare import throughput

STUDIED = (
    MM1K.replace("measure rate ", "measure steps").split("expect")[0]
    + "measure examples = 32 * throughput(serve)\n"
)
LIMITED = STUDIED.replace("in 1..100", "in 1..3")
STOPS = """\
/// Two processes take two locks in opposite orders.
param room : count = 1 in 1..9
place a = room, b = room
place first, second
timed take_a : a -> first          ~ exp(mean = 1 s)
timed take_b : b -> second         ~ exp(mean = 1 s)
timed end_a  : first, b -> a, b    ~ exp(mean = 1 s)
timed end_b  : second, a -> a, b   ~ exp(mean = 1 s)
measure steps = throughput(end_a) + throughput(end_b)
"""
GROWS = """\
/// A queue without an end, whose length nothing bounds.
param room : count = 1 in 1..9
place queue
timed arrive : -> queue ~ exp(rate = room / 20 * 1/s)  servers 1
timed serve  : queue -> ~ exp(mean = 1 s)  servers 1
measure steps = throughput(serve)
property short : always(#queue <= 1000000)
"""


@pytest.fixture
def pair(spn: Run) -> list[str]:
    """Two mechanisms; the second takes three values of the room at most."""
    Path("free.spn").write_text(STUDIED)
    Path("limited.spn").write_text(LIMITED)
    return ["free.spn", "limited.spn"]


def test_a_study_says_where_each_saturates_what_it_costs_and_what_is_proved(
    spn: Run, pair: list[str]
) -> None:
    done = spn(
        "compare", *pair, "--over", "room=1..3", "--over", "rho=0.5,1", "--price", "room=3.6"
    )
    assert (done.code, done.err) == (0, "")
    assert (
        "steps [/s] over room at rho = 0.5" in done.out
        and "steps [/s] over room at rho = 1" in done.out
    )
    row = next(line.split() for line in done.out.splitlines() if re.match(r"free +1 ", line))
    assert row[2] == "0.75"
    assert float(row[-1]) == pytest.approx(1e6 * 3 * 3.6 / 3600 / (32 * 0.75), rel=1e-3)
    assert re.search(r"free +alive +holds +structure +all points", done.out)
    assert "free with rho = 1 has more steps" not in done.out, "they never cross"


def test_a_study_of_the_cost_names_the_cheapest(spn: Run, pair: list[str]) -> None:
    """With room the cost rises faster than what it brings; the column of the measure is not there
    twice.
    """
    Path("fast.spn").write_text(STUDIED.replace("= 0.5 in", "= 1.5 in"))
    done = spn(
        "compare",
        pair[0],
        "fast.spn",
        "--over",
        "room=1..3",
        "--price",
        "room=3.6",
        "--measure",
        "cost",
    )
    assert "For room = 1 to 3, fast has the lowest value of cost" in done.out
    (head,) = [
        line for line in done.out.splitlines() if line.startswith("mechanism") and "cost" in line
    ]
    assert head.split().count("cost") == 1


def test_the_files_of_a_study_agree(spn: Run, pair: list[str]) -> None:
    ends = ["csv", "json", "svg", *(["parquet"] if find_spec("pyarrow") else [])]
    done = spn(
        "compare",
        *pair,
        "--over",
        "room=1..3",
        "--study",
        *(word for end in ends for word in ("-o", f"s.{end}")),
    )
    assert done.code == 0
    assert done.err.splitlines() == [f"note: wrote s.{end}" for end in ends]
    rows = [
        r for r in csv.DictReader(Path("s.csv").read_text().splitlines()) if r["measure"] == "steps"
    ]
    points = json.loads(Path("s.json").read_text())["points"]
    right = [throughput(k) for k in (1, 2, 3)] * 2
    assert [float(r["value"]) for r in rows] == pytest.approx(right)
    assert [p["measures"]["steps"]["value"] for p in points] == pytest.approx(right)


@pytest.mark.parametrize("study", [[], ["--study"]])
def test_a_point_that_fails_leaves_the_others(spn: Run, pair: list[str], study: list[str]) -> None:
    done = spn(
        "compare", *pair, "--over", "room=2..5", *study, "-o", "plot.svg", "--html", "page.html"
    )
    assert done.code == 3
    assert re.search(r"^ +4 +0.48\d+ exact +\d+ % +failed", done.out, re.MULTILINE)
    assert (
        "note: limited failed at room = 4; room = 5: parameter room = 4 is outside its range "
        "1..3 [E0401]" in done.out
    )
    assert "no value" in Path("plot.svg").read_text()
    page = Path("page.html").read_text()
    assert "limited failed at room = 4" in page and "Failed, so not shown: limited at 4, 5." in page


@pytest.mark.parametrize("study", [[], ["--study"]])
def test_a_point_that_fails_is_in_the_figures(spn: Run, pair: list[str], study: list[str]) -> None:
    over = ["--over", "room=3,4", *study]
    data = json.loads(spn("compare", *pair, *over, "--json").out)
    (failure,) = data["failures"]
    assert (failure["mechanism"], failure["parameters"], failure["code"]) == (
        "limited",
        {"room": 4},
        "E0401",
    )
    rows = list(csv.DictReader(spn("compare", *pair, *over, "--csv").out.splitlines()))
    (row,) = [r for r in rows if r["failed"]]
    assert (row["mechanism"], row["room"], row["converged"]) == ("limited", "4", "false")
    assert row["failed"].startswith("E0401: parameter room = 4")


@pytest.mark.parametrize("study", [[], ["--study"]])
def test_a_method_that_refuses_one_model_answers_the_other(
    spn: Run, pair: list[str], study: list[str]
) -> None:
    Path("fixed.spn").write_text(STUDIED.replace("exp(mean = 1 s)", "uniform(0 s, 2 s)"))
    done = spn("compare", pair[0], "fixed.spn", "--over", "room=2,3", "--method", "ctmc", *study)
    assert done.code == 3
    assert re.search(r"^ +2 +0.42857\d* exact +100 % +failed", done.out, re.MULTILINE)
    assert "note: fixed failed at room = 2; room = 3: " in done.out


@pytest.mark.parametrize("study", [[], ["--study"]])
def test_who_is_ahead_and_what_was_set_in_some_only(
    spn: Run, pair: list[str], study: list[str]
) -> None:
    """Half as many arrivals as services give less than two thirds as many; a parameter that one
    lacks makes the comparison uneven.
    """
    Path("fixed.spn").write_text(
        STUDIED.replace("param rho  : number = 0.5 in 0..10\n", "").replace("rho *", "2 / 3 *")
    )
    done = spn("compare", pair[0], "fixed.spn", "--over", "room=1..3", "-p", "rho=0.5", *study)
    assert "For room = 1 to 3, fixed has the highest value of steps" in done.out
    assert "note: fixed has no parameter rho, so it is answered without" in done.out


@pytest.mark.parametrize("study", [[], ["--study"]])
def test_what_no_model_takes_is_a_mistake(spn: Run, pair: list[str], study: list[str]) -> None:
    done = spn("compare", *pair, "--over", "room=1,101", *study)
    assert (done.code, done.out) == (2, "")
    assert "room = 101 is outside its range" in done.err


def test_a_claim_that_fails_and_one_that_is_undecided(spn: Run) -> None:
    Path("stops.spn").write_text(STOPS)
    Path("grows.spn").write_text(GROWS)
    done = spn(
        "compare",
        "stops.spn",
        "grows.spn",
        "--over",
        "room=1,2",
        "--study",
        "--seed",
        "1",
        "--precision",
        "5%",
        "-o",
        "s.json",
    )
    assert re.search(r"stops +alive +FAILS +state space +all points", done.out)
    assert "stops: alive fails in 2*first + 2*second, reached by take_" in done.out
    assert re.search(r"grows +short +undecided +all points", done.out)
    proofs = {
        (p["mechanism"], p["name"]): p for p in json.loads(Path("s.json").read_text())["proofs"]
    }
    assert (
        proofs["stops", "alive"]["marking"] == {"first": 2, "second": 2}
        and len(proofs["stops", "alive"]["firings"]) == 4
    )
    assert proofs["grows", "short"]["holds"] is None and proofs["grows", "short"]["reason"]


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (["--over", "room=1..2", "--over", "room=3"], "a parameter is varied twice"),
        (["--over", "room=1..2", "--study", "-o", "study.gif"], "formats: "),
        (["--over", "room=1..2", "--study", "--difference"], "a study"),
        (["--over", "room=1..2", "--price", "rooms=3"], "did you mean room?"),
        (["--over", "room=1..2", "--price", "room=-3"], "number from 0"),
    ],
)
def test_mistakes(arguments: list[str], said: str, spn: Run, pair: list[str]) -> None:
    done = spn("compare", *pair, *arguments)
    assert done.code in (2, 3) and done.out == ""
    assert said in done.err
