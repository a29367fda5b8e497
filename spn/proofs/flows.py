"""Place invariants (P-flows) of a parametric net, whose weights may contain symbols.

A *flow* is a vector y of weights with y C = 0, where the incidence matrix C holds the *effect* of
each transition on each place. No firing changes the weighted sum of tokens, so it keeps its initial
value. With replicas there are three kinds of invariant:

1. A sum is constant for each replica: ``#idle[i] + #busy[i] == 1``.
2. A sum is equal in all replicas, because only shared transitions change it, and all alike.
3. A sum over the whole net is constant: ``sum(#busy[i]) + #free == 1`` for a lock.

The prover uses these equations without a further check, so they are computed in exact arithmetic.
Missing a flow only loses proofs.
"""

import math
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from fractions import Fraction
from itertools import product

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
from spn.core.grouping import index_items
from spn.core.immutable import immutable
from spn.core.net.folding import Aggregate, ReplicaClass
from spn.core.net.model import FLUSH, INPUT, OUTPUT, Transition, name_initial_tokens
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
# Longer sums are not simplified, which would nest them too deeply. Both limits are judgements.
MAX_TERMS = 100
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
    initial = name_initial_tokens(family.net)
    return simplify(fold(map_expression(node, lambda x: as_node(initial[x.place]))))


def find_invariants(
    family: ParametricNet, quantities: Sequence[Node], effects: Effects
) -> Iterator[Binary]:
    """Yield equations that hold initially, and that these effects preserve.

    A quantity is a token count, or another expression whose changes are known, such as ``#p == 0``.
    """
    replicated = [q for q in quantities if is_replicated(family, q)]
    local = [row for name, row in effects.items() if name in family.replicated]
    shared = [row for name, row in effects.items() if name not in family.replicated]
    if replicated:
        # 1. Constant for each replica. The sum must also survive the firings of other replicas,
        # which change only its shared places.
        foreign = [{q: x for q, x in row.items() if q not in replicated} for row in local]
        constant = _find_flows(quantities, [*local, *shared, *foreign])
        for flow in constant:
            if is_replicated(family, total := _add_weighted(flow)):
                yield equal(total, evaluate_initially(family, total))
        # 2. Equal in all replicas. A shared transition may change the replicas by different
        # amounts, as a flush arc does. A row with only that quantity forces its weight to 0.
        unequal = [{q: ONE} for row in shared for q, x in row.items() if is_replicated(family, x)]
        for flow in _find_flows(replicated, [*local, *unequal]):
            if flow not in constant:
                yield equal(_add_weighted(flow), Peer(_add_weighted(flow)))
    # 3. Constant in the whole net. A shared transition changes all n copies of a place, so its effect
    # counts n times. An effect that differs between the replicas cancels only if it does so in each.
    counts = {q: family.classes[family.find_classes(q)[0]].length for q in replicated}
    on_totals = [{q: counts[q] * x if q in counts else x for q, x in row.items()} for row in shared]
    for flow in _find_flows(quantities, [*local, *on_totals]):
        replica_sum = _add_weighted({q: w for q, w in flow.items() if q in replicated})
        total = shared_sum = _add_weighted({q: w for q, w in flow.items() if q not in replicated})
        if shared_sum == ZERO and len(family.find_classes(replica_sum)) <= 1:
            continue  # It follows from an invariant of the first kind.
        if replica_sum != ZERO:
            total = simplify(aggregate(family, BinaryOp.ADD, replica_sum) + shared_sum)
        copies = add_all(counts[q] * w * q for q, w in flow.items() if q in replicated)
        yield equal(total, evaluate_initially(family, copies + shared_sum))


def _add_weighted(flow: Flow) -> Node:
    budget.spend(200 * len(flow))
    total = add_all(weight * quantity for quantity, weight in flow.items())
    return total if len(flow) > MAX_TERMS else simplify(total)


def _find_flows(quantities: Sequence[Node], rows: Sequence[Mapping[Node, Node]]) -> list[Flow]:
    """Return weights under which every row adds up to 0, whatever the symbols and the marking.

    This is the method of undetermined coefficients. For ``n*a -> b``, the weights are taken to be
    a0 + a1 n and b0 + b1 n. In -n (a0 + a1 n) + b0 + b1 n = 0, each power of n gives a linear
    equation, and the solution is ``#a + n * #b``. Allowing only the monomials that occur in the
    rows is a heuristic.
    """
    monomials: dict[Monomial, None] = {(): None}
    for effect in dict.fromkeys(x for row in rows for x in row.values()):
        monomials |= {m: None for m in expand(effect) if not any(map(find_places, m))}
    unknowns = [(q, m) for m in monomials for q in quantities]
    index = index_items(unknowns)
    equations = []
    for row in rows:
        budget.spend(30 * len(row) * len(monomials))
        coefficients = defaultdict[Monomial, dict[int, Fraction]](dict)
        for quantity, monomial in product(row, monomials):
            if (quantity, monomial) in index:
                change = collect({monomial: Fraction(1)}) * row[quantity]
                for power, weight in expand(change).items():
                    coefficients[power][index[quantity, monomial]] = weight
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
    """Format an invariant without minus signs: ``#a - #b == 0`` becomes ``#a == #b``."""
    if isinstance(invariant, Binary) and isinstance(invariant.right, Peer):
        return f"{format_formula(invariant.left)} is the same for all i"
    if isinstance(invariant, Binary) and invariant.op in COMPARISONS:
        terms = expand(invariant.left - invariant.right)
        if len(terms) <= MAX_TERMS:
            left = collect({monomial: w for monomial, w in terms.items() if w > 0})
            right = collect({monomial: -w for monomial, w in terms.items() if w < 0})
            invariant = Binary(invariant.op, left, right)
    return format_formula(invariant)
