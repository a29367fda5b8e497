"""Proofs of linear marking conditions from the state equation.

The negated condition is split into systems A m >= b. A certificate against a system consists of
multipliers lambda >= 0 and a non-increasing place weighting u with lambda A <= u + beta. With place
bounds B, a reachable solution m would satisfy

    lambda b <= lambda A m <= u m + beta m <= u m0 + beta B,

which is impossible if the last term is less than the first. A linear program proposes the
certificate (Murata 1989, section V; Esparza and Melzer 2000, Formal Methods Syst. Des. 16, 159),
and exact arithmetic verifies it. The method is incomplete. It is sound with inhibitors, guards,
capacities, priorities and timing, which only remove markings.
"""

import math
from collections.abc import Iterator, Mapping, Sequence, Set
from contextlib import suppress
from dataclasses import replace
from fractions import Fraction
from itertools import product as combinations

from spn.core import budget
from spn.core.expr.evaluate import fold
from spn.core.expr.linear import add_forms, linear_form, scale_form
from spn.core.expr.nodes import Binary, BinaryOp, Node, Number, Unary, UnaryOp, places_of
from spn.core.expr.text import name
from spn.core.grouping import index_items, sum_pairs
from spn.core.immutable import immutable
from spn.core.net.model import Net, cached_by_net, place_index
from spn.structural.algebra import StepLimitError, product
from spn.structural.bounds import Bounds, bounds
from spn.structural.incidence import Incidence, Vector, incidence
from spn.structural.lp import MAX_WORK, ExactSimplex, integer_candidates, minimum
from spn.structural.marked_graph import precedence_graph

MAX_SYSTEMS = 64
MAX_TERMS = 12  # shown of an invariant
MAX_MARKED_GRAPH = 100  # places up to which its invariants are listed
MAX_EXACT = 50  # nodes, up to which a program in fractions takes a few milliseconds
MAX_SIZE = 4_000  # places; of a larger net, only those nearest to the condition are used


@immutable()
class AtLeast:
    """sum of weights * tokens >= total, in integers."""

    weights: Mapping[int, int]
    total: int


System = tuple[AtLeast, ...]  # a conjunction


def prove(net: Net, condition: Node) -> str | None:
    """Describe a proof that ``condition`` always holds, or return None if none is found."""
    known = _known_proofs(net)
    with suppress(budget.WorkLimitError), budget.allow(MAX_WORK):
        if condition in known:
            proof, work = known[condition]
            budget.spend(work)  # The outcome must not depend on what ran before.
            return proof
        before = budget.remaining_work()
        proof = _prove(net, condition)
        known[condition] = proof, round(before - budget.remaining_work())
        return proof
    return None


@cached_by_net
def _known_proofs(net: Net) -> dict[Node, tuple[str | None, int]]:
    """Remember proofs and their work, since a property may be needed for a measure too."""
    return {}


def _prove(net: Net, condition: Node) -> str | None:
    systems = negate(fold(condition), place_index(net))
    if systems is None:
        return None
    matrix = incidence(net)
    if len(matrix.places) > MAX_SIZE:
        matrix = _neighbourhood(matrix, places_of(condition))
        systems = negate(fold(condition), index_items(matrix.places))
        assert systems is not None
    # The circuits of a marked graph are too many to list, and the state equation implies them.
    large = len(net.places) > (MAX_MARKED_GRAPH if precedence_graph(net) else MAX_SIZE)
    token_bounds = Bounds({}, (), False) if large else bounds(net)
    proof: dict[str, None] = {}
    for system in systems:
        budget.spend(10 * len(matrix.places))
        reasons = _refute(matrix, token_bounds, system)
        if reasons is None:
            return None
        proof.update(dict.fromkeys(reasons))
    return "; ".join(proof) or "trivially true"


