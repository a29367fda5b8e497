"""Import of place/transition nets from PNML (ISO/IEC 15909-2), 2009 grammar or older.

Pages, reference nodes, capacities and inhibitor, test and reset arcs are supported. PIPE's token
classes and symmetric nets are unfolded. Other high-level features and timed arcs are rejected.

Timing is read from PIPE's labels, from spn's own extension, and from the ``StochasticPetriNet`` extension of ProM and PM4Py.
Transitions without timing become single-server exponential transitions of rate 1, with a warning.

Unnamed nodes use their ID, and duplicate names get it as a suffix: ``buffer (p2)``. An ID that
differs from the name is kept in ``doc``.
"""

import re
import unicodedata
from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from spn.core.distributions.factory import distribution
from spn.core.errors import NO_TIMES, DataError, make_error, suggest_closest
from spn.core.expr.nodes import ONE, Node, Tokens, call, constant
from spn.core.figure import Figure
from spn.core.formatting import count, list_first
from spn.core.grouping import group_pairs
from spn.core.model import Model
from spn.core.net.model import INFINITE, Arc, ArcKind, Immediate, Memory, Place, Timed, Transition
from spn.io.formats.arithmetic import ZERO, number, parse, total
from spn.io.formats.choice import Choice
from spn.io.formats.importer import (
    Importer,
    element_error,
    exponential,
    index_by,
    make_arcs,
    read_points,
    require_integer,
    select_net,
)
from spn.io.formats.pnml_symmetric import unfold
from spn.io.formats.xml import Element
from spn.io.formats.xml import parse as parse_xml

KINDS = {
    "normal": ArcKind.INPUT,
    "inhibitor": ArcKind.INHIBITOR,
    "inhibition": ArcKind.INHIBITOR,
    "test": ArcKind.TEST,
    "read": ArcKind.TEST,
    "reset": ArcKind.FLUSH,
    "flush": ArcKind.FLUSH,
}
HIGH_LEVEL = ("symmetric", "highlevel", "high-level", "hlpng", "hlcore", "coloured", "colored")
NODES = ("place", "transition", "referencePlace", "referenceTransition")
UNLIMITED = ("0", "inf", "infinity", "omega")  # as a capacity: PIPE writes 0
_CONTENT = (
    "page|module|place|transition|reference(Place|Transition)|arc|token(class)?|definition|labels"
    "|stategroup|finalmarkings|variables"
)
_LABELS = {
    "place": "initialMarking|capacity|finalMarking|complements",
    "transition": "orientation|rate|timed|infiniteServer|priority",
    "arc": "inscription|type|arctype|arcpath",
}
# The standard lets readers skip tool extensions, but some tools keep behaviour in them.
_BEHAVIOUR = re.compile(
    r"\b(rate|delay|time|timed|timing|duration|distribution|weight|priority|probability|guard"
    r"|capacity|n?servers?|inhibitor|stochastic|interval|mean)\b"
)
# Elements and attributes of extensions that only draw, identify or group nodes.
_COSMETIC = re.compile(
    r"tool|version|(localnode|uu)?id|name|label|comment|description|activity|[xy]"
    r"|\w*(graphics|position|colou?r|width|height)|layout|bounds|dimension|offset|font|angle"
    r"|rotation|orientation|display\w+|timeunit|place|(rate|marking)definition",
    re.IGNORECASE,
)
_STOCHASTIC = "StochasticPetriNet"
_PROPERTIES = {
    "distributionType",
    "distributionParameters",
    "priority",
    "weight",
    "trainingData",
    "invisible",
}
_FAMILIES = {
    "DETERMINISTIC": ("det", "value"),
    "EXPONENTIAL": ("exp", "mean"),
    "UNIFORM": ("uniform", "low", "high"),
    "NORMAL": ("normal", "mean", "sd"),
    "LOGNORMAL": ("lognormal", "mu", "sigma"),
    "GAMMA": ("gamma", "shape", "scale"),
}


