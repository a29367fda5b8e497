"""Folding of identical replicas in diagrams."""

from __future__ import annotations

import pytest

import spn
from spn.core.net.builder import NetBuilder
from spn.viz.diagram.model import Diagram, FrameKind, diagram
from spn.viz.diagram.replicas import abbreviate_runs
from tests.models.shipped import COMPLETE
from tests.viz.cluster import cluster

RING = """
units none
place idle[i in 1..5] = 1
place free[i in 1..5] = 1
place eating[i in 1..5]
timed take[i in 1..5] : idle[i], free[i], free[i mod 5 + 1] -> eating[i] ~ exp(rate = 1)
timed drop[i in 1..5] : eating[i] -> idle[i], free[i], free[i mod 5 + 1] ~ exp(rate = if(i == SLOW, 2, 1))
"""


def visible_nodes(text: str, *, fold: bool = True) -> Diagram:
    return diagram(spn.parse(text).net, fold=fold)


def arcs(d: Diagram, transition: str) -> set[tuple[str, str]]:
    return {
        (d.nodes[line.place].full, line.label)
        for line in d.lines
        if d.nodes[line.transition].full == transition
    }


def test_a_ring_is_one_replica_with_an_arc_to_the_next() -> None:
    d = visible_nodes(RING.replace("SLOW", "0"))
    assert [(n.full, len(n.members)) for n in d.nodes] == [
        (f"{name}[i]", 5) for name in ("idle", "free", "eating", "take", "drop")
    ]
    assert arcs(d, "take[i]") == {
        ("idle[i]", ""),
        ("free[i]", ""),
        ("free[i]", "[i+1]"),
        ("eating[i]", ""),
    }
    assert all(line.members == 5 for line in d.lines)


def test_a_replica_that_differs_is_named() -> None:
    drop = visible_nodes(RING.replace("SLOW", "3")).nodes[-1]
    assert drop.notes == ("exp 1/s", "if i = 3: exp 2/s")


@pytest.mark.parametrize("workers", [4, 16_384])
def test_layers_and_workers_are_drawn_once(workers: int) -> None:
    d = spn.draw(spn.load("sgd/overlap.spn", workers=workers, layers=12)).diagram
    assert len(d.nodes) == 14 and d.nodes[0].frames[0].count == workers
    assert arcs(d, "worker[i].backward[k]") == {
        ("worker[i].gradient[k]", ""),
        ("worker[i].gradient[k]", "[k−1]"),
        ("all_reduce[b].issued[i]", "b = 13−k"),
    }
    assert ("all_reduce[b].issued[i]", "all i") in arcs(d, "all_reduce[b].run")


@pytest.mark.parametrize(
    ("name", "order"),
    [
        ("gpipe", "f1 f2 f3 f4 b1 b2 b3 b4 o"),
        ("1f1b", "f1 f2 b1 f3 b2 f4 b3 b4 o"),
        ("zero_bubble", "f1 f2 b1 f3 b2 w1 f4 b3 w2 b4 w3 w4 o"),
    ],
)
def test_a_pipeline_shows_its_schedule(name: str, order: str) -> None:
    d = spn.draw(spn.load(f"sgd/{name}.spn", workers=6, stages=3, microbatches=4)).diagram
    bars = sorted((bar for bar in d.schedule if bar.lane == "stage 2"), key=lambda bar: bar.start)
    assert " ".join(bar.operation[0] + bar.label for bar in bars) == order


@pytest.mark.slow
@pytest.mark.parametrize("path", COMPLETE, ids=lambda path: path.stem)
def test_every_shipped_model_fits_a_page(path) -> None:
    """At 60 % of their size, these fit A4 with names of 6 points."""
    scene = spn.draw(spn.load(path)).scene
    short, long = sorted([scene.width, scene.height])
    assert short <= 595 / 0.6 and long <= 842 / 0.6


