"""Export to the PRISM language, with a variable per place and a command per transition.

Rates are fractions or, if those do not fit 32 bits, decimals. Averages and throughputs become long-run rewards, ``R{"name"}=? [S]``
(``[LRA]`` in Storm). Mean passage times become ``R{"time"}=? [F "name"]``. See "The PRISM Language"
in the PRISM manual.
"""

from collections.abc import Callable, Mapping
from fractions import Fraction

from spn.core.errors import SpnError
from spn.core.expr.nodes import (
    COMPARISONS,
    LOGICAL,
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
from spn.core.model import Model
from spn.io.formats.guarded import Command, GuardedModel, fits_integers, to_guarded_commands
from spn.io.formats.plain import ExportedModel, export_error

NAME = "PRISM"
_WORDS = """
A bool clock const ctmc C double dtmc E endinit endinvariant endmodule endobservables endrewards endsystem false formula filter func F
global G init invariant I int label max mdp min module X nondeterministic observable observables of Pmax Pmin P pomdp popta probabilistic
prob pta rate rewards Rmax Rmin R S stochastic system true U W floor ceil round pow mod log time deadlock net ma smg
ctmdp player endplayer atLeastOneOf atMostOneOf exactlyOneOf
"""
RESERVED = frozenset(_WORDS.split())
_SIGNS = {
    **{
        op: op.value
        for op in (
            BinaryOp.ADD,
            BinaryOp.SUB,
            BinaryOp.MUL,
            BinaryOp.DIV,
            BinaryOp.LT,
            BinaryOp.LE,
            BinaryOp.GT,
            BinaryOp.GE,
        )
    },
    BinaryOp.EQ: "=",
    BinaryOp.NE: "!=",
    BinaryOp.AND: "&",
    BinaryOp.OR: "|",
}
_FUNCTION_OPERATORS = frozenset({BinaryOp.POW, BinaryOp.MOD, BinaryOp.IDIV})


def write(model: Model) -> ExportedModel:
    """Export a CTMC. Raise ModelError (E0851) unless all transitions are exponential."""
    net = to_guarded_commands(model, NAME, RESERVED)
    names = net.names
    lines = ["ctmc", "", "module net"]
    lines += [f"  {v.name} : [0..{v.most}] init {v.initial};" for v in net.variables]
    lines += ["", *(f"  {_command(c, names)}" for c in net.commands), "endmodule", ""]
    for name, body in net.averages.items():
        lines += _reward(name, f"true : {value(body, names)};")
    for name, command in net.firings.items():
        lines += _reward(name, f"[{command}] true : 1;")
    lines += _reward("time", "true : 1;") if net.passages else []
    lines += [f'label "{name}" = {condition(body, names)};' for name, body in net.passages.items()]
    return ExportedModel(
        files={"": "\n".join(lines) + "\n", ".props": properties(net)},
        warnings=net.warnings,
        losses=net.losses,
        comment="// {}",
    )


def properties(net: GuardedModel) -> str:
    """Format the measures as properties, one per line."""
    lines = [f'R{{"{name}"}}=? [ S ]' for name in (*net.averages, *net.firings)]
    lines += [f'R{{"time"}}=? [ F "{name}" ]' for name in net.passages]
    return "".join(f"{line}\n" for line in lines)


def _reward(name: str, item: str) -> list[str]:
    return [f'rewards "{name}"', f"  {item}", "endrewards", ""]


def _command(c: Command, names: Mapping[str, str]) -> str:
    updates = " & ".join(f"({names[p]}'={value(n, names)})" for p, n in c.updates.items()) or "true"
    return f"[{c.name}] {condition(c.guard, names)} -> {value(c.rate, names)} : {updates};"


# --- expressions ----------------------------------------------------------------------------------


def is_condition(node: Node) -> bool:
    """Check whether an expression is boolean."""
    if isinstance(node, Binary):
        return node.op in COMPARISONS or node.op in LOGICAL
    return isinstance(node, Unary) and node.op is UnaryOp.NOT


def condition(node: Node, names: Mapping[str, str]) -> str:
    """Format an expression in boolean context, where non-zero is true."""
    match node:
        case Number(value=v):
            return "true" if v != 0 else "false"
        case Unary(op=UnaryOp.NOT, operand=x):
            return f"!({condition(x, names)})"
        case Binary(op=op, left=a, right=b) if op in LOGICAL:
            return f"({condition(a, names)} {_SIGNS[op]} {condition(b, names)})"
        case Binary(op=op, left=a, right=b) if op in COMPARISONS:
            return f"{value(a, names)} {_SIGNS[op]} {value(b, names)}"
    return f"{value(node, names)} != 0"


def value(node: Node, names: Mapping[str, str]) -> str:
    """Format an expression in numeric context, where true is 1 and false is 0."""
    if is_condition(node):
        return f"({condition(node, names)} ? 1 : 0)"
    match node:
        case Number(value=v):
            return _constant(v)
        case Tokens(place=p):
            return names[p]
        case Unary(operand=x):
            return f"(-{value(x, names)})"
        case Binary(op=op, left=a, right=b) if op in _FUNCTION_OPERATORS:
            return _by_function(op, value(a, names), value(b, names))
        case Binary(op=op, left=a, right=b):
            return f"({value(a, names)} {_SIGNS[op]} {value(b, names)})"
        case Conditional(test=c, then=a, otherwise=b):
            return f"({condition(c, names)} ? {value(a, names)} : {value(b, names)})"
        case Call(function=f, arguments=arguments):
            return _call(f, [value(a, names) for a in arguments])
    raise _unsupported_expression(node)


def _by_function(op: BinaryOp, a: str, b: str) -> str:
    match op:
        case BinaryOp.IDIV:
            return f"floor({a} / {b})"
        case BinaryOp.MOD:
            return f"({a} - {b} * floor({a} / {b}))"  # Storm takes mod(-2, 2) for 2.
    return f"pow({a}, {b})"


def _call(f: Function, a: list[str]) -> str:
    forms: Mapping[Function, Callable[[], str]] = {
        Function.ABS: lambda: f"max({a[0]}, -{a[0]})",
        Function.SQRT: lambda: f"pow({a[0]}, 0.5)",
        Function.EXP: lambda: f"pow({_E}, {a[0]})",
        Function.LN: lambda: f"log({a[0]}, {_E})",
    }
    return forms[f]() if f in forms else f"{f.value}({', '.join(a)})"


_E = "2.718281828459045"


def _constant(v: Exact) -> str:
    exact = Fraction(v)
    if not fits_integers(exact):
        text = repr(float(exact))
    elif exact.denominator == 1:
        text = str(exact.numerator)
    else:
        text = f"({exact.numerator}/{exact.denominator})"
    return f"({text})" if exact < 0 else text


def _unsupported_expression(node: Node) -> SpnError:
    return export_error(NAME, f"the expression {node!r}", getattr(node, "span", None))
