"""Parser for the arithmetic expressions embedded in other tools' file formats.

The caller supplies the names in scope. Input is never evaluated as Python code.
"""

import re
from collections.abc import Sequence
from dataclasses import field, replace
from fractions import Fraction
from functools import cache, lru_cache
from typing import Any

import lark

from spn.core.errors import ModelError, SpnError, make_error, suggest_closest
from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import (
    ONE,
    Atom,
    Binary,
    BinaryOp,
    Conditional,
    Exact,
    Node,
    Number,
    Tokens,
    Unary,
    UnaryOp,
    call,
    constant,
    walk,
)
from spn.core.immutable import immutable
from spn.core.measure import Average, Horizon, Throughput
from spn.core.source import Span

MAX_LENGTH = 10_000  # characters
MAX_DEPTH = 40  # nested parentheses, calls and prefix operators
LARGEST_EXPONENT = 300  # keeps literals within floating-point range
ZERO = Number(Fraction(0))
_GRAMMAR = r"""
?start: test ";"? | (("IF" | "when") test ":" test ";"?)+ ("ELSE" | "ever") test ";"? -> cases
!?test: conjunction (("||" | "|" | "OR") conjunction)*
!?conjunction: negation (("&&" | "&" | "AND") negation)*
!?negation: ("!" | "NOT") negation -> unary
          | comparison
!?comparison: sum (("==" | "=" | "!=" | "/=" | "<" | "<=" | ">" | ">=" | "in" | NOT_IN) sum)*
!?sum: product (("+" | "-") product)*
!?product: unary (("*" | "/" | "%") unary)*
!?unary: ("+" | "-") unary | power
?power: atom ("^" unary)?
?atom: NUMBER -> number
     | NAME -> name
     | NAME ("(" test ("," test)* ")" | "[" test ("," test)* "]") -> call
     | "(" test ")" -> group
     | [NUMBER] NAME "{" test "}" -> query
     | atom SHIFT -> shift
     | THIS ["[" NUMBER "]"] -> this
     | "Card" "[" multiset "]" -> cardinality

!multiset: term (("+" | "-") term)*
?term: product | "(" tuples ")" | tuple
!tuples: tuple (("+" | "-") term)* -> multiset
tuple: [product] ["[" test "]"] "<" sum ("," sum)* ">" ["[" test "]"]

NUMBER: /(\d+\.?\d*|\.\d+)([eE][+-]?\d+)?/
NAME: /#?[^\W\d]\w*|#\([^()]+\)/
NOT_IN: /!in\b/
SHIFT: /(\+\+|--)(?=\s*(in\b|[^\w(#.\s]|$))/
THIS: /@\w*/
%ignore /\s+/
"""
_ALIASES = {"||": "or", "|": "or", "&&": "and", "&": "and", "=": "==", "/=": "!=", "%": "mod"}
_REAL_LITERAL = re.compile(r"\d*\.|\d+[eE]")
_TRUTH = {"true": ONE, "false": ZERO}


@immutable(kw_only=True)
class Names:
    """The scope of an expression.

    Attributes
    ----------
    terms : dict
        The meaning of each name. Token counts have keys such as ``#place`` or ``#place,class``.
    integer_division : bool
        Whether ``/`` truncates, unless an operand has a real literal or a name in ``reals``.
    measure : bool
        Whether ``P{}``, ``E{}`` and ``X{}`` are allowed. They refer to ``time`` or, without one, to
        the steady state. ``instances`` lists the transitions that ``X{name}`` adds up.
    """

    terms: dict[str, Node] = field(default_factory=dict)
    reals: set[str] = field(default_factory=set)
    integer_division: bool = False
    measure: bool = False
    time: Exact | None = None
    instances: dict[str, list[str]] = field(default_factory=dict)


def parse(text: str, names: Names, what: str, span: Span | None = None) -> Node:
    """Parse an expression and fold its constants.

    Invalid input raises ModelError (E0831), which describes it as ``what`` and points to ``span``.
    """
    return Expression(text, names, what, span).read()


