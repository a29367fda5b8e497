"""Evaluation of expressions that read markings and measures."""

from collections.abc import Hashable, Sequence
from dataclasses import replace

import numpy as np

from spn.core.expr.nodes import ONE, Binary, BinaryOp, Exact, Node, Number, Operators, Tokens
from spn.core.expr.symbols import UnsupportedError
from spn.core.measure import (
    AppliedShare,
    Average,
    Delay,
    Given,
    Horizon,
    Passage,
    Quantile,
    Sojourn,
    Staleness,
    Throughput,
    Utilisation,
    Window,
    atoms,
    map_atoms,
    select_jobs,
)
from spn.core.net.folding import ReplicaClass
from spn.core.net.model import Roles
from spn.lang.arithmetic import to_exact, to_scalar
from spn.lang.evaluate import Evaluator, Frame, InvalidValueError, Value, check_type
from spn.lang.infer import find_gradient_variables, is_discarded_share
from spn.lang.names import Names
from spn.lang.replicas import NotSymmetricError, Partition
from spn.lang.scope import EvaluationError, Kind, Report
from spn.lang.syntax import ast
from spn.lang.syntax.keywords import MEASURES
lazy from spn.routes.gradients.measures import GradientMeasures
lazy from spn.routes.gradients.roles import check_roles

MAX_NESTED_FORMULAS = 40
TARGETS = {
    "throughput": (Kind.TRANSITION,),
    "sojourn": (Kind.PLACE,),
    "utilisation": (Kind.LINK, Kind.TRANSITION),
}


