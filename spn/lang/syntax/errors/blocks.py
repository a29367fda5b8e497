"""Rules for syntax errors in components, imports, loops, branches and indices."""

from spn.core.errors import Diagnostic
from spn.lang.syntax.errors.context import ErrorContext


def diagnose_block(m: ErrorContext) -> Diagnostic | None:
    """Diagnose errors in components, imports, loops and conditionals."""
    rule = {
        "component": _of_component,
        "use": _of_use,
        "for": _of_for,
        "if": _of_if,
        "else": _of_if,
        "import": _of_import,
    }.get(m.keyword)
    if m.token.text == "else" and m.keyword != "else":
        return m.error(
            "E0121", "`else` follows the closing brace of an `if`", "if n > 1 { … } else { … }"
        )
    if rule is not None and not any(t.text == "{" for t in m.before):
        return rule(m)
    return _of_index(m)


def _of_component(m: ErrorContext) -> Diagnostic | None:
    kinds = "kinds are place, link, transition, dist, and the types of a param"
    if (
        m.token.kind == "word"
        and m.token.text in ("place", "link", "dist")
        and m.last.text in ("(", ",")
    ):
        name = m.after[0].text if m.after else "x"
        return m.error(
            "E0121", "the kind of a parameter follows its name", f"write {name} : {m.token.text}"
        )
    if m.token.text in (",", ")", "=") and m.last.text not in (",", "(") and "COLON" in m.expected:
        return m.error(
            "E0121",
            f"parameter {m.last.text} has no kind",
            f"write {m.last.text} : place; {kinds}",
            m.at(m.last),
        )
    return _braces(m, f"component {_name(m)}(…) {{ … }}")


def _of_use(m: ErrorContext) -> Diagnostic | None:
    if m.token.text == "(" and len(m.before) == 2:
        return m.error("E0121", "an instance needs a name", f"write use {m.last.text} w(…)")
    return _of_index(m)


def _of_for(m: ErrorContext) -> Diagnostic | None:
    if m.token.text == "(" and len(m.before) == 1:
        return m.error("E0121", "`for` has no parentheses", "write for i in 1..n { … }")
    if len(m.before) == 2:
        return m.error(
            "E0121",
            "expected `in` after the loop index",
            f"write for {m.last.text} in 1..n {{ … }}",
        )
    if "_DOTS" in m.expected:
        return m.error(
            "E0121", "the ends of a range are joined by `..`", "write 1..n; both ends are included"
        )
    return _braces(m, "for i in 1..n { … }")


def _of_if(m: ErrorContext) -> Diagnostic | None:
    return _braces(m, "else { … }" if m.keyword == "else" else "if n > 1 { … } else { … }")


def _of_import(m: ErrorContext) -> Diagnostic | None:
    if len(m.before) == 1:
        return m.error(
            "E0121", "the file of an import must be in double quotes", 'import "lib.spn" as L'
        )
    return m.error("E0121", "an import needs a name after `as`", f"import {m.before[1].text} as L")


def _of_index(m: ErrorContext) -> Diagnostic | None:
    opened = next((i for i in range(len(m.before) - 1, 0, -1) if m.before[i].text in "[]"), 0)
    name = m.before[opened - 1].text if opened and m.before[opened].text == "[" else ""
    if m.token.text == ".." and name:
        low = " ".join(t.text for t in m.before[opened + 1 :])
        high = m.after[0].text if m.after and m.after[0].kind != "end" else "n"
        return m.error(
            "E0121", "an index range needs a variable", f"write {name}[i in {low}..{high}]"
        )
    if m.token.text == "]" and m.last.text == "[":
        return m.error(
            "E0121", "an index is missing", f"write {name}[1], or {name}[*] for all of them"
        )
    if m.token.text == "*" and m.last.text == "." and len(m.before) > 1:
        return m.error(
            "E0121", "all instances are written with [*]", f"write {m.before[-2].text}[*].…"
        )
    return None


def _braces(m: ErrorContext, example: str) -> Diagnostic | None:
    if "LBRACE" not in m.expected or not (
        m.at_boundary or m.token.text == ":" or m.token.kind in ("word", "name")
    ):
        return None
    return m.error(
        "E0121", f"the statements of `{m.keyword}` must be in braces", f"write {example}"
    )


def _name(m: ErrorContext) -> str:
    return m.before[1].text if len(m.before) > 1 else "NAME"
