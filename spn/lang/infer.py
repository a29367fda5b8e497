"""Name resolution and dimension inference for expressions."""

from collections.abc import Iterator, Sequence, Set
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from fractions import Fraction

from spn.core.distributions.families import FAMILIES
from spn.core.errors import closest_match, suggest_closest
from spn.core.expr.dimensions import DATA, NUMBER, RATE, TIME, Dimension
from spn.core.expr.nodes import COMPARISONS, BinaryOp, UnaryOp
from spn.core.expr.units import UNITS
from spn.core.formatting import with_unit
from spn.core.immutable import immutable
from spn.core.measure import DISCARDED, GRADIENT_AGE, STALENESS
from spn.core.source import Span
from spn.lang.arithmetic import calculate
from spn.lang.scope import FormulaUse, Kind, Report, Scope, Symbol
from spn.lang.syntax import ast
from spn.lang.syntax.keywords import COMBINATORS, FUNCTIONS, MEASURES, REDUCTIONS, quoted
from spn.lang.syntax.units import MAX_POWER, is_reserved_unit, suggest_unit, unit_of
lazy from spn.lang.syntax.errors.queries import explain_condition


@immutable()
class Type:
    """The dimension of an expression and whether it is Boolean (0 or 1 in arithmetic).

    A choice parameter has its ``words``.
    """

    dimension: Dimension = NUMBER
    condition: bool = False
    words: tuple[str, ...] = ()


CONDITION = Type(NUMBER, True)
KINDS = {
    "count": Type(),
    "number": Type(),
    "probability": Type(),
    "bool": CONDITION,
    "time": Type(TIME),
    "bytes": Type(DATA),
}


def kind_of(node: ast.Expr) -> Type | None:
    """Return the type denoted by a parameter's type expression, or None."""
    if isinstance(node, ast.Name) and node.text in KINDS:
        return KINDS[node.text]
    if words := ast.choices(node):
        return Type(words=tuple(word.text for word in words))
    unit = unit_of(_with_seconds(node))
    return Type(unit[0]) if unit is not None and unit[1] == 1 else None


def _with_seconds(node: ast.Expr) -> ast.Expr:
    """Replace ``time`` with ``s`` in a type expression."""
    match node:
        case ast.Name(text="time"):
            return ast.Name("s", node.span)
        case ast.Binary(op=op, left=left, right=right):
            return ast.Binary(op, _with_seconds(left), _with_seconds(right), node.span)
    return node


@immutable()
class Context:
    """The constructs allowed at a position, with ``what`` and ``hint`` for messages."""

    what: str
    markings: bool = False
    measures: bool = False
    transfer: bool = False
    gradient: Set[str] = frozenset()  # the names that stand for properties of one gradient
    hint: str = "only parameters and numbers are allowed here"


def describe_dimension(dimension: Dimension) -> str:
    """Describe a dimension in words."""
    return {
        NUMBER: "a plain number",
        TIME: "a time",
        DATA: "a size (bytes)",
        RATE: "a rate (1/s)",
    }.get(dimension, str(dimension))


