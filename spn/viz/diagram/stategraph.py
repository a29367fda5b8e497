"""Diagrams of reachability graphs.

Up to :data:`MAX_NODES` markings are drawn individually. Larger graphs are condensed to their
strongly connected components. If there are still too many, all transient markings are merged into
one node.
"""

from collections import defaultdict
from collections.abc import Iterator
from textwrap import wrap
from typing import Final

import graphviz
import numpy as np

from spn.core.arrays import Ints, compute_indptr
from spn.core.formatting import count, marking_text
from spn.core.immutable import immutable
from spn.statespace.components import closed, strong_components
from spn.statespace.states import States
from spn.viz.diagram.arms import name_box
from spn.viz.diagram.dot import NOTE_SIZE, format_lines, measure_text, themed_graph
from spn.viz.diagram.layout import Positions, run_graphviz
from spn.viz.diagram.mermaid import escape_mermaid
from spn.viz.diagram.metrics import LINE_HEIGHT
from spn.viz.diagram.scene import (
    ASCENT,
    Rectangle,
    Scene,
    Shape,
    ShapeGroup,
    Spline,
    Text,
    draw_heads,
    stack_lines,
)
from spn.viz.theme import LIGHT, Theme

MAX_NODES: Final = 100
LINE_LENGTH: Final = 28  # characters in a line of a marking
MAX_ARC_NAMES: Final = 2  # transitions named at an arc
PAD: Final = 5  # points between a text and its frame
# Keeps labels from touching vertical arcs.
LABEL_MARGIN: Final = 6
PAGE: Final = 1000.0  # typical page width in points
MAX_ASPECT_RATIO: Final = 1.6


@immutable()
class StateNode:
    """A marking or set of markings.

    ``kind`` is "vanishing", "dead" (no successor), "final" (in a recurrent class that is not the
    whole graph) or "".
    """

    lines: tuple[str, ...]
    notes: tuple[str, ...]
    kind: str = ""
    initial: bool = False


@immutable()
class StateArc:
    """The firings that lead from one node to another."""

    source: int
    target: int
    transitions: tuple[str, ...]

    @property
    def label(self) -> str:
        """The names of the first few transitions, and the number of others."""
        more = len(self.transitions) - MAX_ARC_NAMES
        return ", ".join(self.transitions[:MAX_ARC_NAMES]) + (
            f" and {more} more" if more > 0 else ""
        )


@immutable()
class StateGraph:
    """The nodes and arcs of a reachability diagram."""

    title: str
    description: str
    nodes: tuple[StateNode, ...]
    arcs: tuple[StateArc, ...]


def state_graph(states: States, most: int = MAX_NODES) -> StateGraph:
    """Condense a state space to at most ``most`` nodes, plus one for the remainder."""
    graph = states.graph
    n = len(states)
    indptr = compute_indptr(graph.source, n)
    components, component = strong_components(indptr, graph.target)
    final = np.array(closed(components, component, graph.source, graph.target))[component] & (
        components > 1
    )
    if n <= most:
        label = np.arange(n)
    elif components <= most:
        label = component
    else:
        label = np.where(final, component + 1, 0)
    _, first, part, sizes = np.unique(
        label, return_index=True, return_inverse=True, return_counts=True
    )
    order = np.argsort(first)  # discovery order
    visible = order[:most]
    number = np.full(len(order), len(visible))
    number[visible] = np.arange(len(visible))
    nodes = [
        _node(states, int(first[p]), int(sizes[p]), bool(final[first[p]]), int(part[0]) == p)
        for p in visible.tolist()
    ]
    if len(order) > most:
        nodes.append(StateNode((f"{len(order) - most:,} more recurrent classes",), ()))
    arcs = _arcs(states, number[part], loops=n <= most)
    drawn = "" if len(nodes) == n else f", drawn as {count(len(nodes), 'set')} of markings"
    return StateGraph(
        f"{states.name}: reachable markings",
        f"{count(n, 'marking')}{drawn}.",
        tuple(nodes),
        tuple(arcs),
    )


def _node(states: States, state: int, n: int, final: bool, initial: bool) -> StateNode:
    marking = {
        p.name: k
        for p, k in zip(states.net.places, states.graph.markings[state].tolist(), strict=True)
        if k
    }
    if final:
        kind = "final"
    elif n == 1 and states.graph.vanishing[state]:
        kind = "vanishing"
    else:
        kind = ""
    if n == 1 and not (states.graph.source == state).any():
        kind = "dead"
    notes = ["initial"] if initial else []
    if kind == "dead":
        if states.stuck and states.dead:
            notes.append("absorbing")
        else:
            notes.append("stuck" if states.stuck else "dead")
    elif kind == "final":
        notes.append("never left")
    if n > 1:
        notes.append(f"{n:,} markings, the first:")
    return StateNode(
        tuple(wrap(marking_text(marking, 8), LINE_LENGTH)),
        (", ".join(notes),) if notes else (),
        kind,
        initial,
    )


