"""Rules for syntax errors at the start of a declaration: its keyword, its name and what follows."""

from spn.core.distributions.percentiles import find_level
from spn.core.errors import Diagnostic, closest_match
from spn.core.expr.dimensions import NUMBER, TIME
from spn.core.expr.units import UNITS
from spn.core.source import Span
from spn.lang.syntax.errors.context import BEFORE_NAMES, ErrorContext
from spn.lang.syntax.keywords import RESERVED, STATEMENTS, TYPES
from spn.lang.syntax.scan import Tok, begins_statement, tokens

DECLARE_ONE = frozenset(
    {"param", "let", "dist", "link", "place", "timed", "immediate", "measure", "property"}
)


def _wants_name(m: ErrorContext) -> bool:
    """Return whether a name was expected at this position on the same line."""
    if not m.before or m.token.first:
        return False
    return m.last.text in BEFORE_NAMES or (
        "NAME" in m.expected and "NUMBER" not in m.expected and m.last.text != ","
    )


def diagnose_reserved_word(m: ErrorContext) -> Diagnostic | None:
    """Diagnose a reserved word in the place of a name."""
    word = m.token.text
    if m.token.kind != "word" or word not in RESERVED or not _wants_name(m):
        return None
    help = f"write `{word}` in backquotes, or choose another name"
    if word == "if" and m.source.text[m.token.start :].startswith("if("):
        help = "put a computed multiplicity in parentheses, as in (if(…))*place"
    return m.error("E0106", f"`{word}` is a reserved word, not a name", help)


def diagnose_odd_name(m: ErrorContext) -> Diagnostic | None:
    """Diagnose a declared name with punctuation or misplaced digits."""
    if (
        m.token.kind == "number"
        and m.last.text == "."
        and m.has("(")
        and find_level(m.before[-2].text)
    ):
        name = f"{m.before[-2].text}_{m.token.text}"
        return m.error("E0107", "the name of a percentile has no point", f"write {name}")
    if m.token.kind == "number" and _wants_name(m) and m.keyword in DECLARE_ONE:
        text = _run(m, m.token.start)
        return m.error(
            "E0107",
            f"`{text}` is not a valid name: it must begin with a letter",
            f"write it in backquotes: `{text}`",
        )
    if (
        not _just_declared(m)
        or m.token.first
        or not (m.token.kind == "number" or m.token.text in tuple("-.+/\\@$&'!?*"))
    ):
        return None
    text = _run(m, m.last.start)
    tokens = ""
    if m.token.kind == "number":
        text = f"{m.last.text} {m.token.text}"
        tokens = (
            f"; initial tokens are written {m.last.text} = {m.token.text}"
            if m.keyword == "place"
            else ""
        )
    span = Span(m.source, m.last.start, max(m.last.start + len(text), m.token.end))
    return m.error(
        "E0107",
        f"`{text}` is not a valid name",
        f"write it in backquotes: `{text}`{tokens}",
        span,
    )


def diagnose_two_words(m: ErrorContext) -> Diagnostic | None:
    """Diagnose a declared name with a space, as in ``param big jobs : count``."""
    declared = len(m.before) == 2 and m.keyword in DECLARE_ONE - {"place"} and m.last.kind == "word"
    follows = m.after[0].text if m.after else ""
    after_name = (":", "=", "(") if m.keyword == "link" else (":", "=")
    if (
        not declared
        or m.token.kind != "word"
        or m.token.first
        or m.token.text in RESERVED
        or follows not in after_name
    ):
        return None
    text = f"{m.last.text} {m.token.text}"
    if m.keyword in ("param", "let") and m.token.text in TYPES:
        return m.error(
            "E0111",
            f"the name of a parameter must be followed by `:`, not `{m.token.text}`",
            f"write {m.keyword} {m.last.text} : {m.token.text}",
        )
    help = f"write it in backquotes, `{text}`, or as {m.last.text}_{m.token.text}"
    return m.error(
        "E0107",
        f"`{text}` is not a valid name",
        help,
        Span(m.source, m.last.start, m.token.end),
    )


def _just_declared(m: ErrorContext) -> bool:
    """Return whether the previous token is the name being declared."""
    if len(m.before) < 2 or m.last.kind != "word":
        return False
    return m.before[-2].text in DECLARE_ONE or (m.keyword == "place" and m.before[-2].text == ",")


def _run(m: ErrorContext, start: int) -> str:
    """Return the text from ``start`` to the next space or delimiter."""
    end = start
    while (
        end < len(m.source.text)
        and not m.source.text[end].isspace()
        and m.source.text[end] not in ",=:~()[]{}`;"
    ):
        end += 1
    return m.source.text[start:end]


