"""Import and export of GreatSPN projects (PNPRO).

A project may contain several nets. ``<constant>`` and ``<template>`` elements become model
parameters. As in GreatSPN, an exponential transition's ``delay`` is its rate and ``nservers``
defaults to infinity. Immediate transitions have weights and priorities (highest first).

General transitions default to one server and support ``I[d]`` (constant), ``Uniform[a, b]``,
``Triangular[a, b]`` (symmetric) and ``Erlang[rate, stages]``, as defined by alphaFactory
(E. G. Amparore, https://github.com/amparore/alphaFactory). Other distributions, coloured nets and
fluid nets are rejected. Graphics are ignored.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from fractions import Fraction
from functools import partial
from xml.sax.saxutils import quoteattr

from spn.core.distributions.base import Distribution
from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.erlang import Erlang
from spn.core.distributions.exponential import Exponential
from spn.core.distributions.triangular import Triangular
from spn.core.distributions.uniform import Uniform
from spn.core.errors import (
    DataError,
    Diagnostic,
    ModelError,
    Severity,
    SpnError,
    closest_match,
    make_error,
)
from spn.core.expr.nodes import (
    ONE,
    Binary,
    BinaryOp,
    Call,
    Exact,
    Node,
    Number,
    Tokens,
    Unary,
    constant,
    walk,
)
from spn.core.expr.text import decimal, to_text
from spn.core.formatting import count
from spn.core.model import Model, Parameter
from spn.core.net.check import check
from spn.core.net.model import (
    INFINITE,
    Arc,
    ArcKind,
    Immediate,
    Memory,
    Net,
    Place,
    Servers,
    Timed,
    Transition,
)
from spn.core.source import Span
from spn.io.arithmetic import Names, number, parse, split_call
from spn.io.plain import (
    ExportedModel,
    capacities,
    constant_arcs,
    export_error,
    export_warning,
    identifiers,
    omission_warnings,
    rational,
    reject_transfers,
    rename_warnings,
    scale_of,
    without_tests,
)
from spn.io.xml import Element
from spn.io.xml import parse as parse_xml
from spn.structural.symmetry.trees import map_expression

MAX_INTEGER = 2**63 - 1
_OPERATORS = frozenset({BinaryOp.ADD, BinaryOp.SUB, BinaryOp.MUL, BinaryOp.DIV, BinaryOp.POW})
KINDS = {"INPUT": ArcKind.INPUT, "OUTPUT": ArcKind.OUTPUT, "INHIBITOR": ArcKind.INHIBITOR}


def read(
    data: bytes, name: str, title: str, net: str = "", values: Mapping[str, object] | None = None
) -> Model:
    """Read the net named ``net``, or the only net, with parameter overrides in ``values``.

    Raises DataError if the file is not a project (E0822) or the net is ambiguous (E0830), and
    ModelError if the net is invalid.
    """
    root = parse_xml(data, name)
    chosen = _select_net(root, net)
    return _Reader(chosen, title, values or {}, _count_formulas(root, chosen)).model(
        partial(_variant, data, name, title, net, values or {})
    )


def settable(data: bytes, name: str, net: str = "") -> tuple[str, ...]:
    """Return the names of a net's constants and templates."""
    return tuple(_label(e, "name") for e in _declarations(_select_net(parse_xml(data, name), net)))


def _variant(
    data: bytes,
    name: str,
    title: str,
    net: str,
    values: Mapping[str, object],
    overrides: Mapping[str, Exact],
) -> Model:
    return read(data, name, title, net, {**values, **overrides})


def _select_net(root: Element, name: str) -> Element:
    nets = [e for e in (root, *root.children) if e.name == "gspn"]
    if not nets:
        raise make_error(
            DataError, "E0822", "there is no net (<gspn>) in this project", span=root.span
        )
    net_names = [e.attributes.get("name", "") for e in nets]
    if name:
        matches = [e for e, n in zip(nets, net_names, strict=True) if n == name]
        if len(matches) == 1:
            return matches[0]
        suggestion = closest_match(name, net_names)
        help = (
            f"did you mean {suggestion}? " if suggestion else ""
        ) + f"there are {', '.join(net_names)}"
        what = (
            f"{len(matches)} nets are called {name}"
            if matches
            else f"there is no net {name} in this project"
        )
        raise make_error(DataError, "E0830", what, span=root.span, help=help)
    if len(nets) > 1:
        help = f"say which one after the name of the file: {root.span.source.name}#{net_names[0]}"
        raise make_error(
            DataError,
            "E0830",
            f"there are {len(nets)} nets in this project: {', '.join(net_names)}",
            span=nets[1].span,
            help=help,
        )
    return nets[0]


