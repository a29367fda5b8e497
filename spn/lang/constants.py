"""The parameters, arrays and functions of a file. Elements and calls are evaluated on demand."""

import math
import re
from collections import Counter
from collections.abc import Hashable, Mapping, Sequence
from typing import Any

import numpy as np

from spn.core import budget
from spn.core.arrays import Floats
from spn.core.expr.nodes import exact
from spn.core.model import Parameter
from spn.lang.arithmetic import Scalar, to_scalar
from spn.lang.compose import arguments_of
from spn.lang.evaluate import (
    Evaluator,
    Frame,
    Index,
    InvalidValueError,
    Value,
    check_type,
    format_index,
)
from spn.lang.parameters import bind_parameter, check_value
from spn.lang.replicas import NotSymmetricError, find_distinct, map_members
from spn.lang.scope import EvaluationError, Module, Report
from spn.lang.syntax import ast
from spn.lang.syntax.keywords import quoted

MAX_KNOWN = 1000  # values that a file remembers
SHORT_ARRAY = 64  # elements; a parameter up to this length is checked even if it is not used


class Constants:
    """The valid ``param``, ``let`` and ``require`` statements of a file.

    A value is reused as long as its inputs stay the same. In a sweep over the bandwidth, the sizes
    of the buckets are computed once.
    """

    def __init__(self, home: Module) -> None:
        self.home = home
        statements = (s for s in home.valid if isinstance(s, ast.Param | ast.Require))
        self._inputs = [(s, _list_inputs(s)) for s in statements]
        self._known: dict[Hashable, object] = {}

    def evaluate(self, given: Mapping[str, Any], report: Report) -> tuple[Frame, list[Parameter]]:
        """Return the frame of the file's top level, and its scalar parameters.

        A failed requirement raises EvaluationError, since later errors would follow from it.
        """
        if len(self._known) > MAX_KNOWN:
            self._known = {}
        known = self._known
        evaluator = Evaluator(report)
        frame = Frame(self.home.scope, {})
        parameters: list[Parameter] = []
        for s, inputs in self._inputs:
            if isinstance(s, ast.Require):
                _check_requirement(s, parameters, frame, evaluator)
                continue
            name = s.name.text
            if (
                name in frame.values
            ):  # E0202 is reported, and all uses were checked against the first.
                continue
            key = id(s), *map(_identify, (given.get(name), *map(frame.values.get, inputs)))
            try:
                if (value := known.get(key)) is None:
                    value = known[key] = define_constant(s, given.get(name), frame, evaluator)
            except EvaluationError:
                continue
            if isinstance(value, Parameter):
                parameters.append(value)
                value = to_scalar(value.value)
            frame.values[name] = value
        return frame, parameters


def _list_inputs(s: ast.Statement) -> set[str]:
    """Return the names of the values and functions in a statement."""
    nodes = (node for root in ast.expressions(s) for node in ast.walk(root))
    names = (node.function if isinstance(node, ast.Call) else node for node in nodes)
    return {n.head for n in names if isinstance(n, ast.Name)}


def _identify(value: object) -> Hashable:
    if value is None or type(value) in (int, Array, UserFunction):
        return value
    if isinstance(value, np.ndarray):
        return value.shape, value.tobytes()
    return type(value).__name__, repr(value)


def define_constant(s: ast.Param, given: Any, frame: Frame, evaluator: Evaluator) -> object:
    """Return a Parameter, the value of a ``let``, an Array or a UserFunction."""
    if not (s.index or s.derived):
        return bind_parameter(
            s,
            given,
            lambda x, what: evaluator.number(x, frame, what),
            evaluator.report,
            frame.scope,
        )
    if s.default is None and given is None:
        evaluator.report.error("E0411", f"{quoted(s.name.text)} needs a value", s.name.span)
        raise EvaluationError
    if s.formals:
        return UserFunction(s, frame)
    try:
        if s.index:
            return Array(s, frame, given, evaluator)
        assert s.default is not None
        return _check(
            evaluator.compute(s.default, frame, s.name.text), s, s.default, frame, evaluator
        )
    except InvalidValueError as error:
        raise evaluator.report_invalid(error, s.name.text) from None


def _check_requirement(
    s: ast.Require, parameters: Sequence[Parameter], frame: Frame, evaluator: Evaluator
) -> None:
    """Report a requirement that fails, with the values of the counts that it names."""
    if evaluator.compute(s.condition, frame, "a requirement"):
        return
    message = f"invalid configuration: {s.message.value}"
    counts = {p.name: p.value for p in parameters if p.kind == "count"}
    if named := [f"{n} = {counts[n]}" for n in re.findall(r"\w+", message) if n in counts]:
        message += f", got {', '.join(named)}"
    evaluator.report.error("E0401", message, s.condition.span, label="checked here")
    raise EvaluationError


