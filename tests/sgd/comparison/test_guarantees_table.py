"""Every printed guarantee agrees with exhaustive exploration, and none depends on a name."""

import math
import re
from dataclasses import replace
from functools import cache
from pathlib import Path

import pytest

import spn
from spn.lang.syntax.keywords import CONTEXTUAL, TYPES
from spn.sgd.comparison.guarantees import derive_guarantees
from tests.models.shipped import FOLDER
from tests.oracles.training import Training
from tests.proofs.exhaustive import explore

OWN = Path(__file__).parents[2] / "data/mechanisms"
FILES = {
    path.stem: path for folder in (FOLDER / "sgd", OWN) for path in sorted(folder.glob("*.spn"))
}
# The oracle cannot follow the gradients of a site or a cohort, or explore version numbers that grow
# for ever.
del FILES["gaia"], FILES["rl_discard"], FILES["ringmaster"]
TEXTS = {name: f'import "{path.as_posix()}"\n' for name, path in FILES.items()}
TEXTS |= {
    "deadline with roles": TEXTS["deadline"] + "role fault : expire",
    "drop_compute with roles": TEXTS["drop_compute"] + "role fault : drop[*]",
    "pairs with roles": TEXTS["pairs"]
    + "role size : nodes role step : next role compute : train[*]",
    "pipedream with roles": TEXTS["pipedream"]
    + """role size : workers  role step : stage[1].backward  role compute : stage[*].forward
    role read : stage[1].begin_forward  role gradient : stage[1].in_backward
    role local_update : stage[1].backward""",
    "heartbeat": TEXTS["all_reduce"] + "place p = 1 timed beat : p -> p ~ exp(mean = 1 s)",
    "overlapped gossip": TEXTS["gossip"] + "param overlap : bool = true",
}
SMALL = {
    "ssp": {"bound": 1},
    "streaming_diloco": {"interval": 2},
    "overlap": {"layers": 2},
    "drop_compute": {"workers": 2, "passes": 2},
    "drop_compute with roles": {"workers": 2, "passes": 2},
    "drop_stale": {"workers": 3},
    "rejected": {"period": "1 s"},  # With the default period, almost all gradients are rejected.
    "turns": {"workers": 3},
    "interleaved": {"workers": 2, "microbatches": 6},
    **{name: {"microbatches": 3} for name in ("gpipe", "1f1b", "zero_bubble")},
}
# The maximum staleness, and the stopped workers that training survives.
FORMULAS = {
    "all_reduce": ("0 (all N)", "0 (all N)"),
    "async_ps": ("unbounded (all N > 1)", "≥ N - 1 (all N)"),
    "backup_workers": ("0 (all N)", "≥ backups (all N)"),
    "checkpoint": ("does not apply", "does not apply"),
    "deadline": ("0 (all N)", "≥ N - goal (all N) [1]"),
    "deadline with roles": ("0 (all N)", "≥ N - goal (all N) [1]"),
    "delayed": ("≤ lag (all N)", "0 (all N)"),
    "drop_stale": ("≤ limit (all N)", "≥ N - 1 (all N)"),
    "fedbuff": ("unbounded (all N, if concurrency > 1)", "≥ concurrency - 1 (all N)"),
    "gossip": ("0 (all N)", "≥ N - 2 (all N)"),
    "heartbeat": ("0 (all N)", "0 (all N)"),
    "hogwild": ("unbounded (all N > 1)", "≥ N - 1 (all N)"),
    "k_async": ("unbounded (all N > needed)", "≥ N - needed (all N)"),
    "k_batch": ("unbounded (all N > 1)", "≥ N - 1 (all N)"),
    "k_batch_sync": ("0 (all N)", "≥ N - 1 (all N)"),
    "queued": ("≤ 2 (N = 2, 3, 4)", "0 (all N)"),
    "quorum": ("unbounded (all N > minimum)", "≥ N - minimum (all N) [1]"),
    "rearranged": ("not declared [1]", "0 (all N)"),
    "rennala": ("0 (all N)", "≥ N - 1 (all N)"),
    "round_robin": ("≤ N - 1 (all N)", "0 (all N)"),
    "ssp": ("≤ (2 * bound + 1) * (N - 1) (all N)", "0 (all N)"),
}
QUICK = ("all_reduce", "checkpoint", "delayed", "hogwild", "pairs with roles")
# The version number of admm has no bound. The oracle expects one gradient for each read, and cannot
# stop one worker of a pool.
UNEXPLORABLE = {"admm", "downpour", "preempted"}
MERGING = {"drop_compute", "drop_compute with roles"}  # Several reads give one gradient.


def mark_slow(names, quick):
    return [x if x in quick else pytest.param(x, marks=pytest.mark.slow) for x in names]


