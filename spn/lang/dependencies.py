"""The parameters on which a model depends, found from its text without building the net.

The search starts at the nodes, measures and properties, and follows each name to its definition. It
skips what the parameter values rule out: a branch that is not taken, an empty loop, a term that is
multiplied by 0, and the default of a given value. For example, ``slow_factor`` is not reached if
it occurs only under ``if slow_every > 0 s`` and ``slow_every`` is 0.

A value that varies with an index counts as unknown and rules out nothing. The search may therefore
include a parameter without effect, but it never misses one that has an effect.
"""

from collections import deque
from collections.abc import Hashable, Iterable
from dataclasses import replace
from functools import lru_cache

from spn.core.expr.nodes import BinaryOp
from spn.lang.arithmetic import Scalar
from spn.lang.build import Instantiation
from spn.lang.compose import arguments_of, kind_of_formal
from spn.lang.evaluate import Evaluator, Frame, InvalidValueError, ModelTooLargeError
from spn.lang.infer import is_constant
from spn.lang.scope import EvaluationError, Kind, Report
from spn.lang.syntax import ast

# An operand with this value decides the result, whatever the other operand is.
ABSORBING = {BinaryOp.MUL: 0, BinaryOp.AND: 0, BinaryOp.OR: 1}


def has_effect(source: Instantiation, name: str, with_expectations: bool) -> bool | None:
    """Return whether a model may depend on a value; None if not, but the value is the default."""
    search = _start_search(source, with_expectations)
    if search.reaches(name):
        return True
    return None if search.has_default_value(name) else False


def list_effective(source: Instantiation) -> tuple[set[str], dict[str, str]]:
    """Return the names that may have an effect, and the text of the arrays among them."""
    search = _start_search(source, False)
    names = set(filter(search.reaches, search.definitions))
    arrays = {}
    for name, s in search.definitions.items():
        if name in names and isinstance(s, ast.Param) and s.index and not s.derived:
            if name in source.given:
                arrays[name] = "as given"
            elif s.default and (s.replaces or s.span.source is source.template.file.source):
                indices = ", ".join(x.variable.text for x in s.index if isinstance(x, ast.Range))
                arrays[f"{name}[{indices}]"] = " ".join(s.default.span.text.split())
    return names, arrays


@lru_cache(maxsize=16)
def _start_search(source: Instantiation, with_expectations: bool) -> _Search:
    return _Search(source, with_expectations)


