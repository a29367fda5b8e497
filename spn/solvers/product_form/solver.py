"""The product-form method for closed queueing networks.

:mod:`spn.solvers.product_form.stations` defines the supported nets. Values follow from the normalising
constants and depend only on mean service times. Averages over firings use the arrival theorem
(Sevcik and Mitrani 1981, J. ACM 28, 358, doi:10.1145/322248.322257; Lavenberg and Reiser 1980, J.
Appl. Probab. 17, 1048).
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import numpy as np

from spn.core import budget
from spn.core.arrays import Floats
from spn.core.errors import Diagnostic
from spn.core.expr.nodes import (
    Binary,
    BinaryOp,
    Node,
    Number,
    Tokens,
    Unary,
    UnaryOp,
    has_power,
    places_of,
)
from spn.core.formatting import count
from spn.core.grouping import group_pairs, index_items
from spn.core.measure import (
    FiringRate,
    LinkRate,
    Measure,
    Reward,
    RunningClocks,
    TimeAverage,
    measure_rewards,
    value,
)
from spn.core.model import Model
from spn.core.net.model import Timed, immediate_transitions
from spn.core.result import Estimate, Result
from spn.solvers.base import Solver
from spn.solvers.ctmc.queries import ROUNDING, propagate_error
from spn.solvers.product_form.stations import (
    CODE,
    Chain,
    Network,
    StationVisit,
    count_markings,
    stations,
)
from spn.statespace.space import Limits, Rates
lazy from spn.solvers.markov.gth import gth
lazy from spn.solvers.product_form.convolution import MAX_WORK, Convolution, Queue, work
lazy from spn.statespace.rewards import reward_value

NAME = "product-form"


class JointDistributionError(Exception):
    """An expression needs a joint distribution that is not computed."""


@dataclass(frozen=True, kw_only=True)
class ProductFormSolver(Solver):
    """Exact steady state of closed product-form queueing networks, by convolution."""

    name = NAME
    title = "closed networks of delays, shared links and exponential servers, of any size"

    def _check(self, model: Model) -> list[Diagnostic]:
        network = stations(model.net)
        if not isinstance(network, Network):
            return list(network)
        return _check_network(model, network)

    def estimate_cost(self, model: Model, limits: Limits) -> str:
        """Report the numbers of stations and markings, without enumerating the markings."""
        network = stations(model.net)
        assert isinstance(network, Network)
        return (
            f"{count_markings(model.net):.3g} markings, none of them built; {len(network.stations)} "
            "stations"
        )

    def _compute(self, model: Model) -> Result:
        network = stations(model.net)
        assert isinstance(network, Network)
        measures, residual = evaluate_measures(model, network)
        return Result(
            method=NAME,
            reason="a closed network of product form, in which distributions matter by their "
            "means alone",
            measures=measures,
            residual=residual,
            converged=residual < 1e-8,
            details={
                "solver": "convolution",
                "chains": len(_MergedChains(network).populations),
                "stations": len(network.stations),
                "tokens": sum(c.tokens for c in network.chains),
            },
            notes=(),
        )


def _check_network(model: Model, network: Network) -> list[Diagnostic]:
    """Return diagnostics for unsupported measures or an excessive cost."""
    merged = _MergedChains(network)
    cost = work(merged.populations, len(merged.queues))
    if cost > MAX_WORK:
        message = (
            f"the convolution takes {cost:.1e} multiplications for {_describe_chains(merged)}, "
            "more than "
            f"{MAX_WORK:.0e}"
        )
        return [
            Diagnostic(
                code=CODE,
                message=message,
                span=model.net.span,
                help="lower the populations, or use another method",
            )
        ]
    expressions = Expressions(network)
    return [d for m in model.measures for d in _check_measure(m, model, expressions)]


def _check_measure(m: Measure, model: Model, expressions: Expressions) -> Iterator[Diagnostic]:
    pools = expressions.network.pools
    for p in measure_rewards(m.body, model.net):
        try:
            match p:
                case TimeAverage(value=v):
                    expressions.check(pools.translate(v))
                case FiringRate(transition=t, value=v):
                    # An immediate transition may fire before or after a waiting job has taken a server.
                    read = places_of(v)
                    if (read if t in pools.ends else read & pools.contents.keys()) and any(
                        u.name == t for u in immediate_transitions(model.net)
                    ):
                        raise JointDistributionError(
                            f"the marking in which {t} fires depends on when servers are taken"
                        )
                    expressions.check(pools.translate(v), given=True)
                case RunningClocks() | LinkRate():
                    pass
                case _:
                    raise JointDistributionError("it is not a long-run average")
        except JointDistributionError as error:
            help = (
                "measure throughputs, utilisations, and averages of one place each; or use "
                "another method"
            )
            yield Diagnostic(
                code=CODE,
                message=f"measure {m.name} does not follow from the product form: {error}",
                span=m.span,
                help=help,
            )
            return


def evaluate_measures(model: Model, network: Network) -> tuple[dict[str, Estimate], float]:
    """Return the measures and the relative error in the conservation of tokens."""
    solution = _Solution(network)
    residual = solution.residual()
    # Terms are computed from logarithms up to log(n!), whose rounding errors become relative ones.
    accuracy = residual + ROUNDING * (1 + float(solution.constants.factorials[-1]))
    estimates = {}
    for m in model.measures:
        parts = {p: solution.summands(p) for p in measure_rewards(m.body, model.net)}
        values = {p: math.fsum(own) for p, own in parts.items()}
        bounds = {p: accuracy * math.fsum(map(abs, own)) for p, own in parts.items()}
        estimates[m.name] = Estimate(
            value=value(m.body, model.net, values),
            error=propagate_error(m, model.net, values, {}, bounds),
            unit=m.unit,
            unit_factor=float(m.unit_factor),
        )
    return estimates, residual


# --- merging of identical chains


class _MergedChains:
    """Visit ratios and demands, with identical single-token chains merged."""

    def __init__(self, network: Network) -> None:
        self.network = network
        self.visits = {p: v for chain in network.chains for p, v in _visits(chain).items()}
        visitors: list[set[int]] = [set() for _ in network.stations]
        for s in network.stages:
            if s.station is not None:
                visitors[s.station].add(s.chain)
        self.alone = [
            len(chains) == 1 and network.chains[min(chains)].tokens == 1 for chains in visitors
        ]
        self.queues = [i for i, alone in enumerate(self.alone) if not alone]
        profiles: dict[object, int] = {}
        self.group: list[int] = []  # of each chain
        self.members: list[list[int]] = []
        self.delays: list[float] = []
        self.demands: list[list[float]] = []
        for c, chain in enumerate(network.chains):
            delay, demands = self._demands(c)
            key: object = (delay, tuple(demands)) if chain.tokens == 1 else c
            if key not in profiles:
                profiles[key] = len(self.members)
                self.members.append([])
                self.delays.append(delay)
                self.demands.append(demands)
            self.group.append(profiles[key])
            self.members[profiles[key]].append(c)
        self.populations = [
            sum(network.chains[c].tokens for c in members) for members in self.members
        ]

    def seconds(self, s: StationVisit) -> float | None:
        """Return the sojourn time of a delay stage, or None for a queue."""
        if s.station is None:
            return s.work
        return (
            s.work / self.network.stations[s.station].service_rates[0]
            if self.alone[s.station]
            else None
        )

    def demand(self, s: StationVisit) -> float:
        """Return the visit ratio times the work, or times the duration of a delay."""
        delay = self.seconds(s)
        return self.visits[s.place] * (s.work if delay is None else delay)

    def _demands(self, c: int) -> tuple[float, list[float]]:
        stages = [s for s in self.network.stages if s.chain == c]
        delay = math.fsum(self.demand(s) for s in stages if self.seconds(s) is not None)
        held = group_pairs((s.station, self.demand(s)) for s in stages)
        return delay, [math.fsum(held.get(q, ())) for q in self.queues]

    def convolution(self) -> Convolution:
        """Compute the normalising constants."""
        demands = np.array(self.demands).reshape(len(self.members), len(self.queues))
        queues = [
            Queue(
                demands=demands[:, k],
                service_rates=np.array(self.network.stations[i].service_rates),
            )
            for k, i in enumerate(self.queues)
        ]
        return Convolution(self.populations, np.array(self.delays), queues)


def _visits(chain: Chain) -> dict[str, float]:
    """Return the visit ratio of each place, scaled to a maximum of 1."""
    if len(chain.places) == 1:
        return {chain.places[0]: 1.0}
    index = index_items(chain.places)
    rates: dict[tuple[int, int], float] = {}
    for h in chain.hops:
        at = (index[h.source], index[h.target])
        if at[0] != at[1]:
            rates[at] = rates.get(at, 0.0) + h.probability
    ordered = sorted(rates)
    counts = np.bincount([a for a, _ in ordered], minlength=len(index))
    pi = gth(
        Rates(
            indptr=np.concatenate([[0], np.cumsum(counts)]).astype(np.int64),
            columns=np.array([b for _, b in ordered], dtype=np.int64),
            values=np.array([rates[at] for at in ordered]),
        )
    )
    return {p: float(pi[k] / pi.max()) for p, k in index.items()}


def _describe_chains(merged: _MergedChains) -> str:
    return (
        f"{count(len(merged.populations), 'chain')} of "
        f"{', '.join(f'{n:,}' for n in merged.populations)} tokens"
    )


# --- expressions over one place each


class Expressions:
    """Splits the average of an expression into averages of functions of one place."""

    def __init__(self, network: Network) -> None:
        self.network = network
        self.chain = {p: c for c, chain in enumerate(network.chains) for p in chain.places}
        self.stages = group_pairs((s.place, s) for s in network.stages)

    def check(self, e: Node, *, given: bool = False) -> None:
        """Raise JointDistributionError if marginals do not determine the average of `e`."""
        for _, part in terms(e):
            for p in self.varying(part):
                if not is_tokens(part) and len(self.stages[p]) > 1 and self._tokens(p) > 1:
                    raise JointDistributionError(
                        f"the tokens of {p} are at two stages, of latency and transfer, of which "
                        "only the mean is known"
                    )
                if (
                    given
                    and self._tokens(p) == 1
                    and len(self.network.chains) > 1
                    and not isinstance(part, Number)
                ):
                    raise JointDistributionError(
                        "averages over firings are not computed where a token goes round alone "
                        "beside others"
                    )

    def varying(self, part: Node) -> list[str]:
        """Return the tangible, recurrent place that a term reads, if any. Raise if several."""
        places = [p for p in sorted(places_of(part)) if p in self.stages]
        if len(places) > 1:
            raise JointDistributionError(
                f"{' and '.join(places)} appear in one term, whose joint distribution is not "
                "computed"
            )
        return places

    def _tokens(self, place: str) -> int:
        return self.network.chains[self.chain[place]].tokens


def terms(e: Node, factor: float = 1.0) -> Iterator[tuple[float, Node]]:
    """Split an expression into (factor, term) summands."""
    match e:
        case Binary(op=BinaryOp.ADD | BinaryOp.SUB as op, left=a, right=b):
            yield from terms(a, factor)
            yield from terms(b, factor if op is BinaryOp.ADD else -factor)
        case Unary(op=UnaryOp.NEGATE, operand=a):
            yield from terms(a, -factor)
        case (
            Binary(op=BinaryOp.MUL, left=Number(value=v), right=a)
            | Binary(op=BinaryOp.MUL, left=a, right=Number(value=v))
        ):
            yield from terms(a, factor * float(v))
        case Binary(op=BinaryOp.DIV, left=a, right=Number(value=v)) if v:
            yield from terms(a, factor / float(v))
        case _:
            yield factor, e


def is_tokens(e: Node) -> bool:
    """Return whether an expression is a token count or a constant."""
    return isinstance(e, Number | Tokens)


# --- measures


class _Solution:
    """The normalising constants of a network and the measures derived from them."""

    def __init__(self, network: Network) -> None:
        self.network = network
        self.merged = _MergedChains(network)
        self.expressions = Expressions(network)
        self.constants = self.merged.convolution()
        self.transitions = {t.name: t for t in network.pools.net.transitions}
        self.hops = {h.transition: h for chain in network.chains for h in chain.hops}

    def residual(self) -> float:
        """Return the largest relative error in the population of a chain."""
        return max(
            abs(
                sum(self.mean(p) for p in chain.places if p in self.expressions.stages)
                - chain.tokens
            )
            / chain.tokens
            for chain in self.network.chains
        )

    def summands(self, p: Reward) -> list[float]:
        """Return terms whose sum is the long-run average of a reward. They may cancel."""
        pools = self.network.pools
        match p:
            case TimeAverage(value=v):
                return self._average(pools.translate(v), None)
            case FiringRate(transition=t, value=v) if t in pools.ends:
                return [x for end in pools.ends[t] for x in self.summands(FiringRate(end, v))]
            case FiringRate(transition=t, value=v):
                rate = self.throughput(t)
                return [rate * x for x in self._average(pools.translate(v), t)] if rate else []
            case RunningClocks(transition=t):
                return [self._running(t)]
            case LinkRate(link=name):
                return [
                    self.flow(s.place) * s.work for s in self.network.stages if self._at(s) == name
                ]
        raise TypeError(f"no long-run average: {p!r}")

    def _at(self, s: StationVisit) -> str:
        return (
            self.network.stations[s.station].name
            if s.station is not None and self.network.stations[s.station].link
            else ""
        )

    # --- flows

    def flow(self, place: str, less: Sequence[int] = ()) -> float:
        """Return tokens per second through a place, with a token removed per entry of `less`."""
        c = self.expressions.chain.get(place)
        if c is None:
            return 0.0
        g = self.merged.group[c]
        share = self.network.chains[c].tokens / self.merged.populations[g]
        return self.constants.throughput(g, less) * self.merged.visits[place] * share

    def throughput(self, transition: str) -> float:
        hop = self.hops.get(transition)
        return self.flow(hop.source) * hop.probability if hop else 0.0

    def _running(self, transition: str) -> float:
        t = self.transitions[transition]
        assert isinstance(t, Timed)
        hop = self.hops.get(transition)
        if hop is None:
            return 0.0
        servers = t.servers
        if (
            servers == "inf"
            or servers >= self.network.chains[self.expressions.chain[hop.source]].tokens
        ):
            return self.mean(hop.source)
        p = self.distribution(hop.source)
        return float(np.minimum(np.arange(len(p)), servers) @ p)

    # --- tokens

    def mean(self, place: str, less: Sequence[int] = ()) -> float:
        """Return the mean number of tokens in a place."""
        return math.fsum(self._stage_mean(s, less) for s in self.expressions.stages.get(place, ()))

    def _stage_mean(self, s: StationVisit, less: Sequence[int]) -> float:
        delay = self.merged.seconds(s)
        if delay is not None:
            return self.flow(s.place, less) * delay
        assert s.station is not None
        g = self.merged.group[s.chain]
        queue = self.merged.queues.index(s.station)
        p = self.constants.marginal(queue, less)
        held = float((np.arange(p.shape[g]) @ np.moveaxis(p, g, 0).reshape(p.shape[g], -1)).sum())
        members = self.merged.populations[g] / self.network.chains[s.chain].tokens
        return held * self.merged.demand(s) / self.merged.demands[g][queue] / members

    def distribution(self, place: str, less: Sequence[int] = ()) -> Floats:
        """P(#place = n) for n = 0, 1, …"""
        stages = self.expressions.stages[place]
        c = stages[0].chain
        if self.network.chains[c].tokens == 1:
            others = (self.mean(p, less) for p in self.network.chains[c].places if p != place)
            # The token is absent from the network that it sees on arrival.
            absent = self.merged.group[c] in less
            mean = self.mean(place, less)
            return np.array([1.0 - mean if absent else math.fsum(others), mean])
        (s,) = stages
        g = self.merged.group[c]
        siblings = [x for x in self.network.stages if x.chain == c and x is not s]
        if self.merged.seconds(s) is not None:
            rest = np.array(self.merged.delays)
            rest[g] = math.fsum(
                self.merged.demand(x) for x in siblings if self.merged.seconds(x) is not None
            )
            return self.constants.delayed_marginal(g, self.merged.demand(s), rest, less)
        assert s.station is not None
        queue = self.merged.queues.index(s.station)
        joint = self.constants.marginal(queue, less)
        held = np.moveaxis(joint, g, 0).reshape(joint.shape[g], -1).sum(axis=1)
        other = math.fsum(self.merged.demand(x) for x in siblings if x.station == s.station)
        return _thin(held, self.merged.demand(s), other)

    def _average(self, e: Node, transition: str | None) -> list[float]:
        """Average the summands of an expression over time, or just before the firings of `transition`."""
        source = self.hops[transition].source if transition else ""
        less = (self.merged.group[self.expressions.chain[source]],) if transition else ()
        return [factor * x for factor, part in terms(e) for x in self._term(part, source, less)]

    def _term(self, part: Node, source: str, less: Sequence[int]) -> Iterator[float]:
        places = self.expressions.varying(part)
        # the token is on its way through a vanishing place
        passing = source not in self.expressions.stages
        rest = {q: int(passing and q == source) for q in places_of(part)}
        if not places:
            yield reward_value(part, rest)
            return
        (place,) = places
        more = int(place == source)
        if is_tokens(part):
            yield self.mean(place, less) + more
            return
        probabilities = self.distribution(place, less).tolist()
        if not probabilities[-1] and has_power(part):  # An overflow can outweigh an underflow.
            reward_value(part, {**rest, place: len(probabilities) - 1})
        for n, p in enumerate(probabilities):
            if p > 0:
                budget.spend(20)
                yield p * reward_value(part, {**rest, place: n + more})


def _thin(held: Floats, kept: float, dropped: float) -> Floats:
    """Apply binomial thinning with the odds `kept` : `dropped` to a distribution of counts."""
    if not dropped:
        return held
    step = np.array([dropped, kept]) / (kept + dropped)
    thinned = np.zeros(len(held))
    row = np.array([1.0])  # of a binomial distribution
    for n, p in enumerate(held.tolist()):
        budget.spend_arithmetic(3 * n)
        thinned[: n + 1] += p * row
        row = np.convolve(row, step)
    return thinned