def read(data: bytes, name: str, title: str, choice: Choice) -> Model:
    """Read the net with ID or name ``choice.net``, or the only net.

    ``name`` appears in diagnostics, and ``title`` is the default net name. Raises DataError if the
    file is not PNML and ModelError if the net is invalid.
    """
    root = parse_xml(data, name)
    if root.name != "pnml":
        raise make_error(
            DataError,
            "E0822",
            f"the file begins with <{root.name}>, not with <pnml>",
            span=root.span,
            help="is it a net in PNML?",
        )
    net = _select_net(root, choice.net)
    members = list(_members(net))
    for e in members:  # The extension of an export holds labels that the standard does not allow.
        e.children = [
            y for x in e.children for y in (x.children if x.get("tool") == "spn" else [x])
        ]
    # TAPAAL declares its symmetric nets as place/transition nets.
    if any(word in net.get("type").lower() for word in HIGH_LEVEL) or any(
        e.first("declaration") for e in members
    ):
        net = unfold(members)
    reader = _Reader(net, choice)
    reader.read_nodes()
    reader.restore_capacities()
    # The positions on different pages have nothing to do with each other.
    has_one_page = sum(any(x.name in NODES for x in e.children) for e in members) == 1
    reader.figures = {e.span.start: _read_figure(e, has_one_page) for e in members}
    return reader.build(_label(net, "name") or net.get("id") or title, net.span.source, net.span)


def settable(data: bytes, name: str, net: str) -> tuple[str, ...]:
    """Return the names of PIPE's parameters."""
    return tuple(_definitions(_select_net(parse_xml(data, name), net)))


def _read_figure(e: Element, has_points: bool) -> Figure:
    # PIPE stores the corner of a node, which lies 12 pixels above and to the left of its arcs' ends.
    points = read_points(e.all("arcpath"), -12, -12)[1:-1]
    points += read_points(x for x in e.inside("graphics") if x.name == "position")
    label = _label(e, "name") or e.get("id")
    if e.name == "arc":
        label = _label(e, "hlinscription") or _label(e, "inscription") or ""
    note = _label(e, "type") or _label(e, "condition") or ""
    return Figure(label, note, points if has_points else ())


def _select_net(root: Element, name: str) -> Element:
    nets = [e for e in (*root.children, *root.inside("module")) if e.name == "net"] or list(
        root.all("module")
    )
    return select_net(root, [(e, [e.get("id"), _label(e, "name") or ""]) for e in nets], name)


def _definitions(net: Element) -> dict[str, Element]:
    return {e.get("name") or e.get("id"): e for e in net.all("definition")}