class _Search:
    """A search that goes only as far as the questions to it require."""

    def __init__(self, source: Instantiation, with_expectations: bool) -> None:
        self._source = source
        self._with_expectations = with_expectations
        self.definitions: dict[str, ast.Param | ast.Dist] = {}
        self._reached: set[str] = set()
        self._calls: set[Hashable] = set()
        self._pending: deque[tuple[ast.Statement | ast.Expr, Frame]] = deque()
        for s in source.template.home.valid:
            if isinstance(s, ast.Param | ast.Dist) and s.name.text not in self.definitions:
                self.definitions[s.name.text] = s
            else:
                self._add([s], source.frame)

    def reaches(self, name: str) -> bool:
        while self._pending and name not in self._reached:
            node, frame = self._pending.popleft()
            if isinstance(node, ast.Statement):
                self._visit_statement(node, frame)
            else:
                self._visit_expression(node, frame)
        return name in self._reached

    def has_default_value(self, name: str) -> bool:
        s = self.definitions.get(name)
        if not isinstance(s, ast.Param) or s.index:
            return False
        frame = self._source.frame
        if s.low and s.high and _evaluate(s.low, frame) == _evaluate(s.high, frame):
            return True  # No other value is allowed.
        if name not in self._source.given and s.replaces:
            s = s.replaces
        # Without a default, the value cannot be left out.
        return s.default is None or _evaluate(s.default, frame) == frame.values[name]

    def _add(self, nodes: Iterable[ast.Statement | ast.Expr | None], frame: Frame) -> None:
        self._pending.extend((node, frame) for node in nodes if node is not None)

    def _visit_statement(self, s: ast.Statement, frame: Frame) -> None:
        match s:
            case ast.Component():
                pass  # Its body counts where it is used.
            case ast.Formula(definition=definition):
                # A histogram can name a formula that nothing in the file uses.
                unknown = dict.fromkeys(formal.name.text for formal in definition.formals)
                inside = replace(frame, indices={**frame.indices, **unknown})
                self._visit_declaration(definition, inside)
            case ast.Expect() if not self._with_expectations:
                pass
            case ast.If():
                self._add([s.test], frame)
                holds = _evaluate(s.test, frame)
                if holds is None or holds:
                    self._add(s.then, frame)
                if not holds:
                    self._add(s.otherwise, frame)
            case ast.For():
                if inner := self._enter([s.range], frame):
                    self._add(s.body, inner)
            case ast.Places():
                for place in s.items:
                    if inner := self._enter(place.index, frame):
                        self._add([place.initial, place.capacity], inner)
            case _:
                self._visit_declaration(s, frame)

    def _visit_declaration(self, s: ast.Statement, frame: Frame) -> None:
        inner = self._enter(getattr(s, "index", ()), frame)
        if inner is None:
            return
        self._add(ast.expressions(s), inner)
        if isinstance(s, ast.Property):
            self._add([s.given], inner)
        if isinstance(s, ast.Use):
            component = frame.scope.component(s)
            # A library that is imported under a name sees only its arguments.
            if component and component.home is self._source.template.home:
                home = Frame(component.scope, self._source.frame.values)
                self._call(s, component.statement, inner, home)

    def _visit_expression(self, node: ast.Expr, frame: Frame) -> None:
        operands = ast.children(node)
        match node:
            case ast.Name():
                name = node.head
                if name not in frame.indices:
                    self._reach(name)
            case ast.Conditional() if (holds := _evaluate(node.test, frame)) is not None:
                operands = node.test, node.then if holds else node.otherwise
            case ast.Binary():
                operands = _list_deciding_operands(node, frame)
            case ast.Reduction():
                if inner := self._enter(node.ranges, frame):
                    self._add([node.body], inner)
                return
            case ast.Call() if id(node) in frame.scope.formula_uses:
                pass  # Its definition counts where it is declared.
            case ast.Call() if function := frame.scope.function(node):
                self._call(node, function, frame, self._source.frame)
        self._add(operands, frame)

    def _reach(self, name: str) -> None:
        """Note that a value is used, and follow its definition unless it was given."""
        if name in self._reached:
            return
        self._reached.add(name)
        s = self.definitions.get(name)
        if s is None or (isinstance(s, ast.Param) and s.formals):
            return
        frame = self._enter(s.index, self._source.frame)
        if frame is None:
            return
        if isinstance(s, ast.Param):
            self._add([s.low, s.high], frame)
        if name not in self._source.given:
            self._add([s.default if isinstance(s, ast.Param) else s.distribution], frame)

    def _enter(self, index: Iterable[ast.Range | ast.Expr], frame: Frame) -> Frame | None:
        """Return the frame inside some ranges, or None if one of them is empty."""
        for slot in index:
            if not isinstance(slot, ast.Range):
                self._add([slot], frame)
                continue
            self._add([slot.low, slot.high], frame)
            low = _evaluate(slot.low, frame)
            high = _evaluate(slot.high, frame)
            if low is not None and high is not None and low > high:
                return None
            frame = _bind(frame, slot.variable.text, low if low == high else None)
        return frame

    def _call(
        self,
        call: ast.Call | ast.Use,
        callee: ast.Param | ast.Component,
        caller: Frame,
        home: Frame,
    ) -> None:
        """Follow the body of a function or component, once for each set of argument values."""
        inner = home
        for formal, argument in arguments_of(call, callee, Report()):
            node = argument.value if argument else formal.default
            assert node is not None
            if not argument:
                self._add([node], inner)
            value = None
            if kind_of_formal(formal) is Kind.PARAM:
                value = _evaluate(node, caller if argument else inner)
            inner = _bind(inner, formal.name.text, value)
        key = id(callee), *inner.indices.values()
        if key not in self._calls:
            self._calls.add(key)
            self._add([callee.default] if isinstance(callee, ast.Param) else callee.body, inner)


def _bind(frame: Frame, name: str, value: Scalar | None) -> Frame:
    """Return a frame with one more local name, whose value is None if it is unknown."""
    return replace(frame, indices={**frame.indices, name: value})


def _list_deciding_operands(node: ast.Binary, frame: Frame) -> tuple[ast.Expr, ...]:
    if node.op is BinaryOp.DIV and _is_zero(node.left, frame):
        return (node.left,)
    if node.op in ABSORBING:
        for operand in (node.left, node.right):
            if _evaluate(operand, frame) == ABSORBING[node.op]:
                return (operand,)
    return node.left, node.right


def _is_zero(node: ast.Expr, frame: Frame) -> bool:
    """Return whether an expression is 0, even if some of its factors are unknown."""
    match node:
        case ast.Binary(op=BinaryOp.MUL):
            return _is_zero(node.left, frame) or _is_zero(node.right, frame)
        case ast.Binary(op=BinaryOp.DIV):
            return _is_zero(node.left, frame)
    return _evaluate(node, frame) == 0


def _evaluate(node: ast.Expr, frame: Frame) -> Scalar | None:
    """Return the value of a constant, or None if it is unknown."""
    if not is_constant(node, frame.scope):
        return None
    try:
        value: Scalar = Evaluator(Report()).evaluate(node, frame)
    except EvaluationError, InvalidValueError, ModelTooLargeError:
        return None
    return value
