"""Markings excluded by token invariants are unreachable."""

from __future__ import annotations

from pathlib import Path

from hypothesis import given
from hypothesis import strategies as st

from spn.core.expr.evaluate import evaluate
from spn.core.expr.nodes import tokens
from spn.core.net import semantics
from spn.core.net.model import Net, place_index
from spn.io.loading import load, parse
from spn.structural.bounds import bounds
from spn.structural.exclusion import always, no_dead_marking
from spn.structural.invariants import basic_constraints, extended_constraints
from tests.structural.nets import reachable, wild

SGD = Path(__file__).resolve().parents[2] / "models" / "sgd"


@given(wild())
def test_invariants_hold_in_every_marking(net: Net) -> None:
    """Sums and bounds; and where a net is said to have no dead marking, none is met."""
    markings = reachable(net, 300)
    if markings is None:
        return
    first = basic_constraints(net)
    everything = extended_constraints(net, first) or first
    places = len(net.places)
    plain = [a for a in everything.sums if all(p < places for p in a.weights)]
    further = [a for a in everything.sums if max(a.weights) >= places]
    most = bounds(net).most
    for m in markings:
        assert all(sum(w * m[p] for p, w in a.weights.items()) >= a.total for a in plain)
        for a in further:
            step = abs(a.weights[max(a.weights)])
            assert (sum(w * m[p] for p, w in a.weights.items() if p < places) - a.total) % step == 0
        assert all(m[p] <= most.get(name, m[p]) for name, p in place_index(net).items())
    if no_dead_marking(net):
        r = semantics.rules(net)
        assert not any(semantics.is_dead(r, m) for m in markings)


@given(wild(), st.data())
def test_proved_conditions_hold_in_every_marking(net: Net, data: st.DataObject) -> None:
    name = st.sampled_from([p.name for p in net.places])
    condition = tokens(data.draw(name)) + tokens(data.draw(name)) <= data.draw(st.integers(0, 4))
    markings = reachable(net, 300)
    if markings is not None and always(net, condition):
        names = [p.name for p in net.places]
        assert all(evaluate(condition, dict(zip(names, m, strict=True))) for m in markings)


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
