"""Whether chance can change the result of a run."""

from collections.abc import Iterable

from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.leaves import leaves
from spn.core.distributions.replay import get_replay
from spn.core.expr.nodes import places_of
from spn.core.measure import FiringRate, Reward
from spn.core.net.model import Net, Timed, timed_transitions
from spn.core.net.replays import list_replays
from spn.routes.arcs import find_producers
from spn.routes.jobs.route import JobRoute
from spn.structural.replicas.fusion import is_persistent


def is_random(t: Timed) -> bool:
    """Return whether the work of a transition is neither constant nor replayed."""
    first, *others = (x.distribution for x in leaves(t.distribution))
    return bool(others) or not (isinstance(first, Deterministic) or get_replay(first))


def has_random_delays(net: Net) -> bool:
    """Return whether that holds for any transition."""
    return any(map(is_random, timed_transitions(net)))


def has_only_harmless_ties(net: Net, routes: Iterable[JobRoute], rewards: Iterable[Reward]) -> bool:
    """Return whether chance only orders simultaneous firings, and no measure depends on that.

    Without conflicts, the times of all firings are the same in any order. The jobs are too,
    unless they come into one place by several transitions.
    """
    if has_random_delays(net) or not is_persistent(net):
        return False
    producers = find_producers(net)
    return not (
        any(x.position == "shared" for _, x in list_replays(net))  # They compete for its rows.
        or any(
            t.transfer or t.timer or places_of(t.speed * t.scale) for t in timed_transitions(net)
        )
        or any(len(producers.get(place, ())) > 1 for x in routes for place in x.places)
        or any(isinstance(x, FiringRate) and places_of(x.value) for x in rewards)
    )
