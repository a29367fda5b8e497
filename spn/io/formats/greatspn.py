"""Import and export of GreatSPN projects (PNPRO).

A project may contain several nets. ``<constant>`` and ``<template>`` elements become model
parameters. As in GreatSPN, an exponential transition's ``delay`` is its rate and ``nservers``
defaults to infinity. Immediate transitions have weights and priorities (highest first).

General transitions default to one server and support ``I[d]`` (constant), ``Uniform[a, b]``,
``Triangular[a, b]`` (symmetric), ``Erlang[rate, stages]``, ``Pareto[scale, alpha]`` and
``TruncatedExp[rate, cap]``, as defined by alphaFactory
(E. G. Amparore, https://github.com/amparore/alphaFactory). Weighted sums of these are mixtures.
Other distributions and fluid nets are rejected. Coloured nets are unfolded.
"""

import math
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from typing import Any
from xml.sax.saxutils import quoteattr

from spn.core.distributions.base import Distribution
from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.erlang import Erlang
from spn.core.distributions.exponential import Exponential
from spn.core.distributions.mixture import Mixture
from spn.core.distributions.pareto import Pareto
from spn.core.distributions.triangular import Triangular
from spn.core.distributions.uniform import Uniform
from spn.core.errors import ModelError, make_error, suggest_closest
from spn.core.escapes import show_on_one_line
from spn.core.expr.evaluate import fold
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
    exact,
    map_expression,
    places_of,
    walk,
)
from spn.core.expr.text import decimal, to_text
from spn.core.figure import Figure, NetPoints, Point
from spn.core.model import Model
from spn.core.net.model import (
    INFINITE,
    ArcKind,
    Immediate,
    Net,
    Place,
    Servers,
    Timed,
    Transition,
    find_capacities,
    timed_transitions,
)
from spn.core.net.names import get_statement
from spn.core.source import Span
from spn.io.formats.arithmetic import ZERO, number, split_call, total
from spn.io.formats.choice import Choice
from spn.io.formats.colours import Colour, ColouredExpression, Palette, check_size, instance_name
from spn.io.formats.importer import (
    Importer,
    element_error,
    exponential,
    index_by,
    make_arcs,
    read_points,
    require_integer,
    select_net,
    truncated_exponential,
)
from spn.io.formats.plain import (
    ExportedModel,
    clock_losses,
    constant_arcs,
    describe_loss,
    export_error,
    identifiers,
    omission_warnings,
    rational,
    reject_transfers,
    rename_warnings,
    scale_of,
    without_tests,
)
from spn.io.formats.restarts import add_restarts, find_greatspn_restarts
from spn.io.formats.xml import Element
from spn.io.formats.xml import parse as parse_xml

_OPERATORS = frozenset({BinaryOp.ADD, BinaryOp.SUB, BinaryOp.MUL, BinaryOp.DIV, BinaryOp.POW})
KINDS = {"INPUT": ArcKind.INPUT, "OUTPUT": ArcKind.OUTPUT, "INHIBITOR": ArcKind.INHIBITOR}
_DRAWING = (
    "x|y|.*-[xyk]|.*magnets?|rotation|width|height|broken|text-size|alt-name-fn|shown-as|partition"
    "|superposition-tags"
)
# GreatSPN stores the upper left corner of a node. All nodes are 2 high, and a place is 2 wide.
_HALF_WIDTHS = {"EXP": 0.45, "GEN": 0.45, "IMM": 0.15}
_ATTRIBUTES = {
    "place": "name|type|marking|domain",
    "transition": "name|type|delay|nservers|priority|weight|guard",
    "arc": "head|tail|kind|type|mult|multiplicity",
}


def read(data: bytes, name: str, title: str, choice: Choice) -> Model:
    """Read one net of a project, with the measures that are saved for it.

    Raises DataError if the file is not a project (E0822) or the net is ambiguous (E0830), and
    ModelError if the net is invalid.
    """
    root = parse_xml(data, name)
    net = _select_net(root, choice.net)
    pages = [e for e in root.all("measures") if e.get("gspn-name") == net.get("name")]
    reader = _Reader(net, choice)
    reader.read_declarations(pages)
    reader.read_places()
    reader.read_transitions()
    for page in pages:
        reader.read_measures(page)
    for page in root.children:
        if page.first("subnet") and page.name != "unfolding" and not choice.net:
            reader.lose(
                f"the composed net {page.get('name')} is not supported",
                page.span,
                f"reads only {net.get('name')}",
            )
    add_restarts(reader, after_removal=False)
    return reader.build(net.get("name") or title, net.span.source, net.span)


