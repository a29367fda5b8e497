"""Pilot runs that repeat a part of a net's behaviour and observe its rewards and conditions."""

from __future__ import annotations

import math
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field, replace
from functools import cache, cached_property
from itertools import chain, count, islice

import numpy as np

from spn.core.compiled import compile_net
from spn.core.compiled.dependency import all_token_changes, changed_places, token_changes
from spn.core.distributions.base import Distribution
from spn.core.distributions.exponential import Exponential
from spn.core.distributions.uniform import Uniform
from spn.core.errors import SpnError
from spn.core.expr.deficit import deficit, nonzero_condition
from spn.core.expr.evaluate import evaluate, fold
from spn.core.expr.linear import find_inequalities, linear_form
from spn.core.expr.nodes import (
    COMPARISONS,
    ONE,
    Binary,
    BinaryOp,
    Call,
    Function,
    Node,
    Number,
    Tokens,
    Unary,
    UnaryOp,
    as_node,
    balanced_tree,
    call,
    conditional,
    has_power,
    places_of,
    walk,
)
from spn.core.measure import (
    Delay,
    FiringRate,
    Horizon,
    Passage,
    Quantile,
    Reward,
    TimeAverage,
    measure_rewards,
)
from spn.core.net.enabling import enabling_condition
from spn.core.net.model import NEEDS, Arc, ArcKind, Marking, Net, Timed, Transition, place_index
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.simulation.engines.protocol import Counter, Floats, StopReason
from spn.simulation.estimators.convergence.facts import (
    CHECK_FIRINGS,
    IMPOSSIBLE,
    MAX_PILOTED,
    RARE,
    NetFacts,
)
from spn.simulation.estimators.convergence.losses import (
    MAX_DECIDING,
    Loss,
    find_deciding_places,
    tabulate_changes,
)
from spn.structural.bounds import bounds
from spn.structural.symmetry.facts import operands
from spn.structural.symmetry.trees import rebuild_expression

SELDOM = 0.05  # firings per replication or scenario below which a transition counts as rare
BLOCK, MIN_BLOCKS = 4000, 64  # firings between looks at a run, and their number
MAX_CYCLES = 4096  # repetitions that make further blocks unnecessary
MAX_CONDITIONS = 4 * MAX_PILOTED
EXPONENTS = (1, 2, 3, 4, 6, 8, 10, 12, 16, 20)  # token counts at which a back-off is examined
AGES = (100, 3000)  # token counts at which a counter of attempts is examined
LONGEST = 8  # repetitions; at load 1 they hold less than half of the firings with probability 1e-3
SPREAD = 20  # multiple of the median that an exponential time exceeds with probability 1e-6
TAIL_RANKS = (12, 40, 100)
MIN_TAIL_WEIGHT = 0.6  # 1 / index; at index 1 it is missed with a probability of about 0.1
# Factors by which a value must grow for its rare markings to matter. Rates are often proportional to
# a few hundred tokens.
STEEP_REWARD, STEEP_DELAY = 100, 1000
MAX_RISES = 4  # of one expression in one direction, besides the last
END = "<end>"  # the transition that restarts a net once its condition holds
FAR_TOKENS = 200  # by which a queue is pushed to see whether it collapses


@dataclass(frozen=True, slots=True, kw_only=True)
class Observation:
    """A plain run of ``net`` that covers ``count`` complete repetitions, or seconds."""

    net: Net
    repeats: bool = False
    count: float
    counters: Floats  # totals
    duration: float
    rare: Set[int]  # transitions that hardly fire
    idle: Set[int] = frozenset()  # those of them that hardly have a running clock
    interruptions: Set[int] = frozenset()  # see ScenarioSearch.search_long_runs
    seconds: float = 1.0  # per repetition, including the estimated rest of an unfinished one
    totals: Floats = field(default_factory=lambda: np.zeros(0))  # of the rewards, per repetition
    shares: Floats = field(default_factory=lambda: np.zeros(0))  # of time, for each condition
    markings: Sequence[Marking] = ()
    is_stuck: bool = False  # whether the last repetition took most of the run and did not end
    is_dead: bool = False  # whether no transition can fire at the end
    watched: frozenset[str] = frozenset()  # places that are displaced until the net has recovered
    returned: Node | None = None  # the condition of that recovery, if it is known in advance
    rate: float = 1.0


