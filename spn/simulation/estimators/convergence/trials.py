"""Short runs of altered nets, which show what a rare transition can do and where it leads.

They have random numbers of their own, so they do not change the result of a simulation.
"""

import math
from collections.abc import Callable, Sequence, Set
from contextlib import suppress
from dataclasses import replace
from functools import partial

import numpy as np

from spn.core.arrays import Floats
from spn.core.distributions.exponential import Exponential
from spn.core.errors import SpnError
from spn.core.expr.nodes import Binary, BinaryOp, as_node
from spn.core.net.model import Marking, Net, Timed, with_marking
from spn.simulation.control import Control
from spn.simulation.engines.protocol import Counter, Engine
from spn.simulation.estimators.activity import Activity
from spn.simulation.estimators.convergence.facts import NetFacts
from spn.simulation.streams import Simulator
from spn.statespace.untimed import untimed_net

# All these values are judgements.
TRIALS = 8  # runs that try to fire a transition
TRIAL_FIRINGS = 5000
MAX_RATE_RATIO = 30.0  # between the transitions of a trial with quite different delays
MAX_SPEED_RATIO = 3.0  # between those of a trial with similar delays
HASTE = 10**24  # factor on the speed or weight of a transition whose end is looked for
END_FIRINGS = 20_000  # to reach that end, and again to observe it
MIN_END_CHANGE = 0.05  # of a firing rate
MIN_END_SCORE = 6.0  # standard deviations of a Poisson count


def can_fire_again(
    facts: NetFacts, members: Sequence[int], fired: Set[int], marking: Marking
) -> bool:
    """Return whether one of `members` fires in a run from a marking, with quite different delays."""
    return _can_fire(facts, members, marking, partial(_with_rates, facts.net, fired))


def can_fire_soon(facts: NetFacts, members: Sequence[int], marking: Marking) -> bool:
    """Return whether one of `members` fires in a run from a marking, with similar delays."""
    return _can_fire(facts, members, marking, partial(_with_speeds, facts.net))


def ends_elsewhere(facts: NetFacts, members: Sequence[int], run: Activity) -> bool:
    """Return whether the firing rates of a run change once `members` have used up what they take."""
    marking = tuple(map(int, run.marking))
    with suppress(SpnError):  # The real delays may keep the net from an invalid marking.
        hasty = start_run(with_marking(_with_haste(facts.net, members), marking), 0)
        early = _count_firings(hasty)[list(members)].sum()
        if not early or _count_firings(hasty)[list(members)].any():
            return False
        final = start_run(with_marking(facts.net, hasty.marking), 0)
        _count_firings(final)  # a warm-up
        start = final.time
        counts = _count_firings(final)
        if counts.sum() < END_FIRINGS:  # The net has stopped.
            return True
        expected = facts.pool(run.counters[Counter.FIRINGS]) * (final.time - start) / run.duration
        counts = facts.pool(counts)
        # The rate in `run` is uncertain too.
        variance = np.maximum(counts, expected) * (1 + (final.time - start) / run.duration)
        allowed = np.maximum(MIN_END_CHANGE * expected, MIN_END_SCORE * np.sqrt(variance))
        return bool((abs(counts - expected) > allowed).any())
    return False


def _count_firings(run: Engine) -> Floats:
    """Continue a run, and return the firings of each transition meanwhile."""
    before = run.counters()[Counter.FIRINGS].copy()
    run.run(END_FIRINGS, math.inf)
    return np.asarray(run.counters()[Counter.FIRINGS] - before)


def _with_haste(net: Net, members: Sequence[int]) -> Net:
    """Let some transitions fire whenever they can."""
    transitions = list(net.transitions)
    for i in members:
        t = transitions[i]
        if isinstance(t, Timed):
            transitions[i] = replace(t, speed=t.speed * HASTE)
        else:
            transitions[i] = replace(t, weight=t.weight * HASTE)
    return replace(net, transitions=tuple(transitions))


def _can_fire(
    facts: NetFacts, members: Sequence[int], marking: Marking, vary: Callable[[Floats], Net]
) -> bool:
    """Return whether one of `members` fires from a marking in any of several variants of the net.

    Each trial favours other transitions, so one of them soon sets a record that is rare in the net.
    `vary` gets a favour between 0 and 1 for each transition.
    """
    if facts.graph.potentially_firable(marking).isdisjoint(members):
        return False
    favours = np.random.default_rng(0).random((TRIALS // 2, facts.families.max() + 1))
    for trial, favour in enumerate([*favours, *(1 - favours)]):
        net = with_marking(vary(favour[facts.families]), marking)
        with suppress(SpnError):  # The delays may be what keeps the net from an invalid marking.
            run = start_run(net, trial)
            run.run(TRIAL_FIRINGS, math.inf)
            if run.counters()[Counter.FIRINGS, list(members)].any():
                return True
    return False


def compile_net(net: Net, seed: int = 0) -> Simulator:
    """Prepare runs of a net without rewards or limits."""
    control = Control(n_jobs=1, max_seconds=math.inf, max_firings=math.inf)
    return Simulator(net, [], seed, control)


def start_run(net: Net, seed: int) -> Engine:
    """Start one such run."""
    return compile_net(net, seed).trajectory(0)


def _with_speeds(net: Net, favours: Floats) -> Net:
    """Make the timed transitions a little faster or slower."""
    factors = MAX_SPEED_RATIO ** (favours - 0.5)
    transitions = (
        replace(t, speed=t.speed * as_node(factor)) if isinstance(t, Timed) else t
        for t, factor in zip(net.transitions, factors.tolist(), strict=True)
    )
    return replace(net, transitions=tuple(transitions))


def _with_rates(net: Net, fired: Set[int], favours: Floats) -> Net:
    """Give the timed transitions that have `fired` constant rates, and stop the others."""
    rates = MAX_RATE_RATIO**favours
    transitions = list(untimed_net(net).transitions)
    for i, t in enumerate(transitions):
        if isinstance(t, Timed):
            speed = Binary(BinaryOp.GT, t.speed, as_node(0)) if i in fired else as_node(0)
            delay = Exponential(rate=float(rates[i]))
            transitions[i] = replace(t, distribution=delay, speed=speed, servers=1, transfer=None)
    return replace(net, transitions=tuple(transitions))
