"""Import of Petri nets from Java Modelling Tools (``.jsimg``, ``.jsim``).

Each transition mode becomes a separate transition. With several customer classes, each place is
unfolded into ``place.class``. Sinks and sources that feed a single place are supported; queues
and other stations are rejected. Distributions follow the manual at https://jmt.sourceforge.net.
"""

import math
import operator
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from fractions import Fraction
from functools import reduce

from spn.core.distributions.base import Distribution
from spn.core.distributions.factory import distribution
from spn.core.errors import DataError, Diagnostic, ModelError, Severity, SpnError, make_error
from spn.core.expr.nodes import ONE, Node, Number, Tokens, call
from spn.core.measure import Average, Measure, Throughput
from spn.core.model import Model
from spn.core.net.check import check
from spn.core.net.model import INFINITE, Arc, ArcKind, Immediate, Net, Place, Timed, Transition
from spn.io.formats.choice import Choice
from spn.io.formats.xml import Element
from spn.io.formats.xml import parse as parse_xml

MAX_INTEGER = 2**63 - 1


def read(data: bytes, name: str, title: str, choice: Choice) -> Model:
    """Read a JMT model.

    Raises DataError (E0822) if there is none, and ModelError (E0832) for unsupported elements.
    """
    root = parse_xml(data, name)
    sim = root if root.name == "sim" else root.first("sim")
    if sim is None:
        raise make_error(
            DataError, "E0822", "there is no model (<sim>) in this file", span=root.span
        )
    return _Reader(sim, title).model()


