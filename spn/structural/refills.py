"""The clocks whose token can be taken and replaced within one instant.

Such a clock starts again in spn, but runs on in tools that look only at tangible markings. Proofs rule
out most of the candidates that :mod:`spn.core.net.interruptions` finds from the arcs.
"""

from collections.abc import Iterable, Set
from dataclasses import replace

from spn.core.graphs import find_reachable
from spn.core.grouping import group_pairs
from spn.core.net.enabling import enabling_condition, express_after
from spn.core.net.interruptions import Interruption, find_interruptible
from spn.core.net.model import (
    FLUSH,
    NEEDS,
    ArcKind,
    Immediate,
    Net,
    Timed,
    Transition,
    immediate_transitions,
    timed_transitions,
)
from spn.core.net.queues import Change, list_changes, list_disabling_changes
from spn.structural.proof import prove

# Limits on the proofs about one instant. Beyond them, the arcs alone decide.
MAX_HELPERS = 20  # immediate transitions that can restore one condition
MAX_DEPTH = 2  # of the chain of such transitions


def find_restarted_clocks(net: Net) -> list[Timed]:
    """List the transitions whose clocks may be interrupted and started again in one instant.

    Of an array of transitions, only the first is examined.
    """
    interruptible = find_interruptible(net)
    if not interruptible:
        return []
    instants = _Instants(net)

    def may_restart(interruption: Interruption) -> bool:
        rivals = _select_examples(interruption.list_rivals(net))
        return any(instants.may_refill(interruption.place, rival) for rival in rivals)

    candidates = _select_examples(t for t in timed_transitions(net) if t.name in interruptible)
    return [t for t in candidates if any(map(may_restart, interruptible[t.name]))]


def _select_examples[T: Transition](parts: Iterable[T]) -> list[T]:
    """Return the first of the transitions that one text creates, which can be thousands."""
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
