"""The content of a net diagram, without geometry: nodes, arcs and nested frames.

A *plate* frame encloses nodes replicated over an index, as in graphical models (see
:mod:`spn.viz.diagram.replicas`). A *component* frame encloses an instance, and a *link* frame the
transfers that share a link.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from textwrap import wrap
from typing import Final

from spn.core.expr.nodes import ONE
from spn.core.expr.text import to_text
from spn.core.net.model import Arc, ArcKind, Link, Net, Place, Timed, Transition
from spn.viz.diagram.labels import (
    WITH_UNITS,
    Units,
    capacity_text,
    place_lines,
    transition_lines,
    unwrap_scaled,
)
from spn.viz.diagram.replicas import (
    Indices,
    Key,
    ReplicaClass,
    Variable,
    abbreviate_runs,
    classes,
    common_text,
    indices,
    offset_index,
    pattern,
)

LINE_LENGTH: Final = 30  # characters of a note
MAX_LINES: Final = 5  # per node, including the ellipsis
MAX_FLUSHES: Final = 6  # arcs of one transition that are drawn


class Look(StrEnum):
    """How a node is drawn."""

    PLACE = "place"
    EXPONENTIAL = "exponential"
    DETERMINISTIC = "deterministic"
    GENERAL = "general"
    TRANSFER = "transfer"
    IMMEDIATE = "immediate"


class FrameKind(StrEnum):
    """What a frame stands for."""

    PLATE = "plate"
    COMPONENT = "component"
    LINK = "link"


@dataclass(frozen=True, slots=True)
class Frame:
    """A labelled cluster that represents ``count`` copies of its contents.

    ``members`` names the instances or, for each link on a path, the links represented. ``heat`` is
    the link utilisation in [0, 1] if results are shown.
    """

    kind: FrameKind
    title: str
    note: str = ""
    members: tuple[tuple[str, ...], ...] = ()
    count: int = 1
    heat: float | None = None


@dataclass(frozen=True, slots=True)
class Node:
    """A place or transition, or a class of replicas drawn as one.

    ``name`` is the first of ``members``, ``full`` their common name, and ``label`` that name
    relative to the enclosing ``frames`` (outermost first). ``notes`` is the abbreviated form of
    ``details``.
    """

    kind: str
    name: str
    full: str
    look: Look
    label: str
    notes: tuple[str, ...]
    members: tuple[str, ...]
    frames: tuple[Frame, ...] = ()
    details: str = ""
    tokens: int = 0
    doc: str = ""
    heat: float | None = None


@dataclass(frozen=True, slots=True)
class Line:
    """A drawn arc between two node indices that represents ``members`` arcs of the net."""

    kind: ArcKind
    transition: int
    place: int
    label: str = ""
    members: int = 1
    flow: float | None = None


@dataclass(frozen=True, slots=True)
class Legend:
    """The maxima of the overlay scales, and the solution method."""

    tokens: str
    throughput: str
    method: str


@dataclass(frozen=True, slots=True)
class Diagram:
    """The nodes and arcs to draw, in net order.

    If results are shown, ``legend`` is set. Place ``heat`` (mean tokens) and arc ``flow``
    (throughput) are then relative to their maxima, and transition ``heat`` is the utilisation.
    """

    title: str
    doc: str
    nodes: tuple[Node, ...]
    lines: tuple[Line, ...]
    legend: Legend | None = None


def diagram(
    net: Net, units: Units = WITH_UNITS, title: str = "", doc: str = "", *, fold: bool = True
) -> Diagram:
    """Build the diagram of a net, merging replicas if ``fold`` is true."""
    class_of = classes(net, fold)
    links = {link.name: link for link in net.links}
    instances = {i.name: i.component for i in net.instances}
    transitions = {t.name: t for t in net.transitions}
    nodes: list[Node] = []
    number: dict[Key, int] = {}
    for element in (*net.places, *net.transitions):
        key = ("place" if isinstance(element, Place) else "transition", element.name)
        node_class = class_of[key]
        if node_class.members[0] == element.name:
            number |= {(key[0], name): len(nodes) for name in node_class.members}
            if isinstance(element, Place):
                nodes.append(_place(element, node_class, instances))
            else:
                nodes.append(
                    _transition(
                        [transitions[name] for name in node_class.members],
                        node_class,
                        class_of,
                        links,
                        instances,
                        units,
                    )
                )
    representatives = [
        (transitions[n.name], class_of["transition", n.name])
        for n in nodes
        if n.kind == "transition"
    ]
    lines = _lines(representatives, transitions, class_of, number)
    labelled = _drop_constant_indices(_drop_trivial_frames(nodes))
    return Diagram(title or net.name or "net", doc, *_list_flushes(labelled, tuple(lines)))


def _list_flushes(
    nodes: Sequence[Node], lines: Sequence[Line]
) -> tuple[tuple[Node, ...], tuple[Line, ...]]:
    """Replace a transition's flush arcs by a note if they are so many that they hide the net."""
    flushed: dict[int, list[Line]] = defaultdict(list)
    for line in lines:
        if line.kind is ArcKind.FLUSH:
            flushed[line.transition].append(line)
    annotated = list(nodes)
    listed = set[Line]()
    for n, arcs in flushed.items():
        places = [nodes[line.place] for line in arcs]
        # A label alone cannot say which replica is meant.
        if len(arcs) > MAX_FLUSHES and not any(p.frames or p.members[1:] for p in places):
            note = f"flushes {', '.join(p.label for p in places)}"
            annotated[n] = replace(
                nodes[n],
                notes=(*nodes[n].notes, *wrap(note, LINE_LENGTH)),
                details=f"{nodes[n].details}\n{note}".lstrip(),
            )
            listed.update(arcs)
    return tuple(annotated), tuple(line for line in lines if line not in listed)