@dataclass(slots=True)
class Inference:
    """Type inference within a scope.

    ``types`` holds the types of parameters and measures, and ``works`` the dimensions of
    distributions.
    """

    scope: Scope
    report: Report
    types: dict[str, Type | None] = field(default_factory=dict)
    works: dict[str, Dimension | None] = field(default_factory=dict)
    # The named parts of each distribution whose dimension is not yet known.
    parts: dict[str, list[str]] = field(default_factory=dict)
    display_units: dict[str, str] = field(default_factory=dict)  # of measures, as they are written

    def __post_init__(self) -> None:
        self.scope.check_index = self.check_index

    # --- expressions

    def infer(self, node: ast.Expr, where: Context) -> Type | None:  # noqa: PLR0912 (one case for each kind of node)
        """Return the type of an expression, or report an error and return None."""
        match node:
            case ast.Number():
                return Type()
            case ast.Truth():
                return CONDITION
            case ast.Quantity(unit=unit):
                return self._unit(unit, node.span, after_number=True)
            case ast.Name():
                return self._name(node, where)
            case ast.Marking():
                return self._marking(node, where)
            case ast.Unary(op=UnaryOp.NEGATE, operand=operand):
                return as_number(self.infer(operand, where))
            case ast.Unary(operand=operand):
                return CONDITION if self.condition(operand, where) else None
            case ast.Binary():
                return self._binary(node, where)
            case ast.Conditional():
                return self._conditional(node, where)
            case ast.Call():
                return self._call(node, where)
            case ast.Reduction():
                return self._reduction(node, where)
            case ast.Value(dimension=dimension):
                return Type(self.dimension(dimension))
            case ast.Timed() | ast.Until() | ast.TotalUntil() | ast.Before() | ast.FromTo():
                return self.infer_query(node, where)
        if isinstance(node, ast.ListOf):
            what = "a list"
        else:
            what = "`*`" if isinstance(node, ast.Star) else "a text"
        self.report.error(
            "E0204", f"{what} is not allowed here: {where.what} must be a single value", node.span
        )
        return None

    def infer_query(self, node: ast.Query, where: Context) -> Type | None:
        """Reject a transient or passage-time query; :mod:`spn.lang.queries` overrides this."""
        help = "it is allowed only in `measure` and `expect`"
        self.report.error(
            "E0220",
            f"{excerpt(node)} is a result; {where.what} cannot depend on it",
            node.span,
            help=help,
        )
        return None

    def quantity(self, node: ast.Expr, expected: Dimension, where: Context) -> bool:
        """Return whether an expression has the expected dimension, reporting it if not."""
        expected = self.dimension(expected)
        actual = self.infer(node, where)
        if actual is None:
            return False
        if actual.dimension == expected:
            return True
        self._mismatch(node, actual.dimension, expected, where)
        return False

    def condition(self, node: ast.Expr, where: Context) -> bool:
        """Return whether an expression is a valid condition, and report an error if not."""
        actual = self.infer(node, where)
        if actual is None or actual.condition:
            return actual is not None
        help = f"compare it: {node.span.text} > 0" if actual.dimension == NUMBER else ""
        self.report.error(
            "E0305",
            f"{where.what}: expected a condition, got {describe_dimension(actual.dimension)}",
            node.span,
            help=help,
        )
        return False

    def check_choice(self, name: ast.Expr, kind: Type | None, value: ast.Expr) -> None:
        """Report a value for a choice that belongs to another choice, since both are numbers."""
        if not (kind and kind.words):
            return
        if isinstance(value, ast.Conditional):
            self.check_choice(name, kind, value.then)
            self.check_choice(name, kind, value.otherwise)
        elif isinstance(value, ast.Name) and value.text in kind.words:
            outer = self.scope.outer.get(value.text)
            if outer is not None and self.scope.values.get(value.text) is not outer:
                message = f"{value.text} is a value of {excerpt(name)}, but the component hides it"
                self.report.error("E0202", message, value.span, help="rename it in the component")
        elif isinstance(value, ast.Name):
            others = {n: t.words for n, t in self.types.items() if t and t.words}
            is_word = any(value.text in words for words in others.values())
            if is_word or others.get(value.text, kind.words) != kind.words:
                other = value.text if is_word else f"one of {', '.join(others[value.text])}"
                message = f"{excerpt(name)} is one of {', '.join(kind.words)}, never {other}"
                self.report.error("E0204", message, value.span)

    def dimension(self, dimension: Dimension) -> Dimension:
        """Return ``dimension``, or the dimensionless one under ``units none``."""
        return NUMBER if self.scope.unitless else dimension

    def _mismatch(
        self, node: ast.Expr, actual: Dimension, expected: Dimension, where: Context
    ) -> None:
        text = node.span.text
        if actual == NUMBER and not self.scope.unitless:
            example = suggest_unit(
                expected, text if isinstance(node, ast.Number | ast.Name) else f"({text})"
            )
            self.report.error(
                "E0301",
                f"{where.what}: the unit is missing, expected {describe_dimension(expected)}",
                node.span,
                help=f"write {example}",
            )
            return
        help = ""
        if (
            isinstance(node, ast.Binary)
            and node.op is BinaryOp.DIV
            and actual * TIME * TIME == expected
        ):
            help = (
                "`/` binds to the left, so that a / 10 Gbit/s is (a / 10 Gbit) / s: write a / "
                "(10 Gbit/s)"
            )
        elif actual == expected * TIME and expected != NUMBER and not isinstance(node, ast.Binary):
            help = f"write {text}/s"
        elif actual * expected == NUMBER:
            help = f"write 1 / ({text})"
        label = f"this is {describe_dimension(actual)}"
        self.report.error(
            "E0303",
            f"{where.what}: expected {describe_dimension(expected)}, got "
            f"{describe_dimension(actual)}",
            node.span,
            label=label,
            help=help,
        )

    def _unit(self, word: ast.Name, span: Span, *, after_number: bool = False) -> Type | None:
        unit = None if word.in_quotes else UNITS.get(word.text)
        if unit is None:
            near = ALIASES.get(word.text) or closest_match(word.text, UNITS)
            help = (
                f"did you mean {near}?"
                if near
                else "separate a number from a name with an operator, or a comma"
            )
            if after_number and (word.text in self.scope.values or word.text in self.scope.places):
                help = "separate a number from a name with an operator, as in 2 * n, or a comma"
            self.report.error("E0302", f"{quoted(word.text)} is not a unit", word.span, help=help)
            return None
        if self.scope.unitless and word.text != "%":
            help = "write the bare number, or remove `units none`"
            self.report.error("E0304", "a file with `units none` has no units", span, help=help)
            return None
        return Type(unit[0])

    def _name(self, name: ast.Name, where: Context) -> Type | None:
        if name.path and not self.scope.is_element(name):
            return self._path(name, where)
        if self.scope.means_unit(name):
            return self._unit(name, name.span)
        if name.text in where.gradient:
            return Type() if name.text == STALENESS else Type(self.dimension(TIME))
        return self._symbol(name, self.scope.value(name, self.report), where)

    def _symbol(self, name: ast.Name, symbol: Symbol | None, where: Context) -> Type | None:
        if symbol is None:
            return None
        if symbol.function:
            message = f"{quoted(name.text)} is a function"
            self.report.error("E0204", message, name.span, help="give its arguments in parentheses")
            return None
        if symbol.kind is Kind.DIST:
            self.report.error(
                "E0204",
                f"{quoted(name.text)} is a distribution, but {where.what} is a value",
                name.span,
            )
            return None
        if symbol.kind is Kind.MEASURE and not where.measures:
            self.report.error(
                "E0204",
                f"{quoted(name.text)} is a measure, a result; {where.what} cannot depend on it",
                name.span,
            )
            return None
        if symbol.formula:
            indices = name.path[-1].indices if name.path else ()
            use = FormulaUse(symbol.formula, indices, _name_instance(name))
            return self._formula(name, use, where)
        return self.types.get(symbol.name.text)

    def _formula(self, node: ast.Name | ast.Call, use: FormulaUse, where: Context) -> Type | None:
        """Record the use of a formula, which is allowed wherever a token count is."""
        self.scope.formula_uses[id(node)] = use
        kind = kind_of(use.definition.type)
        if kind is None:
            return None
        if where.markings and not where.gradient:
            return replace(kind, dimension=self.dimension(kind.dimension))
        text = excerpt(node)
        help = where.hint
        if where.measures:
            average = (
                f"P({text}) is the probability" if kind.condition else f"E({text}) is the mean"
            )
            help = f"a measure is a number: {average}"
        message = f"{where.what} cannot depend on the marking, but {text} does"
        notes = [" ".join(use.definition.span.text.split())]
        self.report.error("E0206", message, node.span, help=help, notes=notes)
        return None

    def _path(self, name: ast.Name, where: Context) -> Type | None:
        """Check a formula of an instance, and report a node such as ``w[2].idle`` as no value."""
        if name.path[1:] and name.path[0].text in self.scope.instances:
            nodes = (Kind.PLACE, Kind.TRANSITION, Kind.LINK)
            is_node = any(self.scope.leads_to(kind, name) for kind in nodes)
            if self.scope.leads_to(Kind.FORMULA, name) or not is_node:
                return self._symbol(name, self.scope.find(Kind.FORMULA, name, self.report), where)
        help = self._suggest_value(name)
        self.report.error("E0204", f"{name.text} is not a value", name.span, help=help)
        return None

    def _suggest_value(self, name: ast.Name) -> str:
        """Say what to write instead of an indexed or qualified name that has no value."""
        if self.scope.leads_to(Kind.PLACE, name):
            return f"#{name.text} is its marking"
        if self.scope.leads_to(Kind.TRANSITION, name):
            return f"throughput({name.text}) is its rate"
        if self.scope.leads_to(Kind.LINK, name):
            return f"utilisation({name.text}) is its load"
        head = quoted(name.head)
        if name.head in self.scope.instances:
            return (
                f"{head} is an instance, so name one of its places, transitions, links or formulas"
            )
        if name.head in self.scope.values:
            return f"{head} is a single value, without an index or parts"
        if name.head in (*MEASURES, *FUNCTIONS):  # Textbooks write E[X] and P[X > 0].
            arguments = ", ".join(index.span.text for index in name.path[0].indices)
            return f"use parentheses: {name.head}({arguments})"
        near = self.report.nearest(name.head, [*self.scope.values, *self.scope.instances])
        if near:
            return f"did you mean {quoted(near)}?"
        return f"there is no array or instance {head}"

    @contextmanager
    def indexed(self, ranges: Sequence[ast.Range | ast.Expr]) -> Iterator[None]:
        """Check indices, and keep their range variables in scope within the block."""
        names = [r.variable.text for r in ranges if isinstance(r, ast.Range)]
        before = {n: (self.scope.values.get(n), self.types.get(n)) for n in names}
        for r in ranges:
            if not isinstance(r, ast.Range):
                self.check_index(r)
                continue
            name = r.variable.text
            where = Context(f"the range of {quoted(name)}")
            self.quantity(r.low, NUMBER, where)
            self.quantity(r.high, NUMBER, where)
            taken = self.scope.values.get(name)
            # A library's indices must not restrict the names in the files that import it.
            is_own = taken is not None and taken.name.span.source is r.span.source
            if taken is not None and is_own and self.scope.home_of(name):
                message = (
                    f"index {quoted(name)} has the name of "
                    f"a{'n' if taken.kind is Kind.INDEX else ''} {taken.kind}"
                )
                self.report.error("E0202", message, r.variable.span, help="choose another name")
            elif is_reserved_unit(name):
                message = (
                    f"an index cannot be called {quoted(name)}: in an expression that is always "
                    "the unit"
                )
                self.report.error("E0203", message, r.variable.span, help="choose another name")
            else:
                self.scope.values[name] = Symbol(Kind.INDEX, r.variable, -1)
                self.types[name] = Type()
        yield
        for name, (symbol, kind) in before.items():
            self.scope.values.pop(name, None)
            self.types.pop(name, None)
            if symbol is not None:
                self.scope.values[name] = symbol
            if kind is not None:
                self.types[name] = kind

    def check_index(self, node: ast.Expr) -> None:
        """Report an error unless an index is a dimensionless constant."""
        self.quantity(node, NUMBER, Context("an index"))

    def _reduction(self, node: ast.Reduction, where: Context) -> Type | None:
        name = node.function.text
        if name not in REDUCTIONS:
            help = (
                suggest_closest(name, REDUCTIONS) or f"the reductions are {', '.join(REDUCTIONS)}"
            )
            self.report.error(
                "E0201",
                f"{quoted(name)}(…) is not a reduction",
                node.function.span,
                help=help,
            )
        with self.indexed(node.ranges):
            if name in ("all", "any"):
                return CONDITION if self.condition(node.body, where) else None
            actual = self.infer(node.body, where)
        return as_number(actual) if name in REDUCTIONS else None

    def _marking(self, node: ast.Marking, where: Context) -> Type | None:
        if where.markings:
            return Type() if self.scope.use(Kind.PLACE, node.place, self.report) else None
        self.scope.used.add((Kind.PLACE, node.place.text))
        help = (
            f"a measure is a number: E({node.span.text}) is the mean"
            if where.measures
            else where.hint
        )
        self.report.error(
            "E0206", f"{where.what} cannot depend on the marking", node.span, help=help
        )
        return None

    def _check_end_of_time(self, node: ast.Binary, right: Type) -> None:
        """Reject an operator that could belong to the time of a measure, as in ``at T / 2``."""
        last = node.left
        while isinstance(last, ast.Binary | ast.Unary):
            last = last.right if isinstance(last, ast.Binary) else last.operand
        if not isinstance(last, ast.Timed) or node.op in COMPARISONS:
            return
        is_sum = node.op in (BinaryOp.ADD, BinaryOp.SUB, BinaryOp.MOD)
        between = Span(node.span.source, last.end.span.end, node.right.span.start).text
        if (
            ")" not in between
            and right.dimension == self.dimension(TIME if is_sum else NUMBER)
            and is_constant(node.right, self.scope)
        ):
            operand = excerpt(node.right)
            rest = f"{node.op} {f'({operand})' if isinstance(node.right, ast.Binary) else operand}"
            help = f"write ({excerpt(last.end)} {rest}) or ({excerpt(last)}) {rest}"
            message = f"`{rest}` could apply to the time or to the result"
            self.report.error("E0220", message, last.end.span.to(node.right.span), help=help)

    def _binary(self, node: ast.Binary, where: Context) -> Type | None:
        if node.op in (BinaryOp.AND, BinaryOp.OR):
            sides = [self.condition(side, where) for side in (node.left, node.right)]
            return CONDITION if all(sides) else None
        left = self.infer(node.left, where)
        right = self.infer(node.right, where)
        if left is None or right is None:
            return None
        self._check_end_of_time(node, right)
        if node.op in COMPARISONS:
            self.check_choice(node.left, left, node.right)
            self.check_choice(node.right, None if left.words else right, node.left)
        match node.op:
            case BinaryOp.MUL:
                return Type(left.dimension * right.dimension)
            case BinaryOp.DIV:
                return Type(left.dimension / right.dimension)
            case BinaryOp.POW:
                return self._power(node, left, right, where)
        if left.dimension != right.dimension:
            self.two_sides(node, left.dimension, right.dimension)
            return None
        if node.op in (BinaryOp.ADD, BinaryOp.SUB, BinaryOp.MOD):
            return Type(left.dimension)
        return Type() if node.op is BinaryOp.IDIV else CONDITION

    def two_sides(self, node: ast.Binary, left: Dimension, right: Dimension) -> None:
        """Report that the operands of a binary operator have different dimensions."""
        notes = [
            f"{excerpt(node.left)} is {describe_dimension(left)}",
            f"{excerpt(node.right)} is {describe_dimension(right)}",
        ]
        bare = next(
            (
                side
                for side, d in ((node.left, left), (node.right, right))
                if isinstance(side, ast.Number) and d == NUMBER
            ),
            None,
        )
        expected = right if bare is node.left else left
        help = ""
        if bare is not None:
            other = node.right if bare is node.left else node.left
            unit = self.display_units.get(other.span.text)
            number = bare.span.text
            help = f"write {with_unit(number, unit) if unit else suggest_unit(expected, number)}"
        self.report.error(
            "E0302",
            f"`{node.op}` has operands of different dimensions",
            node.span,
            notes=notes,
            help=help,
        )

    def _power(self, node: ast.Binary, base: Type, exponent: Type, where: Context) -> Type | None:
        if exponent.dimension != NUMBER:
            self.report.error(
                "E0303",
                f"an exponent must be a plain number, got {describe_dimension(exponent.dimension)}",
                node.right.span,
            )
            return None
        if base.dimension == NUMBER:
            return Type()
        power = _literal(node.right)
        if power is None or abs(power) > MAX_POWER:
            limits = f"a literal number from -{MAX_POWER} to {MAX_POWER}"
            message = (
                f"{excerpt(node.left)} is {describe_dimension(base.dimension)}; its exponent "
                f"must be {limits}"
            )
            self.report.error("E0303", message, node.right.span)
            return None
        return Type(base.dimension**power)

    def _conditional(self, node: ast.Conditional, where: Context) -> Type | None:
        valid = self.condition(node.test, where)
        then = self.infer(node.then, where)
        otherwise = self.infer(node.otherwise, where)
        if then is None or otherwise is None or not valid:
            return None
        if then.dimension != otherwise.dimension:
            notes = [
                f"{excerpt(n)} is {describe_dimension(t.dimension)}"
                for n, t in ((node.then, then), (node.otherwise, otherwise))
            ]
            self.report.error(
                "E0302", "the two values of `if` have different dimensions", node.span, notes=notes
            )
            return None
        return Type(then.dimension, then.condition and otherwise.condition)

    # --- calls

    def _call(self, node: ast.Call, where: Context) -> Type | None:
        name = node.function.text
        if name in MEASURES:
            return self._measure_call(node, where)
        if name not in FUNCTIONS:
            self._unknown_function(node, where)
            return None
        if any(a.name or a.weight or a.given for a in node.arguments):
            what = (
                "the distribution exp(rate = …) is allowed only after `~` and in `dist`; "
                "scale(distribution, factor) multiplies it"
                if name == "exp"
                else ""
            )
            self.report.error("E0207", f"{name}(…) takes plain values here", node.span, help=what)
            return None
        actual = [self.infer(a.value, where) for a in node.arguments]
        most = len(actual) if name in ("min", "max") else 1
        if not 1 <= len(actual) <= most:
            self.report.error(
                "E0207",
                f"{name}(…) takes {'at least ' if name in ('min', 'max') else ''}one value",
                node.span,
            )
            return None
        types = [t for t in actual if t is not None]
        return self._function(node, types) if len(types) == len(actual) else None

    def _function(self, node: ast.Call, types: Sequence[Type]) -> Type | None:
        name = node.function.text
        first = types[0].dimension
        if name == "sqrt":
            return Type(first ** Fraction(1, 2))
        if name in ("abs", "min", "max"):
            if all(t.dimension == first for t in types):
                return Type(first)
            notes = [
                f"{excerpt(a.value)} is {describe_dimension(t.dimension)}"
                for a, t in zip(node.arguments, types, strict=True)
            ]
            self.report.error(
                "E0302", f"{name}(…) compares different dimensions", node.span, notes=notes
            )
            return None
        if first == NUMBER:
            return Type()
        help = f"divide by a unit: {name}(x / {suggest_unit(first, '1')})"
        self.report.error(
            "E0303",
            f"{name}(…) takes a plain number, got {describe_dimension(first)}",
            node.arguments[0].span,
            help=help,
        )
        return None

    def _unknown_function(self, node: ast.Call, where: Context) -> None:
        name = node.function.text
        if name in FAMILIES or name in COMBINATORS:
            help = (
                "distributions are allowed only after `~` and in `dist`; scale(distribution, "
                "factor) "
                "multiplies one"
            )
            self.report.error(
                "E0204",
                f"{name}(…) is a distribution, but {where.what} is a value",
                node.span,
                help=help,
            )
            return
        help = (
            suggest_closest(name, [*FUNCTIONS, *MEASURES])
            or f"functions are {', '.join(FUNCTIONS)}; measures are {', '.join(MEASURES)}"
        )
        if name in self.scope.places or self.scope.values.get(name):
            help = f"{quoted(name)} is not a function; multiply with *"
        if name in REDUCTIONS:
            help = f"{name} goes over an index: {name}({EXAMPLES[name]} for i in 1..n)"
        self.report.error(
            "E0201", f"there is no function {quoted(name)}", node.function.span, help=help
        )

    def _measure_call(self, node: ast.Call, where: Context) -> Type | None:
        name = node.function.text
        if not where.measures:
            help = (
                "results are allowed only in `measure` and `expect`, and P and E cannot be nested"
            )
            self.report.error(
                "E0204",
                f"{name}(…) is a result; {where.what} cannot depend on it",
                node.span,
                help=help,
            )
            return None
        if len(node.arguments) != 1 or node.arguments[0].name or node.arguments[0].weight:
            self.report.error("E0207", f"{name}(…) takes one argument: {USAGE[name]}", node.span)
            return None
        (argument,) = node.arguments
        if name in ("P", "E"):
            return self._average(node, argument)
        if name != "applied":
            return self._of_node(node, argument)
        if argument.given:
            self.report.error("E0207", f"applied(…) takes a rate: {USAGE[name]}", argument.span)
            return None
        return as_number(self.infer(argument.value, where))

    def _average(self, node: ast.Call, argument: ast.Argument) -> Type | None:
        given = argument.given
        if given and given.text in self.scope.values and given.text not in self.scope.transitions:
            call = node.span.source.text[node.span.start : node.span.end]
            arguments = call[call.index("(") + 1 : call.rindex(")")]
            value, _, condition = map(str.strip, arguments.rpartition("|"))
            message, help = explain_condition(node.function.text, value, condition)
            self.report.error("E0201", message, given.span, help=help)
            return None
        what = f"the inside of {node.function.text}(…)"
        inside = Context(
            what, markings=True, gradient=find_gradient_variables(argument, self.scope)
        )
        resolved = argument.given is None or self.scope.use(
            Kind.TRANSITION, argument.given, self.report
        )
        if is_discarded_share(node, self.scope):
            return Type() if resolved else None
        if node.function.text == "P":
            return Type() if self.condition(argument.value, inside) and resolved else None
        actual = self.infer(argument.value, inside)
        return as_number(actual) if resolved else None

    def _of_node(self, node: ast.Call, argument: ast.Argument) -> Type | None:
        name = node.function.text
        target = argument.value
        if not isinstance(target, ast.Name) or argument.given:
            help = "P(…) and E(…) take expressions"
            if isinstance(target, ast.Marking):
                help = f"write {name}({target.place.span.text})"
            self.report.error(
                "E0207", f"{name}(…) takes a name: {USAGE[name]}", argument.span, help=help
            )
            return None
        if name == "utilisation" and self.scope.leads_to(Kind.LINK, target):
            self.scope.use(Kind.LINK, target, self.report)
            return Type()
        kind = Kind.PLACE if name == "sojourn" else Kind.TRANSITION
        if not self.scope.use(kind, target, self.report):
            return None
        return {
            "throughput": Type(self.dimension(RATE)),
            "utilisation": Type(),
            "applied_share": Type(),
            "sojourn": Type(self.dimension(TIME)),
        }[name]


