"""Import of TimeNET's extended deterministic and stochastic Petri nets (eDSPN).

Unlike in GreatSPN, the ``delay`` of an exponential transition is its mean. Where the manual is
silent, the import follows the stationary analysis of TimeNET 4.5.

References
----------
A. Zimmermann, M. Knoke, TimeNET 4.0 User Manual, TU Berlin, Technical Report 2007-13.
"""

import re
from dataclasses import replace
from typing import Any

from spn.core.distributions.factory import distribution
from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import (
    ONE,
    Binary,
    BinaryOp,
    Node,
    Tokens,
    Unary,
    UnaryOp,
    call,
    constant,
    walk,
)
from spn.core.measure import Average, Throughput
from spn.core.model import Model
from spn.core.net.model import (
    INFINITE,
    Arc,
    ArcKind,
    Immediate,
    Memory,
    Net,
    Place,
    Timed,
    Transition,
)
from spn.io.formats.arithmetic import ZERO, number, parse, split_call
from spn.io.formats.choice import Choice
from spn.io.formats.importer import Importer, element_error, exponential, index_by, make_arcs
from spn.io.formats.xml import Element
from spn.io.formats.xml import parse as parse_xml
from spn.structural.refills import find_restarted_clocks

_ELEMENTS = (
    "place|(exponential|immediate|deterministic|general)Transition|arc|inhibit|definition|measure"
)
_ATTRIBUTES = (
    "id|type|delay|serverType|preemptionPolicy|DTSPNpriority|priority|weight|enablingFunction"
)
_POLICIES: dict[str, tuple[str, dict[str, Any]]] = {
    "serverType": ("servers", {"ExclusiveServer": 1, "InfiniteServer": INFINITE}),
    "preemptionPolicy": ("memory", {"PRD": Memory.RESTART, "PRS": Memory.RESUME}),
}
_ARITHMETIC = (BinaryOp.ADD, BinaryOp.SUB, BinaryOp.MUL, BinaryOp.DIV, BinaryOp.POW)
_FAMILIES = {("UNIFORM", 2): "uniform", ("DETERMINISTIC", 1): "det"}


def read(data: bytes, name: str, title: str, choice: Choice) -> Model:
    """Read an eDSPN. Other net classes raise ModelError (E0823)."""
    root = parse_xml(data, name)
    reader = Importer(choice)
    if root.get("netclass") != "eDSPN":
        message = f"this TimeNET net is of class {root.get('netclass')}; only eDSPN is read"
        raise element_error("E0823", message, root)
    reader.allow(root, f"{_ELEMENTS}|comment|graphics")
    nodes = index_by("id", (e for e in root.children if e.name.endswith(("place", "Transition"))))
    places = {i: _text(e, "label") or i for i, e in nodes.items() if e.name == "place"}
    reader.names.terms.update({f"#{p}": Tokens(p) for p in places.values()})
    definitions = index_by("name", root.all("definition"))
    reader.define_all({n: (e.get("expression"), False, e.span) for n, e in definitions.items()})
    for i, place in places.items():
        e = nodes[i]
        reader.allow(e, "graphics|label", "id|type|initialMarking")
        tokens = reader.integer(e.get("initialMarking") or "0", f"the marking of {place}", e.span)
        reader.places.append(Place(name=place, initial=tokens, span=e.span))
    arcs: dict[str, list[Arc]] = {i: [] for i in nodes if i not in places}
    for e in (*root.all("arc"), *root.all("inhibit")):
        reader.allow(e, "graphics|inscription|handle", "id|type|fromNode|toNode")
        place = e.get("fromNode")
        transition = e.get("toNode")
        kind = ArcKind.INPUT if e.name == "arc" else ArcKind.INHIBITOR
        if place in arcs and e.name == "arc":
            place, transition, kind = transition, place, ArcKind.OUTPUT
        if place not in places or transition not in arcs:
            raise element_error("E0826", "this arc does not join a place and a transition", e)
        what = f"the multiplicity of the arc at {places[place]}"
        n = parse(_text(e, "inscription") or "1", reader.names, what, e.span)
        n = call("floor", n) if constant(n) is None else n
        arcs[transition] += make_arcs(kind, {places[place]: n}, what, e.span)
    reader.transitions += [_transition(reader, nodes[i], tuple(a)) for i, a in arcs.items()]
    for t in reader.transitions:
        reader.names.terms.setdefault(f"#{t.name}", Throughput(t.name))
    for label, e in index_by("name", root.all("measure")).items():
        text = e.get("expression")
        reader.add_measure(label, text, e.span, convert=None if "{" in text else _average_terms)
    net = Net(places=tuple(reader.places), transitions=tuple(reader.transitions))
    for t in find_restarted_clocks(net):
        reader.lose(
            f"the token of {t.name} can be taken and replaced in one instant, and TimeNET then "
            "continues the delay, which spn does only if one transition takes and returns the token",
            t.span,
            "starts a new delay",
        )
    return reader.build(title, root.span.source, root.span)


