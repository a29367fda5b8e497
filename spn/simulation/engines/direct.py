"""When Gillespie's direct method applies, and the rates that its kernel needs."""

import math

from spn.core.compiled import CompiledNet
from spn.core.compiled.clocks import is_positive
from spn.core.distributions.exponential import Exponential
from spn.core.distributions.leaves import Leaf, leaves
from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import constant
from spn.core.net.model import Memory, Net, Timed, timed_transitions
from spn.core.net.names import get_statement
from spn.core.net.timers import find_timers

MAX_RATES = 64  # of transitions that might as well run by clocks


def obstacle(net: Net) -> str:
    """Return why the direct method does not apply, or "" if it does.

    It needs exponential distributions with constant scales, and no repeat memory, transfers or timers.
    """
    transitions = list(timed_transitions(net))
    if not transitions:
        return "the net has no timed transition"
    lines = (f"the tokens of {timer.name} form a line" for timer in find_timers(net))
    return next(filter(None, map(obstacle_of, transitions)), "") or next(lines, "")


def obstacle_of(t: Timed) -> str:
    """Return why the direct method does not support a transition, or "" if it does."""
    if _leaf(t) is None:
        return f"the distribution of {get_statement(t.name)} is not exponential"
    if t.transfer is not None:
        return f"{t.name} is a transfer"
    if t.memory is Memory.REPEAT:
        return f"{t.name} repeats its work"
    if not is_positive(constant(fold(t.scale))):
        return f"the work of {t.name} is scaled by the marking"
    return ""


def slower(compiled: CompiledNet) -> str:
    """Return why the event queue is faster for this net, or "" if it is not.

    For single servers at constant speed, the heap was measured to overtake the tree of sums at
    about fifty transitions. A change of a common speed costs the event queue only one update.
    """
    if (largest := max((len(group.members) for group in compiled.groups), default=0)) > MAX_RATES:
        return f"{largest} transitions have the same variable speed"
    transitions = list(timed_transitions(compiled.net))
    if len(transitions) > MAX_RATES and all(
        t.servers == 1 and is_positive(constant(fold(t.speed))) for t in transitions
    ):
        return f"{len(transitions)} transitions of one clock each, at constant speed"
    return ""


def _leaf(t: Timed) -> Leaf | None:
    """Return the only component of an exponential distribution, or None for any other."""
    components = leaves(t.distribution)
    leaf = components[0]
    plain = len(components) == 1 and leaf.shift == 0 and is_positive(leaf.scale)
    return (
        leaf
        if plain
        and isinstance(leaf.distribution, Exponential)
        and 0 < leaf.distribution.rate < math.inf
        else None
    )


def clock_rates(compiled: CompiledNet) -> list[float]:
    """Return the rate of one clock of each timed transition, including any constant speed."""
    return [find_clock_rate(compiled, t) for t in compiled.clockwork.rows]


def find_clock_rate(compiled: CompiledNet, t: int) -> float:
    """Return the rate of one clock of a transition, or 0 if the direct method does not support it."""
    transition = compiled.net.transitions[t]
    if not isinstance(transition, Timed) or obstacle_of(transition):
        return 0.0
    leaf = _leaf(transition)
    assert leaf is not None and isinstance(leaf.distribution, Exponential)
    return leaf.distribution.rate / (float(leaf.scale) * compiled.clockwork.factors[t])
