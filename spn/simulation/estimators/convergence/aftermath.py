"""Effects of a rare event that outlast it.

A stall leaves a backlog. A restart that resets the counter of one worker changes its offset
from the others for good.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

import numpy as np

from spn.core.compiled import compile_net
from spn.core.distributions.joint import columns_of
from spn.core.errors import SpnError
from spn.core.net.model import Marking, disable_transitions, initial_marking, with_marking
from spn.simulation.engines.protocol import Counter, Floats
from spn.simulation.estimators.convergence.facts import CHECK_FIRINGS, NetFacts
from spn.simulation.estimators.convergence.observations import Observation
from spn.simulation.estimators.convergence.probes import Probe
from spn.simulation.estimators.pilots import add_jitter, average_parts, start_pilot

LENGTHS = (
    CHECK_FIRINGS // 64,
    CHECK_FIRINGS // 8,
)  # firings of a pilot, and of one that confirms it
PARTS = 8
DEVIATIONS = 1.5  # With independent parts, each pilot has a false-alarm probability of 0.0014.
RECOVERIES = 10  # mean recovery times before a pilot measures
STALLED_DRAWS = 64  # usual delays for which a pilot stops a transition
MIN_BACKLOG = 4  # tokens


def has_lasting_effect(
    facts: NetFacts, usual: Observation, i: int, markings: Sequence[Marking], recovery: float
) -> bool:
    """Return whether the measures stay unusual after a rare firing in a long run.

    Transition `i` has led to `markings`, whose token counts recover in `recovery` seconds.
    """
    settling = RECOVERIES * recovery * usual.counters[Counter.FIRINGS].sum() / usual.duration
    # A pilot restarts all clocks, and constant ones would keep the phases that this gives them.
    rigid = [k for k in facts.rigid if not columns_of(facts.timed[k].distribution)]
    net, probe = add_jitter(facts.net, rigid), Probe(facts)
    # Further events would hide the effect. Those that the net waits for must remain.
    if usual.counters[Counter.EXPECTED, i] or i not in usual.idle:
        net = disable_transitions(net, np.flatnonzero(facts.classes == facts.classes[i]).tolist())

    def measure(marking: Marking, length: int) -> Floats:
        engine = start_pilot(compile_net(with_marking(net, marking), probe.rewards), 0, seed=length)
        average_parts(engine, int(max(length / 2, settling)), PARTS, facts.check_time)
        return probe.evaluate(average_parts(engine, length, PARTS, facts.check_time))

    with suppress(SpnError):  # The changed net may reach markings that are not defined.
        for length in LENGTHS:
            if not markings or settling > LENGTHS[-1]:
                return False
            differs = partial(probe.has_changed, measure(initial_marking(usual.net), length))
            markings = [m for m in markings if differs(measure(m, length), DEVIATIONS).any()]
        return bool(markings)
    return False


def estimate_drain_factor(facts: NetFacts, usual: Observation, indices: Sequence[int]) -> float:
    """Return the seconds that the backlog of one stalled clock takes to drain, per second of stall.

    For a queue with the load r, this is r / (1 - r). It is a lower bound if the pilot ends first.
    """
    starts, clock_time = usual.counters[[Counter.STARTS, Counter.CLOCK_TIME]]
    i = max(indices, key=lambda k: clock_time[k])
    stalled = start_pilot(compile_net(disable_transitions(usual.net, [i])), 0)
    stalled.run(LENGTHS[0], STALLED_DRAWS * usual.duration / starts[i])
    before = np.array(initial_marking(usual.net), dtype=float)
    is_queue = np.array([p.name in facts.graph.consumed for p in facts.net.places], dtype=bool)
    change = (stalled.marking - before) * is_queue
    # The backlog may move on to other queues, but not to the pool from which its tokens came.
    counted = is_queue & (change > -change.max(initial=0) / 4)
    if (backlog := change[counted].sum()) < MIN_BACKLOG or not stalled.time:
        return 0.0
    engine = start_pilot(compile_net(with_marking(usual.net, stalled.marking)), 0)
    for firings in range(math.isqrt(2 * LENGTHS[-1])):
        facts.check_time()
        engine.run(firings, math.inf)
        if (engine.marking - before)[counted].sum() <= backlog / 2:
            break
    if not math.isfinite(engine.time) or not engine.firings:  # The stall has stopped the net.
        return 0.0
    return float(2 * engine.time / stalled.time / max(1.0, clock_time[i] / usual.duration))
