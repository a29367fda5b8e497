"""Every shipped property holds, and fails once its mechanism is broken."""

import re
import shutil
from dataclasses import replace

import pytest

import spn
from spn.core import budget
from spn.experiments import guarantees
from spn.experiments.guarantees import derive_guarantees
from spn.statespace.properties import Verdict
from spn.structural.marked_graph import dominates
from tests.models.shipped import FOLDER, MECHANISMS


def load(name, **params):
    return spn.load(f"sgd/{name}.spn", params=params)


def verdict(model, name):
    chosen = tuple(p for p in model.properties if p.name == name)
    return spn.solve(replace(model, measures=(), properties=chosen), max_states=2000).properties[
        name
    ]


def mutate(folder, file, pattern, replacement):
    shutil.copytree(FOLDER, folder, dirs_exist_ok=True)
    text, count = re.subn(pattern, replacement, (folder / file).read_text())
    assert count
    (folder / file).write_text(text)


@pytest.mark.parametrize("name", [*MECHANISMS, "async_ps", "sync_ps", "ring", "checkpoint"])
def test_properties_follow_from_the_structure(name):
    model = load(name, workers=64 if name == "stale_sync" else 3)  # counted by phase
    for p in model.properties:
        result = verdict(model, p.name)
        assert result.holds and result.reason.startswith("by the structure"), p.name


@pytest.mark.parametrize(
    ("name", "claim", "library", "pattern", "replacement"),
    [
        ("sync_ps", "fresh", "", r"workers\*", ""),
        ("ring", "fresh", "", r"workers\*", ""),
        *((n, "workers_stay", "", r"-> computed", "->") for n in ("async_ps", "sync_ps", "ring")),
        ("sync_server", "fresh", "", r"tokens\[g\]\*", ""),
        ("sync_server", "no_deadlock", "", r"tokens\[g\]\*idle", "idle"),
        ("all_reduce", "fresh", "collectives", r"tokens\[g\]\*", ""),
        ("all_reduce", "no_deadlock", "collectives", r"tokens\[g\]\*done", "done"),
        ("backup_workers", "fresh", "cancel", r"flush\s+ready\[.*?\],", ""),
        ("ssp", "bounded_lead", "", r"credit\[g\] = bound \+ 1", "credit[g] = bound + 2"),
        ("gossip", "no_deadlock", "", r"min\(2, workers\)\*paired", "paired"),
        ("1f1b", "fresh", "pipeline", r"n in 0\.\.slots\]", "n in 0..slots] = n == 0"),
        ("1f1b", "buffers", "pipeline", r"n in 0\.\.slots\]", "n in 0..slots] = n == 0"),
        ("checkpoint", "no_deadlock", "", r"-> up, starting", "->"),
    ],
)
def test_a_broken_mechanism_has_a_counterexample(
    tmp_path, name, claim, library, pattern, replacement
):
    mutate(
        tmp_path, f"library/{library}.spn" if library else f"sgd/{name}.spn", pattern, replacement
    )
    params = {
        "ssp": {"bound": 0, "slowest": 9, "sharing": "ideal"},
        "1f1b": {"microbatches": 2},
    }.get(name, {})
    result = verdict(spn.load(tmp_path / f"sgd/{name}.spn", workers=2, **params), claim)
    assert result.holds is False and result.firings


def test_staleness_follows_the_net(tmp_path):
    mutate(tmp_path, "sgd/sync_ps.spn", r"workers\*", "")
    model = replace(spn.load(tmp_path / "sgd/sync_ps.spn"), properties=())
    assert spn.solve(model)["staleness"] == pytest.approx(3)


def test_distribution_of_staleness():
    """It is geometric for two exponential workers. The tolerance is four standard errors."""
    model = load("async_server", workers=2, versions=True, step="exp(mean = 1 s)", size=1, update=0)
    result = spn.simulate(model, seed=1, n_jobs=1)
    values = [result[name] for name in ("staleness", "older_than[0]", "older_than[1]")]
    assert values == pytest.approx([1, 1 / 2, 1 / 4], rel=0.02)


def test_a_schedule_that_deadlocks():
    result = verdict(load("1f1b", ahead=[2, 3, 2, 1]), "no_deadlock")
    assert result.holds is False and "forward[1,2,3]" in result.reason


def test_a_deadlock_gives_one_warning_and_no_theorem():
    model = load("1f1b", ahead=[2, 3, 2, 1])
    (warning,) = model.warnings
    assert warning.code == "W0302" and "forward[1,2,3], backward[1,2,1]" in warning.notes[0]
    assert not dominates(model.net, model.net)


