"""The long-run behaviours into which the start of a net can lead, however improbable they are."""

from __future__ import annotations

import math
from collections.abc import Hashable, Sequence
from contextlib import suppress
from dataclasses import replace

import numpy as np

from spn.core.compiled import compile_net
from spn.core.compiled.dependency import changed_places
from spn.core.errors import SpnError
from spn.core.measure import Reward
from spn.core.net.model import Marking, with_marking
from spn.simulation.engines.protocol import Counter, Floats, StopReason
from spn.simulation.estimators.convergence.facts import CHECK_FIRINGS, MAX_PILOTED, NetFacts
from spn.simulation.estimators.pilots import WARM_UP, average_parts, start_pilot
from spn.statespace.extremes import favour_extremes, favour_windows

VARIANTS, RUNS = 9, 16  # nets that favour extremes, and short runs of each
LONGER = 1000  # ratio of the firings of a run that counts as endless to the usual ones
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
    parts = average_parts(engine, CHECK_FIRINGS // 64, PARTS, facts.check_time)
    if engine.run(1, math.inf) is StopReason.STILL:
        return engine.rates()
    sizes = np.abs(parts)
    is_growing = (np.diff(sizes, axis=0) > 0).all(axis=0) & (
        sizes[-1] > 1.5 * sizes[PARTS // 2 - 1]
    )
    return np.where(is_growing, math.inf, parts[-1])


def find_endless_start(facts: NetFacts, counters: Floats) -> list[str]:
    """Return the random delays whose single draw can keep periodic clocks from ever stopping the net.

    `counters` are the means of replications that all stopped. The pilots aim at narrow windows.
    """
    net, starts = facts.net, counters[Counter.STARTS]
    single = [i for group in facts.random_groups for i in group if 0 < starts[i] < 2]
    firings = max(CHECK_FIRINGS // 64, int(LONGER * counters[Counter.FIRINGS].sum()))
    if not single or len(facts.rigid) < 2 or firings > CHECK_FIRINGS:
        return []
    transitions, aimed = list(net.transitions), favour_windows(net, 0).transitions
    for i in single:
        transitions[i] = aimed[i]
    compiled = compile_net(replace(net, transitions=tuple(transitions)))
    for seed in range(VARIANTS * RUNS):
        facts.check_time()
        with suppress(SpnError):  # An improbable marking need not be defined.
            engine = start_pilot(compiled, firings, seed)
            drawn = engine.counters()[Counter.FIRINGS, single]
            # Once the changed delays are over, the run is one of the original net.
            if engine.run(firings, math.inf) is StopReason.FIRINGS and np.array_equal(
                drawn, engine.counters()[Counter.STARTS, single]
            ):
                return [net.transitions[i].name for i, k in zip(single, drawn, strict=True) if k]
    return []