class _Reader(Importer):
    """Converts the elements of one PNML net to a model."""

    def __init__(self, net: Element, choice: Choice) -> None:
        super().__init__(choice)
        self.net = net
        self.members = list(_members(net))
        self.settings = _stochastic_properties(net)
        self.nodes = index_by("id", (e for e in self.members if e.name in NODES))
        self.labels = {**self._unique_names("place"), **self._unique_names("transition")}
        used = (
            c
            for e in self.members
            for key in ("initialMarking", "inscription")
            for c in _by_class(_label(e, key) or "")
        )
        self.classes = list(dict.fromkeys(filter(None, used))) or ["Default"]
        self.priority_offset = int(
            any(_label(e, "priority") == "0" and _flag(e, "timed") is False for e in self.members)
        )
        self.shared_capacities: dict[str, int] = {}

    def _check_labels(self, e: Element) -> None:
        self.allow(
            e,
            f"name|graphics|toolspecific|description|label|tagged|{_LABELS.get(e.name, _CONTENT)}",
            "id|name|type|source|target|ref|invisible|.* .*",
        )
        for token in e.all("token"):
            if token.get("enabled") == "false" and token.get("id") in self.classes:
                self.lose(
                    f"the token class {token.get('id')} is disabled", token.span, "enables it"
                )
        if e.name == "place" and _label(e, "tagged") == "true":
            self.lose("tagged tokens are not supported", e.span)
        for extension in e.all("toolspecific"):
            tool = extension.get("tool")
            if tool == "nupn" or (tool == _STOCHASTIC and e.name in ("net", "transition")):
                continue
            if word := _find_behaviour(extension):
                self.lose(f"{word} in the extension of {tool} is not supported", extension.span)
            elif tool != "WoPeD" and (word := _find_unknown(extension)):
                problem = f"{word} in the extension of {tool} is unknown"
                if e.name in ("transition", "arc"):
                    self.lose(problem, extension.span)
                else:
                    self.warn(f"{problem} and is ignored", extension.span)

    def _unique_names(self, kind: str) -> dict[str, str]:
        """Map the IDs of places or transitions to unique names."""
        labels = {i: _label(e, "name") or i for i, e in self.nodes.items() if e.name == kind}
        labels = {
            i: " ".join(unicodedata.normalize("NFC", n).replace("`", "'").split()) or i
            for i, n in labels.items()
        }
        counts = Counter(labels.values())
        unique = {i: n if counts[n] == 1 else f"{n} ({i})" for i, n in labels.items()}
        final_counts = Counter(unique.values())
        return {i: n if final_counts[n] == 1 else i for i, n in unique.items()}

    def read_nodes(self) -> None:
        places = {i: e for i, e in self.nodes.items() if e.name == "place"}
        for i in places:
            counts = {c: Tokens(p) for c, p in self._instances(i).items()}
            self.names.terms.update({f"#{i},{c}": n for c, n in counts.items()})
            self.names.terms[f"#{i}"] = total(list(counts.values()))
        self.define_all(
            {n: (e.get("expression"), False, e.span) for n, e in _definitions(self.net).items()}
        )
        for i, e in places.items():
            self._add_place(i, e)
        arcs: dict[str, list[Arc]] = {i: [] for i in self.labels if i not in places}
        for e in self.members:
            if e.name == "arc":
                self._add_arc(e, arcs)
        for e in self.members:
            self._check_labels(e)
        self.transitions += [self._transition(i, tuple(a)) for i, a in arcs.items()]
        if untimed := sum(not _has_times(self.nodes[i]) for i in arcs):
            problem = f"the file gives no times for {count(untimed, 'transition')}"
            if self.choice.lossy:
                self.lose(
                    problem, self.net.span, "makes each a single exponential server of rate 1"
                )
            else:
                help = (
                    "export the net to a .spn file, and replace the rates of 1 there; with "
                    "--lossy (lossy=True in Python), they are used as they are"
                )
                self.warn(problem, self.net.span, NO_TIMES, help)
        if renamed := sorted(
            n for i, n in self.labels.items() if n == f"{_label(self.nodes[i], 'name')} ({i})"
        ):
            excerpt = list_first(renamed, 3)
            self.warn(
                f"several nodes share a name and are distinguished by their ids: {excerpt}",
                self.net.span,
                "W0502",
            )

    def restore_capacities(self) -> None:
        """Replace each place that an export added for a capacity, unless its arcs were edited.

        As a place, it would also limit the number of servers that are busy.
        """
        places = {p.name: p for p in self.places}
        marked = {i: _label(e, "complements") or "" for i, e in self.nodes.items()}
        names = {self.labels[i]: self.labels.get(j, "") for i, j in marked.items() if j}
        users = group_pairs((a.place, t) for t in self.transitions for a in t.arcs)
        for room, name in names.items():
            affected = (*users.get(room, ()), *users.get(name, ()))
            if {room, name} <= places.keys() and all(_keeps_sum(t, room, name) for t in affected):
                capacity = places[name].initial + places.pop(room).initial
                places[name] = replace(places[name], capacity=capacity)
        self.places = list(places.values())
        self.transitions = [
            replace(t, arcs=tuple(a for a in t.arcs if a.place in places)) if names else t
            for t in self.transitions
        ]

    def _instances(self, place: str) -> dict[str, str]:
        """Return the name of a place's instance for each token class."""
        name = self.labels[place]
        return {c: f"{name}.{c}" if self.classes[1:] else name for c in self.classes}

    def _counts(
        self, place: str, e: Element, label: str, default: str, what: str
    ) -> dict[str, Node]:
        """Parse a marking or inscription into a token count for each instance of a place."""
        text = self._value(e, label, default)
        at = e.first(label) or e
        if text.startswith("["):
            raise element_error(
                "E0825",
                f"{what} is {text[:40]!r}, not an integer",
                at,
                "time intervals on arcs (timed-arc nets) are not read",
            )
        return {
            self._instances(place)[c or self.classes[0]]: parse(n, self.names, what, at.span)
            for c, n in _by_class(text).items()
        }

    def _value(self, e: Element, label: str, default: str) -> str:
        """Return the text of a label, or the name of the PIPE parameter that replaces it."""
        key = {"rate": "rateDefinition", "initialMarking": "markingDefinition"}.get(label, "")
        return next(
            (x.get(key) for x in e.all("toolspecific") if x.get(key)), _label(e, label) or default
        )

    def _add_place(self, node_id: str, e: Element) -> None:
        what = f"the initial marking of place {self.labels[node_id]}"
        marking = self._counts(node_id, e, "initialMarking", "0", what)
        limit = _label(e, "capacity") or "0"
        capacity = (
            None
            if limit.lower() in UNLIMITED
            else self.integer(
                limit.removeprefix("Default,"),
                f"the capacity of place {self.labels[node_id]}",
                e.span,
            )
        )
        if capacity and self.classes[1:]:
            self.shared_capacities[node_id] = capacity
        for name in self._instances(node_id).values():
            tokens = require_integer(
                marking.get(name, ZERO), what, (e.first("initialMarking") or e).span
            )
            self.places.append(
                Place(
                    name=name,
                    initial=tokens,
                    capacity=capacity,
                    doc=self._doc(node_id),
                    span=e.span,
                )
            )

    def _capacity_guard(self, arcs: tuple[Arc, ...]) -> Node | None:
        """Return the condition that a firing respects the capacities shared by token classes."""
        guard: Node | None = None
        for place, capacity in self.shared_capacities.items():
            added, removed = (
                [
                    a.multiplicity
                    for a in arcs
                    if a.kind is kind and a.place in self._instances(place).values()
                ]
                for kind in (ArcKind.OUTPUT, ArcKind.INPUT)
            )
            if added:
                fits = self.names.terms[f"#{place}"] + total(added) - total(removed) <= capacity
                guard = fits if guard is None else guard & fits
        return guard

    def _transition(self, node_id: str, arcs: tuple[Arc, ...]) -> Transition:
        name = self.labels[node_id]
        e = self.nodes[node_id]
        fields: dict[str, Any] = {
            "name": name,
            "arcs": arcs,
            "guard": self._capacity_guard(arcs),
            "doc": self._doc(node_id),
            "span": e.span,
        }
        if properties := _stochastic_properties(e):
            return self._stochastic(name, e, properties, fields)
        rate = parse(
            self._value(e, "rate", "" if e.first("rate") else "1"),
            self.names,
            f"the rate of {name}",
            (e.first("rate") or e).span,
        )
        if _flag(e, "timed") is False:
            priority = self.integer(_label(e, "priority") or "1", f"the priority of {name}", e.span)
            return Immediate(weight=rate, priority=priority + self.priority_offset, **fields)
        return exponential(rate, servers=INFINITE if _flag(e, "infiniteServer") else 1, **fields)

    def _stochastic(
        self, name: str, e: Element, properties: dict[str, str], fields: dict[str, Any]
    ) -> Transition:
        """Convert a transition with the ``StochasticPetriNet`` extension."""
        for key in sorted(properties.keys() - _PROPERTIES):
            self.lose(f"the property {key} of {name} is not supported", e.span)
        fields["weight"] = parse(
            properties.get("weight", "1"), self.names, f"the weight of {name}", e.span
        )
        fields["priority"] = 1 + self.integer(
            properties.get("priority", "0"), f"the priority of {name}", e.span
        )
        kind = properties.get("distributionType", "")
        policy = self.settings.get("executionPolicy", "enabling").lower()
        if "resampling" in policy:  # every firing restarts all clocks
            fields["resets"] = tuple(
                self.labels[i]
                for i, x in self.nodes.items()
                if _stochastic_properties(x).get("distributionType", "IMMEDIATE") != "IMMEDIATE"
                and x is not e
            )
        if kind == "IMMEDIATE":
            return Immediate(**fields)
        if "age" in policy:
            fields["memory"] = Memory.RESUME
        elif "enabling" not in policy and "resampling" not in policy:
            self.lose(
                f"the execution policy {policy!r} is not supported",
                self.net.span,
                "uses a race with enabling memory",
            )
        family, *keys = _FAMILIES.get(kind, ("",))
        texts = properties.get("distributionParameters", "").strip(";").split(";")
        if len(keys) != len(texts):
            return Timed(distribution=self.lose_distribution(name, kind, e.span), **fields)
        values = [number(x, self.names, f"a parameter of {name}", e.span) for x in texts]
        # PM4Py writes a rate where ProM writes a mean, and a width where ProM writes an upper end.
        # PM4Py has always written version 0.2, with "invisible" and without the net's settings.
        versions = {x.get("version") for x in e.all("toolspecific") if x.get("tool") == _STOCHASTIC}
        from_prom = self.settings or "trainingData" in properties or "0.1" in versions
        if not from_prom and "invisible" in properties:
            if family == "exp":
                keys = ["rate"]
            elif family == "uniform":
                values[1] += values[0]
        elif (
            not from_prom
            and (kind, values[0]) not in (("EXPONENTIAL", 1), ("UNIFORM", 0))
            and family in ("exp", "uniform")
        ):
            self.lose(
                f"ProM and PM4Py read the {kind} parameters of {name} differently",
                e.span,
                f"reads them as {' and '.join(keys)}, like ProM",
            )
        # Both tools draw a negative normal delay again, which is the truncation of our `normal`.
        return Timed(
            distribution=distribution(family, **dict(zip(keys, values, strict=True))), **fields
        )

    def _doc(self, node_id: str) -> str:
        return "" if self.labels[node_id] == node_id else f"id {node_id}"

    # --- arcs

    def _add_arc(self, e: Element, arcs: dict[str, list[Arc]]) -> None:
        ends = [self._end(e, side) for side in ("source", "target")]
        kinds = [self.nodes[i].name for i in ends]
        if sorted(kinds) != ["place", "transition"]:
            raise element_error(
                "E0826", f"an arc joins two {kinds[0]}s; it must join a place and a transition", e
            )
        to_transition = kinds[0] == "place"
        place, transition = ends if to_transition else reversed(ends)
        kind = self._kind(e, to_transition)
        what = f"the weight of the arc between {self.labels[place]} and {self.labels[transition]}"
        counts = self._counts(
            place, e, "inscription", "0" if kind is ArcKind.INHIBITOR else "1", what
        )
        if kind is ArcKind.FLUSH or (kind is ArcKind.INHIBITOR and set(counts.values()) == {ZERO}):
            counts = dict.fromkeys(self._instances(place).values(), ONE)  # applies to every class
        if ZERO in counts.values() and any(x.name == "text" for x in e.inside("inscription")):
            raise element_error("E0404", f"{what} is 0; standard PNML requires at least 1", e)
        counts = {p: call("floor", n) if constant(n) is None else n for p, n in counts.items()}
        arcs[transition] += make_arcs(kind, counts, what, e.span)

    def _kind(self, e: Element, to_transition: bool) -> ArcKind:
        kind_name = (
            e.attributes.get("type") or _label(e, "type") or _label(e, "arctype") or "normal"
        )
        kind = KINDS.get(kind_name.strip().lower())
        if kind is None:
            raise element_error(
                "E0827",
                f"arcs of the kind {kind_name!r} are not read",
                e,
                f"supported: {', '.join(sorted(set(KINDS)))}",
            )
        if kind is ArcKind.INPUT:
            return kind if to_transition else ArcKind.OUTPUT
        if not to_transition:
            raise element_error(
                "E0826",
                f"the {kind_name} arc goes from a transition to a place; it must go the other way",
                e,
            )
        return kind

    def _end(self, e: Element, side: str) -> str:
        """Resolve one end of an arc to a node ID, following reference nodes."""
        node_id = e.attributes.get(side, "").strip()
        if not node_id:
            raise element_error("E0824", f"an arc has no {side}", e)
        visited: set[str] = set()
        while True:
            node = self.nodes.get(node_id)
            if node is None:
                raise element_error(
                    "E0824",
                    f"there is no node {node_id}, the {side} of this arc",
                    e,
                    suggest_closest(node_id, self.nodes),
                )
            if node.name in ("place", "transition"):
                return node_id
            if node_id in visited:
                raise element_error(
                    "E0826",
                    f"the references {' -> '.join([*sorted(visited), node_id])} go round in a "
                    "circle",
                    node,
                )
            visited.add(node_id)
            node_id = node.attributes.get("ref", "").strip()


