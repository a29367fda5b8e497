"""Rules for syntax errors in the arcs, distribution and clauses of a transition."""

from spn.core.errors import Diagnostic, closest_match
from spn.lang.syntax.errors.context import BEFORE_NAMES, DISTRIBUTION_WORDS, ErrorContext, in_arcs
from spn.lang.syntax.keywords import AFTER_ARCS, FATES, RESERVED, TIMED_ONLY, TRANSFER_ONLY


def diagnose_plus(m: ErrorContext) -> Diagnostic | None:
    """Diagnose arcs that are joined by ``+``."""
    if in_arcs(m) and m.token.text == "+":
        return m.error("E0109", "arcs are separated by commas, not by `+`", "write a, b -> c")
    return None


def diagnose_star(m: ErrorContext) -> Diagnostic | None:
    """Diagnose a multiplicity without ``*``."""
    if (
        in_arcs(m)
        and m.last.kind == "number"
        and m.token.kind in ("word", "name")
        and m.token.text not in RESERVED
    ):
        return m.error(
            "E0110",
            "expected * between a multiplicity and its place",
            f"write {m.last.text}*{m.token.text}",
        )
    return None


def diagnose_alternative(m: ErrorContext) -> Diagnostic | None:
    """Diagnose an ``or`` among the outputs, or next to anything but plain input places."""
    if m.keyword == "timed" and m.token.text == "or" and any(t.text == "memory" for t in m.before):
        message = "the places after `in` are separated by commas"
        return m.error("E0101", message, "write memory resume in a, b")
    if m.keyword == "timed" and m.last.text == "clock" and m.before[-2].text == "~":
        return m.error("E0101", "`clock` needs `of`", f"write ~ clock of {m.token.text}")
    if in_arcs(m) and m.token.text == "|" and not m.has("->"):
        return m.error("E0101", "`|` does not choose between places", "write a or b")
    if not in_arcs(m) or "or" not in (m.token.text, m.last.text):
        return None
    if m.has("->"):
        help = "give the tokens a place of their own, and let immediate transitions with weights choose"
        return m.error("E0112", "`or` chooses among inputs, not among outputs", help)
    return m.error(
        "E0112",
        "`or` stands between places from which one token is taken",
        "write a or b, without a weight, `?`, `!` or `flush`; for a condition, write "
        "when #a > 0 or #b > 0",
    )


def diagnose_arrow(m: ErrorContext) -> Diagnostic | None:
    """Diagnose a missing or repeated ``->``."""
    if not in_arcs(m):
        return None
    if m.has("->"):
        return (
            m.error("E0108", "a transition has one `->`, from inputs to outputs", "remove it")
            if m.token.text == "->"
            else None
        )
    if (
        m.at_boundary
        or m.token.text in ("~", "=", ">", "-", "<")
        or (m.token.kind in ("word", "name") and m.last.text != ":")
    ):
        help = f"write {m.keyword} {m.before[1].text} : inputs -> outputs; either side may be empty"
        return m.error("E0108", "`->` is missing between inputs and outputs", help)
    return None


def diagnose_output(m: ErrorContext) -> Diagnostic | None:
    """Diagnose a test, inhibitor or flush arc among the outputs."""
    if in_arcs(m) and m.has("->") and m.token.text in ("?", "!", "flush"):
        what = {"?": "a test", "!": "an inhibitor", "flush": "a flush"}[m.token.text]
        return m.error("E0112", f"{what} arc is an input arc", "write it before `->`")
    return None


def diagnose_timeless(m: ErrorContext) -> Diagnostic | None:
    """Diagnose timing clauses on an immediate transition."""
    if m.keyword != "immediate" or not m.has("->"):
        return None
    if m.token.text == "~" or (m.token.text in DISTRIBUTION_WORDS and m.token.kind == "word"):
        return m.error(
            "E0113",
            "an immediate transition takes no time, so it has no distribution",
            "make it `timed`, or remove the distribution",
        )
    if m.token.kind == "word" and m.token.text in TIMED_ONLY | TRANSFER_ONLY | {"over"}:
        help = "make it `timed`, with a distribution after `~`"
        return m.error(
            "E0113", f"an immediate transition takes no time, so it has no `{m.token.text}`", help
        )
    return None


def diagnose_guard(m: ErrorContext) -> Diagnostic | None:
    """Diagnose a guard written with ``if`` instead of ``when``."""
    if (
        m.keyword == "if"
        and not m.before[0].first
        and "{" not in (m.token.text, *(t.text for t in m.before))
    ):
        start = m.before[0].start
        line = m.source.text[m.source.text.rfind("\n", 0, start) + 1 : start]
        if line.lstrip().startswith(("timed", "immediate")) and "->" in line:
            return m.error(
                "E0101",
                "the condition of a transition follows `when`",
                "write when",
                m.at(m.before[0]),
            )
    return None


def diagnose_clause(m: ErrorContext) -> Diagnostic | None:
    """Diagnose a misspelt clause, or one that precedes the distribution."""
    if (
        m.keyword not in ("timed", "immediate")
        or not m.has("->")
        or m.token.kind != "word"
        or m.token.first
    ):
        return None
    word = m.token.text
    if (
        m.keyword == "timed"
        and word in AFTER_ARCS
        and not m.has("~")
        and any(t.text == "~" for t in m.after)
    ):
        return m.error(
            "E0113",
            f"the distribution comes right after the arcs, before `{word}`",
            f"write ~ DISTRIBUTION {word} …",
        )
    if word in FATES:
        return m.error("E0101", f"`{word}` needs a place", f"write {word} PLACE")
    near = _CLAUSE_WORDS.get(word.casefold()) or closest_match(word, AFTER_ARCS)
    if (
        near
        and word not in RESERVED | AFTER_ARCS | DISTRIBUTION_WORDS
        and m.last.text not in (",", *BEFORE_NAMES)
    ):
        return m.error("E0101", f"`{word}` is not a transition clause", f"did you mean {near}?")
    return None


_CLAUSE_WORDS = {
    "prob": "weight",
    "probability": "weight",
    "guard": "when",
    "policy": "memory",
    "prio": "priority",
    "on": "over",
}


def diagnose_distribution(m: ErrorContext) -> Diagnostic | None:
    """Diagnose a missing distribution, or one without ``~``."""
    if m.keyword != "timed" or not m.has("->"):
        return None
    if m.has("~"):
        return (
            m.error(
                "E0113",
                "expected a distribution after `~`",
                "for instance ~ exp(rate = 2/s) or ~ det(3 s)",
            )
            if m.last.text == "~"
            else None
        )
    if m.token.text in ("=", ":", "@") and m.token.kind == "mark":
        return m.error(
            "E0113",
            f"the distribution of a transition follows `~`, not `{m.token.text}`",
            "for instance ~ exp(rate = 2/s)",
        )
    if m.token.text in DISTRIBUTION_WORDS:
        return m.error(
            "E0113",
            "the distribution of a timed transition follows `~`",
            "for instance ~ det(3 s) or ~ exp(rate = 2/s)",
        )
    if m.at_boundary:
        return m.error(
            "E0113",
            "a timed transition needs a distribution, after `~`",
            "for instance ~ exp(rate = 2/s); without one it is `immediate`",
        )
    return None