EXAMPLES = {
    "sum": "#w[i].idle",
    "min": "#w[i].idle",
    "max": "#w[i].idle",
    "all": "#w[i].idle > 0",
    "any": "#w[i].idle > 0",
}
USAGE = {
    "P": "P(#queue > 0)",
    "E": "E(#queue)",
    "throughput": "throughput(transition)",
    "utilisation": "utilisation(transition) or utilisation(link)",
    "sojourn": "sojourn(place)",
    "quantile": "quantile(0.99, time until #queue > 5) or quantile(0.9, #queue | transition)",
    "applied": "applied(throughput(transition))",
    "applied_share": "applied_share(transition)",
}
ALIASES = {
    "sec": "s",
    "secs": "s",
    "msec": "ms",
    "millis": "ms",
    "usec": "us",
    "µs": "us",
    "μs": "us",
    "mins": "min",
    "hr": "h",
    "hrs": "h",
    "w": "weeks",
    "y": "years",
    "yr": "years",
    "byte": "B",
    "bits": "bit",
    "gbps": "Gbit/s",
    "mbps": "Mbit/s",
    "Gb": "Gbit",
    "Mb": "Mbit",
    "kb": "kbit",
    "Hz": "1/s",
}


def _name_instance(name: ast.Name) -> ast.Name | None:
    """Return the part of a path before its last dot, if there is a dot."""
    if not (steps := name.path[:-1]):
        return None
    span = steps[0].span.to(steps[-1].span)
    return ast.Name(span.text, span, path=steps)


