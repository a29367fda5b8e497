"""Construction of the Markov reward model of an exponential net.

A search from the initial marking finds all reachable ones. A marking is *vanishing* if an immediate
transition is enabled, so that no time passes in it, and *tangible* otherwise. Vanishing markings are
eliminated, which leaves the rates between the tangible ones and the value of each reward in them.
"""

from collections.abc import Mapping, Sequence

import numpy as np

from spn.core.arrays import Floats, Ints, sum_rows
from spn.core.compiled import CompiledNet, compile_net
from spn.core.expr.nodes import (
    COMPARISONS,
    Binary,
    BinaryOp,
    Node,
    Number,
    Tokens,
    children,
    places_of,
)
from spn.core.measure import FiringRate, Reward, TimeAverage
from spn.core.net import semantics
from spn.core.net.model import MAX_TOKENS, Net, transition_index
from spn.core.net.semantics import Rules
from spn.statespace.packing import Markings, pack_markings
from spn.statespace.space import LARGE, Graph, Limits, Rates, StateSpace, compressed
lazy from spn.statespace.batch import tabulate
lazy from spn.statespace.graph import distribution_array, graph_of
lazy from spn.statespace.rewards import Rewards, Sums, reward_value
lazy from spn.statespace.search import Search
lazy from spn.statespace.shapes import compile_shape
lazy from spn.statespace.vanishing import Passages, passages

# Up to this size the whole graph is kept, which also gives the number of vanishing markings.
MAX_GRAPH_STATES = 3_000
MAX_INTERPRETED = 1_000  # markings up to which rewards are evaluated in rational arithmetic
EXACT_OPERATORS = (BinaryOp.ADD, BinaryOp.SUB, BinaryOp.AND, BinaryOp.OR)


def explore(net: Net, rewards: Sequence[Reward] = (), limits: Limits | None = None) -> StateSpace:
    """Build the Markov chain on the tangible markings of an exponential net.

    Parameters
    ----------
    net : Net
        A net whose distributions are all exponential.
    rewards : sequence of Reward, optional
        Rewards whose rate per second is needed in each state.
    limits : Limits, optional
        Maximum number of states and memory.

    Returns
    -------
    StateSpace
        The chain, with vanishing markings eliminated exactly.

    Raises
    ------
    SemanticsError
        If there is a timeless trap or a marking with undefined behaviour.
    AnalysisError
        If the net is unbounded or exceeds the limits.
    """
    limits = limits or Limits()
    compiled = compile_shape(net, rewards)
    rates = distribution_array(net)
    full = Search(net, compiled, rates, limits, eliminate=False)
    if not full.run(MAX_GRAPH_STATES):
        chain = Search(net, compiled, rates, limits, eliminate=True)
        if chain.run():
            return _chain_of(chain, Rewards(compiled, chain.markings, rates))
        del chain
        full.run()
    return state_space_of(net, compiled, graph_of(full), limits)


def _chain_of(search: Search, rewards: Rewards) -> StateSpace:
    """Return the chain of a finished search that has eliminated its vanishing markings."""
    arrays = search.arrays
    arcs = search.arcs
    terminal = np.flatnonzero(arrays["row_lengths"][: search.count] == 0)
    enabled, moving = np.zeros((2, len(terminal)), dtype=np.uint8)
    search.kernel.activity(search.markings.words[terminal], enabled, moving)
    initial = np.zeros(search.count)
    initial[: len(search.initial)] = search.initial
    return StateSpace(
        net=search.net,
        markings=search.markings,
        initial=initial,
        rates=Rates(
            indptr=search.indptr(),
            columns=arrays["targets"][:arcs],
            values=arrays["weights"][:arcs],
        ),
        rewards=rewards,
        dead=terminal[enabled == 0],
        stuck=terminal[enabled > moving],
        arcs=search.kernel.progress()["firings"],
        vanishing=None if search.rules.immediates else 0,
    )


def state_space_of(net: Net, compiled: CompiledNet, graph: Graph, limits: Limits) -> StateSpace:
    """Eliminate the vanishing markings of a reachability graph, for the compiled rewards."""
    r = semantics.rules(net)
    firing = [p for p in compiled.rewards if isinstance(p, FiringRate)]
    values = firing_values(r, graph, firing)
    passing = passages(r, graph, values, limits.memory)
    number = np.cumsum(~graph.vanishing) - 1  # graph index -> index among the tangible states
    tangible = np.flatnonzero(~graph.vanishing)
    markings = graph.markings.rows(tangible)
    timed = np.flatnonzero(~graph.vanishing[graph.source])
    dead, stuck = absorbing(
        r, markings, np.bincount(number[graph.source[timed]], minlength=len(tangible))
    )
    reward_rates: dict[Reward, Floats] = dict(
        zip(
            firing,
            _firing_rates(graph, timed, number, values, passing, len(tangible)).T,
            strict=True,
        )
    )
    others = [p for p in compiled.rewards if not isinstance(p, FiringRate)]
    inside = _evaluate_in_states(compiled, markings, others)
    return StateSpace(
        net=net,
        markings=markings,
        initial=initial_distribution(passing, number, len(tangible)),
        rates=_rates(graph, timed, passing, number, len(tangible)),
        rewards=Sums(
            {p: (reward_rates if p in reward_rates else inside, (p,)) for p in compiled.rewards}
        ),
        dead=dead,
        stuck=stuck,
        arcs=len(timed),
        vanishing=int(graph.vanishing.sum()),
    )


