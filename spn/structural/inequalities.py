"""Linear inequalities over integers from 0, some of them alternatives: whether they exclude each
other.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from spn.structural.algebra import ENTRY, Clock

# times that what follows from one variable is followed at a time: two without limit may push each
# other up for ever
PATIENCE = 20
STEP = 20  # what the clock counts for taking up an inequality or a choice, besides its entries


@dataclass(frozen=True, slots=True)
class AtLeast:
    """sum of weights * tokens >= total, in integers."""

    weights: Mapping[int, int]
    total: int


System = tuple[AtLeast, ...]  # all of them hold
Ways = tuple[System, ...]  # a choice: one of them holds
Way = tuple[int, ...]  # inequalities that hold together, by number


def exactly(weights: Mapping[int, int], total: int) -> System:
    """A sum from below and from above."""
    return AtLeast(weights, total), AtLeast({p: -w for p, w in weights.items()}, -total)


def impossible(
    holding: System, choices: Sequence[Ways], most: Sequence[float], clock: Clock
) -> bool:
    """Whether nothing fits, with at most so much of each variable; False where something may.
    TooLong where the clock runs out.
    """
    # the most of sums that are bounded as a whole
    limits = {frozenset((p, -w) for p, w in a.weights.items()): -a.total for a in holding}
    open_ = [
        tuple(
            way
            for way in ways
            if all(a.total <= limits.get(frozenset(a.weights.items()), a.total) for a in way)
        )
        for ways in choices
    ]
    return _Search(holding, open_, clock).impossible(most)


@dataclass(slots=True)
class _Case:
    """What is known: the least and most of every variable, by number the inequalities that hold,
    and the ways left of each choice that is open.
    """

    low: list[int]
    high: list[float]
    holding: set[int]
    open: dict[int, tuple[Way, ...]]

    def copy(self) -> _Case:
        return _Case([*self.low], [*self.high], {*self.holding}, {**self.open})


class _Search:
    """Inequalities and choices, by the variables that they speak of."""

    def __init__(self, holding: System, choices: Sequence[Ways], clock: Clock) -> None:
        self.clock = clock
        self.inequalities = [*holding]
        self.first = range(len(holding))
        self.choices = [tuple(self._numbered(way) for way in ways) for ways in choices]
        self.users: dict[int, list[int]] = {}
        self.choosers: dict[int, dict[int, None]] = {}
        for k, a in enumerate(self.inequalities):
            for p in a.weights:
                self.users.setdefault(p, []).append(k)
        for c, ways in enumerate(self.choices):
            for p in (p for way in ways for k in way for p in self.inequalities[k].weights):
                self.choosers.setdefault(p, {})[c] = None

    def _numbered(self, way: System) -> Way:
        first = len(self.inequalities)
        self.inequalities += way
        return tuple(range(first, len(self.inequalities)))

    def impossible(self, most: Sequence[float]) -> bool:
        start = _Case([0] * len(most), [*most], set(), dict(enumerate(self.choices)))
        cases = [start] if self._settled(start, self.first, range(len(self.choices))) else []
        while cases:
            case = cases.pop()
            if not self._tried(case):
                continue
            if not case.open:
                return False
            ways = min(case.open.values(), key=len)
            cases += [after for way in ways if (after := self._with(case, way)) is not None]
        return True

    def _with(self, case: _Case, way: Way) -> _Case | None:
        after = case.copy()
        self.clock.spend(STEP + (len(case.low) + len(case.holding) + len(case.open)) // ENTRY)
        return after if self._settled(after, way) else None

    def _tried(self, case: _Case) -> bool:
        """Leave out every way that is impossible by itself; False where a choice has none left."""
        for c in [*case.open]:
            ways = case.open.get(c, ())
            left = tuple(way for way in ways if self._with(case, way) is not None)
            if len(left) < len(ways):
                case.open[c] = left
                if not self._settled(case, (), (c,)):
                    return False
        return True

    def _settled(self, case: _Case, new: Iterable[int], choices: Iterable[int] = ()) -> bool:
        """Take in new inequalities, and all that follows by bounds of single variables; False where
        something cannot hold.
        """
        waiting, chosen = dict.fromkeys(new), dict.fromkeys(choices)
        times: Counter[int] = Counter()
        case.holding.update(waiting)
        while waiting or chosen:
            if not waiting:
                forced = self._chosen(case, chosen.popitem()[0])
                if forced is None:
                    return False
                case.holding.update(forced)
                waiting |= dict.fromkeys(forced)
                continue
            a = self.inequalities[waiting.popitem()[0]]
            self.clock.spend(STEP + ENTRY * len(a.weights))
            best = _best(a, case)
            if best < a.total:
                return False
            for p in _narrowed(a, best, case):
                times[p] += 1
                if times[p] > PATIENCE:
                    continue
                waiting |= dict.fromkeys(k for k in self.users[p] if k in case.holding)
                chosen |= self.choosers.get(p, {})
        return True

    def _chosen(self, case: _Case, c: int) -> Way | None:
        """What a choice says by now: None where no way is left, the inequalities of the only one,
        else nothing.
        """
        if c not in case.open:
            return ()
        self.clock.spend(STEP * (1 + len(case.open[c])))
        left = tuple(
            way for way in case.open[c] if all(_best(a, case) >= a.total for a in self._of(way))
        )
        case.open[c] = left
        if len(left) == 1 or any(
            all(_worst(a, case) >= a.total for a in self._of(way)) for way in left
        ):
            del case.open[c]
        return None if not left else left[0] if len(left) == 1 else ()

    def _of(self, way: Way) -> Iterator[AtLeast]:
        return (self.inequalities[k] for k in way)


def _narrowed(a: AtLeast, best: float, case: _Case) -> list[int]:
    """The variables whose bounds an inequality narrows: each has to make up for what the others
    lack at best.
    """
    if best == math.inf:
        return []
    spare, found = int(best) - a.total, []
    for p, w in a.weights.items():
        if w > 0 and (least := int(case.high[p]) - spare // w) > case.low[p]:
            case.low[p] = least
            found.append(p)
        elif w < 0 and (limit := case.low[p] + spare // -w) < case.high[p]:
            case.high[p] = limit
            found.append(p)
    return found


def _best(a: AtLeast, case: _Case) -> float:
    return sum(w * (case.high[p] if w > 0 else case.low[p]) for p, w in a.weights.items())


def _worst(a: AtLeast, case: _Case) -> float:
    return sum(w * (case.low[p] if w > 0 else case.high[p]) for p, w in a.weights.items())
