"""Checks that the random draws of a run represent their distributions."""

from __future__ import annotations

import math
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from functools import cache, cached_property
from itertools import islice, product

import numpy as np

from spn.core import budget
from spn.core.compiled.clocks import MARGIN, MIN_DRAW, PEAKED, LeafRow
from spn.core.compiled.dependency import all_token_changes
from spn.core.distributions.base import Distribution
from spn.core.distributions.joint import Column
from spn.core.distributions.leaves import leaves
from spn.core.distributions.scaled import Scaled
from spn.core.errors import SpnError
from spn.core.expr.evaluate import evaluate
from spn.core.expr.linear import linear_form
from spn.core.expr.nodes import Node, has_power, places_of
from spn.core.measure import FiringRate, TimeAverage
from spn.core.net import semantics
from spn.core.net.model import NEEDS, ArcKind, Memory
from spn.simulation.engines.protocol import Counter, Floats
from spn.simulation.estimators.convergence.facts import (
    CHECK_FIRINGS,
    MAX_PILOTED,
    MIN_RARE_EVENTS,
    MIN_RENEWALS,
    RARE,
    RULE_OF_THREE,
    NetFacts,
    Problem,
    Severity,
)
from spn.simulation.estimators.convergence.losses import TAKES
from spn.simulation.estimators.convergence.observations import evaluate_size
from spn.simulation.estimators.convergence.tails import (
    Tail,
    estimate_tail_index,
    find_longest_relevant,
    is_subexponential,
)
from spn.simulation.estimators.pilots import find_spikes
from spn.structural.bounds import bounds

LONG_QUEUE = 256  # tokens at which the growth of a reward is measured
MAX_CROWDED = 0.02  # probability at one end; two such delays tie once in 2,500 races
MIN_LIFETIMES = 8  # longest delays per run, so that their build-up fits into a warm-up
MANY_ATTEMPTS = 10**6
MIN_TAIL_INDEX = 2.001  # for a finite variance, with a margin for rounding
MAX_DEGREE = 4  # stands for all faster growth
ORDER_MARGIN = 0.05  # for polynomial factors, which shift an estimated order of growth


def longest_branch_probability(distribution: Distribution) -> float:
    """Return the probability of the longest value or component if it is far above the mean, else 1.

    Repetition can prolong such work without limit, so its share of the mean says nothing.
    """
    branches = (
        (x.prob * p, x.shift + x.scale * value)
        for x in leaves(distribution)
        for value, p in x.distribution.atoms() or [(x.distribution.mean(), 1.0)]
    )
    limit = 2 * distribution.mean()
    long = [(value, p) for p, value in branches if value > limit]
    return float(max(long, default=(0, 1.0))[1])


def _find_degrees(expression: Node) -> Iterator[tuple[str, int]]:
    """Yield the places with which an expression grows, each with the degree of that growth."""
    if form := linear_form(expression):
        yield from ((place, 1) for place in form[0])
        return
    ones = dict.fromkeys(sorted(places_of(expression)), 1)
    for place in islice(ones, MAX_PILOTED):
        with suppress(SpnError, ArithmeticError, ValueError):  # It may be 0 or undefined there.
            low, high = (
                evaluate(expression, ones | {place: k}) for k in (LONG_QUEUE, 2 * LONG_QUEUE)
            )
            if (degree := round(math.log2(high / low))) > 0:
                yield place, min(degree, MAX_DEGREE)


def _estimate_growth_order(expression: Node, place: str) -> float:
    """Return the order a of an expression that grows like exp(n^a) with n tokens, else 0.

    It is measured at the last three doublings of n before the value overflows.
    """
    ones, sizes = dict.fromkeys(places_of(expression), 1), []
    for doublings in range(sys.float_info.mant_dig):
        if (size := evaluate_size(expression, ones | {place: 2**doublings})) < math.inf:
            sizes.append(math.log1p(size))
        elif len(sizes) > 2:
            first, second = np.diff(sizes[-3:])
            return math.log2(second / first) if min(first, second) > 1 else 0.0
    return 0.0


