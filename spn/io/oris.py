"""Import of stochastic time Petri nets from ORIS (``.xpn``).

Arcs refer to nodes by ID and may pass through purely graphical joints. Expressions refer to places
by name. Timed transitions have one server, enabling memory and a uniform, deterministic,
exponential or Erlang distribution. Enabling functions, reset sets, priorities (highest first) and
weights are supported. Expolynomials, marking updates, resources and non-stochastic transitions are
rejected. The semantics follow Sirio, the library behind ORIS.

References
----------
M. Paolieri, M. Biagi, L. Carnevali, E. Vicario, The ORIS Tool: Quantitative Evaluation of
Non-Markovian Systems, IEEE Trans. Softw. Eng. 47, 2021, https://doi.org/10.1109/TSE.2019.2917202.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from fractions import Fraction

from spn.core.distributions.base import Distribution
from spn.core.distributions.factory import distribution
from spn.core.errors import DataError, ModelError, SpnError, make_error
from spn.core.expr.nodes import ONE, Exact, Node, Number
from spn.core.model import Model
from spn.core.net.check import check
from spn.core.net.model import Arc, ArcKind, Immediate, Net, Place, Timed, Transition
from spn.io.arithmetic import Names, number, parse
from spn.io.xml import Element
from spn.io.xml import parse as parse_xml

_DISTRIBUTIONS: Mapping[str, Callable[[Callable[[str], Exact]], Distribution]] = {
    "uniform": lambda v: distribution("uniform", v("eft"), v("lft")),
    "deterministic": lambda v: distribution("det", v("value")),
    "exponential": lambda v: distribution("exp", rate=v("lambda")),
    "erlang": lambda v: distribution("erlang", int(v("k")), rate=v("lambda")),
}


def read(data: bytes, name: str, title: str) -> Model:
    """Read an ORIS net. Raise DataError (E0822) if there is none, or ModelError if invalid."""
    root = parse_xml(data, name)
    entities = root if root.name == "tpn-entities" else root.first("tpn-entities")
    if entities is None:
        raise make_error(
            DataError, "E0822", "there is no net (<tpn-entities>) in this file", span=root.span
        )
    net = _Reader(entities).net(title)
    if problems := check(net):
        raise ModelError(*problems)
    return Model(name=title, net=net, unitless=True, source=root.span.source)


class _Reader:
    def __init__(self, entities: Element) -> None:
        self.entities = entities
        self.nodes: dict[str, Element] = {}
        for e in entities.children:
            if e.name in ("place", "transition", "joint"):
                uuid = e.attributes.get("uuid", "")
                if not uuid or uuid in self.nodes:
                    raise make_error(
                        ModelError,
                        "E0824",
                        f"a {e.name} has {'an id that is taken' if uuid else 'no id (uuid)'}",
                        span=e.span,
                    )
                self.nodes[uuid] = e
        places = [_name(e) for e in entities.all("place")]
        self.names = Names(values={}, places={p: p for p in places}, bare=True)

    def net(self, title: str) -> Net:
        arcs = self._arcs()
        places = tuple(self._place(e) for e in self.entities.all("place"))
        transitions = tuple(
            self._transition(e, tuple(arcs.get(uuid, ())))
            for uuid, e in self.nodes.items()
            if e.name == "transition"
        )
        return Net(name=title, places=places, transitions=transitions, span=self.entities.span)

    def _place(self, e: Element) -> Place:
        marking = _property(e, "default.marking", "marking") or "0"
        return Place(
            name=_name(e),
            initial=_require_integer(
                self._number(marking, f"the marking of {_name(e)}", e), e, minimum=0
            ),
            span=e.span,
        )

    def _number(self, text: str, what: str, e: Element) -> Exact:
        return number(text, self.names, what, e.span)

    # --- transitions

    def _transition(self, e: Element, arcs: tuple[Arc, ...]) -> Transition:
        name = _name(e)
        if update := _property(e, "11.default.markingUpdate", "marking-update"):
            raise _unsupported(
                f"{name} changes the marking by {update!r} when it fires",
                e,
                "write the change with arcs",
            )
        condition = _property(e, "10.default.enablingFunction", "enabling-function")
        guard = (
            parse(condition, self.names, f"the enabling function of {name}", e.span)
            if condition
            else None
        )
        resets = tuple(
            self._require_transition(n, e)
            for n in re.split(
                r"[;,\s]+", _property(e, "12.default.resetTransitions", "reset-transitions")
            )
            if n
        )
        timing = next(
            (p for p in _properties(e) if p.attributes.get("id") == "transition.stochastic"), None
        )
        kind = (
            ""
            if timing is None
            else timing.attributes.get("property-data-type", "").rpartition(".")[2]
        )
        if timing is None or kind not in ("immediate", *_DISTRIBUTIONS):
            raise _unsupported(
                f"{name} has "
                f"{f'the distribution {kind}' if kind else 'no distribution of its times'}",
                e,
                f"supported: immediate, {', '.join(_DISTRIBUTIONS)}",
            )

        def value(key: str) -> Exact:
            return self._number(timing.attributes.get(key, ""), f"{key} of {name}", e)

        weight: Node = parse(
            timing.attributes.get("weight") or "1", self.names, f"the weight of {name}", e.span
        )
        if kind == "immediate" or (kind == "deterministic" and value("value") == 0):
            priority = (
                _require_integer(
                    self._number(
                        timing.attributes.get("priority") or "0", f"the priority of {name}", e
                    ),
                    e,
                    minimum=0,
                )
                + 1
            )
            return Immediate(
                name=name,
                arcs=arcs,
                guard=guard,
                resets=resets,
                weight=weight,
                priority=priority,
                span=e.span,
            )
        return Timed(
            name=name,
            distribution=_DISTRIBUTIONS[kind](value),
            arcs=arcs,
            guard=guard,
            resets=resets,
            weight=weight,
            span=e.span,
        )

    def _require_transition(self, name: str, e: Element) -> str:
        if name not in {_name(t) for t in self.entities.all("transition")}:
            raise make_error(
                ModelError,
                "E0824",
                f"{_name(e)} resets {name}, which is not a transition",
                span=e.span,
            )
        return name

    # --- arcs

    def _arcs(self) -> dict[str, list[Arc]]:
        """Group arcs by transition ID, merging parallel arcs into a multiplicity."""
        multiplicities: Counter[tuple[str, str, ArcKind]] = Counter()
        spans = {}
        for e, source, target in self._resolve_joints():
            first, last = self.nodes[source], self.nodes[target]
            if {first.name, last.name} != {"place", "transition"}:
                raise make_error(
                    ModelError,
                    "E0826",
                    f"an arc joins a {first.name} to a {last.name}",
                    span=e.span,
                )
            leaving = first.name == "transition"
            if e.name == "inhibitor-arc" and leaving:
                raise make_error(
                    ModelError,
                    "E0826",
                    "an inhibitor arc leads from a transition to a place",
                    span=e.span,
                )
            kind = (
                ArcKind.INHIBITOR
                if e.name == "inhibitor-arc"
                else ArcKind.OUTPUT
                if leaving
                else ArcKind.INPUT
            )
            key = (source, target, kind) if leaving else (target, source, kind)
            multiplicities[key] += 1
            spans[key] = e.span
        arcs: dict[str, list[Arc]] = {}
        for (transition, place, kind), n in multiplicities.items():
            arc = Arc(
                kind=kind,
                place=_name(self.nodes[place]),
                multiplicity=ONE if n == 1 or kind is ArcKind.INHIBITOR else Number(Fraction(n)),
                span=spans[transition, place, kind],
            )
            arcs.setdefault(transition, []).append(arc)
        return arcs

    def _resolve_joints(self) -> Iterator[tuple[Element, str, str]]:
        """Yield each arc with its end nodes, skipping intermediate joints."""
        segments = [e for e in self.entities.children if e.name in ("arc", "inhibitor-arc")]
        ends = [(e, self._end(e, "from"), self._end(e, "to")) for e in segments]
        following: dict[str, list[tuple[Element, str]]] = {}
        for e, source, target in ends:
            following.setdefault(source, []).append((e, target))
        for e, source, first in ends:
            if self.nodes[source].name == "joint":
                continue
            last, target, visited = e, first, {source}
            while self.nodes[target].name == "joint":
                if target in visited or len(following.get(target, ())) != 1:
                    raise make_error(
                        ModelError,
                        "E0826",
                        "an arc ends at a joint, or parts there",
                        span=last.span,
                    )
                visited.add(target)
                last, target = following[target][0]
            yield last if last.name == "inhibitor-arc" else e, source, target

    def _end(self, e: Element, side: str) -> str:
        uuid = e.attributes.get(side, "")
        if uuid not in self.nodes:
            raise make_error(
                ModelError,
                "E0826",
                f"an arc leads {side} {uuid or 'nothing'}, which is not in the net",
                span=e.span,
            )
        return uuid


def _properties(e: Element) -> list[Element]:
    inside = e.first("properties")
    return list(inside.all("property")) if inside else []


def _property(e: Element, id: str, attribute: str) -> str:
    """Return an attribute of a node property, or "" if it is missing."""
    return next(
        (
            p.attributes.get(attribute, "").strip()
            for p in _properties(e)
            if p.attributes.get("id") == id
        ),
        "",
    )


def _name(e: Element) -> str:
    return _property(e, "0.default.name", "name") or e.attributes.get("uuid", "")


def _require_integer(value: Exact, e: Element, minimum: int) -> int:
    if value != int(value) or not minimum <= value < 2**63:
        raise make_error(
            ModelError,
            "E0825",
            f"{_name(e)} has {float(value):g} where an integer >= {minimum} is expected",
            span=e.span,
        )
    return int(value)


def _unsupported(message: str, e: Element, help: str) -> SpnError:
    return make_error(ModelError, "E0832", message, span=e.span, help=help)
