"""What a drawing of a net shows, without its geometry: nodes, arcs, and the frames round them.

Replicas are folded (:mod:`spn.viz.diagram.replicas`) unless each is asked for. Frames nest: a
*plate* holds what there is once for every value of an index, as in graphical models, a *component*
an instance of one, and a *link* the transfers that share it.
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
    core,
    place_lines,
    transition_lines,
)
from spn.viz.diagram.replicas import (
    Class,
    Indices,
    Key,
    Variable,
    classes,
    common,
    indices,
    pattern,
    shortened,
    stepped,
)

LINE_LENGTH: Final = 30  # characters of a note
LINES: Final = 5  # of notes at a node, the last of them saying that there are more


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
    """A labelled cluster. ``members`` are the instances or links that it stands for, those of a
    link's frame by link of the path, ``count`` how often there is what it holds. ``heat`` from 0 to
    1 is the utilisation of a link, where results are shown.
    """

    kind: FrameKind
    title: str
    note: str = ""
    members: tuple[tuple[str, ...], ...] = ()
    count: int = 1
    heat: float | None = None


@dataclass(frozen=True, slots=True)
class Node:
    """A place or transition, or several drawn as one: the names of all are ``members``, ``name`` is
    the first of them and ``full`` one for all, of which ``label`` is what its frames do not tell.
    ``frames`` are those round it, outermost first. ``notes`` are the lines below it, ``details``
    the same with nothing cut short.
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
    """An arc between the node ``transition`` and the node ``place``, which are indices of nodes.
    ``members`` counts the arcs of the net.
    """

    kind: ArcKind
    transition: int
    place: int
    label: str = ""
    members: int = 1
    flow: float | None = None


@dataclass(frozen=True, slots=True)
class Legend:
    """What the ends of the scales stand for, and how the values were found."""

    tokens: str
    throughput: str
    method: str


@dataclass(frozen=True, slots=True)
class Diagram:
    """All that is drawn, in an order that the net decides. ``legend`` is there where results are
    shown: then the ``heat`` of a place is its mean tokens and the ``flow`` of an arc the throughput
    of its transition, as shares of the largest, and the ``heat`` of a transition its utilisation.
    """

    title: str
    doc: str
    nodes: tuple[Node, ...]
    lines: tuple[Line, ...]
    legend: Legend | None = None


def diagram(
    net: Net, units: Units = WITH_UNITS, title: str = "", doc: str = "", *, fold: bool = True
) -> Diagram:
    """The diagram of a net; ``fold`` draws replicas once."""
    known = classes(net, fold)
    links = {link.name: link for link in net.links}
    instances = {i.name: i.component for i in net.instances}
    transitions = {t.name: t for t in net.transitions}
    nodes: list[Node] = []
    number: dict[Key, int] = {}
    for thing in (*net.places, *net.transitions):
        key = ("place" if isinstance(thing, Place) else "transition", thing.name)
        own = known[key]
        if own.members[0] == thing.name:
            number |= {(key[0], name): len(nodes) for name in own.members}
            if isinstance(thing, Place):
                nodes.append(_place(thing, own, instances))
            else:
                nodes.append(
                    _transition(
                        [transitions[name] for name in own.members],
                        own,
                        known,
                        links,
                        instances,
                        units,
                    )
                )
    drawn = [
        (transitions[n.name], known["transition", n.name]) for n in nodes if n.kind == "transition"
    ]
    lines = _lines(drawn, transitions, known, number)
    return Diagram(title or net.name or "net", doc, _tidied(nodes), tuple(lines))


def _place(p: Place, own: Class, instances: Mapping[str, str]) -> Node:
    frames = _frames(own, instances)
    return Node(
        "place",
        p.name,
        own.name,
        Look.PLACE,
        own.name,
        place_lines(p),
        own.members,
        frames,
        tokens=p.initial,
        doc=p.doc,
    )


