"""Export of a fully expanded model with its parameter values substituted.

The output loads to an equal net with the same measures. Sweeps and expectations that vary
parameters are omitted and listed in a comment.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import fields, replace
from fractions import Fraction
from functools import partial, reduce
from typing import Any

from spn.core.expr.dimensions import NUMBER, Dimension
from spn.core.expr.evaluate import UndefinedError, binary
from spn.core.expr.nodes import LOGICAL, BinaryOp
from spn.core.expr.units import UNITS
from spn.core.model import RECORDED_STEPS, Parameter, declare_sample_size
from spn.core.net.model import ROLES
from spn.core.source import Source
from spn.lang.arithmetic import chain
from spn.lang.build import Builder, Instantiation
from spn.lang.distributions import Resolver
from spn.lang.evaluate import MAX_STATEMENTS, MAX_TERMS, REDUCTIONS, Frame
from spn.lang.expand import Element
from spn.lang.include import Reader
from spn.lang.infer import Type, kind_of
from spn.lang.lower import TARGETS
from spn.lang.overrides import Setting
from spn.lang.scope import Kind
from spn.lang.source.format import format_source
from spn.lang.source.write import decimal, write
from spn.lang.syntax import ast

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
    builder = Builder(Instantiation(file, name, given, resolver, reader)).run()
    model = builder.model()
    writer = _Writer(builder)
    retained: list[ast.Statement] = []
    dropped: list[ast.Statement] = []
    for element in builder.expander.elements:
        s = element.statement
        if isinstance(s, ast.Sweep) or (isinstance(s, ast.Expect) and s.where):
            dropped.append(s)
        else:
            retained.append(writer.write_out(element))
    for word in ROLES:
        if word != "size" and (nodes := getattr(model.net.roles, word)):
            span = file.statements[0].span
            targets = tuple(ast.Name(node, span) for node in nodes)
            retained.append(ast.Role(name=ast.Name(word, span), targets=targets, span=span))
    if model.unitless:
        retained.insert(0, ast.UnitsNone(span=file.statements[0].span))
    plain = replace(file, statements=tuple(sorted(retained, key=_section)))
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
    {"span", "doc", "name", "names", "function", "unit", "claim", "order", "index"}
)
_REFERENCES = {"place": Kind.PLACE} | dict.fromkeys(("given", "first", "second"), Kind.TRANSITION)


class _Writer:
    """Copies statements with full names, and with values in base units.

    An inexact value such as a square root is replaced with its defining expression, so that it
    evaluates to the same digits.
    """

    def __init__(self, builder: Builder) -> None:
        self.source = builder.source
        self.expander = builder.expander
        self.evaluator = builder.evaluator
        self.evaluator.terms_left = MAX_TERMS
        self.evaluator.statements_left = MAX_STATEMENTS
        self.names = builder.evaluator.names
        self.formals: dict[str, ast.Formal] = {}  # of the formula that is being written out
        self.declarations: dict[int, ast.Param | ast.Formal] = {}  # by the id of their name
        for module in (self.source.template.home, *self.source.template.libraries):
            for s in module.file.statements:
                if isinstance(s, ast.Param):
                    self.declarations[id(s.name)] = s
                elif isinstance(s, ast.Component):
                    self.declarations |= {id(formal.name): formal for formal in s.formals}

    def write_out(self, element: Element) -> Any:
        """Return an element as a statement of its own."""
        s, frame, name, doc = element
        if isinstance(s, ast.Transition):
            plain = self.transition(s, frame, name)
        else:
            plain = self.substitute(s, frame)
        if name:
            plain = replace(plain, name=ast.Name(name, s.span), index=())
        return (
            ast.Places(items=(plain,), span=s.span, doc=doc) if isinstance(s, ast.Place) else plain
        )

    def transition(self, s: ast.Transition, frame: Frame, name: str) -> Any:
        wiring = self.expander.wire(s, frame, name)
        arcs = (
            ast.ArcItem(
                kind=a.kind,
                factors=self.substitute(a.factors, a.frame),
                place=ast.Name(a.place, a.span),
                span=a.span,
            )
            for a in wiring.arcs
        )
        clauses = []
        for word, parts in wiring.clauses.items():
            op = BinaryOp.AND if word == "when" else BinaryOp.MUL
            values = [self.substitute(clause, own).value for clause, own in parts]
            clauses.append(
                replace(parts[0][0], value=reduce(partial(ast.Binary, op, span=s.span), values))
            )
        if resets := tuple(ast.Name(other, s.span) for other in wiring.resets):
            clauses.append(ast.Clause(word="resets", names=resets, span=s.span))
        return replace(
            s,
            arcs=tuple(arcs),
            distribution=self.substitute(s.distribution, frame),
            over=tuple(ast.Name(link, s.span) for link in wiring.links),
            clauses=tuple(clauses),
        )

    def substitute(self, node: Any, frame: Frame) -> Any:
        """Substitute names and values in a node, and fold the resulting constants."""
        node = self.evaluator.choose(node, frame)
        if id(node) in frame.scope.formula_uses:
            return self.formula(node, frame)
        match node:
            case tuple():
                return tuple(self.substitute(part, frame) for part in node)
            case ast.Name():
                return self.name(node, frame)
            case ast.Reduction():
                return self.reduction(node, frame)
            case ast.Call() if function := frame.scope.function(node):
                return self.value(node, function, frame)
            case ast.Call() if node.function.text in TARGETS:
                target = ast.Name(self.evaluator.find_target(node, frame), node.span)
                return replace(node, arguments=(ast.Argument(target, node.span),))
            case ast.Argument(name=None, value=ast.Text() as file):
                return replace(node, value=replace(file, value=self.source.resolver.locate(file)))
        if type(node).__module__ != ast.__name__:
            return node
        changed = {}
        for name in {f.name for f in fields(node)} - _NO_VALUES:
            part = getattr(node, name)
            if part and name in _REFERENCES and not isinstance(node, ast.Before):
                changed[name] = ast.Name(
                    self.names.resolve(_REFERENCES[name], part, frame), part.span
                )
            else:
                changed[name] = self.substitute(part, frame)
        plain = replace(node, **changed)
        return _fold_binary(plain) if isinstance(plain, ast.Binary) else plain

    def formula(self, node: ast.Expr, frame: Frame) -> Any:
        """Return the definition of a formula, whose arguments keep their units and truth values."""
        body, inner = self.evaluator.enter_formula(node, frame)
        formals = frame.scope.formula_uses[id(node)].definition.formals
        outer, self.formals = self.formals, {formal.name.text: formal for formal in formals}
        written = self.substitute(body, inner)
        self.formals = outer
        return written

    def name(self, node: ast.Name, frame: Frame) -> ast.Expr:
        if node.text in self.formals:
            return self.value(node, self.formals[node.text], frame)
        if node.text in frame.indices:
            return ast.Value(Fraction(frame.indices[node.text]), NUMBER, node.span)
        if frame.scope.means_unit(node):
            # Outside its component, the word could be hidden by a measure such as `hours`.
            is_hidden = node.text in self.source.frame.scope.values
            return ast.Quantity(Fraction(1), node, node.span) if is_hidden else node
        if node.path[1:]:
            table = replace(node.path[0], text=self.names.find_table(node, frame))
            return replace(
                node, text=f"{table.text}.{node.path[1].text}", path=(table, node.path[1])
            )
        symbol = frame.scope.values.get(node.path[0].text if node.path else node.text)
        if symbol is None:  # the word of an option
            return node
        if symbol.kind is Kind.PARAM:
            return self.value(node, self.declarations[id(symbol.name)], frame)
        return ast.Name(self.names.resolve(symbol.kind, node, frame), node.span)

    def value(self, node: ast.Expr, declaration: ast.Param | ast.Formal, frame: Frame) -> ast.Expr:
        name = declaration.name.text
        value = self.evaluator.number(node, frame, name)
        kind = kind_of(declaration.type) or Type()
        if kind.condition:
            return ast.Truth(bool(value), node.span)
        is_default = (
            frame.look_up(node) is not None and not frame.prefix and name not in self.source.given
        )
        if isinstance(value, float) and is_default and not self.formals:
            default: ast.Expr = self.substitute(declaration.default, self.source.frame)
            return default
        return ast.Value(value, NUMBER if frame.scope.unitless else kind.dimension, node.span)

    def reduction(self, node: ast.Reduction, frame: Frame) -> Any:
        op = REDUCTIONS[node.function.text]
        terms = [self.substitute(node.body, x) for x in self.evaluator.terms(node.ranges, frame)]
        if not terms:
            return (
                ast.Truth(op is BinaryOp.AND, node.span)
                if op in LOGICAL
                else ast.Number(Fraction(0), node.span)
            )
        if isinstance(op, BinaryOp):
            return chain(lambda a, b: _fold_binary(ast.Binary(op, a, b, node.span)), terms)
        arguments = tuple(ast.Argument(term, node.span) for term in terms)
        return ast.Call(node.function, arguments, node.span) if terms[1:] else terms[0]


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