def find_gradient_variables(argument: ast.Argument, scope: Scope) -> set[str]:
    """Return the names in the argument of P, E or quantile that concern one gradient.

    There are none if it concerns the marking.
    """
    parts = list(ast.walk(argument.value))
    if any(isinstance(part, ast.Marking) for part in parts):
        return set()
    names = {part.text for part in parts if isinstance(part, ast.Name)}
    found = {name for name in names & {STALENESS, GRADIENT_AGE} if not _is_value(name, scope)}
    # A parameter may be called staleness, as the bound of SSP often is.
    return found if argument.given else found | (names & {STALENESS})


def is_discarded_share(node: ast.Call, scope: Scope) -> bool:
    """Return whether a call is ``P(discarded)`` or ``P(discarded | t)``."""
    argument = node.arguments[0]
    if argument.given and _is_value(DISCARDED, scope):
        return False
    is_bare_name = isinstance(argument.value, ast.Name)
    return node.function.text == "P" and is_bare_name and argument.value.span.text == DISCARDED


def _is_value(name: str, scope: Scope) -> bool:
    """Return whether a file declares a name that may appear inside P or E."""
    symbol = scope.values.get(name)
    return symbol is not None and symbol.kind is not Kind.MEASURE


def as_number(actual: Type | None) -> Type | None:
    """Return the numeric type of the same dimension. None (unknown) propagates."""
    return None if actual is None else Type(actual.dimension)


