"""For which nets the direct method is right, and the fixed tables that it works by."""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from spn.core.compiled import CompiledNet
from spn.core.compiled import layout as at
from spn.core.compiled.clocks import is_positive
from spn.core.compiled.net import word
from spn.core.distributions.exponential import Exponential
from spn.core.distributions.leaves import Leaf, leaves
from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import constant
from spn.core.net.model import INFINITE, Memory, Net, Timed, timed_transitions
from spn.core.net.semantics import Rules, rules
from spn.simulation.engines.direct import layout as n

MAX_RATES = 64  # of transitions that might as well run by clocks


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class DirectPlan:
    """The tables of the direct method, with one slot per timed transition.

    ``rates`` is the rate of one clock. It includes the speed unless ``moving`` marks that as
    marking-dependent. ``leaves`` is the number of slots rounded up to a power of two, and ``words``
    is the encoding for the kernel.
    """

    rules: Rules
    slots: tuple[int, ...]
    rates: tuple[float, ...]
    moving: tuple[bool, ...]
    leaves: int
    words: NDArray[np.int64]


def obstacle(net: Net) -> str:
    """Return why the direct method does not apply, or "" if it does.

    It needs exponential distributions with constant scales, and no repeat memory or transfers.
    """
    transitions = list(timed_transitions(net))
    if not transitions:
        return "nothing in it takes time"
    return next(filter(None, map(obstacle_of, transitions)), "")


def obstacle_of(t: Timed) -> str:
    """Return why the direct method does not support a transition, or "" if it does."""
    if _leaf(t) is None:
        return f"the distribution of {t.name} is not exponential"
    if t.transfer is not None:
        return f"{t.name} is a transfer"
    if t.memory is Memory.REPEAT:
        return f"{t.name} repeats its work"
    if not is_positive(constant(fold(t.scale))):
        return f"the work of {t.name} is scaled by the marking"
    return ""


def slower(net: Net) -> str:
    """Return why the event queue is faster for this net, or "" if it is not.

    For single servers at constant speed, the heap was measured to overtake the tree of sums at
    about fifty transitions.
    """
    transitions = list(timed_transitions(net))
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


def plan(compiled: CompiledNet) -> DirectPlan:
    """Build the tables for a net that has no :func:`obstacle`."""
    net = compiled.net
    slots = tuple(i for i, t in enumerate(net.transitions) if isinstance(t, Timed))
    grouped = {t for g in compiled.groups for t in g.members}
    rates = tuple(_rate(compiled, t) for t in slots)
    moving = tuple(t in grouped for t in slots)
    leaf_count = 1 << max(0, len(slots) - 1).bit_length()
    words = _words(compiled, slots, rates, moving, leaf_count)
    return DirectPlan(
        rules=rules(net), slots=slots, rates=rates, moving=moving, leaves=leaf_count, words=words
    )


def _rate(compiled: CompiledNet, t: int) -> float:
    transition = compiled.net.transitions[t]
    leaf = _leaf(transition) if isinstance(transition, Timed) else None
    assert leaf is not None and isinstance(leaf.distribution, Exponential)
    return leaf.distribution.rate / (float(leaf.scale) * compiled.clockwork.factors[t])


def _words(
    compiled: CompiledNet,
    slots: Sequence[int],
    rates: Sequence[float],
    moving: Sequence[bool],
    leaf_count: int,
) -> NDArray[np.int64]:
    words = [0] * n.N_SIZE
    words[n.N_LEAVES], words[n.N_SLOTS] = leaf_count, len(slots)
    words[n.N_SLOT] = len(words)
    for t, rate, moves in zip(slots, rates, moving, strict=True):
        words += [t, word(rate), int(moves), *_enabling(compiled, t), 0]
    # Equal lists are shared; otherwise one common place would need quadratic memory.
    offsets: dict[tuple[int, ...], int] = {}
    lists = []
    for affected in _affected(compiled, slots):
        if affected not in offsets:
            offsets[affected] = _append_list(words, affected)
        lists.append(offsets[affected])
    words[n.N_LISTS] = len(words)
    words += lists
    return np.array(words, dtype=np.int64)


def _enabling(compiled: CompiledNet, t: int) -> list[int]:
    """Return the words for a transition's number of servers and enabling condition."""
    image, transition = compiled.image, compiled.net.transitions[t]
    assert isinstance(transition, Timed)
    record = int(image[at.H_RECORDS]) + t * at.F_SIZE
    servers = at.UNBOUNDED if transition.servers == INFINITE else transition.servers
    return [
        servers,
        int(image[record + at.F_PLACE]),
        int(image[record + at.F_NEEDS]),
        int(image[record + at.F_ENABLING]),
    ]


def _append_list(words: list[int], items: Sequence[int]) -> int:
    """Append a length-prefixed list and return its offset."""
    words += [len(items), *items]
    return len(words) - len(items) - 1


def _affected(compiled: CompiledNet, slots: Sequence[int]) -> Iterable[tuple[int, ...]]:
    """Yield, for each transition, the slots whose rate its firing can change."""
    slot = {t: k for k, t in enumerate(slots)}
    groups = compiled.groups
    reach = compiled.dependencies
    for i, clocks in enumerate(reach.timed):
        speeds = {m for r in reach.readers[i] if r < len(groups) for m in groups[r].members}
        yield tuple(sorted(slot[t] for t in speeds | set(clocks)))
