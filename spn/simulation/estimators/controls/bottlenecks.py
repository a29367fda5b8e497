"""The few queues of a large net that cause most of the noise in its measures.

A regression cannot support a weight for every pair of a transition and a queue. Where one station
is far busier than the others, it needs only the weights of that station.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress

import numpy as np

from spn.core.compiled import CompiledNet
from spn.core.errors import SpnError
from spn.core.expr.nodes import places_of
from spn.core.grouping import index_items
from spn.core.measure import Measure, Passage, Quantile, TimeAverage, measure_rewards
from spn.simulation.engines.compiled import CompiledTrajectory

# These values are judgements.
MAX_BOTTLENECKS = 3
MIN_GAP = 3.0  # between the variances of a bottleneck and of any other queue
MIN_VARIANCE = 5.0  # of the busiest queue; with less, a simulation ends soon anyway
OBSERVATIONS = 50  # of the marking, in each stage of a pilot run
# Firings for each queue between two observations. The first stage only shows whether any is busy.
STAGES = (10, 300)
MAX_FIRINGS = 10_000  # between two observations


def find_bottlenecks(
    compiled: CompiledNet, measures: Iterable[Measure], queues: Sequence[str]
) -> list[str]:
    """Return the few `queues` that matter for some measures, or none if many matter.

    A measure of only a few queues needs these. Any other needs those whose lengths vary most.
    """
    measured = [_list_measured(m, compiled, queues) for m in measures]
    local = [names for names in measured if 0 < len(names) <= MAX_BOTTLENECKS]
    if len(local) < len(measured):
        busiest = []
        with suppress(SpnError):  # The simulation itself reports it.
            busiest = _find_busiest(compiled, queues)
        if not busiest:
            return []
        local.append(busiest)
    chosen = list(dict.fromkeys(name for names in local for name in names))
    return chosen if len(chosen) <= MAX_BOTTLENECKS else []


def _list_measured(measure: Measure, compiled: CompiledNet, queues: Sequence[str]) -> list[str]:
    places: set[str] = set()
    for reward in measure_rewards(measure.body, compiled.net):
        match reward:
            case TimeAverage(value=node) | Quantile(value=node) | Passage(condition=node):
                places.update(places_of(node))
    return [name for name in queues if name in places]


def _find_busiest(compiled: CompiledNet, queues: Sequence[str]) -> list[str]:
    """Return the few queues whose lengths vary far more than all others in a pilot run, if any."""
    # A seed of its own keeps the choice independent of the runs that use it.
    engine = CompiledTrajectory(compiled, np.random.default_rng(0))
    index = index_items(p.name for p in compiled.net.places)
    columns = [index[name] for name in queues]
    for firings in STAGES:
        markings = []
        for _ in range(OBSERVATIONS):
            engine.run(min(MAX_FIRINGS, firings * len(queues)), np.inf)
            markings.append(engine.marking)
        variances = np.var(markings, axis=0)[columns]
        if variances.max() < MIN_VARIANCE:
            return []
    order = np.argsort(-variances, kind="stable")[: MAX_BOTTLENECKS + 1]
    gaps = np.flatnonzero(variances[order[:-1]] > MIN_GAP * variances[order[1:]])
    return [queues[k] for k in order[: gaps[-1] + 1]] if len(gaps) else []
