"""Barriers, whose rounds make better batches than a fixed number of firings does."""

from __future__ import annotations

import math

import numpy as np

from spn.core.compiled import CompiledNet
from spn.core.net.model import ArcKind, Net, Transition
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.structural.incidence import constant

MIN_BARRIER = 8  # tokens; a smaller barrier has rounds that are short compared with a batch
MAX_LOGGED_FIRINGS = 5_000_000


def count_inputs(t: Transition) -> int:
    """Return the tokens that a firing takes through arcs with constant multiplicities."""
    return sum(constant(a) or 0 for a in t.arcs if a.kind is ArcKind.INPUT)


def find_barrier(net: Net) -> int | None:
    """Return the transition that takes the most tokens, if they are many."""
    taken = [count_inputs(t) for t in net.transitions]
    return taken.index(max(taken)) if max(taken, default=0) >= MIN_BARRIER else None


def count_round_firings(compiled: CompiledNet, barrier: int, firings: int) -> int:
    """Return the firings in each round of a barrier, or 0 unless only its duration varies."""
    engine = CompiledTrajectory(compiled, np.random.default_rng(0))
    engine.run(0, math.inf)
    engine.take_log()
    engine.run(min(firings, MAX_LOGGED_FIRINGS), math.inf)
    log = engine.take_log()
    ends = np.flatnonzero(log["transition"] == barrier)
    lengths = np.diff(ends)
    durations = np.diff(log["time"][ends])
    regular = len(lengths) > 1 and np.ptp(lengths) == 0
    return int(lengths[0]) if regular and np.ptp(durations) > 1000 * math.ulp(engine.time) else 0
