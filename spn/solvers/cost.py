"""What the other methods would cost, in a line and without trying them: rough figures, for a
decision whether to ask them.

The states of a chain of phases are those of the markings, times the phases of every general clock
that may be alive, by as many as the method takes to settle. A simulation to 1 % takes some 50,000
firings of each timed transition, more where a fraction of time is small.
"""

from __future__ import annotations

import math

from spn.core.formatting import number
from spn.core.model import Model
from spn.core.net.general_clock import general_transitions
from spn.core.net.model import Net, timed_transitions
from spn.core.result import Result
from spn.statespace.bounded_search import max_concurrent_clocks

STAGES = (128, 32, 16)  # a distribution, of one, two, and more clocks at once
FIRINGS = 50_000.0  # of each timed transition, for 1 %
SPEED = 1e7  # firings a second
START = 0.2  # seconds until a simulation is under way
MAX_SECONDS = 86_400.0


def phase_type_cost(net: Net) -> str:
    """How many states of phases there are in a marking."""
    return (
        f"about {format_states(phase_states(net))} states for each marking"
        if general_transitions(net)
        else "as ctmc: there is nothing to approximate"
    )


def format_states(states: float) -> str:
    return number(states, 2) if states >= 1e9 else format(_rounded(states), ",")


def phase_states(net: Net) -> float:
    """In how many states of phases the general clocks are that run at once; those of one transition
    are exchangeable.
    """
    clocks = max_concurrent_clocks(net, general_transitions(net))
    stages = STAGES[min(max(1, sum(clocks)), len(STAGES)) - 1]
    return math.exp(
        math.fsum(
            math.lgamma(n + stages) - math.lgamma(n + 1) - math.lgamma(stages) for n in clocks if n
        )
    )


def _rounded(x: float) -> int:
    """Two digits of a large number."""
    unit = 10 ** max(0, math.floor(math.log10(max(x, 1.0))) - 1)
    return int(round(x / unit) * unit)


def simulation_cost(model: Model, result: Result | None = None) -> str:
    """How long a simulation takes, longer where a ``result`` shows fractions that are small."""
    values = result.measures.values() if result is not None else ()
    rare = max((1 / v.value for v in values if not v.unit and 0 < v.value < 1), default=1.0)
    seconds = START + FIRINGS * len(timed_transitions(model.net)) * rare / SPEED
    if seconds > MAX_SECONDS:
        return "more than a day for 1 %"
    return f"about {number(seconds, 1)} s for 1 %"
