"""Expressions of JANI (jani-specification 1) over the tokens of places: guards, rates and values
for :mod:`spn.io.jani_in`.
"""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from fractions import Fraction
from typing import Any

from spn.core.errors import ModelError, SpnError, closest_match, make_error
from spn.core.expr.nodes import (
    Binary,
    BinaryOp,
    Call,
    Conditional,
    Exact,
    Function,
    Node,
    Number,
    Tokens,
    Unary,
    UnaryOp,
)
from spn.core.source import Source, Span

DEEPEST = 200  # operators inside each other
_OPERATORS: Mapping[str, BinaryOp] = {
    "∨": BinaryOp.OR,
    "∧": BinaryOp.AND,
    "=": BinaryOp.EQ,
    "≠": BinaryOp.NE,
    "<": BinaryOp.LT,
    "≤": BinaryOp.LE,
    ">": BinaryOp.GT,
    "≥": BinaryOp.GE,
    "+": BinaryOp.ADD,
    "-": BinaryOp.SUB,
    "*": BinaryOp.MUL,
    "/": BinaryOp.DIV,
    "%": BinaryOp.MOD,
    "pow": BinaryOp.POW,
}
_FUNCTIONS = {
    f.value: f for f in (Function.ABS, Function.FLOOR, Function.CEIL, Function.MIN, Function.MAX)
}


def entries(of: Any, key: str) -> list[dict[str, Any]]:
    """The objects in an array of an object; none where there is no such array."""
    found = of.get(key) if isinstance(of, dict) else None
    return [x for x in found if isinstance(x, dict)] if isinstance(found, list) else []


@dataclass(frozen=True, slots=True, kw_only=True)
class Variable:
    """A variable as a place; ``low`` is the value of no tokens."""

    place: str
    low: int


@dataclass(slots=True, kw_only=True)
class Scope:
    """What names mean: constants with and without a value, variables, functions."""

    source: Source
    functions: list[dict[str, Any]]
    values: dict[str, Exact] = field(default_factory=dict)
    open: set[str] = field(default_factory=set)  # constants without a value
    variables: dict[str, Variable] = field(default_factory=dict)
    # parameters of the function that is written out
    bound: dict[str, Node] = field(default_factory=dict)
    calls: int = 0

    def expression(self, e: Any, depth: int = 0) -> Node:
        """An expression of JANI over tokens and numbers; conditions count 1 and 0."""
        if depth > DEEPEST:
            raise self.unread(f"an expression is more than {DEEPEST} levels deep", "")
        match e:
            case bool() | int() | Fraction():
                return Number(Fraction(e))
            case str():
                return self._name(e)
            case {"constant": "e" | "π" as which}:
                return Number(math.e if which == "e" else math.pi)
            case {"op": str(op)}:
                return self._operation(op, e, lambda key: self.expression(e.get(key), depth + 1))
        raise self.unread(f"{json.dumps(e, default=str)[:60]} is no expression", "")

    def _operation(self, op: str, e: Mapping[str, Any], part: Callable[[str], Node]) -> Node:
        if op in _OPERATORS and "left" in e:
            return Binary(_OPERATORS[op], part("left"), part("right"))
        if op in _FUNCTIONS:
            return Call(
                _FUNCTIONS[op], (part("exp"),) if "exp" in e else (part("left"), part("right"))
            )
        match op:
            case "¬":
                return Unary(UnaryOp.NOT, part("exp"))
            case "⇒":
                return Binary(BinaryOp.OR, Unary(UnaryOp.NOT, part("left")), part("right"))
            case "call":
                return self._call(e, [self.expression(a) for a in e.get("args") or []])
            case "ite":
                return Conditional(part("if"), part("then"), part("else"))
            case "log":
                return Call(Function.LN, (part("left"),)) / Call(Function.LN, (part("right"),))
        raise self.unread(f"the operator {op} is not read", "")

    def _call(self, e: Mapping[str, Any], arguments: Sequence[Node]) -> Node:
        """A function of the model, written out."""
        name = e.get("function")
        found = next((f for f in self.functions if f.get("name") == name), None)
        if found is None or len(entries(found, "parameters")) != len(arguments):
            raise self.unread(f"{name} is no function of {len(arguments)} arguments", "", str(name))
        outer, self.bound = (
            self.bound,
            {
                str(p["name"]): a
                for p, a in zip(entries(found, "parameters"), arguments, strict=True)
            },
        )
        self.calls += 1
        if self.calls > DEEPEST:
            raise self.unread(
                f"{name} calls itself, or functions are more than {DEEPEST} levels deep",
                "",
                str(name),
            )
        body = self.expression(found.get("body"))
        self.bound, self.calls = outer, self.calls - 1
        return body

    def _name(self, name: str) -> Node:
        if name in self.bound:
            return self.bound[name]
        if name in self.values:
            return Number(self.values[name])
        if name in self.variables:
            v = self.variables[name]
            return Tokens(v.place) if v.low == 0 else Tokens(v.place) + Number(Fraction(v.low))
        if name in self.open:
            message = f"the constant {name} has no value in the file"
            raise make_error(
                ModelError, "E0833", message, span=self.at(name), help=f"give it one: -p {name}=1"
            )
        near = closest_match(name, [*self.values, *self.variables])
        raise self.unread(
            f"{name} is no constant or variable", f"did you mean {near}?" if near else "", name
        )

    def at(self, name: str) -> Span | None:
        """Where a name stands first in the file."""
        at = self.source.text.find(json.dumps(name, ensure_ascii=False))
        return None if at < 0 else Span(self.source, at, at + len(name) + 2)

    def unread(self, message: str, help: str, name: str = "") -> SpnError:
        return make_error(
            ModelError, "E0832", message, span=self.at(name) if name else None, help=help
        )