def _transition(
    members: Sequence[Transition],
    own: Class,
    known: Mapping[Key, Class],
    links: Mapping[str, Link],
    instances: Mapping[str, str],
    units: Units,
) -> Node:
    reset = {name: known["transition", name].name for t in members for name in t.resets}
    named = (
        replace(t, resets=tuple(dict.fromkeys(reset[name] for name in t.resets))) for t in members
    )
    texts = zip(*(transition_lines(t, units, links) for t in named), strict=True)
    notes = [common(text, own.slots, own.indices) for text in texts]
    t, frames = members[0], _frames(own, instances)
    if isinstance(t, Timed) and t.transfer:
        frames += (
            _link_frame(members, own, known, [links[name] for name in t.transfer.links], units),
        )
    return Node(
        "transition",
        t.name,
        own.name,
        look(t),
        own.name,
        _wrapped(notes),
        own.members,
        frames,
        "\n".join(notes),
        doc=t.doc,
    )


def _wrapped(notes: Sequence[str]) -> tuple[str, ...]:
    """The notes in a few short lines."""
    lines = [line for note in notes for line in wrap(shortened(note), LINE_LENGTH) or [note]]
    return tuple(lines) if len(lines) <= LINES else (*lines[: LINES - 1], "…")


def look(t: Transition) -> Look:
    """A transfer's own distribution is that of its size, so it says nothing of its timing."""
    if not isinstance(t, Timed):
        return Look.IMMEDIATE
    if t.transfer is not None:
        return Look.TRANSFER
    return {"exp": Look.EXPONENTIAL, "det": Look.DETERMINISTIC}.get(
        core(t.distribution)[0].family, Look.GENERAL
    )


# --- frames ---------------------------------------------------------------------------------------


def _frames(own: Class, instances: Mapping[str, str]) -> tuple[Frame, ...]:
    """From the outermost on: for each part of the dotted name the plates of its new indices, then
    the instance that it is.
    """
    found: list[Frame] = []
    seen: set[Variable] = set()
    shown, parts = own.name.split("."), own.members[0].split(".")
    at = 0
    for n in range(len(parts)):
        here = len(indices(parts[n]))
        for slot in own.slots[at : at + here]:
            if isinstance(slot, Variable) and slot not in seen:
                seen.add(slot)
                found.append(_plate(slot))
        at += here
        component = instances.get(".".join(parts[: n + 1]))
        if component is not None:
            members = tuple(
                dict.fromkeys(".".join(name.split(".")[: n + 1]) for name in own.members)
            )
            found.append(
                Frame(
                    FrameKind.COMPONENT,
                    ".".join(shown[: n + 1]),
                    component,
                    (members,),
                    len(members),
                )
            )
    return tuple(found)


def _plate(variable: Variable) -> Frame:
    n = len(variable.values)
    return Frame(
        FrameKind.PLATE, f"{variable.letter} = {range_text(variable.values)}", f"× {n}", (), n
    )


def range_text(values: Indices) -> str:
    """``1..4``, or the values one by one where they are no range."""
    if len(values) > 2 and values == tuple(range(values[0], values[-1] + 1)):
        return f"{values[0]}..{values[-1]}"
    return (
        ", ".join(map(str, values))
        if len(values) <= 6
        else f"{values[0]}, {values[1]}, …, {values[-1]}"
    )


def _link_frame(
    members: Sequence[Transition],
    own: Class,
    known: Mapping[Key, Class],
    over: Sequence[Link],
    units: Units,
) -> Frame:
    """Round the transfers over one link, or over the same several."""
    paths = zip(
        *(t.transfer.links for t in members if isinstance(t, Timed) and t.transfer), strict=True
    )
    names = ", ".join(common(path, own.slots, own.indices) for path in paths)
    capacities = ", ".join(dict.fromkeys(capacity_text(link, units) for link in over))
    used = tuple(known["link", link.name].members for link in over)
    return Frame(FrameKind.LINK, names, capacities, used, len(known["link", over[0].name].members))


def _tidied(nodes: Sequence[Node]) -> tuple[Node, ...]:
    """Frames that tell nothing are left out: components of one node, and plates round one node,
    which then says itself how many it is.
    """
    held = Counter(node.frames[: n + 1] for node in nodes for n in range(len(node.frames)))
    found = []
    for node in nodes:
        kept = tuple(
            f
            for n, f in enumerate(node.frames)
            if f.kind is FrameKind.LINK or held[node.frames[: n + 1]] > 1
        )
        found.append(replace(node, frames=kept, label=_label(node, kept)))
    return tuple(found)


