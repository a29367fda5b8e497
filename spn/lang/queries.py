"""Type checking of transient measures, passage times, quantiles, properties and sweeps."""

from dataclasses import dataclass

from spn.core.errors import closest_match
from spn.core.expr.dimensions import NUMBER, TIME
from spn.core.expr.nodes import COMPARISONS, BinaryOp
from spn.lang.infer import (
    USAGE,
    Context,
    Inference,
    Type,
    as_number,
    excerpt,
    find_gradient_variables,
    is_discarded_share,
)
from spn.lang.scope import Kind, Scope, Symbol
from spn.lang.syntax import ast
from spn.lang.syntax.keywords import CLAIMS, COUNT_CLAIMS, PLAIN_CLAIMS, quoted

BOUNDS = (BinaryOp.LE, BinaryOp.GT)
CLAIM_USAGE = {
    "always": "always #a + #b <= 3",
    "invariant": "invariant #a + #b == 3",
    "survives": "survives(1)",
    "max_staleness": "max_staleness(2)",
    "home": "home(#idle == 3)",
    "leads": "leads(#sent > 0, #received > 0)",
}
DELAY_USAGE = (
    "E(time from a to b), P(time from a to b <= 5 s) or quantile(0.99, time from a to b); "
    "for the longest within a horizon, E(longest time from a to b)"
)
PASSAGE_USAGE = (
    "E(time until #up < 2), P(time until #up < 2 <= 5 s) or quantile(0.99, time until #up < 2)"
)


def _is_delay(measure: ast.Call) -> bool:
    """Return whether a measure is about the time that jobs take."""
    is_sojourn = measure.function.text == "sojourn"
    return is_sojourn or any(isinstance(a.value, ast.FromTo) for a in measure.arguments)


def _describe_unless_rate(measure: ast.Call, scope: Scope) -> str:
    """Return what a measure is if it has no value at each instant, and otherwise ""."""
    if _is_delay(measure):
        return "the delay of a job"
    if measure.function.text == "quantile":
        return "a quantile"
    if len(measure.arguments) != 1:
        return ""
    (argument,) = measure.arguments
    if argument.given:
        return "an average over firings"
    if isinstance(argument.value, ast.Until):
        return "a time until"
    if isinstance(argument.value, ast.Before):
        return "a probability with `before`"
    is_average = measure.function.text != "throughput"
    if is_average and (
        find_gradient_variables(argument, scope) or is_discarded_share(measure, scope)
    ):
        return "an average over gradients"
    return ""


