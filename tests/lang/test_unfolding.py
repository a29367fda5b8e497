"""Only an explicit call writes out a huge net, and every analysis that needs one makes that call."""

import shlex
from dataclasses import replace

import pytest

import spn
from spn.cli.main import main
from spn.lang import elaborate
from spn.simulation.splitting import splitting

MODEL = """param workers : count = 3
place crew = 1, up[i in 1..workers] = 1, down[i in 1..workers], fixing[i in 1..workers]
timed fail[i in 1..workers] : up[i] -> down[i] ~ exp(mean = 10 s)
immediate take[i in 1..workers] : down[i], crew -> fixing[i]
timed fix[i in 1..workers] : fixing[i] -> up[i], crew ~ exp(mean = 1 s)
measure working = E(sum(#up[i] for i in 1..workers))
property recovers : live
expect working > 2
"""
QUICK = "--seed 1 --precision 30% -O n_jobs=1"
COMMANDS = [
    "check {}",
    f"solve {{}} {QUICK}",
    "solve {} --explain",
    f"solve {{}} --verify {QUICK}",
    f"solve {{}} --transient 1s {QUICK}",
    f"solve {{}} --histogram '#{{}}' {QUICK}",
    # A relative precision is out of reach for the first probabilities, which are almost 0.
    "solve {} --cdf 'time until #{} == 1' --seed 1 -O n_jobs=1",
    f"solve {{}} -o report.html {QUICK}",
    f"simulate {{}} {QUICK}",
    f"simulate {{}} --horizon 5s {QUICK}",
    "simulate {} --horizon 5s --path run.csv",
    f"compare {{}} --over workers=2,3 -o report.html {QUICK}",
    f"sensitivity {{}} {QUICK}",
    "test {}",
    "prove {}",
    "prove {} -o proof.smt2",
    "prove {} --for-all workers",
    "states {}",
    "structure {}",
    "structure {} --throughput",
    "draw {}",
    "draw {} --unfold",
    "draw {} --results",
    "draw {} --values",
    "play {} -o game.html",
    "export {} -o net.pnml --lossy",
    "format {} --unroll",
]


@pytest.fixture
def every_net_is_huge(monkeypatch, tmp_path):
    monkeypatch.setattr(elaborate, "MAX_IMPLICIT_NODES", 0)
    monkeypatch.setattr(elaborate, "SMALL_NET", 0)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "crew.spn").write_text(MODEL)
    (tmp_path / "job.spn").write_text('import "sgd/all_reduce.spn"  param workers : count = 2')


def test_reading_an_attribute_does_not_build_a_huge_net():
    model = spn.parse(MODEL, workers=10_000)
    assert len(model.net.folded.places) == 4
    for read in (lambda: model.net.places, lambda: model.measures[0].body):
        with pytest.raises(spn.ModelError, match=r"60,001 nodes .* have not been written out"):
            read()


def test_unfolding_the_net_gives_all_parts(every_net_is_huge):
    model = spn.parse(MODEL)
    assert len(model.net.unfold().places) == 1 + 3 * 3
    assert "up[3]" in str(model.measures[0].body)


@pytest.mark.heavy
@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize(
    ("file", "place"), [("crew.spn", "fixing[1]"), ("job.spn", "worker[1].computed")]
)
def test_commands_unfold_explicitly(every_net_is_huge, capsys, command, file, place):
    code = main(shlex.split(command.format(file, place)))
    output = "".join(capsys.readouterr())
    assert "have not been written out" not in output
    assert code not in (2, 70), output


OPTIONS = {"seed": 1, "precision": 0.3, "n_jobs": 1}
FUNCTIONS = {
    "stationary": spn.stationary,
    "simulated markings": lambda model: spn.stationary(model, method="simulate", **OPTIONS),
    "states": spn.states,
    "states of a net": lambda model: spn.states(model.net),
    "structure of a net": lambda model: spn.structure(model.net),
    "draw a net": lambda model: spn.draw(model.net),
    "path": lambda model: spn.path(model, horizon=5),
    "solver": spn.solvers.CTMCSolver().solve,
    "check": spn.solvers.CTMCSolver().check,
    "transient": lambda model: spn.transient(model, 1),
    "default measures": lambda model: spn.solve(replace(model, measures=(), properties=())),
    "added measure": lambda model: spn.solve(
        replace(model, measures=(spn.Measure(name="x", body=spn.Throughput("fix[1]")),))
    ),
    "checkpoint": lambda model: spn.simulate(model, checkpoint="run.json", **OPTIONS),
    "splitting": lambda model: splitting(model, "#down[1]", levels=[1], seed=1, precision=0.3),
    "reference": lambda model: spn.simulate(model, engine="python", **OPTIONS),
}


@pytest.mark.heavy
@pytest.mark.parametrize("name", FUNCTIONS)
def test_functions_unfold_explicitly(every_net_is_huge, name):
    assert "have not been written out" not in str(FUNCTIONS[name](spn.parse(MODEL)))
