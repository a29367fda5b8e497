"""Nets of the GreatSPN editor: projects in PNPRO (XML), in and out.

A project holds several nets, constants (``<constant>``) and parameters without a value
(``<template>``); both become parameters of the model, which ``-p name=value`` sets. Semantics as in
GreatSPN: ``delay`` of an exponential transition is its rate, ``nservers`` that is missing means
infinitely many servers, immediate transitions have priorities (higher first) and weights. General
transitions (GEN) have one server and a distribution in brackets: ``I[d]`` (constant), ``Uniform[a,
b]``, ``Triangular[a, b]`` (symmetric), ``Erlang[rate, stages]``; the other densities that the
editor takes are refused. Meaning of the names: header of alphaFactory, the tool that GreatSPN
solves them with (E. G. Amparore, https://github.com/amparore/alphaFactory). Coloured and fluid nets
are refused; what is drawn only is passed over.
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
from spn.io.arithmetic import Names, called, number, parse
from spn.io.plain import (
    ExportedModel,
    cannot,
    capacities,
    identifiers,
    lost,
    no_links,
    plain,
    rational,
    renamed,
    scale_of,
    unwritten,
    without_tests,
)
from spn.io.xml import Element
from spn.io.xml import parse as parse_xml
from spn.structural.symmetry.trees import map_expression

MOST = 2**63 - 1
_OPERATORS = frozenset({BinaryOp.ADD, BinaryOp.SUB, BinaryOp.MUL, BinaryOp.DIV, BinaryOp.POW})
KINDS = {"INPUT": ArcKind.INPUT, "OUTPUT": ArcKind.OUTPUT, "INHIBITOR": ArcKind.INHIBITOR}


def read(
    data: bytes, name: str, title: str, net: str = "", values: Mapping[str, object] | None = None
) -> Model:
    """The model of one net of a project: the one called ``net``, or the only one. ``values`` set
    constants and parameters, as numbers or as texts. DataError E0822 where the file is no project,
    E0830 where it does not say which net is meant; ModelError with the place of what is wrong.
    """
    root = parse_xml(data, name)
    chosen = _chosen(root, net)
    return _Reader(chosen, title, values or {}, _measures(root, chosen)).model(
        partial(_variant, data, name, title, net, values or {})
    )


def settable(data: bytes, name: str, net: str = "") -> tuple[str, ...]:
    """The names of the constants and parameters of a net."""
    return tuple(_label(e, "name") for e in _declared(_chosen(parse_xml(data, name), net)))


def _variant(
    data: bytes,
    name: str,
    title: str,
    net: str,
    values: Mapping[str, object],
    more: Mapping[str, Exact],
) -> Model:
    return read(data, name, title, net, {**values, **more})


def _chosen(root: Element, wanted: str) -> Element:
    nets = [e for e in (root, *root.children) if e.name == "gspn"]
    if not nets:
        raise make_error(
            DataError, "E0822", "there is no net (<gspn>) in this project", span=root.span
        )
    named = [e.attributes.get("name", "") for e in nets]
    if wanted:
        found = [e for e, n in zip(nets, named, strict=True) if n == wanted]
        if len(found) == 1:
            return found[0]
        near = closest_match(wanted, named)
        help = (f"did you mean {near}? " if near else "") + f"there are {', '.join(named)}"
        what = (
            f"{len(found)} nets are called {wanted}"
            if found
            else f"there is no net {wanted} in this project"
        )
        raise make_error(DataError, "E0830", what, span=root.span, help=help)
    if len(nets) > 1:
        help = f"say which one after the name of the file: {root.span.source.name}#{named[0]}"
        raise make_error(
            DataError,
            "E0830",
            f"there are {len(nets)} nets in this project: {', '.join(named)}",
            span=nets[1].span,
            help=help,
        )
    return nets[0]


def _measures(root: Element, net: Element) -> int:
    """How many formulas the project asks of a net."""
    asked = (
        e
        for e in root.all("measures")
        if e.attributes.get("gspn-name") == net.attributes.get("name")
    )
    return sum(len(list(f.all("formula"))) for e in asked for f in e.all("formulas"))


def _declared(net: Element) -> list[Element]:
    nodes = net.first("nodes")
    return [e for e in (nodes.children if nodes else []) if e.name in ("constant", "template")]


def _label(e: Element, key: str) -> str:
    return e.attributes.get(key, "").strip()


class _Reader:
    """One net: its constants first, then what is written with them."""

    def __init__(
        self, net: Element, title: str, given: Mapping[str, object], formulas: int
    ) -> None:
        self.net, self.title, self.formulas = net, title, formulas
        nodes, edges = net.first("nodes"), net.first("edges")
        self.nodes = nodes.children if nodes else []
        self.edges = list(edges.all("arc")) if edges else []
        self.warnings: list[Diagnostic] = []
        self.parameters: list[Parameter] = []
        self.values: dict[str, Exact] = {}
        self._constants(given)
        places = [_label(e, "name") for e in self.nodes if e.name == "place"]
        self.names = Names(values=self.values, places={p: p for p in places})
        self.taking: dict[str, str] = {}
        for e in self.nodes:
            if e.name in ("place", "transition"):
                if (name := self._name(e)) in self.taking:
                    raise _wrong(
                        "E0824",
                        f"the name {name} is used twice",
                        e,
                        "arcs name places and transitions: names are unique in a net",
                    )
                self.taking[name] = e.name

    def _constants(self, given: Mapping[str, object]) -> None:
        declared = {_label(e, "name"): e for e in _declared(self.net)}
        for name in given:
            if name not in declared:
                near = closest_match(name, declared)
                known = f"there are {', '.join(declared)}" if declared else "it has none"
                raise make_error(
                    ModelError,
                    "E0828",
                    f"this net has no parameter {name}",
                    help=f"did you mean {near}?" if near else known,
                )
        for name, e in declared.items():
            self.values[name] = self._value(name, e, given.get(name))
            kind = (
                "count" if (_label(e, "consttype") or _label(e, "type")) == "INTEGER" else "number"
            )
            if kind == "count" and self.values[name] != int(self.values[name]):
                raise _wrong(
                    "E0831",
                    f"{name} is {float(self.values[name]):g}; it is declared as an integer",
                    e,
                )
            self.parameters.append(
                Parameter(
                    name=name, kind=kind, value=self.values[name], given=name in given, span=e.span
                )
            )

    def _value(self, name: str, e: Element, given: object) -> Exact:
        names = Names(values=self.values, places={})
        if given is not None:
            text = (
                given
                if isinstance(given, str)
                else str(given)
                if isinstance(given, int | float | Fraction)
                else None
            )
            if text is None:
                raise make_error(
                    ModelError,
                    "E0831",
                    f"{name} is given as {type(given).__name__}; it is a number",
                )
            return number(text, names, f"the value given for {name}")
        written = _label(e, "value")
        if not written:
            raise _wrong(
                "E0833",
                f"the parameter {name} has no value in the file",
                e,
                f"give it one: -p {name}=1",
            )
        return number(written, names, f"the constant {name}", e.span)

    def model(self, variant: partial[Model]) -> Model:
        self._coloured()
        name = _label(self.net, "name") or self.title
        arcs: dict[str, list[Arc]] = {
            n: [] for n, kind in self.taking.items() if kind == "transition"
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

    def _coloured(self) -> None:
        for e in self.nodes:
            if e.name in ("color-class", "color-var") or (
                e.name == "place" and _label(e, "domain")
            ):
                raise _wrong(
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
            raise _wrong("E0824", f"a {e.name} has no name", e)
        return name

    def _place(self, e: Element) -> Place:
        name = self._name(e)
        if _label(e, "type").upper() in ("CONTINUOUS", "FLUID"):
            raise _wrong(
                "E0832", f"place {name} is a fluid one", e, "only places that hold tokens are read"
            )
        initial = self._whole(
            _label(e, "marking") or "0", f"the initial marking of place {name}", e
        )
        return Place(name=name, initial=initial, span=e.span)

    def _whole(self, text: str, what: str, e: Element, least: int = 0) -> int:
        value = number(text, self.names, what, e.span)
        if not math.isfinite(value) or value != int(value) or not least <= value <= MOST:
            raise _wrong(
                "E0825", f"{what} is {float(value):g}; it is an integer from {least} on", e
            )
        return int(value)

    def _transition(self, e: Element, arcs: tuple[Arc, ...]) -> Transition:
        name = self._name(e)
        if guard := _label(e, "guard"):
            raise _wrong(
                "E0832", f"{name} has a guard ({guard}), which belongs to coloured nets", e
            )
        kind = _label(e, "type").upper() or "EXP"
        if kind == "IMM":
            priority = self._whole(
                _label(e, "priority") or "1", f"the priority of {name}", e, least=1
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
            raise _wrong("E0832", f"{name} is of the type {kind}; EXP, IMM and GEN are read", e)
        return self._exponential(name, e, arcs)

    def _exponential(self, name: str, e: Element, arcs: tuple[Arc, ...]) -> Timed:
        rate = self._positive(_label(e, "delay") or "1", f"the rate of {name}", e)
        value, written = constant(rate), _label(e, "nservers")
        if value is not None:
            servers = self._servers(written or "Infinite", name, e)
            return Timed(
                name=name,
                distribution=Exponential(rate=float(value)),
                servers=servers,
                arcs=arcs,
                span=e.span,
            )
        if not written:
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
            servers=self._servers(written or "1", name, e),
            arcs=arcs,
            span=e.span,
        )

    def _positive(self, text: str, what: str, e: Element, *, zero: bool = False) -> Node:
        found = parse(text, self.names, what, e.span)
        value = constant(found)
        if value is not None and not (0 < value < math.inf or (zero and value == 0)):
            raise _wrong("E0825", f"{what} is {float(value):g}; it is a positive number", e)
        return found

    def _servers(self, text: str, name: str, e: Element) -> Servers:
        if text.lower() in ("infinite", "inf"):
            return INFINITE
        return self._whole(text, f"the number of servers of {name}", e, least=1)

    # --- arcs

    def _arc(self, e: Element) -> tuple[str, Arc]:
        kind = (_label(e, "kind") or _label(e, "type")).upper()
        if kind not in KINDS:
            raise _wrong(
                "E0827",
                f"arcs of the kind {kind or '(none)'} are not read",
                e,
                f"known are {', '.join(KINDS)}",
            )
        ends = {side: _label(e, side) for side in ("tail", "head")}
        place, transition = (
            (ends["head"], ends["tail"]) if kind == "OUTPUT" else (ends["tail"], ends["head"])
        )
        for name, wanted in ((place, "place"), (transition, "transition")):
            if self.taking.get(name) != wanted:
                near = closest_match(name, [n for n, k in self.taking.items() if k == wanted])
                raise _wrong(
                    "E0824",
                    f"there is no {wanted} {name or '(without a name)'} for this arc",
                    e,
                    f"did you mean {near}?" if near else "",
                )
        what = f"the multiplicity of the arc between {place} and {transition}"
        weight = parse(
            _label(e, "mult") or _label(e, "multiplicity") or "1", self.names, what, e.span
        )
        if (value := constant(weight)) is not None and (value != int(value) or value < 1):
            raise _wrong("E0825", f"{what} is {float(value):g}; it is an integer from 1 on", e)
        return transition, Arc(kind=KINDS[kind], place=place, multiplicity=weight, span=e.span)


def distribution(text: str, names: Names, what: str, span: Span | None) -> Distribution:
    """The distribution that a text of the editor means: ``I[d]``, ``Uniform[a, b]`` and so on.
    ModelError E0832 for others, E0831 for bad numbers.
    """
    found = called(text, "[", "]") or called(text, "(", ")")
    if (
        found is None
        or found[0] not in _DISTRIBUTIONS
        or len(found[1]) != _DISTRIBUTIONS[found[0]][0]
    ):
        help = (
            "read are I[d], Uniform[a, b], Triangular[a, b] and Erlang[rate, stages]; write the "
            "distribution in the model language"
        )
        raise make_error(
            ModelError, "E0832", f"{what} is {text!r}, which is not read", span=span, help=help
        )
    values = [number(a, names, what, span) for a in found[1]]
    try:
        return _DISTRIBUTIONS[found[0]][1](values)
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


def _wrong(code: str, message: str, e: Element, help: str = "") -> SpnError:
    return make_error(ModelError, code, message, span=e.span, help=help)


# --- writing --------------------------------------------------------------------------------------

NAME = "GreatSPN"
COLUMNS = 10  # nodes beside each other in the drawing


def write(model: Model) -> ExportedModel:
    """A model as a project of one net. Refused (E0851) are guards, flush arcs, multiplicities that
    depend on the marking, transfers, memory other than restart of distributions that are not
    exponential, and distributions that the format has no name for.
    """
    net = model.net
    no_links(net, NAME)
    places, most = {p.name for p in net.places}, capacities(net)
    if shared := [t.name for t in net.transitions if t.name in places]:
        raise cannot(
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
        edges += _edges(t, most, names)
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
            lost(
                f"{NAME}: priority and weight of timed transitions are left out: "
                f"{', '.join(clashing)}"
            )
        ]
        if clashing
        else []
    )
    return ExportedModel(
        files={"": text}, warnings=(*unwritten(model, NAME), *renamed(names, NAME), *extra)
    )


def _x(i: int) -> str:
    return f"{6.0 * (i % COLUMNS) + 3.0}"


def _y(row: int) -> str:
    return f"{5.0 * row + 3.0}"


def _line(element: str, **attributes: str) -> str:
    return f"      <{element} {' '.join(f'{k}={quoteattr(v)}' for k, v in attributes.items())}/>"


def _edges(t: Transition, most: Mapping[str, int], names: Mapping[str, str]) -> list[str]:
    arcs = without_tests(plain(t, most, NAME), t, NAME)
    here = names[t.name]
    found = [
        _line("arc", kind="INPUT", tail=names[p], head=here, mult=str(n))
        for p, n in arcs.takes.items()
    ]
    found += [
        _line("arc", kind="OUTPUT", tail=here, head=names[p], mult=str(n))
        for p, n in arcs.gives.items()
    ]
    return found + [
        _line("arc", kind="INHIBITOR", tail=names[p], head=here, mult=str(n))
        for p, n in arcs.below.items()
    ]


def _attributes(t: Transition, names: Mapping[str, str]) -> dict[str, str]:
    if isinstance(t, Immediate):
        return {"type": "IMM", "priority": str(t.priority), "weight": _text(t.weight, names)}
    servers = "Infinite" if t.servers == INFINITE else str(t.servers)
    if isinstance(t.distribution, Exponential):
        rate = Number(rational(t.distribution.rate) / scale_of(t, NAME))
        whole = (
            rate
            if t.speed == ONE
            else t.speed
            if rate == ONE
            else Binary(BinaryOp.MUL, rate, t.speed)
        )
        return {"type": "EXP", "nservers": servers, "delay": _text(whole, names)}
    if t.memory is not Memory.RESTART or t.resets or t.speed != ONE or t.scale != ONE:
        raise cannot(
            NAME,
            f"the memory, resets, speed or scale of {t.name}",
            t.span,
            "only exponential clocks can be written so",
        )
    return {"type": "GEN", "nservers": servers, "delay": _distribution_text(t)}


def _text(node: Node, names: Mapping[str, str]) -> str:
    """An expression in the editor's language, which has sums, products, powers, min, max and
    tokens.
    """
    for part in walk(node):
        if (isinstance(part, Binary) and part.op not in _OPERATORS) or not isinstance(
            part, Number | Tokens | Binary | Unary | Call
        ):
            raise cannot(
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
    raise cannot(
        NAME,
        f"the distribution of {t.name}, {t.distribution.describe()}",
        t.distribution_span or t.span,
        "export the chain, where it is phase-type",
    )