def _label(node: Node, frames: Sequence[Frame]) -> str:
    """The name as seen inside its frames: without that of its component, and with the values of
    indices that no plate tells.
    """
    inside = next((f.title for f in reversed(frames) if f.kind is FrameKind.COMPONENT), None)
    name = node.label if inside is None else node.label.removeprefix(f"{inside}.")
    alone = [f for f in node.frames if f.kind is FrameKind.PLATE and f not in frames]
    return name + "".join(f", {f.title}" for f in alone)


# --- arcs -----------------------------------------------------------------------------------------


def _lines(
    drawn: Iterable[tuple[Transition, Class]],
    transitions: Mapping[str, Transition],
    known: Mapping[Key, Class],
    number: Mapping[Key, int],
) -> Iterator[Line]:
    """The arcs of all members of a class, drawn as one where they lead to the same class and say
    the same.
    """
    for first, own in drawn:
        found: dict[tuple[int, ArcKind, str], list[tuple[str, Arc]]] = defaultdict(list)
        for name in own.members:
            for arc in transitions[name].arcs:
                found[number["place", arc.place], arc.kind, pattern(_multiplicity(arc))].append(
                    (name, arc)
                )
        for (place, kind, _), arcs in found.items():
            other = known["place", arcs[0][1].place]
            multiplicity = _common_multiplicity(own, other, arcs)
            for relation, members in _relations(own, other, arcs).items():
                yield Line(
                    kind,
                    number["transition", first.name],
                    place,
                    " ".join(filter(None, (multiplicity, relation))),
                    members,
                )


def _multiplicity(arc: Arc) -> str:
    return "" if arc.kind is ArcKind.FLUSH or arc.multiplicity == ONE else to_text(arc.multiplicity)


def _common_multiplicity(own: Class, place: Class, arcs: Sequence[tuple[str, Arc]]) -> str:
    """In terms of the transition's indices, or of the place's where there is one transition for all
    of them.
    """
    texts = [_multiplicity(arc) for _, arc in arcs]
    if len(own.members) > 1:
        return common(texts, own.slots, [indices(name) for name, _ in arcs])
    return common(texts, place.slots, [indices(arc.place) for _, arc in arcs])


def _relations(own: Class, place: Class, arcs: Sequence[tuple[str, Arc]]) -> dict[str, int]:
    """Which members of a place the members of a transition are connected to, with the number of
    arcs: "" for those of equal indices, or for each that there is; else by their index, ``[i+1]``
    for the next one.
    """
    xs, ys = [indices(name) for name, _ in arcs], [indices(arc.place) for _, arc in arcs]
    columns = [_column(own, slot, xs, [y[k] for y in ys]) for k, slot in enumerate(place.slots)]
    usual = tuple(slot.letter if isinstance(slot, Variable) else str(slot) for slot in place.slots)
    found = Counter(zip(*columns, strict=True)) if columns else Counter({(): len(arcs)})
    return {
        _some(own, place, n) if texts == usual else f"[{','.join(texts)}]": n
        for texts, n in found.items()
    }


def _some(own: Class, place: Class, n: int) -> str:
    """Nothing where each member is connected to all that agree with it in the common indices; else
    how many of them: ``4 of 8``.
    """
    shared = [
        (own.slots.index(slot), k)
        for k, slot in enumerate(place.slots)
        if isinstance(slot, Variable) and slot in own.slots
    ]
    first = own.indices[0]
    agreeing = sum(all(first[s] == y[k] for s, k in shared) for y in place.indices)
    each = n // len(own.members)
    return f"{each} of {agreeing}" if each < agreeing else ""


def _column(
    own: Class, slot: Variable | int, xs: Sequence[Indices], values: Sequence[int]
) -> list[str]:
    """An index of the place, for each arc, in terms of those of the transition."""
    if not isinstance(slot, Variable):
        return [str(slot)] * len(values)
    equal = [
        s
        for k, s in enumerate(own.slots)
        if isinstance(s, Variable) and all(x[k] == v for x, v in zip(xs, values, strict=True))
    ]
    if equal or slot not in own.slots:
        return [(slot if slot in equal or not equal else equal[0]).letter] * len(values)
    k, n = own.slots.index(slot), len(slot.values)
    steps = [
        (slot.values.index(v) - slot.values.index(x[k])) % n
        for x, v in zip(xs, values, strict=True)
    ]
    if n > 2 and len(set(steps)) >= n - 1:
        return [range_text(slot.values) if 0 in steps else f"≠{slot.letter}"] * len(values)
    return [stepped(slot.letter, step, n) for step in steps]