class Lowering(Evaluator):
    """An evaluator that knows the ``names`` of a net, and the bodies of its ``measures``."""

    def __init__(self, report: Report, partition: Partition | None = None) -> None:
        super().__init__(report, partition)
        self.names = Names(self)
        self.measures: dict[str, Node] = {}
        self.frames: dict[str, Frame] = {}  # of the file and of each instance, by prefix
        self._open_formulas = 0
        # The builder sets these once the net is complete, unless the net has errors.
        self.declared_roles: Roles | None = None
        self.gradients: GradientMeasures | None = None  # if the net has the role gradient
        self._rules |= {
            ast.Marking: self._marking,
            ast.Timed: self._transient,
            ast.TotalUntil: self._total_until,
        }
        self._variables: dict[int, list[str]] = {}
        self._expressions: dict[Hashable, Node] = {}

    def identify(self, node: ast.Expr, frame: Frame) -> Hashable:
        """Return a key that is equal for the frames that agree on the indices in an expression."""
        if id(node) not in self._variables:
            self._variables[id(node)] = [*frame.indices.keys() & {n.text for n in ast.names(node)}]
        return id(node), frame.prefix, *map(frame.indices.get, self._variables[id(node)])

    def expression(self, node: ast.Expr, frame: Frame, what: str) -> Node:
        """Return a core expression. Replicas share it where possible."""
        key = id(node) if type(node) is ast.Number else self.identify(node, frame)
        if (tree := self._expressions.get(key)) is None:
            terms_left = self.terms_left
            tree = self.to_node(self.compute(node, frame, what), node.span, frame)
            if terms_left == self.terms_left:  # Every copy of a sum counts towards the size limit.
                self._expressions[key] = tree
        return tree

    def find_target(self, node: ast.Call, frame: Frame) -> str:
        """Return the full name of the node in a measure such as ``throughput(t)``."""
        target = node.arguments[0].value
        assert isinstance(target, ast.Name)
        kinds = TARGETS[node.function.text]
        kind = next((k for k in kinds if frame.scope.leads_to(k, target)), kinds[-1])
        return self.names.resolve(kind, target, frame)

    def _marking(self, node: ast.Marking, frame: Frame) -> Node:
        return Tokens(self.names.resolve(Kind.PLACE, node.place, frame), span=node.span)

    def _formula(self, node: ast.Expr, frame: Frame) -> Value:
        if self._open_formulas:  # Each formula in a chain can double the size of the expression.
            self.terms_left -= 1
        if self.terms_left < 0 or self._open_formulas >= MAX_NESTED_FORMULAS:
            message = "{} is too large once the formulas it uses are written out"
            raise InvalidValueError("E0409", message, node.span, "a formula must not use itself")
        self._open_formulas += 1
        try:
            return self.evaluate(*self.enter_formula(node, frame))
        finally:
            self._open_formulas -= 1

    def enter_formula(self, node: ast.Expr, caller: Frame) -> tuple[ast.Expr, Frame]:
        """Return the definition behind the use of a formula, and the frame to evaluate it in."""
        use = caller.scope.formula_uses[id(node)]
        s = use.definition
        if use.instance:
            home = self._find_instance(use.instance, caller)
        elif caller.scope.home_of(s.name.text):
            home = caller
        else:
            home = self.frames[""]
            if home.scope.file is not caller.scope.file:
                message = f"{s.name.text} reads places that `import … as` does not import"
                raise InvalidValueError("E0206", message, node.span, "declare it in the component")
        if id(s) in home.scope.invalid_formulas:
            raise EvaluationError
        inner = replace(home, indices={}, replicas=caller.replicas or home.replicas)
        for slot, given in zip(s.formals or s.index, use.arguments, strict=True):
            if isinstance(slot, ast.Formal):
                inner = self._bind_argument(slot, given, caller, inner)
            else:
                assert given is not None
                inner = self._bind_index(slot, given, caller, inner)
        assert s.default is not None
        return s.default, inner

    def _find_instance(self, instance: ast.Name, caller: Frame) -> Frame:
        name = self.names.resolve(Kind.INSTANCE, instance, caller)
        if (frame := self.frames.get(f"{name}.")) is not None:
            return frame
        if not self.report.errors:  # Otherwise an error may have prevented the instance.
            self.names.verify()
        raise EvaluationError

    def _bind_argument(
        self, formal: ast.Formal, given: ast.Expr | None, caller: Frame, inner: Frame
    ) -> Frame:
        node = given or formal.default
        assert node is not None
        origin = caller if given else inner
        value = self.evaluate(node, origin)
        if not isinstance(value, Operators):  # In a proof, it can be a symbol.
            check_type(value, formal.type, node, formal.name.text)
        return _bind(inner, formal.name, origin.look_up(node), value)

    def _bind_index(
        self, slot: ast.Range | ast.Expr, given: ast.Expr, caller: Frame, inner: Frame
    ) -> Frame:
        index = self.evaluate(given, caller)
        ends = (slot.low, slot.high) if isinstance(slot, ast.Range) else (slot, slot)
        low, high = (self.evaluate(end, inner) for end in ends)
        is_symbolic = any(isinstance(value, Operators) for value in (index, low, high))
        if not is_symbolic and not np.all((low <= index) & (index <= high) & (index % 1 == 0)):
            message = f"the index {index} is not in the formula's range {low}..{high}"
            raise InvalidValueError("E0430", message, given.span)
        if isinstance(slot, ast.Range):
            return _bind(inner, slot.variable, caller.look_up(given), index)
        return inner

    def _other_name(self, node: ast.Name, frame: Frame) -> Value:
        symbol = frame.scope.values.get(node.head)
        if symbol and symbol.kind is Kind.MEASURE:
            body = self.measures.get(self.names.resolve(Kind.MEASURE, node, frame))
            if body is not None:
                return to_scalar(body.value) if isinstance(body, Number) else body
        raise EvaluationError

    def _reduction(self, node: ast.Reduction, frame: Frame) -> Value:
        # A replica may read a total over all replicas, if it has no special part in it.
        is_in_net = self.names.chosen is None and not frame.prefix
        if frame.replicas and is_in_net:
            used = map(frame.look_up, ast.names(node))
            if not any(isinstance(value, ReplicaClass) for value in used):
                frame = replace(frame, replicas=None)
        return super()._reduction(node, frame)

    def _call(self, node: ast.Call, frame: Frame) -> Value:
        name = node.function.text
        if name not in MEASURES:
            return super()._call(node, frame)
        if name in TARGETS:
            atom = {"throughput": Throughput, "sojourn": Sojourn, "utilisation": Utilisation}[name]
            return atom(self.find_target(node, frame), span=node.span)
        argument = node.arguments[-1]
        if name == "applied":
            return self._count_applied(self._tree(argument.value, frame), node)
        if isinstance(argument.value, ast.Before):
            first = self._tree(argument.value.first, frame)
            second = self._tree(argument.value.second, frame)
            return Passage(first | second, outcome=~second, span=node.span)
        if name == "applied_share":
            assert isinstance(argument.value, ast.Name)
            return AppliedShare(self._find_start(argument.value, node, frame), span=node.span)
        if is_discarded_share(node, frame.scope):
            start = self._find_start(argument.given, node, frame) if argument.given else None
            return self._require_gradients(node).derive_discarded_share(start)
        level = self._constant(node.arguments[0].value, frame) if name == "quantile" else None
        if variables := find_gradient_variables(argument, frame.scope):
            self._require_gradients(node)
            start = self._find_start(argument.given, node, frame) if argument.given else None
            inside = replace(frame, indices={**frame.indices, **{x: Tokens(x) for x in variables}})
            return Staleness(self._tree(argument.value, inside), level, start, span=node.span)
        if isinstance(argument.value, ast.Until | ast.FromTo):
            return self._passage(node, argument.value, level, frame)
        value = self._tree(argument.value, frame)
        given = self.names.resolve_given(argument.given, frame) if argument.given else None
        if level is None:
            return Average(value, given, span=node.span)
        return Quantile(level, value, given, span=node.span)

    def _count_applied(self, rate: Node, node: ast.Call) -> Node:
        gradients = self.gradients
        if gradients is None:
            return rate
        if self.partition and not (gradients.knows_discards or gradients.is_unclear):
            raise NotSymmetricError  # Perhaps they can be followed in the whole net.
        try:
            return gradients.count_applied(rate)
        except UnsupportedError as error:
            raise InvalidValueError("E0433", error.reason, node.span, error.advice) from None

    def _find_start(self, name: ast.Name, node: ast.Call, frame: Frame) -> str:
        """Return the transition by which a measure names the worker whose gradients it counts."""
        gradients = self._require_gradients(node)
        if self.partition:  # Only a simulation of all workers tells their gradients apart.
            raise NotSymmetricError
        transition = self.names.resolve_given(name, frame)
        try:
            gradients.check_start(transition)
        except UnsupportedError as error:
            raise InvalidValueError("E0433", error.reason, name.span, error.advice) from None
        return transition

    def _require_gradients(self, node: ast.Call) -> GradientMeasures:
        """Check that the roles allow a measure about gradients, and return what supplies it."""
        if self.declared_roles is None:  # The net has errors, which are already reported.
            raise EvaluationError
        try:
            check_roles(self.declared_roles)
        except UnsupportedError as error:
            message = f"gradients cannot be followed, because {error.reason}"
            raise InvalidValueError("E0433", message, node.span, error.advice) from None
        gradients = self.gradients
        assert gradients is not None
        if self.partition and not (gradients.is_followed or gradients.is_unclear):
            raise NotSymmetricError  # Perhaps they can be followed in the whole net.
        return gradients

    def _passage(
        self, node: ast.Call, time: ast.Until | ast.FromTo, level: Exact | None, frame: Frame
    ) -> Node:
        """Return the mean, probability or quantile of a passage time or token delay."""
        within = None if time.bound is None else self._constant(time.bound, frame)
        if isinstance(time, ast.FromTo):
            starts = self._resolve_alternatives(time.starts, frame)
            ends = self._resolve_alternatives(time.ends, frame)
            delay = Delay(starts, ends, level, within, time.is_longest, span=node.span)
            query: Node = self._add_given(delay, time, frame) if time.given else delay
        else:
            query = Passage(self._tree(time.condition, frame), within, level, span=node.span)
        return Binary(BinaryOp.SUB, ONE, query, span=node.span) if time.op is BinaryOp.GT else query

    def _add_given(self, delay: Delay, time: ast.FromTo, frame: Frame) -> Delay:
        """Say whether a delay is about all jobs, or only those that arrive."""
        given = set(self._resolve_alternatives(time.given, frame))
        starts, ends = (" or ".join(x.span.text for x in side) for side in (time.starts, time.ends))
        span = time.given[0].span
        if given == set(delay.ends):
            return replace(delay, given=Given.END)
        if given != set(delay.starts):
            help = f"write `| {starts}` for all jobs, or `| {ends}` for those that arrive"
            raise InvalidValueError("E0220", "`|` must repeat one end of the delay", span, help)
        if delay.quantile is None and delay.within is None:
            message = "the mean over all jobs is infinite as soon as one of them never arrives"
            help = (
                "leave out `|` for the mean of those that arrive, or add the other exits with `or`"
            )
            raise InvalidValueError("E0220", message, span, help)
        return replace(delay, given=Given.START)

    def _resolve_alternatives(self, names: Sequence[ast.Name], frame: Frame) -> tuple[str, ...]:
        """Return the transitions at one end of a token delay."""
        found: list[str] = []
        for name in names:
            has_wildcard = any(type(i) is ast.Star for step in name.path for i in step.indices)
            if has_wildcard and self.partition:  # A job can end at any replica, not only at one.
                raise NotSymmetricError
            for transition in self.names.resolve_all(Kind.TRANSITION, name, frame):
                found += self.names.arms.get(transition, [transition])
        if not found:
            raise InvalidValueError(
                "E0430", f"no transition matches {names[0].span.text}", names[0].span
            )
        return tuple(dict.fromkeys(found))

    def _transient(self, node: ast.Timed, frame: Frame) -> Node:
        start = None if node.start is None else self._constant(node.start, frame)
        end = self._constant(node.end, frame)
        measure = self._call(node.measure, frame)
        if start is not None and isinstance(atoms(measure)[0], Delay | Sojourn):
            return map_atoms(measure, lambda atom: self._select_jobs(atom, (start, end), node))
        return Horizon(measure, start, end, node.total, span=node.span)

    def _select_jobs(self, atom: Node, window: Window, node: ast.Timed) -> Node:
        assert isinstance(atom, Delay | Sojourn)
        return replace(select_jobs(atom, window), span=node.span)

    def _total_until(self, node: ast.TotalUntil, frame: Frame) -> Node:
        condition = self._tree(node.condition, frame)
        return Passage(condition, reward=self._call(node.measure, frame), span=node.span)

    def _tree(self, node: ast.Expr, frame: Frame) -> Node:
        return self.to_node(self.evaluate(node, frame), node.span, frame)

    def _constant(self, node: ast.Expr, frame: Frame) -> Exact:
        return to_exact(self.settle(self.evaluate(node, frame), node.span, frame))


def _bind(frame: Frame, variable: ast.Name, named: object, value: Value) -> Frame:
    """Give a formula's variable a value. A `named` class stays one, to select its own places."""
    bound = named if isinstance(named, ReplicaClass) else value
    return replace(frame, indices={**frame.indices, variable.text: bound})
