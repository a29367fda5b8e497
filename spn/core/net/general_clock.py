"""Preparation of nets with general transitions for state-space exploration.

Phase-type distributions are expanded exactly (:mod:`spn.core.net.phase_expansion`). Any other
transition, or one that repeats its work, becomes exponential with rate 1, so that its edge weight
in a marking equals the clock speed.

The marking normally determines whether a clock exists. A clock that can be suspended, reset or
restarted within an instant gets an extra place, which holds 2 tokens just after sampling and 1 after
any later timed firing.
"""

from collections.abc import Mapping
from dataclasses import replace

from spn.core.distributions.exponential import Exponential
from spn.core.expr.nodes import Call, Function, Tokens, as_node
from spn.core.immutable import immutable
from spn.core.net.interruptions import express_supplied_clocks, find_interruptible
from spn.core.net.model import (
    Arc,
    ArcKind,
    Immediate,
    Memory,
    Net,
    Place,
    Timed,
    Transition,
    change_timed,
    collect_names,
    reserve_name,
    timed_transitions,
)
from spn.core.net.phase_expansion import Expansion, expand, running_clocks


@immutable(kw_only=True)
class GeneralClockNet:
    """An exponential net that represents a net with general transitions.

    ``expansion`` describes the phase-type transitions. ``general`` lists the others in net order,
    and ``place`` maps their names to their clock places, if any.
    """

    net: Net
    expansion: Expansion
    general: tuple[Timed, ...]
    place: Mapping[str, str]


def general_transitions(net: Net) -> tuple[Timed, ...]:
    """Return the timed transitions that are not phase-type or that repeat their work."""
    return tuple(
        t for t in timed_transitions(net) if t.distribution.phase_type() is None or repeats(t)
    )


def repeats(t: Timed) -> bool:
    """Return whether preempted work is repeated; for a constant this is just a restart."""
    atoms = t.distribution.atoms()
    return t.memory is Memory.REPEAT and (atoms is None or len(atoms) > 1)


def extract_general_clocks(net: Net) -> GeneralClockNet:
    """Build the exponential representation; raise ValueError if phase expansion fails."""
    general = general_transitions(net)
    names = {t.name for t in general}
    expansion = expand(change_timed(net, names, _exponential))
    reset = {name for t in net.transitions for name in t.resets}
    reset.update(find_interruptible(net))
    tracked = [t for t in general if t.memory is Memory.RESUME or repeats(t) or t.name in reset]
    place = {t.name: reserve_name(f"{t.name} clock", collect_names(expansion.net)) for t in tracked}
    return GeneralClockNet(
        net=_add_clock_places(net, expansion, tracked, place),
        expansion=expansion,
        general=general,
        place=place,
    )


def _exponential(t: Timed) -> Timed:
    return replace(t, distribution=Exponential(rate=1.0), scale=as_node(1), memory=Memory.RESTART)


def _add_clock_places(
    net: Net, expansion: Expansion, tracked: list[Timed], place: Mapping[str, str]
) -> Net:
    if not tracked:
        return expansion.net
    origin = {u: t for t, parts in expansion.completions.items() for u in parts}
    resets = {t.name: t.resets for t in net.transitions}
    changed = [
        _add_clock_arcs(t, origin.get(t.name, t.name), resets, place)
        for t in expansion.net.transitions
    ]
    top_priority = 1 + max(t.priority for t in changed)
    adjusting = [a for t in tracked for a in _adjustments(t, net, place[t.name], top_priority)]
    return replace(
        expansion.net,
        places=expansion.net.places
        + tuple(Place(name=place[t.name], span=t.span) for t in tracked),
        transitions=(*changed, *adjusting),
    )


def _add_clock_arcs(
    t: Transition, origin: str, resets: Mapping[str, tuple[str, ...]], place: Mapping[str, str]
) -> Transition:
    """Add the arcs that update the clock places when ``t`` fires.

    A timed firing marks every clock as old. Firing or resetting a clock removes it. The model's
    immediates take priority over clock adjustments.
    """
    arcs: list[Arc] = []
    for owner, p in place.items():
        ended = origin == owner or owner in resets.get(origin, ())
        if ended or isinstance(t, Timed):
            arcs.append(Arc(kind=ArcKind.FLUSH, place=p))
        if isinstance(t, Timed) and not ended:
            arcs.append(
                Arc(
                    kind=ArcKind.OUTPUT,
                    place=p,
                    multiplicity=Call(Function.MIN, (Tokens(p), as_node(1))),
                )
            )
    if isinstance(t, Immediate):
        return replace(t, arcs=(*t.arcs, *arcs), priority=t.priority + 1)
    return replace(t, arcs=(*t.arcs, *arcs))


def _adjustments(t: Timed, net: Net, place: str, top_priority: int) -> list[Immediate]:
    """Build immediates that start a missing clock and drop an interrupted restart clock."""
    enabled = running_clocks(t, net) > 0
    none = Arc(kind=ArcKind.INHIBITOR, place=place)
    start = Arc(kind=ArcKind.OUTPUT, place=place, multiplicity=as_node(2))
    immediates = [Immediate(name=f"{place} starts", arcs=(none, start), guard=enabled, span=t.span)]
    if t.memory is not Memory.RESUME and not repeats(t):
        arcs = (Arc(kind=ArcKind.TEST, place=place), Arc(kind=ArcKind.FLUSH, place=place))
        stop = Immediate(name=f"{place} stops", arcs=arcs, guard=~enabled, span=t.span)
        immediates.append(stop)
        if t.name in find_interruptible(net):
            lacks_tokens = express_supplied_clocks(t) < 1
            name = f"{stop.name} at once"
            immediates.append(replace(stop, name=name, guard=lacks_tokens, priority=top_priority))
    return immediates
