"""A search for behaviour that a simulation has hardly sampled, with its rate and its effect.

A *scenario* starts with a rare event: a transition fires, becomes enabled or draws an unusual delay,
a condition in an expression holds, a flush loses a token, a queue collapses, or transitions block
each other.
A pilot reaches the event and estimates its rate. The net then
runs from there many times, until the replication ends or, in a long run, until it has recovered. That
gives the effect, and shows the events that are rare even within the scenario, which are examined in
turn.
"""

from __future__ import annotations

import math
from collections.abc import Hashable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field, replace
from functools import cache, cached_property, partial
from itertools import islice, product
from textwrap import shorten

import numpy as np

from spn.core.compiled.dependency import all_token_changes, changed_places, enabling_reads
from spn.core.distributions.base import Distribution
from spn.core.errors import SpnError
from spn.core.expr.evaluate import evaluate, fold
from spn.core.expr.nodes import (
    ONE,
    Binary,
    BinaryOp,
    Node,
    Tokens,
    Unary,
    UnaryOp,
    as_node,
    balanced_tree,
    constant,
    places_of,
)
from spn.core.expr.text import to_text
from spn.core.measure import FiringRate, Reward, TimeAverage
from spn.core.net.enabling import enabling_condition, unopposed_condition
from spn.core.net.model import (
    NEEDS,
    Marking,
    Net,
    Timed,
    Transition,
    disable_transitions,
    initial_marking,
    place_index,
    with_marking,
)
from spn.simulation.engines.protocol import Counter, Floats
from spn.simulation.estimators.convergence.aftermath import (
    estimate_drain_factor,
    has_lasting_effect,
)
from spn.simulation.estimators.convergence.collapses import (
    MIN_DISTANCE,
    Queue,
    can_recur,
    find_collapse,
    find_full_buffers,
    find_queues,
)
from spn.simulation.estimators.convergence.facts import (
    MAX_PILOTED,
    MIN_FIRINGS,
    MIN_RARE_EVENTS,
    RARE,
    NetFacts,
)
from spn.simulation.estimators.convergence.losses import Loss, find_losses, force_loss
from spn.simulation.estimators.convergence.observations import (
    SELDOM,
    Observation,
    Observer,
    assume,
    evaluate_size,
    find_background,
    repeat_net,
)
from spn.simulation.estimators.convergence.rare_events import NEGLIGIBLE, RareEventPilot, boost
from spn.simulation.estimators.convergence.stalls import Stall, find_stalls, search_stall
from spn.simulation.estimators.convergence.tails import FAR_ABOVE, find_rare_delays, has_remote_mean
from spn.simulation.estimators.convergence.timeouts import expiry_probability
from spn.simulation.estimators.pilots import mix_in
from spn.simulation.estimators.recurrent_classes import marking_graph
from spn.simulation.estimators.value_ranges import ValueRanges
from spn.simulation.remote import OBSERVED
from spn.statespace.properties import untimed_net
from spn.structural.bounds import bounds

MAX_EVENTS = 2 * MAX_PILOTED
MIN_TERMS = 4  # of a series whose trend is judged
MIN_DECAY = 0.1  # power of the rate with which its terms must fall: a tail index of 1.1
SUPERLINEAR = 4  # factor by which a backlog that compounds exceeds one that grows steadily

TOO_MANY = "the net has too many rare events to examine them all; compare other initial markings"
OVERFLOW = "E0703"
FIRES, STALLS, COLLAPSES = "fires", "stalls", "collapses"
Key = tuple[Hashable, ...]
Event = int | Node  # a transition that fires, or a condition that holds


@dataclass(frozen=True, slots=True, kw_only=True)
class Scenario:
    """A rare event with its consequences.

    Attributes
    ----------
    key : tuple
        The kind of event and what identifies it, equal for the transitions of a class.
    description : str
        The event, as the start of a sentence.
    transition : int or None
        The transition that fires or becomes enabled.
    measures : frozenset of str
        The measures that the event can affect.
    rate : float
        Events per replication, or per second of a long run; an upper bound unless `reached`.
    seconds : float
        Mean time until the net has recovered, or by which a replication becomes longer.
    recoveries : float
        How often a pilot recovered before it got stuck; infinite if it reached a dead marking.
    excess : mapping of Reward to float
        Mean change in the total of each reward.
    extent : mapping of Reward to float
        The usual replications or seconds that earn as much of each reward as the scenario does.
    """

    key: Key
    description: str
    transition: int | None = None
    measures: frozenset[str]
    rate: float = 0.0
    reached: bool = False
    seconds: float = 0.0
    recoveries: float = 0.0
    excess: Mapping[Reward, float] = field(default_factory=dict)
    extent: Mapping[Reward, float] = field(default_factory=dict)

    @property
    def is_firing(self) -> bool:
        """Whether the event is a firing of the transition."""
        return self.key[0] == FIRES


def find_divergent_places(effects: Sequence[tuple[Scenario, float]]) -> Iterator[str]:
    """Yield the places whose ever higher and rarer counts keep adding as much to a measure.

    Each scenario comes with its rate times its effect. These are the terms of a series, whose sum
    can be infinite although each of them is negligible.
    """
    series: dict[str, list[tuple[float, float]]] = {}
    for scenario, effect in effects:
        match scenario.key:
            case "holds", Binary(op=BinaryOp.GE, left=Tokens(place=place)) if scenario.reached:
                series.setdefault(place, []).append((scenario.rate, effect))
    for place, terms in series.items():
        (last_rate, last), (rate, usual) = min(terms), np.median(terms, axis=0)
        is_long = len(terms) >= MIN_TERMS and last_rate < RARE * rate
        if is_long and last > usual * (last_rate / rate) ** MIN_DECAY > 0:
            yield place


def _count_missing_tokens(transition: Transition, marking: Mapping[str, int]) -> float:
    needs = (arc for arc in transition.arcs if arc.kind in NEEDS)
    return sum(max(0, float(constant(a.multiplicity) or 0) - marking[a.place]) for a in needs)


def _find_timing_places(transition: Timed) -> frozenset[str]:
    return places_of(transition.scale) | places_of(transition.speed)


