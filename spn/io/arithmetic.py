"""Expressions as other tools write them in attributes and files: numbers, names, ``#place``,
arithmetic, comparisons, calls.

One small grammar serves the formats; which names there are, and whether tokens are written
``#place``, the caller says. Nothing is evaluated as code.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from fractions import Fraction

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
_TOKEN = re.compile(
    r"\s*(?:(\d+\.?\d*(?:[eE][+-]?\d+)?|\.\d+(?:[eE][+-]?\d+)?)|(#?[^\W\d]\w*)|(<=|>=|==|!=|&&|\|\||.))",
    re.DOTALL,
)
_LEVELS: Sequence[Mapping[str, BinaryOp]] = (
    {"||": BinaryOp.OR, "|": BinaryOp.OR},
    {"&&": BinaryOp.AND, "&": BinaryOp.AND},
    {
        "==": BinaryOp.EQ,
        "=": BinaryOp.EQ,
        "!=": BinaryOp.NE,
        "<": BinaryOp.LT,
        "<=": BinaryOp.LE,
        ">": BinaryOp.GT,
        ">=": BinaryOp.GE,
    },
    {"+": BinaryOp.ADD, "-": BinaryOp.SUB},
    {"*": BinaryOp.MUL, "/": BinaryOp.DIV},
)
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
    found = fold(_Reader(text, names, what, span).whole())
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


class _Reader:
    """Recursive descent over the tokens of one text."""

    def __init__(self, text: str, names: Names, what: str, span: Span | None) -> None:
        self.text, self.names, self.what, self.span = text, names, what, span
        if len(text) > LONGEST:
            raise self._wrong(f"is longer than {LONGEST:,} characters")
        self.tokens = [m for m in _TOKEN.finditer(text.rstrip()) if m[0].strip()]
        self.at = 0
        self.depth = 0

    def whole(self) -> Node:
        found = self._level(0)
        if self.at < len(self.tokens):
            raise self._wrong(f"goes on with {self._next()!r} where it should end")
        return found

    def _next(self) -> str:
        return self.tokens[self.at][0].strip() if self.at < len(self.tokens) else ""

    def _take(self, expected: str) -> None:
        if self._next() != expected:
            raise self._wrong(f"has {self._next() or 'its end'!r} where {expected!r} is due")
        self.at += 1

    def _level(self, level: int) -> Node:
        """Operators of one level, grouped to the left."""
        if level == len(_LEVELS):
            return self._signed()
        found = self._level(level + 1)
        while (op := _LEVELS[level].get(self._next())) is not None:
            self.at += 1
            found = Binary(op, found, self._level(level + 1))
        return found

    def _signed(self) -> Node:
        if self._next() in ("-", "+", "!"):
            sign = self._next()
            self.at += 1
            operand = self._nested(self._signed)
            return (
                operand
                if sign == "+"
                else Unary(UnaryOp.NEGATE if sign == "-" else UnaryOp.NOT, operand)
            )
        base = self._atom()
        if self._next() != "^":
            return base
        self.at += 1
        return Binary(BinaryOp.POW, base, self._nested(self._signed))

    def _nested(self, rule: Callable[[], Node]) -> Node:
        self.depth += 1
        if self.depth > DEEPEST:
            raise self._wrong(f"is more than {DEEPEST} levels deep")
        found = rule()
        self.depth -= 1
        return found

    def _atom(self) -> Node:
        if self.at == len(self.tokens):
            raise self._wrong("ends where a number or a name is due")
        token = self.tokens[self.at]
        self.at += 1
        if token[1]:
            return Number(self._exact(token[1]))
        if token[2]:
            return self._name(token[2])
        if token[3] != "(":
            raise self._wrong(f"has {token[3]!r} where a number or a name is due")
        found = self._nested(lambda: self._level(0))
        self._take(")")
        return found

    def _exact(self, digits: str) -> Fraction:
        _, _, exponent = digits.lower().partition("e")
        if len(digits) > 400 or (exponent and abs(int(exponent)) > LARGEST_EXPONENT):
            raise self._wrong("has a number that is beyond all measure")
        return Fraction(digits)

    def _name(self, name: str) -> Node:
        if name.startswith("#"):
            return self._tokens(name[1:])
        if name.lower() in _FUNCTIONS and self._next() == "(":
            return self._call(name.lower())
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

    def _call(self, function: str) -> Node:
        self._take("(")
        arguments = [self._nested(lambda: self._level(0))]
        while self._next() == ",":
            self.at += 1
            arguments.append(self._nested(lambda: self._level(0)))
        self._take(")")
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
