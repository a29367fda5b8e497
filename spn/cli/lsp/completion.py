"""Code completion. It uses only the tokens before the cursor, so the statement need not parse."""

from collections.abc import Iterable, Mapping

from spn.cli.lsp import help
from spn.cli.lsp.analysis import Analysis
from spn.cli.lsp.hover import declaration
from spn.cli.lsp.names import Region, Space, Symbol
from spn.core.expr.units import PERCENT
from spn.core.immutable import immutable
from spn.lang.joint import TABLE
from spn.lang.syntax import ast
from spn.lang.syntax.keywords import AFTER_ARCS, FATES, RESERVED, quote_identifier
from spn.lang.syntax.scan import Tok, begins_statement, depth_after, tokens
lazy from spn.core.distributions.families import FAMILIES
lazy from spn.core.distributions.percentiles import USUAL

TRANSITIONS = ("timed", "immediate", "join")


@immutable()
class Proposal:
    """A completion item.

    ``kind`` is a symbol kind, or keyword, function, distribution, unit or type.
    """

    label: str
    kind: str
    detail: str = ""
    documentation: str = ""


@immutable()
class _Cursor:
    """The tokens of the statement before the cursor, without the word being typed."""

    before: list[Tok]
    region: Region
    analysis: Analysis

    @property
    def keyword(self) -> str:
        return self.before[0].text if self.before else ""

    @property
    def last(self) -> Tok:
        return self.before[-1]

    @property
    def complete(self) -> bool:
        """Whether the last token ends a value or name, so that an operator or clause may follow."""
        return (
            self.last.kind in ("name", "number", "text")
            or self.last.text in (")", "]", PERCENT)
            or (
                self.last.kind == "word"
                and self.last.text not in RESERVED | AFTER_ARCS
                and len(self.before) > 1
            )
        )

    def words(self) -> list[str]:
        return [t.text for t in self.before]

    def depth(self) -> int:
        depth = 0
        for token in self.before:
            depth = depth_after(token, depth)
        return depth


def complete(analysis: Analysis, offset: int) -> list[Proposal]:
    """Return the distinct completion items at a character offset."""
    text = analysis.source.text
    start = offset
    while start > 0 and (text[start - 1].isalnum() or text[start - 1] == "_"):
        start -= 1
    before = [t for t in tokens(text[:start], 0) if t.kind != "end"]
    if before and before[-1].kind == "open":  # in a comment, a text or a name in backquotes
        return []
    line = text[text.rfind("\n", 0, start) + 1 : start]
    if "//" in line and not any(t.end > start - 1 for t in before[-1:]):
        return []
    cursor = _Cursor(_statement(before), analysis.names.region_at(offset), analysis)
    by_label = {p.label: p for p in reversed(_proposals(cursor))}
    return list(reversed(by_label.values()))


def _statement(before: list[Tok]) -> list[Tok]:
    """Return the tokens of the last statement, or none directly after a brace."""
    depth = 0
    start = len(before)
    for at, token in enumerate(before):
        if token.text in "{}" and token.kind == "mark":
            start = len(before) if at == len(before) - 1 else start
            depth = 0
        elif begins_statement(token, depth):
            start = at
        depth = depth_after(token, depth)
    if before and before[-1].kind == "mark" and before[-1].text in "{}":
        return []
    return before[start:]


def _proposals(cursor: _Cursor) -> list[Proposal]:
    if not cursor.before:
        return _keywords(help.STATEMENTS)
    last = cursor.last
    keyword = cursor.keyword
    if last.text == "." and last.kind == "mark":
        return _members(cursor)
    if last.kind == "number":
        return _propose_words(help.UNIT_HELP, "unit") + (
            _after(cursor) if cursor.depth() == 0 else []
        )
    if last.text in ("#", "?", "!") and last.kind == "mark":
        return _names(cursor, Space.PLACE)
    if (
        last.text == "("
        and len(cursor.before) > 1
        and (inside := _inside_call(cursor, cursor.before[-2].text)) is not None
    ):
        return inside
    if keyword in TRANSITIONS:
        return _complete_transition(cursor)
    if keyword == "place" and last.text == "order" and len(cursor.before) > 2:
        return _keywords(help.ORDERS)
    return _COMPLETERS.get(keyword, _expression)(cursor)


