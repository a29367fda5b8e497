"""A check that the delays of a net allow a counterexample of its untimed graph.

For a given order of firings, the work of every clock is linear in the times between them. If all
bounds on that work can be met with room to spare, the order has a positive probability. Compare
L. Popova-Zeugmann, Time and Petri Nets, Springer (2013), chapter 3.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

import numpy as np

from spn.core import budget
from spn.core.distributions.base import Distribution
from spn.core.distributions.capped import Truncated
from spn.core.distributions.joint import Column
from spn.core.distributions.leaves import leaves
from spn.core.errors import SpnError
from spn.core.net import semantics
from spn.core.net.interruptions import find_interruptible
from spn.core.net.model import (
    Memory,
    Net,
    index_timed_transitions,
    initial_marking,
    transition_index,
)
from spn.structural.lp import solve_program
from spn.structural.token_identity import find_distinct_tokens

FULL_SUPPORT = frozenset(
    {
        "exp",
        "erlang",
        "gamma",
        "hyperexp",
        "hypoexp",
        "coxian",
        "ph",
        "weibull",
        "lognormal",
        "normal",
    }
)
BOUNDED = ("uniform", "triangular", "beta")  # families that can take any value between their ends
MAX_FIRINGS = 200
MAX_CLOCKS = 2000
MIN_MARGIN = 1e-8  # relative to the longest required delay; 100 times the solver's tolerance


def list_ranges(distribution: Distribution) -> Iterator[tuple[float, float]]:
    """Yield the ends of some ranges in which a delay can take any value, whatever other draws are."""
    for leaf in leaves(distribution):
        d = leaf.distribution
        shift = float(leaf.shift)
        scale = float(leaf.scale)
        if isinstance(d, Column) or not (leaf.prob and scale):
            continue
        if d.family in FULL_SUPPORT:
            yield shift, math.inf
        elif isinstance(d, Truncated):
            for low, _ in list_ranges(d.whole):
                yield shift + scale * low, shift + scale * d.high
        elif d.family in BOUNDED:
            low, high = (shift + scale * d.support()).tolist()
            yield low, high
        elif d.family in ("det", "empirical") and (atoms := d.atoms()):
            values = [shift + scale * float(x) for x, probability in atoms if probability]
            yield from ((x, x) for x in sorted({min(values), max(values)}))


@dataclass(slots=True)
class _Clock:
    """The possible work of a clock, and its speed before each firing, by position."""

    ranges: list[tuple[float, float]]
    speeds: dict[int, float] = field(default_factory=dict)
    has_fired: bool = False


def is_schedulable(net: Net, firings: Sequence[str]) -> bool:
    """Return whether a sequence of the untimed net provably has a positive probability.

    False proves nothing: sequences with ties, latencies, resumed work or clocks of distinct tokens
    are not examined.
    """
    try:
        clocks = _follow_clocks(net, firings) if len(firings) <= MAX_FIRINGS else None
    except SpnError:  # The untimed net has no scales, so one can be undefined.
        return False
    if not clocks or find_distinct_tokens(net):
        return False
    # The variables are the times before each firing, and the margin of all strict inequalities.
    *times, margin = np.eye(len(firings) + 1)
    inequalities = [(margin - time, 0.0) for time in times]
    equations = [(0 * margin, 0.0)]
    for clock in clocks:
        fastest = max(clock.speeds.values()) or 1.0
        work = sum((v / fastest * times[k] for k, v in clock.speeds.items()), 0 * margin)
        if any(0 < v < math.sqrt(MIN_MARGIN) * fastest for v in clock.speeds.values()):
            return False  # The solver would neglect such a speed.
        low, high = min(clock.ranges) if clock.has_fired else max(clock.ranges, key=max)
        if clock.has_fired and low == high:
            equations.append((work, low / fastest))
        else:
            if clock.has_fired:
                inequalities.append((margin - work, -low / fastest))
            if high < math.inf:
                inequalities.append((margin + work, high / fastest))
    (a_ub, b_ub), (a_eq, b_eq) = (
        map(np.array, zip(*rows, strict=True)) for rows in (inequalities, equations)
    )
    unit = max(-b_ub.min(), b_eq.max()) or min(b_ub[b_ub > 0], default=1.0)
    solution = solve_program(
        -margin,
        A_ub=a_ub,
        b_ub=b_ub / unit,
        A_eq=a_eq,
        b_eq=b_eq / unit,
        bounds=(0, 1e4),  # Longer times would have rounding errors near the margin.
        options={"primal_feasibility_tolerance": MIN_MARGIN / 100},
    )
    return bool(solution.success and solution.x is not None and solution.x[-1] > MIN_MARGIN)


def _follow_clocks(net: Net, firings: Sequence[str]) -> list[_Clock] | None:
    """Return all clocks of a run in which the oldest of a transition fires; None if unsupported."""
    rules = semantics.rules(net)
    index = transition_index(net)
    marking = initial_marking(net)
    timed = index_timed_transitions(net)
    running: dict[int, list[_Clock]] = {i: [] for i in timed}
    clocks = list[_Clock]()
    suspended = set[int]()
    for position, fired in enumerate(index[name] for name in firings):
        budget.spend(5 * len(net.transitions))
        rates = semantics.clock_rates(rules, marking) if fired in timed else {}
        if rates:
            for i, t in timed.items():
                needed = semantics.running_clocks(rules, i, marking)
                own = running[i]
                if needed < len(own) and t.memory is not Memory.RESTART:
                    suspended.add(i)
                del own[needed:]  # Any clocks may be the ones that stop.
                if missing := needed - len(own):
                    scale = float(semantics.scale(rules, i, marking))
                    ranges = [
                        (scale * low, scale * high) for low, high in list_ranges(t.distribution)
                    ]
                    is_plain = ranges and scale and not (t.transfer and t.transfer.latency)
                    if not is_plain or i in suspended or len(clocks) + missing > MAX_CLOCKS:
                        return None
                    own += (_Clock(ranges) for _ in range(missing))
                    clocks += own[-missing:]
                for clock in own:
                    clock.speeds[position] = rates.get(i, 0.0)
        if fired in timed:
            running[fired].pop(0).has_fired = True
        for name in net.transitions[fired].resets:
            running[index[name]] = []
        marking = semantics.fire(rules, fired, marking)
        for i in (index[name] for name in find_interruptible(net)):
            while len(running[i]) > semantics.count_supplied_clocks(rules, i, marking):
                running[i].pop()
                if timed[i].memory is not Memory.RESTART:
                    suspended.add(i)
    return clocks
