"""Conversion of JANI expressions to marking expressions."""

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
from spn.core.immutable import immutable
from spn.core.source import Source, Span

MAX_DEPTH = 200  # nested operators or calls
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


def entries(parent: Any, key: str) -> list[dict[str, Any]]:
    """Return the objects in the array ``parent[key]``, or an empty list."""
    array = parent.get(key) if isinstance(parent, dict) else None
    return [x for x in array if isinstance(x, dict)] if isinstance(array, list) else []


@immutable(kw_only=True)
class Variable:
    """A JANI variable whose value is ``low`` plus the token count of ``place``."""

    place: str
    low: int
    high: int | None = None
    bounded: bool = True  # whether ``low`` is declared rather than assumed


@dataclass(slots=True, kw_only=True)
class Scope:
    """The constants, variables and functions of a JANI model."""

    source: Source
    functions: list[dict[str, Any]]
    values: dict[str, Exact] = field(default_factory=dict)
    open: set[str] = field(default_factory=set)  # constants without a value
    variables: dict[str, Variable] = field(default_factory=dict)
    # arguments of the function being inlined
    bound: dict[str, Node] = field(default_factory=dict)
    transient: dict[str, Node] = field(default_factory=dict)  # values in states
    calls: int = 0

    def expression(self, e: Any, depth: int = 0) -> Node:
        """Convert a JANI expression, representing booleans as 1 and 0."""
        if depth > MAX_DEPTH:
            raise self.unsupported(f"an expression is more than {MAX_DEPTH} levels deep", "")
        match e:
            case bool() | int() | Fraction():
                return Number(Fraction(e))
            case str():
                return self._name(e)
            case {"constant": "e" | "π" as which}:
                return Number(math.e if which == "e" else math.pi)
            case {"op": str(op)}:
                return self._operation(op, e, lambda key: self.expression(e.get(key), depth + 1))
        raise self.unsupported(f"{json.dumps(e, default=str)[:60]} is not an expression", "")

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
        raise self.unsupported(f"the operator {op} is not read", "")

    def _call(self, e: Mapping[str, Any], arguments: Sequence[Node]) -> Node:
        """Inline a call to a user-defined function."""
        name = e.get("function")
        function = next((f for f in self.functions if f.get("name") == name), None)
        if function is None or len(entries(function, "parameters")) != len(arguments):
            raise self.unsupported(
                f"{name} is not a function of {len(arguments)} arguments", "", str(name)
            )
        outer = self.bound
        self.bound = {
            str(p["name"]): a
            for p, a in zip(entries(function, "parameters"), arguments, strict=True)
        }
        self.calls += 1
        if self.calls > MAX_DEPTH:
            raise self.unsupported(
                f"{name} calls itself, or functions are more than {MAX_DEPTH} levels deep",
                "",
                str(name),
            )
        body = self.expression(function.get("body"))
        self.bound = outer
        self.calls = self.calls - 1
        return body

    def _name(self, name: str) -> Node:
        if name in self.bound:
            return self.bound[name]
        if name in self.values:
            return Number(self.values[name])
        if name in self.variables:
            v = self.variables[name]
            return Tokens(v.place) if v.low == 0 else Tokens(v.place) + Number(Fraction(v.low))
        if name in self.transient:
            return self.transient[name]
        if name in self.open:
            message = f"the constant {name} has no value in the file"
            raise make_error(
                ModelError, "E0833", message, span=self.at(name), help=f"give it one: -p {name}=1"
            )
        suggestion = closest_match(name, [*self.values, *self.variables])
        raise self.unsupported(
            f"{name} is not a constant or variable",
            f"did you mean {suggestion}?" if suggestion else "",
            name,
        )

    def at(self, name: str) -> Span | None:
        """Locate the first occurrence of a name in the file."""
        at = self.source.text.find(json.dumps(name, ensure_ascii=False))
        return None if at < 0 else Span(self.source, at, at + len(name) + 2)

    def unsupported(self, message: str, help: str, name: str = "") -> SpnError:
        """Create the error for an unsupported JANI feature, located at ``name`` if given."""
        return make_error(
            ModelError, "E0832", message, span=self.at(name) if name else None, help=help
        )
