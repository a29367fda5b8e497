"""Random and shipped nets survive a round trip through model text."""

from fractions import Fraction
from pathlib import Path
from typing import Any

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from spn.core.distributions.base import Distribution
from spn.core.errors import ModelError
from spn.core.expr.dimensions import NUMBER, TIME, Dimension
from spn.core.expr.nodes import (
    COMPARISONS,
    Binary,
    BinaryOp,
    Number,
    Unary,
    UnaryOp,
    call,
    conditional,
    tokens,
)
from spn.core.model import Model
from spn.core.net.builder import NetBuilder
from spn.core.net.model import Memory, Net
from spn.core.source import Source
from spn.io.loading import load, parse
from spn.lang.source.format import format_source
from spn.lang.source.netfile import distribution_text, model_text
from tests.core.distributions.samples import ALL, identify
from tests.models.shipped import FLAT

PLACES = ["a", "b", "größe", "w[2].idle", "worker 1", "in", "share", "s"]

numbers = st.fractions(min_value=0, max_value=1000, max_denominator=40).map(Number)
positive = st.integers(1, 9).map(lambda n: Number(Fraction(n, 4)))
markings = st.sampled_from(PLACES).map(tokens)
arithmetic = st.recursive(
    st.one_of(numbers, markings),
    lambda below: st.one_of(
        st.builds(
            Binary,
            st.sampled_from(
                [BinaryOp.ADD, BinaryOp.SUB, BinaryOp.MUL, BinaryOp.MOD, BinaryOp.IDIV]
            ),
            below,
            below,
        ),
        st.builds(lambda x: Unary(UnaryOp.NEGATE, x), below),
        st.builds(call, st.sampled_from(["abs", "floor", "ceil", "sqrt"]), below),
        st.builds(lambda x, y: call("max", x, y), below, below),
        st.builds(
            lambda p, x, y: conditional(Binary(BinaryOp.GT, tokens(p), Number(Fraction(1))), x, y),
            st.sampled_from(PLACES),
            below,
            below,
        ),
    ),
    max_leaves=5,
)
conditions = st.recursive(
    st.builds(Binary, st.sampled_from(sorted(COMPARISONS)), markings, arithmetic),
    lambda below: st.one_of(
        st.builds(Binary, st.sampled_from([BinaryOp.AND, BinaryOp.OR]), below, below),
        st.builds(lambda x: Unary(UnaryOp.NOT, x), below),
    ),
    max_leaves=4,
)
arcs = st.dictionaries(
    st.sampled_from(PLACES),
    st.one_of(st.integers(1, 3), st.builds(lambda p: 1 + tokens(p), st.sampled_from(PLACES))),
    max_size=2,
)
common: dict[str, st.SearchStrategy[Any]] = {
    "inputs": arcs,
    "outputs": arcs,
    "tests": arcs,
    "inhibitors": arcs,
    "flushes": st.lists(st.sampled_from(PLACES), max_size=1),
    "when": st.one_of(st.none(), conditions),
    "priority": st.integers(1, 3),
    "weight": st.one_of(
        st.just(1), st.builds(lambda p, w: tokens(p) + w, st.sampled_from(PLACES), positive)
    ),
}


@st.composite
def nets(draw: Any) -> Net:
    """Nets of the builder: every kind of arc, distribution and clause."""
    b = NetBuilder("made")
    for p in PLACES:
        b.place(p, draw(st.integers(0, 3)), capacity=draw(st.one_of(st.none(), st.integers(3, 9))))
    b.link("up", draw(st.integers(1, 10**9)))
    b.link("over", Fraction(1, 3))
    for k in range(draw(st.integers(0, 2))):
        b.immediate(f"i{k}", **draw(st.fixed_dictionaries(common)))
    for k in range(draw(st.integers(1, 3))):
        more: dict[str, Any] = {
            "memory": draw(st.sampled_from(Memory)),
            "servers": draw(st.sampled_from([None, "inf", 1, 3])),
        }
        if draw(st.booleans()):
            more |= {
                "over": draw(st.sampled_from([("up",), ("up", "over")])),
                "cap": draw(st.sampled_from([None, 7])),
                "latency": Fraction(1, 8),
            }
        if draw(st.booleans()):
            more |= {"distribution": draw(st.sampled_from(ALL))}
        else:
            more |= {
                "rate": draw(
                    st.one_of(
                        positive,
                        st.builds(lambda p, x: tokens(p) * x, st.sampled_from(PLACES), positive),
                    )
                )
            }
        more |= {
            "speed": draw(st.sampled_from([1, 2, tokens("a")])),
            "resets": draw(st.sampled_from([(), ("t0",)])),
        }
        b.timed(f"t{k}", **draw(st.fixed_dictionaries(common)), **more)
    try:
        return b.build()
    except ModelError, ArithmeticError:
        assume(False)
        raise


@pytest.mark.slow
@given(nets())
def test_net_round_trip(net: Net) -> None:
    text = model_text(Model(name=net.name, net=net))
    try:
        actual = parse(text, name="made.spn").net
    # the language rejects what the builder does not look at, such as a root of -1
    except ModelError as error:
        assume(any(d.code != "E0408" for d in error.diagnostics))
        raise
    assert actual == net, text
    assert format_source(Source("made.spn", text)) == text


@pytest.mark.parametrize("distribution", ALL, ids=identify)
@pytest.mark.parametrize(("header", "unit"), [("units none", NUMBER), ("", TIME)])
def test_distribution_round_trip(distribution: Distribution, header: str, unit: Dimension) -> None:
    actual = parse(
        f"{header} place a = 1 timed t : a -> a ~ {distribution_text(distribution, unit)}"
    ).net.transitions[0]
    assert getattr(actual, "distribution", None) == distribution


@pytest.mark.parametrize("path", FLAT[::3], ids=lambda p: p.name)
def test_shipped_net_round_trip(path: Path) -> None:
    net = load(path).net
    assert parse(model_text(Model(name=net.name, net=net)), name=f"{path.stem}.spn").net == net
