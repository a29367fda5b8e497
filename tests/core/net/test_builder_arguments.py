"""Invalid arguments to the builder and to measures raise descriptive errors."""

import math
from collections.abc import Callable
from typing import Any

import pytest

import spn
from spn.core.errors import ModelError
from spn.core.expr.nodes import tokens
from spn.core.measure import Average, Measure, Sojourn, Throughput, Utilisation
from spn.core.model import Model
from spn.core.net.builder import NetBuilder
from spn.core.net.model import Timed

Build = Callable[[NetBuilder], Any]

WRONG: list[tuple[str, Build, str]] = [
    ("tokens text", lambda b: b.place("c", "3"), "initial marking of place c must .* got '3'"),
    ("tokens fraction", lambda b: b.place("c", 1.5), "initial marking of place c must .* got 1.5"),
    ("tokens bool", lambda b: b.place("c", True), "must be an integer, got True"),
    ("capacity", lambda b: b.place("c", 1, capacity="x"), "capacity of place c must .* got 'x'"),
    (
        "capacity fraction",
        lambda b: b.place("c", 1, capacity=1.5),
        "capacity of place c must .* got 1.5",
    ),
    ("name", lambda b: b.place(3), "name of a place must .* got 3"),
    ("empty name", lambda b: b.timed("", "a", "b", rate=1), "name of a transition must .* got ''"),
    ("backquote", lambda b: b.link("a`b", 1), "without backquotes"),
    ("link capacity", lambda b: b.link("k", "1"), "capacity of link k must .* got '1'"),
    ("rate inf", lambda b: b.timed("t", "a", "b", rate=math.inf), "rate\\) of t is inf"),
    (
        "distribution text",
        lambda b: b.timed("t", "a", "b", distribution="exp(1)"),
        "distribution of t must .* got 'exp\\(1\\)'",
    ),
    (
        "distribution negative",
        lambda b: b.timed("t", "a", "b", distribution=-1),
        "distribution of t is -1",
    ),
    (
        "distribution nan",
        lambda b: b.timed("t", "a", "b", distribution=math.nan),
        "distribution of t is nan",
    ),
    (
        "servers text",
        lambda b: b.timed("t", "a", "b", rate=1, servers="many"),
        "t has 'many' servers",
    ),
    (
        "servers fraction",
        lambda b: b.timed("t", "a", "b", rate=1, servers=1.5),
        "t has 1.5 servers",
    ),
    ("memory", lambda b: b.timed("t", "a", "b", rate=1, memory="foo"), "restart, resume, repeat"),
    ("links", lambda b: b.timed("t", "a", "b", distribution=1, over=3), "links of t"),
    (
        "latency",
        lambda b: b.timed("t", "a", "b", distribution=1, over="l", latency="1 s"),
        "latency of t must .* got '1 s'",
    ),
    (
        "cap",
        lambda b: b.timed("t", "a", "b", distribution=1, over="l", cap="x"),
        "cap of t must .* got 'x'",
    ),
    ("arcs", lambda b: b.timed("t", 3, "b", rate=1), "input arcs: 3"),
    ("arcs list", lambda b: b.timed("t", ["a", 3], "b", rate=1), "input arcs"),
    (
        "priority",
        lambda b: b.immediate("t", "a", "b", priority="1"),
        "priority of t must .* got '1'",
    ),
    (
        "priority fraction",
        lambda b: b.immediate("t", "a", "b", priority=1.5),
        "priority of t must .* got 1.5",
    ),
    ("resets", lambda b: b.immediate("t", "a", "b", resets=3), "resets of t"),
]


def base() -> NetBuilder:
    b = NetBuilder("x")
    b.place("a", 1)
    b.place("b")
    b.link("l", capacity=10)
    return b


@pytest.mark.parametrize(("build", "text"), [w[1:] for w in WRONG], ids=[w[0] for w in WRONG])
def test_invalid_arguments_are_named(build: Build, text: str) -> None:
    b = base()
    with pytest.raises(ModelError, match=text):
        build(b)
        b.build()


def test_single_name_is_accepted_as_a_list() -> None:
    b = base()
    b.timed("t", "a", "b", rate=1, servers=math.inf)
    b.immediate("go", tests="a", inhibitors="b", flushes="b", resets="t")
    t, go = b.build().transitions
    assert isinstance(t, Timed) and t.servers == "inf"
    assert go.resets == ("t",)


INVALID_MEASURES: list[tuple[Any, str]] = [
    (Throughput("srve"), "transition srve.*did you mean serve"),
    (Average(tokens("quee")), "place quee"),
    (Average(tokens("queue"), given="srve"), "transition srve"),
    (Utilisation("x"), "transition or link x"),
    (Sojourn("x"), "place x"),
    (tokens("queue") + Throughput("serve"), "#queue must be inside"),
    (Average(Throughput("serve")), "nested in E"),
]


@pytest.mark.parametrize(("body", "text"), INVALID_MEASURES)
@pytest.mark.parametrize("method", ["ctmc", "simulate"])
def test_invalid_measures_are_rejected(body: Any, text: str, method: str) -> None:
    net = spn.load("models/basics/mm1k.spn").net
    model = Model(name="m", net=net, measures=(Measure(name="q", body=body),))
    with pytest.raises(ModelError, match="(?s)" + text):
        spn.solve(model, method=method)


def test_duplicate_measure_names_are_rejected() -> None:
    net = spn.load("models/basics/mm1k.spn").net
    m = Measure(name="q", body=Throughput("serve"))
    with pytest.raises(ModelError, match="two measures q"):
        spn.solve(Model(name="m", net=net, measures=(m, m)))


@pytest.mark.parametrize("function", [spn.solve, spn.simulate, spn.draw])
@pytest.mark.parametrize("wrong", [None, 3])
def test_non_model_argument_is_rejected(function: Callable[[Any], Any], wrong: object) -> None:
    with pytest.raises(TypeError, match=r"spn\.load"):
        function(wrong)


def test_invalid_text_and_family_are_rejected() -> None:
    with pytest.raises(TypeError, match=r"spn\.load"):
        spn.parse(3)  # type: ignore[arg-type]
    with pytest.raises(TypeError, match="must be a name"):
        spn.distribution(3)  # type: ignore[arg-type]
