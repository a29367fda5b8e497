"""A pilot run that drives a net to an event which plain simulation hardly ever reaches.

Pilots have a fixed seed and take no part in the estimates.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import cycle, islice
from typing import cast

import numpy as np

from spn.core.compiled import compile_net
from spn.core.compiled.dependency import all_token_changes, changed_places
from spn.core.distributions.exponential import Exponential
from spn.core.distributions.joint import columns_of
from spn.core.errors import SpnError
from spn.core.expr.deficit import deficit
from spn.core.expr.evaluate import fold
from spn.core.expr.linear import find_inequalities
from spn.core.expr.nodes import (
    BinaryOp,
    Node,
    Tokens,
    as_node,
    balanced_tree,
    call,
    conditional,
    places_of,
)
from spn.core.measure import TimeAverage
from spn.core.net.enabling import unopposed_condition
from spn.core.net.model import (
    NEEDS,
    Arc,
    ArcKind,
    Marking,
    Net,
    Place,
    Timed,
    timed_transitions,
    with_marking,
)
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.simulation.engines.direct import clock_rates, obstacle
from spn.simulation.engines.protocol import Counter, Floats, StopReason
from spn.simulation.estimators.absorption import memoryless_rate
from spn.simulation.estimators.convergence.facts import (
    MAX_PILOTED,
    MIN_FIRINGS,
    RARE,
    RULE_OF_THREE,
    NetFacts,
)
from spn.simulation.estimators.convergence.tails import has_heavy_tail, spread_tails
from spn.simulation.estimators.pilots import temper_weights
from spn.structural.symmetry.trees import map_expression

BLOCKS = 256  # parts of a plain pilot run
TRIALS = 100  # per stage of splitting
MAX_TRIALS = 20 * TRIALS  # before improbable firings are forced
NEGLIGIBLE = 1e-30  # probability at which splitting stops
MAX_MARKINGS = 3  # that represent an event
RESTART_COST = 50  # firings that take as long as one call of the kernel
FORCED = 0.25  # expected forced firings per trial
MAX_SPREAD = 0.5  # levels by which the peaks of an equivalent net may be higher
INVERSE_VARIANCES = (0.06, 0.1, 0.15, 0.22, 0.32, 0.45, 0.6, 0.8)  # of normal scores in pilots
MIN_HITS = 5  # of such a pilot
MAX_PATH = 256  # places that lead a token to the event
MARKER = "<fired>"  # a place that no model can name
EVENT = 1  # the level of the event


def extrapolate_tail(typical: float, largest: float, limit: float) -> float:
    """Return the expected number of values beyond `limit` in a run of ``BLOCKS`` blocks.

    `typical` is the maximum of a block and `largest` that of the run. The exponential tail through
    these two points overestimates all lighter tails. For a power law, pass logarithms.
    """
    if largest <= typical:
        return 0.0
    if largest >= limit:
        return 1.0
    return float(BLOCKS ** ((largest - limit) / (largest - typical)))


def boost(facts: NetFacts, net: Net, indices: Sequence[int], counters: Floats) -> Net:
    """Return a net in which some transitions together fire ``FORCED`` times in a period with the
    given counters.
    """
    transitions, active = list(net.transitions), facts.active_time(counters)
    share = FORCED / len(indices)
    for i in indices:
        if isinstance(t := transitions[i], Timed):
            rate = float(share * facts.time_scale(i) / active[i])
            transitions[i] = replace(t, distribution=Exponential(rate=rate))
        else:
            factor = float(share / counters[Counter.EXPECTED, i])
            transitions[i] = replace(t, weight=fold(t.weight * factor))
    return replace(net, transitions=tuple(transitions))


def _stop_after(net: Net, i: int) -> Net:
    """Return a net that stops as soon as a transition has fired, even in a vanishing marking."""
    inhibitor = Arc(place=MARKER, kind=ArcKind.INHIBITOR)
    transitions = [replace(t, arcs=(*t.arcs, inhibitor)) for t in net.transitions]
    output = Arc(place=MARKER, kind=ArcKind.OUTPUT)
    transitions[i] = replace(transitions[i], arcs=(*transitions[i].arcs, output))
    return replace(net, transitions=tuple(transitions))


def _list_levels(net: Net, goal: Node) -> Iterator[Node]:
    """Yield measures of the closeness to a goal, in the order in which to try them."""
    level: Node = conditional(goal, 0, -1) if (distance := deficit(goal)) is None else -distance
    read, arcs = places_of(goal), (a for t in net.transitions for a in t.arcs)
    outputs = (a for a in arcs if a.kind is ArcKind.OUTPUT and a.place in read)
    if (batch := next((a for a in outputs if places_of(a.multiplicity)), None)) is None:
        yield level
        return
    # An arc such as #q*run brings the goal closer only in some markings, and then by a leap.
    yield level - conditional(batch.multiplicity > 0, 0, 0.25)
    yield map_expression(level, lambda x: batch.multiplicity if x.place == batch.place else x)


def _measure_path(facts: NetFacts, place: str, firings: Floats) -> Node:
    """Return the firings that bring the nearest token to a place along a path that is rarely used.

    The stages of a chain, such as one place per retry, all have the same token deficit.
    """
    changes = all_token_changes(facts.net)

    def find_producers(name: str) -> list[int]:
        writers = (facts.index[t] for t in facts.graph.writers(name))
        return sorted(i for i in writers if (changes[i][name] or 1) > 0)

    def count_arrivals(name: str) -> float:
        # A place without producers, such as a switch, holds its tokens all the time.
        return float(firings[find_producers(name)].sum()) if find_producers(name) else math.inf

    distances, path = {place: 0}, [place]
    for name in islice(path, MAX_PATH):  # grows during the loop
        for i in find_producers(name) if count_arrivals(name) < MIN_FIRINGS else ():
            needs = [a.place for a in facts.net.transitions[i].arcs if a.kind in NEEDS]
            if needs and (scarcest := min(needs, key=count_arrivals)) not in distances:
                distances[scarcest] = distances[name] + 1
                path.append(scarcest)
    if (longest := distances[path[-1]]) < 2:
        return as_node(0)
    return call("min", *(conditional(Tokens(p) > 0, distances[p], longest + 1) for p in path))


class RareEventPilot:
    """Reaches an event by fixed-effort splitting, and forces improbable firings where that stalls.

    The level of a marking is minus its token deficit, and ``EVENT`` once the event has occurred.

    Parameters
    ----------
    facts : NetFacts
        The facts of the simulated net.
    net : Net
        That net, possibly with another marking and with further transitions after its own.
    event : int or Node
        The index of a transition that is to fire, or a condition that is to hold.
    counters : ndarray, shape (counters, transitions)
        The totals of a plain run, which give the firing rates of general distributions.
    firings : int
        Length of a plain run of the pilot. Splitting takes at most about twenty times as long.
    """

    def __init__(
        self, facts: NetFacts, net: Net, event: int | Node, counters: Floats, firings: int
    ) -> None:
        self._facts, self._counters = facts, counters
        self._firings, self._effort, self._elapsed = firings, 0, 0
        self._rng = np.random.default_rng(0)
        self._plain_hits: list[bytes] = []  # states after the event in the last plain run
        goal, net = event, replace(net, places=(*net.places, Place(name=MARKER)))
        if isinstance(goal, int):
            net, goal = (
                _stop_after(net, goal),
                fold(unopposed_condition(net.transitions[goal], net)),
            )
        occurred = Tokens(MARKER) > 0 if isinstance(event, int) else event
        self._net = net
        levels, firings_so_far = list(_list_levels(net, goal)), counters[Counter.FIRINGS]
        # Such a firing has a scenario of its own, with a better estimate of the rate.
        writers = [
            facts.index[t] for p in places_of(goal) - {MARKER} for t in facts.graph.writers(p)
        ]
        self._follows_rare_firing = not (isinstance(event, int) or firings_so_far[writers].any())
        needed = {p for terms, _ in find_inequalities(goal) for p, weight in terms if weight > 0}
        paths = (_measure_path(facts, p, firings_so_far) for p in sorted(needed)[:MAX_PILOTED])
        if detours := list(filter(places_of, paths)):
            levels.append(levels[0] - balanced_tree(BinaryOp.ADD, detours))
        self._rewards = [TimeAverage(conditional(occurred, EVENT, x)) for x in levels]

    def reach(self) -> tuple[float, list[Marking]]:
        """Return the events per firing of the net, and a few markings just after one.

        If the event was not reached, there are no markings and the rate is an upper bound. That is 0
        if the pilot got no closer than a plain run often does.
        """
        bounds = []
        for reward in self._rewards:
            self._reward, net = reward, self._net
            ends, peaks = self._observe_blocks()
            rate, markings = self._climb(ends, peaks)
            bounds.append(rate)
            if not markings and rate and (variant := self._forget_ages()) != net:
                self._net = variant
                ends, others = self._observe_blocks()
                # Clocks that run in step, as before a barrier, spread much less than exponential ones.
                if np.mean(others) <= np.mean(peaks) + MAX_SPREAD:
                    rate, markings = self._climb(ends, others)
                self._net = net
            if markings:
                return rate, markings
        bound = bounds[0] or bounds[-1]
        if 0 < bound < NEGLIGIBLE or self._follows_rare_firing:
            return bound, []
        rate, markings = self._reach_by_extreme_draws()
        return (min(rate, bound or rate), markings) if markings else (bound, [])

    def _reach_by_extreme_draws(self) -> tuple[float, list[Marking]]:
        """Reach an event that needs extreme delays or several unlikely branches in one step.

        With normal scores that are s times larger, the logarithm of its rate is almost linear in
        1 / s^2 (scaled-sigma sampling: Sun et al., IEEE Trans. CAD 34(7), 2015). The same holds
        if the weights of the branches are raised to that power.
        """
        facts, net = self._facts, self._net
        groups = [g for g in facts.random_groups if not columns_of(facts.timed[g[0]].distribution)]
        points, markings = list[tuple[float, float]](), list[Marking]()
        groups = groups if obstacle(facts.net) else []  # Splitting suffices for a Markov chain.
        has_branches = self._counters[Counter.OFFERS].any()
        for inverse in INVERSE_VARIANCES if groups or has_branches else ():
            transitions = list((temper_weights(net, inverse) if has_branches else net).transitions)
            for group in groups:
                spread = spread_tails(facts.timed[group[0]].distribution, inverse**-0.5)
                for i in group:
                    t = cast(Timed, transitions[i])
                    # A delay that the scenario has replaced is a part of that scenario.
                    if t.distribution is facts.timed[i].distribution:
                        transitions[i] = replace(t, distribution=spread)
            self._net = replace(net, transitions=tuple(transitions))
            try:
                self._observe_blocks()
            except SpnError:  # Extreme delays can be rounded, and lead to an undefined marking.
                break
            finally:
                self._net = net
            if len(self._plain_hits) < MIN_HITS:
                break
            points.append((inverse, math.log(len(self._plain_hits) / max(1, self._elapsed))))
            markings = self._list_markings(self._plain_hits)
        if len(points) < 2:
            return 0.0, []
        inverses, logs = np.transpose(points[-3:])
        slope, intercept = np.polyfit(inverses, logs, 1)
        return min(math.exp(slope + intercept), RULE_OF_THREE / self._firings), markings

    def reach_early(self) -> list[Marking]:
        """Return the marking after the event if one of many short runs has it, else nothing."""
        self._reward = self._rewards[0]
        self._start(self._net)
        for _ in range(TRIALS):
            self._load(self._initial)
            if self._level() == EVENT or self._advance(-math.inf, EVENT, self._firings // BLOCKS):
                return [self._engine.marking[:-1]]
        return []

    def _forget_ages(self) -> Net:
        """Return the net in which pools and replicas with random phases are exponential.

        Splitting cannot shorten their clocks, which were drawn long ago. If their phases are
        independent, they coincide about as often as exponential ones with the same rates.
        """
        facts, transitions = self._facts, list(self._net.transitions)
        firings, active = self._counters[Counter.FIRINGS], facts.active_time(self._counters)
        # Constant delays have independent phases too if frequent, very random ones start them.
        is_random = [4 * variance > mean * mean for mean, variance in facts.moments]
        is_frequent = firings > RARE * firings.max()
        dispersed = facts.graph.influenced(
            i for i, k in facts.distribution_index.items() if is_random[k] and is_frequent[i]
        )
        periodic = {i for i in facts.rigid if i not in dispersed or facts.timed[i].servers == 1}
        for i in facts.timed.keys() - facts.memoryless - periodic:
            t = cast(Timed, transitions[i])
            if (
                (t.servers != 1 or facts.replicas[i] > 1)
                and firings[i] * active[i]
                and not t.transfer
            ):
                rate = float(firings[i] * facts.time_scale(i) / active[i])
                transitions[i] = replace(t, distribution=Exponential(rate=rate))
        return replace(self._net, transitions=tuple(transitions))

    def _climb(self, ends: list[float], peaks: list[float]) -> tuple[float, list[Marking]]:
        usual, typical, largest = float(np.median(ends)), float(np.median(peaks)), max(peaks)
        # If the highest level is common, the event still depends on the time spent there.
        usual = max((x for x in ends if x < typical), default=usual) if usual == typical else usual
        firings = max(1, self._elapsed)
        states, rate = self._collect_entrances(usual, max(typical, math.nextafter(usual, 1)))
        if not states:
            # The largest peak can be one rare firing, which must not count as a usual level.
            goal = math.nextafter(typical, math.inf)
            probability, states = self._force([self._initial], -math.inf, goal)
            rate = probability / (self._firings // 16)
        probability, hits = self._split(states, usual) if states else (1.0, [])
        rate *= probability
        if self._plain_hits and not hits:  # The event leaps over levels that never lead to it.
            rate, hits = len(self._plain_hits) / firings, self._plain_hits
        if obstacle(self._net):
            # Splitting keeps the delays that were already drawn, so it misses a very long one.
            heights = np.array([typical, largest, EVENT]) - usual + 1
            heavy = any(map(has_heavy_tail, self._facts.distributions))
            rate = max(rate, extrapolate_tail(*np.log(heights) if heavy else heights) / firings)
        if not hits:
            at_ceiling = largest == typical and probability * MAX_TRIALS > 1
            return 0.0 if at_ceiling else rate, []
        return rate, self._list_markings(hits)

    def _list_markings(self, states: Sequence[bytes]) -> list[Marking]:
        markings = []
        for state in states:
            self._load(state)
            markings.append(self._engine.marking[:-1])
        return list(dict.fromkeys(markings))[:MAX_MARKINGS]

    def _start(self, net: Net) -> None:
        compiled = compile_net(net, [self._reward])
        rates = None if obstacle(net) else clock_rates(compiled)
        self._engine = CompiledTrajectory(compiled, self._rng, rates, self._facts.check_time)
        self._initial = self._engine.kernel.save()  # Its clocks are drawn anew by each load.
        self._load(self._initial)

    def _load(self, state: bytes) -> None:
        self._engine.kernel.load(state)
        if state is self._initial:
            self._engine.run(0, math.inf)

    def _level(self) -> float:
        return float(self._engine.rates()[0])

    def _advance(self, low: float, high: float, firings: int) -> bool:
        """Run until the level is at most `low` or at least `high`, and return whether it is."""
        self._facts.check_time()
        before = self._engine.firings
        self._engine.kernel.set_bounds(math.nextafter(low, math.inf), high)
        stop = self._engine.run(firings, math.inf)
        self._elapsed += self._engine.firings - before
        self._effort += self._engine.firings - before + RESTART_COST
        return stop is StopReason.CROSSED

    def _observe_blocks(self) -> tuple[list[float], list[float]]:
        """Return the last and the highest level of each block of a plain run."""
        self._effort, self._elapsed, self._plain_hits = 0, 0, []
        self._start(self._net)
        ends, peaks = list[float](), list[float]()
        # Random lengths cannot match a cycle of the net.
        for length in self._rng.poisson(self._firings / BLOCKS, BLOCKS).tolist():
            peak, end = self._level(), self._elapsed + length
            while peak < EVENT and self._advance(
                -math.inf, math.nextafter(peak, math.inf), end - self._elapsed
            ):
                peak = self._level()
            if peak == EVENT:
                self._plain_hits.append(self._engine.kernel.save())
                self._load(self._initial)
            ends.append(self._level())
            peaks.append(peak)
        return ends, peaks

    def _collect_entrances(self, usual: float, level: float) -> tuple[list[bytes], float]:
        """Return states in which the net has just risen to `level`, and how often per firing."""
        states, start, end = list[bytes](), self._elapsed, self._elapsed + self._firings
        while len(states) < TRIALS:
            is_high = usual < self._level() < EVENT
            if is_high and not self._advance(usual, EVENT, end - self._elapsed):
                break
            if self._level() == EVENT and (states or level < EVENT):
                self._load(self._initial)
            if self._level() < level and not self._advance(-math.inf, level, end - self._elapsed):
                break
            states.append(self._engine.kernel.save())
        return states, len(states) / max(1, self._elapsed - start)

    def _run_trials(
        self, states: Sequence[bytes], low: float, goal: float, limit: int
    ) -> Iterator[bytes]:
        """Run from the states in turn until the level falls to `low` or rises to `goal`.

        Yields the start of each trial while the engine is at its end. Stops after `limit` trials or
        the effort of a few plain runs.
        """
        end = self._effort + 4 * self._firings
        for state in islice(cycle(states), limit):
            self._load(state)
            if self._level() < goal:
                self._advance(low, goal, self._firings // 16)
            yield state
            if self._effort > end:
                return

    def _split(self, states: list[bytes], usual: float) -> tuple[float, list[bytes]]:
        """Return the probability of the event before the level falls to `usual`, and states after
        it. Without such states, the probability is an upper bound.
        """
        probability, step, renewed = 1.0, 0, -math.inf
        while (level := min(map(self._level_of, states))) < EVENT:
            if probability < NEGLIGIBLE or self._effort > 20 * self._firings:
                return probability, []
            goal = math.nextafter(min(0.0, level + step), math.inf)
            risen, parents, trials = list[bytes](), set[bytes](), 0
            for state in self._run_trials(states, usual, goal, TRIALS if step else MAX_TRIALS):
                trials += 1
                if self._level() >= goal:
                    risen.append(self._engine.kernel.save())
                    parents.add(state)
                if trials >= TRIALS and len(risen) > TRIALS // 4:
                    break
            if step and 10 * len(risen) < trials:
                step //= 2
                continue
            share = len(risen) / trials
            # Copies of a state share its clocks, so one lucky state says little.
            if len(parents) < min(3, len(states)):
                if (forced := self._force(states, usual, goal))[1]:
                    share, risen = forced
                elif level > renewed and self._has_waiting_clocks():
                    self._load(states[0])
                    states, renewed = self._renew(self._engine.marking), level
                    continue
            if not risen:
                return probability * 3 / trials, []
            probability, states = probability * share, risen
            if share > 0.5:
                step = 2 * step + 1
        return probability, states

    def _level_of(self, state: bytes) -> float:
        self._load(state)
        return self._level()

    def _force(self, states: list[bytes], low: float, goal: float) -> tuple[float, list[bytes]]:
        """Pass a level by importance sampling of the firings that plain trials hardly contain.

        Returns the probability and the new states, whose clocks have started again.
        """
        changes = []
        for state in self._run_trials(states, low, goal, TRIALS):
            after = self._engine.counters()
            self._engine.kernel.load(state)
            changes.append(after - self._engine.counters())
        counters = np.mean(changes, axis=0)
        expected = self._find_improbable(counters)
        if not expected:
            return 0.0, []
        indices, plain_firings = list(expected), np.array(list(expected.values()))
        # States of one level can differ, so start from one in which the rarest firing is possible.
        exposures = np.array(changes)[
            :, [Counter.CLOCK_TIME, Counter.EXPECTED], indices[plain_firings.argmin()]
        ]
        self._load(states[int(exposures.any(axis=1).argmax()) % len(states)])
        plain = self._engine, self._initial
        self._start(
            with_marking(boost(self._facts, self._net, indices, counters), self._engine.marking)
        )
        firings, markings = list[Floats](), dict[int, Marking]()  # by trial
        for _ in self._run_trials([self._initial], low, goal, MAX_TRIALS):
            if self._level() >= goal:
                markings[len(firings)] = self._engine.marking
            firings.append(self._engine.counters()[Counter.FIRINGS, indices])
            if len(markings) > TRIALS // 4:
                break
        if not markings:
            self._engine, self._initial = plain
            return 0.0, []
        # Restarted clocks can fire much less often than those of the states, so measure the boost.
        forced_firings = np.clip(np.mean(firings, axis=0), plain_firings, FORCED / len(indices))
        ratios = plain_firings / forced_firings
        weights = {k: float(np.prod(ratios ** firings[k])) for k in markings}
        likeliest = markings[max(weights, key=weights.__getitem__)]
        return min(1.0, sum(weights.values()) / len(firings)), self._renew(likeliest)

    def _renew(self, marking: Marking) -> list[bytes]:
        """Return the state with this marking, whose clocks start again in every trial."""
        self._start(with_marking(self._net, marking))
        return [self._initial]

    def _has_waiting_clocks(self) -> bool:
        """Return whether the level depends on many exponential clocks, drawn long before they end."""
        places = places_of(self._reward.value)
        return bool(obstacle(self._net)) and any(
            t.servers != 1 and memoryless_rate(t) and places & changed_places(t)
            for t in timed_transitions(self._net)
        )

    def _find_improbable(self, counters: Floats) -> dict[int, float]:
        """Return the expected firings of the transitions that a trial enables but hardly fires.

        Those that change the level, or compete with one that does, are preferred.
        """
        facts, usual = self._facts, self._counters
        active, usually_active = facts.active_time(counters), facts.active_time(usual)
        expected = {}
        for i in np.flatnonzero(
            (active + counters[Counter.EXPECTED])[: len(facts.families)]
        ).tolist():
            firings = facts.expected_firings(i, counters)
            if not firings and usually_active[i]:
                firings = usual[Counter.FIRINGS, i] * active[i] / usually_active[i]
            if 0 < firings < FORCED / 2:
                expected[i] = firings
        places, transitions = places_of(self._reward.value), self._net.transitions
        branches = (
            t for t in transitions if not isinstance(t, Timed) and places & changed_places(t)
        )
        places |= {arc.place for t in branches for arc in t.arcs if arc.kind is ArcKind.INPUT}
        direct = [i for i in expected if places & changed_places(transitions[i])]
        return {i: expected[i] for i in direct or expected}