@dataclass(slots=True)
class _Reader:
    sim: Element
    title: str
    warnings: list[Diagnostic] = field(default_factory=list)

    @property
    def classes(self) -> list[str]:
        return [c.attributes.get("name", "") for c in self.sim.all("userClass")]

    def model(self) -> Model:
        nodes = {e.attributes.get("name", ""): e for e in self.sim.all("node")}
        kinds = {n: _kind(e) for n, e in nodes.items()}
        places = tuple(
            p for n, e in nodes.items() if kinds[n] == "place" for p in self._places(n, e)
        )
        if region := self.sim.first("blockingRegion"):
            raise _unsupported_error("finite capacity regions are not supported", region)
        for c in self.sim.all("userClass"):
            name = c.attributes.get("name", "")
            customers = c.attributes.get("customers", "0")
            if _number(customers, c) and not any(self._initial_tokens(n).get(name) for n in nodes):
                raise _unsupported_error(f"the customers of {name} are not preloaded in places", c)
        place_names = {p.name for p in places}
        sinks = frozenset(n for n, kind in kinds.items() if kind == "sink")
        transitions: list[Transition] = []
        modes: dict[tuple[str, str], str] = {}
        for n, e in nodes.items():
            if kinds[n] == "transition":
                by_mode = self._modes(n, e, place_names, sinks)
                modes.update({(n, mode): t.name for mode, t in by_mode.items()})
                transitions += by_mode.values()
            elif kinds[n] == "source":
                transitions += self._arrivals(n, e, place_names)
        net = Net(
            name=self.title, places=places, transitions=tuple(transitions), span=self.sim.span
        )
        if problems := check(net):
            raise ModelError(*problems)
        measures = tuple(self._measures(place_names, modes))
        return Model(
            name=self.title,
            net=net,
            measures=measures,
            unitless=True,
            warnings=tuple(self.warnings),
            source=self.sim.span.source,
        )

    # --- places

    def _place_name(self, station: str, name: str) -> str:
        """Return the name of the place for one customer class at a station."""
        return station if len(self.classes) == 1 else f"{station}.{name}"

    def _places(self, name: str, e: Element) -> Iterator[Place]:
        storage = _section(e, "Storage")
        for c, capacity in {
            "": _value(_parameter(storage, "totalCapacity"), -1),
            **_by_class(_parameter(storage, "capacities")),
        }.items():
            if capacity >= 0:
                raise _unsupported_error(
                    f"place {name} has a capacity{f' for {c}' if c else ''}, beyond which "
                    "customers are lost or wait",
                    e,
                )
        tokens = self._initial_tokens(name)
        for c in self.classes:
            yield Place(name=self._place_name(name, c), initial=tokens.get(c, 0), span=e.span)

    def _initial_tokens(self, station: str) -> dict[str, int]:
        preload = self.sim.first("preload")
        populations = [
            p
            for p in (preload.children if preload else [])
            if p.attributes.get("stationName") == station
        ]
        return {
            c.attributes.get("refClass", ""): int(
                _number(c.attributes.get("population", "0"), c, integer=True)
            )
            for p in populations
            for c in p.children
        }

    # --- transitions

    def _modes(
        self, name: str, e: Element, places: set[str], sinks: frozenset[str]
    ) -> dict[str, Transition]:
        enabling, timing, firing = (_section(e, s) for s in ("Enabling", "Timing", "Firing"))
        names = [_text(m) for m in _items(_parameter(timing, "modeNames"))]
        by_mode = {}
        for i, mode in enumerate(names):
            arcs = [
                *self._arcs(_item(enabling, "enablingConditions", i), ArcKind.INPUT, places),
                *self._arcs(_item(enabling, "inhibitingConditions", i), ArcKind.INHIBITOR, places),
                *self._arcs(_item(firing, "firingOutcomes", i), ArcKind.OUTPUT, places, sinks),
            ]
            by_mode[mode] = self._mode(
                name if len(names) == 1 else f"{name}.{mode}", timing, i, tuple(arcs)
            )
        return by_mode

    def _mode(self, name: str, timing: Element, i: int, arcs: tuple[Arc, ...]) -> Transition:
        strategy = _item(timing, "timingStrategies", i)
        priority, weight = (_item(timing, k, i) for k in ("firingPriorities", "firingWeights"))
        firing_weight = Number(Fraction(_number(_text(weight) or "1", weight)))
        servers = _value(_item(timing, "numbersOfServers", i), 1)
        if servers == 0 or servers < -1:
            raise _unsupported_error(f"{name} has {servers} servers", strategy)
        if _class(strategy) == "ZeroServiceTimeStrategy":
            return Immediate(
                name=name,
                arcs=arcs,
                priority=max(0, _value(priority, 0)) + 1,
                weight=_weigh_busy_servers(firing_weight, arcs, servers),
                span=strategy.span,
            )
        return Timed(
            name=name,
            distribution=_distribution(strategy, name),
            arcs=arcs,
            servers=INFINITE if servers == -1 else servers,
            priority=max(0, _value(priority, 0)) + 1,
            weight=firing_weight,
            span=strategy.span,
        )

    def _arcs(
        self,
        condition: Element,
        kind: ArcKind,
        places: set[str],
        sinks: frozenset[str] = frozenset(),
    ) -> Iterator[Arc]:
        """Yield an arc for each station and class with a positive multiplicity."""
        for vector in (v for inner in _items(condition) for v in _items(inner)):
            station = next(
                (_text(p) for p in vector.children if p.attributes.get("name") == "stationName"), ""
            )
            entries = next(
                (p for p in vector.children if p.attributes.get("array") == "true"), None
            )
            for c, n in _by_class(entries).items():
                if n <= 0 or station in sinks:
                    continue
                place = self._place_name(station, c)
                if place not in places:
                    raise _unsupported_error(
                        f"an arc joins a transition and {station or 'nothing'}, which is not a "
                        "place",
                        vector,
                    )
                yield Arc(
                    kind=kind, place=place, multiplicity=Number(Fraction(n)), span=vector.span
                )

    def _arrivals(self, name: str, e: Element, places: set[str]) -> Iterator[Timed]:
        targets = [
            c.attributes.get("target", "")
            for c in self.sim.all("connection")
            if c.attributes.get("source") == name
        ]
        strategies = _parameter(_section(e, "RandomSource"), "ServiceStrategy")
        for c, strategy in _class_entries(strategies):
            if _class(strategy) != "ServiceTimeStrategy" or _text(strategy) == "null":
                continue  # customers of this class do not come from here
            if len(targets) != 1 or self._place_name(targets[0], c) not in places:
                raise _unsupported_error(
                    f"the source {name} sends customers to {', '.join(targets) or 'nowhere'}; "
                    "one place is read",
                    e,
                )
            arc = Arc(kind=ArcKind.OUTPUT, place=self._place_name(targets[0], c), span=e.span)
            yield Timed(
                name=self._place_name(name, c),
                distribution=_distribution(strategy, name),
                arcs=(arc,),
                span=e.span,
            )

    # --- measures

    def _measures(
        self, places: set[str], modes: Mapping[tuple[str, str], str]
    ) -> Iterator[Measure]:
        omitted = []
        for e in self.sim.all("measure"):
            kind, station, user_class = (
                e.attributes.get(k, "") for k in ("type", "referenceNode", "referenceUserClass")
            )
            title = e.attributes.get("name", kind)
            tokens: list[Node] = [
                Tokens(p)
                for c in self.classes
                if (p := self._place_name(station, c)) in places and user_class in ("", c)
            ]
            if kind == "Number of Customers" and tokens:
                total = reduce(operator.add, tokens[1:], tokens[0])
                yield Measure(name=title, body=Average(total), span=e.span)
            elif kind == "Firing Throughput" and (station, user_class) in modes:
                yield Measure(name=title, body=Throughput(modes[station, user_class]), span=e.span)
            else:
                omitted.append(title)
        if omitted:
            message = (
                "measures other than numbers of customers or throughputs of a mode are left "
                f"out: {', '.join(omitted)}"
            )
            self.warnings.append(
                Diagnostic(
                    code="W0503", message=message, span=self.sim.span, severity=Severity.WARNING
                )
            )


def _weigh_busy_servers(weight: Node, arcs: tuple[Arc, ...], servers: int) -> Node:
    """Return the weight of an immediate mode. JMT draws among one event for each busy server."""
    degrees: list[Node] = [
        Tokens(arc.place)
        if arc.multiplicity == ONE
        else call("floor", Tokens(arc.place) / arc.multiplicity)
        for arc in arcs
        if arc.kind is ArcKind.INPUT
    ]
    if servers == 1 or not degrees:
        return weight
    if servers > 1:
        degrees.append(Number(Fraction(servers)))
    busy = call("min", *degrees) if len(degrees) > 1 else degrees[0]
    return busy if weight == ONE else weight * busy