@dataclass(slots=True)
class QueryChecker(Inference):
    """Type inference extended to queries, properties and sweeps."""

    # --- measures

    def infer_query(self, node: ast.Query, where: Context) -> Type | None:
        """Infer the type of a transient query, and report queries that are misplaced."""
        if isinstance(node, ast.Before):
            message = "`before` is allowed only inside P(…)"
            self.report.error(
                "E0220", message, node.span, help="write P(#won > 0 before #lost > 0)"
            )
            return None
        if where.measures and isinstance(node, ast.TotalUntil):
            return self._infer_total_until(node, where)
        if where.measures and isinstance(node, ast.Timed):
            return self._infer_transient(node, where)
        if where.measures:
            word = "time until" if isinstance(node, ast.Until) else "time from"
            self.report.error(
                "E0220",
                f"`{word}` is allowed only inside E(…), P(…) and quantile(…)",
                node.span,
                help=PASSAGE_USAGE if isinstance(node, ast.Until) else DELAY_USAGE,
            )
            return None
        return Inference.infer_query(self, node, where)

    def _infer_transient(self, node: ast.Timed, where: Context) -> Type | None:
        """Infer the type of a transient measure such as ``P(...) at 10 s``."""
        if _is_delay(node.measure):
            if node.start is None or node.total:
                what = "total" if node.total else "value at an instant"
                help = f"for the jobs that start in a window, write {excerpt(node.measure)} over 10 min..11 min"
                message = f"the delay of a job has no {what}"
                self.report.error("E0220", message, node.span, help=help)
                return None
        elif what := _describe_unless_rate(node.measure, self.scope):
            self.report.error(
                "E0220",
                f"{what} cannot be evaluated at a given time",
                node.span,
                help="leave `at` or `over` out",
            )
            return None
        inferred = self._measure_call(node.measure, where)
        ends = [e for e in (node.start, node.end) if e is not None]
        valid = [
            self.quantity(e, TIME, Context(f"the time of {excerpt(node.measure)}")) for e in ends
        ]
        if inferred is None or not all(valid):
            return None
        return Type(inferred.dimension * self.dimension(TIME)) if node.total else inferred

    def _infer_total_until(self, node: ast.TotalUntil, where: Context) -> Type | None:
        if what := _describe_unless_rate(node.measure, self.scope):
            message = f"{what} cannot be accumulated"
            self.report.error("E0220", message, node.span, help="leave `total until` out")
            return None
        inferred = self._measure_call(node.measure, where)
        inside = Context("the condition after `total until`", markings=True)
        if not self.condition(node.condition, inside) or inferred is None:
            return None
        return Type(inferred.dimension * self.dimension(TIME))

    def _measure_call(self, node: ast.Call, where: Context) -> Type | None:
        first = node.arguments[0].value if node.arguments else None
        if where.measures and node.function.text == "quantile":
            return self._quantile(node)
        if (
            where.measures
            and node.function.text in ("P", "E")
            and isinstance(first, ast.Until | ast.FromTo)
            and len(node.arguments) == 1
        ):
            return self._infer_passage(node, first)
        is_probability = where.measures and node.function.text == "P" and len(node.arguments) == 1
        if is_probability and isinstance(first, ast.Before):
            inside = Context("each side of `before`", markings=True)
            valid = [self.condition(side, inside) for side in (first.first, first.second)]
            return Type() if all(valid) else None
        return Inference._measure_call(self, node, where)

    def _infer_passage(self, node: ast.Call, time: ast.Until | ast.FromTo) -> Type | None:
        valid = self._time(node, time)
        if node.function.text == "E":
            if time.bound is not None:
                self.report.error(
                    "E0220",
                    "a mean time has no bound",
                    time.bound.span,
                    help="P(time … <= …) is the probability",
                )
                return None
            return Type(self.dimension(TIME)) if valid else None
        if time.bound is None:
            help = (
                "compare it: P(time until … <= 5 s); a condition that holds `and` or `or` goes "
                "in parentheses"
            )
            self.report.error(
                "E0220", "a probability needs a bound on the time", time.span, help=help
            )
            return None
        if time.op not in BOUNDS:
            self.report.error(
                "E0220",
                "this time must be compared with <= or >",
                time.span,
                help=f"write {BOUNDS[time.op is BinaryOp.GE]}",
            )
            return None
        return (
            Type()
            if valid and self.quantity(time.bound, TIME, Context("the bound on the time"))
            else None
        )

    def _time(self, node: ast.Call, time: ast.Until | ast.FromTo) -> bool:
        """Check the transitions or condition of a passage time."""
        if isinstance(time, ast.FromTo):
            names = (*time.starts, *time.ends, *time.given)
            resolved = [self.scope.use(Kind.TRANSITION, t, self.report, stars=True) for t in names]
            return all(resolved)
        return self.condition(
            time.condition, Context(f"the inside of {node.function.text}(…)", markings=True)
        )

    def _quantile(self, node: ast.Call) -> Type | None:
        if (
            len(node.arguments) != 2
            or any(a.name or a.weight for a in node.arguments)
            or node.arguments[0].given
        ):
            self.report.error(
                "E0207",
                f"quantile(…) takes a level and a quantity: {USAGE['quantile']}",
                node.span,
            )
            return None
        level, of = node.arguments
        valid = self.quantity(level.value, NUMBER, Context("the level of a quantile"))
        if isinstance(of.value, ast.Until | ast.FromTo):
            if of.value.bound is not None:
                self.report.error(
                    "E0220",
                    "the time of a quantile has no bound",
                    of.value.bound.span,
                    help="leave the comparison out",
                )
                return None
            return Type(self.dimension(TIME)) if self._time(node, of.value) and valid else None
        variables = find_gradient_variables(of, self.scope)
        if variables and not isinstance(of.value, ast.Name):
            message = f"a quantile of {min(variables)} takes no further arithmetic inside it"
            help = f"compute with the result, as in quantile(0.99, {min(variables)}) / workers"
            self.report.error("E0207", message, of.span, help=help)
            return None
        resolved = of.given is None or self.scope.use(Kind.TRANSITION, of.given, self.report)
        inside = Context("the inside of quantile(…)", markings=True, gradient=variables)
        inferred = self.infer(of.value, inside)
        return as_number(inferred) if valid and resolved else None

    # --- properties

    def check_property(self, p: ast.Property) -> None:
        """Check the kind of a property and its arguments."""
        word = p.claim.text
        if word not in CLAIMS or (word in ("always", "invariant") and p.called):
            near = closest_match(word, CLAIMS)
            help = (
                f"did you mean {CLAIM_USAGE.get(near, near)}?"
                if near
                else f"claims are {', '.join(CLAIMS)}"
            )
            self.report.error(
                "E0221", f"{quoted(word)} is not a kind of property", p.claim.span, help=help
            )
            return
        arity = 2 if word == "leads" else 1
        if word in PLAIN_CLAIMS:
            arity = 0
        if len(p.arguments) != arity or (p.called and arity == 0):
            usage = CLAIM_USAGE.get(word, word)
            takes = ("nothing", "one condition", "two conditions")[arity]
            if word in COUNT_CLAIMS:
                takes = "one count"
            self.report.error("E0221", f"`{word}` takes {takes}", p.span, help=f"write {usage}")
            return
        where = Context(f"property {quoted(p.name.text)}", markings=True)
        if word == "invariant":
            self._invariant(p.arguments[0], where)
        elif word in COUNT_CLAIMS:
            self.quantity(p.arguments[0], NUMBER, Context(where.what))
        else:
            for condition in p.arguments:
                self.condition(condition, where)

    def _invariant(self, node: ast.Expr, where: Context) -> None:
        if not isinstance(node, ast.Binary) or node.op is not BinaryOp.EQ:
            compared = isinstance(node, ast.Binary) and node.op in COMPARISONS
            help = (
                f"write always {excerpt(node)}"
                if compared
                else f"write invariant {excerpt(node)} == 3"
            )
            self.report.error(
                "E0221", "an invariant must be an equation of markings", node.span, help=help
            )
            return
        for side in (node.left, node.right):
            self.quantity(side, NUMBER, where)

    # --- sweeps and settings

    def check_sweep(self, s: ast.Sweep) -> None:
        """Check that the axes are distinct parameters with values of the right type."""
        seen: set[str] = set()
        for axis in s.axes:
            if axis.name.text in seen:
                self.report.error(
                    "E0222", f"{quoted(axis.name.text)} is swept twice", axis.name.span
                )
            seen.add(axis.name.text)
            kind = self._find_parameter(axis.name, "a sweep goes over parameters")
            for value in self._values(axis):
                self._setting(axis.name, kind, value)

    def _values(self, axis: ast.Axis) -> tuple[ast.Expr, ...]:
        kind = self.types.get(axis.name.text)
        if (
            axis.high is not None
            and kind is not None
            and (kind.condition or kind.dimension != NUMBER)
        ):
            help = (
                f"list the values: {quoted(axis.name.text)} in [{excerpt(axis.low)}, "
                f"{excerpt(axis.high)}]"
            )
            self.report.error(
                "E0222",
                "a range has steps of 1, so its bounds must be plain numbers",
                axis.span,
                help=help,
            )
            return ()
        if axis.high is not None:
            return (axis.low, axis.high)
        if isinstance(axis.low, ast.ListOf) and axis.low.items:
            return axis.low.items
        name = quoted(axis.name.text)
        self.report.error(
            "E0222",
            f"sweep values must be a range or a list: {name} in 1..8, or {name} in [1, 2, 4]",
            axis.low.span,
        )
        return ()

    def check_settings(self, settings: tuple[ast.Setting, ...]) -> None:
        """Check that ``where`` sets distinct parameters to values of the right type."""
        seen: set[str] = set()
        for s in settings:
            if s.name.text in seen:
                self.report.error("E0222", f"{quoted(s.name.text)} is set twice", s.name.span)
            seen.add(s.name.text)
            self._setting(s.name, self._find_parameter(s.name, "`where` sets parameters"), s.value)

    def _find_parameter(self, name: ast.Name, what: str) -> Symbol | None:
        """Look up a parameter without marking it as used."""
        symbol = self.scope.values.get(name.text)
        if symbol is not None and symbol.kind is Kind.PARAM:
            return symbol
        parameters = [s.name.text for s in self.scope.values.values() if s.kind is Kind.PARAM]
        near = self.report.nearest(name.text, parameters)
        if near:
            help = f"did you mean {quoted(near)}?"
        elif parameters:
            help = f"parameters are {', '.join(map(quoted, parameters))}"
        else:
            help = ""
        problem = (
            f"{quoted(name.text)} is a {symbol.kind}"
            if symbol is not None
            else f"there is no parameter {quoted(name.text)}"
        )
        self.report.error("E0222", f"{what}: {problem}", name.span, help=help)
        return None

    def check_setting(
        self, name: ast.Name, kind: Type | None, value: ast.Expr, where: Context
    ) -> None:
        """Check a value of the parameter `name`, whose type may be unknown."""
        if kind is None:
            self.infer(value, where)
        elif kind.condition:
            self.condition(value, where)
        else:
            self.quantity(value, kind.dimension, where)
            self.check_choice(name, kind, value)

    def _setting(self, name: ast.Name, symbol: Symbol | None, value: ast.Expr) -> None:
        where = Context(f"a value of {quoted(name.text)}")
        kind = self.types.get(name.text) if symbol is not None else None
        self.check_setting(name, kind, value, where)
