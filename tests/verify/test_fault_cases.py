"""Commands that earlier versions got wrong. The README beside each case explains its right value."""

import json
import shutil
from contextlib import chdir

import pytest

from spn.cli.main import main
from tests.datasets import THIRD_PARTY, needs_third_party
from tests.examples.documents import ROOT

FOLDER = THIRD_PARTY / "cases/faults"
CASES = {file.parent.name: json.loads(file.read_text()) for file in FOLDER.glob("*/case.json")}
# tests/test_cache.py covers the cases about caches. Those that edit the library are ported below.
COMMANDS = sorted(name for name, case in CASES.items() if not case.keys() & {"cache", "edit"})


@pytest.fixture
def run(capsys):
    """Return a function that runs a command, and gives its exit code and JSON output."""

    def run_command(*arguments):
        code = main([*map(str, arguments), "--json"])
        return code, json.loads(capsys.readouterr().out or "null")

    return run_command


@pytest.fixture
def edit_library(tmp_path):
    """Return a function that edits a file in a copy of the library, and returns the copy."""

    def edit(name, old, new):
        library = shutil.copytree(ROOT / "models", tmp_path / "models")
        text = (library / name).read_text(encoding="utf-8")
        assert old in text
        (library / name).write_text(text.replace(old, new), encoding="utf-8")
        return library

    return edit


@needs_third_party
@pytest.mark.parametrize("name", COMMANDS)
def test_case(name, run):
    """The seeds are fixed, and each tolerance is at least the half-width of a 95 % interval."""
    case = CASES[name]
    with chdir(FOLDER / name):
        code, output = run(*case["run"])
    if "property" in case:
        expected = case["property"]
        assert output["properties"][expected["name"]]["holds"] in expected["holds"]
        return
    expected = case["value"]
    if code == 3 and expected.get("may_decline"):
        return
    assert code == 0
    measure = expected["measure"]
    if "as" in expected:
        right = run(*expected["as"])[1]["measures"][measure]["value"]
    else:
        right = expected["right"]
    assert output["measures"][measure]["value"] == pytest.approx(right, rel=expected["rel"])


def test_a_server_without_a_barrier_is_not_fresh(run, edit_library):
    barrier = "timed optimize : received[*] -> worker[*].idle ~ updating"
    no_barrier = """place slot = 1, filled  timed optimize : filled -> slot ~ updating
        for i in 1..workers { immediate accept[i] : received[i], slot -> filled, worker[i].idle }"""
    library = edit_library("sgd/sync_ps.spn", barrier, no_barrier)
    _, output = run("prove", library / "sgd/sync_ps.spn")
    assert output["properties"]["fresh"]["holds"] is False


def test_a_server_that_loses_its_slots_deadlocks(run, edit_library):
    library = edit_library("library/server.spn", "-> needed*slot ~", "-> ~")
    _, output = run("prove", library / "sgd/k_async.spn", "-p", "workers=2")
    assert output["properties"]["no_deadlock"]["holds"] is False


def test_an_extra_credit_of_the_last_worker_breaks_the_lead(run, edit_library):
    extra = "credit[i] = bound + 1 + (i == workers)"
    library = edit_library("sgd/ssp.spn", "credit[i] = bound + 1", extra)
    _, output = run("prove", library / "sgd/ssp.spn")
    assert output["properties"]["bounded_lead"]["holds"] is False


def test_a_lost_credit_has_a_counterexample_with_two_workers(run, edit_library):
    library = edit_library("sgd/ssp.spn", "-> credit[*]", "-> credit[1]")
    _, output = run("prove", library / "sgd/ssp.spn", "--for-all", "workers")
    verdict = output["properties"]["no_deadlock"]
    assert verdict["holds"] is False
    assert verdict["size"] == {"workers": 2}


@pytest.mark.parametrize(("name", "cell"), [("ad_psgd", "not declared"), ("quorum", "unbounded")])
def test_no_limit_of_staleness_is_claimed_where_there_is_none(name, cell, run):
    _, output = run("compare", f"sgd/{name}.spn", "sgd/all_reduce.spn", "--seed", 1)
    assert output["guarantees"][0]["max staleness"].startswith(cell)


def test_a_prediction_reports_a_deadlock(capsys):
    job = "-p compute=1s -p size=100MB -p bipartite=false --bandwidth 10Gbit/s --workers 4"
    assert main(["predict", "--mechanism", "sgd/ad_psgd.spn", *job.split(), "--seed", "1"]) != 0
    assert "deadlock" in "".join(capsys.readouterr())


def test_a_bound_has_the_unit_of_its_measure(run, tmp_path):
    file = tmp_path / "hourly.spn"
    file.write_text("""import "sgd/async_ps.spn"
        measure steps in 1/h = sum(throughput(worker[i].finish) for i in 1..workers)""")
    _, output = run("compare", file, "--over", "workers=2,4", "--seed", 1)
    (row,) = output["bounds"]
    assert 0.5 < float(row["solved"].split()[0]) / float(row["bound"]) <= 1