def _complete_transition(cursor: _Cursor) -> list[Proposal]:
    words = cursor.words()
    last = cursor.last.text
    if ":" not in words:
        return _names(cursor, Space.TRANSITION) if cursor.keyword == "join" else []
    clause = next((w for w in reversed(words) if w in AFTER_ARCS or w in (":", "->", "~")), "")
    outermost = cursor.depth() == 0
    if words[-2:] == ["clock", "of"]:
        return _names(cursor, Space.TRANSITION)
    if (clause == "memory" or clause in FATES) and last in ("in", ",", *FATES):
        return _names(cursor, Space.PLACE)
    if outermost and cursor.complete and clause not in (":",):
        kept_in = _timer_words("in") if clause == "memory" and last in ("resume", "repeat") else []
        return (
            kept_in
            + _clauses(cursor, clause)
            + ([] if clause == "->" and cursor.keyword == "timed" else _keywords(help.STATEMENTS))
        )
    match clause:
        case ":":
            return _inputs(cursor)
        case "->":
            return _names(cursor, Space.PLACE) + _values(cursor)
        case "~" if last == "~":
            return _distributions(cursor) + _timer_words("clock of")
        case "~":
            return _values(cursor) + _distributions(cursor)
        case "over":
            return _names(cursor, Space.LINK)
        case "resets":
            return _names(cursor, Space.TRANSITION)
        case "memory":
            return _keywords(help.MEMORIES)
        case "servers":
            return _keywords({"inf": "one clock for every enabling"}) + _values(cursor)
    return _values(cursor)


def _inputs(cursor: _Cursor) -> list[Proposal]:
    may_choose = cursor.keyword == "timed" and cursor.depth() == 0
    if cursor.last.text == "any":
        return _names(cursor, Space.PLACE)
    if cursor.complete:
        return _timer_words("or") if may_choose else []
    words = _keywords({"flush": help.CLAUSES["flush"]}) + (
        _timer_words("any") if may_choose else []
    )
    return _names(cursor, Space.PLACE) + words + _values(cursor)


def _timer_words(word: str) -> list[Proposal]:
    return _keywords({word: help.TIMERS[word]})


def _clauses(cursor: _Cursor, clause: str) -> list[Proposal]:
    choices = ("when", "priority", "weight", "resets", "keeps", "discards")
    used = set(cursor.words())
    allowed = (
        choices
        if cursor.keyword == "immediate" or clause == "->"
        else tuple(w for w in help.CLAUSES if w not in ("flush", "capacity", "order"))
    )
    return _keywords({w: help.CLAUSES[w] for w in allowed if w not in used})


def _after(cursor: _Cursor) -> list[Proposal]:
    """Propose the keywords that may follow a complete expression."""
    if cursor.keyword in TRANSITIONS:
        return _complete_transition(cursor)
    queries = ("at", "total over", "total until", "before")
    more = {"measure": queries, "expect": (*queries, "within", "where")}.get(cursor.keyword, ())
    keywords = {w: help.MEASURE_CLAUSES[w] for w in more}
    if more:
        keywords["over"] = help.CLAUSES["over"]
    if cursor.keyword == "place":
        keywords["capacity"] = help.CLAUSES["capacity"]
        keywords["order"] = help.CLAUSES["order"]
    return _keywords(keywords) + _keywords(help.STATEMENTS)


def _inside_call(cursor: _Cursor, function: str) -> list[Proposal] | None:
    match function:
        case "throughput":
            return _names(cursor, Space.TRANSITION)
        case "sojourn":
            return _names(cursor, Space.PLACE)
        case "utilisation":
            return _names(cursor, Space.TRANSITION) + _names(cursor, Space.LINK)
        case "P" | "E":
            waiting = {
                "time until": "until a condition holds for the first time",
                "time from": "from one transition to another",
                "longest time from": "the longest such time within a horizon",
            }
            return [*_keywords(waiting), *_markings(cursor), *_values(cursor)]
        case name if name in help.DISTRIBUTIONS and cursor.keyword in ("dist", *TRANSITIONS):
            return (
                _parameters_of(name)
                + (_distributions(cursor) if name in ("mix", "shift", "scale") else [])
                + _values(cursor)
            )
    return None