def _count_formulas(root: Element, net: Element) -> int:
    """Count the project's measure formulas for a net."""
    sections = (
        e
        for e in root.all("measures")
        if e.attributes.get("gspn-name") == net.attributes.get("name")
    )
    return sum(len(list(f.all("formula"))) for e in sections for f in e.all("formulas"))


def _declarations(net: Element) -> list[Element]:
    nodes = net.first("nodes")
    return [e for e in (nodes.children if nodes else []) if e.name in ("constant", "template")]


def _label(e: Element, key: str) -> str:
    return e.attributes.get(key, "").strip()


class _Reader:
    """Converts one net, evaluating its constants first."""

    def __init__(
        self, net: Element, title: str, overrides: Mapping[str, object], formulas: int
    ) -> None:
        self.net, self.title, self.formulas = net, title, formulas
        nodes, edges = net.first("nodes"), net.first("edges")
        self.nodes = nodes.children if nodes else []
        self.edges = list(edges.all("arc")) if edges else []
        self.warnings: list[Diagnostic] = []
        self.parameters: list[Parameter] = []
        self.values: dict[str, Exact] = {}
        self._constants(overrides)
        places = [_label(e, "name") for e in self.nodes if e.name == "place"]
        self.names = Names(values=self.values, places={p: p for p in places})
        self.node_kinds: dict[str, str] = {}
        for e in self.nodes:
            if e.name in ("place", "transition"):
                if (name := self._name(e)) in self.node_kinds:
                    raise _model_error(
                        "E0824",
                        f"the name {name} is used twice",
                        e,
                        "arcs name places and transitions: names are unique in a net",
                    )
                self.node_kinds[name] = e.name

    def _constants(self, overrides: Mapping[str, object]) -> None:
        declared = {_label(e, "name"): e for e in _declarations(self.net)}
        for name in overrides:
            if name not in declared:
                suggestion = closest_match(name, declared)
                available = f"there are {', '.join(declared)}" if declared else "it has none"
                raise make_error(
                    ModelError,
                    "E0828",
                    f"this net has no parameter {name}",
                    help=f"did you mean {suggestion}?" if suggestion else available,
                )
        for name, e in declared.items():
            self.values[name] = self._value(name, e, overrides.get(name))
            kind = (
                "count" if (_label(e, "consttype") or _label(e, "type")) == "INTEGER" else "number"
            )
            if kind == "count" and self.values[name] != int(self.values[name]):
                raise _model_error(
                    "E0831",
                    f"{name} is {float(self.values[name]):g}; it is declared as an integer",
                    e,
                )
            self.parameters.append(
                Parameter(
                    name=name,
                    kind=kind,
                    value=self.values[name],
                    given=name in overrides,
                    span=e.span,
                )
            )

    def _value(self, name: str, e: Element, override: object) -> Exact:
        names = Names(values=self.values, places={})
        if override is not None:
            text = (
                override
                if isinstance(override, str)
                else str(override)
                if isinstance(override, int | float | Fraction)
                else None
            )
            if text is None:
                raise make_error(
                    ModelError,
                    "E0831",
                    f"{name} is given as {type(override).__name__}; it must be a number",
                )
            return number(text, names, f"the value given for {name}")
        attribute = _label(e, "value")
        if not attribute:
            raise _model_error(
                "E0833",
                f"the parameter {name} has no value in the file",
                e,
                f"give it one: -p {name}=1",
            )
        return number(attribute, names, f"the constant {name}", e.span)

    def model(self, variant: partial[Model]) -> Model:
        self._reject_colours()
        name = _label(self.net, "name") or self.title
        arcs: dict[str, list[Arc]] = {
            n: [] for n, kind in self.node_kinds.items() if kind == "transition"
        }
        for e in self.edges:
            transition, arc = self._arc(e)
            arcs[transition].append(arc)
        places = tuple(self._place(e) for e in self.nodes if e.name == "place")
        transitions = tuple(
            self._transition(e, _inputs_first(arcs[_label(e, "name")]))
            for e in self.nodes
            if e.name == "transition"
        )
        net = Net(name=name, places=places, transitions=transitions, span=self.net.span)
        problems = check(net)
        if problems:
            raise ModelError(*problems)
        if self.formulas:
            self._warn(
                f"{count(self.formulas, 'formula')} of the project about this net "
                f"{'is' if self.formulas == 1 else 'are'} not read",
                self.net,
            )
        return Model(
            name=name,
            net=net,
            parameters=tuple(self.parameters),
            unitless=True,
            warnings=tuple(self.warnings),
            source=self.net.span.source,
            variant=variant if self.parameters else None,
        )

    def _reject_colours(self) -> None:
        for e in self.nodes:
            if e.name in ("color-class", "color-var") or (
                e.name == "place" and _label(e, "domain")
            ):
                raise _model_error(
                    "E0823",
                    f"the net is coloured ({e.name} {_label(e, 'name')})",
                    e,
                    "unfold it in GreatSPN first",
                )

    def _warn(self, message: str, e: Element, help: str = "") -> None:
        self.warnings.append(
            Diagnostic(
                code="W0503", message=message, span=e.span, help=help, severity=Severity.WARNING
            )
        )

    # --- nodes

    def _name(self, e: Element) -> str:
        name = _label(e, "name")
        if not name:
            raise _model_error("E0824", f"a {e.name} has no name", e)
        return name

    def _place(self, e: Element) -> Place:
        name = self._name(e)
        if _label(e, "type").upper() in ("CONTINUOUS", "FLUID"):
            raise _model_error(
                "E0832", f"place {name} is a fluid one", e, "only places that hold tokens are read"
            )
        initial = self._parse_integer(
            _label(e, "marking") or "0", f"the initial marking of place {name}", e
        )
        return Place(name=name, initial=initial, span=e.span)

    def _parse_integer(self, text: str, what: str, e: Element, minimum: int = 0) -> int:
        value = number(text, self.names, what, e.span)
        if not math.isfinite(value) or value != int(value) or not minimum <= value <= MAX_INTEGER:
            raise _model_error(
                "E0825", f"{what} is {float(value):g}; it must be an integer >= {minimum}", e
            )
        return int(value)

    def _transition(self, e: Element, arcs: tuple[Arc, ...]) -> Transition:
        name = self._name(e)
        if guard := _label(e, "guard"):
            raise _model_error(
                "E0832", f"{name} has a guard ({guard}), which belongs to coloured nets", e
            )
        kind = _label(e, "type").upper() or "EXP"
        if kind == "IMM":
            priority = self._parse_integer(
                _label(e, "priority") or "1", f"the priority of {name}", e, minimum=1
            )
            weight = self._positive(
                _label(e, "weight") or "1", f"the weight of {name}", e, zero=True
            )
            return Immediate(name=name, arcs=arcs, weight=weight, priority=priority, span=e.span)
        if kind == "GEN":
            servers = self._servers(_label(e, "nservers") or "1", name, e)
            return Timed(
                name=name,
                distribution=distribution(
                    _label(e, "delay") or "I[1]", self.names, f"the distribution of {name}", e.span
                ),
                arcs=arcs,
                servers=servers,
                span=e.span,
            )
        if kind != "EXP":
            raise _model_error(
                "E0832", f"{name} is of the type {kind}; EXP, IMM and GEN are read", e
            )
        return self._exponential(name, e, arcs)

    def _exponential(self, name: str, e: Element, arcs: tuple[Arc, ...]) -> Timed:
        rate = self._positive(_label(e, "delay") or "1", f"the rate of {name}", e)
        value, attribute = constant(rate), _label(e, "nservers")
        if value is not None:
            servers = self._servers(attribute or "Infinite", name, e)
            return Timed(
                name=name,
                distribution=Exponential(rate=float(value)),
                servers=servers,
                arcs=arcs,
                span=e.span,
            )
        if not attribute:
            self._warn(
                f"the rate of {name} depends on the marking: taken as its whole rate, with a "
                "single server",
                e,
                "set nservers",
            )
        return Timed(
            name=name,
            distribution=Exponential(rate=1.0),
            speed=rate,
            servers=self._servers(attribute or "1", name, e),
            arcs=arcs,
            span=e.span,
        )

    def _positive(self, text: str, what: str, e: Element, *, zero: bool = False) -> Node:
        expression = parse(text, self.names, what, e.span)
        value = constant(expression)
        if value is not None and not (0 < value < math.inf or (zero and value == 0)):
            raise _model_error(
                "E0825", f"{what} is {float(value):g}; it must be a positive number", e
            )
        return expression

    def _servers(self, text: str, name: str, e: Element) -> Servers:
        if text.lower() in ("infinite", "inf"):
            return INFINITE
        return self._parse_integer(text, f"the number of servers of {name}", e, minimum=1)

    # --- arcs

    def _arc(self, e: Element) -> tuple[str, Arc]:
        kind = (_label(e, "kind") or _label(e, "type")).upper()
        if kind not in KINDS:
            raise _model_error(
                "E0827",
                f"arcs of the kind {kind or '(none)'} are not read",
                e,
                f"supported: {', '.join(KINDS)}",
            )
        ends = {side: _label(e, side) for side in ("tail", "head")}
        place, transition = (
            (ends["head"], ends["tail"]) if kind == "OUTPUT" else (ends["tail"], ends["head"])
        )
        for name, expected_kind in ((place, "place"), (transition, "transition")):
            if self.node_kinds.get(name) != expected_kind:
                suggestion = closest_match(
                    name, [n for n, k in self.node_kinds.items() if k == expected_kind]
                )
                raise _model_error(
                    "E0824",
                    f"there is no {expected_kind} {name or '(without a name)'} for this arc",
                    e,
                    f"did you mean {suggestion}?" if suggestion else "",
                )
        what = f"the multiplicity of the arc between {place} and {transition}"
        weight = parse(
            _label(e, "mult") or _label(e, "multiplicity") or "1", self.names, what, e.span
        )
        if (value := constant(weight)) is not None and (value != int(value) or value < 1):
            raise _model_error(
                "E0825", f"{what} is {float(value):g}; it must be a positive integer", e
            )
        return transition, Arc(kind=KINDS[kind], place=place, multiplicity=weight, span=e.span)


