"""Drawings of reachability graphs, condensed into components if they are large."""

from pathlib import Path

import pytest

import spn
from spn.cli.main import main
from spn.viz.diagram.stategraph import StateGraph, state_graph

CHOICE = """
units none
place start = 1
place left, right, end, gone
immediate to_left  : start -> left
immediate to_right : start -> right
timed swap : left -> gone ~ exp(rate = 1)
timed back : gone -> left ~ exp(rate = 1)
timed stop : right -> end ~ exp(rate = 1)
"""


def drawn(text: str, most: int = 100) -> StateGraph:
    return state_graph(spn.states(spn.parse(text)), most)


def test_few_markings_are_drawn_one_by_one() -> None:
    graph = drawn(CHOICE)
    kinds = {node.lines[0]: (node.kind, node.initial) for node in graph.nodes}
    assert kinds == {
        "start": ("vanishing", True),
        "left": ("final", False),
        "gone": ("final", False),
        "right": ("", False),
        "end": ("dead", False),
    }
    names = [node.lines[0] for node in graph.nodes]
    assert {(names[a.source], a.label, names[a.target]) for a in graph.arcs} == {
        ("start", "to_left", "left"),
        ("start", "to_right", "right"),
        ("left", "swap", "gone"),
        ("gone", "back", "left"),
        ("right", "stop", "end"),
    }


def test_large_graphs_are_condensed() -> None:
    graph = drawn(CHOICE, most=4)
    assert [(node.lines[0], node.kind) for node in graph.nodes] == [
        ("start", "vanishing"),
        ("left", "final"),
        ("right", ""),
        ("end", "dead"),
    ]
    assert "2 markings" in graph.nodes[1].notes[0]
    assert {a.label for a in graph.arcs} == {"to_left", "to_right", "stop"}


def test_huge_graphs_show_only_recurrent_classes() -> None:
    graph = drawn(CHOICE, most=3)
    assert [(node.lines[0], node.kind) for node in graph.nodes] == [
        ("start", ""),
        ("left", "final"),
        ("end", "dead"),
    ]
    assert "initial, 2 markings" in graph.nodes[0].notes[0]
    assert {(a.source, a.target, a.label) for a in graph.arcs} == {
        (0, 1, "to_left"),
        (0, 2, "stop"),
    }


def test_a_countdown_has_its_markings_in_order() -> None:
    graph = drawn("units none place left = 7 timed tick : left -> ~ exp(rate = 1)")
    assert [node.lines[0] for node in graph.nodes] == [
        *(f"{n}*left" for n in range(7, 1, -1)),
        "left",
        "(empty)",
    ]
    assert [(a.source, a.target) for a in graph.arcs] == [(n, n + 1) for n in range(7)]


def test_a_large_space_is_drawn_too() -> None:
    """Every order in which 5 machines break permanently: 32 markings each its own set, one of them
    never left.
    """
    text = "units none place up[i in 1..5] = 1 timed break[i in 1..5] : up[i] -> ~ exp(rate = 1)"
    assert len(drawn(text).nodes) == 32
    graph = drawn(text, most=10)
    assert [node.kind for node in graph.nodes] == ["", "dead"]
    assert (
        "31 markings" in graph.nodes[0].notes[0]
        and graph.arcs[0].label == "break[1], break[2] and 3 more"
    )


def test_a_long_graph_is_laid_out_for_a_page() -> None:
    """Sixty markings in a row, from left to right some 4000 points: they go down instead."""
    drawing = spn.draw(
        spn.states(spn.parse("units none place left = 59 timed tick : left -> ~ exp(rate = 1)"))
    )
    assert drawing.scene.width < 200 and drawing.scene.height > 1000
    few = spn.draw(
        spn.states(spn.parse("units none place left = 5 timed tick : left -> ~ exp(rate = 1)"))
    )
    assert few.scene.width > few.scene.height


@pytest.mark.parametrize("suffix", ["svg", "dot", "mmd", "tex", "png"])
def test_the_command_writes_every_format(
    suffix: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    target = tmp_path / f"states.{suffix}"
    assert main(["states", "models/basics/machine_repairman.spn", "--draw", str(target)]) == 0
    assert "7 markings" in capsys.readouterr().out
    assert target.stat().st_size > 200
    if suffix != "png":
        assert "repair" in target.read_text(encoding="utf-8")
