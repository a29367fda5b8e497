"""The mechanisms' guarantees hold for all sizes, agree with exploration, and fail once broken."""

from dataclasses import replace

import pytest

import spn
from tests.models.shipped import FOLDER
from tests.proofs.exhaustive import explore

PIPELINES = ("gpipe", "1f1b", "interleaved", "zero_bubble")
NAMES = sorted(path.stem for path in (FOLDER / "sgd").glob("*.spn"))
SYMMETRIC = [name for name in NAMES if name not in (*PIPELINES, "ad_psgd")]
SMALL = {
    "ssp": {"bound": 1},
    "streaming_diloco": {"interval": 2},
    "overlap": {"layers": 2},
}


def slow(values):
    return [pytest.param(x, marks=pytest.mark.slow) for x in values]


def extend(name, text="", **params):
    return spn.parse(f'import "sgd/{name}.spn"\n{text}', **params)


def mutate(name, old, new, **params):
    text = (
        (FOLDER / f"sgd/{name}.spn").read_text().replace("../", "").replace('"async', '"sgd/async')
    )
    assert old in text
    return spn.parse(text.replace(old, new), **params)


@pytest.mark.parametrize("name", SYMMETRIC)
def test_properties_hold_for_all_workers(name):
    assert spn.prove(spn.load(f"sgd/{name}.spn"), "workers")


@pytest.mark.parametrize("name", PIPELINES)
def test_pipelines_hold_for_all_numbers_of_replicas(name):
    assert spn.prove(spn.load(f"sgd/{name}.spn", stages=2, microbatches=2), "workers")


@pytest.mark.parametrize("workers", [2, *slow([1, 3, 4, 5])])
def test_exploration_agrees(workers):
    for name in SYMMETRIC:
        params = {"per_node": workers} if name == "hierarchical" else SMALL.get(name, {})
        assert all(explore(spn.load(f"sgd/{name}.spn", workers=workers, **params)).values()), name


@pytest.mark.parametrize("size", [(1, 1), (2, 0), (2, 3), (3, 1), *slow([(3, 2), (4, 1), (5, 0)])])
def test_ssp_attains_its_bound_on_staleness(size):
    counter = """place age
    join server.optimize : -> (1 - #worker[1].idle - #waiting[1])*age
    join accept[1] : flush age ->
    property within : always #age <= (2 * bound + 1) * (workers - 1)
    property below : always #age < (2 * bound + 1) * (workers - 1)"""
    verdicts = explore(extend("ssp", counter, workers=size[0], bound=size[1]))
    assert verdicts["within"] and not verdicts["below"]


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("name", "old", "new", "claim", "workers"),
    [
        ("ad_psgd", "i mod 2 == 1", "true", "no_deadlock", 2),
        (
            "all_reduce",
            "use InOrder",
            "join optimize[1] : -> worker[1].idle\nuse InOrder",
            "fresh",
            1,
        ),
        ("async_ps", "needed = 1", "needed = 2", "no_deadlock", 1),
        ("backup_workers", "join worker[i].start : !enough     ->", "", "fresh", 1),
        ("checkpoint", "-> up, starting", "-> ", "no_deadlock", 1),
        ("gossip", "paired[i], no_offer", "paired[i]", "no_deadlock", 2),
        pytest.param(
            "k_async",
            "server(needed)",
            "server(needed, 1)",
            "no_deadlock",
            4,
            marks=pytest.mark.slow,
        ),
        ("quorum", "deadline     : open, ?minimum*", "deadline : open, ?", "quorum", 2),
        pytest.param(
            "ssp",
            "bound + 1, ahead",
            "bound + 1 + (i == 2), ahead",
            "bounded_lead",
            2,
            marks=pytest.mark.slow,
        ),
        ("streaming_diloco", "interval + lag,", "interval - lag,", "no_deadlock", 1),
    ],
)
def test_a_mistake_is_refuted(name, old, new, claim, workers):
    model = mutate(name, old, new)
    model = replace(model, properties=tuple(p for p in model.properties if p.name == claim))
    proof = spn.prove(model, "workers")[claim]
    assert proof.holds is False and proof.size == {"workers": workers} and len(proof.firings) < 300


@pytest.mark.parametrize("name", slow(sorted({*NAMES} - {"checkpoint", "quorum"})))
def test_a_leak_with_three_workers_is_refuted(name):
    start = "begin" if name in PIPELINES else "worker[*].start"
    params = {"microbatches": 6, "workers": 2} if name in PIPELINES else {}
    model = extend(name, f"place fuel = 1\nif workers == 3 {{ join {start} : fuel -> }}", **params)
    proof = spn.prove(replace(model, properties=()), "workers")["no_deadlock"]
    assert proof.holds is False and proof.size == {"workers": 3}


def test_a_counterexample_says_who_waits_for_whom():
    model = replace(mutate("ssp", "-> credit[*]", "-> credit[1]"), properties=())
    proof = spn.prove(model, "workers")["no_deadlock"]
    assert proof.size == {"workers": 2} and len(proof.story) < 10
    assert "  worker[2].start waits for credit[2], which nothing refills" in proof.story


def test_a_deadlock_that_needs_four_workers_in_step():
    assert spn.prove(spn.load("sgd/ad_psgd.spn", bipartite=False))["no_deadlock"].holds is False


def test_a_schedule_that_deadlocks():
    proof = spn.prove(replace(extend("1f1b", ahead=[2, 3, 2, 1]), properties=()))["no_deadlock"]
    assert proof.holds is False and "stage[1,2].forward[3]" in proof.reason


@pytest.mark.heavy
def test_a_million_workers_are_not_written_out():
    model = replace(spn.load("sgd/backup_workers.spn", workers=10**6), measures=())
    assert all(spn.solve(model).properties.values())


@pytest.mark.slow
def test_a_quorum_with_guards_and_priorities():
    model = spn.parse("""import "library/worker.spn"
    param minimum : count = workers div 2 + 1 in 1..workers
    use Worker worker[i in 1..workers]
    place open = 1, closing, reducing, releasing
    timed deadline : open -> closing ~ det(0.1 s)
        when sum(#worker[i].computed for i in 1..workers) >= minimum
    immediate close : closing -> reducing
    timed collective : reducing -> releasing ~ det(0.1 s)
    immediate reopen : releasing -> open
    for i in 1..workers {
      place member[i], reduced[i]
      immediate enrol[i] : worker[i].computed, ?closing -> member[i] priority 2
      immediate release[i] : member[i], ?releasing -> reduced[i] priority 2
      timed optimize[i] : reduced[i] -> worker[i].idle ~ apply
    }
    property tolerant : survives(workers - minimum)""")
    assert spn.prove(model, ["workers", "minimum"])


def test_a_prediction_reports_a_deadlock():
    params = {
        "bipartite": False,
        "compute": "100 ms",
        "spread": 0.01,
        "size": "1 MB",
        "bandwidth": "1 Gbit/s",
    }
    with pytest.raises(spn.SpnError, match="no_deadlock of ad-psgd fails"):
        spn.predict(mechanism="ad-psgd", workers=[2], params=params, seed=1, n_jobs=1)


@pytest.mark.heavy
def test_solving_proves_that_cancelled_gradients_are_never_stale():
    result = spn.solve(spn.load("sgd/backup_workers.spn", workers=32), seed=1)
    assert result.properties["fresh"].holds
    assert result["staleness"] == result.measures["staleness"].error == 0
