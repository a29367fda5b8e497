"""Expressions in which parameters are symbols, and their expansion into polynomials."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from fractions import Fraction
from functools import reduce
from operator import mul

from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import (
    ONE,
    Atom,
    Binary,
    BinaryOp,
    Node,
    Number,
    Operand,
    Tokens,
    Unary,
    UnaryOp,
    as_node,
    balanced_tree,
    call,
    rebuild_expression,
    walk,
)
from spn.core.expr.text import to_text
from spn.core.immutable import immutable
from spn.core.net.folding import Aggregate

ZERO = as_node(0)
Monomial = tuple[Node, ...]  # factors that cannot be expanded, in a fixed order
Polynomial = dict[Monomial, Fraction]
_REDUCTIONS: dict[str, str] = {BinaryOp.ADD: "sum", BinaryOp.AND: "all", BinaryOp.OR: "any"}


class UnsupportedError(Exception):
    """A model or claim cannot be treated symbolically, for a `reason` that `advice` may remove."""

    def __init__(self, reason: str = "", advice: str = "") -> None:
        super().__init__(f"{reason}; {advice}" if advice else reason)
        self.reason = reason
        self.advice = advice


@immutable()
class Symbol(Atom):
    """A parameter without a value."""

    name: str


@immutable(eq=False)
class Unknown(Atom):
    """A value without a symbolic form. That is harmless if it only sets a delay."""

    reason: str


def walk_all(node: Node) -> Iterator[Node]:
    """Yield a node and its descendants, including those within aggregates."""
    for part in walk(node):
        yield part
        if isinstance(part, Aggregate):
            yield from walk_all(part.body)


def find_places(node: Node) -> set[str]:
    """Return the places that an expression reads, including those within aggregates."""
    return {part.place for part in walk_all(node) if isinstance(part, Tokens)}


def substitute(node: Node, values: Mapping[str, Operand]) -> Node:
    """Replace symbols outside aggregates, and evaluate what becomes constant."""

    def replace(part: Node) -> Node:
        if isinstance(part, Symbol):
            return as_node(values.get(part.name, part))
        return rebuild_expression(part, replace)

    return fold(replace(node))


def add_all(terms: Iterable[Node]) -> Node:
    """Return the sum of any number of terms."""
    return balanced_tree(BinaryOp.ADD, list(terms) or [ZERO])


def conjoin(terms: Iterable[Node]) -> Node:
    """Return the conjunction of any number of conditions."""
    return balanced_tree(BinaryOp.AND, list(terms) or [ONE])


def disjoin(terms: Iterable[Node]) -> Node:
    """Return the disjunction of any number of conditions."""
    return balanced_tree(BinaryOp.OR, list(terms) or [ZERO])


def round_down(node: Node) -> Node:
    """Return the floor of an expression over integers, or itself if it has no fraction."""
    for part in walk(node):
        is_quotient = isinstance(part, Binary) and part.op is BinaryOp.DIV
        if is_quotient or (isinstance(part, Number) and part.value % 1):
            return fold(call("floor", node))
    return node


def expand(node: Node) -> Polynomial:
    """Multiply out an expression. A divisor x becomes the factor 1 / x."""
    terms: Polynomial = defaultdict(Fraction)
    match node:
        case Number():
            terms[()] = Fraction(node.value)
        case Unary(op=UnaryOp.NEGATE):
            return expand(0 - node.operand)
        case Binary(op=BinaryOp.ADD | BinaryOp.SUB):
            terms.update(expand(node.left))
            for monomial, weight in expand(node.right).items():
                terms[monomial] += weight if node.op is BinaryOp.ADD else -weight
        case Binary(op=BinaryOp.MUL | BinaryOp.DIV):
            right = expand(node.right) if node.op is BinaryOp.MUL else _invert(node.right)
            for first, a in expand(node.left).items():
                for second, b in right.items():
                    terms[_multiply(first, second)] += a * b
        case _:
            terms[(node,)] = Fraction(1)
    return {monomial: weight for monomial, weight in terms.items() if weight}


def _get_divisor(factor: Node) -> Node | None:
    return factor.right if isinstance(factor, Binary) and factor.op is BinaryOp.DIV else None


def _reciprocal(factor: Node) -> Node:
    divisor = _get_divisor(factor)
    return 1 / factor if divisor is None else divisor


def _invert(node: Node) -> Polynomial:
    terms = expand(node)
    if len(terms) != 1:
        return {(1 / collect(terms),): Fraction(1)}
    return {tuple(map(_reciprocal, monomial)): 1 / weight for monomial, weight in terms.items()}


def _multiply(first: Monomial, second: Monomial) -> Monomial:
    factors = list(first)
    for factor in second:
        if _reciprocal(factor) in factors:
            factors.remove(_reciprocal(factor))
        else:
            factors.append(factor)
    return tuple(sorted(factors, key=repr))


def collect(polynomial: Polynomial) -> Node:
    """Write a polynomial as an expression, with the negative terms last."""
    total: Node = ZERO
    for monomial, weight in sorted(polynomial.items(), key=lambda x: (x[1] < 0, not x[0])):
        factors = [x for x in monomial if _get_divisor(x) is None]
        if abs(weight) != 1 or not factors:
            factors.insert(0, Number(abs(weight)))
        term = reduce(mul, factors)
        for divisor in map(_get_divisor, monomial):
            if divisor is not None:
                term /= divisor
        if total is ZERO:
            total = term if weight > 0 else -term
        else:
            total = total + term if weight > 0 else total - term
    return total


def simplify(node: Node) -> Node:
    """Multiply out an expression and combine its terms."""
    return collect(expand(node))


def format_formula(node: Node) -> str:
    """Format an expression with symbols and aggregates. The index of a replica is written as i."""

    def format_atom(atom: Atom) -> str:
        if isinstance(atom, Aggregate):
            return f"{_REDUCTIONS.get(atom.op, atom.op)}({format_formula(atom.body)})"
        return atom.name if isinstance(atom, Symbol) else "?"

    def name_replica(part: Node) -> Node:
        if isinstance(part, Tokens):
            return Symbol("#" + part.place.replace("*", "i"))
        return rebuild_expression(part, name_replica)

    return to_text(name_replica(node), format_atom)
