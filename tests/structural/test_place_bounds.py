"""Bounds, certificates and siphons against all reachable markings."""

from dataclasses import replace
from itertools import combinations
from unittest.mock import patch

import pytest
from hypothesis import given

from spn.core.net import semantics
from spn.core.net.model import Net
from spn.io.loading import parse
from spn.structural.analysis import structure
from spn.structural.bounds import bounds, nonincreasing_weights, place_bounds
from spn.structural.incidence import incidence
from spn.structural.liveness import decide_commoner
from spn.structural.lp import minimum
from spn.structural.semiflows import Limits
from spn.structural.siphons import (
    Places,
    _siphon_effects,
    _trap_effects,
    maximal_trap,
    minimal_siphons,
    minimal_traps,
)
from tests.structural.nets import plain, reachable, wild


@given(wild())
def test_no_reachable_marking_exceeds_a_bound(net: Net) -> None:
    markings = reachable(net)
    quick = bounds(net).most
    for p, most in enumerate(place_bounds(net)):
        cheap = quick.get(net.places[p].name)
        assert most is None or cheap is None or most <= cheap
        for m in markings or ():
            assert most is None or m[p] <= most
    if all(b is not None for b in place_bounds(net)):
        assert markings is not None or any(b > 8 for b in place_bounds(net) if b is not None)


def test_the_state_equation_bounds_what_no_semiflow_does() -> None:
    net = parse(
        "place a = 4, b, c timed t : 2*a -> b ~ exp(rate = 1/s) timed u : a -> c ~ exp(rate = "
        "1/s) timed v : b -> ~ exp(rate = 1/s)"
    ).net
    assert place_bounds(net) == (4, 2, 4)


def is_siphon(net: Net, places: Places) -> bool:
    return all(not e.gives & places or e.needs & places for e in _siphon_effects(net))


def is_trap(net: Net, places: Places) -> bool:
    return all(not e.gives & places or e.needs & places for e in _trap_effects(net))


@given(wild())
def test_siphons_and_traps_are_all_the_minimal_ones(net: Net) -> None:
    n = len(net.places)
    subsets = [frozenset(c) for size in range(1, n + 1) for c in combinations(range(n), size)]
    for test, search in ((is_siphon, minimal_siphons), (is_trap, minimal_traps)):
        good = [s for s in subsets if test(net, s)]
        assert set(search(net, Limits()).sets) == {s for s in good if not any(o < s for o in good)}
    assert maximal_trap(net, frozenset(range(n))) == frozenset().union(
        *(s for s in subsets if is_trap(net, s))
    )


@given(wild())
def test_an_empty_siphon_stays_empty_and_a_marked_trap_marked(net: Net) -> None:
    markings = reachable(net)
    r = semantics.rules(net)
    siphons, traps = minimal_siphons(net, Limits()).sets, minimal_traps(net, Limits()).sets
    for m in markings or ():
        for t in range(len(net.transitions)):
            if semantics.enabling_degree(r, t, m) > 0:
                after = semantics.fire(r, t, m)
                assert all(any(m[p] for p in s) or not any(after[p] for p in s) for s in siphons)
                assert all(not any(m[p] for p in s) or any(after[p] for p in s) for s in traps)


@given(plain())
def test_commoner_verdicts_match_reachability(net: Net) -> None:
    markings = reachable(net, 400)
    if markings is None:
        return
    r = semantics.rules(net)
    ahead = {
        m: [
            (t, semantics.fire(r, t, m))
            for t in range(len(net.transitions))
            if semantics.enabling_degree(r, t, m) > 0
        ]
        for m in markings
    }
    commoner = structure(net).commoner
    if commoner.deadlock_free:
        assert all(ahead.values())
    if commoner.live is not None:
        assert commoner.live == all(
            _can_fire(ahead, m) == set(range(len(net.transitions))) for m in markings
        )


def _can_fire(ahead: dict, start: tuple) -> set[int]:  # type: ignore[type-arg]
    seen, waiting, fired = {start}, [start], set[int]()
    while waiting:
        for t, after in ahead[waiting.pop()]:
            fired.add(t)
            if after not in seen:
                seen.add(after)
                waiting.append(after)
    return fired


@pytest.mark.parametrize(
    ("text", "proved"),
    [
        (
            "place a = 1, b timed t : a -> b ~ exp(rate = 1/s) timed u : b -> a ~ exp(rate = 1/s)",
            (True, True, True, True),
        ),
        (
            "place a = 1, b timed t : a -> 2*b ~ exp(rate = 1/s) timed u : b -> a ~ exp(rate = "
            "1/s)",
            (False, False, False, True),
        ),
        ("place a = 1, b timed t : a -> b ~ exp(rate = 1/s)", (True, True, False, False)),
        (
            "place q timed t : -> q ~ exp(rate = 1/s) timed u : q -> ~ exp(rate = 1/s)",
            (False, False, True, True),
        ),
        ("place q = 3 timed u : q -> ~ exp(rate = 1/s)", (True, False, False, False)),
        ("place a = 1, b timed t : flush a -> #a*b ~ exp(rate = 1/s)", (True, True, None, None)),
        ("place a = 1, b timed t : a -> a, #a*b ~ exp(rate = 1/s)", (None, None, None, None)),
    ],
)
def test_certificates(text: str, proved: tuple[bool | None, ...]) -> None:
    s = structure(parse(text))
    assert (s.bounded, s.conservative, s.consistent, s.repetitive) == proved


def solve_each_program(net: Net) -> tuple[int | None, ...]:
    """Bound each place by its own linear program."""
    matrix = incidence(net)
    most = []
    for i, place in enumerate(net.places):
        candidates = [bounds(net).most.get(place.name)]
        if weights := nonincreasing_weights(matrix, i):
            candidates.append(sum(w * matrix.initial[p] for p, w in weights.items()) // weights[i])
        most.append(min((x for x in candidates if x is not None), default=None))
    return tuple(most)


@given(wild())
def test_skipping_programs_changes_no_bound(net: Net) -> None:
    with patch("spn.structural.bounds.FEW_PROGRAMS", 0):
        assert place_bounds(net) == solve_each_program(net)


def test_a_long_circuit_needs_few_programs_and_an_empty_place_keeps_the_bound_0() -> None:
    net = parse("""units none  place p[i in 0..19] = if(i == 0, 1, 0), key, locked
        timed t[i in 0..19] : p[i] -> p[(i + 1) mod 20] ~ det(1)
        timed open : p[0], key -> locked ~ det(1)""").net.unfold()
    with patch("spn.structural.bounds.minimum", wraps=minimum) as solve:
        assert place_bounds(net) == (1,) * 20 + (0, 0)
    assert solve.call_count <= 2


@given(wild() | plain())
def test_an_early_end_of_the_search_changes_no_verdict(net: Net) -> None:
    complete = replace(structure(net).commoner, uncontrolled=())
    assert replace(decide_commoner(net, Limits()), uncontrolled=()) == complete


@pytest.mark.parametrize("tokens", [0, 1])
def test_a_marked_graph_is_decided_without_listing_its_circuits(tokens: int) -> None:
    """Two parallel places after each of 20 transitions make 2^20 circuits."""
    net = parse(f"""units none  place a[i in 0..19] = if(i == 0, 1, 0)
        place b[i in 0..19] = if(i == 0, {tokens}, 0)
        timed t[i in 0..19] : a[i], b[i] -> a[(i + 1) mod 20], b[(i + 1) mod 20] ~ exp(rate = 1)
        """).net.unfold()
    assert decide_commoner(net, Limits()).live is bool(tokens)