def _keeps_sum(t: Transition, room: str, place: str) -> bool:
    """Return whether a transition only moves the tokens of `room` as a capacity of `place` does."""
    signs = {ArcKind.INPUT: -1, ArcKind.OUTPUT: 1}
    own = [a for a in t.arcs if a.place == room]
    moves = own + [a for a in t.arcs if a.place == place and a.kind is not ArcKind.INHIBITOR]
    if len(own) > 1 or any(a.kind not in signs for a in moves):
        return False
    return sum(signs[a.kind] * (constant(a.multiplicity) or 0) for a in moves) == 0


def _members(net: Element) -> Iterator[Element]:
    """Yield a net and its pages, nodes and arcs in document order, skipping extensions."""
    yield net
    for e in net.children:
        if e.space in ("", net.space) and e.name in (*NODES, "arc", "page", "module"):
            yield from _members(e)


def _label(e: Element, name: str) -> str | None:
    """Return a label's ``<text>``, or its ``value``, an element or attribute, in older files."""
    label = e.first(name)
    if label is None:
        return None
    holder = label.first("token") or label
    inside = holder.first("text") or holder.first("value")
    return (
        inside.text if inside is not None else label.attributes.get("value", label.text)
    ).strip()


def _by_class(text: str) -> dict[str, str]:
    """Split PIPE's ``Red,1,Blue,2``. A plain count has the class ""."""
    parts = [part.strip() for part in re.split(r",(?![^(]*\))", text)]
    if len(parts) % 2 or parts[0].isdecimal():
        return {"": text}
    return dict(zip(parts[::2], parts[1::2], strict=True))


