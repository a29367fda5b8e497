"""Markings excluded by token invariants are unreachable."""

from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from spn.core.expr.evaluate import evaluate
from spn.core.expr.nodes import Node, tokens
from spn.core.model import Model
from spn.core.net import semantics
from spn.core.net.model import Net
from spn.io.loading import load, parse
from spn.proofs.prover import Prover
from spn.solvers.verification.prove import NO_DEADLOCK, prove
from tests.structural.nets import reachable, wild

SGD = Path(__file__).resolve().parents[2] / "models" / "sgd"


def always(net: Net, condition: Node) -> bool:
    return Prover(net).prove(condition) is not None


def no_dead_marking(net: Net) -> bool:
    return Prover(net).prove_property(NO_DEADLOCK) is not None


@pytest.mark.parametrize("examples", [5, pytest.param(600, marks=pytest.mark.slow)])
def test_what_is_proved_holds_in_every_marking(examples: int) -> None:
    @settings(max_examples=examples)
    @given(wild(), st.data())
    def check(net: Net, data: st.DataObject) -> None:
        names = [p.name for p in net.places]
        place = st.sampled_from(names).map(tokens)
        condition = data.draw(place) + data.draw(place) <= data.draw(st.integers(0, 4))
        markings = reachable(net, 300)
        if markings is None:
            return
        prover = Prover(net)
        if prover.prove_property(NO_DEADLOCK) is not None:
            assert not any(semantics.is_dead(semantics.rules(net), m) for m in markings)
        proved = [] if prover.prove(condition) is None else [condition]
        for fact in (*proved, *prover.invariants):
            assert all(evaluate(fact, dict(zip(names, m, strict=True))) for m in markings)

    check()


@pytest.mark.parametrize(("guard", "holds"), [("", True), ("when sqrt(#a) > 1", False)])
def test_a_built_net_with_guards_beyond_rational_arithmetic(guard: str, holds: bool) -> None:
    """The counter makes the markings infinite, and `idle` is enabled only while it is small."""
    net = parse(f"""units none  place a = 2, b, laps
        timed go   : a -> b ~ exp(rate = 1) {guard}
        timed back : 2*b -> 2*a, laps ~ exp(rate = 1)
        timed idle : ?a -> laps ~ exp(rate = 1) when sqrt(#laps) < 2""").net
    assert prove(Model(name="built", net=net))["no_deadlock"].holds is holds
    assert no_dead_marking(net) is holds


def test_a_sum_that_is_restored_and_one_that_changes_by_multiples() -> None:
    """Dropped work leaves every worker with one token; a message of 3 pieces is never there in part
    when nothing is under way.
    """
    backup = parse("""place busy = 16, sent, updating
        timed work       : busy -> sent ~ exp(mean = 1 s) servers inf
        immediate cancel : 15*sent, flush sent, flush busy, flush updating -> updating
        timed update     : updating -> 16*busy ~ det(1 s) servers 1
        property fresh : always #busy == 0 | update""")
    assert always(backup.net, backup.properties[0].conditions[0])
    pieces = parse("""place whole = 1, left, over
        immediate cut : whole -> 3*left
        timed send     : left -> over ~ exp(mean = 1 s)
        immediate whole_again : 3*over -> whole""").net
    assert no_dead_marking(pieces)


def test_possible_deadlock_is_not_excluded() -> None:
    philosophers = load(SGD.parent / "basics" / "philosophers_deadlock.spn")
    assert not no_dead_marking(philosophers.net)


def test_inhibitor_weighted_by_its_own_place_can_cause_a_deadlock() -> None:
    net = parse("place p timed t : !#p*p -> p ~ exp(rate = 1/s)").net
    assert semantics.is_dead(semantics.rules(net), (1,))
    assert not no_dead_marking(net)


@pytest.mark.parametrize(
    ("claim", "is_proved"),
    [
        ("#a / #a == #a / #a", False),
        ("sqrt(#a - 1) < 5 or #a < 5", False),
        ("#a == 0 or 2 / #a >= 1", True),
    ],
)
def test_a_claim_that_can_be_undefined_is_not_proved(claim: str, is_proved: bool) -> None:
    model = parse(f"place a = 2 timed t : a -> ~ det(1 s) servers 1 property p : always {claim}")
    assert (Prover(model.net).prove_property(*model.properties) is not None) == is_proved
