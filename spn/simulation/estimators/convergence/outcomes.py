"""The long-run behaviours into which the start of a net can lead, however improbable they are."""

from __future__ import annotations

import math
from collections.abc import Hashable, Sequence
from contextlib import suppress

import numpy as np

from spn.core.compiled import compile_net
from spn.core.compiled.dependency import changed_places
from spn.core.errors import SpnError
from spn.core.measure import Reward
from spn.core.net.model import Marking, with_marking
from spn.simulation.engines.protocol import Floats, StopReason
from spn.simulation.estimators.convergence.facts import MAX_PILOTED, PATIENCE, NetFacts
from spn.simulation.estimators.pilots import WARM_UP, average_parts, start_pilot
from spn.statespace.extremes import favour_extremes

VARIANTS, RUNS = 9, 16  # nets that favour extremes, and short runs of each
PARTS = 8  # averages of a pilot; noise alone puts them in ascending order once in 8! times


def find_outcomes(facts: NetFacts) -> list[Marking]:
    """Return reachable markings that differ in what can still fire, or in tokens that stay for good."""
    net, outcomes = facts.net, dict[tuple[tuple[int, ...], Hashable], Marking]()
    for variant in range(VARIANTS):
        compiled = compile_net(favour_extremes(net, variant))
        for seed in range(RUNS):
            facts.check_time()
            with suppress(SpnError):  # An improbable marking need not be defined.
                marking = start_pilot(compiled, WARM_UP, seed).marking
                firable = facts.graph.potentially_firable(marking)
                changing = set[str]().union(*(changed_places(net.transitions[i]) for i in firable))
                tokens = zip(net.places, facts.place_families, marking, strict=True)
                fixed = sorted((family, k) for p, family, k in tokens if p.name not in changing)
                key = tuple(sorted(facts.classes[list(firable)].tolist())), tuple(fixed)
                outcomes.setdefault(key, marking)
    # Outcomes in which little can fire are the most likely to differ from the usual one.
    return [outcomes[key] for key in sorted(outcomes, key=lambda key: len(key[0]))[:MAX_PILOTED]]


def measure_outcome(facts: NetFacts, marking: Marking, rewards: Sequence[Reward]) -> Floats:
    """Return the long-run averages of rewards from a marking; infinite for those that keep growing."""
    engine = start_pilot(compile_net(with_marking(facts.net, marking), rewards), 0)
    parts = average_parts(engine, PATIENCE // 64, PARTS, facts.check_time)
    if engine.run(1, math.inf) is StopReason.STILL:
        return engine.rates()
    sizes = np.abs(parts)
    is_growing = (np.diff(sizes, axis=0) > 0).all(axis=0) & (
        sizes[-1] > 1.5 * sizes[PARTS // 2 - 1]
    )
    return np.where(is_growing, math.inf, parts[-1])
