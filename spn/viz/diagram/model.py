"""The content of a net diagram, without geometry: nodes, arcs and nested frames.

A *plate* frame encloses nodes replicated over an index, as in graphical models (see
:mod:`spn.viz.diagram.replicas`). A *component* frame encloses an instance, and a *link* frame the
transfers that share a link.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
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
    Array,
    Key,
    Variable,
    abbreviate_runs,
    common_text,
    describe_subset,
    express_index,
    find_arrays,
    indices,
    pattern,
    range_text,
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
class Bar:
    """One operation in a Gantt chart, with its times in seconds."""

    lane: str
    operation: str
    label: str
    start: float
    end: float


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
    schedule: tuple[Bar, ...] = ()
    # Hints for the layout: the node to start from, and the column at which to turn back.
    root: int | None = None
    turn: int | None = None


def diagram(
    net: Net, units: Units = WITH_UNITS, title: str = "", doc: str = "", *, fold: bool = True
) -> Diagram:
    """Build the diagram of a net, merging replicas if ``fold`` is true."""
    arrays = find_arrays(net, fold)
    links = {link.name: link for link in net.links}
    instances = {i.name: i.component for i in net.instances}
    places = {p.name: p for p in net.places}
    transitions = {t.name: t for t in net.transitions}
    nodes: list[Node] = []
    number: dict[str, int] = {}  # of each place's node
    for name in places:
        if (array := arrays["place", name]).members[0] == name:
            number |= dict.fromkeys(array.members, len(nodes))
            nodes.append(_place([places[m] for m in array.members], array, instances))
    lines: list[Line] = []
    for name in transitions:
        if (array := arrays["transition", name]).members[0] == name:
            members = [transitions[m] for m in array.members]
            lines += _merge_arcs(members, len(nodes), arrays, number)
            nodes.append(_transition(members, arrays, links, instances, units))
    labelled = _drop_trivial_frames(nodes)
    return Diagram(title or net.name or "net", doc, *_list_flushes(labelled, lines))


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
        if len(arcs) > MAX_FLUSHES:
            names = [nodes[line.place].full for line in arcs]
            kept = {
                p.full.split(".")[0] for p in nodes if p.kind == "place" and p.full not in names
            }
            # An instance stands for all its places.
            short = (name if name.split(".")[0] in kept else name.split(".")[0] for name in names)
            note = f"flushes {', '.join(dict.fromkeys(short))}"
            annotated[n] = replace(
                nodes[n],
                notes=(*nodes[n].notes, *wrap(note, LINE_LENGTH)),
                details=f"{nodes[n].details}\n{note}".lstrip(),
            )
            listed.update(arcs)
    return tuple(annotated), tuple(line for line in lines if line not in listed)


def _place(members: Sequence[Place], array: Array, instances: Mapping[str, str]) -> Node:
    """Build a place. If the members start with different tokens, the note says which have any."""
    notes = _merge_notes({p.name: place_lines(p) for p in members}, array)
    holders = defaultdict(list)
    for p in members:
        holders[p.initial].append(p.name)
    if len(holders) > 2:
        notes.append(f"{min(holders)} to {max(holders)} tokens")
    elif len(holders) == 2:
        notes.append(f"if {_describe_members(array, holders[max(holders)])}, else {min(holders)}")
    return Node(
        "place",
        members[0].name,
        array.name,
        Look.PLACE,
        array.name,
        _wrap_notes(notes),
        array.members,
        _frames(array, instances),
        tokens=max(holders),
        doc=members[0].doc,
    )


def _transition(
    members: Sequence[Transition],
    arrays: Mapping[Key, Array],
    links: Mapping[str, Link],
    instances: Mapping[str, str],
    units: Units,
) -> Node:
    first = members[0]
    array = arrays["transition", first.name]
    texts = {}
    for t in sorted(members, key=lambda t: t.distribution.mean() if isinstance(t, Timed) else 0):
        resets = tuple(dict.fromkeys(arrays["transition", name].name for name in t.resets))
        texts[t.name] = transition_lines(replace(t, resets=resets), units, links)
    notes = _merge_notes(texts, array)
    in_frames = len(indices(first.name.partition(".")[0]))
    notes += [_plate(v).title for k, v in array.variables.items() if k >= in_frames]
    frames = _frames(array, instances)
    if paths := [t.transfer.links for t in members if isinstance(t, Timed) and t.transfer]:
        link = _link_frame([links[name] for name in max(paths, key=len)], arrays, units)
        if link.count == 1 and any(frame.kind is FrameKind.PLATE for frame in frames):
            link = replace(link, note=f"{link.note}, shared by all")  # although it is in the plate
        frames += (link,)
    return Node(
        "transition",
        first.name,
        array.name,
        look(first),
        array.name,
        _wrap_notes(notes),
        array.members,
        frames,
        "\n".join(notes),
        doc=first.doc,
    )


def _merge_notes(texts: Mapping[str, Sequence[str]], array: Array) -> list[str]:
    """Combine the notes of the members, which are in ascending order of their delays.

    Of two versions, the rarer one is listed as an exception. More are given as a range.
    """
    versions = defaultdict(list)
    for name, lines in texts.items():
        versions[tuple(map(pattern, lines))].append(name)
    groups = list(versions.values())
    if len(groups) == 2:
        groups.sort(key=len, reverse=True)

    def generalise(names: Sequence[str]) -> list[str]:
        columns = zip(*(texts[name] for name in names), strict=True)
        return [common_text(column, array, names) for column in columns]

    notes = generalise(groups[0])
    if len(groups) > 1:
        others = [line for line in generalise(groups[-1]) if line not in notes]
        heading = f"if {_describe_members(array, groups[1])}:" if len(groups) == 2 else "up to"
        notes.append(f"{heading} {', '.join(others) or 'the default'}")
    return notes


def _describe_members(array: Array, names: Sequence[str]) -> str:
    return ", ".join(describe_subset(array, names).values()) or f"one of {len(names)}"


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


def _frames(array: Array, instances: Mapping[str, str]) -> tuple[Frame, ...]:
    """Return the plates of the first part of a dotted name, and its instance if it is one."""
    head = array.members[0].partition(".")[0]
    frames = [_plate(v) for k, v in array.variables.items() if k < len(indices(head))]
    if "." in array.name and head in instances:
        members = tuple(dict.fromkeys(name.partition(".")[0] for name in array.members))
        title = array.name.partition(".")[0]
        frames.append(Frame(FrameKind.COMPONENT, title, instances[head], (members,), len(members)))
    return tuple(frames)


def _plate(variable: Variable) -> Frame:
    n = len(variable.values)
    return Frame(
        FrameKind.PLATE, f"{variable.letter} = {range_text(variable.values)}", f"× {n}", (), n
    )


def _link_frame(over: Sequence[Link], arrays: Mapping[Key, Array], units: Units) -> Frame:
    """Build the frame for transfers that use the same links."""
    used = [arrays["link", link.name] for link in over]
    names = ", ".join(array.name for array in used)
    rates = ", ".join(dict.fromkeys(capacity_text(link, units) for link in over))
    members = tuple(array.members for array in used)
    return Frame(FrameKind.LINK, names, rates, members, len(members[0]))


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
        ranges = [f.title for f in node.frames if f.kind is FrameKind.PLATE and f not in visible]
        notes = (*node.notes, ", ".join(ranges)) if ranges else node.notes
        simplified.append(replace(node, frames=visible, label=_label(node, visible), notes=notes))
    return tuple(simplified)


def _label(node: Node, frames: Sequence[Frame]) -> str:
    """Strip the name of a framed instance. An instance with a single node lends it its name."""
    for frame in node.frames:
        if frame.kind is FrameKind.COMPONENT:
            return node.label.removeprefix(f"{frame.title}.") if frame in frames else frame.title
    return node.label


# --- arcs -----------------------------------------------------------------------------------------


def _merge_arcs(
    members: Sequence[Transition], node: int, arrays: Mapping[Key, Array], number: Mapping[str, int]
) -> Iterator[Line]:
    """Yield one line for the copies of each arc in the model's text."""
    array = arrays["transition", members[0].name]
    groups = defaultdict(list)
    for t in members:
        for arc in t.arcs:
            groups[number[arc.place], arc.kind, arc.span].append((t.name, arc))
    for (place, kind, _), copies in groups.items():
        names, arcs = zip(*copies, strict=True)
        places = [arc.place for arc in arcs]
        other = arrays["place", places[0]]
        texts = [_multiplicity(arc) for arc in arcs]
        if len(set(map(pattern, texts))) > 1:
            weight = f"{texts[0] or 1} … {texts[-1] or 1}"
        elif array.variables:
            weight = common_text(texts, array, names)
        else:
            weight = common_text(texts, other, places)
        label = ", ".join(filter(None, [weight, *_relate(array, names, other, places)]))
        yield Line(kind, node, place, label, len(arcs))


