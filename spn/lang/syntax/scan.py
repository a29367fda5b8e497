"""Error-tolerant scanner for syntax error messages and recovery."""

import re
from collections.abc import Iterator

from spn.core.immutable import immutable
from spn.lang.syntax.keywords import ACCEPT, CONTINUED, STATEMENTS

_TOKEN = re.compile(
    r"""(?P<skip>\s+|//[^\n]*|/\*[\s\S]*?\*/)
    |(?P<name>`[^`\n]+`)
    |(?P<text>"[^"\n]*")
    |(?P<number>\d+(?:\.\d+)?(?:[eE][+-]?\d+)?)
    |(?P<word>[^\W\d]\w*)
    |(?P<open>/\*[\s\S]*|"[^\n]*|`[^\n]*)
    |(?P<mark>->|\.\.|==|!=|<=|>=|[\s\S])""",
    re.VERBOSE,
)
_ACCEPT = re.compile(ACCEPT)


@immutable()
class Tok:
    """A token of kind name, text, number, word, mark, open (unterminated) or end."""

    kind: str
    text: str
    start: int
    first: bool = False  # on its line
    is_statement_keyword: bool = False

    @property
    def end(self) -> int:
        """The offset just after the last character."""
        return self.start + len(self.text)


def tokens(text: str, start: int) -> Iterator[Tok]:
    """Yield the tokens from an offset, followed by an ``end`` token."""
    fresh = (
        start == 0
        or text.rfind("\n", 0, start) + 1 == start
        or not text[text.rfind("\n", 0, start) + 1 : start].strip()
    )
    for match in _TOKEN.finditer(text, start):
        kind = match.lastgroup or "mark"
        if kind == "skip":
            fresh = fresh or "\n" in match.group()
            continue
        is_keyword = match.group() in STATEMENTS or bool(_ACCEPT.match(text, match.start()))
        yield Tok(kind, match.group(), match.start(), fresh, is_keyword)
        fresh = False
    yield Tok("end", "", len(text), True)


def begins_statement(token: Tok, depth: int) -> bool:
    """Return whether a token starts a statement; in brackets it must start a line."""
    if token.text == "if":  # in an expression too
        return token.first
    is_keyword = token.is_statement_keyword or token.text in CONTINUED
    return is_keyword and (depth == 0 or token.first)


def depth_after(token: Tok, depth: int) -> int:
    """Return the bracket depth after a token."""
    if token.kind == "mark" and token.text in "([":
        return depth + 1
    return max(0, depth - 1) if token.kind == "mark" and token.text in ")]" else depth


def next_statement(text: str, start: int) -> int | None:
    """Return the recovery point after an error: the next statement or a closing brace.

    Blocks that open after the error are skipped entirely.
    """
    depth = 0
    inner = 0
    around = len(open_braces(text, start))
    closing = None
    for token in tokens(text, start):
        if (
            not inner
            and token.start > start
            and begins_statement(token, depth)
            and token.text not in CONTINUED
        ):
            return token.start
        if token.kind == "mark" and token.text == "{":
            depth = 0
            inner = inner + 1
        elif token.kind == "mark" and token.text == "}" and inner:
            depth = 0
            inner = inner - 1
        elif token.kind == "mark" and token.text == "}" and around:
            depth = 0
            around = around - 1
            closing = token.start if closing is None else closing
        depth = depth_after(token, depth)
    return closing


@immutable()
class Brace:
    """Offsets of an open brace and of its statement (the ``if``, for an ``else`` block)."""

    header: int
    start: int


def open_braces(text: str, end: int) -> list[Brace]:
    """Return the braces open at an offset, outermost first."""
    braces: list[Brace] = []
    last = 0
    closed = 0
    otherwise = None
    depth = 0
    for token in tokens(text, 0):
        if token.start >= end:
            break
        if token.kind == "word" and token.text in CONTINUED:
            otherwise = closed
        elif token.is_statement_keyword and (depth == 0 or token.first):
            last = token.start
            otherwise = None
        elif token.kind == "mark" and token.text == "{":
            braces.append(Brace(last if otherwise is None else otherwise, token.start))
            otherwise = None
            depth = 0
        elif token.kind == "mark" and token.text == "}":
            closed = braces.pop().header if braces else 0
            depth = 0
        depth = depth_after(token, depth)
    return braces
