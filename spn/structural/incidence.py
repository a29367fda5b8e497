"""Exact sparse incidence matrix, extended to marking-dependent multiplicities.

A transition with constant multiplicities has one column. Otherwise its effect is decomposed into
*amounts*, each with its own column: the constant 1, token counts, and other marking expressions. A
flush arc on p removes the amount #p, which includes any input arcs from p. Amounts are
non-negative, since a negative multiplicity is an error. Every reachable marking therefore satisfies

    m = m0 + sum over columns c of z_c * c,  z_c >= 0,

and a place weighting orthogonal to all columns is invariant. Inhibitors, tests, guards, capacities
and priorities only disable firings, so these conclusions still hold with them.
"""

import math
from collections.abc import Container, Mapping
from fractions import Fraction

from spn.core.expr.evaluate import fold
from spn.core.expr.linear import linear_form
from spn.core.expr.nodes import ONE, Node, Number, Tokens, as_node
from spn.core.immutable import immutable
from spn.core.net.model import (
    Arc,
    ArcKind,
    Net,
    Transition,
    cached_by_net,
    find_arc_places,
    place_index,
)

Vector = Mapping[int, int]  # index to entry, no zeros
_SIGNS = {ArcKind.INPUT: -1, ArcKind.OUTPUT: 1}


@immutable()
class Column:
    """Token changes per unit of ``amount``, multiplied by ``scale`` to make them integers.

    ``amount`` is None for the constant part of a transition's effect.
    """

    transition: int
    amount: Node | None
    changes: Vector
    scale: int = 1


@immutable()
class Incidence:
    """Incidence matrix: one constant column per transition, then the variable columns."""

    places: tuple[str, ...]
    transitions: tuple[str, ...]
    initial: tuple[int, ...]
    columns: tuple[Column, ...]

    @property
    def varying(self) -> frozenset[int]:
        """The transitions whose effect depends on the marking."""
        return frozenset(c.transition for c in self.columns if c.amount is not None)

    def by_place(self) -> list[dict[int, int]]:
        """Return the sparse rows of the matrix, one per place."""
        rows: list[dict[int, int]] = [{} for _ in self.places]
        for k, c in enumerate(self.columns):
            for p, v in c.changes.items():
                rows[p][k] = v
        return rows


def constant(arc: Arc) -> int | None:
    """Return an arc's multiplicity if it is an integer constant, else None."""
    if arc.multiplicity is ONE:
        return 1
    if not isinstance(arc.multiplicity, Number):
        return None
    v = arc.multiplicity.value
    if isinstance(v, Fraction):
        return v.numerator if v.denominator == 1 else None
    return int(v) if v.is_integer() else None


@cached_by_net
def incidence(net: Net) -> Incidence:
    """Build the incidence matrix of a validated net."""
    index = place_index(net)
    first = []
    rest = []
    for k, t in enumerate(net.transitions):
        plain = {index[a.place]: _SIGNS.get(a.kind, 0) for a in t.arcs if a.multiplicity is ONE}
        if len(plain) == len(t.arcs) and all(plain.values()):
            first.append(Column(k, None, plain))
            continue
        parts = _parts(t, index)
        first.append(_column(k, None, parts.pop(None)))
        rest += [_column(k, amount, raw) for amount, raw in parts.items() if any(raw.values())]
    return Incidence(
        places=tuple(p.name for p in net.places),
        transitions=tuple(t.name for t in net.transitions),
        initial=tuple(p.initial for p in net.places),
        columns=(*first, *rest),
    )


def express_changes(net: Net, places: Container[str]) -> dict[int, Node]:
    """Return what each transition adds to the total of some places, as a marking expression.

    The keys are the indices of the transitions that change the total.
    """
    matrix = incidence(net)
    changes: dict[int, Node] = {}
    for column in matrix.columns:
        if gain := sum(v for p, v in column.changes.items() if matrix.places[p] in places):
            term = as_node(Fraction(gain, column.scale))
            if column.amount is not None:
                term *= column.amount
            t = column.transition
            changes[t] = changes[t] + term if t in changes else term
    return changes


Parts = dict[Node | None, dict[int, Fraction | int]]


def _parts(t: Transition, index: Mapping[str, int]) -> Parts:
    """Decompose the effect of a transition by amount and place."""
    parts: Parts = {None: {}}
    flushed = find_arc_places(t, ArcKind.FLUSH)
    for place in flushed:
        _add(parts, Tokens(place), index[place], -1)
    for a in t.arcs:
        if a.kind is ArcKind.OUTPUT:
            _add_arc(parts, a, index[a.place], 1)
        elif a.kind is ArcKind.INPUT and a.place not in flushed:
            _add_arc(parts, a, index[a.place], -1)
    return parts


def _add_arc(parts: Parts, a: Arc, place: int, sign: int) -> None:
    multiplicity = constant(a)
    if multiplicity is not None:
        _add(parts, None, place, sign * multiplicity)
        return
    node = fold(a.multiplicity)
    as_sum = linear_form(node)
    if as_sum is None:
        _add(parts, node, place, sign)
        return
    _add(parts, None, place, sign * as_sum[1])
    for name, factor in as_sum[0].items():
        _add(parts, Tokens(name), place, sign * factor)


def _add(parts: Parts, amount: Node | None, place: int, value: Fraction | int) -> None:
    column = parts.setdefault(amount, {})
    column[place] = column.get(place, 0) + value


def _column(transition: int, amount: Node | None, column: Mapping[int, Fraction | int]) -> Column:
    """Scale a rational column by its least common denominator."""
    scale = math.lcm(*[v.denominator for v in column.values()])
    return Column(transition, amount, {p: int(v * scale) for p, v in column.items() if v}, scale)
