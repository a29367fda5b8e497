"""Classes, conflicts and liveness on textbook nets."""

import pytest

from spn.core.expr.nodes import tokens
from spn.core.net.builder import NetBuilder
from spn.io.loading import load, parse
from spn.structural.analysis import structure
from spn.structural.classes import classes, obstacles
from spn.structural.conflicts import conflict_sets


def timed(text: str) -> str:
    """``a b > c; …`` as a net of exponential transitions over marked places."""
    rows = [[side.split() for side in row.split(">")] for row in text.split(";")]
    places = sorted({p for row in rows for side in row for p in side})
    lines = [f"place {', '.join(f'{p} = 1' for p in places)}"]
    lines += [
        f"timed t{k} : {', '.join(i)} -> {', '.join(o)} ~ exp(rate = 1/s) servers 1"
        for k, (i, o) in enumerate(rows)
    ]
    return "\n".join(lines)


@pytest.mark.parametrize(
    ("net", "narrowest"),
    [
        ("a > b; b > a", {"state machine", "marked graph"}),
        ("a > b; a > c; b > a; c > a", {"state machine"}),
        ("a > b c; b > d; c > e; d e > a", {"marked graph"}),
        ("a > b; a > c; b c > a", {"free choice"}),
        ("a b > c; a b > d; c > a b; d > a b", {"extended free choice"}),
        ("a b > c; a > d; c > a b; d > a", {"asymmetric choice"}),
        ("a b > c; a > d; b > d; c > a b; d > a", {"ordinary"}),
    ],
)
def test_classes(net: str, narrowest: set[str]) -> None:
    actual = classes(parse(timed(net)).net)
    order = ["ordinary", "asymmetric choice", "extended free choice", "free choice"]
    assert actual[0] == "ordinary"
    if narrowest <= {"state machine", "marked graph"}:
        assert set(actual) - set(order) == narrowest and set(order) <= set(actual)
    else:
        assert actual == tuple(order[: order.index(*narrowest) + 1])


def test_weights_are_in_no_class_and_features_are_named() -> None:
    assert classes(parse("place a = 2, b timed t : 2*a -> b ~ exp(rate = 1/s)").net) == ()
    net = parse(
        "place a = 2 capacity 3, b timed t : a, !b, ?a -> b ~ exp(rate = 1/s) when #a > 0"
    ).net
    assert obstacles(net) == ("inhibitor arcs", "test arcs", "guards", "capacities")


def test_conflicts() -> None:
    net = parse(
        "place a = 1, b, c, d timed t : a -> b ~ exp(rate = 1/s) servers 1 timed u : a -> c ~ "
        "exp(rate = 2/s) servers 1 "
        "immediate v : b -> d immediate w : b, ?c -> d timed x : d -> a ~ exp(rate = 1/s)"
    ).net
    assert [(c.transitions, c.equal, c.immediate) for c in conflict_sets(net)] == [
        (("t", "u"), True, False),
        (("v", "w"), False, True),
    ]


def test_flush_arc_causes_a_conflict() -> None:
    text = (
        "place a = 1, b = 1 timed t : a -> a ~ exp(rate = 1/s) timed u : b, flush a -> b ~ "
        "exp(rate = 1/s) timed v : b -> b ~ det(1 s)"
    )
    net = parse(text).net
    assert [c.transitions for c in conflict_sets(net)] == [("t", "u", "v")]
    quiet = parse(
        "place a = 1, b = 1 timed u : b, flush a -> b ~ exp(rate = 1/s) timed w : -> a ~ "
        "exp(rate = 1/s)"
    ).net
    assert conflict_sets(quiet) == ()


def test_confusion_is_reported() -> None:
    net = parse(
        "place a = 1, b = 1, c, d, e immediate first : a -> c immediate second : b -> d "
        "immediate third : b, c -> e "
        "timed back : d -> a, b ~ exp(mean = 1 s) timed again : e -> a, b ~ exp(mean = 1 s)"
    ).net
    assert structure(net).confusions == (("first", "second", "third"),)


def test_commoner_on_the_philosophers() -> None:
    s = structure(load("models/basics/philosophers_deadlock.spn"))
    assert s.commoner.holds is False and s.commoner.deadlock_free is None
    (bad,) = s.commoner.uncontrolled
    assert {n.rstrip("1234") for n in s.names(bad)} == {"fork", "eat"} and len(bad) == 8
    assert structure(load("models/basics/philosophers.spn")).commoner.deadlock_free is True


def test_empty_net_and_invalid_argument() -> None:
    net = NetBuilder("empty").build()
    s = structure(net)
    assert s.invariants == () and s.classes == () and s.commoner.live is None and s.bounded is True
    with pytest.raises(TypeError):
        structure(tokens("p"))  # type: ignore[arg-type]
