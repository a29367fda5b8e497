"""Rules for syntax errors in measures, expectations, properties and sweeps."""

from itertools import pairwise

from spn.core.errors import Diagnostic
from spn.core.source import Span
from spn.lang.syntax.errors.context import BRACKETS, ErrorContext
from spn.lang.syntax.keywords import CLAIMS
from spn.lang.syntax.scan import tokens


def diagnose_query(m: ErrorContext) -> Diagnostic | None:
    """Diagnose errors in properties, sweeps, measures and expectations."""
    rule = {
        "property": _of_property,
        "sweep": _of_sweep,
        "measure": _of_times,
        "expect": _of_times,
    }.get(m.keyword)
    return rule(m) if rule is not None else None


def diagnose_inner_window(m: ErrorContext) -> Diagnostic | None:
    """Diagnose ``E(time from a to b over 1 s..2 s)``."""
    words = [token.text for token in m.before]
    is_inside = ("time", "from") in pairwise(words) and words.count("(") > words.count(")")
    if m.token.text != "over" or not is_inside:
        return None
    message = "the window of a delay follows the closing parenthesis"
    return m.error("E0122", message, "write E(time from a to b) over 10 min..11 min")


def _of_property(m: ErrorContext) -> Diagnostic | None:
    if len(m.before) == 2 and "COLON" in m.expected:
        actual = f", not `{m.token.text}`" if m.token.text else ""
        help = f"property {m.last.text} : always #a <= 1, or live, bounded, deadlock_free …"
        return m.error("E0111", f"the name of a property must be followed by `:`{actual}", help)
    if m.last.text == ":" and len(m.before) == 3:
        help = "property NAME : always #a <= 1; claims are " + ", ".join(CLAIMS)
        return m.error(
            "E0122",
            "a property must begin with its kind",
            help,
            m.at(m.last) if m.at_boundary else None,
        )
    together = f"{m.last.text}_{m.token.text}"
    if m.last.kind == "word" and together in CLAIMS:
        return m.error("E0122", f"`{together}` is one word", f"write {together}", m.at(m.last))
    return None


def _of_sweep(m: ErrorContext) -> Diagnostic | None:
    if m.token.text in ("=", ":", "from", "over") and "IN" in m.expected:
        return m.error(
            "E0122",
            f"the values of a sweep follow `in`, not `{m.token.text}`",
            f"write {m.last.text} in 1..8",
        )
    if (m.token.kind == "number" or m.token.text == "{") and m.last.text in (",", "in"):
        return m.error(
            "E0122", "the values of a list must be in brackets", "for instance sweep n in [1, 2, 4]"
        )
    if m.last.text in ("step", "by"):  # read as a unit
        return m.error(
            "E0122",
            "a range goes in steps of 1",
            "list other values: sweep n in [1, 3, 5]",
            m.at(m.last),
        )
    if m.last.text == "to":
        return m.error(
            "E0122", "the ends of a range are joined by `..`", "write 1..8", m.at(m.last)
        )
    return None


def _of_times(m: ErrorContext) -> Diagnostic | None:
    word = m.token.text
    if m.token.kind == "word" and word in ("at", "over", "total"):
        return m.error(
            "E0122",
            f"`{word}` a time follows P(…), E(…) or throughput(…)",
            f"for instance P(#a > 1) {_TIMES[word]}",
        )
    if "_DOTS" in m.expected and any(t.text == "over" for t in m.before):
        return m.error(
            "E0122", "`over` takes the beginning and the end of a time", "write over 0 s..10 s"
        )
    if misplaced := _of_stopping_conditions(m):
        return misplaced
    if m.last.text == "total" and word != "over":
        return m.error(
            "E0122",
            "expected `over` or `until` after `total`",
            f"for instance throughput(t) {_TIMES['total']}",
        )
    if m.last.text in ("at", "over", "..") and "NUMBER" in m.expected and "IF" not in m.expected:
        where = m.at(m.last) if m.at_boundary else None
        return m.error(
            "E0122",
            "a time is a number with a unit, a name, or in parentheses",
            "write at 10 s, or at (2 * t)",
            where,
        )
    return _of_waiting(m) or _of_where(m)


_TIMES = {"at": "at 10 s", "over": "over 0 s..10 s", "total": "total over 0 s..10 s"}


def _of_stopping_conditions(m: ErrorContext) -> Diagnostic | None:
    """Diagnose malformed ``before`` and ``total until``."""
    words = [token.text for token in m.before]
    lacks_condition = "IF" in m.expected
    if m.token.text == "before" or (m.last.text == "before" and lacks_condition):
        message = "`before` stands between two conditions inside P(…)"
        return m.error("E0122", message, "write P(#won > 0 before #lost > 0)")
    example = "E(#queue) total until #queue == 0"
    if m.token.text == "until" and m.last.text == "total":
        message = "`total until` needs parentheses inside a larger expression"
        return m.error("E0122", message, f"write ({example})")
    if m.token.text == "until" and "TOTAL" in m.expected:
        return m.error("E0122", "`until` needs `total` before it", f"write {example}")
    if words[-2:] == ["total", "until"]:
        message = "expected a condition after `total until`"
        return m.error("E0122", message, f"write {example}", m.at(m.last))
    return None


