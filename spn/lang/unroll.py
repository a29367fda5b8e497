"""Export of a fully expanded model with its parameter values substituted.

The output loads to an equal net with the same measures. Sweeps and expectations that vary
parameters are omitted and listed in a comment.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import fields, is_dataclass, replace
from fractions import Fraction
from typing import Any

from spn.core.expr.dimensions import NUMBER, Dimension
from spn.core.expr.evaluate import UndefinedError, binary
from spn.core.expr.nodes import LOGICAL, BinaryOp, UnaryOp
from spn.core.model import RECORDED_STEPS, Parameter, declare_sample_size
from spn.core.source import Source
from spn.lang import ast
from spn.lang.distributions import Resolver
from spn.lang.elaborate import flat
from spn.lang.expand import TARGETS
from spn.lang.format import format_source
from spn.lang.include import Reader
from spn.lang.overrides import Setting
from spn.lang.units import UNITS
from spn.lang.write import decimal, write

_CONDITIONS = ("always", "home", "leads")  # claims of conditions
_ARITHMETIC = frozenset(
    {
        BinaryOp.ADD,
        BinaryOp.SUB,
        BinaryOp.MUL,
        BinaryOp.DIV,
        BinaryOp.IDIV,
        BinaryOp.MOD,
        BinaryOp.POW,
    }
)


def unroll_file(
    file: ast.File,
    *,
    name: str,
    given: Mapping[str, Setting],
    resolver: Resolver,
    reader: Reader | None = None,
) -> str:
    """Return the formatted text of the expanded model, or raise ModelError."""
    expanded, model = flat(file, name=name, given=given, resolver=resolver, reader=reader)
    retained = [
        s
        for s in expanded
        if not isinstance(s, ast.Param | ast.Sweep) and not (isinstance(s, ast.Expect) and s.where)
    ]
    if model.unitless:
        retained.insert(0, ast.UnitsNone(span=file.statements[0].span))
    retained.sort(key=_section)
    values = _Values(model.parameters, expanded, resolver)
    plain = ast.File(
        source=file.source, statements=tuple(values.substitute(s) for s in retained), doc=file.doc
    )
    retained_ids = set(map(id, retained))
    dropped = [s for s in expanded if id(s) not in retained_ids and not isinstance(s, ast.Param)]
    sizes = [
        declare_sample_size(int(p.value)) for p in model.parameters if p.name == RECORDED_STEPS
    ]
    text = "\n".join([_head(file, model.parameters, dropped) + write(plain), *sizes])
    return format_source(Source(name, text))


def _section(s: ast.Statement) -> int:
    """Return a sort key: distributions, links, places, transitions, then the rest."""
    order = (ast.UnitsNone, ast.Dist, ast.Link, ast.Places, ast.Transition)
    return order.index(type(s)) if type(s) in order else len(order)


def _head(file: ast.File, parameters: Sequence[Parameter], dropped: Sequence[ast.Statement]) -> str:
    """Format a header comment with the parameter values and omitted statements."""
    lines = [
        f"unrolled from {file.source.name}",
        *(f"  {p.name} = {p.word or p.text or decimal(p.value)}" for p in parameters),
    ]
    lines += [
        f"left out, since it gives parameters other values: {' '.join(s.span.text.split())}"
        for s in dropped
    ]
    return "".join(f"// {' '.join(line.splitlines())}\n" for line in lines) + "\n"


# --- values ---------------------------------------------------------------------------------------


_NO_VALUES = frozenset(
    {
        "span",
        "doc",
        "name",
        "place",
        "over",
        "names",
        "given",
        "function",
        "first",
        "second",
        "unit",
        "claim",
        "path",
    }
)


class _Values:
    """Substitution of parameter values, in base units.

    An inexact value such as a square root is replaced with its defining expression, so that it
    evaluates to the same digits.
    """

    def __init__(
        self,
        parameters: Sequence[Parameter],
        statements: Iterable[ast.Statement],
        resolver: Resolver,
    ) -> None:
        self.resolver = resolver
        self.replacements: dict[str, ast.Expr] = {}
        defaults = {s.name.text: s.default for s in statements if isinstance(s, ast.Param)}
        for p in parameters:
            default = defaults.get(p.name)
            if isinstance(p.value, float) and default is not None and not p.given:
                self.replacements[p.name] = self.substitute(default)
            else:
                assert p.span is not None
                self.replacements[p.name] = ast.Value(p.value, p.dimension, p.span)

    def substitute(self, node: Any) -> Any:
        """Substitute parameters in a node and fold the resulting constants."""
        match node:
            case tuple():
                return tuple(self.substitute(part) for part in node)
            case ast.Name(text=text, path=()) if text in self.replacements:
                return self.replacements[text]
            case ast.Unary(op=UnaryOp.NOT, operand=operand, span=span):
                return ast.Unary(UnaryOp.NOT, self.condition(operand), span)
            case ast.Binary(op=op, left=left, right=right, span=span) if op in LOGICAL:
                return ast.Binary(op, self.condition(left), self.condition(right), span)
            case ast.Binary(op=op, left=left, right=right, span=span):
                return _fold_binary(
                    ast.Binary(op, self.substitute(left), self.substitute(right), span)
                )
            case ast.Conditional(test=test, then=then, otherwise=otherwise, span=span):
                return ast.Conditional(
                    self.condition(test), self.substitute(then), self.substitute(otherwise), span
                )
            case ast.Clause(word="when", value=value) if value is not None:
                return replace(node, value=self.condition(value))
            case ast.Until(condition=condition):
                return replace(self.substitute_children(node), condition=self.condition(condition))
            case ast.Property(claim=claim, arguments=arguments) if claim.text in _CONDITIONS:
                return replace(node, arguments=tuple(self.condition(a) for a in arguments))
            case ast.Argument(name=None, value=ast.Text() as file):
                return replace(node, value=replace(file, value=self.resolver.locate(file)))
            case ast.Call(function=function) if function.text in TARGETS:
                return node
            case ast.Call(
                function=ast.Name(text="P"), arguments=(ast.Argument(value=value) as first, *rest)
            ):
                inside = value if isinstance(value, ast.Until) else None
                argument = self.substitute(inside) if inside is not None else self.condition(value)
                return replace(
                    node, arguments=(replace(first, value=argument), *self.substitute(tuple(rest)))
                )
        return (
            self.substitute_children(node)
            if is_dataclass(node) and type(node).__module__ == ast.__name__
            else node
        )

    def substitute_children(self, node: Any) -> Any:
        return replace(
            node,
            **{
                f.name: self.substitute(getattr(node, f.name))
                for f in fields(node)
                if f.name not in _NO_VALUES
            },
        )

    def condition(self, node: ast.Expr) -> ast.Expr:
        """Substitute in a condition, writing Boolean parameters as true or false."""
        expanded: ast.Expr = self.substitute(node)
        if isinstance(expanded, ast.Value):
            return ast.Truth(bool(expanded.value), node.span)
        if isinstance(node, ast.Conditional):
            return ast.Conditional(
                self.condition(node.test),
                self.condition(node.then),
                self.condition(node.otherwise),
                node.span,
            )
        return expanded


def _fold_binary(node: ast.Binary) -> ast.Expr:
    """Fold an operation on a substituted parameter if the result is a short exact decimal."""
    left = _constant(node.left)
    right = _constant(node.right)
    put_in = isinstance(node.left, ast.Value) or isinstance(node.right, ast.Value)
    if left is None or right is None or not put_in or node.op not in _ARITHMETIC:
        return node
    try:
        value = binary(node.op, left[0], right[0])
    except (UndefinedError, ArithmeticError):
        return node
    dimension = _dimension(node.op, left[1], right[1])
    if (
        dimension is None
        or not isinstance(value, Fraction)
        or value < 0
        or "/" in decimal(value)
        or len(decimal(value)) > 20
    ):
        return node
    return ast.Value(value, dimension, node.span)


def _constant(node: ast.Expr) -> tuple[Fraction, Dimension] | None:
    match node:
        case ast.Number(value=value):
            return value, NUMBER
        case ast.Value(value=Fraction() as value, dimension=dimension):
            return value, dimension
        case ast.Quantity(value=value, unit=unit) if unit.text in UNITS:
            return value * UNITS[unit.text][1], UNITS[unit.text][0]
    return None


def _dimension(op: BinaryOp, left: Dimension, right: Dimension) -> Dimension | None:
    match op:
        case BinaryOp.MUL:
            return left * right
        case BinaryOp.DIV:
            return left / right
        case BinaryOp.ADD | BinaryOp.SUB | BinaryOp.MOD:
            return left
        case _:
            return NUMBER if left == right == NUMBER else None
