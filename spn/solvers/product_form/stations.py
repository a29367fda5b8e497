"""Recognition of closed product-form (BCMP) queueing networks.

Each timed transition must move one token between places, and immediates with constant weights route
the tokens. A recurrent set of places is a *chain* with a fixed population. Each timed place is one
of these stations:

- Delay: infinite servers, constant speed and any distribution.
- Processor sharing: any distribution, with infinite servers at a load-dependent speed, or with
  transfers over one link that have equal shares and caps.
- FCFS: k exponential servers, possibly load-dependent. Transitions that compete for one place
  form a single station. The servers may also be tokens (:mod:`spn.solvers.product_form.pools`).

The stationary distribution is then a product over stations and depends only on mean service times
(Baskett, Chandy, Muntz and Palacios 1975, J. ACM 22, 248, doi:10.1145/321879.321887; Kelly 1979,
Reversibility and Stochastic Networks, chapter 3). To rule out dependence on the initial state, each
chain must include a distribution with a density and unbounded support (Kaspi and Mandelbaum 1992,
Ann. Appl. Probab. 2, 356).
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from fractions import Fraction

from spn.core.distributions.base import Distribution
from spn.core.distributions.exponential import Exponential
from spn.core.errors import Diagnostic
from spn.core.expr.evaluate import UndefinedError, evaluate
from spn.core.expr.nodes import Node, Number, constant, places_of
from spn.core.graphs import find_reachable
from spn.core.grouping import index_items
from spn.core.immutable import immutable
from spn.core.net.model import (
    INFINITE,
    ArcKind,
    Immediate,
    Memory,
    Net,
    Servers,
    Timed,
    Transition,
    cached_by_net,
    initial_marking,
)
from spn.core.source import Span
from spn.solvers.product_form.pools import MergedPools, merge_pools
from spn.structural.incidence import constant as multiplicity

CODE = "E0655"
MAX_TOKENS = 100_000


@immutable(kw_only=True)
class Hop:
    """A routing step; the probabilities of the hops from one place sum to 1."""

    transition: str
    source: str
    target: str
    probability: float


@immutable(kw_only=True)
class Chain:
    """A closed routing chain with a population of ``tokens``."""

    tokens: int
    places: tuple[str, ...]
    hops: tuple[Hop, ...]


@immutable(kw_only=True)
class Station:
    """A queueing station or link; ``service_rates[n - 1]`` is its service rate with n tokens."""

    name: str
    service_rates: tuple[float, ...]
    link: bool


@immutable(kw_only=True)
class StationVisit:
    """The mean ``work`` of a visit to a station, or a delay in seconds if it is None."""

    place: str
    chain: int
    station: int | None
    work: float


@immutable(kw_only=True)
class Network:
    """A closed queueing network, with one stage per timed place and one per latency."""

    chains: tuple[Chain, ...]
    stations: tuple[Station, ...]
    stages: tuple[StationVisit, ...]
    pools: MergedPools


@cached_by_net
def stations(net: Net) -> Network | tuple[Diagnostic, ...]:
    """Convert a net to a closed queueing network, or return the diagnostics against it."""
    pools = merge_pools(net)
    net = pools.net
    problems = tuple(d for t in net.transitions for d in _check_transition(t)) or tuple(
        _check_places_and_links(net)
    )
    if problems:
        return problems
    chains = _chains(net)
    if not isinstance(chains, tuple):
        return (chains,)
    return _NetworkBuilder(net, chains).network(pools)


def _diagnostic(message: str, span: Span | None) -> Diagnostic:
    return Diagnostic(
        code=CODE,
        message=f"no product form: {message}",
        span=span,
        help="use another method; see `spn check --explain " + CODE + "`",
    )


# --- one transition


def _check_transition(t: Transition) -> Iterator[Diagnostic]:
    kinds = [a.kind for a in t.arcs]
    if sorted(kinds) != [ArcKind.INPUT, ArcKind.OUTPUT] or any(
        multiplicity(a) != 1 for a in t.arcs
    ):
        yield _diagnostic(f"{t.name} does not move one token from one place to another", t.span)
    if t.guard is not None:
        yield _diagnostic(f"{t.name} has a condition", t.span)
    if t.resets:
        yield _diagnostic(f"{t.name} resets clocks", t.span)
    if isinstance(t, Immediate):
        if not constant(t.weight):
            yield _diagnostic(f"the weight of {t.name} depends on the marking or is 0", t.span)
    else:
        yield from _check_timing(t)


def _check_timing(t: Timed) -> Iterator[Diagnostic]:
    mean = t.distribution.mean()
    if not 0 < mean < math.inf:
        yield _diagnostic(f"the mean of {t.name} is {mean:g}", t.delay_span)
    if constant(t.scale) is None:
        yield _diagnostic(f"the scale of {t.name} depends on the marking", t.span)
    if t.transfer is not None:
        if len(t.transfer.links) != 1:
            yield _diagnostic(f"{t.name} uses {len(t.transfer.links)} links at a time", t.span)
        if constant(t.transfer.share) is None or constant(t.speed) is None:
            yield _diagnostic(f"the share or the speed of {t.name} depends on the marking", t.span)
    elif not places_of(t.speed) <= {_source(t)}:
        yield _diagnostic(
            f"the speed of {t.name} depends on other places than the one it takes from", t.span
        )


def _source(t: Transition) -> str:
    return next((a.place for a in t.arcs if a.kind is ArcKind.INPUT), "")


def _target(t: Transition) -> str:
    return next(a.place for a in t.arcs if a.kind is ArcKind.OUTPUT)


def _memoryless(t: Timed) -> bool:
    return isinstance(t.distribution, Exponential)


def _enough(servers: Servers, tokens: int) -> bool:
    return servers == INFINITE or servers >= tokens


# --- the transitions of one place, of one link


def takers(net: Net) -> dict[str, list[Transition]]:
    """Return the consumers of each place."""
    consumers: dict[str, list[Transition]] = {p.name: [] for p in net.places}
    for t in net.transitions:
        consumers[_source(t)].append(t)
    return consumers


def _check_places_and_links(net: Net) -> Iterator[Diagnostic]:
    for p in net.places:
        if p.capacity is not None and p.capacity < sum(q.initial for q in net.places):
            yield _diagnostic(f"place {p.name} may fill up", p.span)
    for place, consumers in takers(net).items():
        timed = [t for t in consumers if isinstance(t, Timed)]
        if timed and len(timed) < len(consumers):
            yield _diagnostic(f"timed and immediate transitions take from {place}", timed[0].span)
        elif len(timed) > 1:
            yield from _check_race(place, timed)
    for link in net.links:
        yield from _check_sharing(
            link.name,
            [
                t
                for t in net.transitions
                if isinstance(t, Timed) and t.transfer and link.name in t.transfer.links
            ],
        )


def _check_race(place: str, timed: Sequence[Timed]) -> Iterator[Diagnostic]:
    """Check that competing transitions form a single exponential station."""
    if len({t.servers for t in timed}) > 1 or not all(
        _memoryless(t)
        and t.memory is not Memory.REPEAT
        and t.transfer is None
        and constant(t.speed) is not None
        for t in timed
    ):
        names = ", ".join(t.name for t in timed)
        yield _diagnostic(
            f"{names} race for the tokens of {place} and are not all exponential at constant "
            "speed, with equal servers",
            timed[1].span,
        )


def _check_sharing(link: str, users: Sequence[Timed]) -> Iterator[Diagnostic]:
    transfers = [t.transfer for t in users if t.transfer is not None]
    if len({constant(x.share) for x in transfers}) > 1 or len({x.cap for x in transfers}) > 1:
        yield _diagnostic(f"transfers over {link} have different shares or caps", users[1].span)


# --- chains


def _chains(net: Net) -> tuple[Chain, ...] | Diagnostic:
    """Find the recurrent sets of places and the number of tokens that each absorbs."""
    out = takers(net)
    routes = {p: tuple(_hops(p, consumers)) for p, consumers in out.items()}
    ends = _RoutingGraph(routes)
    tokens: dict[tuple[str, ...], int] = {}
    for p, k in zip(net.places, initial_marking(net), strict=True):
        if not k:
            continue
        end = ends.of(p.name)
        if end is None:
            return _diagnostic(
                f"tokens of {p.name} may stay in different parts of the net for ever", p.span
            )
        if not routes[end[0]]:
            return _diagnostic(f"tokens are absorbed in {end[0]}", p.span)
        passed = reachable(p.name, ends.successors).difference(end)
        for place, t in ((q, t) for q in sorted(passed) for t in out[q]):
            if isinstance(t, Timed) and _can_stall(t, place, sum(initial_marking(net))):
                return _diagnostic(
                    f"the speed of {t.name} may keep tokens out of the cycles", t.span
                )
        tokens[end] = tokens.get(end, 0) + k
        if tokens[end] > MAX_TOKENS:
            return _diagnostic(
                f"there are {tokens[end]:,} tokens round {end[0]}, more than {MAX_TOKENS:,}", p.span
            )
    if not tokens:
        return _diagnostic("there are no circulating tokens", net.span)
    return tuple(
        Chain(tokens=k, places=end, hops=tuple(h for p in end for h in routes[p]))
        for end, k in tokens.items()
    )


def _can_stall(t: Timed, place: str, tokens: int) -> bool:
    return constant(t.speed) is None and (
        tokens > MAX_TOKENS
        or not all(0 < _speed_at(t.speed, place, n) < math.inf for n in range(1, tokens + 1))
    )


class _RoutingGraph:
    """Finder of the terminal components of the routing graph."""

    def __init__(self, routes: Mapping[str, Sequence[Hop]]) -> None:
        self.order = index_items(routes)
        self.successors = {p: [h.target for h in hops] for p, hops in routes.items()}
        self.predecessors: dict[str, list[str]] = {p: [] for p in routes}
        for hops in routes.values():
            for h in hops:
                self.predecessors[h.target].append(h.source)

    def of(self, place: str) -> tuple[str, ...] | None:
        """Return the terminal component reachable from a place, or None if there are several."""
        inside = reachable(place, self.successors)
        at = place
        component = inside
        while left := component - reachable(at, self.predecessors):
            at = min(left, key=self.order.__getitem__)
            component = reachable(at, self.successors)
        return (
            tuple(sorted(component, key=self.order.__getitem__))
            if inside <= reachable(at, self.predecessors)
            else None
        )


def reachable(start: str, routes: Mapping[str, Sequence[str]]) -> set[str]:
    """Return the nodes reachable from ``start``, including itself."""
    return set(find_reachable([start], routes.__getitem__))


def _hops(place: str, consumers: Sequence[Transition]) -> Iterator[Hop]:
    first = max((t.priority for t in consumers if isinstance(t, Immediate)), default=0)
    rates: dict[str, float] = {}
    for t in consumers:
        if isinstance(t, Timed):
            rates[t.name] = 1.0 / _work(t) if len(consumers) > 1 else 1.0
        elif t.priority == first:
            rates[t.name] = float(constant(t.weight) or 0)
    total = math.fsum(rates.values())
    for t in consumers:
        if rates.get(t.name):
            yield Hop(
                transition=t.name,
                source=place,
                target=_target(t),
                probability=rates[t.name] / total,
            )


# --- stations


def _work(t: Timed) -> float:
    """Return the mean work, divided by the speed if that is constant."""
    return t.distribution.mean() * float(constant(t.scale) or 0) / float(constant(t.speed) or 1)


@dataclass(slots=True)
class _NetworkBuilder:
    net: Net
    chains: tuple[Chain, ...]
    stations: list[Station] = field(default_factory=list)
    stages: list[StationVisit] = field(default_factory=list)
    links: dict[str, int] = field(default_factory=dict)
    problems: list[Diagnostic] = field(default_factory=list)

    def network(self, pools: MergedPools) -> Network | tuple[Diagnostic, ...]:
        out = takers(self.net)
        for c, chain in enumerate(self.chains):
            timed = {p: [t for t in out[p] if isinstance(t, Timed)] for p in chain.places}
            for place, consumers in timed.items():
                if consumers:
                    self._place(c, place, consumers)
            distributions = [t.distribution for consumers in timed.values() for t in consumers]
            if not any(_is_mixing(distribution) for distribution in distributions):
                clocks = [t for consumers in timed.values() for t in consumers]
                names = ", ".join(t.name for t in clocks)
                message = (
                    f"every distribution of {names} is bounded or discrete, so that the net may "
                    "repeat itself for ever"
                )
                self.problems.append(
                    _diagnostic(message, clocks[0].span if clocks else self.net.span)
                )
        if self.problems:
            return tuple(self.problems)
        return Network(
            chains=self.chains,
            stations=tuple(self.stations),
            stages=tuple(self.stages),
            pools=pools,
        )

    def _place(self, c: int, place: str, consumers: Sequence[Timed]) -> None:
        """Add the stages of a place."""
        first = consumers[0]
        tokens = self.chains[c].tokens
        if first.transfer is not None:
            self._transfer(c, place, first)
            return
        work = 1.0 / math.fsum(1.0 / _work(t) for t in consumers)
        if constant(first.speed) is not None and _enough(first.servers, tokens):
            self.stages.append(StationVisit(place=place, chain=c, station=None, work=work))
            return
        if not (_memoryless(first) or _enough(first.servers, tokens)):
            message = (
                f"{first.name} has {first.servers} servers for {tokens} tokens, and is not "
                "exponential"
            )
            self.problems.append(_diagnostic(message, first.delay_span))
            return
        service_rates = self._service_rates(first, place, tokens)
        if service_rates is not None:
            self.stages.append(
                StationVisit(place=place, chain=c, station=len(self.stations), work=work)
            )
            self.stations.append(Station(name=first.name, service_rates=service_rates, link=False))

    def _service_rates(self, t: Timed, place: str, tokens: int) -> tuple[float, ...] | None:
        fixed = constant(t.speed)
        speeds = [
            1.0 if fixed is not None else _speed_at(t.speed, place, n) for n in range(1, tokens + 1)
        ]
        bad = next((n for n, v in enumerate(speeds, 1) if not 0 < v < math.inf), None)
        if bad is not None:
            self.problems.append(
                _diagnostic(
                    f"the speed of {t.name} is {speeds[bad - 1]:g} with {bad} tokens in {place}",
                    t.span,
                )
            )
            return None
        return tuple(
            (n if t.servers == INFINITE else min(n, t.servers)) * v for n, v in enumerate(speeds, 1)
        )

    def _transfer(self, c: int, place: str, t: Timed) -> None:
        assert t.transfer is not None
        tokens = self.chains[c].tokens
        if not _enough(t.servers, tokens):
            self.problems.append(
                _diagnostic(
                    f"{t.name} has {t.servers} servers for {tokens} tokens: transfers wait "
                    "before their link",
                    t.span,
                )
            )
            return
        if t.transfer.latency:
            self.stages.append(
                StationVisit(place=place, chain=c, station=None, work=float(t.transfer.latency))
            )
        name = t.transfer.links[0]
        if name not in self.links:
            self.links[name] = len(self.stations)
            self.stations.append(
                Station(name=name, service_rates=self._link_rates(name, t.transfer.cap), link=True)
            )
        self.stages.append(
            StationVisit(place=place, chain=c, station=self.links[name], work=_work(t))
        )

    def _link_rates(self, name: str, cap: Fraction | float | None) -> tuple[float, ...]:
        capacity = next(float(link.capacity) for link in self.net.links if link.name == name)
        most = sum(chain.tokens for chain in self.chains)
        return tuple(
            capacity if cap is None else min(capacity, n * float(cap)) for n in range(1, most + 1)
        )


def _is_mixing(distribution: Distribution) -> bool:
    """Return whether a distribution is non-discrete with unbounded support."""
    return distribution.atoms() is None and float(distribution.quantile(1.0)) == math.inf


def _speed_at(speed: Node, place: str, n: int) -> float:
    if isinstance(speed, Number):
        return float(speed.value)
    try:
        return float(evaluate(speed, {place: n}))
    except UndefinedError, OverflowError:
        return math.nan


def count_markings(net: Net) -> int:
    """Count the tangible markings of a closed network, or return 0 for any other net."""
    network = stations(net)
    if not isinstance(network, Network):
        return 0
    placed = [
        len({s.place for s in network.stages if s.chain == c}) for c in range(len(network.chains))
    ]
    return math.prod(
        math.comb(chain.tokens + n - 1, n - 1)
        for chain, n in zip(network.chains, placed, strict=True)
    )
