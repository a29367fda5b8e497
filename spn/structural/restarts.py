"""Work that is interrupted and starts again within one instant.

A clock stops when its token is taken, and the next token gets a new one. That is right for a timeout,
but not for the wear of a machine that goes from one job to the next. Conversely, a test that fails
for no time leaves a clock alone, although a watchdog that is written so should start again. The arcs
do not show what is meant, so a result has a note wherever one of these defaults decides.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import replace
from typing import TypeVar

from spn.core.expr.nodes import as_node, places_of
from spn.core.expr.symbols import ZERO, disjoin
from spn.core.graphs import find_reachable
from spn.core.grouping import group_pairs
from spn.core.net.enabling import enabling_condition, express_after
from spn.core.net.interruptions import Interruption, find_interruptible
from spn.core.net.model import (
    FLUSH,
    INPUT,
    NEEDS,
    OUTPUT,
    Arc,
    ArcKind,
    Immediate,
    Memory,
    Net,
    Place,
    Timed,
    Transition,
    find_arc_places,
    immediate_transitions,
    is_reset,
    timed_transitions,
)
from spn.core.net.names import get_arrays, name_arrays
from spn.core.net.queues import Change, list_changes, list_disabling_changes
from spn.core.net.token_clocks import is_ageing
from spn.core.note import Note, NoteKind
from spn.structural.proof import prove

T = TypeVar("T", bound=Transition | Arc)

# Limits on the proofs about one instant. Beyond them, the arcs alone decide.
MAX_HELPERS = 20  # immediate transitions that can restore one condition
MAX_DEPTH = 2  # of the chain of such transitions


def note_clock_defaults(net: Net, restored: Mapping[str, Set[str]]) -> tuple[Note, ...]:
    """Return notes on the clocks that restart or run on within an instant only by default.

    `restored` has the places that each transition with ``resets INSTANCE`` restores. Such a
    transition already says that it cancels their work.
    """
    notes = []
    restarted = find_restarted_clocks(net, restored)
    if names := [t.name for t in restarted if t.memory is Memory.RESTART and not t.states_memory]:
        verb = "starts" if len(get_arrays(names)) == 1 else "start"
        message = (
            f"{name_arrays(names)} {verb} a new delay if a token is taken and replaced in one "
            "instant; write `memory restart` to confirm, or `memory resume` to pass the rest on to "
            'any next token (for a deadline across retries, see "Back-off" in the cookbook)'
        )
        notes.append(Note(message, NoteKind.CLOCK_DEFAULT, subjects=tuple(names)))
    for t, places in _list_momentary_conditions(net):
        name = name_arrays([t.name])
        message = (
            f"the delay of {name} runs on when its condition on {name_arrays(places)} fails for an "
            f"instant; write `memory resume` to confirm, or add `resets {name}` to the transition "
            "that should restart it"
        )
        notes.append(Note(message, NoteKind.CLOCK_DEFAULT, subjects=(t.name,)))
    return tuple(notes)


def find_restarted_clocks(net: Net, restored: Mapping[str, Set[str]]) -> list[Timed]:
    """List the transitions whose clocks may be interrupted and started again in one instant.

    Of an array of transitions, only the first is examined. Transitions do not count as taking the
    tokens of the places that `restored` gives for them.
    """
    interruptible = find_interruptible(net)
    if not interruptible:
        return []
    instants = _Instants(net)

    def may_restart(interruption: Interruption) -> bool:
        place = interruption.place
        rivals = (u for u in interruption.list_rivals(net) if place not in restored.get(u.name, ()))
        return any(instants.may_refill(place, rival) for rival in _select_examples(rivals))

    candidates = _select_examples(t for t in timed_transitions(net) if t.name in interruptible)
    return [t for t in candidates if any(map(may_restart, interruptible[t.name]))]


def _list_momentary_conditions(net: Net) -> Iterator[tuple[Timed, list[str]]]:
    """Yield the transitions with a condition that fails only in vanishing markings, and its places.

    Such a guard, test arc or inhibitor arc has no effect, although its author expected one.
    """
    changed = {place for t in immediate_transitions(net) for place, _ in list_changes(t)}
    candidates = [
        (t, condition)
        for t in _select_examples(timed_transitions(net))
        for condition in _list_conditions(t)
        if not changed.isdisjoint(condition[0]) and t.memory is not Memory.RESUME and is_ageing(t)
    ]
    if not candidates:
        return
    instants = _Instants(net)
    for t, (places, without) in candidates:
        restorers = instants.list_leading_to(places)
        if len(restorers) > MAX_HELPERS or is_reset(net, t):
            continue
        is_implied = ~enabling_condition(without, net) | enabling_condition(t, net)
        is_vanishing = disjoin(enabling_condition(u, net) for u in restorers)
        # A condition that never fails at all may be meant as a safeguard.
        if prove(net, is_implied | is_vanishing) and not prove(net, is_implied):
            yield t, sorted(places)


def _list_conditions(t: Timed) -> Iterator[tuple[Set[str], Timed]]:
    """Yield the places of each guard, test arc and inhibitor arc, and the transition without it."""
    if t.guard is not None:
        yield places_of(t.guard), replace(t, guard=None)
    for arc in _select_examples(a for a in t.arcs if a.kind in (ArcKind.TEST, ArcKind.INHIBITOR)):
        yield {arc.place}, replace(t, arcs=tuple(a for a in t.arcs if a is not arc))


def _select_examples(parts: Iterable[T]) -> list[T]:
    """Return the first of the transitions or arcs that one text creates, which can be thousands."""
    return [copies[0] for copies in group_pairs((x.span or id(x), x) for x in parts).values()]


class _Instants:
    """Finds the transitions that may fire in the same instant, by following arcs."""

    def __init__(self, net: Net) -> None:
        self.net = net
        self.immediates = {t.name: t for t in immediate_transitions(net)}
        # A change is a place, and whether it gains tokens.
        self.changes = {t.name: list_changes(t) for t in net.transitions}
        self.awaited = {name: self._list_awaited(t) for name, t in self.immediates.items()}
        self.causes = group_pairs((c, name) for name, own in self.changes.items() for c in own)
        self.waiting = group_pairs((c, name) for name, own in self.awaited.items() for c in own)

    def may_refill(self, place: str, taker: Transition) -> bool:
        """Return whether immediate transitions may fill a place in the instant of a firing."""
        triggers = self._find_predecessors({taker.name}) - self.immediates.keys()
        following = find_reachable(
            triggers, lambda name: (u for c in self.changes[name] for u in self.waiting[c])
        )
        names = (name for name in self.causes[place, True] if name in following)
        fillers = (self.immediates[x] for x in names if x in self.immediates and x != taker.name)
        return not all(self._must_wait(t, taker, MAX_DEPTH) for t in _select_examples(fillers))

    def list_leading_to(self, places: Set[str]) -> list[Immediate]:
        """List the immediate transitions that change some places, or enable one that does."""
        changing = {
            name for p in places for gains in (True, False) for name in self.causes[p, gains]
        }
        leading = self._find_predecessors(changing)
        return [t for name, t in self.immediates.items() if name in leading]

    def _must_wait(self, t: Immediate, fired: Transition, depth: int) -> bool:
        """Try to prove that a transition cannot follow a firing before time has passed.

        In sgd/backup_workers.spn, for example, cancelled workers wait for the end of the update.
        """
        for arc in (a for a in t.arcs if a.kind in (*NEEDS, ArcKind.INHIBITOR)):
            needs_tokens = arc.kind in NEEDS
            causes = self.causes[arc.place, needs_tokens]
            helpers = [self.immediates[name] for name in causes if name in self.immediates]
            if (helpers and not depth) or len(helpers) > MAX_HELPERS:
                continue
            holds = enabling_condition(Immediate(name=t.name, arcs=(arc,)), self.net)
            may_follow = enabling_condition(fired, self.net) & express_after(holds, fired.arcs)
            if prove(self.net, ~may_follow) and all(
                self._must_wait(helper, fired, depth - 1) for helper in helpers
            ):
                return True
        return False

    def _find_predecessors(self, names: Set[str]) -> Set[str]:
        """Name some transitions, and those that may lead to them without time passing."""
        return find_reachable(
            names, lambda name: (u for c in self.awaited.get(name, ()) for u in self.causes[c])
        )

    def _list_awaited(self, t: Immediate) -> list[Change]:
        """List the changes that can enable a transition."""
        conditions = replace(t, arcs=tuple(a for a in t.arcs if a.kind is not FLUSH))
        return [(place, not gains) for place, gains in list_disabling_changes(self.net, conditions)]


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
