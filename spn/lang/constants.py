"""Fast evaluation of the indices and constants of a large model.

An expression is compiled to a closure once, and integers stay Python integers. Anything unusual,
including every error, is left to the general evaluator, which also reports it.
"""

from __future__ import annotations

import operator
from collections.abc import Callable, Mapping
from fractions import Fraction
from functools import partial
from typing import Any

from spn.core.expr.evaluate import binary, function
from spn.core.expr.nodes import BinaryOp, Function, UnaryOp
from spn.lang import ast
from spn.lang.lower import Values
from spn.lang.units import UNITS

Variables = Mapping[str, int]
Closure = Callable[[Variables], Any]
MAX_INTEGER = 2**53
MAX_BITS = 900  # keeps a value within 1e-300 to 1e300

_OPERATORS: dict[BinaryOp, Callable[[Any, Any], Any]] = {
    BinaryOp.ADD: operator.add,
    BinaryOp.SUB: operator.sub,
    BinaryOp.MUL: operator.mul,
    BinaryOp.IDIV: operator.floordiv,
    BinaryOp.MOD: operator.mod,
    BinaryOp.DIV: Fraction,
    BinaryOp.EQ: operator.eq,
    BinaryOp.NE: operator.ne,
    BinaryOp.LT: operator.lt,
    BinaryOp.LE: operator.le,
    BinaryOp.GT: operator.gt,
    BinaryOp.GE: operator.ge,
    BinaryOp.AND: lambda a, b: bool(a and b),
    BinaryOp.OR: lambda a, b: bool(a or b),
    BinaryOp.POW: lambda a, b: _rational(binary(BinaryOp.POW, Fraction(a), Fraction(b))),
}


def format_index(index: tuple[int, ...]) -> str:
    """Return a suffix such as ``[2,3]``."""
    return str([*index]).replace(" ", "") if index else ""


class ConstantEvaluator:
    """Evaluator of rational expressions outside components."""

    def __init__(self, values: Values) -> None:
        self._values = values
        # The node is kept so that no other gets its id.
        self._closures: dict[int, tuple[ast.Expr | ast.Step, Closure]] = {}

    def evaluate(self, node: ast.Expr, variables: Variables) -> int | Fraction | None:
        """Return the value in base units, or None if the general evaluator is needed."""
        if (entry := self._closures.get(id(node))) is None:
            entry = self._closures[id(node)] = node, self._compile(node, variables)
        try:
            value = entry[1](variables)
        except (LookupError, ArithmeticError):
            return None
        if isinstance(value, int) and -MAX_INTEGER < value < MAX_INTEGER:
            return +value  # a bool becomes an int
        bits = max(value.numerator.bit_length(), value.denominator.bit_length())
        return _rational(value) if bits < MAX_BITS else None

    def index(self, step: ast.Step, variables: Variables) -> tuple[int, ...]:
        """Return the indices of a step, or () if the general evaluator is needed."""
        if (entry := self._closures.get(id(step))) is None:
            entry = self._closures[id(step)] = step, self._compile_index(step, variables)
        try:
            index: tuple[int, ...] = entry[1](variables)
        except (LookupError, ArithmeticError):
            return ()
        return index

    def _compile_index(self, step: ast.Step, variables: Variables) -> Closure:
        names = [i.text if isinstance(i, ast.Name) and not i.path else "" for i in step.indices]
        if len(names) > 1 and all(n in variables and n not in UNITS for n in names):
            return operator.itemgetter(*names)
        indices = [
            operator.itemgetter(name)
            if name in variables and name not in UNITS
            else _memoise(_integral(self._compile(i, variables)), i, variables)
            for i, name in zip(step.indices, names, strict=True)
        ]
        match indices:  # a comprehension would cost as much as the indices themselves
            case [a]:
                return lambda v: (a(v),)
            case [a, b]:
                return lambda v: (a(v), b(v))
            case [a, b, c]:
                return lambda v: (a(v), b(v), c(v))
            case [a, b, c, d]:
                return lambda v: (a(v), b(v), c(v), d(v))
            case [a, b, c, d, e]:
                return lambda v: (a(v), b(v), c(v), d(v), e(v))
        return lambda v: tuple([i(v) for i in indices])

    def _compile(self, node: ast.Expr, variables: Variables) -> Closure:
        compile_ = partial(self._compile, variables=variables)
        match node:
            case ast.Number() | ast.Truth() | ast.Quantity():
                unit = UNITS[node.unit.text][1] if isinstance(node, ast.Quantity) else 1
                value = _rational(node.value * unit)
                return lambda _: value
            case ast.Name(text=text, path=()) if text not in UNITS:
                return operator.itemgetter(text) if text in variables else self._lookup(text, None)
            case ast.Name(path=(step,)):
                lookup = self._lookup(step.text, self._compile_index(step, variables))
                return _memoise(lookup, node, variables)
            case ast.Unary(op=UnaryOp.NOT):
                operand = compile_(node.operand)
                return lambda v: not operand(v)
            case ast.Binary():
                apply = _OPERATORS[node.op]
                left = compile_(node.left)
                right = compile_(node.right)
                return lambda v: apply(left(v), right(v))
            case ast.Conditional():
                test, then, otherwise = map(compile_, (node.test, node.then, node.otherwise))
                return lambda v: then(v) if test(v) else otherwise(v)
            case ast.Call(function=ast.Name(text="min" | "max" as name), arguments=[x, y]):
                pick = min if name == "min" else max
                a = compile_(x.value)
                b = compile_(y.value)
                return lambda v: pick(a(v), b(v))
            case ast.Call(function=ast.Name(text="min" | "max" | "ceil" | "floor" as name)):
                kind = Function(name)
                arguments = [compile_(a.value) for a in node.arguments]
                return lambda v: function(kind, [a(v) for a in arguments])
        return lambda _: _rational(None)

    def _lookup(self, name: str, indices: Closure | None) -> Closure:
        known: dict[tuple[int, ...], int | Fraction] = {}

        def lookup(variables: Variables) -> int | Fraction:
            index = indices(variables) if indices else ()
            if index not in known:
                flat = name + format_index(index)
                binding = self._values.constants.get(flat)
                known[index] = _rational(binding[0] if binding else self._values.numbers[flat])
            return known[index]

        return lookup


def _memoise(compute: Closure, node: ast.Expr, variables: Variables) -> Closure:
    """Evaluate an expression once for all replicas that agree on the variables in it."""
    used = variables.keys() & {n.text for n in ast.walk(node) if isinstance(n, ast.Name)}
    if len(used) == len(variables):
        return compute
    key = operator.itemgetter(*used) if used else lambda _: ()
    known = dict[object, object]()

    def lookup(variables: Variables) -> object:
        if (value := known.get(key(variables))) is None:
            value = known[key(variables)] = compute(variables)
        return value

    return lookup


def _integral(compute: Closure) -> Closure:
    def integer(variables: Variables) -> int:
        value = compute(variables)
        if value.denominator != 1 or abs(value) > MAX_INTEGER:
            raise ArithmeticError
        return int(value)

    return integer


def _rational(value: object) -> int | Fraction:
    if not isinstance(value, int | Fraction):
        raise ArithmeticError
    return value.numerator if value.denominator == 1 else value