def _check(value: Value, s: ast.Param, node: ast.Expr, frame: Frame, evaluator: Evaluator) -> Value:
    """Return a constant or an element after checking its type and range."""
    if type(value) is np.ndarray:
        for member in find_distinct(value)[0]:
            _check(member, s, node, frame, evaluator)
        return value
    value = evaluator.settle(value, node.span, frame)
    low = evaluator.compute(s.low, frame, s.name.text) if s.low else None
    high = evaluator.compute(s.high, frame, s.name.text) if s.high else None
    # After one error, further invalid constants are usually its consequences.
    report = Report() if s.derived and evaluator.report.errors else evaluator.report
    check_value(value, s, (low, high), report, node.span, f"{float(value):g}")
    return value


class UserFunction:
    """A ``let`` with parameters, which remembers its results."""

    def __init__(self, statement: ast.Param, home: Frame) -> None:
        self.statement = statement
        self.home = home
        self._results: dict[tuple[object, ...], Scalar] = {}
        self._arguments: dict[int, list[ast.Expr | None]] = {}  # of each call, by position

    def call(self, call: ast.Call, caller: Frame, evaluator: Evaluator) -> Value:
        """Evaluate a call, whose arguments are constants."""
        if id(call) not in self._arguments:
            pairs = arguments_of(call, self.statement, evaluator.report)
            self._arguments[id(call)] = [a.value if a else None for _, a in pairs]
        nodes = self._arguments[id(call)]
        given = tuple([evaluator.evaluate(node, caller) if node else None for node in nodes])
        if np.ndarray in map(type, given):
            return self._apply(nodes, given, caller, evaluator)
        key = tuple(
            [(type(x), x and x.as_integer_ratio()) for x in given]
        )  # Fractions hash slowly.
        if (result := self._results.get(key)) is None:
            result = self._apply(nodes, given, self.home, evaluator)
            result = self._results[key] = evaluator.settle(result, call.span, caller)
        return result

    def _apply(
        self,
        nodes: Sequence[ast.Expr | None],
        given: Sequence[Value],
        caller: Frame,
        evaluator: Evaluator,
    ) -> Value:
        budget.check()
        s = self.statement
        bound: dict[str, Value] = {}
        frame = Frame(self.home.scope, self.home.values, bound, caller.replicas)
        for formal, argument, value in zip(s.formals, nodes, given, strict=True):
            node = argument or formal.default
            assert node is not None
            name = formal.name.text
            bound[name] = value if argument else evaluator.evaluate(node, frame)
            check_type(bound[name], formal.type, node, name, s.name.text)
        assert s.default is not None
        result = evaluator.evaluate(s.default, frame)
        check_type(result, s.type, s.default, s.name.text)
        return result