def count_observations(reward: Reward) -> Reward:
    """Return the reward that counts the tokens, firings or seconds of a long-run distribution.

    Other rewards are returned unchanged.
    """
    match reward:
        case Delay(second=transition) | Quantile(given=str(transition)):
            return FiringRate(transition)
        case Quantile():
            return TimeAverage(ONE)
    return reward


def find_conditions(expression: Node, marking: Mapping[str, int]) -> Iterator[Node]:
    """Yield the conditions under which an expression may have an unusual value.

    These are its comparisons and their combinations, higher token counts in an exponent, and the
    onset of a term such as ``max(0, #a - #b - 10)``, which no single place need reveal.
    """
    for node in walk(expression):
        match node:
            case Binary(op=op) if op in COMPARISONS or op in (BinaryOp.AND, BinaryOp.OR):
                yield node
            case Binary(op=BinaryOp.ADD):
                for term in (x for x in (node.left, node.right) if len(places_of(x)) > 1):
                    if (onset := nonzero_condition(term)) != (term > 0) and places_of(onset):
                        yield from [onset] * (not linear_form(term))
            case (
                Binary(op=BinaryOp.POW, right=power)
                | Call(function=Function.EXP, arguments=(power,))
            ):
                for place in sorted(places_of(power)):
                    yield from (Tokens(place) >= marking[place] + k for k in EXPONENTS)


def assume(expression: Node, values: Mapping[Node, Node]) -> Node:
    """Return an expression in which some conditions are replaced by their values."""
    if expression in values:
        return values[expression]
    return rebuild_expression(expression, lambda child: assume(child, values))


def list_requirements(condition: Node | None) -> list[Node]:
    """Return the parts of a condition that must all hold, also the factors of ``#a * #b > 0``.

    A pilot would otherwise find only the likeliest way in which it fails, which may be harmless.
    """
    match condition:
        case Binary(op=BinaryOp.AND, left=left, right=right):
            return [*list_requirements(left), *list_requirements(right)]
        case Binary(op=BinaryOp.GT, left=value, right=Number(value=0)):
            if 1 < len(parts := operands(nonzero_condition(value), BinaryOp.AND)) <= MAX_DECIDING:
                return list(parts)
    return [] if condition is None else [condition]


def find_steep_rises(expression: Node, net: Net, factor: float) -> Iterator[Node]:
    """Yield the token counts at which an expression grows by a factor, or becomes undefined.

    Each place is varied on its own, and then all together.
    """
    read = places_of(expression)
    if not 0 < len(read) <= MAX_PILOTED:
        return
    usual = {place.name: max(1, place.initial) for place in net.places if place.name in read}
    most = {p: bounds(net).most.get(p, k + FAR_TOKENS) for p, k in usual.items()}
    for group in dict.fromkeys([*((p,) for p in usual), tuple(usual)]):
        top = max(most[p] for p in group)
        counts = sorted({*range(min(top, FAR_TOKENS)), *range(max(0, top - FAR_TOKENS), top + 1)})
        changes = [{p: min(k, most[p]) for p in group} for k in counts]
        sizes = [(sum(x.values()), evaluate_size(expression, usual | x)) for x in changes]
        total = balanced_tree(BinaryOp.ADD, [Tokens(p) for p in group])
        yield from (total >= k for k in _find_rises(sizes, factor))
        yield from (total <= k for k in _find_rises(sizes[::-1], factor))


