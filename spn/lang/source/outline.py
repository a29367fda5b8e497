"""A net as its file describes it: each declaration once, however many copies it has.

The outline of ``use Worker worker[i in 1..workers]`` has one place ``worker.idle``, with the index
``i``. It contains only the statements that apply for the given parameters. To decide that, a block
is evaluated for up to `MAX_COPIES` of its copies, taken from both ends of each range. The cost
therefore does not grow with the size of the net.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import field, replace
from fractions import Fraction
from itertools import chain
from typing import Any, Final, NamedTuple

from spn.core.errors import ModelError
from spn.core.expr.nodes import LOGICAL, BinaryOp, UnaryOp
from spn.core.immutable import immutable
from spn.core.net.model import ArcKind
from spn.lang.build import Instantiation
from spn.lang.compose import arguments_of, kind_of_formal
from spn.lang.evaluate import Evaluator, Frame, InvalidValueError, ModelTooLargeError
from spn.lang.infer import is_constant
from spn.lang.scope import EvaluationError, Kind, Report, Scope
from spn.lang.syntax import ast

MAX_COPIES: Final = 512
Path = tuple[str, ...]  # ("worker", "idle") for worker[i].idle


class Key(NamedTuple):
    """Identifies a declaration. A place and a transition may have the same path."""

    kind: Kind
    path: Path


class Index(NamedTuple):
    """An index as it is written. If it is just the variable of a range, it has these `bounds`."""

    expression: ast.Expr
    bounds: tuple[ast.Expr, ast.Expr] | None = None
    varies: bool = False  # whether it has more than one value


class Reference(NamedTuple):
    """A declaration, with the indices after each step of its path."""

    key: Key
    indices: tuple[tuple[Index, ...], ...]


@immutable(slots=False)
class Block:
    """The surroundings of a statement.

    Attributes
    ----------
    frames : sequence of Frame
        The copies for which expressions are evaluated.
    instance : Reference
        The enclosing instance. Its path is empty at the top level.
    loops : mapping
        The index variables by name.
    arguments : mapping
        The expression for each parameter of the instance, and the block in which it is written.
    conditions : tuple of Expr
        The enclosing conditions that hold for only some copies.
    """

    frames: Sequence[Frame]
    instance: Reference = field(default=Reference(Key(Kind.INSTANCE, ()), ()))
    loops: Mapping[str, Index] = field(default_factory=dict)
    arguments: Mapping[tuple[Kind, str], tuple[ast.Expr, Block]] = field(default_factory=dict)
    conditions: tuple[ast.Expr, ...] = ()

    @property
    def scope(self) -> Scope:
        """The names that the block can use."""
        return self.frames[0].scope

    def evaluate(self, node: ast.Expr, report: Report) -> list[Any]:
        """Return the value of a constant for each copy, or report it and raise EvaluationError."""
        names = {name.text for name in ast.names(node)}
        if any(name in self.loops or (Kind.PARAM, name) in self.arguments for name in names):
            evaluator = Evaluator(report)
            return [evaluator.compute(node, frame, node.span.text) for frame in self.frames]
        return [Evaluator(report).compute(node, self.frames[0], node.span.text)] * len(self.frames)

    def find_value(self, node: ast.Expr) -> Any:
        """Return the value of an expression, or None unless it is the same number in all copies."""
        if isinstance(node, ast.Star) or not is_constant(node, self.scope):
            return None
        try:
            values = set(self.evaluate(node, Report()))
        except EvaluationError, InvalidValueError, ModelTooLargeError:
            return None
        return values.pop() if len(values) == 1 else None

    def simplify(self, node: ast.Expr, *, values: bool = False) -> ast.Expr:
        """Substitute the instance's arguments, and decide the conditions on parameters.

        With `values`, each part that is the same integer in all copies is replaced by it.
        """
        if values and type(value := self.find_value(node)) is int and value >= 0:
            return ast.Number(Fraction(value), node.span)
        match node:
            case ast.Name(text=name) if name not in self.loops:
                for kind in (Kind.PARAM, Kind.DIST):
                    if (kind, name) in self.arguments:
                        argument, caller = self.arguments[kind, name]
                        return caller.simplify(argument, values=values)
            case ast.Marking(place=place) if (Kind.PLACE, place.text) in self.arguments:
                argument, caller = self.arguments[Kind.PLACE, place.text]
                assert isinstance(argument, ast.Name)
                return caller.simplify(replace(node, place=argument), values=values)
            case ast.Conditional(test=test) if (holds := self.find_value(test)) is not None:
                return self.simplify(node.then if holds else node.otherwise, values=values)
            case ast.Binary(op=op, left=left, right=right) if op in LOGICAL:
                neutral = op is BinaryOp.AND
                for one, other in ((left, right), (right, left)):
                    if self.find_value(one) == neutral:
                        return self.simplify(other, values=values)
        return ast.map_children(node, lambda child: self.simplify(child, values=values))

    def resolve(self, kind: Kind, name: ast.Expr) -> Reference:
        """Return what a name such as ``worker[i].idle`` refers to."""
        assert isinstance(name, ast.Name)
        if (kind, name.text) in self.arguments:
            argument, caller = self.arguments[kind, name.text]
            return caller.resolve(kind, argument)
        steps = name.path or (ast.PathSegment(name.text, (), name.span),)
        path = (*self.instance.key.path, *(step.text for step in steps))
        indices = (tuple(map(self._describe_index, step.indices)) for step in steps)
        return Reference(Key(kind, path), (*self.instance.indices, *indices))

    def _describe_index(self, node: ast.Expr) -> Index:
        if isinstance(node, ast.Name) and node.text in self.loops:
            return self.loops[node.text]
        return Index(self.simplify(node), varies=self.find_value(node) is None)


class Declaration(NamedTuple):
    """A place, transition, link or instance."""

    reference: Reference
    statement: ast.Place | ast.Transition | ast.Link | ast.Use
    block: Block
    doc: str


class Wiring(NamedTuple):
    """A statement that gives a transition arcs and clauses."""

    transition: Reference
    statement: ast.Transition | ast.Join
    block: Block


class Connection(NamedTuple):
    """An arc as it is written."""

    wiring: Wiring
    arc: ast.ArcItem
    place: Reference

    @property
    def ends(self) -> tuple[Key, Key]:
        """The tail and the head."""
        if self.arc.kind is ArcKind.OUTPUT:
            return self.wiring.transition.key, self.place.key
        return self.place.key, self.wiring.transition.key


class Outline:
    """The statements of a file that apply for its parameters.

    With `values`, the ends of ranges are numbers. An invalid constant raises ModelError.

    Attributes
    ----------
    top : Block
        The top level of the file.
    declarations : dict
        By key, in source order. There are several if the branches of an ``if`` share a name.
    wirings : dict
        The declarations and ``join`` statements of each transition.
    connections : list of Connection
        The arcs, except those that ``resets`` stands for.
    owners : dict
        For each transition with ``clock of``, the declaration that has its delay. If that takes from
        ``any`` element of an empty array, it is not among the `declarations`.
    distributions : dict
        The definition of each ``dist`` and its block, by path.
    roles : dict
        The paths that each role names.
    """

    def __init__(self, source: Instantiation, *, values: bool = False) -> None:
        self.source = source
        self.values = values
        self.top = Block([source.frame])
        self.declarations: dict[Key, list[Declaration]] = {}
        self.wirings = defaultdict[Key, list[Wiring]](list)
        self.distributions: dict[Path, tuple[ast.Expr, Block]] = {}
        self.roles = defaultdict[str, list[Path]](list)
        self._report = Report()
        try:
            self._walk(source.template.home.valid, self.top)
        except EvaluationError, ModelTooLargeError:
            raise ModelError(*self._report.errors) from None
        written = [
            Connection(wiring, arc, wiring.block.resolve(Kind.PLACE, arc.place))
            for wiring in chain.from_iterable(self.wirings.values())
            for arc in wiring.statement.arcs
        ]
        self.owners = dict(self._list_owners())
        # A wildcard may stand for an empty array. A choice among no places can never fire.
        choices = [(c.wiring.transition.key, c.place.key) for c in written if c.arc.choice]
        able = {transition for transition, place in choices if place in self.declarations}
        for transition in dict(choices).keys() - able:
            del self.declarations[transition]
        self.connections = [c for c in written if all(end in self.declarations for end in c.ends)]

    def __getitem__(self, key: Key) -> Declaration:
        return self.declarations[key][0]

    def list_keys(self, *kinds: Kind) -> list[Key]:
        """Return the keys of some kinds of declarations."""
        return [key for key in self.declarations if key.kind in kinds]

    def get_timing(self, key: Key) -> Declaration:
        """Return the declaration that gives a transition its delay, servers and links."""
        return self.owners.get(key) or self[key]

    def list_conditions(self, key: Key) -> list[ast.Expr]:
        """Return the conditions on the indices under which a node exists."""
        first, *others = (d.block.conditions for d in self.declarations[key])
        return [c for c in first if all(c in conditions for conditions in others)]

    def is_own(self, statement: ast.Statement | ast.Place) -> bool:
        """Return whether a statement is in the file itself, and not imported."""
        return statement.span.source == self.source.template.file.source

    def _list_owners(self) -> Iterator[tuple[Key, Declaration]]:
        for key in self.list_keys(Kind.TRANSITION):
            _, s, block, _ = self[key]
            if isinstance(s, ast.Transition) and isinstance(s.distribution, ast.ClockOf):
                owner = block.resolve(Kind.TRANSITION, s.distribution.owner).key
                if owner in self.declarations:
                    yield key, self[owner]

    def _walk(self, statements: Iterable[ast.Statement], block: Block) -> None:
        if not block.frames:
            return
        for s in statements:
            match s:
                case ast.Places():
                    for place in s.items:
                        self._declare(Kind.PLACE, place, block, s.doc)
                case ast.Link():
                    self._declare(Kind.LINK, s, block, s.doc)
                case ast.Transition() if new := self._declare(Kind.TRANSITION, s, block, s.doc):
                    self.wirings[new.reference.key].append(Wiring(new.reference, s, new.block))
                case ast.Use() if new := self._declare(Kind.INSTANCE, s, block, s.doc):
                    self._enter_instance(s, new)
                case ast.Join():
                    transition = block.resolve(Kind.TRANSITION, s.transition)
                    self.wirings[transition.key].append(Wiring(transition, s, block))
                case ast.For():
                    self._walk(s.body, self._enter_loop(s.range, block))
                case ast.If():
                    self._enter_branches(s, block)
                case ast.Dist():
                    path = (*block.instance.key.path, s.name.text)
                    self.distributions[path] = s.distribution, block
                case ast.Role():
                    targets = (block.resolve(Kind.TRANSITION, name) for name in s.targets)
                    self.roles[s.name.text] += [target.key.path for target in targets]

    def _declare(
        self, kind: Kind, s: ast.Place | ast.Transition | ast.Link | ast.Use, block: Block, doc: str
    ) -> Declaration | None:
        """Add a declaration, unless its range is empty."""
        indices: list[ast.Expr] = []
        for index in s.index:
            if isinstance(index, ast.Range):
                block = self._enter_loop(index, block)
                if not block.frames:
                    return None
            indices.append(index.variable if isinstance(index, ast.Range) else index)
        step = ast.PathSegment(s.name.text, tuple(indices), s.span)
        reference = block.resolve(kind, replace(s.name, path=(step,)))
        declaration = Declaration(reference, s, block, doc)
        self.declarations.setdefault(reference.key, []).append(declaration)
        return declaration

    def _enter_loop(self, loop: ast.Range, block: Block) -> Block:
        name = loop.variable.text
        lows = block.evaluate(loop.low, self._report)
        highs = block.evaluate(loop.high, self._report)
        quota = MAX_COPIES // len(block.frames)
        frames: list[Frame] = []
        for frame, low, high in zip(block.frames, lows, highs, strict=True):
            members = range(int(low), int(high) + 1)
            frames += [frame.bind(name, i) for i in _sample(members, len(frames), quota)]
        low, high = (block.simplify(end, values=self.values) for end in (loop.low, loop.high))
        index = Index(loop.variable, (low, high), varies=max(highs) > min(lows))
        return replace(block, frames=frames, loops={**block.loops, name: index})

    def _enter_branches(self, s: ast.If, block: Block) -> None:
        outcomes = [bool(value) for value in block.evaluate(s.test, self._report)]
        if len(set(outcomes)) == 1:
            self._walk(s.then if outcomes[0] else s.otherwise, block)
            return
        test = block.simplify(s.test, values=self.values)
        negation = ast.Unary(UnaryOp.NOT, test, test.span)
        for wanted, condition, body in ((True, test, s.then), (False, negation, s.otherwise)):
            frames = [f for f, holds in zip(block.frames, outcomes, strict=True) if holds == wanted]
            conditions = (*block.conditions, condition)
            self._walk(body, replace(block, frames=frames, conditions=conditions))

    def _enter_instance(self, use: ast.Use, declaration: Declaration) -> None:
        caller = declaration.block
        component = caller.scope.component(use)
        assert component is not None
        constants = self.source.homes[id(component.home)].values
        frames = [Frame(component.scope, dict(constants)) for _ in caller.frames]
        inner = Block(frames, declaration.reference, conditions=caller.conditions)
        for formal, argument in arguments_of(use, component.statement, self._report):
            node = argument.value if argument else formal.default
            origin = caller if argument else inner
            assert node is not None
            kind = kind_of_formal(formal)
            if kind is Kind.PARAM:
                for frame, value in zip(frames, origin.evaluate(node, self._report), strict=True):
                    frame.values[formal.name.text] = value
            arguments = {**inner.arguments, (kind, formal.name.text): (node, origin)}
            inner = replace(inner, arguments=arguments)
        self._walk(component.statement.body, inner)


def _sample(members: range, start: int, count: int) -> Iterator[int]:
    """Yield up to `count` members in the order first, last, second, ..., from position `start`."""
    for position in range(start, start + min(count, len(members))):
        depth, is_from_end = divmod(position % len(members), 2)
        yield members[-1 - depth] if is_from_end else members[depth]