def total(terms: Sequence[Node]) -> Node:
    """Return a sum as a balanced tree, so that long sums stay within the recursion limit."""
    if half := len(terms) // 2:
        return total(terms[:half]) + total(terms[half:])
    return terms[0] if terms else ZERO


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


def split_call(text: str) -> tuple[str, list[str]]:
    """Split ``Name[a, b]`` or ``Name(a, b)`` into name and arguments; both are empty otherwise."""
    match = re.fullmatch(r"\s*(\w+)\s*[(\[](.*)[)\]]\s*", text, re.DOTALL)
    if match is None:
        return "", []
    parts = [""]
    depth = 0
    for c in match[2]:
        if c in "([":
            depth += 1
        elif c in ")]":
            depth -= 1
        if depth < 0:
            return "", []
        if c == "," and depth == 0:
            parts.append("")
        else:
            parts[-1] += c
    return match[1], [p.strip() for p in parts]


def _abbreviate(text: str) -> str:
    return text if len(text) <= 40 else f"{text[:39]}…"


def _is_bare_power(tree: Any) -> bool:
    return bool(tree.data == "power" or (tree.data == "unary" and _is_bare_power(tree.children[1])))


def _may_be_fractional(node: Node) -> bool:
    if isinstance(node, Binary):
        return node.op is BinaryOp.DIV or any(map(_may_be_fractional, (node.left, node.right)))
    return isinstance(node, Number) and node.value % 1 != 0


@cache
def _parser() -> lark.Lark:
    return lark.Lark(_GRAMMAR, parser="lalr", start=["start", "multiset"])


@lru_cache(maxsize=1024)  # unfolding evaluates the same text under many bindings
def _parse_tree(text: str, start: str) -> Any:
    return _parser().parse(text, start)