def evaluate_size(expression: Node, marking: Mapping[str, int]) -> float:
    """Return the absolute value of an expression, or infinity if it is undefined."""
    try:
        return math.fabs(evaluate(expression, marking))
    except (SpnError, ArithmeticError):
        return math.inf


def _find_rises(sizes: Sequence[tuple[int, float]], factor: float) -> list[int]:
    """Return a few of the token counts whose size is far above the least since the last of them."""
    rises, least = [], math.inf
    for tokens, size in sizes:
        if size > factor * least:
            rises.append(tokens)
            least = size
        least = min(least, size or math.inf)
    return rises[:MAX_RISES] + rises[MAX_RISES:][-1:]


def random_invariant(net: Net, changes: Sequence[Mapping[str, int]]) -> list[float]:
    """Return a random weight for each place, such that none of the changes alters the weighted sum.

    Almost surely, any other change that preserves this invariant preserves all of theirs.
    """
    from scipy.sparse import csr_array
    from scipy.sparse.linalg import lsqr

    index = place_index(net)
    entries = [(n, index[p], k) for k, change in enumerate(changes) for p, n in change.items()]
    tokens, rows, columns = np.array(entries, dtype=np.float64).reshape(-1, 3).T
    shape = len(index), len(changes) + 1
    incidence = csr_array((tokens, (rows.astype(int), columns.astype(int))), shape=shape)
    weights = np.random.default_rng(0).standard_normal(shape[0])
    return list(weights - incidence @ lsqr(incidence, weights, atol=1e-14, btol=1e-14)[0])


def may_have_infinite_mean(times: Floats) -> bool:
    """Return whether the longest times follow a power law with an index of about 1 or less.

    This is Hill's estimator (Annals of Statistics 3, 1975) on three ranges of ranks. A few long
    times of one size raise it in only one of them.
    """
    longest = np.sort(times)[::-1][: TAIL_RANKS[-1] + 1]
    if len(times) < 4 * TAIL_RANKS[-1] or not longest[-1] > 0:
        return False
    spacings = -np.diff(np.log(longest)) * np.arange(1, len(longest))
    return all(part.mean() > MIN_TAIL_WEIGHT for part in np.split(spacings, TAIL_RANKS[:-1]))


def find_background(net: Net, frequent: Set[int], watched: Set[str], usual: Marking) -> set[str]:
    """Return the places of the frequent cycles that take no part in an event.

    Such a cycle exchanges no tokens with the `watched` places, and holds as many tokens in the
    initial marking of `net` as in the `usual` one.
    """
    changes = [all_token_changes(net)[i] for i in frequent]
    cycles: list[set[str]] = []
    for change in filter(None, changes):
        joined = set(change).union(*(x for x in cycles if not x.isdisjoint(change)))
        cycles = [*(x for x in cycles if x.isdisjoint(joined)), joined]
    weights = random_invariant(
        net, [{p: k for p, k in x.items() if k is not None} for x in changes]
    )
    terms = zip(net.places, weights, usual, strict=True)
    drift = {p.name: weight * (p.initial - tokens) for p, weight, tokens in terms}
    return set[str]().union(
        *(x for x in cycles if x.isdisjoint(watched) and abs(sum(drift[p] for p in x)) < 1e-5)
    )


def repeat_net(
    net: Net, horizon: float, end: Node | None, pause: float, background: Set[str] = frozenset()
) -> Net:
    """Return a net that starts again after `horizon` seconds, or about `pause` seconds after `end`
    holds. The transitions that do so come last.

    The places of the `background` keep their tokens, and its transitions their clocks.
    """
    places = [p for p in net.places if p.name not in background]
    arcs = [Arc(place=p.name, kind=ArcKind.FLUSH) for p in places]
    arcs += [
        Arc(place=p.name, kind=ArcKind.OUTPUT, multiplicity=as_node(p.initial))
        for p in places
        if p.initial
    ]
    timed = (t for t in net.transitions if isinstance(t, Timed))
    clocks = [t.name for t in timed if not any(arc.place in background for arc in t.arcs)]
    # Continuous delays cannot tie with those of the net, or change its tick.
    restarts: list[tuple[str, Distribution, Node | None]] = []
    if end is not None:
        restarts.append((END, Exponential(rate=1 / pause), end))
    if horizon < math.inf:
        restarts.append(("<horizon>", Uniform(low=horizon, high=horizon * (1 + 1e-6)), None))
    clocks += [name for name, _, _ in restarts]
    added = [
        Timed(name=name, distribution=delay, guard=guard, arcs=tuple(arcs), resets=tuple(clocks))
        for name, delay, guard in restarts
    ]
    return replace(net, transitions=(*net.transitions, *added))