class Array:
    """An array of constants. Its elements are listed, given by the caller, or follow a formula."""

    def __init__(self, s: ast.Param, home: Frame, given: Any, evaluator: Evaluator) -> None:
        self.statement = s
        self.home = home
        self._elements: dict[Index, Scalar] = {}
        self._formula: ast.Expr | None = None  # of the elements that are not yet known
        if given is not None:
            self._assign(given, evaluator)
            return
        assert s.default is not None
        is_recursive = any(n.path and n.path[0].text == s.name.text for n in ast.names(s.default))
        first = s.index[0]
        is_short = (
            isinstance(first, ast.Range) and len(evaluator.bounds(first, home)) <= SHORT_ARRAY
        )
        is_checked = is_short and (s.low is not None or not s.derived)
        if not (is_recursive or is_checked or isinstance(s.default, ast.ListOf)):
            self._formula = s.default
            return
        own = Frame(home.scope, {**home.values, s.name.text: self})
        for index, node, frame in list_definitions(s, s.default, own, evaluator):
            budget.check()
            value = evaluator.compute(node, frame, s.name.text + format_index(index))
            self._elements[index] = _check(value, s, node, frame, evaluator)

    def _assign(self, given: Floats, evaluator: Evaluator) -> None:
        """Take the elements from an array, or one number for all of them."""
        s = self.statement
        limits = [name.text for end in (s.low, s.high) if end for name in ast.names(end)]
        first = s.index[0]
        elements: list[tuple[Index, Frame]]
        if isinstance(first, ast.Range) and not s.index[1:] and first.variable.text not in limits:
            elements = [((i,), self.home) for i in evaluator.bounds(first, self.home)]
        else:
            elements = evaluator.elements(s.index, self.home)
        if given.ndim:
            lengths = [given[0].size] * len(given) if given.size else []
            _check_shape(s, given.shape, lengths, [i for i, _ in elements], evaluator.report)
        checked: dict[tuple[float, int], Scalar] = {}
        numbers = np.resize(given, len(elements)).tolist()
        for (index, frame), number in zip(elements, numbers, strict=True):
            if (key := (number, id(frame))) not in checked:
                checked[key] = _check(to_scalar(exact(number)), s, s.name, frame, evaluator)
            self._elements[index] = checked[key]

    def get(
        self, index: tuple[Value, ...], name: ast.Name, caller: Frame, evaluator: Evaluator
    ) -> Value:
        """Return an element, or one for each member of a class."""
        if np.ndarray not in map(type, index):
            if index not in self._elements:
                self._elements[index] = self._compute(index, name, self.home, evaluator)
            return self._elements[index]
        if self._formula:
            return self._compute(index, name, caller, evaluator)
        try:
            return map_members(lambda *own: self._elements[own], *index)
        except KeyError as error:
            raise self._describe_missing(error.args[0], name) from None

    def _compute(
        self, index: tuple[Value, ...], name: ast.Name, caller: Frame, evaluator: Evaluator
    ) -> Value:
        if self._formula is None:
            raise self._describe_missing(index, name)
        frame = Frame(self.home.scope, self.home.values, replicas=caller.replicas)
        for slot, i in zip(self.statement.index, index, strict=True):
            if isinstance(slot, ast.Range):
                bounds = evaluator.bounds(slot, frame)
                exists = (bounds.start <= i) & (i < bounds.stop) & (i % 1 == 0)
                frame = frame.bind(slot.variable.text, i)
            else:
                exists = i == evaluator.integer(slot, frame, "an index")
            if exists is not True and not np.all(exists):
                raise self._describe_missing(index, name)
        value = evaluator.evaluate(self._formula, frame)
        return _check(value, self.statement, self._formula, frame, evaluator)

    def _describe_missing(self, index: tuple[Value, ...], name: ast.Name) -> InvalidValueError:
        for i, node in zip(index, name.path[0].indices, strict=True):
            if np.ndim(i) == 0 and i % 1:
                return InvalidValueError(
                    "E0402", f"an index is not an integer: {float(i):g}", node.span
                )
        message = f"there is no value {self.statement.name.text}{format_index(index)}"
        help = "check the range; in its own array, an element can use only earlier ones"
        return InvalidValueError("E0430", message, name.span, help)


def list_definitions(
    s: ast.Param | ast.Dist, node: ast.Expr, frame: Frame, evaluator: Evaluator
) -> list[tuple[Index, ast.Expr, Frame]]:
    """Return each element's index, definition and frame; a list defines them in order."""
    if not isinstance(node, ast.ListOf):
        return [(index, node, inner) for index, inner in evaluator.elements(s.index, frame)]
    elements = evaluator.elements(s.index, frame)
    if any(inner.replicas is not frame.replicas for _, inner in elements):
        raise NotSymmetricError
    lengths = [len(ast.list_items(row)) for row in node.items]
    indices = [index for index, _ in elements]
    _check_shape(s, ast.list_shape(node) or (0, 0), lengths, indices, evaluator.report)
    return [(i, x, inner) for (i, inner), x in zip(elements, ast.list_items(node), strict=True)]


def _check_shape(
    s: ast.Param | ast.Dist,
    shape: tuple[int, ...],
    lengths: list[int],
    indices: Sequence[Index],
    report: Report,
) -> None:
    """Check that a nested list, whose rows have these `lengths`, fits the indices of its array."""
    if sum(lengths) != len(indices):
        problem = f"must have {len(indices)} values, got {sum(lengths)}"
        help = f"give one for each {', '.join(slot.span.text for slot in s.index)}"
    elif len(shape) > 1 and (problem := _compare_rows(shape, lengths, indices)):
        help = "give one row for each value of the first index"
    else:
        return
    report.error("E0430", f"{quoted(s.name.text)} {problem}", s.name.span, help=help)
    raise EvaluationError


def _compare_rows(shape: tuple[int, ...], lengths: list[int], indices: Sequence[Index]) -> str:
    sizes = [len({*axis}) for axis in zip(*indices, strict=True)]
    if math.prod(sizes) != len(indices):  # A range depends on an earlier index.
        needed = list(Counter(index[0] for index in indices).values())
        return "" if lengths == needed else f"must have rows of lengths {needed}, got {lengths}"
    if [n for n in shape if n != 1] == [n for n in sizes if n != 1]:
        return ""
    actual = " × ".join(map(str, shape)) if all(shape) else "rows of different lengths"
    return f"must have {' × '.join(map(str, sizes))} values, got {actual}"
