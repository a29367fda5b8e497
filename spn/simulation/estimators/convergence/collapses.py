"""Detection of token counts at which a net lingers far from its usual state, as when it thrashes.

A pilot starts beyond any such count and records where it spends its time on the way back. If the
count drifts back everywhere, the time per token count is a concave function of the distance, so a
peak behind a valley reveals a second regime. Whether that is reachable, and how often, is left to
the search for scenarios.
"""

from __future__ import annotations

import math

import numpy as np

from spn.core.expr.nodes import Node, Tokens
from spn.core.measure import TimeAverage
from spn.core.net.model import Marking, Net, with_marking
from spn.simulation.estimators.convergence.facts import PATIENCE, NetFacts
from spn.simulation.estimators.convergence.observations import FAR_TOKENS, repeat_net
from spn.simulation.estimators.pilots import average_rewards
from spn.structural.bounds import bounds
from spn.structural.incidence import incidence
from spn.structural.lp import minimum

MIN_DISTANCE, MAX_DISTANCE = 6, 2000  # tokens between the usual count and the start of a pilot
GROWTH = 1.3  # of the distances at which time is recorded
VALLEY = 3  # A concave function cannot be this much lower at this fraction of the distance.


def find_sensitive_places(facts: NetFacts) -> list[int]:
    """Return one of each class of places that can hold many tokens and that an expression reads."""
    return [
        p
        for p in facts.representatives("place")
        if (name := facts.net.places[p].name) in facts.graph.thresholds
        and bounds(facts.net).most.get(name, math.inf) >= MIN_DISTANCE
        and facts.affected(("place", name))
    ]


def is_beyond(place: str, tokens: int, sign: int) -> Node:
    """Return the condition that a place has at least `tokens`, or at most if `sign` is negative."""
    return Tokens(place) >= tokens if sign > 0 else Tokens(place) <= tokens


def find_collapse(facts: NetFacts, usual: Marking, p: int, sign: int, pause: float) -> int | None:
    """Return a count of place `p` from which the net is likely to collapse, or None.

    The count is above that in `usual` if `sign` is 1, and below if it is -1. Pilots start again
    about `pause` seconds after they have returned.
    """
    reach = min(FAR_TOKENS + 2 * facts.graph.thresholds[facts.net.places[p].name], MAX_DISTANCE)
    distance = _find_peak(facts, usual, p, sign * int(reach), pause)
    # A replication may end long before a collapse is complete, so its beginning is the event.
    while distance and _find_peak(facts, usual, p, sign * (distance // 3), pause):
        distance = 2 * distance // 3
    return usual[p] + sign * distance if distance else None


def _find_peak(facts: NetFacts, usual: Marking, p: int, tokens: int, pause: float) -> int:
    """Return the distance at which the net lingers after a displacement by `tokens`, or 0."""
    name, sign = facts.net.places[p].name, 1 if tokens > 0 else -1
    marking = displace(facts.net, usual, p, tokens)
    if marking is None or (farthest := abs(marking[p] - usual[p])) < MIN_DISTANCE:
        return 0
    steps = math.ceil(math.log(farthest, GROWTH))
    distances = np.unique(np.geomspace(1, farthest, steps).round()).astype(int)
    rewards = [TimeAverage(is_beyond(name, usual[p] + sign * d, sign)) for d in distances.tolist()]
    net = with_marking(facts.net, marking)
    net = repeat_net(net, math.inf, is_beyond(name, usual[p], -sign), pause)
    (tail,) = average_rewards(net, rewards, PATIENCE // 64, check=facts.check_time)
    density = -np.diff(tail, append=0) / np.diff(distances, append=farthest + 1)
    for k in np.argsort(-density).tolist():
        valley = density[:k][VALLEY * distances[:k] >= distances[k]].min(initial=math.inf)
        if density[k] > VALLEY * valley:
            return int(distances[k])
    return 0


def displace(net: Net, marking: Marking, p: int, tokens: int) -> Marking | None:
    """Change place `p` by up to `tokens` with the fewest firings that the state equation allows.

    The result keeps all invariants and bounds, but need not be reachable.
    """
    matrix, most = incidence(net), bounds(net).most
    rows, sign = matrix.by_place(), math.copysign(1, tokens)
    room = [most.get(name, math.inf) - k for name, k in zip(matrix.places, marking, strict=True)]
    constraints = [
        ({j: -v for j, v in row.items()}, k) for row, k in zip(rows, marking, strict=True)
    ]
    constraints += [(row, int(k)) for row, k in zip(rows, room, strict=True) if k < math.inf]
    constraints.append(({j: int(sign) * v for j, v in rows[p].items()}, abs(tokens)))
    cost = {j: 1e-3 - sign * rows[p].get(j, 0) for j in range(len(matrix.columns))}
    at_most, limits = zip(*constraints, strict=True)
    if (firings := minimum(cost, len(cost), at_most=at_most, limits=limits).x) is None:
        return None
    changes = [sum(v * math.floor(firings[j] + 1e-6) for j, v in row.items()) for row in rows]
    is_valid = all(-k <= x <= r for x, k, r in zip(changes, marking, room, strict=True))
    return tuple(k + x for k, x in zip(marking, changes, strict=True)) if is_valid else None