def settable(data: bytes, name: str, net: str = "") -> tuple[str, ...]:
    """Return the names of a net's numeric constants and templates."""
    return tuple(_declarations(_select_net(parse_xml(data, name), net)))


def _select_net(root: Element, name: str) -> Element:
    nets = [(e, [e.get("name")]) for e in (root, *root.children) if e.name == "gspn"]
    return select_net(root, nets, name)


def _declarations(net: Element) -> dict[str, Element]:
    return index_by(
        "name",
        (
            e
            for e in net.inside("nodes")
            if e.name in ("constant", "template") and not e.get("domain")
        ),
    )


def _read_figure(e: Element) -> Figure:
    if e.name == "arc":
        return Figure(e.get("mult") or e.get("multiplicity"), points=read_points(e.all("point")))
    centre = read_points([e], _HALF_WIDTHS.get(e.get("type").upper(), 1), 1)
    return Figure(e.get("name"), e.get("domain") or e.get("guard"), centre)


class _Reader(Importer):
    """Unfolds one net. An uncoloured node has a single instance, without colours."""

    def __init__(self, net: Element, choice: Choice) -> None:
        super().__init__(choice)
        self.net = net
        self.palette = Palette()
        self.binding: dict[str, Colour] = {}
        self.nodes = index_by("name", self._all("place", "transition"))
        self.variables = index_by("name", self._all("color-var"))
        self.allow(net, "nodes|edges")
        for group in net.children:
            self.allow(
                group,
                "arc"
                if group.name == "edges"
                else "place|transition|constant|template|color-class|color-var|text-box",
            )
            for e in group.children:
                self.allow(e, "point", f"{_DRAWING}|{_ATTRIBUTES.get(e.name, '.*')}")
                self.figures[e.span.start] = _read_figure(e)

    def _all(self, *kinds: str) -> list[Element]:
        return [e for e in self.net.inside("nodes") if e.name in kinds]

    def _expression(
        self, text: str, what: str, e: Element, *, real: bool = False
    ) -> ColouredExpression:
        names = replace(self.names, integer_division=not real)
        return ColouredExpression(text, names, what, e.span, self.palette, self.binding)

    def read_declarations(self, pages: list[Element]) -> None:
        keys = {"RANGE": "range-from", "MULTIPLE_VALUES": "multiple-vals"}
        saved = {
            a.get("varname"): value
            for page in reversed(pages)
            for a in page.inside("assignments")
            if (value := a.get(keys.get(a.get("bind-model"), "single-val")).partition(",")[0])
        }
        definitions = {}
        for name, e in _declarations(self.net).items():
            text = e.get("value") or saved.get(name) or e.get("last-binding")
            if not e.get("value") and name not in self.choice.values:
                self.warn(f"{name} = {text}, the first value that the project saves for it", e.span)
            definitions[name] = text, e.get("consttype", e.get("type")) == "INTEGER", e.span
        self.define_all(definitions)
        for e in self._all("color-class"):
            self.palette.declare(e, self)
        for e in self._all("constant"):
            if classes := self.palette.domain(e):
                constant = self._expression(e.get("value"), f"the constant {e.get('name')}", e)
                self.palette.constants[e.get("name")] = constant.multiset(classes)

    def read_places(self) -> None:
        for e in self._all("place"):
            name = e.get("name")
            text = e.get("marking")
            if e.get("type", "DISCRETE").upper() != "DISCRETE":
                raise element_error(
                    "E0832",
                    f"place {name} is a fluid place",
                    e,
                    "only discrete places are supported",
                )
            what = f"the initial marking of place {name}"
            instances = self.palette.unfold_place(e)
            marking = (
                self._expression(text, what, e).multiset(self.palette.domain(e)) if text else {}
            )
            self.names.terms[f"#{name}"] = total(list(instances.values()))
            self.places += [
                Place(
                    name=instance_name(name, c),
                    initial=require_integer(marking.get(c, ZERO), what, e.span),
                    span=e.span,
                )
                for c in instances
            ]

    def read_transitions(self) -> None:
        edges: dict[str, list[tuple[ArcKind, str, str, Element]]] = {
            e.get("name"): [] for e in self._all("transition")
        }
        for e in (e for e in self.net.inside("edges") if e.name == "arc"):
            kind, place, transition = self._ends(e)
            edges[transition].append(
                (kind, place, e.get("mult") or e.get("multiplicity") or "1", e)
            )
        for name, arcs in edges.items():
            self._unfold(self.nodes[name], sorted(arcs, key=lambda a: a[0] is ArcKind.OUTPUT))
            check_size(len(self.transitions), self.net)

    def _unfold(self, e: Element, edges: list[tuple[ArcKind, str, str, Element]]) -> None:
        """Add a transition for each binding of the variables that satisfies the guard."""
        words = re.findall(r"#?\w+", " ".join([e.get("guard"), *(edge[2] for edge in edges)]))
        variables = {
            v: c for v, x in self.variables.items() if v in words for c in self.palette.domain(x)
        }
        instances = self.names.instances[e.get("name")] = []
        for colours in self.palette.instances(list(variables.values()), e):
            self.binding = dict(zip(variables, colours, strict=True))
            name = instance_name(e.get("name"), colours)
            guard = self._expression(e.get("guard") or "True", f"the guard of {name}", e).read()
            if guard == ZERO and colours:
                continue
            arcs = []
            for kind, place, text, edge in edges:
                what = f"the multiplicity of the arc between {place} and {name}"
                counts = self._expression(text, what, edge).multiset(
                    self.palette.domain(self.nodes[place])
                )
                arcs += make_arcs(
                    kind, {instance_name(place, c): n for c, n in counts.items()}, what, edge.span
                )
            instances.append(name)
            self.transitions.append(
                self._transition(
                    e,
                    name=name,
                    arcs=tuple(arcs),
                    guard=None if guard == ONE else guard,
                    span=e.span,
                )
            )

    def _transition(self, e: Element, **fields: Any) -> Transition:
        name = e.get("name")
        kind = e.get("type").upper() or "EXP"
        if kind == "IMM":
            priority = self.integer(e.get("priority", "1"), f"the priority of {name}", e.span, 1)
            weight = self._expression(e.get("weight", "1"), f"the weight of {name}", e, real=True)
            return Immediate(weight=weight.read(), priority=priority, **fields)
        if kind == "GEN":
            delay = distribution(e.get("delay", "I[1]"), self, name, e.span)
            return Timed(distribution=delay, servers=self._servers(e, "1"), **fields)
        if kind != "EXP":
            raise element_error(
                "E0832", f"{name} is of the type {kind}; EXP, IMM and GEN are read", e
            )
        text = local_rate(e.get("delay", "1"), self, name, e.span)
        rate = self._expression(text, f"the rate of {name}", e, real=True).read()
        if constant(rate) is None and not e.get("nservers"):
            self.warn(
                f"the rate of {name} depends on the marking: taken as its whole rate, with a "
                "single server",
                e.span,
                help="set nservers",
            )
        servers = self._servers(e, "1" if constant(rate) is None else "inf")
        is_plain = text in self.names.reals or re.fullmatch(r"[\d.]+([eE][+-]?\d+)?", text)
        if servers != 1 and not is_plain and not self.binding:
            self.warn(
                f"{name} has several servers as declared, but GreatSPN's solvers would give it "
                "one, since its rate is an expression",
                e.span,
                help="set nservers to 1, or name the rate in a real constant",
            )
        if re.search(r"CN\[\w+\]\s*/\s*\d+(?![\d.])", text):
            problem = f"the rate of {name} has a quotient that GreatSPN would round down"
            self.lose(problem, e.span, "does not round it")
        return exponential(rate, servers=servers, **fields)

    def _servers(self, e: Element, default: str) -> Servers:
        text = e.get("nservers", default)
        if text.lower() in ("infinite", "inf"):
            return INFINITE
        return self.integer(text, f"the number of servers of {e.get('name')}", e.span, 1)

    def _ends(self, e: Element) -> tuple[ArcKind, str, str]:
        """Return the kind, place and transition of an arc."""
        kind = e.get("kind", e.get("type")).upper()
        tail = e.get("tail")
        head = e.get("head")
        if kind == "INPUT_OR_OUTPUT":
            kind = "INPUT" if f"#{tail}" in self.names.terms else "OUTPUT"
        if kind not in KINDS:
            raise element_error(
                "E0827",
                f"arcs of the kind {kind or '(none)'} are not read",
                e,
                f"supported: {', '.join(KINDS)}",
            )
        place, transition = (head, tail) if kind == "OUTPUT" else (tail, head)
        for name, expected in ((place, "place"), (transition, "transition")):
            if name not in self.nodes or self.nodes[name].name != expected:
                message = f"there is no {expected} {name or '(without a name)'} for this arc"
                raise element_error(
                    "E0824",
                    message,
                    e,
                    suggest_closest(name, [x.get("name") for x in self._all(expected)]),
                )
        return KINDS[kind], place, transition

    def read_measures(self, page: Element) -> None:
        time = None
        suffix = ""
        for solver in page.children:
            if "TRANSIENT" in (solver.get("sol-time"), solver.get("index-time")):
                time = number(solver.get("time-T", "1"), self.names, "the time", solver.span)
                suffix = f" at {float(time):g}"
        for e in page.inside("formulas"):
            if text := e.get("expr"):
                self.add_measure("".join(text.split()) + suffix, text, e.span, time)


