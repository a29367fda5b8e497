"""Weights from the time that running clocks have left, which the marking does not show.

A delay is drawn when its clock starts, so the simulator knows beforehand when it will end. Two kinds
of net depend on that more than on their marking:

- A failure during a repair stops a redundant system for the rest of that repair. Weighted by that
  rest, the control of the failure replaces each outage by its expectation given the repair. This is
  conditional Monte Carlo, and leaves only the noise of the far more frequent repairs.
- A pool of many servers builds up a queue after its jobs happen to have much work left.
"""

import math
from collections.abc import Iterator, Mapping, Sequence

from spn.core.compiled.controls import ExcessWork, Source, Weight
from spn.core.expr.nodes import Node, Number, Tokens, call, exact
from spn.core.net.model import INPUT, Net, find_arc_places, index_timed_transitions
from spn.structural.bounds import bounds

# These values are judgements.
MAX_REPAIR_SHARE = 0.1  # of the mean time to the failure
MAX_PAIRS = 32  # of a failure and a repair; each is visited at every event
MIN_POOL = 8  # servers; with fewer, the length of the queue says nearly as much
KNOTS = (-2, 0)  # at which a weight begins to rise, in square roots of the servers from a full pool


def find_repairs(net: Net, failures: Mapping[int, Source]) -> list[tuple[int, int]]:
    """Return the pairs of a rare exponential transition and one with much shorter delays."""
    means = {i: t.distribution.mean() for i, t in index_timed_transitions(net).items()}
    pairs = [
        (i, repair)
        for i, source in failures.items()
        for repair, mean in means.items()
        if repair != i and 0 < source.rate * mean < MAX_REPAIR_SHARE
    ]
    return pairs if len(pairs) <= MAX_PAIRS else []


def weigh_pools(
    net: Net, sources: Mapping[int, Source], nearest: Mapping[int, Sequence[Node]]
) -> Iterator[tuple[Node, list[Weight]]]:
    """Yield the queue of each large pool, with the weights for the sources that are `nearest` to it."""
    most = bounds(net).most
    for i, t in index_timed_transitions(net).items():
        inputs = find_arc_places(t, INPUT)
        if i not in nearest or sources[i].count or len(inputs) != 1:
            continue
        (place,) = inputs
        servers = min(float(t.servers), most.get(place, math.inf))
        if not MIN_POOL <= servers < math.inf:
            continue
        queues = (
            x for x in nearest[i] if isinstance(x, Tokens) and most.get(x.place, math.inf) > servers
        )
        if (queue := next(queues, None)) is None:
            continue
        waiting = call("max", queue - int(servers), 0) if queue.place == place else queue
        full = servers * (1 + sources[i].variance) / 2  # by the mean residual life
        offsets = (waiting - Number(exact(round(full + k * math.sqrt(servers)))) for k in KNOTS)
        yield queue, [waiting, *(ExcessWork(t.name, offset) for offset in offsets)]