def _drop_constant_indices(nodes: Sequence[Node]) -> tuple[Node, ...]:
    """Omit from labels each index that has the same value throughout its array."""
    values: dict[tuple[str, str, int], set[int]] = {}
    for n in nodes:
        for name in n.members:
            for k, value in enumerate(indices(name)):
                values.setdefault((n.kind, pattern(name), k), set()).add(value)

    def shorten(n: Node) -> Node:
        stem, _, rest = n.label.partition("[")
        slots = rest[:-1].split(",")
        if "." in n.name or not rest.endswith("]") or len(slots) != len(indices(n.name)):
            return n
        varying = [s for k, s in enumerate(slots) if len(values[n.kind, pattern(n.name), k]) > 1]
        return replace(n, label=f"{stem}[{','.join(varying)}]" if varying else stem)

    return tuple(map(shorten, nodes))


def _place(p: Place, node_class: ReplicaClass, instances: Mapping[str, str]) -> Node:
    frames = _frames(node_class, instances)
    return Node(
        "place",
        p.name,
        node_class.name,
        Look.PLACE,
        node_class.name,
        place_lines(p),
        node_class.members,
        frames,
        tokens=p.initial,
        doc=p.doc,
    )


def _transition(
    members: Sequence[Transition],
    node_class: ReplicaClass,
    class_of: Mapping[Key, ReplicaClass],
    links: Mapping[str, Link],
    instances: Mapping[str, str],
    units: Units,
) -> Node:
    reset = {name: class_of["transition", name].name for t in members for name in t.resets}
    named = (
        replace(t, resets=tuple(dict.fromkeys(reset[name] for name in t.resets))) for t in members
    )
    texts = zip(*(transition_lines(t, units, links) for t in named), strict=True)
    notes = [common_text(text, node_class.slots, node_class.indices) for text in texts]
    t = members[0]
    frames = _frames(node_class, instances)
    if isinstance(t, Timed) and t.transfer:
        frames += (
            _link_frame(
                members, node_class, class_of, [links[name] for name in t.transfer.links], units
            ),
        )
    return Node(
        "transition",
        t.name,
        node_class.name,
        look(t),
        node_class.name,
        _wrap_notes(notes),
        node_class.members,
        frames,
        "\n".join(notes),
        doc=t.doc,
    )


def _wrap_notes(notes: Sequence[str]) -> tuple[str, ...]:
    """Wrap and truncate annotations."""
    lines = [line for note in notes for line in wrap(abbreviate_runs(note), LINE_LENGTH) or [note]]
    return tuple(lines) if len(lines) <= MAX_LINES else (*lines[: MAX_LINES - 1], "…")


