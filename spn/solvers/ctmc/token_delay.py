"""The exact distribution of a token's delay between two transitions.

The delay is a first-passage time in a net with one tagged token (:mod:`spn.core.net.tagged`).
Before tagging, that net has the same states as the original. The stationary flow along the tagging
arcs therefore gives the initial distribution.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

import numpy as np

from spn.core.arrays import Floats, number_members
from spn.core.errors import Diagnostic, NotApplicableError
from spn.core.grouping import index_items
from spn.core.measure import Delay, Special
from spn.core.net.model import Net, immediate_transitions, place_index, timed_transitions
from spn.core.net.phase_expansion import expand
from spn.routes.jobs.delays import find_path, is_mean
from spn.solvers.ctmc.queries import QueryResults
from spn.solvers.markov import LongRun
from spn.statespace import Limits, StateSpace, explore
from spn.statespace.space import compressed
lazy from spn.core.net.absorbing import make_absorbing
lazy from spn.core.net.tagged import TaggedNet, tag_token
lazy from spn.routes.jobs.token_path import RoundPath
lazy from spn.solvers.markov.passage import Passage

ADVICE = "simulate, or measure the mean"


def check_delays(net: Net, queries: Iterable[Special]) -> Iterator[Diagnostic]:
    """Reject the delays that tagging cannot follow, although their jobs keep their order."""
    immediate = {t.name for t in immediate_transitions(net)}
    pooled = {t.name for t in timed_transitions(net) if t.servers != 1}
    for q in queries:
        if not isinstance(q, Delay) or is_mean(q):
            continue
        path = find_path(net, q)
        if not immediate.isdisjoint(q.starts) and not (path and path.holds_one_token):
            yield _explain_immediate_start(q)
        elif isinstance(path, RoundPath) and not pooled.isdisjoint(q.ends):
            # The arc that takes the tag would leave the transition only one server.
            message = "the exact method does not follow a quorum that ends at several servers"
            yield Diagnostic(code="E0627", message=message, span=q.span, help=ADVICE)


def _explain_immediate_start(delay: Delay) -> Diagnostic:
    """Return the reason for jobs that may start together, of which the first is tagged too often."""
    message = (
        f"the exact method does not follow the tokens that {delay.starts[0]}, an immediate "
        "transition, brings"
    )
    return Diagnostic(code="E0627", message=message, span=delay.span, help=ADVICE)


def solve_delays(
    queries: Sequence[Delay],
    net: Net,
    untagged: StateSpace,
    steady_state: LongRun,
    results: QueryResults,
    limits: Limits,
    tolerance: float,
) -> None:
    """Evaluate delay probabilities and quantiles for one pair of transitions.

    `untagged` is the chain of the net, and `steady_state` its solution. The values are stored in
    `results`. The caller must have checked that tokens pass from the first transition to the second
    in FIFO order.
    """
    (first,) = queries[0].starts
    (second,) = queries[0].ends
    path = find_path(net, queries[0])
    assert path is not None
    tagged = tag_token(net, first, second, path.held)
    limits = replace(limits, bounded=True)  # The tag does not add to the tokens of `untagged`.
    space = explore(expand(make_absorbing(tagged.net, tagged.over)).net, [], limits)
    chain, has_arrivals = _passage(space, tagged, untagged, steady_state.pi, tolerance)
    # Even on a path for one job, a second can start in the same instant if the first takes no time.
    if any(t.name == first for t in immediate_transitions(net)) and chain.within(0.0) > 0:
        raise NotApplicableError(_explain_immediate_start(queries[0]))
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
