"""Sums of tokens that are the same in every reachable marking, beyond the semiflows.

- A *semiflow* is a sum that no firing changes.
- A sum may be changed and still be *restored*: where a transition takes all tokens that there are
  (a flush arc, say, or an input from a place that holds no more), what it leaves does not depend on
  what was there. Such sums are sought among the semiflows of the net without these transitions, and
  kept if every one of them, wherever it is enabled, leaves what was there at first: a proof by
  induction.
- A sum may change by *multiples* of a number, as the pieces of messages do that are cut and put
  together as a whole. It is written with a further variable, how many times that number it is.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from fractions import Fraction

from spn.core.expr.nodes import Tokens
from spn.core.net.model import ArcKind, Net, place_index
from spn.structural.algebra import Clock, TooLong, kernel, product
from spn.structural.bounds import bounds
from spn.structural.incidence import Column, Incidence, Vector, constant, incidence
from spn.structural.inequalities import AtLeast, System, exactly, impossible
from spn.structural.semiflows import Limits, extreme_rays, place_semiflows

FLOWS = Limits(most=10_000, seconds=0.5)
SECONDS = 0.2  # for the induction of one sum
MAX_MODULI = 4


@dataclass(frozen=True, slots=True)
class Known:
    """Equations that hold in every reachable marking, and the most of every variable: of the
    places, then of the further ones.
    """

    sums: System
    most: tuple[float, ...]


def known(net: Net) -> Known:
    """The semiflows, and upper bounds of places."""
    matrix, most = incidence(net), bounds(net).most
    sums = tuple(a for y in _flows(matrix) for a in exactly(y, _initial(matrix, y)))
    return Known(sums, tuple(most.get(p.name, math.inf) for p in net.places))


def _flows(matrix: Incidence) -> Sequence[Vector]:
    """The minimal semiflows; where they are too many, a basis of all sums that no firing changes,
    some weights of which are negative.
    """
    found, places = place_semiflows(matrix, FLOWS), range(len(matrix.places))
    if not found.stopped:
        return found.vectors
    try:
        return kernel((c.changes for c in matrix.columns), places, Clock(FLOWS.seconds))
    except TooLong:
        return ()


def more_known(net: Net, first: Known) -> Known | None:
    """The same with sums that are restored, or change by multiples; None where there are none."""
    matrix = incidence(net)
    sums = first.sums + tuple(
        a for y in _restored(net, matrix, first) for a in exactly(y, _initial(matrix, y))
    )
    most = first.most
    for y, step in _stepwise(net, matrix):
        sums += exactly({**y, len(most): -step}, _initial(matrix, y) % step)
        most = (*most, math.inf)
    return None if len(sums) == len(first.sums) else Known(sums, most)


def _initial(matrix: Incidence, y: Vector) -> int:
    return product(y, dict(enumerate(matrix.initial)))


# --- restored -------------------------------------------------------------------------------------


def _restored(net: Net, matrix: Incidence, first: Known) -> Iterator[Vector]:
    emptying = matrix.varying
    if not emptying:
        return
    rest = extreme_rays(
        (c.changes for c in matrix.columns if c.transition not in emptying),
        range(len(matrix.places)),
        FLOWS,
    )
    for y in rest.vectors:
        changed = {c.transition for c in matrix.columns if product(y, c.changes)}
        if changed and all(_leaves(net, matrix, first, y, t) for t in changed):
            yield y


def _leaves(net: Net, matrix: Incidence, first: Known, y: Vector, t: int) -> bool:
    """Whether a transition, wherever it is enabled and the sum is what it was at first, leaves it
    so.
    """
    total = _initial(matrix, y)
    after = _after(net, y, [c for c in matrix.columns if c.transition == t])
    if after is None:
        return False
    weights, gain = after
    wrong = (
        (AtLeast(weights, total - gain + 1),),
        (AtLeast({p: -w for p, w in weights.items()}, gain - total + 1),),
    )
    try:
        return impossible(
            (*first.sums, *exactly(y, total), *_enabled(net, t)),
            [wrong],
            first.most,
            Clock(SECONDS),
        )
    except TooLong:
        return False


def _after(net: Net, y: Vector, columns: list[Column]) -> tuple[dict[int, int], int] | None:
    """The sum after a firing, as weights of the places before it and a constant; None where it is
    not linear, or not whole.
    """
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


def _enabled(net: Net, t: int) -> Iterator[AtLeast]:
    """What surely holds where a transition is enabled."""
    index = place_index(net)
    needs: dict[int, int] = {}
    for a in net.transitions[t].arcs:
        if a.kind is ArcKind.INPUT:
            needs[index[a.place]] = needs.get(index[a.place], 0) + (constant(a) or 0)
    yield from (AtLeast({p: 1}, k) for p, k in needs.items() if k)


# --- by multiples ---------------------------------------------------------------------------------


def _stepwise(net: Net, matrix: Incidence) -> Iterator[tuple[Vector, int]]:
    """Sums that every firing changes by a multiple of a number above 1, with that number."""
    steps = {
        k
        for t in net.transitions
        for a in t.arcs
        if a.kind in (ArcKind.INPUT, ArcKind.OUTPUT) and (k := constant(a) or 0) > 1
    }
    for step in sorted(steps)[:MAX_MODULI]:
        found = extreme_rays(
            (_remainders(c, step) for c in matrix.columns), range(len(matrix.places)), FLOWS
        )
        yield from (
            (y, step) for y in found.vectors if any(product(y, c.changes) for c in matrix.columns)
        )


def _remainders(c: Column, step: int) -> Mapping[int, int]:
    """A column without the entries that are multiples of a number, where what it changes is an
    integer of them.
    """
    return c.changes if c.scale > 1 else {p: v for p, v in c.changes.items() if v % step}