def look(t: Transition) -> Look:
    """Choose a transition's style. A transfer's distribution describes size, not time."""
    if not isinstance(t, Timed):
        return Look.IMMEDIATE
    if t.transfer is not None:
        return Look.TRANSFER
    return {"exp": Look.EXPONENTIAL, "det": Look.DETERMINISTIC}.get(
        unwrap_scaled(t.distribution)[0].family, Look.GENERAL
    )


# --- frames ---------------------------------------------------------------------------------------


def _frames(node_class: ReplicaClass, instances: Mapping[str, str]) -> tuple[Frame, ...]:
    """Return the plates and instances along a dotted name, outermost first."""
    frames: list[Frame] = []
    seen: set[Variable] = set()
    label_parts = node_class.name.split(".")
    parts = node_class.members[0].split(".")
    at = 0
    for n in range(len(parts)):
        n_indices = len(indices(parts[n]))
        for slot in node_class.slots[at : at + n_indices]:
            if isinstance(slot, Variable) and slot not in seen:
                seen.add(slot)
                frames.append(_plate(slot))
        at += n_indices
        component = instances.get(".".join(parts[: n + 1]))
        if component is not None:
            members = tuple(
                dict.fromkeys(".".join(name.split(".")[: n + 1]) for name in node_class.members)
            )
            frames.append(
                Frame(
                    FrameKind.COMPONENT,
                    ".".join(label_parts[: n + 1]),
                    component,
                    (members,),
                    len(members),
                )
            )
    return tuple(frames)


def _plate(variable: Variable) -> Frame:
    n = len(variable.values)
    return Frame(
        FrameKind.PLATE, f"{variable.letter} = {range_text(variable.values)}", f"× {n}", (), n
    )


def range_text(values: Indices) -> str:
    """Format indices as ``1..4`` if they are consecutive, otherwise as a list."""
    if len(values) > 2 and values == tuple(range(values[0], values[-1] + 1)):
        return f"{values[0]}..{values[-1]}"
    return (
        ", ".join(map(str, values))
        if len(values) <= 6
        else f"{values[0]}, {values[1]}, …, {values[-1]}"
    )


def _link_frame(
    members: Sequence[Transition],
    node_class: ReplicaClass,
    class_of: Mapping[Key, ReplicaClass],
    over: Sequence[Link],
    units: Units,
) -> Frame:
    """Build the frame for transfers that use the same links."""
    paths = zip(
        *(t.transfer.links for t in members if isinstance(t, Timed) and t.transfer), strict=True
    )
    names = ", ".join(common_text(path, node_class.slots, node_class.indices) for path in paths)
    capacities = ", ".join(dict.fromkeys(capacity_text(link, units) for link in over))
    used = tuple(class_of["link", link.name].members for link in over)
    return Frame(
        FrameKind.LINK, names, capacities, used, len(class_of["link", over[0].name].members)
    )


def _drop_trivial_frames(nodes: Sequence[Node]) -> tuple[Node, ...]:
    """Remove single-node components and plates, moving their information to the label."""
    node_counts = Counter(node.frames[: n + 1] for node in nodes for n in range(len(node.frames)))
    simplified = []
    for node in nodes:
        visible = tuple(
            f
            for n, f in enumerate(node.frames)
            if f.kind is FrameKind.LINK or node_counts[node.frames[: n + 1]] > 1
        )
        simplified.append(replace(node, frames=visible, label=_label(node, visible)))
    return tuple(simplified)


def _label(node: Node, frames: Sequence[Frame]) -> str:
    """Strip the component prefix and append index ranges that no plate shows."""
    inside = next((f.title for f in reversed(frames) if f.kind is FrameKind.COMPONENT), None)
    name = node.label if inside is None else node.label.removeprefix(f"{inside}.")
    alone = [f for f in node.frames if f.kind is FrameKind.PLATE and f not in frames]
    return name + "".join(f", {f.title}" for f in alone)


# --- arcs -----------------------------------------------------------------------------------------


