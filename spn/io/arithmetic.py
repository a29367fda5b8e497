"""Expressions as other tools write them in attributes and files: numbers, names, ``#place``,
arithmetic, comparisons, calls.

One small grammar serves the formats; which names there are, and whether tokens are written
``#place``, the caller says. Nothing is evaluated as code.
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

LONGEST = 10_000  # characters: no expression of a model is longer
DEEPEST = 40  # parentheses inside each other
LARGEST_EXPONENT = 300  # of a number: 1e300 is still a float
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
    """``values`` of constants, and the ``places`` that ``#name`` may mean, under the name that the
    net gives them; with ``bare`` the name alone means its tokens too.
    """

    values: Mapping[str, Exact]
    places: Mapping[str, str]
    bare: bool = False


def parse(text: str, names: Names, what: str, span: Span | None = None) -> Node:
    """The expression in a text, constant parts reduced to numbers. ModelError E0831 with ``what``
    it is for and where, if it is none.
    """
    found = _Reader(text, names, what, span).read()
    if not isinstance(found, Number) and not places_of(found):  # a division by 0, say
        raise make_error(
            ModelError, "E0831", f"{what} is {_short(text)!r}, which has no value", span=span
        )
    return found


def number(text: str, names: Names, what: str, span: Span | None = None) -> Exact:
    """The constant value of an expression; ModelError E0831 where it depends on the marking or is
    undefined.
    """
    found = constant(parse(text, names, what, span))
    if found is None:
        raise make_error(
            ModelError, "E0831", f"{what} is {_short(text)!r}, not a constant number", span=span
        )
    return found


def called(text: str, opening: str, closing: str) -> tuple[str, list[str]] | None:
    """The name and the arguments of ``Name[a, b]``, None where a text is no call; commas inside
    parentheses separate nothing.
    """
    found = re.fullmatch(
        rf"\s*([^\W\d]\w*)\s*{re.escape(opening)}(.*){re.escape(closing)}\s*", text, re.DOTALL
    )
    if found is None:
        return None
    parts, depth = [""], 0
    for c in found[2]:
        depth += (c in "([") - (c in ")]")
        if c == "," and depth == 0:
            parts.append("")
        else:
            parts[-1] += c
    return found[1], [p.strip() for p in parts]


def _short(text: str) -> str:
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
        if len(self.text) > LONGEST:
            raise self._wrong(f"is longer than {LONGEST:,} characters")
        try:
            return fold(self._convert(_parser().parse(self.text), 0))
        except RecursionError:
            raise self._wrong("has too many operators") from None
        except lark.UnexpectedCharacters as error:
            unexpected = error.char
        except lark.UnexpectedToken as error:
            unexpected = str(error.token)
        raise self._wrong(f"has an unexpected {unexpected!r}" if unexpected else "is incomplete")

    def _convert(self, tree: Any, depth: int) -> Node:
        depth += tree.data in ("group", "call", "unary", "power")
        if depth > DEEPEST:
            raise self._wrong(f"is more than {DEEPEST} levels deep")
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
            raise self._wrong("has a number that is beyond all measure")
        return Fraction(digits)

    def _name(self, name: str) -> Node:
        if name.startswith("#"):
            return self._tokens(name[1:])
        if name in self.names.values:
            return Number(self.names.values[name])
        if self.names.bare and name in self.names.places:
            return Tokens(self.names.places[name])
        near = closest_match(name, self.names.places if self.names.bare else self.names.values)
        what = "place" if self.names.bare else "constant"
        raise self._wrong(
            f"has the name {name!r}, which is no {what}", f"did you mean {near}?" if near else ""
        )

    def _tokens(self, name: str) -> Node:
        if name not in self.names.places:
            near = closest_match(name, self.names.places)
            raise self._wrong(
                f"has #{name}, but there is no place {name}",
                f"did you mean #{near}?" if near else "",
            )
        return Tokens(self.names.places[name])

    def _call(self, function: str, arguments: list[Node]) -> Node:
        if function not in _FUNCTIONS:
            raise self._wrong(f"calls the unknown function {function!r}")
        if function not in ("min", "max") and len(arguments) != 1:
            raise self._wrong(f"gives {function} {len(arguments)} arguments; it takes one")
        return call(function, *arguments)

    def _wrong(self, how: str, help: str = "") -> SpnError:
        return make_error(
            ModelError,
            "E0831",
            f"{self.what} is {_short(self.text)!r}: it {how}",
            span=self.span,
            help=help,
        )
