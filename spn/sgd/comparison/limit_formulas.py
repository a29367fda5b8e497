"""The limit of a resource as a formula in the parameters.

The dual solution of its linear program prices the tokens of some places, so that no firing adds more
to the rate than it pays in tokens and in time on the resource. Here the prices are computed again
from the source expressions. If no firing gains for any values, the formula is always a bound.
"""

from __future__ import annotations

from collections import defaultdict

from spn.core import budget
from spn.core.expr.nodes import ONE, Atom, Binary, BinaryOp, Node, as_node, rebuild_expression, walk
from spn.core.expr.symbols import ZERO, Symbol, UnsupportedError, collect, expand, simplify
from spn.core.immutable import immutable
from spn.core.measure import Throughput
from spn.core.net.model import INPUT, OUTPUT, Net, Transition
from spn.lang.parametric.formulas import Formulas
from spn.sgd.comparison.resource_limits import Limit

# A sum with a coefficient for the price of each place, for TIME and for CONSTANT.
Balance = dict[str | int, Node]
TIME = 0  # on the resource, per unit of the rate
CONSTANT = 1
MAX_NODES = 40  # of a formula that is still readable


@immutable()
class _Factor(Atom):
    """A quantity that is never negative, and is not multiplied out, such as ``N - backups``."""

    body: Node


def split_rate(body: Node) -> dict[str, Node]:
    """Return the weight of each transition in a sum of throughputs; nothing for another measure."""
    weights = defaultdict[str, Node](lambda: ZERO)
    for monomial, weight in expand(body).items():
        match [x for x in monomial if any(map(_is_measured, walk(x)))]:
            case [Throughput(transition) as rate]:
                weights[transition] += collect({monomial: weight}) / rate
            case _:
                return {}
    return {name: simplify(weight) for name, weight in weights.items()}


def _is_measured(node: Node) -> bool:
    return isinstance(node, Atom) and not isinstance(node, Symbol)


def express_limit(limit: Limit, net: Net, formulas: Formulas, measure: str) -> Node:
    """Return the limit of a link or a transition, or raise UnsupportedError."""
    weights = split_rate(formulas.measure(measure))
    balances = []
    for k, t in enumerate(net.transitions):
        balance = _list_payments(t, limit, net, formulas)
        balance[TIME] = simplify(-_enclose(weights.get(t.name, ZERO)))
        if k in limit.users:
            balance[CONSTANT] = _express_load(t.name, limit, net, formulas)
        balances.append(balance)
    time: Balance = {TIME: ONE}
    balances.append(time)
    balances.extend({place: ONE} for place in limit.places)
    for k in limit.tight:
        _eliminate(dict(balances[k]), balances)
    for balance in balances:
        is_solved = all(x == ZERO for unknown, x in balance.items() if unknown != CONSTANT)
        if not is_solved or any(x < 0 for x in expand(balance.get(CONSTANT, ZERO)).values()):
            raise UnsupportedError("the best use of the resource depends on the parameters")
    formula = _tidy(1 / time.get(CONSTANT, ZERO))
    if len(list(walk(formula))) > MAX_NODES:
        raise UnsupportedError("the formula is too long")
    return formula


def _count_users(transition: str, node: str, net: Net, formulas: Formulas) -> Node:
    owners = net.folding.owners if net.folding else {}
    if transition in owners and node not in owners:
        return _enclose(as_node(formulas.count_members(owners[transition])))
    return ONE


def _list_payments(t: Transition, limit: Limit, net: Net, formulas: Formulas) -> Balance:
    payments: Balance = {}
    for position, arc in enumerate(t.arcs):
        if arc.place in limit.places and arc.kind in (INPUT, OUTPUT):
            tokens = _enclose(formulas.multiplicity(t.name, position))
            tokens *= _count_users(t.name, arc.place, net, formulas)
            loss = tokens if arc.kind is INPUT else -tokens
            payments[arc.place] = simplify(payments.get(arc.place, ZERO) + loss)
    return payments


def _express_load(transition: str, limit: Limit, net: Net, formulas: Formulas) -> Node:
    work = _enclose(formulas.mean(transition))
    if limit.kind == "transition":
        return work / _enclose(formulas.clause(transition, "servers"))
    users = _count_users(transition, limit.name, net, formulas)
    return users * work / _enclose(formulas.capacity(limit.name))


def _eliminate(equation: Balance, balances: list[Balance]) -> None:
    """Remove one unknown from all balances, given that `equation` is 0."""
    pivot = next((u for u, x in equation.items() if u != CONSTANT and len(expand(x)) == 1), None)
    for balance in balances:
        if pivot in balance and balance[pivot] != ZERO:
            budget.spend(50 * len(equation))
            factor = balance.pop(pivot) / equation[pivot]
            for unknown, x in equation.items():
                if unknown != pivot:
                    balance[unknown] = simplify(balance.get(unknown, ZERO) - factor * x)


def _enclose(node: Node) -> Node:
    terms = expand(node)
    return _Factor(collect(terms)) if len(terms) > 1 else collect(terms)


def _tidy(node: Node) -> Node:
    """Simplify a formula, open its factors, and write a / b / c as a / (b * c)."""

    def disclose(part: Node) -> Node:
        if isinstance(part, _Factor):
            return part.body
        match part := rebuild_expression(part, disclose):
            case Binary(BinaryOp.DIV, Binary(BinaryOp.DIV, top, first), second):
                return top / (first * second)
        return part

    return disclose(simplify(node))