def _lines(
    representatives: Iterable[tuple[Transition, ReplicaClass]],
    transitions: Mapping[str, Transition],
    class_of: Mapping[Key, ReplicaClass],
    number: Mapping[Key, int],
) -> Iterator[Line]:
    """Merge the arcs of a class that have the same place class, kind and multiplicity."""
    for first, node_class in representatives:
        groups: dict[tuple[int, ArcKind, str], list[tuple[str, Arc]]] = defaultdict(list)
        for name in node_class.members:
            for arc in transitions[name].arcs:
                groups[number["place", arc.place], arc.kind, pattern(_multiplicity(arc))].append(
                    (name, arc)
                )
        for (place, kind, _), arcs in groups.items():
            other = class_of["place", arcs[0][1].place]
            multiplicity = _common_multiplicity(node_class, other, arcs)
            for relation, members in _relations(node_class, other, arcs).items():
                yield Line(
                    kind,
                    number["transition", first.name],
                    place,
                    " ".join(filter(None, (multiplicity, relation))),
                    members,
                )


def _multiplicity(arc: Arc) -> str:
    return "" if arc.kind is ArcKind.FLUSH or arc.multiplicity == ONE else to_text(arc.multiplicity)


def _common_multiplicity(
    node_class: ReplicaClass, place: ReplicaClass, arcs: Sequence[tuple[str, Arc]]
) -> str:
    """Express a multiplicity in the transition's indices or, if it has none, the place's."""
    texts = [_multiplicity(arc) for _, arc in arcs]
    if len(node_class.members) > 1:
        return common_text(texts, node_class.slots, [indices(name) for name, _ in arcs])
    return common_text(texts, place.slots, [indices(arc.place) for _, arc in arcs])


def _relations(
    node_class: ReplicaClass, place: ReplicaClass, arcs: Sequence[tuple[str, Arc]]
) -> dict[str, int]:
    """Count arcs by index relation, such as ``[i+1]``; "" means equal or all indices."""
    xs = [indices(name) for name, _ in arcs]
    ys = [indices(arc.place) for _, arc in arcs]
    columns = [
        _column(node_class, slot, xs, [y[k] for y in ys]) for k, slot in enumerate(place.slots)
    ]
    usual = tuple(slot.letter if isinstance(slot, Variable) else str(slot) for slot in place.slots)
    counts = Counter(zip(*columns, strict=True)) if columns else Counter({(): len(arcs)})
    return {
        _partial_label(node_class, place, n) if texts == usual else f"[{','.join(texts)}]": n
        for texts, n in counts.items()
    }


def _partial_label(node_class: ReplicaClass, place: ReplicaClass, n: int) -> str:
    """Return a label such as ``4 of 8`` if only some matching replicas are connected."""
    shared = [
        (node_class.slots.index(slot), k)
        for k, slot in enumerate(place.slots)
        if isinstance(slot, Variable) and slot in node_class.slots
    ]
    first = node_class.indices[0]
    agreeing = sum(all(first[s] == y[k] for s, k in shared) for y in place.indices)
    each = n // len(node_class.members)
    return f"{each} of {agreeing}" if each < agreeing else ""


def _column(
    node_class: ReplicaClass, slot: Variable | int, xs: Sequence[Indices], values: Sequence[int]
) -> list[str]:
    """Express one place index of each arc in terms of the transition's indices."""
    if not isinstance(slot, Variable):
        return [str(slot)] * len(values)
    equal = [
        s
        for k, s in enumerate(node_class.slots)
        if isinstance(s, Variable) and all(x[k] == v for x, v in zip(xs, values, strict=True))
    ]
    if equal or slot not in node_class.slots:
        return [(slot if slot in equal or not equal else equal[0]).letter] * len(values)
    k = node_class.slots.index(slot)
    n = len(slot.values)
    steps = [
        (slot.values.index(v) - slot.values.index(x[k])) % n
        for x, v in zip(xs, values, strict=True)
    ]
    if n > 2 and len(set(steps)) >= n - 1:
        return [range_text(slot.values) if 0 in steps else f"≠{slot.letter}"] * len(values)
    return [offset_index(slot.letter, step, n) for step in steps]