@pytest.mark.parametrize(
    ("name", "params", "expected"),
    [
        ("ring", {}, "yes, 0, -, no"),
        ("async_ps", {}, "yes, no bound, -, yes"),
        ("all_reduce", {}, "yes, 0, -, no"),
        ("async_server", {}, "yes, no bound, -, yes"),
        ("backup_workers", {}, "yes, 0, -, yes"),
        ("k_async", {"needed": 3}, "yes, 0, -, no"),
        ("k_async", {"needed": 2}, "yes, no bound, -, yes"),
        ("ssp", {"bound": 1}, "yes, 6, -, no"),  # (workers - 1) (2 bound + 1)
        ("gossip", {}, "yes, 0, -, yes"),
        ("gossip", {"overlap": True}, "yes, 1, -, yes"),
        ("1f1b", {}, "yes, 0, 3, no"),
        ("gpipe", {}, "yes, 0, 8, no"),
    ],
)
def test_guarantees(name, params, expected):
    assert ", ".join(derive_guarantees(load(name, workers=3, **params)).values()) == expected


DELAYED = """import "library/workers.spn"
param lag : count = 1
let anonymous : bool = false
timed collective : issued[*] -> reduced[*] ~ det(1 s) servers 1
for g in 1..groups {
  place issued[g], reduced[g] = lag
  join run[g, operations, *] : -> issued[g]
  timed optimize[g] : computed[g], reduced[g] -> idle[g] ~ apply servers 1
}
measure staleness = """
ROUND_ROBIN = """import "library/workers.spn"
let anonymous : bool = false
for g in 1..groups {
  place turn[g] = g == 1, arrived[g]
  timed send[g] : computed[g] -> arrived[g] ~ det(1 s) servers 1
  timed serve[g] : arrived[g], turn[g] -> idle[g], turn[g mod groups + 1] ~ apply servers 1
}
measure staleness = sum(E(sum(#ready[f, 1, 1] + #computed[f] + #arrived[f] for f in 1..groups) - 1
                          | serve[g]) for g in 1..groups) / workers"""


@pytest.mark.parametrize("lag", [0, 1, 3])
@pytest.mark.parametrize(
    "measure",
    [
        "E(#issued[1] + #reduced[1] - 1 | optimize[1])",
        "E(#ready[1, 1, 1] + #issued[1] + #reduced[1] - 1 | optimize[1])",
        "sum(E(#issued[g] + #reduced[g] - 1 | optimize[g]) for g in 1..groups) / workers",
    ],
)
def test_staleness_of_delayed_gradients(lag, measure):
    assert derive_guarantees(spn.parse(DELAYED + measure, lag=lag))["max staleness"] == str(lag)


def test_gradients_that_can_overtake_get_no_bound():
    text = (
        DELAYED.replace("servers 1", "servers inf", 1) + "E(#issued[1] + #reduced[1] | optimize[1])"
    )
    assert derive_guarantees(spn.parse(text))["max staleness"] == "undecided"


def test_gradients_on_parallel_routes_get_no_bound():
    model = spn.parse("""place idle = 1, fetched, credit = 2, first, second, reduced
immediate begin : idle, credit -> fetched
timed a : fetched -> first, idle ~ exp(mean = 1 s)
timed b : fetched -> second, idle ~ exp(mean = 1 s)
timed fast : first -> reduced ~ exp(mean = 1 s) servers 1
timed slow : second -> reduced ~ exp(mean = 100 s) servers 1
timed update : reduced -> credit ~ det(1 s) servers 1
measure staleness = E(#fetched + #first + #second + #reduced - 1 | update)""")
    assert derive_guarantees(model)["max staleness"] == "undecided"


def test_a_gradient_that_ages_in_two_stages_is_not_bounded_by_the_first():
    model = spn.parse("""place credit = 1, fetched, first, second
immediate begin : credit -> fetched
timed run : fetched -> first ~ exp(mean = 1 s)
timed local : first -> second, credit ~ det(1 s) servers 1
timed remote : second -> ~ exp(mean = 1 s) servers 1
measure staleness = E(#fetched + #first - 1 | local) + E(#second - 1 | remote)""")
    assert derive_guarantees(model)["max staleness"] == "undecided"


def test_staleness_of_a_server_that_takes_turns():
    assert derive_guarantees(spn.parse(ROUND_ROBIN, workers=4))["max staleness"] == "3"
    unordered = ROUND_ROBIN.replace(", turn[g] ->", " ->").replace(", turn[g mod groups + 1]", "")
    assert derive_guarantees(spn.parse(unordered))["max staleness"] == "no bound"