# --- the parts of a file --------------------------------------------------------------------------


def _kind(e: Element) -> str:
    """Classify a node by its sections."""
    sections = {s.attributes.get("className", "") for s in e.all("section")}
    for section, kind in (
        ("Storage", "place"),
        ("Enabling", "transition"),
        ("RandomSource", "source"),
        ("JobSink", "sink"),
    ):
        if section in sections:
            return kind
    name = e.attributes.get("name", "")
    raise _unsupported_error(
        f"{name} is not a place, transition, source or sink but made of "
        f"{', '.join(sorted(sections)) or 'nothing'}",
        e,
    )


def _section(e: Element, name: str) -> Element:
    section = next((s for s in e.all("section") if s.attributes.get("className") == name), None)
    if section is None:
        raise _unsupported_error(f"{e.attributes.get('name', '')} has no section {name}", e)
    return section


def _parameter(section: Element, name: str) -> Element | None:
    return next((p for p in section.all("parameter") if p.attributes.get("name") == name), None)


def _items(array: Element | None) -> list[Element]:
    return list(array.all("subParameter")) if array else []


def _item(section: Element, name: str, i: int) -> Element:
    """Return the entry for mode ``i`` of an array parameter."""
    entries = _items(_parameter(section, name))
    if i >= len(entries):
        raise _unsupported_error(
            f"{name} has {len(entries)} entries, fewer than there are modes", section
        )
    return entries[i]


def _class_entries(array: Element | None) -> Iterator[tuple[str, Element]]:
    """Pair each array entry with the ``refClass`` that precedes it."""
    name = ""
    if not array:
        return
    for e in array.children:
        if e.name == "refClass":
            name = e.text.strip()
        else:
            yield name, e


def _by_class(array: Element | None) -> dict[str, int]:
    return {name: _value(e, 0) for name, e in _class_entries(array)}


def _text(e: Element) -> str:
    value = e.first("value")
    return value.text.strip() if value else ""


def _value(e: Element | None, missing: int) -> int:
    return missing if e is None or not _text(e) else int(_number(_text(e), e, integer=True))


def _number(text: str, e: Element, *, integer: bool = False) -> float:
    try:
        value = float(text)
    except ValueError:
        value = math.nan
    if not math.isfinite(value) or (integer and (value != int(value) or abs(value) > MAX_INTEGER)):
        raise make_error(
            ModelError,
            "E0825",
            f"{text!r} is not {'an integer' if integer else 'a number'}",
            span=e.span,
        )
    return value


def _class(e: Element) -> str:
    return e.attributes.get("classPath", "").rpartition(".")[2]


# --- distributions --------------------------------------------------------------------------------

_DISTRIBUTIONS: Mapping[str, Callable[[Mapping[str, float]], Distribution]] = {
    "Exponential": lambda v: distribution("exp", rate=v["lambda"]),
    "DeterministicDistr": lambda v: distribution("det", v["t"]),
    "Uniform": lambda v: distribution("uniform", v["min"], v["max"]),
    "Erlang": lambda v: distribution("erlang", int(v["r"]), rate=v["alpha"]),
    "HyperExp": lambda v: distribution(
        "hyperexp", probs=[v["p"], 1 - v["p"]], rates=[v["lambda1"], v["lambda2"]]
    ),
    "CoxianDistr": lambda v: distribution(
        "coxian", rates=[v["lambda0"], v["lambda1"]], completion=[v["phi0"], 1.0]
    ),
    "GammaDistr": lambda v: distribution("gamma", shape=v["alpha"], scale=v["beta"]),
    "Lognormal": lambda v: distribution("lognormal", mu=v["mu"], sigma=v["sigma"]),
    "Weibull": lambda v: distribution("weibull", shape=v["r"], scale=v["alpha"]),
    "Pareto": lambda v: distribution("pareto", alpha=v["alpha"], scale=v["k"]),
    # JMT also draws again if a time is negative.
    "Normal": lambda v: distribution("normal", location=v["mean"], sd=v["standardDeviation"]),
}


def _distribution(strategy: Element, name: str) -> Distribution:
    """Convert a service strategy, which lists a distribution class and then its parameters."""
    parts = _items(strategy)
    family = _class(parts[0]) if parts else ""
    if family not in _DISTRIBUTIONS:
        raise _unsupported_error(
            f"the times of {name} are {family or _class(strategy) or 'missing'}; supported: "
            f"{', '.join(_DISTRIBUTIONS)}",
            strategy,
        )
    parameters = {
        p.attributes.get("name", ""): _number(_text(p), p) for p in _items(parts[-1]) if _text(p)
    }
    try:
        return _DISTRIBUTIONS[family](parameters)
    except KeyError as missing:
        raise _unsupported_error(
            f"the distribution of {name}, {family}, has no parameter {missing.args[0]}", strategy
        ) from None


def _unsupported_error(message: str, e: Element) -> SpnError:
    return make_error(ModelError, "E0832", message, span=e.span)