def _parameters_of(distribution: str) -> list[Proposal]:
    if (family := FAMILIES.get(distribution)) is None:
        return []
    fixed = (p.name for form in family.forms for p in form.parameters if not p.positional)
    named = dict.fromkeys([*fixed, *(USUAL if family.shapes else ())])
    return [Proposal(f"{name} = ", "parameter", f"of {distribution}") for name in named]


def _complete_param(cursor: _Cursor) -> list[Proposal]:
    if cursor.last.text == ":":
        return _propose_words(help.TYPES, "type")
    if ":" not in cursor.words():
        return []
    return _after(cursor) if cursor.complete and cursor.depth() == 0 else _values(cursor)


def _complete_component(cursor: _Cursor) -> list[Proposal]:
    if cursor.last.text == ":":
        return _propose_words({**help.FORMAL_TYPES, **help.TYPES}, "type")
    return _values(cursor) if cursor.last.text == "=" else []


def _complete_use(cursor: _Cursor) -> list[Proposal]:
    if len(cursor.before) == 1:
        return _names(cursor, Space.COMPONENT) + _names(cursor, Space.LIBRARY)
    if cursor.depth() == 0:
        return _keywords(help.STATEMENTS) if cursor.last.text in (")", "]") else []
    return [
        *_names(cursor, Space.PLACE),
        *_names(cursor, Space.LINK),
        *_names(cursor, Space.TRANSITION),
        *_values(cursor),
    ]


def _complete_dist(cursor: _Cursor) -> list[Proposal]:
    if "=" not in cursor.words():
        return []
    if cursor.complete and cursor.depth() == 0:
        return _after(cursor)
    return _distributions(cursor) + (_values(cursor) if cursor.depth() else [])


def _complete_property(cursor: _Cursor) -> list[Proposal]:
    if cursor.last.text == ":":
        return _keywords(help.CLAIMS)
    if ":" not in cursor.words():
        return []
    return (
        _after(cursor)
        if cursor.complete and cursor.depth() == 0
        else [*_markings(cursor), *_values(cursor)]
    )


def _complete_sweep(cursor: _Cursor) -> list[Proposal]:
    if cursor.last.text in ("sweep", ",") and cursor.depth() == 0:
        return _names(cursor, Space.VALUE, "parameter")
    return (
        _keywords({"in": "values"}) if cursor.complete and cursor.depth() == 0 else _values(cursor)
    )


def _complete_link(cursor: _Cursor) -> list[Proposal]:
    if cursor.last.text == "(":
        return _keywords({"capacity": help.CLAUSES["capacity"]})
    return _expression(cursor) if "(" in cursor.words() else []


def _complete_units(cursor: _Cursor) -> list[Proposal]:
    return (
        _keywords({"none": "bare numbers everywhere"})
        if len(cursor.before) == 1
        else _keywords(help.STATEMENTS)
    )


def _complete_measure(cursor: _Cursor) -> list[Proposal]:
    words = cursor.words()
    if cursor.keyword == "measure" and "=" not in words:
        return (
            _propose_words(help.UNIT_HELP, "unit") if cursor.last.text in ("in", "/", "*") else []
        )
    if "where" in words:
        return (
            _names(cursor, Space.VALUE, "parameter")
            if cursor.last.text in ("where", ",")
            else _values(cursor)
        )
    if cursor.complete and cursor.depth() == 0:
        return _after(cursor)
    if cursor.depth():
        return [*_markings(cursor), *_values(cursor), *_propose_words(help.MEASURES, "function")]
    return [*_propose_words(help.MEASURES, "function"), *_values(cursor)]


def _expression(cursor: _Cursor) -> list[Proposal]:
    if len(cursor.before) == 1 and cursor.keyword != "if":
        return []
    return _after(cursor) if cursor.complete and cursor.depth() == 0 else _values(cursor)


def _complete_accept(cursor: _Cursor) -> list[Proposal]:
    if cursor.last.text not in (":", ","):
        return _keywords(help.STATEMENTS) if ":" in cursor.words() else []
    return [*_names(cursor, Space.TRANSITION), *_names(cursor, Space.PLACE)]


_COMPLETERS = {
    "accept": _complete_accept,
    "param": _complete_param,
    "component": _complete_component,
    "use": _complete_use,
    "dist": _complete_dist,
    "property": _complete_property,
    "sweep": _complete_sweep,
    "link": _complete_link,
    "units": _complete_units,
    "measure": _complete_measure,
    "expect": _complete_measure,
    "for": _expression,
}


