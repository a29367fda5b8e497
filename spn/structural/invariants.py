"""Linear invariants of the reachable markings.

- A *semiflow* is a weighted token sum that no firing changes.
- An *inductive* invariant is a semiflow of the net without its marking-dependent transitions,
  such as flushes, that each of those provably restores whenever it is enabled.
- A *modular* invariant is a sum that changes only by multiples of a constant, as when messages
  are split into pieces. An auxiliary variable represents the multiple.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from fractions import Fraction

from spn.core.expr.nodes import Tokens
from spn.core.net.model import ArcKind, Net, place_index
from spn.structural.algebra import (
    Row,
    StepBudget,
    StepLimitError,
    kernel,
    linear_combination,
    product,
)
from spn.structural.bounds import bounds
from spn.structural.incidence import Column, Incidence, Vector, constant, incidence
from spn.structural.inequalities import AtLeast, System, exactly, prove_infeasible
from spn.structural.semiflows import Limits, extreme_rays, place_semiflows

FLOWS = Limits(most=10_000, seconds=0.5)
SECONDS = 0.2  # for the induction of one sum
MAX_FLOWS_PER_PLACE = 2  # propagating more would use up the budget of a proof
MAX_MODULI = 4


@dataclass(frozen=True, slots=True)
class Constraints:
    """Invariant equations and upper bounds, over places and then auxiliary variables."""

    sums: System
    most: tuple[float, ...]


def basic_constraints(net: Net) -> Constraints:
    """Collect the semiflows and place bounds of a net."""
    matrix = incidence(net)
    most = bounds(net).most
    sums = tuple(a for y in _flows(matrix) for a in exactly(y, _initial(matrix, y)))
    return Constraints(sums, tuple(most.get(p.name, math.inf) for p in net.places))


def _flows(matrix: Incidence) -> Sequence[Vector]:
    """Return the minimal P-semiflows unless there are too many, and a basis of signed flows."""
    rays = place_semiflows(matrix, FLOWS)
    too_many = rays.stopped or len(rays.vectors) > MAX_FLOWS_PER_PLACE * len(matrix.places)
    flows = [] if too_many else list(rays.vectors)
    clock = StepBudget(FLOWS.seconds)
    with suppress(StepLimitError):
        basis = list(kernel((c.changes for c in matrix.columns), range(len(matrix.places)), clock))
        with suppress(StepLimitError):
            _shorten(basis, clock)
        flows += [y for y in basis if too_many or min(y.values()) < 0 < max(y.values())]
    return flows


def _shorten(basis: list[Row], clock: StepBudget) -> None:
    """Combine pairs of flows while that removes places, since short flows propagate best."""
    progress = True
    while progress:
        progress = False
        users: dict[int, list[int]] = {}
        for i, y in enumerate(basis):
            for p in y:
                users.setdefault(p, []).append(i)
        for i in range(len(basis)):
            for j, p in {k: q for q in basis[i] for k in users.get(q, ()) if k != i}.items():
                x = basis[i]
                y = basis[j]
                clock.spend(min(len(x), len(y)))
                if p in x and p in y and 2 * len(x.keys() & y.keys()) > len(y):
                    clock.spend(len(x))
                    if len(shorter := linear_combination(x, y[p], y, -x[p])) < len(x):
                        basis[i] = shorter
                        progress = True


def extended_constraints(net: Net, first: Constraints) -> Constraints | None:
    """Add inductive and modular invariants; return None if there are none."""
    matrix = incidence(net)
    sums = first.sums + tuple(
        a
        for y in _inductive_invariants(net, matrix, first)
        for a in exactly(y, _initial(matrix, y))
    )
    most = first.most
    for y, step in _modular_invariants(net, matrix):
        sums += exactly({**y, len(most): -step}, _initial(matrix, y) % step)
        most = (*most, math.inf)
    return None if len(sums) == len(first.sums) else Constraints(sums, most)


def _initial(matrix: Incidence, y: Vector) -> int:
    return product(y, dict(enumerate(matrix.initial)))


# --- restored -------------------------------------------------------------------------------------


def _inductive_invariants(net: Net, matrix: Incidence, first: Constraints) -> Iterator[Vector]:
    emptying = matrix.varying
    if not emptying:
        return
    others = tuple(c for c in matrix.columns if c.transition not in emptying)
    for y in _flows(replace(matrix, columns=others)):
        changed = {c.transition for c in matrix.columns if product(y, c.changes)}
        if changed and all(_preserves(net, matrix, first, y, t) for t in changed):
            yield y


def _preserves(net: Net, matrix: Incidence, first: Constraints, y: Vector, t: int) -> bool:
    """Try to prove that firing ``t`` keeps the sum ``y`` at its initial value."""
    total = _initial(matrix, y)
    after = _after(net, y, [c for c in matrix.columns if c.transition == t])
    if after is None:
        return False
    weights, gain = after
    violation = (
        (AtLeast(weights, total - gain + 1),),
        (AtLeast({p: -w for p, w in weights.items()}, gain - total + 1),),
    )
    try:
        return prove_infeasible(
            (*first.sums, *exactly(y, total), *_enabling_constraints(net, t)),
            [violation],
            first.most,
            StepBudget(SECONDS),
        )
    except StepLimitError:
        return False


def _after(net: Net, y: Vector, columns: list[Column]) -> tuple[dict[int, int], int] | None:
    """Express the sum after a firing as an integer affine form of the marking, or None."""
    index = place_index(net)
    weights: dict[int, Fraction] = {p: Fraction(w) for p, w in y.items()}
    gain = Fraction(0)
    for c in columns:
        change = Fraction(product(y, c.changes), c.scale)
        if isinstance(c.amount, Tokens):
            p = index[c.amount.place]
            weights[p] = weights.get(p, Fraction(0)) + change
        elif c.amount is None:
            gain += change
        elif change:
            return None
    if any(w.denominator > 1 for w in (*weights.values(), gain)):
        return None
    return {p: int(w) for p, w in weights.items() if w}, int(gain)


def _enabling_constraints(net: Net, t: int) -> Iterator[AtLeast]:
    """Yield necessary conditions for a transition to be enabled."""
    index = place_index(net)
    needs: dict[int, int] = {}
    for a in net.transitions[t].arcs:
        if a.kind is ArcKind.INPUT:
            needs[index[a.place]] = needs.get(index[a.place], 0) + (constant(a) or 0)
    yield from (AtLeast({p: 1}, k) for p, k in needs.items() if k)


# --- by multiples ---------------------------------------------------------------------------------


def _modular_invariants(net: Net, matrix: Incidence) -> Iterator[tuple[Vector, int]]:
    """Yield (weights, modulus) for sums that change only by multiples of the modulus."""
    steps = {
        k
        for t in net.transitions
        for a in t.arcs
        if a.kind in (ArcKind.INPUT, ArcKind.OUTPUT) and (k := constant(a) or 0) > 1
    }
    for step in sorted(steps)[:MAX_MODULI]:
        rays = extreme_rays(
            (_remainders(c, step) for c in matrix.columns), range(len(matrix.places)), FLOWS
        )
        yield from (
            (y, step) for y in rays.vectors if any(product(y, c.changes) for c in matrix.columns)
        )


def _remainders(c: Column, step: int) -> Mapping[int, int]:
    """Drop the entries of an unscaled column that are multiples of ``step``."""
    return c.changes if c.scale > 1 else {p: v for p, v in c.changes.items() if v % step}
