"""Longer checks of the structure: many random nets, and the large nets of the public bank."""

import json
from pathlib import Path

import pytest
from hypothesis import given, settings

from spn.core.expr.nodes import Node
from spn.core.model import Model
from spn.core.net.model import Net, timed_transitions
from spn.io.loading import load
from spn.statespace import Limits
from spn.statespace.graph import explore_graph
from spn.structural.analysis import bounds, structure
from spn.structural.bounds import place_bounds
from tests.datasets import needs_third_party
from tests.io.test_pnml import BANK, ids
from tests.oracles.bounds_check import violation
from tests.structural import test_place_bounds, test_proof, test_throughput
from tests.structural.nets import conserving, plain, wild

MANY = settings(max_examples=300)
SLACK = test_throughput.SLACK


@MANY
@given(conserving())
@pytest.mark.as_written
def test_throughput_bounds(net: Net) -> None:
    values = (
        test_throughput.exact(Model(name="random", net=net)) if timed_transitions(net) else None
    )
    if values is None:
        return
    for b in bounds(net):
        assert (
            b.lower * (1 - SLACK) - SLACK
            <= values[0][b.transition]
            <= b.upper * (1 + SLACK) + SLACK
        )
    gap = violation(net, *values)
    assert gap is None or gap < SLACK


@MANY
@given(wild(), test_proof.conditions())
def test_proofs(net: Net, condition: Node) -> None:
    test_proof.test_proved_properties_hold.hypothesis.inner_test(net, condition)


@MANY
@given(wild())
def test_siphons_traps_and_bounds(net: Net) -> None:
    test_place_bounds.test_siphons_and_traps_are_all_the_minimal_ones.hypothesis.inner_test(net)
    test_place_bounds.test_no_reachable_marking_exceeds_a_bound.hypothesis.inner_test(net)


@MANY
@given(plain())
def test_commoner(net: Net) -> None:
    test_place_bounds.test_commoner_verdicts_match_reachability.hypothesis.inner_test(net)


@needs_third_party
@pytest.mark.parametrize("folder", BANK, ids=lambda f: f.name)
def test_the_bank(folder: Path) -> None:
    expected = json.loads((folder / "expected.json").read_text())["expected"]
    net = load(folder / "model.pnml", lossy=True).net
    report = structure(net)
    assert not (report.commoner.deadlock_free and expected.get("deadlocks"))
    assert report.commoner.live is None or report.commoner.live == expected.get(
        "live", report.commoner.live
    )
    most = dict(zip(ids(net.places), place_bounds(net), strict=True))
    for place, reached in (expected.get("place_bounds") or {}).items():
        assert most[place] is None or (reached != "omega" and most[place] >= reached)
    if expected.get("states", 10**9) < 500_000:
        graph = explore_graph(net, Limits())
        assert (len(graph.markings), len(graph.source)) == (expected["states"], expected["arcs"])
