"""Work that ends and starts again within one instant.

Only tangible markings affect clocks. If a deadline cancels a step, and immediate transitions start the
next step at once, the clocks of the old step therefore continue, unless a transition resets them.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import permutations

from spn.core.errors import Diagnostic, Severity
from spn.core.expr.nodes import as_node
from spn.core.expr.symbols import ZERO
from spn.core.net.model import (
    FLUSH,
    INPUT,
    OUTPUT,
    ArcKind,
    Immediate,
    Memory,
    Net,
    Place,
    Timed,
    Transition,
    find_arc_places,
    transition_index,
)
from spn.core.net.token_clocks import is_ageing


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

    def find_refills(self, first: Transition, place: str) -> list[str]:
        """Name the immediate transitions that a firing supplies, and that add tokens to a place."""
        filled = {p for t in self.follow(first) for p in find_arc_places(t, OUTPUT)}
        supplied = (t for p in filled - {place} for t in self.consumers[p])
        immediate = (t for t in supplied if isinstance(t, Immediate))
        return sorted({t.name for t in immediate if place in find_arc_places(t, OUTPUT)})

    def list_timed_consumers(self, place: str) -> list[Timed]:
        """List the timed transitions whose clocks run while a place has tokens."""
        timed = (t for t in self.consumers[place] if isinstance(t, Timed))
        return [t for t in timed if place in find_arc_places(t, INPUT)]


def reset_restarted_clocks(
    places: Sequence[Place], transitions: Sequence[Transition], restored: Mapping[str, set[str]]
) -> list[Transition]:
    """Make ``resets INSTANCE`` end the clocks of the work that starts again in the same instant.

    `restored` has the places that each such transition returns to their initial marking. The other
    clocks of an instance stop anyway, and a net without resets suits more solvers.
    """
    cascades = Cascades(places, transitions)
    result = []
    for t in transitions:
        clocks: list[str] = []
        if t.name in restored:
            refilled = {p for u in cascades.follow(t) for p in find_arc_places(u, OUTPUT)}
            for place in sorted(refilled & restored[t.name]):
                clocks += (u.name for u in cascades.list_timed_consumers(place) if u is not t)
        result.append(
            replace(t, resets=tuple(dict.fromkeys((*t.resets, *clocks)))) if clocks else t
        )
    return result


def check_restarted_steps(net: Net) -> Iterator[Diagnostic]:
    """Warn if a read follows the end of a step at once, and so continues that step's deadline."""
    reads = set(net.roles.read)
    if not reads:
        return
    cascades = Cascades(net.places, net.transitions)
    for read in (t for t in net.transitions if t.name in reads and isinstance(t, Immediate)):
        for place in sorted(find_arc_places(read, OUTPUT)):
            for timer in filter(is_ageing, cascades.list_timed_consumers(place)):
                rivals = (t for t in cascades.consumers[place] if t is not timer and t is not read)
                for rival in rivals:
                    cascade = cascades.follow(rival)
                    is_reset = any(timer.name in t.resets for t in cascade)
                    if any(t is read for t in cascade) and not is_reset:
                        yield _create_warning(read, place, rival, timer)


def check_restarted_races(net: Net) -> Iterator[Diagnostic]:
    """Warn if the next job starts at once after a race, and so continues the loser's clock.

    In basics/timeout.spn without its ``resets``, a reply and a timeout race for a request. Both lead
    to the next request, which would get only what is left of the last request's timeout.
    """
    cascades = Cascades(net.places, net.transitions)
    for place in net.places:
        consumers = cascades.list_timed_consumers(place.name)
        # Clocks of individual tokens are checked by `check_inherited_clocks`.
        racers = [t for t in consumers if t.servers == 1 and t.memory is Memory.RESTART]
        if len(racers) < 2 or not any(map(is_ageing, racers)):
            continue
        predecessors = defaultdict[str, list[Timed]](list)
        for racer in racers:
            for name in cascades.find_refills(racer, place.name):
                predecessors[name].append(racer)
        for name, rivals in predecessors.items():
            if name in net.roles.read:  # reported by `check_restarted_steps`
                continue
            start = net.transitions[transition_index(net)[name]]
            for timer, rival in permutations(rivals, 2):
                firings = [*cascades.follow(rival), start]
                if is_ageing(timer) and not any(timer.name in t.resets for t in firings):
                    yield _create_warning(start, place.name, rival, timer)


def _create_warning(start: Transition, place: str, rival: Transition, timer: Timed) -> Diagnostic:
    advice = f"add `resets {timer.name}` to {rival.name}"
    if "[" in timer.name:
        advice += ", and likewise for every other worker"
    if timer.servers != 1:  # That would also restart the clocks of the other tokens.
        advice = f"make {start.name} timed, with ~ det(0 s) servers inf"
    return Diagnostic(
        code="W0310",
        message=f"{start.name} refills {place} in the instant in which {rival.name} fires, so the "
        f"new token continues the old one's clock of {timer.name}",
        span=timer.span,
        help=f"to start a new clock, {advice}",
        severity=Severity.WARNING,
    )
