"""Construction of the CTMC of a net, with phase expansion and lumping of replicas."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import field, replace
from itertools import chain

import numpy as np

from spn.core.arrays import Floats, Ints
from spn.core.errors import LimitExceededError, SpnError
from spn.core.expr.nodes import Atom, Binary, BinaryOp, Node, Unary, UnaryOp, walk
from spn.core.immutable import immutable
from spn.core.measure import FiringRate, Reward, ratio
from spn.core.net.model import Marking, Net
from spn.core.net.phase_expansion import Expansion, expand, skeleton
from spn.solvers.recurrent_classes import marking_set
from spn.statespace import Limits, StateSpace, explore
from spn.statespace.explore import state_rewards
from spn.statespace.graph import explore_graph
from spn.statespace.rewards import Sums
from spn.statespace.search import CoveredError
from spn.structural.replicas.groups import Group
from spn.structural.replicas.images import TooManyImagesError
from spn.structural.replicas.reduce import (
    Reduction,
    describe_reduction,
    marking_keys,
    reduction,
    stands_for,
    unfolded,
)

MAX_RETRY_STATES = 20_000  # for reproducing an error in the unlumped net
MAX_COUNTED_STATES = 20_000  # largest lumped chain whose unlumped states are counted


@immutable(kw_only=True)
class Explored:
    """A CTMC with its rewards.

    Attributes
    ----------
    rewards : mapping
        The rate of each reward, per second, in each state.
    shown : callable
        Maps a state to the non-empty places of the original net.
    markings : callable
        Maps states to a comparable set of markings.
    averaged : frozenset
        Rewards that lumping has replaced by their mean over the replicas.
    alike : mapping
        Maps each reward to the first one with the same vector.
    """

    space: StateSpace
    rewards: Mapping[Reward, Floats]
    phases: Mapping[str, int]
    shown: Callable[[int], dict[str, int]]
    markings: Callable[[Ints], Hashable]
    averaged: frozenset[Reward] = frozenset()
    alike: Mapping[Reward, Reward] = field(default_factory=dict)
    stands_for: int = 0
    notes: tuple[str, ...] = field(default=())


def state_space(
    net: Net, requested: Sequence[Reward], limits: Limits, groups: Sequence[Group] = ()
) -> Explored:
    """Build the CTMC of a net and evaluate rewards in its states.

    The chain is lumped by `groups`, which must be symmetries of both net and rewards. Errors are
    reproduced in the unlumped net, so that they use the names of the model.
    """
    if not groups:
        return _build_unlumped(net, requested, limits)
    try:
        return _build_lumped(net, requested, limits, groups)
    except TooManyImagesError:
        return _build_unlumped(net, requested, limits)
    except LimitExceededError:
        raise
    except (CoveredError, SpnError) as error:
        return _retry_unlumped(net, requested, limits, error)


def _retry_unlumped(
    net: Net, requested: Sequence[Reward], limits: Limits, first: CoveredError | SpnError
) -> Explored:
    """Reproduce an error without lumping, or raise `first` if the net is too large."""
    try:
        return _build_unlumped(
            net, requested, replace(limits, states=min(limits.states, MAX_RETRY_STATES))
        )
    except LimitExceededError:
        if isinstance(first, SpnError):
            raise first from None
        raise


def _build_unlumped(net: Net, requested: Sequence[Reward], limits: Limits) -> Explored:
    """Build the chain. The unexpanded net is explored first, so that errors refer to it."""
    expansion = expand(net)
    if expansion.phases:
        explore_graph(skeleton(net), limits)
        limits = replace(limits, bounded=True)
    firing = {p: _completions(expansion, p) for p in requested if isinstance(p, FiringRate)}
    space = explore(expansion.net, list(chain.from_iterable(firing.values())), limits)
    own = space.markings.first(len(net.places))
    others = [p for p in requested if not isinstance(p, FiringRate)]
    # Enabling and speeds do not depend on the distributions.
    inside = state_rewards(skeleton(net) if expansion.phases else net, own, others)
    rewards = Sums(
        {p: (space.rewards, parts) for p, parts in firing.items()}
        | {p: (inside, (p,)) for p in others}
    )
    return Explored(
        space=space,
        rewards=rewards,
        phases=expansion.phases,
        shown=lambda i: _non_empty(net, tuple(own[i].tolist())),
        markings=lambda states: marking_set(own[states]),
    )


def _non_empty(net: Net, marking: Marking) -> dict[str, int]:
    return {p.name: k for p, k in zip(net.places, marking, strict=True) if k}


def _completions(expansion: Expansion, p: FiringRate) -> list[FiringRate]:
    """Return the firing rates of the expanded net that sum to `p`."""
    return [
        FiringRate(t, p.value) for t in expansion.completions.get(p.transition, (p.transition,))
    ]


# --- lumped ---------------------------------------------------------------------------------------


def _build_lumped(
    net: Net, requested: Sequence[Reward], limits: Limits, groups: Sequence[Group]
) -> Explored:
    expansion = expand(net)
    parts: dict[Reward, list[Reward]] = {
        p: list(_completions(expansion, p)) if isinstance(p, FiringRate) else [p] for p in requested
    }
    reduced = reduction(net, expansion, groups, chain.from_iterable(parts.values()))
    terms = {p: tuple(t for q in below for t in reduced.terms[q]) for p, below in parts.items()}
    space = explore(
        reduced.net,
        list(dict.fromkeys(q for t in terms.values() for _, q in t)),
        limits,
        canonical=reduced.canonical,
    )
    first: dict[frozenset[tuple[tuple[float, Reward], int]], Reward] = {}
    alike = {
        p: first.setdefault(frozenset(Counter(weighted).items()), p)
        for p, weighted in terms.items()
    }
    own = {p: _weighted_sum(terms[p], space) for p in first.values()}
    return Explored(
        space=space,
        rewards={p: own[alike[p]] for p in terms},
        alike=alike,
        phases=expansion.phases,
        shown=lambda i: unfolded(reduced, net, tuple(space.markings[i].tolist())),
        markings=lambda states: frozenset(marking_keys(reduced, net, space.markings[states])),
        averaged=frozenset(
            p for p, below in parts.items() if any(q in reduced.averaged for q in below)
        ),
        stands_for=_count_unlumped(reduced, space),
        notes=(*describe_reduction(reduced), *reduced.notes),
    )


def _weighted_sum(terms: Sequence[tuple[float, Reward]], space: StateSpace) -> Floats:
    """Return a weighted sum of reward vectors."""
    total = np.zeros(space.n)
    for f, q in terms:
        total += space.rewards[q] if f == 1.0 else f * space.rewards[q]
    return total


def _count_unlumped(reduced: Reduction, space: StateSpace) -> int:
    return (
        stands_for(reduced, np.asarray(space.markings))
        if space.n <= MAX_COUNTED_STATES and not reduced.orbits
        else 0
    )


def linear_in(body: Node, net: Net, averaged: frozenset[Reward]) -> bool:
    """Return whether a measure is linear in the rewards that lumping averages.

    Only then is its value per recurrent class valid: lumping merges classes that are permutations
    of each other, and a sum over replicas is the same in all of them.
    """

    def free(node: Node) -> bool:
        ratios = [ratio(n, net) for n in walk(node) if isinstance(n, Atom)]
        return not any(
            p in averaged for r in ratios for p in (*r.numerators, *(r.denominators or ()))
        )

    if not averaged or free(body):
        return True
    match body:
        case Binary(op=BinaryOp.ADD | BinaryOp.SUB, left=a, right=b):
            return linear_in(a, net, averaged) and linear_in(b, net, averaged)
        case Binary(op=BinaryOp.MUL, left=a, right=b):
            return (free(a) and linear_in(b, net, averaged)) or (
                free(b) and linear_in(a, net, averaged)
            )
        case Binary(op=BinaryOp.DIV, left=a, right=b):
            return free(b) and linear_in(a, net, averaged)
        case Unary(op=UnaryOp.NEGATE, operand=x):
            return linear_in(x, net, averaged)
        case Atom():
            return ratio(body, net).denominators is None
    return False