def distribution(text: str, names: Names, what: str, span: Span | None) -> Distribution:
    """Parse a GreatSPN distribution such as ``Uniform[a, b]``.

    Raises ModelError for an unsupported family (E0832) or invalid arguments (E0831).
    """
    signature = split_call(text, "[", "]") or split_call(text, "(", ")")
    if (
        signature is None
        or signature[0] not in _DISTRIBUTIONS
        or len(signature[1]) != _DISTRIBUTIONS[signature[0]][0]
    ):
        help = (
            "supported: I[d], Uniform[a, b], Triangular[a, b] and Erlang[rate, stages]; write the "
            "distribution in the model language"
        )
        raise make_error(
            ModelError, "E0832", f"{what} is {text!r}, which is not read", span=span, help=help
        )
    values = [number(a, names, what, span) for a in signature[1]]
    try:
        return _DISTRIBUTIONS[signature[0]][1](values)
    except (ValueError, OverflowError) as error:
        raise make_error(ModelError, "E0831", f"{what}, {text}: {error}", span=span) from None


def _symmetric(low: Exact, high: Exact) -> Triangular:
    return Triangular(low=float(low), mode=float((low + high) / 2), high=float(high))


def _erlang(rate: Exact, stages: Exact) -> Erlang:
    if stages != int(stages):
        raise ValueError(f"the number of stages is {float(stages):g}, not whole")
    return Erlang(k=int(stages), rate=float(rate))


