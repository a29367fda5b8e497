"""Concrete syntax tree for the formatter, which preserves everything but white space.

Statement boundaries come from the parser, since ``if`` can start a statement or an expression.
Tokens come from the source, so numbers, parentheses and comments keep their spelling.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, is_dataclass
from typing import Any

from spn.core.immutable import immutable
from spn.lang.syntax import ast

_PIECE = re.compile(
    r"""(?P<skip>\s+)
    |(?P<comment>//[^\n]*|/\*[\s\S]*?\*/)
    |(?P<name>`[^`\n]+`)
    |(?P<text>"[^"\n]*")
    |(?P<number>\d+(?:\.\d+)?(?:[eE][+-]?\d+)?)
    |(?P<word>[^\W\d]\w*)
    |(?P<mark>->|\.\.|==|!=|<=|>=|[\s\S])""",
    re.VERBOSE,
)


@immutable()
class Piece:
    """A token or comment, with the number of line ``breaks`` before it."""

    kind: str
    text: str
    start: int
    breaks: int

    @property
    def end(self) -> int:
        """The offset just after the last character."""
        return self.start + len(self.text)

    @property
    def line_comment(self) -> bool:
        """Whether this is a ``//`` comment, which must end its line."""
        return self.text.startswith("//")


@dataclass(slots=True)
class Statement:
    """The tokens and blocks of a statement.

    ``lead`` and ``trail`` are comments before and after it on the same line. ``blank`` is true if
    an empty line precedes it.
    """

    parts: list[Piece | Block] = field(default_factory=list)
    lead: list[Piece] = field(default_factory=list)
    trail: list[Piece] = field(default_factory=list)
    blank: bool = False

    @property
    def keyword(self) -> str:
        """The first word, or an empty string if the statement does not start with a token."""
        first = self.parts[0]
        return first.text if isinstance(first, Piece) else ""


@dataclass(slots=True)
class Remark:
    """Comments on a line of their own, between statements."""

    comments: list[Piece]
    blank: bool = False


@dataclass(slots=True)
class Block:
    """The contents of a pair of braces.

    ``open`` holds comments after the opening brace. ``folded`` is true for a one-line block.
    """

    items: list[Statement | Remark] = field(default_factory=list)
    open: list[Piece] = field(default_factory=list)
    folded: bool = False


def pieces(text: str) -> list[Piece]:
    """Split a text into tokens and comments."""
    tokens: list[Piece] = []
    breaks = 0
    for match in _PIECE.finditer(text):
        kind = match.lastgroup or "mark"
        if kind == "skip":
            breaks += match.group().count("\n")
            continue
        lexeme = match.group().rstrip() if kind == "comment" else match.group()
        tokens.append(Piece(kind, lexeme, match.start(), breaks))
        breaks = 0
    return tokens


def nodes(node: object) -> Iterator[object]:
    """Yield an AST node and its descendants of all types."""
    stack: list[object] = [node]
    while stack:
        top = stack.pop()
        if isinstance(top, tuple):
            stack.extend(top)
        elif type(top).__module__ == ast.__name__ and is_dataclass(top):
            yield top
            stack.extend(getattr(top, name) for name in _parts(top))


def _parts(node: Any) -> list[str]:
    """Return the fields of a node that may contain other nodes."""
    return [
        name for name in node.__dataclass_fields__ if name not in ("span", "source", "doc", "text")
    ]


def statements(node: object) -> Iterator[ast.Statement]:
    """Yield all statements, including nested ones."""
    stack = [node]
    while stack:
        top = stack.pop()
        if isinstance(top, tuple):
            stack.extend(top)
        elif isinstance(top, ast.Statement | ast.File):
            if isinstance(top, ast.Statement):
                yield top
            stack.extend(v for name in _parts(top) if isinstance(v := getattr(top, name), tuple))


def structure(file: ast.File) -> Block:
    """Build the concrete syntax tree of a parsed file."""
    starts = frozenset(s.span.start for s in statements(file))
    tokens = pieces(file.source.text)
    block, at = _Reader(tokens, starts).block(0)
    assert at == len(tokens), "braces match in a text that parses"
    return block


@immutable()
class _Reader:
    """Recursive reader whose methods take a token index and return the next unread one."""

    tokens: Sequence[Piece]
    starts: frozenset[int]

    def block(self, at: int) -> tuple[Block, int]:
        """Read items up to a closing brace or the end of the text."""
        block = Block()
        lead = list[Piece]()
        while at < len(self.tokens) and not self._closes(at):
            if self.tokens[at].kind == "comment":
                end = self._run(at)
                self._comments(block, list(self.tokens[at:end]), lead, self._continues_line(end))
            else:
                statement, end = self.statement(at)
                statement.lead = lead
                lead = []
                statement.blank = self.tokens[at - len(statement.lead)].breaks > 1
                block.items.append(statement)
            at = end
        return block, at

    def statement(self, at: int) -> tuple[Statement, int]:
        """Read one statement, excluding trailing comments."""
        node = Statement()
        begin = at
        last = at
        while (
            at < len(self.tokens) and not self._closes(at) and (at == begin or not self._begins(at))
        ):
            piece = self.tokens[at]
            if piece.kind == "mark" and piece.text == "{":
                block, end = self.block(at + 1)
                block.folded = not any(p.breaks for p in self.tokens[at + 1 : end + 1])
                node.parts.append(block)
                at = end
            else:
                node.parts.append(piece)
            last = last if piece.kind == "comment" else at
            at += 1
        while isinstance(tail := node.parts[-1], Piece) and tail.kind == "comment":
            node.parts.pop()
        return node, last + 1

    def _comments(self, block: Block, run: list[Piece], lead: list[Piece], goes_on: bool) -> None:
        """Attach one line's comments to an adjacent statement, or add them as a remark."""
        if goes_on:
            lead.extend(run)
        elif run[0].breaks or run[0].start == self.tokens[0].start:
            block.items.append(Remark(run, run[0].breaks > 1))
        elif block.items and isinstance(last := block.items[-1], Statement):
            last.trail.extend(run)
        else:
            block.open.extend(run)

    def _run(self, at: int) -> int:
        """Return the index after the consecutive comments on this line."""
        end = at + 1
        while (
            end < len(self.tokens)
            and self.tokens[end].kind == "comment"
            and not self.tokens[end].breaks
        ):
            end += 1
        return end

    def _continues_line(self, at: int) -> bool:
        """Return whether this token continues the current line within the block."""
        return at < len(self.tokens) and not self.tokens[at].breaks and not self._closes(at)

    def _closes(self, at: int) -> bool:
        return self.tokens[at].kind == "mark" and self.tokens[at].text == "}"

    def _begins(self, at: int) -> bool:
        """Return whether a statement starts here; ``else if`` continues the previous one."""
        if self.tokens[at].start not in self.starts:
            return False
        before = at - 1
        while self.tokens[before].kind == "comment":
            before -= 1
        return not (self.tokens[before].kind == "word" and self.tokens[before].text == "else")