def _stochastic_properties(e: Element) -> dict[str, str]:
    return {
        p.get("key"): p.text.strip()
        for x in e.all("toolspecific")
        if x.get("tool") == _STOCHASTIC
        for p in x.children
    }


def _find_behaviour(e: Element) -> str:
    """Return a word in a tool extension that indicates timing or firing rules, or ""."""
    names = " ".join([e.name, e.get("key"), *(a for a in e.attributes if a != "rateDefinition")])
    match = _BEHAVIOUR.search(re.sub(r"(?<=[a-z])(?=[A-Z])|_", " ", names).lower())
    # WoPeD writes these defaults into every untimed net.
    if match and not re.fullmatch(
        r"time 0|probability 1.0|(timeUnit|display\w+) .*", f"{e.name} {e.text.strip()}"
    ):
        return match[0]
    return next(filter(None, map(_find_behaviour, e.children)), "")


def _find_unknown(extension: Element) -> str:
    """Return a part of a tool extension that is not known to be cosmetic, or ""."""
    names = [*extension.attributes, *(x.get("key") or x.name for x in extension.children)]
    return next((n for n in names if not _COSMETIC.fullmatch(n)), extension.text.strip()[:40])


def _has_times(e: Element) -> bool:
    return bool(e.first("rate") or e.first("timed") or _stochastic_properties(e))


def _flag(e: Element, label: str) -> bool | None:
    """Parse a boolean label, or return None if it is absent."""
    text = _label(e, label)
    if text is None:
        return None
    if text.lower() not in ("true", "false"):
        raise element_error(
            "E0825", f"{label} is {text!r}; it must be true or false", e.first(label) or e
        )
    return text.lower() == "true"