class Observer:
    """Runs variants of the simulated net.

    Attributes
    ----------
    end : tuple or None
        The seconds and the condition that end a replication; None for long runs.
    pause : float
        Mean seconds between the end of a repetition and the next.
    slow : set of Node
        Those of the `conditions` under which a transition has a huge delay or output.
    blocking : set of Node
        Those under which a nonlinear guard or rate blocks a transition.
    onsets : dict of Node to int
        Those under which a transition becomes enabled or much more likely, with its index.
    max_firings : float
        Firings after which a repetition counts as unfinished.
    """

    def __init__(self, facts: NetFacts) -> None:
        self.facts = facts
        self.slow: set[Node] = set()
        self.blocking: set[Node] = set()
        self.onsets: dict[Node, int] = {}
        self._scans = count()  # of the expressions of transitions
        self._find_rises = cache(lambda x: list(find_steep_rises(x, facts.net, STEEP_DELAY)))
        self.end: tuple[float, Node | None] | None = None
        self.pause, self.max_firings = 0.0, CHECK_FIRINGS / 4

    def find_rare(self, counters: Floats, threshold: float) -> set[int]:
        """Return the transitions whose class has fewer firings than the threshold."""
        firings = counters[Counter.FIRINGS, : len(self.facts.classes)]
        pooled = np.bincount(self.facts.classes, firings)[self.facts.classes]
        return set(np.flatnonzero(pooled < threshold).tolist())

    @cached_property
    def _has_back_off(self) -> bool:
        """Whether a delay can grow geometrically. Without that, a power law rarely continues."""
        factors = (t.scale * t.speed for t in self.facts.timed.values())
        return any(has_power(x) or places_of(x) & self._multiplied for x in factors)

    @cached_property
    def _multiplied(self) -> set[str]:
        """The unbounded places whose count sets an output to themselves, directly or via a copy."""
        net = self.facts.net
        outputs = (a for t in net.transitions for a in t.arcs if a.kind is ArcKind.OUTPUT)
        feeds = {(source, arc.place) for arc in outputs for source in places_of(arc.multiplicity)}
        return {a for a, b in feeds if (b, a) in feeds and a not in bounds(net).most}

    @cached_property
    def _terms(self) -> dict[str, list[Reward]]:
        """The rewards that trajectories accumulate for each measure."""
        net, terms = self.facts.net, dict[str, list[Reward]]()
        for name, rewards in self.facts.terms.items():
            terms[name] = []
            for reward in rewards:
                if isinstance(reward, Horizon):
                    terms[name] += measure_rewards(reward.measure, net)
                elif not isinstance(reward, Passage):
                    terms[name].append(count_observations(reward))
        return terms

    @cached_property
    def rewards(self) -> list[Reward]:
        """The rewards of all measures."""
        return list(dict.fromkeys(reward for terms in self._terms.values() for reward in terms))

    @cached_property
    def conditions(self) -> dict[Node, tuple[str, frozenset[str], int]]:
        """The conditions in transitions and measures, each with the name of its owner, the measures
        that this can affect, and its number of replicas.
        """
        facts, conditions = self.facts, dict[Node, tuple[str, frozenset[str], int]]()
        marking = {place.name: place.initial for place in facts.net.places}

        def add(
            expressions: list[Node],
            rises: Iterable[Node],
            name: str,
            measures: frozenset[str],
            replicas: int,
        ) -> None:
            if measures and len(conditions) < MAX_CONDITIONS:
                written = (x for e in expressions for x in find_conditions(e, marking))
                for condition in filter(places_of, chain(written, rises)):
                    conditions.setdefault(condition, (name, measures, replicas))

        for i in facts.representatives("transition"):
            t = facts.net.transitions[i]
            expressions = [t.weight, *(arc.multiplicity for arc in t.arcs), *self._find_ages(t)]
            if isinstance(t, Timed):
                expressions += [t.speed, t.scale, *self._find_extremes(t, marking)]
            slow = self._find_slow_markings(t) if isinstance(t, Timed) else ()
            add(
                expressions,
                chain(slow, self._find_guards(t), self._find_onsets(i, conditions)),
                t.name,
                facts.affected(("transition", t.name)),
                facts.count_equivalent(("transition", t.name)),
            )
        for name, rewards in self._terms.items():
            values = [r.value for r in rewards if isinstance(r, TimeAverage | FiringRate)]
            # A probability on its own is reported as never seen, instead of being left out.
            if len(rewards) > 1 or any(deficit(value) is None for value in values):
                curved = [x for x in values if not linear_form(x) and deficit(x) is None]
                hinges = (nonzero_condition(x) for x in curved if isinstance(x, Call))
                rises = (c for x in curved for c in find_steep_rises(x, facts.net, STEEP_REWARD))
                grown = sorted(self._multiplied & set[str]().union(*map(places_of, values)))
                counts = (Tokens(p) >= 2**k for p in grown for k in EXPONENTS)
                add(values, chain(rises, counts, hinges), name, frozenset([name]), 1)
        return dict(islice(conditions.items(), MAX_CONDITIONS))

    def _find_guards(self, t: Transition) -> Iterator[Node]:
        """Yield the conditions under which a nonlinear guard fails, or such a rate or output is 0."""
        inputs = {arc.place for arc in t.arcs if arc.kind in NEEDS}

        def size_if_empty(x: Node) -> float:
            return evaluate_size(x, {p: int(p in inputs) for p in places_of(x)})

        outputs = (arc.multiplicity for arc in t.arcs if arc.kind is ArcKind.OUTPUT)
        factors = filter(places_of, (t.speed if isinstance(t, Timed) else t.weight, *outputs))
        positive = [x > 0 for x in factors if size_if_empty(x) == 0]
        for part in chain.from_iterable(map(list_requirements, [t.guard, *positive])):
            # A part of a guard need only be defined where the earlier ones hold.
            if size_if_empty(part) < math.inf and not any(find_inequalities(part)):
                self.blocking.add(condition := Unary(UnaryOp.NOT, part))
                yield condition

    def _find_onsets(self, i: int, known: Container[Node]) -> Iterator[Node]:
        """Yield the new token counts at which a nonlinear rate, weight or enabling rises steeply.

        Splitting cannot follow an expression such as ``max(#q, 12) - 12`` while it is flat.
        """
        net, t = self.facts.net, self.facts.net.transitions[i]
        values = [t.speed / t.scale if isinstance(t, Timed) and not t.transfer else t.weight]
        parts = [] if t.guard is None else operands(t.guard, BinaryOp.AND)
        if not all(any(find_inequalities(part)) for part in parts) or any(
            places_of(arc.multiplicity) for arc in t.arcs if arc.kind is not ArcKind.OUTPUT
        ):
            values.append(enabling_condition(t, net))
        # The small term makes a rise from 0 finite, and hides those among negligible values.
        for value in (x for x in values if not linear_form(fold(x))):
            if next(self._scans) < MAX_CONDITIONS:
                for rise in (x for x in self._find_rises(value + IMPOSSIBLE) if x not in known):
                    self.onsets[rise] = i
                    yield rise
        # A branch may test a rare state only now and then, such as at the end of a step.
        tests: list[Node] = [
            Tokens(a.place) >= a.multiplicity for a in t.arcs if a.kind is ArcKind.TEST
        ]
        tests += parts
        if tests and not isinstance(t, Timed) and i not in self.onsets.values():
            state = fold(balanced_tree(BinaryOp.AND, tests))
            if state not in known and places_of(state).isdisjoint(changed_places(t)):
                self.onsets[state] = i
                yield state
        # A branch whose weight vanishes leaves the choice to its rivals.
        if places_of(t.weight) and next(self._scans) < MAX_CONDITIONS:
            yield from self._find_rises(1 / (t.weight + IMPOSSIBLE))

    def _find_ages(self, transition: Transition) -> Iterator[Node]:
        """Yield high values of the counters that set a rate or weight until they are reset.

        A retry can have a power-law tail if its success depends on the number of attempts, or if
        each attempt multiplies the count.
        """
        if isinstance(transition, Timed) and transition.transfer:
            return  # Its speed depends on counts of flows, which are not ages.
        timing = (transition.speed, transition.scale) if isinstance(transition, Timed) else ()
        for place in sorted(
            (self._flushed | self._multiplied)
            & set[str]().union(*map(places_of, (transition.weight, *timing)))
        ):
            most = bounds(self.facts.net).most.get(place, math.inf)
            ages = [2**k for k in EXPONENTS] if place in self._multiplied else AGES
            yield from (Tokens(place) >= age for age in ages if age <= most)

    @cached_property
    def _flushed(self) -> set[str]:
        arcs = (arc for t in self.facts.net.transitions for arc in t.arcs)
        return {arc.place for arc in arcs if arc.kind is ArcKind.FLUSH}

    def _find_slow_markings(self, transition: Timed) -> Iterator[Node]:
        """Yield the conditions under which a transition is enabled with a huge delay or output."""
        net, speed = self.facts.net, transition.speed
        outputs = (arc.multiplicity for arc in transition.arcs if arc.kind is ArcKind.OUTPUT)
        for size in (conditional(speed > 0, transition.scale / speed, 0), *outputs):
            if places_of(size) and next(self._scans) < MAX_CONDITIONS:
                enabled = enabling_condition(transition, net)
                for rise in self._find_rises(size):
                    self.slow.add(condition := fold(rise if enabled is ONE else rise & enabled))
                    yield condition

    def _find_extremes(self, transition: Timed, marking: Mapping[str, int]) -> Iterator[Node]:
        """Yield extreme counts of the tokens that set a delay, from which a passage may take ages."""
        if self.end is not None and self.end[0] == math.inf:
            for place in sorted(places_of(transition.speed * transition.scale)):
                most = bounds(self.facts.net).most.get(place, math.inf)
                yield Tokens(place) >= min(most, marking[place] + FAR_TOKENS)
                yield Tokens(place) <= 0

    def recovery(
        self, baseline: Observation, watched: Set[str], event: int | Node, loss: Loss | None = None
    ) -> Node:
        """Return the condition that a long run is back to its usual behaviour after an event.

        The `watched` places must be in their usual range, other queues near it, and the invariants
        of the frequent firings must have their usual values. After a `loss`, these are the firings at
        lower token counts than its own.
        """
        facts, markings = self.facts, np.array(baseline.markings)
        parts: list[Node] = [] if isinstance(event, int) else [Unary(UnaryOp.NOT, event)]
        most = bounds(facts.net).most
        free = set()  # places whose tokens never matter
        lows, highs = markings.min(axis=0).tolist(), markings.max(axis=0).tolist()
        for place, low, high in zip(facts.net.places, lows, highs, strict=True):
            tokens, saturation = Tokens(place.name), facts.graph.saturation[place.name]
            if place.name in watched or low == high > 0:
                parts.append(tokens >= (low if low == high else min(low, saturation)))
            is_saturated = low >= saturation and not facts.measuring((), ("place", place.name))
            limit = high if place.name in watched else 3 * high - 2 * low + 2
            if not is_saturated and limit < most.get(place.name, math.inf):
                parts.append(tokens <= limit)
            # A pool with slack is no such place: one lost token changes nothing, but losses add up.
            if is_saturated and not saturation:
                free.add(place.name)
        changes, has_assumed = list[dict[str, int]](), False
        empty = loss.place if loss and loss.tokens == 1 else None
        truths = zip(self.conditions, baseline.shares.tolist(), strict=True)
        usual = {condition: as_node(int(x)) for condition, x in truths if x in (0, 1)}
        for i in np.flatnonzero(baseline.counters[Counter.FIRINGS]).tolist():
            if loss and loss.place in find_deciding_places(facts.net.transitions[i]):
                changes += tabulate_changes(baseline.net, i, loss.place, loss.tokens).values()
                continue
            if None in (change := all_token_changes(facts.net)[i]).values():
                # An arc whose condition never changes is constant. Vanishing markings can hide a
                # change from the shares, but not its effect from the markings.
                t = facts.net.transitions[i]
                arcs = (
                    replace(a, multiplicity=fold(assume(a.multiplicity, usual))) for a in t.arcs
                )
                if (own := token_changes(replace(t, arcs=tuple(arcs)))) != change:
                    change, has_assumed = own, True
            changes.append({name: k for name, k in change.items() if k is not None})
            free.update(name for name, k in change.items() if k is None and name != empty)
        for step in np.diff(markings, axis=0) if has_assumed else ():
            changes.append({facts.net.places[p].name: step[p] for p in np.flatnonzero(step)})
        weights = random_invariant(facts.net, changes + [{name: 1} for name in sorted(free)])
        terms = zip(weights, facts.net.places, markings[-1].tolist(), strict=True)
        drift = [float(w) * (Tokens(p.name) - k) for w, p, k in terms if abs(w) > 1e-9]
        parts.append(call("abs", balanced_tree(BinaryOp.ADD, [as_node(0), *drift])) < 1e-5)
        return balanced_tree(BinaryOp.AND, parts)

    def observe(self, net: Net, causes: Set[int] = frozenset()) -> Observation:
        """Run a net and return the means per repetition, or per second if it does not repeat.

        The `causes` are rare transitions that start such repetitions, and so do not end one.
        """
        try:
            return self._run(net, [*self.rewards, *map(TimeAverage, self.conditions)], causes)
        except SpnError:  # A condition need only be defined where its transition is enabled.
            shares = np.full(len(self.conditions), 0.5)
            return replace(self._run(net, self.rewards, causes), shares=shares)

    def _run(self, net: Net, rewards: Sequence[Reward], causes: Set[int]) -> Observation:
        size = len(self.facts.net.transitions)
        rng, repeats = np.random.default_rng(0), len(net.transitions) > size
        engine = CompiledTrajectory(compile_net(net, rewards), rng, check=self.facts.check_time)
        markings, cycles, is_stuck = list[Marking](), 0.0, False
        last = 0, 0.0, engine.counters(), np.zeros(len(rewards))  # soon after the last restart
        ends, positions = [np.zeros(1)], [0.0]  # of the repetitions, in seconds and in firings
        engine.take_log()
        # Random lengths cannot match a cycle of the net.
        for block in rng.poisson(BLOCK, math.ceil(self.max_firings / BLOCK)).tolist():
            self.facts.check_time()
            is_dead = engine.run(block, math.inf) is StopReason.STILL
            markings.append(engine.marking)
            log = engine.take_log()
            ends.append(log["time"][is_end := log["transition"] >= size])
            positions += (engine.firings - len(log) + np.flatnonzero(is_end)).tolist()
            state = engine.firings, engine.time, engine.counters(), engine.totals()
            if (restarts := state[2][Counter.FIRINGS, size:].sum()) > cycles or not repeats:
                cycles, last = restarts, state
            if last is state or len(markings) == 1:
                early = state[2]  # What was enabled only until now cannot end the repetition.
            is_stuck = repeats and (is_dead or 2 * last[0] < engine.firings)
            is_long_enough = not is_stuck and (len(markings) >= MIN_BLOCKS or cycles >= MAX_CYCLES)
            lengths = np.diff(positions if is_long_enough else [])
            has_few_backlogs = self._has_few_backlogs(markings, lengths)
            if is_dead or (is_long_enough and not has_few_backlogs):
                break
        _, duration, counters, totals = state if is_stuck else last
        seconds, count = duration, cycles + is_stuck if repeats else duration or 1.0
        if is_stuck:
            if self._has_growing_queue(markings):  # It outruns an exit that is hardly ever enabled.
                active = self.facts.active_time(counters - early)[:size]
                causes = {
                    *causes,
                    *(i for i in self.facts.timed if active[i] < RARE * (duration - last[1])),
                }
            seconds += self._remaining_time(
                counters - early, duration - last[1], causes, is_dead=is_dead
            )
        elif (has_few_backlogs and lengths.max() > SPREAD * np.median(lengths)) or (
            self.end is None
            and self._has_back_off
            and may_have_infinite_mean(np.diff(np.concatenate(ends)))
        ):
            seconds = math.inf
        averages = totals / duration if duration else np.zeros_like(totals)
        return Observation(
            net=net,
            repeats=repeats,
            count=cycles if repeats else count,
            counters=last[2],
            duration=last[1],
            rare=self.find_rare(last[2], SELDOM * cycles),
            seconds=seconds / count,
            totals=averages[: len(self.rewards)] * (seconds if seconds < math.inf else 0) / count,
            shares=averages[len(self.rewards) :],
            markings=markings,
            is_stuck=is_stuck,
            is_dead=is_dead,
        )

    def _has_growing_queue(self, markings: Sequence[Marking]) -> bool:
        """Return whether a place that can lose tokens has gained many in each eighth of a pilot."""
        steps = np.diff(markings[:: max(1, len(markings) // 8)], axis=0)
        growing = np.flatnonzero((steps > FAR_TOKENS).all(axis=0)) if len(steps) else ()
        return any(self.facts.net.places[p].name in self.facts.graph.consumed for p in growing)

    def _has_few_backlogs(self, markings: Sequence[Marking], lengths: Floats) -> bool:
        """Return whether a few long backlogs of an unbounded queue hold most of a pilot's firings.

        `lengths` are the firings of its repetitions. At load 1, the busy periods of a queue are
        mostly short but have an infinite mean, so this stays true however long the pilot runs.
        """
        if self.end is not None and self.end[0] < math.inf:
            return False
        if 2 * np.sort(lengths)[-LONGEST:].sum() <= lengths.sum():
            return False
        net, ranges = self.facts.net, np.ptp(markings, axis=0)
        queues = {net.places[p].name for p in np.flatnonzero(ranges > FAR_TOKENS / 2)}
        return bool((queues & self.facts.graph.consumed) - bounds(net).most.keys())

    def _remaining_time(
        self, counters: Floats, elapsed: float, causes: Set[int], *, is_dead: bool
    ) -> float:
        """Estimate the seconds until a scenario ends that has already lasted `elapsed` seconds."""
        facts, waits = self.facts, [0.0]
        exposure = facts.active_time(counters) + counters[Counter.EXPECTED]
        for i in np.flatnonzero((exposure > 0) & (counters[Counter.FIRINGS] == 0)).tolist():
            if i < len(facts.families) and i not in causes:
                expected = facts.expected_firings(i, counters)
                waits.append(elapsed / expected if expected else facts.mean_delay(i))
        longest = max(waits) if max(waits) > elapsed / 10 and not is_dead else math.inf
        return longest if self.end is None else min(longest, max(0.0, self.end[0] - elapsed))
