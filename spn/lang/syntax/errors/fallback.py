"""The last rules for syntax errors, which say in words what the parser expected."""

from spn.core.errors import Diagnostic
from spn.core.source import Span
from spn.lang.syntax.errors.context import ErrorContext
from spn.lang.syntax.keywords import AFTER_ARCS, STATEMENTS


def diagnose_early_end(m: ErrorContext) -> Diagnostic | None:
    """Diagnose an incomplete statement."""
    if not m.at_boundary or not m.before or (m.token.kind == "word" and not m.token.first):
        return None
    return m.error(
        "E0118",
        f"the statement ends too early: expected {_describe_expected(m.expected)}",
        'write require CONDITION : "message if it fails"' if m.keyword == "require" else "",
        Span(m.source, m.last.end, m.last.end),
    )


def diagnose_any(m: ErrorContext) -> Diagnostic:
    """Diagnose any error by the unexpected token."""
    if not m.token.text:
        actual = "the end"
    elif m.token.text.isprintable():
        actual = f"`{m.token.text}`"
    else:
        actual = _code(m.token.text)
    return m.error("E0101", f"unexpected {actual}: expected {_describe_expected(m.expected)}")


def _code(text: str) -> str:
    return f"character U+{ord(text[0]):04X}"


MAX_EXPECTED = 5  # A longer list of tokens does not help to find the mistake.
_EXPRESSION = frozenset({"NUMBER", "IF", "TRUE"})
_TERMINAL_NAMES = {
    "NAME": "a name",
    "NUMBER": "a number",
    "COMPARE": "a comparison",
    "_ARROW": "->",
    "_DOTS": "..",
    "COLON": ":",
    "EQUAL": "=",
    "COMMA": ",",
    "TILDE": "~",
    "LPAR": "(",
    "RPAR": ")",
    "RSQB": "]",
    "LSQB": "[",
    "TIME_UNTIL": "`time until`",
    "TIME_FROM": "`time from`",
    "MEASURED": "P(…)",
    "CLOCK_OF": "`clock of`",
    "FATE": "`discards`",
    "LBRACE": "{",
    "RBRACE": "}",
    "DOT": ".",
    "STRING": "a text in double quotes",
    "STAR": "*",
    "VBAR": "|",
    "QMARK": "?",
    "BANG": "!",
    "HASH": "#",
}
_OPERATORS = frozenset({"SIGN", "STAR", "TIMES", "CIRCUMFLEX", "OR", "AND", "PERCENT", "COMPARE"})


def _describe_expected(expected: frozenset[str]) -> str:
    """Describe the expected terminals in words."""
    if expected >= _EXPRESSION:
        return "an expression"
    names = [
        n
        for n in expected
        if n not in _OPERATORS
        and n.lower() not in STATEMENTS
        and n not in ("ACCEPT", "$END", "COMMENT", "SPACE")
    ]
    clauses = [n for n in names if n.lower() in AFTER_ARCS or n == "FATE"]
    if len(clauses) > 3:
        names = [n for n in names if n not in clauses]
    parts = sorted(
        {_describe_terminal(n) for n in names}, key=lambda s: (not s.startswith("a "), s)
    )
    if len(parts) > MAX_EXPECTED:
        # After an operand, the parser lists whatever can follow an expression in any statement.
        if expected & _OPERATORS:
            return "an operator or the end of the expression"
        parts[MAX_EXPECTED - 1 :] = ["another part of this statement"]
    elif len(clauses) > 3:
        parts.append("a clause such as `servers`")
    if expected & _OPERATORS:
        parts.append("an operator")
    if "PLACE" in expected or not parts:
        parts.append("the next statement")
    return ", ".join(parts[:-1]) + (" or " if len(parts) > 1 else "") + parts[-1]


def _describe_terminal(terminal: str) -> str:
    called = _TERMINAL_NAMES.get(terminal, terminal.lower())
    return called if called.startswith("a ") else f"`{called}`"
