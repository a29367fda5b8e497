"""Type checking of distribution expressions, before any value is known.

Parametric families are driven by :data:`spn.core.distributions.families.FAMILIES`. Only composite
distributions (mix, shift, scale) and those read from files (fit, empirical, replay) are special cases.
"""

from collections.abc import Sequence

from spn.core.distributions.families import FAMILIES, Exponential
from spn.core.distributions.family import Family, Form, Parameter, Role, Shape
from spn.core.distributions.percentiles import USUAL, find_level, is_statistic
from spn.core.errors import closest_match, suggest_closest
from spn.core.expr.dimensions import DATA, NUMBER, TIME, Dimension
from spn.lang import joint
from spn.lang.infer import Context, Inference, describe_dimension
from spn.lang.scope import Kind, Report, Scope
from spn.lang.syntax import ast
from spn.lang.syntax.keywords import COMBINATORS, quoted
from spn.lang.syntax.units import suggest_unit
lazy from spn.lang.distribution_files import check_file, split_position, unify_dimensions

DISTRIBUTIONS = (*FAMILIES, *COMBINATORS)
_USAGE = {
    "mix": "probabilities and distributions: mix(0.9: d1, 0.1: d2)",
    "total": "counts and distributions: total(4: d1, 1: d2)",
    "shift": "a distribution and a value: shift(distribution, by)",
    "scale": "a distribution and a value: scale(distribution, factor)",
    "maximum": "a distribution and a count: maximum(distribution, n)",
    "min": "a distribution and a constant: min(distribution, cap)",
    "shared": "one distribution",
    "part": "a distribution and two fractions: part(distribution, from, to)",
    "phases": 'a distribution and a table of steps: phases(distribution, "steps.csv")',
}

NO_MARKINGS = (
    "a distribution cannot depend on token counts, except for exp(rate = …); put a factor after "
    "it instead, as in `~ det(1 ms) scaled 40 + 6 * #batch`"
)


def is_distribution(node: ast.Expr, scope: Scope) -> bool:
    """Return whether an expression denotes a distribution rather than a quantity."""
    if isinstance(node, ast.Conditional):
        return is_distribution(node.then, scope) or is_distribution(node.otherwise, scope)
    if isinstance(node, ast.Call) and not scope.function(node):
        if node.function.text == "min":
            return any(is_distribution(a.value, scope) for a in node.arguments)
        return node.function.text in DISTRIBUTIONS or node.function.text not in (
            "abs",
            "floor",
            "ceil",
            "max",
            "sqrt",
            "ln",
        )
    if not isinstance(node, ast.Name):
        return False
    symbol = scope.values.get(node.head)
    return symbol is not None and symbol.kind is Kind.DIST


def put_distributions_first(node: ast.Call, scope: Scope) -> tuple[ast.Argument, ...]:
    """Order the arguments of ``min``, whose cap may be written first."""
    return tuple(sorted(node.arguments, key=lambda a: not is_distribution(a.value, scope)))


