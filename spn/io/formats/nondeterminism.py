"""Checks that a net with immediate transitions behaves like the Markov automaton it came from.

An automaton leaves the choice among its instantaneous edges open, and its properties also observe
states in which no time passes. Both often make no difference, which the reachability graph shows.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence

import numpy as np

from spn.core.errors import SpnError
from spn.core.expr.evaluate import evaluate
from spn.core.expr.nodes import Node, places_of
from spn.core.net.model import Net
from spn.statespace.graph import explore_graph
from spn.statespace.space import Graph, Limits

MAX_MARKINGS = 200_000
MAX_SWEEPS = 1000
TOLERANCE = 1e-11  # relative
TRIALS = 24  # each lets one random outcome of a choice dominate the comparison
DECADES = 200


def reachability_graph(net: Net) -> Graph | None:
    """Return the reachability graph, or None if it is too large or cannot be built."""
    try:
        return explore_graph(net, Limits(states=MAX_MARKINGS, bounded=True))
    except SpnError:
        return None


def find_relevant_choice(
    graph: Graph, choices: Sequence[int], rewards: Sequence[Sequence[Hashable]]
) -> tuple[int, int] | None:
    """Return two transitions whose choice matters in a reachable marking, or None.

    ``choices`` gives the edge that each transition is a destination of, and ``rewards`` its impulse
    rewards. A choice is irrelevant if all alternatives lead to the same distribution of the next
    tangible marking and to the same expected rewards. Markings and rewards get random values, so
    that one expectation stands for all of them (Freivalds' technique). Further trials spread the
    values over many orders of magnitude, so that a rare outcome is not lost beside a likely one.
    """
    random = np.random.default_rng(0)
    n = len(graph.vanishing)
    distinct_rewards = dict.fromkeys(reward for earned in rewards for reward in earned)
    immediate = graph.vanishing[graph.source]
    source, target, fired, weight = (
        column[immediate] for column in (graph.source, graph.target, graph.transition, graph.weight)
    )
    keys = source.astype(np.int64) * (max(choices) + 1) + np.asarray(choices)[fired]
    _, first, option = np.unique(keys, return_index=True, return_inverse=True)
    state = source[first]
    mass = np.bincount(option, weight)
    n_options = np.bincount(state, minlength=n)
    rivals = np.diff(state) == 0
    has_rare_outcomes = rivals.any() and len(first) < len(option)
    trials = TRIALS if has_rare_outcomes else 0
    for decades in [1] + [DECADES] * trials:
        prices = {reward: 10 ** (decades * random.random()) for reward in distinct_rewards}
        gain = np.array([sum(prices[reward] for reward in earned) for earned in rewards])[fired]
        values = np.where(graph.vanishing, 0.0, 10 ** (decades * random.random(n)))
        for _ in range(MAX_SWEEPS):
            outcomes = np.bincount(option, weight * (gain + values[target])) / mass
            means = (np.bincount(state, outcomes, n) / np.maximum(n_options, 1))[graph.vanishing]
            if np.allclose(means, values[graph.vanishing], rtol=TOLERANCE / 1000, atol=0):
                break
            values[graph.vanishing] = means
        equal = np.isclose(outcomes[1:], outcomes[:-1], rtol=TOLERANCE, atol=0)
        for i in np.flatnonzero(rivals & ~equal):
            return int(fired[first[i]]), int(fired[first[i + 1]])
    return None


def ends_without_delay(net: Net, graph: Graph, condition: Node) -> bool:
    """Return whether a condition can hold and end again before it holds in a tangible marking."""
    from scipy.sparse import coo_array
    from scipy.sparse.csgraph import breadth_first_order

    index = {p.name: i for i, p in enumerate(net.places)}
    names = sorted(places_of(condition))
    rows, inverse = np.unique(
        graph.markings.columns([index[name] for name in names]), axis=0, return_inverse=True
    )
    truth = [evaluate(condition, dict(zip(names, row, strict=True))) != 0 for row in rows.tolist()]
    holds = np.array(truth)[inverse.ravel()]
    unobserved = (graph.vanishing | ~holds)[graph.source]
    source = graph.source[unobserved]
    target = graph.target[unobserved]
    arcs = coo_array((np.ones(len(source)), (source, target)), shape=(len(holds),) * 2)
    reached = breadth_first_order(arcs.tocsr(), 0, return_predecessors=False)
    return bool(np.isin(source[holds[source] & ~holds[target]], reached).any())
