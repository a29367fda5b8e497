"""Export to JANI (version 1) as a CTMC or, with immediate transitions, a Markov automaton.

The automaton has one location and one edge per timed transition. Immediate transitions of equal
priority share one probabilistic edge, because separate edges would be nondeterministic. Rates are
fractions or decimals. Averages and throughputs become transient variables on locations and edges.

References
----------
C. E. Budde, C. Dehnert, E. M. Hahn, A. Hartmanns, S. Junges, A. Turrini, JANI: Quantitative Model
and Tool Interaction, TACAS 2017, https://doi.org/10.1007/978-3-662-54580-5_9; jani-spec.org.
"""

import json
import operator
from collections.abc import Iterator, Mapping
from fractions import Fraction
from functools import reduce
from typing import Any

from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import (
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
    conditional,
)
from spn.core.model import Model
from spn.io.formats.guarded import Command, GuardedModel, fits_integers, to_guarded_commands
from spn.io.formats.plain import ExportedModel, export_error
from spn.io.formats.prism import is_condition

NAME = "JANI"
TIME = "elapsed"
_SIGNS = {
    BinaryOp.EQ: "=",
    BinaryOp.NE: "\u2260",
    BinaryOp.LE: "\u2264",
    BinaryOp.GE: "\u2265",
    BinaryOp.AND: "\u2227",
    BinaryOp.OR: "\u2228",
    BinaryOp.POW: "pow",
}
_E = 2.718281828459045


def write(model: Model) -> ExportedModel:
    """Export a model. Raise ModelError (E0851) for transfers or non-exponential delays."""
    net = to_guarded_commands(model, NAME, frozenset({TIME, "net", "here"}), immediates=True)
    actions = [] if net.immediates else [c.name for c in net.commands]
    names = net.names
    rewards = [*net.averages, *net.firings, *([TIME] if net.passages else [])]
    document = {
        "jani-version": 1,
        "name": model.name or "net",
        "type": "ma" if net.immediates else "ctmc",
        "features": ["derived-operators"],
        "actions": [{"name": n} for n in actions],
        "variables": [
            {
                "name": v.name,
                "type": {"kind": "bounded", "base": "int", "lower-bound": 0, "upper-bound": v.most},
                "initial-value": v.initial,
            }
            for v in net.variables
        ]
        + [{"name": n, "type": "real", "transient": True, "initial-value": 0} for n in rewards],
        "properties": _properties(net),
        "automata": [_automaton(net, names)],
        "system": {
            "elements": [{"automaton": "net"}],
            "syncs": [{"synchronise": [n], "result": n} for n in actions],
        },
    }
    return ExportedModel(
        files={"": json.dumps(document, indent=1, ensure_ascii=False) + "\n"},
        warnings=net.warnings,
        losses=net.losses,
    )


def _automaton(net: GuardedModel, names: Mapping[str, str]) -> dict[str, Any]:
    state_rewards = [{"ref": n, "value": value(body, names)} for n, body in net.averages.items()]
    state_rewards += [{"ref": TIME, "value": 1}] if net.passages else []
    location = (
        {"name": "here", "transient-values": state_rewards} if state_rewards else {"name": "here"}
    )
    return {
        "name": "net",
        "locations": [location],
        "initial-locations": ["here"],
        "edges": [
            *_immediate_edges(net, names),
            *(_edge(c, net, names) for c in net.commands if not c.priority),
        ],
    }


def _immediate_edges(net: GuardedModel, names: Mapping[str, str]) -> Iterator[dict[str, Any]]:
    """Yield one edge per priority, enabled only if no higher priority is."""
    above: list[Node] = []
    for level in sorted({c.priority for c in net.commands if c.priority}, reverse=True):
        group = [c for c in net.commands if c.priority == level]
        weights = [c.rate if len(group) == 1 else conditional(c.guard, c.rate, 0) for c in group]
        total = reduce(operator.add, weights)
        any_enabled = reduce(operator.or_, (c.guard for c in group))
        guard = reduce(lambda g, higher: g & ~higher, above, any_enabled)
        destinations = [
            {
                "location": "here",
                "probability": {"exp": value(fold(w / total), names)},
                "assignments": _changes(c, net, names),
            }
            for c, w in zip(group, weights, strict=True)
        ]
        yield {
            "location": "here",
            "guard": {"exp": condition(fold(guard), names)},
            "destinations": destinations,
        }
        above.append(any_enabled)


