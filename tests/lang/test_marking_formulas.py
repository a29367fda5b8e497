"""A ``let`` over the marking means the same as its definition, wherever it is used."""

import math

import pytest

import spn
from spn.cli.main import main
from spn.core.model import get_folded

TMR = """place up = 3, failed
let down : bool = #up < 2
let working : bool = not down
let hazard : 1/s = #up / 1 s
let lost(k : count = 2) : bool = #failed >= k
timed fail : up -> failed ~ exp(rate = hazard) servers 1 when working
"""
MUTEX = """param n : count = 3 in 1..100000
let inside : count = sum(w[i].busy for i in 1..n)
let rests[i in 1..n] : bool = #w[i].idle == 1
let pace(i : count, base : 1/s, twice : bool = false) : 1/s = if(twice, 2, 1) * base * rests[i]
place lock = 1
component Worker(lock : place) {
  place idle = 1, critical
  let busy : bool = #critical > 0
  timed enter : idle, lock -> critical ~ exp(rate = 1/s) when not busy
  timed leave : critical -> idle, lock ~ exp(rate = 2/s)
}
use Worker w[i in 1..n](lock)
measure used = E(inside)
measure first = P(w[1].busy)
measure demand = E(sum(pace(i, 1/s) for i in 1..n))
property exclusive : always inside <= 1
"""


@pytest.mark.parametrize("target", ["down", "not working", "lost()", "down and lost(1)"])
def test_triple_modular_redundancy(target):
    text = f"measure mttf = E(time until {target})  measure r = P(time until {target} > 1 s)"
    result = spn.solve(spn.parse(TMR + text))
    assert result["mttf"] == pytest.approx(5 / 6)
    assert result["r"] == pytest.approx(3 * math.exp(-2) - 2 * math.exp(-3))


def test_distributions_of_formulas():
    model = spn.parse(TMR + "timed renew : lost()*2*failed -> 2*up ~ exp(rate = 6/s) when down")
    assert spn.histogram(model, "down")["probability"] == pytest.approx([5 / 6, 1 / 6])
    failed = spn.cdf(model, "time until down", until=1)["probability"][-1]
    assert 1 - failed == pytest.approx(3 * math.exp(-2) - 2 * math.exp(-3))


def check_mutex(model, n):
    result = spn.solve(model)
    used = n / (n + 2)
    assert [result[m] for m in ("used", "first", "demand")] == pytest.approx(
        [used, used / n, n - used]
    )
    assert result.properties["exclusive"].holds


@pytest.mark.parametrize("n", [1, 5])
def test_replicas_stay_folded(n):
    model = spn.parse(MUTEX, n=n)
    assert get_folded(model) and not model.warnings
    check_mutex(model, n)


def test_particular_replicas():
    model = spn.parse(MUTEX + "measure either = P(w[1].busy or not rests[2])")
    assert spn.solve(model)["either"] == pytest.approx(2 / 5)


def test_component_reads_and_hides_names_of_its_file():
    model = spn.parse("""param n : count = 3  param idle : bool = false
        let free : bool = sum(#w[i].p for i in 1..n) == 0
        component C(k : count) {
          place p
          let idle : bool = #p == 0
          let pace : 1/s = k * idle / 1 s
          timed on : -> p ~ exp(rate = pace) when free
          timed off : p -> ~ exp(rate = 1/s)
        }
        use C w[i in 1..n](i)
        measure last = P(not w[3].idle)""")
    assert spn.solve(model)["last"] == pytest.approx(3 / 7)


def test_import_unroll_export_and_drawing(tmp_path, capsys):
    (tmp_path / "mutex.spn").write_text(MUTEX)
    file = tmp_path / "main.spn"
    file.write_text('import "mutex.spn"\nmeasure soon = P(time until w[2].busy <= 1 s)\n')
    assert main(["format", str(file), "--unroll"]) == 0
    check_mutex(spn.parse(capsys.readouterr().out), 3)
    spn.export(spn.parse(TMR), tmp_path / "flat.spn")
    assert len(spn.states(tmp_path / "flat.spn")) == 3
    spn.draw(spn.parse(TMR), tmp_path / "net.dot")
    drawing = (tmp_path / "net.dot").read_text(encoding="utf-8")
    assert "[working]" in drawing and "down = " in drawing