def test_a_heartbeat_is_not_training():
    model = spn.parse(
        'import "sgd/all_reduce.spn" place p = 1 timed beat : p -> p ~ exp(mean = 1 s)'
    )
    assert derive_guarantees(model)["survives a stopped worker"] != "yes"


def test_dominance():
    shallow, deep = (load("fsdp", layers=3, prefetch=n).net for n in (1, 2))
    assert dominates(deep, shallow) and not dominates(shallow, deep)
    assert not dominates(load("fsdp", layers=3, prefetch=2, bandwidth=1).net, shallow)
    first, second = load("gpipe").net, load("1f1b").net
    assert not dominates(first, second) and not dominates(second, first)
    shared = load("sync_ps", workers=1).net
    assert not dominates(shared, shared)


def test_comparison_states_the_theorem():
    table = spn.compare(
        ["sgd/overlap.spn"],
        {"overlap": ["false", "true"]},
        params={"workers": 2},
        n_jobs=1,
        seed=1,
    )
    assert table.details["dominance"] == [("overlap, overlap = true", "overlap, overlap = false")]
    assert "max staleness" in str(table)


def test_no_theorem_ignores_slow_periods():
    grid, params = {"slow_every": ["10 s", "100 s"]}, {"workers": 2}
    table = spn.compare(
        ["sgd/all_reduce.spn"], grid, params=params, precision=0.1, n_jobs=1, seed=1
    )
    assert table.details["dominance"] == []


def test_a_pipeline_is_compared_by_examples():
    """Its `steps` count every stage, and would put it ahead in spite of its bubble."""
    params = {"workers": 2, "spread": 0, "update": 0, "size": 1}
    table = spn.compare(["sgd/all_reduce.spn", "sgd/gpipe.spn"], params=params, n_jobs=1)
    assert table.summary[0] == "all_reduce has the highest value of examples."


@pytest.mark.parametrize(
    ("name", "params", "expected"),
    [
        ("k_async", {"workers": 64, "needed": 8}, "yes, no bound, -, yes"),
        ("k_async", {"workers": 64, "needed": 64}, "yes, 0, -, no"),
        ("async_server", {"workers": 1024}, "yes, no bound, -, yes"),
        ("backup_workers", {"workers": 32, "backups": 10}, "yes, 0, -, yes"),
        ("backup_workers", {"workers": 32, "backups": 0}, "yes, 0, -, no"),
        ("fsdp", {"workers": 64, "shards": 16, "per_node": 8}, "yes, 0, -, no"),
        ("ssp", {"workers": 200, "bound": 1}, "yes, undecided, -, no"),
        pytest.param("ssp", {"workers": 64}, "yes, 441, -, no", marks=pytest.mark.slow),  # 63 * 7
    ],
)
def test_guarantees_are_for_the_requested_cluster(name, params, expected):
    assert ", ".join(derive_guarantees(load(name, **params)).values()) == expected


def test_fresh_is_proved_without_the_details_of_tcp(monkeypatch):
    monkeypatch.setattr(
        guarantees, "_survives_stopped_worker", lambda _: Verdict(holds=None)
    )  # slow
    assert derive_guarantees(load("backup_workers", layers=3))["max staleness"] == "0"


def test_a_server_without_its_barrier_has_unbounded_staleness(tmp_path):
    """Unfolding would restore the barrier, since `optimize` takes a token from every group."""
    mutate(tmp_path, "sgd/sync_server.spn", r"tokens\[g\]\*", "")
    model = spn.load(tmp_path / "sgd/sync_server.spn")
    assert derive_guarantees(model)["max staleness"] == "no bound"


def test_a_deadlock_of_the_unfolded_net_proves_nothing():
    model = spn.parse("""import "library/workers.spn"
timed sync : (workers - 1)*computed[*] -> (workers - 1)*idle[*] ~ apply servers 1
measure staleness = E(#ready[1, 1, 1] | sync)""")
    assert ", ".join(derive_guarantees(model).values()) == "yes, no bound, -, yes"


def compare_text(tmp_path, text, **params):
    (tmp_path / "own.spn").write_text(text)
    return spn.compare([tmp_path / "own.spn"], params=params, seed=1, precision=0.1, n_jobs=1)


LAGGING = "E(#issued[1] + #reduced[1] - 1 | optimize[1])\n"