def local_rate(text: str, reader: Importer, name: str, span: Span | None) -> str:
    """Return the text of a rate, or report one that needs external code or tables."""
    if not re.match(r"FN\s*:|(Call|From\w+|FBA)\[", text):
        return text
    reader.lose(f"the rate of {name} is computed outside the file", span, "uses the rate 1")
    return "1"


def distribution(text: str, reader: Importer, name: str, span: Span | None) -> Distribution:
    """Parse the distribution of the transition ``name``, such as ``Uniform[a, b]``.

    Raises ModelError for an unsupported family (E0832) or invalid arguments (E0831).
    """
    (family, arguments) = split_call(text)
    what = f"the distribution of {name}"
    terms = [term.partition("*") for term in re.split(r"(?<=\])\s*\+", text)]
    if terms[1:] and all(split_call(part)[0] and "[" not in w for w, _, part in terms):
        weights = [number(w, reader.names, what, span) for w, _, _ in terms]
        if min(weights) > 0 and math.isclose(sum(weights), 1):
            parts = [distribution(part, reader, name, span) for _, _, part in terms]
            return Mixture(parts=tuple(zip(map(float, weights), parts, strict=True)))
    if family not in _DISTRIBUTIONS or len(arguments) != _DISTRIBUTIONS[family][0]:
        return reader.lose_distribution(name, text, span)
    values = [number(a, reader.names, what, span) for a in arguments]
    try:
        return _DISTRIBUTIONS[family][1](values)
    except (ValueError, OverflowError) as error:
        raise make_error(ModelError, "E0831", f"{what}, {text}: {error}", span=span) from None