def test_arcs_to_part_of_an_array_give_their_index() -> None:
    model = spn.parse(
        "place a[i in 1..6] = 1 timed t[j in 1..2] : a[3*j-2], a[3*j-1], a[3*j] -> ~ det(1 s)"
    )
    assert ("a[i]", "i = 3j−2") in arcs(diagram(model.net), "t[j]")


def test_labels_use_the_index_of_folded_replicas() -> None:
    gather = next(n for n in diagram(cluster().net).nodes if n.name == "gather")
    assert "resets train[i]" in gather.details


def test_every_node_and_arc_of_the_net_is_drawn_once() -> None:
    for net in (cluster().net, spn.load("basics/philosophers.spn").net):
        for fold in (True, False):
            d = diagram(net, fold=fold)
            assert sorted(m for n in d.nodes for m in n.members) == sorted(
                [*(p.name for p in net.places), *(t.name for t in net.transitions)]
            )
            assert sum(line.members for line in d.lines) == sum(
                len(t.arcs) for t in net.transitions
            )


def test_two_indices_are_two_frames_one_in_the_other() -> None:
    d = diagram(cluster().net)
    pull = next(n for n in d.nodes if n.name == "p[1,1].pull")
    assert [(f.kind, f.title, f.count) for f in pull.frames] == [
        (FrameKind.PLATE, "i = 1..3", 3),
        (FrameKind.PLATE, "j = 1, 2", 2),
        (FrameKind.COMPONENT, "p[i,j]", 6),
        (FrameKind.LINK, "port[j]", 2),
    ]


def test_arcs_to_all_other_replicas() -> None:
    net = NetBuilder()
    for i in range(1, 5):
        net.place(f"a[{i}]", 1)
        net.place(f"b[{i}]")
    for i in range(1, 5):
        net.timed(f"tell[{i}]", f"a[{i}]", [f"b[{j}]" for j in range(1, 5) if j != i], rate=1)
        net.timed(f"hear[{i}]", f"b[{i}]", f"a[{i}]", rate=1)
    assert arcs(diagram(net.build()), "tell[i]") == {("a[i]", ""), ("b[i]", "3 of 4")}


@pytest.mark.parametrize(("n", "label"), [(2, "[3−i]"), (3, "[i−1]")])
def test_arcs_to_the_previous_replica(n: int, label: str) -> None:
    d = visible_nodes(
        f"units none place a[i in 1..{n}] = 1 timed t[i in 1..{n}] : a[i] -> a[(i + {n} - 2) mod "
        f"{n} + 1] ~ exp(rate = 1)"
    )
    assert arcs(d, "t[i]") == {("a[i]", ""), ("a[i]", label)}


def test_without_folding_every_replica_is_there() -> None:
    assert len(visible_nodes(RING.replace("SLOW", "0"), fold=False).nodes) == 25


def test_long_sums_are_cut_short_however_they_are_grouped() -> None:
    grouped = (
        "max(1, #w[1].sent + (#w[2].sent + #w[3].sent) + (#w[4].sent + (#w[5].sent + #w[6].sent)))"
    )
    assert abbreviate_runs(grouped) == "max(1, #w[1].sent + … + #w[6].sent)"
    assert (
        abbreviate_runs("2 + (a + b) * 3 - (x + y) + (a <= b) + (u + (v + w))")
        == "2 + (a + b) * 3 - (x + y) + (a <= b) + u + v + w"
    )


def test_labels_omit_indices_that_never_vary() -> None:
    net = spn.parse("place a[1, i in 1..2] = i, b[j in 3..3]").net
    assert [n.label for n in diagram(net).nodes] == ["a[i]", "b"]


def test_many_flush_arcs_become_a_note() -> None:
    d = diagram(spn.load("sgd/backup_workers.spn", sharing="ideal").net)
    cancel = next(n for n in d.nodes if n.name == "cancel")
    assert "worker[i], pull[i], push[i]" in " ".join(cancel.notes)
    assert not any(line.kind == "flush" for line in d.lines)
