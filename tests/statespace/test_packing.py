"""Packed markings: fields that are too narrow are widened and nothing is cut off; many places take
several words.
"""

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from spn.core.compiled import CompiledNet
from spn.core.errors import AnalysisError
from spn.core.expr.nodes import tokens
from spn.core.net.builder import NetBuilder
from spn.core.net.model import Net
from spn.statespace import explore, search
from spn.statespace.packing import fields, pack_markings
from tests.statespace.test_explore import check_graph, nets

PARTS = ("markings", "vanishing", "parent", "via", "source", "target", "transition")


@given(
    st.lists(
        st.lists(st.one_of(st.integers(0, 9), st.integers(0, 2**63 - 1)), min_size=3, max_size=3),
        min_size=1,
        max_size=6,
    )
)
def test_packing_keeps_every_number(rows: list[list[int]]) -> None:
    actual = pack_markings(np.array(rows, dtype=np.int64))
    assert actual.tolist() == rows and actual[-1].tolist() == rows[-1]
    assert actual.columns([2, 0]).tolist() == [[r[2], r[0]] for r in rows]
    assert actual.first(2).tolist() == [r[:2] for r in rows]
    assert actual.most().tolist() == [max(c) for c in zip(*rows, strict=True)]
    assert actual.rows([0]).tolist() == rows[:1] and np.asarray(actual).shape == actual.shape


def test_fields_share_words_and_are_guarded_where_that_costs_nothing() -> None:
    # 16 times 3 bits and a guard
    assert (fields([5] * 16).width, fields([5] * 16).guarded) == (1, True)
    # 63 bits, or two words with guards
    assert (fields([7] * 21).width, fields([7] * 21).guarded) == (1, False)
    assert fields([2**63 - 1, 1]).width == 1
    assert fields([2**62] * 3).width == 3


@pytest.fixture
def unknown(monkeypatch: pytest.MonkeyPatch) -> None:
    """No bounds are known, so that all fields begin as narrow as can be."""
    monkeypatch.setattr(CompiledNet, "tokens", 1)
    monkeypatch.setattr(search, "MIN_FIELD", 1)


def ring(places: int, jobs: int, multiplicity: int = 1) -> Net:
    b = NetBuilder()
    for i in range(places):
        b.place(f"p{i}", jobs * (i == 0))
    for i in range(places):
        change = {f"p{i}": multiplicity}, {f"p{(i + 1) % places}": multiplicity}
        b.timed(f"t{i}", *change, rate=1 + i, servers=[1, 2, "inf"][i % 3])
    return b.build()


@pytest.mark.usefixtures("unknown")
@pytest.mark.parametrize(
    "net",
    [ring(4, 20), ring(3, 3000, 500), ring(25, 2), ring(70, 1)],
    ids=["deep", "jumps", "wide", "bits"],
)
def test_fields_are_widened_as_places_fill(net: Net) -> None:
    check_graph(net)


@pytest.mark.usefixtures("unknown")
@given(nets(varying=True))
def test_random_nets_with_no_bounds_known(net: Net) -> None:
    check_graph(net)


@pytest.mark.parametrize(
    "amount", [2**52, 2**62, tokens("a")], ids=["constant", "large", "by marking"]
)
def test_more_tokens_than_a_word_holds_are_an_error(amount: object) -> None:
    """No wrap-around in the kernel either, whether the multiplicity is constant or not."""
    b = NetBuilder()
    b.place("go", 8)
    b.place("a", 2**52)
    b.timed("t", "go", {"a": amount}, rate=1)
    with pytest.raises(AnalysisError, match="E0603"):
        explore(b.build())