def _symmetric(low: Exact, high: Exact) -> Triangular:
    return Triangular(low=float(low), mode=float((low + high) / 2), high=float(high))


def _capped_exponential(rate: Exact, cap: Exact) -> Distribution:
    """Return the distribution of min(X, cap): GreatSPN keeps the tail as an atom at the cap."""
    body = truncated_exponential(float(rate), 0, float(cap))
    tail = math.exp(-rate * cap)
    return Mixture(parts=((1 - tail, body), (tail, Deterministic(value=cap)))) if tail else body


def _erlang(rate: Exact, stages: Exact) -> Erlang:
    if stages != int(stages):
        raise ValueError(f"the number of stages is {float(stages):g}, not an integer")
    return Erlang(k=int(stages), rate=float(rate))


_DISTRIBUTIONS: Mapping[str, tuple[int, Callable[[list[Exact]], Distribution]]] = {
    "I": (1, lambda v: Deterministic(value=v[0])),
    "DiracDelta": (1, lambda v: Deterministic(value=v[0])),
    "Uniform": (2, lambda v: Uniform(low=float(v[0]), high=float(v[1]))),
    "Triangular": (2, lambda v: _symmetric(*v)),
    "TruncatedExp": (2, lambda v: _capped_exponential(*v)),
    "Pareto": (2, lambda v: Pareto(scale=float(v[0]), alpha=float(v[1]))),
    "Erlang": (2, lambda v: _erlang(*v)),
}


# --- writing --------------------------------------------------------------------------------------

NAME = "GreatSPN"
COLUMNS = 10  # nodes per row, if the net has no layout
UNIT = 14  # points in a unit of GreatSPN, whose labels are larger than ours


