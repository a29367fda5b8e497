"""Translation of expressions to Z3, and questions about the values of parameters."""

from __future__ import annotations

import operator
from collections.abc import Callable, Iterator, Sequence
from fractions import Fraction
from functools import lru_cache, reduce
from typing import Any

import z3

from spn.core import budget
from spn.core.expr.nodes import (
    Binary,
    BinaryOp,
    Call,
    Conditional,
    Function,
    Node,
    Number,
    Unary,
    UnaryOp,
)
from spn.core.expr.symbols import Symbol, Unknown, UnsupportedError, format_formula

QUERY_SECONDS = 10.0

Term = Any  # an expression of Z3
_ARITHMETIC: dict[BinaryOp | Function, Callable[..., Term]] = {
    BinaryOp.ADD: operator.add,
    BinaryOp.SUB: operator.sub,
    BinaryOp.MUL: operator.mul,
    BinaryOp.EQ: operator.eq,
    BinaryOp.NE: operator.ne,
    BinaryOp.LT: operator.lt,
    BinaryOp.LE: operator.le,
    BinaryOp.GT: operator.gt,
    BinaryOp.GE: operator.ge,
    BinaryOp.DIV: lambda a, b: (z3.ToReal(a) if a.is_int() else a) / b,
    BinaryOp.IDIV: lambda a, b: _floor_divide(a, b),  # noqa: PLW0108
    BinaryOp.MOD: lambda a, b: a - b * _floor_divide(a, b),
    Function.ABS: z3.Abs,
    Function.FLOOR: lambda a: a if a.is_int() else z3.ToInt(a),
    Function.CEIL: lambda a: a if a.is_int() else -z3.ToInt(-a),
    Function.MIN: lambda *terms: reduce(lambda a, b: z3.If(a < b, a, b), terms),
    Function.MAX: lambda *terms: reduce(lambda a, b: z3.If(a > b, a, b), terms),
}


def _floor_divide(a: Term, b: Term) -> Term:
    if a.is_int() and b.is_int():
        return z3.If(b > 0, a / b, -a / -b)  # Z3 rounds up if the divisor is negative.
    return z3.ToInt(a / b)


class Translator:
    """Translates expressions over integer symbols. Subclasses add other leaves."""

    def __init__(self) -> None:
        self._terms: dict[Node, Term] = {}

    def number(self, node: Node) -> Term:
        """Return the value of an expression; true is 1."""
        term = self._look_up(node)
        return z3.If(term, 1, 0) if z3.is_bool(term) else term

    def truth(self, node: Node) -> Term:
        """Return the condition that an expression is not 0."""
        term = self._look_up(node)
        return term if z3.is_bool(term) else term != 0

    def _look_up(self, node: Node) -> Term:
        if (term := self._terms.get(node)) is None:
            budget.check()
            term = self._terms[node] = self._translate(node)
        return term

    def _translate(self, node: Node) -> Term:
        match node:
            case Number(value=Fraction() as value):
                return z3.IntVal(value.numerator) if value.denominator == 1 else z3.RealVal(value)
            case Symbol():
                return z3.Int(f"param {node.name}")
            case Unary(op=UnaryOp.NOT):
                return z3.Not(self.truth(node.operand))
            case Unary():
                return -self.number(node.operand)
            case Binary(op=BinaryOp.AND | BinaryOp.OR):
                connect = z3.And if node.op is BinaryOp.AND else z3.Or
                return connect(self.truth(node.left), self.truth(node.right))
            case Binary() if node.op in _ARITHMETIC:
                return _ARITHMETIC[node.op](self.number(node.left), self.number(node.right))
            case Call() if node.function in _ARITHMETIC:
                return _ARITHMETIC[node.function](*map(self.number, node.arguments))
            case Conditional():
                return z3.If(
                    self.truth(node.test), self.number(node.then), self.number(node.otherwise)
                )
            case Unknown():
                raise UnsupportedError(node.reason)
        raise UnsupportedError(f"{format_formula(node)} is not rational arithmetic")


def is_satisfiable(solver: z3.Solver, *assumptions: Term) -> bool:
    """Run the solver. Raise UnsupportedError if it finds neither a solution nor a contradiction."""
    budget.check()
    solver.set(timeout=1 + int(1000 * min(QUERY_SECONDS, budget.remaining())), ctrl_c=False)
    outcome = solver.check(*assumptions)
    if outcome == z3.unknown:
        budget.check()
        raise UnsupportedError("the SMT solver gave up")
    return bool(outcome == z3.sat)


def read_integer(solver: z3.Solver, term: Term) -> int:
    """Return the value of a term in the last solution."""
    value = solver.model().eval(term, model_completion=True)
    if not z3.is_true(z3.simplify(value == _floor_divide(value, z3.IntVal(1)))):
        raise UnsupportedError("a count can be a fraction")
    return int(value.as_string())


def minimize(solver: z3.Solver, term: Term, least: int, *assumptions: Term) -> int | None:
    """Return the minimum of an integer term, or at most `least` if that is reached; None if infeasible."""
    if not is_satisfiable(solver, *assumptions):
        return None
    best = read_integer(solver, term)
    step = 1
    while least < best:
        trial = max(best - step, (least + best) // 2)
        if is_satisfiable(solver, term <= trial, *assumptions):
            best = read_integer(solver, term)
            step *= 8
        else:
            least = trial + 1
    return best


def create_solver(conditions: Sequence[Node]) -> z3.Solver:
    """Return a solver that assumes some conditions on symbols."""
    solver = z3.SimpleSolver()
    solver.add(*map(Translator().truth, conditions))
    return solver


@lru_cache(maxsize=1024)
def list_values(node: Node, conditions: tuple[Node, ...], limit: int) -> list[int]:
    """Return up to `limit` values of an expression over symbols that satisfy the conditions."""
    term = Translator().number(node)
    solver = create_solver(conditions)
    values: list[int] = []
    while len(values) < limit and is_satisfiable(solver):
        values.append(read_integer(solver, term))
        solver.add(term != values[-1])
    return values


def iterate_sizes(solver: z3.Solver, names: Sequence[str]) -> Iterator[dict[str, int]]:
    """Yield all values of some counts for which there is a solution, in the order of their sum."""
    terms = {name: Translator().number(Symbol(name)) for name in names}
    total = z3.Sum(*terms.values())
    while (least := minimize(solver, total, 0)) is not None:
        while is_satisfiable(solver, total == least):
            size = {name: read_integer(solver, term) for name, term in terms.items()}
            yield size
            solver.add(z3.Or([terms[name] != n for name, n in size.items()]))
