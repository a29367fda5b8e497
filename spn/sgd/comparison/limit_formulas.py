"""The limit of a resource as a formula in the parameters, such as ``bandwidth / size``.

:mod:`spn.sgd.comparison.resource_limits` finds the limit as a number, by a linear program. This
module solves the dual program symbolically. Its unknowns are a *price* for the tokens of each
place, and the TIME on the resource per unit of the rate. The *balance* of a transition is::

    its time on the resource + the price of the tokens it removes - TIME × its weight in the rate

By weak duality, if no price and no balance is negative, the rate is at most 1 / TIME.

By complementary slackness, the transitions that the numerical optimum uses have balance 0. Gaussian
elimination solves these equations in terms of the source expressions. The optimum may use other
transitions at other parameter values, so the signs are then checked for all values.
"""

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
MAX_NODES = 40  # of a formula that is still readable in a table; a judgement


@immutable()
class _Factor(Atom):
    """A quantity that is never negative, and is not multiplied out, such as ``N - backups``."""

    body: Node


def split_rate(body: Node) -> dict[str, Node]:
    """Return the weight of each transition in a sum of throughputs; nothing for another measure.

    For example, ``needed * throughput(optimize)`` gives ``{"optimize": needed}``.
    """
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
        balance[TIME] = simplify(-_as_factor(weights.get(t.name, ZERO)))
        if k in limit.users:
            balance[CONSTANT] = _express_load(t.name, limit, net, formulas)
        balances.append(balance)
    # Each unknown gets a row of its own, which the elimination turns into its value.
    time: Balance = {TIME: ONE}
    balances.append(time)
    balances.extend({place: ONE} for place in limit.places)
    for k in limit.tight:
        _eliminate(dict(balances[k]), balances)
    for balance in balances:
        # No factor is negative, so a sum without negative coefficients is not negative either.
        is_solved = all(x == ZERO for unknown, x in balance.items() if unknown != CONSTANT)
        if not is_solved or any(x < 0 for x in expand(balance.get(CONSTANT, ZERO)).values()):
            raise UnsupportedError("the best use of the resource depends on the parameters")
    formula = _tidy(1 / time.get(CONSTANT, ZERO))
    if len(list(walk(formula))) > MAX_NODES:
        raise UnsupportedError("the formula is too long")
    return formula


def _count_users(transition: str, node: str, net: Net, formulas: Formulas) -> Node:
    """Return how many copies of a transition use one copy of a place or link."""
    owners = net.folding.owners if net.folding else {}
    if transition in owners and node not in owners:
        return _as_factor(as_node(formulas.count_members(owners[transition])))
    return ONE


def _list_payments(t: Transition, limit: Limit, net: Net, formulas: Formulas) -> Balance:
    """Return the net number of tokens that a transition removes from each priced place."""
    payments: Balance = {}
    for position, arc in enumerate(t.arcs):
        if arc.place in limit.places and arc.kind in (INPUT, OUTPUT):
            tokens = _as_factor(formulas.multiplicity(t.name, position))
            tokens *= _count_users(t.name, arc.place, net, formulas)
            loss = tokens if arc.kind is INPUT else -tokens
            payments[arc.place] = simplify(payments.get(arc.place, ZERO) + loss)
    return payments


def _express_load(transition: str, limit: Limit, net: Net, formulas: Formulas) -> Node:
    """Return the time for which one firing of each copy of a transition occupies the resource."""
    work = _as_factor(formulas.mean(transition))
    if limit.kind == "transition":
        return work / _as_factor(formulas.clause(transition, "servers"))
    users = _count_users(transition, limit.name, net, formulas)
    return users * work / _as_factor(formulas.capacity(limit.name))


def _eliminate(equation: Balance, balances: list[Balance]) -> None:
    """Remove one unknown from all balances, given that `equation` is 0."""
    # Only division by a single product keeps the coefficients sums of products.
    pivot = next((u for u, x in equation.items() if u != CONSTANT and len(expand(x)) == 1), None)
    for balance in balances:
        if pivot in balance and balance[pivot] != ZERO:
            budget.spend(50 * len(equation))
            factor = balance.pop(pivot) / equation[pivot]
            for unknown, x in equation.items():
                if unknown != pivot:
                    balance[unknown] = simplify(balance.get(unknown, ZERO) - factor * x)


def _as_factor(node: Node) -> Node:
    """Wrap a non-negative sum, so that a minus sign inside it does not fail the check of signs."""
    terms = expand(node)
    return _Factor(collect(terms)) if len(terms) > 1 else collect(terms)


def _tidy(node: Node) -> Node:
    """Simplify a formula, open its factors, and write a / b / c as a / (b * c)."""

    def open_factors(part: Node) -> Node:
        if isinstance(part, _Factor):
            return part.body
        match part := rebuild_expression(part, open_factors):
            case Binary(BinaryOp.DIV, Binary(BinaryOp.DIV, top, first), second):
                return top / (first * second)
        return part

    return open_factors(simplify(node))
