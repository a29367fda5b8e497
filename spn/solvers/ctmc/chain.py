"""Construction of the CTMC of a net, with phase expansion."""

from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import replace
from itertools import chain

from spn.core.arrays import Floats, Ints
from spn.core.immutable import immutable
from spn.core.measure import FiringRate, Reward
from spn.core.net.model import Net, name_tokens
from spn.core.net.phase_expansion import Expansion, expand, skeleton
from spn.solvers.recurrent_classes import marking_set
from spn.statespace import Limits, StateSpace, explore
from spn.statespace.explore import state_rewards
from spn.statespace.graph import explore_graph
from spn.statespace.rewards import Sums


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
    """

    space: StateSpace
    rewards: Mapping[Reward, Floats]
    phases: Mapping[str, int]
    shown: Callable[[int], dict[str, int]]
    markings: Callable[[Ints], Hashable]


def state_space(net: Net, requested: Sequence[Reward], limits: Limits) -> Explored:
    """Build the CTMC of a net and evaluate rewards in its states.

    The unexpanded net is explored first, so that errors refer to it.
    """
    expansion = expand(net)
    if expansion.phases:
        explore_graph(skeleton(net), limits)
        limits = replace(limits, bounded=True)
    firing = {p: _completions(expansion, p) for p in requested if isinstance(p, FiringRate)}
    counted = list(chain.from_iterable(firing.values()))
    others = [p for p in requested if not isinstance(p, FiringRate)]
    space = explore(expansion.net, counted if expansion.phases else [*counted, *others], limits)
    own = space.markings.first(len(net.places))
    # Enabling and speeds do not depend on the distributions.
    inside = state_rewards(skeleton(net), own, others) if expansion.phases else space.rewards
    rewards = Sums(
        {p: (space.rewards, parts) for p, parts in firing.items()}
        | {p: (inside, (p,)) for p in others}
    )
    return Explored(
        space=space,
        rewards=rewards,
        phases=expansion.phases,
        shown=lambda i: name_tokens(net, own[i].tolist()),
        markings=lambda states: marking_set(own[states]),
    )


def _completions(expansion: Expansion, p: FiringRate) -> list[FiringRate]:
    """Return the firing rates of the expanded net that sum to `p`."""
    return [
        FiringRate(t, p.value) for t in expansion.completions.get(p.transition, (p.transition,))
    ]