def _list_delays_if(facts: NetFacts, event: Node) -> Iterator[float]:
    """Yield the mean seconds that the delays which depend on a condition take if it holds."""
    values: dict[Node, Node] = {event: ONE}
    if isinstance(event, Unary) and event.op is UnaryOp.NOT:
        values[event.operand] = as_node(0)
    tokens = {p.name: k for p, k in zip(facts.net.places, facts.typical_marking, strict=True)}
    for i, t in facts.timed.items():
        if places_of(factor := t.scale / t.speed) and (assumed := assume(factor, values)) != factor:
            usual, rare = (evaluate_size(x, tokens) for x in (factor, assumed))
            if rare < math.inf:
                yield facts.mean_delay(i) * rare / (usual or 1.0)


class ScenarioSearch:
    """Finds scenarios, the most probable first, and keeps them in ``scenarios``.

    The methods raise SimulationStoppedError if the time limit ends a pilot.
    """

    def __init__(self, facts: NetFacts) -> None:
        self.facts, self._observer = facts, Observer(facts)
        self.scenarios: dict[Key, Scenario] = {}
        self.notes: set[str] = set()  # about events that could not be examined
        self.direct: set[Key] = set()  # the scenarios examined from the usual behaviour
        # By class of rare transitions, the rate of the likeliest scenario in which they are common.
        self.consequences: dict[int, float] = {}
        self._pending: list[Observation] = []
        self._baseline: Observation | None = None
        self._pilots, self._has_searched_modes = 0, False
        self._losses: list[Loss] = []  # that have not been examined yet
        self._stalls: list[Stall] | None = None
        self._firings: Floats = np.zeros(len(facts.net.transitions))  # of the long runs
        self._rare_delays = cache(lambda distribution: list(find_rare_delays(distribution)))

    def search_long_runs(
        self, marking: Marking, counters: Floats, duration: float, interruptions: Set[int]
    ) -> None:
        """Search from the last marking of runs with these totals over `duration` seconds.

        Of the transitions with many opportunities to fire, only the `interruptions` are examined.
        Events that earlier calls have examined are skipped.
        """
        firings = counters[Counter.FIRINGS]
        self._firings = firings
        threshold = min(MIN_RARE_EVENTS, RARE * firings.max())
        self._observer.pause = self._observer.pause or duration / max(1.0, firings.sum()) / 10
        root = Observation(
            net=with_marking(self.facts.net, marking),
            count=duration,
            counters=counters,
            duration=duration,
            rare=self._observer.find_rare(counters, threshold) | set(interruptions),
            interruptions=interruptions,
        )
        # Their clocks have run for much of the time, so nothing cancels them early.
        seconds = counters[Counter.CLOCK_TIME] / (1 + counters[Counter.STARTS])
        slow = {i for i in root.rare if seconds[i] > RARE * duration}
        constant = slow.intersection(self.facts.rigid) - self._randomly_started
        self.facts.lifetimes = slow - constant
        self._search(root)

    def list_outages(self, duration: float) -> list[Scenario]:
        """Return the scenarios that would outlast the runs but do end, the most costly first."""
        scenarios = (s for s in self.scenarios.values() if s.rate and s.key[0] != "draws")
        outages = (s for s in scenarios if duration < s.seconds < math.inf)
        return sorted(outages, key=lambda s: -s.rate * s.seconds)

    def search_seldom_modes(
        self, marking: Marking, counters: Floats, duration: float, interruptions: Set[int]
    ) -> None:
        """Approach outages that seem negligible again, from each event that the runs seldom have.

        A buffer may overflow only while its server is stalled. Splitting loses those few states.
        """
        facts, outages = self.facts, self.list_outages(duration)
        if self._has_searched_modes or not outages:
            return
        firings, offers = counters[[Counter.FIRINGS, Counter.OFFERS]]
        is_cause = (2 * facts.active_time(counters) > duration) | (RARE * offers > firings)
        seldom = self._observer.find_rare(counters, RARE * firings.max())
        causes = {i for i in seldom if is_cause[i] and firings[i]} - interruptions
        if causes and outages[0].rate * outages[0].seconds < facts.precision / 10:
            search = ScenarioSearch(facts)
            search.search_long_runs(marking, counters, duration, causes | interruptions)
            for s in search.list_outages(duration):
                known = self.scenarios.get(s.key)
                if s.reached and (not known or s.rate > known.rate):
                    self.scenarios[s.key] = s
            self._has_searched_modes = True

    def search_replications(
        self, counters: Floats, duration: float, horizon: float, end: Node | None
    ) -> None:
        """Search replications that stop after `horizon` seconds or once `end` holds.

        `counters` and `duration` are the means of the observed replications.
        """
        if not horizon:
            return
        firings = counters[Counter.FIRINGS]
        self._observer.end = horizon, end
        self._observer.pause = duration / max(1.0, firings.sum()) / 1000
        self._observer.max_firings = max(self._observer.max_firings, 8 * firings.sum())
        root = Observation(
            net=repeat_net(self.facts.net, *self._observer.end, self._observer.pause),
            repeats=True,
            count=OBSERVED,
            counters=OBSERVED * counters,
            duration=OBSERVED * duration,
            rare=self._observer.find_rare(counters, SELDOM),
        )
        self._search(root)

    def count_observed(self, scenario: Scenario) -> float:
        """Return how often the long runs have fired the transition of a scenario or its replicas."""
        i = scenario.transition
        return (
            float(self._firings[self.facts.classes == self.facts.classes[i]].sum())
            if i is not None and scenario.reached
            else 0.0
        )

    def judged_transitions(self) -> set[int]:
        """Return the rare transitions whose rate and effect are known."""
        scenarios = self.scenarios.values()
        return {
            s.transition for s in scenarios if (s.rate or s.reached) and s.transition is not None
        }

    @cached_property
    def _randomly_started(self) -> Set[int]:
        """The transitions whose phase a random delay can shift."""
        facts = self.facts
        return facts.graph.influenced(facts.timed.keys() - set(facts.rigid))

    @cached_property
    def _queues(self) -> list[tuple[Queue, int]]:
        """The queues that have not been examined yet, with their numbers of replicas."""
        queues = find_queues(self.facts)
        if any(queue.is_read for queue, _ in queues[MAX_PILOTED:]):
            self.notes.add(TOO_MANY)
        return queues[:MAX_PILOTED]

    def _search(self, root: Observation) -> None:
        if self._stalls is None:  # The first search takes seconds to prepare in a large net.
            self.facts.check_time()
        root, delays = replace(root, idle=self._find_idle(root)), list(self._find_delays(root))
        keys = {scenario.key for _, scenario, _ in self._find_events(root, root.rare)}
        if self._stalls is None:
            self._losses = find_losses(self.facts, root.net)
            # A rare transition can end a stall, but also be a part of one.
            stalls = {
                stall.condition: stall
                for rare in dict.fromkeys([frozenset(root.rare), frozenset[int]()])
                for stall in islice(
                    find_stalls(self.facts, initial_marking(root.net), rare), MAX_PILOTED + 1
                )
            }
            self._stalls = list(stalls.values())[:MAX_PILOTED]
            self.notes.update([TOO_MANY] * (len(stalls) > MAX_PILOTED))
        has_conditions = self._observer.conditions or self._queues or self._stalls or self._losses
        if delays or keys - self.direct or (has_conditions and not self._baseline):
            self._baseline = self._observe_baseline(root)
        if self._baseline is None:
            return
        for scenario, indices, part in delays:
            self.scenarios[scenario.key] = self._examine_delay(root, scenario, indices, part)
        # A slow marking can fill much of the baseline's time, although it was entered only once.
        is_slow = [condition in self._observer.slow for condition in self._observer.conditions]
        shares = self._baseline.shares
        root = replace(root, shares=np.where(np.logical_and(is_slow, shares < 1 - RARE), 0, shares))
        self._expand(root, is_root=True)
        while self._pending:
            self._pending.sort(key=lambda observation: -observation.rate)
            self._expand(self._pending[0], is_root=False)
            del self._pending[0]
        while self._losses:
            self._examine_loss(root, self._losses[0])
            del self._losses[0]
        while self._queues:
            self._examine_collapses(root, *self._queues[0])
            del self._queues[0]
        while self._stalls:
            condition, description, place, replicas = self._stalls[0]
            measures = self.facts.affected(("place", place))
            scenario = Scenario(key=(STALLS, condition), description=description, measures=measures)
            if measures:
                self._add_scenario(root, condition, scenario, replicas)
            del self._stalls[0]

    def _examine_loss(self, root: Observation, loss: Loss) -> None:
        """Add the scenario of a loss of tokens, unless the runs contain it often."""
        assert self._baseline is not None
        facts, i, counters = self.facts, loss.trigger, root.counters
        name, length = facts.timed[i].name, facts.pilot_length(counters)
        replicas = facts.count_equivalent(("transition", name))
        firings = float(counters[Counter.FIRINGS, i]) or self._expected_firings(i, root)
        expected = firings * loss.probability * replicas
        scenario = Scenario(
            key=("loses", i, loss.condition),
            description=f"{name} fires while {to_text(loss.condition)}",
            measures=facts.affected(("place", loss.place)) | facts.affected(("transition", name)),
        )
        if not (scenario.measures and firings and expected < MIN_RARE_EVENTS):
            return
        try:
            event = fold(loss.condition & enabling_condition(facts.timed[i], facts.net))
            rate, starts = RareEventPilot(facts, root.net, event, counters, length).reach()
            if not starts and not root.repeats:
                starts = self._search_marking(root, event, scenario)
            if not starts:
                return
            # At most every visit to a condition that the plain pilot has missed causes a loss.
            expected = expected or rate * counters[Counter.FIRINGS].sum() * replicas
            delay = RARE * min(map(facts.mean_delay, facts.timed), key=lambda x: x or math.inf)
            forced = force_loss(with_marking(root.net, starts[0]), loss, delay)
            if not root.repeats:  # The baseline may have lost tokens itself.
                usual = [*self._baseline.markings, initial_marking(root.net)]
                baseline = replace(self._baseline, markings=usual)
                root = replace(
                    root, returned=self._observer.recovery(baseline, {loss.place}, i, loss)
                )
            if markings := RareEventPilot(facts, forced, i, counters, length).reach_early():
                scenario = replace(scenario, rate=max(NEGLIGIBLE, float(expected / root.count)))
                self.scenarios[scenario.key] = self._measure_effect(root, i, scenario, markings)
        except SpnError as error:
            self._note_failure(scenario, error)
        self._pending.clear()

    def _examine_collapses(self, root: Observation, queue: Queue, replicas: int) -> None:
        """Add a scenario for each side of a queue's usual length on which the net can linger."""
        assert self._baseline is not None
        # Later markings of the baseline may have collapsed themselves.
        early = sorted(self._baseline.markings[:5], key=queue.count)
        starts, rates = [early[len(early) // 2]], root.counters[Counter.FIRINGS] / root.duration
        # So may the first ones, if they follow many more replications than the sample has.
        initial = initial_marking(root.net)
        if root.repeats and abs(queue.count(initial) - queue.count(starts[0])) >= MIN_DISTANCE:
            starts.append(initial)
        for usual, (sign, verb) in product(starts, ((1, "rises"), (-1, "falls"))):
            try:
                lengths = find_collapse(self.facts, usual, queue, sign, self._observer.pause, rates)
                buffers = {k: find_full_buffers(self.facts, usual, queue, k) for k in lengths}
            except SpnError:  # The displaced marking need not be reachable.
                continue
            for tokens, full in buffers.items():
                event = balanced_tree(BinaryOp.AND, [queue.is_beyond(tokens, sign), *full])
                scenario = Scenario(
                    key=(COLLAPSES, event),
                    description=f"{queue.name} {verb} to {tokens} tokens",
                    measures=self.facts.affected(("place", min(queue.places.values()))),
                )
                parent = replace(root, returned=queue.is_beyond(queue.count(usual), -sign))
                self._add_scenario(parent, event, scenario, replicas)
                # If the net soon recovers from the beginning, its pilots may have missed the
                # collapse. If it also recovers from the whole, the peak was noise.
                outcome = self.scenarios.get(scenario.key, scenario)
                if root.repeats or not outcome.reached or outcome.seconds > root.duration:
                    break
                if tokens != lengths[0]:
                    del self.scenarios[scenario.key]

    def _add_scenario(
        self, root: Observation, event: Node, scenario: Scenario, replicas: int
    ) -> None:
        """Examine a condition, but not the events that are rare within its scenario."""
        try:
            examined = self._examine(root, event, scenario, replicas)
            # What most replications contain, such as a phase of a barrier's cycle, is not rare.
            if not (root.repeats and examined.rate > 0.5):
                self.scenarios[scenario.key] = examined
        except SpnError as error:
            self._note_failure(scenario, error)
        self._pending.clear()

    def _find_delays(
        self, root: Observation, within: Key = ()
    ) -> Iterator[tuple[Scenario, list[int], Distribution]]:
        """Yield the new scenarios in which some transitions draw from a rare part of a distribution.

        If the marking sets their delay, it is examined anew `within` each other scenario.
        """
        facts, starts = self.facts, root.counters[Counter.STARTS]
        groups = ([i for i in group if starts[i]] for group in facts.random_groups)
        for indices in islice(filter(None, groups), MAX_EVENTS):
            name, kind = facts.timed[indices[0]].name, facts.distribution_index[indices[0]]
            context = within if _find_timing_places(facts.timed[indices[0]]) else ()
            for probability, part in self._rare_delays(facts.distributions[kind]):
                expected, seconds = probability * starts[indices].sum(), part.mean()
                seconds *= facts.time_scale(indices[0])
                scenario = Scenario(
                    key=("draws", name, probability, *context),
                    description=f"{name} takes {seconds:.2g} s",
                    measures=facts.affected(("transition", name)),
                    rate=float(expected / root.count),
                )
                is_new = scenario.measures and scenario.key not in self.scenarios
                if is_new and expected < MIN_RARE_EVENTS:
                    yield scenario, indices, part

    def _examine_delay(
        self, root: Observation, scenario: Scenario, indices: list[int], part: Distribution
    ) -> Scenario:
        """Measure the effect of a rare delay in a net that draws it much more often.

        Its draws stay far enough apart for the net to recover, if the length of a pilot allows.
        """
        assert self._baseline is not None
        facts, usual = self.facts, self._baseline
        draws = usual.counters[Counter.STARTS, indices].sum()
        stretch = part.mean() / facts.moments[facts.distribution_index[indices[0]]][0]
        spacing = 2 * draws / max(1.0, usual.count) if root.repeats else 100 * stretch
        share = 1 / max(2.0, min(spacing, draws / MIN_RARE_EVENTS))
        try:
            outcome = self._observer.observe(mix_in(root.net, dict.fromkeys(indices, part), share))
            drain = 0.0 if root.repeats else estimate_drain_factor(facts, root, indices)
        except SpnError as error:
            return self._note_failure(scenario, error)
        total = max(1.0, share * outcome.counters[Counter.STARTS, indices].sum())
        # The delay may trigger rare transitions, whose effects can outlast this run.
        fired = {i for i in root.rare if outcome.counters[Counter.FIRINGS, i]}
        rare = fired | {i for i in root.idle if self._is_exposed(i, outcome.counters)}
        child = replace(outcome, repeats=True, count=total, rare=rare, rate=scenario.rate)
        self._pending.append(replace(child, shares=np.full(len(self._observer.conditions), 0.5)))
        events = total / (max(1.0, outcome.count) if root.repeats else outcome.count)
        duration = part.mean() * facts.time_scale(indices[0])
        seconds = (outcome.seconds - usual.seconds) / events if root.repeats else 0.0
        if total < MIN_RARE_EVENTS / 2 and self._has_compounded(root, outcome, indices, stretch):
            seconds = math.inf  # The pilot has ended before the effect did.
        totals = ((outcome.totals - usual.totals) / events).tolist()
        excess = dict(zip(self._observer.rewards, totals, strict=True))
        overlap = max(1.0, drain * duration * events)  # of the backlogs in this pilot
        excess |= {r: x * overlap for r, x in excess.items() if isinstance(r, TimeAverage)}
        extent = dict.fromkeys(excess, 1.0 if root.repeats else duration * (1 + drain))
        return replace(scenario, reached=True, seconds=seconds, excess=excess, extent=extent)

    def _has_compounded(
        self, root: Observation, outcome: Observation, indices: list[int], stretch: float
    ) -> bool:
        """Return whether delays of `stretch` times their mean have made a backlog grow much more."""
        assert self._baseline is not None
        firings = (
            root.counters[Counter.FIRINGS].sum() / root.counters[Counter.STARTS, indices].sum()
        )
        # Later markings of the baseline may follow such a delay themselves.
        usual = np.max(self._baseline.markings[:2], axis=0) + firings
        is_large = np.max(outcome.markings, axis=0) > SUPERLINEAR * max(1.0, stretch) * usual
        places = (self.facts.net.places[p].name for p in np.flatnonzero(is_large))
        return not self.facts.graph.consumed.isdisjoint(places)

    def _add_long_delays(
        self, cause: Scenario, outcome: Observation, rare: Set[int], causes: Set[int]
    ) -> None:
        """Add the scenarios in which a transition takes unusually long after the `cause`.

        The transition is `rare`, or its delay depends on the places that the cause changes.
        """
        facts, counters = self.facts, outcome.counters
        draws = counters[Counter.STARTS] / outcome.count
        for delay, indices, part in list(self._find_delays(outcome, cause.key)):
            is_slowed = any(outcome.watched & _find_timing_places(facts.timed[i]) for i in indices)
            if (is_slowed or rare >= {*indices}) and delay.rate * cause.rate > NEGLIGIBLE:
                share = 1 / max(1.0, draws[indices].sum())
                net = mix_in(outcome.net, dict.fromkeys(indices, part), share)
                scenario = replace(delay, rate=delay.rate * cause.rate)
                if is_slowed:
                    ending = f"{facts.timed[indices[0]].name} draws a long delay"
                    scenario = replace(scenario, description=f"{cause.description} and {ending}")
                longer = self._observer.observe(net, causes)
                self.scenarios[delay.key] = self._add_effect(scenario, ONE, longer)
        if self._observer.end is not None and self._observer.end[0] < math.inf:
            return
        # The mean of a power law can come from delays that are too improbable even for that.
        for i in (i for i in sorted(rare & facts.timed.keys()) if draws[i]):
            name, kind = facts.timed[i].name, facts.distribution_index[i]
            is_preempted = counters[Counter.STARTS, i] > counters[Counter.FIRINGS, i] + 1
            if has_remote_mean(facts.distributions[kind]) and not is_preempted:
                self.scenarios["draws", name] = Scenario(
                    key=("draws", name),
                    description=f"{name}, whose delay has a very heavy tail, starts",
                    measures=facts.affected(("transition", name)),
                    rate=cause.rate * min(1.0, draws[i]),
                    reached=True,
                    seconds=facts.mean_delay(i),
                    recoveries=math.inf,
                )

    def _note_failure(self, scenario: Scenario, error: SpnError) -> Scenario:
        """Note an error in a pilot, and record an overflow as a permanent effect.

        Other errors need not be reachable, since pilots restart clocks.
        """
        message = error.diagnostics[0].message
        self.notes.add(f"a pilot run in which {scenario.description} failed: {message}")
        if error.diagnostics[0].code == OVERFLOW:  # The event starts an explosive growth.
            rate = max(scenario.rate, NEGLIGIBLE)
            scenario = replace(scenario, rate=rate, reached=True, seconds=math.inf)
            self.scenarios[scenario.key] = scenario
        return scenario

    def _observe_baseline(self, root: Observation) -> Observation:
        """Observe the net without interruptions and transitions that never fired.

        One long scenario would otherwise distort its averages.
        """
        classes = self.facts.classes
        interruptions = np.flatnonzero(np.isin(classes, classes[list(root.interruptions)])).tolist()
        unusual = self._observer.find_rare(root.counters, 1).union(interruptions)
        try:
            baseline = self._observer.observe(disable_transitions(root.net, unusual))
        except SpnError:  # One of them keeps the net out of an undefined marking.
            baseline = self._observer.observe(root.net)
        if baseline.is_stuck and not (unusual or baseline.is_dead) and baseline.count > OBSERVED:
            # One replication has made more firings than all those before it.
            self.scenarios["lasts",] = Scenario(
                key=("lasts",),
                description="a replication takes very long",
                measures=frozenset(self.facts.cones),
                rate=1 / baseline.count,
                reached=True,
                seconds=baseline.duration,
            )
        return replace(baseline, seconds=root.duration / root.count)

    def _expand(self, parent: Observation, *, is_root: bool) -> None:
        """Examine the rare events that can come next in a run."""
        for event, scenario, replicas in self._find_new_events(parent):
            known = self.scenarios.get(scenario.key)
            if is_root and scenario.key in self.direct:
                continue
            if not is_root and known and known.reached:
                # Another route to a known event matters only if it is more probable.
                exposed = isinstance(event, int) and self._is_exposed(event, parent.counters)
                is_promising = exposed or self._may_matter(known, parent)
                if not is_promising or parent.rate <= 2 * known.rate:
                    continue
            if self._pilots >= MAX_EVENTS:
                if known is None:
                    self.notes.add(TOO_MANY)
                continue
            try:
                examined = self._examine(parent, event, scenario, replicas)
            except SpnError as error:
                examined = self._note_failure(scenario, error)
            if known is None or (examined.reached, examined.rate) > (known.reached, known.rate):
                self.scenarios[scenario.key] = examined
            if is_root:
                self.direct.add(scenario.key)

    def _may_matter(self, known: Scenario, parent: Observation) -> bool:
        """Return whether a long outage seems negligible, but would not be if it followed the parent.

        Splitting underestimates a rate by far if it takes the failures in an unlikely order.
        """
        assert self._baseline is not None
        if self._observer.end or known.seconds <= self._baseline.duration:
            return False
        return NEGLIGIBLE < known.rate < self.facts.precision / 10 / known.seconds < parent.rate

    def _find_new_events(self, run: Observation) -> Iterator[tuple[Event, Scenario, int]]:
        """Yield the events of a run that its earlier scenarios do not contain."""
        classes = self.facts.classes
        for event, scenario, replicas in self._find_events(run, run.rare):
            i = scenario.transition
            if i is None or run.rate > 2 * self.consequences.get(classes[i], 0.0):
                yield event, scenario, replicas
        # An event may follow an improbable firing only in markings that its scenario has missed.
        outcomes = (s for s in self.scenarios.values() if s.is_firing and not s.rate)
        impossible = {classes[s.transition] for s in outcomes}
        exposure = self.facts.active_time(run.counters) + run.counters[Counter.EXPECTED]
        obstacles = {i for i in run.rare if not exposure[i] or classes[i] in impossible}
        first = {scenario.key for _, scenario, _ in self._find_events(run, run.rare)}
        # A scenario of unknown rate, or a far less probable one than this, explains nothing.
        least = RARE * run.rate if run.rate < 1 else 0.0
        explained = {group for group, rate in self.consequences.items() if rate >= least}
        for event, scenario, replicas in self._find_events(run, obstacles):
            if scenario.key not in first and classes[scenario.transition] not in explained:
                yield event, scenario, replicas

    def _examine(
        self, parent: Observation, event: Event, scenario: Scenario, replicas: int
    ) -> Scenario:
        """Complete a scenario with its rate and its effect."""
        facts, counters = self.facts, parent.counters
        factor, firings = parent.rate * replicas / parent.count, counters[Counter.FIRINGS].sum()
        length = self._pilot_length(parent)
        if isinstance(event, int) and self._is_exposed(event, counters):
            rate = factor * self._expected_firings(event, parent)
            if rate <= NEGLIGIBLE and not parent.repeats:
                self._note_if_final(parent, event)
            if rate <= max(NEGLIGIBLE, 2 * self.scenarios.get(scenario.key, scenario).rate):
                return replace(scenario, reached=rate <= NEGLIGIBLE and parent.rate == 1)
            often = boost(facts, parent.net, [event], counters / 64)
            markings = RareEventPilot(facts, often, event, counters, length).reach()[1]
        else:
            rate, markings = RareEventPilot(facts, parent.net, event, counters, length).reach()
            is_remote, rate = 0 < rate < NEGLIGIBLE, rate * factor * firings
            if not markings:
                markings = self._search_unreached(parent, event, scenario, rate, remote=is_remote)
                rate = max(rate, NEGLIGIBLE) if markings else rate
        self._pilots += 1
        scenario = replace(scenario, rate=min(rate, parent.rate) if parent.repeats else rate)
        return self._measure_effect(parent, event, scenario, markings)

    def _search_unreached(
        self, parent: Observation, event: Event, scenario: Scenario, rate: float, *, remote: bool
    ) -> list[Marking]:
        """Return markings after an event that no pilot has reached, if it matters however rare.

        `rate` is an upper bound. A `remote` event is too improbable to prevent convergence, so a
        lasting effect only gets a note.
        """
        facts, kind = self.facts, scenario.key[0]
        was_approached = rate and not parent.repeats
        if was_approached and kind != STALLS and self._is_reversible(event):
            # What the runs have left behind may have decided their regime at the start. If the net
            # soon leaves it, as it does an empty cache, it was only part of the warm-up.
            pilot = RareEventPilot(
                facts, facts.net, event, parent.counters, self._pilot_length(parent)
            )
            if (markings := pilot.reach_early()) and (
                kind == COLLAPSES
                or self._measure_recovery(parent, event, scenario, markings) > parent.duration
            ):
                return markings
        is_endless = self._observer.end is None or self._observer.end[0] == math.inf
        if is_endless and kind == COLLAPSES and remote:
            self._note_assumption(
                scenario, "this is extremely improbable, but the net would recover very slowly"
            )
        elif is_endless and kind in (STALLS, COLLAPSES) and not isinstance(event, int):
            return self._search_marking(parent, event, scenario)
        elif was_approached and scenario.transition is not None:
            if isinstance(event, int):
                event = fold(unopposed_condition(facts.net.transitions[event], facts.net))
            verdict = search_stall(untimed_net(parent.net), event)
            markings = [verdict.marking] if verdict.holds is False and verdict.marking else []
            if markings and self._measure_recovery(parent, event, scenario, markings) == math.inf:
                self._note_assumption(
                    scenario, "no run shows this, but its effect would be permanent"
                )
        return []

    def _pilot_length(self, run: Observation) -> int:
        """Return the firings of a pilot that approaches an event, at least two repetitions."""
        per_repetition = run.counters[Counter.FIRINGS].sum() / run.count if run.repeats else 0
        return max(self.facts.pilot_length(run.counters), int(2 * per_repetition))

    def _measure_recovery(
        self, parent: Observation, event: Event, scenario: Scenario, markings: list[Marking]
    ) -> float:
        """Return the seconds until the net has recovered from an event, and record nothing."""
        records = list(self._pending), dict(self.scenarios), dict(self.consequences)
        try:
            scenario = replace(scenario, rate=NEGLIGIBLE)
            return self._measure_effect(parent, event, scenario, markings).seconds
        finally:
            self._pending, self.scenarios, self.consequences = records

    def _note_assumption(self, scenario: Scenario, reason: str) -> None:
        self.notes.add(
            f"the values assume that it never happens that {scenario.description}; {reason}"
        )

    def _note_if_final(self, parent: Observation, i: int) -> None:
        """Note a timeout that is too improbable to examine, although it would decide the long run."""
        facts = self.facts
        inputs = {arc.place for arc in facts.net.transitions[i].arcs if arc.kind in NEEDS}
        rivals = (t for t in facts.timed.values() if any(arc.place in inputs for arc in t.arcs))
        is_possible = any(np.isinf(t.distribution.quantile(1.0)) for t in rivals)
        if is_possible and not can_recur(parent.net, i):
            self.notes.add(
                f"the values assume that {facts.net.transitions[i].name} never fires; a firing is "
                "extremely improbable, but would change the net for good"
            )

    def _measure_effect(
        self, parent: Observation, event: Event, scenario: Scenario, markings: list[Marking]
    ) -> Scenario:
        """Complete a scenario by running from the markings after its event, if it was reached."""
        facts, i = self.facts, scenario.transition
        followers = set() if i is None else facts.graph.followers(i, parent.rare)
        if not markings:
            delays = [facts.mean_delay(j) for j in followers if j in facts.timed]
            delays += () if isinstance(event, int) else _list_delays_if(facts, event)
            is_final = i is not None and not self._observer.end and not can_recur(parent.net, i)
            return replace(scenario, seconds=math.inf if is_final else max(delays, default=0.0))
        if isinstance(event, int) and not parent.repeats and self._is_ratchet(event, markings[0]):
            return replace(scenario, reached=True, seconds=math.inf)
        watched = parent.watched.union(
            () if isinstance(event, int) else places_of(event),
            *(changed_places(facts.net.transitions[j]) for j in followers),
        )
        assert self._baseline is not None
        horizon, end = self._observer.end or (
            math.inf,
            self._observer.recovery(self._baseline, watched, event)
            if parent.returned is None
            else parent.returned,
        )
        start = with_marking(facts.net, markings[0])
        repeat = partial(repeat_net, start, horizon, end, self._observer.pause)
        writers = {facts.index[name] for place in watched for name in facts.graph.writers(place)}
        # Within a scenario or a replication, a rare transition with a clock may be the repair.
        waiting = set[int]() if parent.repeats else parent.rare - parent.idle
        causes = writers & (facts.memoryless | facts.lifetimes) & waiting
        outcome = self._observer.observe(repeat(), causes)
        if background := self._find_background(start, watched, outcome):
            outcome = self._observer.observe(repeat(background), causes)
        outcome = replace(outcome, watched=watched)
        # Without a finished repetition, only what changes the displaced places counts as common.
        common = parent.rare - outcome.rare if outcome.count else parent.rare & writers
        for group in set(facts.classes[list(common)].tolist()):
            self.consequences[group] = max(scenario.rate, self.consequences.get(group, 0.0))
        if outcome.count:
            # Only what is rare outside the scenario too can be new within it.
            shares = np.where(abs(outcome.shares - parent.shares) < RARE, outcome.shares, 0.5)
            rare, idle = outcome.rare & parent.rare, self._find_idle(outcome) & parent.idle
            child = replace(outcome, rare=rare, idle=idle, shares=shares)
            self._pending.append(replace(child, rate=scenario.rate))
            self._add_long_delays(scenario, outcome, parent.rare, causes)
        if not isinstance(event, int):
            self._add_spikes(scenario, event, outcome)
        scenario = self._add_effect(scenario, event, outcome)
        if (
            isinstance(event, int)
            and not parent.repeats
            and 0 < scenario.rate < 1 / max(scenario.seconds, NEGLIGIBLE)
            and has_lasting_effect(facts, parent, event, markings, scenario.seconds)
        ):
            return replace(scenario, seconds=1 / scenario.rate)  # until the next such event
        return scenario

    def _find_background(self, start: Net, watched: Set[str], outcome: Observation) -> set[str]:
        """Return the places of the cycles that must run on between the repetitions of a scenario.

        A short scenario meets them in a random phase, but its repetitions would always restart them
        in the same one. Cycles that the event holds up are restarted, or their backlogs would add up.
        """
        assert self._baseline is not None
        facts, usual = self.facts, self._baseline
        if self._observer.end or not outcome.count:
            return set()
        frequent = set(np.flatnonzero(usual.counters[Counter.FIRINGS]).tolist())
        timed = {i: facts.timed[i] for i in frequent & facts.timed.keys()}
        held = (t for t in timed.values() if watched & (enabling_reads(t, ()) | places_of(t.speed)))
        involved = set(watched).union(*map(changed_places, held))
        places = find_background(start, frequent, involved, usual.markings[0])
        firings = outcome.counters[Counter.FIRINGS]
        is_short = any(
            firings[i] < outcome.count for i in timed if places & changed_places(timed[i])
        )
        return places if is_short else set()

    def _search_marking(
        self, parent: Observation, event: Node, scenario: Scenario
    ) -> list[Marking]:
        """Return a reachable marking of an event that no pilot has reached, if there is one."""
        verdict = search_stall(parent.net, event)
        if verdict.holds is None and verdict.untimed is False:
            verdict = search_stall(self.facts.net, event)  # Another start gives another sequence.
        # A displaced marking says little about a count that variable multiplicities may limit.
        changes = (own.get(p, 0) for own in all_token_changes(parent.net) for p in places_of(event))
        if verdict.holds is None and not (scenario.key[0] == COLLAPSES and None in changes):
            self._note_assumption(scenario, "no run shows this, but it could not be excluded")
        return [verdict.marking] if verdict.holds is False and verdict.marking else []

    def _is_reversible(self, event: Event) -> bool:
        """Return whether an event is a condition on bounded counts that can rise and fall."""
        if isinstance(event, int):
            return False
        graph = self.facts.graph
        return (
            places_of(event) <= graph.filled & graph.consumed & bounds(self.facts.net).most.keys()
        )

    def _is_ratchet(self, i: int, marking: Marking) -> bool:
        """Return whether a firing raises a count that never falls and still changes the behaviour."""
        facts, index = self.facts, place_index(self.facts.net)
        raised = changed_places(facts.net.transitions[i]) - facts.graph.consumed
        return any(marking[index[p]] < facts.graph.saturation[p] for p in raised)

    def _add_spikes(self, scenario: Scenario, event: Node, outcome: Observation) -> None:
        """Add the scenarios in which a transition reads a huge scale or output during a condition.

        The pilots miss them if the condition is brief, and end before such a delay does. The effect
        is taken to be that of as many usual firings as the factor has grown.
        """
        facts, usual = self.facts, self._baseline
        assert usual is not None
        shares = dict(zip(self._observer.conditions, outcome.shares, strict=True))
        shares |= {Unary(UnaryOp.NOT, condition): 1 - x for condition, x in shares.items()}
        seconds = shares.get(event, 0.0) * outcome.duration / max(1.0, outcome.count)
        names, firings = [p.name for p in facts.net.places], usual.counters[Counter.FIRINGS]
        for i, factor in facts.factors:
            if not (seconds and firings[i] and places_of(factor) & places_of(event)):
                continue
            markings = (initial_marking(outcome.net), *usual.markings)
            size, *sizes = (
                evaluate_size(factor, dict(zip(names, m, strict=True))) for m in markings
            )
            growth, t = size / (float(np.median(sizes)) or 1.0), facts.timed[i]
            if not FAR_ABOVE < growth < math.inf:
                continue
            spacing = usual.duration / firings[i]
            draws = min(1.0, seconds / spacing)  # per condition
            is_delay = factor is t.scale
            lost = growth * (
                usual.counters[Counter.CLOCK_TIME, i] / firings[i] if is_delay else spacing
            )
            extent = lost / usual.seconds if usual.repeats else lost
            extent = min(1.0, extent) if is_delay and usual.repeats else extent
            totals = (usual.totals * extent).tolist()
            key = "spikes", i, factor, event
            self.scenarios[key] = Scenario(
                key=key,
                description=f"{t.name} has a very {'long delay' if is_delay else 'large output'}",
                measures=facts.affected(("transition", t.name)),
                rate=max(
                    scenario.rate * draws, self.scenarios[key].rate if key in self.scenarios else 0
                ),
                reached=True,
                seconds=lost if is_delay else 0.0,
                excess=dict(zip(self._observer.rewards, totals, strict=True)),
                extent=dict.fromkeys(self._observer.rewards, extent),
            )

    def _add_effect(self, scenario: Scenario, event: Event, outcome: Observation) -> Scenario:
        """Complete a scenario by comparing its outcome with the baseline."""
        assert self._baseline is not None
        seconds = outcome.seconds - (self._baseline.seconds if self._observer.end else 0.0)
        if seconds == math.inf or self._has_switched(outcome):
            recoveries = math.inf if outcome.is_dead else outcome.count
            return replace(scenario, reached=True, seconds=math.inf, recoveries=recoveries)
        totals = outcome.totals - self._baseline.totals * (1.0 if self._observer.end else seconds)
        excess = dict(zip(self._observer.rewards, totals.tolist(), strict=True))
        tokens = {place.name: place.initial for place in outcome.net.places}
        for reward in excess if isinstance(event, int) else ():
            # The scenario starts after the firing, which may itself earn a reward.
            if isinstance(reward, FiringRate) and self.facts.index[reward.transition] == event:
                excess[reward] += float(evaluate(reward.value, tokens))
        earned = zip(excess, outcome.totals, self._baseline.totals, strict=True)
        extent = {reward: float(total / usual) for reward, total, usual in earned if usual}
        return replace(scenario, reached=True, seconds=seconds, excess=excess, extent=extent)

    def _has_switched(self, outcome: Observation) -> bool:
        """Return whether a long run is stuck with a usually constant count that cannot return."""
        assert self._baseline is not None
        if self._observer.end or not outcome.is_stuck:
            return False
        graph, usual = self.facts.graph, np.array(self._baseline.markings)
        change = (outcome.markings[-1] - usual[0]) * (np.ptp(usual, axis=0) == 0)
        moved = ((self.facts.net.places[p].name, change[p]) for p in np.flatnonzero(change))
        return any(
            graph.saturation[name] and name not in (graph.consumed if k > 0 else graph.filled)
            for name, k in moved
        )

    def _is_exposed(self, i: int, counters: Floats) -> bool:
        """Return whether a transition has had a running clock, or has been an unlikely branch."""
        return bool(self.facts.active_time(counters)[i] or counters[Counter.EXPECTED, i])

    def _expected_firings(self, i: int, run: Observation) -> float:
        """Return the expected firings in a run of a transition that was exposed in it."""
        facts, counters = self.facts, run.counters
        expected, starts = facts.expected_firings(i, counters), float(counters[Counter.STARTS, i])
        is_preempted = starts * RARE >= counters[Counter.FIRINGS, i] + 1
        if i in facts.timed and not (run.repeats or is_preempted):
            return max(expected, float(facts.active_time(counters)[i]) / facts.mean_delay(i))
        if expected or not starts:
            return expected
        return starts * expiry_probability(facts, i, run.net, counters, run.duration)

    def _find_idle(self, run: Observation) -> set[int]:
        """Return the rare transitions that hardly ever have a clock with a positive speed."""
        active = self.facts.active_time(run.counters)
        return {i for i in run.rare if active[i] <= RARE * run.duration / 4}

    def _find_events(
        self, run: Observation, obstacles: Set[int]
    ) -> Iterator[tuple[Event, Scenario, int]]:
        """Yield the rare events that need none of the `obstacles` to fire first, each with its number of replicas."""
        facts, counters = self.facts, run.counters
        exposure = facts.active_time(counters) + counters[Counter.EXPECTED]
        tokens = {place.name: place.initial for place in run.net.places}
        classes: dict[int, list[int]] = {}
        for i in sorted(run.rare & facts.graph.potentially_firable(tokens.values(), obstacles)):
            classes.setdefault(facts.classes[i], []).append(i)
        for group in classes.values():
            missing = {i: _count_missing_tokens(facts.net.transitions[i], tokens) for i in group}
            fewest, exposed = min(missing.values()), [i for i in group if exposure[i]]
            members = exposed or [i for i in group if missing[i] == fewest]
            i = max(members, key=lambda i: exposure[i])
            t = facts.net.transitions[i]
            if not (measures := facts.affected(("transition", t.name))) or self._is_impossible(
                FiringRate(t.name)
            ):
                continue
            opportunities = counters[[Counter.STARTS, Counter.OFFERS], i].sum() * bool(exposed)
            if not (
                run.repeats
                or run.interruptions & {*members}
                or (i in run.idle and opportunities < MIN_FIRINGS)
            ):
                continue  # Other checks judge it from the long run itself.
            scenario = Scenario(
                key=(FIRES, facts.classes[i]),
                description=f"{t.name} fires",
                transition=i,
                measures=measures,
            )
            if exposed or i not in facts.timed:
                yield i, scenario, len(members)
            if i in facts.timed and i in run.idle and (run.repeats or opportunities < MIN_FIRINGS):
                # The wait can be the effect, even if the transition is preempted.
                enabled = replace(
                    scenario, key=("enabled", facts.classes[i]), description=f"{t.name} is enabled"
                )
                yield fold(unopposed_condition(t, facts.net)), enabled, len(members)
        for (condition, (owner, measures, replicas)), share in zip(
            self._observer.conditions.items(), run.shares, strict=False
        ):
            if condition in self._observer.blocking:
                if share < RARE and not self._is_impossible(TimeAverage(condition)):
                    scenario = Scenario(
                        key=(STALLS, condition),
                        description=f"the marking blocks {owner}",
                        measures=measures,
                    )
                    yield condition, scenario, replicas
            elif condition in self._observer.onsets and (
                share >= RARE or self._observer.onsets[condition] not in run.rare
            ):
                continue
            elif min(share, 1 - share) < RARE:
                event = condition if share < RARE else Unary(UnaryOp.NOT, condition)
                if self._is_impossible(TimeAverage(event)):
                    continue
                description = f"the condition {shorten(to_text(event), 60, placeholder=' …')} in {owner} holds"
                yield (
                    event,
                    Scenario(key=("holds", event), description=description, measures=measures),
                    replicas,
                )

    def _is_impossible(self, event: Reward) -> bool:
        return self._proofs.range(event) == (0, 0)

    @cached_property
    def _proofs(self) -> ValueRanges:
        return ValueRanges(marking_graph(self.facts.net), closed=False)
