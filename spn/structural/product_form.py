"""Recognition of product-form stochastic Petri nets.

A *bag* is the input or output multiset of a transition. Transitions define a routing graph on bags.
If each of its components is strongly connected, the traffic equations have a solution v > 0, and
the stationary distribution is

    pi(m) = 1/G * product over places of y_p^m_p / (theta_p(1) ... theta_p(m_p)),

provided that y solves product of y_p^(O_p(t) - I_p(t)) = v(O(t)) / v(I(t)) for every transition
(Henderson, Lucic and Taylor 1989, J. Austral. Math. Soc. B 31, 180; Coleman, Henderson and Taylor
1996, Perform. Eval. 26, 159). These equations are linear in log y. They are solvable for all rates
if the incidence rank equals bags minus components (Haddad, Moreaux, Sereno and Silva 2005, Perform.
Eval. 59, 313). Otherwise the product of (v(O)/v(I))^x must be 1 for every T-flow x, which is
checked in rational arithmetic.

All transitions must be exponential, with constant speed and plain arcs. A transition with a single
unit input may have k or infinitely many servers if all consumers of that place do, giving
theta_p(n) = min(k, n). Such state machines are the networks of Gordon and Newell 1967 (Oper. Res.
15, 254). For BCMP networks, see :mod:`spn.solvers.product_form.stations`.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import replace
from fractions import Fraction

from spn.core.distributions.exponential import Exponential
from spn.core.expr.nodes import Number
from spn.core.immutable import immutable
from spn.core.net.model import INFINITE, ArcKind, Memory, Net, Timed, Transition, place_index
from spn.structural.algebra import StepBudget, StepLimitError, kernel, row_reduce
from spn.structural.classes import classes, obstacles
from spn.structural.incidence import constant

MAX_BAGS = 400
ROUNDING = Fraction(1, 10**9)
MAX_BITS = 200_000  # of the exact products checked
Bag = frozenset[tuple[int, int]]  # place and number of tokens


@immutable()
class ProductForm:
    """Whether a product form was found (None if undecided), and if it holds for any rates."""

    found: bool | None
    reason: str
    any_rates: bool = False


def product_form(net: Net, bounds: Sequence[int | None]) -> ProductForm:
    """Test a net for product form, given upper bounds on its places."""
    why = _unsupported_reason(net, bounds)
    if why:
        return ProductForm(False, why)
    verdict = _check_routing(net)
    if verdict.found and any(b is None for b in bounds):
        return replace(
            verdict,
            reason=f"{verdict.reason}; if there is a steady state, since not every place has a "
            "bound",
        )
    return verdict


def _check_routing(net: Net) -> ProductForm:
    index = place_index(net)
    moves = [
        (i, o, _rate(t))
        for t in net.transitions
        if (i := _bag(t, ArcKind.INPUT, index)) != (o := _bag(t, ArcKind.OUTPUT, index))
    ]
    bags = list(dict.fromkeys(b for i, o, _ in moves for b in (i, o)))
    if len(bags) > MAX_BAGS:
        return ProductForm(None, f"more than {MAX_BAGS} bags: not checked")
    parts = _linkage_classes(bags, moves)
    if parts is None:
        return ProductForm(
            False,
            "the routing graph of input and output bags is not weakly reversible",
        )
    return _check_deficiency(net, moves, bags, parts)


Move = tuple[Bag, Bag, Fraction]


def _check_deficiency(
    net: Net, moves: list[Move], bags: list[Bag], parts: list[list[Bag]]
) -> ProductForm:
    clock = StepBudget(2.0)
    try:
        rank = len(row_reduce([_change(i, o) for i, o, _ in moves], clock))
        if len(bags) - len(parts) == rank:
            kind = (
                "a closed queueing network (Gordon and Newell)"
                if "state machine" in classes(net)
                else "bags of deficiency 0"
            )
            return ProductForm(True, f"{kind}: for any rates", any_rates=True)
        visits = _visits(moves, parts, clock)
        rows: list[dict[int, int]] = [{} for _ in net.places]
        for k, (i, o, _) in enumerate(moves):
            for p, v in _change(i, o).items():
                rows[p][k] = v
        flows = kernel(rows, range(len(moves)), clock)
    except StepLimitError:
        return ProductForm(None, "too large to be checked exactly in 2 s")
    return _check_rates(moves, visits, flows)


def _check_rates(
    moves: list[Move], visits: Mapping[Bag, Fraction], flows: list[dict[int, int]]
) -> ProductForm:
    """Check that the product over every T-flow is 1, up to rounding of the rates."""
    exact = True
    for x in flows:
        ratios = {k: visits[moves[k][1]] / visits[moves[k][0]] for k in x}
        if (
            sum(
                abs(x[k]) * (r.numerator.bit_length() + r.denominator.bit_length())
                for k, r in ratios.items()
            )
            > MAX_BITS
        ):
            return ProductForm(None, "the numbers are too large to be checked exactly")
        gap = abs(math.prod((r ** x[k] for k, r in ratios.items()), start=Fraction(1)) - 1)
        if gap > ROUNDING:
            return ProductForm(
                False, "the routing of bags does not agree with the flows of the net at these rates"
            )
        exact = exact and gap == 0
    return ProductForm(
        True,
        "the routing of bags agrees with the flows of the net at these "
        f"rates{'' if exact else ', to their rounding'}",
    )


# --- assumptions ----------------------------------------------------------------------------------


def _unsupported_reason(net: Net, bounds: Sequence[int | None]) -> str:
    features = obstacles(net)
    if features:
        return f"not checked for nets with {', '.join(features)}"
    if not net.transitions:
        return "no transition"
    for t in net.transitions:
        if not isinstance(t, Timed):
            return "not checked for nets with immediate transitions"
        steady = (
            isinstance(t.speed, Number)
            and isinstance(t.scale, Number)
            and 0 < t.speed.value < math.inf
            and 0 < t.scale.value < math.inf
        )
        if (
            not isinstance(t.distribution, Exponential)
            or t.transfer is not None
            or t.memory is Memory.REPEAT
            or not steady
        ):
            return f"{t.name} is not exponential at a constant rate"
    return _check_servers(net, bounds)


def _check_servers(net: Net, bounds: Sequence[int | None]) -> str:
    """Return why the server counts do not factorise over places, or ""."""
    index = place_index(net)
    servers: dict[int, object] = {}
    for t in net.transitions:
        assert isinstance(t, Timed)
        bag = _bag(t, ArcKind.INPUT, index)
        k = _most_running(t, bag, bounds)
        alone = len(bag) == 1 and all(w == 1 for _, w in bag)
        if not alone and k != 1:
            return f"{t.name} takes several tokens at once with more than one server"
        for p, _ in bag:
            most = bounds[p]
            bound = math.inf if most is None else most
            n = min(k, bound) if alone else 1
            if servers.setdefault(p, n) != n and most != 1:
                return f"the consumers of {net.places[p].name} have different numbers of servers"
    return ""


def _most_running(t: Timed, bag: Bag, bounds: Sequence[int | None]) -> float:
    degrees = [b // w for p, w in bag if (b := bounds[p]) is not None]
    most = 1 if t.servers == INFINITE and not bag else float(t.servers)
    return min([most, *(max(1, d) for d in degrees)])


def _bag(t: Transition, kind: ArcKind, index: Mapping[str, int]) -> Bag:
    counts: dict[int, int] = {}
    for a in t.arcs:
        if a.kind is kind:
            counts[index[a.place]] = counts.get(index[a.place], 0) + (constant(a) or 0)
    return frozenset(counts.items())


def _rate(t: Transition) -> Fraction:
    assert isinstance(t, Timed) and isinstance(t.speed, Number) and isinstance(t.scale, Number)
    assert isinstance(t.distribution, Exponential)
    return Fraction(t.speed.value) * Fraction(repr(t.distribution.rate)) / Fraction(t.scale.value)


def _change(i: Bag, o: Bag) -> dict[int, int]:
    change = dict(o)
    for p, w in i:
        change[p] = change.get(p, 0) - w
    return {p: v for p, v in change.items() if v}


# --- bags -----------------------------------------------------------------------------------------


def _linkage_classes(bags: list[Bag], moves: list[Move]) -> list[list[Bag]] | None:
    """Return the components of the bag graph, or None unless all are strongly connected."""
    successors: dict[Bag, set[Bag]] = {b: set() for b in bags}
    predecessors: dict[Bag, set[Bag]] = {b: set() for b in bags}
    for i, o, _ in moves:
        successors[i].add(o)
        predecessors[o].add(i)
    parts = []
    seen = set[Bag]()
    for b in bags:
        if b in seen:
            continue
        reached = _reachable(b, successors)
        if reached != _reachable(b, predecessors):
            return None
        seen |= reached
        parts.append([c for c in bags if c in reached])
    return parts


def _reachable(start: Bag, successors: Mapping[Bag, set[Bag]]) -> set[Bag]:
    seen = {start}
    waiting = [start]
    while waiting:
        new = successors[waiting.pop()] - seen
        seen |= new
        waiting += new
    return seen


def _visits(moves: list[Move], parts: list[list[Bag]], clock: StepBudget) -> dict[Bag, Fraction]:
    """Return a positive solution of the traffic equations on bags."""
    visits: dict[Bag, Fraction] = {}
    for part in parts:
        number = {b: k for k, b in enumerate(part)}
        inside = [m for m in moves if m[0] in number]
        scale = math.lcm(*(r.denominator for *_, r in inside))
        rows: list[dict[int, int]] = [{} for _ in part]
        for i, o, r in inside:
            rate = int(r * scale)
            a = number[i]
            b = number[o]
            rows[a][a] = rows[a].get(a, 0) - rate
            rows[b][a] = rows[b].get(a, 0) + rate
        (solution,) = kernel(rows, range(len(part)), clock)
        visits |= {b: Fraction(solution[k]) for b, k in number.items()}
    return visits