def _neighbourhood(matrix: Incidence, names: Set[str]) -> Incidence:
    """Keep the places nearest to the named ones. Their invariants hold in the whole net."""
    rows = matrix.by_place()
    visited = set[int]()
    order = [p for p, place in enumerate(matrix.places) if place in names]
    index = index_items(order)
    limit = MAX_SIZE + len(order)
    for p in order:
        for k in rows[p].keys() - visited:
            visited.add(k)
            for q in matrix.columns[k].changes:
                if q not in index and len(order) < limit:
                    index[q] = len(order)
                    order.append(q)
    return replace(
        matrix,
        places=tuple(matrix.places[p] for p in order),
        initial=tuple(matrix.initial[p] for p in order),
        columns=tuple(
            replace(c, changes={index[p]: v for p, v in c.changes.items() if p in index})
            for c in (matrix.columns[k] for k in sorted(visited))
        ),
    )


def is_conserved(matrix: Incidence, weights: Mapping[str, Fraction]) -> bool:
    """Return whether a weighted token sum is invariant under every firing."""
    at = index_items(matrix.places)
    y = {at[p]: w for p, w in weights.items() if w}
    return all(sum(v * y.get(p, 0) for p, v in c.changes.items()) == 0 for c in matrix.columns)


# --- certificates ---------------------------------------------------------------------------------


def _refute(matrix: Incidence, token_bounds: Bounds, system: System) -> list[str] | None:
    """Describe the invariants that contradict a system, or return None."""
    limits = {
        i: token_bounds.most[p] for i, p in enumerate(matrix.places) if p in token_bounds.most
    }
    if any(not a.weights and a.total > 0 for a in system):
        return []
    for a in system:
        if (reasons := _refute_directly(matrix, token_bounds, a)) is not None:
            return reasons
    k = len(system)
    n = len(matrix.places)
    bounded = list(limits)
    # One known invariant often contradicts the plain sum, which saves importing the LP solver.
    index = index_items(matrix.places)
    read = {p for a in system for p in a.weights}
    for flow in token_bounds.flows:
        if all(matrix.places[p] in flow.weights for p in read):
            guess = dict.fromkeys(range(k), 1) | {k + index[p]: w for p, w in flow.weights.items()}
            if (reasons := _verify(matrix, limits, system, bounded, guess)) is not None:
                return reasons
            break
    if n + len(matrix.columns) <= MAX_EXACT and _has_solution(matrix, limits, system):
        return None  # This too saves the import, for the many conditions that do not hold.
    size = k + n + len(bounded)  # lambda, u, beta
    cost: dict[int, float] = {i: -float(a.total) for i, a in enumerate(system)}
    cost |= {k + p: float(m) for p, m in enumerate(matrix.initial)}
    cost |= {k + n + j: float(limits[p]) for j, p in enumerate(bounded)}
    rows: list[dict[int, float]] = [
        {k + p: float(v) for p, v in c.changes.items()} for c in matrix.columns if c.changes
    ]
    rows += _covers(system, bounded, n)
    rows.append(dict.fromkeys(range(k), 1.0))
    ends = [0.0] * (len(rows) - 1) + [1.0]
    low = [0.0] * k + [-math.inf] * n + [0.0] * len(bounded)
    solution = minimum(cost, size, at_most=rows, limits=ends, low=low)
    if solution.x is None or solution.value > -1e-9:
        return None
    for vector in integer_candidates(solution.x):
        reasons = _verify(matrix, limits, system, bounded, vector)
        if reasons is not None:
            return reasons
    return None


def _has_solution(matrix: Incidence, limits: Mapping[int, int], system: System) -> bool:
    """Return whether the state equation is known to allow a system, so that no certificate exists."""
    at_least = [
        *system,
        *(AtLeast({p: 1}, 0) for p in range(len(matrix.places))),
        *(AtLeast({p: -1}, -most) for p, most in limits.items()),
    ]
    initial = dict(enumerate(matrix.initial))
    # The variables are the numbers of firings.
    rows = [
        {k: -product(a.weights, c.changes) for k, c in enumerate(matrix.columns)} for a in at_least
    ]
    ends = [product(a.weights, initial) - a.total for a in at_least]
    with suppress(StepLimitError):
        return ExactSimplex(rows, ends, len(matrix.columns)).minimum({}).status == "optimal"
    return False


