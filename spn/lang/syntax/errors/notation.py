"""Rules for syntax errors in punctuation, operators, numbers and calls."""

from itertools import pairwise

from spn.core.errors import Diagnostic
from spn.core.expr.units import UNITS
from spn.core.source import Span
from spn.lang.syntax.errors.context import (
    BRACKETS,
    DISTRIBUTION_WORDS,
    DISTRIBUTIONS,
    ErrorContext,
    in_arcs,
)
from spn.lang.syntax.keywords import AFTER_ARCS, RESERVED
from spn.lang.syntax.scan import Tok, open_braces, tokens


def diagnose_unclosed_text(m: ErrorContext) -> Diagnostic | None:
    """Diagnose a comment, text or quoted name without an end."""
    if m.token.kind != "open":
        return None
    what = {"/": ("comment", "*/"), '"': ("text", '"'), "`": ("name in backquotes", "`")}[
        m.token.text[0]
    ]
    span = Span(m.source, m.token.start, m.token.start + (2 if m.token.text[0] == "/" else 1))
    return m.error("E0105", f"this {what[0]} is never closed", f"close it with {what[1]}", span)


def diagnose_unclosed_bracket(m: ErrorContext) -> Diagnostic | None:
    """Diagnose a bracket without its partner."""
    stack: list[Tok] = []
    for token in m.before:
        if token.kind == "mark" and token.text in "([{":
            stack.append(token)
        elif token.kind == "mark" and token.text in ")]}" and stack:
            stack.pop()
    if stack and (
        m.token.kind == "end"
        or (m.at_boundary and (m.token.first or m.token.text in AFTER_ARCS))
        or m.token.text in ("{", "->", "~")
    ):
        closing = {"(": ")", "[": "]", "{": "}"}[stack[-1].text]
        return m.error(
            "E0105",
            f"this `{stack[-1].text}` is never closed",
            f"close it with `{closing}`",
            m.at(stack[-1]),
        )
    braces = open_braces(m.source.text, m.token.start)
    if m.token.kind == "end" and braces and "RBRACE" in m.expected:
        return m.error(
            "E0105",
            "this `{` is never closed",
            "close it with `}`",
            Span(m.source, braces[-1].start, braces[-1].start + 1),
        )
    if (
        not stack
        and m.token.kind == "mark"
        and m.token.text in ")]}"
        and not (m.token.text == "}" and braces)
    ):
        return m.error("E0105", f"unmatched `{m.token.text}`", "remove it")
    return None


def diagnose_marks(m: ErrorContext) -> Diagnostic | None:
    """Diagnose operators from other languages and look-alike characters."""
    text = m.source.text
    for wrong, right in _SPELLINGS.items():
        for start in (m.token.start, m.last.start):
            if text.startswith(wrong, start) and start + len(wrong) > m.token.start:
                span = Span(m.source, start, start + len(wrong))
                return m.error(
                    "E0101", f"`{wrong}` is written `{right}` here", f"write {right}", span
                )
    if m.token.text == "!" and "NOT" in m.expected:
        return m.error("E0101", "`!` is written `not` in expressions", "write not")
    if m.token.text == "?" and "COMPARE" in m.expected:
        return m.error(
            "E0101", "a choice is written if(condition, a, b)", "for instance if(n > 1, 2 s, 1 s)"
        )
    if m.token.text == "%" and "COMPARE" in m.expected:
        return m.error(
            "E0101", "`%` is a unit, 0.01, and follows a number", "the remainder is `mod`"
        )
    return None


_SPELLINGS = {
    "&&": "and",
    "||": "or",
    "**": "^",
    "<>": "!=",
    "=>": ">=",
    "=<": "<=",
    ":=": "=",
    "===": "==",
    "≤": "<=",
    "≥": ">=",
    "≠": "!=",
    "→": "->",
    "⟶": "->",
    "×": "*",
    "·": "*",
    "−": "-",
    "–": "-",
    "∞": "inf",
    "'": '"',
    "“": '"',
    "”": '"',
}