def _of_waiting(m: ErrorContext) -> Diagnostic | None:
    """Diagnose malformed ``time until`` and ``time from ... to``."""
    if "TO" in m.expected:
        return m.error(
            "E0122", "`time from` a transition needs `to` another", "write E(time from t1 to t2)"
        )
    texts = [t.text for t in (*m.before, m.token, *m.after)]
    if any(a in ("longest", "max") and b == "time" for a, b in pairwise(texts[-6:])):
        message = "the longest delay is a time, and needs E(…), P(…) or quantile(…)"
        return m.error("E0122", message, "write E(longest time from t1 to t2)")
    example = {"from": "from t1 to t2", "until": "until #a > 1"}.get(m.token.text)
    if m.last.text == "time" and example and "(" not in texts[: len(m.before)]:
        message = f"`time {m.token.text}` is random, and needs E(…), P(…) or quantile(…)"
        return m.error("E0122", message, f"write E(time {example})")
    if m.last.text == "time" and m.token.kind == "word" and not example:
        return m.error(
            "E0122",
            f"`time {m.token.text}` is not a valid query",
            "write E(time until #a > 1), or E(time from t1 to t2)",
        )
    if m.last.text == "until" and (len(m.before) < 2 or m.before[-2].text != "time"):
        return m.error(
            "E0122", "`until` needs `time` before it", "write E(time until #a > 1)", m.at(m.last)
        )
    if m.last.text == "until" and m.token.text == ")":
        return m.error(
            "E0122",
            "expected a condition after `time until`",
            "write E(time until #a > 1)",
            m.at(m.last),
        )
    return None


def _of_where(m: ErrorContext) -> Diagnostic | None:
    after = any(t.text == "where" for t in m.before)
    if m.keyword != "expect" or not (after or m.token.text in ("if", "when", "with")):
        return None
    if m.token.text == "within":
        return m.error(
            "E0122", "`within` comes before `where`", "write expect x == 1 within 1 % where n = 3"
        )
    if not after:
        return m.error(
            "E0122",
            f"the values of parameters follow `where`, not `{m.token.text}`",
            "write where n = 3",
        )
    if "EQUAL" in m.expected or (m.token.text == "==" and m.before[-2].text in ("where", ",")):
        return m.error(
            "E0122",
            f"`where` gives a parameter its value by `=`, not by `{m.token.text}`",
            f"write where {m.last.text} = 3",
        )
    return None


def diagnose_conditional_measure(m: ErrorContext) -> Diagnostic | None:
    """Diagnose ``E(x | condition)`` and ``P(a | condition)``, where `|` needs a transition."""
    opened: list[int] = []
    for k, token in enumerate(m.before):
        if token.text == "(":
            opened.append(k)
        elif token.text == ")" and opened:
            opened.pop()
    if not opened or (kind := m.before[opened[-1] - 1].text) not in ("E", "P"):
        return None
    bar = next((t for t in m.before[opened[-1] :] if t.text == "|"), None)
    if bar is None:
        return None
    text = m.source.text
    depth = 1
    for token in tokens(text, bar.end):
        depth += BRACKETS.get(token.text, 0)
        if depth == 0:
            break
    condition = text[bar.end : token.start].strip()
    if depth or not condition or m.token.text == ",":
        return None
    value = text[m.before[opened[-1]].end : bar.start].strip()
    message, help = explain_condition(kind, value, condition)
    return m.error("E0122", message, help, Span(m.source, bar.start, token.start))


def explain_condition(kind: str, value: str, condition: str) -> tuple[str, str]:
    """Return the message and the help for ``E(value | condition)``, or for `kind` "P"."""
    message = f"`|` in {kind}(…) must be followed by a transition, not by a condition"
    if kind == "E":
        quotient = f"E(if({condition}, {value}, 0)) / P({condition})"
        return message, f"for a conditional mean, write `{quotient}`"
    both = " and ".join(f"({x})" if "or" in x.split() else x for x in (value, condition))
    return message, f"for a conditional probability, write `P({both}) / P({condition})`"


def diagnose_expectation(m: ErrorContext) -> Diagnostic | None:
    """Diagnose an expectation that compares nothing."""
    if m.keyword == "expect" and m.at_boundary and "COMPARE" in m.expected:
        return m.error(
            "E0115",
            "an expectation must be a comparison",
            "expect x == 2.5/s within 1 %, or expect x < 3/s",
        )
    return None