def _refute_directly(matrix: Incidence, token_bounds: Bounds, a: AtLeast) -> list[str] | None:
    """Refute an inequality on an invariant sum or a bounded place, without an LP."""
    total = sum(w * matrix.initial[p] for p, w in a.weights.items())
    if total < a.total and all(product(a.weights, c.changes) == 0 for c in matrix.columns):
        return [_relation(matrix.places, a.weights, total, conserved=True)]
    if all(w < 0 for w in a.weights.values()) and a.total > 0:
        return []
    if len(a.weights) == 1:
        ((p, w),) = a.weights.items()
        limit = token_bounds.most.get(matrix.places[p])
        if w > 0 and limit is not None and w * limit < a.total:
            return [_explain_bound(matrix, token_bounds, matrix.places[p], limit)]
    return None


def _explain_bound(matrix: Incidence, token_bounds: Bounds, place: str, limit: int) -> str:
    """Describe the invariant that bounds a place, or else the bound itself."""
    flow = next(
        (
            f
            for f in token_bounds.flows
            if place in f.weights and f.total // f.weights[place] <= limit
        ),
        None,
    )
    if flow is None or len(flow.weights) == 1:
        return f"{name(place)} <= {limit}"
    y = {matrix.places.index(q): w for q, w in flow.weights.items()}
    return _relation(
        matrix.places,
        y,
        flow.total,
        conserved=all(product(y, c.changes) == 0 for c in matrix.columns),
    )


def _covers(system: System, bounded: list[int], n: int) -> Iterator[dict[int, float]]:
    """Yield the constraints lambda A - u - beta <= 0, one per place."""
    k = len(system)
    at = {p: k + n + j for j, p in enumerate(bounded)}
    for p in range(n):
        row = {i: float(a.weights[p]) for i, a in enumerate(system) if p in a.weights}
        row[k + p] = -1.0
        if p in at:
            row[at[p]] = -1.0
        yield row


def _verify(
    matrix: Incidence,
    limits: Mapping[int, int],
    system: System,
    bounded: list[int],
    vector: Mapping[int, int],
) -> list[str] | None:
    """Verify a certificate in integers and describe it; return None if it is invalid."""
    k = len(system)
    n = len(matrix.places)
    factors = [vector.get(i, 0) for i in range(k)]
    u = {p: vector[k + p] for p in range(n) if vector.get(k + p)}
    beta = {p: vector[k + n + j] for j, p in enumerate(bounded) if vector.get(k + n + j)}
    if min([*factors, *beta.values()], default=0) < 0:
        return None
    combination = sum_pairs(
        (p, f * w) for f, a in zip(factors, system, strict=True) for p, w in a.weights.items()
    )
    covered = all(w <= u.get(p, 0) + beta.get(p, 0) for p, w in combination.items()) and all(
        u.get(p, 0) + beta.get(p, 0) >= combination.get(p, 0) for p in (*u, *beta)
    )
    changes = [product(u, c.changes) for c in matrix.columns]
    total = product(u, dict(enumerate(matrix.initial)))
    below = total + product(beta, limits) < sum(
        f * a.total for f, a in zip(factors, system, strict=True)
    )
    if not covered or not below or any(v > 0 for v in changes):
        return None
    reasons = [f"{name(matrix.places[p])} <= {limits[p]}" for p in beta]
    return ([_relation(matrix.places, u, total, conserved=not any(changes))] if u else []) + reasons