def load(name):
    return spn.parse(TEXTS[name], **SMALL.get(name, {}))


def compare(model):
    return spn.compare(model, seed=1, precision=0.1, n_jobs=1, guarantees=True).rows[0].guarantees


@cache
def get_cells(name):
    return compare(load(name))


def evaluate(formula, model):
    values = {p.name: p.value for p in model.parameters}
    return eval(formula, {"N": values.get(model.size_parameter)}, values)


def read_cell(cell, model):
    """Return what a cell claims about a model, or None if its scope excludes it."""
    for claim, scope in re.findall(r"(?:^|; )([^;]+) \(((?:all N|N = |these)[^()]*)\)", cell):
        condition = re.sub(r"^all (N, if )?", "", scope).replace("these values", "True")
        if evaluate(re.sub(r"N = (.*)", r"N in [\1]", condition), model):
            return None if claim == "undecided" else claim
    assert re.match(r"undecided|not declared|does not apply|.* \((all )?N[ ,]", cell)
    return None


def read_limit(claim, model):
    return math.inf if claim.startswith("unbounded") else evaluate(claim.lstrip("≤≥ "), model)


@pytest.mark.heavy
@pytest.mark.parametrize("name", mark_slow([x for x in TEXTS if x not in UNEXPLORABLE], QUICK))
def test_cells_agree_with_exploration(name):
    cells = get_cells(name)
    if name in FORMULAS:
        assert (cells["max staleness"], cells["stopped workers survived"]) == FORMULAS[name]
    own = load(name)
    size = own.size_parameter
    for cell in cells.values():
        assert read_cell(cell, own) or re.match("undecided|not declared|does not apply", cell)
    for model in [own.with_params(**{size: n}) for n in (2, 3)] if size else [own]:
        claims = {heading: read_cell(cell, model) for heading, cell in cells.items()}
        training = Training(model)
        assert claims["deadlock-free"] == ("yes" if training.is_deadlock_free else "no")
        if claim := claims["can continue"]:
            assert (claim == "yes") == training.can_continue()
        if (claim := claims["max staleness"]) and name not in MERGING:
            assert read_limit(claim, model) == training.find_max_staleness()
        if (claim := claims["stopped workers survived"]) == "does not apply":
            assert not training.can_continue()
        elif claim:
            assert read_limit(claim, model) == training.count_survived()
        for heading, holds in explore(model).items():
            assert claims.get(heading) in (None, "yes" if holds else "no")


@pytest.mark.parametrize("name", mark_slow(TEXTS, ["delayed"]))
def test_no_maximum_is_below_the_mean(name):
    # A sample mean cannot exceed a true maximum, so there are no false alarms.
    model = replace(load(name), properties=())
    if claim := read_cell(get_cells(name)["max staleness"], model):
        mean = spn.solve(model, seed=1, precision=0.1, n_jobs=1).measures.get("staleness")
        assert mean is None or mean.value - (mean.error or 0) <= read_limit(claim, model)


def derive(model):
    """Return the cells of a model, with each footnote in the place of its mark."""
    guarantees = derive_guarantees({"": model})
    notes = dict(note.split(" ", 1) for note in guarantees.footnotes)
    cells = guarantees.cells[""]
    return {x: re.sub(r"\[\d+\]", lambda mark: notes[mark[0]], cell) for x, cell in cells.items()}


@pytest.mark.heavy
def test_a_threshold_in_a_guard_gives_the_least_limit():
    assert derive(spn.load(OWN / "ringmaster.spn"))["max staleness"] == "≤ threshold - 1 (all N)"


@pytest.mark.slow
@pytest.mark.parametrize("workers", [4, 16])
def test_a_cell_shows_the_limit_of_the_compared_size(workers):
    """The sites of two workers run SSP with a bound of 2."""
    cell = derive(spn.load(OWN / "gaia.spn", workers=workers))["max staleness"]
    assert f"≤ {5 * (workers // 2 - 1)} (N = {workers})" in cell


@pytest.mark.heavy
def test_a_cell_says_first_that_the_compared_size_is_undecided():
    """Only beyond three workers does a guard depend on a count that grows for ever."""
    text = (
        FILES["queued"].read_text()
        + """
        place rounds
        join optimize : -> rounds
        if workers > 3 { join collect : -> when #rounds mod 2 == 0 or #queue == 0 }
    """
    )
    cell = derive(spn.parse(text))["max staleness"]
    assert cell.startswith(
        "undecided (N = 4); ≤ 2 (N = 2, 3) Undecided: with some delays, the staleness"
    )
    assert "is 2 or more; collect depends on the exact number of tokens in rounds" in cell


