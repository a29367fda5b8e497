"""The diagram of an imported net, with the nodes and the positions that its author chose.

The positions keep their proportions. They are only scaled, since our labels have other sizes than
those of the author's tool.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import replace
from itertools import chain, pairwise
from typing import Final

import numpy as np
lazy from scipy.spatial import KDTree

from spn.core.arrays import Floats
from spn.core.figure import Figure
from spn.core.grouping import group_pairs
from spn.core.model import Model
from spn.core.net.model import Arc, Net, Place, Transition
from spn.viz.diagram.dot import ARC_SIZE, NAME_SIZE, NOTE_SIZE, measure_shape, measure_text
from spn.viz.diagram.labels import UNITLESS, Lines, transition_lines, wrap_text
from spn.viz.diagram.layout import MARGIN, Box, Layout, centre_box, enclose, to_spline
from spn.viz.diagram.model import LINE_LENGTH, MAX_LINES, Diagram, Node, Notation, describe_net
from spn.viz.diagram.pinned import PARALLEL, find_border
from spn.viz.diagram.placement import find_overlaps, place_labels
from spn.viz.diagram.scene import Scene, build_scene

# Points between the centres of a node and its nearest neighbour.
USUAL_DISTANCE: Final = 60.0
MIN_DISTANCE: Final = 40.0
BAR_INSET: Final = 8.0  # points at each end of a bar that are free of arcs
STRETCHES: Final = (1.0, 1.25, 1.6)  # of the whole drawing, tried until no label is unreadable
# WoPeD stores the transitions of a choice at one position, so a few such nodes are spread out. More of
# them come from a generator that gives all nodes the same position.
MAX_STACKED: Final = 4
MIN_SPACING: Final = 0.2  # share of the usual distance; closer nodes would need too large a scale


def describe_imported(model: Model, notation: Notation | None, *, positions: bool) -> Diagram:
    """Build the diagram in which each node of the file stands for all its colours."""
    places = _group_by_figure(model.net.places)
    transitions = _group_by_figure(model.net.transitions)
    first_of = {p.name: group[0].name for group in places.values() for p in group}
    arcs = [_group_by_figure(a for t in group for a in t.arcs) for group in transitions.values()]
    # The first colour represents each node and arc.
    net = Net(
        places=tuple(replace(g[0], initial=sum(p.initial for p in g)) for g in places.values()),
        transitions=tuple(
            replace(g[0], arcs=tuple(replace(a, place=first_of[a.place]) for a, *_ in own.values()))
            for g, own in zip(transitions.values(), arcs, strict=True)
        ),
    )
    diagram = describe_net(net, UNITLESS, model.name, notation=notation)
    groups = places | transitions
    nodes = [
        _add_colours(node, group, model.figures[key])
        for node, (key, group) in zip(diagram.nodes, groups.items(), strict=True)
    ]
    figures = {
        (len(places) + n, group[0].kind, first_of[group[0].place]): model.figures.get(key, Figure())
        for n, own in enumerate(arcs)
        for key, group in own.items()
    }
    lines = []
    for line in diagram.lines:
        figure = figures[line.transition, line.kind, nodes[line.place].name]
        label = line.label
        if figure.label != "1" and any(nodes[end].members[1:] for end in line.ends):
            label = "\n".join(_wrap(figure.label))
        lines.append(replace(line, label=label, bends=tuple(complex(*p) for p in figure.points)))
    centres = [complex(*point) for key in groups for point in model.figures[key].points]
    diagram = replace(diagram, nodes=tuple(nodes), lines=tuple(lines))
    if positions and len(centres) == len(nodes):
        return _add_positions(diagram, centres)
    return diagram


def _group_by_figure[T: (Place, Transition, Arc)](parts: Iterable[T]) -> dict[int, list[T]]:
    """Collect the nodes or arcs that were unfolded from each element of the file."""
    return group_pairs((part.span.start if part.span else -1, part) for part in parts)


def _wrap(*texts: str) -> Lines:
    lines = [line for text in texts if text for line in wrap_text(text, LINE_LENGTH)]
    return (*lines[: MAX_LINES - 1], "…") if len(lines) > MAX_LINES else tuple(lines)


def _add_colours(node: Node, group: Sequence[Place | Transition], figure: Figure) -> Node:
    """Let a node stand for all its colours, with the labels that they have in common."""
    if len(group) == 1:
        return node
    members = (tuple(x.name for x in group),)
    node = replace(node, full=figure.label, label=figure.label, doc="")
    if node.is_place:
        return replace(node, places=members, notes=_wrap(figure.note, *node.notes))
    first, *others = (
        tuple(transition_lines(t, UNITLESS, {})) for t in group if not isinstance(t, Place)
    )
    notes = [line for line in first if all(line in lines for lines in others)]
    if figure.note:
        notes.append(f"if {figure.note}")
    return replace(node, transitions=members, notes=_wrap(*notes), details="\n".join(notes))


def _add_positions(diagram: Diagram, stored: Sequence[complex]) -> Diagram:
    """Find the scale of the positions, and turn each bar across its arcs.

    If nodes would hide each other, the diagram is returned without positions.
    """
    copies = Counter(stored)
    if len(copies) < 2 or max(copies.values()) > MAX_STACKED:
        return diagram
    usual = float(np.median(_measure_distances(copies)))
    seen = Counter[complex]()
    centres = []
    for point in stored:
        centres.append(point + 1j * usual * (seen[point] - (copies[point] - 1) / 2))
        seen[point] += 1
    nearest = _measure_distances(centres).min()
    if nearest < MIN_SPACING * usual:
        return diagram
    widest_box = max((measure_shape(node)[0] for node in diagram.nodes if node.is_box), default=0)
    steepness = defaultdict[int, float](float)
    lines = []
    for line in diagram.lines:
        tail, head = (centres[end] for end in line.ends)
        # Tools disagree on the order of the bends, as in the Model Checking Contest's Kanban.
        paths = [tail, *line.bends, head], [tail, *line.bends[::-1], head]
        path = min(paths, key=lambda points: abs(np.diff(points)).sum())
        lines.append(replace(line, bends=tuple(path[1:-1])))
        way = path[1] - tail if line.ends[0] == line.transition else path[-2] - head
        steepness[line.transition] += math.atan2(abs(way.imag), abs(way.real)) - math.pi / 4
    return replace(
        diagram,
        nodes=tuple(replace(x, is_turned=steepness[n] > 0) for n, x in enumerate(diagram.nodes)),
        lines=tuple(lines),
        centres=tuple(centres),
        scale=max(USUAL_DISTANCE / usual, (MIN_DISTANCE + widest_box / 2) / nearest),
    )


def _measure_distances(points: Iterable[complex]) -> Floats:
    """Return the distance from each point to the nearest other one."""
    coordinates = np.array([(point.real, point.imag) for point in points])
    return np.asarray(KDTree(coordinates).query(coordinates, k=[2])[0])


def draw_at_positions(diagram: Diagram) -> Scene:
    """Return the smallest drawing at the stored positions in which no label is unreadable."""
    for stretch in STRETCHES:
        scene = place_labels(build_scene(diagram, _lay_out(diagram, stretch * diagram.scale)))
        if all(overlap.kind == "arc" for overlap in find_overlaps(scene)):
            break
    return scene


def _clamp(point: complex, box: Box) -> complex:
    """Return the point of a box that is nearest to another. A box without width is its centre line."""
    x, y = box.centre
    return complex(
        np.clip(point.real, min(box.left, x), max(box.right, x)),
        np.clip(point.imag, min(box.top, y), max(box.bottom, y)),
    )


def _lay_out(diagram: Diagram, scale: float) -> Layout:
    centres = [scale * point for point in diagram.centres]
    shapes = [
        centre_box(*measure_shape(node)).move(at.real, at.imag)
        for node, at in zip(diagram.nodes, centres, strict=True)
    ]
    straight = defaultdict(list)
    for n, line in enumerate(diagram.lines):
        if not line.bends:
            straight[line.place, line.transition].append(n)
    paths = []
    labels = {}
    for n, line in enumerate(diagram.lines):
        tail, head = line.ends
        path = [centres[tail], *(scale * point for point in line.bends), centres[head]]
        if not line.bends:  # Two arcs between the same nodes would hide each other.
            bundle = straight[line.place, line.transition]
            way = centres[line.place] - centres[line.transition]
            offset = PARALLEL * (bundle.index(n) - (len(bundle) - 1) / 2) * 1j * way / abs(way)
            path = [point + offset for point in path]
        for owner in line.ends:
            # Some tools store the ends of an arc among its bends.
            while len(path) > 2 and abs(path[1] - path[0]) < MIN_DISTANCE / 2:
                del path[1]
            is_round = diagram.nodes[owner].is_place
            if not is_round:  # An arc ends on the part of a bar that is nearest to it.
                path[0] = _clamp(path[1], shapes[owner].grow(-BAR_INSET))
            path[0] = find_border(path[0], path[1], shapes[owner], is_round)
            path.reverse()
        paths.append([(point.real, point.imag) for point in path])
        if line.label:
            start, end = max(pairwise(path), key=lambda ends: abs(ends[1] - ends[0]))
            middle = (start + end) / 2
            label = centre_box(*measure_text(line.label.splitlines(), ARC_SIZE))
            labels[n] = label.move(middle.real, middle.imag - label.bottom - 2)

    # A label may move to any side of its node, or of its arc.
    boxes = [box.grow(ARC_SIZE) for box in labels.values()]
    for node, box in zip(diagram.nodes, shapes, strict=True):
        name = measure_text([node.label], NAME_SIZE)
        notes = measure_text(node.notes, NOTE_SIZE)
        side = max(name[0], notes[0]) * (1 if node.is_turned else 0.5)
        boxes.append(
            Box(box.left - side, box.top - name[1], box.right + side, box.bottom + notes[1])
        )
    bounds = enclose(chain(boxes, *paths)).grow(MARGIN)
    layout = Layout(
        0,
        0,
        tuple(box.centre for box in shapes),
        tuple(tuple(to_spline(path)) for path in paths),
        {n: box.centre for n, box in labels.items()},
        frames={},
        titles={},
    )
    return layout.crop(bounds)
