"""Deadlock freedom and liveness from Commoner's siphon-trap property.

The property states that every non-empty siphon contains an initially marked trap. It suffices to
check the maximal trap of each minimal siphon. In a strongly connected marked graph, these siphons
are the circuits, which are also traps. So it has the property if every circuit holds a token.

- In an ordinary net without inhibitors, guards, capacities or variable multiplicities, it implies
  deadlock freedom, because the empty places of a dead marking form a siphon. Test arcs count as
  inputs, and priorities and timing only remove markings.
- In an ordinary asymmetric-choice net, it implies liveness (Commoner 1972; Barkaoui and
  Pradat-Peyre 1996, LNCS 1091, 103).
- In an ordinary extended free-choice net, it is equivalent to liveness (Hack 1972, MIT; Desel and
  Esparza 1995, theorem 4.27).

Liveness is concluded only if the net has plain arcs and its timing lets every enabled transition
fire. Places that no transition requires are ignored.
"""

from functools import partial

from spn.core.formatting import join_names
from spn.core.immutable import immutable
from spn.core.net.model import ArcKind, Net
from spn.structural.classes import classes, is_ordinary, obstacles, restrictions
from spn.structural.incidence import constant
from spn.structural.marked_graph import is_live_marked_graph
from spn.structural.semiflows import Limits
from spn.structural.siphons import Places, Sets, maximal_trap, minimal_siphons


@immutable()
class Commoner:
    """The siphon-trap property and its consequences, with None for undecided.

    ``uncontrolled`` lists the minimal siphons without a marked trap. ``why`` explains the verdicts.
    """

    holds: bool | None
    uncontrolled: tuple[Places, ...]
    deadlock_free: bool | None
    live: bool | None
    why: str


def commoner(net: Net, siphons: Sets) -> Commoner:
    """Check the siphon-trap property, given the minimal siphons of a net."""
    uncontrolled = tuple(s for s in siphons.sets if _is_uncontrolled(net, s))
    if uncontrolled:
        holds = False
    elif siphons.stopped and not is_live_marked_graph(net):
        holds = None
    else:
        holds = True
    why = inapplicable(net)
    return (
        Commoner(holds, uncontrolled, None, None, why)
        if why
        else _conclude(net, holds, uncontrolled)
    )


def decide_commoner(net: Net, limits: Limits) -> Commoner:
    """Check the property with no more siphons than it takes; ``uncontrolled`` has one at most."""
    if is_live_marked_graph(net):
        return commoner(net, Sets((), "none were needed"))
    return commoner(net, minimal_siphons(net, limits, until=partial(_is_uncontrolled, net)))


def _is_uncontrolled(net: Net, siphon: Places) -> bool:
    """Return whether a siphon has a place that some transition requires, but no marked trap."""
    if any(net.places[p].initial for p in maximal_trap(net, siphon)):
        return False
    names = {net.places[p].name for p in siphon}
    arcs = (a for t in net.transitions for a in t.arcs)
    return any(a.place in names and a.kind in (ArcKind.INPUT, ArcKind.TEST) for a in arcs)


def inapplicable(net: Net) -> str:
    """Return why the siphon-trap theorems do not apply, or "" if they may."""
    if not net.transitions:
        return "the net has no transition"
    harmful = [o for o in obstacles(net) if o != "test arcs"]
    heavy = any(constant(a) != 1 for t in net.transitions for a in t.arcs if a.kind is ArcKind.TEST)
    if harmful or heavy or not is_ordinary(net):
        return (
            "no conclusion about deadlock or liveness: the net has "
            f"{', '.join(harmful) or 'weights other than 1'}"
        )
    return ""


def _conclude(net: Net, holds: bool | None, uncontrolled: tuple[Places, ...]) -> Commoner:
    free = True if holds else None
    kinds = classes(net)
    limits = [*(["test arcs"] if obstacles(net) else []), *restrictions(net)]
    if holds is None:
        return Commoner(holds, uncontrolled, None, None, "not all minimal siphons are known")
    if limits:
        return Commoner(
            holds,
            uncontrolled,
            free,
            None,
            f"no conclusion about liveness: the net has {join_names(limits)}",
        )
    if "extended free choice" in kinds and (
        holds or all(any(a.kind is ArcKind.INPUT for a in t.arcs) for t in net.transitions)
    ):
        return Commoner(
            holds,
            uncontrolled,
            free,
            holds,
            "a free-choice net is live if and only if Commoner's condition holds",
        )
    if "asymmetric choice" in kinds:
        return Commoner(
            holds,
            uncontrolled,
            free,
            True if holds else None,
            "an asymmetric-choice net is live if Commoner's condition holds",
        )
    return Commoner(
        holds,
        uncontrolled,
        free,
        None,
        "no conclusion about liveness outside asymmetric-choice nets",
    )