def _changes(c: Command, net: GuardedModel, names: Mapping[str, str]) -> list[dict[str, Any]]:
    changes = [{"ref": names[p], "value": value(n, names)} for p, n in c.updates.items()]
    return changes + [
        {"ref": n, "value": 1} for n, command in net.firings.items() if command == c.name
    ]


def _edge(c: Command, net: GuardedModel, names: Mapping[str, str]) -> dict[str, Any]:
    """Build a timed edge. Storm requires it to have no action in a Markov automaton."""
    action = "comment" if net.immediates else "action"
    return {
        "location": "here",
        action: c.name,
        "rate": {"exp": value(c.rate, names)},
        "guard": {"exp": condition(c.guard, names)},
        "destinations": [{"location": "here", "assignments": _changes(c, net, names)}],
    }


def _properties(net: GuardedModel) -> list[dict[str, Any]]:
    properties = [
        {"name": n, "expression": _initial_state_filter({"op": "Smin", "exp": n})}
        for n in (*net.averages, *net.firings)
    ]
    for n, body in net.passages.items():
        reach = {
            "op": "Emin",
            "exp": TIME,
            "accumulate": ["time"],
            "reach": condition(body, net.names),
        }
        properties.append({"name": n, "expression": _initial_state_filter(reach)})
    return properties


def _initial_state_filter(values: dict[str, Any]) -> dict[str, Any]:
    return {"op": "filter", "fun": "values", "values": values, "states": {"op": "initial"}}


# --- expressions ----------------------------------------------------------------------------------


def condition(node: Node, names: Mapping[str, str]) -> Any:
    """Convert an expression in boolean context, where non-zero is true."""
    match node:
        case Number(value=v):
            return v != 0
        case Unary(op=UnaryOp.NOT, operand=x):
            return {"op": "\u00ac", "exp": condition(x, names)}
        case Binary(op=op, left=a, right=b) if op in LOGICAL:
            return _binary(op, condition(a, names), condition(b, names))
        case Binary(op=op, left=a, right=b) if is_condition(node):
            return _binary(op, value(a, names), value(b, names))
    return _binary(BinaryOp.NE, value(node, names), 0)


def value(node: Node, names: Mapping[str, str]) -> Any:
    """Convert an expression in numeric context, where true is 1 and false is 0."""
    if is_condition(node):
        return {"op": "ite", "if": condition(node, names), "then": 1, "else": 0}
    match node:
        case Number(value=v):
            return _constant(v)
        case Tokens(place=p):
            return names[p]
        case Unary(operand=x):
            return {"op": "-", "left": 0, "right": value(x, names)}
        case Binary(op=BinaryOp.IDIV, left=a, right=b):
            return {
                "op": "floor",
                "exp": {"op": "/", "left": value(a, names), "right": value(b, names)},
            }
        case Binary(op=BinaryOp.MOD, left=a, right=b):  # Storm takes -2 % 2 for 2.
            return value(a - b * (a // b), names)
        case Binary(op=op, left=a, right=b):
            return _binary(op, value(a, names), value(b, names))
        case Conditional(test=c, then=a, otherwise=b):
            return {
                "op": "ite",
                "if": condition(c, names),
                "then": value(a, names),
                "else": value(b, names),
            }
        case Call(function=f, arguments=arguments):
            return _call(f, [value(a, names) for a in arguments])
    raise export_error(NAME, f"the expression {node!r}", getattr(node, "span", None))


def _binary(op: BinaryOp, a: Any, b: Any) -> dict[str, Any]:
    return {"op": _SIGNS.get(op, op.value), "left": a, "right": b}


def _call(f: Function, a: list[Any]) -> Any:
    match f:
        case Function.MIN | Function.MAX:
            expression = a[0]
            for x in a[1:]:
                expression = {"op": f.value, "left": expression, "right": x}
            return expression
        case Function.SQRT:
            return {"op": "pow", "left": a[0], "right": 0.5}
        case Function.EXP:
            return {"op": "pow", "left": _E, "right": a[0]}
        case Function.LN:
            return {"op": "log", "left": a[0], "right": _E}
    return {"op": f.value, "exp": a[0]}


def _constant(v: Exact) -> Any:
    exact = Fraction(v)
    if not fits_integers(exact):
        return float(exact)
    return (
        exact.numerator
        if exact.denominator == 1
        else {"op": "/", "left": exact.numerator, "right": exact.denominator}
    )