def check_distribution(
    inference: Inference,
    node: ast.Expr,
    expected: Dimension | None,
    where: Context,
    *,
    rates: bool = False,
) -> Dimension | None:
    """Check a distribution and return its dimension, or None if unknown or invalid.

    ``expected`` is the required dimension, if any. ``rates`` allows the rate of an exponential to
    depend on the marking.
    """
    if isinstance(node, ast.Conditional) and is_distribution(node, inference.scope):
        inference.condition(node.test, Context("a choice of distribution", hint=NO_MARKINGS))
        expected = check_distribution(inference, node.then, expected, where) or expected
        return check_distribution(inference, node.otherwise, expected, where)
    if isinstance(node, ast.Name) and is_distribution(node, inference.scope):
        if node.path and not inference.scope.is_element(node):
            return joint.column(inference, node, expected, where)
        return _named_distribution(inference, node, expected, where)
    if not isinstance(node, ast.Call) or not is_distribution(node, inference.scope):
        return _check_bare_quantity(inference, node, expected, where)
    name = node.function.text
    if name == joint.TABLE:
        joint.report_table_call(inference, node)
        return None
    if name in _USAGE:
        return _check_composite(inference, node, expected)
    if name == "fit" or (
        name in ("empirical", "replay")
        and node.arguments
        and isinstance(node.arguments[0].value, ast.Text)
    ):
        return _from_file(inference, node, expected, where)
    family = FAMILIES.get(name)
    if family is None:
        near = _OTHER_NAMES.get(name.casefold()) or closest_match(name, DISTRIBUTIONS)
        available = f"distributions are {', '.join(DISTRIBUTIONS)}"
        inference.report.error(
            "E0201",
            f"there is no distribution {quoted(name)}",
            node.function.span,
            help=f"did you mean {near}?" if near else available,
        )
        return None
    listed = split_position(node)[0] if name == "replay" else node
    return _family(inference, listed, family, expected, rates)


_OTHER_NAMES = {f.distribution.__name__.casefold(): f.name for f in FAMILIES.values()} | {
    "constant": "det",
    "const": "det",
    "gaussian": "normal",
}


def _named_distribution(
    inference: Inference, name: ast.Name, expected: Dimension | None, where: Context
) -> Dimension | None:
    symbol = inference.scope.value(name, inference.report)
    if symbol is None:
        return None
    if joint.is_table(inference, name):
        joint.report_table_name(inference, name)
        return None
    work = unify_dimensions(inference, inference.works.get(symbol.name.text), expected, name, where)
    if work is not None:
        # A distribution parameter takes its dimension from its first use.
        fix_dimension(inference, symbol.name.text, work, name, where)
    return work


def fix_dimension(
    inference: Inference, name: str, work: Dimension, node: ast.Expr, where: Context
) -> None:
    """Give a distribution its dimension, and also the parameters from which it is built."""
    inference.works[name] = work
    for part in inference.parts.pop(name, ()):
        is_known_column = "." in part and part not in inference.works
        if not is_known_column and unify_dimensions(
            inference, inference.works.get(part), work, node, where
        ):
            fix_dimension(inference, part, work, node, where)


def _check_bare_quantity(
    inference: Inference, node: ast.Expr, expected: Dimension | None, where: Context
) -> Dimension | None:
    """Accept a bare quantity as a transfer size; elsewhere report it and suggest ``det``."""
    if expected == DATA or (inference.scope.unitless and where.transfer):
        inside = Context(where.what, hint=NO_MARKINGS)
        return expected if inference.quantity(node, inference.dimension(DATA), inside) else None
    before = len(inference.report.errors)
    inference.infer(node, Context(where.what, markings=True))
    if len(inference.report.errors) == before:
        bare = (
            isinstance(node, ast.Number) and expected is not None and not inference.scope.unitless
        )
        text = (
            suggest_unit(expected, node.span.text)
            if bare and expected is not None
            else node.span.text
        )
        inference.report.error(
            "E0210",
            f"{where.what}: expected a distribution",
            node.span,
            help=f"a constant is det({text})",
        )
    return None