def _relate(
    transition: Array, names: Sequence[str], place: Array, places: Sequence[str]
) -> Iterator[str]:
    """Say which members an arc connects, as in ``[k−1]``, ``k = 0``, ``all i`` or ``if k = 1``."""
    conditions = describe_subset(transition, names)
    own = transition.variables.values()
    for k, variable in place.variables.items():
        letter = variable.letter
        values = [indices(name)[k] for name in places]
        reached = len(set(zip(names, values, strict=True))) // len(set(names))
        existing = len({indices(name)[k] for name in place.members})
        if existing == 1 and variable in own:  # the representative of a folded net
            continue
        if reached == existing:
            yield f"all {letter}"
        elif reached > 1 and len(set(values)) == reached:
            yield f"all {letter} = {range_text(sorted(set(values)))}"
        elif reached > 1:
            yield f"{reached} of {existing}"
        else:
            text = express_index(values, transition, names) or "…"
            used = re.findall(r"[^\W\d]\w*", text)
            if text == "…":
                conditions.pop(letter, None)
            if len(set(values)) == existing:  # Then the place exists only where the arc does.
                conditions = {x: c for x, c in conditions.items() if x not in used}
            if text != letter:
                yield f"[{text}]" if letter in used else f"{letter} = {text}"
    yield from (f"if {condition}" for condition in conditions.values())


def _multiplicity(arc: Arc) -> str:
    return "" if arc.kind is ArcKind.FLUSH or arc.multiplicity == ONE else to_text(arc.multiplicity)
