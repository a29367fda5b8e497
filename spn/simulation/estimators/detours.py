"""Whether a rare firing only takes a net on a short detour from its usual behaviour."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Set

import numpy as np

from spn.core.expr.nodes import constant
from spn.core.net.model import ArcKind, Memory, Net, Timed, Transition, place_index

MAX_LENGTH = 8  # firings of a detour


class DetourFinder:
    """Follows the tokens of a rare firing until they are back in the frequently used subnet.

    Parameters
    ----------
    net : Net
        The net.
    rare : set of int
        Indices of the transitions that hardly fired.
    """

    def __init__(self, net: Net, rare: Set[int]) -> None:
        self._net, self._rare = net, rare
        self._places = place_index(net)
        self._effects = [_effect(t) for t in net.transitions]
        self._consumers: dict[str, set[int]] = defaultdict(set)
        for i, transition in enumerate(net.transitions):
            for arc in transition.arcs:
                if arc.kind is ArcKind.INPUT:
                    self._consumers[arc.place].add(i)

    def competitors(self, i: int) -> set[int]:
        """Return the other transitions that take tokens from an input place of transition ``i``."""
        return {
            j
            for arc in self._net.transitions[i].arcs
            if arc.kind is ArcKind.INPUT
            for j in self._consumers[arc.place]
        } - {i}

    def find(self, i: int) -> list[int] | None:
        """Return the transitions that undo a firing of ``i``, or None if they are not evident."""
        transitions, effect = self._net.transitions, self._effects[i]
        if effect is None or any(
            isinstance(t := transitions[j], Timed) and t.memory is Memory.REPEAT
            for j in self.competitors(i)
        ):
            return None  # repeated work can be preempted again and again
        change = effect.copy()
        detour: list[int] = []
        for _ in range(MAX_LENGTH):
            exits = next(
                (c for place in +change if (c := self._consumers[place]) and c <= self._rare), None
            )
            if exits is None:
                return detour if self._preserves_invariants(change) else None
            j = min(exits)
            if len(exits) > 1 or self._effects[j] is None or not _is_unconditional(transitions[j]):
                break
            change.update(self._effects[j])
            detour.append(j)
        return None

    def _preserves_invariants(self, change: Counter[str]) -> bool:
        """Return whether a change of marking is a linear combination of frequent firings."""
        frequent = [
            effect for i, effect in enumerate(self._effects) if effect and i not in self._rare
        ]
        if not any(change.values()) or change in frequent:
            return True
        from scipy.sparse import dok_array
        from scipy.sparse.linalg import lsqr

        incidence = dok_array((len(self._places), len(frequent) + 1))
        for column, effect in enumerate(frequent):
            for place, tokens in effect.items():
                incidence[self._places[place], column] = tokens
        residual = lsqr(
            incidence.tocsr(),
            np.array([float(change[place]) for place in self._places]),
            atol=1e-10,
            btol=1e-10,
        )[3]
        return bool(residual < 1e-6)


def _effect(transition: Transition) -> Counter[str] | None:
    """Return the change of marking, or None unless all arcs move single tokens."""
    change: Counter[str] = Counter()
    for arc in transition.arcs:
        if arc.kind in (ArcKind.TEST, ArcKind.INHIBITOR):
            continue
        if arc.kind is ArcKind.FLUSH or constant(arc.multiplicity) != 1:
            return None
        change[arc.place] += 1 if arc.kind is ArcKind.OUTPUT else -1
    return change


def _is_unconditional(transition: Transition) -> bool:
    """Return whether one token always makes a transition fire, after a delay that ignores the
    marking.
    """
    if isinstance(transition, Timed) and (
        not constant(transition.speed) or constant(transition.scale) is None
    ):
        return False
    return (
        transition.guard is None
        and sum(arc.kind is not ArcKind.OUTPUT for arc in transition.arcs) == 1
    )