def _relation(names: Sequence[str], u: Vector, total: int, *, conserved: bool) -> str:
    """Format an invariant as ``idle + busy = 4``, or with ``<=`` if not conserved."""
    divisor = math.gcd(*u.values(), total) * (-1 if conserved and u[min(u)] < 0 else 1)
    terms = {p: w // divisor for p, w in u.items()}
    return (
        f"{weighted_sum(names, terms, MAX_TERMS)} {'=' if conserved else '<='} {total // divisor}"
    )


def weighted_sum(names: Sequence[str], weights: Mapping[int, int], most: int = 0) -> str:
    """Format a sum such as ``idle + 2 busy - down``, cut to ``most`` terms if positive."""
    items = sorted(weights.items())
    terms = items[:most] if 0 < most < len(items) else items
    text = ""
    for k, w in terms:
        plus, minus = (" + ", " - ") if text else ("", "-")
        sign = minus if w < 0 else plus
        text += sign + (f"{abs(w)} " if abs(w) != 1 else "") + name(names[k])
    return (text or "0") + (f" + … ({len(items)} terms)" if len(terms) < len(items) else "")


# --- conditions -----------------------------------------------------------------------------------


def negate(node: Node, index: Mapping[str, int]) -> list[System] | None:
    """Negate a condition into disjunctive normal form; None if nonlinear or too large."""
    return _systems(node, index, truth=False)


def _systems(node: Node, index: Mapping[str, int], *, truth: bool) -> list[System] | None:
    match node:
        case Unary(op=UnaryOp.NOT, operand=x):
            return _systems(x, index, truth=not truth)
        case Binary(op=BinaryOp.AND | BinaryOp.OR as op, left=x, right=y):
            parts = [_systems(x, index, truth=truth), _systems(y, index, truth=truth)]
            if parts[0] is None or parts[1] is None:
                return None
            return (
                _conjoin(parts[0], parts[1])
                if (op is BinaryOp.AND) is truth
                else _limit_size([*parts[0], *parts[1]])
            )
        case Binary(op=op, left=x, right=y) if op in _COMPARED:
            gap = add_forms(linear_form(x), scale_form(linear_form(y), Fraction(-1)))
            if gap is None:
                return None
            return _comparison_systems(op if truth else _OPPOSITE[op], gap[0], gap[1], index)
        case Number(value=v):
            return [()] if (v != 0) is truth else []
    return None


def _conjoin(x: list[System], y: list[System]) -> list[System] | None:
    return (
        _limit_size([(*a, *b) for a, b in combinations(x, y)])
        if len(x) * len(y) <= MAX_SYSTEMS
        else None
    )


def _limit_size(systems: list[System]) -> list[System] | None:
    return systems if len(systems) <= MAX_SYSTEMS else None


_OPPOSITE = {
    BinaryOp.EQ: BinaryOp.NE,
    BinaryOp.NE: BinaryOp.EQ,
    BinaryOp.LT: BinaryOp.GE,
    BinaryOp.GE: BinaryOp.LT,
    BinaryOp.GT: BinaryOp.LE,
    BinaryOp.LE: BinaryOp.GT,
}
_COMPARED = frozenset(_OPPOSITE)


def _comparison_systems(
    op: BinaryOp, weights: Mapping[str, Fraction], constant: Fraction, index: Mapping[str, int]
) -> list[System]:
    """Convert ``weights . tokens + constant op 0`` to a disjunction of integer systems."""

    def up(strict: bool) -> AtLeast:
        return _at_least(weights, constant, index, 1, strict=strict)

    def down(strict: bool) -> AtLeast:
        return _at_least(weights, constant, index, -1, strict=strict)

    match op:
        case BinaryOp.GE:
            return [(up(False),)]
        case BinaryOp.GT:
            return [(up(True),)]
        case BinaryOp.LE:
            return [(down(False),)]
        case BinaryOp.LT:
            return [(down(True),)]
        case BinaryOp.EQ:
            return [(up(False), down(False))]
        case _:
            return [(up(True),), (down(True),)]


def _at_least(
    weights: Mapping[str, Fraction],
    constant: Fraction,
    index: Mapping[str, int],
    sign: int,
    *,
    strict: bool,
) -> AtLeast:
    """Normalise ``sign * (weights . tokens + constant) >= 0`` (or > 0) to coprime integers."""
    scale = math.lcm(*(w.denominator for w in weights.values()))
    integer_weights = {index[p]: int(sign * w * scale) for p, w in weights.items() if w}
    divisor = math.gcd(*integer_weights.values()) or 1
    least = -sign * constant * scale / divisor
    total = math.floor(least) + 1 if strict else math.ceil(least)
    return AtLeast({p: w // divisor for p, w in integer_weights.items()}, total)