# --- lists ----------------------------------------------------------------------------------------


def _keywords(words: Mapping[str, str]) -> list[Proposal]:
    return [Proposal(w, "keyword", detail) for w, detail in words.items()]


def _propose_words(words: Mapping[str, str], kind: str) -> list[Proposal]:
    return [Proposal(w, kind, detail) for w, detail in words.items()]


def _propose_symbols(symbols: Iterable[Symbol], before: str = "") -> list[Proposal]:
    return [
        Proposal(before + quote_identifier(s.name), s.kind, declaration(s).split("\n")[0], s.doc)
        for s in symbols
    ]


def _names(cursor: _Cursor, space: Space, kind: str = "") -> list[Proposal]:
    symbols = [
        s for s in cursor.region.visible() if s.space is space and (not kind or s.kind == kind)
    ]
    instances = [
        s
        for s in cursor.region.visible()
        if s.space is Space.INSTANCE and space in (Space.PLACE, Space.TRANSITION, Space.LINK)
    ]
    return _propose_symbols([*symbols, *instances])


def _markings(cursor: _Cursor) -> list[Proposal]:
    return _propose_symbols((s for s in cursor.region.visible() if s.space is Space.PLACE), "#")


def _distributions(cursor: _Cursor) -> list[Proposal]:
    distributions = [
        s
        for s in cursor.region.visible()
        if s.space is Space.VALUE and (s.kind == "distribution" or _takes_distribution(s))
    ]
    return _propose_symbols(distributions) + _propose_words(help.DISTRIBUTIONS, "distribution")


def _columns(table: Symbol | None) -> list[Proposal]:
    """Propose the columns of an inline joint distribution."""
    distribution = (
        table.node.distribution if table is not None and isinstance(table.node, ast.Dist) else None
    )
    if not isinstance(distribution, ast.Call) or distribution.function.text != TABLE:
        return []
    return [
        Proposal(quote_identifier(a.name.text), "distribution", "column of a table")
        for a in distribution.arguments
        if a.name is not None and isinstance(a.value, ast.ListOf)
    ]


def _takes_distribution(symbol: Symbol) -> bool:
    return (
        isinstance(symbol.node, ast.Formal)
        and isinstance(symbol.node.type, ast.Name)
        and symbol.node.type.text == "dist"
    )


def _values(cursor: _Cursor) -> list[Proposal]:
    in_measure = cursor.keyword in ("measure", "expect")
    kinds = ("parameter", "formula", "component parameter", "index") + (
        ("measure",) if in_measure else ()
    )
    values = [
        s
        for s in cursor.region.visible()
        if s.space is Space.VALUE and s.kind in kinds and not _takes_distribution(s)
    ]
    return _propose_symbols(values) + _propose_words(help.FUNCTIONS, "function")


def _members(cursor: _Cursor) -> list[Proposal]:
    """Propose the members of the instance, library or table before a dot."""
    at = len(cursor.before) - 2
    depth = 0
    while at > 0 and (depth or cursor.before[at].text == "]"):
        depth += {"]": 1, "[": -1}.get(cursor.before[at].text, 0)
        at -= 1
    name = cursor.before[at].text.strip("`")
    names = cursor.analysis.names
    if cursor.keyword == "use" and name in names.libraries and at == 1:
        return _propose_symbols(
            s for s in names.libraries[name].region.visible() if s.space is Space.COMPONENT
        )
    instance = cursor.region.find(Space.INSTANCE, name)
    if instance is None or not isinstance(instance.node, ast.Use):
        return _columns(cursor.region.find(Space.VALUE, name))
    use = instance.node
    if use.library is None:
        where = names.inside
    elif use.library.text in names.libraries:
        where = names.libraries[use.library.text].inside
    else:
        where = {}
    inside = where.get(use.component.text)
    nodes = (Space.PLACE, Space.TRANSITION, Space.LINK, Space.INSTANCE)
    return (
        _propose_symbols(
            s
            for s in inside.names.values()
            if s.kind == "formula" or (s.space in nodes and s.kind != "component parameter")
        )
        if inside is not None
        else []
    )
