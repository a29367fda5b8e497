"""Entering a file's declarations in its scope, with errors for invalid or repeated names."""

from collections.abc import Iterable, Mapping

from spn.core.distributions.families import FAMILIES
from spn.core.immutable import immutable
from spn.core.measure import DISCARDED, STALENESS
from spn.lang.scope import (
    FORMALS,
    INHERITED,
    VALUES,
    Component,
    Kind,
    Module,
    Report,
    Scope,
    Symbol,
)
from spn.lang.syntax import ast
from spn.lang.syntax.keywords import COMBINATORS, FUNCTIONS, MEASURES, quoted
from spn.lang.syntax.units import is_reserved_unit

_IN_ANY_BLOCK = (
    ast.Places,
    ast.Link,
    ast.Transition,
    ast.Use,
    ast.For,
    ast.If,
    ast.Join,
    ast.Role,
    ast.Accept,
)
IN_COMPONENT = (*_IN_ANY_BLOCK, ast.Dist, ast.Formula)
IN_LOOP = (*_IN_ANY_BLOCK, ast.Expect)
IN_BRANCH = (*_IN_ANY_BLOCK, ast.Dist, ast.Measure, ast.Expect, ast.Property)


@immutable()
class Block:
    """The enclosing block, loop variables and branches of a statement."""

    outer: str = ""
    allowed: tuple[type[ast.Statement], ...] = (ast.Statement,)
    indices: tuple[str, ...] = ()
    branches: tuple[tuple[int, int], ...] = ()

    def into(
        self,
        outer: str,
        allowed: tuple[type[ast.Statement], ...],
        index: str = "",
        branch: tuple[int, int] | None = None,
    ) -> Block:
        """Return the context of a nested block, which can only narrow the allowed statements."""
        both = tuple(a for a in allowed if issubclass(a, self.allowed))
        return Block(
            outer,
            both,
            self.indices + ((index,) if index else ()),
            self.branches + ((branch,) if branch else ()),
        )


def declare(file: ast.File, report: Report, libraries: Mapping[str, Module] | None = None) -> Scope:
    """Build the scope of a file, reporting duplicate and invalid names."""
    scope = Scope(libraries=libraries or {})
    scope.unitless = file.is_unitless
    scope.file = home = Module(file, scope, scope.libraries)
    scope.orders = {id(s): number for number, s in enumerate(file.statements)}
    _declare_all(file.statements, scope, Block(), report, home)
    _check_link_names(scope, report)
    for role in ast.list_roles(file.statements):
        if role.name.text == "gradient" and STALENESS not in scope.values:
            name = ast.Name(STALENESS, role.span)
            scope.values[STALENESS] = Symbol(Kind.MEASURE, name, position=-1)
            scope.derived_measure = ast.Measure(name=name, unit=None, body=name, span=role.span)
    for component in scope.components.values():
        _declare_component(component, scope, report)
    return scope


def _declare_component(component: Component, file: Scope, report: Report) -> None:
    inner = component.scope
    statement = component.statement
    inner.outer = file.values
    inner.within = component.name
    inner.file = component.home
    inner.order = file.orders[id(statement)]
    inner.unitless = file.unitless
    inner.libraries = file.libraries
    inner.components = file.components
    for formal in statement.formals:
        word = formal.type.text if isinstance(formal.type, ast.Name) else ""
        kind = FORMALS.get(word, Kind.PARAM)
        # Position -1 marks node parameters, which cannot be accessed as members.
        position = formal.span.end if kind in VALUES else -1
        _add(inner, Symbol(kind, formal.name, position, order=inner.order), report)
    _declare_all(
        statement.body, inner, Block().into("a component", IN_COMPONENT), report, component.home
    )
    _check_link_names(inner, report)
    for name, symbol in file.values.items():
        if symbol.kind in INHERITED:
            inner.values.setdefault(name, symbol)


def _declare_all(
    statements: Iterable[ast.Statement], scope: Scope, block: Block, report: Report, home: Module
) -> None:
    twice = False
    for statement in statements:
        scope.enter(statement)
        if not isinstance(statement, block.allowed):
            _report_misplaced(statement, block, report)
            continue
        match statement:
            case ast.UnitsNone():
                if twice:
                    report.error("E0202", "`units none` appears twice", statement.span)
                twice = True
            case ast.Component():
                _add_component(Component(statement, Scope(), home), scope, report)
            case ast.For(range=each, body=body):
                _declare_all(
                    body,
                    scope,
                    block.into("`for`", IN_LOOP, index=each.variable.text),
                    report,
                    home,
                )
            case ast.If(then=then, otherwise=otherwise):
                for number, body in enumerate((then, otherwise)):
                    _declare_all(
                        body,
                        scope,
                        block.into("`if`", IN_BRANCH, branch=(id(statement), number)),
                        report,
                        home,
                    )
            case _:
                _declare_one(statement, scope, block, report)


