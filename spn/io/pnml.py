"""Import of place/transition nets from PNML (ISO/IEC 15909-2), 2009 grammar or older.

Pages, reference nodes, capacities and inhibitor, test and reset arcs are supported. Graphics and
``toolspecific`` elements are ignored. Coloured and timed-arc nets are rejected.

Timing is read from PIPE's labels (``timed``, ``rate``, ``infiniteServer``, ``priority``). Other
transitions become single-server exponential transitions of rate 1, with a warning.

Unnamed nodes use their ID, and duplicate names get it as a suffix: ``buffer (p2)``. An ID that
differs from the name is kept in ``doc``.
"""

from __future__ import annotations

import math
import unicodedata
from collections import Counter
from collections.abc import Iterator
from fractions import Fraction

from spn.core.distributions.exponential import Exponential
from spn.core.errors import (
    DataError,
    Diagnostic,
    ModelError,
    Severity,
    SpnError,
    closest_match,
    make_error,
)
from spn.core.expr.nodes import Number
from spn.core.formatting import count
from spn.core.model import Model
from spn.core.net.check import check
from spn.core.net.model import (
    INFINITE,
    Arc,
    ArcKind,
    Immediate,
    Net,
    Place,
    Servers,
    Timed,
    Transition,
)
from spn.io.xml import Element, parse

MAX_TOKENS = 2**63 - 1
KINDS = {
    "normal": ArcKind.INPUT,
    "inhibitor": ArcKind.INHIBITOR,
    "test": ArcKind.TEST,
    "read": ArcKind.TEST,
    "reset": ArcKind.FLUSH,
    "flush": ArcKind.FLUSH,
}
HIGH_LEVEL = ("symmetric", "highlevel", "high-level", "hlpng", "hlcore", "coloured", "colored")
NODES = ("place", "transition", "referencePlace", "referenceTransition")
UNLIMITED = ("0", "inf", "infinity", "omega")  # as a capacity: PIPE writes 0


def read(data: bytes, name: str, title: str, net: str = "") -> Model:
    """Read the net with ID or name ``net``, or the only net.

    ``name`` appears in diagnostics, and ``title`` is the default net name. Raises DataError if the
    file is not PNML and ModelError if the net is invalid.
    """
    root = parse(data, name)
    if root.name != "pnml":
        raise make_error(
            DataError,
            "E0822",
            f"the file begins with <{root.name}>, not with <pnml>",
            span=root.span,
            help="is it a net in PNML?",
        )
    return _Net(_select_net(root, net), title).model()


def _select_net(root: Element, name: str) -> Element:
    """Select the named net, or the only one."""
    nets = list(root.all("net"))
    if name:
        net_ids = [e.attributes.get("id", "") for e in nets]
        nets = [e for e in nets if name in (e.attributes.get("id", ""), _label(e, "name"))]
        if len(nets) != 1:
            what = (
                f"{len(nets)} nets are called {name}"
                if nets
                else f"there is no net {name} in this file"
            )
            raise make_error(
                DataError, "E0830", what, span=root.span, help=f"there are {', '.join(net_ids)}"
            )
    if not nets:
        raise make_error(DataError, "E0822", "there is no <net> in this file", span=root.span)
    if len(nets) > 1:
        help = (
            "say which one after the name of the file: "
            f"{root.span.source.name}#{nets[0].attributes.get('id', '')}"
        )
        raise make_error(
            DataError,
            "E0822",
            f"there are {len(nets)} nets in this file; which one is meant?",
            span=nets[1].span,
            help=help,
        )
    kind = nets[0].attributes.get("type", "")
    if any(word in kind.lower() for word in HIGH_LEVEL):
        help = "unfold it into a place/transition net first"
        raise make_error(
            ModelError,
            "E0823",
            f"this net is of type {kind}; only place/transition nets are read",
            span=nets[0].span,
            help=help,
        )
    return nets[0]