def write(model: Model, points: NetPoints | None = None) -> ExportedModel:
    """Export a model as a project with one net.

    Raises ModelError (E0851) for guards, flush arcs, marking-dependent multiplicities, transfers,
    unsupported distributions, and general transitions whose memory policy is not restart.
    """
    net = model.net
    reject_transfers(net, NAME)
    places = {p.name for p in net.places}
    place_capacities = find_capacities(net)
    if shared := [t.name for t in net.transitions if t.name in places]:
        raise export_error(
            NAME,
            f"that a place and a transition have one name, {shared[0]}",
            net.span,
            "rename one of them",
        )
    names = identifiers(x.name for x in (*net.places, *net.transitions))
    points = points or _arrange_in_rows(net)
    lines = [
        _line(
            "place",
            name=names[p.name],
            marking=str(p.initial),
            **_locate(points["place", p.name][0], 1, 1),
        )
        for p in net.places
    ]
    edges: list[str] = []
    for t in net.transitions:
        attributes = _attributes(t, names)
        corner = _locate(points["transition", t.name][0], _HALF_WIDTHS[attributes["type"]], 1)
        lines.append(_line("transition", name=names[t.name], **attributes, **corner))
        edges += _edges(t, place_capacities, names, points)
    # GreatSPN gives one server to a general delay, and to a rate that depends on the marking.
    single = [
        t
        for t in timed_transitions(net)
        if t.servers != 1 and (places_of(t.speed) or not isinstance(t.distribution, Exponential))
    ]
    title = quoteattr(show_on_one_line(model.name or "net"))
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
    return ExportedModel(
        files={"": text},
        comment="<!-- {} -->",
        warnings=(*omission_warnings(model, NAME), *rename_warnings(names, NAME)),
        losses=(
            *clock_losses(net, NAME),
            *describe_loss(NAME, "several servers", single),
            *describe_loss(NAME, "uninterrupted clocks", find_greatspn_restarts(net)),
        ),
    )


def _arrange_in_rows(net: Net) -> NetPoints:
    """Return positions on a grid, whose rows hold places and transitions in turn."""
    return {
        (kind, node.name): [(6 * UNIT * (i % COLUMNS + 1), 5 * UNIT * (i // COLUMNS * 2 + row))]
        for kind, nodes, row in (("place", net.places, 1), ("transition", net.transitions, 2))
        for i, node in enumerate(nodes)
    }


def _locate(point: Point, left: float = 0, up: float = 0) -> dict[str, str]:
    """Return the attributes of a position, which is moved to the corner of a node."""
    return {"x": f"{point[0] / UNIT - left:.2f}", "y": f"{point[1] / UNIT - up:.2f}"}


def _line(element: str, inside: str = "", **attributes: str) -> str:
    start = f"      <{element} {' '.join(f'{k}={quoteattr(v)}' for k, v in attributes.items())}"
    return f"{start}>{inside}</{element}>" if inside else f"{start}/>"


def _edges(
    t: Transition, place_capacities: Mapping[str, int], names: Mapping[str, str], points: NetPoints
) -> Iterator[str]:
    arcs = without_tests(constant_arcs(t, place_capacities, NAME), t, NAME)
    for word, weights in zip(KINDS, (arcs.takes, arcs.gives, arcs.below), strict=True):
        for place, weight in weights.items():
            tail, head = (t.name, place) if word == "OUTPUT" else (place, t.name)
            bends = points.get((KINDS[word], t.name, place), ())
            inside = "".join(_line("point", **_locate(bend)).strip() for bend in bends)
            yield _line(
                "arc", inside, kind=word, tail=names[tail], head=names[head], mult=str(weight)
            )


def _attributes(t: Transition, names: Mapping[str, str]) -> dict[str, str]:
    if isinstance(t, Immediate):
        return {"type": "IMM", "priority": str(t.priority), "weight": _text(t.weight, names)}
    servers = "Infinite" if t.servers == INFINITE else str(t.servers)
    if isinstance(t.distribution, Exponential):
        rate = Number(rational(t.distribution.rate) / scale_of(t, NAME))
        total_rate: Node
        if t.speed == ONE:
            total_rate = rate
        elif rate == ONE:
            total_rate = t.speed
        else:
            total_rate = Binary(BinaryOp.MUL, rate, t.speed)
        if t.servers != 1 and (value := constant(fold(total_rate))) is not None:
            total_rate = Number(
                exact(float(value))
            )  # To GreatSPN, a quotient depends on the marking.
        return {"type": "EXP", "nservers": servers, "delay": _text(total_rate, names)}
    if t.speed != ONE or t.scale != ONE:
        raise export_error(
            NAME,
            f"the speed or scale of {t.name}",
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
    text = to_text(map_expression(node, lambda n: Tokens(names[n.place])))
    return text.replace(" ", "").replace("`", "")  # Our reserved words are plain names there.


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
        f"the distribution of {get_statement(t.name)}, {t.distribution.describe()}",
        t.delay_span,
        "export the chain, where it is phase-type",
    )