@pytest.mark.parametrize(
    ("claim", "difference"),
    [("", "steps"), ("property buffers : always #issued[1] <= lag + 1", "the verdict on buffers")],
)
def test_a_net_that_changes_when_unfolded_is_undecided(tmp_path, claim, difference):
    text = DELAYED.replace("let anonymous : bool = false", "") + LAGGING + claim
    table = compare_text(tmp_path, text)
    assert table.details["guarantees"][0]["max staleness"] == "undecided"
    assert f"does not match the solved net in {difference}" in " ".join(table.summary)


def test_slow_periods_keep_the_workers_apart():
    text = DELAYED.replace("let anonymous : bool = false", "") + LAGGING
    assert ", ".join(derive_guarantees(spn.parse(text, slow_every=60)).values()) == "yes, 1, -, no"


def test_a_refuted_limit_on_buffers_is_reported():
    text = DELAYED + LAGGING + "property buffers : always #issued[1] + #reduced[1] <= lag"
    assert derive_guarantees(spn.parse(text, lag=2))["max buffers"] == "more than 2"


def test_a_measure_that_misses_the_gradient_is_explained(tmp_path):
    table = compare_text(tmp_path, DELAYED + "E(#reduced[1] | optimize[1])")
    assert "none of the places that staleness counts before optimize[1]" in " ".join(table.summary)


@pytest.mark.parametrize("stage", ["_verdict", "_Mechanism", "dominates"])
def test_results_survive_a_time_limit_in_the_guarantees(monkeypatch, stage):
    def expire(*_):
        monkeypatch.setattr(budget.time, "monotonic", lambda: float(10**12))
        budget.check()

    monkeypatch.setattr(guarantees, stage, expire)
    table = spn.compare(
        ["sgd/ring.spn"], {"size": [1, 2]}, guarantees=True, max_seconds=600, n_jobs=1
    )
    assert table.converged and len(table.details["guarantees"]) == 2
    assert "time" in table.summary[-1]


def test_the_distribution_of_staleness_extends_to_its_maximum():
    names = [m.name for m in load("ssp", workers=2, bound=1, versions=True, ages=4).measures]
    assert "older_than[3]" in names


def test_a_redeclaration_needs_its_parameters_above_the_import():
    text = 'import "sgd/all_reduce.spn"\nparam period : count = 4\nlet local_steps : count = period'
    with pytest.raises(spn.ModelError) as error:
        spn.parse(text)
    assert "above the import" in error.value.diagnostics[0].help


CONSTANT = {"sharing": "ideal", "step": "det(180 ms)", "apply": "det(12 ms)"}


@pytest.mark.parametrize(
    ("name", "params", "expected"),
    [
        ("async_server", CONSTANT, "yes, no bound (untimed), -, yes"),
        ("async_ps", {"step": "uniform(1 s, 2 s)"}, "yes, no bound (untimed), -, yes"),
        ("async_ps", {"step": "empirical([1 s, 9 s])"}, "yes, no bound (untimed), -, yes"),
        ("async_ps", {"step": "shift(exp(mean = 1 s), 1 s)"}, "yes, no bound, -, yes"),
        ("ssp", {"bound": 1, **CONSTANT}, "yes, at most 6, -, no"),
        ("sync_server", CONSTANT, "yes, 0, -, no"),
    ],
)
def test_guarantees_with_bounded_delays(name, params, expected):
    assert ", ".join(derive_guarantees(load(name, workers=3, **params)).values()) == expected


def test_an_untimed_guarantee_is_explained():
    table = spn.compare(
        ["sgd/async_ps.spn"], params={"step": "det(1 s)"}, guarantees=True, n_jobs=1, seed=1
    )
    assert "Untimed for (async_ps): max staleness." in " ".join(table.summary)


RACE = """param interference : number = 0  param limit : time = 2 s
place idle = 1, lost
timed step : idle -> idle ~ det(1 s * (1 + interference)) resets timeout
timed timeout : idle -> lost ~ det(limit)
measure steps = throughput(step)"""


@pytest.mark.parametrize(
    ("params", "expected"),
    [
        ({}, "yes"),
        ({"interference": 2}, "undecided"),  # the step takes 3 s, so the timeout wins
        ({"interference": -0.9, "limit": 0.5}, "no (untimed)"),  # it takes 0.1 s, and wins
        ({"interference": 2, "limit": 0.5}, "no"),
    ],
)
def test_a_verdict_on_simpler_timing_is_not_that_of_the_solved_net(params, expected):
    assert derive_guarantees(spn.parse(RACE, **params))["deadlock-free"] == expected