@pytest.mark.heavy
def test_a_limit_that_only_the_timing_gives():
    """With equal constant steps and a quick server, each other worker updates once per step."""
    text = """param workers : count = 4 in 1..100
    place idle = workers, busy, received
    immediate read : idle -> busy
    timed train : busy -> received ~ det(1 s)  servers inf
    timed update : received -> idle ~ det(1 ms)  servers 1
    role size : workers  role read : read  role gradient : received  role update : update
    """
    for roles in ("", "role step : update  role compute : train"):
        cell = derive(spn.parse(text + roles))["max staleness"]
        assert cell.startswith("unbounded for arbitrary delays")
        assert cell.endswith("the largest staleness was 3.")
        random_steps = text.replace("det(1 s)", "exp(mean = 1 s)") + roles
        assert derive(spn.parse(random_steps))["max staleness"].startswith("unbounded (")


@pytest.mark.heavy
def test_a_condition_that_excludes_the_compared_model_does_not_hide_it():
    cells = derive(spn.load("sgd/k_async.spn", workers=4, needed=4))
    assert cells["max staleness"] == "0 (N = 4); unbounded (all N > needed)"


@pytest.mark.slow
def test_a_deadline_that_is_part_of_the_design_lets_training_survive():
    cell = derive(load("drop_compute"))["stopped workers survived"]
    assert cell.startswith("≥ 1 (N = 2); ≥ 2 (N = 3) Assumes delays with which a timeout (drop)")


@pytest.mark.heavy
def test_a_deadline_that_is_declared_as_a_fault_is_named_in_the_cell():
    cell = derive(load("drop_compute with roles"))["stopped workers survived"]
    assert re.fullmatch(
        r"0 \(all N\) Assumes no further fault \(drop\).*remove its `role fault`.", cell
    )


@pytest.mark.heavy
def test_a_fault_that_applies_late_gradients_breaks_a_limit():
    dropping = "immediate drop[i] : received[i] -> worker[i].idle"
    delaying = "timed late[i] : received[i], server.slot -> waiting[i], server.filled ~ det(1 s)"
    text = FILES["drop_stale"].read_text().replace(dropping, delaying)
    model = spn.parse(f"{text} role fault : late[*]  property p : max_staleness(limit)", workers=2)
    assert spn.prove(model)["p"].untimed is False
    assert not spn.prove(model, "workers")["p"]
    assert derive(model)["max staleness"].startswith("unbounded")


def test_a_size_that_fails_comes_first():
    assert get_cells("pairs with roles")["deadlock-free"] == "no (N = 3); yes (N = 2, 4)"
    assert get_cells("pairs")["deadlock-free"] == "yes (these values)"


@pytest.mark.heavy
@pytest.mark.parametrize(
    "name",
    mark_slow(["hogwild", "ssp", "backup_workers", "quorum", "delayed", "1f1b"], ["hogwild"]),
)
def test_renaming_changes_no_verdict(name, tmp_path):
    model = load(name)
    parts = (*model.parameters, *model.net.places, *model.net.transitions)
    words = {word for part in parts for word in re.findall(r"[a-z_]+", part.name)}
    words -= {*CONTEXTUAL, *TYPES}  # These also occur as keywords.
    pattern = re.compile(rf"(?<!role )\b({'|'.join(words)})\b")
    files = {tmp_path / x.relative_to(FOLDER): x for x in FOLDER.glob("[ls]*/*.spn")}
    main = tmp_path / ("" if FILES[name].parent == OWN else "sgd") / FILES[name].name
    for target, source in (files | {main: FILES[name]}).items():
        lines = [
            line if line.startswith(("import", "traits")) else pattern.sub(r"my_\1", line)
            for line in source.read_text().splitlines()
        ]
        target.parent.mkdir(exist_ok=True)
        target.write_text("\n".join(lines))
    renamed = spn.load(main, **{f"my_{n}": x for n, x in SMALL.get(name, {}).items()})
    assert renamed.size_parameter == "my_workers"
    cells = [cell.replace("my_", "") for cell in compare(renamed).values()]
    assert cells == list(get_cells(name).values())


@pytest.mark.slow
@pytest.mark.parametrize("shards", [1, 2])
def test_workers_that_take_turns_see_one_update_of_each_other_worker(tmp_path, shards):
    """Round-robin synchronous parallel (Chen, Wang and Li, INFOCOM 2019)."""
    file = tmp_path / "turns.spn"
    file.write_text("""
        import "library/server.spn"
        use Server server(needed = 1)
        for i in 1..workers {
          place turn[i] = if(i == 1, 1, 0), waiting[i]
          immediate accept[i] : received[i], turn[i], server.slot -> waiting[i], server.filled
          immediate release[i] : waiting[i], server.reply -> worker[i].idle, turn[i mod workers + 1]
        }
    """)
    model = spn.load(file, workers=3, shards=shards)
    assert spn.solve(model, seed=1)["staleness"] == pytest.approx(2)
