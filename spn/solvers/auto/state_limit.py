"""The largest Markov chain that the automatic method builds before it simulates instead."""

import math
from dataclasses import replace

from spn.core import budget
from spn.core.net.check import MAX_COUNT
from spn.core.net.model import Net, cached_by_net
from spn.solvers.ctmc.solver import CTMCSolver
from spn.statespace.shapes import find_shape
from spn.statespace.space import Limits
from spn.structural.bounds import bounds

# Costs of exploration and stationary solution together, rounded up from docs/benchmarks.md.
STATES_PER_SECOND = 100_000
BYTES_PER_STATE = 500
DEFAULT_SECONDS = 60.0
MIN_STATES = 50_000  # cheaper than starting the simulator
OVERESTIMATE = 10  # factor by which `estimate_markings` may exceed the limit of a promising net
SPECULATIVE_DIVISOR = 3  # a net that is not expected to fit gets this much less time
HOPELESS = 1e24  # estimated markings; by judgement, the estimate is rarely that far off
USUAL_PLACES = 50  # up to which the costs above hold
EXPLORATION_SHARE = 0.5  # of that time; the rest is for the solution
MIN_EXPLORATION_SECONDS = 2.0


class SpeculativeCTMCSolver(CTMCSolver):
    """The CTMC method for a net that is not expected to fit, with a limit on its exploration.

    A limit on the states is not enough, because a state of a net with hundreds of replicas takes a
    hundred times as long as ``STATES_PER_SECOND`` assumes.
    """

    def limits(self) -> Limits:
        """Return the limits for state-space exploration."""
        seconds = EXPLORATION_SHARE * _or_default(budget.granted() / 2) / SPECULATIVE_DIVISOR
        work = max(MIN_EXPLORATION_SECONDS, seconds) * budget.WORK_PER_SECOND
        return replace(super().limits(), work=work)


def limit_chain_solver(net: Net, phases: float) -> CTMCSolver:
    """Return the CTMC method with the limits for a net that has `phases` states per marking."""
    seconds = budget.granted() / 2
    net = find_shape(net)  # Its bounds may be known already.
    solver_type = CTMCSolver if _may_fit(net, seconds, phases) else SpeculativeCTMCSolver
    return solver_type(max_states=state_limit(net, seconds, phases))


def state_limit(net: Net, seconds: float | None = None, phases: float = 1) -> int:
    """Return the number of states that can be solved in the available time and memory.

    An exploration that hits the limit is wasted, so the full time is granted only to nets whose
    invariants suggest that they fit. If they are very far from fitting, the limit also allows for the
    cost of storing markings with many places.

    Parameters
    ----------
    net : Net
        The net.
    seconds : float, optional
        Time budget, 60 s by default.
    phases : float
        Estimated number of states per marking.
    """
    states = STATES_PER_SECOND * _or_default(seconds)
    width = 1.0
    if not _may_fit(net, seconds, phases):
        states /= SPECULATIVE_DIVISOR
        if estimate_markings(net) > HOPELESS:
            width = max(1.0, len(net.places) / USUAL_PLACES)
    return int(max(MIN_STATES, min(states, Limits().memory / BYTES_PER_STATE)) / width)


def _or_default(seconds: float | None) -> float:
    return seconds if seconds is not None and math.isfinite(seconds) else DEFAULT_SECONDS


def _may_fit(net: Net, seconds: float | None, phases: float) -> bool:
    states = STATES_PER_SECOND * _or_default(seconds)
    return phases <= OVERESTIMATE * states / estimate_markings(net)


@cached_by_net
def estimate_markings(net: Net) -> float:
    """Estimate the number of markings from place invariants; infinite if a place has no bound."""
    structure = bounds(net)
    free = {p.name for p in net.places}
    if any(structure.most.get(p, math.inf) > MAX_COUNT for p in free):
        return math.inf
    markings = 1.0
    for flow in structure.flows:
        if places := free & flow.weights.keys():
            tokens = max(structure.most[p] for p in places)
            markings *= math.prod((tokens + k) / k for k in range(1, len(places)))
            free -= places
    return markings * math.prod(structure.most[p] + 1.0 for p in free)