_DISTRIBUTIONS: Mapping[str, tuple[int, Callable[[list[Exact]], Distribution]]] = {
    "I": (1, lambda v: Deterministic(value=v[0])),
    "DiracDelta": (1, lambda v: Deterministic(value=v[0])),
    "Uniform": (2, lambda v: Uniform(low=float(v[0]), high=float(v[1]))),
    "Triangular": (2, lambda v: _symmetric(*v)),
    "Erlang": (2, lambda v: _erlang(*v)),
}


def _inputs_first(arcs: list[Arc]) -> tuple[Arc, ...]:
    return tuple(sorted(arcs, key=lambda a: a.kind is ArcKind.OUTPUT))


def _model_error(code: str, message: str, e: Element, help: str = "") -> SpnError:
    return make_error(ModelError, code, message, span=e.span, help=help)


# --- writing --------------------------------------------------------------------------------------

NAME = "GreatSPN"
COLUMNS = 10  # nodes per row in the exported drawing


def write(model: Model) -> ExportedModel:
    """Export a model as a project with one net.

    Raises ModelError (E0851) for guards, flush arcs, marking-dependent multiplicities, transfers,
    unsupported distributions, and general transitions whose memory policy is not restart.
    """
    net = model.net
    reject_transfers(net, NAME)
    places, place_capacities = {p.name for p in net.places}, capacities(net)
    if shared := [t.name for t in net.transitions if t.name in places]:
        raise export_error(
            NAME,
            f"that a place and a transition have one name, {shared[0]}",
            net.span,
            "rename one of them",
        )
    names = identifiers(x.name for x in (*net.places, *net.transitions))
    lines = [
        _line(
            "place", name=names[p.name], marking=str(p.initial), x=_x(i), y=_y(2 * (i // COLUMNS))
        )
        for i, p in enumerate(net.places)
    ]
    edges: list[str] = []
    for i, t in enumerate(net.transitions):
        lines.append(
            _line(
                "transition",
                name=names[t.name],
                **_attributes(t, names),
                x=_x(i),
                y=_y(2 * (i // COLUMNS) + 1),
            )
        )
        edges += _edges(t, place_capacities, names)
    title = quoteattr(model.name or "net")
    head = (
        f'<?xml version="1.0" encoding="UTF-8" standalone="no"?>\n<project name={title} '
        f'version="121">\n  <gspn name={title}>\n    <nodes>'
    )
    text = "\n".join(
        [
            head,
            *lines,
            "    </nodes>",
            "    <edges>",
            *edges,
            "    </edges>",
            "  </gspn>",
            "</project>",
            "",
        ]
    )
    clashing = [
        t.name
        for t in net.transitions
        if isinstance(t, Timed) and (t.priority != 1 or t.weight != ONE)
    ]
    extra = (
        [
            export_warning(
                f"{NAME}: priority and weight of timed transitions are left out: "
                f"{', '.join(clashing)}"
            )
        ]
        if clashing
        else []
    )
    return ExportedModel(
        files={"": text},
        warnings=(*omission_warnings(model, NAME), *rename_warnings(names, NAME), *extra),
    )


def _x(i: int) -> str:
    return f"{6.0 * (i % COLUMNS) + 3.0}"


def _y(row: int) -> str:
    return f"{5.0 * row + 3.0}"


def _line(element: str, **attributes: str) -> str:
    return f"      <{element} {' '.join(f'{k}={quoteattr(v)}' for k, v in attributes.items())}/>"


def _edges(
    t: Transition, place_capacities: Mapping[str, int], names: Mapping[str, str]
) -> list[str]:
    arcs = without_tests(constant_arcs(t, place_capacities, NAME), t, NAME)
    transition_id = names[t.name]
    lines = [
        _line("arc", kind="INPUT", tail=names[p], head=transition_id, mult=str(n))
        for p, n in arcs.takes.items()
    ]
    lines += [
        _line("arc", kind="OUTPUT", tail=transition_id, head=names[p], mult=str(n))
        for p, n in arcs.gives.items()
    ]
    return lines + [
        _line("arc", kind="INHIBITOR", tail=names[p], head=transition_id, mult=str(n))
        for p, n in arcs.below.items()
    ]


def _attributes(t: Transition, names: Mapping[str, str]) -> dict[str, str]:
    if isinstance(t, Immediate):
        return {"type": "IMM", "priority": str(t.priority), "weight": _text(t.weight, names)}
    servers = "Infinite" if t.servers == INFINITE else str(t.servers)
    if isinstance(t.distribution, Exponential):
        rate = Number(rational(t.distribution.rate) / scale_of(t, NAME))
        total_rate = (
            rate
            if t.speed == ONE
            else t.speed
            if rate == ONE
            else Binary(BinaryOp.MUL, rate, t.speed)
        )
        return {"type": "EXP", "nservers": servers, "delay": _text(total_rate, names)}
    if t.memory is not Memory.RESTART or t.resets or t.speed != ONE or t.scale != ONE:
        raise export_error(
            NAME,
            f"the memory, resets, speed or scale of {t.name}",
            t.span,
            "only exponential clocks can be written so",
        )
    return {"type": "GEN", "nservers": servers, "delay": _distribution_text(t)}


def _text(node: Node, names: Mapping[str, str]) -> str:
    """Format an expression in GreatSPN's syntax."""
    for part in walk(node):
        if (isinstance(part, Binary) and part.op not in _OPERATORS) or not isinstance(
            part, Number | Tokens | Binary | Unary | Call
        ):
            raise export_error(
                NAME,
                f"the expression {to_text(node)}",
                getattr(node, "span", None),
                "export the chain",
            )
    return to_text(map_expression(node, lambda n: Tokens(names[n.place]))).replace(" ", "")


def _distribution_text(t: Timed) -> str:
    match t.distribution:
        case Deterministic(value=value):
            return f"I[{decimal(value)}]"
        case Uniform(low=low, high=high):
            return f"Uniform[{decimal(low)},{decimal(high)}]"
        case Erlang(k=k, rate=rate):
            return f"Erlang[{decimal(rate)},{k}]"
        case Triangular(low=low, mode=mode, high=high) if mode == (low + high) / 2:
            return f"Triangular[{decimal(low)},{decimal(high)}]"
    raise export_error(
        NAME,
        f"the distribution of {t.name}, {t.distribution.describe()}",
        t.distribution_span or t.span,
        "export the chain, where it is phase-type",
    )
