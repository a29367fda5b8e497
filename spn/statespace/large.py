"""Direct construction of large Markov chains, without storing the reachability graph."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from spn.core.compiled import compile_net
from spn.core.expr.nodes import Node
from spn.core.measure import Primitive
from spn.core.net.semantics import Rules
from spn.statespace import batch as many
from spn.statespace.compiled import Explored, Search
from spn.statespace.limits import Watch
from spn.statespace.rewards import Rewards
from spn.statespace.space import Floats, Ints, Limits, Rates, StateSpace
from spn.structural.bounds import bounds


def search(
    r: Rules, distribution: Floats, limits: Limits, *, chain: bool, expressions: Sequence[Node] = ()
) -> Search:
    """Prepare a kernel search, with field widths taken from structural bounds."""
    token_bounds = bounds(r.net).most
    most = [token_bounds.get(p.name, max(1, p.initial)) for p in r.net.places]
    watch = Watch(r, limits, token_bounds)
    return Search(r, compile_net(r.net, expressions), distribution, watch, most, chain=chain)


def chain(
    r: Rules, distribution: Floats, rewards: Sequence[Primitive], limits: Limits
) -> StateSpace | None:
    """Build the chain, eliminating vanishing markings on the fly.

    Returns None if immediates form a loop or one firing leads through too many vanishing markings.
    """
    explored = search(r, distribution, limits, chain=True).run()
    if explored is None:
        return None
    dead, stuck = absorbing(r, explored)
    initial = np.zeros(len(explored.markings))
    initial[explored.starts] = explored.probabilities
    return StateSpace(
        net=r.net,
        markings=explored.markings,
        initial=initial,
        rates=Rates(indptr=explored.indptr, columns=explored.columns, values=explored.values),
        rewards=Rewards(r, explored.markings, rewards, distribution),
        dead=dead,
        stuck=stuck,
        arcs=explored.firings,
        vanishing=None if r.immediates else 0,
    )


def absorbing(r: Rules, explored: Explored) -> tuple[Ints, Ints]:
    """Return the indices of dead states and of stuck states (enabled at speed 0)."""
    terminal = np.flatnonzero(np.diff(explored.indptr) == 0)
    if not len(terminal):
        return terminal, terminal
    clocks = many.clocks(many.batch(r), explored.markings[terminal])
    enabled = clocks.run.sum(axis=1) > 0
    moving = ((clocks.run > 0) & (clocks.rate > 0)).any(axis=1)
    return terminal[~enabled], terminal[enabled & ~moving]