def _find_crowded_ends(row: LeafRow) -> Iterator[float]:
    """Yield the ends of a continuous range to which a noticeable share of the draws is rounded."""
    leaf, distribution = row.leaf, row.leaf.distribution
    if distribution.family in PEAKED and leaf.scale:
        low, high = ((x - float(leaf.shift)) / float(leaf.scale) for x in row.limits)
        if distribution.cdf(max(low, MIN_DRAW * distribution.mean())) > MAX_CROWDED:
            yield float(leaf.shift + leaf.scale * float(distribution.quantile(0.0)))
        if distribution.survival(high) > MAX_CROWDED:
            yield row.limits[1]


class DrawChecks:
    """Each check yields the problems that it finds, and keeps what later checks can reuse."""

    def __init__(self, facts: NetFacts) -> None:
        self.facts = facts
        self._tails: dict[tuple[int, float, int, float], Tail] = {}
        self._build_tail = cache(Tail)
        self._find_longest = cache(
            lambda k: find_longest_relevant(facts.distributions[k], facts.precision / 10)
        )

    def check_moments(self, counters: Floats, pending: Floats) -> Iterator[Problem]:
        """Report distributions for which the central limit theorem does not hold.

        ``pending`` bounds the clocks of each transition that were still running at the end.
        """
        yield from (
            problem
            for i, problem in self._retries
            if counters[[Counter.OFFERS, Counter.FIRINGS], i].any()
        )
        yield from self._check_fast_rewards(open_ended=True)
        yield from self._growing_batches
        for i, transition in self.facts.timed.items():
            mean, variance = self.facts.moments[self.facts.distribution_index[i]]
            if not counters[Counter.CLOCK_TIME, i]:
                continue
            if transition.memory is Memory.REPEAT and np.isinf(
                transition.distribution.quantile(1.0)
            ):
                message = (
                    f"{transition.name} repeats unbounded work, so work too long to be sampled can "
                    "make its mean time infinite; bound the work, or use memory restart"
                )
                yield self.facts.problem(i, Severity.HEAVY_TAIL, message)
            if math.isfinite(variance):
                continue
            message = (
                f"the distribution of {transition.name} has an infinite "
                f"{'variance' if math.isfinite(mean) else 'mean'}"
            )
            is_preempted = counters[Counter.STARTS, i] > counters[Counter.FIRINGS, i] + pending[i]
            if is_preempted and self._estimate_race_index(i, counters) > MIN_TAIL_INDEX:
                yield self.facts.problem(
                    i,
                    Severity.HEAVY_TAIL,
                    f"{message}; the intervals assume that its long delays are always preempted",
                )
            else:
                yield self.facts.problem(
                    i,
                    Severity.UNRESOLVABLE,
                    f"{message}, so no confidence interval is valid; bound the delay or set a "
                    "horizon",
                )

    def check_resolution(self, counters: Floats, duration: float) -> Iterator[Problem]:
        """Report delays that vanish in the time averages, which are accumulated in double
        precision.
        """
        for i, transition in self.facts.timed.items():
            if counters[Counter.FIRINGS, i] and 0 < self.facts.mean_delay(i) < math.ulp(duration):
                message = (
                    f"the delay of {transition.name} is below the time resolution of the run; "
                    "make it an immediate transition"
                )
                yield Problem(Severity.UNRESOLVABLE, message, self.facts.measuring([i]))

    def check_races(self) -> Iterator[Problem]:
        """Report unequal rivals whose continuous delays are often rounded to one value."""
        facts, rivals = self.facts, dict[tuple[str, float], dict[object, int]]()
        work, ends = facts.compiled.clockwork, dict[int, list[float]]()
        for i, *_ in facts.random_groups:
            mean, variance = facts.moments[facts.distribution_index[i]]
            if math.sqrt(variance) < MARGIN * mean and facts.timed[i].distribution.atoms() is None:
                message = (
                    f"the variation of {facts.timed[i].name} is lost in rounding, so it can tie like "
                    "a constant; use det(…), or a larger variance"
                )
                yield facts.problem(i, Severity.NOTE, message)
        for i, t in facts.timed.items():
            if (kind := facts.distribution_index[i]) not in ends:
                ends[kind] = [x for row in work.rows[i] for x in _find_crowded_ends(row)]
            for end, arc in product(ends[kind], t.arcs):
                if arc.kind is ArcKind.INPUT:
                    # Equal rivals share their ties fairly.
                    role = kind, work.factors[i], t.transfer, t.priority, t.weight
                    rivals.setdefault((arc.place, end * work.factors[i]), {})[role] = i
        for first, second, *_ in (x.values() for x in rivals.values() if len(x) > 1):
            message = (
                f"the delays of {facts.timed[first].name} and {facts.timed[second].name} are often so "
                "close to an end of their range that rounding decides their race; give them a "
                "smaller variance"
            )
            yield facts.problem(first, Severity.UNRESOLVABLE, message)

    def check_draws(
        self, counters: Floats, duration: float, runs: int, max_growth: float
    ) -> Iterator[Problem]:
        """Report distributions whose tails were not sampled, and clocks that were hardly
        renewed.
        """
        active = self.facts.active_time(counters)
        for i, transition in self.facts.timed.items():
            draws, clocks = counters[Counter.STARTS, i], counters[Counter.CLOCK_TIME, i] / duration
            if (
                not draws
                or not active[i]
                or i in self.facts.memoryless
                or math.isinf(self.facts.moments[self.facts.distribution_index[i]][1])
            ):
                continue
            budget.check()
            if clocks > 1 and draws < MIN_RENEWALS * runs * clocks:
                yield self.facts.problem(
                    i,
                    Severity.UNSAMPLED,
                    f"the delays of {transition.name} are long compared with the run",
                )
            if clocks * self.facts.replicas[i] > MIN_RENEWALS:
                yield from self._check_pending(i, counters, duration / runs, max_growth)
            share = min(1.0, clocks * self.facts.replicas[i])
            cause = f"{transition.name} has rare long delays"
            probability = self._tail_probability(i, share)
            if transition.memory is Memory.REPEAT:
                seconds = active[i] / max(1.0, counters[Counter.FIRINGS, i])
                probability = min(probability, self._repeated_probability(i, share, seconds))
            yield from self._check_sample(i, cause, probability, draws, max_growth)
            for place, degree, measures in self._queues(i):
                tokens = bounds(self.facts.net).most.get(place, math.inf)
                backlog = 2 ** np.ceil(np.log2(max(1, tokens) / share))
                probability = self._tail_probability(i, share, backlog, degree)
                for problem in self._check_sample(
                    i, f"{cause} that fill {place}", probability, draws, max_growth
                ):
                    yield replace(problem, measures=measures)
        for i, probability in self._spikes.items():
            cause = (
                f"the marking gives {self.facts.timed[i].name} rare long delays or large batches"
            )
            if draws := counters[Counter.FIRINGS, i]:
                yield from self._check_sample(i, cause, probability, draws, max_growth)

    def check_replications(
        self,
        counters: Floats,
        duration: float,
        count: int,
        piloted: Iterable[int],
        *,
        open_ended: bool,
    ) -> list[Problem]:
        """Return the problems of ``count`` independent replications.

        ``counters`` and ``duration`` (seconds) are the means per replication. An event can change
        a result by about its probability, unless the result is the duration itself
        (``open_ended``), which a rare event can prolong without limit. Pilots have measured
        the effect of the `piloted` transitions and their replicas.
        """
        judged = np.isin(self.facts.families, self.facts.families[list(piloted)])
        active = self.facts.active_time(counters)
        problems = list(
            self.check_moments(counters, np.zeros_like(active))
            if open_ended
            else self._check_fast_rewards(open_ended=False)
        )
        for i, transition in enumerate(self.facts.net.transitions):
            events = [] if judged[i] else [(self.facts.expected_firings(i, counters), 1.0, "fires")]
            if i in self._spikes:
                events.append(
                    (
                        counters[Counter.FIRINGS, i] * self._spikes[i],
                        math.inf if open_ended else 1.0,
                        "has a very long delay or large batch",
                    )
                )
            if (
                counters[Counter.STARTS, i]
                and (probability := self._tail_probability(i, 1.0)) < RARE
            ):
                events.append(
                    (
                        counters[Counter.STARTS, i] * probability,
                        math.inf if open_ended else 1.0,
                        "draws a very long delay",
                    )
                )
            for expected, weight, verb in events:
                rate = float(expected * self.facts.replicas[i])
                if (
                    (rate < 0.1 or (not counters[Counter.FIRINGS, i] and verb == "fires"))
                    and rate * weight > self.facts.precision / 100
                    and count * rate < MIN_RARE_EVENTS
                ):
                    message = (
                        f"{transition.name} {verb} only about once in {1 / expected:.3g} "
                        f"replications; run more than {MIN_RARE_EVENTS / rate:,.0f}"
                    )
                    severity = (
                        Severity.UNSAMPLED
                        if rate * weight > self.facts.precision / 10
                        else Severity.INCONCLUSIVE
                    )
                    problems.append(self.facts.problem(i, severity, message))
            if (
                active[i]
                and not judged[i]
                and not counters[Counter.FIRINGS, i]
                and count * self.facts.precision < RULE_OF_THREE
            ):
                message = (
                    f"{transition.name} is enabled but rarely or never fires; {count:,} "
                    "replications may miss its effect"
                )
                problems.append(self.facts.problem(i, Severity.INCONCLUSIVE, message))
        return [problem for problem in problems if problem.measures]

    def _find_rivals(self, i: int) -> set[int]:
        """Return the other transitions that reset a timed transition or take its input tokens."""
        t = self.facts.timed[i]
        inputs = (arc.place for arc in t.arcs if arc.kind is ArcKind.INPUT)
        return {j for name in (t.name, *inputs) for j in self._cancellers.get(name, ())} - {i}

    def _estimate_race_index(self, i: int, counters: Floats) -> float:
        """Return the tail index of the shortest of a delay and its rivals; inf if it is unknown.

        The survival functions of independent delays multiply, so their indices add up.
        """
        timed = self.facts.timed
        race = {i, *(j for j in self._find_rivals(i) if counters[Counter.FIRINGS, j])}
        if len(race) == 1 or any(j not in timed or timed[j].servers != 1 for j in race):
            return math.inf
        return sum(estimate_tail_index(timed[j].distribution) for j in race)

    def _check_pending(
        self, i: int, counters: Floats, seconds: float, max_growth: float
    ) -> Iterator[Problem]:
        """Report long delays that runs of `seconds` have started often, but hardly seen end.

        Many concurrent clocks soon draw enough of them, but their share of the clocks keeps growing
        until the first ones end.
        """
        facts, t = self.facts, self.facts.timed[i]
        if not (longest := self._find_longest(facts.distribution_index[i])):
            return
        # Shared links and variable speeds stretch a delay beyond its time on an idle net.
        observed = counters[Counter.CLOCK_TIME, i] / counters[Counter.STARTS, i]
        longest *= facts.time_scale(i) * max(1.0, observed / facts.mean_delay(i))
        if seconds >= MIN_LIFETIMES * longest:
            return
        clock_time, firings = counters[[Counter.CLOCK_TIME, Counter.FIRINGS]]
        for j in self._find_rivals(i):
            # A timeout accompanies the clocks that it limits; an occasional rival does not.
            if j in facts.timed and 2 * clock_time[j] >= clock_time[i]:
                longest = min(longest, facts.mean_delay(j))
            elif firings[j] * facts.replicas[j] >= MIN_RENEWALS:
                arcs = facts.net.transitions[j].arcs
                ends_all = t.name in facts.net.transitions[j].resets or any(
                    arc.kind is ArcKind.FLUSH for arc in arcs
                )
                longest = min(
                    longest, (seconds if ends_all else clock_time[i]) / max(1, firings[j])
                )
        if (required := MIN_LIFETIMES * longest) > seconds:
            yield facts.problem(
                i,
                Severity.UNRESOLVABLE if required > seconds * max_growth else Severity.UNSAMPLED,
                f"{t.name} can take {longest:.2g} s, so runs of {seconds:.2g} s end before its long "
                "delays have built up; simulate longer, or use an exact method",
            )

    def _check_sample(
        self, i: int, cause: str, probability: float, draws: float, max_growth: float
    ) -> Iterator[Problem]:
        """Report a rare outcome of a transition of which too few are expected among its draws."""
        expected = draws * self.facts.replicas[i] * probability
        if probability < RARE and expected < MIN_RARE_EVENTS:
            is_affordable = expected * max_growth >= MIN_RARE_EVENTS
            advice = "simulate longer" if is_affordable else "raise the limit on firings"
            yield self.facts.problem(
                i,
                Severity.UNSAMPLED if is_affordable else Severity.UNRESOLVABLE,
                f"{cause} (probability {probability:.2g}); sampling them takes about "
                f"{MIN_RARE_EVENTS / probability:.2g} draws, but the run had {draws:.2g}; "
                f"{advice}, or bound the delay",
            )

    def _repeated_probability(self, i: int, time_share: float, seconds: float) -> float:
        """Return the probability of the work that decides a mean time of ``seconds`` per firing."""
        probability = longest_branch_probability(self.facts.timed[i].distribution)
        if i in self.facts.varying_speed or not (delay := self.facts.mean_delay(i)):
            return probability
        slowdown = round(seconds / delay, 1)  # coarse, so that sampling noise is no slowdown
        return min(probability, self._tail_probability(i, time_share, slowdown=slowdown))

    def _tail_probability(
        self,
        i: int,
        time_share: float,
        backlog: float = 0.0,
        degree: int = 0,
        slowdown: float = 1.0,
    ) -> float:
        """Return the probability of the longest delays that a sample must contain; see Tail."""
        distribution = self.facts.timed[i].distribution
        if not self.facts.moments[self.facts.distribution_index[i]][1]:
            return 1.0
        if (
            key := (self.facts.distribution_index[i], backlog, degree, slowdown)
        ) not in self._tails:
            # The probability is independent of scale, so all uses of a shared draw have one tail.
            while isinstance(distribution, Scaled):
                distribution = distribution.distribution
            if isinstance(distribution, Column):
                distribution = distribution.marginal
            self._tails[key] = self._build_tail(distribution, backlog, degree, slowdown)
        return self._tails[key].critical_probability(self.facts.precision / 100 / time_share)

    def _queues(self, i: int) -> Iterator[tuple[str, int, frozenset[str]]]:
        """Yield the places in which tokens wait for a transition, with the degree and the measures
        of each of their moments.
        """
        facts, transition = self.facts, self.facts.timed[i]
        inputs = {arc.place for arc in transition.arcs if arc.kind is ArcKind.INPUT}
        for place in sorted(inputs | facts.flushed_after.get(i, set())):
            served = float(transition.servers) if place in inputs else 1.0
            if (
                place in self._averaged
                and served < math.inf
                and bounds(facts.net).most.get(place, math.inf) > served
            ):
                for degree, measures in self._averaged[place].items():
                    yield place, degree, frozenset(measures)

    @cached_property
    def _cancellers(self) -> dict[str, list[int]]:
        """The transitions that reset each transition, or take tokens from each place."""
        cancellers = defaultdict(list)
        for j, t in enumerate(self.facts.net.transitions):
            for name in (*t.resets, *(arc.place for arc in t.arcs if arc.kind in TAKES)):
                cancellers[name].append(j)
        return cancellers

    def _check_fast_rewards(self, *, open_ended: bool) -> Iterator[Problem]:
        """Report measures that grow faster than any power of an unbounded token count.

        Their means depend on counts of any improbability. The tail of an open queue is at least
        geometric, and heavier if its service is, unless a fixed time limits the arrivals.
        """
        for (name, place), order in self._growth_orders.items():
            servers = (
                t.name
                for t in self.facts.timed.values()
                if float(t.servers) < math.inf
                and any(arc.kind is ArcKind.INPUT and arc.place == place for arc in t.arcs)
                and is_subexponential(t.distribution)
            )
            severity = Severity.UNRESOLVABLE
            if order > 1 + ORDER_MARGIN:
                cause = f"it grows faster than exponentially with the tokens in {place}"
            elif not open_ended:
                continue
            elif server := next(servers, None):
                cause = f"the heavy tail of {server} fills {place}, with which it grows too fast"
            else:
                cause = f"it grows faster than any power of the tokens in {place}"
                severity = Severity.HEAVY_TAIL
            message = f"the mean of {name} may be infinite: {cause}; give that place a capacity"
            yield Problem(severity, message, frozenset([name]))

    @cached_property
    def _growth_orders(self) -> dict[tuple[str, str], float]:
        """The order of each measure that grows faster than any power of an unbounded place."""
        orders: dict[tuple[str, str], float] = {}
        for name, terms in self.facts.terms.items():
            values = (p.value for p in terms if isinstance(p, TimeAverage | FiringRate))
            for value in filter(has_power, values):
                unbounded = sorted(places_of(value) - bounds(self.facts.net).most.keys())
                for place in unbounded[:MAX_PILOTED]:
                    order = _estimate_growth_order(value, place)
                    if order > orders.get((name, place), ORDER_MARGIN):
                        orders[name, place] = order
        return orders

    @cached_property
    def _growing_batches(self) -> list[Problem]:
        """The delays that grow faster than the batch which they serve, if its size has no limit.

        The arrivals during a long enough batch then form a still larger one.
        """
        facts, problems = self.facts, []
        arcs = (a for t in facts.net.transitions for a in t.arcs if a.kind is ArcKind.OUTPUT)
        sources = (
            (a.place, places_of(a.multiplicity)) for a in arcs if linear_form(a.multiplicity)
        )
        copied = {place for place, read in sources if read and read - bounds(facts.net).most.keys()}
        for i, flushed in facts.flushed_after.items():
            t = facts.timed[i]
            for place, degree in _find_degrees(t.scale / t.speed):
                if degree > 1 and place in flushed & copied and place not in bounds(facts.net).most:
                    message = (
                        f"the delay of {t.name} grows faster than its batch in {place}, so a large "
                        "enough backlog would grow for ever; limit the size of the batch"
                    )
                    problems.append(facts.problem(i, Severity.NOTE, message))
        return problems

    @cached_property
    def _retries(self) -> list[tuple[int, Problem]]:
        """The branches that become certain as a count of attempts grows, which they raise."""
        facts, retries = self.facts, []
        net, changes = facts.net, all_token_changes(facts.net)
        lowered = {p for own in changes for p, k in own.items() if (k or 0) < 0}
        counts = ((t, p) for t in net.transitions for p in sorted(places_of(t.weight) - lowered))
        for t, count in islice((x for x in counts if x[1] not in bounds(net).most), MAX_PILOTED):
            tokens = {a.place: 1 for a in t.arcs if a.kind in NEEDS} | {count: MANY_ATTEMPTS}
            marking = tuple(tokens.get(place.name, place.initial) for place in net.places)
            with suppress(SpnError):  # This marking need not be reachable.
                weights = dict(semantics.enabled_immediates(semantics.rules(net), marking))
                for i in (i for i, w in weights.items() if w > (1 - RARE) * sum(weights.values())):
                    if any(
                        changes[j].get(count) for j in facts.graph.followers(i, facts.timed.keys())
                    ):
                        message = (
                            f"{net.transitions[i].name} becomes almost certain as it raises {count}, "
                            "which can give its repetitions an infinite mean or a tail too heavy to "
                            "be sampled; give that place a capacity"
                        )
                        retries.append((i, facts.problem(i, Severity.HEAVY_TAIL, message)))
        return retries

    @cached_property
    def _averaged(self) -> dict[str, dict[int, set[str]]]:
        """The measures that average a power of a token count, by place and degree."""
        measures: dict[str, dict[int, set[str]]] = defaultdict(lambda: defaultdict(set))
        for name, terms in self.facts.terms.items():
            for term in (p for p in terms if isinstance(p, TimeAverage | FiringRate)):
                for place, degree in _find_degrees(term.value):
                    measures[place][degree].add(name)
        return dict(measures)

    @cached_property
    def _spikes(self) -> dict[int, float]:
        """The probability of rare large values in the delays or outputs that the marking sets.

        If the distribution has rare long values too, both must coincide.
        """
        facts = self.facts
        factors: list[tuple[int, TimeAverage | FiringRate, float]] = [
            (i, TimeAverage(factor), 1.0) for i, factor in facts.factors
        ]
        for i in sorted(facts.timed.keys() & facts.representatives("transition")):
            t = facts.timed[i]
            if places_of(t.scale / t.speed) and (tail := self._tail_probability(i, 1.0)) < RARE:
                factors.append((i, FiringRate(t.name, t.scale / t.speed), tail))
        if not factors:
            return {}
        spikes = find_spikes(facts.net, [factor for _, factor, _ in factors], CHECK_FIRINGS // 16)
        rarest = dict[int, float]()
        for (i, _, tail), (probability, share) in zip(factors, spikes, strict=True):
            if probability * tail < rarest.get(i, RARE) and share > facts.precision / 10:
                rarest[i] = probability * tail
        return rarest
