"""What `spn prove` proves, what it must not prove, and how it reports both."""

import json
from dataclasses import replace

import pytest

import spn
from spn.cli.main import main

HEAD = "units none\nparam n : count = 2 in 1..1000000\n"
TOKENS = (
    HEAD
    + """place idle = n, arrived, reducing
timed work : idle -> arrived ~ exp(rate = 1) servers inf
immediate meet : NEEDED*arrived -> reducing
timed reduce : reducing -> n*idle ~ exp(rate = 1)
"""
)
REPLICAS = (
    HEAD
    + """place open = 1
for i in 1..n {
  place idle[i] = 1, done[i]
  timed work[i] : idle[i], ?open -> done[i] ~ exp(rate = 1)
}
timed meet : done[*] -> idle[*] ~ exp(rate = 1)
"""
)


def test_arc_weights_stay_symbolic():
    proof = spn.prove(spn.parse(TOKENS.replace("NEEDED", "n")), "n")["no_deadlock"]
    assert proof.invariants == ("#idle + #arrived + n * #reducing == n",)


@pytest.mark.parametrize(
    ("text", "smallest"),
    [
        (TOKENS.replace("NEEDED", "(n + (n > 6) * (n mod 2))"), 7),
        (TOKENS.replace("NEEDED", "(n + n div 1001)"), 1001),
        (REPLICAS + "if n mod 2 == 1 and n > 1 { join meet : open -> }", 3),
        (
            REPLICAS
            + "let f(k : count) : count = k div 9\nlet g[k in 1..2] : count = f(n)\njoin meet : ?(g[2] + 1)*open ->",
            9,
        ),
        (REPLICAS + "property few : always sum(#done[i] for i in 1..n) <= 7", 8),
    ],
)
def test_the_smallest_failing_size_is_found(text, smallest):
    (proof,) = spn.prove(spn.parse(text), "n").properties.values()
    assert proof.holds is False and proof.size == {"n": smallest}


@pytest.mark.heavy
@pytest.mark.parametrize(
    "fault",
    [
        "if n > 100000 { join meet : open -> }",
        "if ln(n) > 7 { join meet : open -> }",
        "for i in 1..n { join work[i] : ?(1 + (i == 1001))*open -> }",
        "for i in 1001..n { join work[i] : open -> }",
        "join meet : ?(1 + sum(1 for i in 1..n) div 1001)*open ->",
        "property first : always all(i <= 1000 or #done[i] == 0 for i in 1..n)",
    ],
)
def test_a_fault_of_large_sizes_is_never_proved(fault, monkeypatch):
    monkeypatch.setattr("spn.solvers.verification.size_checks.SIZES", 0)
    proofs = spn.prove(spn.parse(REPLICAS + fault), "n")
    assert not proofs and "for all" not in str(proofs)


def test_a_ring_with_choices_is_checked_size_by_size():
    proof = spn.prove(spn.load("sgd/ad_psgd.spn"), "workers")["no_deadlock"]
    assert proof.holds is None and [x["workers"] for x in proof.checked] == [1, 2, 3, 4, 5, 6]


def test_a_run_that_the_delays_exclude_refutes_nothing():
    race = "place p = n\ntimed win : n*p -> n*p ~ det(1) resets lose\ntimed lose : p -> ~ det(2)"
    assert spn.prove(spn.parse(HEAD + race), "n")["no_deadlock"].holds is None
    assert spn.prove(spn.parse(HEAD + race))


def test_an_edited_net_is_not_proved_from_its_file():
    model = spn.parse(REPLICAS)
    edited = replace(model, net=replace(model.net, transitions=model.net.transitions[:-1]))
    assert spn.prove(edited)["no_deadlock"].holds is False


@pytest.mark.parametrize(
    ("arguments", "code", "verdict"),
    [
        ("sgd/ssp.spn --for-all workers,bound", 0, "proved"),
        ("sgd/ad_psgd.spn -p bipartite=false --for-all workers", 1, "refuted"),
        ("sgd/ssp.spn --for-all workers --max-seconds 0.000001", 3, "undecided"),
    ],
)
def test_exit_codes(capsys, arguments, code, verdict):
    assert main(["prove", "--json", *arguments.split()]) == code
    assert json.loads(capsys.readouterr().out)["properties"]["no_deadlock"]["verdict"] == verdict


@pytest.mark.parametrize("name", ["worker", "bandwidth"])
def test_only_counts_can_be_symbols(name):
    with pytest.raises(spn.ModelError, match="no count parameter"):
        spn.prove(spn.load("sgd/ssp.spn"), name)


@pytest.mark.heavy
def test_many_layers_do_not_prevent_a_proof_for_all_workers():
    result = spn.prove(spn.load("sgd/ssp.spn", layers=30), for_all="workers")
    assert [verdict.holds for verdict in result.properties.values()] == [True] * 3