class _Net:
    """Converts the elements of one PNML net to a model."""

    def __init__(self, net: Element, title: str) -> None:
        self.net, self.title = net, title
        self.nodes: dict[str, Element] = {}
        self.arcs: list[Element] = []
        self.seen: dict[str, Element] = {}
        for element in _members(net):
            self._register(element)
        self.names = {**self._unique_names("place"), **self._unique_names("transition")}

    def _register(self, element: Element) -> None:
        node_id = element.attributes.get("id", "").strip()
        if element.name in NODES:
            if not node_id:
                raise _model_error(
                    "E0824",
                    f"a {element.name} has no id",
                    element,
                    'write <place id="…">; arcs name it',
                )
            if node_id in self.seen:
                raise _model_error(
                    "E0824", f"the id {node_id} is used twice", element, "ids are unique in a file"
                )
            self.nodes[node_id] = element
        if node_id:
            self.seen.setdefault(node_id, element)
        if element.name == "arc":
            self.arcs.append(element)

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

    def model(self) -> Model:
        arcs: dict[str, list[Arc]] = {
            i: [] for i, e in self.nodes.items() if e.name == "transition"
        }
        for element in self.arcs:
            transition, arc = self._arc(element)
            arcs[transition].append(arc)
        places = tuple(self._place(i, e) for i, e in self.nodes.items() if e.name == "place")
        transitions = tuple(
            self._transition(i, e, tuple(arcs[i]))
            for i, e in self.nodes.items()
            if e.name == "transition"
        )
        name = _label(self.net, "name") or self.net.attributes.get("id") or self.title
        net = Net(name=name, places=places, transitions=transitions, span=self.net.span)
        problems = check(net)
        if problems:
            raise ModelError(*problems)
        n_untimed = sum(not _has_times(e) for e in self.nodes.values() if e.name == "transition")
        return Model(
            name=name,
            net=net,
            unitless=True,
            warnings=tuple(self._warnings(n_untimed)),
            source=self.net.span.source,
        )

    def _place(self, node_id: str, e: Element) -> Place:
        name = self.names[node_id]
        tokens = _number(e, "initialMarking", f"the initial marking of place {name}", 0)
        capacity = (
            None
            if (_label(e, "capacity") or "0").lower() in UNLIMITED
            else _number(e, "capacity", f"the capacity of place {name}", 0)
        )
        return Place(
            name=name, initial=tokens, capacity=capacity, doc=self._doc(node_id), span=e.span
        )

    def _transition(self, node_id: str, e: Element, arcs: tuple[Arc, ...]) -> Transition:
        name, doc = self.names[node_id], self._doc(node_id)
        rate = _rate(e, name)
        if _flag(e, "timed") is False:
            priority = _number(e, "priority", f"the priority of {name}", 1)
            return Immediate(
                name=name,
                arcs=arcs,
                weight=Number(rate),
                priority=max(1, priority),
                doc=doc,
                span=e.span,
            )
        servers: Servers = INFINITE if _flag(e, "infiniteServer") else 1
        return Timed(
            name=name,
            distribution=Exponential(rate=float(rate)),
            servers=servers,
            arcs=arcs,
            doc=doc,
            span=e.span,
        )

    def _doc(self, node_id: str) -> str:
        return "" if self.names[node_id] == node_id else f"id {node_id}"

    def _warnings(self, n_untimed: int) -> Iterator[Diagnostic]:
        if n_untimed:
            yield Diagnostic(
                code="W0501",
                message=f"the file gives no times for {count(n_untimed, 'transition')}: taken to "
                "be "
                "exponential of rate 1 with a single server",
                span=self.net.span,
                help="what depends on time (throughput, mean tokens) is that of this "
                "assumption; the structure and the markings are not",
                severity=Severity.WARNING,
            )
        renamed = sorted(
            n for i, n in self.names.items() if n == f"{_label(self.nodes[i], 'name')} ({i})"
        )
        if renamed:
            excerpt = ", ".join(renamed[:3]) + (
                f" and {len(renamed) - 3} more" if len(renamed) > 3 else ""
            )
            yield Diagnostic(
                code="W0502",
                message=f"several nodes have one name; their ids tell them apart: {excerpt}",
                span=self.net.span,
                severity=Severity.WARNING,
            )

    # --- arcs

    def _arc(self, e: Element) -> tuple[str, Arc]:
        """Return the ID of an arc's transition and the converted arc."""
        ends = [self._end(e, side) for side in ("source", "target")]
        kinds = [self.nodes[i].name for i in ends]
        if sorted(kinds) != ["place", "transition"]:
            raise _model_error(
                "E0826", f"an arc joins two {kinds[0]}s; it must join a place and a transition", e
            )
        to_transition = kinds[0] == "place"
        place, transition = ends if to_transition else reversed(ends)
        kind = self._kind(e, to_transition)
        what = f"the weight of the arc between {self.names[place]} and {self.names[transition]}"
        weight = Number(Fraction(_number(e, "inscription", what, 1)))
        return transition, Arc(kind=kind, place=self.names[place], multiplicity=weight, span=e.span)

    def _kind(self, e: Element, to_transition: bool) -> ArcKind:
        kind_name = e.attributes.get("type") or _kind_text(e) or "normal"
        kind = KINDS.get(kind_name.strip().lower())
        if kind is None:
            raise _model_error(
                "E0827",
                f"arcs of the kind {kind_name!r} are not read",
                e,
                f"supported: {', '.join(sorted(set(KINDS)))}",
            )
        if kind is ArcKind.INPUT:
            return kind if to_transition else ArcKind.OUTPUT
        if not to_transition:
            raise _model_error(
                "E0826",
                f"the {kind_name} arc goes from a transition to a place; it must go the other way",
                e,
            )
        return kind

    def _end(self, e: Element, side: str) -> str:
        """Resolve one end of an arc to a node ID, following reference nodes."""
        node_id = e.attributes.get(side, "").strip()
        if not node_id:
            raise _model_error("E0824", f"an arc has no {side}", e)
        visited: set[str] = set()
        while True:
            node = self.nodes.get(node_id)
            if node is None:
                suggestion = closest_match(node_id, self.nodes)
                raise _model_error(
                    "E0824",
                    f"there is no node {node_id}, the {side} of this arc",
                    e,
                    f"did you mean {suggestion}?" if suggestion else "",
                )
            if node.name in ("place", "transition"):
                return node_id
            if node_id in visited:
                raise _model_error(
                    "E0826",
                    f"the references {' -> '.join([*sorted(visited), node_id])} go round in a "
                    "circle",
                    node,
                )
            visited.add(node_id)
            node_id = node.attributes.get("ref", "").strip()


