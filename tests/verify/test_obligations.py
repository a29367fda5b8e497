"""An independent SMT solver confirms the obligations that ``spn prove -o`` writes."""

import re

import pytest

import spn
from tests.models.shipped import FOLDER
from tests.proofs.test_lemmas import BUFFER, LEMMA
from tests.proofs.test_rings import RELAYED, ROUND_ROBIN
from tests.proofs.test_staleness import OWN
from tests.proofs.test_versions import MECHANISMS

cvc5 = pytest.importorskip("cvc5")

PIPELINES = ("gpipe", "1f1b", "interleaved", "zero_bubble")
CASES = [
    *((path.stem, {}) for path in sorted((FOLDER / "sgd").glob("*.spn"))),
    ("async_ps", {"sharing": "tcp", "slow_every": "60 s", "loading": "10 ms"}),
]


def run(script):
    """Return the set of cvc5's answers."""
    solver = cvc5.Solver(cvc5.TermManager())
    solver.setOption("incremental", "true")
    solver.setOption("rlimit-per", "5000000")
    parser = cvc5.InputParser(solver)
    parser.setStringInput(cvc5.InputLanguage.SMT_LIB_2_6, script, "proof.smt2")
    answers = []
    while not (command := parser.nextCommand()).isNull():
        answers += command.invoke(solver, parser.getSymbolManager()).splitlines()
    return set(answers)


def keep_premises(script):
    """Replace the indented queries of each block by one that denies nothing."""
    return re.sub(r"(?ms)^  ;.*?^\(pop 1\)", "(check-sat)\n(pop 1)", script)


@pytest.mark.parametrize(("name", "params"), CASES, ids=str)
def test_the_obligations_of_the_library_hold_and_are_not_vacuous(name, params):
    if name in PIPELINES:
        params = {"stages": 2, "microbatches": 2}
    for_all = () if name == "ad_psgd" else "workers"
    proofs = spn.prove(spn.load(f"sgd/{name}.spn", **params), for_all, smtlib=True)
    assert proofs and not proofs.without_obligations
    assert run(proofs.smtlib) == {"unsat"}
    assert run(keep_premises(proofs.smtlib)) == {"sat"}


STALENESS = MECHANISMS | {
    "round robin": (ROUND_ROBIN, "workers - 1", "workers"),
    "relayed": (RELAYED, "workers - 1", "workers"),
    # This proof uses lemmas.
    "seafl": ((OWN / "seafl.spn").read_text(), "limit", "workers,limit"),
    "gaia": ((OWN / "gaia.spn").read_text(), "(2 * bound + 1) * (sites - 1)", "workers"),
}


def write_staleness_script(name):
    text, limit, names = STALENESS[name]
    model = spn.parse(f"{text}\nproperty p : max_staleness({limit})")
    proofs = spn.prove(model, names, smtlib=True)
    assert proofs and "p" not in proofs.without_obligations
    return proofs.smtlib


@pytest.mark.parametrize("name", STALENESS)
def test_the_obligations_of_staleness_hold_and_are_not_vacuous(name):
    script = write_staleness_script(name)
    assert run(script) == {"unsat"}
    assert run(keep_premises(script)) == {"sat"}


def test_the_obligations_include_the_induction_over_the_lemmas():
    model = spn.parse(BUFFER + LEMMA)
    script = spn.prove(model, "n", smtlib=True).smtlib
    assert run(script) == {"unsat"}
    assert "#level < 3" in script.split("hold initially:")[1].split("(push 1)")[0]
    assert "fill preserves the invariants" in script


def test_the_obligations_of_a_ring_notice_a_second_token():
    script = write_staleness_script("round robin")
    # The initial marking of turn[i] is written as (ite (= 1 i) 1 0).
    assert "sat" in run(re.sub(r"(\(ite \(= 1 .*\)) 1 0\)", r"\1 2 0)", script))


def test_tampering_is_noticed():
    script = spn.prove(spn.load("sgd/ssp.spn"), "workers,bound", smtlib=True).smtlib
    without_invariants = re.sub(r"(?m)^\(assert \|.*\|\)$", "", script)
    assert "sat" in run(without_invariants)
    taking_two_tokens = script.replace("(- 1)", "(- 2)")
    assert "sat" in run(taking_two_tokens)
    vacuous = script.replace("(<= 0 |param bound|)", "(> |param bound| |param bound|)")
    assert run(vacuous) == run(keep_premises(vacuous)) == {"unsat"}
