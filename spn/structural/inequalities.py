"""Infeasibility proofs for disjunctive linear constraints over non-negative integers."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from spn.core import budget
from spn.structural.algebra import ENTRY, StepBudget, kernel

# Updates per variable in one propagation. Unbounded variables could raise each other forever.
MAX_UPDATES = 20
STEP = 20  # fixed cost of processing an inequality or a disjunction


@dataclass(frozen=True, slots=True)
class AtLeast:
    """sum of weights * tokens >= total, in integers."""

    weights: Mapping[int, int]
    total: int


System = tuple[AtLeast, ...]  # a conjunction
Disjunction = tuple[System, ...]
Branch = tuple[int, ...]  # a conjunction, as inequality indices


def exactly(weights: Mapping[int, int], total: int) -> System:
    """Express an equation as two inequalities."""
    return AtLeast(weights, total), AtLeast({p: -w for p, w in weights.items()}, -total)


def prove_infeasible(
    required: System, choices: Sequence[Disjunction], upper: Sequence[float], clock: StepBudget
) -> bool:
    """Try to prove the constraints infeasible within the variables' upper bounds.

    False is inconclusive. Raises StepLimitError if the budget is exhausted.
    """
    # Upper bounds on entire linear forms.
    limits = {frozenset((p, -w) for p, w in a.weights.items()): -a.total for a in required}
    open_ = [
        tuple(
            branch
            for branch in branches
            if all(a.total <= limits.get(frozenset(a.weights.items()), a.total) for a in branch)
        )
        for branches in choices
    ]
    return _Search(required, open_, clock).impossible(upper)


@dataclass(slots=True)
class _Case:
    """A search node: variable bounds, asserted inequalities and open disjunctions."""

    low: list[int]
    high: list[float]
    asserted: set[int]
    open: dict[int, tuple[Branch, ...]]

    def copy(self) -> _Case:
        return _Case([*self.low], [*self.high], {*self.asserted}, {**self.open})


class _Search:
    """DPLL search over constraints that are indexed by their variables."""

    def __init__(self, required: System, choices: Sequence[Disjunction], clock: StepBudget) -> None:
        self.clock = clock
        self.inequalities = [*required]
        self.first = range(len(required))
        self.choices = [
            tuple(self._register(branch) for branch in branches) for branches in choices
        ]
        self.users: dict[int, list[int]] = {}
        self.choosers: dict[int, dict[int, None]] = {}
        for k, a in enumerate(self.inequalities):
            for p in a.weights:
                self.users.setdefault(p, []).append(k)
        for c, branches in enumerate(self.choices):
            for p in (
                p for branch in branches for k in branch for p in self.inequalities[k].weights
            ):
                self.choosers.setdefault(p, {})[c] = None

    def _register(self, branch: System) -> Branch:
        first = len(self.inequalities)
        self.inequalities += branch
        return tuple(range(first, len(self.inequalities)))

    def impossible(self, upper: Sequence[float]) -> bool:
        start = _Case([0] * len(upper), [*upper], set(), dict(enumerate(self.choices)))
        cases = [start] if self._propagate(start, self.first, range(len(self.choices))) else []
        if cases and not self._find_zeros(start):
            return True
        while cases:
            case = cases.pop()
            if not self._probe(case):
                continue
            if not case.open:
                if self._equations_have_solution(case):
                    return False
                continue
            branches = min(case.open.values(), key=len)
            cases += [
                after for branch in branches if (after := self._assume(case, branch)) is not None
            ]
        return True

    def _equations_have_solution(self, case: _Case) -> bool:
        """Solve the equations for the variables that are not fixed, which bounds cannot do."""
        # a further variable multiplies the constants
        one = len(case.low)
        rows = []
        for a in self._of(tuple(sorted(case.asserted))):
            free = {p: w for p, w in a.weights.items() if case.low[p] < case.high[p]}
            free[one] = (
                sum(w * case.low[p] for p, w in a.weights.items() if p not in free) - a.total
            )
            rows.append({p: w for p, w in free.items() if w})
        negated = {frozenset((p, -w) for p, w in row.items()) for row in rows}
        equations = [row for row in rows if row and frozenset(row.items()) in negated]
        return any(y.get(one) for y in kernel(equations, range(one + 1), self.clock))

    def _assume(self, case: _Case, branch: Branch) -> _Case | None:
        budget.check()
        after = case.copy()
        self.clock.spend(STEP + (len(case.low) + len(case.asserted) + len(case.open)) // ENTRY)
        return after if self._propagate(after, branch) else None

    def _find_zeros(self, case: _Case) -> bool:
        """Fix the variables that cannot be positive; return False on a contradiction.

        This settles each worker on its own, where splitting would try all their combinations.
        """
        progress = True
        while progress:
            progress = False
            for p in self.choosers:
                if (
                    case.low[p] == 0 < case.high[p]
                    and self._assume(case, self._register((AtLeast({p: 1}, 1),))) is None
                ):
                    progress = True
                    if not self._propagate(case, self._register((AtLeast({p: -1}, 0),))):
                        return False
        return True

    def _probe(self, case: _Case) -> bool:
        """Drop the branches that fail when assumed; return False on a contradiction."""
        for c in [*case.open]:
            branches = case.open.get(c, ())
            left = tuple(branch for branch in branches if self._assume(case, branch) is not None)
            if len(left) < len(branches):
                case.open[c] = left
                if not self._propagate(case, (), (c,)):
                    return False
        return True

    def _propagate(self, case: _Case, new: Iterable[int], choices: Iterable[int] = ()) -> bool:
        """Assert inequalities and propagate bounds; return False on a contradiction."""
        waiting = dict.fromkeys(new)
        chosen = dict.fromkeys(choices)
        times: Counter[int] = Counter()
        case.asserted.update(waiting)
        while waiting or chosen:
            if not waiting:
                forced = self._simplify(case, chosen.popitem()[0])
                if forced is None:
                    return False
                case.asserted.update(forced)
                waiting |= dict.fromkeys(forced)
                continue
            a = self.inequalities[waiting.popitem()[0]]
            self.clock.spend(STEP + ENTRY * len(a.weights))
            best = _max_value(a, case)
            if best < a.total:
                return False
            for p in _tighten(a, best, case):
                times[p] += 1
                if times[p] > MAX_UPDATES:
                    continue
                waiting |= dict.fromkeys(k for k in self.users[p] if k in case.asserted)
                chosen |= self.choosers.get(p, {})
        return True

    def _simplify(self, case: _Case, c: int) -> Branch | None:
        """Simplify a disjunction; return the forced inequalities, or None if it is false."""
        if c not in case.open:
            return ()
        self.clock.spend(STEP * (1 + len(case.open[c])))
        left = tuple(
            branch
            for branch in case.open[c]
            if all(_max_value(a, case) >= a.total for a in self._of(branch))
        )
        case.open[c] = left
        if len(left) == 1 or any(
            all(_min_value(a, case) >= a.total for a in self._of(branch)) for branch in left
        ):
            del case.open[c]
        if not left:
            return None
        return left[0] if len(left) == 1 else ()

    def _of(self, branch: Branch) -> Iterator[AtLeast]:
        return (self.inequalities[k] for k in branch)


def _tighten(a: AtLeast, best: float, case: _Case) -> list[int]:
    """Tighten variable bounds with one inequality and return the changed variables."""
    if best == math.inf:
        # A single unbounded term must make up for the others.
        (p, w), *others = (
            (p, w) for p, w in a.weights.items() if w > 0 and case.high[p] == math.inf
        )
        if others:
            return []
        rest = _max_value(AtLeast({q: v for q, v in a.weights.items() if q != p}, 0), case)
        before = case.low[p]
        case.low[p] = max(case.low[p], -((int(rest) - a.total) // w))
        return [p] if case.low[p] > before else []
    slack = int(best) - a.total
    tightened = []
    for p, w in a.weights.items():
        if w > 0 and (least := int(case.high[p]) - slack // w) > case.low[p]:
            case.low[p] = least
            tightened.append(p)
        elif w < 0 and (limit := case.low[p] + slack // -w) < case.high[p]:
            case.high[p] = limit
            tightened.append(p)
    return tightened


def _max_value(a: AtLeast, case: _Case) -> float:
    return sum(w * (case.high[p] if w > 0 else case.low[p]) for p, w in a.weights.items())


def _min_value(a: AtLeast, case: _Case) -> float:
    return sum(w * (case.low[p] if w > 0 else case.high[p]) for p, w in a.weights.items())