def _members(net: Element) -> Iterator[Element]:
    """Yield the nodes and arcs of all pages in document order, skipping extensions."""
    stack = [net]
    while stack:
        top = stack.pop()
        if top.name not in ("net", "page"):
            yield top
            continue
        stack.extend(
            reversed(
                [
                    c
                    for c in top.children
                    if c.space in ("", net.space) and c.name in (*NODES, "arc", "page")
                ]
            )
        )


def _label(e: Element, name: str) -> str | None:
    """Return a label's ``<text>``, or its ``<value>`` in older files."""
    label = e.first(name)
    if label is None:
        return None
    inside = label.first("text") or label.first("value")
    return (inside.text if inside is not None else label.text).strip()


def _kind_text(e: Element) -> str | None:
    """``<type value="inhibitor"/>`` (PIPE) or ``<arctype><text>inhibitor</text></arctype>``."""
    label = e.first("type")
    if label is not None:
        return label.attributes.get("value") or label.text.strip()
    return _label(e, "arctype")


def _number(e: Element, label: str, what: str, default: int) -> int:
    """Parse a non-negative integer label, also in PIPE's form ``Default,3``."""
    text = _label(e, label)
    if not text:
        return default
    digits = text.removeprefix("Default,").strip()
    at = e.first(label) or e
    if len(digits) > 40 or not digits.removeprefix("-").removeprefix("+").isdecimal():
        excerpt = digits if len(digits) <= 40 else f"{digits[:37]}…"
        raise _model_error(
            "E0825", f"{what} is {excerpt!r}, not an integer", at, _number_hint(digits)
        )
    number = int(digits)
    if not 0 <= number <= MAX_TOKENS:
        limit = "a count is never negative" if number < 0 else "at most 2^63 - 1 is counted"
        raise _model_error("E0825", f"{what} is {number}; {limit}", at)
    return number


def _number_hint(text: str) -> str:
    if "inf" in text or text.startswith("["):
        return "time intervals on arcs (timed-arc nets) are not read"
    return "" if not any(c.isalpha() for c in text) else "expressions and colours are not read"


def _has_times(e: Element) -> bool:
    return e.first("rate") is not None or e.first("timed") is not None


def _flag(e: Element, label: str) -> bool | None:
    """Parse a boolean label, or return None if it is absent."""
    text = _label(e, label)
    if text is None:
        return None
    if text.lower() not in ("true", "false"):
        raise _model_error(
            "E0825", f"{label} is {text!r}; it must be true or false", e.first(label) or e
        )
    return text.lower() == "true"


def _rate(e: Element, name: str) -> Fraction:
    """Parse a transition's rate or weight, which defaults to 1."""
    text = _label(e, "rate")
    if not text:
        return Fraction(1)
    try:
        size = float(text)
    except ValueError:
        size = math.nan
    if size == 0 and _flag(e, "timed") is False:
        return Fraction(0)
    # Check the range first, because Fraction would expand a huge exponent.
    if len(text) > 40 or not 0 < size < math.inf:
        raise _model_error(
            "E0825",
            f"the rate of {name} is {text[:40]!r}; it must be a positive number",
            e.first("rate") or e,
        )
    return Fraction(text)


def _model_error(code: str, message: str, e: Element, help: str = "") -> SpnError:
    return make_error(ModelError, code, message, span=e.span, help=help)
