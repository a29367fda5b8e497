"""Detection of states far from the usual ones in which a net lingers, as when it thrashes.

A pilot starts beyond any such state and records where it spends its time on the way back. If a token
count drifts back everywhere, the time per count is a concave function of the distance, so a peak
behind a valley reveals a second regime. Whether that is reachable, and how often, is left to the
search for scenarios.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial

import numpy as np

from spn.core.compiled import compile_net
from spn.core.expr.nodes import BinaryOp, Node, Tokens, balanced_tree, places_of
from spn.core.measure import FiringRate, TimeAverage
from spn.core.net.components import list_expressions
from spn.core.net.model import Marking, Net, initial_marking, place_index, with_marking
from spn.simulation.engines.protocol import Floats
from spn.simulation.estimators.convergence.facts import CHECK_FIRINGS, INDICES, NetFacts
from spn.simulation.estimators.convergence.observations import END, FAR_TOKENS, repeat_net
from spn.simulation.estimators.pilots import average_rewards, start_pilot
from spn.structural.bounds import bounds
from spn.structural.incidence import incidence
from spn.structural.lp import minimum

MIN_DISTANCE, MAX_DISTANCE = 6, 2000  # tokens between the usual count and a collapse
GROWTH = 1.3  # of the distances at which time is recorded
VALLEY = 3  # A concave function cannot be this much lower at this fraction of the distance.
SAMPLES = 8  # markings of a collapsed net that show which buffers are full
MIN_TURNOVER = 8  # firings per displaced token until a queue returns, if it causes more work


@dataclass(frozen=True, slots=True)
class Queue:
    """The tokens in one place, or in replicas that an expression reads together, by index."""

    places: Mapping[int, str]
    is_read: bool = True  # False if its length matters only through the time to serve it

    @property
    def name(self) -> str:
        """The name of the place, or of the family."""
        first, *others = self.places.values()
        return f"the total of {INDICES.sub('', first)}" if others else first

    def count(self, marking: Marking) -> int:
        """Return the tokens in a marking."""
        return sum(marking[p] for p in self.places)

    def is_beyond(self, tokens: int, sign: int) -> Node:
        """Return the condition of at least `tokens`, or at most if `sign` is negative."""
        total = balanced_tree(BinaryOp.ADD, [Tokens(name) for name in self.places.values()])
        return total >= tokens if sign > 0 else total <= tokens


def find_queues(facts: NetFacts) -> list[tuple[Queue, int]]:
    """Return one of each class of queues that may collapse, with the size of its class.

    Those that expressions read come first.
    """
    index, most = place_index(facts.net), bounds(facts.net).most
    groups: dict[tuple[int, ...], set[frozenset[str]]] = {}
    for i in facts.representatives("transition"):
        for expression in list_expressions(facts.net.transitions[i]):
            families = defaultdict(set)
            for name in places_of(expression):
                families[facts.place_families[index[name]]].add(name)
            for names in (names for names in families.values() if len(names) > 1):
                groups.setdefault(facts.describe_classes(names), set()).add(frozenset(names))
    candidates = [(sorted(min(sets, key=sorted)), len(sets)) for sets in groups.values()]
    # The first of each family stands for members that also count in a total.
    summed = {name for names, _ in candidates for name in names[1:]}
    places = [facts.net.places[p].name for p in facts.representatives("place")]
    singles = [name for name in places if name in facts.graph.thresholds]
    if facts.graph.can_interfere:
        # A long busy period alone can cause more work, as when it delays a commit or a heartbeat.
        singles += [name for name in places if name in facts.graph.queues]
    for name in dict.fromkeys(singles):
        if name not in summed:
            candidates.append(([name], facts.count_equivalent(("place", name))))
    return [
        (Queue({index[x]: x for x in names}, names[0] in facts.graph.thresholds), replicas)
        for names, replicas in candidates
        if sum(most.get(name, math.inf) for name in names) >= MIN_DISTANCE
        and facts.affected(("place", names[0]))
    ]


def find_collapse(
    facts: NetFacts, usual: Marking, queue: Queue, sign: int, pause: float, rates: Floats
) -> list[int]:
    """Return the lengths of a queue at which a collapse begins and is complete, if there is one.

    They are above that in `usual` if `sign` is 1, and below if it is -1. Pilots start again
    about `pause` seconds after they have returned. `rates` are the usual firings per second of
    each transition.
    """
    if sign < 0 and not queue.is_read:
        return []
    threshold = max(facts.graph.thresholds.get(name, 0) for name in queue.places.values())
    reach = int(min(FAR_TOKENS + 2 * threshold, MAX_DISTANCE))
    find_peak = partial(_find_peak, facts, usual, queue, pause, rates)
    distance = peak = find_peak(sign * reach)
    # A replication may end long before a collapse is complete, so its beginning is the event.
    while distance and find_peak(sign * (distance // 3)):
        distance = 2 * distance // 3
    return [queue.count(usual) + sign * d for d in sorted({distance, peak}) if d]


def find_full_buffers(facts: NetFacts, usual: Marking, queue: Queue, tokens: int) -> list[Node]:
    """Return the conditions on other places that are steadily fuller once a queue has `tokens`.

    A backlog behind a buffer grows only when that is full, so a pilot must fill the buffer first.
    """
    distance = tokens - queue.count(usual)
    if (marking := displace(facts.net, usual, list(queue.places), 2 * distance)) is None:
        return []
    engine, markings = start_pilot(compile_net(with_marking(facts.net, marking)), 0), []
    for _ in range(SAMPLES):
        facts.check_time()
        engine.run(2 * abs(distance) + FAR_TOKENS, math.inf)
        markings.append(engine.marking)
    low, high = np.min(markings, axis=0), np.max(markings, axis=0)
    is_full = (low - usual >= MIN_DISTANCE) & (2 * (high - low) < low - usual)
    places = (p for p in np.flatnonzero(is_full).tolist() if p not in queue.places)
    return [Tokens(facts.net.places[p].name) >= int(low[p]) for p in places]


def _find_peak(
    facts: NetFacts, usual: Marking, queue: Queue, pause: float, usual_rates: Floats, tokens: int
) -> int:
    """Return the distance at which the net lingers after a displacement by `tokens`, or 0."""
    start, sign = queue.count(usual), 1 if tokens > 0 else -1
    marking = displace(facts.net, usual, list(queue.places), tokens)
    if marking is None or (farthest := abs(queue.count(marking) - start)) < MIN_DISTANCE:
        return 0
    steps = math.ceil(math.log(farthest, GROWTH))
    distances = np.unique(np.geomspace(1, farthest, steps).round()).astype(int)
    rewards = [TimeAverage(queue.is_beyond(start + sign * d, sign)) for d in distances.tolist()]
    net = with_marking(facts.net, marking)
    net = repeat_net(net, math.inf, queue.is_beyond(start, -sign), pause)
    writers = sorted({t for name in queue.places.values() for t in facts.graph.writers(name)})
    rates = [FiringRate(name) for name in (END, *writers)]
    (averages,) = average_rewards(
        net, [*rewards, *rates], CHECK_FIRINGS // 64, check=facts.check_time
    )
    tail, (returns, *changes) = np.split(averages, [len(rewards)])
    # If its length can slow the net, a queue may also linger without any firings.
    usual_changes = usual_rates[[facts.index[t] for t in writers]].sum() if queue.is_read else 0
    if max(sum(changes), usual_changes) < MIN_TURNOVER * farthest * returns:
        return 0  # Displaced tokens that only wait together also give a peak.
    density = -np.diff(tail, append=0) / np.diff(distances, append=farthest + 1)
    for k in np.argsort(-density).tolist():
        valley = density[:k][VALLEY * distances[:k] >= distances[k]].min(initial=math.inf)
        if density[k] > VALLEY * valley and distances[k] >= MIN_DISTANCE:
            return int(distances[k])
    return 0


def displace(net: Net, marking: Marking, places: Sequence[int], tokens: int) -> Marking | None:
    """Add up to `tokens` to some places, with the fewest firings that the state equation allows.

    The result keeps all invariants and bounds, but need not be reachable.
    """
    matrix, sign = incidence(net), 1 if tokens > 0 else -1
    gains = [sign * sum(column.changes.get(p, 0) for p in places) for column in matrix.columns]
    cost = {j: 1e-3 - gain for j, gain in enumerate(gains)}
    firings = solve_state_equation(net, marking, cost, [(dict(enumerate(gains)), abs(tokens))])
    if firings is None:
        return None
    result = tuple(
        k + sum(v * math.floor(firings[j] + 1e-6) for j, v in row.items())
        for k, row in zip(marking, matrix.by_place(), strict=True)
    )
    limits = (bounds(net).most.get(name, math.inf) for name in matrix.places)
    return result if all(0 <= k <= n for k, n in zip(result, limits, strict=True)) else None


def can_recur(net: Net, transition: int) -> bool:
    """Return whether the state equation lets a transition fire again and again."""
    limits = [({transition: -1}, -CHECK_FIRINGS)]
    return solve_state_equation(net, initial_marking(net), {}, limits) is not None


def solve_state_equation(
    net: Net,
    marking: Marking,
    cost: Mapping[int, float],
    limits: Sequence[tuple[Mapping[int, int], int]],
) -> Sequence[float] | None:
    """Return the cheapest firing counts that keep all places within their bounds, or None.

    Counts are indexed by the columns of the incidence matrix. Each of the `limits` is a weighting
    of them with its largest allowed value.
    """
    matrix, most, constraints = incidence(net), bounds(net).most, list(limits)
    for name, row, tokens in zip(matrix.places, matrix.by_place(), marking, strict=True):
        constraints.append(({j: -v for j, v in row.items()}, tokens))
        if name in most:
            constraints.append((row, most[name] - tokens))
    rows, ends = zip(*constraints, strict=True)
    return minimum(cost, len(matrix.columns), at_most=rows, limits=ends).x
