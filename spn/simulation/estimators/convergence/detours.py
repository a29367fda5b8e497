"""Whether a rare firing only takes a net on a short detour from its usual behaviour."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence, Set
from functools import cached_property

import numpy as np

from spn.core.expr.nodes import constant
from spn.core.net.model import (
    ArcKind,
    Memory,
    Net,
    Timed,
    Transition,
    cached_by_net,
    place_index,
)

MAX_LENGTH = 8  # firings of a detour


def random_invariant(net: Net, changes: Sequence[Mapping[str, int]]) -> list[float]:
    """Return a random weight for each place, such that none of the changes alters the weighted sum.

    Almost surely, any other change that preserves this invariant preserves all of theirs.
    """
    from scipy.sparse import csr_array
    from scipy.sparse.linalg import lsqr

    index = place_index(net)
    entries = [(n, index[p], k) for k, change in enumerate(changes) for p, n in change.items()]
    tokens, rows, columns = np.array(entries, dtype=np.float64).reshape(-1, 3).T
    shape = len(index), len(changes) + 1
    incidence = csr_array((tokens, (rows.astype(int), columns.astype(int))), shape=shape)
    weights = np.random.default_rng(0).standard_normal(shape[0])
    return list(weights - incidence @ lsqr(incidence, weights, atol=1e-14, btol=1e-14)[0])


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

    @cached_property
    def _effects(self) -> list[Counter[str] | None]:
        return _effects(self._net)

    @cached_property
    def _consumers(self) -> dict[str, set[int]]:
        consumers: dict[str, set[int]] = defaultdict(set)
        for i, transition in enumerate(self._net.transitions):
            for arc in transition.arcs:
                if arc.kind is ArcKind.INPUT:
                    consumers[arc.place].add(i)
        return consumers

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
        return self._follow(effect, MAX_LENGTH)

    def _follow(self, change: Counter[str], length: int) -> list[int] | None:
        """Return the transitions on all paths that undo a change within `length` firings."""
        exits = next(
            (c for place in +change if (c := self._consumers[place]) and c <= self._rare), None
        )
        if exits is None:
            return [] if self._preserves_invariants(change) else None
        detour: list[int] = []
        for j in sorted(exits):
            effect = self._effects[j]
            if not length or effect is None or not _is_unconditional(self._net.transitions[j]):
                return None
            after = change.copy()
            after.update(effect)
            if (rest := self._follow(after, length - 1)) is None:
                return None
            detour += [j, *rest]
        return list(dict.fromkeys(detour))

    def _preserves_invariants(self, change: Counter[str]) -> bool:
        """Return whether a change of marking is a linear combination of frequent firings."""
        if not any(change.values()) or _nonzero(change) in self._frequent:
            return True
        weights = self._random_invariant
        return abs(sum(weights[self._places[p]] * tokens for p, tokens in change.items())) < 1e-7

    @cached_property
    def _frequent(self) -> set[tuple[tuple[str, int], ...]]:
        return {_nonzero(e) for i, e in enumerate(self._effects) if e and i not in self._rare}

    @cached_property
    def _random_invariant(self) -> list[float]:
        return random_invariant(self._net, [dict(effect) for effect in sorted(self._frequent)])


def _nonzero(change: Counter[str]) -> tuple[tuple[str, int], ...]:
    return tuple(sorted(item for item in change.items() if item[1]))


@cached_by_net
def _effects(net: Net) -> list[Counter[str] | None]:
    return [_effect(t) for t in net.transitions]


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
