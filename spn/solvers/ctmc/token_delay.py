"""The exact distribution of a token's delay between two transitions.

The delay is a first-passage time in a net with one tagged token (:mod:`spn.core.net.tagged`).
Before tagging, that net has the same states as the original. The stationary flow along the tagging
arcs therefore gives the initial distribution.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

import numpy as np

from spn.core.arrays import Floats, number_members
from spn.core.errors import Diagnostic
from spn.core.grouping import index_items
from spn.core.measure import Delay, Special
from spn.core.net.absorbing import make_absorbing
from spn.core.net.model import Net, immediate_transitions, place_index
from spn.core.net.phase_expansion import expand
from spn.core.net.tagged import TaggedNet, tag_token
from spn.routes.jobs.delays import is_mean
from spn.routes.jobs.token_path import find_token_path
from spn.solvers.ctmc.queries import QueryResults
from spn.solvers.markov import long_run
from spn.solvers.markov.passage import Passage
from spn.statespace import Limits, StateSpace, explore
from spn.statespace.space import compressed


def check_delays(net: Net, queries: Iterable[Special]) -> Iterator[Diagnostic]:
    """Reject delays that start at an immediate transition, where tokens may arrive together."""
    immediate = {t.name for t in immediate_transitions(net)}
    for q in queries:
        if isinstance(q, Delay) and not is_mean(q) and not immediate.isdisjoint(q.starts):
            yield Diagnostic(
                code="E0627",
                message=f"the exact method does not follow the tokens that {q.starts[0]}, an "
                "immediate transition, brings",
                span=q.span,
                help="simulate, or measure the mean",
            )


def solve_delays(
    queries: Sequence[Delay], net: Net, results: QueryResults, limits: Limits, tolerance: float
) -> None:
    """Evaluate delay probabilities and quantiles for one pair of transitions.

    The values are stored in `results`. The caller must have checked that tokens pass from the
    first transition to the second in FIFO order.
    """
    (first,) = queries[0].starts
    (second,) = queries[0].ends
    tagged = tag_token(net, first, second, find_token_path(net, (first,), (second,)).held)
    untagged = explore(expand(net).net, [], limits)
    steady_state = long_run(untagged.rates, untagged.initial, tolerance)
    space = explore(expand(make_absorbing(tagged.net, tagged.over)).net, [], limits)
    chain, has_arrivals = _passage(space, tagged, untagged, steady_state.pi, tolerance)
    results.record_accuracy(steady_state.residual, steady_state.converged)
    for q in queries:
        if not has_arrivals:
            results.values[q] = np.nan
        else:
            results.values[q] = (
                chain.within(float(q.within))
                if q.within is not None
                else chain.quantile(q.quantile or 0.0)
            )
    results.record_accuracy(chain.residual, chain.converged)
    results.methods.append("a token followed")
    results.methods.extend(chain.methods)


def _passage(
    space: StateSpace, tagged: TaggedNet, untagged: StateSpace, pi: Floats, tolerance: float
) -> tuple[Passage, bool]:
    """Return the first-passage problem of the tagged token, and whether any token arrives.

    `pi` is the stationary distribution of `untagged`. The place ``tagged.free`` is marked until a
    token is tagged. ``tagged.ahead`` then counts that token and those in front of it, so the
    passage ends when this place is empty.
    """
    columns = place_index(space.net)
    markings = np.asarray(space.markings)
    free = markings[:, columns[tagged.free]]
    ahead = markings[:, columns[tagged.ahead]]
    index = index_items(map(tuple, np.asarray(untagged.markings).tolist()))
    own = markings[:, [columns[p.name] for p in untagged.net.places]]
    before = np.flatnonzero(free == 1)
    weight = np.zeros(space.n)
    weight[before] = [pi[index[tuple(m)]] for m in own[before].tolist()]
    sources = space.rates.sources()
    begins = (free[sources] == 1) & (free[space.rates.columns] == 0)
    arrivals = np.bincount(
        space.rates.columns[begins], (weight[sources] * space.rates.values)[begins], space.n
    )
    inside = np.flatnonzero(free == 0)
    number = number_members(inside, space.n)
    on = free[sources] == 0
    rates = compressed(
        len(inside), number[sources[on]], number[space.rates.columns[on]], space.rates.values[on]
    )
    total = float(arrivals.sum())
    initial = (
        arrivals[inside] / total if total > 0 else np.full(len(inside), 1 / max(1, len(inside)))
    )
    return Passage(rates, initial, ahead[inside] == 0, tolerance), total > 0