def settable(data: bytes, name: str, net: str) -> tuple[str, ...]:
    """Return the names of the definitions."""
    return tuple(e.get("name") for e in parse_xml(data, name).all("definition"))


def _average_terms(node: Node) -> Node:
    """Convert a measure without ``P{}`` or ``E{}``, in which each count or condition is averaged."""
    if isinstance(node, Binary) and node.op in _ARITHMETIC:
        return replace(node, left=_average_terms(node.left), right=_average_terms(node.right))
    if isinstance(node, Unary) and node.op is UnaryOp.NEGATE:
        return replace(node, operand=_average_terms(node.operand))
    has_throughput = any(isinstance(n, Throughput) for n in walk(node))
    return node if has_throughput or constant(node) is not None else Average(node)


def _text(e: Element, label: str) -> str:
    return next((child.get("text") for child in e.all(label)), "")


def _transition(reader: Importer, e: Element, arcs: tuple[Arc, ...]) -> Transition:
    reader.allow(e, "graphics|label", _ATTRIBUTES)
    name = _text(e, "label") or e.get("id")
    fields: dict[str, Any] = {"name": name, "arcs": arcs, "span": e.span}
    for key, field in (("enablingFunction", "guard"), ("weight", "weight")):
        if e.get(key):
            fields[field] = parse(e.get(key), reader.names, f"the {field} of {name}", e.span)
    fields["priority"] = reader.integer(
        e.get("priority", "1"), f"the priority of {name}", e.span, 1
    )
    if e.name == "immediateTransition":
        return Immediate(**fields)
    for key, (field, options) in _POLICIES.items():
        if e.get(key) in options:
            fields[field] = options[e.get(key)]
        elif e.get(key):
            reader.lose(f"the {key} {e.get(key)} of {name} is not supported", e.span)
    default = "UNIFORM(0, 1)" if e.name == "generalTransition" else "1"
    delay = e.get("delay", default).rstrip("; ")
    what = f"the delay of {name}"
    if e.name == "exponentialTransition":
        if wrapped := re.fullmatch(r"EXP\(([^()]*)\)", delay):
            delay = wrapped[1].strip()
        mean = parse(delay, reader.names, what, e.span)
        if mean == ZERO:
            raise element_error("E0825", f"{what} is 0; it must be a positive number", e)
        if fields.get("servers", 1) != 1 and not re.fullmatch(r"\w+|[\d.]+([eE][+-]?\d+)?", delay):
            fields["servers"] = 1
            reader.warn(f"{what} is an expression, so {name} has one server as in TimeNET", e.span)
        return exponential(fold(ONE / mean), **fields)
    if e.name == "deterministicTransition" and "#" in delay:
        speed = fold(ONE / parse(delay, reader.names, what, e.span))
        return Timed(distribution=distribution("det", 1), speed=speed, **fields)
    label, arguments = (
        ("DETERMINISTIC", [delay]) if e.name == "deterministicTransition" else split_call(delay)
    )
    if family := _FAMILIES.get((label.upper(), len(arguments))):
        values = (number(a, reader.names, what, e.span) for a in arguments)
        return Timed(distribution=distribution(family, *values), **fields)
    return Timed(distribution=reader.lose_distribution(name, delay, e.span), **fields)