@pytest.mark.heavy
def test_proofs_for_all_sizes():
    text = MUTEX + "property few : always sum(rests[i] for i in 1..n) <= 6"
    proofs = spn.prove(spn.parse(text), "n")
    assert proofs["exclusive"].holds and proofs["few"].holds is False


@pytest.mark.heavy
def test_a_rate_that_can_vanish_is_not_taken_for_a_constant():
    model = spn.parse("""units none  param n : count = 2 in 1..100  place a = n, b
        let pace : number = max(0, 5 - #b)
        timed go : a -> b ~ exp(rate = pace) servers 1  timed back : n*b -> n*a ~ exp(rate = 1)
        property alive : live""")
    assert not spn.prove(model, "n")["alive"].holds


@pytest.mark.heavy
def test_proof_for_all_rings():
    model = spn.parse("""units none  param n : count = 3 in 2..100000
        place inbox[i in 1..n] = 1
        component Stage(source : place, sink : place) {
          place idle = 1, busy
          let held : count = #idle + #busy
          timed take : idle, source -> busy ~ exp(rate = 1)
          timed give : busy -> idle, sink ~ exp(rate = 1)
        }
        use Stage stage[i in 1..n](inbox[i], inbox[i mod n + 1])
        let sound : bool = all(stage[k].held == 1 for k in 1..n)
        property kept : always sound""")
    assert spn.prove(model, "n")["kept"].holds


DOUBLING = "".join(f"let f{k + 1} : count = f{k} + f{k}\n" for k in range(60))


@pytest.mark.parametrize(("text", "code", "advice"), [
    ("place x = down", "E0206", "but down does"),
    ("param x : bool = down", "E0206", "but down does"),
    ('require down : "no"', "E0206", "but down does"),
    ("if lost(1) { place x }", "E0206", "but lost(1) does"),
    ("timed t : -> ~ det(1 / hazard)", "E0206", "but hazard does"),
    ("measure x = down", "E0206", "P(down)"),
    ("measure x = P(lost(#up))", "E0206", "marking"),
    ("measure x = P(lost(-1))", "E0401", "count"),
    ("let x : count = #up in 0..3", "E0206", "range"),
    ("let x[i in 1..2] : count = [#up, 1]  measure y = E(x[1])", "E0206", "list"),
    ("let x[i in 1..2] : bool = #up > i  measure y = P(x[3])", "E0430", "1..2"),
    ("let x : bool = #up  measure y = P(x)", "E0305", "condition"),
    ("let x : count = #up + x  measure y = E(x)", "E0205", "before"),
    ("let x : count = #upp  measure y = E(x)", "E0201", "did you mean up"),
    ("let staleness : count = #up", "E0203", "gradients"),
    ("sweep down in [true]", "E0222", "formula"),
    ("formula x = #up < 2;", "E0117", "let down : bool"),
    ("place p = 1\nformula x = #up < 2", "E0117", "let down : bool"),
    ("let x = #up < 2", "E0111", "let x : bool"),
    ("let x[i in 1..2] = #up < i", "E0111", "let x[i in 1..2] : bool"),
    pytest.param(MUTEX + "measure x = P(w[4].busy)", "E0430", "w[4]", id="instance"),
    pytest.param(MUTEX + "measure x = P(w[1].bussy)", "E0201", "mean busy", id="member"),
    pytest.param(f"let f0 : count = #up {DOUBLING} measure x = E(f60)", "E0409", "large", id="size"),
])  # fmt: skip
def test_errors(text, code, advice):
    with pytest.raises(spn.ModelError) as caught:
        spn.parse(TMR + text)
    (error,) = caught.value.diagnostics
    assert error.code == code and advice in error.message + error.help


def test_unused_formula():
    assert [w.message for w in spn.parse(TMR).warnings] == ["formula lost is not used"]
