"""The clocks that ``resets INSTANCE`` must end, because their work starts again in the same instant."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace

from spn.core.expr.nodes import as_node
from spn.core.expr.symbols import ZERO
from spn.core.net.model import (
    FLUSH,
    INPUT,
    OUTPUT,
    ArcKind,
    Immediate,
    Place,
    Timed,
    Transition,
    find_arc_places,
)


class Cascades:
    """Finds the immediate transitions that a firing sets off without waiting for any other."""

    def __init__(self, places: Sequence[Place], transitions: Sequence[Transition]) -> None:
        # A place that starts with tokens holds locks or credits, which are usually available.
        self._marked = {p.name for p in places if as_node(p.initial) != ZERO}
        self.consumers = defaultdict[str, list[Transition]](list)
        for t in transitions:
            for place in find_arc_places(t, INPUT, FLUSH):
                self.consumers[place].append(t)

    def follow(self, first: Transition) -> list[Transition]:
        """Return a transition, followed by the immediate ones that fire because of it."""
        emptied = find_arc_places(first, INPUT, FLUSH)
        filled: set[str] = set()
        cascade = {first.name: first}
        pending = [first]
        while pending:
            outputs = find_arc_places(pending.pop(), OUTPUT)
            filled |= outputs
            for t in (t for place in sorted(outputs) for t in self.consumers[place]):
                if t.name in cascade or not isinstance(t, Immediate):
                    continue
                missing = find_arc_places(t, INPUT, ArcKind.TEST) - filled
                has_tokens = missing <= self._marked and missing.isdisjoint(emptied)
                if has_tokens and filled.isdisjoint(find_arc_places(t, ArcKind.INHIBITOR)):
                    cascade[t.name] = t
                    pending.append(t)
        return list(cascade.values())

    def list_timed_consumers(self, place: str) -> list[Timed]:
        """List the timed transitions whose clocks run while a place has tokens."""
        timed = (t for t in self.consumers[place] if isinstance(t, Timed))
        return [t for t in timed if place in find_arc_places(t, INPUT)]


def reset_restarted_clocks(
    places: Sequence[Place], transitions: Sequence[Transition], restored: Mapping[str, set[str]]
) -> list[Transition]:
    """Make ``resets INSTANCE`` end the clocks of the work that starts again in the same instant.

    `restored` has the places that each such transition returns to their initial marking. A place
    that starts with tokens gets them back in the same firing, which interrupts nothing. The other
    clocks of an instance stop anyway, and a net without resets suits more solvers.
    """
    cascades = Cascades(places, transitions)
    arms = [t for t in transitions if isinstance(t, Timed) and (t.timer or t.kept_in)]
    result = []
    for t in transitions:
        clocks: list[str] = []
        if t.name in restored:
            refilled = {p for u in cascades.follow(t) for p in find_arc_places(u, OUTPUT)}
            for place in sorted(refilled & restored[t.name]):
                clocks += (u.name for u in cascades.list_timed_consumers(place) if u is not t)
            for arm in arms:  # Its clock would follow a token to the initial place.
                if not restored[t.name].isdisjoint({*find_arc_places(arm, INPUT), *arm.kept_in}):
                    clocks.append(arm.name)
        result.append(
            replace(t, resets=tuple(dict.fromkeys((*t.resets, *clocks)))) if clocks else t
        )
    return result