def _check_composite(
    inference: Inference, node: ast.Call, expected: Dimension | None
) -> Dimension | None:
    name = node.function.text
    arguments = node.arguments
    if name == "min":
        arguments = put_distributions_first(node, inference.scope)
    weighted = name in ("mix", "total")
    count = {"shared": 1, "part": 3}.get(name, 2)
    if weighted:
        count = max(1, len(arguments))
    if len(arguments) != count or any(
        a.name or a.given or bool(a.weight) != weighted for a in arguments
    ):
        inference.report.error("E0207", f"{name}(…) takes {_USAGE[name]}", node.span)
        return None
    inside = Context(f"a part of {name}" if weighted else f"the distribution in {name}(…)")
    for a in arguments if weighted else arguments[:1]:
        if a.weight is not None:
            what = "a probability of mix" if name == "mix" else "a count of total"
            inference.quantity(a.weight, NUMBER, Context(what))
        expected = check_distribution(inference, a.value, expected, inside) or expected
    if name in ("shift", "min"):
        what = "the shift of shift(…)" if name == "shift" else "the cap of min(…)"
        return _work(inference, arguments[1].value, expected, Context(what))
    if name in ("scale", "maximum"):
        what = "the factor of scale(…)" if name == "scale" else "the count of maximum(…)"
        inference.quantity(arguments[1].value, NUMBER, Context(what))
    if name == "part":
        for a in arguments[1:]:
            inference.quantity(a.value, NUMBER, Context("a fraction of part(…)"))
    if name == "phases" and not isinstance(arguments[1].value, ast.Text):
        inference.report.error("E0207", f"phases(…) takes {_USAGE[name]}", node.span)
    return expected


def _from_file(
    inference: Inference, node: ast.Call, expected: Dimension | None, where: Context
) -> Dimension | None:
    check_file(inference, node)
    return unify_dimensions(inference, inference.dimension(TIME), expected, node, where)


def _family(
    inference: Inference, node: ast.Call, family: Family, expected: Dimension | None, rates: bool
) -> Dimension | None:
    bound = bind_arguments(family, node, inference.report)
    if bound is None:
        return None
    for parameter, argument in bound:
        place = f"{parameter.name} of {family.name}(…)"
        reads = rates and parameter.role is Role.RATE and family.distribution is Exponential
        inside = Context(place, markings=reads, hint=NO_MARKINGS)
        for value in _elements(argument.value, parameter, inference.report):
            expected = _parameter(inference, value, parameter, expected, inside)
    return expected


def bind_arguments(
    family: Family, node: ast.Call, report: Report
) -> list[tuple[Parameter, ast.Argument]] | None:
    """Bind arguments to a form of the family; report a mismatch and return None."""
    positional = [a for a in node.arguments if a.name is None]
    named = {a.name.text: a for a in node.arguments if a.name is not None}
    if any(a.weight or a.given for a in node.arguments) or len(positional) + len(named) != len(
        node.arguments
    ):
        report.error("E0207", f"{family.name}(…) takes {family.signatures()}, each once", node.span)
        return None
    form = _form(family, len(positional), frozenset(named))
    if form is None:
        _report_no_form(family, node, positional, named, report)
        return None
    by_position = [p for p in form.parameters if p.positional and p.name not in named]
    by_name = {p.name: p for p in form.parameters}
    return [
        *zip(by_position, positional, strict=False),
        *((by_name[n], a) for n, a in named.items()),
    ]


def _form(family: Family, positional: int, named: frozenset[str]) -> Form | None:
    for form in family.list_forms(named):
        by_position = [p.name for p in form.parameters if p.positional and p.name not in named]
        if positional <= len(by_position) and form.takes(
            named | frozenset(by_position[:positional])
        ):
            return form
    return None