def excerpt(node: ast.Expr) -> str:
    """Return the source text of an expression, truncated if long."""
    text = " ".join(node.span.text.split())
    return text if len(text) <= 40 else text[:37] + "…"


def _literal(node: ast.Expr) -> Fraction | None:
    """Return the exact value of an expression of literals, or None."""
    if isinstance(node, ast.Number):
        return node.value
    if not isinstance(node, ast.Unary | ast.Binary):
        return None
    operands = list(map(_literal, ast.children(node)))
    if None in operands or node.op is UnaryOp.NOT:
        return None
    try:
        if isinstance(node, ast.Unary):
            value = calculate(BinaryOp.SUB, 0, *operands)
        else:
            value = calculate(node.op, *operands)
    except ArithmeticError:
        return None
    return None if isinstance(value, float) else Fraction(value)


def is_constant(node: ast.Expr, scope: Scope) -> bool:
    """Return whether an expression depends on neither the marking nor a measure."""
    for part in ast.walk(node):
        if id(part) in scope.formula_uses:
            return False
        if isinstance(part, ast.Marking) or (
            isinstance(part, ast.Call) and part.function.text in MEASURES
        ):
            return False
        if isinstance(part, ast.Name):
            symbol = scope.values.get(part.head)
            if symbol is not None and symbol.kind is Kind.MEASURE:
                return False
    return True
