"""Parser for the arithmetic expressions embedded in other tools' file formats.

The caller supplies the names in scope. Input is never evaluated as Python code.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from fractions import Fraction
from functools import cache
from typing import Any

import lark

from spn.core.errors import ModelError, SpnError, closest_match, make_error
from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import (
    Binary,
    BinaryOp,
    Exact,
    Node,
    Number,
    Tokens,
    Unary,
    UnaryOp,
    call,
    constant,
    places_of,
)
from spn.core.source import Span

MAX_LENGTH = 10_000  # characters
MAX_DEPTH = 40  # nested parentheses, calls and prefix operators
LARGEST_EXPONENT = 300  # keeps literals within floating-point range
_GRAMMAR = r"""
!?start: conjunction (("||" | "|") conjunction)*
!?conjunction: comparison (("&&" | "&") comparison)*
!?comparison: sum (("==" | "=" | "!=" | "<" | "<=" | ">" | ">=") sum)*
!?sum: product (("+" | "-") product)*
!?product: unary (("*" | "/") unary)*
!?unary: ("+" | "-" | "!") unary | power
?power: atom ("^" unary)?
?atom: NUMBER -> number
     | NAME -> name
     | NAME "(" start ("," start)* ")" -> call
     | "(" start ")" -> group

NUMBER: /(\d+\.?\d*|\.\d+)([eE][+-]?\d+)?/
NAME: /#?[^\W\d]\w*/
%ignore /\s+/
"""
_ALIASES = {"||": "or", "|": "or", "&&": "and", "&": "and", "=": "=="}
_FUNCTIONS = ("min", "max", "abs", "floor", "ceil", "sqrt", "ln", "exp")


@dataclass(frozen=True, slots=True, kw_only=True)
class Names:
    """Constants and places in scope.

    ``places`` maps the names used in ``#name`` to net names. If ``bare``, the ``#`` is optional.
    """

    values: Mapping[str, Exact]
    places: Mapping[str, str]
    bare: bool = False


def parse(text: str, names: Names, what: str, span: Span | None = None) -> Node:
    """Parse an expression and fold its constants.

    Invalid input raises ModelError (E0831), which describes it as ``what`` and points to ``span``.
    """
    expression = _Reader(text, names, what, span).read()
    # for example, division by zero
    if not isinstance(expression, Number) and not places_of(expression):
        raise make_error(
            ModelError, "E0831", f"{what} is {_abbreviate(text)!r}, which has no value", span=span
        )
    return expression


def number(text: str, names: Names, what: str, span: Span | None = None) -> Exact:
    """Evaluate a constant expression, or raise ModelError (E0831)."""
    value = constant(parse(text, names, what, span))
    if value is None:
        raise make_error(
            ModelError,
            "E0831",
            f"{what} is {_abbreviate(text)!r}, not a constant number",
            span=span,
        )
    return value


def split_call(text: str, opening: str, closing: str) -> tuple[str, list[str]] | None:
    """Split ``Name[a, b]`` into its name and top-level arguments; None if it is not a call."""
    match = re.fullmatch(
        rf"\s*([^\W\d]\w*)\s*{re.escape(opening)}(.*){re.escape(closing)}\s*", text, re.DOTALL
    )
    if match is None:
        return None
    parts, depth = [""], 0
    for c in match[2]:
        depth += (c in "([") - (c in ")]")
        if c == "," and depth == 0:
            parts.append("")
        else:
            parts[-1] += c
    return match[1], [p.strip() for p in parts]


def _abbreviate(text: str) -> str:
    return text if len(text) <= 40 else f"{text[:39]}…"


@cache
def _parser() -> lark.Lark:
    return lark.Lark(_GRAMMAR, parser="lalr", lexer="basic")


@dataclass(frozen=True)
class _Reader:
    """Converts the parse tree of ``text`` to an expression, resolving its names."""

    text: str
    names: Names
    what: str
    span: Span | None

    def read(self) -> Node:
        if len(self.text) > MAX_LENGTH:
            raise self._error(f"is longer than {MAX_LENGTH:,} characters")
        try:
            return fold(self._convert(_parser().parse(self.text), 0))
        except RecursionError:
            raise self._error("has too many operators") from None
        except lark.UnexpectedCharacters as error:
            unexpected = error.char
        except lark.UnexpectedToken as error:
            unexpected = str(error.token)
        raise self._error(f"has an unexpected {unexpected!r}" if unexpected else "is incomplete")

    def _convert(self, tree: Any, depth: int) -> Node:
        depth += tree.data in ("group", "call", "unary", "power")
        if depth > MAX_DEPTH:
            raise self._error(f"is more than {MAX_DEPTH} levels deep")
        words = [str(child) for child in tree.children if isinstance(child, str)]
        operands = [self._convert(c, depth) for c in tree.children if not isinstance(c, str)]
        match tree.data:
            case "number":
                return Number(self._exact(words[0]))
            case "name":
                return self._name(words[0])
            case "call":
                return self._call(words[0].lower(), operands)
            case "power":
                return Binary(BinaryOp.POW, operands[0], operands[1])
            case "unary" if words[0] != "+":
                return Unary(UnaryOp.NEGATE if words[0] == "-" else UnaryOp.NOT, operands[0])
            case "unary" | "group":
                return operands[0]
        left = operands[0]
        for word, right in zip(words, operands[1:], strict=True):
            left = Binary(BinaryOp(_ALIASES.get(word, word)), left, right)
        return left

    def _exact(self, digits: str) -> Fraction:
        _, _, exponent = digits.lower().partition("e")
        if len(digits) > 400 or (exponent and abs(int(exponent)) > LARGEST_EXPONENT):
            raise self._error("has a number that is out of range")
        return Fraction(digits)

    def _name(self, name: str) -> Node:
        if name.startswith("#"):
            return self._tokens(name[1:])
        if name in self.names.values:
            return Number(self.names.values[name])
        if self.names.bare and name in self.names.places:
            return Tokens(self.names.places[name])
        suggestion = closest_match(
            name, self.names.places if self.names.bare else self.names.values
        )
        what = "place" if self.names.bare else "constant"
        raise self._error(
            f"has the name {name!r}, which is not a {what}",
            f"did you mean {suggestion}?" if suggestion else "",
        )

    def _tokens(self, name: str) -> Node:
        if name not in self.names.places:
            suggestion = closest_match(name, self.names.places)
            raise self._error(
                f"has #{name}, but there is no place {name}",
                f"did you mean #{suggestion}?" if suggestion else "",
            )
        return Tokens(self.names.places[name])

    def _call(self, function: str, arguments: list[Node]) -> Node:
        if function not in _FUNCTIONS:
            raise self._error(f"calls the unknown function {function!r}")
        if function not in ("min", "max") and len(arguments) != 1:
            raise self._error(f"gives {function} {len(arguments)} arguments; it takes one")
        return call(function, *arguments)

    def _error(self, problem: str, help: str = "") -> SpnError:
        return make_error(
            ModelError,
            "E0831",
            f"{self.what} is {_abbreviate(self.text)!r}: it {problem}",
            span=self.span,
            help=help,
        )