def _report_no_form(
    family: Family,
    node: ast.Call,
    positional: Sequence[ast.Argument],
    named: dict[str, ast.Argument],
    report: Report,
) -> None:
    available = {p.name for form in family.forms for p in form.parameters}
    if family.shapes:
        available |= {*USUAL, *filter(is_statistic, named)}
    for name, a in named.items():
        if name not in available:
            # A statistic with a similar name would be another number.
            similar = {other for other in available - named.keys() if not other[-1].isdigit()}
            help = suggest_closest(name, similar) or f"it takes {family.signatures()}"
            if find_level(name):
                others = ", ".join(f.name for f in FAMILIES.values() if f.shapes)
                help = f"it takes {family.signatures()}; percentiles are for {others}"
            report.error(
                "E0207",
                f"{family.name}(…) has no parameter {quoted(name)}",
                a.name.span if a.name else a.span,
                help=help,
            )
            return
    if positional and not any(p.positional for form in family.forms for p in form.parameters):
        suggestions = " or ".join(
            f"{family.name}({form.parameters[0].name} = {_example(positional[0].value, form)})"
            for form in family.forms
        )
        report.error(
            "E0211",
            f"the parameters of {family.name}(…) must be named",
            positional[0].span,
            help=f"write {suggestions}",
        )
        return
    fitting = [f for f in family.forms if named.keys() <= {p.name for p in f.parameters}]
    one = fitting[0] if len(fitting) == 1 else None
    missing = (
        [p.name for p in one.parameters if p.required and p.name not in named][len(positional) :]
        if one
        else []
    )
    what = (
        f"also needs {', '.join(missing)}"
        if missing
        else "does not accept this combination of parameters"
    )
    if family.shapes and named and not (one or positional) and all(map(is_statistic, named)):
        what = f"takes two statistics, not {len(named)}"
    report.error(
        "E0207", f"{family.name}(…) {what}", node.span, help=f"it takes {family.signatures()}"
    )


def _example(node: ast.Expr, form: Form) -> str:
    """Format an argument as a form's first parameter, adding a unit if one is needed."""
    if isinstance(node, ast.Number) and form.parameters[0].role in (Role.WORK, Role.RATE):
        return suggest_unit(
            TIME if form.parameters[0].role is Role.WORK else NUMBER / TIME, node.span.text
        )
    return (
        "…"
        if isinstance(node, ast.Quantity) and form.parameters[0].role is Role.RATE
        else node.span.text
    )


def _elements(node: ast.Expr, parameter: Parameter, report: Report) -> Sequence[ast.Expr]:
    """Flatten an argument to scalars; report a wrong shape and return none."""
    if parameter.shape is Shape.SCALAR:
        return [node]
    if not isinstance(node, ast.ListOf):
        report.error("E0204", f"{parameter.name} must be a list: [a, b, …]", node.span)
        return []
    if parameter.shape is Shape.LIST:
        return node.items
    if not all(isinstance(row, ast.ListOf) for row in node.items):
        report.error(
            "E0204", f"{parameter.name} must be a list of rows: [[a, b], [c, d]]", node.span
        )
        return []
    return [value for row in node.items if isinstance(row, ast.ListOf) for value in row.items]


def _parameter(
    inference: Inference,
    node: ast.Expr,
    parameter: Parameter,
    expected: Dimension | None,
    where: Context,
) -> Dimension | None:
    zero = parameter.shape is not Shape.SCALAR and isinstance(node, ast.Number) and node.value == 0
    match parameter.role:
        case Role.WORK:
            return expected if zero else _work(inference, node, expected, where)
        case Role.RATE:
            return expected if zero else _work(inference, node, expected, where, inverse=True)
        case _:
            inference.quantity(node, NUMBER, where)
            return expected


def _work(
    inference: Inference,
    node: ast.Expr,
    expected: Dimension | None,
    where: Context,
    *,
    inverse: bool = False,
) -> Dimension | None:
    """Check a time or size parameter (or its inverse); the first fixes the dimension."""
    if expected is not None:
        inference.quantity(node, NUMBER / expected if inverse else expected, where)
        return expected
    inferred = inference.infer(node, where)
    if inferred is None:
        return None
    work = NUMBER / inferred.dimension if inverse else inferred.dimension
    if work in (TIME, DATA) or inference.scope.unitless:
        return work
    if work == NUMBER:
        unit = NUMBER / TIME if inverse else TIME
        help = f"write {suggest_unit(unit, node.span.text)}" if isinstance(node, ast.Number) else ""
        inference.report.error("E0301", f"{where.what}: the unit is missing", node.span, help=help)
    else:
        what = "1 over a time or a size" if inverse else "a time or a size"
        inference.report.error(
            "E0303",
            f"{where.what}: expected {what}, got {describe_dimension(inferred.dimension)}",
            node.span,
        )
    return None
