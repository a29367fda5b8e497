"""Place invariants of a parametric net, whose weights may contain symbols.

With replicas there are three kinds: a sum that is constant within each replica, one that is equal
in all replicas, and one that is constant in the whole net.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from fractions import Fraction

from spn.core import budget
from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import (
    COMPARISONS,
    ONE,
    Atom,
    Binary,
    BinaryOp,
    Node,
    Tokens,
    as_node,
    equal,
    map_expression,
    places_of,
)
from spn.core.expr.symbols import (
    ZERO,
    Monomial,
    Polynomial,
    UnsupportedError,
    add_all,
    collect,
    expand,
    find_places,
    format_formula,
    simplify,
)
from spn.core.immutable import immutable
from spn.core.net.folding import Aggregate, ReplicaClass
from spn.core.net.model import FLUSH, INPUT, OUTPUT, Transition
from spn.lang.parametric.symbolic import ParametricNet
from spn.structural.algebra import (
    STEPS_PER_SECOND,
    Row,
    StepBudget,
    StepLimitError,
    kernel,
    linear_combination,
)

# For each transition, by how much it changes some quantities. Most of these are token counts.
Effects = Mapping[str, Mapping[Node, Node]]
Flow = dict[Node, Node]  # the weight of each quantity
MAX_TERMS = 100  # of a sum that is written from left to right
MAX_KERNEL_SECONDS = 2.0  # nominal, for one system of equations
MIXED_SUM = "a term of a sum does not belong to one class of replicas"


@immutable()
class Peer(Atom):
    """The value of an expression in one fixed replica."""

    body: Node


def list_effects(t: Transition) -> dict[str, Node]:
    """Return by how much a firing changes each place, in terms of the marking before it."""
    flushed = {a.place: -Tokens(a.place) for a in t.arcs if a.kind is FLUSH}
    effects: dict[str, Node] = dict(flushed)
    for a in t.arcs:
        if a.kind is OUTPUT:
            effects[a.place] = effects.get(a.place, ZERO) + a.multiplicity
        elif a.kind is INPUT and a.place not in flushed:
            effects[a.place] = effects.get(a.place, ZERO) - a.multiplicity
    return {place: fold(effect) for place, effect in effects.items()}


def is_replicated(family: ParametricNet, node: Node) -> bool:
    """Return whether an expression has a value for each replica."""
    return any(place in family.replicated for place in places_of(node))


def aggregate(family: ParametricNet, op: BinaryOp, node: Node) -> Node:
    """Combine an expression over all replicas, if it differs between them."""
    classes = family.find_classes(node)
    if not classes:
        return node
    if op is not BinaryOp.ADD or len(classes) == 1:
        return Aggregate(op, classes[0], node)  # A witness has a replica of every class.
    parts: dict[ReplicaClass, Polynomial] = {replicas: {} for replicas in classes}
    for monomial, weight in expand(node).items():
        owners = family.find_classes(add_all(monomial))
        if len(owners) != 1:
            raise UnsupportedError(MIXED_SUM)
        parts[owners[0]][monomial] = weight
    return add_all(Aggregate(op, replicas, collect(part)) for replicas, part in parts.items())


def evaluate_initially(family: ParametricNet, node: Node) -> Node:
    """Return the initial value of an expression without aggregates."""
    budget.spend(100 + len(family.net.places) // 10)
    initial = {p.name: p.initial for p in family.net.places}
    return simplify(fold(map_expression(node, lambda x: as_node(initial[x.place]))))


def find_invariants(
    family: ParametricNet, quantities: Sequence[Node], effects: Effects
) -> Iterator[Binary]:
    """Yield equations that hold initially, and that these effects preserve."""
    own = [q for q in quantities if is_replicated(family, q)]
    local = [row for name, row in effects.items() if name in family.replicated]
    shared = [row for name, row in effects.items() if name not in family.replicated]
    if own:
        # What another replica does to the shared places must not matter.
        foreign = [{q: x for q, x in row.items() if q not in own} for row in local]
        constant = _find_flows(quantities, [*local, *shared, *foreign])
        for flow in constant:
            if is_replicated(family, total := _add_weighted(flow)):
                yield equal(total, evaluate_initially(family, total))
        unequal = [{q: ONE} for row in shared for q, x in row.items() if is_replicated(family, x)]
        for flow in _find_flows(own, [*local, *unequal]):
            if flow not in constant:
                yield equal(_add_weighted(flow), Peer(_add_weighted(flow)))
    # An effect that differs between the replicas cancels only if it does so in each of them.
    counts = {q: family.classes[family.find_classes(q)[0]].length for q in own}
    for_all = [{q: counts[q] * x if q in own else x for q, x in row.items()} for row in shared]
    for flow in _find_flows(quantities, [*local, *for_all]):
        each = _add_weighted({q: w for q, w in flow.items() if q in own})
        rest = _add_weighted({q: w for q, w in flow.items() if q not in own})
        if rest != ZERO or len(family.find_classes(each)) > 1:
            total = rest if each == ZERO else simplify(aggregate(family, BinaryOp.ADD, each) + rest)
            copies = add_all(counts[q] * w * q for q, w in flow.items() if q in own)
            yield equal(total, evaluate_initially(family, copies + rest))


def _add_weighted(flow: Flow) -> Node:
    budget.spend(200 * len(flow))
    total = add_all(weight * quantity for quantity, weight in flow.items())
    return total if len(flow) > MAX_TERMS else simplify(total)


def _find_flows(quantities: Sequence[Node], rows: Sequence[Mapping[Node, Node]]) -> list[Flow]:
    """Return weights under which every row adds up to 0, whatever the symbols and the marking.

    A weight is a combination of the monomials in the rows. Comparing coefficients then gives a
    linear system over the integers.
    """
    monomials: dict[Monomial, None] = {(): None}
    for effect in dict.fromkeys(x for row in rows for x in row.values()):
        monomials |= {m: None for m in expand(effect) if not any(map(find_places, m))}
    unknowns = [(q, m) for m in monomials for q in quantities]
    index = {unknown: k for k, unknown in enumerate(unknowns)}
    equations = []
    for row in rows:
        budget.spend(30 * len(row) * len(monomials))
        coefficients = defaultdict[Monomial, dict[int, Fraction]](dict)
        for q, m in ((q, m) for q in row for m in monomials if (q, m) in index):
            for product, weight in expand(collect({m: Fraction(1)}) * row[q]).items():
                coefficients[product][index[q, m]] = weight
        for equation in coefficients.values():
            scale = math.lcm(*(w.denominator for w in equation.values()))
            equations.append({k: int(scale * w) for k, w in equation.items()})
    flows = []
    for vector in _shorten(_find_kernel(equations, len(unknowns))):
        weights = defaultdict[Node, Polynomial](dict)
        for k, value in sorted(vector.items()):
            quantity, monomial = unknowns[k]
            weights[quantity][monomial] = Fraction(value)
        used = {m for weight in weights.values() for m in weight}
        if () in used or len(used) > 1:  # Otherwise it is a multiple of another flow.
            flows.append({q: collect(weight) for q, weight in weights.items()})
    return flows


def _find_kernel(equations: Sequence[Row], n_unknowns: int) -> list[Row]:
    """Return a basis of the solutions, and charge the steps of the elimination as work."""
    affordable = (budget.remaining_work() + 1) / budget.WORK_PER_SECOND
    steps = StepBudget(min(MAX_KERNEL_SECONDS, affordable))
    granted = steps.left
    try:
        return kernel(equations, range(n_unknowns), steps)
    except StepLimitError:
        raise UnsupportedError("the net is too large") from None
    finally:
        budget.spend(math.ceil((granted - steps.left) * budget.WORK_PER_SECOND / STEPS_PER_SECOND))


def _shorten(basis: list[Row]) -> list[Row]:
    """Combine the vectors of a basis where that gives fewer terms, which are easier to read."""
    for i in range(len(basis)):
        budget.spend(len(basis))
        for j, other in enumerate(basis):
            if j != i and (common := basis[i].keys() & other.keys()):
                budget.spend(2 + (len(basis[i]) + len(other)) // 4)
                k = min(common)
                combined = linear_combination(basis[i], other[k], other, -basis[i][k])
                basis[i] = min(basis[i], combined, key=len)
    return [row if row[min(row)] > 0 else {k: -x for k, x in row.items()} for row in basis]


def describe_invariant(invariant: Node) -> str:
    """Format an invariant in the names of the model."""
    if isinstance(invariant, Binary) and isinstance(invariant.right, Peer):
        return f"{format_formula(invariant.left)} is the same for all i"
    if isinstance(invariant, Binary) and invariant.op in COMPARISONS:
        terms = expand(invariant.left - invariant.right)
        if len(terms) <= MAX_TERMS:
            left = collect({monomial: w for monomial, w in terms.items() if w > 0})
            right = collect({monomial: -w for monomial, w in terms.items() if w < 0})
            invariant = Binary(invariant.op, left, right)
    return format_formula(invariant)
