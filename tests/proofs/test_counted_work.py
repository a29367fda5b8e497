"""A verdict depends on the request alone, unless the time limit is reached."""

import itertools
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

import spn
from spn.core import budget
from spn.sgd.comparison.guarantees import derive_guarantees

# Its 301 * 302 / 2 = 45,451 markings are all reachable from each other.
CYCLE = """units none  place a = 300, b, c
timed t : a -> b ~ exp(rate = 1) servers 1
timed u : b -> c ~ exp(rate = 1) servers 1
timed v : c -> a ~ exp(rate = 1) servers 1
property sum  : invariant #a + #b + #c == 300
property back : reversible
"""


@pytest.fixture
def fast_clock(monkeypatch):
    """Let an hour pass whenever the clock is read."""
    hours = itertools.count(step=3600)
    monkeypatch.setattr(budget, "time", SimpleNamespace(monotonic=lambda: next(hours)))


def test_solve_and_prove_agree_however_slow_the_machine_is(fast_clock):
    model = spn.parse(CYCLE + "property few : always #c < 2")
    verdicts = spn.solve(model).properties
    assert verdicts == spn.prove(model).properties
    assert all(isinstance(verdict, spn.Verdict) for verdict in verdicts.values())
    assert [verdict.holds for verdict in verdicts.values()] == [True, True, False]


def test_only_the_time_limit_reads_the_clock(fast_clock):
    model = spn.load("sgd/ring.spn")
    assert spn.prove(model, "workers")
    assert all("(all N)" in x for x in derive_guarantees({"": model}).cells[""].values())
    late = spn.prove(model, "workers", max_seconds=100_000)["no_deadlock"]
    assert (late.holds, late.limit) == (None, "time") and "time limit" in late.reason
    with budget.limit(100_000):
        assert "time limit" in derive_guarantees({"": model}).footnotes[0]


def test_a_longer_time_limit_grants_more_work(monkeypatch):
    monkeypatch.setattr("spn.solvers.verification.verdicts.WORK", 10_000)
    model = spn.parse(CYCLE)
    proofs = spn.prove(model)
    assert proofs["sum"] and (proofs["back"].holds, proofs["back"].limit) == (None, "work")
    assert "--max-seconds above 60" in proofs["back"].reason
    assert "45,451 markings" in spn.prove(model, max_seconds=6000)["back"].reason


def test_a_question_that_z3_cannot_answer_ends(monkeypatch):
    monkeypatch.setattr("spn.solvers.verification.verdicts.WORK", 200_000)
    model = spn.parse("""units none  place x = 1, y = 1
        timed t : -> x ~ exp(rate = 1)  timed u : -> y ~ exp(rate = 1)
        property irrational : always #x == 0 or #x * #x != 2 * #y * #y""")
    assert spn.prove(model)["irrational"].limit == "work"


def count_work(model, for_all=()):
    with budget.allow(10**9):
        return spn.prove(model, for_all).to_dict(), budget.remaining_work()


@pytest.mark.parametrize("for_all", [(), "workers"])
def test_caches_and_threads_do_not_change_the_work(for_all):
    model = spn.load("sgd/ssp.spn", workers=3, bound=2)
    with ThreadPoolExecutor(2) as pool:
        first, second = pool.map(count_work, [model] * 2, [for_all] * 2)
    assert first == second


@pytest.mark.slow
def test_other_processes_count_the_same_work():
    script = f"""import spn
from {__name__} import count_work
print(count_work(spn.load("sgd/quorum.spn"), "workers"))"""
    expected = str(count_work(spn.load("sgd/quorum.spn"), "workers"))
    for seed in "12":
        environment = {**os.environ, "PYTHONHASHSEED": seed}
        output = subprocess.check_output([sys.executable, "-c", script], env=environment, text=True)
        assert output.strip() == expected