def diagnose_place_tokens(m: ErrorContext) -> Diagnostic | None:
    """Diagnose initial tokens without ``=``."""
    if m.keyword == "place" and m.token.text in ("(", ":") and len(m.before) >= 2:
        return m.error(
            "E0101", "the initial tokens of a place follow `=`", f"write place {m.last.text} = 3"
        )
    return None


def diagnose_capacity(m: ErrorContext) -> Diagnostic | None:
    """Diagnose the capacity of a link without parentheses."""
    if m.keyword == "link" and len(m.before) == 2 and "LPAR" in m.expected and not m.at_boundary:
        return m.error(
            "E0101",
            "the capacity of a link must be in parentheses",
            f"write link {m.last.text}(capacity = 10 Gbit/s)",
        )
    return None


def diagnose_colon(m: ErrorContext) -> Diagnostic | None:
    """Diagnose a missing colon after the name of a transition or parameter."""
    if m.keyword in ("timed", "immediate") and len(m.before) == 2 and "COLON" in m.expected:
        return m.error(
            "E0111",
            f"the name of a transition must be followed by `:`, not `{m.token.text}`"
            if m.token.text
            else "`:` is missing",
            f"{m.keyword} {m.last.text} : inputs -> outputs",
        )
    if m.keyword in ("param", "let") and "COLON" in m.expected and not m.has("="):
        declared = m.source.text[m.before[0].start : m.last.end]
        help = (
            f"write `{declared} : bool = …` for a condition; other types are count, number, "
            "probability, time, bytes, 1/s, bytes/s"
        )
        if m.token.text == "=" and (fitting := _infer_type(m)):
            help = f"write `{declared} : {fitting} = …`"
        return m.error("E0111", f"`{m.keyword}` needs a type after `:`", help)
    return None


def _infer_type(m: ErrorContext) -> str | None:
    """Return the type of the value after ``=``, if it is a product of numbers and units.

    The parser is in the middle of a file, so the value is read from its tokens.
    """
    words = []
    dimension = NUMBER
    exponent = 1  # of the next unit: -1 in a denominator
    enclosing = [1]  # the exponent of the whole value, and of each open parenthesis
    for token in tokens(m.source.text, m.token.end):
        if token.text in ("", "in") or begins_statement(token, 0):
            break
        words.append(token.text)
        match token.text:
            case "true" | "false":
                return "bool"
            case "*":
                exponent = enclosing[-1]
            case "/":
                exponent = -enclosing[-1]
            case "(":
                enclosing.append(exponent)
            case ")" if len(enclosing) > 1:
                enclosing.pop()
            case unit if unit in UNITS:
                dimension *= UNITS[unit][0] ** exponent
            case _ if token.kind != "number":
                return None
    if "".join(words).isdigit():
        return "count"
    return "time" if dimension == TIME else str(dimension)


def diagnose_statement(m: ErrorContext) -> Diagnostic | None:
    """Diagnose an unknown statement keyword, possibly already parsed as a unit or place."""
    if (
        m.token.kind == "word"
        and m.token.text not in RESERVED
        and {"PLACE", "TIMED"} <= m.expected
        and (m.token.first or not m.before)
    ):
        return _no_statement(m, m.token, closest_match(m.token.text, STATEMENTS))
    near = closest_match(m.last.text, STATEMENTS)
    if (
        m.last.kind == "word"
        and m.last.first
        and len(m.before) > 1
        and (near or m.last.text in _STATEMENT_WORDS)
    ):
        return _no_statement(m, m.last, near)
    return None


def _no_statement(m: ErrorContext, word: Tok, near: str | None) -> Diagnostic:
    near = _STATEMENT_WORDS.get(word.text.casefold()) or near
    help = (
        f"did you mean {near}?"
        if near
        else f"statements begin with {', '.join(sorted(STATEMENTS))}"
    )
    return m.error("E0117", f"`{word.text}` is not a statement keyword", help, m.at(word))


_STATEMENT_WORDS = {
    **dict.fromkeys(
        ("accept", "allow", "ignore"), "`accept CODE : NAME`, as in `accept W0310 : beat`"
    ),
    "transition": "timed or immediate",
    "trans": "timed or immediate",
    "var": "param",
    "const": "param",
    **dict.fromkeys(("formula", "label"), "let, as in `let down : bool = #up < 2`"),
    "parameter": "param",
    "arc": "an arc in `timed t : a -> b`",
    "distribution": "dist",
    "assert": "expect",
    "reward": "measure",
    "exponential": "timed",
    "inhibitor": "`!p` among the inputs of a transition",
}