def _rates(graph: Graph, timed: Ints, passing: Passages, number: Ints, n: int) -> Rates:
    """Sum the direct rates between tangible states and those through vanishing states."""
    position, ends, probability = passing.list_outcomes(graph.target[timed])
    arcs = timed[position]
    return compressed(n, number[graph.source[arcs]], number[ends], graph.weight[arcs] * probability)


def initial_distribution(passing: Passages, number: Ints, n: int) -> Floats:
    """Return the distribution of the first tangible marking, of shape (n,)."""
    _, ends, probability = passing.list_outcomes(np.array([0]))
    initial = np.zeros(n)
    initial[number[ends]] = probability
    return initial


# --- rewards --------------------------------------------------------------------------------------


def firing_values(r: Rules, graph: Graph, firing: Sequence[FiringRate]) -> Floats:
    """Return the impulse rewards, shape (arcs, rewards), evaluated in each arc's source."""
    index = transition_index(r.net)
    values = np.zeros((len(graph.source), len(firing)))
    for column, reward in enumerate(firing):
        at = np.flatnonzero(graph.transition == index[reward.transition])
        values[at, column] = expression_values(r, reward.value, graph.markings[graph.source[at]])
    return values


def _firing_rates(
    graph: Graph, timed: Ints, number: Ints, values: Floats, passing: Passages, n: int
) -> Floats:
    """Return reward rates, shape (states, rewards), including ensuing immediate firings."""
    per_firing = values[timed] + passing.rewards[graph.target[timed]]
    source = number[graph.source[timed]]
    return sum_rows(per_firing, graph.weight[timed], source, n)


def expression_values(r: Rules, node: Node, markings: Ints | Markings) -> Floats:
    """Evaluate an expression in each marking, with NaN where it is undefined."""
    read = {p: r.places[p] for p in places_of(node)}
    return tabulate(
        markings,
        sorted(read.values()),
        lambda m: reward_value(node, {p: m[k] for p, k in read.items()}),
    )


def state_rewards(
    net: Net, markings: Ints | Markings, rewards: Sequence[Reward]
) -> Mapping[Reward, Floats]:
    """Evaluate rate rewards in each tangible marking, lazily for large packed sets.

    Raises TypeError for a firing rate, which does not depend on the marking alone.
    """
    if any(isinstance(p, FiringRate) for p in rewards):
        raise TypeError("a firing rate is not a state reward")
    packed = markings if isinstance(markings, Markings) else pack_markings(markings)
    return _evaluate_in_states(compile_net(net, list(dict.fromkeys(rewards))), packed, rewards)


def _evaluate_in_states(
    compiled: CompiledNet, markings: Markings, rewards: Sequence[Reward]
) -> Mapping[Reward, Floats]:
    lazy = Rewards(compiled, markings, np.zeros(len(compiled.net.transitions)))
    if len(markings) > LARGE:
        return lazy
    is_small = len(markings) <= MAX_INTERPRETED
    return {
        p: expression_values(semantics.rules(compiled.net), p.value, markings)
        if is_small and isinstance(p, TimeAverage) and not _only_counts(p.value)
        else lazy[p]
        for p in rewards
    }


def _only_counts(node: Node) -> bool:
    """Return whether an expression only adds and compares token counts, which floats do exactly."""
    match node:
        case Number(value=number):
            return -MAX_TOKENS <= number <= MAX_TOKENS and number == int(number)
        case Binary(op=op) if op in COMPARISONS or op in EXACT_OPERATORS:
            return all(map(_only_counts, children(node)))
    return isinstance(node, Tokens)


def absorbing(r: Rules, markings: Markings, firings: Ints) -> tuple[Ints, Ints]:
    """Return the indices of dead states and of stuck states (enabled at speed 0)."""
    terminal = np.flatnonzero(firings == 0)
    dead = np.array(
        [semantics.is_dead(r, tuple(markings[i].tolist())) for i in terminal.tolist()], dtype=bool
    )
    return terminal[dead], terminal[~dead]