@immutable(slots=False)
class Expression:
    """Converts the parse tree of ``text`` to an expression, resolving its names."""

    text: str
    names: Names
    what: str
    span: Span | None

    def read(self) -> Node:
        """Parse the text into a constant-folded expression, or raise ModelError."""
        try:
            node = fold(self.convert(self.tree("start")))
        except RecursionError:
            raise self.error("has too many operators") from None
        if constant(node) is None and not any(isinstance(n, Tokens | Atom) for n in walk(node)):
            raise self.error("has no value")  # for example, division by zero
        return node

    def tree(self, start: str) -> Any:
        """Parse the text from the grammar rule ``start`` into a Lark tree."""
        if len(self.text) > MAX_LENGTH:
            raise self.error(f"is longer than {MAX_LENGTH:,} characters")
        try:
            return _parse_tree(self.text, start)
        except lark.UnexpectedCharacters as error:
            unexpected = error.char
        except lark.UnexpectedToken as error:
            unexpected = str(error.token)
        raise self.error(f"has an unexpected {unexpected!r}" if unexpected else "is incomplete")

    def convert(self, tree: Any, depth: int = 0) -> Node:
        """Convert a Lark tree to an expression, limiting the nesting depth."""
        if tree.data in ("group", "call", "unary", "power"):
            depth += 1
        if depth > MAX_DEPTH:
            raise self.error(f"is more than {MAX_DEPTH} levels deep")
        words = [str(child) for child in tree.children if isinstance(child, str)]
        if tree.data == "query":
            return self._query(*tree.children)
        if tree.data in ("shift", "this", "cardinality") or {"in", "!in"} & set(
            words[: len(tree.children) - 1]
        ):
            raise self.error("has a misplaced colour operator")
        inner = self
        if tree.data == "call" and words[0].lower() in ("floor", "ceil", "round"):
            inner = replace(self, names=replace(self.names, integer_division=False))
        operands = [inner.convert(c, depth) for c in tree.children if not isinstance(c, str)]
        return self._combine(tree, words, operands)

    def _combine(self, tree: Any, words: list[str], operands: list[Node]) -> Node:
        match tree.data:
            case "number":
                return Number(self._exact(words[0]))
            case "name":
                return self._name(words[0])
            case "call":
                return self._call(words[0].lower(), operands)
            case "cases":
                return self._call("if", operands)
            case "power":
                # ORIS groups such a chain from the left, and mathematics from the right.
                if _is_bare_power(tree.children[1]):
                    raise self.error("has a chain of powers", "write (a^b)^c or a^(b^c)")
                return Binary(BinaryOp.POW, operands[0], operands[1])
            case "unary" if words[0] != "+":
                return Unary(UnaryOp.NEGATE if words[0] == "-" else UnaryOp.NOT, operands[0])
            case "unary" | "group":
                return operands[0]
        left = operands[0]
        for word, right in zip(words, operands[1:], strict=True):
            # For fractions, ORIS takes the remainder of IEEE 754, which can be negative.
            if word == "%" and any(map(_may_be_fractional, (left, right))):
                raise self.error("takes the remainder of a fraction", "apply floor to it first")
            op = (
                "div" if word == "/" and self._truncates(tree) else _ALIASES.get(word, word.lower())
            )
            left = (
                self._call(op, [left, right])
                if op in ("mod", "div")
                else Binary(BinaryOp(op), left, right)
            )
        return left

    def _truncates(self, tree: Any) -> bool:
        reals = tree.scan_values(
            lambda word: _REAL_LITERAL.match(str(word)) or word in self.names.reals
        )
        return self.names.integer_division and not any(reals)

    def _query(self, factor: str | None, kind: str, body: Any) -> Node:
        names = self.names
        atoms: list[Average | Throughput]
        # In GreatSPN, E{a / b > 0} is a conditional expectation rather than a comparison.
        conditional = kind == "E" and re.search(r"/[^}]*[<=>]", self.text)
        if names.measure and kind in ("P", "E") and not conditional:
            atoms = [
                Average(fold(replace(self, names=replace(names, measure=False)).convert(body)))
            ]
        elif (
            names.measure
            and kind == "X"
            and body.data == "name"
            and body.children[0] in names.instances
        ):
            atoms = [Throughput(t) for t in names.instances[body.children[0]]]
        else:
            raise self.error(f"has an unsupported term {kind}{{...}}")
        result = total([a if names.time is None else Horizon(a, None, names.time) for a in atoms])
        return Number(self._exact(factor)) * result if factor else result

    def _exact(self, digits: str) -> Fraction:
        _, _, exponent = digits.lower().partition("e")
        if len(digits) > 400 or (exponent and abs(int(exponent)) > LARGEST_EXPONENT):
            raise self.error("has a number that is out of range")
        return Fraction(digits)

    def _name(self, name: str) -> Node:
        name = re.sub(r"\s*([(),])\s*", lambda m: m[1].strip("()"), name)
        node = self.names.terms.get(name, _TRUTH.get(name.lower()))
        if node is None:
            raise self.error(
                f"has the unknown name {name!r}",
                suggest_closest(name, self.names.terms),
            )
        return node

    def _call(self, function: str, arguments: list[Node]) -> Node:
        match function, arguments:
            case ("min" | "max", _) | ("abs" | "floor" | "ceil" | "sqrt" | "ln" | "exp", [_]):
                return call(function, *arguments)
            case "if", [test, then, *rest] if rest:
                return Conditional(test, then, self._call("if", rest) if rest[1:] else rest[0])
            case "round", [x]:
                return call("floor", x + Number(Fraction(1, 2)))
            case "fract", [x, y]:
                return self._call("div", [x, y]) if self.names.integer_division else x / y
            case "pow", [x, y]:
                return Binary(BinaryOp.POW, x, y)
            case "div", [x, y]:  # rounds towards zero, to match "mod"
                quotient = Binary(BinaryOp.IDIV, call("abs", x), call("abs", y))
                return Conditional(x * y < ZERO, -quotient, quotient)
            case "mod", [x, y]:  # the sign is that of the dividend, as in Java and C
                remainder = Binary(BinaryOp.MOD, call("abs", x), call("abs", y))
                return Conditional(x < ZERO, -remainder, remainder)
        raise self.error(f"calls the unknown function {function!r} of {len(arguments)} arguments")

    def error(self, problem: str, help: str = "") -> SpnError:
        """Create a ModelError that quotes the expression. ``problem`` follows the word "it"."""
        return make_error(
            ModelError,
            "E0831",
            f"{self.what} is {_abbreviate(self.text)!r}: it {problem}",
            span=self.span,
            help=help,
        )