def _declare_one(statement: ast.Statement, scope: Scope, block: Block, report: Report) -> None:
    immediate = isinstance(statement, ast.Transition) and statement.distribution is None
    used = statement if isinstance(statement, ast.Use) else None
    formula = statement.definition if isinstance(statement, ast.Formula) else None
    declared = formula or statement
    function = declared if isinstance(declared, ast.Param) and declared.formals else None
    for kind, name, index in _declarations(statement):
        missing = [
            i
            for i in block.indices
            if not any(isinstance(n, ast.Expr) and _reads(n, i) for n in index)
        ]
        if missing:
            example = f"{quoted(name.text)}[{', '.join(block.indices)}]"
            message = f"{kind} {quoted(name.text)} would be declared once for every {missing[0]}"
            report.error("E0235", message, name.span, help=f"write {example}")
        if index and not block.indices and not any(isinstance(n, ast.Range) for n in index):
            text = " ".join(name.span.source.text[name.span.end : index[-1].span.end].split()) + "]"
            example = f"{quoted(name.text)}[i in 1..{index[0].span.text}]"
            report.error(
                "E0235",
                f"{quoted(name.text)}{text} has no index range",
                name.span,
                help=f"an array is written {example}",
            )
        symbol = Symbol(
            kind,
            name,
            statement.span.end,
            immediate,
            len(index),
            block.branches,
            used,
            scope.order,
            function,
            formula,
        )
        _add(scope, symbol, report)


def _reads(node: ast.Expr, name: str) -> bool:
    return (isinstance(node, ast.Name) and node.text == name) or any(
        _reads(c, name) for c in ast.children(node)
    )


def _report_misplaced(statement: ast.Statement, block: Block, report: Report) -> None:
    word = statement.span.text.split(maxsplit=1)[0]
    results = isinstance(statement, ast.Measure | ast.Expect | ast.Property)
    help = (
        "refer to an instance from outside: throughput(w[1].t)"
        if results
        else "write it outside the braces"
    )
    if word == "let":
        help += "; only a `let` that depends on the marking may stand directly in a component"
    report.error("E0233", f"`{word}` is not allowed in {block.outer}", statement.span, help=help)


def _add_component(component: Component, scope: Scope, report: Report) -> None:
    earlier = scope.components.setdefault(component.name, component)
    if earlier is not component:
        name = component.statement.name
        notes = [f"first in line {_line(earlier.statement.name)}"]
        report.error(
            "E0202", f"component {quoted(name.text)} is declared twice", name.span, notes=notes
        )


def _check_link_names(scope: Scope, report: Report) -> None:
    """Report links and transitions that share a name."""
    for shared in sorted(scope.links.keys() & scope.transitions.keys()):
        later = max(scope.links[shared], scope.transitions[shared], key=lambda s: s.name.span.start)
        message = f"a link and a transition are both called {quoted(shared)}"
        report.error(
            "E0202",
            message,
            later.name.span,
            help=f"utilisation({quoted(shared)}) could mean either: rename one of them",
        )


def _declarations(statement: ast.Statement) -> list[tuple[Kind, ast.Name, ast.Index]]:
    match statement:
        case ast.Param(name=name, index=index):
            return [(Kind.PARAM, name, index)]
        case ast.Formula(definition=definition):
            return [(Kind.FORMULA, definition.name, definition.index)]
        case ast.Dist(name=name, index=index):
            return [(Kind.DIST, name, index)]
        case ast.Measure(name=name, index=index):
            return [(Kind.MEASURE, name, index)]
        case ast.Link(name=name, index=index):
            return [(Kind.LINK, name, index)]
        case ast.Property(name=name):
            return [(Kind.PROPERTY, name, ())]
        case ast.Transition(name=name, index=index):
            return [(Kind.TRANSITION, name, index)]
        case ast.Use(name=name, index=index):
            return [(Kind.INSTANCE, name, index)]
        case ast.Places(items=items):
            return [(Kind.PLACE, item.name, item.index) for item in items]
    return []


def _add(scope: Scope, symbol: Symbol, report: Report) -> None:
    name = symbol.name
    if symbol.kind in VALUES and is_reserved_unit(name.text):
        report.error(
            "E0203",
            f"a {symbol.kind} cannot be called {quoted(name.text)}: in an expression that is "
            "always the unit",
            name.span,
            help="choose another name; places, transitions and links may be called so",
        )
    if symbol.function and name.text in (*FUNCTIONS, *MEASURES, *COMBINATORS, *FAMILIES):
        message = f"{name.text} is a built-in function"
        report.error("E0203", message, name.span, help="choose another name")
    if symbol.formula and name.text in (STALENESS, DISCARDED):
        message = f"a formula cannot be called {name.text}, which refers to gradients in measures"
        report.error("E0203", message, name.span, help="choose another name")
    space = scope.space(symbol.kind)
    earlier = space.setdefault(name.text, symbol)
    if earlier is not symbol and not _exclusive(earlier, symbol):
        also = "" if earlier.kind is symbol.kind else f", first as a {earlier.kind}"
        file = earlier.name.span.source
        notes = [
            f"first in line {_line(earlier.name)}"
            + ("" if file is name.span.source else f" of {file.name}")
        ]
        report.error(
            "E0202",
            f"{symbol.kind} {quoted(name.text)} is declared twice{also}",
            name.span,
            notes=notes,
        )


def _exclusive(one: Symbol, other: Symbol) -> bool:
    """Return whether two compatible declarations are in opposite branches of an ``if``."""
    apart = any(a == c and b != d for a, b in one.branches for c, d in other.branches)
    return (
        apart
        and (one.kind, one.rank, one.immediate) == (other.kind, other.rank, other.immediate)
        and _same_component(one, other)
    )


def _same_component(one: Symbol, other: Symbol) -> bool:
    names = [
        (s.use.library and s.use.library.text, s.use.component.text) if s.use else None
        for s in (one, other)
    ]
    return names[0] == names[1]


def _line(name: ast.Name) -> int:
    return name.span.source.text.count("\n", 0, name.span.start) + 1
