"""Two ways to decide a limit on the staleness of the gradients in one net.

A net that counts the staleness turns the limit into a condition on markings. If several gradients
are under way at once, that count is only an upper bound, but a simulation can still refute the limit.
"""

import math
from collections import defaultdict
from dataclasses import replace

import numpy as np

from spn.core import budget
from spn.core.arrays import Floats
from spn.core.compiled.clocks import clockwork
from spn.core.errors import AnalysisError
from spn.core.expr.nodes import Node, Tokens, call, equal
from spn.core.measure import Staleness
from spn.core.net.model import FLUSH, OUTPUT, Arc, Net, Place
from spn.core.result import Verdict
from spn.routes.gradients.flow import find_obstacle, trace_gradients
from spn.routes.gradients.paths import Gradients, Route
from spn.routes.gradients.stamps import has_levels_of_updates
from spn.solvers.verification.properties import get_count, perturb_delays
from spn.statespace.properties import COMPILE_WORK, Exploration, Findings, Pending
lazy from spn.simulation.control import Control
lazy from spn.simulation.estimators.staleness import sample_staleness

SAMPLING_WORK = 50_000  # for the firings of one run

# These names contain spaces, so they differ from the usual names in a model file.
AGE = "updates since the read"
EXCESS = "staleness of a gradient"
LEFT_WAITING = "left waiting"


def add_age_counter(gradients: Gradients, route: Route, limit: int) -> Net:
    """Return the net with three more places, which do not affect its behaviour.

    AGE counts the updates since a route was last empty, up to ``limit + 1``. That is the staleness
    of its gradient, or an upper bound if it holds several. EXCESS keeps the first staleness above
    the limit. LEFT_WAITING is marked once an update leaves a gradient waiting after the route.
    """
    net = gradients.net
    added = defaultdict[str, list[Arc]](list)

    def record_once(t: str, place: str, value: Node) -> None:
        added[t].append(Arc(kind=OUTPUT, place=place, multiplicity=equal(Tokens(place), 0) * value))

    updates = gradients.list_updates(route)
    for t in updates:
        record_once(t, LEFT_WAITING, gradients.count_left_waiting(t) > 0)
    if gradients.is_queue(route):
        for t in updates:
            behind = gradients.count_overtaken(route, t)
            record_once(t, EXCESS, (behind > limit) * behind)
    else:
        age = Tokens(AGE)
        for t in gradients.list_takers(route):
            record_once(t, EXCESS, ((Tokens(route.end) > 0) & (age > limit)) * age)
        for t in {*updates, *route.exits}:
            remains = gradients.count(route) > gradients.count_removed(route, t)
            new_age: Node = age
            if t in updates:
                remains = gradients.count_overtaken(route, t) > 0
                new_age = call("min", age + 1, limit + 1)
            added[t].append(Arc(kind=FLUSH, place=AGE))
            added[t].append(Arc(kind=OUTPUT, place=AGE, multiplicity=remains * new_age))
    return replace(
        net,
        places=(*net.places, *(Place(name=name) for name in (AGE, EXCESS, LEFT_WAITING))),
        transitions=tuple(replace(t, arcs=(*t.arcs, *added[t.name])) for t in net.transitions),
    )


def refute_by_simulation(exploration: Exploration, properties: Pending) -> Findings:
    """Refute ``max_staleness`` if a short run with a fixed seed applies an older gradient.

    Nothing is claimed unless it is clear which tokens are gradients, and which firings are updates.
    """
    net = exploration.net
    if find_obstacle(net) or has_levels_of_updates(trace_gradients(net).graph):
        return
    try:
        staleness = sample_own_staleness(net)
    except AnalysisError:  # The run has outgrown the simulator, or has applied a gradient twice.
        return
    for i, p in properties.items():
        if n_older := np.count_nonzero(staleness > get_count(p)):
            reason = (
                f"in a simulated run, {n_older:,} of {len(staleness):,} applied gradients exceeded "
                f"the limit, with a staleness of up to {staleness.max():.0f}"
            )
            yield i, Verdict(holds=False, reason=reason, untimed=False)


def sample_own_staleness(net: Net) -> Floats:
    """Return the staleness of the gradients in a run that the delays allow.

    The simulator rounds some constant delays, which could change the winner of a tie. The run is
    then made with slightly longer and with slightly shorter delays, and the milder one counts.
    """
    inexact = frozenset(clockwork(net).inexact)
    variants = [perturb_delays(net, inexact, sign) for sign in (1, -1)] if inexact else [net]
    samples = []
    for variant in variants:
        budget.spend(SAMPLING_WORK + COMPILE_WORK * len(net.transitions))
        control = Control(n_jobs=1, max_seconds=budget.remaining(), max_firings=math.inf)
        samples.append(sample_staleness(variant, Staleness(), 0, control))
    budget.check()
    return min(samples, key=lambda sample: sample.max(initial=0))