def _arcs(states: States, number: Ints, *, loops: bool) -> Iterator[StateArc]:
    names = [name_box(states.net, t.name) for t in states.net.transitions]
    source = number[states.graph.source]
    target = number[states.graph.target]
    mask = np.ones(len(source), dtype=bool) if loops else source != target
    between: dict[tuple[int, int], list[str]] = defaultdict(list)
    for a, b, t in np.unique(
        np.stack([source, target, states.graph.transition], axis=1)[mask], axis=0
    ).tolist():
        between[a, b].append(names[t])
    yield from (StateArc(a, b, tuple(dict.fromkeys(fired))) for (a, b), fired in between.items())


# --- writing --------------------------------------------------------------------------------------


def states_graphviz(
    graph: StateGraph, theme: Theme = LIGHT, *, blank: bool = False, direction: str = "LR"
) -> graphviz.Digraph:
    """Build the Graphviz graph; ``blank`` replaces text by empty cells of the same size."""
    dot = themed_graph(graph.title, theme)
    dot.graph_attr.update(rankdir=direction, nodesep="0.25", ranksep="0.45")
    dot.node_attr.update(shape="box", style="rounded,filled", fontsize="8")
    dot.edge_attr.update(fontsize="8")
    for n, node in enumerate(graph.nodes):
        if blank:
            inches = [f"{points / 72:.4f}" for points in _size(node)]
            dot.node(f"n{n}", "", fixedsize="true", width=inches[0], height=inches[1])
        else:
            label = format_lines((*node.notes, *node.lines))
            fill = theme.colour(_fill(node))
            dot.node(f"n{n}", label, fillcolor=fill, penwidth="2" if node.initial else None)
    for n, arc in enumerate(graph.arcs):
        tail = f"n{arc.source}"
        head = f"n{arc.target}"
        if blank:
            width, height = measure_text([arc.label], NOTE_SIZE)
            spacer = (
                '<<TABLE BORDER="0" CELLSPACING="0"><TR><TD FIXEDSIZE="TRUE" '
                f'WIDTH="{width + LABEL_MARGIN}" HEIGHT="{height}"></TD></TR></TABLE>>'
            )
            dot.edge(tail, head, spacer, arrowhead="none", id=str(n))
        else:
            dot.edge(tail, head, format_lines([arc.label]))
    return dot


def states_mermaid(graph: StateGraph) -> str:
    """Render a reachability graph as a Mermaid flowchart."""
    nodes = (
        f'  n{n}("{"<br/>".join(escape_mermaid(line) for line in (*node.notes, *node.lines))}")'
        for n, node in enumerate(graph.nodes)
    )
    arcs = (
        f'  n{arc.source} -->|"{escape_mermaid(arc.label)}"| n{arc.target}' for arc in graph.arcs
    )
    return "\n".join(["flowchart LR", *nodes, *arcs]) + "\n"


def states_scene(graph: StateGraph) -> Scene:
    """Lay out a reachability graph and convert it to shapes."""
    positions = _lay_out(graph)
    nodes = tuple(_box(node, n, *positions.at(f"n{n}")) for n, node in enumerate(graph.nodes))
    arcs = []
    for n, arc in enumerate(graph.arcs):
        heads, rest = draw_heads(positions.curve(n))
        x, y = positions.label(n) or (0.0, 0.0)
        label = Text(x, y + ASCENT * NOTE_SIZE, arc.label, NOTE_SIZE, fill="note", css="label")
        title = ", ".join(arc.transitions)
        arcs.append(
            ShapeGroup(
                "arc",
                (Spline(rest, stroke="ink", css="curve"), *heads, label),
                title=title,
                data={"name": title},
            )
        )
    return Scene(
        positions.width,
        positions.height,
        graph.title,
        graph.description,
        (ShapeGroup("arcs", tuple(arcs)), ShapeGroup("nodes", nodes)),
    )


def _lay_out(graph: StateGraph) -> Positions:
    """Lay out horizontally, or vertically if that fits a page better."""
    across = run_graphviz(states_graphviz(graph, blank=True).source)
    if across.width <= max(PAGE, MAX_ASPECT_RATIO * across.height):
        return across
    down = run_graphviz(states_graphviz(graph, blank=True, direction="TB").source)
    return min(across, down, key=lambda positions: max(positions.width, positions.height))


def _size(node: StateNode) -> tuple[int, int]:
    width, height = measure_text((*node.notes, *node.lines), NOTE_SIZE)
    return max(width, 24) + 2 * PAD, height + 2 * PAD


def _fill(node: StateNode) -> str:
    return {"dead": "general", "final": "transfer", "vanishing": "paper"}.get(
        node.kind, "component"
    )


def _box(node: StateNode, n: int, x: float, y: float) -> ShapeGroup:
    width, height = _size(node)
    border = Rectangle(
        x - width / 2,
        y - height / 2,
        width,
        height,
        5,
        stroke="ink",
        fill=_fill(node),
        line=2.0 if node.initial else 1.0,
        dashed=node.kind == "vanishing",
        css="shape",
    )
    items: list[Shape] = [border]
    top = y - LINE_HEIGHT * NOTE_SIZE * len(node.notes + node.lines) / 2
    for lines, colour in ((node.notes, "note"), (node.lines, "ink")):
        items += stack_lines(lines, (x, top), NOTE_SIZE, colour, "")
        top += LINE_HEIGHT * NOTE_SIZE * len(lines)
    return ShapeGroup(
        f"state {node.kind}".strip(),
        tuple(items),
        id=f"state-{n}",
        data={"name": " ".join(node.lines)},
    )