def diagnose_conditional(m: ErrorContext) -> Diagnostic | None:
    """Diagnose ``if … then … else …`` in an expression, and ``if(…)`` without both values."""
    word = _find_conditional(m)
    if word is None:
        return None
    message = "a conditional is written `if(condition, a, b)`"
    return m.error("E0101", message, "for instance if(n > 1, 2 s, 1 s)", m.at(word))


def _find_conditional(m: ErrorContext) -> Tok | None:
    """Return the ``if`` of an expression that lacks its parenthesis or a comma at the error."""
    if m.last.text == "if" and m.expected == {"LPAR"}:
        # At the start of a line, it may begin a block after an incomplete statement.
        words = (t.text for t in tokens(m.source.text, m.last.end))
        is_block = m.last.first and next((x for x in words if x in ("{", "then")), "") == "{"
        return None if is_block else m.last
    opened: list[Tok] = []  # the token before each open bracket
    for previous, token in pairwise(m.before):
        if token.text in ("(", "["):
            opened.append(previous)
        elif token.text in (")", "]") and opened:
            opened.pop()
    # After a number, `then` is read as a unit.
    ends_argument = m.token.text in (")", "then", "else") or m.last.text == "then"
    is_inside = opened and opened[-1].text == "if" and opened[-1] is not m.before[0]
    return opened[-1] if is_inside and "COMMA" in m.expected and ends_argument else None


def diagnose_unit_after_expression(m: ErrorContext) -> Diagnostic | None:
    """Diagnose a unit that follows something other than a number, as in ``2 * (6 - crew) h``."""
    if m.token.text not in UNITS or m.token.first or "CIRCUMFLEX" not in m.expected:
        return None
    if m.last.text in UNITS or m.keyword == "place" or in_arcs(m):
        return None
    unit = m.token.text
    if m.after[1:] and m.after[0].text == "/" and m.after[1].text in UNITS:
        unit += f"/{m.after[1].text}"
    # The expression begins after the last separator or open bracket on its own level.
    start = m.token.start
    depth = 0
    is_sum = False
    for token in reversed(m.before[1:]):
        depth += BRACKETS.get(token.text, 0)
        if depth > 0 or (depth == 0 and token.text in _BEFORE_EXPRESSIONS):
            break
        is_sum |= depth == 0 and token.text in ("+", "-")
        start = token.start
    expression = m.source.text[start : m.last.end]
    # In `1 h + n h`, the unit belongs to the last term only.
    if is_sum and not any(t.text in UNITS for t in m.before if t.start >= start):
        expression = f"({expression})"
    return m.error(
        "E0101",
        f"the unit `{unit}` can only follow a number",
        f"multiply by the unit: write `{expression} * 1 {unit}`",
    )


_BEFORE_EXPRESSIONS = {
    "=",
    ",",
    ":",
    "~",
    "..",
    "in",
    "within",
    "==",
    "!=",
    "<",
    ">",
    "<=",
    ">=",
    *AFTER_ARCS,
}


def diagnose_semicolon(m: ErrorContext) -> Diagnostic | None:
    """Diagnose a semicolon after a statement."""
    return (
        m.error("E0101", "statements do not end with `;`", "remove it")
        if m.token.text == ";"
        else None
    )


def diagnose_comment(m: ErrorContext) -> Diagnostic | None:
    """Diagnose a comment that begins with ``#``."""
    if m.token.text != "#" or not m.token.first or "NUMBER" in m.expected:
        return None
    return m.error("E0101", "a comment begins with //", "`#p` is the marking of place p")


def diagnose_decimal(m: ErrorContext) -> Diagnostic | None:
    """Diagnose a decimal point without a digit on each side."""
    follows = m.after[0] if m.after else m.token
    if (
        m.token.text == "."
        and follows.kind == "number"
        and follows.start == m.token.end
        and "NUMBER" in m.expected
    ):
        return m.error("E0101", "a number needs a digit before the dot", f"write 0.{follows.text}")
    if m.token.text == "." and m.last.kind == "number" and m.last.end == m.token.start:
        return m.error("E0101", "a number needs a digit after the dot", f"write {m.last.text}.0")
    return None


def diagnose_comma(m: ErrorContext) -> Diagnostic | None:
    """Diagnose a trailing or missing comma."""
    if m.last.text == "," and (m.at_boundary or m.token.text in ("->", "~", ")", "]")):
        ends = m.token.is_statement_keyword or m.token.kind == "end"
        help = (
            "remove it: a statement begins with its keyword, without a comma"
            if ends
            else "remove it"
        )
        return m.error("E0109", "nothing follows this comma", help, m.at(m.last))
    if m.keyword == "place":
        return _comma_of_places(m)
    follows = m.after[0].text if m.after else ""
    names = m.token.kind in ("word", "name") and m.last.kind in ("word", "name")
    if (
        names
        and in_arcs(m)
        and m.token.text not in DISTRIBUTION_WORDS | RESERVED
        and (m.has("->") or follows in (",", "->", "*"))
    ):
        return m.error(
            "E0109",
            f"a comma is missing before {m.token.text}",
            f"arcs are listed as {m.last.text}, {m.token.text}",
        )
    return None


def _comma_of_places(m: ErrorContext) -> Diagnostic | None:
    if m.token.text == "=" and len(m.before) >= 4 and m.last.kind in ("word", "name"):
        return m.error(
            "E0109",
            f"a comma is missing before {m.last.text}",
            "places are listed as place a = 1, b = 2",
            m.at(m.last),
        )
    if (
        m.token.kind in ("word", "name")
        and m.token.text not in RESERVED
        and not m.token.first
        and len(m.before) >= 2
    ):
        two = (
            f", or, if it is one name, write `{m.last.text} {m.token.text}`"
            if m.last.kind == "word"
            else ""
        )
        return m.error(
            "E0109",
            f"a comma is missing before {m.token.text}",
            f"places are listed as place a, b{two}",
        )
    return None


def diagnose_call(m: ErrorContext) -> Diagnostic | None:
    """Diagnose malformed calls such as ``det 3`` and ``0.5 exp(...)``."""
    if m.token.kind == "number" and m.last.text in DISTRIBUTIONS:
        example = _EXAMPLES.get(m.last.text, f"{m.last.text}(…)")
        return m.error(
            "E0119",
            f"the parameters of {m.last.text} must be in parentheses",
            f"for instance {example}",
        )
    if (
        m.token.text == "("
        and m.last.kind == "word"
        and len(m.before) > 1
        and m.before[-2].kind == "number"
    ):
        help = "in mix(…) a colon: mix(0.9: d1, 0.1: d2)"
        return m.error(
            "E0119",
            f"expected an operator between {m.before[-2].text} and {m.last.text}",
            help,
            m.at(m.last),
        )
    return None


_EXAMPLES = {"exp": "exp(rate = 2/s) or exp(mean = 3 s)", "det": "det(3 s)"}


def diagnose_equals(m: ErrorContext) -> Diagnostic | None:
    """Diagnose a missing ``=``, or one used for comparison."""
    if m.token.text == "=" and "COMPARE" in m.expected:
        return m.error("E0114", "`=` is not a comparison", "to compare write ==")
    if (
        m.keyword in ("dist", "measure", "param")
        and "EQUAL" in m.expected
        and not m.has("=")
        and m.token.kind != "end"
        and not m.at_boundary
    ):
        return m.error(
            "E0114",
            f"`=` is missing, found `{m.token.text}`",
            f"{m.keyword} {m.before[1].text} = …" if len(m.before) > 1 else "",
        )
    return None


def diagnose_chain(m: ErrorContext) -> Diagnostic | None:
    """Diagnose chained comparisons, such as ``a < b < c``."""
    compared = any(t.kind == "mark" and t.text in _COMPARE for t in m.before)
    if m.token.kind == "mark" and m.token.text in _COMPARE and compared:
        return m.error("E0116", "comparisons do not chain", "write a < b and b < c")
    return None


_COMPARE = ("==", "!=", "<", ">", "<=", ">=")
